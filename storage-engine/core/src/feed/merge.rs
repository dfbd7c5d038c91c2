//! Merges the logs of several drives into one change feed. It decides which changes can be delivered, and how far the
//! cursor advances in each log.
//!
//! Drives log the same change at different positions and times. A change is delivered once it is *settled*: either a
//! write quorum of drives has it, or one drive has flagged both the version and its later metadata as committed. An
//! unsettled change holds back the cursor of every drive that has it. So the cursor never passes a change that was
//! neither delivered nor aborted, and a change is only delivered once the cursor passes it. `object/src/metadata/feed/changes.rs` reads
//! the logs and resolves undecided changes.
use super::FeedEvent;
use std::collections::BTreeMap;
use storage_drive::{Logged, Lsn};
use storage_model::quorum::participant::{has_no_components, later_components};
use storage_model::record::{EncodedRecord, Record};
use storage_model::version::{Hlc, Version, VersionId, merge};

/// A page of one drive's log.
#[derive(Clone, Debug)]
pub struct DriveTail {
    /// The drive's zero-based index in the drive set.
    pub slot: usize,
    /// The changes in the page, in log order.
    pub entries: Vec<Logged>,
    /// The position (LSN) that a reader reaches in this drive's log by processing the page. It is the end of the log if
    /// no entries follow the page.
    pub through: Lsn,
}

/// A committed change that can be delivered to readers.
#[derive(Clone, Debug)]
pub struct SettledChange {
    pub event: FeedEvent,
    /// The change's record, from one of the drives.
    pub record: EncodedRecord,
    /// The drive slots and log positions (LSNs) at which exactly this state of the version is logged.
    pub seen: Vec<(usize, Lsn)>,
}

/// A change that the logs read so far do not prove to be committed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UndecidedChange {
    pub key: String,
    pub version: VersionId,
    /// The HLC timestamp of the change's newest part: the write attempt, or a later modification.
    pub begun: Hlc,
    /// The slots of the drives that have the change.
    pub slots: Vec<usize>,
}

/// The result of merging the logs of several drives.
#[derive(Clone, Debug, Default)]
pub struct MergedFeed {
    /// The changes to deliver, up to the limit, sorted by timestamp. The log positions in `places` lie after all of
    /// these changes, so a reader gets each change once.
    pub settled: Vec<SettledChange>,
    /// The changes that are not yet known to be committed. The caller must wait for them or resolve them.
    pub undecided: Vec<UndecidedChange>,
    /// The new LSN of each slot after `settled` is processed. Slots that are not listed keep their position.
    pub places: Vec<(usize, Lsn)>,
}

/// The outcomes of quorum reads for undecided versions. `None` means that the change was aborted.
pub type Decisions = BTreeMap<(String, VersionId), Option<Record>>;

/// All log entries of one version.
struct VersionGroup<'a> {
    /// The version's log entries, each as the drive's slot, the LSN and the record.
    shown: Vec<(usize, Lsn, &'a EncodedRecord)>,
    /// The lowest index of the version's entries in any drive's page. Versions are delivered in this order.
    rank: usize,
}

