//! Decides when a link writes to the journal (group commit). Only one write is outstanding at a time, so a slow journal
//! gets larger batches instead of a queue. A failed write is retried unchanged until it is durable.
use super::{Action, Checkpoint, Millis, Record};

/// The first pause before a failed journal write is retried. It doubles up to 5 s, so that a journal that recovers is
/// used within seconds.
const RETRY_MIN_MS: Millis = 100;
const RETRY_MAX_MS: Millis = 5_000;

/// Tracks a link's outstanding journal write, its retries, and the last checkpoint submitted.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    seq: u64,
    outstanding: Option<(u64, Record)>,
    failures: u32,
    again_at: Option<Millis>,
    /// The checkpoint of the last journal write that was requested.
    last: Checkpoint,
}

impl Recorder {
    /// Creates a recorder from the checkpoint that is stored in the journal.
    pub(super) fn new(checkpoint: Checkpoint) -> Self {
        Recorder { last: checkpoint, ..Recorder::default() }
    }
    pub(super) fn is_idle(&self) -> bool {
        self.outstanding.is_none()
    }
    /// Whether the last journal write failed. While it is failing, the link should not read new changes.
    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }
    /// Returns when the failed journal write is due to be retried, if there is one.
    pub(super) fn again_at(&self) -> Option<Millis> {
        self.again_at
    }
    /// Whether `checkpoint` differs from the last one submitted to the journal.
    pub(super) fn has_changed(&self, checkpoint: &Checkpoint) -> bool {
        let decisions = |c: &Checkpoint| (c.cursor.clone(), c.floor.clone(), c.reach.clone(), c.delete_hold);
        decisions(checkpoint) != decisions(&self.last)
    }

    /// Returns the action that writes `record` to the journal. Call it only when no other write is outstanding.
    pub(super) fn start_write(&mut self, record: Record) -> Action {
        debug_assert!(self.is_idle(), "only one journal write is outstanding at a time");
        self.seq += 1;
        self.last = record.checkpoint.clone();
        self.outstanding = Some((self.seq, record.clone()));
        Action::Record { seq: self.seq, record }
    }

    /// Returns the action that retries the failed journal write, if its backoff has elapsed.
    pub(super) fn retry_write(&mut self, now: Millis) -> Option<Action> {
        let (seq, record) = self.outstanding.as_ref()?;
        if self.again_at? > now {
            return None;
        }
        self.again_at = None;
        Some(Action::Record { seq: *seq, record: record.clone() })
    }

    /// Limits the wait before retrying a failed journal write to the maximum backoff, in case the clock was set back.
    pub(super) fn limit_waits(&mut self, now: Millis) {
        self.again_at = self.again_at.map(|at| at.min(now.saturating_add(RETRY_MAX_MS)));
    }

    pub(super) fn recorded(&mut self, seq: u64) {
        if self.outstanding.as_ref().is_some_and(|(ours, _)| *ours == seq) {
            self.outstanding = None;
            self.again_at = None;
            self.failures = 0;
        }
    }
    pub(super) fn failed(&mut self, now: Millis, seq: u64) {
        if self.outstanding.as_ref().is_some_and(|(ours, _)| *ours == seq) {
            let pause = RETRY_MIN_MS.saturating_mul(1 << self.failures.min(16)).min(RETRY_MAX_MS);
            self.failures = self.failures.saturating_add(1);
            self.again_at = Some(now.saturating_add(pause));
        }
    }
}
