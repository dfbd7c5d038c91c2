//! Converts ReplicationJob and FailoverDrill resources into requests, and checks them against the active rules.
//!
//! `isthmus check` and the leader both use these pure functions, so they report the same problems.
pub mod drill;
pub mod job;

/// Why a request cannot be carried out: a condition's reason and a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// It may resolve itself, for example when a missing document is applied.
    Waiting(&'static str, String),
    /// It remains until the request is changed.
    Refused(&'static str, String),
}
