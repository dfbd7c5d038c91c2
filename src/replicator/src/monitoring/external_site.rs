//! Keeps a site's external store in step with its resources: the endpoint, the credentials and the buckets to watch.
use crate::outbound::import;
use isthmus_backend::external::{ENTRIES_CATALOG, ExternalStore, Settings, retain_catalogs};
use isthmus_backend::{ProvisionRequest, Provisioning, Store};
use isthmus_drill::is_canary;
use isthmus_journal::Journal;
use isthmus_rule::index::Index;
use isthmus_rule::refs::Refs;
use isthmus_rule::{ForeignDoc, Resources};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The name of the site's own catalog in the journal.
pub const CATALOG: &str = "site";
/// How often the files with the credentials and the CA are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How often the store's buckets are listed while a grant names a pattern.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// How long a bucket's catalog outlives its last rule or grant, at least. A rule that is replaced keeps its tombstones.
const CATALOG_GRACE: Duration = Duration::from_hours(1);

/// Builds the settings of an external store. It reads files, but does not connect.
///
/// # Errors
/// Returns a message that names the file or setting that cannot be used.
pub async fn settings(refs: &Refs, doc: &ForeignDoc) -> anyhow::Result<Settings> {
    import::settings(&import::endpoint(refs, doc).await.map_err(anyhow::Error::msg)?, doc, refs).await
}

/// The background work of a site on an external store.
pub struct ExternalSite {
    /// The name of the Site resource.
    pub site: String,
    /// The Site's `store.s3` that the store currently uses.
    pub applied: ForeignDoc,
    pub rules: watch::Receiver<Resources>,
    pub refs: Refs,
    pub journal: Arc<dyn Journal>,
}

impl ExternalSite {
    /// Runs the store's scans and event feeds, and applies changed resources, until the future is dropped.
    pub async fn run(self, store: Arc<dyn Store>) {
        if let Some(store) = store.external() {
            tokio::join!(self.follow_resources(store), store.run());
        }
    }

    async fn follow_resources(mut self, store: &ExternalStore) {
        let worker = Worker::start("external-store-settings");
        let mut watched = BTreeSet::<(String, String)>::new();
        // When the watched buckets last changed, or were in doubt.
        let mut stable_since = Instant::now();
        let mut existing = Vec::new();
        let mut next_listing = Instant::now();
        let mut lister = None;
        loop {
            let has_patterns = self.rules.borrow().peers.values().any(|peer| peer.has_patterns());
            if !has_patterns {
                lister = None;
            } else if Instant::now() >= next_listing {
                let lister = lister.get_or_insert_with(|| Worker::start_temporary("external-store-buckets".to_owned()));
                let warning = "Cannot list the buckets of the external store to match them with patterns; will retry.";
                match lister.try_pass(warning, store.provision(ProvisionRequest::List)).await.flatten() {
                    Some(list) => existing = list.buckets,
                    None => stable_since = Instant::now(),
                }
                next_listing = Instant::now() + LIST_INTERVAL;
            }
            let (buckets, doc, is_complete) = {
                let snapshot = self.rules.borrow_and_update();
                let doc = snapshot.sites.get(&self.site).and_then(|site| site.external.clone());
                (replicated_buckets(&snapshot, &self.site, &existing), doc, snapshot.is_complete())
            };
            if buckets != watched || !is_complete || doc.is_none() {
                stable_since = Instant::now();
            }
            if buckets != watched {
                store.watch_prefixes(buckets.iter().cloned());
                watched = buckets;
            }
            let doc = doc.unwrap_or_else(|| self.applied.clone());
            let warning = "Cannot load the settings of the external store; the previous ones stay active.";
            worker.try_pass(warning, self.reload(store, doc)).await;
            if stable_since.elapsed() > CATALOG_GRACE {
                let keep = |name: &str, bucket: &str| {
                    let is_watched = watched.iter().any(|(it, _)| it == bucket);
                    name != CATALOG || is_watched || is_canary(bucket) || bucket.starts_with(ENTRIES_CATALOG)
                };
                worker.try_pass("Cannot remove unused catalogs.", retain_catalogs(&*self.journal, keep)).await;
                stable_since = Instant::now();
            }
            if let Ok(Err(_)) = timeout(RELOAD_INTERVAL, self.rules.changed()).await {
                return;
            }
        }
    }

    async fn reload(&mut self, store: &ExternalStore, doc: ForeignDoc) -> anyhow::Result<()> {
        let endpoint = import::endpoint(&self.refs, &doc).await.map_err(anyhow::Error::msg)?;
        if doc != self.applied || endpoint != *store.rest().endpoint() {
            store.configure(import::settings(&endpoint, &doc, &self.refs).await?);
            tracing::info!(store = doc.endpoint, "Applied new settings or credentials of the external store.");
            self.applied = doc;
        }
        Ok(())
    }
}

/// Returns the local buckets and prefixes that a rule of the site names, or that a peer may write to. Patterns select from
/// `existing`.
fn replicated_buckets(set: &Resources, site: &str, existing: &[String]) -> BTreeSet<(String, String)> {
    let of_rules = set.rules.values().filter(|rule| rule.site == site).map(|rule| (&rule.bucket, &rule.filter.prefix));
    let grants = set.peers.values().flat_map(|peer| &peer.inbound).filter(|grant| !grant.is_pattern());
    let of_grants = grants.map(|grant| (&grant.bucket, &grant.prefix));
    let index = Index::of(set);
    let granted = existing.iter().filter(|bucket| index.is_granted(set, bucket));
    let of_patterns = granted
        .flat_map(|bucket| set.peers.values().filter_map(move |peer| Some((bucket, &peer.grant(bucket)?.prefix))));
    of_rules.chain(of_grants).chain(of_patterns).map(|(bucket, prefix)| (bucket.clone(), prefix.clone())).collect()
}
