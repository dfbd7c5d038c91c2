//! Looks up the grant and the rules of one bucket for each request, in indexes that are rebuilt when the resources change.
//! It also keeps patterns away from the audit bucket and from buckets that are being migrated.
use isthmus_backend::audit_bucket::AuditBucket;
use isthmus_backend::{Error, Provisioning, Store};
use isthmus_rule::index::Index;
use isthmus_rule::{Grant, PeerDoc, Resources};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use storage_object::migration::{MigrationPhase, MigrationRequest};
use tokio::sync::watch;

/// The number of edits of grants that are remembered, and the number of buckets that are remembered for one edit.
const EDITS_MAX: usize = 32;

/// A change of the buckets that a peer may write to.
struct Edit {
    peer: String,
    /// The fingerprint of the Peer's grants before the change.
    before: u64,
    /// The buckets that gained or lost an entry, or `None` if there are many or a pattern changed.
    buckets: Option<Vec<String>>,
}

/// The grants of a site's peers.
#[derive(Default)]
pub(crate) struct Grants {
    /// The index of the snapshot that this receiver saw last. It is locked before the snapshot is borrowed.
    published: Mutex<Option<(watch::Receiver<Resources>, Index)>>,
    /// The latest edits, oldest first. No other lock is taken while this one is held.
    edits: Mutex<VecDeque<Edit>>,
    /// The index of the rule set that the links run under.
    applied: Mutex<(Weak<Resources>, Arc<Index>)>,
    /// Names the audit bucket. Without it, patterns match no bucket with Object Lock.
    provisioning: Option<Arc<dyn Provisioning>>,
    /// The audit bucket, and the session of the store in which it was read.
    audit: tokio::sync::RwLock<Option<(u64, AuditBucket)>>,
}

impl Grants {
    pub fn new(provisioning: Option<Arc<dyn Provisioning>>) -> Self {
        Grants { provisioning, ..Grants::default() }
    }

    /// Calls `read` with the current resources and their index.
    pub fn read<T>(&self, rules: &watch::Receiver<Resources>, read: impl FnOnce(&Resources, &Index) -> T) -> T {
        let mut published = self.published.lock();
        published.take_if(|(receiver, _)| !receiver.same_channel(rules));
        let is_first = published.is_none();
        let (receiver, index) = published.get_or_insert_with(|| (rules.clone(), Index::default()));
        let snapshot = receiver.borrow_and_update();
        if is_first || snapshot.has_changed() {
            let old = std::mem::replace(index, Index::of(&snapshot));
            self.record_edits(&snapshot, &old, index);
        }
        read(&snapshot, index)
    }

    fn record_edits(&self, set: &Resources, old: &Index, new: &Index) {
        let mut edits = self.edits.lock();
        edits.retain(|edit| set.peers.contains_key(&edit.peer));
        for peer in set.peers.keys().filter(|peer| old.fingerprint(peer) != new.fingerprint(peer)) {
            let entries = [old.entries_not_in(new, peer), new.entries_not_in(old, peer)].concat();
            let is_listed = entries.len() <= EDITS_MAX && !entries.iter().any(|entry| entry.ends_with('*'));
            if edits.len() == EDITS_MAX {
                edits.pop_front();
            }
            let buckets = is_listed.then_some(entries);
            edits.push_back(Edit { peer: peer.clone(), before: old.fingerprint(peer), buckets });
        }
    }

    /// Returns the buckets that have gained or lost a grant since a Peer's grants had this fingerprint, if they are known.
    pub fn edited_since(&self, peer: &str, fingerprint: u64) -> Option<Vec<String>> {
        let edits = self.edits.lock();
        let first = edits.iter().rposition(|edit| edit.peer == peer && edit.before == fingerprint)?;
        let lists = edits.range(first..).filter(|edit| edit.peer == peer).map(|edit| edit.buckets.clone());
        lists.collect::<Option<Vec<_>>>().map(|lists| lists.concat())
    }

    /// Returns the index of the applied rule set.
    pub fn index_of(&self, set: &Arc<Resources>) -> Arc<Index> {
        let mut applied = self.applied.lock();
        if applied.0.as_ptr() != Arc::as_ptr(set) {
            *applied = (Arc::downgrade(set), Arc::new(Index::of(set)));
        }
        applied.1.clone()
    }

    /// Returns a Peer with only the grant that applies to `bucket`, under that name, or `None` if the Peer does not exist.
    ///
    /// # Errors
    /// A pattern matches, but the store does not answer or the bucket is being migrated. The peer should try again.
    pub async fn peer_for(
        &self,
        rules: &watch::Receiver<Resources>,
        store: &dyn Store,
        peer: &str,
        bucket: &str,
    ) -> Result<Option<PeerDoc>, Error> {
        let found = self.read(rules, |set, index| {
            let peer = set.peers.get(peer)?;
            let grant = index.grant(peer, bucket);
            let has_migration = set.migrations.values().any(|migration| migration.buckets.contains_key(bucket));
            Some((peer.narrowed(bucket, grant), grant.is_some_and(Grant::is_pattern), has_migration))
        });
        let Some((mut peer, is_pattern, has_migration)) = found else { return Ok(None) };
        if is_pattern && self.may_be_audit_bucket(store, bucket).await? {
            peer.inbound.clear();
        } else if is_pattern && has_migration {
            let status = store.migration(bucket, MigrationRequest::Status).await?;
            if status.is_none_or(|status| status.phase != MigrationPhase::Completed) {
                return Err(Error::Unavailable("the bucket is being migrated at the receiving site".into()));
            }
        }
        Ok(Some(peer))
    }

    /// Whether a bucket may be that of the audit log, which no pattern matches and which has no recovery window.
    pub async fn may_be_audit_bucket(&self, store: &dyn Store, bucket: &str) -> Result<bool, Error> {
        self.audit_bucket(store).await?.may_be(store, bucket).await
    }

    async fn audit_bucket(&self, store: &dyn Store) -> Result<AuditBucket, Error> {
        let session = store.session().ok_or_else(|| Error::Unavailable("the store is unreachable".into()))?;
        let is_current = |(read_in, _): &&(u64, AuditBucket)| *read_in == session;
        if let Some((_, audit)) = self.audit.read().await.as_ref().filter(is_current) {
            return Ok(audit.clone());
        }
        let mut known = self.audit.write().await;
        if let Some((_, audit)) = known.as_ref().filter(is_current) {
            return Ok(audit.clone());
        }
        let audit = AuditBucket::of(store, self.provisioning.as_deref()).await?;
        *known = Some((session, audit.clone()));
        Ok(audit)
    }
}

/// Lists the buckets of the bundled store, as candidates for patterns.
pub(crate) async fn local_buckets(store: &dyn Store) -> Result<Vec<String>, Error> {
    let Some(health) = store.health().await? else { return Ok(Vec::new()) };
    match health.usage_error {
        Some(why) => Err(Error::unavailable(why)),
        None => Ok(health.buckets.into_iter().map(|usage| usage.bucket).collect()),
    }
}
