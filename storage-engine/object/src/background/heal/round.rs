//! A round of healing: finds the drives that are new or may lack writes, and brings them up to date.
//!
//! Drives that are about equally far behind are healed together. The groups run at the same time, and later rounds run
//! beside a long one, so that a rebuild of hours does not delay the repair of one missed write on another drive.
use super::fill::Target;
use super::{CONFIRM_MAX, Healer, confirm_epoch};
use crate::Error;
use crate::set::misses::Lag;
use anyhow::Context;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::feed::cursor::Position;
use storage_core::worker;
use storage_drive::interface::{Drive, DriveMirror};
use storage_drive::planted::{self, Planted};
use storage_drive::slot::SlotState;
use storage_drive::{DriveSlot, FilledLog, Healing, HealingStage, LogPlaces, Lsn, Membership};
use storage_model::record::BucketId;
use storage_model::version::Ballot;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout};

/// How often the progress of a drive is shown and saved.
const SHOW_EVERY: Duration = Duration::from_secs(1);
/// How long a drive is left alone after its healing has failed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Drives whose distances from the end of the logs differ by this many records, or by a factor of two, form one group.
const GROUP_RECORDS: Lsn = 500;
/// The number of buckets, the largest first, in which a newly opened drive is checked for lost shards.
const SPOT_CHECKED_BUCKETS: usize = 4;
/// The warning for a rebuild that fails in its last step.
const NOT_ADDED: &str = "Cannot add the rebuilt drive to the quorum.";

/// The failed last attempt to heal a drive.
pub(super) struct Retry {
    at: Instant,
    why: String,
}

/// A drive that this round alone heals.
struct Claim<'a> {
    slot: &'a Arc<DriveSlot>,
    drive: Arc<dyn Drive>,
    retry: MutexGuard<'a, Option<Retry>>,
}

impl Claim<'_> {
    fn finish(&mut self, failure: Option<String>) {
        *self.retry = failure.map(|why| Retry { at: Instant::now() + RETRY_AFTER, why });
    }
}

/// The point up to which a round makes the drives complete.
struct Mark {
    /// The ends of the logs when the round began.
    places: LogPlaces,
    /// Every write that began before this time has ended, and the drives that missed it are known.
    settled: Instant,
}

