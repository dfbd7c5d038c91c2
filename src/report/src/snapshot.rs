//! The state of a site at one moment, from which `health.rs` derives the findings.
//!
//! [`SiteReport`] is released and cannot grow, so new fields belong in [`SiteSnapshot`]. In JSON they stand beside the
//! report's own. `compat.rs` implements `Serialize` and `Deserialize` around the derived functions.
use super::cause::Causes;
use super::consistency::Consistency;
use super::finding::{Code, Condition};
use super::{LinkReport, SiteReport};
use crate::link::{complete_all, is_standby};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_protocol::passes::PassStatus;

/// The full status report of a site, as seen by one process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(rename = "SiteReport")]
pub struct SiteSnapshot {
    // Its problems are only the rejected resources. A doc comment here would enter the OpenAPI document.
    #[serde(flatten)]
    pub report: SiteReport,
    /// Whether the replica that each outgoing link writes is consistent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consistency: Vec<Consistency>,
    /// The background pass of each kind that is due first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passes: Vec<PassStatus>,
    #[serde(skip)]
    pub conditions: Vec<Condition>,
    /// Empty unless this process took the snapshot.
    #[serde(skip)]
    pub causes: Causes,
}

impl SiteSnapshot {
    /// Adds the measurements of the links that other processes own.
    pub fn complete_links(&mut self, others: &[LinkReport]) {
        complete_all(&mut self.report.links, others);
        let standby = self.report.links.iter().filter(|link| is_standby(link));
        let standby = BTreeMap::from_iter(standby.map(|link| ((&link.rule, &link.peer), link)));
        for replica in &mut self.consistency {
            if let Some(&link) = standby.get(&(&replica.rule, &replica.peer)) {
                replica.date(link);
            }
        }
    }

    /// Sets the causes. A failing journal becomes a condition of the Site named `site`, so that clients see it too.
    pub fn with_causes(mut self, site: &str, causes: Causes) -> Self {
        if let Some(failure) = causes.journal.clone() {
            self.conditions.retain(|condition| condition.code() != Code::JournalUnavailable);
            self.conditions.push(Condition::new(&format!("Site/{site}"), Code::JournalUnavailable, failure.message));
        }
        SiteSnapshot { causes, ..self }
    }
}
