//! The stage of an erasure that deletes live and kept versions with their before-images, and frees their shards.
use super::drives;
use crate::background::recovery_window::{Erase, Erased, Stage};
use crate::metadata::bucket::kept::Kept;
use crate::metadata::bucket::past::source_id;
use crate::metadata::system::SystemObjects;
use crate::request::read::history::scan_together;
use crate::request::replica::pieces::clean_applied;
use crate::request::writer::VersionWriter;
use crate::{Bucket, Error};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Birth, Version, VersionId, VersionKind};
use uuid::Uuid;

/// The keys that one step erases, all at the same time.
const KEYS_AT_ONCE: usize = 128;
const DATED_AHEAD: &str =
    "A version stays because it is dated in the future. Correct the clocks, and repeat the command to erase it.";

pub(super) struct VersionEraser<'a> {
    pub(super) writer: &'a VersionWriter,
    pub(super) system: &'a SystemObjects,
    pub(super) request: &'a Erase,
    /// The bucket, unless it was deleted.
    pub(super) current: Option<&'a Bucket>,
}

/// What was found of one key. Versions are named by their source IDs.
#[derive(Default)]
struct ErasedKey {
    /// The size of each erased object.
    sizes: BTreeMap<VersionId, u64>,
    /// The versions that have a description, whether or not they still have data.
    described: BTreeSet<VersionId>,
    locked: BTreeSet<VersionId>,
    /// The objects that stay, because they were written after the erasure began.
    later: u64,
    /// Whether a version stays although it may have been written before.
    is_in_doubt: bool,
    /// The blobs of the erased objects, and of earlier tombstones.
    blobs: BTreeSet<Uuid>,
}

