//! Checks those rules of ARCHITECTURE.md that the compiler cannot, such as the layers inside a crate and the length of files.
mod check;
mod durable;
mod imports;
mod modules;
mod object;
mod replicator;
mod sources;
mod tiers;

use sources::{
    CLUSTER, CONSENSUS, assert_only_in, code_lines, is_within, package_dirs, read_all_sources, read_product_sources,
    read_sources, store_dirs,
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
fn the_crates_around_resources_have_no_import_cycle_except_a_parent_with_its_descendants() {
    for directory in ["src/rule/src", "src/config/src", "src/controller/src", "src/admin/src"] {
        let cycle = imports::in_forbidden_cycle(&imports::imports(&imports::sources(directory)));
        assert!(cycle.is_empty(), "{directory}: {cycle:?}");
    }
}

#[test]
fn no_module_is_included_by_path() {
    let found: Vec<_> = read_all_sources()
        .into_iter()
        .filter(|(_, text)| code_lines(text).any(|line| line.starts_with("#[path")))
        .map(|(path, _)| path)
        .collect();
    assert!(found.is_empty(), "share code through a test support crate instead: {found:?}");
}

#[test]
fn a_file_is_named_after_its_module() {
    let paths = read_product_sources().into_iter().map(|(path, _)| path);
    let found: Vec<_> = paths.filter(|path| path.ends_with("/mod.rs")).collect();
    assert!(found.is_empty(), "rename NAME/mod.rs to NAME.rs: {found:?}");
}

#[test]
fn the_aws_sdk_is_used_only_by_s3_clients() {
    assert_only_in(
        &["src"],
        "aws_sdk_s3",
        &["src/cli/src/demo", "src/cli/src/failover/drill/endpoint", "src/cli/src/object", "src/backend/src/s3"],
    );
}

#[test]
fn kubernetes_stays_at_the_rule_edge() {
    let allowed =
        ["src/rule/src/resource", "src/rule/src/watch_kube", "src/controller", "src/config/src/install/secrets/api"];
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
fn only_the_trace_module_knows_open_telemetry() {
    assert_only_in(&["src/telemetry"], "opentelemetry", &["src/telemetry/src/trace"]);
}

#[test]
fn the_store_knows_no_resources_and_knows_peers_only_to_share_buckets() {
    // The peers of these two crates are the nodes of one store.
    let dirs: Vec<_> = store_dirs().into_iter().filter(|dir| dir != CLUSTER && dir != CONSENSUS).collect();
    for word in ["struct Site", "struct Rule"] {
        assert_only_in(&dirs, word, &[]);
    }
    assert_only_in(
        &dirs,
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
        "storage-engine/core/src/text_file",
        // Spool files have no name, and are no part of a drive's format.
        "storage-engine/object/src/set/blob/write/spool",
        "storage-engine/s3/src/security/audit",
        "storage-engine/core/src/worker/tests.rs",
        "storage-engine/cluster/src/control/directories",
    ];
    assert_only_in(&store_dirs(), "std::fs", &allowed);
}

#[test]
fn only_tests_and_simulations_turn_on_injected_bugs_and_fixtures() {
    for package in sources::packages().iter().filter(|package| *package != "tests/simulation/") {
        let manifest = sources::read(&format!("{package}Cargo.toml"));
        // A crate's own feature `fixtures` may turn on that of another crate.
        let manifest = Vec::from_iter(manifest.lines().filter(|line| !line.starts_with("fixtures = "))).join("\n");
        let enables =
            |table: &str, feature: &str| ['"', '/'].iter().any(|c| table.contains(&format!("{c}{feature}\"")));
        for table in manifest.split("\n[").filter(|table| !table.starts_with("dev-dependencies]")) {
            assert!(!enables(table, "injected-bugs"), "{package}Cargo.toml enables injected-bugs");
            assert!(
                package.starts_with("tests/") || !enables(table, "fixtures"),
                "{package}Cargo.toml enables fixtures"
            );
        }
    }
}
