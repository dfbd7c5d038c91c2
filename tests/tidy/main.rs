//! Checks the source tree against the architecture: allowed dependencies between modules and on libraries, maximum file
//! length, and a module comment in every file.
mod check;
mod durable;
mod imports;
mod modules;
mod object;
mod replicator;
mod sources;
mod tiers;

use sources::{
    CLUSTER, CONSENSUS, STORE, assert_only_in, code_lines, is_within, package_dirs, read_all_sources, read_sources,
};

/// A longer file is to be split, each part with its own subject.
const LINES_MAX: usize = 700;

#[test]
fn every_file_opens_with_what_it_owns() {
    let silent: Vec<_> = read_sources(&package_dirs("src"))
        .into_iter()
        .filter(|(path, text)| !path.ends_with("/tests.rs") && !text.starts_with("//!"))
        .map(|(path, _)| path)
        .collect();
    assert!(silent.is_empty(), "no //! at the head of {silent:?}");
}

#[test]
fn no_file_exceeds_the_line_limit() {
    let long: Vec<_> = read_sources(&package_dirs("src"))
        .into_iter()
        .map(|(path, text)| (path, text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .collect();
    assert!(long.is_empty(), "longer than {LINES_MAX} lines: {long:?}");
}

#[test]
fn no_module_is_included_by_path() {
    let found: Vec<_> = read_all_sources()
        .into_iter()
        // The root package groups its own modules in that way.
        .filter(|(path, text)| path != "src/lib.rs" && code_lines(text).any(|line| line.starts_with("#[path")))
        .map(|(path, _)| path)
        .collect();
    assert!(found.is_empty(), "share code through a test support crate instead: {found:?}");
}

#[test]
fn sql_lives_in_the_journal() {
    assert_only_in(&["src"], "sqlx::", &["src/journal"]);
}

#[test]
fn the_aws_sdk_is_used_only_by_s3_clients() {
    assert_only_in(
        &["src"],
        "aws_sdk_s3",
        &["src/cli/demo", "src/cli/drill/endpoint", "src/cli/object", "src/store/s3"],
    );
}

#[test]
fn kubernetes_stays_at_the_rule_edge() {
    let allowed = ["src/rule/resource", "src/rule/watch_kube", "src/controller", "src/config/install/secrets/api"];
    // `kube::` is the crate, but `watch_kube::` is our own module.
    let names_kube = |line: &str| {
        let is_crate = |at: usize| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
        line.match_indices("kube::").any(|(at, _)| is_crate(at)) || line.contains("k8s_openapi::")
    };
    let found: Vec<_> = read_sources(&["src"])
        .into_iter()
        .filter(|(path, text)| !is_within(path, &allowed) && code_lines(text).any(names_kube))
        .map(|(path, _)| path)
        .collect();
    assert!(found.is_empty(), "Kubernetes is named outside of {allowed:?}: {found:?}");
}

#[test]
fn only_telemetry_knows_open_telemetry_and_the_link_traces_nothing() {
    assert_only_in(&["src"], "opentelemetry", &["src/telemetry/trace"]);
    assert_only_in(&STORE, "opentelemetry", &[]);
    for word in ["telemetry::", "tracing::"] {
        assert_only_in(&["src/link"], word, &[]);
    }
}

#[test]
fn what_people_read_is_worded_below_the_verbs() {
    for word in ["cli::output", "cli::status"] {
        assert_only_in(&["src"], word, &["src/cli", "src/main.rs"]);
    }
}

#[test]
fn the_store_knows_no_resources_and_knows_peers_only_to_share_buckets() {
    for word in ["struct Site", "struct Rule", "isthmus::"] {
        assert_only_in(&STORE, word, &[]);
    }
    assert_only_in(
        &STORE,
        "struct Peer",
        &["storage-engine/core/src/shared_buckets", "storage-engine/s3/src/bucket/sharing"],
    );
}

#[test]
fn drive_files_are_opened_by_the_drive_alone() {
    let allowed = [
        "storage-engine/drive/src",
        "storage-engine/node/src",
        "storage-engine/services/src/config",
        "storage-engine/core/src/durable",
        // Spool files have no name, and are no part of a drive's format.
        "storage-engine/object/src/set/blob/write/spool",
        "storage-engine/s3/src/security/audit",
        "storage-engine/core/src/worker/tests.rs",
    ];
    assert_only_in(&STORE, "std::fs", &allowed);
    assert_only_in(&[CLUSTER, CONSENSUS], "std::fs", &["storage-engine/cluster/src/control/directories"]);
}

#[test]
fn only_tests_and_simulations_turn_on_injected_bugs() {
    for package in sources::packages().iter().filter(|package| *package != "e2e/") {
        let manifest = sources::read(&format!("{package}Cargo.toml"));
        let mut tables = manifest.split("\n[").filter(|table| table.contains("injected-bugs\""));
        assert!(tables.all(|table| table.starts_with("dev-dependencies]")), "{package}Cargo.toml");
    }
}
