//! Moves one version between erasure sets, and leaves each version in only one (commit protocol rules 48 and 49).
use super::placement::glance;
use super::split::SplitVersions;
use super::{KeyHash, SetId, Sets, View};
use crate::Error;
use crate::set::ErasureSet;
use crate::set::across::Elsewhere;
use crate::set::ballot::{NewId, RecordDraft, Test};
use crate::set::blob::BlobSet;
use crate::set::union::{merge_version, rank};
use futures::future::try_join_all;
use std::sync::{Arc, OnceLock};
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::{has_no_components, later_components};
use storage_model::record::{BucketId, MOVED, POOL_MAP, Record, SPARES};
use storage_model::version::{Version, VersionId, merge};
use tokio::sync::{Mutex, MutexGuard};

/// The number of locks that the versions share.
const LOCKS: usize = 4_096;
const CHANGED: &str = "version unchanged since it was read for a move";

/// Locks that keep a version from being changed while it moves between sets. Tag, lock and delete changes have no
/// ballots that would order them.
#[derive(Default)]
pub(super) struct VersionLocks(OnceLock<Box<[Mutex<()>]>>);

impl VersionLocks {
    pub(super) async fn lock(&self, at: VersionAt<'_>) -> Option<MutexGuard<'_, ()>> {
        let locks = self.0.get_or_init(|| (0..LOCKS).map(|_| Mutex::default()).collect());
        let hash = KeyHash(KeyHash::of(at.key).0 ^ u128::from_be_bytes(*at.id.as_bytes()) as u64);
        if planted::has(Planted::MovesUnlocked) { None } else { Some(locks[hash.set_index(LOCKS)].lock().await) }
    }
}

/// A set, and its record of a version.
type Holder = (Arc<ErasureSet>, Record);

/// One version, in whichever sets have it.
#[derive(Clone, Copy)]
pub(super) struct VersionAt<'a> {
    pub(super) view: &'a View,
    pub(super) bucket: BucketId,
    pub(super) key: &'a str,
    pub(super) id: VersionId,
}

/// A version after [`VersionAt::consolidate`].
#[derive(Default)]
pub(super) struct Consolidated {
    /// The set whose record counts.
    home: Option<Holder>,
    /// Whether the consolidation had to write anything.
    was_split: bool,
}

