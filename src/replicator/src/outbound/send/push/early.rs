//! Sends the chunks of open writes to a peer site in the link's spare time, and has the peer delete those that no version
//! needs. The link's ledger decides about both.
use super::chunks::{is_gone, read_chunk, record_of};
use super::{Route, link_name};
use crate::outbound::send::delta::Unit;
use crate::outbound::send::early::ledger::{CleanUp, Landing, delivered_through};
use crate::outbound::send::early::{IN_FLIGHT_MAX, InFlight, LinkUploads};
use crate::outbound::send::fullness::means_full;
use crate::outbound::send::limits::Account;
use crate::outbound::send::order::Passage;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use isthmus_backend::OpenWrite;
use isthmus_link::{Reason, Settings, Why, includes, to_send};
use isthmus_peer::client::{Connection, Error};
use isthmus_peer::{Ack, Extension, OnSent, Outgoing, Portion};
use isthmus_report::LinkReport;
use isthmus_report::cause::DestinationCause;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

/// The pause after an error, and the longer one after the peer has said that it does not take early chunks.
const PAUSE: Duration = Duration::from_secs(2);
const REFUSED_PAUSE: Duration = Duration::from_secs(30);
/// How often a clean-up that is not due yet looks at the link's progress.
const RECHECK_AFTER: Duration = Duration::from_millis(500);
/// How old the link's report may get while chunks are sent.
const REPORT_AGE_MAX_MILLIS: u64 = 1_000;

/// Sends the early chunks of one link. The link drops it when its settings or its connection change, or when it is held.
pub(crate) struct EarlySender {
    pub route: Arc<Route>,
    pub uploads: Arc<LinkUploads>,
    pub connection: Arc<Connection>,
    pub settings: Arc<Settings>,
    pub report: watch::Receiver<LinkReport>,
}

/// The result of one of the sender's operations, with the pause that must follow.
enum Finished {
    Turn(OwnedSemaphorePermit),
    Chunk { pause: Duration, unsent_bytes: u64 },
    CleanUp { pause: Duration },
}

/// Whether the peer's reason for not taking a chunk is one that lasts.
fn is_lasting(why: &Why) -> bool {
    matches!(why.reason, Reason::Grant | Reason::Drill) || DestinationCause::of_message(&why.message).is_some()
}

/// Returns what an answer means for an early chunk, and the pause that must follow.
fn landing_of(answer: &Result<Ack, Error>) -> (Landing, Duration) {
    match answer {
        Ok(Ack::Applied) => (Landing::Stored, Duration::ZERO),
        Ok(Ack::Refused(_)) => (Landing::Refused, REFUSED_PAUSE),
        // An upload can stay open for a day, and each repetition would cost the whole chunk.
        Ok(Ack::Retry { why, .. }) if means_full(why) => (Landing::Refused, REFUSED_PAUSE),
        Ok(Ack::Retry { why, .. }) if is_lasting(why) => (Landing::Failed, REFUSED_PAUSE),
        Ok(Ack::Fenced { .. } | Ack::ClockAhead { .. }) => (Landing::Failed, REFUSED_PAUSE),
        Err(Error::Body(error)) if is_gone(error) => (Landing::Unavailable, Duration::ZERO),
        Ok(_) | Err(_) => (Landing::Failed, PAUSE),
    }
}

