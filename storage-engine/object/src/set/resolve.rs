//! Quorum reads of a key, with read repair: undecided writes are committed or aborted before a result is returned
//! (commit protocol rules 18 to 24).
//!
//! Every operation that reads a key uses this file, which drives the state machines in `quorum/reader.rs`. If too few
//! drives answer, the result is an error and never "not found". A write that cannot be decided only fails the reads
//! that depend on it, and no listing for a client (`quorum/doubt.rs`).
//!
//! For a key with many versions, the drives first return only the newest version and the requested one. All versions
//! are read if the newest turns out to be aborted or deleted.
use super::ErasureSet;
use super::blob::BlobSet;
use super::hedge::ask_every;
pub(crate) use super::hedge::ask_some;
use crate::Error;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_drive::interface::{Drive, RequestError};
use storage_model::quorum::absence::is_marked_absent;
use storage_model::quorum::doubt::InDoubt;
use storage_model::quorum::participant::{DriveOp, KeyView};
use storage_model::quorum::reader::{
    AttemptFate, AttemptResolver, Challenge, KeyReader, LossVerdict, ReadScope, ReadStep, agreed,
};
use storage_model::quorum::withdrawal::MARK;
use storage_model::quorum::writer::TallyState;
use storage_model::record::{BucketId, EncodedRecord, Record};
use storage_model::version::{Version, VersionId};
use storage_protocol::error::unavailable;

/// The most rounds of one read. It starts again whenever new tag, lock or delete changes need a read repair.
const ROUNDS_MAX: usize = 32;

/// How long a reader waits for a recent undecided write attempt before forcing a decision. The writer is probably about
/// to finish, and would have to start again if the drives refused its attempt.
const WRITER_TIMEOUT_MILLIS: u64 = 100;

/// Which versions of a key a read resolves, and what it does if one of them is in doubt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyQuery {
    pub(crate) scope: ReadScope,
    pub(crate) in_doubt: InDoubt,
}

impl KeyQuery {
    /// A read that fails rather than presume anything.
    pub(crate) fn exact(scope: ReadScope) -> Self {
        KeyQuery { scope, in_doubt: InDoubt::Fail }
    }
}

/// Returns the newest version that is visible in S3, which may be a delete marker.
pub(crate) fn newest<R: Deref<Target = Record>>(records: impl IntoIterator<Item = R>) -> Option<R> {
    records.into_iter().find(|r| r.version.is_live())
}

/// Whether the drives' partial views of a key are enough to determine its latest version. They are if no omitted
/// version can be newer than the newest visible version in `decided`.
pub(super) fn views_cover_latest(views: &[(usize, KeyView)], decided: &[Record]) -> bool {
    let order = newest(decided).and_then(|r| r.version.birth.as_ref()).map(|birth| &birth.order);
    views.iter().all(|(_, view)| view.covers(order))
}

/// Returns the IDs of all versions that appear in any of the views.
fn versions_in(views: &[(usize, KeyView)]) -> BTreeSet<VersionId> {
    views.iter().flat_map(|(_, view)| view.versions()).collect()
}

impl ErasureSet {
    /// Reads all committed records of a key from a read quorum, newest first. The result includes tombstones, and
    /// versions for which only tag, Object Lock or delete changes have arrived so far.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: fewer than R drives answered, or an attempt cannot be decided now.
    pub(crate) async fn read_key(&self, bucket: BucketId, key: &str) -> Result<Vec<Record>, Error> {
        let records = self.read_for(KeyQuery::exact(ReadScope::All), bucket, key).await?;
        Ok(records.into_iter().map(EncodedRecord::into_record).collect())
    }

    /// Reads the newest version that is visible in S3, which may be a delete marker. Older attempts that cannot be decided do
    /// not matter.
    pub(crate) async fn read_latest_with_doubt_policy(
        &self,
        bucket: BucketId,
        key: &str,
        in_doubt: InDoubt,
    ) -> Result<Option<EncodedRecord>, Error> {
        Ok(newest(self.read_for(KeyQuery { scope: ReadScope::Latest, in_doubt }, bucket, key).await?))
    }

    /// Reads one version for background work, which does not count as a client's request.
    pub(crate) async fn read_stored_version(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
    ) -> Result<Option<Record>, Error> {
        let views = self.views(bucket, key, self.quorum.read(), &Extent::Newest(vec![id])).await?;
        let records = self.decide_first_views(KeyQuery::exact(ReadScope::Version(id)), bucket, key, views).await?;
        Ok(records.into_iter().find(|record| record.id() == id))
    }

