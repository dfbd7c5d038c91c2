//! The reports on late writes: what a lost site had acknowledged, but delivered only after a forced failover.
use super::DEFAULT_GROUP;
use isthmus_support::words::{count, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_protocol::site_roles::{Incident, Incidents};

/// The late writes of a group that wait for an operator's decision.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LateSummary {
    /// The number of keys whose late writes have been neither accepted nor dismissed.
    pub pending: u64,
    /// Whether that number is final. It is not while a lost site is away, or its writes are being counted.
    pub is_counted: bool,
    /// The pending keys of each bucket. If there are very many buckets, only some are named.
    pub buckets: BTreeMap<String, u64>,
    /// The lost sites whose late writes are not all decided.
    pub sites: BTreeSet<String>,
    /// Whether this site is on an external store, whose versions only an S3 client can download.
    pub is_external: bool,
}

/// A page of late writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LateWrites {
    /// A key can appear again on a later page.
    pub writes: Vec<LateWrite>,
    /// The position of the next page, if there is one.
    pub next: Option<String>,
}

/// The state that a key last had at a lost site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LateWrite {
    pub site: String,
    pub bucket: String,
    pub key: String,
    /// The version or delete marker that was current there, or else the last one that was deleted.
    pub version_id: String,
    /// When the site last changed the key, in Unix milliseconds.
    pub written_at: u64,
    pub is_delete: bool,
    /// Whether the version is the key's latest now.
    pub is_latest: bool,
    pub state: LateState,
    /// Whether a client has changed the key since the failover.
    pub is_changed: bool,
    /// Why a review could not write the key.
    pub error: Option<String>,
}

storage_core::word_enum! {
    /// What has become of a late write.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum LateState {
        /// Clients have never seen it, and it waits for a decision.
        #[default]
        Pending = "pending",
        /// It became current by itself, because nothing covered it.
        InEffect = "in effect",
        Accepted = "accepted",
        Dismissed = "dismissed",
    }
    pub fn name;
}

storage_core::word_enum! {
    /// An operator's decision about late writes.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum LateAction {
        /// Make them current, except in keys that a client has changed since the failover.
        Accept = "accept",
        /// Make them current in those keys too.
        Overwrite = "overwrite",
        /// Leave them in the history, from which they then expire.
        Dismiss = "dismiss",
        /// Hide what a lost site wrote to a bucket without order after its last complete time. Those writes become pending.
        Undo = "undo",
    }
    pub fn name;
}

/// Returns the command that lists the late writes of a group.
pub fn command(group: &str) -> String {
    let option = if group == DEFAULT_GROUP { String::new() } else { format!(" --group {group}") };
    format!("isthmus failover late-writes{option}")
}

fn is_counted(incident: &Incident) -> bool {
    incident.tally.as_ref().is_some_and(|tally| tally.is_complete)
}

impl LateSummary {
    pub fn of(incidents: &Incidents) -> Self {
        let mut summary = LateSummary { is_counted: true, ..LateSummary::default() };
        for incident in incidents.open().filter(|it| it.pending() > 0 || !is_counted(it)) {
            summary.pending = summary.pending.saturating_add(incident.pending());
            summary.is_counted &= is_counted(incident);
            summary.sites.insert(incident.site.clone());
            for (bucket, keys) in incident.tally.iter().flat_map(|tally| &tally.buckets) {
                let sum = summary.buckets.entry(bucket.clone()).or_default();
                *sum = sum.saturating_add(*keys);
            }
        }
        summary
    }

    /// Reminds the operator of the late writes. While a lost site is away and has sent none, its outage does that.
    pub fn note(group: &str, incidents: &Incidents) -> Option<String> {
        let summary = LateSummary::of(incidents);
        let names = |wanted: fn(&Incident) -> bool| {
            let sites = BTreeSet::from_iter(incidents.open().filter(|it| wanted(it)).map(|it| it.site.as_str()));
            Vec::from_iter(sites).join(", ")
        };

        let what = if summary.pending > 0 {
            let (number, sites) = (count(summary.pending, "late write"), names(|it| it.pending() > 0));
            let bound = if summary.is_counted { "" } else { "at least " };
            let verb = if summary.pending == 1 { "waits" } else { "wait" };
            let buckets = some_of(&Vec::from_iter(summary.buckets.keys()), ", ");
            format!("{bound}{number} of {sites} {verb} for a decision, in {buckets}")
        } else {
            let returned = names(|it| it.returned_at.is_some() && !is_counted(it));
            if returned.is_empty() {
                return None;
            }
            format!("the late writes of {returned} have not been counted yet")
        };
        Some(format!("{what}; run `{}`", command(group)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_protocol::site_roles::Tally;

    fn note(incident: Incident) -> Option<String> {
        LateSummary::note("shop", &Incidents { all: vec![incident], ..Default::default() })
    }

    #[test]
    fn the_reminder_lasts_from_the_return_until_the_last_decision() {
        let away = Incident { site: "fra".into(), ..Default::default() };
        let returned = Incident { returned_at: Some(2), ..away.clone() };
        assert_eq!(note(away), None);
        assert!(note(returned.clone()).unwrap().contains("have not been counted yet"));

        let mut tally = Tally { is_complete: true, ..Default::default() };
        tally.add("photos", 2);
        assert_eq!(
            note(Incident { tally: Some(tally), ..returned.clone() }).unwrap(),
            "2 late writes of fra wait for a decision, in photos; run `isthmus failover late-writes --group shop`"
        );
        assert_eq!(note(Incident { is_closed: true, ..returned }), None);
    }
}
