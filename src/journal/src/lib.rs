//! The journal is the replicator's database. This module defines the [`Journal`] trait and its types.
//!
//! The journal stays small because a link's progress is a single checkpoint, advanced in batches. A retry row is
//! written only for a version that failed while the peer was reachable. Object data and the change feed stay in the
//! store. The journal also keeps the last accepted version of each resource, so that a process can restart while a
//! resource file is invalid. Only the [`catalog`] of an external bucket has a row for every version.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod catalog;
mod columns;
mod delete_hold;
mod id_map;
mod pool_queue;
pub mod postgres;
pub mod reach;
mod saver;
mod sql;
pub mod sqlite;
mod statements;
pub mod stored;

pub use id_map::{Mapped, Upload};

use async_trait::async_trait;
use isthmus_link::{Checkpoint, Record, Row};
use isthmus_report::JournalReport;
use isthmus_report::cause::{Failure, JournalCause};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::VersionId;

/// Identifies a link: rule, bucket (by uuid) and peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The rule's UID. In a rules directory this is a hash of site, kind, namespace and name.
    pub rule: String,
    /// The uuid of the bucket.
    pub bucket: String,
    /// The destination, as `<Peer name>@<site ID>/<bucket>`.
    pub peer: String,
}

/// Why a call to the journal failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The journal is unreachable, and nothing was written. The call can be retried.
    #[error("journal is unavailable: {0}")]
    Unavailable(String),
    /// The journal has no free space, and nothing was written. The call can be retried.
    #[error("journal is unavailable: {0}")]
    Full(String),
    /// Another process has taken over the link, and has a higher epoch (fencing token). The caller must stop the link.
    #[error("another replicator took over the link: the current epoch is {current}, but this write used epoch {ours}")]
    Fenced { ours: u64, current: u64 },
    /// A peer sent an epoch (fencing token) too large to store, so the peer is broken or hostile. Nothing was written.
    #[error("link epoch {epoch} exceeds the maximum of {EPOCH_MAX}")]
    EpochTooHigh { epoch: u64 },
    /// The journal belongs to another process, or holds data that cannot be read.
    #[error("journal cannot be used: {0}")]
    Unusable(String),
}

impl Error {
    /// Returns a temporary error. The backend decides `is_full` by its error code.
    fn unavailable(message: String, is_full: bool) -> Self {
        if !is_full {
            return Error::Unavailable(message);
        }
        let says_so = message.ends_with(" is full");
        Error::Full(if says_so { message } else { format!("{message}; the journal is full") })
    }

    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Error::Unavailable(_) | Error::Full(_))
    }

    /// The failure to show in the site's status, or `None` if the journal itself works.
    pub fn failure(&self) -> Option<Failure<JournalCause>> {
        match self {
            Error::Full(_) => Some(Failure::new(JournalCause::Full, self)),
            Error::Unavailable(_) => Some(Failure::new(JournalCause::Unreachable, self)),
            Error::Unusable(_) => Some(Failure::new(JournalCause::Corrupt, self)),
            Error::Fenced { .. } | Error::EpochTooHigh { .. } => None,
        }
    }
}

/// The journal backend and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settings {
    /// A SQLite file, used by a single process.
    Sqlite(PathBuf),
    /// A PostgreSQL database, which the replicators of a site can share.
    Postgres(postgres::Settings),
}

/// Opens the journal, creating it if necessary.
///
/// # Errors
/// [`Error::Unusable`] needs manual repair. [`Error::Unavailable`] and [`Error::Full`] may be temporary.
pub async fn open(settings: &Settings) -> Result<Arc<dyn Journal>, Error> {
    Ok(match settings {
        Settings::Sqlite(file) => Arc::new(sqlite::SqliteJournal::open(file).await?),
        Settings::Postgres(database) => Arc::new(postgres::PostgresJournal::open(database.clone()).await?),
    })
}

/// The maximum epoch (fencing token) of a link, limited by SQL's signed 64-bit integers.
pub const EPOCH_MAX: u64 = i64::MAX as u64;

/// The number of recent conflicts that the journal keeps. The metric counts all conflicts.
pub const CONFLICTS_MAX: usize = 1000;

