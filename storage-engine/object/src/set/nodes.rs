//! What an erasure set does differently if its drives are on several nodes.
use super::ErasureSet;
use super::hedge::ask_some;
use super::inherited::Adoptions;
use super::staging::Staging;
use super::system_reads::SystemReads;
use crate::Error;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_drive::interface::{Drive, DriveMirror, RequestError};
use storage_drive::slot::SlotState;
use storage_drive::{DriveSlot, entropy};
use storage_model::quorum::SetQuorum;
use storage_model::record::BucketId;
use storage_model::version::Ballot;
use uuid::Uuid;

/// The number of locks that the keys share for sending their requests in order.
const SEND_LOCKS: usize = 32;

/// The state of a set whose drives are on several nodes.
#[derive(Default)]
pub(super) struct AcrossNodes {
    /// The orders in which reads ask the drives. Each begins with the local ones, and goes on node by node.
    orders: Vec<Vec<Arc<dyn Drive>>>,
    local: Range<usize>,
    /// The primary's slots, as named by its last read order. Large reads avoid their data shards where local parity can
    /// replace them.
    spared: Mutex<Range<usize>>,
    sending: [Mutex<()>; SEND_LOCKS],
    pub(super) adoptions: Adoptions,
    pub(super) staging: Staging,
    /// Whether this node only reads, while another one may be the primary.
    pub(super) is_read_only: bool,
    pub(super) system_reads: Mutex<SystemReads>,
    /// By slot, when the drive was first found offline since it was last attached (Unix ms).
    offline_since: Mutex<BTreeMap<usize, u64>>,
}

fn hash(key: &str) -> usize {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, key.as_bytes()) as usize
}

impl AcrossNodes {
    /// Returns the lock under which a request is queued for all drives, so that they see the requests of a key in one order.
    pub(super) fn lock_sending(&self, key: &str) -> MutexGuard<'_, ()> {
        self.sending[hash(key) % SEND_LOCKS].lock()
    }
}

impl ErasureSet {
    /// Makes this the set of a primary that has fenced the drives with `epoch`, or without one that of a read-only node.
    pub(crate) fn across_nodes(self, quorum: SetQuorum, epoch: Option<u64>, local: Range<usize>) -> Self {
        let (near, far): (Vec<_>, Vec<_>) = self.drives.iter().partition(|drive| local.contains(&drive.slot()));
        let order = |turn: usize| {
            let near = near.iter().cycle().skip(turn).take(near.len());
            near.chain(far.iter().cycle().skip(turn).take(far.len())).map(|drive| Arc::clone(drive)).collect()
        };
        let orders = (0..far.len().max(1)).map(order).collect();
        let nodes = AcrossNodes { orders, local, is_read_only: epoch.is_none(), ..AcrossNodes::default() };
        // Even if the wall clock steps back, no attempt of this term may look inherited.
        self.clock.observe(self.started_at);
        self.enter_epoch(epoch.unwrap_or_default());
        ErasureSet { quorum, nodes: Some(Box::new(nodes)), ..self }
    }

    /// Returns all drives in the order in which a read asks them. It depends on the key, which spreads the reads.
    pub(super) fn drives_from(&self, key: &str) -> impl Iterator<Item = &Arc<dyn Drive>> {
        let (drives, start) = match &self.nodes {
            Some(nodes) => (&nodes.orders[hash(key) % nodes.orders.len()], 0),
            None => (&self.drives, hash(key) % self.drives.len().max(1)),
        };
        drives[start..].iter().chain(&drives[..start])
    }

    /// Returns all drives in the order in which a scan asks them.
    pub(super) fn drives_to_scan(&self) -> &[Arc<dyn Drive>] {
        self.nodes.as_ref().map_or(&self.drives, |nodes| &nodes.orders[0])
    }

    /// Returns the slots of this node's drives. It is empty on a single machine, and on a node of another pool.
    pub(super) fn local_slots(&self) -> Range<usize> {
        self.nodes.as_ref().map(|nodes| nodes.local.clone()).unwrap_or_default()
    }

