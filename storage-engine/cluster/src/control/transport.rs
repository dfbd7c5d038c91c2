//! Carries Raft messages between nodes, one at a time on each connection.
//!
//! Raft repeats slow requests and abandons late ones. If each of those cost a TLS handshake, overloaded nodes would never
//! finish an election. An abandoned request therefore keeps its connection usable, and only one is opened at a time.
use crate::net::{self, Purpose, Socket};
use crate::shared::Shared;
use crate::state::GroupId;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_consensus::Transport;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::{Instant, timeout};

/// How long an unused connection is kept. The other side keeps it twice as long.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// How long a connection waits for a reply.
const REPLY_MAX: Duration = Duration::from_secs(5);

/// Answers the Raft messages of another node.
pub async fn serve(shared: &Shared, group: GroupId, mut socket: Socket) -> io::Result<()> {
    loop {
        let request = timeout(2 * IDLE_MAX, net::receive_bytes(&mut socket)).await??;
        let running = shared.consensus.borrow().clone().filter(|(own, _)| *own == group);
        let (_, consensus) = running.ok_or_else(|| io::Error::other("this node is not in the caller's Raft group"))?;
        let reply = consensus.handle(&request).await.map_err(io::Error::other)?;
        net::send_bytes(&mut socket, &reply).await?;
    }
}

/// Sends the Raft messages of one group.
pub struct RaftClient(Vec<Arc<Connections>>);

/// The connections to one node.
struct Connections {
    shared: Arc<Shared>,
    group: GroupId,
    node: usize,
    idle: Mutex<Vec<(Instant, Socket)>>,
    dialling: Arc<tokio::sync::Mutex<()>>,
}

enum Turn {
    Send(Socket),
    Dial(OwnedMutexGuard<()>),
}

impl RaftClient {
    pub fn new(shared: Arc<Shared>, group: GroupId) -> RaftClient {
        let peer = |node| Connections {
            shared: shared.clone(),
            group,
            node,
            idle: Mutex::default(),
            dialling: Arc::default(),
        };
        RaftClient(shared.pool().nodes().map(peer).map(Arc::new).collect())
    }
}

impl Connections {
    fn take_idle(&self) -> Option<Turn> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
        idle.pop().map(|(_, socket)| Turn::Send(socket))
    }

    async fn turn(&self) -> Turn {
        if let Some(turn) = self.take_idle() {
            return turn;
        }
        let dialling = self.dialling.clone().lock_owned().await;
        self.take_idle().unwrap_or(Turn::Dial(dialling))
    }

    /// Sends the request, unless it is abandoned before there is a connection.
    async fn exchange(&self, turn: Turn, request: &[u8], is_abandoned: impl Fn() -> bool) -> io::Result<Vec<u8>> {
        let mut socket = match turn {
            Turn::Send(socket) => socket,
            Turn::Dial(_dialling) => self.shared.dial(self.node, Purpose::Raft(self.group)).await?,
        };
        let mut reply = Vec::new();
        if !is_abandoned() {
            net::send_bytes(&mut socket, request).await?;
            reply = timeout(REPLY_MAX, net::receive_bytes(&mut socket)).await??;
        }
        self.idle.lock().push((Instant::now(), socket));
        Ok(reply)
    }
}

#[async_trait]
impl Transport for RaftClient {
    async fn call(&self, node: usize, request: Vec<u8>) -> io::Result<Vec<u8>> {
        let peer = self.0.get(node).ok_or(io::ErrorKind::NotFound)?.clone();
        let turn = peer.turn().await;
        let (answer, reply) = oneshot::channel();
        let exchange = crate::spawn(async move {
            let result = tokio::select! {
                biased;
                () = peer.shared.until_down(peer.node) => Err(io::ErrorKind::NotConnected.into()),
                result = peer.exchange(turn, &request, || answer.is_closed()) => result,
            };
            drop(answer.send(result));
        });
        drop(exchange.detach());
        reply.await.map_err(io::Error::other)?
    }
}
