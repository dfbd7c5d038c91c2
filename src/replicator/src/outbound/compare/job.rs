//! The journal entries of ReplicationJobs: the request of each job, and the progress of each of its links.
//! `operations/jobs.rs` reads and writes them.
//!
//! Progress is stored with the link's epoch, a number that increases with each new owner of the link. The progress with the
//! highest epoch wins. A replicator never reports progress for a link that another process owns.
use isthmus_report::erasure::ErasureReport;
use isthmus_report::job::JobRequest;
use isthmus_report::restore::{RestoreReport, RestoreState};
use isthmus_report::verification::Outcome;
use isthmus_report::{LinkVerify, VerifyReport};
use isthmus_rule::plan::{LinkName, LinkView};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Prefix of the jobs among the command states of the journal: `job/<uid>` is the request, `job/<uid>/<peer>/<epoch>`
/// the progress of one link.
const ROOT: &str = "job/";
/// `restore/<id>` is the report of a restore, and `restore/<id>/cancelled` stops it.
const RESTORES: &str = "restore/";
/// `erasure/<id>` is the request of an erasure, and `erasure/<id>/progress` what it has achieved.
const ERASURES: &str = "erasure/";
/// A link without progress for this long has no owner. Moving a claim and starting a replicator take less.
const QUIET_MAX_MS: u64 = 60_000;

pub(crate) fn request_key(job: &str) -> String {
    format!("{ROOT}{job}")
}

/// The journal key of the progress of a job on the link to `peer`, under the link's `epoch`.
pub(crate) fn progress_key(job: &str, peer: &str, epoch: u64) -> String {
    format!("{ROOT}{job}/{peer}/{epoch}")
}

/// The journal keys of a restore's report and of its cancellation, which the process that runs it must not overwrite.
pub(crate) fn restore_keys(id: &str) -> [String; 2] {
    [format!("{RESTORES}{id}"), format!("{RESTORES}{id}/cancelled")]
}

/// The journal keys of an erasure's request, which commands write, and of its progress, which the lease's holder writes.
pub(crate) fn erasure_keys(id: &str) -> [String; 2] {
    [format!("{ERASURES}{id}"), format!("{ERASURES}{id}/progress")]
}

/// The progress of a job on one link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LinkProgress {
    /// When it was written, in Unix milliseconds by the clock of the writer.
    pub at: u64,
    pub link: LinkVerify,
}

/// A cache of the ReplicationJob entries in the journal, as last read or written by this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobEntries(BTreeMap<String, String>);

impl JobEntries {
    /// Extracts the ReplicationJob entries from `states`, the key-value entries saved in the journal.
    pub(crate) fn of(states: &[(String, String)]) -> Self {
        let is_of_job = |subject: &str| [ROOT, RESTORES, ERASURES].into_iter().any(|root| subject.starts_with(root));
        JobEntries(states.iter().filter(|(subject, _)| is_of_job(subject)).cloned().collect())
    }

    pub(crate) fn restores(&self) -> Vec<RestoreReport> {
        let states = self.0.iter().filter(|(key, _)| key.starts_with(RESTORES));
        let mut all: Vec<RestoreReport> = states.filter_map(|(_, state)| serde_json::from_str(state).ok()).collect();
        for report in all.iter_mut().filter(|it| it.state.is_running()) {
            let Some(cancellation) = self.0.get(&restore_keys(&report.id)[1]) else { continue };
            report.state = RestoreState::Cancelled;
            if let Ok(why) = serde_json::from_str::<String>(cancellation) {
                report.error = Some(why);
            }
        }
        all
    }

    /// Every erasure that has an entry, be it a request or progress.
    fn erasure_ids(&self) -> BTreeSet<&str> {
        self.0.keys().filter_map(|subject| subject.strip_prefix(ERASURES)?.split('/').next()).collect()
    }

    pub(crate) fn erasures(&self) -> Vec<ErasureReport> {
        self.erasure_ids().into_iter().filter_map(|id| self.erasure(id)).collect()
    }

    /// Returns an erasure. One whose progress is unreadable begins again.
    pub(crate) fn erasure(&self, id: &str) -> Option<ErasureReport> {
        let [request, progress] = erasure_keys(id).map(|key| self.0.get(&key));
        let request = serde_json::from_str(request?).ok()?;
        let progress = progress.and_then(|state| serde_json::from_str(state).ok()).unwrap_or_default();
        Some(ErasureReport { id: id.into(), request, progress })
    }

    /// The keys of the expired erasures, and of those that were only partly deleted. Each request comes before its progress,
    /// without which it would run again.
    pub(crate) fn expired_erasure_keys(&self, is_expired: impl Fn(&ErasureReport) -> bool) -> Vec<String> {
        let mut keys = Vec::new();
        for id in self.erasure_ids() {
            let [request, progress] = erasure_keys(id);
            if !self.0.contains_key(&request) || self.erasure(id).is_some_and(|it| is_expired(&it)) {
                keys.extend([request, progress]);
            }
        }
        keys
    }

