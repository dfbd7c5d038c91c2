//! Tests the fields that control what is replicated and how fast: those of ReplicationRule, and the grants and limits
//! of Peer and Site.
use super::{add, link, merged, patch, read};
use crate::harness::Site;
use crate::harness::fleet::{BUCKET, Fleet};
use crate::integrations::events::until;
use aws_sdk_s3::Client;
use bytes::Bytes;
use futures::future::join_all;
use isthmus_report::LinkReport;
use serde_json::{Value as Json, json};
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use test_support::data::noise;
use tokio::time::Instant;

/// What the peer holds with the default rule and grant, after the writes of [`write_and_delete`].
const DEFAULT: &str = "a/deleted b/tagged marker:a/deleted";

/// One bucket with a rule and a grant of its own.
struct Case {
    bucket: &'static str,
    rule: Json,
    grant: Json,
    /// The versions that the peer holds in the end.
    expected: &'static str,
}

fn cases() -> Vec<Case> {
    let of_rule = |bucket, rule, expected| Case { bucket, rule, grant: json!({}), expected };
    let of_grant = |bucket, grant, expected| Case { bucket, rule: json!({}), grant, expected };
    // Without commit order, the peer is offered every version, and not only those up to the first that it refuses.
    let unordered = |case: Case| Case { rule: json!({"ordering": "PerKey"}), ..case };
    let (no_markers, obsolete) = (json!({"deleteMarkers": "Disabled"}), json!({"versionDeletes": "Disabled"}));
    vec![
        of_rule("default", json!({}), DEFAULT),
        of_rule("prefix", json!({"filter": {"prefix": "b/"}}), "b/tagged"),
        of_rule("tags", json!({"filter": {"tags": {"class": "gold"}}, "replicate": no_markers}), "b/tagged"),
        of_rule("no-markers", json!({"replicate": no_markers}), "a/deleted a/purged b/tagged"),
        of_rule("outranked", json!({}), "b/tagged"),
        of_rule("renamed", json!({"destinations": [{"peer": "ams", "bucket": "renamed-there"}]}), DEFAULT),
        of_rule("suspended", json!({"suspend": true}), ""),
        of_rule("suspended-destination", json!({"destinations": [{"peer": "ams", "suspend": true}]}), ""),
        of_rule("locked", json!({}), ""),
        of_rule("locked-but-not-replicated", json!({"replicate": {"objectLock": "Disabled"}}), DEFAULT),
        Case { bucket: "obsolete", rule: json!({"replicate": obsolete}), grant: obsolete, expected: DEFAULT },
        unordered(of_grant("granted-prefix", json!({"prefix": "b/"}), "b/tagged")),
        of_grant("markers-not-granted", json!({"deletes": "Disabled"}), "a/deleted a/purged b/tagged"),
        unordered(of_grant("other-origin", json!({"origins": ["waw"]}), "")),
    ]
}

impl Case {
    fn bucket_at_peer(&self) -> &str {
        self.rule["destinations"][0]["bucket"].as_str().unwrap_or(self.bucket)
    }
}

fn rule(bucket: &str, change: Json) -> Json {
    merged(json!({"siteRef": {"name": "fra"}, "bucket": bucket, "destinations": [{"peer": "ams"}]}), change)
}

/// Waits until a link has sent or failed to send everything that was written before the call, or is stopped.
async fn settled(site: &Site, rule: &str) {
    let since = SystemClock.now_millis();
    let is_settled = |link: LinkReport| {
        let is_done =
            link.backlog_versions.is_some_and(|backlog| backlog <= link.retry_versions + link.parked_versions);
        link.measured_at > since && (is_done || link.suspended.is_some() || link.is_held())
    };
    until(&format!("rule {rule} settles"), site, async || link(site, rule, "ams").await.is_some_and(is_settled)).await;
}

/// Writes three objects. Once they have replicated, covers one with a delete marker and permanently deletes another.
async fn write_and_delete(site: &Site, bucket: &str) {
    let client = site.s3().client;
    let put = |key: &str| client.put_object().bucket(bucket).key(key);
    put("b/tagged").tagging("class=gold").send().await.expect("write an object");
    put("a/deleted").send().await.expect("write an object");
    let purged = put("a/purged").send().await.expect("write an object").version_id;
    settled(site, bucket).await;
    let delete = |key: &str| client.delete_object().bucket(bucket).key(key);
    delete("a/deleted").send().await.expect("create a delete marker");
    delete("a/purged").set_version_id(purged).send().await.expect("delete a version");
    settled(site, bucket).await;
}

