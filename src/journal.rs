//! The journal is the replicator's database. This module defines the [`Journal`] trait and its types.
//!
//! The journal stays small because a link's progress is a single checkpoint, advanced in batches. A retry row is
//! written only for a version that failed while the peer was reachable. Object data and the change feed stay in the
//! store. The journal also keeps the last accepted version of each resource, so that a process can restart while a
//! resource file is invalid.
mod brake;
#[cfg(test)]
pub mod conformance;
mod foreign;
pub mod memory;
pub mod postgres;
pub mod reach;
mod sql;
pub mod sqlite;

pub use foreign::{Mapped, Upload};

use crate::link::{Checkpoint, Record, Row};
use crate::report::JournalReport;
use async_trait::async_trait;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::version::VersionId;

/// Identifies a link: rule, bucket (by uuid) and peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// Uid of the rule (a hash of site, kind, namespace and name in a rule folder).
    pub rule: String,
    /// The uuid of the bucket.
    pub bucket: String,
    /// The far end: peer, site and bucket there (`rule::plan::LinkView::far_end`).
    pub peer: String,
}

/// Why a call to the journal failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be reached or is full, and nothing was written. Try again.
    #[error("journal is unavailable: {0}")]
    Unavailable(String),
    /// Another owner took the link, under a higher epoch. Stop the link.
    #[error("another replicator took over the link: the current epoch is {current}, but this write used epoch {ours}")]
    Fenced { ours: u64, current: u64 },
    /// A peer sent an epoch higher than any journal can hold: the peer is broken or hostile. Nothing was written.
    #[error("link epoch {epoch} exceeds the maximum of {EPOCH_MAX}")]
    EpochTooHigh { epoch: u64 },
    /// The journal belongs to another process, or holds data that cannot be read.
    #[error("journal cannot be used: {0}")]
    Unusable(String),
}

impl Error {
    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Error::Unavailable(_))
    }
}

/// Where a journal is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settings {
    /// In a file, by one process alone.
    Sqlite(PathBuf),
    /// In a database, shared by the replicators of a site.
    Postgres(postgres::Settings),
}

/// Opens the journal, or creates it.
///
/// # Errors
/// [`Error::Unusable`]: a person must repair it first. [`Error::Unavailable`]: it may answer later.
pub async fn open(settings: &Settings) -> Result<Arc<dyn Journal>, Error> {
    Ok(match settings {
        Settings::Sqlite(file) => Arc::new(sqlite::SqliteJournal::open(file).await?),
        Settings::Postgres(database) => Arc::new(postgres::PostgresJournal::open(database.clone()).await?),
    })
}

/// The highest epoch: SQL's integers are signed.
pub const EPOCH_MAX: u64 = i64::MAX as u64;

/// How many conflicts are kept: more than anyone reads. The metric counts all of them.
pub const CONFLICTS_MAX: usize = 1000;

/// The epoch of the next owner: higher than the last one, and at least what a peer has seen.
fn next_epoch(current: u64, at_least: u64) -> Result<u64, Error> {
    let epoch = current.saturating_add(1).max(at_least);
    if epoch > EPOCH_MAX { Err(Error::EpochTooHigh { epoch }) } else { Ok(epoch) }
}

/// Two versions of one key, each created without knowledge of the other.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Conflict {
    pub bucket: String,
    pub key: String,
    /// The later version: the one that reads return as latest.
    pub later: String,
    pub earlier: String,
    /// When this site saw it, Unix milliseconds.
    pub seen_millis: u64,
}

/// The result of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The holder owns the link, under this epoch.
    Owned { epoch: u64 },
    /// The claim was refused: another holder owns the link (`Some`), or it has been free for less than `patience`.
    Held { by: Option<String> },
}

/// The terms of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimTerms {
    /// The lowest epoch to grant: above what a receiver has seen.
    pub at_least: u64,
    /// The claim ends by itself if it is not renewed for this long.
    pub lease: Duration,
    /// The link is granted only if it has been free for this long. A holder that already has its share of the links
    /// waits longer, so that others go first.
    pub patience: Duration,
}

/// The result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Renewed {
    /// Links that the holder still owns; the others are lost.
    pub kept: Vec<LinkId>,
    /// How many live holders want to run links, this one included.
    pub holders: u64,
}

