//! Judges what an erasure has achieved at one site. Pure.
use crate::shared::output::{bytes, count};
use isthmus_replicator::commands::recoverable::erase::round::Answer;
use isthmus_report::erasure::ErasureFailure;
use isthmus_report::recoverable::RemovalStep;
use serde::Serialize;

/// What has become of the versions at one site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Verdict {
    Planned,
    Erased,
    Absent,
    Remains,
    Unknown,
    /// The site was not checked, and the operator takes responsibility for it.
    Assumed,
}

fn describe_found(sum: &RemovalStep) -> String {
    let parts = [
        (sum.versions > 0 || !sum.has_found())
            .then(|| format!("{} ({})", count(sum.versions, "version"), bytes(sum.bytes))),
        (sum.uploads > 0).then(|| count(sum.uploads, "unfinished upload")),
        (sum.remnants > 0).then(|| format!("what was left of {}", count(sum.remnants, "deleted version"))),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

/// Says why a site has not answered. `command` is what its own administrator would run.
pub(super) fn reason(failure: &ErasureFailure, command: &str) -> String {
    match failure {
        ErasureFailure::Unavailable(why) | ErasureFailure::Refused(why) => why.clone(),
        ErasureFailure::NotAPeer => format!("it is not a direct peer; run there: {command}"),
    }
}

/// Judges one site's answer. `command` is what its own administrator would run.
pub(super) fn judge(answer: &Answer, is_done: bool, command: &str) -> (Verdict, String) {
    let sum = match answer {
        Ok(sum) => sum,
        Err(failure) => return (Verdict::Unknown, format!("it may still have the data: {}", reason(failure, command))),
    };
    let (verdict, mut message) = match (sum.has_found(), describe_found(sum)) {
        (true, found) if sum.needs_administrator => {
            (Verdict::Remains, format!("{found}; its administrator must run: {command}"))
        }
        (_, found) if sum.locked > 0 => (
            Verdict::Remains,
            format!("Object Lock protects {}, but not the other {found}", count(sum.locked, "version")),
        ),
        _ if sum.needs_administrator => {
            (Verdict::Absent, "it has no such version; only its own administrator can check its drives".into())
        }
        _ if !sum.remaining.is_empty() => (Verdict::Remains, sum.remaining.join("; ")),
        (_, found) if !is_done => (Verdict::Planned, found),
        (true, found) => (Verdict::Erased, format!("{found}; the data, metadata and tags have left the drives")),
        (false, _) => (Verdict::Absent, "it has no such version, and its drives were checked".into()),
    };
    if sum.later > 0 {
        message += &format!("; it keeps {} written since the erasure began", count(sum.later, "version"));
    }
    (verdict, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_erasure_of_something_is_confirmed() {
        let nothing = RemovalStep { now_millis: Some(1), ..RemovalStep::default() };
        let one = RemovalStep { versions: 1, ..nothing.clone() };
        for (sum, expected) in [
            (one.clone(), Verdict::Erased),
            (RemovalStep { uploads: 1, ..nothing.clone() }, Verdict::Erased),
            (nothing.clone(), Verdict::Absent),
            (RemovalStep { locked: 1, ..one.clone() }, Verdict::Remains),
            (RemovalStep { remaining: vec!["A tier is down.".into()], ..one }, Verdict::Remains),
            (RemovalStep { needs_administrator: true, remnants: 1, ..nothing }, Verdict::Remains),
        ] {
            assert_eq!(judge(&Ok(sum.clone()), true, "").0, expected, "{sum:?}");
        }
    }
}
