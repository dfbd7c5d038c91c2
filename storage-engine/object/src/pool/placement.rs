//! Chooses the erasure set for new data. No choice is unsafe, because readers ask every pool.
use super::{PoolId, Sets, View};
use crate::Error;
use crate::set::ErasureSet;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::quorum::participant::KeyView;
use storage_model::record::{BucketId, COLD_COPIES, Record};
use storage_model::version::Ballot;

/// While another pool has room, a set takes no new data once less than this fraction of it is free. Compaction needs the rest.
const FREE_MIN: f64 = 0.05;
/// The field in which a part or a transfer chunk has the hash of its object's key.
const FIELD: &str = "key-hash";

/// The hash that selects a key's set in each pool. It is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash(pub u64);

/// The finalizer of the `SplitMix64` generator. A CRC alone is linear, and also selects the drives that a read asks.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

impl KeyHash {
    /// Selects the first set of each pool, so that a scan of system objects asks few drives.
    pub(super) const SYSTEM: KeyHash = KeyHash(0);

    pub(crate) fn of(key: &str) -> KeyHash {
        KeyHash(mix(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, key.as_bytes())))
    }

    pub(super) fn of_record(bucket: BucketId, key: &str) -> KeyHash {
        if bucket == BucketId::SYSTEM && !key.starts_with(COLD_COPIES) { KeyHash::SYSTEM } else { KeyHash::of(key) }
    }

    /// Returns the fields of a system object whose data must stay with this key when it moves.
    pub(crate) fn to_fields(self) -> BTreeMap<String, String> {
        [(FIELD.to_owned(), self.0.to_string())].into()
    }

    /// Returns the hash by which a record moves to another pool.
    pub(super) fn to_move(record: &Record) -> KeyHash {
        let birth = record.version.birth.as_ref().filter(|_| record.bucket == BucketId::SYSTEM);
        let stored = birth.and_then(|birth| birth.metadata.get(FIELD)?.parse().ok());
        stored.map_or_else(|| KeyHash::of_record(record.bucket, record.key()), KeyHash)
    }

    pub(super) fn set_index(self, sets: usize) -> usize {
        (self.0 % sets as u64) as usize
    }
}

/// An erasure set that could store new data, with the facts that placement compares.
#[derive(Clone, Copy)]
struct Offer {
    pool: PoolId,
    is_writable: bool,
    /// Whether the data fits, and whether it leaves [`FREE_MIN`] free.
    room: (bool, bool),
    /// The ballot of the key's last write in this set.
    last_write: Option<Ballot>,
    /// The free bytes of the whole pool.
    weight: u64,
}

/// Returns the position of the best offer. A key stays where it is while there is room. New keys are spread by weighted
/// rendezvous hashing, so that concurrent writers and the parts of an upload nearly always agree.
fn best_offer(offers: &[Offer], hash: KeyHash) -> Option<usize> {
    let score = |offer: &Offer| {
        let uniform = ((mix(hash.0 ^ mix(offer.pool.into())) >> 12) as f64 + 0.5) / (1u64 << 52) as f64;
        // Positive numbers sort like their bits.
        (offer.weight as f64 / -uniform.ln()).to_bits()
    };
    let rank = |offer: &Offer| (offer.is_writable, offer.room, offer.last_write, score(offer));
    (0..offers.len()).max_by_key(|at| rank(&offers[*at]))
}

/// What one drive of a set knows about a key. It may be outdated.
pub(super) type Glance = (Arc<ErasureSet>, KeyView);

/// Reads a key from one drive of each set.
pub(super) async fn glance(sets: Vec<Arc<ErasureSet>>, bucket: BucketId, key: &str) -> Result<Vec<Glance>, Error> {
    let views = try_join_all(sets.iter().map(|set| set.glance(bucket, key))).await?;
    Ok(sets.into_iter().zip(views).collect())
}

impl View {
    /// Chooses among the sets that `hash` selects, and those in which `known` has found the key.
    pub(super) fn choose(&self, hash: KeyHash, known: &[Glance], bytes: u64) -> Arc<ErasureSet> {
        let last_write = |set: &ErasureSet| {
            let records = known.iter().filter(|(of, _)| of.id == set.id).flat_map(|(_, view)| &view.records);
            records.filter(|record| !record.version.is_stub()).map(|record| record.ballot).max()
        };
        let mut sets = self.at(hash);
        sets.extend(known.iter().filter(|(_, view)| !view.records.is_empty()).map(|(set, _)| set.clone()));
        sets.retain(|set| self.is_active(set));
        let offer = |set: &Arc<ErasureSet>| {
            let capacity = set.capacity().recent();
            let left = capacity.free_bytes.saturating_sub(bytes);
            Offer {
                pool: set.id.pool,
                is_writable: set.admission().check_writable().is_ok(),
                room: (left > 0, left as f64 > FREE_MIN * capacity.usable_bytes as f64),
                last_write: last_write(set),
                weight: left.saturating_mul(self.entry(set.id.pool).map_or(1, |pool| pool.sets as u64)),
            }
        };
        let at = best_offer(&sets.iter().map(offer).collect::<Vec<_>>(), hash);
        sets.swap_remove(at.expect("the last active pool cannot be drained"))
    }
}

impl Sets {
    /// Returns the set in which to store new data of a key.
    pub(crate) async fn place(
        &self,
        bucket: BucketId,
        key: &str,
        bytes: Option<u64>,
    ) -> Result<Arc<ErasureSet>, Error> {
        let view = self.ready().await?;
        if let Some(set) = &view.only {
            return Ok(set.clone());
        }
        let mut sets = view.for_key(bucket, key);
        sets.retain(|set| view.is_active(set));
        let known = if sets.len() > 1 { Box::pin(glance(sets, bucket, key)).await? } else { Vec::new() };
        Ok(view.choose(KeyHash::of_record(bucket, key), &known, bytes.unwrap_or(0)))
    }

    /// Returns the set in which to store new data of a key of which only the hash is known.
    pub(crate) async fn place_by_hash(&self, hash: KeyHash) -> Result<Arc<ErasureSet>, Error> {
        Ok(self.ready().await?.choose(hash, &[], 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share_of_second(offers: [Offer; 2]) -> usize {
        (0..10_000).filter(|key| best_offer(&offers, KeyHash::of(&format!("logs/{key}"))) == Some(1)).count()
    }

    #[test]
    fn new_keys_follow_free_space_and_others_stay_while_there_is_room() {
        let small = Offer { pool: 1, is_writable: true, room: (true, true), last_write: None, weight: 1 << 30 };
        let large = Offer { pool: 2, weight: 3 << 30, ..small };
        assert!((7_300..7_700).contains(&share_of_second([small, large])));
        let home = Offer { last_write: Some(Ballot::ZERO), ..small };
        assert_eq!(share_of_second([home, large]), 0);
        assert_eq!(share_of_second([Offer { room: (true, false), ..home }, large]), 10_000);
        assert_eq!(share_of_second([Offer { is_writable: false, ..home }, large]), 10_000);
    }

    #[test]
    fn the_hash_of_a_key_never_changes() {
        assert_eq!(KeyHash::of("123456789"), KeyHash(0xabb9_b4b6_a59f_0eb1));
    }
}
