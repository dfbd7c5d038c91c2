//! [`ClusterDrives`]: takes over the drives of all nodes (commit protocol rule 35), or attaches them for reading (rule 40).
//!
//! A takeover has three steps, and a later primary can interrupt each of them:
//! 1. It begins a session on a majority of the nodes. Each node then refuses the requests of earlier primaries.
//! 2. It merges the member lists of those nodes, which say which drive belongs in each slot.
//! 3. It attaches the drives that match the merged list, and needs a read quorum of them.
use super::host::DriveHost;
use super::link::{DriveNetwork, Links};
use super::message::{Fence, Reply};
use super::source::NodeSource;
use crate::Layout;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::DriveSlot;
use storage_drive::interface::DriveMirror;
use storage_drive::slot::SlotState;
use storage_model::quorum::SetQuorum;
use storage_object::pools::{Pool, SetId};
use storage_object::{SetInTerm, Watchdog};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// How long each step waits for its quorum.
const STEP_MAX: Duration = Duration::from_secs(3);
/// How long a step waits for the rest once it has its quorum. The healer attaches what comes later.
const GRACE: Duration = Duration::from_millis(250);
/// How often a slot without a drive is tried again for direct transfers.
const REATTACH_INTERVAL: Duration = Duration::from_secs(2);

/// The layout of an erasure set, and how one node reaches its drives, locally or over the network.
#[derive(Clone)]
pub struct Placement {
    pub layout: Layout,
    /// The node's position among those of the set, and its drives there. `None` if it has none in this set.
    pub local: Option<(usize, Arc<DriveHost>)>,
    pub network: Arc<dyn DriveNetwork>,
}

impl Placement {
    /// Returns this node's drives if it is the set's node `node`.
    pub(super) fn host_of(&self, node: usize) -> Option<&Arc<DriveHost>> {
        self.local.as_ref().filter(|(own, _)| *own == node).map(|(_, host)| host)
    }
}

/// Groups the drives of several sets, which must be in order, into the pools that the object layer expects.
pub fn pool_terms<'a>(sets: impl IntoIterator<Item = (SetId, &'a ClusterDrives)>) -> Vec<Pool<SetInTerm>> {
    let mut pools: Vec<Pool<SetInTerm>> = Vec::new();
    for (set, drives) in sets {
        match pools.last_mut().filter(|pool| pool.id == set.pool) {
            Some(pool) => pool.sets.push(drives.term.clone()),
            None => pools.push(Pool { id: set.pool, sets: vec![drives.term.clone()] }),
        }
    }
    pools
}

/// Why a node has not become the primary.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error("the drives have already seen term {}", .0.term)]
    Fenced(Fence),
    #[error("only {found} of the {needed} nodes needed for a takeover answer")]
    TooFewNodes { found: usize, needed: usize },
    #[error("only {found} of the {needed} drives needed for a takeover are intact and online")]
    TooFewDrives { found: usize, needed: usize },
}

/// The drives of one erasure set, for one term. When it is dropped, heartbeats stop and lost sessions are not renewed.
pub struct ClusterDrives {
    pub term: SetInTerm,
    links: Arc<Links>,
    keepers: Vec<AbortOnDropHandle<()>>,
}

impl ClusterDrives {
    /// Fences a read quorum of drives, so that no earlier primary can complete a write. Every other drive is fenced before
    /// it is used, so after the first write no earlier primary can complete a read either.
    ///
    /// # Errors
    /// [`TakeoverError`]. The next attempt needs a higher fence.
    pub async fn take_over(placement: Placement, fence: Fence, quorum: SetQuorum) -> Result<Self, TakeoverError> {
        let majority = placement.layout.nodes / 2 + 1;
        let mut drives = ClusterDrives::connect(Links::new(placement, Some(fence)), quorum, majority).await;
        drives.check_fence()?;
        drives.wait_for_member_lists(majority).await?;

        // A later primary makes the nodes refuse this one, and that must not be reported as missing drives.
        drives.attach().await;
        drives.check_fence()?;

        // Every write quorum of an earlier primary includes one drive of a read quorum.
        let found = drives.term.slots.iter().filter(|slot| slot.incarnation().is_some()).count();
        if found < quorum.read() {
            return Err(TakeoverError::TooFewDrives { found, needed: quorum.read() });
        }
        Ok(drives)
    }

    /// Waits for the sessions of enough nodes that their member lists include the latest one.
    async fn wait_for_member_lists(&self, majority: usize) -> Result<(), TakeoverError> {
        // The member lists of a minority may all be outdated, and a node with empty drives has none. Unless a majority has
        // sent one, every node that is up must therefore be heard.
        let has_majority_of_lists = self.links.members.informed_nodes() >= majority;
        let needed = if has_majority_of_lists { majority } else { majority.max(self.links.nodes_up()) };

        let can_succeed = self.links.nodes_up() >= needed;
        if can_succeed {
            let mut sessions = self.links.current.subscribe();
            drop(timeout(STEP_MAX, sessions.wait_for(|all| all.iter().flatten().count() >= needed)).await);
        }

        let found = self.links.all().len();
        if found < needed { Err(TakeoverError::TooFewNodes { found, needed }) } else { Ok(()) }
    }

    /// Attaches the drives that can be reached, without changing them.
    pub async fn for_reading(placement: Placement, quorum: SetQuorum) -> ClusterDrives {
        // This node may not know that a conversion has ended, which raises the read quorum if the parity is low.
        let quorum = std::cmp::max_by_key(placement.layout.quorum(), quorum, |quorum| quorum.read());

        // A read needs a quorum for the record, and k shards for the data.
        let needed_drives = quorum.read().max(quorum.k);
        let needed_nodes = needed_drives.div_ceil(placement.layout.drives_per_node);
        let mut drives = ClusterDrives::connect(Links::new(placement, None), quorum, needed_nodes).await;
        drives.attach().await;
        drives
    }

