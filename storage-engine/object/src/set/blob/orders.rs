//! Orders: the primary has the node of a drive verify, rebuild or repair that drive's shards, so that no shard passes through
//! the primary.
//!
//! The primary pins the blobs, sets the pace and commits the records. An order changes no record and no membership. If a node
//! declines, for example because it reaches too few shards, the primary does the work itself. So only the primary ever
//! concludes that data is lost.
//!
//! Orders and outcomes are JSON. A node declines an order that it does not know.
use super::read::BlobReader;
use super::shard::{RebuildError, Shard, ShardDamage, Storage};
use super::verify::{PageReport, ScrubPage};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use storage_drive::DriveSlot;
use storage_drive::interface::{Drive, OrderLease, RequestError};
use storage_model::record::Blob;
use uuid::Uuid;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Order {
    Scrub(ScrubPage),
    Verify(OrderedShard),
    Rebuild { shard: OrderedShard, avoid: AvoidedSlots, to: Storage },
    Repair { shard: OrderedShard, avoid: AvoidedSlots, damage: ShardDamage },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// The node has not executed the order. The string is the reason.
    Declined(String),
    Scrubbed(PageReport),
    Verified(ShardDamage),
    /// The node has reconstructed the shard from the other drives. `bad_slots` is a bitmask of those that returned no
    /// shard or a corrupt one.
    Reconstructed {
        bad_slots: u64,
    },
}

/// What a node needs to know of a shard. Shards hold ciphertext, so that includes no key.
#[derive(Serialize, Deserialize)]
pub(super) struct OrderedShard {
    blob: Uuid,
    size_bytes: u64,
    stripe_bytes: u32,
    k: u8,
    m: u8,
    first: u8,
    index: u8,
}

impl From<Shard<'_>> for OrderedShard {
    fn from(Shard { blob, index, .. }: Shard<'_>) -> OrderedShard {
        let Blob { id, size_bytes, stripe_bytes, k, m, first, .. } = *blob;
        OrderedShard { blob: id, size_bytes, stripe_bytes, k, m, first, index }
    }
}

impl OrderedShard {
    fn blob(&self) -> Blob {
        let OrderedShard { blob: id, size_bytes, stripe_bytes, k, m, first, .. } = *self;
        Blob { id, size_bytes, stripe_bytes, k, m, first, seal: None, unknown: Default::default() }
    }
}

/// The drives that a node reads last.
#[derive(Serialize, Deserialize)]
pub(super) struct AvoidedSlots {
    /// A bitmask of the slots whose drives lack their shard.
    pub(super) missing: u32,
    /// The slots of the primary node. They are read last, because every client request needs the primary's network
    /// link.
    pub(super) primary: Range<usize>,
}

impl Order {
    /// Sends the order to the drive's node, and waits for its outcome. Returns `None` if the caller must do the work
    /// itself.
    pub(super) async fn send(self, to: &dyn Drive) -> Result<Option<(Outcome, OrderLease)>, RequestError> {
        let order = serde_json::to_vec(&self).expect("an order has no map");
        let Some((outcome, lease)) = to.order(order.into()).await? else { return Ok(None) };
        match serde_json::from_slice(&outcome).unwrap_or_else(|error| Outcome::Declined(error.to_string())) {
            Outcome::Declined(why) => {
                tracing::debug!(drive = to.slot(), why, "A node has declined to work on a shard.");
                Ok(None)
            }
            outcome => Ok(Some((outcome, lease))),
        }
    }
}

/// The drives of an erasure set, as a node that carries out an order reads them.
pub struct ShardSources {
    drives: Vec<Arc<dyn Drive>>,
    local: Range<usize>,
}

impl ShardSources {
    /// Takes all slots of the set, and the positions of this node's among them.
    pub fn new(slots: &[Arc<DriveSlot>], local: Range<usize>) -> ShardSources {
        ShardSources { drives: slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect(), local }
    }

    fn reader(&self, blob: &Blob, avoid: AvoidedSlots) -> Arc<BlobReader> {
        Arc::new(BlobReader::new(&self.drives, blob, avoid.missing).for_order(self.local.clone(), avoid.primary))
    }
}

/// The result of an order on the node that has carried it out.
pub struct CarriedOut {
    /// The reply to the primary.
    pub outcome: Bytes,
    /// A rebuilt shard that belongs inside its record. The node keeps it until the primary sends that record.
    pub inline_shard: Option<(Uuid, Bytes)>,
}

impl CarriedOut {
    fn new(outcome: &Outcome) -> CarriedOut {
        CarriedOut { outcome: serde_json::to_vec(outcome).expect("an outcome has no map").into(), inline_shard: None }
    }
}

