//! Tombstone packs: a compact archive of deleted versions that another site may still have, kept after the drives have
//! dropped their records.
//!
//! S3 clients never read them. Comparisons and incoming replicas do, so a site that returns with old data learns of the
//! deletes and cannot resurrect anything. See `docs/decisions/tombstones.md`.
//!
//! Each pack is a system object that covers a range of (key, version ID) pairs. It is named after the end of its range,
//! so a lookup takes the first pack at or after the pair. Tombstones are packed before their records are dropped, so
//! readers check the records first.
mod pack;
pub(crate) mod stretch;

use super::bucket::Buckets;
use super::system::SystemObjects;
use super::system::document::{DocumentContent, RACES_MAX, SystemDocument, is_race};
use crate::pool::Sets;
use crate::set::scan::Depth;
use crate::{BodyClaims, Bucket, Error, Stretch};
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use pack::{END, Pack, before_key, behind_key, place};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::record::{BucketId, PACKS, Record};
use storage_model::version::{Hlc, Order, Version, VersionId, VersionKind, merge};

/// The field of a pack's system object that holds the start of its range.
const FROM: &str = "from";
/// The fewest new tombstones for which a pack, which has some hundreds, is rewritten.
const GAIN_MIN: usize = 8;
/// How many packs one batch may rewrite for fewer, so that no tombstone waits in a small bucket.
const SMALL_GAINS_MAX: usize = 16;

/// A pack as it was read.
struct StoredPack {
    pack: Pack,
    range: Range<String>,
    /// The state of the pack's system object for compare-and-set, or `None` if it does not exist.
    seen: Option<Order>,
}

fn pack_key_prefix(bucket: BucketId) -> String {
    format!("{PACKS}{}/", bucket.0.as_simple())
}

/// Merges the stored record of a version with its archived (packed) tombstone.
pub(crate) fn joined(held: Option<Version>, packed: Option<Version>) -> Option<Version> {
    match (held, packed) {
        (Some(held), Some(mut packed)) if held.birth.is_none() => {
            merge::join(&mut packed, &held);
            // A lock has cancelled the delete, but the data is gone, so the version has to arrive again.
            if packed.purged().is_none() {
                packed.birth = None;
            }
            Some(packed)
        }
        (held, packed) => held.or(packed),
    }
}

/// Reads and writes the tombstone packs of all buckets.
pub struct Packs {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
}

impl Packs {
    /// Sorts a batch, and leaves out the tombstones that should wait for others of the same pack. With scattered keys, each
    /// would otherwise rewrite a whole pack once there are many.
    pub(crate) async fn worth_packing(&self, mut batch: Vec<DeletedVersion>) -> Result<Vec<DeletedVersion>, Error> {
        batch.sort_by_cached_key(|it| place(&it.key, it.id));
        let (mut rest, mut worth, mut small_gains) = (batch.as_slice(), Vec::new(), 0);
        while let Some(first) = rest.first() {
            let found = self.first_pack_after(first.bucket, &place(&first.key, first.id)).await?;
            let end = found.as_ref().map_or(END, |(document, _)| &document.key[pack_key_prefix(first.bucket).len()..]);
            let (group, later) = rest.split_at(rest.partition_point(|it| place(&it.key, it.id).as_str() < end));
            small_gains += usize::from(group.len() < GAIN_MIN);
            if group.len() >= GAIN_MIN || small_gains <= SMALL_GAINS_MAX {
                worth.extend_from_slice(group);
            }
            rest = later;
        }
        Ok(worth)
    }

    /// Writes tombstones that are no newer than `floor` to the bucket's tombstone archives (packs). On return they are
    /// durable there, and their records may be dropped from the drives.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]; it is safe to repeat.
    pub(crate) async fn pack(&self, bucket: &Bucket, floor: Hlc, tombstones: Vec<Version>) -> Result<(), Error> {
        if !tombstones.is_empty() && self.packed_through(bucket).await? < Some(floor) {
            let raise = |now: &mut Bucket| {
                now.packed_through = now.packed_through.max(Some(floor));
                Ok(())
            };
            self.buckets.change_bucket(&bucket.name, raise).await?;
        }
        let mut left = Pack::default();
        tombstones.into_iter().for_each(|version| left.add(version));
        while let Some(first) = left.0.keys().next() {
            let mut stored = self.pack_at(bucket.id, first).await?;
            // Nothing is added to a pack whose split was cut off: its parts may exist already, and would hide it.
            if stored.pack.cuts().is_empty() {
                left.take_before(&stored.range.end).0.into_values().for_each(|version| stored.pack.add(version));
                stored.seen = Some(self.write_pack(bucket.id, &stored).await?);
            }
            self.split(bucket.id, stored).await?;
        }
        Ok(())
    }

