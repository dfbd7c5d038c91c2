//! Tests what real processes report about redundancy while drives are removed, returned and swapped.
use crate::fields::{patch, separate_roles};
use crate::harness::fleet::Fleet;
use crate::harness::{Site, free_ports, http, local};
use crate::integrations::events::until;
use crate::operations::commands::ended;
use bytes::Bytes;
use serde_json::json;
use std::fs;
use std::path::PathBuf;

const HEAL_STATUS: &[&str] = &["storage", "status"];
const TOLERATED: &str = "isthmus_store_tolerated_drive_failures{site=\"fra\"}";

fn drive(site: &Site, slot: usize) -> PathBuf {
    site.dir.join(format!("drives/{slot}"))
}

fn shelf(site: &Site, slot: usize) -> PathBuf {
    site.dir.join(format!("shelf{slot}"))
}

fn remove_drive(site: &Site, slot: usize) {
    fs::rename(drive(site, slot), shelf(site, slot)).expect("move the drive away");
}

/// Waits until the output of a command contains `text`, and the command exits with `code`.
async fn until_it_says(site: &Site, command: &[&str], code: i32, text: &str) {
    until(text, site, async || {
        let output = site.cli(command).await;
        output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(text)
    })
    .await;
}

/// Returns a successful response from an admin port.
async fn get(address: impl std::fmt::Display, path: &str) -> String {
    let response = http::send(address, &format!("GET {path}"), "").await.expect(path);
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.text()
}

async fn put_objects(site: &Site, prefix: &str) -> Vec<(String, String)> {
    let mut versions = Vec::new();
    for number in 0..20 {
        let key = format!("{prefix}/{number}");
        let id = site.s3().put(&key, Bytes::from(vec![number; 20_000])).await.expect("the store accepts writes");
        versions.push((key, id));
    }
    versions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_is_healthy_only_when_returned_and_swapped_drives_hold_the_data() {
    let fleet = Fleet::start(&["fra"], 4).await;
    let site = &fleet.sites[0];
    let mut versions = put_objects(site, "before").await;
    until_it_says(site, &["status"], 0, "SAFETY  fully redundant: the data survives the loss of 2 drives").await;

    assert!(site.stop().await.success());
    remove_drive(site, 0);
    site.start().await;
    versions.extend(put_objects(site, "meanwhile").await);
    until_it_says(
        site,
        &["status"],
        1,
        "redundancy is reduced: the data survives the loss of 1 more drive instead of 2",
    )
    .await;
    let metrics = site.metrics().await;
    assert!(metrics.contains(&format!("{TOLERATED} 1\n")) && metrics.matches(TOLERATED).count() == 1, "{metrics}");
    for probe in ["/livez", "/readyz"] {
        get(local(site.admin_port), probe).await;
    }

    assert!(site.stop().await.success());
    fs::rename(shelf(site, 0), drive(site, 0)).expect("return the drive");
    site.start().await;
    until_it_says(site, &["status"], 0, "HEALTHY").await;
    // The verdict is taken at its word: each disk is swapped as soon as the command allows it.
    for slot in [1, 2, 3] {
        remove_drive(site, slot);
        fs::create_dir(drive(site, slot)).expect("insert an empty disk");
        until_it_says(site, HEAL_STATUS, 0, "WHOLE").await;
        assert!(drive(site, slot).join("log").exists(), "WHOLE, although drive {slot} is still empty");
    }

    site.kill().await;
    for slot in [1, 2] {
        fs::remove_dir_all(drive(site, slot)).expect("lose the drive");
    }
    site.start().await;
    for (key, id) in &versions {
        site.s3().read(key, id).await.expect("the returned drive and the last new one hold every version");
    }
    until_it_says(site, &["status"], 1, "the store is read-only: 2 of 4 drives accept writes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_separate_replicator_reports_the_redundancy_of_its_store_only_while_the_store_answers() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    let [api, store_admin, replicator_admin] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let drives = ["drives/0", "drives/1", "drives/2", "drives/3"];
    let store = json!({"store": {"drives": drives}, "admin_listen": store_admin});
    let [store, replicator] = separate_roles(site, &api, store, json!({"admin_listen": replicator_admin}));
    store.spawn();
    replicator.spawn();
    until_it_says(site, HEAL_STATUS, 0, "fully redundant: the data survives the loss of 2 drives").await;

    remove_drive(site, 3);
    assert_ne!(site.cli(HEAL_STATUS).await.status.code(), Some(0), "the answer is not a cached one");
    for admin in [&store_admin, &replicator_admin] {
        until("the gauge falls", site, async || get(admin, "/metrics").await.contains(&format!("{TOLERATED} 1\n")))
            .await;
    }

    store.kill().await;
    assert!(ended(&site.cli(HEAL_STATUS).await, 2).starts_with("UNKNOWN"));
    assert!(ended(&site.cli(&["status"]).await, 1).starts_with("DEGRADED"));
    assert!(!get(&replicator_admin, "/metrics").await.contains(TOLERATED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rebuild_keeps_to_its_rate_tells_the_time_left_and_follows_a_new_rate() {
    let fleet = Fleet::write(&["fra"], 4).await;
    let site = &fleet.sites[0];
    let limit = |rate: &str| patch(site, "site.yaml", json!({"store": {"limits": {"rebuild_bytes_per_second": rate}}}));
    limit("64Ki");
    site.start().await;
    // Each drive gets half of the 32 MiB, which takes 256 s.
    for number in 0..128 {
        site.s3().put(&number.to_string(), Bytes::from(vec![7; 256 << 10])).await.expect("the store accepts writes");
    }
    remove_drive(site, 3);
    fs::create_dir(drive(site, 3)).expect("insert an empty disk");
    until("about four minutes are left", site, async || {
        let output = site.cli(&["status", "--output", "json"]).await;
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        status["store"]["drives"][3]["healing"]["seconds_left"].as_u64().is_some_and(|left| (200..400).contains(&left))
    })
    .await;
    site.restart().await;
    until("the waiting collection is reported", site, async || {
        let output = site.cli(&["status", "--output", "json"]).await;
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        status["passes"].as_array().is_some_and(|passes| passes.iter().any(|pass| pass["kind"] == "collection"))
    })
    .await;
    limit("1Gi");
    until_it_says(site, HEAL_STATUS, 0, "WHOLE").await;
}
