//! [`Agreement`]: the settings in which two nodes must agree before they talk.
//!
//! Only the pools on these two nodes are compared, and only if both list them. Pools can thus be added to the configuration,
//! corrected and dropped on one node at a time.
use crate::layout::{FIRST_POOL, pool_of};
use crate::state::first_pool;
use crate::{Layout, NodePool, PoolLayout, Topology};
use serde::{Deserialize, Serialize};
use storage_object::pools::PoolId;
use uuid::Uuid;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Agreement {
    site: String,
    /// Pool 1, whose fields are at the top level of the message. It has no names if it is not configured.
    #[serde(flatten)]
    first: PoolShape,
    #[serde(default)]
    added: Vec<(PoolId, PoolShape)>,
    /// The pool of the sender.
    #[serde(default = "first_pool")]
    pool: PoolId,
    /// The name of the node that is being called.
    called: String,
    /// `None` while a node has not found its store.
    store: Option<Uuid>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PoolShape {
    names: Vec<String>,
    /// The nodes and drives of the whole pool, and the parity of each set.
    layout: Layout,
}

impl PoolShape {
    fn of(pool: &NodePool) -> PoolShape {
        let PoolLayout { nodes, drives_per_node, set, .. } = pool.layout;
        let names = pool.members.iter().map(|member| member.name.clone()).collect();
        PoolShape { names, layout: Layout { nodes, drives_per_node, parity: set.parity } }
    }

    fn drives(&self) -> String {
        format!("{} drives per node with parity {}", self.layout.drives_per_node, self.layout.parity)
    }
}

impl Agreement {
    /// Returns what the node `own` says on a connection to the node `called`.
    pub fn new(site: String, topology: &Topology, own: usize, called: String, store: Option<Uuid>) -> Agreement {
        let added = topology.pools.iter().filter(|pool| pool.id != FIRST_POOL);
        let first = topology.pool(FIRST_POOL).map(PoolShape::of).unwrap_or_default();
        let added = added.map(|pool| (pool.id, PoolShape::of(pool))).collect();
        Agreement { site, first, added, pool: pool_of(own), called, store }
    }

    fn shape(&self, pool: PoolId) -> Option<&PoolShape> {
        let first = Some(&self.first).filter(|first| pool == FIRST_POOL && !first.names.is_empty());
        first.or_else(|| self.added.iter().find(|(id, _)| *id == pool).map(|(_, shape)| shape))
    }

    /// Iterates over the pools that were added to the sender's nodes.
    fn added_to_sender(&self) -> impl Iterator<Item = PoolId> {
        let names = self.shape(self.pool).map(|shape| &shape.names);
        self.added.iter().filter(move |(id, shape)| *id > self.pool && Some(&shape.names) == names).map(|(id, _)| *id)
    }

    /// Returns why this node cannot work with the one that sent `other`.
    pub fn mismatch(&self, other: &Agreement) -> Option<String> {
        let mut compared = vec![("site".to_owned(), other.site.clone(), self.site.clone())];
        for pool in [other.pool, self.pool].into_iter().chain(other.added_to_sender()).chain(self.added_to_sender()) {
            let Some((its, own)) = other.shape(pool).zip(self.shape(pool)) else { continue };
            let of_pool = if self.added.is_empty() { String::new() } else { format!(" of pool {pool}") };
            compared.push((format!("member list{of_pool}"), its.names.join(", "), own.names.join(", ")));
            // The nodes drop the drives of a removed pool one at a time.
            if its.layout.drives_per_node > 0 && own.layout.drives_per_node > 0 {
                compared.push((format!("layout{of_pool}"), its.drives(), own.drives()));
            }
        }
        let stores = other.store.zip(self.store).unwrap_or_default();
        compared.push(("name".to_owned(), other.called.clone(), self.called.clone()));
        compared.push(("store".to_owned(), stores.0.to_string(), stores.1.to_string()));
        let (what, its, own) = compared.into_iter().find(|(_, its, own)| its != own)?;
        Some(format!("its {what} is {its:?}, but {own:?} was expected"))
    }
}
