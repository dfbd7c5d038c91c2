//! Tests adding, draining and removing pools on one machine, with the commands that operators use.
mod contents;
mod reports;
mod startup;

use crate::faults::mesh::alike;
use crate::harness::cores;
use crate::harness::fleet::Fleet;
use crate::harness::fleet::load::{Load, Settings, body};
use crate::harness::fleet::oracle::Oracle;
use crate::harness::rng::Rng;
use crate::harness::{Site, tail};
use crate::integrations::events::until;
use crate::operations::commands::ended;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_api::{PoolList, PoolReport};
use storage_object::pools::PoolState;

const DEADLINE: Duration = Duration::from_mins(3);

/// Runs a command line in a directory, checks its exit code and returns its output.
async fn isthmus(dir: &Path, line: &str, code: i32) -> String {
    let mut command = crate::harness::async_command();
    let output = command.args(line.split(' ')).current_dir(dir).kill_on_drop(true).output();
    let output = tokio::time::timeout(DEADLINE, output).await;
    ended(&output.unwrap_or_else(|_| panic!("{line} does not end:\n{}", tail(&dir.join("log")))).unwrap(), code)
}

/// Runs `isthmus storage pool` in a site's directory.
pub async fn pool(site: &Site, line: &str, code: i32) -> String {
    isthmus(&site.dir, &format!("storage pool {line}"), code).await
}

pub async fn pools(site: &Site) -> Vec<PoolReport> {
    serde_json::from_str::<PoolList>(&pool(site, "list -o json", 0).await).unwrap().pools
}

#[track_caller]
fn says(output: &str, expected: &str) {
    assert!(output.contains(expected), "{expected:?} is not in: {output}");
}

/// Drains and removes pool 1, and deletes its drives.
async fn retire_first_pool(site: &Site) {
    says(&pool(site, "drain 1 --wait", 0).await, "DRAINED");
    site.until_succeeds("storage pool remove 1").await;
    fs::remove_dir_all(site.dir.join("drives")).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a drain under load"]
async fn a_replicated_store_moves_to_a_new_pool_under_load_despite_a_kill() {
    let _core = cores::reserve().await;
    let (mut rng, _replay) = Rng::of("a_replicated_store_moves_to_a_new_pool", 0x9001);
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let (fra, oracle) = (&fleet.sites[0], Arc::new(Oracle::default()));
    let settings = Settings { clients: 2, pause: Duration::from_millis(60), prefix: "" };
    let loads = [0, 1].map(|place| Load::start(place, &fleet.sites[place], &oracle, settings, &mut rng));
    let more_writes = async || {
        let before = oracle.counts().acked;
        until("clients write", fra, async || oracle.counts().acked > before + 30).await;
    };
    more_writes().await;
    // The drain cannot finish before the kill, because it leaves the versions that the link has not sent.
    isthmus(&fra.dir, "peer suspend ams", 0).await;
    more_writes().await;
    says(&pool(fra, "add --drives new/{0...3}", 0).await, "ADDED  pool 2");
    pool(fra, "drain 1", 0).await;
    says(&pool(fra, "remove 1", 64).await, "still draining");
    says(&pool(fra, "cancel 1", 0).await, "CANCELLED");
    says(&pool(fra, "cancel 1", 0).await, "was not draining");
    assert_eq!(pools(fra).await[0].state, PoolState::Active);
    pool(fra, "drain 1", 0).await;
    let has_moved = async || pools(fra).await[0].drain.as_ref().is_some_and(|drain| drain.waiting_for.is_some());
    until("the drain waits for the link", fra, has_moved).await;
    reports::assert_wait_is_shown_only_to_inspectors(fra).await;
    says(&pool(fra, "drain 1 --wait", 1).await, "the link of orders to ams is suspended; run: isthmus peer resume ams");
    fra.kill().await;
    fra.start().await;
    assert_eq!(pools(fra).await[0].state, PoolState::Draining);
    isthmus(&fra.dir, "peer resume ams", 0).await;
    retire_first_pool(fra).await;
    more_writes().await;
    for load in loads {
        load.stop().await;
    }
    fleet.drained(DEADLINE).await;
    alike(&fleet, &oracle).await;
    fleet.no_alarm();
}

#[tokio::test]
async fn plan_states_the_space_and_the_failures_that_a_layout_survives() {
    let plan = async |line: &str, code| isthmus(Path::new("."), &format!("storage plan {line}"), code).await;
    let fields = "sets usable_bytes data_survives/drives_per_set data_survives/nodes writes_continue/drives_per_set \
                  writes_continue/nodes data_shards_while_node_down";
    for (layout, expected) in [
        ("--drives 1", json!([1, 1_500_000, 0, 0, 0, 0, null])),
        ("--drives 4 --parity 1", json!([1, 4_500_000, 1, 0, 0, 0, null])),
        ("--drives 24", json!([2, 24_000_000, 4, 0, 3, 0, null])),
        ("--nodes 3 --drives 1", json!([1, 3_000_000, 1, 1, 1, 1, 1])),
        ("--nodes 3 --drives 2", json!([1, 4_500_000, 3, 1, 2, 1, 2])),
        ("--nodes 3 --drives 4 --parity 4", json!([1, 12_000_000, 4, 1, 4, 1, 4])),
        ("--nodes 4 --drives 4", json!([1, 12_000_000, 8, 2, 4, 1, null])),
        ("--nodes 4 --drives 4 --parity 4", json!([1, 18_000_000, 4, 1, 4, 1, 8])),
        ("--nodes 8 --drives 4", json!([2, 36_000_000, 4, 2, 2, 1, null])),
        ("--nodes 16 --drives 1", json!([1, 18_000_000, 4, 4, 3, 2, null])),
    ] {
        let shown: Json =
            serde_json::from_str(&plan(&format!("{layout} --drive-size 1.5MB -o json"), 0).await).unwrap();
        let values = fields.split(' ').map(|field| shown.pointer(&format!("/{field}")).unwrap().clone());
        assert_eq!(values.collect::<Json>(), expected, "{layout}");
    }
    says(
        include_str!("../../docs/operations/capacity-planning.md"),
        &plan("--nodes 8 --drives 4 --drive-size 4TB", 0).await,
    );
    says(&plan("--nodes 3 --drives 2", 0).await, "they survive the further loss of any 1 node, or any 2 drives");
    for impossible in ["--drives 17", "--drives 4 --parity 3", "--nodes 2 --drives 4", "--drives 4 --drive-size 4"] {
        plan(impossible, 64).await;
    }
}

#[tokio::test]
async fn plan_states_what_the_loss_of_a_zone_does() {
    for (layout, verdict) in [
        ("4 --zones 4", "survive the loss of any one zone"),
        ("4 --zones 3", "losing zone 1 stops writes"),
        ("8 --zones 3", "losing zone 1 or 2 loses data, and losing zone 3 stops writes"),
    ] {
        says(&isthmus(Path::new("."), &format!("storage plan --drives 2 --nodes {layout}"), 0).await, verdict);
    }
}
