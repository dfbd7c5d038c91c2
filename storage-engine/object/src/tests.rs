//! Tests of the object layer's operations, on four in-memory drives (2+2).
mod apply;
mod clocks;
mod conditions;
mod copies;
mod debt;
mod delete;
mod doubt;
mod encryption;
pub mod fixture;
mod flags;
mod history;
mod lag;
mod lifecycle;
mod listing;
mod lock;
mod ordered;
mod publication;
mod repair;
mod replica;
mod segments;
mod tag;
mod uploads;
mod view_listing;
mod walk;
mod workers;

use super::fixture::{Set, body};
use super::*;
use bytes::Bytes;
use futures::TryStreamExt;
use std::collections::BTreeMap;
use storage_drive::Drive;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_model::record::Record;
use storage_model::version::{Version, VersionId};

async fn store(versioning: Versioning) -> (Set, Objects) {
    let set = Set::new();
    let objects = set.start();
    objects.buckets.create_bucket("bucket", versioning).await.expect("four drives answer");
    (set, objects)
}

async fn put(objects: &Objects, bytes: &[u8]) -> Version {
    let written = objects.operations.put("bucket", "k", NewObject::default(), body(bytes.to_vec())).await;
    written.expect("four drives answer").version
}

/// The bytes of the latest version, or of one by id.
async fn get(objects: &Objects, id: Option<VersionId>) -> Result<Vec<u8>, Error> {
    let opened = objects.reader.open("bucket", "k", id).await?;
    let size_bytes = opened.version().birth.as_ref().expect("it is live").size_bytes;
    let read: Result<Vec<Bytes>, _> = opened.read(0..size_bytes).try_collect().await;
    match read {
        Ok(chunks) => Ok(chunks.concat()),
        Err(err) => Err(*err.into_inner().expect("a cause").downcast::<Error>().expect("one of ours")),
    }
}

async fn record(objects: &Objects) -> Record {
    let bucket = objects.buckets.bucket_to_read("bucket").await.expect("it was made");
    objects.sets.read_latest(bucket.id, "k").await.expect("a read quorum").expect("it was written").into_record()
}
/// Waits until every drive holds the latest version of the key.
async fn until_all_hold_it(set: &Set, objects: &Objects) {
    let latest = record(objects).await;
    let everywhere = async {
        for drive in &set.drives {
            while drive
                .read_key(latest.bucket, "k")
                .await
                .expect("it answers")
                .held(latest.id(), latest.ballot)
                .is_none()
            {
                tokio::task::yield_now().await;
            }
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(10), everywhere).await.expect("every drive has the record");
}
