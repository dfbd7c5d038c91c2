//! Accounts, bucket notifications and the store's settings.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod account;
pub mod config;
pub mod event;
