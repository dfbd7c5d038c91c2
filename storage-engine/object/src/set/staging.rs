//! Writes on nodes whose parity is less than the drives of two nodes (commit protocol rules 41 to 44). It chooses the erasure
//! code of new data, stages the data, and encodes it again if drives fail meanwhile. `quorum/staging.rs` explains why.
use super::ErasureSet;
use super::ballot::Fanout;
use super::blob::BlobSet;
use super::hedge::ask_every;
use super::misses::Lag;
use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::Space;
use storage_drive::interface::Drive;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::DriveOp;
use storage_model::quorum::staging::{AfterStaging, STAGED};
use storage_model::quorum::writer::TallyState;
use storage_model::record::{BucketId, EncodedRecord, Record};
use storage_model::version::Ballot;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// How long a writer waits for the remaining drives once a write quorum has staged its data.
const STRAGGLER_WAIT_MAX: Duration = Duration::from_secs(3);
/// How often a writer that waits for the remaining drives checks whether the watchdog has found them slow.
const STRAGGLER_CHECK: Duration = Duration::from_millis(50);
/// How long other requests wait for a writer that is staging. After that they may abort its attempt.
const WRITER_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long new data does not rely on a drive that has failed to stage. The watchdog notices a lasting fault in that time.
const SUSPECT_FOR: Duration = Duration::from_secs(5);
/// How often one write encodes its data again, because further drives have failed.
const RECODINGS_MAX: u32 = 3;

/// The attempts that a primary is staging, and the drives that have recently failed to take part.
#[derive(Default)]
pub(super) struct Staging {
    /// The attempts that are being staged, by ballot. Each token is cancelled when its staging ends.
    running: Mutex<BTreeMap<Ballot, (EncodedRecord, CancellationToken)>>,
    /// When each drive last failed to stage an attempt, by slot.
    failed_at: Mutex<BTreeMap<usize, Instant>>,
}

/// A guard that keeps an attempt in [`Staging::running`].
struct Running<'a>(&'a Staging, Ballot);

/// The result of staging an attempt. Unless it is `Safe`, the attempt can never be committed.
pub(super) enum Staged {
    /// Enough drives have their shard. `unsent` only has the inline shards of the others.
    Safe { unsent: BlobSet },
    /// An attempt with a ballot above `max` may succeed.
    Refused { max: Ballot },
    /// The data needs more parity, because the drives in the bitmask `lacking` do not have their shard.
    Short { lacking: u64 },
}

/// The data of a write after it was encoded again.
pub(super) struct Recoded {
    pub(super) data: BlobSet,
    times: u32,
}

impl Staging {
    fn begin(&self, record: &EncodedRecord) -> Running<'_> {
        self.running.lock().insert(record.ballot, (record.clone(), CancellationToken::new()));
        Running(self, record.ballot)
    }

    /// Returns the tokens of the attempts that are being staged for this key.
    fn running_for(&self, bucket: BucketId, key: &str) -> Vec<CancellationToken> {
        let running = self.running.lock();
        let of_key = running.values().filter(|(record, _)| record.bucket == bucket && record.key() == key);
        of_key.map(|(_, end)| end.clone()).collect()
    }

    fn can_rely_on(&self, drive: &dyn Drive) -> bool {
        let is_suspect = self.failed_at.lock().get(&drive.slot()).is_some_and(|at| at.elapsed() < SUSPECT_FOR);
        !is_suspect && drive.takes_writes() && !drive.is_avoided() && !Space::from(drive.space()).is_full()
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some((_, end)) = self.0.running.lock().remove(&self.1) {
            end.cancel();
        }
    }
}

/// The service that keeps new data safe on nodes with low parity. Its state is [`Staging`].
#[derive(Clone, Copy)]
pub(crate) struct Stager<'s> {
    pub(super) set: &'s ErasureSet,
}

