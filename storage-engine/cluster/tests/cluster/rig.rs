//! [`Cluster`]: by default, four nodes with two drives each. Every connection between two nodes passes a relay that can fall silent.
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use storage_api::serve::ApiSettings;
use storage_cluster::admin::{self, Command, CommandError};
use storage_cluster::{ClusterHandle, ClusterNode, ClusterSettings, Member, PROTOCOLS, PoolSettings, Protocols};
use storage_core::clock::{Clock, SystemClock};
use storage_core::identity::IdentityFiles;
use storage_model::version::Origin;
use storage_node::{OpenOptions, Standby, StoreNode};
use storage_object::Objects;
use storage_object::cluster::{ClusterReport, NodeRole};
use storage_services::config::{BucketSettings, RateLimits, Settings, User};
use storage_test_support::s3::{ACCESS_KEY, Answer, Call, PLAIN_KEY, SECRET_KEY};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinHandle;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

pub const NODES: usize = 4;
/// The most nodes that a test has in all pools.
const NODES_MAX: usize = 12;
pub const DEADLINE: Duration = Duration::from_mins(1);
/// Limits the clusters that run at once, because starved nodes hold elections.
static CLUSTERS: Semaphore = Semaphore::const_new(3);

/// What a node starts with.
#[derive(Clone)]
pub struct Configuration {
    pub store: Settings,
    pub cluster: ClusterSettings,
    pub files: IdentityFiles,
    pub protocols: Protocols,
    pub clock_ahead_millis: u64,
    pub rate_limits: RateLimits,
}

struct Ahead(AtomicU64);

impl Clock for Ahead {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + self.0.load(Ordering::Relaxed)
    }
}

struct Running {
    runtime: Runtime,
    clock: Arc<Ahead>,
    handle: ClusterHandle,
    s3: SocketAddr,
    stop: CancellationToken,
    task: JoinHandle<std::io::Result<()>>,
}

#[derive(Default)]
struct Network {
    ports: [Option<SocketAddr>; NODES_MAX],
    /// The nodes on one side of a partition.
    apart: Vec<usize>,
    /// The bytes that each node has sent to and received from the others.
    traffic: Arc<[AtomicUsize; NODES_MAX]>,
    /// The connections that the nodes have opened.
    connections: AtomicUsize,
}

pub struct Cluster {
    pub dir: TempDir,
    pub configurations: Vec<Configuration>,
    running: [Option<Running>; NODES_MAX],
    network: watch::Sender<Network>,
    /// The relays have their own thread. On the test's, signing a large body would silence the network and cause an election.
    relays: Option<Runtime>,
    _turn: SemaphorePermit<'static>,
}

async fn relay(listener: TcpListener, from: usize, to: usize, network: watch::Receiver<Network>) {
    while let Ok((near, _)) = listener.accept().await {
        network.borrow().connections.fetch_add(1, Ordering::Relaxed);
        let mut network = network.clone();
        tokio::spawn(async move {
            let port = network.borrow().ports[to];
            let far = TcpStream::connect(port?).await.ok()?;
            near.set_nodelay(true).and(far.set_nodelay(true)).ok()?;
            let traffic = network.borrow().traffic.clone();
            let count =
                |bytes: &[u8]| _ = [from, to].map(|node| traffic[node].fetch_add(bytes.len(), Ordering::Relaxed));
            let (mut near, mut far) = (InspectReader::new(near, count), InspectReader::new(far, count));
            let mut copy = std::pin::pin!(tokio::io::copy_bidirectional(&mut near, &mut far));
            let is_cut = |network: &Network| network.apart.contains(&from) != network.apart.contains(&to);
            loop {
                drop(network.wait_for(|network| !is_cut(network)).await.ok()?);
                tokio::select! {
                    biased;
                    _ = network.changed() => {}
                    _ = &mut copy => return Some(()),
                }
            }
        });
    }
}

/// Writes the certificates of a store and of its replicator to directories of these names.
fn issue_certificates(dir: &Path) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    for holder in ["store", "replicator"] {
        let (mut params, key) = (CertificateParams::new(Vec::new()).unwrap(), KeyPair::generate().unwrap());
        params.subject_alt_names.push(SanType::URI(format!("spiffe://test/{holder}").try_into().unwrap()));
        std::fs::create_dir(dir.join(holder)).unwrap();
        let certificate = params.signed_by(&key, &ca).unwrap().pem();
        for (name, text) in [("ca.crt", ca.pem()), ("tls.crt", certificate), ("tls.key", key.serialize_pem())] {
            std::fs::write(dir.join(holder).join(name), text).unwrap();
        }
    }
}

