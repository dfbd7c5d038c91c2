//! The page for nodes, drives, healing and capacity. It works without the replicator, except for the list of lost versions.
use super::{Reply, Visit};
use crate::console::error::{Error, Result};
use crate::report::{DriveReport, StoreReport};
use serde_json::{Value as Json, json};

/// `replication_error` is set when this page takes the place of the overview.
pub async fn show(visit: &Visit<'_>, replication_error: Option<Error>) -> Result<Reply> {
    let store: StoreReport = visit.client.get("/store", &[]).await?;
    let has_lost = store.redundancy.as_ref().is_some_and(|redundancy| redundancy.lost_versions > 0);
    let lost = if has_lost { visit.section("admin:InspectObjects", "/lost", &[]).await } else { Json::Null };
    let drive = |drive: &DriveReport| {
        let healing = store.healing_of(drive);
        let node =
            store.cluster.iter().flat_map(|cluster| &cluster.nodes).find(|node| node.slots.contains(&drive.drive));
        json!({
            "drive": drive, "healing": healing, "stage": healing.map(|healing| healing.state()),
            "is_rebuilding": drive.is_rebuilding(), "node": node.map(|node| &node.name),
        })
    };
    let values = json!({
        "store": store,
        "safety": store.safety().to_string(),
        "is_safe": store.redundancy.as_ref().is_some_and(|redundancy| redundancy.is_full()),
        "online": store.online(),
        "drives": store.drives.iter().map(drive).collect::<Vec<_>>(),
        "lost": lost,
        "replication_error": replication_error,
    });
    Ok(Reply::Page("storage.html", values))
}
