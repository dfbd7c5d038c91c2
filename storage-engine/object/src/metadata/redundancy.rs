//! [`Redundancy`]: how many more drives may fail before an acknowledged version is lost.
//!
//! A version survives as long as k drives hold its record and an intact shard. The number is therefore the count of
//! the drives that are known to hold everything, minus k, and is lower if a listed version has damaged shards on those
//! drives. It is a lower bound: two drives that missed different writes are both left out, and data that was written with
//! more parity while drives were down survives more.
use super::damage::{Damage, DamageCounts, DamageList};
use crate::pool::{SetId, Sets};
use crate::set::ErasureSet;
use crate::set::misses::Lag;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::DriveSlot;
use storage_drive::interface::{Drive, DriveMirror};
use storage_drive::planted::{self, Planted};
use storage_model::quorum::SetQuorum;
pub use storage_protocol::health::Redundancy;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Writes younger than this need not be on every drive yet. It gives the healer time to copy a missed write, so that the
/// number does not flap under load.
const RECENT_WRITES: Duration = Duration::from_secs(10);
/// How long a report waits for the check of a drive's directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known about the content of one drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Complete,
    Offline,
    Removed,
    Unanswered,
    Rebuilding,
    Behind,
    Unchecked,
}

/// The words for one and for several drives, for each reason why a drive does not count.
const REASONS: [(Content, &str, &str); 6] = [
    (Content::Offline, "is offline", "are offline"),
    (Content::Removed, "is no longer in its directory", "are no longer in their directories"),
    (Content::Unanswered, "did not answer in time", "did not answer in time"),
    (Content::Rebuilding, "is being rebuilt", "are being rebuilt"),
    (Content::Behind, "may lack some writes", "may lack some writes"),
    (Content::Unchecked, "has not been compared with the others yet", "have not been compared with the others yet"),
];

/// The facts about one erasure set from which its redundancy is computed.
struct Evidence {
    /// The number of the drive in slot 0.
    first_drive: usize,
    quorum: SetQuorum,
    /// What is known about each drive's content, indexed by slot.
    drives: Vec<Content>,
    /// `None` if the list of damaged versions has not been read yet.
    damage: Option<DamageCounts>,
    has_overdue_write: bool,
}

fn drive_content(drive: &dyn Drive, lag: impl FnOnce() -> Lag, recent: Duration) -> Content {
    let status = drive.health();
    if drive.incarnation().is_none() && status.healing.is_some() {
        return Content::Rebuilding;
    }
    if status.offline.is_some() {
        return Content::Offline;
    }
    // The lag is read last, because it is reset before another drive enters the slot.
    match lag() {
        Lag::None => Content::Complete,
        Lag::Since(since) if since.elapsed() < recent => Content::Complete,
        Lag::Since(_) => Content::Behind,
        Lag::Unknown => Content::Unchecked,
    }
}

fn assess(evidence: &Evidence) -> Redundancy {
    let Evidence { first_drive, quorum, drives, damage, has_overdue_write } = evidence;
    let slots = |wanted: Content| (0..drives.len()).filter(move |slot| drives[*slot] == wanted);
    let complete = slots(Content::Complete).fold(0u64, |bits, slot| bits | 1 << slot);
    let (mut holders, mut lost_versions, mut damaged_versions) = (complete.count_ones(), 0, 0);
    for (damage, count) in damage.iter().flatten() {
        match damage {
            Damage::Lost => lost_versions += count,
            Damage::Shards(damaged) => {
                holders = holders.min((complete & !damaged).count_ones());
                damaged_versions += count;
            }
        }
    }

    let mut reasons = Vec::new();
    let mut versions = |count: u64, one: &str, several: &str| match count {
        0 => {}
        1 => reasons.push(format!("1 version {one}")),
        _ => reasons.push(format!("{count} versions {several}")),
    };
    versions(lost_versions, "is lost", "are lost");
    versions(damaged_versions, "has a damaged shard", "have damaged shards");
    for (content, one, several) in REASONS {
        match &slots(content).map(|slot| (first_drive + slot).to_string()).collect::<Vec<_>>()[..] {
            [] => {}
            [slot] => reasons.push(format!("drive {slot} {one}")),
            slots => reasons.push(format!("drives {} {several}", slots.join(", "))),
        }
    }
    if *has_overdue_write {
        reasons.push("some writes are still waiting for a drive".to_owned());
    }
    if damage.is_none() && reasons.is_empty() {
        reasons.push("the list of damaged versions has not been read yet".to_owned());
    }

    // A read needs records from R drives too, which only matters where the parity is more than half of the drives.
    let needed = quorum.k.max(quorum.read()) as u32;
    let tolerated_failures = match holders.checked_sub(needed) {
        _ if lost_versions > 0 => Some(0),
        _ if *has_overdue_write || damage.is_none() => None,
        spare => spare,
    };
    let reason = (!reasons.is_empty()).then(|| reasons.join("; "));
    Redundancy { tolerated_failures, parity: quorum.n as u32 - needed, lost_versions, damaged_versions, reason }
}

