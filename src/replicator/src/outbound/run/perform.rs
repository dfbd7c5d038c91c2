//! Executes the actions of a link's state machine: starts transfers, writes checkpoints to the journal, and starts or
//! stops reads of the change feed.
use super::batch::PAUSE;
use super::count::{self, BucketSize};
use super::ordered::{Mark, OrderInput, send_mark};
use super::{Ended, RunningLink, obstacle, receipt};
use crate::outbound::send::attempts::{Attempt, trace_publication};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::order::Passage;
use crate::outbound::send::push::{Pushed, Route, erasure};
use futures::future::{BoxFuture, OptionFuture};
use isthmus_journal as journal;
use isthmus_link::order::Placement;
use isthmus_link::{Action, Change, Failure, Op, Outcome, PushId, Record, Settings};
use isthmus_peer::client::Priority;
use isthmus_peer::ordered::Refusal;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use storage_model::version::VersionId;
use tokio::time::Instant;
use tracing::Instrument;

/// A change that has waited longer than this is part of a backlog, and yields to newer ones.
const URGENT_FOR_MS: u64 = 3_000;

/// A finished transfer and its result.
pub(super) struct Landed {
    pub id: PushId,
    pub pushed: Pushed,
    /// Why the peer has not staged the version, if the link must react to that.
    pub refusal: Option<Refusal>,
    pub brought: Brought,
}

/// The details of a successful transfer: the newest change that it sent, and its trace if it is sampled.
#[derive(Debug, Default)]
pub(super) struct Brought {
    op: Option<Op>,
    trace: Option<String>,
}

pub(super) type Flight = BoxFuture<'static, Landed>;
pub(super) type Recording = BoxFuture<'static, (u64, Result<(), journal::Error>)>;

