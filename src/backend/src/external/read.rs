//! Reads the data of exactly the version that a row describes, and completes provisional births.
use super::bucket::Bucket;
use super::catalog::{POLL, Snapshot};
use super::digest::{Digester, layout, part_count};
use super::observe::{LOCK_WAIT, refresh};
use super::problem::{busy, is_busy, unavailable};
use super::row::{NULL, Row, StoredCopy, is_provisional, order_of};
use super::{Depth, Purpose};
use crate::s3::cloud::Cloud;
use crate::s3::headers::{Conventions, Headers};
use crate::s3::listing::LOST_TIME;
use crate::s3::{self, Identity};
use crate::{Body, Error};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_report::ReasonCode;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use storage_model::version::{Birth, Order, Version, VersionId};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The largest object whose data is kept between `prepare` and the read that follows it.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// The size limit of the cache of prepared objects. An object that was evicted is read again.
const KEPT_BYTES_MAX: usize = 48 << 20;
const KEPT_OBJECTS_MAX: usize = 1024;
/// The memory for small objects that are being read. Each counts at least as a connection's buffers.
const READING_BYTES_MAX: usize = 64 << 20;
const CONNECTION_BYTES: u64 = 256 << 10;
/// The most large objects that are being read for their checksums.
const LARGE_READS_MAX: usize = 16;
/// How often a read follows a version that is overwritten or moved before it gives up.
const ATTEMPTS_MAX: usize = 3;

/// An object that is being read.
pub struct Opened {
    /// The version's record. Only the CRC and the MD5s of the parts may be missing; [`Digester`] adds them.
    pub version: Version,
    pub body: Body,
}

/// The data of a prepared object.
struct Kept {
    catalog: i64,
    key: String,
    order: Order,
    data: Bytes,
}

/// The memory and concurrency limits that a store uses to prepare versions.
pub struct Buffers {
    small: Semaphore,
    large: Semaphore,
    /// The objects, oldest first, and their total size.
    kept: Mutex<(VecDeque<Kept>, usize)>,
}

impl Default for Buffers {
    fn default() -> Self {
        let small = Semaphore::new(READING_BYTES_MAX);
        Buffers { small, large: Semaphore::new(LARGE_READS_MAX), kept: Mutex::default() }
    }
}

impl Buffers {
    fn keep(&self, object: Kept) {
        let (objects, bytes) = &mut *self.kept.lock();
        *bytes += object.data.len();
        objects.push_back(object);
        while *bytes > KEPT_BYTES_MAX || objects.len() > KEPT_OBJECTS_MAX {
            *bytes -= objects.pop_front().map_or(0, |oldest| oldest.data.len());
        }
    }

    fn take(&self, catalog: i64, key: &str, id: VersionId) -> Option<Kept> {
        let (objects, bytes) = &mut *self.kept.lock();
        let is_wanted = |kept: &Kept| kept.order.version_id == id && kept.catalog == catalog && kept.key == key;
        let index = objects.iter().rposition(is_wanted)?;
        objects.remove(index).inspect(|kept| *bytes -= kept.data.len())
    }
}

/// Returns the birth and the copy to read of a live object.
fn birth_and_copy_to_read(row: &Row) -> Result<(&Birth, &StoredCopy), Error> {
    if row.version.is_delete_marker() {
        return Err(Error::NoSuchVersion);
    }
    let copy = row.copies.iter().min_by_key(|copy| copy.is_retiring);
    row.version.birth.as_ref().filter(|_| row.version.is_live()).zip(copy).ok_or(Error::NoSuchVersion)
}

/// Requests a row's data. Returns `None` if the store no longer has that write.
pub async fn get(bucket: &Bucket<'_>, row: &Row, range: Option<&Range<u64>>) -> Result<Option<(Headers, Body)>, Error> {
    let (birth, copy) = birth_and_copy_to_read(row)?;
    let Some(response) = bucket.remote.get(&row.version.key, &copy.store_id, range).await? else { return Ok(None) };
    let headers = bucket.remote.headers(&response.headers);
    Ok(is_expected(&headers, birth, copy, range).then(|| (headers, response.stream())))
}

