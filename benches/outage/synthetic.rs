//! A store without drives, so that a benchmark measures only the replicators and the network. [`SyntheticStore`]
//! generates versions on demand, and its [`Sink`] records and discards those that it receives.
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use isthmus_backend::fixture::MinimalStore;
use isthmus_backend::{Applied, Backlog, Body, BucketInfo, Cursor, Error, FeedBatch, Interest, Stretch};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use storage_core::clock::{Clock, SystemClock};
use storage_core::feed::FeedEvent;
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use tokio::sync::watch;

/// Size of every version.
pub const BYTES: usize = 4096;

/// A store whose feed has as many versions as were committed.
pub struct SyntheticStore {
    head: watch::Sender<u64>,
    began_millis: u64,
    bytes: Bytes,
    pub sink: Arc<Sink>,
}

impl SyntheticStore {
    pub fn new() -> Self {
        SyntheticStore {
            head: watch::Sender::new(0),
            began_millis: SystemClock.now_millis(),
            bytes: (0..BYTES).map(|at| (at * 31) as u8).collect::<Vec<_>>().into(),
            sink: Arc::default(),
        }
    }

    /// Adds this many versions to the feed.
    pub fn commit(&self, versions: u64) {
        self.head.send_modify(|head| *head += versions);
    }

    fn version(&self, number: u64) -> Version {
        let id = VersionId::from_bytes(u128::from(number + 1).to_be_bytes());
        let birth = Birth {
            size_bytes: BYTES as u64,
            etag: format!("{number:032x}"),
            crc64nvme: number,
            headers: BTreeMap::from([("content-type".into(), "application/octet-stream".into())]),
            ..Birth::blank(
                Order { hlc: Hlc::from_millis(self.began_millis), origin: Origin::new("fra"), version_id: id },
                VersionKind::Object,
            )
        };
        Version { birth: Some(birth), ..Version::blank(&format!("some/folder/object-{number:010}"), id) }
    }
}

/// How many versions of the feed are before the cursor.
fn position(cursor: Option<&Cursor>) -> u64 {
    cursor.and_then(|c| c.0[..].try_into().ok()).map_or(0, u64::from_be_bytes)
}
fn cursor(position: u64) -> Cursor {
    Cursor(Bytes::copy_from_slice(&position.to_be_bytes()))
}
/// Number of the version with this id.
fn number(id: VersionId) -> u64 {
    u64::try_from(u128::from_be_bytes(*id.as_bytes())).map_or(0, |n| n.saturating_sub(1))
}
fn unsupported<T>() -> Result<T, Error> {
    Err(Error::Unavailable("this measurement does not ask it".into()))
}

#[async_trait]
impl MinimalStore for SyntheticStore {
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        Ok(BucketInfo { id: "0".repeat(32), name: name.into(), versioned: true, ..BucketInfo::default() })
    }
    async fn changes(&self, _: &str, from: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        let first = position(from);
        let head = *self.head.subscribe().wait_for(|head| *head > first).await.expect("the sender is ours");
        let last = head.min(first + limit as u64);
        let event = |n| FeedEvent { version: self.version(n), pending_since: self.began_millis, traceparent: None };
        Ok(FeedBatch { events: (first..last).map(event).collect(), cursor: cursor(last), bucket: String::new() })
    }
    async fn head(&self, _: &str) -> Result<Cursor, Error> {
        Ok(cursor(*self.head.borrow()))
    }
    async fn stat(&self, _: &str, _: &str, id: VersionId) -> Result<Option<Version>, Error> {
        Ok((number(id) < *self.head.borrow()).then(|| self.version(number(id))))
    }
    async fn read_version(&self, _: &str, _: &str, _: VersionId) -> Result<Body, Error> {
        Ok(futures::stream::iter([Ok(self.bytes.clone())]).boxed())
    }
    async fn register(&self, _: &str, _: &str, _: bool) -> Result<Option<Cursor>, Error> {
        Ok(None)
    }
    async fn commit(&self, _: &str, _: &str, _: &Cursor, _: &Cursor) -> Result<(), Error> {
        Ok(())
    }
    async fn deregister(&self, _: &str, _: &str) -> Result<(), Error> {
        Ok(())
    }
    async fn backlog(&self, _: &str, from: Option<&Cursor>, _: &Interest) -> Result<Backlog, Error> {
        let versions = self.head.borrow().saturating_sub(position(from));
        let oldest_pending_since = (versions > 0).then_some(self.began_millis);
        Ok(Backlog { versions, bytes: versions * BYTES as u64, oldest_pending_since })
    }
    async fn apply_version(
        &self,
        _: &str,
        version: Version,
        body: Option<Body>,
        _: Option<String>,
    ) -> Result<Applied, Error> {
        self.sink.take(version, body).await
    }
    async fn versions_of(&self, _: &str, _: &str) -> Result<Vec<Version>, Error> {
        if *self.head.borrow() == 0 { Ok(Vec::new()) } else { unsupported() }
    }
    async fn list_versions(&self, _: &str, _: Option<(String, VersionId)>, _: usize) -> Result<Vec<Version>, Error> {
        unsupported()
    }
    async fn stretch(&self, _: &str, _: &str, _: Option<&str>, _: usize) -> Result<Stretch, Error> {
        unsupported()
    }
}

/// The record of which versions a [`SyntheticStore`] has received.
#[derive(Default)]
pub struct Sink {
    /// One bit for each version that has come.
    seen: Mutex<Vec<u64>>,
    /// Distinct versions that have come.
    pub taken: AtomicU64,
    last: Mutex<Option<Instant>>,
}

impl Sink {
    /// When the last version came.
    pub fn last(&self) -> Option<Instant> {
        *self.last.lock().expect("no panic while held")
    }

    fn is_new(&self, number: u64) -> bool {
        let mut seen = self.seen.lock().expect("no panic while held");
        let (word, bit) = ((number / 64) as usize, 1u64 << (number % 64));
        if seen.len() <= word {
            seen.resize(word + 1, 0);
        }
        let is_new = seen[word] & bit == 0;
        seen[word] |= bit;
        is_new
    }

    async fn take(&self, version: Version, body: Option<Body>) -> Result<Applied, Error> {
        let Some(mut body) = body else { return Ok(Applied::NeedsBody) };
        let mut read = 0;
        while let Some(piece) = body.next().await {
            read += piece.map_err(Error::Body)?.len();
        }
        if read != BYTES {
            return Err(Error::Invalid(format!("{read} bytes of {BYTES}")));
        }
        *self.last.lock().expect("no panic while held") = Some(Instant::now());
        if self.is_new(number(version.id)) {
            self.taken.fetch_add(1, Ordering::Relaxed);
            Ok(Applied::Applied)
        } else {
            Ok(Applied::AlreadyPresent)
        }
    }
}
