//! Accounts that any member of a site replication can change.
mod commands;
mod leaks;
pub mod sessions;

use crate::harness::mesh::{ACCESS_KEY, SECRET_KEY, Sites};
use crate::harness::{Layout, Site, socket};
use crate::mc::Mc;
use crate::wait;
use anyhow::ensure;
use aws_sdk_s3::Client;
use serde_json::{Value as Json, json};
use std::time::Duration;
use storage_services::account::AccountAnswer;
use tokio::process::Command;
use tokio::time::Instant;

const SECRET: &str = "the secret of a user";

async fn change(site: &Site, request: Json) {
    let answer = socket::post::<AccountAnswer>(&site.socket(), "/accounts", &request).await;
    answer.unwrap_or_else(|error| panic!("at {}: {error:?}", site.name));
}

async fn add_user(site: &Site, user: &str, access_key: &str, secret: &str, policies: &[&str]) {
    let key = json!({"access_key": access_key, "secret_key": secret});
    change(site, json!({"add_user": {"user": user, "policies": policies, "groups": [], "key": key}})).await;
}

/// Adds a user with `readwrite`, whose access key is its name.
async fn add_writer(site: &Site, user: &str) {
    add_user(site, user, user, SECRET, &["readwrite"]).await;
}

async fn set_policy(site: &Site, name: &str, actions: &[&str]) {
    let document =
        json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]});
    change(site, json!({"add_policy": {"policy": name, "document": document, "replace": true}})).await;
}

/// Whether a client may read objects, or `None` if the store does not say.
async fn may_read(client: &Client) -> Option<bool> {
    match client.get_object().bucket("data").key("key").send().await {
        Ok(_) => Some(true),
        Err(error) => [400, 403].contains(&error.raw_response()?.status().as_u16()).then_some(false),
    }
}

async fn until_reads(sites: &[&Site], access_keys: &[&str], expected: bool) {
    for site in sites {
        for key in access_keys {
            let client = site.client(key, SECRET);
            wait::eventually(async || {
                let found = may_read(&client).await;
                ensure!(
                    found == Some(expected),
                    "{key} reads at {}: {found:?}\n{:#?}",
                    site.name,
                    site.replication().await
                );
                Ok(())
            })
            .await;
        }
    }
}

/// Gives each site its own bucket, with the object that [`may_read`] asks for.
async fn add_data(sites: &[&Site]) {
    for site in sites {
        site.create_bucket("data").await;
        site.put("data", "key").await;
    }
}

fn share(site: &Site, peers: &[&str]) {
    site.share(peers, json!({"buckets": {"exclude": ["data"]}}));
}

