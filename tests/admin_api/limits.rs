//! Tests that request bodies are authorized, limited and counted against the memory budget before they are parsed.
use super::browser::Browser;
use super::*;
use futures::future::join_all;

const SMALLEST_BUDGET: &str = "  limits: {memory_bytes: 64Mi}\n";

/// JSON that takes about 90 times its size once it is parsed.
fn dense(objects: usize) -> String {
    format!("[{}]", vec![r#"{"a":0}"#; objects].join(","))
}

fn add_policy(client: &Client, document: &str) -> Request<String> {
    let line = format!(r#"POST /accounts {{"add_policy":{{"policy":"p","replace":true,"document":{document}}}}}"#);
    client.request(&line, SignatureLocation::Headers)
}

async fn expect_all(request: Request<String>, count: usize, expected: u16) {
    for (status, text) in join_all((0..count).map(|_| raw::exchange(request.clone()))).await {
        assert_eq!(status, expected, "{}: {text:.2000}", request.uri());
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn refused_requests_stay_within_the_memory_budget() {
    let site = Site::with_photos(SMALLEST_BUDGET).await;
    site.set_policy("viewer", allow(&["admin:ListUsers"])).await;
    let viewer = site.user("viewer").await;
    let browser = Browser::log_in(&site, "viewer", SECRET).await.unwrap();
    let peak_mib = || site.memory_mib("VmHWM");
    let minio = "/minio/admin/v3/add-canned-policy?name=p";
    let form = |fields: &str| browser.form("/accounts?change=add-policy&name=p", fields);
    let before = peak_mib();
    for (request, status) in [
        (form(&format!("document={}", dense(130_000))), 403),
        (form(&format!("document={}", dense(2_000))), 403),
        (form(&"a&".repeat(500_000)), 403),
        (browser.form(&format!("/login?{}", "a&".repeat(20_000)), ""), 413),
        (add_policy(&viewer, &dense(260_000)), 403),
        (add_policy(&viewer, &dense(400)), 403),
        (viewer.signed("s3", "PUT", minio, &dense(40_000), SignatureLocation::Headers), 403),
        (viewer.signed("sts", "POST", "/?Action=AssumeRole", &"a&".repeat(16_000), SignatureLocation::Headers), 400),
        (add_policy(&site.admin(), &dense(40_000)), 413),
        (site.admin().signed("s3", "PUT", minio, &dense(40_000), SignatureLocation::Headers), 400),
    ] {
        let uri = request.uri().to_string();
        expect_all(request, 24, status).await;
        assert!(peak_mib() < before + 64, "{uri:.100}: from {before} to {} MiB", peak_mib());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn large_requests_of_an_administrator_take_turns_in_the_smallest_budget() {
    let site = Site::with_photos(SMALLEST_BUDGET).await;
    let resources = Vec::from_iter((0..200).map(|number| format!("arn:aws:s3:::photos/{number:0200}")));
    let document = policy(json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": resources})).to_string();
    let browser = Browser::log_in(&site, "admin", &site.secret_key).await.unwrap();
    let padded = format!("document={document}{}", "+".repeat(800_000));
    let form = browser.form("/accounts?change=add-policy&name=p&replace=true", &padded);
    tokio::join!(expect_all(form, 4, 303), expect_all(add_policy(&site.admin(), &document), 8, 200));

    let import = |client: &Client, mib: usize| {
        let line =
            format!(r#"POST /accounts {{"replace":{{"from":"file","accounts":{{}}}}}}{}"#, " ".repeat(mib << 20));
        client.request(&line, SignatureLocation::Headers)
    };
    site.set_policy("author", allow(&["admin:CreatePolicy"])).await;
    expect_all(import(&site.user("author").await, 3), 1, 403).await;
    expect_all(import(&site.admin(), 3), 2, 200).await;
    expect_all(import(&site.admin(), 32), 1, 413).await;
}