    /// Reads one version from all drives that answer, instead of only a read quorum. This also commits or aborts any
    /// undecided write of that version on the drives in `slots`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if too few drives answer, a drive in `slots` does not answer, or a write of the version
    /// cannot be decided now.
    pub(crate) async fn read_covering(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
        slots: &[usize],
    ) -> Result<Option<Record>, Error> {
        let reads = self.drives.iter().map(|d| view_of(d.clone(), bucket, key, Extent::Newest(vec![id])));
        let answers = futures::future::join_all(reads).await;
        let mut views = Vec::with_capacity(answers.len());
        for (slot, answer) in answers {
            match answer {
                Ok(view) => views.push((slot, view)),
                Err(err) if slots.contains(&slot) => return Err(unavailable(err)),
                Err(_) => {}
            }
        }
        self.spread_aborts(bucket, key, id, &views).await;
        let records = self.decide_views_for(KeyQuery::exact(ReadScope::Version(id)), bucket, key, views).await?;
        Ok(records.into_iter().find(|record| record.id() == id))
    }

    /// Sends the aborts of a version to the drives that missed them and still hold the attempt. After a withdrawal, those
    /// drives can be a whole read quorum.
    async fn spread_aborts(&self, bucket: BucketId, key: &str, version: VersionId, views: &[(usize, KeyView)]) {
        let aborts = views.iter().flat_map(|(_, view)| &view.aborts).filter(|(id, _)| *id == version);
        for &(_, ballot) in aborts.collect::<BTreeSet<_>>() {
            let holds = |view: &KeyView| view.held(version, ballot).is_some_and(|record| !record.acked);
            let is_holder = |slot| views.iter().any(|(of, view)| *of == slot && holds(view));
            let asked = self.ask_some(self.epoch(), bucket, key, is_holder, |_| DriveOp::Abort { version, ballot });
            asked.drain().await;
        }
    }

    pub(crate) async fn read_for(
        &self,
        query: KeyQuery,
        bucket: BucketId,
        key: &str,
    ) -> Result<Vec<EncodedRecord>, Error> {
        // Reads of system objects do not count, because the store also makes them without any client.
        self.requests.fetch_add(u64::from(bucket != BucketId::SYSTEM), Ordering::Relaxed);
        let extent = match query.scope {
            ReadScope::All => Extent::All,
            ReadScope::Latest => Extent::Newest(Vec::new()),
            ReadScope::Version(id) => Extent::Newest(vec![id]),
        };
        let mut views = self.views(bucket, key, self.quorum.read(), &extent).await?;
        views.iter_mut().for_each(|(_, view)| self.pending_flags.set_in(view));
        let is_whole = views.iter().all(|(_, view)| view.rest.is_none());
        if let Some(records) = agreed(views.iter().map(|(_, view)| view)).filter(|_| is_whole) {
            return Ok(records.to_vec());
        }
        let records = Box::pin(self.decide_first_views(query, bucket, key, views)).await?;
        Ok(records.into_iter().map(EncodedRecord::from).collect())
    }

    async fn decide_first_views(
        &self,
        query: KeyQuery,
        bucket: BucketId,
        key: &str,
        mut views: Vec<(usize, KeyView)>,
    ) -> Result<Vec<Record>, Error> {
        let shown = versions_in(&views);
        if views.iter().any(|(_, view)| view.rest.is_some() && view.versions() != shown) {
            // The drives disagree about the newest version, so each is asked about the versions that the others have
            // returned.
            views = self.views(bucket, key, self.quorum.read(), &Extent::Newest(shown.into_iter().collect())).await?;
        }
        self.decide_newest(query, bucket, key, views).await
    }

    /// Resolves the committed records of a key from the drives' views, which may omit older versions. If an omitted
    /// version could be the latest, it reads all versions from the drives.
    pub(super) async fn decide_newest(
        &self,
        query: KeyQuery,
        bucket: BucketId,
        key: &str,
        views: Vec<(usize, KeyView)>,
    ) -> Result<Vec<Record>, Error> {
        let partial: Vec<_> = views.iter().filter(|(_, view)| view.rest.is_some()).cloned().collect();
        let records = self.decide_views_for(query, bucket, key, views).await?;
        if views_cover_latest(&partial, &records) {
            return Ok(records);
        }
        let views = self.views(bucket, key, self.quorum.read(), &Extent::All).await?;
        self.decide_views_for(query, bucket, key, views).await
    }

