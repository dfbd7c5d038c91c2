//! Waits for the next input of a running link. All sources are polled here, and no state changes except that a
//! completed operation is cleared.
use super::count::BucketSize;
use super::existing::Surveyed;
use super::feed::{BackfillError, FeedRead};
use super::measure::Measurement;
use super::ordered::{Order, OrderInput};
use super::perform::{Flight, Landed, Recording};
use super::{Command, RunningLink};
use crate::state::signals::{Turn, Updates};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use isthmus_backend::Cursor;
use isthmus_journal as journal;
use isthmus_link::Scope;
use std::time::Duration;
use storage_core::clock::Clock;

/// An input to the event loop of a running link.
pub(super) enum LinkInput {
    /// The link's lease was lost, so nothing more may be sent or recorded.
    LeaseLost,
    /// The link must be handed over to another process.
    CalledBack,
    /// A transfer finished.
    Landed(Landed),
    /// An answer or a request that concerns commit order arrived.
    Order(OrderInput),
    /// A journal write finished.
    Recorded { seq: u64, result: Result<(), journal::Error> },
    /// The store answered a report of the link's progress.
    Reported,
    /// The sender of early chunks has ended, or may have to start.
    EarlyChunks,
    /// A read of the change feed finished.
    Read(FeedRead),
    /// A backfill read finished.
    Surveyed(Result<Surveyed, BackfillError>),
    /// The store finished counting the bucket's versions. The count is approximate.
    Counted(BucketSize),
    /// The connection to the peer opened or closed.
    FarEnd,
    /// The task that maintains the connection to the peer has stopped.
    DestinationGone,
    /// The compatibility conditions of the source and destination buckets changed.
    Conditions,
    /// A comparison of all keys found that the peer has every change in this scope (a set of the bucket's changes).
    Covered(Option<Scope>),
    /// This site or the peer lost data. The cursor is the end of the local change feed when the loss was detected.
    DataLost(Option<Cursor>),
    /// A command from the replicator, or `None` if the command channel is closed.
    Command(Option<Command>),
    /// The link's bucket may have changed.
    Updates,
    /// It is the link's turn to find out whether its bucket has changed.
    Turn(Turn),
    /// The link's timer fired.
    Woken,
    /// A new measurement of the backlog was requested.
    FiguresWanted,
    /// A measurement of the backlog finished.
    Measured(Measurement),
}

/// The asynchronous operations that a running link has in progress: reads, transfers and journal writes.
#[derive(Default)]
pub(super) struct UnderWay {
    pub reading: Option<BoxFuture<'static, FeedRead>>,
    pub flights: FuturesUnordered<Flight>,
    pub recording: Option<Recording>,
    /// The request in progress that reports the link's progress to the store without committing a cursor.
    pub reporting: Option<BoxFuture<'static, ()>>,
    pub backfill_read: Option<BoxFuture<'static, Result<Surveyed, BackfillError>>>,
    /// The request in progress that counts the bucket's versions.
    pub counting: Option<BoxFuture<'static, BucketSize>>,
    /// The sender of early chunks, while it has work.
    pub early: Option<BoxFuture<'static, ()>>,
    /// When the link's timer fires next, in Unix milliseconds.
    pub wake_at: Option<u64>,
}

