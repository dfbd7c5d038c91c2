//! The records of the delete log, and how a search selects them. Pure.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most records that a search returns.
pub const RECORDS_MAX: usize = 1_000;
/// How the effects of commands end in a line of the log.
const COMMAND_MARK: &str = "_started\"";

/// One delete, or the start of an admin command that deletes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct DeleteRecord {
    /// When it happened, in Unix milliseconds.
    pub time_millis: u64,
    /// The object key. It is empty for a bucket and for a command.
    pub key: String,
    /// The version that was deleted, or the delete marker that was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    pub effect: DeleteEffect,
    pub by: DeleteAuthor,
}

/// What a record is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeleteEffect {
    /// A delete marker was added.
    MarkerAdded,
    /// A delete marker was permanently deleted.
    MarkerDeleted,
    /// A version, or an object without versioning, was permanently deleted.
    VersionDeleted,
    BucketDeleted,
    RestoreStarted,
    EraseStarted,
    FreeStarted,
    /// An effect of a later release.
    #[serde(other)]
    Other,
}

/// Who or what has deleted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DeleteAuthor {
    /// A client of S3, the console or the admin API. An anonymous one has no user and no access key.
    Client { user: Option<String>, access_key: Option<String>, address: String },
    /// A command on the admin socket, with its Unix user.
    Socket { uid: Option<u32> },
    /// A lifecycle rule, with its ID if that is known.
    Lifecycle { rule: Option<String> },
    /// `isthmus bucket restore`, or the acceptance of late writes.
    Restore,
    /// A forced failover, which hides the late write of a lost site.
    Failover,
    /// `isthmus object erase`.
    Erase,
    /// `isthmus bucket free`.
    Free,
    /// Site replication, after this peer had deleted the bucket.
    Peer { name: String },
    /// The deletion of this Bucket resource.
    Resource { name: String },
    /// No record says who it was.
    #[serde(other)]
    Unknown,
}

impl DeleteEffect {
    pub fn is_command(self) -> bool {
        matches!(self, Self::RestoreStarted | Self::EraseStarted | Self::FreeStarted)
    }

    /// Returns the effect of a permanent delete.
    pub fn of_purge(is_marker: bool) -> DeleteEffect {
        if is_marker { Self::MarkerDeleted } else { Self::VersionDeleted }
    }
}

impl DeleteAuthor {
    /// Returns the effect that records who began the command that this author stands for.
    pub fn command(&self) -> Option<DeleteEffect> {
        match self {
            Self::Restore => Some(DeleteEffect::RestoreStarted),
            Self::Erase => Some(DeleteEffect::EraseStarted),
            Self::Free => Some(DeleteEffect::FreeStarted),
            _ => None,
        }
    }

    pub fn is_background(&self) -> bool {
        matches!(self, Self::Lifecycle { .. } | Self::Failover) || self.command().is_some()
    }
}

/// Selects the deletes in the buckets that have had one name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeleteQuery {
    pub bucket: String,
    pub prefix: String,
    /// Whether the prefix is a whole key. An empty one then selects the deletions of the bucket itself.
    pub exact: bool,
    pub version_id: Option<String>,
    /// The most records to return. Default: 100.
    pub limit: Option<usize>,
}

impl DeleteQuery {
    pub fn limit(&self) -> usize {
        self.limit.unwrap_or(100).clamp(1, RECORDS_MAX)
    }

    /// Whether the query asks for a record. Commands concern no particular key, and never match.
    pub fn matches(&self, record: &DeleteRecord) -> bool {
        let has_key = if self.exact { record.key == self.prefix } else { record.key.starts_with(&self.prefix) };
        let has_version = self.version_id.is_none() || self.version_id == record.version_id;
        has_key && has_version && !record.effect.is_command()
    }
}

/// Collects the result of a search. A write with an unknown outcome is repeated, so a line can appear twice.
pub struct Matches<'a> {
    query: &'a DeleteQuery,
    /// The text that every matching line has. It saves parsing the others.
    needle: String,
    deletes: BTreeSet<DeleteRecord>,
    commands: BTreeSet<DeleteRecord>,
}

impl<'a> Matches<'a> {
    pub fn new(query: &'a DeleteQuery) -> Self {
        let mut needle = format!("\"key\":{}", serde_json::Value::from(query.prefix.as_str()));
        if !query.exact {
            needle.pop();
        }
        Matches { query, needle, deletes: BTreeSet::new(), commands: BTreeSet::new() }
    }

    /// Adds lines that are older than all earlier ones.
    pub fn add(&mut self, lines: &str) {
        let candidates = lines.lines().rev().filter(|line| line.contains(&self.needle) || line.contains(COMMAND_MARK));
        for record in candidates.filter_map(|line| serde_json::from_str::<DeleteRecord>(line).ok()) {
            if record.effect.is_command() && self.commands.len() < self.query.limit() {
                self.commands.insert(record);
            } else if self.query.matches(&record) && self.deletes.len() < self.query.limit() {
                self.deletes.insert(record);
            }
        }
    }

    pub fn is_complete(&self) -> bool {
        self.deletes.len() >= self.query.limit()
    }

    pub fn into_records(self) -> impl Iterator<Item = DeleteRecord> + use<> {
        self.deletes.into_iter().chain(self.commands)
    }
}
