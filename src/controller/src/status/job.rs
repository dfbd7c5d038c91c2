//! Computes the status of a ReplicationJob resource, without I/O.
use super::condition::{time, verdict};
use super::kstatus::{complete_task, conditions};
use isthmus_report::verification::{DifferenceKind, Outcome};
use isthmus_report::{LinkVerify, Sample, VerifyReport};
use isthmus_rule::request::Obstacle;
use isthmus_rule::resource::job::{JobType, ReplicationJobSpec, ReplicationJobStatus};
use isthmus_rule::watch_kube::Object;
use serde_json::Value as Json;

word_enum! {
    /// The `status.phase` of a ReplicationJob.
    enum Phase {
        Pending = "Pending",
        Suspended = "Suspended",
        Running = "Running",
        Complete = "Complete",
        Failed = "Failed",
    }
}

/// The lifecycle stage of a ReplicationJob.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// The job cannot start yet, with a reason code and message.
    Pending(&'static str, String),
    Suspended,
    Running(VerifyReport),
    /// The comparison has ended.
    Ended(VerifyReport),
    /// The job can never run, with a reason code and message.
    Refused(&'static str, String),
}

impl From<Obstacle> for Stage {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Waiting(cause, why) => Stage::Pending(cause.word(), why),
            Obstacle::Refused(cause, why) => Stage::Refused(cause.word(), why),
        }
    }
}

/// Whether the job's status shows that it has finished.
pub fn is_over(object: &Object) -> bool {
    matches!(object.status.json()["phase"].as_str().and_then(Phase::parse), Some(Phase::Complete | Phase::Failed))
}

/// The status of a job that began at `began`, in Unix milliseconds.
pub fn status(
    object: &Object,
    spec: &ReplicationJobSpec,
    stage: &Stage,
    began: Option<u64>,
    now: u64,
) -> ReplicationJobStatus {
    let old: ReplicationJobStatus = serde_json::from_value(object.status.json()).unwrap_or_default();
    let mut status = ReplicationJobStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        start_time: began.map(time).or(old.start_time.clone()),
        ..counts(stage, old)
    };
    let accepted = match stage {
        Stage::Refused(reason, why) | Stage::Pending(reason, why) => verdict("Accepted", "False", reason, why.clone()),
        _ => verdict("Accepted", "True", "Accepted", ""),
    };
    let (phase, final_condition) = match stage {
        Stage::Pending(..) => (Phase::Pending, None),
        Stage::Suspended => (Phase::Suspended, None),
        Stage::Running(_) => (Phase::Running, None),
        Stage::Refused(reason, why) => (Phase::Failed, Some(verdict("Failed", "True", reason, why.clone()))),
        Stage::Ended(report) => match report.links.iter().find(|l| l.error.is_some()) {
            Some(link) => {
                let why = format!("peer {}: {}", link.peer, link.error.clone().unwrap_or_default());
                (Phase::Failed, Some(verdict("Failed", "True", "ComparisonFailed", why)))
            }
            None => {
                let result = result(spec, report);
                status.result = Some(result.into());
                (Phase::Complete, Some(verdict("Complete", "True", result, "")))
            }
        },
    };
    if final_condition.is_some() {
        status.completion_time = Some(time(now));
    }
    let drafts = [accepted].into_iter().chain(final_condition).collect();
    status.conditions = conditions(complete_task(drafts, phase.word()), object, now);
    status.phase = Some(phase.into());
    status
}

/// The counts of the comparison; the former ones if there is no comparison at the moment.
fn counts(stage: &Stage, old: ReplicationJobStatus) -> ReplicationJobStatus {
    let (Stage::Running(report) | Stage::Ended(report)) = stage else { return old };
    let sum = |of: fn(&LinkVerify) -> u64| i64::try_from(report.links.iter().map(of).sum::<u64>()).unwrap_or(i64::MAX);
    let samples = report.links.iter().flat_map(|l| l.samples.iter().map(move |s| (l, s)));
    let named = |(link, s): (&LinkVerify, &Sample)| {
        let why = s.reason.as_ref().map(|r| format!(": {r}")).unwrap_or_default();
        format!("{} {} {}/{}?versionId={}{why}", link.peer, s.kind, link.bucket, s.key, s.version_id)
    };
    let notes =
        [DifferenceKind::Pending, DifferenceKind::Withheld, DifferenceKind::Archived, DifferenceKind::Unchecked]
            .map(DifferenceKind::word);
    let is_unsent = |s: &&Sample| report.repair && s.reason.is_some() && !notes.contains(&s.kind.as_str());
    let unsent = report.links.iter().flat_map(|l| &l.samples).filter(is_unsent).count();
    ReplicationJobStatus {
        scanned: sum(|l| l.versions),
        missing: sum(|l| l.missing_there),
        different: sum(|l| l.unlike),
        extra: sum(|l| l.missing_here),
        repaired: sum(|l| l.repaired),
        failed: i64::try_from(unsent).unwrap_or(i64::MAX),
        samples: samples.map(named).take(20).collect(),
        ..old
    }
}

fn result(spec: &ReplicationJobSpec, report: &VerifyReport) -> &'static str {
    let differs = report.links.iter().any(|l| l.differences() > 0 || l.outcome() == Outcome::Different);
    match (&spec.type_, differs) {
        (_, true) => "Divergent",
        (JobType::Backfill, false) => "Backfilled",
        (_, false) if report.links.iter().any(|l| l.outcome() == Outcome::Archived) => "Archived",
        (_, false) if report.links.iter().any(|l| l.repaired > 0) => "Repaired",
        (_, false) => "Consistent",
    }
}

/// When a finished object is to be deleted, in Unix milliseconds; `None` if never.
pub fn delete_at(object: &Object, ttl_millis: Option<u64>) -> Option<u64> {
    let ended: Json = object.status.json()["completionTime"].take();
    let ended: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time = serde_json::from_value(ended).ok()?;
    u64::try_from(ended.0.as_millisecond()).ok()?.checked_add(ttl_millis?)
}