/// Combines the sets of a store. The weakest says how many drives may fail. If a set lacks redundancy, its parity is given, so that
/// the store is not reported as fully redundant.
fn worst(sets: &[Redundancy]) -> Redundancy {
    let mut reasons: Vec<&str> = sets.iter().filter_map(|set| set.reason.as_deref()).collect();
    reasons.dedup();
    let lost_versions = sets.iter().map(|set| set.lost_versions).sum();
    let tolerated_failures = sets.iter().map(|set| set.tolerated_failures).min().flatten();
    Redundancy {
        tolerated_failures: if lost_versions > 0 { Some(0) } else { tolerated_failures },
        parity: sets.iter().min_by_key(|set| (set.is_full(), set.tolerated_failures)).map_or(0, |set| set.parity),
        lost_versions,
        damaged_versions: sets.iter().map(|set| set.damaged_versions).sum(),
        reason: (!reasons.is_empty()).then(|| reasons.join("; ")),
    }
}

/// Checks on demand that the slots' directories still hold their drives. A drive notices by itself only after seconds.
#[derive(Default)]
pub struct Directories(parking_lot::Mutex<BTreeMap<SetId, Vec<CheckedSlot>>>);

type CheckedSlot = (Arc<DriveSlot>, Arc<Mutex<()>>);

impl Directories {
    /// Sets the slots of an erasure set. Only the first call has an effect.
    pub(crate) fn set(&self, set: SetId, slots: &[Arc<DriveSlot>]) {
        let mut sets = self.0.lock();
        sets.entry(set).or_insert_with(|| slots.iter().map(|slot| (slot.clone(), Arc::default())).collect());
    }

    /// Returns the slots of a set whose online drives are not known to be in place.
    async fn check(&self, set: SetId) -> Vec<(usize, Content)> {
        let slots = self.0.lock().get(&set).cloned().unwrap_or_default();
        let checks = slots.iter().map(async |(slot, checking)| {
            let incarnation = slot.incarnation().filter(|_| slot.health().offline.is_none())?;
            let holds = async {
                // The lock keeps a hung disk from blocking more than one thread.
                let (checking, source) = (checking.clone().lock_owned().await, slot.storage().clone());
                spawn_blocking(move || (source.holds(Some(incarnation)), checking).0).await
            };
            match timeout(DIRECTORY_TIMEOUT, holds).await {
                Ok(Ok(true)) => None,
                Ok(Ok(false)) => Some((slot.slot(), Content::Removed)),
                Ok(Err(_)) | Err(_) => Some((slot.slot(), Content::Unanswered)),
            }
        });
        join_all(checks).await.into_iter().flatten().collect()
    }
}

/// Computes the redundancy of the store from the state of its drives and the known damage.
pub struct RedundancyMonitor {
    sets: Arc<Sets>,
    damage: Arc<DamageList>,
    pub(crate) directories: Directories,
}

impl RedundancyMonitor {
    pub(crate) fn new(sets: Arc<Sets>, damage: Arc<DamageList>) -> Self {
        RedundancyMonitor { sets, damage, directories: Default::default() }
    }

    /// Returns how safe the data is, from memory. A disk that was removed a moment ago may still count.
    pub fn current(&self) -> Redundancy {
        self.redundancy_apart_from(RECENT_WRITES)
    }

    /// Returns how safe the data is, apart from the writes of the last `recent`.
    pub fn redundancy_apart_from(&self, recent: Duration) -> Redundancy {
        self.combine_sets(self.sets.in_use().iter().map(|set| assess(&self.evidence(set, recent))).collect())
    }

    pub(crate) fn redundancy_of(&self, set: &ErasureSet) -> Redundancy {
        assess(&self.evidence(set, RECENT_WRITES))
    }

