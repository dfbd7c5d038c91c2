//! An in-memory network for a paused clock. Each connection has a delay and a low rate of its own, as TCP has on a lossy link.
use super::rig::Rig;
use crate::client::{Connection, PeerClient};
use crate::server::Listen;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

pub const ROUND_TRIP: Duration = Duration::from_millis(100);
pub const CONNECTION_BYTES_PER_SECOND: f64 = 100_000.0;
const BUFFER_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq)]
pub enum Health {
    Working,
    Stalled,
    Reset,
}

/// A load balancer that sends each connection to the replicator with the fewest.
pub struct Network {
    replicators: Vec<mpsc::UnboundedSender<DuplexStream>>,
    /// The replicator and the health of every connection so far.
    connections: Mutex<Vec<(usize, watch::Sender<Health>)>>,
}

struct Listener(mpsc::UnboundedReceiver<DuplexStream>);

impl Listen for Listener {
    type Stream = DuplexStream;
    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        Ok((self.0.recv().await.ok_or(io::ErrorKind::BrokenPipe)?, ([127, 0, 0, 1], 1).into()))
    }
}

impl Network {
    pub fn start(rig: &Rig, replicators: usize) -> Arc<Network> {
        let listen = |_| {
            let (connect, accept) = mpsc::unbounded_channel();
            rig.tasks.spawn(rig.server.clone().run(Listener(accept), rig.tasks.clone(), rig.stop.clone()));
            connect
        };
        Arc::new(Network { replicators: (0..replicators).map(listen).collect(), connections: Mutex::default() })
    }

    pub async fn connect(self: &Arc<Self>, rig: &Rig) -> Connection {
        let identity = Arc::new(rig.identity("fra").await);
        let network = self.clone();
        let open = move || std::future::ready(Ok(network.open()));
        let connection = PeerClient::connect_over(open(), &rig.target(), &identity, &rig.client_tasks).await.unwrap();
        connection.with_more_streams(open).with_pool(None, rig.target(), identity, rig.client_tasks.clone())
    }

    /// Changes the connections whose number, counted from 0, is selected.
    pub fn set(&self, health: Health, is_selected: impl Fn(usize) -> bool) {
        let connections = self.connections.lock().unwrap();
        for (_, (_, connection)) in connections.iter().enumerate().filter(|(number, _)| is_selected(*number)) {
            connection.send_replace(health);
        }
    }

    pub fn open_connections(&self) -> usize {
        self.connections.lock().unwrap().iter().filter(|(_, health)| !health.is_closed()).count()
    }

    pub fn open(&self) -> DuplexStream {
        let mut connections = self.connections.lock().unwrap();
        let load = |at: &usize| connections.iter().filter(|(to, health)| to == at && !health.is_closed()).count();
        let replicator = (0..self.replicators.len()).min_by_key(load).unwrap();
        let (switch, mut health) = watch::channel(Health::Working);
        connections.push((replicator, switch));
        let ((client, near), (server, far)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
        let _ = self.replicators[replicator].send(server);
        let ((from_near, to_near), (from_far, to_far)) = (split(near), split(far));
        let forward = carry(from_near, to_far, health.clone());
        let back = carry(from_far, to_near, health.clone());
        tokio::spawn(async move {
            tokio::select! {
                _ = futures::future::join(forward, back) => {}
                _ = health.wait_for(|health| *health == Health::Reset) => {}
            }
        });
        client
    }
}

async fn carry(mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>, mut health: watch::Receiver<Health>) {
    let (send, mut arriving) = mpsc::channel(64);
    let sending = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            sleep(Duration::from_secs_f64(count as f64 / CONNECTION_BYTES_PER_SECOND)).await;
            let _ = send.send((Instant::now() + ROUND_TRIP / 2, buffer[..count].to_vec())).await;
        }
    };
    let receiving = async move {
        while let Some((at, bytes)) = arriving.recv().await {
            sleep_until(at).await;
            let _ = health.wait_for(|health| *health == Health::Working).await;
            let _ = to.write_all(&bytes).await;
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(sending, receiving);
}
