//! Reads and writes the pool map. Every set that holds data has its own copy, so any one of them names all others.
use super::map::PoolMap;
use super::{Sets, View};
use crate::Error;
use crate::set::ErasureSet;
use crate::set::ballot::{NewId, RecordDraft};
use futures::future::join_all;
use std::sync::Arc;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, POOL_MAP};
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionKind};

/// The field of the system object that holds the map.
const FIELD: &str = "map";

impl Sets {
    /// Reads the map, unless that has been done, and returns the view with it.
    pub(crate) async fn load(&self) -> Result<Arc<View>, Error> {
        if self.view().map.is_none() {
            let _changing = self.changing.lock().await;
            if self.view().map.is_none() {
                self.read_map().await?;
            }
        }
        Ok(self.view())
    }

    async fn read_map(&self) -> Result<(), Error> {
        let attached = self.view().attached.clone();
        let sets = || attached.iter().flat_map(|pool| &pool.sets);
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        let copies = join_all(sets().map(|set| read_copy(set)).collect::<Vec<_>>()).await;
        for (set, copy) in sets().zip(copies) {
            match copy {
                Ok(copy) => found.push((set.id, copy)),
                Err(error @ Error::Corrupt(_)) => return Err(error),
                Err(error) => failures.push((set.id, error)),
            }
        }
        let map = PoolMap::current(&found, PoolMap::of_first(attached[0].id, attached[0].sets.len()));
        // The copy of a drained pool is no longer updated, and a pool that was never added has none.
        if !found.iter().any(|(set, _)| map.holds_data(set.pool))
            && let Some((_, error)) = failures.into_iter().find(|(set, _)| map.holds_data(set.pool))
        {
            return Err(error);
        }
        // A pool that was attached meanwhile may have a newer copy.
        self.publish(|view| View::new(view.attached.clone(), (view.attached.len() == attached.len()).then_some(map)));
        let is_read = self.view().map.is_some();
        is_read.then_some(()).ok_or_else(|| Error::Unavailable("a pool is being attached; retry the request".into()))
    }

    /// Changes the map in every set, and then in this process. After an error, the change may still take effect at the next
    /// start.
    pub(crate) async fn change_map(&self, change: impl FnOnce(&mut PoolMap) -> Result<(), Error>) -> Result<(), Error> {
        drop(self.ready().await?);
        let _changing = self.changing.lock().await;
        let view = self.view();
        let before = view.map.as_ref().expect("only a view with a problem forgets its map");
        let mut map = PoolMap { is_uneven: false, ..before.clone() };
        if before.generation > 0 && !before.is_uneven {
            map.pools.values_mut().for_each(|pool| pool.has_map = true);
        }
        change(&mut map)?;
        if map == *before && before.generation > 0 {
            return Ok(());
        }
        map.generation = self.clock.tick(Hlc::from_bits(before.generation)).bits();
        let is_new = |set: &&Arc<ErasureSet>| map.holds_data(set.id.pool) && !before.holds_data(set.id.pool);
        // A new pool that does not work must not become a part of the store.
        let (new, old): (Vec<_>, Vec<_>) = (view.in_use().filter(is_new).collect(), view.with_data().collect());
        new.iter().chain(&old).try_for_each(|set| set.admission().check_writable())?;
        for sets in [new, old] {
            let writes: Vec<_> = sets.into_iter().map(|set| write_copy(set, &map)).collect();
            if let Some(error) = join_all(writes).await.into_iter().find_map(Result::err) {
                self.publish(|view| view.with_map(PoolMap { is_uneven: true, ..before.clone() }));
                return Err(error);
            }
        }
        self.publish(|view| view.with_map(map));
        Ok(())
    }
}

async fn read_copy(set: &ErasureSet) -> Result<Option<PoolMap>, Error> {
    // A map is only written once acting on it is safe, so one that is in doubt can be used.
    let record = set.read_latest_with_doubt_policy(BucketId::SYSTEM, POOL_MAP, InDoubt::ListObjects).await?;
    let json = record.as_ref().and_then(|record| record.version.birth.as_ref()?.metadata.get(FIELD));
    let map = json.map(|json| serde_json::from_str(json)).transpose();
    map.map_err(|error| Error::Corrupt(format!("cannot decode the pool map of {}: {error}", set.id)))
}

async fn write_copy(set: &ErasureSet, map: &PoolMap) -> Result<(), Error> {
    let json = serde_json::to_string(map).expect("all map keys are numbers");
    let make = |hlc, version_id, _| {
        let order = Order { hlc, origin: Origin::new(POOL_MAP), version_id };
        let metadata = [(FIELD.to_owned(), json.clone())].into();
        let birth = Some(Birth { metadata, ..Birth::blank(order, VersionKind::Object) });
        Version { birth, ..Version::blank(POOL_MAP, version_id) }
    };
    let (bucket, id, data) = (BucketId::SYSTEM, NewId::Null, Default::default());
    set.write(RecordDraft { bucket, key: POOL_MAP, id, make: &make, data, test: None, traceparent: None }).await?;
    Ok(())
}
