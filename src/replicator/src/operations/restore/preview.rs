//! Shows an operator what a restore would change: the keys of a plan, and what has become of a folder's objects.
use super::decisions::Decisions;
use super::key_history::{Times, object, reads_alike};
use super::plan::{Effect, Pass, Skip, Step};
use super::site::Site;
use crate::error::AdminError;
use isthmus_report::history::{ChangeSince, PastFolder};
use isthmus_report::restore::{PlannedChange, PlannedKey, PlannedKeys, RestoreReport};
use isthmus_support::words::count;
use std::time::Duration;
use tokio::time::Instant;

/// The most keys on a page of a plan.
const PAGE_KEYS: usize = 1_000;
/// How long one request reads, before it returns a key at which to continue.
const READ_MAX: Duration = Duration::from_secs(3);

impl Site {
    /// Lists a page of the keys that a plan changes or skips. The plan does not save them, so they come from the history.
    pub async fn planned_keys(&self, report: &RestoreReport, after: Option<&str>) -> Result<PlannedKeys, AdminError> {
        let times = Times { to: report.to, began_at: report.began_at };
        let mut decisions = Decisions::new(self, &report.request, times, Pass::First, after).await?;

        let began = Instant::now();
        let mut page = PlannedKeys::default();
        while let Some((key, decision)) = decisions.next().await? {
            if let Some((change, note)) = describe(&decision.step, report.request.into.is_some()) {
                page.keys.push(PlannedKey { key: key.clone(), change, note });
            }
            if page.keys.len() >= PAGE_KEYS || began.elapsed() > READ_MAX {
                page.next = Some(key);
                break;
            }
        }
        Ok(page)
    }

    /// Notes which objects on a page of a past folder clients no longer read as they were.
    pub async fn note_changes_since(&self, bucket: &str, page: &mut PastFolder) -> Result<(), AdminError> {
        let times = Times { to: page.at, began_at: page.at };
        for past in &page.objects {
            let history = self.history(bucket, None).keys(&past.key, None).take(&past.key, times).await?;
            let current = object(&history.current);
            if !reads_alike(object(&history.then), current) {
                let change = if current.is_some() { ChangeSince::Changed } else { ChangeSince::Deleted };
                page.since.insert(past.key.clone(), change);
            }
        }
        Ok(())
    }

    /// Returns when the last bucket of a name was deleted, at this site or at a peer, unless it still exists.
    pub async fn deleted_at(&self, bucket: &str, peer: Option<&str>) -> Result<Option<u64>, AdminError> {
        let all = self.history(bucket, peer).overview().await?.incarnations;
        Ok(all.last().and_then(|it| it.deleted_millis))
    }
}

/// Says what a step does to its key, unless it leaves the key alone for lack of a change. Pure.
fn describe(step: &Step, is_copy: bool) -> Option<(PlannedChange, Option<String>)> {
    let write = match step {
        Step::Write(write) => write,
        Step::Skip(Skip::Changed) => return Some((PlannedChange::Skip, Some("it has changed since this plan".into()))),
        Step::Skip(why) => return Some((PlannedChange::Skip, Some(why.to_string()))),
        Step::Absent | Step::Keep => return None,
    };

    let change = match write.effect {
        Effect::Reverts => PlannedChange::Revert,
        Effect::Undeletes if is_copy => PlannedChange::Copy,
        Effect::Undeletes => PlannedChange::Undelete,
        Effect::Deletes => PlannedChange::Delete,
        Effect::None => PlannedChange::Versions,
    };
    let versions = write.earlier.len();
    Some((change, (versions > 0).then(|| format!("brings back {}", count(versions, "earlier version")))))
}
