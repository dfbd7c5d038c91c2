//! The status report of a migration from another store: the phase, progress and problem of each bucket.
use crate::reason_code::ReasonCode;
use isthmus_support::words::count;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How far a bucket's migration is, least advanced first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    /// The local store, or the replicator that runs the migration, has not reported.
    #[default]
    Unknown,
    /// The bucket is not ready for applications yet.
    Pending,
    /// Requests are forwarded to the old store, and its objects are being copied.
    Copying,
    /// The copy has caught up, and follows new writes.
    Synced,
    CuttingOver,
    /// Nothing is copied, and requests are still forwarded.
    RolledBack,
    /// The local copy is served, although it was never proved complete.
    Abandoned,
    Completed,
}

impl Phase {
    /// Whether the local store serves the bucket, which cannot be undone.
    pub fn is_final(self) -> bool {
        matches!(self, Phase::Abandoned | Phase::Completed)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Why a migration does not advance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
#[error("{reason}: {message}")]
pub struct Problem {
    /// The reason code, in CamelCase.
    pub reason: ReasonCode,
    /// What is wrong, and the remedy.
    pub message: String,
    /// Some of the affected objects. They are not in `message`, because only the admin socket may reveal keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<String>,
}

impl Problem {
    /// Creates a problem without examples.
    pub fn new(reason: ReasonCode, message: impl fmt::Display) -> Problem {
        Problem { reason, message: message.to_string(), examples: Vec::new() }
    }

    /// Whether the problem often ends without an operator.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::CopyFails
                | ReasonCode::EndpointBusy
                | ReasonCode::EndpointUnreachable
                | ReasonCode::ForwardingFails
                | ReasonCode::Interrupted
                | ReasonCode::JournalUnavailable
                | ReasonCode::KeyBusy
                | ReasonCode::SourceBusy
                | ReasonCode::SourceUnreachable
                | ReasonCode::StoreUnavailable
        )
    }
}

/// How much of a bucket has been copied. Delete markers count as versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Progress {
    /// Whether the whole old bucket has been listed. Until then, the pending numbers are lower bounds.
    pub is_listed: bool,
    pub copied_versions: u64,
    pub copied_bytes: u64,
    pub pending_versions: u64,
    pub pending_bytes: u64,
    pub versions_per_second: f64,
    pub bytes_per_second: f64,
}

impl Progress {
    /// Adds up the progress of several buckets. Returns `None` if there is none.
    pub fn total(all: impl IntoIterator<Item = Progress>) -> Option<Progress> {
        all.into_iter().reduce(|a, b| Progress {
            is_listed: a.is_listed && b.is_listed,
            copied_versions: a.copied_versions + b.copied_versions,
            copied_bytes: a.copied_bytes + b.copied_bytes,
            pending_versions: a.pending_versions + b.pending_versions,
            pending_bytes: a.pending_bytes + b.pending_bytes,
            versions_per_second: a.versions_per_second + b.versions_per_second,
            bytes_per_second: a.bytes_per_second + b.bytes_per_second,
        })
    }

    /// Estimates the time left by versions and by bytes, and returns the longer one. `None` if it cannot be estimated.
    pub fn seconds_left(&self) -> Option<f64> {
        let left = |pending: u64, rate: f64| if pending == 0 { 0.0 } else { pending as f64 / rate };
        let by_versions = left(self.pending_versions, self.versions_per_second);
        let seconds = by_versions.max(left(self.pending_bytes, self.bytes_per_second));
        (self.is_listed && seconds.is_finite()).then_some(seconds)
    }
}

/// The result of a successful cutover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CutoverReport {
    /// The number of versions in the comparison of the whole bucket.
    pub compared_versions: u64,
    /// How long writes had to wait.
    pub held_millis: u64,
}

/// The migration of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketMigration {
    pub bucket: String,
    pub phase: Phase,
    /// The desired phase that this report answers, or empty if no resource names the bucket.
    pub desired: String,
    /// The `attempt` in the resource that this report answers.
    pub attempt: i64,
    /// Absent while nothing is copied, or the progress is unknown.
    pub progress: Option<Progress>,
    /// What a cutover is doing.
    pub step: Option<String>,
    pub problem: Option<Problem>,
    /// Whether `problem` has ended a cutover, which is repeated only on request.
    pub is_refused: bool,
    /// The settings that were changed or not carried over.
    pub warnings: Vec<String>,
    pub cutover: Option<CutoverReport>,
}

/// The result of importing an old store's accounts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccountsReport {
    pub users: usize,
    pub groups: usize,
    pub policies: usize,
    pub service_accounts: usize,
    /// The accounts and policies that were changed or not carried over.
    pub warnings: Vec<String>,
}

/// The migration of buckets from one old store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MigrationReport {
    /// The name of the Migration resource.
    pub name: String,
    /// The URL of the old store.
    pub from: String,
    pub buckets: Vec<BucketMigration>,
    /// Absent if no accounts were imported.
    pub accounts: Option<AccountsReport>,
}

impl MigrationReport {
    /// Returns the phase of the bucket that is least advanced.
    pub fn phase(&self) -> Phase {
        self.buckets.iter().map(|bucket| bucket.phase).min().unwrap_or_default()
    }

    /// Returns the problems of all buckets, each with the bucket's name in its message. An unknown state is a problem.
    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        self.buckets.iter().filter_map(|bucket| {
            let unknown = || {
                Problem::new(
                    ReasonCode::StateUnknown,
                    "no recent report; try again, and check `isthmus status --workers`",
                )
            };
            let problem = bucket.problem.clone().or_else(|| (bucket.phase == Phase::Unknown).then(unknown))?;
            Some(Problem { message: format!("migration of bucket {}: {}", bucket.bucket, problem.message), ..problem })
        })
    }

    /// Returns what was changed or not carried over.
    pub fn warnings(&self) -> impl Iterator<Item = &String> {
        let of_accounts = self.accounts.iter().flat_map(|accounts| &accounts.warnings);
        of_accounts.chain(self.buckets.iter().flat_map(|bucket| &bucket.warnings))
    }

    /// Describes the migration in one line.
    pub fn summary(&self) -> String {
        let done = self.buckets.iter().filter(|bucket| bucket.phase == Phase::Completed).count();
        format!("{}, from {}; {done} of {} cut over", self.phase(), self.from, count(self.buckets.len(), "bucket"))
    }
}
