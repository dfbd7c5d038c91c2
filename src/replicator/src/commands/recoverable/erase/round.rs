//! One round of an erasure: erases at the sites that need it, and then looks at every site again.
//!
//! A job repeats rounds until no site has the data. A plan is a single round that only counts.
use async_trait::async_trait;
use futures::future::join_all;
use isthmus_report::erasure::{ErasureFailure, ErasureProgress, ErasureRequest, Obstacle, SiteErasure};
use isthmus_report::recoverable::RemovalStep;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A step that fails after this long has probably waited for a busy drive, and is repeated a few times.
const SLOW_STEP: Duration = Duration::from_secs(25);
const SLOW_STEPS_MAX: u32 = 10;
/// The most times that a site is erased again in one round, because versions have arrived meanwhile.
const REPEATS_MAX: usize = 2;
/// How much of a site's answer is saved: the other sites that it names, and its sentences about what remains.
const NAMED_SITES_MAX: usize = 64;
const SENTENCES_MAX: usize = 16;

pub type Answer = Result<RemovalStep, ErasureFailure>;

/// Carries the steps of one erasure to the sites.
#[async_trait]
pub trait Steps: Sync {
    /// Runs one step at the Peer with this name, or at this site. `step` is the `next` of the previous answer.
    async fn step(&self, peer: Option<&str>, erases: bool, step: Option<&str>) -> Answer;
    /// Takes note of the progress, each time that a step has erased something.
    async fn note(&self, progress: &ErasureProgress);
}

/// A site that can be asked.
struct Target {
    site: String,
    /// The name of its Peer resource, unless it is this site.
    peer: Option<String>,
    /// What the earlier rounds have achieved there.
    before: Option<SiteErasure>,
}

struct Round<'a> {
    steps: &'a dyn Steps,
    request: &'a ErasureRequest,
    /// Held while the progress is noted, so that an earlier state cannot replace a later one.
    progress: Mutex<ErasureProgress>,
}

/// Runs one round, and returns the progress after it.
pub async fn run(steps: &dyn Steps, request: &ErasureRequest, before: ErasureProgress) -> ErasureProgress {
    // A site that has become a peer since the erasure began may have received the data.
    let mut peers = request.peers.clone();
    if let Ok(here) = steps.step(None, false, None).await {
        peers.extend(here.peers);
    }
    let own = Target { site: request.site.clone(), peer: None, before: before.sites.get(&request.site).cloned() };
    let mut targets = vec![own];
    for (site, peer) in peers {
        targets.push(Target { before: before.sites.get(&site).cloned(), site, peer: Some(peer) });
    }

    // After a new request or an interrupted round, no earlier result counts.
    let starts_over = before.answered < request.number;
    let round = Round { steps, request, progress: Mutex::new(ErasureProgress { answered: 0, ..before }) };
    let answers = if request.through_millis.is_some() {
        round.erase_and_check(&targets, starts_over).await
    } else {
        join_all(Vec::from_iter(targets.iter().map(|target| round.all_steps(target, false)))).await
    };

    let mut progress = round.progress.into_inner();
    record(&mut progress, request, targets.into_iter().map(|target| target.site).zip(answers).collect());
    progress
}