    /// Resolves the committed records of a key from a read quorum of views, one per drive. Only the requested versions
    /// are resolved.
    ///
    /// # Errors
    /// As [`ErasureSet::read_key`].
    pub(super) async fn decide_views_for(
        &self,
        query: KeyQuery,
        bucket: BucketId,
        key: &str,
        views: Vec<(usize, KeyView)>,
    ) -> Result<Vec<Record>, Error> {
        let read = self.quorum.read();
        if views.len() < read {
            return Err(Error::unavailable(format!("too few drives answered ({} of the {read} needed)", views.len())));
        }
        // For a key with many versions, later requests only ask for the versions that are being resolved.
        let extent = match views.iter().any(|(_, view)| view.rest.is_some()) {
            true => Extent::Newest(versions_in(&views).into_iter().collect()),
            false => Extent::All,
        };
        let mut views: Vec<KeyView> = views.into_iter().map(|(_, view)| view).collect();
        views.iter_mut().for_each(|view| self.pending_flags.set_in(view));
        let mut reader = KeyReader::new(query.scope, views);
        // With all drives voting, a failure is temporary, and the client gets an exact result if it retries.
        let in_doubt = || if self.admission().lacks_voters() { query.in_doubt } else { InDoubt::Fail };
        // The components that could not be written to a write quorum, and why.
        let mut unconfirmed: Vec<(Version, Error)> = Vec::new();
        let mut rounds = 0;
        while rounds < ROUNDS_MAX {
            match reader.step() {
                ReadStep::Done(records) => {
                    let blocks = |version: &Version| in_doubt().is_blocked_by(version, query.scope, &records);
                    let blocker = unconfirmed.into_iter().find(|(version, _)| blocks(version));
                    return blocker.map_or(Ok(records), |(_, error)| Err(error));
                }
                ReadStep::Forward(versions) => {
                    rounds += 1;
                    for version in &versions {
                        match Box::pin(self.join_components(bucket, version.clone(), |_| 0)).await {
                            Err(error) if !reader.is_settled(version) => unconfirmed.push((version.clone(), error)),
                            // A write quorum has the components, now or from before.
                            Ok(()) | Err(_) => {}
                        }
                    }
                    reader.add(self.fresh_views(bucket, key, &extent).await?);
                    reader.forwarded(versions);
                }
                ReadStep::Resolve(record) => match self.resolve(&record).await {
                    Ok(AttemptFate::Tombstoned | AttemptFate::Superseded) => {
                        rounds += 1;
                        reader.add(self.all_views(bucket, key, &extent).await?);
                    }
                    // The drives that denied it may have deleted it below a newer null version (rule 17), which only
                    // fresh replies show. Without them an overwritten null version would read as absent.
                    Ok(AttemptFate::Aborted) if record.id().is_null() => {
                        rounds += 1;
                        reader.add(self.all_views(bucket, key, &extent).await?);
                        reader.decided((record.id(), record.ballot), AttemptFate::Aborted);
                    }
                    Ok(fate) => reader.decided((record.id(), record.ballot), fate),
                    Err(error) => {
                        let presumed = in_doubt().presumed_fate(&record, reader.is_rewrite(&record)).ok_or(error)?;
                        let is_withdrawn = self.outcomes.lock().is_withdrawn(record.ballot);
                        let fate = if is_withdrawn { AttemptFate::Aborted } else { presumed };
                        reader.decided((record.id(), record.ballot), fate);
                    }
                },
            }
        }
        Err(Error::Unavailable("the key is being modified concurrently; retry the request".into()))
    }

    async fn fresh_views(&self, bucket: BucketId, key: &str, extent: &Extent) -> Result<Vec<KeyView>, Error> {
        let views = self.views(bucket, key, self.quorum.read(), extent).await?;
        Ok(views.into_iter().map(|(_, view)| view).collect())
    }

    /// Returns the views of all drives that answer, because a purge that did not reach W drives may be on any of them.
    async fn all_views(&self, bucket: BucketId, key: &str, extent: &Extent) -> Result<Vec<KeyView>, Error> {
        let answers =
            ask_every(&self.drives, self.quorum.write(), |d| view_of(d, bucket, key, extent.clone())).all().await;
        let views: Vec<KeyView> = answers.into_iter().filter_map(|(_, view)| view.ok()).collect();
        let read = self.quorum.read();
        if views.len() < read {
            Err(Error::unavailable(format!("too few drives answered ({} of the {read} needed)", views.len())))
        } else {
            Ok(views)
        }
    }

