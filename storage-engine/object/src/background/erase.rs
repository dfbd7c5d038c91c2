//! Erases keys or prefixes: deletes their versions and uploads, and removes their data, metadata and tags from the drives and tiers.
//!
//! The caller carries the position from step to step. Every step can be repeated, and so can the whole erasure.
mod drives;
mod request;
mod versions;

use super::collect::uploads::bucket_of;
use super::recovery_window::{Erase, EraseStep, Erased, Stage};
use crate::metadata::bucket::Buckets;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::{ColdCopy, Tiers};
use crate::metadata::upload::state::{UploadDocument, UploadState};
use crate::pool::Sets;
use crate::request::buckets::FORMER;
use crate::request::operation::Operations;
use crate::request::publication::Publisher;
use crate::request::replica::pieces::{clean_pieces, erase_pieces};
use crate::request::writer::VersionWriter;
use crate::{Bucket, Error};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, COLD_COPIES};
use storage_model::version::Hlc;
use uuid::Uuid;
use versions::VersionEraser;

/// The tombstone packs that one step reads.
const PACKS_AT_ONCE: usize = 64;

pub(crate) struct Eraser {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) writer: Arc<VersionWriter>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) publisher: Arc<Publisher>,
}

impl Eraser {
    /// Runs one step of an erasure.
    pub(crate) async fn erase(&self, mut request: Erase) -> Result<Erased, Error> {
        // A deleted bucket can be erased for as long as it has a shadow bucket.
        let current = self.buckets.current(&request.bucket).await?.map(|held| held.bucket);
        if current.is_none() && self.buckets.freed_millis(&request.bucket).await?.is_none() {
            return Err(Error::NoSuchBucket(request.bucket));
        }
        let current = current.as_ref();
        if let Some(bucket) = current {
            bucket.check_not_migrating()?;
        }

        // The beginning can come from a peer's faster clock. What clients write from now on must be dated after it.
        let is_within_skew = request.through_millis < self.sets.clock.now_millis() + SKEW_MAX_MILLIS;
        if is_within_skew && !request.dry_run {
            self.sets.clock.observe(Hlc::from_millis(request.through_millis + 1));
        }

        let mut done = Erased { now_millis: Some(self.sets.clock.present().millis()), ..Erased::default() };
        let stage = match request.step.take() {
            Some(EraseStep(stage)) => stage,
            None => {
                self.erase_staged(&request, &mut done);
                Stage::Uploads(None)
            }
        };

        let next = match stage {
            Stage::Uploads(after) => Some(Box::pin(self.erase_uploads(&request, current, after, &mut done)).await?),
            Stage::Versions(number, after) => {
                // A version that has just been published shares its data with its holder. A later stage reports a failure.
                if !request.dry_run {
                    _ = Box::pin(self.publisher.maintain()).await;
                }
                let eraser = VersionEraser { writer: &self.writer, system: &self.system, request: &request, current };
                Some(Box::pin(eraser.erase_page(number, after, &mut done)).await?)
            }
            Stage::Packs(search, from) => Box::pin(self.erase_packed(&request, search, from, &mut done)).await?,
            // The other stages only delete, and have nothing to count.
            _ if request.dry_run => None,
            Stage::Tiers(after) => Some(self.erase_tiered(&request, after, &mut done).await?),
            Stage::Shards => Some(self.free_shards(&request, current, &mut done).await?),
            Stage::Drives(places) => self.erase_traces(&request, &places, &mut done).await?,
        };
        Ok(Erased { next: next.map(EraseStep), ..done })
    }

    /// Frees the bucket's shards that await garbage collection.
    async fn free_shards(&self, request: &Erase, current: Option<&Bucket>, done: &mut Erased) -> Result<Stage, Error> {
        debug_assert!(!request.dry_run, "a dry run ends before this stage");
        Box::pin(self.erase_transfers(request, current, done)).await?;

        // Object Lock may still need the deleted data of other keys.
        let mut spared = self.other_buckets(request).await?;
        spared.extend(self.buckets.locked().await?.into_keys());
        Ok(Stage::Drives(drives::free_dropped(&self.sets, &spared, &mut done.remaining).await))
    }

    /// Runs the next step of each unfinished drive, which removes the keys' traces from its log, its index and its files.
    async fn erase_traces(
        &self,
        request: &Erase,
        places: &[(usize, u64)],
        done: &mut Erased,
    ) -> Result<Option<Stage>, Error> {
        debug_assert!(!request.dry_run, "a dry run ends before this stage");

        let spared = Vec::from_iter(self.other_buckets(request).await?);
        let keys = ErasedKeys::new(request.keys().into_iter().map(String::from).collect(), request.is_prefix, spared);
        let unfinished = drives::erase_traces(&self.sets, &keys, places, &mut done.remaining).await;
        Ok(if unfinished.is_empty() { None } else { Some(Stage::Drives(unfinished)) })
    }

    async fn other_buckets(&self, request: &Erase) -> Result<BTreeSet<BucketId>, Error> {
        let all = self.buckets.list_stored().await?.into_iter();
        Ok(all.filter(|it| it.name != request.bucket).map(|it| it.id).collect())
    }

    /// Discards the versions that wait for their publication.
    fn erase_staged(&self, request: &Erase, done: &mut Erased) {
        let now = self.sets.clock.now_millis();
        let is_meant = |version: &_| !request.spares(version, now) && request.covers(&version.key);
        for key in self.publisher.erase(&request.bucket, is_meant, request.dry_run) {
            done.versions += 1;
            request.note_match(&key, done);
        }
    }

