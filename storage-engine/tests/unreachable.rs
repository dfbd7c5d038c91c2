//! Tests a store whose drives only answer requests, as drives behind a network do, while some of them are unreachable.

use crate::client::{ACCESS_KEY, Call, SECRET_KEY, Store, settings};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, JoinPlan, Probe, RequestError, ShardStream, SlotSource,
};
use storage_drive::slot::SlotState;
use storage_drive::{
    Count, DriveSlot, DriveStatus, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions, OpenError,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, Origin, VersionId};
use storage_node::StoreNode;
use storage_object::{Collector, Error, Healer, NewObject, Objects, Versioning};
use storage_test_support::memory::MemoryDrive;
use tokio::sync::watch;
use uuid::Uuid;

const UNAVAILABLE: &str = "ServiceUnavailable";
/// An object of this size has its shards in files.
const LARGE_BYTES: usize = 3 << 20;

/// What the simulated network does to one drive's messages.
#[derive(Clone, Copy, PartialEq)]
pub enum Network {
    Up,
    LosesRequests,
    LosesReplies,
    /// Only shard reads fail, so that a reader finds the record but not the data.
    LosesShardReads,
}

/// A drive behind a simulated network. It offers no maintenance, and its mirror only changes when a reply arrives.
pub struct Remote {
    pub far: MemoryDrive,
    network: Mutex<Network>,
    report: Mutex<Report>,
    counts: Mutex<BTreeMap<BucketId, Count>>,
    head: watch::Sender<Lsn>,
}

/// The state that a drive sends with each reply.
struct Report {
    slot: usize,
    incarnation: Option<Uuid>,
    ceiling: Hlc,
    epoch: u64,
    standing: Membership,
    status: DriveStatus,
    space: (u64, u64),
}

impl Report {
    fn of(drive: &MemoryDrive) -> Report {
        Report {
            slot: drive.slot(),
            incarnation: drive.incarnation(),
            ceiling: drive.ceiling(),
            epoch: drive.epoch(),
            standing: drive.standing(),
            status: drive.health(),
            space: drive.space(),
        }
    }
}

impl Remote {
    pub fn new(slot: usize) -> Arc<Remote> {
        let far = MemoryDrive::new(slot);
        let (report, head) = (Mutex::new(Report::of(&far)), watch::Sender::new(*far.head().borrow()));
        Arc::new(Remote { far, network: Mutex::new(Network::Up), report, counts: Mutex::default(), head })
    }

    pub fn is_up(&self) -> bool {
        *self.network.lock().unwrap() == Network::Up
    }

    pub fn set_network(&self, network: Network) {
        *self.network.lock().unwrap() = network;
    }

    fn lose_if(&self, network: Network) -> Result<(), RequestError> {
        if *self.network.lock().unwrap() == network {
            return Err(RequestError::Unreachable { slot: self.slot(), why: "no reply".into() });
        }
        Ok(())
    }

    async fn send<T>(&self, request: impl Future<Output = Result<T, RequestError>>) -> Result<T, RequestError> {
        self.lose_if(Network::LosesRequests)?;
        let reply = request.await;
        self.lose_if(Network::LosesReplies)?;
        *self.report.lock().unwrap() = Report::of(&self.far);
        let head = *self.far.head().borrow();
        self.head.send_if_modified(|known| std::mem::replace(known, head.max(*known)) < head);
        reply
    }
}

