//! Downloads an object from a distant source as parallel range requests, and returns its data in order.
//!
//! Data stays in memory until it can be stored. Small ranges therefore keep many more connections busy than whole
//! objects would in the same memory.
use super::Importer;
use crate::outbound::send::limits::LinkLimits;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_backend::external::ExternalStore;
use isthmus_backend::s3::distance::Distance;
use isthmus_backend::{self as store, Body};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

/// A lossy connection needs about ten round trips for a range of this size, so the request adds little.
pub(super) const RANGE_BYTES: u64 = 512 << 10;
/// The pause before a failed range is requested once more.
const PAUSE: Duration = Duration::from_millis(200);

/// Limits the range requests of one import to the connections that its network path needs.
#[derive(Default)]
pub(super) struct Connections {
    /// Orders the waiting requests.
    turn: Mutex<()>,
    /// Lets small objects request their ranges one object after another. They would otherwise all finish together, and
    /// leave the network idle while they are stored.
    object_turn: Mutex<()>,
    busy: watch::Sender<usize>,
}

struct Connection(watch::Sender<usize>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.send_modify(|busy| *busy -= 1);
    }
}

impl Connections {
    async fn acquire(&self, distance: &Distance) -> Connection {
        let _turn = self.turn.lock().await;
        // The channel cannot close, because `self` has a sender.
        let _ = self.busy.subscribe().wait_for(|busy| *busy < distance.connections()).await;
        self.busy.send_modify(|busy| *busy += 1);
        Connection(self.busy.clone())
    }
}

/// One write of an object at the source.
pub(super) struct Object {
    pub importer: Arc<Importer>,
    pub external: Arc<ExternalStore>,
    pub key: String,
    pub id: VersionId,
    /// Identifies the write, if it is a null version.
    pub null_write: Option<VersionId>,
}

/// What each range is charged to, unless the whole object was charged in advance.
pub(super) struct Budget {
    pub memory: Arc<Semaphore>,
    pub limits: LinkLimits,
}

type Download = (AbortOnDropHandle<io::Result<Bytes>>, Option<OwnedSemaphorePermit>);

impl Object {
    /// Opens a range with a single request.
    pub async fn open(&self, range: Range<u64>) -> Result<Body, store::Error> {
        let bucket = &self.importer.source_bucket;
        let body = self.external.read_range(bucket, &self.key, self.id, range).await?;
        // Another request for a null version may find another write.
        if self.id.is_null()
            && self.external.stat(bucket, &self.key, self.id).await?.and_then(|now| now.displaced_id())
                != self.null_write
        {
            return Err(store::Error::NoSuchVersion);
        }
        Ok(body)
    }

    /// Streams a range from parallel requests, which end when the stream is dropped. An error of the source is the inner
    /// error of the `io::Error`.
    pub fn open_in_parallel(self: Arc<Self>, range: Range<u64>, budget: Option<Budget>) -> Body {
        // The reserved memory bounds this queue.
        let (queue, downloads) = mpsc::unbounded_channel();
        let requests = AbortOnDropHandle::new(tokio::spawn(self.request_all(range, budget, queue)));
        let ranges = stream::unfold((downloads, requests), |(mut downloads, requests)| async move {
            let (download, _memory) = downloads.recv().await?;
            Some((download.await.unwrap_or_else(|error| Err(error.into())), (downloads, requests)))
        });
        ranges.boxed()
    }

    /// Ranges get their memory in order, so the one that the reader needs next never waits for a later one.
    async fn request_all(
        self: Arc<Self>,
        all: Range<u64>,
        budget: Option<Budget>,
        queue: mpsc::UnboundedSender<Download>,
    ) {
        let rest = self.external.rest();
        let _turn = if budget.is_none() { Some(self.importer.connections.object_turn.lock().await) } else { None };
        for start in all.clone().step_by(RANGE_BYTES as usize) {
            let range = start..all.end.min(start + RANGE_BYTES);
            let mut memory = None;
            if let Some(budget) = &budget {
                budget.limits.pass(range.end - range.start).await;
                memory = budget.memory.clone().acquire_many_owned(RANGE_BYTES as u32).await.ok();
            }
            let connection = self.importer.connections.acquire(rest.distance()).await;
            let download = AbortOnDropHandle::new(tokio::spawn(self.clone().download(range, connection)));
            if queue.send((download, memory)).is_err() {
                return;
            }
        }
    }

    async fn download(self: Arc<Self>, range: Range<u64>, _connection: Connection) -> io::Result<Bytes> {
        if let Ok(data) = self.read(range.clone()).await {
            return Ok(data);
        }
        tokio::time::sleep(PAUSE).await;
        self.read(range).await
    }

    async fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let size = (range.end - range.start) as usize;
        let mut body = self.open(range).await.map_err(io::Error::other)?;
        let mut data = BytesMut::with_capacity(size);
        while data.len() <= size
            && let Some(chunk) = body.try_next().await?
        {
            data.extend_from_slice(&chunk);
        }
        if data.len() == size { Ok(data.freeze()) } else { Err(io::Error::other("a range has the wrong length")) }
    }
}
