//! The options of an `isthmus replicate` command, from the point of view of the site that runs it. This module performs no I/O.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
pub use storage_s3::provision::settings::Copyable;

/// The options with which a site replicates a bucket with a peer: directions and settings to copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Terms")]
pub struct ReplicationTerms {
    /// Whether this site replicates the bucket to the peer, which requires a rule.
    pub send: bool,
    /// Whether this site receives the bucket from the peer, which requires an `inbound` entry in the Peer resource.
    pub receive: bool,
    /// No effect here. A site on 0.4.0 replicates permanent deletes only if it is set.
    pub version_deletes: bool,
    /// The bucket settings to copy once, during setup.
    pub copy: BTreeSet<Copyable>,
}

impl ReplicationTerms {
    /// Returns these options from the peer's point of view, with sending and receiving swapped.
    pub fn mirrored(&self) -> ReplicationTerms {
        ReplicationTerms { send: self.receive, receive: self.send, ..self.clone() }
    }

    /// Whether these options allow everything that `other` requests.
    pub fn covers(&self, other: &ReplicationTerms) -> bool {
        (self.send || !other.send) && (self.receive || !other.receive) && self.copy.is_superset(&other.copy)
    }

    /// Returns the `isthmus replicate` command line for these options.
    pub fn command(&self, bucket: &str, peer: &str) -> String {
        let direction = match (self.send, self.receive) {
            (true, true) => "--with",
            (true, false) => "--to",
            (false, _) => "--from",
        };
        let copy = match self.copy.len() {
            0 => String::new(),
            count if count == Copyable::ALL.len() => " --copy-settings".into(),
            _ => format!(" --copy-settings={}", self.copy_list()),
        };
        format!("isthmus replicate {bucket} {direction} {peer}{copy}")
    }

    /// The value of `--copy-settings`.
    pub fn copy_list(&self) -> String {
        self.copy.iter().map(|setting| setting.name().to_lowercase()).collect::<Vec<_>>().join(",")
    }
}

/// Parses one value of `--copy-settings`.
///
/// # Errors
/// The name is unknown.
pub fn copyable(name: &str) -> Result<Copyable, String> {
    let found = Copyable::ALL.into_iter().find(|setting| setting.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("unknown setting {name:?}: expected policy, lifecycle, cors or tags"))
}
