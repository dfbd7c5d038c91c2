//! Tests that the controller keeps the status of many rules current, and writes nothing for idle ones.
use super::kubernetes::watch_api_server;
use super::{patch, read, resource};
use crate::harness::Site;
use crate::harness::fleet::{BUCKET, Fleet};
use crate::kube::control_plane::{ADMIN, ControlPlane};
use crate::wait;
use futures::StreamExt;
use isthmus_rule::watch_kube::cluster::{Cluster, LEASE, Settings};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Duration;
use test_support::api_server::specs;

const RULE: &str = "ReplicationRule";

/// Returns the reason of a resource's Ready condition.
fn reason(object: &Json) -> &str {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|it| it["type"] == "Ready").and_then(|ready| ready["reason"].as_str()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn more_rules_than_one_pass_takes_get_a_status_and_an_idle_one_follows_its_peer() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    let names: Vec<String> = (0..520).map(|number| format!("team-{number}")).collect();
    names.iter().for_each(|name| api.put(RULE, name, specs::rule(name, "nowhere")));
    api.put(RULE, "working", specs::rule(BUCKET, "ams"));
    tokio::join!(ams.start(), fra.start());
    wait::until("the rule is ready", async || reason(&api.get(RULE, "working")) == "Replicating").await;
    for name in &names {
        wait::until(name, async || reason(&api.get(RULE, name)) == "PeerNotFound").await;
    }
    ams.kill().await;
    wait::until("the rule shows the outage", async || reason(&api.get(RULE, "working")) == "PeerUnreachable").await;
    assert_eq!(api.writes("team-0/status").len(), 1);
}

/// Starts an API server with the CRDs, and configures `site` to watch it.
async fn start_api_server(site: &Site) -> (Cluster, ControlPlane) {
    let server = ControlPlane::start().await;
    server.install_crds().await;
    site.write("kubeconfig", &server.kubeconfig(ADMIN).to_string());
    patch(
        site,
        "site.yaml",
        json!({"kubernetes": {"kubeconfig": "kubeconfig", "secrets": "mounted"}, "rules_dir": null}),
    );
    let cluster = Cluster::connect(&Settings::of(site.dir.join("kubeconfig"))).await.unwrap();
    (cluster, server)
}

async fn apply(api: Api<DynamicObject>, object: Json) {
    let (name, how) = (object["metadata"]["name"].as_str().unwrap(), PatchParams::apply("test"));
    wait::within(3 * wait::DEADLINE, async || Ok(api.patch(name, &how, &Patch::Apply(&object)).await?)).await;
}

/// Waits until the leader has renewed its Lease for longer than it holds back a status, and returns the rules' versions.
async fn versions_after_a_pause(cluster: &Cluster) -> BTreeMap<Option<String>, Option<String>> {
    let leases: Api<Lease> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    let renewed = async || Some(leases.get(LEASE).await.ok()?.spec?.renew_time?.0.as_second());
    let start = renewed().await.expect("there is a leader");
    wait::until("the Lease is renewed", async || renewed().await > Some(start + 20)).await;
    let rules = cluster.api(RULE).list_metadata(&ListParams::default()).await.unwrap();
    rules.into_iter().map(|rule| (rule.metadata.name, rule.metadata.resource_version)).collect()
}

/// `RULES` sets another number of rules.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: needs etcd and kube-apiserver"]
async fn ten_thousand_rules_from_a_real_api_server_become_ready_and_then_cause_no_writes() {
    let count: usize = std::env::var("RULES").map_or(10_000, |count| count.parse().unwrap());
    let names: Vec<String> = (0..count).map(|number| format!("team-{number}")).collect();
    let patience = Duration::from_mins(30);
    let fleet = Fleet::write(&["fra", "ams", "waw"], 1).await;
    let fra = &fleet.sites[0];
    let (cluster, _server) = start_api_server(fra).await;
    for file in ["site", "peer-ams", "peer-waw"] {
        let object = read(fra, &format!("rules/{file}.yaml"));
        apply(cluster.api(object["kind"].as_str().unwrap()), object).await;
    }
    let buckets: Json =
        names.iter().map(String::as_str).chain([BUCKET]).map(|it| json!({"name": it, "versioning": true})).collect();
    for site in &fleet.sites {
        patch(site, "site.yaml", json!({"store": {"buckets": buckets}}));
        if site.name != "fra" {
            patch(site, "rules/peer-fra.yaml", json!({"spec": {"replicator": {"inbound": [{"bucket": "team-*"}]}}}));
        }
        site.start().await;
    }
    let rules = names.iter().map(|name| {
        let spec =
            json!({"siteRef": {"name": "fra"}, "bucket": name, "destinations": [{"peer": "ams"}, {"peer": "waw"}]});
        apply(cluster.api(RULE), resource(RULE, name, spec))
    });
    futures::stream::iter(rules).buffer_unordered(8).collect::<()>().await;
    for name in &names {
        let is_ready = async || cluster.api(RULE).get(name).await.is_ok_and(|rule| reason(&rule.data) == "Replicating");
        wait::until_within(name, patience, is_ready).await;
    }
    let mut before = BTreeMap::new();
    wait::until_within("no rule is written", 5 * wait::DEADLINE, async || {
        let now = versions_after_a_pause(&cluster).await;
        std::mem::replace(&mut before, now.clone()) == now
    })
    .await;
    let last = &names[count - 1];
    fra.s3().client.put_object().bucket(last).key("key").send().await.unwrap();
    for peer in &fleet.sites[1..] {
        wait::until("the object arrives", async || peer.s3().ids(last, "key").await.len() == 1).await;
    }
}
