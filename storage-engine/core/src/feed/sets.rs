//! [`SetId`], and the change feed cursor of a store with several erasure sets, which has one position for each.
//!
//! The position in the first set keeps the fields that it has in a store of one set, so adding a pool changes no cursor.
use super::Cursor;
use super::cursor::{Foreign, Position};
use minicbor::bytes::ByteVec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use storage_model::wire::{self, Fields};
use uuid::Uuid;

/// The number of a pool, from 1. A store never uses one twice.
pub type PoolId = u8;
/// The most erasure sets in a pool.
pub const SETS_MAX: usize = 32;

/// The pool ID in [`StoreCursor::retired`] which records that some pool was abandoned.
pub const ABANDONED: PoolId = 0;

const OTHER_SETS: u32 = 32;
const RETIRED: u32 = 33;
const FIRST_ROUNDS: u32 = 34;
const IS_PARTIAL: u32 = 35;
/// The UUID version for custom layouts.
const CUSTOM_UUID: u8 = 8;

/// Identifies an erasure set within its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SetId {
    pub pool: PoolId,
    /// The set's position in its pool, from 0.
    pub index: u8,
}

impl SetId {
    /// The only set of a store that has never grown.
    pub const FIRST: SetId = SetId { pool: 1, index: 0 };

    /// Converts between the store ID in the superblocks of the first set and that of this set.
    pub fn store_id(self, other: Uuid) -> Uuid {
        Uuid::from_u128(other.as_u128() ^ u128::from(u16::from_be_bytes([self.pool ^ 1, self.index])))
    }

    /// Returns the number by which reports know the drive in slot 0.
    pub fn first_drive(self, drives_per_set: usize) -> usize {
        let of_pool = if self.pool == 1 { 0 } else { 1_000 * usize::from(self.pool) };
        of_pool + usize::from(self.index) * drives_per_set
    }

    /// Returns the pool of the drive that reports know by this number.
    pub fn pool_of_drive(drive: u32) -> PoolId {
        ((drive / 1_000) as PoolId).max(SetId::FIRST.pool)
    }

    /// Turns a new UUID into the ID of a blob of this set.
    pub fn mark_blob(self, id: Uuid) -> Uuid {
        let mut bytes = id.into_bytes();
        if self != SetId::FIRST {
            (bytes[6], bytes[7], bytes[8]) = (CUSTOM_UUID << 4 | bytes[6] & 0x0f, self.pool, 0x80 | self.index);
        }
        Uuid::from_bytes(bytes)
    }

    /// Returns the set that has the shards of a blob.
    pub fn of_blob(id: Uuid) -> SetId {
        let bytes = id.as_bytes();
        if bytes[6] >> 4 == CUSTOM_UUID { SetId { pool: bytes[7], index: bytes[8] & 0x3f } } else { SetId::FIRST }
    }
}

impl fmt::Display for SetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {} of pool {}", self.index, self.pool)
    }
}

/// A decoded cursor of a whole store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreCursor {
    /// The position in each erasure set. A set without an entry is read from its beginning.
    pub sets: BTreeMap<SetId, Cursor>,
    /// The pools that were drained. Their changes lie before this cursor.
    pub retired: BTreeSet<PoolId>,
    /// How many more times a reader that began at the start must reach the end of all logs. Until then it also receives the
    /// versions that were moved between pools, because it may not have met them at their source.
    pub first_rounds: u8,
    /// Whether the store may have further sets, which could not be read.
    pub is_partial: bool,
}

impl StoreCursor {
    /// Decodes a cursor, or returns that of the start for `None`.
    ///
    /// # Errors
    /// [`Foreign`] if it is malformed.
    pub fn parse(cursor: Option<&Cursor>) -> Result<StoreCursor, Foreign> {
        // A version can move from a set that is not read yet to one that is, so one round is not enough.
        let start = StoreCursor { first_rounds: 2, ..StoreCursor::default() };
        cursor.map_or(Ok(start), |cursor| StoreCursor::from_bytes(&cursor.0).map_err(|_| Foreign))
    }

    fn from_bytes(bytes: &[u8]) -> Result<StoreCursor, wire::Error> {
        let mut f = Fields::parse(bytes)?;
        let others: Vec<(u8, u8, ByteVec)> = f.take(OTHER_SETS)?.unwrap_or_default();
        let set = |(pool, index, bytes): (u8, u8, ByteVec)| (SetId { pool, index }, Cursor(Vec::from(bytes).into()));
        let mut cursor = StoreCursor {
            sets: others.into_iter().map(set).collect(),
            retired: f.take_bytes(RETIRED)?.into_iter().flatten().collect(),
            first_rounds: f.take(FIRST_ROUNDS)?.unwrap_or(0),
            is_partial: f.take(IS_PARTIAL)?.unwrap_or(false),
        };
        if !f.is_empty() || cursor.sets.is_empty() {
            cursor.sets.insert(SetId::FIRST, Cursor(f.to_bytes().into()));
        }
        Ok(cursor)
    }

