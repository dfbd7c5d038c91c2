//! Tests the rules for accounts that every protocol shares, and many accounts at two sites.
use super::{Client, SECRET, Site, allow, policy};
use crate::harness;
use crate::harness::pair::Pair;
use crate::mc::Mc;
use crate::wait::until;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};

async fn change(client: &Client, request: Json) -> u16 {
    client.call(&format!("POST /accounts {request}")).await.0
}

/// Whether a key that has the usual secret may list the drives.
async fn works(site: &Client, access_key: &str) -> bool {
    site.with_keys(access_key, SECRET, None).call("GET /store").await.0 == 200
}

fn key(access_key: &str) -> Json {
    json!({"access_key": access_key, "secret_key": SECRET})
}

/// Creates the users `app-N` with one key each, and a policy for every ten.
async fn create_many(site: &Client, users: usize) {
    let mut accounts = json!({});
    for number in 0..users {
        let name = format!("app-{number}");
        let team = format!("team-{}", number / 10);
        accounts["users"][&name] = json!({"policies": [team], "keys": [key(&name)]});
        accounts["policies"][team] = json!({"document": policy(allow(&["admin:*"]))});
    }
    assert_eq!(change(site, json!({"replace": {"from": "file", "accounts": accounts}})).await, 200);
    assert_eq!(change(site, json!({"adopt": {"from": "file"}})).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs mc"]
async fn the_admin_api_and_mc_apply_the_same_rules() {
    let site = Site::with_photos("").await;
    site.set_policy("boss", allow(&["admin:*"])).await;
    site.set_policy("keeper", allow(&["admin:*ServiceAccount*"])).await;
    let boss = site.user("boss").await;
    let keeper = site.user("keeper").await;
    site.change(json!({"add_user": {"user": "ann", "policies": ["boss"], "groups": [], "key": key("first")}})).await;
    let mc = Mc::new(site.root(), &boss.endpoint, &format!("boss:{SECRET}")).expect("mc is installed");

    assert_eq!(change(&boss, json!({"remove_user": {"user": "boss"}})).await, 400);
    mc.expect(&[("admin user rm s boss", 1, "themselves")]).await;
    assert_eq!(change(&keeper, json!({"remove_key": {"access_key": "first"}})).await, 403);
    mc.with_keys(&format!("keeper:{SECRET}")).expect(&[("admin accesskey rm s first", 1, "admin:DisableUser")]).await;

    let reset = format!("admin user add s ann {SECRET}");
    site.change(json!({"add_key": {"user": "ann", "key": key("second")}})).await;
    mc.expect(&[(&reset, 1, "first and second")]).await;
    assert_eq!(change(&keeper, json!({"remove_key": {"access_key": "second"}})).await, 200);
    mc.expect(&[(&reset, 0, "")]).await;
    assert!(works(&boss, "ann").await && !works(&boss, "first").await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: 10,000 accounts"]
async fn ten_thousand_keys_and_their_revocations_reach_a_peer_with_a_separate_store() {
    let mut pair = Pair::start().await;
    let _store = pair.split_ams("").await;
    let [fra, ams] = [&pair.fra, &pair.ams].map(Site::admin);
    create_many(&fra, 10_000).await;
    for (site, file, switch) in
        [("fra", "rules/peer-ams.yaml", "giveUsers"), ("ams", "rules/peer-fra.yaml", "takeUsers")]
    {
        harness::rewrite(&pair.path(site, file), "    offers:", &format!("    {switch}: Enabled\n    offers:"));
    }
    // A debug build needs many seconds of CPU time for so many accounts.
    let deadline = Duration::from_mins(3);
    crate::wait::until_within("the users arrive", deadline, async || works(&ams, "app-7").await).await;
    pair.restart_fra("").await;
    pair.run("fra", "user remove app-7", 0);
    until("the removal arrives", async || !works(&ams, "app-7").await).await;
    assert!(works(&ams, "app-9999").await && works(&fra, "app-9999").await);
    assert!(pair.run("ams", "key list -o json", 0).contains("app-9999"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn the_cost_of_a_change_with_ten_and_with_ten_thousand_keys() {
    const ROUNDS: u32 = 200;
    let sites = [Site::with_photos("").await, Site::with_photos("").await];
    create_many(&sites[0].admin(), 10).await;
    create_many(&sites[1].admin(), 10_000).await;
    let replace =
        |action| json!({"add_policy": {"policy": "team-0", "document": policy(allow(&[action])), "replace": true}});
    let add_user = json!({"add_user": {"user": "ann", "policies": ["team-0"], "groups": [], "key": {}}});
    for (name, requests) in [
        ("user", [add_user, json!({"remove_user": {"user": "ann"}})]),
        ("key", [true, false].map(|disabled| json!({"disable_key": {"access_key": "app-1", "disabled": disabled}}))),
        ("policy", ["s3:*", "admin:*"].map(replace)),
    ] {
        let mut means = [Duration::ZERO; 2];
        for request in requests.iter().cycle().take(ROUNDS as usize) {
            for (site, mean) in sites.iter().zip(&mut means) {
                let began = Instant::now();
                site.change(request.clone()).await;
                *mean += began.elapsed() / ROUNDS;
            }
        }
        println!("changing a {name}: {:.1?} with 10 keys, {:.1?} with 10,000", means[0], means[1]);
    }
}

#[tokio::test]
async fn a_condition_limits_admin_actions_to_one_bucket() {
    let site = Site::with_photos("").await;
    site.until_relaying().await;
    site.create_bucket("other").await;
    let condition = json!({"StringEquals": {"isthmus:Bucket": "photos"}});
    let admin = json!({"Effect": "Allow", "Action": "admin:*", "Condition": condition});
    site.set_policy("keeper", json!([admin, {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}])).await;
    let keeper = site.user("keeper").await;
    for (request, status) in [
        ("GET /quota?bucket=photos", 200),
        ("GET /quota?bucket=other", 403),
        ("GET /locks?bucket=photos", 200),
        ("GET /locks?bucket=other", 403),
        (r#"POST /restores {"bucket":"photos","to":"1s"}"#, 200),
        (r#"POST /restores {"bucket":"photos","to":"1s","into":"other"}"#, 403),
        ("GET /restores/keys?bucket=photos&id=none", 404),
        ("GET /restores/keys?bucket=photos&id=none&into=other", 403),
        ("POST /replicate?bucket=photos&peer=ams", 403),
        ("GET /accounts", 403),
        ("GET /store?bucket=photos", 403),
    ] {
        let (actual, answer) = keeper.call(request).await;
        assert_eq!(actual, status, "{request}: {answer}");
    }
}
