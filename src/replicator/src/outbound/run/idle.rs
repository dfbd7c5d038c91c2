//! Lets a link leave the store alone while its bucket does not change. It keeps its last measurement, closes its read of the
//! change feed, and waits for news from `outbound/activity.rs`.
use super::RunningLink;
use crate::outbound::activity::{BucketWatch, Mode};
use crate::state::signals::{Turn, Updates};
use futures::future::BoxFuture;
use isthmus_backend::{Backlog, Cursor};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a read stays open after the last change, at a site with few links and at one with many. The shorter time still lets
/// the store report the entries of slow drives.
const LINGER: Duration = Duration::from_secs(1);
const SHORT_LINGER: Duration = Duration::from_millis(70);
/// The longest time that a busy link keeps its turn to query the store, and so delays the links that wait for one.
const TURN_MAX: Duration = Duration::from_secs(2);
/// Even without news, a link reads its feed and repeats its progress report about this often, or less often at a large site.
const REVISIT_MIN: Duration = Duration::from_secs(30);
const REVISIT_PER_LINK: Duration = Duration::from_millis(200);

/// A measurement that holds until the bucket changes.
pub(super) struct Kept {
    cursor: Option<Cursor>,
    pub backlog: Backlog,
    /// Whether the feed has nothing after the cursor, not even changes that the link would skip.
    pub is_at_end: bool,
    pub revisit_at: Instant,
}

/// What a link knows about changes to its bucket.
pub(super) struct Idle {
    pub watch: Arc<BucketWatch>,
    pub kept: Option<Kept>,
    changed_at: Option<Instant>,
    /// The bucket may have been deleted since it was last looked up.
    pub doubts_bucket: bool,
    /// The link's wait for a turn to query the store, after a notification that went to all links.
    pub queued: Option<BoxFuture<'static, Turn>>,
    turn: Option<(Turn, Instant)>,
    /// A factor around 1 that keeps the links from revisiting their feeds together.
    jitter: f64,
}

impl Idle {
    pub fn new(watch: Arc<BucketWatch>, seed: u64) -> Self {
        let changed_at = (!watch.activity.has_many_links()).then(Instant::now);
        let jitter = 0.5 + (seed % 1000) as f64 / 1000.0;
        Idle { watch, kept: None, changed_at, doubts_bucket: false, queued: None, turn: None, jitter }
    }

    /// Discards the kept measurement, so that the link reads and measures its feed again.
    pub fn wake(&mut self) {
        self.changed_at = Some(Instant::now());
        self.queued = None;
        if self.kept.take().is_some() {
            self.watch.expire();
        }
    }

    /// Handles the change notifications for the link's bucket that have not been read yet.
    pub fn take_updates(&mut self) {
        let news = self.watch.signal().take();
        self.doubts_bucket |= news.settings || news.anything;
        if news != Updates::ANYTHING || self.kept.is_none() {
            self.wake();
        } else if self.queued.is_none() {
            let activity = self.watch.activity.clone();
            self.queued = Some(Box::pin(async move { activity.lanes.turn(std::future::pending()).await }));
        }
    }

    pub fn begin_turn(&mut self, turn: Turn) {
        self.turn = Some((turn, Instant::now()));
    }

    /// Gives up the link's turn to query the store once its work is done. The link keeps the turn while the store
    /// fails, because other links would only fail too.
    pub fn end_turn(&mut self, has_work: bool) {
        let is_failing = self.watch.activity.mode() == Mode::Failing;
        self.turn.take_if(|(_, began)| !is_failing && (!has_work || began.elapsed() >= TURN_MAX));
    }

    /// Whether a measurement that begins now may be kept.
    pub fn is_quiet(&self) -> bool {
        let activity = &self.watch.activity;
        let linger = if activity.has_many_links() { SHORT_LINGER } else { LINGER };
        activity.mode() == Mode::Following && self.changed_at.is_none_or(|at| at.elapsed() >= linger)
    }

    /// Discards the kept measurement if the link has moved, or if it is time to revisit the feed.
    pub fn check(&mut self, cursor: &Option<Cursor>) {
        let is_due = |kept: &Kept| self.queued.is_none() && kept.revisit_at <= Instant::now();
        if self.kept.as_ref().is_some_and(|kept| kept.cursor != *cursor || is_due(kept)) {
            self.wake();
        }
    }
}

impl RunningLink<'_> {
    /// Records a new measurement, whose report has been published. `quiet` is its backlog, if the bucket was quiet.
    pub(super) fn keep_measurement(&mut self, at: u64, quiet: Option<Backlog>, is_at_end: bool, has_work: bool) {
        let Idle { watch, kept, queued, jitter, .. } = &mut self.idle;
        // A link with work shows a more recent lag if it goes on measuring, which only few links can afford.
        let pays = match watch.activity.has_many_links() {
            true => is_at_end || !self.place.is_intake_open,
            false => is_at_end && !has_work,
        };
        let backlog = quiet.filter(|_| pays && self.errors.feed.is_none());
        let is_extended = watch.measured(at, backlog.is_some());
        let pause = watch.activity.spread(REVISIT_PER_LINK).max(REVISIT_MIN).mul_f64(*jitter);
        let revisit_at = kept.as_ref().map_or_else(|| Instant::now() + pause, |kept| kept.revisit_at);
        let cursor = self.place.cursor.clone();
        *kept = backlog.filter(|_| is_extended).map(|backlog| Kept { cursor, backlog, is_at_end, revisit_at });
        *queued = None;
        if is_extended && is_at_end {
            self.under_way.reading = None;
        }
    }
}
