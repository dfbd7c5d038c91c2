//! The SQLite journal: one file in WAL mode with `synchronous=FULL`, locked exclusively by one connection.
//!
//! Because no second process can open the file, every ownership claim succeeds and renewals write nothing. Each write
//! transaction still checks the link's epoch. Queries run on the connection's own thread and never block the async
//! runtime. A cancelled call takes effect entirely or not at all.
mod working_copy;
mod writes;

use super::catalog::Catalogs;
use super::catalog::sql::SqliteCatalogs;
use super::columns::{blob, uint};
use super::saver::Saver;
use super::sql::{self, int};
use super::{Claim, ClaimRequest, Conflict, EPOCH_MAX, Error, Journal, LinkId, Mapped, Renewed, Upload};
use async_trait::async_trait;
use isthmus_link::{Checkpoint, Record, Row, RowState};
use isthmus_report::JournalReport;
use sqlx::migrate::MigrateError;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqliteLockingMode, SqliteSynchronous};
use sqlx::{Connection, QueryBuilder, Row as _, Sqlite};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_drive::disk;
use storage_model::version::VersionId;
use tokio::sync::Mutex;
use writes::{Write, Writes};

pub(super) const MIGRATIONS: [(&str, &str); 6] = [
    ("0001_links", include_str!("../migrations/sqlite/0001_links.sql")),
    ("0002_verb_state", include_str!("../migrations/sqlite/0002_verb_state.sql")),
    ("0003_reach", include_str!("../migrations/sqlite/0003_reach.sql")),
    ("0004_brake", include_str!("../migrations/sqlite/0004_brake.sql")),
    ("0010_foreign", include_str!("../migrations/sqlite/0010_foreign.sql")),
    ("0011_reason", include_str!("../migrations/sqlite/0011_reason.sql")),
];

/// Rows per statement: SQLite takes 32,766 parameters and a row has twelve; more than 512 rows bring no speed.
const ROWS_PER_STATEMENT: usize = 512;
/// How long opening waits for the lock: a process that is just ending releases it in this time, a running one does
/// not.
const OPEN_WAIT: Duration = Duration::from_millis(500);

/// The size to which SQLite truncates its write-ahead log after a checkpoint, which it runs at about 4 MiB. Without a
/// limit, the file would keep the size of the largest transaction.
const WAL_BYTES_MAX: u64 = 8 << 20;

/// A journal stored in a SQLite file.
pub struct SqliteJournal {
    path: PathBuf,
    connection: Arc<Mutex<SqliteConnection>>,
    writes: Writes,
    /// Set if the file is the working copy of a journal in the store.
    saver: Option<Saver>,
    /// The epochs of the links that are claimed, which spare each renewal a query per link.
    epochs: parking_lot::Mutex<HashMap<LinkId, u64>>,
    /// The epochs of incoming links that are known to be durable.
    incoming: parking_lot::Mutex<HashMap<String, u64>>,
}

impl SqliteJournal {
    /// Opens or creates the file and locks it for this process.
    ///
    /// # Errors
    /// [`Error::Unusable`]: another process holds it, it is not a journal, or a newer version wrote it.
    /// [`Error::Unavailable`]: it cannot be read or written right now.
    pub async fn open(path: &Path) -> Result<Self, Error> {
        SqliteJournal::open_as(path, false).await
    }