/// The epoch of the next owner: higher than the last one, and at least what a peer has seen.
///
/// # Errors
/// [`Error::EpochTooHigh`] if it would exceed [`EPOCH_MAX`].
pub fn next_epoch(current: u64, at_least: u64) -> Result<u64, Error> {
    let epoch = current.saturating_add(1).max(at_least);
    if epoch > EPOCH_MAX { Err(Error::EpochTooHigh { epoch }) } else { Ok(epoch) }
}

/// Two versions of one key that were written concurrently at different sites.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Conflict {
    pub bucket: String,
    pub key: String,
    /// The ID of the version that is ordered as the newer of the two.
    pub later: String,
    pub earlier: String,
    /// When this site detected the conflict, in Unix milliseconds.
    pub seen_millis: u64,
}

/// The result of trying to acquire a link's lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The lease was granted, and the caller owns the link. `epoch` is the fencing token for its writes.
    Owned { epoch: u64 },
    /// The lease was not granted. Either the process named in `by` holds it, or `by` is `None` and the lease has been
    /// free for less than [`ClaimRequest::patience`].
    Held { by: Option<String> },
}

/// The parameters for acquiring a link's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimRequest {
    /// The lowest epoch (fencing token) to grant. It must exceed every epoch that the peer has seen for this link.
    pub at_least: u64,
    /// How long the lease lasts without a renewal.
    pub lease: Duration,
    /// How long the link must have been free before it is granted. A process that already has its share of links waits
    /// longer, so that others can take it first.
    pub patience: Duration,
}

/// The result of renewing a process's link leases.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Renewed {
    /// The links whose leases were renewed. Any other link has been lost.
    pub kept: Vec<LinkId>,
    /// The number of live processes that want to run links, including this one.
    pub holders: u64,
}

/// The catalog, key and holder of a lease.
type Lease<'a> = (i64, &'a str, &'a str);

