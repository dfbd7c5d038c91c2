//! Fixtures for peer protocol tests: a listening site, certificates, a receiver, a relay and request bodies.
use crate::KnownPeer;
use crate::client::{Connection, Dial, Error, PeerClient, Target};
use crate::server::{Counters, Server, Settings};
use crate::{Ack, HeldAsk, Incoming, Outgoing, Receiver};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use isthmus_link::{Reason, Why};
use isthmus_support::certificate;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_core::identity::{Identity, IdentityFiles};
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use storage_protocol::early::Held;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub const EPOCH: u64 = 17;
pub const TRUST: &str = "test.example";

/// Waits for `fact`, with a deadline that no healthy run comes near.
pub async fn within<T>(fact: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_mins(1), fact).await.expect("the fact within a minute")
}

/// Site `ams` listens. Its peers are site `fra`, named `frankfurt`, under the same CA, and site `nyc`, named `york`,
/// under another.
pub struct Rig {
    pub certificates: tempfile::TempDir,
    pub endpoint: String,
    pub server: Arc<Server>,
    pub counters: Arc<Counters>,
    /// The listener's identity.
    pub identity: Arc<Identity>,
    /// Whether the listener's site has found that `fra` runs a release that is too old.
    pub is_peer_old: Arc<AtomicBool>,
    /// Whether the listener announces segments and deltas to new connections.
    pub takes_extensions: Arc<AtomicBool>,
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
    pub client_tasks: TaskTracker,
}

struct Script<F> {
    receive: F,
    is_peer_old: Arc<AtomicBool>,
    takes_extensions: Arc<AtomicBool>,
}

#[async_trait::async_trait]
impl<F: Fn(Incoming) -> BoxFuture<'static, Ack> + Send + Sync + 'static> Receiver for Script<F> {
    async fn receive(&self, incoming: Incoming) -> Ack {
        assert_eq!((incoming.site.as_str(), incoming.peer.as_str()), ("fra", "frankfurt"));
        (self.receive)(incoming).await
    }
    fn has_old_release(&self, peer: &str) -> bool {
        peer == "frankfurt" && self.is_peer_old.load(Ordering::Relaxed)
    }
    fn takes_segments(&self) -> bool {
        self.takes_extensions.load(Ordering::Relaxed)
    }
    fn takes_deltas(&self) -> bool {
        self.takes_extensions.load(Ordering::Relaxed)
    }
    async fn held_segments(&self, _: &str, _: &str, ask: HeldAsk) -> Result<Held, Why> {
        Ok(ask.retain.into_iter().flatten().map(|id| (id, vec![0, 2])).collect())
    }
    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        if (site, link) == ("fra", "rule/bucket") { EPOCH } else { 0 }
    }
}

impl Rig {
    pub async fn new<F: Fn(Incoming) -> BoxFuture<'static, Ack> + Send + Sync + 'static>(receive: F) -> Rig {
        Rig::with(Settings::default(), receive).await
    }

