//! Tries the guessed bases of one unit in turn, and sends the first patch that saves enough.
use super::bases::{BEGINNING_BYTES, Finder, Guess, Plan};
use super::known::{Reason, Search, Series, is_ciphertext};
use super::resemblance::{self, Anchor};
use super::{Deltas, Tried, Unit, body_of, names, patch, read_base};
use crate::outbound::send::open_reads::with_permit;
use crate::outbound::send::order::Passage;
use crate::outbound::send::push::{HEAD_BYTES, Route};
use bytes::Bytes;
use futures::{StreamExt, stream};
use isthmus_backend::Body;
use isthmus_backend::early::CHUNK_BYTES;
use isthmus_peer::client::{Connection, Error};
use isthmus_peer::connection::INLINE_BYTES_MAX;
use isthmus_peer::{Ack, Delta, Outgoing};
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// The most patches that are sent for one unit. Each that the peer cannot use wastes a round trip.
const PATCHES_MAX: usize = 2;
/// A unit waits for memory about as long as a slow link would take to send it, which is 16 Mbit/s.
const WAITED_BYTES_PER_MILLISECOND: u64 = 2_000;

/// A body whose beginning is in memory.
struct Buffered {
    slices: Vec<Bytes>,
    size_bytes: usize,
    error: Option<io::Error>,
    /// The rest is kept after its end too, because it holds the caller's permits.
    rest: Body,
    /// The unit's share of the site's memory, if it was read for a patch.
    permit: Option<OwnedSemaphorePermit>,
}

impl Buffered {
    fn new(body: Body) -> Buffered {
        Buffered { slices: Vec::new(), size_bytes: 0, error: None, rest: body.fuse().boxed(), permit: None }
    }

    async fn fill(&mut self, size_bytes: usize) {
        while self.size_bytes < size_bytes && self.error.is_none() {
            match self.rest.next().await {
                Some(Ok(slice)) => {
                    self.size_bytes += slice.len();
                    self.slices.push(slice);
                }
                Some(Err(error)) => self.error = Some(error),
                None => break,
            }
        }
    }

    async fn beginning(&mut self) -> Option<Vec<u8>> {
        self.fill(BEGINNING_BYTES).await;
        let mut beginning = Vec::with_capacity(BEGINNING_BYTES);
        for slice in &self.slices {
            beginning.extend_from_slice(&slice[..slice.len().min(BEGINNING_BYTES - beginning.len())]);
        }
        (beginning.len() == BEGINNING_BYTES).then_some(beginning)
    }

    /// Returns the whole body, or `None` if it does not end after `size_bytes`.
    async fn whole(&mut self, size_bytes: usize) -> Option<Bytes> {
        self.fill(size_bytes + 1).await;
        if self.size_bytes != size_bytes || self.error.is_some() {
            return None;
        }
        if self.slices.len() > 1 {
            self.slices = vec![Bytes::from(self.slices.concat())];
        }
        self.slices.first().cloned()
    }

    /// Returns a body that yields what the original one would have, including its error.
    fn into_body(self) -> Body {
        let read = stream::iter(self.slices).flat_map(body_of);
        with_permit(read.chain(stream::iter(self.error.map(Err))).chain(self.rest).boxed(), self.permit)
    }
}

impl Route {
    /// Sends a unit as a patch, if the peer has something that resembles it. `template` builds its message without a body.
    ///
    /// `body` must not be paced: the patch is paced here, and a body that is returned is for the caller to pace.
    pub(crate) async fn try_delta(
        &self,
        connection: &Connection,
        template: &(dyn Fn() -> Outgoing + Sync),
        body: Body,
        unit: Unit<'_>,
        passage: Passage,
    ) -> Tried {
        let Some(birth) = &unit.object.birth else { return Tried::Plain(body) };
        let is_possible = Deltas::may_apply(unit.size_bytes)
            && !is_ciphertext(birth)
            && connection.takes_deltas()
            && self.store.external().is_none();

        // Patches leave the network idle, so they continue on a distant link even while it has room.
        let is_slow = connection.is_distant() || self.limits.is_bandwidth_limited();
        let is_worthwhile = is_slow || connection.is_saving_worthwhile();
        if !is_possible || !is_worthwhile {
            return Tried::Plain(body);
        }

        let known = &self.limits.deltas.known;
        let finder = Finder { store: &*self.store, bucket: &self.bucket, known, unit, birth };
        let attempt = Attempt { route: self, connection, template, passage, finder, is_slow };
        let mut body = Buffered::new(body);
        match attempt.run(&mut body).await {
            Some(answer) => Tried::Answered(answer),
            None => Tried::Plain(body.into_body()),
        }
    }
}

