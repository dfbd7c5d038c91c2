//! Measures a link's lag and backlog by combining the store's count of unread changes with the link's own state, and
//! publishes the result.
use super::dates::Dates;
use super::{RunningLink, recreated};
use crate::outbound::activity::Mode;
use crate::outbound::send::push::Route;
use isthmus_backend::{self as store, Backlog, Cursor, Interest};
use isthmus_link::Event;
use isthmus_link::planted::{self, Planted};
use isthmus_report::lateness::Lateness;
use isthmus_report::traffic::TrafficMeter;
use isthmus_report::{LinkReport, LinkState};
use isthmus_rule::FarDoc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How often the backlog is measured while that is cheap. The lag on display is no older than this.
const EVERY_MIN: Duration = Duration::from_millis(100);
/// How often it is measured at least, however long it takes.
const EVERY_MAX: Duration = Duration::from_millis(500);
/// How often an idle link is measured. A change to its feed or its connection wakes it earlier.
const EVERY_IDLE: Duration = Duration::from_secs(1);
/// How often one of many links reports while it keeps its measurement, and at least while the site is overloaded.
const KEPT_PER_LINK: Duration = Duration::from_millis(1);
const KEPT_MAX: Duration = Duration::from_secs(4);
/// Measuring takes at most one twentieth of the link's time, because the link waits meanwhile.
const SHARE: u32 = 20;
/// The backfill's unread versions are counted only once in this many measurements, because the store must read all that
/// it counts.
const COUNT_EXISTING_EVERY: u32 = 20;
/// The local change feed counts as working again when no read has failed for this long and its backlog can be counted.
const FEED_WORKS_AFTER: Duration = Duration::from_secs(1);

/// The schedule of a link's backlog measurements, and the counters kept between them.
pub(super) struct Measures {
    pub next_at: Instant,
    /// Versions done since the link started, and how many of those that arrived were late.
    done: u64,
    lateness: Lateness,
    pub dates: Dates,
    pub traffic: TrafficMeter,
    /// The link is measured rarely, because a change to its feed would wake it.
    is_idle: bool,
    /// The link's report no longer changes with time, so it is not published again.
    is_asleep: bool,
    /// The next measurement must come from the store.
    is_requested: bool,
    /// The number of measurements until the backfill's unread versions are counted again.
    until_counted: u32,
    /// The last count of the backfill's unread versions, and [`isthmus_link::Machine::rewinds`] at that time. The count stays
    /// an upper bound until the link rewinds.
    counted: Option<(u64, Backlog)>,
}

impl Measures {
    /// Creates a schedule whose first measurement is due immediately.
    pub fn new() -> Self {
        Measures {
            next_at: Instant::now(),
            done: 0,
            lateness: Lateness::default(),
            dates: Dates::default(),
            traffic: TrafficMeter::default(),
            is_idle: false,
            is_asleep: false,
            is_requested: false,
            until_counted: 0,
            counted: None,
        }
    }

    /// Schedules the next backlog measurement sooner if the link was idle, because idle links are measured rarely. Call it
    /// when the link becomes active.
    pub fn wake(&mut self) {
        if std::mem::take(&mut self.is_idle) {
            self.next_at = self.next_at.min(Instant::now() + EVERY_MIN);
        }
    }

    /// Makes the link ask the store for its backlog. The measurement waits for the next millisecond, because only then
    /// can the caller tell that it is newer than the request, and an idle link publishes no second one.
    pub fn request(&mut self) {
        self.next_at = Instant::now() + Duration::from_millis(1);
        self.is_requested = true;
    }

    pub fn acked(&mut self, waited_ms: u64) {
        self.done += 1;
        self.lateness.acked(waited_ms);
    }
}

/// One measurement of a link's backlog, as reported by the local store.
pub(super) struct Measurement {
    began: Instant,
    /// Unix milliseconds.
    at: u64,
    basis: Basis,
    /// The unread changes after the link's cursor, or `None` if they cannot be counted at the moment.
    behind: Option<Backlog>,
    /// The backfill's unread versions. The outer `None` means that they were not counted this time, and the inner one
    /// that they could not be counted.
    behind_pass: Option<Option<Backlog>>,
}

