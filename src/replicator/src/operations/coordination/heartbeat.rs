//! Tells the store which of this process's links are up and which barriers they have passed, and fetches its status.
use super::{Coordination, Known, OptionLink};
use isthmus_report::LinkReport;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::coordination::{Barrier, LinkState, Reply, Request};
use tokio::time::{Instant, sleep, timeout};

/// The pause between two heartbeats. A barrier is passed after two of them at the earliest.
const INTERVAL: Duration = Duration::from_millis(200);
/// The pause while many automatic roles are settled. The store must still see a barrier pass within three seconds.
const QUIET_INTERVAL: Duration = Duration::from_millis(800);
/// Up to this many links are measured at every heartbeat, which keeps their handovers short at little cost.
const FEW_LINKS: usize = 32;
/// The report of an idle link is renewed more often than this, by one request to the store for all links.
const RENEWED_WITHIN_MILLIS: u64 = 1_000;
/// How long the store may take to answer.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// A link with a named deciding site counts as down if its peer has not answered for this long. That is well before the peer may
/// take over by force, so a synchronous rule has stopped committing by then.
const ANSWER_VALID: Duration = Duration::from_millis(2_500);

/// How far a link has got with the store's barriers.
#[derive(Default)]
struct Barriers {
    /// The barrier that the link is working towards, and when it was received, by this process's clock.
    next: Option<(Barrier, u64)>,
    passed: Option<Barrier>,
}

/// Whether the peer has every change that was committed before a barrier that was received at `received_at`.
fn has_passed(report: &LinkReport, barrier: &Barrier, received_at: u64) -> bool {
    let is_measured = report.lag_seconds.is_some() && report.measured_at > received_at;
    is_measured && report.existing_versions == Some(0) && report.oldest_pending.is_none_or(|at| at > barrier.millis)
}

/// Whether a link has nothing to send, and passes the next barrier without a measurement of its own.
fn is_idle(report: &LinkReport, now: u64) -> bool {
    let is_empty = report.backlog_versions == Some(0) && report.existing_versions == Some(0);
    is_empty && now.saturating_sub(report.measured_at) < RENEWED_WITHIN_MILLIS
}

impl Coordination {
    pub(super) async fn send_heartbeats(&self) {
        let worker = Worker::start("write-coordination");
        let mut barriers: BTreeMap<String, Barriers> = BTreeMap::new();
        loop {
            let mut changes = self.option_links.subscribe();
            let links = self.links_where(|_| true).await;
            let destinations: BTreeSet<&String> = links.iter().map(|link| &link.destination).collect();
            barriers.retain(|destination, _| destinations.contains(destination));
            worker.pass(self.send_heartbeat(&links, &mut barriers)).await;
            sleep(INTERVAL).await;
            if self.is_quiet(&links) {
                let _ = timeout(QUIET_INTERVAL.saturating_sub(INTERVAL), changes.changed()).await;
            }
        }
    }

    /// Whether there are many links, and no write waits for a heartbeat.
    fn is_quiet(&self, links: &[OptionLink]) -> bool {
        let has_options = links.iter().any(|link| link.view.rule.has_guarantees());
        links.len() > FEW_LINKS && !has_options && self.roles().iter().all(|role| role.is_available)
    }

    async fn send_heartbeat(&self, links: &[OptionLink], barriers: &mut BTreeMap<String, Barriers>) {
        let state = |link: &OptionLink| self.link_state(link, barriers.entry(link.destination.clone()).or_default());
        let request = Request::Report { links: links.iter().filter_map(state).collect() };
        let status = match timeout(STORE_TIMEOUT, self.store.coordinate(request, None)).await {
            Ok(Ok((Reply::Status(status), _))) => status,
            Ok(Ok(_)) => {
                return worker::fail("Cannot report the state of the links to the store.", "unexpected response");
            }
            Ok(Err(error)) => return worker::fail("Cannot report the state of the links to the store.", error),
            Err(error) => return worker::fail("Cannot report the state of the links to the store.", error),
        };
        let received_at = self.clock.now_millis();
        for link in barriers.values_mut() {
            link.next.get_or_insert((status.barrier, received_at));
        }
        *self.known.lock() = Known::Status(Instant::now(), status);
        // Only a measurement from a later millisecond is known to be newer than the barrier.
        sleep(Duration::from_millis(2)).await;
        let needs_measurement = |link: &&OptionLink| {
            let may_rest = links.len() > FEW_LINKS && !link.view.rule.has_guarantees();
            !may_rest || self.links.report(&link.name).is_none_or(|report| !is_idle(&report, received_at))
        };
        let routes = links
            .iter()
            .filter(needs_measurement)
            .filter_map(|link| self.links.watch(&link.name)?.route.borrow().clone());
        routes.for_each(|route| route.measure.notify_one());
        let _ = timeout(STORE_TIMEOUT, self.pass_over_absent(links)).await;
    }

    /// Describes a link, or returns `None` if this process does not own it.
    fn link_state(&self, link: &OptionLink, barriers: &mut Barriers) -> Option<LinkState> {
        let watch = self.links.watch(&link.name)?;
        let route = watch.route.borrow().clone().filter(|route| route.claim.is_held())?;
        let report = self.links.report(&link.name).filter(LinkReport::is_pushed_here)?;
        let report = report.aged_to(self.clock.now_millis()).for_generation(link.view.rule.generation);
        let is_connected = watch.far_end.borrow().is_some();
        let has_role = link.has_named_site() || link.is_claimed;
        let is_complete = !has_role || self.refill.is_complete_for(&link.view.peer.site_id());
        if is_connected && is_complete {
            let passed = barriers.next.take_if(|(barrier, received_at)| has_passed(&report, barrier, *received_at));
            barriers.passed = passed.map(|(barrier, _)| barrier).or(barriers.passed);
        }
        let has_answered = self.answered.lock().get(&link.name).is_some_and(|at| at.elapsed() < ANSWER_VALID);
        let is_up = is_connected && !*route.is_held.borrow() && (has_answered || !link.has_named_site());
        let lag_millis = report.lag_seconds.map(|seconds| (seconds * 1000.0) as u64);
        Some(LinkState { destination: link.destination.clone(), is_up, lag_millis, passed: barriers.passed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_link_with_a_recent_empty_backlog_is_idle() {
        let report = |backlog_versions, measured_at| LinkReport {
            backlog_versions,
            existing_versions: Some(0),
            measured_at,
            ..LinkReport::default()
        };
        assert!(is_idle(&report(Some(0), 9_500), 10_000));
        for other in [report(Some(0), 8_000), report(Some(1), 9_500), report(None, 9_500)] {
            assert!(!is_idle(&other, 10_000), "{other:?}");
        }
    }
}
