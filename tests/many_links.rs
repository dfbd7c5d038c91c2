//! Tests a site with so many links that they wait for news instead of polling. Each test lets them fall asleep first.
use crate::wait::{eventually, within};
use anyhow::{Context, ensure};
use isthmus_backend::bundled::BundledStore;
use isthmus_journal::{Journal, postgres};
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_report::LinkReport;
use isthmus_rule::Resources;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_object::{DocumentKind, NewObject, Objects, Versioning};
use storage_test_support::memory::MemoryDrive;
use test_journal::MemoryJournal;
use test_support::pair::{self, Folder, body, document};
use test_support::postgres::Server;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

const BUCKETS: usize = 40;
/// Below the time after which a link would look at its bucket without news.
const PROMPTLY: Duration = Duration::from_secs(12);

fn bucket(number: usize) -> String {
    format!("team-{number}")
}

/// Site `fra`, which replicates every bucket to `ams`.
struct Sites {
    folder: Folder,
    drives: Vec<Arc<MemoryDrive>>,
    fra: Objects,
    ams: Objects,
    port: u16,
    rules: [watch::Sender<Resources>; 2],
}

fn grant(folder: &Folder, port: u16, buckets: usize) {
    let grants: Vec<_> = (0..buckets).map(|n| format!("{{bucket: {}, documents: Enabled}}", bucket(n))).collect();
    folder.write_sites(port, &format!("[{}]", grants.join(", ")));
}

impl Sites {
    async fn new() -> Sites {
        let drives: Vec<_> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        let (folder, fra, ams) = (Folder::new(), pair::objects_over("fra", &drives), pair::objects("ams"));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        grant(&folder, port, BUCKETS);
        for name in (0..BUCKETS).map(bucket) {
            fra.buckets.create_bucket(&name, Versioning::Enabled).await.unwrap();
            ams.buckets.create_bucket(&name, Versioning::Enabled).await.unwrap();
            let spec = "  siteRef: {name: fra}\n  destinations: [{peer: ams}]\n  replicate: {bucketDocuments: Enabled}";
            folder.write(
                "fra",
                &format!("{name}.yaml"),
                &document("ReplicationRule", &name, &format!("{spec}\n  bucket: {name}")),
            );
        }
        let rules = [folder.read("fra"), folder.read("ams")];
        let journal: Arc<dyn Journal> = Arc::new(MemoryJournal::default());
        let claims = pair::claims("ams", &journal);
        let shared = pair::shared(Arc::new(BundledStore(ams.clone())), journal, claims, Pace::default());
        folder.listen(listener, folder.replicator("ams", shared, rules[1].subscribe()).await.receiver()).await;
        Sites { folder, drives, fra, ams, port, rules }
    }

    /// Starts a replicator of `fra`, which stops when the guard is dropped.
    async fn start(&self, name: &str, journal: Arc<dyn Journal>) -> (Arc<Replicator>, DropGuard) {
        // Background verification would wake the links, and repair what they miss.
        let pace = Pace { pause: Duration::from_hours(1), ..Pace::default() };
        let claims = pair::claims(name, &journal);
        let shared = pair::shared(Arc::new(BundledStore(self.fra.clone())), journal, claims, pace);
        let replicator = self.folder.replicator("fra", shared, self.rules[0].subscribe()).await;
        let (running, stop) = (replicator.clone(), CancellationToken::new());
        let guard = stop.clone().drop_guard();
        tokio::spawn(async move { running.run(stop).await });
        asleep(&replicator).await;
        (replicator, guard)
    }

    async fn put(&self, number: usize, key: &str) {
        self.fra.operations.put(&bucket(number), key, NewObject::default(), body("bytes")).await.unwrap();
    }

    /// Writes to every bucket, and waits until the peer has it all.
    async fn replicate_everywhere(&self, key: &str) {
        for number in 0..BUCKETS {
            self.put(number, key).await;
        }
        within(PROMPTLY, async || {
            for name in (0..BUCKETS).map(bucket) {
                ensure!(self.ams.reader.versions(&name, key).await?.len() == 1, "{name} lacks {key}");
            }
            Ok(())
        })
        .await;
    }
}

/// Waits until all links of this process owe their figures to one new response of the store.
async fn asleep(replicator: &Replicator) {
    let since = SystemClock.now_millis();
    eventually(async || {
        let mut links = replicator.report().links;
        links.retain(|link| link.state != "standby");
        let at = links.first().context("no link runs here")?.measured_at;
        let awake = links.iter().find(|it| it.measured_at != at || it.lag_seconds != Some(0.0) || it.state != "live");
        ensure!(at > since && awake.is_none(), "{awake:?}");
        Ok(())
    })
    .await;
}

async fn link_becomes(replicator: &Replicator, number: usize, fact: impl Fn(&LinkReport) -> bool) {
    within(PROMPTLY, async || {
        let link = replicator.report().links.into_iter().find(|link| link.bucket == bucket(number));
        ensure!(link.as_ref().is_some_and(&fact), "{link:?}");
        Ok(())
    })
    .await;
}