/// The durable memory of a replicator; every write is durable when the call returns.
///
/// The journal alone decides who owns a link. If several processes share it, a claim ends by the database's clock; if
/// one process has it to itself (SQLite), every claim is granted. In both cases the epoch fences:
/// [`Journal::record`], [`Journal::release`] and [`Journal::free`] under an epoch other than the link's current one
/// have no effect and return [`Error::Fenced`].
#[async_trait]
pub trait Journal: Send + Sync + 'static {
    /// Claims a link that nobody else holds; the epoch rises each time.
    async fn claim(&self, link: &LinkId, holder: &str, terms: ClaimTerms) -> Result<Claim, Error>;
    /// Renews the claims of a holder, given as link and epoch, and reports that it is alive and wants to run
    /// `links_wanted` links (0: it is leaving).
    async fn renew(
        &self,
        holder: &str,
        links_wanted: u64,
        held: &[(LinkId, u64)],
        lease: Duration,
    ) -> Result<Renewed, Error>;
    /// Gives a link back, so that another holder may claim it at once.
    async fn free(&self, link: &LinkId, epoch: u64) -> Result<(), Error>;
    /// The link's checkpoint and rows (at most `limit`, those due first).
    async fn load(&self, link: &LinkId, limit: usize) -> Result<(Option<Checkpoint>, Vec<Row>), Error>;
    /// How many of the link's rows are parked.
    async fn parked(&self, link: &LinkId) -> Result<u64, Error>;
    /// Writes checkpoint and rows in one transaction; refused unless `epoch` is the link's current one. A row that is
    /// both deleted and upserted stays: one retry too many does no harm. No row appears twice in `upserts`.
    async fn record(&self, link: &LinkId, epoch: u64, record: &Record) -> Result<(), Error>;
    /// Forgets a link: its checkpoint, its rows, and everything about its foreign target. Its owner stays, and so
    /// does its epoch, which must never be granted again.
    async fn release(&self, link: &LinkId, epoch: u64) -> Result<(), Error>;
    /// All links that have a checkpoint, or those of one rule, with their checkpoints.
    async fn links(&self, rule: Option<&str>) -> Result<Vec<(LinkId, Checkpoint)>, Error>;

    /// The known versions at a foreign target, for keys from `from` up to and including `upto`, at most `limit`, by
    /// key and version.
    async fn mapped(
        &self,
        link: &LinkId,
        from: Option<&str>,
        upto: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Mapped>, Error>;
    /// Adds, replaces and forgets known versions at a foreign target; refused under the same conditions as
    /// [`Journal::record`]. No version appears twice.
    async fn remap(
        &self,
        link: &LinkId,
        epoch: u64,
        upserts: &[Mapped],
        deletes: &[(String, VersionId)],
    ) -> Result<(), Error>;
    /// The link's unfinished uploads.
    async fn uploads(&self, link: &LinkId) -> Result<Vec<Upload>, Error>;
    /// Stores the unfinished upload of a version, or forgets it (`None`); refused under the same conditions as
    /// [`Journal::record`].
    async fn set_upload(
        &self,
        link: &LinkId,
        epoch: u64,
        version: (&str, VersionId),
        upload_id: Option<&str>,
    ) -> Result<(), Error>;

    /// Remembers the highest epoch seen of an incoming link (`peer site/rule/bucket`) and returns it. It writes only
    /// if the epoch is new, so a question (with 0) leaves nothing behind.
    async fn see_epoch(&self, incoming: &str, epoch: u64) -> Result<u64, Error>;

    /// Stores a conflict. A pair is stored once, and only the last [`CONFLICTS_MAX`] pairs are kept.
    async fn add_conflict(&self, conflict: &Conflict) -> Result<(), Error>;
    /// The newest conflicts, at most `limit`.
    async fn conflicts(&self, limit: usize) -> Result<Vec<Conflict>, Error>;

    /// The last accepted spec of a document (`kind/namespace/name`), as JSON with its generation.
    async fn accepted_spec(&self, document: &str) -> Result<Option<(u64, String)>, Error>;
    /// The last accepted spec of every document: name, generation and spec.
    async fn accepted_specs(&self) -> Result<Vec<(String, u64, String)>, Error>;
    /// Forgets the spec of a document that was deleted.
    async fn forget_spec(&self, document: &str) -> Result<(), Error>;
    /// Stores the accepted spec of a document.
    async fn accept_spec(&self, document: &str, generation: u64, spec: &str) -> Result<(), Error>;

    /// What commands such as `suspend` have set: subject (`rule/<uid>`, `peer/<name>`, `link/<uid>/<name>`) and JSON,
    /// ordered by subject.
    async fn verb_states(&self) -> Result<Vec<(String, String)>, Error>;
    /// Stores what a command set; `None`: forgets it.
    async fn set_verb_state(&self, subject: &str, state: Option<&str>) -> Result<(), Error>;

    /// How much the journal holds. It counts every row, so ask rarely.
    async fn extent(&self) -> Result<JournalReport, Error>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_journal_that_did_not_answer_is_asked_again() {
        assert!(Error::Unavailable("full".into()).is_retryable());
        let lasting = [
            Error::Fenced { ours: 1, current: 2 },
            Error::EpochTooHigh { epoch: EPOCH_MAX + 1 },
            Error::Unusable("damaged".into()),
        ];
        assert!(lasting.iter().all(|e| !e.is_retryable()));
    }

    #[test]
    fn epochs_rise_above_what_was_seen_up_to_the_highest_there_is() {
        let last = EPOCH_MAX - 1;
        for (current, at_least, next) in [(0, 0, 1), (4, 9, 9), (9, 4, 10), (last, 0, EPOCH_MAX)] {
            assert_eq!(next_epoch(current, at_least).unwrap(), next);
        }
        assert!(matches!(next_epoch(EPOCH_MAX, 0), Err(Error::EpochTooHigh { .. })));
    }
}
