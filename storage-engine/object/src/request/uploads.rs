//! [`Uploads`]: lets replicators send the data of an upload before the client has finished it.
//!
//! A *segment* is the data of one write request: a part, or the body of a single PUT. It has the ID of the blob that is
//! written for it. Every request gets a new blob, so an ID never names two contents, and the segments of a committed version
//! follow from its record.
//!
//! `registry` lists the open writes, and `tee` has the latest chunks of bodies that are still arriving. Both are only in
//! memory. Whatever they miss is sent after the commit.
mod registry;
mod tee;

use super::long_poll::{OnDrop, Presence};
use super::read::Reader;
use super::read::history::WITH_KEPT;
use crate::body::BodyTee;
use crate::metadata::bucket::Buckets;
use crate::metadata::encryption::{Encryptor, plain_bytes};
use crate::metadata::feed::Feed;
use crate::metadata::system::SystemObjects;
use crate::metadata::upload::state::UploadState;
use crate::metadata::upload::{part_key, parts_with, read_upload};
use crate::{Body, Bucket, Destination, Error, Upload, Versioning};
use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use registry::{ChunkPlace, Registry, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{Blob, BucketId, Record};
use storage_model::version::{
    Ballot, Birth, Encryption, EncryptionMethod, Hlc, Order, Part, Stamp, Tags, Version, VersionId, VersionKind,
};
use storage_protocol::early::{OpenWrites, Segment, WritesQuery};
use storage_protocol::references::References;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// The age at which an upload is listed. A faster one gains nothing.
const LISTED_AFTER: Duration = Duration::from_secs(1);
/// The longest time for which a poll waits.
const POLL_WAIT_MAX: Duration = Duration::from_mins(1);
/// How long after the last poll bodies are still kept in memory.
const POLL_GAP_MAX: Duration = Duration::from_secs(10);

/// Lists and reads the writes of clients that are not committed yet.
pub struct Uploads {
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    feed: Arc<Feed>,
    encryptor: Arc<Encryptor>,
    reader: Arc<Reader>,
    registry: Mutex<Registry>,
    changes: Notify,
    pollers: Mutex<Presence>,
}

/// A client's request that writes data.
#[derive(Clone, Copy)]
pub(crate) struct NewWrite<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) key: &'a str,
    pub(crate) metadata: &'a BTreeMap<String, String>,
    pub(crate) tags: &'a BTreeMap<String, String>,
    pub(crate) encryption: Option<&'a Encryption>,
    /// The multipart upload and the part number, or `None` for a single PUT.
    pub(crate) part: Option<(&'a Upload, u16)>,
}

/// Keeps a write open while its request runs. Dropping it ends the write, unless that has become a durable part.
pub(crate) struct WriteGuard {
    uploads: Arc<Uploads>,
    id: VersionId,
}

impl Uploads {
    pub(crate) fn new(
        system: Arc<SystemObjects>,
        buckets: Arc<Buckets>,
        feed: Arc<Feed>,
        encryptor: Arc<Encryptor>,
        reader: Arc<Reader>,
    ) -> Self {
        let registry = Mutex::new(Registry::new(u64::from_be_bytes(entropy::secret())));
        Uploads {
            system,
            buckets,
            feed,
            encryptor,
            reader,
            registry,
            changes: Notify::new(),
            pollers: Mutex::default(),
        }
    }

    /// Returns the open writes that have changed or ended since the query's position, and waits until there is one. Without
    /// a position that it can continue from, it returns all open writes at once. Cancel-safe.
    pub async fn open_writes(&self, query: WritesQuery) -> OpenWrites {
        let buckets: Option<BTreeSet<String>> = query.buckets.map(BTreeSet::from_iter);
        let deadline = Instant::now() + Duration::from_millis(query.wait_millis).min(POLL_WAIT_MAX);
        self.pollers.lock().begin_poll();
        let _polling = OnDrop(|| self.pollers.lock().end_poll());

        let mut after = query.after;
        loop {
            let changed = self.changes.notified();
            let now = Instant::now();
            let (answer, next_listing) = {
                let mut registry = self.registry.lock();
                registry.advance(now);
                (registry.since(after, buckets.as_ref()), registry.next_listing())
            };

            let has_changes = answer.is_complete || !answer.changed.is_empty() || !answer.ended.is_empty();
            if has_changes || now >= deadline {
                return answer;
            }
            after = Some(answer.position);
            _ = timeout_at(next_listing.map_or(deadline, |at| at.min(deadline)), changed).await;
        }
    }

