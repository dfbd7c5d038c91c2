//! Early chunks in a store of several nodes, as their source and as their receiver.
use crate::direct::directly;
use crate::rig::{Cluster, answered, content};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use storage_object::early::{Assembly, HeldQuery, OpenWrite, Segment, WritesQuery};
use storage_object::{Applied, Destination, PieceLayout};
use storage_services::config::BucketSettings;
use storage_test_support::s3::{Call, etag};

/// Starts a store with the versioned buckets `box` and `copy`.
async fn started() -> Cluster {
    let mut cluster = Cluster::configured().await;
    let versioned = |name: &str| BucketSettings { name: name.into(), versioning: true, ..BucketSettings::default() };
    for node in &mut cluster.configurations {
        node.store.buckets = vec![versioned("box"), versioned("copy")];
    }
    cluster.start_all().await;
    cluster
}

/// Kills the primary and starts its node again. Returns a follower.
async fn restart_primary(cluster: &mut Cluster) -> usize {
    let primary = cluster.until_healthy().await[0];
    cluster.kill(primary).await;
    cluster.start(primary).await;
    cluster.until_healthy().await[1]
}

async fn open_writes(cluster: &Cluster) -> Vec<OpenWrite> {
    cluster.primary().await.1.uploads.open_writes(WritesQuery::default()).await.changed
}

async fn read_chunk(cluster: &Cluster, segment: &Segment) -> Vec<u8> {
    let body = cluster.primary().await.1.uploads.read_open("box", segment.id, 0).await.unwrap();
    body.try_collect::<Vec<_>>().await.unwrap().concat()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_part_that_a_follower_has_stored_keeps_its_segment_under_a_new_primary() {
    let mut cluster = started().await;
    let [primary, follower, ..] = cluster.until_healthy().await;
    let destinations = BTreeMap::from([("box".to_owned(), vec![Destination::default()])]);
    cluster.primary().await.1.coordinator.set_destinations(destinations).await.unwrap();

    let id = answered(cluster.s3(follower), || Call::new("POST", "/box/large").query("uploads", "")).await;
    let id = id.one("UploadId");
    let part = |number: &str, data: &[u8]| {
        Call::new("PUT", "/box/large").query("uploadId", &id).query("partNumber", number).body(data)
    };
    let data = content("large");
    directly(&cluster, [primary, follower], &part("1", &data).sign(cluster.s3(follower))).await;
    cluster.until_primary("the part is listed", async |_| !open_writes(&cluster).await.is_empty()).await;
    let first = open_writes(&cluster).await.remove(0);
    assert_eq!(first.ready, 0..1);
    assert!(read_chunk(&cluster, &first.segment).await == data);

    // The new primary lists the earlier parts when the next one begins.
    let follower = restart_primary(&mut cluster).await;
    answered(cluster.s3(follower), || part("2", b"unused")).await;
    assert!(open_writes(&cluster).await.iter().any(|write| write.segment == first.segment));
    assert!(read_chunk(&cluster, &first.segment).await == data);

    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", etag(&data));
    let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    let complete = || Call::new("POST", "/box/large").query("uploadId", &id).body(parts.as_bytes());
    answered(cluster.s3(follower), complete).await;

    let objects = cluster.primary().await.1;
    let version = objects.reader.open("box", "large", None).await.unwrap().version().id;
    assert_eq!(objects.uploads.segments("box", "large", version).await.unwrap(), [first.segment]);
    assert!(open_writes(&cluster).await.is_empty());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_primary_assembles_the_early_chunks_that_the_old_one_has_stored() {
    let mut cluster = started().await;
    let follower = cluster.until_healthy().await[1];
    cluster.put(follower, &["large"]).await;

    // The block ends before the restart, because the object layer keeps the drives open.
    let (version, segments) = {
        let objects = cluster.primary().await.1;
        let version = objects.reader.open("box", "large", None).await.unwrap().version().clone();
        let segments = objects.uploads.segments("box", "large", version.id).await.unwrap();
        let layout = PieceLayout::of_segment(&segments[0]).unwrap().for_key("large");
        let crc64nvme = version.birth.as_ref().unwrap().crc64nvme;
        let piece = layout.segment_piece("copy", "west", segments[0].id, 0, crc64nvme, true);
        let (_, body) = objects.reader.version_bytes("box", "large", version.id).await.unwrap();
        objects.replicas.put_segment_piece(piece, body).await.unwrap();
        (Box::new(version), segments)
    };

    let follower = restart_primary(&mut cluster).await;
    cluster.call(follower, Call::new("GET", "/copy/large")).await.expect(404);
    let objects = cluster.primary().await.1;
    let assembly = Assembly { bucket: "copy".into(), sender: "west".into(), version, segments, traceparent: None };
    assert_eq!(objects.replicas.apply_segments(assembly).await.unwrap(), Applied::Applied);

    let query = HeldQuery { bucket: "copy".into(), sender: "west".into(), retain: Some(Vec::new()) };
    assert!(objects.replicas.held_segments(query).await.unwrap().is_empty());
    assert!(answered(cluster.s3(follower), || Call::new("GET", "/copy/large")).await.body == content("large"));
}
