//! The dashboard for the replication SLO: over 30 days, 99.9 % of versions are durable at the peer within 60 s.
use super::{BUCKET, Board, Chart, Choice, Panel, Unit};

/// Share of versions that may be late.
const BUDGET: &str = "0.001";

pub(super) fn board() -> Board {
    Board {
        name: "slo",
        title: "isthmus / Replication SLO",
        about: "Attainment, error budget and burn rate of the SLO: over 30 days, 99.9 % of versions, including \
             deletes, are durable at the peer within 60 s.",
        choices: &[Choice::Bucket],
        panels: [budget_panels(), burn_rate_panels()].concat(),
    }
}

/// Query for the share of versions that were late within a window, by these labels.
fn late(how: &str, window: &str, by: &str) -> String {
    let by = if by.is_empty() { String::new() } else { format!(" by ({by})") };
    let of =
        |selector: &str| format!("sum{by} ({how}(isthmus_link_slo_versions_total{{{BUCKET}{selector}}}[{window}]))");
    let floor = if how == "rate" { "1e-9" } else { "1" };
    format!("{} / clamp_min({}, {floor})", of(r#", outcome="late""#), of(""))
}

fn budget_panels() -> Vec<Panel> {
    let month = late("increase", "30d", "");
    vec![
        Panel::number("What share of versions met the SLO in the last 30 days?", Unit::Share, "IsthmusBudgetBurns")
            .advice("Below 99.9 %, the SLO is missed. The panels below show which bucket and peer are responsible.")
            .asks("on time", format!("1 - {month}"))
            .good_from(0.999, 0.9995),
        Panel::number("How much error budget is left?", Unit::Share, "IsthmusBudgetBurns")
            .advice("If the budget is used up, postpone risky work such as upgrades and drills until it recovers.")
            .asks("left", format!("1 - ({month}) / {BUDGET}"))
            .good_from(0.0, 0.25),
        Panel::number("How many alerts are firing?", Unit::Plain, "operations/alerts.md")
            .advice("Follow the alert's section of the manual.")
            .asks(
                "firing",
                r#"count(ALERTS{alertname=~"Isthmus.+", alertstate="firing"}) or count(isthmus_build_info) * 0"#,
            )
            .bad_from(1.0),
        Panel::new(Chart::Table, "Which alerts are firing or pending?", Unit::Plain, "operations/alerts.md")
            .advice("The manual explains each alert and its fix.")
            .asks(
                "count",
                super::or_none(
                    r#"sum by (alertname, severity, alertstate) (ALERTS{alertname=~"Isthmus.+"})"#,
                    "alertname",
                    "isthmus_build_info",
                ),
            ),
    ]
}

fn burn_rate_panels() -> Vec<Panel> {
    let burn = |window: &str| format!("({}) / {BUDGET}", late("rate", window, ""));
    let burns = |title, fast: &'static str, slow: &'static str, factor: f64, todo| {
        Panel::lines(title, Unit::Plain, "IsthmusBudgetBurns")
            .advice(todo)
            .asks(fast, burn(fast))
            .asks(slow, burn(slow))
            .worse_from(1.0, factor)
    };
    let todo = "The alert fires when both burn rates exceed the upper threshold. Look for the cause on the mesh dashboard, \
         starting with the highest lag.";
    vec![
        burns("Will the error budget run out within 2 days?", "5m", "1h", 14.4, todo),
        burns("Will the error budget run out within 5 days?", "30m", "6h", 6.0, todo),
        burns("Will the error budget run out within 10 days?", "2h", "24h", 3.0, todo),
        burns("Will the error budget last 30 days?", "6h", "3d", 1.0001, todo),
        Panel::lines("Which bucket and peer consume the error budget?", Unit::Plain, "IsthmusBudgetBurns")
            .advice(
                "A burn rate of 1 uses up the budget in exactly 30 days. Run `isthmus peer explain PEER` for the \
                 highest one.",
            )
            .asks_worst("{{bucket}} to {{peer}}", format!("({}) / {BUDGET}", late("rate", "1h", "bucket, peer")))
            .worse_from(1.0, 14.4),
        Panel::lines("How many versions are on time, and how many are late?", Unit::VersionsPerSecond, "metrics.md")
            .advice(
                "A version counts as late as soon as 60 s have passed, so an outage consumes the budget while it \
                 lasts.",
            )
            .asks(
                "{{outcome}}",
                format!("sum by (outcome) (rate(isthmus_link_slo_versions_total{{{BUCKET}}}[$__rate_interval]))"),
            ),
    ]
}