    /// Splits a pack that is too large: its lower parts become packs, from the lowest on, and then it drops them.
    async fn split(&self, bucket: BucketId, mut stored: StoredPack) -> Result<(), Error> {
        let cuts = stored.pack.cuts();
        for cut in &cuts {
            let range = std::mem::replace(&mut stored.range.start, cut.clone())..cut.clone();
            match self.write_pack(bucket, &StoredPack { pack: stored.pack.take_before(cut), range, seen: None }).await {
                Err(err) if !is_race(&err) => return Err(err),
                _ => {}
            }
        }
        if cuts.is_empty() { Ok(()) } else { self.write_pack(bucket, &stored).await.map(drop) }
    }

    async fn write_pack(&self, bucket: BucketId, stored: &StoredPack) -> Result<Order, Error> {
        let bytes = Bytes::from(stored.pack.to_bytes().map_err(Error::Body)?);
        let size_bytes = bytes.len() as u64;
        let expect = BodyClaims { size_bytes: Some(size_bytes), is_replica: true, ..BodyClaims::default() };
        let key = pack_key_prefix(bucket) + &stored.range.end;
        let set = self.sets.place(BucketId::SYSTEM, &key, Some(size_bytes)).await?;
        let data = set.blobs().store_body(stream::iter([Ok(bytes)]).boxed(), expect, None).await?.data;
        let fields = BTreeMap::from([(FROM.to_owned(), stored.range.start.clone())]);
        let content = DocumentContent { fields, size_bytes, data, ..DocumentContent::default() };
        self.system.swap_document(&key, stored.seen.as_ref(), Some(&content)).await
    }

    /// Returns the pack whose range contains the sort key `place`.
    async fn pack_at(&self, bucket: BucketId, place: &str) -> Result<StoredPack, Error> {
        for _ in 0..RACES_MAX {
            let Some((SystemDocument { key, order, mut content }, record)) =
                self.first_pack_after(bucket, place).await?
            else {
                return Ok(StoredPack { pack: Pack::default(), range: String::new()..END.to_owned(), seen: None });
            };
            let range =
                content.fields.remove(FROM).unwrap_or_default()..key[pack_key_prefix(bucket).len()..].to_owned();
            // Otherwise the pack was split during the lookup.
            if range.start.as_str() <= place {
                let read: Result<Vec<Bytes>, _> =
                    self.sets.read_blobs(&record, 0..content.size_bytes).try_collect().await;
                let pack = Pack::from_bytes(&read.map_err(Error::unavailable)?.concat());
                let pack = pack.ok_or_else(|| Error::Corrupt(format!("cannot decode system object {key:?}")))?;
                return Ok(StoredPack { pack, range, seen: Some(order) });
            }
        }
        Err(Error::Unavailable("cannot find the tombstone pack for the key; retry the request".into()))
    }

    /// Finds the first pack whose range ends after `place`, without reading its tombstones.
    async fn first_pack_after(&self, bucket: BucketId, place: &str) -> Result<Option<(SystemDocument, Record)>, Error> {
        let prefix = pack_key_prefix(bucket);
        let mut after = Some(format!("{prefix}{place}"));
        while after.is_some() {
            let scan = self.sets.scan(BucketId::SYSTEM, &prefix, after.as_deref(), 1, Depth::All).await?;
            let found =
                scan.keys.iter().find_map(|key| SystemDocument::of(&key.records).zip(key.records.first().cloned()));
            if found.is_some() {
                return Ok(found);
            }
            after = scan.through;
        }
        Ok(None)
    }

    /// Reads the bucket's `packed_through` again, because packing may have begun since the caller read the bucket.
    async fn packed_through(&self, bucket: &Bucket) -> Result<Option<Hlc>, Error> {
        match self.buckets.bucket_by_name(&bucket.name).await? {
            now if now.id == bucket.id => Ok(now.packed_through),
            now => Err(Error::NoSuchBucket(now.name)),
        }
    }

    /// Looks up the archived (packed) tombstone of a version. `born` is its creation time, if known, which lets recent
    /// versions skip the search.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::NoSuchBucket`].
    pub(crate) async fn packed(
        &self,
        bucket: &Bucket,
        key: &str,
        id: VersionId,
        born: Option<Hlc>,
    ) -> Result<Option<Version>, Error> {
        let through = self.packed_through(bucket).await?;
        if through.is_none() || born > through {
            return Ok(None);
        }
        let place = place(key, id);
        Ok(Box::pin(self.pack_at(bucket.id, &place)).await?.pack.0.remove(&place))
    }

    /// Looks up the permanent deletes and locks of a version, also in a deleted bucket. A null version has its derived ID.
    pub async fn tombstone(&self, bucket: &Bucket, key: &str, id: VersionId) -> Result<Option<Version>, Error> {
        let mut found = None;
        let is_meant = |it: &Version| it.displaced_id().unwrap_or(it.id) == id && !it.purges.is_empty();
        for stored_id in [id, VersionId::NULL] {
            if found.is_none() {
                let version = self.sets.read_one(bucket.id, key, stored_id).await?.map(|it| it.0.into_record().version);
                found = version.filter(is_meant);
            }
        }
        for place in [place(key, id), place(key, VersionId::NULL)] {
            if found.is_none() && bucket.packed_through.is_some() {
                found = Box::pin(self.pack_at(bucket.id, &place)).await?.pack.0.remove(&place).filter(is_meant);
            }
        }
        Ok(found.map(|it| Version { purges: it.purges, later_guards: it.later_guards, ..Version::blank(key, id) }))
    }

