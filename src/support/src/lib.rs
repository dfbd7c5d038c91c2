//! Formatting, YAML, certificates, HTTPS and the life of a process.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
pub mod words;

pub mod certificate;
pub mod crash;
pub mod document;
pub mod exit;
pub mod https;
pub mod rfc2047;
pub mod shutdown;

pub use storage_core::word_enum;
