//! The command line. `tree` lists the commands and runs them, and `parse` adds their global options and synonyms.
//!
//! The other modules follow the commands: `isthmus rule lag` is `rule/lag.rs`. `shared` has the helpers of several commands,
//! and depends on none of them.
//!
//! Commands are thin. They send a request to a running site (`shared::client`) or call a library function, print the result and
//! return an exit code.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

/// Works like `?` in a command that returns an exit code: prints the error, and returns its code.
macro_rules! or_report {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return error.report(),
        }
    };
}

/// Prints a line to standard output, and escapes the interpolated values (`words/terminal.rs`).
///
/// A value cannot span lines. The exception is a call of `output::table` as the only argument, for a `{}` that ends the
/// template: the table has escaped its cells. The commands that a template suggests get the user's `--site`.
macro_rules! say {
    ($template:literal, output::table $arguments:tt $(,)?) => {
        say_all!(format_args!(
            "{}{}\n",
            isthmus_support::words::terminal::escape_values($template.trim_end_matches("{}"), format_args!($template, "")),
            $crate::shared::output::table $arguments
        ))
    };
    ($template:literal $($values:tt)*) => {
        $crate::shared::target::print_line($template, &format_escaped!($template $($values)*))
    };
}

/// Prints text that is laid out in lines, without adding a line break. Its line breaks are kept, so the caller must have
/// escaped the values in it, for example with `output::escaped`.
macro_rules! say_all {
    ($text:expr) => {
        $crate::shared::output::print(format_args!("{}", $text))
    };
}

pub mod accounts;
mod backup;
pub mod bucket;
pub mod check;
pub mod demo;
mod endpoints;
pub mod failover;
mod help;
pub mod install;
pub mod migrate;
pub mod object;
mod parse;
pub mod peer;
pub mod profile;
pub mod replicate;
pub mod rule;
pub mod serve;
pub mod shared;
pub mod status;
pub mod storage;
pub mod tools;
mod tree;

pub use parse::{Invocation, command, parse};

use crate::shared::output::Format;
use std::path::PathBuf;

/// Options shared by the commands that query a running process.
#[derive(Debug)]
pub struct RequestArgs {
    /// The admin socket, or a site on the network as [`shared::target`] describes it.
    pub socket: PathBuf,
    pub output: Format,
}
