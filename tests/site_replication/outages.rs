//! Site replication through the loss of a store, a process or a node, and its cost and speed.
use super::following::metric;
use crate::harness::cores;
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::harness::{Process, files, free_ports, http};
use crate::wait;
use futures::future::join_all;
use serde_json::json;
use std::time::Duration;
use test_support::postgres;
use tokio::time::Instant;

const USER_SECRET: &str = "the secret of a team";

/// Creates a user and a bucket of this name, an object, and the policy that alone lets the user read it.
async fn add_team(site: &Site, name: &str) {
    let secret = site.dir.join("team-secret");
    files::write(&secret, USER_SECRET);
    site.run(&format!("user add {name} --access-key {name} --secret-key-file {}", secret.display()), 0).await;
    site.create_bucket(name).await;
    let (principal, objects) = (json!({"AWS": format!("arn:aws:iam:::user/{name}")}), format!("arn:aws:s3:::{name}/*"));
    let statement = json!({"Effect": "Allow", "Principal": principal, "Action": "s3:GetObject", "Resource": objects});
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    site.s3.put_bucket_policy().bucket(name).policy(policy.to_string()).send().await.expect("set the policy");
    site.put(name, "first").await;
}

async fn until_team_reads(site: &Site, name: &str) {
    let client = site.client(name, USER_SECRET);
    wait::eventually(async || Ok(client.get_object().bucket(name).key("first").send().await?)).await;
}

