//! Background workers: every long-running loop records what it is doing here, so that an operator can list them.
//!
//! A loop owns a [`Worker`] and runs each unit of its work as a *pass*. The loop keeps its own timing and cancellation.
//!
//! ```text
//! let worker = Worker::start("cleanup");
//! loop {
//!     sleep(INTERVAL).await;
//!     worker.try_pass("Cleanup failed and will be retried.", clean()).await;
//! }
//! ```
//!
//! Code that continues after an error calls [`fail`], at any depth, and the pass then counts as failed. Like a tracing span,
//! the current pass and the current registry ([`Workers::scope`]) belong to the future that is being polled. A spawned task
//! has neither, unless it is wrapped in [`inherit`].
mod state;
#[cfg(test)]
mod tests;

pub use state::{WorkerError, WorkerState, WorkerStatus};

use crate::clock::{Clock, SystemClock};
use parking_lot::Mutex;
use state::{End, Record, WARNING_INTERVAL};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long before its supervisor a worker may stop. A shutdown does not reach all tasks at the same moment.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The worker that panics in its first pass. Only tests of a debug build can name one.
static PANICKING: LazyLock<Option<String>> =
    LazyLock::new(|| std::env::var("ISTHMUS_TEST_PANICKING_WORKER").ok().filter(|_| cfg!(debug_assertions)));

tokio::task_local! {
    /// The registry that lists the workers which the current future starts.
    static REGISTRY: Workers;
    /// The worker whose pass the current future is running.
    static CURRENT: Arc<Entry>;
    /// Set while [`dismiss`] drops workers.
    static DISMISSED: ();
}

/// The registry of the workers of one store or one replicator. Cheap to clone.
#[derive(Clone)]
pub struct Workers {
    clock: Arc<dyn Clock>,
    /// The workers, keyed by their order of registration.
    entries: Arc<Mutex<BTreeMap<u64, Arc<Entry>>>>,
    /// The name of the last worker that ended although it was meant to keep running.
    ended: watch::Sender<String>,
}

impl Workers {
    /// Creates an empty registry whose timestamps come from `clock`.
    pub fn new(clock: Arc<dyn Clock>) -> Workers {
        Workers { clock, entries: Arc::default(), ended: watch::Sender::default() }
    }

    /// Runs `work`, and lists the workers that it starts in this registry.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        REGISTRY.scope(self.clone(), work)
    }

    /// Watches the workers from now until `stop` is cancelled.
    ///
    /// # Panics
    /// If a worker ends that was meant to keep running. Nothing would do its work, so the process has to restart.
    pub fn supervise(&self, stop: &CancellationToken) -> impl Future<Output = ()> + use<> {
        let mut ended = self.ended.subscribe();
        let stop = stop.clone();
        async move {
            if let Some(Ok(())) = stop.run_until_cancelled(ended.changed()).await {
                let name = ended.borrow().clone();
                _ = tokio::time::timeout(STOP_GRACE, stop.cancelled()).await;
                assert!(stop.is_cancelled(), "the background worker {name} has ended unexpectedly");
            }
        }
    }

    /// Returns the status of every worker, sorted by name. It never waits for a pass.
    pub fn list(&self) -> Vec<WorkerStatus> {
        let now = Instant::now();
        let mut all: Vec<_> =
            self.entries.lock().values().map(|entry| entry.record.lock().status(&entry.name, now)).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Returns the registry of the current scope. Outside a scope, workers still log, but nothing lists them.
    fn current() -> Workers {
        REGISTRY.try_with(Workers::clone).unwrap_or_else(|_| Workers::new(Arc::new(SystemClock)))
    }
}

/// Wraps a future that is about to be spawned, so that its workers are listed in the current registry.
pub fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    Workers::current().scope(work)
}

/// The handle through which one loop reports its passes, one at a time. Dropping it marks the worker as stopped.
pub struct Worker {
    entry: Arc<Entry>,
    registry: Workers,
    /// The entry's key in the registry.
    number: u64,
    is_temporary: bool,
}

impl Worker {
    /// Registers a worker that is meant to run until the process stops. [`Workers::supervise`] notices if it ends earlier.
    pub fn start(name: impl Into<String>) -> Worker {
        let registry = Workers::current();
        let entry = Arc::new(Entry { name: name.into(), clock: registry.clock.clone(), record: Mutex::default() });
        let mut entries = registry.entries.lock();
        let number = entries.last_key_value().map_or(0, |(last, _)| last + 1);
        entries.insert(number, entry.clone());
        drop(entries);
        Worker { entry, registry, number, is_temporary: false }
    }

    /// Registers a worker for something that can be removed, such as a bucket. It leaves the list when it ends, unless it
    /// panicked.
    pub fn start_temporary(name: impl Into<String>) -> Worker {
        let mut worker = Worker::start(name);
        worker.is_temporary = true;
        worker
    }

