//! Asks one peer about its progress, again and again, and keeps the last answer.
use super::catch_up::{Flow, Gap, Offer};
use super::figures::Figure;
use super::sender::{Request, Response};
use super::{Receipts, TOPIC};
use crate::peer::channel::CallError;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::worker::Worker;
use tokio::time::{Instant, sleep};

/// The pause between two requests, and the one while clients may be waiting for the answer.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// A peer that has not answered for this long counts as down.
const SILENCE: Duration = Duration::from_secs(5);
/// How often a figure that advances is saved. A crash sets it back by at most this much.
const SAVE_MILLIS: u64 = 60_000;
/// A figure that is further ahead of this site's clock is ignored.
const AHEAD_MILLIS_MAX: u64 = 60_000;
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
    pub note: Option<String>,
}

/// One peer, by its name and site ID, with its last answer.
pub(super) struct Contact {
    pub peer: String,
    pub site: String,
    pub heard: Mutex<Heard>,
}

impl Contact {
    /// Runs until the future is dropped.
    pub async fn follow(self: Arc<Self>, receipts: Arc<Receipts>) {
        let worker = Worker::start_temporary(format!("received/{}", self.peer));
        let mut answered_at = Instant::now();
        let mut saved = receipts.figures.get(&self.site).unwrap_or_default();
        loop {
            let asked = self.ask(&receipts).await;
            match &asked {
                Ok(()) => answered_at = Instant::now(),
                Err(error) => self.note_failure(error, answered_at.elapsed()),
            }
            let figure = receipts.figures.get(&self.site).filter(|new| is_worth_saving(&saved, new, asked.is_ok()));
            let save = async {
                if let Some(figure) = figure {
                    receipts.figures.save(&self.site, figure).await?;
                    saved = figure;
                }
                anyhow::Ok(())
            };
            worker.try_pass("Cannot save until when this site has a peer's writes; will retry.", save).await;
            let is_urgent = receipts.is_catching_up() == Some(true);
            if is_urgent {
                receipts.answered.notify_one();
            }
            sleep(if is_urgent { SHORT_INTERVAL } else { INTERVAL }).await;
        }
    }

    /// Forgets that this site has caught up with the peer.
    pub fn reopen(&self) {
        let mut heard = self.heard.lock();
        heard.gap = Gap::Open;
        if matches!(heard.answer, Answer::Sends(..)) {
            heard.answer = Answer::Awaited;
        }
    }

    async fn ask(&self, receipts: &Receipts) -> Result<(), CallError> {
        let Receipts { figures, sender, channel, .. } = receipts;
        let loss = figures.past_loss();
        let request = Request { wants_mark: !sender.refill.has_heard(&self.site) };
        let response: Response = channel.call(&self.peer, TOPIC, &request, PEER_TIMEOUT).await?;
        if let Some(mark) = &response.mark
            && !sender.refill.check_remembered(&self.site, mark).await
        {
            return Ok(());
        }
        let now = sender.status.clock.now_millis();
        let mut until = None;
        let mut heard = Heard { answer: Answer::SendsNothing, ..Heard::default() };
        if let Some(progress) = response.progress {
            // A peer whose store has failed can tell nothing new, and that is when the last figure is needed.
            let plausible = progress.until.filter(|until| *until <= now + AHEAD_MILLIS_MAX);
            until = plausible.or_else(|| figures.get(&self.site)?.until);
            heard.answer = Answer::Sends(progress.flow, response.offer);
            heard.note = progress.limited_by.map(|why| why.chars().take(NOTE_CHARS_MAX).collect());
        }
        if let Some(loss) = loss {
            figures.set(&self.site, until, now, loss);
        }
        let mut last = self.heard.lock();
        if let Answer::Sends(flow, _) = &heard.answer {
            heard.gap = last.gap.after(flow);
        }
        *last = heard;
        Ok(())
    }

    fn note_failure(&self, error: &CallError, silence: Duration) {
        let peer = &self.peer;
        let note = match error {
            CallError::TooOld => format!("{peer} needs an upgrade to report its progress"),
            _ if silence < SILENCE => return,
            _ => format!("{peer} does not answer"),
        };
        *self.heard.lock() = Heard { answer: Answer::Silent, gap: Gap::Open, note: Some(note) };
    }
}

/// A figure is saved at once if it is the first, if a backfill has lowered it, or if it may be the peer's last.
fn is_worth_saving(saved: &Figure, new: &Figure, has_answered: bool) -> bool {
    let is_due = new.heard_at.abs_diff(saved.heard_at) >= SAVE_MILLIS;
    new.until != saved.until && (saved.until.is_none() || new.until < saved.until || !has_answered || is_due)
}
