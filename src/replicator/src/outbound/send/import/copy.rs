//! Imports one version. Its data is read once: a small object into memory, and a large one into chunks in the local store.
//! The record is written last, because it holds the checksums.
use super::plan::{Policy, Step, live};
use super::ranges::{Budget, Object, RANGE_BYTES};
use super::{Error, Importer};
use crate::outbound::send::claim::LinkClaim;
use crate::outbound::send::limits::LinkLimits;
use bytes::{Bytes, BytesMut};
use crc_fast::CrcAlgorithm;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_backend::external::{Digester, ExternalStore, Opened};
use isthmus_backend::s3::distance::{CONNECTIONS_MIN, Distance};
use isthmus_backend::{self as store, Applied, Body, PieceLayout, Pieces};
use isthmus_link::{Outcome, cover, weight_of};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Birth, Encryption, Version, VersionId, VersionKind};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

const PIECE_BYTES: u64 = 4 << 20;
/// A transfer in chunks holds two of them, so an object up to this size takes no more memory when it is read whole.
const WHOLE_BYTES_MAX: u64 = 2 * PIECE_BYTES;
/// The object data that all imports of a process hold in memory together.
const MEMORY_BYTES: u64 = 64 << 20;
/// The additional memory for parallel ranges. About half of it holds ranges that wait for slower ones.
const RANGES_BYTES: usize = 128 << 20;
/// The least memory that a transfer is charged, which limits a process to 256 downloads.
const TRANSFER_BYTES_MIN: u64 = MEMORY_BYTES / 256;
/// Transfers in chunks can take hours, so they must leave memory for small objects.
const LARGE_TRANSFERS_MAX: usize = 6;
/// The pauses before a failed read is repeated. The transfer keeps its place in the link's window meanwhile, which slows the
/// link down while the source throttles it.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

/// The memory budget that the imports of a process share.
pub struct Memory {
    bytes: Semaphore,
    range_bytes: Arc<Semaphore>,
    large_transfers: Semaphore,
}

impl Default for Memory {
    fn default() -> Self {
        Memory {
            bytes: Semaphore::new(MEMORY_BYTES as usize),
            range_bytes: Arc::new(Semaphore::new(RANGES_BYTES)),
            large_transfers: Semaphore::new(LARGE_TRANSFERS_MAX),
        }
    }
}

impl Memory {
    async fn reserve(
        &self,
        size_bytes: u64,
        layout: Option<PieceLayout>,
        is_parallel: bool,
    ) -> [Option<SemaphorePermit<'_>>; 2] {
        if is_parallel && layout.is_none() {
            return [None, self.range_bytes.acquire_many(size_bytes as u32).await.ok()];
        }
        let large = if layout.is_some() { self.large_transfers.acquire().await.ok() } else { None };
        let bytes = layout.map_or(size_bytes, |layout| 2 * layout.piece_bytes());
        [large, self.bytes.acquire_many(bytes.clamp(TRANSFER_BYTES_MIN, MEMORY_BYTES * 2 / 3) as u32).await.ok()]
    }
}

/// Whether an object is worth the additional requests of parallel ranges.
fn is_parallel(size_bytes: u64, distance: &Distance) -> bool {
    // Small objects fit in memory in large numbers, and so keep enough connections busy unless the path needs very many.
    let whole_downloads = (MEMORY_BYTES / size_bytes.max(1)) as usize;
    distance.is_distant()
        && size_bytes > 2 * RANGE_BYTES
        && (whole_downloads <= 2 * CONNECTIONS_MIN || whole_downloads < distance.connections())
}

/// A version's downloaded data: none, all in memory, or in chunks in the local store.
enum Data {
    None,
    Whole(Bytes),
    Pieces(PieceLayout),
}

/// The work on one version.
pub(super) struct Transfer {
    pub importer: Arc<Importer>,
    pub claim: Arc<LinkClaim>,
    pub limits: LinkLimits,
    pub policy: Policy,
    pub key: String,
    pub id: VersionId,
    /// The record from the change feed, or `None` for a repair.
    pub change: Option<Version>,
    pub stop: CancellationToken,
}

