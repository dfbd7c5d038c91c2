//! The health check of an import. It pauses the link while the source is unreachable or the two buckets do not match, and
//! turns the source's errors into conditions. It never writes to the source.
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::foreign::gate::{cause_of, condition_of};
use crate::outbound::send::import::Importer;
use isthmus_backend::external::ExternalStore;
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, s3};
use isthmus_report::cause::{Failure, PeerCause};
use isthmus_report::{ConditionReport, LinkReport, LinkState, ReasonCode};
use isthmus_rule::plan::LinkView;
use isthmus_rule::{Direction, FarDoc};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The shortest time between two checks.
const PAUSE: Duration = Duration::from_secs(1);
/// The default of a Peer's `probe.interval`. Unlike any other interval, the default grows while the source is idle.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
/// The most requests that one check takes. Each may take as long as the Peer's probe.
const REQUESTS: u32 = 4;

/// The task that checks the buckets of one import.
pub(crate) struct Gate {
    pub importer: Arc<Importer>,
    pub view: watch::Receiver<LinkView>,
    pub far: watch::Sender<Option<FarEnd>>,
    pub failure: watch::Sender<Option<Failure<PeerCause>>>,
    pub unfit: watch::Sender<Vec<ConditionReport>>,
}

/// Why a check failed.
struct Problem {
    failure: Failure<PeerCause>,
    /// The condition that holds the link, if an operator can remove the cause.
    condition: Option<ConditionReport>,
}

impl Problem {
    fn unreachable(message: impl ToString) -> Problem {
        Problem { failure: Failure::new(PeerCause::Unreachable, message), condition: None }
    }

    fn holding(peer_cause: PeerCause, condition: ConditionReport) -> Problem {
        let message = format!("{}: {}", condition.reason, condition.message);
        Problem { failure: Failure::new(peer_cause, message), condition: Some(condition) }
    }

    /// The two buckets do not match.
    fn mismatch(reason: ReasonCode, message: String) -> Problem {
        Problem::holding(PeerCause::Unreachable, reason.condition(message, true))
    }

    fn of_catalog(error: store::Error) -> Problem {
        let message = super::Error::Source(error).to_string();
        Problem { condition: ConditionReport::of_message(&message, true), ..Problem::unreachable(&message) }
    }

    fn of_request(error: &s3::Error, bucket: &str) -> Problem {
        let peer_cause = cause_of(error);
        let is_missing = *error == s3::Error::NotFound || error.is_unfit_for(ReasonCode::TargetBucketNotFound);
        let (reason, message) = match error {
            _ if is_missing => (
                ReasonCode::SourceBucketNotFound,
                format!("bucket {bucket} does not exist at the source; check its name and the endpoint"),
            ),
            s3::Error::Denied(_) => {
                (ReasonCode::AccessDenied, format!("{error}; allow s3:GetBucketVersioning on bucket {bucket}"))
            }
            s3::Error::Busy(_) => {
                (ReasonCode::EndpointBusy, format!("{error}; check the source's health and request limits"))
            }
            s3::Error::Unreadable(_) | s3::Error::Refused(_) => (
                ReasonCode::InvalidResponse,
                format!("{error}; the endpoint must be the S3 API, and not a console or a proxy's page"),
            ),
            _ => return Problem { failure: Failure::new(peer_cause, error), condition: condition_of(error) },
        };
        Problem::holding(peer_cause, reason.condition(message, true))
    }
}

impl Gate {
    /// Runs the checks until the future is dropped.
    pub async fn run(mut self) {
        let mut settings = self.importer.remote.store.subscribe();
        let mut failures = 0u32;
        let mut answered_at: Option<Instant> = None;
        loop {
            let view = self.view.borrow_and_update().clone();
            let FarDoc::S3(doc) = &view.peer else { return };
            let is_recent = |at: &Instant| {
                let interval =
                    |source: Arc<ExternalStore>| source.probe_interval(&self.importer.source_bucket, Duration::ZERO);
                Duration::from_millis(doc.probe_interval_millis) == DEFAULT_INTERVAL
                    && self.importer.remote.current().is_some_and(|source| at.elapsed() < interval(source))
            };
            answered_at = answered_at.filter(|_| failures == 0).filter(is_recent);
            let check = self.check(&view, answered_at.is_none());
            let checked = timeout(Duration::from_millis(doc.probe_timeout_millis) * REQUESTS, check).await;
            answered_at.get_or_insert_with(Instant::now);
            let problem =
                checked.unwrap_or_else(|_| Err(Problem::unreachable("the source did not respond in time"))).err();
            failures = if problem.is_some() { failures.saturating_add(1) } else { 0 };
            // Rejected keys are not tried more often than usual, because some servers lock them.
            let is_urgent = problem.as_ref().is_some_and(|problem| problem.failure.cause != PeerCause::AccessDenied);
            if failures == 0 || failures >= doc.probe_failures || self.far.borrow().is_none() {
                self.publish(&view, problem);
            }
            sleep(PAUSE).await;
            let interval = Duration::from_millis(doc.probe_interval_millis);
            let rest = if is_urgent { Duration::ZERO } else { interval.saturating_sub(PAUSE) };
            tokio::select! {
                () = sleep(rest) => {}
                () = self.importer.suspect.notified() => answered_at = None,
                _ = settings.changed() => answered_at = None,
                changed = self.view.changed() => if changed.is_err() { return },
            }
        }
    }

