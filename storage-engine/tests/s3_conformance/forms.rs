//! Browser forms: their POST policy, their fields and their responses. `upload_paths.rs` compares them with other uploads.
use crate::client::{Answer, Call, Store, etag};
use serde_json::{Value, json};

fn call() -> Call {
    Call::new("POST", "/box").body(b"hello")
}

/// Conditions that allow any value for these fields.
fn allowing(fields: &[(&str, &str)]) -> Value {
    let any = fields.iter().map(|(name, _)| json!(["starts-with", format!("${name}"), ""]));
    any.chain([json!({"bucket": "box"})]).collect()
}

async fn post(store: &Store, fields: &[(&str, &str)]) -> Answer {
    store.send(&call().form_with(store.addr, fields, allowing(fields))).await
}

#[tokio::test]
async fn a_form_is_answered_with_the_url_and_etag_of_its_object() {
    let store = Store::with(|settings| settings.s3_domains = vec!["s3.test".into()]).await;
    store.versioning("Enabled").await;
    let url = format!("http://{}/box/a%20b/%C3%BC%3F", store.addr);
    let plain = post(&store, &[("key", "a b/ü?")]).await.expect(204);
    assert_eq!((plain.header("location"), plain.header("etag")), (url.as_str(), etag(b"hello").as_str()));
    assert_eq!(store.get("/box/a b/ü?").await.header("x-amz-version-id"), plain.header("x-amz-version-id"));
    let created = post(&store, &[("key", "a b/ü?"), ("success_action_status", "201")]).await.expect(201);
    assert_eq!([created.one("Location"), created.one("Key")], [url, "a b/ü?".into()]);
    let redirect = ("success_action_redirect", "https://app.example/done?file=${filename}#top");
    let redirected = post(&store, &[("key", "a&b"), redirect]).await.expect(303);
    let expected = format!(
        "https://app.example/done?file=a.txt&bucket=box&key=a%26b&etag={}#top",
        etag(b"hello").trim_matches('"')
    );
    assert_eq!(redirected.header("location"), expected);
    post(&store, &[("key", "never"), ("success_action_redirect", "/done")]).await.error(400, "InvalidArgument");
    store.get("/box/never").await.expect(404);

    let fields = [("key", "/hosted")];
    let hosted = Call::new("POST", "/").body(b"hello").form_with(store.addr, &fields, allowing(&fields));
    let hosted = String::from_utf8(hosted).unwrap().replace(&format!("host: {}", store.addr), "host: box.s3.test");
    assert_eq!(store.send(hosted.as_bytes()).await.expect(204).header("location"), "http://box.s3.test//hosted");
    store.get("/box//hosted").await.expect(200);
}

#[tokio::test]
async fn fields_may_name_the_file_and_hold_any_text() {
    let store = Store::with_bucket().await;
    let tagging =
        "<Tagging><TagSet><Tag><Key>file</Key><Value><![CDATA[${filename}]]></Value></Tag></TagSet></Tagging>";
    let fields = [
        ("key", "k"),
        ("x-amz-meta-name", "${filename}"),
        ("x-amz-meta-note", "ü\r\n2"),
        ("Content-Disposition", "attachment; filename=\"ü-${filename}\""),
        ("Expires", "0"),
        ("tagging", tagging),
    ];
    post(&store, &fields).await.expect(204);
    let form = String::from_utf8(call().form(store.addr, "up/k")).unwrap();
    store.send(form.replace("boundary=limit", "boundary=limit; a=\"é\"").as_bytes()).await.expect(204);
    let got = store.get("/box/k").await.expect(200);
    assert_eq!(got.header("x-amz-meta-name"), "a.txt");
    assert_eq!(got.header("x-amz-meta-note"), "=?UTF-8?B?w7wNCjI=?=");
    assert_eq!(got.header("content-disposition"), "attachment; filename=\"ü-a.txt\"");
    assert_eq!(got.header("expires"), "0");
    assert_eq!(store.call(Call::new("GET", "/box/k").query("tagging", "")).await.one("Value"), "a.txt");
}

#[tokio::test]
async fn a_form_is_valid_until_its_policy_expires() {
    let store = Store::with_bucket().await;
    let signed_ago = async |seconds: u64| {
        let mut call = call();
        call.at -= seconds;
        store.send(&call.form_with(store.addr, &[("key", "k")], allowing(&[("key", "")]))).await
    };
    signed_ago(3000).await.expect(204);
    signed_ago(3601).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn a_form_does_only_what_its_policy_allows_and_only_uploads() {
    let store = Store::with_bucket().await;
    store.put("/box/secret", b"x").await;
    let key = ("key", "k");
    let under = async |fields: &[(&str, &str)], conditions: Value| {
        store.send(&call().form_with(store.addr, fields, conditions)).await
    };
    let with = |condition: Value| json!([{"bucket": "box"}, {"key": "k"}, condition]);
    under(&[key], json!([{"key": "k"}])).await.error(403, "AccessDenied");
    under(&[key], json!([{"key": "k"}, {"bucket": "other"}])).await.error(403, "AccessDenied");
    under(&[key, ("acl", "private")], allowing(&[key])).await.error(403, "AccessDenied");
    under(&[key], with(json!(["content-length-range", "6", "9"]))).await.error(400, "EntityTooSmall");
    under(&[key], with(json!(["content-length-range", 9, 1]))).await.error(400, "InvalidPolicyDocument");
    under(&[key], with(json!(["ends-with", "$key", "k"]))).await.error(400, "InvalidPolicyDocument");
    let images = with(json!(["starts-with", "$Content-Type", "image/"]));
    under(&[key, ("Content-Type", "image/png, text/html")], images).await.error(403, "AccessDenied");
    for more in [("Key", "other"), ("x-amz-copy-source", "/box/secret"), ("x-amz-trailer", "x-amz-checksum-crc32")] {
        post(&store, &[key, more]).await.error(400, "InvalidArgument");
    }
    post(&store, &[key, ("acl", "private"), ("x-amz-acl", "public-read")]).await.error(400, "InvalidArgument");
    post(&store, &[("key", "")]).await.error(400, "InvalidArgument");
    post(&store, &[("key", &"k".repeat(1025))]).await.error(400, "KeyTooLongError");
    let in_header = call().header("x-amz-server-side-encryption", "AES256");
    store.send(&in_header.form_with(store.addr, &[key], allowing(&[key]))).await.error(400, "InvalidArgument");
    for path in ["/", "/box/k"] {
        let form = Call::new("POST", path).form_with(store.addr, &[("key", "new-bucket")], allowing(&[key]));
        store.send(&form).await.error(405, "MethodNotAllowed");
    }
    store.get("/box/k").await.error(404, "NoSuchKey");
    under(&[key], with(json!(["content-length-range", "5", "5"]))).await.expect(204);
}
