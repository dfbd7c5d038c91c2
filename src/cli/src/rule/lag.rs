//! `isthmus rule lag`: shows the replication lag of each link, worst first, and compares it with the rule's recovery point
//! objective. It also shows the bytes written beside the bytes sent.
use crate::RequestArgs;
use crate::shared::client::measured_status;
use crate::shared::{long_list, output};
use isthmus_report::LinkReport;
use isthmus_report::state::State;
use isthmus_support::exit;

const COLUMNS: [&str; 11] =
    ["RULE", "BUCKET", "PEER", "STATE", "LAG", "OBJECTIVE", "OLDEST", "BACKLOG", "WRITTEN", "SENT", "IN THE LAST"];

/// Prints the lags. Exit code: 0 if every link is within its objective, 1 if one is not, 2 if a lag is unknown.
pub async fn run(request: &RequestArgs) -> u8 {
    let report = or_report!(measured_status(&request.socket).send().await);
    let mut links = report.links;
    links.sort_by(|a, b| b.by_lag(a));
    let (headline, code) = verdict(&links);
    output::data_or(request.output, &links, || {
        say!("{}\n", crate::shared::target::hinted(&headline));
        say_all!(long_list::table(request.output, &COLUMNS, &links, |a, b| b.is_late().cmp(&a.is_late()), row) + "\n");
    });
    code
}

/// Returns the first line of the answer and the exit code. `CURRENT` means that every peer has acknowledged all changes
/// that are older than its rule's objective.
pub fn verdict(links: &[LinkReport]) -> (String, u8) {
    let name = |l: &LinkReport| format!("{} {} {}", l.rule, if l.is_import { "from" } else { "to" }, l.peer);
    if let Some(link) = links.iter().find(|l| l.lag_seconds.is_none()) {
        let headline = format!("UNKNOWN  cannot determine the lag of rule {}. Next: isthmus status", name(link));
        return (headline, exit::UNKNOWN);
    }
    if let Some(link) = links.iter().find(|l| l.is_of_remade_bucket()) {
        let why = "skips the objects that it found in its recreated bucket";
        return (format!("BEHIND  rule {} {why}. Next: isthmus status", name(link)), exit::DEGRADED);
    }
    if let Some(condition) = links.iter().find_map(LinkReport::not_relayed) {
        return (format!("BEHIND  {}", condition.message), exit::DEGRADED);
    }
    let behind = links.iter().filter(|l| l.is_late()).count();
    match links.iter().min_by(|a, b| b.by_lag(a)) {
        None => ("CURRENT  no links".into(), exit::OK),
        Some(worst) if behind > 0 => {
            let (lag, all) = (output::lag(worst), links.len());
            let headline = format!("BEHIND  {behind} of {all} links exceed their lag objective");
            let highest = format!("the highest lag is {lag} ({})", name(worst));
            (format!("{headline}; {highest}. Next: isthmus rule backlog"), exit::DEGRADED)
        }
        Some(worst) => {
            (format!("CURRENT  {}, highest lag {}", output::count(links.len(), "link"), output::lag(worst)), exit::OK)
        }
    }
}

fn row(link: &LinkReport) -> Vec<String> {
    let origin = if link.rpo_seconds.is_some() { "" } else { " (default)" };
    let [written, sent, period] = traffic(link).map(|cell| cell.unwrap_or_else(|| "-".into()));
    vec![
        link.rule.clone(),
        link.bucket.clone(),
        if link.is_import { format!("from {}", link.peer) } else { link.peer.clone() },
        State::of_link(link).to_string(),
        output::lag(link),
        format!("{}{origin}", output::seconds(link.objective_seconds())),
        link.oldest_pending.map_or("-".into(), output::utc),
        output::backlog(link),
        written,
        sent,
        period,
    ]
}

/// Returns the bytes written, the bytes sent, and the time for which this process has run the link and counted them.
fn traffic(link: &LinkReport) -> [Option<String>; 3] {
    let Some(traffic) = link.traffic else { return [None, None, None] };
    let seconds = link.measured_at.saturating_sub(traffic.since) as f64 / 1000.0;
    [Some(output::bytes(traffic.bytes)), traffic.wire_bytes.map(output::bytes), Some(output::seconds(seconds))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::ConditionReport;
    use isthmus_report::traffic::Traffic;

    fn link(lag_seconds: Option<f64>, rpo_seconds: Option<f64>) -> LinkReport {
        LinkReport { rule: "r".into(), peer: "p".into(), lag_seconds, rpo_seconds, ..LinkReport::default() }
    }

    #[test]
    fn a_row_shows_the_bytes_written_and_sent_only_where_they_are_counted() {
        let cells = |traffic| row(&LinkReport { measured_at: 91_000, traffic, ..link(Some(0.0), None) }).split_off(8);
        let external = Traffic { since: 1_000, bytes: 8 << 20, ..Traffic::default() };
        assert_eq!(cells(Some(Traffic { wire_bytes: Some(1 << 20), ..external })), ["8.0MiB", "1.0MiB", "1m30s"]);
        assert_eq!(cells(Some(external)), ["8.0MiB", "-", "1m30s"]);
        assert_eq!(cells(None), ["-", "-", "-"]);
    }

    #[test]
    fn a_link_that_skips_the_objects_of_a_recreated_bucket_is_not_current() {
        let recreated = ConditionReport { reason: "BucketRecreated".into(), message: String::new(), holds: false };
        assert_eq!(verdict(&[LinkReport { conditions: vec![recreated], ..link(Some(0.0), None) }]).1, exit::DEGRADED);
    }

    #[test]
    fn a_link_is_behind_by_its_own_objective_and_an_unknown_lag_is_not_current() {
        assert_eq!(verdict(&[link(Some(30.0), None)]).1, exit::OK);
        assert_eq!(verdict(&[link(Some(30.0), Some(10.0)), link(Some(1.0), None)]).1, exit::DEGRADED);
        assert_eq!(verdict(&[link(Some(61.0), None)]).1, exit::DEGRADED);
        assert_eq!(verdict(&[link(None, None), link(Some(61.0), None)]).1, exit::UNKNOWN);
    }
}
