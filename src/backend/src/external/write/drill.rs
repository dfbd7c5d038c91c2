//! The requests of failover drills, which go to an external store like those of any S3 client.
//!
//! Each write is recorded in the catalog before it is acknowledged, so a drill measures replication without the delay of
//! events or scans.
use super::{buckets, failed, plan};
use crate::external::{Depth, ExternalStore, leader};
use crate::s3::list::RemoteVersion;
use crate::{Client, DrillReply, DrillRequest, Error, s3};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use hyper::Method;
use storage_api::drill::{OBJECT_BYTES_MAX, check_scope};
use storage_object::site_roles::FailoverRoles;

/// The limit for listing a drill's versions. No drill writes this many.
const VERSIONS_MAX: usize = 1_000_000;
/// The number of keys that are removed at once.
const AT_ONCE: usize = 16;

#[async_trait]
impl Client for ExternalStore {
    async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
        check_scope(bucket, &request)?;
        let done = match request {
            DrillRequest::Put { key, bytes } => {
                return FailoverRoles::guard(write(self, bucket, &key, Some(bytes))).await;
            }
            DrillRequest::Delete { key } => return FailoverRoles::guard(write(self, bucket, &key, None)).await,
            DrillRequest::Read { key } => return read(self, bucket, &key).await,
            DrillRequest::Make => create_drill_bucket(self, bucket).await,
            DrillRequest::Remove => remove(self, bucket).await,
            DrillRequest::Clear { prefix } => ignore_missing_bucket(clear(self, bucket, &prefix).await),
            DrillRequest::Fence { ttl_millis: 0, .. } => Ok(()),
            DrillRequest::Fence { .. } => Err(Error::Invalid(
                "isthmus cannot block the clients of an external store; run this drill on a canary bucket".into(),
            )),
        };
        done.map(|()| DrillReply::Nothing)
    }
}

async fn create_drill_bucket(store: &ExternalStore, bucket: &str) -> Result<(), Error> {
    buckets::create(store, bucket, false).await?;
    // The probe would otherwise count as the lag of the first replica.
    store.writer.targets.get(store, bucket).await?;
    store.scan(bucket, Depth::Listing).await
}

/// Puts an object, or a delete marker if there are no `bytes`.
async fn write(store: &ExternalStore, bucket: &str, key: &str, bytes: Option<Bytes>) -> Result<DrillReply, Error> {
    // The role check takes the place of a load balancer, which sends no client to a site that is not active.
    let admitted = leader::ask::<()>(store, leader::Call::Admit(bucket.into())).await;
    admitted.map_err(|error| Error::Conflict(error.to_string()))?;
    let mut guard = store.lock(bucket, key).await?;
    let is_delete = bytes.is_none();
    let request = match bytes {
        Some(bytes) => buckets::with_body(store.rest().object(Method::PUT, bucket, key), bytes),
        None => store.rest().object(Method::DELETE, bucket, key),
    };
    let response = request.send().await.map_err(|error| failed(bucket, error))?;
    let store_id = response.header("x-amz-version-id").unwrap_or_default().to_owned();
    guard.refresh(Depth::Listing).await?;
    // Ceph creates no delete marker on top of another one.
    let existing = plan::newest(&guard.rows).filter(|row| is_delete && row.version.is_delete_marker());
    let row = guard.rows.values().find(|row| plan::has_copy(row, &store_id)).or(existing);
    let row = row.ok_or_else(|| Error::unavailable(format!("the store does not list the new version of {key}")))?;
    Ok(DrillReply::Made(row.version.id))
}

async fn read(store: &ExternalStore, bucket: &str, key: &str) -> Result<DrillReply, Error> {
    let read = async { store.rest().object(Method::GET, bucket, key).send().await?.bytes(OBJECT_BYTES_MAX).await };
    match read.await {
        Err(s3::Error::NotFound) => Err(Error::NoSuchKey),
        read => read.map(DrillReply::Read).map_err(|error| failed(bucket, error)),
    }
}

async fn remove(store: &ExternalStore, bucket: &str) -> Result<(), Error> {
    // The first attempt removes a bucket whose creation stopped before versioning was enabled.
    if buckets::remove(store, bucket).await.is_err() {
        ignore_missing_bucket(clear(store, bucket, "").await)?;
        ignore_missing_bucket(buckets::remove(store, bucket).await)?;
    }
    store.writer.targets.forget(bucket);
    store.forget(bucket).await
}

fn ignore_missing_bucket(result: Result<(), Error>) -> Result<(), Error> {
    if matches!(result, Err(Error::NoSuchBucket(_))) { Ok(()) } else { result }
}

/// Removes every version under `prefix`.
async fn clear(store: &ExternalStore, bucket: &str, prefix: &str) -> Result<(), Error> {
    let target = store.writer.targets.get(store, bucket).await?;
    let listed = target.versions_in(None, None, prefix, VERSIONS_MAX).await.map_err(|error| failed(bucket, error))?;
    let listed = listed.ok_or_else(|| Error::Invalid(format!("{bucket}/{prefix} is too large; empty it yourself")))?;
    let keys: Vec<Vec<RemoteVersion>> = listed.chunk_by(|a, b| a.key == b.key).map(<[_]>::to_vec).collect();
    let has_lock = target.has_lock();
    let cleared = futures::stream::iter(keys).map(|versions| clear_key(store, bucket, versions, has_lock));
    cleared.buffer_unordered(AT_ONCE).try_collect().await
}

/// Removes the versions of one key, given newest first. A locked version stays behind a delete marker.
async fn clear_key(
    store: &ExternalStore,
    bucket: &str,
    mut versions: Vec<RemoteVersion>,
    has_lock: bool,
) -> Result<(), Error> {
    let Some(current) = versions.first().cloned() else { return Ok(()) };
    let delete = || store.rest().object(Method::DELETE, bucket, &current.key);
    let mut guard = store.lock(bucket, &current.key).await?;
    // A delete marker that only the catalog has would be written to the store once the key is empty.
    guard.rows.retain(|_, row| !(row.version.is_delete_marker() && row.copies.is_empty()));
    guard.save().await?;
    versions.sort_by_key(|version| version.is_marker);
    let mut is_locked = false;
    for version in &versions {
        if is_locked && version.is_marker {
            break;
        }
        match delete().query("versionId", &version.remote_id).send().await {
            Ok(_) | Err(s3::Error::NotFound) => {}
            Err(s3::Error::Denied(_) | s3::Error::Refused(_)) if has_lock => is_locked = true,
            Err(error) => return Err(failed(bucket, error)),
        }
    }
    if is_locked && !current.is_marker {
        delete().send().await.map_err(|error| failed(bucket, error))?;
    }
    guard.refresh(Depth::Listing).await.map(drop)
}
