//! Tests of the health URLs for load balancers, of the figure on what a site has received, and of drills through an endpoint.
use super::once;
use crate::harness::mesh::{ACCESS_KEY, LineState, SECRET_KEY, Sites};
use crate::harness::{self, Process, free_ports, http};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::ensure;
use serde_json::{Value as Json, json};
use std::path::Path;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};

const BUCKET: &str = "media";

/// Returns the code in the response of a health URL.
pub async fn health(endpoint: &str, check: &str) -> String {
    let Ok(response) = http::send(endpoint, &format!("GET /_isthmus/health/{check}"), "").await else {
        return "Down".into();
    };
    let body: Json = serde_json::from_slice(&response.body).unwrap_or_default();
    assert_eq!(response.status == 200, body["code"] == "OK", "{}", response.text());
    body["code"].as_str().unwrap_or("Down").into()
}

pub async fn until_health(site: &Site, check: &str, code: &str) {
    wait::eventually(async || {
        let found = health(&site.endpoint, check).await;
        ensure!(found == code, "{check} at {} gives {found} instead of {code}", site.name);
        Ok(())
    })
    .await;
}

/// Returns until when a site has the writes of its only peer.
async fn received(site: &Site) -> Option<u64> {
    let page = site.page("/metrics").await;
    let line = page.lines().find(|line| line.starts_with("isthmus_peer_received_until_timestamp_seconds{"))?;
    Some((line.rsplit(' ').next()?.parse::<f64>().ok()? * 1000.0).round() as u64)
}

/// Waits until a site says that it has everything up to now, and returns that time.
pub async fn until_received(site: &Site) -> u64 {
    let now = SystemClock.now_millis();
    wait::eventually(async || {
        ensure!(received(site).await > Some(now), "{}", site.try_run("status").await.1);
        Ok(now)
    })
    .await
}

async fn pair(second: Layout) -> Sites {
    let sites = Sites::start_as(&[Layout::OneProcess, second]).await;
    sites.replicate_all().await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    fra.put(BUCKET, "first").await;
    until_received(ams).await;
    assert_eq!(ams.keys(BUCKET).await, ["first"]);
    for site in [fra, ams] {
        until_health(site, "write", "OK").await;
    }
    sites
}

/// Gives the bucket an explicit rule with these fields, and waits until the site has it.
async fn set_rule(from: &Site, to: &Site, mut spec: Json) {
    spec["siteRef"] = json!({"name": from.name});
    spec["bucket"] = json!(BUCKET);
    spec["mode"] = json!("ActiveActive");
    spec["destinations"] = json!([{"peer": to.name}]);
    from.write_resource("ReplicationRule", "own", spec);
    from.until_status("only the explicit rule runs", |it| it.links.len() == 1 && it.links[0].rule == "own").await;
}

/// Writes more than a rule with a limit of 64Ki sends in a minute.
async fn write_backlog(site: &Site) {
    for number in 0..8 {
        let data = Vec::from_iter((0..1 << 16).flat_map(|_| storage_drive::entropy::id().into_bytes()));
        let put = site.s3.put_object().bucket(BUCKET).key(format!("{}/{number}", site.name));
        put.body(data.into()).send().await.expect("write an object");
    }
}

