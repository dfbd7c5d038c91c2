//! The tables that hold the catalogs of external buckets. A row's data is opaque here; `store::external` defines it.
//!
//! Rows change by compare-and-swap. The commits of one catalog are serialized, so change feed positions become visible in
//! order and a reader never skips one.
pub(super) mod sql;

use super::Error;
use async_trait::async_trait;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use storage_model::version::VersionId;

/// The highest version ID.
const LAST_ID: [u8; 16] = [u8::MAX; 16];

/// The note in which a shared journal records when its database's server last changed, in Unix milliseconds.
pub const RESTARTED_NOTE: &str = "restarted";
/// Like [`RESTARTED_NOTE`], but only for a new server that may well lack the last commits.
pub const REWOUND_NOTE: &str = "rewound";

/// Identifies the catalog of one bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogInfo {
    /// A random number, so that a catalog that is created again differs from the earlier one.
    pub id: i64,
    pub store: String,
    pub bucket: String,
    pub created_millis: u64,
}

/// How far a catalog has advanced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The last change feed position.
    pub head: u64,
    /// The revision of the last change.
    pub revision: u64,
}

/// One version in a catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    pub key: String,
    pub id: VersionId,
    /// The row's position in the change feed, or 0 if it has none.
    pub sequence: u64,
    /// The revision of the change that last wrote the row.
    pub revision: u64,
    pub data: Vec<u8>,
}

/// The rows of one key: all of them, or only that of one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    pub key: String,
    pub only: Option<VersionId>,
}

/// Rows by key and version ID.
pub type RowMap = BTreeMap<(String, VersionId), StoredRow>;

impl Scope {
    /// Returns the part of a [`RowMap`] that this scope covers.
    pub fn range(&self) -> RangeInclusive<(String, VersionId)> {
        let last = self.only.unwrap_or(VersionId::from_bytes(LAST_ID));
        (self.key.clone(), self.only.unwrap_or(VersionId::NULL))..=(self.key.clone(), last)
    }
}

/// An atomic change to the rows of one key.
#[derive(Clone, Debug)]
pub struct Change {
    pub scope: Scope,
    /// The revision of every row in the scope when it was read. The change is refused if any of them differs now.
    pub expected: BTreeMap<VersionId, u64>,
    /// The rows to write, in change feed order.
    pub writes: Vec<Write>,
    pub removals: Vec<VersionId>,
}

/// The new content of a row.
#[derive(Clone, Debug)]
pub struct Write {
    pub id: VersionId,
    pub data: Vec<u8>,
    /// Whether the row moves to the end of the change feed.
    pub moves: bool,
}

/// The catalogs in a journal. Every write is durable when the call returns.
#[async_trait]
pub trait Catalogs: Send + Sync {
    /// Whether other processes may use the same catalogs.
    fn is_shared(&self) -> bool;
    /// Returns the catalog of a store's bucket, and creates it from `new` if there is none.
    async fn create(&self, new: &CatalogInfo) -> Result<CatalogInfo, Error>;
    async fn list(&self) -> Result<Vec<CatalogInfo>, Error>;
    /// Removes catalogs with everything in them, and finishes any removal that was interrupted.
    async fn remove(&self, catalogs: &[i64]) -> Result<(), Error>;
    /// Returns a catalog's counters, or `None` if it does not exist.
    async fn counters(&self, catalog: i64) -> Result<Option<Counters>, Error>;
    async fn rows(&self, catalog: i64, scopes: &[Scope]) -> Result<RowMap, Error>;
    /// Reads up to `limit` rows whose key is `from` or higher, ordered by the key's bytes and the version ID.
    async fn rows_from(&self, catalog: i64, from: &str, limit: usize) -> Result<Vec<StoredRow>, Error>;
    /// Reads up to `limit` rows after a change feed position, in feed order.
    async fn feed(&self, catalog: i64, after: u64, limit: usize) -> Result<Vec<StoredRow>, Error>;
    /// Applies changes in one transaction, and returns the counters after each. The result is `None` for a change that was
    /// refused: its rows have changed, another holder has the lease on its key, or the catalog does not exist.
    async fn commit(&self, catalog: i64, holder: &str, changes: Vec<Change>) -> Result<Vec<Option<Counters>>, Error>;
    /// Reads a catalog's notes by name.
    async fn notes(&self, catalog: i64) -> Result<BTreeMap<String, String>, Error>;
    /// Saves a note, or deletes it with `None`.
    async fn set_note(&self, catalog: i64, name: &str, value: Option<&str>) -> Result<(), Error>;
    /// Acquires or renews the lease on a key. Returns `false` if another holder has it.
    async fn lease(&self, catalog: i64, key: &str, holder: &str, ttl: Duration) -> Result<bool, Error>;
    async fn end_lease(&self, catalog: i64, key: &str, holder: &str) -> Result<(), Error>;
}

/// Applies changes to `rows`, which holds at least the rows in their scopes. Others have the leases on the keys in `leased`.
pub fn apply(
    rows: &mut RowMap,
    counters: &mut Counters,
    leased: &BTreeSet<Vec<u8>>,
    changes: Vec<Change>,
) -> Vec<Option<Counters>> {
    let apply_one = |Change { scope, expected, writes, removals }| {
        let current = rows.range(scope.range()).map(|(_, row)| (row.id, row.revision));
        if leased.contains(scope.key.as_bytes()) || !current.eq(expected) {
            return None;
        }
        counters.revision += 1;
        for id in removals {
            rows.remove(&(scope.key.clone(), id));
        }
        for Write { id, data, moves } in writes {
            let name = (scope.key.clone(), id);
            counters.head += u64::from(moves);
            let sequence = if moves { counters.head } else { rows.get(&name).map_or(0, |row| row.sequence) };
            rows.insert(name, StoredRow { key: scope.key.clone(), id, sequence, revision: counters.revision, data });
        }
        Some(*counters)
    };
    changes.into_iter().map(apply_one).collect()
}
