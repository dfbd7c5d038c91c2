//! [`Floors`]: how far the consumers of a bucket have durably processed its change feed, and which versions they have.
use super::Feed;
use super::consumer::Consumer;
use super::unsent::notes::Places;
use crate::Error;
use crate::set::ErasureSet;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use storage_core::feed::cursor::Position;
use storage_core::feed::sets::{SetId, StoreCursor};
use storage_drive::Lsn;
use storage_model::record::BucketId;
use storage_model::version::Version;

/// A snapshot of the floors of a bucket's consumers. A floor moves back when a backfill or resync starts, so an old snapshot
/// does not prove that a version may be removed.
pub struct Floors {
    /// Each consumer's name and its position in the sets that it has read.
    consumers: Vec<(String, BTreeMap<SetId, Position>)>,
    /// The feed's count of rewinds before the snapshot was read.
    rewinds: usize,
}

impl Feed {
    /// Reads the floors of a bucket's consumers. One that this store does not know counts as nothing read.
    pub(crate) async fn floors(&self, bucket: BucketId) -> Result<Floors, Error> {
        let rewinds = self.rewinds.load(Ordering::SeqCst);
        Ok(self.floors_of(&self.consumers(bucket).await?, rewinds))
    }

    /// Like [`Self::floors`], but from a cache. Client requests use it. The removal of tombstones must not.
    pub(crate) async fn recent_floors(&self, bucket: BucketId) -> Result<Floors, Error> {
        let rewinds = self.rewinds.load(Ordering::SeqCst);
        let read = async { Box::pin(self.consumers(bucket)).await };
        Ok(self.floors_of(&self.recent_consumers.get(bucket, read).await?, rewinds))
    }

    fn floors_of(&self, consumers: &[Consumer], rewinds: usize) -> Floors {
        let view = self.sets.view();
        let floors = consumers.iter().map(|consumer| {
            let floor = StoreCursor::parse(consumer.floor.as_ref()).unwrap_or_default();
            let resume = |set: &ErasureSet| {
                Position::resume(floor.sets.get(&set.id)?, set.logs().set_logs(&set.logs().readable())).ok()
            };
            (consumer.name.clone(), view.with_data().filter_map(|set| Some((set.id, resume(set)?))).collect())
        });
        Floors { consumers: floors.collect(), rewinds }
    }

    /// Returns a consumer that may lack the current state of this version, or `None` if all have it. Reads the floors
    /// again if one may have moved back since the snapshot.
    pub(crate) async fn lacking(
        &self,
        floors: &Floors,
        bucket: BucketId,
        version: &Version,
    ) -> Result<Option<String>, Error> {
        let is_outdated = floors.rewinds != self.rewinds.load(Ordering::SeqCst);
        let renewed = if is_outdated { Some(Box::pin(self.floors(bucket)).await?) } else { None };
        let floors = renewed.as_ref().unwrap_or(floors);
        let sets = self.sets.view().for_key(bucket, &version.key);
        Ok(floors.lacking_in(&sets.iter().map(AsRef::as_ref).collect::<Vec<_>>(), bucket, version).await)
    }
}

impl Floors {
    /// Returns, for each slot of a set, the lowest log position that the consumers have processed, or [`Lsn::MAX`] if there are
    /// none. Consumers that already have the version state `held` are ignored.
    ///
    /// A slow drive may log a change after a consumer's position, although the consumer already received the change from another
    /// drive. A consumer therefore counts as having `held` once it has passed any position at which that state was delivered.
    pub(crate) fn passed(&self, set: &ErasureSet, bucket: BucketId, held: &Version) -> Vec<Lsn> {
        let sightings = set.logs().sightings();
        let floors = self.consumers.iter().map(|(_, floor)| floor.get(&set.id));
        let lacking: Vec<_> = floors.filter(|at| !at.is_some_and(|at| sightings.is_past(bucket, held, at))).collect();
        (0..set.drives.len()).map(|slot| lowest(lacking.iter().copied(), slot)).collect()
    }

    /// Returns the floor of one consumer.
    pub(super) fn places_of(&self, consumer: &str) -> Places {
        let floors = self.consumers.iter().filter(|(name, _)| name == consumer);
        floors.flat_map(|(_, floor)| floor.values()).flat_map(Position::places).collect()
    }

    /// Returns the LSN up to which all consumers have processed a drive's log, or [`Lsn::MAX`] if there are none.
    pub(crate) fn read_by_all(&self, set: SetId, slot: usize) -> Lsn {
        lowest(self.consumers.iter().map(|(_, floor)| floor.get(&set)), slot)
    }

    /// Returns a consumer that has passed no position at which a drive of these sets logged exactly this state of a version.
    pub(crate) async fn lacking_in(&self, sets: &[&ErasureSet], bucket: BucketId, version: &Version) -> Option<String> {
        let mut lacking: Vec<_> = self.consumers.iter().collect();
        let mut lookups = FuturesUnordered::new();
        for set in if lacking.is_empty() { &[] } else { sets } {
            for drive in &set.drives {
                lookups.push(async move {
                    (set.id, drive.slot(), drive.last_change(bucket, &version.key, version.id).await)
                });
            }
        }
        while !lacking.is_empty()
            && let Some((set, slot, change)) = lookups.next().await
        {
            let Some(change) = change.ok().flatten().filter(|change| change.record.version == *version) else {
                continue;
            };
            lacking
                .retain(|(_, floor)| !floor.get(&set).is_some_and(|at| at.reads(slot) && change.lsn <= at.place(slot)));
        }
        lacking.first().map(|(name, _)| name.clone())
    }
}

fn lowest<'a>(floors: impl Iterator<Item = Option<&'a Position>>, slot: usize) -> Lsn {
    floors.map(|floor| floor.map_or(0, |floor| floor.place(slot))).min().unwrap_or(Lsn::MAX)
}
