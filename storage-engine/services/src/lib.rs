//! Accounts, bucket notifications and the store's settings.
//!
//! This crate is internal. The supported API is what `storage_engine` re-exports.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod account;
mod compat;
pub mod config;
pub mod event;

const LOG_TARGETS: storage_core::log::Targets = &[("", "storage_engine")];
