//! [`Follower`]: one reader's position in the logs of one erasure set, during one request for changes.
use super::ordered::page::{Page, Verdicts};
use super::unsent::notes::{Notes, Places};
use crate::Error;
use crate::set::ErasureSet;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::FeedEvent;
use storage_core::feed::cursor::Position;
use storage_core::feed::merge::{Decisions, DriveTail, MergedFeed, UndecidedChange, merge};
use storage_drive::Lsn;
use storage_model::record::{BucketId, EncodedRecord, MOVED, Record};
use storage_model::version::Version;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

/// How long a change may be without a write quorum before it is resolved. A commit takes milliseconds and its flag
/// follows within 100 ms; resolving it earlier would abort writes under way.
const GRACE: Duration = Duration::from_millis(150);

pub(super) struct Follower {
    pub(super) set: Arc<ErasureSet>,
    bucket: BucketId,
    pub(super) position: Position,
    pub(super) notices: Vec<watch::Receiver<Lsn>>,
    incarnations: Vec<Option<Uuid>>,
    /// Since when a change has been undecided.
    waits_since: Option<Instant>,
    /// The ends of the logs, their pages and the merged changes, as of the last read.
    heads: Vec<Lsn>,
    tails: Vec<DriveTail>,
    merged: MergedFeed,
}

impl Follower {
    pub(super) fn new(set: Arc<ErasureSet>, bucket: BucketId, position: Position) -> Follower {
        Follower {
            notices: set.drives.iter().map(|drive| drive.head_of(bucket)).collect(),
            incarnations: set.drives.iter().map(|drive| drive.incarnation()).collect(),
            waits_since: None,
            heads: Vec::new(),
            tails: Vec::new(),
            merged: MergedFeed::default(),
            set,
            bucket,
            position,
        }
    }

    /// Reads a page of each log.
    pub(super) async fn read(&mut self, limit: usize, asks_all: bool) -> Result<(), Error> {
        // Later changes notify the reader again. Earlier ones are at or below the heads that are read next.
        self.notices.iter_mut().for_each(watch::Receiver::mark_unchanged);
        self.heads = self.set.logs().heads();
        self.tails = self.set.logs().tails(self.bucket, &self.position, &self.heads, limit, asks_all).await?;
        Ok(())
    }

    /// Returns the length of the longest page.
    pub(super) fn entries(&self) -> usize {
        self.tails.iter().map(|tail| tail.entries.len()).max().unwrap_or(0)
    }

    /// Selects up to `most` changes from the pages, resolving those that are overdue, and returns how many.
    /// With `in_order`, one that cannot be resolved holds back all others, so it is an error once the reader has waited for it.
    pub(super) async fn select(&mut self, most: usize, in_order: bool) -> Result<usize, Error> {
        self.merge(most, &Decisions::new());
        let is_overdue = self.waits_since.is_some_and(|since| since.elapsed() >= GRACE);
        let overdue = overdue(&self.merged.undecided, is_overdue, self.set.clock.now_millis());
        if !overdue.is_empty() {
            let is_stalled = if in_order { is_overdue } else { self.merged.settled.is_empty() };
            let decided = self.set.logs().decide(self.bucket, overdue, is_stalled).await?;
            self.merge(most, &decided);
        }
        Ok(self.merged.settled.len())
    }

    fn merge(&mut self, most: usize, decided: &Decisions) {
        let mut sightings = self.set.logs().sightings();
        let is_past = |version: &Version| sightings.is_past(self.bucket, version, &self.position);
        self.merged = merge(&self.tails, self.set.quorum.write(), most, &is_past, decided);
        for settled in &self.merged.settled {
            sightings.note(self.bucket, &settled.event.version, &settled.seen, &self.position);
        }
    }

    /// Returns the drives whose logs were read, or had nothing new.
    pub(super) fn answered(&self) -> impl Iterator<Item = Uuid> {
        let is_silent = move |slot: usize| self.position.reads(slot) && self.heads[slot] <= self.position.place(slot);
        let has_answered = move |slot: usize| is_silent(slot) || self.tails.iter().any(|tail| tail.slot == slot);
        self.position.incarnations().enumerate().filter(move |(slot, _)| has_answered(*slot)).map(|(_, drive)| drive)
    }

