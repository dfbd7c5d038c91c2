//! Periodically checks the health of the store and the journal and caches the result, so that status reports do not
//! wait for them. Commands that scripts rely on ask the store again first.
use isthmus_backend::{ConsumerUsage, Error, Store, StoreHealth};
use isthmus_journal::Journal;
use isthmus_report::cause::{Failure, JournalCause};
use isthmus_report::{Code, Condition, JournalReport, StoreReport};
use isthmus_support::crash;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::passes::PassStatus;
use tokio::time::{Instant, sleep, timeout};

/// Time between two checks of the store.
const STORE_EVERY: Duration = Duration::from_secs(5);
/// Time between two checks of a store whose redundancy is unknown, as it is right after a start.
const UNKNOWN_STORE_EVERY: Duration = Duration::from_secs(1);
/// How long the store may take to report its health. It is below the timeout of the commands that wait for the report.
const STORE_TIMEOUT: Duration = Duration::from_secs(7);
/// The age at which a report of the store no longer counts. Regular checks replace it earlier, even if they are slow.
const STORE_AGE_MAX: Duration = Duration::from_secs(20);
/// How long a command waits for a store that has just started to compare its drives.
const COMPARISON_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time between two checks during that wait.
const COMPARISON_POLL: Duration = Duration::from_millis(100);
/// Time between two checks of the journal, which counts its rows for it.
const JOURNAL_EVERY: Duration = Duration::from_mins(1);
/// The time between two listings of the store's change feed consumers, for each of which the store counts a backlog.
const CONSUMERS_EVERY: Duration = Duration::from_mins(1);
/// The time between two listings of the consumers grows with their number, at this rate per consumer.
const EVERY_PER_CONSUMER: Duration = Duration::from_millis(30);
/// How long after a start no pass counts as overdue, so that a site that was switched off can catch up.
const PASS_GRACE: Duration = Duration::from_hours(1);

/// A cached value, which is `None` until it is known. Readers get a copy instead of a lock guard, because a caller that held
/// the lock and read the value again would deadlock.
pub(crate) struct LastSeen<T>(Mutex<Option<T>>);

impl<T> Default for LastSeen<T> {
    fn default() -> Self {
        LastSeen(Mutex::new(None))
    }
}

impl<T: Clone> LastSeen<T> {
    pub(crate) fn get(&self) -> Option<T> {
        self.lock().clone()
    }
    pub(crate) fn set(&self, seen: Option<T>) {
        *self.lock() = seen;
    }
    fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock()
    }
}

/// The health of the store, or why it is unknown. `Ok(None)` is a kind of store that does not report its health.
type StoreState = Result<Option<StoreReport>, Unknown>;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Unknown {
    #[error("the store has not reported its health yet")]
    NotYet,
    #[error("the last report of the store is {0} s old")]
    Outdated(u64),
    #[error("the store did not answer within {} s", STORE_TIMEOUT.as_secs())]
    Silent,
    #[error("{0}")]
    Failed(String),
}

/// Whether the store has answered, but does not know its redundancy yet.
fn is_comparing(state: &StoreState) -> bool {
    state.iter().flatten().any(|store| store.redundancy.tolerated_failures.is_none())
}

/// The last known health of the store, its change feed consumers and the journal.
#[derive(Default)]
pub(crate) struct Health {
    /// When the latest completed check of the store began, and its result.
    store: LastSeen<(Instant, StoreState)>,
    pub journal: LastSeen<JournalReport>,
    /// Why the last periodic read of the journal failed, if it did.
    pub journal_failure: LastSeen<Failure<JournalCause>>,
    pub passes: LastSeen<Vec<PassStatus>>,
    pub consumers: LastSeen<Vec<ConsumerUsage>>,
    /// The description of a recent crash of a separate store.
    store_crash: LastSeen<String>,
    watched_since: LastSeen<Instant>,
}

impl Health {
    /// Returns the result of the latest check of the store, unless it is too old.
    pub(crate) fn store(&self) -> StoreState {
        match self.store.get() {
            None => Err(Unknown::NotYet),
            Some((asked_at, _)) if asked_at.elapsed() > STORE_AGE_MAX => {
                Err(Unknown::Outdated(asked_at.elapsed().as_secs()))
            }
            Some((_, state)) => state,
        }
    }

    /// Returns a condition of the Site named `site` for a recent crash of this process, and for one of its store.
    pub(crate) fn crashes(&self, site: &str) -> Vec<Condition> {
        let own = crash::recent().map(|earlier| format!("this process {earlier}"));
        let of_store = self.store_crash.get().map(|earlier| format!("the store {earlier}"));
        let condition = |message| Condition::new(&format!("Site/{site}"), Code::Crashed, message);
        own.into_iter().chain(of_store).map(condition).collect()
    }

    /// Returns a condition of the Site named `site` for each of `passes` that is overdue.
    pub(crate) fn overdue(&self, site: &str, passes: &[PassStatus], now_millis: u64) -> Vec<Condition> {
        if self.watched_since.get().is_none_or(|since| since.elapsed() < PASS_GRACE) {
            return Vec::new();
        }
        let condition = |PassStatus { kind, scope, .. }: &PassStatus| {
            let scope = if scope.is_empty() { "the store" } else { scope.as_str() };
            let message = format!("the {kind} pass of {scope} is overdue: {}", Code::PassOverdue.command());
            Condition::new(&format!("Site/{site}"), Code::PassOverdue, message)
        };
        passes.iter().filter(|pass| pass.due_at < now_millis).map(condition).collect()
    }

