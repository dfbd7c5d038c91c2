//! Runs the conformance suite on every journal. These are no unit tests, because the journal in memory is in a crate that
//! depends on this one.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod catalog_suite;
mod suite;

use async_trait::async_trait;
use isthmus_journal::Journal;
use isthmus_journal::catalog::CatalogInfo;
use isthmus_journal::postgres::{PostgresJournal, Settings, Tls};
use isthmus_journal::sqlite::SqliteJournal;
use isthmus_journal::stored::StoredJournal;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::{entropy, open_slots};
use storage_model::version::Origin;
use storage_object::Objects;
use storage_protocol::journal::{JournalRequest, JournalStore};
use tempfile::TempDir;
use test_journal::MemoryJournal;
use test_servers::postgres::Server;

#[tokio::test]
async fn memory_journal_conforms() {
    let shared = MemoryJournal::default();
    suite::run(async || Arc::new(shared.clone()) as Arc<dyn Journal>).await;
    suite::run_shared(async || Arc::new(shared.clone()) as Arc<dyn Journal>).await;
}

/// Copies the files as a kill -9 would leave them.
fn crash_image(from: &Path, to: &Path) {
    for name in ["journal.sqlite", "journal.sqlite-wal"] {
        if from.join(name).exists() {
            std::fs::copy(from.join(name), to.join(name)).unwrap();
        }
    }
}

#[tokio::test]
async fn sqlite_journal_conforms_and_survives_kills() {
    let mut lives: Vec<TempDir> = Vec::new();
    let mut alive: Vec<Arc<SqliteJournal>> = Vec::new();
    suite::run(async || {
        let next = TempDir::new().unwrap();
        if let Some(last) = lives.last() {
            crash_image(last.path(), next.path());
        }
        let journal = Arc::new(SqliteJournal::open(&next.path().join("journal.sqlite")).await.unwrap());
        // The killed journal stays open: it must never get to close its file properly.
        alive.push(journal.clone());
        lives.push(next);
        journal as Arc<dyn Journal>
    })
    .await;
    assert!(alive.len() > 3, "the suite reopens");
}

/// A real store that keeps a journal.
struct Store(Objects);

#[async_trait]
impl JournalStore for Store {
    async fn call(&self, request: JournalRequest) -> Result<Vec<String>, storage_protocol::Error> {
        self.0.journal.execute(request).await
    }
}

#[tokio::test]
async fn a_stored_journal_conforms_and_survives_the_loss_of_its_working_copy() {
    let dir = TempDir::new().unwrap();
    let opened = open_slots(&[dir.path().join("drive")], None, false).unwrap();
    let store =
        Arc::new(Store(Objects::new(opened.drives(), opened.parity, Arc::new(SystemClock), Origin::new("fra"))));
    suite::run(async || {
        let owner = entropy::id().to_string();
        let stored = StoredJournal { store: store.clone(), path: dir.path().join(&owner), owner };
        let journal = match stored.take_over().await.unwrap() {
            Some(journal) => journal,
            None => stored.adopt().await.unwrap(),
        };
        Arc::new(journal) as Arc<dyn Journal>
    })
    .await;
}

async fn server(more: &[&str]) -> Server {
    Server::start(more).await.expect("start PostgreSQL")
}

fn settings(url_file: PathBuf) -> Settings {
    Settings { url_file, tls: Tls::VerifyFull, ca_file: None, connections_max: 2 }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_journal_conforms() {
    // The server's default is unsafe on purpose: the journal must ask for what it needs.
    let server = server(&["synchronous_commit=off"]).await;
    let settings = settings(server.url_file());
    let open = async || Arc::new(PostgresJournal::open(settings.clone()).await.unwrap()) as Arc<dyn Journal>;
    suite::run(open).await;
    suite::run_shared(open).await;
    a_former_holder_saves_no_state(&*open().await).await;
}

async fn a_former_holder_saves_no_state(j: &dyn Journal) {
    let new = CatalogInfo { id: 90, store: "site".into(), bucket: "led".into(), created_millis: 7 };
    let id = j.catalogs().create(&new).await.unwrap().id;
    assert!(j.catalogs().lease(id, "leader", "old", Duration::ZERO).await.unwrap());
    assert!(j.catalogs().lease(id, "leader", "new", Duration::from_mins(10)).await.unwrap());
    assert!(j.set_leased_state((id, "leader", "new"), "role", Some("standby")).await.unwrap());
    assert!(!j.set_leased_state((id, "leader", "old"), "role", Some("active")).await.unwrap());
    assert!(j.verb_states().await.unwrap().contains(&("role".into(), "standby".into())));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_journal_conforms_behind_session_pooling() {
    let server = server(&["fsync=off"]).await;
    let pooler = server.start_pooler("pool_mode = session").await;
    let settings = settings(pooler.url_file());
    let open = async || Arc::new(PostgresJournal::open(settings.clone()).await.unwrap()) as Arc<dyn Journal>;
    suite::run(open).await;
    suite::run_shared(open).await;
}
