//! Tests the `kubernetes` configuration keys and the fields of jobs and drills, with a real site and a mock API server.

use super::recorder::Recorder;
use super::{add_credentials, merged, patch, peer, read, resource};
use crate::harness::fleet::proxy::Fault;
use crate::harness::fleet::{BUCKET, Fleet, TRUST_DOMAIN};
use crate::harness::{Site, free_ports, spawn, tail};
use crate::integrations::events::until;
use crate::manifests::chart;
use crate::wait;
use anyhow::Context;
use axum::body::Bytes;
use axum::http::{Method, Request, Uri};
use http_body_util::BodyExt;
use isthmus_support::certificate::spiffe_id;
use serde_json::{Value as Json, json};
use std::time::Duration;
use test_support::api_server::{Mock, specs};
use test_support::data::noise;

/// Serves a mock API server that has the Site and the Peer of site `fra`, and configures that site to watch it, with
/// these further `keys`. Returns the server and the paths that it is asked for.
pub async fn watch_api_server(fra: &Site, keys: Json) -> (Mock, Recorder) {
    let (api, paths) = (Mock::default(), Recorder::default());
    let (client, recorder) = (api.client(), paths.clone());
    let forward = async move |method: Method, uri: Uri, body: Bytes| {
        recorder.record(uri.path().as_bytes());
        let request = Request::builder().method(method).uri(uri).body(body.to_vec().into()).expect("a request");
        let (head, body) = client.send(request).await.expect("the mock answers").into_parts();
        (head.status, body.collect().await.expect("a body in memory").to_bytes())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
    let server = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    let kubeconfig = json!({"current-context": "mock", "clusters": [{"name": "mock", "cluster": {"server": server}}],
        "contexts": [{"name": "mock", "context": {"cluster": "mock"}}]});
    fra.write("kubeconfig", &kubeconfig.to_string());
    let kubernetes = merged(json!({"kubeconfig": "kubeconfig", "secrets": "mounted"}), keys);
    patch(fra, "site.yaml", json!({"kubernetes": kubernetes, "rules_dir": null}));
    api.put("Site", "fra", read(fra, "rules/site.yaml")["spec"].take());
    api.put("Peer", "ams", read(fra, "rules/peer-ams.yaml")["spec"].take());
    (api, paths)
}

async fn until_phase(site: &Site, api: &Mock, kind: &str, name: &str, phase: &str) -> Json {
    until(&format!("{kind} {name} is {phase}"), site, async || api.get(kind, name)["status"]["phase"] == phase).await;
    api.get(kind, name)["status"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_kubernetes_keys_decide_what_is_requested_from_the_api_server() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let fra = &fleet.sites[0];
    fra.write("applied.yaml", &resource("Site", "fra", json!({"maxConcurrentTransfers": 7})).to_string());
    let keys = json!({"namespace": "team", "lease": "the-lease", "site_file": "applied.yaml"});
    let (api, paths) = watch_api_server(fra, keys).await;
    fra.start().await;
    until("the Lease is taken", fra, async || api.get("Lease", "the-lease")["spec"]["holderIdentity"].is_string())
        .await;
    assert!(paths.has(&["/namespaces/team/replicationrules"]) && !paths.has(&["/namespaces/default/"]), "{paths:?}");
    assert_eq!(api.get("Site", "fra")["spec"]["maxConcurrentTransfers"], 7);
    assert!(!paths.has(&["/secrets"]), "mounted Secrets are not requested");
    fra.write("applied.yaml", &resource("Site", "fra", json!({"maxConcurrentTransfers": 9})).to_string());
    until("the changed file is applied", fra, async || api.get("Site", "fra")["spec"]["maxConcurrentTransfers"] == 9)
        .await;

    fra.kill().await;
    patch(fra, "site.yaml", json!({"kubernetes": {"secrets": "watched"}}));
    fra.start().await;
    until("watched Secrets are requested", fra, async || paths.has(&["/namespaces/team/secrets"])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_fields_of_a_job_decide_what_it_sends_and_how_long_it_is_kept() {
    const JOB: &str = "ReplicationJob";
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    tokio::join!(ams.start(), fra.start());
    for key in ["part/1", "paused/1", "slow/1", "slow/2"] {
        fra.s3().put(key, noise(4096)).await.expect("write an object");
    }
    // The second destination never connects, so a job can complete only if it is limited to the first.
    api.put("Peer", "waw", merged(api.get("Peer", "ams")["spec"].take(), json!({"replicator": {"siteID": "waw"}})));
    let rule =
        json!({"destinations": [{"peer": "ams"}, {"peer": "waw"}], "replicate": {"existingObjects": "Disabled"}});
    api.put("ReplicationRule", "the-rule", merged(specs::rule(BUCKET, "ams"), rule));
    let is_live = async || super::link(fra, "the-rule", "ams").await.is_some_and(|link| link.state == "live");
    until("the link runs", fra, is_live).await;
    let job = |name: &str, change: Json| {
        api.put(JOB, name, merged(json!({"ruleRef": {"name": "the-rule"}, "peer": "ams", "type": "Backfill"}), change));
    };
    job("slow", json!({"prefix": "slow/", "bandwidthLimit": "1"}));
    job("paused", json!({"prefix": "paused/", "suspend": true}));
    job("part", json!({"prefix": "part/"}));
    let status = until_phase(fra, &api, JOB, "part", "Complete").await;
    assert_eq!((&status["result"], &status["repaired"]), (&json!("Backfilled"), &json!(1)), "{status}");
    job("short-lived", json!({"type": "Verify", "ttlAfterFinished": "1s"}));
    until("the job with a TTL is deleted", fra, async || api.get(JOB, "short-lived").is_null()).await;
    let verified = api.writes("short-lived/status").pop().expect("its status was written");
    assert_eq!(verified["status"]["result"], "Divergent", "the peer lacks paused/1: {verified}");

    for (name, phase, arrived) in
        [("part", "Complete", 1..=1), ("paused", "Suspended", 0..=0), ("slow", "Running", 0..=1)]
    {
        assert_eq!(api.get(JOB, name)["status"]["phase"], phase, "{name}");
        assert!(arrived.contains(&ams.s3().ids(BUCKET, name).await.len()), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_job_waits_for_a_peer_that_is_unavailable() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    fra.start().await;
    fra.s3().put("old", "content".into()).await.expect("write an object");
    let rule = json!({"replicate": {"existingObjects": "Disabled"}});
    api.put("ReplicationRule", BUCKET, merged(specs::rule(BUCKET, "ams"), rule));
    api.put("ReplicationJob", "backfill", json!({"ruleRef": {"name": BUCKET}, "type": "Backfill"}));
    until("the first attempt fails", fra, async || tail(&fra.dir.join("log")).contains("will restart it")).await;
    ams.start().await;
    let status = until_phase(fra, &api, "ReplicationJob", "backfill", "Complete").await;
    assert_eq!((&status["result"], &status["repaired"]), (&json!("Backfilled"), &json!(1)), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rule_is_consistent_unless_it_gives_up_commit_order() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    tokio::join!(fra.start(), ams.start());
    for (ordering, reason, status) in
        [("None", "Consistent", "True"), ("PerKey", "Unordered", "False"), ("CommitOrder", "Consistent", "True")]
    {
        api.put("ReplicationRule", BUCKET, merged(specs::rule(BUCKET, "ams"), json!({"ordering": ordering})));
        assert_eq!(until_reason(fra, &api, ("ReplicationRule", BUCKET), "Consistent", reason).await["status"], status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_status_of_a_rule_says_whether_its_peer_takes_permanent_deletes() {
    const RULE: (&str, &str) = ("ReplicationRule", BUCKET);
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    let grant = |deletes: &str| json!({"spec": {"replicator": {"inbound": [{"bucket": BUCKET, "deletes": deletes}]}}});
    patch(ams, "rules/peer-fra.yaml", grant("Disabled"));
    tokio::join!(fra.start(), ams.start());
    let expect = async |reason, status| {
        assert_eq!(until_reason(fra, &api, RULE, "PeerRecoverable", reason).await["status"], status);
    };

    api.put(RULE.0, BUCKET, merged(specs::rule(BUCKET, "ams"), json!({"recoveryWindow": "30d"})));
    expect("DeletesNotGranted", "False").await;
    until_reason(fra, &api, RULE, "Consistent", "Unordered").await;
    until_reason(fra, &api, RULE, "Ready", "Replicating").await;

    patch(ams, "rules/peer-fra.yaml", grant("Enabled"));
    expect("Recoverable", "True").await;
    until_reason(fra, &api, RULE, "Consistent", "Consistent").await;
}

/// Waits until a condition of a resource has this reason, and returns the condition.
pub async fn until_reason(site: &Site, api: &Mock, (kind, name): (&str, &str), condition: &str, reason: &str) -> Json {
    let find = || {
        let all = api.get(kind, name)["status"]["conditions"].take();
        all.as_array()?.iter().find(|c| c["type"] == condition && c["reason"] == reason).cloned()
    };
    let lacking = || format!("{}: {condition} lacks the reason {reason}: {}", site.name, api.get(kind, name));
    wait::eventually(async || find().with_context(lacking)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_store_user_is_ready_only_if_it_works() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let fra = &fleet.sites[0];
    let (api, _) = watch_api_server(fra, json!({"secrets": "watched"})).await;
    add_credentials(fra, "own-key", "airflow", "a-long-enough-secret");
    add_credentials(fra, "taken-key", "writer", "a-long-enough-secret");
    let key = |secret: &str| json!({"policies": ["readonly"], "keys": [{"secretRef": {"name": secret}}]});
    let users = [
        ("airflow", key("own-key"), "Active", ""),
        ("no-secret", key("absent"), "SecretNotFound", "Secret absent does not exist"),
        ("same-key", key("taken-key"), "AccessKeyInUse", "belongs to user writer"),
        ("writer", json!({}), "NameInUse", "rename one"),
        ("no-policy", json!({"policies": ["read-only"]}), "InvalidPermissions", "read-only"),
        ("no-group", json!({"groups": ["analysts"]}), "InvalidPermissions", "analysts"),
        ("disabled", json!({"disabled": true}), "Disabled", "spec.disabled"),
    ];
    users.iter().for_each(|(name, spec, ..)| api.put("StoreUser", name, spec.clone()));
    fra.start().await;
    for (name, _, reason, message) in users {
        let ready = until_reason(fra, &api, ("StoreUser", name), "Ready", reason).await;
        assert_eq!(ready["status"], if reason == "Active" { "True" } else { "False" });
        assert!(ready["message"].as_str().unwrap().contains(message), "{ready}");
    }
    let has_event = async || api.writes("/events").iter().any(|event| event["reason"] == "UserNotReady");
    until("a user that does not work gets an event", fra, has_event).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_status_of_a_peer_shows_that_a_site_without_drives_and_journal_is_not_new() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let [port] = free_ports();
    patch(fra, "rules/site.yaml", json!({"spec": {"store": {"apiEndpoint": format!("https://127.0.0.1:{port}")}}}));
    let (api, _) = watch_api_server(fra, json!({})).await;
    api.put("ReplicationRule", BUCKET, specs::rule(BUCKET, "ams"));
    tokio::join!(fra.start(), ams.start());
    until_reason(fra, &api, ("Peer", "ams"), "Connected", "Connected").await;
    tokio::join!(fra.stop(), ams.kill());

    let any = "127.0.0.1:0";
    let private_api =
        json!({"listen": format!("127.0.0.1:{port}"), "tls_dir": "store", "clients": [spiffe_id(TRUST_DOMAIN, "fra")]});
    let store = json!({"origin": "fra", "store": {"drives": ["new"], "s3_listen": any}, "api": private_api, "admin_listen": any});
    let kubernetes = read(fra, "site.yaml")["kubernetes"].take();
    let replicator = json!({"kubernetes": kubernetes, "journal": "new.db", "peer_listen": any, "admin_listen": any});
    fra.write("store.yaml", &store.to_string());
    fra.write("replicator.yaml", &replicator.to_string());
    let _store = spawn(&fra.dir, &["serve", "--only", "store", "--config", "store.yaml", "--wait-for-replicator"]);
    let _replicator = spawn(&fra.dir, &["serve", "--only", "replicator", "--config", "replicator.yaml"]);
    until_reason(fra, &api, ("Site", "fra"), "Healthy", "DataLost").await;
}

/// Starts two sites that allow drills. Site `fra` watches the returned API server.
async fn start_for_drills() -> (Fleet, Mock) {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    for (site, file) in [(fra, "rules/peer-ams.yaml"), (ams, "rules/peer-fra.yaml")] {
        patch(site, file, json!({"spec": {"replicator": {"drills": "Enabled"}}}));
    }
    let (api, _) = watch_api_server(fra, json!({})).await;
    api.put("ReplicationRule", BUCKET, specs::rule(BUCKET, "ams"));
    ams.start().await;
    fra.start().await;
    for (site, other) in [(fra, "ams"), (ams, "fra")] {
        until("the sites connect", site, async || peer(site, other).await.is_some_and(|peer| peer.is_up)).await;
    }
    (fleet, api)
}

fn drill(change: Json) -> Json {
    let base = json!({"peerRef": {"name": "ams"}, "ruleRefs": [{"name": BUCKET}], "deadline": "5m",
        "objectives": {"rpo": "1m", "rto": "1m"}});
    merged(base, change)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a long drill"]
async fn a_drill_writes_its_workload_until_it_is_aborted_and_is_deleted_after_its_ttl() {
    let (fleet, api) = start_for_drills().await;
    let (fra, client) = (&fleet.sites[0], fleet.sites[0].s3().client);
    let spec = drill(json!({"type": "Partition", "partition": {"duration": "4m", "direction": "Both"},
        "workload": {"writesPerSecond": 4, "objectSize": "2Ki", "deletePercent": 50}}));
    api.put("FailoverDrill", "friday", spec.clone());
    let writes = async || {
        let buckets = client.list_buckets().send().await.ok()?.buckets?;
        let canary =
            buckets.into_iter().filter_map(|bucket| bucket.name).find(|name| isthmus_drill::is_canary(name))?;
        client.list_object_versions().bucket(canary).prefix("writes/").send().await.ok()
    };
    let has_written =
        async || writes().await.is_some_and(|w| w.versions().len() >= 4 && !w.delete_markers().is_empty());
    until("the drill writes and deletes", fra, has_written).await;
    let written = writes().await.expect("the drill is running");
    assert!(written.versions().iter().all(|version| version.size == Some(2048)), "{written:?}");
    let objects = written.versions().iter().map(|version| version.last_modified);
    let times = objects.chain(written.delete_markers().iter().map(|marker| marker.last_modified));
    let mut seconds: Vec<f64> = times.map(|time| time.expect("a modification time").as_secs_f64()).collect();
    seconds.sort_by(f64::total_cmp);
    let mean_gap = (seconds[seconds.len() - 1] - seconds[0]) / (seconds.len() - 1) as f64;
    assert!(mean_gap > 0.15, "without a workload, a drill writes every 0.1 s: {seconds:?}");

    api.put("FailoverDrill", "friday", merged(spec, json!({"abort": true, "ttlAfterFinished": "1s"})));
    until("the drill is deleted", fra, async || api.get("FailoverDrill", "friday").is_null()).await;
    let last = api.writes("friday/status").pop().expect("its status was written");
    assert_eq!(last["status"]["phase"], "Aborted", "{last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_switchover_fails_if_the_backlog_outlasts_its_drain_timeout() {
    let (fleet, api) = start_for_drills().await;
    // With this delay, some writes are always in flight when the drill begins to drain.
    fleet.proxies.iter().for_each(|proxy| proxy.set(Fault::Delay(Duration::from_millis(150))));
    let spec = drill(json!({"type": "PlannedSwitchover", "plannedSwitchover": {"drainTimeout": "1ms"}}));
    api.put("FailoverDrill", "hasty", spec);
    let status = until_phase(&fleet.sites[0], &api, "FailoverDrill", "hasty", "Failed").await;
    assert!(status.to_string().contains("the backlog did not drain within 1ms"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_live_drill_is_refused_unless_confirm_repeats_its_name() {
    let (fleet, api) = start_for_drills().await;
    let spec = drill(json!({"type": "Partition", "partition": {"duration": "4m", "direction": "Both"},
        "scope": "Live", "confirm": "friday"}));
    for name in ["monday", "friday"] {
        api.put("FailoverDrill", name, spec.clone());
    }
    let refused = until_phase(&fleet.sites[0], &api, "FailoverDrill", "monday", "Failed").await;
    assert!(refused.to_string().contains("NotConfirmed"), "{refused}");
    let has_begun = async || api.get("FailoverDrill", "friday")["status"]["startTime"].is_string();
    until("the confirmed drill begins", &fleet.sites[0], has_begun).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Helm"]
async fn the_recovery_window_of_the_chart_reaches_the_buckets() {
    let objects = chart::render("isthmus", &["recoveryWindow: 30d"]);
    let file = chart::find(&objects, "ConfigMap", "isthmus-replicator-config")["data"]["site.yaml"].as_str().unwrap();
    // The chart's own Site names endpoints inside a cluster.
    let window = file.split_once("---").expect(file).1.replace("name: local", "name: fra");
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let fra = &fleet.sites[0];
    fra.write("applied.yaml", &format!("{}\n---{window}", resource("Site", "fra", json!({}))));
    let _server = watch_api_server(fra, json!({"site_file": "applied.yaml"})).await;
    fra.start().await;
    fra.until_prints(&format!("bucket restore {BUCKET}"), &["can be restored to any time since"]).await;
}
