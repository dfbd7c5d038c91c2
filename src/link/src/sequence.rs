//! The numbered changes of a link in commit order, from when they are read until the peer has published them.
//!
//! Nothing here is saved. The link's cursor stays before every unpublished change, so a rewind or a restart reads them again
//! and numbers them in a new *run*. That is safe because merging is idempotent, and the union of two prefixes is a prefix.
use super::order::{Mode, Placement};
use super::retry::{RowId, Rows};
use super::scope::Item;
use super::{Millis, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::VersionId;
use storage_protocol::publication::{Poll, STAGED_CHANGES_MAX, Slot};
use storage_protocol::references::References;

/// A copied object of at least this size waits until the peer has its source, so that its data need not be sent. For a
/// smaller copy, sending the data is faster.
const WAITING_COPY_BYTES_MIN: u64 = 1 << 20;
/// The most empty slots that one poll lists behind the oldest batch.
const OMISSIONS_MAX: usize = 1_024;
/// The longest backoff of the change that all others wait for.
const BLOCKER_PAUSE_MAX_MS: Millis = 5_000;

/// The state of a numbered change on its way to publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Waiting,
    Flying,
    /// The change has failed, and has a row in [`Sequence::failures`].
    Failed,
    Staged(Outcome),
}

#[derive(Debug)]
pub(super) struct Entry {
    pub item: Item,
    pub stage: Stage,
    slot: Slot,
    /// The removal of a delete marker has a second slot before its own, for a substitute that may have to precede it.
    spare: Option<Slot>,
}

/// The unpublished changes of one run, by number.
#[derive(Debug, Default)]
pub(super) struct Sequence {
    pub run: u64,
    /// Whether the peer stages changes. The mode is fixed for the run, because it decides what an acknowledgement means.
    mode: Mode,
    /// The number of the next slot.
    next: u64,
    /// The peer has published every number below this.
    published: u64,
    entries: BTreeMap<u64, Entry>,
    by_version: BTreeSet<(RowId, u64)>,
    /// The changes that the peer has not acknowledged.
    unstaged: BTreeSet<u64>,
    /// The waiting changes, except for the copies that wait for their source.
    ready: BTreeSet<u64>,
    /// Each waiting copy, after the number of its source.
    copies: BTreeSet<(u64, u64)>,
    /// The slots that the peer must not wait for, and whether some are new since the last poll.
    omitted: BTreeMap<u64, Slot>,
    pub has_omissions: bool,
    /// The polls that have not been answered.
    pub open_polls: usize,
    /// How many slots the peer can stage at once. It is known only after the peer has refused a change for lack of space.
    room: Option<u64>,
    /// The backoff of failed changes. Unlike the rows in the journal, these are not overtaken.
    pub failures: Rows,
    /// Why the peer cannot publish the changes that it has staged.
    pub error: Option<String>,
}

impl Sequence {
    /// Discards every change, and begins a new run. The run's ID is a timestamp, because an epoch can repeat after a
    /// journal is lost.
    pub fn restart(&mut self, now: Millis, mode: Mode) {
        *self = Sequence { run: now.max(self.run + 1), mode, ..Sequence::default() };
    }

