//! Splits the body of a part into chunks, and joins them at the upload's site, where they can arrive in any order.
use super::message::{Checksums, Chunk, Outcome, PartHead, unavailable};
use crate::error;
use crate::handler::S3Handler;
use crate::object::encryption;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::seal::CustomerKey;
use storage_object::{Body, BodyClaims, Error};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

const CHUNK_BYTES: usize = 512 << 10;
/// The number of chunks of one part that are in flight at once. They fit in the memory that is reserved for an upload.
pub(super) const WINDOW_CHUNKS: usize = 6;
/// How long a slow client may take to fill a chunk before it is sent as it is.
const FILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a transfer waits for its next chunk.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The most parts that a store receives from other sites at once.
const TRANSFERS_MAX: usize = 64;

type Trailer = Box<dyn FnOnce() -> Checksums + Send>;

/// Splits a body. The chunk that ends the part is produced only if the body was complete and its signatures were valid.
pub(super) fn split(body: Body, trailer: Option<Trailer>) -> BoxStream<'static, S3Result<Chunk>> {
    stream::try_unfold(Some(Splitter { body, trailer, rest: Bytes::new(), sequence: 0 }), next_chunk).boxed()
}

struct Splitter {
    body: Body,
    trailer: Option<Trailer>,
    /// Bytes that were read, but did not fit in the previous chunk.
    rest: Bytes,
    sequence: u32,
}

async fn next_chunk(splitter: Option<Splitter>) -> S3Result<Option<(Chunk, Option<Splitter>)>> {
    let Some(mut splitter) = splitter else { return Ok(None) };
    let deadline = Instant::now() + FILL_TIMEOUT;
    let mut data = Vec::new();
    let is_last = loop {
        let length = splitter.rest.len().min(CHUNK_BYTES - data.len());
        data.extend_from_slice(&splitter.rest.split_to(length));
        if !splitter.rest.is_empty() {
            break false;
        }
        match timeout_at(deadline, splitter.body.next()).await {
            Ok(Some(bytes)) => splitter.rest = bytes.map_err(error::from_body)?,
            Ok(None) => break true,
            Err(_) => break false,
        }
    };
    let end = is_last.then(|| splitter.trailer.take().map(|read| read()).unwrap_or_default());
    let chunk = Chunk { sequence: splitter.sequence, data: BASE64_STANDARD.encode(data), end };
    splitter.sequence += 1;
    Ok(Some((chunk, (!is_last).then_some(splitter))))
}

/// A chunk, and the channel that tells its sender when it has been read.
type Delivery = (Chunk, oneshot::Sender<()>);

/// The parts that this store is receiving from other sites, by the random number that their sender chose.
#[derive(Default)]
pub struct Transfers(Mutex<BTreeMap<u64, Transfer>>);

#[derive(Clone)]
struct Transfer {
    chunks: mpsc::Sender<Delivery>,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl Transfers {
    /// Starts storing a part of the upload `[bucket, key, ID]`.
    pub(super) fn begin(&self, handler: S3Handler, transfer: u64, upload: [String; 3], head: PartHead) -> S3Result<()> {
        let mut all = self.0.lock();
        if all.len() >= TRANSFERS_MAX {
            // A failed transfer stays until its sender has read the error, unless the room is needed.
            all.retain(|_, it| !it.chunks.is_closed());
        }
        if all.len() >= TRANSFERS_MAX {
            return Err(s3_error!(SlowDown, "The site that began the upload is receiving too many forwarded parts."));
        }
        let (chunks, arriving) = mpsc::channel(WINDOW_CHUNKS);
        let (publish, outcome) = watch::channel(None);
        all.insert(transfer, Transfer { chunks, outcome });
        tokio::spawn(async move {
            let outcome = store(handler, upload, head, arriving).await;
            publish.send_replace(Some(outcome));
        });
        Ok(())
    }

    /// Waits until a chunk has been read. The last one returns the stored part.
    pub(super) async fn deliver(&self, transfer: u64, chunk: Chunk) -> S3Result<Outcome> {
        let found = self.0.lock().get(&transfer).cloned();
        let interrupted = || unavailable("the transfer of the part was interrupted");
        let Transfer { chunks, mut outcome } = found.ok_or_else(interrupted)?;
        let is_last = chunk.end.is_some();
        let (confirm, read) = oneshot::channel();
        // If the part has already failed, its outcome says why.
        _ = chunks.send((chunk, confirm)).await;
        drop(chunks);
        if read.await.is_ok() && !is_last {
            return Ok(Outcome::Done);
        }
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|it| (*it).clone());
        if matches!(outcome, Some(Outcome::Part { .. })) {
            self.forget(transfer);
        }
        outcome.ok_or_else(interrupted)
    }

