//! Tests the setup of a site on four nodes with the commands that the first node prints.
mod drives;
mod lost_data;
mod pools;
mod takeover;

use super::{Site, arrives, files, isthmus, said, until};
use crate::harness;
use isthmus_config::setup::node::token::NodeToken;
use std::fs;
use std::path::Path;

fn addresses() -> String {
    harness::free_ports::<4>().map(|port| format!("127.0.0.1:{port}")).join(",")
}

/// Runs `isthmus serve` in a directory that stands for a machine.
async fn start(dir: &Path, machine: &str, line: &str) -> Site {
    fs::create_dir_all(dir.join(machine)).unwrap();
    Site::serve(&dir.join(machine), &line.split(' ').collect::<Vec<_>>()).await
}

/// Like [`start`], with `ISTHMUS_ZONE` set to `zone`.
async fn start_with_zone_variable(dir: &Path, machine: &str, line: &str, zone: &str) -> Site {
    fs::create_dir_all(dir.join(machine)).unwrap();
    Site::serve_with(&dir.join(machine), &Vec::from_iter(line.split(' ')), &[("ISTHMUS_ZONE", zone)]).await
}

/// Returns the arguments of the commands that the first node has printed.
async fn printed(first: &Site) -> Vec<String> {
    let log = || first.log();
    until("the commands are printed", async || log().contains("--node node4") && log().ends_with('\n')).await;
    commands_in(&log())
}

fn commands_in(text: &str) -> Vec<String> {
    let arguments = |line: &str| {
        let (token, arguments) = line.strip_prefix("  ISTHMUS_NODE_TOKEN=")?.split_once(" isthmus serve ")?;
        Some(format!("{arguments} --token {token}"))
    };
    text.lines().filter_map(arguments).collect()
}

async fn start_others(dir: &Path, lines: &[String]) -> [Site; 3] {
    [start(dir, "2", &lines[0]).await, start(dir, "3", &lines[1]).await, start(dir, "4", &lines[2]).await]
}

async fn succeeds(dir: &Path, line: &str) {
    crate::wait::eventually(async || {
        let output = isthmus(dir, &Vec::from_iter(line.split(' ')));
        anyhow::ensure!(output.status.success(), "{line}: {}", harness::text(&output));
        Ok(())
    })
    .await;
}

/// Creates a site with the bucket `photos`, whose nodes are in the directories `1` to `4`, and in two zones.
async fn four_nodes(dir: &Path) -> [Site; 4] {
    let line = format!("fra --listen 127.0.0.1:0 --bucket photos --encryption --zone a --nodes {}", addresses());
    let first = start(dir, "1", &line).await;
    let lines = printed(&first).await;
    let second = start(dir, "2", &format!("{} --zone a", lines[0])).await;
    // The option takes precedence over the variable.
    let third = start_with_zone_variable(dir, "3", &format!("{} --zone b", lines[1]), "c").await;
    let fourth = start_with_zone_variable(dir, "4", &lines[2], "b").await;
    succeeds(dir, "status --site 1").await;
    [first, second, third, fourth]
}

/// Repeats a command until it prints all these texts.
async fn prints(dir: &Path, line: &str, expected: &[&str]) {
    crate::wait::eventually(async || {
        let text = harness::text(&isthmus(dir, &Vec::from_iter(line.split(' '))));
        anyhow::ensure!(expected.iter().all(|part| text.contains(part)), "{line} does not print {expected:?}:\n{text}");
        Ok(())
    })
    .await;
}

async fn put(site: &Site, key: &str) {
    let request = || site.s3.put_object().bucket("photos").key(key).body(key.as_bytes().to_vec().into());
    until(key, async || request().send().await.is_ok()).await;
}

