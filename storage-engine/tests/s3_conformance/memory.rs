//! The memory budget as clients see it. `tests/faults/flood.rs` in the root package measures a real process.
use crate::client::{Call, Payload, Store, crc32, etag};
use futures::future::join_all;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_services::config::{Limits, MEMORY_BYTES_MIN};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const MIB: usize = 1 << 20;
/// What an upload of 2 MiB in one signed chunk reserves. It cannot take turns, so it keeps this until it ends.
const RESERVED: u64 = (8 << 20) - (128 << 10);

fn one_signed_chunk() -> Payload {
    Payload::Chunks { bytes: usize::MAX, trailers: Vec::new() }
}

/// A store with the smallest budget: transfers can reserve 28 MiB.
async fn small_store() -> Store {
    Store::with_limits(Limits { memory_bytes: Some(MEMORY_BYTES_MIN), ..Limits::default() }).await
}

async fn until(what: &str, fact: impl Fn() -> bool) {
    let waiting = async {
        while !fact() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_secs(30), waiting).await.unwrap_or_else(|_| panic!("timed out until {what}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_beyond_the_budget_wait_and_all_succeed() {
    let store = small_store().await;
    let memory = &store.metrics.memory;
    let body = vec![7; 2 * MIB];
    let request = Call::new("PUT", "/box/k")
        .header("connection", "keep-alive")
        .body(&body)
        .payload(one_signed_chunk())
        .sign(store.addr);
    let (start, rest) = request.split_at(40 << 10);
    let mut streams = Vec::new();
    for _ in 0..8 {
        let mut stream = TcpStream::connect(store.addr).await.unwrap();
        stream.write_all(start).await.unwrap();
        streams.push(stream);
    }
    until("five uploads wait", || memory.waiting_requests.load(Relaxed) == 5).await;
    assert_eq!(memory.reserved_bytes.load(Relaxed), 3 * RESERVED);
    let finish = async |stream: &mut TcpStream| {
        stream.write_all(rest).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    };
    join_all(streams.iter_mut().map(finish)).await;
    for read in join_all((0..12).map(|_| store.get("/box/k"))).await {
        assert!(read.expect(200).body == body);
    }
    until("open connections have released their memory", || memory.reserved_bytes.load(Relaxed) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_uploads_are_closed_only_when_another_request_needs_their_memory() {
    let store = small_store().await;
    let memory = &store.metrics.memory;
    let body = vec![7; 2 * MIB];
    let request = Call::new("PUT", "/box/stalled").body(&body).payload(one_signed_chunk()).sign(store.addr);
    let mut stalled = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(store.addr).await.unwrap();
        stream.write_all(&request[..40 << 10]).await.unwrap();
        stalled.push(stream);
    }
    until("they hold the budget", || memory.reserved_bytes.load(Relaxed) == 3 * RESERVED).await;
    store.put("/box/medium", &body[..MIB]).await;
    store.get("/box").await.expect(200);
    assert_eq!(memory.stalled_connections_closed.load(Relaxed), 0);
    let begun = Instant::now();
    store.call(Call::new("PUT", "/box/large").body(&body).payload(one_signed_chunk())).await.expect(200);
    assert!(begun.elapsed() >= Duration::from_secs(5), "a short wait closes nothing");
    until("two keep their memory", || memory.reserved_bytes.load(Relaxed) == 2 * RESERVED).await;
    until("one is closed", || memory.stalled_connections_closed.load(Relaxed) == 1).await;
    store.get("/box/stalled").await.error(404, "NoSuchKey");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_chunk_may_hold_a_whole_object_unless_it_is_signed_and_too_large_to_buffer() {
    let store = small_store().await;
    let body: Vec<u8> = (0..=250u8).collect::<Vec<_>>().repeat(15 * MIB / 251);
    let put = |body: &[u8], payload| store.call(Call::new("PUT", "/box/k").body(body).payload(payload));
    let trailers = vec![("x-amz-checksum-crc32".to_owned(), crc32(&body))];
    let unsigned = put(&body, Payload::UnsignedChunks { bytes: usize::MAX, trailers }).await.expect(200);
    assert_eq!(unsigned.header("etag"), etag(&body));
    assert_eq!(put(&body[..3 * MIB], one_signed_chunk()).await.expect(200).header("etag"), etag(&body[..3 * MIB]));
    let refused = put(&body, one_signed_chunk()).await.error(400, "InvalidRequest");
    assert!(refused.text().contains("send smaller chunks"), "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_uploads_in_small_chunks_keep_only_a_chunk() {
    let store = small_store().await;
    let memory = &store.metrics.memory;
    let body: Vec<u8> = (0..=250u8).collect::<Vec<_>>().repeat(2 * MIB / 251);
    let payload = Payload::Chunks { bytes: 64 << 10, trailers: Vec::new() };
    let request = Call::new("PUT", "/box/k").body(&body).payload(payload).sign(store.addr);
    let (start, rest) = request.split_at(100 << 10);
    let mut streams = Vec::new();
    for _ in 0..8 {
        let mut stream = TcpStream::connect(store.addr).await.unwrap();
        stream.write_all(start).await.unwrap();
        streams.push(stream);
    }
    // One upload may keep its turn, because memory is then no longer scarce.
    until("eight chunks are left", || [512, 512 + 6144].contains(&(memory.reserved_bytes.load(Relaxed) >> 10))).await;
    for mut stream in streams {
        stream.write_all(rest).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        assert!(store.get("/box/k").await.expect(200).body == body);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_but_steady_downloads_give_their_memory_back_and_stay_open() {
    let store = small_store().await;
    let memory = &store.metrics.memory;
    store.put("/box/k", &vec![7; 12 * MIB]).await;
    let begin = async |_| {
        let mut stream = TcpStream::connect(store.addr).await.unwrap();
        stream.write_all(&Call::new("GET", "/box/k").sign(store.addr)).await.unwrap();
        stream.read_u8().await.unwrap();
        stream
    };
    let streams = join_all((0..16).map(begin)).await;
    let read_slowly = async |mut stream: TcpStream| {
        // About 250 kB/s.
        let mut buffer = vec![0; 25_000];
        while stream.read_exact(&mut buffer).await.is_ok() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let other = async {
        store.get("/box/k").await.expect(200);
        until("they hold a quarter of the pool", || memory.reserved_bytes.load(Relaxed) <= 7 * MIB as u64).await;
    };
    tokio::select! {
        _ = join_all(streams.into_iter().map(read_slowly)) => panic!("the downloads ended"),
        () = other => {}
    }
    assert_eq!(memory.stalled_connections_closed.load(Relaxed), 0);
}
