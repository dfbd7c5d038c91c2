//! The task that copies the changed pages of the working copy to the store. Callers that wait share one commit.
//!
//! Only this task makes SQLite checkpoint. The write-ahead log therefore names every page that has changed, and the database file
//! stays the same while its pages are read.
use super::format::{Head, Page};
use super::layout::{Layout, SEGMENT_PAGES};
use super::{SEGMENTS_AT_ONCE, StoredJournal, blocking, unavailable, wal_path};
use crate::Error;
use crate::saver::{Reply, Saver};
use futures::{StreamExt, TryStreamExt, stream};
use sqlx::SqliteConnection;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use storage_protocol::journal::JournalRequest;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The head and the layout that the store has of a working copy when its writer starts.
pub(super) struct Start {
    pub(super) head: Head,
    pub(super) layout: Layout,
}

struct Task {
    journal: StoredJournal,
    connection: Arc<Mutex<SqliteConnection>>,
    /// The database file. It stays open, because closing it would release SQLite's lock.
    file: Arc<File>,
    head: Head,
    layout: Layout,
    changed: BTreeSet<Page>,
    /// The segments of failed commits. Those may still take effect, until a later one succeeds.
    in_doubt: Vec<String>,
    ended: CancellationToken,
}

/// Starts the task, and returns the handle through which the working copy saves its transactions.
pub(super) async fn spawn(
    journal: StoredJournal,
    connection: Arc<Mutex<SqliteConnection>>,
    start: Option<Start>,
) -> Result<Saver, Error> {
    let file = Arc::new(File::open(&journal.path).map_err(unavailable)?);
    let (Start { head, layout }, changed) = match start {
        Some(start) => (start, BTreeSet::new()),
        None => {
            let sql = "SELECT page_size, page_count FROM pragma_page_size, pragma_page_count";
            let (page_bytes, pages): (u32, Page) = sqlx::query_as(sql).fetch_one(&mut *connection.lock().await).await?;
            (Start { head: Head::new(page_bytes), layout: Layout::default() }, (1..=pages).collect())
        }
    };
    let (requests, waiting) = mpsc::unbounded_channel();
    let saver = Saver { requests, ended: CancellationToken::new(), tasks: TaskTracker::new() };
    let ended = || saver.ended.clone();
    saver.tasks.spawn(ended().run_until_cancelled_owned(delete_leftovers(journal.clone(), head.clone())));
    let task = Task { journal, connection, file, head, layout, changed, in_doubt: Vec::new(), ended: ended() };
    saver.tasks.spawn(ended().run_until_cancelled_owned(task.run(waiting)));
    saver.tasks.close();
    Ok(saver)
}

/// Deletes the segments that earlier owners have left behind. After an error, the next owner does that.
async fn delete_leftovers(journal: StoredJournal, head: Head) -> Result<(), Error> {
    let mut after = String::new();
    loop {
        let names = journal.call(JournalRequest::List { after }).await?;
        let Some(last) = names.last() else { return Ok(()) };
        after = last.clone();
        for segment in names.into_iter().filter(|segment| head.has_outlived(segment)) {
            journal.call(JournalRequest::Delete { segment }).await?;
        }
    }
}

impl Task {
    async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Reply>) {
        let mut waiting = Vec::new();
        while requests.recv_many(&mut waiting, usize::MAX).await > 0 {
            let committed = self.commit().await;
            let result = committed.as_ref().map(drop).map_err(|error| match error {
                Error::Unavailable(_) | Error::Full(_) => error.clone(),
                other => Error::Unavailable(other.to_string()),
            });
            waiting.drain(..).for_each(|reply| _ = reply.send(result.clone()));
            let delete = |segment| self.journal.call(JournalRequest::Delete { segment });
            stream::iter(committed.unwrap_or_default()).map(delete).buffer_unordered(SEGMENTS_AT_ONCE).count().await;
        }
    }

    /// Moves the write-ahead log into the database file, and notes its pages. Returns the size of the file.
    async fn checkpoint(&mut self) -> Result<u64, Error> {
        let mut db = self.connection.lock().await;
        // A call that was cancelled may still be running on the connection's thread.
        sqlx::Connection::ping(&mut *db).await?;
        let (log, codec) = (wal_path(&self.journal.path), self.head.codec.clone());
        let logged: Vec<Page> = blocking(move || {
            let (log, mut number) = (File::open(log)?, [0; size_of::<Page>()]);
            let frames = codec.frames_in(log.metadata()?.len());
            frames.map(|at| log.read_exact_at(&mut number, at).map(|()| Page::from_be_bytes(number))).collect()
        })
        .await?;
        self.changed.extend(&logged);
        if !logged.is_empty() && sqlx::query_scalar("PRAGMA wal_checkpoint(TRUNCATE)").fetch_one(&mut *db).await? {
            return Err(unavailable("the working copy is busy"));
        }
        let size_bytes = self.file.metadata().map_err(unavailable)?.len();
        // The log also has the pages of transactions that were rolled back.
        self.changed.retain(|page| *page > 0 && self.head.codec.offset_of(*page) < size_bytes);
        Ok(size_bytes)
    }

    async fn encode(&self, pages: Vec<Page>) -> Result<String, Error> {
        let (codec, file) = (self.head.codec.clone(), self.file.clone());
        blocking(move || codec.encode(&pages, |bytes, at| file.read_exact_at(bytes, at))).await
    }

    async fn put(&self, (segment, pages): (String, Vec<Page>)) -> Result<(), Error> {
        self.journal.call(JournalRequest::Put { segment, data: self.encode(pages).await? }).await.map(drop)
    }

    /// Stores the changed pages, and returns the segments that are no longer needed.
    async fn commit(&mut self) -> Result<Vec<String>, Error> {
        self.head.size_bytes = self.checkpoint().await?;
        if self.changed.is_empty() {
            return Ok(Vec::new());
        }
        self.head.generation += 1;
        let plan = self.layout.plan(&self.changed);
        let new: Vec<_> =
            plan.for_segments.chunks(SEGMENT_PAGES).map(|pages| (self.head.segment_name(), pages.to_vec())).collect();
        let names: Vec<String> = new.iter().map(|(name, _)| name.clone()).collect();
        let earlier = self.in_doubt.len();
        self.in_doubt.extend_from_slice(&names);
        stream::iter(new).map(Ok).try_for_each_concurrent(SEGMENTS_AT_ONCE, |segment| self.put(segment)).await?;
        self.head.recent = self.encode(plan.recent.clone()).await?;
        self.head.segments = [&plan.kept[..], &names].concat();
        let (owner, head) = (self.journal.owner.clone(), serde_json::to_string(&self.head).map_err(unavailable)?);
        let committed =
            self.journal.store.call(JournalRequest::Commit { owner, generation: self.head.generation, head }).await;
        if matches!(committed, Err(storage_protocol::Error::Conflict(_))) {
            self.ended.cancel();
        }
        committed.map_err(unavailable)?;
        self.layout.apply(&plan, &names);
        self.changed.clear();
        Ok(self.in_doubt.drain(..).take(earlier).chain(plan.dropped).collect())
    }
}
