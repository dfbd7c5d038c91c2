//! How users choose commit order, see whether a replica is consistent, and end a wait.
use crate::harness::Site;
use crate::harness::mesh::Sites;
use crate::manifests::chart;
use anyhow::ensure;
use serde_json::{Value as Json, json};
use test_support::data::noise;

/// Waits until the sender and the receiver report these states, ordered by bucket.
async fn until_states([from, to]: [&Site; 2], expected: &[(&str, &str)]) {
    for (site, list) in [(from, "/consistency"), (to, "/received/peers/0/buckets")] {
        site.retry(async || {
            let status: Json = serde_json::from_str(&site.try_run("status --output json").await.1)?;
            let all = status.pointer(list).and_then(Json::as_array).into_iter().flatten();
            let mut found = Vec::from_iter(all.filter_map(|it| it["bucket"].as_str().zip(it["state"].as_str())));
            found.sort_unstable();
            ensure!(found == expected, "{} reports {found:?}", site.name);
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replicas_have_commit_order_unless_a_resource_or_a_command_says_otherwise() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    let buckets = json!({"include": ["a-*"]});
    fra.share(&["ams"], json!({"buckets": buckets}));
    ams.share(&["fra"], json!({"buckets": buckets, "template": {"ordering": "None"}}));
    fra.write_class(&["ams"], json!({"ordering": "None"}));
    ams.write_class(&["fra"], json!({"ordering": "CommitOrder"}));
    fra.team("team-ml").bucket("runs", json!({}));
    tokio::join!(fra.create_bucket("a-1"), fra.create_bucket("a-2"), fra.create_bucket("single"));
    fra.run("replicate single --with ams --ordering none", 0).await;
    let (yes, no) = ("Consistent", "Unordered");
    until_states([fra, ams], &[("a-1", yes), ("a-2", yes), ("single", no), ("team-ml-runs", no)]).await;
    until_states([ams, fra], &[("a-1", no), ("a-2", no), ("single", yes), ("team-ml-runs", yes)]).await;

    fra.team("team-ml").until("Bucket", "runs", |row| row["consistency"] == no).await;
    ams.team("team-ml").bucket("runs", json!({}));
    ams.team("team-ml").until("Bucket", "runs", |row| row["consistency"] == yes).await;

    let remedy = "replicate a-1 --ordering commit-order";
    ams.until_prints("status", &["REPLICA  a-1, a-2 at fra: unordered", remedy]).await;
    ams.run(remedy, 0).await;
    // The bucket's choice applies to its written rule, unless that has its own.
    ams.run("rule set single-to-fra --ordering commit-order", 0).await;
    let refusal = ams.run("replicate single --ordering none", 64).await;
    ams.run(refusal.split_once("run: isthmus ").expect(&refusal).1.trim(), 0).await;
    ams.run("replicate single --ordering none", 0).await;
    until_states([ams, fra], &[("a-1", yes), ("a-2", no), ("single", no), ("team-ml-runs", yes)]).await;
    ams.run("replicate a-1 --ordering auto", 0).await;
    ams.until_prints("status", &["REPLICA  single, a-1, a-2 at fra: unordered"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_blocker_is_named_and_skipped_and_the_survivor_remembers_each_state() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"template": {"bandwidthLimit": "64Ki"}}));
    ams.share(&["fra"], json!({}));
    tokio::join!(fra.create_bucket("other"), fra.create_bucket("table"));
    until_states([fra, ams], &[("other", "Consistent"), ("table", "Consistent")]).await;
    fra.run("rule skip table", 1).await;
    fra.s3.put_object().bucket("table").key("data").body(noise(20 << 20).into()).send().await.unwrap();
    tokio::join!(fra.put("table", "commit"), fra.put("other", "key"));
    ams.until_has("other", "key").await;

    let status = fra.until_prints("status", &["table at ams: consistent as of", "later changes wait for data"]).await;
    fra.until_metrics(&[r#"bucket="table",peer="ams",state="Waiting"} 1"#]).await;
    assert!(!ams.has("table", "commit").await);
    let command = status.lines().find_map(|line| line.split_once("arrives: isthmus ")).expect(&status).1;
    fra.run(command, 0).await;
    ams.until_has("table", "commit").await;
    until_states([fra, ams], &[("other", "Consistent"), ("table", "Skipped")]).await;
    fra.until_degraded("table at ams is not consistent").await;

    fra.kill().await;
    ams.until_prints("status", &["; fra is unreachable"]).await;
    ams.restart().await;
    ams.until_prints("status", &["other from fra: consistent as of", "until the skipped versions have arrived"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_survivor_knows_of_a_commit_that_overtook_its_data_just_before_the_loss() {
    for command in ["rule skip table --key data", "replicate table --ordering none"] {
        let sites = Sites::start(2).await;
        let [fra, ams] = sites.first();
        fra.share(&["ams"], json!({"template": {"bandwidthLimit": "64Ki"}}));
        ams.share(&["fra"], json!({}));
        fra.create_bucket("table").await;
        until_states([fra, ams], &[("table", "Consistent")]).await;
        fra.s3.put_object().bucket("table").key("data").body(noise(20 << 20).into()).send().await.unwrap();
        fra.put("table", "commit").await;
        fra.until_succeeds(command).await;
        ams.until_has("table", "commit").await;
        fra.kill().await;
        let status = ams.until_prints("status", &["table from fra: "]).await;
        assert!(!status.contains("table from fra: consistent"), "{command}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Helm"]
async fn the_charts_ordering_overrides_the_default() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer, values) in [
        (fra, "ams", "{recoveryWindow: none, ordering: CommitOrder, crds: {install: false}}"),
        (ams, "fra", "{recoveryWindow: 30d, ordering: None, crds: {install: false}}"),
    ] {
        let objects = chart::render("storage", &[values]);
        let file = &chart::find(&objects, "ConfigMap", "isthmus-replicator-config")["data"]["site.yaml"];
        let mut spec =
            isthmus_support::document::parse(file.as_str().unwrap()).expect("YAML")[1].to_json()["spec"].clone();
        spec["siteRef"]["name"] = site.name.into();
        site.write_resource("SiteReplication", "recovery", spec);
        site.share(&[peer], json!({}));
    }
    fra.create_bucket("table").await;
    until_states([fra, ams], &[("table", "Consistent")]).await;
    until_states([ams, fra], &[("table", "Unordered")]).await;
}
