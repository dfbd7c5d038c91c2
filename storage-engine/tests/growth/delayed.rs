//! Drives whose requests can be delayed, so that the steps of concurrent operations interleave.
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use storage_drive::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, JoinPlan, Probe, RequestError, ShardStream, SlotSource,
};
use storage_drive::{Count, DriveStatus, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions, OpenError};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use storage_test_support::memory::MemoryBay;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The way to the drives of one pool.
#[derive(Default)]
pub struct Path {
    pub pool: u8,
    /// The state of the generator of random delays. At 0 there are none.
    pub jitter: AtomicU64,
    pub is_cut: AtomicBool,
}

/// Holds back the requests of one kind that an operation sends to one pool.
#[derive(Clone, Default)]
pub struct Gate {
    pub pool: u8,
    /// The names of methods of [`DriveRequests`] begin with this.
    pub method: &'static str,
    pub reached: CancellationToken,
    pub open: CancellationToken,
}

tokio::task_local! {
    pub static GATE: Gate;
}

impl Path {
    async fn travel(&self, method: &str, slot: usize) -> Result<(), RequestError> {
        if self.is_cut.load(Relaxed) {
            return Err(RequestError::Unreachable { slot, why: "no reply".into() });
        }
        if let Some(gate) =
            GATE.try_with(Gate::clone).ok().filter(|g| g.pool == self.pool && method.starts_with(g.method))
        {
            gate.reached.cancel();
            gate.open.cancelled().await;
        }
        let bits = self.jitter.load(Relaxed).wrapping_mul(0xd134_2543_de82_ef95);
        self.jitter.store(bits, Relaxed);
        // A drive gets the requests of the commit protocol in the order in which they were sent.
        if bits >> 60 == 1 && method != "call" {
            tokio::time::sleep(Duration::from_millis((bits >> 50) % 6)).await;
        }
        Ok(())
    }
}

pub struct Delayed<T>(pub T, pub Arc<Path>);

pub fn delay(drive: Arc<dyn Drive>, path: &Arc<Path>) -> Arc<dyn Drive> {
    Arc::new(Delayed(drive, path.clone()))
}

macro_rules! requests {
    ($($name:ident($($arg:ident: $type:ty),*) -> $result:ty;)*) => {
        #[async_trait]
        impl DriveRequests for Delayed<Arc<dyn Drive>> {
            $(async fn $name(&self, $($arg: $type),*) -> Result<$result, RequestError> {
                self.1.travel(stringify!($name), self.slot()).await?;
                self.0.$name($($arg),*).await
            })*
        }
    };
}
requests! {
    call(request: DriveRequest) -> DriveReply;
    stand(standing: Membership) -> ();
    create_shard(blob: Uuid) -> Box<dyn ShardStream>;
    read_shard(blob: Uuid, range: Range<u64>) -> Bytes;
    shard_bytes(blob: Uuid) -> u64;
    mend_shard(blob: Uuid, offset: u64, bytes: Bytes) -> ();
    read_key(bucket: BucketId, key: &str) -> KeyView;
    scan(bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Heads;
    read_newest(bucket: BucketId, key: &str, also: &[VersionId]) -> KeyView;
    read_older(bucket: BucketId, key: &str, from: Option<Hlc>, limit: usize) -> OlderVersions;
    last_change(bucket: BucketId, key: &str, id: VersionId) -> Option<Logged>;
    tail(bucket: BucketId, after: Lsn, limit: usize) -> Vec<Logged>;
    needs_blob(blob: Uuid) -> bool;
    release_blobs(record: &Record) -> ();
    refuse_through(ballot: Ballot) -> ();
    raise_floor(floor: Ballot) -> ();
    forget(floor: Ballot, versions: Vec<DeletedVersion>) -> usize;
    probe(probe: Probe) -> ();
}

macro_rules! unchanged {
    ($($name:ident($($arg:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self, $($arg: $type),*) $(-> $result)? { self.0.$name($($arg),*) })*
    };
}

impl DriveMirror for Delayed<Arc<dyn Drive>> {
    unchanged! {
        slot() -> usize;
        incarnation() -> Option<Uuid>;
        ceiling() -> Hlc;
        epoch() -> u64;
        standing() -> Membership;
        count(bucket: BucketId) -> Count;
        head() -> watch::Receiver<Lsn>;
        head_of(bucket: BucketId) -> watch::Receiver<Lsn>;
        health() -> DriveStatus;
        takes_writes() -> bool;
        is_avoided() -> bool;
        space() -> (u64, u64);
    }
}

impl Drive for Delayed<Arc<dyn Drive>> {
    unchanged! {
        maintenance() -> Option<&dyn DriveMaintenance>;
        note_miss(stage: HealingStage);
    }
}

impl SlotSource for Delayed<Arc<MemoryBay>> {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(delay(self.0.open()?, &self.1))
    }
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(delay(self.0.make(plan)?, &self.1))
    }
    unchanged! {
        holds(incarnation: Option<Uuid>) -> bool;
        check_vacancy() -> Result<(), OpenError>;
        clean();
        announce(incarnation: Uuid);
    }
}
