//! Asks one peer about its progress, again and again, and keeps the last answer.
use super::catch_up::{Flow, Gap, Offer};
use super::figures::Figure;
use super::offset::{Offset, Reading};
use super::progress::Progress;
use super::sender::{Request, Response};
use super::stall::Stall;
use super::table::Entry;
use super::{Receipts, TOPIC};
use crate::error::is_unknown_request;
use isthmus_backend::Cursor;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_peer::arrivals::Arrivals;
use isthmus_peer::channel::CallError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_core::worker::Worker;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two requests, and the one while clients may be waiting for the answer.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// The pause of a new site after a peer has connected, because its clients wait for the first answer.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the store may take to save the offset of a clock. A store that is down must not hold up the contact.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// A peer that has not answered for this long counts as down.
const SILENCE: Duration = Duration::from_secs(5);
/// How often a figure that advances is saved. A crash sets it back by at most this much.
const SAVE_MILLIS: u64 = 60_000;
/// The most characters that are kept of a peer's explanation.
const NOTE_CHARS_MAX: usize = 200;

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Answer {
    #[default]
    Awaited,
    Silent,
    SendsNothing,
    Sends(Flow, Offer),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Heard {
    pub answer: Answer,
    pub gap: Gap,
    /// Whether this site had the peer's writes when the peer could last tell.
    pub is_complete: bool,
    pub note: Option<String>,
    /// Why the peer's writes do not arrive, and since when.
    pub stall: Option<(Stall, Instant)>,
    /// Whether the peer gets calls from two instances of this site.
    pub sees_duplicate: bool,
}

/// What the two sites have told each other, and do not repeat.
#[derive(Default)]
struct Exchanged {
    digest: Option<u64>,
    buckets: BTreeMap<String, Entry>,
    /// The end of this site's change feed.
    end: Option<Cursor>,
    /// The peer's time in its first answer that counted this site as a member.
    joined_at: Option<u64>,
    /// When the peer last reported its progress.
    reported_at: Option<Instant>,
}

impl Exchanged {
    /// Completes the table in a peer's answer, which omits its buckets if they are unchanged.
    fn complete(&mut self, progress: &mut Progress) {
        if self.digest == Some(progress.digest) {
            progress.table.buckets.clone_from(&self.buckets);
        } else {
            (self.digest, self.buckets) = (Some(progress.digest), progress.table.buckets.clone());
        }
    }
}

/// One peer, by its name and site ID, with its last answer.
pub(super) struct Contact {
    pub peer: String,
    pub site: String,
    pub heard: Mutex<Heard>,
    pub offset: Mutex<Offset>,
}

impl Contact {
    /// Runs until the future is dropped.
    pub async fn follow(self: Arc<Self>, receipts: Arc<Receipts>) {
        let worker = Worker::start_temporary(format!("received/{}", self.peer));
        let mut answered_at = Instant::now();
        let mut saved = receipts.figures.get(&self.site).unwrap_or_default();
        let mut exchanged = Exchanged::default();
        loop {
            let asked = Box::pin(self.ask(&receipts, &mut exchanged)).await;
            match &asked {
                Ok(()) => answered_at = Instant::now(),
                Err(error) => self.note_failure(error, answered_at.elapsed()),
            }
            if matches!(asked, Err(CallError::Unsupported)) {
                receipts.sender.refill.note_uncopied(&self.site, Some(BTreeSet::new()));
            }
            let figure = receipts.figures.get(&self.site).filter(|new| is_worth_saving(&saved, new, asked.is_ok()));
            let save = async {
                if let Some(figure) = figure {
                    receipts.figures.save(&self.site, &figure).await?;
                    saved = figure;
                }
                anyhow::Ok(())
            };
            worker.try_pass("Cannot save until when this site has a peer's writes; will retry.", save).await;
            let is_urgent = receipts.is_catching_up() == Some(true);
            if is_urgent {
                receipts.answered.notify_one();
            }
            let is_new = receipts.sender.refill.is_new();
            if is_new && matches!(asked, Err(CallError::Unreachable(_))) {
                _ = timeout(SHORT_INTERVAL, receipts.channel.connected(&self.peer)).await;
                sleep(PAUSE_MIN).await;
            } else {
                sleep(if is_urgent || is_new { SHORT_INTERVAL } else { INTERVAL }).await;
            }
        }
    }

    pub fn sees_duplicate(&self) -> bool {
        self.heard.lock().sees_duplicate
    }

    /// Forgets that this site has caught up with the peer.
    pub fn reopen(&self) {
        let mut heard = self.heard.lock();
        heard.gap = Gap::Open;
        if matches!(heard.answer, Answer::Sends(..)) {
            heard.answer = Answer::Awaited;
        }
    }

    async fn ask(&self, receipts: &Receipts, exchanged: &mut Exchanged) -> Result<(), CallError> {
        let Receipts { figures, sender, channel, .. } = receipts;
        let loss = figures.past_loss();
        let wants_mark = !sender.refill.has_heard(&self.site);
        let instance = *receipts.instance.run.lock();
        let process = Some(receipts.instance.process);
        let wants_uncopied = sender.refill.wants_uncopied(&self.site);
        let (digest, joined_at) = (exchanged.digest, exchanged.joined_at);
        let request = Request { wants_mark, wants_uncopied, joined_at, digest, mark: None, instance, process };
        let asked_at = sender.status.clock.now_millis();
        let response: Response = channel.call(&self.peer, TOPIC, &request, PEER_TIMEOUT).await?;
        let answered_at = sender.status.clock.now_millis();
        let reading = match response.now_millis {
            Some(peer_millis) => Some(Reading { asked_at, peer_millis, answered_at }),
            // Release 0.4.0 tells its time only in the answer to a ping.
            None => channel
                .clock_offset(&self.peer, answered_at)
                .map(|(ahead, round_trip)| Reading::of_ping(answered_at, ahead, round_trip.as_millis() as u64)),
        };
        if let Some(reading) = reading {
            self.note_clock(receipts, reading).await;
        }
        self.heard.lock().sees_duplicate = response.sees_duplicate;
        if joined_at.is_none() && response.uncopied.is_some() {
            exchanged.joined_at = response.progress.as_ref().map(|progress| progress.flow.now);
        }
        if wants_uncopied {
            // A peer that sends without naming any bucket has only rules, or has release 0.4.0.
            let uncopied = response.uncopied.clone().or_else(|| response.progress.is_some().then(BTreeSet::new));
            sender.refill.note_uncopied(&self.site, uncopied);
        }
        if let Some(mark) = &response.mark
            && !sender.refill.check_remembered(&self.site, mark).await
        {
            return Ok(());
        }
        if !response.remembers || sender.refill.has_heard(&self.site) {
            sender.refill.note_answer(&self.site);
        }
        let now = sender.status.clock.now_millis();
        let mut reported = None;
        if let Some(mut progress) = response.progress {
            exchanged.complete(&mut progress);
            if progress.flow.now > now + SKEW_MAX_MILLIS {
                progress.withdraw("the clock of that site is ahead");
            }
            progress.limited_by = progress.limited_by.map(|why| why.chars().take(NOTE_CHARS_MAX).collect());
            let earlier_report = exchanged.reported_at.replace(Instant::now());
            self.end_silence(&sender.instances.arrivals(&self.peer), earlier_report);
            self.note(Answer::Sends(progress.flow, response.offer), progress.limited_by.clone(), Stall::of(&progress));
            self.heard.lock().is_complete &= !progress.table.is_held_up();
            if !self.mark_store(receipts, exchanged).await {
                return Ok(());
            }
            reported = Some((progress.table, progress.flow.now));
        } else {
            self.note(Answer::SendsNothing, None, Some(Stall::passing("it has no rule that sends to this site")));
        }
        if let Some(loss) = loss {
            figures
                .set(&self.site, now, loss, |last| reported.map(|(it, at)| it.keeping(last, at)).unwrap_or_default());
        }
        Ok(())
    }

    /// Tells the store if the offset of the peer's clock has changed. After a failure, the next answer repeats that.
    async fn note_clock(&self, receipts: &Receipts, reading: Reading) {
        let change = self.offset.lock().change(reading);
        if let Some((ahead_millis, since_millis)) = change {
            let data = RecoverableData(&*receipts.store);
            let saved = timeout(STORE_TIMEOUT, data.note_peer_clock(&self.site, since_millis, ahead_millis)).await;
            let is_settled = match saved {
                Ok(Ok(())) => true,
                // An external store and one of release 0.4.0 have no use for it.
                Ok(Err(error)) => receipts.store.external().is_some() || is_unknown_request(&error, "note_peer_clock"),
                Err(_) => false,
            };
            if !is_settled {
                return;
            }
            self.offset.lock().ahead_millis = Some(ahead_millis);
        }
        self.offset.lock().measured_at = reading.answered_at;
    }

    /// Moves the high-water mark of the local store past what the peer has confirmed, here and at the peer. Restoring an older
    /// copy of the drives or of the whole site then voids the new times. Returns whether they may be shown.
    async fn mark_store(&self, receipts: &Receipts, exchanged: &mut Exchanged) -> bool {
        let refill = &receipts.sender.refill;
        if !refill.check_now(None).await {
            return receipts.store.external().is_some();
        }
        let Some(bucket) = exchanged.buckets.keys().next() else { return true };
        let own = refill.updates_for(&self.site, bucket).await.own;
        let Some(own) = own.filter(|own| exchanged.end.as_ref() != Some(&own.end)) else { return true };
        let request = Request { mark: Some((own.loss, own.at, own.end.0.to_vec())), ..Request::default() };
        let told = receipts.channel.call::<Request, Response>(&self.peer, TOPIC, &request, PEER_TIMEOUT).await;
        exchanged.end = told.is_ok().then_some(own.end);
        told.is_ok()
    }

    /// Opens the gap if the peer has not answered since `reported_at`, unless its data has kept arriving. A backlog that fills
    /// the link delays the answers until they time out, but it is only lag.
    fn end_silence(&self, arrivals: &Arrivals, reported_at: Option<Instant>) {
        let has_kept_sending = reported_at.is_some_and(|at| arrivals.are_steady_since(at));
        let mut heard = self.heard.lock();
        if matches!(heard.answer, Answer::Silent) && !has_kept_sending {
            heard.gap = Gap::Open;
        }
    }

    fn note(&self, answer: Answer, note: Option<String>, stall: Option<Stall>) {
        let mut last = self.heard.lock();
        let flow = if let Answer::Sends(flow, _) = &answer { Some(flow) } else { None };
        let gap = match &answer {
            Answer::Sends(flow, _) => last.gap.after(flow),
            // Only the end of a silence shows whether it was an outage.
            Answer::Silent => last.gap,
            Answer::Awaited | Answer::SendsNothing => Gap::Open,
        };
        let is_alike = std::mem::discriminant(&last.answer) == std::mem::discriminant(&answer);
        let since = last.stall.as_ref().filter(|_| is_alike).map_or_else(Instant::now, |(_, since)| *since);
        let is_complete = flow.map_or(last.is_complete, |flow| gap.is_complete(flow, last.is_complete));
        let sees_duplicate = last.sees_duplicate && !matches!(answer, Answer::Silent);
        *last = Heard { answer, gap, is_complete, note, stall: stall.map(|stall| (stall, since)), sees_duplicate };
    }

    fn note_failure(&self, error: &CallError, silence: Duration) {
        let peer = &self.peer;
        let stall = Stall::passing("it does not report its progress");
        let (note, stall) = match error {
            CallError::Unsupported => (format!("{peer} does not report its progress"), None),
            _ if silence < SILENCE => return,
            CallError::Unreachable(_) => (format!("{peer} is unreachable"), Some(stall)),
            CallError::Refused(_) | CallError::Unavailable(_) => {
                (format!("{peer} cannot report its progress"), Some(stall))
            }
        };
        self.note(Answer::Silent, Some(note), stall);

        // A full link explains no other failure. A peer that is suspended, for example, may send nothing but pings.
        if !matches!(error, CallError::Unreachable(_)) {
            self.reopen();
        }
    }
}

/// A figure is saved at once if it is the first, if it has a new bucket, if one of its times or states has stopped holding, or if
/// it may be the peer's last.
fn is_worth_saving(saved: &Figure, new: &Figure, has_answered: bool) -> bool {
    let is_due = new.heard_at.abs_diff(saved.heard_at) >= SAVE_MILLIS;
    let is_lowered = |(name, entry): (&String, &Entry)| {
        let Some(earlier) = saved.table.buckets.get(name) else { return false };
        new.table.time_of(entry) < saved.table.time_of(earlier) || entry.state != earlier.state
    };
    let has_fallen = new.until < saved.until || new.table.buckets.iter().any(is_lowered);
    let is_first = saved.until.is_none() && new.until.is_some();

    // After a restart, a bucket's lifecycle scan waits for the peer only if the saved figure names that bucket.
    let has_new_bucket = new.table.buckets.keys().any(|name| !saved.table.buckets.contains_key(name));
    new.table != saved.table && (is_first || has_new_bucket || has_fallen || !has_answered || is_due)
}
