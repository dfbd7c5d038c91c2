//! The report of a drill: verdict, timeline, results compared with objectives, and remaining manual actions. The same
//! report is printed, saved as JSON and Markdown, and shown in the status of a FailoverDrill.
pub mod trend;

use super::cost::Cost;
use super::endpoint::{ClientView, Extent};
use super::ledger::ClientCounts;
use super::machine::{Figures, Machine, StepRun, Stopped};
use super::{Direction, Objectives, Plan, RPO_SLACK_MILLIS, Type, canary, place};
use isthmus_support::words::{bytes, seconds, utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trend::Trend;

/// The check that only a drill of the whole site has.
const WHOLE_SITE: &str = "whole site";

/// How the drill ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    #[default]
    Running,
    Pass,
    Fail,
    Aborted,
    /// The preflight checks failed, so no fault was injected.
    Refused,
}

impl Verdict {
    /// The verdict as the keyword that starts the printed report.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Running => "RUNNING",
            Verdict::Pass => "PASS",
            Verdict::Fail => "FAIL",
            Verdict::Aborted => "ABORTED",
            Verdict::Refused => "REFUSED",
        }
    }
}

/// One measurement compared with its objective.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    pub what: String,
    pub found: String,
    pub objective: String,
    pub holds: bool,
}

/// The report of a drill, in a form that can be printed or serialized.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DrillReport")]
pub struct Report {
    #[serde(flatten)]
    pub plan: Plan,
    /// The siteID of the site that runs the drill.
    pub site: String,
    pub verdict: Verdict,
    /// Why the drill was refused, failed or ended early.
    pub reason: Option<String>,
    /// When the drill started, in Unix milliseconds.
    pub began_at: u64,
    pub ended_at: Option<u64>,
    pub steps: Vec<StepRun>,
    pub figures: Figures,
    pub client: ClientCounts,
    /// The drill's impact on the replication SLO, or `None` if no fault has been injected.
    #[serde(default)]
    pub cost: Option<Cost>,
    pub checks: Vec<Check>,
    /// The comparison with earlier drills, or `None` unless this drill passed or failed.
    #[serde(default)]
    pub trend: Option<Trend>,
    /// Manual actions for the operator, covering what the drill cannot do or check.
    pub left_to_a_person: Vec<String>,
}

impl Report {
    /// The report of a drill that was refused.
    pub fn refused(plan: Plan, site: &str, now: u64, reason: String) -> Self {
        let mut report = Report::begun(plan, site, now);
        (report.verdict, report.reason, report.ended_at) = (Verdict::Refused, Some(reason), Some(now));
        report
    }

    /// The report of a drill that starts now.
    pub fn begun(plan: Plan, site: &str, now: u64) -> Self {
        Report {
            plan,
            site: site.into(),
            verdict: Verdict::Running,
            reason: None,
            began_at: now,
            ended_at: None,
            steps: Vec::new(),
            figures: Figures::default(),
            client: ClientCounts::default(),
            cost: None,
            checks: Vec::new(),
            trend: None,
            left_to_a_person: Vec::new(),
        }
    }

    /// Copies the current steps, measurements and client counts into the report.
    pub fn show(&mut self, machine: &Machine, client: ClientCounts) {
        self.steps.clone_from(&machine.went);
        self.figures.clone_from(&machine.figures);
        self.client = client;
    }

