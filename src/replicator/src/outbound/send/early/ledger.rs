//! One link's record of the open writes of its bucket, and of their chunks at the peer. It chooses the next early chunk and
//! decides about clean-up, without I/O. Times are in Unix milliseconds.
//!
//! The record is only a hint. If it is wrong, a chunk is sent again or stays until it is stale, because the peer checks what it
//! assembles.
use isthmus_backend::{Held, OpenWrite, Segment};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::VersionId;

#[derive(Default)]
pub(crate) struct Ledger {
    /// The segments that are open, or of which the peer may have chunks.
    entries: BTreeMap<VersionId, Entry>,
    /// The open segments that may have a chunk to send, by rank.
    queue: BTreeSet<(u64, VersionId)>,
    /// The other segments, by the time until which they are needed.
    ended: BTreeSet<(u64, VersionId)>,
    last_rank: u64,
    /// Whether the store has listed its open writes. Until then, no segment is known to be abandoned.
    pub knows_open_writes: bool,
}

#[derive(Default)]
struct Entry {
    /// Set while the write is open.
    write: Option<Arc<OpenWrite>>,
    /// The place of the write in the order in which the writes were first listed.
    rank: u64,
    /// The object's key, unless only the peer has named the segment.
    key: Option<String>,
    /// The chunks before this one have been tried since the write last changed.
    untried: u32,
    /// Whether no more early chunks are sent, because the peer refuses them or the version's transfer has taken over.
    is_closed: bool,
    may_be_at_peer: bool,
    held: BTreeSet<u32>,
    in_flight: BTreeSet<u32>,
    /// Set once the write has ended. A version that uses the segment was committed before this time.
    needed_until: Option<u64>,
}

impl Entry {
    fn next_chunk(&self) -> Option<(Arc<OpenWrite>, u32)> {
        let write = self.write.as_ref().filter(|_| !self.is_closed)?;
        let mut untried = write.ready.start.max(self.untried)..write.ready.end.min(write.segment.count());
        Some((write.clone(), untried.find(|number| !self.has_sent(*number))?))
    }

    fn has_sent(&self, number: u32) -> bool {
        self.held.contains(&number) || self.in_flight.contains(&number)
    }
}

/// How the transfer of a chunk has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Landing {
    Stored,
    /// The local store no longer has the chunk in memory. It is tried again when its write changes.
    Unavailable,
    /// The chunk can be sent again.
    Failed,
    /// The peer will not take this write.
    Refused,
}

/// What to do about the chunks of ended writes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CleanUp {
    Nothing,
    /// Wait until the link has delivered the changes that were committed before this time.
    After(u64),
    /// Ask the peer to delete all segments but these.
    Retain(Vec<VersionId>),
}

/// Returns the time before which no committed change still waits for a transfer, according to a link's measurement.
/// Parked versions do not count, because they may wait forever.
pub(crate) fn delivered_through(measured_at: u64, backlog: Option<u64>, parked: u64, oldest: Option<u64>) -> u64 {
    match backlog {
        Some(backlog) if backlog <= parked => measured_at,
        Some(_) => oldest.map_or(0, |oldest| oldest.min(measured_at)),
        None => 0,
    }
}

impl Ledger {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an open write, or updates the chunks that it has ready.
    pub fn open(&mut self, write: Arc<OpenWrite>) {
        let id = write.segment.id;
        let entry = self.entries.entry(id).or_default();
        if let Some(until) = entry.needed_until.take() {
            self.ended.remove(&(until, id));
        }
        if entry.write.is_none() {
            self.last_rank += 1;
            entry.rank = self.last_rank;
            entry.key = Some(write.draft.key.clone());
        }

        entry.write = Some(write);
        entry.untried = 0;
        self.queue.insert((entry.rank, id));
    }

    /// Records that a write is no longer open. Whether it was committed is unknown.
    pub fn end(&mut self, id: VersionId, needed_until: u64) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.write = None;
        self.queue.remove(&(entry.rank, id));
        if !entry.may_be_at_peer {
            self.entries.remove(&id);
            return;
        }

