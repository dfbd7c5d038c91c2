//! A site keeps its memory bounded and serves an ordinary client while 2,000 other connections stall or send too much.
use crate::harness::cores;
use crate::harness::fleet::s3::{S3, sha256};
use crate::harness::fleet::{ACCESS_KEY, BUCKET, Fleet, SECRET_KEY};
use crate::harness::{Site, local};
use crate::integrations::events::until;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use bytes::Bytes;
use futures::future::join_all;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::net::SocketAddr;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

const MIB: usize = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(90);

/// Returns the head of a request with a SigV4 signature. `target` must be in canonical form.
fn signed(method: &str, target: &str, payload: &str, more_headers: &[(&str, usize)]) -> String {
    let now = jiff::Timestamp::from_millisecond(SystemClock.now_millis().cast_signed()).expect("a valid time");
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let mut headers: Vec<_> = more_headers.iter().map(|(name, value)| (*name, value.to_string())).collect();
    headers.extend([
        ("host", "localhost".into()),
        ("x-amz-content-sha256", payload.into()),
        ("x-amz-date", time.clone()),
    ]);
    headers.sort();
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(canonical.as_bytes()));
    let signature =
        scope.split('/').chain([text.as_str()]).fold(format!("AWS4{SECRET_KEY}").into_bytes(), |key, part| {
            let mac = Hmac::<Sha256>::new_from_slice(&key).expect("any key length is valid");
            mac.chain_update(part).finalize().into_bytes().to_vec()
        });
    let authorization =
        format!("Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={}", hex::encode(signature));
    let lines = lines.replace('\n', "\r\n");
    format!("{method} {target} HTTP/1.1\r\n{lines}authorization: AWS4-HMAC-SHA256 {authorization}\r\n\r\n")
}

/// Returns what each kind of client sends before it stalls, and how many of them there are.
fn stalling_requests() -> Vec<(usize, Bytes)> {
    let (object, plain) = (format!("/{BUCKET}/stalled"), "UNSIGNED-PAYLOAD");
    let unsigned = |line: &str, more: &str| format!("{line} HTTP/1.1\r\nhost: localhost\r\n{more}");
    let length = |bytes: usize| format!("content-length: {bytes}\r\n\r\n");
    let chunked = |payload, bytes: usize, extension: &str| {
        let lengths = [("content-length", bytes + 200), ("x-amz-decoded-content-length", bytes)];
        signed("PUT", &object, payload, &lengths) + &format!("{bytes:x}{extension}\r\n")
    };
    let signed_chunk =
        |bytes| chunked("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", bytes, &format!(";chunk-signature={}", "0".repeat(64)));
    let form = format!("content-type: multipart/form-data; boundary=b\r\n{}", length(64 * MIB))
        + "--b\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\n";
    let kinds = [
        (400, signed("PUT", &object, plain, &[("content-length", 64 * MIB)]), 3 * MIB / 2),
        (200, signed("POST", &format!("/{BUCKET}?delete="), plain, &[("content-length", 2 * MIB)]), 2 * MIB - 1),
        (200, unsigned("POST /nosuch?delete", &length(2 * MIB)), 2 * MIB - 1),
        (100, unsigned(&format!("PUT {object}"), &length(1024 * MIB)), MIB),
        (100, unsigned(&format!("POST /{BUCKET}"), &form), 19 << 10),
        (100, unsigned(&format!("POST /{BUCKET}"), &form), MIB),
        (100, signed_chunk(8 * MIB), 7 * MIB),
        (50, signed_chunk(1024 * MIB), 7 * MIB),
        (100, chunked("STREAMING-UNSIGNED-PAYLOAD-TRAILER", 1024 * MIB, ""), 3 * MIB),
        (400, signed("GET", &format!("/{BUCKET}/large"), plain, &[]), 0),
        (10, signed("GET", &format!("/{BUCKET}?list-type=2"), plain, &[]).repeat(30), 0),
        (140, unsigned("GET /", "x-endless: "), 60 << 10),
        (100, unsigned("GET /", "x-endless: "), MIB),
    ];
    let with_body =
        |(count, head, bytes): (usize, String, usize)| (count, [head.into_bytes(), vec![b'a'; bytes]].concat().into());
    kinds.into_iter().map(with_body).collect()
}