    fn combine_sets(&self, mut sets: Vec<Redundancy>) -> Redundancy {
        let parity = sets.iter().map(|set| set.parity).min().unwrap_or(0);
        let unknown = |why| Redundancy { reason: Some(why), parity, ..Redundancy::default() };
        sets.extend(self.sets.pools_problem().map(unknown));
        worst(&sets)
    }

    /// Returns how safe the data is, after checking that each drive's directory still holds the drive.
    pub async fn check_redundancy(&self) -> Redundancy {
        let checks = self.sets.in_use().into_iter().map(async |set| {
            let absent = self.directories.check(set.id).await;
            let mut evidence = self.evidence(&set, RECENT_WRITES);
            for (slot, content) in absent {
                evidence.drives[slot] = content;
            }
            assess(&evidence)
        });
        self.combine_sets(join_all(checks.collect::<Vec<_>>()).await)
    }

    fn evidence(&self, set: &ErasureSet, recent: Duration) -> Evidence {
        // Evidence moves from a write to the lag of a drive, and from there to the list. It is read in the same order.
        let has_overdue_write = set.misses.has_write_older_than(recent) && !planted::has(Planted::InFlightIgnored);
        let drives =
            set.drives.iter().map(|drive| drive_content(&**drive, || set.misses.lag(drive.slot()).lag, recent));
        Evidence {
            first_drive: set.drive_number(0),
            quorum: set.quorum,
            drives: drives.collect(),
            damage: self.damage.counts(set.id),
            has_overdue_write,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Content::*;
    use super::*;
    use storage_model::quorum::Quorum;

    fn evidence(absent: &[Content], damage: &[(Damage, u64)]) -> Evidence {
        let drives = absent.iter().copied().chain([Complete; 8]).take(8).collect();
        let damage = Some(damage.iter().copied().collect());
        Evidence { first_drive: 0, quorum: Quorum { n: 8, k: 4 }.into(), drives, damage, has_overdue_write: false }
    }

    fn verdict(evidence: &Evidence) -> (Option<u32>, String) {
        let redundancy = assess(evidence);
        assert_eq!(redundancy.is_full(), redundancy.reason.is_none(), "{redundancy:?}");
        (redundancy.tolerated_failures, redundancy.reason.unwrap_or_default())
    }

    #[test]
    fn only_drives_that_hold_everything_count() {
        assert_eq!(verdict(&evidence(&[], &[])), (Some(4), String::new()));
        assert_eq!(
            verdict(&evidence(&[Behind, Offline, Behind], &[])),
            (Some(1), "drive 1 is offline; drives 0, 2 may lack some writes".to_owned())
        );
        assert_eq!(verdict(&evidence(&[Rebuilding, Removed, Unanswered, Unchecked], &[])).0, Some(0));
        assert_eq!(verdict(&evidence(&[Unchecked; 5], &[])).0, None);
    }

    #[test]
    fn the_most_damaged_version_decides() {
        let damage = [(Damage::Shards(0b0110), 1), (Damage::Shards(0b1000), 7)];
        assert_eq!(verdict(&evidence(&[], &damage)), (Some(2), "8 versions have damaged shards".to_owned()));
        assert_eq!(verdict(&evidence(&[Complete, Offline], &damage)).0, Some(2), "drive 1 is subtracted once");
        assert_eq!(verdict(&evidence(&[Offline], &damage)).0, Some(1));
        assert_eq!(verdict(&evidence(&[], &[(Damage::Lost, 1)])), (Some(0), "1 version is lost".to_owned()));
    }

    #[test]
    fn an_unread_list_or_an_overdue_write_makes_it_unknown() {
        assert_eq!(verdict(&Evidence { damage: None, ..evidence(&[], &[]) }).0, None);
        assert_eq!(verdict(&Evidence { has_overdue_write: true, ..evidence(&[], &[]) }).0, None);
    }

    #[test]
    fn a_store_without_parity_is_not_full_while_a_version_is_lost() {
        let single = Evidence {
            first_drive: 0,
            quorum: Quorum { n: 1, k: 1 }.into(),
            drives: vec![Complete],
            ..evidence(&[], &[])
        };
        assert!(assess(&single).is_full());
        assert!(!assess(&Evidence { damage: Some([(Damage::Lost, 1)].into()), ..single }).is_full());
    }
}