impl Healer {
    /// Runs one round. Unless `retries_at_once` is set, it skips the drives whose healing failed a moment ago.
    pub(super) async fn round(&self, retries_at_once: bool) {
        let places = self.places_of(&self.set.logs().heads());
        let mark = Mark { places, settled: self.set.misses.settle().await };
        let (mut new, mut lagging, mut complete) = (Vec::new(), Vec::new(), Vec::new());
        for (slot, claim) in self.slots.iter().zip(&self.claims) {
            let Ok(retry) = claim.try_lock() else { continue };
            let (group, drive) = match slot.state() {
                SlotState::Nobody { .. } => continue,
                SlotState::Joining { drive, .. } => (&mut new, drive),
                SlotState::Voting { drive, healing: None } if self.lag_of(slot) == Lag::None => (&mut complete, drive),
                SlotState::Voting { drive, .. } => (&mut lagging, drive),
            };
            match &*retry {
                _ if drive.health().offline.is_some() => {}
                Some(retry) if !retries_at_once && retry.at > Instant::now() => worker::fail_quietly(&retry.why),
                _ => group.push(Claim { slot, drive, retry }),
            }
        }
        let complete = complete.into_iter().map(async |claim| {
            if claim.drive.standing().whole_through.as_ref() != Some(&mark.places) {
                self.save_position(&*claim.drive, Some(mark.places.clone())).await;
            }
        });
        let heads = self.set.logs().heads();
        let distance = |claim: &Claim<'_>| {
            let start = self.start_for(std::slice::from_ref(&claim.drive));
            let slots = (0..heads.len()).filter(|slot| start.reads(*slot));
            slots.map(|slot| heads[slot].saturating_sub(start.place(slot))).max().unwrap_or(0)
        };
        let lagging = group_by_distance(lagging.into_iter().map(|claim| (distance(&claim), claim)).collect());
        let catch_ups = join_all(lagging.into_iter().map(|group| self.catch_up(group, &mark)));
        tokio::join!(join_all(complete), catch_ups, self.rebuild(new, &mark));
    }

    fn lag_of(&self, slot: &DriveSlot) -> Lag {
        self.set.misses.lag(slot.slot()).lag
    }

    /// Pairs these ends of the logs with the drives that they belong to.
    fn places_of(&self, heads: &[Lsn]) -> LogPlaces {
        let logs = self.set.logs().readable();
        Position::end(self.set.logs().set_logs(&logs), heads).places()
    }

    /// Returns the position from which all of these drives have to be compared.
    fn start_for(&self, drives: &[Arc<dyn Drive>]) -> Position {
        let marks: Vec<_> = drives.iter().map(|drive| drive.standing().whole_through).collect();
        let logs = self.set.logs().readable();
        Position::after(&earliest(&marks), self.set.logs().set_logs(&logs))
    }

    /// Rebuilds new drives, and adds them to the quorum.
    async fn rebuild(&self, claims: Vec<Claim<'_>>, mark: &Mark) {
        if claims.is_empty() {
            return;
        }
        let targets: Vec<_> = claims.iter().map(|claim| Target::new(claim.drive.clone(), false, true)).collect();
        let filled = self.fill_with_progress(&targets).await;
        if let Err(error) = &filled {
            worker::fail("Cannot finish the drive rebuild yet; it will be retried.", error);
        }
        let mut voting = Vec::new();
        for (mut claim, target) in claims.into_iter().zip(&targets) {
            match &filled {
                Err(error) => claim.finish(Some(error.to_string())),
                Ok(()) if !target.has_all_records() => claim.finish(target.failure().cloned()),
                Ok(()) => match self.add_to_quorum(&claim).await {
                    Ok(()) => voting.push(claim),
                    Err(why) => {
                        let why = format!("drive {}: {why}", self.set.drive_number(claim.slot.slot()));
                        worker::fail(NOT_ADDED, &why);
                        claim.finish(Some(why));
                    }
                },
            }
        }
        self.catch_up(voting, mark).await;
    }

    /// Makes a rebuilt drive count towards quorum. It must have every write that was decided before it joined (rule
    /// 28).
    async fn add_to_quorum(&self, Claim { slot, drive, .. }: &Claim<'_>) -> anyhow::Result<()> {
        // The drive has everything that the others have, so it may take over their garbage collection floor.
        let floor = self.floor_of_voters().await.context("no other drive responds")?;
        if floor > Ballot::ZERO {
            drive.raise_floor(floor).await?;
        }
        // The drive's own head is read first. Whatever is in its log is then in the other logs too, or follows there.
        let head: Lsn = *drive.head().borrow();
        let filled = Some(FilledLog { head, others: self.places_of(&self.set.logs().heads()) });
        let votes = |membership| Membership { joins_above: None, filled, ..membership };
        self.change_membership(&**drive, votes).await?;
        slot.set_state(SlotState::Voting { drive: drive.clone(), healing: Some(Healing::default()) });
        let drive = self.set.drive_number(slot.slot());
        tracing::info!(drive, "Drive rebuild finished; the drive counts towards quorum again.");
        // This deletes many files and may hang, so healing continues beside it.
        drop(timeout(CONFIRM_MAX, slot.with_source(|source| source.clean())).await);
        Ok(())
    }

    /// Copies missed writes to drives that count towards quorum. They are then in sync up to `mark`.
    async fn catch_up(&self, mut claims: Vec<Claim<'_>>, mark: &Mark) {
        if claims.is_empty() {
            return;
        }
        if let Err(error) = self.spot_check(&claims).await {
            return worker::fail("Drive catch-up failed and will be retried.", error);
        }
        let (mut before, mut targets) = (Vec::new(), Vec::new());
        for Claim { slot, drive, .. } in &claims {
            // A miss is recorded in the lag first and in the slot second, so they are read in the opposite order.
            let (missed, lag) = (slot.missed(), self.set.misses.lag(slot.slot()));
            if !self.repairer.if_distrusted(slot.slot(), self.save_position(&**drive, None)).await {
                return;
            }
            // After an interrupted write, every drive is compared. Its log is enough for that.
            let has_missed = slot.health().healing.is_some_and(|healing| healing.stage != HealingStage::Compared);
            targets.push(Target::new(drive.clone(), true, has_missed || lag.lag == Lag::Unknown));
            before.push((missed, lag));
        }
        // Interrupted writes may still be on their way to a drive. It handles requests in order, so this waits for
        // them.
        let epoch = self.set.epoch();
        if !join_all(self.voters().iter().map(|drive| confirm_epoch(&**drive, epoch)))
            .await
            .into_iter()
            .all(|done| done)
        {
            let error = "a drive did not confirm the current epoch";
            return worker::fail("Drive catch-up is postponed until all other drives respond.", error);
        }
        let fill = async {
            try_join_all(targets.iter().map(|target| self.decide_rebuilt_log(&*target.drive))).await?;
            self.fill_with_progress(&targets).await
        };
        if !planted::has(Planted::MissedForGood)
            && let Err(error) = fill.await
        {
            claims.iter_mut().for_each(|claim| claim.finish(Some(error.to_string())));
            return worker::fail("Drive catch-up failed and will be retried.", error);
        }
        for ((claim, target), (missed, lag)) in claims.iter_mut().zip(&targets).zip(before) {
            claim.finish(target.failure().cloned());
            if target.failure().is_none() && self.save_position(&*claim.drive, Some(mark.places.clone())).await {
                self.set.misses.caught_up(claim.slot.slot(), lag, mark.settled);
                claim.slot.set_in_sync(&claim.drive, missed);
            }
        }
    }

    /// Checks a sample of the shards of those drives that have just been opened.
    async fn spot_check(&self, claims: &[Claim<'_>]) -> Result<(), Error> {
        let is_new = |claim: &&Claim<'_>| self.lag_of(claim.slot) == Lag::Unknown;
        // A drive without a position is about to have all its shards checked.
        let unknown = claims.iter().filter(is_new).filter(|claim| claim.drive.standing().whole_through.is_some());
        let drives: Vec<_> = unknown.map(|claim| &*claim.drive).collect();
        if drives.is_empty() {
            return Ok(());
        }
        let mut buckets: Vec<BucketId> =
            self.store.buckets.list_stored().await?.iter().map(|bucket| bucket.id).collect();
        buckets.sort_by_cached_key(|bucket| Reverse(self.set.count(*bucket).bytes));
        buckets.truncate(SPOT_CHECKED_BUCKETS);
        join_all(drives.into_iter().map(|drive| self.repairer.spot_check(drive, &buckets))).await.into_iter().collect()
    }

    /// Gives the targets everything that the logs have now. Their slots show the progress.
    async fn fill_with_progress(&self, targets: &[Target]) -> Result<(), Error> {
        let drives: Vec<_> = targets.iter().map(|target| target.drive.clone()).collect();
        let progress = Progress::default();
        let note = |places, part| progress.set(places, part);
        let filling = self.fill(targets, self.start_for(&drives), &note);
        tokio::pin!(filling);
        let filled = loop {
            match timeout(SHOW_EVERY, &mut filling).await {
                Ok(filled) => break filled,
                Err(_) => self.report_progress(&drives, &progress).await,
            }
        };
        // A rebuilt drive goes on to catch up, which must not begin at the start of the logs again.
        if filled.is_err() || targets.iter().any(|target| !target.votes) {
            self.report_progress(&drives, &progress).await;
        }
        filled
    }

    async fn report_progress(&self, drives: &[Arc<dyn Drive>], progress: &Progress) {
        let (places, part) = progress.last.lock().clone();
        let seconds_left = progress
            .first
            .get()
            .filter(|(_, first)| part > *first)
            .map(|(begun, first)| (begun.elapsed().as_secs_f64() * (1.0 - part) / (part - first)) as u64);
        let names: Vec<String> = drives.iter().map(|drive| self.set.drive_number(drive.slot()).to_string()).collect();
        worker::progress(format_args!("{:.1} % copied to drive {}", part * 100.0, names.join(", ")));
        for drive in drives {
            if places.is_some() && places != drive.standing().whole_through {
                // If this fails, the drive is offline. When it returns, its rebuild resumes from an earlier position.
                self.save_position(&**drive, places.clone()).await;
            }
            self.slots[drive.slot()].set_progress(drive, (part * 1_000.0) as u32, seconds_left);
        }
    }

    /// Saves up to where a drive is in sync. Returns `false`, and fails the current pass, if the drive cannot.
    async fn save_position(&self, drive: &dyn Drive, whole_through: Option<LogPlaces>) -> bool {
        // The position of a drive that has lost shards stays erased, so that a restart does not forget about them.
        let trusted = || whole_through.filter(|_| !self.repairer.is_distrusted(drive.slot()));
        self.save_progress(drive, |membership| Membership { whole_through: trusted(), ..membership }).await
    }
}

