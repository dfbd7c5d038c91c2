//! One attempt to cut a bucket over.
//!
//! The whole bucket is compared while applications continue to write, and the keys that change meanwhile are compared again.
//! Then the store holds writes until the last of those keys are compared too. The store completes only if its hold was
//! never interrupted, and a hold ends by itself, so a kill at any step leaves the bucket either forwarded or complete.
mod changes;
mod direct;

use super::losses::{Losses, check_vanished};
use super::receipts::Receipts;
use super::{Migrations, refuse, store_problem};
use crate::outbound::import::{self, Difference, Frozen, Import, Proof};
use crate::outbound::send::claim::LinkClaim;
use changes::{Change, Changes, overflow};
use direct::ListedUploads;
use isthmus_backend::Cursor;
use isthmus_backend::s3::rest::Rest;
use isthmus_report::ReasonCode;
use isthmus_report::migration::{CutoverReport, Problem};
use isthmus_rule::plan::LinkName;
use isthmus_support::words::count;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker;
use storage_object::migration::{MigrationPhase, MigrationRequest, MigrationStatus, OpenUpload, WriteMark};
use tokio::time::{Instant, sleep, timeout};

/// The old store is watched for direct writes for at least this long.
const WATCH_MIN: Duration = Duration::from_secs(2);
/// A comparison that takes less is short enough to be repeated while writes are held.
const BRIEF: Duration = Duration::from_millis(500);
/// The most rounds that may shrink the set of changed keys before writes are held.
const ROUNDS_MAX: usize = 8;
/// During the comparison of the whole bucket, a round begins when this many keys have changed.
const ROUND_KEYS: usize = 1_000;
/// The longest time between two rounds during the comparison of the whole bucket.
const ROUND_INTERVAL: Duration = Duration::from_secs(30);
/// The time limit for copying and comparing the keys of one round.
const ROUND_TIMEOUT: Duration = Duration::from_mins(10);
/// The longest hold of writes. New multipart uploads may be held for as long again before it.
const HOLD: Duration = Duration::from_secs(20);
/// The pause between two checks of what a hold is waiting for.
const POLL: Duration = Duration::from_millis(10);
/// A multipart upload without a request for this long counts as abandoned.
const UPLOAD_IDLE_MILLIS: u64 = 15 * 60_000;

pub(super) struct Cutover<'a> {
    migrations: &'a Migrations,
    bucket: &'a str,
    import: Import,
    /// The lease on the import link, which makes this the only cutover of the bucket.
    claim: Arc<LinkClaim>,
    receipts: Receipts<'a>,
    /// Whether the store's release keeps receipts.
    has_receipts: bool,
    changes: Changes,
    uploads: ListedUploads,
    /// Why the last attempt to copy these keys has failed.
    failures: BTreeMap<String, String>,
    /// The position in the store's log of forwarded writes up to which `changes` is complete.
    written: WriteMark,
    /// The position in the old store's changes, once the earlier ones are all known.
    changed: Option<Cursor>,
    compared_versions: u64,
    /// Whether the comparison of the whole bucket was brief.
    is_small: bool,
}

impl<'a> Cutover<'a> {
    pub fn new(migrations: &'a Migrations, bucket: &'a str, link: LinkName, import: Import) -> Result<Self, Problem> {
        let route = migrations.links.watch(&link).and_then(|link| link.route.borrow().clone());
        Ok(Cutover {
            migrations,
            bucket,
            import,
            claim: route.ok_or_else(lease_lost)?.claim.clone(),
            receipts: migrations.receipts(bucket),
            has_receipts: false,
            uploads: ListedUploads::default(),
            failures: BTreeMap::new(),
            changes: Changes::default(),
            written: WriteMark::default(),
            changed: None,
            compared_versions: 0,
            is_small: false,
        })
    }