        if let Some(until) = entry.needed_until.replace(needed_until) {
            self.ended.remove(&(until, id));
        }
        self.ended.insert((needed_until, id));
    }

    /// Considers every open write again, because the rule or the connection has changed.
    pub fn requeue(&mut self) {
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.write.is_some()) {
            entry.untried = 0;
            self.queue.insert((entry.rank, *id));
        }
    }

    /// Returns the first chunk to send of the oldest write that has one. An unwanted write is passed over until it changes.
    pub fn next_chunk(&mut self, is_wanted: impl Fn(&OpenWrite) -> bool) -> Option<(Arc<OpenWrite>, u32)> {
        while let Some((_, id)) = self.queue.first() {
            let found = self.entries.get(id).and_then(Entry::next_chunk);
            if found.as_ref().is_some_and(|(write, _)| is_wanted(write)) {
                return found;
            }
            self.queue.pop_first();
        }
        None
    }

    /// Takes the chunk that [`Ledger::next_chunk`] returns. It is in flight until [`Ledger::land`] is called.
    pub fn begin(&mut self, is_wanted: impl Fn(&OpenWrite) -> bool) -> Option<(Arc<OpenWrite>, u32)> {
        let (write, number) = self.next_chunk(is_wanted)?;
        let entry = self.entries.get_mut(&write.segment.id)?;
        entry.in_flight.insert(number);
        entry.untried = number + 1;
        entry.may_be_at_peer = true;
        Some((write, number))
    }

    pub fn land(&mut self, id: VersionId, number: u32, landing: Landing) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.in_flight.remove(&number);
        match landing {
            Landing::Stored => _ = entry.held.insert(number),
            Landing::Refused => entry.is_closed = true,
            Landing::Failed => entry.untried = entry.untried.min(number),
            Landing::Unavailable => {}
        }
        if entry.write.is_some() {
            self.queue.insert((entry.rank, id));
        }
    }

    pub fn is_held(&self, id: VersionId, number: u32) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.held.contains(&number))
    }

    pub fn is_in_flight(&self, id: VersionId, number: u32) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.in_flight.contains(&number))
    }

    /// Whether a version of this key may consist of chunks that have been sent.
    pub fn may_have_sent(&self, key: &str) -> bool {
        let has_chunks = |entry: &&Entry| !entry.held.is_empty() || !entry.in_flight.is_empty();
        self.entries.values().filter(has_chunks).any(|entry| entry.key.as_ref().is_none_or(|known| known == key))
    }

    /// Leaves the rest of these segments to the transfer of their version.
    pub fn claim(&mut self, key: &str, segments: &[Segment], needed_until: u64) {
        for segment in segments {
            let entry = self.entries.entry(segment.id).or_default();
            entry.key.get_or_insert_with(|| key.into());
            entry.is_closed = true;
            entry.may_be_at_peer = true;
            if entry.write.is_none() {
                self.end(segment.id, needed_until);
            }
        }
    }

    /// Stops relying on the chunks of these segments, because their version has used them or cannot use them.
    pub fn give_up(&mut self, segments: &[Segment]) {
        for segment in segments {
            if let Some(entry) = self.entries.get_mut(&segment.id) {
                entry.held.clear();
            }
        }
    }

    /// Replaces what is known about the peer's chunks with the peer's own list. Unknown segments stay until `needed_until`.
    pub fn learn(&mut self, held: Held, needed_until: u64) {
        self.entries.values_mut().for_each(|entry| entry.held.clear());
        for (id, numbers) in held {
            let entry = self.entries.entry(id).or_default();
            entry.held = numbers.into_iter().collect();
            entry.may_be_at_peer = true;
            if entry.write.is_none() && entry.needed_until.is_none() {
                self.end(id, needed_until);
            }
        }
        self.requeue();
    }

    /// Decides about clean-up, for a link that has delivered what was committed before `delivered_through`.
    pub fn clean_up(&self, delivered_through: u64) -> CleanUp {
        let Some(&(first, _)) = self.ended.first().filter(|_| self.knows_open_writes) else { return CleanUp::Nothing };

        // A chunk on its way could arrive after the request that is meant to delete it.
        let mut due = self.ended.iter().take_while(|(until, _)| *until <= delivered_through);
        let is_arriving = due.any(|(_, id)| self.entries.get(id).is_some_and(|entry| !entry.in_flight.is_empty()));
        if first > delivered_through || is_arriving {
            return CleanUp::After(first);
        }

        let is_needed = |entry: &Entry| entry.needed_until.is_none_or(|until| until > delivered_through);
        CleanUp::Retain(self.entries.iter().filter(|(_, entry)| is_needed(entry)).map(|(id, _)| *id).collect())
    }

    /// Records that the peer has carried out the [`CleanUp::Retain`] for this time.
    pub fn cleaned_up(&mut self, delivered_through: u64) {
        while let Some(&(until, id)) = self.ended.first()
            && until <= delivered_through
        {
            self.ended.pop_first();
            self.entries.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_backend::early::CHUNK_BYTES;
    use std::ops::Range;
    use storage_model::version::Version;

    fn id(number: u8) -> VersionId {
        VersionId::from_bytes([number; 16])
    }

    fn segment(number: u8) -> Segment {
        Segment::of_part(id(number), 1, 4 * CHUNK_BYTES)
    }

    fn write(number: u8, key: &str, ready: Range<u32>) -> Arc<OpenWrite> {
        let draft = Box::new(Version::blank(key, id(number)));
        let (bucket, bucket_id) = Default::default();
        Arc::new(OpenWrite { bucket, bucket_id, segment: segment(number), draft, offset: 0, ready })
    }

    fn ledger(writes: impl IntoIterator<Item = Arc<OpenWrite>>) -> Ledger {
        let mut ledger = Ledger { knows_open_writes: true, ..Ledger::default() };
        writes.into_iter().for_each(|write| ledger.open(write));
        ledger
    }

    /// Begins every chunk that may be sent, apart from those of the key `private`.
    fn begin_all(ledger: &mut Ledger) -> Vec<(VersionId, u32)> {
        let begun = std::iter::from_fn(|| ledger.begin(|write| write.draft.key != "private"));
        begun.map(|(write, number)| (write.segment.id, number)).collect()
    }

    fn send_all(ledger: &mut Ledger) {
        for (id, number) in begin_all(ledger) {
            ledger.land(id, number, Landing::Stored);
        }
    }

    #[test]
    fn each_ready_chunk_of_a_wanted_write_is_sent_once_and_the_oldest_write_goes_first() {
        let mut ledger = ledger([write(9, "a", 0..2), write(5, "private", 0..4), write(1, "b", 3..7)]);
        assert_eq!(begin_all(&mut ledger), [(id(9), 0), (id(9), 1), (id(1), 3)]);

        ledger.land(id(9), 0, Landing::Stored);
        ledger.open(write(9, "a", 0..3));
        assert_eq!(begin_all(&mut ledger), [(id(9), 2)]);
        assert_eq!(["a", "private"].map(|key| ledger.may_have_sent(key)), [true, false]);

        // A rule that has been widened wants the write that was passed over.
        ledger.requeue();
        assert_eq!(ledger.next_chunk(|_| true).map(|(write, _)| write.segment.id), Some(id(5)));
    }

    #[test]
    fn a_failed_chunk_is_repeated_at_once_an_unavailable_one_after_a_change_and_a_refused_one_never() {
        let mut ledger = ledger([1, 2, 3].map(|number| write(number, "a", 0..1)));
        begin_all(&mut ledger);
        for (number, landing) in [(1, Landing::Failed), (2, Landing::Unavailable), (3, Landing::Refused)] {
            ledger.land(id(number), 0, landing);
        }
        assert_eq!(begin_all(&mut ledger), [(id(1), 0)]);

        ledger.open(write(2, "a", 0..1));
        ledger.open(write(3, "a", 0..4));
        assert_eq!(begin_all(&mut ledger), [(id(2), 0)]);
    }

    #[test]
    fn a_claimed_write_is_not_sent_again_although_the_store_still_lists_it() {
        let mut ledger = ledger([write(1, "a", 0..1)]);
        send_all(&mut ledger);
        ledger.claim("a", &[segment(1), segment(2)], 10);
        ledger.give_up(&[segment(1), segment(2)]);

        ledger.open(write(1, "a", 0..4));
        ledger.open(write(2, "a", 0..4));
        assert!(begin_all(&mut ledger).is_empty());
        assert!(!ledger.may_have_sent("a"));
    }

    #[test]
    fn chunks_are_deleted_only_after_their_write_has_ended_and_the_link_has_caught_up() {
        let mut ledger = ledger([write(1, "a", 0..1), write(2, "b", 0..1), write(3, "c", 0..1)]);
        send_all(&mut ledger);
        assert_eq!(ledger.clean_up(u64::MAX), CleanUp::Nothing);

        ledger.end(id(1), 10);
        ledger.end(id(2), 20);
        assert_eq!(ledger.clean_up(9), CleanUp::After(10));
        assert_eq!(ledger.clean_up(10), CleanUp::Retain(vec![id(2), id(3)]));

        ledger.cleaned_up(10);
        assert_eq!(ledger.clean_up(10), CleanUp::After(20));
        assert_eq!([1, 2].map(|number| ledger.is_held(id(number), 0)), [false, true]);
    }

    #[test]
    fn clean_up_waits_for_a_chunk_in_flight_and_covers_it_whatever_its_answer() {
        let mut ledger = ledger([write(1, "a", 0..1)]);
        begin_all(&mut ledger);
        ledger.end(id(1), 10);
        assert_eq!(ledger.clean_up(10), CleanUp::After(10));

        ledger.land(id(1), 0, Landing::Failed);
        assert!(begin_all(&mut ledger).is_empty());
        assert_eq!(ledger.clean_up(10), CleanUp::Retain(Vec::new()));
    }

    #[test]
    fn a_write_that_was_never_sent_leaves_no_trace() {
        let mut ledger = ledger([write(1, "private", 0..4)]);
        send_all(&mut ledger);
        ledger.end(id(1), 10);
        assert!(ledger.is_empty());
        assert_eq!(ledger.clean_up(10), CleanUp::Nothing);
    }

    #[test]
    fn after_a_restart_the_peers_chunks_are_used_and_none_is_deleted_before_the_open_writes_are_known() {
        let mut ledger = Ledger::default();
        ledger.learn(vec![(id(1), vec![0, 2]), (id(2), vec![0])], 10);
        assert!(ledger.may_have_sent("any key"));
        assert_eq!(ledger.clean_up(10), CleanUp::Nothing);

        ledger.open(write(1, "a", 0..4));
        ledger.knows_open_writes = true;
        assert_eq!(begin_all(&mut ledger), [(id(1), 1), (id(1), 3)]);
        assert_eq!(ledger.clean_up(10), CleanUp::Retain(vec![id(1)]));

        // The peer has lost its chunks.
        ledger.learn(Vec::new(), 20);
        assert_eq!(begin_all(&mut ledger), [(id(1), 0), (id(1), 2)]);
    }

    #[test]
    fn a_backlog_delays_clean_up_but_a_parked_version_does_not() {
        assert_eq!(delivered_through(50, Some(0), 0, None), 50);
        assert_eq!(delivered_through(50, Some(2), 1, Some(7)), 7);
        assert_eq!(delivered_through(50, Some(1), 1, Some(7)), 50);
        assert_eq!(delivered_through(50, None, 0, None), 0);
    }
}
