//! Sites that return replaced or behind, sites that join a group, and life with a standby.
use super::{BUCKET, once, pair, try_put, until_group, until_role};
use crate::failover::traffic::{health, until_health, until_received};
use crate::harness::http;
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site};
use aws_sdk_s3::types::NotificationConfiguration;
use serde_json::json;
use tokio_util::sync::CancellationToken;

/// Creates [`BUCKET`], which anybody may use, at two sites that replicate everything, and puts them into a group.
pub(super) async fn prepare(fra: &Site, ams: &Site, options: &str) {
    fra.create_bucket(BUCKET).await;
    fra.allow_anybody(BUCKET).await;
    fra.put(BUCKET, "first").await;
    ams.until_has(BUCKET, "first").await;
    for site in [fra, ams] {
        site.until_lacks_nothing().await;
        site.run(format!("failover allow {options}").trim(), 0).await;
    }
}

/// Returns the statuses of a listing, and of reads of a present and an absent key.
async fn statuses(site: &Site) -> [u16; 3] {
    let client = once(site);
    let listed = client.list_objects_v2().bucket(BUCKET).send().await;
    let mut all = [listed.err().map_or(200, |error| error.raw_response().map_or(0, |it| it.status().as_u16())); 3];
    for (position, key) in [(1, "first"), (2, "absent")] {
        let read = client.head_object().bucket(BUCKET).key(key).send().await;
        all[position] = read.err().map_or(200, |error| error.raw_response().map_or(0, |it| it.status().as_u16()));
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restarted_site_waits_for_a_confirmation_while_the_standby_serves_reads() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;
    until_received(ams).await;
    until_health(ams, "read", "Standby").await;

    fra.kill().await;
    sites.isolate(fra);
    fra.start().await;
    // The write is held for longer than a site waits that needs no confirmation.
    assert!(!try_put(&once(fra), "refused").await);
    // Had the site been replaced, any of its objects could be a late write.
    assert_eq!(statuses(fra).await, [503, 503, 503]);
    assert_eq!(health(&fra.endpoint, "read").await, "Standby");
    until_health(ams, "read", "OK").await;
    assert_eq!(health(&ams.endpoint, "write").await, "Standby");
    fra.until_prints("failover status", &["`isthmus failover confirm`"]).await;
    fra.run("failover confirm", 0).await;
    fra.put(BUCKET, "confirmed-by-an-operator").await;

    sites.heal();
    fra.restart().await;
    until_health(fra, "write", "OK").await;
    until_health(ams, "read", "Standby").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_read_only_store_serves_reads_once_its_role_is_confirmed() {
    let sites = Sites::write(&[Layout::OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    let drives = ["drives/0", "drives/1", "drives/2", "drives/3"];
    drives.iter().for_each(|drive| std::fs::create_dir_all(fra.dir.join(drive)).unwrap());
    crate::fields::patch(fra, "site.yaml", json!({"store": {"drives": drives}}));
    sites.connect_all().await;
    tokio::join!(fra.start(), ams.start());
    sites.replicate_all().await;
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;

    ams.kill().await;
    assert!(fra.stop().await.success());
    drives[2..].iter().for_each(|drive| std::fs::remove_dir_all(fra.dir.join(drive)).unwrap());
    fra.start().await;
    assert_eq!(statuses(fra).await, [503, 503, 503]);

    assert_contains(&fra.until_succeeds("failover confirm").await, &["CONFIRMED", "is not saved yet"]);
    assert_eq!(statuses(fra).await, [200, 200, 404]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn confirming_a_role_does_not_accept_an_unfinished_first_copy() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    for number in 0..4 {
        let data = Vec::from_iter((0..1 << 16).flat_map(|_| storage_drive::entropy::id().into_bytes()));
        fra.s3.put_object().bucket(BUCKET).key(format!("large-{number}")).body(data.into()).send().await.unwrap();
    }
    fra.share(&["ams"], json!({"template": {"bandwidthLimit": "16Ki"}}));
    ams.share(&["fra"], json!({}));
    ams.until_bucket(BUCKET, true).await;
    ams.until_prints("status", &["the first copy"]).await;
    fra.run("failover allow ams", 0).await;
    ams.run("failover allow fra", 0).await;
    until_role(ams, "active").await;
    fra.kill().await;
    ams.restart().await;

    ams.until_prints("failover confirm", &["the first copy", "a client that mirrors it"]).await;
    until_role(ams, "active").await;
    assert_eq!(statuses(ams).await[0], 503);
    ams.run("failover confirm --accept-incomplete", 0).await;
    assert_eq!(statuses(ams).await[0], 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_is_behind_denies_no_key_even_after_its_peer_has_stopped() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles]).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"template": {"bandwidthLimit": "16Ki"}}));
    ams.share(&["fra"], json!({}));
    // With this choice, a site that restarts alone serves what it has while all sites are active.
    prepare(fra, ams, "--no-confirm-start").await;
    ams.kill().await;
    for number in 0..4 {
        let data = Vec::from_iter((0..1 << 16).flat_map(|_| storage_drive::entropy::id().into_bytes()));
        fra.s3.put_object().bucket(BUCKET).key(format!("large-{number}")).body(data.into()).send().await.unwrap();
    }
    ams.start().await;
    until_group(ams, |group| group["problems"].to_string().contains("lacks writes of fra")).await;
    assert_eq!(statuses(ams).await, [503, 200, 503]);
    fra.kill().await;
    until_health(ams, "write", "OK").await;
    assert_eq!(statuses(ams).await, [503, 200, 503]);
    ams.restart().await;
    until_group(ams, |group| group["problems"].to_string().contains("`isthmus failover confirm`")).await;
    assert_eq!(statuses(ams).await, [503, 200, 503]);
    ams.run("failover confirm", 0).await;
    assert_eq!(statuses(ams).await, [200, 200, 404]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_switch_can_skip_a_deleted_bucket_and_a_standby_can_remove_it() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    fra.create_bucket("tmp").await;
    ams.until_bucket("tmp", true).await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;

    // An object that fra never gets keeps the bucket at the standby.
    ams.until_succeeds("rule suspend site:tmp:fra").await;
    ams.until_status("the link is suspended", |it| it.links.iter().any(|link| link.state == "suspended")).await;
    let repair = ams.s3.put_object().bucket("tmp").key("key").customize();
    let repair = repair.mutate_request(|it| _ = it.headers_mut().insert("x-standby-repair", "true"));
    let version = repair.send().await.unwrap().version_id;

    let subscribe = once(ams).put_bucket_notification_configuration().bucket(BUCKET);
    subscribe.notification_configuration(NotificationConfiguration::builder().build()).send().await.unwrap();
    for head in ["PUT /orders/new?notification", "PUT /orders?notification&policy", "DELETE /orders?notification"] {
        assert_eq!(http::send(&ams.endpoint, head, "").await.unwrap().status, 503, "{head}");
    }
    let erase =
        |site: &Site| once(site).delete_object().bucket("tmp").key("key").set_version_id(version.clone()).send();
    assert!(erase(ams).await.is_err(), "the bucket is still replicated");
    fra.s3.delete_bucket().bucket("tmp").send().await.unwrap();
    fra.until_status("the link of tmp has stopped", |it| {
        !it.links.iter().any(|it| it.bucket == "tmp" && it.is_running())
    })
    .await;
    // The timeout leaves time for a round of votes, which names the obstacle.
    assert_contains(&fra.run("failover switch ams --timeout 5s", 1).await, &["UNDONE", "add --skip tmp"]);
    assert!(fra.run("failover allow --exclude tmp", 64).await.contains("--skip"));
    for site in [ams, fra] {
        let output = ams.run(&format!("failover switch {} --skip tmp", site.name), 0).await;
        assert!(output.contains("does not wait for tmp"), "{output}");
    }
    erase(ams).await.unwrap();
    _ = ams.s3.delete_bucket().bucket("tmp").send().await; // the site may have removed the empty bucket itself
    sites.switch(fra, "ams").await;
    assert!(!ams.has_bucket("tmp").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_joins_inherits_the_role_or_is_reported() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    fra.share(&["ams"], json!({}));
    ams.share(&["fra"], json!({}));
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;
    fra.share(&["ams", "waw"], json!({}));
    ams.share(&["fra", "waw"], json!({}));
    waw.share(&["fra", "ams"], json!({"accounts": "Disabled"}));
    until_group(fra, |group| group["problems"].to_string().contains("waw is a second writer")).await;

    waw.share(&["fra", "ams"], json!({}));
    waw.until_has(BUCKET, "first").await;
    until_role(waw, "standby").await;
    assert!(!try_put(&once(waw), "refused").await);
    for site in [fra, waw] {
        until_group(site, |group| group["problems"] == json!([])).await;
    }
    sites.until_ready_to_switch().await;
    fra.run("failover active-active", 0).await;
    waw.until("it takes writes again", async || try_put(&once(waw), "accepted").await).await;

    for site in [fra, ams, waw] {
        site.run("failover allow", 0).await;
    }
    sites.switch(fra, "waw").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn two_sites_that_were_lost_together_do_not_confirm_each_other() {
    let sites = Sites::replicated(3).await;
    let [fra, ams, waw] = sites.first();
    prepare(fra, ams, "").await;
    waw.run("failover allow", 0).await;
    sites.switch(fra, "fra").await;
    tokio::join!(fra.kill(), waw.kill());
    ams.run("failover force --lost fra --lost waw", 0).await;
    sites.isolate(ams);
    tokio::join!(fra.start(), waw.start());
    let group = until_group(fra, |group| group["silent"] == json!(["ams"])).await;
    assert_eq!(group["role"], "unconfirmed");
    assert!(!try_put(&once(fra), "refused").await);

    // A site that a failover went without is not awaited.
    waw.kill().await;
    sites.heal();
    until_role(fra, "standby").await;
    ams.restart().await;
    until_health(ams, "write", "OK").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_standby_accepts_repairs_only_from_an_administrator() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    let version = fra.put(BUCKET, "erased").await.unwrap();
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;
    ams.until_has(BUCKET, "erased").await;

    let anonymous = http::send(&ams.endpoint, "DELETE /orders/erased\nX-Standby-Repair: true", "").await.unwrap();
    assert_eq!(anonymous.status, 503);
    let added = ams.run("user add app --policy readwrite -o json", 0).await;
    let keys = serde_json::Deserializer::from_str(&added).into_iter::<serde_json::Value>().next().unwrap().unwrap();
    let [access_key, secret_key] = ["access_key", "secret_key"].map(|name| keys[name].as_str().expect(&added));
    let app = http::s3_client(&ams.endpoint, access_key, secret_key, None);
    let repair = app.delete_object().bucket(BUCKET).key("erased").customize();
    let refusal = repair.mutate_request(|it| _ = it.headers_mut().insert("x-standby-repair", "true")).send().await;
    assert!(format!("{refusal:?}").contains("a repair needs admin:Failover"), "{refusal:?}");
    assert!(once(ams).delete_object().bucket(BUCKET).key("erased").version_id(&version).send().await.is_err());
    let (code, output) = ams.try_run(&format!("object remove {BUCKET}/erased --version-id {version}")).await;
    assert_ne!(code, 0, "{output}");
    assert!(ams.has(BUCKET, "erased").await && fra.has(BUCKET, "erased").await);

    let repair = ams.s3.delete_object().bucket(BUCKET).key("erased").version_id(&version).customize();
    repair.mutate_request(|it| _ = it.headers_mut().insert("x-standby-repair", "true")).send().await.unwrap();
    assert!(!ams.has(BUCKET, "erased").await);
    once(ams).delete_bucket_policy().bucket(BUCKET).send().await.unwrap();
    assert!(format!("{:?}", ams.s3.get_bucket_policy().bucket(BUCKET).send().await).contains("NoSuchBucketPolicy"));
    ams.run("bucket add missing", 0).await;
    assert!(ams.has_bucket("missing").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_switch_completes_although_a_client_writes_faster_than_the_link_sends() {
    let sites = pair([Layout::OneProcess; 2], json!({"bandwidthLimit": "64Ki"})).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "fra").await;
    let stop = CancellationToken::new();
    let write = async {
        let mut written = Vec::new();
        while !stop.is_cancelled() {
            let key = format!("{:04}", written.len());
            let data = Vec::from_iter((0..1 << 12).flat_map(|_| storage_drive::entropy::id().into_bytes()));
            let put = once(fra).put_object().bucket(BUCKET).key(&key).body(data.into()).send();
            let (put, ()) = tokio::join!(put, tokio::time::sleep(std::time::Duration::from_millis(500)));
            written.extend(put.is_ok().then_some(key));
        }
        written
    };
    let switch = async {
        fra.until_status("the link lags", |it| it.links.iter().any(|link| link.lag_seconds > Some(3.0))).await;
        fra.run("failover switch ams --timeout 2m", 0).await;
        stop.cancel();
    };
    let (written, ()) = tokio::join!(write, switch);
    for key in written.iter().rev() {
        assert!(ams.has(BUCKET, key).await, "{key}");
    }
    // A site that was behind refuses listings until its peer reports the end of the backlog.
    ams.until_succeeds("failover status").await;
    assert_eq!(ams.keys(BUCKET).await, written);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes and their elections"]
async fn clients_can_leave_a_site_without_a_quorum() {
    let sites = pair([Layout::FourNodes, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "fra").await;
    ams.run("peer allow fra drills", 0).await;
    fra.until_exits("failover drill run ams --type switchover --duration 1s --writes-per-second 2", 0, "PASS").await;
    fra.put(BUCKET, "first").await;
    ams.until_has(BUCKET, "first").await;
    for node in &fra.processes[2..] {
        node.kill().await;
    }
    until_health(fra, "write", "Unavailable").await;
    ams.until_exits("failover status", 1, "isthmus failover force --lost fra").await;
    ams.run("failover force --lost fra", 0).await;
    until_health(ams, "write", "OK").await;
    ams.put(BUCKET, "second").await;
    assert!(!try_put(&once(fra), "refused").await);

    for node in &fra.processes[2..] {
        node.spawn_with(&[]);
    }
    until_role(fra, "standby").await;
    sites.switch(ams, "fra").await;
    assert!(fra.has(BUCKET, "second").await);
    // A site that was behind refuses listings until its peer reports the end of the backlog.
    fra.until("it allows listings", async || fra.s3.list_objects_v2().bucket(BUCKET).send().await.is_ok()).await;
    assert_eq!(fra.keys(BUCKET).await, ["first", "second"]);
}
