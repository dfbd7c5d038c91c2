//! Tests link ownership with two replicators that share a store and a journal and replicate over real TLS. Each has its
//! own thread and runtime, so it can be killed or paused like a process.
use crate::wait;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use isthmus_backend::bundled::BundledStore;
use isthmus_journal::{Journal, postgres};
use isthmus_link::{Reason, Why};
use isthmus_peer::frame::bucket::BucketAsk;
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_peer::{Ack, Incoming, Receiver};
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_replicator::outbound::send::claim::{Claims, LeaseTiming};
use isthmus_report::job::JobRequest;
use isthmus_rule::Resources;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc as blocking};
use std::time::Duration;
use storage_object::{ListQuery, NewObject, Objects, Versioning};
use test_journal::MemoryJournal;
use test_support::pair;
use test_support::pair::{Folder, body, document, job, objects_with};
use test_support::postgres::Server;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const BUCKETS: [&str; 2] = ["logs", "photos"];

/// Leases of tenths of seconds, for the tests that do not need the real durations.
const SHORT: LeaseTiming = LeaseTiming {
    lease: Duration::from_millis(3_000),
    renew: Duration::from_millis(1_000),
    patience: Duration::from_millis(1_500),
};

type OpenJournal = Arc<dyn Fn() -> BoxFuture<'static, Arc<dyn Journal>> + Send + Sync>;

/// Everything that arrives at the receiving site, in order: link and epoch.
struct Spy {
    inner: Arc<dyn Receiver>,
    heard: Mutex<Vec<(String, u64)>>,
    /// The answer to every version while it is set.
    answer: Mutex<Option<Ack>>,
    /// Whether senders may check their destination buckets.
    shows_buckets: AtomicBool,
    /// Versions wait while this is locked.
    gate: tokio::sync::Mutex<()>,
}

#[async_trait]
impl Receiver for Spy {
    async fn receive(&self, incoming: Incoming) -> Ack {
        self.heard.lock().unwrap().push((incoming.link.clone(), incoming.epoch));
        drop(self.gate.lock().await);
        if let Some(answer) = self.answer.lock().unwrap().clone() {
            return answer;
        }
        self.inner.receive(incoming).await
    }
    async fn answer(&self, site: &str, peer: &str, question: Question) -> Answer {
        self.inner.answer(site, peer, question).await
    }
    async fn bucket(&self, site: &str, peer: &str, ask: BucketAsk) -> Answer {
        if !self.shows_buckets.load(Ordering::Relaxed) {
            return Answer::Refused("this site does not support bucket requests".into());
        }
        self.inner.bucket(site, peer, ask).await
    }
    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        self.inner.highest_epoch(site, link).await
    }
}

impl Spy {
    /// Frames that came under an epoch below one heard before on the same link.
    fn stale(&self) -> Vec<(String, u64)> {
        let mut highest: BTreeMap<&str, u64> = BTreeMap::new();
        let heard = self.heard.lock().unwrap();
        let mut stale = Vec::new();
        for (link, epoch) in heard.iter() {
            let seen = highest.entry(link).or_default();
            *seen = (*seen).max(*epoch);
            if epoch < seen {
                stale.push((link.clone(), *epoch));
            }
        }
        stale
    }
}

/// Site `fra` with its store and two replicators to come; site `ams`, which listens.
struct World {
    folder: Arc<Folder>,
    fra: Objects,
    ams: Objects,
    spy: Arc<Spy>,
    rules: watch::Sender<Resources>,
    _ams_rules: watch::Sender<Resources>,
    journal: OpenJournal,
    written: usize,
}

impl World {
    async fn new(journal: OpenJournal) -> World {
        World::with(journal, "{}", 0).await
    }

    /// Rules with this `replicate`, over buckets that hold so many objects each.
    async fn with(journal: OpenJournal, replicate: &str, before: usize) -> World {
        let folder = Folder::new();
        let (fra, ams) = (objects_with("fra", &BUCKETS).await, objects_with("ams", &BUCKETS).await);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        folder.write_sites(
            listener.local_addr().unwrap().port(),
            &format!("[{{bucket: {}}}, {{bucket: {}}}]", BUCKETS[0], BUCKETS[1]),
        );
        for bucket in BUCKETS {
            for n in 0..before {
                fra.operations
                    .put(bucket, &format!("before-{n}"), NewObject::default(), body(Bytes::from("old")))
                    .await
                    .unwrap();
            }
            let rule = format!(
                "  siteRef: {{name: fra}}\n  bucket: {bucket}\n  destinations: [{{peer: ams}}]\n  replicate: {replicate}"
            );
            folder.write("fra", &format!("{bucket}.yaml"), &document("ReplicationRule", bucket, &rule));
        }
        let (at_fra, at_ams) = (folder.read("fra"), folder.read("ams"));
        let seen: Arc<dyn Journal> = Arc::new(MemoryJournal::default());
        let claims = pair::claims("ams", &seen);
        let shared = pair::shared(Arc::new(BundledStore(ams.clone())), seen, claims, Pace::default());
        let receiving = folder.replicator("ams", shared, at_ams.subscribe()).await;
        let spy = Arc::new(Spy {
            shows_buckets: false.into(),
            gate: Default::default(),
            inner: receiving.receiver(),
            heard: Mutex::default(),
            answer: Mutex::default(),
        });
        folder.listen(listener, spy.clone()).await;
        World { folder: Arc::new(folder), fra, ams, spy, rules: at_fra, _ams_rules: at_ams, journal, written: 0 }
    }

