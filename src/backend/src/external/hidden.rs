//! Finds the keys that probably hide other keys from listings, as `a` hides `a/b` at MinIO. This module does no I/O.
//!
//! MinIO lists nothing below `a/` while `a` has any version or delete marker, and no request shows whether something is
//! there. Any key can hide others, so only those are named that look like directories.
use crate::s3::listing::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const EXAMPLES_MAX: usize = 10;
/// A name of this many hexadecimal digits is a hash or an ID.
const HASH_DIGITS_MIN: usize = 16;

/// The keys of a bucket that may hide others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Suspects {
    pub count: u64,
    /// Examples of these keys, each with whether it has data. Keys without data come first, because they are more likely
    /// directories.
    examples: BTreeSet<(bool, String)>,
    last: String,
}

impl Suspects {
    /// Takes the next entry of a listing, in which the versions of a key are adjacent.
    pub fn add(&mut self, entry: &Entry) {
        let name = entry.key.rsplit('/').next().unwrap_or_default();
        let is_hash = name.len() >= HASH_DIGITS_MIN && name.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        let is_empty = entry.size_bytes == 0 && !entry.is_marker;
        let is_like_directory =
            name.starts_with(char::is_alphanumeric) && (is_empty || !name.contains('.') && !is_hash);
        let is_named = entry.key.strip_prefix(&self.last).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if is_like_directory && !is_named {
            self.last.clone_from(&entry.key);
            self.count += 1;
            self.examples.insert((entry.size_bytes > 0, entry.key.clone()));
            if self.examples.len() > EXAMPLES_MAX {
                self.examples.pop_last();
            }
        }
    }

    pub fn examples(&self) -> Vec<String> {
        self.examples.iter().map(|(_, key)| key.clone()).collect()
    }
}
