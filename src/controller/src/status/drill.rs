//! Converts a drill report into the status of a FailoverDrill resource, without I/O.
use super::kstatus::complete_task;
use super::replication::{ConditionDraft, conditions, time, verdict};
use isthmus_drill::machine::{Step, StepRun};
use isthmus_drill::report::{Report, Verdict};
use isthmus_rule::request::Obstacle;
use isthmus_rule::resource::drill::{DrillReport, DrillStep, FailoverDrillStatus};
use isthmus_rule::watch_kube::Object;

/// Most examples of lost writes in a status.
const SAMPLES_MAX: usize = 20;

word_enum! {
    /// The `status.phase` of a FailoverDrill.
    enum Phase {
        Pending = "Pending",
        Preparing = "Preparing",
        Injecting = "Injecting",
        Measuring = "Measuring",
        Recovering = "Recovering",
        Verifying = "Verifying",
        Succeeded = "Succeeded",
        Failed = "Failed",
        Aborted = "Aborted",
    }
}

impl Phase {
    fn is_final(self) -> bool {
        matches!(self, Phase::Succeeded | Phase::Failed | Phase::Aborted)
    }
}

/// The lifecycle stage of a FailoverDrill.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// The drill cannot start yet, with a reason code and message.
    Pending(&'static str, String),
    /// The drill can never run, with a reason code and message.
    Refused(&'static str, String),
    /// This leader has claimed the drill and will start it. No other leader will.
    Claimed,
    /// The drill has a report, which the status shows.
    Shown(Box<Report>),
    /// The process running the drill exited or lost leadership. Each site removes the fault on its own.
    Lost,
    /// The drill was aborted before it started.
    Aborted,
}

impl From<Obstacle> for Stage {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Waiting(cause, why) => Stage::Pending(cause.word(), why),
            Obstacle::Refused(cause, why) => Stage::Refused(cause.word(), why),
        }
    }
}

/// Whether the drill's status shows that it has finished.
pub fn is_over(object: &Object) -> bool {
    object.status.json()["phase"].as_str().and_then(Phase::parse).is_some_and(Phase::is_final)
}

/// Whether a leader has claimed the drill.
pub fn is_claimed(object: &Object) -> bool {
    object.status.json()["startTime"].is_string()
}

/// Computes the status of a FailoverDrill.
pub fn status(object: &Object, stage: &Stage, now: u64) -> FailoverDrillStatus {
    let old: FailoverDrillStatus = serde_json::from_value(object.status.json()).unwrap_or_default();
    let mut status = FailoverDrillStatus { observed_generation: i64::try_from(object.generation).ok(), ..old };
    let accepted = || verdict("Accepted", "True", "Accepted", "");
    let failed = |reason: &str, why: &str| verdict("Failed", "True", reason, why);
    let (phase, drafts) = match stage {
        Stage::Pending(reason, why) => (Phase::Pending, vec![verdict("Accepted", "False", reason, why.clone())]),
        Stage::Refused(reason, why) => {
            (Phase::Failed, vec![verdict("Accepted", "False", reason, why.clone()), failed(reason, why)])
        }
        Stage::Claimed => {
            status.start_time = Some(time(now));
            (Phase::Preparing, vec![accepted()])
        }
        Stage::Lost => {
            let why = "the process running the drill exited or lost leadership; each site removed the injected fault on its own";
            (Phase::Aborted, vec![accepted(), failed("Aborted", why)])
        }
        Stage::Aborted => {
            (Phase::Aborted, vec![accepted(), failed("Aborted", "spec.abort was set before the drill started")])
        }
        Stage::Shown(report) => {
            status.start_time = Some(time(report.began_at));
            status.steps = report.steps.iter().map(step).collect();
            status.report = report.is_over().then(|| figures(report)).filter(|_| report.verdict != Verdict::Refused);
            (phase(report), conditions_of(report))
        }
    };
    if phase.is_final() && status.completion_time.is_none() {
        status.completion_time = Some(time(now));
    }
    status.phase = Some(phase.into());
    status.conditions = conditions(complete_task(drafts, phase.word()), object, now);
    status
}

