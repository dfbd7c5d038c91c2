//! Distributes a ReplicationJob across the replicators of a site. The leader writes the request to the journal. Each
//! replicator runs the job for the links it owns (`carry`) and saves its progress there, and the leader merges the
//! progress into one report. A job therefore survives a change of leader.
//!
//! Progress is stored with the link's epoch, a number that increases with each new owner of the link. The progress with the
//! highest epoch wins. A replicator never reports progress for a link that another process owns.
mod carry;

use crate::journal;
use crate::replicator::Replicator;
use crate::report::job::JobRequest;
use crate::report::{LinkVerify, VerifyReport};
use crate::rule::plan::{self, LinkName, LinkView};
use crate::rule::request::job::narrow_prefix;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Prefix of the jobs among the command states of the journal: `job/<uid>` is the request, `job/<uid>/<peer>/<epoch>`
/// the progress of one link.
const ROOT: &str = "job/";
/// A link without progress for this long has no owner. Moving a claim and starting a replicator take less.
const QUIET_MAX_MS: u64 = 60_000;

/// How far the part of one link is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct LinkProgress {
    /// When it was written, in Unix milliseconds by the clock of the writer.
    at: u64,
    link: LinkVerify,
}

/// A cache of the ReplicationJob entries in the journal, as last read or written by this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Jobs(BTreeMap<String, String>);

impl Jobs {
    /// Extracts the ReplicationJob entries from `states`, the key-value entries saved in the journal.
    pub(crate) fn of(states: &[(String, String)]) -> Self {
        Jobs(states.iter().filter(|(subject, _)| subject.starts_with(ROOT)).cloned().collect())
    }

    fn request(&self, job: &str) -> Option<JobRequest> {
        serde_json::from_str(self.0.get(&format!("{ROOT}{job}"))?).ok()
    }

    /// Every job with its request.
    fn all(&self) -> BTreeMap<String, JobRequest> {
        self.uids().into_iter().filter_map(|uid| Some((uid.to_string(), self.request(uid)?))).collect()
    }

    /// Every job that has an entry, be it a request or progress.
    fn uids(&self) -> BTreeSet<&str> {
        self.0.keys().filter_map(|subject| subject[ROOT.len()..].split('/').next()).collect()
    }

    /// The latest progress of one link: the one under the highest epoch.
    fn progress(&self, job: &str, peer: &str) -> Option<LinkProgress> {
        let part = format!("{ROOT}{job}/{peer}/");
        let epochs = self.0.range(part.clone()..).take_while(|(subject, _)| subject.starts_with(&part));
        let parsed = epochs.filter_map(|(subject, state)| {
            Some((subject[part.len()..].parse::<u64>().ok()?, serde_json::from_str::<LinkProgress>(state).ok()?))
        });
        parsed.max_by_key(|(epoch, _)| *epoch).map(|(_, progress)| progress)
    }

    /// Combines the progress of these links into one report, as of `now`.
    fn report(&self, job: &str, request: &JobRequest, links: &[(LinkName, LinkView)], now: u64) -> VerifyReport {
        let part = |(name, view): &(LinkName, LinkView)| {
            let progress = self.progress(job, &name.peer);
            let last_sign_at = progress.as_ref().map_or(request.asked_at, |progress| progress.at.max(request.asked_at));
            let is_quiet = now.saturating_sub(last_sign_at) > QUIET_MAX_MS;
            let mut link = progress.map(|progress| progress.link).unwrap_or_else(|| LinkVerify {
                peer: name.peer.clone(),
                bucket: view.rule.bucket.clone(),
                verdict: "running".into(),
                ..LinkVerify::default()
            });
            if link.verdict == "running" && is_quiet && !request.is_suspended {
                link.verdict = "unknown".into();
                let seconds = QUIET_MAX_MS / 1000;
                link.error = Some(format!(
                    "no replicator has reported progress on this job for {seconds}s; run isthmus status to check that \
                     the link has an owner"
                ));
            }
            link
        };
        VerifyReport {
            rule: request.rule.clone(),
            repair: request.repair,
            existing: request.existing,
            links: links.iter().map(part).collect(),
        }
    }
}

impl Replicator {
    /// Returns the request submitted for a job, or `None` if the job is unknown.
    pub fn job_request(&self, job: &str) -> Option<JobRequest> {
        self.jobs.borrow().request(job)
    }

    /// Counts the submitted jobs, other than `job`, that are not suspended.
    pub fn other_jobs(&self, job: &str) -> usize {
        self.jobs.borrow().all().into_iter().filter(|(uid, request)| uid != job && !request.is_suspended).count()
    }

    /// Submits or updates a job for the site's replicators. An unchanged request is not written again.
    ///
    /// # Errors
    /// Returns the journal's errors; the request did not change then. Calling again is safe.
    pub async fn ask_for_job(&self, job: &str, request: JobRequest) -> Result<(), journal::Error> {
        let now = self.shared.clock.now_millis();
        let current = self.job_request(job);
        let began_at = current.as_ref().map_or(now, |current| current.began_at);
        let asked_before = current.as_ref().map_or(now, |current| current.asked_at);
        let request = JobRequest { began_at, asked_at: asked_before, ..request };
        if current.as_ref() == Some(&request) {
            return Ok(());
        }
        let request =
            serde_json::to_string(&JobRequest { asked_at: now, ..request }).expect("the value serializes to JSON");
        self.write_job(&format!("{ROOT}{job}"), Some(request)).await
    }

