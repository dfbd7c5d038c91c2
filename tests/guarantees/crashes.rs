//! A task that dies ends its process, and the site reports that after the restart.
use super::sites::Sites;
use crate::harness::Layout;
use serde_json::json;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_core::worker::{Worker, Workers};
use tokio_util::sync::CancellationToken;

const PANICKING: &str = "ISTHMUS_TEST_PANICKING_WORKER";

/// Makes a worker of a site's last process panic, and expects `reason` after the restart until the record is deleted.
async fn crash(layout: Layout, worker: &str, reason: &str) {
    let sites = Sites::write(&[layout, Layout::OneProcess], json!({})).await;
    let site = &sites.all[0];
    site.processes.iter().for_each(|process| process.set("ISTHMUS_TEST_POLL_MILLIS", "200"));
    let process = site.processes.last().unwrap();
    process.set(PANICKING, worker);
    process.spawn();
    assert_eq!(process.ended().await.code(), Some(70));
    assert!(process.take_panic().unwrap().contains("a test has asked"));

    process.set(PANICKING, "");
    site.spawn_all();
    let record = process.config().with_added_extension("crashed");
    let remedy = format!("delete {}", record.display());
    let is_reported = |report: &isthmus_report::SiteReport| {
        report.findings().iter().any(|it| it.code.word() == reason && it.message.contains(&remedy))
    };
    site.until_status("the crash is reported", is_reported).await;
    let series = format!("isthmus_process_crashed{{site=\"fra\"}} {}", u8::from(layout == Layout::OneProcess));
    assert!(site.page("/metrics").await.contains(&series));
    std::fs::remove_file(record).unwrap();
    site.until_status("the crash is forgotten", |report| !is_reported(report)).await;
}

#[tokio::test]
async fn a_panic_in_the_replicator_ends_the_process_and_degrades_the_site() {
    crash(Layout::OneProcess, "health/journal", "Crashed").await;
}

#[tokio::test]
async fn a_panic_in_a_separate_store_degrades_the_site() {
    crash(Layout::SeparateRoles, "heal", "Crashed").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_panic_in_a_node_degrades_the_site() {
    crash(Layout::FourNodes, "node/accounts-reload", "NodeProblem").await;
}

#[tokio::test]
async fn a_panic_fails_the_test_even_if_the_log_is_gone() {
    let mut sites = Sites::write(&[Layout::OneProcess; 2], json!({})).await;
    let site = sites.all.remove(0);
    site.set(PANICKING, "health/journal");
    site.spawn_all();
    site.ended().await;
    std::fs::remove_file(site.dir.join("log")).unwrap();
    assert!(catch_unwind(AssertUnwindSafe(move || drop(site))).is_err());
}

#[tokio::test(start_paused = true)]
async fn only_a_worker_that_should_keep_running_must_not_end() {
    let is_fatal = async |work: fn()| {
        let workers = Workers::new(Arc::new(SystemClock));
        let stop = CancellationToken::new();
        let supervisor = tokio::spawn(workers.supervise(&stop));
        workers.scope(async { work() }).await;
        tokio::time::sleep(Duration::from_mins(1)).await;
        stop.cancel();
        supervisor.await.is_err()
    };
    assert!(is_fatal(|| drop(Worker::start("loop"))).await);
    assert!(!is_fatal(|| drop(Worker::start_temporary("bucket"))).await);
    assert!(!is_fatal(|| Worker::start("once").finish()).await);
    assert!(!is_fatal(|| Worker::start("once").give_up()).await);
}
