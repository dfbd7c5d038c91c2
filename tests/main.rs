//! The integration tests of the root package. They form one binary, so that they are linked once and tests that wait
//! overlap. Select a suite by its module: `cargo test --workspace --test system local::`.
mod admin_api;
mod buckets;
mod check;
mod cli;
mod crds;
mod external;
mod foreign;
mod guarantees;
mod hostile;
mod kube;
mod local;
mod manifests;
mod many_links;
mod many_rules;
mod mc;
mod monitoring;
mod own_site;
mod owner;
mod process;
mod reconcile;
mod released;
mod roles;
mod rules;
mod sites;
mod team_clusters;
mod trend;
mod verify;
mod wait;

/// The source directories of the crates that make up the binary.
const SOURCE_DIRS: [&str; 6] = [
    "src",
    "storage-engine/src",
    "storage-engine/drive/src",
    "storage-engine/model/src",
    "storage-engine/cluster/src",
    "storage-engine/consensus/src",
];
