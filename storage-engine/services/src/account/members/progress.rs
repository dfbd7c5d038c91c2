//! Tracks how current the accounts are at one member, and those of the member here. Pure.
use super::exchange::Poll;
use serde::{Deserialize, Serialize};

/// The age at which a comparison no longer counts. It spans several polls, and the restart of a site.
const AGE_MILLIS_MAX: u64 = 30_000;
/// How many conflicts of each site are listed, and how much of a member's text.
pub(super) const PROBLEMS_MAX: usize = 10;
const PROBLEM_CHARS_MAX: usize = 600;

/// The state of the accounts that are shared with one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStatus {
    /// The age of the oldest change here that the member has not confirmed, if there is one.
    pub lag_millis: Option<u64>,
    /// Why the accounts are not known to be exchanged.
    pub error: Option<String>,
    /// The conflicts at both sites, each with its remedy.
    pub problems: Vec<String>,
}

/// The last contacts with one member, in Unix milliseconds of this site.
#[derive(Default)]
pub(super) struct Progress {
    pub received_millis: Option<u64>,
    polled_millis: Option<u64>,
    behind_millis: Option<u64>,
    problems: Vec<String>,
}

impl Progress {
    /// Notes that the local ledger has changed.
    pub fn changed(&mut self, now_millis: u64) {
        self.behind_millis.get_or_insert(now_millis);
    }

    /// Records a poll from the member. `lacks` tells whether the member is missing some records.
    pub fn polled(&mut self, poll: &Poll, lacks: bool, now_millis: u64) {
        let since = self.behind_millis.unwrap_or(now_millis).max(poll.applied_millis.min(now_millis));
        self.behind_millis = (lacks || poll.is_collecting).then_some(since);
        self.polled_millis = Some(now_millis);
        let shown = |text: &String| text.chars().filter(|c| !c.is_control()).take(PROBLEM_CHARS_MAX).collect();
        self.problems = poll.problems.iter().take(PROBLEMS_MAX + 1).map(shown).collect();
    }

    pub fn status(&self, is_source: bool, is_target: bool, problems: &[String], now_millis: u64) -> MemberStatus {
        let is_stale = |millis: Option<u64>| millis.is_none_or(|at| now_millis.abs_diff(at) > AGE_MILLIS_MAX);
        let error = if is_source && is_stale(self.received_millis) {
            Some("its accounts have not arrived, so keys that were revoked there may still work here".to_owned())
        } else {
            (is_target && is_stale(self.polled_millis))
                .then(|| "it is not fetching the accounts, so revoked keys may still work there".to_owned())
        };
        let behind_millis = self.behind_millis.filter(|_| is_target);
        let theirs = self.problems.iter().filter(|problem| is_target && !problems.contains(problem));
        let lag_millis = behind_millis.map(|since| now_millis.saturating_sub(since));
        MemberStatus { lag_millis, error, problems: problems.iter().chain(theirs).cloned().collect() }
    }
}
