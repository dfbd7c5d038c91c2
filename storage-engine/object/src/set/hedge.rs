//! Hedged requests: reads that are late go to another drive, and slow drives are asked last and not waited for.
//!
//! A request that completes without waiting starts no timer.
use crate::Error;
use futures::future::poll_immediate;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::interface::{Drive, RequestError};
use tokio::time::{Instant, timeout};

/// The shortest time that a read may take after the others of its group have been answered.
const HEDGE_MIN: Duration = Duration::from_millis(50);
/// A read that has no others to be compared with is treated as if they had been answered after this time.
const LONE_READ_BASELINE: Duration = Duration::from_millis(100);
/// How long an avoided drive is waited for after the other drives have answered.
const AVOIDED_WAIT: Duration = Duration::from_millis(50);

/// Decides when a group of reads that began together is late.
///
/// A read is late once it has taken about three times as long as another of its group. While none has been answered, all
/// drives may be equally busy, and more reads would only add to their load.
pub(super) struct Hedge {
    is_off: bool,
    is_alone: bool,
    /// A bitmask of the reads, by their numbers, that do not cross the network.
    local: u32,
    /// When the group first had to wait.
    begun: Option<Instant>,
}

impl Hedge {
    pub(super) fn new(reads: usize) -> Hedge {
        Hedge { is_off: false, is_alone: reads == 1, local: 0, begun: None }
    }

    /// Does not compare the other reads with those in the bitmask `local`. On a full link, every remote read would look late
    /// beside them, and more reads would only fill the link further.
    pub(super) fn apart_from(self, local: u32) -> Hedge {
        Hedge { is_alone: self.is_alone || local != 0, local, ..self }
    }

    /// Returns a hedge for which no read is ever late.
    pub(super) fn off() -> Hedge {
        Hedge { is_off: true, is_alone: false, local: 0, begun: None }
    }

    /// Waits for `reads`, and returns `None` if they are late.
    pub(super) async fn unless_late<F: Future + Unpin>(
        &mut self,
        mut reads: F,
        has_answers: impl Fn() -> bool,
    ) -> Option<F::Output> {
        if self.is_off {
            return Some(reads.await);
        }
        if let Some(done) = poll_immediate(&mut reads).await {
            return Some(done);
        }
        let begun = *self.begun.get_or_insert_with(Instant::now);
        loop {
            let waited = begun.elapsed();
            let is_last = has_answers() || (self.is_alone && waited >= LONE_READ_BASELINE);
            match timeout(HEDGE_MIN.max(waited * 2), &mut reads).await {
                Ok(done) => return Some(done),
                Err(_) if is_last => return None,
                Err(_) => {}
            }
        }
    }
}

/// Collects `wanted` answers, or fewer if the candidates run out. It asks the next candidate for each one that fails or is
/// late, and passes the errors to `failed`.
pub(super) async fn first_answers<C, T, Asked>(
    mut candidates: impl Iterator<Item = C>,
    wanted: usize,
    mut hedge: Hedge,
    ask: impl Fn(C) -> Asked,
    mut failed: impl FnMut(RequestError),
) -> Vec<(usize, T)>
where
    Asked: Future<Output = (usize, Result<T, RequestError>)>,
{
    let mut asked: FuturesUnordered<_> = candidates.by_ref().take(wanted).map(&ask).collect();
    let mut answers: Vec<(usize, T)> = Vec::with_capacity(wanted);
    while answers.len() < wanted {
        let has_answers = answers.iter().any(|(number, _)| hedge.local & (1 << (number & 31)) == 0);
        match hedge.unless_late(asked.next(), move || has_answers).await {
            Some(Some((number, Ok(answer)))) => answers.push((number, answer)),
            Some(Some((_, Err(error)))) => {
                failed(error);
                if answers.len() + asked.len() < wanted {
                    asked.extend(candidates.next().map(&ask));
                }
            }
            Some(None) => break,
            None => asked.extend(candidates.next().map(&ask)),
        }
    }
    answers
}

