//! Tests the state and the log of a worker whose drive rebuild fails.
use crate::fixture::body;
use crate::{Healer, NewObject, Objects, Versioning};
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_core::worker::WorkerState::{Failing, Stopped, Waiting};
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_test_support::log::Log;
use storage_test_support::memory::{MemoryBay, MemoryDisk};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn a_rebuild_that_fails_logs_a_warning_and_is_the_last_error_of_its_worker() {
    let log = Log::capture();
    let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(&MemoryBay::format(4, 2)).into_iter().unzip();
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
    objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    objects.operations.put("bucket", "key", NewObject::default(), body("data")).await.unwrap();
    let healer = Healer::new(objects.clone(), slots.clone(), 0);
    bays[0].replace(MemoryDisk::default());
    healer.look_at(&slots[0]).await;
    assert_eq!(log.lines_with("Drive rebuild started.").len(), 1);
    // Too few drives are left to rebuild from.
    bays[1].replace(MemoryDisk::default());
    bays[2].replace(MemoryDisk::default());

    let stop = CancellationToken::new();
    let named = |name: &str| objects.workers().list().into_iter().find(|worker| worker.name == name);
    let first_pass = async {
        while named("heal").is_none_or(|heal| heal.passes == 0) {
            sleep(Duration::from_millis(10)).await;
        }
        (named("heal").unwrap(), named("tombstones").unwrap())
    };
    let (heal, tombstones) = tokio::select! {
        () = objects.workers().scope(healer.run(&stop)) => unreachable!("it was not stopped"),
        seen = timeout(Duration::from_mins(1), first_pass) => seen.expect("a pass ends"),
    };
    assert_eq!((heal.state, heal.last_success_at), (Failing, None));
    assert_eq!((tombstones.state, tombstones.last_success_at), (Waiting, None));
    let error = heal.last_error.unwrap().message;
    // Only the first failure is logged, and each may describe the pulled drives differently.
    let cause = "too few drives answered to read the change feed";
    assert!(error.contains(cause), "{error}");
    let warnings = log.lines_with("Cannot finish the drive rebuild yet");
    assert_matches!(&warnings[..], [line] if line.contains("WARN") && line.contains(cause), "{warnings:?}");
    assert_eq!(named("heal").unwrap().state, Stopped, "its future was dropped");
}