    /// Writes some objects into every bucket of `fra`.
    async fn write(&mut self, count: usize) {
        for _ in 0..count {
            self.written += 1;
            for bucket in BUCKETS {
                let bytes = Bytes::from(format!("object {} of {bucket}", self.written));
                self.fra
                    .operations
                    .put(bucket, &format!("k{:05}", self.written), NewObject::default(), body(bytes))
                    .await
                    .unwrap();
            }
        }
    }

    /// Objects that `ams` holds.
    async fn arrived(&self) -> usize {
        let mut count = 0;
        for bucket in BUCKETS {
            let page = self
                .ams
                .reader
                .list(bucket, ListQuery { limit: 10_000, versions: true, ..ListQuery::default() })
                .await
                .unwrap();
            count += page.entries.len();
        }
        count
    }

    async fn all_arrive(&self) {
        let wanted = self.written * BUCKETS.len();
        wait::until("every object arrives", async || self.arrived().await >= wanted).await;
        assert_eq!(self.arrived().await, wanted, "once each");
    }

    /// Starts a replicator of `fra`.
    fn start(&self, name: &str, terms: LeaseTiming) -> Instance {
        let (store, folder, rules, journal) =
            (BundledStore(self.fra.clone()), self.folder.clone(), self.rules.subscribe(), self.journal.clone());
        let (kill, killed) = oneshot::channel::<()>();
        let (freezer, mut freezes) = mpsc::channel::<blocking::Receiver<()>>(1);
        let (tell, told) = blocking::channel();
        let holder = name.to_string();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let journal = journal().await;
                let claims = Arc::new(Claims::new(journal.clone(), holder, terms));
                let shared = pair::shared(Arc::new(store), journal, claims, Pace::default());
                let replicator = folder.replicator("fra", shared, rules).await;
                tell.send(replicator.clone()).unwrap();
                tokio::spawn(async move { replicator.run(CancellationToken::new()).await });
                tokio::spawn(async move {
                    while let Some(thaw) = freezes.recv().await {
                        // The one thread of this runtime stands still, and with it everything: as under SIGSTOP.
                        let _ = thaw.recv();
                    }
                });
                let _ = killed.await;
            });
            // Dropped with all its tasks where they stand: as under SIGKILL.
            runtime.shutdown_background();
        });
        let replicator = told.recv().expect("it starts");
        Instance { replicator, freezer, kill: Some(kill), thread: Some(thread) }
    }
}

