//! Tests that the console's forms follow the rules of the admin API, and are audited like its requests.
use super::audit::Audit;
use super::browser::Browser;
use super::*;

#[tokio::test]
async fn a_new_key_is_offered_exactly_where_it_is_allowed() {
    let site = Site::with_photos("").await;
    let actions = ["admin:ListUsers", "admin:CreateUser", "admin:CreateServiceAccount"];
    site.set_policy("helpdesk", json!([{"Effect": "Allow", "Action": actions}])).await;
    site.user("helpdesk").await;
    site.user("consoleAdmin").await;
    site.change(json!({"replace": {"from": "site ams", "accounts": {"users": {"guest": {}}}}})).await;
    for (visitor, secret, for_admin) in
        [("admin", site.secret_key.as_str(), true), ("consoleAdmin", SECRET, true), ("helpdesk", SECRET, false)]
    {
        let mut browser = Browser::log_in(&site, visitor, secret).await.unwrap();
        for (user, expected) in [("admin", for_admin), ("consoleAdmin", true), ("guest", false)] {
            let mut page = browser.form(&format!("/user?name={user}"), "").map(|_| String::new());
            *page.method_mut() = hyper::Method::GET;
            let is_offered = send(page).await.1.contains("New access key");
            let is_created = browser.post(&format!("/keys/create?user={user}"), "").await.0 == 200;
            assert_eq!([is_offered, is_created], [expected; 2], "{visitor} for {user}");
        }
    }
}

#[tokio::test]
async fn a_large_form_that_the_console_refuses_is_audited() {
    let site = Site::with_photos("  audit_dir: audit\n").await;
    let audit = Audit(vec![site.root().join("fra/audit")]);
    for (user, bytes, status) in [("readonly", 20_000, 403), ("consoleAdmin", 1 << 20, 413)] {
        site.user(user).await;
        let mut browser = Browser::log_in(&site, user, SECRET).await.unwrap();
        assert_eq!(browser.post("/accounts", &format!("document={}", "x".repeat(bytes))).await.0, status);
        audit.only(json!({"operation": "ConsoleForm", "user": user, "target": "/accounts", "status": status})).await;
    }
}

#[tokio::test]
async fn editing_a_lifecycle_rule_keeps_what_the_form_does_not_show() {
    let site = Site::with_photos("").await;
    let tag = "<Tag><Key>a&amp;b</Key><Value> c </Value></Tag>";
    let kept = "<NewerNoncurrentVersions>3</NewerNoncurrentVersions>";
    let rules = format!(
        "<LifecycleConfiguration><Rule><ID>one</ID><Status>Enabled</Status><Filter>{tag}</Filter>\
         <Expiration><Date>2999-01-01T00:00:00Z</Date></Expiration>\
         <NoncurrentVersionExpiration>{kept}<NoncurrentDays>5</NoncurrentDays></NoncurrentVersionExpiration></Rule>\
         <Rule><ID>two</ID><Status>Disabled</Status><Prefix>old/</Prefix><Expiration><Days>9</Days></Expiration></Rule>\
         <TransitionDefaultMinimumObjectSize>varies_by_storage_class</TransitionDefaultMinimumObjectSize>\
         </LifecycleConfiguration>"
    );
    site.until_relaying().await;
    let request = format!("POST /lifecycle {}", json!({"bucket": "photos", "sets": true, "rules": rules}));
    let (status, answer) = site.admin().call(&request).await;
    assert_eq!(status, 200, "{answer}");
    let request = site.admin().signed("s3", "GET", "/photos?lifecycle", "", SignatureLocation::Headers);
    let original = send(request.clone()).await.1;
    let narrowed = original.replace(tag, &format!("<And><Prefix>&lt;x/</Prefix>{tag}</And>")).replace(">5<", ">7<");
    let action =
        format!("<NoncurrentVersionExpiration>{kept}<NoncurrentDays>5</NoncurrentDays></NoncurrentVersionExpiration>");
    let mut browser = Browser::log_in(&site, "admin", &site.secret_key).await.unwrap();
    for (fields, expected) in [
        ("enabled=true&rule_prefix=%3Cx/&noncurrent_days=7", narrowed),
        ("enabled=true&noncurrent_days=5", original.clone()),
        ("noncurrent_days=", original.replace(&action, "").replace("Enabled", "Disabled")),
    ] {
        let mut page = browser.form("/settings?bucket=photos", "").map(|_| String::new());
        *page.method_mut() = hyper::Method::GET;
        let page = send(page).await.1;
        let digest = &super::browser::between(&page, "digest=", "\"")[..16];
        let path = format!("/settings?bucket=photos&setting=edit-rule&name=one&digest={digest}");
        // The second attempt refers to the rule as it was.
        for status in [303, 400] {
            let answer = browser.post(&path, fields).await;
            assert_eq!(answer.0, status, "{fields}: {}", answer.1);
        }
        assert_eq!(send(request.clone()).await.1, expected, "{fields}");
    }
    let (_, response) = raw::exchange(request).await;
    assert!(response.contains("minimum-object-size: varies_by_storage_class"), "{response}");
}