impl EarlySender {
    /// Runs until there is nothing to send or to clean up. Cancel-safe.
    pub async fn run(self) {
        let uploads = &*self.uploads;
        self.route.learn_held(&self.connection, uploads, false).await;
        let of_versions = &*self.route.limits.account;
        of_versions.take_sent_bytes();

        let mut work: FuturesUnordered<BoxFuture<'_, Finished>> = FuturesUnordered::new();
        let (mut awaits_turn, mut is_cleaning) = (false, false);
        let (mut paused_until, mut paced_until) = (Instant::now(), Instant::now());
        loop {
            uploads.take_update();
            let now = Instant::now();
            let delivered = self.delivered_through();
            let clean_up = if is_cleaning { CleanUp::Nothing } else { uploads.ledger.lock().clean_up(delivered) };
            let has_leftovers = clean_up != CleanUp::Nothing;
            match clean_up {
                CleanUp::Retain(ids) if paused_until <= now => {
                    is_cleaning = true;
                    work.push(self.retain(ids, delivered).map(|pause| Finished::CleanUp { pause }).boxed());
                }
                CleanUp::After(time) => self.measure_after(time),
                CleanUp::Retain(_) | CleanUp::Nothing => {}
            }

            // A clean-up would delete the chunks of a write that was opened after its list was made.
            let may_begin = !is_cleaning && !awaits_turn && work.len() < IN_FLIGHT_MAX;
            let not_before = paused_until.max(paced_until);
            let is_due = not_before <= now;
            if may_begin && is_due && self.has_chunk() {
                awaits_turn = true;
                let turn = uploads.spare_time.turn(|| self.route.limits.reached().is_some());
                work.push(turn.map(Finished::Turn).boxed());
            }
            if work.is_empty() && !has_leftovers && is_due {
                return;
            }

            let recheck_at = if is_due { now + RECHECK_AFTER } else { not_before.min(now + RECHECK_AFTER) };
            let finished = tokio::select! {
                Some(finished) = work.next() => finished,
                () = uploads.changed() => continue,
                () = sleep_until(recheck_at) => continue,
            };
            let now = Instant::now();
            match finished {
                Finished::Turn(permit) => {
                    awaits_turn = false;
                    if !is_cleaning
                        && paused_until <= now
                        && let Some(chunk) = uploads.begin(|write| self.wants(write))
                    {
                        let charged_bytes = chunk.size_bytes() + of_versions.take_sent_bytes();
                        paced_until = now + self.time_at_destination_limit(charged_bytes);
                        work.push(self.send(chunk, permit).boxed());
                    }
                }
                Finished::Chunk { pause, unsent_bytes } => {
                    paused_until = paused_until.max(now + pause);
                    paced_until = paced_until.checked_sub(self.time_at_destination_limit(unsent_bytes)).unwrap_or(now);

                    // An idle link would count the bytes that it has sent only when the upload completes.
                    let is_outdated =
                        self.report.borrow().measured_at + REPORT_AGE_MAX_MILLIS <= uploads.clock.now_millis();
                    if is_outdated {
                        self.route.measure.notify_one();
                    }
                }
                Finished::CleanUp { pause } => {
                    is_cleaning = false;
                    paused_until = paused_until.max(now + pause);
                }
            }
        }
    }

    /// Whether the link would send the object that a write is to become.
    fn wants(&self, write: &OpenWrite) -> bool {
        write.bucket_id == self.route.id.bucket && includes(&self.settings, &write.draft)
    }

    fn has_chunk(&self) -> bool {
        self.uploads.ledger.lock().next_chunk(|write| self.wants(write)).is_some()
    }

    /// Returns how long bytes take at the destination's own bandwidth limit. The link's state machine enforces that limit, but it
    /// sees only versions, so early chunks get what those leave.
    fn time_at_destination_limit(&self, bytes: u64) -> Duration {
        let Some(rate) = self.settings.bandwidth else { return Duration::ZERO };
        Duration::from_millis(bytes.saturating_mul(1000) / rate.max(1))
    }

    /// Sends a chunk. A failure is not the link's: the version may never exist.
    async fn send(&self, mut chunk: InFlight<'_>, permit: OwnedSemaphorePermit) -> Finished {
        let size_bytes = chunk.size_bytes();
        if self.route.limits.fullness.is_full(Instant::now()) || !self.is_cleared().await {
            return Finished::Chunk { pause: PAUSE, unsent_bytes: size_bytes };
        }

        let account = self.route.limits.account.for_early_chunk();
        let answer = self.push(&chunk.write, chunk.number, permit, &account).await;
        let (landing, pause) = landing_of(&answer);
        if landing != Landing::Stored {
            tracing::debug!(bucket = self.route.bucket, ?answer, "An early chunk was not stored at the peer.");
        }
        chunk.landing = landing;
        drop(chunk);
        Finished::Chunk { pause, unsent_bytes: size_bytes.saturating_sub(account.take_sent_bytes()) }
    }

