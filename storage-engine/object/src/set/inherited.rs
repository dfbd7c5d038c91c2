//! Decides the write attempts of earlier primaries, even while a node is down (commit protocol rules 37, 38, 51 and 52).
//! `quorum/inherited.rs` and `quorum/absence.rs` explain why that is safe.
use super::ErasureSet;
use super::blob::BlobSet;
use super::resolve::{Extent, view_of};
use crate::Error;
use futures::future::{BoxFuture, join_all};
use std::time::Duration;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::absence::{absence_mark_beside, adoption_mark, is_marked_absent};
use storage_model::quorum::inherited::rivals;
use storage_model::quorum::participant::{DriveOp, DriveVerdict, KeyView};
use storage_model::quorum::reader::{AttemptFate, AttemptResolver};
use storage_model::quorum::withdrawal::MARK;
use storage_model::quorum::writer::TallyState;
use storage_model::record::{EncodedRecord, Record};
use storage_model::version::Ballot;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::timeout;

/// How long a request waits for adoptions, and an adoption for those requests.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long an adoption waits for each further promise once it has a write quorum of them.
const PROMISE_GRACE: Duration = Duration::from_millis(100);
/// How often an adoption starts again, with a higher ballot or after deciding a rival.
const ROUNDS_MAX: usize = 16;

/// The result of one round of adopting an earlier primary's write attempt.
enum Adoption {
    Decided(AttemptFate),
    /// This conditional write has to be decided first.
    After(EncodedRecord),
    /// Some drive has promised a higher ballot.
    Stale(Ballot),
}

fn adoption_busy_error() -> Error {
    Error::Unavailable("the writes that a takeover interrupted are still being decided".into())
}

/// The service that commits or aborts the attempts that earlier primaries have left undecided.
#[derive(Clone, Copy)]
pub(crate) struct Adopter<'s> {
    pub(super) set: &'s ErasureSet,
}

/// The number of adoptions that have begun. The lock is held exclusively during an adoption, and shared by whoever relies on a
/// drive's promise (rule 38).
#[derive(Default)]
pub(super) struct Adoptions(RwLock<u64>);

impl<'s> Adopter<'s> {
    /// Whether an attempt may come from an earlier process or an earlier primary.
    pub(super) fn is_from_earlier(self, ballot: Ballot) -> bool {
        ballot <= self.set.started_at || self.set.clock.is_of_other_term(ballot)
    }