/// Whether a response is for the write that a row describes, and has the requested size.
fn is_expected(headers: &Headers, birth: &Birth, copy: &StoredCopy, range: Option<&Range<u64>>) -> bool {
    let size = range.map_or(birth.size_bytes, |range| range.end - range.start);
    let modified = headers.date("last-modified");
    let is_same_write = match &copy.listed {
        // MinIO lists another ETag for an encrypted folder object than it returns.
        Some(listed) if copy.store_id == NULL => {
            (birth.size_bytes == 0 || headers.etag() == listed.etag)
                && modified.is_some_and(|millis| millis == LOST_TIME || millis.abs_diff(listed.modified_millis) <= 1000)
        }
        _ => modified.is_some() && headers.get("x-amz-version-id").is_none_or(|id| id == copy.store_id),
    };
    let has_size = headers.number("content-length").is_none_or(|length| length == size);
    is_same_write && has_size
}

/// Opens a row's object. Returns `None` if the store no longer has that write.
pub async fn open_row(bucket: &Bucket<'_>, row: &Row) -> Result<Option<Opened>, Error> {
    if row.is_unread() {
        // This fails with the reason, or else the caller updates the row.
        let has_lock = bucket.store.bucket(bucket.name()).await?.object_lock;
        return Box::pin(bucket.remote.details(&row.version.key, &birth_and_copy_to_read(row)?.1.store_id, has_lock))
            .await
            .map(|_| None);
    }
    let sizes = part_sizes(bucket, row).await?;
    let Some((headers, body)) = get(bucket, row, None).await? else { return Ok(None) };
    Ok(Some(Opened { version: complete_record(bucket, row, &headers, sizes).await?, body }))
}

/// Returns the record of the write that `version` names, or `None` if a HEAD request does not find that write.
pub async fn describe(bucket: &Bucket<'_>, version: &Version) -> Result<Option<Version>, Error> {
    let snapshot = load(bucket, &version.key, version.id).await?;
    let row = &snapshot.saved[&version.id].row;
    if version.id.is_null() && order_of(&row.version) != order_of(version) {
        return Err(Error::NoSuchVersion);
    }
    let (birth, copy) = birth_and_copy_to_read(row)?;
    let headers = bucket.remote.head_for_ranges(&version.key, &copy.store_id).await;
    let Some(headers) = headers.filter(|headers| !row.is_unread() && is_expected(headers, birth, copy, None)) else {
        return Ok(None);
    };
    let sizes = part_sizes(bucket, row).await?;
    complete_record(bucket, row, &headers, sizes).await.map(Some)
}

/// Requests the sizes of an object's parts, unless its row has them.
async fn part_sizes(bucket: &Bucket<'_>, row: &Row) -> Result<Vec<u64>, Error> {
    let (birth, copy) = birth_and_copy_to_read(row)?;
    match part_count(&birth.etag).filter(|count| is_provisional(&row.version) && *count > 1) {
        Some(count) => bucket.remote.part_sizes(&row.version.key, &copy.store_id, count).await,
        None => Ok(Vec::new()),
    }
}

/// Adds an object's headers and part sizes to the record in its row.
async fn complete_record(bucket: &Bucket<'_>, row: &Row, headers: &Headers, sizes: Vec<u64>) -> Result<Version, Error> {
    let (_, copy) = birth_and_copy_to_read(row)?;
    let mut version = row.version.clone();
    let is_provisional = is_provisional(&version);
    if headers.has_tags() && copy.attributes.tags.is_empty() {
        // MinIO lists no tags if the user may not read them. This request then fails, and names the permission.
        Box::pin(bucket.remote.tags(&version.key, &copy.store_id)).await?;
    }
    if let Some(birth) = version.birth.as_mut().filter(|_| is_provisional) {
        // MinIO returns what it was sent, which is encoded if that came from a replicator.
        let is_replica = headers.details(Default::default()).is_ok_and(|details| details.identity.is_some());
        let encodes_metadata = bucket.store.purpose == Purpose::Site || is_replica || !bucket.remote.is_minio();
        let is_encryption_optional = bucket.remote.rest.is_encryption_optional();
        headers.describe(birth, Conventions { encodes_metadata, is_encryption_optional });
        if bucket.store.purpose == Purpose::Site && Identity::of_copy(&birth.metadata).is_some() {
            birth.metadata.retain(|name, _| !Identity::is_part(name));
        }
        if bucket.remote.server.has_copies {
            describe_original(birth, headers, bucket.remote.server.cloud, &sizes)?;
        }
        birth.parts = layout(birth, sizes);
    }
    Ok(version)
}

