//! Summarises the links of a large site: totals, the causes that links share, and the order from worst to best.
use super::state::State;
use super::{Code, LinkReport, LinkState};
use isthmus_support::words::{bytes, seconds};
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

/// How much attention a link needs, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    None,
    /// The link has nothing to send, but could not send it now.
    Paused,
    Retrying,
    Behind,
    NeedsAction,
}

/// Returns the main problem of a link as a reason code.
fn problem(link: &LinkReport) -> (Urgency, &str) {
    let waiting = if link.backlog_versions == Some(0) { Urgency::Paused } else { Urgency::Behind };
    let first = |urgency: Urgency, codes: &[Code]| Some((urgency, codes.iter().find(|it| it.affects(link))?.word()));
    let blocked = matches!(link.state(), LinkState::Blocked | LinkState::Stopped).then_some("Blocked");
    let blocked = link.conditions.first().map(|condition| condition.reason.word()).or(blocked);
    first(Urgency::NeedsAction, &[Code::VersionsParked])
        .or_else(|| first(waiting, &[Code::Suspended]))
        .or(blocked.map(|reason| (Urgency::NeedsAction, reason)))
        .or_else(|| first(waiting, &[Code::PeerDown]))
        .or_else(|| first(Urgency::Behind, &[Code::LagUnknown, Code::Late]))
        .or_else(|| first(Urgency::Retrying, &[Code::ClockAhead]))
        .unwrap_or(if link.retry_versions > 0 { (Urgency::Retrying, "Retrying") } else { (Urgency::None, "") })
}

/// Orders links from worst to best: by the attention that they need, then by lag, then by backlog.
pub fn worst_first(a: &LinkReport, b: &LinkReport) -> Ordering {
    let rank = |link: &LinkReport| (problem(link).0, !link.is_standby() || link.lag_seconds.is_some());
    rank(b).cmp(&rank(a)).then_with(|| b.by_lag(a)).then(b.backlog_versions.cmp(&a.backlog_versions))
}

/// The links to one peer that have the same main problem.
pub(crate) struct Cause<'a> {
    pub reason: &'a str,
    pub links: usize,
    pub worst: &'a LinkReport,
}

/// Groups the links that have a problem by peer and reason, the most urgent first. A rare cause thus stays visible beside
/// one that thousands of links share.
pub(crate) fn causes<'a>(links: impl IntoIterator<Item = &'a LinkReport>) -> Vec<Cause<'a>> {
    let mut all: BTreeMap<(&str, &str), Cause> = BTreeMap::new();
    for link in links {
        let (urgency, reason) = problem(link);
        if urgency == Urgency::None {
            continue;
        }
        let cause = all.entry((reason, &link.peer)).or_insert(Cause { reason, links: 0, worst: link });
        cause.links += 1;
        if worst_first(link, cause.worst).is_lt() {
            cause.worst = link;
        }
    }
    let mut all: Vec<Cause> = all.into_values().collect();
    all.sort_by_key(|cause| Reverse((problem(cause.worst).0, cause.links)));
    all
}

/// Describes all links in one line: their states, their backlog and the highest lag.
pub fn totals(links: &[LinkReport]) -> String {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for link in links {
        *states.entry(State::of_link(link).word()).or_default() += 1;
    }
    let states: Vec<String> = states.iter().map(|(state, count)| format!("{count} {state}")).collect();
    let mut line = format!("{} in total: {}", links.len(), states.join(", "));
    let unknown = links.iter().filter(|link| link.lag_seconds.is_none()).count();
    if unknown > 0 {
        line += &format!("; lag unknown for {unknown}");
    }
    if let Some(lag) = links.iter().filter_map(|link| link.lag_seconds).reduce(f64::max) {
        let versions: u64 = links.iter().filter_map(|link| link.backlog_versions).sum();
        let size = bytes(links.iter().filter_map(|link| link.backlog_bytes).sum());
        let known = if unknown > 0 { "known " } else { "" };
        line += &format!("; highest {known}lag {}; {known}backlog {versions} / {size}", seconds(lag));
    }
    line
}
