//! Tells whether the primary's caches may have missed a system object that it adopts (commit protocol rules 39 and 54). Pure.
//!
//! Reads of 2R - 1 drives meet every attempt that can be adopted, so only the *narrow* ones are recorded here.
use std::collections::BTreeMap;
use storage_model::version::Ballot;

/// The narrow reads and the adoptions of system objects in one set and term. Drives are bitmasks of slots.
#[derive(Default)]
pub(super) struct SystemReads {
    /// The drives that have answered any narrow read.
    answered: u64,
    /// By attempt, its holders before its adoption began. The inserts of an adoption that has failed may still arrive.
    adopting: BTreeMap<Ballot, u64>,
    /// The holders of each attempt whose adoption has ended, from before it began, in the order in which the adoptions
    /// ended.
    adopted: Vec<u64>,
    has_missed_attempt: bool,
}

/// The number of adoptions that had ended when a read began.
#[derive(Clone, Copy)]
pub(super) struct ReadBegun(usize);

impl SystemReads {
    pub(super) fn begin_read(&self) -> ReadBegun {
        ReadBegun(self.adopted.len())
    }

    /// Records a narrow read that the drives in `answered` have answered.
    pub(super) fn end_read(&mut self, begun: ReadBegun, answered: u64) {
        self.answered |= answered;
        let mut overlapping = self.adopting.values().chain(&self.adopted[begun.0..]);
        self.has_missed_attempt |= overlapping.any(|holders| holders & answered == 0);
    }

    /// Records that an attempt is about to be copied from its `holders`. Every read had `read_quorum` answers.
    pub(super) fn begin_adoption(&mut self, attempt: Ballot, holders: u64, read_quorum: usize) {
        let holders = *self.adopting.entry(attempt).or_insert(holders);
        self.has_missed_attempt |= (self.answered & !holders).count_ones() as usize >= read_quorum;
    }

    /// Records that a write quorum holds an adopted attempt.
    pub(super) fn end_adoption(&mut self, attempt: Ballot) {
        self.adopted.extend(self.adopting.remove(&attempt));
    }

    /// Whether a read may have missed an attempt that was adopted.
    pub(super) fn has_missed_attempt(&self) -> bool {
        self.has_missed_attempt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTEMPT: Ballot = Ballot::from_millis(1);

    fn read(reads: &mut SystemReads, answered: u64) {
        reads.end_read(reads.begin_read(), answered);
    }

    #[test]
    fn an_adoption_only_outdates_the_caches_if_an_earlier_read_lacked_its_holders() {
        for (answered, has_missed) in [(0b011, false), (0b110, true)] {
            let mut reads = SystemReads::default();
            read(&mut reads, answered);
            reads.begin_adoption(ATTEMPT, 0b001, 2);
            assert_eq!(reads.has_missed_attempt(), has_missed);
        }
    }

    #[test]
    fn a_read_can_miss_an_attempt_until_its_adoption_has_ended() {
        let mut reads = SystemReads::default();
        let overlapping = reads.begin_read();
        reads.begin_adoption(ATTEMPT, 0b001, 2);
        reads.end_adoption(ATTEMPT);
        read(&mut reads, 0b110);
        assert!(!reads.has_missed_attempt());
        reads.end_read(overlapping, 0b110);
        assert!(reads.has_missed_attempt());
    }
}