struct Attempt<'a> {
    route: &'a Route,
    connection: &'a Connection,
    template: &'a (dyn Fn() -> Outgoing + Sync),
    passage: Passage,
    finder: Finder<'a>,
    /// Whether the peer is distant, or a bandwidth limit delays the link.
    is_slow: bool,
}

impl Attempt<'_> {
    /// Returns the answer to a patch, or `None` if the body has yet to be sent.
    async fn run(&self, body: &mut Buffered) -> Option<Result<Ack, Error>> {
        let unit = self.finder.unit;
        let beginning = body.beginning().await?;
        let pattern = names::pattern(&unit.object.key);
        let series = self.finder.known.series(&pattern);
        let guesses = self.finder.guesses(&beginning, &pattern, &series).await;

        let mut anchors = None;
        let mut refusals = 0;
        for guess in guesses {
            let is_proven = self.is_proven(&series, &guess).await;
            let admit = || is_proven || self.finder.admit(&series, guess.reason);
            if !admit() {
                continue;
            }
            let Some(data) = self.read_unit(body).await else {
                self.finder.record(&series, guess.reason, false);
                return None;
            };

            // Chunks share their search. Whole versions have nothing to learn from each other while their guesses are right.
            let needs_turn = self.finder.is_chunk() || !series.backoffs.of(guess.reason).has_hit();
            let turn = if needs_turn { Some(series.turn.lock().await) } else { None };
            // Another unit may have missed in the meantime.
            if !admit() {
                continue;
            }
            let began = Instant::now();
            let plan = self.plan(&guess, &data, &mut anchors).await;
            self.note_time(began);
            let Some(plan) = plan else {
                self.finder.record(&series, guess.reason, false);
                continue;
            };
            drop(turn);

            let Some((delta, patch)) = self.encode(&guess, plan, data).await else {
                self.finder.record(&series, guess.reason, false);
                continue;
            };
            let answer = self.send(delta, patch).await;
            let is_refused = matches!(answer, Ok(Ack::NeedsBody));
            if answer.is_ok() {
                self.record_answer(&series, &guess, !is_refused).await;
            }
            if !is_refused {
                return Some(answer);
            }

            refusals += 1;
            if refusals == PATCHES_MAX {
                break;
            }
        }
        None
    }

    /// Reads the whole unit. Returns `None` if that fails, or if the site has no memory for it in time.
    async fn read_unit(&self, body: &mut Buffered) -> Option<Bytes> {
        let size_bytes = self.finder.unit.size_bytes;

        // An ordinary chunk was read for its checksum, within the limit on the chunks for one peer.
        let is_in_memory = body.permit.is_some() || (self.finder.is_chunk() && size_bytes <= CHUNK_BYTES);
        if !is_in_memory {
            let patience =
                Duration::from_millis(if self.is_slow { size_bytes / WAITED_BYTES_PER_MILLISECOND } else { 0 });
            body.permit = Some(self.route.limits.deltas.reserve(size_bytes, patience).await?);
        }
        body.whole(size_bytes as usize).await
    }

    /// Whether the peer has accepted a patch against this base for another chunk of the object.
    async fn is_proven(&self, series: &Series, guess: &Guess) -> bool {
        self.finder.is_chunk() && self.with_search(series, guess, |search| search.is_proven).await
    }

    /// Runs `action` on the object's search in a base.
    async fn with_search<T>(&self, series: &Series, guess: &Guess, action: impl FnOnce(&mut Search) -> T) -> T {
        let _turn = series.turn.lock().await;
        let mut search = self.take_search(guess);
        let result = action(&mut search);
        self.put_search(guess, search);
        result
    }

    /// Only the chunks of a larger object keep their search.
    fn take_search(&self, guess: &Guess) -> Search {
        if !self.finder.is_chunk() {
            return Search::default();
        }
        self.finder.known.take_search(&self.finder.unit.object.key, &guess.base)
    }

    fn put_search(&self, guess: &Guess, search: Search) {
        let has_findings = search.is_proven || !search.index.is_empty();
        if has_findings && self.finder.is_chunk() {
            self.finder.known.put_search(&self.finder.unit.object.key, &guess.base, search);
        }
    }

    async fn record_answer(&self, series: &Series, guess: &Guess, is_accepted: bool) {
        self.finder.record(series, guess.reason, is_accepted);
        if is_accepted {
            *series.proven.lock() = Some(guess.base.clone());
        }
        if self.finder.is_chunk() {
            self.with_search(series, guess, |search| search.is_proven = is_accepted).await;
        }
    }

    /// Decides which ranges of a base to use, if any. The unit's `anchors` are computed when the first guess needs them.
    async fn plan(&self, guess: &Guess, data: &Bytes, anchors: &mut Option<Vec<Anchor>>) -> Option<Plan> {
        if !self.finder.is_usable(&guess.base).await {
            return None;
        }
        if guess.reason == Reason::SameContent {
            let Unit { offset, size_bytes, .. } = self.finder.unit;
            let same = offset..offset + size_bytes;
            return Some(Plan { ranges: vec![same], start: Some(offset) });
        }

        if anchors.is_none() {
            let data = data.clone();
            *anchors = spawn_blocking(move || resemblance::anchors(&data)).await.ok();
        }
        let mut search = self.take_search(guess);
        let plan = self.finder.probe(guess, anchors.as_deref()?, &mut search).await;
        self.put_search(guess, search);
        plan
    }

    async fn encode(&self, guess: &Guess, plan: Plan, data: Bytes) -> Option<(Delta, Bytes)> {
        let base = &*guess.base;
        let encoder = self.route.limits.deltas.encoders.clone().acquire_owned().await.ok()?;
        let began = Instant::now();
        let prefix = read_base(self.finder.store, self.finder.bucket, &base.key, base.id, &plan.ranges).await?;

        // The thread holds the permit, because it continues if this future is dropped.
        let encoding = spawn_blocking(move || {
            let _encoder = encoder;
            let (ranges, patch) = match plan.unchanged_range(&prefix, &data) {
                Some(range) => (vec![range], patch::SAME.to_vec()),
                None => (plan.ranges, patch::encode(&prefix, &data)?),
            };
            Some((ranges, patch, patch::sha256(&data)))
        });
        let encoded = encoding.await.ok().flatten();
        self.note_time(began);

        let (ranges, patch, sha256) = encoded?;
        let patch_bytes = patch.len() as u64;
        let delta = Delta { key: base.key.clone(), id: base.id, ranges, patch_bytes, sha256 };
        Some((delta, patch.into()))
    }

    /// Charges time to the connection's CPU budget, which stops deltas while a nearby network has room.
    fn note_time(&self, began: Instant) {
        if !self.connection.is_distant() {
            self.connection.note_saving_time(began.elapsed());
        }
    }

    async fn send(&self, delta: Delta, patch: Bytes) -> Result<Ack, Error> {
        let unit = self.finder.unit;
        let yielding = unit.is_draft.then(|| self.route.limits.yielding());
        let limits = yielding.as_ref().unwrap_or(&self.route.limits);
        let patch_bytes = delta.patch_bytes;
        let mut body = body_of(patch);
        if patch_bytes > INLINE_BYTES_MAX {
            body = limits.pace(body);
        } else {
            limits.pass(HEAD_BYTES + patch_bytes).await;
        }

        let mut outgoing = Outgoing { body: Some(body), ..(self.template)() };
        outgoing.extension.get_or_insert_default().delta = Some(delta);
        let answer = self.connection.push_in(outgoing, self.passage.slot(), self.passage.priority).await;

        // The link has charged a version's full size to its own limit. It charges nothing for an open upload.
        if !unit.is_draft && matches!(answer, Ok(Ack::Applied | Ack::AlreadyPresent | Ack::Superseded)) {
            limits.copies.saved_bytes.fetch_add(unit.size_bytes.saturating_sub(patch_bytes), Ordering::Relaxed);
        }
        answer
    }
}