    /// Compares the whole bucket, without delaying any request. Cancel-safe.
    pub async fn compare(&mut self) -> Result<(), Problem> {
        let import = self.import.clone();
        self.written = self.request(MigrationRequest::Status).await?.mark;
        self.has_receipts = self.receipts.read().await?.is_some();
        self.follow_changes_during(import.sync_readable(None)).await?;
        self.read_back(false).await?;
        self.changed = Some(import.mark().await.map_err(failed)?);
        let prove = async {
            sleep(WATCH_MIN).await;
            let began = Instant::now();
            import.prove(None).await.map(|proof| (proof, began.elapsed()))
        };
        let (proof, took) = self.follow_changes_during(prove).await?;
        self.compared_versions = proof.versions;
        self.is_small = took < BRIEF;
        self.mark_for_recheck(proof)?;
        let mut last_round = Duration::MAX;
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            self.round().await?;
            if !(BRIEF..last_round / 4 * 3).contains(&began.elapsed()) {
                break;
            }
            last_round = began.elapsed();
        }
        Ok(())
    }

    /// Runs `work`, and meanwhile compares the keys that change, so that they do not pile up.
    async fn follow_changes_during<T>(
        &mut self,
        work: impl Future<Output = Result<T, import::Error>>,
    ) -> Result<T, Problem> {
        let follow = async {
            let began = Instant::now();
            let mut last_round = began;
            loop {
                sleep(BRIEF).await;
                worker::progress(format_args!("comparing both stores for {} s", began.elapsed().as_secs()));
                self.collect_written().await?;
                if self.changes.dirty.len() >= ROUND_KEYS || last_round.elapsed() >= ROUND_INTERVAL {
                    self.collect_changed().await?;
                    self.round().await?;
                    last_round = Instant::now();
                }
            }
        };
        tokio::select! {
            done = work => done.map_err(failed),
            stopped = follow => stopped,
        }
    }

    /// Copies and compares the keys that have changed. Those that differ stay dirty. Cancel-safe.
    async fn round(&mut self) -> Result<(), Problem> {
        self.collect_written().await?;
        let late = |_| {
            Problem::new(
                ReasonCode::Interrupted,
                "new writes are not copied in time; see: isthmus rule backlog --failed",
            )
        };
        timeout(ROUND_TIMEOUT, self.read_back(false)).await.map_err(late)??;
        let proof = timeout(ROUND_TIMEOUT, self.prove_dirty()).await.map_err(late)??;
        if is_truncated(&proof) {
            return Ok(());
        }
        self.changes.dirty.clear();
        self.mark_for_recheck(proof)
    }

    /// Copies the acknowledged writes, and returns the keys for which that has failed. Cancel-safe.
    async fn read_back(&mut self, is_held: bool) -> Result<Vec<String>, Problem> {
        let read = self.receipts.read_back(&self.import, is_held, |receipts| self.changes.add_receipts(receipts));
        Box::pin(read).await
    }

    async fn prove_dirty(&mut self) -> Result<Proof, Problem> {
        let keys: Vec<String> = self.changes.dirty.iter().cloned().collect();
        // The link has usually copied them already, and each pass asks the old store about every key.
        let proof = self.import.prove(Some(&keys)).await.map_err(failed)?;
        let differing: BTreeSet<&String> = proof.differences.iter().map(|difference| &difference.key).collect();
        let keys = if is_truncated(&proof) { keys } else { differing.into_iter().cloned().collect() };
        let failures = self.import.sync_readable(Some(&keys)).await.map_err(failed)?;
        self.failures = failures.into_iter().map(|(key, error)| (key, error.to_string())).collect();
        self.import.prove(Some(&keys)).await.map_err(failed)
    }

    /// Marks the differences for another comparison, because a write in flight may have caused them.
    fn mark_for_recheck(&mut self, proof: Proof) -> Result<(), Problem> {
        if is_truncated(&proof) {
            return self.require_equal(&proof);
        }
        self.changes.dirty.extend(proof.differences.into_iter().map(|difference| difference.key));
        Ok(())
    }

    /// Learns which keys have changed at the old store, which costs a request per waiting event. Cancel-safe.
    async fn collect_changed(&mut self) -> Result<(), Problem> {
        if let Some(since) = &self.changed {
            let mark = self.import.mark().await.map_err(failed)?;
            let versions = self.import.changes_since(since).await.map_err(failed)?.ok_or_else(overflow)?;
            self.changes.add_observed(versions.into_iter().map(Change::from).collect())?;
            self.changed = Some(mark);
        }
        Ok(())
    }

    /// Learns the keys of forwarded writes, and returns the store's state. Cancel-safe.
    async fn collect_written(&mut self) -> Result<MigrationStatus, Problem> {
        let mut status = self.request(MigrationRequest::Written { since: self.written.clone() }).await?;
        let written = status.written.take().filter(|written| !written.has_overflowed).ok_or_else(overflow)?;
        let without_receipt = if self.has_receipts { written.unknown } else { written.keys.clone() };
        self.changes.add_forwarded(written.keys, &without_receipt)?;
        self.written = status.mark.clone();
        if self.claim.is_held() { Ok(status) } else { Err(lease_lost()) }
    }

    /// Holds writes, compares what is left, and makes the store serve the bucket. After an error, writes are forwarded again.
    /// `expiring` has the prefixes of the old bucket's lifecycle rules.
    pub async fn switch(mut self, old: &Rest, expiring: &[String]) -> Result<CutoverReport, Problem> {
        self.uploads.active(old, self.bucket, self.migrations.shared.clock.now_millis()).await?;
        let mut fence = Fence(None);
        let mut held_since = Instant::now();
        let switch = async {
            self.finish_uploads().await?;
            held_since = Instant::now();
            let revision = self.hold(false).await?;
            let late = |_| {
                let message = "the last writes did not finish and arrive in time; repeat the cutover at a quieter time";
                Problem::new(ReasonCode::Interrupted, message)
            };
            fence.0 = Some(timeout(HOLD, self.prove_rest(old, expiring)).await.map_err(late)??);
            let compared = self.written.clone();
            self.request(MigrationRequest::Complete { revision, compared, abandon_uploads: true }).await
        };
        if let Err(problem) = switch.await
            && self.end_hold().await != Some(MigrationPhase::Completed)
        {
            fence.0 = None;
            return Err(problem);
        }
        let held_millis = held_since.elapsed().as_millis() as u64;
        Ok(CutoverReport { compared_versions: self.compared_versions, held_millis })
    }

    /// Holds new multipart uploads until the open ones have ended, because their parts stay at the old store.
    async fn finish_uploads(&mut self) -> Result<(), Problem> {
        self.hold(true).await?;
        let finish = async {
            let began = Instant::now();
            while !self.open_uploads().await?.is_empty() {
                if began.elapsed() > BRIEF {
                    self.round().await?;
                }
                sleep(POLL * 10).await;
            }
            Ok(())
        };
        if let Ok(finished) = timeout(HOLD, finish).await {
            return finished;
        }
        refuse_uploads(self.open_uploads().await?.into_iter().map(|upload| (upload.key, upload.upload_id)).collect())
    }

    async fn open_uploads(&self) -> Result<Vec<OpenUpload>, Problem> {
        let uploads = self.request(MigrationRequest::Uploads).await?.uploads.unwrap_or_default();
        Ok(uploads.into_iter().filter(|upload| upload.idle_millis < UPLOAD_IDLE_MILLIS).collect())
    }

    /// Proves that both stores are equal while writes are held. Returns the frozen import.
    async fn prove_rest(&mut self, old: &Rest, expiring: &[String]) -> Result<Frozen, Problem> {
        while self.collect_written().await?.writes_in_flight > 0 {
            sleep(POLL).await;
        }
        if !self.open_uploads().await?.is_empty() {
            return Err(Problem::new(
                ReasonCode::Interrupted,
                "a multipart upload began at the last moment; repeat the cutover",
            ));
        }
        let active = self.uploads.active(old, self.bucket, self.migrations.shared.clock.now_millis()).await?;
        refuse_uploads(active.into_iter().map(|upload| (upload.key, upload.id)).collect())?;
        let message = "writes that this site has acknowledged cannot be copied; see `isthmus rule backlog --failed` for the cause, \
                       or delete these objects, then repeat the cutover";
        refuse(ReasonCode::Differences, message.into(), self.read_back(true).await?.into_iter())?;
        if self.is_small {
            let proof = self.import.prove(None).await.map_err(failed)?;
            self.mark_for_recheck(proof)?;
        }
        let proof = self.prove_dirty().await?;
        let frozen = self.import.freeze().await;
        self.collect_changed().await?;
        direct::check_writes(&self.changes, expiring)?;
        self.require_equal(&proof)?;
        Losses::read(&*self.migrations.shared.store).await.map_err(store_problem)?.check(self.bucket)?;
        if self.claim.is_held() { Ok(frozen) } else { Err(lease_lost()) }
    }

    fn require_equal(&self, proof: &Proof) -> Result<(), Problem> {
        let mut vanished = self.import.vanished_keys(true);
        vanished.retain(|key| proof.differences.iter().any(|difference| difference.key == *key));
        check_vanished(self.bucket, vanished)?;
        let message = format!(
            "the stores have {}; see `isthmus rule backlog --failed` for the cause, or delete these objects, then repeat the cutover",
            count(proof.count, "difference")
        );
        let example = |it: &Difference| format!("{}: {}", it.key, self.failures.get(&it.key).unwrap_or(&it.what));
        refuse(ReasonCode::Differences, message, proof.differences.iter().map(example))
    }

    /// Begins a hold, and returns its revision.
    async fn hold(&self, uploads_only: bool) -> Result<u64, Problem> {
        let revision = self.request(MigrationRequest::Status).await?.revision;
        let millis = (HOLD + BRIEF).as_millis() as u64;
        Ok(self.request(MigrationRequest::Hold { revision, millis, uploads_only }).await?.revision)
    }

    /// Ends the hold and returns the phase, after which an unanswered request to complete cannot take effect any more. It
    /// waits for the store indefinitely, because the import must stay frozen until the outcome is known.
    async fn end_hold(&self) -> Option<MigrationPhase> {
        loop {
            let error = match self.migrations.shared.store.migration(self.bucket, MigrationRequest::Status).await {
                Ok(Some(status))
                    if matches!(status.phase, MigrationPhase::Holding | MigrationPhase::HoldingUploads) =>
                {
                    match self.request(MigrationRequest::Release { revision: status.revision }).await {
                        Ok(released) => return Some(released.phase),
                        Err(problem) => problem,
                    }
                }
                Ok(status) => return status.map(|status| status.phase),
                Err(error) => store_problem(error),
            };
            worker::fail("Cannot learn from the store how a cutover ended; will retry.", error);
            sleep(BRIEF).await;
        }
    }

    async fn request(&self, request: MigrationRequest) -> Result<MigrationStatus, Problem> {
        let status = self.migrations.request(self.bucket, request).await;
        status.map_err(|problem| Problem::new(ReasonCode::Interrupted, problem.message))
    }
}

