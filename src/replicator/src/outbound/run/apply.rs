//! Translates each input of a link's event loop into a state machine event. It never blocks: slow work is only started
//! here, and its result arrives as a later input.
use super::batch::{PAUSE, changes};
use super::existing::{self, Surveyed};
use super::feed::{BackfillError, FeedError, FeedRead};
use super::next::LinkInput;
use super::ordered::Mark;
use super::perform::Landed;
use super::question::LinkQuestion;
use super::{Command, Ended, RunningLink};
use crate::outbound::send::push::Pushed;
use futures::stream::FuturesUnordered;
use isthmus_backend::recovery_window::OrderedBatch;
use isthmus_journal as journal;
use isthmus_link::{Event, Failure, PushId, Reason, Scope};
use isthmus_peer::ordered::Refusal;
use std::time::Duration;
use tokio::time::Instant;

/// Pause after a page could not be compared, in spite of several attempts.
const COMPARE_PAUSE: Duration = Duration::from_secs(5);

impl RunningLink<'_> {
    /// Passes an input to the link's state machine.
    ///
    /// # Errors
    /// Returns the reason why the link must stop immediately.
    pub(super) fn apply(&mut self, input: LinkInput) -> Result<(), Ended> {
        if matches!(input, LinkInput::Read(_) | LinkInput::DataLost(_) | LinkInput::Command(Some(Command::Alter(_)))) {
            self.idle.wake();
        }
        if !matches!(input, LinkInput::Measured(_) | LinkInput::EarlyChunks) {
            self.end_sleep();
        }

        let event = match input {
            LinkInput::LeaseLost => {
                tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, "Lost the lease on the link; this process stops sending.");
                return Err(Ended::Lost);
            }
            LinkInput::CalledBack => self.start_draining(Ended::CalledBack),
            LinkInput::Landed(landed) => self.on_push_finished(landed)?,
            LinkInput::Order(input) => self.apply_order(input)?,
            LinkInput::Recorded { seq, result } => self.checkpoint_recorded(seq, result)?,
            LinkInput::Reported | LinkInput::EarlyChunks => return Ok(()),
            LinkInput::Read(read) => self.feed_read(read),
            LinkInput::Surveyed(surveyed) => self.on_backfill_read(surveyed),
            LinkInput::Counted(size) => Event::Counted { versions: size.versions, objects: size.objects },
            LinkInput::FarEnd => {
                // Pushes over the old connection will never be answered.
                self.under_way.flights = FuturesUnordered::new();
                self.restart_early_chunks();
                self.connection_event()
            }
            LinkInput::DestinationGone => return Err(Ended::Drained),
            LinkInput::Conditions => self.refresh_settings(),
            LinkInput::Covered(scope) => self.covered(scope),
            // What the far end lacks now lies anywhere in the feed: only a comparison finds it.
            LinkInput::DataLost(head) => head.map_or(Event::Tick, |head| Event::Expired { head }),
            LinkInput::Command(command) => self.command(command),
            LinkInput::Woken => {
                self.under_way.wake_at = None;
                Event::Tick
            }
            LinkInput::Updates => {
                self.idle.take_updates();
                self.measures.wake();
                return Ok(());
            }
            LinkInput::Turn(turn) => {
                self.idle.begin_turn(turn);
                self.idle.wake();
                self.measures.wake();
                return Ok(());
            }
            LinkInput::FiguresWanted => {
                self.measures.request();
                return Ok(());
            }
            LinkInput::Measured(measurement) => {
                self.measured(measurement);
                self.report_progress();
                if self.begin_sleep() { Event::Idle } else { Event::Tick }
            }
        };

        if !matches!(event, Event::Tick | Event::Idle) {
            self.measures.wake();
        }
        self.step(event);
        Ok(())
    }

    fn start_draining(&mut self, ends_as: Ended) -> Event {
        self.ending.drains_as = Some(ends_as);
        Event::Drain
    }

    fn on_push_finished(&mut self, Landed { id, pushed, refusal, brought }: Landed) -> Result<Event, Ended> {
        let saved_bytes = self.route.limits.copies.take_saved_bytes();
        if saved_bytes > 0 {
            self.step(Event::BytesSaved(saved_bytes));
        }

        match pushed {
            Pushed::Done(outcome) => {
                self.brought = brought;
                Ok(Event::Pushed { id, outcome })
            }
            Pushed::Failed(failure) => self.push_failed(id, failure, refusal),
            Pushed::Fenced { highest } => {
                tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, highest, "The peer reports a newer owner of this link; this process stops sending.");
                Err(Ended::Fenced { highest })
            }
        }
    }

    fn push_failed(&mut self, id: PushId, failure: Failure, refusal: Option<Refusal>) -> Result<Event, Ended> {
        // A refusal says nothing about the present run if its change was skipped or forgotten on its way.
        let is_in_run = self.link.placement(id).is_some();

        match (refusal, failure) {
            (Some(Refusal::StagingFull), Failure::Retryable(why)) if is_in_run => Ok(Event::StagingFull { id, why }),
            (Some(Refusal::RunReplaced), _) if is_in_run => Err(self.replaced()),
            (_, failure) => {
                self.count_failure(&failure);
                Ok(Event::PushFailed { id, failure })
            }
        }
    }

    /// Ends the link because the peer has replaced its run with another process's, such as that of a copy of this site.
    /// The link then restarts with a higher epoch, which outranks any run regardless of clocks.
    pub(super) fn replaced(&self) -> Ended {
        tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, "Another process has sent to the peer as this link; the link starts again.");
        Ended::Fenced { highest: self.route.claim.epoch }
    }

    fn count_failure(&mut self, failure: &Failure) {
        let reason = match failure {
            Failure::Retryable(why) | Failure::Refused(why) | Failure::Denied(why) => why.reason,
            Failure::ClockAhead { .. } => Reason::ClockAhead,
            Failure::PeerGone => return,
        };
        self.metrics.failed(&self.labels, reason);
        self.measures.traffic.failed(self.clock.now_millis());
    }

    fn checkpoint_recorded(&mut self, seq: u64, result: Result<(), journal::Error>) -> Result<Event, Ended> {
        match result {
            Ok(()) => {
                self.errors.journal = None;
                self.errors.journal_failure.send_if_modified(|failure| failure.take().is_some());
                Ok(Event::Recorded { seq })
            }
            Err(journal::Error::Fenced { current, .. }) => Err(Ended::Fenced { highest: current }),
            Err(e) => {
                tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, error = %e, "Cannot write a checkpoint to the journal; reading of the change feed is paused.");
                self.errors.journal = Some(e.to_string());
                self.errors.journal_failure.send_replace(e.failure());
                Ok(Event::RecordFailed { seq })
            }
        }
    }

    fn feed_read(&mut self, read: FeedRead) -> Event {
        match read {
            Ok(OrderedBatch { batch, cuts, ordered_from }) => {
                if !cuts.is_empty() {
                    self.order.exact_from(ordered_from, self.clock.now_millis());
                }
                self.errors.feed = None;
                self.place.cursor = Some(batch.cursor.clone());
                self.measures.dates.note(batch.events.iter().map(|event| event.pending_since));
                Event::Changed { changes: changes(batch.events), cursor: batch.cursor, cuts }
            }
            Err(last_error) => {
                self.place.pause = PAUSE;
                self.feed_error(last_error)
            }
        }
    }

    /// Handles an error in reading the local store's change feed.
    fn feed_error(&mut self, last_error: FeedError) -> Event {
        match last_error {
            FeedError::BucketGone => {
                self.place.is_bucket_gone = true;
                Event::Tick
            }
            FeedError::PlaceLost { head } => {
                tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, bucket = %self.route.bucket, "The link's position in the change feed is no longer available; comparing all keys with the peer.");
                self.place.pause = Duration::ZERO;
                Event::Expired { head }
            }
            FeedError::Error(e) => {
                tracing::warn!(bucket = %self.route.bucket, error = %e, "Cannot read the change feed of the local store; will retry.");
                // The store may come back in another release.
                if self.settings.commit_order {
                    self.order.want(Mark::Set);
                }
                self.errors.feed = Some((e.to_string(), Instant::now()));
                Event::Tick
            }
        }
    }

    fn on_backfill_read(&mut self, surveyed: Result<Surveyed, BackfillError>) -> Event {
        match surveyed {
            Ok(Surveyed { changes, cursor, is_last }) => {
                let Some(backfill) = &mut self.place.backfill else { return Event::Tick };
                backfill.cursor = Some(cursor.clone());
                self.errors.backfill = None;
                Event::Existing { changes, cursor, is_last }
            }
            Err(BackfillError::Feed(last_error)) => {
                self.restart_backfill(PAUSE);
                self.feed_error(last_error)
            }
            Err(BackfillError::Compare(e)) => {
                let e = existing::Error::Compare(e);
                tracing::warn!(peer = %self.labels.peer, rule = %self.labels.rule, error = %e, "Failed to compare a page of keys with the peer; will retry.");
                self.errors.backfill = Some(e.to_string());
                self.restart_backfill(COMPARE_PAUSE);
                Event::Tick
            }
        }
    }

    fn restart_backfill(&mut self, after: Duration) {
        self.under_way.backfill_read = self.place.backfill.clone().map(|backfill| self.read_backfill(backfill, after));
    }

    fn covered(&mut self, scope: Option<Scope>) -> Event {
        if let (Some(scope), Some(_)) = (scope, self.link.remade()) {
            self.step(Event::Covered { scope });
        }
        self.refresh_settings()
    }

    fn command(&mut self, command: Option<Command>) -> Event {
        match command {
            Some(Command::Alter(view)) => {
                *self.view = *view;
                // The lag is unknown until it has been measured under the changed rule.
                self.measures.request();
                self.refresh_settings()
            }
            Some(Command::Ask(question)) => {
                // An operator who asks for a retry may have made room at the peer.
                if matches!(question, LinkQuestion::Retry(..)) {
                    self.route.limits.fullness.forget();
                }
                question.respond(&self.link)
            }
            Some(Command::Drain) => self.start_draining(Ended::Drained),
            Some(Command::Remove) => self.start_draining(Ended::Removed),
            None => {
                self.ending.is_abandoned = true;
                self.ending.drains_as.get_or_insert(Ended::Drained);
                Event::Drain
            }
        }
    }
}
