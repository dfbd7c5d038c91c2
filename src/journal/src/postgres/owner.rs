//! Link ownership leases in PostgreSQL. Leases expire by the database's clock.
//!
//! Acquiring a lease locks the owner row `FOR UPDATE`, writing a checkpoint (`postgres/rows.rs`) locks it
//! `FOR KEY SHARE`, and renewing a lease changes no key column. Acquisitions and writes therefore exclude each other,
//! while writes never delay a renewal.
use super::{Failure, link_query};
use crate::columns::{link_of, uint};
use crate::sql::int;
use crate::{Claim, ClaimRequest, Error, LinkId, Renewed};
use sqlx::postgres::{PgConnection, PgPool, PgRow};
use sqlx::{Connection as _, Row as _};
use std::collections::BTreeMap;
use std::time::Duration;

/// Converts a duration to the milliseconds that this module's SQL statements take.
fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Reads the row with a link's lease holder and whether the lease is valid, or `None` if the link was never claimed.
async fn owner(db: &mut PgConnection, link: &LinkId) -> Result<Option<PgRow>, sqlx::Error> {
    let sql = "SELECT o.holder, o.expires > clock_timestamp() AS is_held
         FROM link_owner o JOIN link l ON l.id = o.link WHERE l.rule = $1 AND l.bucket = $2 AND l.peer = $3";
    link_query(sql, link).fetch_optional(db).await
}

fn held_by_other(row: &PgRow, holder: &str) -> Result<Option<Claim>, sqlx::Error> {
    let by: String = row.try_get("holder")?;
    let is_held = row.try_get("is_held")?;
    Ok((is_held && !by.is_empty() && by != holder).then_some(Claim::Held { by: Some(by) }))
}

/// Grants the link's lease if this holder already has it, or if the previous lease ended at least `patience` ago.
pub async fn claim(pool: &PgPool, link: &LinkId, holder: &str, request: ClaimRequest) -> Result<Claim, Failure> {
    let mut connection = pool.acquire().await?;
    // A replicator that waits for a link asks often, so the question alone takes no lock.
    if let Some(row) = owner(&mut connection, link).await?
        && let Some(held) = held_by_other(&row, holder)?
    {
        return Ok(held);
    }
    let mut tx = connection.begin().await?;
    let id = link_number(&mut tx, link).await?;
    // A new link counts as free from now on: `patience` starts here.
    let sql = "INSERT INTO link_owner (link, holder, epoch, expires) VALUES ($1, '', 0, clock_timestamp())
        ON CONFLICT (link) DO NOTHING";
    sqlx::query(sql).bind(id).execute(&mut *tx).await?;
    // Waits for writes under the old epoch that are about to commit, and blocks later ones.
    let row =
        sqlx::query("SELECT epoch FROM link_owner WHERE link = $1 FOR UPDATE").bind(id).fetch_one(&mut *tx).await?;
    let epoch = crate::next_epoch(uint(&row, "epoch")?, request.at_least)?;
    let sql =
        "UPDATE link_owner SET holder = $2, epoch = $3, expires = clock_timestamp() + $4 * interval '1 millisecond'
        WHERE link = $1 AND (holder = $2 OR expires + $5 * interval '1 millisecond' <= clock_timestamp())";
    let query = sqlx::query(sql).bind(id).bind(holder).bind(int(epoch)).bind(millis(request.lease));
    let taken = query.bind(millis(request.patience)).execute(&mut *tx).await?;
    tx.commit().await?;
    if taken.rows_affected() == 1 {
        return Ok(Claim::Owned { epoch });
    }
    let row = owner(&mut connection, link).await?;
    let found = row.map(|row| held_by_other(&row, holder)).transpose()?.flatten();
    Ok(found.unwrap_or(Claim::Held { by: None }))
}

async fn link_number(db: &mut PgConnection, link: &LinkId) -> Result<i64, sqlx::Error> {
    let sql = "INSERT INTO link (rule, bucket, peer) VALUES ($1, $2, $3) ON CONFLICT (rule, bucket, peer) DO NOTHING";
    link_query(sql, link).execute(&mut *db).await?;
    let sql = "SELECT id FROM link WHERE rule = $1 AND bucket = $2 AND peer = $3";
    link_query(sql, link).fetch_one(db).await?.try_get("id")
}

