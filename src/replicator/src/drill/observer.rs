//! Measures the outgoing links of a drill at this site: their backlog, their lag and their differences from the peer.
use super::site::DrillSite;
use crate::inbound::verifications::Scope;
use crate::outbound::compare::reconcile::Sides;
use crate::outbound::drill_registry::DrilledLink;
use crate::outbound::send::link_watch::LinkWatch;
use anyhow::Context;
use isthmus_peer::frame::drill::DrillState;
use isthmus_report::lateness::Judged;
use isthmus_report::verification::Outcome;
use isthmus_report::{LinkReport, LinkState};
use std::time::Duration;
use tokio::time::timeout;

/// How long to wait for a fresh measurement of a link.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts comparing the data replicated by the drill's outgoing links with the peer.
pub(super) fn compare(site: &DrillSite, id: &str) -> anyhow::Result<()> {
    for DrilledLink { name, rule } in site.drills.drilled_links(id) {
        site.verifications
            .start(&rule, Some(&name.peer), Scope { only_sent: true, ..Scope::default() })
            .with_context(|| format!("the link of rule {rule} is not running"))?;
    }
    Ok(())
}

/// Returns the state of the drill's outgoing links and of their comparison, using only measurements taken after the call
/// starts.
pub(super) async fn state(site: &DrillSite, id: &str) -> DrillState {
    let drilled = site.drills.drilled_links(id);
    let (backlog, lag) = measure_drilled(site, &drilled).await;
    note_waits(site);
    let mut state = DrillState {
        backlog_versions: backlog,
        lag_millis: lag,
        judged: judged(site, &drilled),
        longest_wait_millis: site.drills.with_part(id, |part| part.wait.longest_millis()),
        ..DrillState::default()
    };
    let is_canary = site.drills.with_part(id, |part| part.live.is_none()) == Some(true);
    for DrilledLink { name, rule } in &drilled {
        let report = site.verifications.report(rule).into_iter().flat_map(|report| report.links);
        let Some(link) = report.into_iter().find(|link| link.peer == name.peer) else { continue };
        // The clients of a live rule keep writing, so versions that are under way there are no differences.
        state.differences += link.differences() + if is_canary { link.pending } else { 0 };
        state.versions += link.versions;
        let severity = |outcome| match outcome {
            Outcome::Equal | Outcome::Archived => 0,
            Outcome::Behind => 1,
            Outcome::Different => 2,
            Outcome::Repaired | Outcome::Unknown => 3,
            Outcome::Running => 4,
        };
        if state.verdict.as_deref().is_none_or(|so_far| severity(link.outcome()) > severity(Outcome::of(so_far))) {
            state.verdict = Some(link.verdict);
        }
    }
    if drilled.is_empty() {
        // No link leads to the peer, so nothing is under way and nothing differs.
        state.verdict = Some(Outcome::Equal.word().into());
    }
    state
}

/// Returns the summed SLO counters of these links, or `None` if this process does not own one of them. The counts begin
/// when the last of the links began to count.
fn judged(site: &DrillSite, drilled: &[DrilledLink]) -> Option<Judged> {
    let of = |drilled: &DrilledLink| link_report(site, drilled)?.judged;
    let add = |a: Judged, b: Judged| Judged {
        since: a.since.max(b.since),
        in_time: a.in_time + b.in_time,
        late: a.late + b.late,
    };
    drilled.iter().map(of).try_fold(Judged::default(), |sum, judged| Some(add(sum, judged?)))
}

/// Samples, for each drill, how long the oldest unreplicated change on its links has been waiting. A drill is skipped
/// until the lag of all its links is known.
pub(super) fn note_waits(site: &DrillSite) {
    for id in site.drills.ids() {
        let drilled = site.drills.drilled_links(&id);
        let known = |drilled: &DrilledLink| {
            let shown = link_report(site, drilled)?;
            shown.lag_seconds.map(|_| shown.oldest_pending)
        };
        let Some(oldest) = drilled.iter().map(known).collect::<Option<Vec<_>>>() else { continue };
        let (now, oldest) = (site.shared.clock.now_millis(), oldest.into_iter().flatten().min());
        site.drills.with_part(&id, |part| part.wait.measured(now, oldest));
    }
}

/// Measures these links again, and returns their backlog and the age of its oldest version. Each is `None` if it is unknown.
async fn measure_drilled(site: &DrillSite, drilled: &[DrilledLink]) -> (Option<u64>, Option<u64>) {
    let now = site.shared.clock.now_millis();
    let (mut backlog, mut lag_millis) = (Some(0), Some(0));
    for DrilledLink { name, .. } in drilled {
        let shown = site.links.watch(name).map(|link| (link.report.clone(), link.route.borrow().clone()));
        let Some((mut shown, route)) = shown else { return (None, None) };
        if let Some(route) = route {
            route.measure.notify_one();
        }
        let Ok(Ok(report)) = timeout(MEASURE_TIMEOUT, shown.wait_for(|report| report.measured_at > now)).await else {
            return (None, None);
        };
        let is_known = report.state() == LinkState::Live && report.retry_versions + report.parked_versions == 0;
        // Retry rows are part of the backlog, but a parked version is never sent without manual action.
        let left = report.backlog_versions.filter(|left| *left > 0 || is_known);
        backlog = backlog.zip(left).map(|(sum, left)| sum + left);
        let age = report.lag_seconds.map(|seconds| (seconds * 1000.0) as u64);
        lag_millis = lag_millis.zip(age).map(|(most, age): (u64, u64)| most.max(age));
    }
    (backlog, lag_millis)
}

/// Reports of the drill's outgoing links; `None` if one of them does not run.
pub(super) fn link_reports(site: &DrillSite, id: &str) -> Option<Vec<LinkReport>> {
    site.drills.drilled_links(id).iter().map(|drilled| link_report(site, drilled)).collect()
}

fn link_report(site: &DrillSite, drilled: &DrilledLink) -> Option<LinkReport> {
    site.links.watch(&drilled.name).map(|link| link.report.borrow().clone())
}

/// Returns the two sides of a comparison of one link, over the peer's connection itself: the link's view of that
/// connection appears broken during the drill.
pub(super) fn sides(site: &DrillSite, drilled: &DrilledLink) -> anyhow::Result<Sides> {
    let (rule, views) = (&drilled.rule, site.links.views());
    let view = views.get(&drilled.name).with_context(|| format!("rule {rule} is not active"))?;
    let link = site.links.watch(&drilled.name).with_context(|| format!("the link of rule {rule} is not running"))?;
    let peer = site.connections.get(&drilled.name.peer).context("no connection to the peer")?;
    Ok(site.comparer.comparison(view, LinkWatch { far_end: peer.watch(), ..link }, false).sides())
}
