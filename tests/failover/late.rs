//! What clients read after a forced failover: all that any survivor had, and none of the lost site's late writes.
use super::{BUCKET, once, pair, until_group, until_role};
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site, socket};
use crate::{harness, wait};
use anyhow::Result;
use aws_sdk_s3::Client;
use aws_sdk_s3::types::{BucketVersioningStatus, ObjectLockLegalHoldStatus, VersioningConfiguration};
use futures::future::join_all;
use serde_json::{Value as Json, json};
use std::time::Duration;
use test_support::data::noise;

async fn write(site: &Site, key: &str, text: &str) {
    site.s3.put_object().bucket(BUCKET).key(key).body(text.as_bytes().to_vec().into()).send().await.expect(key);
}

async fn write_noise(site: &Site, key: &str, size: usize) {
    site.s3.put_object().bucket(BUCKET).key(key).body(noise(size).into()).send().await.expect(key);
}

/// Returns the current objects as `KEY=TEXT`, separated by spaces.
async fn contents(site: &Site) -> Result<String> {
    read_all(&once(site)).await
}

async fn read_all(client: &Client) -> Result<String> {
    let mut found = Vec::new();
    let page = client.list_objects_v2().bucket(BUCKET).send().await?;
    for key in page.contents().iter().filter_map(|it| it.key()) {
        let body = client.get_object().bucket(BUCKET).key(key).send().await?.body.collect().await?;
        found.push(format!("{key}={}", String::from_utf8(body.to_vec())?));
    }
    Ok(found.join(" "))
}

async fn until_contents(site: &Site, expected: &str) {
    wait::eventually(async || {
        let found = contents(site).await?;
        anyhow::ensure!(found == expected, "{} has {found}", site.name);
        Ok(())
    })
    .await;
}

/// Returns a time that shares its millisecond with no request.
async fn moment() -> String {
    tokio::time::sleep(Duration::from_millis(2)).await;
    let now = format!("{:.3}", jiff::Timestamp::now());
    tokio::time::sleep(Duration::from_millis(2)).await;
    now
}

/// Returns the objects of a view as [`contents`] does. The site may refuse at first, but its first answer counts.
async fn contents_at(site: &Site, time: &str) -> String {
    let added = site.until_succeeds(&format!("key add --bucket {BUCKET} --at {time} -o json")).await;
    let key: Json = serde_json::from_str(added.lines().find(|line| line.starts_with('{')).expect(&added)).unwrap();
    let view = site.client(key["access_key"].as_str().unwrap(), key["secret_key"].as_str().unwrap());
    wait::eventually(async || read_all(&view).await).await
}

async fn until_pending(site: &Site, keys: u64) {
    until_group(site, |group| group["late_writes"]["pending"] == keys).await;
}

/// Returns the sorted late writes as `KEY=IS_CHANGED`.
async fn listed(site: &Site) -> Vec<String> {
    let late: Json = serde_json::from_str(&site.run("failover late-writes -o json", 0).await).unwrap();
    let describe = |write: &Json| format!("{}={}", write["key"].as_str().unwrap(), write["is_changed"]);
    let mut writes = Vec::from_iter(late["writes"].as_array().unwrap().iter().map(describe));
    writes.sort();
    writes
}

/// Returns the arguments of the first printed command that contains `part`.
fn printed(output: &str, part: &str) -> String {
    let mut commands = output.lines().filter_map(|line| Some(line.split_once("isthmus ")?.1));
    commands.find(|command| command.contains(part)).expect(output).into()
}

async fn make_fra_active(sites: &Sites) {
    for site in &sites.all {
        let peers = Vec::from_iter(sites.all.iter().map(|it| it.name).filter(|it| *it != site.name));
        site.run(&format!("failover allow {}", peers.join(" ")), 0).await;
    }
    sites.switch(&sites.all[0], "fra").await;
}

async fn with_windows(count: usize) -> Sites {
    let sites = Sites::start(count).await;
    for site in &sites.all {
        let peers = Vec::from_iter(sites.all.iter().map(|it| it.name).filter(|it| *it != site.name));
        site.share(&peers, json!({"recoveryWindow": "30d"}));
    }
    join_all(sites.all.iter().map(Site::until_in_sync)).await;
    sites
}

