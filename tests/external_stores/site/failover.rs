//! Tests switches and forced failovers with a member on an external store.
use super::pair::Pair;
use super::sharing::share;
use crate::harness::pair::assert_contains;
use crate::harness::servers::{Endpoint, Fault, Minio, Proxy, ceph, put};
use crate::harness::{self, Site, http};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::time::Duration;

const HEALTH: &str = "/_isthmus/health/write";

/// Returns the site to which a balancer would send clients.
async fn healthy(Pair { fra, ams }: &Pair) -> Option<&Site> {
    let at_ams = http::send(ams.endpoint.trim_start_matches("http://"), &format!("GET {HEALTH}"), "").await;
    if at_ams.is_ok_and(|response| response.text().contains("200 OK")) {
        return Some(ams);
    }
    fra.page(HEALTH).await.contains("200 OK").then_some(fra)
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_site_grows_into_an_external_store_with_the_commands_of_the_guide_while_a_client_writes() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    ams.create_bucket("photos").await;
    let (written, is_retired, is_done) = (RefCell::new(Vec::new()), Cell::new(false), Cell::new(false));
    let client = async {
        while !is_done.get() {
            let key = format!("{:04}", written.borrow().len());
            let site = if is_retired.get() { Some(fra) } else { healthy(&pair).await };
            if let Some(site) = site
                && site.s3.put_object().bucket("photos").key(&key).send().await.is_ok()
            {
                written.borrow_mut().push(key);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let operator = async {
        let guide = include_str!("../../../docs/guides/ceph-or-aws.md");
        let section = guide.split("\n## ").find(|it| it.starts_with("Move a bundled site")).unwrap();
        for line in section.lines().filter_map(|line| line.strip_prefix("isthmus ")).collect::<Vec<_>>() {
            let (command, at) = line.split_once(" --site ").unwrap();
            let site = if at == "fra" { fra } else { ams };
            site.run(command, 0).await;
            if command.ends_with("--no-wait") {
                // The peer's command waits only a second for this consent.
                fra.until_member("ams", |_| true).await;
            } else if command == "failover switch fra" {
                let acknowledged = written.borrow().clone();
                assert!(fra.keys("photos").await.starts_with(&acknowledged));
                fra.until("the client writes here", async || written.borrow().len() > acknowledged.len()).await;
                is_retired.set(true);
            }
        }
        is_done.set(true);
    };
    tokio::join!(Box::pin(client), Box::pin(operator));
    ams.kill().await;
    assert_eq!(fra.keys("photos").await, written.take());
    fra.until_succeeds("status").await;
    assert_eq!(healthy(&pair).await.map(|site| site.name), Some("fra"));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_site_on_minio_returns_as_a_standby_and_reports_the_writes_that_reach_it() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    assert!(fra.run_failing("failover allow").await.contains("--fence LoadBalancer"));
    assert!(ams.run_failing("failover allow --fence BucketPolicy").await.contains("leave out the fence"));
    assert!(fra.run_failing("failover allow --fence BucketPolicy").await.contains("only to anonymous clients"));
    fra.run("failover allow --fence LoadBalancer", 0).await;
    ams.run("failover allow", 0).await;

    fra.kill().await;
    put(&fra.s3, bucket, "late", "text").await;
    assert_contains(&ams.run("failover force --lost fra", 0).await, &["clients can also write at fra"]);
    fra.start_with("serve fra").await;
    ams.until_exits("failover late-writes", 0, &format!("{bucket}/late")).await;
    assert!(fra.page(HEALTH).await.contains("503 Service"));
    put(&fra.s3, bucket, "stray", "text").await;
    fra.until_degraded(&format!("a client has written to bucket {bucket}")).await;

    ams.kill().await;
    fra.run("failover force --lost ams", 0).await;
    fra.until("the health URL passes", async || fra.page(HEALTH).await.contains("200 OK")).await;
}

async fn read(site: &Site, bucket: &str, key: &str) -> Option<String> {
    let object = site.s3.get_object().bucket(bucket).key(key).send().await.ok()?;
    String::from_utf8(object.body.collect().await.ok()?.to_vec()).ok()
}

/// Waits until both sites have these contents at the keys `added`, `changed`, `deleted` and `edited`.
async fn until_read(pair: &Pair, bucket: &str, expected: [Option<&str>; 4]) {
    for site in [&pair.fra, &pair.ams] {
        for (key, text) in ["added", "changed", "deleted", "edited"].into_iter().zip(expected) {
            site.until(&format!("{key} is {text:?}"), async || read(site, bucket, key).await.as_deref() == text).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_site_on_minio_hides_late_writes_until_they_are_accepted() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    fra.run("failover allow --fence LoadBalancer", 0).await;
    ams.run("failover switch ams", 0).await;
    for key in ["changed", "deleted", "edited"] {
        put(&ams.s3, bucket, key, "old").await;
    }
    until_read(&pair, bucket, [None, Some("old"), Some("old"), Some("old")]).await;

    ams.run("peer suspend fra", 0).await;
    for key in ["added", "changed", "edited"] {
        put(&ams.s3, bucket, key, "late").await;
    }
    ams.s3.delete_object().bucket(bucket).key("deleted").send().await.unwrap();
    ams.kill().await;
    fra.run("failover force --lost ams", 0).await;
    put(&fra.s3, bucket, "changed", "new").await;

    ams.start_with("serve ams").await;
    ams.until_succeeds("peer resume fra").await;
    fra.until_exits("failover late-writes", 0, "COMPLETE  4 late writes").await;
    until_read(&pair, bucket, [None, Some("new"), Some("old"), Some("old")]).await;
    ams.until_prints("failover status", &["4 late writes of ams wait"]).await;

    assert!(fra.run(&format!("failover late-writes --accept {bucket}"), 0).await.contains("ACCEPTED  3 keys"));
    until_read(&pair, bucket, [Some("late"), Some("new"), None, Some("late")]).await;
    ams.until_prints("failover status", &["1 late write of ams waits"]).await;
}

/// Starts a bundled store, which stands in for Ceph or AWS because it applies bucket policies to every user.
async fn store_with_policies() -> (Site, Endpoint) {
    let [port] = harness::free_ports();
    let (access_key, secret_key) = ("admin".into(), "admin-secret-key".into());
    let endpoint = Endpoint { url: format!("http://127.0.0.1:{port}"), access_key, secret_key, ca: None };
    let store = Site::on_store("store", &endpoint).await;
    store.set("ISTHMUS_ACCESS_KEY", &endpoint.access_key);
    store.set("ISTHMUS_SECRET_KEY", &endpoint.secret_key);
    store.start_with(&format!("serve store --listen 127.0.0.1:{port} --drives store/drive")).await;
    (store, endpoint)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_bucket_policy_refuses_the_clients_of_a_standby_and_admits_replicas() {
    let (_store, endpoint) = store_with_policies().await;
    let pair = Pair::start(&endpoint, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    fra.allow_anybody(bucket).await;
    let policy = async || {
        let text = fra.s3.get_bucket_policy().bucket(bucket).send().await.unwrap().policy.unwrap();
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let before = policy().await;
    let group = json!({"siteRef": {"name": "fra"}, "peers": ["ams"], "fence": "BucketPolicy"});
    fra.write_resource("FailoverGroup", "site", group);
    fra.until_prints("failover status", &["group site"]).await;

    fra.put(bucket, "before").await;
    ams.run("failover switch ams", 0).await;
    assert!(ams.has(bucket, "before").await);
    // The usual client of these tests shares the replicator's transport, and so its User-Agent.
    let client = fra.client(&endpoint.access_key, &endpoint.secret_key);
    let refused = client.put_object().bucket(bucket).key("refused").send().await.unwrap_err();
    assert_eq!(refused.raw_response().unwrap().status().as_u16(), 403);
    ams.put(bucket, "replica").await;
    ams.run("failover switch fra", 0).await;
    put(&client, bucket, "returned", "text").await;
    assert_eq!(fra.keys(bucket).await, ["before", "existing", "replica", "returned"]);
    assert_eq!(policy().await, before);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_fence_of_a_bucket_that_is_no_longer_replicated_is_removed_before_the_site_asks_for_clients() {
    let (store, endpoint) = store_with_policies().await;
    let proxy = Proxy::start(&endpoint).await;
    let pair = Pair::start(&proxy.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    let client = store.client(&endpoint.access_key, &endpoint.secret_key);
    let takes_writes = async || client.put_object().bucket("photos").key("key").send().await.is_ok();
    fra.create_bucket("photos").await;
    share(&pair, ["", ""]).await;
    assert!(takes_writes().await);
    fra.run("failover allow --fence BucketPolicy", 0).await;
    ams.run("failover switch ams", 0).await;

    // After this restart, only the journal knows of the bucket and its statement.
    assert_contains(&ams.run_failing("replicate --all --exclude photos --no-wait").await, &["fra is a standby of ams"]);
    for site in [fra, ams] {
        site.edit("rules/sitereplication-sites.yaml", "  siteRef:", "  buckets: {exclude: [photos]}\n  siteRef:");
    }
    fra.until_status("the bucket is left out", |site| site.scans.is_empty()).await;
    fra.kill().await;
    fra.edit("rules/failovergroup-site.yaml", "BucketPolicy", "LoadBalancer");
    proxy
        .set(|request| (request.has("policy") && request.method != "GET").then_some(Fault::Error(403, "AccessDenied")));
    fra.start_with("serve fra").await;

    let repair = async {
        fra.until_prints("failover status", &["fra is active", "cannot apply the role to bucket photos"]).await;
        assert!(fra.page(HEALTH).await.contains("503 Service") && !takes_writes().await);
        proxy.heal();
    };
    fra.until_ready_to_switch().await;
    ams.until_ready_to_switch().await;
    tokio::join!(Box::pin(ams.run("failover switch fra", 0)), Box::pin(repair));
    assert!(takes_writes().await);
    assert!(client.get_bucket_policy().bucket("photos").send().await.is_err());
    fra.until("the health URL passes", async || fra.page(HEALTH).await.contains("200 OK")).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_fence_that_the_store_does_not_enforce_is_refused_before_any_client_is_stopped() {
    let (_store, endpoint) = store_with_policies().await;
    let proxy = Proxy::start(&endpoint).await;
    proxy.set(|request| (request.has("policy") && request.method == "PUT").then_some(Fault::Error(200, "Ignored")));
    refuses_the_policy_fence(&proxy.endpoint).await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn the_policy_fence_is_refused_for_a_system_user_of_ceph() {
    refuses_the_policy_fence(&ceph("system")).await;
}

async fn refuses_the_policy_fence(store: &Endpoint) {
    let pair = Pair::start(store, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    let refusal = fra.run_failing(&format!("failover allow --fence BucketPolicy --include {bucket}")).await;
    assert!(refusal.contains("system or admin user"), "{refusal}");

    // Nothing can refuse a resource that is written by hand, so the site reports it.
    let group = json!({"siteRef": {"name": "fra"}, "peers": ["ams"], "buckets": {"include": [bucket]}, "fence": "BucketPolicy"});
    fra.write_resource("FailoverGroup", "site", group);
    fra.until_degraded("the fence BucketPolicy cannot work").await;
    ams.run(&format!("failover allow --include {bucket}"), 0).await;
    let undone = ams.run_failing("failover switch ams").await;
    assert!(undone.contains("manual action is needed: at fra"), "{undone}");

    assert!(undone.contains("set spec.fence of FailoverGroup site to LoadBalancer"), "{undone}");
    fra.edit("rules/FailoverGroup-site.yaml", "BucketPolicy", "LoadBalancer");
    fra.until_succeeds("status").await;
    ams.run("failover switch ams", 0).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_switch_from_a_store_without_events_or_its_journal_hides_no_acknowledged_write() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    fra.edit("rules/site.yaml", "events: Enabled", "events: Disabled");
    let bucket = &pair.replicate(false).await;
    put(&ams.s3, bucket, "replica", "text").await;
    fra.run("failover allow --fence LoadBalancer", 0).await;
    ams.run("failover switch fra", 0).await;
    fra.lose_journal().await;
    fra.start_with("serve fra").await;
    fra.until_degraded("CatalogRebuilt").await;
    fra.until("fra takes clients", async || fra.page(HEALTH).await.contains("200 OK")).await;
    fra.until_status("an old scan", |site| site.links.iter().all(|link| link.lag_seconds > Some(2.0))).await;

    let client = async {
        let mut count = 0;
        while fra.page(HEALTH).await.contains("200 OK") {
            count += 1;
            put(&fra.s3, bucket, &count.to_string(), "text").await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        // Only the scan behind the fence finds the last write, seconds after ams has begun to take clients.
        ams.until("ams takes clients", async || healthy(&pair).await.is_some_and(|site| site.name == "ams")).await;
        while let Err(error) = ams.s3.head_object().bucket(bucket).key(count.to_string()).send().await {
            assert_eq!(error.raw_response().map(|response| response.status().as_u16()), Some(503));
        }
    };
    tokio::join!(Box::pin(client), Box::pin(ams.run("failover switch ams", 0)));
    assert_eq!(ams.keys(bucket).await, fra.keys(bucket).await);

    fra.run(&format!("rule verify {bucket}-to-ams"), 0).await;
    fra.until_succeeds("status").await;
}
