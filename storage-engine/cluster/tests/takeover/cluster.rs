//! [`Cluster`]: four nodes with in-memory disks and clocks of their own, which can lose power, pause and take over.
use crate::client::{Clients, Key, UNVERSIONED, VERSIONED};
use crate::network::{Endpoint, NODES, Network, OBSERVER};
use crate::{DEADLINE, within};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use storage_cluster::Layout;
use storage_cluster::drives::{ClusterDrives, DriveHost, Fence, Placement};
use storage_engine::clock::{Clock, SystemClock};
use storage_engine::drive::folder::SetLayout;
use storage_engine::drive::interface::{DriveMirror, DriveRequests, LocalSource};
use storage_engine::drive::local::SharedByDrives;
use storage_engine::drive::memory::{Loss, MemoryBay, MemoryDisk};
use storage_engine::drive::superblock::Superblock;
use storage_engine::object::{Healer, Objects, Versioning, Watchdog};
use storage_engine::quorum::SetQuorum;
use storage_engine::quorum::participant::KeyView;
use storage_engine::version::Origin;
use tokio_util::sync::CancellationToken;

/// A wall clock that runs ahead of the real one, and stands still until it has reached `least_millis`.
#[derive(Default)]
pub struct SkewedClock {
    pub ahead_millis: AtomicU64,
    pub least_millis: AtomicU64,
}

impl Clock for SkewedClock {
    fn now_millis(&self) -> u64 {
        (SystemClock.now_millis() + self.ahead_millis.load(Relaxed)).max(self.least_millis.load(Relaxed))
    }
}

/// The object layer of one term, or of a node that only reads.
pub struct Server {
    pub node: usize,
    pub objects: Objects,
    pub drives: ClusterDrives,
    pub healer: Healer,
    /// Cancelled when the server stops, or its node loses power.
    pub stop: CancellationToken,
}

impl Server {
    /// Runs the healer and the watchdog until the future is dropped.
    pub fn workers(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let term = &self.drives.term;
            let watchdog = Watchdog::new(term.slots.clone(), term.quorum.n - term.quorum.k).with_quorum(term.quorum);
            tokio::join!(self.healer.run(&self.stop), watchdog.run());
        })
    }

    /// Waits until the drive in `slot` is attached again, without healing it.
    pub async fn attach(&self, slot: usize) {
        let slot = &self.drives.term.slots[slot];
        let is_attached = async || {
            self.healer.look_at(slot).await;
            slot.takes_writes()
        };
        assert!(within(DEADLINE, is_attached).await, "drive {}: {:?}", slot.slot(), slot.health().offline);
    }
}

pub struct Cluster {
    pub layout: Layout,
    pub quorum: SetQuorum,
    pub network: Network,
    pub clients: Clients,
    pub clocks: [Arc<SkewedClock>; NODES],
    /// By slot. While a node is off, its bays hold the disks with which it will start.
    pub bays: Vec<Arc<MemoryBay>>,
    pub has_panicked: Arc<AtomicBool>,
    set: SetLayout,
    term: u64,
}

impl Cluster {
    /// Starts a store with two empty buckets, and returns it with its primary on node 0.
    pub async fn new(drives_per_node: usize) -> (Cluster, Arc<Server>) {
        let layout = Layout::new(NODES, drives_per_node, None).unwrap();
        let disks = MemoryBay::format(layout.drives() as u8, layout.parity as u8);
        let store = Superblock::load(&*disks[0]).ok().flatten().unwrap().store;
        let set = SetLayout { store, drives: layout.drives() as u8, parity: layout.parity as u8 };
        let bay = |(slot, disk)| Arc::new(MemoryBay::new(slot, set, SharedByDrives::default(), disk));
        let bays = disks.into_iter().enumerate().map(bay).collect();
        let (network, clients, clocks, has_panicked) = Default::default();
        let mut cluster =
            Cluster { layout, quorum: layout.quorum(), network, clients, clocks, bays, has_panicked, set, term: 0 };
        for node in 0..NODES {
            cluster.start(node).await;
        }
        let primary = cluster.take_over(0).await;
        primary.objects.create_bucket(VERSIONED, Versioning::Enabled).await.unwrap();
        primary.objects.create_bucket(UNVERSIONED, Versioning::Unversioned).await.unwrap();
        primary.objects.settle().await;
        (cluster, primary)
    }

    pub fn is_running(&self, node: usize) -> bool {
        self.network.0.borrow().hosts[node].is_some()
    }

    /// Starts a node unless it is running.
    pub async fn start(&mut self, node: usize) {
        if self.is_running(node) {
            return;
        }
        let shared = SharedByDrives { segment_bytes: 64 << 10, ..SharedByDrives::default() };
        let mut sources = Vec::<Arc<dyn LocalSource>>::new();
        for slot in self.layout.slots_of(node) {
            self.bays[slot] = Arc::new(MemoryBay::new(slot, self.set, shared.clone(), self.bays[slot].disk()));
            sources.push(self.bays[slot].clone());
        }
        let host = DriveHost::new(self.layout.slots_of(node).start, sources, shared.members).await;
        let power = CancellationToken::new();
        self.spawn(node, &power, host.clone().keep_open().boxed());
        self.network.0.send_modify(|state| state.hosts[node] = Some((host, power)));
    }

