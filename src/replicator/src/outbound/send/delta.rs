//! Sends data as a patch against a *base*, which is a version that the peer already has in the same bucket.
//!
//! The *unit* of a patch is one body: a whole version or one of its chunks. `bases` guesses a base, `resemblance` finds the
//! ranges of it that resemble the unit, `patch` encodes the unit against them, and `attempt` sends the result. All that is
//! remembered here is a hint: both sites read the base again, and the receiver checks a SHA-256 of what it has decoded.
mod attempt;
mod backoff;
mod bases;
mod known;
mod names;
pub(crate) mod patch;
mod resemblance;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use futures::{StreamExt, stream};
use isthmus_backend::recovery_window::UNTIERED;
use isthmus_backend::{Body, Store};
use isthmus_link::Settings;
use isthmus_peer::client::Error;
use isthmus_peer::{Ack, DELTA_BYTES_MAX};
use known::{Base, Known};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Version, VersionId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A smaller body crosses a link faster than a base is looked up and read.
const UNIT_BYTES_MIN: u64 = 64 << 10;
/// The most bytes of units that a site reads into memory for deltas. Chunks that are there anyway do not count.
const HELD_BYTES_MAX: usize = 48 << 20;
/// The most patches that a site encodes at once. Each needs a thread, and up to 56 MiB for its prefix, its index and itself.
const ENCODERS_MAX: usize = 2;
/// The most bytes that a body from memory yields at once, because its consumers copy what they get.
const SLICE_BYTES: usize = 256 << 10;

/// A body that is about to be sent.
#[derive(Clone, Copy)]
pub(crate) struct Unit<'a> {
    /// The version that the body belongs to, or the draft of an upload that is still open.
    pub object: &'a Version,
    pub is_draft: bool,
    /// Where the body begins in the object. For a draft, this is a guess.
    pub offset: u64,
    pub size_bytes: u64,
    /// The settings of the link. Only versions that it sends are bases.
    pub settings: &'a Settings,
}

/// The result of an attempt to send a unit as a patch.
pub(crate) enum Tried {
    /// A patch was sent in place of the body.
    Answered(Result<Ack, Error>),
    /// The caller must send this body, which has the same bytes as the one that it passed.
    Plain(Body),
}

/// What one link needs to send deltas. The links of a site share its memory, but never each other's bases.
#[derive(Clone)]
pub struct Deltas {
    known: Known,
    held_bytes: Arc<Semaphore>,
    encoders: Arc<Semaphore>,
}

impl Default for Deltas {
    fn default() -> Self {
        Deltas {
            known: Known::default(),
            held_bytes: Arc::new(Semaphore::new(HELD_BYTES_MAX)),
            encoders: Arc::new(Semaphore::new(ENCODERS_MAX)),
        }
    }
}

impl Deltas {
    /// Returns the state of a new link of the same site.
    pub(crate) fn for_link(&self) -> Deltas {
        Deltas { known: self.known.for_link(), ..self.clone() }
    }

    /// Whether a body of this size can be sent as a patch.
    pub(crate) fn may_apply(size_bytes: u64) -> bool {
        (UNIT_BYTES_MIN..=DELTA_BYTES_MAX).contains(&size_bytes)
    }

    /// Records that the peer has acknowledged a version, which later ones may use as their base.
    pub(crate) fn note_delivered(&self, version: &Version) {
        if let Some(base) = Base::of(version) {
            self.known.add(Base { is_delivered: true, ..base });
        }
    }

    /// Reserves memory for a unit. The wait is limited, because the holders may be waiting for a slow or stalled peer.
    async fn reserve(&self, size_bytes: u64, patience: Duration) -> Option<OwnedSemaphorePermit> {
        timeout(patience, self.held_bytes.clone().acquire_many_owned(size_bytes as u32)).await.ok()?.ok()
    }
}

/// Reads and concatenates ranges of a live or kept version. Returns `None` unless the local drives have all of them.
pub(crate) async fn read_base(
    store: &dyn Store,
    bucket: &str,
    key: &str,
    id: VersionId,
    ranges: &[Range<u64>],
) -> Option<Vec<u8>> {
    let total_bytes = patch::prefix_bytes(ranges)?;
    let bucket = format!("{bucket}{UNTIERED}");
    let mut data = Vec::with_capacity(total_bytes);
    for range in ranges {
        let opened = store.pieces()?.read_range(&bucket, key, id, range.clone()).await;
        let mut body = opened.inspect_err(|error| tracing::debug!(%error, "Cannot read the base of a delta.")).ok()?;
        while let Some(slice) = body.next().await {
            data.extend_from_slice(&slice.ok()?);
        }
    }
    (data.len() == total_bytes).then_some(data)
}

/// Streams data that is in memory.
pub(crate) fn body_of(data: Bytes) -> Body {
    let starts = (0..data.len()).step_by(SLICE_BYTES);
    stream::iter(starts.map(move |start| Ok(data.slice(start..data.len().min(start + SLICE_BYTES))))).boxed()
}
