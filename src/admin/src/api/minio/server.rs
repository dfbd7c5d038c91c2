//! `mc admin info`, `mc admin service` and the status of `mc admin heal`. MinIO numbers pools without gaps, so a pool
//! appears under its position among those that hold data, not under its ID.
use super::request::{Answer, Request, plain};
use super::unsupported;
use isthmus_report::site::{DriveReport, StoreReport};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use storage_object::cluster::{NodeReport, NodeRole};

pub async fn info(request: &Request) -> Answer {
    let (store, nodes) = observe(request).await;
    let now_millis = request.call.objects.now_millis();
    let state = |node: &NodeReport| if is_up(node) { "online" } else { "offline" };
    let network: Value = nodes.iter().map(|node| (node.name.clone(), state(node))).collect();
    let server = |node: &NodeReport| {
        let pools = BTreeSet::from_iter(drives(&store, node, |drive| position(&store, drive).pool + 1));
        json!({
            "endpoint": node.name,
            "state": state(node),
            "uptime": node.started_millis.map(|started| now_millis.saturating_sub(started) / 1000),
            "version": node.release.as_ref().map(|release| format!("isthmus {release}")),
            // Only the connections of the reporting node are known.
            "network": store.cluster.as_ref().is_none_or(|cluster| cluster.reporter == node.name).then_some(&network),
            "is_leader": node.role == NodeRole::Primary,
            "poolNumber": pools.first(),
            "poolNumbers": pools,
            "drives": drives(&store, node, |drive| describe(&store, node, drive)),
        })
    };
    let answers =
        |drive: &DriveReport| nodes.iter().any(|node| node.slots.contains(&drive.drive) && is_online(node, drive));
    let online = store.drives.iter().filter(|drive| answers(drive)).count();
    let has_quorums = store.pools_problem.is_none()
        && store.sets().iter().all(|set| set.drives.iter().filter(|drive| answers(drive)).count() >= set.write_quorum);
    let set_sizes: Value = store.pools_in_use().map(|pool| pool.sets.first().map_or(0, |set| set.drives)).collect();
    let has_primary = nodes.iter().any(|node| node.role == NodeRole::Primary);
    let versions: u64 = store.buckets.iter().map(|bucket| bucket.objects).sum();
    let bytes: u64 = store.buckets.iter().map(|bucket| bucket.bytes).sum();
    plain(json!({
        "mode": if has_primary && has_quorums { "online" } else { "offline" },
        "buckets": {"count": store.buckets.len(), "error": store.usage_error},
        "objects": {"count": versions, "error": store.usage_error},
        "versions": {"count": versions, "error": store.usage_error},
        "deletemarkers": {"error": "delete markers are not counted"},
        "usage": {"size": bytes, "error": store.usage_error},
        "backend": {
            "backendType": "Erasure",
            "onlineDisks": online,
            "offlineDisks": store.drives.len().saturating_sub(online),
            "standardSCParity": parity(&store),
            "rrSCParity": parity(&store),
            "totalSets": store.pools_in_use().map(|pool| pool.sets.len()).collect::<Value>(),
            "totalDrivesPerSet": set_sizes,
        },
        "servers": nodes.iter().map(server).collect::<Value>(),
    }))
}

/// Answers a request to restart, and reports for each node that it keeps running. Provisioning jobs restart MinIO to apply
/// its settings, and stop if that is refused. Here, every change that they can make is already active.
pub async fn service(request: &Request) -> Answer {
    if request.target("action")? != "restart" {
        return Err(unsupported::refusal(request.call.uri.path()));
    }
    let (_, nodes) = observe(request).await;
    let why = "not restarted: changes made with mc need no restart; to restart isthmus, use systemd or Kubernetes";
    let results: Value = nodes.iter().map(|node| json!({"host": node.name, "err": why})).collect();
    plain(json!({"action": "restart", "dryRun": true, "results": results}))
}

pub async fn heal_status(request: &Request) -> Answer {
    let (store, nodes) = observe(request).await;
    let sets: Vec<Value> =
        store.sets().iter().filter_map(|set| heal_set(request, &store, &nodes, &set.drives)).collect();
    let disks = sets.iter().filter_map(|set| set["disks"].as_array()).flatten();
    let healing: Value = disks.filter(|disk| disk["healing"] == true).map(|disk| disk["endpoint"].clone()).collect();
    plain(json!({
        "offline_nodes": nodes.iter().filter(|node| !is_up(node)).map(|node| node.name.clone()).collect::<Value>(),
        "HealDisks": healing,
        "sets": sets,
        "sc_parity": {"STANDARD": parity(&store)},
    }))
}

