//! Converts ReplicationJob and FailoverDrill resources into requests, and checks them against the active rules.
//!
//! `isthmus check` and the leader both use these pure functions, so they report the same problems.
pub mod drill;
pub mod job;

use crate::cause::ProblemCause;

/// Why a job or drill cannot run, as a cause and a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// The problem may resolve later, for example when a missing resource is applied.
    Waiting(ProblemCause, String),
    /// The problem persists until the request is changed.
    Refused(ProblemCause, String),
}
