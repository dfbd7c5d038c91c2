//! The recovery windows of rules and of named buckets, and the ways in which a set-up gets a window.
use super::window::{until_kept, until_keys, with_windows};
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::site_replication::membership::assert_says;
use serde_json::json;

/// Runs the command with which a line of the output ends, after these words.
async fn paste(site: &Site, output: &str, words: &str) -> String {
    let command = output.lines().find_map(|line| line.split_once(&format!("{words}isthmus "))).expect(output).1;
    site.run(command, 0).await
}

/// Writes an object, and deletes it permanently once the peer has it.
async fn write_and_purge(site: &Site, peer: &Site, bucket: &str, key: &str) {
    site.put(bucket, key).await;
    peer.until_has(bucket, key).await;
    site.purge(bucket).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_window_of_a_rule_sets_the_length_at_its_site_and_outlives_its_peer() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("photos").await;
    fra.run("replicate photos --with ams", 0).await;
    let add_window = |site: &Site, peer: &str, days: &str| {
        site.edit(&format!("rules/photos-to-{peer}.yaml"), "spec:\n", &format!("spec:\n  recoveryWindow: {days}\n"));
    };

    add_window(fra, "ams", "7d");
    until_kept(fra, "photos", (Some(7), 0)).await;
    write_and_purge(fra, ams, "photos", "early").await;
    fra.put("photos", "later").await;
    until_keys(ams, "photos", &["later"]).await;
    fra.until_prints("status", &["HEALTHY", "photos at ams: consistent"]).await;

    add_window(ams, "fra", "9d");
    ams.until_prints("bucket show photos", &["9 days", "ReplicationRule photos-to-fra"]).await;

    fra.restart().await;
    ams.purge("photos").await;
    until_keys(fra, "photos", &[]).await;
    until_kept(fra, "photos", (Some(7), 10)).await;
    assert_says(&fra.try_run("bucket restore photos --to 1h --undelete --yes").await.1, &["2 undeleted"]);
    until_keys(ams, "photos", &["early", "later"]).await;

    fra.run("peer remove ams", 0).await;
    assert!(!ams.dir.join("rules/photos-to-fra.yaml").exists());
    until_kept(ams, "photos", (Some(9), 10)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rule_follows_its_site_unless_it_gives_up_the_order() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    let buckets = [("both", "with"), ("one-way", "to"), ("chosen", "to"), ("edited", "to")];
    for (bucket, direction) in buckets {
        fra.create_bucket(bucket).await;
        fra.run(&format!("replicate {bucket} --{direction} ams"), 0).await;
    }
    fra.run("rule set chosen-to-ams --ordering none", 0).await;
    fra.edit("rules/edited-to-ams.yaml", "spec:\n", "spec:\n  orderWithWindow: false\n");
    fra.until_prints("status", &["HEALTHY", "both, one-way at ams: consistent", "chosen, edited at ams: unordered"])
        .await;

    for (bucket, _) in buckets {
        write_and_purge(fra, ams, bucket, "key").await;
        until_keys(ams, bucket, &[]).await;
    }
    write_and_purge(ams, fra, "both", "back").await;
    until_keys(fra, "both", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_settings_of_a_named_bucket_win_over_those_of_the_site() {
    let sites = with_windows(2).await;
    let [fra, ams] = sites.first();
    for bucket in ["scratch", "other"] {
        fra.create_bucket(bucket).await;
        ams.until_bucket(bucket, true).await;
    }

    let own = "the bucket's own setting, in SiteReplication recovery-scratch";
    let (of_site, of_window) = ("the site's setting", "the recovery window");
    let of_rule = "the bucket's lifecycle rule isthmus-history-window";
    for (options, recovery, recovery_source, history, history_source) in [
        ("--recovery-window 1d", "1 day;", own, "1", of_window),
        ("--recovery-window 365d", "365 days", own, "365", of_window),
        ("--recovery-window auto", "30 days", of_site, "30", of_window),
        ("--history-window 7d", "30 days", of_site, "7", of_rule),
        ("--history-window forever", "30 days", of_site, "none", own),
        ("--history-window auto", "30 days", of_site, "none", "versioning, which was asked for"),
    ] {
        fra.run(&format!("replicate scratch {options}"), 0).await;
        let shown =
            format!("history days     {history}\nhistory source   {history_source}\nrecovery window  {recovery}");
        let source = format!("recovery source  {recovery_source}\n");
        assert_says(&fra.run("bucket show scratch", 0).await, &[&shown, &source]);
    }
    fra.run("replicate --all --history-window forever", 64).await;
    fra.run("replicate scratch --with ams --recovery-window none", 64).await;
    fra.run("replicate scratch --recovery-window none", 64).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_resource_overrides_the_windows_of_its_buckets_from_their_first_write() {
    let sites = Sites::apart(&[Layout::SeparateRoles]).await;
    let [fra] = sites.first();
    for (bucket, overrides) in [("scratch", json!({"recoveryWindow": "none"})), ("docs", json!({"keepVersions": true}))]
    {
        let spec = json!({"siteRef": {"name": "fra"}, "buckets": {"include": [bucket]}, "overrides": overrides});
        fra.write_resource("SiteReplication", bucket, spec);
    }
    fra.until_prints("replicate --all --recovery-window 30d", &["scratch: It keeps its own recovery window (none)"])
        .await;

    tokio::join!(fra.create_bucket("scratch"), fra.create_bucket("docs"));
    assert_eq!(fra.put("scratch", "key").await, None, "the bucket stays unversioned");
    assert!(fra.put("docs", "key").await.is_some());
    fra.until_prints("bucket show docs", &["history days     none", "SiteReplication docs", "30 days"]).await;
    assert_says(&fra.run("replicate docs --history-window auto", 64).await, &["managed by hand"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_invitation_carries_its_window_unless_the_invited_site_has_chosen() {
    let sites = Sites::apart(&[Layout::OneProcess; 3]).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket("photos").await;
    waw.run("replicate --all --recovery-window 3d", 0).await;
    for (site, options, days) in [(ams, " --recovery-window 45d", 45), (waw, "", 3)] {
        let invitation = fra.run(&format!("peer invite {} --all{options}", site.name), 0).await;
        let token = invitation.split_whitespace().find(|word| word.starts_with("isthmus1-")).expect(&invitation);
        assert_says(&site.run(&format!("peer join {token} --all"), 0).await, &["REPLICATED", &format!("for {days}d")]);
        until_kept(site, "photos", (Some(days), 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_advice_of_a_single_bucket_works_when_pasted_and_a_dry_run_shows_its_windows() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.run("bucket add photos", 0).await;
    tokio::join!(fra.put("photos", "key"), fra.put("photos", "key"));

    let planned = fra.run("replicate photos --with ams --recovery-window 30d --dry-run", 0).await;
    assert_says(&planned, &["recoveryWindow: 30d", "Versioning was asked for"]);
    let planned = fra.run("replicate photos --with ams --history-window 9d --dry-run", 0).await;
    assert_says(&planned, &["kind: ReplicationRule", "0 old versions are past the window"]);
    assert_says(&fra.run("bucket show photos", 0).await, &["history days     none", "recovery window  none"]);
    assert!(!ams.has_bucket("photos").await);

    fra.run("replicate photos --with ams", 0).await;
    let advice = fra.run("replicate photos --with ams --history-window 9d", 0).await;
    let at_peer = paste(ams, &advice, "run there: ").await;
    assert!(!at_peer.contains("run there"), "{at_peer}");
    assert_says(&ams.run("bucket show photos", 0).await, &["history days     9"]);

    fra.until_prints("status", &["HEALTHY", "photos at ams: consistent"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn auto_ends_a_length_that_has_come_from_a_peer() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("photos").await;
    fra.run("replicate photos --with ams", 0).await;
    fra.run("replicate photos --recovery-window 60d", 0).await;
    ams.until_prints("bucket show photos", &["recovery window  60 days", "from another site"]).await;

    fra.run("replicate photos --recovery-window 2d", 0).await;
    fra.run("replicate photos --recovery-window auto", 0).await;
    assert_says(&ams.run("replicate photos --recovery-window auto", 0).await, &["photos now has the recovery window"]);
    ams.until_prints("bucket show photos", &["recovery window  30 days", "recovery source  the default"]).await;
    ams.run("replicate absent --recovery-window auto", 64).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_shows_the_earlier_length_after_a_peer_has_shortened_its_window() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"settings": "Enabled"}));
    ams.share(&["fra"], json!({"settings": "Enabled"}));
    fra.create_bucket("photos").await;
    ams.until_bucket("photos", true).await;
    until_kept(ams, "photos", (Some(30), 0)).await;

    fra.run("replicate photos --recovery-window 2d", 0).await;
    let grace = "from another site; the earlier length of 30 days protects the data until 20";
    ams.until_prints("bucket show photos", &["recovery window  2 days", grace]).await;
    assert!(!fra.run("bucket show photos", 0).await.contains("the earlier length"));
}
