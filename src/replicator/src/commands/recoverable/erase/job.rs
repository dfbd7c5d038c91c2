//! Runs erasures as jobs in the journal. Any replicator of the site accepts one, and the one with the lease repeats its
//! rounds until no site has the data, or an operator has taken over the sites that may.
//!
//! A job asks peers as this site, and each peer decides at every step what this site may do. It needs no credentials.
use super::round::{self, Answer, Steps};
use super::{erase, erase_for_administrator};
use crate::Replicator;
use crate::commands::recoverable::Removal;
use crate::error::AdminError;
use crate::operations::jobs::LeasedJobs;
use async_trait::async_trait;
use futures::FutureExt;
use isthmus_report::erasure::{ErasureFailure, ErasureProgress, ErasureReport, ErasureRequest, Obstacle};
use isthmus_report::recoverable::RemovalStep;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SKEW_MAX_MILLIS;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The most unfinished erasures, and the most that run a round at once.
const UNFINISHED_MAX: usize = 1_000;
const WORKING_MAX: usize = 4;
const STEP_TIMEOUT: Duration = Duration::from_mins(2);
/// How often a waiting erasure looks for a new request, and for a site that has returned.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The longest pause between rounds: if sites only have to answer, and if they have to read their drives again.
const SHORT_PAUSE_MAX: Duration = Duration::from_mins(1);
const LONG_PAUSE_MAX: Duration = Duration::from_hours(1);
/// How long the record of a finished erasure stays for the commands that follow it. It names the keys.
const KEPT_MILLIS: u64 = 10 * 60_000;
/// How soon after the command a round must begin in order to erase the versions that are dated in the future.
const PROMPT_MILLIS: u64 = 10 * 60_000;
const FORGET_EVERY: Duration = Duration::from_mins(1);

/// The parameters that select erasures, and one of their sites.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Selection {
    id: Option<String>,
    site: String,
}

/// Starts an erasure, or joins the unfinished one of the same keys, which then also covers what was written since.
pub async fn start(replicator: &Replicator, asked: Removal) -> Result<ErasureReport, AdminError> {
    let keys = BTreeSet::from_iter(asked.more_keys()?.into_iter().chain([asked.key.clone()]));
    let (bucket, is_prefix, asked_millis) = (asked.bucket.clone(), asked.is_prefix, asked.through_millis);
    let here = erase_for_administrator(replicator, Removal { dry_run: true, step: None, ..asked }).await?;

    // A time in the future would make a waiting erasure delete what clients have yet to write.
    let store_millis = here.now_millis.unwrap_or_else(|| replicator.now_millis());
    let through_millis = asked_millis.unwrap_or(store_millis).min(store_millis + SKEW_MAX_MILLIS);

    // Another replicator of the site may have accepted an erasure.
    let jobs = &replicator.jobs;
    let _turn = jobs.erasure_requests.lock().await;
    jobs.reload().await?;
    let mut unfinished = jobs.erasures();
    unfinished.retain(|it| !it.is_finished());
    let same = unfinished.iter().position(|ErasureReport { request, .. }| {
        request.bucket == bucket && request.keys == keys && request.is_prefix == is_prefix
    });
    let now = replicator.now_millis();
    let mut erasure = match same {
        Some(position) => unfinished.swap_remove(position),
        None if unfinished.len() >= UNFINISHED_MAX => {
            let why = format!("{UNFINISHED_MAX} erasures are unfinished; run `isthmus status` to see why");
            return Err(AdminError::Conflict(why));
        }
        None => ErasureReport {
            id: format!("{now}-{}", storage_drive::entropy::id().as_simple()),
            request: ErasureRequest { bucket, keys, is_prefix, site: here.site, ..ErasureRequest::default() },
            progress: ErasureProgress::default(),
        },
    };

    let request = &mut erasure.request;
    request.through_millis = request.through_millis.max(Some(through_millis));
    request.peers.extend(here.peers);
    request.released.clear();
    request.number += 1;
    request.changed_at = now;
    jobs.save_erasure_request(&erasure.id, &erasure.request).await?;
    Ok(erasure)
}

/// Lists the unfinished and recent erasures, or only the selected one.
pub async fn list(replicator: &Replicator, selection: &Selection) -> Result<Vec<ErasureReport>, AdminError> {
    let jobs = &replicator.jobs;
    jobs.reload().await?;
    Ok(selection.id.as_deref().map_or_else(|| jobs.erasures(), |id| Vec::from_iter(jobs.erasure(id))))
}