impl Round<'_> {
    /// Returns the final answer of each target.
    async fn erase_and_check(&self, targets: &[Target], starts_over: bool) -> Vec<Answer> {
        // A site that was away may have sent versions that the others had never seen. It comes first, so that it sends
        // no more, and then all the others erase again.
        let mut away = Vec::new();
        for target in targets {
            let was_away = target.before.as_ref().and_then(SiteErasure::obstacle) == Some(Obstacle::Unavailable);
            away.push(self.erase_if(was_away, target));
        }
        let away = join_all(away).await;
        let has_returned = away.iter().any(|answer| matches!(answer, Some(Ok(_))));

        let mut others = Vec::new();
        for (target, answer) in targets.iter().zip(&away) {
            let is_clean = target.before.as_ref().is_some_and(|it| it.obstacle().is_none());
            others.push(self.erase_if(answer.is_none() && (starts_over || has_returned || !is_clean), target));
        }
        let others = join_all(others).await;

        let mut checks = Vec::new();
        for (target, (first, second)) in targets.iter().zip(away.into_iter().zip(others)) {
            let earlier = || Ok(target.before.clone().unwrap_or_default().found);
            checks.push(self.check(target, first.or(second).unwrap_or_else(earlier)));
        }
        join_all(checks).await
    }

    async fn erase_if(&self, is_due: bool, target: &Target) -> Option<Answer> {
        if is_due { Some(self.all_steps(target, true).await) } else { None }
    }

    /// Looks at a site again, because a version may have arrived there while the others were erasing.
    async fn check(&self, target: &Target, erased: Answer) -> Answer {
        let mut sum = erased?;
        for repeats in 0..=REPEATS_MAX {
            let left = self.all_steps(target, false).await?;
            if left.needs_administrator {
                return Ok(left);
            }

            // A site that has only counted before may permit the erasure by now.
            (sum.locked, sum.later) = (left.locked, left.later);
            let has_new_versions = left.has_found() && sum.remaining.is_empty();
            if !has_new_versions && !sum.needs_administrator {
                break;
            }
            if repeats == REPEATS_MAX {
                sum.remaining.push("Versions keep arriving from another site.".into());
                break;
            }
            sum = self.all_steps(target, true).await?;
        }
        Ok(sum)
    }

    /// Erases or counts at one site, from the first step to the last, and adds up the results.
    async fn all_steps(&self, target: &Target, erases: bool) -> Answer {
        let mut sum = RemovalStep::default();
        let mut slow_steps = 0;
        loop {
            let began = Instant::now();
            let answer = self.steps.step(target.peer.as_deref(), erases, sum.next.as_deref()).await;
            let was_slow = matches!(answer, Err(ErasureFailure::Unavailable(_))) && began.elapsed() >= SLOW_STEP;
            if was_slow && slow_steps < SLOW_STEPS_MAX {
                slow_steps += 1;
                continue;
            }

            let mut step = answer?;
            step.matched.retain(|key| self.request.keys.contains(key));
            if erases && !step.needs_administrator && step.has_found() {
                let mut progress = self.progress.lock().await;
                let site = progress.sites.entry(target.site.clone()).or_default();
                site.found = erased_at(site).plus(amounts(&step));
                self.steps.note(&progress).await;
            }
            sum = sum.plus(step);
            if sum.next.is_none() {
                return Ok(sum);
            }
        }
    }
}

/// Returns only how much a step has found, and under which keys.
fn amounts(step: &RemovalStep) -> RemovalStep {
    let RemovalStep { versions, bytes, uploads, remnants, .. } = *step;
    RemovalStep { versions, bytes, uploads, remnants, matched: step.matched.clone(), ..RemovalStep::default() }
}

/// Returns what all rounds so far have erased at a site.
fn erased_at(site: &SiteErasure) -> RemovalStep {
    if site.found.needs_administrator { RemovalStep::default() } else { amounts(&site.found) }
}