/// Starts a second site, and replicates the bucket of `1/fra` with it.
async fn peer(dir: &Path) -> Site {
    let ams = start(dir, "peer", "ams --listen 127.0.0.1:0").await;
    let invitation = said(dir, "peer invite ams --site 1/fra", 0);
    let join = invitation.lines().last().unwrap().trim_start_matches("isthmus ");
    said(dir, &format!("{join} --site peer/ams"), 0);
    succeeds(dir, "replicate photos --with ams --site 1/fra").await;
    ams
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: many nodes"]
async fn four_commands_create_a_site_that_replicates_and_outlives_its_first_node() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let first = start(dir, "1", &format!("fra --listen 127.0.0.1:0 --bucket photos --nodes {}", addresses())).await;
    let lines = printed(&first).await;
    let [second, third, fourth] = start_others(dir, &lines).await;
    succeeds(dir, "status --site 1/fra").await;
    succeeds(dir, "storage nodes --site 2/fra-node2").await;
    for file in ["store", "replicator"] {
        said(dir, &format!("check --config 1/fra/{file}.yaml"), 0);
    }
    fs::write(dir.join("secret"), "the secret of ann").unwrap();
    said(dir, "user add ann --policy readonly --access-key ann --secret-key-file secret --site 1/fra", 0);
    // At least two of these nodes forward to the primary.
    for node in [&second, &third, &fourth] {
        for line in ["status", "storage nodes", "user show ann"] {
            until(line, async || crate::admin_api::at_endpoint(node, line).0 == 0).await;
        }
    }
    let ams = peer(dir).await;
    put(&second, "out").await;
    assert_eq!(arrives(&ams.s3, "out").await, b"out");
    assert_eq!(arrives(&third.client("ann", "the secret of ann"), "out").await, b"out");

    drop(first);
    fs::remove_dir_all(dir.join("1")).unwrap();
    put(&third, "meanwhile").await;
    fs::write(dir.join("token"), said(dir, "serve 2/fra-node2 --print-token", 0)).unwrap();
    let first = start(dir, "1", "fra --token-file ../token --node node1 --listen 127.0.0.1:0").await;
    succeeds(dir, "storage status --site 1/fra").await;
    assert_eq!(arrives(&first.s3, "meanwhile").await, b"meanwhile");

    let (client, secret) = (first.s3.clone(), first.secret_key.clone());
    first.kill().await;
    first.clear_log();
    let _service = harness::spawn(&dir.join("1"), &["serve", "--config", "fra/store.yaml"]);
    succeeds(dir, "storage status --site 1/fra").await;
    assert_eq!(arrives(&client, "meanwhile").await, b"meanwhile");
    assert!(!first.log().contains(&secret));

    drop(fourth);
    let fourth = start(dir, "4", &lines[2]).await;
    assert_eq!(arrives(&fourth.s3, "out").await, b"out");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_token_sets_up_the_nodes_of_a_pool_that_was_added_to_the_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let line = format!("fra --listen 127.0.0.1:0 --bucket photos --nodes {}", addresses());
    drop(start(dir, "1", &line).await);
    let member = |(n, address)| serde_json::json!({ "name": format!("node{n}"), "address": address });
    let added = addresses();
    let members: Vec<_> = (5..).zip(added.split(',')).map(member).collect();
    let pools = serde_json::json!([{ "id": 3, "members": members, "drives_per_node": 2, "parity": 3 }]);
    let section = format!("\ncluster:\n  drives_per_node: 1\n  pools: {pools}\n");
    harness::rewrite(&dir.join("1/fra/store.yaml"), "\ncluster:\n", &section);
    fs::write(dir.join("token"), said(dir, "serve 1/fra --print-token", 0)).unwrap();
    assert!(said(dir, "serve new --token-file token --node node5", 64).contains("which is 2"));

    let mut nodes = vec![start(dir, "1", &line).await];
    for n in 2..=8 {
        let drives = if n > 4 { " --drives a b" } else { "" };
        let line = format!("fra --token-file ../token --node node{n} --listen 127.0.0.1:0{drives}");
        nodes.push(start(dir, &n.to_string(), &line).await);
    }
    succeeds(dir, "storage nodes --site 8/fra").await;
    let table = isthmus(dir, &["storage", "nodes", "--site", "8/fra"]).stdout;
    assert!(String::from_utf8_lossy(&table).contains("3006,3007"));
    assert_eq!(storage_drive::folder::inspect(&dir.join("8/b")).unwrap().parity, 3);
    put(&nodes[7], "key").await;
    assert_eq!(arrives(&nodes[1].s3, "key").await, b"key");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: many nodes"]
async fn a_converted_site_keeps_its_objects_keys_and_peers() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let line = format!("{} --name fra --listen 127.0.0.1:0 --bucket photos", dir.join("1/fra").display());
    let single = start(dir, "1", &line).await;
    let ams = peer(dir).await;
    put(&single, "before").await;
    succeeds(dir, "storage status --site 1/fra").await;
    let secret = single.secret_key.clone();
    let line = format!("{line} --nodes {}", addresses());
    assert!(said(dir, &format!("serve {line} --convert"), 64).contains("already running"));
    drop(single);
    assert!(said(dir, &format!("serve {line}"), 64).contains("add --convert"));
    assert!(said(dir, &format!("serve {line},127.0.0.1:1 --convert"), 64).contains("divided equally"));
    let keys = format!("first:{}=", "A".repeat(43));
    fs::write(dir.join("1/fra/keys"), &keys).unwrap();
    harness::rewrite(&dir.join("1/fra/site.yaml"), "\nstore:\n", "\nstore:\n  encryption_keys_file: keys\n");

    let first = start(dir, "1", &format!("{line} --convert")).await;
    let lines = printed(&first).await;
    for (drive, error) in [("drives/2", "but drive 1 belongs here"), ("drives/9", "expected drive 1")] {
        assert!(said(dir, &format!("serve {}", lines[0].replace("drives/1", drive)), 64).contains(error));
    }
    let [second, third, fourth] = start_others(dir, &lines).await;
    assert_eq!(fs::read_to_string(dir.join("1/fra-node4/keys")).unwrap(), keys);
    assert_eq!(arrives(&second.client("admin", &secret), "before").await, b"before");
    put(&third, "out").await;
    put(&ams, "in").await;
    assert_eq!(arrives(&ams.s3, "out").await, b"out");
    assert_eq!(arrives(&fourth.s3, "in").await, b"in");
    succeeds(dir, "storage nodes --site 1/fra/store.yaml").await;
}

