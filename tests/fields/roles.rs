//! Tests the top-level configuration keys: paths, listeners, joining and the rate of background verification.
use super::{link, patch, peer, read, separate_roles};
use crate::harness::fleet::Fleet;
use crate::harness::fleet::shape::Shape;
use crate::harness::{free_ports, http, socket};
use crate::integrations::events::until;
use crate::operations::commands::ended;
use crate::wait;
use anyhow::Context;
use isthmus_report::SiteReport;
use serde_json::json;
use std::fs;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn store_and_replicator_use_their_configured_paths_and_addresses() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    let [s3, api, store_admin, peers, admin] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let store = json!({"store": {"drives": ["disk"], "s3_listen": s3}, "admin_listen": store_admin,
        "ports_file": "store-ports.json"});
    let replicator = json!({"rules_dir": "resources", "refs_dir": "mounted", "journal": "state.db",
        "admin_socket": "control.sock", "peer_listen": peers, "admin_listen": admin, "ports_file": "replicator-ports.json"});
    let processes = separate_roles(site, &api, store, replicator);
    for (from, to) in [("rules", "resources"), ("refs", "mounted")] {
        fs::rename(site.dir.join(from), site.dir.join(to)).expect("rename a directory");
    }
    processes.iter().for_each(|process| process.spawn());
    until("the replicator reaches its store", site, async || {
        let report = socket::get::<SiteReport>(&site.dir.join("control.sock"), "/status").await;
        report.is_ok_and(|report| report.store.is_some())
    })
    .await;
    assert!(site.dir.join("state.db").is_file() && site.dir.join("disk").is_dir());
    for (file, listener, address) in [
        ("store-ports.json", "s3", s3),
        ("store-ports.json", "api", api),
        ("store-ports.json", "admin", store_admin),
        ("replicator-ports.json", "peer", peers),
        ("replicator-ports.json", "admin", admin),
    ] {
        assert_eq!(read(site, file)[listener], address, "{file}: {listener}");
        TcpStream::connect(address).await.expect("the listener is bound");
    }
}

#[tokio::test]
async fn a_site_writes_the_ports_that_the_kernel_chose_to_its_ports_file() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    let any = "127.0.0.1:0";
    patch(site, "site.yaml", json!({"store": {"s3_listen": any}, "peer_listen": any, "admin_listen": any}));
    site.start().await;
    let ports = read(site, "ports.json");
    let address = |listener: &str| ports[listener].as_str().expect(listener);
    assert_eq!(http::send(address("s3"), "GET /minio/health/live", "").await.unwrap().status, 200);
    assert_eq!(http::send(address("admin"), "GET /livez", "").await.unwrap().status, 200);
    TcpStream::connect(address("peer")).await.expect("the listener is bound");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_joins_by_its_token_file_and_is_dialled_at_its_advertised_endpoint() {
    let fleet = Fleet::write_as(&["fra", "ams"], 1, Shape::default()).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let ports: [u16; 2] = free_ports();
    for (site, port) in fleet.sites.iter().zip(ports) {
        patch(site, "site.yaml", json!({"peer_listen": format!("127.0.0.1:{port}")}));
        let listener = json!({"advertisedEndpoint": format!("https://localhost:{port}")});
        patch(site, "rules/site.yaml", json!({"spec": {"listener": listener}}));
    }
    fra.start().await;
    let invitation = ended(&fra.cli(&["peer", "invite", "ams"]).await, 0);
    let token = invitation.split_whitespace().find(|word| word.starts_with("isthmus1-")).expect("a join token");
    ams.write("token", token);
    patch(ams, "site.yaml", json!({"join_token_file": "token"}));
    ams.start().await;
    until("ams joins", ams, async || peer(ams, "fra").await.is_some_and(|fra| fra.is_up)).await;
    assert_eq!(peer(ams, "fra").await.expect("it joined").endpoint, format!("localhost:{}", ports[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn proof_pause_seconds_sets_the_time_between_verification_passes() {
    // Load only lengthens the time between passes, so only a pause below the default shows that the setting is read.
    const PAUSE_MILLIS: u64 = 2_000;
    const DEFAULT_PAUSE_MILLIS: u64 = 5_000;
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    patch(fra, "site.yaml", json!({"proof_pause_seconds": PAUSE_MILLIS / 1_000}));
    tokio::join!(fra.start(), ams.start());

    let mut last_began_at: u64 = 0;
    // A pass is also followed by a rest that grows with the load, up to a minute.
    wait::within(3 * wait::DEADLINE, async || {
        let proof = link(fra, "orders", "ams").await.and_then(|link| link.proof);
        let began_at = proof.map(|proof| proof.began_at).filter(|at| *at > last_began_at);
        let began_at = began_at.context("no further pass has begun")?;
        let gap_millis = began_at - std::mem::replace(&mut last_began_at, began_at);
        assert!(gap_millis >= PAUSE_MILLIS, "two passes began {gap_millis} ms apart");
        anyhow::ensure!(gap_millis < DEFAULT_PAUSE_MILLIS, "the last passes began {gap_millis} ms apart");
        Ok(())
    })
    .await;
}
