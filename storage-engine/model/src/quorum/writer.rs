//! The writer side of the commit protocol (rules 10 to 12 and 15): how a coordinator counts the replies to a write.
//!
//! A [`Tally`] counts the replies to one request (accept, abort or join) that was sent to every drive in one epoch. It
//! never combines replies from different epochs and never counts a drive twice.
use super::SetQuorum;
use super::participant::{DriveReply, DriveVerdict};
use crate::version::Ballot;

/// The outcome of a quorum write, given the replies so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TallyState {
    /// The write is undecided, and further replies can decide it.
    Open,
    /// A write quorum has stored the write durably.
    Held,
    /// So many drives have permanently refused the write that it cannot reach a write quorum. A new attempt with a
    /// ballot above `max` may succeed.
    Denied { max: Ballot },
    /// The remaining replies can no longer decide the write, so its outcome is unknown.
    Unknown,
}

/// Counts the drives' replies to one write request.
#[derive(Clone, Copy, Debug)]
pub struct Tally {
    quorum: SetQuorum,
    epoch: u64,
    held: u64,
    /// A bitmask of the drives that store the write, and have replied that it is not flagged as committed.
    unflagged: u64,
    denied: u64,
    silent: u64,
    /// Whether a reply was `Gone`, `Tombstoned`, `Guarded` or from another epoch. The write then counts as neither
    /// committed nor denied (rule 11).
    broken: bool,
    /// Whether a drive has seen a newer epoch, in which the operation may start again.
    is_outdated: bool,
    max: Ballot,
}

impl Tally {
    /// Creates an empty tally for a request that was sent in `epoch`.
    pub fn new(quorum: impl Into<SetQuorum>, epoch: u64) -> Self {
        let quorum = quorum.into();
        Tally {
            quorum,
            epoch,
            held: 0,
            unflagged: 0,
            denied: 0,
            silent: 0,
            broken: false,
            is_outdated: false,
            max: Ballot::ZERO,
        }
    }

    /// Counts the reply of the drive in `slot`. `None` means that the drive failed to answer.
    pub fn reply(&mut self, slot: usize, reply: Option<&DriveReply>) -> TallyState {
        let voice = 1u64 << slot;
        let Some(reply) = reply else {
            self.silent |= voice;
            return self.progress();
        };
        match &reply.verdict {
            DriveVerdict::Epoch { .. } => (self.broken, self.is_outdated) = (true, true),
            _ if reply.epoch != self.epoch => self.broken = true,
            DriveVerdict::Ok | DriveVerdict::Held { acked: true } | DriveVerdict::State(_) => self.held |= voice,
            DriveVerdict::Held { acked: false } => {
                (self.held, self.unflagged) = (self.held | voice, self.unflagged | voice)
            }
            DriveVerdict::Stale { max } => {
                self.max = self.max.max(*max);
                self.deny(voice, reply.voting);
            }
            DriveVerdict::Aborted | DriveVerdict::Denied => self.deny(voice, reply.voting),
            DriveVerdict::Gone | DriveVerdict::Tombstoned | DriveVerdict::Guarded => self.broken = true,
        }
        self.progress()
    }

    fn deny(&mut self, voice: u64, voting: bool) {
        if voting {
            self.denied |= voice;
        } else {
            self.silent |= voice;
        }
    }

    /// Returns the outcome of the write, given the replies so far.
    pub fn progress(&self) -> TallyState {
        let count = |voices: u64| voices.count_ones() as usize;
        if count(self.held) >= self.quorum.write() {
            return TallyState::Held;
        }
        if self.broken {
            return TallyState::Unknown;
        }
        if count(self.denied) >= self.quorum.read() {
            return TallyState::Denied { max: self.max };
        }
        let open = self.quorum.n - count(self.held | self.denied | self.silent);
        let can_hold = count(self.held) + open >= self.quorum.write();
        let can_deny = count(self.denied) + open >= self.quorum.read();
        if can_hold || can_deny { TallyState::Open } else { TallyState::Unknown }
    }

    /// Whether the drive in `slot` refused the write. If the write commits anyway, the record must be sent to that
    /// drive with an `Insert` request.
    pub fn refused(&self, slot: usize) -> bool {
        self.denied & (1 << slot) != 0
    }
    /// Returns the number of drives that have stored the write.
    pub fn holders(&self) -> usize {
        self.held.count_ones() as usize
    }
    /// Returns the number of voting drives that have permanently refused the write.
    pub fn denials(&self) -> usize {
        self.denied.count_ones() as usize
    }
    /// Returns a bitmask of the drives that are not known to have stored the write.
    pub fn lacking(&self) -> u64 {
        !self.held & ((1 << self.quorum.n) - 1)
    }
    /// Returns a bitmask of the drives that have neither stored nor refused the write, nor failed.
    pub fn unanswered(&self) -> u64 {
        self.lacking() & !(self.denied | self.silent)
    }
    /// Returns a bitmask of the drives that stored the write but have not flagged it as committed.
    pub fn unflagged(&self) -> u64 {
        self.unflagged
    }
    /// Whether some drive refused the write because a newer epoch has begun.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }
    /// Whether a reply has ended the write with an unknown outcome, however many drives store it (rule 11).
    pub fn is_broken(&self) -> bool {
        self.broken
    }
    /// Returns the highest ballot that a drive reported when refusing the write. A retry must use a higher one.
    pub fn max(&self) -> Ballot {
        self.max
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Quorum;
    use uuid::Uuid;

    /// Rules 10 and 11, over every sequence of replies that three or four drives can give.
    #[test]
    fn only_holds_and_denials_of_voting_drives_decide() {
        let stale = DriveVerdict::Stale { max: Ballot::ZERO };
        let answers = [DriveVerdict::Ok, stale, DriveVerdict::Denied, DriveVerdict::Gone];
        let reply = |verdict: &DriveVerdict, voting| {
            Some(DriveReply { incarnation: Uuid::nil(), epoch: 1, voting, verdict: verdict.clone() })
        };
        let replies: Vec<_> = answers.iter().flat_map(|a| [reply(a, true), reply(a, false)]).chain([None]).collect();
        for quorum in [Quorum { n: 3, k: 1 }, Quorum { n: 4, k: 2 }] {
            for world in 0..replies.len().pow(quorum.n as u32) {
                let given = (0..quorum.n).map(|slot| &replies[world / replies.len().pow(slot as u32) % replies.len()]);
                let mut tally = Tally::new(quorum, 1);
                let (mut held, mut denied, mut is_broken) = (0, 0, false);
                for (slot, reply) in given.enumerate() {
                    let state = tally.reply(slot, reply.as_ref());
                    match reply.as_ref().map(|r| (&r.verdict, r.voting)) {
                        Some((DriveVerdict::Ok, _)) => held += 1,
                        Some((DriveVerdict::Gone, _)) => is_broken = true,
                        Some((_, true)) => denied += 1,
                        Some((_, false)) | None => {}
                    }
                    let is_held = held >= quorum.write();
                    assert_eq!(state == TallyState::Held, is_held, "{quorum:?}, world {world}");
                    let is_denied = !is_held && !is_broken && denied >= quorum.read();
                    assert_eq!(matches!(state, TallyState::Denied { .. }), is_denied, "{quorum:?}, world {world}");
                }
            }
        }
    }
}
