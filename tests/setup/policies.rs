//! What an administrator sees and decides on a real site: policy warnings, other findings of `isthmus check`, and which
//! buckets may use a notification target.
use super::{Site, harness, isthmus};
use crate::wait::until;
use aws_sdk_s3::error::DisplayErrorContext;
use aws_sdk_s3::types::{NotificationConfiguration, QueueConfiguration};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

fn deny_delete() -> Json {
    json!({"Statement": {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::team-a/*"}})
}

/// Creates a site with three buckets, and restarts it with more keys in its `store` section.
async fn site_with(dir: &Path, keys: &str) -> Site {
    let first = Site::serve(dir, &["fra", "--listen", "127.0.0.1:0", "--bucket", "team-a", "team-b", "other"]).await;
    drop(first);
    harness::rewrite(&dir.join("fra/site.yaml"), "store:\n", &format!("store:\n  {keys}\n"));
    Site::serve(dir, &["fra"]).await
}

/// The problems or the warnings of `isthmus check`, each as `field: message`.
fn findings(dir: &Path, kind: &str, args: &[&str]) -> Vec<String> {
    let output = isthmus(dir, &[&["check", "-o", "json"], args].concat());
    let report: Json = serde_json::from_slice(&output.stdout).expect("a report");
    let text = |found: &Json| format!("{}: {}", found["field"].as_str().unwrap(), found["message"].as_str().unwrap());
    report[kind].as_array().expect("a list").iter().map(text).collect()
}

fn resource(kind: &str, spec: &Json) -> String {
    json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": "x"}, "spec": spec})
        .to_string()
}

#[tokio::test]
async fn a_policy_warning_reaches_the_administrator_wherever_the_policy_is_set() {
    const REMEDY: &str = "add s3:DeleteObjectVersion";
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let site = site_with(dir, &format!("policies: [{{name: configured, document: {}}}]", deny_delete())).await;
    let logged = |name: &str| {
        let log = fs::read_to_string(dir.join("log")).unwrap();
        log.lines().filter(|line| line.contains(REMEDY) && line.contains(name)).count()
    };

    fs::write(dir.join("policy.json"), deny_delete().to_string()).unwrap();
    let added = isthmus(dir, &["policy", "add", "added", "policy.json"]);
    assert!(added.status.success() && String::from_utf8_lossy(&added.stderr).contains(REMEDY), "{added:?}");
    let mut of_bucket = deny_delete();
    of_bucket["Statement"]["Principal"] = "*".into();
    site.s3.put_bucket_policy().bucket("team-a").policy(of_bucket.to_string()).send().await.expect("it is valid");
    until("each policy is logged once", async || ["configured", "added", "team-a"].map(logged) == [1; 3]).await;
    drop(site);

    let user = json!({"keys": [{"secretRef": {"name": "keys"}}], "policy": deny_delete().to_string()});
    fs::write(dir.join("user.yaml"), resource("StoreUser", &user)).unwrap();
    let warnings = findings(dir, "warnings", &["--config", "fra/site.yaml", "--without-files", "user.yaml"]);
    let fields: Vec<_> =
        warnings.iter().filter(|text| text.contains(REMEDY)).map(|text| text.split(':').next()).collect();
    assert_eq!(fields, [Some("store.policies[0].document"), Some("spec.policy")], "{warnings:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn only_allowed_buckets_use_a_notification_target_also_after_access_is_withdrawn() {
    let received: Arc<Mutex<Vec<String>>> = Arc::default();
    let keys = received.clone();
    let take = async move |event: axum::Json<Json>| keys.lock().unwrap().push(event["Key"].as_str().unwrap().into());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().route("/", axum::routing::post(take))).into_future());
    let has = |key: &str| received.lock().unwrap().iter().any(|received| received == key);

    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let target = format!("event_receivers: [{{name: hook, webhook: {{url: '{url}'}}, allowed_buckets: ['team-*']}}]");
    let site = site_with(dir, &target).await;
    let client = site.s3.clone();
    let subscribe = async |bucket: &str| {
        let queue = QueueConfiguration::builder().queue_arn("arn:minio:sqs::hook:webhook");
        let queue = queue.events("s3:ObjectCreated:*".into()).build().unwrap();
        let configuration = NotificationConfiguration::builder().queue_configurations(queue).build();
        let request = client.put_bucket_notification_configuration().bucket(bucket);
        request.notification_configuration(configuration).send().await.map_err(|e| DisplayErrorContext(e).to_string())
    };
    let refused = subscribe("other").await.expect_err("the bucket is not allowed");
    assert!(refused.contains("allowed_buckets") && !refused.contains("arn:isthmus"), "{refused}");
    for bucket in ["team-a", "team-b"] {
        subscribe(bucket).await.expect("the bucket is allowed");
        client.put_object().bucket(bucket).key("1").send().await.unwrap();
    }
    until("both buckets send events", async || has("team-a/1") && has("team-b/1")).await;

    harness::rewrite(&dir.join("fra/site.yaml"), "'team-*'", "team-b");
    let is_withdrawn = || fs::read_to_string(dir.join("log")).unwrap().contains("not in allowed_buckets");
    let has_consumer = || String::from_utf8_lossy(&isthmus(dir, &["bucket", "consumers"]).stdout).contains("team-a");
    until("the change is applied without a restart", async || is_withdrawn()).await;
    until("no events of the bucket are kept", async || !has_consumer()).await;
    subscribe("team-a").await.expect_err("access was withdrawn");
    drop(site);

    let site = Site::serve(dir, &["fra"]).await;
    until("the stored configuration is checked at start", async || is_withdrawn()).await;
    for bucket in ["team-a", "team-b"] {
        site.s3.put_object().bucket(bucket).key("2").send().await.unwrap();
    }
    until("the allowed bucket still sends events", async || has("team-b/2")).await;
    assert!(!has("team-a/2") && !has_consumer());
}

#[test]
fn check_reports_what_a_process_would_refuse_or_ignore() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let of_config = |kind: &str, config: Json| {
        fs::write(dir.join("config.yaml"), config.to_string()).unwrap();
        findings(dir, kind, &["--config", "config.yaml"]).join("\n")
    };
    let drives = |count: usize| json!({"store": {"drives": (0..count).map(|n| format!("d{n}")).collect::<Vec<_>>()}});
    assert!(of_config("problems", drives(17)).contains("store.drives: "));
    assert!(!of_config("problems", drives(16)).contains("store.drives: "));

    let allowing = |pattern: &str| {
        let target = json!({"name": "t", "webhook": {"url": "http://t.test"}, "allowed_buckets": [pattern]});
        of_config("problems", json!({"store": {"drives": ["d"], "event_receivers": [target]}}))
    };
    assert!(allowing("*-logs").contains("allowed_buckets[0]") && !allowing("*").contains("allowed_buckets"));

    let owned =
        |buckets: Json| json!({"store": {"drives": ["d"], "object_ownership": "ObjectWriter", "buckets": buckets}});
    assert!(of_config("warnings", owned(json!([{"name": "photos"}]))).starts_with("store.object_ownership: "));
    assert_eq!(of_config("warnings", owned(json!([]))), "");

    for (url, expected) in [("postgres:///db?host=/no/such/directory", true), ("postgres://db.test/db", false)] {
        fs::write(dir.join("url"), url).unwrap();
        let warnings = of_config("warnings", json!({"journal": {"postgres": {"url_file": "url", "tls": "verify_ca"}}}));
        assert_eq!(warnings.starts_with("journal.postgres.tls: has no effect"), expected, "{warnings}");
    }

    let drill = json!({"peerRef": {"name": "x"}, "ruleRefs": [{"name": "x"}], "type": "SiteLoss",
        "siteLoss": {"duration": "10s"}, "objectives": {"rpo": "1m", "rto": "1m"}, "deadline": "1m"});
    fs::write(dir.join("drill.yaml"), resource("FailoverDrill", &drill)).unwrap();
    fs::write(dir.join("peer.yaml"), resource("Peer", &json!({"type": "S3", "s3": {"endpoint": "https://s3.test"}})))
        .unwrap();
    let problems = findings(dir, "problems", &["drill.yaml", "peer.yaml"]).join("\n");
    assert!(problems.contains("spec.peerRef: Peer x is an external S3 target"), "{problems}");
}
