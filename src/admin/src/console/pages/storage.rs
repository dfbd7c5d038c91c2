//! The page for pools, nodes, drives, healing and capacity. It works without the replicator, except for the list of lost versions.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::{Error, Result};
use isthmus_report::health::node_findings;
use isthmus_report::view::store::{DriveRow, NodeRow, PoolRow, lowest_free_bytes, refuses_all_writes};
use isthmus_report::{Code, DriveReport, StoreReport, forecast, locations};
use serde_json::{Value as Json, json};

/// Shows the storage page. `replication_error` is set when this page takes the place of the overview.
pub async fn show(visit: &Visit<'_>, replication_error: Option<Error>) -> Result<Reply> {
    let store = visit.client.call(api::GET_STORE, &[]).await?;
    let places = visit.client.call(api::GET_LOCATIONS, &[]).await;
    let (places_error, places) = (places.as_ref().err().cloned(), places.unwrap_or_default());
    let has_lost = store.redundancy.lost_versions > 0;
    let lost =
        if has_lost { visit.section("admin:InspectObjects", api::LIST_LOST_VERSIONS, &[]).await } else { Json::Null };

    let nodes = Vec::from_iter(store.cluster.iter().flat_map(|cluster| &cluster.nodes).map(NodeRow::of));
    let drive = |drive: &DriveReport| {
        let node = nodes.iter().find(|node| node.report.slots.contains(&drive.drive));
        json!({
            "drive": DriveRow::of(&store, drive), "node": node.map(|node| &node.report.name),
            "location": places.drives.iter().find(|place| place.drive == drive.drive),
            "place": store.place_of(drive).map(|(pool, set)| format!("Pool {}, set {}", pool.id, set.index)),
        })
    };
    let pools = if store.has_several_sets() { PoolRow::all(&store.pools) } else { Vec::new() };
    let outages = store.pools_problem.clone().into_iter().chain(store.shortages().into_iter().map(|(_, why)| why));
    let values = json!({
        "store": store,
        "safety": store.safety().to_string(),
        "is_safe": store.pools_problem.is_none() && store.redundancy.is_full(),
        "down": store.cluster.iter().flat_map(node_findings).find(|it| it.code == Code::NodeDown).map(|it| it.message),
        "has_no_spare_drive": store.has_no_spare_drive(),
        "shared_disks": locations::shared_disks(&places),
        "zones": locations::zones(&places),
        "places_error": places_error,
        "online": store.online(),
        "drives": store.drives.iter().map(drive).collect::<Vec<_>>(),
        "pools": pools,
        "nodes": nodes,
        "refuses_all_writes": refuses_all_writes(&store),
        "lowest_free_bytes": lowest_free_bytes(&store),
        "outages": outages.collect::<Vec<_>>(),
        "outlook": outlook(&store),
        "lost": lost,
        "replication_error": replication_error,
    });
    Ok(Reply::Page("storage.html", values))
}

/// Says how full the store is, when it will be full, and whether that is soon.
pub(super) fn outlook(store: &StoreReport) -> Option<Json> {
    let capacity = store.forecast.as_ref()?;
    Some(json!({
        "text": forecast::outlook(capacity), "is_urgent": forecast::is_urgent(capacity), "forecast": capacity,
        "time_left": capacity.seconds_until_full.map(forecast::roughly),
    }))
}
