//! Validates every YAML example in the manual with `isthmus check`.
//!
//! An example is usually a fragment, so the test supplies what it omits: the drives of a store, or the resources that it
//! refers to.
use super::{pages, read, split};
use crate::manifests::chart;
use isthmus_config::setup::documents;
use isthmus_rule::resource::API_VERSION;
use isthmus_support::document;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::fs;

fn is_for_helm(text: &str) -> bool {
    text.starts_with("# values.yaml")
}

/// The problems in an example. Examples for other programs only need to be valid YAML.
fn problems(text: &str) -> Vec<String> {
    if is_for_helm(text) {
        return chart::template("isthmus", &[text]).err().into_iter().collect();
    }
    let mut all: Vec<Json> = match document::parse(text) {
        Ok(nodes) => nodes.iter().map(document::Node::to_json).collect(),
        Err(error) => return vec![error.message],
    };
    let is_ours = |resource: &Json| resource["apiVersion"].as_str().is_some_and(|api| api.contains("isthmus"));
    if all.iter().any(is_ours) {
        // The supplied resources name no namespace, and a site's resources must all have the same.
        let text = text.replace(", namespace: isthmus}", "}");
        let file = [vec![text], referenced_resources(&all)].concat().join("---\n");
        return check(&file, &["example.yaml"]);
    }
    all.retain(|document| document.get("apiVersion").is_none() && document.get("scrape_configs").is_none());
    let check_configuration = |mut configuration: Json| {
        if let Some(store) = configuration.get_mut("store").and_then(Json::as_object_mut) {
            store.entry("drives").or_insert(json!(["d0", "d1", "d2", "d3"]));
        }
        check(&configuration.to_string(), &["--config", "example.yaml", "--without-files"])
    };
    all.into_iter().flat_map(check_configuration).collect()
}

/// Manifests for the Site, Peers and rules that the resources refer to but do not include.
fn referenced_resources(resources: &[Json]) -> Vec<String> {
    let text = |json: &Json| json.as_str().map(String::from);
    let mut site = "example".to_owned();
    let mut peers = BTreeSet::new();
    let mut rules = BTreeSet::new();
    for spec in resources.iter().map(|resource| &resource["spec"]) {
        let list = |field: &str| spec[field].as_array().into_iter().flatten();
        site = text(&spec["siteRef"]["name"]).unwrap_or(site);
        peers.extend(list("destinations").map(|to| &to["peer"]).chain([&spec["peerRef"]["name"]]).filter_map(text));
        peers.extend(list("peers").filter_map(|peer| text(peer).or(text(&peer["name"]))));
        rules.extend(list("ruleRefs").chain([&spec["ruleRef"]]).filter_map(|rule| text(&rule["name"])));
    }
    if peers.is_empty() && !rules.is_empty() {
        peers.insert("ams".into());
    }
    let lacks =
        |kind: &str, name: &str| !resources.iter().any(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    let mut manifests = Vec::new();
    if !resources.iter().any(|resource| resource["kind"] == "Site") {
        manifests.push(documents::site(&site, "example.org", "https://127.0.0.1:8443"));
    }
    for peer in peers.iter().filter(|peer| lacks("Peer", peer)) {
        manifests.push(documents::peer(&documents::Peer {
            site: peer,
            endpoint: &format!("{peer}.example.org:8443"),
            server_name: "example.org",
            identity: &format!("spiffe://example.org/site/{peer}/replicator"),
            secret: "peer-ca",
        }));
    }
    for rule in rules.iter().filter(|rule| lacks("ReplicationRule", rule)) {
        manifests.push(documents::rule(rule, &site, rule, peers.first().expect("one was added"), false));
    }
    manifests
}

/// Runs `isthmus check` on `example.yaml` with this text, and returns the problems.
fn check(text: &str, args: &[&str]) -> Vec<String> {
    let directory = tempfile::tempdir().expect("create a directory");
    fs::write(directory.path().join("example.yaml"), text).expect("write the example");
    let output = crate::harness::isthmus(directory.path(), &[&["check", "-o", "json"], args].concat());
    assert!(output.stderr.is_empty(), "isthmus check {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    let report: Json = serde_json::from_str(&report).expect("a JSON report");
    let problems = report["problems"].as_array().expect("a list of problems");
    assert_eq!(report["verdict"] == "VALID", problems.is_empty(), "{report}");
    problems.iter().map(|problem| format!("{}: {}", problem["field"], problem["message"])).collect()
}

#[test]
#[ignore = "slow"]
fn every_yaml_example_is_valid() {
    assert_valid(|text| !is_for_helm(text), 20);
}

#[test]
#[ignore = "needs Helm"]
fn every_example_of_chart_values_is_valid() {
    assert_valid(is_for_helm, 1);
}

fn assert_valid(is_selected: fn(&str) -> bool, count_min: usize) {
    let mut invalid = Vec::new();
    let mut count = 0;
    for page in pages() {
        for block in split(&read(&page)).1.iter().filter(|block| ["yaml", "yml"].contains(&block.language.as_str())) {
            if is_selected(&block.text) {
                count += 1;
                invalid.extend(problems(&block.text).iter().map(|problem| format!("{page}:{}: {problem}", block.line)));
            }
        }
    }
    assert!(count >= count_min, "only {count} examples were found");
    assert!(invalid.is_empty(), "\n{}", invalid.join("\n"));
}

#[test]
fn mistakes_in_examples_are_found() {
    let rule = documents::rule("photos", "fra", "photos", "ams", false);
    assert_eq!(problems(&rule), [""; 0]);
    for wrong in [
        rule.replace("OneWay", "TwoWay"),
        rule.replace(API_VERSION, "replication.isthmus.dev/v9"),
        rule + "  filter: {tags: {a: b}}\n",
        "store: {scrub_day: 3}".into(),
        "store: {parity: 3}".into(),
        format!("store: {{drives: {:?}}}", (0..17).map(|drive| format!("d{drive}")).collect::<Vec<_>>()),
        "stor: {}".into(),
        "store: [".into(),
    ] {
        assert!(!problems(&wrong).is_empty(), "{wrong}");
    }
}
