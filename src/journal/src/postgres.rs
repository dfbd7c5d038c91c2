//! The PostgreSQL journal, which the replicators of one site can share. It uses a bounded connection pool, batched
//! statements, and retries when transactions conflict.
//!
//! Link ownership is a lease that expires by the database's clock (`postgres/owner.rs`). Every write takes a share lock
//! on the link's owner row, so it cannot overlap a change of owner (`postgres/rows.rs`). Cancelling a future rolls back
//! its transaction. The password is read from a file, which is reloaded when the database rejects a connection.
mod failover;
mod owner;
mod pooler;
mod rows;
#[cfg(test)]
mod tests;

use super::catalog::Catalogs;
use super::catalog::sql::PostgresCatalogs;
use super::columns::uint;
use super::pool_queue::{CONNECT_WAIT, Queue};
use super::sql::{self, code, int};
use super::{Claim, ClaimRequest, Conflict, EPOCH_MAX, Error, Journal, Lease, LinkId, Mapped, Renewed, Upload};
use async_trait::async_trait;
use backon::{ExponentialBuilder, Retryable};
use isthmus_link::{Checkpoint, Record, Row};
use isthmus_report::JournalReport;
use parking_lot::Mutex;
use sqlx::migrate::MigrateError;
use sqlx::postgres::{PgArguments, PgConnectOptions, PgConnection, PgPool, PgPoolOptions, PgSslMode};
use sqlx::query::Query;
use sqlx::{Connection, Postgres};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use storage_core::text_file;
use storage_model::version::VersionId;
use tokio::time::Instant;

pub(super) const MIGRATIONS: [(&str, &str); 5] = [
    ("0001_journal", include_str!("../migrations/postgres/0001_journal.sql")),
    ("0002_reach", include_str!("../migrations/postgres/0002_reach.sql")),
    ("0003_brake", include_str!("../migrations/postgres/0003_brake.sql")),
    ("0010_foreign", include_str!("../migrations/postgres/0010_foreign.sql")),
    ("0011_reason", include_str!("../migrations/postgres/0011_reason.sql")),
];

/// How long a start waits for a database that does not answer yet.
const START_WAIT: Duration = Duration::from_secs(30);
/// How long the tables must be missing before they are created again. Every link lease of the lost database has expired by
/// then, so no former owner can write under an epoch that the new tables hand out a second time.
const RECREATE_AFTER: Duration = Duration::from_secs(20);
/// The SQLSTATE of a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";
/// The settings of every connection. A statement waits 2 s for a lock and runs for 30 s at most: longer means that
/// something is wrong, and the link tries again. If a process is cut off within a transaction, the transaction ends
/// after 5 s and cannot block the next owner: links move within 20 s.
const SESSION: &str = "SET lock_timeout = '2s'; SET statement_timeout = '30s';
    SET idle_in_transaction_session_timeout = '5s';
    SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// The TLS mode of the PostgreSQL connection, which determines how the server's certificate is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    /// No encryption: for a Unix socket or a private machine.
    Off,
    /// The certificate must chain to the CA.
    VerifyCa,
    /// The certificate must chain to the CA and match the host name.
    VerifyFull,
}

/// The connection settings of a PostgreSQL journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// A file that contains `postgres://user:password@host:port/database`. A directory as the host selects a Unix
    /// socket.
    pub url_file: PathBuf,
    /// The TLS mode for TCP connections. Unix sockets are never encrypted.
    pub tls: Tls,
    /// The CA of the server's certificate in PEM format, or `None` to use the built-in root CAs.
    pub ca_file: Option<PathBuf>,
    /// The maximum size of the connection pool.
    pub connections_max: u32,
}

/// A journal stored in PostgreSQL.
pub struct PostgresJournal {
    pool: PgPool,
    calls: Queue,
    /// A separate queue for lease renewals. Leases would expire if their renewals waited behind the other calls.
    renewals: Queue,
    settings: Settings,
    /// When a table was first found missing, unless a statement has succeeded since.
    missing_since: Mutex<Option<Instant>>,
}

