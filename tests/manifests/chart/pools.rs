//! Tests the objects that the chart renders for pools, and the upgrades that it refuses.
use super::{find, list, parse, render, root, template_of, texts};
use serde_json::{Value as Json, json};
use std::fs;
use std::process::Command;
use storage_cluster::PoolLayout;
use storage_object::pools::split_into_sets;
use tempfile::TempDir;

const ONE_POD: &str = "{crds: {install: false}, drives: {size: 1Ti}, store: {config: {parity: 1}}}";
const NODES: &str = "{crds: {install: false}, drives: {size: 1Ti}, nodes: 4, store: {config: {parity: 4}}}";
const ADDED: &str = "pools: {2: {drives: {count: 20, size: 2Ti}}, 10: {drives: {count: 2, size: 1Ti}, parity: 1}}";
const ADDED_NODES: &str = "pools: {2: {nodes: 8, drives: {size: 2Ti}}, 10: {drives: {count: 1, size: 1Ti}, parity: 1}}";
const RETIRED: &str = "pools: {1: {retired: true}}";
/// Stands in for the API server, with a file named `KIND-NAME` in the chart for each object.
pub(super) const LOOKUP: &str = r#"{{ define "isthmus.installed" }}
    {{- (first .).Files.Get (printf "%s-%s" (index . 2) (last .)) | default "{}" }}{{ end }}"#;

fn of_kind<'a>(objects: &'a [Json], kind: &'a str) -> impl Iterator<Item = &'a Json> {
    objects.iter().filter(move |object| object["kind"] == kind && object["metadata"]["name"] != "isthmus-replicator")
}

fn text(value: &Json) -> &str {
    value.as_str().expect("a string")
}

/// Evaluates a selector whose only operator is DoesNotExist.
fn selects(selector: &Json, set: &Json) -> bool {
    let labels = &set["spec"]["template"]["metadata"]["labels"];
    selector["matchLabels"].as_object().expect("labels").iter().all(|(key, value)| labels[key] == *value)
        && list(&selector["matchExpressions"]).all(|rule| labels[text(&rule["key"])].is_null())
}

/// Copies the chart, and writes one template into the copy.
pub(super) fn chart_with(name: &str, template: &str) -> TempDir {
    let dir = tempfile::tempdir().expect("create a directory");
    let copied = Command::new("cp").arg("-RL").arg(root().join("manifests/chart/.")).arg(dir.path()).status();
    assert!(copied.expect("run cp").success());
    fs::write(dir.path().join("templates").join(name), template).expect("write the template");
    dir
}