impl VersionEraser<'_> {
    /// Erases one page of keys, from the request's key or prefix with this number on.
    pub(super) async fn erase_page(
        &self,
        number: usize,
        after: Option<String>,
        done: &mut Erased,
    ) -> Result<Stage, Error> {
        let (keys, next) = self.page(number, after).await?;
        let erased = join_all(keys.iter().map(|key| self.erase_key(key)).collect::<Vec<_>>()).await;
        let erased = erased.into_iter().collect::<Result<Vec<_>, _>>()?;
        let by_key = BTreeMap::from_iter(keys.iter().map(String::as_str).zip(&erased));

        for (key, found) in &by_key {
            let remnants = found.described.iter().filter(|id| !found.sizes.contains_key(id)).count();
            done.versions += found.sizes.len() as u64;
            done.bytes += found.sizes.values().sum::<u64>();
            done.remnants += remnants as u64;
            done.locked += found.locked.len() as u64;
            done.later += found.later;
            if found.sizes.len() + remnants + found.locked.len() > 0 {
                self.request.note_match(key, done);
            }
        }
        if erased.iter().any(|found| found.is_in_doubt) {
            done.remaining.push(DATED_AHEAD.into());
        }
        if self.request.dry_run {
            return Ok(next);
        }

        // An ordered link would otherwise still read the metadata and tags.
        let is_erased = |version: &Version| {
            let found = by_key.get(version.key.as_str());
            found.is_some_and(|found| !found.locked.contains(&source_id(version))) && !self.spares(version)
        };
        for bucket in self.writer.buckets.list_stored().await?.iter().filter(|it| it.name == self.request.bucket) {
            Box::pin(self.writer.feed.erase_images(bucket.id, &is_erased)).await?;
        }

        let blobs = Vec::from_iter(erased.iter().flat_map(|found| found.blobs.iter().copied()));
        drives::free_blobs(&self.writer.sets, &blobs, &mut done.remaining).await;
        Ok(next)
    }

    /// Returns the keys of one step, and the stage that follows.
    async fn page(&self, number: usize, after: Option<String>) -> Result<(Vec<String>, Stage), Error> {
        let asked = self.request.keys();
        let stage_from =
            |number| if number < asked.len() { Stage::Versions(number, None) } else { Stage::Packs(0, None) };

        // Whole keys need no scan.
        if !self.request.is_prefix || number >= asked.len() {
            let keys = asked.iter().skip(number).take(KEYS_AT_ONCE).map(|key| (*key).to_owned());
            return Ok((keys.collect(), stage_from(number.saturating_add(KEYS_AT_ONCE))));
        }

        // A key under the prefix may have only kept versions left.
        let shadow = BucketId::shadow_of(&self.request.bucket);
        let buckets = Vec::from_iter(self.current.iter().map(|it| it.id).chain([shadow]));
        let (keys, through) =
            scan_together(&self.writer.sets, &buckets, asked[number], after.as_deref(), KEYS_AT_ONCE).await?;
        let next = if through.is_some() { Stage::Versions(number, through) } else { stage_from(number + 1) };
        Ok((keys.into_keys().collect(), next))
    }

    fn spares(&self, version: &Version) -> bool {
        self.request.spares(version, self.writer.sets.clock.now_millis())
    }

    fn doubts(&self, version: &Version) -> bool {
        version.is_live() && self.request.doubts(version, self.writer.sets.clock.now_millis())
    }

    async fn erase_key(&self, key: &str) -> Result<ErasedKey, Error> {
        // The live versions come first, because deleting them writes kept records.
        let mut erased = ErasedKey::default();
        if let Some(bucket) = self.current {
            self.erase_live(bucket, key, &mut erased).await?;
        }
        self.erase_kept(key, &mut erased).await?;
        Ok(erased)
    }

    /// Permanently deletes the versions of a key, except those under Object Lock.
    async fn erase_live(&self, bucket: &Bucket, key: &str, erased: &mut ErasedKey) -> Result<(), Error> {
        let sets = &self.writer.sets;

        // The oldest version goes first, so that no older one becomes current in between.
        for record in sets.read_key(bucket.id, key).await?.iter().rev() {
            let version = &record.version;
            if self.spares(version) {
                erased.later += u64::from(version.is_live() && !version.is_delete_marker());
                erased.is_in_doubt |= self.doubts(version);
                continue;
            }

            // Without its marker, a locked version would reappear.
            let hides_locked_version = version.is_delete_marker() && !erased.locked.is_empty();
            if hides_locked_version {
                continue;
            }

            // Tags can arrive before their version, which is then neither live nor deleted.
            let has_early_tags = version.purged().is_none() && version.has_description();
            if version.is_live() || has_early_tags {
                let is_locked = version.guards().permit_purge(sets.clock.now_millis()).is_err();
                if is_locked {
                    erased.locked.insert(source_id(version));
                    continue;
                }
                if !self.request.dry_run {
                    Box::pin(self.writer.purge_version(bucket, key, version.id, true)).await?;
                }
            }

            // The tombstone of an earlier delete counts too, because it can still have a description and blobs.
            self.note(record, (bucket.id, version), erased).await?;
        }
        Ok(())
    }

    /// Frees the kept records of a key.
    async fn erase_kept(&self, key: &str, erased: &mut ErasedKey) -> Result<(), Error> {
        // A concurrent delete that has seen the live version may still create or renew its kept record.
        let _turn = self.writer.buckets.shadows.keys.take(key).await;
        for record in &self.writer.sets.read_key(BucketId::shadow_of(&self.request.bucket), key).await? {
            // The record of a restored copy has the date of that copy. Only the version inside has that of the original.
            let is_restored = |it: &Version| it.birth.as_ref().and_then(Birth::original_millis).is_some();
            let restored = Kept::of(record).ok().map(|kept| kept.entry.version).filter(is_restored);
            if self.spares(restored.as_ref().unwrap_or(&record.version)) {
                erased.is_in_doubt |= self.doubts(&record.version);
                continue;
            }
            if record.version.is_live() && !self.request.dry_run {
                Box::pin(self.writer.purge_kept(record)).await?;
            }

            // An earlier erasure has removed this record's description.
            if !record.has_description() {
                continue;
            }

            let kept = Kept::of(record)?;
            if kept.entry.earlier_tags.iter().any(|tags| !tags.set.is_empty()) {
                erased.described.insert(kept.entry.source_id());
            }
            self.note(record, (kept.bucket(), &kept.entry.version), erased).await?;
        }
        Ok(())
    }

    /// Counts a record of a version, and deletes the transfer chunks that may still share its data.
    async fn note(
        &self,
        record: &Record,
        (bucket, version): (BucketId, &Version),
        erased: &mut ErasedKey,
    ) -> Result<(), Error> {
        let id = source_id(version);
        if let Some(birth) = &record.version.birth
            && birth.kind == VersionKind::Object
            && record.version.is_live()
        {
            erased.sizes.insert(id, birth.size_bytes);
        }
        if version.has_description() {
            erased.described.insert(id);
        }
        erased.blobs.extend(record.blobs.iter().map(|blob| blob.id));

        if !self.request.dry_run {
            Box::pin(clean_applied(self.system, bucket, id)).await?;
        }
        Ok(())
    }
}