/// Connects from one of four loopback addresses, the ordinary client's among them. Small buffers spare the kernel's memory.
async fn connect(to: SocketAddr, number: usize) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("create a socket");
    socket.set_send_buffer_size(64 << 10).expect("set the send buffer");
    socket.set_recv_buffer_size(4 << 10).expect("set the receive buffer");
    socket.bind(([127, 0, 0, 1 + (number % 4) as u8], 0).into()).expect("bind to loopback");
    socket.connect(to).await.expect("connect")
}

/// Sends the bytes, and then keeps the connection open without reading.
async fn stall(mut stream: impl AsyncWriteExt + Unpin, request: Bytes) {
    // The site may close the connection at any point.
    let _ = stream.write_all(&request).await;
    std::future::pending().await
}

async fn metric(site: &Site, name: &str) -> f64 {
    let metrics = site.metrics().await;
    let line = metrics.lines().find(|line| line.starts_with(&format!("isthmus_store_{name}")));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("no {name} in {metrics}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: 2,000 connections"]
async fn two_thousand_stalled_requests_take_less_than_512_mib_and_starve_nobody() {
    let _core = cores::reserve().await;
    storage_drive::descriptors::raise_limit();
    let fleet = Fleet::write(&["fra"], 4).await;
    let site = &fleet.sites[0];
    // The budget is stated, because the default depends on the cgroup that the test runs in.
    crate::fields::patch(site, "site.yaml", serde_json::json!({"store": {"limits": {"memory_bytes": "384Mi"}}}));
    site.start().await;
    let address = local(site.s3_port);
    let (s3, large) = (site.s3(), Bytes::from(vec![7; 12 * MIB]));
    s3.put("large", large.clone()).await.expect("store the large object");
    // Each of these keys takes 5 kB of XML in a listing.
    let long_key = async |number| s3.put(&format!("{number}{}", "&".repeat(1000)), Bytes::new()).await;
    assert!(join_all((0..50).map(long_key)).await.iter().all(Result::is_ok));

    let kinds = stalling_requests();
    let turns = (0..400).flat_map(|turn| kinds.iter().filter(move |(count, _)| turn < *count));
    let requests: Vec<Bytes> = turns.map(|(_, request)| request.clone()).collect();
    assert_eq!(requests.len(), 2000);
    let mut flood = JoinSet::new();
    let connecting = async {
        for (number, request) in requests.into_iter().enumerate() {
            flood.spawn(stall(connect(address, number).await, request));
        }
        let half = Bytes::from_static(b"GET /livez HTTP/1.1\r\nho");
        for number in 0..200 {
            flood.spawn(stall(connect(local(site.admin_port), number).await, half.clone()));
            flood.spawn(stall(UnixStream::connect(site.socket()).await.expect("connect"), half.clone()));
        }
    };
    timeout(DEADLINE, connecting).await.expect("all connections are accepted or queued");

    let ordinary = async {
        // A new client has no connection yet, and it does not retry.
        let config = S3::new(address).client.config().to_builder();
        let timeouts = TimeoutConfig::builder().operation_timeout(DEADLINE).build();
        let s3 = S3 { client: Client::from_conf(config.timeout_config(timeouts).build()) };
        for body in [large.slice(..4096), large.slice(..MIB / 2), large.slice(..3 * MIB)] {
            let id = s3.put("ordinary", body.clone()).await.expect("PUT");
            assert_eq!(s3.read("ordinary", &id).await.expect("GET"), sha256(&body));
        }
        assert_eq!(s3.ids(BUCKET, "ordinary").await.len(), 3);
        site.status().await.expect("the admin socket answers");
        assert!(metric(site, "stalled_connections_closed_total").await > 0.0);
    };
    timeout(DEADLINE, ordinary).await.expect("the ordinary client is served");

    drop(flood);
    until("all memory is released", site, async || metric(site, "memory_reserved_bytes").await == 0.0).await;
    let peak = site.memory_mib("VmHWM");
    println!("peak resident memory: {peak} MiB");
    assert!(peak < 512, "the site took {peak} MiB");
}
