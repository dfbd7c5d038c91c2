//! Tests what a running store reports about its pools, and to whom.
use super::*;
use crate::harness::fleet::SECRET_KEY;
use crate::harness::rewrite;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};

/// Waits until `pool list` exits with 1 and prints `expected`.
async fn until_degraded(site: &Site, expected: &str) {
    until(expected, site, async || {
        let output = site.cli(&["storage", "pool", "list"]).await;
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains(expected)
    })
    .await;
}

/// Checks who sees why the drain of pool 1 waits, because the reason quotes an object key.
pub(super) async fn assert_wait_is_shown_only_to_inspectors(site: &Site) {
    let statement = json!({"Effect": "Allow", "Action": ["admin:ServerInfo", "admin:Decommission"]});
    fs::write(site.dir.join("ops.json"), json!({"Version": "2012-10-17", "Statement": [statement]}).to_string())
        .unwrap();
    fs::write(site.dir.join("ops.key"), SECRET_KEY).unwrap();
    isthmus(&site.dir, "policy add ops ops.json", 0).await;
    isthmus(&site.dir, "user add ops --policy ops --access-key ops --secret-key-file ops.key", 0).await;
    let command = |line: &str| {
        let mut command = crate::harness::async_command();
        command.args(line.split(' ')).current_dir(&site.dir).kill_on_drop(true);
        command.envs([("ISTHMUS_ACCESS_KEY", "ops"), ("ISTHMUS_SECRET_KEY", SECRET_KEY)]);
        command
    };
    for line in ["status", "storage pool list", "storage pool drain 1"] {
        until(line, site, async || {
            let output = command(line).args(["--site", &site.endpoint]).output().await.unwrap();
            String::from_utf8_lossy(&output.stdout).contains("waiting: the details need admin:InspectObjects")
        })
        .await;
    }

    // The reason is hidden from this user, so the command keeps waiting.
    let mut waiting = command("storage pool drain 1 --wait");
    let mut waiting = waiting.args(["--site", &site.endpoint]).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(waiting.stderr.take().unwrap()).lines();
    let shown = async { while !lines.next_line().await.unwrap().unwrap().contains("waiting: ") {} };
    tokio::time::timeout(DEADLINE, shown).await.expect("the progress is printed without a terminal");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_running_store_reports_a_configuration_that_it_could_not_start_with() {
    let fleet = Fleet::start(&["fra"], 2).await;
    let site = &fleet.sites[0];
    says(&isthmus(&site.dir, "storage nodes", 64).await, "has no nodes");
    pool(site, "add --drives a b", 0).await;
    let file = site.dir.join("site.yaml");
    let mut entry = r#"{id: 2, drives: ["a", "b"]}"#;
    for (edited, expected) in [
        ("{id: 2, drives: [a, b, c]}", "3 instead of 2 drives"),
        ("{id: 2, drives: [a, b], parity: 0}", "parity 0 instead of 1"),
        ("{id: 3, drives: ['c{0...3}']}", "has a range"),
        ("{id: 3, drives: [c, d]}", "pool 2 is in use, but no longer configured"),
    ] {
        rewrite(&file, entry, edited);
        entry = edited;
        until_degraded(site, expected).await;
    }
    until("status names the pool", site, async || {
        let output = site.cli(&["status"]).await;
        !output.status.success() && String::from_utf8_lossy(&output.stdout).contains("no longer configured")
    })
    .await;
    rewrite(&file, entry, "{id: 2, drives: [a, b]}\n    - {id: 3, drives: [c, d]}");
    until("status is healthy again", site, async || site.cli(&["status"]).await.status.success()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_drained_pool_has_no_workers_and_an_unreadable_one_is_reported() {
    let fleet = Fleet::start(&["fra"], 2).await;
    let site = &fleet.sites[0];
    let workers = async || String::from_utf8(site.cli(&["status", "--workers"]).await.stdout).unwrap();
    let lists = |table: &str, name: &str| table.lines().any(|line| line.split(' ').next() == Some(name));
    let old = ["heal", "drive-deadlines", "drive-check/0", "gc/0", "scrub/0"];
    let has_workers = async |is_old_listed: bool| {
        let table = workers().await;
        lists(&table, "gc/2000") && old.iter().all(|name| lists(&table, name) == is_old_listed)
    };
    pool(site, "add --drives new/0 new/1", 0).await;
    until("both pools have workers", site, async || has_workers(true).await).await;
    pool(site, "drain 1 --wait", 0).await;
    until("only pool 2 has workers", site, async || has_workers(false).await).await;
    says(&workers().await, " 0 stopped");

    fs::rename(site.dir.join("new"), site.dir.join("unmounted")).unwrap();
    until_degraded(site, "too few drives are online to read pool 2").await;
    let names_drive = |line: &str| {
        let line: Json = serde_json::from_str(line).unwrap_or_default();
        line["level"] == "ERROR" && line["fields"]["path"].as_str().is_some_and(|path| path.ends_with("new/1"))
    };
    let is_logged = async || site.log().lines().any(names_drive);
    until("the log names the drive's directory", site, is_logged).await;
}
