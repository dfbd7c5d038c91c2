//! Waits for facts that become true in the background. A timeout reports the last failure and the logs of the processes
//! that the test has started.
use crate::harness;
use anyhow::{Result, anyhow, ensure};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long something that must happen may take on a busy machine.
pub const DEADLINE: Duration = Duration::from_mins(1);
/// The pause between attempts is a tenth of the time waited so far, or three times the last attempt if that is more, within
/// these bounds. A test that repeats a command thus leaves the cores to the processes that it waits for.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Repeats `attempt` until it succeeds, and returns its value.
///
/// Put every assertion on the awaited state inside it, with [`ensure!`], because related facts are not published at the
/// same instant. A panic is not retried.
pub async fn eventually<T>(attempt: impl AsyncFnMut() -> Result<T>) -> T {
    within(DEADLINE, attempt).await
}

/// Like [`eventually`], for a time limit that is part of what the test checks or depends on its workload.
pub async fn within<T>(limit: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
    let began = Instant::now();
    let mut last = anyhow!("the first attempt has not returned");
    while began.elapsed() < limit {
        let attempt_began = Instant::now();
        match timeout_at(began + limit, Box::pin(attempt())).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => last = error,
            Err(_) => break,
        }
        sleep((began.elapsed() / 10).max(3 * attempt_began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    panic!("not within {limit:?}: {last:#}\n{}", harness::logs());
}

/// Waits until `fact` is true.
pub async fn until(what: &str, fact: impl AsyncFnMut() -> bool) {
    until_within(what, DEADLINE, fact).await;
}

/// Like [`until`], with its own time limit.
pub async fn until_within(what: &str, limit: Duration, mut fact: impl AsyncFnMut() -> bool) {
    within(limit, async || fact().await.then_some(()).ok_or_else(|| anyhow!("{what}"))).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "attempt 2\n")]
async fn an_attempt_that_hangs_times_out_with_the_last_failure() {
    let mut count = 0;
    eventually::<()>(async || {
        count += 1;
        ensure!(count > 2, "attempt {count}");
        std::future::pending().await
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "--no-such-option")]
async fn a_timeout_shows_the_logs_of_the_processes() {
    let dir = tempfile::tempdir().unwrap();
    harness::with_log(harness::command(), &dir.path().join("log")).arg("--no-such-option").status().unwrap();
    until("it is ready", async || false).await;
}
