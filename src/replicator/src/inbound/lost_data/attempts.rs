//! Remembers the last attempt to refetch each lost version, and schedules the next with exponential backoff.
use isthmus_backend::LostEntry;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of versions that are remembered. Any others are tried in every pass.
const VERSIONS_MAX: usize = 10_000;
/// The maximum length of a remembered failure. It may contain text from a peer.
const FAILURE_BYTES_MAX: usize = 1_000;
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_mins(2);

/// The attempts by bucket, key and version ID.
#[derive(Default)]
pub(super) struct Attempts(BTreeMap<(String, String, String), Attempt>);

struct Attempt {
    /// Why the attempt failed, or `None` if it succeeded. The store soon removes a refetched version from its list of lost ones.
    failure: Option<String>,
    backoff: Duration,
    due: Instant,
    /// Whether the current pass has found the version in the store's list.
    is_listed: bool,
}

fn name(lost: &LostEntry) -> (String, String, String) {
    (lost.bucket.clone(), lost.key.clone(), lost.version_id.clone())
}

impl Attempts {
    /// Notes that the store lists a version, and returns whether it should be tried at `now`.
    pub fn is_due(&mut self, lost: &LostEntry, now: Instant) -> bool {
        let Some(attempt) = self.0.get_mut(&name(lost)) else { return true };
        attempt.is_listed = true;
        attempt.due <= now
    }

    /// Records an attempt that ran during `time`. The pause after it is at least as long as the attempt, so that a large
    /// transfer that keeps failing does not occupy the network.
    pub fn record(&mut self, lost: &LostEntry, time: Range<Instant>, mut failure: Option<String>) {
        let name = name(lost);
        let backoff = match self.0.get(&name) {
            Some(last) => (last.backoff * 2).min(BACKOFF_MAX),
            None if self.0.len() < VERSIONS_MAX => BACKOFF_MIN,
            None => return,
        };
        if let Some(text) = &mut failure {
            *text = text.char_indices().take_while(|(at, _)| *at < FAILURE_BYTES_MAX).map(|(_, c)| c).collect();
        }
        let due = time.end + backoff.max(time.end - time.start);
        self.0.insert(name, Attempt { failure, backoff, due, is_listed: true });
    }

    /// Returns why the last attempt for a version failed.
    pub fn failure(&self, lost: &LostEntry) -> Option<&str> {
        self.0.get(&name(lost))?.failure.as_deref()
    }

    /// Ends a pass over the store's list, and forgets the versions that were not in it.
    pub fn forget_unlisted(&mut self) {
        self.0.retain(|_, attempt| std::mem::take(&mut attempt.is_listed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(key: impl ToString) -> LostEntry {
        LostEntry { key: key.to_string(), ..LostEntry::default() }
    }

    #[test]
    fn the_pause_doubles_up_to_its_limit_and_is_never_shorter_than_the_attempt() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let after = |seconds| now + Duration::from_secs(seconds);
        assert!(attempts.is_due(&lost("k"), now));
        for seconds in [2, 4, 8, 16, 32, 64, 120, 120] {
            attempts.record(&lost("k"), now..now, Some("unreachable".into()));
            assert!(!attempts.is_due(&lost("k"), after(seconds - 1)) && attempts.is_due(&lost("k"), after(seconds)));
        }
        attempts.record(&lost("k"), now..after(500), Some("timed out".into()));
        assert!(!attempts.is_due(&lost("k"), after(999)) && attempts.is_due(&lost("k"), after(1_000)));
    }

    #[test]
    fn only_listed_versions_are_remembered_and_only_up_to_the_limit() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        (0..=VERSIONS_MAX).for_each(|key| attempts.record(&lost(key), now..now, Some("unreachable".into())));
        assert!(attempts.is_due(&lost(VERSIONS_MAX), now));
        attempts.forget_unlisted();
        assert!(!attempts.is_due(&lost(0), now));
        attempts.forget_unlisted();
        assert_eq!((attempts.failure(&lost(0)), attempts.failure(&lost(1))), (Some("unreachable"), None));
    }
}
