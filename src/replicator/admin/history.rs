//! Keeps the last hour of each link's lag and the rate at which its backlog shrinks, for the status page and
//! `/lag-history`. The history is in memory and starts empty after a restart.
use crate::replicator::Replicator;
use crate::report::resources::LagHistory;
use crate::report::{LinkReport, SiteReport};
use axum::routing::get;
use axum::{Json, Router};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_engine::worker::Worker;

/// Time between two points.
const POINT_EVERY: Duration = Duration::from_secs(30);
/// The number of lag samples kept per link. They cover one hour and take about a kilobyte.
pub(super) const POINTS: usize = 120;
/// Time between the first points of a link, so that a new link has a graph within a minute.
const EARLY_POINT_EVERY: Duration = Duration::from_secs(5);
/// The links of other replicators are measured only up to this number, because each takes several queries.
const OTHERS_MAX: usize = 100;
/// How long those measurements may take. It is less than the time between two points.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Points from which the speed of a backlog is taken: one minute.
const SPEED_POINTS: usize = 3;
/// A backlog that would take longer than this, in milliseconds, is shown as unknown: 30 days.
const ETA_MAX: u64 = 30 * 86_400_000;

/// Rule, bucket, peer.
type LinkKey = (String, String, String);
/// A link's lag samples in seconds, oldest first. A sample is `None` if the lag was unknown.
pub(super) type Lags = VecDeque<Option<f64>>;

/// What is remembered of one link.
#[derive(Default)]
struct LinkHistory {
    lags: Lags,
    /// The first samples, which are closer together. They are reported until there are [`POINTS`] of them.
    early_lags: Lags,
    /// Time of the measurement in Unix milliseconds, and the versions that waited. Holds the newest points at which
    /// they were known.
    backlogs: VecDeque<(u64, u64)>,
}

impl LinkHistory {
    fn is_new(&self) -> bool {
        self.early_lags.len() < POINTS
    }
}

/// The recent lag samples of all links. Its size is bounded by the number of links.
#[derive(Default)]
pub struct History(Mutex<BTreeMap<LinkKey, LinkHistory>>);

