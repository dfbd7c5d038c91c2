//! Who sent an S3 request and what they may do: authentication, authorization, temporary credentials and auditing.
pub(super) mod access;
pub(super) mod audit;
pub(super) mod auth;
pub(super) mod failures;
pub(super) mod rules;
pub(super) mod sts;