    pub fn to_cursor(&self) -> Cursor {
        let first = self.sets.get(&SetId::FIRST).and_then(|cursor| Fields::parse(&cursor.0).ok());
        let mut f = first.unwrap_or_default();
        let others = self.sets.iter().filter(|(id, _)| **id != SetId::FIRST);
        let others: Vec<_> = others.map(|(id, at)| (id.pool, id.index, ByteVec::from(at.0.to_vec()))).collect();
        f.put_some(OTHER_SETS, &Some(others).filter(|others| !others.is_empty()));
        if !self.retired.is_empty() {
            f.put_bytes(RETIRED, &self.retired.iter().copied().collect::<Vec<_>>());
        }
        f.put_some(FIRST_ROUNDS, &Some(self.first_rounds).filter(|rounds| *rounds > 0));
        f.put_some(IS_PARTIAL, &self.is_partial.then_some(true));
        Cursor(f.to_bytes().into())
    }

    /// Whether the store has had several pools, so that versions may have moved.
    pub fn spans_pools(&self) -> bool {
        let mut pools = self.sets.keys().map(|set| set.pool);
        !self.retired.is_empty() || pools.next().is_some_and(|first| pools.any(|pool| pool != first))
    }

    /// Returns the positions in `mark`, each with this cursor's position in the same set. Drained pools are left out.
    fn paired_positions(&self, mark: &StoreCursor) -> Option<Vec<(Option<Position>, Position)>> {
        let decode = |cursor: &Cursor| Position::from_bytes(&cursor.0);
        let pair = |(id, mark)| Some((self.sets.get(id).map(decode).transpose().ok()?, decode(mark).ok()?));
        mark.sets.iter().filter(|(id, _)| !self.retired.contains(&id.pool)).map(pair).collect()
    }
}

impl Cursor {
    fn compare_decoded<T: Default>(
        &self,
        mark: &Cursor,
        compare: impl FnOnce(StoreCursor, StoreCursor) -> Option<T>,
    ) -> T {
        let both = StoreCursor::parse(Some(self)).ok().zip(StoreCursor::parse(Some(mark)).ok());
        both.and_then(|(here, mark)| compare(here, mark)).unwrap_or_default()
    }

    /// Returns the beginning of this cursor's change feed, or `None` if the cursor has an unknown format.
    pub fn rewound(&self) -> Option<Cursor> {
        let StoreCursor { mut sets, retired, .. } = StoreCursor::parse(Some(self)).ok()?;
        for at in sets.values_mut() {
            *at = Position::from_bytes(&at.0).ok()?.rewound().to_cursor();
        }
        Some(StoreCursor { sets, retired, ..StoreCursor::parse(None).ok()? }.to_cursor())
    }

    /// Whether a reader at this position has received everything acknowledged before `mark`. Returns `false` if that is
    /// unknown, as for a cursor from another store or after drives were replaced.
    pub fn has_passed(&self, mark: &Cursor) -> bool {
        self.compare_decoded(mark, |here, mark| {
            let may_lack_moved = here.first_rounds > 0 && here.spans_pools();
            let is_past = here
                .paired_positions(&mark)?
                .iter()
                .all(|(at, mark)| at.as_ref().is_some_and(|at| at.has_passed(mark)));
            Some(is_past && !may_lack_moved && !here.is_partial)
        })
    }

    /// Whether the store has lost data since its change feed ended at `mark`. `self` must be the current end of the
    /// feed.
    pub fn has_lost(&self, mark: &Cursor) -> bool {
        self.compare_decoded(mark, |here, mark| {
            let has_lost =
                |(at, mark): &(Option<Position>, _)| at.as_ref().map_or(!here.is_partial, |at| at.has_lost(mark));
            // The mark may be older than the abandoned pool, and so have no position in it.
            let has_abandoned =
                here.retired.contains(&ABANDONED) && !mark.retired.contains(&ABANDONED) && !mark.is_partial;
            Some(has_abandoned || here.paired_positions(&mark)?.iter().any(has_lost))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::cursor::{DriveLog, SetLogs};

    #[test]
    fn a_rewound_cursor_is_at_the_start_of_every_set_and_receives_moved_versions() {
        let sets = [SetId::FIRST, SetId { pool: 3, index: 0 }, SetId { pool: 3, index: 1 }];
        // The first pool may have been drained.
        for (sets, retired) in [(&sets[..], 2), (&sets[1..], 1)] {
            let at = |lsn, first_rounds| {
                let position = |set: &SetId| {
                    let drives = [Some(DriveLog { incarnation: set.store_id(Uuid::max()), filled: None })];
                    (*set, Position::end(SetLogs { epoch: 1, drives: &drives, read_quorum: 1 }, &[lsn]).to_cursor())
                };
                let sets = sets.iter().map(position).collect();
                StoreCursor { sets, retired: [retired].into(), first_rounds, is_partial: false }.to_cursor()
            };
            let start = at(9, 0).rewound().unwrap();
            assert_eq!(start, at(0, 2));
            assert!(at(9, 0).has_passed(&start) && !start.has_passed(&at(1, 0)));
        }
    }
}
