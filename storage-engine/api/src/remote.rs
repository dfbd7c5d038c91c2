//! Proxies reads of versions that have not been replicated here yet, when the replicator runs in another process.
//!
//! The store never connects to its replicator. A read therefore waits in [`RemoteReads`] until the replicator picks it
//! up by long polling the private API and returns the result from another site. If no replicator polls for the bucket,
//! the read fails immediately. `object/src/request/read.rs` checks that the version was not deleted locally, and the other site
//! decides whether to serve it.
use super::{RemoteAnswer, RemoteRead};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_model::version::VersionId;
use storage_object::long_poll::{OnDrop, PollQueue, Presence, Queued};
use storage_object::{Body, Error, Neighbour, RemoteVersion};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// How long a reader waits for the version: the replicator asks several sites, one after another.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long a reader waits for the next chunk.
const CHUNK_MAX: Duration = Duration::from_secs(30);
/// How long a replicator counts as connected after its last poll for reads.
const ABSENCE_MAX: Duration = Duration::from_secs(2);
/// The maximum number of proxied reads that wait for a replicator.
const READS_MAX: usize = 1_024;
/// The number of chunks of one proxied body that are buffered for its reader.
const CHUNKS: usize = 4;

/// The queue of proxied reads that are waiting for a replicator to take or answer them. Cheap to clone.
#[derive(Clone, Default)]
pub struct RemoteReads {
    queue: Arc<PollQueue<RemoteRead, WaitingReader>>,
    /// The replicators that poll for the reads of each bucket.
    replicators: Arc<Mutex<BTreeMap<String, Presence>>>,
    /// Whether the store has lost data and does not have all of it back, as a replicator last reported.
    is_incomplete: Arc<AtomicBool>,
}

/// The reader that waits for an answer: for a version, or for bytes.
enum WaitingReader {
    Place(oneshot::Sender<RemoteAnswer>),
    Bytes(mpsc::Sender<io::Result<Bytes>>),
}

impl RemoteReads {
    /// Takes the next read for one of `buckets`, or returns `None` if none arrives within `wait`. Cancel-safe.
    pub async fn next(&self, buckets: &[String], wait: Duration) -> Option<RemoteRead> {
        let update = |change: fn(&mut Presence)| {
            let mut replicators = self.replicators.lock();
            buckets.iter().for_each(|bucket| change(replicators.entry(bucket.clone()).or_default()));
        };
        self.replicators.lock().retain(|_, seen| seen.is_within(ABSENCE_MAX));
        update(Presence::begin_poll);
        let _end_poll = OnDrop(|| update(Presence::end_poll));
        self.queue.next(wait, |read| buckets.contains(&read.bucket)).await
    }

    /// Records whether the store has lost data and is still resyncing, as reported by a replicator.
    pub fn set_incomplete(&self, is_incomplete: bool) {
        self.is_incomplete.store(is_incomplete, Ordering::SeqCst);
    }

    /// Delivers the answer to the proxied read with the ID `number`. `body` holds any requested data. The answer is dropped
    /// if the reader is no longer waiting.
    pub async fn answer(&self, number: u64, found: RemoteAnswer, mut body: Body) {
        let Some(reader) = self.queue.channel(number) else { return };
        match (reader, found) {
            (WaitingReader::Place(sender), found) => _ = sender.send(found),
            (WaitingReader::Bytes(sender), RemoteAnswer::Bytes) => {
                while let Some(chunk) = body.next().await {
                    if sender.send(chunk).await.is_err() {
                        return;
                    }
                }
            }
            // The waiting reader sees its channel close.
            _ => {}
        }
    }

    /// Queues a proxied read. Returns `None` if no replicator would take it.
    fn ask(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        range: Option<Range<u64>>,
        reader: WaitingReader,
    ) -> Option<Queued<RemoteRead, WaitingReader>> {
        self.replicators.lock().get(bucket).filter(|seen| seen.is_within(ABSENCE_MAX))?;
        let number = storage_drive::entropy::id().as_u64_pair().1 >> 2;
        let read = RemoteRead { number, bucket: bucket.to_owned(), key: key.to_owned(), version, range };
        self.queue.push(number, read, reader, READS_MAX)
    }

    /// Streams a byte range of a version from another site.
    fn read(&self, bucket: &str, key: &str, version: VersionId, range: Range<u64>) -> Body {
        let length = range.end - range.start;
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let asked = self.ask(bucket, key, Some(version), Some(range), WaitingReader::Bytes(sender));
        let Some(asked) = asked else {
            return futures::stream::iter([Err(io::Error::other("cannot proxy the read: no replicator is connected"))])
                .boxed();
        };
        let reading = RemoteBody { chunks, left: length, _asked: asked };
        futures::stream::try_unfold(reading, RemoteBody::next).boxed()
    }
}

/// The body of a remote version on its way to its reader.
struct RemoteBody {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    left: u64,
    _asked: Queued<RemoteRead, WaitingReader>,
}

impl RemoteBody {
    async fn next(mut self) -> io::Result<Option<(Bytes, RemoteBody)>> {
        if self.left == 0 {
            return Ok(None);
        }
        let late = |_| io::Error::other("timed out waiting for data from the replicator");
        let chunk = timeout(CHUNK_MAX, self.chunks.recv()).await.map_err(late)?;
        let chunk = chunk.unwrap_or_else(|| {
            Err(io::Error::other("the replicator ended the proxied read before it had sent all data"))
        })?;
        let left = self.left.checked_sub(chunk.len() as u64);
        self.left = left.ok_or_else(|| io::Error::other("the replicator sent more bytes than were requested"))?;
        Ok(Some((chunk, self)))
    }
}

#[async_trait]
impl Neighbour for RemoteReads {
    async fn find(&self, bucket: &str, key: &str, version: Option<VersionId>) -> Result<Option<RemoteVersion>, Error> {
        let (sender, receiver) = oneshot::channel();
        let asked = self.ask(bucket, key, version, None, WaitingReader::Place(sender));
        let answer = match &asked {
            Some(_) => timeout(ANSWER_MAX, receiver).await.ok().and_then(Result::ok),
            None => None,
        };
        let (place, version) = match answer {
            Some(RemoteAnswer::Version { place, version }) => (place, *version),
            Some(RemoteAnswer::Incomplete) => return Err(Error::Incomplete),
            None if self.is_incomplete() => return Err(Error::Incomplete),
            _ => return Ok(None),
        };
        let (reads, bucket, key, id) = (self.clone(), bucket.to_owned(), key.to_owned(), version.id);
        let read = Arc::new(move |range| reads.read(&bucket, &key, id, range));
        Ok(Some(RemoteVersion { place, version, read }))
    }

    fn is_incomplete(&self) -> bool {
        self.is_incomplete.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests;
