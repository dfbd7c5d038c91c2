//! Logs the warnings of user policies, at start and whenever a policy is added or changed.
use storage_core::access::Users;

/// Logs the warnings of each policy in `after` that is new or has changed since `before`.
pub(super) fn log(before: &Users, after: &Users) {
    after.warnings_since(before).for_each(|(policy, warning)| warn(policy, &warning));
}

/// Logs the warnings of one policy, if it exists.
pub(super) fn log_one(users: &Users, name: &str) {
    users.policy(name).iter().flat_map(|named| named.policy.warnings()).for_each(|warning| warn(name, &warning));
}

fn warn(policy: &str, warning: &str) {
    tracing::warn!(policy, warning, "A policy may not work as intended.");
}