async fn returns_behind(sites: &Sites) {
    let [fra, ams] = sites.first();
    set_rule(fra, ams, json!({"bandwidthLimit": "64Ki"})).await;
    until_received(ams).await;
    ams.kill().await;
    write_backlog(fra).await;
    let written_at = SystemClock.now_millis();
    ams.start().await;
    wait::eventually(async || {
        assert_ne!(health(&ams.endpoint, "read").await, "OK", "{}", ams.log());
        assert_eq!(health(&fra.endpoint, "write").await, "OK");
        let status = ams.try_run("status").await.1;
        ensure!(status.contains("bucket media has a backlog") && status.contains("is catching up with"), "{status}");
        ensure!(http::send(&ams.endpoint, "GET /minio/health/ready", "").await?.status == 200, "it is not ready");
        Ok(())
    })
    .await;
    assert!(received(ams).await < Some(written_at));
    set_rule(fra, ams, json!({})).await;
    until_health(ams, "read", "OK").await;
    assert_eq!(ams.keys(BUCKET).await, fra.keys(BUCKET).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_returns_behind_gets_no_clients_until_it_has_caught_up() {
    returns_behind(&pair(Layout::SeparateRoles).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes"]
async fn every_node_answers_for_its_site() {
    let sites = pair(Layout::FourNodes).await;
    returns_behind(&sites).await;
    let nodes = &sites.all[1].processes;
    nodes[0].kill().await;
    let address = regex::Regex::new(r"s3_listen\D*(127\.0\.0\.1:\d+)").unwrap();
    for node in &nodes[1..] {
        let settings = std::fs::read_to_string(node.dir.join("store.yaml")).unwrap();
        let endpoint = address.captures(&settings).unwrap()[1].to_owned();
        wait::until(&endpoint, async || health(&endpoint, "write").await == "OK").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for two resyncs"]
async fn a_site_that_returns_empty_gets_no_clients_and_claims_nothing() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    ams.put(BUCKET, "own").await;
    until_received(fra).await;
    fra.kill().await;
    ams.wipe().await;
    ams.start().await;
    until_health(ams, "read", "CatchingUp").await;
    // This outlasts the five seconds after which a peer counts as down.
    for _ in 0..32 {
        assert_eq!(health(&ams.endpoint, "read").await, "CatchingUp");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    fra.start().await;
    until_health(ams, "read", "OK").await;
    assert_eq!(ams.keys(BUCKET).await, ["first", "own"]);
    until_received(ams).await;

    // The journal with the figure survives this loss.
    fra.kill().await;
    ams.until_prints("status", &["; fra is unreachable"]).await;
    ams.kill().await;
    let drive = ams.dir.join("drives/0");
    std::fs::remove_dir_all(&drive).and_then(|()| std::fs::create_dir(&drive)).unwrap();
    ams.spawn_with(&["--new-store"]);
    until_health(ams, "read", "Resyncing").await;
    assert_eq!(received(ams).await, None);
    fra.start().await;
    until_health(ams, "write", "OK").await;
    assert_eq!(ams.keys(BUCKET).await, ["first", "own"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_survivor_serves_after_a_restart_and_remembers_what_it_has() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    let confirmed_at = until_received(ams).await;
    sites.set_line(fra, ams, LineState::Reset);
    fra.until_status("ams is down", |report| !report.peers[0].is_up).await;
    fra.put(BUCKET, "lost").await;
    let lost_at = SystemClock.now_millis();
    fra.kill().await;
    ams.until_prints("status", &["has everything that fra wrote until", "; fra is unreachable"]).await;
    assert_eq!(health(&ams.endpoint, "write").await, "OK");
    ams.restart().await;
    until_health(ams, "write", "OK").await;
    assert!((confirmed_at..=lost_at).contains(&received(ams).await.expect("the figure was saved")));

    ams.write_resource(
        "ReplicationRule",
        "own",
        json!({"siteRef": {"name": "ams"}, "bucket": BUCKET, "mode": "ActiveActive",
        "destinations": [{"peer": "fra"}], "synchronous": {"peers": "One"}}),
    );
    until_health(ams, "write", "NoSynchronousPeer").await;
    for (check, code) in [
        ("read", "OK"),
        ("write?bucket=other", "OK"),
        ("write?bucket=media", "NoSynchronousPeer"),
        ("write?buckt=media", "InvalidRequest"),
    ] {
        assert_eq!(health(&ams.endpoint, check).await, code, "{check}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for two backlogs to age"]
async fn of_two_sites_that_lag_one_keeps_the_clients() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    for (from, to) in [(fra, ams), (ams, fra)] {
        set_rule(from, to, json!({"bandwidthLimit": "64Ki"})).await;
        until_received(to).await;
    }
    sites.partition(fra, ams);
    for (site, note) in [(fra, "; ams is unreachable"), (ams, "; fra is unreachable")] {
        write_backlog(site).await;
        site.until_prints("status", &[note]).await;
    }
    sites.heal();
    for site in [fra, ams] {
        site.until_prints("status", &["bucket media has a backlog"]).await;
        assert_eq!(health(&site.endpoint, "write").await, "OK");
    }
    tokio::join!(fra.restart(), ams.restart());
    let serves = async |site: &Site| health(&site.endpoint, "write").await == "OK";
    wait::until("a site serves", async || serves(fra).await || serves(ams).await).await;
    set_rule(ams, fra, json!({})).await;
    until_health(fra, "write", "OK").await;
    until_health(ams, "write", "CatchingUp").await;
    fra.kill().await;
    until_health(ams, "write", "OK").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_standby_that_lags_refuses_listings_only_after_it_was_cut_off() {
    let sites = drillable_pair().await;
    let [fra, ams] = sites.first();
    set_rule(fra, ams, json!({"bandwidthLimit": "64Ki"})).await;
    sites.switch(fra, "fra").await;
    until_received(ams).await;
    let client = once(ams);
    let list = || client.list_objects_v2().bucket(BUCKET).send();

    // As on a full link, the standby's requests fail while the backlog keeps arriving.
    sites.set_line(ams, fra, LineState::Reset);
    write_backlog(fra).await;
    ams.until_prints("status", &["; fra is unreachable"]).await;
    sites.heal();
    ams.until_prints("status", &["bucket media has a backlog"]).await;

    // This outlasts the five seconds of lag after which a site steps aside.
    for _ in 0..32 {
        list().await.expect("lag alone refuses no listing");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }

    // This outlasts the five seconds after which a site counts as cut off.
    sites.partition(fra, ams);
    write_backlog(fra).await;
    tokio::time::sleep(Duration::from_secs(6)).await;
    ams.until_prints("status", &["; fra is unreachable"]).await;
    sites.heal();
    ams.until_prints("failover status", &["this site lacks writes of fra"]).await;
    let refusal = list().await.expect_err("the site has missed writes");
    assert_eq!(refusal.raw_response().map(|it| it.status().as_u16()), Some(503));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for changes to age"]
async fn changes_that_wait_for_an_operator_hold_the_figure_back_but_not_the_clients() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    let is_held_by = async |cause: &str| {
        let changed_at = SystemClock.now_millis();
        ams.restart().await;
        ams.until_prints("status", &[cause]).await;
        until_health(ams, "write", "OK").await;
        assert!(received(ams).await.is_some_and(|until| until <= changed_at), "{cause}");
    };
    ams.edit("rules/peer-fra.yaml", "inbound: []", &format!("inbound: [{{bucket: {BUCKET}, deletes: Disabled}}]"));
    ams.until_prints("status", &["no deletes"]).await;
    fra.s3.delete_object().bucket(BUCKET).key("first").send().await.unwrap();
    is_held_by("has parked versions").await;
}

/// Starts HAProxy with the shipped configuration.
pub fn haproxy(dir: &Path, listen: u16, sites: [u16; 2]) -> Process {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/manifests/haproxy/haproxy.cfg");
    let proxy = Process::new(dir, &["-db", "-f", file]).with_program("haproxy").logging_to(dir.join("haproxy.log"));
    for (name, port) in [("ISTHMUS_LISTEN", listen), ("ISTHMUS_SITE_1", sites[0]), ("ISTHMUS_SITE_2", sites[1])] {
        proxy.set(name, &format!("127.0.0.1:{port}"));
    }
    proxy.spawned()
}

async fn drillable_pair() -> Sites {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    ams.run("peer allow fra drills", 0).await;
    fra.run("failover drill run ams --scope site --type switchover", 64).await;
    let refusal = fra.run("failover drill run ams --scope site --type switchover --confirm ams", 1).await;
    assert!(refusal.contains("isthmus failover allow"), "{refusal}");
    ams.run("failover allow fra", 0).await;
    fra.run("failover allow ams", 0).await;
    sites
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_drill_towards_a_standby_forces_its_canary_and_the_status_leads_through_the_real_loss() {
    let sites = drillable_pair().await;
    let [fra, ams] = sites.first();
    sites.switch(fra, "fra").await;
    let run = "failover drill run ams --duration 1s --writes-per-second 4 --type";
    for kind in ["site-loss", "switchover"] {
        let live = format!("{run} {kind} --scope live --rule site:media:ams --confirm site:media:ams");
        fra.until_exits(&live, 1, "no site would accept writes").await;
    }
    let text = fra.run(&format!("{run} site-loss"), 0).await;
    // No other client has deleted anything at the standby.
    ams.until_metrics(&[r#"operation="DeleteObject""#]).await;
    assert!(ams.log().contains("Forcing a failover."), "{text}");
    assert_eq!(health(&ams.endpoint, "write").await, "Standby");
    fra.signal("-HUP").await;
    fra.put(BUCKET, "after-the-drill").await;

    until_received(ams).await;
    ams.until_succeeds("failover status").await;
    fra.kill().await;
    let status = ams.until_exits("failover status", 1, "may lose what it wrote since").await;
    ams.until_metrics(&[r#"failover_member_up{site="ams",group="site",peer="fra",role="active"} 0"#]).await;
    let command = status.split('`').find_map(|text| text.strip_prefix("isthmus ")).expect("a remedy");
    ams.run(command, 0).await;
    ams.put(BUCKET, "after-the-loss").await;
    assert_eq!(ams.keys(BUCKET).await, ["after-the-drill", "after-the-loss", "first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_opens_no_more_connections_than_the_peer_allows() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    sites.delay(Duration::from_millis(50));
    fra.edit("rules/peer-ams.yaml", "spec:\n", "spec:\n  maxConnections: 3\n");
    fra.restart().await;
    write_backlog(fra).await;
    let connections = async || {
        let page = fra.metrics().await;
        let line = page.lines().find(|line| line.starts_with("isthmus_peer_connections{"))?;
        line.rsplit(' ').next()?.parse::<f64>().ok()
    };
    fra.until("the backlog has crossed a full pool", async || {
        let count = connections().await;
        assert!(count <= Some(3.0), "{count:?} connections");
        count == Some(3.0) && ams.keys(BUCKET).await.len() == 9
    })
    .await;
}

/// Drills the whole site through an endpoint, and returns the output.
async fn drill(site: &Site, endpoint: &str, duration: &str) -> String {
    let line = format!(
        "failover drill run ams --scope site --type switchover --confirm ams --writes-per-second 2 --duration {duration} --through {endpoint}"
    );
    let mut command = site.command(&Vec::from_iter(line.split(' ')));
    command.envs([("ISTHMUS_ACCESS_KEY", ACCESS_KEY), ("ISTHMUS_SECRET_KEY", SECRET_KEY)]);
    harness::text(&command.output().await.expect("run the drill"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy"]
async fn a_drill_moves_a_client_through_haproxy_and_a_relay() {
    let sites = drillable_pair().await;
    let [fra, ams] = sites.first();
    let [front, relayed] = free_ports();
    let [listen, to] = [relayed, ams.s3_port].map(|port| format!("127.0.0.1:{port}"));
    let relay = Process::new(&ams.dir, &["tools", "relay", "--listen", &listen, "--to", &to]);
    let _relay = relay.logging_to(ams.dir.join("relay.log")).spawned();
    let proxy = haproxy(&fra.dir, front, [fra.s3_port, relayed]);
    let endpoint = format!("http://127.0.0.1:{front}");
    for address in [&listen, &endpoint] {
        wait::until(address, async || health(address, "write").await == "OK").await;
    }
    let output = drill(fra, &endpoint, "2s").await;
    assert!(output.contains("PASS  switchover") && !output.contains("RTO excludes"), "{output}\n{}", proxy.log());
    assert!(proxy.log().contains("writable/site1 is DOWN"), "{}", proxy.log());
    assert!(fra.run("failover drill report", 0).await.contains("ok    client pause"));
    for site in [fra, ams] {
        until_health(site, "write", "OK").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: outlasts the retries of a client"]
async fn a_drill_fails_if_the_endpoint_does_not_follow_and_restores_the_roles() {
    let sites = drillable_pair().await;
    let [fra, ams] = sites.first();
    fra.run("failover drill run ams --type switchover --duration 1s", 0).await;
    fra.run("failover switch fra", 0).await;
    let output = drill(fra, &fra.endpoint, "12s").await;
    assert!(output.contains("FAIL  switchover") && output.contains("MISS  client calls"), "{output}");
    let abort = async {
        until_health(fra, "read", "Standby").await;
        fra.run("failover drill abort", 0).await
    };
    let (output, _) = tokio::join!(drill(fra, &fra.endpoint, "60s"), abort);
    assert!(output.contains("ABORTED"), "{output}");
    until_health(fra, "write", "OK").await;
    until_health(ams, "write", "Standby").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy"]
async fn the_first_read_through_a_starting_haproxy_reaches_the_active_site() {
    let mut ports = [0; 2];
    for (port, status) in ports.iter_mut().zip([hyper::StatusCode::SERVICE_UNAVAILABLE, hyper::StatusCode::OK]) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        *port = listener.local_addr().unwrap().port();
        let site = axum::Router::new().fallback(move || async move { status });
        tokio::spawn(async move { axum::serve(listener, site).await });
    }
    let (dir, [front]) = (tempfile::tempdir().unwrap(), free_ports());
    let proxy = haproxy(dir.path(), front, ports);
    let first = wait::eventually(async || Ok(http::send(harness::local(front), "GET /media/first", "").await?)).await;
    assert_eq!(first.status, 200, "{}", proxy.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_live_cut_is_judged_by_the_rule_of_the_site_that_gets_the_clients() {
    let sites = pair(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    ams.run("peer allow fra drills", 0).await;
    fra.run("peer allow ams drills", 0).await;
    let deny =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::media/*"});
    let policy = json!({"Version": "2012-10-17", "Statement": [deny]});
    ams.s3.put_bucket_policy().bucket(BUCKET).policy(policy.to_string()).send().await.unwrap();
    set_rule(fra, ams, json!({})).await;
    set_rule(ams, fra, json!({"synchronous": {"peers": "One"}})).await;
    let run =
        "failover drill run --type site-loss --duration 1s --writes-per-second 2 --scope live --rule own --confirm own";
    let refusal = fra.until_exits(&format!("{run} ams"), 1, "rule own at ams is synchronous").await;
    assert!(refusal.contains("REFUSED"), "{refusal}");
    ams.until_exits(&format!("{run} fra"), 0, "PASS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn with_reads_from_peers_a_new_object_is_read_before_it_has_arrived() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({}));
    ams.until_succeeds("replicate --all --with fra --no-wait").await;
    fra.create_bucket(BUCKET).await;
    fra.put(BUCKET, "first").await;
    until_received(ams).await;
    ams.until_lacks_nothing().await;
    set_rule(fra, ams, json!({"bandwidthLimit": "16Ki"})).await;
    write_backlog(fra).await;
    let head = || ams.s3.head_object().bucket(BUCKET).key("fra/7").send();
    assert!(head().await.unwrap_err().into_service_error().is_not_found());
    ams.run("replicate --all --with fra --read-from-peers --no-wait", 0).await;
    assert_eq!(wait::eventually(async || Ok(head().await?)).await.content_length, Some(1 << 20));
    assert!(!ams.keys(BUCKET).await.iter().any(|key| key == "fra/7"));
}