impl<'s> Stager<'s> {
    fn staging(self) -> Option<&'s Staging> {
        self.set.nodes.as_ref().filter(|_| self.set.quorum.adapts_code()).map(|nodes| &nodes.staging)
    }

    /// Returns the bits of [`Record::missing`] that stand for drives, which leaves out [`STAGED`].
    pub(super) fn slots_in(self, missing: u32) -> u32 {
        if self.set.quorum.adapts_code() { missing & !STAGED } else { missing }
    }

    /// Returns the number of data shards for a blob that is written now (rule 41).
    pub(super) fn data_shards_now(self) -> usize {
        let Some(staging) = self.staging() else { return self.set.quorum.k };
        self.set
            .quorum
            .data_shards_for(self.set.drives.iter().filter(|drive| staging.can_rely_on(drive.as_ref())).count())
    }

    /// Returns how many drives must stage the data, or `None` if it needs no staging.
    pub(super) fn drives_to_stage(self, data: &BlobSet) -> Option<usize> {
        self.set
            .quorum
            .drives_to_stage(&data.blobs)
            .filter(|_| data.fresh.is_some() && !planted::has(Planted::NothingStaged))
    }

    /// Waits for the writers that are staging data for this key, because a fence or a promise would make them start again.
    pub(super) async fn wait_for_staging(self, bucket: BucketId, key: &str) {
        let Some(staging) = self.staging() else { return };
        let deadline = Instant::now() + WRITER_WAIT_MAX;
        for end in staging.running_for(bucket, key) {
            _ = timeout_at(deadline, end.cancelled()).await;
        }
    }

    /// Stores an attempt's shards on `needed` drives, or else aborts the attempt (rule 42).
    pub(super) async fn stage(
        self,
        record: &EncodedRecord,
        data: &BlobSet,
        needed: usize,
        epoch: u64,
    ) -> Result<Staged, Error> {
        self.set.admission().check_writable()?;
        self.set.admission().check_space(record)?;
        let offline = self.set.drives.iter().filter(|drive| !drive.takes_writes());
        let lacking = offline.fold(u64::from(record.missing), |slots, drive| slots | 1 << drive.slot());
        if lacking.count_ones() as usize + needed > self.set.quorum.n {
            return Ok(Staged::Short { lacking });
        }
        let watch = self.set.misses.watch();
        let _running = self.staging().map(|staging| staging.begin(record));
        let flag = if planted::has(Planted::StagedVotes) { 0 } else { STAGED };
        let staged = EncodedRecord::from(Record { missing: record.missing | flag, ..(**record).clone() });
        let op = |slot| DriveOp::Accept { record: staged.clone(), shards: data.shards_of(slot) };
        let mut asked = self.set.ask_some(epoch, record.bucket, record.key(), |slot| lacking & (1 << slot) == 0, op);
        if asked.outcome().await == TallyState::Held {
            self.wait_for_stragglers(&mut asked, needed).await;
        }
        let lacking = asked.tally.lacking();
        let max = asked.tally.max();
        let unsent = data.only_for(lacking);
        let unsent_bytes = unsent.shards.iter().flatten().map(|(_, shard)| shard.len()).sum();
        // A drive that has restarted before it got the staged record has deleted its shard file.
        let has_same_files = self.set.missing_shards(data).is_ok_and(|missing| missing == record.missing);
        let result = match AfterStaging::of(&asked.tally, self.set.quorum, needed) {
            _ if self.set.failed_by_new_epoch(&asked) || !has_same_files => Ok(Staged::Refused { max }),
            AfterStaging::Accept => Ok(Staged::Safe { unsent }),
            AfterStaging::Retry => Ok(Staged::Refused { max }),
            AfterStaging::Recode => Ok(Staged::Short { lacking }),
            AfterStaging::Fail => Err(asked.error()),
        };
        if asked.tally.unanswered() != 0 {
            self.set.background(unsent_bytes, asked.drain());
        }

        if let Err(error) = &result {
            self.set.admission().note_failure(error);
        }
        if !matches!(result, Ok(Staged::Safe { .. })) {
            // No drive has voted for the attempt, so the abort needs neither denials nor a mark.
            self.set.abort(record.bucket, record.key(), record.id(), record.ballot).await?;
        }
        watch.done(0);
        result
    }

    /// Counts replies until `needed` drives have succeeded, or the others are not worth waiting for.
    async fn wait_for_stragglers(self, asked: &mut Fanout, needed: usize) {
        let begun = Instant::now();
        while asked.tally.holders() < needed && begun.elapsed() < STRAGGLER_WAIT_MAX {
            let unanswered = asked.tally.unanswered();
            let is_awaited = |drive: &Arc<dyn Drive>| unanswered & (1 << drive.slot()) != 0 && !drive.is_avoided();
            match timeout(STRAGGLER_CHECK, asked.next()).await {
                Ok(Some(_)) => {}
                Err(_) if self.set.drives.iter().any(is_awaited) => {}
                Ok(None) | Err(_) => return,
            }
        }
    }

    /// Encodes a write's data again, so that it is safe without the drives in the bitmask `lacking`.
    pub(super) async fn recode(
        self,
        original: &BlobSet,
        last: Option<&Recoded>,
        lacking: u64,
    ) -> Result<Box<Recoded>, Error> {
        let failed = || Error::Unavailable("too many drives failed during the upload; retry the request".into());
        let (data, times) = last.map_or((original, 0), |last| (&last.data, last.times));
        let staging = self.staging().filter(|_| times < RECODINGS_MAX).ok_or_else(failed)?;
        let slots = (0..self.set.quorum.n).filter(|slot| lacking & (1 << slot) != 0);
        staging.failed_at.lock().extend(slots.map(|slot| (slot, Instant::now())));
        match self.set.blobs().copy_blobs(self.set, data).await {
            Ok(data) => Ok(Box::new(Recoded { data, times: times + 1 })),
            // Nothing that was acknowledged is damaged: drives have restarted, and deleted the new files.
            Err(Error::Corrupt(_)) => Err(failed()),
            Err(error) => Err(error),
        }
    }

    /// Whether a drive must keep its shard of a blob that a record in `bucket` has stopped referencing (rule 44). The drive may
    /// have missed the version that has taken over the parts of an upload, and a write quorum of shards is not enough for that.
    /// A drive that is behind may also have missed a kept record or another version that shares the blob.
    pub(crate) async fn is_needed_elsewhere(self, drive: &dyn Drive, bucket: BucketId, blob: Uuid) -> bool {
        let is_part = self.set.quorum.adapts_code() && bucket == BucketId::SYSTEM;
        // On three nodes, an attempt that shares the blob can be adopted although only one node has it (rule 55).
        let is_in_sync = |slot| self.set.misses.lag(slot).lag == Lag::None;
        let may_have_hidden_attempt = self.set.quorum.is_on_three_nodes()
            && !(0..self.set.quorum.n).all(is_in_sync)
            && !planted::has(Planted::HiddenSharersIgnored);
        let may_be_shared = is_part || may_have_hidden_attempt || !is_in_sync(drive.slot());
        if !may_be_shared || planted::has(Planted::SharedShardsFreed) {
            return false;
        }
        let needed = if may_have_hidden_attempt {
            // A drive that is being rebuilt has lost any hidden attempt that it had.
            let is_rebuilt = |drive: &&Arc<dyn Drive>| drive.takes_writes() && drive.incarnation().is_none();
            let hiding_nothing =
                self.set.drives.iter().filter(is_rebuilt).count() + self.set.offline_since_before(blob);
            self.set.quorum.wide_read().saturating_sub(hiding_nothing).max(self.set.quorum.write())
        } else {
            self.set.quorum.write()
        };
        if may_have_hidden_attempt && self.set.voters_online() < needed {
            return true;
        }

        if matches!(drive.needs_blob(blob).await, Ok(true)) {
            return false; // The drive keeps it by itself.
        }
        let ask = move |drive: Arc<dyn Drive>| async move { (drive.slot(), drive.needs_blob(blob).await) };
        let answers = ask_every(&self.set.drives, needed, ask).all().await;
        answers.iter().filter(|(_, needs)| matches!(needs, Ok(false))).count() < needed
    }
}
