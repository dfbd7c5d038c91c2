//! The delete log: who deleted what. It is the part of the audit log that every store keeps, and that commands can search.
//!
//! Versions cannot hold this, because their tombstones are dropped in some buckets and permanent in others. A delete only adds
//! a line to a queue, and a worker appends the queue to the bucket's `ring` of system objects.
mod ring;
#[cfg(test)]
mod tests;

pub(crate) use ring::PREFIX;
pub use storage_protocol::deletes::{DeleteAuthor, DeleteEffect, DeleteQuery, DeleteRecord, RECORDS_MAX};

use crate::Error;
use crate::metadata::bucket::name::DRILL_PREFIX;
use crate::metadata::bucket::state::DAY_MILLIS;
use crate::metadata::system::SystemObjects;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use ring::Ring;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::percent::decode_query;
use storage_core::worker::{self, Worker};
use storage_model::version::VersionId;
use storage_protocol::deletes::Matches;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// How long a record stays, unless newer ones displace it.
pub const KEPT_DAYS: u64 = 90;

/// The most bytes that wait for the drives. Further records are lost.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The least time between two writes, so that many deletes share one.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How long a shutdown waits for the last write.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);
const RINGS_AT_ONCE: usize = 8;
const FIRST_EXPIRY_AFTER: Duration = Duration::from_mins(30);
const EXPIRY_EVERY: Duration = Duration::from_hours(6);

tokio::task_local! {
    static AUTHOR: DeleteAuthor;
}

/// Runs `work`, and records what it deletes under this author. Other deletes, such as replicas, are not recorded.
pub fn with_author<F: Future>(author: DeleteAuthor, work: F) -> impl Future<Output = F::Output> {
    AUTHOR.scope(author, work)
}

/// Records and finds the deletes that were made at this store.
pub struct DeleteLog {
    system: Arc<SystemObjects>,
    queue: Mutex<Queue>,
    added: Notify,
}

/// The records that are not on the drives yet.
#[derive(Default)]
struct Queue {
    /// Lines of JSON, by the name of their ring.
    lines: BTreeMap<String, String>,
    bytes: usize,
    /// The records that did not fit, since this was last reported.
    lost: u64,
}

/// Returns the names of a bucket's rings. Expiry has its own, so that it cannot displace the deletes of clients.
fn ring_names(bucket: &str) -> [String; 2] {
    ["clients", "background"].map(|kind| format!("{bucket}/{kind}"))
}

impl DeleteLog {
    pub(crate) fn new(system: Arc<SystemObjects>) -> DeleteLog {
        DeleteLog { system, queue: Mutex::default(), added: Notify::new() }
    }

    /// Records a delete that has been committed.
    pub fn record(&self, bucket: &str, key: &str, version_id: Option<String>, effect: DeleteEffect, by: DeleteAuthor) {
        let time_millis = self.system.sets.clock.present().millis();
        self.enqueue(bucket, &DeleteRecord { time_millis, key: key.into(), version_id, effect, by });
    }

    /// Records a committed delete under the author of the present [`with_author`], if there is one.
    pub(crate) fn record_in_scope(&self, bucket: &str, key: &str, id: VersionId, effect: DeleteEffect) {
        if let Ok(by) = AUTHOR.try_with(DeleteAuthor::clone) {
            self.record(bucket, key, Some(id.to_string()), effect, by);
        }
    }

    /// Records who began a successful admin command, if it is one that deletes. `target` is that of its audit line.
    pub fn record_command(&self, operation: &str, target: &str, time_millis: u64, by: impl FnOnce() -> DeleteAuthor) {
        let effect = match operation {
            "StartRestore" | "AcceptLateWrites" => DeleteEffect::RestoreStarted,
            "StartErasure" | "EraseObjects" => DeleteEffect::EraseStarted,
            "FreeBucket" => DeleteEffect::FreeStarted,
            _ => return,
        };
        let value = |name: &str| {
            let mut pairs = target.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(found, _)| *found == name).and_then(|(_, value)| decode_query(value))
        };

