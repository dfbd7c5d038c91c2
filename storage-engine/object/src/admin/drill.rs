//! The store operations that failover drills use.
//!
//! The replicator creates temporary buckets for a drill, writes and reads them through S3, and deletes them with their
//! contents. In a user's bucket, a drill may do only two things: use keys that contain the drill's ID, and block S3 requests
//! for a limited time (a fence). Everything else is refused, because the replicator is not an S3 user of the store.
use crate::objects::S3Client;
use crate::{Conditions, Error, ListEntry, ListQuery, NewObject, Objects, Versioning};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use hyper::{Method, Response, StatusCode};
use std::io;
use std::time::Duration;
use storage_core::percent::{encode_component, encode_path};
use storage_model::version::VersionId;
pub use storage_protocol::drill::{OBJECT_BYTES_MAX, PREFIX, is_id, place};
use storage_protocol::drill::{PLACE, is_drill_key};

/// One step of a failover drill on a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillRequest {
    /// Creates a temporary drill bucket with versioning enabled.
    Make,
    /// Deletes a drill bucket with all its versions. It succeeds if the bucket does not exist.
    Remove,
    /// Writes a test object.
    Put { key: String, bytes: Bytes },
    /// Deletes the key by adding a delete marker.
    Delete { key: String },
    /// Reads all data of the key's latest version.
    Read { key: String },
    /// Deletes every version under a drill's prefix. A version under retention or legal hold is hidden with a delete
    /// marker instead. It succeeds if the bucket does not exist.
    Clear { prefix: String },
    /// Fences the bucket: rejects S3 writes to it for at most `ttl_millis`, and reads too if `shuts_reads` is set. A TTL of 0
    /// lifts this drill's fence.
    ///
    /// The call waits for in-flight writes to finish. With `shuts_reads` it returns immediately, to simulate the sudden
    /// loss of a site.
    Fence { drill: String, shuts_reads: bool, ttl_millis: u64 },
}

/// The result of a drill step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillReply {
    Nothing,
    /// The ID of the version that was created.
    Made(VersionId),
    Read(Bytes),
}

/// Versions listed at once for removal.
const PAGE: usize = 500;
/// Versions removed at the same time; they share the syncs of the drives.
const AT_ONCE: usize = 32;

/// Checks that a request affects only a drill's own bucket or keys.
///
/// # Errors
/// [`Error::Invalid`] if it does not.
pub fn check_scope(bucket: &str, request: &DrillRequest) -> Result<(), Error> {
    let is_its_place = match request {
        DrillRequest::Make | DrillRequest::Remove => false,
        DrillRequest::Fence { drill, .. } => is_id(drill),
        DrillRequest::Put { key, .. }
        | DrillRequest::Delete { key }
        | DrillRequest::Read { key }
        | DrillRequest::Clear { prefix: key } => is_drill_key(key),
    };
    if !bucket.starts_with(PREFIX) && !is_its_place {
        let why = format!(
            "a drill cannot write to bucket {bucket}: it may only use buckets named {PREFIX}* and keys under \
             {PLACE}ID/"
        );
        return Err(Error::Invalid(why));
    }
    Ok(())
}

pub(super) async fn drill(objects: &Objects, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
    check_scope(bucket, &request)?;
    let path = |key: &str| format!("/{}/{}", encode_component(bucket), encode_path(key));
    let written = match (objects.s3_client.get(), request) {
        (Some(s3), DrillRequest::Put { key, bytes }) if bytes.len() <= OBJECT_BYTES_MAX => {
            call(s3, Method::PUT, path(&key), bytes).await?
        }
        (Some(s3), DrillRequest::Delete { key }) => call(s3, Method::DELETE, path(&key), Bytes::new()).await?,
        (Some(s3), DrillRequest::Read { key }) => {
            // A site that lacks writes still serves its objects, but refuses listings.
            call(s3, Method::GET, format!("{}?prefix={}", path(""), encode_component(&key)), Bytes::new()).await?;
            return Ok(DrillReply::Read(call(s3, Method::GET, path(&key), Bytes::new()).await?.into_body()));
        }
        (_, request) => return crate::coordination::exempt(Box::pin(drill_step(objects, bucket, request))).await,
    };
    let id = written.headers().get("x-amz-version-id").and_then(|id| id.to_str().ok()?.parse::<VersionId>().ok());
    id.map(DrillReply::Made).ok_or_else(|| Error::Invalid(format!("bucket {bucket} is not versioned")))
}

/// Sends an S3 request. [`Error::Conflict`] stands for status 503, with which a site turns its clients away.
async fn call(s3: &S3Client, method: Method, target: String, body: Bytes) -> Result<Response<Bytes>, Error> {
    let response = s3(method, target, body).await.map_err(|error| Error::unavailable(format!("{error:#}")))?;
    let why = format!("S3 answered {}", response.status());
    match response.status() {
        status if status.is_success() => Ok(response),
        StatusCode::NOT_FOUND => Err(Error::NoSuchKey),
        StatusCode::SERVICE_UNAVAILABLE => Err(Error::Conflict(why)),
        _ => Err(Error::Invalid(format!("{why}: {}", String::from_utf8_lossy(response.body())))),
    }
}

