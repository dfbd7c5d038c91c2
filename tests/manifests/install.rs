//! Tests that `isthmus install` produces the same output as kustomize, is idempotent and rejects invalid input.
use super::{files, parse, root, texts, tool};
use isthmus_config::install::layout::StoreLayout;
use isthmus_config::install::{ClusterSite, Component, manifests};
use isthmus_rule::judge::judge;
use isthmus_support::document::Node;
use serde_json::Value as Json;
use std::fs;
use std::path::Path;
use std::process::Output;

/// Sites that have little and much.
pub(super) fn choices() -> Vec<ClusterSite> {
    let plain = ClusterSite {
        site: "fra".into(),
        trust_domain: "fra.isthmus.internal".into(),
        address: None,
        image: concat!("isthmus:", env!("CARGO_PKG_VERSION")).into(),
        buckets: Vec::new(),
        components: Vec::new(),
        drive_size: "20Gi".into(),
        storage_class: None,
    };
    use Component::{CertManager, Ha, Monitoring, OpenShift, Postgres};
    let layout = |nodes, drives| Component::Layout(StoreLayout::new(nodes, drives).expect("a valid layout"));
    let large = StoreLayout::new(8, 4).expect("a valid layout").with_parity(Some(2));
    vec![
        ClusterSite {
            address: Some(("fra.example.org".into(), 443)),
            image: "registry.example.org:5000/store/isthmus@sha256:0123".into(),
            buckets: vec!["photos".into(), "logs".into()],
            components: vec![Ha, Postgres, CertManager, Monitoring],
            storage_class: Some("fast".into()),
            ..plain.clone()
        },
        ClusterSite {
            address: Some(("10.0.0.4".into(), 30443)),
            image: "localhost:5000/isthmus".into(),
            drive_size: "2Ti".into(),
            storage_class: Some("fast".into()),
            ..plain.clone()
        },
        ClusterSite { components: vec![Ha, OpenShift], address: Some(("fd00::4".into(), 8443)), ..plain.clone() },
        ClusterSite { components: vec![OpenShift], ..plain.clone() },
        ClusterSite { components: vec![Ha, CertManager, OpenShift, layout(4, 4)], ..plain.clone() },
        ClusterSite { components: vec![layout(5, 1)], ..plain.clone() },
        ClusterSite { components: vec![layout(3, 2)], ..plain.clone() },
        ClusterSite { components: vec![layout(1, 18)], drive_size: "2Ti".into(), ..plain.clone() },
        ClusterSite { components: vec![Component::Layout(large)], ..plain.clone() },
        plain,
    ]
}

#[test]
fn every_manifest_travels_with_the_program() {
    let carried = manifests::files();
    for folder in ["base", "components"] {
        for path in files(&format!("manifests/{folder}")) {
            let name = path.strip_prefix(root().join("manifests")).expect("below it").display().to_string();
            assert!(carried.contains_key(&name), "add {name} to src/config/src/install/manifests.rs");
        }
    }
}

#[test]
fn the_site_and_its_store_are_valid() {
    for site in choices() {
        let document = parse(&site.site(), "the Site").remove(0);
        judge(&Node::from_json(&document), "site".into(), None, Some(1)).unwrap_or_else(|wrong| panic!("{wrong:?}"));
        let settings = isthmus_config::store_text(Path::new("store.yaml"), &site.store());
        assert_eq!(settings.expect("it holds").store.buckets.len(), site.buckets.len());
    }
}

/// Objects by kind and name.
fn sorted(mut all: Vec<Json>) -> Vec<Json> {
    all.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
    all
}

#[test]
#[ignore = "needs kubectl"]
fn it_prints_what_kustomize_makes_of_the_same_files() {
    for site in choices() {
        let ours = sorted(site.rendered(&[]).expect("it is rendered"));
        let dir = tempfile::tempdir().expect("make a directory");
        for (path, text) in site.files(&[]) {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("make a folder");
            fs::write(path, text).expect("write a manifest");
        }
        let built = tool("kubectl").arg("kustomize").arg(dir.path().join(site.folder())).output().expect("run kubectl");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        let theirs = sorted(parse(&String::from_utf8_lossy(&built.stdout), "kustomize"));
        for (ours, theirs) in ours.iter().zip(&theirs) {
            assert_eq!(ours, theirs);
        }
        assert_eq!(ours.len(), theirs.len());
    }
}