impl Transfer {
    pub async fn run(self) -> Result<Outcome, Error> {
        let _key = self.unless_stopped(self.importer.keys.lock(&self.key)).await?;
        let mut pauses = PAUSES.into_iter();
        loop {
            match (self.attempt().await, pauses.next()) {
                (Err(Error::Source(store::Error::Unavailable(_))), Some(pause)) => {
                    self.importer.suspect.notify_one();
                    self.unless_stopped(tokio::time::sleep(pause)).await?;
                }
                // It was deleted or overwritten at the source, which the change feed reports next.
                (Err(Error::Source(store::Error::NoSuchVersion)), _) => return Ok(Outcome::Superseded),
                (result, _) => return result,
            }
        }
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        self.stop.run_until_cancelled(work).await.ok_or(Error::Suspended)
    }

    async fn attempt(&self) -> Result<Outcome, Error> {
        let Importer { store, bucket, remote, clock, .. } = &*self.importer;
        let external = remote.open().await.map_err(Error::Source)?;
        let held = store.stat(bucket, &self.key, self.id).await.map_err(Error::Local)?;
        let wanted = self.wanted(&external, held.as_ref()).await.map_err(Error::Source)?;
        if self.policy.is_mirror && self.has_vanished(&external, wanted.as_ref(), held.as_ref()) {
            return Ok(Outcome::Superseded);
        }
        match (self.policy.plan(wanted.as_ref(), held.as_ref(), clock.now_millis()), live(wanted.as_ref())) {
            (Step::Equal, _) => Ok(Outcome::AlreadyPresent),
            (Step::Excluded | Step::Stuck(_), _) => Ok(Outcome::Superseded),
            (Step::Copy(version), Some((wanted, birth))) if birth.kind == VersionKind::Object => {
                if cover::has_form(&version) {
                    let [_, ours] = self.importer.read(&self.key, None, 1).boxed().await?;
                    if self.policy.is_needless_cover(&version, &ours.versions) {
                        return Ok(Outcome::AlreadyPresent);
                    }
                }
                let size = birth.size_bytes;
                let layout = PieceLayout::about(size, PIECE_BYTES).filter(|_| size > WHOLE_BYTES_MAX);
                let layout = layout.map(|layout| layout.for_key(&version.key));
                let is_parallel = is_parallel(size, external.rest().distance());
                let admission = async {
                    if layout.is_none() {
                        self.limits.pass(weight_of(wanted)).await;
                    }
                    (self.limits.take_off().await, self.importer.memory.reserve(size, layout, is_parallel).await)
                };
                let _permits = self.unless_stopped(admission).await?;
                let (version, data) = self
                    .unless_stopped(self.download(&external, wanted, version, layout, is_parallel).boxed())
                    .await??;
                self.commit(version, data, held.as_ref()).await
            }
            (Step::Copy(version) | Step::Change(version, _), _) => {
                if self.policy.only_adds {
                    let [theirs, ours] = self.importer.read(&self.key, None, 1).boxed().await?;
                    if self.policy.has_marker(&version, &theirs.versions, &ours.versions) {
                        return Ok(Outcome::AlreadyPresent);
                    }
                }
                self.commit(version, Data::None, held.as_ref()).await
            }
        }
    }

    /// Whether the source lacks a local version without a known delete, so that the version must stay.
    fn has_vanished(&self, external: &ExternalStore, wanted: Option<&Version>, held: Option<&Version>) -> bool {
        let Importer { source_bucket, vanished, clock, .. } = &*self.importer;
        let deleted_at = external.known_deletes(source_bucket).and_then(|deletes| deletes.time_of(&self.key, self.id));
        let mut vanished = vanished.lock();
        let only_here = held.filter(|held| held.is_live() && live(wanted).is_none());
        let is_kept = only_here.is_some_and(|held| vanished.keeps(held, wanted, deleted_at, clock.now_millis()));
        if !is_kept {
            vanished.kept.remove(&(self.key.clone(), self.id));
        }
        is_kept
    }

