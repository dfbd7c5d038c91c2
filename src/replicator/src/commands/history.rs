//! Keeps the last hour of each link's lag and the rate at which its backlog shrinks, for the status page and
//! `/lag-history`. The history is in memory and starts empty after a restart.
use crate::Replicator;
use isthmus_report::LinkReport;
use isthmus_report::labels::{LinkLabels, OTHERS};
use isthmus_report::link::complete_all;
use isthmus_report::resources::{LagHistory, worst_lags};
use isthmus_telemetry::link_records::LagSample;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_core::worker::Worker;

/// Time between two points.
const POINT_EVERY: Duration = Duration::from_secs(30);
/// The number of lag samples kept per link. They cover one hour.
pub const POINTS: usize = 120;
/// Time between the first points of a link, so that a new link has a graph within a minute.
const EARLY_POINT_EVERY: Duration = Duration::from_secs(5);
/// A site with more links is sampled from the records of its metrics, because building their reports would keep it busy.
const REPORTED_LINKS_MAX: usize = 200;
/// The links of other replicators are measured only up to this number, because each takes several queries.
const OTHERS_MAX: usize = 100;
/// How long those measurements may take. It is less than the time between two points.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of samples from which the rate of a shrinking backlog is calculated. They span one minute.
const SPEED_POINTS: usize = 3;
/// A backlog that would take longer than this, in milliseconds, is shown as unknown: 30 days.
const ETA_MAX: u64 = 30 * 86_400_000;

/// A link's lag samples in seconds, oldest first. A sample is `None` if the lag was unknown.
pub type Lags = VecDeque<Option<f64>>;

/// Up to [`POINTS`] lag samples, run-length encoded, so that an idle link needs only one entry.
#[derive(Default)]
struct Samples(VecDeque<(Option<f64>, usize)>);

impl Samples {
    fn count(&self) -> usize {
        self.0.iter().map(|(_, times)| times).sum()
    }

    fn push(&mut self, lag: Option<f64>) {
        match self.0.back_mut() {
            Some((last, times)) if *last == lag => *times += 1,
            _ => self.0.push_back((lag, 1)),
        }
        if self.count() > POINTS {
            self.0[0].1 -= 1;
            self.0.retain(|(_, times)| *times > 0);
            self.0.shrink_to(2 * self.0.len());
        }
    }

    fn lags(&self) -> Lags {
        self.0.iter().flat_map(|(lag, times)| std::iter::repeat_n(*lag, *times)).collect()
    }
}

/// What is remembered of one link.
#[derive(Default)]
struct LinkHistory {
    lags: Samples,
    /// The first samples, which are closer together. They are reported until there are [`POINTS`] of them.
    early_lags: Samples,
    /// Whether the early samples have ended. A large site takes none.
    is_old: bool,
    /// Whether the link was among the latest samples.
    is_present: bool,
    /// The newest known backlogs, each as the time of its measurement in Unix milliseconds and its number of versions.
    backlogs: VecDeque<(u64, u64)>,
}

