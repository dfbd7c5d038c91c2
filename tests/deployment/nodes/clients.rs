//! Tests slow clients and rate limits, on one machine and through the nodes that are not the primary.
use super::{answers, configuration};
use crate::deployment::{BUCKET, DEADLINE, SECRET, until};
use crate::harness::{Process, files, free_ports, http};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::presigning::{PresignedRequest, PresigningConfig};
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart, ServerSideEncryption};
use bytes::Bytes;
use futures::future::join_all;
use isthmus_support::certificate;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

const MIB: usize = 1 << 20;
const OTHER_BUCKET: &str = "logs";

/// A store with the users `demo` and `other`. On four nodes, the last one is the primary.
struct Store {
    nodes: Vec<Process>,
    ports: Vec<[u16; 3]>,
    _dir: files::Scratch,
}

impl Store {
    async fn start(count: usize, limits: Json) -> Store {
        let dir = files::Scratch::create();
        certificate::make(dir.path(), "test", &[("a", &["127.0.0.1"])]).unwrap();
        files::write(&dir.path().join("secret-key"), SECRET);
        files::write(&dir.path().join("keys"), format!("first:{}A=\n", "Bc".repeat(21)));
        (0..4).for_each(|drive| fs::create_dir(dir.path().join(format!("d{drive}"))).unwrap());
        let ports: Vec<[u16; 3]> = (0..count).map(|_| free_ports()).collect();
        let start = |node: usize| {
            let mut file = configuration(node, &ports);
            if count == 1 {
                file.as_object_mut().unwrap().remove("cluster");
                file["store"]["drives"] = json!(["d0", "d1", "d2", "d3"]);
            }
            let store = &mut file["store"];
            store["users"]
                .as_array_mut()
                .unwrap()
                .push(json!({"access_key": "other", "secret_key_file": "secret-key"}));
            store["buckets"].as_array_mut().unwrap().push(json!({"name": OTHER_BUCKET}));
            store["encryption_keys_file"] = json!("keys");
            store["trusted_proxies"] = json!(["127.0.0.1"]);
            store["limits"] = limits.clone();
            let path = dir.path().join(format!("n{node}.yaml"));
            files::write(&path, file.to_string());
            Process::of_config("store", &path).with_short_polls().spawned()
        };
        let nodes: Vec<Process> = (0..count).map(start).collect();
        let first = &nodes[0];
        let is_ready = |ports: &[u16; 3]| http::get(ports[2], "/readyz").is_some_and(|(status, _)| status == 200);
        until("all are ready", &[first], async || ports.iter().all(is_ready)).await;
        if count > 1 {
            until("the primary moves", &[first], async || answers(first, &["move-primary", "n3"], 0, "primary")).await;
            until("all are healthy", &[first], async || answers(first, &["nodes"], 0, "HEALTHY")).await;
        }
        Store { nodes, ports, _dir: dir }
    }

    fn client(&self, node: usize, user: &str) -> Client {
        let client = http::s3_client(&format!("http://127.0.0.1:{}", self.ports[node][1]), user, SECRET, None);
        http::without_retries(&client, TimeoutConfig::builder().operation_timeout(DEADLINE))
    }

    /// Returns the sum of the series that contain `text`, over all nodes.
    fn metric(&self, text: &str) -> usize {
        let pages: String = self.ports.iter().map(|ports| http::get(ports[2], "/metrics").unwrap().1).collect();
        let lines = pages.lines().filter(|line| !line.starts_with('#') && line.contains(text));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).reduce(|a, b| a + b).expect(text)
    }

    /// Sends the head of a request to the first node. Small buffers keep the kernel from hiding a slow client.
    async fn begin(&self, request: PresignedRequest, body_bytes: usize) -> BufReader<TcpStream> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_send_buffer_size(128 << 10).unwrap();
        socket.set_recv_buffer_size(128 << 10).unwrap();
        let mut stream = socket.connect(([127, 0, 0, 1], self.ports[0][1]).into()).await.unwrap();
        let (host, target) = request.uri().trim_start_matches("http://").split_once('/').unwrap();
        let mut head = format!("{} /{target} HTTP/1.1\r\nhost: {host}\r\n", request.method());
        head.extend(request.headers().map(|(name, value)| format!("{name}: {value}\r\n")));
        stream.write_all(format!("{head}content-length: {body_bytes}\r\n\r\n").as_bytes()).await.unwrap();
        BufReader::new(stream)
    }
}