    /// Merges the progress of all replicators on a job. Returns `None` if the job has not been submitted.
    ///
    /// # Errors
    /// Returns a message that says why there is nothing to compare.
    pub fn job_report(&self, job: &str) -> Option<Result<VerifyReport, String>> {
        let request = self.job_request(job)?;
        let now = self.shared.clock.now_millis();
        Some(self.job_links(&request).map(|links| self.jobs.borrow().report(job, &request, &links, now)))
    }

    /// Stops every job for which `stays` returns false and deletes its progress. Completed repairs remain.
    ///
    /// # Errors
    /// Returns the journal's errors; calling again is safe.
    pub async fn end_jobs(&self, stays: impl Fn(&str) -> bool) -> Result<(), journal::Error> {
        let jobs = self.jobs.borrow().clone();
        for job in jobs.uids().into_iter().filter(|job| !stays(job)) {
            // The request comes before the progress in this order: whoever reads in between starts nothing.
            let part = format!("{ROOT}{job}/");
            let of_it = |subject: &&String| subject.starts_with(&part) || **subject == part[..part.len() - 1];
            for subject in jobs.0.keys().filter(of_it) {
                self.write_job(subject, None).await?;
            }
        }
        Ok(())
    }

    /// Returns the active links that a job covers, each narrowed to the job's key prefix.
    ///
    /// # Errors
    /// Returns a message that says why no link matches.
    pub(crate) fn job_links(&self, request: &JobRequest) -> Result<Vec<(LinkName, LinkView)>, String> {
        let state = self.state();
        let is_meant = |peer: &str| request.peer.as_ref().is_none_or(|wanted| wanted == peer);
        let mut links = Vec::new();
        for (name, mut view) in plan::links(&state.in_force, &self.site) {
            if view.rule.name != request.rule || !is_meant(view.peer.name()) || !state.links.contains_key(&name) {
                continue;
            }
            let own = &mut view.rule.filter.prefix;
            *own = narrow_prefix(own, &request.prefix)?;
            links.push((name, view));
        }
        if links.is_empty() {
            let peer = request.peer.as_ref().map(|p| format!(" to Peer {p}")).unwrap_or_default();
            return Err(format!("rule {} has no running link{peer} at this site", request.rule));
        }
        Ok(links)
    }

    /// Writes one entry of a job to the journal and to the copy in memory.
    async fn write_job(&self, subject: &str, state: Option<String>) -> Result<(), journal::Error> {
        // Holding this lock keeps a concurrent read of the journal from restoring the former entry.
        let _reading = self.suspensions.lock().await;
        self.shared.journal.set_verb_state(subject, state.as_deref()).await?;
        self.jobs.send_modify(|jobs| match state {
            Some(state) => drop(jobs.0.insert(subject.into(), state)),
            None => drop(jobs.0.remove(subject)),
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_looks_at_no_more_than_its_rule() {
        assert_eq!(narrow_prefix("", "a/"), Ok("a/".into()));
        assert_eq!(narrow_prefix("a/", ""), Ok("a/".into()));
        assert_eq!(narrow_prefix("a/", "a/b"), Ok("a/b".into()));
        assert!(narrow_prefix("a/", "b/").is_err());
    }

    #[test]
    fn the_highest_epoch_speaks_for_a_link() {
        let progress = |verdict: &str| {
            let link = LinkVerify { verdict: verdict.into(), ..LinkVerify::default() };
            serde_json::to_string(&LinkProgress { at: 7, link }).unwrap()
        };
        let states = [
            ("job/u/b/10", progress("equal")),
            ("job/u/b/9", progress("running")),
            ("job/u/bb/11", progress("different")),
            ("job/uu/b/12", progress("unknown")),
            ("rule/u", "{}".into()),
        ];
        let jobs = Jobs::of(&states.map(|(subject, state)| (subject.to_string(), state)));
        assert_eq!(jobs.progress("u", "b").unwrap().link.verdict, "equal");
        assert_eq!(jobs.progress("u", "c"), None);
        assert_eq!(jobs.uids(), ["u", "uu"].into());
        assert_eq!(jobs.request("u"), None);
    }

    #[test]
    fn a_limit_changes_under_way_and_another_prefix_is_other_work() {
        let request = JobRequest { rule: "r".into(), ..JobRequest::default() };
        assert!(request.is_same_work(&JobRequest {
            bytes_per_second: Some(1),
            is_suspended: true,
            asked_at: 9,
            ..request.clone()
        }));
        assert!(!request.is_same_work(&JobRequest { prefix: "a/".into(), ..request.clone() }));
        assert!(!request.is_same_work(&JobRequest { repair: true, ..request.clone() }));
    }
}
