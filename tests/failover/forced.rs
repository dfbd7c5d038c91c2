//! Forced failovers, the resource, and the rules whose writes wait for other sites.
use super::{BUCKET, once, pair, try_put, until_group, until_role};
use crate::harness::http;
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site};
use crate::wait;
use serde_json::{Value as Json, json};

fn declare(site: &Site, peer: &Site, buckets: Json, switch: Option<Json>) {
    let mut spec = json!({"siteRef": {"name": site.name}, "peers": [{"name": peer.name}], "buckets": buckets});
    if let Some(switch) = switch {
        spec["switch"] = switch;
    }
    site.write_resource("FailoverGroup", "site", spec);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_forced_failover_lists_late_writes_and_no_old_manifest_reverses_it() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    for bucket in ["logs", "orders-local"] {
        ams.create_bucket(bucket).await;
    }
    for (site, peer) in [(fra, ams), (ams, fra)] {
        let switch = (site.name == "fra").then(|| json!({"to": "fra", "fromTerm": 0, "timeout": "1s"}));
        declare(site, peer, json!({"include": ["orders*"]}), switch);
    }
    fra.until_prints("failover status", &["spec.switch was undone", "deadline passed"]).await;
    // The ID of a switch is the time at which it began. The default deadline would have come 30 s later.
    let undone = until_role(fra, "active").await["ended"][0].take();
    let lasted_millis = undone["at"].as_u64().unwrap() - undone["id"].as_u64().unwrap();
    assert!((900..29_000).contains(&lasted_millis), "{undone}");
    let buckets = json!({"include": ["orders*"], "exclude": ["orders-local"]});
    for (site, peer) in [(fra, ams), (ams, fra)] {
        declare(site, peer, buckets.clone(), Some(json!({"to": "fra", "fromTerm": 0})));
    }
    until_role(ams, "standby").await;
    for bucket in ["logs", "orders-local"] {
        ams.put(bucket, "outside-the-group").await;
    }
    fra.put(BUCKET, "early").await;
    ams.until_has(BUCKET, "early").await;
    ams.until_prints("status", &["has what fra replicates here until", "orders from fra: consistent as of"]).await;
    assert!(ams.run("failover force --lost fra", 64).await.contains("still answers"));

    sites.isolate(fra);
    fra.until_status("a partition", |report| !report.peers[0].is_up).await;
    for key in ["late", "rewritten"] {
        fra.put(BUCKET, key).await;
    }
    fra.kill().await;
    assert_ne!(ams.try_run("failover switch ams").await.0, 0, "a switch never turns into a forced failover");
    let forced = ams.run("failover force --lost fra", 0).await;
    assert!(forced.contains("what fra wrote since 2"), "{forced}");
    ams.s3.put_object().bucket(BUCKET).key("rewritten").body(b"other".to_vec().into()).send().await.unwrap();
    assert!(ams.run("failover late-writes", 2).await.contains("INCOMPLETE"));

    sites.heal();
    fra.start().await;
    until_role(fra, "standby").await;
    let late: Json = serde_json::from_str(&ams.until_succeeds("failover late-writes -o json").await).unwrap();
    let writes = late["writes"].as_array().unwrap();
    let found = Json::from_iter(writes.iter().map(|write| json!([write["key"], write["is_latest"]])));
    assert_eq!(found, json!([["late", false], ["rewritten", false]]), "{late:#}");
    assert!(late["outages"][0]["missing_since"].as_u64() <= writes[0]["written_at"].as_u64(), "{late:#}");

    ams.until_prints("failover status", &["fra has returned"]).await;
    declare(fra, ams, json!({"include": ["logs"]}), Some(json!({"to": "fra", "fromTerm": 1})));
    fra.until_prints("status", &["spec.buckets can change only"]).await;
    fra.remove_resource("FailoverGroup", "site");
    fra.until_prints("failover status", &["STANDBY", "are gone"]).await;
    assert!(!try_put(&once(fra), "refused").await);
    declare(fra, ams, buckets, Some(json!({"to": "*", "fromTerm": 2})));
    until_group(fra, |group| group["role"] == "active" && group["term"] == 3).await;
    until_group(ams, |group| group["term"] == 3 && !group["notes"].to_string().contains("has returned")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: three sites, restarts and a resync"]
async fn a_removed_member_steps_down_when_it_returns_and_refusals_name_their_cause() {
    let sites = Sites::replicated(3).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket(BUCKET).await;
    fra.put(BUCKET, "early").await;
    for site in [fra, ams, waw] {
        site.until_has(BUCKET, "early").await;
        site.run("failover allow", 0).await;
    }
    sites.switch(fra, "fra").await;
    ams.until_prints("failover plan waw", &["run this command at fra", "each site: isthmus failover allow\n"]).await;

    fra.kill().await;
    assert_contains(&ams.run_failing("failover switch ams").await, &["run at ams: isthmus failover force --lost fra"]);
    ams.run("failover force --lost fra", 0).await;
    for site in [ams, waw] {
        site.until_prints("failover late-writes", &["INCOMPLETE", "more may come from fra"]).await;
    }

    ams.run("failover allow waw", 0).await;
    waw.run("failover allow ams", 0).await;
    fra.start().await;
    fra.until_prints("failover status", &["STANDBY", "ams is active", "ams has other members"]).await;
    assert!(!try_put(&once(fra), "refused").await);
    assert!(fra.run("failover force --lost ams,waw", 64).await.contains("still answers"));

    waw.wipe().await;
    waw.start().await;
    ams.until_prints("status", &["PeerLostData"]).await;
    let (_, text) = ams.try_run("failover switch waw --timeout 2s").await;
    assert!(!text.contains("suspended"), "{text}");
}

/// Does what the status asks for after a start without the other member.
async fn confirm(site: &Site) {
    site.until_prints("failover status", &["`isthmus failover confirm`"]).await;
    site.run("failover confirm", 0).await;
}

async fn creates(site: &Site, key: &str) -> bool {
    once(site).put_object().bucket(BUCKET).key(key).if_none_match("*").send().await.is_ok()
}

async fn until_decides(site: &Site) {
    site.until_prints("status", &[&format!("site {} decides", site.name)]).await;
}

async fn until_write_probe(site: &Site, status: u16) {
    let probe = async || http::get(site.s3_port, "/_isthmus/health/write").is_some_and(|answer| answer.0 == status);
    wait::until(&format!("the write probe of {} answers {status}", site.name), probe).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for several timeouts"]
async fn one_command_restores_the_writes_of_a_synchronous_pair_and_failback_its_guarantee() {
    let options = json!({"conditionalWrites": {"decidingSite": "fra"}, "synchronous": {"peers": "One", "timeout": "3s", "onTimeout": "Fail"}});
    let sites = pair([Layout::OneProcess; 2], options).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow", 0).await;
    fra.run("failover allow", 0).await;
    until_decides(fra).await;
    assert!(creates(fra, "lock").await);

    fra.kill().await;
    ams.restart().await;
    confirm(ams).await;
    until_role(ams, "active").await;
    until_write_probe(ams, 503).await;
    assert!(!try_put(&once(ams), "alone").await);
    ams.run("failover force --lost fra", 0).await;
    until_write_probe(ams, 200).await;
    assert!(try_put(&once(ams), "alone").await && creates(ams, "other-lock").await && !creates(ams, "lock").await);

    fra.start().await;
    assert!(!try_put(&once(fra), "stale").await, "a site that starts first asks its peers");
    sites.switch(ams, "fra").await;
    until_decides(fra).await;
    assert!(fra.has(BUCKET, "other-lock").await);
    ams.kill().await;
    assert!(!try_put(&once(fra), "unprotected").await, "the rule is synchronous again");

    ams.start().await;
    sites.switch(fra, "ams --maintenance").await;
    fra.kill().await;
    assert!(try_put(&once(ams), "maintenance").await && creates(ams, "third-lock").await);
    ams.restart().await;
    confirm(ams).await;
    wait::until("it decides again without fra", async || creates(ams, "fourth-lock").await).await;
    assert!(!creates(ams, "third-lock").await);
}
