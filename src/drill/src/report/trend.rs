//! Compares a drill's results with those of earlier drills that had the same type, direction, peer and rules. The
//! caller supplies the earlier reports.
use super::{Report, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most earlier drills that are listed.
const BEFORE_MAX: usize = 5;

/// The results of one earlier drill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Past {
    pub id: String,
    /// When the drill started, in Unix milliseconds.
    pub began_at: u64,
    pub verdict: Verdict,
    /// The measured RPO, if any.
    pub rpo_seconds: Option<f64>,
    pub rto_seconds: Option<f64>,
}

/// A drill compared with earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Trend {
    /// The results of up to five earlier drills, newest first.
    pub before: Vec<Past>,
    /// The number of stored drills that passed, including this one.
    pub passed: u64,
    pub of: u64,
}

/// Whether a drill passed or failed: one that was aborted or refused says nothing.
fn is_judged(report: &Report) -> bool {
    matches!(report.verdict, Verdict::Pass | Verdict::Fail)
}

/// Whether two drills tested the same: type, direction, peer and rules.
fn is_alike(a: &Report, b: &Report) -> bool {
    let rules = |report: &Report| report.plan.rules.iter().cloned().collect::<BTreeSet<_>>();
    (a.plan.kind, a.plan.direction, &a.plan.peer) == (b.plan.kind, b.plan.direction, &b.plan.peer)
        && rules(a) == rules(b)
}

/// Returns the number of reports that passed, and the number that either passed or failed.
pub fn passed<'a>(reports: impl IntoIterator<Item = &'a Report>) -> (u64, u64) {
    let count = |(passed, of), report: &Report| (passed + u64::from(report.verdict == Verdict::Pass), of + 1);
    reports.into_iter().filter(|report| is_judged(report)).fold((0, 0), count)
}

impl Trend {
    /// Compares a finished drill with the stored reports, which are ordered newest first. Returns `None` unless the
    /// drill passed or failed.
    pub fn of(report: &Report, kept: &[Report]) -> Option<Trend> {
        let is_earlier = |other: &&Report| {
            other.plan.id != report.plan.id && other.began_at <= report.began_at && is_alike(report, other)
        };
        let earlier: Vec<_> = kept.iter().filter(is_earlier).filter(|other| is_judged(other)).collect();
        let (passed, of) = passed(earlier.iter().copied().chain([report]));
        let past = |other: &&Report| Past {
            id: other.plan.id.clone(),
            began_at: other.began_at,
            verdict: other.verdict,
            rpo_seconds: other.figures.at_risk.as_ref().map(|risk| risk.seconds),
            rto_seconds: other.figures.rto_seconds,
        };
        is_judged(report).then(|| Trend { before: earlier.iter().take(BEFORE_MAX).map(past).collect(), passed, of })
    }

    /// Formats this drill's RTO and RPO and those of earlier drills, newest first, as one line.
    pub fn line(&self, rpo_seconds: Option<f64>, rto_seconds: Option<f64>) -> String {
        if self.before.is_empty() {
            return "no earlier report of this kind of drill is stored at this site".into();
        }
        let shown = |seconds: Option<f64>| seconds.map_or("not measured".into(), |s| format!("{s:.3}s"));
        let all = |of: fn(&Past) -> Option<f64>| {
            self.before.iter().map(|past| shown(of(past))).collect::<Vec<_>>().join(", ")
        };
        format!(
            "RTO {}, previously {}; RPO {}, previously {} ({} of {} passed)",
            shown(rto_seconds),
            all(|past| past.rto_seconds),
            shown(rpo_seconds),
            all(|past| past.rpo_seconds),
            self.passed,
            self.of
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::AtRisk;
    use crate::tests::plan;
    use crate::{Direction, Plan, Type};

    /// A drill with this plan and verdict; its RTO encodes when it began.
    fn drill(began_at: u64, verdict: Verdict, change: impl FnOnce(&mut Plan)) -> Report {
        let mut plan = Plan { id: format!("{began_at:012}"), ..plan(Type::Partition) };
        change(&mut plan);
        let mut report = Report::begun(plan, "fra", began_at);
        report.verdict = verdict;
        report.figures.rto_seconds = Some(began_at as f64 / 1000.0);
        report.figures.at_risk = Some(AtRisk::default());
        report
    }

    #[test]
    fn a_drill_is_compared_with_earlier_ones_that_exercised_the_same() {
        let same = |_: &mut Plan| ();
        let mut broken = drill(300, Verdict::Fail, same);
        (broken.figures.rto_seconds, broken.figures.at_risk) = (None, None);
        let now = drill(500, Verdict::Pass, same);
        let kept = [
            drill(900, Verdict::Pass, same),
            now.clone(),
            drill(410, Verdict::Aborted, same),
            drill(409, Verdict::Running, same),
            drill(408, Verdict::Refused, same),
            drill(407, Verdict::Pass, |p| p.peer = "waw".into()),
            drill(406, Verdict::Pass, |p| p.kind = Type::SiteLoss),
            drill(405, Verdict::Pass, |p| p.direction = Direction::Inbound),
            drill(404, Verdict::Pass, |p| p.rules = vec!["orders".into()]),
            drill(400, Verdict::Pass, same),
            broken,
        ];
        let trend = Trend::of(&now, &kept).expect("it has a verdict");
        let before: Vec<_> = trend.before.iter().map(|past| past.began_at).collect();
        assert_eq!((before.as_slice(), trend.passed, trend.of), (&[400, 300][..], 2, 3));
        assert_eq!(
            trend.line(Some(0.0), now.figures.rto_seconds),
            "RTO 0.500s, previously 0.400s, not measured; RPO 0.000s, previously 0.000s, not measured (2 of 3 passed)"
        );
        assert_eq!(Trend::of(&drill(500, Verdict::Aborted, same), &kept), None);
    }

    #[test]
    fn rules_are_a_set_and_the_newest_few_are_named_while_all_are_counted() {
        let live = |names: &'static [&'static str]| {
            move |p: &mut Plan| p.rules = names.iter().map(|name| name.to_string()).collect()
        };
        let kept: Vec<_> = (0..9).rev().map(|at| drill(at, Verdict::Pass, live(&["a", "b"]))).collect();
        let trend = Trend::of(&drill(10, Verdict::Fail, live(&["b", "a"])), &kept).expect("it has a verdict");
        assert_eq!((trend.before.len(), trend.before[0].began_at, trend.passed, trend.of), (BEFORE_MAX, 8, 9, 10));
        let first = Trend::of(&drill(10, Verdict::Pass, live(&["a"])), &kept).expect("it has a verdict");
        assert_eq!((first.passed, first.of), (1, 1));
        assert!(first.line(None, Some(1.0)).starts_with("no earlier report"));
    }
}