/// Why a statement failed: a database error, or one that is already the journal's own.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
    #[error(transparent)]
    Journal(#[from] Error),
}
impl Failure {
    /// Whether transactions collided (serialisation, deadlock, lock timeout): the same one may succeed if repeated.
    fn is_collision(&self) -> bool {
        matches!(self, Failure::Sql(e) if code(e).is_some_and(|c| matches!(c.as_str(), "40001" | "40P01" | "55P03")))
    }
}

impl PostgresJournal {
    /// Connects and migrates the schema. Several processes may do so concurrently.
    ///
    /// It waits up to 30 s for an unreachable database.
    ///
    /// # Errors
    /// [`Error::Unusable`]: the settings are invalid, authentication failed, or the schema is from a newer release.
    /// [`Error::Unavailable`]: the database is unreachable.
    pub async fn open(settings: Settings) -> Result<Self, Error> {
        let options = read_options(&settings).await?;
        let connect = || async { PgConnection::connect_with(&options).await.map_err(|e| open_error(&options, e)) };
        let first = connect.retry(pauses().with_total_delay(Some(START_WAIT))).when(Error::is_retryable).await?;
        check_server(&options, first).await?;
        migrate(&options).await?;

        let pool = PgPoolOptions::new()
            .max_connections(settings.connections_max)
            .acquire_timeout(CONNECT_WAIT)
            // The pool would otherwise log a warning for each of thousands of links that start or stop together.
            .acquire_slow_threshold(CONNECT_WAIT)
            .after_connect(|connection, _| Box::pin(prepare_session(connection)))
            .connect_lazy_with(options);
        let queue = || Queue::new(settings.connections_max);
        Ok(PostgresJournal { pool, calls: queue(), renewals: queue(), settings, missing_since: Mutex::default() })
    }

    /// Runs `work`, and repeats it if transactions collide. Errors are mapped to the journal's.
    async fn attempt<T, F>(&self, work: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        self.attempt_in(&self.calls, work).await
    }

    async fn attempt_in<T, F>(&self, queue: &Queue, mut work: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let work = || {
            let statements = Box::pin(work());
            async move {
                let _turn = queue.turn().await?;
                statements.await
            }
        };
        // Five times within about a second; after that the link's own, slower retries take over.
        let pauses = pauses().with_max_times(5);
        match work.retry(pauses).when(Failure::is_collision).await {
            Ok(done) => {
                *self.missing_since.lock() = None;
                Ok(done)
            }
            Err(Failure::Sql(e)) if code(&e).is_some_and(|c| c == UNDEFINED_TABLE) => {
                Box::pin(self.recreate_tables()).await?;
                let seconds = RECREATE_AFTER.as_secs();
                Err(Error::Unusable(format!("{e}; an empty database gets new tables after {seconds} s")))
            }
            Err(Failure::Journal(e)) => Err(e),
            Err(Failure::Sql(e)) => {
                if code(&e).is_some_and(|c| c.starts_with("28")) || matches!(e, sqlx::Error::PoolTimedOut) {
                    self.read_url_again().await;
                }
                Err(e.into())
            }
        }
    }

    /// Creates the tables in a database that has come back empty, once they have been missing for [`RECREATE_AFTER`].
    async fn recreate_tables(&self) -> Result<(), Error> {
        let is_due = {
            let mut since = self.missing_since.lock();
            since.get_or_insert_with(Instant::now);
            since.take_if(|since| since.elapsed() >= RECREATE_AFTER).is_some()
        };
        if !is_due {
            return Ok(());
        }
        tracing::warn!(
            "The journal's tables are missing; creating them again. Links will compare all keys, and suspensions made with \
             `isthmus rule suspend` are lost."
        );
        migrate(&self.pool.connect_options()).await
    }

    /// Reads the URL file again, because the password may have changed. Open connections are left alone.
    async fn read_url_again(&self) {
        match read_options(&self.settings).await {
            Ok(options) => self.pool.set_connect_options(options),
            Err(e) => {
                tracing::warn!(error = %e, "Cannot reload the journal's URL file; keeping the previous database URL.")
            }
        }
    }
}

