//! Compares the generated files with the code, or rewrites them if `UPDATE_DOCS` is set (`just docs`).
//!
//! A reference page has a hand-written introduction. Everything below its marker line is generated.
use super::{cli, read, root, s3, schema};
use isthmus_rule::resource::crd;
use isthmus_telemetry::catalogue;
use isthmus_telemetry::dashboard::grafana;
use std::fs;

const MARKER: &str = "<!-- The rest of this page is generated from the code. Run `just docs` to update it. -->\n";

/// The path and the expected text of every generated file.
fn generated_files() -> Vec<(String, String)> {
    let pages = [
        ("cli", cli::commands()),
        ("configuration", schema::configuration()),
        ("resources", schema::resources()),
        ("s3-operations", s3::operations()),
    ];
    let mut files = vec![("docs/metrics.md".to_owned(), catalogue::page())];
    for (name, generated) in pages {
        let path = format!("docs/reference/{name}.md");
        let page = read(&path);
        let (introduction, _) = page.split_once(MARKER).unwrap_or_else(|| panic!("{path} lacks the line {MARKER}"));
        files.push((path, format!("{introduction}{MARKER}{generated}")));
    }
    files.extend(crd::crds().iter().map(|(file, definition)| (format!("crds/{file}"), crd::yaml(definition))));
    let dashboards = grafana::files().into_iter();
    files.extend(dashboards.map(|(file, json)| (format!("manifests/components/monitoring/dashboards/{file}"), json)));
    files
}

#[test]
fn generated_files_match_the_code() {
    let mut stale = generated_files();
    stale.retain(|(path, text)| fs::read_to_string(root().join(path)).ok().as_ref() != Some(text));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        for (path, text) in stale.drain(..) {
            fs::write(root().join(&path), text).expect("write a generated file");
            println!("Updated {path}");
        }
    }
    let paths: Vec<_> = stale.iter().map(|(path, _)| path).collect();
    assert!(paths.is_empty(), "{paths:?} differ from the code; run `just docs` and commit the result");
}
