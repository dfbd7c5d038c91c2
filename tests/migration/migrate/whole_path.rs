//! The paths of the guide: plan, start and cutover with every kind of bucket, then rollback and abandon.
use super::{Stores, contents, create, has_problem, remove, write};
use crate::harness::servers::{self, Endpoint, get};
use aws_sdk_s3::Client;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{ObjectLockLegalHoldStatus, ObjectLockMode, ServerSideEncryption};
use hyper::Method;
use isthmus_backend::s3::rest::Rest;
use isthmus_report::migration::Phase;
use serde_json::json;
use std::fs;
use std::io::{Cursor, Write};

const BUCKETS: [&str; 5] = ["versioned", "plain", "suspended", "locked", "encrypted"];

/// Creates a user at MinIO who may only use the bucket `plain`, and returns the user's keys.
pub(super) async fn add_user(minio: &Endpoint) -> Endpoint {
    add_user_with(minio, "app", "only-plain").await
}

pub(super) async fn add_user_with(minio: &Endpoint, name: &str, policy: &str) -> Endpoint {
    let user = Endpoint { access_key: name.into(), secret_key: format!("the-secret-of-{name}"), ..minio.clone() };
    let allow =
        json!({"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::plain", "arn:aws:s3:::plain/*"]});
    let quota = json!({"Effect": "Allow", "Action": ["admin:GetBucketQuota"]});
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (file, content) in [
        ("policies", json!({"only-plain": {"Version": "2012-10-17", "Statement": [allow, quota]}})),
        ("users", json!({name: {"secretKey": user.secret_key, "status": "enabled"}})),
        ("user_mappings", json!({name: {"version": 1, "policy": policy}})),
    ] {
        zip.start_file(format!("iam-assets/{file}.json"), zip::write::SimpleFileOptions::default()).unwrap();
        zip.write_all(content.to_string().as_bytes()).unwrap();
    }
    let request = Rest::new(&minio.settings()).await.unwrap().path(Method::PUT, "/minio/admin/v3/import-iam");
    request.bytes(zip.finish().unwrap().into_inner().into()).send().await.unwrap();
    user
}