/// Reads the head of a successful response, and returns its ETag.
async fn read_head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap().to_owned()
}

fn pattern(bytes: usize) -> Bytes {
    Bytes::from(Vec::from_iter(0..251u8).repeat(bytes / 251 + 1)).slice(..bytes)
}

async fn read(client: &Client, bucket: &str, key: &str) -> Bytes {
    client.get_object().bucket(bucket).key(key).send().await.unwrap().body.collect().await.unwrap().into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn large_uploads_through_a_follower_outlast_a_handover_and_the_death_of_the_next_primary() {
    let store = Store::start(4, json!({})).await;
    let (client, first, body) = (store.client(0, "demo"), &store.nodes[0], pattern(9 * MIB + 999));
    for is_killed in [false, true] {
        let mut uploads = Vec::new();
        for encryption in [None, Some(ServerSideEncryption::Aes256)] {
            let key = format!("{is_killed}-{}", encryption.is_some());
            let put = client.put_object().bucket(BUCKET).key(&key).set_server_side_encryption(encryption);
            let request = put.presigned(PresigningConfig::expires_in(Duration::from_mins(10)).unwrap()).await.unwrap();
            let mut upload = store.begin(request, body.len()).await;
            upload.write_all(&body[..8 * MIB]).await.unwrap();
            uploads.push((key, upload));
        }
        if is_killed {
            store.nodes[2].kill().await;
            until("its loss is noticed", &[first], async || answers(first, &["nodes"], 1, "n2 is down")).await;
        } else {
            until("the primary moves", &[first], async || answers(first, &["move-primary", "n2"], 0, "primary")).await;
        }
        for (key, mut upload) in uploads {
            upload.write_all(&body[8 * MIB..]).await.unwrap();
            read_head(&mut upload).await;
            assert!(read(&client, BUCKET, &key).await == body, "{key}");
        }
    }
    assert_eq!(client.list_object_versions().bucket(BUCKET).send().await.unwrap().versions().len(), 4);
}

/// Pauses 12 uploads and 12 downloads halfway, in a budget that has room for four whole uploads or eight downloads.
async fn paused_transfers_leave_their_memory_to_others(nodes: usize) {
    let store = Store::start(nodes, json!({"memory_bytes": "64Mi", "connections_per_address_max": 4})).await;
    let client = store.client(0, "demo");
    let valid = || PresigningConfig::expires_in(Duration::from_mins(10)).unwrap();
    // The primary carries the smaller bodies, and the client's node the larger ones.
    let bodies = [pattern(2 * MIB - 999), pattern(4 * MIB + 999)];
    let body = |number: usize| bodies[number % 2].clone();
    let encryption = |number: usize| (number % 4 >= 2).then_some(ServerSideEncryption::Aes256);
    let put = |key: String, number: usize| {
        client.put_object().bucket(BUCKET).key(key).set_server_side_encryption(encryption(number))
    };
    for number in 0..4 {
        put(format!("old{number}"), number).body(body(number).into()).send().await.unwrap();
    }
    let pause_at = MIB + MIB / 2;
    let begin = async |number: usize| {
        let key = format!("new{number}");
        let mut upload_id = None;
        let request = if number < 8 {
            put(key, number).presigned(valid()).await.unwrap()
        } else {
            let create = client.create_multipart_upload().bucket(BUCKET).key(&key);
            upload_id = create.set_server_side_encryption(encryption(number)).send().await.unwrap().upload_id;
            let part = client.upload_part().bucket(BUCKET).key(key).set_upload_id(upload_id.clone()).part_number(1);
            part.presigned(valid()).await.unwrap()
        };
        let mut upload = store.begin(request, body(number).len()).await;
        upload.write_all(&body(number)[..pause_at]).await.unwrap();
        let get = client.get_object().bucket(BUCKET).key(format!("old{}", number % 4));
        let mut download = store.begin(get.presigned(valid()).await.unwrap(), 0).await;
        read_head(&mut download).await;
        (number, upload, upload_id, download)
    };
    let paused = timeout(DEADLINE, join_all((0..12).map(begin))).await.expect("all transfers begin");

    put("fast".into(), 1).body(body(1).into()).send().await.unwrap();
    assert!(read(&client, BUCKET, "fast").await == body(1));

    for (number, mut upload, upload_id, mut download) in paused {
        let key = format!("new{number}");
        upload.write_all(&body(number)[pause_at..]).await.unwrap();
        let part = CompletedPart::builder().part_number(1).e_tag(read_head(&mut upload).await).build();
        if let Some(id) = upload_id {
            let complete = client.complete_multipart_upload().bucket(BUCKET).key(&key).upload_id(id);
            complete.multipart_upload(CompletedMultipartUpload::builder().parts(part).build()).send().await.unwrap();
        }
        assert!(read(&client, BUCKET, &key).await == body(number), "upload {number}");
        let mut downloaded = vec![0u8; body(number).len()];
        download.read_exact(&mut downloaded).await.unwrap();
        assert!(downloaded == body(number), "download {number}");
    }
    assert_eq!((store.metric("stalled_connections_closed"), store.metric("memory_refusals")), (0, 0));
    until("all memory is released", &[&store.nodes[0]], async || store.metric("memory_reserved_bytes") == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_transfers_from_one_proxy_block_nobody_and_stay_open() {
    paused_transfers_leave_their_memory_to_others(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn slow_transfers_through_a_follower_block_nobody_and_stay_open() {
    paused_transfers_leave_their_memory_to_others(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn rate_limits_count_the_requests_of_all_nodes_and_change_without_a_restart() {
    let limit = |name: &str| json!([{"name": name, "requests_per_second": 2, "bytes_per_second": "2Mi"}]);
    let store = Store::start(4, json!({"users": limit("other"), "buckets": limit(OTHER_BUCKET)})).await;
    let admitted = async |user: &str, bucket: &str| {
        let clients = [0, 1, 2, 3].map(|node| store.client(node, user));
        let requests =
            clients.iter().cycle().take(24).map(|client| client.get_bucket_versioning().bucket(bucket).send());
        let errors: Vec<_> = join_all(requests).await.into_iter().filter_map(Result::err).collect();
        assert!(errors.iter().all(|error| error.code() == Some("SlowDown")), "{errors:?}");
        24 - errors.len()
    };
    let exceed = async |user: &str, bucket: &str, label: &str| {
        // Without a limit, these bodies would not pass through the primary.
        let (body, begun) = (pattern(4 * MIB + 1), Instant::now());
        store.client(0, user).put_object().bucket(bucket).key("key").body(body.clone().into()).send().await.unwrap();
        assert!(read(&store.client(1, user), bucket, "key").await == body);
        assert!(begun.elapsed() >= Duration::from_secs(3), "8 MiB take 4 s, less the burst");

        let begun = Instant::now();
        let count = admitted(user, bucket).await;
        assert!(count > 0 && count as f64 <= 2.0 + 2.0 * begun.elapsed().as_secs_f64(), "{count}");
        assert_eq!(store.metric(label), 24 - count);
    };
    tokio::join!(exceed("other", BUCKET, "\"user_requests\""), exceed("demo", OTHER_BUCKET, "\"bucket_requests\""));
    assert_eq!(admitted("demo", BUCKET).await, 24);

    let primary = &store.nodes[3];
    primary.edit("n3.yaml", r#""name":"other""#, r#""name":"nobody""#);
    until("the limit is lifted", &[primary], async || admitted("other", BUCKET).await == 24).await;
}

#[test]
fn an_invalid_rate_limit_is_refused_at_its_key() {
    for (users, key) in [
        (json!([{"name": "ann", "requests_per_second": 0}]), "[0].requests_per_second"),
        (json!([{"name": "ann", "bytes_per_second": "1Ki"}]), "[0].bytes_per_second"),
        (json!([{"name": "team-*"}]), "[0].name"),
        (json!([{"name": "*"}, {"name": "*"}]), "[1].name"),
    ] {
        let file = json!({"store": {"drives": ["d0"], "limits": {"users": users}}});
        let problems = isthmus_config::site_text(Path::new("site.yaml"), &file.to_string()).unwrap_err();
        assert_eq!(problems[0].key, format!("store.limits.users{key}"));
    }
    let file = json!({"store": {"drives": ["d0"], "limits": {"buckets": [{"name": "*"}, {"name": "Team_0"}]}}});
    let problems = isthmus_config::site_text(Path::new("site.yaml"), &file.to_string()).unwrap_err();
    assert_eq!(problems[0].key, "store.limits.buckets[1].name");
}
