//! Expands a patch against a version that this site has in the same bucket. `outbound/send/delta.rs` is the sender's side.
//!
//! As with references, the sender must be allowed to read the base, and every failure only makes it send the data.
use super::SiteReceiver;
use super::version::Delivery;
use crate::outbound::send::delta::{body_of, patch, read_base};
use crate::outbound::send::open_reads::with_permit;
use futures::StreamExt;
use isthmus_backend::Body;
use isthmus_peer::{DELTA_BYTES_MAX, Delta};
use storage_object::copies::Source;
use tokio::sync::Semaphore;

/// The memory of this process for patches. Nothing waits for it, because its holders may wait for a slow sender.
static PATCH_BYTES: Semaphore = Semaphore::const_new(64 << 20);
/// The memory of this process for the ranges of bases, and for expanded data until the store has taken it.
static EXPANDED_BYTES: Semaphore = Semaphore::const_new(EXPANDED_BYTES_MAX as usize);
const EXPANDED_BYTES_MAX: u64 = 64 << 20;

// A patch that needs more than all of the memory would wait forever.
const _: () = assert!(patch::PREFIX_BYTES_MAX + DELTA_BYTES_MAX <= EXPANDED_BYTES_MAX);

impl SiteReceiver {
    /// Returns the `size_bytes` that a patch stands for, after checking their hash. With `None`, the sender must send them.
    pub(super) async fn expand(
        &self,
        delivery: &Delivery<'_>,
        delta: &Delta,
        patch: Body,
        size_bytes: u64,
    ) -> Option<Body> {
        let Delivery { peer, bucket, .. } = *delivery;
        let prefix_bytes = patch::prefix_bytes(&delta.ranges)?;
        if size_bytes > DELTA_BYTES_MAX || delta.patch_bytes > size_bytes {
            return None;
        }

        let base = Source { bucket: None, key: delta.key.clone(), id: delta.id };
        self.check_readable(peer, bucket, &[(base, delta.ranges.first()?.clone())]).await?;

        let for_patch = PATCH_BYTES.try_acquire_many(delta.patch_bytes as u32).ok()?;
        let patch = read_exactly(patch, delta.patch_bytes as usize).await?;

        let size_bytes = size_bytes as usize;
        let mut for_prefix = EXPANDED_BYTES.acquire_many((prefix_bytes + size_bytes) as u32).await.ok()?;
        let for_data = for_prefix.split(size_bytes)?;
        let prefix = read_base(&*self.store, bucket, &delta.key, delta.id, &delta.ranges).await?;

        // The thread holds the permits, because it continues if this future is dropped.
        let sha256 = delta.sha256;
        let decoding = tokio::task::spawn_blocking(move || {
            let _permits = (for_patch, for_prefix);
            let data = patch::decode(prefix, &patch, size_bytes, &sha256)?;
            Some(with_permit(body_of(data.into()), for_data))
        });
        let body = decoding.await.ok()?;
        if body.is_none() {
            tracing::warn!(peer, bucket, "A delta did not expand to its SHA-256; requesting the full data.");
        }
        body
    }
}

async fn read_exactly(mut body: Body, size_bytes: usize) -> Option<Vec<u8>> {
    let mut data = Vec::with_capacity(size_bytes);
    while let Some(slice) = body.next().await {
        let slice = slice.ok()?;
        if data.len() + slice.len() > size_bytes {
            return None;
        }
        data.extend_from_slice(&slice);
    }
    (data.len() == size_bytes).then_some(data)
}