/// Turns the record of a replica in a copy into that of its original, with the ETag and the CRC that the data must match.
fn describe_original(birth: &mut Birth, headers: &Headers, cloud: Option<Cloud>, sizes: &[u64]) -> Result<(), Error> {
    s3::record::describe_original(birth, cloud);

    // An S3 store has checked the upload, and no client can change a version's data. The original's ETag need not be an MD5.
    if cloud.is_none() {
        birth.etag = headers.etag().into();
    }

    // Without a recorded CRC, only the blocks that isthmus has written can show that such a blob still has its data.
    let has_lost_blocks = part_count(&birth.etag).is_some_and(|count| count > 1) && sizes.is_empty();
    if cloud == Some(Cloud::Azure) && birth.crc64nvme == 0 && has_lost_blocks {
        let message = "the blob was rewritten in the container, so its data cannot be checked; download it with another \
                       tool, and upload it if it is right";
        return Err(Error::Invalid(message.into()));
    }
    Ok(())
}

/// Reads an object to its end. Returns the final birth, and the data if the object is small.
pub async fn digest(Opened { version, mut body }: Opened) -> Result<(Birth, Bytes), Error> {
    let birth = version.birth.ok_or(Error::NoSuchVersion)?;
    let kept_bytes = if birth.size_bytes <= SMALL_BYTES_MAX { birth.size_bytes as usize } else { 0 };
    let mut data = Vec::with_capacity(kept_bytes);
    let mut digester = Digester::new(birth);
    while let Some(chunk) =
        body.try_next().await.map_err(|error| unavailable(ReasonCode::EndpointUnreachable, error))?
    {
        digester.update(&chunk);
        if data.len() + chunk.len() <= kept_bytes {
            data.extend_from_slice(&chunk);
        }
    }
    Ok((digester.finish()?, data.into()))
}

/// Reads the row of one version.
async fn load(bucket: &Bucket<'_>, key: &str, id: VersionId) -> Result<Snapshot, Error> {
    let snapshot = bucket.catalog.load(key, Some(id)).await?;
    if !snapshot.saved.get(&id).is_some_and(|saved| saved.row.is_visible()) {
        bucket.catalog.counters().await?;
        return Err(Error::NoSuchVersion);
    }
    Ok(snapshot)
}

/// Updates the catalog after the store did not return what a row describes.
async fn refresh_key(bucket: &Bucket<'_>, key: &str) -> Result<(), Error> {
    refresh(bucket, key, Depth::Listing, LOCK_WAIT).boxed().await.map(drop)
}

/// The error for a version that the store lists, but does not return.
pub fn inconsistent() -> Error {
    let message = "the S3 endpoint does not return the version that it lists; if this lasts, check the object there";
    unavailable(ReasonCode::SourceChanged, message)
}

/// Opens the write that `version` names.
pub async fn open(bucket: &Bucket<'_>, version: &Version) -> Result<Opened, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = load(bucket, &version.key, version.id).await?;
        let row = &snapshot.saved[&version.id].row;
        if version.id.is_null() && order_of(&row.version) != order_of(version) {
            return Err(Error::NoSuchVersion);
        }
        match open_row(bucket, row).await? {
            Some(opened) => return Ok(opened),
            None => refresh_key(bucket, &version.key).await?,
        }
    }
    Err(inconsistent())
}