    /// Returns the pages that were read, with the entries that have been replaced in them.
    pub(super) fn pages(&self, notes: &Notes, length: usize) -> Vec<Page> {
        let verdicts = Verdicts::new(&self.merged);
        let by_slot = self.position.places();
        let places: Places = by_slot.iter().copied().collect();
        let page = |tail: &DriveTail| {
            Page::new(tail, self.heads[tail.slot], &verdicts, notes.replaced(by_slot[tail.slot].0, &places), length)
        };
        self.tails.iter().map(page).collect()
    }

    /// Whether the reader depends on what a rebuild has copied into a log, which is in no order.
    pub(super) fn reads_copies(&self) -> bool {
        let mut read = self.set.drives.iter().filter(|drive| self.position.reads(drive.slot()));
        read.any(|drive| drive.standing().filled.is_some_and(|it| self.position.place(drive.slot()) < it.head))
    }

    /// Moves past the selected changes, and returns their events.
    pub(super) fn advance(&mut self, with_moved: bool) -> Vec<FeedEvent> {
        self.merged.places.iter().for_each(|(slot, lsn)| self.position.set(*slot, *lsn));
        let mut changes = std::mem::take(&mut self.merged.settled);
        changes.retain(|change| !change.record.version.is_stub());
        let records = || self.tails.iter().flat_map(|tail| &tail.entries).map(|logged| &logged.record);
        if !with_moved && records().any(|record| record.is_moved()) {
            // A moved version has changed since if any drive says so.
            let is_news = |record: &&EncodedRecord| !record.is_moved() || record.version.is_stub();
            let news: BTreeSet<_> = records().filter(is_news).map(|record| (record.key(), record.id())).collect();
            changes.retain(|change| news.contains(&(change.record.key(), change.record.id())));
        }
        let mut events: Vec<FeedEvent> = changes.into_iter().map(|change| change.event).collect();
        events.iter_mut().for_each(|event| _ = event.traceparent.take_if(|traceparent| traceparent == MOVED));
        events
    }

    /// Whether the position has passed an entry of the last pages.
    pub(super) fn has_advanced(&self) -> bool {
        self.tails.iter().any(|t| t.entries.first().is_some_and(|e| e.lsn <= self.position.place(t.slot)))
    }

    /// Whether the position is at the end of the logs, apart from clients' writes that wait for an undecided one.
    pub(super) fn is_at_end(&self) -> bool {
        let undecided_since = self.merged.undecided.iter().map(|change| change.begun).min();
        self.tails.iter().all(|tail| {
            let mut left = tail.entries.iter().filter(|entry| entry.lsn > self.position.place(tail.slot));
            let is_new = |record: &Record| undecided_since.is_some_and(|since| record.ballot >= since);
            tail.through >= self.heads[tail.slot] && left.all(|entry| is_new(&entry.record) && !entry.record.is_moved())
        })
    }

    /// Returns how long to wait before the undecided changes are resolved, or `None` if there are none.
    pub(super) fn patience(&mut self) -> Option<Duration> {
        let waits = !self.merged.undecided.is_empty();
        self.waits_since = waits.then(|| self.waits_since.unwrap_or_else(Instant::now));
        self.waits_since.map(|since| GRACE.saturating_sub(since.elapsed()))
    }

    /// Whether a drive has returned, whose log counts as backlog until it is read.
    pub(super) fn has_new_drive(&self) -> bool {
        let now = self.set.drives.iter().map(|drive| drive.incarnation());
        now.zip(&self.incarnations).any(|(now, before)| now.is_some() && now != *before)
    }
}

/// Returns the undecided write attempts whose grace period has ended.
fn overdue(undecided: &[UndecidedChange], all: bool, now_millis: u64) -> Vec<UndecidedChange> {
    let grace = u64::try_from(GRACE.as_millis()).expect("a constant below a second");
    undecided.iter().filter(|u| all || u.begun.millis() + grace < now_millis).cloned().collect()
}
