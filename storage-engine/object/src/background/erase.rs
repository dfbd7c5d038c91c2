//! Erases a key or prefix: deletes its live and kept versions, and removes their data from the drives and tiers.
//!
//! The caller carries the position from step to step. Every step can be repeated, and so can the whole erasure.
mod drives;

use super::collect::uploads::bucket_of;
use super::recovery::{Erase, EraseStep, Erased, Stage};
use crate::metadata::bucket::Buckets;
use crate::metadata::bucket::kept::Kept;
use crate::metadata::bucket::past::source_id;
use crate::metadata::cluster::Cluster;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::{ColdCopy, Tiers};
use crate::metadata::upload::state::UploadDocument;
use crate::pool::Sets;
use crate::request::operation::Operations;
use crate::request::publication::Publisher;
use crate::request::read::history::scan_together;
use crate::request::replica::pieces::{clean_applied, clean_pieces, erase_pieces};
use crate::request::writer::VersionWriter;
use crate::{Bucket, Error};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::record::{BucketId, COLD_COPIES, Record};
use storage_model::version::{Version, VersionId, VersionKind};
use uuid::Uuid;

/// The keys that one step erases, all at the same time.
const KEYS_AT_ONCE: usize = 128;

pub(crate) struct Eraser {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) writer: Arc<VersionWriter>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) publisher: Arc<Publisher>,
}

/// What was found of one key.
#[derive(Default)]
struct ErasedKey {
    /// The size of each erased object, by its source ID.
    sizes: BTreeMap<VersionId, u64>,
    locked: u64,
    /// The blobs of those objects, and of earlier tombstones.
    blobs: BTreeSet<Uuid>,
}

impl Erase {
    fn covers(&self, key: &str) -> bool {
        if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }

    fn is_old_enough(&self, record: &Record) -> bool {
        record.version.birth.as_ref().is_some_and(|birth| birth.order.hlc.millis() <= self.through_millis)
    }
}

impl Eraser {
    /// Runs one step of an erasure.
    pub(crate) async fn erase(&self, mut request: Erase) -> Result<Erased, Error> {
        let current = self.buckets.current(&request.bucket).await?.map(|held| held.bucket);
        if current.is_none() && self.buckets.freed_millis(&request.bucket).await?.is_none() {
            return Err(Error::NoSuchBucket(request.bucket));
        }
        current.iter().try_for_each(Bucket::check_not_migrating)?;
        let first = if request.dry_run { Stage::Versions(None) } else { Stage::Uploads(None) };
        let mut done = Erased::default();
        if request.step.is_none() {
            done.versions = self.publisher.erase(&request.bucket, |key| request.covers(key), request.dry_run);
        }
        let next = match request.step.take().map_or(first, |step| step.0) {
            Stage::Versions(after) => match self.erase_versions(&request, current.as_ref(), after, &mut done).await? {
                None => (!request.dry_run).then_some(Stage::Tiers(None)),
                after => Some(Stage::Versions(after)),
            },
            _ if request.dry_run => None,
            Stage::Uploads(after) => Some(self.erase_uploads(&request, current.as_ref(), after).await?),
            Stage::Tiers(after) => Some(self.erase_tiered(&request, after).await?),
            Stage::Shards => {
                Box::pin(self.erase_transfers(&request, current.as_ref(), &mut done)).await?;
                // Object Lock may still need the deleted data of other keys.
                let locked = self.buckets.locked().await?.into_keys();
                let spared = self.buckets.list_stored().await?.into_iter();
                let spared = spared.filter(|it| it.name != request.bucket).map(|it| it.id).chain(locked).collect();
                Some(Stage::Logs(drives::free_dropped(&self.sets, &spared, &mut done.remaining).await))
            }
            Stage::Logs(places) => {
                // A node of an earlier release would close its connection at the unknown request.
                let nodes = self.cluster.cluster_report().into_iter().flat_map(|report| report.nodes);
                if nodes.filter_map(|node| node.release).collect::<BTreeSet<_>>().len() > 1 {
                    return Err(Error::Conflict("the nodes run different releases; finish the upgrade first".into()));
                }
                let places = drives::rewrite_logs(&self.sets, &request.key, &places, &mut done.remaining).await;
                (!places.is_empty()).then_some(Stage::Logs(places))
            }
        };
        Ok(Erased { next: next.map(EraseStep), ..done })
    }

    /// Deletes the data of versions that have not arrived completely, or that were staged.
    async fn erase_transfers(&self, request: &Erase, current: Option<&Bucket>, done: &mut Erased) -> Result<(), Error> {
        self.publisher.maintain().await?;
        let present: BTreeSet<_> = self.buckets.list().await?.iter().map(|bucket| bucket.id).collect();
        clean_pieces(&self.system, &present).await?;
        let Some(bucket) = current else { return Ok(()) };
        if erase_pieces(&self.system, bucket.id, (!request.is_prefix).then_some(request.key.as_str())).await? {
            done.remaining.push("A large transfer of the last ten minutes may have had such a key.".into());
        }
        Ok(())
    }

