//! Tells the receiving side how to treat the sites that a forced failover went without. Without an outage it holds nothing.
use isthmus_rule::PeerDoc;
use isthmus_store::recovery::Recovery;
use isthmus_store::{Error, Store};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_object::site_roles::Group;

/// A failover group in which a failover was forced.
pub(crate) struct Forced {
    pub own: Group,
    /// The states of the members that answer.
    pub others: Vec<Group>,
    /// Until when this site has the writes of the active site, in Unix milliseconds.
    pub received_until: Option<u64>,
}

/// What a site does with a change that a peer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intake {
    Take,
    /// It is a late write, which must not become current.
    Cover,
    /// The sender must try again, for this reason.
    Wait(&'static str),
}

impl Forced {
    fn state_of(&self, site: &str) -> Option<&Group> {
        self.others.iter().find(|it| it.site == site && it.term >= self.own.term)
    }

    /// Whether the active site has covered all late writes of `site`, and this site has received those covers.
    pub fn has_covers_for(&self, site: &str) -> bool {
        let term = &self.own.term;
        let Some(active) = term.active.as_ref().filter(|it| **it != self.own.site) else { return true };
        let has_arrived = |at: u64| at < term.at || self.received_until > Some(at);
        self.state_of(active)
            .is_some_and(|it| it.outages.get(site).is_none_or(|it| it.returned_at.is_some_and(has_arrived)))
    }

    /// Decides on a change from the lost `site`.
    fn intake(&self, site: &str, has_window: bool) -> Intake {
        let own = &self.own;
        let active = own.term.active.as_deref();
        // A site that has lost data since the failover cannot tell a late write from one that it once had.
        let has_forgotten = own.outages.get(site).is_some_and(|outage| own.loss > outage.forced_at);
        if active == Some(site) || has_forgotten {
            Intake::Take
        } else if self.others.iter().chain([own]).any(Group::is_collecting) {
            Intake::Wait("the survivors of a forced failover are collecting each other's writes")
        } else if !has_window || active.is_none() {
            Intake::Take
        } else if self.state_of(site).is_none() {
            Intake::Wait(
                "a forced failover has replaced the sender; if it has no failover group, run there: isthmus failover allow",
            )
        } else if active == Some(own.site.as_str()) {
            Intake::Cover
        } else if self.has_covers_for(site) {
            Intake::Take
        } else {
            Intake::Wait("after a forced failover, the active site gets the late writes first")
        }
    }
}

/// The groups of this site in which a failover was forced.
#[derive(Default)]
pub(crate) struct Outages {
    groups: Mutex<Vec<Arc<Forced>>>,
    /// Whether the site has groups whose state has not been read yet.
    pub is_loading: AtomicBool,
}

impl Outages {
    pub fn set(&self, groups: Vec<Arc<Forced>>) {
        *self.groups.lock() = groups;
        self.is_loading.store(false, Ordering::SeqCst);
    }

    /// Returns a group that has the bucket, and whose state is `wanted`.
    pub fn find(&self, bucket: &str, wanted: impl Fn(&Group) -> bool) -> Option<Arc<Forced>> {
        self.groups.lock().iter().find(|it| wanted(&it.own) && it.own.buckets().contains(bucket)).cloned()
    }

    /// Decides on a change that `site` sends to a bucket.
    pub async fn intake(&self, store: &dyn Store, site: &str, bucket: &str) -> Result<Intake, Error> {
        if self.is_loading.load(Ordering::SeqCst) {
            return Ok(Intake::Wait("the receiving site has not read its failover groups yet"));
        }
        let Some(forced) = self.find(bucket, |own| own.awaits(site)) else { return Ok(Intake::Take) };
        Ok(forced.intake(site, Box::pin(window_start(store, bucket)).await?.is_some()))
    }

    /// Lets a survivor exchange the lost sites' versions with this site, unless its grant lists origins. The members' own are
    /// included, because a lost site may have changed them.
    pub fn widen(&self, peer: &mut PeerDoc, bucket: &str) {
        let site = &peer.site_id;
        let is_survivor = |own: &Group| own.consent.peers.contains(site) && !own.term.lost.contains_key(site);
        let Some(forced) = self.find(bucket, is_survivor) else { return };
        if forced.own.is_collecting() || forced.state_of(site).is_some_and(Group::is_collecting) {
            for grant in peer.inbound.iter_mut().filter(|grant| grant.origins.is_empty()) {
                grant.origins = forced.own.consent.peers.iter().chain([&forced.own.site]).cloned().collect();
            }
        }
    }
}

/// Returns since when a bucket's history is complete, or `None` if it has no recovery window.
pub(crate) async fn window_start(store: &dyn Store, bucket: &str) -> Result<Option<u64>, Error> {
    match Recovery(store).incarnations(bucket).await {
        // An older store has no windows.
        Err(Error::Invalid(_)) => Ok(None),
        all => Ok(all?.last().and_then(|it| it.complete_since_millis)),
    }
}
