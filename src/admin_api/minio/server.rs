//! `mc admin info` and the status of `mc admin heal`. The store appears as one pool with one erasure set.
use super::request::{Answer, Request, plain};
use crate::report::site::{DriveReport, StoreReport};
use serde_json::{Value, json};
use storage_engine::object::cluster::{NodeReport, NodeRole};

pub async fn info(request: &Request) -> Answer {
    let (store, nodes) = observe(request).await;
    let now_millis = request.call.objects.now_millis();
    let state = |node: &NodeReport| if is_up(node) { "online" } else { "offline" };
    let network: Value = nodes.iter().map(|node| (node.name.clone(), state(node))).collect();
    let server = |node: &NodeReport| {
        json!({
            "endpoint": node.name,
            "state": state(node),
            "uptime": node.started_millis.map(|started| now_millis.saturating_sub(started) / 1000),
            "version": node.release.as_ref().map(|release| format!("isthmus {release}")),
            // Only the connections of the reporting node are known.
            "network": store.cluster.as_ref().is_none_or(|cluster| cluster.reporter == node.name).then_some(&network),
            "is_leader": node.role == NodeRole::Primary,
            "poolNumber": 1,
            "poolNumbers": [1],
            "drives": drives(&store, node, |drive| describe(&store, node, drive)),
        })
    };
    let online: usize =
        nodes.iter().flat_map(|node| drives(&store, node, |drive| usize::from(is_online(node, drive)))).sum();
    let has_primary = nodes.iter().any(|node| node.role == NodeRole::Primary);
    let versions: u64 = store.buckets.iter().map(|bucket| bucket.objects).sum();
    let bytes: u64 = store.buckets.iter().map(|bucket| bucket.bytes).sum();
    plain(json!({
        "mode": if has_primary && online >= store.write_quorum as usize { "online" } else { "offline" },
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
            "totalSets": [1],
            "totalDrivesPerSet": [store.drives.len()],
        },
        "servers": nodes.iter().map(server).collect::<Value>(),
    }))
}

pub async fn heal_status(request: &Request) -> Answer {
    let (store, nodes) = observe(request).await;
    let mut disks: Vec<Value> =
        nodes.iter().flat_map(|node| drives(&store, node, |drive| describe(&store, node, drive))).collect();
    let intact = disks.iter().filter(|disk| disk["state"] == "ok" && disk["healing"] == false);
    let used: Vec<f64> = intact.filter_map(|disk| disk["usedspace"].as_f64()).collect();
    let intact_bytes = used.iter().sum::<f64>() / used.len().max(1) as f64;
    let mut healing = Vec::new();
    for disk in disks.iter_mut().filter(|disk| disk["healing"] == true) {
        // `mc` claims that nothing is healing unless the drive is "ok" and has a start time, which the store does not keep.
        disk["state"] = "ok".into();
        disk["heal_info"] =
            json!({"started": request.now(), "endpoint": disk["endpoint"], "disk_index": disk["disk_index"]});
        // `mc` derives the progress from the used space, and would show 100% for a drive that is only catching up.
        let drive = store.drives.iter().find(|drive| disk["disk_index"] == drive.drive);
        let percent = drive.and_then(|drive| drive.healing.as_ref()).map_or(0.0, |healing| healing.percent);
        disk["usedspace"] = ((intact_bytes * percent / 100.0) as u64).into();
        healing.push(disk["endpoint"].clone());
    }
    plain(json!({
        "offline_nodes": nodes.iter().filter(|node| !is_up(node)).map(|node| node.name.clone()).collect::<Value>(),
        "HealDisks": healing,
        "sets": [{"id": "0-0", "pool_index": 0, "set_index": 0, "disks": disks}],
        "sc_parity": {"STANDARD": parity(&store)},
    }))
}

/// Returns the state of the store and its nodes. A store on one machine is one node, named after its site.
async fn observe(request: &Request) -> (StoreReport, Vec<NodeReport>) {
    let objects = &request.call.objects;
    let store = StoreReport::from(objects.health().await);
    let nodes = match &store.cluster {
        Some(cluster) => cluster.nodes.clone(),
        None => vec![NodeReport {
            name: objects.origin().to_string(),
            role: NodeRole::Primary,
            release: Some(env!("CARGO_PKG_VERSION").to_owned()),
            started_millis: Some(objects.now_millis().saturating_sub(objects.uptime().as_secs() * 1000)),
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

fn parity(store: &StoreReport) -> usize {
    store.drives.len().saturating_sub(store.needed_to_read())
}

fn drives<T>(store: &StoreReport, node: &NodeReport, show: impl Fn(&DriveReport) -> T) -> Vec<T> {
    store.drives.iter().filter(|drive| node.slots.contains(&drive.drive)).map(show).collect()
}

fn describe(store: &StoreReport, node: &NodeReport, drive: &DriveReport) -> Value {
    let is_online = is_online(node, drive);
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
        "pool_index": 0,
        "set_index": 0,
        "disk_index": drive.drive,
    })
}
