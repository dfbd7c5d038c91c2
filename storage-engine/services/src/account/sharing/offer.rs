//! Selects the accounts for a peer on an earlier release. Pure.
//!
//! Such a peer silently refuses a whole update, with its revocations, if that does not fit beside its own accounts. Each offer
//! therefore has a marker policy, which the replicator then looks for at the peer, and offers shrink until one is applied.
//! Leaving an account out removes it there, so every offer carries all revocations.
use super::partitions::digest;
use crate::account::entry::{Entry, Id, Kind, to_json};
use crate::account::table::Table;
use crate::account::{ACCOUNTS_BYTES_MAX, ManagedAccounts, ManagedPolicy};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long offers stay reduced before everything is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(120);

/// The offers to one peer.
#[derive(Default)]
pub(super) struct Offers {
    /// The marker policy's name and the size of the last offer.
    last: Option<(String, usize)>,
    is_confirmed: bool,
    /// The size of the last offer that was applied.
    applied_bytes: usize,
    /// The number of consecutive offers that were not applied.
    misses: u32,
    /// The reduced size limit, and when it was set.
    limit: Option<(usize, Instant)>,
}

impl Offers {
    /// Returns the marker of the last offer, unless the peer is known to have it.
    pub fn unconfirmed(&self) -> Option<String> {
        self.last.clone().filter(|_| !self.is_confirmed).map(|(marker, _)| marker)
    }

    /// Returns the next offer of the site `site`, and the problem with the peer's copy.
    pub fn next(
        &mut self,
        own: &Table,
        site: &str,
        has_marker: Option<bool>,
        now: Instant,
    ) -> (ManagedAccounts, Option<String>) {
        self.record(has_marker, now);
        let is_in_doubt = self.unconfirmed().is_some();
        self.limit.take_if(|(_, since)| !is_in_doubt && now - *since > RETRY_INTERVAL);
        let (ids, size_bytes) = select(own, site, self.limit.map_or(ACCOUNTS_BYTES_MAX, |(bytes, _)| bytes));
        let mut offer = own.part(&ids);
        offer.id = own.common().and_then(|common| common.id.clone());
        let marker = format!("shared-accounts-{}", digest(&to_json(&(site, &offer))));
        let deny = json!({"Effect": "Deny", "Action": "s3:*", "Resource": "*"});
        let document = json!({"Version": "2012-10-17", "Statement": [deny]});
        offer.policies.insert(marker.clone(), ManagedPolicy { document, is_generated: true, ..Default::default() });
        let last = Some((marker, size_bytes));
        self.is_confirmed &= self.last == last;
        self.last = last;

        let left_out = own.iter().filter(|(id, _)| id.kind != Kind::Common).count() - ids.len();
        let problem = if is_in_doubt {
            Some("it has not confirmed the last update, so revoked keys may still work there; upgrade it".into())
        } else {
            (left_out > 0).then(|| {
                format!("its release has no space for {left_out} users, keys, groups and policies; upgrade it")
            })
        };
        (offer, problem)
    }

    fn record(&mut self, has_marker: Option<bool>, now: Instant) {
        let (Some(has_marker), Some((_, size_bytes))) = (has_marker, self.last.clone()) else { return };
        self.is_confirmed = has_marker;
        if has_marker {
            self.applied_bytes = size_bytes;
            self.misses = 0;
            return;
        }
        self.misses += 1;
        let bytes = match self.misses {
            1 if self.applied_bytes > 0 => self.applied_bytes,
            // One response may just have been lost, which must not cost the peer any working users.
            1 => size_bytes,
            2 => size_bytes / 8 * 7,
            3 => size_bytes / 4 * 3,
            _ => size_bytes / 2,
        };
        self.limit = Some((bytes, now));
    }
}

/// Returns the entries that fit into `bytes_max` at the peer, and their size. The oldest enabled keys come first, so that
/// what works there keeps working. Nobody is selected without all of their groups and policies.
fn select(own: &Table, site: &str, bytes_max: usize) -> (BTreeSet<Id>, usize) {
    let mut candidates = Vec::from_iter(own.iter().filter(|(id, _)| id.kind != Kind::Common));
    candidates.sort_by_key(|(_, entry)| match entry {
        Entry::Key(key) if !key.is_disabled() => key.made_millis,
        _ => u64::MAX,
    });
    let size_of = |id: &Id| match own.get(id) {
        Some(Entry::Key(key)) => to_json(key).len() + 1,
        // The peer stores the name and the source too.
        entry => to_json(&entry).len() + id.name.len() + site.len() + 10,
    };
    let mut selected = BTreeSet::new();
    let mut size_bytes = 0;
    for (id, _) in candidates {
        if size_bytes + size_of(id) > bytes_max {
            continue;
        }
        let needed = &own.with_dependencies([id.clone()]) - &selected;
        let needed_bytes: usize = needed.iter().map(size_of).sum();
        if size_bytes + needed_bytes <= bytes_max {
            size_bytes += needed_bytes;
            selected.extend(needed);
        }
    }
    (selected, size_bytes)
}