/// Yields drives in their order, except that the avoided ones come last.
struct AvoidedLast<I> {
    drives: std::iter::Fuse<I>,
    avoided: VecDeque<Arc<dyn Drive>>,
}

impl<I: Iterator> AvoidedLast<I> {
    fn new(drives: I) -> Self {
        AvoidedLast { drives: drives.fuse(), avoided: VecDeque::new() }
    }
}

impl<'d, I: Iterator<Item = &'d Arc<dyn Drive>>> Iterator for AvoidedLast<I> {
    type Item = Arc<dyn Drive>;

    fn next(&mut self) -> Option<Self::Item> {
        for drive in self.drives.by_ref() {
            if !drive.is_avoided() {
                return Some(drive.clone());
            }
            self.avoided.push_back(drive.clone());
        }
        self.avoided.pop_front()
    }
}

/// Collects answers from `wanted` drives, falling back to the next drive for each one that fails or is late.
///
/// # Errors
/// [`Error::Unavailable`]: fewer answered.
pub(crate) async fn ask_some<'d, T, Asked>(
    drives: impl IntoIterator<Item = &'d Arc<dyn Drive>>,
    wanted: usize,
    ask: impl Fn(Arc<dyn Drive>) -> Asked,
) -> Result<Vec<(usize, T)>, Error>
where
    Asked: Future<Output = (usize, Result<T, RequestError>)>,
{
    let mut last_error = None;
    let drives = AvoidedLast::new(drives.into_iter());
    let answers = first_answers(drives, wanted, Hedge::new(wanted), ask, |error| last_error = Some(error)).await;
    if answers.len() < wanted {
        return Err(too_few(answers.len(), wanted, last_error));
    }
    Ok(answers)
}

/// Returns the answer of any one drive, like [`ask_some`]. It allocates nothing if the first drive answers in time.
///
/// # Errors
/// [`Error::Unavailable`]: no drive answered.
pub(super) async fn ask_one<'d, T, Asked>(
    drives: impl Iterator<Item = &'d Arc<dyn Drive>>,
    ask: impl Fn(Arc<dyn Drive>) -> Asked,
) -> Result<T, Error>
where
    Asked: Future<Output = (usize, Result<T, RequestError>)>,
{
    let mut drives = AvoidedLast::new(drives);
    let first = drives.next().ok_or_else(|| too_few(0, 1, None))?;
    if let Some((_, Ok(answer))) = Hedge::new(1).unless_late(pin!(ask(first.clone())), || false).await {
        return Ok(answer);
    }
    drives.avoided.push_back(first);
    let mut last_error = None;
    let answer = Box::pin(first_answers(drives, 1, Hedge::new(1), ask, |error| last_error = Some(error))).await.pop();
    answer.map(|(_, answer)| answer).ok_or_else(|| too_few(0, 1, last_error))
}

fn too_few(answers: usize, wanted: usize, last_error: Option<RequestError>) -> Error {
    let why = last_error.map(|error| error.to_string()).unwrap_or_default();
    Error::unavailable(format!("too few drives answered ({answers} of the {wanted} needed): {why}"))
}

/// The replies to requests that were sent to several drives. It ends without the replies of avoided drives, if enough
/// others have succeeded. Unlike a hedge it never leaves out a drive that is merely late.
pub(crate) struct Replies<'d, Asked> {
    drives: &'d [Arc<dyn Drive>],
    asked: FuturesUnordered<Asked>,
    /// A bitmask of the slots that have not replied.
    waiting: u64,
    /// How many more requests must succeed.
    needed: usize,
}

impl<'d, T, Asked: Future<Output = (usize, Result<T, RequestError>)>> Replies<'d, Asked> {
    /// Creates an empty set of requests, of which `needed` must succeed before any drive is left out.
    pub(crate) fn new(drives: &'d [Arc<dyn Drive>], needed: usize) -> Self {
        Replies { drives, asked: FuturesUnordered::new(), waiting: 0, needed }
    }