    async fn open_as(path: &Path, is_working_copy: bool) -> Result<Self, Error> {
        let mut options = SqliteConnectOptions::new()
            .filename(path)
            .create_if_missing(true)
            .locking_mode(SqliteLockingMode::Exclusive)
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Full)
            .pragma("journal_size_limit", WAL_BYTES_MAX.to_string())
            .foreign_keys(true)
            // A page of catalog rows fits, so a busy caller does not hold the connection for many turns.
            .row_buffer_size(1024)
            .busy_timeout(OPEN_WAIT);
        if is_working_copy {
            options = options.synchronous(SqliteSynchronous::Off).pragma("wal_autocheckpoint", "0");
        }
        let with_path = |e: sqlx::Error| open_error(path, e);
        let mut connection = SqliteConnection::connect_with(&options).await.map_err(with_path)?;
        // With locking_mode=EXCLUSIVE this lock is kept until the connection ends.
        sqlx::query("BEGIN EXCLUSIVE").execute(&mut connection).await.map_err(with_path)?;
        sqlx::query("COMMIT").execute(&mut connection).await.map_err(with_path)?;
        // The future of `run` is not Send.
        let mut migrated = sql::migrator(&MIGRATIONS).run_direct(None, &mut connection, false).await;
        if migrated.is_ok() {
            migrated = SqliteCatalogs::migrator().run_direct(None, &mut connection, false).await;
        }
        match migrated {
            Ok(()) => Ok(SqliteJournal {
                path: path.to_owned(),
                connection: Arc::new(Mutex::new(connection)),
                writes: Writes::default(),
                saver: None,
                epochs: Default::default(),
                incoming: Default::default(),
            }),
            Err(MigrateError::Execute(e) | MigrateError::ExecuteMigration(e, _)) => Err(with_path(e)),
            Err(other) => Err(Error::Unusable(format!("{}: {other}", path.display()))),
        }
    }

    async fn write(&self, write: Write) -> Result<u64, Error> {
        let result = self.writes.run(&self.connection, write).await?;
        self.save().await.map(|()| result)
    }

    /// Fails unless this is the link's current epoch.
    async fn check_epoch(&self, link: &LinkId, epoch: u64) -> Result<(), Error> {
        if self.epochs.lock().get(link) == Some(&epoch) {
            return Ok(());
        }
        let mut db = self.connection.lock().await;
        owned(&mut db, link, epoch).await.map(drop)
    }
}

/// Creates an empty journal for a replicator that stands by until it gets the site's. It has no file, so nothing in it is durable.
///
/// # Errors
/// [`Error::Unavailable`]: SQLite cannot allocate the database.
pub async fn placeholder() -> Result<SqliteJournal, Error> {
    SqliteJournal::open(Path::new(":memory:")).await
}

/// Adds the path to an error from opening and, if another process holds the file, what to do.
fn open_error(path: &Path, e: sqlx::Error) -> Error {
    if matches!(sql::sqlite_code(&e), Some(5 | 6)) {
        let what =
            "another process has locked the file; stop that process, or configure a separate journal for this one";
        return Error::Unusable(format!("{}: {what}", path.display()));
    }
    let lacks_inodes = std::path::absolute(path).is_ok_and(|path| path.parent().is_some_and(disk::lacks_inodes));
    let cause =
        if lacks_inodes { "; its file system has run out of inodes, so delete files or enlarge it" } else { "" };
    match Error::from(e) {
        Error::Unavailable(m) => Error::Unavailable(format!("{}: {m}{cause}", path.display())),
        Error::Full(m) => Error::Full(format!("{}: {m}{cause}", path.display())),
        Error::Unusable(m) => Error::Unusable(format!("{}: {m}{cause}", path.display())),
        other => other,
    }
}

fn state_name(state: RowState) -> &'static str {
    match state {
        RowState::Pending => "pending",
        RowState::Parked => "parked",
    }
}

/// Returns a link's database ID and epoch, or `None` if it was never claimed.
async fn find(db: &mut SqliteConnection, link: &LinkId) -> Result<Option<(i64, u64)>, Error> {
    let sql = "SELECT id, epoch FROM link WHERE rule = ? AND bucket = ? AND peer = ?";
    let found = sqlx::query(sql).bind(&link.rule).bind(&link.bucket).bind(&link.peer).fetch_optional(db).await?;
    found.map(|r| Ok((r.try_get("id")?, uint(&r, "epoch")?))).transpose()
}

/// Returns a link's database ID, or [`Error::Fenced`] unless `epoch` is its current epoch.
async fn owned(db: &mut SqliteConnection, link: &LinkId, epoch: u64) -> Result<i64, Error> {
    match find(db, link).await? {
        Some((id, current)) if current == epoch => Ok(id),
        found => Err(Error::Fenced { ours: epoch, current: found.map_or(0, |(_, current)| current) }),
    }
}