async fn versions(client: &Client, bucket: &str) -> String {
    let listed = client.list_object_versions().bucket(bucket).send().await.expect("list versions");
    let objects = listed.versions().iter().filter_map(|version| version.key.clone());
    let markers = listed.delete_markers().iter().filter_map(|marker| Some(format!("marker:{}", marker.key()?)));
    objects.chain(markers).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn rules_and_grants_decide_which_versions_reach_the_peer() {
    let (fleet, cases) = (Fleet::write(&["fra", "ams"], 1).await, cases());
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (mut here, mut there, mut grants) = (Vec::new(), Vec::new(), Vec::new());
    for case in &cases {
        here.push(json!({"name": case.bucket, "versioning": true, "object_lock": case.bucket.starts_with("locked")}));
        there.push(json!({"name": case.bucket_at_peer(), "versioning": true}));
        grants.push(merged(json!({"bucket": case.bucket_at_peer()}), case.grant.clone()));
        add(fra, "ReplicationRule", case.bucket, rule(case.bucket, case.rule.clone()));
    }
    // This rule takes `a/` away from the other rule of its bucket, and sends nothing itself.
    let higher = json!({"priority": 1, "filter": {"prefix": "a/"}, "suspend": true, "recoveryPointObjective": "1s"});
    add(fra, "ReplicationRule", "higher", rule("outranked", higher));
    // A second Site, whose rule this process must not run.
    add(fra, "Site", "waw", merged(read(fra, "rules/site.yaml")["spec"].take(), json!({"siteID": "waw"})));
    add(fra, "ReplicationRule", "of-waw", rule("suspended", json!({"siteRef": {"name": "waw"}})));
    patch(fra, "site.yaml", json!({"site_name": "fra", "store": {"buckets": here}}));
    patch(ams, "site.yaml", json!({"store": {"buckets": there}}));
    patch(ams, "rules/peer-fra.yaml", json!({"spec": {"replicator": {"inbound": grants}}}));
    for site in [ams, fra] {
        site.write("rules/rule.yaml", "");
        site.start().await;
    }
    let is_held = async || link(fra, "locked", "ams").await.is_some_and(|link| link.is_held());
    until("the Object Lock mismatch is noticed", fra, is_held).await;

    join_all(cases.iter().map(|case| write_and_delete(fra, case.bucket))).await;
    for case in &cases {
        assert_eq!(versions(&ams.s3().client, case.bucket_at_peer()).await, case.expected, "{}", case.bucket);
    }
    assert!(link(fra, "of-waw", "ams").await.is_none());
    let is_late = async |rule: &str| link(fra, rule, "ams").await.is_some_and(|link| link.is_late());
    until("the rule with an objective of 1s is late", fra, async || is_late("higher").await).await;
    assert!(!is_late("suspended").await, "the default objective is a minute");
}

/// Starts two sites, after merging `spec` into one resource of the sending site.
async fn start_with(file: &str, spec: Json) -> Fleet {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    patch(&fleet.sites[0], file, json!({"spec": spec}));
    fleet.sites[1].start().await;
    fleet.sites[0].start().await;
    fleet
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_bandwidth_limit_slows_replication_down() {
    let limit = json!({"bandwidthLimit": "64Ki"});
    let cases = [
        ("rules/site.yaml", limit.clone()),
        ("rules/peer-ams.yaml", limit.clone()),
        ("rules/rule.yaml", limit.clone()),
        ("rules/rule.yaml", json!({"destinations": [merged(limit, json!({"peer": "ams"}))]})),
    ];
    join_all(cases.map(async |(file, spec)| {
        let fleet = start_with(file, spec.clone()).await;
        let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
        settled(fra, BUCKET).await;
        let began = Instant::now();
        for key in ["a", "b", "c", "d"] {
            fra.s3().put(key, noise(64 << 10)).await.expect("write an object");
        }
        until("all objects arrive", fra, async || ams.s3().ids(BUCKET, "").await.len() == 4).await;
        assert!(began.elapsed() > Duration::from_millis(2_500), "{file} {spec}: 256 KiB took {:?}", began.elapsed());
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_suspended_site_or_peer_sends_nothing_until_it_is_resumed() {
    join_all(["rules/site.yaml", "rules/peer-ams.yaml"].map(async |file| {
        let fleet = start_with(file, json!({"suspend": true})).await;
        let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
        let id = fra.s3().put("key", Bytes::new()).await.expect("write an object");
        let waits = |link: LinkReport| link.suspended.is_some() && link.lag_seconds.is_some_and(|lag| lag > 1.0);
        until("the object waits", fra, async || link(fra, BUCKET, "ams").await.is_some_and(waits)).await;
        assert!(!ams.s3().is_listed("key", &id).await, "{file}");
        patch(fra, file, json!({"spec": {"suspend": false}}));
        until("the object arrives", fra, async || ams.s3().is_listed("key", &id).await).await;
    }))
    .await;
}
