//! Tests that everything in a store survives a drain, and that neither peers nor notification targets notice it.
use super::*;
use crate::harness::fleet::BUCKET;
use crate::harness::fleet::s3::{S3, sha256};
use crate::harness::rewrite;
use crate::integrations::events::{Webhook, configuration};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::Credentials;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{ObjectLockLegalHoldStatus, ObjectLockMode, ServerSideEncryption};

/// A key of 32 bytes, and its MD5.
const KEY: [&str; 2] = ["dGhlIGtleSB0aGF0IG9ubHkgYSBjbGllbnQgaGFzLi4=", "oKElpj0AuI8JPawbXjzHEQ=="];
const BUCKETS: [&str; 3] = [BUCKET, "plain", "vault"];

fn client(site: &Site) -> Client {
    Client::from_conf(site.s3().client.config().to_builder().timeout_config(TimeoutConfig::disabled()).build())
}

async fn fill(client: &Client) {
    client.create_bucket().bucket("plain").send().await.unwrap();
    client.create_bucket().bucket("vault").object_lock_enabled_for_bucket(true).send().await.unwrap();
    for size in [0, 100, 1_500_000] {
        let put = |bucket: &str, key: String| client.put_object().bucket(bucket).key(key).body(body(size).into());
        for bucket in BUCKETS {
            put(bucket, "again.csv".into()).tagging("a=b").metadata("c", "d").send().await.unwrap();
        }
        put("plain", format!("sse-s3/{size}"))
            .server_side_encryption(ServerSideEncryption::Aes256)
            .send()
            .await
            .unwrap();
        let with_key = put("plain", format!("sse-c/{size}")).sse_customer_algorithm("AES256");
        with_key.sse_customer_key(KEY[0]).sse_customer_key_md5(KEY[1]).send().await.unwrap();
        let locked = put("vault", "locked".into()).object_lock_mode(ObjectLockMode::Compliance);
        let locked = locked.object_lock_retain_until_date(DateTime::from_secs(4_000_000_000));
        locked.object_lock_legal_hold_status(ObjectLockLegalHoldStatus::On).send().await.unwrap();
    }
    client.delete_object().bucket(BUCKET).key("again.csv").send().await.unwrap();
    client.delete_object().bucket("plain").key("sse-s3/0").send().await.unwrap();
}

/// Describes every version and delete marker.
async fn describe(client: &Client) -> Vec<String> {
    let mut all = Vec::new();
    for bucket in BUCKETS {
        let listed = client.list_object_versions().bucket(bucket).send().await.unwrap();
        all.push(format!("{:?}", listed.delete_markers()));
        for version in listed.versions() {
            let key = version.key().unwrap();
            let mut get = client.get_object().bucket(bucket).key(key).set_version_id(version.version_id.clone());
            if key.starts_with("sse-c/") {
                get = get.sse_customer_algorithm("AES256").sse_customer_key(KEY[0]).sse_customer_key_md5(KEY[1]);
            }
            let got = get.send().await.unwrap();
            let lock = (got.object_lock_mode, got.object_lock_retain_until_date, got.object_lock_legal_hold_status);
            let headers = (got.metadata, got.tag_count, got.server_side_encryption, got.replication_status);
            let hash = sha256(&got.body.collect().await.unwrap().to_vec());
            all.push(format!("{version:?} {lock:?} {headers:?} {hash}"));
        }
    }
    all
}

async fn versions_sent(site: &Site) -> u64 {
    let metrics = site.metrics().await;
    let counters = metrics.lines().filter(|line| line.starts_with("isthmus_link_versions_total"));
    counters.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_drain_keeps_versions_locks_keys_uploads_and_users_and_tells_nobody() {
    let _core = cores::reserve().await;
    let (fleet, webhook) = (Fleet::write(&["fra", "ams"], 4).await, Webhook::default());
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    let receiver = json!({"name": "hook", "webhook": {"url": webhook.start().await, "token_file": "secret-key"}});
    let store = format!(
        "store:\n  event_receivers: [{receiver}]\n  encryption_keys_file: keys\n  customer_keys_over_http: true"
    );
    rewrite(&fra.dir.join("site.yaml"), "store:", &store);
    fs::write(fra.dir.join("keys"), format!("first:{}\n", KEY[0])).unwrap();
    tokio::join!(fra.start(), ams.start());
    let events = configuration("arn:minio:sqs::hook:webhook", &["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]);
    let notify = client(fra).put_bucket_notification_configuration().bucket(BUCKET);
    notify.notification_configuration(events).send().await.unwrap();
    fill(&client(fra)).await;
    let parts = [body(5 << 20), body(100)];
    let upload = S3 { client: client(fra) }.upload("open.csv", &parts).await.unwrap();
    let user = isthmus(&fra.dir, "user add viewer --policy readonly -o json", 0).await;
    let user: Json = serde_json::from_str(&user).unwrap();
    let events = || webhook.taken.lock().unwrap().len();
    until("the events arrive", fra, async || events() == 4).await;
    let is_replicated = async || describe(&client(fra)).await.concat().matches("Completed").count() == 3;
    until("the versions are replicated", fra, is_replicated).await;
    fleet.drained(DEADLINE).await;
    let (before, sent) = (describe(&client(fra)).await, versions_sent(fra).await);

    pool(fra, "add --drives new/{0...17} --parity 2", 0).await;
    retire_first_pool(fra).await;
    assert_eq!(versions_sent(fra).await, sent);
    fra.kill().await;
    fra.start().await;
    assert!(!fra.dir.join("drives").exists());
    until("the versions still count as replicated", fra, is_replicated).await;
    assert_eq!(describe(&client(fra)).await, before);

    let secret = |name: &str| user[name].as_str().unwrap_or_else(|| panic!("no {name} in {user}"));
    let keys = Credentials::new(secret("access_key"), secret("secret_key"), None, None, "tests");
    let viewer = Client::from_conf(client(fra).config().to_builder().credentials_provider(keys).build());
    viewer.get_object().bucket("plain").key("again.csv").send().await.unwrap();
    assert_eq!(viewer.put_object().bucket("plain").key("x").send().await.unwrap_err().code(), Some("AccessDenied"));
    let locked = fra.s3().ids("vault", "locked").await.pop_first();
    let purge = client(fra).delete_object().bucket("vault").key("locked").set_version_id(locked);
    assert_eq!(purge.send().await.unwrap_err().code(), Some("AccessDenied"));

    let id = S3 { client: client(fra) }.complete("open.csv", &upload).await.unwrap();
    let hash = sha256(&parts.concat());
    until("the upload replicates", ams, async || ams.s3().read("open.csv", &id).await.is_ok_and(|got| got == hash))
        .await;
    let is_announced = async || webhook.taken.lock().unwrap().iter().any(|(_, event)| event.to_string().contains(&id));
    until("its event arrives", fra, is_announced).await;
    fleet.drained(DEADLINE).await;
    assert_eq!((events(), versions_sent(fra).await), (5, 1));
    for site in [fra, ams] {
        let report = site.status().await.unwrap();
        assert!(report.refill.is_none() && !report.links[0].compares, "{report:?}");
    }
    fleet.no_alarm();
}