    /// Streams the plaintext of one chunk of an open write.
    ///
    /// # Errors
    /// [`Error::NoSuchVersion`] unless the chunk is ready. Also [`Error::NoSuchBucket`] and [`Error::Unavailable`].
    pub async fn read_open(&self, bucket: &str, id: VersionId, number: u32) -> Result<Body, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?.id;
        let place = self.registry.lock().locate(bucket, id, number);
        let (key, document, range) = match place.ok_or(Error::NoSuchVersion)? {
            ChunkPlace::Memory(stripes) => return Ok(stream::iter(stripes).map(Ok).boxed()),
            ChunkPlace::Part { key, upload, number, range } => (key, part_key(&upload, number), range),
        };

        // The registry misses a replacement whose outcome was unknown, so the drives say which data the part has.
        let sets = self.system.sets.clone();
        let part = sets.read_latest(BucketId::SYSTEM, &document).await?;
        let Some(part) = part.filter(|part| matches!(&part.blobs[..], [blob] if segment_id(blob) == id)) else {
            self.update(|registry| registry.end(id));
            return Err(Error::NoSuchVersion);
        };

        // The data key is bound to the future object, while damage must be reported for the record of the part.
        let owner = Record::new(bucket, Version::blank(&key, VersionId::NULL), Ballot::ZERO);
        let owner = Arc::new(Record { blobs: part.blobs.clone(), ..owner });
        Ok(self.encryptor.decrypt(owner, range, Arc::new(move |stored| sets.read_blobs(&part, stored))))
    }

    /// Returns the segments of a live or kept version in order. The list is empty if the version is gone, or if its data is
    /// not stored as it was uploaded.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn segments(&self, bucket: &str, key: &str, id: VersionId) -> Result<Vec<Segment>, Error> {
        let bucket = bucket.strip_suffix(WITH_KEPT).unwrap_or(bucket);
        let record = match self.reader.open_recoverable(bucket, key, id).await {
            Err(Error::NoSuchVersion) => return Ok(Vec::new()),
            opened => opened?.record,
        };
        let birth = record.version.birth.as_ref();
        Ok(birth.and_then(|birth| segments_of(&birth.parts, &record.blobs)).unwrap_or_default())
    }

    /// Opens a write whose data is the blob `blob`. Returns `None` if no link would send it, or if the registry is full.
    ///
    /// This never fails, because a client's write must not depend on it.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        write: NewWrite<'_>,
        blob: Uuid,
        size_bytes: u64,
    ) -> Option<WriteGuard> {
        let NewWrite { bucket, key, metadata, encryption, part, .. } = write;
        let has_customer_key = encryption.is_some_and(|it| matches!(it.method, EncryptionMethod::Customer(_)));
        if size_bytes == 0 || has_customer_key || bucket.versioning != Versioning::Enabled {
            return None;
        }
        let destinations = self.feed.destinations(&bucket.name).await.ok()??;
        let now_millis = self.system.sets.clock.now_millis();
        let draft = self.draft(write, now_millis);
        if !may_send_early(&destinations, &draft, metadata) {
            return None;
        }

        // A single PUT counts as an upload with one part.
        let id = VersionId::from_uuid(blob);
        let (upload, number, begun_millis) = match part {
            Some((upload, number)) => (upload.id.clone(), number, upload.initiated_millis),
            None => (id.to_string(), 1, now_millis),
        };
        let unlisted_for = LISTED_AFTER.saturating_sub(Duration::from_millis(now_millis.saturating_sub(begun_millis)));
        let target = Target { bucket: bucket.name.clone(), bucket_id: bucket.id, draft };
        let segment = Segment::of_part(id, number.into(), size_bytes);
        let now = Instant::now();
        let is_first =
            self.update(|registry| registry.begin(&upload, target, (number, segment), now + unlisted_for, now))?;
        let guard = WriteGuard { uploads: self.clone(), id };

        // An upload that has run for a while without being known may have parts from before a restart.
        let may_have_parts = is_first && unlisted_for.is_zero();
        if may_have_parts && let Err(error) = self.list_stored_parts(bucket.id, key, &upload).await {
            tracing::debug!(bucket = bucket.name, key, %error, "Cannot list the earlier parts of an upload.");
        }
        Some(guard)
    }

    /// Notes that a part is durable, which ends the part that it replaces. `write` is `None` for a part that is left out.
    pub(crate) fn note_part(&self, upload: &str, number: u16, order: &Order, write: Option<&WriteGuard>) {
        self.update(|registry| registry.note_part(upload, number, order, write.map(|write| write.id)));
    }

    /// Ends the writes of a multipart upload. If it has created a version, that must be committed first: a replicator deletes
    /// the chunks of ended writes for which the change feed has no version.
    pub(crate) fn end_upload(&self, upload: &str) {
        self.update(|registry| registry.end_upload(upload));
    }

    /// Ends the writes of a bucket that was deleted.
    pub(crate) fn end_bucket(&self, bucket: BucketId) {
        self.update(|registry| registry.end_bucket(bucket));
    }

    /// Describes the future object without the ID and the size, which differ for each segment.
    fn draft(&self, write: NewWrite<'_>, now_millis: u64) -> Version {
        let hlc = Hlc::from_millis(now_millis);
        let origin = &self.system.origin;
        let order = Order { hlc, origin: origin.clone(), version_id: VersionId::NULL };
        Version {
            birth: Some(Birth { encryption: write.encryption.cloned(), ..Birth::blank(order, VersionKind::Object) }),
            tags: (!write.tags.is_empty()).then(|| Tags::new(Stamp::new(hlc, origin.clone()), write.tags.clone())),
            ..Version::blank(write.key, VersionId::NULL)
        }
    }

    /// Adds the parts that the drives have for an upload in the registry.
    async fn list_stored_parts(&self, bucket: BucketId, key: &str, upload: &str) -> Result<(), Error> {
        let parts = parts_with(&self.system, upload, InDoubt::ListObjects).await?;

        // The upload may have ended before it entered the registry. If it ends from now on, it leaves the registry too.
        if parts.is_empty() || read_upload(&self.system, bucket, key, upload).await?.1.state != UploadState::Open {
            return Ok(());
        }

        for (number, part) in parts {
            let is_copied = References::from_document(&part.content.fields).sources().next().is_some();
            if !is_copied && let [blob] = &part.content.data.blobs[..] {
                let segment = Segment::of_part(segment_id(blob), number.into(), part.content.size_bytes);
                self.update(|registry| registry.add_part(upload, number, segment, &part.order));
            }
        }
        Ok(())
    }

    /// Changes the registry, and wakes the polls.
    fn update<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let result = change(&mut self.registry.lock());
        self.changes.notify_waiters();
        result
    }
}

