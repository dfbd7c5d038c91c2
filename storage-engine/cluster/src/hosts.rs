//! [`Hosts`]: this node's drives in each of its erasure sets, and its connections to the drives of any set.
use crate::NodeSet;
use crate::drives::{DriveHost, DriveNetwork, Placement, ShardDrives};
use crate::net::{Purpose, Sign, Socket};
use crate::shared::{OwnSet, Shared};
use async_trait::async_trait;
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage_drive::folder::DriveFolder;
use storage_drive::local::{LocalSource, SharedByDrives};
use storage_object::pools::SetId;
use uuid::Uuid;

type BySet = BTreeMap<SetId, (OwnSet, Arc<DriveHost>)>;

#[derive(Clone)]
pub struct Hosts {
    shared: Arc<Shared>,
    store: Uuid,
    by_set: Arc<Mutex<BySet>>,
    shard_drives: Arc<Mutex<BTreeMap<SetId, Arc<ShardDrives>>>>,
}

impl Hosts {
    /// Reads the superblocks in this node's directories.
    pub async fn new(shared: Arc<Shared>, store: Uuid) -> Hosts {
        let hosts = Hosts { shared, store, by_set: Arc::default(), shard_drives: Arc::default() };
        hosts.apply_configuration().await;
        hosts
    }

    /// Keeps the drives of the configured pools open, and closes those of the others, until the future is dropped.
    pub async fn keep_open(self) {
        let mut changes = self.shared.configured.subscribe();
        loop {
            self.apply_configuration().await;
            let _opening: Vec<_> = self.all().into_iter().map(|(_, host)| crate::spawn(host.keep_open())).collect();
            _ = changes.changed().await;
        }
    }

    async fn apply_configuration(&self) {
        let configured = self.shared.own_sets();
        let open: Vec<_> = self.by_set.lock().values().cloned().collect();

        // A set stays listed until its drives are closed, so that a command can wait for that.
        for (own, host) in open.iter().filter(|(own, _)| !configured.contains(own)) {
            self.shard_drives.lock().remove(&own.set.id);
            host.close().await;
            self.by_set.lock().remove(&own.set.id);
        }

        let mut opening = Vec::new();
        for own in configured.into_iter().filter(|own| open.iter().all(|(other, _)| other != own)) {
            let by_drives = SharedByDrives::default();
            let mut sources: Vec<Arc<dyn LocalSource>> = Vec::new();
            for (slot, index) in own.slots(self.shared.node) {
                let folder = DriveFolder::new(own.paths.clone(), index, own.set.on_disk(self.store), by_drives.clone());
                sources.push(Arc::new(folder.in_slot(slot)));
            }
            let host = DriveHost::new(own.set.slots_of(self.shared.node).start, sources, by_drives.members);
            opening.push(async move { (own, host.await) });
        }
        for (own, host) in join_all(opening).await {
            let set = own.set;
            self.by_set.lock().insert(set.id, (own, host));
            // An order to rebuild a shard can arrive before any transfer has needed the other drives.
            let drives = ShardDrives::new(self.placement(set));
            self.shard_drives.lock().insert(set.id, drives);
        }
    }

    /// Returns the drives of any set for direct transfers and rebuilds.
    pub fn shard_drives(&self, set: NodeSet) -> Arc<ShardDrives> {
        self.shard_drives.lock().entry(set.id).or_insert_with(|| ShardDrives::new(self.placement(set))).clone()
    }

    /// Returns this node's drives in one set.
    pub fn of_set(&self, set: SetId) -> Option<Arc<DriveHost>> {
        self.by_set.lock().get(&set).map(|(_, host)| host.clone())
    }

    /// Returns this node's drives in each of its sets, in order.
    pub fn all(&self) -> Vec<(SetId, Arc<DriveHost>)> {
        self.by_set.lock().iter().map(|(set, (_, host))| (*set, host.clone())).collect()
    }

    pub fn placement(&self, set: NodeSet) -> Placement {
        let local = self.of_set(set.id).map(|host| (self.shared.node - set.first_node, host));
        Placement { layout: set.layout, local, network: Arc::new(SetNetwork { shared: self.shared.clone(), set }) }
    }

    /// Serves another node's connection to this node's drives in `set`.
    pub async fn serve(&self, set: SetId, socket: Socket) -> io::Result<()> {
        self.of_set(set).ok_or(io::ErrorKind::NotFound)?.serve(socket).await;
        Ok(())
    }

    pub async fn close(&self) {
        let hosts = self.all();
        join_all(hosts.iter().map(|(_, host)| host.close()).collect::<Vec<_>>()).await;
    }
}

/// The network as the drives of one set use it. They number their nodes from 0.
struct SetNetwork {
    shared: Arc<Shared>,
    set: NodeSet,
}

#[async_trait]
impl DriveNetwork for SetNetwork {
    async fn connect(&self, node: usize) -> io::Result<Socket> {
        let purpose = if self.set.id == SetId::FIRST { Purpose::Drives } else { Purpose::SetDrives(self.set.id) };
        self.shared.dial_while_up(self.set.first_node + node, purpose).await
    }

    fn is_up(&self, node: usize) -> bool {
        let nodes = self.shared.nodes.borrow();
        nodes.state(self.set.first_node + node).is_some_and(|state| state.store == nodes.own().store)
    }

    fn name(&self, node: usize) -> String {
        self.shared.name(self.set.first_node + node)
    }

    fn note_speed(&self, node: usize, is_slow: bool) {
        let (quality, node) = (&self.shared.link_quality, self.set.first_node + node);
        if is_slow { quality.note(node, Sign::SlowTransfer) } else { quality.clear(node, Sign::SlowTransfer) }
    }
}
