//! Background verification (anti-entropy) for one link: slowly and continuously compares pages of keys with the peer
//! and repairs the differences.
//!
//! A difference that remains after the link has caught up indicates a bug or data loss at the peer. It is counted,
//! logged as an error and resent. A long pass resumes after a restart, and only complete passes are counted. One cancel-safe
//! task runs per link, while this process owns the link and the link has caught up.
mod progress;
mod recent;
mod turns;

pub(crate) use progress::subject;
pub(crate) use turns::Turns;

use super::verify::{Comparison, Fate, is_live};
use isthmus_journal::Journal;
use isthmus_link::reconcile::{Difference, Item};
use isthmus_report::ProofReport;
use isthmus_report::labels::LinkLabels;
use isthmus_telemetry::metrics::Metrics;
use progress::Progress;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_model::version::VersionId;
use storage_object::passes::{PassKind, PassStatus};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// The rate limits of background verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The approximate number of versions compared per page.
    pub page_items: usize,
    /// The minimum pause between two verification passes, and before retrying a page whose comparison failed.
    pub pause: Duration,
    /// The minimum time between the end of one verification pass and the start of the next. The longer of this and `pause`
    /// applies.
    pub after_pass: Duration,
    /// The pause after each page, as a multiple of the time that the page took. It is capped at one minute.
    pub rest: u32,
}

/// The longest rest after a page. A page that took long, or failed after all its attempts, was slow for other reasons
/// than its size, and the proof must come to its end all the same.
const REST_MAX: Duration = Duration::from_mins(1);

/// What a page costs apart from reading its versions. By default, it limits a site to five pages per second.
const PAGE_OVERHEAD: Duration = Duration::from_millis(4);

/// How many versions that were deleted at the peer are checked again at the end of a pass. Usually the peer has replicated
/// the delete to this site by then.
const RECHECKED_MAX: usize = 256;

/// The pause between verification passes at a target that charges per request. A pass takes at least one request per
/// 1,000 versions.
const PAID_PAUSE: Duration = Duration::from_hours(24);

/// A link's verification is overdue if no pass finishes for this long.
const OVERDUE_MILLIS: u64 = 30 * 86_400_000;
/// The time between two saves of a pass, as a multiple of [`Pace::pause`]. By default it is a minute.
const PAUSES_PER_SAVE: u64 = 12;

const UNTIL_CAUGHT_UP: &str = "until the link has caught up";

impl Pace {
    /// Returns slower verification rates, for an external S3 target that charges per request.
    pub fn paid_by_request(self) -> Pace {
        Pace { after_pass: PAID_PAUSE, ..self }
    }

    /// How long to rest after a page that took so long.
    fn rest_after(&self, took: Duration) -> Duration {
        took.saturating_mul(self.rest).min(REST_MAX)
    }
}

impl Default for Pace {
    /// Uses one fiftieth of the time, and more only where a page takes longer than a second. A page takes 0.1 s at both
    /// sites on real drives, so that changes do not wait for it.
    fn default() -> Self {
        Pace { page_items: 2_048, pause: Duration::from_secs(5), after_pass: Duration::ZERO, rest: 50 }
    }
}

/// A pass over all keys.
#[derive(Default, Serialize, Deserialize)]
struct Pass {
    began_at: u64,
    is_open: bool,
    after: Option<String>,
    versions: u64,
    tombstones: Tombstones,
    /// The number of local versions that were permanently deleted at the peer.
    deleted_there: u64,
    /// The keys and IDs of the first [`RECHECKED_MAX`] of them.
    #[serde(skip)]
    to_recheck: Vec<(String, VersionId)>,
    /// Whether every version compared so far was at the peer, or is there after a repair.
    is_proven: bool,
    /// Whether the current objects are compared too. That reads each page again, so every second pass does it.
    compares_current: bool,
}

impl Pass {
    fn next(&self, began_at: u64) -> Pass {
        let compares_current = !(self.compares_current && self.is_proven);
        Pass { began_at, is_open: true, is_proven: true, compares_current, ..Pass::default() }
    }
}

/// What a pass has seen of permanently deleted versions.
#[derive(Default, Serialize, Deserialize)]
struct Tombstones {
    count: u64,
    /// When the oldest of the versions was permanently deleted, in Unix milliseconds.
    oldest_at: Option<u64>,
    /// The number of permanent deletes that the link should have sent, and that the peer did not have.
    unacked: u64,
}

impl Tombstones {
    fn add(&mut self, items: &[Item]) {
        let purged = || items.iter().filter_map(|item| item.purged_at);
        self.count += purged().count() as u64;
        self.oldest_at = self.oldest_at.into_iter().chain(purged().min()).min();
    }
}

/// The background verification task of one link.
pub struct Proof {
    pub labels: LinkLabels,
    pub pace: Pace,
    pub metrics: Arc<Metrics>,
    pub show: watch::Sender<Option<ProofReport>>,
}