fn install(dir: &Path, line: &str) -> Output {
    let mut isthmus = crate::harness::command();
    isthmus.current_dir(dir).arg("install").args(line.split(' ')).output().expect("run isthmus")
}

#[test]
fn one_line_prints_a_whole_cluster_and_the_same_one_the_next_day() {
    let dir = tempfile::tempdir().expect("make a directory");
    let line = "--site fra --bucket photos --with monitoring --image registry.example.org/isthmus:1";
    let first = install(dir.path(), line);
    let said = String::from_utf8_lossy(&first.stderr);
    assert!(first.status.success() && said.contains("isthmus-fra"), "{said}");
    assert!(install(dir.path(), line).stdout == first.stdout, "keys stay");

    let all = parse(&String::from_utf8_lossy(&first.stdout), "the output");
    let place = |kind: &str| all.iter().position(|object| object["kind"] == kind).expect(kind);
    assert!(place("CustomResourceDefinition") < place("Namespace") && place("Namespace") < place("ServiceAccount"));
    assert!(
        all.iter().all(|object| object["apiVersion"] != "replication.isthmus.dev/v1alpha1"),
        "no kind is known yet"
    );
    // Every Secret that a pod needs is there, and has the files that the pod reads.
    for pod in all.iter().filter_map(|object| object["spec"].get("template")) {
        for volume in pod["spec"]["volumes"].as_array().expect("volumes") {
            let Some(name) = volume["secret"]["secretName"].as_str() else { continue };
            let secret = all.iter().find(|object| object["kind"] == "Secret" && object["metadata"]["name"] == name);
            assert!(secret.is_some() || volume["secret"]["optional"] == true, "nobody makes Secret {name}");
        }
        assert_eq!(pod["spec"]["containers"][0]["image"], "registry.example.org/isthmus:1");
    }
    let users = all.iter().find(|object| object["metadata"]["name"] == "isthmus-users").expect("a user");
    assert_eq!(users["data"].as_object().expect("keys").keys().collect::<Vec<_>>(), ["admin"]);
    let role = all.iter().find(|object| object["kind"] == "Role" && object["metadata"]["name"] == "isthmus-replicator");
    let makes_site = |rule: &Json| texts(&rule["resources"]) == ["sites"] && texts(&rule["verbs"]).contains(&"create");
    assert!(super::list(&role.expect("a Role")["rules"]).any(makes_site), "the replicator makes its Site");
}

#[test]
fn the_members_of_a_store_are_its_pods_and_its_drives_are_their_volumes() {
    let dir = tempfile::tempdir().expect("make a directory");
    let output = install(dir.path(), "--site fra --nodes 6 --drives 2 --with ha");
    let all = parse(&String::from_utf8_lossy(&output.stdout), "the output");
    let store = &all.iter().find(|object| object["kind"] == "StatefulSet").expect("a store")["spec"];
    let text = all.iter().find_map(|object| object["data"]["store.yaml"].as_str()).expect("a configuration");
    let settings = isthmus_config::store_text(Path::new("store.yaml"), text).expect("a valid configuration");

    let name = store["serviceName"].as_str().expect("a name");
    let service = &all.iter().find(|object| object["metadata"]["name"] == name).expect("a Service")["spec"];
    assert!(service["clusterIP"] == "None" && service["publishNotReadyAddresses"] == true, "{service}");
    let members = settings.cluster.expect("a cluster section").members;
    assert_eq!((members.len(), store["replicas"].as_u64()), (6, Some(6)));
    for (ordinal, member) in members.iter().enumerate() {
        assert_eq!(member.name, format!("isthmus-store-{ordinal}"));
        assert_eq!(member.address, format!("{}:9002", member.name));
        let own = &all.iter().find(|object| object["metadata"]["name"] == member.name).expect("a Service")["spec"];
        assert_eq!(own["selector"]["statefulset.kubernetes.io/pod-name"], member.name);
        assert!(own["clusterIP"].is_null() && own["publishNotReadyAddresses"] == true, "{own}");
    }

    let is_claim = |name: &Json| super::list(&store["volumeClaimTemplates"]).any(|c| c["metadata"]["name"] == *name);
    let drives: Vec<_> = super::list(&store["template"]["spec"]["containers"][0]["volumeMounts"])
        .filter(|mount| is_claim(&mount["name"]))
        .map(|mount| Path::new(mount["mountPath"].as_str().expect("a path")).join("drive"))
        .collect();
    assert_eq!((drives.len(), &drives), (2, &settings.store.drives));
}

