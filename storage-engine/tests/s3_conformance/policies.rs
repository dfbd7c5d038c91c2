//! Bucket policies over HTTP: the public access block, set operators, and the built-in policy `readonly`.
use crate::client::{Answer, Call, Store};
use serde_json::{Value, json};
use storage_services::config::User;

async fn put_policy(store: &Store, statements: &Value) -> Answer {
    let text = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    store.call(Call::new("PUT", "/box").query("policy", "").body(text.as_bytes())).await
}

async fn block(store: &Store, setting: &str) {
    let xml = format!("<PublicAccessBlockConfiguration><{setting}>true</{setting}></PublicAccessBlockConfiguration>");
    store.call(Call::new("PUT", "/box").query("publicAccessBlock", "").body(xml.as_bytes())).await.expect(200);
}

async fn get_anonymously(store: &Store) -> u16 {
    store.send(&Call::new("GET", "/box/k").unsigned(store.addr)).await.status
}

#[tokio::test]
async fn a_condition_that_everybody_meets_does_not_pass_the_public_access_block() {
    let store = Store::with_bucket().await;
    store.put("/box/k", b"x").await;
    for (condition, is_public) in [
        (json!({"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}), true),
        (json!({"ForAllValues:StringEquals": {"aws:username": "writer"}}), true),
        (json!({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}), false),
    ] {
        let open = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::box/*", "Condition": condition});
        block(&store, "BlockPublicPolicy").await;
        put_policy(&store, &open).await.expect(if is_public { 403 } else { 204 });
        block(&store, "RestrictPublicBuckets").await;
        put_policy(&store, &open).await.expect(204);
        let status = store.call(Call::new("GET", "/box").query("policyStatus", "")).await.expect(200);
        assert_eq!(status.one("IsPublic").to_lowercase(), is_public.to_string(), "{condition}");
        assert_eq!(get_anonymously(&store).await, if is_public { 403 } else { 200 }, "{condition}");
    }
}

#[tokio::test]
async fn restricting_a_public_bucket_does_not_let_an_acl_override_its_deny() {
    let store = Store::with(|settings| settings.object_ownership = storage_core::access::Ownership::Writer).await;
    store.call(Call::new("PUT", "/box/k").header("x-amz-acl", "public-read")).await.expect(200);
    assert_eq!(get_anonymously(&store).await, 200);
    let statements = json!([
        {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/public/*"},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject*", "Resource": "arn:aws:s3:::box/k"},
    ]);
    put_policy(&store, &statements).await.expect(204);
    block(&store, "RestrictPublicBuckets").await;
    assert_eq!(get_anonymously(&store).await, 403);
}

#[tokio::test]
async fn a_deny_of_unlisted_tag_keys_lets_an_upload_without_tags_pass() {
    let store = Store::with_bucket().await;
    let deny = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::box/*",
        "Condition": {"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": ["team"]}}});
    put_policy(&store, &deny).await.expect(204);
    store.put("/box/k", b"x").await;
    store.call(Call::new("PUT", "/box/k").header("x-amz-tagging", "team=a")).await.expect(200);
    store.call(Call::new("PUT", "/box/k").header("x-amz-tagging", "team=a&other=b")).await.expect(403);
}

#[tokio::test]
async fn readonly_reads_an_older_version() {
    let store = Store::with(|settings| {
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        settings.users.push(User { policies: Some(vec!["readonly".into()]), ..User::with_key("reader", secret) });
    })
    .await;
    store.versioning("Enabled").await;
    let first = store.put("/box/k", b"first").await;
    store.put("/box/k", b"second").await;
    let old = |method| Call::new(method, "/box/k").query("versionId", first.header("x-amz-version-id")).by("reader");
    assert_eq!(store.call(old("GET")).await.expect(200).body, b"first");
    store.call(old("DELETE")).await.expect(403);
}
