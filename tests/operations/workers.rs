//! Tests `isthmus status --workers` against real processes: a site, and a replicator whose store is another process.
use crate::fields::separate_roles;
use crate::harness::fleet::Fleet;
use crate::harness::{Site, free_ports};
use crate::integrations::events::until;
use crate::operations::commands::ended;
use isthmus_report::WorkersReport;
use serde_json::json;
use std::fs;
use storage_core::worker::{WorkerState, WorkerStatus};

/// Returns the command's exit code and report, or `None` if the process does not answer.
async fn workers(site: &Site) -> Option<(i32, WorkersReport)> {
    let output = site.cli(&["status", "--workers", "--json"]).await;
    Some((output.status.code()?, serde_json::from_slice(&output.stdout).ok()?))
}

async fn worker(site: &Site, name: &str) -> Option<WorkerStatus> {
    let (_, report) = workers(site).await?;
    report.store.into_iter().flatten().chain(report.replicator).find(|worker| worker.name == name)
}

async fn is(site: &Site, name: &str, state: WorkerState) -> bool {
    worker(site, name).await.is_some_and(|worker| worker.state == state)
}

fn names(workers: &[WorkerStatus]) -> String {
    workers.iter().map(|worker| worker.name.as_str()).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_lists_its_workers_and_shows_one_that_fails_and_recovers() {
    let fleet = Fleet::start(&["fra", "ams"], 1).await;
    let site = &fleet.sites[0];
    until("the first passes succeed", site, async || {
        is(site, "heal", WorkerState::Idle).await
            && is(site, "bucket-check/orders/ams", WorkerState::Idle).await
            && is(site, "consumer-cleanup", WorkerState::Done).await
            && is(site, "received/ams", WorkerState::Idle).await
            && worker(site, "data-loss-check").await.is_some()
            && worker(site, "rule-windows/ams").await.is_some()
    })
    .await;
    let (code, report) = workers(site).await.expect("the site answers");
    assert_eq!(code, 0, "{report:?}");
    // A worker whose task is spawned outside the registry's scope would be missing here.
    assert_eq!(
        names(&report.store.expect("the store is in this process")),
        "accounts accounts-reload cleanup damage-review delete-log drain drive-check/0 drive-deadlines events forecast gc/0 \
         heal inventory lifecycle pool-configuration pool-map publication quotas read-repair scrub/0 tier-check tier-restore \
         tier-sweep tombstones"
    );
    assert_eq!(
        names(&report.replicator),
        "bucket-check/orders/ams catch-up-check \
         certificate/peer-listener certificate/peer/ams changed-buckets consumer-cleanup data-loss-check destinations \
         drill-cleanup drill-deadlines erasures health/consumers health/journal health/store jobs journal-reload lag-history \
         lifecycle-sources link-leases link-planner lost-versions migrations open-writes peer-users received/ams resources \
         restores resync rule-windows/ams site-replication stale-chunks store-users suspensions unsent-versions \
         verify/orders/ams"
    );

    // A directory cannot be read as a file, and its name gets into the error.
    let unreadable = site.dir.join("rules/a\u{1b}[2J\nOK.yaml");
    fs::create_dir(&unreadable).expect("create a directory");
    until("reading the resources fails", site, async || is(site, "resources", WorkerState::Failing).await).await;
    let table = ended(&site.cli(&["status", "--workers"]).await, 1);
    assert!(table.starts_with("DEGRADED  ") && table.contains("a\\u{1b}[2J\\nOK.yaml"), "{table}");
    assert!(!table.contains('\u{1b}'), "{table:?}");

    fs::remove_dir(&unreadable).expect("remove the directory");
    until("the worker recovers", site, async || is(site, "resources", WorkerState::Idle).await).await;
    let recovered = worker(site, "resources").await.expect("it is listed");
    assert!(recovered.consecutive_failures == 0 && recovered.last_error.is_some(), "{recovered:?}");
    let log = site.log();
    assert_eq!(log.matches("Cannot read the rules directory or a file in it").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replicator_lists_the_workers_of_its_store_or_reports_them_as_unknown() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    let [api] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let [store, replicator] = separate_roles(site, &api, json!({"store": {"drives": ["disk"]}}), json!({}));

    replicator.spawn();
    until("the health check fails", site, async || is(site, "health/store", WorkerState::Failing).await).await;
    let (code, report) = workers(site).await.expect("the replicator answers");
    assert_eq!((code, &report.store), (2, &None));
    assert!(names(&report.replicator).contains("certificate/store-client"), "{report:?}");
    assert!(names(&report.replicator).contains("proxied-reads"), "{report:?}");
    let table = ended(&site.cli(&["status", "--workers"]).await, 2);
    assert!(table.starts_with("UNKNOWN  cannot list the store's workers: ") && table.contains(&api), "{table}");

    store.spawn();
    until("the store's workers are listed", site, async || is(site, "heal", WorkerState::Idle).await).await;
    assert!(worker(site, "certificate/private-api").await.is_some());
    let has_passes = async || String::from_utf8_lossy(&site.cli(&["status"]).await.stdout).contains("scrub not yet");
    until("the store's passes are shown", site, has_passes).await;
}
