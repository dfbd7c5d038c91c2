//! Computes the status of a FailoverGroup resource, without I/O. No decision reads it back.
use super::condition::{first_failing, verdict};
use super::kstatus::conditions;
use super::view::View;
use isthmus_report::Code;
use isthmus_report::failover::{GroupReport, Role};
use isthmus_rule::failover_group::DeclaredGroup;
use isthmus_rule::resource::failover_group::FailoverGroupStatus;
use isthmus_rule::watch_kube::Object;

/// Returns the status of a FailoverGroup. It is Ready while the roles are settled, and are those that the resource asks for.
pub(crate) fn status(
    view: &View<'_>,
    object: &Object,
    declared: &[DeclaredGroup],
    reports: &[GroupReport],
) -> FailoverGroupStatus {
    let report = reports.iter().find(|report| report.group == object.name);
    let declared = declared.iter().find(|declared| declared.name == object.name);
    let active_site = report.map(|report| report.active_site.clone().unwrap_or_else(|| "*".into()));
    let asked = declared.and_then(|declared| declared.spec.switch.as_ref());
    let mut all = Vec::from(view.validity(object));
    all.push(first_failing(&all).unwrap_or_else(|| match report {
        None if declared.is_some_and(|declared| declared.consent(view.resources).peers.is_empty()) => {
            verdict("Ready", "False", "PeerNotFound", "all other members have been removed")
        }
        None => verdict("Ready", "Unknown", "Applying", "the group is being sent to the store"),
        Some(GroupReport { switch: Some(step), .. }) => verdict("Ready", "False", "Switching", step),
        Some(report) if !report.problems.is_empty() => {
            verdict("Ready", "False", Code::FailoverProblem.word(), report.problems.join("; "))
        }
        Some(report) if declared.is_some_and(|declared| declared.request(report.term).is_some()) => {
            verdict("Ready", "False", "Switching", "the switch is about to start")
        }
        Some(report) if !report.is_settled || report.role == Role::Unconfirmed => {
            verdict("Ready", "Unknown", "Unconfirmed", report.summary())
        }
        Some(report) if asked.is_some_and(|switch| Some(&switch.to) != active_site.as_ref()) => {
            verdict("Ready", "False", "OtherTerm", format!("spec.switch is for another term; {}", report.summary()))
        }
        Some(report) => verdict("Ready", "True", "Settled", report.summary()),
    }));
    let observed_generation = i64::try_from(object.generation).ok();
    let role = report.map(|report| report.role.name().into());
    let term = report.and_then(|report| i64::try_from(report.term).ok());
    let late_writes = report.and_then(|report| i64::try_from(report.late_writes.pending).ok());
    let conditions = conditions(all, object, view.now);
    FailoverGroupStatus { observed_generation, conditions, role, active_site, term, late_writes }
}
