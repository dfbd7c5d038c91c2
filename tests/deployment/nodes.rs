//! Tests the configuration, probes, metrics and commands of a store on four nodes.
mod audit;
mod clients;
mod cluster;
mod conversion;
mod mc_admin;
mod replicators;
mod sites;
mod takeover;

use super::{BUCKET, Process, SECRET, client, free_ports, get, put, until, versions};
use isthmus_support::certificate;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;

/// Returns a node's configuration. Each node has a port for the other nodes, one for S3 and one for probes.
fn configuration(node: usize, ports: &[[u16; 3]]) -> Json {
    let address = |node: usize, index: usize| format!("127.0.0.1:{}", ports[node][index]);
    let members: Vec<Json> =
        (0..ports.len()).map(|n| json!({ "name": format!("n{n}"), "address": address(n, 0) })).collect();
    json!({
        "origin": "a",
        "store": {
            "drives": [format!("d{node}")],
            "parity": ports.len() / 2,
            "s3_listen": address(node, 1),
            "users": [{ "access_key": "demo", "secret_key_file": "secret-key" }],
            "buckets": [{ "name": BUCKET, "versioning": true }],
        },
        "api": { "listen": "127.0.0.1:0", "tls_dir": "a/store", "clients": ["spiffe://test/site/a/replicator"] },
        "cluster": { "node": format!("n{node}"), "listen": address(node, 0), "members": members },
        "admin_listen": address(node, 2),
    })
}