    /// Ends a transfer. Its part is not stored unless all chunks have arrived.
    pub(super) fn forget(&self, transfer: u64) {
        self.0.lock().remove(&transfer);
    }
}

async fn store(handler: S3Handler, upload: [String; 3], head: PartHead, arriving: mpsc::Receiver<Delivery>) -> Outcome {
    let [bucket, key, id] = upload;
    let end = Arc::<OnceLock<Checksums>>::default();
    let joiner = Joiner { arriving, early: BTreeMap::new(), sequence: 0, end: end.clone() };
    let trailer: Trailer = Box::new(move || end.get().cloned().unwrap_or_default());
    let claims = BodyClaims {
        md5: head.md5,
        checksums: head.checksums,
        trailer: head.has_trailer.then_some(trailer),
        size_bytes: head.size_bytes,
        customer_key: head.customer_key.map(CustomerKey::new),
        ..BodyClaims::default()
    };
    let body: Body = stream::try_unfold(joiner, next_bytes).fuse().boxed();
    match handler.objects.operations.upload_part(&bucket, &key, &id, head.number, claims, body).await {
        Ok(part) => Outcome::Part {
            is_encrypted: encryption::shown(part.encryption.as_ref()).is_some(),
            master_key: encryption::shown_key(part.encryption.as_ref()),
            part,
        },
        Err(error) => handler.fail(error).into(),
    }
}

struct Joiner {
    arriving: mpsc::Receiver<Delivery>,
    /// The chunks that have arrived before the next one in sequence.
    early: BTreeMap<u32, Delivery>,
    sequence: u32,
    end: Arc<OnceLock<Checksums>>,
}

async fn next_bytes(mut joiner: Joiner) -> io::Result<Option<(Bytes, Joiner)>> {
    let broken =
        || io::Error::other(Error::Replication("the transfer of the part between sites was interrupted".into()));
    while joiner.end.get().is_none() {
        let Some((chunk, confirm)) = joiner.early.remove(&joiner.sequence) else {
            let delivery = timeout(IDLE_TIMEOUT, joiner.arriving.recv()).await.ok().flatten().ok_or_else(broken)?;
            // A chunk is repeated if its confirmation was lost with a connection.
            let Some(ahead) = delivery.0.sequence.checked_sub(joiner.sequence) else {
                _ = delivery.1.send(());
                continue;
            };
            if ahead as usize >= WINDOW_CHUNKS || delivery.0.data.len() > 2 * CHUNK_BYTES {
                return Err(broken());
            }
            joiner.early.insert(delivery.0.sequence, delivery);
            continue;
        };
        let bytes = Bytes::from(BASE64_STANDARD.decode(chunk.data).map_err(|_| broken())?);
        joiner.sequence += 1;
        if let Some(checksums) = chunk.end {
            _ = joiner.end.set(checksums);
        }
        _ = confirm.send(());
        if !bytes.is_empty() {
            return Ok(Some((bytes, joiner)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::TryStreamExt;

    #[tokio::test]
    async fn a_repeated_chunk_is_confirmed_and_joined_once() {
        let (chunks, arriving) = mpsc::channel(WINDOW_CHUNKS);
        let mut confirmations = Vec::new();
        for (sequence, data) in [(0, "a"), (1, "b"), (0, "a"), (2, "c")] {
            let end = (sequence == 2).then(Checksums::new);
            let (confirm, confirmed) = oneshot::channel();
            assert!(chunks.try_send((Chunk { sequence, data: BASE64_STANDARD.encode(data), end }, confirm)).is_ok());
            confirmations.push(confirmed);
        }

        let joiner = Joiner { arriving, early: BTreeMap::new(), sequence: 0, end: Arc::default() };
        let joined: Vec<Bytes> = stream::try_unfold(joiner, next_bytes).try_collect().await.unwrap();

        assert_eq!(joined.concat(), b"abc");
        assert!(confirmations.iter_mut().all(|confirmed| confirmed.try_recv().is_ok()));
    }
}
