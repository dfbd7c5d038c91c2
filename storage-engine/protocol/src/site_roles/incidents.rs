//! What the members of a group remember of forced failovers, until each late write is accepted or dismissed. Pure.
//!
//! The late writes themselves are found in the versions of their keys, so this record stays small. It is a CRDT: members
//! exchange it with their states, and merge it in any order. It is saved and sent as JSON. All times are Unix milliseconds.
use super::state::{Group, Outage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Birth, Hlc, MadeBy, Origin, Version};

/// The largest record that a site saves. It bounds the dismissals, and what a peer can make this site save.
const BYTES_MAX: usize = 32 << 10;
/// How many closed incidents are kept, so that a member which was away cannot open them again.
const CLOSED_MAX: usize = 16;
/// The most buckets that a tally names.
const NAMED_BUCKETS_MAX: usize = 32;

/// The incidents of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incidents {
    /// All incidents of the group, oldest first.
    pub all: Vec<Incident>,
    /// Since when each site marks the covers that it writes. Release 0.3 does not, and has no entry.
    pub marks_covers_since: BTreeMap<String, u64>,
}

/// One loss of a site, from the forced failover until the last decision about its late writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// The lost site.
    pub site: String,
    pub forced_at: u64,
    /// The time from which the site's writes may have been missing, if it is known.
    pub missing_since: Option<u64>,
    /// A time by which the site knew of the failover. Its later writes are not late.
    pub returned_at: Option<u64>,
    /// Whether the failover made all sites active, in which case nothing is covered.
    pub is_shared: bool,
    /// The buckets in which an operator has also hidden the writes that had arrived out of order.
    pub undone: BTreeSet<String>,
    pub dismissed: BTreeSet<Selection>,
    pub tally: Option<Tally>,
    /// Whether all late writes have arrived, and none waits for a decision. This is final.
    pub is_closed: bool,
    /// If nobody forced a failover, the site that has covered the unsent deletes. `forced_at` and `returned_at` are then the
    /// lost site's start, and `missing_since` is the date of its first covered delete. No group keeps such an incident.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub covered_by: Option<String>,
    /// The buckets in which that site has written covers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub covered_buckets: BTreeSet<String>,
}

/// One key of a bucket, or all keys with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    pub bucket: String,
    pub prefix: String,
    /// Whether `prefix` is a whole key.
    pub is_exact: bool,
}

/// A count of the keys whose late writes wait for a decision. The greatest tally wins, compared field by field.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    pub serial: u64,
    /// The site that has counted.
    pub site: String,
    /// Whether that site had all late writes.
    pub is_complete: bool,
    pub buckets: BTreeMap<String, u64>,
    /// The keys in the buckets that are not named.
    pub others: u64,
}

impl Selection {
    /// Parses `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(target: &str, is_exact: bool) -> Self {
        let (bucket, prefix) = target.split_once('/').unwrap_or((target, ""));
        Selection { bucket: bucket.into(), prefix: prefix.into(), is_exact }
    }

    pub fn has(&self, bucket: &str, key: &str) -> bool {
        self.bucket == bucket && if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }

    pub fn is_whole_bucket(&self) -> bool {
        self.prefix.is_empty() && !self.is_exact
    }

    fn is_wider_than(&self, other: &Selection) -> bool {
        self != other && !self.is_exact && self.has(&other.bucket, &other.prefix)
    }
}

impl Tally {
    /// Adds the count of one bucket.
    pub fn add(&mut self, bucket: &str, keys: u64) {
        if keys == 0 {
            return;
        }
        if self.buckets.len() < NAMED_BUCKETS_MAX {
            self.buckets.insert(bucket.into(), keys);
        } else {
            self.others += keys;
        }
    }

    pub fn total(&self) -> u64 {
        self.buckets.values().fold(self.others, |sum, keys| sum.saturating_add(*keys))
    }

    /// Whether some of the counted keys may be in a bucket.
    pub fn may_have(&self, bucket: &str) -> bool {
        self.others > 0 || self.buckets.contains_key(bucket)
    }
}

impl Incident {
    pub fn is_unforced(&self) -> bool {
        self.covered_by.is_some()
    }

    /// Whether a version covers a delete of this incident, if that is unforced. Such a cover has the date of its delete.
    pub fn has_cover(&self, birth: &Birth) -> bool {
        let is_of_covering_site = self.covered_by.as_deref() == Some(birth.order.origin.as_str());
        is_of_covering_site && self.spans(birth.order.hlc.millis()) && birth.is_cover()
    }

