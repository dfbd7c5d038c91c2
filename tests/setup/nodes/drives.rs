//! Tests pools that consist of further drives of a store's nodes, on three nodes and while clients write.
use super::{Site, arrives, commands_in, prints, said, start, succeeds, until};
use crate::harness;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_drive::folder;
use tokio::task::JoinHandle;

const ADD: &str = "storage pool add --site 1 --drives new/{0...1}";

/// Creates a site with the bucket `photos`, whose nodes are in the directories `1` to `3`.
async fn three_nodes(dir: &Path) -> Vec<Site> {
    fs::create_dir(dir.join("new")).unwrap();
    let addresses = harness::free_ports::<3>().map(|port| format!("127.0.0.1:{port}")).join(",");
    let first = start(dir, "1", &format!("fra --listen 127.0.0.1:0 --bucket photos --nodes {addresses}")).await;
    until("the commands are printed", async || commands_in(&first.log()).len() == 2 && first.log().ends_with('\n'))
        .await;
    let lines = commands_in(&first.log());
    let mut nodes = vec![first];
    for (number, line) in (2..).zip(lines) {
        nodes.push(start(dir, &number.to_string(), &format!("fra {}", line.split_once(' ').unwrap().1)).await);
    }
    succeeds(dir, "status --site 1").await;
    nodes
}

fn configuration(dir: &Path, node: usize) -> String {
    fs::read_to_string(dir.join(format!("{node}/fra/store.yaml"))).unwrap()
}

/// Returns content that depends on the key. The shards of every sixteenth object are files.
fn content(number: usize) -> Vec<u8> {
    format!("{number:08}").repeat(if number.is_multiple_of(16) { 600_000 } else { 100 }).into_bytes()
}

/// A client that writes and reads through one node, with the SDK's default retries.
struct Load {
    is_done: Arc<AtomicBool>,
    /// Returns the numbers of the acknowledged objects, and the errors.
    task: JoinHandle<(Vec<usize>, Vec<String>)>,
}

