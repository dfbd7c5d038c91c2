//! Keeps one external store open for each Peer that rules import from, and reloads its credentials. The imports share it
//! because a Peer has one event queue or webhook for all of its buckets.
use crate::outbound::event_settings;
use crate::outbound::resources::SiteResources;
use crate::outbound::send::endpoint::{dialect, endpoint};
use crate::outbound::send::import::readers::{Readers, Selections};
use crate::outbound::send::import::{Importer, Memory, Remote};
use crate::state::tasks::Tasks;
use anyhow::anyhow;
use isthmus_backend as store;
use isthmus_backend::external::{ExternalStore, Purpose, Settings, copy, retain_catalogs};
use isthmus_backend::s3::Endpoint;
use isthmus_backend::s3::rest::Rest;
use isthmus_journal::Journal;
use isthmus_report::ReasonCode;
use isthmus_rule::plan::LinkView;
use isthmus_rule::refs::Refs;
use isthmus_rule::{FarDoc, ForeignDoc, Resources, pull};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Origin;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How the names of the imports' catalogs begin.
const CATALOG_PREFIX: &str = "import/";
/// How often the files with the credentials and the CA are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The external stores that the imports of a site read.
pub(crate) struct Sources {
    shared: SiteResources,
    refs: Refs,
    tasks: Tasks,
    memory: Arc<Memory>,
    /// The Peers that imports read, by catalog name.
    peers: Mutex<BTreeMap<String, Peer>>,
    /// The readers of each catalog outlive its store, so that a link which is ending sees those of the next store.
    readers: Mutex<BTreeMap<String, Arc<Readers>>>,
}

struct Peer {
    remote: Arc<Remote>,
    doc: watch::Sender<ForeignDoc>,
    _tasks: DropGuard,
}

/// Returns the name of a Peer's catalog. It includes the endpoint, because objects that a new endpoint lacks must not
/// count as deleted.
fn catalog_name(doc: &ForeignDoc) -> String {
    format!("{CATALOG_PREFIX}{}@{}", doc.name, doc.endpoint)
}

fn source_of(view: &LinkView) -> Option<&ForeignDoc> {
    match &view.peer {
        FarDoc::S3(doc) if view.rule.is_import() => Some(doc),
        _ => None,
    }
}

impl Sources {
    pub(crate) fn new(shared: SiteResources, refs: Refs, tasks: Tasks) -> Self {
        Sources { shared, refs, tasks, memory: Arc::default(), peers: Mutex::default(), readers: Mutex::default() }
    }

    /// Opens, updates and closes stores to match these links.
    pub fn apply<'a>(&self, views: impl Iterator<Item = &'a LinkView>) {
        let mut peers = self.peers.lock();
        let mut readers: BTreeMap<String, Selections> = BTreeMap::new();
        for view in views {
            let Some(doc) = source_of(view) else { continue };
            let peer = peers.entry(catalog_name(doc)).or_insert_with(|| self.start(doc, &view.site.site_id));
            peer.doc.send_replace(doc.clone());
            let of_peer = readers.entry(catalog_name(doc)).or_default();
            of_peer.insert(view.rule.uid.clone(), (view.destination.bucket.clone(), view.rule.filter.prefix.clone()));
        }
        peers.retain(|name, peer| {
            peer.remote.readers.replace(readers.get(name).cloned().unwrap_or_default());
            if let Some(store) = peer.remote.current() {
                peer.remote.readers.with_scanned(|scanned| store.watch_prefixes(scanned.into_iter()));
            }
            readers.contains_key(name)
        });
    }

    /// Creates the two ends of a link that was passed to [`Sources::apply`]. Returns `None` if it is not an import.
    pub fn importer(&self, view: &LinkView) -> Option<Arc<Importer>> {
        let remote = self.peers.lock().get(&catalog_name(source_of(view)?))?.remote.clone();
        let SiteResources { store, clock, .. } = self.shared.clone();
        Some(Arc::new(Importer::new(view, remote, store, clock, self.memory.clone())))
    }

    /// Returns the open stores, each with the name of its Peer.
    pub fn open(&self) -> Vec<(String, Arc<ExternalStore>)> {
        let peers = self.peers.lock();
        peers.values().filter_map(|peer| Some((peer.doc.borrow().name.clone(), peer.remote.current()?))).collect()
    }

    fn start(&self, doc: &ForeignDoc, site_id: &str) -> Peer {
        let stop = self.tasks.stopping.child_token();
        self.readers.lock().retain(|_, readers| Arc::strong_count(readers) > 1);
        let readers = self.readers.lock().entry(catalog_name(doc)).or_default().clone();
        let remote = Arc::new(Remote { readers, ..Remote::default() });
        let peer = Peer { remote, doc: watch::Sender::new(doc.clone()), _tasks: stop.clone().drop_guard() };
        let loader = Loader {
            shared: self.shared.clone(),
            refs: self.refs.clone(),
            tasks: self.tasks.clone(),
            stop: stop.clone(),
            origin: Origin::new(site_id),
            loaded: None,
        };
        self.tasks.spawn_until(stop, loader.run(peer.remote.clone(), peer.doc.subscribe()));
        peer
    }
}

