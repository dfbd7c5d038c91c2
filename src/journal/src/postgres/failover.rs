//! Notices that the database may have lost commits, as when an asynchronous standby is promoted or a backup is restored.
//!
//! The journal records which server it runs on. Each new connection compares that record with its own server before it is
//! used, so no process can read the older state without also finding the notes that warn of it.
use crate::catalog::{RESTARTED_NOTE, REWOUND_NOTE};
use crate::sql;
use sqlx::migrate::Migrator;
use sqlx::{Connection, PgConnection};
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};

/// The amount added to each catalog's revision after a server change. It exceeds the number of commits that can have
/// been lost, so that their revisions are never reused.
const REVISION_GAP: i64 = 1 << 32;
const EPOCH_GAP: i64 = 1 << 10;
/// Replicators commit every few seconds, so a server whose last commit is older than this may come from a backup.
const FAILOVER_MAX: Duration = Duration::from_mins(2);

/// A running PostgreSQL server.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Server {
    /// When the server's process started.
    started: String,
    /// The server's timeline, which a promotion changes, and the ID of the journal's table, which loading a dump changes.
    history: String,
    /// Whether commits wait for a standby.
    is_synchronous: bool,
}

/// What may have happened to the commits of the previous server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Succession {
    /// The server is the same.
    None,
    /// The server has restarted, or a synchronous standby has replaced it. A restored disk snapshot looks the same.
    Restarted,
    /// Nothing suggests that the new server has all commits.
    Rewound,
}

/// Classifies the change from the `previous` server to the `current` one. `last_commit_age` is the age of the last
/// commit that `current` has taken over, if it knows that.
fn succession(previous: &Server, current: &Server, last_commit_age: Option<Duration>) -> Succession {
    if previous.history == current.history {
        return if previous.started == current.started { Succession::None } else { Succession::Restarted };
    }

    let was_current_standby = previous.is_synchronous && last_commit_age.is_some_and(|age| age <= FAILOVER_MAX);
    if was_current_standby { Succession::Restarted } else { Succession::Rewound }
}

/// Returns the migrations of the server's record. They have their own history, which earlier releases do not read.
pub(super) fn migrator() -> Migrator {
    let mut migrator = sql::migrator(&[("0001_server", include_str!("../../migrations/server/0001_server.sql"))]);
    migrator.dangerous_set_table_name("server_migration");
    migrator
}

/// Records the connection's server, and prepares the journal for lost commits if that server is a new one.
///
/// # Errors
/// A statement failed, for example because the server is a standby. The connection must not be used then.
pub(super) async fn check(db: &mut PgConnection) -> sqlx::Result<()> {
    let current = describe(db).await?;
    if recorded(db).await?.as_ref() == Some(&current) {
        return Ok(());
    }
    let last_commit_age = last_commit_age(db).await;

    // The lock lets only the first of several connections act on the change.
    let mut tx = db.begin().await?;
    sqlx::raw_sql("SELECT 1 FROM journal_server FOR UPDATE").execute(&mut *tx).await?;
    let previous = recorded(&mut tx).await?;
    let succession = previous.map_or(Succession::None, |previous| succession(&previous, &current, last_commit_age));
    match succession {
        Succession::None => {}
        Succession::Restarted => invalidate_cached_state(&mut tx, &[RESTARTED_NOTE]).await?,
        Succession::Rewound => invalidate_cached_state(&mut tx, &[RESTARTED_NOTE, REWOUND_NOTE]).await?,
    }
    let update = sqlx::query("UPDATE journal_server SET started = $1, history = $2, is_synchronous = $3");
    update.bind(&current.started).bind(&current.history).bind(current.is_synchronous).execute(&mut *tx).await?;
    tx.commit().await?;

    if succession == Succession::Rewound {
        tracing::warn!(
            "The journal's database was replaced by a copy that may lack its last commits. Links repeat their last work, \
             and external buckets are scanned again. To prevent this in a failover, use a synchronous standby."
        );
    }
    Ok(())
}

/// Whether the server has standbys, none of which a commit waits for.
pub(super) async fn has_only_asynchronous_standbys(db: &mut PgConnection) -> bool {
    let sql = "SELECT current_setting('synchronous_standby_names') = '' AND EXISTS (SELECT FROM pg_stat_replication)";
    sqlx::query_scalar(sql).fetch_one(db).await.unwrap_or(false)
}