/// Refuses a pooler that cannot work, and warns of standbys that can lose commits.
async fn check_server(options: &PgConnectOptions, first: PgConnection) -> Result<(), Error> {
    let check = async {
        let mut connections = [first, PgConnection::connect_with(options).await?];
        Ok((pooler::keeps_sessions(&mut connections).await?, connections))
    };
    // A pooler makes a client wait while all its sessions are in use.
    let checked = tokio::time::timeout(START_WAIT, check).await.map_err(|_| {
        let advice = "if a pooler is in between, give it a session for each connection of each replicator";
        Error::Unavailable(format!("{}: a second connection got no answer; {advice}", address(options)))
    })?;
    let (keeps_sessions, [mut first, second]) = checked.map_err(|e| open_error(options, e))?;
    let _ = second.close().await;
    if !keeps_sessions {
        return Err(Error::Unusable(format!(
            "{}: a pooler shares server sessions between connections, which the journal does not support; connect \
             directly, or set PgBouncer's pool_mode to session",
            address(options)
        )));
    }

    if failover::has_only_asynchronous_standbys(&mut first).await {
        tracing::warn!(
            "The journal's database has no synchronous standby, so a failover can lose commits. Set \
             synchronous_standby_names."
        );
    }
    let _ = first.close().await;
    Ok(())
}

/// Prepares a new connection of the pool.
async fn prepare_session(connection: &mut PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql(SESSION).execute(&mut *connection).await?;
    match failover::check(connection).await {
        // The database has come back empty. The caller's statement fails in the same way, which leads to new tables.
        Err(e) if code(&e).is_some_and(|c| c == UNDEFINED_TABLE) => Ok(()),
        checked => checked,
    }
}

/// Creates the journal's tables, or updates them.
async fn migrate(options: &PgConnectOptions) -> Result<(), Error> {
    // No time limits here: changing a table of millions of rows may take longer than a normal statement.
    let unlimited = PgPoolOptions::new().max_connections(1).acquire_timeout(CONNECT_WAIT);
    let unlimited = unlimited.connect_lazy_with(options.clone());
    let migrated = async {
        sql::migrator(&MIGRATIONS).run(&unlimited).await?;
        PostgresCatalogs::migrator().run(&unlimited).await?;
        failover::migrator().run(&unlimited).await
    };
    let migrated = migrated.await;
    unlimited.close().await;
    migrated.map_err(|error| match error {
        MigrateError::Execute(e) | MigrateError::ExecuteMigration(e, _) => open_error(options, e),
        other => Error::Unusable(format!("{}: {other}", address(options))),
    })
}

fn pauses() -> ExponentialBuilder {
    ExponentialBuilder::default()
        .with_min_delay(Duration::from_millis(20))
        .with_max_delay(Duration::from_secs(2))
        .with_jitter()
        .without_max_times()
}

async fn read_options(settings: &Settings) -> Result<PgConnectOptions, Error> {
    let file = settings.url_file.display();
    let text = text_file::read_async(&settings.url_file)
        .await
        .map_err(|e| Error::Unusable(format!("cannot read {file}: {e}; this file must contain the PostgreSQL URL")))?;
    // The scheme is checked here because the parser takes any. Its error is dropped because it may quote the URL, and
    // with it the password.
    let url = Some(text.trim()).filter(|t| t.starts_with("postgres://") || t.starts_with("postgresql://"));
    let options =
        url.and_then(|url| PgConnectOptions::from_str(&without_unused_secrets(url)).ok()).ok_or_else(|| {
            Error::Unusable(format!(
                "{file} does not contain a PostgreSQL URL; expected postgres://user:password@host:5432/database"
            ))
        })?;
    let mode = match settings.tls {
        _ if is_socket(&options) => PgSslMode::Disable,
        Tls::Off => PgSslMode::Disable,
        Tls::VerifyCa => PgSslMode::VerifyCa,
        Tls::VerifyFull => PgSslMode::VerifyFull,
    };
    // PgBouncer refuses the startup parameter `extra_float_digits`, and the journal reads no floating-point numbers.
    let options = options.ssl_mode(mode).application_name("isthmus").extra_float_digits(None);
    Ok(match &settings.ca_file {
        Some(ca) => options.ssl_root_cert(ca),
        None => options,
    })
}

fn is_socket(options: &PgConnectOptions) -> bool {
    options.get_socket().is_some() || options.get_host().starts_with('/')
}

/// Whether the PostgreSQL URL in `url_file` refers to a Unix socket.
pub fn names_unix_socket(url_file: &std::path::Path) -> bool {
    let options = text_file::read(url_file).ok().and_then(|url| PgConnectOptions::from_str(url.trim()).ok());
    options.is_some_and(|options| is_socket(&options))
}