impl Proof {
    /// Verifies the link until the future is dropped, and shares its pace with the other users of `turns`.
    pub(crate) async fn run(
        self,
        mut links: watch::Receiver<Arc<Comparison>>,
        turns: Arc<Turns>,
        journal: Option<Arc<dyn Journal>>,
    ) {
        let mut report = links.borrow().watch.report.clone();
        let worker = Worker::start_temporary(format!("verify/{}/{}", self.labels.rule, self.labels.peer));
        let mut progress = Progress::default();
        let mut pause = self.pace.pause;
        // The epoch of the lease under which the progress was loaded.
        let mut epoch: Option<u64> = None;
        // The position in the change feed from which recent changes are verified.
        let mut cursor = None;
        // The pass's entry in `isthmus status`, which is removed when this is dropped.
        let mut listed: Option<Arc<PassStatus>> = None;
        loop {
            let until = Instant::now() + pause;
            let has_begun = progress.pass.is_open;
            let link = links.borrow().clone();
            // Read before the rest, which gives the link time to send them. The link reports a feed that fails.
            let changed =
                if has_begun { timeout(pause, recent::changed_keys(&link, &mut cursor)).await.ok() } else { None };
            sleep_until(until).await;
            pause = self.pace.pause;

            // A link that has moved to another process is no longer listed here.
            if !is_live(&report.borrow()) {
                worker.wait(UNTIL_CAUGHT_UP);
                if report.wait_for(|now| is_live(now) || (now.is_standby() && listed.is_some())).await.is_err() {
                    return;
                }
                listed.take_if(|_| report.borrow().is_standby());
            }

            let _turn = turns.take(&self.labels.peer, has_begun, self.pace.rest_after(PAGE_OVERHEAD)).await;
            let mut changed = changed.and_then(Result::ok);
            if links.has_changed().unwrap_or(true) {
                // The pass so far was made under a rule that has changed.
                progress = Progress::default();
                epoch = None;
                changed = None;
            }
            let link = links.borrow_and_update().clone();
            if !link.is_settled() {
                // A link that has not caught up differs without being wrong.
                worker.wait(UNTIL_CAUGHT_UP);
                continue;
            }

            // Only the link's owner loads and saves the progress, and it loads it again under each new lease.
            let started = Instant::now();
            let route = link.watch.route.borrow().clone();
            let saving = journal.as_deref().zip(route.as_deref().filter(|route| route.claim.is_held()));
            let step = async {
                if let Some((journal, route)) = saving
                    && epoch != Some(route.claim.epoch)
                {
                    let selection = format!("{:?}", link.sides().projection);
                    progress = Progress::load(journal, &route.id, selection).await?;
                    epoch = Some(route.claim.epoch);
                }
                if !progress.pass.is_open {
                    progress.pass = progress.pass.next(link.clock.now_millis());
                }

                for fate in recent::compare(&link, changed.unwrap_or_default()).await? {
                    self.count(fate);
                }
                let is_last = self.page(&link, &mut progress.pass, &turns).await?;
                worker::progress(format_args!("{} versions compared", progress.pass.versions));
                if is_last && !links.has_changed().unwrap_or(true) {
                    self.end(&mut progress, link.clock.now_millis());
                }

                if let Some((journal, route)) = saving {
                    let every_millis = self.pace.pause.as_millis() as u64 * PAUSES_PER_SAVE;
                    progress.save(journal, &route.id, link.clock.now_millis(), every_millis).await?;
                }
                anyhow::Ok(is_last)
            };
            let compared = worker.pass(async { step.await.inspect_err(|error| worker::fail_quietly(error)) }).await;
            listed = Some(self.publish(&progress, &turns));

            let rest = self.pace.rest_after(started.elapsed());
            pause = match compared {
                Ok(true) => (pause + rest).max(self.pace.after_pass),
                Ok(false) => rest,
                Err(_) => pause + rest,
            };

            // An error that repeats is logged once.
            let last_error = compared.err().map(|error| error.to_string());
            if let Some(error) = &last_error
                && self.show.borrow().as_ref().is_none_or(|shown| shown.last_error != last_error)
            {
                let LinkLabels { rule, peer, .. } = &self.labels;
                tracing::warn!(%rule, %peer, error, "Background verification of the peer failed; will retry.");
            }
            self.update(|shown| shown.last_error = last_error);
        }
    }

    fn publish(&self, Progress { pass, finished_at, verified_at, .. }: &Progress, turns: &Turns) -> Arc<PassStatus> {
        if let Some(at) = verified_at {
            self.metrics.verified_at(&self.labels, *at);
        }
        self.update(|shown| {
            (shown.began_at, shown.versions, shown.behind_key) = (pass.began_at, pass.versions, pass.after.clone());
            shown.verified_at = verified_at.or(shown.verified_at);
        });
        let scope = format!("rule {} to {}", self.labels.rule, self.labels.peer);
        let due_at = finished_at.unwrap_or(pass.began_at) + OVERDUE_MILLIS;
        turns.passes.show(PassKind::Verification, &scope, *finished_at, due_at)
    }