fn has(link: &LinkReport, reason: &str) -> bool {
    link.conditions.iter().any(|it| it.reason.word() == reason) || link.blocked_reason == Some(reason.into())
}

#[tokio::test]
async fn sleeping_links_send_and_count_every_write_and_notice_lost_drives() {
    let sites = Sites::new().await;
    let (fra, _running) = sites.start("one", Arc::new(MemoryJournal::default())).await;
    sites.replicate_everywhere("first").await;
    asleep(&fra).await;

    sites.drives.iter().for_each(|drive| drive.set_offline(true));
    for number in 0..BUCKETS {
        link_becomes(&fra, number, |link| link.lag_seconds.is_none() && link.feed_stalls).await;
    }
    sites.drives.iter().for_each(|drive| drive.set_offline(false));
    asleep(&fra).await;

    fra.commands.suspend(None, Some("ams")).await.unwrap();
    for count in 1..=3 {
        sites.put(7, &format!("held-{count}")).await;
        let backlog: Option<u64> = fra.measured_report().await.links.iter().map(|link| link.backlog_versions).sum();
        assert_eq!(backlog, Some(count));
    }
    link_becomes(&fra, 7, |link| link.lag_seconds > Some(2.0)).await;
    fra.commands.resume(None, Some("ams")).await.unwrap();
    asleep(&fra).await;
    assert_eq!(sites.ams.reader.versions(&bucket(7), "held-3").await.unwrap().len(), 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn sleeping_links_notice_changed_buckets_and_grants_at_both_sites() {
    let sites = Sites::new().await;
    let (fra, _running) = sites.start("one", Arc::new(MemoryJournal::default())).await;
    // The peer's first answer makes every link check again, so only the second round depends on its list.
    for first in [20, 30] {
        sites.ams.bucket_admin.set_versioning(&bucket(first), Versioning::Suspended).await.unwrap();
        sites.ams.bucket_admin.delete_bucket(&bucket(first + 1)).await.unwrap();
        sites.fra.bucket_admin.delete_bucket(&bucket(first + 2)).await.unwrap();
        sites.fra.buckets.set_bucket_document(&bucket(first + 3), DocumentKind::Tags, None).await.unwrap();
        link_becomes(&fra, first, |link| has(link, "VersioningDisabled")).await;
        link_becomes(&fra, first + 1, |link| has(link, "BucketNotFound")).await;
        link_becomes(&fra, first + 2, |link| has(link, "BucketNotFound")).await;
        within(PROMPTLY, async || {
            sites.ams.buckets.bucket_documents(&bucket(first + 3)).await?.pop().context("no tags")
        })
        .await;

        sites.ams.bucket_admin.set_versioning(&bucket(first), Versioning::Enabled).await.unwrap();
        sites.ams.buckets.create_bucket(&bucket(first + 1), Versioning::Enabled).await.unwrap();
        sites.fra.buckets.create_bucket(&bucket(first + 2), Versioning::Enabled).await.unwrap();
        asleep(&fra).await;
    }
    sites.replicate_everywhere("after").await;

    grant(&sites.folder, sites.port, BUCKETS - 1);
    sites.rules[1].send_replace(sites.folder.read("ams").borrow().clone());
    link_becomes(&fra, BUCKETS - 1, |link| has(link, "RefusedByPeer")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn two_replicators_share_sleeping_links_and_count_each_other_s_backlog() {
    let (sites, server) = (Sites::new().await, Server::start(&[]).await.expect("start PostgreSQL"));
    let settings =
        postgres::Settings { url_file: server.url_file(), tls: postgres::Tls::Off, ca_file: None, connections_max: 4 };
    let journal = Arc::new(postgres::PostgresJournal::open(settings).await.unwrap());
    let (one, first) = sites.start("one", journal.clone()).await;
    let (two, _second) = sites.start("two", journal).await;
    let backlog =
        async || two.measured_report().await.links.iter().map(|link| link.backlog_versions).sum::<Option<u64>>();
    eventually(async || {
        let elsewhere = two.report().links.iter().filter(|link| link.owner.as_deref() == Some("one")).count();
        ensure!(elsewhere == BUCKETS / 2 && backlog().await == Some(0), "{elsewhere} links are elsewhere");
        Ok(())
    })
    .await;

    let is_at_one = |link: &LinkReport| link.state == "standby";
    let held = two.report().links.into_iter().find(is_at_one).unwrap().bucket;
    one.commands.suspend(Some(&held), None).await.unwrap();
    sites.fra.operations.put(&held, "held", NewObject::default(), body("bytes")).await.unwrap();
    assert_eq!(backlog().await, Some(1));
    one.commands.resume(Some(&held), None).await.unwrap();

    drop(first);
    sites.replicate_everywhere("after").await;
}