/// Where a measurement comes from.
enum Basis {
    /// The measurement repeats an earlier one, because the bucket has not changed.
    Kept,
    Store {
        /// Whether the link's bucket exists, if it was looked up successfully.
        has_bucket: Option<bool>,
        /// For a quiet bucket, whether the feed has nothing at all after the cursor.
        is_at_end: Option<bool>,
    },
}

/// A query to the local store for a link's backlog.
pub(super) struct BacklogQuestion {
    at: u64,
    route: Arc<Route>,
    interest: Interest,
    cursor: Option<Cursor>,
    /// The position of the backfill, if its unread versions are to be counted this time.
    pass_cursor: Option<Option<Cursor>>,
    looks_for_bucket: bool,
    is_quiet: bool,
}

impl BacklogQuestion {
    /// Queries the store for the link's backlog.
    pub async fn answer(self) -> Measurement {
        let began = Instant::now();
        let has_bucket = if self.looks_for_bucket { self.has_bucket().await } else { None };
        let cursor = self.cursor.as_ref();
        let unfiltered = if self.is_quiet { self.backlog(cursor, &Interest::default()).await } else { None };
        let is_at_end = unfiltered.map(|all| all.versions == 0);
        let behind = if is_at_end == Some(true) { unfiltered } else { self.backlog(cursor, &self.interest).await };
        let behind_pass = match &self.pass_cursor {
            Some(cursor) => Some(self.backlog(cursor.as_ref(), &self.interest).await),
            None => None,
        };
        Measurement { began, at: self.at, basis: Basis::Store { has_bucket, is_at_end }, behind, behind_pass }
    }

    async fn has_bucket(&self) -> Option<bool> {
        match self.route.check_bucket().await {
            Ok(()) => Some(true),
            Err(error) => matches!(error, store::Error::NoSuchBucket(_)).then_some(false),
        }
    }

    async fn backlog(&self, cursor: Option<&Cursor>, interest: &Interest) -> Option<Backlog> {
        let backlog = self.route.source.backlog(&self.route.bucket, cursor, interest).await;
        if let Err(e) = &backlog {
            tracing::debug!(bucket = %self.route.bucket, error = %e, "Cannot measure the replication backlog.");
        }
        backlog.ok()
    }
}

