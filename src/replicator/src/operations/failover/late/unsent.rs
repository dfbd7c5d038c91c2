//! Turns the unsent deletes of a site that went down into late writes, although nobody has forced a failover.
//!
//! A load balancer moves the clients by itself, and they may then rely on an object whose delete had not left the other site.
//! `record` learns when each peer has started, and keeps the incidents. `writes` finds out whether clients have written elsewhere.
//! This file decides, and writes the covers. All sites accept writes, so a cover is dated directly after its delete. Any later
//! write then sorts above it, wherever that was made.
mod record;
mod writes;

use crate::error::AdminError;
use crate::monitoring::received::Receipts;
use crate::operations::failover::groups::Groups;
use crate::operations::failover::votes::Votes;
use crate::state::outages::hides_late_writes;
use isthmus_backend::{Applied, Store};
use isthmus_drill::is_canary;
use isthmus_journal::Journal;
use isthmus_link::cover::is_disposable;
use isthmus_peer::channel::SiteChannel;
use isthmus_peer::client::Dial;
use parking_lot::Mutex;
use record::{Announcing, Record, Start};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::{
    AccessList, Birth, Hlc, MadeBy, Order, Origin, Stamp, Succession, Tags, Version, VersionId, VersionKind,
};
use storage_object::copies::{References, ReplicaCopy};
use storage_object::recovery_window::source_id;
use storage_object::site_roles::{Consent, Group, Incident, Incidents, Patterns};
use writes::Writes;

/// By how much a change's date can precede its commit, from which a peer tells until when it has sent everything.
const COMMIT_MILLIS_MAX: u64 = 10_000;
/// How often the buckets without such a time are noted. The margin above includes this.
const UNTIMED_INTERVAL_MILLIS: u64 = 5_000;

/// The replicated buckets for which a peer has not said until when it has sent everything, such as new ones.
#[derive(Default)]
struct Untimed {
    noted_at: u64,
    /// Since when that is so, by site ID and bucket.
    since: BTreeMap<(String, String), u64>,
}

/// The unforced incidents of one site, and what it needs to recognize a late delete.
pub(crate) struct Unsent {
    groups: Arc<Groups>,
    votes: Arc<Votes>,
    received: Arc<Receipts>,
    record: Arc<Record>,
    writes: Writes,
    untimed: Mutex<Untimed>,
}

/// A delete that a site made before its last start, and that it had not sent by then.
pub(crate) struct UnsentDelete {
    site: String,
    hlc: Hlc,
    /// When the site started, by its clock, and when this site learned of that, by its own.
    started_at: u64,
    heard_at: u64,
    /// This site had every delete that is dated before this time.
    missing_since: u64,
}

/// Returns where and when a client deleted a version permanently, or created it as a delete marker.
fn client_delete(version: &Version) -> Option<(&Origin, Hlc)> {
    if let Some(purge) = version.purged() {
        return (!purge.origin.is_lifecycle()).then_some((&purge.origin, purge.hlc));
    }
    let marker = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::DeleteMarker)?;
    let is_of_client = !marker.is_cover() && !version.is_expiry_marker();

    // A conditional delete has its place among the key's conditional writes. Undoing it could bring back a released lock.
    let may_be_late = is_of_client && !marker.is_conditional();
    may_be_late.then_some((&marker.order.origin, marker.order.hlc))
}

/// Returns the date at which a cover sorts above a delete, and below the deleting site's next write. That write can have the very
/// next date, and the greater site ID wins a tie.
fn cover_date(delete: Hlc, deleting: &str, covering: &str) -> Hlc {
    if covering > deleting { delete } else { delete.next() }
}

