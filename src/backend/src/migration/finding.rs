//! Findings: the things that a migration cannot carry over unchanged. Pure.
use super::error::Error;
use isthmus_support::words::printable;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most names that one finding lists.
const NAMES_MAX: usize = 50;

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The migration cannot finish until this is fixed.
    Blocker,
    /// Something is lost, or needs to be set up first.
    Warning,
    /// Something changes, which most applications will not notice.
    Note,
}

/// One thing that a migration cannot carry over unchanged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    /// A stable code for scripts, such as `ReplicationRules`.
    pub code: String,
    /// The affected item, such as `bucket photos`.
    pub subject: String,
    /// The consequence and the remedy.
    pub message: String,
}

impl Finding {
    pub(super) fn warning(code: &str, subject: &str, message: impl Into<String>) -> Finding {
        Finding { severity: Severity::Warning, code: code.into(), subject: subject.into(), message: message.into() }
    }

    pub(super) fn blocker(code: &str, subject: &str, message: impl Into<String>) -> Finding {
        Finding { severity: Severity::Blocker, ..Finding::warning(code, subject, message) }
    }

    pub(super) fn note(code: &str, subject: &str, message: impl Into<String>) -> Finding {
        Finding { severity: Severity::Note, ..Finding::warning(code, subject, message) }
    }

    pub(super) fn failure(subject: &str, error: Error) -> Finding {
        Finding::blocker(error.reason.word(), subject, error.message)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", printable(&self.subject), printable(&self.message))
    }
}

/// Lists names in quotes, or returns `None` if there are none.
pub(super) fn quoted<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let mut names = names.into_iter().fuse();
    let shown: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| format!("{:?}", name.as_ref())).collect();
    match names.count() {
        0 if shown.is_empty() => None,
        0 => Some(shown.join(", ")),
        more => Some(format!("{} and {more} more", shown.join(", "))),
    }
}
