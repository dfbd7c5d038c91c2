//! Tests how many bytes cross the network for data that compresses: on a link with room, with encryption and under a limit.
use crate::harness::Site;
use crate::harness::mesh::Sites;
use aws_sdk_s3::types::ServerSideEncryption;
use bytes::Bytes;
use std::time::Instant;
use test_support::data::{logs, noise};

const MIB: usize = 1 << 20;

/// Starts two sites that have replicated a first object in each of the buckets.
async fn start(buckets: &[&str]) -> Sites {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    for bucket in buckets {
        fra.create_bucket(bucket).await;
        fra.put(bucket, "first").await;
        ams.until_has(bucket, "first").await;
    }
    sites
}

async fn read(site: &Site, bucket: &str, key: &str) -> Bytes {
    let object = site.s3.get_object().bucket(bucket).key(key).send().await.expect(key);
    object.body.collect().await.expect(key).into_bytes()
}

/// Writes objects at `fra`, and reads them at `ams`. Returns the bytes that have crossed the network, and the seconds that it took.
async fn replicate(
    sites: &Sites,
    bucket: &str,
    objects: &[(&str, Bytes)],
    encryption: Option<ServerSideEncryption>,
) -> (usize, f64) {
    let [fra, ams] = sites.first();
    let (began, before) = (Instant::now(), sites.carried());
    for (key, body) in objects {
        let put = fra.s3.put_object().bucket(bucket).key(*key).body(body.clone().into());
        put.set_server_side_encryption(encryption.clone()).send().await.expect(key);
    }
    // A listing is never answered by the other site.
    let has_all = async || {
        let listed = ams.keys(bucket).await;
        objects.iter().all(|(key, _)| listed.iter().any(|it| it == key))
    };
    ams.until("all objects have arrived", has_all).await;
    let cost = (sites.carried() - before, began.elapsed().as_secs_f64());

    for (key, body) in objects {
        assert!(read(ams, bucket, key).await == *body, "{key} has other bytes");
    }
    cost
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn logs_are_compressed_on_a_link_with_room_also_if_they_are_encrypted() {
    let sites = start(&["plain", "encrypted"]).await;
    for (bucket, encryption) in [("plain", None), ("encrypted", Some(ServerSideEncryption::Aes256))] {
        let objects = [("inline", logs(MIB / 2)), ("streamed", logs(5 * MIB / 2))];
        let (carried_bytes, _) = replicate(&sites, bucket, &objects, encryption).await;
        assert!(carried_bytes < 3 * MIB / 5, "{carried_bytes} bytes crossed for 3 MiB in the bucket {bucket}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bandwidth_limit_counts_the_bytes_on_the_wire() {
    const LIMIT: f64 = 128.0 * 1024.0;
    /// One slice is charged after it has passed, and heartbeats and acknowledgements are not charged.
    const SLACK_BYTES: f64 = 192.0 * 1024.0;

    let sites = start(&["logs"]).await;
    let [fra, _] = sites.first();
    fra.run("peer set ams --bandwidth-limit 128Ki", 0).await;
    let is_limited = async || replicate_noise(&sites).await > 1.0;
    fra.until("the limit applies", is_limited).await;

    let objects = [("app", logs(MIB / 4)), ("proxy", logs(19 * MIB / 4)), ("worker", logs(7 * MIB))];
    let (carried_bytes, seconds) = replicate(&sites, "logs", &objects, None).await;
    assert!((12 * MIB) as f64 / seconds > 5.0 * LIMIT, "12 MiB of logs took {seconds} s");
    assert!((carried_bytes as f64) < seconds * LIMIT + SLACK_BYTES, "{carried_bytes} bytes in {seconds} s");

    // What compression has saved does not let other data exceed the limit.
    let (more_bytes, more_seconds) = replicate(&sites, "logs", &[("photo", noise(2 * MIB))], None).await;
    let (carried_bytes, seconds) = (carried_bytes + more_bytes, seconds + more_seconds);
    assert!((carried_bytes as f64) < seconds * LIMIT + SLACK_BYTES, "{carried_bytes} bytes in {seconds} s");
}

/// Returns the seconds that 256 KiB of new data take.
async fn replicate_noise(sites: &Sites) -> f64 {
    let key = hex::encode(noise(8));
    replicate(sites, "logs", &[(key.as_str(), noise(MIB / 4))], None).await.1
}
