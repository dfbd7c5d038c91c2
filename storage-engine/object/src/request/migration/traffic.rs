//! What this process knows about the forwarded requests of each migrating bucket. A restart or takeover loses all of it.
use super::client::OldClient;
use super::message::WrittenKeys;
use super::receipts::ReceiptLog;
use crate::metadata::bucket::migration::{Migration, WriteMark};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_drive::entropy;
use tokio::time::Instant;

/// The most bytes of keys in a write log. Even if every byte is escaped and listed twice, they fit in one API message.
const LOG_BYTES_MAX: usize = 512 << 10;
/// The bytes that each logged key is charged besides its length, so that the number of short keys is bounded too.
const ENTRY_BYTES: usize = 8;
/// How long an error is reported, and how often one is logged.
const ERROR_LIFETIME: Duration = Duration::from_mins(1);

/// The in-memory state of one bucket's migration.
pub(super) struct Traffic {
    pub(super) log_id: String,
    pub(super) started: Instant,
    /// Serializes the changes of the durable state.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The client, and the state whose credentials it uses.
    pub(super) client: tokio::sync::Mutex<Option<(Arc<Migration>, Arc<dyn OldClient>)>>,
    pub(super) requests: AtomicU64,
    /// When each recorded multipart upload was last used, by upload ID.
    pub(super) uploads: Mutex<BTreeMap<String, Instant>>,
    pub(super) receipts: ReceiptLog,
    log: Mutex<WriteLog>,
    /// The last error, when it happened, and when an error was last logged.
    error: Mutex<Option<(String, Instant, Instant)>>,
}

#[derive(Default)]
struct WriteLog {
    in_flight: u64,
    /// The number of keys that were ever logged.
    end: u64,
    /// The newest keys, each with whether the outcome of its write is unknown.
    entries: VecDeque<(String, bool)>,
    bytes: usize,
}

impl Traffic {
    pub(super) fn start() -> Arc<Traffic> {
        Arc::new(Traffic {
            log_id: entropy::id().to_string(),
            started: Instant::now(),
            turn: tokio::sync::Mutex::default(),
            client: tokio::sync::Mutex::default(),
            requests: AtomicU64::new(0),
            uploads: Mutex::default(),
            receipts: ReceiptLog::default(),
            log: Mutex::default(),
            error: Mutex::default(),
        })
    }

    /// Returns, as of one moment, the end of the write log, the number of writes in flight, and the keys after `since`.
    pub(super) fn writes(&self, since: Option<&WriteMark>) -> (WriteMark, u64, Option<WrittenKeys>) {
        let log = self.log.lock();
        let written = since.map(|since| {
            let count = log.end.checked_sub(since.sequence).filter(|_| since.log == self.log_id);
            let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
            let keys = |unknown_only: bool| {
                let entries = log.entries.iter().rev().take(count).filter(|entry| entry.1 || !unknown_only);
                Vec::from_iter(entries.map(|entry| entry.0.clone()).collect::<BTreeSet<_>>())
            };
            WrittenKeys { keys: keys(false), unknown: keys(true), has_overflowed: count > log.entries.len() }
        });
        (WriteMark { log: self.log_id.clone(), sequence: log.end }, log.in_flight, written)
    }

    pub(super) fn note_error(&self, bucket: &str, error: &str) {
        let mut last = self.error.lock();
        let logged = last.as_ref().map(|last| last.2).filter(|logged| logged.elapsed() < ERROR_LIFETIME);
        if logged.is_none() {
            tracing::warn!(bucket, error, "Cannot forward a request to the old store of a migration.");
        }
        *last = Some((error.to_owned(), Instant::now(), logged.unwrap_or_else(Instant::now)));
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.error.lock().as_ref().filter(|last| last.1.elapsed() < ERROR_LIFETIME).map(|last| last.0.clone())
    }
}

/// A write in flight. Dropping it logs its keys, so a request that is cancelled is logged too.
pub(super) struct WriteInFlight {
    traffic: Arc<Traffic>,
    pub(super) keys: Vec<String>,
    /// The number of its requests to the old store whose outcome is unknown.
    pub(super) unanswered: AtomicU64,
}

impl WriteInFlight {
    pub(super) fn begin(traffic: &Arc<Traffic>) -> WriteInFlight {
        traffic.log.lock().in_flight += 1;
        WriteInFlight { traffic: traffic.clone(), keys: Vec::new(), unanswered: AtomicU64::new(0) }
    }
}

impl Drop for WriteInFlight {
    fn drop(&mut self) {
        let is_unknown = self.unanswered.load(Ordering::Relaxed) > 0;
        let mut log = self.traffic.log.lock();
        log.in_flight -= 1;
        for key in self.keys.drain(..) {
            log.end += 1;
            log.bytes += key.len() + ENTRY_BYTES;
            log.entries.push_back((key, is_unknown));
        }
        while log.bytes > LOG_BYTES_MAX {
            let Some((key, _)) = log.entries.pop_front() else { break };
            log.bytes -= key.len() + ENTRY_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_bounded_and_says_when_keys_are_missing() {
        let traffic = Traffic::start();
        let write = |key: String| WriteInFlight::begin(&traffic).keys.push(key);
        let since = |mark: &WriteMark| traffic.writes(Some(mark)).2.unwrap();
        let first = traffic.writes(None).0;
        (0..1000).for_each(|n| write(format!("{n:1000}")));
        let second = traffic.writes(None).0;
        ["b", "a", "b"].into_iter().for_each(|key| write(key.into()));
        assert!(since(&first).has_overflowed && since(&first).keys.len() < 600);
        assert_eq!(since(&second), WrittenKeys { keys: vec!["a".into(), "b".into()], ..WrittenKeys::default() });
        assert!(since(&WriteMark { log: "other".into(), ..second }).has_overflowed);
    }
}
