//! Reports a link's progress to the local store, which derives `x-amz-replication-status` from it.
//!
//! The report is included in the commit that follows each checkpoint, so it needs no extra write. It is sent
//! separately, at most twice a second, if it changed without a checkpoint or the store did not accept it. Each link has
//! at most one report in flight, so an older report cannot overwrite a newer one.
use super::{RunningLink, consumer_name};
use crate::outbound::refill::Refill;
use crate::outbound::send::push::Route;
use crate::state::destinations::{self, REFRESH_INTERVAL};
use futures::future::BoxFuture;
use isthmus_backend::{self as store, Cursor, Progress};
use isthmus_drill::is_canary;
use isthmus_link::Machine;
use isthmus_report::ReasonCode;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::delivery::Start;
use tokio::time::Instant;

/// The shortest time from one report to a report without a commit.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The state that a running link keeps about its progress reports to the store.
pub(super) struct ProgressReports {
    refill: Arc<Refill>,
    /// The link's feed position when it was first seen to skip older versions.
    start: Option<Start>,
    last: Arc<Mutex<Option<LastReport>>>,
}

struct LastReport {
    at: Instant,
    outcome: Outcome,
}

enum Outcome {
    Accepted(Progress),
    /// The store is older than these reports.
    Unsupported,
    /// The store may lack the report, and the positions that came with it.
    Failed(Option<(Cursor, Cursor)>),
}

impl ProgressReports {
    pub fn new(refill: Arc<Refill>) -> Self {
        ProgressReports { refill, start: None, last: Arc::default() }
    }

    /// Makes the first report commit these positions.
    pub fn commit_first(&self, place: (Cursor, Cursor)) {
        let at = Instant::now().checked_sub(INTERVAL_MIN).unwrap_or_else(Instant::now);
        *self.last.lock() = Some(LastReport { at, outcome: Outcome::Failed(Some(place)) });
    }

    /// Records the link's change feed position whenever the cutoff time before which it skips existing versions changes. Call
    /// it after every step of the link, before the cursor can advance.
    pub fn observe(&mut self, link: &Machine) {
        let since = link.copies_since();
        if since != self.start.as_ref().map(|start| start.millis) {
            self.start = since.map(|millis| Start { millis, position: link.place() });
        }
    }
}

impl LastReport {
    /// Whether `progress` must be reported now, without waiting for the next checkpoint.
    fn is_outdated_by(&self, progress: &Progress) -> bool {
        let interval = match &self.outcome {
            Outcome::Accepted(last) if last == progress => REFRESH_INTERVAL,
            Outcome::Unsupported => REFRESH_INTERVAL,
            Outcome::Accepted(_) | Outcome::Failed(_) => INTERVAL_MIN,
        };
        self.at.elapsed() >= interval
    }
}

impl RunningLink<'_> {
    /// Returns a future that sends the link's progress and position to the store after a checkpoint. `place` holds two change
    /// feed positions, if the link has both: how far it has read, and how far all changes are durable at the peer.
    pub(super) fn commit(&self, place: Option<(Cursor, Cursor)>) -> BoxFuture<'static, ()> {
        self.report_to_store(place, self.progress())
    }

    /// Returns a future that sends a report.
    fn report_to_store(&self, place: Option<(Cursor, Cursor)>, progress: Progress) -> BoxFuture<'static, ()> {
        Box::pin(send(self.route.clone(), self.reports.last.clone(), place, progress))
    }

    /// Starts reporting the link's progress to the store without committing a cursor, if a report is due.
    pub(super) fn report_progress(&mut self) {
        // A checkpoint is followed by a report too, and two reports could overtake each other.
        let has_report_under_way = self.under_way.recording.is_some() || self.under_way.reporting.is_some();
        if self.route.is_import || has_report_under_way || !self.route.claim.is_held() {
            return;
        }

        // An unchanged report is repeated when the link revisits its feed.
        if self.idle.kept.is_some() && self.has_reported() {
            return;
        }

        let progress = self.progress();
        if self.reports.last.lock().as_ref().is_none_or(|last| last.is_outdated_by(&progress)) {
            self.under_way.reporting = Some(self.report_to_store(None, progress));
        }
    }

    /// Whether the store has the link's current progress.
    pub(super) fn has_reported(&self) -> bool {
        let progress = self.progress();
        self.reports.last.lock().as_ref().is_some_and(|last| match &last.outcome {
            Outcome::Accepted(last) => *last == progress,
            Outcome::Unsupported => true,
            Outcome::Failed(_) => false,
        })
    }

    fn progress(&self) -> Progress {
        let id = &self.route.id;
        let mut progress = Progress {
            destination: destinations::id(&id.rule, &id.peer, &self.settings.scope()),
            start: self.reports.start.clone(),
            ..self.link.delivered(self.clock.now_millis())
        };
        if self.awaits_resync() || ReasonCode::BucketNotFound.is_among(&self.conditions.borrow()) {
            progress.through.clear();
        }
        progress
    }

    /// Whether either site lost data and the comparison that follows has not begun. Versions before the cursor may then be
    /// missing at the peer, although the link does not look for them.
    pub(super) fn awaits_resync(&self) -> bool {
        // A drill's bucket is newer than any loss, and its links never resync.
        if is_canary(&self.route.bucket) {
            return false;
        }

        let losses = self.reports.refill.losses(self.settings.peer_origin.as_str());
        let is_unread = !matches!(self.losses.has_changed(), Ok(false));
        let has_begun = self.losses.borrow().as_ref().is_some_and(|(heard, _)| heard.includes(losses));
        let has_ended = self.reports.refill.compared(&consumer_name(&self.route.id)).includes(losses);
        is_unread || !(has_begun || has_ended)
    }
}

/// Sends the report, with the commit if there is one. A failed commit is repeated with the next report, because it may
/// move the floor back.
async fn send(
    route: Arc<Route>,
    last: Arc<Mutex<Option<LastReport>>>,
    place: Option<(Cursor, Cursor)>,
    progress: Progress,
) {
    let (store, bucket, consumer) = (route.store.clone(), &route.bucket, consumer_name(&route.id));
    let place = place.or_else(|| match &last.lock().as_ref()?.outcome {
        Outcome::Failed(place) => place.clone(),
        Outcome::Accepted(_) | Outcome::Unsupported => None,
    });

    // An import has no replication status, so it only commits its position.
    let mut is_unsupported = route.is_import
        || last
            .lock()
            .as_ref()
            .is_some_and(|last| matches!(last.outcome, Outcome::Unsupported) && !last.is_outdated_by(&progress));
    if !is_unsupported {
        let outcome = match store.commit_progress(bucket, &consumer, place.clone(), progress.clone()).await {
            Ok(()) => Outcome::Accepted(progress),
            Err(store::Error::Invalid(_)) => Outcome::Unsupported,
            Err(e) => {
                tracing::debug!(bucket, error = %e, "The store did not accept the link's progress; will retry.");
                Outcome::Failed(place.clone().filter(|_| !matches!(e, store::Error::Expired)))
            }
        };
        is_unsupported = matches!(outcome, Outcome::Unsupported);
        *last.lock() = Some(LastReport { at: Instant::now(), outcome });
    }

    if is_unsupported
        && let Some((cursor, floor)) = place
        && let Err(e) = route.source.commit(bucket, &consumer, &cursor, &floor).await
    {
        tracing::debug!(bucket, error = %e, "Cannot save the link's change feed position in the store; will retry.");
    }
}