#[tokio::test]
async fn wrong_tokens_and_member_lists_are_refused_and_write_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let nodes = addresses();
    let line = format!("fra --listen 127.0.0.1:0 --nodes {nodes} --parity 1");
    for machine in ["1", "other"] {
        drop(start(dir, machine, &line).await);
    }
    let [token, other] =
        ["1", "other"].map(|at| said(dir, &format!("serve {at}/fra --print-token"), 0).trim().to_owned());
    assert_eq!(NodeToken::read(&token).unwrap().settings["parity"], 1);
    let (head, tail) = token.split_at(80);
    for copied in [format!("\u{feff} '{head}\r\n  {tail}'\n"), format!("ISTHMUS_NODE_TOKEN={token} isthmus serve fra")]
    {
        assert_eq!(NodeToken::read(&copied).unwrap().text().unwrap(), token);
    }
    assert!((0..token.len()).all(|end| NodeToken::read(&token[..end]).is_err()));

    let before = files(dir);
    for (line, error) in [
        (format!("new --token {head}"), "cut off"),
        ("new --token isthmus1-abc".into(), "isthmus peer join"),
        ("new --token-file missing".into(), "cannot read missing"),
        (format!("new --token-file {token}"), "expects the name of a file"),
        ("new --node node2".into(), "needs a node token"),
        (format!("new --token {token}"), "choose one with --node"),
        (format!("new --token {token} --node node5"), "not in the member list"),
        (format!("new --token {token} --node node2 --drives a b"), "same number of drives"),
        (format!("new --token {token} --node node2 --bucket music"), "--bucket differs"),
        (format!("new --token {token} --node node2 --address a:1"), "--address a"),
        (format!("new --token {token} --nodes {nodes}"), "omit one"),
        (format!("1/fra --token {other}"), "another store"),
        (format!("1/fra --token {token} --node node2"), "--node differs"),
        (format!("1/fra --nodes {}", addresses()), "--nodes differs"),
        (format!("1/fra --nodes {nodes} --parity 2"), "--parity differs"),
        (format!("new --nodes {nodes} --parity 0"), "--parity: parity 0"),
        ("new --nodes 4".into(), "expected the addresses"),
        ("new --nodes n{1...2}.invalid".into(), "at least 3. With two machines, run a site on each"),
        ("new --nodes n{1...3}.invalid".into(), "this machine is not in the member list"),
        ("new --nodes n{1...3}.invalid N1.invalid:9002".into(), "appears twice"),
        ("new --nodes localhost n{1...3}.invalid".into(), "cannot reach localhost"),
        ("new --nodes n{1...4}.invalid".into(), "this machine is not in the member list"),
        (format!("new --nodes {nodes} --node node2"), "only on the first node"),
        (format!("new --nodes {nodes} --drives d{{1...37}}"), "at most 16"),
        (format!("new --nodes {nodes} --listen 127.0.0.1:0 --drives d d"), "--drives: the drive"),
        (format!("new --nodes {nodes} --convert"), "no site to convert"),
    ] {
        let message = said(dir, &format!("serve {line}"), 64);
        assert!(message.contains(error) && !message.contains(head), "{line}: {message}");
        assert!(files(dir) == before && !dir.join("new").exists(), "{line} has written something");
    }
    let mut command = harness::command();
    let output = command.current_dir(dir).args(["serve", "1/fra"]).env("ISTHMUS_NODE_TOKEN", other).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("another store"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_reloads_its_users_and_reports_that_changed_members_need_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(dir.path(), "1", &format!("fra --listen 127.0.0.1:0 --nodes {}", addresses())).await;
    let file = dir.path().join("1/fra/store.yaml");
    harness::rewrite(&file, "node4", "spare");
    harness::rewrite(&file, "access_key: admin", "access_key: other");
    for message in ["The cluster section has changed; restart", "Reloaded users"] {
        until(message, async || first.log().contains(message)).await;
    }
    assert_eq!(first.stop().await.code(), Some(0));
}
