//! [`Readers`]: the store from which a node without a primary serves reads (commit protocol rule 40).
//!
//! Other nodes may still have a primary and change buckets or users. The whole store is therefore replaced every second.
use crate::drives::{ClusterDrives, pool_terms};
use crate::hosts::Hosts;
use crate::shared::Shared;
use futures::future::join_all;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_node::{Standby, TermStore};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long new requests may use what a store has cached.
const CACHE_MAX: Duration = Duration::from_secs(1);
/// How long reading the accounts may take.
const LOAD_MAX: Duration = Duration::from_secs(5);

/// A store that only reads.
pub struct Reader {
    pub store: TermStore,
    /// Why this read-only store cannot answer S3 requests, if it cannot.
    pub problem: Option<String>,
    created: Instant,
    _drives: Vec<ClusterDrives>,
}

pub struct Readers {
    pub shared: Arc<Shared>,
    pub standby: Arc<Standby>,
    /// Set once the node has opened its drives.
    pub hosts: OnceLock<Hosts>,
    pub current: Mutex<Option<Arc<Reader>>>,
}

impl Readers {
    /// Returns a store whose caches are at most a second older than this call. `None` if the node has no store yet.
    pub async fn get(&self) -> Option<Arc<Reader>> {
        let called = Instant::now();
        let mut current = self.current.lock().await;
        if current.as_ref().is_none_or(|reader| called > reader.created + CACHE_MAX) {
            *current = Box::pin(self.create()).await.map(Arc::new);
        }
        current.clone()
    }

    /// Closes the connections of the last store, once its requests have ended.
    pub fn release(&self) {
        if let Ok(mut current) = self.current.try_lock() {
            *current = None;
        }
    }

    async fn create(&self) -> Option<Reader> {
        let nodes = self.shared.nodes();
        let map = nodes.latest_group()?.map;
        let sets = nodes.attached_sets().ok()?;
        let hosts = self.hosts.get()?;
        let attaching =
            sets.iter().map(|set| ClusterDrives::for_reading(hosts.placement(*set), map.quorum(set.layout)));
        let drives = join_all(attaching.collect::<Vec<_>>()).await;
        let pools = pool_terms(sets.iter().map(|set| set.id).zip(&drives));
        let (store, created) = (self.standby.begin_reading_pools(&pools), Instant::now());
        let problem = match timeout(LOAD_MAX, self.standby.load_for_reading(&store)).await {
            // Signatures and keys expire by the clock.
            _ if nodes.clock_error(nodes.own).is_some() => Some("this node's clock differs from the others".to_owned()),
            Ok(loaded) => loaded.err().map(|error| error.to_string()),
            Err(_) => Some("the drives do not answer".to_owned()),
        };
        Some(Reader { store, problem, created, _drives: drives })
    }
}