/// Redacts parameters such as `sslpassword`: sqlx ignores those that it does not know, and logs them with their value.
fn without_unused_secrets(url: &str) -> String {
    let Some((address, query)) = url.split_once('?') else { return url.into() };
    let is_secret = |key: &str| ["pass", "pwd", "secret", "token"].iter().any(|word| key.to_lowercase().contains(word));
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((key, _)) if is_secret(key) && key != "password" && !key.starts_with("options") => format!("{key}=***"),
        _ => pair.to_owned(),
    });
    format!("{address}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// The server and database, without the password.
fn address(options: &PgConnectOptions) -> String {
    let host = options.get_socket().map_or_else(|| options.get_host().into(), |s| s.display().to_string());
    format!(
        "postgres {host}:{}/{}",
        options.get_port(),
        // An unescaped `/` in a password moves the rest of it into the database name.
        storage_core::redact::redact_url(options.get_database().unwrap_or_else(|| options.get_username()))
    )
}

/// Adds the server to an error from opening the journal, and advice if the error needs manual action.
fn open_error(options: &PgConnectOptions, e: sqlx::Error) -> Error {
    let hint = match code(&e).unwrap_or_default().as_str() {
        c if c.starts_with("28") => "; check the user and password in the URL file, and pg_hba.conf",
        "3D000" => "; create the database",
        "42501" => "; grant the user CREATE on the schema",
        _ => "",
    };
    match Error::from(e) {
        Error::Unavailable(m) if hint.is_empty() => Error::Unavailable(format!("{}: {m}", address(options))),
        Error::Full(m) => Error::Full(format!("{}: {m}", address(options))),
        Error::Unavailable(m) | Error::Unusable(m) => Error::Unusable(format!("{}: {m}{hint}", address(options))),
        other => other,
    }
}

/// Starts a query whose parameters `$1` to `$3` are a link's rule, bucket and peer.
fn link_query(sql: &'static str, link: &LinkId) -> Query<'static, Postgres, PgArguments> {
    sqlx::query(sql).bind(&link.rule).bind(&link.bucket).bind(&link.peer)
}

crate::statements::define!(
    sqlx::PgConnection,
    super::Failure,
    super::rows::owned,
    str::as_bytes,
    |id| id.as_bytes().to_vec(),
    "parked, next_attempt"
);

#[isthmus_macros::delegate(
    self.attempt(|| async move { statements::METHOD(&mut *self.pool.acquire().await?, ARGS).await }).await
)]
#[async_trait]
#[isthmus_macros::outline]
impl Journal for PostgresJournal {
    async fn claim(&self, link: &LinkId, holder: &str, request: ClaimRequest) -> Result<Claim, Error> {
        if request.at_least > EPOCH_MAX {
            return Err(Error::EpochTooHigh { epoch: request.at_least });
        }
        self.attempt(|| owner::claim(&self.pool, link, holder, request)).await
    }

    async fn renew(
        &self,
        holder: &str,
        links_wanted: u64,
        held: &[(LinkId, u64)],
        lease: Duration,
    ) -> Result<Renewed, Error> {
        self.attempt_in(&self.renewals, || owner::renew(&self.pool, holder, links_wanted, held, lease)).await
    }

    async fn owners(&self, revision: &mut String) -> Result<Option<BTreeMap<LinkId, String>>, Error> {
        let current = self.attempt(|| owner::revision(&self.pool)).await?;
        if current == *revision {
            return Ok(None);
        }
        let owners = self.attempt(|| owner::all(&self.pool)).await?;
        *revision = current;
        Ok(Some(owners))
    }

    async fn free(&self, link: &LinkId, epoch: u64) -> Result<(), Error> {
        self.attempt(|| owner::free(&self.pool, link, epoch)).await
    }

    async fn load(&self, link: &LinkId, limit: usize) -> Result<(Option<Checkpoint>, Vec<Row>), Error>;

    async fn parked(&self, link: &LinkId) -> Result<u64, Error> {
        self.attempt(|| rows::parked(&self.pool, link)).await
    }

    async fn record(&self, link: &LinkId, epoch: u64, record: &Record) -> Result<(), Error> {
        self.attempt(|| rows::record(&self.pool, link, epoch, record)).await
    }

