//! Tests incompatible source and destination buckets and the replication of bucket configuration, with two replicators
//! and real TLS.
use crate::wait;
use anyhow::Context;
use isthmus_backend::bundled::BundledStore;
use isthmus_journal::Journal;
use isthmus_journal::sqlite::SqliteJournal;
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_report::job::JobRequest;
use isthmus_report::{Code, LinkReport};
use isthmus_rule::Resources;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_model::version::Version;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_object::{BucketLock, Conditions, DocumentKind, NewObject, Objects, Versioning};
use test_journal::MemoryJournal;
use test_support::pair::{Folder, body, claims, document, job, objects_by, shared};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// A wall clock that is so many milliseconds ahead.
#[derive(Default)]
struct Ahead(AtomicU64);

impl Clock for Ahead {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + self.0.load(Ordering::Relaxed)
    }
}

/// A rule of `fra` for a bucket: to `ams`, but for one that names nobody.
fn write_rule(folder: &Folder, bucket: &str) {
    let to = if bucket == "orphan" { "nobody" } else { "ams" };
    let deletes = if bucket == "retained" { ", versionDeletes: Enabled" } else { "" };
    let rule = format!(
        "  siteRef: {{name: fra}}\n  bucket: {bucket}\n  destinations: [{{peer: {to}}}]\n  replicate: {{bucketDocuments: Enabled{deletes}}}"
    );
    folder.write("fra", &format!("{bucket}.yaml"), &document("ReplicationRule", bucket, &rule));
}

async fn replicator(
    site: &str,
    store: &Objects,
    folder: &Folder,
    journal: Arc<dyn Journal>,
    rules: watch::Receiver<Resources>,
) -> Arc<Replicator> {
    let pace = Pace { pause: Duration::from_hours(1), ..Pace::default() };
    let claims = claims(site, &journal);
    let store = Arc::new(BundledStore(store.clone()));
    folder.replicator(site, shared(store, journal, claims, pace), rules).await
}

/// `fra` sends to `ams`.
struct World {
    folder: Folder,
    fra: Objects,
    ams: Objects,
    /// Of `fra`.
    journal: Arc<dyn Journal>,
    replicator: Arc<Replicator>,
    /// The replicator of `ams`.
    receiving: Arc<Replicator>,
    rules: [watch::Sender<Resources>; 2],
}

impl World {
    /// Rules at `fra` for each of `sends`, and what `ams` lets `fra` write. `good` fits on both sides.
    async fn new(sends: &[&str], grants: &str) -> World {
        World::with_clock(sends, grants, Arc::default()).await
    }