    /// Sets the drill's verdict once its last step has finished. The longest pause of a client at the endpoint
    /// counts towards the RTO.
    pub fn conclude(
        &mut self,
        machine: &Machine,
        client: ClientCounts,
        extent: Extent,
        view: Option<ClientView>,
        now: u64,
    ) {
        self.show(machine, client);
        self.ended_at = Some(now);
        let pause = view.as_ref().map_or(0.0, ClientView::longest_pause_seconds);
        self.figures.rto_seconds = self.figures.rto_seconds.map(|seconds| seconds.max(pause));
        self.checks = checks(self);
        if extent != Extent::Plan {
            let holds = self.figures.fail_back_seconds.is_some();
            let found = if holds { "switched to the peer and back" } else { "did not complete both switches" };
            let objective = "both succeed".into();
            self.checks.push(Check { what: WHOLE_SITE.into(), found: found.into(), objective, holds });
        }
        self.checks.extend(view.iter().flat_map(|view| client_checks(view, &self.plan.objectives)));
        let all_hold = self.checks.iter().all(|c| c.holds);
        (self.verdict, self.reason) = match &machine.stopped {
            Some(Stopped::Aborted) => (Verdict::Aborted, Some("an operator aborted the drill".into())),
            Some(Stopped::Failed(why)) => (Verdict::Fail, Some(why.clone())),
            Some(Stopped::Deadline) => {
                let why =
                    format!("the drill did not finish within {}", seconds(self.plan.deadline_millis as f64 / 1000.0));
                (Verdict::Fail, Some(why))
            }
            None if all_hold => (Verdict::Pass, None),
            None => (Verdict::Fail, self.checks.iter().find(|c| !c.holds).map(|c| format!("{} {}", c.what, c.found))),
        };
        self.left_to_a_person = remaining_tasks(&self.plan, machine, extent);
    }

    /// The cost in service level, in one sentence.
    fn cost_sentence(&self) -> Option<String> {
        let said = self.cost.as_ref()?.sentence(self.plan.is_live());
        let is_partial = self.figures.catch_up_seconds.is_none();
        Some(if is_partial { format!("{said}; measured before replication had caught up") } else { said })
    }

    /// The comparison with earlier drills, in one line.
    pub fn trend_line(&self) -> Option<String> {
        let rpo_seconds = self.figures.at_risk.as_ref().map(|risk| risk.seconds);
        self.trend.as_ref().map(|trend| trend.line(rpo_seconds, self.figures.rto_seconds))
    }

    /// The RPO that the drill must meet, if it is known.
    pub fn rpo_objective_seconds(&self) -> Option<f64> {
        match self.plan.objectives.rpo_millis {
            Some(millis) => Some(millis as f64 / 1000.0),
            None if self.plan.kind.is_planned() || self.figures.is_synchronous => Some(0.0),
            None => self.figures.shown_lag_seconds.map(|lag| lag + RPO_SLACK_MILLIS as f64 / 1000.0),
        }
    }

    /// Whether the drill is over.
    pub fn is_over(&self) -> bool {
        self.verdict != Verdict::Running
    }

    /// Formats the verdict and main results as one line.
    pub fn headline(&self) -> String {
        let (plan, f) = (&self.plan, &self.figures);
        let mut line = format!("{}  {} {} -> {}", self.verdict.word(), kind(plan), self.site, plan.peer);
        if let Some(reason) = &self.reason {
            line += &format!(": {reason}");
        }
        let risk = f
            .at_risk
            .as_ref()
            .map(|r| format!("RPO {} of {} versions, {}, {:.3}s", r.versions, r.acked, bytes(r.bytes), r.seconds));
        let rto = f.rto_seconds.map(|s| format!("RTO {s:.3}s"));
        let figures: Vec<_> = risk.into_iter().chain(rto).collect();
        if !figures.is_empty() {
            line += &format!("{} {}", if self.reason.is_some() { ";" } else { ":" }, figures.join(", "));
        }
        line
    }

    /// The report as plain text, verdict first.
    pub fn text(&self) -> String {
        let mut out = self.headline() + "\n";
        let steps: Vec<_> = self.steps.iter().map(|w| format!("{} {}", w.step.name(), duration(w))).collect();
        if !steps.is_empty() {
            out += &format!("{}\n", steps.join("  "));
        }
        for check in &self.checks {
            let word = if check.holds { "ok  " } else { "MISS" };
            out += &format!("{word}  {}: {} (objective: {})\n", check.what, check.found, check.objective);
        }
        if self.is_over() && !self.steps.is_empty() {
            out += &format!("client: {}\n", client_line(&self.client));
        }
        if let Some(said) = self.cost_sentence() {
            out += &format!("service level: {said}\n");
        }
        if let Some(conflicts @ 1..) = self.figures.conflicts {
            out +=
                &format!("conflicts: {conflicts} since the fault; both versions are kept (isthmus rule conflicts)\n");
        }
        for failed in self.steps.iter().filter(|w| w.failure.is_some()) {
            out += &format!("{}: {}\n", failed.step.name(), failed.failure.as_deref().unwrap_or_default());
        }
        if let Some(said) = self.trend_line() {
            out += &format!("trend: {said}\n");
        }
        for todo in &self.left_to_a_person {
            out += &format!("manual action: {todo}\n");
        }
        out
    }

