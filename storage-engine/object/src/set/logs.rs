//! Reads the commit logs of a set's drives from a position. The change feed and healing are built on it.
use super::ErasureSet;
use super::hedge::Replies;
use crate::Error;
use futures::FutureExt;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::feed::Cursor;
use storage_core::feed::backlog::QuietSpans;
use storage_core::feed::cursor::{DriveLog, Position, SetLogs};
use storage_core::feed::merge::{Decisions, DriveTail, UndecidedChange};
use storage_core::feed::sightings::Sightings;
use storage_drive::interface::{Drive, RequestError};
use storage_drive::{Logged, Lsn};
use storage_model::quorum::reader::AttemptFate;
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::Version;
use uuid::Uuid;

/// How many undecided write attempts are resolved concurrently.
const RESOLVES_AT_ONCE: usize = 16;
/// How often the logs are read again because attempts in them were aborted meanwhile.
const READS_MAX: usize = 8;

/// The service that reads the commit logs of an erasure set's drives.
#[derive(Clone, Copy)]
pub(crate) struct Logs<'s> {
    pub(super) set: &'s ErasureSet,
}

/// What the readers of [`Logs`] have learned, so that they need not read it again.
#[derive(Default)]
pub(super) struct LogCaches {
    /// Recently delivered changes, used to suppress duplicates.
    sightings: Mutex<Sightings>,
    /// Log ranges that are known to contain no backlog for a reader.
    quiet: Mutex<QuietSpans>,
}

