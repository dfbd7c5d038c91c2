//! Converts snapshots to and from their released forms, in which conditions are among a report's problems.
mod causes;
mod methods;

use crate::finding::{Condition, Finding};
use crate::{ProblemReport, SiteReport, SiteSnapshot};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use storage_protocol::cluster::ClusterReport;

/// The `place` of a problem that is a condition.
const CONDITION: &str = "status";

impl ProblemReport {
    /// Whether the resource is valid, and this is a condition of it.
    pub fn is_condition(&self) -> bool {
        self.place == CONDITION
    }
}

impl crate::ScanReport {
    /// The state of the events in a few words.
    pub fn events_text(&self) -> String {
        crate::view::scans::ScanRow::of(self).events
    }
}

impl SiteSnapshot {
    /// Converts a report that was passed to a released function.
    pub fn of(report: &SiteReport) -> Self {
        SiteSnapshot { report: report.clone(), ..Self::default() }.split_problems()
    }

    /// Converts the snapshot for a released function to return.
    pub fn into_released(self) -> SiteReport {
        self.merge_problems().report
    }

    fn split_problems(mut self) -> Self {
        for problem in self.report.problems.extract_if(.., |problem| problem.is_condition()) {
            self.conditions.push(Condition {
                resource: problem.document,
                word: problem.reason,
                message: problem.message,
            });
        }
        self
    }

    /// Lists the conditions among the problems, as JSON has them. Serializing the result copies nothing.
    pub fn merge_problems(mut self) -> Self {
        for Condition { resource: document, word: reason, message } in self.conditions.drain(..) {
            self.report.problems.push(ProblemReport { document, place: CONDITION.into(), reason, message });
        }
        self
    }
}

impl Serialize for SiteSnapshot {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let merged = (!self.conditions.is_empty()).then(|| self.clone().merge_problems());
        SiteSnapshot::serialize(merged.as_ref().unwrap_or(self), serializer)
    }
}

impl<'de> Deserialize<'de> for SiteSnapshot {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        SiteSnapshot::deserialize(deserializer).map(Self::split_problems)
    }
}

/// One reason why a site is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReason {
    /// The reason code, in CamelCase.
    pub word: &'static str,
    pub count: u64,
    /// A plural noun phrase for the items that `count` counts, such as "failing storage tiers".
    pub what: &'static str,
    /// The CLI command that shows the details.
    pub command: &'static str,
    /// The full message, including the next step.
    pub message: String,
}

fn reason(Finding { code, count, message }: Finding) -> HealthReason {
    HealthReason { word: code.word(), count, what: code.what(), command: code.command(), message }
}

/// Returns the reasons why the nodes of a store are not healthy. Nodes that are down come first, because they cause the rest.
pub fn node_reasons(cluster: &ClusterReport) -> Vec<HealthReason> {
    crate::health::node_findings(cluster).into_iter().map(reason).collect()
}

/// The first line of a status report: HEALTHY, or DEGRADED with the reasons.
pub fn verdict(report: &SiteReport) -> String {
    crate::verdict::headline(&SiteSnapshot::of(report))
}

impl SiteReport {
    /// All reasons why the site is not healthy, the worst first.
    pub fn reasons(&self) -> Vec<HealthReason> {
        SiteSnapshot::of(self).findings().into_iter().map(reason).collect()
    }

    /// Whether the site is healthy, which means that [`reasons`](Self::reasons) is empty.
    pub fn is_healthy(&self) -> bool {
        self.reasons().is_empty()
    }

    /// Returns the number of rejected resources. A resource with several problems counts once.
    pub fn rejected_documents(&self) -> usize {
        let rejected = self.problems.iter().filter(|problem| !problem.is_condition());
        rejected.map(|problem| problem.document.as_str()).collect::<BTreeSet<_>>().len()
    }
}