    /// Waits for everything that a version of the bucket would wait for. Returns whether data may be sent.
    async fn is_cleared(&self) -> bool {
        let route = &*self.route;
        if route.clear_bucket(&self.connection).await.is_err() {
            return false;
        }
        match &route.limits.clearance {
            Some(clearance) if clearance.applies(&route.id, &route.bucket) => {
                clearance.wait(&route.id, &route.bucket).await
            }
            _ => true,
        }
    }

    async fn push(
        &self,
        write: &OpenWrite,
        number: u32,
        permit: OwnedSemaphorePermit,
        account: &Arc<Account>,
    ) -> Result<Ack, Error> {
        let (route, segment) = (&*self.route, write.segment);
        let range = segment.range(number).expect("the ledger chooses only chunks within the segment");
        let size_bytes = range.end - range.start;
        let draft = to_send(&self.settings, &write.draft).filter(|draft| draft.birth.is_some());
        let (Some(draft), Some(pieces)) = (draft, route.store.pieces()) else {
            return Err(Error::Body(std::io::Error::other(isthmus_backend::Error::NoSuchVersion)));
        };

        let open = || pieces.read_open(&route.bucket, segment.id, number);
        let (body, crc64nvme) = read_chunk(size_bytes, open).await.map_err(Error::Body)?;
        let template = || Outgoing {
            portion: Portion::Piece { piece_bytes: segment.piece_bytes, number, crc64nvme },
            extension: Some(Box::new(Extension { of_segment: true, is_early: true, ..Extension::default() })),
            on_sent: Some(account.clone() as OnSent),
            ..route.outgoing(record_of(&draft, segment), self.settings.forward_all)
        };
        let offset = write.offset + range.start;
        let unit = Unit { object: &write.draft, is_draft: true, offset, size_bytes, settings: &self.settings };
        route.send_body(&self.connection, &template, body, unit, permit, Passage::BULK).await
    }

    fn delivered_through(&self) -> u64 {
        let report = self.report.borrow();
        delivered_through(report.measured_at, report.backlog_versions, report.parked_versions, report.oldest_pending)
    }

    /// Has the link measure its backlog once `time` has passed, which an idle link would not do for a long time.
    fn measure_after(&self, time: u64) {
        let is_outdated = self.report.borrow().measured_at < time;
        if is_outdated && self.uploads.clock.now_millis() >= time {
            self.route.measure.notify_one();
        }
    }

    /// Has the peer delete the link's other segments, and returns the pause that must follow.
    async fn retain(&self, ids: Vec<VersionId>, delivered_through: u64) -> Duration {
        match self.route.retain_segments(&self.connection, ids).await {
            Ok(()) => {}
            // Without a grant, no repetition can succeed. The peer lists what is left once there is one again.
            Err(why) if why.reason == Reason::Grant => *self.uploads.asked.lock().await = None,
            Err(why) if is_lasting(&why) => return REFUSED_PAUSE,
            Err(_) => return PAUSE,
        }
        self.uploads.ledger.lock().cleaned_up(delivered_through);
        Duration::ZERO
    }
}

impl Route {
    /// Has the peer delete the chunks of all of this link's segments but `ids`.
    pub(crate) async fn retain_segments(&self, connection: &Connection, ids: Vec<VersionId>) -> Result<(), Why> {
        let link = link_name(&self.id);
        let why = match connection.held_segments(&link, self.claim.epoch, &self.peer_bucket, Some(ids)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(why)) => why,
            Err(error) => Why::new(Reason::Unavailable, error.to_string()),
        };
        tracing::debug!(bucket = self.bucket, error = %why, "Cannot delete the early chunks of ended uploads at the peer.");
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_chunk_for_which_the_peer_has_no_room_is_not_repeated() {
        let landing = |why| landing_of(&Ok(Ack::Retry { after_ms: 0, why })).0;
        assert_eq!(landing(DestinationCause::Full.why("no space is left")), Landing::Refused);
        assert_eq!(landing(Why::new(Reason::Unavailable, "busy")), Landing::Failed);
    }
}