    /// Adds the request to the drive in `slot`, which must return that slot with its reply.
    pub(crate) fn push(&mut self, slot: usize, request: Asked) {
        self.waiting |= 1 << slot;
        self.asked.push(request);
    }

    /// Returns the next reply with its slot.
    pub(crate) async fn next(&mut self) -> Option<(usize, Result<T, RequestError>)> {
        let mut reply = poll_immediate(self.asked.next()).await;
        while reply.is_none() {
            reply = timeout(AVOIDED_WAIT, self.asked.next()).await.ok();
            let mut waiting = self.drives.iter().filter(|drive| self.waiting & (1 << drive.slot()) != 0);
            if reply.is_none() && self.needed == 0 && waiting.all(|drive| drive.is_avoided()) {
                return None;
            }
        }
        let (slot, reply) = reply.flatten()?;
        self.waiting &= !(1 << slot);
        self.needed = self.needed.saturating_sub(usize::from(reply.is_ok()));
        Some((slot, reply))
    }

    /// Returns all replies, in the order of their slots.
    pub(crate) async fn all(mut self) -> Vec<(usize, Result<T, RequestError>)> {
        let mut replies = Vec::with_capacity(self.asked.len());
        while let Some(reply) = self.next().await {
            replies.push(reply);
        }
        replies.sort_unstable_by_key(|(slot, _)| *slot);
        replies
    }
}

/// Sends a request to every drive. At least `needed` must succeed before an avoided drive is left out.
pub(super) fn ask_every<T, Asked: Future<Output = (usize, Result<T, RequestError>)>>(
    drives: &[Arc<dyn Drive>],
    needed: usize,
    ask: impl Fn(Arc<dyn Drive>) -> Asked,
) -> Replies<'_, Asked> {
    let mut replies = Replies::new(drives, needed);
    drives.iter().for_each(|drive| replies.push(drive.slot(), ask(drive.clone())));
    replies
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::sleep;

    /// Returns which of the candidates with these latencies answered, how many were asked, and how long it took.
    async fn race(wanted: usize, millis: &[u64]) -> (Vec<usize>, usize, u128) {
        race_with(Hedge::new(wanted), wanted, millis).await
    }

    async fn race_with(hedge: Hedge, wanted: usize, millis: &[u64]) -> (Vec<usize>, usize, u128) {
        let (begun, asked) = (Instant::now(), Cell::new(0));
        let ask = |number: usize| {
            asked.set(asked.get() + 1);
            async move {
                sleep(Duration::from_millis(millis[number])).await;
                (number, Ok(()))
            }
        };
        let answers = first_answers(0..millis.len(), wanted, hedge, ask, drop).await;
        (answers.into_iter().map(|(number, ())| number).collect(), asked.get(), begun.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_read_goes_to_a_spare_drive() {
        assert_eq!(race(2, &[1, 99_000, 1, 1]).await, (vec![0, 2], 3, 52));
        assert_eq!(race(1, &[99_000, 1, 1]).await, (vec![1], 2, 451));
    }

    #[tokio::test(start_paused = true)]
    async fn equally_busy_drives_get_no_extra_reads() {
        assert_eq!(race(3, &[900, 1_500, 2_000, 1, 1]).await, (vec![0, 1, 2], 3, 2_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_link_gets_no_extra_reads_but_a_silent_node_does() {
        let hedge = || Hedge::new(3).apart_from(0b1);
        assert_eq!(race_with(hedge(), 3, &[1, 200, 300, 1]).await, (vec![0, 1, 2], 3, 300));
        assert_eq!(race_with(hedge(), 3, &[1, 5, 99_000, 1]).await, (vec![0, 1, 3], 4, 56));
        let (answered, _, millis) = race_with(hedge(), 3, &[1, 99_000, 99_000, 1, 1]).await;
        assert!(answered == [0, 3, 4] && millis < 1_500, "{answered:?} after {millis} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_still_counts_when_no_spare_is_faster() {
        assert_eq!(race(2, &[1, 5_000, 99_000]).await, (vec![0, 1], 3, 5_000));
    }
}
