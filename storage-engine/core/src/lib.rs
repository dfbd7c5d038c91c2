//! The parts of the store that do not use its objects: time, workers, listeners, policies, encryption and the change feed.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod access;
pub mod bucket_pattern;
pub mod clock;
pub mod durable;
pub mod feed;
pub mod identity;
pub mod json;
pub mod lifecycle;
pub mod listen;
pub mod metrics;
pub mod percent;
mod recovery_window;
pub mod redact;
pub mod release;
pub mod restrictions;
pub mod seal;
pub mod shared_buckets;
pub mod team_buckets;
pub mod text_file;
pub mod trace;
mod words;
pub mod worker;
pub mod xml;

/// Calls a constructor, or fills a struct, with a clone of each named variable. Those after `;` are moved.
#[macro_export]
macro_rules! with_clones {
    ($($path:ident)::+ ($($part:ident),*)) => { $($path)::+($($part.to_owned()),*) };
    ($($path:ident)::+ { $($part:ident),* $(; $($own:ident),*)? }) => {
        $($path)::+ { $($part: $part.to_owned(),)* $($($own),*)? }
    };
}
