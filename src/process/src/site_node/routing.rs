//! Takes each connection of a peer, a probe or a command to the node that runs the replicator.
//!
//! The bytes are passed on unchanged, so a peer's TLS session ends at the replicator.
use super::host::{Host, REPLICATOR_PROBLEM};
use super::message::{self, Port, Request, Socket};
use super::{paused, primary};
use crate::admin_listener::{serve_port, serve_socket};
use crate::listener::{Client, Listener, bind_ports};
use isthmus_config::setup::node::members;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::replicator::ReplicatorNode;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long a connection waits for a takeover. Commands wait ten seconds for their answer.
const TAKEOVER_WAIT: Duration = Duration::from_secs(6);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const BIND_PAUSE: Duration = Duration::from_secs(2);
/// The idle timeout of a connection between nodes. A node asks for the files far more often than this.
const IDLE_MAX: Duration = Duration::from_mins(5);
/// The maximum number of times that a connection is forwarded. A node that has just lost the replicator forwards it once more.
const HOPS_MAX: u8 = 2;

struct Router {
    host: Arc<Host>,
    paused_admin: mpsc::Sender<Client>,
    paused_socket: mpsc::Sender<Client>,
}

/// Serves until the future is dropped. `ports` are those for peers and probes, if this node's own configuration names them.
pub async fn serve(
    host: Arc<Host>,
    ports: Option<(Listener, Listener)>,
    socket: Listener,
    mut from_nodes: mpsc::Receiver<Socket>,
) {
    let ((paused_admin, probes), (paused_socket, commands)) = (Listener::queue(), Listener::queue());
    let router = &Arc::new(Router { host: host.clone(), paused_admin, paused_socket });
    let pass_on =
        |listener: Listener, name, port| listener.pass_on(name, move |client| router.clone().route(port, client, 0));
    let network = async {
        let (peers, admin) = match ports {
            Some(bound) => bound,
            None => bind_inherited(&host).await,
        };
        host.handle.update_replicator(|state| state.peer_port = peers.address().map(|address| address.port()));
        tokio::join!(pass_on(peers, "peer", Port::Peers), pass_on(admin, "admin", Port::Admin));
    };
    let nodes = async {
        let mut connections = JoinSet::new();
        while let Some(socket) = from_nodes.recv().await {
            while connections.try_join_next().is_some() {}
            connections.spawn(router.clone().serve_node(socket));
        }
    };
    let never = CancellationToken::new();
    let probes = serve_port(probes, paused::probes(), &never);
    let commands = serve_socket(commands, paused::commands(host.clone()), &never);
    tokio::join!(network, nodes, pass_on(socket, "admin socket", Port::Socket), probes, commands);
}

/// Binds the ports that the site's replicator had on its first node, or free ones if several nodes share this machine.
async fn bind_inherited(host: &Host) -> (Listener, Listener) {
    let mut settings = host.known_settings().await;
    let is_shared = host.handle.replicator_nodes().iter().any(|node| !node.is_own && members::is_here(&node.member));
    let is_foreign = |address: &std::net::SocketAddr| std::net::UdpSocket::bind((address.ip(), 0)).is_err();
    if is_foreign(&settings.peer_listen) {
        let any =
            if settings.peer_listen.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        settings.peer_listen.set_ip(any);
    }
    // This port has no authentication, so it is not opened to further networks.
    if is_foreign(&settings.admin_listen) {
        settings.admin_listen.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    if is_shared {
        [&mut settings.peer_listen, &mut settings.admin_listen].into_iter().for_each(|address| address.set_port(0));
    }
    loop {
        let bound = bind_ports(&settings, Vec::new()).await;
        let advice = format!("free the port, or set peer_listen and admin_listen in {}", host.file.display());
        host.report("ports", bound.as_ref().err().map(|error| format!("{error:#}; {advice}")));
        match bound {
            Ok(bound) => return bound,
            Err(_) => sleep(BIND_PAUSE).await,
        }
    }
}

fn is_running(node: &ReplicatorNode) -> bool {
    node.state.as_ref().is_some_and(|state| state.is_running)
}

impl Router {
    async fn serve_node(self: Arc<Self>, mut socket: Socket) -> io::Result<()> {
        loop {
            let reply = match timeout(IDLE_MAX, message::receive(&mut socket)).await?? {
                Request::Connection { port, address, uid, hops } => {
                    self.route(port, Client::new(socket, address, uid), hops).await;
                    return Ok(());
                }
                Request::Files { known, changes } => primary::share_files(&self.host, &known, changes).await,
                Request::Seed { files, journal_bytes } => {
                    primary::take_seed(&self.host, files, &mut socket, journal_bytes).await
                }
            };
            message::send(&mut socket, &reply).await?;
        }
    }

    async fn route(self: Arc<Self>, port: Port, mut client: Client, hops: u8) {
        let (begun, handle) = (Instant::now(), &self.host.handle);
        loop {
            let queues = self.host.queues.borrow().clone();
            if let Some(queues) = queues {
                return queues.pass(port, client).await;
            }
            let nodes = handle.replicator_nodes();
            let primary = nodes.iter().find(|node| node.is_primary);
            let cannot_start = |node: &ReplicatorNode| {
                node.state.as_ref().is_none_or(|it| it.problems.contains_key(REPLICATOR_PROBLEM))
            };
            let is_hopeless =
                begun.elapsed() > TAKEOVER_WAIT || handle.is_read_only() || primary.is_some_and(cannot_start);
            let running = primary.into_iter().chain(&nodes).find(|node| !node.is_own && is_running(node));
            // Without a replicator, the primary knows the most about the store.
            let informed =
                primary.filter(|node| is_hopeless && port == Port::Socket && !node.is_own && node.state.is_some());
            if let Some(node) = running.or(informed).filter(|_| hops < HOPS_MAX) {
                let hops = if running.is_some() { hops + 1 } else { HOPS_MAX };
                let Err(unsent) = self.relay(node, port, client, hops).await else { return };
                client = unsent;
            }
            if is_hopeless || hops >= HOPS_MAX {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        match port {
            Port::Peers => {}
            Port::Admin => _ = self.paused_admin.send(client).await,
            Port::Socket => _ = self.paused_socket.send(client).await,
        }
    }

    /// Relays a connection until it ends or the node is down. Returns the client if the node cannot be reached.
    async fn relay(&self, node: &ReplicatorNode, port: Port, client: Client, hops: u8) -> Result<(), Client> {
        let (handle, request) =
            (&self.host.handle, Request::Connection { port, address: client.address, uid: client.uid, hops });
        let Ok(mut socket) = handle.connect_to_replicator(node.id).await else { return Err(client) };
        if message::send(&mut socket, &request).await.is_err() {
            return Err(client);
        }
        tokio::select! {
            () = client.relay(socket) => {}
            () = handle.until_down(node.id) => {}
        }
        Ok(())
    }
}
