//! Everything that a migration carries over apart from objects.
//!
//! `accounts` imports MinIO's users, groups, policies and service accounts, and `settings` copies a bucket's settings.
//! Both use `policy` to translate MinIO's policies, and both can be repeated to follow changes. `plan` predicts the
//! result without changing anything. Whatever cannot be carried over becomes a [`Finding`].
pub mod accounts;
mod error;
mod finding;
mod old_store;
pub mod plan;
pub mod policy;
pub mod settings;
pub mod uploads;

pub use error::Error;
pub use finding::{Finding, Severity};
pub use old_store::{check_bucket, creation_times, is_minio, list_buckets};

#[cfg(test)]
mod tests;
