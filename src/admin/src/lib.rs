//! The admin API, the console, and the commands that set up sites.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

pub mod api;
pub mod console;
pub mod setup;
pub mod site_files;