#[test]
fn the_summary_names_the_operators_to_install_and_the_workload_to_delete() {
    let dir = tempfile::tempdir().expect("make a directory");
    let summary = install(dir.path(), "--site fra --with ha,postgres,monitoring,openshift").stderr;
    let summary = String::from_utf8_lossy(&summary);
    for expected in ["CloudNativePG operator", "Prometheus Operator", "delete statefulset isthmus-replicator"] {
        assert!(summary.contains(expected), "{summary}");
    }
}

#[test]
fn the_lists_that_overlays_patch_by_index_keep_their_order() {
    let objects = choices()[0].rendered(&[]).expect("render the manifests");
    let names = |kind: &str, path: &str| {
        let pod = &objects.iter().find(|object| object["kind"] == kind).expect(kind)["spec"]["template"]["spec"];
        super::list(pod.pointer(path).expect(path))
            .filter_map(|item| item["name"].as_str())
            .collect::<Vec<_>>()
            .join(" ")
    };
    for (kind, path, released) in [
        ("Deployment", "/volumes", "config tls peer-ca run scratch peers join journal"),
        ("Deployment", "/containers/0/volumeMounts", "config tls peer-ca run scratch journal peers join"),
        ("StatefulSet", "/volumes", "config tls s3-tls users scratch"),
        (
            "StatefulSet",
            "/containers/0/volumeMounts",
            "config tls s3-tls users scratch drive-0 drive-1 drive-2 drive-3",
        ),
    ] {
        assert!(names(kind, path).starts_with(released), "{kind} {path}: {}", names(kind, path));
    }
}

#[test]
#[ignore = "needs kubectl"]
fn what_is_written_for_git_is_whole_and_has_no_secret() {
    let dir = tempfile::tempdir().expect("make a directory");
    let line = "--site fra --bucket photos --with monitoring";
    let piped = parse(&String::from_utf8_lossy(&install(dir.path(), line).stdout), "the output");
    let printed = install(dir.path(), &format!("{line} --write git"));
    let printed = parse(&String::from_utf8_lossy(&printed.stdout), "the output");
    assert!(printed.len() > 3 && printed.iter().all(|o| o["kind"] == "Secret" || o["kind"] == "Namespace"));

    let own = dir.path().join("git/overlays/fra/config/store.yaml");
    fs::write(&own, fs::read_to_string(&own).expect("read it").replace("photos", "pictures")).expect("edit it");
    let again = install(dir.path(), &format!("{line} --write git"));
    assert!(String::from_utf8_lossy(&again.stderr).contains("was not changed"));
    assert!(fs::read_to_string(&own).expect("read it").contains("pictures"), "what a person wrote stays");

    let built = tool("kubectl").arg("kustomize").arg(dir.path().join("git/overlays/fra")).output();
    let built = built.expect("run kubectl");
    let built = parse(&String::from_utf8_lossy(&built.stdout), "kustomize");
    let names = |all: &[Json]| -> Vec<String> {
        let objects = all.iter().filter(|o| o["kind"] != "Secret" && o["kind"] != "ConfigMap");
        let mut names: Vec<_> = objects.map(|o| format!("{}/{}", o["kind"], o["metadata"]["name"])).collect();
        names.sort();
        names
    };
    assert_eq!(names(&built), names(&piped));
}

