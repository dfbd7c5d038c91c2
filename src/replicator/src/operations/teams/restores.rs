//! Runs the restores that Buckets declare, as ordinary restore jobs.
use crate::error::AdminError;
use crate::operations::restore::{DECLARED, Restores};
use isthmus_backend::recovery_window::Recoverable;
use isthmus_report::history::exact_time;
use isthmus_report::restore::{RestoreReport, RestoreRequest, RestoreState};
use isthmus_report::teams::{ClaimState, Replicated, TeamBucket};
use isthmus_rule::resource::bucket::Restore;

/// The most restores of teams that work at once, which leaves the other places to administrators.
const WORKING_MAX: usize = 2;

/// Why a restore cannot start now.
type Hold = Option<&'static str>;

/// Returns why a team's restore cannot start now. The recoverable data may exceed its limit by up to half, because the
/// mistake to be undone often reaches that limit.
pub(super) fn hold(is_standby: bool, kept: Option<&Recoverable>) -> Hold {
    let is_overfull = kept.is_some_and(|it| it.limit_bytes.is_some_and(|limit| it.bytes / 3 > limit / 2));
    let standby = is_standby.then_some("this site is a standby; apply the restore at the active site");
    standby.or(is_overfull.then_some("deleted data is far beyond its limit; raise spec.quota"))
}

/// Whether a job has ended for lack of a quota that has changed since, so that it is worth another attempt.
fn has_new_quota(job: &RestoreReport, row: &TeamBucket) -> bool {
    let Some(size) = job.quota.as_ref().and_then(|it| it.bytes) else { return false };
    job.state.is_plan() && !job.exceeds_approved && size.is_short() && row.quota_bytes != Some(size.limit)
}

/// Returns the message of the condition Restored.
fn message(job: &RestoreReport) -> String {
    let mut parts = [vec![job.summary()], job.warnings()].concat();
    if job.exceeds_approved {
        parts.push("to accept it, set dryRun to true, and once that is Planned, to false".into());
    }
    let sentences = job.consequences();
    if sentences.is_empty() { parts.join("; ") } else { format!("{}. {}", parts.join("; "), sentences.join(" ")) }
}

/// The declared restores during one pass.
pub(super) struct Declared<'a> {
    restores: &'a Restores,
    /// The jobs that no Bucket has asked for so far.
    unclaimed: Vec<RestoreReport>,
    working: usize,
}

impl<'a> Declared<'a> {
    pub fn new(restores: &'a Restores) -> Self {
        let unclaimed = Vec::from_iter(restores.jobs.restores().into_iter().filter(|it| it.id.ends_with(DECLARED)));
        let working = unclaimed.iter().filter(|it| it.state.is_running() && it.state != RestoreState::Waiting).count();
        Declared { restores, unclaimed, working }
    }

    /// Finds or starts the job of a Bucket, and returns the condition Restored.
    pub async fn follow(&mut self, row: &TeamBucket, spec: &Restore, hold: Hold) -> Replicated {
        match self.job(row, spec, hold).await {
            Ok(job) => Replicated::new(job.state == RestoreState::Restored, &format!("{:?}", job.state), message(&job)),
            Err(AdminError::Invalid(why)) => Replicated::new(false, "Refused", why),
            Err(error) => Replicated::new(false, "Pending", error),
        }
    }

    async fn job(&mut self, row: &TeamBucket, spec: &Restore, hold: Hold) -> Result<RestoreReport, AdminError> {
        let now = self.restores.site.status.clock.now_millis();
        let period = spec.period().filter(|(_, until)| *until <= now);
        let (to, until) = period.ok_or(AdminError::Conflict("spec.restore.until is in the future".into()))?;
        let (bucket, prefix) = (row.bucket.clone().unwrap_or_default(), spec.prefix.clone());
        let request = RestoreRequest { bucket, prefix, to: exact_time(to), apply: !spec.dry_run, ..Default::default() };
        let is_its_job = |it: &RestoreReport| it.request == request && it.began_at == until && !has_new_quota(it, row);
        if let Some(index) = self.unclaimed.iter().position(is_its_job) {
            return Ok(self.unclaimed.swap_remove(index));
        }

        // The restore is held to its dry run, which must therefore stay until the restore has started.
        let is_its_plan = |it: &RestoreReport| {
            it.state.is_plan() && (it.to, it.began_at) == (to, until) && it.request.selects_like(&request)
        };
        self.unclaimed.retain(|it| !is_its_plan(it));

        if row.restorable_since.is_none_or(|since| to < since) {
            // This also keeps a team from the objects of an earlier bucket of that name.
            return Err(AdminError::Invalid("no recovery window covers that time; see status.restorableSince".into()));
        } else if let Some(why) = hold.filter(|_| request.apply) {
            return Err(AdminError::Conflict(why.into()));
        } else if self.working >= WORKING_MAX || row.claim.state != ClaimState::Ready {
            return Err(AdminError::Conflict(
                "it starts once the Bucket is Ready and other restores have ended".into(),
            ));
        }
        self.restores.start(request, Some(until)).await.inspect(|_| self.working += 1)
    }

    /// Cancels and then forgets the jobs that their Buckets no longer declare. The next pass repeats what fails.
    pub async fn finish(self) {
        let jobs = &self.restores.jobs;
        for RestoreReport { id, state, .. } in &self.unclaimed {
            _ = if state.is_running() { jobs.cancel_restore(id, None).await } else { jobs.forget_restore(id).await };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::restore::{QuotaNeed, QuotaUse};

    #[test]
    fn a_restore_that_lacked_quota_starts_again_once_that_has_changed() {
        let quota = Some(QuotaNeed { bytes: Some(QuotaUse { limit: 10, needed: 12 }), ..Default::default() });
        let job = RestoreReport { state: RestoreState::Refused, quota, ..Default::default() };
        let starts_again = |quota_bytes| has_new_quota(&job, &TeamBucket { quota_bytes, ..Default::default() });
        assert_eq!([Some(10), Some(12), None].map(starts_again), [false, true, true]);
    }

    #[test]
    fn restores_cannot_grow_recoverable_data_without_limit() {
        let kept = |bytes| Recoverable { bytes, limit_bytes: Some(200), ..Default::default() };
        assert_eq!([300, 303].map(|bytes| hold(false, Some(&kept(bytes))).is_some()), [false, true]);
    }
}
