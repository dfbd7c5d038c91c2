//! Copies the suspensions to the store, and restores them from there if the journal was lost or replaced by an older one.
//!
//! Each copy has a revision, and the journal records the highest that it has issued. If the journal lacks a suspension whose
//! revision it knows, an operator has resumed it. If it does not know the revision, it has lost the suspension.
use super::{Subject, Suspension, SuspensionStore, Suspensions};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::holds::Request;
use tokio::time::timeout;

/// The prefix of the copies' names in the store.
const PREFIX: &str = "suspension/";
/// The journal's entry with the highest revision.
const REVISION: &str = "suspensions-revision";
/// How often the copies are compared without a command, because the store may have been replaced or upgraded.
const INTERVAL: Duration = Duration::from_mins(1);
/// The pause after a failure. It is short, because links wait for the first success.
const RETRY: Duration = Duration::from_millis(500);
/// How long a command waits for the store. The copy is otherwise written later.
const COMMAND_WAIT: Duration = Duration::from_secs(2);

/// A suspension in the store.
#[derive(Serialize, Deserialize)]
struct Saved {
    /// When the subject was suspended, in Unix milliseconds.
    suspended_at: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_mass_delete: bool,
    revision: u64,
}

/// Returns the highest revision that a journal with these entries has issued.
pub(super) fn revision_in(states: &[(String, String)]) -> u64 {
    states.iter().find(|(name, _)| name == REVISION).and_then(|(_, text)| text.parse().ok()).unwrap_or(0)
}

impl SuspensionStore {
    /// Keeps the journal and the store's copies equal, until the future is dropped.
    pub async fn keep_backup(&self) {
        let worker = Worker::start("suspensions");
        loop {
            let warning = "Cannot compare the suspensions with their copy in the store; will retry.";
            let is_done = worker.try_pass(warning, self.reconcile()).await.is_some();
            _ = timeout(if is_done { INTERVAL } else { RETRY }, self.backup_due.notified()).await;
        }
    }

    /// Copies the effect of a command to the store, or leaves that to [`Self::keep_backup`].
    pub(super) async fn back_up(&self) {
        if !matches!(timeout(COMMAND_WAIT, Box::pin(self.reconcile())).await, Ok(Ok(()))) {
            self.backup_due.notify_one();
        }
    }

    pub(super) async fn reconcile(&self) -> anyhow::Result<()> {
        let _turn = self.backup_turn.lock().await;
        // The store is read before the journal and written after it, so an intact journal knows every listed revision.
        let Some(listed) = self.store.holds(Request::List { prefix: PREFIX.into() }).await? else {
            self.revision.store(0, Ordering::SeqCst);
            self.note_complete(false);
            return Ok(());
        };
        let parse = |(name, text): (String, String)| {
            Some((Subject::parse(name.strip_prefix(PREFIX)?)?, serde_json::from_str::<Saved>(&text).ok()?))
        };
        let copies: BTreeMap<Subject, Saved> = listed.into_iter().filter_map(parse).collect();
        let (active, revision) = self.add_lost(&copies).await?;
        let set = |subject: &Subject, text| Request::Set { name: format!("{PREFIX}{}", subject.text()), text };
        for (subject, &Suspension { since, is_mass_delete }) in &active.0 {
            if !copies.contains_key(subject) {
                let saved = Saved { suspended_at: since, is_mass_delete, revision };
                self.store.holds(set(subject, Some(serde_json::to_string(&saved)?))).await?;
            }
        }
        for subject in copies.keys() {
            if !active.0.contains_key(subject) {
                self.store.holds(set(subject, None)).await?;
            }
        }
        Ok(())
    }

    /// Adds the suspensions that the journal has lost. Returns all suspensions, and the revision for those without a copy.
    async fn add_lost(&self, copies: &BTreeMap<Subject, Saved>) -> anyhow::Result<(Suspensions, u64)> {
        let mut stored = self.stored.lock().await;
        let states = self.journal.verb_states().await?;
        let known = revision_in(&states);
        let mut active = Suspensions::of(&states);
        for (subject, copy) in copies {
            if copy.revision > known {
                let suspension = Suspension { since: copy.suspended_at, is_mass_delete: copy.is_mass_delete };
                active.suspend(&*self.journal, subject.clone(), suspension).await?;
                tracing::warn!(subject = subject.text(), "Restored a suspension that the journal had lost.");
            }
        }
        let needs_copy = active.0.keys().any(|subject| !copies.contains_key(subject));
        let revision = copies.values().map(|copy| copy.revision).fold(known, u64::max) + u64::from(needs_copy);
        if revision > known {
            self.journal.set_verb_state(REVISION, Some(&revision.to_string())).await?;
        }
        self.revision.store(revision, Ordering::SeqCst);
        let has_changed = std::mem::replace(&mut *stored, active.clone()) != active;
        self.publish(&stored);
        self.note_complete(has_changed);
        Ok((active, revision))
    }

    /// Records that no suspension is missing any more, and has the links planned again if anything has changed.
    fn note_complete(&self, has_changed: bool) {
        if !self.is_complete.swap(true, Ordering::SeqCst) || has_changed {
            self.replan.notify_one();
        }
    }
}
