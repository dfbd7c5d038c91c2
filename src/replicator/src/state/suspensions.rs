//! Tracks what operators have paused with `isthmus rule suspend`, and the links that have stopped for a mass delete.
//!
//! Suspensions are stored in the journal, which a site's replicators share, and are applied to the rule set before links are
//! planned. They stop only outgoing replication.
mod backup;

use isthmus_backend::Store;
use isthmus_journal::{self as journal, Journal};
use isthmus_report::answer::Suspended;
use isthmus_rule::{Destination, Resources, Rule};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// The target of `isthmus rule suspend`: a rule, a peer or a single link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// All links of the rule with this UID.
    Rule(String),
    /// All links to the Peer with this name.
    Peer(String),
    /// One link, identified by the rule's UID and the Peer's name.
    Link(String, String),
}

/// The state of a subject in the journal. Unknown fields come from later versions and are ignored.
#[derive(Serialize, Deserialize)]
struct SuspensionRow {
    /// When the subject was suspended, in Unix milliseconds.
    suspended_at: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_mass_delete: bool,
}

/// Since when, and why, a subject is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspension {
    /// When the subject was suspended, in Unix milliseconds.
    pub since: u64,
    /// Whether a link has suspended itself after a mass delete.
    pub is_mass_delete: bool,
}

impl Subject {
    fn text(&self) -> String {
        match self {
            Subject::Rule(uid) => format!("rule/{uid}"),
            Subject::Peer(name) => format!("peer/{name}"),
            Subject::Link(uid, name) => format!("link/{uid}/{name}"),
        }
    }
    fn parse(text: &str) -> Option<Subject> {
        let (kind, rest) = text.split_once('/')?;
        match kind {
            "rule" => Some(Subject::Rule(rest.into())),
            "peer" => Some(Subject::Peer(rest.into())),
            "link" => rest.split_once('/').map(|(uid, name)| Subject::Link(uid.into(), name.into())),
            _ => None,
        }
    }
    fn covers(&self, rule: &str, peer: &str) -> bool {
        match self {
            Subject::Rule(uid) => uid == rule,
            Subject::Peer(name) => name == peer,
            Subject::Link(uid, name) => uid == rule && name == peer,
        }
    }
    /// Returns the command that suspends this subject, in the spelling that the consoles of all releases parse.
    fn command(&self, rule: &str) -> String {
        let words = match self {
            Subject::Rule(_) => format!("suspend --rule {rule}"),
            Subject::Peer(name) => format!("suspend --peer {name}"),
            Subject::Link(_, name) => format!("suspend --rule {rule} --peer {name}"),
        };
        format!("isthmus {words}")
    }
    /// Whether resuming `self` also resumes `other`, which is a part of it.
    fn includes(&self, other: &Subject) -> bool {
        match (self, other) {
            (Subject::Rule(uid), Subject::Link(of, _)) => uid == of,
            (Subject::Peer(name), Subject::Link(_, to)) => name == to,
            _ => self == other,
        }
    }
}

/// All active suspensions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suspensions(BTreeMap<Subject, Suspension>);

impl Suspensions {
    /// Extracts the suspensions from `states`, the key-value entries saved in the journal. All other entries are ignored.
    pub fn of(states: &[(String, String)]) -> Self {
        let suspended = states.iter().filter_map(|(subject, state)| {
            let subject = Subject::parse(subject)?;
            let state: SuspensionRow = serde_json::from_str(state).ok()?;
            Some((subject, Suspension { since: state.suspended_at?, is_mass_delete: state.is_mass_delete }))
        });
        Suspensions(suspended.collect())
    }

    /// Whether this very subject is suspended, and not only a rule or peer that it belongs to.
    pub fn contains(&self, subject: &Subject) -> bool {
        self.0.contains_key(subject)
    }

    /// Suspends a rule, peer or link. An existing suspension stays as it is, unless only the new one is for a mass delete.
    ///
    /// # Errors
    /// Returns the journal's errors; nothing is suspended then.
    pub async fn suspend(
        &mut self,
        journal: &dyn Journal,
        subject: Subject,
        new: Suspension,
    ) -> Result<(), journal::Error> {
        if self.0.get(&subject).is_some_and(|old| old.is_mass_delete || !new.is_mass_delete) {
            return Ok(());
        }

        let row = SuspensionRow { suspended_at: Some(new.since), is_mass_delete: new.is_mass_delete };
        let state = serde_json::to_string(&row).expect("the value serializes to JSON");
        journal.set_verb_state(&subject.text(), Some(&state)).await?;
        self.0.insert(subject, new);
        Ok(())
    }

