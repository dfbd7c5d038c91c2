//! Tests the Helm chart with `helm template`.
mod console;
mod metrics;
mod parity;
mod pools;
mod values;

use super::{list, parse, root, texts, tool};
use isthmus_rule::judge::judge;
use isthmus_support::document;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;

/// The values that every installation must set.
const REQUIRED: &str = "{site: fra, image: {repository: isthmus}}";
/// Values that enable every optional object.
const EVERYTHING: &str = "
buckets: [{name: photos}]
users: [{name: airflow, policies: [readwrite]}]
webIdentity: {subjects: [{subject: 'system:serviceaccount:ml:*', policies: [readonly]}]}
peers: {host: fra.example.org}
join: {token: isthmus1-abc}
ingress: {enabled: true, hosts: [s3.example.org]}
gateway: {enabled: true, parentRefs: [{name: public}], caConfigMap: s3-ca}
console: {enabled: true, ingress: {enabled: true, host: console.example.org}}
networkPolicy: {consoleNamespaces: [ingress-nginx]}
certManager: {enabled: true}
ha: {enabled: true, cloudNativePG: {enabled: true}}
monitoring: {enabled: true}
";

/// Renders the chart with the required values and these values files. Returns Helm's error if it refuses them.
pub(crate) fn template(namespace: &str, values: &[&str]) -> Result<String, String> {
    template_of(&root().join("manifests/chart"), namespace, values)
}

fn template_of(chart: &Path, namespace: &str, values: &[&str]) -> Result<String, String> {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut helm = tool("helm");
    helm.args(["template", "isthmus", "--namespace", namespace]).arg(chart);
    for (number, text) in [REQUIRED].iter().chain(values).enumerate() {
        let file = dir.path().join(format!("{number}.yaml"));
        fs::write(&file, text).expect("write the values");
        helm.arg("--values").arg(file);
    }
    let output = helm.output().expect("run helm");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub(crate) fn render(namespace: &str, values: &[&str]) -> Vec<Json> {
    parse(&template(namespace, values).unwrap_or_else(|error| panic!("{values:?}: {error}")), "the chart")
}

pub(crate) fn find<'a>(objects: &'a [Json], kind: &str, name: &str) -> &'a Json {
    let found = objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn chart_file(name: &str) -> Json {
    parse(&fs::read_to_string(root().join("manifests/chart").join(name)).expect("read the file"), name).remove(0)
}

#[test]
fn the_chart_has_current_copies_and_no_symbolic_links() {
    let (chart, fresh) = (root().join("manifests/chart"), tempfile::tempdir().expect("create a directory"));
    let is_silent = |command: &mut std::process::Command| {
        let output = command.output().expect("run the command");
        assert!(output.status.success() && output.stdout.is_empty(), "run bin/chart-files: {output:?}");
    };
    is_silent(tool("bash").arg(root().join("bin/chart-files")).arg(fresh.path()));
    is_silent(tool("diff").arg("-rq").arg(chart.join("files")).arg(fresh.path()));
    is_silent(tool("find").arg(&chart).args(["-type", "l"]));
}