    /// The whole report as a Markdown page.
    pub fn markdown(&self) -> String {
        let plan = &self.plan;
        let mut out = format!("# Failover drill {}\n\n**{}**\n\n", plan.id, self.headline());
        out += &format!(
            "- type: {}, scope: {}\n- run by site `{}`, peer `{}`\n- started {}, {}\n",
            kind(plan),
            if self.checks.iter().any(|check| check.what == WHOLE_SITE) { WHOLE_SITE.into() } else { scope(plan) },
            self.site,
            plan.peer,
            utc(self.began_at),
            self.ended_at.map_or("still running".into(), |at| format!("ended {}", utc(at)))
        );
        out += &format!(
            "- workload: {} writes per second of {} each, {} % deletes; {}\n",
            plan.load.writes_per_second,
            bytes(u64::from(plan.load.object_bytes)),
            plan.load.delete_percent,
            client_line(&self.client)
        );
        out += "\n## Results\n\n| | measured | objective | |\n|---|---|---|---|\n";
        for check in &self.checks {
            let word = if check.holds { "ok" } else { "**missed**" };
            out += &format!("| {} | {} | {} | {word} |\n", check.what, check.found, check.objective);
        }
        for (name, said) in [("Service level", self.cost_sentence()), ("Trend", self.trend_line())] {
            said.into_iter().for_each(|said| out += &format!("\n{name}: {said}.\n"));
        }
        out += "\n## Timeline\n\n| step | started | duration | |\n|---|---|---|---|\n";
        for step in &self.steps {
            let failure = step.failure.as_deref().unwrap_or_default();
            out += &format!("| {} | {} | {} | {failure} |\n", step.step.name(), utc(step.began_at), duration(step));
        }
        if let Some(risk) = self.figures.at_risk.as_ref().filter(|r| !r.samples.is_empty()) {
            out += "\n## Versions not yet replicated when the fault was injected\n\n";
            risk.samples.iter().for_each(|sample| out += &format!("- `{sample}`\n"));
        }
        if !self.left_to_a_person.is_empty() {
            out += "\n## Manual actions\n\n";
            self.left_to_a_person.iter().for_each(|todo| out += &format!("- {todo}\n"));
        }
        out
    }
}

/// Compares what a client saw at the endpoint with the objectives.
fn client_checks(view: &ClientView, objectives: &Objectives) -> [Check; 2] {
    let ClientView { calls, failed, lost, longest_pause_millis } = *view;
    [
        Check {
            what: "client calls".into(),
            found: format!("{failed} of {calls} failed, {lost} writes lost"),
            objective: "none fails, and none is lost".into(),
            holds: calls > 0 && (failed, lost) == (0, 0),
        },
        Check {
            what: "client pause".into(),
            found: format!("{:.3}s", view.longest_pause_seconds()),
            objective: format!("at most {}s", objectives.rto_millis / 1000),
            holds: longest_pause_millis <= objectives.rto_millis,
        },
    ]
}

/// Describes the buckets or rules that the drill acts on.
fn scope(plan: &Plan) -> String {
    match plan.is_live() {
        false => format!("canary (bucket `{}`)", canary(&plan.id)),
        true => {
            let (rules, place) = (plan.rules.join(", "), place("", &plan.id));
            format!("live (rules {rules}; test objects are written to `{place}` under each rule's prefix)")
        }
    }
}

/// Describes the simulated failure, with its direction if only one is cut.
fn kind(plan: &Plan) -> String {
    match plan.direction {
        Direction::Both => plan.kind.name().into(),
        one_way => format!("{} {}", one_way.name(), plan.kind.name()),
    }
}

