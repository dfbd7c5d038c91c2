//! Runs the shipped Argo CD health checks in Lua 5.1, the dialect of Argo CD, on statuses that a real site writes.
use super::{list, parse, root};
use crate::fields::kubernetes::{until_reason, watch_api_server};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::integrations::events::until;
use isthmus_rule::resource::crd;
use serde_json::{Value as Json, json};
use std::process::Command;
use test_support::api_server::specs;

fn script(kind: &Json) -> String {
    let text = std::fs::read_to_string(root().join("manifests/argocd/health.yaml")).expect("read the checks");
    let key = format!("resource.customizations.health.replication.isthmus.dev_{}", kind.as_str().expect("a kind"));
    parse(&text, "the checks")[0]["data"][&key].as_str().unwrap_or_else(|| panic!("there is no {key}")).to_owned()
}

fn literal(value: &Json) -> String {
    let table = |fields: Vec<String>| format!("{{{}}}", fields.join(","));
    match value {
        Json::Null => "nil".into(),
        Json::Array(items) => table(items.iter().map(literal).collect()),
        Json::Object(map) => table(map.iter().map(|(key, value)| format!("[{key:?}]={}", literal(value))).collect()),
        scalar => scalar.to_string(),
    }
}

/// Returns the health that Argo CD gives a resource, such as `Healthy`.
pub(crate) fn health(object: &Json) -> String {
    // Argo CD does not load the string library.
    let program = format!(
        "local function check() {} end getmetatable('').__index = nil \
         local health = setfenv(check, {{ipairs = ipairs, obj = {}}})() assert(#health.message > 0) io.write(health.status)",
        script(&object["kind"]),
        literal(object)
    );
    let output = Command::new("lua5.1").arg("-e").arg(program).output().expect("run lua5.1");
    assert!(output.status.success(), "{object}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
#[ignore = "needs Lua"]
fn a_resource_of_any_kind_is_in_progress_until_it_is_observed() {
    for (file, definition) in crd::crds() {
        let spec = &definition["spec"];
        let status = &spec["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
        assert_eq!(status["default"], json!({"observedGeneration": -1}), "{file}");
        assert!(status["required"].is_null(), "{file}: the API server would refuse the default");
        for status in [&status["default"], &Json::Null] {
            let object = json!({"kind": spec["names"]["kind"], "metadata": {"generation": 1}, "status": status});
            assert_eq!(health(&object), "Progressing", "{file}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Lua"]
async fn argo_cd_and_kstatus_tell_progress_from_failure() {
    const RULE: &str = "ReplicationRule";
    const JOB: &str = "ReplicationJob";
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({"secrets": "watched"})).await;
    let with = |mut spec: Json, key: &str, value: Json| {
        spec[key] = value;
        spec
    };
    let job = |rule: &str| json!({"ruleRef": {"name": rule}, "type": "Verify"});
    let drill = json!({"peerRef": {"name": "ams"}, "ruleRefs": [{"name": BUCKET}], "deadline": "5m", "abort": true,
        "objectives": {"rpo": "1m", "rto": "1m"}, "type": "Partition", "partition": {"duration": "1m", "direction": "Both"}});
    let invalid = with(specs::rule("other", "ams"), "recoveryPointObjective", json!("25h"));
    let without_secret = json!({"keys": [{"secretRef": {"name": "absent"}}]});
    let cases = [
        (RULE, BUCKET, specs::rule(BUCKET, "ams"), "Ready", "Replicating", "Healthy"),
        (RULE, "early", specs::rule("other", "absent"), "Reconciling", "PeerNotFound", "Progressing"),
        (RULE, "invalid", invalid, "Stalled", "InvalidSpec", "Degraded"),
        ("StoreUser", "early", without_secret, "Reconciling", "SecretNotFound", "Progressing"),
        ("StoreUser", "writer", json!({}), "Stalled", "NameInUse", "Degraded"),
        ("StoreUser", "disabled", json!({"disabled": true}), "Ready", "Disabled", "Suspended"),
        (JOB, "done", job(BUCKET), "Complete", "Consistent", "Healthy"),
        (JOB, "early", job("absent"), "Reconciling", "Pending", "Progressing"),
        (JOB, "paused", with(job(BUCKET), "suspend", json!(true)), "Reconciling", "Suspended", "Suspended"),
        ("FailoverDrill", "aborted", drill, "Stalled", "Aborted", "Degraded"),
    ];
    cases.iter().for_each(|(kind, name, spec, ..)| api.put(kind, name, spec.clone()));
    ams.start().await;
    fra.start().await;
    let check = async |kind: &str, name: &str, condition: &str, reason: &str, expected: &str| {
        until_reason(fra, &api, (kind, name), condition, reason).await;
        until(&format!("{kind} {name} is {expected}"), fra, async || health(&api.get(kind, name)) == expected).await;
        let mut object = api.get(kind, name);
        let holds = |it: &str| list(&object["status"]["conditions"]).any(|c| c["type"] == it && c["status"] == "True");
        assert!(!(holds("Reconciling") && holds("Stalled")), "{object}");
        object["metadata"]["generation"] = json!(100);
        assert_eq!(health(&object), "Progressing", "{object}");
    };
    for (kind, name, _, condition, reason, expected) in cases {
        check(kind, name, condition, reason, expected).await;
    }
    check("Peer", "ams", "Ready", "Ready", "Healthy").await;

    api.put(JOB, "done", with(job(BUCKET), "ttlAfterFinished", json!("24h")));
    check(JOB, "done", "Complete", "Consistent", "Healthy").await;
    ams.kill().await;
    check("Peer", "ams", "Ready", "DialFailed", "Degraded").await;
    check("Site", "fra", "Ready", "Ready", "Healthy").await;
}
