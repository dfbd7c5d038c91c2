//! What the object layer knows about the nodes of a store that spans several.
use crate::pool::Sets;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
pub use storage_protocol::cluster::{ClusterReport, NodeReport, NodeRole};
use storage_protocol::locations::{DriveLocation, Locations};

/// The nodes of a store, as this node sees them now.
pub trait ClusterView: Send + Sync + 'static {
    /// Returns the state of every node.
    fn report(&self) -> ClusterReport;
    /// Returns the running nodes whose master key file has no key with this name and fingerprint.
    fn nodes_without_key(&self, name: &str, fingerprint: &str) -> Vec<String>;
    /// Returns the nodes, directories and zones of the drives.
    fn locations(&self) -> Locations {
        Locations::default()
    }
    /// Returns the pools that an operator has given up.
    fn abandoned_pools(&self) -> Vec<u8> {
        Vec::new()
    }
}

/// The nodes and drive locations of the store.
pub struct Cluster {
    sets: Arc<Sets>,
    /// Set only if the store spans several nodes.
    pub(crate) view: OnceLock<Arc<dyn ClusterView>>,
    /// The directories of each pool of a store on one machine, in the order of its drives.
    directories: Mutex<BTreeMap<u8, Vec<PathBuf>>>,
}

impl Cluster {
    pub(crate) fn new(sets: Arc<Sets>) -> Self {
        Cluster { sets, view: Default::default(), directories: Mutex::new(BTreeMap::new()) }
    }

    pub fn set_directories(&self, pool: u8, directories: Vec<PathBuf>) {
        self.directories.lock().insert(pool, directories);
    }

    /// Sets the view of the store's nodes. Only the first call has an effect.
    pub fn set_cluster(&self, cluster: Arc<dyn ClusterView>) {
        let _ = self.view.set(cluster);
    }

    /// Returns the state of the store's nodes, or `None` if it runs on one machine.
    pub fn cluster_report(&self) -> Option<ClusterReport> {
        self.view.get().map(|cluster| cluster.report())
    }

    /// Returns where the drives are, without accessing one.
    pub fn locations(&self) -> Locations {
        let mut locations = self.view.get().map(|cluster| cluster.locations()).unwrap_or_default();
        for set in self.sets.in_use() {
            let of_pool = self.directories.lock().get(&set.id.pool).cloned().unwrap_or_default();
            let of_set = of_pool.iter().skip(usize::from(set.id.index) * set.drives.len()).take(set.drives.len());
            locations.drives.extend(of_set.enumerate().map(|(slot, directory)| DriveLocation {
                drive: set.drive_number(slot) as u32,
                path: Some(directory.display().to_string()),
                ..DriveLocation::default()
            }));
            let mut by_device: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
            for (device, slot) in set.drives.iter().filter_map(|drive| Some((drive.health().device?, drive.slot()))) {
                by_device.entry(device).or_default().push(set.drive_number(slot) as u32);
            }
            locations.shared_file_systems.extend(by_device.into_values().filter(|drives| drives.len() > 1));
        }
        locations.shared_file_systems.sort();
        locations
    }
}