/// Merges pages from the drives' logs into one page of the change feed. `is_past` tells whether the reader has already
/// received a given state of a version. `decided` has the outcomes of the changes that an earlier merge of the same
/// pages left undecided.
pub fn merge(
    tails: &[DriveTail],
    write_quorum: usize,
    limit: usize,
    is_past: &dyn Fn(&Version) -> bool,
    decided: &Decisions,
) -> MergedFeed {
    let mut groups: BTreeMap<(&str, VersionId), VersionGroup<'_>> = BTreeMap::new();
    for tail in tails {
        for (rank, logged) in tail.entries.iter().enumerate() {
            let key = (logged.record.key(), logged.record.id());
            let group = groups.entry(key).or_insert_with(|| VersionGroup { shown: Vec::new(), rank });
            group.rank = group.rank.min(rank);
            group.shown.push((tail.slot, logged.lsn, &logged.record));
        }
    }
    let mut order: Vec<_> = groups.iter().collect();
    order.sort_by_key(|(key, group)| (group.rank, *key));
    let (mut merged, mut held_back) = (MergedFeed::default(), std::collections::BTreeSet::new());
    for (key, group) in order {
        let verdict = match decided.get(&(key.0.to_owned(), key.1)) {
            Some(Some(record)) => VersionFinding::Show(group.event(record.clone().into())),
            Some(None) => VersionFinding::Pass,
            None => group.decide_delivery(write_quorum, is_past),
        };
        match verdict {
            VersionFinding::Pass => {}
            VersionFinding::Show(settled) if merged.settled.len() < limit => merged.settled.push(settled),
            VersionFinding::Show(_) => drop(held_back.insert(*key)),
            VersionFinding::Undecided(begun) => {
                held_back.insert(*key);
                let slots = group.shown.iter().map(|(slot, _, _)| *slot).collect();
                merged.undecided.push(UndecidedChange { key: key.0.to_owned(), version: key.1, begun, slots });
            }
        }
    }
    for tail in tails {
        let is_held = |logged: &&Logged| held_back.contains(&(logged.record.key(), logged.record.id()));
        match tail.entries.iter().position(|logged| is_held(&logged)) {
            None => merged.places.push((tail.slot, tail.through)),
            Some(0) => {}
            Some(at) => merged.places.push((tail.slot, tail.entries[at - 1].lsn)),
        }
    }
    // A change that every drive logged after an undecided one is held back with it. Otherwise it would be delivered again and
    // again from the same position, until the undecided one is resolved.
    let places: BTreeMap<usize, Lsn> = merged.places.iter().copied().collect();
    let is_dealt_with = |(slot, lsn): &(usize, Lsn)| places.get(slot).is_some_and(|place| lsn <= place);
    merged.settled.retain(|s| s.seen.is_empty() || s.seen.iter().any(is_dealt_with));
    merged.settled.sort_by(|a, b| {
        let key = |s: &SettledChange| (s.event.version.max_hlc(), s.event.version.id);
        key(a).cmp(&key(b)).then_with(|| a.event.version.key.cmp(&b.event.version.key))
    });
    merged
}

enum VersionFinding {
    Show(SettledChange),
    Pass,
    Undecided(Hlc),
}

impl VersionGroup<'_> {
    fn decide_delivery(&self, write_quorum: usize, is_past: &dyn Fn(&Version) -> bool) -> VersionFinding {
        let record = self.newest_record();
        if is_past(&record.version) {
            return VersionFinding::Pass;
        }
        let votes = self.shown.iter().filter(|(_, _, r)| !r.is_staged());
        let holders = votes.filter(|(_, _, r)| r.ballot == record.ballot && is_alike(r, &record)).count();
        match holders >= write_quorum || self.is_known_committed(&record) {
            true => VersionFinding::Show(self.event(record)),
            // `pending_since` may be older than the change, if an earlier one waits for a consumer; the stamps show
            // its real age.
            false => {
                let waiting_since = Hlc::from_millis(record.pending_since);
                VersionFinding::Undecided(record.ballot.max(record.version.max_hlc()).max(waiting_since))
            }
        }
    }

    /// Whether the flags in the records prove that a write quorum has the version's creation, if any, and all later changes.
    fn is_known_committed(&self, record: &EncodedRecord) -> bool {
        let is_born = record.version.birth.is_some();
        if is_born && !record.acked {
            return false;
        }
        let rest = later_components(&record.version);
        let settled = |r: &EncodedRecord| r.settled && later_components(&r.version) == rest;
        record.id().is_null() || has_no_components(&rest) || self.shown.iter().any(|(_, _, r)| settled(r))
    }

    /// Merges the drives' records of the newest write attempt. Permanent deletes and Object Lock settings are taken from every
    /// attempt, but other components are not, because they may belong to an aborted one.
    fn newest_record(&self) -> EncodedRecord {
        // Among equal ballots, start from the acknowledged record, to which the others usually add nothing.
        let shown = self.shown.iter().map(|(_, _, r)| *r);
        let newest = shown.clone().max_by_key(|r| (r.ballot, r.acked, !r.is_staged())).expect("a group has an entry");
        let mut joined = newest.clone();
        for other in shown.filter(|r| r.ballot != newest.ballot || !is_alike(r, newest)) {
            let joined = joined.to_mut();
            if other.ballot == joined.ballot {
                merge::join(&mut joined.version, &other.version);
                joined.acked |= other.acked;
            } else if !joined.id().is_null() {
                joined.version.purges.join(&other.version.purges);
                joined.version.later_guards.join(&other.version.later_guards);
            }
        }
        joined
    }

    fn event(&self, record: EncodedRecord) -> SettledChange {
        let same = self.shown.iter().filter(|(_, _, r)| is_alike(r, &record));
        let seen = same.map(|(slot, lsn, _)| (*slot, *lsn)).collect();
        // Drives may have got the change at different times; lag is counted from the first.
        let pending_since = self.shown.iter().map(|(_, _, r)| r.pending_since).min().unwrap_or(record.pending_since);
        let version = record.version.clone();
        let traceparent = record.traceparent.clone();
        SettledChange { event: FeedEvent { version, pending_since, traceparent }, record, seen }
    }
}

