//! Records which buckets have changed, so that a replicator can watch all of them with one request.
//!
//! The log is in memory and holds only names. A reader that has missed a part of it is told to check every bucket.
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::record::BucketId;
use tokio::sync::Notify;

/// The name of the operation in the private API.
pub const OPERATION: &str = "Activity";
/// The most buckets, and the most changes of settings, that the log holds.
const ENTRIES_MAX: usize = 1 << 16;

/// The buckets that may have changed since an earlier response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The opaque position to pass with the next request.
    pub token: String,
    /// Whether the lists have every change since that response. If not, any bucket may have changed.
    pub is_complete: bool,
    /// The buckets whose change feeds may have new entries.
    pub objects: Vec<String>,
    /// The buckets that may have been created, deleted or reconfigured.
    pub settings: Vec<String>,
    /// How long the store waited before it made the lists. They cover every change that was acknowledged by then.
    pub waited_millis: u64,
}

/// The recent changes of a store's buckets, numbered in order.
#[derive(Default)]
pub struct ActivityLog {
    state: Mutex<State>,
    urgent: Notify,
}

#[derive(Default)]
struct State {
    buckets: BTreeMap<BucketId, Entry>,
    /// The bucket names by the number of their last write.
    objects: BTreeMap<u64, Arc<str>>,
    settings: BTreeMap<u64, Arc<str>>,
    /// The numbers of the last change, of the last that ends a reader's wait, and of the last that any reader has seen.
    last: u64,
    last_urgent: u64,
    last_read: u64,
    /// The number up to which changes may be missing, because the log has dropped old entries.
    dropped: u64,
}

struct Entry {
    name: Arc<str>,
    number: u64,
    /// Whether the next write to the bucket wakes the readers of the log. Otherwise they already follow its change feed.
    is_awaited: bool,
}

/// Records a write to a bucket when it is dropped, so that a cancelled write counts too.
pub struct Writing(Arc<ActivityLog>, BucketId);

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.note_write(self.1);
    }
}

/// Records a change of a bucket's settings when it is dropped.
pub struct Changing<'a>(&'a ActivityLog, &'a str);

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        self.0.note_settings(self.1);
    }
}

impl ActivityLog {
    /// Records the writes to this bucket from now on, and makes the next one end the readers' wait.
    pub fn watch(&self, bucket: BucketId, name: &str) {
        let mut state = self.state.lock();
        if state.buckets.len() >= ENTRIES_MAX && !state.buckets.contains_key(&bucket) {
            let last = state.last + 1;
            *state = State { last, last_urgent: last, dropped: last, ..State::default() };
        }
        let new = || Entry { name: name.into(), number: 0, is_awaited: true };
        state.buckets.entry(bucket).or_insert_with(new).is_awaited = true;
    }

    /// Returns a guard to hold until a drive has answered a request that may change the bucket.
    pub fn writing(self: &Arc<Self>, bucket: BucketId) -> Writing {
        Writing(self.clone(), bucket)
    }

    fn note_write(&self, bucket: BucketId) {
        let state = &mut *self.state.lock();
        let Some(entry) = state.buckets.get_mut(&bucket) else { return };
        if entry.number <= state.last_read {
            state.objects.remove(&entry.number);
            state.last += 1;
            entry.number = state.last;
            state.objects.insert(entry.number, entry.name.clone());
        }
        if std::mem::take(&mut entry.is_awaited) {
            state.last_urgent = state.last;
            self.urgent.notify_waiters();
        }
    }

    /// Returns a guard to hold while a bucket is created, deleted or reconfigured.
    pub fn changing<'a>(&'a self, name: &'a str) -> Changing<'a> {
        Changing(self, name)
    }

    fn note_settings(&self, name: &str) {
        let state = &mut *self.state.lock();
        state.last += 1;
        state.last_urgent = state.last;
        state.settings.insert(state.last, name.into());
        if state.settings.len() > ENTRIES_MAX {
            state.dropped = state.settings.pop_first().map_or(0, |(number, _)| number);
        }
        self.urgent.notify_waiters();
    }

    /// Ends the readers' wait without a change.
    pub fn wake(&self) {
        let state = &mut *self.state.lock();
        state.last += 1;
        state.last_urgent = state.last;
        self.urgent.notify_waiters();
    }

    /// Returns the number of the last change.
    pub fn last(&self) -> u64 {
        self.state.lock().last
    }

    /// Returns the numbered changes of settings after this number, or `None` if some are missing.
    pub fn settings_after(&self, after: u64) -> Option<Vec<(u64, Arc<str>)>> {
        let state = self.state.lock();
        let changes = state.settings.range(after + 1..).map(|(number, name)| (*number, name.clone()));
        (after >= state.dropped).then(|| changes.collect())
    }

    /// Waits for a change that must wake the readers and whose number is above `after`.
    pub async fn wait(&self, after: u64) {
        let notified = self.urgent.notified();
        let has_changed = self.state.lock().last_urgent > after;
        if !has_changed {
            notified.await;
        }
    }

    /// Returns the changes after the one with this number, and the number of the last.
    pub fn read(&self, after: u64) -> (Activity, u64) {
        let mut state = self.state.lock();
        state.last_read = state.last;
        let names = |changes: &BTreeMap<u64, Arc<str>>| -> Vec<String> {
            changes.range(after.saturating_add(1)..).map(|(_, name)| name.to_string()).collect()
        };
        let (objects, settings) = (names(&state.objects), names(&state.settings));
        (Activity { is_complete: after >= state.dropped, objects, settings, ..Activity::default() }, state.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use uuid::Uuid;

    fn id(number: usize) -> BucketId {
        BucketId(Uuid::from_u128(number as u128 + 1))
    }

    #[test]
    fn each_reader_sees_every_bucket_that_was_written_since_its_last_read() {
        let log = ActivityLog::default();
        log.watch(id(0), "logs");
        log.watch(id(1), "media");
        log.note_write(id(0));
        let (_, slow) = log.read(0);
        log.note_write(id(1));
        let (_, fast) = log.read(slow);
        log.note_write(id(0));
        log.note_write(id(0));
        assert_eq!(log.read(fast).0.objects, ["logs"]);
        assert_eq!(log.read(slow).0.objects, ["media", "logs"]);
    }

    #[test]
    fn only_the_first_write_after_a_measurement_ends_the_wait() {
        let log = ActivityLog::default();
        let ends_wait = || {
            let (_, last) = log.read(0);
            log.note_write(id(0));
            log.wait(last).now_or_never().is_some()
        };
        for _ in 0..2 {
            log.watch(id(0), "logs");
            assert_eq!([ends_wait(), ends_wait()], [true, false]);
        }
    }

    #[test]
    fn a_reader_that_missed_entries_is_told() {
        let fills: [fn(&ActivityLog, usize); 2] = [|log, n| log.watch(id(n), "b"), |log, _| log.note_settings("b")];
        for fill in fills {
            let log = ActivityLog::default();
            (0..=ENTRIES_MAX).for_each(|n| fill(&log, n));
            let (missed, last) = log.read(0);
            assert_eq!((missed.is_complete, log.read(last).0.is_complete), (false, true));
        }
    }
}