/// Ends a round with the last answer of each site that was asked.
fn record(progress: &mut ErasureProgress, request: &ErasureRequest, answers: BTreeMap<String, Answer>) {
    let named = answers.values().flatten().flat_map(|sum| sum.peers.keys().take(NAMED_SITES_MAX));
    let indirect = BTreeSet::from_iter(named.filter(|site| !answers.contains_key(*site)).cloned());
    for site in indirect {
        progress.sites.entry(site).or_default().failure = Some(ErasureFailure::NotAPeer);
    }

    for (site, answer) in answers {
        let site = progress.sites.entry(site).or_default();
        site.failure = answer.as_ref().err().cloned();
        let Ok(sum) = answer else { continue };

        let has_only_counted = sum.needs_administrator || request.through_millis.is_none();
        let mut found = if has_only_counted { amounts(&sum) } else { erased_at(site) };
        let RemovalStep { locked, later, needs_administrator, matched, mut remaining, .. } = sum;
        found.matched.extend(matched);
        remaining.truncate(SENTENCES_MAX);
        site.found = RemovalStep { locked, later, needs_administrator, remaining, ..found };
    }
    progress.answered = request.number;
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::erasure::ErasureReport;

    /// The sites fra and ams.
    #[derive(Default)]
    struct Sites(parking_lot::Mutex<State>);

    #[derive(Default)]
    struct State {
        /// The versions at fra and at ams.
        versions: [u64; 2],
        is_ams_down: bool,
        only_ams_counts: bool,
        /// The sites that have erased, in their order.
        passes: Vec<usize>,
        noted: ErasureProgress,
    }

    #[async_trait]
    impl Steps for Sites {
        async fn step(&self, peer: Option<&str>, erases: bool, _: Option<&str>) -> Answer {
            let mut state = self.0.lock();
            if peer.is_some() && state.is_ams_down {
                return Err(ErasureFailure::Unavailable("it is down".into()));
            }
            let site = usize::from(peer.is_some());
            let needs_administrator = peer.is_some() && state.only_ams_counts;
            let versions = state.versions[site];
            if erases && !needs_administrator {
                state.versions[site] = 0;
                state.passes.push(site);
            }
            Ok(RemovalStep { versions, needs_administrator, ..RemovalStep::default() })
        }

        async fn note(&self, progress: &ErasureProgress) {
            self.0.lock().noted = progress.clone();
        }
    }

    fn erasure() -> ErasureReport {
        let peers = BTreeMap::from([("ams".to_owned(), "ams".to_owned())]);
        let request =
            ErasureRequest { site: "fra".into(), peers, through_millis: Some(1), number: 1, ..Default::default() };
        ErasureReport { request, ..ErasureReport::default() }
    }

    /// Runs a round, and returns the sites that have erased in it, and the versions that it reports for fra and ams.
    async fn advance(sites: &Sites, erasure: &mut ErasureReport) -> (Vec<usize>, [u64; 2]) {
        erasure.progress = run(sites, &erasure.request, erasure.progress.clone()).await;
        let versions = ["fra", "ams"].map(|site| erasure.progress.sites[site].found.versions);
        (std::mem::take(&mut sites.0.lock().passes), versions)
    }

    #[tokio::test]
    async fn a_returning_site_erases_first_and_the_others_then_erase_what_it_has_sent() {
        let sites = Sites(State { versions: [1, 2], is_ams_down: true, ..State::default() }.into());
        let mut erasure = erasure();
        assert_eq!(advance(&sites, &mut erasure).await, (vec![0], [1, 0]));
        assert_eq!(erasure.awaited(), [("ams", Obstacle::Unavailable)]);
        assert_eq!(advance(&sites, &mut erasure).await, (vec![], [1, 0]));

        sites.0.lock().is_ams_down = false;
        sites.0.lock().versions[0] = 1;
        assert_eq!(advance(&sites, &mut erasure).await, (vec![1, 0], [2, 2]));
        assert!(erasure.is_finished());
    }

    #[tokio::test]
    async fn an_interrupted_round_is_repeated_at_all_sites_and_keeps_its_counts() {
        let sites = Sites(State { versions: [1, 2], ..State::default() }.into());
        let mut erasure = erasure();
        advance(&sites, &mut erasure).await;

        erasure.progress = sites.0.lock().noted.clone();
        assert!(!erasure.is_finished());
        assert_eq!(advance(&sites, &mut erasure).await, (vec![0, 1], [1, 2]));
    }

    #[tokio::test]
    async fn a_site_that_only_counts_is_awaited_and_its_count_is_not_taken_for_erased() {
        let sites = Sites(State { versions: [1, 2], only_ams_counts: true, ..State::default() }.into());
        let mut erasure = erasure();
        assert_eq!(advance(&sites, &mut erasure).await, (vec![0], [1, 2]));
        assert_eq!(erasure.awaited(), [("ams", Obstacle::NeedsAdministrator)]);

        sites.0.lock().only_ams_counts = false;
        assert_eq!(advance(&sites, &mut erasure).await, (vec![1], [1, 2]));
        assert!(erasure.is_finished());
    }

    #[tokio::test]
    async fn a_plan_erases_nothing() {
        let sites = Sites(State { versions: [1, 2], ..State::default() }.into());
        let mut plan = erasure();
        plan.request.through_millis = None;
        assert_eq!(advance(&sites, &mut plan).await, (vec![], [1, 2]));
    }
}
