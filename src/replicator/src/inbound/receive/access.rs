//! Decides what a peer may write, read and compare, from its Peer resource and from the grants that drills and failovers add.
use super::epochs::IncomingLink;
use super::validity::too_early_ms;
use super::{DISCONNECTED_BY_DRILL, SiteReceiver, refused, retry};
use crate::inbound::read::lend::PeerReader;
use isthmus_backend::Error;
use isthmus_link::{Reason, Why};
use isthmus_peer::Ack;
use isthmus_peer::frame::reconcile::Question;
use isthmus_rule::allow::{Permission, accept_undoable_deletes, may_apply};
use isthmus_rule::index::Index;
use isthmus_rule::{Grant, PeerDoc, Resources};
use storage_model::version::Version;

impl SiteReceiver {
    /// Calls `read` with the current resources and their index.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Resources, &Index) -> T) -> T {
        self.grants.read(&self.rules, read)
    }

    /// Whether a Peer is suspended, or has been deleted since it connected.
    pub(super) fn is_suspended(&self, peer: &str) -> bool {
        self.rules.borrow().peers.get(peer).is_none_or(|doc| doc.suspend)
    }

    /// Returns a Peer with only its grant for `bucket`, which may come from a pattern or a drill. After an error, the peer
    /// should try again.
    pub(super) async fn peer_for(&self, peer: &str, bucket: &str) -> Result<Option<PeerDoc>, Error> {
        let Some(mut peer) = self.grants.peer_for(&self.rules, &*self.store, peer, bucket).await? else {
            return Ok(None);
        };
        self.outages.widen(&mut peer, bucket);
        Ok(Some(self.drills.granting(peer, bucket)))
    }

    /// Checks that a peer may write a version at this moment.
    pub(super) async fn check_write(
        &self,
        peer: &str,
        link: &str,
        bucket: &str,
        version: &Version,
        relayed: bool,
    ) -> Result<Permission, Ack> {
        let doc = self.peer_for(peer, bucket).await.map_err(|e| retry(Why::new(Reason::Unavailable, e.to_string())))?;
        let Some(mut doc) = doc else {
            let message = format!("Peer {peer} no longer exists at the receiving site");
            return Err(Ack::Refused(Why::new(Reason::Grant, message)));
        };
        let needs_window = !version.purges.is_empty() && doc.inbound.iter().any(|it| it.deletes && !it.version_deletes);
        if needs_window && Box::pin(self.can_undo_deletes(peer, bucket)).await? {
            accept_undoable_deletes(&mut doc);
        }
        let permission = may_apply(&doc, bucket, version, relayed).map_err(refused)?;

        // These obstacles pass by themselves. They come second, so that a forbidden version is refused instead of retried.
        if self.drills.is_refused(peer, link, bucket) {
            return Err(retry(Why::new(Reason::Drill, DISCONNECTED_BY_DRILL)));
        }
        if let Some(after_ms) = too_early_ms(version, self.clock.now_millis()) {
            return Err(Ack::ClockAhead { after_ms });
        }
        Ok(permission)
    }

    /// Whether this site keeps what a peer permanently deletes in a bucket. While that is unknown, the peer must wait.
    async fn can_undo_deletes(&self, peer: &str, bucket: &str) -> Result<bool, Ack> {
        let later = |why: String| retry(Why::new(Reason::Unavailable, why));
        if !self.members.can_undo_deletes(peer, bucket).await.map_err(|error| later(error.to_string()))? {
            return Ok(false);
        }
        let is_audit_log = self.grants.may_be_audit_bucket(&*self.store, bucket).await;
        Ok(!is_audit_log.map_err(|error| later(error.to_string()))?)
    }

    /// Checks that the sender of `epoch` still owns its link.
    pub(super) async fn check_epoch(&self, link: IncomingLink<'_>, epoch: u64) -> Result<(), Ack> {
        self.epochs.check(&*self.journal, link, epoch, self.clock.now_millis()).await
    }

    /// Adds a temporary grant with which a peer that has none can find the versions that it wrote, if a rule sends the
    /// bucket to it. Use the result only to answer comparisons, never to accept writes.
    pub(super) fn with_own_versions(&self, mut peer: PeerDoc, question: &Question) -> PeerDoc {
        if !peer.inbound.is_empty() {
            return peer;
        }

        let sent_prefixes = self.read(|set, index| {
            let rules = index.rules(set, &question.bucket);
            let to_peer = rules.filter(|rule| rule.destinations.iter().any(|to| to.peer == peer.name));
            Vec::from_iter(to_peer.map(|rule| rule.filter.prefix.clone()))
        });
        let asked = &question.projection.prefix;
        if let Some(prefix) = sent_prefixes.into_iter().find(|prefix| asked.starts_with(prefix)) {
            let bucket = question.bucket.clone();
            peer.inbound.push(Grant {
                bucket,
                prefix,
                origins: Vec::new(),
                deletes: true,
                version_deletes: false,
                documents: false,
            });
        }
        peer
    }

    /// Returns a peer's read permissions for the buckets that a request can refer to.
    pub(super) async fn reader(
        &self,
        peer: &str,
        bucket: &str,
        names_destination: bool,
    ) -> Result<Option<PeerReader>, Error> {
        // The peer may use the name of its own bucket, to which rules send local buckets of other names.
        let (mut subset, buckets) = self.read(|set, index| {
            let mut buckets = vec![bucket.to_owned()];
            if names_destination {
                buckets.extend_from_slice(index.renamed_to(bucket));
            }
            let rules = buckets.iter().flat_map(|bucket| index.subset(set, bucket).rules).collect();
            (Resources { sites: set.sites.clone(), rules, ..Resources::default() }, buckets)
        });

        // A grant by pattern can depend on the store's answer, so it is resolved after the borrow of the resources has ended.
        for bucket in &buckets {
            let Some(doc) = self.peer_for(peer, bucket).await? else { return Ok(None) };
            subset.peers.entry(peer.into()).or_insert_with(|| doc.without_grants()).inbound.extend(doc.inbound);
        }
        Ok(PeerReader::of(&self.site_id, &subset, peer))
    }
}