/// Deletes versions of a link from `link_row` or `version_map`.
async fn delete_from(
    db: &mut SqliteConnection,
    table: &str,
    link: i64,
    versions: &[(String, VersionId)],
) -> Result<(), Error> {
    for chunk in versions.chunks(ROWS_PER_STATEMENT) {
        let mut sql = QueryBuilder::<Sqlite>::new(format!("DELETE FROM {table} WHERE link = "));
        sql.push_bind(link).push(" AND (key, version_id) IN (");
        sql.push_values(chunk, |mut b, (key, id)| {
            b.push_bind(key.clone()).push_bind(id.to_string());
        });
        sql.push(")").build().execute(&mut *db).await?;
    }
    Ok(())
}

async fn upsert_rows(db: &mut SqliteConnection, link: i64, rows: &[Row]) -> Result<(), Error> {
    for chunk in rows.chunks(ROWS_PER_STATEMENT) {
        let mut sql = QueryBuilder::<Sqlite>::new(
            "INSERT INTO link_row (link, key, version_id, pending_since, bytes, attempts, next_attempt, last_error, state, floor, reason, traceparent) ",
        );
        sql.push_values(chunk, |mut b, row| {
            b.push_bind(link)
                .push_bind(row.key.clone())
                .push_bind(row.version_id.to_string())
                .push_bind(int(row.pending_since))
                .push_bind(int(row.bytes))
                .push_bind(i64::from(row.attempts))
                .push_bind(int(row.next_attempt))
                .push_bind(row.last_error.clone())
                .push_bind(state_name(row.state))
                .push_bind(blob(&row.floor))
                .push_bind(row.reason.word())
                .push_bind(row.traceparent.clone());
        });
        sql.push(
            " ON CONFLICT (link, key, version_id) DO UPDATE SET pending_since = excluded.pending_since,
             bytes = excluded.bytes, attempts = excluded.attempts, next_attempt = excluded.next_attempt,
             last_error = excluded.last_error, state = excluded.state, floor = excluded.floor, reason = excluded.reason,
             traceparent = excluded.traceparent",
        );
        sql.build().execute(&mut *db).await?;
    }
    Ok(())
}

