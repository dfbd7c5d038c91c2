//! The membership state of a drive: whether it counts towards quorum, and how far it is in sync with the other drives.
//!
//! Each drive stores its own state in its superblock, together with the last known log positions of the others.
use super::Lsn;
use crate::version::Ballot;
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

/// By slot, the incarnation of a drive and a place in its log.
pub type LogPlaces = Vec<(Uuid, Lsn)>;

/// How much of the store a drive holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The drive is being filled. It takes writes, but nothing follows from what it lacks, except of attempts above this
    /// ballot: they began after the drive before it was gone.
    pub joins_above: Option<Ballot>,
    /// It holds everything that the logs contain up to these places; `None`: nobody has checked.
    pub whole_through: Option<LogPlaces>,
    /// It was filled from the other drives.
    pub filled: Option<FilledLog>,
    /// How far it was read again.
    pub scrub: ScrubPlace,
}

/// The former name of [`Membership`].
#[deprecated(note = "renamed to `Membership`")]
pub type Standing = Membership;

/// How far a drive was read again to find damage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubPlace {
    /// When the present pass began, in Unix milliseconds; 0: none did.
    pub begun_millis: u64,
    /// What its log has up to here was read in this pass.
    pub reached: Lsn,
    /// When the last whole pass began; 0: there was none.
    pub whole_millis: u64,
}

/// The beginning of a log that was copied from other drives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilledLog {
    /// Up to here the log repeats what the others have up to `others`.
    pub head: Lsn,
    pub others: LogPlaces,
}

/// Which drive is in each slot, and how far its log is synced. All drives of a process share it and write it into their
/// superblocks. So the next start notices a drive that lost the end of its log, or that was replaced and came back.
#[derive(Clone, Debug, Default)]
pub struct Members(Arc<Mutex<LogPlaces>>);

impl Members {
    /// What earlier superblocks say.
    pub fn new(known: LogPlaces) -> Self {
        Members(Arc::new(Mutex::new(known)))
    }

    /// The drive in this slot has synced its log up to `head`.
    pub fn set(&self, slot: usize, incarnation: Uuid, head: Lsn) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() <= slot {
            known.resize(slot + 1, (Uuid::nil(), 0));
        }
        known[slot] = (incarnation, head);
    }

    /// What is known now.
    pub fn read(&self) -> LogPlaces {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How far the log of this drive was synced; `None`: another drive is known in its slot.
    pub fn synced(&self, slot: usize, incarnation: Uuid) -> Option<Lsn> {
        match self.read().get(slot) {
            Some((known, lsn)) if *known == incarnation => Some(*lsn),
            Some((known, _)) if !known.is_nil() => None,
            _ => Some(0),
        }
    }
}
