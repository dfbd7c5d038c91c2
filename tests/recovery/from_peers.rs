//! Tests that a site gets back what its peers and archives have, that deleted objects stay deleted, and that the verdicts say so.
use crate::harness::Site;
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::wait;
use aws_sdk_s3::types::{Tag, Tagging};

const KEYS: [&str; 2] = ["of-archive", "of-source"];

async fn archive(source: &Site, vault: &Site) -> String {
    vault.run(&format!("replicate --all --from {} --no-wait", source.name), 0).await;
    source.until_succeeds(&format!("replicate --all --to {}", vault.name)).await
}

async fn delete(site: &Site, key: &str, version: Option<String>) -> Option<String> {
    site.s3.delete_object().bucket("data").key(key).set_version_id(version).send().await.expect(key).version_id
}

async fn until_keys(site: &Site, keys: &[&str]) {
    site.until_bucket("data", true).await;
    wait::until(&format!("{} lists {keys:?}", site.name), async || site.keys("data").await == keys).await;
}

/// Leaves [`KEYS`] and one deleted object at the archive.
async fn fill(source: &Site, vault: &Site) {
    source.create_bucket("data").await;
    assert_contains(&archive(source, vault).await, &["REPLICATED"]);
    tokio::join!(source.put("data", "of-source"), source.put("data", "deleted"), vault.put("data", "of-archive"));
    vault.until_has("data", "deleted").await;
    delete(source, "deleted", None).await;
    until_keys(vault, &KEYS).await;
}

