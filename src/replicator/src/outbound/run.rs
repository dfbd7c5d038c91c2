//! The event loop of one link. `next` waits for an input, `apply` passes it to the pure state machine in `isthmus_link`
//! without blocking, and `perform` executes the resulting actions.
//!
//! `owner` acquires the link's lease and runs the loop while it holds it. `begin` and `recreated` choose the starting
//! position in the change feed.
mod apply;
mod batch;
mod begin;
mod count;
mod dates;
mod delete_search;
mod early;
pub mod existing;
pub mod feed;
mod full_peer;
pub(crate) mod gauges;
mod idle;
mod mass_delete;
mod measure;
mod next;
mod obstacle;
mod old_brake;
mod ordered;
pub mod owner;
mod perform;
mod progress;
pub mod question;
mod receipt;
pub mod recreated;
pub mod removal;

use super::refill::Losses;
use super::send::attempts::Attempts;
use super::send::far_end::{Far, FarEnd};
use super::send::push::Route;
pub use super::send::push::{consumer_name, link_of_consumer};
use idle::Idle;
use isthmus_backend::Cursor;
use isthmus_journal::Journal;
use isthmus_link::{BackfillScan, Event, Machine, Scope, Settings};
use isthmus_report::labels::LinkLabels;
use isthmus_report::{ConditionReport, LinkReport};
use isthmus_rule::plan::LinkView;
use isthmus_telemetry::metrics::Metrics;
use measure::Measures;
use next::{LinkInput, UnderWay};
use ordered::Order;
use perform::Brought;
use progress::ProgressReports;
use question::LinkQuestion;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// A command from the replicator to a running link.
#[derive(Debug)]
pub enum Command {
    Alter(Box<LinkView>),
    Ask(LinkQuestion),
    /// Finish in-flight transfers and stop. The link resumes from there at its next start.
    Drain,
    /// Finish in-flight transfers and stop permanently, because the rule no longer has this link.
    Remove,
}

/// Why a link's loop ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// The link drained after a command to stop.
    Drained,
    /// The link drained and has been removed from its rule.
    Removed,
    /// The link drained because links are being rebalanced, and another replicator process will take it over.
    CalledBack,
    /// The link drained after a mass delete, and must start again to be suspended.
    MassDelete,
    /// The source bucket was deleted or recreated.
    BucketGone,
    /// The link's lease was lost, so nothing more may be sent or recorded.
    Lost,
    /// Another process has taken over the link. The peer or the journal reported that owner's epoch (ownership counter) as
    /// `highest`.
    Fenced { highest: u64 },
}

/// The state and resources of a running link's event loop.
pub struct RunningLink<'a> {
    labels: LinkLabels,
    route: Arc<Route>,
    link: Machine,
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
    far_end: Far,
    commands: &'a mut mpsc::Receiver<Command>,
    /// The rule as it is at present; the next start of the link uses it.
    view: &'a mut LinkView,
    shown: watch::Sender<LinkReport>,
    /// The incompatibilities between the source and destination buckets. Some of them pause the link.
    conditions: watch::Receiver<Vec<ConditionReport>>,
    /// The scope in which a comparison has confirmed that the peer has every version, regardless of age.
    covered: watch::Receiver<Option<Scope>>,
    /// The data losses after which the link must compare all keys with the peer.
    losses: watch::Receiver<Option<(Losses, Cursor)>>,
    metrics: Arc<Metrics>,
    gauges: gauges::Gauges,
    /// The settings that the link runs with at present.
    settings: Arc<Settings>,
    /// Tracing of the pushes.
    attempts: Arc<Attempts>,
    under_way: UnderWay,
    order: Order,
    place: Place,
    measures: Measures,
    idle: Idle,
    reports: ProgressReports,
    errors: LastErrors,
    /// The details of the transfer that has just succeeded.
    brought: Brought,
    ending: Ending,
}

/// The link's read positions in the change feed and in its backfill.
#[derive(Default)]
struct Place {
    /// Where the next read of the feed begins.
    cursor: Option<Cursor>,
    /// Whether the feed is being read.
    is_intake_open: bool,
    /// The running backfill, with the position where it continues.
    backfill: Option<BackfillScan>,
    /// Pause before the next read of the feed, after a failed one.
    pause: Duration,
    /// The bucket was missing when it was last checked.
    is_bucket_gone: bool,
}