    async fn release(&self, link: &LinkId, epoch: u64) -> Result<(), Error>;

    async fn links(&self, rule: Option<&str>) -> Result<Vec<(LinkId, Checkpoint)>, Error>;

    async fn mapped(
        &self,
        link: &LinkId,
        from: Option<&str>,
        upto: Option<&str>,
        limit: usize,
    ) -> Result<Vec<Mapped>, Error>;

    async fn remap(
        &self,
        link: &LinkId,
        epoch: u64,
        upserts: &[Mapped],
        deletes: &[(String, VersionId)],
    ) -> Result<(), Error> {
        self.attempt(|| rows::remap(&self.pool, link, epoch, upserts, deletes)).await
    }

    async fn uploads(&self, link: &LinkId) -> Result<Vec<Upload>, Error>;

    async fn set_upload(
        &self,
        link: &LinkId,
        epoch: u64,
        version: (&str, VersionId),
        upload_id: Option<&str>,
    ) -> Result<(), Error>;

    async fn see_epoch(&self, incoming: &str, epoch: u64) -> Result<u64, Error> {
        if epoch > EPOCH_MAX {
            return Err(Error::EpochTooHigh { epoch });
        }
        self.attempt(|| async move {
            let known = sqlx::query("SELECT epoch FROM inbound_epoch WHERE incoming = $1").bind(incoming.as_bytes());
            let known = known.fetch_optional(&self.pool).await?.map_or(Ok(0), |row| uint(&row, "epoch"))?;
            if known >= epoch {
                return Ok(known);
            }
            let sql = "INSERT INTO inbound_epoch AS known (incoming, epoch) VALUES ($1, $2)
                ON CONFLICT (incoming) DO UPDATE SET epoch = greatest(known.epoch, excluded.epoch) RETURNING epoch";
            let row = sqlx::query(sql).bind(incoming.as_bytes()).bind(int(epoch)).fetch_one(&self.pool).await?;
            Ok(uint(&row, "epoch")?)
        })
        .await
    }

    async fn add_conflict(&self, conflict: &Conflict) -> Result<(), Error>;

    async fn conflicts(&self, limit: usize) -> Result<Vec<Conflict>, Error>;

    async fn accepted_spec(&self, document: &str) -> Result<Option<(u64, String)>, Error>;

    async fn accepted_specs(&self) -> Result<Vec<(String, u64, String)>, Error>;

    async fn forget_spec(&self, document: &str) -> Result<(), Error>;

    async fn accept_spec(&self, document: &str, generation: u64, spec: &str) -> Result<(), Error>;

    async fn verb_states(&self) -> Result<Vec<(String, String)>, Error>;

    async fn set_verb_state(&self, subject: &str, state: Option<&str>) -> Result<(), Error>;

    async fn set_leased_state(&self, lease: Lease<'_>, subject: &str, state: Option<&str>) -> Result<bool, Error> {
        self.attempt_in(&self.renewals, || async move {
            let mut tx = self.pool.begin().await?;
            // The lock makes the next holder wait for the commit.
            let sql = "SELECT 1 FROM catalog_lease WHERE catalog = $1 AND key = $2 AND holder = $3 FOR SHARE";
            let query = sqlx::query(sql).bind(lease.0).bind(lease.1.as_bytes()).bind(lease.2);
            let is_held = query.fetch_optional(&mut *tx).await?.is_some();
            if is_held {
                statements::set_verb_state(&mut tx, subject, state).await?;
            }
            tx.commit().await?;
            Ok(is_held)
        })
        .await
    }

    fn catalogs(&self) -> Arc<dyn Catalogs> {
        Arc::new(PostgresCatalogs(self.pool.clone(), self.calls.clone()))
    }

    fn urgent_catalogs(&self) -> Arc<dyn Catalogs> {
        Arc::new(PostgresCatalogs(self.pool.clone(), self.renewals.clone()))
    }

    async fn extent(&self) -> Result<JournalReport, Error> {
        self.attempt(|| async move {
            let found = sqlx::query_as(sql::COUNT).fetch_all(&self.pool).await?;
            Ok(JournalReport { rows: sql::counted(found)?, free_bytes: None })
        })
        .await
    }
}