fn phase(report: &Report) -> Phase {
    match report.verdict {
        Verdict::Pass => return Phase::Succeeded,
        Verdict::Fail | Verdict::Refused => return Phase::Failed,
        Verdict::Aborted => return Phase::Aborted,
        Verdict::Running => {}
    }
    match report.steps.last().map(|went| went.step) {
        None | Some(Step::Prepare | Step::Baseline) => Phase::Preparing,
        Some(Step::Cut | Step::Fence) => Phase::Injecting,
        Some(Step::Drain | Step::Takeover | Step::Measure | Step::Hold) => Phase::Measuring,
        Some(Step::FailBack | Step::Heal | Step::CatchUp) => Phase::Recovering,
        Some(Step::Verify | Step::CleanUp) => Phase::Verifying,
    }
}

fn conditions_of(report: &Report) -> Vec<ConditionDraft> {
    let why = report.reason.clone().unwrap_or_default();
    if report.verdict == Verdict::Refused {
        return vec![
            verdict("Accepted", "False", "PreflightFailed", why.clone()),
            verdict("Failed", "True", "PreflightFailed", why),
        ];
    }
    let done = |step: Step| report.steps.iter().any(|w| w.step == step && w.ended_at.is_some() && w.failure.is_none());
    let is = |kind, holds: bool, reason: &str| verdict(kind, if holds { "True" } else { "False" }, reason, "");
    let mut all = vec![verdict("Accepted", "True", "Accepted", "")];
    if report.figures.fault_at.is_some() {
        let is_lifted = done(Step::Heal) || done(Step::CleanUp);
        all.push(is("FaultInjected", !is_lifted, if is_lifted { "Lifted" } else { "Injected" }));
    }
    if done(Step::Heal) {
        all.push(is("Recovered", done(Step::CatchUp), if done(Step::CatchUp) { "CaughtUp" } else { "CatchingUp" }));
    }
    if let Some(differ) = count_differences(report).filter(|_| done(Step::Verify)) {
        all.push(is("Verified", differ == 0, if differ == 0 { "Equal" } else { "Different" }));
    }
    match report.verdict {
        Verdict::Pass => all.push(verdict("Complete", "True", "ObjectivesKept", report.headline())),
        Verdict::Fail | Verdict::Aborted => all.push(verdict("Failed", "True", failure(report), why)),
        Verdict::Running | Verdict::Refused => {}
    }
    all
}

/// The reason of a failure, in one word.
fn failure(report: &Report) -> &'static str {
    let took = report.ended_at.map_or(0, |at| at.saturating_sub(report.began_at));
    match () {
        () if report.verdict == Verdict::Aborted => "Aborted",
        () if took >= report.plan.deadline_millis => "DeadlineExceeded",
        () if report.steps.iter().any(|w| w.failure.is_some()) => "StepFailed",
        () if count_differences(report).is_some_and(|differ| differ > 0) => "VerificationFailed",
        () => "ObjectiveMissed",
    }
}

fn step(went: &StepRun) -> DrillStep {
    let state = match (went.ended_at, &went.failure) {
        (_, Some(_)) => "Failed",
        (Some(_), None) => "Done",
        (None, None) => "Running",
    };
    let name = went.step.name().replace(' ', "-");
    let start_time = Some(time(went.began_at));
    let end_time = went.ended_at.map(time);
    DrillStep { name, state: state.into(), start_time, end_time, message: went.failure.clone() }
}

fn count_differences(report: &Report) -> Option<u64> {
    report.figures.differences_there.zip(report.figures.differences_here).map(|(there, here)| there + here)
}