/// The recent lag samples of all links. Its size is bounded by the number of links.
#[derive(Default)]
pub struct History(Mutex<HashMap<Arc<LinkLabels>, LinkHistory>>);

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
        let metrics = &replicator.shared.metrics;
        if metrics.recorded_links() > REPORTED_LINKS_MAX {
            if is_point_due {
                // Only the reports know how long ago an external bucket was scanned.
                let is_scanned =
                    replicator.local_store().external().is_some() || !replicator.links.external_sources().is_empty();
                self.add_samples(
                    if is_scanned { samples(&replicator.status.reports()) } else { metrics.link_lags() },
                    true,
                );
            }
            return;
        }
        let mut links = replicator.status.reports();
        let standby: Vec<&LinkReport> = links.iter().filter(|link| link.is_standby()).collect();
        let is_due = standby.iter().any(|link| is_point_due || self.is_new(link));
        if is_due && standby.len() <= OTHERS_MAX {
            let others = tokio::time::timeout(OTHERS_TIMEOUT, replicator.others()).await.unwrap_or_default();
            complete_all(&mut links, &others);
        }
        self.add_early_points(&links);
        if is_point_due {
            self.add_points(&links);
        }
    }

    fn is_new(&self, link: &LinkReport) -> bool {
        self.lock().get(&link.labels()).is_none_or(|past| !past.is_old)
    }

    fn add_early_points(&self, links: &[LinkReport]) {
        let mut all = self.lock();
        for link in links {
            let past = all.entry(Arc::new(link.labels())).or_default();
            if !past.is_old {
                past.early_lags.push(link.lag_seconds);
                past.is_old = past.early_lags.count() == POINTS;
            }
        }
    }

    /// Returns the history of a link. A link that has not been sampled yet has its present lag as the only point.
    fn report(&self, link: LinkReport) -> LagHistory {
        let (step, lags) = match self.lock().get(&link.labels()) {
            None => (EARLY_POINT_EVERY, Lags::from([link.lag_seconds])),
            Some(past) if past.is_old => (POINT_EVERY, past.lags.lags()),
            Some(past) => (EARLY_POINT_EVERY, past.early_lags.lags()),
        };
        let LinkReport { rule, bucket, peer, .. } = link;
        LagHistory { rule, bucket, peer, step_seconds: step.as_secs(), lag_seconds: lags.into() }
    }

    /// Returns the histories of the links of `rules`, and the worst lag of all links as the rule `*`.
    fn report_some(&self, links: Vec<LinkReport>, rules: &HashSet<&str>) -> Vec<LagHistory> {
        let named = links.iter().filter(|link| rules.contains(link.rule.as_str()));
        let mut all: Vec<LagHistory> = named.map(|link| self.report(link.clone())).collect();
        let step = if links.iter().all(|link| self.is_new(link)) { EARLY_POINT_EVERY } else { POINT_EVERY };
        let worst = worst_lags(step.as_secs(), links.into_iter().map(|link| self.report(link)));
        all.push(LagHistory { rule: OTHERS.into(), bucket: OTHERS.into(), peer: OTHERS.into(), ..worst });
        all
    }

    /// Adds one lag sample for each link, and drops the history of links that no longer exist.
    pub fn add_points(&self, links: &[LinkReport]) {
        self.add_samples(samples(links), false);
    }

    fn add_samples(&self, samples: Vec<(Arc<LinkLabels>, LagSample)>, is_large_site: bool) {
        let mut all = self.lock();
        for (link, sample) in samples {
            let past = all.entry(link).or_default();
            past.is_present = true;
            past.is_old |= is_large_site;
            if past.is_old {
                past.early_lags = Samples::default();
            }
            past.lags.push(sample.lag_seconds);
            if past.backlogs.len() == SPEED_POINTS {
                past.backlogs.pop_front();
            }
            past.backlogs.extend(sample.backlog_versions.map(|versions| (sample.measured_at, versions)));
        }
        all.retain(|_, past| std::mem::take(&mut past.is_present));
    }

    /// Returns the recent lag samples of a link.
    pub fn of(&self, link: &LinkReport) -> Lags {
        self.lock().get(&link.labels()).map(|past| past.lags.lags()).unwrap_or_default()
    }

    /// Estimates the seconds until a link's backlog is drained, at the rate of the last minute. Returns `None` if the backlog
    /// is unknown or not shrinking.
    pub fn eta_seconds(&self, link: &LinkReport) -> Option<f64> {
        let (began, before) = *self.lock().get(&link.labels())?.backlogs.front()?;
        let left = link.backlog_versions?;
        let (drained, passed) = (before.checked_sub(left)?, link.measured_at.checked_sub(began)?);
        let millis = left.saturating_mul(passed).checked_div(drained)?;
        (millis <= ETA_MAX).then_some(millis as f64 / 1000.0)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<LinkLabels>, LinkHistory>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// Returns the history of the links of these rules, or of all links.
pub fn report(replicator: &Replicator, history: &History, rules: Option<&str>) -> Vec<LagHistory> {
    let links = replicator.status.reports();
    match rules {
        Some(rules) => history.report_some(links, &rules.split(',').collect()),
        None => links.into_iter().map(|link| history.report(link)).collect(),
    }
}

fn samples(links: &[LinkReport]) -> Vec<(Arc<LinkLabels>, LagSample)> {
    let sample = |link: &LinkReport| {
        let LinkReport { measured_at, lag_seconds, backlog_versions, .. } = *link;
        (Arc::new(link.labels()), LagSample { measured_at, lag_seconds, backlog_versions })
    };
    links.iter().map(sample).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::SiteReport;

    #[test]
    fn an_hour_is_remembered_of_links_that_there_are() {
        let history = History::default();
        let link = LinkReport { rule: "r".into(), lag_seconds: Some(7.0), ..LinkReport::default() };
        let report = SiteReport { links: vec![link.clone()], ..SiteReport::default() };
        (0..POINTS + 5).for_each(|_| history.add_points(&report.links));
        assert_eq!(history.of(&link).len(), POINTS);
        history.add_points(&[]);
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
        history.add_early_points(&site(None).links);
        history.add_early_points(&site(Some(2.0)).links);
        history.add_points(&site(Some(2.0)).links);
        assert_eq!(reported(), (5, vec![None, Some(2.0)]));
        (0..POINTS).for_each(|_| history.add_early_points(&site(None).links));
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
            history.add_points(&report.links);
        }
        // From the last known points: 400 versions in 110 s.
        assert_eq!((eta(140, Some(600)), eta(140, Some(0))), (Some(165.0), Some(0.0)));
        assert_eq!((eta(140, Some(1_000)), eta(140, Some(1_100)), eta(140, None)), (None, None, None));
        assert_eq!(eta(9_000_000, Some(999)), None, "years");
    }
}
