//! Runs the site's Migration resources, with one task per bucket (`migration/bucket.rs`).
//!
//! The store's record of a bucket is the only state that matters, so a migration resumes after a kill or the loss of the
//! journal. Every replicator may start, renew or roll back, because each is one atomic, idempotent request to the store.
//! Only the owner of the bucket's import link copies and cuts over. It shares its report through the journal.
//!
//! `decide` compares the resource with that record, and `setup` imports accounts and settings and starts the forwarding.
//! A derived import rule mirrors the old bucket until `cutover` completes the record. From then on no rule is derived,
//! whatever the resource says.
mod bucket;
mod coverage;
mod cutover;
mod decide;
mod inventory;
mod losses;
mod old_store;
mod progress;
mod receipts;
mod setup;
mod state;

use crate::monitoring::link_status::LinkStatus;
use crate::outbound::links::Links;
use crate::outbound::resources::SiteResources;
use bucket::BucketTask;
use isthmus_backend::{self as store, Administration, Provisioning};
use isthmus_report::ReasonCode;
use isthmus_report::coverage::Coverage;
use isthmus_report::migration::{MigrationReport, Problem};
use isthmus_rule::Resources;
use isthmus_rule::refs::Refs;
use losses::Losses;
use old_store::OldStore;
use parking_lot::{Mutex, MutexGuard};
use receipts::Receipts;
use state::{BucketId, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::migration::{MigrationRequest, MigrationStatus};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// How often the store's records and the other replicators' reports are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// How often a site without Migration resources looks for buckets that are still forwarded.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// The most objects that a problem names.
const EXAMPLES_MAX: usize = 20;

/// The migrations of one site.
pub struct Migrations {
    /// The name of the Site resource.
    site: String,
    shared: SiteResources,
    rules: watch::Receiver<Resources>,
    links: Arc<Links>,
    /// Makes the replicator plan its links again.
    replan: Arc<Notify>,
    /// The stores that are being migrated from, by URL.
    old_stores: watch::Sender<BTreeMap<String, Arc<OldStore>>>,
    /// Keeps a reload from replacing an inventory that was saved meanwhile.
    inventory_turn: tokio::sync::Mutex<()>,
    /// No other lock is taken while this one is held.
    state: Mutex<State>,
}

/// What a migration needs besides the replicator's own services.
#[derive(Clone)]
pub struct Services {
    pub refs: Refs,
    pub accounts: Option<Arc<dyn Administration>>,
    pub provisioning: Option<Arc<dyn Provisioning>>,
}

impl Migrations {
    pub(crate) fn new(shared: &SiteResources, status: &LinkStatus, replan: Arc<Notify>) -> Arc<Self> {
        let LinkStatus { site, rules, links, .. } = status.clone();
        let (old_stores, inventory_turn, state) = Default::default();
        Arc::new(Migrations { site, shared: shared.clone(), rules, links, replan, old_stores, inventory_turn, state })
    }

    /// Adds the import rule and the Peer of each bucket that is being copied.
    pub(crate) fn lay_over(&self, set: &mut Resources) {
        self.state().lay_over(set);
    }

    /// Returns the report of each migration, including those whose resource was deleted too early.
    pub(crate) fn reports(&self, set: &Resources) -> Vec<MigrationReport> {
        self.state().reports(set.migrations.values().filter(|doc| doc.site == self.site))
    }

    /// Returns what each migration leaves out. It asks the old stores for their buckets.
    pub async fn coverage(&self) -> Result<Vec<Coverage>, store::Error> {
        let docs = self.rules.borrow().migrations.clone();
        let mut all = Vec::new();
        for doc in docs.values().filter(|doc| doc.site == self.site) {
            let url = &doc.from.endpoint;
            _ = timeout(RELOAD_INTERVAL * 3, self.old_stores.subscribe().wait_for(|all| all.contains_key(url))).await;
            let old = self.old_stores.borrow().get(url).cloned();
            let old = old.ok_or_else(|| store::Error::Unavailable("the migrations are not loaded yet".into()))?;
            all.push(Box::pin(coverage::of(self, &old, doc)).await?);
        }
        Ok(all)
    }

    /// Keeps one task running for each bucket of a Migration. Dropping the future stops them.
    pub async fn run(self: Arc<Self>, services: Services) {
        let worker = Worker::start("migrations");
        let mut rules = self.rules.clone();
        let mut old_stores: BTreeMap<String, Arc<OldStore>> = BTreeMap::new();
        let mut tasks: BTreeMap<BucketId, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            let mut docs = rules.borrow_and_update().migrations.clone();
            docs.retain(|_, doc| doc.site == self.site);
            let is_wanted = |id: &BucketId| docs.get(&id.migration).is_some_and(|doc| id.is_in(doc));
            old_stores.retain(|url, _| docs.values().any(|doc| doc.from.endpoint == *url));
            tasks.retain(|id, task| is_wanted(id) && !task.is_finished());
            self.state().retain(|id| tasks.contains_key(id));
            let warning = "Cannot read the state of the migrations; will retry.";
            let is_loaded = worker.try_pass(warning, self.reload(is_wanted)).await.is_some();
            for id in docs.values().filter(|_| is_loaded).flat_map(BucketId::all_of) {
                let old = old_stores.entry(id.url.clone()).or_insert_with(|| Arc::new(OldStore::new(services.clone())));
                tasks.entry(id.clone()).or_insert_with(|| {
                    let task = BucketTask::new(self.clone(), old.clone(), id);
                    AbortOnDropHandle::new(tokio::spawn(worker::inherit(task.run())))
                });
            }
            self.old_stores.send_replace(old_stores.clone());
            let pause = if is_loaded && docs.is_empty() { IDLE_INTERVAL } else { RELOAD_INTERVAL };
            if let Ok(Err(_)) = timeout(pause, rules.changed()).await {
                return;
            }
        }
    }

    /// Reads the store's records and the saved reports, and deletes the reports of buckets that are not wanted.
    async fn reload(&self, is_wanted: impl Fn(&BucketId) -> bool) -> anyhow::Result<()> {
        let records = self.shared.store.migrations().await?;
        self.state().records = records;
        let is_copying = !self.state().copying.is_empty();
        let losses = if is_copying { Losses::read(&*self.shared.store).await? } else { Losses::default() };
        self.state().losses = losses;
        let _turn = self.inventory_turn.lock().await;
        let entries = self.shared.journal.verb_states().await?;
        let is_complete = self.rules.borrow().is_complete();
        let mut inventories = BTreeMap::new();
        for (subject, json) in &entries {
            let Some(url) = subject.strip_prefix(inventory::SUBJECT_PREFIX) else { continue };
            let is_used = self.rules.borrow().migrations.values().any(|doc| doc.from.endpoint == url);
            if is_complete && !is_used {
                self.shared.journal.set_verb_state(subject, None).await?;
            } else if let Ok(inventory) = serde_json::from_str(json) {
                inventories.insert(url.to_owned(), inventory);
            }
        }
        self.state().inventories = inventories;
        let saved = state::saved_reports(entries);
        for id in saved.keys() {
            if is_complete && !is_wanted(id) {
                self.shared.journal.set_verb_state(&id.subject(), None).await?;
            }
        }
        self.state().saved = saved;
        Ok(())
    }

    /// Sends the store a request for a bucket that has a record.
    async fn request(&self, bucket: &str, request: MigrationRequest) -> Result<MigrationStatus, Problem> {
        let status = self.shared.store.migration(bucket, request).await.map_err(store_problem)?;
        status.ok_or_else(|| Problem::new(ReasonCode::Interrupted, "the local bucket no longer exists"))
    }

    fn receipts<'a>(&'a self, bucket: &'a str) -> Receipts<'a> {
        Receipts { store: &*self.shared.store, bucket }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn store_problem(error: store::Error) -> Problem {
    problem(error.into())
}

fn problem(error: isthmus_backend::migration::Error) -> Problem {
    Problem::new(error.reason, error.message)
}

/// Fails with a problem that names the first `examples`, unless there are none.
fn refuse(reason: ReasonCode, message: String, examples: impl Iterator<Item = String>) -> Result<(), Problem> {
    let examples: Vec<String> = examples.take(EXAMPLES_MAX).collect();
    if examples.is_empty() { Ok(()) } else { Err(Problem { reason, message, examples }) }
}
