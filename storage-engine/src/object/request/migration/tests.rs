//! Tests of the migration state on in-memory drives, and helpers for the tests of other modules.
use super::*;
use crate::object::fixture::{Set, body};
use crate::object::{Error, NewObject, Objects, Versioning};

/// Gives a bucket a migration whose old store is never contacted.
pub(crate) async fn begin(objects: &Objects, bucket: &str) {
    let migration = Migration::new("test".into(), &OldBucket::default(), Default::default(), objects.now_millis());
    objects.0.bucket_admin.begin_migration(bucket, false, migration).await.unwrap();
}

pub(crate) async fn end(objects: &Objects, bucket: &str) {
    objects.migration(bucket, MigrationRequest::Abandon { revision: 1 }).await.unwrap();
}

#[tokio::test]
async fn no_local_write_is_acknowledged_until_the_migration_ends() {
    let set = Set::new();
    let objects = set.start();
    let before = objects.create_bucket("abc", Versioning::Unversioned).await.unwrap();
    begin(&objects, "abc").await;
    assert!(objects.0.buckets.confirm_bucket(&before).await.is_err(), "a write that began earlier");
    objects.set_versioning("abc", Versioning::Enabled).await.unwrap();
    let objects = set.start();
    assert!(matches!(objects.put("abc", "k", NewObject::default(), body("x")).await, Err(Error::Unavailable(_))));
    end(&objects, "abc").await;
    objects.put("abc", "k", NewObject::default(), body("x")).await.unwrap();
}
