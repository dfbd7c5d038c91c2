//! Tests of the workers' states and logs, with made-up passes.
use super::state::{ERROR_BYTES_MAX, STALLED_AFTER, WARNING_INTERVAL};
use super::*;
use crate::clock::ManualClock;
use WorkerState::{Busy, Done, Failing, Idle, Stalled, Stopped, Waiting};
use std::future::{pending, ready};
use std::time::Duration;
use storage_test_support::log::Log;
use tokio::time::{advance, sleep, timeout};

async fn started() -> (Arc<ManualClock>, Workers, Worker) {
    let clock = Arc::new(ManualClock::at(1_000));
    let workers = Workers::new(clock.clone());
    let worker = workers.scope(async { Worker::start("cleanup") }).await;
    (clock, workers, worker)
}

fn status(workers: &Workers) -> WorkerStatus {
    workers.list().remove(0)
}

async fn run_pass(worker: &Worker, result: Result<(), &str>) {
    assert_eq!(worker.try_pass("Cleanup failed.", ready(result)).await, result.ok());
}

#[tokio::test]
async fn failures_are_counted_until_a_success_and_the_last_error_is_kept() {
    let (clock, workers, worker) = started().await;
    let new = status(&workers);
    assert_eq!((new.state, new.passes, new.last_success_at), (Waiting, 0, None));
    run_pass(&worker, Err("first")).await;
    clock.set(2_000);
    run_pass(&worker, Err("second")).await;
    let failing = status(&workers);
    assert_eq!((failing.state, failing.consecutive_failures), (Failing, 2));
    assert_eq!((failing.last_pass_at, failing.last_success_at), (Some(2_000), None));
    clock.set(3_000);
    run_pass(&worker, Ok(())).await;
    let idle = status(&workers);
    assert_eq!((idle.state, idle.passes, idle.consecutive_failures, idle.last_success_at), (Idle, 3, 0, Some(3_000)));
    assert_eq!(idle.last_error, Some(WorkerError { message: "second".into(), at: 2_000 }));
}

#[tokio::test]
async fn a_pass_that_continues_after_an_error_or_is_postponed_is_not_a_success() {
    let (_, workers, worker) = started().await;
    worker.wait("until the drives are in sync");
    let waiting = status(&workers);
    assert_eq!((waiting.state, waiting.passes), (Waiting, 0));
    assert_eq!(waiting.progress.as_deref(), Some("until the drives are in sync"));
    let skips_a_key = async {
        fail("A key was skipped.", format_args!("x{}", "ü".repeat(ERROR_BYTES_MAX)));
        assert_eq!(status(&workers).state, Failing, "the error shows before the pass ends");
        Ok::<_, String>(())
    };
    assert_eq!(worker.try_pass("Cleanup failed.", skips_a_key).await, Some(()));
    let failed = status(&workers);
    assert_eq!((failed.state, failed.last_success_at, failed.progress), (Failing, None, None));
    assert_eq!(failed.last_error.unwrap().message.len(), ERROR_BYTES_MAX - 1);
}

#[tokio::test(start_paused = true)]
async fn a_pass_that_hangs_shows_how_long_and_is_not_counted_when_cancelled() {
    let (_, workers, worker) = started().await;
    let mut pass = Box::pin(worker.pass(async {
        progress("3 of 7 keys");
        pending::<()>().await;
    }));
    assert!(timeout(Duration::from_secs(90), &mut pass).await.is_err());
    let busy = status(&workers);
    assert_eq!((busy.state, busy.busy_millis, busy.progress.as_deref()), (Busy, Some(90_000), Some("3 of 7 keys")));
    drop(pass);
    let cancelled = status(&workers);
    assert_eq!((cancelled.state, cancelled.busy_millis, cancelled.passes), (Waiting, None, 0));
}

#[tokio::test(start_paused = true)]
async fn a_long_pass_is_stalled_only_while_its_progress_does_not_change() {
    let (_, workers, worker) = started().await;
    let pass = async {
        for (keys, state) in [(1, Busy), (2, Busy), (3, Busy), (3, Stalled), (4, Busy)] {
            progress(format_args!("{keys} keys"));
            sleep(STALLED_AFTER * 2 / 3).await;
            assert_eq!(status(&workers).state, state, "{keys}");
        }
    };
    worker.pass(pass).await;
    assert_eq!(status(&workers).state, Idle);
}

#[tokio::test(start_paused = true)]
async fn a_failure_outside_a_pass_is_logged_once_a_minute() {
    let log = Log::capture();
    for second in 0..2 * WARNING_INTERVAL.as_secs() {
        fail("A key was skipped outside a pass.", second);
        advance(Duration::from_secs(1)).await;
    }
    fail("Something else failed outside a pass.", "broken");
    assert_eq!((log.lines_with("A key was skipped").len(), log.lines_with("Something else").len()), (2, 1));
}

#[tokio::test]
async fn workers_in_one_task_keep_their_errors_apart() {
    let (_, workers, first) = started().await;
    let second = workers.scope(async { Worker::start("other") }).await;
    let fails_later = async {
        tokio::task::yield_now().await;
        fail_quietly("broken");
    };
    tokio::join!(first.pass(fails_later), second.pass(tokio::task::yield_now()));
    assert_eq!(workers.list().iter().map(|worker| worker.state).collect::<Vec<_>>(), [Failing, Idle]);
}

#[tokio::test]
async fn a_worker_that_ends_or_panics_does_not_stay_idle() {
    let (_, workers, worker) = started().await;
    run_pass(&worker, Ok(())).await;
    drop(worker);
    let panics = async {
        let worker = Worker::start_temporary("panics");
        worker.pass(async { panic!("a bug") }).await
    };
    let others = async {
        Worker::start("finishes").finish();
        drop(Worker::start_temporary("removed"));
        assert!(tokio::spawn(inherit(panics)).await.is_err_and(|error| error.is_panic()));
    };
    workers.scope(others).await;
    let all = workers.list();
    let states: Vec<_> = all.iter().map(|worker| (worker.name.as_str(), worker.state)).collect();
    assert_eq!(states, [("cleanup", Stopped), ("finishes", Done), ("panics", Stopped)]);
    assert_eq!(all[2].last_error.as_ref().unwrap().message, "the worker's task panicked");
}

#[tokio::test(start_paused = true)]
async fn a_lasting_error_is_logged_once_and_a_flapping_worker_once_a_minute() {
    let log = Log::capture();
    let (_, _, worker) = started().await;
    let counts = || (log.lines_with("WARN").len(), log.lines_with("has recovered").len());
    for _ in 0..5 {
        run_pass(&worker, Err("disk full")).await;
        advance(WARNING_INTERVAL).await;
    }
    assert_eq!(counts(), (1, 0));
    run_pass(&worker, Ok(())).await;
    assert_eq!(counts(), (1, 1));
    for _ in 0..2 * WARNING_INTERVAL.as_secs() {
        run_pass(&worker, Err("disk full")).await;
        run_pass(&worker, Ok(())).await;
        advance(Duration::from_secs(1)).await;
    }
    assert_eq!(counts(), (3, 3));
}

#[test]
fn a_state_of_a_newer_release_is_read_as_unknown() {
    assert_eq!(serde_json::from_str::<WorkerState>("\"throttled\"").unwrap(), WorkerState::Unknown);
}
