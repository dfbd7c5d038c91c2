//! Tests a journal in a real store, with a new working copy after each takeover.
use super::*;
use crate::Journal;
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_core::clock::SystemClock;
use storage_drive::entropy;
use storage_drive::open_slots;
use storage_model::version::Origin;
use storage_object::Objects;
use tempfile::TempDir;

/// A store whose calls can fail before or after they take effect.
struct Flaky {
    dir: TempDir,
    objects: Objects,
    calls: AtomicU64,
    /// Two calls in this many fail, or none if it is 0.
    period: AtomicU64,
}

#[async_trait]
impl JournalStore for Flaky {
    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, storage_protocol::Error> {
        let failure = Err(storage_protocol::Error::Unavailable("injected".into()));
        match self.calls.fetch_add(1, Ordering::Relaxed).checked_rem(self.period.load(Ordering::Relaxed)) {
            Some(0) => failure,
            Some(3) => self.objects.journal.execute(request).await.and(failure),
            _ => self.objects.journal.execute(request).await,
        }
    }
}

impl Flaky {
    fn new() -> Arc<Flaky> {
        let dir = TempDir::new().unwrap();
        let opened = open_slots(&[dir.path().join("drive")], None, false).unwrap();
        let objects = Objects::new(opened.drives(), opened.parity, Arc::new(SystemClock), Origin::new("fra"));
        Arc::new(Flaky { dir, objects, calls: 0.into(), period: 0.into() })
    }

    fn next_owner(self: &Arc<Self>) -> StoredJournal {
        let owner = entropy::id().to_string();
        StoredJournal { store: self.clone(), path: self.dir.path().join(&owner), owner }
    }

    async fn open(self: &Arc<Self>) -> SqliteJournal {
        let stored = self.next_owner();
        match stored.take_over().await.unwrap() {
            Some(journal) => journal,
            None => stored.adopt().await.unwrap(),
        }
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_failed_commits_and_a_replaced_owner_changes_nothing() {
    let store = Flaky::new();
    let (mut journal, mut acknowledged) = (store.open().await, BTreeMap::new());
    for round in 0..6 {
        store.period.store(7 + round as u64, Ordering::Relaxed);
        for write in 0..40 {
            let (subject, state) =
                (format!("{}", (round * 40 + write) % 97), format!("{round}").repeat(write * write * 41));
            match journal.set_verb_state(&subject, Some(&state)).await {
                Ok(()) => acknowledged.insert(subject, state),
                Err(_) => acknowledged.remove(&subject),
            };
        }
        store.period.store(0, Ordering::Relaxed);
        let replaced = std::mem::replace(&mut journal, store.open().await);
        assert!(replaced.set_verb_state("late", Some("")).await.is_err());
        let found = BTreeMap::from_iter(journal.verb_states().await.unwrap());
        assert!(acknowledged.iter().all(|(subject, state)| found[subject] == *state) && !found.contains_key("late"));
    }
    assert!(acknowledged.len() > 30, "most writes succeed");
}

#[tokio::test]
async fn a_local_journal_is_adopted_whole_and_stands_in_when_the_store_loses_a_segment() {
    let store = Flaky::new();
    let (first, state) = (store.next_owner(), "x".repeat(1 << 20));
    let local = SqliteJournal::open(&first.path).await.unwrap();
    local.set_verb_state("rule/a", Some(&state)).await.unwrap();
    assert!(snapshot(&first.path).await.is_err(), "a journal that is in use is not taken for a damaged one");
    local.close().await;
    assert!(first.take_over().await.unwrap().is_none());
    first.install(snapshot(&first.path).await.unwrap()).await.unwrap();
    let adopted = first.adopt().await.unwrap();
    adopted.save().await.unwrap();
    adopted.close().await;
    let expected = [("rule/a".to_owned(), state)];
    assert!(store.open().await.verb_states().await.unwrap() == expected);

    let segment = first.call(JournalRequest::List { after: String::new() }).await.unwrap().remove(0);
    first.call(JournalRequest::Delete { segment }).await.unwrap();
    assert!(first.take_over().await.unwrap().is_none());
    assert!(first.adopt().await.unwrap().verb_states().await.unwrap() == expected);

    let damaged = store.next_owner().path;
    fs::write(&damaged, [7; 8192]).unwrap();
    assert_eq!(fs::read(snapshot(&damaged).await.unwrap()).unwrap(), b"");
}

#[test]
fn a_lack_of_space_is_recognized_by_the_type_of_the_error() {
    use isthmus_report::cause::JournalCause::{Full, Unreachable};
    let errors = [
        super::unavailable(storage_protocol::Error::Full),
        super::unavailable(std::io::Error::new(std::io::ErrorKind::StorageFull, "kein Platz")),
        super::unavailable("the queue is fully booked"),
    ];
    assert_eq!(errors.map(|error| error.failure().unwrap().cause), [Full, Full, Unreachable]);
}