    /// Removes the descriptions from some tombstone packs.
    async fn erase_packed(
        &self,
        request: &Erase,
        mut search: usize,
        mut from: Option<String>,
        done: &mut Erased,
    ) -> Result<Option<Stage>, Error> {
        // A deleted bucket's packs outlive its name for a while.
        let stored = self.buckets.list_stored().await?;
        let own = stored.iter().filter(|it| it.name == request.bucket && it.packed_through.is_some()).map(|it| it.id);
        let former = self.system.documents(FORMER).await?;
        let former = former.iter().filter_map(|it| Uuid::try_parse(it.key.strip_prefix(FORMER)?).ok().map(BucketId));
        let buckets = Vec::from_iter(own.chain(former.filter(|id| stored.iter().all(|it| it.id != *id))));

        // There is one search for each key in each bucket, and `search` numbers them.
        let keys = request.keys();
        for _ in 0..PACKS_AT_ONCE {
            let Some(bucket) = buckets.get(search / keys.len()) else {
                return Ok(if request.dry_run { None } else { Some(Stage::Tiers(None)) });
            };

            let sought = (keys[search % keys.len()], request.is_prefix);
            let (found, next) = self.writer.packs.erase_descriptions(*bucket, sought, from, request.dry_run).await?;
            done.remnants += found.len() as u64;
            found.iter().for_each(|key| request.note_match(key, done));

            if next.is_none() {
                search += 1;
            }
            from = next;
        }
        Ok(Some(Stage::Packs(search, from)))
    }

    /// Deletes the data of versions that have not arrived completely, or that were staged.
    async fn erase_transfers(&self, request: &Erase, current: Option<&Bucket>, done: &mut Erased) -> Result<(), Error> {
        self.publisher.maintain().await?;
        let present: BTreeSet<_> = self.buckets.list().await?.iter().map(|bucket| bucket.id).collect();
        clean_pieces(&self.system, &present).await?;

        let Some(bucket) = current else { return Ok(()) };
        let keys = if request.is_prefix { vec![None] } else { request.keys().into_iter().map(Some).collect() };
        let _paused = self.publisher.pause_assemblies().await;
        for key in keys {
            if erase_pieces(&self.system, bucket.id, key).await? {
                done.remaining.push("A large transfer of the last ten minutes may have had such a key.".into());
            }
        }
        Ok(())
    }

    /// Aborts open multipart uploads, and removes the parts and descriptions that finished ones have left, also in deleted buckets.
    async fn erase_uploads(
        &self,
        request: &Erase,
        current: Option<&Bucket>,
        after: Option<String>,
        done: &mut Erased,
    ) -> Result<Stage, Error> {
        let (documents, through) = self.system.documents_after("upload/", after.as_deref()).await?;
        let present: BTreeSet<_> = self.buckets.list().await?.iter().map(|bucket| bucket.id).collect();
        for document in &documents {
            let Ok(found) = UploadDocument::from_document(document) else { continue };

            // Nothing tells the name of an upload's bucket once that is deleted, so only those of live buckets are spared.
            let live_bucket = bucket_of(document).filter(|id| present.contains(id));
            let is_of_other_bucket = live_bucket.is_some() && live_bucket != current.map(|it| it.id);
            let is_meant = request.covers(&found.upload.key) && found.upload.initiated_millis <= request.through_millis;
            if !is_meant || is_of_other_bucket {
                continue;
            }

            // A completed upload counts as its version.
            let is_remnant = !found.can_complete() && found.has_description();
            done.uploads += u64::from(found.is_in_progress());
            done.remnants += u64::from(is_remnant);
            if found.is_in_progress() || is_remnant {
                request.note_match(&found.upload.key, done);
            }
            if request.dry_run {
                continue;
            }

            if live_bucket.is_some() && found.is_in_progress() {
                match self.operations.abort_upload(&request.bucket, &found.upload.key, &found.upload.id).await {
                    Ok(()) | Err(Error::NoSuchUpload) => {}
                    Err(error) => return Err(error),
                }
            }
            self.operations.clean_upload(document, false).await?;

            // The system object stays for its usual time, so that a part which is still arriving gets deleted too.
            if found.has_description() || found.can_complete() {
                let ended = UploadDocument { state: UploadState::Aborted, ..found.without_description() };
                self.system.put_document(&document.key, &ended.to_content()).await?;
            }
        }
        Ok(if through.is_some() { Stage::Uploads(through) } else { Stage::Versions(0, None) })
    }

    /// Deletes the tiered data that no version needs. That of versions which were deleted earlier is only found this way.
    async fn erase_tiered(&self, request: &Erase, after: Option<String>, done: &mut Erased) -> Result<Stage, Error> {
        let (documents, through) = self.system.documents_after(COLD_COPIES, after.as_deref()).await?;
        let buckets = self.buckets.list_stored().await?;
        for document in &documents {
            let copy = ColdCopy::from_document(document)?;
            let is_of_other_bucket = buckets.iter().any(|it| it.id == copy.bucket && it.name != request.bucket);
            if !request.covers(&copy.key) || is_of_other_bucket {
                continue;
            }

            // A version that is locked, or was written later, keeps its data.
            let is_needed = self.tiers.holder(&copy, Some(&request.bucket), false).await?.is_some();
            if is_needed {
                continue;
            }

            // If the tier fails, the drives and the other sites are erased all the same.
            if let Err(error) = self.tiers.delete_chunks(&copy).await {
                done.remaining.push(format!("A tier may still have the data: {error}."));
                return Ok(Stage::Shards);
            }
            self.system.delete_document(document).await?;
        }
        Ok(if through.is_some() { Stage::Tiers(through) } else { Stage::Shards })
    }
}
