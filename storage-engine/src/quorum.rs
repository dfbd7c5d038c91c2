//! The commit protocol, a Paxos-style quorum protocol per key. It defines when a write is committed and what a read may
//! return. It is a pure state machine, without I/O, clock or randomness.
//!
//! `participant` is the acceptor logic of a drive. `writer` and `reader` count the drives' replies, and `forget`
//! decides which tombstones can be garbage-collected. Comments refer to the numbered rules in
//! `storage-engine/README.md`.
pub mod forget;
pub mod participant;
pub mod reader;
pub mod writer;

/// Sizes of a set's quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Drives in the set.
    pub n: usize,
    /// Data shards.
    pub k: usize,
}

impl Quorum {
    /// Drives that must hold a record before it is acked: min(N, max(k+1, N/2+1)).
    pub const fn write(self) -> usize {
        let majority = self.n / 2 + 1;
        let wanted = if self.k + 1 > majority { self.k + 1 } else { majority };
        if wanted < self.n { wanted } else { self.n }
    }
    /// Replies that are sure to include every acked record: N-W+1. As many denials end an attempt.
    pub const fn read(self) -> usize {
        self.n - self.write() + 1
    }
}