    /// Checks the store now, so that [`Health::store`] reflects everything that happened before the call.
    pub(crate) async fn refresh_store(&self, store: &dyn Store) {
        let began = Instant::now();
        while is_comparing(&self.check_store(store.health()).await) && began.elapsed() < COMPARISON_WAIT_MAX {
            sleep(COMPARISON_POLL).await;
        }
    }

    /// Awaits a health request, and caches its result unless that of a later request is already there.
    async fn check_store(&self, request: impl Future<Output = Result<Option<StoreHealth>, Error>>) -> StoreState {
        let asked_at = Instant::now();
        let state = match timeout(STORE_TIMEOUT, request).await {
            Ok(Ok(health)) => Ok(health.map(StoreReport::from)),
            Ok(Err(error)) => Err(Unknown::Failed(error.to_string())),
            Err(_) => Err(Unknown::Silent),
        };
        let mut cached = self.store.lock();
        if cached.as_ref().is_none_or(|(cached_at, _)| *cached_at <= asked_at) {
            *cached = Some((asked_at, state.clone()));
        }
        state
    }

    /// Periodically checks the store, its change feed consumers and the journal, until the future is dropped.
    pub(crate) async fn watch(self: Arc<Self>, store: Arc<dyn Store>, journal: Arc<dyn Journal>) {
        self.watched_since.set(Some(Instant::now()));
        let consumers = async {
            let worker = Worker::start("health/consumers");
            loop {
                let found = worker.try_pass("Cannot list the change feed consumers.", store.consumers()).await;
                let pause = EVERY_PER_CONSUMER * found.as_ref().map_or(0, |found| found.len() as u32);
                self.consumers.set(found);
                sleep(pause.max(CONSUMERS_EVERY)).await;
            }
        };
        let workers = async {
            loop {
                // The check of its health reports a store that does not answer.
                if let Ok(Some(workers)) = store.workers().await {
                    let reporter = workers.into_iter().find(|worker| worker.name == crash::WORKER);
                    self.store_crash.set(reporter.and_then(|worker| worker.last_error).map(|error| error.message));
                }
                self.passes.set(store.passes().await.ok());
                sleep(storage_core::clock::poll_interval(STORE_EVERY)).await;
            }
        };
        let store = async {
            let worker = Worker::start("health/store");
            loop {
                worker.try_pass("Cannot read the health of the store.", self.check_store(store.health())).await;
                let state = self.store();
                let pause = if state.is_err() || is_comparing(&state) { UNKNOWN_STORE_EVERY } else { STORE_EVERY };
                sleep(storage_core::clock::poll_interval(pause)).await;
            }
        };
        let journal = async {
            let worker = Worker::start("health/journal");
            loop {
                self.journal.set(worker.try_pass("Cannot read the size of the journal.", journal.extent()).await);
                sleep(JOURNAL_EVERY).await;
            }
        };
        tokio::join!(store, journal, consumers, workers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    async fn answer(after: Duration, write_quorum: u32) -> Result<Option<StoreHealth>, Error> {
        sleep(after).await;
        Ok(Some(StoreHealth { write_quorum, ..StoreHealth::default() }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_is_unknown_before_its_first_answer_after_a_timeout_and_when_the_answer_is_old() {
        let health = Health::default();
        assert!(health.store().is_err());
        health.check_store(answer(Duration::ZERO, 3)).await.unwrap();
        sleep(STORE_EVERY + STORE_TIMEOUT).await;
        assert!(health.store().is_ok(), "a slow regular check leaves no gap");
        sleep(STORE_AGE_MAX).await;
        assert!(health.store().is_err_and(|why| why.to_string().ends_with("s old")));
        health.check_store(answer(Duration::ZERO, 3)).await.unwrap();
        health.check_store(pending()).await.unwrap_err();
        assert!(health.store().is_err_and(|why| why.to_string().contains("did not answer")));
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_pass_degrades_a_site_that_has_had_time_to_catch_up() {
        use storage_object::passes::{PassKind, Passes};
        let (health, passes) = (Health::default(), Passes::default());
        let _shown = [passes.show(PassKind::Scrub, "drive 3", None, 5), passes.show(PassKind::Lifecycle, "", None, 9)];
        let findings = || {
            let conditions = health.overdue("ams", &passes.list(), 7);
            let mut report = isthmus_report::SiteReport::default();
            report.problems.conditions = conditions;
            Vec::from_iter(report.findings().into_iter().map(|finding| finding.message))
        };
        health.watched_since.set(Some(Instant::now()));
        assert!(findings().is_empty());
        sleep(PASS_GRACE).await;
        assert_eq!(findings(), ["the scrub pass of drive 3 is overdue: isthmus status --workers"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_does_not_replace_that_of_a_later_request() {
        let health = Health::default();
        let later = async {
            sleep(Duration::from_secs(1)).await;
            health.check_store(answer(Duration::ZERO, 2)).await
        };
        let (first, second) = tokio::join!(health.check_store(answer(Duration::from_secs(2), 1)), later);
        assert_ne!(first, second);
        assert_eq!(health.store(), second);
    }
}