    fn publish(&self, view: &LinkView, problem: Option<Problem>) {
        let (problem, condition) = problem.map(|problem| (problem.failure, problem.condition)).unzip();
        if let Some(problem) = problem.as_ref().filter(|_| *self.failure.borrow() != problem) {
            tracing::warn!(rule = %view.rule.name, peer = view.peer.name(), error = problem.message, "Cannot import from the external bucket; will retry.");
        }
        self.failure.send_replace(problem.clone());
        self.unfit.send_replace(Vec::from_iter(condition.flatten()));
        // The link restarts its transfers whenever this channel is written.
        let was_open = self.far.borrow().is_some();
        if was_open != problem.is_none() {
            self.far.send_replace(problem.is_none().then(|| FarEnd::Import(self.importer.clone())));
        }
    }

    async fn check(&self, view: &LinkView, asks_source: bool) -> Result<(), Problem> {
        let (rule, bucket) = (&view.rule, &self.importer.source_bucket);
        let external = self.importer.remote.open().await.map_err(Problem::of_catalog)?;
        if asks_source {
            let status =
                external.remote(bucket).versioning().await.map_err(|error| Problem::of_request(&error, bucket))?;
            self.importer.is_unversioned.store(status.is_empty(), Ordering::Relaxed);
        }
        let has_versions = !self.importer.is_unversioned.load(Ordering::Relaxed);
        let local = self.importer.bucket(&rule.bucket).await.map_err(|error| match error {
            store::Error::NoSuchBucket(name) => {
                Problem::unreachable(format!("bucket {name} does not exist at this site; create it"))
            }
            error => Problem::unreachable(format!("local store: {error}")),
        })?;
        // A migration copies the bucket's settings itself.
        if rule.direction == Direction::Mirror {
            return Ok(());
        }
        let name = &rule.bucket;
        if has_versions && !local.versioned {
            return Err(Problem::mismatch(
                ReasonCode::VersioningDisabled,
                format!("the source bucket has versions; enable versioning on bucket {name} at this site"),
            ));
        }
        let may_lose_locks = has_versions && rule.replicate.object_lock && !local.object_lock;
        if may_lose_locks && external.bucket(bucket).await.map_err(Problem::of_catalog)?.object_lock {
            return Err(Problem::mismatch(
                ReasonCode::ObjectLockMismatch,
                format!(
                    "the source bucket has Object Lock, so retention and legal holds would be lost; enable \
                 Object Lock on bucket {name} at this site, or set replicate.objectLock: Disabled"
                ),
            ));
        }
        Ok(())
    }
}

/// Completes an import's report with the conditions of its health check (`unfit`), its scans and its failed versions.
pub(crate) fn report(importer: &Importer, report: LinkReport, unfit: &[ConditionReport]) -> LinkReport {
    let mut report = LinkReport { is_import: true, ..report }.under(unfit);
    let state = importer.state();
    let of_scan =
        state.as_ref().and_then(|state| ConditionReport::of_message(&state.error.as_ref()?.to_string(), false));
    let has_failed = report.retry_versions + report.parked_versions > 0 || report.state() == LinkState::Blocked;
    let of_link =
        report.last_error.as_deref().filter(|_| has_failed).and_then(|error| ConditionReport::of_message(error, false));
    if report.conditions.is_empty() {
        report.conditions.extend(unfit.first().cloned().or(of_scan).or(of_link));
    }
    // The catalog says nothing about the changes at a source that cannot be listed.
    let is_known = state.is_some_and(|state| state.scanned_millis.is_some() && state.error.is_none());
    let is_lag_known = is_known && unfit.is_empty() && report.state() != LinkState::PeerDown;
    if is_lag_known { report } else { report.with_unknown_lag() }
}
