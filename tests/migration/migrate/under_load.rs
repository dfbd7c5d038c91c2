//! Migrations under continuous writes: with kills (more with `ISTHMUS_MIGRATE_KILLS`), and with several replicators.
use super::{Stores, contents, create};
use crate::harness;
use crate::harness::servers;
use crate::harness::socket;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use isthmus_report::SiteReport;
use isthmus_report::migration::Phase;
use isthmus_support::certificate::spiffe_id;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::task::JoinHandle;

const BUCKETS: [&str; 2] = ["plain", "versioned"];

/// What the test tells its writers, and how far they are.
#[derive(Default)]
struct Control {
    uses_site: AtomicBool,
    /// Counts kills and restarts, so it is odd while the site is down.
    outages: AtomicU64,
    stops: AtomicBool,
    writes: AtomicU64,
}

/// The writes that were acknowledged in one bucket.
#[derive(Default)]
struct Acknowledged {
    latest: BTreeMap<String, String>,
    /// Key, version ID and text.
    versions: Vec<[String; 3]>,
}

struct Load(Arc<Control>, [JoinHandle<Acknowledged>; 2]);

impl Load {
    async fn start(stores: &Stores) -> Load {
        create(&stores.old, "plain").await;
        servers::create_versioned(&stores.old, "versioned").await;
        let once =
            |it: &Client| Client::from_conf(it.config().to_builder().retry_config(RetryConfig::disabled()).build());
        let control = Arc::new(Control::default());
        let writer = |bucket| tokio::spawn(write(control.clone(), [&stores.old, &stores.new].map(once), bucket));
        let load = Load(control.clone(), BUCKETS.map(writer));
        load.advance(20).await;
        load
    }

    async fn advance(&self, writes: u64) {
        let target = self.0.writes.load(SeqCst) + writes;
        servers::until("the writers advance", async || {
            assert!(!self.1.iter().any(JoinHandle::is_finished), "a writer failed");
            self.0.writes.load(SeqCst) >= target
        })
        .await;
    }

    /// Stops MinIO and the writers, and checks that the site has everything that was acknowledged.
    async fn check(self, stores: &mut Stores) {
        self.advance(20).await;
        stores.minio.kill().await;
        self.0.stops.store(true, SeqCst);
        for (bucket, writer) in BUCKETS.into_iter().zip(self.1) {
            let acknowledged = writer.await.unwrap();
            assert_eq!(contents(&stores.new, bucket).await, acknowledged.latest, "{bucket}");
            for [key, id, text] in acknowledged.versions {
                let version = stores.new.get_object().bucket(bucket).key(key).version_id(id).send().await.unwrap();
                assert_eq!(version.body.collect().await.unwrap().to_vec(), text.as_bytes());
            }
        }
    }
}

