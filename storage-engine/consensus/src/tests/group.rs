//! A group with simulated disks and network. Whenever a test waits, it checks that a lease excludes a later leader.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::{Consensus, Error, Options, StateStore, Transport, View};
use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::time::sleep;

const STEP_MILLIS: u64 = 10;

#[derive(Default)]
pub struct DiskState {
    pub saved: Option<Value>,
    pub saves: usize,
    pub delay_millis: u64,
    pub is_broken: bool,
    pub is_saving: bool,
}

#[derive(Default)]
pub struct Disk(Mutex<DiskState>);

#[async_trait]
impl StateStore for Disk {
    async fn save(&self, state: Value) -> io::Result<()> {
        assert!(!std::mem::replace(&mut self.0.lock().unwrap().is_saving, true), "saves overlap");
        let delay = self.0.lock().unwrap().delay_millis;
        sleep(Duration::from_millis(delay)).await;
        let mut disk = self.0.lock().unwrap();
        disk.is_saving = false;
        if disk.is_broken {
            return Err(io::Error::other("broken disk"));
        }
        disk.saved = Some(state);
        disk.saves += 1;
        Ok(())
    }
}

#[derive(Default)]
pub struct Network {
    nodes: BTreeMap<usize, Consensus>,
    /// The directions in which messages vanish without an error.
    pub cuts: BTreeSet<(usize, usize)>,
    pub one_way_millis: u64,
    pub calls: usize,
    pub snapshots: usize,
}

struct Port {
    id: usize,
    network: Arc<Mutex<Network>>,
}

impl Port {
    async fn travel(&self, from: usize, to: usize) {
        let delay = self.network.lock().unwrap().one_way_millis;
        sleep(Duration::from_millis(delay + 1)).await;
        if self.network.lock().unwrap().cuts.contains(&(from, to)) {
            std::future::pending::<()>().await;
        }
    }
}

#[async_trait]
impl Transport for Port {
    async fn call(&self, node: usize, request: Vec<u8>) -> io::Result<Vec<u8>> {
        self.network.lock().unwrap().calls += 1;
        self.travel(self.id, node).await;
        let target = self.network.lock().unwrap().nodes.get(&node).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
        self.network.lock().unwrap().snapshots += usize::from(request.starts_with(br#"{"snapshot""#));
        let reply = target.handle(&request).await.map_err(io::Error::other);
        self.travel(node, self.id).await;
        reply
    }
}

pub struct Group {
    network: Arc<Mutex<Network>>,
    disks: Vec<Arc<Disk>>,
}

impl Group {
    pub fn stopped(nodes: usize) -> Self {
        Self { network: Arc::default(), disks: (0..nodes).map(|_| Arc::default()).collect() }
    }

    /// Returns an idle group that node 0 leads, with the value "first".
    pub async fn founded(nodes: usize) -> Self {
        let group = Self::stopped(nodes);
        for id in 0..nodes {
            group.start(id).await.unwrap();
        }
        group.node(0).found().await.unwrap();
        group.until(100, || group.view(0).leader == Some(0)).await;
        group.node(0).write(json!("first")).await.unwrap();
        group.during(1600, || group.leader() == Some(0)).await;
        assert!(group.all_have(json!("first")));
        group
    }

    pub async fn start(&self, id: usize) -> Result<(), Error> {
        let saved = self.disk(id).saved.clone();
        let transport = Arc::new(Port { id, network: self.network.clone() });
        let options = Options { id, nodes: self.disks.len(), saved, transport, store: self.disks[id].clone() };
        let node = Consensus::start(options).await?;
        self.network().nodes.insert(id, node);
        Ok(())
    }

    pub async fn stop(&self, id: usize) {
        let node = self.network().nodes.remove(&id).unwrap();
        node.shutdown().await;
    }

    pub async fn restart(&self, id: usize) {
        self.stop(id).await;
        self.start(id).await.unwrap();
    }

    pub async fn restore(&self, id: usize, saved: Option<Value>) {
        self.stop(id).await;
        self.disk(id).saved = saved;
        self.start(id).await.unwrap();
    }

    pub fn network(&self) -> MutexGuard<'_, Network> {
        self.network.lock().unwrap()
    }

    pub fn disk(&self, id: usize) -> MutexGuard<'_, DiskState> {
        self.disks[id].0.lock().unwrap()
    }

    pub fn slow_disks(&self, millis: u64) {
        (0..self.disks.len()).for_each(|id| self.disk(id).delay_millis = millis);
    }

    pub fn cut_inbound(&self, id: usize) {
        self.network().cuts.extend((0..self.disks.len()).map(|other| (other, id)));
    }

    pub fn isolate(&self, id: usize) {
        self.cut_inbound(id);
        self.network().cuts.extend((0..self.disks.len()).map(|other| (id, other)));
    }

    pub fn node(&self, id: usize) -> Consensus {
        self.network().nodes[&id].clone()
    }

    pub fn view(&self, id: usize) -> View {
        self.node(id).view().borrow().clone()
    }

    fn views(&self) -> Vec<(usize, View)> {
        self.network().nodes.iter().map(|(id, node)| (*id, node.view().borrow().clone())).collect()
    }

    pub fn all_have(&self, value: Value) -> bool {
        self.views().iter().all(|(_, view)| view.value.as_ref() == Some(&value))
    }

    /// Returns the node that holds the lease.
    pub fn leader(&self) -> Option<usize> {
        let views = self.views();
        let newest = views.iter().filter_map(|(_, view)| Some((view.term, view.leader?))).max();
        let mut holder = None;
        for (id, view) in &views {
            assert!(view.failure.is_none() || self.disk(*id).is_broken, "node {id} failed: {view:?}");
            if self.node(*id).has_lease(view.term) {
                assert_eq!(Some((view.term, *id)), newest, "a lease outlasted an election: {views:?}");
                holder = Some(*id);
            }
        }
        holder
    }

    /// Waits for a leader other than `old`, and returns it with the milliseconds that this took.
    pub async fn successor(&self, old: usize, limit_millis: u64) -> (usize, u64) {
        let millis = self.until(limit_millis, || self.leader().is_some_and(|leader| leader != old)).await;
        (self.leader().unwrap(), millis)
    }

    pub async fn until(&self, limit_millis: u64, condition: impl Fn() -> bool) -> u64 {
        let mut millis = 0;
        while !condition() {
            assert!(millis < limit_millis, "still false after {millis} ms: {:?}", self.views());
            millis += self.step().await;
        }
        millis
    }

    pub async fn during(&self, limit_millis: u64, condition: impl Fn() -> bool) {
        let mut millis = 0;
        while millis < limit_millis {
            assert!(condition(), "false after {millis} of {limit_millis} ms: {:?}", self.views());
            millis += self.step().await;
        }
    }

    async fn step(&self) -> u64 {
        sleep(Duration::from_millis(STEP_MILLIS)).await;
        self.leader();
        STEP_MILLIS
    }
}