    /// Reads a key from `wanted` drives, falling back to another drive for each one that fails.
    pub(super) async fn views(
        &self,
        bucket: BucketId,
        key: &str,
        wanted: usize,
        extent: &Extent,
    ) -> Result<Vec<(usize, KeyView)>, Error> {
        self.ask_to_read(bucket, self.drives_from(key), wanted, |drive| view_of(drive, bucket, key, extent.clone()))
            .await
    }

    /// Commits or aborts one undecided write attempt, whoever started it (rules 22, 23 and 32).
    ///
    /// # Errors
    /// [`Error::Unavailable`]: too few drives to know.
    pub(crate) async fn resolve(&self, record: &Record) -> Result<AttemptFate, Error> {
        let fate = Box::pin(self.resolve_or_withdraw(record)).await;
        if matches!(fate, Err(Error::Unavailable(_))) {
            self.metrics.attempt_unresolved();
        }
        fate
    }

    async fn resolve_or_withdraw(&self, record: &Record) -> Result<AttemptFate, Error> {
        match self.resolve_by_votes(record).await {
            Err(error) => self.withdraw(record).await?.then_some(AttemptFate::Aborted).ok_or(error),
            decided => decided,
        }
    }

    async fn resolve_by_votes(&self, record: &Record) -> Result<AttemptFate, Error> {
        if record.is_staged() {
            self.stager().wait_for_staging(record.bucket, record.key()).await;
        }
        let mut resolver = AttemptResolver::new(self.quorum, self.epoch(), record);
        let mut pause = 1;
        loop {
            if self.outcomes.lock().is_withdrawn(record.ballot) {
                return Err(withdrawn_error());
            }
            let answered = self.count_holders(&mut resolver, record).await;
            if self.nodes.as_ref().is_some_and(|nodes| nodes.is_read_only) {
                // Only the primary knows whether it is withdrawing the attempt (rule 40).
                let why = "a write to this key is undecided, and this node has no primary to decide it";
                return resolver.recorded_fate().ok_or_else(|| Error::Unavailable(why.into()));
            }
            if let Some(fate) = resolver.fate() {
                return self.conclude(record, fate).await;
            }
            if self.nodes.is_some() && self.adopter().is_from_earlier(record.ballot) {
                if resolver.needs_adoption(answered) {
                    return self.adopter().adopt_inherited(record).await;
                }
                let _promises_hold = self.adopter().without_adoptions().await?;
                return self.force_decision(resolver, record, answered).await;
            }
            if self.clock.now_millis().saturating_sub(record.ballot.millis()) > WRITER_TIMEOUT_MILLIS
                || pause > WRITER_TIMEOUT_MILLIS
            {
                return self.force_decision(resolver, record, answered).await;
            }
            self.clock.sleep(pause).await;
            pause *= 2;
        }
    }

    /// Counts which drives hold the attempt, without fencing it. Returns a bitmask of those that answered.
    async fn count_holders(&self, resolver: &mut AttemptResolver, record: &Record) -> u64 {
        let extent = Extent::Newest(vec![record.id(), MARK]);
        let read = |drive| view_of(drive, record.bucket, record.key(), extent.clone());
        let mut asked = ask_every(&self.drives, self.quorum.write(), read);
        let mut answered = 0;
        while let Some((slot, answer)) = asked.next().await {
            let Ok(view) = answer else { continue };
            answered |= 1 << slot;
            if resolver.view(slot, &view).is_some() {
                break;
            }
        }
        answered
    }

    /// Counts the drives outside the bitmask `counted`, and waits even for slow ones. Returns a bitmask of those that answered.
    async fn count_remaining(&self, resolver: &mut AttemptResolver, record: &Record, counted: u64) -> u64 {
        let extent = Extent::Newest(vec![record.id(), MARK]);
        let remaining = self.drives.iter().filter(|drive| counted & (1 << drive.slot()) == 0);
        let reads: Vec<_> =
            remaining.map(|d| view_of(d.clone(), record.bucket, record.key(), extent.clone())).collect();
        let mut answered = 0;
        for (slot, answer) in futures::future::join_all(reads).await {
            let Ok(view) = answer else { continue };
            answered |= 1 << slot;
            resolver.view(slot, &view);
        }
        answered
    }

