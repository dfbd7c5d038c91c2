//! When sites were removed from the group and admitted to it: a last-writer-wins element set, which the members merge. Pure.
//!
//! A removal is sent only to the sites that have been members since it was recorded. A site that joins another group
//! therefore removes nobody there.
use isthmus_rule::resource::site_replication::REMOVED_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The last removal and the last admission of a site, in Unix milliseconds. Zero means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Dates {
    pub removed: u64,
    pub admitted: u64,
}

impl Dates {
    pub fn is_removed(self) -> bool {
        self.removed > 0 && self.removed >= self.admitted
    }

    pub fn latest(self) -> u64 {
        self.removed.max(self.admitted)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    dates: Dates,
    /// The IDs of the members to which the removal is sent.
    recipients: BTreeSet<String>,
}

/// The entries by site ID.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ledger(BTreeMap<String, Entry>);

impl Ledger {
    pub fn dates(&self, site: &str) -> Dates {
        self.0.get(site).map(|entry| entry.dates).unwrap_or_default()
    }

    /// Returns a date that is later than all known ones of a site, whatever the clock says.
    fn next_date(&self, site: &str, now_millis: u64) -> u64 {
        now_millis.max(self.dates(site).latest().saturating_add(1))
    }

    pub fn remove(&mut self, site: &str, now_millis: u64, recipients: BTreeSet<String>) {
        self.merge(site, Dates { removed: self.next_date(site, now_millis), admitted: 0 }, recipients);
    }

    pub fn admit(&mut self, site: &str, now_millis: u64) {
        self.merge(site, Dates { removed: 0, admitted: self.next_date(site, now_millis) }, BTreeSet::new());
    }

    pub fn merge(&mut self, site: &str, dates: Dates, recipients: BTreeSet<String>) {
        let entry = self.0.entry(site.to_owned()).or_default();
        if dates.removed > entry.dates.removed {
            entry.dates.removed = dates.removed;
            entry.recipients.extend(recipients);
        }
        entry.dates.admitted = entry.dates.admitted.max(dates.admitted);
        if self.0.len() > REMOVED_MAX
            && let Some(oldest) = self.0.keys().min_by_key(|site| self.dates(site).latest()).cloned()
        {
            self.0.remove(&oldest);
        }
    }

    /// Stops sending the earlier removals to a site that is becoming a member.
    pub fn forget_recipient(&mut self, site: &str) {
        self.0.values_mut().for_each(|entry| _ = entry.recipients.remove(site));
    }

    /// Returns what is sent to a member.
    pub fn for_member(&self, member: &str) -> BTreeMap<String, Dates> {
        let dates = |entry: &Entry| {
            if entry.recipients.contains(member) {
                Some(entry.dates)
            } else {
                (!entry.dates.is_removed()).then_some(Dates { removed: 0, ..entry.dates })
            }
        };
        let others = self.0.iter().filter(|(site, _)| *site != member);
        others.filter_map(|(site, entry)| Some((site.clone(), dates(entry)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_ledger_is_read() {
        let golden = r#"{"lon":{"dates":{"removed":9,"admitted":5},"recipients":["ams"]}}"#;
        let ledger: Ledger = serde_json::from_str(golden).unwrap();
        assert_eq!(ledger.dates("lon"), Dates { removed: 9, admitted: 5 });
        assert!(ledger.0["lon"].recipients.contains("ams"));
    }
}
