//! Tests `/rules` and `/resources` at a site whose resources are at a mock API server.
use crate::fields::kubernetes::watch_api_server;
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::socket;
use isthmus_admin::setup::{Documents, Objects};
use isthmus_report::resources::{ResourceReport, RuleOutcome, RuleRequest};
use isthmus_rule::refs::Refs;
use isthmus_rule::watch_kube::cluster::Cluster;
use serde_json::{Value as Json, json};
use test_support::api_server::Mock;

const RULE: &str = "ReplicationRule";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_a_rule_without_a_manager_is_changed_at_an_api_server() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    tokio::join!(ams.start(), fra.start());
    let (socket, name) = (fra.socket(), format!("{BUCKET}-to-ams"));
    let post = async |both, dry_run| -> RuleOutcome {
        let request =
            RuleRequest { bucket: BUCKET.into(), peer: "ams".into(), both, dry_run, ..RuleRequest::default() };
        socket::post(&socket, "/rules", &request).await.unwrap()
    };
    let path = format!("/rules?name={name}");
    let delete = async || socket::delete::<Vec<String>>(&socket, &path).await;
    let cluster = Cluster::new(api.client(), "default");
    let manager_with = async |metadata: Json| {
        let cleared = json!({"labels": null, "annotations": null, "managedFields": null, "ownerReferences": null});
        for metadata in [cleared, metadata] {
            cluster.merge(RULE, &name, &json!({"metadata": metadata})).await.unwrap();
        }
        let all: Vec<ResourceReport> = socket::get(&socket, "/resources").await.unwrap();
        all.into_iter().find(|resource| resource.name == name).unwrap().managed_by
    };

    assert!(post(false, true).await.yaml.contains(&name) && api.get(RULE, &name).is_null());
    assert!(post(false, false).await.applied);
    // The requests below must change the rule's mode.
    cluster.merge(RULE, &name, &json!({"spec": {"mode": "OneWay"}})).await.unwrap();
    let state = format!("/replicate?bucket={BUCKET}&peer=ams");
    let is_one_way =
        async || socket::get::<Json>(&socket, &state).await.unwrap()["here"]["rules"][0]["active_active"] == false;
    crate::wait::until("the rule is one-way", is_one_way).await;
    let spec = api.get(RULE, &name)["spec"].take();
    let wrote = |manager: &str, field: &str| json!({"manager": manager, "fieldsV1": {field: {}}});
    let helm = json!({"app.kubernetes.io/managed-by": "Helm"});
    for (manager, metadata) in [
        ("Helm", json!({"labels": helm})),
        ("Argo CD", json!({"labels": helm, "annotations": {"argocd.argoproj.io/tracking-id": "a"}})),
        ("Flux", json!({"labels": {"kustomize.toolkit.fluxcd.io/name": "a"}})),
        ("kubectl", json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"}})),
        ("kubectl", json!({"managedFields": [wrote("kubectl", "f:spec")]})),
        ("Terraform", json!({"managedFields": [wrote("Terraform", "f:spec")]})),
        ("Tenant a", json!({"ownerReferences": [{"apiVersion": "v1", "kind": "Tenant", "name": "a", "uid": "1"}]})),
    ] {
        assert_eq!(manager_with(metadata).await.as_deref(), Some(manager));
        let outcome = post(true, false).await;
        assert_eq!((outcome.applied, outcome.managed_by.as_deref()), (false, Some(manager)));
        assert!(outcome.yaml.contains("mode: ActiveActive"), "{outcome:?}");
        assert!(format!("{:?}", delete().await).contains(&format!("managed by {manager}")));
        assert_eq!(api.get(RULE, &name)["spec"], spec);
    }

    let writers = [wrote("unknown", "f:spec"), wrote("kubectl-edit", "f:spec"), wrote("leader", "f:status")];
    assert_eq!(manager_with(json!({"managedFields": writers})).await, None);
    assert_eq!(delete().await.unwrap(), [format!("{RULE}/{name}")]);
    api.fail(RULE, Some(500));
    assert!(socket::get::<Json>(&socket, "/resources").await.is_err(), "a failed list is not an empty one");
}

#[tokio::test]
async fn revoking_a_grant_keeps_the_changes_that_were_made_since_the_peer_was_read() {
    let (dir, api) = (tempfile::tempdir().unwrap(), Mock::default());
    let objects = Objects { cluster: Cluster::new(api.client(), "default"), refs: Refs::new(dir.path()) };
    api.put("Peer", "ams", json!({"replicator": {"inbound": [{"bucket": "photos"}, {"bucket": "added"}]}}));
    let outdated = json!({"replicator": {"inbound": [{"bucket": "removed"}], "drills": "Enabled"}});
    objects.remove_grant("ams", "photos", &outdated).await.unwrap();
    let expected = json!({"inbound": [{"bucket": "added"}], "drills": "Enabled"});
    assert_eq!(api.get("Peer", "ams")["spec"]["replicator"], expected);
    assert!(api.writes("peers/ams")[0]["metadata"]["resourceVersion"].is_string());
}
