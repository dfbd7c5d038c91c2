//! Tests the client of the store's private API: reconnection, authentication and loss of quorum.
use super::line::Target;
use super::*;
use crate::Interest;
use crate::fixture::{BUCKET, body, drives, within};
use isthmus_support::certificate;
use std::assert_matches;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use storage_api::serve;
use storage_core::clock::SystemClock;
use storage_core::identity::IdentityFiles;
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::{NewObject, Objects, Versioning};
use storage_services::config::Settings;
use storage_test_support::memory::MemoryDrive;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

const TRUST: &str = "test.example";

/// A store that serves its private API to the replicator of site `here`.
pub struct Served {
    certificates: tempfile::TempDir,
    drives: Vec<Arc<dyn Drive>>,
    /// Bound but not listening. It keeps other tests from getting the port while the store is down.
    port: TcpSocket,
    pub addr: SocketAddr,
    pub objects: Objects,
    pub node_metrics: Arc<storage_core::metrics::Metrics>,
    stop: CancellationToken,
    running: JoinHandle<std::io::Result<()>>,
    tasks: TaskTracker,
}

impl Served {
    pub async fn start() -> Served {
        Self::with(drives()).await
    }

    async fn with(drives: Vec<Arc<dyn Drive>>) -> Served {
        let certificates = tempfile::tempdir().unwrap();
        let hosts: &[&str] = &["localhost", "127.0.0.1"];
        certificate::make(certificates.path(), TRUST, &[("here", hosts), ("there", hosts)]).unwrap();
        let port = TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let served = Self::over(certificates, drives, port).await;
        served.objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.unwrap();
        served
    }

    async fn over(certificates: tempfile::TempDir, drives: Vec<Arc<dyn Drive>>, port: TcpSocket) -> Served {
        let settings = Settings::new(Vec::new(), ([127, 0, 0, 1], 0).into());
        let (clock, origin) = (Arc::new(SystemClock), Origin::new("here"));
        let mut node = StoreNode::over(drives.clone(), 2, &settings, BTreeMap::new(), clock, origin);
        let files = IdentityFiles::in_folder(&certificates.path().join("here/store"));
        let clients = vec![certificate::spiffe_id(TRUST, "here")];
        node.serve_api(&serve::ApiSettings { listen: port.local_addr().unwrap(), files, clients }).await.unwrap();
        node.bind().await.unwrap();
        let (addr, objects, node_metrics) = (node.api_addr().unwrap(), node.objects(), node.metrics());
        let stop = CancellationToken::new();
        let running = tokio::spawn(node.run(stop.clone()));
        Served { certificates, drives, port, addr, objects, node_metrics, stop, running, tasks: TaskTracker::new() }
    }

    /// Stops as a killed process would; returns what is needed to start it again on the same port and drives.
    async fn die(self) -> (tempfile::TempDir, Vec<Arc<dyn Drive>>, TcpSocket) {
        self.running.abort();
        let _ = self.running.await;
        (self.certificates, self.drives, self.port)
    }

    /// Returns the store's address, and the certificate in `folder`.
    async fn target(&self, folder: &str) -> (Target, Arc<Identity>) {
        let files = IdentityFiles::in_folder(&self.certificates.path().join(folder));
        let target = Target {
            endpoint: self.addr.to_string(),
            server_name: "localhost".into(),
            identity: certificate::store_id(TRUST, "here"),
            origin: "here".into(),
        };
        (target, Arc::new(Identity::load(files).await.unwrap()))
    }

    /// Connects to the store with the certificate in `folder`.
    async fn dial(&self, folder: &str, change: impl FnOnce(&mut Target)) -> Arc<NetworkStore> {
        let (mut target, identity) = self.target(folder).await;
        change(&mut target);
        Arc::new(NetworkStore::start(target, identity, &self.tasks, self.stop.child_token()))
    }

    pub async fn connect(&self) -> Arc<NetworkStore> {
        let store = self.dial("here", |_| {}).await;
        within(store.bucket(BUCKET)).await.unwrap();
        store
    }
}