#[async_trait]
impl DriveRequests for Remote {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        let bucket = request.bucket;
        let reply = self.send(self.far.call(request)).await?;
        self.counts.lock().unwrap().insert(bucket, self.far.count(bucket));
        Ok(reply)
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError> {
        self.send(self.far.stand(standing)).await
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        self.send(self.far.create_shard(blob)).await
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError> {
        self.lose_if(Network::LosesShardReads)?;
        self.send(self.far.read_shard(blob, range)).await
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        self.send(self.far.shard_bytes(blob)).await
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError> {
        self.send(self.far.mend_shard(blob, offset, bytes)).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError> {
        self.send(self.far.read_key(bucket, key)).await
    }
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError> {
        self.send(self.far.scan(bucket, prefix, after, limit)).await
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError> {
        self.send(self.far.read_newest(bucket, key, also)).await
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, RequestError> {
        self.send(self.far.read_older(bucket, key, from, limit)).await
    }
    async fn last_change(&self, bucket: BucketId, key: &str, id: VersionId) -> Result<Option<Logged>, RequestError> {
        self.send(self.far.last_change(bucket, key, id)).await
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, RequestError> {
        self.send(self.far.tail(bucket, after, limit)).await
    }
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError> {
        self.send(self.far.needs_blob(blob)).await
    }
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError> {
        self.send(self.far.release_blobs(record)).await
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError> {
        self.send(self.far.refuse_through(ballot)).await
    }
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError> {
        self.send(self.far.raise_floor(floor)).await
    }
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError> {
        self.send(self.far.forget(floor, versions)).await
    }
    async fn probe(&self, probe: Probe) -> Result<(), RequestError> {
        self.send(self.far.probe(probe)).await
    }
}

impl DriveMirror for Remote {
    fn slot(&self) -> usize {
        self.report.lock().unwrap().slot
    }
    fn incarnation(&self) -> Option<Uuid> {
        self.report.lock().unwrap().incarnation
    }
    fn ceiling(&self) -> Hlc {
        self.report.lock().unwrap().ceiling
    }
    fn epoch(&self) -> u64 {
        self.report.lock().unwrap().epoch
    }
    fn standing(&self) -> Membership {
        self.report.lock().unwrap().standing.clone()
    }
    fn count(&self, bucket: BucketId) -> Count {
        self.counts.lock().unwrap().get(&bucket).copied().unwrap_or_default()
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.head.subscribe()
    }
    fn head_of(&self, _: BucketId) -> watch::Receiver<Lsn> {
        self.head.subscribe()
    }
    fn health(&self) -> DriveStatus {
        let status = self.report.lock().unwrap().status.clone();
        let silence = self.lose_if(Network::LosesRequests).and(self.lose_if(Network::LosesReplies)).err();
        DriveStatus { offline: silence.map(|error| error.to_string()).or(status.offline), ..status }
    }
    fn takes_writes(&self) -> bool {
        self.health().offline.is_none()
    }
    fn is_avoided(&self) -> bool {
        false
    }
    fn space(&self) -> (u64, u64) {
        self.report.lock().unwrap().space
    }
}

impl Drive for Remote {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        None
    }
    fn note_miss(&self, _: HealingStage) {}
}

/// The location of one remote drive, which can only be inspected while the network is up.
pub struct Location(pub Arc<Remote>);

impl SlotSource for Location {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(self.0.clone())
    }
    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        self.0.health().offline.is_none() && self.0.incarnation() == incarnation
    }
    fn check_vacancy(&self) -> Result<(), OpenError> {
        panic!("an unreachable drive must not be replaced")
    }
    fn make(&self, _: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        panic!("an unreachable drive must not be replaced")
    }
    fn clean(&self) {}
    fn announce(&self, _: Uuid) {}
}

/// Starts a 2+2 store, which writes with three drives and reads with two.
async fn serve() -> (Vec<Arc<Remote>>, Store, Objects) {
    let remotes: Vec<_> = (0..4).map(Remote::new).collect();
    let drives = remotes.iter().map(|remote| remote.clone() as Arc<dyn Drive>).collect();
    let dir = tempfile::tempdir().unwrap();
    let users = BTreeMap::from([(ACCESS_KEY.to_owned(), SECRET_KEY.to_owned())]);
    let node = StoreNode::over(drives, 2, &settings(&dir), users, Arc::new(SystemClock), Origin::new("here"));
    let objects = node.objects();
    let store = Store::serve(dir, node).await;
    store.call(Call::new("PUT", "/box")).await.expect(200);
    store.put("/box/small", b"small").await;
    store.put("/box/large", &vec![7; LARGE_BYTES]).await;
    objects.sets.settle().await;
    (remotes, store, objects)
}

async fn assert_readable(store: &Store) {
    assert_eq!(store.get("/box/small").await.expect(200).body, b"small");
    assert!(store.get("/box/large").await.expect(200).body == vec![7; LARGE_BYTES]);
    store.get("/box/absent").await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn a_store_serves_with_one_unreachable_drive_and_answers_503_with_too_many() {
    for loss in [Network::LosesRequests, Network::LosesReplies] {
        let (remotes, store, _) = serve().await;
        let list = || store.call(Call::new("GET", "/box").query("list-type", "2"));

        remotes[0].set_network(loss);
        assert_readable(&store).await;
        store.put("/box/later", &vec![8; LARGE_BYTES]).await;
        assert!(store.get("/box/later").await.expect(200).body == vec![8; LARGE_BYTES]);
        assert_eq!(list().await.expect(200).all("Key"), ["large", "later", "small"]);

        remotes[1].set_network(loss);
        assert_readable(&store).await;
        store.call(Call::new("PUT", "/box/refused").body(b"x")).await.error(503, UNAVAILABLE);

        remotes[2].set_network(loss);
        for path in ["/box/small", "/box/large", "/box/absent"] {
            store.get(path).await.error(503, UNAVAILABLE);
        }
        list().await.error(503, UNAVAILABLE);

        remotes.iter().for_each(|remote| remote.set_network(Network::Up));
        assert_readable(&store).await;
        assert!(store.get("/box/later").await.expect(200).body == vec![8; LARGE_BYTES]);
        store.stop().await;
    }
}

#[tokio::test]
async fn unreachable_shards_are_unavailable_and_not_lost() {
    let (remotes, store, objects) = serve().await;
    remotes[..3].iter().for_each(|remote| remote.set_network(Network::LosesShardReads));
    let opened = objects.reader.open("box", "large", None).await.unwrap();
    let error = opened.read(0..LARGE_BYTES as u64).next().await.unwrap().unwrap_err();
    assert_matches!(error.downcast::<Error>(), Ok(Error::Unavailable(_)));
    remotes[0].set_network(Network::Up);
    assert_readable(&store).await;
}

#[tokio::test]
async fn a_drive_without_maintenance_is_healed_when_it_is_reachable_again() {
    let remotes: Vec<_> = (0..4).map(Remote::new).collect();
    let slot_of = |remote: &Arc<Remote>| {
        let location = Arc::new(Location(remote.clone()));
        Arc::new(DriveSlot::with_storage(remote.slot(), location.clone(), location.open()))
    };
    let slots: Vec<_> = remotes.iter().map(slot_of).collect();
    assert!(slots[0].maintenance().is_none());
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
    let healer = Healer::new(objects.clone(), slots.clone(), 0);
    objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    Collector::with_grace(objects.clone(), Duration::ZERO).collect().await.unwrap();

    remotes[0].set_network(Network::LosesRequests);
    let body = futures::stream::once(async { Ok(Bytes::from(vec![7; LARGE_BYTES])) }).boxed();
    objects.operations.put("box", "missed", NewObject::default(), body).await.unwrap();
    let bucket = objects.buckets.bucket_to_read("box").await.unwrap().id;
    let blob = remotes[1].read_key(bucket, "missed").await.unwrap().records[0].blobs[0].id;
    healer.look_at(&slots[0]).await;
    assert!(matches!(slots[0].state(), SlotState::Nobody { .. }), "it has not confirmed the epoch");
    healer.heal().await;
    assert!(!healer.is_done());
    assert!(remotes[0].far.shard_bytes(blob).await.is_err_and(|error| error.is_data_loss()));

    remotes[0].set_network(Network::Up);
    healer.look_at(&slots[0]).await;
    healer.heal().await;
    assert!(healer.is_done());
    assert_eq!(remotes[0].far.shard_bytes(blob).await.unwrap(), remotes[1].far.shard_bytes(blob).await.unwrap());
    let head = *slots[0].head().borrow();
    assert!(healer.scrub(&slots[0], 0, head).await);
}