/// Returns content that depends on the key. The shards of a key that begins with `large` are files.
pub fn content(key: &str) -> Vec<u8> {
    key.repeat(if key.starts_with("large") { 4_300_000 } else { 3_000 } / key.len()).into_bytes()
}

pub async fn send(s3: SocketAddr, request: &[u8]) -> Answer {
    let mut stream = TcpStream::connect(s3).await.unwrap();
    let mut bytes = Vec::new();
    let exchange = async {
        // The node may answer and close before it has read everything.
        drop(stream.write_all(request).await);
        drop(stream.read_to_end(&mut bytes).await);
    };
    tokio::time::timeout(DEADLINE, exchange).await.expect("the node answers");
    Answer::parse(&bytes, request.starts_with(b"HEAD "))
}

/// Repeats a request while the store is unavailable, because a loaded machine can cause an election at any time.
pub async fn answered(s3: SocketAddr, call: impl Fn() -> Call) -> Answer {
    let repeat = async {
        loop {
            let answer = send(s3, &call().sign(s3)).await;
            if answer.status != 503 {
                return answer.expect(200);
            }
            println!("{}", answer.text());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(DEADLINE, repeat).await.expect("the store becomes available")
}

impl Cluster {
    /// Configures the nodes with the bucket `box`, and starts none.
    pub async fn configured() -> Cluster {
        Cluster::configured_as(NODES, 2).await
    }

    pub async fn configured_as(nodes: usize, drives: usize) -> Cluster {
        let _turn = CLUSTERS.acquire().await.unwrap();
        if let Ok(filter) = std::env::var("RUST_LOG") {
            drop(tracing_subscriber::fmt().with_env_filter(filter).with_thread_names(true).try_init());
        }
        let (dir, network) = (tempfile::tempdir().unwrap(), watch::Sender::default());
        issue_certificates(dir.path());
        std::fs::write(dir.path().join("secret"), SECRET_KEY).unwrap();
        let relays = Some(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
        let mut cluster =
            Cluster { dir, configurations: Vec::new(), running: Default::default(), network, relays, _turn };
        for _ in 0..nodes {
            cluster.configure_node(nodes, drives).await;
        }
        cluster
    }

    /// Configures one more node, whose pool 1 has `members` nodes.
    async fn configure_node(&mut self, members: usize, drives: usize) {
        let (node, dir) = (self.configurations.len(), self.dir.path());
        let users = [ACCESS_KEY, PLAIN_KEY].map(|key| User::with_key(key, dir.join("secret"))).into();
        let drives = (0..drives).map(|drive| dir.join(format!("n{node}/d{drive}"))).collect();
        let buckets = vec![BucketSettings { name: "box".into(), ..BucketSettings::default() }];
        let members = self.members_for(node, 0..members).await;
        self.configurations.push(Configuration {
            store: Settings { users, buckets, ..Settings::new(drives, ([127, 0, 0, 1], 0).into()) },
            cluster: ClusterSettings::new(format!("n{node}"), members, ([127, 0, 0, 1], 0).into()),
            files: IdentityFiles::in_folder(&dir.join("store")),
            protocols: PROTOCOLS,
            clock_ahead_millis: 0,
            rate_limits: RateLimits::default(),
        });
    }

    /// Starts the relays from `node` to `others`, and returns a member list with their addresses.
    async fn members_for(&self, node: usize, others: std::ops::Range<usize>) -> Vec<Member> {
        let relays = self.relays.as_ref().unwrap();
        let mut members = Vec::new();
        for other in others {
            let listener = relays.spawn(TcpListener::bind("127.0.0.1:0")).await.unwrap().unwrap();
            members.push(Member { name: format!("n{other}"), address: listener.local_addr().unwrap().to_string() });
            relays.spawn(relay(listener, node, other, self.network.subscribe()));
        }
        members
    }

    /// Configures four more nodes as the next pool. A running node learns of them when it is restarted.
    pub async fn configure_pool(&mut self, drives_per_node: usize, parity: Option<u8>) {
        let mut pools = self.configurations[0].cluster.pools.clone();
        pools.push(PoolSettings { id: pools.len() as u8 + 2, members: Vec::new(), drives_per_node, parity });
        for _ in 0..NODES {
            self.configure_node(NODES, drives_per_node).await;
        }
        let in_first_pool = self.configurations[0].store.drives.len();
        for node in 0..self.configurations.len() {
            for pool in &pools[self.configurations[node].cluster.pools.len()..] {
                let end = usize::from(pool.id) * NODES;
                let members = self.members_for(node, end - NODES..end).await;
                self.configurations[node].cluster.pools.push(PoolSettings { members, ..pool.clone() });
            }
            self.configurations[node].cluster.drives_per_node = Some(in_first_pool);
        }
    }

    pub async fn healthy() -> Cluster {
        Cluster::healthy_on(NODES).await
    }

    pub async fn healthy_on(nodes: usize) -> Cluster {
        let mut cluster = Cluster::configured_as(nodes, 2).await;
        cluster.start_all().await;
        cluster.until_healthy().await;
        cluster
    }

    /// Starts the nodes that are not running.
    pub async fn start_all(&mut self) {
        for node in 0..self.configurations.len() {
            if self.running[node].is_none() {
                self.start(node).await;
            }
        }
    }

    pub async fn start(&mut self, node: usize) {
        let Configuration { store, cluster, files, protocols, clock_ahead_millis, rate_limits } =
            self.configurations[node].clone();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).thread_name(&cluster.node).enable_all().build().unwrap();
        let clock = Arc::new(Ahead(clock_ahead_millis.into()));
        let its_clock = clock.clone();
        let created = runtime.spawn(async move {
            let (clock, options) = (its_clock, OpenOptions::default());
            let api = ApiSettings { listen: cluster.listen, files, clients: Vec::new() };
            let mut node = StoreNode::without_drives(&store, clock, Origin::new("a"), options).await.unwrap();
            node.serve_api(&api).await.unwrap();
            node.limit_rates(Arc::new(move || Ok(rate_limits.clone()))).await;
            node.bind().await.unwrap();
            let (s3, port) = (node.s3_addr().unwrap(), std::net::TcpListener::bind(cluster.listen).unwrap());
            (ClusterNode::on(port, Standby::new(node, store, options), &api, &cluster, protocols).unwrap(), s3)
        });
        let (created, s3) = created.await.unwrap();
        self.network.send_modify(|network| network.ports[node] = created.addr());
        let (handle, stop) = (created.handle(), CancellationToken::new());
        self.running[node] =
            Some(Running { task: runtime.spawn(created.run(stop.clone())), runtime, clock, handle, s3, stop });
    }

    /// Drops all tasks of a node, without a handover.
    pub async fn kill(&mut self, node: usize) {
        let running = self.running[node].take().unwrap();
        self.network.send_modify(|network| network.ports[node] = None);
        tokio::task::spawn_blocking(move || drop(running)).await.unwrap();
        let is_released = |path: &std::path::PathBuf| {
            std::fs::File::open(path.join("lock")).ok().is_none_or(|file| file.try_lock().is_ok())
        };
        self.until("the drives are released", || self.configurations[node].store.drives.iter().all(is_released)).await;
    }

    pub async fn stop(&mut self, node: usize) {
        let running = self.running[node].as_mut().unwrap();
        running.stop.cancel();
        (&mut running.task).await.unwrap().unwrap();
        self.kill(node).await;
    }

    /// Gives a stopped node empty drives.
    pub fn wipe(&self, node: usize) {
        for drive in &self.configurations[node].store.drives {
            std::fs::remove_dir_all(drive).unwrap();
            std::fs::create_dir(drive).unwrap();
        }
    }

    /// Holds back all traffic between these nodes and the others. An empty list ends the partition.
    pub fn partition(&self, apart: &[usize]) {
        self.network.send_modify(|network| network.apart = apart.to_vec());
    }

    /// Refuses new connections to a running node, as if its address had changed.
    pub fn forget_address(&self, node: usize) {
        self.network.send_modify(|network| network.ports[node] = None);
    }

    /// Returns the bytes that a node has exchanged with the others since the last call.
    pub fn take_traffic(&self, node: usize) -> usize {
        self.network.borrow().traffic[node].swap(0, Ordering::Relaxed)
    }

    /// Returns how many connections the nodes have opened to each other since the last call.
    pub fn take_connections(&self) -> usize {
        self.network.borrow().connections.swap(0, Ordering::Relaxed)
    }

    /// Moves the wall clock of a running node.
    pub fn set_clock_ahead(&self, node: usize, millis: u64) {
        self.running[node].as_ref().unwrap().clock.0.store(millis, Ordering::Relaxed);
    }

    pub fn handle(&self, node: usize) -> &ClusterHandle {
        &self.running[node].as_ref().unwrap().handle
    }

    pub fn s3(&self, node: usize) -> SocketAddr {
        self.running[node].as_ref().unwrap().s3
    }

    pub async fn command(&self, node: usize, command: Command) -> Result<ClusterReport, CommandError> {
        let address = self.network.borrow().ports[node].unwrap().to_string();
        admin::send(&address, self.configurations[node].files.clone(), command).await
    }

    pub async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let begun = Instant::now();
        while !holds() {
            if begun.elapsed() > DEADLINE {
                for handle in self.handles() {
                    println!("{:?} {:?}", handle.readiness(), handle.report());
                    handle.primary_objects().inspect(|objects| println!("{:?}", objects.store_health()));
                }
                panic!("timed out waiting until {what}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn handles(&self) -> impl Iterator<Item = &ClusterHandle> {
        self.running.iter().flatten().map(|running| &running.handle)
    }

    /// Waits until every write is on every drive and no node reports a problem. Returns four nodes, the primary first.
    /// In a store on three nodes, the last follower is there twice.
    pub async fn until_healthy(&self) -> [usize; NODES] {
        let is_well = |handle: &ClusterHandle| {
            let ClusterReport { nodes, problems, .. } = handle.report();
            let serves = |role| matches!(role, NodeRole::Primary | NodeRole::Follower | NodeRole::Removed);
            handle.readiness().is_ok()
                && problems.is_empty()
                && nodes.iter().all(|node| serves(node.role) && node.problems.is_empty())
        };
        let is_full = || {
            let mut objects = self.handles().filter_map(ClusterHandle::primary_objects);
            objects.any(|objects| objects.redundancy.redundancy_apart_from(Duration::ZERO).is_full())
        };
        self.until("the store is healthy", || self.handles().all(is_well) && is_full()).await;
        let (primary, _) = self.primary().await;
        if self.configurations.len() == 3 {
            return [0, 1, 2, 2].map(|offset| (primary + offset) % 3);
        }
        std::array::from_fn(|offset| primary / NODES * NODES + (primary + offset) % NODES)
    }

    /// Waits for a primary, and returns its node and its object layer.
    pub async fn primary(&self) -> (usize, Objects) {
        let of = |node: usize| Some((node, self.running[node].as_ref()?.handle.primary_objects()?));
        loop {
            self.until("a node is the primary", || (0..NODES_MAX).any(|node| of(node).is_some())).await;
            if let Some(primary) = (0..NODES_MAX).find_map(of) {
                return primary;
            }
        }
    }

    /// Repeats a step on the current primary until it succeeds.
    pub async fn until_primary(&self, what: &str, succeeds: impl AsyncFn(Objects) -> bool) {
        let begun = Instant::now();
        while !succeeds(self.primary().await.1).await {
            assert!(begun.elapsed() < DEADLINE, "{what}: {:?}", self.primary().await.1.store_health());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until a node's report contains `text`.
    pub async fn until_reported(&self, node: usize, text: &str) {
        self.until(text, || format!("{:?}", self.handle(node).report()).contains(text)).await;
    }

    pub async fn until_role(&self, node: usize, role: NodeRole) {
        self.until(role.name(), || self.handle(node).report().nodes[node].role == role).await;
    }

    pub async fn call(&self, node: usize, call: Call) -> Answer {
        send(self.s3(node), &call.sign(self.s3(node))).await
    }

    pub async fn try_put(&self, node: usize, key: &str) -> Answer {
        self.call(node, Call::new("PUT", &format!("/box/{key}")).body(&content(key))).await
    }

    /// Writes objects with three attempts each, as an SDK does.
    pub async fn put(&self, node: usize, keys: &[&str]) {
        for key in keys {
            let mut answer = self.try_put(node, key).await;
            for pause_millis in [200, 1_000, 2_000, 4_000] {
                if answer.status == 503 {
                    tokio::time::sleep(Duration::from_millis(pause_millis)).await;
                    answer = self.try_put(node, key).await;
                }
            }
            answer.expect(200);
        }
    }

    /// Checks that the bucket lists exactly these keys, and that each has its content.
    pub async fn holds(&self, node: usize, keys: &[&str]) {
        for key in keys {
            let answer = self.call(node, Call::new("GET", &format!("/box/{key}"))).await.expect(200);
            assert!(answer.body == content(key), "{key} has {} wrong bytes at node {node}", answer.body.len());
        }
        assert_eq!(self.call(node, Call::new("GET", "/box")).await.expect(200).all("Key"), keys);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.running.iter_mut().filter_map(Option::take).for_each(|running| running.runtime.shutdown_background());
        self.relays.take().unwrap().shutdown_background();
    }
}