    /// Resumes a rule, peer or link, including any separately suspended links that belong to it.
    ///
    /// # Errors
    /// Returns the journal's errors; some parts may still be suspended, and calling again is safe.
    pub async fn resume(&mut self, journal: &dyn Journal, subject: &Subject) -> Result<(), journal::Error> {
        // Whoever resumes a peer, as after maintenance, has not decided on the mass delete in one of its buckets.
        let decides_deletes = !matches!(subject, Subject::Peer(_));
        let ended =
            self.0.iter().filter(|(other, it)| subject.includes(other) && (decides_deletes || !it.is_mass_delete));
        let resumed: Vec<Subject> = ended.map(|(other, _)| other.clone()).collect();
        for subject in resumed {
            journal.set_verb_state(&subject.text(), None).await?;
            self.0.remove(&subject);
        }
        Ok(())
    }

    /// Marks the destinations covered by these suspensions as suspended in `set`.
    pub fn lay_over(&self, set: &mut Resources) {
        for rule in set.rules.values_mut() {
            for destination in &mut rule.destinations {
                destination.suspend |= self.0.keys().any(|subject| subject.covers(&rule.uid, &destination.peer));
            }
        }
    }

    /// Returns the command or resource field that suspends a link, or `None` if the link is not suspended. `set` must hold
    /// the resources as written, without these suspensions applied.
    pub fn why(&self, set: &Resources, rule: &Rule, destination: &Destination) -> Option<Suspended> {
        let covering = self.0.iter().filter(|(subject, _)| subject.covers(&rule.uid, &destination.peer));
        if let Some((subject, &Suspension { since, is_mass_delete })) =
            covering.min_by_key(|(_, it)| !it.is_mass_delete)
        {
            return Some(Suspended { by: subject.command(&rule.name), since: Some(since), is_mass_delete });
        }
        let document = match () {
            () if destination.suspend => format!("spec.destinations of ReplicationRule {}", rule.name),
            () if rule.suspend => format!("spec.suspend of ReplicationRule {}", rule.name),
            () if set.is_peer_suspended(&destination.peer) => {
                format!("spec.suspend of Peer {}", destination.peer)
            }
            () if set.sites.get(&rule.site).is_some_and(|s| s.suspend) => format!("spec.suspend of Site {}", rule.site),
            () => return None,
        };
        Some(Suspended { by: document, since: None, is_mass_delete: false })
    }
}

/// Keeps a site's suspensions in the journal, and copies in memory and in the store.
pub(crate) struct SuspensionStore {
    journal: Arc<dyn Journal>,
    store: Arc<dyn Store>,
    /// Notified when a command has changed the suspensions, so that the links are planned again.
    replan: Arc<Notify>,
    /// Held while the journal is read or written, so that commands and reloads cannot interleave.
    stored: tokio::sync::Mutex<Suspensions>,
    /// A copy of `stored` that reports can read without waiting for the journal.
    current: Mutex<Suspensions>,
    /// Whether the journal has been compared with the store's copy since the start.
    is_complete: AtomicBool,
    /// The journal's revision at the last such comparison.
    revision: AtomicU64,
    /// Held during a comparison. It is taken before `stored`.
    backup_turn: tokio::sync::Mutex<()>,
    backup_due: Notify,
}

impl SuspensionStore {
    /// Creates a store without suspensions. [`SuspensionStore::begin_reload`] loads them.
    pub fn new(journal: Arc<dyn Journal>, store: Arc<dyn Store>, replan: Arc<Notify>) -> Self {
        let (stored, current, is_complete, revision, backup_turn, backup_due) = Default::default();
        SuspensionStore { journal, store, replan, stored, current, is_complete, revision, backup_turn, backup_due }
    }

    /// Whether [`Self::current`] includes the suspensions that the journal may have lost before the start.
    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    /// Returns the suspensions as last read from or written to the journal.
    pub fn current(&self) -> Suspensions {
        self.current.lock().clone()
    }

    /// Suspends a rule, peer or link as of `now`, in Unix milliseconds.
    ///
    /// # Errors
    /// Returns the journal's errors; nothing is suspended then.
    pub async fn suspend(&self, subject: Subject, now: u64) -> Result<(), journal::Error> {
        self.add(subject, Suspension { since: now, is_mass_delete: false }).await?;
        self.back_up().await;
        Ok(())
    }

    /// Suspends a link for the mass delete that it found at `since`, and returns only once the store has its copy too.
    ///
    /// # Errors
    /// Returns the errors of the journal and the store; calling again is safe.
    pub async fn suspend_for_mass_delete(&self, link: Subject, since: u64) -> anyhow::Result<()> {
        self.add(link, Suspension { since, is_mass_delete: true }).await?;
        Box::pin(self.reconcile()).await
    }