    /// The same with a clock for the store at `fra`.
    async fn with_clock(sends: &[&str], grants: &str, ahead: Arc<Ahead>) -> World {
        let folder = Folder::new();
        let (fra, ams) = (objects_by("fra", ahead), objects_by("ams", Arc::new(SystemClock)));
        for store in [&fra, &ams] {
            store.buckets.create_bucket("good", Versioning::Enabled).await.unwrap();
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        folder.write_sites(listener.local_addr().unwrap().port(), &format!("[{grants}]"));
        sends.iter().for_each(|bucket| write_rule(&folder, bucket));
        // One of the rules may name a peer that is not there.
        let at_fra = watch::Sender::new(isthmus_rule::watch_directory::read(&folder.of("fra"), None).snapshot);
        let at_ams = folder.read("ams");
        let journal: Arc<dyn Journal> = Arc::new(MemoryJournal::default());
        let receiving = replicator("ams", &ams, &folder, Arc::new(MemoryJournal::default()), at_ams.subscribe()).await;
        folder.listen(listener, receiving.receiver()).await;
        let replicator = replicator("fra", &fra, &folder, journal.clone(), at_fra.subscribe()).await;
        World { folder, fra, ams, journal, replicator, receiving, rules: [at_fra, at_ams] }
    }

    fn run(&self) {
        self.run_until(CancellationToken::new());
    }

    fn run_until(&self, stop: CancellationToken) -> JoinHandle<()> {
        let running = self.replicator.clone();
        tokio::spawn(async move { running.run(stop).await })
    }

    /// Another process of `fra` takes the place of the one that ended, with its journal.
    async fn start_again(&mut self) -> (CancellationToken, JoinHandle<()>) {
        let rules = self.rules[0].subscribe();
        self.replicator = replicator("fra", &self.fra, &self.folder, self.journal.clone(), rules).await;
        let stop = CancellationToken::new();
        (stop.clone(), self.run_until(stop))
    }

    /// Deletes all that a bucket of `fra` holds, and it, and makes it again.
    async fn remake(&self, bucket: &str) {
        for version in self.fra.reader.versions(bucket, "k").await.unwrap() {
            self.fra.operations.delete(bucket, "k", Some(version.id), Conditions::default(), false).await.unwrap();
        }
        self.fra.bucket_admin.delete_bucket(bucket).await.unwrap();
        self.fra.buckets.create_bucket(bucket, Versioning::Enabled).await.unwrap();
    }

    /// Waits until the journal knows where the link of a bucket stands, and nothing of it waits.
    async fn recorded(&self, bucket: &str) {
        self.shows(bucket, "nothing waits", |l| l.state == "live" && l.backlog_versions == Some(0)).await;
        let id = self.fra.bucket_info(bucket).await.unwrap().id;
        wait::until("it is recorded", async || {
            self.journal.links(None).await.unwrap().iter().any(|(l, c)| l.bucket == id && c.cursor.is_some())
        })
        .await;
    }

    /// A person changes the rule of a bucket.
    fn change_rule(&self, bucket: &str) {
        self.rules[0].send_modify(|s| s.rules.get_mut(bucket).expect("it is in force").generation += 1);
    }

    async fn put(&self, bucket: &str) -> Version {
        self.fra.operations.put(bucket, "k", NewObject::default(), body("x")).await.unwrap().version
    }

    /// Waits until what is shown of the link of a bucket is so.
    async fn shows(&self, bucket: &str, what: &str, is_so: impl Fn(&LinkReport) -> bool) -> LinkReport {
        wait::eventually(async || {
            let links = self.replicator.report().links;
            let link = links.iter().find(|link| link.bucket == bucket).filter(|link| is_so(link));
            link.cloned().with_context(|| format!("{what}: {links:?}"))
        })
        .await
    }

    async fn arrives(&self, bucket: &str, version: &Version) {
        wait::until("the version arrives", async || {
            matches!(self.ams.reader.stat(bucket, "k", version.id).await, Ok(Some(_)))
        })
        .await;
    }

    /// Waits until `ams` has this document.
    async fn has(&self, kind: DocumentKind, text: Option<&str>) {
        wait::until(&format!("{kind:?} is {text:?}"), async || {
            self.ams.buckets.bucket_document("good", kind).await.unwrap().as_deref() == text
        })
        .await;
    }
}

/// A CORS document as a client could have set it.
fn cors(origin: &str) -> String {
    format!(
        "<CORSConfiguration><CORSRule><AllowedOrigin>https://{origin}</AllowedOrigin>\
         <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
    )
}

fn has(reason: &str) -> impl Fn(&LinkReport) -> bool {
    move |link| link.conditions.iter().any(|c| c.reason.word() == reason)
}

#[tokio::test]
async fn every_bucket_that_does_not_fit_has_its_reason_and_stops_nothing_else() {
    let grants =
        "{bucket: good}, {bucket: locked}, {bucket: plain}, {bucket: gone}, {bucket: here-plain}, {bucket: absent}";
    let sends = ["good", "locked", "plain", "gone", "here-plain", "absent", "refused", "orphan"];
    let world = World::new(&sends, grants).await;
    world.fra.buckets.create_locked_bucket("locked").await.unwrap();
    world.ams.buckets.create_bucket("locked", Versioning::Enabled).await.unwrap();
    for (bucket, there) in [("plain", Some(Versioning::Unversioned)), ("gone", None), ("refused", None)] {
        world.fra.buckets.create_bucket(bucket, Versioning::Enabled).await.unwrap();
        if let Some(versioning) = there {
            world.ams.buckets.create_bucket(bucket, versioning).await.unwrap();
        }
    }
    world.fra.buckets.create_bucket("here-plain", Versioning::Enabled).await.unwrap();
    world.fra.bucket_admin.set_versioning("here-plain", Versioning::Suspended).await.unwrap();
    world.run();
    let held = [
        ("locked", "ObjectLockMismatch"),
        ("plain", "VersioningDisabled"),
        ("gone", "BucketNotFound"),
        ("here-plain", "VersioningDisabled"),
        ("absent", "BucketNotFound"),
    ];
    for (bucket, reason) in held {
        let link = world.shows(bucket, reason, |l| has(reason)(l) && l.state == "blocked").await;
        assert!(link.conditions[0].message.contains(bucket), "{link:?}");
    }
    world.shows("refused", "no grant names it", has("RefusedByPeer")).await;
    let problems = world.replicator.report().problems.rejected;
    assert!(problems.iter().any(|p| p.reason == "PeerNotFound" && p.document.ends_with("/orphan")), "{problems:?}");

    let version = world.put("good").await;
    world.arrives("good", &version).await;
    let good = world.shows("good", "it is current", |l| l.state == "live").await;
    assert_eq!(good.conditions, []);
    assert!(!world.replicator.report().is_healthy());

    let waiting = world.put("locked").await;
    let explained = world.replicator.explainer.explain("locked", "k", None).await.unwrap();
    let place = &explained.versions[0].places[0];
    assert_eq!(place.state, "blocked");
    assert!(place.why.starts_with("ObjectLockMismatch: "), "{}", place.why);
    assert!(explained.not_in_force.iter().any(|p| p.contains("PeerNotFound")), "{:?}", explained.not_in_force);
    assert_eq!(world.ams.reader.stat("locked", "k", waiting.id).await.unwrap(), None, "nothing is sent meanwhile");
    world.ams.buckets.set_lock("locked", BucketLock::default()).await.unwrap();
    world.arrives("locked", &waiting).await;
    world.shows("locked", "it is mended", |l| l.conditions.is_empty() && l.parked_versions == 0).await;
}

#[tokio::test]
async fn the_receiving_site_reports_a_link_that_its_own_bucket_blocks() {
    let world = World::new(&["good"], "{bucket: good}").await;
    let reported =
        || world.receiving.report().findings().into_iter().find(|finding| finding.code == Code::IncomingBlocked);
    world.ams.bucket_admin.set_versioning("good", Versioning::Suspended).await.unwrap();
    assert_eq!(reported(), None, "a grant that no link uses blocks nothing");
    world.run();
    world.shows("good", "both sites report it", |l| has("VersioningDisabled")(l) && reported().is_some()).await;
    assert!(reported().unwrap().message.starts_with("fra cannot replicate to local bucket good: its versioning"));
    world.ams.bucket_admin.set_versioning("good", Versioning::Enabled).await.unwrap();
    world.shows("good", "it runs again", |l| l.conditions.is_empty()).await;
    assert_eq!(reported(), None);
}

#[tokio::test]
async fn documents_travel_where_the_rule_and_the_grant_say_so_and_the_last_writer_wins() {
    let world = World::new(&["good"], "{bucket: good, documents: Enabled}").await;
    let set = async |kind, text: Option<&str>| {
        world.fra.buckets.set_bucket_document("good", kind, text.map(str::to_owned)).await.unwrap();
    };
    let (of_fra, of_ams) = (cors("fra"), cors("ams"));
    set(DocumentKind::Cors, Some(&of_fra)).await;
    set(DocumentKind::Policy, Some("policy of fra")).await;
    world.run();
    world.has(DocumentKind::Cors, Some(&of_fra)).await;
    world.ams.buckets.set_bucket_document("good", DocumentKind::Cors, Some(of_ams.clone())).await.unwrap();
    set(DocumentKind::Tags, Some("team=a")).await;
    world.has(DocumentKind::Tags, Some("team=a")).await;
    world.has(DocumentKind::Cors, Some(&of_ams)).await;
    set(DocumentKind::Tags, None).await;
    world.has(DocumentKind::Tags, None).await;
    assert_eq!(
        world.ams.buckets.bucket_document("good", DocumentKind::Policy).await.unwrap(),
        None,
        "policies never travel"
    );
    world.shows("good", "nothing is refused", |l| l.state == "live" && l.conditions.is_empty()).await;
}

#[tokio::test]
async fn documents_without_a_grant_are_refused_and_said_and_versions_go_on() {
    let world = World::new(&["good"], "{bucket: good}").await;
    world.fra.buckets.set_bucket_document("good", DocumentKind::Cors, Some(cors("fra"))).await.unwrap();
    world.run();
    let link = world.shows("good", "refused", has("DocumentsRefused")).await;
    assert!(link.conditions[0].message.contains("documents"), "{link:?}");
    let version = world.put("good").await;
    world.arrives("good", &version).await;
    assert_eq!(world.ams.buckets.bucket_document("good", DocumentKind::Cors).await.unwrap(), None);
}

#[tokio::test]
async fn a_document_of_no_form_is_refused_and_named_and_versions_go_on() {
    let world = World::new(&["good"], "{bucket: good, documents: Enabled}").await;
    // Set beside the front door, which would have refused it.
    world
        .fra
        .buckets
        .set_bucket_document("good", DocumentKind::Lifecycle, Some("<LifecycleConfiguration/>".into()))
        .await
        .unwrap();
    world.fra.buckets.set_bucket_document("good", DocumentKind::Cors, Some(cors("fra"))).await.unwrap();
    world.run();
    let link = world.shows("good", "refused", has("DocumentsRefused")).await;
    let message = &link.conditions[0].message;
    assert!(["lifecycle", "good", "fra", "MalformedXML"].iter().all(|word| message.contains(word)), "{message}");
    world.has(DocumentKind::Cors, Some(&cors("fra"))).await;
    assert_eq!(world.ams.buckets.bucket_document("good", DocumentKind::Lifecycle).await.unwrap(), None);
    let version = world.put("good").await;
    world.arrives("good", &version).await;
}

#[tokio::test]
async fn versions_dated_ahead_arrive_at_once_and_later_writes_there_sort_above_them() {
    let ahead = Arc::new(Ahead(AtomicU64::new(400 * 86_400_000)));
    let world = World::with_clock(&["good"], "{bucket: good}", ahead.clone()).await;
    world.run();
    let dated = |version: &Version| version.birth.as_ref().expect("it was written").order.hlc;
    let early = world.put("good").await;
    world.arrives("good", &early).await;
    ahead.0.store(0, Ordering::Relaxed);
    let new = world.fra.operations.put("good", "new", NewObject::default(), body("x")).await.unwrap().version;
    assert!(dated(&new).millis() <= SystemClock.now_millis(), "the clock was set right");
    let here = world.ams.operations.put("good", "k", NewObject::default(), body("y")).await.unwrap().version;
    assert!(dated(&here) > dated(&early));
    let late = world.put("good").await;
    world.arrives("good", &late).await;
    world.shows("good", "nothing waits", |l| l.backlog_versions == Some(0) && l.clock_ahead_versions == 0).await;
}

#[tokio::test]
async fn a_backlog_that_is_dated_ahead_has_an_unknown_lag_until_it_is_sent() {
    let ahead = Arc::new(Ahead(AtomicU64::new(600_000)));
    let world = World::with_clock(&["good"], "{bucket: good}", ahead.clone()).await;
    world.run();
    world.shows("good", "it runs", |l| l.state == "live").await;
    world.replicator.commands.suspend(Some("good"), None).await.unwrap();
    world.shows("good", "it is suspended", |l| l.state == "suspended").await;
    let early = world.put("good").await;
    ahead.0.store(0, Ordering::Relaxed);
    assert_eq!(world.shows("good", "one waits", |l| l.backlog_versions == Some(1)).await.lag_seconds, None);
    world.put("good").await;
    assert_eq!(world.shows("good", "two wait", |l| l.backlog_versions == Some(2)).await.lag_seconds, None);
    world.replicator.commands.resume(Some("good"), None).await.unwrap();
    world.arrives("good", &early).await;
    world.shows("good", "the lag is known again", |l| l.lag_seconds == Some(0.0)).await;
}

#[tokio::test]
async fn a_retention_is_not_ended_early_by_the_clock_of_another_site() {
    let (ahead, grants) = (Arc::<Ahead>::default(), "{bucket: good}, {bucket: retained, versionDeletes: Enabled}");
    let world = World::with_clock(&["retained"], grants, ahead.clone()).await;
    for store in [&world.fra, &world.ams] {
        store.buckets.create_locked_bucket("retained").await.unwrap();
    }
    world.run();
    let version = world.put("retained").await;
    world.arrives("retained", &version).await;
    let until_millis = SystemClock.now_millis() + 8_000;
    let retention = Some(Retention { mode: RetentionMode::Compliance, until_millis });
    world.fra.operations.set_retention("retained", "k", Some(version.id), retention, false, None).await.unwrap();
    ahead.0.store(100_000, Ordering::Relaxed);
    world.fra.operations.delete("retained", "k", Some(version.id), Conditions::default(), false).await.unwrap();
    let link = world.shows("retained", "the delete waits", |l| l.clock_ahead_versions == 1).await;
    assert_eq!(link.parked_versions, 0);
    let explained = world.replicator.explainer.explain("retained", "k", Some(version.id)).await.unwrap();
    assert_eq!(explained.versions[0].places[0].state, "clock_ahead");
    let held = async || world.ams.reader.stat("retained", "k", version.id).await.unwrap().unwrap();
    assert_eq!(held().await.purged(), None);
    world.shows("retained", "it went by itself", |l| l.clock_ahead_versions == 0 && l.retry_versions == 0).await;
    assert!(held().await.purged().is_some() && SystemClock.now_millis() >= until_millis);
}

/// A world whose bucket `good` was replicated, and made again while no process ran; it holds one version by now.
async fn remade() -> (World, Version, (CancellationToken, JoinHandle<()>)) {
    let mut world = World::new(&["good"], "{bucket: good}").await;
    let stop = CancellationToken::new();
    let running = world.run_until(stop.clone());
    let first = world.put("good").await;
    world.arrives("good", &first).await;
    world.recorded("good").await;
    stop.cancel();
    running.await.unwrap();
    world.remake("good").await;
    let held = world.put("good").await;
    // Shown once, it is behind whoever begins at the head, though a drive may log it later than the others.
    let shown = world.fra.feed.changes("good", None, 10).await.unwrap();
    assert_eq!(shown.events.len(), 1);
    let running = world.start_again().await;
    (world, held, running)
}

#[tokio::test]
async fn what_a_bucket_made_again_held_is_copied_once_its_rule_changes() {
    let (mut world, held, (stop, running)) = remade().await;
    let link = world.shows("good", "it is said", has("BucketRecreated")).await;
    let why = &link.conditions[0].message;
    assert!(["bucket good", "Backfill", "verify good --repair --existing"].iter().all(|w| why.contains(w)), "{why}");
    let new = world.put("good").await;
    world.arrives("good", &new).await;
    stop.cancel();
    running.await.unwrap();
    let _running = world.start_again().await;
    world.shows("good", "a restart keeps it", |l| has("BucketRecreated")(l) && l.state == "live").await;
    assert_eq!(world.ams.reader.stat("good", "k", held.id).await.unwrap(), None, "nobody wanted it copied");
    let places =
        world.replicator.explainer.explain("good", "k", Some(held.id)).await.unwrap().versions.remove(0).places;
    assert!(places[0].state == "suspended" && places[0].why.contains("recreated"), "{places:?}");
    let asked = JobRequest { rule: "good".into(), ..JobRequest::default() };
    assert_eq!(job(&world.replicator, "verify", asked).await.verdict, "equal", "it is no difference");
    let known = world.journal.links(None).await.unwrap();
    assert_eq!(known.len(), 1, "the link of the former bucket is forgotten: {known:?}");

    world.change_rule("good");
    world.arrives("good", &held).await;
    world.shows("good", "it is over", |l| l.conditions.is_empty() && l.existing_versions == Some(0)).await;
}

#[tokio::test]
async fn what_a_bucket_made_again_held_is_copied_by_a_backfill_of_all_of_it() {
    let (world, held, _running) = remade().await;
    world.shows("good", "it is said", has("BucketRecreated")).await;
    let asked = |prefix: &str| JobRequest {
        rule: "good".into(),
        prefix: prefix.into(),
        repair: true,
        existing: true,
        ..JobRequest::default()
    };
    let part = job(&world.replicator, "part", asked("k-and-more")).await;
    assert_eq!((part.verdict.as_str(), part.repaired), ("equal", 0), "{part:?}");
    world.shows("good", "a part is not all", has("BucketRecreated")).await;
    let all = job(&world.replicator, "all", asked("")).await;
    // What the former bucket left at the peer is none of this one's, and is said.
    assert_eq!((all.verdict.as_str(), all.repaired, all.missing_here), ("different", 1, 1), "{all:?}");
    world.arrives("good", &held).await;
    world.shows("good", "it is over", |l| l.conditions.is_empty() && l.copies_since.is_none()).await;
    let next = world.put("good").await;
    world.arrives("good", &next).await;
}

#[tokio::test]
async fn a_running_link_follows_its_bucket_through_deletion_and_goes_on_where_it_is_empty() {
    let world = World::new(&["good"], "{bucket: good}").await;
    world.run();
    let first = world.put("good").await;
    world.arrives("good", &first).await;
    let former = world.fra.bucket_info("good").await.unwrap().id;
    world.recorded("good").await;
    world.remake("good").await;
    let is_begun = async || world.journal.links(None).await.unwrap().iter().any(|(id, _)| id.bucket != former);
    wait::until_within("the link starts again", Duration::from_secs(30), is_begun).await;
    let next = world.put("good").await;
    world.arrives("good", &next).await;
    let link = world.shows("good", "nothing waits", |l| l.state == "live" && l.backlog_versions == Some(0)).await;
    assert_eq!(link.conditions, [], "an empty bucket holds nothing to ask about");
}

#[tokio::test]
async fn a_link_that_was_not_listening_finds_its_bucket_made_again() {
    let world = World::new(&["good"], "{bucket: good}").await;
    world.run();
    let first = world.put("good").await;
    world.arrives("good", &first).await;
    world.recorded("good").await;
    world.replicator.commands.suspend(Some("good"), None).await.unwrap();
    world.shows("good", "it is suspended", |l| l.state == "suspended").await;
    world.remake("good").await;
    let held = world.put("good").await;
    world.shows("good", "it is said", has("BucketRecreated")).await;
    world.replicator.commands.resume(Some("good"), None).await.unwrap();
    let next = world.put("good").await;
    world.arrives("good", &next).await;
    assert_eq!(world.ams.reader.stat("good", "k", held.id).await.unwrap(), None);
}

#[tokio::test]
async fn a_lost_journal_knows_no_former_bucket_and_copies_everything() {
    let (mut world, held, (stop, running)) = remade().await;
    world.shows("good", "it is said", has("BucketRecreated")).await;
    stop.cancel();
    running.await.unwrap();
    world.journal = Arc::new(MemoryJournal::default());
    let _running = world.start_again().await;
    world.arrives("good", &held).await;
    world.shows("good", "nothing is left", |l| l.conditions.is_empty() && l.backlog_versions == Some(0)).await;
}

#[tokio::test]
async fn a_rule_deleted_while_its_link_cannot_start_leaves_nothing_behind() {
    let world = World::new(&["good"], "{bucket: good}").await;
    world.run();
    let first = world.put("good").await;
    world.arrives("good", &first).await;
    world.recorded("good").await;
    world.fra.operations.delete("good", "k", Some(first.id), Conditions::default(), false).await.unwrap();
    world.fra.bucket_admin.delete_bucket("good").await.unwrap();
    world.shows("good", "it cannot start", has("BucketNotFound")).await;
    assert_eq!(
        world.journal.links(None).await.unwrap().len(),
        1,
        "should the bucket come again, it is known to be another"
    );

    world.rules[0].send_modify(|snapshot| snapshot.rules.clear());
    let is_forgotten = async || world.journal.links(None).await.unwrap().is_empty();
    wait::until_within("the journal forgets the link", Duration::from_secs(10), is_forgotten).await;
}

/// The consumers of the store at `fra`, as (bucket, whether a rule needs it).
async fn consumers(world: &World) -> Vec<(String, bool)> {
    let found = world.replicator.consumers.list().await.unwrap();
    found.into_iter().map(|consumer| (consumer.bucket, consumer.rule.is_some())).collect()
}

#[tokio::test]
async fn the_consumers_of_rules_deleted_while_no_process_ran_are_dropped() {
    let mut world = World::new(&["good", "quiet"], "{bucket: good}, {bucket: quiet}").await;
    for store in [&world.fra, &world.ams] {
        store.buckets.create_bucket("quiet", Versioning::Enabled).await.unwrap();
    }
    world.journal = Arc::new(SqliteJournal::open(&world.folder.of("fra").join("journal.db")).await.unwrap());
    let (stop, running) = world.start_again().await;
    let first = world.put("good").await;
    world.arrives("good", &first).await;
    world.recorded("good").await;
    world.shows("quiet", "it runs", |l| l.state == "live").await;
    world.fra.feed.register("good", "search", false).await.unwrap();
    stop.cancel();
    running.await.unwrap();
    let all = [("good", true), ("good", false), ("quiet", true)].map(|(bucket, is_needed)| (bucket.into(), is_needed));
    assert_eq!(consumers(&world).await, all);

    // One of the two rules is deleted; of the other nobody can say.
    let read = |world: &World| isthmus_rule::watch_directory::read(&world.folder.of("fra"), None).snapshot;
    std::fs::remove_file(world.folder.of("fra").join("good.yaml")).unwrap();
    world.folder.write("fra", "quiet.yaml", "kind: [");
    world.rules[0].send_replace(read(&world));
    let (stop, running) = world.start_again().await;
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    assert_eq!(consumers(&world).await.len(), 3, "a rule that cannot be read may still be there");
    stop.cancel();
    running.await.unwrap();

    std::fs::remove_file(world.folder.of("fra").join("quiet.yaml")).unwrap();
    world.rules[0].send_replace(read(&world));
    let _running = world.start_again().await;
    let are_dropped = async || consumers(&world).await == [("good".into(), false)];
    wait::until_within("both are found", Duration::from_secs(20), are_dropped).await;
    assert_eq!(world.journal.links(None).await.unwrap(), []);

    // The third belongs to somebody else, so a person drops it.
    let refused = world.replicator.consumers.remove("good", "search", None).await.unwrap_err().to_string();
    assert!(refused.contains("1 pending versions (1B)") && refused.contains("--confirm good"), "{refused}");
    let unknown = world.replicator.consumers.remove("good", "serch", None).await.unwrap_err().to_string();
    assert_eq!(unknown, "bucket good has no change feed consumer serch; its consumers are: search");
    world.replicator.consumers.remove("good", "search", Some("good")).await.unwrap();
    assert_eq!(consumers(&world).await, []);
}

#[tokio::test]
async fn a_consumer_that_a_rule_needs_is_not_dropped() {
    let world = World::new(&["good"], "{bucket: good}").await;
    world.run();
    world.shows("good", "it runs", |l| l.state == "live").await;
    let name = world.replicator.consumers.list().await.unwrap().remove(0).consumer;
    let refused = world.replicator.consumers.remove("good", &name, Some("good")).await.unwrap_err().to_string();
    assert_eq!(
        refused,
        "rule good uses this consumer to replicate to peer ams; remove ams from the rule, and the consumer is removed automatically"
    );
    assert_eq!(consumers(&world).await, [("good".into(), true)]);
}
