//! The object layer of a store that spans several nodes. Each primary creates a new one, so no cache survives a takeover.
use crate::Objects;
use crate::pool::{Pool, Sets};
use crate::set::ErasureSet;
use std::ops::Range;
use std::sync::Arc;
use storage_core::clock::HlcClock;
use storage_drive::DriveSlot;
use storage_drive::interface::DriveMirror;
use storage_drive::planted::{self, Planted};
use storage_drive::superblock::FIRST_CLUSTER_EPOCH;
use storage_model::quorum::SetQuorum;

/// The drives of one erasure set on all its nodes, as one primary or one read-only node uses them.
#[derive(Clone)]
pub struct SetInTerm {
    pub slots: Vec<Arc<DriveSlot>>,
    pub quorum: SetQuorum,
    /// The epoch with which a read quorum of the drives was fenced. `None` on a node that only reads.
    pub epoch: Option<u64>,
    /// The slots of this node, which are asked first.
    pub local_slots: Range<usize>,
}

impl Objects {
    /// Creates the object layer of a term over at least one pool, whose sets all have the same epoch. It shares this one's clock,
    /// origin, metrics, master keys, tiers and view of the nodes, and nothing that was read from drives.
    pub fn for_pools(&self, pools: &[Pool<SetInTerm>]) -> Objects {
        let slots = pools.iter().flat_map(|pool| &pool.sets).flat_map(|term| &term.slots);
        let ceiling = slots.map(|slot| slot.ceiling()).max().unwrap_or_default();
        let mut clock = HlcClock::new(self.clock.wall_clock(), ceiling);
        if let Some(epoch) = pools[0].sets[0].epoch.filter(|_| !planted::has(Planted::EqualBallots)) {
            clock = clock.in_term(epoch / FIRST_CLUSTER_EPOCH);
        }
        let open = |_, SetInTerm { slots, quorum, epoch, local_slots }| {
            let set = ErasureSet::in_slots(slots, quorum.n - quorum.k, clock.clone(), self.sets.metrics.clone());
            set.across_nodes(quorum, epoch, local_slots)
        };
        let sets = Sets::new(pools.iter().map(|pool| pool.clone().map(open)).collect());
        let objects = Objects::with_sets(sets, self.system.origin.clone());
        objects.keys().copy_from(self.keys());
        objects.tiers.set_tiers(self.tiers.all());
        if let Some(connector) = self.migrations.connector.get() {
            objects.migrations.set_old_connector(connector.clone());
        }
        if let Some(is_on) = self.migrations.is_like_minio.get() {
            objects.migrations.set_minio_compatibility(*is_on);
        }
        if let Some(cluster) = self.cluster.view.get() {
            objects.cluster.set_cluster(cluster.clone());
        }
        objects
    }
}