impl<'a> VersionAt<'a> {
    fn of(view: &'a View, record: &'a Record) -> VersionAt<'a> {
        VersionAt { view, bucket: record.bucket, key: record.key(), id: record.id() }
    }

    /// Returns the sets that have a record or a stub of the version. No earlier attempt of it can appear later.
    async fn final_holders(self) -> Result<Vec<Holder>, Error> {
        let sets = self.view.for_key(self.bucket, self.key);
        let records = try_join_all(sets.iter().map(|set| set.read_widely(self.bucket, self.key, self.id))).await?;
        Ok(holders_among(sets, records))
    }

    fn is_on_three_nodes(self) -> bool {
        self.view.for_key(self.bucket, self.key).iter().any(|set| set.is_on_three_nodes())
    }

    /// Returns the sets that have a record or a stub of the version, while any one node may be down. On three nodes, a copy or
    /// a stub on that node can still be adopted, so nothing may be removed because of the result (rule 53).
    pub(super) async fn holders(self) -> Result<Vec<Holder>, Error> {
        if !self.is_on_three_nodes() {
            return self.final_holders().await;
        }
        let sets = self.view.for_key(self.bucket, self.key);
        let reads = sets.iter().map(|set| set.read_stored_version(self.bucket, self.key, self.id));
        let records = try_join_all(reads).await?;
        Ok(holders_among(sets, records))
    }

    /// Returns the set in which the version is changed, while any one node may be down. The caller holds the version's lock.
    pub(super) async fn home(self) -> Result<Option<Arc<ErasureSet>>, Error> {
        let consolidated = if self.is_on_three_nodes() {
            self.merge_into_home(&self.holders().await?).await?
        } else {
            self.consolidate().await?
        };
        Ok(consolidated.home.map(|(set, _)| set))
    }

    /// Gives the record that counts all changes of the version, and replaces the live records in other sets with stubs. The
    /// caller holds the version's lock.
    pub(super) async fn consolidate(self) -> Result<Consolidated, Error> {
        let holders = self.final_holders().await?;
        let mut consolidated = self.merge_into_home(&holders).await?;
        let Some(home) = consolidated.home.as_ref().map(|(set, _)| set.id) else { return Ok(consolidated) };
        for (set, record) in &holders {
            if set.id != home && record.version.is_live() {
                consolidated.was_split = true;
                replace_with_stub(set, record).await?;
            }
        }
        Ok(consolidated)
    }

    /// Chooses the record that counts, and gives it all changes of the version.
    async fn merge_into_home(self, holders: &[Holder]) -> Result<Consolidated, Error> {
        let counting = holders.iter().filter(|(_, record)| !record.version.is_stub());
        let merged = merge_version(&holders.iter().map(|(_, record)| record).collect::<Vec<_>>());
        let home = counting.max_by_key(|(set, record)| {
            // Complete records of a version with an ID are equivalent, so one that need not move is preferred.
            let is_complete = merged.as_ref().is_some_and(|merged| match merged.version.purged() {
                Some(_) => record.version.purged().is_some(),
                None => record.version.birth == merged.version.birth,
            });
            (!self.id.is_null() && is_complete && self.view.is_active(set), rank(record))
        });
        let Some(((home, held), merged)) = home.zip(merged) else { return Ok(Consolidated::default()) };
        let mut kept = held.clone();
        let was_split =
            !self.id.is_null() && merge::join(&mut kept.version, &later_components(&merged.version)).changed;
        if was_split {
            home.join_components(self.bucket, later_components(&merged.version), |_| 0).await?;
        }
        Ok(Consolidated { home: Some((home.clone(), kept)), was_split })
    }

    /// Consolidates after a write that is committed either way. If that fails, the version is queued for a retry.
    pub(super) async fn consolidate_or_queue(self, queue: &SplitVersions) {
        if let Err(error) = Box::pin(self.consolidate()).await {
            tracing::debug!(key = self.key, %error, "Cannot free a replaced version in another pool yet.");
            queue.push((self.bucket, self.key.to_owned(), self.id));
        }
    }
}

fn holders_among(sets: Vec<Arc<ErasureSet>>, records: Vec<Option<Record>>) -> Vec<Holder> {
    sets.into_iter().zip(records).filter_map(|(set, record)| Some((set, record?))).collect()
}

/// Whether this is a copy that every set or pool keeps for itself.
pub(crate) fn stays_in_set(record: &Record) -> bool {
    record.bucket == BucketId::SYSTEM && (record.key() == POOL_MAP || record.key().starts_with(SPARES))
}

/// Writes a record that raises no event. A null version is only written while `seen` is the current one.
async fn write_without_event(
    set: &ErasureSet,
    (version, data): (Version, BlobSet),
    seen: &Record,
    elsewhere: &Elsewhere,
) -> Result<(), Error> {
    let unchanged = |records: &[Record]| {
        let is_seen = |record: &Record| record.id().is_null() && record.ballot == seen.ballot;
        records.iter().any(is_seen).then_some(()).ok_or(Error::PreconditionFailed(CHANGED))
    };
    let draft = RecordDraft {
        bucket: seen.bucket,
        key: seen.key(),
        id: NewId::Given(seen.id()),
        make: &|_, _, _| version.clone(),
        data,
        test: seen.id().is_null().then_some(&unchanged as Test<'_>),
        traceparent: (version.is_stub() || !planted::has(Planted::MovesRaiseEvents)).then(|| MOVED.to_owned()),
    };
    set.write_beside(&draft, elsewhere).await.map(drop)
}

/// Replaces a record with a stub, which frees its data.
async fn replace_with_stub(set: &ErasureSet, record: &Record) -> Result<(), Error> {
    if planted::has(Planted::SourceKept) {
        return Ok(());
    }
    match write_without_event(set, (record.version.to_stub(), BlobSet::default()), record, &Elsewhere::default()).await
    {
        Err(Error::PreconditionFailed(_)) => Ok(()),
        written => written,
    }
}

/// What happens to the data of a version that moves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cargo {
    Shards,
    /// The record keeps describing data whose shards are gone, because it is in a storage tier or was freed.
    NamesOnly,
    Nothing,
}

