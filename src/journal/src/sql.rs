//! Helpers shared by the SQLite and PostgreSQL journals: sqlx migrations, error mapping and integer conversion.
use super::Error;
use sqlx::SqlSafeStr as _;
use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::postgres::PgDatabaseError;
use std::collections::BTreeMap;

/// Builds a journal's migrator from pairs of file name (without `.sql`, such as `0003_reach`) and SQL text. The
/// database stores a hash of each applied migration and rejects a changed one, so never edit a released file.
pub fn migrator(files: &[(&'static str, &'static str)]) -> Migrator {
    let migration = |(name, text): &(&'static str, &'static str)| {
        let (number, title) = name.split_once('_').expect("a migration name starts with a number and an underscore");
        let number = number.parse().expect("digits");
        Migration::new(number, title.replace('_', " ").into(), MigrationType::Simple, text.into_sql_str(), false)
    };
    Migrator::with_migrations(files.iter().map(migration).collect())
}

/// The database's error code: SQLSTATE of PostgreSQL, extended result code of SQLite.
pub fn code(e: &sqlx::Error) -> Option<String> {
    Some(e.as_database_error()?.code()?.into_owned())
}

/// SQLite's primary result code: the low byte of the extended one.
pub fn sqlite_code(e: &sqlx::Error) -> Option<i32> {
    if is_postgres(e) { None } else { code(e)?.parse().ok().map(|c: i32| c & 0xff) }
}

fn is_postgres(e: &sqlx::Error) -> bool {
    e.as_database_error().is_some_and(|d| d.try_downcast_ref::<PgDatabaseError>().is_some())
}

/// Classifies a database error. Most are temporary, such as a full disk or a server that starts, stops or fails over.
/// Retrying does not help with a file that is corrupt or not a database (SQLITE_CORRUPT, SQLITE_NOTADB), with schema,
/// permission or type errors (SQLSTATE classes 42 and 22), or with values that cannot be decoded.
impl From<sqlx::Error> for Error {
    fn from(e: sqlx::Error) -> Self {
        let is_lasting = match &e {
            sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_) | sqlx::Error::ColumnNotFound(_) => true,
            e if is_postgres(e) => code(e).is_some_and(|c| c.starts_with("42") || c.starts_with("22")),
            e => matches!(sqlite_code(e), Some(11 | 26)),
        };
        // SQLITE_FULL, and PostgreSQL's disk_full.
        let is_full = sqlite_code(&e) == Some(13) || code(&e).as_deref() == Some("53100");
        if is_lasting { Error::Unusable(e.to_string()) } else { Error::unavailable(e.to_string(), is_full) }
    }
}

/// A query that returns the name and row count of each table whose size grows with use.
pub const COUNT: &str = "SELECT 'checkpoint' AS kept, count(*) AS n FROM checkpoint
    UNION ALL SELECT 'link_row', count(*) FROM link_row
    UNION ALL SELECT 'version_map', count(*) FROM version_map
    UNION ALL SELECT 'upload', count(*) FROM upload
    UNION ALL SELECT 'inbound_epoch', count(*) FROM inbound_epoch
    UNION ALL SELECT 'conflict', count(*) FROM conflict
    UNION ALL SELECT 'accepted_spec', count(*) FROM accepted_spec
    UNION ALL SELECT 'verb_state', count(*) FROM verb_state";

/// Converts the result of [`COUNT`] into a map from table name to row count.
pub fn counted(rows: Vec<(String, i64)>) -> Result<BTreeMap<String, u64>, Error> {
    rows.into_iter().map(|(table, n)| Ok((table, uint(n, "n")?))).collect()
}

/// Converts to SQL's signed integers; a value that does not fit (a time in the year 292,278,994) becomes the maximum.
pub fn int(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Converts a signed SQL integer from `column` back to `u64`. A negative value is an error, because none is ever written.
pub fn uint(value: i64, column: &str) -> Result<u64, Error> {
    u64::try_from(value).map_err(|_| Error::Unusable(format!("column {column} is negative")))
}

#[cfg(test)]
mod tests {
    use crate::{postgres, sqlite};
    use std::path::Path;

    #[test]
    fn every_migration_file_is_run() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("migrations");
        for (directory, listed) in [("sqlite", &sqlite::MIGRATIONS[..]), ("postgres", &postgres::MIGRATIONS[..])] {
            let files = std::fs::read_dir(root.join(directory)).unwrap();
            let mut found: Vec<String> =
                files.map(|f| f.unwrap().file_name().to_string_lossy().trim_end_matches(".sql").into()).collect();
            found.sort();
            assert_eq!(found, listed.iter().map(|(name, _)| name.to_string()).collect::<Vec<_>>());
            assert_eq!(super::migrator(listed).iter().count(), found.len());
        }
    }
}