impl WriteGuard {
    /// Returns the tee with which the write's body must be stored. It sees no data if another node stores the body.
    pub(crate) fn tee(&self) -> Box<BodyTee> {
        let uploads = self.uploads.clone();
        let id = self.id;
        let mut offset = 0;
        let on_stripe = move |stripe: &Bytes| {
            let is_polled = uploads.pollers.lock().is_within(POLL_GAP_MAX);
            uploads.update(|registry| registry.receive(id, offset, stripe, is_polled, Instant::now()));
            offset += stripe.len() as u64;
        };
        Box::new(BodyTee { blob: Uuid::from_bytes(*id.as_bytes()), on_stripe: Box::new(on_stripe) })
    }
}

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.uploads.update(|registry| registry.end_unless_stored(self.id));
    }
}

/// Whether a destination selects the future object, and none of those excludes it by user metadata. A link could not apply
/// that exclusion itself, because a draft has no user metadata.
fn may_send_early(destinations: &[Destination], draft: &Version, metadata: &BTreeMap<String, String>) -> bool {
    let selecting = || destinations.iter().filter(|destination| destination.selection.contains(draft));
    let is_excluded = selecting().flat_map(|it| &it.excluded_metadata).any(|name| metadata.contains_key(name));
    selecting().next().is_some() && !is_excluded
}

/// Returns the ID of the segment whose data a blob has. Data that is encoded again, as for another pool, is a new segment.
fn segment_id(blob: &Blob) -> VersionId {
    VersionId::from_uuid(blob.id)
}

/// Pairs a version's parts with its blobs. Returns `None` unless each part that has data is one blob of plaintext or of the
/// store's own ciphertext.
fn segments_of(parts: &[Part], blobs: &[Blob]) -> Option<Vec<Segment>> {
    let with_data: Vec<&Part> = parts.iter().filter(|part| part.size_bytes > 0).collect();
    if with_data.len() != blobs.len() {
        return None;
    }

    let segment = |(part, blob): (&Part, &Blob)| {
        let is_the_part = part.seal.is_none() && plain_bytes(blob) == part.size_bytes;
        is_the_part.then(|| Segment::of_part(segment_id(blob), part.number.into(), part.size_bytes))
    };
    with_data.into_iter().zip(blobs).map(segment).collect()
}
