//! Delivers the changes of each key in commit order, for readers of the drives' logs outside the store.
//!
//! A drive that was offline has a gap in its log, so a page from its log can reach further than the pages from other
//! drives. A newer change of a key could then be delivered before an older one. However, a change that starts after
//! another was acknowledged has a higher HLC timestamp, and by then a write quorum has logged the older change. So a
//! change is safe to deliver once a read quorum of logs has been processed up to an entry that is at least as new: the
//! older change must have been among those entries.
use super::merge::{DriveTail, MergedFeed};
use std::collections::{BTreeMap, BTreeSet};
use storage_drive::Lsn;
use storage_model::record::Record;
use storage_model::version::{Hlc, Origin, VersionId};

/// Describes where the drives' logs ended when they were read.
#[derive(Clone, Copy, Debug)]
pub struct Reach<'a> {
    /// The last LSN of each slot.
    pub heads: &'a [Lsn],
    /// An HLC reading taken before `heads` was read.
    pub read_at: Hlc,
    /// The number of logs that had no new entries.
    pub silent: usize,
    pub read_quorum: usize,
    /// This store's origin (site ID). Timestamps from other origins say nothing about the order of this store's logs.
    pub origin: &'a Origin,
}

impl Reach<'_> {
    /// Returns the timestamp before which all changes have been processed, once the logs are processed up to `places`.
    pub fn through(&self, tails: &[DriveTail], places: &BTreeMap<usize, Lsn>) -> Hlc {
        let end = |tail: &DriveTail| {
            let place = places.get(&tail.slot).copied().unwrap_or(0);
            if self.heads.get(tail.slot).is_some_and(|head| place >= *head) {
                return self.read_at;
            }
            let passed = tail.entries.iter().take_while(|entry| entry.lsn <= place);
            passed.map(|entry| last_local_write(&entry.record, self.origin)).max().unwrap_or(Hlc::ZERO)
        };
        let mut ends: Vec<Hlc> = tails.iter().map(end).chain((0..self.silent).map(|_| self.read_at)).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        self.read_quorum.checked_sub(1).and_then(|last| ends.get(last)).copied().unwrap_or(Hlc::ZERO)
    }
}

/// Returns the latest HLC timestamp at which this store wrote any part of a record.
fn last_local_write(record: &Record, origin: &Origin) -> Hlc {
    let version = &record.version;
    let tags = version.tags.as_ref().map(|tags| &tags.stamp);
    let access = version.access.as_ref().map(|list| &list.stamp);
    let purges = version.purges.iter().map(|(_, stamp)| stamp);
    let own = tags.into_iter().chain(access).chain(purges).filter(|stamp| stamp.origin == *origin);
    own.map(|stamp| stamp.hlc).max().unwrap_or(Hlc::ZERO).max(record.ballot)
}

/// Removes from `merged` the changes that could overtake an older change of the same key, and moves the log positions
/// in `merged` back to before them. `merged` must have been built without a limit, because a limit could have cut off
/// newer changes.
pub fn keep(merged: &mut MergedFeed, tails: &[DriveTail], reach: &Reach<'_>) {
    while hold_back(merged, tails, reach.through(tails, &merged.places.iter().copied().collect()), reach.origin) {}
}