    /// Asks the drives that do not hold the attempt to store it or to refuse it permanently. `answered` is a bitmask of
    /// the drives whose state `resolver` has counted.
    async fn force_decision(
        &self,
        mut resolver: AttemptResolver,
        record: &Record,
        answered: u64,
    ) -> Result<AttemptFate, Error> {
        // Without a write quorum, more holders cannot commit it, and would only keep it from being aborted.
        let can_commit = self.admission().has_write_quorum();
        let can_deny =
            self.admission().writable_drives() >= resolver.holders().count_ones() as usize + self.quorum.read();
        if !can_commit && !can_deny {
            return Err(Error::Unavailable(
                "too few drives are online to decide whether an interrupted write was committed".into(),
            ));
        }
        let is_inherited = self.nodes.is_some() && self.adopter().is_from_earlier(record.ballot);
        let may_forward = can_commit && !is_inherited;
        let ask = if may_forward { resolver.challenge(answered.count_ones() as usize) } else { Challenge::Fence };
        let forward = self.without_shards(record, &resolver);
        // A voting drive that was not read may have a withdrawal mark, which its reply would not show (rule 32).
        let joining = self.drives.iter().filter(|drive| drive.standing().joins_above.is_some());
        let mut askable = joining.fold(answered, |slots, drive| slots | (1 << drive.slot()));
        let mut fate = self.challenge(&mut resolver, ask, &forward, askable).await;
        if fate.is_err() {
            let late = self.count_remaining(&mut resolver, record, askable).await;
            askable |= late;
            if let Some(decided) = resolver.fate() {
                fate = Ok(decided);
            } else if late != 0 {
                fate = self.challenge(&mut resolver, ask, &forward, late).await;
            }
        }
        if ask == Challenge::Forward && matches!(fate, Err(Error::Full)) {
            // A full drive cannot store the attempt, but can still deny it.
            fate = self.challenge(&mut resolver, Challenge::Fence, &forward, askable).await;
        }
        match (fate, resolver.after_loss()) {
            (Ok(fate), _) => self.conclude(record, fate).await,
            (Err(error), None) => Err(error),
            (Err(_), Some(LossVerdict::Abort)) => self.conclude(record, AttemptFate::Aborted).await,
            (Err(_), Some(LossVerdict::Adopt)) => self.adopt(record, forward, resolver.holders()).await,
        }
    }

    /// Returns an attempt as it is sent to the drives that lack it: without shards, which it marks as missing there.
    pub(super) fn without_shards(&self, record: &Record, resolver: &AttemptResolver) -> EncodedRecord {
        let all_slots = (1u64 << self.quorum.n) - 1;
        let mut forward = Record { acked: false, missing: self.stager().slots_in(record.missing), ..record.clone() };
        if !record.blobs.is_empty() {
            forward.missing |= u32::try_from(all_slots & !resolver.holders_with_shard()).unwrap_or(u32::MAX);
        }
        forward.into()
    }

    /// Sends a challenge to the drives in the bitmask `askable` that do not hold the attempt. Fails if their replies do not
    /// decide it.
    async fn challenge(
        &self,
        resolver: &mut AttemptResolver,
        ask: Challenge,
        forward: &EncodedRecord,
        askable: u64,
    ) -> Result<AttemptFate, Error> {
        let holders = resolver.holders();
        let without_shard = u64::from(forward.missing);
        let watch = (ask == Challenge::Forward).then(|| self.misses.watch());
        let mut asked = self.ask_some(
            resolver.epoch(),
            forward.bucket,
            forward.key(),
            |slot| askable & !holders & (1 << slot) != 0,
            |_| match ask {
                Challenge::Forward => DriveOp::Forward { record: forward.clone(), shards: Vec::new() },
                Challenge::Fence => DriveOp::Fence { version: forward.id(), ballot: forward.ballot },
            },
        );
        while let Some((slot, reply)) = asked.next().await {
            if let Some(fate) = reply.and_then(|r| resolver.reply(slot, &r)) {
                self.background(1, async move {
                    let lacking = asked.drain_and_count().await.lacking() & !holders;
                    if let Some(watch) = watch {
                        watch.done(if fate == AttemptFate::Committed { lacking | without_shard } else { 0 });
                    }
                });
                return Ok(fate);
            }
        }
        Err(asked.error())
    }

