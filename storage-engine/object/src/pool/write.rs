//! Commits records and changes in a store with several sets (commit protocol rules 47 and 48). A record goes to the set that
//! has its data.
use super::placement::{Glance, glance};
use super::relocate::VersionAt;
use super::{KeyHash, SetId, Sets, View};
use crate::Error;
use crate::set::ErasureSet;
use crate::set::across::Elsewhere;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use std::sync::Arc;
use storage_drive::Lsn;
use storage_model::quorum::participant::later_components;
use storage_model::record::{Blob, BucketId, Record, reading};
use storage_model::version::{Version, VersionId, merge};

impl Sets {
    /// Commits a record, as `ErasureSet::write` does. Data in a pool that is full or draining is first copied to another one.
    pub(crate) async fn write(&self, mut draft: RecordDraft<'_>) -> Result<Record, Error> {
        draft.traceparent.take_if(|traceparent| reading::is_reserved(traceparent));
        let view = self.ready().await?;
        match view.only.as_ref().filter(|set| draft.data.is_in(set.id)) {
            Some(set) => set.write_beside(&draft, &Elsewhere::default()).await,
            None => Box::pin(self.write_to_pools(&view, draft, false)).await,
        }
    }

    /// Commits a record whose test requires that the record with the same data is unchanged. The data may therefore stay in a
    /// pool that is draining: the drain has not come past it yet. The same holds for a kept record.
    pub(crate) async fn rewrite(&self, mut draft: RecordDraft<'_>) -> Result<Record, Error> {
        draft.traceparent.take_if(|traceparent| reading::is_reserved(traceparent));
        Box::pin(self.write_to_pools(&*self.ready().await?, draft, true)).await
    }

    async fn write_to_pools(&self, view: &View, mut draft: RecordDraft<'_>, may_stay: bool) -> Result<Record, Error> {
        let (bucket, key) = (draft.bucket, draft.key);
        self.note_request(bucket);
        let sets = view.for_key(bucket, key);
        if sets.len() > 1 && !matches!(draft.id, NewId::Fresh) {
            self.deletes.announce(key).await;
        }
        let known = match &sets[..] {
            [only] => vec![(only.clone(), Default::default())],
            _ => glance(sets, bucket, key).await?,
        };
        let hash = KeyHash::of_record(bucket, key);
        let set = view.set_for(hash, &known, &draft.data, may_stay);
        draft.data = view.copy_to(&set, draft.data).await?;
        match self.commit(view, &set, &known, &draft).await {
            Err(Error::Full) => {
                set.capacity().measure();
                let other = view.choose(hash, &known, draft.data.bytes());
                if other.id == set.id || other.capacity().recent().free_bytes == 0 {
                    return Err(Error::Full);
                }
                draft.data = view.copy_to(&other, draft.data).await.map_err(|_| Error::Full)?;
                self.commit(view, &other, &known, &draft).await
            }
            written => written,
        }
    }

    async fn commit(
        &self,
        view: &View,
        set: &ErasureSet,
        known: &[Glance],
        draft: &RecordDraft<'_>,
    ) -> Result<Record, Error> {
        let others = || known.iter().filter(|(other, _)| other.id != set.id);
        let elsewhere = Elsewhere::new(others().map(|(set, _)| set.clone()), others().map(|(_, view)| view));
        let at = |id| VersionAt { view, bucket: draft.bucket, key: draft.key, id };
        match draft.id {
            NewId::Given(id) if known.len() > 1 => self.commit_given(at(id), set, &elsewhere, draft).await,
            NewId::Null => {
                let is_null = |record: &Record| record.id().is_null() && record.version.is_live();
                let overwrites = others().flat_map(|(_, view)| &view.records).any(|record| is_null(record));
                let written = set.write_beside(draft, &elsewhere).await?;
                if overwrites {
                    let _locked = self.locks.lock(at(VersionId::NULL)).await;
                    at(VersionId::NULL).consolidate_or_queue(&self.split).await;
                }
                Ok(written)
            }
            NewId::Fresh | NewId::Given(_) => set.write_beside(draft, &elsewhere).await,
        }
    }

