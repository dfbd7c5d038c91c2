//! What is recorded about one worker, and the status that follows from it. The caller passes the time in.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two warnings of one worker, so that one that keeps failing and recovering cannot flood the log.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// How long a pass may run without new progress before it is listed as stalled. Every request that a pass makes times out
/// well before that.
pub(super) const STALLED_AFTER: Duration = Duration::from_mins(10);
/// The longest error message that is kept. It has space for an object key of the maximum length.
pub(super) const ERROR_BYTES_MAX: usize = 2048;

crate::word_enum! {
    /// What a worker is doing.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum WorkerState {
        /// The worker has not completed a pass yet, or its last pass was postponed.
        Waiting = "waiting",
        /// A pass is running.
        Busy = "busy",
        /// The last pass succeeded.
        Idle = "idle",
        /// The last pass failed, or the running pass has had an error.
        Failing = "failing",
        /// The worker had a single task and has completed it.
        Done = "done",
        /// The worker's loop has ended, was cancelled or has panicked.
        Stopped = "stopped",
        /// A pass is running, but has reported no new progress for 10 minutes. It hangs, or has a very long step.
        Stalled = "stalled",
        /// A state that a newer release reported.
        #[serde(other)]
        Unknown = "unknown",
    }
    /// Returns the name of the state, as it appears in JSON.
    pub fn name;
}

/// A snapshot of one worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerStatus {
    pub name: String,
    pub state: WorkerState,
    /// How far the worker is, or what it is waiting for.
    pub progress: Option<String>,
    /// How long the current pass has been running; absent between passes.
    pub busy_millis: Option<u64>,
    /// The number of passes that have succeeded or failed.
    pub passes: u64,
    /// When the last pass succeeded or failed, in Unix milliseconds.
    pub last_pass_at: Option<u64>,
    /// When a pass last succeeded, in Unix milliseconds.
    pub last_success_at: Option<u64>,
    /// The number of passes that have failed since the last success.
    pub consecutive_failures: u64,
    /// The most recent error. It is kept after the worker has recovered.
    pub last_error: Option<WorkerError>,
}

/// An error of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkerError {
    /// The error message. It may contain object keys and text from other services.
    pub message: String,
    /// When the error occurred, in Unix milliseconds.
    pub at: u64,
}

/// How a worker ended.
#[derive(Clone, Copy)]
pub(super) enum End {
    Done,
    Stopped,
}

/// The result of a pass. A pass has the highest result that was reported for it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Succeeded,
    Postponed,
    Failed,
}

struct RunningPass {
    since: Instant,
    /// When the pass began, or last changed its progress.
    advanced_at: Instant,
    outcome: Outcome,
    has_progress: bool,
}

/// The history of one worker.
#[derive(Default)]
pub(super) struct Record {
    running: Option<RunningPass>,
    last_outcome: Option<Outcome>,
    end: Option<End>,
    progress: Option<String>,
    passes: u64,
    last_pass_at: Option<u64>,
    last_success_at: Option<u64>,
    consecutive_failures: u64,
    last_error: Option<WorkerError>,
    warned_at: Option<Instant>,
    /// The error of the last warning, until the worker recovers.
    warned_about: Option<String>,
}

impl Record {
    pub(super) fn begin_pass(&mut self, now: Instant) {
        self.running =
            Some(RunningPass { since: now, advanced_at: now, outcome: Outcome::Succeeded, has_progress: false });
    }

    pub(super) fn set_progress(&mut self, text: String, now: Instant) {
        if let Some(pass) = &mut self.running {
            pass.has_progress = true;
            if self.progress.as_ref() != Some(&text) {
                pass.advanced_at = now;
            }
        }
        self.progress = Some(text);
    }

    pub(super) fn postpone(&mut self, reason: String, now: Instant) {
        self.set_progress(reason, now);
        self.report(Outcome::Postponed);
    }

    pub(super) fn fail(&mut self, error: &str, now_millis: u64) {
        let message = error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned();
        self.last_error = Some(WorkerError { message, at: now_millis });
        self.report(Outcome::Failed);
    }

    fn report(&mut self, outcome: Outcome) {
        if let Some(pass) = &mut self.running {
            pass.outcome = pass.outcome.max(outcome);
        }
    }

    /// Decides whether `error` is logged as a warning, and remembers it if so. A lasting error is logged once.
    pub(super) fn should_warn(&mut self, error: &str, now: Instant) -> bool {
        let is_due = self.warned_at.is_none_or(|at| now.duration_since(at) >= WARNING_INTERVAL);
        let should_warn = is_due && self.warned_about.as_deref() != Some(error);
        if should_warn {
            self.warned_at = Some(now);
            self.warned_about = Some(error.to_owned());
        }
        should_warn
    }

    /// Counts the running pass. Returns whether the worker has recovered from a failure that it warned about.
    pub(super) fn complete_pass(&mut self, now_millis: u64) -> bool {
        let Some(pass) = self.running.take() else { return false };
        self.last_outcome = Some(pass.outcome);
        if !pass.has_progress {
            self.progress = None;
        }
        if pass.outcome == Outcome::Postponed {
            return false;
        }
        self.passes += 1;
        self.last_pass_at = Some(now_millis);
        if pass.outcome == Outcome::Failed {
            self.consecutive_failures += 1;
            return false;
        }
        self.consecutive_failures = 0;
        self.last_success_at = Some(now_millis);
        self.warned_about.take().is_some()
    }

    /// Ends the running pass, if there is one, without counting it. A worker that had an error in it is still failing.
    pub(super) fn abandon_pass(&mut self) {
        if self.running.take().is_some_and(|pass| pass.outcome == Outcome::Failed) {
            self.last_outcome = Some(Outcome::Failed);
        }
    }

    /// Records the end of the worker. Only the first call has an effect, and returns true.
    pub(super) fn end(&mut self, end: End) -> bool {
        let is_first = self.end.is_none();
        self.end.get_or_insert(end);
        is_first
    }

    fn state(&self, now: Instant) -> WorkerState {
        let is_stalled =
            self.running.as_ref().is_some_and(|pass| now.duration_since(pass.advanced_at) >= STALLED_AFTER);
        let running = self.running.as_ref().map(|pass| pass.outcome);
        match (self.end, running, self.last_outcome) {
            (Some(End::Done), ..) => WorkerState::Done,
            (Some(End::Stopped), ..) => WorkerState::Stopped,
            // A retry proves nothing until it has succeeded.
            (None, Some(Outcome::Failed), _) | (None, _, Some(Outcome::Failed)) => WorkerState::Failing,
            (None, Some(_), _) if is_stalled => WorkerState::Stalled,
            (None, Some(_), _) => WorkerState::Busy,
            (None, None, Some(Outcome::Succeeded)) => WorkerState::Idle,
            (None, None, Some(Outcome::Postponed) | None) => WorkerState::Waiting,
        }
    }

    pub(super) fn status(&self, name: &str, now: Instant) -> WorkerStatus {
        let busy = self.running.as_ref().map(|pass| now.duration_since(pass.since));
        WorkerStatus {
            name: name.to_owned(),
            state: self.state(now),
            progress: self.progress.clone(),
            busy_millis: busy.map(|busy| u64::try_from(busy.as_millis()).unwrap_or(u64::MAX)),
            passes: self.passes,
            last_pass_at: self.last_pass_at,
            last_success_at: self.last_success_at,
            consecutive_failures: self.consecutive_failures,
            last_error: self.last_error.clone(),
        }
    }
}
