//! Reads object data without the store's read-ahead, which would take several MiB for each of many slow uploads.
use crate::outbound::send::push::Route;
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_backend as store;
use std::io;
use std::ops::Range;
use storage_model::version::Version;
use storage_object::Body;

pub(super) const SLICE_BYTES: u64 = 512 << 10;

/// Streams a range of a version within the bandwidth limits. Each slice is read only when it is needed.
pub(super) fn read_in_slices(route: &Route, version: &Version, range: Range<u64>) -> Body {
    let source = (route.store.clone(), route.bucket.clone(), version.key.clone());
    let id = version.id;
    let null_write = version.displaced_id();
    let end = range.end;
    let slices = stream::iter(range.step_by(SLICE_BYTES as usize)).then(move |start| {
        let (store, bucket, key) = source.clone();
        async move {
            let chunks = store.pieces().ok_or_else(|| store::Error::Invalid("it cannot read ranges".into()))?;
            let slice = chunks.read_range(&bucket, &key, id, start..end.min(start + SLICE_BYTES)).await?;
            // A null version may have been overwritten since the previous slice.
            if id.is_null() && store.stat(&bucket, &key, id).await?.and_then(|now| now.displaced_id()) != null_write {
                return Err(store::Error::NoSuchVersion);
            }
            Ok(slice)
        }
    });
    route.limits.pace(slices.map_err(io::Error::other).try_flatten().boxed())
}
