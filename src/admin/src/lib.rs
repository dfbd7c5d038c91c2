//! The admin API, the console, the status page, and the commands that set up sites.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

pub mod api;
pub mod console;
pub mod handlers;
pub mod operations;
pub mod setup;
pub mod site_files;
pub mod status_page;