/// Returns a cover that repeats `current` at the place `order`, or `None` unless that is an object from before that place.
fn cover_of(bucket: &str, current: &Version, order: Order) -> Option<Version> {
    let original = current.birth.as_ref().filter(|it| it.kind == VersionKind::Object && it.order < order)?;
    let stamp = Stamp::new(order.hlc, order.origin.clone());
    let blank = Version::blank(&current.key, order.version_id);

    // The original keeps its Object Lock state, and the cover needs none.
    let mut birth = Birth {
        order,
        base: Some(original.order.clone()),
        guards: Default::default(),
        made_by: MadeBy::COPY,
        unknown: References::to(bucket, current, 0..original.sent_bytes(), bucket).to_fields(),
        ..original.clone()
    };
    birth.set_restored_from(source_id(current));
    birth.keep_date_of(original);
    birth.set_cover();
    Some(Version {
        birth: Some(birth),
        tags: current.tags.as_ref().map(|tags| Tags::new(stamp.clone(), tags.set.clone())),
        access: current.access.as_ref().map(|access| AccessList::new(stamp.clone(), access.text.clone())),
        ..blank
    })
}

impl Unsent {
    /// Creates the service, and lets it answer peers. `site` is this site's ID.
    pub(in crate::operations::failover) fn new(
        site: String,
        votes: Arc<Votes>,
        received: Arc<Receipts>,
        journal: Arc<dyn Journal>,
        channel: &Arc<SiteChannel>,
    ) -> Self {
        let groups = votes.groups.clone();
        let record = Record::serving(site, groups.clone(), journal, channel);
        Unsent { groups, votes, received, record, writes: Writes::default(), untimed: Mutex::default() }
    }

    fn store(&self) -> &dyn Store {
        &*self.groups.store
    }

    /// Returns a transport that tells each peer when this site has started, before any link can use the connection.
    pub fn announcing(&self, inner: Arc<dyn Dial>) -> Arc<dyn Dial> {
        Arc::new(Announcing { inner, record: self.record.clone() })
    }

    pub(super) fn incidents(&self) -> Incidents {
        self.record.incidents()
    }

    /// Saves a change to one incident, from where it reaches the other site concerned.
    pub(super) async fn add(&self, incident: Incident) -> Result<(), AdminError> {
        self.record.add(&Incidents { all: vec![incident], ..Default::default() }).await
    }

    /// Returns the group that stands in for a declared one. It has all buckets, and no roles.
    pub(super) fn implicit_group(&self) -> Group {
        let buckets = Patterns { include: ["*".to_owned()].into(), ..Patterns::default() };
        Group { site: self.record.site.clone(), consent: Consent { buckets, ..Consent::default() }, ..Group::default() }
    }

    /// Does the periodic work, apart from counting.
    pub(super) async fn pass(&self) {
        self.note_untimed();
        self.record.pass().await;
        self.writes.note_feed_end(self.store(), &self.received, self.groups.clock.now_millis()).await;
    }

    fn note_untimed(&self) {
        let now = self.groups.clock.now_millis();
        let noted_at = self.untimed.lock().noted_at;
        if now.abs_diff(noted_at) < UNTIMED_INTERVAL_MILLIS {
            return;
        }

        let mut timed = BTreeSet::<(String, String)>::new();
        for peer in self.received.all() {
            let buckets = peer.buckets.into_iter().filter(|it| it.until.is_some());
            timed.extend(buckets.map(|it| (peer.site.clone(), it.bucket)));
        }
        let set = self.groups.links.applied();
        let links = set.links_of(&self.groups.site);
        let places =
            links.filter_map(|(rule, to)| Some((set.peers.get(&to.peer)?.site_id.clone(), rule.bucket.clone())));

        let mut untimed = self.untimed.lock();
        let mut since = BTreeMap::new();
        for place in places.filter(|place| !timed.contains(place)) {
            let at = untimed.since.get(&place).copied().unwrap_or(now);
            since.insert(place, at);
        }
        *untimed = Untimed { noted_at: now, since };
    }

    /// Returns the time before which a site's deletes are history, which a backfill or a resync brings. No client has relied on
    /// what those hide. It is `None` while this site is resyncing, when that holds for all of them.
    fn history_until(&self, site: &str, bucket: &str) -> Option<u64> {
        if let Some(until) = self.received.until(site, |it| it == bucket) {
            return Some(until);
        }
        if self.groups.refill.open_loss().is_some() {
            return None;
        }
        let since = self.untimed.lock().since.get(&(site.to_owned(), bucket.to_owned())).copied();
        Some(since.unwrap_or_else(|| self.groups.clock.now_millis()))
    }