    /// Sets the entry under `key`, or removes it with `None`.
    pub(crate) fn set(&mut self, key: &str, state: Option<String>) {
        match state {
            Some(state) => drop(self.0.insert(key.into(), state)),
            None => drop(self.0.remove(key)),
        }
    }

    /// The keys of all entries of a job. The request comes before the progress.
    pub(crate) fn keys(&self, job: &str) -> impl Iterator<Item = &String> {
        let (request, progress) = (request_key(job), format!("{ROOT}{job}/"));
        self.0.keys().filter(move |key| **key == request || key.starts_with(&progress))
    }

    pub(crate) fn request(&self, job: &str) -> Option<JobRequest> {
        serde_json::from_str(self.0.get(&request_key(job))?).ok()
    }

    pub(crate) fn all(&self) -> BTreeMap<String, JobRequest> {
        self.uids().into_iter().filter_map(|uid| Some((uid.to_string(), self.request(uid)?))).collect()
    }

    /// Every job that has an entry, be it a request or progress.
    pub(crate) fn uids(&self) -> BTreeSet<&str> {
        self.0.keys().filter_map(|subject| subject.strip_prefix(ROOT)?.split('/').next()).collect()
    }

    /// The latest progress of one link: the one under the highest epoch.
    pub(crate) fn progress(&self, job: &str, peer: &str) -> Option<LinkProgress> {
        let part = format!("{ROOT}{job}/{peer}/");
        let epochs = self.0.range(part.clone()..).take_while(|(subject, _)| subject.starts_with(&part));
        let parsed = epochs.filter_map(|(subject, state)| {
            Some((subject[part.len()..].parse::<u64>().ok()?, serde_json::from_str::<LinkProgress>(state).ok()?))
        });
        parsed.max_by_key(|(epoch, _)| *epoch).map(|(_, progress)| progress)
    }

    /// Combines the progress of these links into one report, as of `now`.
    pub(crate) fn report(
        &self,
        job: &str,
        request: &JobRequest,
        links: &[(LinkName, LinkView)],
        now: u64,
    ) -> VerifyReport {
        let part = |(name, view): &(LinkName, LinkView)| {
            let progress = self.progress(job, &name.peer);
            let last_sign_at = progress.as_ref().map_or(request.asked_at, |progress| progress.at.max(request.asked_at));
            let is_quiet = now.saturating_sub(last_sign_at) > QUIET_MAX_MS;
            let mut link = progress.map(|progress| progress.link).unwrap_or_else(|| LinkVerify {
                peer: name.peer.clone(),
                bucket: view.rule.bucket.clone(),
                verdict: Outcome::Running.word().into(),
                ..LinkVerify::default()
            });
            if link.outcome() == Outcome::Running && is_quiet && !request.is_suspended {
                link.verdict = Outcome::Unknown.word().into();
                let seconds = QUIET_MAX_MS / 1000;
                link.error = Some(format!(
                    "no replicator has reported progress on this job for {seconds}s; run isthmus status to check that \
                     the link has an owner"
                ));
            }
            link
        };
        let links = links.iter().map(part).collect();
        VerifyReport { rule: request.rule.clone(), repair: request.repair, existing: request.existing, links }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_rule::request::job::narrow_prefix;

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
        let jobs = JobEntries::of(&states.map(|(subject, state)| (subject.to_string(), state)));
        assert_eq!(jobs.progress("u", "b").unwrap().link.verdict, "equal");
        assert_eq!(jobs.progress("u", "c"), None);
        assert_eq!(jobs.uids(), ["u", "uu"].into());
        assert_eq!(jobs.request("u"), None);
    }

    #[test]
    fn an_expired_erasure_is_forgotten_whole_and_so_is_progress_without_a_request() {
        let states = [
            ("erasure/1", r#"{"bucket":"old"}"#),
            ("erasure/2", r#"{"bucket":"new"}"#),
            ("erasure/2/progress", r#"{"answered":3}"#),
            ("erasure/3/progress", "{}"),
        ];
        let jobs = JobEntries::of(&states.map(|(subject, state)| (subject.to_string(), state.to_string())));
        assert_eq!(Vec::from_iter(jobs.erasures().iter().map(|it| it.progress.answered)), [0, 3]);
        let expired = jobs.expired_erasure_keys(|it| it.request.bucket == "old");
        assert_eq!(expired, ["erasure/1", "erasure/1/progress", "erasure/3", "erasure/3/progress"]);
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

    #[test]
    fn the_golden_cancellation_of_a_restore_may_have_a_reason() {
        for (golden, error) in [("true", None), (r#""replaced""#, Some("replaced"))] {
            let states = [("restore/1", r#"{"id":"1","state":"waiting"}"#), ("restore/1/cancelled", golden)];
            let jobs = JobEntries::of(&states.map(|(subject, state)| (subject.to_string(), state.to_string())));
            let restores = jobs.restores();
            let read = Vec::from_iter(restores.iter().map(|it| (it.state, it.error.as_deref())));
            assert_eq!(read, [(RestoreState::Cancelled, error)]);
        }
    }
}