fn duration(step: &StepRun) -> String {
    let millis = step.ended_at.map(|at| at.saturating_sub(step.began_at));
    millis.map_or("...".into(), |ms| format!("{:.1}s", ms as f64 / 1000.0))
}

fn client_line(c: &ClientCounts) -> String {
    let mut line = format!("{} puts and {} deletes acked ({})", c.puts, c.deletes, bytes(c.bytes));
    for (count, what) in [
        (c.refused, "rejected by the write fence"),
        (c.failed, "failed"),
        (c.skipped, "skipped because too many requests were in flight"),
        (c.served_there, "probes served at the peer"),
        (c.not_served_there, "probes not served at the peer"),
    ] {
        if count > 0 {
            line += &format!(", {count} {what}");
        }
    }
    line
}

/// Checks the figures against the objectives; a figure that was not measured fails.
fn checks(report: &Report) -> Vec<Check> {
    let (plan, f) = (&report.plan, &report.figures);
    let unknown = || "not measured".to_string();
    let check = |what: &str, found: Option<String>, objective: String, holds: bool| Check {
        what: what.into(),
        holds: holds && found.is_some(),
        found: found.unwrap_or_else(unknown),
        objective,
    };
    let mut all = Vec::new();
    let risk = f.at_risk.as_ref();
    let found = risk.map(|r| format!("{} versions, {}, {:.3}s", r.versions, bytes(r.bytes), r.seconds));
    let most = report.rpo_objective_seconds();
    let is_lossless = plan.kind.is_planned() || f.is_synchronous;
    let objective = match (is_lossless, plan.objectives.rpo_millis, f.shown_lag_seconds) {
        (true, None, _) => "0 versions".to_string(),
        (_, Some(ms), _) => format!("at most {:.3}s", ms as f64 / 1000.0),
        (false, None, Some(lag)) => format!("the reported lag of {lag:.3}s plus {RPO_SLACK_MILLIS} ms"),
        (false, None, None) => "the reported lag, which was unknown".to_string(),
    };
    let may_lose = !is_lossless || plan.objectives.rpo_millis.is_some();
    let holds = risk.zip(most).is_some_and(|(r, most)| r.seconds <= most && (may_lose || r.versions == 0));
    all.push(check("RPO", found, objective, holds));
    let rto = plan.objectives.rto_millis as f64 / 1000.0;
    let within = |found: Option<f64>| found.is_some_and(|s| s <= rto);
    let shown = |s: Option<f64>| s.map(|s| format!("{s:.3}s"));
    all.push(check("RTO", shown(f.rto_seconds), format!("at most {rto:.0}s"), within(f.rto_seconds)));
    if plan.direction != Direction::Both {
        let objective = "the opposite direction catches up during the partition".into();
        all.push(check("other way", shown(f.other_way_seconds), objective, true));
    }
    if plan.kind == Type::Switchover && plan.fails_back {
        let objective = format!("at most {rto:.0}s");
        all.push(check("fail back", shown(f.fail_back_seconds), objective, within(f.fail_back_seconds)));
    }
    for role in &f.roles {
        let how = if role.is_forced { "taken over by force" } else { "handed over" };
        let times = role.away_seconds.zip(role.back_seconds);
        let found = times.map(|(away, back)| format!("rule {} {how} in {away:.1}s, and back in {back:.1}s", role.rule));
        all.push(check("deciding site", found, "moves to the peer and back".into(), true));
    }
    all.push(check("catch up", shown(f.catch_up_seconds), "before the deadline".into(), true));
    let differ = f.differences_there.zip(f.differences_here).zip(f.versions_compared);
    let found = differ.map(|((there, here), of)| format!("{there} at the peer, {here} at this site, of {of} versions"));
    all.push(check("differences", found, "none in either direction".into(), differ.is_some_and(|(d, _)| d == (0, 0))));
    all
}