async fn until_conflicts(site: &Site, peer: &str, parts: &[&str]) {
    site.until_member(peer, |it| {
        it.accounts_error.as_ref().is_some_and(|text| parts.iter().all(|part| text.contains(part)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes, and needs mc"]
async fn a_user_creates_a_key_at_one_member_and_a_rotation_at_another_ends_it() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::FourNodes]).await;
    let all @ [fra, ams] = sites.first();
    add_data(&all).await;
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    add_user(fra, "ann", "ann", SECRET_KEY, &["readwrite"]).await;
    let reads = json!({"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::data/*"]});
    std::fs::write(ams.dir.join("reads.json"), json!({"Version": "2012-10-17", "Statement": [reads]}).to_string())
        .unwrap();
    let mc = Mc::new(&ams.dir, &ams.endpoint, &format!("ann:{SECRET_KEY}")).expect("mc is installed");
    mc.until("ls s/data", &["key"]).await;
    let create = format!("admin accesskey create s --access-key app --secret-key {SECRET_KEY} --policy reads.json");
    mc.expect(&[(&create, 0, "app")]).await;
    let until_all = async |expected: bool| {
        for site in all {
            wait::eventually(async || {
                let found = may_read(&site.client("app", SECRET_KEY)).await;
                ensure!(found == Some(expected), "the key reads at {}: {found:?}", site.name);
                Ok(())
            })
            .await;
        }
    };
    until_all(true).await;
    fra.run("key rotate ann --overlap 0s", 0).await;
    until_all(false).await;
}

/// The sites form a chain, so `ams` relays.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn revocations_survive_an_outage_a_restore_and_a_wipe() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles, Layout::OneProcess]).await;
    let all @ [fra, ams, waw] = sites.first();
    add_data(&all).await;
    add_writer(fra, "keyed").await;
    share(fra, &["ams"]);
    share(ams, &["fra", "waw"]);
    share(waw, &["ams"]);
    add_writer(waw, "removed").await;
    set_policy(ams, "app", &["s3:GetObject", "s3:PutObject"]).await;
    add_user(ams, "narrowed", "narrowed", SECRET, &["app"]).await;
    add_user(fra, "member", "member", SECRET, &[]).await;
    fra.run("group add team --policy readonly", 0).await;
    fra.run("user attach member --group team", 0).await;
    let revoked = ["keyed", "removed", "narrowed", "member"];
    until_reads(&all, &revoked, true).await;

    waw.kill().await;
    assert!(
        Command::new("cp").args(["-a", "drives", "backup"]).current_dir(&waw.dir).status().await.unwrap().success()
    );
    ams.run("key remove keyed", 0).await;
    ams.run("user detach member --group team", 0).await;
    fra.run("user remove removed", 0).await;
    set_policy(fra, "app", &["s3:PutObject"]).await;
    ams.until_member("waw", |it| !it.is_in_sync() && it.accounts_lag_seconds != Some(0.0)).await;
    waw.start().await;
    until_reads(&all, &revoked, false).await;

    // The restored site changes the same accounts before it hears of the revocations.
    waw.kill().await;
    std::fs::remove_dir_all(waw.dir.join("drives")).unwrap();
    std::fs::rename(waw.dir.join("backup"), waw.dir.join("drives")).unwrap();
    sites.isolate(waw);
    waw.start().await;
    waw.run("user attach removed --policy readonly", 0).await;
    waw.run("user attach member --policy writeonly", 0).await;
    set_policy(waw, "app", &["s3:GetObject", "s3:PutObject", "s3:ListBucket"]).await;
    add_writer(waw, "later").await;
    sites.heal();
    until_reads(&all, &["later"], true).await;
    until_reads(&all, &revoked, false).await;
    until_conflicts(fra, "ams", &["policy app was changed at two sites", "policy add --replace"]).await;
    set_policy(fra, "app", &["s3:PutObject"]).await;
    sites.until_in_sync().await;

    fra.wipe().await;
    fra.start().await;
    add_data(&[fra]).await;
    until_reads(&all, &["later"], true).await;
    until_reads(&all, &revoked, false).await;
    fra.run("user attach member --group team", 0).await;
    until_reads(&all, &["member"], true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrelated_users_and_colliding_keys_stay_apart_until_one_is_removed() {
    let sites = Sites::start(2).await;
    let both @ [fra, ams] = sites.first();
    add_data(&both).await;
    add_user(fra, "bob", "bob-of-fra", SECRET, &["readwrite"]).await;
    add_user(ams, "bob", "bob-of-ams", SECRET, &[]).await;
    add_user(fra, "ann", "common", SECRET, &["readwrite"]).await;
    add_user(ams, "zoe", "common", "the secret of zoe", &["readwrite"]).await;
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        until_conflicts(site, peer, &["isthmus user remove bob", "isthmus key remove common"]).await;
    }
    fra.until_prints("status", &["user bob was created separately at ams and fra"]).await;
    until_reads(&both, &["bob-of-ams"], false).await;
    until_reads(&[ams], &["bob-of-fra", "common"], false).await;
    assert_eq!(may_read(&ams.client("common", "the secret of zoe")).await, Some(true));

    ams.run("user remove bob", 0).await;
    ams.run("key remove common", 0).await;
    until_reads(&both, &["bob-of-fra", "common"], true).await;
    sites.until_in_sync().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn copied_users_become_shared_and_outlive_their_site() {
    let sites = Sites::start(3).await;
    let all @ [fra, ams, waw] = sites.first();
    add_data(&all).await;
    for (giver, taker) in [(fra, ams), (ams, waw)] {
        giver.run(&format!("peer allow {} give-users", taker.name), 0).await;
        taker.run(&format!("peer allow {} take-users", giver.name), 0).await;
    }
    add_writer(fra, "bob").await;
    until_reads(&[ams], &["bob"], true).await;
    assert!(ams.try_run("user disable bob").await.1.contains("change it there"));
    assert!(fra.run("key revoke bob", 0).await.contains("ams refuses bob"));
    assert_eq!(may_read(&ams.client("bob", SECRET)).await, Some(false));
    fra.until_succeeds("peer verify ams").await;
    fra.run("key enable bob", 0).await;
    until_reads(&[ams], &["bob"], true).await;
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    share(waw, &["ams"]);
    ams.until_succeeds("user disable bob").await;
    until_reads(&[fra, ams], &["bob"], false).await;
    ams.run("user enable bob", 0).await;
    // `ams` has not consented to more than `giveUsers` for `waw`.
    add_writer(waw, "of-waw").await;
    add_writer(ams, "of-ams").await;
    until_reads(&all, &["of-ams"], true).await;
    until_reads(&[waw], &["bob"], false).await;

    fra.kill().await;
    ams.share(&[], json!({"peers": [{"name": "waw", "direction": "Send"}], "buckets": {"exclude": ["data"]}}));
    std::fs::remove_file(ams.dir.join("rules/peer-fra.yaml")).unwrap();
    let key = json!({"access_key": "rotated", "secret_key": SECRET});
    change(ams, json!({"rotate_key": {"user": "bob", "key": key, "overlap_millis": 0}})).await;
    until_reads(&[ams, waw], &["rotated", "of-ams"], true).await;
    until_reads(&[ams, waw], &["bob"], false).await;
    ams.until_in_sync().await;
    until_reads(&[ams], &["of-waw"], false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_shared_bucket_policy_applies_to_neither_a_namesake_nor_a_successor() {
    let sites = Sites::start(2).await;
    let both @ [fra, ams] = sites.first();
    let grant = async || {
        let users = json!({"AWS": ["arn:aws:iam:::user/ann", "arn:aws:iam:::user/bob"]});
        let allow =
            json!({"Effect": "Allow", "Principal": users, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"});
        let policy = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
        fra.s3.put_bucket_policy().bucket("data").policy(policy).send().await.unwrap();
    };
    for (site, user, key) in [(fra, "ann", "ann"), (fra, "bob", "bob"), (ams, "bob", "namesake")] {
        add_user(site, user, key, SECRET, &[]).await;
    }
    add_data(&[fra]).await;
    grant().await;
    fra.share(&["ams"], json!({}));
    ams.share(&["fra"], json!({}));
    until_reads(&both, &["ann"], true).await;
    assert_eq!(may_read(&ams.client("namesake", SECRET)).await, Some(false));

    ams.run("user remove bob", 0).await;
    ams.run("user remove ann", 0).await;
    add_user(ams, "ann", "successor", SECRET, &[]).await;
    fra.until_prints("key list", &["successor"]).await;
    for site in both {
        assert_eq!(may_read(&site.client("successor", SECRET)).await, Some(false), "{}", site.name);
    }
    grant().await;
    until_reads(&both, &["successor", "bob"], true).await;
}

async fn mc(site: &Site, line: &str) {
    let mc = Mc::new(&site.dir, &site.endpoint, &format!("{ACCESS_KEY}:{SECRET_KEY}")).expect("mc is installed");
    mc.expect(&[(line, 0, "")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mc"]
async fn a_group_stays_disabled_when_another_site_changes_it() {
    let sites = Sites::start(2).await;
    let both @ [fra, ams] = sites.first();
    add_data(&both).await;
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    fra.run("group add team --policy writeonly", 0).await;
    add_writer(fra, "ann").await;
    until_reads(&both, &["ann"], true).await;
    sites.partition(fra, ams);
    mc(fra, "admin group disable s team").await;
    mc(ams, "admin group add s team ann").await;
    mc(ams, "admin policy attach s readonly --group team").await;
    sites.heal();
    until_reads(&both, &["ann"], false).await;
    mc(ams, "admin group enable s team").await;
    until_reads(&both, &["ann"], true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes"]
async fn accounts_flow_while_the_first_node_is_down() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::FourNodes]).await;
    let both @ [fra, ams] = sites.first();
    add_data(&both).await;
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    add_writer(fra, "ann").await;
    until_reads(&both, &["ann"], true).await;
    ams.processes[0].kill().await;
    add_writer(fra, "bob").await;
    let disable = async || ams.processes[1].cli(&["user", "disable", "bob"]).await.status.success();
    wait::until("bob can be disabled at node2", disable).await;
    until_reads(&[fra], &["bob"], false).await;
    until_reads(&[fra], &["ann"], true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: 10,000 keys"]
async fn ten_thousand_keys_are_shared_and_stored() {
    let sites = Sites::start(2).await;
    let both @ [fra, ams] = sites.first();
    add_data(&both).await;
    let user = |number: usize| {
        let keys = (0..10).map(|key| json!({"access_key": format!("key-{number}-{key}"), "secret_key": SECRET}));
        (format!("user-{number}"), json!({"policies": ["readonly"], "keys": Vec::from_iter(keys)}))
    };
    let users = serde_json::Map::from_iter((0..1_000).map(user));
    change(fra, json!({"replace": {"from": "a file", "accounts": {"users": users}}})).await;
    change(fra, json!({"adopt": {"from": "a file"}})).await;
    sites.delay(Duration::from_millis(100));
    let began = Instant::now();
    share(fra, &["ams"]);
    share(ams, &["fra"]);
    let last = ams.client("key-999-9", SECRET);
    wait::until_within("the keys arrive", Duration::from_mins(2), async || may_read(&last).await == Some(true)).await;
    eprintln!("10,000 keys arrived in {:?}", began.elapsed());
    sites.until_in_sync().await;
    for number in 0..5 {
        let key = format!("key-{number}-0");
        let client = fra.client(&key, SECRET);
        change(ams, json!({"remove_key": {"access_key": key}})).await;
        let began = Instant::now();
        wait::until("the key is revoked", async || may_read(&client).await == Some(false)).await;
        eprintln!("A revocation arrived in {:?}", began.elapsed());
    }
    sites.isolate(ams);
    ams.restart().await;
    ams.until_succeeds("user disable user-7").await;
    sites.heal();
    until_reads(&both, &["key-7-7", "key-0-0"], false).await;
    for site in both {
        let answer: AccountAnswer = socket::post(&site.socket(), "/accounts", &"list").await.unwrap();
        let list = answer.accounts.unwrap();
        assert_eq!(list.users.iter().map(|user| user.keys.len()).sum::<usize>(), 1 + 10_000 - 5);
    }
    sites.until_in_sync().await;
}
