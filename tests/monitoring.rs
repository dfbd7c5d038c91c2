//! Tests the alert rules with promtool. Each alert needs a firing and a non-firing test case, a runbook, and metrics
//! that exist. `boards` tests the dashboards, and `live` tests both with real processes.
mod boards;
mod catalogue;
mod compact;
mod grafana;
mod live;
mod prometheus;

use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const TESTS: [&str; 5] = ["budget.yaml", "causes.yaml", "nodes.yaml", "pools.yaml", "teams.yaml"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).to_path_buf()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// What the PrometheusRule says, as Prometheus itself has it.
fn rules() -> Json {
    let mut document: Json =
        serde_saphyr::from_str(&read("manifests/components/monitoring/alerts.yaml")).expect("it is YAML");
    document["spec"].take()
}

fn alerts() -> Vec<Json> {
    let rules = rules();
    let groups = rules["groups"].as_array().expect("groups");
    groups.iter().flat_map(|group| group["rules"].as_array().expect("rules").clone()).collect()
}

fn name(alert: &Json) -> &str {
    alert["alert"].as_str().expect("an alert has a name")
}

#[test]
#[ignore = "needs Prometheus"]
fn promtool_takes_the_alerts_and_their_unit_tests() {
    let dir = tempfile::tempdir().expect("make a directory");
    let write = |name: &str, content: &Json| fs::write(dir.path().join(name), content.to_string()).expect("write it");
    write("rules.yaml", &rules());
    let alerts = alerts();
    let mut suites = Vec::new();
    for file in TESTS {
        let mut suite: Json = serde_saphyr::from_str(&read(&format!("tests/monitoring/{file}"))).expect("it is YAML");
        // promtool evaluates every rule at every step, so each case gets only the alerts that it names.
        for case in suite["tests"].take().as_array().expect("cases") {
            let text = case.to_string();
            let named = Vec::from_iter(alerts.iter().filter(|alert| text.contains(name(alert))));
            assert!(!named.is_empty(), "{} names no alert", case["name"]);
            let [rules_file, suite_file] = ["rules", "case"].map(|kind| format!("{kind}-{}.yaml", suites.len()));
            write(&rules_file, &json!({"groups": [{"name": "isthmus", "rules": named}]}));
            suite["rule_files"] = json!([rules_file]);
            suite["tests"] = json!([case]);
            write(&suite_file, &suite);
            suites.push(suite_file);
        }
    }
    for (verb, files) in [("check", vec!["rules.yaml".to_owned()]), ("test", suites)] {
        let said = Command::new("promtool").args([verb, "rules"]).args(files).current_dir(dir.path()).output();
        crate::harness::ended(&said.expect("run promtool"), 0);
    }
}

#[test]
fn every_alert_is_tested_both_ways_and_has_a_section_on_what_to_do() {
    let tests = TESTS.map(|file| read(&format!("tests/monitoring/{file}"))).concat();
    let alerts = alerts();
    assert!(alerts.len() >= 20, "{}", alerts.len());
    let page = read("docs/operations/alerts.md");
    let mut runbooks = BTreeSet::new();
    for alert in &alerts {
        let name = name(alert);
        for case in ["fires", "is silent"] {
            assert!(tests.contains(&format!("name: {name} {case}\n")), "no test: {name} {case}");
        }
        let runbook = alert["annotations"]["runbook"].as_str().expect("the alert names its runbook");
        runbooks.insert(runbook);

        let anchor = runbook.strip_prefix("docs/operations/alerts.md#").expect("the runbook is on the page of alerts");
        let mut sections = page.split("\n### ").skip(1).filter_map(|section| section.split_once('\n'));
        let (heading, rest) = sections.find(|(heading, _)| heading.to_lowercase() == anchor).expect(runbook);
        let section = rest.split("\n#").next().unwrap_or_default();
        let is_named = heading == name || section.contains(&format!("`{name}`"));
        assert!(is_named, "the section {heading} does not name {name}");
        assert!(section.contains("\n**Fix:** "), "the section {heading} does not say what to do");
    }
    assert_eq!(page.matches("\n### ").count(), runbooks.len(), "a section of no alert");
}

/// The names under which metrics are registered; a counter's is without its ending.
fn registered() -> BTreeSet<String> {
    let name = regex::Regex::new(
        r#"(?:set|add|family|describe|histograms|gauges?)\(\s*(?:(?:&mut )?[a-z.]+,)?\s*"([a-z_]+)","#,
    )
    .expect("it is one");
    let pages = fs::read_dir(root().join("src/telemetry/src")).expect("the metrics have a folder");
    let pages = pages.map(|file| file.expect("list it").path()).filter(|path| path.is_file());
    let pages = pages.map(|path| fs::read_to_string(path).expect("read a page of metrics"));
    pages.flat_map(|page| name.captures_iter(&page).map(|found| found[1].to_owned()).collect::<Vec<_>>()).collect()
}

#[test]
fn alerts_name_metrics_that_there_are() {
    let there = registered();
    for alert in alerts() {
        let expression = alert["expr"].as_str().expect("an expression");
        let words = expression.split(|c: char| !c.is_alphanumeric() && c != '_');
        let mut named = words.filter_map(|word| word.strip_prefix("isthmus_")).peekable();
        assert!(named.peek().is_some(), "{} names none", name(&alert));
        for metric in named {
            let is_there = there.contains(metric) || there.contains(metric.trim_end_matches("_total"));
            assert!(is_there, "{metric} of {} is no metric", name(&alert));
        }
    }
}
