//! Authentication, authorization, temporary credentials and auditing of S3 requests.
pub(super) mod access;
pub(super) mod audit;
pub(super) mod auth;
pub(super) mod failures;
pub(super) mod rules;
pub(super) mod sts;