impl RunningLink<'_> {
    /// Returns the last measurement if it can stand in for a new one.
    pub(super) fn kept_measurement(&mut self) -> Option<Measurement> {
        self.idle.check(&self.place.cursor);
        let kept = self.idle.kept.as_ref()?;
        if self.measures.is_requested || self.backfill_to_count().is_some() {
            return None;
        }

        let (at, behind) = match self.idle.watch.activity.mode() {
            Mode::Failing => (self.clock.now_millis(), None),
            Mode::Following | Mode::Polling => (self.idle.watch.valid_until(), Some(kept.backlog)),
        };
        Some(Measurement { began: Instant::now(), at, basis: Basis::Kept, behind, behind_pass: None })
    }

    /// Returns the position of the backfill, if its unread versions are to be counted.
    fn backfill_to_count(&self) -> Option<Option<Cursor>> {
        let is_due = self.measures.until_counted == 0 || self.last_count().is_none();
        self.link.survey().filter(|pass| !pass.compares && is_due).map(|pass| pass.cursor)
    }

    /// Builds the backlog query for the link's current position.
    pub(super) fn backlog_question(&self) -> BacklogQuestion {
        // An open read of the feed would report that the bucket is gone.
        let is_watched = self.under_way.reading.is_some() || self.idle.watch.activity.mode() == Mode::Following;
        BacklogQuestion {
            at: self.clock.now_millis(),
            route: self.route.clone(),
            interest: self.settings.interest(),
            cursor: self.place.cursor.clone(),
            pass_cursor: self.backfill_to_count(),
            looks_for_bucket: self.idle.doubts_bucket || !is_watched,
            is_quiet: self.idle.is_quiet(),
        }
    }

    /// Publishes a consistent status snapshot that combines the link's own state with the measured backlog after its cursor.
    pub(super) fn measured(&mut self, measurement: Measurement) {
        let Measurement { began, at, basis, behind, behind_pass } = measurement;
        let measured_from = self.place.cursor.clone();

        // If the feed were still failing, a read would have failed again by now.
        self.errors.feed.take_if(|(_, at)| behind.is_some() && at.elapsed() > FEED_WORKS_AFTER);
        if behind.is_some_and(|b| b.versions == 0) {
            self.step(Event::CaughtUp);
        }

        self.count_wire_bytes();

        // What a resync has to send is unknown until its comparison has ended.
        let existing = self.backfill_backlog(behind, behind_pass).filter(|_| !self.awaits_resync());
        let report = self.report(at, behind, existing);
        self.gauges.set(|metrics| metrics.show_link(&self.labels, &report));
        let has_work = has_work(&report);
        self.metrics.throttled(&self.labels, self.route.limits.waited_seconds());
        self.show_order(&report);
        self.shown.send_replace(report);

        if let Basis::Store { has_bucket, is_at_end } = basis {
            self.place.is_bucket_gone |= has_bucket == Some(false);
            self.idle.doubts_bucket &= has_bucket != Some(true);
            let holds = is_at_end.is_some() && !self.idle.doubts_bucket && measured_from == self.place.cursor;
            self.keep_measurement(at, behind.filter(|_| holds), is_at_end == Some(true), has_work);
        }

        self.idle.end_turn(has_work && self.place.is_intake_open);
        self.schedule_measurement(has_work, began.elapsed());
    }

    /// Counts the object data that has been sent since the last measurement. Only connections to sites report it.
    fn count_wire_bytes(&mut self) {
        if matches!(self.view.peer, FarDoc::Site(_)) {
            let wire_bytes = self.route.limits.wire_bytes.swap(0, Ordering::Relaxed);
            self.measures.traffic.sent(wire_bytes);
            self.metrics.sent(&self.labels, wire_bytes);
        }
    }

    fn schedule_measurement(&mut self, has_work: bool, took: Duration) {
        let activity = &self.idle.watch.activity;
        // One of many links soon measures again, so that it can close its read.
        let lingers = !activity.has_many_links() || activity.mode() != Mode::Following;
        let pause = match &self.idle.kept {
            Some(_) => Some(activity.spread(KEPT_PER_LINK).clamp(EVERY_IDLE, KEPT_MAX)),
            None => (!has_work && lingers && self.under_way.reading.is_some()).then_some(EVERY_IDLE),
        };

        let measures = &mut self.measures;
        measures.is_idle = pause.is_some();
        measures.is_asleep = false;
        measures.is_requested = false;

        let busy = match activity.has_many_links() {
            // A late timer shows that the links compete for the CPU, which their transfers need more.
            true => measures.next_at.elapsed().max(took).saturating_mul(SHARE).clamp(EVERY_MIN, KEPT_MAX),
            false => took.saturating_mul(SHARE).clamp(EVERY_MIN, EVERY_MAX),
        };
        measures.next_at = Instant::now() + pause.unwrap_or(busy);
    }

    /// Stops publishing reports if the last one stays true for as long as the bucket does not change. Returns whether it does.
    pub(super) fn begin_sleep(&mut self) -> bool {
        let Some(kept) = &self.idle.kept else { return false };
        if self.idle.queued.is_some() || self.is_settling() {
            return false;
        }

        let report = self.shown.borrow();
        let has_traffic = report.traffic.is_some_and(|it| {
            let levels = [it.bytes_per_second, it.in_flight, it.backlog_versions];
            it.failures_last_minute > 0 || levels.iter().any(|level| level.current > 0)
        });
        // A link that has paused after an error resumes without an event.
        let is_paused = report.state() == LinkState::PeerDown && self.far_end.borrow().is_some();
        // The window of an external target shrinks only while the link runs.
        let is_busy = self.settings.by_arrival || has_work(&report) || has_traffic || is_paused;
        if is_busy || !self.has_reported() {
            return false;
        }

        self.gauges
            .set(|metrics| metrics.show_idle_link(&self.labels, &report, &self.idle.watch.activity.confirmed_at));
        self.measures.is_asleep = true;
        self.measures.next_at = kept.revisit_at;
        true
    }

    /// Makes a sleeping link publish reports again.
    pub(super) fn end_sleep(&mut self) {
        if std::mem::take(&mut self.measures.is_asleep) {
            let report = self.idle.watch.current(|| self.shown.borrow().clone());
            self.gauges.set(|metrics| metrics.show_link(&self.labels, &report));
            self.measures.traffic.measured(self.clock.now_millis(), 0, Some((0, 0)));
            self.measures.wake();
        }
    }

    fn report(&mut self, at: u64, behind: Option<Backlog>, existing: Option<Backlog>) -> LinkReport {
        let figures = self.link.shown(at);
        let has_compared = matches!(self.losses.has_changed(), Ok(false)) && !figures.compares;
        if let Some((losses, _)) = self.losses.borrow().as_ref().filter(|_| has_compared) {
            self.route.losses.compared.send_replace(*losses);
        }

        let recreated_bucket = recreated::condition(&self.view.rule, self.link.remade(), figures.copies_since);
        let in_flight = figures.in_flight;
        let unread = [behind, existing].into_iter().filter_map(|backlog| backlog?.oldest_pending_since);
        self.measures.dates.note(unread.chain(figures.oldest_pending));
        let mut report = LinkReport::new(&self.labels, at, figures, behind, existing);
        report.rule_generation = Some(self.view.rule.generation);
        report.conditions.extend(recreated_bucket);

        let side = if self.route.is_import { "source bucket" } else { "local store" };
        let feed =
            self.errors.feed.as_ref().map(|(why, _)| format!("cannot read the change feed of the {side}: {why}"));
        report.feed_stalls = behind.is_none() || feed.is_some();
        let last_error = self.errors.journal.clone().or(self.errors.backfill.clone()).or(feed);
        report.last_error = last_error.or(report.last_error);

        self.measures.dates.check(&mut report, self.measures.done, self.clock.now_millis());
        if let Some(pending) = report.backlog_versions {
            let Measures { done, lateness, .. } = &mut self.measures;
            self.metrics.late(&self.labels, lateness.measured(at, *done, pending));
        }
        report.judged = self.measures.lateness.judged();
        let backlog = report.backlog_versions.zip(report.backlog_bytes);
        report.traffic = Some(self.measures.traffic.measured(at, in_flight, backlog));
        report
    }

    /// Returns what the backfill has yet to read. That is zero without a backfill, and `None` if it is unknown, as
    /// during a comparison with the peer.
    fn backfill_backlog(&mut self, behind: Option<Backlog>, behind_pass: Option<Option<Backlog>>) -> Option<Backlog> {
        let Some(pass) = self.link.survey() else {
            self.measures.until_counted = 0;
            return Some(Backlog::default());
        };
        if pass.compares {
            // How much differs is only known after the comparison.
            return None;
        }

        let Some(counted) = behind_pass else {
            self.measures.until_counted = self.measures.until_counted.saturating_sub(1);
            let last = self.last_count()?;
            let is_forgotten = planted::has(Planted::BackfillAgeForgotten);
            return Some(Backlog { oldest_pending_since: last.oldest_pending_since.filter(|_| !is_forgotten), ..last });
        };

        self.measures.until_counted = COUNT_EXISTING_EVERY;
        self.measures.counted = None;
        let all = counted?;
        if all.versions == 0 && self.place.backfill.is_some() {
            // Nothing is left for the pass to read, although no batch of the feed will say so.
            self.under_way.backfill_read = None;
            self.step(Event::Existing { changes: Vec::new(), cursor: pass.until, is_last: true });
        }

        let live = behind?;
        let versions = all.versions.saturating_sub(live.versions);
        let bytes = all.bytes.saturating_sub(live.bytes);
        // Long backlogs are estimated, so a difference of zero does not show that the backfill has read everything.
        let unread = Backlog { versions, bytes, ..all };
        self.measures.counted = (versions > 0).then_some((self.link.rewinds(), unread));
        Some(unread)
    }

    /// The last count of the backfill's unread versions, unless the backfill has moved back since.
    fn last_count(&self) -> Option<Backlog> {
        self.measures.counted.filter(|(rewinds, _)| *rewinds == self.link.rewinds()).map(|(_, unread)| unread)
    }
}

/// Whether anything is, or may be, waiting to be sent.
fn has_work(report: &LinkReport) -> bool {
    report.backlog_versions != Some(0) || report.existing_versions != Some(0)
}