    /// Aborts open multipart uploads, and deletes the parts that finished ones have left, also in deleted buckets.
    async fn erase_uploads(
        &self,
        request: &Erase,
        current: Option<&Bucket>,
        after: Option<String>,
    ) -> Result<Stage, Error> {
        let (documents, through) = self.system.documents_after("upload/", after.as_deref()).await?;
        let present: BTreeSet<_> = self.buckets.list().await?.iter().map(|bucket| bucket.id).collect();
        for document in &documents {
            let Ok(found) = UploadDocument::from_document(document) else { continue };
            let bucket = bucket_of(document).filter(|id| present.contains(id));
            let is_meant = request.covers(&found.upload.key) && found.upload.initiated_millis <= request.through_millis;
            if !is_meant || (bucket.is_some() && bucket != current.map(|it| it.id)) {
                continue;
            }
            if bucket.is_some() && found.is_in_progress() {
                match self.operations.abort_upload(&request.bucket, &found.upload.key, &found.upload.id).await {
                    Ok(()) | Err(Error::NoSuchUpload) => {}
                    Err(error) => return Err(error),
                }
            }
            self.operations.clean_upload(document, false).await?;
        }
        Ok(if through.is_some() { Stage::Uploads(through) } else { Stage::Versions(None) })
    }

    /// Erases one page of keys, and returns the last one unless all are done.
    async fn erase_versions(
        &self,
        request: &Erase,
        current: Option<&Bucket>,
        after: Option<String>,
        done: &mut Erased,
    ) -> Result<Option<String>, Error> {
        let buckets: Vec<_> = current.iter().map(|it| it.id).chain([BucketId::shadow_of(&request.bucket)]).collect();
        let (keys, through) = scan_together(&self.sets, &buckets, &request.key, after.as_deref(), KEYS_AT_ONCE).await?;
        let erasures: Vec<_> =
            keys.keys().filter(|key| request.covers(key)).map(|key| self.erase_key(request, current, key)).collect();
        let mut blobs = Vec::new();
        for erased in join_all(erasures).await {
            let erased = erased?;
            done.versions += erased.sizes.len() as u64;
            done.bytes += erased.sizes.values().sum::<u64>();
            done.locked += erased.locked;
            blobs.extend(erased.blobs);
        }
        if !request.dry_run {
            drives::free_blobs(&self.sets, &blobs, &mut done.remaining).await;
        }
        Ok(through.filter(|_| request.is_prefix))
    }

    async fn erase_key(&self, request: &Erase, current: Option<&Bucket>, key: &str) -> Result<ErasedKey, Error> {
        let mut erased = ErasedKey::default();
        if let Some(bucket) = current {
            // The oldest version goes first and a marker above a locked version stays, so that nothing deleted reappears.
            for record in self.sets.read_key(bucket.id, key).await?.iter().rev() {
                let version = &record.version;
                if !request.is_old_enough(record) || (erased.locked > 0 && version.is_delete_marker()) {
                    continue;
                }
                if version.is_live() && version.guards().permit_purge(self.sets.clock.now_millis()).is_err() {
                    erased.locked += 1;
                    continue;
                }
                if version.is_live() && !request.dry_run {
                    Box::pin(self.writer.purge_version(bucket, key, version.id)).await?;
                }
                self.note(request, record, (bucket.id, version), &mut erased).await?;
            }
        }
        for record in &self.sets.read_key(BucketId::shadow_of(&request.bucket), key).await? {
            if request.is_old_enough(record) {
                if record.version.is_live() && !request.dry_run {
                    Box::pin(self.writer.free_kept(record)).await?;
                }
                let kept = Kept::of(record)?;
                self.note(request, record, (kept.bucket(), &kept.entry.version), &mut erased).await?;
            }
        }
        Ok(erased)
    }

    /// Counts a record of a version, and deletes the transfer chunks that may still share its data.
    async fn note(
        &self,
        request: &Erase,
        record: &Record,
        (bucket, version): (BucketId, &Version),
        erased: &mut ErasedKey,
    ) -> Result<(), Error> {
        let birth =
            record.version.birth.as_ref().filter(|it| record.version.is_live() && it.kind == VersionKind::Object);
        erased.sizes.extend(birth.map(|birth| (source_id(version), birth.size_bytes)));
        erased.blobs.extend(record.blobs.iter().map(|blob| blob.id));
        if !request.dry_run {
            Box::pin(clean_applied(&self.system, bucket, source_id(version))).await?;
        }
        Ok(())
    }

    /// Deletes the tiered data that no version needs. That of versions which were deleted earlier is only found this way.
    async fn erase_tiered(&self, request: &Erase, after: Option<String>) -> Result<Stage, Error> {
        let (documents, through) = self.system.documents_after(COLD_COPIES, after.as_deref()).await?;
        let buckets = self.buckets.list_stored().await?;
        for document in &documents {
            let copy = ColdCopy::from_document(document)?;
            if request.covers(&copy.key)
                && buckets.iter().all(|it| it.id != copy.bucket || it.name == request.bucket)
                && self.tiers.holder(&copy, Some(&request.bucket), false).await?.is_none()
            {
                self.tiers.delete_chunks(&copy).await?;
                self.system.delete_document(document).await?;
            }
        }
        Ok(if through.is_some() { Stage::Tiers(through) } else { Stage::Shards })
    }
}
