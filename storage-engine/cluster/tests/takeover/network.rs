//! A network of in-memory pipes. Like TCP, a pipe delays frames or breaks, but never skips or reorders them.
use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::drives::{DriveHost, DriveNetwork};
use storage_core::listen::Stream;
use storage_model::quorum::withdrawal::MARK;
use storage_model::wire::plain::Plain;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// The most nodes, and their number unless a schedule chooses it.
pub const NODES: usize = 4;
/// The address from which tests inspect the drives. Its paths have no faults.
pub const OBSERVER: usize = NODES;
const PIPE_BYTES: usize = 1 << 20;

/// A request of the commit protocol, or of healing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Accept,
    Prepare,
    Mark,
    Abort,
    Ack,
    Insert,
    ReadShard,
    Order,
    /// A membership state in which the drive is not being rebuilt.
    Vote,
}

impl Step {
    /// Recognises a request, whose encoding the golden test fixes.
    fn of(frame: &[u8]) -> Option<Step> {
        let mut rest = Plain(frame);
        let _number = rest.number()?;
        let (kind, _handle) = (rest.number()?, rest.number()?);
        match (kind, rest.0) {
            (2, [0, ..]) => return Some(Step::ReadShard),
            (3 | 8, _) => {}
            (4, [0, 0, ..]) => return Some(Step::Vote),
            (6, _) => return Some(Step::Order),
            _ => return None,
        }
        let (_epoch, _bucket, _key) = (rest.number()?, rest.array::<16>()?, rest.sized()?);
        match rest.number()? {
            0 => Some(Step::Accept),
            1 => Some(Step::Prepare),
            4 if rest.0.starts_with(MARK.as_bytes()) => Some(Step::Mark),
            4 => Some(Step::Abort),
            7 => Some(Step::Ack),
            8 => Some(Step::Insert),
            _ => None,
        }
    }
}

/// The faults in one direction between two nodes.
#[derive(Clone, Copy, Default)]
pub struct Path {
    pub delay: Duration,
    pub is_cut: bool,
    /// A pipe stops before the first such request.
    pub stalls_at: Option<Step>,
    pub has_stalled: bool,
}

type Running = (Vec<Arc<DriveHost>>, CancellationToken);

#[derive(Default)]
pub struct State {
    /// By node, the bytes of the frames that it has sent and received.
    traffic: Mutex<BTreeMap<usize, usize>>,
    pub paths: [[Path; NODES + 1]; NODES + 1],
    pub paused: [bool; NODES + 1],
    /// The running nodes, each with its drives by pool, and the token that its power cut cancels.
    pub hosts: [Option<Running>; NODES],
}

impl State {
    fn is_open(&self, from: usize, to: usize) -> bool {
        !self.paths[from][to].is_cut && !self.paused[from] && !self.paused[to]
    }
}

#[derive(Clone, Default)]
pub struct Network(pub watch::Sender<State>);

impl Network {
    pub fn set(&self, from: usize, to: &[usize], path: Path) {
        self.0.send_modify(|state| to.iter().for_each(|to| state.paths[from][*to] = path));
    }

    pub fn stall(&self, from: usize, to: &[usize], step: Step) {
        self.set(from, to, Path { stalls_at: Some(step), ..Path::default() });
    }

    pub async fn until_stalled(&self, from: usize, to: usize) {
        let has_stalled = async || self.0.borrow().paths[from][to].has_stalled;
        assert!(crate::within(crate::DEADLINE, has_stalled).await, "node {from} has not sent the request to {to}");
    }

    /// Returns the bytes that a node has exchanged with the others since the last call.
    pub fn take_traffic(&self, node: usize) -> usize {
        self.0.borrow().traffic.lock().remove(&node).unwrap_or(0)
    }

    /// Removes all faults, and delivers the frames that they have held back.
    pub fn repair(&self) {
        self.0.send_modify(|state| (state.paths, state.paused) = Default::default());
    }

    pub async fn until(&self, is_true: impl FnMut(&State) -> bool) {
        drop(self.0.subscribe().wait_for(is_true).await);
    }

    /// Copies frames in one direction. Those that were sent before the sender closed the pipe still arrive.
    async fn carry(
        &self,
        (from, mut source): (usize, ReadHalf<DuplexStream>),
        (to, mut sink): (usize, WriteHalf<DuplexStream>),
        has_requests: bool,
    ) {
        let (queue, mut in_flight) = mpsc::unbounded_channel();
        let send = async move {
            while let Ok(length) = source.read_u32().await {
                let mut frame = vec![0; length as usize];
                if source.read_exact(&mut frame).await.is_ok() {
                    drop(queue.send((Instant::now() + self.0.borrow().paths[from][to].delay, frame)));
                }
            }
        };
        let deliver = async {
            while let Some((due, frame)) = in_flight.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                let step = Step::of(&frame).filter(|_| has_requests);
                let stalls = |state: &State| step.is_some() && state.paths[from][to].stalls_at == step;
                if stalls(&self.0.borrow()) {
                    self.0.send_modify(|state| state.paths[from][to].has_stalled = true);
                }
                self.until(|state| state.is_open(from, to) && !stalls(state)).await;
                for node in [from, to] {
                    *self.0.borrow().traffic.lock().entry(node).or_default() += frame.len();
                }
                drop(sink.write_u32(frame.len() as u32).await);
                drop(sink.write_all(&frame).await);
            }
            drop(sink.shutdown().await);
        };
        tokio::join!(send, deliver);
    }
}

/// The network as one process uses it.
pub struct Endpoint {
    pub network: Network,
    pub node: usize,
    /// The pool whose drives are called, counted from 0.
    pub pool: usize,
    pub power: CancellationToken,
}

#[async_trait]
impl DriveNetwork for Endpoint {
    async fn connect(&self, to: usize) -> io::Result<Box<dyn Stream>> {
        let (hosts, far_power) = self.network.0.borrow().hosts[to].clone().ok_or(io::ErrorKind::ConnectionRefused)?;
        let host = hosts[self.pool].clone();
        let (network, from, power) = (self.network.clone(), self.node, self.power.clone());
        let ((client, near), (far, server)) = (duplex(PIPE_BYTES), duplex(PIPE_BYTES));
        tokio::spawn(async move {
            let (near, far) = (split(near), split(far));
            let requests = network.carry((from, near.0), (to, far.1), true);
            let replies = network.carry((to, far.0), (from, near.1), false);
            tokio::select! {
                biased;
                () = power.cancelled() => {}
                () = far_power.cancelled() => {}
                _ = futures::future::join3(requests, host.serve(Box::new(server)), replies) => {}
            }
        });
        Ok(Box::new(client))
    }

    fn is_up(&self, node: usize) -> bool {
        let state = self.network.0.borrow();
        state.hosts[node].is_some() && state.is_open(node, self.node)
    }

    fn name(&self, node: usize) -> String {
        node.to_string()
    }
}
