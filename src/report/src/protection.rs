//! The report on the data that no link will send: unprotected buckets, and the versions that a bucket's rules leave out.
use super::site_replication::SiteReplicationReport;
use super::{Code, Condition, LinkReport, ReasonCode};
use isthmus_support::words::{bytes, count, some_of, utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What this site holds and does not send. It is empty at a site without peers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProtectionReport {
    /// The buckets that no rule replicates or, in a report on one peer, that none replicates to it.
    pub unprotected: Vec<Unprotected>,
    /// The versions in replicated buckets that the rules do not send.
    pub unsent: Vec<Unsent>,
    /// The replicated buckets in which noncurrent versions never expire; absent if the store does not say.
    pub unbounded_history: Option<Vec<String>>,
    /// The buckets in which a mass delete was replicated within the last hour.
    pub mass_deletes: Vec<String>,
    /// The buckets for which `unsent` is incomplete or out of date.
    pub unchecked: Vec<Unchecked>,
    /// Why the site's buckets are unknown. The lists are incomplete then.
    pub unknown: Option<String>,
    /// In a report on one peer, the off-site copies of its buckets that this site feeds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependent_copies: Vec<DependentCopy>,
}

/// An S3 target or an archive that gets nothing from this site's rules while the site is down.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DependentCopy {
    pub peer: String,
    pub buckets: BTreeSet<String>,
}

/// A bucket without a rule. If a peer sends to the bucket, only the versions that were written here count.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Unprotected {
    pub bucket: String,
    /// The number of versions; absent for an external store.
    pub versions: Option<u64>,
    pub bytes: Option<u64>,
    /// Whether a conflict in site replication is the cause. The remedy is then to resolve it, and not to add a rule.
    pub is_in_conflict: bool,
    /// Whether site replication leaves the bucket out on purpose, at this site or at the peer.
    pub is_excluded: bool,
}

/// Why this site does not send a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UnsentCause {
    /// A third site wrote it, the peer lacks it, and no site sends it there.
    NotRelayed,
    /// A third site wrote it, and the peer lacks it but expects it from another site.
    Awaited,
    /// It is awaited, and more than 15 minutes old.
    Overdue,
    /// No rule's filter matches it.
    Filtered,
    /// It is older than a rule that skips existing objects.
    TooOld,
    /// It was written here, in a bucket that this site only receives.
    NoRule,
}

/// The versions of one bucket that are not sent to one peer, for one cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unsent {
    pub bucket: String,
    pub peer: String,
    pub cause: UnsentCause,
    /// The rule to change.
    pub rule: String,
    pub is_active_active: bool,
    /// The third site that wrote the versions, if that is the cause.
    pub origin: Option<String>,
    pub versions: u64,
    pub bytes: u64,
}

/// A bucket that could not be searched for the versions that are not sent to a peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unchecked {
    pub bucket: String,
    pub peer: String,
    pub why: String,
    /// Whether the last search failed. Otherwise it has not finished.
    pub has_failed: bool,
    /// When the last complete search began, in Unix milliseconds. The report has its results.
    pub checked_at: Option<u64>,
    /// Whether the present rules and grants can produce such versions. Otherwise only a former peer can have left some.
    pub is_likely: bool,
}

impl Unsent {
    /// Describes the versions, and the remedy.
    pub fn message(&self) -> String {
        let Unsent { bucket, peer, rule, .. } = self;
        let what = format!("{} ({}) of bucket {bucket}", count(self.versions, "version"), bytes(self.bytes));
        let origin = self.origin.as_deref().unwrap_or("this site");
        match self.cause {
            UnsentCause::NotRelayed if !self.is_active_active => format!(
                "{peer} will never get {what} that {origin} wrote, because rule {rule} sends only this site's own; set \
                 forward: All in the rule's source, or run: isthmus rule set {rule} --forward all"
            ),
            UnsentCause::NotRelayed => format!(
                "{peer} will never get {what} that {origin} wrote; replicate the bucket from {origin} to {peer}, or set \
                 forward: All in rule {rule} and origins: [\"*\"] in the grant at {peer}"
            ),
            UnsentCause::Awaited | UnsentCause::Overdue => format!(
                "{peer} still lacks {what} that {origin} wrote, which rule {rule} does not relay; check the status of {origin}"
            ),
            UnsentCause::Filtered => format!("{what} will not be sent to {peer}; widen the filter of rule {rule}"),
            UnsentCause::TooOld => {
                format!("{what} will not be sent to {peer}; enable replicate.existingObjects in rule {rule}")
            }
            UnsentCause::NoRule => format!("no rule sends {what} to {peer}"),
        }
    }

