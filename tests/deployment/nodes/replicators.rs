//! Runs two replicators on one journal, each connected to another node.
use super::cluster::{Cluster, write};
use super::sites::Sites;
use crate::deployment::{Process, free_ports, get, listens, until, write_site};
use isthmus_report::resources::LagHistory;
use std::fs;
use std::net::Ipv4Addr;
use test_support::postgres::Server;

/// A loopback address that a replicator would not choose by itself.
const POD_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

/// Whether the kernel lists an open or recently closed TCP connection with this address at one end.
fn has_connection(ip: Ipv4Addr, port: u16) -> bool {
    let address = format!("{:08X}:{port:04X}", u32::from_ne_bytes(ip.octets()));
    fs::read_to_string("/proc/net/tcp").unwrap().contains(&address)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: waits for leases, and needs PostgreSQL"]
async fn a_second_replicator_continues_a_link_whose_owner_dies_with_the_primary() {
    let server = Server::start(&[]).await.expect("start PostgreSQL");
    let journal = format!(
        "journal: {{postgres: {{url_file: \"{}\", tls: \"off\"}}}}\nadmin_socket: admin.sock\n",
        server.url_file().display()
    );
    let sites = Sites::start(false).await;
    let cluster = Cluster::start(&sites.a.dir, sites.api, |_, _| {});
    let file = sites.a.dir.join("replicator.yaml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + &journal).unwrap();
    let owner = sites.start_replicator();
    cluster.until_healthy().await;
    let at_a = cluster.client(1).await;
    let mut acked = vec![write(&at_a, "replicated").await];
    sites.until_equal(&at_a, &owner, &acked).await;

    let machine = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(sites.root.path().join("certs"), machine.path().join("certs")).unwrap();
    let [peer, admin] = free_ports();
    let file = write_site(machine.path(), "a", "b", sites.api[0], peer, sites.b.peer_port).join("replicator.yaml");
    fs::write(&file, listens(peer, admin) + &journal).unwrap();
    let socket = file.with_file_name("admin.sock");
    let standby = Process::start("replicator", file);
    let is_ready = async || get(admin, "/readyz").is_some_and(|(status, _)| status == 200);
    until("the second replicator is ready", &[&standby], is_ready).await;
    let knows_lag = async || {
        let links: Vec<LagHistory> = crate::harness::socket::get(&socket, "/lag-history").await.unwrap_or_default();
        links.iter().any(|link| link.lag_seconds.iter().any(Option::is_some))
    };
    until("the second replicator records the lag of the owner's link", &[&standby], knows_lag).await;
    assert_eq!(get(admin, "/lag-history").map(|(status, _)| status), Some(404), "only the socket has this route");

    cluster.move_primary(3).await;
    acked.push(write(&at_a, "in-flight").await);
    owner.kill().await;
    cluster.nodes[3].kill().await;
    acked.push(write(&at_a, "afterwards").await);
    sites.until_equal(&at_a, &standby, &acked).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_standby_takes_the_journal_in_the_store_over_and_fences_its_earlier_owner() {
    const IN_STORE: &str = "journal_in_store: true\n";
    let sites = Sites::start(false).await;
    let cluster = Cluster::start(&sites.a.dir, sites.api, |_, _| {});
    let first = sites.start_replicator();
    cluster.until_healthy().await;
    let at_a = cluster.client(1).await;
    let mut acked = vec![write(&at_a, "with-a-local-journal").await];
    sites.until_equal(&at_a, &first, &acked).await;

    // A rollout starts the new pod before it updates the one that has the journal.
    let machine = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(sites.root.path().join("certs"), machine.path().join("certs")).unwrap();
    let [peer, admin] = free_ports();
    let file = write_site(machine.path(), "a", "b", sites.api[0], peer, sites.b.peer_port).join("replicator.yaml");
    // `ISTHMUS_POD_IP` applies only to a listener on all addresses, as in a pod.
    let listeners = format!("peer_listen: \"0.0.0.0:{peer}\"\nadmin_listen: \"127.0.0.1:{admin}\"\n");
    fs::write(&file, listeners + IN_STORE).unwrap();
    // Every takeover fails while a directory is in the place of the working copy.
    let working_copy = file.with_file_name("journal.sqlite");
    fs::create_dir(&working_copy).unwrap();
    let second = Process::of_config("replicator", &file);
    second.set("ISTHMUS_POD_IP", &POD_IP.to_string());
    second.spawn();
    let answers =
        |status: u16, text: &str| get(admin, "/readyz").is_some_and(|it| it.0 == status && it.1.contains(text));
    until("a standby that cannot take over is not ready", &[&second], async || answers(503, "cannot take over")).await;
    fs::remove_dir(&working_copy).unwrap();
    second.until_logged("without journal_in_store is active").await;
    until("a standby that only waits is ready", &[&second], async || answers(200, "standing by")).await;
    assert_eq!(first.stop().await.code(), Some(0));
    fs::write(first.config(), fs::read_to_string(first.config()).unwrap() + IN_STORE).unwrap();
    first.spawn();
    first.until_logged("This replicator is active").await;
    second.until_status("the standby passes commands on", |report| report.is_healthy()).await;

    first.signal("-STOP").await;
    acked.push(write(&at_a, "while-it-hangs").await);
    sites.until_equal(&at_a, &second, &acked).await;
    first.signal("-CONT").await;
    first.until_logged("The journal has another owner").await;
    // The peer knows only the address of the first, which now stands by.
    acked.push(write(&sites.b.s3, "from-the-peer").await);
    sites.until_equal(&at_a, &second, &acked).await;
    until("the first relays the peer to the second's pod IP", &[&first], async || has_connection(POD_IP, peer)).await;

    cluster.move_primary(0).await;
    tokio::join!(second.kill(), cluster.nodes[0].kill());
    acked.push(write(&at_a, "afterwards").await);
    sites.until_equal(&at_a, &first, &acked).await;
}
