//! The coordinator of quorum writes: plain writes (commit protocol rules 10 to 12) and conditional writes (rules 13 and
//! 14).
//!
//! It sends requests to all drives and counts the replies with `quorum/writer.rs`. There are no locks: concurrent
//! writers are ordered by Paxos-style ballots and promises.
//!
//! A new version normally takes its timestamp from its ballot, which is higher than everything stored here. If ballots
//! have run ahead of the wall clock, the version gets the current time instead. The write then first reads the key's
//! newest version from a quorum, so that the new version still sorts after it.
use super::ErasureSet;
use super::across::Elsewhere;
use super::blob::BlobSet;
use super::misses::WriteWatch;
use super::resolve::{KeyQuery, newest, views_cover_latest};
use super::staging::{Recoded, Staged};
use crate::Error;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_core::trace::{self, TracedWork};
use storage_drive as drive;
use storage_drive::entropy;
use storage_drive::interface::{Drive, RequestError};
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::{DriveOp, DriveReply, DriveRequest, DriveVerdict, KeyView};
use storage_model::quorum::reader::{AttemptFate, ReadScope};
use storage_model::quorum::writer::{Tally, TallyState};
use storage_model::record::{BucketId, EncodedRecord, MOVED, Record};
use storage_model::version::{Ballot, Hlc, Order, Version, VersionId};
use storage_protocol::error::unavailable;

/// The most attempts of one write before its client is told to retry. With a pause that doubles up to
/// [`PAUSE_MAX_MILLIS`], this is about two seconds of contention on one key.
const ATTEMPTS_MAX: u32 = 40;
const PAUSE_MAX_MILLIS: u64 = 64;

/// The condition of a conditional write. It is evaluated on the key's committed records, newest first.
pub type Test<'a> = &'a (dyn Fn(&[Record]) -> Result<(), Error> + Sync);

/// A function that builds the version for one write attempt. Its arguments are the new version's timestamp and ID, and
/// the sort position ([`Order`]) of the key's newest existing version.
pub type Make<'a> = &'a (dyn Fn(Hlc, VersionId, Option<Order>) -> Version + Sync);

/// How the version ID of a new record is chosen.
#[derive(Clone, Copy, Debug)]
pub enum NewId {
    /// Generate a new version ID, which all attempts of this write reuse.
    Fresh,
    /// Write the null version.
    Null,
    /// Use an existing version ID. The version keeps its existing timestamp.
    Given(VersionId),
}

/// The parameters of a quorum write: the key, the version to create, its data and an optional precondition.
pub struct RecordDraft<'a> {
    pub(crate) bucket: BucketId,
    pub(crate) key: &'a str,
    pub(crate) id: NewId,
    pub(crate) make: Make<'a>,
    pub(crate) data: BlobSet,
    pub(crate) test: Option<Test<'a>>,
    pub(crate) traceparent: Option<String>,
}

impl ErasureSet {
    /// Commits a record and returns it once a write quorum has synced it.
    ///
    /// If the future is dropped, the outcome is unknown: the record may still be committed, at most once.
    ///
    /// # Errors
    /// - The error that `test` returned: nothing was written.
    /// - [`Error::Unavailable`]: the store is read-only, or no write quorum was reached. The write is then withdrawn,
    ///   unless a reader has already seen it.
    /// - [`Error::Full`]: too few drives have free space for a write quorum.
    pub(crate) async fn write(&self, draft: RecordDraft<'_>) -> Result<Record, Error> {
        self.write_beside(&draft, &Elsewhere::default()).await
    }

    /// Commits a record like [`ErasureSet::write`], for a key that may have versions in other sets.
    pub(crate) async fn write_beside(&self, draft: &RecordDraft<'_>, elsewhere: &Elsewhere) -> Result<Record, Error> {
        let id = match draft.id {
            NewId::Fresh => VersionId::from_uuid(entropy::id_at(self.clock.now_millis())),
            NewId::Null => VersionId::NULL,
            NewId::Given(id) => id,
        };
        self.requests.fetch_add(1, Ordering::Relaxed);
        // The pin keeps the blobs, because the other records that reference them may be deleted meanwhile.
        let _pin = self.pins.keep_all(&draft.data.blobs);
        let traced = trace::commit(id, draft.traceparent.as_deref());
        let written = self.write_version(id, draft, elsewhere, traced.as_deref()).await;
        if let (Some(work), Err(e)) = (traced, &written) {
            work.failed(&e.to_string());
        }
        written
    }

