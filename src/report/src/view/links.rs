//! The rows for links, and for the problems that many links share.
use super::{EMPTY, or_empty};
use crate::state::{Badge, State, Tone};
use crate::{LinkReport, summary, verdict};
use isthmus_support::words::{seconds, utc};
use serde::Serialize;

/// One link.
#[derive(Serialize)]
pub struct LinkRow<'a> {
    pub report: &'a LinkReport,
    /// The peer's name, after "from" if the link imports.
    pub peer: String,
    pub state: Badge<'static>,
    pub lag: String,
    /// The rule's recovery point objective.
    pub objective: String,
    pub backlog: String,
    pub oldest_pending: String,
    /// The number of versions that are older than the rule and still have to be sent.
    pub existing: String,
    pub verified_at: String,
    pub owner: String,
    /// What holds the link back, or what failed last. It may contain an object key.
    pub why: String,
}

impl<'a> LinkRow<'a> {
    pub fn of(link: &'a LinkReport) -> Self {
        LinkRow {
            report: link,
            peer: if link.is_import { format!("from {}", link.peer) } else { link.peer.clone() },
            state: State::of_link(link).badge(),
            lag: verdict::lag(link),
            objective: or_empty(link.rpo_seconds.map(seconds)),
            backlog: verdict::backlog(link),
            oldest_pending: or_empty(link.oldest_pending.map(utc)),
            existing: or_empty(link.existing_versions.map(|versions| versions.to_string())),
            verified_at: or_empty(link.proof.as_ref().and_then(|proof| proof.verified_at).map(utc)),
            owner: or_empty(link.owner.clone()),
            why: verdict::why(link),
        }
    }

    /// Says what holds the link back in words that never contain an object key, for readers who have not logged in.
    pub fn public_why(&self) -> String {
        let link = self.report;
        let suspended = link.suspended.is_some().then(|| "suspended".to_owned());
        let conditions = link.conditions.iter().map(|condition| condition.reason.to_string());

        let reasons = Vec::from_iter(suspended.into_iter().chain(conditions));
        if reasons.is_empty() { EMPTY.into() } else { reasons.join(", ") }
    }
}

/// Returns the state that stands for all of these links, or `None` if there are none.
pub fn worst_state<'a>(links: impl IntoIterator<Item = &'a LinkReport>) -> Option<State> {
    links.into_iter().map(State::of_link).max()
}

/// The links to one peer that have the same main problem. The rule, the tone and the explanation are those of the worst.
#[derive(Serialize)]
pub struct CauseRow<'a> {
    /// The reason code of the problem.
    pub reason: &'a str,
    pub tone: Tone,
    pub peer: &'a str,
    pub links: usize,
    pub worst_rule: &'a str,
    /// The explanation of the problem, which may contain an object key.
    pub why: String,
}

impl<'a> CauseRow<'a> {
    /// Returns the problems of these links, the most urgent first.
    pub fn all(links: impl IntoIterator<Item = &'a LinkReport>) -> Vec<Self> {
        let row = |summary::Cause { reason, links, worst }: summary::Cause<'a>| CauseRow {
            reason,
            tone: State::of_link(worst).tone(),
            peer: &worst.peer,
            links,
            worst_rule: &worst.rule,
            why: verdict::why(worst),
        };
        summary::causes(links).into_iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConditionReport;

    #[test]
    fn an_import_names_its_direction() {
        let link = |is_import| LinkReport { peer: "aws".into(), is_import, ..LinkReport::default() };
        assert_eq!([true, false].map(|is_import| LinkRow::of(&link(is_import)).peer), ["from aws", "aws"]);
    }

    #[test]
    fn the_public_reason_has_no_key() {
        let refused = ConditionReport { reason: "Refused".into(), message: "photos/secret".into(), holds: true };
        let link = LinkReport { conditions: vec![refused], ..LinkReport::default() };
        let row = LinkRow::of(&link);
        assert_eq!([row.public_why(), row.why], ["Refused", "Refused: photos/secret"]);
    }
}