/// Carries out the primary's order for a drive of this node. `sources` is only awaited if the order needs other drives.
///
/// The future may be dropped at any time. That discards an unfinished shard file.
///
/// # Errors
/// The drive itself has failed.
pub async fn carry_out(
    order: &[u8],
    drive: &dyn Drive,
    sources: BoxFuture<'_, Option<ShardSources>>,
) -> Result<CarriedOut, RequestError> {
    let declined = |why: String| Ok(CarriedOut::new(&Outcome::Declined(why)));
    let (shard, avoid, work) = match serde_json::from_slice(order) {
        Err(error) => return declined(error.to_string()),
        Ok(Order::Scrub(page)) => return Ok(CarriedOut::new(&Outcome::Scrubbed(page.verify(drive).await?))),
        Ok(Order::Verify(shard)) => {
            let damage = Shard { blob: &shard.blob(), index: shard.index, drive }.verify().await?;
            return Ok(CarriedOut::new(&Outcome::Verified(damage)));
        }
        Ok(Order::Rebuild { shard, avoid, to }) => (shard, avoid, Work::Rebuild(to)),
        Ok(Order::Repair { shard, avoid, damage }) => (shard, avoid, Work::Repair(damage)),
    };

    let Some(sources) = sources.await else { return declined("it cannot use the other drives yet".into()) };
    let blob = shard.blob();
    let shard = Shard { blob: &blob, index: shard.index, drive };
    let others = sources.reader(&blob, avoid);
    let reconstructed = match work {
        // Another repair may have finished since the primary looked, and an interrupted rewrite would delete its file.
        Work::Rebuild(Storage::File) if shard.exists().await? => Ok(None),
        Work::Rebuild(to) => shard.rebuild(&others, to).await,
        Work::Repair(damage) => shard.repair(&others, &damage).await.map(|()| None),
    };
    match reconstructed {
        Ok(inline) => {
            let outcome = Outcome::Reconstructed { bad_slots: others.bad_slots() };
            Ok(CarriedOut { inline_shard: inline.map(|bytes| (blob.id, bytes)), ..CarriedOut::new(&outcome) })
        }
        Err(RebuildError::Source(error)) => declined(error.to_string()),
        Err(RebuildError::Target(error)) => Err(error),
    }
}

/// What an order does with the other drives' shards.
enum Work {
    Rebuild(Storage),
    Repair(ShardDamage),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::set::blob::verify::PageStart;
    use futures::FutureExt;
    use storage_test_support::memory::MemoryBay;

    const ID: &str = r#""00112233-4455-6677-8899-aabbccddeeff""#;
    const SHARD: &str = r#"{"blob":ID,"size_bytes":9,"stripe_bytes":4,"k":2,"m":1,"first":0,"index":2}"#;
    const AVOID: &str = r#"{"missing":4,"primary":{"start":0,"end":1}}"#;
    const DAMAGE: &str = r#"{"is_absent":false,"stripes":[{"start":0,"end":1},{"start":2,"end":3}]}"#;

    fn expand(golden: &str) -> String {
        let record = hex::encode(include_bytes!("../../../../model/tests/golden/record.bin"));
        let parts = [("SHARD", SHARD), ("AVOID", AVOID), ("DAMAGE", DAMAGE), ("ID", ID), ("RECORD", record.as_str())];
        parts.iter().fold(golden.to_owned(), |text, (name, part)| text.replace(name, part))
    }

    fn assert_round_trip<T: Serialize + serde::de::DeserializeOwned>(golden: &str) {
        let message: T = serde_json::from_str(&expand(golden)).unwrap();
        assert_eq!(serde_json::to_string(&message).unwrap(), expand(golden));
    }

    /// Adjacent releases exchange these messages.
    #[test]
    fn golden_orders_and_outcomes_are_encoded_as_they_were() {
        for order in [
            r#"{"scrub":{"bucket":ID,"start":{"log":{"after":1,"through":2}},"keeps_purged":true,"drives":4,"returns_share":false}}"#,
            r#"{"verify":SHARD}"#,
            r#"{"rebuild":{"shard":SHARD,"avoid":AVOID,"to":"inline"}}"#,
            r#"{"rebuild":{"shard":SHARD,"avoid":AVOID,"to":"file"}}"#,
            r#"{"repair":{"shard":SHARD,"avoid":AVOID,"damage":DAMAGE}}"#,
        ] {
            assert_round_trip::<Order>(order);
        }
        for outcome in [
            r#"{"declined":"why"}"#,
            r#"{"scrubbed":{"next":null,"versions":1,"bytes":9,"damaged":["RECORD"],"share":[]}}"#,
            r#"{"verified":DAMAGE}"#,
            r#"{"reconstructed":{"bad_slots":2}}"#,
        ] {
            assert_round_trip::<Outcome>(outcome);
        }
        assert_round_trip::<PageStart>(r#"{"late":{"after":"key"}}"#);
    }

    #[tokio::test]
    async fn a_node_declines_an_unknown_order_and_one_for_which_it_has_no_sources() {
        let (_, drive) = MemoryBay::start(&MemoryBay::format(3, 1)).remove(2);
        for order in [r#"{"of_a_later_release":{}}"#, r#"{"rebuild":{"shard":SHARD,"avoid":AVOID,"to":"inline"}}"#] {
            let done = carry_out(expand(order).as_bytes(), &*drive, async { None }.boxed()).await.unwrap();
            assert!(matches!(serde_json::from_slice(&done.outcome).unwrap(), Outcome::Declined(_)), "{order}");
            assert!(done.inline_shard.is_none());
        }
    }
}