async fn cut(sites: &Sites, site: &Site, peer: &Site) {
    sites.partition(site, peer);
    site.until_status("a partition", |report| report.peers.iter().any(|it| it.peer == peer.name && !it.is_up)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn late_writes_become_current_at_no_site_until_they_are_accepted() {
    let sites = with_windows(3).await;
    let [fra, ams, waw] = sites.first();
    fra.s3.create_bucket().bucket(BUCKET).object_lock_enabled_for_bucket(true).send().await.unwrap();
    let purged = fra.put(BUCKET, "purged").await;
    for key in ["deleted", "edited", "undeleted"] {
        write(fra, key, "old").await;
    }
    let delete = |key: &str, id| fra.s3.delete_object().bucket(BUCKET).key(key).set_version_id(id).send();
    let marker = delete("undeleted", None).await.unwrap().version_id;
    make_fra_active(&sites).await;
    until_contents(ams, "deleted=old edited=old purged=purged").await;

    cut(&sites, fra, ams).await;
    write(fra, "relayed", "old").await;
    waw.until_has(BUCKET, "relayed").await;
    cut(&sites, fra, waw).await;
    for (key, id) in [("deleted", None), ("purged", purged), ("undeleted", marker)] {
        delete(key, id).await.unwrap();
    }
    let held = fra.s3.put_object().bucket(BUCKET).key("held");
    held.object_lock_legal_hold_status(ObjectLockLegalHoldStatus::On).send().await.unwrap();
    let before_loss = moment().await;
    ams.run("failover force --lost fra", 0).await;
    let after_failover = moment().await;
    write(ams, "edited", "new").await;
    write(fra, "edited", "late").await;
    let expected = "deleted=old edited=new purged=purged relayed=old";
    until_contents(waw, expected).await;
    let in_outage = moment().await;
    assert_eq!(contents_at(ams, &in_outage).await, expected);
    assert!(ams.run("failover late-writes --accept orders", 64).await.contains("has not delivered"));

    sites.heal();
    until_role(fra, "standby").await;
    let watch = async {
        loop {
            for site in [fra, ams, waw] {
                if let Ok(found) = contents(site).await {
                    assert_eq!(found, expected, "at {}", site.name);
                }
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let returned = async {
        until_group(waw, |group| !group["outages"][0]["returned_at"].is_null()).await;
        until_contents(fra, expected).await;
    };
    tokio::select! { () = watch => {}, () = returned => {} }
    for site in [ams, waw] {
        assert_eq!(contents(site).await.unwrap(), expected, "at {}", site.name);
    }
    let late: Json = serde_json::from_str(&ams.run("failover late-writes -o json", 0).await).unwrap();
    let mut keys = Vec::from_iter(late["writes"].as_array().unwrap().iter().map(|it| it["key"].as_str().unwrap()));
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(keys, ["deleted", "edited", "held", "purged", "undeleted"]);

    assert!(ams.run("failover late-writes --accept orders/h", 0).await.contains("ACCEPTED  1 key"));
    let accepted = ams.run("failover late-writes --accept orders", 0).await;
    assert!(accepted.contains("ACCEPTED  3 keys") && accepted.contains("LEFT  1 key"), "{accepted}");
    assert_eq!(contents(ams).await.unwrap(), "edited=new held= relayed=old undeleted=old");
    assert!(ams.run("failover late-writes --accept orders --overwrite", 0).await.contains("PLANNED  1 key"));
    assert!(ams.run("failover late-writes --accept orders --overwrite --yes", 0).await.contains("ACCEPTED  1 key"));
    for site in [fra, ams, waw] {
        until_contents(site, "edited=late held= relayed=old undeleted=old").await;
        until_pending(site, 0).await;
    }

    // At every site, the past is what the site that was active then has served.
    for site in [fra, ams, waw] {
        for (time, served) in [
            (&before_loss, "edited=old held= relayed=old undeleted=old"),
            (&after_failover, "deleted=old edited=old purged=purged relayed=old"),
            (&in_outage, expected),
        ] {
            assert_eq!(contents_at(site, time).await, served, "at {} as of {time}", site.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn late_writes_outlast_a_failback_and_a_restart_and_accepting_them_undoes_no_client() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    for key in ["deleted", "rewritten"] {
        write(fra, key, "old").await;
    }
    make_fra_active(&sites).await;
    until_contents(ams, "deleted=old rewritten=old").await;

    cut(&sites, fra, ams).await;
    for key in ["absent", "deleted", "dog", "dog.tmp", "rewritten"] {
        write(fra, key, "late").await;
    }
    fra.create_bucket("created").await;
    fra.put("created", "first").await;
    fra.kill().await;
    sites.heal();
    ams.run("failover force --lost fra", 0).await;
    write(ams, "rewritten", "old").await;
    for key in ["absent", "deleted"] {
        ams.s3.delete_object().bucket(BUCKET).key(key).send().await.unwrap();
    }

    fra.start().await;
    until_pending(fra, 6).await;
    until_group(fra, |group| group["problems"] == json!([]) && group["late_writes"]["is_counted"] == true).await;
    assert!(fra.run("failover late-writes", 0).await.contains("run at ams: isthmus failover late-writes --accept"));
    assert!(fra.run("failover late-writes --accept orders", 64).await.contains("repeat the command at ams"));
    assert!(sites.switch(ams, "fra").await.contains("6 late writes of fra wait"));

    fra.restart().await;
    until_role(fra, "active").await;
    for site in [fra, ams] {
        site.until_prints("status", &["6 late writes of fra wait for a decision, in created, orders"]).await;
        site.until_metrics(&[r#"failover_late_writes{"#, r#"group="site"} 6"#]).await;
        assert_eq!(site.run("rule conflicts -o json", 0).await.trim(), "[]");
        let changed = ["absent=true", "deleted=true", "dog.tmp=false", "dog=false", "first=false", "rewritten=true"];
        assert_eq!(listed(site).await, changed, "at {}", site.name);
    }

    let file = fra.dir.join("downloaded");
    let download = printed(&fra.run("failover late-writes orders", 0).await, "object download");
    let words = Vec::from_iter(download.split(' '));
    fra.run(&format!("object download {} {} {}", words[2], file.display(), words[4..].join(" ")), 0).await;
    assert_eq!(std::fs::read_to_string(file).unwrap(), "late");

    assert!(fra.run("failover late-writes --accept orders --dry-run", 0).await.contains("PLANNED  2 keys"));
    assert!(fra.run("failover late-writes --accept orders/dog --exact", 0).await.contains("ACCEPTED  1 key"));
    assert_eq!(contents(fra).await.unwrap(), "dog=late rewritten=old");
    assert!(fra.run("failover late-writes --dismiss orders/absent --exact", 0).await.contains("add --yes"));
    until_pending(ams, 5).await;
    fra.run("failover late-writes --dismiss orders/absent --exact --yes", 0).await;
    until_pending(ams, 4).await;

    for remedy in ["--accept created", "--accept orders", "--dismiss orders"] {
        fra.run(&printed(&fra.run("failover late-writes", 0).await, remedy), 0).await;
    }
    for site in [fra, ams] {
        until_contents(site, "dog=late dog.tmp=late rewritten=old").await;
        site.until_has("created", "first").await;
        until_group(site, |group| group["late_writes"]["sites"] == json!([])).await;
        assert!(!site.run("failover status", 0).await.contains("late write"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: three sites, two failovers and a resync"]
async fn the_late_writes_of_two_losses_in_a_row_are_accepted_at_a_site_that_was_rebuilt() {
    let sites = with_windows(3).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket(BUCKET).await;
    write(fra, "both", "old").await;
    make_fra_active(&sites).await;
    until_contents(waw, "both=old").await;

    for (lost, next) in [(fra, ams), (ams, waw)] {
        sites.isolate(lost);
        lost.until_status("a partition", |report| report.peers.iter().all(|it| !it.is_up)).await;
        write(lost, lost.name, "late").await;
        write(lost, "both", lost.name).await;
        lost.kill().await;
        sites.heal();
        let option = if lost.name == "ams" { " --lost ams" } else { "" };
        next.run(&format!("failover force --lost fra{option}"), 0).await;
    }
    for site in [fra, ams] {
        site.start().await;
    }
    for site in [fra, ams, waw] {
        until_group(site, |it| it["late_writes"]["pending"] == 4 && it["late_writes"]["is_counted"] == true).await;
        until_contents(site, "both=old").await;
    }

    fra.wipe().await;
    fra.start().await;
    until_pending(fra, 4).await;
    sites.switch(waw, "fra").await;
    assert_eq!(listed(fra).await, ["ams=false", "both=false", "both=true", "fra=false"]);
    fra.run("failover late-writes --accept orders", 0).await;
    fra.run(&printed(&fra.run("failover late-writes", 0).await, "--dismiss"), 0).await;
    for site in [fra, ams, waw] {
        until_contents(site, "ams=late both=ams fra=late").await;
        until_pending(site, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_that_was_staged_before_the_failover_is_late_too() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"recoveryWindow": "30d", "template": {"bandwidthLimit": "32Ki"}}));
    fra.create_bucket(BUCKET).await;
    write(fra, "commit", "old").await;
    make_fra_active(&sites).await;
    fra.until_prints("status -o json", &[r#""Consistent""#]).await;
    until_contents(ams, "commit=old").await;
    write_noise(fra, "data", 8 << 20).await;
    write(fra, "commit", "late").await;
    let carried = sites.carried();
    wait::until("the commit has had its turn", async || sites.carried() > carried + (256 << 10)).await;
    cut(&sites, fra, ams).await;
    ams.run("failover force --lost fra", 0).await;
    fra.share(&["ams"], json!({"recoveryWindow": "30d"}));
    sites.heal();
    assert!(ams.until_succeeds("failover late-writes").await.contains("2 late writes"));
    assert_eq!(contents(ams).await.unwrap(), "commit=old");
    until_contents(fra, "commit=old").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_the_lost_site_removed_stays() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    write(fra, "kept", "old").await;
    make_fra_active(&sites).await;
    until_contents(ams, "kept=old").await;
    cut(&sites, fra, ams).await;
    fra.purge(BUCKET).await;
    fra.s3.delete_bucket().bucket(BUCKET).send().await.unwrap();
    ams.run("failover force --lost fra", 0).await;
    sites.heal();
    ams.until_member("fra", |member| !member.conflicts.is_empty()).await;
    assert_eq!(contents(ams).await.unwrap(), "kept=old");
    ams.run("bucket resolve orders --keep", 0).await;
    until_contents(fra, "kept=old").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn survivors_collect_from_each_other_although_no_rule_relays_and_the_offered_undo_spares_new_writes() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    for site in [fra, ams, waw] {
        site.create_bucket(BUCKET).await;
        let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        site.s3.put_bucket_versioning().bucket(BUCKET).versioning_configuration(enabled).send().await.unwrap();
        for peer in sites.all.iter().filter(|peer| peer.name != site.name) {
            let grant = format!("inbound: [{{bucket: {BUCKET}, deletes: Enabled}}]");
            harness::rewrite(&site.dir.join(format!("rules/peer-{}.yaml", peer.name)), "inbound: []", &grant);
        }
    }
    for site in [fra, ams, waw] {
        let peers =
            Vec::from_iter(sites.all.iter().filter(|it| it.name != site.name).map(|it| json!({"peer": it.name})));
        // Only a bucket that has given up the order needs an undo.
        let spec = json!({
            "siteRef": {"name": site.name}, "bucket": BUCKET, "mode": "ActiveActive", "destinations": peers,
            "ordering": "PerKey",
        });
        site.write_resource("ReplicationRule", BUCKET, spec);
    }
    for key in ["deleted", "kept"] {
        write(fra, key, "old").await;
    }
    let written = jiff::Timestamp::now().as_millisecond();
    make_fra_active(&sites).await;
    wait::until("ams knows that it has the first writes", async || {
        let status: Json = serde_json::from_str(&ams.try_run("status -o json").await.1).unwrap_or_default();
        status["received"]["peers"][0]["buckets"][0]["until"].as_i64() > Some(written)
    })
    .await;

    cut(&sites, fra, ams).await;
    write(fra, "added", "new").await;
    write(fra, "reused", "new").await;
    fra.s3.delete_object().bucket(BUCKET).key("deleted").send().await.unwrap();
    until_contents(waw, "added=new kept=old reused=new").await;
    fra.kill().await;
    let forced = ams.run("failover force --lost fra", 0).await;
    assert_eq!(contents(ams).await.unwrap(), "added=new kept=old reused=new");

    for key in ["after", "reused"] {
        write(ams, key, "ams").await;
    }
    let undone = ams.run(&printed(&forced, "--undo"), 0).await;
    assert!(undone.contains("UNDONE  2 keys") && undone.contains("LEFT  1 key"), "{undone}");
    for site in [ams, waw] {
        until_contents(site, "after=ams deleted=old kept=old reused=ams").await;
        until_pending(site, 2).await;
    }

    ams.run("failover late-writes --accept orders", 0).await;
    assert_eq!(contents(ams).await.unwrap(), "added=new after=ams kept=old reused=ams");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_forwarded_commit_does_not_overtake_its_data() {
    let options =
        json!({"conditionalWrites": {"decidingSite": "fra"}, "ordering": "CommitOrder", "bandwidthLimit": "1Mi"});
    let sites = pair([Layout::OneProcess; 2], options).await;
    let [fra, ams] = sites.first();
    fra.until_prints("status", &["site fra decides"]).await;
    // The limit delays the data, but not a forwarded write.
    write_noise(ams, "data", 3 << 20).await;
    wait::eventually(async || Ok(ams.s3.put_object().bucket(BUCKET).key("commit").if_none_match("*").send().await?))
        .await;
    ams.kill().await;
    assert_eq!(fra.keys(BUCKET).await, ["commit", "data"]);
}

/// Kills `fra` after it has deleted two objects that `ams` still has.
async fn crash_with_unsent_deletes(sites: &Sites) {
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    let purged = fra.put(BUCKET, "purged").await;
    for key in ["deleted", "rewritten"] {
        write(fra, key, "old").await;
    }
    until_contents(ams, "deleted=old purged=purged rewritten=old").await;

    cut(sites, fra, ams).await;
    for (key, id) in [("deleted", None), ("purged", purged), ("rewritten", None)] {
        fra.s3.delete_object().bucket(BUCKET).key(key).set_version_id(id).send().await.unwrap();
    }
    write(fra, "rewritten", "new").await;
    fra.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unsent_deletes_wait_for_a_decision_if_the_clients_have_moved_without_a_failover() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    crash_with_unsent_deletes(&sites).await;
    write(ams, "manifest", "new").await;
    let in_outage = moment().await;

    sites.heal();
    fra.start().await;
    for site in [fra, ams] {
        until_contents(site, "deleted=old manifest=new purged=purged rewritten=new").await;
    }
    for site in [fra, ams] {
        until_group(site, |group| group["late_writes"]["pending"] == 2 && group["late_writes"]["is_counted"] == true)
            .await;
        assert_eq!(listed(site).await, ["deleted=false", "purged=false"]);
    }

    fra.run("failover late-writes --accept orders/deleted", 0).await;
    until_pending(ams, 1).await;
    ams.run("failover late-writes --dismiss orders --yes", 0).await;
    for site in [fra, ams] {
        until_contents(site, "manifest=new purged=purged rewritten=new").await;
        assert_eq!(contents_at(site, &in_outage).await, "deleted=old manifest=new purged=purged rewritten=new");
        wait::eventually(async || {
            let groups: Vec<Json> = socket::get(&site.socket(), "/failover").await?;
            anyhow::ensure!(groups.is_empty(), "{} still reports {groups:?}", site.name);
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_unsent_erasure_takes_effect_although_the_clients_have_moved() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    for key in ["deleted", "erased", "hidden"] {
        write(fra, key, "old").await;
    }
    until_contents(ams, "deleted=old erased=old hidden=old").await;

    cut(&sites, fra, ams).await;
    for key in ["deleted", "hidden"] {
        fra.s3.delete_object().bucket(BUCKET).key(key).send().await.unwrap();
    }
    for key in ["erased", "hidden"] {
        let (_, said) = fra.try_run(&format!("object erase {BUCKET}/{key} --yes")).await;
        assert!(!fra.has(BUCKET, key).await, "{said}");
    }
    write(fra, "last", "new").await;
    fra.kill().await;
    write(ams, "manifest", "new").await;

    sites.heal();
    fra.start().await;
    for site in [ams, fra] {
        until_contents(site, "deleted=old last=new manifest=new").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unsent_deletes_replicate_if_nobody_has_written_elsewhere() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    crash_with_unsent_deletes(&sites).await;

    sites.heal();
    fra.start().await;
    for site in [ams, fra] {
        until_contents(site, "rewritten=new").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_third_site_reports_an_unsent_delete_and_can_accept_it() {
    let sites = with_windows(3).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket(BUCKET).await;
    write(fra, "deleted", "old").await;
    for site in [ams, waw] {
        until_contents(site, "deleted=old").await;
    }
    for site in [ams, waw] {
        cut(&sites, fra, site).await;
    }
    fra.s3.delete_object().bucket(BUCKET).key("deleted").send().await.unwrap();
    fra.kill().await;
    write(ams, "manifest", "new").await;

    sites.heal();
    fra.start().await;
    for site in [fra, ams, waw] {
        until_pending(site, 1).await;
        until_contents(site, "deleted=old manifest=new").await;
        let (_, status) = site.try_run("status").await;
        assert!(status.contains("late write"), "{status}");
    }

    wait::eventually(async || {
        let (_, said) = waw.try_run("failover late-writes --accept orders").await;
        anyhow::ensure!(contents(waw).await? == "manifest=new", "{said}");
        Ok(())
    })
    .await;
    for site in [fra, ams] {
        until_contents(site, "manifest=new").await;
    }
}
