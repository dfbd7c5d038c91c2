//! Tests the configuration keys of the PostgreSQL journal.

use super::recorder::{Recorder, acceptor, read_bytes};
use crate::wait::until_within;
use futures::FutureExt;
use isthmus_support::certificate;
use serde_json::{Value as Json, json};
use sqlx::Connection;
use std::fs;
use std::path::Path;
use std::time::Duration;
use test_support::postgres;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The journal settings of a configuration file in `dir` with this `journal.postgres` section.
fn settings(dir: &Path, postgres: Json) -> isthmus_journal::Settings {
    let text = json!({"store": {"drives": ["d"]}, "journal": {"postgres": postgres}}).to_string();
    isthmus_config::site_text(&dir.join("site.yaml"), &text).expect("a valid configuration").replicator.journal
}

#[tokio::test]
async fn tls_and_ca_file_decide_which_server_is_trusted() {
    /// Length of PostgreSQL's SSLRequest; a startup message is longer.
    const SSL_REQUEST_BYTES: u32 = 8;
    // The binary does this when it starts.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let dir = tempfile::tempdir().expect("create a directory");
    let dir = dir.path();
    certificate::make(dir, "test", &[("right", &["127.0.0.1"]), ("misnamed", &["db.test"])])
        .expect("create certificates");
    for (certificate, tls, ca_file, expected) in [
        ("right", "off", None, "plain"),
        ("right", "verify_full", Some("ca.crt"), "trusted"),
        ("right", "verify_full", None, "refused"),
        ("misnamed", "verify_full", Some("ca.crt"), "refused"),
        ("misnamed", "verify_ca", Some("ca.crt"), "trusted"),
        ("misnamed", "verify_ca", None, "refused"),
    ] {
        let (outcomes, acceptor) = (Recorder::default(), acceptor(&dir.join(certificate)));
        let serve = move |mut stream: TcpStream, outcomes: Recorder| {
            let acceptor = acceptor.clone();
            async move {
                let length = stream.read_u32().await?;
                read_bytes(&mut stream, length - 4).await?;
                if length != SSL_REQUEST_BYTES {
                    outcomes.record(b"client: plain");
                    return Ok(());
                }
                stream.write_all(b"S").await?;
                let is_trusted = acceptor.accept(stream).await.is_ok();
                outcomes.record(if is_trusted { b"client: trusted" } else { b"client: refused" });
                Ok(())
            }
        };
        let address = outcomes.listen(serve).await;
        fs::write(dir.join("url"), format!("postgres://user:password@{address}/journal")).expect("write the URL");
        let mut keys = json!({"url_file": "url", "tls": tls});
        ca_file.into_iter().for_each(|file| keys["ca_file"] = file.into());
        let settings = settings(dir, keys);
        let connected =
            until_within("the journal connects", Duration::from_mins(1), async || outcomes.has(&["client"]));
        // The stand-in is not a database, so opening never succeeds; only the handshake matters.
        let opening = isthmus_journal::open(&settings).then(|_| std::future::pending());
        tokio::select! {
            () = connected => {}
            () = opening => {}
        }
        assert!(outcomes.has(&[expected]), "{certificate} certificate, {tls}, {ca_file:?}: {outcomes:?}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn connections_max_limits_the_connections_to_the_database() {
    let server = postgres::Server::start(&[]).await.expect("start PostgreSQL");
    let settings = settings(Path::new(""), json!({"url_file": server.url_file(), "connections_max": 3}));
    let journal = isthmus_journal::open(&settings).await.expect("open the journal");
    futures::future::try_join_all((0..200).map(|_| journal.verb_states())).await.expect("read concurrently");
    let mut observer = sqlx::PgConnection::connect(&server.url()).await.expect("connect to the database");
    // The pool keeps its connections open. Those that `open` used for migrations may take a moment to end.
    until_within("three connections are open", Duration::from_secs(30), async || {
        let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'isthmus'";
        sqlx::query_scalar::<_, i64>(count).fetch_one(&mut observer).await.expect("count connections") == 3
    })
    .await;
}
