//! Direct transfers under bandwidth limits, on reused connections, beside older nodes, and while nodes fail.
use crate::direct::directly;
use crate::rig::{Cluster, DEADLINE, NODES, content, send};
use std::cell::Cell;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};
use storage_cluster::admin::Command;
use storage_services::config::RateLimit;
use storage_test_support::s3::{Answer, Call, Payload, etag};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const MIB: usize = 1 << 20;
const LIMIT_BYTES_PER_SECOND: usize = MIB;

/// Configures 8 + 8 drives, on which the shards of a large object would fit into the commit log.
async fn wide_cluster() -> Cluster {
    Cluster::configured_as(NODES, 4).await
}

fn limit_bucket(cluster: &mut Cluster, bytes_per_second: usize) {
    let limit = RateLimit { bytes_per_second: NonZeroU64::new(bytes_per_second as u64), ..RateLimit::default() };
    for node in &mut cluster.configurations {
        node.rate_limits.buckets.insert("box".into(), limit);
    }
}

/// Starts all nodes, and returns them with the primary first.
async fn started(cluster: &mut Cluster) -> [usize; NODES] {
    cluster.start_all().await;
    cluster.until_healthy().await
}

fn put(key: &str) -> Call {
    Call::new("PUT", &format!("/box/{key}")).body(&content(key))
}

fn get(key: &str) -> Call {
    Call::new("GET", &format!("/box/{key}"))
}

/// Reads one MiB of the object `large`.
async fn read_range(cluster: &Cluster, node: usize) {
    let answer = cluster.call(node, get("large").header("range", &format!("bytes={MIB}-{}", 2 * MIB - 1))).await;
    assert!(answer.expect(206).body == content("large")[MIB..2 * MIB]);
}

/// Sends the first half of an upload, and waits until some of its shards have left the node. Returns the other half.
async fn begin_upload(cluster: &Cluster, node: usize, call: Call) -> (TcpStream, Vec<u8>) {
    let mut request = call.sign(cluster.s3(node));
    let rest = request.split_off(request.len() / 2);
    let mut stream = TcpStream::connect(cluster.s3(node)).await.unwrap();
    cluster.take_traffic(node);
    stream.write_all(&request).await.unwrap();

    let sent = Cell::new(0);
    let has_sent_shards = || {
        sent.set(sent.get() + cluster.take_traffic(node));
        sent.get() > MIB
    };
    cluster.until("shards are written", has_sent_shards).await;
    (stream, rest)
}

/// Waits for the first bytes of a download.
async fn begin_download(cluster: &Cluster, node: usize, key: &str) -> TcpStream {
    let mut stream = TcpStream::connect(cluster.s3(node)).await.unwrap();
    stream.write_all(&get(key).sign(cluster.s3(node))).await.unwrap();
    stream.peek(&mut [0]).await.unwrap();
    stream
}

async fn finish(mut stream: TcpStream, rest: &[u8]) -> Answer {
    let mut bytes = Vec::new();
    let exchange = async {
        stream.write_all(rest).await.unwrap();
        stream.read_to_end(&mut bytes).await.unwrap();
    };
    tokio::time::timeout(DEADLINE, exchange).await.expect("the node answers");
    Answer::parse(&bytes, false)
}