    /// Whether the versions degrade the site.
    pub fn is_fault(&self) -> bool {
        self.cause == UnsentCause::NotRelayed
    }
}

impl Unprotected {
    /// Names the bucket with its size, such as `logs (2 versions, 1.0KiB)`.
    pub fn label(&self) -> String {
        match self.versions.zip(self.bytes) {
            None => self.bucket.clone(),
            Some((0, _)) => format!("{} (empty)", self.bucket),
            Some((versions, size)) => format!("{} ({}, {})", self.bucket, count(versions, "version"), bytes(size)),
        }
    }
}

impl Unchecked {
    pub fn message(&self) -> String {
        let Unchecked { bucket, peer, why, .. } = self;
        let last = self.checked_at.map(|at| format!("; the figures are from {}", utc(at))).unwrap_or_default();
        format!("whether bucket {bucket} has versions that no rule sends to {peer}: {why}{last}")
    }
}

impl ProtectionReport {
    /// Marks the unprotected buckets that are in conflict with `peer`, or without one with any member.
    pub fn mark_conflicts(&mut self, sites: &SiteReplicationReport, peer: Option<&str>) {
        let members = sites.members.iter().filter(|member| peer.is_none_or(|peer| peer == member.peer));
        let names = BTreeSet::from_iter(members.flat_map(|member| member.all_conflicts()).map(|it| it.bucket.as_str()));
        for found in &mut self.unprotected {
            found.is_in_conflict = names.contains(found.bucket.as_str());
        }
    }

    /// Returns the conditions that degrade the site.
    pub fn conditions(&self) -> Vec<Condition> {
        let condition =
            |it: &Unsent| Condition::new(&format!("ReplicationRule/{}", it.rule), Code::NotRelayed, it.message());
        self.unsent.iter().filter(|it| it.is_fault()).map(condition).collect()
    }

    /// Gives a condition to each link whose off-site copy is incomplete, however small its lag is.
    pub fn mark_incomplete(&self, links: &mut [LinkReport]) {
        for unsent in self.unsent.iter().filter(|it| it.is_fault() && !it.is_active_active) {
            let link = links.iter_mut().find(|link| link.rule == unsent.rule && link.peer == unsent.peer);
            if let Some(link) = link.filter(|link| link.not_relayed().is_none()) {
                link.conditions.push(ReasonCode::NotRelayed.condition(unsent.message(), false));
            }
        }
    }

    /// Returns the unsent versions, except those that are probably on their way from another site.
    pub fn lasting(&self) -> impl Iterator<Item = &Unsent> {
        self.unsent.iter().filter(|it| it.cause != UnsentCause::Awaited)
    }

    /// Returns the remarks for the first line of a status. They do not change the verdict.
    pub fn remarks(&self) -> Vec<String> {
        let mut partial = Vec::from_iter(self.lasting().filter(|it| !it.is_fault()).map(|it| it.bucket.as_str()));
        partial.dedup();
        let unprotected = Vec::from_iter(self.unprotected.iter().map(|it| it.bucket.as_str()));
        let kinds = [(unprotected, "not replicated"), (partial, "replicated only in part")];
        let found = kinds.into_iter().filter(|(names, _)| !names.is_empty());
        found
            .map(|(names, state)| format!("{} {state} ({})", count(names.len(), "bucket"), some_of(&names, ", ")))
            .collect()
    }
}
