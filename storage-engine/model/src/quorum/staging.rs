//! Staging of new data that needs more drives than a write quorum (commit protocol rules 41 to 44).
//!
//! With 12 + 4 shards on four nodes, W is 12, but data only survives the loss of a node once all 16 drives have it. It is not
//! enough for the writer to wait for them: a reader or the next primary would commit an attempt that 12 drives hold, and free
//! the version that it replaces. So the writer first stores the shards with a *staged* record, which does not count as
//! a vote. Whoever finds a vote for an attempt therefore knows that its data is safe.
use super::SetQuorum;
use super::writer::Tally;
use crate::record::{Blob, Record};
use crate::version::Ballot;

/// The bit of [`Record::missing`] that marks a staged record. A drive clears it like the others, when it gets the record again.
pub const STAGED: u32 = 1 << 31;

impl Record {
    /// Whether the drive only keeps the attempt's shards, and has not accepted the attempt.
    pub fn is_staged(&self) -> bool {
        // In an erasure code with 32 shards, the `STAGED` bit marks a missing shard like the other bits.
        let is_spare_bit = || self.blobs.iter().all(|blob| u32::from(blob.k) + u32::from(blob.m) < u32::BITS);
        self.missing & STAGED != 0 && !self.acked && is_spare_bit()
    }
}

impl SetQuorum {
    /// Returns how many drives must stage these blobs when they are new, or `None` if a write quorum is enough for them.
    pub fn drives_to_stage(self, blobs: &[Blob]) -> Option<usize> {
        if !self.adapts_code() {
            return None;
        }
        blobs.iter().map(|blob| usize::from(blob.k) + self.spare_shards).max().filter(|drives| *drives > self.write)
    }

    /// Returns how many drives must hold an attempt with their shard before it may be copied to others (rules 22 and 38).
    pub(super) fn shards_to_copy(self, blobs: &[Blob]) -> usize {
        if blobs.is_empty() {
            1
        } else if self.drives_to_stage(blobs).is_some() {
            // The shards were safe before the first vote. Drives may have them without this record, as parts of an upload.
            0
        } else {
            self.data_shards_for(self.write)
        }
    }
}

/// What a writer does after it has asked the drives to stage an attempt. In every case but the first, it aborts the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterStaging {
    /// Ask the drives to accept the attempt.
    Accept,
    /// Stage the same data under a higher ballot.
    Retry,
    /// Encode the data with more parity.
    Recode,
    /// Fail, because there is no write quorum.
    Fail,
}

impl AfterStaging {
    /// Decides from the drives' replies, of which `needed` had to succeed.
    pub fn of(tally: &Tally, quorum: SetQuorum, needed: usize) -> AfterStaging {
        if tally.holders() >= needed {
            AfterStaging::Accept
        } else if tally.denials() > 0 || tally.max() > Ballot::ZERO {
            AfterStaging::Retry
        } else if tally.holders() >= quorum.write() {
            AfterStaging::Recode
        } else {
            AfterStaging::Fail
        }
    }
}