/// The verdict and its figures. A figure the drill did not get to measure is `unknown`.
fn figures(report: &Report) -> DrillReport {
    let seconds = |figure: Option<f64>| figure.map_or("unknown".into(), |s| format!("{s:.3}s"));
    let count = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let risk = report.figures.at_risk.as_ref();
    let cost = report.cost.as_ref();
    let due = cost.filter(|cost| cost.from_here.is_some() && cost.from_there.is_some()).and_then(|cost| cost.known());
    let rpo = risk.map(|r| if r.versions == 0 { "0s".to_string() } else { format!("{:.3}s", r.seconds) });
    DrillReport {
        result: if report.verdict == Verdict::Pass { "Pass" } else { "Fail" }.into(),
        rpo_observed: rpo.unwrap_or_else(|| "unknown".into()),
        rto_observed: seconds(report.figures.rto_seconds),
        writes_acknowledged: count(report.client.puts + report.client.deletes),
        writes_lost: risk.map_or(0, |r| count(r.versions)),
        // A missing figure means no conflicts, because the two sides of a canary drill never write the same key.
        conflicts: report.figures.conflicts.map_or(0, count),
        divergent: count_differences(report).map_or(0, count),
        versions_due: due.map(|way| count(way.versions)),
        versions_late: due.map(|way| count(way.late)),
        longest_wait: cost.and_then(|cost| cost.longest_wait_seconds).map(|s| format!("{s:.3}s")),
        trend: report.trend_line(),
        samples: risk.map_or_else(Vec::new, |r| r.samples.iter().take(SAMPLES_MAX).cloned().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::events;
    use isthmus_drill::Plan;
    use isthmus_drill::cost::{Cost, OneWayCost};
    use isthmus_drill::ledger::AtRisk;
    use isthmus_drill::report::trend::Trend;
    use isthmus_rule::request::drill as request;
    use isthmus_rule::watch_kube::Packed;
    use serde_json::{Value as Json, json};

    const NOW: u64 = 1_800_000_000_000;

    fn object(change: impl FnOnce(&mut Json)) -> Object {
        let mut spec = json!({"peerRef": {"name": "ams"}, "ruleRefs": [{"name": "orders"}], "type": "Partition",
            "partition": {"duration": "30s", "direction": "Both"}, "objectives": {"rpo": "1m", "rto": "2m"},
            "deadline": "10m", "workload": {"writesPerSecond": 5, "objectSize": "4Ki", "deletePercent": 20}});
        change(&mut spec);
        let uid = "0A1b2c3d-0000-4000-8000-000000000001".into();
        Object { kind: "FailoverDrill", name: "friday".into(), uid, generation: 1, spec, ..Object::default() }
    }
    fn planned(object: &Object) -> Result<Plan, Obstacle> {
        request::plan(object, &request::read_spec(object).expect("the CRD's own form"))
    }
    fn condition(status: &FailoverDrillStatus, kind: &str) -> Option<(String, String)> {
        let condition = status.conditions.iter().find(|c| c.type_ == kind);
        condition.map(|c| (c.status.clone(), c.reason.clone()))
    }
    fn is(status: &str, reason: &str) -> Option<(String, String)> {
        Some((status.into(), reason.into()))
    }

    #[test]
    fn a_status_follows_the_engine_to_its_verdict() {
        let object = object(|_| ());
        let plan = planned(&object).expect("it can be carried out");
        let claimed = status(&object, &Stage::Claimed, NOW);
        assert_eq!((claimed.phase.as_deref(), claimed.start_time.is_some()), (Some("Preparing"), true));
        let mut report = Report::begun(plan, "fra", NOW);
        let went = |step, ended_at| StepRun { step, began_at: NOW, ended_at, failure: None };
        let steps = [Step::Prepare, Step::Baseline, Step::Cut, Step::Takeover, Step::Heal, Step::CatchUp, Step::Verify];
        report.figures.fault_at = Some(NOW);
        let mut phases = Vec::new();
        for step in steps {
            report.steps.iter_mut().for_each(|w| w.ended_at = Some(NOW));
            report.steps.push(went(step, None));
            phases.extend(status(&object, &Stage::Shown(Box::new(report.clone())), NOW).phase);
        }
        assert_eq!(
            phases,
            ["Preparing", "Preparing", "Injecting", "Measuring", "Recovering", "Recovering", "Verifying"]
        );
        report.steps.iter_mut().for_each(|w| w.ended_at = Some(NOW));
        let figures = &mut report.figures;
        figures.conflicts = Some(4);
        figures.at_risk = Some(AtRisk { versions: 2, seconds: 0.25, samples: vec!["k 1".into()], ..AtRisk::default() });
        (figures.differences_there, figures.differences_here) = (Some(0), Some(0));
        (figures.rto_seconds, report.verdict, report.ended_at) = (Some(1.5), Verdict::Pass, Some(NOW + 9));
        let way = |versions, late| Some(OneWayCost { versions, late });
        report.cost = Some(Cost::new(way(100, 3), way(10, 0), Some(61_200)));
        report.trend = Trend::of(&report, &[]);
        let passed = status(&object, &Stage::Shown(Box::new(report.clone())), NOW + 9);
        assert_eq!(passed.phase.as_deref(), Some("Succeeded"));
        assert_eq!(condition(&passed, "Complete"), is("True", "ObjectivesKept"));
        assert_eq!(condition(&passed, "FaultInjected"), is("False", "Lifted"));
        assert_eq!(
            (condition(&passed, "Recovered"), condition(&passed, "Verified")),
            (is("True", "CaughtUp"), is("True", "Equal"))
        );
        let figures = passed.report.clone().expect("it is over");
        assert_eq!(
            (figures.result.as_str(), figures.rpo_observed.as_str(), figures.rto_observed.as_str()),
            ("Pass", "0.250s", "1.500s")
        );
        assert_eq!((figures.writes_lost, figures.divergent, figures.conflicts), (2, 0, 4));
        assert_eq!(figures.samples, ["k 1"]);
        let cost =
            (figures.versions_due, figures.versions_late, figures.longest_wait.as_deref(), figures.trend.as_deref());
        assert_eq!(
            cost,
            (
                Some(110),
                Some(3),
                Some("61.200s"),
                Some("no earlier report of this kind of drill is stored at this site")
            )
        );
        assert!(passed.completion_time.is_some() && passed.steps.len() == steps.len());
        let events = |before: &FailoverDrillStatus, after: &FailoverDrillStatus| {
            let json = |s: &FailoverDrillStatus| serde_json::to_value(s).expect("a status");
            let all = events::between("FailoverDrill", &json(before), &json(after));
            all.into_iter().map(|e| (e.reason, e.is_warning)).collect::<Vec<_>>()
        };
        assert_eq!(events(&FailoverDrillStatus::default(), &claimed), [("DrillStarted", false)]);
        assert_eq!(events(&claimed, &passed), [("DrillFinished", false)]);
        report.verdict = Verdict::Fail;
        report.cost = Some(Cost::new(way(100, 3), None, None));
        report.figures.differences_here = Some(3);
        let failed = status(&object, &Stage::Shown(Box::new(report.clone())), NOW + 9);
        assert_eq!(condition(&failed, "Failed"), is("True", "VerificationFailed"));
        assert_eq!(failed.report.and_then(|r| r.versions_late), None, "one way is not known");
        report.figures.differences_here = Some(0);
        let failed = status(&object, &Stage::Shown(Box::new(report)), NOW + 9);
        assert_eq!(condition(&failed, "Failed"), is("True", "ObjectiveMissed"));
        assert_eq!(events(&claimed, &failed), [("DrillFinished", true)]);
    }

    #[test]
    fn a_drill_that_is_refused_or_lost_says_so_and_is_over() {
        let object = object(|_| ());
        let refused = Report::refused(planned(&object).expect("a plan"), "fra", NOW, "peer ams is down".into());
        let stages = [
            (Stage::Shown(Box::new(refused)), "Failed", "PreflightFailed"),
            (Stage::Refused("NotConfirmed", "x".into()), "Failed", "NotConfirmed"),
            (Stage::Lost, "Aborted", "Aborted"),
            (Stage::Aborted, "Aborted", "Aborted"),
        ];
        for (stage, phase, reason) in stages {
            let status = status(&object, &stage, NOW);
            assert_eq!((status.phase.as_deref(), condition(&status, "Failed")), (Some(phase), is("True", reason)));
            assert!(status.report.is_none() && status.completion_time.is_some());
            let ended =
                Object { status: Packed::of(&serde_json::to_value(&status).expect("a status")), ..object.clone() };
            assert!(is_over(&ended));
        }
        let waits = status(&object, &Stage::Pending("RuleNotFound", "x".into()), NOW);
        assert_eq!(
            (waits.phase.as_deref(), condition(&waits, "Accepted")),
            (Some("Pending"), is("False", "RuleNotFound"))
        );
    }
}