/// Removes from `merged` the changes after the time `through`, and moves its log positions back to before them. Returns whether
/// there were any.
pub fn hold_back(merged: &mut MergedFeed, tails: &[DriveTail], through: Hlc, origin: &Origin) -> bool {
    let mut places: BTreeMap<usize, Lsn> = merged.places.iter().copied().collect();
    let early = merged.settled.iter().filter(|settled| last_local_write(&settled.record, origin) > through);
    let early: BTreeSet<(String, VersionId)> =
        early.map(|settled| (settled.record.key().to_owned(), settled.record.id())).collect();
    if early.is_empty() {
        return false;
    }
    let is_early = |record: &Record| early.contains(&(record.key().to_owned(), record.id()));
    merged.settled.retain(|settled| !is_early(&settled.record));
    for tail in tails {
        match tail.entries.iter().position(|entry| is_early(&entry.record)) {
            None => {}
            Some(0) => drop(places.remove(&tail.slot)),
            Some(at) => {
                places.entry(tail.slot).and_modify(|place| *place = (*place).min(tail.entries[at - 1].lsn));
            }
        }
    }
    // As in the merge, a change that lies beyond the new position in every log is delivered later.
    let is_passed = |(slot, lsn): &(usize, Lsn)| places.get(slot).is_some_and(|place| lsn <= place);
    merged.settled.retain(|settled| settled.seen.is_empty() || settled.seen.iter().any(is_passed));
    merged.places = places.into_iter().collect();
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::merge::{Decisions, merge};
    use proptest::prelude::*;
    use storage_drive::Logged;
    use storage_model::record::BucketId;
    use storage_model::version::{Birth, Order, Version, VersionKind};

    /// Write number `n`, of one of three keys; each is answered before the next one begins.
    fn record(n: u64) -> Record {
        let id = VersionId::from_bytes(u128::from(n).to_be_bytes());
        let order = Order { hlc: Hlc::from_millis(n), origin: Origin::new("a"), version_id: id };
        let mut version = Version::blank(&format!("key-{}", n % 3), id);
        version.birth = Some(Birth::blank(order, VersionKind::Object));
        Record { acked: true, ..Record::new(BucketId::SYSTEM, version, Hlc::from_millis(n)) }
    }

    proptest! {
        /// Drives were away for a while each, and pages are short: nothing is lost, and each key comes in order.
        #[test]
        fn each_key_comes_in_order_over_gaps_and_pages(
            gaps in prop::collection::vec((0u64..40, 0u64..30), 4), page in 1usize..8,
        ) {
            // A write needs 3 of 4 drives; one that was away when another is gets the rest later, as healing does.
            let mut logs: Vec<Vec<u64>> = vec![Vec::new(); 4];
            let mut late: Vec<Vec<u64>> = vec![Vec::new(); 4];
            for n in 1..=40 {
                let away = (0..4).find(|slot| (gaps[*slot].0..gaps[*slot].0 + gaps[*slot].1).contains(&n));
                (0..4).for_each(|slot| if away == Some(slot) { late[slot].push(n) } else { logs[slot].push(n) });
            }
            logs.iter_mut().zip(late).for_each(|(log, late)| log.extend(late));
            let (mut places, mut seen) = ([0u64; 4], Vec::new());
            let heads: Vec<Lsn> = logs.iter().map(|log| log.len() as Lsn).collect();
            let origin = Origin::new("a");
            for _ in 0..300 {
                let tails: Vec<DriveTail> = (0..4).map(|slot| {
                    let entries: Vec<Logged> = logs[slot].iter().enumerate().skip(places[slot] as usize).take(page)
                        .map(|(at, n)| Logged { lsn: at as u64 + 1, record: record(*n).into() }).collect();
                    DriveTail { slot, through: entries.last().map_or(places[slot], |e| e.lsn), entries }
                }).collect();
                let shown: BTreeSet<u64> = seen.iter().copied().collect();
                let is_past = |version: &Version| shown.contains(&version.max_hlc().millis());
                let mut merged = merge(&tails, 3, usize::MAX, &is_past, &Decisions::new());
                let reach = Reach { heads: &heads, read_at: Hlc::from_millis(50), silent: 0, read_quorum: 2, origin: &origin };
                keep(&mut merged, &tails, &reach);
                seen.extend(merged.settled.iter().map(|s| s.event.version.max_hlc().millis()));
                merged.places.iter().for_each(|(slot, lsn)| places[*slot] = (*lsn).max(places[*slot]));
            }
            for key in 0..3 {
                let of_key: Vec<u64> = seen.iter().copied().filter(|n| n % 3 == key).collect();
                prop_assert!(of_key.is_sorted(), "key {key}: {of_key:?}");
            }
            prop_assert_eq!(seen.iter().copied().collect::<BTreeSet<_>>(), (1..=40).collect::<BTreeSet<_>>());
            prop_assert!((0..4).all(|slot| places[slot] == heads[slot]), "and comes to the end: {places:?}");
        }
    }
}
