//! Quotas count versions and open multipart uploads, and refuse only what would exceed them.
use crate::client::{Answer, Call, Store, etag};
use crate::s3_conformance::lifecycles::Days;
use futures::future::join_all;
use futures::{StreamExt, stream};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_object::{BodyClaims, Error, NewObject, Quota};
use storage_services::config::BucketSettings;

/// A store whose unversioned bucket `full` has a quota.
async fn with_quota(quota_bytes: u64, quota_objects: Option<u64>) -> Store {
    let bucket =
        BucketSettings { name: "full".into(), quota_bytes: Some(quota_bytes), quota_objects, ..Default::default() };
    Store::with(|settings| settings.buckets = vec![bucket]).await
}

async fn put(store: &Store, path: &str, bytes: usize) -> Answer {
    store.call(Call::new("PUT", path).body(&vec![7; bytes])).await
}

async fn begin(store: &Store, path: &str) -> String {
    store.call(Call::new("POST", path).query("uploads", "")).await.expect(200).one("UploadId")
}

fn part(path: &str, upload: &str, number: u16, bytes: usize) -> Call {
    Call::new("PUT", path).query("uploadId", upload).query("partNumber", &number.to_string()).body(&vec![7; bytes])
}

/// Completes an upload from its first part, which has this many bytes.
async fn complete(store: &Store, path: &str, upload: &str, bytes: usize) -> Answer {
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", etag(&vec![7; bytes]));
    let xml = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    store.call(Call::new("POST", path).query("uploadId", upload).body(xml.as_bytes())).await
}

/// Asserts that exactly this many bytes still fit into a bucket.
async fn has_room_for(store: &Store, bucket: &str, bytes: usize) {
    let path = format!("/{bucket}/probe");
    put(store, &path, bytes + 1).await.error(403, "QuotaExceeded");
    put(store, &path, bytes).await.expect(200);
    store.call(Call::new("DELETE", &path)).await.expect(204);
}

#[tokio::test]
async fn parts_count_until_they_are_replaced_aborted_or_completed() {
    let store = with_quota(1000, None).await;
    let (one, two) = (begin(&store, "/full/a").await, begin(&store, "/full/b").await);
    store.call(part("/full/a", &one, 1, 600)).await.expect(200);
    store.call(part("/full/b", &two, 1, 401)).await.error(403, "QuotaExceeded");
    store.call(part("/full/a", &one, 1, 700)).await.expect(200);
    has_room_for(&store, "full", 300).await;

    put(&store, "/box/source", 200).await.expect(200);
    let copy = |number| part("/full/b", &two, number, 0).header("x-amz-copy-source", "/box/source");
    store.call(copy(1)).await.expect(200);
    store.call(copy(2)).await.error(403, "QuotaExceeded");

    let store = store.restart().await;
    has_room_for(&store, "full", 100).await;
    store.call(Call::new("DELETE", "/full/b").query("uploadId", &two)).await.expect(204);
    store.call(part("/full/a", &one, 2, 300)).await.expect(200);
    complete(&store, "/full/a", &one, 700).await.expect(200);
    has_room_for(&store, "full", 300).await;
}

#[tokio::test]
async fn a_full_bucket_accepts_whatever_does_not_grow_it() {
    let store = with_quota(1000, Some(1)).await;
    put(&store, "/full/a", 1000).await.expect(200);
    put(&store, "/full/a", 1000).await.expect(200);
    put(&store, "/full/a", 1001).await.error(403, "QuotaExceeded");
    put(&store, "/full/a", 400).await.expect(200);
    put(&store, "/full/b", 0).await.error(403, "QuotaExceeded");

    let (same, other) = (begin(&store, "/full/a").await, begin(&store, "/full/b").await);
    store.call(part("/full/a", &same, 1, 300)).await.expect(200);
    store.call(part("/full/b", &other, 1, 300)).await.expect(200);
    complete(&store, "/full/b", &other, 300).await.error(403, "QuotaExceeded");
    complete(&store, "/full/a", &same, 300).await.expect(200);
    store.call(Call::new("DELETE", "/full/a")).await.expect(204);
    complete(&store, "/full/b", &other, 300).await.expect(200);
    complete(&store, "/full/b", &other, 300).await.expect(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_fill_the_quota_exactly() {
    let store = with_quota(2000, None).await;
    let upload = begin(&store, "/full/parts").await;
    let write = async |number: u16| match number % 2 {
        0 => put(&store, &format!("/full/{number}"), 100).await.status,
        _ => store.call(part("/full/parts", &upload, number, 100)).await.status,
    };
    let statuses = join_all((1..=60).map(write)).await;
    let count = |wanted| statuses.iter().filter(|status| **status == wanted).count();
    assert_eq!((count(200), count(403)), (20, 40));
}

#[tokio::test]
async fn usage_shows_open_uploads_until_a_lifecycle_aborts_them() {
    let days = Days::begin().await;
    days.call(Call::new("PUT", "/box")).await.expect(200);
    days.objects.quotas.set_quota("box", Quota { bytes: Some(1000), objects: None }).await.unwrap();
    let abort =
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    days.set(&format!("<Rule><Status>Enabled</Status><Filter><Prefix></Prefix></Filter>{abort}</Rule>"))
        .await
        .expect(200);
    days.look().await;
    let upload = begin(&days.store, "/box/a").await;
    days.call(part("/box/a", &upload, 1, 900)).await.expect(200);
    assert_eq!(days.objects.quotas.usage().await.unwrap()[0].bytes, 900);
    days.clock.0.store(3, Ordering::Relaxed);
    let aborted = async {
        while days.objects.quotas.usage().await.unwrap()[0].bytes > 0 {
            days.look().await;
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), aborted).await.expect("the upload is aborted");
}

#[tokio::test]
async fn a_body_of_unknown_size_is_cut_off_at_the_quota() {
    let days = Days::begin().await;
    days.call(Call::new("PUT", "/box")).await.expect(200);
    days.objects.quotas.set_quota("box", Quota { bytes: Some(150), objects: None }).await.unwrap();
    let form = |key| Call::new("POST", "/box").body(&[7; 100]).form(days.store.addr, key);
    days.store.send(&form("up/a")).await.expect(204);
    days.store.send(&form("up/a")).await.expect(204);
    days.store.send(&form("up/b")).await.error(403, "QuotaExceeded");

    let read = Arc::new(AtomicU64::new(0));
    let body = || {
        let counted = read.clone();
        let chunks = stream::iter(0..64).map(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Ok(vec![7; 1 << 20].into())
        });
        chunks.boxed()
    };
    let upload = begin(&days.store, "/box/large").await;
    let object = days.objects.operations.put("box", "large", NewObject::default(), body()).await.map(drop);
    let part =
        days.objects.operations.upload_part("box", "large", &upload, 1, BodyClaims::default(), body()).await.map(drop);
    for refused in [object, part] {
        let Err(Error::Body(cause)) = refused else { panic!("{refused:?}") };
        assert_matches!(cause.downcast::<Error>(), Ok(Error::QuotaReached(_)));
    }
    assert_eq!(read.load(Ordering::Relaxed), 2);
}
