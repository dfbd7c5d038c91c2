//! The statements that the SQLite and PostgreSQL journals have in common. A macro generates them for each database, as in
//! `catalog/sql.rs`.

/// Defines the module `statements`. `$owned` checks a link's epoch and returns its number. `$text` encodes text that may
/// contain NUL, and `$version` a version ID. `$parked_last` orders the rows of a link.
macro_rules! define {
    ($db:ty, $error:ty, $owned:path, $text:path, $version:expr, $parked_last:literal) => {
        mod statements {
            use isthmus_link::{Checkpoint, Row};
            use sqlx::{Connection as _, QueryBuilder, query, query_as, query_scalar};
            use storage_model::version::VersionId;
            use $crate::columns::{blob, checkpoint_of, conflict_of, link_of, mapped_of, row_of, upload_of};
            use $crate::sql::{int, uint};
            use $crate::{CONFLICTS_MAX, Conflict, Error, LinkId, Mapped, Upload, delete_hold, reach};

            type Outcome<T> = Result<T, $error>;

            fn decode<R, T>(rows: Vec<R>, one: impl Fn(&R) -> Result<T, Error>) -> Outcome<Vec<T>> {
                let all = rows.iter().map(one).collect::<Result<Vec<T>, Error>>()?;
                Ok(all)
            }

            async fn number(db: &mut $db, link: &LinkId) -> Outcome<Option<i64>> {
                let select = query_scalar("SELECT id FROM link WHERE rule = $1 AND bucket = $2 AND peer = $3");
                Ok(select.bind(&link.rule).bind(&link.bucket).bind(&link.peer).fetch_optional(db).await?)
            }

            pub(super) async fn load(
                db: &mut $db,
                link: &LinkId,
                limit: usize,
            ) -> Outcome<(Option<Checkpoint>, Vec<Row>)> {
                let Some(id) = number(db, link).await? else { return Ok((None, Vec::new())) };
                let saved = query("SELECT * FROM checkpoint WHERE link = $1").bind(id).fetch_all(&mut *db).await?;
                let sql = concat!("SELECT * FROM link_row WHERE link = $1 ORDER BY ", $parked_last, " LIMIT $2");
                let rows = query(sql).bind(id).bind(int(limit as u64)).fetch_all(db).await?;
                Ok((decode(saved, checkpoint_of)?.pop(), decode(rows, row_of)?))
            }

            pub(super) async fn put_checkpoint(db: &mut $db, link: i64, checkpoint: &Checkpoint) -> Outcome<()> {
                let sql = "INSERT INTO checkpoint (link, cursor, floor, committed_through, reach, brake)
                    VALUES ($1, $2, $3, $4, $5, $6)
                    ON CONFLICT (link) DO UPDATE SET cursor = excluded.cursor, floor = excluded.floor,
                    committed_through = excluded.committed_through, reach = excluded.reach, brake = excluded.brake";
                let put = query(sql).bind(link).bind(blob(&checkpoint.cursor)).bind(blob(&checkpoint.floor));
                let put =
                    put.bind(int(checkpoint.committed_through)).bind(checkpoint.reach.as_ref().map(reach::to_text));
                put.bind(checkpoint.delete_hold.as_ref().map(delete_hold::to_text)).execute(db).await?;
                Ok(())
            }

            /// Deletes a link's checkpoint, retry rows and external target state, and keeps its owner and epoch.
            pub(super) async fn release(db: &mut $db, link: &LinkId, epoch: u64) -> Outcome<()> {
                let mut tx = db.begin().await?;
                let id = $owned(&mut tx, link, epoch).await?;
                for table in ["checkpoint", "link_row", "version_map", "upload"] {
                    let mut sql = QueryBuilder::new(format!("DELETE FROM {table} WHERE link = "));
                    sql.push_bind(id).build().execute(&mut *tx).await?;
                }
                Ok(tx.commit().await?)
            }

            pub(super) async fn links(db: &mut $db, rule: Option<&str>) -> Outcome<Vec<(LinkId, Checkpoint)>> {
                let mut sql = QueryBuilder::new(
                    "SELECT rule, bucket, peer, cursor, floor, committed_through, reach, brake
                     FROM checkpoint c JOIN link l ON l.id = c.link",
                );
                if let Some(rule) = rule {
                    sql.push(" WHERE rule = ").push_bind(rule);
                }
                let found = sql.push(" ORDER BY rule, bucket, peer").build().fetch_all(db).await?;
                decode(found, |row| Ok((link_of(row)?, checkpoint_of(row)?)))
            }

            pub(super) async fn mapped(
                db: &mut $db,
                link: &LinkId,
                from: Option<&str>,
                upto: Option<&str>,
                limit: usize,
            ) -> Outcome<Vec<Mapped>> {
                let Some(id) = number(db, link).await? else { return Ok(Vec::new()) };
                let mut sql = QueryBuilder::new("SELECT * FROM version_map WHERE link = ");
                sql.push_bind(id);
                if let Some(from) = from {
                    sql.push(" AND key >= ").push_bind($text(from));
                }
                if let Some(upto) = upto {
                    sql.push(" AND key <= ").push_bind($text(upto));
                }
                sql.push(" ORDER BY key, version_id LIMIT ").push_bind(int(limit as u64));
                decode(sql.build().fetch_all(db).await?, mapped_of)
            }

            pub(super) async fn uploads(db: &mut $db, link: &LinkId) -> Outcome<Vec<Upload>> {
                let Some(id) = number(db, link).await? else { return Ok(Vec::new()) };
                let sql = "SELECT * FROM upload WHERE link = $1 ORDER BY key, version_id";
                decode(query(sql).bind(id).fetch_all(db).await?, upload_of)
            }

            pub(super) async fn set_upload(
                db: &mut $db,
                link: &LinkId,
                epoch: u64,
                (key, version): (&str, VersionId),
                upload_id: Option<&str>,
            ) -> Outcome<()> {
                let mut tx = db.begin().await?;
                let id = $owned(&mut tx, link, epoch).await?;
                let upsert = "INSERT INTO upload (upload_id, link, key, version_id) VALUES ($1, $2, $3, $4)
                    ON CONFLICT (link, key, version_id) DO UPDATE SET upload_id = excluded.upload_id";
                let change = match upload_id {
                    Some(upload_id) => query(upsert).bind($text(upload_id)),
                    None => query("DELETE FROM upload WHERE link = $1 AND key = $2 AND version_id = $3"),
                };
                let encode: fn(VersionId) -> _ = $version;
                change.bind(id).bind($text(key)).bind(encode(version)).execute(&mut *tx).await?;
                Ok(tx.commit().await?)
            }

            pub(super) async fn add_conflict(db: &mut $db, conflict: &Conflict) -> Outcome<()> {
                let sql = "INSERT INTO conflict (bucket, key, later, earlier, seen_millis) VALUES ($1, $2, $3, $4, $5)
                    ON CONFLICT (bucket, key, later, earlier) DO NOTHING";
                let insert = query(sql).bind(&conflict.bucket).bind($text(conflict.key.as_str())).bind(&conflict.later);
                insert.bind(&conflict.earlier).bind(int(conflict.seen_millis)).execute(&mut *db).await?;
                let sql = "DELETE FROM conflict
                    WHERE id <= (SELECT id FROM conflict ORDER BY id DESC LIMIT 1 OFFSET $1)";
                query(sql).bind(int(CONFLICTS_MAX as u64)).execute(db).await?;
                Ok(())
            }

            pub(super) async fn conflicts(db: &mut $db, limit: usize) -> Outcome<Vec<Conflict>> {
                let sql = "SELECT * FROM conflict ORDER BY seen_millis DESC, id DESC LIMIT $1";
                decode(query(sql).bind(int(limit as u64)).fetch_all(db).await?, conflict_of)
            }

            pub(super) async fn accepted_spec(db: &mut $db, document: &str) -> Outcome<Option<(u64, String)>> {
                let sql = "SELECT generation, spec FROM accepted_spec WHERE document = $1";
                let found: Option<(i64, String)> = query_as(sql).bind(document).fetch_optional(db).await?;
                let Some((generation, spec)) = found else { return Ok(None) };
                Ok(Some((uint(generation, "generation")?, spec)))
            }

            pub(super) async fn accepted_specs(db: &mut $db) -> Outcome<Vec<(String, u64, String)>> {
                let sql = "SELECT document, generation, spec FROM accepted_spec ORDER BY document";
                let found: Vec<(String, i64, String)> = query_as(sql).fetch_all(db).await?;
                decode(found, |(name, number, spec)| Ok((name.clone(), uint(*number, "generation")?, spec.clone())))
            }

            pub(super) async fn forget_spec(db: &mut $db, document: &str) -> Outcome<()> {
                query("DELETE FROM accepted_spec WHERE document = $1").bind(document).execute(db).await?;
                Ok(())
            }

            pub(super) async fn accept_spec(db: &mut $db, document: &str, generation: u64, spec: &str) -> Outcome<()> {
                let sql = "INSERT INTO accepted_spec (document, generation, spec) VALUES ($1, $2, $3)
                    ON CONFLICT (document) DO UPDATE SET generation = excluded.generation, spec = excluded.spec";
                query(sql).bind(document).bind(int(generation)).bind(spec).execute(db).await?;
                Ok(())
            }

            pub(super) async fn verb_states(db: &mut $db) -> Outcome<Vec<(String, String)>> {
                Ok(query_as("SELECT subject, state FROM verb_state ORDER BY subject").fetch_all(db).await?)
            }

            pub(super) async fn set_verb_state(db: &mut $db, subject: &str, state: Option<&str>) -> Outcome<()> {
                let upsert = "INSERT INTO verb_state (subject, state) VALUES ($1, $2)
                    ON CONFLICT (subject) DO UPDATE SET state = excluded.state";
                let change = match state {
                    Some(state) => query(upsert).bind(subject).bind(state),
                    None => query("DELETE FROM verb_state WHERE subject = $1").bind(subject),
                };
                change.execute(db).await?;
                Ok(())
            }
        }
    };
}

pub(crate) use define;
