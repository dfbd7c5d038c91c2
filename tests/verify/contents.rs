//! Tests the comparison of contents, which finds damaged data under intact records.
use super::{BUCKET, Setup, World};
use isthmus_report::job::JobRequest;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::interface::DriveRequests;
use storage_model::record::BucketId;
use storage_model::version::Version;
use storage_object::{Conditions, NewObject};
use storage_test_support::memory::MemoryDrive;
use test_support::pair::{body, job};

/// Damages the shards of a version on all drives but one: fewer are left than its bytes need.
async fn damage(drives: &[Arc<MemoryDrive>], bucket: &str, version: &Version) {
    let bucket = BucketId(bucket.parse().unwrap());
    for drive in &drives[1..] {
        let view = drive.read_key(bucket, &version.key).await.unwrap();
        let record = view.records.iter().find(|record| record.id() == version.id).expect("the drive has the record");
        assert!(record.blobs.iter().all(|blob| drive.corrupt_shard(blob.id)), "the drive has its shard");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn bytes_lost_under_a_whole_record_are_found_by_content_alone() {
    let world = World::with(Setup::default()).await;
    let mut versions = Vec::new();
    for n in 0..20 {
        versions.push(world.put(&format!("k/{n:02}")).await);
    }
    versions.push(world.put("k/20").await);
    world.fra.operations.delete(BUCKET, "k/03", None, Conditions::default(), false).await.unwrap();
    let large = body(vec![7u8; 40 << 20]);
    versions.push(world.fra.operations.put(BUCKET, "k/large", NewObject::default(), large).await.unwrap().version);
    for version in &versions {
        world.arrives(version).await;
    }
    world.verify_settled().await;
    let asked = |content, repair| JobRequest { rule: "to-ams".into(), content, repair, ..JobRequest::default() };
    let found = job(&world.replicator, "before", asked(true, false)).await;
    assert_eq!((found.verdict.as_str(), found.contents), ("equal", 22), "a marker has no bytes: {found:?}");
    assert!(found.content_bytes > 40 << 20 && found.wire_bytes < 64 << 10, "hashes cross, not bytes: {found:?}");

    let id = world.ams.bucket_info(BUCKET).await.unwrap().id;
    damage(&world.ams_drives, &id, &versions[7]).await;
    damage(&world.ams_drives, &id, &versions[21]).await;
    let found = job(&world.replicator, "records", asked(false, false)).await;
    assert_eq!(found.verdict, "equal", "the records are whole: {found:?}");
    let found = job(&world.replicator, "bytes", asked(true, false)).await;
    assert_eq!((found.verdict.as_str(), found.unlike), ("different", 2), "{found:?}");
    let named: Vec<_> = found.samples.iter().map(|s| s.key.as_str()).collect();
    assert_eq!(named, ["k/07", "k/large"]);
    let why = found.samples[0].reason.as_deref().unwrap();
    assert!(why.contains("unreadable at the peer") && why.contains("upload the object again"), "{why}");
    // A store takes the bytes of a version once: what was found stands, and is said.
    let found = job(&world.replicator, "repair", asked(true, true)).await;
    assert_eq!((found.verdict.as_str(), found.unlike, found.repaired), ("different", 2, 0), "{found:?}");

    // The job's own limit goes for what is read: another 40 MiB of 20 MiB a second.
    let began = tokio::time::Instant::now();
    let part = JobRequest { prefix: "k/large".into(), bytes_per_second: Some(20 << 20), ..asked(true, false) };
    job(&world.replicator, "slow", part).await;
    assert!(began.elapsed() > Duration::from_millis(1_000), "{:?}", began.elapsed());
}
