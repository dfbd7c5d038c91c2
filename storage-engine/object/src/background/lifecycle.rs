//! Applies bucket lifecycle rules: expires objects, deletes noncurrent versions, moves data to tiers and aborts
//! incomplete uploads.
//!
//! [`Expirer`] runs in the background and throttles itself while clients are active. It scans each bucket that has
//! rules once a day, and after the rules change. `walk` finds the versions that are due, `removal` deletes them if they
//! are still due, `moves` transitions data to tiers, and `pass` saves the progress. `forecast` is a dry run, and
//! computes the expiration date that clients see. `preview` counts what a new history window would expire,
//! and `early` frees what a recovery window holds.
//!
//! A version is skipped while it is under retention or legal hold, or while a registered change feed consumer has not
//! received it. `late_writes` keeps the versions that an operator may still accept after a forced failover. `sources` makes
//! a whole scan wait for the changes of the sites that can cancel an expiry.
mod early;
mod forecast;
mod late_writes;
mod moves;
mod pass;
mod preview;
pub(crate) mod removal;
mod sources;
pub(crate) mod walk;

pub(crate) use forecast::Lifecycles;
pub use forecast::{Forecast, ForecastRow, LifecycleAnswer, LifecycleQuestion, LifecycleState};
pub use pass::LifecyclePass;
pub(crate) use pass::clean_passes;
pub use walk::Place;

use super::recovery_window::Windows;
use crate::metadata::bucket::Buckets;
use crate::metadata::bucket::state::HistoryLimit;
use crate::metadata::feed::Feed;
use crate::metadata::freshness::{Freshness, LastVerdict};
use crate::metadata::system::SystemObjects;
use crate::metadata::system::passes::{Pass, PassKind};
use crate::metadata::tier::Tiers;
use crate::pool::Sets;
use crate::request::writer::VersionWriter;
use crate::{AppliedLifecycle, Bucket, DocumentKind, Error};
use futures::StreamExt;
use parking_lot::Mutex;
use removal::Remover;
use sources::{Clearance, DueScan};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::lifecycle::{Due, Lifecycle};
use storage_core::worker::{self, Worker};
use storage_model::version::{Origin, Stamp};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use walk::BucketRules;

/// How often the buckets are checked for lifecycle work.
const LOOK_EVERY: Duration = Duration::from_mins(1);
/// The delay before changed rules are applied, so that an operator can review what they would remove.
const SETTLE_MILLIS: u64 = 5 * 60_000;
/// How long replicated buckets wait for a replicator's first verdict. The store may no longer have a replicator.
const VERDICT_TIMEOUT: Duration = Duration::from_mins(10);
/// The shortest time after which a bucket is scanned again for the versions that had to wait.
const RESCAN_PAUSE_MILLIS: u64 = 3_600_000;
/// How long one bucket is worked on before the next one has its turn.
const TURN: Duration = Duration::from_mins(1);
/// How often the progress of a scan is saved. A restart repeats at most this much.
const SAVE_PROGRESS_EVERY: Duration = Duration::from_secs(20);
/// The number of versions removed concurrently while no client uses the store, so that the drives write them together.
const AT_ONCE: usize = 32;
/// The number of versions removed concurrently while clients are active. A steady trickle affects clients less than
/// occasional bursts.
const AT_ONCE_WITH_CLIENTS: usize = 4;
/// A scan that has taken this long no longer slows down for clients, or it might never catch up.
const HURRY_AFTER_MILLIS: u64 = 6 * 3_600_000;
/// Lifecycle is overdue if it has not caught up with all buckets for this long.
const OVERDUE_AFTER: Duration = Duration::from_hours(72);
/// How many rounds of concurrent removals run between two checks for client activity.
const ROUNDS: usize = 16;

/// The background task that applies the lifecycle rules of all buckets in a store.
pub struct Expirer {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) writer: Arc<VersionWriter>,
    pub(crate) freshness: Arc<LastVerdict>,
    pub(crate) lifecycles: Arc<Lifecycles>,
    pub(crate) windows: Windows,
    /// The progress of each bucket's scan, by bucket name. Only this process writes it.
    pub(crate) passes: Mutex<BTreeMap<String, LifecyclePass>>,
}

/// A bucket's lifecycle rules, with the time and origin of their last change.
struct SetRules {
    rules: BucketRules,
    stamp: Stamp,
}