/// Runs the command with which a line of the output ends.
async fn run_remedy(site: &Site, output: &str) {
    let command = output.lines().find_map(|line| line.split_once("run: isthmus ")).expect(output).1;
    site.run(command, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_command_restores_a_site_from_its_archive_under_its_own_name_or_another() {
    let sites = Sites::start(3).await;
    let [fra, vault, waw] = sites.first();
    fill(fra, vault).await;
    fra.wipe().await;

    let set_up = archive(waw, vault).await;
    assert_contains(&set_up, &["SENT", "only ams has data"]);
    assert_contains(&vault.until_succeeds("replicate --all --from waw").await, &["SENT", "this site also has data"]);
    // A new source of a shared archive has lost nothing. It is degraded only because fra is down.
    assert!(!waw.run("status", 1).await.contains("lost data"));
    run_remedy(waw, &set_up).await;
    assert_eq!(waw.keys("data").await, KEYS);
    assert_contains(&waw.until_succeeds("rule verify site:data:ams --strict").await, &["EQUAL"]);

    fra.start().await;
    fra.until_degraded("isthmus peer restore ams").await;
    fra.create_bucket("data").await;
    fra.put("data", "written-first").await;
    assert_contains(&fra.run("peer restore ams", 0).await, &["RESTORED  1 bucket from ams: 4 versions"]);
    fra.run("status", 0).await;
    for site in [fra, vault] {
        until_keys(site, &["of-archive", "of-source", "written-first"]).await;
    }
    assert!(fra.has("data", "of-source").await);
    assert_contains(&fra.run("peer restore ams", 0).await, &[": 0 versions"]);
    assert_contains(&fra.run("peer restore ams --bucket dta", 1).await, &["bucket dta is not replicated with ams"]);
    fra.run("peer restore amz", 64).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_only_receives_gets_its_own_versions_back() {
    let sites = Sites::start(2).await;
    let [fra, vault] = sites.first();
    fill(fra, vault).await;
    fra.run("replicate --all --stop", 1).await;
    vault.try_run("replicate --all --stop").await;
    fra.wipe().await;
    fra.start().await;
    vault.run("replicate --all --to fra --no-wait", 0).await;
    assert_contains(&fra.until_succeeds("replicate --all --from ams").await, &["REPLICATED"]);
    assert_eq!(fra.keys("data").await, KEYS);
    let history = fra.s3.list_object_versions().bucket("data").send().await.unwrap();
    assert_eq!((history.versions().len(), history.delete_markers().len()), (3, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wiped_site_gets_its_own_objects_after_a_client_has_written_first() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("data").await;
    let tags = Tagging::builder().tag_set(Tag::builder().key("team").value("ml").build().unwrap()).build().unwrap();
    fra.s3.put_bucket_tagging().bucket("data").tagging(tags).send().await.unwrap();
    fra.put("data", "old").await;
    ams.until_has("data", "old").await;
    sites.isolate(fra);
    fra.wipe().await;
    fra.start().await;
    fra.create_bucket("data").await;
    fra.put("data", "new").await;
    sites.heal();
    fra.until_degraded("--merge-with ams").await;
    fra.until_status("the resync has ended", |report| report.refill.is_none()).await;
    fra.run("bucket resolve data --merge-with ams", 0).await;
    tokio::join!(until_keys(fra, &["new", "old"]), until_keys(ams, &["new", "old"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_erased_object_stays_deleted_at_a_member_and_its_archive() {
    let sites = Sites::start(3).await;
    let [fra, ams, vault] = sites.first();
    fra.create_bucket("data").await;
    ams.run("replicate --all --with fra --no-wait", 0).await;
    fra.until_succeeds("replicate --all --with ams").await;
    archive(ams, vault).await;
    let (keys, mut ids) = (["data-first", "marker-first", "restored", "slowly"], Vec::new());
    for key in keys {
        let version = fra.put("data", key).await;
        vault.until_has("data", key).await;
        ids.push((version, delete(fra, key, None).await));
    }
    until_keys(vault, &[]).await;
    let [data_first, marker_first, restored, slowly] = ids.try_into().unwrap();
    let erased = [
        (keys[0], data_first.0.clone()),
        (keys[0], data_first.1),
        (keys[1], marker_first.1),
        (keys[1], marker_first.0),
    ];
    for (key, id) in erased.into_iter().chain([(keys[2], restored.1), (keys[3], slowly.1)]) {
        delete(fra, key, id).await;
    }
    for site in [ams, vault] {
        site.until_has("data", "slowly").await;
        assert!(!site.has("data", "data-first").await, "no client of {} may ever see it", site.name);
    }
    delete(fra, "slowly", slowly.0).await;
    tokio::join!(until_keys(ams, &["restored"]), until_keys(vault, &["restored"]));
    let by_id = vault.s3.head_object().bucket("data").key(keys[0]).set_version_id(data_first.0);
    wait::until("the archive hides the version", async || by_id.clone().send().await.is_err()).await;
    vault.until_prints("bucket show data", &["no time limit", "deleted version"]).await;
    fra.until_succeeds("rule backlog").await;
    assert_contains(&fra.run("rule verify site:data:ams --strict", 0).await, &["EQUAL"]);
    fra.until_succeeds("failover plan ams --strict").await;

    delete(vault, "restored", None).await;
    let found = ams.run("rule verify site:data:waw --repair", 1).await;
    assert_contains(&found, &["DIFFERENT", "1 object differs because of a change at waw"]);
    assert_contains(&ams.run("failover plan waw", 1).await, &["DIFFERENT  in bucket data, 1 object differs"]);
    run_remedy(ams, &found).await;
    until_keys(vault, &["restored"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_relay_hides_an_erased_object_at_its_archive_without_background_verification() {
    let sites = Sites::start(3).await;
    let [fra, ams, vault] = sites.first();
    ams.edit("site.yaml", "rules_dir:", "proof_pause_seconds: 3600\nrules_dir:");
    ams.restart().await;
    fra.create_bucket("data").await;
    ams.run("replicate --all --with fra --no-wait", 0).await;
    fra.until_succeeds("replicate --all --with ams").await;
    archive(ams, vault).await;

    let version = fra.put("data", "key").await;
    until_keys(vault, &["key"]).await;
    let marker = delete(fra, "key", None).await;
    until_keys(vault, &[]).await;
    delete(fra, "key", marker).await;
    until_keys(vault, &["key"]).await;
    delete(fra, "key", version).await;
    until_keys(vault, &[]).await;
}