/// The replicator's database. Every write is durable when the call returns.
///
/// The journal decides who owns each link. In a shared journal, ownership is a lease that expires by the database's
/// clock. In a single-process journal (SQLite), every claim succeeds. In both cases the epoch is a fencing token:
/// [`Journal::record`], [`Journal::release`] and [`Journal::free`] have no effect and return [`Error::Fenced`] unless
/// they use the link's current epoch.
#[async_trait]
pub trait Journal: Send + Sync + 'static {
    /// Acquires the lease on a link unless another process holds it. Each acquisition increases the link's epoch (fencing token).
    async fn claim(&self, link: &LinkId, holder: &str, request: ClaimRequest) -> Result<Claim, Error>;
    /// Renews a holder's leases, given as link and epoch. It also records that the holder is alive and can run
    /// `links_wanted` links, where 0 means that it is shutting down.
    async fn renew(
        &self,
        holder: &str,
        links_wanted: u64,
        held: &[(LinkId, u64)],
        lease: Duration,
    ) -> Result<Renewed, Error>;
    /// Returns links whose leases are held, with their holders, and updates the opaque `revision`. Returns `None` if they have not
    /// changed since that revision. A journal may leave links out, which makes their standby processes try to claim them.
    async fn owners(&self, _revision: &mut String) -> Result<Option<BTreeMap<LinkId, String>>, Error> {
        Ok(Some(BTreeMap::new()))
    }
    /// Releases a link's lease, so that another process can acquire it immediately.
    async fn free(&self, link: &LinkId, epoch: u64) -> Result<(), Error>;
    /// Loads a link's checkpoint and up to `limit` retry rows (records of failed versions), earliest due first.
    async fn load(&self, link: &LinkId, limit: usize) -> Result<(Option<Checkpoint>, Vec<Row>), Error>;
    /// Counts the link's parked versions.
    async fn parked(&self, link: &LinkId) -> Result<u64, Error>;
    /// Writes a checkpoint and retry rows in one transaction, if `epoch` is the link's current epoch. A row that is
    /// both deleted and upserted is kept, because an extra retry is harmless. `upserts` must not contain duplicates.
    async fn record(&self, link: &LinkId, epoch: u64, record: &Record) -> Result<(), Error>;
    /// Deletes a link's checkpoint, retry rows and external target state. The owner and epoch are kept, because an
    /// epoch must never be reused.
    async fn release(&self, link: &LinkId, epoch: u64) -> Result<(), Error>;
    /// Lists the links that have a checkpoint, with their checkpoints, optionally for one rule only.
    async fn links(&self, rule: Option<&str>) -> Result<Vec<(LinkId, Checkpoint)>, Error>;

    /// Lists which version IDs an external S3 target assigned to the local versions of the keys `from..=upto`. Returns
    /// up to `limit` mappings, ordered by key and version.
    async fn mapped(
        &self,
        link: &LinkId,
        from: Option<&str>,
        upto: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Mapped>, Error>;
    /// Adds, replaces and deletes version ID mappings of an external S3 target. A version must not appear twice. Fails
    /// with [`Error::Fenced`] unless `epoch` is the link's current epoch (fencing token).
    async fn remap(
        &self,
        link: &LinkId,
        epoch: u64,
        upserts: &[Mapped],
        deletes: &[(String, VersionId)],
    ) -> Result<(), Error>;
    /// Lists the link's incomplete multipart uploads at an external S3 target.
    async fn uploads(&self, link: &LinkId) -> Result<Vec<Upload>, Error>;
    /// Saves a version's incomplete multipart upload, or deletes the record with `None`. Fails with [`Error::Fenced`]
    /// unless `epoch` is the link's current epoch (fencing token).
    async fn set_upload(
        &self,
        link: &LinkId,
        epoch: u64,
        version: (&str, VersionId),
        upload_id: Option<&str>,
    ) -> Result<(), Error>;

    /// Records the epoch (fencing token) that a peer sent for an incoming link, named `peer site/rule/bucket`. Returns
    /// the highest epoch seen so far. Only a new epoch is written, so passing 0 is a pure lookup.
    async fn see_epoch(&self, incoming: &str, epoch: u64) -> Result<u64, Error>;

    /// Stores a conflict. A pair is stored once, and only the last [`CONFLICTS_MAX`] pairs are kept.
    async fn add_conflict(&self, conflict: &Conflict) -> Result<(), Error>;
    /// The newest conflicts, at most `limit`.
    async fn conflicts(&self, limit: usize) -> Result<Vec<Conflict>, Error>;

    /// Returns the generation and JSON of the last accepted spec of a resource (`kind/namespace/name`).
    async fn accepted_spec(&self, document: &str) -> Result<Option<(u64, String)>, Error>;
    /// Returns the name, generation and last accepted spec of every resource.
    async fn accepted_specs(&self) -> Result<Vec<(String, u64, String)>, Error>;
    /// Deletes the saved spec of a deleted resource.
    async fn forget_spec(&self, document: &str) -> Result<(), Error>;
    /// Saves the accepted spec of a resource.
    async fn accept_spec(&self, document: &str, generation: u64, spec: &str) -> Result<(), Error>;

    /// Lists the state saved by commands such as `suspend`, as subject (`rule/<uid>`, `peer/<name>`,
    /// `link/<uid>/<name>`) and JSON, ordered by subject.
    async fn verb_states(&self) -> Result<Vec<(String, String)>, Error>;
    /// Saves a command's state for a subject, or deletes it with `None`.
    async fn set_verb_state(&self, subject: &str, state: Option<&str>) -> Result<(), Error>;
    /// Saves a state if the caller still holds the lease, and returns whether it did. The default assumes one process.
    async fn set_leased_state(&self, _lease: Lease<'_>, subject: &str, state: Option<&str>) -> Result<bool, Error> {
        self.set_verb_state(subject, state).await.map(|()| true)
    }

    /// Returns the catalogs of external buckets.
    fn catalogs(&self) -> Arc<dyn catalog::Catalogs>;
    /// Returns the same catalogs for a few calls that must not wait behind a backlog.
    fn urgent_catalogs(&self) -> Arc<dyn catalog::Catalogs> {
        self.catalogs()
    }

    /// Reports the size of the journal. This counts every row, so call it rarely.
    async fn extent(&self) -> Result<JournalReport, Error>;
}

#[cfg(test)]
mod tests;
