//! The messages by which a store pulls a member's ledger, and the receiver's state between them. Pure.
//!
//! A poll lists the digests of the partitions that the receiver has or has merged, and the update brings the others. Updates
//! are collected until one is complete, so that the receiver merges one state of the sender in one transaction.
use crate::account::entry::{Id, Kind, to_json};
use crate::account::ledger::record::Record;
use crate::account::ledger::{Ledger, PARTITIONS, SESSION_SECRETS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The size of the first update. It doubles three times, and a slow link that times out starts small again.
const FIRST_UPDATE_BYTES: usize = 256 << 10;
/// The most that a ledger, or the collected updates of one member, may grow to through peers.
const LEDGER_BYTES_MAX: usize = 256 << 20;
const NAME_BYTES_MAX: usize = 512;

/// Asks a member for the records that this store may lack.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Poll {
    /// The run of the store that asks. The digests say nothing about a later one.
    actor: String,
    digests: BTreeSet<u64>,
    round: u32,
    /// Whether some of the digests belong to updates that are not applied yet.
    pub(super) is_collecting: bool,
    /// The [`Update::made_millis`] of the last update that was applied.
    pub(super) applied_millis: u64,
    /// The session secrets that were retired here. A sender that receives nothing would not learn of them otherwise.
    pub(super) retired: BTreeSet<String>,
    /// Whether the member should hold an empty update back until something changes.
    pub(super) waits: bool,
    pub(super) problems: Vec<String>,
}

/// The response to a [`Poll`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Update {
    actor: String,
    partitions: BTreeMap<u16, Partition>,
    is_complete: bool,
    /// The sender's wall clock, which only the sender interprets.
    made_millis: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Partition {
    digest: u64,
    records: Vec<(Id, Record)>,
}

impl Poll {
    pub(in crate::account) fn answer(&self, ledger: &Ledger, made_millis: u64) -> Update {
        let mut update =
            Update { actor: self.actor.clone(), partitions: BTreeMap::new(), is_complete: true, made_millis };
        let mut free_bytes = FIRST_UPDATE_BYTES << self.round.min(3);
        for (&number, &digest) in ledger.digests.iter().filter(|(_, digest)| !self.digests.contains(digest)) {
            if free_bytes == 0 {
                update.is_complete = false;
                break;
            }
            let (records, size_bytes) = ledger.partition(number);
            free_bytes = free_bytes.saturating_sub(size_bytes);
            update.partitions.insert(number, Partition { digest, records });
        }
        update
    }
}

impl Update {
    pub(in crate::account) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }
}

/// What this run of a store has received from one member.
#[derive(Default)]
pub(in crate::account) struct Inbox {
    merged: BTreeMap<u16, u64>,
    /// The partitions that are not merged yet, each with its encoded size.
    collected: BTreeMap<u16, (Partition, usize)>,
    collected_millis: u64,
    applied_millis: u64,
}

impl Inbox {
    pub fn poll(&self, ledger: &Ledger, actor: &str, round: u32) -> Poll {
        let collected = self.collected.values().map(|(partition, _)| &partition.digest);
        Poll {
            actor: actor.to_owned(),
            digests: ledger.digests.values().chain(self.merged.values()).chain(collected).copied().collect(),
            round,
            is_collecting: !self.collected.is_empty(),
            applied_millis: self.applied_millis,
            retired: ledger.get(&SESSION_SECRETS).map(|slot| slot.record.removed.clone()).unwrap_or_default(),
            ..Poll::default()
        }
    }

    /// Keeps an update. Returns whether the collected ones should now be merged.
    ///
    /// # Errors
    /// The member has sent more than a ledger can hold.
    pub fn collect(&mut self, update: Update, actor: &str) -> anyhow::Result<bool> {
        if update.actor != actor {
            return Ok(false);
        }
        for (number, partition) in update.partitions {
            anyhow::ensure!(number < PARTITIONS, "the update has the invalid partition {number}");
            let size_bytes = to_json(&partition).len();
            self.collected.insert(number, (partition, size_bytes));
        }
        if self.collected.values().map(|(_, bytes)| bytes).sum::<usize>() > 2 * LEDGER_BYTES_MAX {
            self.collected.clear();
            anyhow::bail!("the shared accounts exceed {} MiB", LEDGER_BYTES_MAX >> 20);
        }
        self.collected_millis = update.made_millis;
        Ok(update.is_complete)
    }

    /// Returns the collected records that differ from those in `ledger`, and the partitions with records that are refused.
    /// A refused record never holds back the others, which may be revocations.
    pub fn records(&self, ledger: &Ledger) -> (Vec<(Id, Record)>, BTreeSet<u16>) {
        let mut records = Vec::new();
        let mut refused = BTreeSet::new();
        for (number, (partition, _)) in &self.collected {
            for (id, record) in &partition.records {
                let own = ledger.get(id).map(|slot| &slot.record);
                if !is_valid(id) || !record.is_valid() || (own.is_none() && ledger.size_bytes > LEDGER_BYTES_MAX) {
                    refused.insert(*number);
                } else if own != Some(record) {
                    records.push((id.clone(), record.clone()));
                }
            }
        }
        (records, refused)
    }

    /// Notes that the result of [`Inbox::records`] is stored.
    pub fn confirm(&mut self, refused: &BTreeSet<u16>) {
        let merged = std::mem::take(&mut self.collected).into_iter().filter(|(number, _)| !refused.contains(number));
        self.merged.extend(merged.map(|(number, (partition, _))| (number, partition.digest)));
        if refused.is_empty() {
            self.applied_millis = self.collected_millis;
        }
    }
}

fn is_valid(id: &Id) -> bool {
    let is_text = |text: &str| (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
    match id.kind {
        Kind::Policy | Kind::Group => is_text(&id.name) && id.access_key.is_empty(),
        Kind::User => crate::account::is_valid_name(&id.name) && id.access_key.is_empty(),
        Kind::Key => is_text(&id.name) && is_text(&id.access_key),
        _ => *id == SESSION_SECRETS,
    }
}