/// Streams a version's data, or a range of it.
pub async fn data(bucket: &Bucket<'_>, key: &str, id: VersionId, range: Option<Range<u64>>) -> Result<Body, Error> {
    if range.as_ref().is_some_and(Range::is_empty) {
        return Ok(stream::empty().boxed());
    }
    if range.is_none()
        && let Some(kept) = bucket.store.buffers.take(bucket.catalog.info.id, key, id)
        && (!id.is_null() || order_of(&load(bucket, key, id).await?.saved[&id].row.version) == Some(&kept.order))
    {
        return Ok(stream::iter([Ok(kept.data)]).boxed());
    }
    let mut first = None;
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = load(bucket, key, id).await?;
        let row = &snapshot.saved[&id].row;
        let order = &birth_and_copy_to_read(row)?.0.order;
        if first.get_or_insert_with(|| order.clone()) != order {
            // The null version was overwritten. The caller must prepare the new one before it can use its data.
            break;
        }
        match get(bucket, row, range.as_ref()).await? {
            Some((_, body)) => return Ok(body),
            None => refresh_key(bucket, key).await?,
        }
    }
    Err(inconsistent())
}

/// Returns the current state of a version, with a final birth if it has one.
pub async fn prepare(bucket: &Bucket<'_>, key: &str, id: VersionId) -> Result<Version, Error> {
    let buffers = &bucket.store.buffers;
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = load(bucket, key, id).await?;
        let row = &snapshot.saved[&id].row;
        if !is_provisional(&row.version) {
            return Ok(row.version.clone());
        }
        let _permit = match birth_and_copy_to_read(row).map(|(birth, _)| birth.size_bytes) {
            Ok(size @ ..=SMALL_BYTES_MAX) => buffers.small.acquire_many(size.max(CONNECTION_BYTES) as u32).await,
            Ok(_) => buffers.large.acquire().await,
            Err(_) => return Ok(Version { birth: None, ..row.version.clone() }),
        };
        let Some(opened) = open_row(bucket, row).await? else {
            refresh_key(bucket, key).await?;
            continue;
        };
        let (birth, data) = digest(opened).await?;
        let version = save_birth(bucket, snapshot, &birth).await?;
        if !data.is_empty() && version.is_live() && order_of(&version) == Some(&birth.order) {
            buffers.keep(Kept { catalog: bucket.catalog.info.id, key: key.into(), order: birth.order, data });
        }
        if !is_provisional(&version) {
            return Ok(version);
        }
    }
    Err(inconsistent())
}

/// Saves the final birth of a version, and returns the version's current state.
pub async fn record(bucket: &Bucket<'_>, version: &Version) -> Result<Version, Error> {
    let birth = version.birth.as_ref().ok_or(Error::NoSuchVersion)?;
    save_birth(bucket, load(bucket, &version.key, version.id).await?, birth).await
}

async fn save_birth(bucket: &Bucket<'_>, mut snapshot: Snapshot, birth: &Birth) -> Result<Version, Error> {
    let id = birth.order.version_id;
    let since = Instant::now();
    let _lock = bucket.catalog.lock_locally(&snapshot.scope.key, LOCK_WAIT).await?;
    while since.elapsed() < LOCK_WAIT {
        let mut rows = snapshot.rows();
        let version = &mut rows.get_mut(&id).ok_or(Error::NoSuchVersion)?.version;
        if is_provisional(version) && order_of(version) == Some(&birth.order) {
            version.birth = Some(birth.clone());
        }
        match bucket.catalog.save(&mut snapshot, &mut rows, bucket.now_millis()).await {
            Ok(()) => return rows.remove(&id).map(|row| row.version).ok_or(Error::NoSuchVersion),
            Err(error) if is_busy(&error) => tokio::time::sleep(since.elapsed().min(POLL)).await,
            Err(error) => return Err(error),
        }
        snapshot = load(bucket, &snapshot.scope.key, id).await?;
    }
    Err(busy())
}
