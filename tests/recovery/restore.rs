//! Tests `isthmus bucket restore` by what clients read afterwards.
mod as_before;

use crate::harness::cores;
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::rng::Rng;
use crate::harness::{Layout, Site, socket};
use crate::wait;
use aws_sdk_s3::types::{Delete, MetricsConfiguration, ObjectIdentifier, Tag, Tagging};
use futures::{StreamExt, stream};
use isthmus_report::history::{PastFolder, Timeline};
use isthmus_report::restore::{RestoreReport, RestoreState};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Duration;
use test_support::data::noise;

pub const BUCKET: &str = "data";

/// Starts sites with a recovery window that share the bucket. `template` is that of their rules.
pub async fn start(layouts: &[Layout], template: Json) -> Sites {
    let sites = Sites::start_as(layouts).await;
    for site in &sites.all {
        let peers = Vec::from_iter(sites.all.iter().map(|it| it.name).filter(|name| *name != site.name));
        site.share(&peers, json!({"recoveryWindow": "30d", "template": template}));
    }
    sites.all[0].create_bucket(BUCKET).await;
    for site in &sites.all {
        site.until_prints("bucket restore data", &["can be restored to any time since"]).await;
    }
    sites
}

/// Returns a time that shares its millisecond with no request.
pub async fn moment() -> String {
    tokio::time::sleep(Duration::from_millis(2)).await;
    let now = format!("{:.3}", jiff::Timestamp::now());
    tokio::time::sleep(Duration::from_millis(2)).await;
    now
}

pub async fn put(site: &Site, key: &str, text: &str) -> Option<String> {
    site.s3.put_object().bucket(BUCKET).key(key).body(Vec::from(text).into()).send().await.expect(key).version_id
}

pub async fn delete(site: &Site, key: &str, version: Option<String>) -> Option<String> {
    site.s3.delete_object().bucket(BUCKET).key(key).set_version_id(version).send().await.expect(key).version_id
}

async fn read(site: &Site, bucket: &str, key: &str) -> String {
    let body = site.s3.get_object().bucket(bucket).key(key).send().await.expect(key).body;
    String::from_utf8(body.collect().await.unwrap().to_vec()).unwrap()
}

/// Returns `KEY=CONTENT` for each object.
async fn contents(site: &Site, bucket: &str) -> String {
    let mut all = Vec::new();
    for key in site.keys(bucket).await {
        all.push(format!("{key}={}", read(site, bucket, &key).await));
    }
    all.join(" ")
}

async fn assert_all_have(sites: &Sites, expected: &str) {
    for site in &sites.all {
        assert_eq!(contents(site, BUCKET).await, expected, "at {}", site.name);
    }
}

async fn restore(site: &Site, options: &str, code: i32) -> String {
    site.run(&format!("bucket restore data --timeout 60s --to {options}"), code).await
}

/// Runs the first command that the output suggests.
async fn paste(site: &Site, output: &str) -> String {
    let command = output.lines().find_map(|line| line.split_once("run: isthmus ")).expect(output).1;
    site.run(command, 0).await
}