    /// Commits a version that other sets may already know, for example by a delete that has arrived before it.
    async fn commit_given(
        &self,
        at: VersionAt<'_>,
        set: &ErasureSet,
        elsewhere: &Elsewhere,
        draft: &RecordDraft<'_>,
    ) -> Result<Record, Error> {
        let _locked = self.locks.lock(at).await;
        let mut held = at.holders().await?;
        held.retain(|(holder, _)| holder.id != set.id);
        let make = |hlc, id, base| {
            let mut version = (draft.make)(hlc, id, base);
            for (_, record) in &held {
                merge::join(&mut version, &later_components(&record.version));
            }
            version
        };
        let (data, traceparent) = (draft.data.clone(), draft.traceparent.clone());
        let written = set.write_beside(&RecordDraft { make: &make, data, traceparent, ..*draft }, elsewhere).await?;
        if !held.is_empty() {
            at.consolidate_or_queue(&self.split).await;
        }
        Ok(written)
    }

    /// Brings the blobs of a future version into one set that may hold its key.
    pub(crate) async fn gather(&self, bucket: BucketId, key: &str, data: BlobSet) -> Result<BlobSet, Error> {
        let view = self.ready().await?;
        let known: Vec<Glance> = view.for_key(bucket, key).into_iter().map(|set| (set, Default::default())).collect();
        view.copy_to(&view.set_for(KeyHash::of(key), &known, &data, false), data).await
    }

    /// Merges changes into a version, as `ErasureSet::join_traced` does. `passed` returns, for each slot of a set, how far all
    /// change feed consumers have processed its log. Returns how many drives of how many had synced the changes.
    pub(crate) async fn join(
        &self,
        bucket: BucketId,
        version: Version,
        passed: impl FnOnce(&ErasureSet) -> Vec<Lsn>,
        traceparent: Option<String>,
    ) -> Result<(usize, usize), Error> {
        let view = self.ready().await?;
        let (set, _locked) = match &view.for_key(bucket, &version.key)[..] {
            [only] => (only.clone(), None),
            _ => {
                self.deletes.announce(&version.key).await;
                let at = VersionAt { view: &view, bucket, key: &version.key, id: version.id };
                let locked = self.locks.lock(at).await;
                let home = Box::pin(at.home()).await?;
                (home.unwrap_or_else(|| view.choose(KeyHash::of(at.key), &[], 0)), Some(locked))
            }
        };
        let (passed, traceparent) =
            (passed(&set), traceparent.filter(|traceparent| !reading::is_reserved(traceparent)));
        Ok((set.join_traced(bucket, version, |slot| passed[slot], traceparent).await?, set.drives.len()))
    }

    pub(crate) fn set_with_data_of(&self, record: &Record) -> Option<Arc<ErasureSet>> {
        self.view().of_blob(record.blobs.first()?.id).ok().cloned()
    }

    /// Tells the drives to free a record's shards, because its data is stored elsewhere.
    pub(crate) async fn release_shards(&self, record: &Record) {
        if let Some(set) = self.set_with_data_of(record) {
            set.release_shards(record).await;
        }
    }
}

impl View {
    /// Returns the set in `known` that has the most of the data and room for the rest, or else the best one for new data.
    fn set_for(&self, hash: KeyHash, known: &[Glance], data: &BlobSet, may_drain: bool) -> Arc<ErasureSet> {
        let is_in = |blob: &Blob, set: &ErasureSet| SetId::of_blob(blob.id) == set.id;
        let lacks = |set: &ErasureSet| data.blobs.iter().filter(|b| !is_in(b, set)).map(|b| b.size_bytes).sum::<u64>();
        let sets = known.iter().map(|(set, _)| (set, lacks(set))).filter(|(set, _)| may_drain || self.is_active(set));
        let has_room = |set: &ErasureSet, bytes| bytes == 0 || set.capacity().recent().free_bytes > bytes;
        let fitting = sets.filter(|(set, lacks)| *lacks < data.bytes() && has_room(set, *lacks));
        let best = fitting.min_by_key(|(_, lacks)| *lacks);
        best.map_or_else(|| self.choose(hash, known, data.bytes()), |(set, _)| set.clone())
    }

    /// Returns the data with all blobs in `target`, and copies those that are elsewhere.
    pub(super) async fn copy_to(&self, target: &ErasureSet, data: BlobSet) -> Result<BlobSet, Error> {
        if data.is_in(target.id) {
            return Ok(data);
        }
        let source = |blob: &Blob| self.of_blob(blob.id).map(|set| (set.id != target.id).then_some(&**set));
        let sources: Vec<_> = data.blobs.iter().map(source).collect::<Result<_, _>>()?;
        Box::pin(target.blobs().copy_some_blobs(&sources, &data)).await
    }
}