/// Puts, overwrites and deletes, and reads each result back. Only a request that overlaps an outage may fail.
async fn write(control: Arc<Control>, clients: [Client; 2], bucket: &'static str) -> Acknowledged {
    let mut all = Acknowledged::default();
    let mut number = 0u64;
    let mut took = Duration::ZERO;
    while !control.stops.load(SeqCst) {
        // The writers leave time for the copy, also on a starved machine.
        tokio::time::sleep((took * 3).clamp(Duration::from_millis(40), Duration::from_secs(1))).await;
        let began = std::time::Instant::now();
        let client = &clients[usize::from(control.uses_site.load(SeqCst))];
        let outages = control.outages.load(SeqCst);
        let key = format!("key-{}", number * number % 41);
        let text = (number % 5 != 4).then(|| format!("write {number}"));
        let requests = async {
            let Some(text) = &text else {
                client.delete_object().bucket(bucket).key(&key).send().await?;
                all.latest.remove(&key);
                return anyhow::Ok(());
            };
            let put =
                client.put_object().bucket(bucket).key(&key).body(text.clone().into_bytes().into()).send().await?;
            all.versions.extend(put.version_id.filter(|id| id != "null").map(|id| [key.clone(), id, text.clone()]));
            all.latest.insert(key.clone(), text.clone());
            let read = client.get_object().bucket(bucket).key(&key).send().await?.body.collect().await?;
            assert_eq!(read.to_vec(), text.as_bytes());
            Ok(())
        };
        if let Err(error) = requests.await {
            assert!(outages % 2 == 1 || outages != control.outages.load(SeqCst), "{bucket}/{key}: {error:?}");
            continue;
        }
        number += 1;
        took = began.elapsed();
        control.writes.fetch_add(1, SeqCst);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a migration under load, and needs MinIO"]
async fn kills_and_the_cutover_lose_no_write_and_fail_no_request() {
    let mut stores = Stores::start().await;
    let kills: u64 = std::env::var("ISTHMUS_MIGRATE_KILLS").map_or(2, |kills| kills.parse().unwrap());
    let load = Load::start(&stores).await;
    stores.migrate("start --no-wait", 0, "2 buckets").await;
    load.0.uses_site.store(true, SeqCst);
    let mut cutover = None;
    for kill in 0..kills {
        if kill == kills / 2 {
            let (dir, keys) = (stores.site.dir.clone(), stores.from.clone());
            cutover = Some(tokio::spawn(async move { servers::isthmus(&dir, &keys, &["migrate", "cutover"]).await }));
            stores.until("the cutover begins", |bucket| bucket.phase >= Phase::CuttingOver).await;
        }
        load.advance(5 + kill * 7 % 50).await;
        load.0.outages.fetch_add(1, SeqCst);
        stores.site.kill().await;
        stores.site.start().await;
        load.0.outages.fetch_add(1, SeqCst);
    }
    let (code, text) = cutover.expect("at least one kill").await.unwrap();
    assert!(code == 0 && text.starts_with("COMPLETED"), "the command follows through the kills: {text}");
    load.check(&mut stores).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a migration under load, and needs MinIO and PostgreSQL"]
async fn two_replicators_and_a_separate_store_cut_each_bucket_over_once() {
    let mut stores = Stores::without_starting_the_site().await;
    let database = test_support::postgres::Server::start(&[]).await.expect("start PostgreSQL");
    let dir = &stores.site.dir.clone();
    let any = "127.0.0.1:0";
    let [api] = harness::free_ports().map(|port| format!("127.0.0.1:{port}"));
    harness::rewrite(&dir.join("rules/site.yaml"), "127.0.0.1:1\", api", &format!("{api}\", api"));
    let site: serde_json::Value =
        serde_saphyr::from_str(&std::fs::read_to_string(dir.join("site.yaml")).unwrap()).unwrap();
    let api =
        json!({"listen": api, "tls_dir": "../certs/fra/store", "clients": [spiffe_id("foreign.isthmus.dev", "fra")]});
    let replicator = |socket| {
        json!({"rules_dir": "rules", "refs_dir": "refs", "admin_socket": socket, "peer_listen": any, "admin_listen": any,
            "journal": {"postgres": {"url_file": database.url_file(), "tls": "off"}}})
    };
    let _processes = [
        ("store", "store.yaml", json!({"origin": "fra", "store": site["store"], "api": api, "admin_listen": any})),
        ("replicator", "first.yaml", replicator("admin.sock")),
        ("replicator", "second.yaml", replicator("second.sock")),
    ]
    .map(|(role, file, configuration)| {
        std::fs::write(dir.join(file), configuration.to_string()).unwrap();
        harness::spawn(dir, &harness::serving(role, file))
    });
    for socket in ["admin.sock", "second.sock"].map(|socket| dir.join(socket)) {
        let has_store = async || socket::get::<SiteReport>(&socket, "/status").await.is_ok_and(|it| it.store.is_some());
        servers::until("the replicator reaches the store", has_store).await;
    }
    let load = Load::start(&stores).await;
    stores.migrate("start", 0, "SYNCED").await;
    load.0.uses_site.store(true, SeqCst);
    load.advance(20).await;
    stores.migrate("cutover --site ./second.sock", 0, "COMPLETED").await;
    load.check(&mut stores).await;
    assert_eq!(std::fs::read_to_string(dir.join("log")).unwrap().matches("Migration cut over").count(), 2);
}
