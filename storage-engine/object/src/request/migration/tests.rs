//! Tests of the migration state on in-memory drives.
use crate::fixture::{Set, begin_migration, body, end_migration};
use crate::{Error, NewObject, Versioning};
use std::assert_matches;

#[tokio::test]
async fn no_local_write_is_acknowledged_until_the_migration_ends() {
    let set = Set::new();
    let objects = set.start();
    let before = objects.buckets.create_bucket("abc", Versioning::Unversioned).await.unwrap();
    begin_migration(&objects, "abc").await;
    assert!(objects.buckets.confirm_bucket(&before).await.is_err(), "a write that began earlier");
    objects.bucket_admin.set_versioning("abc", Versioning::Enabled).await.unwrap();
    let objects = set.start();
    assert_matches!(
        objects.operations.put("abc", "k", NewObject::default(), body("x")).await,
        Err(Error::Unavailable(_))
    );
    end_migration(&objects, "abc").await;
    objects.operations.put("abc", "k", NewObject::default(), body("x")).await.unwrap();
}
