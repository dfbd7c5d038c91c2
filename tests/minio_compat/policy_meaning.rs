//! Tests that a policy has the meaning of the protocol that it arrived through, and that its author learns of mistakes.
use super::{Store, assert_response, request, send};
use crate::migration::accounts::fixture::{SECRET, as_user};
use serde_json::{Value, json};
use std::fs;

const ACCOUNTS: &str = "POST /_isthmus/admin/v1/accounts";
const CREATE: &str = "PUT /minio/admin/v3/add-canned-policy?name=";
/// The statuses of listing the bucket and of deleting a version under [`guarded`], in each meaning.
const AS_AT_MINIO: [u16; 2] = [200, 403];
const AS_AT_AWS: [u16; 2] = [403, 204];

/// Returns a policy whose Allow and Deny both cover more at MinIO than at AWS.
pub fn guarded(bucket: &str) -> Value {
    let objects = [format!("arn:aws:s3:::{bucket}/*")];
    json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:*"], "Resource": objects},
        {"Effect": "Deny", "Action": ["s3:DeleteObject"], "Resource": objects},
    ]})
}

async fn statuses(store: &Store, access_key: &str) -> [u16; 2] {
    let client = as_user(&store.site.access(), access_key).await;
    let status = async |head| send(request(&client, head, "")).await.0;
    [status("GET /box").await, status("DELETE /box/k?versionId=null").await]
}

async fn save_native(store: &Store, name: &str, document: &Value) -> String {
    store
        .ok(ACCOUNTS, &json!({"add_policy": {"policy": name, "document": document, "replace": true}}).to_string())
        .await
}

/// Creates a user who has the policy of the same name.
async fn add_user(store: &Store, name: &str) {
    let user =
        json!({"user": name, "policies": [name], "groups": [], "key": {"access_key": name, "secret_key": SECRET}});
    store.ok(ACCOUNTS, &json!({"add_user": user}).to_string()).await;
}

async fn read_back(store: &Store, name: &str) -> Value {
    store.ok(&format!("GET /minio/admin/v3/info-canned-policy?name={name}"), "").await.parse().unwrap()
}

#[tokio::test]
async fn a_policy_has_the_meaning_of_the_protocol_that_saved_it_last() {
    let store = Store::start(&[]).await;
    let policy = guarded("box");
    store.ok(&format!("{CREATE}app"), &policy.to_string()).await;
    add_user(&store, "app").await;
    store.site.kill().await;
    store.site.start().await;
    assert_eq!(read_back(&store, "app").await, policy);
    assert_eq!(statuses(&store, "app").await, AS_AT_MINIO);

    save_native(&store, "app", &policy).await;
    assert_eq!(statuses(&store, "app").await, AS_AT_AWS);
    store.ok(&format!("{CREATE}app"), &read_back(&store, "app").await.to_string()).await;
    assert_eq!(statuses(&store, "app").await, AS_AT_AWS);

    store.ok(&format!("{CREATE}app"), &policy.to_string()).await;
    assert_eq!(statuses(&store, "app").await, AS_AT_MINIO);
}

#[tokio::test]
#[ignore = "needs mc"]
async fn a_policy_that_mc_copies_keeps_its_meaning() {
    let store = Store::start(&[]).await;
    let mc = store.mc().unwrap();
    save_native(&store, "native", &guarded("box")).await;
    store.ok(&format!("{CREATE}sent"), &guarded("box").to_string()).await;
    for (name, expected) in [("native", AS_AT_AWS), ("sent", AS_AT_MINIO)] {
        let copy = format!("{name}-copy");
        mc.expect(&[
            (&format!("admin policy info s {name} --policy-file copy.json"), 0, ""),
            (&format!("admin policy create s {copy} copy.json"), 0, ""),
        ])
        .await;
        add_user(&store, &copy).await;
        assert_eq!(statuses(&store, &copy).await, expected);

        let create =
            format!("admin accesskey create s --access-key {name} --secret-key a-long-secret --policy copy.json");
        mc.expect(&[(&create, 0, "")]).await;
        let (_, rewritten) = mc.run(&format!("admin user svcacct info s {name} --policy")).await;
        fs::write(store.site.dir.join("copy.json"), rewritten).unwrap();
        mc.expect(&[(&format!("admin accesskey edit s {name} --policy copy.json"), 0, "")]).await;
        mc.with_keys(&format!("{name}:a-long-secret"))
            .expect(&[("ls s/box", u16::from(expected == AS_AT_AWS), "")])
            .await;
    }
}

#[tokio::test]
async fn admin_actions_on_a_bucket_get_a_warning_or_a_refusal() {
    const WARNING: &str = "is allowed for the whole site";
    let store = Store::start(&[]).await;
    let mut policy = guarded("box");
    policy["Statement"][0]["Action"] = json!(["s3:*", "admin:*"]);
    assert_response(send(request(&store.admin, &format!("{CREATE}lead"), &policy.to_string())).await, 400, WARNING);
    let answer: Value = save_native(&store, "lead", &policy).await.parse().unwrap();
    assert!(answer["warnings"][0].to_string().contains(WARNING), "{answer}");

    let dir = &store.site.dir;
    fs::write(dir.join("policy.json"), policy.to_string()).unwrap();
    fs::write(dir.join("export.json"), json!({"policies": {"imported": {"document": policy}}}).to_string()).unwrap();
    let configured = format!("  policies:\n    - {}\n", json!({"name": "configured", "document": policy}));
    crate::harness::rewrite(&dir.join("site.yaml"), "  policies:\n", &configured);
    for args in [
        "policy add added policy.json --site .",
        "user import export.json --from ams --site .",
        "check --config site.yaml",
    ] {
        let mut command = crate::harness::async_command();
        let output = command.args(args.split(' ')).current_dir(dir).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && text.contains(WARNING), "{args}: {text}");
    }
}

#[tokio::test]
async fn a_policy_with_a_field_twice_is_refused() {
    const REFUSAL: &str = "appears twice";
    let store = Store::start(&[]).await;
    // Without its first condition, this would allow the reads from anywhere.
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*",
        "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}, "Condition": {"Bool": {"aws:SecureTransport": "true"}}}]}"#;
    assert_response(send(request(&store.admin, &format!("{CREATE}twice"), policy)).await, 400, REFUSAL);
    let native = format!(r#"{{"add_policy": {{"policy": "twice", "replace": false, "document": {policy}}}}}"#);
    assert_response(send(request(&store.admin, ACCOUNTS, &native)).await, 400, REFUSAL);

    let dir = &store.site.dir;
    fs::write(dir.join("policy.json"), policy).unwrap();
    fs::write(dir.join("export.json"), format!(r#"{{"policies": {{"twice": {{"document": {policy}}}}}}}"#)).unwrap();
    for args in ["policy add twice policy.json --site .", "user import export.json --from ams --site ."] {
        let mut command = crate::harness::async_command();
        let output = command.args(args.split(' ')).current_dir(dir).output().await.unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && text.contains(REFUSAL), "{args}: {text}");
    }
}