/// A guard that leaves the import frozen when it is dropped, because the store may have completed the cutover. An
/// import could then overwrite or remove what applications write.
struct Fence(Option<Frozen>);

impl Drop for Fence {
    fn drop(&mut self) {
        if let Some(frozen) = self.0.take() {
            frozen.forever();
        }
    }
}

/// Whether a proof lists only some of its differences, so that it does not say which keys are equal.
fn is_truncated(proof: &Proof) -> bool {
    proof.count > proof.differences.len() as u64
}

/// Refuses the cutover if there are any uploads, given by their keys and IDs.
fn refuse_uploads(uploads: Vec<(String, String)>) -> Result<(), Problem> {
    let remedy = "still in progress; let them finish or abort them, then repeat the cutover";
    let message = format!("{} {remedy}", count(uploads.len(), "multipart upload"));
    refuse(ReasonCode::OpenUploads, message, uploads.into_iter().map(|(key, id)| format!("{key} (upload ID {id})")))
}

fn failed(error: import::Error) -> Problem {
    let message =
        "cannot compare the stores; fix the cause that `isthmus migrate status` shows, then repeat the cutover";
    Problem { examples: vec![error.to_string()], ..Problem::new(ReasonCode::Interrupted, message) }
}

fn lease_lost() -> Problem {
    Problem::new(ReasonCode::Interrupted, "another replicator has taken over the bucket")
}
