//! The buckets that a site agrees to share with a peer.
use super::notice::Consent;
use serde::{Deserialize, Serialize};

/// A selection of buckets, and what may happen to them. A pattern is a name, or a prefix followed by `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    pub sends: bool,
    pub receives: bool,
    /// Whether changes of settings travel too.
    pub settings: bool,
    /// How long this site keeps the noncurrent versions of these buckets.
    pub history_days: Option<u32>,
}

impl Scope {
    /// Whether the bucket is included and not excluded.
    pub fn selects(&self, bucket: &str) -> bool {
        let matches =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == bucket, |it| bucket.starts_with(it));
        self.include.iter().any(matches) && !self.exclude.iter().any(matches)
    }

    /// Returns what the scope allows for its buckets.
    pub fn consent(&self) -> Consent {
        Consent { sends: self.sends, receives: self.receives, settings: self.settings }
    }
}
