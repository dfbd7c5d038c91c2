//! Causes each disaster of the handbook in the set-up that the guides recommend, runs the commands of its section, and reads
//! the data back through the load balancer.
use super::endpoint::{Endpoint, HELLO, add_user, assert_stays_out};
use super::read;
use super::reader::Reader;
use crate::external_targets::clouds::{ACCOUNT, Azurite, token};
use crate::faults::full_disk::Small;
use crate::harness::{files, free_ports, http};
use isthmus_support::exit;

/// A write begins a new row of the history after this pause.
const NEXT_ROW: std::time::Duration = std::time::Duration::from_millis(2_500);
const PAGE: &str = "docs/operations/disaster-recovery.md";
const CAT: &str = "photos/cat.jpg";

#[test]
fn every_scenario_has_a_test() {
    let tests = include_str!("disasters.rs");
    for heading in read(PAGE).lines().filter_map(|line| line.strip_prefix("## ")).filter(|it| *it != "Backups") {
        assert!(tests.contains(&format!("open(PAGE, {heading:?})")), "no test follows {heading:?}");
    }
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn a_failed_drive_is_rebuilt() {
    let mut reader = Reader::new();
    reader.shell("mkdir -p mnt/disk{0..3}", 0).await;
    let endpoint = Endpoint::with_fra(&mut reader, "--drives /mnt/disk{0...3}").await;
    reader.until("isthmus storage status --site fra", "WHOLE").await;
    reader.shell("mv mnt/disk2 failed", 0).await;

    reader.open(PAGE, "A drive has failed");
    reader.run_blocks(1).await;
    endpoint.assert_serves(&["cat.jpg"]).await;
    reader.shell("mkdir mnt/disk2", 0).await;
    reader.finish().await;
    endpoint.assert_serves(&["cat.jpg", "afterwards.jpg"]).await;
}

/// Moves to a new machine that has two empty disks and the token from `host1`.
async fn prepare_machine(reader: &mut Reader, name: &str) {
    reader.move_to(name);
    reader.shell("mkdir -p mnt/disk{1,2}; cp ../host1/node-token .", 0).await;
}

async fn start_node(reader: &mut Reader, machine: &str, node: &str) {
    prepare_machine(reader, machine).await;
    let drives = "/mnt/disk{1...2}/isthmus";
    reader.run(&format!("isthmus serve fra --token-file node-token --node {node} --drives {drives}")).await;
}

#[tokio::test]
#[ignore = "release: rebuilds three nodes, and needs HAProxy"]
async fn one_lost_node_is_replaced_and_then_two() {
    let mut reader = Reader::new();
    let nodes = free_ports::<4>().map(|port| format!("127.0.0.1:{port}")).join(" ");
    let options = "--node node1 --bucket photos --drives /mnt/disk{1...2}/isthmus";
    reader.move_to("host1");
    reader.shell("mkdir -p mnt/disk{1,2}", 0).await;
    reader.run(&format!("isthmus serve fra --nodes {nodes} {options}")).await;
    reader.shell("isthmus serve fra --print-token > node-token", 0).await;
    for number in 2..=4 {
        start_node(&mut reader, &format!("host{number}"), &format!("node{number}")).await;
    }
    reader.until("isthmus status --site fra", "HEALTHY").await;
    reader.move_to("host1");
    let endpoint = Endpoint::beside_fra(&mut reader).await;
    reader.move_to("host3");
    reader.kill("fra");

    reader.open(PAGE, "A node is lost");
    reader.move_to("host1");
    reader.run_blocks(2).await;
    prepare_machine(&mut reader, "host5").await;
    reader.finish().await;
    endpoint.assert_serves(&["cat.jpg"]).await;

    for machine in ["host2", "host4"] {
        reader.move_to(machine);
        reader.kill("fra");
    }
    reader.move_to("host1");
    reader.until("isthmus storage nodes --site fra", "node1  read-only\nnode3  read-only").await;
    start_node(&mut reader, "host6", "node2").await;
    start_node(&mut reader, "host7", "node4").await;

    reader.open(PAGE, "Two nodes are lost");
    reader.move_to("host1");
    reader.finish().await;
    endpoint.assert_serves(&["cat.jpg", "afterwards.jpg"]).await;
}

#[tokio::test]
#[ignore = "release: waits for a site to count as lost, and needs HAProxy"]
async fn the_standby_replaces_a_site_that_is_down() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    // The suspension makes this a late write.
    reader.run("isthmus peer suspend ams --site fra").await;
    endpoint.write("dog.jpg").await;
    reader.kill("fra");

    reader.open(PAGE, "A site is down");
    reader.run_blocks(2).await;
    endpoint.write("owl.jpg").await;
    reader.run("isthmus serve fra").await;
    reader.until("isthmus peer resume ams --site fra", "RESUMED").await;
    reader.finish().await;
    endpoint.assert_serves(&["cat.jpg", "dog.jpg", "owl.jpg"]).await;
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy"]
async fn a_site_on_empty_drives_gets_its_data_back() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    let before = reader.shell("date -u +%FT%T.%3NZ", 0).await;
    reader.kill("fra");
    reader.shell("find fra/drives -mindepth 2 -delete", 0).await;
    move_clients(&mut reader, &endpoint).await;
    reader.run(&format!("isthmus object remove {CAT} --site ams")).await;

    reader.open(PAGE, "A site has lost its drives");
    reader.finish().await;
    let restore = format!("isthmus bucket restore photos --prefix cat --to {}", before.trim());
    reader.run(&format!("{restore} --from ams --yes --site fra")).await;
    reader.kill("ams");
    endpoint.assert_serves(&["cat.jpg", "owl.jpg"]).await;
}