impl RunningLink<'_> {
    /// Waits for the link's next input. The backlog is measured during this wait, when the link's state cannot change, so
    /// that all reported values are consistent.
    pub(super) async fn next(&mut self) -> LinkInput {
        let (route, is_idle) = (self.route.clone(), self.idle.kept.is_some());
        let UnderWay { reading, flights, recording, reporting, backfill_read, counting, early, wake_at } =
            &mut self.under_way;
        let is_sending_early = early.is_some();
        tokio::select! {
            () = route.claim.lost(), if !is_idle => return LinkInput::LeaseLost,
            () = route.claim.revoked(), if is_idle => return LinkInput::LeaseLost,
            () = self.idle.watch.signal().wait(|news| news != Updates::NONE) => return LinkInput::Updates,
            turn = wait(&mut self.idle.queued) => return LinkInput::Turn(turn),
            () = route.claim.called_back(), if self.ending.drains_as.is_none() => return LinkInput::CalledBack,
            Some(landed) = flights.next(), if !flights.is_empty() => return LinkInput::Landed(landed),
            input = self.order.next() => return LinkInput::Order(input),
            (seq, result) = wait(recording) => return LinkInput::Recorded { seq, result },
            () = wait(reporting) => return LinkInput::Reported,
            () = wait(early) => return LinkInput::EarlyChunks,
            () = route.limits.early.changed(), if !is_sending_early => return LinkInput::EarlyChunks,
            read = wait(reading) => return LinkInput::Read(read),
            surveyed = wait(backfill_read) => return LinkInput::Surveyed(surveyed),
            size = wait(counting) => return LinkInput::Counted(size),
            changed = self.far_end.changed() => return match changed {
                Ok(()) => LinkInput::FarEnd,
                Err(_) => LinkInput::DestinationGone,
            },
            Ok(()) = self.conditions.changed() => return LinkInput::Conditions,
            Ok(()) = self.covered.changed() => return LinkInput::Covered(self.covered.borrow_and_update().clone()),
            Ok(()) = self.losses.changed() => {
                let heard = self.losses.borrow_and_update();
                return LinkInput::DataLost(heard.as_ref().map(|(_, head)| head.clone()));
            }
            // A closed channel would return at once every time while the link drains.
            command = self.commands.recv(), if !self.ending.is_abandoned => return LinkInput::Command(command),
            () = until(&*self.clock, *wake_at) => return LinkInput::Woken,
            () = route.measure.notified() => return LinkInput::FiguresWanted,
            () = tokio::time::sleep_until(self.measures.next_at) => {}
        }
        if let Some(kept) = self.kept_measurement() {
            return LinkInput::Measured(kept);
        }
        // Boxed because it runs rarely: the memory of a thousand links is mostly that of their futures.
        let measurement = Box::pin(self.backlog_question().answer());
        LinkInput::Measured(Box::pin(self.under_way.keep_running_during(measurement, &mut self.order)).await)
    }
}

impl UnderWay {
    /// Waits for `work` while the operations continue, and keeps their results for later. The backlog of an external store
    /// is in the journal, so an operation that was paused while it used the journal would block the measurement forever.
    /// So would a request of `order` for which the store is loading its before-images.
    async fn keep_running_during<T>(&mut self, mut work: impl Future<Output = T> + Unpin, order: &mut Order) -> T {
        let UnderWay { reading, flights, recording, reporting, backfill_read, counting, early, .. } = self;
        let mut others = std::pin::pin!(async {
            tokio::join!(
                finish(reading),
                finish(recording),
                finish(reporting),
                finish(backfill_read),
                finish(counting),
                finish(early)
            );
            std::future::pending::<()>().await
        });
        let (mut landed, mut inputs) = (Vec::new(), Vec::new());
        let output = loop {
            tokio::select! {
                biased;
                output = &mut work => break output,
                () = &mut others => {}
                Some(flight) = flights.next() => landed.push(flight),
                Some(input) = order.requests.next() => inputs.push(input),
            }
        };
        for flight in landed {
            flights.push(Box::pin(std::future::ready(flight)));
        }
        for input in inputs {
            order.requests.push(Box::pin(std::future::ready(input)));
        }
        output
    }
}

/// Runs the future in the slot to its end, and leaves its output there.
async fn finish<T: Send + 'static>(slot: &mut Option<BoxFuture<'static, T>>) {
    if let Some(future) = slot {
        let output = future.as_mut().await;
        *future = Box::pin(std::future::ready(output));
    }
}

/// Waits for the future in the slot and empties the slot.
async fn wait<T>(slot: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(future) = slot else { return std::future::pending().await };
    let output = future.await;
    *slot = None;
    output
}

async fn until(clock: &dyn Clock, at: Option<u64>) {
    let Some(at) = at else { return std::future::pending().await };
    tokio::time::sleep(Duration::from_millis(at.saturating_sub(clock.now_millis()))).await;
}
