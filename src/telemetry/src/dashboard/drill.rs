//! The failover drill dashboard: the results of recent drills, and the effect of a running drill on clients and links.
use super::{Board, Chart, Choice, Colour, Panel, Unit};
use isthmus_drill::machine::Step;

const PAGE: &str = "guides/drills.md";
const PEER: &str = r#"peer=~"$peer""#;
const NONE: &str = "no drill since the process started";

pub(super) fn board() -> Board {
    Board {
        name: "drill",
        title: "isthmus / Failover drill",
        about: "RPO and RTO of recent drills compared with their objectives, the progress of a running drill, and its \
             effect on clients.",
        choices: &[Choice::Peer],
        panels: [result_panels(), timeline_panels()].concat(),
    }
}

fn result_panels() -> Vec<Panel> {
    let figure = |name: &str| format!("max by (peer, type) (isthmus_drill_{name}_seconds{{{PEER}}})");
    let versus = |title, name: &str, todo| {
        let (measured, objective) = (figure(name), figure(&format!("{name}_objective")));
        Panel::number(title, Unit::Seconds, PAGE)
            .advice(todo)
            .asks("{{type}} to {{peer}}", format!("{measured} unless {measured} > {objective}"))
            .asks("⚠ missed: {{type}} to {{peer}}", format!("{measured} > {objective}"))
            .asks("objective: {{type}} to {{peer}}", objective)
            .absent(NONE)
    };
    vec![
        versus(
            "What was the RPO of the last drill?",
            "rpo",
            "If it exceeds the objective, run `isthmus failover drill report` to see which versions were at risk, and check \
             the lag at that time.",
        ),
        versus(
            "What was the RTO of the last drill?",
            "rto",
            "If it exceeds the objective, run `isthmus failover drill report` to see how long each step took.",
        ),
        Panel::number("When did the last drill end, and with what result?", Unit::Days, PAGE)
            .advice(
                "For a failed or aborted drill, find the reason with `isthmus failover drill report`, fix it, and run \
                 the drill again.",
            )
            .asks("{{result}}: {{type}} to {{peer}}", last_drill("="))
            .asks("⚠ {{result}}: {{type}} to {{peer}}", last_drill("!="))
            .worse_from(30.0, 90.0)
            .absent(NONE),
        Panel {
            over: Some("90d"),
            ..Panel::lines("Are RPO and RTO improving?", Unit::Seconds, PAGE).advice(
                "These metrics reset when the process restarts. `isthmus failover drill list` shows the last 50 \
                 drills.",
            )
        }
        .asks("RPO: {{type}} to {{peer}}", figure("rpo"))
        .asks("RTO: {{type}} to {{peer}}", figure("rto"))
        .absent(NONE),
    ]
}

/// Query for the age in days of the last drill of each peer and type, if its result compares to `pass` with `operator`.
fn last_drill(operator: &str) -> String {
    let metric = "isthmus_drill_last_timestamp_seconds";
    let ended = format!(r#"max by (peer, type, result) ({metric}{{{PEER}, result{operator}"pass"}})"#);
    format!("(time() - ({ended} == on (peer, type) group_left max by (peer, type) ({metric}))) / 86400")
}

/// Colour of a step; orange while the fault lasts.
fn colour(step: Step) -> Colour {
    match step {
        Step::Cut | Step::Fence | Step::Drain | Step::Takeover | Step::Measure | Step::Hold => Colour::Orange,
        _ => Colour::Blue,
    }
}

fn timeline_panels() -> Vec<Panel> {
    let numbers = Step::ALL.iter().map(|step| (f64::from(step.number()), step.name(), colour(*step)));
    vec![
        Panel::new(Chart::States, "Which step is the drill in?", Unit::Plain, PAGE)
            .advice(
                "Run `isthmus failover drill abort` to stop a drill now. Otherwise both sites end it at its deadline.",
            )
            .asks("{{type}} to {{peer}}", format!("max by (peer, type) (isthmus_drill_step{{{PEER}}})"))
            .words([(0.0, "none", Colour::Blue)].into_iter().chain(numbers))
            .absent(NONE),
        Panel::lines("Do clients see errors?", Unit::RequestsPerSecond, "IsthmusQuorumFailures")
            .advice("A canary drill uses only its own bucket, so errors here have another cause.")
            .asks(
                "{{site}}",
                "sum by (site) (rate(isthmus_store_requests_total{code=~\"5..\"}[$__rate_interval])) or sum by (site) (rate(isthmus_store_requests_total[$__rate_interval])) * 0",
            )
            .bad_from(0.1),
        Panel::lines("Where do clients write?", Unit::RequestsPerSecond, PAGE)
            .advice(
                "In a real failover, writes stop at one site and start at the other. The gap is the downtime that \
                 clients see.",
            )
            .asks(
                "{{site}}: {{operation}}",
                "sum by (site, operation) (rate(isthmus_store_requests_total{operation=~\"PutObject|CompleteMultipartUpload|DeleteObject|DeleteObjects\", code=~\"2..\"}[$__rate_interval]))",
            )
            .absent("no writes"),
        Panel::lines("What is the replication lag during the drill?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "The lag of the canary link rises during the fault and falls afterwards. A rise on any other link has \
                 another cause.",
            )
            .asks_worst(
                "{{site}}: {{rule}} to {{peer}}",
                format!(
                    "max by (site, rule, peer) (time() - isthmus_link_oldest_pending_timestamp_seconds{{{PEER}}})"
                ),
            )
            .worse_from(60.0, 900.0),
    ]
}