    /// Attaches the drives for direct transfers, and keeps attaching those that return.
    pub async fn for_shards(placement: Placement) -> ClusterDrives {
        let layout = placement.layout;
        let links = Links { is_for_shards: true, ..Links::new(placement, None) };
        let mut drives = ClusterDrives::connect(links, layout.quorum(), layout.nodes - 1).await;
        drives.attach().await;

        // No object layer watches these drives, so this node detects hung ones and attaches returning ones itself.
        let watchdog = Watchdog::new(drives.term.slots.clone(), layout.parity).with_quorum(layout.quorum());
        drives.keepers.push(crate::spawn(watchdog.run()));
        for slot in drives.term.slots.clone() {
            let source = NodeSource { links: drives.links.clone(), slot: slot.slot(), runtime: Handle::current() };
            drives.keepers.push(crate::spawn(keep_attached(slot, source)));
        }
        drives
    }

    /// Begins the sessions, and waits for `needed` of them unless fewer nodes are up.
    async fn connect(links: Links, quorum: SetQuorum, needed: usize) -> ClusterDrives {
        let Links { ref placement, fence, .. } = links;
        let layout = placement.layout;
        let local_slots = placement.local.as_ref().map(|(node, _)| layout.slots_of(*node)).unwrap_or_default();
        let up = links.nodes_up();

        let links = Arc::new(links);
        let keepers = (0..layout.nodes).map(|node| crate::spawn(links.clone().keep(node))).collect();

        // The needed nodes get a whole step, and the others only a short grace, so that one slow node delays nothing.
        let mut sessions = links.current.subscribe();
        for (wanted, limit) in [(needed.min(up), STEP_MAX), (up, GRACE)] {
            let is_deposed = || links.deposed_by.borrow().is_some();
            drop(timeout(limit, sessions.wait_for(|all| all.iter().flatten().count() >= wanted || is_deposed())).await);
        }

        let term = SetInTerm { slots: Vec::new(), quorum, epoch: fence.map(Fence::epoch), local_slots };
        ClusterDrives { term, links, keepers }
    }

    /// Settles the member list, creates the slots, and attaches the drives that answer in time.
    async fn attach(&mut self) {
        let SetInTerm { slots, quorum, epoch, .. } = &mut self.term;
        assert!(slots.is_empty(), "the drives of a term are attached once");
        self.links.members.settle(epoch.unwrap_or_default(), quorum.n);

        // Each slot begins as offline, and stays so if its drive misses the deadline.
        let mut attaching = FuturesUnordered::new();
        for slot in 0..quorum.n {
            let source = Arc::new(NodeSource { links: self.links.clone(), slot, runtime: Handle::current() });
            let late = source.error(Reply::Gone("the drive has not answered yet".into()));
            slots.push(Arc::new(DriveSlot::with_storage(slot, source.clone(), Err(late))));
            attaching.push(async move { (slot, source.attach().await) });
        }

        let mut deadline = Instant::now() + STEP_MAX;
        let mut attached = 0;
        while let Ok(Some((slot, drive))) = timeout_at(deadline, attaching.next()).await {
            attached += usize::from(drive.is_ok());
            slots[slot].set_state(SlotState::of(drive));

            let can_write = attached >= quorum.write();
            if can_write {
                deadline = deadline.min(Instant::now() + GRACE);
            }
        }

        // From now on, a session that ends or finds other drives has its node's slots checked.
        self.links.slots.get_or_init(|| slots.iter().map(Arc::downgrade).collect());
    }

    /// Checks that no node has reported a later primary.
    ///
    /// # Errors
    /// [`TakeoverError::Fenced`].
    pub fn check_fence(&self) -> Result<(), TakeoverError> {
        self.links.deposed_by.borrow().map_or(Ok(()), |fence| Err(TakeoverError::Fenced(fence)))
    }

    /// Returns the handles of the drives that are known to have every write.
    pub fn in_sync(&self) -> Vec<u64> {
        let handle = |slot: &Arc<DriveSlot>| {
            // The handle is read first. It changes just before the slot's state does, while the old drive takes no writes.
            let handle = self.links.members.handle(slot.slot());
            let has_every_write =
                matches!(slot.state(), SlotState::Voting { healing: None, drive } if drive.takes_writes());
            if has_every_write { handle } else { None }
        };
        self.term.slots.iter().filter_map(handle).collect()
    }

    /// Ends all sessions, and fails the requests that are waiting for other nodes.
    pub fn close(&self) {
        self.keepers.iter().for_each(AbortOnDropHandle::abort);
        self.links.all().iter().for_each(|link| link.close("the term has ended"));
    }
}

/// Keeps a slot attached for direct transfers, until the future is dropped.
async fn keep_attached(slot: Arc<DriveSlot>, source: NodeSource) {
    loop {
        let has_no_drive = slot.watched().is_none() || slot.health().has_lost_folder;
        if has_no_drive {
            slot.set_state(SlotState::of(source.attach().await));
        }

        // The primary decides whether a shard that is missing on a new drive counts as damage.
        if let SlotState::Joining { drive, .. } = slot.state() {
            slot.set_state(SlotState::Voting { drive, healing: None });
        }

        drop(timeout(REATTACH_INTERVAL, slot.check_requested()).await);
    }
}