impl Sets {
    /// Whether a set may drop its tombstone or stub of a version, because no other set has a record that it hides or
    /// lacks a change that it has. Otherwise this call consolidates the version, so that a later call can succeed.
    pub(crate) async fn may_forget(&self, bucket: BucketId, key: &str, id: VersionId) -> Result<bool, Error> {
        let view = self.ready().await?;
        if view.for_key(bucket, key).len() == 1 || planted::has(Planted::ForgetsAlone) {
            return Ok(true);
        }
        let at = VersionAt { view: &view, bucket, key, id };
        let _locked = self.locks.lock(at).await;
        Ok(!Box::pin(at.consolidate()).await?.was_split)
    }

    /// Frees the second record of a version, if a crash has left one in another pool. Scrubbing offers every live
    /// version once in each pass.
    pub(crate) async fn free_duplicate(&self, record: &Record) {
        let Ok(view) = self.ready().await else { return };
        if view.for_key(record.bucket, record.key()).len() > 1 && !stays_in_set(record) {
            let at = VersionAt::of(&view, record);
            let _locked = self.locks.lock(at).await;
            at.consolidate_or_queue(&self.split).await;
        }
    }

    /// Whether the record of a version that counts is in the set `source`.
    pub(crate) async fn is_home(&self, source: SetId, record: &Record) -> Result<bool, Error> {
        let view = self.ready().await?;
        let at = VersionAt::of(&view, record);
        let _locked = self.locks.lock(at).await;
        Ok(at.consolidate().await?.home.is_some_and(|(home, _)| home.id == source))
    }

    /// Moves a version out of a set that is draining. Returns `false` if it is still there, because it has changed since it was
    /// read. With `keeps_ids`, the new blobs remember the IDs by which a storage tier knows them.
    pub(crate) async fn move_out(
        &self,
        source: &ErasureSet,
        record: &Record,
        cargo: Cargo,
        keeps_ids: bool,
    ) -> Result<bool, Error> {
        let held = BlobSet::of(record);
        let target = {
            let view = self.ready().await?;
            let mut active = view.for_key(record.bucket, record.key());
            active.retain(|set| view.is_active(set));
            let known = if active.len() > 1 { glance(active, record.bucket, record.key()).await? } else { Vec::new() };
            view.choose(KeyHash::to_move(record), &known, held.bytes())
        };
        let mut data = match cargo {
            Cargo::Shards => target.blobs().copy_blobs(source, &held).await?,
            Cargo::NamesOnly => target.blobs().rename_blobs(&held),
            Cargo::Nothing => BlobSet::default(),
        };
        if keeps_ids {
            data.blobs.iter_mut().zip(&record.blobs).for_each(|(new, old)| new.set_first_id(old.first_id()));
        }
        let view = self.ready().await?;
        let at = VersionAt::of(&view, record);
        let _locked = self.locks.lock(at).await;
        let Some((_, now)) = at.consolidate().await?.home.filter(|(home, _)| home.id == source.id) else {
            return Ok(true);
        };
        let is_same = now.ballot == record.ballot && now.version == record.version;
        if !is_same || !view.is_active(&target) || view.is_active(source) {
            return Ok(false);
        }
        match commit_copy(at, &target, record, data).await {
            Err(Error::PreconditionFailed(_)) => return Ok(false),
            committed => committed?,
        }
        if record.version.is_live() {
            replace_with_stub(source, record).await?;
        }
        Ok(true)
    }
}

async fn commit_copy(at: VersionAt<'_>, target: &ErasureSet, record: &Record, data: BlobSet) -> Result<(), Error> {
    if record.version.birth.is_some() {
        let others = at.view.for_key(at.bucket, at.key).into_iter().filter(|set| set.id != target.id);
        target.clock.observe(record.ballot);
        write_without_event(target, (record.version.clone(), data), record, &Elsewhere::new(others, [])).await?;
    }
    // This also flags the changes as stored by a write quorum.
    let changes = later_components(&record.version);
    if !at.id.is_null() && !has_no_components(&changes) {
        target.join_traced(at.bucket, changes, |_| u64::MAX, Some(MOVED.to_owned())).await?;
    }
    Ok(())
}