async fn fill(old: &Client, minio: &Endpoint) {
    for bucket in BUCKETS {
        old.create_bucket().bucket(bucket).object_lock_enabled_for_bucket(bucket == "locked").send().await.unwrap();
    }
    let rule = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                </ApplyServerSideEncryptionByDefault></Rule>";
    let body = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
    servers::configure(minio, "encrypted", "encryption", &body).await;
    for bucket in ["versioned", "suspended"] {
        write(old, bucket, "rewritten", "before versioning").await;
        servers::set_versioning(old, bucket, true).await;
        let id = servers::put(old, bucket, "deleted", "tagged").await;
        servers::tag(old, bucket, "deleted", &id, "one").await;
    }
    servers::put_parts(old, "versioned", "parts", &[5 << 20, 100]).await;
    servers::set_versioning(old, "suspended", false).await;
    for bucket in BUCKETS {
        for (key, text) in
            [("rewritten", "one"), ("rewritten", "two"), ("folder/", ""), ("ü +%", "x"), ("deleted", "x")]
        {
            write(old, bucket, key, text).await;
        }
        remove(old, bucket, "deleted").await;
    }
    let put = old.put_object().bucket("locked").key("kept").object_lock_mode(ObjectLockMode::Compliance);
    let put = put.object_lock_retain_until_date(DateTime::from_secs(4_000_000_000));
    put.object_lock_legal_hold_status(ObjectLockLegalHoldStatus::On).send().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn every_kind_of_bucket_moves_with_its_users_and_the_cutover_is_permanent() {
    let mut stores = Stores::without_starting_the_site().await;
    let (old, new) = (&stores.old.clone(), &stores.new.clone());
    fill(old, &stores.from).await;
    let app = &Endpoint { url: stores.site.access().url, ..add_user(&stores.from).await }.client().await;
    stores.migrate("plan", 0, "suspended").await;
    stores.site.start().await;
    stores.migrate("start", 0, "SYNCED  5 buckets").await;
    assert!(fs::read_to_string(stores.site.dir.join("refs/secrets/.gitignore")).unwrap().contains(&stores.name()));
    let (_, status) = servers::isthmus(&stores.site.dir, &stores.from, &["status"]).await;
    assert!(status.contains("MIGRATION  Synced"), "{status}");

    write(app, "plain", "by-app", "forwarded").await;
    assert_eq!(get(old, "plain", "by-app").await.as_deref(), Some("forwarded"));
    for bucket in BUCKETS {
        write(new, bucket, "rewritten", "three").await;
        remove(new, bucket, "ü +%").await;
    }
    old.delete_bucket_encryption().bucket("encrypted").send().await.unwrap();
    stores.migrate("cutover --bucket plain", 0, "PARTLY CUT OVER  1 bucket").await;
    stores.migrate("status --bucket locked -o json", 0, r#""desired":"Copy""#).await;
    stores.migrate("cutover", 0, "COMPLETED  5 buckets").await;
    for bucket in BUCKETS {
        let [mut ours, mut theirs] = [servers::read(new, bucket).await, servers::read(old, bucket).await];
        // MinIO has several ETags for an encrypted object.
        let keys = ours.values_mut().chain(theirs.values_mut()).filter(|_| bucket == "encrypted");
        keys.flat_map(|key| &mut key.objects).for_each(|object| object.etag.clear());
        assert_eq!(ours, theirs, "{bucket}");
        let versioning = async |at: &Client| at.get_bucket_versioning().bucket(bucket).send().await.unwrap().status;
        assert_eq!(versioning(new).await, versioning(old).await, "{bucket}");
    }
    let kept = new.head_object().bucket("locked").key("kept").send().await.unwrap();
    assert_eq!(kept.object_lock_mode, Some(ObjectLockMode::Compliance));
    assert_eq!(kept.object_lock_legal_hold_status, Some(ObjectLockLegalHoldStatus::On));
    let encrypted = new.head_object().bucket("encrypted").key("rewritten").send().await.unwrap();
    assert_eq!(encrypted.server_side_encryption, Some(ServerSideEncryption::Aes256));
    assert!(new.get_bucket_encryption().bucket("encrypted").send().await.is_err(), "the default was removed");
    stores.migrate("rollback", 64, "is permanent").await;

    write(app, "plain", "by-app", "local").await;
    write(old, "plain", "by-app", "too late").await;
    stores.site.lose_journal().await;
    crate::harness::rewrite(&stores.site.dir.join(format!("rules/{}.yaml", stores.name())), "Cutover", "Copy");
    stores.site.start().await;
    stores.until("the store remembers the cutover", |bucket| bucket.phase == Phase::Completed).await;
    assert_eq!(stores.site.status().await.unwrap().links, []);
    stores.minio.kill().await;
    assert_eq!(get(app, "plain", "by-app").await.as_deref(), Some("local"));
    assert_eq!(get(app, "versioned", "rewritten").await, None, "the user is still restricted");
    let (code, text) = servers::isthmus(&stores.site.dir, &stores.from, &["user", "disable", "app"]).await;
    assert_eq!(code, 0, "the user is now managed here: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_rollback_or_a_deleted_resource_loses_nothing_and_a_lost_store_can_be_abandoned() {
    let mut stores = Stores::start().await;
    let (old, new) = (&stores.old.clone(), &stores.new.clone());
    for bucket in ["plain", "lost"] {
        create(old, bucket).await;
        for key in ["kept", "changed", "removed"] {
            write(old, bucket, key, "first").await;
        }
    }
    write(old, "plain", "forwarded", "first").await;
    stores.migrate("start", 0, "SYNCED").await;
    write(new, "plain", "before", "the rollback").await;
    stores.migrate("rollback --bucket plain", 0, "ROLLED BACK").await;
    write(new, "plain", "changed", "after the rollback").await;
    remove(old, "plain", "removed").await;
    remove(new, "plain", "forwarded").await;
    assert_eq!(Vec::from_iter(contents(old, "plain").await.values()), ["the rollback", "after the rollback", "first"]);
    stores.migrate("cutover --bucket plain", 64, "was rolled back").await;
    stores.migrate("start", 0, "SYNCED").await;

    fs::remove_file(stores.site.dir.join(format!("rules/{}.yaml", stores.name()))).unwrap();
    stores.until("the resource is missed", |bucket| has_problem(bucket, "ResourceMissing")).await;
    write(old, "plain", "later", "not copied").await;
    let expected = contents(old, "plain").await;
    assert_eq!(contents(new, "plain").await, expected);
    stores.migrate("start", 0, "SYNCED").await;
    // The site has not seen the direct delete during the rollback.
    stores.migrate("cutover --bucket plain", 1, "VersionsVanished").await;
    assert!(stores.run("rule release migration:plain").await.1.starts_with("RELEASED  1 delete"));
    stores.migrate("cutover --bucket plain", 0, "STILL AT THE OLD STORE  lost").await;

    stores.minio.kill().await;
    assert_eq!(contents(new, "plain").await, expected);
    stores.migrate("abandon", 64, "--accept-data-loss").await;
    stores.migrate("abandon --accept-data-loss", 0, "ABANDONED  1 bucket").await;
    write(new, "lost", "new", "local").await;
    assert_eq!(Vec::from_iter(contents(new, "lost").await.keys()), ["changed", "kept", "new", "removed"]);

    for key in contents(new, "lost").await.keys() {
        remove(new, "lost", key).await;
    }
    new.delete_bucket().bucket("lost").send().await.unwrap();
    stores.minio.restart().await;
    stores.migrate("start --bucket lost", 0, "SYNCED").await;
    stores.migrate("cutover", 0, "COMPLETED  2 buckets").await;
    assert_eq!(Vec::from_iter(contents(new, "lost").await.keys()), ["changed", "kept", "removed"]);
}