    /// Rule 24: commits an attempt that may have been acked by drives which were replaced since.
    async fn adopt(&self, record: &Record, decided: EncodedRecord, holders: u64) -> Result<AttemptFate, Error> {
        let views = self.all_views(record.bucket, record.key(), &Extent::All).await?;
        if is_marked_absent(record, &views) {
            return self.conclude(record, AttemptFate::Aborted).await;
        }
        // Rivals are conditional writes that could only succeed because this attempt was absent.
        let rivals = views.iter().flat_map(|view| &view.records).filter(|rival| {
            let has_tested_below = rival.tested.is_some_and(|tested| tested < record.ballot);
            // A move changes nothing that a condition could test.
            has_tested_below && record.ballot < rival.ballot && !record.is_moved()
        });
        // One `acked` flag proves that a rival is committed, because not every drive gets the flag.
        match rivals.map(|rival| rival.acked).max() {
            Some(true) => return self.conclude(record, AttemptFate::Aborted).await,
            Some(false) => {
                return Err(Error::Unavailable(
                    "a later conditional write to the key is still undecided; retry the request".into(),
                ));
            }
            None => {}
        }
        self.commit_by_insert(record, decided, holders, u64::MAX, &BlobSet::default()).await
    }

    /// Stores an attempt on a write quorum of the drives in the bitmask `slots`, regardless of promises, and commits it.
    /// `holders` are the drives that have it already.
    pub(super) async fn commit_by_insert(
        &self,
        record: &Record,
        decided: EncodedRecord,
        holders: u64,
        slots: u64,
        data: &BlobSet,
    ) -> Result<AttemptFate, Error> {
        let reads = self.nodes.as_ref().filter(|_| record.bucket == BucketId::SYSTEM).map(|nodes| &nodes.system_reads);
        if let Some(reads) = reads {
            reads.lock().begin_adoption(record.ballot, holders, self.quorum.read());
        }

        let watch = self.misses.watch();
        let op = |slot| DriveOp::Insert { record: decided.clone(), shards: data.shards_of(slot) };
        let mut asked = self.ask_some(self.epoch(), record.bucket, record.key(), |slot| slots & (1 << slot) != 0, op);
        match asked.outcome().await {
            TallyState::Held => {
                if let Some(reads) = reads {
                    reads.lock().end_adoption(record.ballot);
                }
                let without_shard = u64::from(decided.missing);
                self.background(1, async move {
                    watch.done(asked.drain_and_count().await.lacking() | without_shard);
                });
                self.conclude(record, AttemptFate::Committed).await
            }
            _ => Err(asked.error()),
        }
    }

    /// Makes the decision permanent: an abort is written to a quorum, and a commit is flagged in the background.
    pub(super) async fn conclude(&self, record: &Record, fate: AttemptFate) -> Result<AttemptFate, Error> {
        match fate {
            AttemptFate::Aborted => {
                self.adopter().mark_before_abort(record, 0).await?;
                self.abort(record.bucket, record.key(), record.id(), record.ballot).await?;
            }
            AttemptFate::Committed => {
                let version = record.id();
                let ballot = record.ballot;
                if !self.outcomes.lock().commit(ballot) {
                    return Err(withdrawn_error());
                }
                self.background(
                    1,
                    self.ask_all(record.bucket, record.key(), |_| DriveOp::Ack { version, ballot }).drain(),
                );
            }
            AttemptFate::Tombstoned | AttemptFate::Superseded => {}
        }
        Ok(fate)
    }
}

/// The error for an attempt that votes cannot decide, because this process has begun to withdraw it.
fn withdrawn_error() -> Error {
    Error::Unavailable("an interrupted write is being withdrawn".into())
}

/// Which versions of a key are read.
#[derive(Clone, Debug)]
pub(crate) enum Extent {
    All,
    /// For a key with many versions, read only the newest version, the null version and the listed versions.
    Newest(Vec<VersionId>),
}

pub(super) async fn view_of(
    drive: Arc<dyn Drive>,
    bucket: BucketId,
    key: &str,
    extent: Extent,
) -> (usize, Result<KeyView, RequestError>) {
    let view = match extent {
        Extent::All => drive.read_key(bucket, key).await,
        Extent::Newest(also) => drive.read_newest(bucket, key, &also).await,
    };
    (drive.slot(), view)
}