/// Renews all of a holder's leases in one statement, and its heartbeat in another.
pub async fn renew(
    pool: &PgPool,
    holder: &str,
    links_wanted: u64,
    held: &[(LinkId, u64)],
    lease: Duration,
) -> Result<Renewed, Failure> {
    let column = |of: fn(&LinkId) -> &String| held.iter().map(|(link, _)| of(link).clone()).collect::<Vec<_>>();
    let epochs: Vec<i64> = held.iter().map(|(_, epoch)| int(*epoch)).collect();
    let mut tx = pool.begin().await?;
    // The statistics know neither a new holder nor new links, so the planner may expect one row where there are thousands.
    // A nested loop would then be quadratic. So would a hash join on the epoch, which `IS NOT DISTINCT FROM` prevents.
    sqlx::query("SET LOCAL enable_nestloop = off").execute(&mut *tx).await?;
    let sql = "UPDATE link_owner o SET expires = clock_timestamp() + $6 * interval '1 millisecond'
        FROM link l, unnest($1::text[], $2::text[], $3::text[], $4::bigint[]) AS h (rule, bucket, peer, epoch)
        WHERE l.rule = h.rule AND l.bucket = h.bucket AND l.peer = h.peer
        AND o.link = l.id AND o.holder = $5 AND o.epoch IS NOT DISTINCT FROM h.epoch
        RETURNING l.rule, l.bucket, l.peer";
    let query = sqlx::query(sql).bind(column(|l| &l.rule)).bind(column(|l| &l.bucket)).bind(column(|l| &l.peer));
    let kept = query.bind(epochs).bind(holder).bind(millis(lease)).fetch_all(&mut *tx).await?;
    // Every renewal removes expired holders; one that was only late comes back with its own next renewal.
    let sql = "DELETE FROM holder WHERE expires <= clock_timestamp() OR (holder = $1 AND $2 = 0)";
    sqlx::query(sql).bind(holder).bind(int(links_wanted)).execute(&mut *tx).await?;
    if links_wanted > 0 {
        let sql = "INSERT INTO holder (holder, links_wanted, expires)
            VALUES ($1, $2, clock_timestamp() + $3 * interval '1 millisecond')
            ON CONFLICT (holder) DO UPDATE SET links_wanted = excluded.links_wanted, expires = excluded.expires";
        sqlx::query(sql).bind(holder).bind(int(links_wanted)).bind(millis(lease)).execute(&mut *tx).await?;
    }
    let holders: i64 = sqlx::query_scalar("SELECT count(*) FROM holder").fetch_one(&mut *tx).await?;
    tx.commit().await?;
    let kept = kept.iter().map(link_of).collect::<Result<_, Error>>()?;
    Ok(Renewed { kept, holders: holders.unsigned_abs() })
}

/// Returns a text that changes whenever a lease is granted, which raises an epoch, or ends.
pub async fn revision(pool: &PgPool) -> Result<String, Failure> {
    let query =
        "SELECT concat(sum(epoch), '/', count(*) FILTER (WHERE expires > statement_timestamp())) FROM link_owner";
    Ok(sqlx::query_scalar(query).fetch_one(pool).await?)
}

/// Returns the links whose leases are held, with their holders.
pub async fn all(pool: &PgPool) -> Result<BTreeMap<LinkId, String>, Failure> {
    let sql = "SELECT l.rule, l.bucket, l.peer, o.holder FROM link_owner o JOIN link l ON l.id = o.link
        WHERE o.expires > statement_timestamp()";
    let rows: Vec<(String, String, String, String)> = sqlx::query_as(sql).fetch_all(pool).await?;
    Ok(rows.into_iter().map(|(rule, bucket, peer, holder)| (LinkId { rule, bucket, peer }, holder)).collect())
}

/// Releases the link's lease.
pub async fn free(pool: &PgPool, link: &LinkId, epoch: u64) -> Result<(), Failure> {
    let sql = "UPDATE link_owner o SET holder = '', expires = clock_timestamp() FROM link l
         WHERE l.rule = $1 AND l.bucket = $2 AND l.peer = $3 AND o.link = l.id AND o.epoch = $4";
    let freed = link_query(sql, link).bind(int(epoch)).execute(pool).await?;
    if freed.rows_affected() == 1 {
        return Ok(());
    }
    let mut connection = pool.acquire().await?;
    Err(fenced_error(&mut connection, link, epoch).await?.into())
}

/// Builds the error for a write by a process whose epoch (fencing token) is not the link's current one.
pub async fn fenced_error(db: &mut PgConnection, link: &LinkId, ours: u64) -> Result<Error, Failure> {
    let sql = "SELECT o.epoch FROM link_owner o JOIN link l ON l.id = o.link
         WHERE l.rule = $1 AND l.bucket = $2 AND l.peer = $3";
    let row = link_query(sql, link).fetch_optional(db).await?;
    let current = row.map(|row| uint(&row, "epoch")).transpose()?.unwrap_or(0);
    Ok(Error::Fenced { ours, current })
}