impl History {
    /// Samples every link, until the future is dropped.
    pub async fn remember(&self, replicator: &Replicator) {
        let worker = Worker::start("lag-history");
        let mut ticks = tokio::time::interval(EARLY_POINT_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for tick in (0..POINT_EVERY.as_secs() / EARLY_POINT_EVERY.as_secs()).cycle() {
            ticks.tick().await;
            worker.pass(self.sample(replicator, tick == 0)).await;
        }
    }

    /// Samples the links that are new, and with `is_point_due` all of them.
    async fn sample(&self, replicator: &Replicator, is_point_due: bool) {
        let mut report = replicator.report();
        let standby: Vec<&LinkReport> = report.links.iter().filter(|link| link.state == "standby").collect();
        let is_due = standby.iter().any(|link| is_point_due || self.is_new(link));
        if is_due && standby.len() <= OTHERS_MAX {
            let others = tokio::time::timeout(OTHERS_TIMEOUT, replicator.others()).await.unwrap_or_default();
            report.links.iter_mut().for_each(|link| link.complete_from(&others));
        }
        self.add_early_points(&report);
        if is_point_due {
            self.add_points(&report);
        }
    }

    fn is_new(&self, link: &LinkReport) -> bool {
        self.lock().get(&key(link)).is_none_or(LinkHistory::is_new)
    }

    fn add_early_points(&self, report: &SiteReport) {
        let mut all = self.lock();
        for link in &report.links {
            let past = all.entry(key(link)).or_default();
            if past.is_new() {
                past.early_lags.push_back(link.lag_seconds);
            }
        }
    }

    /// Returns the history of a link. A link that has not been sampled yet has its present lag as the only point.
    fn report(&self, link: LinkReport) -> LagHistory {
        let (step, lags) = match self.lock().get(&key(&link)) {
            None => (EARLY_POINT_EVERY, Lags::from([link.lag_seconds])),
            Some(past) if past.is_new() => (EARLY_POINT_EVERY, past.early_lags.clone()),
            Some(past) => (POINT_EVERY, past.lags.clone()),
        };
        let LinkReport { rule, bucket, peer, .. } = link;
        LagHistory { rule, bucket, peer, step_seconds: step.as_secs(), lag_seconds: lags.into() }
    }

    /// Adds one lag sample for each link, and drops the history of links that no longer exist.
    pub(super) fn add_points(&self, report: &SiteReport) {
        let mut all = self.lock();
        let mut current = BTreeMap::new();
        for link in &report.links {
            let mut past = all.remove(&key(link)).unwrap_or_default();
            if past.lags.len() == POINTS {
                past.lags.pop_front();
            }
            past.lags.push_back(link.lag_seconds);
            if past.backlogs.len() == SPEED_POINTS {
                past.backlogs.pop_front();
            }
            past.backlogs.extend(link.backlog_versions.map(|versions| (link.measured_at, versions)));
            current.insert(key(link), past);
        }
        *all = current;
    }

    /// Returns the recent lag samples of a link.
    pub(super) fn of(&self, link: &LinkReport) -> Lags {
        self.lock().get(&key(link)).map(|past| past.lags.clone()).unwrap_or_default()
    }

    /// Estimates the seconds until a link's backlog is drained, at the rate of the last minute. Returns `None` if the backlog
    /// is unknown or not shrinking.
    pub(super) fn eta_seconds(&self, link: &LinkReport) -> Option<f64> {
        let (began, before) = *self.lock().get(&key(link))?.backlogs.front()?;
        let left = link.backlog_versions?;
        let (drained, passed) = (before.checked_sub(left)?, link.measured_at.checked_sub(began)?);
        let millis = left.saturating_mul(passed).checked_div(drained)?;
        (millis <= ETA_MAX).then_some(millis as f64 / 1000.0)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<LinkKey, LinkHistory>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// Returns the route `/lag-history`.
pub(super) fn routes(replicator: Arc<Replicator>, history: Arc<History>) -> Router {
    let answer = move || async move {
        Json(replicator.report().links.into_iter().map(|link| history.report(link)).collect::<Vec<_>>())
    };
    Router::new().route("/lag-history", get(answer))
}

fn key(link: &LinkReport) -> LinkKey {
    (link.rule.clone(), link.bucket.clone(), link.peer.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_remembered_of_links_that_there_are() {
        let history = History::default();
        let link = LinkReport { rule: "r".into(), lag_seconds: Some(7.0), ..LinkReport::default() };
        let report = SiteReport { links: vec![link.clone()], ..SiteReport::default() };
        (0..POINTS + 5).for_each(|_| history.add_points(&report));
        assert_eq!(history.of(&link).len(), POINTS);
        history.add_points(&SiteReport::default());
        assert!(history.of(&link).is_empty());
    }

    #[test]
    fn a_new_link_is_reported_in_short_steps_and_an_old_one_in_long_steps() {
        let history = History::default();
        let site = |lag_seconds| SiteReport {
            links: vec![LinkReport { lag_seconds, ..LinkReport::default() }],
            ..SiteReport::default()
        };
        let reported = || {
            let report = history.report(LinkReport::default());
            (report.step_seconds, report.lag_seconds)
        };
        history.add_early_points(&site(None));
        history.add_early_points(&site(Some(2.0)));
        history.add_points(&site(Some(2.0)));
        assert_eq!(reported(), (5, vec![None, Some(2.0)]));
        (0..POINTS).for_each(|_| history.add_early_points(&site(None)));
        assert_eq!(reported(), (30, vec![Some(2.0)]));
    }

    #[test]
    fn a_backlog_that_shrinks_ends_at_its_pace_and_any_other_at_an_unknown_time() {
        let history = History::default();
        let link =
            |measured_at, backlog_versions| LinkReport { measured_at, backlog_versions, ..LinkReport::default() };
        let eta = |seconds: u64, versions| history.eta_seconds(&link(seconds * 1000, versions));
        assert_eq!(eta(0, Some(900)), None);
        for (seconds, versions) in [(0, Some(5_000)), (30, Some(1_000)), (60, None), (90, Some(900)), (120, Some(800))]
        {
            let report = SiteReport { links: vec![link(seconds * 1000, versions)], ..SiteReport::default() };
            history.add_points(&report);
        }
        // From the last known points: 400 versions in 110 s.
        assert_eq!((eta(140, Some(600)), eta(140, Some(0))), (Some(165.0), Some(0.0)));
        assert_eq!((eta(140, Some(1_000)), eta(140, Some(1_100)), eta(140, None)), (None, None, None));
        assert_eq!(eta(9_000_000, Some(999)), None, "years");
    }
}