impl<'s> Logs<'s> {
    pub(crate) fn sightings(self) -> MutexGuard<'s, Sightings> {
        self.set.log_caches.sightings.lock()
    }

    pub(crate) fn quiet(self) -> MutexGuard<'s, QuietSpans> {
        self.set.log_caches.quiet.lock()
    }

    /// Returns the currently readable log of each drive, indexed by slot.
    pub(crate) fn readable(self) -> Vec<Option<DriveLog>> {
        let log = |drive: &Arc<dyn Drive>| {
            let incarnation = drive.incarnation()?;
            Some(DriveLog { incarnation, filled: drive.standing().filled })
        };
        self.set.drives.iter().map(log).collect()
    }

    pub(crate) fn set_logs<'a>(self, drives: &'a [Option<DriveLog>]) -> SetLogs<'a> {
        SetLogs { epoch: self.set.epoch(), drives, read_quorum: self.set.quorum.read() }
    }

    pub(crate) fn position(self, cursor: Option<&Cursor>) -> Result<Position, Error> {
        let logs = self.readable();
        let Some(cursor) = cursor else { return Ok(Position::start(self.set_logs(&logs))) };
        let mut position = Position::resume(cursor, self.set_logs(&logs)).map_err(|_| Error::Expired)?;
        for drive in &self.set.drives {
            // The log is shorter than the cursor, so the drive lost its end: it is read from the beginning.
            if position.place(drive.slot()) > *drive.head().borrow() {
                position.set(drive.slot(), 0);
            }
        }
        Ok(position)
    }

    /// Returns the last LSN of each drive's log. Call this before reading the logs.
    pub(crate) fn heads(self) -> Vec<Lsn> {
        self.set.drives.iter().map(|drive| *drive.head().borrow()).collect()
    }

    /// Reads the drives' logs from `position` up to `heads`, the last LSN of each log. Drives without new entries are
    /// only queried if `asks_all` is set.
    ///
    /// An attempt that W of the returned logs contain is committed, and can no longer be withdrawn (rule 32).
    pub(crate) async fn tails(
        self,
        bucket: BucketId,
        position: &Position,
        heads: &[Lsn],
        limit: usize,
        asks_all: bool,
    ) -> Result<Vec<DriveTail>, Error> {
        for _ in 0..READS_MAX {
            let tails = self.read_tails(bucket, position, heads, limit, asks_all).await?;
            let mut doubtful = unflagged_on(&tails, self.set.quorum.write());
            // The logs do not show withdrawal marks, and this process only knows those of its own attempts.
            doubtful.retain(|record| {
                self.set.adopter().is_from_earlier(record.ballot) || !self.set.outcomes.lock().commit(record.ballot)
            });
            if doubtful.is_empty() || !Box::pin(self.is_any_aborted(doubtful)).await? {
                return Ok(tails);
            }
        }
        Err(Error::Unavailable("the change feed contains interrupted writes that are still being withdrawn".into()))
    }

    /// Resolves the attempts, and returns whether one of them is aborted.
    async fn is_any_aborted(self, attempts: Vec<EncodedRecord>) -> Result<bool, Error> {
        let mut is_aborted = false;
        for some in attempts.chunks(RESOLVES_AT_ONCE) {
            for fate in join_all(some.iter().map(|record| self.set.resolve(record))).await {
                is_aborted |= fate? == AttemptFate::Aborted;
            }
        }
        Ok(is_aborted)
    }

    async fn read_tails(
        self,
        bucket: BucketId,
        position: &Position,
        heads: &[Lsn],
        limit: usize,
        asks_all: bool,
    ) -> Result<Vec<DriveTail>, Error> {
        let mut asked = Vec::new();
        let mut answers = 0;
        for (drive, head) in self.set.drives.iter().zip(heads.iter().copied()) {
            let after = position.place(drive.slot());
            if !position.reads(drive.slot()) {
                continue;
            }
            if asks_all || head > after {
                asked.push((drive.slot(), read_drive_tail(drive.as_ref(), bucket, after, head, limit)));
            } else {
                answers += 1;
            }
        }
        let mut tails = Vec::with_capacity(asked.len());
        let mut last_error = None;
        let mut replies = Replies::new(&self.set.drives, self.set.quorum.read().saturating_sub(answers));
        for (slot, tail) in asked {
            replies.push(slot, tail.map(move |tail| (slot, tail)));
        }
        for (_, answer) in replies.all().await {
            match answer {
                Ok(tail) => tails.push(tail),
                Err(err) => last_error = Some(err),
            }
        }
        answers += tails.len();
        if answers < self.set.quorum.read() {
            let why = last_error.map_or_else(|| "the other drives are offline".to_owned(), |err| err.to_string());
            return Err(Error::unavailable(format!(
                "too few drives answered to read the change feed ({answers} of {}): {why}",
                self.set.quorum.read()
            )));
        }
        Ok(tails)
    }

    /// Uses quorum reads to determine whether each undecided change was committed or aborted.
    ///
    /// Each read must include the drives that logged the change: a quorum of other drives may not have received it yet and
    /// would treat it as aborted. A change whose read fails stays undecided. If the change feed has no other changes to
    /// deliver, it stalls with an error.
    pub(crate) async fn decide(
        self,
        bucket: BucketId,
        undecided: Vec<UndecidedChange>,
        is_stalled: bool,
    ) -> Result<Decisions, Error> {
        let reads = undecided.into_iter().map(async |u| {
            let record = self.set.read_covering(bucket, &u.key, u.version, &u.slots).await;
            (u, record)
        });
        let answers: Vec<_> = stream::iter(reads.collect::<Vec<_>>()).buffered(RESOLVES_AT_ONCE).collect().await;
        let mut decided = Decisions::new();
        let mut last_error = None;
        for (u, record) in answers {
            match record {
                Ok(record) => drop(decided.insert((u.key, u.version), record)),
                Err(err) => last_error = Some(err),
            }
        }
        match last_error {
            Some(err) if is_stalled && decided.is_empty() => Err(err),
            _ => Ok(decided),
        }
    }

    /// Returns the log entries that show exactly this state of a version, each with the incarnation of its drive.
    pub(crate) async fn entries_of(self, bucket: BucketId, version: &Version) -> Result<Vec<(Uuid, Logged)>, Error> {
        let mut replies = Replies::new(&self.set.drives, self.set.quorum.write());
        for drive in &self.set.drives {
            replies.push(drive.slot(), async move {
                (drive.slot(), drive.last_change(bucket, &version.key, version.id).await)
            });
        }
        let answers = replies.all().await;
        if answers.iter().filter(|(_, answer)| answer.is_ok()).count() < self.set.quorum.read() {
            return Err(Error::Unavailable("too few drives answered to find a version in the change feed".into()));
        }
        let found =
            answers.into_iter().filter_map(|(slot, it)| Some((self.set.drives[slot].incarnation()?, it.ok()??)));
        Ok(found.filter(|(_, logged)| logged.record.version == *version).collect())
    }

    /// Returns the position at the current end of all logs.
    pub(crate) fn end(self) -> Position {
        let logs = self.readable();
        let heads = self.heads();
        Position::end(self.set_logs(&logs), &heads)
    }
}

/// Returns the attempts that at least `drives` of the logs contain without the `acked` flag.
fn unflagged_on(tails: &[DriveTail], drives: usize) -> Vec<EncodedRecord> {
    let mut holders = BTreeMap::new();
    let records = tails.iter().flat_map(|tail| &tail.entries).map(|logged| &logged.record);
    for record in records.filter(|record| !record.acked && !record.is_staged() && record.version.birth.is_some()) {
        holders.entry((record.ballot, record.id(), record.key())).or_insert((0, record)).0 += 1;
    }
    holders.into_values().filter(|(count, _)| *count >= drives).map(|(_, record)| record.clone()).collect()
}

async fn read_drive_tail(
    drive: &dyn Drive,
    bucket: BucketId,
    after: Lsn,
    head: Lsn,
    limit: usize,
) -> Result<DriveTail, RequestError> {
    let mut entries = drive.tail(bucket, after, limit).await?;
    // Rows are readable before the head includes them. A position beyond the head would look like a log that was set
    // back.
    let is_short = entries.len() < limit || entries.last().is_some_and(|e| e.lsn > head);
    entries.retain(|e| e.lsn <= head);
    let last = entries.last().map_or(after, |e| e.lsn);
    // A short page reaches to the head: the rest of the log belongs to other buckets.
    let through = if is_short { last.max(head) } else { last };
    Ok(DriveTail { slot: drive.slot(), entries, through })
}
