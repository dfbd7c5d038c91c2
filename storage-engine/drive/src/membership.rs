//! The membership state of a drive: whether it counts towards quorum, and how far it is in sync with the other drives.
//!
//! Each drive stores its own state in its superblock, together with the last known log positions of the others.
use super::Lsn;
use parking_lot::Mutex;
use std::sync::Arc;
use storage_model::version::Ballot;
use uuid::Uuid;

/// The incarnation (format ID) and a log position of each drive, indexed by slot.
pub type LogPlaces = Vec<(Uuid, Lsn)>;

/// The membership state of a drive: whether it votes, and how far it is in sync with the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Set while the drive is being rebuilt. The drive stores all writes, but only counts towards quorum for write
    /// attempts above this ballot. Those attempts began after the slot's previous drive was gone.
    pub joins_above: Option<Ballot>,
    /// The positions in all drives' logs up to which this drive is known to be in sync. `None` if that has not been
    /// checked.
    pub whole_through: Option<LogPlaces>,
    /// Set if the drive was rebuilt from the other drives.
    pub filled: Option<FilledLog>,
    /// The progress of scrubbing.
    pub scrub: ScrubPlace,
}

/// The progress of a drive's scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubPlace {
    /// The start of the current pass in Unix milliseconds, or 0 if none has started.
    pub begun_millis: u64,
    /// The LSN up to which the current pass has verified the log.
    pub reached: Lsn,
    /// The start of the last complete pass in Unix milliseconds, or 0 if there was none.
    pub whole_millis: u64,
}

/// Describes the initial part of a rebuilt drive's log, which was copied from the other drives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilledLog {
    /// The last LSN that the rebuild wrote. Up to this LSN, the log only repeats what the other drives had logged up to
    /// the positions in `others`.
    pub head: Lsn,
    pub others: LogPlaces,
}

/// The incarnation of the drive in each slot, and how far its log is synced.
///
/// All drives of a process share this and save it in their superblocks. The next startup can then detect a drive that
/// has lost the end of its log, or an old drive that was put back after being replaced.
#[derive(Clone, Debug, Default)]
pub struct Members(Arc<Mutex<LogPlaces>>);

impl Members {
    /// Creates the list from the positions saved in the superblocks.
    pub fn new(known: LogPlaces) -> Self {
        Members(Arc::new(Mutex::new(known)))
    }

    /// Records that the drive in `slot` has synced its log up to `head`.
    pub fn set(&self, slot: usize, incarnation: Uuid, head: Lsn) {
        let mut known = self.0.lock();
        if known.len() <= slot {
            known.resize(slot + 1, (Uuid::nil(), 0));
        }
        known[slot] = (incarnation, head);
    }

    /// Takes over the list of another process. Of two positions in the same log, the later one stays.
    pub fn learn(&self, newer: &LogPlaces) {
        let mut known = self.0.lock();
        *known = merge_members(vec![(1, newer), (0, &known)]);
    }

    /// Returns the current incarnation and synced position of each slot.
    pub fn read(&self) -> LogPlaces {
        self.0.lock().clone()
    }

    /// Returns how far the log of the drive with this slot and incarnation (format ID) was synced. Returns `None` if
    /// the slot is known to belong to a different incarnation.
    pub fn synced(&self, slot: usize, incarnation: Uuid) -> Option<Lsn> {
        match self.read().get(slot) {
            Some((known, lsn)) if *known == incarnation => Some(*lsn),
            Some((known, _)) if !known.is_nil() => None,
            _ => Some(0),
        }
    }
}

/// Combines member lists, each given with its epoch. For a slot whose drive was replaced, the latest epoch decides.
pub fn merge_members(mut lists: Vec<(u64, &LogPlaces)>) -> LogPlaces {
    lists.sort_by_key(|(epoch, _)| std::cmp::Reverse(*epoch));
    let mut known = LogPlaces::new();
    for (slot, (drive, lsn)) in lists.iter().flat_map(|(_, list)| list.iter().enumerate()) {
        if known.len() <= slot {
            known.resize(slot + 1, (Uuid::nil(), 0));
        }
        if known[slot].0.is_nil() {
            known[slot].0 = *drive;
        }
        if known[slot].0 == *drive {
            known[slot].1 = known[slot].1.max(*lsn);
        }
    }
    known
}
