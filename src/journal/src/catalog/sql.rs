//! The catalogs in SQLite and PostgreSQL. Both run the same statements. A macro generates the two implementations,
//! because code that is generic over sqlx's databases needs a bound for every type that it binds.
use super::{CatalogInfo, Catalogs, Change, Counters, Error, RowMap, Scope, StoredRow, apply};
use crate::pool_queue::Queue;
use crate::saver::Saver;
use crate::sql::{int, uint};
use async_trait::async_trait;
use sqlx::migrate::Migrator;
use sqlx::pool::PoolConnection;
use sqlx::{Connection, PgConnection, PgPool, Postgres, QueryBuilder, Sqlite, SqliteConnection};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::sync::{Mutex, MutexGuard};

/// Keeps a statement far below the databases' limits on parameters.
const ROWS_PER_STATEMENT: usize = 512;

/// The catalogs of a SQLite journal.
pub struct SqliteCatalogs(pub Arc<Mutex<SqliteConnection>>, pub(crate) Option<Saver>);
/// The catalogs of a PostgreSQL journal.
pub struct PostgresCatalogs(pub PgPool, pub(crate) Queue);

impl SqliteCatalogs {
    const IS_SHARED: bool = false;
    const SCHEMA: &str = include_str!("../../migrations/catalog/sqlite/0001_catalog.sql");
    /// The text around the condition of a join that looks each value up in the primary key.
    const LOOKUP: [&str; 2] = ["CROSS JOIN catalog_row", ""];

    async fn connection(&self) -> Result<MutexGuard<'_, SqliteConnection>, Error> {
        Ok(self.0.lock().await)
    }

    /// Releases the connection, and returns once its writes are durable.
    async fn finish(&self, db: MutexGuard<'_, SqliteConnection>) -> Result<(), Error> {
        drop(db);
        let Some(saver) = &self.1 else { return Ok(()) };
        saver.save().await
    }
}

impl PostgresCatalogs {
    const IS_SHARED: bool = true;
    const SCHEMA: &str = include_str!("../../migrations/catalog/postgres/0001_catalog.sql");
    /// `OFFSET 0` forces index lookups. Without it, the planner reads the whole of a catalog that has no statistics yet.
    const LOOKUP: [&str; 2] = ["CROSS JOIN LATERAL (SELECT * FROM catalog_row", " OFFSET 0) AS found"];

    async fn connection(&self) -> Result<PoolConnection<Postgres>, Error> {
        let _turn = self.1.turn().await?;
        Ok(self.0.acquire().await?)
    }

    async fn finish(&self, _db: PoolConnection<Postgres>) -> Result<(), Error> {
        Ok(())
    }
}

fn row_of((key, id, sequence, revision, data): (Vec<u8>, Vec<u8>, i64, i64, Vec<u8>)) -> Result<StoredRow, Error> {
    let invalid = |column: &str| Error::Unusable(format!("invalid value in column catalog_row.{column}"));
    let key = String::from_utf8(key).map_err(|_| invalid("key"))?;
    let id = VersionId::from_bytes(id.try_into().map_err(|_| invalid("version_id"))?);
    Ok(StoredRow { key, id, sequence: uint(sequence, "sequence")?, revision: uint(revision, "revision")?, data })
}

fn info_of((id, store, bucket, created): (i64, String, String, i64)) -> Result<CatalogInfo, Error> {
    Ok(CatalogInfo { id, store, bucket, created_millis: uint(created, "created_millis")? })
}

fn counters_of((head, revision): (i64, i64)) -> Result<Counters, Error> {
    Ok(Counters { head: uint(head, "head")?, revision: uint(revision, "revision")? })
}