impl RunningLink<'_> {
    pub(super) fn perform(&mut self, action: Action) {
        match action {
            Action::Push { id, change, placement } => self.push_change(id, change, placement),
            Action::PushRow { id, key, version_id, pending_since, traceparent } => {
                self.push_row(id, key, version_id, pending_since, traceparent);
            }
            Action::Done { outcome, pending_since, bytes } => self.count_done(outcome, pending_since, bytes),
            Action::Published { change, outcome } => self.count_published(change, outcome),
            Action::Poll(poll) => self.order.unsent_polls.push(poll),
            Action::OrderLeft => self.order.want(Mark::Restart),
            Action::Skipped { versions, cause } => self.report_skipped(versions, cause),
            Action::Record { seq, record } => self.under_way.recording = Some(self.start_recording(seq, record)),
            Action::WakeAt(at) => {
                let wake_at = &mut self.under_way.wake_at;
                *wake_at = Some(wake_at.map_or(at, |old| old.min(at)));
            }
            Action::Intake(is_open) => {
                self.place.is_intake_open = is_open;
                if !is_open {
                    self.under_way.reading = None;
                }
            }
            Action::Rewind(cursor) => {
                // The read under way would skip changes, and the polls belong to the run that has ended.
                self.under_way.reading = None;
                self.order.polls.clear();
                self.route.limits.order.own_end.store(0, Relaxed);
                self.place.cursor = cursor;
            }
            Action::Existing(backfill) => {
                self.under_way.backfill_read = None;
                self.errors.backfill = None;
                self.place.backfill = backfill;
            }
            Action::Count { objects_wanted } => self.under_way.counting = Some(self.start_counting(objects_wanted)),
            Action::MassDelete { stops } => {
                if let Some(clearance) = &self.route.limits.clearance {
                    clearance.members.note_mass_delete(&self.route.bucket);
                }
                if stops {
                    self.ending.drains_as.get_or_insert(Ended::MassDelete);
                }
            }
            Action::Stop => self.ending.has_stopped = true,
        }
    }

    /// What every push needs: the route, the settings, and the far end if it can be reached.
    fn push_context(&self) -> (Arc<Route>, Arc<Settings>, Option<FarEnd>) {
        (self.route.clone(), self.settings.clone(), self.far_end.borrow().clone())
    }

    fn push_change(&mut self, id: PushId, change: Change, placement: Option<Placement>) {
        let (route, settings, destination) = self.push_context();
        let is_synchronous = self.view.rule.synchronous.is_some();
        let now = self.clock.now_millis();
        if let Some(placement) = placement
            && change.version.has_origin(&settings.own_origin)
        {
            route.limits.order.own_end.fetch_max(placement.slot.number + 1, Relaxed);
        }

        // In commit order, a new change gains nothing by taking bandwidth from the one that it waits for.
        let since = placement.and(self.link.blocked_since()).unwrap_or(change.pending_since);
        let is_new = now.saturating_sub(since) < URGENT_FOR_MS;
        let is_urgent = is_new && (is_synchronous || !self.view.rule.is_bulk);
        let priority = if is_urgent { Priority::Urgent } else { Priority::Bulk };

        let attempt = self.attempts.push(&self.labels, &change, now);
        let may_delay = !is_synchronous && !route.is_import;
        let delay = if may_delay { erasure::delay(&settings, &change.version, now) } else { None };
        self.under_way.flights.push(Box::pin(async move {
            OptionFuture::from(delay.map(tokio::time::sleep)).await;
            let Some(destination) = destination else { return landed(id, peer_gone(), None, None) };
            let traceparent = attempt.as_ref().map(Attempt::traceparent).or_else(|| change.traceparent.clone());
            let passage = Passage { priority, placement };
            let push = || {
                destination
                    .push_with(&route, &settings, &change.version, traceparent, passage)
                    .instrument(log_span(&attempt))
            };

            let may_block_long =
                settings.commit_order && matches!(destination, FarEnd::Site(_)) && obstacle::is_large(&change.version);
            let pushed = if may_block_long {
                Box::pin(obstacle::unless_deleted(&route, &change.version, push())).await
            } else {
                push().await
            };

            // A staged version is confirmed to the waiting client only once it is published.
            if is_synchronous && placement.is_none() {
                Box::pin(receipt::report(&route, &settings, &change.version, &pushed)).await;
            }
            landed(id, pushed, Some(Op::of(&change.version)), attempt)
        }));
    }

    /// Sends a version that failed before, in its present state.
    fn push_row(&mut self, id: PushId, key: String, version_id: VersionId, since: u64, traceparent: Option<String>) {
        let (route, settings, destination) = self.push_context();
        let is_synchronous = self.view.rule.synchronous.is_some();
        let cause = traceparent.as_deref().map(|cause| (cause, since));
        let attempt = self.attempts.start_retry(&self.labels, (&key, version_id), cause, self.clock.now_millis());
        self.under_way.flights.push(Box::pin(async move {
            let Some(destination) = destination else { return landed(id, peer_gone(), None, None) };
            let traceparent = attempt.as_ref().map(Attempt::traceparent).or(traceparent);
            let pushing = async {
                let version = match route.current(&key, version_id).await {
                    Ok(version) => version,
                    Err(pushed) => return (pushed, None),
                };
                let pushed = destination.push_current(&route, &settings, &version, traceparent).await;
                if is_synchronous {
                    Box::pin(receipt::report(&route, &settings, &version, &pushed)).await;
                }
                (pushed, Some(Op::of(&version)))
            };
            let (pushed, op) = pushing.instrument(log_span(&attempt)).await;
            landed(id, pushed, op, attempt)
        }));
    }

    /// Counts a staged change that the peer has published, and confirms it to the client that waits.
    fn count_published(&mut self, change: Change, outcome: Outcome) {
        // The transfer has ended in an earlier step, and what has landed in this one may be another change.
        let trace = trace_publication(&self.labels, &change, outcome, self.clock.now_millis());
        let Change { version, pending_since, .. } = change;
        self.brought = Brought { op: Some(Op::of(&version)), trace };
        let bytes = if version.is_live() { version.birth.as_ref().map_or(0, |birth| birth.size_bytes) } else { 0 };
        self.count_done(outcome, pending_since, bytes);

        if self.view.rule.synchronous.is_some()
            && let (route, settings, Some(_)) = self.push_context()
        {
            self.order.requests.push(Box::pin(async move {
                receipt::report(&route, &settings, &version, &Pushed::Done(outcome)).await;
                OrderInput::ReceiptSent
            }));
        }
    }

    /// Counts a version that is durable at the peer.
    fn count_done(&mut self, outcome: Outcome, pending_since: u64, bytes: u64) {
        let waited_ms = self.clock.now_millis().saturating_sub(pending_since);
        self.measures.acked(waited_ms);
        self.measures.traffic.acked(bytes);
        let Brought { op, trace } = std::mem::take(&mut self.brought);
        let seconds = waited_ms as f64 / 1000.0;
        self.metrics.done(&self.labels, (op.unwrap_or(Op::Put), outcome), seconds, bytes, trace);
    }

    /// Makes a record durable, then tells the store which changes it need not keep for this link.
    fn start_recording(&mut self, seq: u64, record: Record) -> Recording {
        let commit = self.commit(record.checkpoint.positions_to_commit());
        let is_restarting = self.settings.commit_order && self.order.is_restarting();
        let earlier_report = self.under_way.reporting.take();
        let (journal, route, metrics) = (self.journal.clone(), self.route.clone(), self.metrics.clone());
        Box::pin(async move {
            // An earlier report must not arrive after the commit, which carries a newer one.
            OptionFuture::from(earlier_report).await;
            if is_restarting {
                // The checkpoint may remove the last evidence of a change sent out of commit order, so the store is
                // told first. After an error, the link's own request is repeated.
                let _ = Box::pin(send_mark(&route, Mark::Restart, true)).await;
            }

            let began = Instant::now();
            let result = journal.record(&route.id, route.claim.epoch, &record).await;
            if result.is_ok() {
                metrics.journal_commit.observe(began.elapsed().as_secs_f64());
                commit.await;
            }
            (seq, result)
        })
    }

    /// Measures the bucket to judge its deletes; repeats until the store answers.
    fn start_counting(&self, objects_wanted: u64) -> BoxFuture<'static, BucketSize> {
        let route = self.route.clone();
        Box::pin(async move {
            loop {
                match count::measure(&*route.source, &route.bucket, objects_wanted).await {
                    Ok(size) => return size,
                    Err(e) => {
                        tracing::warn!(bucket = %route.bucket, error = %e, "Cannot count the bucket's versions to detect a mass delete; will retry.");
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            }
        })
    }
}

/// The span for log lines during a push; none if it is not traced.
fn log_span(attempt: &Option<Attempt>) -> tracing::Span {
    attempt.as_ref().map_or_else(tracing::Span::none, Attempt::in_log)
}

fn landed(id: PushId, pushed: Pushed, op: Option<Op>, attempt: Option<Attempt>) -> Landed {
    let trace = attempt.and_then(|attempt| attempt.ended(&pushed));
    let refusal = match &pushed {
        Pushed::Failed(Failure::Retryable(why)) => Refusal::of_message(&why.message),
        _ => None,
    };
    Landed { id, pushed, refusal, brought: Brought { op, trace } }
}

fn peer_gone() -> Pushed {
    Pushed::Failed(Failure::PeerGone)
}
