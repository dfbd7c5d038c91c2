//! Validates the dashboards against the types that Grafana Labs publishes, by running `grafana/validate.cjs`, and checks
//! what they display, by running `grafana/display.cjs`.
use super::root;
use serde_json::{Value as Json, json};
use std::process::Command;

/// Where `.ci/run` installs the packages of `grafana/package.json`.
const PACKAGES: &str = "target/grafana/node_modules";

#[test]
#[ignore = "needs Grafana's schema"]
fn dashboards_match_the_schema_of_grafana_and_mistakes_do_not() {
    assert!(root().join(PACKAGES).is_dir(), "{PACKAGES} is missing; run `just tools`");
    let mut files = isthmus_telemetry::dashboard::grafana::files();
    let original: Json = serde_json::from_str(&files[0].1).expect("JSON");
    let panels = original["panels"].as_array().expect("panels");
    let chart = panels.iter().position(|panel| panel["type"] == "timeseries").expect("a time series");
    let mistakes = [
        ("/type", json!("time-series")),
        ("/gridPos", json!({"x": 0})),
        ("/options/tooltip/mode", json!("many")),
        ("/fieldConfig/defaults/custom", json!({"lineWidht": 2})),
        ("/fieldConfig/overrides/0/properties/1/value/fill", json!("dashed")),
        ("/targets/0/format", json!("series")),
    ];
    for (number, (path, value)) in mistakes.into_iter().enumerate() {
        let mut wrong = original.clone();
        *wrong["panels"][chart].pointer_mut(path).expect(path) = value;
        files.push((format!("wrong-{number}.json"), wrong.to_string()));
    }
    let dir = tempfile::tempdir().expect("create a directory");
    for (name, text) in &files {
        std::fs::write(dir.path().join(name), text).expect("write a dashboard");
    }
    let output = Command::new("node")
        .arg(root().join("tests/monitoring/grafana/validate.cjs"))
        .arg(root().join(PACKAGES))
        .args(files.iter().map(|(name, _)| name))
        .current_dir(dir.path())
        .output()
        .expect("run node");
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    for (name, _) in &files {
        let verdict = if name.starts_with("wrong-") { "INVALID" } else { "VALID" };
        assert!(report.lines().any(|line| line == format!("{verdict} {name}")), "{name} is not {verdict}:\n{report}");
    }
}

#[test]
#[ignore = "needs Prometheus and Grafana's packages"]
fn panels_tell_empty_healthy_and_failing_data_apart() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [port] = crate::harness::free_ports();
    let output = Command::new("node")
        .args(
            ["tests/monitoring/grafana/display.cjs", PACKAGES, "manifests/components/monitoring/dashboards"]
                .map(|it| root().join(it)),
        )
        .arg(port.to_string())
        .current_dir(dir.path())
        .output()
        .expect("run node");
    assert!(output.status.success(), "{}", crate::harness::text(&output));
}