/// `$now` is the database's expression for the current time in Unix milliseconds.
macro_rules! implement_catalogs {
    ($catalogs:ty, $database:ty, $connection:ty, $now:literal) => {
        impl $catalogs {
            /// Returns the migrations of the catalog's tables. They have their own history table, because an earlier
            /// release refuses a journal whose history has an unknown entry.
            pub fn migrator() -> Migrator {
                let mut migrator = crate::sql::migrator(&[("0001_catalog", Self::SCHEMA)]);
                migrator.dangerous_set_table_name("catalog_migration");
                migrator
            }

            async fn select(db: &mut $connection, catalog: i64, scopes: &[Scope]) -> Result<RowMap, Error> {
                let mut rows = RowMap::new();
                for chunk in scopes.chunks(ROWS_PER_STATEMENT) {
                    let mut sql =
                        QueryBuilder::<$database>::new("SELECT key, version_id, sequence, revision, data FROM (");
                    sql.push_values(chunk, |mut values, scope| {
                        let ((key, first), (_, last)) = scope.range().into_inner();
                        values.push_bind(key.into_bytes());
                        values.push_bind(first.as_bytes().to_vec()).push_bind(last.as_bytes().to_vec());
                    });
                    sql.push(") AS wanted ").push(Self::LOOKUP[0]).push(" WHERE catalog = ").push_bind(catalog);
                    sql.push(" AND key = column1 AND version_id BETWEEN column2 AND column3").push(Self::LOOKUP[1]);
                    for found in sql.build_query_as().fetch_all(&mut *db).await? {
                        let row = row_of(found)?;
                        rows.insert((row.key.clone(), row.id), row);
                    }
                }
                Ok(rows)
            }

            async fn upsert(db: &mut $connection, catalog: i64, rows: &[StoredRow]) -> Result<(), Error> {
                for chunk in rows.chunks(ROWS_PER_STATEMENT) {
                    let insert = "INSERT INTO catalog_row (catalog, key, version_id, sequence, revision, data) ";
                    let mut sql = QueryBuilder::<$database>::new(insert);
                    sql.push_values(chunk, |mut values, row| {
                        values.push_bind(catalog).push_bind(row.key.as_bytes()).push_bind(&row.id.as_bytes()[..]);
                        values.push_bind(int(row.sequence)).push_bind(int(row.revision)).push_bind(&row.data[..]);
                    });
                    sql.push(" ON CONFLICT (catalog, key, version_id) DO UPDATE SET sequence = excluded.sequence,");
                    sql.push(" revision = excluded.revision, data = excluded.data");
                    sql.build().execute(&mut *db).await?;
                }
                Ok(())
            }

            /// Runs a statement whose only parameter is a catalog's ID, and returns the number of rows affected.
            async fn execute(&self, sql: &'static str, catalog: i64) -> Result<u64, Error> {
                let mut db = self.connection().await?;
                let rows = sqlx::query(sql).bind(catalog).execute(&mut *db).await?.rows_affected();
                self.finish(db).await.map(|()| rows)
            }
        }

        #[async_trait]
        #[isthmus_macros::outline]
        impl Catalogs for $catalogs {
            fn is_shared(&self) -> bool {
                Self::IS_SHARED
            }

            async fn create(&self, new: &CatalogInfo) -> Result<CatalogInfo, Error> {
                let mut db = self.connection().await?;
                let sql = "INSERT INTO catalog (id, store, bucket, created_millis) VALUES ($1, $2, $3, $4)
                    ON CONFLICT DO NOTHING";
                let insert = sqlx::query(sql).bind(new.id).bind(&new.store).bind(&new.bucket);
                insert.bind(int(new.created_millis)).execute(&mut *db).await?;
                let sql = "SELECT id, store, bucket, created_millis FROM catalog WHERE store = $1 AND bucket = $2";
                let found = sqlx::query_as(sql).bind(&new.store).bind(&new.bucket).fetch_one(&mut *db).await?;
                self.finish(db).await.and_then(|()| info_of(found))
            }

            async fn list(&self) -> Result<Vec<CatalogInfo>, Error> {
                let mut db = self.connection().await?;
                let sql = "SELECT id, store, bucket, created_millis FROM catalog WHERE store IS NOT NULL";
                sqlx::query_as(sql).fetch_all(&mut *db).await?.into_iter().map(info_of).collect()
            }

            async fn remove(&self, catalogs: &[i64]) -> Result<(), Error> {
                for catalog in catalogs {
                    self.execute("UPDATE catalog SET store = NULL WHERE id = $1", *catalog).await?;
                }
                let mut db = self.connection().await?;
                let sql = "SELECT id FROM catalog WHERE store IS NULL";
                let removed: Vec<i64> = sqlx::query_scalar(sql).fetch_all(&mut *db).await?;
                drop(db);
                for catalog in removed {
                    // Short transactions let links use the journal in between.
                    let sql = "DELETE FROM catalog_row WHERE catalog = $1 AND key <= (SELECT key FROM
                        (SELECT key FROM catalog_row WHERE catalog = $1 ORDER BY key LIMIT 5000) AS batch
                        ORDER BY key DESC LIMIT 1)";
                    while self.execute(sql, catalog).await? > 0 {}
                    self.execute("DELETE FROM catalog WHERE id = $1", catalog).await?;
                }
                Ok(())
            }

            async fn counters(&self, catalog: i64) -> Result<Option<Counters>, Error> {
                let mut db = self.connection().await?;
                let sql = "SELECT head, revision FROM catalog WHERE id = $1 AND store IS NOT NULL";
                sqlx::query_as(sql).bind(catalog).fetch_optional(&mut *db).await?.map(counters_of).transpose()
            }

            async fn rows(&self, catalog: i64, scopes: &[Scope]) -> Result<RowMap, Error> {
                let mut db = self.connection().await?;
                Self::select(&mut db, catalog, scopes).await
            }

            async fn rows_from(&self, catalog: i64, from: &str, limit: usize) -> Result<Vec<StoredRow>, Error> {
                let mut db = self.connection().await?;
                let sql = "SELECT key, version_id, sequence, revision, data FROM catalog_row
                    WHERE catalog = $1 AND key >= $2 ORDER BY key, version_id LIMIT $3";
                let query = sqlx::query_as(sql).bind(catalog).bind(from.as_bytes()).bind(int(limit as u64));
                query.fetch_all(&mut *db).await?.into_iter().map(row_of).collect()
            }

            async fn feed(&self, catalog: i64, after: u64, limit: usize) -> Result<Vec<StoredRow>, Error> {
                let mut db = self.connection().await?;
                let sql = "SELECT key, version_id, sequence, revision, data FROM catalog_row
                    WHERE catalog = $1 AND sequence > $2 AND sequence > 0 ORDER BY sequence LIMIT $3";
                let query = sqlx::query_as(sql).bind(catalog).bind(int(after)).bind(int(limit as u64));
                query.fetch_all(&mut *db).await?.into_iter().map(row_of).collect()
            }

            async fn commit(
                &self,
                catalog: i64,
                holder: &str,
                changes: Vec<Change>,
            ) -> Result<Vec<Option<Counters>>, Error> {
                let mut db = self.connection().await?;
                let mut tx = db.begin().await?;
                // The row lock lasts until the commit, so feed positions become visible in order.
                let sql = "UPDATE catalog SET head = head WHERE id = $1 AND store IS NOT NULL RETURNING head, revision";
                let Some(found) = sqlx::query_as(sql).bind(catalog).fetch_all(&mut *tx).await?.pop() else {
                    return Ok(vec![None; changes.len()]);
                };
                let mut counters = counters_of(found)?;
                let revision = counters.revision;
                let sql = concat!(
                    "SELECT key FROM catalog_lease WHERE catalog = $1 AND holder <> $2 AND until_millis > ",
                    $now
                );
                let leased: Vec<Vec<u8>> =
                    sqlx::query_scalar(sql).bind(catalog).bind(holder).fetch_all(&mut *tx).await?;
                let scopes: Vec<Scope> = changes.iter().map(|change| change.scope.clone()).collect();
                let mut rows = Self::select(&mut tx, catalog, &scopes).await?;
                let mut removed: Vec<_> = rows.keys().cloned().collect();
                let results = apply(&mut rows, &mut counters, &leased.into_iter().collect(), changes);
                removed.retain(|name| !rows.contains_key(name));
                for (key, id) in removed {
                    let sql = "DELETE FROM catalog_row WHERE catalog = $1 AND key = $2 AND version_id = $3";
                    let delete = sqlx::query(sql).bind(catalog).bind(key.into_bytes()).bind(id.as_bytes().to_vec());
                    delete.execute(&mut *tx).await?;
                }
                let written: Vec<_> = rows.into_values().filter(|row| row.revision > revision).collect();
                Self::upsert(&mut tx, catalog, &written).await?;
                let update = sqlx::query("UPDATE catalog SET head = $1, revision = $2 WHERE id = $3");
                update.bind(int(counters.head)).bind(int(counters.revision)).bind(catalog).execute(&mut *tx).await?;
                tx.commit().await?;
                self.finish(db).await.map(|()| results)
            }

            async fn notes(&self, catalog: i64) -> Result<BTreeMap<String, String>, Error> {
                let mut db = self.connection().await?;
                let query = sqlx::query_as("SELECT name, value FROM catalog_note WHERE catalog = $1").bind(catalog);
                let notes: Vec<(String, String)> = query.fetch_all(&mut *db).await?;
                Ok(notes.into_iter().collect())
            }

            async fn set_note(&self, catalog: i64, name: &str, value: Option<&str>) -> Result<(), Error> {
                let mut db = self.connection().await?;
                let upsert = "INSERT INTO catalog_note (catalog, name, value) SELECT id, $2, $3 FROM catalog
                    WHERE id = $1 ON CONFLICT (catalog, name) DO UPDATE SET value = excluded.value";
                let delete = "DELETE FROM catalog_note WHERE catalog = $1 AND name = $2";
                let query = match value {
                    Some(value) => sqlx::query(upsert).bind(catalog).bind(name).bind(value),
                    None => sqlx::query(delete).bind(catalog).bind(name),
                };
                query.execute(&mut *db).await?;
                self.finish(db).await
            }

            async fn lease(&self, catalog: i64, key: &str, holder: &str, ttl: Duration) -> Result<bool, Error> {
                let mut db = self.connection().await?;
                let sql = concat!(
                    "INSERT INTO catalog_lease (catalog, key, holder, until_millis) SELECT id, $2, $3, $4 + ",
                    $now,
                    " FROM catalog WHERE id = $1 ON CONFLICT (catalog, key)
                    DO UPDATE SET holder = excluded.holder, until_millis = excluded.until_millis
                    WHERE catalog_lease.holder = excluded.holder OR catalog_lease.until_millis <= ",
                    $now
                );
                let query = sqlx::query(sql).bind(catalog).bind(key.as_bytes()).bind(holder);
                Ok(query.bind(int(ttl.as_millis() as u64)).execute(&mut *db).await?.rows_affected() > 0)
            }

            async fn end_lease(&self, catalog: i64, key: &str, holder: &str) -> Result<(), Error> {
                let mut db = self.connection().await?;
                let sql = "DELETE FROM catalog_lease WHERE catalog = $1 AND key = $2 AND holder = $3";
                sqlx::query(sql).bind(catalog).bind(key.as_bytes()).bind(holder).execute(&mut *db).await?;
                Ok(())
            }
        }
    };
}

implement_catalogs!(SqliteCatalogs, Sqlite, SqliteConnection, "unixepoch() * 1000");
implement_catalogs!(PostgresCatalogs, Postgres, PgConnection, "(extract(epoch FROM clock_timestamp()) * 1000)::bigint");