/// Wipes the first site, and waits until it has everything back.
async fn wipe_and_recover(sites: &Sites) {
    let [fra, ams] = sites.first();
    sites.replicate_all().await;
    for (site, other, team) in [(fra, ams, "team-fra"), (ams, fra, "team-ams")] {
        add_team(site, team).await;
        until_team_reads(other, team).await;
        other.put(team, "second").await;
        site.until_has(team, "second").await;
    }
    fra.wipe().await;
    fra.start().await;
    for (site, team) in sites.all.iter().flat_map(|site| [(site, "team-fra"), (site, "team-ams")]) {
        until_team_reads(site, team).await;
        site.until_has(team, "second").await;
    }
    fra.put("team-fra", "third").await;
    ams.until_has("team-fra", "third").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_joining_site_lists_a_bucket_only_once_its_first_copy_has_arrived() {
    const OBJECTS: usize = 20;
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("data").await;
    for number in 0..OBJECTS {
        let noise = Vec::from_iter((0..4_000).flat_map(|_| storage_drive::entropy::id().into_bytes()));
        fra.s3.put_object().bucket("data").key(number.to_string()).body(noise.into()).send().await.unwrap();
    }
    fra.run("peer set ams --bandwidth-limit 20KiB/s", 0).await;

    fra.share(&["ams"], json!({}));
    ams.share(&["fra"], json!({}));
    ams.until("the bucket exists", async || ams.s3.head_bucket().bucket("data").send().await.is_ok()).await;
    ams.until_degraded("the first copy of the buckets of fra has not arrived").await;
    let listing = ams.s3.list_objects_v2().bucket("data").send().await.expect_err("the listing would be partial");
    assert_eq!(listing.raw_response().unwrap().status().as_u16(), 503);

    fra.run("peer set ams --bandwidth-limit none", 0).await;
    assert_eq!(ams.keys("data").await.len(), OBJECTS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wiped_site_gets_back_its_buckets_settings_users_and_objects() {
    wipe_and_recover(&Sites::start(2).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for the end of a resync"]
async fn a_separate_store_is_refilled_and_its_absence_costs_no_link_its_position() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    wipe_and_recover(&sites).await;
    join_all(sites.all.iter().map(|site| site.until_succeeds("status"))).await;

    sites.isolate(fra);
    fra.put("team-fra", "waiting").await;
    fra.processes[1].kill().await;
    assert_eq!(fra.until_status("the store is gone", |it| it.store_error.is_some()).await.links.len(), 4);
    fra.kill().await;
    fra.spawn();
    fra.until_prints("status", &["DEGRADED", "the store is unreachable"]).await;
    fra.start().await;
    fra.until_status("only the last write waits", |report| {
        report.links.iter().filter(|link| link.bucket == "team-fra" && link.backlog_versions == Some(1)).count() == 2
    })
    .await;
    sites.heal();
    ams.until_has("team-fra", "waiting").await;
    add_team(fra, "team-new").await;
    until_team_reads(ams, "team-new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many nodes"]
async fn a_site_on_four_nodes_shares_new_buckets_whichever_node_is_down() {
    let _core = cores::reserve().await;
    let sites = Sites::start_as(&[Layout::FourNodes, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    sites.replicate_all().await;
    add_team(fra, "team-fra").await;
    until_team_reads(ams, "team-fra").await;
    for (number, node) in fra.processes.iter().enumerate() {
        fra.until_succeeds("status").await;
        node.kill().await;
        let settings = isthmus_config::store(&fra.processes[(number + 1) % 4].dir.join("store.yaml"));
        let endpoint = format!("http://{}", settings.expect("a valid configuration").store.s3_listen);
        let client =
            http::s3_client(&endpoint, crate::harness::mesh::ACCESS_KEY, crate::harness::mesh::SECRET_KEY, None);
        let bucket = &format!("without-{number}");
        ams.create_bucket(bucket).await;
        ams.put(bucket, "in").await;
        wait::eventually(async || Ok(client.head_object().bucket(bucket).key("in").send().await?)).await;
        wait::eventually(async || Ok(client.put_object().bucket(bucket).key("out").send().await?)).await;
        ams.until_has(bucket, "out").await;
        fra.start().await;
    }
}

/// Starts two sites that are peers. The first has a second replicator, which is returned with its peer port.
pub async fn with_two_replicators(database: &postgres::Server) -> (Sites, Process, u16) {
    let sites = Sites::write(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    let journal = json!({"postgres": {"url_file": database.url_file(), "tls": "off"}});
    fra.edit("replicator.yaml", "journal.sqlite", &journal.to_string());
    let (rules, refs, any) = (fra.dir.join("rules"), fra.dir.join("refs"), "127.0.0.1:0");
    let [port] = free_ports();
    let peer = format!("127.0.0.1:{port}");
    let settings =
        json!({"journal": journal, "rules_dir": rules, "refs_dir": refs, "peer_listen": peer, "admin_listen": any});
    let file = fra.dir.join("second/replicator.yaml");
    files::write(&file, settings.to_string());
    sites.connect_all().await;
    tokio::join!(fra.start(), ams.start());
    let second = Process::start("replicator", file);
    (sites, second, port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several replicators, and needs PostgreSQL"]
async fn two_replicators_share_the_derived_links() {
    let database = postgres::Server::start(&[]).await.expect("start PostgreSQL");
    let (sites, second, _) = with_two_replicators(&database).await;
    sites.replicate_all().await;
    let [fra, ams] = sites.first();
    let teams = ["team-a", "team-b", "team-c", "team-d"];
    for team in teams {
        add_team(fra, team).await;
        until_team_reads(ams, team).await;
    }
    second.until_status("it runs a link", |it| it.links.iter().any(|link| link.is_pushed_here())).await;
    second.until_status("its member is in sync", |it| it.problems.is_empty()).await;
    fra.processes[0].kill().await;
    fra.create_bucket("later").await;
    for bucket in teams.into_iter().chain(["later"]) {
        fra.put(bucket, "second").await;
        ams.until_has(bucket, "second").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many buckets"]
async fn many_idle_buckets_need_no_resources_and_hardly_any_series_or_traffic() {
    const BUCKETS: usize = 200;
    let _core = cores::reserve().await;
    let sites = Sites::write(&[Layout::OneProcess; 3]).await;
    let [fra] = sites.first();
    fra.edit("site.yaml", "rules_dir:", "compact_metrics: true\nrules_dir:");
    sites.connect_all().await;
    join_all(sites.all.iter().map(Site::start)).await;
    sites.replicate_all().await;
    let manifests = || std::fs::read_dir(fra.dir.join("rules")).unwrap().count();
    let series = async || fra.page("/metrics").await.lines().count();
    let before = (manifests(), series().await);
    for number in 0..BUCKETS {
        fra.create_bucket(&format!("bucket-{number}")).await;
    }
    for site in &sites.all {
        site.until_status("all links run", |it| it.links.len() == 2 * BUCKETS && it.is_healthy()).await;
    }
    let after = (manifests(), series().await);
    assert!(after.0 == before.0 && after.1 < before.1 + 3 * BUCKETS, "{before:?}, then {after:?}");
    let sent = async || metric(fra, "peer_sent_bytes_total", "ams").await.unwrap();
    wait::eventually(async || {
        let first = sent().await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        let bytes = sent().await - first;
        anyhow::ensure!(bytes < 15_000.0, "an idle site sent {bytes} bytes");
        Ok(())
    })
    .await;
}

/// Set `ISTHMUS_MEASURED_BINARY` to measure another build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn time_until_a_new_team_can_work_at_distant_sites() {
    let sites = Sites::measured(3).await;
    sites.delay(Duration::from_millis(100));
    let mut times = Vec::new();
    for number in 0..15 {
        let (team, began) = (format!("team-{number}"), Instant::now());
        add_team(&sites.all[number % 3], &team).await;
        join_all(sites.all.iter().map(|site| until_team_reads(site, &team))).await;
        times.push(began.elapsed());
    }
    times.sort();
    println!("from the first command until all sites serve the user: median {:?}, longest {:?}", times[7], times[14]);
}
