//! Finds the late writes among the versions of a key, and takes them out of the past from the failover on. Pure.
//!
//! Each version that the active site writes during an outage, a cover or a client's, is a *successor*: its [`Succession`] says what
//! clients read until then. A late write that could be current has a successor above it, at every site that serves it. So the
//! versions alone tell what the active site served, whatever has become of the incident.
use super::past::{EarlierTags, Entry, Span};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::version::{Hlc, Order, Succession};

/// The most successors that apply at once. There is more than one only if their key's versions were permanently deleted.
const SUCCESSORS_MAX: usize = 8;

/// The HLC and the origin of a version. Unlike its ID, they stay the same when a null version is displaced.
type Place = (u64, String);

fn place(order: &Order) -> Place {
    (order.hlc.bits(), order.origin.as_str().to_owned())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Successor {
    /// As in [`Succession`], but in local time. It is empty for the cover of release 0.4.0 or of an external store.
    lost: BTreeMap<String, u64>,
    seen: Option<Place>,
    seen_tags: u64,
    added_at: u64,
    is_marker: bool,
}

/// The successors above a position in the versions of one key, as far as they say anything about those below it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Successors(Vec<Successor>);

impl Successors {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Corrects the key's next older version, and takes note of what that says about the rest.
    pub(crate) fn pass(&mut self, entry: &mut Entry) {
        let next = Successor::of(entry);
        if !self.is_empty() {
            let here = entry.order().map(place);
            for successor in self.0.iter().filter(|it| it.seen <= here) {
                if successor.lost.is_empty() {
                    successor.doubt(entry, successor.seen == here);
                } else if successor.seen == here {
                    successor.preserve(entry);
                } else {
                    successor.hide(entry);
                }
            }

            // A version that a restore has brought back shares its place with the original, which may come next.
            self.0.retain(|it| it.seen <= here);
        }

        // The newest ones hide for longest, and the oldest one knows most about the versions below it.
        if let Some(next) = next {
            self.0.truncate(SUCCESSORS_MAX - 1);
            self.0.push(next);
        }
    }
}

/// Lets the tags with the date `seen_tags` count again from a failover on, instead of the late ones that followed them. `kept`
/// has the earlier tags of one version. The first set that has a time counts, and it begins with the last of those late ones.
pub(crate) fn hide_late_tags(kept: &mut Vec<EarlierTags>, seen_tags: Hlc, forced_at: u64) {
    let seen = kept.iter().rfind(|it| it.replaced_by > seen_tags.bits());
    let Some((seen, last)) = seen.zip(kept.first()) else { return };
    let (since_millis, until_millis) = (forced_at.max(seen.until_millis), last.until_millis);
    let served = EarlierTags { since_millis, until_millis, replaced_by: 0, set: seen.set.clone() };
    kept.insert(0, served);
}

impl Successor {
    fn of(entry: &Entry) -> Option<Successor> {
        let birth = entry.version.birth.as_ref()?;
        let of_plain_cover = || birth.is_cover().then(|| Succession { seen: birth.base.clone(), ..Default::default() });
        let Succession { mut lost, seen, seen_tags } = birth.succession().or_else(of_plain_cover)?;

        for since in lost.values_mut() {
            *since = since.saturating_add_signed(entry.timing.ahead_millis.saturating_neg());
        }
        Some(Successor {
            lost,
            seen: seen.as_ref().map(place),
            seen_tags: seen_tags.bits(),
            added_at: entry.written_at(),
            is_marker: entry.version.is_delete_marker(),
        })
    }

    fn lost_since(&self, site: Option<&str>) -> Option<u64> {
        self.lost.get(site?).copied()
    }

    /// Whether a version's permanent delete is dated before this successor.
    fn follows_removal_of(&self, entry: &Entry) -> bool {
        entry.removed_millis.is_some_and(|removed| removed <= self.added_at)
    }

    /// Hides a version that sorts above the one which clients read, unless they had deleted it themselves.
    fn hide(&self, entry: &mut Entry) {
        let Some(since) = self.lost_since(entry.order().map(|order| order.origin.as_str())) else { return };
        let was_removed_by_lost_site = self.lost_since(entry.timing.removed_by.as_deref()).is_some();
        if self.follows_removal_of(entry) && !was_removed_by_lost_site {
            return;
        }

        // From its arrival on, it is an old version like any other.
        let until = self.added_at.max(entry.stored.map_or(0, |stored| stored.millis()));
        entry.timing.hidden = Some(Span { since, until }.joined(entry.timing.hidden));
    }

    /// Keeps the version that clients read from a late permanent delete, and from late tags.
    fn preserve(&self, entry: &mut Entry) {
        if let Some(since) = self.lost_since(entry.timing.removed_by.as_deref())
            && self.follows_removal_of(entry)
        {
            let until = self.added_at.max(entry.readable_until_millis.unwrap_or(0));
            entry.timing.spared = Some(Span { since, until }.joined(entry.timing.spared));
        }

        let seen_tags = Hlc::from_bits(self.seen_tags);
        let unseen = entry.version.tags.as_ref().map(|tags| &tags.stamp).filter(|stamp| stamp.hlc > seen_tags);
        if let Some(since) = self.lost_since(unseen.map(|stamp| stamp.origin.as_str())) {
            let began = entry.tags_began_at(seen_tags);

            // A site that had the late tags first has not kept those that a client set during the outage.
            let is_from_outage = seen_tags.millis() >= since && entry.order().is_some_and(|it| seen_tags > it.hlc);
            if began.is_none() && is_from_outage {
                entry.timing.doubtful = Some(Span { since, until: self.added_at }.joined(entry.timing.doubtful));
            }

            let as_of = began.unwrap_or(seen_tags.millis()).max(entry.written_at());
            entry.timing.tags_as_of.get_or_insert((Span { since: since.max(as_of), until: self.added_at }, as_of));
        }
    }

    /// Marks a version below a cover that does not say since when it has stood for its key. `is_base` says whether it is the
    /// version that the cover repeats.
    fn doubt(&self, entry: &mut Entry, is_base: bool) {
        let since = if !is_base {
            0
        } else if self.follows_removal_of(entry) && entry.version.is_delete_marker() == self.is_marker {
            let since = entry.removed_millis.unwrap_or(0);
            entry.timing.spared = Some(Span { since, until: self.added_at });
            since
        } else if entry.tagged_at() > entry.written_at() {
            entry.tagged_at()
        } else {
            return;
        };
        entry.timing.doubtful = Some(Span { since, until: self.added_at }.joined(entry.timing.doubtful));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Birth, Origin, Stamp, Tags, Version, VersionId, VersionKind};

    /// When the failover from `fra` to `ams` was forced.
    const FORCED: u64 = 50;

    fn object(origin: &str, date: u64) -> Entry {
        let version_id = VersionId::from_bytes(u128::from(date).to_be_bytes());
        let order = Order { hlc: Hlc::from_millis(date), origin: Origin::new(origin), version_id };
        let birth = Some(Birth::blank(order, VersionKind::Object));
        Entry::live(Version { birth, ..Version::blank("key", version_id) }, None)
    }

    fn successor(date: u64, seen: Option<&Entry>) -> Entry {
        let (lost, seen) = ([("fra".to_owned(), FORCED)].into(), seen.and_then(Entry::order).cloned());
        let mut entry = object("ams", date);
        entry.version.birth.as_mut().unwrap().set_succession(Some(&Succession { lost, seen, seen_tags: Hlc::ZERO }));
        entry
    }

    fn removed(mut entry: Entry, site: &str, millis: u64) -> Entry {
        (entry.removed_millis, entry.timing.removed_by) = (Some(millis), Some(site.into()));
        entry
    }

    fn corrected<const N: usize>(mut newest_first: [Entry; N]) -> [Entry; N] {
        let mut successors = Successors::default();
        for entry in &mut newest_first {
            successors.pass(entry);
        }
        newest_first
    }

    /// Returns the date of the current version at each time, or 0 if there was none.
    fn current<const N: usize>(entries: &[Entry], times: [u64; N]) -> [u64; N] {
        times.map(|time| entries.iter().find(|it| it.existed_at(time)).map_or(0, Entry::date))
    }

    #[test]
    fn a_late_write_is_current_only_until_the_failover() {
        let old = object("fra", 10);
        let all = corrected([successor(90, Some(&old)), object("fra", 60), object("fra", 40), old]);
        assert_eq!(current(&all, [39, 40, 49, 50, 60, 89, 90]), [10, 40, 40, 10, 10, 10, 90]);
        assert_eq!(all[1].added_at(), 90);

        let created = corrected([successor(90, None), object("fra", 40)]);
        assert_eq!(current(&created, [49, 50, 90]), [40, 0, 90]);
    }

    #[test]
    fn a_write_that_arrived_in_time_stays_even_if_a_client_has_deleted_it_since() {
        let (old, last) = (object("fra", 10), object("fra", 49));
        assert_eq!(current(&corrected([successor(90, Some(&last)), last.clone(), old.clone()]), [60]), [49]);

        let all = corrected([successor(90, Some(&old)), removed(last, "ams", 70), old]);
        assert_eq!(current(&all, [60, 70]), [49, 10]);
    }

    #[test]
    fn a_late_permanent_delete_ends_with_the_failover() {
        let old = object("fra", 10);
        let all = corrected([successor(90, Some(&old)), removed(old.clone(), "fra", 40)]);
        assert_eq!(current(&all, [39, 40, 50, 89, 90]), [10, 0, 10, 10, 90]);

        let all = corrected([successor(90, Some(&old)), removed(old, "fra", 60)]);
        assert_eq!(all[1].removed_at(), Some(90));
    }

    #[test]
    fn late_tags_end_with_the_failover() {
        let mut old = object("fra", 10);
        let stamp = Stamp::new(Hlc::from_millis(40), Origin::new("fra"));
        let replaced_by = stamp.hlc.bits();
        old.earlier_tags.push(EarlierTags { since_millis: 0, until_millis: 40, replaced_by, set: BTreeMap::new() });
        old.version.tags = Some(Tags::new(stamp, [("state".to_owned(), "late".to_owned())].into()));

        let [_, old] = corrected([successor(90, Some(&old)), old]);
        let count = |time| old.at(time).map(|past| (past.entry.version.tags.unwrap().set.len(), past.is_certain));
        assert_eq!([39, 40, 50, 89].map(count), [0, 1, 0, 0].map(|tags| Some((tags, true))));
    }

    #[test]
    fn a_version_that_was_brought_back_leaves_the_past_of_its_original() {
        let old = object("ams", 10);
        let mut copy = old.clone();
        copy.version.birth.as_mut().unwrap().set_visible_at(200);

        let all = corrected([successor(90, Some(&old)), copy, removed(old, "fra", 40)]);
        assert_eq!(current(&all, [39, 40, 60]), [10, 0, 10]);
    }

    /// Returns an object whose first tags, an empty set, were replaced at 60 by two late ones.
    fn with_late_tags() -> Entry {
        let mut old = object("fra", 10);
        let stamp = Stamp::new(Hlc::from_millis(60), Origin::new("fra"));
        let replaced_by = stamp.hlc.bits();
        old.earlier_tags.push(EarlierTags { since_millis: 0, until_millis: 60, replaced_by, set: BTreeMap::new() });
        old.version.tags = Some(Tags::new(stamp, ["a", "b"].map(|name| (name.to_owned(), String::new())).into()));
        old
    }

    #[test]
    fn late_tags_that_a_client_has_replaced_never_counted() {
        let mut old = with_late_tags();
        let stamp = Stamp::new(Hlc::from_millis(70), Origin::new("ams"));
        let replaced_by = stamp.hlc.bits();
        let late = old.version.tags.replace(Tags::new(stamp, [("c".to_owned(), String::new())].into())).unwrap();
        old.earlier_tags.insert(0, EarlierTags { since_millis: 60, until_millis: 70, replaced_by, set: late.set });

        hide_late_tags(&mut old.earlier_tags, Hlc::ZERO, FORCED);
        let count = |time| old.at(time).map(|past| (past.entry.version.tags.unwrap().set.len(), past.is_certain));
        assert_eq!([59, 60, 69, 70].map(count), [0, 0, 0, 1].map(|tags| Some((tags, true))));
    }

    #[test]
    fn tags_that_lost_against_late_ones_leave_a_doubt() {
        let old = with_late_tags();
        let mut cover = successor(90, Some(&old));
        let birth = cover.version.birth.as_mut().unwrap();
        let succession = Succession { seen_tags: Hlc::from_millis(55), ..birth.succession().unwrap() };
        birth.set_succession(Some(&succession));

        let [_, old] = corrected([cover, old]);
        assert_eq!([49, 57, 89].map(|time| old.at(time).unwrap().is_certain), [true, false, false]);
    }

    #[test]
    fn a_cover_without_a_succession_leaves_a_doubt() {
        let (old, mut cover) = (object("fra", 10), object("ams", 90));
        let birth = cover.version.birth.as_mut().unwrap();
        birth.base = old.order().cloned();
        birth.set_cover();

        let [_, late, old] = corrected([cover, object("fra", 40), old]);
        assert!(!late.at(60).unwrap().is_certain && old.at(30).unwrap().is_certain);
    }
}
