//! Tells the receiving side how to treat the sites that a forced failover went without.
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_backend::{Error, Store};
use isthmus_drill::is_canary;
use isthmus_rule::PeerDoc;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_model::version::Birth;
use storage_object::site_roles::{Group, Incident, Incidents};

/// What this site knows about the forced failovers of one group.
pub(crate) struct Forced {
    pub own: Group,
    /// The states of the members that answer.
    pub others: Vec<Group>,
    pub incidents: Incidents,
    /// Until when this site has the writes of the active site, in Unix milliseconds.
    pub received_until: Option<u64>,
}

/// What a site does with a change that a peer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intake {
    Take,
    /// The change is a late write from a lost site, and must not become current.
    Cover {
        forced_at: u64,
    },
    /// The sender must try again, for this reason.
    Wait(&'static str),
}

impl Forced {
    /// Returns the state of a member that answers, unless it has yet to learn of this site's term.
    fn state_of(&self, site: &str) -> Option<&Group> {
        self.others.iter().find(|it| it.site == site && it.term >= self.own.term)
    }

    /// Whether the active site has covered all late writes of `site`, and this site has received those covers.
    pub fn has_covers_for(&self, site: &str) -> bool {
        // Only another site's covers have to arrive.
        let term = &self.own.term;
        let Some(active) = term.active.as_ref().filter(|it| **it != self.own.site) else { return true };

        // An active site that does not answer, or is in an earlier term, may still have covers to write.
        let Some(at_active) = self.state_of(active) else { return false };
        let Some(outage) = at_active.outages.get(site) else { return true };
        let Some(returned_at) = outage.returned_at else { return false };

        // The active site had written all covers when it saved the time of the return.
        let is_from_earlier_term = returned_at < term.at;
        is_from_earlier_term || self.received_until.is_some_and(|until| until > returned_at)
    }

    /// Decides on a change from the lost `site`. `must_hide` says whether the bucket's late writes are covered.
    fn intake(&self, site: &str, must_hide: bool) -> Intake {
        let own = &self.own;
        let Some(outage) = own.outages.get(site) else { return Intake::Take };
        let active = own.term.active.as_deref();

        // A site that has lost data since the failover cannot tell a late write from one that it once had.
        let has_forgotten = own.loss > outage.forced_at;
        if active == Some(site) || has_forgotten {
            return Intake::Take;
        }

        // The survivors must first agree on what had arrived in time.
        if self.others.iter().chain([own]).any(Group::is_collecting) {
            return Intake::Wait("the survivors of a forced failover are collecting each other's writes");
        }

        // Where all sites are active, a cover could hide a client's write at another one.
        if !must_hide || active.is_none() {
            return Intake::Take;
        }

        // A sender that still takes itself for the active site would confirm a synchronous write to its client.
        if self.state_of(site).is_none() {
            return Intake::Wait(
                "a forced failover has replaced the sender, which must learn that first; see `isthmus failover status` there",
            );
        }

        if active == Some(own.site.as_str()) {
            Intake::Cover { forced_at: outage.forced_at }
        } else if self.has_covers_for(site) {
            Intake::Take
        } else {
            Intake::Wait("after a forced failover, the active site gets the late writes first")
        }
    }

    /// Whether a member has written a version while this site took itself for the only active one. A site that was replaced
    /// can receive such a version just before the news of the failover.
    fn was_replaced_by(&self, birth: &Birth) -> bool {
        let Group { site, term, consent, .. } = &self.own;
        let is_of_member = consent.peers.contains(birth.order.origin.as_str());
        term.active.as_ref() == Some(site) && is_of_member && birth.order.hlc.millis() > term.at
    }
}

/// The forced failovers of this site's groups.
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

        let incident = forced.incidents.all.iter().rfind(|incident| incident.site == site);
        let must_hide = Box::pin(hides_late_writes(store, incident, bucket)).await?;
        Ok(forced.intake(site, must_hide))
    }

    /// Whether a bucket is in a group that has lost a site.
    pub fn has_incidents(&self, bucket: &str) -> bool {
        self.groups.lock().iter().any(|it| !it.incidents.all.is_empty() && it.own.buckets().contains(bucket))
    }

    /// Whether two concurrent versions are due to a forced failover. They are then reported as a late write, not as a conflict.
    pub fn explains(&self, bucket: &str, one: &Birth, other: &Birth) -> bool {
        // The cover of an unsent delete needs no group.
        if one.is_cover() || other.is_cover() {
            return true;
        }
        let groups = self.groups.lock();
        let mut groups = groups.iter().filter(|it| it.own.buckets().contains(bucket));
        groups.any(|it| it.incidents.explains(one, other) || it.was_replaced_by(one) || it.was_replaced_by(other))
    }

    /// Lets a survivor exchange the lost sites' versions with this site, unless its grant lists origins. The members' own are
    /// included, because a lost site may have changed them.
    pub fn widen(&self, peer: &mut PeerDoc, bucket: &str) {
        let site = &peer.site_id;
        let is_survivor = |own: &Group| {
            !own.outages.is_empty() && own.consent.peers.contains(site) && !own.term.lost.contains_key(site)
        };
        let Some(forced) = self.find(bucket, is_survivor) else { return };

        // The wider grant lasts only while either side collects.
        if forced.own.is_collecting() || forced.state_of(site).is_some_and(Group::is_collecting) {
            for grant in peer.inbound.iter_mut().filter(|grant| grant.origins.is_empty()) {
                grant.origins = forced.own.consent.peers.iter().chain([&forced.own.site]).cloned().collect();
            }
        }
    }
}

/// Whether a bucket's late writes are covered, and so take effect only if they are accepted.
pub(crate) async fn hides_late_writes(
    store: &dyn Store,
    incident: Option<&Incident>,
    bucket: &str,
) -> Result<bool, Error> {
    // An external store has no window, and cannot know those of a lost site. But it keeps the versions just as well.
    if store.external().is_some() {
        return Ok(!is_canary(bucket));
    }
    if incident.is_some_and(|incident| incident.undone.contains(bucket)) {
        return Ok(true);
    }

    match RecoverableData(store).incarnations(bucket).await {
        // An external store has no windows.
        Err(Error::Invalid(_)) => Ok(false),
        all => Ok(all?.last().is_some_and(|it| it.complete_since_millis.is_some())),
    }
}
