//! [`ShardDrives`]: the drives of one erasure set, as a node uses them to move shards without the primary.
use super::takeover::{ClusterDrives, Placement};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// One node's sessions for the shards of a set. Direct transfers and rebuilds share them.
pub struct ShardDrives {
    placement: Placement,
    attached: OnceCell<ClusterDrives>,
}

impl ShardDrives {
    /// Creates the set's drives without connecting yet. While the result exists, this node's drives in the
    /// set use it to rebuild their shards.
    pub fn new(placement: Placement) -> Arc<ShardDrives> {
        let drives = Arc::new(ShardDrives { placement, attached: OnceCell::new() });
        if let Some((_, host)) = &drives.placement.local {
            host.set_shard_drives(&drives);
        }
        drives
    }

    /// Returns the drives, which the first call attaches.
    pub async fn get(&self) -> &ClusterDrives {
        self.attached.get_or_init(|| ClusterDrives::for_shards(self.placement.clone())).await
    }
}
