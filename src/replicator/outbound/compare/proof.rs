//! Background verification (anti-entropy) for one link: slowly and continuously compares pages of keys with the peer
//! and repairs the differences.
//!
//! A difference that remains after the link has caught up indicates a bug or data loss at the peer. It is counted,
//! logged as an error and resent. A restart begins a new pass, and only complete passes are counted. One cancel-safe
//! task runs per link, while this process owns the link and the link has caught up.
mod turns;

pub(crate) use turns::Turns;

use super::verify::{Comparison, Fate, is_live};
use isthmus_link::reconcile::{Difference, Item};
use isthmus_report::ProofReport;
use isthmus_report::labels::LinkLabels;
use isthmus_telemetry::metrics::Metrics;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_model::version::VersionId;
use tokio::sync::watch;
use tokio::time::Instant;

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
const REST_MAX: Duration = Duration::from_secs(60);

/// What a page costs apart from reading its versions. By default, it limits a site to five pages per second.
const PAGE_OVERHEAD: Duration = Duration::from_millis(4);

/// How many versions that were deleted at the peer are checked again at the end of a pass. Usually the peer has replicated
/// the delete to this site by then.
const RECHECKED_MAX: usize = 256;

/// Passes at a target that is paid by the request: each costs one or more for 1,000 versions.
const PAID_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);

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

/// A pass that is under way.
#[derive(Default)]
struct Pass {
    began_at: u64,
    after: Option<String>,
    versions: u64,
    tombstones: Tombstones,
    /// The number of local versions that were permanently deleted at the peer.
    deleted_there: u64,
    /// The keys and IDs of the first [`RECHECKED_MAX`] of them.
    to_recheck: Vec<(String, VersionId)>,
    /// Everything compared so far was at the peer, or is there after a repair.
    is_proven: bool,
    /// Whether the current objects are compared too. That reads each page again, so every second pass does it.
    compares_current: bool,
}

/// What a pass has seen of permanently deleted versions.
#[derive(Default)]
struct Tombstones {
    count: u64,
    /// When the oldest was deleted, Unix milliseconds.
    oldest_at: Option<u64>,
    /// Those that the link should bring and the peer did not have.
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
    /// Verifies the link until the future is dropped. `links` provides its current settings.
    pub async fn run(self, links: watch::Receiver<Arc<Comparison>>) {
        self.run_in_turns(links, Arc::default()).await;
    }