/// Describes the healing of the erasure set that consists of `drives`.
fn heal_set(request: &Request, store: &StoreReport, nodes: &[NodeReport], drives: &[&DriveReport]) -> Option<Value> {
    let Position { pool, set, .. } = position(store, drives.first()?);
    let node_of = |drive: &DriveReport| nodes.iter().find(|node| node.slots.contains(&drive.drive));
    let mut disks: Vec<Value> =
        drives.iter().filter_map(|drive| Some(describe(store, node_of(drive)?, drive))).collect();
    let intact = disks.iter().filter(|disk| disk["state"] == "ok" && disk["healing"] == false);
    let used: Vec<f64> = intact.filter_map(|disk| disk["usedspace"].as_f64()).collect();
    let intact_bytes = used.iter().sum::<f64>() / used.len().max(1) as f64;
    for disk in disks.iter_mut().filter(|disk| disk["healing"] == true) {
        // `mc` claims that nothing is healing unless the drive is "ok" and has a start time, which the store does not keep.
        disk["state"] = "ok".into();
        disk["heal_info"] =
            json!({"started": request.now(), "endpoint": disk["endpoint"], "disk_index": disk["disk_index"]});
        // `mc` derives the progress from the used space, and would show 100% for a drive that is only catching up.
        let drive = drives.iter().find(|drive| disk["disk_index"] == position(store, drive).slot);
        let percent = drive.and_then(|drive| drive.healing.as_ref()).map_or(0.0, |healing| healing.percent);
        disk["usedspace"] = ((intact_bytes * percent / 100.0) as u64).into();
    }
    Some(json!({"id": format!("{pool}-{set}"), "pool_index": pool, "set_index": set, "disks": disks}))
}

/// Returns the state of the store and its nodes. A store on one machine is one node, named after its site.
async fn observe(request: &Request) -> (StoreReport, Vec<NodeReport>) {
    let objects = &request.call.objects;
    let store = StoreReport::from(objects.health().await);
    let nodes = match &store.cluster {
        Some(cluster) => {
            let is_in_use =
                |node: &&NodeReport| node.pool.is_none_or(|id| store.pools_in_use().any(|pool| pool.id == id));
            cluster.nodes.iter().filter(is_in_use).cloned().collect()
        }
        None => vec![NodeReport {
            name: objects.origin().to_string(),
            role: NodeRole::Primary,
            release: Some(storage_core::release::name().to_owned()),
            started_millis: Some(objects.now_millis().saturating_sub(objects.forecaster.uptime().as_secs() * 1000)),
            slots: store.drives.iter().map(|drive| drive.drive).collect(),
            ..NodeReport::default()
        }],
    };
    (store, nodes)
}

fn is_up(node: &NodeReport) -> bool {
    !matches!(node.role, NodeRole::Down | NodeRole::Refused)
}

fn is_online(node: &NodeReport, drive: &DriveReport) -> bool {
    is_up(node) && drive.offline.is_none()
}

/// Returns the lowest parity of all pools. MinIO has only one, and the lowest keeps `mc` from overstating how many drives may
/// fail.
fn parity(store: &StoreReport) -> u32 {
    store.pools_in_use().flat_map(|pool| &pool.sets).map(|set| set.parity).min().unwrap_or_default()
}

/// Where a drive is, counted from 0 as MinIO does.
#[derive(Default)]
struct Position {
    pool: usize,
    set: u8,
    slot: u32,
}

fn position(store: &StoreReport, drive: &DriveReport) -> Position {
    store.place_of(drive).map_or_else(Position::default, |(pool, set)| Position {
        pool: store.pools_in_use().take_while(|earlier| earlier.id != pool.id).count(),
        set: set.index,
        slot: drive.drive - set.first_drive,
    })
}

fn drives<T>(store: &StoreReport, node: &NodeReport, show: impl Fn(&DriveReport) -> T) -> Vec<T> {
    store.drives.iter().filter(|drive| node.slots.contains(&drive.drive)).map(show).collect()
}

fn describe(store: &StoreReport, node: &NodeReport, drive: &DriveReport) -> Value {
    let is_online = is_online(node, drive);
    let Position { pool, set, slot } = position(store, drive);
    let is_catching_up = is_online && store.healing_of(drive).is_some();
    json!({
        // `mc` takes the node's name from the host of this URL.
        "endpoint": format!("isthmus://{}/drive-{}", node.name, drive.drive),
        "path": format!("drive-{}", drive.drive),
        "state": if is_online { "ok" } else { "offline" },
        "healing": is_catching_up || (is_up(node) && drive.is_rebuilding()),
        "totalspace": drive.total_bytes,
        "usedspace": drive.total_bytes.saturating_sub(drive.free_bytes),
        "availspace": drive.free_bytes,
        "pool_index": pool,
        "set_index": set,
        "disk_index": slot,
    })
}
