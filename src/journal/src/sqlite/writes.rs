//! Group commit: the writes that arrive while the connection is busy share the next transaction, and so one sync.
use super::{delete_from, find, owned, statements, upsert_rows};
use crate::sql::{self, int};
use crate::{Error, LinkId, next_epoch};
use isthmus_link::Record;
use parking_lot::Mutex;
use sqlx::Connection;
use sqlx::sqlite::SqliteConnection;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A write that many links may make at the same time.
pub(super) enum Write {
    Claim { link: LinkId, holder: String, at_least: u64 },
    Record { link: LinkId, epoch: u64, record: Box<Record> },
    Epoch { incoming: String, epoch: u64 },
    Spec { document: String, generation: u64, spec: String },
    State { subject: String, state: Option<String> },
}

/// The resulting epoch of a `Claim` or an `Epoch`, and otherwise 0.
type Outcome = Result<u64, Error>;
type Waiting = Vec<(Write, oneshot::Sender<Outcome>)>;

/// The writes that wait for the connection.
#[derive(Default)]
pub(super) struct Writes(Arc<Mutex<Waiting>>);

impl Writes {
    /// Makes a write durable. A write that is cancelled happens before any later call to the journal, or not at all.
    pub(super) async fn run(&self, connection: &Arc<tokio::sync::Mutex<SqliteConnection>>, write: Write) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        let is_first = {
            let mut waiting = self.0.lock();
            waiting.push((write, reply));
            waiting.len() == 1
        };
        if is_first {
            let (waiting, connection) = (self.0.clone(), connection.clone());
            let committing = async move {
                let mut db = connection.lock_owned().await;
                let batch = std::mem::take(&mut *waiting.lock());
                let (writes, replies): (Vec<_>, Vec<_>) = batch.into_iter().filter(|it| !it.1.is_closed()).unzip();
                let outcomes = commit_all(&mut db, &writes).await;
                drop(db);
                replies.into_iter().zip(outcomes).for_each(|(reply, outcome)| _ = reply.send(outcome));
            };
            // The commit gets its own thread, because an async task would wait behind all busy links after each statement.
            tokio::task::spawn_blocking(|| Handle::current().block_on(committing));
        }
        outcome.await.unwrap_or_else(|_| Err(Error::Unavailable("the process is stopping".into())))
    }
}

/// Commits the writes together. If that fails, each gets its own transaction, so that one cannot fail the others.
async fn commit_all(db: &mut SqliteConnection, writes: &[Write]) -> Vec<Outcome> {
    if writes.len() > 1
        && let Ok(results) = commit(db, writes).await
    {
        return results.into_iter().map(Ok).collect();
    }
    let mut outcomes = Vec::new();
    for write in writes {
        outcomes.push(commit(db, std::slice::from_ref(write)).await.map(|results| results[0]));
    }
    outcomes
}

async fn commit(db: &mut SqliteConnection, writes: &[Write]) -> Result<Vec<u64>, Error> {
    let (mut tx, mut results) = (db.begin().await?, Vec::new());
    for write in writes {
        results.push(execute(&mut tx, write).await?);
    }
    tx.commit().await?;
    Ok(results)
}

async fn execute(db: &mut SqliteConnection, write: &Write) -> Outcome {
    let (query, result) = match write {
        Write::Claim { link, holder, at_least } => {
            let epoch = next_epoch(find(db, link).await?.map_or(0, |(_, epoch)| epoch), *at_least)?;
            let query = sqlx::query(
                "INSERT INTO link (rule, bucket, peer, holder, epoch) VALUES (?, ?, ?, ?, ?)
                 ON CONFLICT (rule, bucket, peer) DO UPDATE SET holder = excluded.holder, epoch = excluded.epoch",
            );
            (query.bind(&link.rule).bind(&link.bucket).bind(&link.peer).bind(holder).bind(int(epoch)), epoch)
        }
        Write::Record { link, epoch, record } => {
            let id = owned(db, link, *epoch).await?;
            statements::put_checkpoint(db, id, &record.checkpoint).await?;
            delete_from(db, "link_row", id, &record.deletes).await?;
            return upsert_rows(db, id, &record.upserts).await.map(|()| 0);
        }
        Write::Epoch { incoming, epoch } => {
            let known = sqlx::query_scalar("SELECT epoch FROM inbound_epoch WHERE incoming = ?").bind(incoming);
            let known: Option<i64> = known.fetch_optional(&mut *db).await?;
            let known = sql::uint(known.unwrap_or(0), "epoch")?;
            if known >= *epoch {
                return Ok(known);
            }
            let query = sqlx::query("INSERT OR REPLACE INTO inbound_epoch (incoming, epoch) VALUES (?, ?)");
            (query.bind(incoming).bind(int(*epoch)), *epoch)
        }
        Write::Spec { document, generation, spec } => {
            return statements::accept_spec(db, document, *generation, spec).await.map(|()| 0);
        }
        Write::State { subject, state } => {
            return statements::set_verb_state(db, subject, state.as_deref()).await.map(|()| 0);
        }
    };
    query.execute(db).await?;
    Ok(result)
}