    /// Runs one pass. It succeeds unless `work` calls [`fail`], [`fail_quietly`] or [`postpone`]. A pass that is dropped
    /// before its end is not counted.
    pub fn pass<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        // Boxed, so that the memory of a pass is only in use while it runs.
        let work = Box::pin(work);
        async move {
            let pass = Pass::begin(&self.entry);
            let output = CURRENT.scope(self.entry.clone(), work).await;
            pass.complete();
            output
        }
    }

    /// Runs one pass that also fails if `work` returns an error. `warning` is the log message for that error.
    pub fn try_pass<T, E: Display>(
        &self,
        warning: &'static str,
        work: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Option<T>> {
        let work = Box::pin(work);
        self.pass(async move { work.await.map_err(|error| fail(warning, error)).ok() })
    }

    /// Runs one pass that does not wait. It suits loops that react to the result of a long poll or a watch.
    pub fn sync_pass<T>(&self, work: impl FnOnce() -> T) -> T {
        let pass = Pass::begin(&self.entry);
        let output = CURRENT.sync_scope(self.entry.clone(), work);
        pass.complete();
        output
    }

    /// Shows that the worker is waiting for `reason` instead of running passes.
    pub fn wait(&self, reason: impl Display) {
        self.sync_pass(|| postpone(reason));
    }

    /// Ends a worker whose task is complete, so that it is listed as done instead of stopped.
    pub fn finish(self) {
        self.entry.record.lock().end(End::Done);
    }

    /// Ends a worker whose task cannot succeed any more, even after a restart. It is listed as stopped.
    pub fn give_up(self) {
        self.entry.record.lock().end(End::Stopped);
    }
}

/// Drops work that is no longer needed. Its workers leave the list instead of being reported as stopped.
pub fn dismiss<T>(work: T) {
    DISMISSED.sync_scope((), || drop(work));
}

impl Drop for Worker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.entry.fail(None, &"the worker's task panicked");
        } else if self.is_temporary || DISMISSED.try_with(|()| ()).is_ok() {
            self.registry.entries.lock().remove(&self.number);
            return;
        }
        if self.entry.record.lock().end(End::Stopped) {
            self.registry.ended.send_replace(self.entry.name.clone());
        }
    }
}

/// Fails the current pass with `error`, and logs `warning` unless the worker has warned recently. The caller may continue.
/// Outside a pass, it only logs, and each `warning` at most once a minute.
pub fn fail(warning: &'static str, error: impl Display) {
    if CURRENT.try_with(|entry| entry.fail(Some(warning), &error)).is_ok() {
        return;
    }
    if is_due_outside_pass(warning, Instant::now()) {
        tracing::warn!(%error, "{warning}");
    } else {
        tracing::debug!(%error, "{warning}");
    }
}

/// Decides whether a warning that belongs to no worker is logged, and remembers it if so.
fn is_due_outside_pass(warning: &'static str, now: Instant) -> bool {
    /// When each warning was last logged. The keys are string literals, so their number is bounded.
    static WARNED_AT: Mutex<BTreeMap<&str, Instant>> = Mutex::new(BTreeMap::new());
    let mut warned_at = WARNED_AT.lock();
    let is_due = warned_at.get(warning).is_none_or(|at| now.duration_since(*at) >= WARNING_INTERVAL);
    if is_due {
        warned_at.insert(warning, now);
    }
    is_due
}

/// Fails the current pass with an error that is logged elsewhere.
pub fn fail_quietly(error: impl Display) {
    _ = CURRENT.try_with(|entry| entry.fail(None, &error));
}

/// Records that the current pass cannot do its work yet, for a `reason` that is not an error of this worker. The pass does not
/// count as a success.
pub fn postpone(reason: impl Display) {
    _ = CURRENT.try_with(|entry| entry.record.lock().postpone(reason.to_string(), Instant::now()));
}

/// Describes how far the current pass is. The text is shown until the next pass ends or replaces it. A long
/// pass should call it regularly, because it is listed as stalled while the text does not change.
pub fn progress(text: impl Display) {
    _ = CURRENT.try_with(|entry| entry.record.lock().set_progress(text.to_string(), Instant::now()));
}

/// One worker in a registry.
struct Entry {
    name: String,
    clock: Arc<dyn Clock>,
    record: Mutex<Record>,
}

impl Entry {
    fn fail(&self, warning: Option<&str>, error: &dyn Display) {
        let error = error.to_string();
        self.record.lock().fail(&error, self.clock.now_millis());
        let Some(warning) = warning else { return };
        if self.record.lock().should_warn(&error, Instant::now()) {
            tracing::warn!(worker = self.name, error, "{warning}");
        } else {
            tracing::debug!(worker = self.name, error, "{warning}");
        }
    }
}

/// A pass that is running. Dropping it before [`Pass::complete`] abandons the pass.
struct Pass<'a>(&'a Entry);

impl<'a> Pass<'a> {
    fn begin(entry: &'a Entry) -> Self {
        assert!(PANICKING.as_ref() != Some(&entry.name), "a test has asked for this panic");
        entry.record.lock().begin_pass(Instant::now());
        Pass(entry)
    }

    fn complete(self) {
        let has_recovered = self.0.record.lock().complete_pass(self.0.clock.now_millis());
        if has_recovered {
            tracing::info!(worker = self.0.name, "A background worker has recovered.");
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.0.record.lock().abandon_pass();
    }
}
