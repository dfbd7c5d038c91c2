//! Bodies are written to and read from drives that lose, damage and refuse shards.
use super::*;
use crate::set::ErasureSet;
use crate::{Body, BodyClaims, Error};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_core::clock::{HlcClock, ManualClock};
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream};
use storage_drive::{
    self as drive, Count, Drive, DriveStatus, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, Version, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// A drive that holds only shards.
#[derive(Default)]
struct Shelf {
    slot: usize,
    held: Arc<Mutex<BTreeMap<Uuid, Vec<u8>>>>,
    /// Number of bytes after which writing fails. From then on the drive does not answer.
    breaks_after: Option<usize>,
    is_offline: Arc<Mutex<bool>>,
    /// The last shard was to skip the kernel's cache.
    skips_cache: Arc<Mutex<bool>>,
}

struct Sink {
    blob: Uuid,
    slot: usize,
    bytes: Vec<u8>,
    breaks_after: Option<usize>,
    held: Arc<Mutex<BTreeMap<Uuid, Vec<u8>>>>,
    skips_cache: Arc<Mutex<bool>>,
}

fn offline(slot: usize) -> RequestError {
    drive::Error::Offline { slot, why: "a test said so".into() }.into()
}

#[async_trait]
impl ShardStream for Sink {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError> {
        self.bytes.extend_from_slice(&bytes);
        match self.breaks_after.is_some_and(|at| self.bytes.len() > at) {
            true => Err(offline(self.slot)),
            false => Ok(()),
        }
    }
    fn skip_cache(&mut self, _: u64) {
        *self.skips_cache.lock() = true;
    }
    async fn seal(self: Box<Self>) -> Result<(), RequestError> {
        self.held.lock().insert(self.blob, self.bytes);
        Ok(())
    }
}

impl Drive for Shelf {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        None
    }
    fn note_miss(&self, _: HealingStage) {}
}

