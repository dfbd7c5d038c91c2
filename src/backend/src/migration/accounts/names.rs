//! Chooses local names for imported users, groups and policies. Pure.
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use storage_services::account::is_valid_name;

/// The longest part of a name that is kept, which leaves space for a prefix and a digest.
const STEM_CHARS_MAX: usize = 100;

/// The names of one kind of account.
pub struct Names {
    /// The names that exist at this site or have already been assigned.
    taken: BTreeSet<String>,
    /// The names at MinIO, which no other account may be renamed to.
    reserved: BTreeSet<String>,
}

impl Names {
    pub fn new<'a>(taken: impl Iterator<Item = String>, reserved: impl Iterator<Item = &'a String>) -> Names {
        Names { taken: taken.collect(), reserved: reserved.cloned().collect() }
    }

    /// Returns `name` if it is valid and free, and otherwise a name derived from it.
    pub fn keep(&mut self, name: &str) -> String {
        if is_valid_name(name) && self.taken.insert(name.to_owned()) { name.to_owned() } else { self.derive(name) }
    }

    /// Returns a free name that begins with `minio-`. The same accounts always get the same names.
    pub fn derive(&mut self, name: &str) -> String {
        let valid = |c: char| if is_valid_name(c.encode_utf8(&mut [0; 4])) { c } else { '_' };
        let stem: String = name.chars().take(STEM_CHARS_MAX).map(valid).collect();
        let mut candidate = format!("minio-{name}");
        while !is_valid_name(&candidate) || self.reserved.contains(&candidate) || !self.taken.insert(candidate.clone())
        {
            candidate = format!("minio-{stem}-{}", hex::encode(&Sha256::digest(&candidate)[..4]));
        }
        candidate
    }
}