    async fn add(&self, subject: Subject, suspension: Suspension) -> Result<(), journal::Error> {
        let mut stored = self.stored.lock().await;
        stored.suspend(&*self.journal, subject, suspension).await?;
        self.publish(&stored);
        self.replan.notify_one();
        Ok(())
    }

    /// Resumes a rule, peer or link.
    ///
    /// # Errors
    /// Returns the journal's errors. The parts that were resumed before the error take effect.
    pub async fn resume(&self, subject: &Subject) -> Result<(), journal::Error> {
        let mut stored = self.stored.lock().await;
        let resumed = stored.resume(&*self.journal, subject).await;
        self.publish(&stored);
        self.replan.notify_one();
        drop(stored);
        self.back_up().await;
        resumed
    }

    /// Blocks commands until the returned value is finished or dropped. Call this before reading the journal, so that
    /// the result cannot undo a newer command.
    pub async fn begin_reload(&self) -> Reload<'_> {
        Reload { store: self, stored: self.stored.lock().await }
    }

    fn publish(&self, suspensions: &Suspensions) {
        *self.current.lock() = suspensions.clone();
    }
}

/// A reload of the suspensions that waits for the journal's entries.
pub(crate) struct Reload<'a> {
    store: &'a SuspensionStore,
    stored: tokio::sync::MutexGuard<'a, Suspensions>,
}

impl Reload<'_> {
    /// Replaces the suspensions with those in `states`, the journal's key-value entries. Returns whether they changed.
    pub fn finish(mut self, states: &[(String, String)]) -> bool {
        if backup::revision_in(states) < self.store.revision.load(Ordering::SeqCst) {
            // The database was emptied or restored while this process ran.
            self.store.backup_due.notify_one();
            return false;
        }
        let former = std::mem::replace(&mut *self.stored, Suspensions::of(states));
        self.store.publish(&self.stored);
        former != *self.stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_journal::MemoryJournal;

    fn by_command(since: u64) -> Suspension {
        Suspension { since, is_mass_delete: false }
    }

    #[tokio::test]
    async fn a_suspension_for_a_mass_delete_prevails_and_does_not_end_with_that_of_its_peer() {
        let journal = MemoryJournal::default();
        let mut suspensions = Suspensions::default();
        let link = Subject::Link("r".into(), "ams".into());
        let for_deletes = Suspension { since: 8, is_mass_delete: true };
        for suspension in [by_command(7), for_deletes, by_command(9)] {
            suspensions.suspend(&journal, link.clone(), suspension).await.unwrap();
        }

        suspensions.resume(&journal, &Subject::Peer("ams".into())).await.unwrap();
        assert_eq!(Suspensions::of(&journal.verb_states().await.unwrap()).0.get(&link), Some(&for_deletes));

        suspensions.resume(&journal, &Subject::Rule("r".into())).await.unwrap();
        assert!(!suspensions.contains(&link));
    }

    /// The console's Resume button looks for these options, to resume exactly what was suspended.
    #[test]
    fn the_command_shows_what_was_suspended() {
        let options = |subject: Subject| [" --rule ", " --peer "].map(|option| subject.command("r").contains(option));
        assert_eq!(options(Subject::Rule("uid".into())), [true, false]);
        assert_eq!(options(Subject::Peer("ams".into())), [false, true]);
        assert_eq!(options(Subject::Link("uid".into(), "ams".into())), [true, true]);
    }

    #[tokio::test]
    async fn suspensions_outlive_the_process_and_a_rule_resumes_with_its_parts() {
        let journal = MemoryJournal::default();
        let mut suspensions = Suspensions::default();
        let link = Subject::Link("r".into(), "ams".into());
        suspensions.suspend(&journal, link.clone(), by_command(7)).await.unwrap();
        suspensions.suspend(&journal, Subject::Peer("waw".into()), by_command(8)).await.unwrap();
        suspensions.suspend(&journal, link, by_command(9)).await.unwrap();
        let mut restored = Suspensions::of(&journal.verb_states().await.unwrap());
        assert_eq!(restored, suspensions, "the second suspend changed nothing");
        restored.resume(&journal, &Subject::Rule("r".into())).await.unwrap();
        assert_eq!(restored.0.keys().collect::<Vec<_>>(), [&Subject::Peer("waw".into())]);
        assert_eq!(Suspensions::of(&journal.verb_states().await.unwrap()), restored);
    }

    #[tokio::test]
    async fn what_the_journal_does_not_take_is_not_suspended() {
        let journal = MemoryJournal::default();
        journal.set_full(true);
        let mut suspensions = Suspensions::default();
        assert!(suspensions.suspend(&journal, Subject::Peer("waw".into()), by_command(8)).await.is_err());
        assert_eq!(suspensions, Suspensions::default());
    }
}
