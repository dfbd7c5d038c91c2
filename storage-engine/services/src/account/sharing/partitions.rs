//! Copies accounts between two stores by comparing the digests of hash partitions. Pure.
//!
//! An update is complete if it has every partition that differs. The copy then equals one state of the sender, however many
//! polls that took, so nobody ever has a policy from one moment and a membership from another.
use crate::account::ManagedAccounts;
use crate::account::entry::{Entry, Id, join, split, to_json};
use crate::account::source::{OWNED_BUCKETS, OwnedBuckets};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The size of the first update of a refresh. It doubles with every second poll, so that constant changes cannot keep a
/// copy incomplete. A slow link that times out keeps what it has, and starts small again.
const FIRST_UPDATE_BYTES: usize = 256 << 10;

/// Asks a peer for the accounts that differ from the local copy.
#[derive(Debug, Serialize, Deserialize)]
pub struct Poll {
    digests: BTreeMap<u8, String>,
    round: u32,
    /// Why the copy is incomplete or out of date.
    pub(super) problem: Option<String>,
}

/// The response to a [`Poll`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Update {
    /// Identifies the copy that was polled for. Another replicator may have advanced it since.
    base: String,
    partitions: BTreeMap<u8, Partition>,
    pub(super) is_complete: bool,
    pub(super) owned_buckets: Option<OwnedBuckets>,
}

impl Update {
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Partition {
    digest: String,
    entries: Vec<(Id, Entry)>,
    #[serde(skip)]
    size_bytes: usize,
}

/// The shared accounts of one site. Empty partitions are left out.
#[derive(Default)]
pub(super) struct Partitions {
    all: BTreeMap<u8, Partition>,
    owned_buckets: Option<OwnedBuckets>,
}

impl Partitions {
    pub fn of(accounts: ManagedAccounts) -> Partitions {
        let mut all: BTreeMap<u8, Partition> = BTreeMap::new();
        for (id, entry) in split(accounts) {
            let number = Sha256::new_with_prefix(&id.name).chain_update(&id.access_key).finalize()[0];
            all.entry(number).or_default().entries.push((id, entry));
        }
        for partition in all.values_mut() {
            let text = to_json(&partition.entries);
            partition.size_bytes = text.len();
            partition.digest = digest(&text);
        }
        Partitions { all, owned_buckets: None }
    }

    pub fn accounts(&self) -> ManagedAccounts {
        let entries = self.all.values().flat_map(|partition| &partition.entries);
        let mut accounts = join(BTreeMap::from_iter(entries.map(|(id, entry)| (id, entry))));
        accounts
            .unknown
            .extend(self.owned_buckets.iter().map(|owned| (OWNED_BUCKETS.into(), serde_json::json!(owned))));
        accounts
    }

    fn digests(&self) -> BTreeMap<u8, String> {
        self.all.iter().map(|(number, partition)| (*number, partition.digest.clone())).collect()
    }

    pub fn poll(&self, round: u32, problem: Option<String>) -> Poll {
        Poll { digests: self.digests(), round, problem }
    }

    pub fn update_for(&self, poll: &Poll) -> Update {
        let base = digest(&to_json(&poll.digests));
        let mut update = Update { base, partitions: BTreeMap::new(), is_complete: true, owned_buckets: None };
        let mut free_bytes = FIRST_UPDATE_BYTES << (poll.round / 2).min(8);
        for number in BTreeSet::from_iter(self.all.keys().chain(poll.digests.keys())) {
            let own = self.all.get(number);
            if own.map(|own| &own.digest) == poll.digests.get(number) {
                continue;
            }
            if free_bytes == 0 {
                update.is_complete = false;
                break;
            }
            let partition = own.cloned().unwrap_or_default();
            free_bytes = free_bytes.saturating_sub(partition.size_bytes);
            update.partitions.insert(*number, partition);
        }
        update
    }

    /// Applies an update, unless it was made for an earlier copy. Returns whether the copy is now complete.
    pub fn take(&mut self, update: Update) -> bool {
        if update.base != digest(&to_json(&self.digests())) {
            return false;
        }
        self.all.extend(update.partitions);
        self.all.retain(|_, partition| !partition.entries.is_empty());
        self.owned_buckets = update.owned_buckets.or(self.owned_buckets.take());
        update.is_complete
    }
}

fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..12])
}