#[test]
fn what_cannot_be_is_refused_with_what_to_write_and_leaves_no_file() {
    let dir = tempfile::tempdir().expect("make a directory");
    for (line, answer) in [
        ("--site Fra", "lower-case letters"),
        ("--site fra --address http//fra", "10.0.0.4:30443"),
        ("--site fra --drive-size 200GB", "200Gi"),
        ("--site fra --bucket Photos", "--bucket"),
        ("--site fra --with postgres", "--with ha,postgres"),
        ("--site fra --nodes 0", "at least 3"),
        ("--site fra --nodes 2", "at least 3"),
        ("--site fra --nodes 17", "--nodes 17 with --drives 4"),
        ("--site fra --nodes 4 --parity 3", "--parity"),
        ("--site fra --parity 3", "--parity"),
        ("--site fra --nodes 4 --drives 0", "--drives 0"),
        ("--site fra --drives 17", "--drives 17"),
        ("--site fra --with helm", "cert-manager"),
    ] {
        let output = install(dir.path(), line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), output.stdout.len()), (Some(64), 0), "{line}: {said}");
        assert!(said.contains(answer), "{line}: {said}");
        assert_eq!(fs::read_dir(dir.path()).expect("list it").count(), 0, "{line} left something");
    }
    // Certificates of others, whose CA signs no more.
    assert!(install(dir.path(), "--site fra").status.success());
    let output = install(dir.path(), "--site ams --keys isthmus-fra");
    assert!(String::from_utf8_lossy(&output.stderr).contains("--keys isthmus-fra-ams"), "{output:?}");
}

#[test]
#[ignore = "needs kubectl"]
fn further_components_are_printed_as_kustomize_renders_them() {
    let dir = tempfile::tempdir().expect("make a directory");
    let objects = |output: Output| {
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut all = parse(&String::from_utf8_lossy(&output.stdout), "the output");
        all.retain(|object| object["kind"] != "Secret" && object["kind"] != "CustomResourceDefinition");
        // Kustomize does not know that these kinds have no namespace. The API server ignores the field.
        for policy in all.iter_mut().filter(|object| object["apiVersion"] == "admissionregistration.k8s.io/v1") {
            policy["metadata"]["namespace"] = Json::Null;
        }
        sorted(all)
    };
    let line = "--site fra --teams --replace-unready";
    let ours = objects(install(dir.path(), line));
    assert!(ours.iter().any(|object| object["kind"] == "ClusterRoleBinding"));
    assert_eq!(ours.iter().filter(|object| object["spec"]["podManagementPolicy"] == "Parallel").count(), 2);
    objects(install(dir.path(), &format!("{line} --write git")));
    let theirs = objects(
        tool("kubectl").arg("kustomize").arg(dir.path().join("git/overlays/fra")).output().expect("run kubectl"),
    );
    ours.iter().zip(&theirs).for_each(|(ours, theirs)| assert_eq!(ours, theirs));
    assert_eq!(ours.len(), theirs.len());
}

#[test]
fn only_teams_open_the_s3_port_to_all_namespaces_and_the_summary_says_so() {
    let dir = tempfile::tempdir().expect("make a directory");
    let open = serde_json::json!({
        "podSelector": {"matchLabels": {"app.kubernetes.io/component": "store"}},
        "policyTypes": ["Ingress"],
        "ingress": [{"from": [{"namespaceSelector": {}}], "ports": [{"port": 9000}]}],
    });
    for (line, is_open) in [("--site fra", false), ("--site fra --teams", true)] {
        let output = install(dir.path(), line);
        let objects = parse(&String::from_utf8_lossy(&output.stdout), "the output");
        assert_eq!(objects.iter().any(|it| it["kind"] == "NetworkPolicy" && it["spec"] == open), is_open, "{line}");
        let summary = String::from_utf8_lossy(&output.stderr);
        assert_eq!(summary.contains("for all namespaces"), is_open, "{summary}");
        assert_eq!(summary.contains("s3-client=true"), !is_open, "{summary}");
    }
}