/// The task that opens the store of one Peer, and keeps its settings current.
struct Loader {
    shared: SiteResources,
    refs: Refs,
    tasks: Tasks,
    stop: CancellationToken,
    origin: Origin,
    loaded: Option<(Arc<ExternalStore>, ForeignDoc, Endpoint)>,
}

impl Loader {
    async fn run(mut self, remote: Arc<Remote>, docs: watch::Receiver<ForeignDoc>) {
        let mut changes = remote.readers.changes();
        let mut is_open = false;
        loop {
            let doc = docs.borrow().clone();
            let loaded = self.load(doc).await;
            if let Ok((store, _)) = &loaded {
                remote.readers.with_scanned(|scanned| store.watch_prefixes(scanned.into_iter()));
            }
            let was_open = std::mem::replace(&mut is_open, loaded.is_ok());
            if !was_open || !matches!(loaded, Ok((_, false))) {
                remote.store.send_replace(Some(loaded.map(|(store, _)| store).map_err(Arc::new)));
            }
            let _ = tokio::time::timeout(RELOAD_INTERVAL, changes.changed()).await;
        }
    }

    /// Returns the store, and whether its settings have changed.
    async fn load(&mut self, doc: ForeignDoc) -> anyhow::Result<(Arc<ExternalStore>, bool)> {
        let endpoint =
            endpoint(&self.refs, &doc).await.map_err(|why| anyhow!("{}: {why}", ReasonCode::CredentialsMissing))?;
        if let Some((store, last_doc, last_endpoint)) = &self.loaded
            && *last_doc == doc
            && *last_endpoint == endpoint
        {
            return Ok((store.clone(), false));
        }
        let settings = settings(&endpoint, &doc, &self.refs).await?;
        let store = if let Some((store, ..)) = self.loaded.take() {
            store.configure(settings);
            store
        } else {
            let SiteResources { journal, clock, .. } = self.shared.clone();
            let (name, origin) = (catalog_name(&doc), self.origin.clone());
            let store = if pull::is_derived(&doc.name) {
                copy::open(&name, origin, settings, journal, clock)
            } else {
                ExternalStore::new(&name, Purpose::Import, origin, settings, journal, clock)
            };
            let running = store.clone();
            self.tasks.spawn_until(self.stop.clone(), async move { running.run().await });
            store
        };
        self.loaded = Some((store.clone(), doc, endpoint));
        Ok((store, true))
    }
}

/// Builds the settings of an external store, without connecting to it.
pub(crate) async fn settings(endpoint: &Endpoint, doc: &ForeignDoc, refs: &Refs) -> anyhow::Result<Settings> {
    let rest = if pull::is_derived(&doc.name) {
        copy::client(endpoint, dialect(doc)).await?
    } else {
        Rest::new(endpoint).await.map_err(|why| anyhow!("{}: {why}", ReasonCode::EndpointInvalid))?
    };
    Ok(Settings {
        rest,
        dialect: dialect(doc),
        scan_interval: Duration::from_millis(doc.changes.scan_interval_millis),
        events: event_settings::resolve(&doc.changes, refs),
    })
}

/// Deletes the catalogs of imports and migrations that were removed while no replicator was running. `rules` must be complete.
pub(crate) async fn drop_unused_catalogs(journal: &dyn Journal, rules: &Resources) -> Result<(), store::Error> {
    let imported: BTreeSet<(String, String)> = (rules.rules.values().filter_map(|rule| rule.source()))
        .filter_map(|source| Some((catalog_name(rules.foreign.get(&source.peer)?), source.bucket.clone())))
        .collect();
    let migrated: BTreeSet<String> = rules.migrations.values().map(|migration| catalog_name(&migration.from)).collect();
    let keep = |name: &str, bucket: &str| {
        !name.starts_with(CATALOG_PREFIX) || migrated.contains(name) || imported.contains(&(name.into(), bucket.into()))
    };
    retain_catalogs(journal, keep).await
}
