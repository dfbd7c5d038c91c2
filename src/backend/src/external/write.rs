//! The write side of an external store: merges the versions of peers into it, and manages its buckets.
//!
//! A key's catalog rows say what the store should hold. `merge` changes the rows, and `copies` makes the store match them.
//! docs/decisions/external-stores.md explains why each step is safe to interrupt and to repeat.
pub(super) mod again;
mod buckets;
mod copies;
mod drill;
pub(super) mod fence;
pub(super) mod hiding;
mod merge;
pub(super) mod plan;
pub(super) mod sharing;
mod store;
mod targets;
mod verified;

use super::{Depth, ExternalStore, problem};
use crate::{Applied, Body, Error, s3};
use copies::KeyWriter;
use futures::future::BoxFuture;
use isthmus_report::ReasonCode;
use storage_model::version::Version;
use targets::Targets;
use tokio::sync::Semaphore;

/// The most small versions that are merged at once. A link can have thousands in flight, and each needs a connection.
const MERGES_MAX: usize = 64;
/// The largest version that counts as small. Peers stream the data of larger versions.
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// The most streamed versions that are merged at once. Others are refused, because while waiting they would use up the
/// connection's flow-control credit, which the running ones need.
const STREAMS_MAX: usize = 48;

/// The state that the writes to one store share.
pub struct Writer {
    targets: Targets,
    merges: Semaphore,
    streams: Semaphore,
    fence: fence::State,
}

impl Default for Writer {
    fn default() -> Self {
        Writer {
            targets: Targets::default(),
            merges: Semaphore::new(MERGES_MAX),
            streams: Semaphore::new(STREAMS_MAX),
            fence: fence::State::default(),
        }
    }
}

/// Merges a version from another site into the store.
async fn apply(store: &ExternalStore, bucket: &str, version: Version, body: Option<Body>) -> Result<Applied, Error> {
    let is_streamed = body.is_some() && version.birth.as_ref().is_some_and(|birth| birth.size_bytes > SMALL_BYTES_MAX);
    let turn =
        if is_streamed { store.writer.streams.try_acquire().ok() } else { store.writer.merges.acquire().await.ok() };
    let _turn = turn.ok_or_else(|| Error::Unavailable("too many large objects are being written".into()))?;
    if !s3::key::is_portable(&version.key) && !Box::pin(can_store(store, bucket, &version.key)).await? {
        if version.is_live() {
            return Err(Error::Invalid(s3::key::UNSUPPORTED.into()));
        }
        // Comparisons expect the tombstone, which can be recorded only if that takes no request for the key.
        if !store.remote_bucket(bucket).misreads(&version.key) {
            return Ok(Applied::AlreadyPresent);
        }
    }
    // Boxed, so that a version that waits for its turn takes little memory.
    let mut writer = Box::pin(KeyWriter::lock(store, bucket, &version.key)).await?;
    Box::pin(merge::apply(&mut writer, version, body)).await
}

async fn can_store(store: &ExternalStore, bucket: &str, key: &str) -> Result<bool, Error> {
    let target = store.writer.targets.get(store, bucket).await?;
    target.can_store(key, "", store.clock().now_millis()).await.map_err(|error| failed(bucket, error))
}

/// Tests a bucket again by writing and deleting a reserved key, which also causes events.
pub(super) fn probe<'a>(store: &'a ExternalStore, bucket: &'a str) -> BoxFuture<'a, Result<(), Error>> {
    store.writer.targets.forget(bucket);
    Box::pin(async move { store.writer.targets.get(store, bucket).await.map(drop) })
}

/// Makes the store match a key's rows, after an interrupted write or a change by a local client.
///
/// # Errors
/// The store or the journal failed. The next scan tries again.
pub fn settle<'a>(store: &'a ExternalStore, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<(), Error>> {
    // The type is erased, because the AWS SDK's futures nest too deeply for the compiler to check them in every caller.
    Box::pin(async move {
        let mut writer = KeyWriter::lock(store, bucket, key).await?;
        writer.refresh(Depth::Listing).await?;
        writer.settle(None).await
    })
}

/// Converts the error of a request about `bucket`. The sender parks a version after [`Error::Invalid`], and retries otherwise.
fn failed(bucket: &str, error: s3::Error) -> Error {
    match error {
        _ if error.is_unfit_for(ReasonCode::TargetBucketNotFound) => Error::NoSuchBucket(bucket.into()),
        s3::Error::Refused(_) => Error::Invalid(error.to_string()),
        s3::Error::Body(why) => Error::Body(std::io::Error::other(why)),
        s3::Error::Denied(_) => problem::unavailable(
            ReasonCode::AccessDenied,
            format!("{error}; check the permissions of the credentials in spec.store.s3 of the Site"),
        ),
        _ => {
            Error::unavailable(error.to_string().replace("spec.s3.", "spec.store.s3.").replace("the Peer", "the Site"))
        }
    }
}
