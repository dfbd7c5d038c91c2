//! The ordered change feed: a change that was acknowledged before another began is delivered first.
//!
//! Every log entry has a reading of the store's clock, taken after its request began and before it was logged. What was
//! acknowledged before that reading precedes the entry on a write quorum of drives. So if every log is read up to its first
//! entry after a time, nothing that was acknowledged before that time is missing. `unsent.rs` supplies the entries that later
//! changes have replaced. See `docs/design/ordered-replication.md`.
pub(super) mod page;

use super::Feed;
use super::changes::Reader;
use super::follow::Follower;
use super::unsent::notes::Notes;
use crate::{Bucket, Error};
use futures::future::try_join_all;
use page::{Entry, Page, State, before};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::feed::merge::is_alike;
use storage_core::feed::{Cursor, FeedBatch, FeedEvent};
use storage_model::record::EncodedRecord;
use storage_model::version::{Hlc, Version};
use storage_protocol::encoded;

/// Changes in their true order. A version can occur several times, in successive states.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct OrderedBatch {
    pub batch: FeedBatch,
    /// The lengths of the prefixes of the events that a peer may show, in ascending order. The last has all events.
    pub cuts: Vec<usize>,
    /// States from before this reading may be missing, so a replica is only consistent once it has caught up with it.
    pub ordered_from: Hlc,
}

/// Whether the store keeps unsent states for a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Setting {
    Unordered,
    Ordered,
    /// Like `Ordered`, and moves [`OrderedBatch::ordered_from`] to the present.
    Restarted,
}

/// The encoding of an [`OrderedBatch`] in the private API.
#[derive(Serialize, Deserialize)]
struct Encoded {
    bucket: String,
    cursor: Cursor,
    events: Vec<EncodedEvent>,
    cuts: Vec<usize>,
    ordered_from: u64,
}

#[derive(Serialize, Deserialize)]
struct EncodedEvent(#[serde(with = "encoded::version")] Version, u64, Option<String>);

impl From<OrderedBatch> for Encoded {
    fn from(ordered: OrderedBatch) -> Self {
        let FeedBatch { events, cursor, bucket } = ordered.batch;
        let events = events.into_iter().map(|it| EncodedEvent(it.version, it.pending_since, it.traceparent)).collect();
        Encoded { bucket, cursor, events, cuts: ordered.cuts, ordered_from: ordered.ordered_from.bits() }
    }
}

impl From<Encoded> for OrderedBatch {
    fn from(Encoded { bucket, cursor, events, cuts, ordered_from }: Encoded) -> Self {
        let event = |it: EncodedEvent| FeedEvent { version: it.0, pending_since: it.1, traceparent: it.2 };
        let batch = FeedBatch { events: events.into_iter().map(event).collect(), cursor, bucket };
        OrderedBatch { batch, cuts, ordered_from: Hlc::from_bits(ordered_from) }
    }
}

impl Feed {
    /// Returns about `limit` changes in their true order, or more if they cannot be cut earlier. It waits and fails like
    /// [`Feed::changes`].
    pub(crate) async fn ordered_changes(
        &self,
        bucket: &str,
        consumer: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<OrderedBatch, Error> {
        let (batch, reader) = self.read_changes(bucket, cursor, limit, true).await?;
        // This comes last, because the budget may have run out during the read.
        let setting = if reader.has_read_copies { Setting::Restarted } else { Setting::Ordered };
        Ok(OrderedBatch { batch, cuts: reader.cuts, ordered_from: self.set_order(bucket, consumer, setting).await? })
    }

    /// Advances the reader to the last time that a page of every log covers, and returns the changes until then.
    pub(super) async fn next_in_order(
        &self,
        bucket: &Bucket,
        reader: &mut Reader,
        limit: usize,
        asks_all: bool,
    ) -> Result<Vec<FeedEvent>, Error> {
        let read_at = self.sets.clock.tick(Hlc::ZERO);
        // A batch from another site that began before this reading has its note once it is visible.
        drop(self.buckets.batches.listing(bucket, "").await?);
        reader.has_read_copies |= reader.sets.iter().any(Follower::reads_copies);
        let mut length = limit.div_ceil(reader.sets.len());
        loop {
            try_join_all(reader.sets.iter_mut().map(|set| set.read(length, asks_all)).collect::<Vec<_>>()).await?;
            for set in &mut reader.sets {
                set.select(usize::MAX, true).await?;
            }
            // The notes are read after the logs, and written before an entry is replaced. So one of them has each state.
            let cut = |notes: &mut Notes| reader.cut(notes, length, read_at);
            if let Some(events) = self.with_notes(bucket.id, cut).await? {
                return Ok(events);
            }
            length = length.saturating_mul(2);
        }
    }
}

impl Reader {
    /// Consumes the pages as far as the order is certain. Returns `None` if they end inside their first relayed batch.
    fn cut(&mut self, notes: &Notes, length: usize, read_at: Hlc) -> Option<Vec<FeedEvent>> {
        let pages: Vec<Vec<Page>> = self.sets.iter().map(|set| set.pages(notes, length)).collect();
        let all = || pages.iter().flatten();
        let entries = || all().flat_map(|page| &page.entries);
        // A node of an earlier release does not raise its ceiling for a change, so the clock may have started below one.
        entries().for_each(|entry| self.sets[0].set.clock.observe(entry.at));
        let covered = all().filter_map(Page::horizon).fold(read_at, Hlc::min);
        let reach = notes.last_cut(covered);
        if covered < read_at && all().all(|page| page.entries.first().is_none_or(|first| first.at > reach)) {
            return None;
        }
        let undecided = entries().filter(|entry| matches!(entry.state, State::Undecided));
        let through = notes.last_cut(undecided.map(|entry| before(entry.at)).fold(reach, Hlc::min));
        let mut changes: Vec<&Entry> = Vec::new();
        let stranded = notes.stranded(&self.places(), &self.sets.iter().flat_map(Follower::answered).collect());
        self.has_more = false;
        for (set, pages) in self.sets.iter_mut().zip(&pages) {
            for page in pages {
                let (passed, place) = page.until(through);
                changes.extend(passed);
                set.position.set(page.slot, place);
                self.has_more |= !page.is_last || passed.len() < page.entries.len();
            }
        }
        // No cursor passes a stranded state, so on its own it would be delivered without end.
        if !changes.is_empty() {
            changes.extend(stranded.iter().filter(|entry| entry.at <= through));
        }
        changes.sort_by_key(|entry| entry.at);
        let (mut events, mut times, mut seen) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<&EncodedRecord>>::new());
        for entry in changes {
            let State::Committed(record) = &entry.state else { continue };
            let is_news = !record.version.is_stub() && (!entry.is_moved || self.rest.first_rounds > 0);
            let states = seen.entry((record.key(), record.id())).or_default();
            if is_news && !states.iter().any(|state| is_alike(state, record)) {
                states.push(record);
                let traceparent = if record.is_moved() { None } else { record.traceparent.clone() };
                let version = record.version.clone();
                events.push(FeedEvent { version, pending_since: record.pending_since, traceparent });
                times.push(entry.at);
            }
        }
        let inner = (1..times.len()).filter(|at| notes.last_cut(before(times[*at])) >= times[*at - 1]);
        self.cuts = inner.chain([times.len()]).collect();
        Some(events)
    }
}
