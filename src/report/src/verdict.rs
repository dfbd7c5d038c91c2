//! Formats a report as text: the verdict on a site, and a link's lag, backlog and reason for being held.
//!
//! `health.rs` determines the reasons. The command line and the status page call these functions.
use super::{LinkReport, SiteReport, StoreReport};
use isthmus_support::words::{bytes, count, seconds, utc};
pub use storage_protocol::site_roles::Remedy;

/// Formats the lag of a link.
pub fn lag(link: &LinkReport) -> String {
    link.lag_seconds.map_or("unknown".into(), seconds)
}

/// Formats the backlog of a link as versions and bytes.
pub fn backlog(link: &LinkReport) -> String {
    match (link.backlog_versions, link.backlog_bytes) {
        (Some(0), _) => "0".into(),
        (Some(versions), Some(size)) => format!("{versions} / {}", bytes(size)),
        _ => "unknown".into(),
    }
}

/// The number of recent deletes from which they are shown, long before they count as a mass delete.
const DELETES_SHOWN_MIN: u64 = 1_000;

/// Returns the reason why a link is not replicating or, if nothing blocks it, its last error.
pub fn why(link: &LinkReport) -> String {
    if let Some(condition) = link.conditions.first().filter(|_| link.suspended.is_none()) {
        return format!("{}: {}", condition.reason, condition.message);
    }
    if link.clock_ahead_versions > 0 && !link.is_held() {
        let n = link.clock_ahead_versions;
        return format!(
            "clock_ahead: {n} versions have timestamps ahead of the peer's clock and will replicate once it catches \
             up; check time synchronization (NTP)"
        );
    }
    match (&link.suspended, &link.last_error) {
        (Some(held), _) if held.is_mass_delete => held.cause(),
        (Some(held), _) => held.since.map_or(held.cause(), |at| format!("{}, {}", held.cause(), utc(at))),
        (None, Some(error)) => error.clone(),
        (None, None) if link.recent_deletes >= DELETES_SHOWN_MIN => {
            let (deletes, rule) = (link.recent_deletes, &link.rule);
            format!(
                "{deletes} deletes were replicated recently; if that is unexpected, run isthmus rule suspend {rule}"
            )
        }
        (None, None) => "-".into(),
    }
}

/// Says why a link cannot deliver everything until an operator acts, and what to do. No command should wait for such a link.
pub fn awaits_operator(link: &LinkReport) -> Option<String> {
    let LinkReport { rule, bucket, peer, .. } = link;
    let what = if let Some(suspended) = &link.suspended {
        let reason = if suspended.is_mass_delete { " after a mass delete" } else { "" };
        format!("is suspended{reason}; {}{}", if suspended.since.is_some() { "run: " } else { "" }, suspended.remedy())
    } else if link.parked_versions > 0 {
        format!("has parked versions; fix their cause, and run: isthmus rule retry {rule}")
    } else {
        return None;
    };
    Some(format!("the link of {bucket} to {peer} {what}"))
}

/// Makes the commands in a message name the site at which they are to be run.
pub fn at_site(message: &str, site: &str) -> String {
    message.replace("run: isthmus ", &format!("run at {site}: isthmus "))
}

/// The verdict in one line: HEALTHY, or DEGRADED with all findings.
pub fn headline(report: &SiteReport) -> String {
    let (word, summary) = word_and_summary(report);
    format!("{word}  {summary}\n\n")
}

/// The two parts of [`headline`].
pub fn word_and_summary(report: &SiteReport) -> (&'static str, String) {
    let reasons: Vec<_> = report.findings().into_iter().map(|finding| finding.message).collect();
    let (word, summary) = if reasons.is_empty() {
        ("HEALTHY", format!("site {}, {}", report.site, count(report.links.len(), "link")))
    } else {
        ("DEGRADED", format!("site {}: {}", report.site, reasons.join("; ")))
    };
    (word, [vec![summary], remarks(report)].concat().join("; "))
}

/// Returns what is worth knowing about the store, although it does not change the verdict.
pub fn remarks(report: &SiteReport) -> Vec<String> {
    Vec::from_iter(report.store.as_ref().and_then(StoreReport::slow_drives))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerReport;

    #[test]
    fn many_deletes_are_shown_before_they_are_a_mass_delete() {
        let of = |recent_deletes| why(&LinkReport { rule: "logs".into(), recent_deletes, ..LinkReport::default() });
        assert_eq!(of(DELETES_SHOWN_MIN - 1), "-");
        assert!(of(1_200).contains("1200 deletes") && of(1_200).contains("isthmus rule suspend logs"));
    }

    #[test]
    fn the_verdict_names_who_is_down_and_what_to_do_next() {
        let peer = |name: &str, is_up| PeerReport { peer: name.into(), is_up, ..PeerReport::default() };
        let of = |peers| headline(&SiteReport { site: "fra".into(), peers, ..SiteReport::default() });
        assert!(of(vec![peer("ams", true)]).starts_with("HEALTHY  site fra, 0 links\n"));
        let both = of(vec![peer("ams", false), peer("osl", true), peer("waw", false)]);
        assert_eq!(both, "DEGRADED  site fra: ams, waw are unreachable: isthmus peer explain ams\n\n");
    }
}