async fn drill_step(objects: &Objects, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
    match request {
        DrillRequest::Make => {
            objects.buckets.create_bucket(bucket, Versioning::Enabled).await.map(|_| DrillReply::Nothing)
        }
        DrillRequest::Remove => remove_drill_bucket(objects, bucket).await.map(|()| DrillReply::Nothing),
        DrillRequest::Put { bytes, .. } if bytes.len() > OBJECT_BYTES_MAX => Err(Error::Invalid(format!(
            "a drill object of {} bytes exceeds the limit of {OBJECT_BYTES_MAX} bytes",
            bytes.len()
        ))),
        DrillRequest::Put { key, bytes } => {
            let body = futures::stream::iter([Ok::<_, io::Error>(bytes)]).boxed();
            Ok(DrillReply::Made(objects.operations.put(bucket, &key, NewObject::default(), body).await?.version.id))
        }
        DrillRequest::Delete { key } => {
            let deleted = objects.operations.delete(bucket, &key, None, Conditions::default(), false).await?;
            let made = deleted.version_id.map(DrillReply::Made);
            made.ok_or_else(|| {
                Error::Invalid(format!(
                    "the delete created no delete marker in bucket {bucket}; check that versioning is enabled"
                ))
            })
        }
        DrillRequest::Read { key } => read_whole(objects, bucket, &key).await.map(DrillReply::Read),
        DrillRequest::Fence { drill, ttl_millis: 0, .. } => {
            objects.fences().lift(bucket, &drill);
            Ok(DrillReply::Nothing)
        }
        DrillRequest::Fence { drill, shuts_reads, ttl_millis } => {
            objects.fences().set(bucket, &drill, shuts_reads, Duration::from_millis(ttl_millis));
            if !shuts_reads && !objects.fences().drain_writes(bucket).await {
                let why =
                    format!("bucket {bucket} is fenced, but writes that started before the fence are still in flight");
                return Err(Error::Conflict(why));
            }
            Ok(DrillReply::Nothing)
        }
        DrillRequest::Clear { prefix } => clear_prefix(objects, bucket, prefix).await.map(|()| DrillReply::Nothing),
    }
}