impl SetRules {
    /// Reads a bucket's lifecycle rules with that of its history window, or returns `None` if it has none.
    ///
    /// # Errors
    /// [`Error::Unavailable`], or [`Error::Corrupt`] if the rules cannot be parsed, in which case none is applied.
    async fn read(buckets: &Buckets, tiers: &Tiers, bucket: &Bucket) -> Result<Option<SetRules>, Error> {
        SetRules::with_window(buckets, tiers, bucket, buckets.history_window(bucket).await?).await
    }

    /// Reads a bucket's lifecycle rules, and adds that of this history window.
    async fn with_window(
        buckets: &Buckets,
        tiers: &Tiers,
        bucket: &Bucket,
        window: Option<HistoryLimit>,
    ) -> Result<Option<SetRules>, Error> {
        let mut documents = Vec::new();
        for kind in [DocumentKind::Lifecycle, DocumentKind::Restrictions] {
            documents.extend(buckets.bucket_document_of(bucket, kind).await?);
        }
        let invalid = |why| {
            let remedy = format!("isthmus bucket lifecycle {} --rules FILE --apply", bucket.name);
            Error::Corrupt(format!("no lifecycle rule applies until `{remedy}` replaces the invalid ones: {why}"))
        };
        let AppliedLifecycle { rules, changed } = AppliedLifecycle::of(&documents).map_err(invalid)?;
        let stamp = changed.max(window.map(|window| Stamp::new(window.set_at, Origin::lifecycle())));
        let Some(stamp) = stamp.filter(|_| rules.is_some() || window.is_some()) else { return Ok(None) };

        let mut rules = rules.unwrap_or_default();
        // Rules from another site may name tiers that only that site has.
        rules.retain_classes(|class| tiers.has(class));
        Ok(Some(SetRules { rules: BucketRules::new(rules, window), stamp }))
    }
}