        // These commands work in steps, of which only the first is recorded.
        let is_continued =
            ["step", "after", "peer"].into_iter().any(|name| value(name).is_some_and(|it| !it.is_empty()));
        if is_continued || value("dry_run").as_deref() == Some("true") {
            return;
        }
        let Some(path) = ["into", "bucket", "target"].into_iter().find_map(value) else { return };
        let bucket = path.split('/').next().unwrap_or_default();
        self.enqueue(bucket, &DeleteRecord { time_millis, key: String::new(), version_id: None, effect, by: by() });
    }

    fn enqueue(&self, bucket: &str, record: &DeleteRecord) {
        if bucket.starts_with(DRILL_PREFIX) {
            return;
        }
        let [of_clients, of_background] = ring_names(bucket);
        let name = if record.by.is_background() { of_background } else { of_clients };
        let line = serde_json::to_string(record).expect("a record has string keys") + "\n";

        let mut queue = self.queue.lock();
        if queue.bytes + line.len() > QUEUE_BYTES_MAX {
            queue.lost += 1;
            return;
        }
        queue.bytes += line.len();
        queue.lines.entry(name).or_default().push_str(&line);
        drop(queue);
        self.added.notify_one();
    }

    /// Returns the newest records that match, and the newest commands that may have caused them, in no particular order.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a read quorum.
    pub(crate) async fn search(&self, query: &DeleteQuery) -> Result<Vec<DeleteRecord>, Error> {
        let mut all = Vec::new();
        for name in ring_names(&query.bucket) {
            // A line leaves the queue after it is written, so in this order none is missed.
            let mut matches = Matches::new(query);
            let queued = self.queue.lock().lines.get(&name).cloned().unwrap_or_default();
            matches.add(&queued);
            Ring::new(&self.system, &name).search(&mut matches).await?;
            all.extend(matches.into_records());
        }
        Ok(all)
    }

    /// Writes the queue and removes old records, until `stop` is cancelled.
    pub fn run<'a>(&'a self, stop: &'a CancellationToken) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let worker = Worker::start("delete-log");
            stop.run_until_cancelled(self.work(&worker)).await;
            self.finish().await;
        })
    }

    /// Tries briefly to write the queue before a shutdown. The worker must have ended.
    pub async fn finish(&self) {
        drop(timeout(LAST_WRITE_MAX, Box::pin(self.flush())).await);
    }

    async fn work(&self, worker: &Worker) {
        let mut expiry_at = Instant::now() + FIRST_EXPIRY_AFTER;
        loop {
            let warning = "Writing the delete log failed; its records wait in memory and will be retried.";
            worker.try_pass(warning, self.write_queue()).await;

            if Instant::now() >= expiry_at {
                expiry_at = Instant::now() + EXPIRY_EVERY;
                let before_millis = self.system.sets.clock.now_millis().saturating_sub(KEPT_DAYS * DAY_MILLIS);
                if self.system.sets.clock.doubt().is_none() {
                    let warning = "Removing old records from the delete log failed and will be retried.";
                    worker.try_pass(warning, self.expire(before_millis)).await;
                }
            }

            sleep(WRITE_PAUSE).await;
            let is_waiting = self.queue.lock().bytes > 0;
            let wake_at = if is_waiting { Instant::now() + RETRY_PAUSE } else { expiry_at };
            tokio::select! {
                () = self.added.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    async fn write_queue(&self) -> Result<(), Error> {
        let lost = std::mem::take(&mut self.queue.lock().lost);
        if lost > 0 {
            worker::fail(
                "The queue of the delete log was full, so some deletes have no record.",
                format!("{lost} lost"),
            );
        }
        match self.flush().await {
            Err(Error::Full) => worker::postpone("the store is full"),
            result => result?,
        }
        Ok(())
    }

    /// Writes what is in the queue now. A line that fails stays there.
    async fn flush(&self) -> Result<(), Error> {
        let waiting = Vec::from_iter(self.queue.lock().lines.iter().map(|(name, lines)| (name.clone(), lines.clone())));
        let mut outcome = Ok(());
        for some in waiting.chunks(RINGS_AT_ONCE) {
            let writes = Vec::from_iter(some.iter().map(|(name, lines)| self.flush_ring(name, lines)));
            outcome = join_all(writes).await.into_iter().fold(outcome, Result::and);
        }
        outcome
    }

    async fn flush_ring(&self, name: &str, mut lines: &str) -> Result<(), Error> {
        while !lines.is_empty() {
            let written = Ring::new(&self.system, name).append(lines).await?;
            lines = &lines[written..];
            self.dequeue(name, written);
        }
        Ok(())
    }

    fn dequeue(&self, name: &str, bytes: usize) {
        let mut queue = self.queue.lock();
        let Some(lines) = queue.lines.get_mut(name) else { return };
        lines.drain(..bytes);
        if lines.is_empty() {
            queue.lines.remove(name);
        }
        queue.bytes -= bytes;
    }

    /// Removes the records from before a time, also those of deleted buckets.
    async fn expire(&self, before_millis: u64) -> Result<(), Error> {
        let mut after = None;
        loop {
            let (names, next) = ring::names(&self.system, after.as_deref()).await?;
            for name in &names {
                // New records must not wait for the whole pass.
                self.write_queue().await?;
                match Ring::new(&self.system, name).expire(before_millis).await {
                    Err(Error::Full) => {}
                    result => result?,
                }
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }
}