impl Load {
    fn start(node: &Site, first_number: usize) -> Load {
        let (s3, is_done) = (node.s3.clone(), Arc::new(AtomicBool::new(false)));
        let has_ended = is_done.clone();
        let task = tokio::spawn(async move {
            let (mut written, mut errors) = (Vec::new(), Vec::new());
            for number in (first_number..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                let put = s3.put_object().bucket("photos").key(number.to_string()).body(content(number).into());
                match put.send().await {
                    Ok(_) => written.push(number),
                    Err(error) => errors.push(format!("{error:?}")),
                }
                if let Some(earlier) = written.get(written.len() / 2) {
                    let read = s3.head_object().bucket("photos").key(earlier.to_string()).send().await;
                    errors.extend(read.err().map(|error| format!("{error:?}")));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            (written, errors)
        });
        Load { is_done, task }
    }

    async fn finish(self) -> (Vec<usize>, Vec<String>) {
        self.is_done.store(true, Ordering::Relaxed);
        let (written, errors) = self.task.await.unwrap();
        assert!(!written.is_empty(), "{errors:?}");
        (written, errors)
    }
}

async fn holds(node: &Site, numbers: &[usize]) {
    for number in numbers {
        assert!(arrives(&node.s3, &number.to_string()).await == content(*number), "object {number} has changed");
    }
}

/// Whether a node has a file open below a directory, so that its disk could not be unmounted.
fn uses(node: &Site, dir: &Path) -> bool {
    let open = fs::read_dir(format!("/proc/{}/fd", node.id())).unwrap().flatten();
    open.filter_map(|entry| fs::read_link(entry.path()).ok()).any(|file| file.starts_with(dir))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_store_moves_to_new_disks_in_its_machines_without_a_failed_request() {
    let dir = tempfile::tempdir().unwrap();
    let dir = &dir.path().canonicalize().unwrap();
    let nodes = three_nodes(dir).await;
    let load = Load::start(&nodes[1], 0);

    // One node's mistake changes no node.
    let before = configuration(dir, 1);
    fs::create_dir(dir.join("new/1-node3")).unwrap();
    fs::write(dir.join("new/1-node3/notes"), "not a drive").unwrap();
    let refusal = said(dir, ADD, 64);
    assert!(refusal.contains("nothing has changed: node3") && configuration(dir, 1) == before, "{refusal}");
    fs::remove_file(dir.join("new/1-node3/notes")).unwrap();

    for _ in 0..2 {
        assert!(said(dir, ADD, 0).contains("pool 2 is active"));
    }
    prints(dir, "storage nodes --site 3/fra", &["HEALTHY", "1,2 ", "2,2004,2005"]).await;
    succeeds(dir, "storage pool drain 1 --wait --site 2").await;
    assert!(uses(&nodes[2], &dir.join("3/fra/drives")));
    assert!(said(dir, "storage pool remove 1 --site 3", 0).contains("its drives can be unplugged"));
    for (number, node) in (1..).zip(&nodes) {
        let old = dir.join(format!("{number}/fra/drives"));
        until("the old drives are released", async || !uses(node, &old)).await;
        fs::remove_dir_all(old).unwrap();
    }
    let (written, errors) = load.finish().await;
    assert_eq!(errors, Vec::<String>::new());

    // The nodes find each other and their Raft state again, although the pool that has named them is gone.
    for node in &nodes {
        node.kill().await;
    }
    nodes[..2].iter().for_each(|node| node.spawn());
    holds(&nodes[0], &written).await;
    nodes[2].spawn();
    succeeds(dir, "status --site 3").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: a rebuild and a drain under load"]
async fn a_node_with_two_pools_is_replaced_and_a_drain_outlasts_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut nodes = three_nodes(dir).await;
    let load = Load::start(&nodes[1], 0);
    said(dir, ADD, 0);
    succeeds(dir, "storage status --site 1").await;

    nodes.pop().unwrap().kill().await;
    for lost in ["3", "new/0-node3", "new/1-node3"] {
        fs::remove_dir_all(dir.join(lost)).unwrap();
    }
    assert!(said(dir, "storage pool add --site 1 --drives new/2", 64).contains("node3"));
    fs::write(dir.join("token"), said(dir, "serve 1/fra --print-token", 0)).unwrap();
    assert!(said(dir, "serve other --token-file token --node node3", 64).contains("1 in pool 1, 2 in pool 2"));
    nodes.push(start(dir, "3", "fra --token-file ../token --node node3 --listen 127.0.0.1:0 --drives a b c").await);
    succeeds(dir, "storage status --site 3").await;
    assert_eq!(["a", "b", "c"].map(|drive| folder::inspect(&dir.join("3").join(drive)).unwrap().slot), [2, 4, 5]);
    let (mut written, _) = load.finish().await;
    nodes[0].kill().await;
    holds(&nodes[2], &written).await;
    nodes[0].spawn();
    succeeds(dir, "storage status --site 1").await;

    let load = Load::start(&nodes[1], 1_000_000);
    succeeds(dir, "storage pool drain 2 --site 1").await;
    for node in [&nodes[0], &nodes[2]] {
        node.kill().await;
        node.spawn();
        succeeds(dir, "storage nodes --site 2/fra").await;
    }
    succeeds(dir, "storage pool drain 2 --wait --site 2").await;

    // A node that misses the removal keeps its entry, until the command is repeated as it says.
    nodes[0].kill().await;
    prints(dir, "storage pool remove 2 --site 2", &["repeat the command", "node1"]).await;
    nodes[0].spawn();
    prints(dir, "storage pool remove 2 --site 2", &["its drives can be unplugged"]).await;
    assert!((1..=3).all(|node| !configuration(dir, node).contains("nodes_of_pool")));
    written.extend(load.finish().await.0);

    // The command that has created the replacement still starts it.
    nodes[2].kill().await;
    nodes[2].spawn();
    holds(&nodes[2], &written).await;
    succeeds(dir, "status --site 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: many restarts"]
async fn a_pool_that_only_some_nodes_list_is_withdrawn_or_completed_and_abandoned_when_it_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let nodes = three_nodes(dir).await;
    let load = Load::start(&nodes[1], 0);

    // This is what an interrupted command leaves behind, and also the first step of a change by hand.
    let list_at_first_node = async || {
        nodes[0].kill().await;
        let drives = ["new/0-node1", "new/1-node1"].map(|drive| dir.canonicalize().unwrap().join(drive));
        let own = format!("\nstore:\n  pools:\n    - {}\n", serde_json::json!({ "id": 2, "drives": drives }));
        nodes[0].edit("store.yaml", "\nstore:\n", &own);
        let shared = "\ncluster:\n  pools: [{id: 2, nodes_of_pool: 1, drives_per_node: 2}]\n";
        nodes[0].edit("store.yaml", "\ncluster:\n", shared);
        nodes[0].spawn();
        prints(dir, "storage nodes --site 1/fra", &["pool 2 is not attached yet", "configuration: node2, node3"]).await;
        assert!(folder::inspect(&drives[0]).is_err());
    };
    list_at_first_node().await;
    prints(dir, "storage pool remove 2 --site 1", &["was never attached"]).await;
    succeeds(dir, "storage nodes --site 1/fra").await;
    let (written, _) = load.finish().await;
    list_at_first_node().await;
    succeeds(dir, ADD).await;

    for node in &nodes {
        node.kill().await;
    }
    fs::remove_dir_all(dir.join("new")).unwrap();
    nodes.iter().for_each(|node| node.spawn());
    prints(dir, "storage nodes --site 1/fra", &["pool abandon 2"]).await;
    succeeds(dir, "storage pool abandon 2 --accept-data-loss --site 1").await;
    holds(&nodes[2], &written).await;
    succeeds(dir, "storage nodes --site 1/fra").await;
}
