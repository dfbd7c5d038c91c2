//! The reasons why a site may be incomplete. The replicator derives them, and the store saves and enforces them.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The name of the operation in the private API.
pub const OPERATION: &str = "Gaps";

/// Why a site may lack data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The site has lost data, which its peers send back. The source is a peer that is down, or empty for the resync itself.
    Lost,
    /// The site replaces a lost one, and knows no source yet.
    NoSource,
    /// The source is an archive or an external target, from which a restore is needed or has not finished.
    Restore,
    /// The site started empty, and the peer with this site ID has not said whether it remembers an earlier store.
    Unheard,
    /// The group has a member with this site ID, whose writes have not arrived.
    Named,
    /// The site has joined empty, and the member with this site ID has not sent all that the buckets already held.
    FirstCopy,
    /// The site is empty and has no peers, but a replicator calls it by its name and expects another certificate.
    Called,
    /// The site started empty, and its replicator has not looked at the resources yet.
    #[serde(other)]
    Unchecked,
}

/// One source whose data a site may lack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub cause: Cause,
    pub source: String,
    /// Bucket names, or prefixes that end with `*`.
    pub buckets: BTreeSet<String>,
    /// The time before which the missing versions were written, in Unix milliseconds, or 0 if that does not apply.
    pub since: u64,
}

impl Gap {
    /// Creates a gap that covers all buckets.
    pub fn of_site(cause: Cause, source: &str, since: u64) -> Gap {
        Gap { cause, source: source.into(), buckets: BTreeSet::from(["*".to_owned()]), since }
    }

    /// Whether the gap covers a bucket. Only a gap of the whole site covers the name `*`.
    pub fn covers(&self, bucket: &str) -> bool {
        self.buckets.iter().any(|it| it.strip_suffix('*').map_or(it == bucket, |prefix| bucket.starts_with(prefix)))
    }

    /// Whether old versions come back, so that one may arrive before the version that replaced it.
    pub fn brings_old_versions(&self) -> bool {
        matches!(self.cause, Cause::Lost | Cause::NoSource | Cause::Restore)
    }
}

/// The open gaps of a site, and what keeps closed ones from opening again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gaps {
    pub open: BTreeSet<Gap>,
    /// Whether the store started empty, and may still turn out to replace an earlier one.
    pub is_new: bool,
    /// The IDs of the sites that have answered, or that an operator has given up.
    pub settled: BTreeSet<String>,
    /// The IDs of the members that have said of which buckets a first copy is due.
    pub announced: BTreeSet<String>,
    /// An operator has accepted the losses and the unfinished restores up to this time, in Unix milliseconds.
    pub accepted_until: u64,
    /// Whether that includes the loss from which the site is resyncing.
    pub accepts_loss: bool,
}

/// A store's gaps, with the end of its change feed. An update names the end that the replicator saw, so that it never applies
/// to drives that were replaced meanwhile.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GapsAt {
    pub gaps: Gaps,
    pub end: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_gaps_are_read_and_written() {
        let golden = concat!(
            r#"{"open":[{"cause":"no_source","source":"","buckets":["*"],"since":7}],"is_new":true,"#,
            r#""settled":["ams"],"announced":["waw"],"accepted_until":3,"accepts_loss":false}"#
        );
        let gaps = Gaps {
            open: BTreeSet::from([Gap::of_site(Cause::NoSource, "", 7)]),
            is_new: true,
            settled: BTreeSet::from(["ams".to_owned()]),
            announced: BTreeSet::from(["waw".to_owned()]),
            accepted_until: 3,
            accepts_loss: false,
        };
        assert_eq!(serde_json::to_string(&gaps).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Gaps>(golden).unwrap(), gaps);
    }

    #[test]
    fn a_gap_covers_its_names_and_prefixes() {
        let buckets = BTreeSet::from(["logs".to_owned(), "team-*".to_owned()]);
        let gap = Gap { buckets, ..Gap::of_site(Cause::Unheard, "ams", 0) };
        assert_eq!(["logs", "team-a", "logs2", "*"].map(|it| gap.covers(it)), [true, true, false, false]);
        assert!(Gap::of_site(Cause::Lost, "", 1).covers("*"));
    }
}