/// Runs a command against a node, and returns whether it ends with `code` and prints `expected`.
fn answers(node: &Process, args: &[&str], code: i32, expected: &str) -> bool {
    let mut command = crate::harness::command();
    let output = command.arg("storage").args(args).arg("--site").arg(node.config()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{args:?}: {}\n{text}", output.status);
    output.status.code() == Some(code) && text.contains(expected)
}

#[test]
fn an_unsafe_or_contradictory_cluster_section_is_refused_at_its_key() {
    let ports = [[1, 2, 3], [4, 5, 6], [7, 8, 9], [10, 11, 12]];
    let parse = |file: &Json| isthmus_config::store_text(Path::new("store.yaml"), &file.to_string());
    for (pointer, value, key) in [
        ("/store/parity", json!(3), "store.parity"),
        ("/store/drives", (0..35).map(|drive| format!("d{drive}")).collect(), "store.drives"),
        ("/cluster/node", json!("other"), "cluster.node"),
        ("/cluster/listen", json!("127.0.0.1:0"), "cluster.listen"),
        ("/cluster/listen", json!("127.0.0.1:2"), "cluster.listen"),
        ("/cluster/members/1/name", json!("n0"), "cluster.members"),
        ("/cluster/members/1/address", json!("no-port"), "cluster.members"),
    ] {
        let mut file = configuration(0, &ports);
        *file.pointer_mut(pointer).unwrap() = value;
        let keys: Vec<String> = parse(&file).unwrap_err().into_iter().map(|problem| problem.key).collect();
        assert_eq!(keys, [key], "{file}");
    }
    assert_eq!(parse(&configuration(0, &ports[..2])).unwrap_err()[0].key, "cluster.members");

    let members: Json = (4..8).map(|n| json!({ "name": format!("n{n}"), "address": format!("n{n}:1") })).collect();
    for (pointer, value, key) in [
        ("/cluster/pools/0/id", json!(1), "cluster.pools"),
        ("/cluster/pools/0/parity", json!(3), "cluster.pools"),
        ("/cluster/pools/0/members/1/name", json!("n0"), "cluster.pools"),
        ("/cluster/pools/0/drives_per_node", json!(2), "store.drives"),
        ("/cluster/members", json!([]), "store.parity"),
    ] {
        let mut file = configuration(0, &ports);
        file["cluster"]["node"] = json!("n4");
        file["cluster"]["pools"] = json!([{ "id": 2, "members": members, "drives_per_node": 1, "parity": 2 }]);
        assert!(parse(&file).is_ok());
        *file.pointer_mut(pointer).unwrap() = value;
        assert_eq!(parse(&file).unwrap_err()[0].key, key, "{file}");
    }

    let mut file = configuration(0, &ports);
    file["cluster"] = json!({ "members": file["cluster"]["members"] });
    let settings = parse(&file).unwrap();
    let cluster = settings.cluster.unwrap();
    assert_eq!((settings.store.parity, cluster.listen.port()), (Some(2), 9002));
    assert_eq!(cluster.node, hostname::get().unwrap().to_string_lossy());
    let site = json!({ "store": file["store"], "cluster": file["cluster"] }).to_string();
    assert_eq!(isthmus_config::site_text(Path::new("site.yaml"), &site).unwrap_err()[0].key, "cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn four_configured_nodes_form_one_store_that_operators_can_inspect() {
    let dir = tempfile::tempdir().unwrap();
    certificate::make(dir.path(), "test", &[("a", &["127.0.0.1"])]).unwrap();
    fs::write(dir.path().join("secret-key"), SECRET).unwrap();
    let ports: [[u16; 3]; 4] = std::array::from_fn(|_| free_ports());
    let start = |node: usize| {
        let file = dir.path().join(format!("n{node}.yaml"));
        fs::create_dir(dir.path().join(format!("d{node}"))).unwrap();
        let mut settings = configuration(node, &ports);
        settings["store"]["minio_public_metrics"] = json!(true);
        fs::write(&file, settings.to_string()).unwrap();
        Process::start("store", file)
    };
    let readiness = |node: usize| get(ports[node][2], "/readyz").map(|(status, _)| status);
    let minio_probes = |node: usize| {
        ["live", "ready", "cluster", "cluster/read", "cluster?maintenance=true", "cluster/read?maintenance=true"]
            .map(|name| get(ports[node][1], &format!("/minio/health/{name}")).map_or(0, |(status, _)| status))
    };
    let has_minio_metrics = |server: &str, expected: [(&str, u32); 3]| {
        let (_, text) = get(ports[0][1], "/minio/v2/metrics/cluster").unwrap_or_default();
        expected.iter().all(|(name, value)| text.contains(&format!("_{name}{{server=\"{server}\"}} {value}\n")))
    };
    let marker = dir.path().join("n0.yaml.started");

    let first = start(0);
    until("one node waits", &[&first], async || readiness(0) == Some(503)).await;
    assert!(answers(&first, &["nodes"], 1, "no primary") && !marker.exists());
    until("it is only live", &[&first], async || minio_probes(0) == [200, 503, 503, 503, 412, 412]).await;
    let [second, third, fourth] = [1, 2, 3].map(start);
    let logs = [&first, &second, &third];
    until("all are ready", &logs, async || (0..4).all(|node| readiness(node) == Some(200)) && marker.exists()).await;
    until("the primary moves", &logs, async || answers(&first, &["move-primary", "n2"], 0, "n2 is the primary")).await;
    until("all are healthy", &logs, async || answers(&first, &["nodes"], 0, "HEALTHY")).await;
    assert!(answers(&first, &["move-primary", "other"], 1, "no node is named"));
    assert!(answers(&first, &["recover"], 1, "needs no recovery"));

    assert_eq!(put(&client(ports[0][1], None).await, "key", 3).await.len(), 3);
    assert_eq!(versions(&client(ports[1][1], None).await).await.unwrap().len(), 3);
    let [follower, primary] = [0, 2].map(|node: usize| get(ports[node][2], "/metrics").unwrap().1);
    assert!(follower.contains(r#"isthmus_store_node_role{site="a",member="n2",role="primary"} 1"#), "{follower}");
    for metric in ["isthmus_store_drive_state{", "isthmus_store_parity_drives{"] {
        assert!(primary.contains(metric) && !follower.contains(metric), "{metric}");
    }

    until("any node may stop", &logs, async || (0..4).all(|node| minio_probes(node) == [200; 6])).await;
    let healthy = [("health_status", 1), ("nodes_online_total", 4), ("drive_online_total", 4)];
    let is_from_primary = async || has_minio_metrics("n2", healthy);
    until("MinIO's metrics cover all nodes", &logs, is_from_primary).await;
    fourth.kill().await;
    until("a node is down", &logs, async || answers(&first, &["nodes"], 1, "n3 is down (1 of 4 nodes)")).await;
    let free_space = || get(ports[2][2], "/metrics").unwrap().1.matches("\nisthmus_store_drive_free_bytes{").count();
    until("its drive does not look full", &logs, async || free_space() == 3).await;
    assert!(answers(&fourth, &["nodes"], 2, "UNKNOWN"));
    let all_are_needed = async || (0..3).all(|node| minio_probes(node) == [200, 200, 200, 200, 412, 200]);
    until("writes need every remaining node", &logs, all_are_needed).await;
    assert_eq!(third.stop().await.code(), Some(0));
    let is_read_only = async || (0..2).all(|node| minio_probes(node) == [200, 200, 503, 200, 412, 412]);
    until("two nodes only read", &[&first, &second], is_read_only).await;
    let degraded = [("health_status", 0), ("nodes_offline_total", 2), ("drive_online_total", 2)];
    until("MinIO's metrics need no primary", &[&first], async || has_minio_metrics("n0", degraded)).await;
}