    /// Makes large reads leave out the data shards in these slots first, where local parity replaces some.
    pub(crate) fn spare_slots(&self, slots: Range<usize>) {
        if let Some(nodes) = &self.nodes {
            *nodes.spared.lock() = slots;
        }
    }

    pub(super) fn spared_slots(&self) -> Range<usize> {
        self.nodes.as_ref().map(|nodes| nodes.spared.lock().clone()).unwrap_or_default()
    }

    /// Returns this node's slots if reads should use their shard files, even parity. That is worth the decoding if they hold at
    /// least half of a stripe.
    pub(super) fn preferred_slots(&self) -> Option<Range<usize>> {
        self.nodes.as_ref().map(|nodes| nodes.local.clone()).filter(|local| 2 * local.len() >= self.quorum.k)
    }

    /// Returns the number of drives that are online and vote.
    pub(super) fn voters_online(&self) -> usize {
        self.drives.iter().filter(|drive| drive.takes_writes() && drive.incarnation().is_some()).count()
    }

    /// Collects the answers of at least `wanted` of these drives for a read in `bucket`.
    ///
    /// A primary caches system objects, so it must either meet every attempt that it might adopt later, or remember which drives
    /// it has read (rule 39). Three nodes always do the latter, because the former would wait for each of them.
    pub(super) async fn ask_to_read<'d, T, Asked>(
        &self,
        bucket: BucketId,
        drives: impl IntoIterator<Item = &'d Arc<dyn Drive>>,
        mut wanted: usize,
        ask: impl Fn(Arc<dyn Drive>) -> Asked,
    ) -> Result<Vec<(usize, T)>, Error>
    where
        Asked: Future<Output = (usize, Result<T, RequestError>)>,
    {
        let reads = self.nodes.as_ref().filter(|_| bucket == BucketId::SYSTEM).map(|nodes| &nodes.system_reads);
        if reads.is_some() && !self.quorum.is_on_three_nodes() {
            wanted = wanted.max(self.voters_online().min(self.quorum.wide_read()));
        }

        let narrow = reads.filter(|_| wanted < self.quorum.wide_read()).map(|reads| (reads, reads.lock().begin_read()));
        let answers = ask_some(drives, wanted, ask).await?;
        if let Some((reads, begun)) = narrow {
            reads.lock().end_read(begun, answers.iter().fold(0, |slots, (slot, _)| slots | 1 << slot));
        }
        Ok(answers)
    }

    /// Returns the number of drives that cannot know a blob, because they have been offline since before it was created.
    pub(super) fn offline_since_before(&self, blob: Uuid) -> usize {
        let (Some(nodes), Some(created)) = (&self.nodes, entropy::millis_of(blob)) else { return 0 };
        let mut offline_since = nodes.offline_since.lock();
        // Unlike one that merely hangs, such a drive gets no request until it is attached again.
        let is_detached =
            |slot: &&Arc<DriveSlot>| matches!(slot.state(), SlotState::Nobody { .. }) || slot.health().has_lost_folder;
        let offline = self.slots.iter().filter(is_detached);

        // The clock is past the ballot of every record, and so past the creation of every stored blob.
        let now = || self.clock.tick(Ballot::ZERO).millis();
        offline.filter(|drive| *offline_since.entry(drive.slot()).or_insert_with(now) < created).count()
    }

    /// Records that the drive in `slot` gets requests again.
    pub(crate) fn note_attached(&self, slot: usize) {
        if let Some(nodes) = &self.nodes {
            nodes.offline_since.lock().remove(&slot);
        }
    }

    pub(crate) fn is_on_three_nodes(&self) -> bool {
        self.quorum.is_on_three_nodes()
    }

    pub(crate) fn is_read_only_node(&self) -> bool {
        self.nodes.as_ref().is_some_and(|nodes| nodes.is_read_only)
    }

    pub(crate) fn spans_nodes(&self) -> bool {
        self.nodes.is_some()
    }

    pub(crate) fn has_stale_caches(&self) -> bool {
        self.nodes.as_ref().is_some_and(|nodes| nodes.system_reads.lock().has_missed_attempt())
    }
}