    /// Verifies the link like [`Proof::run`], and shares its pace with the other users of `turns`.
    pub(crate) async fn run_in_turns(self, mut links: watch::Receiver<Arc<Comparison>>, turns: Arc<Turns>) {
        let mut report = links.borrow().watch.report.clone();
        let worker = Worker::start_temporary(format!("verify/{}/{}", self.labels.rule, self.labels.peer));
        let mut pass: Option<Pass> = None;
        let (mut pause, mut compares_current) = (self.pace.pause, true);
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, self.pace.pause)).await;
            if !is_live(&report.borrow()) {
                worker.wait(UNTIL_CAUGHT_UP);
                if report.wait_for(is_live).await.is_err() {
                    return;
                }
            }
            let _turn = turns.take(&self.labels.peer, pass.is_some(), self.pace.rest_after(PAGE_OVERHEAD)).await;
            if links.has_changed().unwrap_or(true) {
                // The pass so far was made under a rule that has changed.
                pass = None;
            }
            let link = links.borrow_and_update().clone();
            if !link.is_settled() {
                // A link that has not caught up differs without being wrong.
                worker.wait(UNTIL_CAUGHT_UP);
                continue;
            }
            let started = Instant::now();
            let mut current = pass.take().unwrap_or_else(|| Pass { compares_current, ..self.begin(&link) });
            let page = async {
                let compared = self.page(&link, &mut current, &turns).await;
                worker::progress(format_args!("{} versions compared", current.versions));
                compared.inspect_err(|error| worker::fail_quietly(error))
            };
            let compared = worker.pass(page).await;
            if links.has_changed().unwrap_or(true) {
                continue;
            }
            let rest = self.pace.rest_after(started.elapsed());
            pause += rest;
            let last_error = match compared {
                Ok(true) => {
                    self.end(&current);
                    compares_current = !(current.compares_current && current.is_proven);
                    pause = pause.max(self.pace.after_pass);
                    None
                }
                Ok(false) => {
                    (pass, pause) = (Some(current), rest);
                    None
                }
                Err(error) => {
                    pass = Some(current);
                    Some(error.to_string())
                }
            };
            if let Some(error) = &last_error
                && self.show.borrow().as_ref().is_none_or(|shown| shown.last_error != last_error)
            {
                let LinkLabels { rule, peer, .. } = &self.labels;
                storage_core::warn!(%rule, %peer, error, "Background verification of the peer failed; will retry.");
            }
            self.update(|shown| shown.last_error = last_error);
        }
    }

    fn begin(&self, link: &Comparison) -> Pass {
        let began_at = link.clock.now_millis();
        self.update(|shown| (shown.began_at, shown.versions, shown.behind_key) = (began_at, 0, None));
        Pass { began_at, is_proven: true, ..Pass::default() }
    }

    /// Compares one page; returns whether it was the last.
    async fn page(&self, link: &Comparison, pass: &mut Pass, turns: &Turns) -> Result<bool, super::reconcile::Error> {
        let sides = link.sides();
        let started = Instant::now();
        let page = sides.page(pass.after.clone(), self.pace.page_items).await?;
        // Only the local work delays other links, because waiting for a distant peer costs nothing.
        turns.delay(self.pace.rest_after(started.elapsed()));
        let (versions, end) = (page.items.len() as u64, page.range.upto.clone());
        pass.tombstones.add(&page.items);
        let (range, mut deleted_there) = (page.range.clone(), Vec::new());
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
            && let Some(tally) = Box::pin(link.compare_current(range, &[])).await?
        {
            pass.is_proven &= tally.faults() == 0;
            self.count_current(tally.repaired, tally.faults());
        }
        pass.deleted_there += deleted_there.len() as u64;
        pass.to_recheck.extend(deleted_there.into_iter().take(RECHECKED_MAX - pass.to_recheck.len()));
        if end.is_none() {
            for (key, id) in std::mem::take(&mut pass.to_recheck) {
                let here = link.store.stat(&link.bucket, &key, id).await;
                pass.deleted_there -= u64::from(here.is_ok_and(|here| here.is_none_or(|v| v.purged().is_some())));
            }
        }
        pass.versions += versions;
        pass.after.clone_from(&end);
        self.update(|shown| (shown.versions, shown.behind_key) = (pass.versions, pass.after.clone()));
        Ok(end.is_none())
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
        let (is_repaired, (key, version_id)) = (reason.is_none(), difference.place());
        let LinkLabels { rule, bucket, peer } = &self.labels;
        storage_core::error!(%rule, %peer, %bucket, key, %version_id, kind, is_repaired, reason, "Background verification found a version that differs between this site and the peer.");
        self.metrics.differed(&self.labels, 1);
        self.update(|shown| {
            shown.differences += 1;
            shown.repaired += u64::from(is_repaired);
        });
        is_repaired
    }

    /// Counts the current objects that a site had lost, or served although they were deleted.
    fn count_current(&self, repaired: u64, remaining: u64) {
        if repaired + remaining == 0 {
            return;
        }
        let LinkLabels { rule, bucket, peer } = &self.labels;
        storage_core::warn!(%rule, %peer, %bucket, repaired, remaining, "Background verification found current objects that differ between this site and the peer.");
        self.metrics.differed(&self.labels, repaired + remaining);
        self.update(|shown| {
            shown.differences += repaired + remaining;
            shown.repaired += repaired;
        });
    }

    fn end(&self, pass: &Pass) {
        let Tombstones { count, oldest_at, unacked } = pass.tombstones;
        self.metrics.tombstones(&self.labels, count, oldest_at, unacked);
        self.update(|shown| {
            (shown.tombstones, shown.oldest_tombstone_at) = (Some(count), oldest_at);
            shown.unacked_tombstones = Some(unacked);
            shown.deleted_at_peer = Some(pass.deleted_there);
        });
        if !pass.is_proven {
            return;
        }
        self.metrics.verified_at(&self.labels, pass.began_at);
        self.update(|shown| shown.verified_at = Some(pass.began_at));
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
