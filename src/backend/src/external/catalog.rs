//! The catalog of one bucket, as this process uses it: decoded rows, batched reads and commits, locks and cached notes.
use super::batch::Batcher;
use super::locks::{KeyMutexes, LEASE, Lock};
use super::notes::{COMPLETE, Note, Notes};
use super::problem::{busy, journal_failed, unavailable};
use super::row::{Row, Rows, is_provisional, order_of};
use crate::Error;
use isthmus_journal::catalog::{CatalogInfo, Catalogs, Change, Counters, Scope, StoredRow, Write};
use isthmus_report::ReasonCode;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_model::record::BucketId;
use storage_model::version::{Version, VersionId};
use tokio::sync::watch;
use tokio::time::Instant;

/// How often a process looks for what another process has changed or released.
pub const POLL: Duration = Duration::from_millis(200);

/// A row as the database holds it.
pub struct Saved {
    pub row: Row,
    pub sequence: u64,
    pub revision: u64,
}

/// The rows of a scope at the time they were read. They are boxed, because a map reserves space for eleven values.
pub struct Snapshot {
    pub scope: Scope,
    pub saved: BTreeMap<VersionId, Box<Saved>>,
}

impl Snapshot {
    /// Returns the snapshot of a key without rows.
    pub fn empty(key: &str) -> Snapshot {
        Snapshot { scope: Scope { key: key.into(), only: None }, saved: BTreeMap::new() }
    }

    /// Returns a copy of the rows to change.
    pub fn rows(&self) -> Rows {
        self.saved.iter().map(|(id, saved)| (*id, saved.row.clone())).collect()
    }

    /// Whether `rows` are unchanged.
    pub fn equals(&self, rows: &Rows) -> bool {
        self.saved.values().map(|saved| &saved.row).eq(rows.values())
    }

    /// Returns the versions that readers see.
    pub fn into_versions(self) -> impl Iterator<Item = Version> {
        self.saved.into_values().filter(|saved| saved.row.is_visible()).map(|saved| saved.row.version)
    }

    fn decode(scope: Scope, rows: &[StoredRow]) -> Result<Snapshot, Error> {
        let saved = rows.iter().map(|row| Ok((row.id, Box::new(decode(row)?)))).collect::<Result<_, Error>>()?;
        Ok(Snapshot { scope, saved })
    }
}

fn decode(stored: &StoredRow) -> Result<Saved, Error> {
    let row = Row::from_bytes(&stored.data).map_err(|error| {
        unavailable(
            ReasonCode::CatalogCorrupt,
            format!("a catalog row is invalid ({error}); restore or replace the journal"),
        )
    })?;
    Ok(Saved { row, sequence: stored.sequence, revision: stored.revision })
}

/// The catalog of one bucket.
pub struct Catalog {
    pub info: CatalogInfo,
    pub db: Arc<dyn Catalogs>,
    /// The end of the change feed, as far as this process has seen it.
    pub head: watch::Sender<u64>,
    /// The start time of the last successful check that the bucket has not been recreated.
    pub checked_at: tokio::sync::Mutex<Option<Instant>>,
    /// The name of this process in leases.
    holder: String,
    reads: Batcher<Scope, Vec<StoredRow>>,
    commits: Batcher<Change, Option<Counters>>,
    mutexes: KeyMutexes,
    notes: Mutex<Notes>,
    /// Serializes the reads and writes of notes, so that the cache never returns to an older state. The value is the start time
    /// of the last read.
    notes_io: tokio::sync::Mutex<Option<Instant>>,
    is_removed: AtomicBool,
}

impl Catalog {
    /// Opens a bucket's catalog, and creates it if necessary.
    pub async fn open(store: &super::ExternalStore, bucket: &str) -> Result<Catalog, Error> {
        let (db, created_millis) = (store.db.clone(), store.clock.now_millis());
        let id = i64::from_be_bytes(storage_drive::entropy::secret());
        let new = CatalogInfo { id, store: store.name.clone(), bucket: bucket.into(), created_millis };
        let info = db.create(&new).await.map_err(journal_failed)?;
        let id = info.id;
        let notes = Notes(db.notes(id).await.map_err(journal_failed)?);
        let holder = storage_drive::entropy::id().to_string();
        let head = watch::Sender::new(0);
        let reader = db.clone();
        let reads = Batcher::start(move |scopes: Vec<Scope>| {
            let db = reader.clone();
            async move {
                let rows = db.rows(id, &scopes).await?;
                let of = |scope: &Scope| rows.range(scope.range()).map(|(_, row)| row.clone()).collect::<Vec<_>>();
                Ok(scopes.iter().map(of).collect())
            }
        });
        let writer = (db.clone(), holder.clone(), head.clone());
        let (log, logged_as, name) = (store.changed.clone(), BucketId(storage_drive::entropy::id()), bucket.to_owned());
        let commits = Batcher::start(move |changes| {
            log.watch(logged_as, &name);
            let writing = log.writing(logged_as);
            let (db, holder, head) = writer.clone();
            async move {
                let results = db.commit(id, &holder, changes).await?;
                drop(writing);
                if let Some(last) = results.iter().flatten().next_back() {
                    head.send_if_modified(|head| std::mem::replace(head, last.head) != last.head);
                }
                Ok(results)
            }
        });
        Ok(Catalog {
            info,
            db,
            head,
            checked_at: None.into(),
            holder,
            reads,
            commits,
            mutexes: KeyMutexes::default(),
            notes: notes.into(),
            notes_io: Default::default(),
            is_removed: false.into(),
        })
    }