/// Why there is no connection, after at least one attempt.
async fn trouble(store: &NetworkStore) -> String {
    let has_failed = |line: &Line| matches!(line, Line::Down(why) if why != "not connected yet");
    within(store.line.clone().wait_for(has_failed)).await.unwrap();
    store.trouble().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_tail_goes_on_where_it_was_when_the_store_comes_back() {
    let served = Served::start().await;
    let store = served.dial("here", |_| {}).await;
    let put = async |served: &Served, key: &str| {
        served.objects.operations.put(BUCKET, key, NewObject::default(), body(b"bytes")).await.unwrap().version
    };
    let first = put(&served, "first").await;
    let batch = within(store.changes(BUCKET, None, 10)).await.unwrap();
    assert_eq!(batch.events[0].version, first);
    let tail = {
        let (store, cursor) = (store.clone(), batch.cursor.clone());
        tokio::spawn(async move { store.changes(BUCKET, Some(&cursor), 10).await })
    };
    let tasks = served.tasks.clone();
    let (certificates, drives, port) = served.die().await;
    trouble(&store).await;
    assert_matches!(store.backlog(BUCKET, None, &Interest::default()).await, Err(Error::Unavailable(why)) if why.to_string().contains("127.0.0.1"));
    let served = Served::over(certificates, drives, port).await;
    let second = put(&served, "second").await;
    let mut batch = within(tail).await.unwrap().unwrap();
    // If a drive was behind when the store died, the first version may come once more, but none is left out.
    while batch.events.iter().all(|e| e.version != second) {
        assert!(batch.events.iter().all(|e| e.version == first), "{:?}", batch.events);
        batch = within(store.changes(BUCKET, Some(&batch.cursor), 10)).await.unwrap();
    }
    assert_eq!(store.trouble(), None);
    drop(tasks);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_but_the_named_replicator_may_ask() {
    let served = Served::start().await;
    for stranger in ["there", "here/store", "there/store"] {
        let store = served.dial(stranger, |_| {}).await;
        trouble(&store).await;
        assert_matches!(store.bucket(BUCKET).await, Err(Error::Unavailable(_)), "{stranger}");
    }
    let counted = || served.node_metrics.snapshot().callers_refused["unknown_client"];
    assert!(counted() >= 3, "{}", counted());
    within(served.connect()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_is_not_ours_is_not_asked() {
    let served = Served::start().await;
    let other = served.dial("here", |t| t.identity = certificate::store_id(TRUST, "there")).await;
    assert!(trouble(&other).await.contains("issued for spiffe://test.example/site/here/store"));
    assert!(other.has_tls_failed());
    let other = served.dial("here", |t| t.origin = "there".into()).await;
    let why = trouble(&other).await;
    assert!(why.contains("the store belongs to site here"), "{why}");
    assert!(!other.has_tls_failed());
    let other = served.dial("here", |t| t.server_name = "elsewhere.example".into()).await;
    assert!(trouble(&other).await.contains("TLS"));
    assert!(other.has_tls_failed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_told_and_counted_by_what_was_asked() {
    let memory: Vec<_> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
    let served = Served::with(memory.iter().map(|d| d.clone() as Arc<dyn Drive>).collect()).await;
    let store = served.connect().await;
    let version =
        served.objects.operations.put(BUCKET, "key", NewObject::default(), body(b"bytes")).await.unwrap().version;
    let lost = || {
        let seen = served.node_metrics.snapshot();
        (seen.reads_without_quorum, seen.writes_without_quorum)
    };
    assert_eq!(lost(), (0, 0));
    memory[..3].iter().for_each(|drive| drive.set_offline(true));
    let read = within(store.stat(BUCKET, "other", version.id)).await;
    assert_matches!(read, Err(Error::Unavailable(_)));
    assert_eq!(lost(), (1, 0));
    let written = within(store.apply_version(BUCKET, version, Some(body(b"bytes")), None)).await;
    assert_matches!(written, Err(Error::Unavailable(_)));
    assert_eq!(lost(), (1, 1));
}

/// Serves one connection as a store that answers Hello, and refuses everything else with the `refusal` for its path.
async fn serve_refusing(
    listener: TcpListener,
    identity: Identity,
    refusal: impl Fn(&str) -> &'static str + Copy + Send + Sync + 'static,
) {
    let tcp = listener.accept().await.unwrap().0;
    let tls = tokio_rustls::TlsAcceptor::from(identity.configs().server).accept(tcp).await.unwrap();
    let service = hyper::service::service_fn(move |request: hyper::Request<hyper::body::Incoming>| async move {
        let is_hello = request.uri().path() == "/v1/Hello";
        let refusal = refusal(request.uri().path());
        request.into_body().collect().await.unwrap();

        let (status, message) = if is_hello {
            (200, ApiReply::from(ApiAnswer::Hello { protocol: 1, origin: Origin::new("here") }).to_bytes())
        } else {
            (400, storage_api::message::error_to_bytes(&Error::Invalid(refusal.into())))
        };
        hyper::Response::builder()
            .status(status)
            .body(http_body_util::Full::new(storage_api::framing::framed(&message)))
    });
    let builder = hyper::server::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
    _ = builder.serve_connection(hyper_util::rt::TokioIo::new(tls), service).await;
}

#[tokio::test]
async fn a_store_before_0_4_0_is_refused() {
    let served = Served::start().await;
    let of_0_3_0 = "recovery: unknown variant `removal`, expected one of `history`, `entry` at line 1 column 10";
    let of_0_2_0 = "POST /v1/recovery is no operation of this store; it speaks version 1";
    for refusal in [of_0_3_0, of_0_2_0] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let files = IdentityFiles::in_folder(&served.certificates.path().join("here/store"));
        let serving = tokio::spawn(serve_refusing(listener, Identity::load(files).await.unwrap(), move |_| refusal));

        let store = served.dial("here", |target| target.endpoint = endpoint).await;

        let why = trouble(&store).await;
        assert!(why.contains("refuses the store") && why.contains("upgrade it to 0.4.0 first"), "{why}");
        serving.abort();
    }
}

#[tokio::test]
async fn a_store_of_0_4_0_is_used_without_segments() {
    let served = Served::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let files = IdentityFiles::in_folder(&served.certificates.path().join("here/store"));
    let serving = tokio::spawn(serve_refusing(listener, Identity::load(files).await.unwrap(), |path| match path {
        "/v1/recovery" => "recovery: invalid type: null",
        _ => "POST /v1/HeldSegments is no operation of this store; it speaks version 1",
    }));

    let store = served.dial("here", |target| target.endpoint = endpoint).await;
    let mut line = store.line.clone();
    within(line.wait_for(|line| matches!(line, Line::Up { .. }))).await.unwrap();

    assert!(!store.takes_segments());
    assert!(crate::is_unknown_operation(&store.open_writes(Default::default()).await.unwrap_err()));
    serving.abort();
}

#[tokio::test]
async fn a_store_refuses_only_a_replicator_that_names_a_release_before_0_4_0() {
    use crate::commands::CommandQueue;
    use storage_s3::admin::relay::Reply;
    let served = Served::start().await;
    for (status, body, is_refused) in [
        (200, r#"{"release":"0.3.0+a5ebdd65","peers":{}}"#, true),
        (200, r#"{"release":"0.4.0+f4218507","peers":{}}"#, false),
        (503, r#"{"message":"this replicator is standing by"}"#, false),
    ] {
        let store = served.connect().await;
        let command = within(store.next_command("first")).await.unwrap().unwrap();
        assert_eq!((command.method.as_str(), command.path_and_query.as_str()), ("GET", "/software"));
        store.send_reply(&command.id, Reply { status, body: body.into() }).await.unwrap();

        let refusal = store.health().await.err().map(|error| error.to_string());
        assert_eq!(
            refusal.as_ref().map(|why| why.contains("upgrade it to 0.4.0 first")),
            is_refused.then_some(true),
            "{refusal:?}"
        );
    }
}

#[tokio::test]
async fn renewing_a_connection_fails_if_the_store_has_restarted_meanwhile() {
    let served = Served::start().await;
    let ((target, identity), tasks) = (served.target("here").await, TaskTracker::new());
    let dial = |replaced| line::dial(replaced, &target, &identity, &tasks);
    let (first, _) = dial(None).await.unwrap();
    let (second, _) = dial(Some(first)).await.unwrap();
    let (certificates, drives, port) = served.die().await;
    let _restarted = Served::over(certificates, drives, port).await;
    assert!(dial(Some(second)).await.is_err());
    assert!(dial(None).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_is_staged_over_the_network_appears_whole_and_keeps_its_legal_hold() {
    use publication::{Poll, Slot, Stage, Ticket};
    let served = Served::start().await;
    let (store, objects) = (served.connect().await, &served.objects);
    for name in ["source", "replica"] {
        objects.buckets.create_locked_bucket(name).await.unwrap();
    }
    let written = objects.operations.put("source", "k", NewObject::default(), body(b"bytes")).await.unwrap().version;
    objects.operations.set_hold("source", "k", None, true, None).await.unwrap();
    let held = objects.reader.stat("source", "k", written.id).await.unwrap().unwrap();
    let stage = |number: u64, version: &Version| {
        let slot = Slot { number, ends_batch: number == 1, ..Slot::default() };
        let (ticket, version) = (Ticket { link: String::new(), epoch: 0, slot }, Box::new(version.clone()));
        Stage::new(ticket, "replica".into(), version)
    };
    assert_eq!(store.stage_replica(stage(0, &written), None).await.unwrap(), Applied::NeedsBody);
    store.stage_replica(stage(0, &written), Some(body(b"bytes"))).await.unwrap();
    assert!(matches!(objects.reader.open("replica", "k", None).await, Err(Error::NoSuchKey)));
    store.stage_replica(stage(1, &held), Some(body(b"bytes"))).await.unwrap();
    let poll = Poll { bucket: "replica".into(), ..Poll::default() };
    within(async { while store.poll_publication(poll.clone()).await.unwrap().unwrap().0.published < 2 {} }).await;
    let opened = objects.reader.open("replica", "k", None).await.unwrap();
    assert_eq!(opened.read(0..5).try_collect::<Vec<_>>().await.unwrap().concat(), b"bytes");
    let deleted = objects.operations.delete("replica", "k", Some(written.id), Default::default(), true).await;
    assert_matches!(deleted, Err(Error::Guarded(_)));
}
