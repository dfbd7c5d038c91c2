//! Buckets and their objects follow a SiteReplication, as ordinary links.
use crate::harness::mesh::{LineState, Sites};
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::ensure;
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use isthmus_report::site_replication::MemberState;
use serde_json::json;
use std::time::Duration;
use test_support::data::noise;

/// Returns the value of the first series with this name and label.
pub async fn metric(site: &Site, name: &str, label: &str) -> Option<f64> {
    let (page, start) = (site.page("/metrics").await, format!("isthmus_{name}{{"));
    page.lines().find(|line| line.starts_with(&start) && line.contains(label))?.rsplit(' ').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_flows_until_both_sites_agree_and_then_the_rule_commands_work() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    fra.put("media", "before").await;
    fra.share(&["ams"], json!({}));
    fra.until_member("ams", |it| it.state == MemberState::AwaitingConsent).await;
    fra.until_degraded("run at ams: isthmus replicate --all --with fra").await;
    wait::until("a metric says so", async || metric(fra, "site_degraded", "MemberNotReady").await == Some(1.0)).await;
    assert!(!ams.has_bucket("media").await);

    ams.share(&["fra"], json!({}));
    ams.until_has("media", "before").await;
    ams.put("media", "back").await;
    fra.until_has("media", "back").await;
    fra.until_succeeds("status").await;
    wait::until("one bucket is shared", async || metric(fra, "member_buckets", "shared").await == Some(1.0)).await;
    assert_contains(&fra.run("rule list", 0).await, &["site:media:ams", "SiteReplication"]);
    for line in ["rule remove site:media:ams", "rule set media --rpo 5m"] {
        assert_contains(&fra.run(line, 64).await, &["SiteReplication"]);
    }
    fra.until_succeeds("rule verify media").await;
    fra.run("rule suspend media", 0).await;
    fra.until_status("the link is suspended", |it| it.links.iter().all(|link| link.state == "suspended")).await;
    fra.put("media", "held").await;
    fra.restart().await;
    fra.until_status("the link has kept its position and its suspension", |report| {
        report.links.iter().any(|link| link.suspended.is_some() && link.backlog_versions == Some(1))
    })
    .await;
    assert!(!ams.has("media", "held").await);
    fra.run("rule resume media", 0).await;
    ams.until_has("media", "held").await;

    // The bucket is recreated and filled before the peer can hear of its deletion.
    fra.create_bucket("again").await;
    ams.until_bucket("again", true).await;
    sites.until_in_sync().await;
    sites.partition(fra, ams);
    fra.s3.delete_bucket().bucket("again").send().await.unwrap();
    fra.create_bucket("again").await;
    fra.put("again", "first").await;
    sites.heal();
    ams.until_has("again", "first").await;

    // Only what the deleting site has never seen returns with a bucket that the peer has kept.
    sites.partition(fra, ams);
    ams.put("again", "unseen").await;
    fra.purge("again").await;
    fra.s3.delete_bucket().bucket("again").send().await.unwrap();
    sites.heal();
    ams.until_member("fra", |it| it.conflicts.len() == 1 && it.pending.is_empty()).await;
    ams.run("bucket resolve again --keep", 0).await;
    fra.until_has("again", "unseen").await;
    assert_eq!([fra.keys("again").await, ams.keys("again").await], [["unseen"], ["unseen"]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_is_down_delays_nobody_and_gets_the_versions_of_a_site_that_died() {
    let sites = Sites::replicated(3).await;
    let [fra, ams, waw] = sites.first();
    ams.kill().await;
    fra.create_bucket("media").await;
    fra.put("media", "one").await;
    waw.until_has("media", "one").await;
    fra.until_member("ams", |it| it.pending.len() == 1 && it.state == MemberState::Unreachable).await;
    fra.until_degraded("PENDING  media with ams").await;

    fra.kill().await;
    ams.start().await;
    ams.until_has("media", "one").await;
    fra.start().await;
    ams.put("media", "two").await;
    fra.until_has("media", "two").await;
    waw.until_has("media", "two").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_archive_gets_the_objects_of_a_site_that_is_not_its_peer_and_sends_nothing() {
    let sites = Sites::write(&[Layout::OneProcess; 3]).await;
    let [fra, ams, archive] = sites.first();
    sites.connect(fra, ams).await;
    sites.connect(fra, archive).await;
    let audit = "\nstore:\n  audit_dir: audit\n  audit_bucket: {name: audit-log, keep_days: 1}\n";
    fra.edit("site.yaml", "\nstore:\n", audit);
    let peers = json!([{"name": "ams"}, {"name": "waw", "direction": "Send"}]);
    fra.share(&[], json!({"peers": peers, "buckets": {"exclude": ["scratch-*"]}}));
    ams.share(&["fra"], json!({}));
    let peers = json!([{"name": "fra", "direction": "Receive"}]);
    archive.share(&[], json!({"peers": peers, "settings": "Disabled", "accounts": "Disabled"}));
    let filter = json!({"prefix": "public/"});
    let rule =
        json!({"siteRef": {"name": "fra"}, "bucket": "mixed", "filter": filter, "destinations": [{"peer": "waw"}]});
    fra.write_resource("ReplicationRule", "only-public", rule);
    tokio::join!(fra.start(), ams.start(), archive.start());

    archive.create_bucket("private").await;
    fra.create_bucket("scratch-1").await;
    ams.create_bucket("media").await;
    ams.put("media", "from-ams").await;
    archive.until_has("media", "from-ams").await;
    archive.put("media", "from-archive").await;

    fra.create_bucket("mixed").await;
    for key in ["internal/a", "public/a"] {
        fra.put("mixed", key).await;
        ams.until_has("mixed", key).await;
    }
    archive.until_has("mixed", "public/a").await;
    sites.until_in_sync().await;
    assert_eq!(archive.keys("mixed").await, ["public/a"]);
    fra.until_member("waw", |it| it.overridden == ["mixed"]).await;
    fra.remove_resource("ReplicationRule", "only-public");
    archive.until_has("mixed", "internal/a").await;

    fra.until_prints("status", &["SKIPPED  audit-log with ams"]).await;
    assert!(!ams.has_bucket("audit-log").await && !ams.has_bucket("scratch-1").await);
    assert!(!fra.has_bucket("private").await && !fra.has("media", "from-archive").await);
    assert_eq!(archive.status().await.unwrap().links, []);
    archive.until_succeeds("status").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several sites"]
async fn a_member_that_cannot_connect_back_or_accepts_less_is_not_ready() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    sites.set_line(ams, fra, LineState::Reset);
    fra.share(&["ams"], json!({}));
    ams.share(&["fra"], json!({}));
    fra.until_prints("status", &["DEGRADED", "ams cannot connect to this site"]).await;
    sites.heal();
    fra.until_succeeds("status").await;
    ams.share(&["fra"], json!({"settings": "Disabled"}));
    fra.until_prints("status", &["DEGRADED", "does not allow settings"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several sites"]
async fn a_mesh_sends_data_once_and_relays_deletes() {
    const SIZE: usize = 4 << 20;
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    for (site, peers) in [(fra, ["ams", "waw"]), (ams, ["fra", "waw"]), (waw, ["fra", "ams"])] {
        site.share(&peers, json!({}));
    }
    fra.create_bucket("media").await;
    let keys = Vec::from_iter((0..20).map(|number| format!("key{number}")));
    for key in &keys {
        fra.put("media", key).await;
    }
    for site in [fra, ams, waw] {
        site.until_in_sync().await;
        site.until_has("media", "key19").await;
    }
    sites.until_in_sync().await;
    sites.set_line(fra, waw, LineState::Up(Duration::from_millis(200)));
    fra.s3.put_object().bucket("media").key("large").body(noise(SIZE).into()).send().await.unwrap();
    ams.until_has("media", "large").await;
    ams.until_succeeds("rule verify site:media:waw").await;
    let relayed = metric(ams, "peer_sent_bytes_total", "waw").await.unwrap();
    assert!(relayed < SIZE as f64 / 2.0, "ams sent {relayed} bytes to waw");

    let drill = "failover drill run ams --type site-loss --scope live --rule site:media:ams --confirm site:media:ams";
    fra.until_prints(drill, &["waw may relay"]).await;

    sites.partition(fra, waw);
    let objects = keys.iter().map(|key| ObjectIdentifier::builder().key(key).build().unwrap());
    let delete = Delete::builder().set_objects(Some(objects.collect())).build().unwrap();
    fra.s3.delete_objects().bucket("media").delete(delete).send().await.unwrap();
    wait::eventually(async || {
        let left = waw.keys("media").await;
        ensure!(left == ["large"], "{left:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: two drills"]
async fn drills_run_beside_and_on_derived_rules() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    ams.edit("rules/peer-fra.yaml", "    offers:", "    drills: Enabled\n    offers:");
    ams.until_prints("status", &["may run drills"]).await;
    fra.create_bucket("media").await;
    fra.put("media", "one").await;
    ams.until_has("media", "one").await;
    for scope in ["", " --scope live --rule site:media:ams --confirm site:media:ams"] {
        tokio::join!(fra.until_succeeds("status"), ams.until_succeeds("status"));
        fra.run(&format!("failover drill run ams --type partition --duration 2s{scope}"), 0).await;
    }
    fra.until_member("ams", |it| it.is_in_sync() && it.shared == ["media"]).await;
}
