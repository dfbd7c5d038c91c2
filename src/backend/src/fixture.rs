//! Stores for tests: a bundled one in memory, and the base of those that tests write themselves.
mod minimal;

use crate::Body;
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_object::{Objects, Versioning};
use storage_test_support::memory::MemoryDrive;

pub use minimal::{MinimalStore, complete};

pub const BUCKET: &str = "orders";

/// Awaits the future `fact` and returns its output. Panics if it does not finish within a generous timeout.
pub async fn within<T>(fact: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_mins(1), fact).await.expect("the fact within a minute")
}

/// Creates four in-memory drives for 2+2 erasure coding.
pub fn drives() -> Vec<Arc<dyn Drive>> {
    (0..4).map(|slot| Arc::new(MemoryDrive::new(slot)) as Arc<dyn Drive>).collect()
}

/// Creates a storage engine that contains the test bucket.
pub async fn objects(origin: &str) -> Objects {
    let objects = Objects::new(drives(), 2, Arc::new(SystemClock), Origin::new(origin));
    objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.unwrap();
    objects
}

pub fn body(bytes: &[u8]) -> Body {
    let chunks: Vec<_> = bytes.chunks(100_000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
    stream::iter(chunks).boxed()
}