    /// Whether the catalog is known to be gone from the journal.
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Reads the counters. It fails if the catalog no longer exists, so it also proves that an empty read was really empty.
    pub async fn counters(&self) -> Result<Counters, Error> {
        self.db.counters(self.info.id).await.map_err(journal_failed)?.ok_or_else(|| {
            self.is_removed.store(true, Ordering::Relaxed);
            self.head.send_replace(0);
            unavailable(ReasonCode::CatalogReset, "the bucket's catalog was removed, and is being built again")
        })
    }

    /// Returns the cached notes.
    pub fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock()
    }

    /// Returns a note from the cache.
    pub fn note<T: DeserializeOwned>(&self, note: &Note<T>) -> Option<T> {
        self.notes().get(note)
    }

    /// Reads the notes that other processes have written. Concurrent calls share one read.
    pub async fn reload_notes(&self) -> Result<(), Error> {
        let called_at = Instant::now();
        let mut read_at = self.notes_io.lock().await;
        if read_at.is_some_and(|at| at > called_at) {
            return Ok(());
        }

        let started_at = Instant::now();
        let notes = self.db.notes(self.info.id).await.map_err(journal_failed)?;
        self.counters().await?;
        *self.notes() = Notes(notes);
        *read_at = Some(started_at);
        Ok(())
    }

    /// Saves a note, or deletes it with `None`.
    pub async fn set_note<T: Serialize>(&self, note: &Note<T>, value: Option<T>) -> Result<(), Error> {
        self.set_named(note.0, value).await
    }

    /// Saves or deletes a note whose name is not fixed.
    pub async fn set_named<T: Serialize>(&self, name: &str, value: Option<T>) -> Result<(), Error> {
        let _turn = self.notes_io.lock().await;
        self.write_note(name, value).await
    }

    /// Changes a note, atomically within this process.
    pub async fn change_note<T, R>(&self, note: &Note<T>, change: impl FnOnce(&mut T) -> R) -> Result<R, Error>
    where
        T: Serialize + DeserializeOwned + Default + Clone + PartialEq,
    {
        let _turn = self.notes_io.lock().await;
        let old = self.note(note).unwrap_or_default();
        let mut value = old.clone();
        let result = change(&mut value);
        if value != old {
            self.write_note(note.0, Some(value)).await?;
        }
        Ok(result)
    }

    async fn write_note<T: Serialize>(&self, name: &str, value: Option<T>) -> Result<(), Error> {
        let json = value.map(|value| serde_json::to_string(&value).expect("a note is plain data"));
        self.db.set_note(self.info.id, name, json.as_deref()).await.map_err(journal_failed)?;
        match json {
            Some(json) => self.notes().0.insert(name.into(), json),
            None => self.notes().0.remove(name),
        };
        Ok(())
    }

    /// Locks a key within this process, waiting up to `wait`.
    pub async fn lock_locally(&self, key: &str, wait: Duration) -> Result<Lock, Error> {
        let guard = tokio::time::timeout(wait, self.mutexes.of(key).lock_owned()).await;
        Ok(Lock::Local { _guard: guard.map_err(|_| busy())? })
    }

    /// Locks a key in all processes, waiting up to `wait`.
    pub async fn lock(&self, key: &str, wait: Duration) -> Result<Lock, Error> {
        let since = Instant::now();
        let local = self.lock_locally(key, wait).await?;
        if !self.db.is_shared() {
            return Ok(local);
        }
        while !self.db.lease(self.info.id, key, &self.holder, LEASE).await.map_err(journal_failed)? {
            self.counters().await?;
            if since.elapsed() >= wait {
                return Err(busy());
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(local.with_lease(self.db.clone(), self.info.id, key.into(), self.holder.clone()))
    }

    /// Reads the rows of a key, or only that of one version.
    pub async fn load(&self, key: &str, only: Option<VersionId>) -> Result<Snapshot, Error> {
        let scope = Scope { key: key.into(), only };
        let rows = self.reads.call(scope.clone()).await?;
        Snapshot::decode(scope, &rows)
    }

    /// Reads about `limit` rows as whole keys, starting at the key `from`. The flag says whether more keys may follow.
    pub async fn keys_from(&self, from: &str, limit: usize) -> Result<(Vec<Snapshot>, bool), Error> {
        let rows = self.db.rows_from(self.info.id, from, limit).await.map_err(journal_failed)?;
        let has_more = rows.len() == limit;
        let decode = |rows: &[StoredRow]| Snapshot::decode(Scope { key: rows[0].key.clone(), only: None }, rows);
        let mut keys = rows.chunk_by(|a, b| a.key == b.key).map(decode).collect::<Result<Vec<_>, _>>()?;
        if has_more && let Some(last) = keys.last_mut() {
            *last = self.load(&last.scope.key, None).await?;
        }
        self.counters().await?;
        Ok((keys, has_more))
    }

    /// Reads up to `limit` rows after a change feed position.
    pub async fn feed(&self, after: u64, limit: usize) -> Result<Vec<Saved>, Error> {
        self.db.feed(self.info.id, after, limit).await.map_err(journal_failed)?.iter().map(decode).collect()
    }

    /// Replaces the rows of a snapshot, and updates the snapshot. It fails as busy if they have changed since they were read.
    pub async fn save(&self, snapshot: &mut Snapshot, rows: &mut Rows, now_millis: u64) -> Result<(), Error> {
        if snapshot.equals(rows) {
            return Ok(());
        }
        let change = plan_change(snapshot, rows, &self.notes(), now_millis);
        let written: Vec<(VersionId, bool)> = change.writes.iter().map(|write| (write.id, write.moves)).collect();
        let Some(Counters { mut head, revision }) = self.commits.call(change).await? else {
            self.counters().await?;
            return Err(busy());
        };
        snapshot.saved.retain(|id, _| rows.contains_key(id));
        for (id, moves) in written.into_iter().rev() {
            let sequence = if moves { head } else { snapshot.saved.get(&id).map_or(0, |saved| saved.sequence) };
            head -= u64::from(moves);
            snapshot.saved.insert(id, Box::new(Saved { row: rows[&id].clone(), sequence, revision }));
        }
        Ok(())
    }
}

/// Returns the lowest key that comes after `key`.
pub fn successor(key: &str) -> String {
    format!("{key}\0")
}

/// Returns the change from `snapshot` to `rows`, and dates the rows that move in the change feed.
fn plan_change(snapshot: &Snapshot, rows: &mut Rows, notes: &Notes, now_millis: u64) -> Change {
    let mut writes = Vec::new();
    for (id, row) in rows.iter_mut() {
        let old = snapshot.saved.get(id);
        if old.is_some_and(|old| old.row == *row) {
            continue;
        }
        let moves = row.is_visible() && old.is_none_or(|old| is_change(&old.row.version, &row.version));
        if moves {
            row.pending_since = match (old, order_of(&row.version)) {
                (Some(old), _) if old.sequence > notes.delivered() => old.row.pending_since,
                // The time that it took to find a new version is part of its lag.
                (None, Some(order)) => {
                    notes.get(&COMPLETE).map_or(0, |scan| scan.started_millis).max(order.hlc.millis()).min(now_millis)
                }
                _ => now_millis,
            };
        }
        writes.push(Write { id: *id, data: row.to_bytes(), moves });
    }
    writes.sort_by_key(|write| order_of(&rows[&write.id].version));
    Change {
        scope: snapshot.scope.clone(),
        expected: snapshot.saved.iter().map(|(id, saved)| (*id, saved.revision)).collect(),
        writes,
        removals: snapshot.saved.keys().filter(|id| !rows.contains_key(id)).copied().collect(),
    }
}

/// Whether `new` is a change that consumers must see. Completing a provisional birth is not, because each consumer requests that
/// itself.
fn is_change(old: &Version, new: &Version) -> bool {
    if is_provisional(old) && order_of(old) == order_of(new) {
        (&old.tags, &old.access, &old.later_guards, &old.purges)
            != (&new.tags, &new.access, &new.later_guards, &new.purges)
    } else {
        old != new
    }
}