    /// Returns the source's record. A change from the feed may be older than a repair, so the catalog is asked again. That
    /// is not needed for a new object, because its download fails if it is outdated.
    async fn wanted(&self, external: &ExternalStore, held: Option<&Version>) -> Result<Option<Version>, store::Error> {
        if held.is_none() && self.change.as_ref().is_some_and(|change| !change.is_delete_marker()) {
            return Ok(self.change.clone());
        }
        let bucket = &self.importer.source_bucket;
        let mut current = external.stat(bucket, &self.key, self.id).await?;
        if let Some(change) = &self.change {
            // A later delete must be a change of its own, so that the link counts it towards a mass delete.
            let kind = |version: &Version| (version.is_live(), version.is_delete_marker());
            let same_kind = current.filter(|current| kind(current) == kind(change));
            return same_kind.map(Some).ok_or(store::Error::NoSuchVersion);
        }
        // A mirror deletes what the catalog does not know, so the source must confirm that it is absent.
        if current.is_none() && self.policy.is_mirror {
            self.importer.look_up(&self.key, Vec::new()).boxed().await?;
            if external.state(bucket).is_none_or(|state| state.recreated_millis.is_some()) {
                return Err(store::Error::NoSuchVersion);
            }
            current = external.stat(bucket, &self.key, self.id).await?;
        }
        Ok(current)
    }

    /// Reads the data of `wanted`, and completes the creation record of its local form `version`.
    async fn download(
        &self,
        external: &Arc<ExternalStore>,
        wanted: &Version,
        mut version: Version,
        layout: Option<PieceLayout>,
        is_parallel: bool,
    ) -> Result<(Version, Data), Error> {
        let bucket = &self.importer.source_bucket;
        let described =
            if is_parallel { external.describe(bucket, wanted).await.map_err(Error::Source)? } else { None };
        let (opened, body) = if let Some(described) = described {
            (described, None)
        } else {
            let Opened { version, body } = external.open(bucket, wanted).await.map_err(Error::Source)?;
            (version, Some(body))
        };
        let importer = self.importer.clone();
        let external = external.clone();
        let null_write = wanted.displaced_id();
        let object = Arc::new(Object { importer, external, key: self.key.clone(), id: self.id, null_write });
        let births = opened.birth.zip(version.birth.as_ref());
        let birth = births.map(|(opened, planned)| Birth { order: planned.order.clone(), ..opened });
        let birth = birth.ok_or(Error::Source(store::Error::NoSuchVersion))?;
        let size = birth.size_bytes;
        // A copy may have recorded the original's CRC.
        let recorded_crc = (self.importer.is_pull && birth.crc64nvme != 0).then_some(birth.crc64nvme);
        let named = self.importer.kms_key.lock().as_deref().map(Encryption::by_key);
        let encryption = named.or_else(|| birth.encryption.clone());
        let layout = layout.map(|layout| layout.encrypted(encryption.is_some()));
        let body = match body {
            Some(body) if layout.is_some() => self.limits.pace(body),
            Some(body) => body,
            None => object.clone().open_in_parallel(0..size, layout.map(|_| self.range_budget())),
        };
        let mut reader = Reader { object, is_parallel, body, rest: Bytes::new(), digester: Digester::new(birth) };
        let data = match layout {
            None => Data::Whole(reader.take(size).await?),
            Some(layout) => {
                self.store_chunks(&mut reader, version.displaced_id().unwrap_or(self.id), layout).await?;
                Data::Pieces(layout)
            }
        };
        let birth = reader.finish().await?;
        if recorded_crc.is_some_and(|crc| crc != birth.crc64nvme) {
            return Err(Error::Source(store::Error::BadDigest("the checksum of the original".into())));
        }
        // The data was checked against the source's ETag, which in a copy may differ from the original's.
        let etag = version.birth.take().map_or_else(|| birth.etag.clone(), |planned| planned.etag);
        version.birth = Some(Birth { encryption, etag, ..birth });
        Ok((version, data))
    }

