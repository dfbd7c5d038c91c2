//! The report on the releases that a site and its peers run.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The releases that a site and its peers run, each as version and commit.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SoftwareReport {
    /// The release of the replicator that answered.
    pub release: String,
    /// The release of each isthmus peer, by Peer name; null if the peer is down.
    pub peers: BTreeMap<String, Option<String>>,
}
