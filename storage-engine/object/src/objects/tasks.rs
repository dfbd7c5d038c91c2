//! Creates the background tasks, and gives each the services that it uses.
use super::Services;
use crate::background::collect::GRACE;
use crate::background::heal::HealerServices;
use crate::background::pools::keeper::PoolKeeper;
use crate::background::recovery_window::Windows;
use crate::{Collector, Expirer, Healer, Objects, TierKeeper};
use std::sync::Arc;
use std::time::Duration;
use storage_core::with_clones;
use storage_drive::DriveSlot;

impl Healer {
    /// Creates a healer for the drive slots of one erasure set of `objects`.
    pub fn new(objects: Objects, slots: Vec<Arc<DriveSlot>>, scrub_days: u32) -> Self {
        let Services { sets, system, buckets, feed, tiers, packs, damage, redundancy, .. } = &*objects.0;
        let services = with_clones!(HealerServices { sets, system, buckets, feed, tiers, packs, damage, redundancy });
        Healer::over(services, slots, scrub_days)
    }
}

impl Collector {
    /// Creates a garbage collector for the drives of `objects`.
    pub fn new(objects: Objects) -> Self {
        Collector::with_grace(objects, GRACE)
    }

    /// Creates a collector with a custom grace period, which gives readers time to start before data is freed.
    pub fn with_grace(objects: Objects, grace: Duration) -> Self {
        let Services { sets, system, buckets, feed, operations, reader, .. } = &*objects.0;
        let (by_set, searched) = Default::default();
        with_clones!(Collector { sets, system, buckets, feed, operations, reader; grace, by_set, searched })
    }
}

impl Expirer {
    /// Creates an expirer for the buckets of `objects`.
    pub fn new(objects: Objects) -> Self {
        let Services { sets, system, buckets, feed, tiers, writer, lifecycles, freshness, .. } = &*objects.0;
        let (windows, passes) = (with_clones!(Windows::new(sets, buckets, writer)), Default::default());
        with_clones!(Expirer { sets, system, buckets, feed, tiers, writer, lifecycles, freshness; windows, passes })
    }
}

impl TierKeeper {
    pub fn new(objects: Objects) -> Self {
        let Services { sets, system, buckets, tiers, .. } = &*objects.0;
        with_clones!(TierKeeper::over(sets, system, buckets, tiers))
    }
}

impl PoolKeeper {
    pub fn new(objects: Objects) -> PoolKeeper {
        PoolKeeper(objects.pools.clone())
    }
}