    /// Waits until no adoption is running, and keeps the next one from starting. The guard has the number of adoptions so far.
    pub(super) async fn without_adoptions(self) -> Result<Option<RwLockReadGuard<'s, u64>>, Error> {
        let Some(nodes) = &self.set.nodes else { return Ok(None) };
        timeout(LOCK_WAIT_MAX, nodes.adoptions.0.read()).await.map(Some).map_err(|_| adoption_busy_error())
    }

    /// Stores the mark of an attempt that is about to be aborted, unless `denials` rule out its adoption anyway (rule 37).
    pub(super) async fn mark_before_abort(self, record: &Record, denials: usize) -> Result<(), Error> {
        if self.set.nodes.is_none() || denials >= self.set.quorum.wide_read() || planted::has(Planted::AbortWithoutMark)
        {
            return Ok(());
        }
        self.set.abort_on_read_quorum(record.bucket, record.key(), MARK, record.ballot).await
    }

    /// Commits an attempt of an earlier primary, or aborts it if a conditional write proves that it was not committed.
    pub(super) fn adopt_inherited(self, record: &'s Record) -> BoxFuture<'s, Result<AttemptFate, Error>> {
        Box::pin(async move {
            let mut floor = record.ballot;
            let mut gone = Vec::new();
            for _ in 0..ROUNDS_MAX {
                match self.try_adoption(record, floor, &gone).await? {
                    Adoption::Decided(fate) => return Ok(fate),
                    Adoption::Stale(max) => floor = max,
                    Adoption::After(rival) => {
                        if let AttemptFate::Tombstoned | AttemptFate::Superseded = self.set.resolve(&rival).await? {
                            gone.push(rival.ballot);
                        }
                    }
                }
            }
            Err(adoption_busy_error())
        })
    }

    /// Runs one round of adopting an attempt. `gone` has the ballots of the rival conditional writes that were deleted
    /// before anybody flagged them, and so prove nothing.
    async fn try_adoption(self, record: &Record, floor: Ballot, gone: &[Ballot]) -> Result<Adoption, Error> {
        let nodes =
            self.set.nodes.as_ref().filter(|_| !planted::has(Planted::NeverAdopted)).ok_or_else(adoption_busy_error)?;
        let mut adoptions =
            timeout(LOCK_WAIT_MAX, nodes.adoptions.0.write()).await.map_err(|_| adoption_busy_error())?;
        *adoptions += 1;
        // After these promises, a conditional write that has missed the attempt is either visible or can never commit.
        let ballot = self.set.clock.tick(floor);
        let epoch = self.set.epoch();
        let mut asked =
            self.set.ask_all(record.bucket, record.key(), |_| DriveOp::Prepare { ballot, version: record.id() });
        let mut reads = Vec::new();
        let patience = |promises| if promises < self.set.quorum.write() { LOCK_WAIT_MAX } else { PROMISE_GRACE };
        while let Ok(Some((slot, reply))) = timeout(patience(reads.len()), asked.next()).await {
            if reply.is_some_and(|reply| reply.voting && matches!(reply.verdict, DriveVerdict::State(_))) {
                reads.push(view_of(self.set.drives[slot].clone(), record.bucket, record.key(), Extent::All));
            }
        }
        if asked.tally.denials() > 0 {
            return Ok(Adoption::Stale(asked.tally.max()));
        }
        let mut resolver = AttemptResolver::new(self.set.quorum, epoch, record);
        let mut views = Vec::<KeyView>::new();
        let mut read = 0;
        for (slot, view) in join_all(reads).await {
            let Ok(view) = view else { continue };
            resolver.view(slot, &view);
            read |= 1 << slot;
            views.push(view);
        }
        if let Some(fate) = resolver.fate() {
            return self.set.conclude(record, fate).await.map(Adoption::Decided);
        }
        if !resolver.needs_adoption(read) {
            return Err(adoption_busy_error());
        }
        let rivals = rivals(record, &views);
        if rivals.iter().any(|rival| rival.acked) || is_marked_absent(record, &views) {
            return self.set.conclude(record, AttemptFate::Aborted).await.map(Adoption::Decided);
        }
        if let Some(rival) = rivals.iter().find(|rival| !gone.contains(&rival.ballot)) {
            return Ok(Adoption::After((*rival).clone()));
        }
        if self.set.quorum.is_on_three_nodes() && !planted::has(Planted::AdoptionWithoutMarks) {
            self.mark_adoption(record, ballot, &views).await?;
        }
        // The attempt may replace an acknowledged null version, so it should be as safe as that one before it is committed.
        let mut decided = self.set.without_shards(record, &resolver);
        let mut data = BlobSet { shards: vec![Vec::new(); self.set.quorum.n], ..BlobSet::default() };
        for (slot, held) in data.shards.iter_mut().enumerate() {
            if read & u64::from(decided.missing) & (1 << slot) != 0
                && let Some(shards) = self.set.shard_repair().rebuild_inline(&decided, slot).await
            {
                *held = shards;
            }
        }
        let rebuilt = (0..self.set.quorum.n).filter(|slot| !data.shards[*slot].is_empty());
        decided.to_mut().missing &= !rebuilt.fold(0, |slots, slot| slots | 1 << slot);
        // A drive that was not read may have the attempt's mark.
        self.set.commit_by_insert(record, decided, resolver.holders(), read, &data).await.map(Adoption::Decided)
    }

    /// Keeps a rival on the node that is down from being adopted later (rule 52). W drives have promised `ballot`, and have
    /// returned `views`.
    async fn mark_adoption(self, record: &Record, ballot: Ballot, views: &[KeyView]) -> Result<(), Error> {
        // In this order, because the absence mark alone would cover the attempt itself.
        let marks = [(adoption_mark(record), ballot), (absence_mark_beside(record, views), ballot.before())];
        for (version, ballot) in marks {
            let mut asked = self.set.ask_all(record.bucket, record.key(), |_| DriveOp::Abort { version, ballot });
            if asked.outcome().await != TallyState::Held {
                return Err(asked.error());
            }
            self.set.background(1, asked.drain());
        }
        Ok(())
    }
}