/// Checks that the binary accepts a StatefulSet's configuration, and that its drives and members exist.
fn check_configuration(objects: &[Json], set: &Json) {
    let pod = &set["spec"]["template"]["spec"];
    let key = pod["volumes"][0]["configMap"]["items"][0]["key"].as_str().unwrap_or("store.yaml");
    let mut config = parse(text(&find(objects, "ConfigMap", "isthmus-store-config")["data"][key]), key).remove(0);
    if let Some(cluster) = config.get_mut("cluster") {
        cluster["node"] = json!(format!("{}-0", text(&set["metadata"]["name"])));
    }
    let file = tempfile::NamedTempFile::new().expect("create a file");
    fs::write(&file, config.to_string()).expect("write the configuration");
    let check = ["check", "--role", "store", "--without-files", "--config"];
    let output = crate::harness::command().args(check).arg(file.path()).output().expect("run isthmus");
    assert!(output.status.success(), "{config}: {output:?}");

    let pools = |section: &str| list(&config[section]["pools"]).chain([&config[section]]);
    for drive in pools("store").flat_map(|pool| texts(&pool["drives"])) {
        let mut mounts = list(&pod["containers"][0]["volumeMounts"]);
        let name = &mounts.find(|mount| mount["mountPath"] == drive.trim_end_matches("/drive")).expect(drive)["name"];
        if let Some(volume) = list(&pod["volumes"]).find(|volume| volume["name"] == *name) {
            let claim = find(objects, "PersistentVolumeClaim", text(&volume["persistentVolumeClaim"]["claimName"]));
            assert_eq!(claim["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
        } else {
            assert!(list(&set["spec"]["volumeClaimTemplates"]).any(|claim| claim["metadata"]["name"] == *name));
        }
    }
    for member in pools("cluster").flat_map(|pool| list(&pool["members"])) {
        let service = find(objects, "Service", text(&member["address"]).trim_end_matches(":9002"));
        assert_eq!(service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"], member["name"]);
    }
}

#[test]
#[ignore = "needs Helm"]
fn pools_come_and_go_without_changing_an_immutable_field() {
    for steps in [[ONE_POD, ADDED, RETIRED], [NODES, ADDED_NODES, RETIRED]] {
        let mut before = Vec::new();
        for step in 0..steps.len() {
            let objects = render("storage", &steps[..=step]);
            for set in of_kind(&objects, "StatefulSet") {
                check_configuration(&objects, set);
                let name = &set["metadata"]["name"];
                for old in of_kind(&before, "StatefulSet").filter(|old| old["metadata"]["name"] == *name) {
                    for field in ["selector", "serviceName", "replicas", "volumeClaimTemplates"] {
                        assert_eq!(old["spec"][field], set["spec"][field], "{name}");
                    }
                    // The old pods still run when those of a new pool are scheduled.
                    let affinity = "/spec/template/spec/affinity";
                    assert_eq!(old.pointer(affinity), set.pointer(affinity), "{name}");
                }
                assert!(selects(&set["spec"]["selector"], set));
                assert!(selects(&find(&objects, "NetworkPolicy", "isthmus-store")["spec"]["podSelector"], set));
                let budget = &find(&objects, "PodDisruptionBudget", text(name))["spec"]["selector"];
                assert!(of_kind(&objects, "StatefulSet").filter(|other| selects(budget, other)).eq([set]), "{name}");
                let rules = &set["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"];
                let avoided = &rules["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"];
                if steps[0] == NODES {
                    assert!(of_kind(&objects, "StatefulSet").filter(|other| selects(avoided, other)).eq([set]));
                } else if steps[step] == RETIRED {
                    assert!(selects(avoided, find(&before, "StatefulSet", "isthmus-store")));
                }
            }
            before = objects;
        }
        assert!(of_kind(&before, "StatefulSet").all(|set| set["metadata"]["name"] != "isthmus-store"));
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_chart_allows_the_same_layouts_as_the_store() {
    let counts = |nodes: usize| [1, 2, 3, 4, 6, 17, 24, 34, 256].map(|count| (nodes, count));
    let layouts = [1, 3, 4, 5, 6, 8, 9, 16, 17, 20, 34, 64].map(counts).concat();
    let entry = |(nodes, count): &(usize, usize)| {
        format!(r#"{{{{ include "isthmus.parities" (dict "nodes" {nodes} "drives" (dict "count" {count})) }}}},"#)
    };
    let entries: String = layouts.iter().map(entry).collect();
    let chart = chart_with("probe.yaml", &format!("kind: Probe\nmetadata: {{name: all}}\nfound: [{entries}]"));
    let objects = parse(&template_of(chart.path(), "storage", &[ONE_POD]).expect("valid values"), "the chart");
    for (index, (nodes, count)) in layouts.into_iter().enumerate() {
        let expected = if nodes == 1 {
            let most = split_into_sets(1, count).map(|set| set.drives_per_node / 2);
            most.map(|most| json!({"least": 0, "default": most.min(4), "most": most}))
        } else {
            let valid = || (0..=16).filter(|parity| PoolLayout::new(nodes, count, Some(*parity)).is_ok());
            let layout = PoolLayout::new(nodes, count, None).ok();
            layout.map(|pool| json!({"least": valid().min(), "default": pool.set.parity, "most": valid().max()}))
        };
        assert_eq!(find(&objects, "Probe", "all")["found"][index], expected.unwrap_or(json!({})), "{nodes} x {count}");
    }
}

#[test]
#[ignore = "release: many renderings, and needs Helm"]
fn an_upgrade_that_the_installed_store_cannot_follow_is_refused() {
    for (base, added) in [(ONE_POD, ADDED), (NODES, ADDED_NODES)] {
        let chart = chart_with("_installed.tpl", LOOKUP);
        let upgrade = |values: &[&str]| template_of(chart.path(), "storage", &[&[base], values].concat());
        let apply = |values: &[&str]| {
            for object in parse(&upgrade(values).unwrap_or_else(|error| panic!("{values:?}: {error}")), "the chart") {
                let name = format!("{}-{}", text(&object["kind"]), text(&object["metadata"]["name"]));
                fs::write(chart.path().join(name), object.to_string()).expect("write the object");
            }
        };
        let refuses = |values: &[&str], expected: &str| {
            let error = upgrade(values).err().unwrap_or_default();
            assert!(error.contains(expected), "{base} {values:?}: {error}");
        };
        apply(&[]);
        refuses(&[added, RETIRED], "every installed pool");
        apply(&[added, "drives: {size: 1024Gi}"]);
        refuses(&[], "pools.10 is missing");
        refuses(&[added, "index: {size: 9Gi}"], "--cascade=orphan");
        for (change, name) in [
            ("site: ams", "site"),
            ("nodes: 8", "nodes"),
            ("drives: {size: 1T}", "drives.size"),
            ("drives: {storageClass: fast}", "drives.storageClass"),
            ("replicator: {journal: {size: 2Gi}}", "replicator.journal.size"),
            ("pools: {2: {drives: {count: 8}}}", "pools.2.drives.count"),
            ("pools: {2: {parity: 3}}", "pools.2.parity"),
        ] {
            refuses(&[added, change], &format!("{name} cannot change"));
        }
        apply(&[added, RETIRED]);
        apply(&[added, RETIRED, "pools: {10: {retired: true}}"]);
    }
}
