//! The I/O that commit order adds to a link: it marks the link as ordered in the store, and polls the peer for publications.
//!
//! The store saves the time from which a link's order is exact. The link moves that time whenever it sends out of order, and
//! calls the replica consistent once it has delivered everything before it. A restart therefore forgets no inconsistency.
use super::batch::PAUSE;
use super::{Ended, RunningLink, delete_search};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::order::Skip;
use crate::outbound::send::push::{Route, consumer_name, link_name};
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use isthmus_backend::Error;
use isthmus_backend::recovery_window::{RecoverableData, Setting};
use isthmus_link::order::{Disorder, Mode, OrderState, PollAnswer};
use isthmus_link::{Event, SkipCause};
use isthmus_peer::channel::{CallError, poll_publication};
use isthmus_peer::ordered::{Poll, Progress, Refusal};
use isthmus_report::LinkReport;
use std::sync::atomic::Ordering::Relaxed;
use storage_model::version::{Hlc, VersionId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

/// A request that updates the store's record of a link's commit order. `Restart` includes `Set`, and sorts above it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    /// Records whether the link keeps commit order.
    Set,
    /// Records that the link has kept commit order only from now on.
    Restart,
}

/// Since when the link has kept commit order, according to the store.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Exact {
    #[default]
    Unknown,
    Never,
    From(Hlc),
}

/// How a poll has ended.
pub(super) enum Polled {
    Answered(PollAnswer),
    /// The peer's store cannot stage changes, because it is external.
    CannotStage,
    /// The peer has given up the poll's run for a later one.
    RunReplaced,
}

impl Polled {
    fn of(result: Result<Progress, CallError>) -> Polled {
        let message = match result {
            Ok(progress) => return Polled::Answered(progress.into()),
            Err(CallError::Unsupported) => return Polled::CannotStage,
            Err(error) => error.to_string(),
        };
        match Refusal::of_message(&message) {
            Some(Refusal::RunReplaced) => Polled::RunReplaced,
            Some(Refusal::StagingFull) | None => Polled::Answered(PollAnswer::failed(message)),
        }
    }

    /// Whether the next poll may follow at once.
    fn is_healthy(&self) -> bool {
        matches!(self, Polled::Answered(PollAnswer { is_lost: false, problem: None, .. }))
    }
}

pub(super) enum OrderInput {
    Marked { is_ordered: bool, result: Result<Hlc, Error> },
    Polled { run: u64, polled: Polled },
    Skip(Skip),
    Looked { deleted: Vec<(String, VersionId)> },
    Search(delete_search::Input),
    ReceiptSent,
}

/// The state and the requests in progress that a link needs for commit order.
#[derive(Default)]
pub(super) struct Order {
    exact: Exact,
    /// The commit time, in Unix milliseconds, that the link must catch up with before its replica is consistent.
    settles_at: Option<u64>,
    /// The mark that has yet to be sent, and the one that is on its way.
    wanted: Option<Mark>,
    marking: Option<Mark>,
    /// Whether the store is being asked about the versions that block the link.
    pub is_looking: bool,
    pub search: delete_search::Search,
    pub requests: FuturesUnordered<BoxFuture<'static, OrderInput>>,
    pub polls: FuturesUnordered<BoxFuture<'static, OrderInput>>,
    /// The polls that the state machine has requested and that have not been sent yet. The state machine limits their number.
    pub unsent_polls: Vec<Poll>,
    skips: Option<mpsc::Receiver<Skip>>,
    /// Answers the operator whose request to skip the state machine is handling.
    skip_reply: Option<oneshot::Sender<usize>>,
}

impl Order {
    pub fn want(&mut self, mark: Mark) {
        self.wanted = self.wanted.max(Some(mark));
    }

    /// Starts over, because the link has just started or its rule's ordering has changed.
    pub fn reset(&mut self) {
        self.exact = Exact::Unknown;
        self.want(Mark::Set);
    }

    pub fn is_known(&self) -> bool {
        self.exact != Exact::Unknown
    }

    /// Whether the link has sent out of order, and the store may not know yet.
    pub fn is_restarting(&self) -> bool {
        self.wanted.max(self.marking) == Some(Mark::Restart)
    }