/// Makes the selected erasures stop waiting for a site, and returns how many did wait for it.
pub async fn end_wait(replicator: &Replicator, selection: &Selection) -> Result<usize, AdminError> {
    let _turn = replicator.jobs.erasure_requests.lock().await;
    let mut waiting = list(replicator, selection).await?;
    waiting.retain(|it| it.awaited().iter().any(|(site, _)| *site == selection.site));
    for erasure in &mut waiting {
        erasure.request.released.insert(selection.site.clone());
        erasure.request.changed_at = replicator.now_millis();
        replicator.jobs.save_erasure_request(&erasure.id, &erasure.request).await?;
    }
    Ok(waiting.len())
}

/// Runs the site's erasures whenever this process gets the lease, and forgets the finished ones, until the future is dropped.
pub(super) async fn run(replicator: Arc<Replicator>) {
    let turns = Arc::new(Semaphore::new(WORKING_MAX));
    let pending = || {
        let unfinished = replicator.jobs.erasures().into_iter().filter(|it| !it.is_finished());
        BTreeMap::from_iter(unfinished.map(|it| (it.id.clone(), it.id)))
    };
    let work = |id: String| repeat_rounds(replicator.clone(), turns.clone(), id).boxed();
    let (jobs, claims) = (&*replicator.jobs, &replicator.shared.claims);
    let erasures = LeasedJobs { name: "erasures", jobs, claims, pending: &pending, work: &work };
    tokio::join!(erasures.run(|| super::knows_peers(&replicator)), forget_finished(&replicator));
}

async fn forget_finished(replicator: &Replicator) {
    loop {
        sleep(FORGET_EVERY).await;
        let now = replicator.now_millis();

        // The journal's failures have a finding of their own, and the next pass repeats this one.
        _ = replicator.jobs.forget_erasures(&|erasure: &ErasureReport| is_expired(erasure, now)).await;
    }
}

fn is_expired(erasure: &ErasureReport, now: u64) -> bool {
    let finished_at = erasure.progress.tried_at.max(erasure.request.changed_at);
    erasure.is_finished() && now.abs_diff(finished_at) >= KEPT_MILLIS
}

/// Whether the next round comes after the command has ended, so that clients may have written the keys again.
fn is_belated(erasure: &ErasureReport, now: u64) -> bool {
    erasure.is_answered() || now.abs_diff(erasure.request.changed_at) > PROMPT_MILLIS
}

/// Runs each round of an erasure when it is due. It outlasts the last one, because a command may join the erasure just then.
async fn repeat_rounds(replicator: Arc<Replicator>, turns: Arc<Semaphore>, id: String) {
    let mut schedule = Schedule::default();
    let mut ended = Instant::now();
    while let Some(erasure) = replicator.jobs.erasure(&id) {
        if !schedule.is_due(&erasure, reachable(&replicator, &erasure), ended.elapsed()) {
            sleep(LOOK_EVERY).await;
            continue;
        }

        let _turn = turns.acquire().await;
        let spares_future = is_belated(&erasure, replicator.now_millis());
        let job = Job { replicator: &replicator, id: &id, request: &erasure.request, spares_future };
        let mut progress = round::run(&job, &erasure.request, erasure.progress.clone()).await;
        progress.tried_at = replicator.now_millis();
        while replicator.jobs.save_erasure_progress(&id, &progress).await.is_err() {
            sleep(LOOK_EVERY).await;
        }
        ended = Instant::now();

        // The command that follows the erasure may be gone.
        let (bucket, was_answered) = (erasure.request.bucket.clone(), erasure.is_answered());
        if (ErasureReport { progress, ..erasure }).is_finished() {
            tracing::info!(bucket, id, "An erasure has finished.");
        } else if !was_answered {
            tracing::warn!(bucket, id, "An erasure has left data at a site; `isthmus status` shows what it waits for.");
        }
    }
}

/// Returns the IDs of this site, and of those of an erasure's sites that are connected.
fn reachable(replicator: &Replicator, erasure: &ErasureReport) -> BTreeSet<String> {
    let set = replicator.links.applied();
    let is_involved =
        |site: &str| erasure.request.peers.contains_key(site) || erasure.progress.sites.contains_key(site);
    let peers = set.peers.values().filter(|peer| is_involved(&peer.site_id));
    let connected = peers.filter(|peer| replicator.channel.is_connected(&peer.name));
    connected.map(|peer| peer.site_id.clone()).chain([erasure.request.site.clone()]).collect()
}

/// Decides when an erasure needs another round. Pure.
#[derive(Default)]
struct Schedule {
    /// The sites that were reachable at the last look.
    reachable: BTreeSet<String>,
    /// The rounds since the last request, or since a site has returned.
    retries: u32,
}