    pub async fn with<F: Fn(Incoming) -> BoxFuture<'static, Ack> + Send + Sync + 'static>(
        settings: Settings,
        receive: F,
    ) -> Rig {
        let certificates = tempfile::tempdir().unwrap();
        let hosts: &[&str] = &["localhost", "127.0.0.1"];
        certificate::make(certificates.path(), TRUST, &[("ams", hosts), ("fra", hosts), ("lon", hosts)]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let (fra, nyc) = (certificate::spiffe_id(TRUST, "fra"), certificate::spiffe_id(TRUST, "nyc"));
        let ours = certificates.path().join("ams/ca.crt");
        let theirs = certificates.path().join("nyc-ca.crt");
        let resolve = move |uri: &str| match uri {
            uri if uri == fra => {
                Some(KnownPeer { site: "fra".into(), peer: "frankfurt".into(), authority: ours.clone().into() })
            }
            uri if uri == nyc => {
                Some(KnownPeer { site: "nyc".into(), peer: "york".into(), authority: theirs.clone().into() })
            }
            _ => None,
        };
        let identity = Identity::load(IdentityFiles::in_folder(&certificates.path().join("ams"))).await.unwrap();
        let identity = Arc::new(identity);
        let counters = Arc::new(Counters::default());
        let is_peer_old = Arc::new(AtomicBool::new(false));
        let takes_extensions = Arc::new(AtomicBool::new(false));
        let server = Server {
            site: "ams".into(),
            identity: identity.clone(),
            resolver: Arc::new(resolve),
            receiver: Arc::new(Script {
                receive,
                is_peer_old: is_peer_old.clone(),
                takes_extensions: takes_extensions.clone(),
            }),
            clock: Arc::new(SystemClock),
            settings,
            counters: counters.clone(),
            reception: None,
        };
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let server = Arc::new(server);
        tasks.spawn(server.clone().run(listener, tasks.clone(), stop.clone()));
        Rig {
            certificates,
            endpoint,
            server,
            counters,
            identity,
            is_peer_old,
            takes_extensions,
            stop,
            tasks,
            client_tasks: TaskTracker::new(),
        }
    }

    /// An identity with this URI, signed by `ca`, that trusts the listener.
    pub async fn signed(&self, ca: &certificate::Authority, site: &str, uri: &str) -> Identity {
        let folder = self.certificates.path().join(format!("signed-{site}"));
        std::fs::create_dir_all(&folder).unwrap();
        let (certificate, key) = certificate::issue(ca, site, &["127.0.0.1"], &[uri]).unwrap();
        std::fs::write(folder.join("tls.crt"), certificate).unwrap();
        std::fs::write(folder.join("tls.key"), key).unwrap();
        std::fs::copy(self.certificates.path().join("ca.crt"), folder.join("ca.crt")).unwrap();
        Identity::load(IdentityFiles::in_folder(&folder)).await.unwrap()
    }

    pub async fn identity(&self, site: &str) -> Identity {
        Identity::load(IdentityFiles::in_folder(&self.certificates.path().join(site))).await.unwrap()
    }

    pub fn target(&self) -> Target {
        Target {
            endpoint: self.endpoint.clone(),
            server_name: "127.0.0.1".into(),
            identities: vec![certificate::spiffe_id(TRUST, "ams")],
            site: "fra".into(),
            peer_site: "ams".into(),
            instance: None,
        }
    }

    pub async fn try_connect(&self, target: &Target, identity: &Identity) -> Result<Connection, Error> {
        within(PeerClient.dial(target, identity, &self.client_tasks)).await.map_err(|failed| failed.error)
    }

    pub async fn connect(&self) -> Connection {
        self.try_connect(&self.target(), &self.identity("fra").await).await.unwrap()
    }

    /// Connects through a relay; aborting the returned task cuts the connection.
    pub async fn connect_through_relay(&self) -> (Connection, JoinHandle<()>) {
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target { endpoint: relay.local_addr().unwrap().to_string(), ..self.target() };
        let to = self.endpoint.clone();
        let task = tokio::spawn(async move {
            let (mut near, _) = relay.accept().await.unwrap();
            let mut far = TcpStream::connect(to).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
        });
        (self.try_connect(&target, &self.identity("fra").await).await.unwrap(), task)
    }
}

/// Reads the body and answers `Applied` only if it is the pattern, with the size that the record gives.
pub async fn drain(incoming: Incoming) -> Ack {
    let Some(mut body) = incoming.body else { return Ack::NeedsBody };
    let size = incoming.version.birth.expect("the tests send born versions").size_bytes;
    let mut read = 0;
    while let Some(chunk) = body.next().await {
        match chunk {
            Ok(chunk) if chunk == pattern_from(read, chunk.len()) => read += chunk.len(),
            Ok(_) => return refused(format!("other bytes behind {read}")),
            Err(err) => return Ack::Retry { after_ms: 1, why: Why::new(Reason::Digest, err.to_string()) },
        }
    }
    if read as u64 == size { Ack::Applied } else { refused(format!("{read} bytes of {size}")) }
}

fn refused(said: String) -> Ack {
    Ack::Refused(Why::new(Reason::Rejected, said))
}

pub fn accept_all() -> impl Fn(Incoming) -> BoxFuture<'static, Ack> + Send + Sync + 'static {
    |incoming| Box::pin(drain(incoming))
}

/// Returns a part of the pattern. It changes from position to position, so that swapped frames are noticed.
fn pattern_from(start: usize, size: usize) -> Bytes {
    static PERIOD: LazyLock<Vec<u8>> =
        LazyLock::new(|| (0..251 * 256).map(|at: usize| (at / 251 + at) as u8).collect());
    let start = start % PERIOD.len();
    Bytes::from(PERIOD.repeat((start + size).div_ceil(PERIOD.len()))).slice(start..start + size)
}

pub fn pattern(size: usize) -> Bytes {
    pattern_from(0, size)
}

/// A version of `size` bytes of the pattern, with its body in pieces of 100,000.
pub fn object(key: &str, size: usize) -> Outgoing {
    let bytes = pattern(size);
    let mut outgoing = outgoing(key, bytes.clone());
    let pieces: Vec<_> = bytes.chunks(100_000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
    outgoing.body = Some(futures::stream::iter(pieces).boxed());
    outgoing
}

/// A version whose body stops after `after` bytes and never ends.
pub fn stalled(key: &str, size: usize, after: usize) -> Outgoing {
    let mut outgoing = object(key, size);
    // Slightly more than `after`, since a frame is sent only when it is full.
    let first = futures::stream::iter([Ok(pattern(after + 512 * 1024))]);
    outgoing.body = Some(first.chain(futures::stream::pending()).boxed());
    outgoing
}

/// A version with these bytes, in one piece.
pub fn outgoing(key: &str, bytes: Bytes) -> Outgoing {
    let id = VersionId::from_bytes([1; 16]);
    let mut version = Version::blank(key, id);
    version.birth = Some(Birth {
        size_bytes: bytes.len() as u64,
        ..Birth::blank(
            Order { hlc: Hlc::from_millis(1), origin: Origin::new("fra"), version_id: id },
            VersionKind::Object,
        )
    });
    Outgoing {
        link: "rule/bucket".into(),
        epoch: 1,
        may_send: Arc::new(|| true),
        bucket: "logs".into(),
        version,
        body: Some(futures::stream::iter([Ok(bytes)]).boxed()),
        portion: Default::default(),
        traceparent: None,
        relayed: false,
        extension: None,
        on_sent: None,
    }
}