    /// Recognizes an unsent delete in an arriving version. It answers from memory, because every version passes here.
    pub fn delete_in(&self, bucket: &str, version: &Version) -> Option<UnsentDelete> {
        let (origin, hlc) = client_delete(version)?;
        let site = origin.as_str();
        let Start { first_at, last_at: started_at, heard_at } = self.record.start_of(site)?;
        let is_of_earlier_run = (first_at..started_at).contains(&hlc.millis());
        if !is_of_earlier_run || self.store().external().is_some() {
            return None;
        }
        // No client relies on the test objects of a drill, and a cover could outlast its cleanup.
        if is_canary(bucket) || is_disposable(&version.key) {
            return None;
        }

        let missing_since = self.history_until(site, bucket)?.saturating_sub(COMMIT_MILLIS_MAX);
        let was_missing = hlc.millis() >= missing_since;
        was_missing.then(|| UnsentDelete { site: site.into(), hlc, started_at, heard_at, missing_since })
    }

    /// Keeps `current` readable despite a delete that `peer` has sent, if clients have written to the bucket elsewhere since.
    /// `target` is the bucket's name in writes to the store.
    pub async fn cover(
        &self,
        peer: &str,
        (bucket, target): (&str, &str),
        delete: &UnsentDelete,
        current: &Version,
    ) -> anyhow::Result<()> {
        // The sites would differ for ever if the cover could not travel back.
        anyhow::ensure!(self.votes.has_rules(), "the receiving site has not applied its rules yet");
        let set = self.groups.links.applied();
        let is_two_way = set.links_of(&self.groups.site).any(|(rule, to)| rule.bucket == bucket && to.peer == peer);
        if !is_two_way {
            return Ok(());
        }

        let hlc = cover_date(delete.hlc, &delete.site, &self.record.site);
        let version_id = VersionId::from_uuid(storage_drive::entropy::id_at(hlc.millis()));
        let order = Order { hlc, origin: Origin::new(&self.record.site), version_id };
        let Some(mut cover) = cover_of(bucket, current, order) else { return Ok(()) };
        if !self.writes.has_any_after(self.store(), &self.record.site, bucket, delete).await? {
            return Ok(());
        }

        // A bucket without versioning or a recovery window has no place for a second version.
        if current.id.is_null() && !hides_late_writes(self.store(), None, bucket).await? {
            return Ok(());
        }

        // The incident comes first, so that a kill leaves no cover that nobody lists.
        let incident = Incident {
            site: delete.site.clone(),
            forced_at: delete.started_at,
            missing_since: Some(delete.hlc.millis()),
            returned_at: Some(delete.started_at),
            covered_by: Some(self.record.site.clone()),
            covered_buckets: [bucket.to_owned()].into(),
            ..Incident::default()
        };
        self.add(incident).await?;

        // This site's clients have read the original until now, and have never seen the delete.
        let succession = Succession {
            lost: [(delete.site.clone(), 0)].into(),
            seen: current.birth.as_ref().map(|birth| birth.order.clone()),
            seen_tags: current.tags.as_ref().map_or(Hlc::ZERO, |tags| tags.stamp.hlc),
        };
        if let Some(birth) = &mut cover.birth {
            birth.set_visible_at(self.groups.clock.now_millis());
            birth.set_succession(Some(&succession));
        }

        // The cover is stored like a replica. It needs its own date, and no role, quota or deciding site may hold it up.
        let version = Box::new(cover.clone());
        let copy = ReplicaCopy { bucket: target.into(), version, chunk: None, traceparent: None, ticket: None };
        if matches!(self.store().copy_replica(copy).await?, Applied::NeedsBody) {
            let body = self.store().read_version(bucket, &current.key, current.id).await?;
            let applied = self.store().apply_version(target, cover, Some(body), None).await?;
            anyhow::ensure!(!matches!(applied, Applied::NeedsBody), "the store has not taken the cover's data");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::failover::late::key::History;

    fn order(origin: &str, hlc: Hlc) -> Order {
        let version_id = VersionId::from_bytes(u128::from(hlc.bits()).to_be_bytes());
        Order { hlc, origin: Origin::new(origin), version_id }
    }

    fn version(origin: &str, millis: u64, kind: VersionKind) -> Version {
        let order = order(origin, Hlc::from_millis(millis));
        let blank = Version::blank("key", order.version_id);
        Version { birth: Some(Birth::blank(order, kind)), ..blank }
    }

    fn purged(mut version: Version, millis: u64) -> Version {
        version.purges = Stamp::new(Hlc::from_millis(millis), Origin::new("fra")).into();
        version
    }

    fn cover(current: &Version, millis: u64) -> Option<Version> {
        cover_of("bucket", current, order("ams", Hlc::from_millis(millis).next()))
    }

    /// Returns `None` if nothing is pending, and otherwise the version that accepting would repeat.
    fn wanted(versions: &[Version]) -> Option<Option<Version>> {
        let incident = Incident {
            site: "fra".into(),
            forced_at: 50,
            missing_since: Some(30),
            returned_at: Some(50),
            covered_by: Some("ams".into()),
            ..Incident::default()
        };
        History { incidents: &Incidents::default(), incident: &incident, versions }.late_key().map(|it| it.wanted)
    }

    #[test]
    fn only_the_plain_deletes_of_clients_count() {
        let object = version("ams", 10, VersionKind::Object);
        let millis = |version: &Version| client_delete(version).map(|(_, hlc)| hlc.millis());
        assert_eq!(millis(&object), None);
        assert_eq!(millis(&version("fra", 30, VersionKind::DeleteMarker)), Some(30));
        assert_eq!(millis(&purged(object, 40)), Some(40));

        let mut released = version("fra", 30, VersionKind::DeleteMarker);
        released.birth.iter_mut().for_each(Birth::set_conditional);
        assert_eq!(millis(&released), None);

        let expired = order("fra", Hlc::from_millis(10));
        assert_eq!(millis(&Version::expiry_marker("key", &expired, Hlc::from_millis(30))), None);
    }

    #[test]
    fn a_cover_sorts_between_its_delete_and_the_next_write() {
        let at = Hlc::from_millis(30);
        for covering in ["ams", "waw"] {
            let place = order(covering, cover_date(at, "fra", covering));
            assert!(order("fra", at) < place && place < order("fra", at.next()), "{covering}");
        }
    }

    #[test]
    fn only_an_earlier_object_is_covered() {
        assert!(cover(&version("fra", 10, VersionKind::Object), 30).is_some());
        assert!(cover(&version("fra", 40, VersionKind::Object), 30).is_none());
        assert!(cover(&version("fra", 10, VersionKind::DeleteMarker), 30).is_none());
    }

    #[test]
    fn a_covered_delete_is_pending_until_any_later_write() {
        let object = version("fra", 10, VersionKind::Object);
        let marker = version("fra", 30, VersionKind::DeleteMarker);
        let mut versions = vec![cover(&object, 30).unwrap(), object];
        assert_eq!(wanted(&versions), Some(None), "the marker may still be staged");

        versions.push(marker.clone());
        assert_eq!(wanted(&versions), Some(Some(marker)));

        versions.push(version("fra", 31, VersionKind::Object));
        assert_eq!(wanted(&versions), None);
    }

    #[test]
    fn accepting_a_permanent_delete_brings_back_the_version_below() {
        let [below, object] = [5, 10].map(|millis| version("fra", millis, VersionKind::Object));
        let mut versions = [below.clone(), cover(&object, 30).unwrap(), purged(object, 30)];
        assert_eq!(wanted(&versions), Some(Some(below.clone())));

        versions[0] = purged(below, 31);
        assert_eq!(wanted(&versions), Some(None), "that version was deleted next");
    }
}
