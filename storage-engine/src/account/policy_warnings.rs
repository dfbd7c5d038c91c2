//! Logs the warnings of user policies, at start and whenever a policy is added or changed.
use crate::access::Users;

/// Logs the warnings of each policy in `after` that is new or has changed since `before`.
pub(super) fn log(before: &Users, after: &Users) {
    for (policy, warning) in after.warnings_since(before) {
        tracing::warn!(policy, warning, "A policy may not work as intended.");
    }
}