/// Groups items whose distances are similar, the shortest distances first.
fn group_by_distance<T>(mut items: Vec<(Lsn, T)>) -> Vec<Vec<T>> {
    items.sort_by_key(|(distance, _)| *distance);
    let mut groups: Vec<(Lsn, Vec<T>)> = Vec::new();
    for (distance, item) in items {
        match groups.last_mut() {
            Some((shortest, group)) if distance <= *shortest * 2 + GROUP_RECORDS => group.push(item),
            _ => groups.push((distance, vec![item])),
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}

/// The progress of a rebuild or catch-up.
#[derive(Default)]
struct Progress {
    /// The time and the fraction of the first report. A rebuild that resumes does not begin at zero.
    first: OnceLock<(Instant, f64)>,
    last: Mutex<(Option<LogPlaces>, f64)>,
}

impl Progress {
    /// Updates the progress. `places` are the log positions up to which the drives have everything, and `part` is the
    /// completed fraction.
    fn set(&self, places: Option<LogPlaces>, part: f64) {
        _ = self.first.set((Instant::now(), part));
        let mut progress = self.last.lock();
        *progress = (places.or(progress.0.take()), part);
    }
}

/// Returns log positions that are at or before all of the marks.
fn earliest(marks: &[Option<LogPlaces>]) -> LogPlaces {
    let Some((Some(first), rest)) = marks.split_first() else { return LogPlaces::new() };
    let mut places = first.clone();
    for mark in rest {
        let Some(mark) = mark else { return LogPlaces::new() };
        for (slot, place) in places.iter_mut().enumerate() {
            match mark.get(slot) {
                Some((drive, lsn)) if *drive == place.0 => place.1 = place.1.min(*lsn),
                _ => place.1 = 0,
            }
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use super::group_by_distance;

    #[test]
    fn a_drive_that_is_far_behind_does_not_hold_up_the_others() {
        let drives = vec![(90_000, 'a'), (0, 'b'), (400, 'c'), (150_000, 'd'), (2_000, 'e')];
        assert_eq!(group_by_distance(drives), [vec!['b', 'c'], vec!['e'], vec!['a', 'd']]);
    }
}