/// Forces a failover to `ams`, where the application then writes `owl.jpg`.
async fn move_clients(reader: &mut Reader, endpoint: &Endpoint) {
    reader.open(PAGE, "A site is down");
    reader.finish_after(2).await;
    endpoint.write("owl.jpg").await;
}

async fn destroy(reader: &mut Reader, site: &str) {
    reader.kill(site);
    reader.shell(&format!("rm -r {site}; mkdir -p mnt/disk{{0..3}}"), 0).await;
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy"]
async fn a_new_site_replaces_a_destroyed_one() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    destroy(&mut reader, "fra").await;
    move_clients(&mut reader, &endpoint).await;

    reader.open(PAGE, "A site is destroyed");
    reader.run_blocks(1).await;
    assert_stays_out(&reader, "fra").await;
    reader.finish().await;
    reader.assert_printed("To replace a lost fra, create the new site with --new-store");
    assert!(reader.output.contains(" --all --read-from-peers"), "{}", reader.output);
    reader.shell("grep -r 'readFromPeers: Enabled' fra/rules && grep -r 'kind: FailoverGroup' fra/rules", 0).await;
    reader.kill("ams");
    endpoint.assert_serves(&["cat.jpg", "owl.jpg"]).await;
}

/// Adds the archive `vault` and a backup of the configuration of `fra`, and then destroys both other sites.
async fn leave_only_archive(reader: &mut Reader) {
    reader.run("isthmus serve vault").await;
    reader.run("isthmus peer invite vault --site fra").await;
    reader.run("isthmus peer join isthmus1-... --site vault").await;
    reader.run("isthmus replicate --all --to vault --no-wait --site fra").await;
    reader.run("isthmus replicate --all --from fra --recovery-window 365d --site vault").await;
    reader.until("isthmus object list photos --site vault", "cat.jpg").await;
    reader.run("isthmus backup fra-backup --site fra").await;
    destroy(reader, "fra").await;
    destroy(reader, "ams").await;
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy"]
async fn a_site_with_its_configuration_is_restored_from_the_archive() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    leave_only_archive(&mut reader).await;
    reader.shell("cp -a fra-backup fra", 0).await;

    reader.open(PAGE, "Only the archive is left");
    reader.run_blocks(1).await;
    let remedy = "if that site is permanently lost, run `isthmus peer remove ams";
    let status = format!("isthmus status --site fra | grep -o '{remedy}'");
    reader.until(&status, remedy).await;
    reader.run_blocks(1).await;
    reader.skip_blocks(1);
    restore_from_archive(&mut reader, &endpoint).await;
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy"]
async fn a_new_site_is_restored_from_the_archive() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    leave_only_archive(&mut reader).await;

    reader.open(PAGE, "Only the archive is left");
    reader.skip_blocks(2);
    reader.run_blocks(1).await;
    restore_from_archive(&mut reader, &endpoint).await;
}