async fn remap(
    db: &mut SqliteConnection,
    link: &LinkId,
    epoch: u64,
    upserts: &[Mapped],
    deletes: &[(String, VersionId)],
) -> Result<(), Error> {
    let mut tx = db.begin().await?;
    let id = owned(&mut tx, link, epoch).await?;
    delete_from(&mut tx, "version_map", id, deletes).await?;
    for chunk in upserts.chunks(ROWS_PER_STATEMENT) {
        let mut sql =
            QueryBuilder::<Sqlite>::new("INSERT INTO version_map (link, key, version_id, remote_id, born, state) ");
        sql.push_values(chunk, |mut b, row| {
            b.push_bind(id)
                .push_bind(row.key.clone())
                .push_bind(row.version_id.to_string())
                .push_bind(row.remote_id.clone())
                .push_bind(int(row.born))
                .push_bind(row.state.to_be_bytes().to_vec());
        });
        sql.push(
            " ON CONFLICT (link, key, version_id) DO UPDATE SET remote_id = excluded.remote_id,
             born = excluded.born, state = excluded.state",
        );
        sql.build().execute(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok(())
}

crate::statements::define!(
    sqlx::SqliteConnection,
    Error,
    super::owned,
    std::convert::identity,
    |id| id.to_string(),
    "state DESC, next_attempt"
);

#[isthmus_macros::delegate(statements::METHOD(&mut *self.connection.lock().await, ARGS).await)]
#[async_trait]
#[isthmus_macros::outline]
impl Journal for SqliteJournal {
    async fn claim(&self, link: &LinkId, holder: &str, request: ClaimRequest) -> Result<Claim, Error> {
        self.epochs.lock().remove(link);
        let epoch =
            self.write(Write::Claim { link: link.clone(), holder: holder.into(), at_least: request.at_least }).await?;
        self.epochs.lock().entry(link.clone()).and_modify(|known| *known = epoch.max(*known)).or_insert(epoch);
        Ok(Claim::Owned { epoch })
    }

    async fn renew(&self, _: &str, _: u64, held: &[(LinkId, u64)], _: Duration) -> Result<Renewed, Error> {
        let mut kept = Vec::new();
        for (link, epoch) in held {
            if self.check_epoch(link, *epoch).await.is_ok() {
                kept.push(link.clone());
            }
        }
        Ok(Renewed { kept, holders: 1 })
    }

    async fn free(&self, link: &LinkId, epoch: u64) -> Result<(), Error> {
        self.check_epoch(link, epoch).await?;
        self.epochs.lock().remove(link);
        Ok(())
    }

    async fn load(&self, link: &LinkId, limit: usize) -> Result<(Option<Checkpoint>, Vec<Row>), Error>;

    async fn parked(&self, link: &LinkId) -> Result<u64, Error> {
        let mut db = self.connection.lock().await;
        let Some((id, _)) = find(&mut db, link).await? else { return Ok(0) };
        let count = sqlx::query_scalar("SELECT count(*) FROM link_row WHERE link = ? AND state = 'parked'");
        sql::uint(count.bind(id).fetch_one(&mut *db).await?, "count")
    }

    async fn record(&self, link: &LinkId, epoch: u64, record: &Record) -> Result<(), Error> {
        match self.write(Write::Record { link: link.clone(), epoch, record: Box::new(record.clone()) }).await {
            // The next owner of the journal claims every link.
            Err(_) if self.ended().is_cancelled() => Err(Error::Fenced { ours: epoch, current: epoch + 1 }),
            result => result.map(drop),
        }
    }

    async fn release(&self, link: &LinkId, epoch: u64) -> Result<(), Error> {
        statements::release(&mut *self.connection.lock().await, link, epoch).await?;
        self.save().await
    }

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
        remap(&mut *self.connection.lock().await, link, epoch, upserts, deletes).await?;
        self.save().await
    }

    async fn uploads(&self, link: &LinkId) -> Result<Vec<Upload>, Error>;

    async fn set_upload(
        &self,
        link: &LinkId,
        epoch: u64,
        version: (&str, VersionId),
        upload_id: Option<&str>,
    ) -> Result<(), Error> {
        statements::set_upload(&mut *self.connection.lock().await, link, epoch, version, upload_id).await?;
        self.save().await
    }

    async fn see_epoch(&self, incoming: &str, epoch: u64) -> Result<u64, Error> {
        if epoch > EPOCH_MAX {
            return Err(Error::EpochTooHigh { epoch });
        }
        let known = || self.incoming.lock();
        if let Some(highest) = known().get(incoming).copied().filter(|highest| *highest >= epoch) {
            return Ok(highest);
        }
        let highest = self.write(Write::Epoch { incoming: incoming.into(), epoch }).await?;
        if highest > 0 {
            known().entry(incoming.into()).and_modify(|known| *known = highest.max(*known)).or_insert(highest);
        }
        Ok(highest)
    }

    async fn add_conflict(&self, conflict: &Conflict) -> Result<(), Error> {
        statements::add_conflict(&mut *self.connection.lock().await, conflict).await?;
        self.save().await
    }

    async fn conflicts(&self, limit: usize) -> Result<Vec<Conflict>, Error>;

    async fn accepted_spec(&self, document: &str) -> Result<Option<(u64, String)>, Error>;

    async fn accepted_specs(&self) -> Result<Vec<(String, u64, String)>, Error>;

    async fn forget_spec(&self, document: &str) -> Result<(), Error> {
        statements::forget_spec(&mut *self.connection.lock().await, document).await?;
        self.save().await
    }

    async fn accept_spec(&self, document: &str, generation: u64, spec: &str) -> Result<(), Error> {
        self.write(Write::Spec { document: document.into(), generation, spec: spec.into() }).await.map(drop)
    }

    async fn verb_states(&self) -> Result<Vec<(String, String)>, Error>;

    async fn set_verb_state(&self, subject: &str, state: Option<&str>) -> Result<(), Error> {
        self.write(Write::State { subject: subject.into(), state: state.map(String::from) }).await.map(drop)
    }

    fn catalogs(&self) -> Arc<dyn Catalogs> {
        Arc::new(SqliteCatalogs(self.connection.clone(), self.saver.clone()))
    }

    async fn extent(&self) -> Result<JournalReport, Error> {
        let mut db = self.connection.lock().await;
        let found = sqlx::query_as(sql::COUNT).fetch_all(&mut *db).await?;
        let free_bytes = disk::space(&self.path).ok().map(|(free, _)| free);
        Ok(JournalReport { rows: sql::counted(found)?, free_bytes })
    }
}

#[cfg(test)]
mod tests;