    /// Stores each chunk while the next one is read.
    async fn store_chunks(&self, reader: &mut Reader, id: VersionId, layout: PieceLayout) -> Result<(), Error> {
        let chunks = self.pieces()?;
        let mut chunk = self.read_piece(reader, layout, 0).await?;
        for number in 0..layout.count() {
            let crc = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &chunk);
            let put = chunks.put_piece(&self.importer.bucket, id, layout, number, crc, body_of(chunk));
            let (stored, next) = tokio::join!(put, self.read_piece(reader, layout, number + 1));
            stored.map_err(Error::Local)?;
            chunk = next?;
        }
        Ok(())
    }

    /// Reads a chunk, which is empty after the last one. A broken download resumes at the start of the chunk.
    async fn read_piece(&self, reader: &mut Reader, layout: PieceLayout, number: u32) -> Result<Bytes, Error> {
        let Some(range) = layout.range(number) else { return Ok(Bytes::new()) };
        let chunk = reader.take(range.end - range.start).await;
        if chunk.is_ok() {
            return chunk;
        }
        let rest = range.start..layout.size_bytes();
        reader.body = if reader.is_parallel {
            reader.object.clone().open_in_parallel(rest, Some(self.range_budget()))
        } else {
            self.limits.pace(reader.object.open(rest).await.map_err(Error::Source)?)
        };
        reader.take(range.end - range.start).await
    }

    fn range_budget(&self) -> Budget {
        Budget { memory: self.importer.memory.range_bytes.clone(), limits: self.limits.clone() }
    }

    fn pieces(&self) -> Result<&dyn Pieces, Error> {
        let unsupported = || Error::Local(store::Error::Invalid("it cannot store an object in chunks".into()));
        self.importer.store.pieces().ok_or_else(unsupported)
    }

    async fn commit(&self, version: Version, data: Data, held: Option<&Version>) -> Result<Outcome, Error> {
        let Importer { store, bucket, clock, has_ended, .. } = &*self.importer;
        let has_ended = self.unless_stopped(has_ended.read()).await?;
        if *has_ended {
            return Ok(Outcome::Superseded);
        }
        if !self.claim.is_held() {
            return Err(Error::NotOwned);
        }
        if held.is_some() {
            self.importer.check_migration().await.map_err(Error::Local)?;
        }
        let replaced = held.filter(|held| held.displaced_id() != version.displaced_id());
        if let Some(tombstone) = replaced.and_then(|held| self.policy.overwritten(held, clock.now_millis())) {
            store.apply_version(bucket, tombstone, None, None).await.map_err(Error::Local)?;
        }
        let size_bytes = version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
        let applied = match data {
            Data::Whole(bytes) if !bytes.is_empty() => {
                store.apply_version(bucket, version, Some(body_of(bytes)), None).await
            }
            Data::None | Data::Whole(_) => store.apply_version(bucket, version, None, None).await,
            Data::Pieces(layout) => self.pieces()?.apply_pieces(bucket, version, layout, None).await,
        };
        match applied.map_err(Error::Local)? {
            Applied::Applied => {
                let mut copied = self.importer.copied.lock();
                *copied = (copied.0 + 1, copied.1 + size_bytes);
                Ok(Outcome::Applied)
            }
            Applied::AlreadyPresent => Ok(Outcome::AlreadyPresent),
            Applied::Superseded => Ok(Outcome::Superseded),
            Applied::NeedsBody => {
                let message = "it lacks data that it was sent";
                Err(Error::Local(store::Error::Invalid(message.into())))
            }
        }
    }
}

fn body_of(bytes: Bytes) -> Body {
    stream::iter([Ok(bytes)]).boxed()
}

/// Cuts a download into buffers, and computes its checksums.
struct Reader {
    object: Arc<Object>,
    is_parallel: bool,
    body: Body,
    /// Bytes that were received and not yet returned.
    rest: Bytes,
    digester: Digester,
}

impl Reader {
    /// Reads exactly `count` bytes. After an error, none of them counts towards the checksums.
    async fn take(&mut self, count: u64) -> Result<Bytes, Error> {
        let count = count as usize;
        let mut buffer = BytesMut::with_capacity(count);
        while buffer.len() < count {
            if self.rest.is_empty() {
                let next = self.body.try_next().await.map_err(broken)?;
                self.rest = next.ok_or_else(|| broken(io::ErrorKind::UnexpectedEof.into()))?;
            }
            let length = self.rest.len().min(count - buffer.len());
            buffer.extend_from_slice(&self.rest.split_to(length));
        }
        self.digester.update(&buffer);
        Ok(buffer.freeze())
    }

    /// Checks that the download ends here, and that it matches the source's ETag.
    async fn finish(mut self) -> Result<Birth, Error> {
        while self.rest.is_empty() {
            match self.body.try_next().await.map_err(broken)? {
                Some(more) => self.rest = more,
                None => return self.digester.finish().map_err(Error::Source),
            }
        }
        Err(Error::Source(store::Error::BadDigest("the listed size".into())))
    }
}

fn broken(error: io::Error) -> Error {
    Error::Source(error.downcast::<store::Error>().unwrap_or_else(|error| {
        store::Error::unavailable(format!("the download from the source was interrupted: {error}"))
    }))
}