/// Runs the rest of the open section, which is the same with and without the configuration.
async fn restore_from_archive(reader: &mut Reader, endpoint: &Endpoint) {
    assert_stays_out(reader, "fra").await;
    reader.finish().await;
    add_user(reader).await;
    reader.kill("vault");
    endpoint.assert_serves(&["cat.jpg"]).await;
}

/// Gives `fra` the Secret, the Peer and the rule of the guide for Azure.
fn add_cloud_copy(reader: &Reader, azure: &Azurite) {
    let guide = read("docs/guides/off-site-copies.md");
    let resources =
        super::split(&guide).1.into_iter().find(|block| block.text.contains("myaccount")).expect("an example").text;
    let endpoint = format!("{}\n    region: azure-blob", azure.url);
    let resources = resources.replace("https://myaccount.blob.core.windows.net", &endpoint);
    let site = reader.machine.join("fra");
    files::write_credentials(&site, "azure-keys", ACCOUNT, &token("rwdlt"));
    files::write(&site.join("rules/azure.yaml"), resources.replace("photos-archive", "archive"));
}

/// Copies `photos` to Azure and backs up the configuration of `fra`, and then destroys both sites.
async fn leave_only_cloud_copy(reader: &mut Reader) -> Azurite {
    let azure = Azurite::start(&reader.machine).await;
    azure.send("PUT", "?restype=container", "").await;
    add_cloud_copy(reader, &azure);
    reader.until("isthmus rule verify to-azure --site fra", "EQUAL").await;
    reader.run("isthmus backup fra-backup --site fra").await;
    destroy(reader, "fra").await;
    destroy(reader, "ams").await;
    azure
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy and Azurite"]
async fn a_site_with_its_configuration_is_restored_from_the_cloud_copy() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    let _azure = leave_only_cloud_copy(&mut reader).await;
    reader.shell("cp -a fra-backup fra", 0).await;

    reader.open(PAGE, "Only the cloud copy is left");
    reader.run_blocks(1).await;
    reader.skip_blocks(1);
    restore_from_cloud_copy(&mut reader, &endpoint).await;
}

#[tokio::test]
#[ignore = "release: waits for a resync, and needs HAProxy and Azurite"]
async fn a_new_site_is_restored_from_the_cloud_copy() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    let azure = leave_only_cloud_copy(&mut reader).await;

    reader.open(PAGE, "Only the cloud copy is left");
    reader.skip_blocks(1);
    reader.run_blocks(1).await;
    reader.until("isthmus status --site fra | grep -o 'cloud copy'", "cloud copy").await;
    add_cloud_copy(&reader, &azure);
    restore_from_cloud_copy(&mut reader, &endpoint).await;
}