/// Whether two drives hold the same state; usually they share one record in memory.
pub fn is_alike(a: &EncodedRecord, b: &EncodedRecord) -> bool {
    a.is_shared_with(b) || a.version == b.version
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use storage_model::record::BucketId;
    use storage_model::version::{Birth, Order, Origin, Stamp, VersionKind};

    /// A change of key `n`. Each has another state, because its purge has the stamp `n`.
    fn record(n: u64, acked: bool) -> Record {
        let mut version = Version::blank(&format!("key-{n}"), VersionId::from_bytes([7; 16]));
        version.purges = Stamp::new(Hlc::from_millis(n), Origin::new("a")).into();
        let mut record = Record::new(BucketId::SYSTEM, version, Hlc::from_millis(n));
        (record.acked, record.settled) = (acked, acked);
        record
    }
    fn tail(slot: usize, shown: &[(Lsn, u64, bool)]) -> DriveTail {
        let entries = shown
            .iter()
            .map(|(lsn, n, acked)| Logged { lsn: *lsn, record: record(*n, *acked).into() })
            .collect::<Vec<_>>();
        DriveTail { slot, through: entries.last().map_or(0, |e: &Logged| e.lsn), entries }
    }
    fn keys(merged: &MergedFeed) -> Vec<&str> {
        merged.settled.iter().map(|s| s.event.version.key.as_str()).collect()
    }
    const NEW: &dyn Fn(&Version) -> bool = &|_| false;

    #[test]
    fn a_change_below_a_write_quorum_holds_back_every_drive_that_shows_it() {
        let tails = [
            tail(0, &[(3, 1, false), (4, 2, false), (9, 3, false)]),
            tail(1, &[(5, 1, false), (8, 3, false)]),
            tail(2, &[(1, 3, false), (2, 1, false)]),
        ];
        let merged = merge(&tails, 3, 10, NEW, &Decisions::new());
        assert_eq!(keys(&merged), ["key-1", "key-3"]);
        assert_eq!(merged.undecided.len(), 1);
        assert_eq!(merged.places, [(0, 3), (1, 8), (2, 2)], "drive 0 stays before key-2");
        let undecided = ("key-2".to_owned(), VersionId::from_bytes([7; 16]));
        let aborted = merge(&tails, 3, 10, NEW, &Decisions::from([(undecided.clone(), None)]));
        assert_eq!((keys(&aborted), aborted.places[0]), (vec!["key-1", "key-3"], (0, 9)));
        let committed = merge(&tails, 3, 10, NEW, &Decisions::from([(undecided, Some(record(2, true)))]));
        assert_eq!(keys(&committed), ["key-1", "key-2", "key-3"]);
    }

    #[test]
    fn what_stands_behind_an_undecided_change_everywhere_waits_with_it() {
        let behind = [tail(0, &[(1, 1, false), (2, 2, true)]), tail(1, &[(1, 1, false), (2, 2, true)])];
        let merged = merge(&behind, 3, 10, NEW, &Decisions::new());
        assert!(merged.settled.is_empty() && merged.places.is_empty(), "it would be shown again: {merged:?}");
        let decided = Decisions::from([(("key-1".to_owned(), VersionId::from_bytes([7; 16])), None)]);
        assert_eq!(keys(&merge(&behind, 3, 10, NEW, &decided)), ["key-2"]);
        let elsewhere = [behind[0].clone(), behind[1].clone(), tail(2, &[(1, 2, true)])];
        let merged = merge(&elsewhere, 3, 10, NEW, &Decisions::new());
        assert_eq!((keys(&merged), merged.places.clone()), (vec!["key-2"], vec![(2, 1)]));
    }

    #[test]
    fn one_drive_with_the_flag_is_enough() {
        let merged = merge(&[tail(4, &[(7, 1, true)])], 5, 10, NEW, &Decisions::new());
        assert_eq!((keys(&merged), merged.places.clone()), (vec!["key-1"], vec![(4, 7)]));
    }

    #[test]
    fn the_flag_of_a_birth_says_nothing_of_a_purge_that_joined_it() {
        let born = Birth::blank(
            Order { hlc: Hlc::from_millis(1), origin: Origin::new("a"), version_id: VersionId::from_bytes([7; 16]) },
            VersionKind::Object,
        );
        let mut shown = Record { ballot: Hlc::from_millis(1), pending_since: 1, ..record(9, true) };
        shown.version.birth = Some(born);
        let shows = |settled| {
            let entries = vec![Logged { lsn: 7, record: Record { settled, ..shown.clone() }.into() }];
            merge(&[DriveTail { slot: 4, through: 7, entries }], 5, 10, NEW, &Decisions::new())
        };
        assert_eq!(keys(&shows(true)), ["key-9"]);
        let undecided = shows(false);
        assert!(undecided.settled.is_empty() && undecided.places.is_empty());
        assert_eq!(undecided.undecided[0].begun, Hlc::from_millis(9), "as old as the purge, not as the version");
    }

    #[test]
    fn what_was_shown_before_is_passed_in_silence() {
        let merged = merge(&[tail(0, &[(7, 1, false)])], 5, 10, &|_| true, &Decisions::new());
        assert!(merged.settled.is_empty() && merged.undecided.is_empty());
        assert_eq!(merged.places, [(0, 7)]);
    }

    #[test]
    fn the_limit_holds_and_loses_nothing() {
        let tails = [tail(0, &[(1, 1, true), (2, 2, true)]), tail(1, &[(1, 2, true), (2, 1, true)])];
        let merged = merge(&tails, 2, 1, NEW, &Decisions::new());
        assert_eq!((keys(&merged), merged.places.clone()), (vec!["key-1"], vec![(0, 1)]));
    }

    proptest! {
        /// Drives log acked changes in different orders and miss some of them. A reader with any limit and any page
        /// size still sees all of them, even if some drives are offline in each round.
        #[test]
        fn no_acked_change_is_skipped(
            order in prop::collection::vec(prop::sample::subsequence((0u64..24).collect::<Vec<_>>(), 14..24), 5),
            shuffle in any::<u64>(), limit in 1usize..6, page in 1usize..6, away in prop::collection::vec(0usize..5, 0..40),
        ) {
            let logs: Vec<Vec<u64>> = order.iter().enumerate().map(|(slot, log)| {
                let mut log = log.clone();
                log.sort_by_key(|n| (n / 4, n.wrapping_mul(shuffle | 1).rotate_left(slot as u32 * 9)));
                log
            }).collect();
            let holders = |n: u64| logs.iter().filter(|l| l.contains(&n)).count();
            let acked: BTreeSet<u64> = (0..24).filter(|n| holders(*n) >= 3).collect();
            let mut places = [0u64; 5];
            let mut seen = BTreeSet::new();
            for round in 0..400 {
                let is_away = |slot| away.get(round) == Some(&slot);
                let tails: Vec<DriveTail> = (0..5).filter(|s| !is_away(*s)).map(|slot| {
                    let from = places[slot] as usize;
                    let shown: Vec<_> = logs[slot].iter().enumerate().skip(from).take(page)
                        .map(|(at, n)| (at as u64 + 1, *n, acked.contains(n))).collect();
                    DriveTail { through: shown.last().map_or(places[slot], |s| s.0), ..tail(slot, &shown) }
                }).collect();
                // Attempts without a write quorum are aborted when they are resolved.
                let first = merge(&tails, 3, limit, NEW, &Decisions::new());
                let decided = first.undecided.iter().map(|u| ((u.key.clone(), u.version), None)).collect();
                let merged = merge(&tails, 3, limit, NEW, &decided);
                prop_assert!(merged.settled.len() <= limit);
                seen.extend(merged.settled.iter().map(|s| s.event.version.max_hlc().millis()));
                for (slot, place) in merged.places {
                    prop_assert!(place >= places[slot]);
                    places[slot] = place;
                }
            }
            prop_assert_eq!(seen, acked);
            prop_assert!((0..5).all(|s| places[s] as usize == logs[s].len()), "and comes to the end");
        }
    }
}