#[test]
fn the_chart_has_the_version_of_the_binary() {
    for field in ["version", "appVersion"] {
        assert_eq!(chart_file("Chart.yaml")[field], env!("CARGO_PKG_VERSION"), "{field}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_cluster_wide_objects_for_teams_refer_to_each_other_and_to_the_release() {
    let objects = render("storage", &["teams: {enabled: true}"]);
    let policy = "isthmus-team-secrets-storage";
    assert_eq!(find(&objects, "ValidatingAdmissionPolicy", policy)["spec"]["failurePolicy"], "Fail");
    assert_eq!(find(&objects, "ValidatingAdmissionPolicyBinding", policy)["spec"]["policyName"], policy);
    let binding = find(&objects, "ClusterRoleBinding", "isthmus-teams-storage");
    assert_eq!(binding["roleRef"]["name"], find(&objects, "ClusterRole", "isthmus-teams-storage")["metadata"]["name"]);
    let account = json!({"kind": "ServiceAccount", "name": "isthmus-replicator", "namespace": "storage"});
    assert_eq!(binding["subjects"], json!([account]));
    for (role, into) in [("editor", "edit"), ("viewer", "view")] {
        let labels = &find(&objects, "ClusterRole", &format!("isthmus-bucket-{role}-storage"))["metadata"]["labels"];
        assert_eq!(labels[format!("rbac.authorization.k8s.io/aggregate-to-{into}")], "true");
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_notes_and_the_network_policy_agree_on_which_namespaces_reach_s3() {
    // `helm template` leaves out the notes.
    let probe = r#"notes: {{ include "isthmus/templates/NOTES.txt" . | quote }}"#;
    let chart = pools::chart_with("probe.yaml", probe);
    for (values, is_open) in [
        ("teams: null", false),
        ("teams: {enabled: true}", true),
        // `--reuse-values` from an earlier chart leaves out the key.
        ("teams: {enabled: true, admitAllNamespaces: null}", true),
        ("teams: {enabled: true, admitAllNamespaces: false}", false),
    ] {
        let text = template_of(chart.path(), "storage", &["crds: {install: false}", values]).expect("valid values");
        assert_eq!(text.contains("- namespaceSelector: {}"), is_open, "{values}");
        assert_eq!(text.contains("Every namespace can connect to S3"), is_open, "{values}");
        assert_eq!(text.contains("To let a namespace use S3"), !is_open, "{values}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn rendering_generates_no_keys_and_the_hook_creates_those_that_pods_mount() {
    let values = [
        "{users: [{name: app, policies: [readonly]}], peers: {host: '::1'}, s3: {tls: {extraNames: [a.org]}}}",
        "console: {enabled: true}",
    ];
    let objects = render("storage", &values);
    assert!(objects == render("storage", &values), "two renderings differ");
    assert!(objects.iter().all(|object| object["kind"] != "Secret"));

    let job = &find(&objects, "Job", "isthmus-create-secrets")["spec"]["template"]["spec"]["containers"][0];
    isthmus_cli::parse([vec!["isthmus"], texts(&job["args"])].concat()).expect("the hook's command is valid");
    let rules = &find(&objects, "Role", "isthmus-create-secrets")["rules"];
    let on_secrets = || list(rules).filter(|rule| texts(&rule["resources"]) == ["secrets"]);
    assert!(on_secrets().flat_map(|rule| texts(&rule["verbs"])).eq(["create", "get"]));
    let created: Vec<&Json> = on_secrets().flat_map(|rule| list(&rule["resourceNames"])).collect();
    for volume in objects.iter().flat_map(|object| list(&object["spec"]["template"]["spec"]["volumes"])) {
        let projected = list(&volume["projected"]["sources"]).filter_map(|source| source["secret"].get("name"));
        for name in projected.chain(volume["secret"].get("secretName")) {
            assert!(created.contains(&name) || volume["secret"]["optional"] == true, "nothing creates {name}");
        }
    }

    let own = "{admin: {existingSecret: a}, s3: {tls: {existingSecret: b}}, \
               tls: {replicatorExistingSecret: c, storeExistingSecret: d}}";
    assert!(!template("storage", &[own]).expect("valid values").contains("helm.sh/hook"));
}

#[test]
#[ignore = "needs Helm"]
fn an_external_store_replaces_the_bundled_one() {
    let values = "{externalStore: {endpoint: 'https://rgw'}, certManager: {enabled: true}, crds: {install: false}}";
    let objects = render("storage", &[values]);
    for text in objects.iter().map(Json::to_string) {
        assert!(["isthmus-store", "isthmus-s3", "isthmus-users"].iter().all(|name| !text.contains(name)), "{text}");
    }
    let site = find(&objects, "ConfigMap", "isthmus-replicator-config")["data"]["site.yaml"].as_str().expect("a file");
    let site = document::parse(site).expect("YAML").remove(0);
    judge(&site, "site".into(), None, Some(1)).unwrap_or_else(|wrong| panic!("{wrong:?}"));
    assert_eq!(site.to_json()["spec"]["store"], json!({"s3": {"endpoint": "https://rgw"}}));
}

#[test]
#[ignore = "needs Helm"]
fn an_uninstall_keeps_all_state_and_deletes_nothing_with_a_finalizer() {
    let objects = render("storage", &[EVERYTHING]);
    let state = [("ConfigMap", "isthmus-peers"), ("Cluster", "isthmus-journal-db"), ("Certificate", "isthmus-ca")];
    let definitions = objects.iter().filter(|object| object["kind"] == "CustomResourceDefinition");
    for object in definitions.chain(state.map(|(kind, name)| find(&objects, kind, name))) {
        assert_eq!(object["metadata"]["annotations"]["helm.sh/resource-policy"], "keep", "{}", object["metadata"]);
    }
    for object in &objects {
        assert!(object["kind"] != "Namespace" && object["apiVersion"] != isthmus_rule::resource::API_VERSION);
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_chart_stays_in_its_namespace_and_selects_only_its_own_pods() {
    for object in render("123", &[EVERYTHING, "crds: {install: false}"]) {
        let metadata = &object["metadata"];
        assert_eq!(metadata["namespace"], "123", "{metadata}");
        assert!(!object.to_string().contains(".isthmus.svc"), "{metadata}");
        let labels = match object["kind"].as_str() {
            Some("Service") => &object["spec"]["selector"],
            Some("NetworkPolicy") => &object["spec"]["podSelector"]["matchLabels"],
            Some("PodDisruptionBudget") => &object["spec"]["selector"]["matchLabels"],
            _ => continue,
        };
        assert!(labels.to_string().contains("isthmus"), "{metadata} selects {labels}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn names_that_look_like_numbers_or_booleans_stay_text() {
    for site in ["no", "123", "1e3", "0o17", "null", "nan", "2030-01-01"] {
        // Buckets and users need three characters.
        let name = if site == "no" { "off" } else { site };
        let values = json!({
            "site": site, "drives": {"storageClass": site}, "admin": {"existingSecret": site}, "crds": {"install": false},
            "buckets": [{"name": name, "objectLock": true, "quotaBytes": "100", "quotaObjects": 10_000_000}],
            "users": [{"name": name, "policies": ["readonly"]}],
            "store": {"config": {"region": site}, "podAnnotations": {"note": "a: \"b\" #c\n{{ d }}"}},
        });
        let objects = render("storage", &[EVERYTHING, "monitoring: {enabled: false}", &values.to_string()]);
        let file = |map: &str, key: &str| find(&objects, "ConfigMap", map)["data"][key].as_str().expect("a file");

        let text = file("isthmus-store-config", "store.yaml");
        isthmus_config::store_text(Path::new("store.yaml"), text).unwrap_or_else(|wrong| panic!("{site}: {wrong:?}"));
        let config: Json = serde_json::from_str(text).expect("JSON");
        assert_eq!([&config["origin"], &config["store"]["region"]], [site; 2]);
        assert_eq!([&config["store"]["buckets"][0]["name"], &config["store"]["users"][1]["access_key"]], [name; 2]);

        let resource = document::parse(file("isthmus-replicator-config", "site.yaml")).expect("YAML").remove(0);
        judge(&resource, "site".into(), None, Some(1)).unwrap_or_else(|wrong| panic!("{site}: {wrong:?}"));
        assert_eq!(resource.to_json()["spec"]["siteID"], site);

        let store = &find(&objects, "StatefulSet", "isthmus-store")["spec"];
        assert_eq!(store["volumeClaimTemplates"][0]["spec"]["storageClassName"], site);
        assert_eq!(store["template"]["spec"]["volumes"][3]["secret"]["secretName"], site);
        assert_eq!(store["template"]["metadata"]["annotations"]["note"], values["store"]["podAnnotations"]["note"]);
    }
}

#[test]
#[ignore = "needs Helm"]
fn only_a_replicator_that_is_known_to_be_new_gets_another_pod_management_policy() {
    let chart = pools::chart_with("_installed.tpl", pools::LOOKUP);
    let rendered = |values: &str| {
        template_of(chart.path(), "storage", &["crds: {install: false}", values])
            .map(|text| find(&parse(&text, "the chart"), "StatefulSet", "isthmus-replicator").clone())
    };
    let policy = || rendered("{}").expect("valid values")["spec"]["podManagementPolicy"].clone();
    let mut set = rendered("{}").expect("valid values");
    assert!(set["spec"]["podManagementPolicy"].is_null(), "without a cluster, the site may be an old one");
    fs::write(chart.path().join("StatefulSet-"), r#"{"items": []}"#).expect("write the list");
    assert_eq!(policy(), "Parallel");
    for (installed, expected) in [("Parallel", json!("Parallel")), ("OrderedReady", Json::Null)] {
        set["spec"]["podManagementPolicy"] = json!(installed);
        fs::write(chart.path().join("StatefulSet-isthmus-replicator"), set.to_string()).expect("write the object");
        assert_eq!(policy(), expected);
    }
    assert!(rendered("replicator: {replaceUnready: true}").is_err_and(|error| error.contains("--cascade=orphan")));
}

/// Only a Deployment runs old and new pods at once, and only its pods have the label.
#[test]
#[ignore = "needs Helm"]
fn a_rollout_spreads_new_pods_without_counting_the_old_ones() {
    let objects = render("isthmus", &[EVERYTHING, "activeService: {enabled: true}"]);
    let keys = |kind, name| {
        let pod = &find(&objects, kind, name)["spec"]["template"]["spec"];
        &pod["topologySpreadConstraints"][0]["matchLabelKeys"]
    };
    assert_eq!(keys("Deployment", "isthmus-replicator"), &json!(["pod-template-hash"]));
    assert_eq!(keys("StatefulSet", "isthmus-relay"), &Json::Null);
}