async fn restore_from_cloud_copy(reader: &mut Reader, endpoint: &Endpoint) {
    assert_stays_out(reader, "fra").await;
    let remedy = "run `isthmus peer restore azure";
    reader.until(&format!("isthmus status --site fra | grep -o '{remedy}'"), remedy).await;
    reader.finish().await;
    let health = http::send(reader.address("fra"), "GET /_isthmus/health/read", "").await.expect("a response");
    assert!(!health.text().contains("Resyncing"), "the restore has ended before the resync");
    add_user(reader).await;
    endpoint.assert_serves(&["cat.jpg"]).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn a_deleted_bucket_returns_at_both_sites() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    let versions = reader.shell("isthmus object list photos --versions --site fra", 0).await;
    let version = versions.split_whitespace().next_back().expect("a version ID");
    reader.run(&format!("isthmus object remove {CAT} --version-id {version} --site fra")).await;
    reader.run("isthmus bucket remove photos --site fra").await;
    reader.until("isthmus object list photos --site ams", "REFUSED  The specified bucket does not exist").await;

    reader.open(PAGE, "A bucket was deleted");
    reader.finish().await;
    assert_eq!(reader.download("ams", CAT).await, HELLO);
    reader.until("isthmus bucket restore photos --site fra", "HISTORY\nRecent restores:\nRESTORED").await;
    endpoint.assert_serves(&["cat.jpg"]).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn a_stolen_key_ends_and_its_writes_are_undone() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    reader.run("echo stolen-secret > secret").await;
    let key = "--access-key stolen --secret-key-file secret";
    reader.run(&format!("isthmus user add gallery --policy readwrite {key} --site fra")).await;
    let site = format!("ISTHMUS_SITE=http://{}", endpoint.address);
    let thief = format!("{site} ISTHMUS_ACCESS_KEY=stolen ISTHMUS_SECRET_KEY=stolen-secret isthmus object");
    reader.until(&format!("{thief} list photos"), "cat.jpg").await;
    tokio::time::sleep(NEXT_ROW).await;
    reader.shell(&format!("{thief} upload secret {CAT}"), 0).await;

    reader.open(PAGE, "A key was stolen");
    reader.finish().await;
    assert_eq!(reader.download("ams", CAT).await, HELLO);
    reader.until("isthmus user list --site ams", "gallery  enabled").await;
    reader.shell(&format!("{thief} list photos"), exit::USAGE).await;
    endpoint.assert_serves(&["cat.jpg"]).await;
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn the_versions_of_an_attack_are_freed_and_the_originals_stay() {
    let mut reader = Reader::new();
    let endpoint = Endpoint::with_fra(&mut reader, "").await;
    tokio::time::sleep(NEXT_ROW).await;
    reader.shell(&format!("echo ransom > bad; isthmus object upload bad {CAT} --site fra"), 0).await;

    reader.open(PAGE, "An attack has filled the store");
    reader.finish().await;
    for site in ["fra", "ams"] {
        assert_eq!(reader.download(site, CAT).await, HELLO);
    }
    reader.until("isthmus bucket list --site fra", "BUCKET\nphotos 2").await;
    endpoint.assert_serves(&["cat.jpg"]).await;
}

#[tokio::test]
#[ignore = "release: waits for freed space, and needs root, mc and HAProxy"]
async fn a_full_store_accepts_writes_again() {
    let mut reader = Reader::new();
    let disk = Small::mount(reader.machine.join("disk"), 400).expect("mount a tmpfs, which needs root");
    reader.shell("mkdir -p disk/{0..3} mnt/new{0..3}; head -c 7M /dev/urandom > large", 0).await;
    let endpoint = Endpoint::with_fra(&mut reader, "--drives disk/{0...3}").await;
    reader.run("isthmus bucket add scratch --site fra").await;
    reader.until("isthmus bucket restore scratch --site fra", "HISTORY  bucket scratch can be restored").await;
    reader.shell("for key in {1..13}; do isthmus object upload large scratch/$key --site fra; done", 0).await;
    reader.until("isthmus bucket list --site ams", "scratch 13").await;
    // The shards take 182 MiB, so less than the reserve of 64 MiB remains.
    disk.resize(240);

    reader.open(PAGE, "The store is full");
    reader.run_blocks(2).await;
    endpoint.write("dog.jpg").await;
    reader.run("isthmus bucket free scratch --site fra").await;
    reader.assert_printed("NOTE  current objects cannot be freed. To give them up, first delete them at ams");
    reader.run_blocks(1).await;
    reader.run("isthmus object upload large photos --site fra").await;
    reader.finish().await;
    endpoint.assert_serves(&["cat.jpg", "dog.jpg"]).await;
}
