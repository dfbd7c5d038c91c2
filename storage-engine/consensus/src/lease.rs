//! The leader's lease, readable without a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use tokio::time::Instant;

pub(crate) struct Lease {
    origin: Instant,
    term: AtomicU64,
    /// The end of the lease, counted from `origin`.
    end_micros: AtomicU64,
    /// The highest term whose lease has ended permanently. A late renewal cannot undo that.
    revoked_term: AtomicU64,
}

impl Lease {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now(), term: 0.into(), end_micros: 0.into(), revoked_term: 0.into() }
    }

    pub(crate) fn renew(&self, term: u64, end: Instant) {
        self.end_micros.store(self.micros(end), SeqCst);
        self.term.store(term, SeqCst);
    }

    /// Ends the leases of `term` and all earlier terms.
    pub(crate) fn revoke(&self, term: u64) {
        self.revoked_term.fetch_max(term, SeqCst);
    }

    pub(crate) fn is_held(&self, term: u64) -> bool {
        // Revocation is checked last: if the end already belongs to a later term, then `term` has been revoked.
        self.term.load(SeqCst) == term
            && self.end_micros.load(SeqCst) > self.micros(Instant::now())
            && self.revoked_term.load(SeqCst) < term
    }

    fn micros(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.origin).as_micros() as u64
    }
}