    /// Returns the packed delete markers of clients that lifecycle has removed from these keys, which must be sorted.
    /// They still hide the older versions that arrive late.
    pub(crate) async fn expired_markers(&self, bucket: BucketId, keys: &[&str]) -> Result<Vec<Version>, Error> {
        let is_marker = |it: &Version| it.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::DeleteMarker);
        let (mut markers, mut read_to) = (Vec::new(), String::new());
        for key in keys {
            while read_to < behind_key(key) {
                let stored = Box::pin(self.pack_at(bucket, &before_key(key).max(read_to))).await?;
                let of_keys = stored.pack.0.into_values().filter(|it| keys.binary_search(&it.key.as_str()).is_ok());
                markers.extend(of_keys.filter(|it| it.is_by_lifecycle() && is_marker(it) && !it.is_expiry_marker()));
                read_to = stored.range.end;
            }
        }
        Ok(markers)
    }

    /// Adds the archived (packed) tombstones to `stretch`, the result of scanning the keys after `after`. If its key
    /// range has more than `limit` archived tombstones, the range is shortened.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::NoSuchBucket`].
    pub(crate) async fn with_packed(
        &self,
        bucket: &Bucket,
        (prefix, after): (&str, Option<&str>),
        limit: usize,
        mut stretch: Stretch,
    ) -> Result<Stretch, Error> {
        if self.packed_through(bucket).await?.is_none() {
            return Ok(stretch);
        }
        let mut all: BTreeMap<String, Version> = BTreeMap::new();
        let mut from = before_key(prefix).max(after.map(behind_key).unwrap_or_default());
        let is_within = |key: &String, through: &Option<String>| through.as_ref().is_none_or(|through| key <= through);
        'packs: while from != END {
            let StoredPack { mut pack, range, .. } = self.pack_at(bucket.id, &from).await?;
            for (place, version) in pack.0.split_off(&from) {
                if !version.key.starts_with(prefix) || !is_within(&version.key, &stretch.through) {
                    break 'packs;
                }
                if all.len() + 1 == limit {
                    stretch.through = Some(version.key.clone());
                }
                all.insert(place, version);
            }
            from = range.end;
        }
        for held in stretch.versions.into_iter().filter(|held| is_within(&held.key, &stretch.through)) {
            let place = place(&held.key, held.id);
            let whole = joined(Some(held), all.remove(&place));
            all.extend(whole.map(|whole| (place, whole)));
        }
        Ok(Stretch { versions: all.into_values().collect(), through: stretch.through })
    }

    /// Removes the descriptions of a key, or of the keys with a prefix, from the pack at `from` or else from their first pack.
    /// Returns the key of each tombstone that had one, and where to continue.
    pub(crate) async fn erase_descriptions(
        &self,
        bucket: BucketId,
        (key, is_prefix): (&str, bool),
        from: Option<String>,
        dry_run: bool,
    ) -> Result<(Vec<String>, Option<String>), Error> {
        let from = from.unwrap_or_else(|| before_key(key));
        let mut stored = self.pack_at(bucket, &from).await?;
        // The parts of a split that was cut off may exist already, with the same tombstones.
        if !dry_run && !stored.pack.cuts().is_empty() {
            return self.split(bucket, stored).await.map(|()| (Vec::new(), Some(from)));
        }

        let is_meant = |it: &Version| if is_prefix { it.key.starts_with(key) } else { it.key == key };
        let mut found = Vec::new();
        for version in stored.pack.0.values_mut().filter(|it| is_meant(it) && it.has_description()) {
            version.erase_description();
            found.push(version.key.clone());
        }
        if !dry_run && !found.is_empty() {
            match self.write_pack(bucket, &stored).await {
                Err(error) if is_race(&error) => return Ok((Vec::new(), Some(from))),
                written => drop(written?),
            }
        }

        let end = stored.range.end;
        let has_more = if is_prefix { end.starts_with(&before_key(key)) } else { end < behind_key(key) };
        Ok((found, has_more.then_some(end)))
    }

    /// Deletes the tombstone archives (packs) of a bucket that no longer exists.
    pub(crate) async fn delete_packs(&self, bucket: BucketId) -> Result<(), Error> {
        let mut after = None;
        loop {
            let (documents, through) = self.system.documents_after(&pack_key_prefix(bucket), after.as_deref()).await?;
            for document in &documents {
                self.system.delete_document(document).await?;
            }
            let Some(through) = through else { return Ok(()) };
            after = Some(through);
        }
    }
}
