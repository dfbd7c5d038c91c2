//! The catalogs of the in-memory journal.
use async_trait::async_trait;
use isthmus_journal::Error;
use isthmus_journal::catalog::{CatalogInfo, Catalogs, Change, Counters, RowMap, Scope, StoredRow, apply};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::time::Instant;

/// Catalogs in memory. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryCatalogs(Arc<Mutex<BTreeMap<i64, (CatalogInfo, Tables)>>>);

#[derive(Default)]
struct Tables {
    counters: Counters,
    rows: RowMap,
    notes: BTreeMap<String, String>,
    leases: BTreeMap<String, (String, Instant)>,
}

impl MemoryCatalogs {
    /// Runs `work` on a catalog's tables, or returns the default value if the catalog does not exist.
    fn with<T: Default>(&self, catalog: i64, work: impl FnOnce(&mut Tables) -> T) -> Result<T, Error> {
        let mut all = self.0.lock();
        let Some((_, tables)) = all.get_mut(&catalog) else { return Ok(T::default()) };
        tables.leases.retain(|_, (_, until)| *until > Instant::now());
        Ok(work(tables))
    }
}

#[async_trait]
impl Catalogs for MemoryCatalogs {
    fn is_shared(&self) -> bool {
        true
    }
    async fn create(&self, new: &CatalogInfo) -> Result<CatalogInfo, Error> {
        let mut all = self.0.lock();
        if let Some((info, _)) = all.values().find(|(info, _)| info.store == new.store && info.bucket == new.bucket) {
            return Ok(info.clone());
        }
        all.insert(new.id, (new.clone(), Tables::default()));
        Ok(new.clone())
    }
    async fn list(&self) -> Result<Vec<CatalogInfo>, Error> {
        Ok(self.0.lock().values().map(|(info, _)| info.clone()).collect())
    }
    async fn remove(&self, catalogs: &[i64]) -> Result<(), Error> {
        self.0.lock().retain(|id, _| !catalogs.contains(id));
        Ok(())
    }
    async fn counters(&self, catalog: i64) -> Result<Option<Counters>, Error> {
        self.with(catalog, |tables| Some(tables.counters))
    }
    async fn rows(&self, catalog: i64, scopes: &[Scope]) -> Result<RowMap, Error> {
        self.with(catalog, |tables| {
            let rows = scopes.iter().flat_map(|scope| tables.rows.range(scope.range()));
            rows.map(|(name, row)| (name.clone(), row.clone())).collect()
        })
    }
    async fn rows_from(&self, catalog: i64, from: &str, limit: usize) -> Result<Vec<StoredRow>, Error> {
        let first = (from.to_owned(), VersionId::NULL);
        self.with(catalog, |tables| tables.rows.range(first..).take(limit).map(|(_, row)| row.clone()).collect())
    }
    async fn feed(&self, catalog: i64, after: u64, limit: usize) -> Result<Vec<StoredRow>, Error> {
        self.with(catalog, |tables| {
            let mut rows: Vec<_> = tables.rows.values().filter(|row| row.sequence > after).collect();
            rows.sort_by_key(|row| row.sequence);
            rows.into_iter().take(limit).cloned().collect()
        })
    }
    async fn commit(&self, catalog: i64, holder: &str, changes: Vec<Change>) -> Result<Vec<Option<Counters>>, Error> {
        let refused = vec![None; changes.len()];
        let results = self.with(catalog, |tables| {
            let leased = tables.leases.iter().filter(|(_, (other, _))| other != holder);
            let leased = leased.map(|(key, _)| key.clone().into_bytes()).collect();
            Some(apply(&mut tables.rows, &mut tables.counters, &leased, changes))
        })?;
        Ok(results.unwrap_or(refused))
    }
    async fn notes(&self, catalog: i64) -> Result<BTreeMap<String, String>, Error> {
        self.with(catalog, |tables| tables.notes.clone())
    }
    async fn set_note(&self, catalog: i64, name: &str, value: Option<&str>) -> Result<(), Error> {
        self.with(catalog, |tables| {
            tables.notes.remove(name);
            tables.notes.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        })
    }
    async fn lease(&self, catalog: i64, key: &str, holder: &str, ttl: Duration) -> Result<bool, Error> {
        self.with(catalog, |tables| {
            let is_free = tables.leases.get(key).is_none_or(|(other, _)| other == holder);
            if is_free {
                tables.leases.insert(key.into(), (holder.into(), Instant::now() + ttl));
            }
            is_free
        })
    }
    async fn end_lease(&self, catalog: i64, key: &str, holder: &str) -> Result<(), Error> {
        self.with(catalog, |tables| tables.leases.retain(|leased, (by, _)| leased != key || by != holder))
    }
}
