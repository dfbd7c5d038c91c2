//! The object layer of a store that spans several nodes. Each primary creates a new one, so no cache survives a takeover.
use crate::Objects;
use crate::pool::{Pool, Sets};
use crate::set::ErasureSet;
use std::ops::Range;
use std::sync::Arc;
use storage_core::clock::{HlcClock, in_term, wall_clock};
use storage_core::seal::keyring::copy_keys;
use storage_drive::DriveSlot;
use storage_drive::interface::DriveMirror;
use storage_drive::planted::{self, Planted};
use storage_drive::superblock::FIRST_CLUSTER_EPOCH;
use storage_model::quorum::SetQuorum;

/// The drives of one erasure set on all its nodes, as one primary or one read-only node uses them.
#[derive(Clone)]
pub struct Term {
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
    pub fn for_pools(&self, pools: &[Pool<Term>]) -> Objects {
        let slots = pools.iter().flat_map(|pool| &pool.sets).flat_map(|term| &term.slots);
        let ceiling = slots.map(|slot| slot.ceiling()).max().unwrap_or_default();
        let mut clock = HlcClock::new(wall_clock(&self.0.clock), ceiling);
        if let Some(epoch) = pools[0].sets[0].epoch.filter(|_| !planted::has(Planted::EqualBallots)) {
            clock = in_term(clock, epoch / FIRST_CLUSTER_EPOCH);
        }
        let open = |_, Term { slots, quorum, epoch, local_slots }| {
            let set = ErasureSet::in_slots(slots, quorum.n - quorum.k, clock.clone(), self.0.sets.metrics.clone());
            set.across_nodes(quorum, epoch, local_slots)
        };
        let sets = Sets::new(pools.iter().map(|pool| pool.clone().map(open)).collect());
        let objects = Objects::with_sets(sets, self.0.system.origin.clone());
        copy_keys(objects.keys(), self.keys());
        objects.set_tiers(self.0.tiers.all());
        if let Some(connector) = self.0.migrations.connector.get() {
            objects.set_old_connector(connector.clone());
        }
        if let Some(is_on) = self.0.migrations.is_like_minio.get() {
            objects.set_minio_compatibility(*is_on);
        }
        if let Some(cluster) = self.0.cluster.view.get() {
            objects.set_cluster(cluster.clone());
        }
        objects
    }
}