/// The errors that keep parts of a link from making progress. Each is shown until that part works again.
#[derive(Default)]
struct LastErrors {
    /// The last error in reading the local store's change feed, and when it occurred.
    feed: Option<(String, Instant)>,
    /// The error with which the journal refused the last checkpoint.
    journal: Option<String>,
    /// Publishes the cause of `journal` for the site's status.
    journal_failure: owner::JournalFailure,
    /// The error that keeps the backfill from continuing.
    backfill: Option<String>,
}

/// How far the link has got with ending.
#[derive(Default)]
struct Ending {
    /// If the link is draining, the result with which it will end.
    drains_as: Option<Ended>,
    has_stopped: bool,
    /// The command channel is closed.
    is_abandoned: bool,
}

impl RunningLink<'_> {
    /// Runs the link until it has drained or lost its ownership. Cancel-safe: in-flight versions are resent after a restart.
    pub async fn run(mut self) -> Ended {
        self.run_in_place().await
    }

    /// Runs the link without moving it into the future, which would hold it twice.
    async fn run_in_place(&mut self) -> Ended {
        self.order.reset();
        self.route.limits.note_destination_limit(self.settings.bandwidth);
        self.restart_early_chunks();
        let connection = self.connection_event();
        self.step(connection);
        if self.conditions.borrow_and_update().iter().any(|c| c.holds) {
            let suspended = self.refresh_settings();
            self.step(suspended);
        }

        let ended = loop {
            if let Some(ended) = self.end() {
                break ended;
            }

            self.idle.check(&self.place.cursor);
            self.start_marking();
            self.send_polls();
            self.start_looking_at_obstacle();
            self.start_searching_deletes();
            self.start_reads();
            self.tend_early_chunks();

            let input = self.next().await;
            let is_new_destination = matches!(input, LinkInput::FarEnd);
            if let Err(ended) = self.apply(input) {
                break ended;
            }
            self.follow_window(is_new_destination);
        };

        self.under_way.early = None;
        self.idle.wake();
        self.gauges.set(|metrics| metrics.stop_link(&self.labels));
        ended
    }

    /// Returns why the link has ended, or `None` while it is running.
    fn end(&mut self) -> Option<Ended> {
        let otherwise = match (self.place.is_bucket_gone, self.ending.has_stopped) {
            (true, _) => Ended::BucketGone,
            (false, true) => Ended::Drained,
            (false, false) => return None,
        };
        Some(self.ending.drains_as.take().unwrap_or(otherwise))
    }

    /// Passes an event to the state machine, and performs the resulting actions.
    fn step(&mut self, event: Event) {
        let actions = self.link.step(self.clock.now_millis(), event);
        self.reports.observe(&self.link);
        self.notice_dropped_version();
        for action in actions {
            self.perform(action);
        }

        self.brought = Brought::default();
        let is_held = self.link.is_held();
        self.route.is_held.send_if_modified(|last| std::mem::replace(last, is_held) != is_held);
    }

    /// Passes on a change in the window of an external S3 target. A new far end starts with the default window.
    fn follow_window(&mut self, is_new_destination: bool) {
        if !self.settings.by_arrival {
            return;
        }
        if is_new_destination
            || matches!(&*self.far_end.borrow(), Some(FarEnd::S3(end)) if end.resize_window(&self.route))
        {
            let altered = self.refresh_settings();
            self.step(altered);
        }
    }

    /// Computes the link's current settings from its rule, and returns the event that applies them. The link is
    /// suspended while its two buckets are incompatible.
    fn refresh_settings(&mut self) -> Event {
        let skipped_deletes = self.settings.scope().skips_later_deletes;
        let mut settings = recreated::settings(self.view, self.link.remade(), skipped_deletes);
        settings.suspend |= self.conditions.borrow().iter().any(|c| c.holds);
        if let Some(FarEnd::S3(end)) = &*self.far_end.borrow() {
            end.apply_window(&mut settings);
        }
        if settings.commit_order != self.settings.commit_order {
            self.order.reset();
        }
        if settings != *self.settings {
            self.restart_early_chunks();
        }
        self.route.limits.note_destination_limit(settings.bandwidth);
        self.settings = Arc::new(settings.clone());
        Event::RuleAltered(settings)
    }
}
