//! [`Sample`]: digests of a bucket's first versions, by which two sites find out whether their buckets have a common past.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many versions a sample covers. A notice with a full sample grows by about 2.5 KB.
pub const VERSIONS_MAX: usize = 64;

/// The first versions in a bucket's listing. It reveals no key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// A digest of the key, time and origin of each version, which only a replica has too.
    pub versions: BTreeSet<String>,
    /// A digest of the key, size and ETag of each object, which a copy by an S3 client has too.
    pub contents: BTreeSet<String>,
    /// Whether the bucket has further versions.
    pub has_more: bool,
}

impl Sample {
    /// Returns the sample of a bucket that may hold any objects.
    pub fn unknown() -> Sample {
        Sample { has_more: true, ..Sample::default() }
    }

    /// Whether the bucket has no versions.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty() && !self.has_more
    }

    /// Whether the two buckets share a version, or one was copied from the other. A single equal file proves nothing, because
    /// unrelated applications write the same marker files.
    pub(super) fn is_related_to(&self, other: &Sample) -> bool {
        let shares_version = !self.versions.is_disjoint(&other.versions);
        shares_version || self.is_copy_of(other) || other.is_copy_of(self)
    }

    fn is_copy_of(&self, other: &Sample) -> bool {
        let is_covered =
            if self.has_more { self.contents == other.contents } else { self.contents.is_subset(&other.contents) };
        !self.contents.is_empty() && is_covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character stands for one digest.
    fn sample(versions: &str, contents: &str, has_more: bool) -> Sample {
        let digests = |all: &str| all.chars().map(String::from).collect();
        Sample { versions: digests(versions), contents: digests(contents), has_more }
    }

    #[test]
    fn replicas_and_copies_are_related_but_one_equal_file_is_not_enough() {
        let own = sample("12", "ab", false);
        for (other, is_related) in [
            (sample("23", "bc", false), true),
            (sample("345", "abc", true), true),
            (sample("3", "a", false), true),
            (sample("3", "a", true), false),
            (sample("34", "ac", false), false),
            (sample("3", "", false), false),
        ] {
            assert_eq!([own.is_related_to(&other), other.is_related_to(&own)], [is_related; 2], "{other:?}");
        }
    }
}