    pub fn exact_from(&mut self, from: Hlc, now: u64) {
        if matches!(self.exact, Exact::From(known) if known >= from) {
            return;
        }

        self.exact = Exact::From(from);
        // The store's logical clock can be far ahead of the wall clock, which dates the changes.
        self.settles_at = Some(from.millis().min(now));
    }

    /// Waits for the next input. Cancel-safe.
    pub async fn next(&mut self) -> OrderInput {
        tokio::select! {
            Some(input) = self.requests.next() => input,
            Some(input) = self.polls.next() => input,
            Some(Some(skip)) = OptionFuture::from(self.skips.as_mut().map(|skips| skips.recv())) => OrderInput::Skip(skip),
            else => std::future::pending().await,
        }
    }
}

/// Sends a [`Mark`] to the store, and returns the time from which the order is exact.
pub(super) async fn send_mark(route: &Route, mark: Mark, is_ordered: bool) -> Result<Hlc, Error> {
    let setting = match mark {
        _ if !is_ordered => Setting::Unordered,
        Mark::Set => Setting::Ordered,
        Mark::Restart => Setting::Restarted,
    };
    RecoverableData(&*route.store).set_order(&route.bucket, &consumer_name(&route.id), setting).await
}

impl RunningLink<'_> {
    /// Returns the event that describes the present connection.
    pub(super) fn connection_event(&mut self) -> Event {
        match &*self.far_end.borrow_and_update() {
            None => Event::PeerDown,
            Some(FarEnd::Site(connection)) if connection.publishes() => Event::PeerUp(Mode::Staged),
            Some(_) => Event::PeerUp(Mode::Serial),
        }
    }

    /// Sends the wanted mark to the store. Marks go one at a time, so that an earlier one cannot overtake a later one.
    pub(super) fn start_marking(&mut self) {
        if self.order.marking.is_some() || self.route.is_import {
            return;
        }
        let Some(mark) = self.order.wanted.take() else { return };
        let route = self.route.clone();
        let is_ordered = self.settings.commit_order;

        // Operators can skip versions from the time when the link is first ordered.
        if is_ordered && self.order.skips.is_none() {
            let (sender, skips) = mpsc::channel(1);
            *route.limits.order.skips.lock() = Some(sender);
            self.order.skips = Some(skips);
        }

        self.order.marking = Some(mark);
        self.order.requests.push(Box::pin(async move {
            let result = send_mark(&route, mark, is_ordered).await;
            if !matches!(result, Ok(_) | Err(Error::Invalid(_))) {
                sleep(PAUSE).await;
            }
            OrderInput::Marked { is_ordered, result }
        }));
    }

    /// Sends the polls that the state machine has asked for.
    pub(super) fn send_polls(&mut self) {
        self.order.unsent_polls.retain(|poll| self.link.is_current_run(poll.run));

        // A poll lets the peer pass a skipped version, so the store must know of that first.
        if self.order.unsent_polls.is_empty() || self.order.is_restarting() {
            return;
        }
        let Some(FarEnd::Site(connection)) = self.far_end.borrow().clone() else { return };

        let Route { id, claim, peer_bucket, .. } = &*self.route;
        let is_out_of_order = self.link.is_out_of_order(self.order.settles_at);
        for poll in self.order.unsent_polls.drain(..) {
            let poll =
                Poll { link: link_name(id), epoch: claim.epoch, bucket: peer_bucket.clone(), is_out_of_order, ..poll };
            let connection = connection.clone();
            self.order.polls.push(Box::pin(async move {
                let polled = Polled::of(poll_publication(&connection, &poll).await);
                if !polled.is_healthy() {
                    sleep(PAUSE).await;
                }
                OrderInput::Polled { run: poll.run, polled }
            }));
        }
    }

    /// Translates an input into the state machine's event.
    ///
    /// # Errors
    /// Returns the reason why the link must stop immediately.
    pub(super) fn apply_order(&mut self, input: OrderInput) -> Result<Event, Ended> {
        Ok(match input {
            OrderInput::Marked { is_ordered, result } => {
                self.marked(is_ordered, result);
                Event::Tick
            }
            OrderInput::Polled { run, polled } => match polled {
                Polled::Answered(answer) => Event::Polled { run, answer },
                Polled::CannotStage => Event::StagingEnded,
                Polled::RunReplaced if self.link.is_current_run(run) => return Err(self.replaced()),
                // The link has begun that later run itself.
                Polled::RunReplaced => Event::Tick,
            },
            OrderInput::Skip((which, reply)) => {
                self.order.skip_reply = Some(reply);
                Event::Skip(which)
            }
            OrderInput::Looked { deleted } => self.looked_at_obstacle(deleted),
            OrderInput::Search(input) => self.searched_deletes(input),
            OrderInput::ReceiptSent => Event::Tick,
        })
    }

    pub(super) fn report_skipped(&mut self, versions: usize, cause: SkipCause) {
        match cause {
            SkipCause::Operator => {
                // The operator's next command must already show the gap.
                *self.route.limits.order.shown.lock() = self.order_state();
                if let Some(reply) = self.order.skip_reply.take() {
                    let _ = reply.send(versions);
                }
            }
            SkipCause::Deleted => self.warn_of_skipped(versions),
            // The refusal is reported like that of any other version.
            SkipCause::RefusedDelete => {}
        }
    }

    fn marked(&mut self, is_ordered: bool, result: Result<Hlc, Error>) {
        let mark = self.order.marking.take().unwrap_or(Mark::Set);
        match result {
            // The rule has changed meanwhile, and another mark follows.
            Ok(_) if is_ordered != self.settings.commit_order => {}
            Ok(from) if is_ordered => self.order.exact_from(from, self.clock.now_millis()),
            // The next read of the feed finds out that the bucket is gone.
            Ok(_) | Err(Error::Invalid(_) | Error::NoSuchBucket(_)) => self.order.exact = Exact::Never,
            Err(error) => {
                self.errors.feed = Some((error.to_string(), Instant::now()));
                self.order.want(mark);
            }
        }

        self.route.limits.order.keeps_unsent.store(matches!(self.order.exact, Exact::From(_)), Relaxed);
        if is_ordered {
            self.measures.request();
        }
    }

    /// Notices that a transfer has left a version out of the order. Call it before the actions of a step are performed.
    pub(super) fn notice_dropped_version(&mut self) {
        let has_dropped = self.route.limits.order.has_dropped.swap(false, Relaxed);
        if has_dropped && self.settings.commit_order {
            self.order.want(Mark::Restart);
        }
    }

    /// Updates the state that operators see, from the report that is about to be published.
    pub(super) fn show_order(&mut self, report: &LinkReport) {
        // Only a report with a known backlog shows that nothing older is left.
        let has_passed = |at: u64| report.measured_at >= at && report.oldest_pending.is_none_or(|oldest| oldest > at);
        self.order.settles_at.take_if(|at| report.backlog_versions.is_some() && has_passed(*at));

        *self.route.limits.order.shown.lock() = self.order_state();
    }

    /// Whether the replica becomes consistent without any further change to the bucket.
    pub(super) fn is_settling(&self) -> bool {
        let order = &self.order;
        self.settings.commit_order && (!order.is_known() || order.settles_at.is_some() || order.is_restarting())
    }

    fn order_state(&self) -> Option<OrderState> {
        let state = self.link.order_state()?;
        let disorder = if self.order.exact == Exact::Never {
            Some(Disorder::Unrecorded)
        } else if self.awaits_resync() {
            Some(Disorder::Resync)
        } else {
            state.disorder.or(self.is_settling().then_some(Disorder::Settling))
        };
        Some(OrderState { disorder, ..state })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_from_the_future_counts_from_when_it_was_first_heard() {
        let mut order = Order::default();
        for (from, now, expected) in [(5, 10, 5), (9_000, 20, 20), (9_000, 30, 20), (5, 40, 20)] {
            order.exact_from(Hlc::from_millis(from), now);
            assert_eq!(order.settles_at, Some(expected));
        }
    }
}
