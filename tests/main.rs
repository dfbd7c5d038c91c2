//! The integration tests of the root package. They form one binary, so that they are linked once and tests that wait
//! overlap. Select a suite by its module: `cargo test --workspace --test system faults::`.
mod admin_api;
mod bucket_replication;
mod buckets;
mod check;
mod cli;
mod crds;
mod deployment;
mod drills;
mod external_stores;
mod external_targets;
mod failover;
mod faults;
mod fields;
mod guarantees;
mod harness;
mod hostile;
mod integrations;
mod kube;
mod manifests;
mod many_links;
mod many_rules;
mod mc;
mod migration;
mod minio_compat;
mod monitoring;
mod operations;
mod owner;
mod reconcile;
mod recovery;
mod released;
mod rules;
mod setup;
mod site_replication;
mod team_clusters;
mod teams;
mod trend;
mod verify;
mod wait;

/// The source directories of the crates that make up the binary.
fn source_dirs() -> Vec<std::path::PathBuf> {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let store = root.join("storage-engine");
    let crates = std::fs::read_dir(&store).expect("list the store").map(|entry| entry.expect("read an entry").path());
    let dirs = crates.filter(|dir| !dir.ends_with("test-support")).map(|dir| dir.join("src"));
    dirs.filter(|dir| dir.is_dir()).chain([root.join("src")]).collect()
}
