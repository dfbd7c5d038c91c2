//! Planned switches: under load, with obstacles, with kills, and with many buckets.
use super::{BUCKET, group, once, pair, try_put, until_group, until_role};
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::{self, http};
use crate::harness::{Layout, Site};
use crate::site_replication::outages::with_two_replicators;
use crate::wait;
use anyhow::ensure;
use futures::StreamExt;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};
use test_support::postgres;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Switches between two sites while a client writes to one until it is refused. Returns how long each command took, and the
/// longest time without an acknowledged write.
async fn switch_under_load(sites: [&Site; 2], switches: usize) -> (Vec<Duration>, Duration) {
    let is_done = Cell::new(false);
    let acknowledged = RefCell::new(Vec::<String>::new());
    let write = async {
        let clients = sites.map(once);
        let (mut at, mut last, mut longest) = (0, Instant::now(), Duration::ZERO);
        let mut previous: Option<(usize, String)> = None;
        while !is_done.get() {
            let key = format!("key-{}", storage_drive::entropy::id());
            if !try_put(&clients[at], &key).await {
                at = 1 - at;
                continue;
            }
            longest = longest.max(std::mem::replace(&mut last, Instant::now()).elapsed());
            if let Some((_, earlier)) = previous.replace((at, key.clone())).filter(|(site, _)| *site != at) {
                assert!(sites[at].has(BUCKET, &earlier).await, "a site accepted a write before it had {earlier}");
            }
            acknowledged.borrow_mut().push(key);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        longest
    };
    let switch = async {
        let mut times = Vec::new();
        for round in 0..switches {
            let (from, to) = (sites[round % 2], sites[(round + 1) % 2]);
            let began = Instant::now();
            from.run(&format!("failover switch {}", to.name), 0).await;
            times.push(began.elapsed());
            for key in acknowledged.take() {
                assert!(to.has(BUCKET, &key).await, "{key} is missing at {}", to.name);
            }
            wait::until("the client writes again", async || acknowledged.borrow().len() > 3).await;
        }
        is_done.set(true);
        times
    };
    tokio::join!(switch, write)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn three_sites_switch_there_and_back_under_load_and_return_to_active_active() {
    let sites = Sites::replicated(3).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket(BUCKET).await;
    for site in [ams, waw] {
        site.until_bucket(BUCKET, true).await;
        site.run("failover allow", 0).await;
    }
    sites.delay(Duration::from_millis(100));
    waw.put(BUCKET, "third").await;
    switch_under_load([fra, ams], 2).await;
    assert!(fra.has(BUCKET, "third").await && !try_put(&once(waw), "refused").await);

    fra.create_bucket("newest").await;
    fra.put("newest", "key").await;
    waw.kill().await;
    assert!(fra.run("failover switch ams", 64).await.contains("--without"));
    assert!(fra.run("failover active-active", 64).await.contains("add --lost waw"));
    assert!(fra.run("failover switch waw", 64).await.contains("Start or reconnect waw"));
    assert!(ams.run("failover status --group site", 0).await.contains("STANDBY"));
    assert!(ams.run("failover late-writes --group sit", 64).await.contains("not found"));
    fra.run("failover switch ams --without waw", 0).await;
    assert!(ams.has("newest", "key").await);
    waw.start().await;
    sites.until_ready_to_switch().await;
    waw.run("failover active-active", 0).await;
    for site in [fra, ams, waw] {
        assert!(try_put(&once(site), site.name).await, "{}", site.name);
    }
    waw.run("failover deny", 0).await;
    assert!(fra.run("failover switch waw", 64).await.contains("has not allowed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_switch_is_undone_by_an_obstacle_and_a_slow_upload_does_not_slip_past_it() {
    let sites = pair([Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow fra", 0).await;
    fra.create_bucket("scratch").await;
    sites.until_ready_to_switch().await;
    assert_contains(
        &fra.run("failover switch ams --timeout 1h", 1).await,
        &["UNDONE", "not replicated to ams in full: scratch"],
    );
    fra.run("failover allow --exclude scratch", 0).await;
    assert!(fra.run("failover switch ams", 64).await.contains("other buckets"));
    ams.run("failover allow --exclude scratch", 0).await;

    let grants = ams.dir.join("rules/peer-fra.yaml");
    harness::rewrite(&grants, "deletes: Enabled", "deletes: Disabled");
    wait::until("a delete is parked", async || {
        fra.s3.delete_object().bucket(BUCKET).key("gone").send().await.unwrap();
        fra.status().await.is_ok_and(|report| report.links[0].parked_versions > 0)
    })
    .await;
    assert_contains(&fra.run("failover switch ams --timeout 1h", 1).await, &["UNDONE", "has parked versions"]);
    assert!(try_put(&once(fra), "after-undo").await);
    harness::rewrite(&grants, "deletes: Disabled", "deletes: Enabled");
    wait::until("the deletes have arrived", async || {
        fra.try_run("rule retry orders").await;
        fra.status().await.is_ok_and(|report| report.links[0].backlog_versions == Some(0))
    })
    .await;

    let mut upload = fra.begin("PUT /orders/slow", 4).await;
    fra.run("failover switch ams", 0).await;
    upload.write_all(b"data").await.unwrap();
    let mut response = String::new();
    upload.read_to_string(&mut response).await.unwrap();
    assert!(
        response.starts_with("HTTP/1.1 503") && response.to_lowercase().contains("connection: close"),
        "{response}"
    );
    assert!(!fra.has(BUCKET, "slow").await);
    fra.put("scratch", "outside-the-group").await;
}

/// Starts a switch, without waiting for its end.
async fn start(site: &Site, query: &str) {
    wait::eventually(async || {
        let socket = tokio::net::UnixStream::connect(site.socket()).await?;
        let response = http::exchange(socket, "isthmus", &format!("POST /failover/switch?{query}"), "").await?;
        ensure!(response.status == 200, "{}", response.text());
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many restarts"]
async fn one_site_ends_up_active_after_opposite_moves_and_kills() {
    let sites = pair([Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    tokio::join!(fra.run("failover allow", 0), ams.run("failover allow", 0));
    sites.delay(Duration::from_millis(100));
    let ends = tokio::join!(fra.try_run("failover switch ams"), ams.try_run("failover switch fra"));
    assert!(ends.0.0 == 0 || ends.1.0 == 0, "{ends:?}");
    assert_ne!(try_put(&once(fra), "one").await, try_put(&once(ams), "one").await, "{ends:?}");

    // A request in flight keeps the switch in its fence, which the store then lifts without its replicator.
    fra.run("failover switch fra", 0).await;
    let stalled = fra.begin("PUT /orders/one?tagging", 4).await;
    start(fra, "to=ams&timeout_millis=8000").await;
    until_group(fra, |group| group["role"] == "leaving").await;
    fra.processes[0].kill().await;
    wait::until("the fence is lifted", async || try_put(&once(fra), "two").await).await;
    drop(stalled);
    fra.start().await;
    until_role(ams, "standby").await;

    for round in 0..12_u64 {
        let (from, to) = if round % 2 == 0 { (fra, ams) } else { (ams, fra) };
        let key = format!("round-{round}");
        from.put(BUCKET, &key).await;
        start(from, &format!("to={}&timeout_millis=120000", to.name)).await;
        tokio::time::sleep(Duration::from_millis(round * 35)).await;
        let victim = if round % 3 == 2 { to } else { from };
        victim.restart().await;
        until_role(to, "active").await;
        assert!(to.has(BUCKET, &key).await && !try_put(&once(from), "refused").await, "{:?}", group(from).await);
    }
    switch_under_load([fra, ams], 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several replicators, and needs PostgreSQL"]
async fn another_replicator_finishes_the_switch_of_one_that_is_killed() {
    let database = postgres::Server::start(&[]).await.expect("start PostgreSQL");
    let (sites, second, second_port) = with_two_replicators(&database).await;
    sites.replicate_all().await;
    let [fra, ams] = sites.first();
    let buckets = [BUCKET, "team-a", "team-b", "team-c"];
    for bucket in buckets {
        fra.create_bucket(bucket).await;
    }
    fra.allow_anybody(BUCKET).await;
    for replicator in [&fra.processes[0], &second] {
        replicator.until_status("it runs a link", |it| it.links.iter().any(|link| link.is_pushed_here())).await;
    }
    tokio::join!(fra.run("failover allow", 0), ams.run("failover allow", 0));
    sites.delay(Duration::from_millis(100));
    switch_under_load([fra, ams], 2).await;

    // The request in flight holds the switch in its fence, and then writes to a bucket whose link may have lost its owner.
    for bucket in buckets {
        fra.put(bucket, "last").await;
    }
    let tags = "<Tagging><TagSet><Tag><Key>late</Key><Value>yes</Value></Tag></TagSet></Tagging>";
    let mut stalled = fra.begin("PUT /orders/last?tagging", tags.len()).await;
    start(fra, "to=ams&timeout_millis=120000").await;
    until_group(fra, |group| group["role"] == "leaving").await;
    fra.processes[0].kill().await;
    sites.redirect(ams, fra, second_port);
    stalled.write_all(tags.as_bytes()).await.unwrap();
    until_role(ams, "active").await;
    assert_eq!(ams.s3.get_object_tagging().bucket(BUCKET).key("last").send().await.unwrap().tag_set.len(), 1);
    for bucket in buckets {
        assert!(ams.has(bucket, "last").await, "{bucket}");
    }
    assert!(!try_put(&once(fra), "refused").await && try_put(&once(ams), "accepted").await);
    fra.start().await;
    sites.switch(ams, "fra").await;
    assert!(fra.has(BUCKET, "accepted").await);
}

/// Set `BUCKETS` for another number than 1,000, and `ISTHMUS_MEASURED_BINARY` to measure another build.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn a_switch_of_many_buckets_beside_one() {
    let many = std::env::var("BUCKETS").map_or(1_000, |text| text.parse().expect("a number"));
    let sites = Sites::measured(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    for buckets in [1, many] {
        let create = |number: usize| async move {
            let bucket = format!("bucket-{number}");
            fra.create_bucket(&bucket).await;
            fra.put(&bucket, "key").await;
        };
        futures::stream::iter(1..buckets).for_each_concurrent(16, create).await;
        for site in [fra, ams] {
            wait::until_within("all links are idle", Duration::from_mins(10), async || {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let links = site.status().await.map(|report| report.links).unwrap_or_default();
                links.iter().filter(|link| link.backlog_versions == Some(0)).count() == buckets
            })
            .await;
            site.run("failover allow", 0).await;
        }
        sites.delay(Duration::from_millis(100));
        let (mut times, pause) = switch_under_load([fra, ams], 10).await;
        times.sort();
        eprintln!("{buckets} buckets: median {:?}, longest {:?}, longest pause {pause:?}", times[5], times[9]);
    }
}