impl Expirer {
    /// Applies lifecycle rules until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let work = async {
            let worker = Worker::start("lifecycle");
            let began = Instant::now();
            let mut report = None;
            loop {
                if report.is_none() {
                    // The scan below reports that the drives do not answer.
                    report = Pass::<u64>::open(&self.system, PassKind::Lifecycle, "", OVERDUE_AFTER).await.ok();
                }
                let is_behind = self.is_behind(began);
                let scan = self.scan_buckets(TURN, is_behind, report.as_mut());
                let is_busy = worker.try_pass("Lifecycle processing failed and will be retried.", scan).await;
                if is_busy != Some(true) {
                    let caught_up = async {
                        while self.is_behind(began) {
                            sleep(Duration::from_secs(1)).await;
                        }
                    };
                    if is_behind {
                        _ = timeout(LOOK_EVERY, caught_up).await;
                    } else {
                        _ = timeout(LOOK_EVERY, self.lifecycles.waiting.released.notified()).await;
                    }
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Runs the lifecycle scan of each bucket that has work due, and spends about the duration `turn` on each bucket.
    /// Returns whether any scan is unfinished.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: the buckets cannot be listed.
    pub async fn take_turns(&self, turn: Duration) -> Result<bool, Error> {
        self.scan_buckets(turn, false, None).await
    }

    /// Whether the store may lack its peers' changes, such as a removed rule or delete marker. The task began at `began`.
    fn is_behind(&self, began: Instant) -> bool {
        match self.freshness.update_freshness(None).freshness {
            Freshness::Unchecked => began.elapsed() < VERDICT_TIMEOUT,
            Freshness::Resyncing | Freshness::CatchingUp => true,
            Freshness::Current => !self.lifecycles.waiting.were_asked_for() && began.elapsed() < sources::SILENCE_MAX,
        }
    }

    async fn scan_buckets(&self, turn: Duration, is_behind: bool, pass: Option<&mut Pass<u64>>) -> Result<bool, Error> {
        // With a wrong clock, every version may look old.
        if let Some(doubt) = self.sets.clock.doubt() {
            worker::postpone(doubt);
            return Ok(false);
        }
        let (mut is_busy, mut has_failed) = (false, false);
        for bucket in self.buckets.buckets_that_may_have(DocumentKind::Lifecycle).await? {
            if is_behind && !bucket.is_only_here {
                worker::postpone("until the site has caught up with its peers");
                continue;
            }
            match self.scan_bucket_if_due(&bucket, turn).await.inspect_err(|_| has_failed = true) {
                Ok(is_left) => is_busy |= is_left,
                Err(err) => worker::fail(
                    "Lifecycle processing of a bucket failed and will be retried.",
                    format_args!("bucket {}: {err}", bucket.name),
                ),
            }
        }
        self.lifecycles.waiting.forget_others();
        if let Some(bucket) = self.lifecycles.waiting.abandoned(self.sets.clock.now_millis()) {
            has_failed = true;
            worker::fail(
                "Nothing expires in the buckets that peers write to, because no replicator is running.",
                format_args!(
                    "bucket {bucket} waits for the replicator; start it, and if replication has ended, remove its peers"
                ),
            );
        }
        is_busy |= Box::pin(self.windows.expire(turn)).await?;
        if let Some(pass) = pass.filter(|_| !(is_busy || is_behind || has_failed)) {
            let last_scan_ended = self.passes.lock().values().filter_map(|scan| scan.ended_millis).max();
            pass.finish_if_advanced(last_scan_ended.unwrap_or(0)).await?;
        }
        Ok(is_busy)
    }

    /// Starts a scan of the bucket if one is due, or resumes the current one. Returns whether the scan is unfinished.
    async fn scan_bucket_if_due(&self, bucket: &Bucket, turn: Duration) -> Result<bool, Error> {
        // The old store applies the rules until the cutover.
        if bucket.is_migrating() || self.has_only_idle_window(bucket).await? {
            return Ok(false);
        }
        let Some(set) = SetRules::read(&self.buckets, &self.tiers, bucket).await? else { return Ok(false) };
        let held = self.passes.lock().get(&bucket.name).cloned();
        let mut held = match held.filter(|pass| pass.bucket == Some(bucket.id)) {
            Some(held) => held,
            None => LifecyclePass::read(&self.system, bucket.id).await?,
        };
        let now = self.sets.clock.now_millis();
        if held.record_rules(bucket.id, &set.stamp, now) {
            held.save(&self.system).await?;
            self.cache_pass(&bucket.name, held);
            return Ok(false);
        }
        if held.begins_at() > Some(now) {
            self.cache_pass(&bucket.name, held);
            return Ok(false);
        }
        let mut pass = held;
        if let Some(due_millis) = pass.begins_at() {
            let scan = DueScan { bucket: &bucket.name, due_millis, had_sources: pass.has_sources };
            let Clearance { horizon_millis, has_sources } = self.clear(bucket, &scan, now);
            let Some(horizon_millis) = horizon_millis else {
                worker::postpone("until the site has the changes of the peers that can cancel an expiry");
                if std::mem::replace(&mut pass.has_sources, has_sources) != has_sources {
                    pass.save(&self.system).await?;
                }
                self.cache_pass(&bucket.name, pass);
                return Ok(false);
            };
            pass = LifecyclePass { has_sources, ..LifecyclePass::begin(bucket.id, &set.stamp, horizon_millis) };
        }

        let worked = self.continue_scan(bucket, &set, &mut pass, turn).await;
        let is_left = pass.ended_millis.is_none();
        pass.save(&self.system).await?;
        self.cache_pass(&bucket.name, pass);
        worked.map(|()| is_left)
    }

    /// Decides whether a scan that is due may begin.
    fn clear(&self, bucket: &Bucket, scan: &DueScan<'_>, now_millis: u64) -> Clearance {
        if bucket.is_only_here {
            return Clearance { horizon_millis: Some(now_millis), has_sources: false };
        }
        let has_verdict = self.freshness.update_freshness(None).freshness != Freshness::Unchecked;
        self.lifecycles.waiting.clear(scan, has_verdict, now_millis)
    }

    /// Whether the bucket's only rule is a history window that is not due, or waits. Such a bucket needs no read from the drives.
    async fn has_only_idle_window(&self, bucket: &Bucket) -> Result<bool, Error> {
        let Some(window) = self.buckets.history_window(bucket).await? else { return Ok(false) };
        let now = self.sets.clock.now_millis();
        let waits = |pass: &LifecyclePass| pass.has_sources && self.lifecycles.waiting.keep_waiting(&bucket.name);
        let is_idle =
            |pass: &LifecyclePass| pass.rules_set == window.set_at && (pass.begins_at() > Some(now) || waits(pass));
        Ok(self.buckets.is_unconfigured(bucket.id) && self.passes.lock().get(&bucket.name).is_some_and(is_idle))
    }

    fn cache_pass(&self, bucket: &str, pass: LifecyclePass) {
        self.passes.lock().insert(bucket.to_owned(), pass);
    }

    async fn continue_scan(
        &self,
        bucket: &Bucket,
        set: &SetRules,
        pass: &mut LifecyclePass,
        turn: Duration,
    ) -> Result<(), Error> {
        let (begun, mut kept, mut at_once) = (Instant::now(), Instant::now(), AT_ONCE_WITH_CLIENTS);
        if pass.place.is_none() {
            self.abort_uploads(bucket, &set.rules.all, pass).await?;
        }
        loop {
            worker::progress(format_args!("bucket {}: {} keys scanned", bucket.name, pass.keys));
            let (rules_set, place, until) = (Some(set.stamp.hlc), pass.place.as_ref(), pass.begun_millis);
            let page = self.lifecycles.due_page(bucket.id, &set.rules, rules_set, place, until, &mut |_| {}).await?;
            if !self.move_all(bucket, &page.moves, begun + turn, pass).await? {
                return Ok(());
            }
            let mut due = page.due.as_slice();
            while !due.is_empty() {
                let (batch, later) = due.split_at(due.len().min(at_once * ROUNDS));
                let started = Instant::now();
                if !self.remove_due_versions(bucket, set, batch, at_once, pass).await? {
                    return Ok(());
                }
                let has_time = self.sets.clock.now_millis() < pass.begun_millis + HURRY_AFTER_MILLIS;
                at_once =
                    if self.has_clients(started.elapsed()).await && has_time { AT_ONCE_WITH_CLIENTS } else { AT_ONCE };
                due = later;
            }
            pass.keys += page.keys;
            pass.postponed += u64::from(page.is_cut);
            pass.place = page.next;
            if pass.place.is_none() {
                pass.end(self.sets.clock.now_millis());
                return Ok(());
            }
            if kept.elapsed() >= SAVE_PROGRESS_EVERY {
                pass.save(&self.system).await?;
                kept = Instant::now();
            }
            if begun.elapsed() >= turn {
                return Ok(());
            }
        }
    }

    /// Removes the versions that are due, `at_once` at a time. Returns `false`, and removes nothing, if the rules have
    /// been changed or deleted.
    async fn remove_due_versions(
        &self,
        bucket: &Bucket,
        set: &SetRules,
        due: &[Due],
        at_once: usize,
        pass: &mut LifecyclePass,
    ) -> Result<bool, Error> {
        // The end of a history window leaves no stamp.
        let has_changed = |now: SetRules| now.stamp != set.stamp || now.rules.window_rule != set.rules.window_rule;
        if SetRules::read(&self.buckets, &self.tiers, bucket).await?.is_none_or(has_changed) {
            return Ok(false);
        }
        let floors = self.feed.floors(bucket.id).await?;
        let remover = Remover { sets: &self.sets, writer: &self.writer };
        let remove = |due| remover.remove(bucket, &set.rules.all, &floors, due);
        let held = self.lifecycles.held_keys(bucket, due).await?;
        let mut removals = Vec::new();
        for due in due {
            match held.outcome(due) {
                Some(outcome) => pass.count(due, &outcome),
                None => removals.push(remove(due)),
            }
        }
        let mut removals = futures::stream::iter(removals).buffer_unordered(at_once);
        while let Some((due, removed)) = removals.next().await {
            removed.name().into_iter().for_each(|name| self.sets.metrics.removed_by_lifecycle(name));
            pass.count(due, &removed);
        }
        Ok(true)
    }

    async fn abort_uploads(&self, bucket: &Bucket, rules: &Lifecycle, pass: &mut LifecyclePass) -> Result<(), Error> {
        if rules.rules.iter().all(|rule| rule.aborts_after_days.is_none()) {
            return Ok(());
        }
        let uploads = match self.lifecycles.operations.uploads(&bucket.name, "").await {
            // An upload that this release cannot decode must not keep objects from expiring.
            Err(Error::Corrupt(why)) => {
                tracing::warn!(bucket = bucket.name, why, "Lifecycle cannot abort incomplete multipart uploads.");
                worker::fail_quietly(format_args!("cannot list the uploads of bucket {}: {why}", bucket.name));
                pass.postponed += 1;
                return Ok(());
            }
            uploads => uploads?,
        };
        for upload in uploads {
            let end = rules.upload_end(&upload.key, upload.initiated_millis);
            if end.is_none_or(|(at, _)| at.millis() > pass.begun_millis) {
                continue;
            }
            match self.lifecycles.operations.abort_upload(&bucket.name, &upload.key, &upload.id).await {
                Ok(()) => {
                    self.sets.metrics.removed_by_lifecycle("upload");
                    pass.uploads += 1;
                }
                Err(Error::NoSuchUpload) => {}
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }

    /// Pauses for a tenth of `worked`, and returns whether clients made requests meanwhile.
    async fn has_clients(&self, worked: Duration) -> bool {
        let requests = || self.sets.requests();
        let before = requests();
        sleep(worked / 10).await;
        requests() != before
    }
}