    pub fn mode(&self) -> Mode {
        self.mode
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn get(&self, number: u64) -> &Entry {
        &self.entries[&number]
    }

    pub fn entries(&self) -> impl Iterator<Item = (u64, &Entry)> {
        self.entries.iter().map(|(number, entry)| (*number, entry))
    }

    /// Returns the numbers of a version's changes.
    pub fn of_version(&self, id: &RowId) -> impl Iterator<Item = u64> {
        self.by_version.range((id.clone(), 0)..=(id.clone(), u64::MAX)).map(|(_, number)| *number)
    }

    /// Whether one of a version's changes waits for another attempt.
    pub fn has_failed_change(&self, id: &RowId) -> bool {
        self.of_version(id).any(|number| self.get(number).stage == Stage::Failed)
    }

    /// Numbers changes that must become visible together.
    pub fn push_batch(&mut self, batch: Vec<Item>) {
        let batch_start = self.next;
        let count = batch.len();

        for (index, item) in batch.into_iter().enumerate() {
            let removes_marker = item.change.version.purged().is_some_and(|purge| purge.removes_marker());
            let spare = removes_marker.then(|| self.next_slot(batch_start));
            let slot = Slot { ends_batch: index + 1 == count, ..self.next_slot(batch_start) };
            let number = slot.number;

            let source = self.source_of(&item, batch_start);
            self.by_version.insert((item.row_id(), number));
            self.entries.insert(number, Entry { item, stage: Stage::Waiting, slot, spare });
            self.set(number, Stage::Waiting);

            // Once its source is published, the peer makes the copy from its own data.
            if let Some(source) = source {
                self.ready.remove(&number);
                self.copies.insert((source, number));
            }
        }
    }

    fn next_slot(&mut self, batch_start: u64) -> Slot {
        let number = self.next;
        self.next += 1;
        Slot { run: self.run, number, batch_start, ends_batch: false, published: 0 }
    }

    /// Returns the last number before `batch_start` that brings the peer a source of this copy. A source in the copy's own
    /// batch does not count, because it is published only together with the copy.
    fn source_of(&self, copy: &Item, batch_start: u64) -> Option<u64> {
        if copy.bytes() < WAITING_COPY_BYTES_MIN {
            return None;
        }

        let references = References::of(&copy.change.version);
        let numbers = references.sources().filter_map(|it| self.of_version(&(it.key.clone(), it.id)).next());
        numbers.filter(|number| *number < batch_start).max()
    }

    /// Moves a change to another stage, and keeps the indexes in step.
    pub fn set(&mut self, number: u64, stage: Stage) {
        let entry = self.entries.get_mut(&number).expect("only unpublished changes advance");
        entry.stage = stage;

        if stage == Stage::Waiting {
            self.ready.insert(number);
        } else {
            self.ready.remove(&number);
        }
        let Stage::Staged(outcome) = stage else {
            self.unstaged.insert(number);
            return;
        };
        self.unstaged.remove(&number);

        // These slots may have stayed empty. If not, the peer keeps what it has in them.
        let unused = (outcome == Outcome::Superseded).then_some(entry.slot);
        for slot in entry.spare.into_iter().chain(unused) {
            self.omitted.insert(slot.number, slot);
            self.has_omissions = true;
        }
    }

    /// Records that the peer has acknowledged a push. Only in a serial run does that mean that the change is visible.
    pub fn acknowledge(&mut self, number: u64, outcome: Outcome) {
        debug_assert_eq!(self.get(number).stage, Stage::Flying, "only a change in flight is acknowledged");
        self.set(number, Stage::Staged(outcome));

        if self.mode == Mode::Serial {
            debug_assert_eq!(self.oldest(), Some(number), "a serial run sends only its oldest change");
            self.publish(number + 1);
        }
    }

    /// Makes the failed changes whose backoff has ended ready to be sent again.
    pub fn retry(&mut self, now: Millis) {
        // Every change waits for the blocker, so its backoff stays short.
        if let Some(blocker) = self.blocker()
            && self.get(blocker).stage == Stage::Failed
        {
            let id = self.get(blocker).item.row_id();
            let latest = now.saturating_add(BLOCKER_PAUSE_MAX_MS);
            self.failures.retry_by(&id, latest);

            // A peer does not announce that it has corrected its grant.
            self.failures.probe_grant(&id, latest);
        }

        for id in self.failures.due(now, usize::MAX) {
            self.failures.mark_in_flight(&id);
            let failed = Vec::from_iter(self.of_version(&id).filter(|it| self.get(*it).stage == Stage::Failed));
            for number in failed {
                self.set(number, Stage::Waiting);
            }
        }

        // These rows are never saved, so their list of unsaved changes must not grow.
        self.failures.take_unsaved_changes();
    }

    /// Forgets a version's failures once none of its changes needs another attempt.
    pub fn forget_failures(&mut self, id: &RowId) {
        if self.failures.len() > 0 && !self.has_failed_change(id) {
            self.failures.remove(id);
        }
    }

    /// Returns the change to send next, if the peer can take it.
    pub fn next_ready(&self) -> Option<u64> {
        let number = *self.ready.first()?;

        let can_take = match self.mode {
            Mode::Serial => self.oldest() == Some(number),
            Mode::Staged => {
                // The peer always takes the first unpublished batch, because nothing else can make room.
                let has_room = number < self.published + self.room.unwrap_or(STAGED_CHANGES_MAX);
                has_room || self.is_in_first_batch(&self.get(number).slot)
            }
        };
        can_take.then_some(number)
    }

    fn oldest(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    fn first_unstaged(&self) -> Option<&Entry> {
        self.unstaged.first().map(|number| self.get(*number))
    }

    fn is_in_first_batch(&self, slot: &Slot) -> bool {
        slot.batch_start <= self.published
    }

    /// Requeues a change for which the peer has no room until it has published more.
    pub fn defer(&mut self, number: u64) {
        let ahead = number.saturating_sub(self.published);
        self.room = Some(ahead.min(self.room.unwrap_or(STAGED_CHANGES_MAX)));
        self.set(number, Stage::Waiting);
    }

    /// Returns where the peer is to stage a change, or `None` in a serial run.
    pub fn placement(&self, number: u64) -> Option<Placement> {
        if self.mode == Mode::Serial {
            return None;
        }

        let Entry { item, slot, spare, .. } = self.get(number);
        let current = |slot: Slot| Slot { published: self.published, ..slot };
        let follows_key = spare.is_some() && self.has_live_change_before(item.key(), number);
        Some(Placement { slot: current(*slot), spare: spare.map(current), follows_key })
    }

    /// Whether an unpublished change before `number` brings a live version of this key.
    fn has_live_change_before(&self, key: &str, number: u64) -> bool {
        let lowest = ((key.to_string(), VersionId::from_bytes([0; 16])), 0);
        let mut of_key = self.by_version.range(lowest..).take_while(|((other_key, _), _)| other_key == key);
        of_key.any(|(_, other)| *other < number && self.get(*other).item.change.version.is_live())
    }

    /// Returns the oldest change that the peer lacks, or else the oldest that it has not published.
    pub fn blocker(&self) -> Option<u64> {
        // A peer that cannot publish is stuck at the oldest change, whatever it lacks behind that.
        if self.error.is_some() {
            return self.oldest();
        }
        self.unstaged.first().copied().or_else(|| self.oldest())
    }

    /// Whether the peer has staged a complete batch, and is about to confirm its publication.
    pub fn awaits_publication(&self) -> bool {
        let complete = self.first_unstaged().map_or(self.next, |entry| entry.slot.batch_start);
        self.mode == Mode::Staged && self.error.is_none() && self.published < complete
    }

    /// Returns the poll to send to the peer, or `None` if everything is published. The caller adds the link's names.
    pub fn poll(&mut self) -> Option<Poll> {
        self.has_omissions = false;
        let published = self.published;
        if published == self.next {
            return None;
        }

        // The first batch needs all its empty slots to be published. Those of later ones can wait for another poll.
        let in_first_batch = self.omitted.values().take_while(|slot| self.is_in_first_batch(slot)).count();
        let listed = in_first_batch + OMISSIONS_MAX;
        let skipped = self.omitted.values().take(listed).map(|slot| Slot { published, ..*slot }).collect();

        // The peer takes a gap below `staged` for a loss, so that ends at the first slot that it cannot know yet.
        let first_unsent = self.first_unstaged().map_or(self.next, |entry| entry.spare.unwrap_or(entry.slot).number);
        let first_unlisted = self.omitted.keys().nth(listed).copied().unwrap_or(self.next);
        let staged = first_unsent.min(first_unlisted);

        Some(Poll { run: self.run, published, staged, skipped, ..Poll::default() })
    }

    /// Records that every number below `published` is visible at the peer.
    pub fn publish(&mut self, published: u64) {
        // The answers to polls can overtake each other.
        if published <= self.published {
            return;
        }
        self.published = published.min(self.next);
        self.omitted = self.omitted.split_off(&published);

        // A peer that has refused a change is offered an eighth more after each publication.
        self.room = self.room.map(|room| room + 1 + room / 8).filter(|room| *room < STAGED_CHANGES_MAX);
    }

    /// Removes the oldest change if it is published, and its transfer has ended.
    pub fn pop_published(&mut self) -> Option<(Item, Outcome)> {
        let number = self.oldest()?;
        if number >= self.published {
            return None;
        }

        let outcome = match self.get(number).stage {
            Stage::Flying => return None,
            Stage::Staged(outcome) => outcome,
            // Only the answer was lost.
            Stage::Waiting | Stage::Failed => Outcome::Applied,
        };
        Some((self.remove(number), outcome))
    }

    /// Removes a change that is published or skipped.
    pub fn remove(&mut self, number: u64) -> Item {
        let item = self.entries.remove(&number).expect("a change is removed once").item;
        self.ready.remove(&number);
        self.unstaged.remove(&number);
        let indexed = (item.row_id(), number);
        self.by_version.remove(&indexed);
        self.forget_failures(&indexed.0);
        debug_assert_eq!(self.by_version.len(), self.entries.len(), "every change is indexed by its version");

        // The copies that have waited for this source may go now, unless they were skipped.
        let copies = Vec::from_iter(self.copies.range((number, 0)..(number + 1, 0)).copied());
        for (source, copy) in copies {
            self.copies.remove(&(source, copy));
            if self.entries.contains_key(&copy) {
                self.ready.insert(copy);
            }
        }
        item
    }
}