    /// Compares one page; returns whether it was the last.
    async fn page(&self, link: &Comparison, pass: &mut Pass, turns: &Turns) -> Result<bool, super::reconcile::Error> {
        let sides = link.sides();
        let started = Instant::now();
        let page = sides.page(pass.after.clone(), self.pace.page_items).await?;
        // Only the local work delays other links, because waiting for a distant peer costs nothing.
        turns.delay(self.pace.rest_after(started.elapsed()));
        let versions = page.items.len() as u64;
        let range = page.range.clone();
        let end = range.upto.clone();
        pass.tombstones.add(&page.items);

        let mut deleted_there = Vec::new();
        for fate in link.compare_and_repair(&sides, page).await? {
            if let Fate::Pending(missing) | Fate::Stands(missing, _) = &fate {
                pass.tombstones.unacked += u64::from(link.is_purged(missing).await?);
            }
            if let Fate::DeletedThere(key, id) = &fate {
                deleted_there.push((key.clone(), *id));
            }
            pass.is_proven &= self.count(fate);
        }

        if pass.compares_current
            && let Some(tally) = Box::pin(link.compare_current_in_background(range)).await?
            && tally.repaired + tally.faults() > 0
        {
            let repaired = tally.repaired;
            let remaining = tally.faults();
            let LinkLabels { rule, bucket, peer } = &self.labels;
            tracing::warn!(%rule, %peer, %bucket, repaired, remaining, "Background verification found current objects that differ between this site and the peer.");
            pass.is_proven &= remaining == 0;
            self.add_differences(repaired + remaining, repaired);
        }

        // The peer's deletes usually arrive here before the pass ends, and those that have are not reported.
        pass.deleted_there += deleted_there.len() as u64;
        pass.to_recheck.extend(deleted_there.into_iter().take(RECHECKED_MAX - pass.to_recheck.len()));
        if end.is_none() {
            for (key, id) in std::mem::take(&mut pass.to_recheck) {
                let here = link.store.stat(&link.bucket, &key, id).await;
                let is_deleted_here = here.is_ok_and(|here| here.is_none_or(|version| version.purged().is_some()));
                pass.deleted_there -= u64::from(is_deleted_here);
            }
        }

        pass.versions += versions;
        pass.is_open = end.is_some();
        pass.after = end;
        Ok(!pass.is_open)
    }

    /// Counts a difference; returns whether the version is at the peer now.
    fn count(&self, fate: Fate) -> bool {
        let (difference, reason) = match fate {
            // Not a fault: it may be a conflict of tags, which the site that won will send.
            Fate::Covered => return true,
            // Not a fault either: the version had arrived, and the peer's delete takes precedence.
            Fate::DeletedThere(..) => return true,
            Fate::Pending(_) => return false,
            Fate::Repaired(difference) => (difference, None),
            Fate::Stands(difference, reason) => {
                (difference, Some(reason.unwrap_or_else(|| "the version exists only at the peer".into())))
            }
        };
        let kind = match &difference {
            Difference::OnlyHere { .. } => "missing there",
            Difference::Unlike { .. } => "unlike",
            Difference::OnlyThere { .. } => "missing here",
        };
        let is_repaired = reason.is_none();
        let (key, version_id) = difference.place();
        let LinkLabels { rule, bucket, peer } = &self.labels;
        tracing::error!(%rule, %peer, %bucket, key, %version_id, kind, is_repaired, reason, "Background verification found a version that differs between this site and the peer.");
        self.add_differences(1, is_repaired.into());
        is_repaired
    }

    fn add_differences(&self, found: u64, repaired: u64) {
        self.metrics.differed(&self.labels, found);
        self.update(|shown| {
            shown.differences += found;
            shown.repaired += repaired;
        });
    }

    fn end(&self, progress: &mut Progress, now: u64) {
        let pass = &progress.pass;
        let Tombstones { count, oldest_at, unacked } = pass.tombstones;
        self.metrics.tombstones(&self.labels, count, oldest_at, unacked);
        self.update(|shown| {
            (shown.tombstones, shown.oldest_tombstone_at) = (Some(count), oldest_at);
            shown.unacked_tombstones = Some(unacked);
            shown.deleted_at_peer = Some(pass.deleted_there);
        });
        progress.verified_at = pass.is_proven.then_some(pass.began_at).or(progress.verified_at);
        progress.finished_at = Some(now);
    }

    fn update(&self, change: impl FnOnce(&mut ProofReport)) {
        self.show.send_modify(|shown| change(shown.get_or_insert_default()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_grows_with_the_page_and_is_limited() {
        let rest = |millis| Pace::default().rest_after(Duration::from_millis(millis));
        assert_eq!(rest(100), Duration::from_secs(5));
        assert_eq!(rest(49_000), REST_MAX, "a page that failed after all its attempts");
    }
}