/// One replicator, as a process.
struct Instance {
    replicator: Arc<Replicator>,
    freezer: mpsc::Sender<blocking::Receiver<()>>,
    kill: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Instance {
    fn owned(&self) -> usize {
        self.replicator.report().links.iter().filter(|l| matches!(l.state.as_str(), "live" | "catching_up")).count()
    }
    fn kill(&mut self) {
        self.kill.take();
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap();
        }
    }
    /// Stands still until the sender is dropped.
    async fn freeze(&self) -> blocking::Sender<()> {
        let (thaw, thawed) = blocking::channel();
        self.freezer.send(thawed).await.unwrap();
        thaw
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Writes on until the fact holds; returns after how long.
async fn until(world: &mut World, what: &str, fact: impl Fn() -> bool) -> Duration {
    let began = Instant::now();
    while !fact() {
        assert!(began.elapsed() < Duration::from_mins(1), "in vain: {what}");
        world.write(1).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    began.elapsed()
}

fn in_memory() -> OpenJournal {
    let journal = MemoryJournal::default();
    Arc::new(move || {
        let journal = journal.clone();
        Box::pin(async move { Arc::new(journal) as Arc<dyn Journal> })
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replicator_knows_how_far_the_others_links_are() {
    let mut world = World::new(in_memory()).await;
    let one = world.start("one", LeaseTiming::default());
    let two = world.start("two", LeaseTiming::default());
    until(&mut world, "each owns one link", || one.owned() == 1 && two.owned() == 1).await;
    world.all_arrive().await;
    let known = async {
        loop {
            match one.replicator.others().await.as_slice() {
                [other] if other.lag_seconds == Some(0.0) && other.backlog_versions == Some(0) => return other.clone(),
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let other = tokio::time::timeout(Duration::from_mins(1), known).await.expect("the other's link is measured");
    assert_eq!(other.state, "standby");

    let why = Why::new(Reason::Other, "the drives are full");
    *world.spy.answer.lock().unwrap() = Some(Ack::Retry { after_ms: 100, why });
    world.write(1).await;
    wait::until("the other's failure is known", async || {
        one.replicator.others().await.iter().any(|other| other.retry_versions == 1 && other.waits_for_room())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_link_of_another_replicator_counts_as_running_only_while_it_runs_there() {
    let mut world = World::new(in_memory()).await;
    let one = world.start("one", LeaseTiming::default());
    let _two = world.start("two", LeaseTiming::default());
    world.spy.shows_buckets.store(true, Ordering::Relaxed);
    let other = || one.replicator.report().links.into_iter().find(|link| link.state == "standby");
    until(&mut world, "the other's link runs", || other().is_some_and(|link| link.is_running())).await;
    for bucket in BUCKETS {
        world.ams.bucket_admin.set_versioning(bucket, Versioning::Suspended).await.unwrap();
    }
    let is_blocked = || other().is_some_and(|link| link.runs_at_owner == Some(false) && !link.is_running());
    until(&mut world, "it is blocked while its peer is up", || is_blocked() && one.replicator.report().peers[0].is_up)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rule_that_is_recreated_during_a_transfer_keeps_its_metrics() {
    let mut world = World::new(in_memory()).await;
    let (one, spy) = (world.start("one", LeaseTiming::default()), world.spy.clone());
    let journal = (world.journal)().await;
    let old_checkpoints = async || {
        let links = journal.links(None).await.unwrap();
        links.iter().filter(|(id, _)| !id.rule.ends_with("-again")).count()
    };
    world.write(1).await;
    world.all_arrive().await;
    wait::until("both links have a checkpoint", async || old_checkpoints().await == 2).await;

    let closed = spy.gate.lock().await;
    spy.heard.lock().unwrap().clear();
    let sending_links = || {
        let heard = spy.heard.lock().unwrap();
        heard.iter().map(|(link, _)| link).collect::<std::collections::BTreeSet<_>>().len()
    };
    world.write(1).await;
    wait::until("both links are sending", async || sending_links() == 2).await;
    world.rules.send_modify(|now| now.rules.values_mut().for_each(|rule| rule.uid.push_str("-again")));
    wait::until("the new links are sending too", async || {
        world.write(1).await;
        sending_links() == 4
    })
    .await;

    // The old links end after the new ones have set their gauges, and delete their checkpoints last.
    drop(closed);
    wait::until("the old links have ended", async || old_checkpoints().await == 0).await;
    let is_owned = |line: &&str| line.starts_with("isthmus_link_owned{") && line.ends_with(" 1");
    assert_eq!(one.replicator.metrics_text().lines().filter(is_owned).count(), 2);
}

/// What the replicators of a site hold of jobs once all of them are over.
async fn forgotten(at: &Instance) {
    at.replicator.jobs.end(|_| false).await.unwrap();
    assert!(at.replicator.jobs.report("verify-logs").is_none());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_job_works_whoever_pushes_the_link() {
    jobs_work_at_both_owners(in_memory()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: waits for leases, and needs PostgreSQL"]
async fn a_job_works_whoever_pushes_the_link_on_postgres() {
    let (_server, open) = on_postgres().await;
    jobs_work_at_both_owners(open).await;
}

async fn jobs_work_at_both_owners(open: OpenJournal) {
    const BEFORE: usize = 30;
    let mut world = World::with(open, "{existingObjects: Disabled}", BEFORE).await;
    let (one, two) = (world.start("one", LeaseTiming::default()), world.start("two", LeaseTiming::default()));
    // What is written before a link begins is left where it is too.
    wait::until("each owns one link", async || (one.owned(), two.owned()) == (1, 1)).await;
    world.write(5).await;
    world.all_arrive().await;
    for bucket in BUCKETS {
        let asked = |repair, existing| JobRequest { rule: bucket.into(), repair, existing, ..JobRequest::default() };
        let uid = |kind: &str| format!("{kind}-{bucket}");
        let found = job(&one.replicator, &uid("verify"), asked(false, false)).await;
        assert_eq!((found.verdict.as_str(), found.versions > 0), ("equal", true), "{found:?}");
        let found = job(&one.replicator, &uid("look"), asked(false, true)).await;
        assert_eq!((found.verdict.as_str(), found.missing_there), ("different", BEFORE as u64), "{found:?}");
        let found = job(&one.replicator, &uid("backfill"), asked(true, true)).await;
        assert_eq!((found.verdict.as_str(), found.repaired), ("repaired", BEFORE as u64), "{found:?}");
        let part = JobRequest { prefix: "before-1".into(), ..asked(false, true) };
        assert_eq!(job(&one.replicator, &uid("part"), part).await.versions, 11, "before-1 and before-10 to 19");
    }
    assert_eq!(world.arrived().await, (world.written + BEFORE) * BUCKETS.len(), "the older ones came, once");
    forgotten(&one).await;
    assert_eq!(world.spy.stale(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_part_of_a_killed_owner_is_carried_out_by_the_next() {
    let mut world = World::new(in_memory()).await;
    let one = world.start("one", SHORT);
    let mut two = world.start("two", SHORT);
    until(&mut world, "each owns one link", || one.owned() == 1 && two.owned() == 1).await;
    world.all_arrive().await;
    let standby = one.replicator.report().links.into_iter().find(|l| l.state == "standby").unwrap();
    two.kill();
    let asked = JobRequest { rule: standby.rule, ..JobRequest::default() };
    let found = job(&one.replicator, "verify", asked).await;
    assert_eq!((found.verdict.as_str(), found.error), ("equal", None));
    assert_eq!(one.owned(), 2, "it was carried out under a claim of its own");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_suspended_job_waits_where_it_is() {
    let mut world = World::new(in_memory()).await;
    let one = world.start("one", LeaseTiming::default());
    until(&mut world, "it owns both links", || one.owned() == 2).await;
    world.all_arrive().await;
    let asked = JobRequest { rule: BUCKETS[0].into(), ..JobRequest::default() };
    one.replicator.jobs.submit("u", JobRequest { is_suspended: true, ..asked.clone() }).await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let waits = one.replicator.jobs.report("u").unwrap().unwrap();
    assert!(waits.is_running() && waits.links[0].versions == 0, "{waits:?}");
    assert_eq!(job(&one.replicator, "u", asked).await.verdict, "equal");
}

/// A server of this test and how its journal is opened.
async fn on_postgres() -> (Server, OpenJournal) {
    let server = Server::start(&[]).await.expect("start PostgreSQL");
    let settings =
        postgres::Settings { url_file: server.url_file(), tls: postgres::Tls::Off, ca_file: None, connections_max: 4 };
    let open: OpenJournal = Arc::new(move || {
        let settings = settings.clone();
        Box::pin(async move { Arc::new(postgres::PostgresJournal::open(settings).await.unwrap()) as Arc<dyn Journal> })
    });
    (server, open)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn links_of_a_killed_owner_move_within_20_s_without_loss() {
    let (_server, open) = on_postgres().await;
    let mut world = World::new(open).await;
    let mut one = world.start("one", LeaseTiming::default());
    let two = world.start("two", LeaseTiming::default());
    until(&mut world, "each owns one link", || one.owned() == 1 && two.owned() == 1).await;
    one.kill();
    let took = until(&mut world, "the other owns both", || two.owned() == 2).await;
    assert!(took < Duration::from_secs(20), "{took:?}");
    world.all_arrive().await;
    assert_eq!(world.spy.stale(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_owner_that_was_paused_sends_nothing_when_it_wakes() {
    let mut world = World::new(in_memory()).await;
    let one = world.start("one", SHORT);
    until(&mut world, "the first owns both", || one.owned() == 2).await;
    let thaw = one.freeze().await;
    let two = world.start("two", SHORT);
    until(&mut world, "the other owns both", || two.owned() == 2).await;
    world.all_arrive().await;
    world.write(20).await;
    let pushed = world.spy.heard.lock().unwrap().len();
    drop(thaw);
    let standby = || one.replicator.report().links.iter().any(|l| l.state == "standby");
    until(&mut world, "the first knows that it is not the owner", standby).await;
    world.all_arrive().await;
    assert!(world.spy.heard.lock().unwrap().len() > pushed, "the other pushed on meanwhile");
    assert_eq!(world.spy.stale(), [], "a frame under an epoch that was over");
    // Both live: the links are spread again.
    until(&mut world, "each owns one link", || one.owned() == 1 && two.owned() == 1).await;
    world.all_arrive().await;
    assert_eq!(world.spy.stale(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_site_whose_journal_was_lost_or_restored_is_not_shut_out() {
    let mut world = World::new(in_memory()).await;
    let mut one = world.start("one", SHORT);
    for _ in 0..3 {
        until(&mut world, "it owns both", || one.owned() == 2).await;
        one.kill();
        one = world.start("one", SHORT);
    }
    world.all_arrive().await;
    one.kill();
    // A journal from before the first epoch: the receiver has seen higher ones.
    world.journal = in_memory();
    let again = world.start("one", SHORT);
    until(&mut world, "it owns both again", || again.owned() == 2).await;
    world.all_arrive().await;
}
