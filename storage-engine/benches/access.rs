//! Benchmarks the per-request overhead of authentication, authorization and response headers.
//!
//! Run `cargo bench -p storage-engine --bench access`. One client repeats a HEAD request for a small object in four
//! setups: anonymous, as a user without policies, as a user with 20 policies of 5 statements in a bucket with a policy,
//! and the last again with audit logging. It prints the CPU time of the whole process, including the client, and
//! asserts nothing.
mod presign;

use presign::{SECRET, presigned};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::{DocumentKind, NewObject, Versioning};
use storage_services::config::{PolicySettings, Settings, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const REQUESTS: u32 = 50_000;
const POLICIES: usize = 20;

/// Policies of which the last statement of the last one allows the request.
fn policies() -> Vec<PolicySettings> {
    let statement = |policy: usize, n: usize| -> Value {
        let is_last = (policy, n) == (POLICIES - 1, 4);
        let bucket = if is_last { "judged".to_owned() } else { format!("team-{policy}-{n}") };
        json!({"Effect": "Allow", "Action": ["s3:Get*", "s3:PutObject"], "Resource": format!("arn:aws:s3:::{bucket}/*"),
            "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}})
    };
    let document = |policy| json!({"Version": "2012-10-17", "Statement": (0..5).map(|n| statement(policy, n)).collect::<Vec<_>>()});
    (0..POLICIES).map(|n| PolicySettings { name: format!("policy-{n}"), document: document(n) }).collect()
}

/// Processor time of this process so far.
fn processor_time() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").expect("Linux says it");
    let after_name = stat.rsplit(") ").next().expect("it has a name");
    let ticks = after_name.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().expect("a number"));
    Duration::from_millis(ticks.sum::<u64>() * 10)
}

async fn measure(name: &str, host: &str, user: Option<&str>, path: &str) {
    let unsigned = || format!("HEAD {path} HTTP/1.1\r\nhost: {host}\r\n\r\n");
    let request = user.map_or_else(unsigned, |user| presigned("HEAD", user, host, path, 0));
    let mut stream = TcpStream::connect(host).await.expect("the store listens");
    let mut answer = vec![0; 4096];
    let (mut begun, warm_up) = (processor_time(), REQUESTS / 10);
    for n in 0..REQUESTS + warm_up {
        if n == warm_up {
            begun = processor_time();
        }
        stream.write_all(request.as_bytes()).await.expect("send it");
        let read = stream.read(&mut answer).await.expect("read the answer");
        assert!(answer[..read].starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&answer[..read]));
    }
    let each = (processor_time() - begun) / REQUESTS;
    println!("{name}: {:.1} µs of processor time a request", each.as_secs_f64() * 1e6);
}

fn settings(dir: &Path) -> Settings {
    let secret = dir.join("secret");
    fs::write(&secret, SECRET).expect("write the secret");
    let drives: Vec<_> = (0..4).map(|n| dir.join(n.to_string())).collect();
    drives.iter().for_each(|drive| fs::create_dir(drive).expect("make a drive"));
    let policies = policies();
    let judged = User {
        policies: Some(policies.iter().map(|policy| policy.name.clone()).collect()),
        ..User::with_key("judged", secret.clone())
    };
    let users = vec![User::with_key("everything", secret), judged];
    Settings { users, policies, ..Settings::new(drives, ([127, 0, 0, 1], 0).into()) }
}

#[tokio::main]
async fn main() {
    with_store(false).await;
    with_store(true).await;
}

async fn with_store(is_audited: bool) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("make a directory");
    let audit_dir = is_audited.then(|| dir.path().join("audit"));
    let settings = Settings { audit_dir, ..settings(dir.path()) };
    let node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("bench")).await;
    let mut node = node.expect("it opens");
    node.bind().await.expect("a free port");
    let (host, objects) = (node.s3_addr().expect("it is bound").to_string(), node.objects());
    let stop = CancellationToken::new();
    let store = tokio::spawn(node.run(stop.clone()));
    for bucket in ["public", "open", "judged"] {
        objects.buckets.create_bucket(bucket, Versioning::Enabled).await.expect("four drives answer");
        let body = Box::pin(futures::stream::iter([Ok(vec![1; 4096].into())]));
        objects.operations.put(bucket, "k", NewObject::default(), body).await.expect("four drives answer");
    }
    let statement =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::judged/secret/*"});
    let policy = json!({"Version": "2012-10-17", "Statement": statement}).to_string();
    objects
        .buckets
        .set_bucket_document("judged", DocumentKind::Policy, Some(policy))
        .await
        .expect("four drives answer");
    let everybody =
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::public/*"});
    let policy = json!({"Version": "2012-10-17", "Statement": everybody}).to_string();
    objects
        .buckets
        .set_bucket_document("public", DocumentKind::Policy, Some(policy))
        .await
        .expect("four drives answer");
    if is_audited {
        measure("20 policies of 5 statements, audited", &host, Some("judged"), "/judged/k").await;
    } else {
        measure("no signature", &host, None, "/public/k").await;
        measure("user without policies", &host, Some("everything"), "/open/k").await;
        measure("20 policies of 5 statements", &host, Some("judged"), "/judged/k").await;
    }
    stop.cancel();
    store.await.expect("it does not panic").expect("it was bound");
}