#[tokio::test]
#[ignore = "slow"]
async fn ranges_from_one_mebibyte_bypass_the_primary_and_transfers_reuse_their_connections() {
    let mut cluster = wide_cluster().await;
    limit_bucket(&mut cluster, 1_000 * MIB);
    let [primary, follower, ..] = started(&mut cluster).await;
    let upload = put("large").sign(cluster.s3(follower));

    // The first rounds open the connections: a download frees its own only after the client has all bytes.
    let (mut range_bytes, mut opened) = (0, Vec::new());
    for _ in 0..6 {
        cluster.take_connections();
        directly(&cluster, [primary, follower], &upload).await;
        read_range(&cluster, follower).await;
        range_bytes += cluster.take_traffic(primary);
        opened.push(cluster.take_connections());
    }
    assert!(range_bytes < 6 * MIB * 9 / 10, "the primary has transferred {range_bytes} bytes");
    assert!(opened[2..].iter().sum::<usize>() <= 2, "new connections in each round: {opened:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn local_parity_replaces_the_shards_of_the_primary_first() {
    let mut cluster = wide_cluster().await;
    let [primary, _, opposite, _] = started(&mut cluster).await;

    // Whichever eight neighbouring drives have the data, the opposite node needs none of the primary's.
    for key in ["large", "large2", "large3", "large4", "large5", "large6"] {
        cluster.put(opposite, &[key]).await;
        cluster.until_healthy().await;
        // Hedged reads add traffic on a busy machine, so the best of several reads counts.
        let mut least = usize::MAX;
        for _ in 0..3 {
            cluster.take_traffic(primary);
            assert!(cluster.call(opposite, get(key)).await.expect(200).body == content(key));
            least = least.min(cluster.take_traffic(primary));
        }
        assert!(least < MIB / 8, "the primary has transferred {least} bytes of {key}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_primary_transfers_the_bodies_itself_if_it_cannot_send_an_order() {
    let cluster = Cluster::healthy().await;
    let [primary, follower, ..] = cluster.until_healthy().await;
    let (s3, body) = (cluster.s3(follower), content("large"));
    cluster.forget_address(follower);

    let with_signed_length = put("large").header("content-length", &body.len().to_string());
    let in_chunks = put("large").payload(Payload::Chunks { bytes: 1 << 16, trailers: Vec::new() });
    for upload in [with_signed_length.sign(s3), in_chunks.sign(s3), put("large").presign(s3, 600)] {
        cluster.take_traffic(primary);
        assert_eq!(send(s3, &upload).await.expect(200).header("etag"), etag(&body));
        assert!(cluster.take_traffic(primary) > 2 * body.len());
    }
    cluster.holds(follower, &["large"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_bandwidth_limit_holds_for_transfers_through_all_nodes_together() {
    let mut cluster = Cluster::configured().await;
    limit_bucket(&mut cluster, 2 * LIMIT_BYTES_PER_SECOND);
    let [primary, a, b, _] = started(&mut cluster).await;
    directly(&cluster, [primary, a], &put("large").sign(cluster.s3(a))).await;
    directly(&cluster, [primary, b], &get("large").sign(cluster.s3(b))).await;

    let begun = Instant::now();
    let answers = tokio::join!(
        cluster.call(a, put("large2")),
        cluster.call(b, get("large")),
        cluster.call(primary, get("large"))
    );
    answers.0.expect(200);
    assert!([answers.1, answers.2].into_iter().all(|answer| answer.expect(200).body == content("large")));
    // The allowance of one second may be left from before.
    let least_seconds = (3 * content("large").len()) as f64 / (2 * LIMIT_BYTES_PER_SECOND) as f64 - 1.01;
    assert!(begun.elapsed().as_secs_f64() > least_seconds, "the transfers took only {:?}", begun.elapsed());
}

#[tokio::test]
#[ignore = "slow"]
async fn limited_transfers_continue_at_their_rate_when_the_primary_is_killed() {
    let mut cluster = wide_cluster().await;
    limit_bucket(&mut cluster, LIMIT_BYTES_PER_SECOND);
    let [primary, a, b, c] = started(&mut cluster).await;
    cluster.put(a, &["large"]).await;
    let (upload, rest) = begin_upload(&cluster, a, put("large2")).await;
    let download = begin_download(&cluster, b, "large").await;

    cluster.kill(primary).await;
    let ((uploaded, downloaded), elected_at) =
        tokio::join!(async { tokio::join!(finish(upload, &rest), finish(download, &[])) }, async {
            cluster.primary().await;
            Instant::now()
        });
    uploaded.expect(200);
    assert!(downloaded.expect(200).body == content("large"));
    assert!(elected_at.elapsed() > Duration::from_secs(2), "over 5 MiB took only {:?}", elected_at.elapsed());
    cluster.holds(c, &["large", "large2"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_killed_follower_leaves_no_part_of_its_upload_and_its_stale_connections_fail_no_request() {
    let mut cluster = wide_cluster().await;
    limit_bucket(&mut cluster, 1_000 * MIB);
    let [primary, a, b, _] = started(&mut cluster).await;
    cluster.put(a, &["large"]).await;
    let _unfinished = begin_upload(&cluster, a, put("large").body(&content("large2"))).await;
    // These leave unused connections in both directions.
    tokio::join!(read_range(&cluster, a), read_range(&cluster, a), read_range(&cluster, a));

    cluster.kill(a).await;
    cluster.holds(b, &["large"]).await;
    cluster.start(a).await;
    cluster.until_healthy().await;
    directly(&cluster, [primary, a], &put("large2").sign(cluster.s3(a))).await;

    // Now the follower has the stale connections.
    cluster.kill(primary).await;
    cluster.start(primary).await;
    cluster.until_healthy().await;
    cluster.command(a, Command::MovePrimary { to: Some(format!("n{primary}")) }).await.unwrap();
    cluster.until_healthy().await;
    directly(&cluster, [primary, a], &put("large3").sign(cluster.s3(a))).await;
    cluster.holds(a, &["large", "large2", "large3"]).await;
}