    async fn write_version(
        &self,
        id: VersionId,
        draft: &RecordDraft<'_>,
        elsewhere: &Elsewhere,
        work: Option<&dyn TracedWork>,
    ) -> Result<Record, Error> {
        let always = |_: &[Record]| Ok(());
        let is_dated = matches!(draft.id, NewId::Given(_));
        let mut floor = Ballot::ZERO;
        let mut recoded: Option<Box<Recoded>> = None;
        for attempt in 0..ATTEMPTS_MAX {
            let data = recoded.as_ref().map_or(&draft.data, |recoded| &recoded.data);
            self.pause(attempt, floor).await;
            // The promises from the prepare phase hold only within its epoch.
            let epoch = self.epoch();
            let asks_first = !is_dated && self.clock.runs_ahead();
            let (ballot, date, base, tested) = match draft.test.or(asks_first.then_some(&always as Test<'_>)) {
                None => {
                    let base = elsewhere.base_with(&self.glance(draft.bucket, draft.key).await?);
                    let above = base.as_ref().map_or(Hlc::ZERO, |(order, ballot)| order.hlc.max(*ballot));
                    let ballot = self.clock.tick(floor.max(above));
                    if !is_dated && self.clock.is_ahead(ballot) {
                        floor = ballot; // A version dated ahead has just arrived.
                        continue;
                    }
                    (ballot, ballot, base.map(|(order, _)| order), None)
                }
                Some(test) => match Box::pin(self.prepare(draft, id, floor, epoch, elsewhere)).await? {
                    Prepared::Promised { ballot, records } => {
                        test(&records)?;
                        let tested = newest(&records).map_or(Ballot::ZERO, |r| r.ballot);
                        // The base is chosen by order and not by ballot, because a replica that arrived late has the
                        // highest ballot but may be old.
                        let births = records.iter().filter_map(|r| r.version.birth.as_ref());
                        let base = births.map(|b| b.order.clone()).max();
                        let date = self.clock.date(ballot, base.as_ref().map_or(Hlc::ZERO, |order| order.hlc));
                        (ballot, date, base, Some(tested))
                    }
                    Prepared::Stale { max } => {
                        floor = max;
                        continue;
                    }
                },
            };
            let mut record = Record::new(draft.bucket, (draft.make)(date, id, base), ballot);
            record.tested = tested;
            record.blobs = data.blobs.clone();
            record.missing = self.missing_shards(data)?;
            record.default_encryption = draft.data.default_encryption.clone();
            record.pending_since = self.clock.now_millis();
            record.traceparent = draft.traceparent.clone();
            if record.version.is_stub() && record.traceparent.as_deref() != Some(MOVED) {
                return Err(Error::Invalid("the version has a kind that is reserved for the store itself".into()));
            }
            let record = EncodedRecord::from(record);
            let retry_above = match self.stager().drives_to_stage(data) {
                None => self.accept(&record, data, work, epoch).await?,
                Some(needed) => match Box::pin(self.stager().stage(&record, data, needed, epoch)).await? {
                    Staged::Safe { unsent } => self.accept(&record, &unsent, work, epoch).await?,
                    Staged::Refused { max } => Some(max),
                    Staged::Short { lacking } => {
                        recoded = Some(Box::pin(self.stager().recode(&draft.data, recoded.as_deref(), lacking)).await?);
                        Some(ballot)
                    }
                },
            };
            match retry_above {
                None => return Ok(Record { acked: true, ..(*record).clone() }),
                Some(max) => floor = max.max(ballot),
            }
        }
        Err(Error::unavailable(format!(
            "the write conflicted with concurrent writes to the same key {ATTEMPTS_MAX} times; retry the request"
        )))
    }

    /// Returns a bitmask of the drives that lack their shard. That includes those that were reopened since they got their
    /// shard file of new data, because opening a drive deletes the files that no record names.
    pub(super) fn missing_shards(&self, data: &BlobSet) -> Result<u32, Error> {
        let written_at = data.files_written_at.filter(|_| !planted::has(Planted::AcceptWithoutFile));
        let missing = data.missing | written_at.map_or(0, |resets| self.misses.reset_since(resets));
        if missing != data.missing && missing.count_ones() as usize > self.drives.len() - self.quorum.write() {
            return Err(Error::Unavailable("too many drives restarted during the upload; retry the request".into()));
        }
        Ok(self.stager().slots_in(missing))
    }

    /// Sends one attempt to all drives. Returns `None` if it is committed, and `Some(max)` if it is aborted and an
    /// attempt with a ballot above `max` may follow.
    ///
    /// A drive that lacks its shard is fenced instead: it cannot confirm the bytes, but its promise may help to abort
    /// the attempt. It gets the record, marked as missing its shard, once that is committed.
    async fn accept(
        &self,
        record: &EncodedRecord,
        data: &BlobSet,
        work: Option<&dyn TracedWork>,
        epoch: u64,
    ) -> Result<Option<Ballot>, Error> {
        self.admission().check_writable()?;
        self.admission().check_space(record)?;
        let watch = self.misses.watch();
        if data.fresh.is_none() && !data.blobs.is_empty() {
            self.changed.note(record.bucket, record.key(), record.id());
        }
        let attempt = self.outcomes.open(record.ballot);
        let mut asked =
            self.ask_all_in(epoch, record.bucket, record.key(), |slot| match data.can_confirm(slot, record.missing) {
                true => DriveOp::Accept { record: record.clone(), shards: data.shards_of(slot) },
                false => DriveOp::Fence { version: record.id(), ballot: record.ballot },
            });
        let (fate, highest) = match asked.outcome().await {
            TallyState::Held => {
                attempt.decided();
                if let Some(work) = work {
                    work.acked(asked.tally.holders(), self.drives.len());
                }
                if record.blobs.is_empty() && (record.version.is_delete_marker() || !record.version.is_live()) {
                    self.skipped.note_delete(record.bucket, record.key());
                }
                self.finish_in_background(asked, record, data, watch);
                return Ok(None);
            }
            TallyState::Denied { max } => (Box::pin(self.abort_denied(record, &mut asked)).await, max),
            TallyState::Unknown if asked.tally.is_outdated() => (self.resolve(record).await, record.ballot),
            // A drive objects, for example because of a guard. The caller reads the key again, which decides the attempt.
            TallyState::Unknown if asked.tally.is_broken() => return Err(asked.error()),
            TallyState::Unknown | TallyState::Open => (Err(asked.error()), record.ballot),
        };
        let fate = match fate {
            Ok(fate) => fate,
            Err(error) => {
                self.admission().note_failure(&error);
                // While a node is down, one drive that has seen a higher ballot is enough to miss the quorum.
                let retry_above = Some(asked.tally.max()).filter(|max| self.nodes.is_some() && *max > Ballot::ZERO);
                drop((asked, attempt));
                // If this fails too, the next reader of the attempt repeats it.
                let is_withdrawn = matches!(Box::pin(self.withdraw(record)).await, Ok(true));
                return retry_above.filter(|_| is_withdrawn).map(Some).ok_or(error);
            }
        };
        attempt.decided();
        match fate {
            AttemptFate::Committed => self.deliver_shards(record, data).await.map(|()| None),
            AttemptFate::Aborted | AttemptFate::Tombstoned | AttemptFate::Superseded => {
                watch.done(0);
                Ok(Some(highest))
            }
        }
    }

    /// Stores an attempt's inline shards on a write quorum. An attempt that was resolved as a reader would has reached
    /// some drives without them. Only the writer has these shards, so it must not acknowledge the write earlier.
    async fn deliver_shards(&self, record: &EncodedRecord, data: &BlobSet) -> Result<(), Error> {
        if data.shards.iter().all(Vec::is_empty) {
            return Ok(());
        }
        loop {
            let op = |slot| DriveOp::Insert { record: record.flagged(), shards: data.shards_of(slot) };
            let mut asked = self.ask_all(record.bucket, record.key(), op);
            match asked.outcome().await {
                TallyState::Held => return Ok(()),
                _ if self.failed_by_new_epoch(&asked) => {}
                _ => return Err(asked.error()),
            }
        }
    }

    /// Aborts a denied attempt on W drives before the next one begins, or it could still be committed (rule 12). If the
    /// abort fails, the attempt is resolved as a reader would resolve it.
    async fn abort_denied(&self, record: &Record, asked: &mut Fanout) -> Result<AttemptFate, Error> {
        // The drives usually agree, and with a few more denials the abort needs no mark (rule 37).
        let needs_more = |tally: &Tally| tally.denials() + tally.holders() < self.quorum.write();
        while self.nodes.is_some() && needs_more(&asked.tally) && asked.next().await.is_some() {}
        self.adopter().mark_before_abort(record, asked.tally.denials()).await?;
        match self.abort(record.bucket, record.key(), record.id(), record.ballot).await {
            Ok(()) => Ok(AttemptFate::Aborted),
            Err(_) => self.resolve(record).await,
        }
    }

    /// Aborts a write attempt. The abort is stored on a write quorum or, if there is none, on a read quorum (rules 6
    /// and 23).
    pub(crate) async fn abort(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
        ballot: Ballot,
    ) -> Result<(), Error> {
        loop {
            let mut asked = self.ask_all(bucket, key, |_| DriveOp::Abort { version, ballot });
            asked.refuse_held = true;
            match asked.outcome().await {
                TallyState::Held => {
                    self.background(1, asked.drain());
                    return Ok(());
                }
                _ if self.failed_by_new_epoch(&asked) => {}
                _ if asked.is_abort_refused => return Err(asked.error()),
                _ => return Box::pin(self.abort_on_read_quorum(bucket, key, version, ballot)).await,
            }
        }
    }

    /// Runs the Paxos prepare phase (rule 13): collects the promises of a read quorum, and resolves the key's state
    /// under them.
    async fn prepare(
        &self,
        draft: &RecordDraft<'_>,
        version: VersionId,
        floor: Ballot,
        epoch: u64,
        elsewhere: &Elsewhere,
    ) -> Result<Prepared, Error> {
        self.admission().check_writable()?;
        self.stager().wait_for_staging(draft.bucket, draft.key).await;
        let ballot = self.adopter().without_adoptions().await.map(|_none_running| self.clock.tick(floor))?;
        if !elsewhere.sets.is_empty() {
            return Box::pin(self.promise_everywhere(draft, (version, ballot), epoch, elsewhere)).await;
        }
        let mut prepared = self.promise(draft, (version, ballot), epoch, self.quorum.read()).await?;
        if let Prepared::Promised { records, .. } = &mut prepared {
            records.retain(|record| !record.version.is_stub());
        }
        Ok(prepared)
    }

    /// Collects the promises of `drives` voting drives for a ballot.
    pub(super) async fn promise(
        &self,
        draft: &RecordDraft<'_>,
        (version, ballot): (VersionId, Ballot),
        epoch: u64,
        drives: usize,
    ) -> Result<Prepared, Error> {
        let mut asked = self.ask_all_in(epoch, draft.bucket, draft.key, |_| DriveOp::Prepare { ballot, version });
        let (mut views, mut max) = (Vec::new(), Ballot::ZERO);
        while views.len() < drives {
            match asked.next().await {
                Some((slot, Some(reply))) => match reply.verdict {
                    DriveVerdict::State(view) if reply.voting && reply.epoch == epoch => views.push((slot, view)),
                    DriveVerdict::Stale { max: theirs } => max = max.max(theirs),
                    _ => {}
                },
                Some((_, None)) => {}
                None if max > Ballot::ZERO => return Ok(Prepared::Stale { max }),
                None if self.failed_by_new_epoch(&asked) => return Ok(Prepared::Stale { max: ballot }),
                None => return Err(asked.error()),
            }
        }
        let records = self.decide_promised(draft, views).await?;
        // A new version must sort above the versions on which its condition was tested.
        match records.iter().filter_map(|r| r.version.birth.as_ref()).map(|b| b.order.hlc).max() {
            Some(top) if top >= ballot => Ok(Prepared::Stale { max: top }),
            _ => Ok(Prepared::Promised { ballot, records }),
        }
    }

    /// Resolves the committed records from the views that came with the promises. For a key with many versions, the
    /// views have only the newest ones and the one being written. If that is not enough, the drives are asked for the
    /// rest, which no lower ballot has changed since.
    async fn decide_promised(
        &self,
        draft: &RecordDraft<'_>,
        views: Vec<(usize, KeyView)>,
    ) -> Result<Vec<Record>, Error> {
        let shown: BTreeSet<VersionId> = views.iter().flat_map(|(_, view)| view.versions()).collect();
        if views.iter().all(|(_, view)| view.rest.is_none() || view.versions() == shown) {
            let records =
                self.decide_views_for(KeyQuery::exact(ReadScope::All), draft.bucket, draft.key, views.clone()).await?;
            if views_cover_latest(&views, &records) {
                return Ok(records);
            }
        }
        let reads = views.iter().map(async |(slot, _)| {
            Ok::<_, RequestError>((*slot, self.drives[*slot].read_key(draft.bucket, draft.key).await?))
        });
        let views = try_join_all(reads).await.map_err(unavailable)?;
        self.decide_views_for(KeyQuery::exact(ReadScope::All), draft.bucket, draft.key, views).await
    }

    /// Completes a write after its acknowledgement: slow drives finish, and all drives get the `acked` flag. A drive
    /// that refused the record because of a concurrent write gets it by `Insert`, which needs no promise (rule 8).
    fn finish_in_background(&self, asked: Fanout, record: &EncodedRecord, data: &BlobSet, watch: WriteWatch) {
        let acks =
            self.ask_all(record.bucket, record.key(), |_| DriveOp::Ack { version: record.id(), ballot: record.ballot });
        let (drives, epoch, metrics, record) =
            (self.drives.clone(), self.epoch(), self.metrics.clone(), record.clone());
        // Only the shards of the drives that have not confirmed stay in memory, and only until those have answered.
        let data = data.only_for(asked.tally.lacking());
        let bytes: usize = data.shards.iter().flatten().map(|(_, shard)| shard.len()).sum();
        let pending = self.pending_flags.add(&record);
        self.background(bytes, async move {
            let delivering = async {
                let (tally, data) = (asked.drain_and_count().await, data);
                let inserted = insert_where_refused(&drives, epoch, &tally, &record, &data).await;
                (tally.lacking(), tally.lacking() & !inserted)
            };
            let ((at_first, lacking), acks) = futures::join!(delivering, acks.drain_and_count());
            let (lacking, unflagged) = (lacking | u64::from(record.missing), acks.lacking() & !at_first);
            pending.finish(unflagged);
            if lacking != 0 {
                metrics.committed_below_target();
            }
            watch.done(lacking | unflagged);
        });
    }

    /// Backs off before a write attempt, to let concurrent writers finish. The first attempt does not wait. Later ones
    /// wait longer, with jitter derived from the ballot.
    pub(crate) async fn pause(&self, attempt: u32, floor: Ballot) {
        if attempt > 0 {
            let longest = (1u64 << attempt.min(6)).min(PAUSE_MAX_MILLIS);
            let spread = floor.bits().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            self.clock.sleep(1 + (spread + u64::from(attempt)) % longest).await;
        }
    }

    /// Whether the operation failed only because a new drive joined the set (a new epoch began). This process can then
    /// restart the operation.
    pub(super) fn failed_by_new_epoch(&self, asked: &Fanout) -> bool {
        asked.tally.is_outdated() && asked.epoch < self.epoch()
    }

    /// Sends one request to every drive at the same time.
    pub(super) fn ask_all(&self, bucket: BucketId, key: &str, op: impl Fn(usize) -> DriveOp) -> Fanout {
        self.ask_all_in(self.epoch(), bucket, key, op)
    }

    /// Sends one request to every drive, for an operation that began in `epoch`.
    fn ask_all_in(&self, epoch: u64, bucket: BucketId, key: &str, op: impl Fn(usize) -> DriveOp) -> Fanout {
        self.ask_some(epoch, bucket, key, |_| true, op)
    }

    /// Sends a request to the drives that `is_asked` selects. The others are counted as not answering.
    pub(crate) fn ask_some(
        &self,
        epoch: u64,
        bucket: BucketId,
        key: &str,
        is_asked: impl Fn(usize) -> bool,
        op: impl Fn(usize) -> DriveOp,
    ) -> Fanout {
        self.skipped.touch(bucket, key);
        let mut tally = Tally::new(self.quorum, epoch);
        let calls = FuturesUnordered::new();
        let in_order = self.nodes.as_ref().map(|nodes| nodes.lock_sending(key));
        for drive in &self.drives {
            let slot = drive.slot();
            if !is_asked(slot) {
                tally.reply(slot, None);
                continue;
            }
            let request = DriveRequest { epoch, bucket, key: key.to_owned(), op: op(slot) };
            let (drive, writing) = (drive.clone(), self.activity.writing(bucket));
            let call: DriveCall = Box::pin(async move {
                let _writing = writing;
                (slot, drive.call(request).await)
            });
            calls.push(if in_order.is_some() { queue_now(call) } else { call });
        }
        Fanout { calls, epoch, tally, full: 0, refuse_held: false, is_abort_refused: false, why: None }
    }
}

/// Polls a call once, which queues its request.
fn queue_now(mut call: DriveCall) -> DriveCall {
    match tokio::task::unconstrained(&mut call).now_or_never() {
        Some(reply) => Box::pin(std::future::ready(reply)),
        None => call,
    }
}

/// Gives a decided record to the drives that refused its attempt. Returns those that took it, one bit per slot.
async fn insert_where_refused(
    drives: &[Arc<dyn Drive>],
    epoch: u64,
    tally: &Tally,
    record: &EncodedRecord,
    data: &BlobSet,
) -> u64 {
    let mut inserted = 0;
    for drive in drives.iter().filter(|d| tally.refused(d.slot())) {
        let op = DriveOp::Insert { record: record.flagged(), shards: data.shards_of(drive.slot()) };
        match drive.call(DriveRequest { epoch, bucket: record.bucket, key: record.key().to_owned(), op }).await {
            Ok(reply) => inserted |= u64::from(reply.verdict == DriveVerdict::Ok) << drive.slot(),
            Err(err) => {
                tracing::debug!(drive = drive.slot(), %err, "Cannot copy a committed record to a drive. Healing will copy it later.")
            }
        }
    }
    inserted
}

pub(super) enum Prepared {
    Promised { ballot: Ballot, records: Vec<Record> },
    Stale { max: Ballot },
}

type DriveCall = BoxFuture<'static, (usize, Result<DriveReply, RequestError>)>;

/// A request that is in flight to several drives.
pub(crate) struct Fanout {
    calls: FuturesUnordered<DriveCall>,
    epoch: u64,
    pub(crate) tally: Tally,
    /// The number of drives that refused the request because they were full.
    full: usize,
    /// Whether the request is an abort. The reply `Held { acked: true }` is then a violation of rule 6, and no success.
    refuse_held: bool,
    /// Whether a drive has refused the abort because the attempt is committed, which must never happen (rule 6).
    is_abort_refused: bool,
    why: Option<String>,
}

impl Fanout {
    /// Waits for the next reply and counts it. Returns `None` once all drives are done, and `(slot, None)` for a drive
    /// that failed to answer.
    pub(crate) async fn next(&mut self) -> Option<(usize, Option<DriveReply>)> {
        let (slot, answer) = self.calls.next().await?;
        let reply = match answer {
            Ok(reply) if self.refuse_held && matches!(reply.verdict, DriveVerdict::Held { acked: true }) => {
                tracing::error!(
                    drive = slot,
                    "A drive refused to abort a write that was already acknowledged. This indicates a bug; \
                     please report it."
                );
                self.is_abort_refused = true;
                self.why = Some(format!("drive {slot} refused to abort a write that was already acknowledged"));
                None
            }
            Ok(reply) => Some(reply),
            Err(err) => {
                self.full += usize::from(matches!(err, RequestError::Failed(drive::Error::Full { .. })));
                self.why = Some(err.to_string());
                None
            }
        };
        self.tally.reply(slot, reply.as_ref());
        Some((slot, reply))
    }

    /// Waits until the replies decide the write's outcome, or until it is clear that they cannot.
    pub(super) async fn outcome(&mut self) -> TallyState {
        while self.tally.progress() == TallyState::Open && self.next().await.is_some() {}
        self.tally.progress()
    }

    /// Waits for the replies of the remaining drives.
    pub(crate) async fn drain(self) {
        self.drain_and_count().await;
    }

    pub(super) async fn drain_and_count(mut self) -> Tally {
        while self.next().await.is_some() {}
        self.tally
    }

    /// Returns the error to report when the write did not reach a quorum, which leaves its outcome unknown.
    pub(crate) fn error(&self) -> Error {
        if self.full > 0 {
            return Error::Full;
        }
        let why = self.why.clone().unwrap_or_else(|| "no write quorum could be reached".into());
        Error::unavailable(format!("the write reached too few drives ({}): {why}", self.tally.holders()))
    }
}
