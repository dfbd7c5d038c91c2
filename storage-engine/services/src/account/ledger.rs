//! The replicated state of the accounts that member sites share. Pure.
//!
//! The ledger has one `record`, a CRDT, for each account name. `fields` converts between records and ordinary entries, and
//! `policy` combines concurrent policy documents. The ledger is part of the table, so both change in one write.
pub(super) mod fields;
mod policy;
pub(super) mod record;

use super::entry::{Id, Kind, to_json};
use record::{Identity, Record};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The number of hash partitions. One change sends one partition, which is about 8 KiB for 10,000 users.
pub(super) const PARTITIONS: u16 = 1024;
/// The record with the members' session secrets, one instance for each.
pub(super) const SESSION_SECRETS: Id = Id::COMMON;
/// The start of the instance that mirrors a policy or group from one site's configuration. The site's ID follows.
pub(super) const MIRROR: &str = "site:";

/// A shared record, with the state that this store derives from it. Only the record is sent to other sites.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Slot {
    pub record: Record,
    /// The local name of each instance that has an entry in the table.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, String>,
    /// The conflict that an operator must resolve, with its remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The instance of the removed user who last had the name here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<String>,
    /// Whether the name counts as reused here because it does at the user's home site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shares_history: bool,
}

impl Slot {
    /// Returns the account that the record's own name means at this site.
    pub fn bound(&self, id: &Id) -> Option<Identity> {
        let has_name = |instance: &String| self.names.get(instance) == Some(&id.name);
        self.record.identities().into_iter().find(|identity| identity.iter().any(has_name))
    }
}

/// All records of a store, with their indexes.
#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// Each slot with the hash and the encoded size of its record.
    slots: RedBlackTreeMapSync<Id, (Slot, u64, usize)>,
    by_partition: RedBlackTreeSetSync<(u16, Id)>,
    /// The XOR of the hashes in each partition.
    pub digests: RedBlackTreeMapSync<u16, u64>,
    pub problems: RedBlackTreeMapSync<Id, String>,
    /// The records that have a mirror.
    pub mirrored: RedBlackTreeSetSync<Id>,
    pub size_bytes: usize,
}

impl Ledger {
    pub fn len(&self) -> usize {
        self.slots.size()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn get(&self, id: &Id) -> Option<&Slot> {
        self.slots.get(id).map(|(slot, ..)| slot)
    }

    pub fn bound(&self, id: &Id) -> Option<Identity> {
        self.get(id)?.bound(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Id, &Slot)> {
        self.slots.iter().map(|(id, (slot, ..))| (id, slot))
    }

    /// Returns the keys that any user of this name has or had.
    pub fn keys_of(&self, user: &str) -> Vec<Id> {
        let ids = self.slots.range(Id::new(Kind::Key, user)..).map(|(id, _)| id);
        ids.take_while(|id| id.kind == Kind::Key && id.name == user).cloned().collect()
    }

    /// Returns the records of a partition, and their encoded size.
    pub fn partition(&self, number: u16) -> (Vec<(Id, Record)>, usize) {
        let mut records = Vec::new();
        let mut total_bytes = 0;
        for (_, id) in self.by_partition.range((number, Id::COMMON)..(number + 1, Id::COMMON)) {
            if let Some((slot, _, size_bytes)) = self.slots.get(id) {
                records.push((id.clone(), slot.record.clone()));
                total_bytes += size_bytes;
            }
        }
        (records, total_bytes)
    }

    /// Returns the tag and the value of each session secret that has not been retired.
    pub fn session_secrets(&self) -> Vec<(String, String)> {
        let Some(Slot { record, .. }) = self.get(&SESSION_SECRETS) else { return Vec::new() };
        let read = |tag: Identity| Some((tag.first()?.clone(), record.texts(&tag, fields::SECRET).pop_first()?));
        record.identities().into_iter().filter_map(read).filter(|(_, secret)| !secret.is_empty()).collect()
    }

    pub fn set(&mut self, id: Id, slot: Slot) {
        let number = (hash(&[&id.name, &id.access_key]) % u64::from(PARTITIONS)) as u16;
        let (old_hash, old_bytes) = self.slots.get(&id).map_or((0, 0), |(_, hash, bytes)| (*hash, *bytes));
        let (new_hash, new_bytes) = if self.get(&id).is_some_and(|old| old.record == slot.record) {
            (old_hash, old_bytes)
        } else {
            let text = to_json(&(&id, &slot.record));
            (hash(&[&text]), text.len())
        };
        self.digests.insert_mut(number, self.digests.get(&number).copied().unwrap_or(0) ^ old_hash ^ new_hash);
        self.size_bytes = self.size_bytes - old_bytes + new_bytes;
        if old_bytes == 0 {
            self.by_partition.insert_mut((number, id.clone()));
        }
        match &slot.problem {
            Some(problem) => self.problems.insert_mut(id.clone(), problem.clone()),
            None => _ = self.problems.remove_mut(&id),
        }
        if matches!(id.kind, Kind::Policy | Kind::Group) && slot.record.identities().iter().any(is_mirror) {
            self.mirrored.insert_mut(id.clone());
        }
        self.slots.insert_mut(id, (slot, new_hash, new_bytes));
    }
}

pub(super) fn is_mirror(identity: &Identity) -> bool {
    identity.iter().any(|instance| instance.starts_with(MIRROR))
}

/// Returns the first 64 bits of a SHA-256.
pub(super) fn hash(parts: &[&str]) -> u64 {
    Sha256::digest(parts.join("\n")).iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}