#[isthmus_macros::delegate(Err(offline(self.slot)))]
#[async_trait]
impl DriveRequests for Shelf {
    async fn call(&self, _: DriveRequest) -> Result<DriveReply, RequestError>;
    async fn stand(&self, _: Membership) -> Result<(), RequestError>;
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        let (slot, held, skips_cache) = (self.slot, self.held.clone(), self.skips_cache.clone());
        *skips_cache.lock() = false;
        Ok(Box::new(Sink { blob, slot, bytes: Vec::new(), breaks_after: self.breaks_after, held, skips_cache }))
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError> {
        if *self.is_offline.lock() {
            return Err(offline(self.slot));
        }
        let held = self.held.lock();
        let shard = held.get(&blob).ok_or(drive::Error::NoShard { slot: self.slot, blob })?;
        let end = shard.len().min(range.end as usize);
        Ok(Bytes::copy_from_slice(&shard[end.min(range.start as usize)..end]))
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        let held = self.held.lock().get(&blob).map(|shard| shard.len() as u64);
        Ok(held.ok_or(drive::Error::NoShard { slot: self.slot, blob })?)
    }
    async fn mend_shard(&self, blob: Uuid, _: u64, _: Bytes) -> Result<(), RequestError> {
        Err(drive::Error::NoShard { slot: self.slot, blob }.into())
    }
    async fn read_key(&self, _: BucketId, _: &str) -> Result<KeyView, RequestError>;
    async fn scan(&self, _: BucketId, _: &str, _: Option<&str>, _: usize) -> Result<Heads, RequestError>;
    async fn read_newest(&self, _: BucketId, _: &str, _: &[VersionId]) -> Result<KeyView, RequestError>;
    async fn read_older(&self, _: BucketId, _: &str, _: Option<Hlc>, _: usize) -> Result<OlderVersions, RequestError>;
    async fn last_change(&self, _: BucketId, _: &str, _: VersionId) -> Result<Option<Logged>, RequestError>;
    async fn tail(&self, _: BucketId, _: Lsn, _: usize) -> Result<Vec<Logged>, RequestError>;
    async fn needs_blob(&self, _: Uuid) -> Result<bool, RequestError> {
        Ok(true)
    }
    async fn release_blobs(&self, _: &Record) -> Result<(), RequestError>;
    async fn refuse_through(&self, _: Ballot) -> Result<(), RequestError>;
    async fn raise_floor(&self, _: Ballot) -> Result<(), RequestError>;
    async fn forget(&self, _: Ballot, _: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    async fn probe(&self, _: Probe) -> Result<(), RequestError>;
}

#[isthmus_macros::delegate(Default::default())]
impl DriveMirror for Shelf {
    fn slot(&self) -> usize {
        self.slot
    }
    fn incarnation(&self) -> Option<Uuid> {
        Some(Uuid::nil())
    }
    fn ceiling(&self) -> Hlc {
        Hlc::ZERO
    }
    fn epoch(&self) -> u64 {
        1
    }
    fn standing(&self) -> Membership;
    fn count(&self, _: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn> {
        watch::channel(0).1
    }
    fn head_of(&self, _: BucketId) -> watch::Receiver<Lsn> {
        self.head()
    }
    fn health(&self) -> DriveStatus;
    fn takes_writes(&self) -> bool {
        true
    }
    fn is_avoided(&self) -> bool;
    fn space(&self) -> (u64, u64) {
        (1, 1)
    }
}

struct Store {
    set: ErasureSet,
    shelves: Vec<Arc<Shelf>>,
    clock: Arc<ManualClock>,
}

fn store(drives: usize, parity: usize, break_at: &[(usize, usize)]) -> Store {
    let breaks_after = |slot| break_at.iter().find(|(s, _)| *s == slot).map(|(_, at)| *at);
    let shelf = |slot| Arc::new(Shelf { slot, breaks_after: breaks_after(slot), ..Shelf::default() });
    let shelves: Vec<_> = (0..drives).map(shelf).collect();
    let drives = shelves.iter().map(|s| s.clone() as Arc<dyn Drive>).collect();
    let clock = Arc::new(ManualClock::at(1));
    let set = ErasureSet::new(drives, parity, HlcClock::new(clock.clone(), Hlc::ZERO), Arc::default());
    Store { set, shelves, clock }
}

impl Store {
    /// Stores a body in chunks of 100,000 bytes and puts its inline shards on the drives, as a commit would.
    async fn write(&self, body: &[u8], expect: BodyClaims) -> Result<(Record, StoredBody), Error> {
        let stored = self.set.blobs().store_body(chunks(body), expect, None).await?;
        for (shelf, shards) in self.shelves.iter().zip(&stored.data.shards) {
            shelf.held.lock().extend(shards.iter().map(|(id, shard)| (*id, shard.to_vec())));
        }
        let mut record = Record::new(BucketId::SYSTEM, Version::blank("key", VersionId::NULL), Hlc::ZERO);
        record.blobs.extend(stored.data.blobs.clone());
        Ok((record, stored))
    }
    async fn read(&self, record: &Record, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let mut body = self.set.blobs().read_blobs(record, range);
        let mut out = Vec::new();
        while let Some(bytes) = body.next().await {
            match bytes {
                Ok(bytes) => out.extend_from_slice(&bytes),
                Err(err) => {
                    assert!(body.next().await.is_none(), "nothing may follow an error");
                    return Err(*err.into_inner().unwrap().downcast::<Error>().unwrap());
                }
            }
        }
        Ok(out)
    }
    fn held(&self) -> usize {
        self.shelves.iter().map(|s| s.held.lock().len()).sum()
    }
    fn damage(&self, slot: usize, at: usize) {
        for shard in self.shelves[slot].held.lock().values_mut() {
            let at = at % shard.len();
            shard[at] ^= 0x20;
        }
    }
}

fn bytes(len: usize) -> Vec<u8> {
    (0..len as u64).map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u8).collect()
}

fn chunks(body: &[u8]) -> Body {
    let chunks: Vec<_> = body.chunks(100_000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
    stream::iter(chunks).boxed()
}

#[tokio::test]
async fn bodies_of_every_size_come_back_with_m_drives_away() {
    for (drives, parity) in [(1, 0), (2, 1), (4, 2), (8, 4)] {
        for len in [1, 3, 4096, 65_536, 65_537, 1 << 20, (1 << 20) + 1, 3_000_000, 9_500_001] {
            let store = store(drives, parity, &[]);
            let body = bytes(len);
            let (record, stored) = store.write(&body, BodyClaims::default()).await.unwrap();
            assert_eq!(stored.size_bytes, len as u64);
            assert_eq!(stored.crc64nvme, crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &body));
            assert!(store.read(&record, 0..len as u64).await.unwrap() == body, "{len} bytes on {drives}");
            for lost in 0..parity {
                *store.shelves[(lost * 3) % drives].is_offline.lock() = true;
            }
            let range = len as u64 / 3..len as u64;
            let got = store.read(&record, range.clone()).await.unwrap();
            assert!(got == body[range.start as usize..], "{range:?} of {len} bytes on {drives}, {parity} away");
        }
    }
}

#[tokio::test]
async fn a_flip_is_read_around_and_never_given() {
    let store = store(4, 2, &[]);
    let body = bytes(2_500_000);
    let (record, _) = store.write(&body, BodyClaims::default()).await.unwrap();
    store.damage(0, 8);
    store.damage(3, 777_777);
    assert!(store.read(&record, 0..2_500_000).await.unwrap() == body);
    (0..3).for_each(|slot| store.damage(slot, 30));
    let err = store.read(&record, 0..2_500_000).await.unwrap_err();
    assert_matches!(err, Error::Corrupt(_), "{err}");
}

#[tokio::test]
async fn drives_that_are_away_make_a_body_unavailable_not_corrupt() {
    let store = store(4, 2, &[]);
    let (record, _) = store.write(&bytes(1000), BodyClaims::default()).await.unwrap();
    (0..3).for_each(|slot| *store.shelves[slot].is_offline.lock() = true);
    let err = store.read(&record, 0..1000).await.unwrap_err();
    assert_matches!(err, Error::Unavailable(_), "{err}");
}

#[tokio::test]
async fn a_drive_that_breaks_in_the_middle_is_left_out_while_a_write_quorum_stands() {
    let body = bytes(12_000_000);
    let three_of_eight = store(8, 4, &[(1, 300_000), (4, 0), (6, 2_000_000)]);
    let (record, _) = three_of_eight.write(&body, BodyClaims::default()).await.unwrap();
    assert_eq!(three_of_eight.held(), 5);
    assert!(three_of_eight.read(&record, 0..12_000_000).await.unwrap() == body);

    let four_of_eight = store(8, 4, &[(0, 0), (1, 300_000), (4, 0), (6, 2_000_000)]);
    let err = four_of_eight.write(&body, BodyClaims::default()).await.unwrap_err();
    assert_matches!(err, Error::Unavailable(_), "{err}");
    assert_eq!(four_of_eight.held(), 0, "nothing remains");
}

#[tokio::test]
async fn what_the_client_said_of_the_body_must_hold_and_nothing_remains_if_not() {
    let body = bytes(6_000_000);
    let sized = |size| BodyClaims { size_bytes: Some(size), ..BodyClaims::default() };
    let store = store(4, 2, &[]);
    let short = store.write(&body, sized(6_000_001)).await.unwrap_err();
    assert_matches!(short, Error::Body(_), "{short}");
    let long = store.write(&body, sized(5_999_999)).await.unwrap_err();
    assert_matches!(long, Error::BadDigest(_), "{long}");
    let md5 = store.write(&body, BodyClaims { md5: Some([7; 16]), ..sized(6_000_000) }).await.unwrap_err();
    assert_matches!(md5, Error::BadDigest(_), "{md5}");
    let broken = chunks(&body).take(3).chain(stream::iter([Err(std::io::Error::other("reset"))])).boxed();
    let broken = store.set.blobs().store_body(broken, BodyClaims::default(), None).await.unwrap_err();
    assert_matches!(broken, Error::Body(_), "{broken}");
    assert_eq!(store.held(), 0);
    assert!(store.write(&body, sized(6_000_000)).await.is_ok());
}

#[tokio::test]
async fn an_empty_body_has_no_blob() {
    let store = store(4, 2, &[]);
    let (record, stored) = store.write(&[], BodyClaims::default()).await.unwrap();
    assert!(stored.data == BlobSet::default());
    assert_eq!(stored.etag, "d41d8cd98f00b204e9800998ecf8427e");
    assert_eq!(store.read(&record, 0..0).await.unwrap(), b"");
}

#[tokio::test]
async fn parts_read_as_one_body() {
    let store = store(4, 2, &[]);
    let body = bytes(1_300_000);
    let mut record = store.write(&body[..400_000], BodyClaims::default()).await.unwrap().0;
    record.blobs.extend(store.write(&body[400_000..400_001], BodyClaims::default()).await.unwrap().0.blobs);
    record.blobs.extend(store.write(&body[400_001..], BodyClaims::default()).await.unwrap().0.blobs);
    for range in [0..1_300_000, 399_999..400_002, 400_000..400_001, 1_299_999..1_300_000] {
        let got = store.read(&record, range.clone()).await.unwrap();
        assert!(got == body[range.start as usize..range.end as usize], "{range:?}");
    }
    assert!(store.read(&record, 0..1_300_001).await.is_err(), "beyond the record");
}

#[tokio::test]
async fn etags_agree_with_another_md5_at_every_edge_of_a_block_and_a_stripe() {
    use md5::Digest;
    let store = store(4, 2, &[]);
    for len in (0..130).chain([65_536, 65_537, (1 << 20) - 1, 1 << 20, (1 << 20) + 55, (2 << 20) + 56]) {
        let body: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let (_, stored) = store.write(&body, BodyClaims::default()).await.unwrap();
        assert_eq!(stored.etag, hex::encode(md5::Md5::digest(&body)), "{len} bytes");
    }
}

#[tokio::test]
async fn data_shards_are_cached_for_as_long_as_new_ones_are_read() {
    let (store, large) = (store(3, 1, &[]), vec![7; 3 << 20]);
    let write = async |body: &[u8], is_replica| {
        let (record, _) = store.write(body, BodyClaims { is_replica, ..BodyClaims::default() }).await.unwrap();
        (record, store.shelves.iter().filter(|shelf| !*shelf.skips_cache.lock()).count())
    };
    store.set.blob_state.unread.note_write(252 << 20);
    assert_eq!(write(&large, true).await.1, 0, "a replica");
    assert_eq!(write(&large, false).await.1, 2);
    let (old, cached) = write(&large, false).await;
    assert_eq!((cached, write(&large, false).await.1), (2, 0));

    store.clock.set(300_001);
    let (small, _) = write(b"small", false).await;
    for record in [&old, &small] {
        store.read(record, 0..1).await.unwrap();
    }
    let (new, cached) = write(&large, false).await;
    assert_eq!(cached, 0, "only old and small objects were read");
    store.read(&new, 0..1).await.unwrap();
    assert_eq!(write(&large, false).await.1, 2);
}

#[tokio::test]
async fn an_upload_that_is_still_running_counts_towards_the_cached_bytes() {
    let store = store(3, 1, &[]);
    let announced = BodyClaims { size_bytes: Some(256 << 20), ..BodyClaims::default() };
    let mut running = Box::pin(store.set.blobs().store_body(Box::pin(futures::stream::pending()), announced, None));
    assert!(futures::FutureExt::now_or_never(&mut running).is_none());
    store.write(&bytes(3_000_000), BodyClaims::default()).await.unwrap();
    assert!(store.shelves.iter().all(|shelf| *shelf.skips_cache.lock()));
}

#[tokio::test]
async fn a_shard_file_that_was_cut_off_is_rebuilt_and_a_whole_one_is_left_alone() {
    let store = store(4, 2, &[]);
    let (record, _) = store.write(&bytes(3_000_000), BodyClaims::default()).await.unwrap();
    let (target, blob) = (&store.shelves[1], record.blobs[0].id);
    let rebuilt = async |shard: Vec<u8>| {
        target.held.lock().insert(blob, shard);
        let inline = store.set.shard_repair().rebuild(&record, &**target).await.unwrap();
        assert!(inline.here.is_empty());
        target.held.lock()[&blob].clone()
    };
    let whole = target.held.lock()[&blob].clone();
    assert!(rebuilt(whole[..whole.len() - 1].to_vec()).await == whole);
    // Only the length is looked at; the scrub finds damage.
    assert!(rebuilt(vec![0; whole.len()]).await == vec![0; whole.len()]);
}

/// Returns the store of one of four nodes with two drives each.
fn store_on_node(node: usize) -> Store {
    let store = store(8, 4, &[]);
    let quorum = store.set.quorum;
    Store { set: store.set.across_nodes(quorum, None, 2 * node..2 * node + 2), ..store }
}

/// A node that writes on the primary's order, with a new object layer for each request.
struct Follower(Mutex<Vec<usize>>);

#[async_trait]
impl delegate::BodyDelegate for Follower {
    async fn read(&self, _: delegate::ReadOrder, _: delegate::ReadLease) -> bool {
        true
    }
    async fn write(&self, order: delegate::WriteOrder) -> Option<Result<delegate::WrittenBody, Error>> {
        let (store, body) = (store_on_node(1), chunks(&vec![7; order.size_bytes as usize]));
        let stored =
            store.set.blobs().store_files_as(order.blob, body, BodyClaims::default(), None, order.skips_cache).await;
        self.0.lock().push(store.shelves.iter().filter(|shelf| !*shelf.skips_cache.lock()).count());
        Some(stored.map(Into::into))
    }
    fn keep_to_limits(&self, _: Option<&str>, _: Option<&str>) {}
}

#[tokio::test]
async fn direct_transfers_decide_whether_new_shards_are_cached() {
    let (primary, follower) = (store_on_node(0), Arc::new(Follower(Mutex::default())));
    let upload = async || {
        delegate::note_upload();
        primary.write(b"", BodyClaims { size_bytes: Some(5 << 20), ..BodyClaims::default() }).await.unwrap().0
    };
    primary.set.blob_state.unread.note_write(252 << 20);
    let requests = async {
        upload().await;
        assert!(primary.set.blobs().delegate_read(&upload().await.into(), 0..5 << 20, None).await);
        upload().await;
    };
    delegate::with_delegate(follower.clone(), requests).await;
    assert_eq!(*follower.0.lock(), [8, 0, 8]);
}