async fn until_report(site: &Site, holds: impl Fn(&RestoreReport) -> bool) -> RestoreReport {
    wait::eventually(async || {
        let mut all: Vec<RestoreReport> = socket::get(&site.socket(), "/restores?bucket=data").await?;
        all.pop_if(|it| holds(it)).ok_or_else(|| anyhow::anyhow!("{all:#?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_command_brings_an_overwritten_purged_and_removed_bucket_back_at_three_sites() {
    let sites = start(&[Layout::OneProcess, Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams, waw] = sites.first();
    fra.run("bucket set data --tags team=web", 0).await;
    let large = "large".repeat(60_000);
    tokio::join!(put(fra, "a", &large), put(ams, "b", ""), put(waw, "c", "good"));
    for (site, key) in sites.all.iter().flat_map(|site| ["a", "b", "c"].map(|key| (site, key))) {
        wait::until("the key arrives", async || site.keys(BUCKET).await.contains(&key.into())).await;
    }
    let metrics = MetricsConfiguration::builder().id("own").build().unwrap();
    waw.s3
        .put_bucket_metrics_configuration()
        .bucket(BUCKET)
        .id("own")
        .metrics_configuration(metrics)
        .send()
        .await
        .unwrap();
    let good = moment().await;
    waw.s3.delete_bucket_metrics_configuration().bucket(BUCKET).id("own").send().await.unwrap();
    for key in ["a", "b", "c", "ransom"] {
        put(fra, key, "bad").await;
    }
    let public =
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"});
    let policy = json!({"Version": "2012-10-17", "Statement": [public]}).to_string();
    fra.s3.put_bucket_policy().bucket(BUCKET).policy(policy).send().await.unwrap();
    wait::until("the policy arrives", async || ams.s3.get_bucket_policy().bucket(BUCKET).send().await.is_ok()).await;
    assert_contains(&restore(ams, &good, 0).await, &["policy setting changed after that time, and stays"]);
    fra.purge(BUCKET).await;
    fra.run("bucket set data --retention governance:1d", 0).await;
    ams.until_prints("bucket show data", &["governance"]).await;
    fra.run("bucket remove data", 0).await;
    ams.until_bucket(BUCKET, false).await;

    let plan = restore(ams, &good, 0).await;
    assert_contains(&plan, &["policy setting changed after that time, and is left out"]);
    assert_contains(
        &plan,
        &["PLANNED", "3 to undelete, 0 to delete", "will be created", "at this site and at fra and at waw"],
    );
    assert!(!ams.has_bucket(BUCKET).await);
    assert_contains(&paste(ams, &plan).await, &["RESTORED", "To undo this"]);
    assert_all_have(&sites, &format!("a={large} b= c=good")).await;
    assert_contains(&waw.run("bucket show data", 0).await, &["team"]);
    for site in &sites.all {
        let error = site.s3.get_bucket_policy().bucket(BUCKET).send().await.unwrap_err().into_service_error();
        assert_eq!(error.meta().code(), Some("NoSuchBucketPolicy"), "at {}", site.name);
        let own = site.s3.get_bucket_metrics_configuration().bucket(BUCKET).id("own").send().await;
        assert_eq!(own.is_ok(), site.name == "waw", "each site gets its own settings back: {own:?}");
    }
    assert_contains(&restore(fra, &format!("{good} --yes"), 0).await, &["of 0 planned changes"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_of_a_removed_bucket_sends_no_data_that_the_peer_keeps() {
    let sites = start(&[Layout::OneProcess, Layout::SeparateRoles], json!({})).await;
    let [fra, ams] = sites.first();
    let objects = [("chunked", noise(17 << 20)), ("whole", noise(1 << 20))];
    for (key, data) in &objects {
        fra.s3.put_object().bucket(BUCKET).key(*key).body(data.clone().into()).send().await.unwrap();
    }
    wait::until("both arrive", async || ams.keys(BUCKET).await.len() == 2).await;
    let good = moment().await;
    fra.purge(BUCKET).await;
    fra.run("bucket remove data", 0).await;
    ams.until_bucket(BUCKET, false).await;
    for (bucket, option) in [("copy", " --into copy"), (BUCKET, "")] {
        let before = sites.carried();
        restore(fra, &format!("{good} --yes{option}"), 0).await;
        for (key, data) in &objects {
            let body = ams.s3.get_object().bucket(bucket).key(*key).send().await.unwrap().body;
            assert!(body.collect().await.unwrap().into_bytes() == data);
        }
        let sent = sites.carried() - before;
        assert!(sent < (18 << 20) / 100, "{sent} bytes for bucket {bucket}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_moment_of_a_random_history_is_restored_at_both_sites() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let (fra, (mut rng, _replay)) = (&sites.all[0], Rng::of("each_moment_of_a_random_history", 7));
    let (mut versions, mut moments) = (Vec::new(), Vec::new());
    for number in 1..=120 {
        let key = rng.index(12).to_string();
        match rng.index(4) {
            0 if !versions.is_empty() => {
                let (id, key): (_, String) = versions.remove(rng.index(versions.len()));
                delete(fra, &key, id).await;
            }
            1 => versions.push((delete(fra, &key, None).await, key)),
            _ => versions.push((put(fra, &key, &number.to_string()).await, key)),
        }
        if number % 30 == 0 {
            moments.push((moment().await, contents(fra, BUCKET).await));
        }
    }
    for (time, expected) in [1, 3, 0, 2].map(|at| &moments[at]) {
        restore(fra, &format!("{time} --yes"), 0).await;
        assert_all_have(&sites, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_folder_is_browsed_copied_undeleted_and_restored_and_that_is_undone() {
    let sites = start(&[Layout::OneProcess], json!({})).await;
    let [fra] = sites.first();
    for key in ["d/a", "d/b", "other"] {
        put(fra, key, "1").await;
    }
    let first = moment().await;
    delete(fra, "d/a", None).await;
    for key in ["d/b", "new/c", "other"] {
        put(fra, key, "2").await;
    }
    let second = moment().await;
    let get = |path: &str| format!("/history/{path}={first}&bucket=data");
    let past: PastFolder = socket::get(&fra.socket(), &get("folder?at")).await.unwrap();
    assert_eq!(
        (past.folders, Vec::from_iter(past.objects.iter().map(|it| &*it.key))),
        (vec!["d/".into()], vec!["other"])
    );
    let timeline: Timeline = socket::get(&fra.socket(), &get("timeline?since")).await.unwrap();
    assert_eq!(timeline.periods.iter().fold((0, 0), |sum, it| (sum.0 + it.writes, sum.1 + it.deletes)), (3, 1));

    restore(fra, &format!("{first} --into copy --yes"), 0).await;
    assert_contains(&restore(fra, &format!("{second} --into copy --yes"), 1).await, &["REFUSED", "has other objects"]);
    assert_eq!(contents(fra, "copy").await, "d/a=1 d/b=1 other=1");
    restore(fra, &format!("{first} --undelete --yes"), 0).await;
    assert_all_have(&sites, "d/a=1 d/b=2 new/c=2 other=2").await;
    restore(fra, &format!("{second} --yes"), 0).await;
    assert_all_have(&sites, "d/b=2 new/c=2 other=2").await;
    let restored = restore(fra, &format!("{first} --prefix d/ --yes"), 0).await;
    assert_all_have(&sites, "d/a=1 d/b=1 new/c=2 other=2").await;
    paste(fra, &restored).await;
    assert_all_have(&sites, "d/b=2 new/c=2 other=2").await;

    // This bucket is younger than the age, and has had its window from the start.
    fra.create_bucket("young").await;
    fra.put("young", "key").await;
    fra.s3.delete_object().bucket("young").key("key").send().await.unwrap();
    assert_contains(&fra.run("bucket restore young --undelete --to 1h --yes", 0).await, &["RESTORED"]);
    assert!(fra.has("young", "key").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_doubtful_time_an_empty_result_and_a_full_quota_change_nothing() {
    let sites = start(&[Layout::OneProcess], json!({})).await;
    let [fra] = sites.first();
    let empty = moment().await;
    let id = put(fra, "a", "good").await;
    let good = moment().await;
    put(fra, "a", "bad").await;
    fra.run("bucket quota data --size 8", 0).await;
    for time in ["2020-01-01T09:00:00", "2999-01-01T09:00:00Z", "09:00:00"] {
        assert_contains(&restore(fra, &format!("{time} --yes --force"), 64).await, &["invalid time"]);
    }
    fra.run("bucket restore dta --to 1s --yes", 64).await;
    assert_contains(&restore(fra, "1s --from nobody --yes --force", 64).await, &["nobody"]);
    assert_contains(&restore(fra, "40d --yes", 1).await, &["REFUSED", "the earliest time"]);
    assert_contains(&restore(fra, &format!("{empty} --yes"), 1).await, &["REFUSED", "has no objects"]);
    let refusal = restore(fra, &format!("{good} --yes"), 1).await;
    assert_contains(&refusal, &["REFUSED", "needs a larger quota", "To restore once the quota is raised"]);
    assert_all_have(&sites, "a=bad").await;
    assert_contains(&paste(fra, &refusal).await, &["size 11"]);
    restore(fra, &format!("{good} --yes"), 0).await;
    assert_all_have(&sites, "a=good").await;

    delete(fra, "a", id).await;
    fra.run("bucket free data --yes", 0).await;
    assert_contains(&restore(fra, &format!("{good} --yes"), 1).await, &["REFUSED", "the earliest time"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_has_freed_its_history_restores_from_its_archive() {
    let sites = Sites::start(2).await;
    let [fra, vault] = sites.first();
    vault.run("replicate --all --from fra --exclude private --recovery-window 30d --no-wait", 0).await;
    tokio::join!(fra.create_bucket(BUCKET), vault.create_bucket("private"));
    fra.until_succeeds("replicate --all --to ams").await;
    let large = "large".repeat(250_000);
    put(fra, "a", "old").await;
    let (id, ..) = tokio::join!(put(fra, "a", &large), put(fra, "b", ""), put(vault, "own", "hidden"));
    let good = moment().await;
    fra.until_succeeds("replicate --all --to ams").await;
    delete(fra, "a", id).await;
    fra.run("bucket free data --yes", 0).await;
    assert_contains(&restore(fra, &format!("{good} --yes"), 1).await, &["REFUSED", "the earliest time"]);
    restore(fra, &format!("{good} --from ams --yes"), 0).await;
    assert!(contents(fra, BUCKET).await == format!("a={large} b="));
    assert_contains(&fra.run("bucket restore private --from ams", 64).await, &["not replicated with fra"]);

    fra.purge(BUCKET).await;
    fra.run("bucket remove data", 0).await;
    // The archive keeps its copy, and can then no longer tell whether the last writes arrived.
    vault.until_prints("status", &["data from fra: unknown"]).await;
    let restored = restore(fra, &format!("{good} --from ams --into again --yes"), 1).await;
    assert_contains(&restored, &["PARTIAL", "2 copied", "ams may not have received"]);
    assert!(contents(fra, "again").await == format!("a={large} b="));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_names_a_peer_that_is_cut_off_and_then_rolls_back_its_late_writes() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    put(fra, "a", "good").await;
    sites.partition(fra, ams);
    put(ams, "b", "good").await;
    let good = moment().await;
    for key in ["a", "b", "new"] {
        put(ams, key, "bad").await;
    }
    let command = format!("bucket restore data --to {good} --yes --timeout 0s");
    assert_contains(&fra.run(&command, 1).await, &["WAITING", "earlier writes of ams"]);
    fra.run("bucket restore data --cancel", 0).await;
    until_report(fra, |it| it.state == RestoreState::Cancelled).await;
    fra.run(&command, 1).await;
    sites.heal();
    until_report(fra, |it| it.state == RestoreState::Restored).await;
    assert_all_have(&sites, "a=good b=good").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_outlasts_the_deletes_that_a_suspended_link_held() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    tokio::join!(put(fra, "a", "1"), put(fra, "b", "2"));
    let good = moment().await;
    for number in 0..6 {
        put(fra, &number.to_string(), "bad").await;
    }
    restore(fra, &format!("{good} --yes"), 0).await;
    assert_all_have(&sites, "a=1 b=2").await;

    fra.run(&format!("rule suspend site:{BUCKET}:ams"), 0).await;
    fra.until_status("the link is suspended", |it| it.links.iter().any(|link| link.state == "suspended")).await;
    fra.purge(BUCKET).await;
    let waiting = fra.run(&format!("bucket restore data --to {good} --yes --timeout 1s"), 1).await;
    assert_contains(&waiting, &["WAITING", ams.name]);
    paste(fra, &waiting).await;
    until_report(fra, |it| it.state == RestoreState::Restored).await;
    assert_all_have(&sites, "a=1 b=2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_killed_restore_crosses_pages_writes_each_key_once_and_keeps_a_concurrent_write() {
    const KEYS: usize = 1_200;
    let _core = cores::reserve().await;
    let sites = start(&[Layout::SeparateRoles], json!({})).await;
    let [fra] = sites.first();
    let keys = Vec::from_iter((0..KEYS).map(|number| format!("k{number:04}")));
    stream::iter(&keys).for_each_concurrent(32, async |key| drop(put(fra, key, "good").await)).await;
    let good = moment().await;
    // Whole pages have only markers, of many keys and of one.
    let markers = (0..KEYS).flat_map(|number| [format!("a{number}"), keys[number].clone(), keys[1].clone()]);
    let markers = Vec::from_iter(markers.map(|key| ObjectIdentifier::builder().key(key).build().unwrap()));
    for some in markers.chunks(1_000) {
        let delete = Delete::builder().set_objects(Some(some.into())).build().unwrap();
        assert_eq!(fra.s3.delete_objects().bucket(BUCKET).delete(delete).send().await.unwrap().errors(), []);
    }
    let interrupt = async {
        fra.until_has(BUCKET, &keys[0]).await;
        fra.processes[0].kill().await;
        assert!(!fra.has(BUCKET, &keys[KEYS - 1]).await, "the restore ended before the kill");
        put(fra, &keys[KEYS - 1], "later").await;
        fra.restart().await;
    };
    let options = format!("{good} --yes");
    let (output, ()) = tokio::join!(restore(fra, &options, 1), interrupt);
    assert_contains(&output, &["PARTIAL", "1199 undeleted", "skipped k1199", "this exact time again"]);
    assert_eq!([read(fra, BUCKET, "k0001").await, read(fra, BUCKET, "k1199").await], ["good", "later"]);
    let (mut versions, mut list) = (BTreeMap::new(), Some(fra.s3.list_object_versions().bucket(BUCKET).prefix("k")));
    while let Some(request) = list {
        let page = request.clone().send().await.unwrap();
        page.versions().iter().for_each(|it| *versions.entry(it.key.clone().unwrap()).or_insert(0) += 1);
        list =
            page.next_key_marker.map(|key| request.key_marker(key).set_version_id_marker(page.next_version_id_marker));
    }
    // One key has too many markers to remove, and another has the client's write.
    let with_count = |key: String| {
        let count = if key == "k0001" || key == "k1199" { 2 } else { 1 };
        (key, count)
    };
    assert!(versions == keys.into_iter().map(with_count).collect());
    assert_contains(&restore(fra, &options, 0).await, &["RESTORED", "1 reverted, 0 undeleted"]);
    assert_eq!(read(fra, BUCKET, "k1199").await, "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_names_the_peer_that_removed_the_bucket_before_it_had_sent_everything() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    put(fra, "a", "sent").await;
    wait::until("the key arrives", async || ams.keys(BUCKET).await == ["a"]).await;
    sites.partition(fra, ams);
    put(fra, "b", "unsent").await;
    let good = moment().await;
    fra.purge(BUCKET).await;
    fra.run("bucket remove data", 0).await;
    sites.heal();
    ams.until_bucket(BUCKET, false).await;
    assert_contains(&restore(ams, &format!("{good} --yes"), 1).await, &["PARTIAL", "--from fra"]);
    restore(ams, &format!("{good} --from fra --yes"), 0).await;
    assert_all_have(&sites, "a=sent b=unsent").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn tags_and_purged_versions_come_back_but_no_newer_retention_is_applied() {
    let sites = start(&[Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    let purged = [put(fra, "state", "first").await, put(fra, "state", "second").await];
    put(fra, "state", "third").await;
    wait::until("the key arrives", async || ams.keys(BUCKET).await == ["state"]).await;
    let good = moment().await;

    for id in purged {
        delete(fra, "state", id).await;
    }
    let tags = Tagging::builder().tag_set(Tag::builder().key("expire").value("yes").build().unwrap()).build().unwrap();
    fra.s3.put_object_tagging().bucket(BUCKET).key("state").tagging(tags).send().await.unwrap();
    fra.run("bucket set data --retention compliance:50y", 0).await;
    let timeline: Timeline =
        socket::get(&fra.socket(), &format!("/history/timeline?since={good}&bucket=data")).await.unwrap();
    assert_eq!(timeline.periods.iter().fold((0, 0), |sum, it| (sum.0 + it.writes, sum.1 + it.deletes)), (1, 2));

    let refusal = restore(fra, &format!("{good} --yes"), 1).await;
    assert_contains(
        &refusal,
        &["REFUSED", "1 to revert", "would lock the restored", "leaves out 2 noncurrent versions"],
    );
    paste(fra, &refusal).await;
    let restored = restore(fra, &format!("{good} --yes --versions"), 0).await;
    assert_contains(&restored, &["RESTORED", "2 earlier versions brought back", "at this site and at ams: 1 object"]);
    assert_contains(&restore(fra, &format!("{good} --yes --versions"), 0).await, &["of 0 planned changes"]);

    for site in [fra, ams] {
        let mut contents = Vec::new();
        for version in site.s3.list_object_versions().bucket(BUCKET).send().await.unwrap().versions() {
            let read = site.s3.get_object().bucket(BUCKET).key("state").version_id(version.version_id().unwrap());
            let object = read.send().await.unwrap();
            assert_eq!(object.object_lock_mode, None);
            contents.push(String::from_utf8(object.body.collect().await.unwrap().to_vec()).unwrap());
        }
        assert_eq!(contents, ["third", "third", "second", "first"], "at {}", site.name);
        assert_eq!(site.s3.get_object_tagging().bucket(BUCKET).key("state").send().await.unwrap().tag_set, []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn of_two_rival_restores_only_one_whose_objects_stay_succeeds() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    let mut times = Vec::new();
    for text in ["first", "second", "bad"] {
        put(fra, "a", text).await;
        times.push(moment().await);
    }
    wait::until("the last write arrives", async || {
        ams.keys(BUCKET).await == ["a"] && read(ams, BUCKET, "a").await == "bad"
    })
    .await;

    // Each site writes its version before it hears of the other's.
    sites.partition(fra, ams);
    let begin = async |site: &Site, time: &str| {
        assert_contains(
            &site.run(&format!("bucket restore data --to {time} --yes --timeout 0s"), 1).await,
            &["WAITING"],
        );
    };
    tokio::join!(begin(fra, &times[0]), begin(ams, &times[1]));
    sites.heal();

    let mut winners = Vec::new();
    for (site, text) in [(fra, "first"), (ams, "second")] {
        let report = until_report(site, |it| !it.state.is_running()).await;
        if report.state == RestoreState::Restored {
            winners.push(text);
        } else {
            assert!(
                report.warnings().iter().any(|line| line.contains(" a: ") || line.starts_with("a differs")),
                "{report:#?}"
            );
        }
    }
    assert!(winners.len() <= 1, "both restores say RESTORED");
    for text in winners {
        assert_all_have(&sites, &format!("a={text}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_on_four_nodes_runs_a_restore() {
    let sites = Sites::apart(&[Layout::FourNodes]).await;
    let [fra] = sites.first();
    fra.until_succeeds("replicate --all --recovery-window 30d").await;
    fra.create_bucket(BUCKET).await;
    fra.until_prints("bucket restore data", &["can be restored to any time since"]).await;
    put(fra, "a", "good").await;
    let good = moment().await;
    fra.purge(BUCKET).await;
    restore(fra, &format!("{good} --yes"), 0).await;
    assert_all_have(&sites, "a=good").await;
}