/// Returns the operator's manual tasks, which cover what the drill cannot do or check.
fn remaining_tasks(plan: &Plan, machine: &Machine, extent: Extent) -> Vec<String> {
    let mut all = Vec::new();
    if machine.went.last().is_some_and(|w| w.failure.is_some()) {
        let what = match plan.is_live() {
            true => format!("test objects under {} in the rules' buckets", place("", &plan.id)),
            false => format!("the canary bucket {}", canary(&plan.id)),
        };
        all.push(format!(
            "cleanup of {what} did not finish; each site cleans up automatically, at the latest {} after the drill \
             started",
            seconds(plan.deadline_millis as f64 / 1000.0)
        ));
    }
    let has_fault = machine.figures.fault_at.is_some();
    for role in machine.figures.roles.iter().filter(|role| has_fault && role.back_seconds.is_none()) {
        let (rule, peer) = (&role.rule, &plan.peer);
        all.push(format!("{peer} may still decide for rule {rule}; run isthmus failover take-over {peer}"));
    }
    all.extend(machine.figures.manual_actions.iter().cloned());
    if let Some(left @ 1..) = machine.figures.left_versions {
        all.push(format!(
            "{left} test versions remain at this site behind delete markers, because Object Lock protects them"
        ));
    }
    if extent != Extent::SiteWithClient {
        all.push("the RTO excludes the time to redirect clients; measure that with --scope site --through URL".into());
    }
    if plan.kind != Type::Partition && !plan.is_live() && extent == Extent::Plan {
        all.push(
            "only writes to the canary bucket were blocked; rehearse how to stop your own applications from writing"
                .into(),
        );
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cost::OneWayCost;
    use crate::ledger::AtRisk;
    use crate::machine::{Event, Found, Order, Step};
    use crate::tests::plan;

    /// The report of a drill that ran to its end with these figures.
    fn report(kind: Type, risk: AtRisk, lag: Option<u64>, served_after: u64, here: u64) -> Report {
        finished_drill(plan(kind), risk, lag, served_after, here, None)
    }

    fn finished_drill(
        plan: Plan,
        risk: AtRisk,
        lag: Option<u64>,
        served_after: u64,
        here: u64,
        other_way_millis: Option<u64>,
    ) -> Report {
        let mut machine = Machine::new(plan.clone());
        let mut order = machine.step(0, Event::Begin);
        while let Order::Do(step) = order {
            let found = match step {
                Step::Cut | Step::Fence => Found::Fault { at: 1_000, shown_lag_millis: lag },
                Step::Takeover => Found::Served { at: 1_000 + served_after },
                Step::Measure => Found::AtRisk(risk.clone()),
                Step::Hold => Found::Held { other_way_millis },
                Step::FailBack => Found::ServedHere { millis: 300 },
                Step::Verify => Found::Compared { there: 0, here, versions: 9, conflicts: None },
                _ => Found::Nothing,
            };
            order = machine.step(2_000, Event::Done(found));
        }
        let mut report = Report::begun(plan, "fra", 0);
        report.conclude(&machine, ClientCounts::default(), Extent::Plan, None, 9_000);
        report
    }

    fn risk(versions: u64, seconds: f64) -> AtRisk {
        AtRisk { versions, seconds, acked: 50, ..AtRisk::default() }
    }

    #[test]
    fn the_verdict_follows_the_objectives() {
        let table = [
            (Type::Partition, risk(3, 0.9), Some(0), 100, 0, Verdict::Pass),
            (Type::Partition, risk(3, 1.1), Some(0), 100, 0, Verdict::Fail),
            (Type::Partition, risk(3, 1.1), Some(200), 100, 0, Verdict::Pass),
            (Type::Partition, risk(0, 0.0), None, 100, 0, Verdict::Fail),
            (Type::SiteLoss, risk(0, 0.0), Some(0), 60_001, 0, Verdict::Fail),
            (Type::SiteLoss, risk(0, 0.0), Some(0), 60_000, 0, Verdict::Pass),
            (Type::Partition, risk(0, 0.0), Some(0), 100, 1, Verdict::Fail),
            (Type::Switchover, risk(0, 0.0), None, 100, 0, Verdict::Pass),
            (Type::Switchover, risk(1, 0.001), Some(5_000), 100, 0, Verdict::Fail),
        ];
        for (kind, risk, lag, served_after, here, verdict) in table {
            let report = report(kind, risk.clone(), lag, served_after, here);
            assert_eq!(report.verdict, verdict, "{kind:?} {risk:?} {lag:?} {served_after} {here}: {}", report.text());
        }
    }

    #[test]
    fn the_same_measurements_pass_or_fail_depending_on_the_objectives() {
        for (rpo_millis, rto_millis, verdict) in
            [(3_000, 300, Verdict::Pass), (1_000, 300, Verdict::Fail), (3_000, 100, Verdict::Fail)]
        {
            let objectives = crate::Objectives { rpo_millis: Some(rpo_millis), rto_millis };
            let report =
                finished_drill(Plan { objectives, ..plan(Type::SiteLoss) }, risk(3, 2.0), Some(0), 200, 0, None);
            assert_eq!(report.verdict, verdict, "{}", report.text());
        }
    }

    #[test]
    fn a_cut_in_one_direction_passes_only_if_the_other_goes_on() {
        let one_way = || Plan { direction: Direction::Outbound, ..plan(Type::Partition) };
        let passed = finished_drill(one_way(), risk(0, 0.0), Some(0), 100, 0, Some(40));
        assert!(passed.text().starts_with("PASS  outbound partition fra -> ams"), "{}", passed.text());
        assert!(passed.markdown().contains("type: outbound partition"), "{}", passed.markdown());
        let failed = finished_drill(one_way(), risk(0, 0.0), Some(0), 100, 0, None);
        assert_eq!((failed.verdict, failed.reason.as_deref()), (Verdict::Fail, Some("other way not measured")));
    }

    #[test]
    fn the_report_says_its_verdict_first_and_keeps_over_json() {
        let report = report(Type::Switchover, risk(0, 0.0), Some(0), 250, 0);
        assert!(report.text().starts_with("PASS  switchover fra -> ams: RPO 0 of 50 versions"), "{}", report.text());
        assert!(report.markdown().contains("| RTO | 0.250s | at most 60s | ok |"), "{}", report.markdown());
        let json = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
    }

    #[test]
    fn the_report_tells_its_cost_in_service_level_and_its_trend_wherever_it_is_read() {
        let way = |versions, late| Some(OneWayCost { versions, late });
        let mut report = report(Type::Partition, risk(0, 0.0), Some(0), 100, 0);
        assert!(!report.text().contains("service level") && !report.text().contains("trend"), "{}", report.text());
        report.cost = Some(Cost::new(way(300, 2), way(5, 0), Some(61_500)));
        report.trend = Trend::of(&report, &[]);
        let cost = "no impact on users; in the canary bucket, 2 of 300 versions";
        assert!(report.text().contains(&format!("\nservice level: {cost}")), "{}", report.text());
        assert!(report.markdown().contains(&format!("\nService level: {cost}")), "{}", report.markdown());
        assert!(report.text().contains("\ntrend: no earlier report"), "{}", report.text());
        assert!(report.markdown().contains("\nTrend: no earlier report"), "{}", report.markdown());
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!((&json["cost"]["from_here"]["late"], &json["trend"]["of"]), (&2.into(), &1.into()));
        assert_eq!(serde_json::from_value::<Report>(json.clone()).unwrap(), report);

        report.plan.rules = vec!["orders".into()];
        report.figures.catch_up_seconds = None;
        let line = "used the error budget of 2000 versions; measured before replication had caught up";
        assert!(report.text().contains(line), "{}", report.text());
        // A report written by an earlier build.
        let mut former = json;
        former.as_object_mut().unwrap().retain(|field, _| field != "cost" && field != "trend");
        assert_eq!(serde_json::from_value::<Report>(former).unwrap().cost, None);
    }

    #[test]
    fn what_was_refused_says_why_and_shows_no_figures() {
        let report = Report::refused(plan(Type::Partition), "fra", 7, "the peer is down".into());
        assert_eq!(report.text(), "REFUSED  partition fra -> ams: the peer is down\n");
        assert!(report.is_over());
    }
}
