//! The audit log names every object that a request reads, writes or deletes, and whether that was allowed.
use crate::client::{ACCESS_KEY, Call, Store};
use serde_json::{Value, json};

fn last_line(store: &Store) -> Value {
    let file = std::fs::read_dir(store.dir.path().join("audit")).unwrap().next().unwrap().unwrap().path();
    serde_json::from_str(std::fs::read_to_string(file).unwrap().lines().last().unwrap()).unwrap()
}

/// A versioned bucket in which nobody may read or delete `secret`.
async fn store() -> Store {
    let store = Store::with(|settings| {
        settings.audit_dir = Some(settings.drives[0].with_file_name("audit"));
        settings.trusted_proxies = vec!["127.0.0.1".into()];
    })
    .await;
    store.versioning("Enabled").await;
    store.put("/box/secret", b"x").await;
    let actions = ["s3:GetObject", "s3:GetObjectVersion", "s3:DeleteObject", "s3:DeleteObjectVersion"];
    let deny = json!({"Sid": "Hidden", "Effect": "Deny", "Principal": "*", "Action": actions, "Resource": "arn:aws:s3:::box/secret"});
    let policy = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
    store.call(Call::new("PUT", "/box").query("policy", "").body(policy.as_bytes())).await.expect(204);
    store
}

fn is_denied(entry: &Value) -> bool {
    let decided = entry["decided"].as_str().unwrap();
    entry["error"] == "AccessDenied" && decided.starts_with("Access denied") && decided.contains("Hidden")
}

#[tokio::test]
async fn a_copy_names_the_version_that_it_read_or_why_it_could_not() {
    let store = store().await;
    let version = store.put("/box/a b", b"x").await.header("x-amz-version-id").to_owned();
    let id = store.call(Call::new("POST", "/box/copy").query("uploads", "")).await.expect(200).one("UploadId");
    let whole = Call::new("PUT", "/box/copy");
    for copy in [whole.clone(), whole.query("uploadId", &id).query("partNumber", "1")] {
        store.call(copy.clone().header("x-amz-copy-source", "/box/a%20b")).await.expect(200);
        assert_eq!(last_line(&store)["source"], json!({"bucket": "box", "key": "a b", "version": version}));
        store.send(&copy.query("x-amz-copy-source", "box/secret").presign(store.addr, 60)).await.expect(403);
        let line = last_line(&store);
        assert_eq!(line["source"], json!({"bucket": "box", "key": "secret"}));
        assert!(is_denied(&line), "{line}");
    }
}

#[tokio::test]
async fn a_batch_delete_has_a_result_for_each_key_also_in_quiet_mode() {
    let store = store().await;
    let version = store.put("/box/k", b"x").await.header("x-amz-version-id").to_owned();
    let xml = format!(
        "<Delete><Quiet>true</Quiet><Object><Key>secret</Key></Object><Object><Key>k</Key><VersionId>{version}</VersionId></Object></Delete>"
    );
    store.call(Call::new("POST", "/box").query("delete", "").body(xml.as_bytes()).with_md5()).await.expect(200);
    let line = last_line(&store);
    assert_eq!(line["keys"], json!(["secret", "k"]));
    let [refused, deleted] = &line["results"].as_array().unwrap()[..] else { panic!("{line}") };
    assert!(refused["key"] == "secret" && is_denied(refused), "{line}");
    assert_eq!([&deleted["key"], &deleted["version"], &deleted["error"]], [&json!("k"), &json!(version), &Value::Null]);
}

#[tokio::test]
async fn a_form_names_its_key_its_signer_and_the_client_behind_the_proxy() {
    let store = store().await;
    let form = Call::new("POST", "/box").header("x-forwarded-for", "203.0.113.7").body(b"x").form(store.addr, "up/k");
    store.send(&form).await.expect(204);
    let line = last_line(&store);
    let shown = ["operation", "key", "user", "access_key", "client"].map(|field| line[field].as_str().unwrap());
    assert_eq!(shown, ["PostObject", "up/k", ACCESS_KEY, ACCESS_KEY, "203.0.113.7"]);
}
