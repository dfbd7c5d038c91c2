//! The inputs from which all statuses are computed, and the conditions that every declared resource has.
use super::condition::{ConditionDraft, verdict};
use isthmus_report::SiteReport;
use isthmus_rule::watch_kube::Object;
use isthmus_rule::{Problem, Resources};

/// The inputs from which resource statuses are computed.
pub struct View<'a> {
    /// Name of the Site resource this process serves.
    pub site: &'a str,
    pub resources: &'a Resources,
    pub report: &'a SiteReport,
    /// The name of the leader process, which writes the status.
    pub leader: &'a str,
    /// The number of leadership changes so far.
    pub leader_epoch: i64,
    /// The current time in Unix milliseconds.
    pub now: u64,
}

impl View<'_> {
    /// Whether this process is responsible for a resource's status. It is if it serves the resource's Site, or if that Site
    /// does not exist.
    pub fn is_ours(&self, object: &Object) -> bool {
        let site = object.site_ref();
        site == self.site || !self.resources.sites.contains_key(site)
    }

    /// Returns the conditions Accepted and ResolvedRefs, each with the first problem of its kind.
    pub(super) fn validity(&self, object: &Object) -> [ConditionDraft; 2] {
        let is_of_object = |problem: &&Problem| {
            let (kind, rest) = problem.document.split_once('/').unwrap_or_default();
            kind == object.kind && rest.rsplit('/').next() == Some(object.name.as_str())
        };

        let mut accepted = verdict("Accepted", "True", "Accepted", "");
        let mut resolved_refs = verdict("ResolvedRefs", "True", "ResolvedRefs", "");
        for problem in self.resources.problems.iter().filter(is_of_object) {
            let condition = if problem.cause.is_of_reference() { &mut resolved_refs } else { &mut accepted };
            condition.fail(problem.cause.word(), format!("{}: {}", problem.place, problem.message));
        }
        [accepted, resolved_refs]
    }
}
