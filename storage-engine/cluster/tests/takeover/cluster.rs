//! [`Cluster`]: three or four nodes with in-memory disks and clocks of their own, which can lose power, pause and take over.
//!
//! A second pool has its drives on the same nodes, so that every fault affects both.
use crate::client::{Clients, Key, UNVERSIONED, VERSIONED};
use crate::network::{Endpoint, NODES, Network, OBSERVER};
use crate::{DEADLINE, within};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use storage_cluster::Layout;
use storage_cluster::drives::{ClusterDrives, DriveHost, Fence, Placement, ShardDrives, pool_terms};
use storage_core::clock::{Clock, SystemClock};
use storage_drive::entropy;
use storage_drive::folder::SetLayout;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_drive::local::{LocalSource, SharedByDrives};
use storage_drive::superblock::Superblock;
use storage_model::quorum::SetQuorum;
use storage_model::quorum::participant::KeyView;
use storage_model::version::Origin;
use storage_object::pools::{PoolKeeper, SetId};
use storage_object::{Healer, Objects, Versioning, Watchdog};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};
use tokio::time::Instant;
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
    /// The drives of pool 2 and their healer, if it is attached.
    added: Option<(ClusterDrives, Healer)>,
    /// Cancelled when the server stops, or its node loses power.
    pub stop: CancellationToken,
    pub created: Instant,
}

impl Server {
    /// Iterates over the set of each attached pool.
    pub fn sets(&self) -> impl Iterator<Item = (&ClusterDrives, &Healer)> {
        [(&self.drives, &self.healer)].into_iter().chain(self.added.as_ref().map(|(drives, healer)| (drives, healer)))
    }

    /// Runs the healers, the watchdogs and the pool keeper until the future is dropped.
    pub fn workers(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let keeper = PoolKeeper::new(self.objects.clone());
            let mut workers = vec![keeper.run(&self.stop).boxed()];
            for (ClusterDrives { term, .. }, healer) in self.sets() {
                let watchdog =
                    Watchdog::new(term.slots.clone(), term.quorum.n - term.quorum.k).with_quorum(term.quorum);
                workers.extend([healer.run(&self.stop).boxed(), watchdog.run().boxed()]);
            }
            join_all(workers).await;
        })
    }

    /// Waits until the drive in `slot` of each pool is attached again, without healing it.
    pub async fn attach(&self, slot: usize) {
        for (drives, healer) in self.sets() {
            let slot = &drives.term.slots[slot];
            let is_attached = async || {
                healer.look_at(slot).await;
                slot.takes_writes()
            };
            assert!(within(DEADLINE, is_attached).await, "drive {}: {:?}", slot.slot(), slot.health().offline);
        }
    }
}

pub struct Cluster {
    pub layout: Layout,
    pub quorum: SetQuorum,
    pub network: Network,
    pub clients: Clients,
    pub clocks: [Arc<SkewedClock>; NODES],
    /// By pool and slot. While a node is off, its bays hold the disks with which it will start.
    pub bays: Vec<Arc<MemoryBay>>,
    pub has_panicked: Arc<AtomicBool>,
    /// The number of pools that new servers attach.
    pub attached_pools: usize,
    /// The set of each pool.
    sets: Vec<SetLayout>,
    term: u64,
}

impl Cluster {
    /// Starts a store with two empty buckets, and returns it with its primary on node 0.
    pub async fn new(drives_per_node: usize) -> (Cluster, Arc<Server>) {
        Cluster::on(NODES, drives_per_node).await
    }

    /// Starts a store like [`Cluster::new`] on this many nodes.
    pub async fn on(nodes: usize, drives_per_node: usize) -> (Cluster, Arc<Server>) {
        Cluster::with_layout(Layout::new(nodes, drives_per_node, None).unwrap(), 1).await
    }