    /// Whether a time lies between the last one that the survivors were sure of and the site's return.
    pub fn spans(&self, millis: u64) -> bool {
        self.missing_since.is_none_or(|since| millis >= since) && self.returned_at.is_none_or(|end| millis <= end)
    }

    /// Whether a change belongs to the state that the lost site had when it stepped down, and not to what followed the failover.
    pub fn precedes(&self, origin: &Origin, hlc: Hlc) -> bool {
        let end = if origin.as_str() == self.site { self.returned_at.unwrap_or(u64::MAX) } else { self.forced_at };
        hlc.millis() <= end
    }

    /// Returns when a client of the lost site last created, changed or deleted a version before the site stepped down.
    pub fn changed_at(&self, version: &Version) -> Option<u64> {
        // A lifecycle rule's marker has the origin of the version that it hides.
        let is_of_client = |birth: &&Birth| !birth.is_cover() && !version.is_expiry_marker();
        let created = version.birth.iter().filter(is_of_client).map(|birth| (&birth.order.origin, birth.order.hlc));

        let changes = created.chain(later_changes(version));
        let own = changes.filter(|(origin, hlc)| origin.as_str() == self.site && self.precedes(origin, *hlc));
        own.map(|(_, hlc)| hlc.millis()).max()
    }

    /// Whether a bucket may have late writes that wait for a decision.
    pub fn may_have_pending(&self, bucket: &str) -> bool {
        !self.is_closed && self.tally.as_ref().is_none_or(|tally| !tally.is_complete || tally.may_have(bucket))
    }

    pub fn pending(&self) -> u64 {
        self.tally.as_ref().map_or(0, Tally::total)
    }

    pub fn is_dismissed(&self, bucket: &str, key: &str) -> bool {
        self.dismissed.iter().any(|selection| selection.has(bucket, key))
    }

    fn end(&mut self, at: u64) {
        self.returned_at = Some(self.returned_at.map_or(at, |known| known.min(at)));
    }

    /// Whether a record that is not older describes the same loss. A second failover can be forced before the site returns.
    fn includes(&self, later: &Incident) -> bool {
        let was_still_away = self.returned_at.is_none_or(|end| later.forced_at <= end);
        self.site == later.site && (self.forced_at == later.forced_at || was_still_away)
    }

    fn merge(&mut self, other: Incident) {
        self.missing_since = self.missing_since.min(other.missing_since);
        if let Some(at) = other.returned_at {
            self.end(at);
        }
        self.is_shared |= other.is_shared;
        self.undone.extend(other.undone);
        self.covered_buckets.extend(other.covered_buckets);
        self.dismissed.extend(other.dismissed);
        self.tally = self.tally.take().max(other.tally);
        self.is_closed |= other.is_closed;
    }

    /// Drops what no longer has an effect.
    fn compact(&mut self) {
        if self.is_closed {
            self.dismissed.clear();
            self.tally = None;
        }

        let all = self.dismissed.clone();
        self.dismissed.retain(|selection| !all.iter().any(|other| other.is_wider_than(selection)));
        if let Some(tally) = &mut self.tally {
            tally.buckets.retain(|bucket, _| !all.contains(&Selection::new(bucket, false)));
        }
    }
}

/// Lists where and when a version's tags and ACL were changed after its creation, and its permanent deletes.
pub fn later_changes(version: &Version) -> impl Iterator<Item = (&Origin, Hlc)> {
    let created = version.birth.as_ref().map(|birth| birth.order.hlc);
    let attributes = version.tags.iter().map(|tags| &tags.stamp).chain(version.access.iter().map(|acl| &acl.stamp));
    let changed = attributes.filter(move |stamp| Some(stamp.hlc) != created);
    changed.chain(version.purges.iter().map(|(_, purge)| purge)).map(|stamp| (&stamp.origin, stamp.hlc))
}