async fn clear_prefix(objects: &Objects, bucket: &str, prefix: String) -> Result<(), Error> {
    let mut after = None;
    loop {
        let list = ListQuery { prefix: prefix.clone(), after, limit: PAGE, versions: true, ..ListQuery::default() };
        let page = match objects.reader.list(bucket, list).await {
            Err(Error::NoSuchBucket(_)) => return Ok(()),
            page => page?,
        };
        let keys: Vec<_> = page.entries.chunk_by(|a, b| a.version.key == b.version.key).map(<[_]>::to_vec).collect();
        let cleared = futures::stream::iter(keys).map(|key| clear_key(objects, bucket, key));
        cleared.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Permanently deletes a key's versions. Delete markers are removed last, and one stays if it hides a version that
/// cannot be removed.
async fn clear_key(objects: &Objects, bucket: &str, versions: Vec<ListEntry>) -> Result<(), Error> {
    let Some(key) = versions.first().map(|entry| entry.version.key.clone()) else { return Ok(()) };
    let (markers, with_data): (Vec<_>, Vec<_>) = versions.iter().partition(|entry| entry.version.is_delete_marker());
    let mut is_all_gone = true;
    for entry in with_data {
        match objects.operations.delete(bucket, &key, Some(entry.version.id), Conditions::default(), false).await {
            Ok(_) => {}
            Err(Error::Guarded(_)) => is_all_gone = false,
            Err(other) => return Err(other),
        }
    }
    if is_all_gone {
        for entry in markers {
            objects.operations.delete(bucket, &key, Some(entry.version.id), Conditions::default(), false).await?;
        }
    } else if !versions[0].version.is_delete_marker() {
        objects.operations.delete(bucket, &key, None, Conditions::default(), false).await?;
    }
    Ok(())
}

async fn remove_drill_bucket(objects: &Objects, bucket: &str) -> Result<(), Error> {
    loop {
        let page = match objects.reader.versions_after(bucket, None, PAGE).await {
            Err(Error::NoSuchBucket(_)) => return Ok(()),
            page => page?,
        };
        if page.is_empty() {
            return match objects.bucket_admin.delete_bucket(bucket).await {
                Err(Error::NoSuchBucket(_)) => Ok(()),
                deleted => deleted,
            };
        }
        let purges = futures::stream::iter(page).map(|version| async move {
            let purged =
                objects.operations.delete(bucket, &version.key, Some(version.id), Conditions::default(), false);
            purged.await.map(drop)
        });
        purges.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    }
}

async fn read_whole(objects: &Objects, bucket: &str, key: &str) -> Result<Bytes, Error> {
    let opened = objects.reader.open(bucket, key, None).await?;
    let size = opened.version().birth.as_ref().map_or(0, |birth| birth.size_bytes);
    if size > OBJECT_BYTES_MAX as u64 {
        return Err(Error::Invalid(format!("the object has {size} bytes, which is too large for a drill to read")));
    }
    let whole: BytesMut = opened.read(0..size).try_collect().await.map_err(Error::Body)?;
    Ok(whole.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Set, versions};
    use crate::{BucketLock, Protection};
    use std::assert_matches;

    #[test]
    fn a_place_bears_an_id_and_nothing_else_is_one() {
        for prefix in ["", "a/", "2026-"] {
            assert!(is_drill_key(&place(prefix, "0123456789ab")), "{prefix}");
            assert!(is_drill_key(&(place(prefix, "0123456789ab") + "writes/1")), "{prefix}");
        }
        for other in
            ["", "a", "isthmus-drill/", "isthmus-drill/0123456789ab", "isthmus-drill/x/y", "isthmus-drill/A1234567/y"]
        {
            assert!(!is_drill_key(other), "{other}");
        }
    }

    #[tokio::test]
    async fn in_a_users_bucket_a_drill_writes_and_clears_only_its_own_keys() {
        let objects = Set::new().start();
        objects.buckets.create_bucket("orders", Versioning::Enabled).await.unwrap();
        let (place, mine) = (place("a/", "0123456789ab"), "a/isthmus-drill/notes");
        let put = |key: &str| DrillRequest::Put { key: key.into(), bytes: "x".into() };
        for key in [mine, "a/1", "isthmus-drill/"] {
            assert_matches!(objects.drill("orders", put(key)).await, Err(Error::Invalid(_)), "{key}");
            let body = futures::stream::iter([Ok::<_, io::Error>(Bytes::from("users"))]).boxed();
            objects.operations.put("orders", key, NewObject::default(), body).await.unwrap();
        }
        for act in [DrillRequest::Make, DrillRequest::Remove, DrillRequest::Clear { prefix: "a/".into() }] {
            assert_matches!(objects.drill("orders", act.clone()).await, Err(Error::Invalid(_)), "{act:?}");
        }
        for key in ["1", "1", "2"] {
            objects.drill("orders", put(&format!("{place}{key}"))).await.unwrap();
        }
        objects.drill("orders", DrillRequest::Delete { key: format!("{place}1") }).await.unwrap();
        assert_eq!(versions(&objects, "orders").await.len(), 3 + 4);
        objects.drill("orders", DrillRequest::Clear { prefix: place.clone() }).await.unwrap();
        let left: Vec<_> = versions(&objects, "orders").await.into_iter().map(|(key, _)| key).collect();
        assert_eq!(left, ["a/1", mine, "isthmus-drill/"]);
        let gone = DrillRequest::Clear { prefix: place };
        assert_eq!(objects.drill("nobodys", gone).await.unwrap(), DrillReply::Nothing, "a bucket that is not there");
    }

    #[tokio::test]
    async fn what_is_guarded_in_a_place_is_hidden_by_one_marker_and_stays_so() {
        let objects = Set::new().start();
        objects.buckets.create_bucket("locked", Versioning::Enabled).await.unwrap();
        objects.buckets.set_lock("locked", BucketLock::default()).await.unwrap();
        let place = place("", "0123456789ab");
        let hold = Protection { legal_hold: true, ..Protection::default() };
        for (key, protection) in [("held", hold), ("free", Protection::default())] {
            let body = futures::stream::iter([Ok::<_, io::Error>(Bytes::from("x"))]).boxed();
            let put = NewObject { protection, ..NewObject::default() };
            objects.operations.put("locked", &format!("{place}{key}"), put, body).await.unwrap();
        }
        for _ in 0..2 {
            objects.drill("locked", DrillRequest::Clear { prefix: place.clone() }).await.unwrap();
            let list = ListQuery { prefix: place.clone(), limit: 10, versions: true, ..ListQuery::default() };
            let left = objects.reader.list("locked", list).await.unwrap().entries;
            let shown: Vec<_> = left.iter().map(|e| (&*e.version.key, e.version.is_delete_marker())).collect();
            let held = format!("{place}held");
            assert_eq!(shown, [(&*held, true), (&*held, false)]);
        }
    }

    #[tokio::test]
    async fn a_fence_is_lifted_only_by_its_own_drill() {
        let objects = Set::new().start();
        let fence =
            |drill: &str, ttl_millis| DrillRequest::Fence { drill: drill.into(), shuts_reads: false, ttl_millis };
        let is_shut = || objects.fences().check("orders", true).is_some();
        assert_matches!(objects.drill("orders", fence("a person", 1_000)).await, Err(Error::Invalid(_)));
        objects.drill("orders", fence("0123456789ab", 60_000)).await.unwrap();
        assert!(is_shut());
        objects.drill("orders", fence("ba9876543210", 0)).await.unwrap();
        assert!(is_shut(), "another's");
        objects.drill("orders", fence("0123456789ab", 0)).await.unwrap();
        assert!(!is_shut());
    }
}
