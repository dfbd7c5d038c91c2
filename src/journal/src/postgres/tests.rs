//! Tests the PostgreSQL journal against a real server: crash recovery and error messages.
use super::*;
use std::assert_matches;
use std::sync::Arc;
use tempfile::TempDir;
use test_servers::postgres::Server;

async fn server(more: &[&str]) -> Server {
    Server::start(more).await.expect("start PostgreSQL")
}

fn settings(url_file: PathBuf) -> Settings {
    Settings { url_file, tls: Tls::VerifyFull, ca_file: None, connections_max: 2 }
}

fn link() -> LinkId {
    LinkId { rule: "r".into(), bucket: "b".into(), peer: "p".into() }
}

const TERMS: ClaimRequest = ClaimRequest { at_least: 0, lease: Duration::from_mins(10), patience: Duration::ZERO };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_was_answered_outlives_the_server_and_the_pool_finds_it_again() {
    let mut server = server(&["synchronous_commit=off"]).await;
    let journal = PostgresJournal::open(settings(server.url_file())).await.unwrap();
    let Claim::Owned { epoch } = journal.claim(&link(), "me", TERMS).await.unwrap() else { panic!("it is free") };
    for at in 1..=20 {
        let checkpoint = Checkpoint { committed_through: at, ..Checkpoint::default() };
        journal.record(&link(), epoch, &Record { checkpoint, ..Record::default() }).await.unwrap();
    }
    server.crash_and_restart().await;
    let again = async {
        loop {
            match journal.load(&link(), 1).await {
                Ok((checkpoint, _)) => return checkpoint.unwrap().committed_through,
                Err(e) => assert!(e.is_retryable(), "{e}"),
            }
        }
    };
    assert_eq!(tokio::time::timeout(Duration::from_mins(1), again).await.expect("it answers again"), 20);
    server.stop();
    let refused = journal.record(&link(), epoch, &Record::default()).await.unwrap_err();
    assert!(refused.is_retryable(), "{refused}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn what_a_person_must_mend_is_told_with_the_place_and_without_the_password() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("url");
    let open_error_text = async || match PostgresJournal::open(settings(file.clone())).await {
        Err(Error::Unusable(message)) => message,
        Err(other) => panic!("{other:?}"),
        Ok(_) => panic!("opened"),
    };
    assert!(open_error_text().await.contains("must contain the PostgreSQL URL"));
    std::fs::write(&file, "mysql://u:hush@h/d").unwrap();
    let message = open_error_text().await;
    assert!(message.contains("postgres://") && !message.contains("hush"), "{message}");
    let server = server(&[]).await;
    std::fs::write(&file, server.url().replace("/postgres?", "/nowhere?")).unwrap();
    let message = open_error_text().await;
    assert!(message.contains("nowhere") && message.contains("create the database"), "{message}");
    std::fs::write(&file, server.url().replace("user=isthmus", "user=nobody")).unwrap();
    assert!(open_error_text().await.contains("check the user"), "{}", open_error_text().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_emptied_database_gets_new_tables_once_the_old_leases_have_expired() {
    let server = server(&[]).await;
    let journal = PostgresJournal::open(settings(server.url_file())).await.unwrap();
    let Claim::Owned { epoch } = journal.claim(&link(), "me", TERMS).await.unwrap() else { panic!("it is free") };
    sqlx::raw_sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public").execute(&journal.pool).await.unwrap();
    for _ in 0..3 {
        assert_matches!(journal.verb_states().await, Err(Error::Unusable(why)) if why.contains("new tables"));
    }
    *journal.missing_since.lock() = Some(Instant::now() - RECREATE_AFTER);
    journal.verb_states().await.unwrap_err();
    assert_eq!(journal.verb_states().await.unwrap(), []);
    assert_matches!(journal.record(&link(), epoch, &Record::default()).await, Err(Error::Fenced { .. }));
    assert_matches!(journal.claim(&link(), "other", TERMS).await, Ok(Claim::Owned { .. }));
}

async fn execute(journal: Arc<PostgresJournal>, sql: &'static str) -> Result<(), Error> {
    journal.attempt(|| async { Ok(sqlx::raw_sql(sql).execute(&journal.pool).await.map(drop)?) }).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn lost_connections_are_replaced_while_calls_time_out() {
    overload_until_a_call_succeeds(|journal| execute(journal, "SELECT 1")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn lost_connections_are_replaced_while_calls_of_the_catalogs_time_out() {
    overload_until_a_call_succeeds(|journal| async move { journal.catalogs().list().await.map(drop) }).await;
}

/// Blocks and then ends all connections while new calls keep arriving.
async fn overload_until_a_call_succeeds<F>(call: fn(Arc<PostgresJournal>) -> F)
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    // A login takes much longer than the interval between two calls.
    let server = server(&["pre_auth_delay=1"]).await;
    let journal = Arc::new(PostgresJournal::open(settings(server.url_file())).await.unwrap());
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..2 {
        calls.spawn(execute(journal.clone(), "SELECT pg_sleep(5); SELECT pg_terminate_backend(pg_backend_pid())"));
    }
    while journal.pool.size() < 2 {
        tokio::task::yield_now().await;
    }
    for _ in 0..1500 {
        calls.spawn(call(journal.clone()));
        tokio::time::sleep(Duration::from_millis(20)).await;
        if std::iter::from_fn(|| calls.try_join_next()).any(|result| result.unwrap().is_ok()) {
            return;
        }
    }
    panic!("no call succeeded");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_renewal_overtakes_waiting_calls() {
    let server = server(&[]).await;
    let journal = Arc::new(PostgresJournal::open(settings(server.url_file())).await.unwrap());
    let calls = Vec::from_iter((0..100).map(|_| tokio::spawn(execute(journal.clone(), "SELECT pg_sleep(0.2)"))));
    // This task starts after the others, because the runtime has one thread.
    tokio::spawn(async move { journal.renew("me", 0, &[], TERMS.lease).await }).await.unwrap().unwrap();
    let finished = calls.iter().filter(|call| call.is_finished()).count();
    assert!(finished < 40, "the renewal waited for {finished} calls");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn pooling_by_transaction_or_statement_is_refused() {
    let server = server(&["fsync=off"]).await;
    let in_turn = "pool_mode = transaction\nserver_round_robin = 1\nmin_pool_size = 4";
    for pooling in ["pool_mode = transaction", "pool_mode = statement", in_turn] {
        let pooler = server.start_pooler(pooling).await;
        let refusal = PostgresJournal::open(settings(pooler.url_file())).await.err().expect(pooling);
        assert_matches!(&refusal, Error::Unusable(why) if why.contains("pool_mode to session"), "{refusal}");
    }
}

/// Fails over to a standby while a link is owned. Returns the names of a catalog's notes afterwards.
async fn notes_after_a_failover(is_synchronous: bool) -> Vec<String> {
    let mut server = server(&["fsync=off"]).await;
    let standby = server.start_standby().await;
    if is_synchronous {
        server.query("ALTER SYSTEM SET synchronous_standby_names = '*'");
        server.query("SELECT pg_reload_conf()");
    }
    let pooler = server.start_pooler("pool_mode = session\nserver_login_retry = 1").await;
    let journal = PostgresJournal::open(settings(pooler.url_file())).await.unwrap();
    let new = crate::catalog::CatalogInfo { id: 1, store: "site".into(), bucket: "data".into(), created_millis: 7 };
    journal.catalogs().create(&new).await.unwrap();
    let Claim::Owned { epoch } = journal.claim(&link(), "me", TERMS).await.unwrap() else { panic!("it is free") };
    assert_eq!(journal.catalogs().notes(1).await.unwrap(), BTreeMap::new());

    let has_arrived = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", server.query("SELECT pg_current_wal_lsn()"));
    while standby.query(&has_arrived) != "t" {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    server.fail_over_to(standby).await;

    let catalogs = journal.catalogs();
    let notes = (|| catalogs.notes(1)).retry(pauses().with_total_delay(Some(START_WAIT))).await.unwrap();
    let refused = journal.record(&link(), epoch, &Record::default()).await;
    assert_matches!(refused, Err(Error::Fenced { .. }), "the link must reload its checkpoint: {refused:?}");
    notes.into_keys().collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_failover_is_noticed_before_the_first_read_and_only_a_synchronous_standby_is_trusted() {
    assert_eq!(notes_after_a_failover(false).await, ["restarted", "rewound"]);
    assert_eq!(notes_after_a_failover(true).await, ["restarted"]);
}
