//! Keeps the tags that a version had before they were changed, so that a restore can return them.
//!
//! They are in one more record of the shadow bucket, which has no data and expires like any kept record.
use super::VersionWriter;
use crate::metadata::bucket::kept::{Kept, kept_ids, tags_id};
use crate::metadata::bucket::past::{EarlierTags, Entry};
use crate::metadata::bucket::successors::hide_late_tags;
use crate::set::blob::BlobSet;
use crate::{Bucket, Error};
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Stamp, Version};

/// The most tag sets that are kept for one version. The history says that earlier ones are unknown.
const TAG_SETS_MAX: usize = 32;

impl VersionWriter {
    /// Keeps the tags of `held`, which are about to be replaced by those with the stamp `next`.
    pub(crate) async fn keep_tags(&self, bucket: &Bucket, held: &Version, next: &Stamp) -> Result<(), Error> {
        let Some(window) = self.buckets.recovery_window(&bucket.name).await? else { return Ok(()) };
        let Some(birth) = &held.birth else { return Ok(()) };
        if !held.is_live() {
            return Ok(());
        }

        let _turn = self.buckets.shadows.keys.take(&held.key).await;
        self.buckets.note_shadow(&bucket.name, 0).await?;

        let live = Entry::live(held.clone(), None);
        let set = held.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
        let (since_millis, until_millis) = (live.retagged_at().unwrap_or(0), self.local_millis(next).await?);
        let replaced = EarlierTags { since_millis, until_millis, replaced_by: next.hlc.bits(), set };

        // To a release that does not know these records, this one is a version that never existed.
        let version = Version { tags: None, access: None, ..live.version.clone() };
        let entry = Entry { version, removed_millis: Some(live.date()), has_data: false, ..live };
        let now = self.sets.clock.now_millis();
        let mut kept = Kept {
            entry,
            bucket: bucket.id.0.as_u128(),
            since_millis: now,
            until_millis: now + window.millis_at(now),
            is_limited: false,
        };
        kept.entry.earlier_tags.push(replaced);

        let shadow = BucketId::shadow_of(&bucket.name);
        for id in kept_ids(tags_id(kept.entry.source_id())) {
            let Some((record, _)) = self.sets.read_one(shadow, &held.key, id).await? else {
                return self.create_kept(shadow, id, &kept, birth, BlobSet::default()).await;
            };
            // A freed record leaves a tombstone, which blocks its ID.
            if !record.version.is_live() {
                continue;
            }

            // The newest sets come first. The one that is replaced now stays, even if a peer dates that before the window.
            let needed_from = window.start_millis(now).min(until_millis);
            let earlier = Kept::of(&record)?.entry;
            let all = &mut kept.entry.earlier_tags;

            // The record knows better than their stamp since when this site has had the tags.
            if let Some(began) = held.tags.as_ref().and_then(|tags| earlier.tags_began_at(tags.stamp.hlc)) {
                all[0].since_millis = began;
            }
            all.extend(earlier.earlier_tags);
            if let Some((seen_tags, forced_at)) = self.late_tags(held, next).await? {
                hide_late_tags(all, seen_tags, forced_at);
            }
            all.retain(|it| it.until_millis >= needed_from);
            all.truncate(TAG_SETS_MAX);
            return self.change_kept(&record, |id, stamp| kept.to_change(id, stamp)).await;
        }

        // All of its IDs were freed just now. The history then says that the tags are unknown.
        Ok(())
    }

    /// If `next` shows that the tags of `held` are a late write, returns the date of those that clients read instead, and the
    /// local time of the failover.
    async fn late_tags(&self, held: &Version, next: &Stamp) -> Result<Option<(Hlc, u64)>, Error> {
        let Some((succession, tags)) = next.succession().zip(held.tags.as_ref()) else { return Ok(None) };
        let Some(&forced_at) = succession.lost.get(tags.stamp.origin.as_str()) else { return Ok(None) };
        if tags.stamp.hlc <= succession.seen_tags {
            return Ok(None);
        }
        let failover = Stamp::new(Hlc::from_millis(forced_at), next.origin.clone());
        Ok(Some((succession.seen_tags, self.local_millis(&failover).await?)))
    }
}