/// Raises all link epochs and catalog revisions, so that running replicators cannot rely on what they remember. Also
/// writes the current time into these `notes` of the catalogs.
async fn invalidate_cached_state(db: &mut PgConnection, notes: &[&str]) -> sqlx::Result<()> {
    // A link that continued from its position in memory would never repeat the retries whose rows were lost.
    let fence = sqlx::query("UPDATE link_owner SET epoch = epoch + $1 WHERE epoch <= $2");
    fence.bind(EPOCH_GAP).bind(i64::MAX - EPOCH_GAP).execute(&mut *db).await?;

    // A compare-and-swap must not take a new row for a lost one that had the same revision.
    sqlx::query("UPDATE catalog SET revision = revision + $1").bind(REVISION_GAP).execute(&mut *db).await?;

    let now_millis = SystemClock.now_millis().to_string();
    for note in notes {
        let sql = "INSERT INTO catalog_note (catalog, name, value) SELECT id, $1, $2 FROM catalog
            WHERE bucket NOT LIKE '*%' ON CONFLICT (catalog, name) DO UPDATE SET value = excluded.value";
        sqlx::query(sql).bind(note).bind(&now_millis).execute(&mut *db).await?;
    }
    Ok(())
}

async fn recorded(db: &mut PgConnection) -> sqlx::Result<Option<Server>> {
    let sql = "SELECT started, history, is_synchronous FROM journal_server WHERE started IS NOT NULL";
    let row: Option<(String, String, bool)> = sqlx::query_as(sql).fetch_optional(db).await?;
    Ok(row.map(|(started, history, is_synchronous)| Server { started, history, is_synchronous }))
}

async fn describe(db: &mut PgConnection) -> sqlx::Result<Server> {
    let sql = "SELECT extract(epoch FROM pg_postmaster_start_time())::text, 'journal_server'::regclass::oid::text,
        current_setting('synchronous_standby_names') <> ''";
    let (started, table, is_synchronous): (String, String, bool) = sqlx::query_as(sql).fetch_one(&mut *db).await?;

    // Services whose servers share one storage, such as Aurora, refuse this function. So does a standby.
    let sql = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
    let timeline: String = match sqlx::query_scalar(sql).fetch_one(db).await {
        Err(sqlx::Error::Database(refusal)) if refusal.code().as_deref() != Some(NOT_PRIMARY) => String::new(),
        timeline => timeline?,
    };
    Ok(Server { started, history: format!("{timeline}/{table}"), is_synchronous })
}

/// The SQLSTATE with which a standby refuses the functions of a primary.
const NOT_PRIMARY: &str = "55000";

async fn last_commit_age(db: &mut PgConnection) -> Option<Duration> {
    let sql = "SELECT extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp())::bigint";
    let seconds: Option<i64> = sqlx::query_scalar(sql).fetch_one(db).await.ok()?;
    seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_or_a_current_synchronous_standby_is_trusted() {
        let server = |started: &str, history: &str, is_synchronous| Server {
            started: started.into(),
            history: history.into(),
            is_synchronous,
        };
        let (recent, old) = (Some(Duration::from_secs(20)), Some(Duration::from_hours(1)));
        let (alone, synchronous) = (server("1", "a", false), server("1", "a", true));
        let promoted = server("2", "b", true);

        assert_eq!(succession(&alone, &synchronous, None), Succession::None);
        assert_eq!(succession(&alone, &server("2", "a", false), old), Succession::Restarted);
        assert_eq!(succession(&synchronous, &promoted, recent), Succession::Restarted);
        assert_eq!(succession(&alone, &promoted, recent), Succession::Rewound);
        assert_eq!(succession(&synchronous, &promoted, old), Succession::Rewound);
        assert_eq!(succession(&synchronous, &server("1", "b", true), None), Succession::Rewound);
    }

    /// A database that has applied a migration refuses one with another checksum, even if only a comment has changed.
    #[test]
    fn the_migration_of_the_server_record_has_its_golden_checksum() {
        let golden = "4edda9f6067c7fd65f7ab945fc1384710d95f210727bbe4e359e121b90ab6e201f43fa9b8f3f6ed9d88a423eb92beecb";
        let migrator = migrator();
        let first = migrator.iter().next().unwrap();
        assert_eq!((first.version, hex::encode(&first.checksum).as_str()), (1, golden));
    }
}