impl Schedule {
    /// Whether a round must begin now. `idle` is the time since the last one has ended.
    fn is_due(&mut self, erasure: &ErasureReport, reachable: BTreeSet<String>, idle: Duration) -> bool {
        let mut awaited = erasure.awaited();
        awaited.retain(|(site, _)| reachable.contains(*site));
        let has_returned = awaited.iter().any(|(site, _)| !self.reachable.contains(*site));
        self.reachable = reachable;
        if has_returned || !erasure.is_answered() {
            self.retries = 0;
            return true;
        }

        let is_costly = awaited.iter().any(|(_, obstacle)| *obstacle != Obstacle::Unavailable);
        let (factor, longest) = if is_costly { (4_u64, LONG_PAUSE_MAX) } else { (2, SHORT_PAUSE_MAX) };
        let pause = Duration::from_secs(factor.saturating_pow(self.retries + 1)).min(longest);
        let is_due = !awaited.is_empty() && idle >= pause;
        self.retries += u32::from(is_due);
        is_due
    }
}

/// The steps of one job.
struct Job<'a> {
    replicator: &'a Replicator,
    id: &'a str,
    request: &'a ErasureRequest,
    spares_future: bool,
}

#[async_trait]
impl Steps for Job<'_> {
    async fn step(&self, peer: Option<&str>, erases: bool, step: Option<&str>) -> Answer {
        let ErasureRequest { bucket, keys, is_prefix, through_millis, .. } = self.request;
        let keys = Vec::from_iter(keys);
        let Some((key, more_keys)) = keys.split_first() else {
            return Err(ErasureFailure::Refused("the erasure names no key".into()));
        };
        let asked = Removal {
            bucket: bucket.clone(),
            key: String::clone(key),
            more_keys: Some(serde_json::json!(more_keys).to_string()),
            is_prefix: *is_prefix,
            through_millis: *through_millis,
            spares_future: self.spares_future,
            dry_run: !erases,
            peer: peer.map(String::from),
            step: step.map(String::from),
            ..Removal::default()
        };

        match timeout(STEP_TIMEOUT, erase(self.replicator, asked)).await {
            Ok(Ok(step)) => Ok(step),
            // The bucket has gone since the erasure began. A peer gives the same answer then.
            Ok(Err(AdminError::NotFound(_))) => Ok(RemovalStep { needs_administrator: true, ..RemovalStep::default() }),
            Ok(Err(AdminError::Unavailable(why))) => Err(ErasureFailure::Unavailable(why)),
            Ok(Err(refusal)) => Err(ErasureFailure::Refused(refusal.to_string())),
            Err(_) => Err(ErasureFailure::Unavailable(format!("no response within {STEP_TIMEOUT:?}"))),
        }
    }

    async fn note(&self, progress: &ErasureProgress) {
        // The erasure goes on without the journal. The end of the round saves the same counts.
        _ = self.replicator.jobs.save_erasure_progress(self.id, progress).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::erasure::SiteErasure;

    fn waiting_for_ams() -> ErasureReport {
        let mut erasure = ErasureReport::default();
        let failure = Some(ErasureFailure::Unavailable("it is down".into()));
        erasure.progress.sites.insert("ams".into(), SiteErasure { failure, ..SiteErasure::default() });
        erasure
    }

    #[test]
    fn a_round_waits_for_the_return_of_a_site_and_then_backs_off() {
        let erasure = waiting_for_ams();
        let mut schedule = Schedule::default();
        let mut is_due = |site: &str, idle_seconds: u64| {
            schedule.is_due(&erasure, BTreeSet::from([site.to_owned()]), Duration::from_secs(idle_seconds))
        };
        assert!(!is_due("fra", 1_000_000));
        assert_eq!([0, 1, 2, 2, 4].map(|idle_seconds| is_due("ams", idle_seconds)), [true, false, true, false, true]);
        assert!((0..100).all(|_| is_due("ams", SHORT_PAUSE_MAX.as_secs())));
    }

    #[test]
    fn only_a_prompt_first_round_erases_what_is_dated_in_the_future() {
        let mut erasure = waiting_for_ams();
        assert!(is_belated(&erasure, 0));
        erasure.request.number += 1;
        assert_eq!([0, PROMPT_MILLIS + 1].map(|now| is_belated(&erasure, now)), [false, true]);
    }

    #[test]
    fn only_a_finished_erasure_is_forgotten() {
        let mut erasure = waiting_for_ams();
        assert!(!is_expired(&erasure, u64::MAX));
        erasure.request.released.insert("ams".into());
        erasure.request.changed_at = 5;
        assert_eq!([4, 5].map(|millis| is_expired(&erasure, KEPT_MILLIS + millis)), [false, true]);
    }
}