    /// Starts a store like [`Cluster::new`], with the drives for one or two pools. Only the first is attached.
    pub async fn with_layout(layout: Layout, pools: u8) -> (Cluster, Arc<Server>) {
        let (store, drives, parity) = (entropy::id(), layout.drives() as u8, layout.parity as u8);
        let set = |pool| SetLayout { store: SetId { pool, index: 0 }.store_id(store), drives, parity };
        let sets: Vec<_> = (1..=pools).map(set).collect();
        let bay = |set: SetLayout, slot| {
            let disk = MemoryDisk::default();
            Superblock::new(set.store, entropy::id(), entropy::id(), slot, drives, parity).store(&disk).unwrap();
            Arc::new(MemoryBay::new(slot.into(), set, SharedByDrives::default(), Arc::new(disk)))
        };
        let bays = sets.iter().flat_map(|set| (0..drives).map(move |slot| bay(*set, slot))).collect();
        let (network, clients, clocks, has_panicked) = Default::default();
        let mut cluster = Cluster {
            layout,
            quorum: layout.quorum(),
            network,
            clients,
            clocks,
            bays,
            has_panicked,
            attached_pools: 1,
            sets,
            term: 0,
        };
        for node in 0..layout.nodes {
            cluster.start(node).await;
        }
        let primary = cluster.take_over(0).await;
        primary.objects.buckets.create_bucket(VERSIONED, Versioning::Enabled).await.unwrap();
        primary.objects.buckets.create_bucket(UNVERSIONED, Versioning::Unversioned).await.unwrap();
        primary.objects.sets.settle().await;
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
        let (mut hosts, power) = (Vec::new(), CancellationToken::new());
        for (pool, set) in self.sets.iter().enumerate() {
            let shared = SharedByDrives { segment_bytes: 64 << 10, ..SharedByDrives::default() };
            let mut sources = Vec::<Arc<dyn LocalSource>>::new();
            for slot in self.layout.slots_of(node) {
                let bay = &mut self.bays[pool * self.layout.drives() + slot];
                *bay = Arc::new(MemoryBay::new(slot, *set, shared.clone(), bay.disk()));
                sources.push(bay.clone());
            }
            let host = DriveHost::new(self.layout.slots_of(node).start, sources, shared.members).await;
            let network = Arc::new(Endpoint { network: self.network.clone(), node, pool, power: power.clone() });
            let others =
                ShardDrives::new(Placement { layout: self.layout, local: Some((node, host.clone())), network });
            self.spawn(node, &power, host.clone().keep_open().map(move |()| drop(others)).boxed());
            hosts.push(host);
        }
        self.network.0.send_modify(|state| state.hosts[node] = Some((hosts, power)));
    }

    /// Returns the positions in `bays` of a node's drives in all pools.
    pub fn bays_of(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.bays.len()).filter(move |bay| self.layout.slots_of(node).contains(&(bay % self.layout.drives())))
    }

    /// Cuts a node's power. Its frames in flight are lost.
    pub fn power_cut(&mut self, node: usize, loss: Loss) {
        let Some((hosts, power)) = self.network.0.borrow().hosts[node].clone() else { return };
        power.cancel();
        self.network.0.send_modify(|state| state.hosts[node] = None);
        let disks: Vec<_> = self.bays_of(node).map(|bay| (bay, self.bays[bay].disk())).collect();
        // All disks stop before any is copied, because each superblock names the log positions of the others.
        disks.iter().for_each(|(_, disk)| disk.set_fault(Some(std::io::ErrorKind::Other)));
        for (bay, disk) in disks {
            let left = Arc::new(disk.power_cut(loss));
            let (set, slot) = (self.sets[bay / self.layout.drives()], bay % self.layout.drives());
            self.bays[bay].replace(MemoryDisk::default());
            self.bays[bay] = Arc::new(MemoryBay::new(slot, set, SharedByDrives::default(), left));
        }
        for host in hosts {
            tokio::spawn(async move { host.close().await });
        }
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
        let (hosts, power) = self.network.0.borrow().hosts[node].clone().unwrap();
        let (quorum, clock, stop) = (self.quorum, self.clocks[node].clone(), power.child_token());
        let mut attaching = Vec::new();
        for (pool, host) in hosts.into_iter().enumerate().take(self.attached_pools) {
            let network =
                Arc::new(Endpoint { network: self.network.clone(), node: address, pool, power: power.clone() });
            let placement = Placement { layout: self.layout, local: Some((node, host)), network };
            attaching.push(async move {
                match fence {
                    Some(fence) => ClusterDrives::take_over(placement, fence, quorum).await.ok(),
                    None => Some(ClusterDrives::for_reading(placement, quorum).await),
                }
            });
        }
        Box::pin(async move {
            let sets = join_all(attaching).await.into_iter().collect::<Option<Vec<_>>>()?;
            let pools = pool_terms((1..).map(|pool| SetId { pool, index: 0 }).zip(&sets));
            let objects = Objects::new(vec![], 0, clock, Origin::new("here")).for_pools(&pools);
            let healers: Vec<_> =
                sets.iter().map(|drives| Healer::new(objects.clone(), drives.term.slots.clone(), 0)).collect();
            let mut sets = sets.into_iter().zip(healers);
            let (drives, healer) = sets.next()?;
            Some(Arc::new(Server { node, objects, drives, healer, added: sets.next(), stop, created: Instant::now() }))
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

    /// Makes `node` the primary while only the node `down` is off.
    pub async fn take_over_without(&mut self, node: usize, down: usize) -> Arc<Server> {
        self.power_cut(down, Loss::None);
        self.network.repair();
        for other in (0..self.layout.nodes).filter(|other| *other != down) {
            self.start(other).await;
        }
        self.take_over(node).await
    }

    /// Returns what each drive holds of a key. The view of a drive that does not answer is empty.
    pub async fn views(&self, key: Key) -> Vec<KeyView> {
        let node = (0..NODES).find(|node| self.is_running(*node)).unwrap();
        let observer = self.serve(node, OBSERVER, None).await.unwrap();
        let bucket = observer.objects.buckets.bucket_to_read(key.0).await.unwrap().id;
        let mut views = Vec::new();
        for slot in observer.sets().flat_map(|(drives, _)| &drives.term.slots) {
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