impl Incidents {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.marks_covers_since.is_empty()
    }

    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.all.iter().filter(|incident| !incident.is_closed)
    }

    /// Adds what the state of any member says about lost sites. Release 0.3 records nothing else.
    pub fn observe(&mut self, group: &Group) {
        let term = &group.term;
        for (site, since) in &term.lost {
            self.all.push(Incident {
                site: site.clone(),
                forced_at: term.at,
                missing_since: *since,
                is_shared: term.active.is_none(),
                ..Incident::default()
            });
        }

        // A site's outage under its own name only says that it is reconciling.
        for (site, outage) in group.outages.iter().filter(|(site, _)| **site != group.site) {
            let Outage { forced_at, missing_since, returned_at, .. } = *outage;
            self.all.push(Incident {
                site: site.clone(),
                forced_at,
                missing_since,
                returned_at,
                ..Incident::default()
            });
            if let Some(at) = returned_at {
                self.end(site, at);
            }
        }
        self.normalize();
    }

    /// Records that what a site writes after a time is not late for any earlier failover.
    pub fn end(&mut self, site: &str, at: u64) {
        for incident in self.all.iter_mut().filter(|incident| incident.site == site && incident.forced_at < at) {
            incident.end(at);
        }
    }

    pub fn merge(&mut self, other: &Incidents) {
        for (site, since) in &other.marks_covers_since {
            let known = self.marks_covers_since.entry(site.clone()).or_insert(*since);
            *known = (*known).min(*since);
        }
        self.all.extend(other.all.iter().cloned());
        self.normalize();
    }

    /// Whether the record is small enough to be saved.
    pub fn fits(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|json| json.len() <= BYTES_MAX)
    }

    /// Joins the records of each loss, and drops old ones.
    fn normalize(&mut self) {
        let mut records = std::mem::take(&mut self.all);
        records.sort_by(|a, b| (a.forced_at, &a.site, &a.covered_by).cmp(&(b.forced_at, &b.site, &b.covered_by)));
        for record in records {
            let latest_of_site =
                self.all.iter_mut().rfind(|known| known.site == record.site && known.covered_by == record.covered_by);
            match latest_of_site {
                Some(known) if known.includes(&record) => known.merge(record),
                _ => self.all.push(record),
            }
        }
        self.all.iter_mut().for_each(Incident::compact);

        // The latest incident of each site stays, because the members' outages would bring it back.
        let latest = BTreeMap::from_iter(self.all.iter().map(|incident| (incident.site.clone(), incident.forced_at)));
        let mut excess = self.all.iter().filter(|incident| incident.is_closed).count().saturating_sub(CLOSED_MAX);
        self.all.retain(|incident| {
            let is_dropped = excess > 0 && incident.is_closed && latest[&incident.site] != incident.forced_at;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
    }

    /// Whether a version is marked as a cover, or looks like one and was written during an incident by a site that marked none.
    pub fn may_be_cover(&self, birth: &Birth) -> bool {
        if birth.is_cover() {
            return true;
        }

        let date = birth.order.hlc.millis();
        let was_unmarked = self.marks_covers_since.get(birth.order.origin.as_str()).is_none_or(|since| date < *since);
        let is_during = |incident: &Incident| incident.forced_at < date && incident.spans(date);
        // A cover is a copy of an earlier version, or a delete marker that a restore could have written.
        let looks_like_cover = birth.made_by == MadeBy::COPY || birth.hides_nothing();
        was_unmarked && looks_like_cover && self.all.iter().any(is_during)
    }

    /// Whether a version shows that its key may have a late write of an incident. A cover also leads to the late writes that
    /// their dates do not reveal, such as a multipart upload that began long before, and to those whose tombstones are packed.
    pub fn points_to(&self, incident: &Incident, version: &Version) -> bool {
        if incident.is_unforced() {
            return version.birth.as_ref().is_some_and(|birth| incident.has_cover(birth));
        }
        let is_cover = |birth: &Birth| birth.order.hlc.millis() > incident.forced_at && self.may_be_cover(birth);
        let was_changed_during_outage = incident.changed_at(version).is_some_and(|at| incident.spans(at));
        was_changed_during_outage || version.birth.as_ref().is_some_and(is_cover)
    }

    /// Whether two concurrent versions of a key are a late write and what hides it, and so no conflict between two writers.
    pub fn explains(&self, one: &Birth, other: &Birth) -> bool {
        let hides = |above: &Birth, late: &Birth| {
            let is_across = |incident: &Incident| {
                let [above, late] = [above, late].map(|it| &it.order);
                let is_of_lost_site =
                    late.origin.as_str() == incident.site && incident.precedes(&late.origin, late.hlc);
                let follows_failover = !incident.precedes(&above.origin, above.hlc);
                is_of_lost_site && follows_failover
            };
            above.is_cover() || self.all.iter().any(is_across)
        };
        hides(one, other) || hides(other, one)
    }

    /// Lists the incidents for which a bucket must keep the old versions of the keys that [`Self::points_to`] finds.
    pub fn holding<'a>(&'a self, bucket: &'a str) -> impl Iterator<Item = &'a Incident> {
        // Otherwise nothing that the site has ever written would expire while it is away.
        let is_bounded = |it: &Incident| it.missing_since.is_some() || it.returned_at.is_some() || it.pending() > 0;
        self.all.iter().filter(move |incident| incident.may_have_pending(bucket) && is_bounded(incident))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(site: &str, forced_at: u64, returned_at: Option<u64>) -> Incident {
        Incident {
            site: site.into(),
            forced_at,
            missing_since: Some(forced_at - 1),
            returned_at,
            ..Incident::default()
        }
    }

    fn merged(records: &[Incident]) -> Incidents {
        let mut all = Incidents::default();
        for record in records {
            all.merge(&Incidents { all: vec![record.clone()], ..Incidents::default() });
        }
        all
    }

    #[test]
    fn the_golden_record_is_read_and_written() {
        let golden = concat!(
            r#"{"all":[{"site":"fra","forced_at":10,"missing_since":9,"returned_at":20,"is_shared":false,"undone":["logs"],"#,
            r#""dismissed":[{"bucket":"photos","prefix":"dog.jpg","is_exact":true}],"#,
            r#""tally":{"serial":2,"site":"ams","is_complete":true,"buckets":{"photos":3},"others":1},"is_closed":false}],"#,
            r#""marks_covers_since":{"ams":5}}"#
        );
        let incidents: Incidents = serde_json::from_str(golden).unwrap();
        let incident = &incidents.all[0];
        assert_eq!(incident.pending(), 4);
        assert!(incident.is_dismissed("photos", "dog.jpg") && !incident.is_dismissed("photos", "dog.jpg.tmp"));
        assert_eq!(serde_json::to_string(&incidents).unwrap(), golden);
    }

    #[test]
    fn the_golden_mark_of_a_cover_is_read() {
        use storage_model::version::{Order, VersionId, VersionKind};

        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("ams"), version_id: VersionId::NULL };
        let mut birth = Birth::blank(order, VersionKind::DeleteMarker);
        assert!(!Incidents::default().may_be_cover(&birth));
        birth.unknown.put(20, &true);
        assert!(Incidents::default().may_be_cover(&birth));
    }

    #[test]
    fn decisions_merge_in_any_order() {
        let mut tally = Tally { serial: 1, ..Tally::default() };
        tally.add("logs", 2);
        tally.add("photos", 3);
        let dismissing =
            |target| Incident { dismissed: [Selection::new(target, false)].into(), ..lost("fra", 10, None) };
        let mut records =
            [dismissing("logs/a"), Incident { tally: Some(tally), ..lost("fra", 10, Some(20)) }, dismissing("logs")];

        let forwards = merged(&records);
        records.reverse();
        assert_eq!(merged(&records), forwards);
        assert_eq!((forwards.all.len(), forwards.all[0].pending(), forwards.all[0].dismissed.len()), (1, 3, 1));
    }

    #[test]
    fn a_site_has_a_second_incident_only_if_it_had_returned() {
        assert_eq!(merged(&[lost("fra", 10, None), lost("fra", 30, None)]).all, [lost("fra", 10, None)]);
        assert_eq!(merged(&[lost("fra", 10, Some(20)), lost("fra", 30, None)]).all.len(), 2);
    }

    #[test]
    fn each_start_and_each_covering_site_has_its_own_unforced_incident() {
        let unforced = |started_at, by: &str, bucket: &str| Incident {
            covered_by: Some(by.into()),
            covered_buckets: [bucket.to_owned()].into(),
            ..lost("fra", started_at, Some(started_at))
        };
        let records = [(10, "ams", "a"), (10, "waw", "a"), (10, "ams", "b"), (20, "ams", "a")];
        let all = merged(&records.map(|(at, by, bucket)| unforced(at, by, bucket))).all;
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.covered_buckets.len())), [2, 1, 1]);
    }

    #[test]
    fn the_outage_of_an_earlier_release_opens_an_incident_but_not_a_closed_one() {
        let json = r#"{"site":"ams","outages":{"ams":{"forced_at":7},"fra":{"forced_at":10,"missing_since":9,"returned_at":20}}}"#;
        let group: Group = serde_json::from_str(json).unwrap();
        let mut incidents = Incidents::default();
        incidents.observe(&group);
        assert_eq!(incidents.all, [lost("fra", 10, Some(20))]);

        incidents.all[0].is_closed = true;
        incidents.observe(&group);
        assert_eq!(incidents.open().count(), 0);
    }

    #[test]
    fn old_incidents_are_dropped_only_once_they_are_closed() {
        let records = (1..=40).map(|n| Incident { is_closed: n != 2, ..lost("fra", 10 * n, Some(10 * n + 1)) });
        let kept = merged(&Vec::from_iter(records));
        assert_eq!((kept.all.len(), kept.all[0].forced_at), (CLOSED_MAX + 1, 20));
    }
}