    /// Cuts a node's power. Its frames in flight are lost.
    pub fn power_cut(&mut self, node: usize, loss: Loss) {
        let Some((host, power)) = self.network.0.borrow().hosts[node].clone() else { return };
        power.cancel();
        self.network.0.send_modify(|state| state.hosts[node] = None);
        let disks: Vec<_> = self.layout.slots_of(node).map(|slot| (slot, self.bays[slot].disk())).collect();
        // All disks stop before any is copied, because each superblock names the log positions of the others.
        disks.iter().for_each(|(_, disk)| disk.set_fault(Some(std::io::ErrorKind::Other)));
        for (slot, disk) in disks {
            let left = Arc::new(disk.power_cut(loss));
            self.bays[slot].replace(MemoryDisk::default());
            self.bays[slot] = Arc::new(MemoryBay::new(slot, self.set, SharedByDrives::default(), left));
        }
        tokio::spawn(async move { host.close().await });
    }

    pub async fn restart(&mut self, node: usize) {
        self.power_cut(node, Loss::All);
        self.start(node).await;
    }

    /// Runs `work` as a part of a node's process: not while that is paused, and not after `stop`.
    pub fn spawn(&self, node: usize, stop: &CancellationToken, work: BoxFuture<'static, ()>) {
        let (network, stop, has_panicked) = (self.network.clone(), stop.clone(), self.has_panicked.clone());
        let mut work = AssertUnwindSafe(work).catch_unwind();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => break,
                    () = network.until(|state| state.paused[node]) => network.until(|state| !state.paused[node]).await,
                    ended = &mut work => {
                        has_panicked.fetch_or(ended.is_err(), Relaxed);
                        break;
                    }
                }
            }
        });
    }

    pub fn power(&self, node: usize) -> CancellationToken {
        self.network.0.borrow().hosts[node].clone().unwrap().1
    }

    pub fn next_fence(&mut self, node: usize) -> Fence {
        self.term += 1;
        Fence { term: self.term, node: node as u8 }
    }

    /// Tries to make `node` a primary, or without a fence a node that only reads. It connects from `address`.
    pub fn serve(&self, node: usize, address: usize, fence: Option<Fence>) -> BoxFuture<'static, Option<Arc<Server>>> {
        let (host, power) = self.network.0.borrow().hosts[node].clone().unwrap();
        let (quorum, clock, stop) = (self.quorum, self.clocks[node].clone(), power.child_token());
        let network = Arc::new(Endpoint { network: self.network.clone(), node: address, power });
        let placement = Placement { layout: self.layout, node, host, network };
        Box::pin(async move {
            let drives = match fence {
                Some(fence) => ClusterDrives::take_over(placement, fence, quorum).await.ok()?,
                None => ClusterDrives::for_reading(placement, quorum).await,
            };
            let objects = Objects::new(vec![], 0, clock, Origin::new("here")).for_term(&drives.term);
            let healer = Healer::new(objects.clone(), drives.term.slots.clone(), 0);
            Some(Arc::new(Server { node, objects, drives, healer, stop }))
        })
    }

    /// Makes `node` the primary over the drives of all running nodes, without starting its workers.
    pub async fn take_over(&mut self, node: usize) -> Arc<Server> {
        let mut primary = None;
        let has_taken_over = async || {
            let fence = self.next_fence(node);
            primary = self.serve(node, node, Some(fence)).await;
            primary.is_some()
        };
        within(DEADLINE, has_taken_over).await;
        let primary = primary.expect("a majority of the nodes can be reached");
        for slot in (0..self.layout.drives()).filter(|slot| self.is_running(slot / self.layout.drives_per_node)) {
            primary.attach(slot).await;
        }
        primary
    }

    /// Returns what each drive holds of a key. The view of a drive that does not answer is empty.
    pub async fn views(&self, key: Key) -> Vec<KeyView> {
        let node = (0..NODES).find(|node| self.is_running(*node)).unwrap();
        let observer = self.serve(node, OBSERVER, None).await.unwrap();
        let bucket = observer.objects.bucket(key.0).await.unwrap().id;
        let mut views = Vec::new();
        for slot in &observer.drives.term.slots {
            views.push(slot.read_key(bucket, key.1).await.unwrap_or_default());
        }
        views
    }

    /// Waits until all drives of these nodes hold a key in such a state.
    pub async fn until_stored(&self, key: Key, nodes: &[usize], is_stored: impl Fn(&KeyView) -> bool) {
        let all = async || {
            let views = self.views(key).await;
            nodes.iter().flat_map(|node| &views[self.layout.slots_of(*node)]).all(&is_stored)
        };
        assert!(within(DEADLINE, all).await, "{key:?} has not reached the nodes {nodes:?}");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.network.0.send_modify(|state| state.hosts = Default::default());
    }
}
