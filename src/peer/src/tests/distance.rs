//! Tests connection pools, priorities and compression over a simulated long-distance network.
use super::network::{CONNECTION_BYTES_PER_SECOND, Health, Network, ROUND_TRIP};
use super::rig::{Rig, TRUST, accept_all, drain, object};
use crate::client::meter::Bottleneck;
use crate::client::{Connection, Error, PeerClient, Priority};
use crate::connection::{Ended, read_first_frame, write_first_frame};
use crate::frame::{Hello, Message, PoolRole};
use crate::server::{Refusal, Settings};
use crate::{Ack, Outgoing};
use futures::FutureExt;
use futures::future::join_all;
use isthmus_support::certificate;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_core::identity::Identity;
use storage_model::version::Encryption;
use tokio::time::{Instant, sleep, timeout};

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

async fn start(replicators: usize) -> (Rig, Arc<Network>, Connection) {
    let rig = Rig::new(accept_all()).await;
    let network = Network::start(&rig, replicators);
    let connection = network.connect(&rig).await;
    (rig, network, connection)
}

/// Returns an object that is marked as encrypted with SSE-C, and therefore crosses the network at its full size.
fn encrypted(size: usize) -> Outgoing {
    let mut outgoing = object("key", size);
    outgoing.version.birth.as_mut().unwrap().encryption = Some(Encryption::by_customer(Vec::new()));
    outgoing
}

/// Sends a bulk object, and returns how many connections would have to run at their full rate to be as fast.
async fn speedup(connection: &Connection, size: usize) -> f64 {
    let since = Instant::now();
    let ack = timeout(SECOND * 600, connection.push_in(encrypted(size), None, Priority::Bulk)).await;
    assert_eq!(ack.unwrap().unwrap(), Ack::Applied);
    size as f64 / since.elapsed().as_secs_f64() / CONNECTION_BYTES_PER_SECOND
}

#[tokio::test(start_paused = true)]
async fn one_object_uses_many_connections_which_close_afterwards() {
    for replicators in [1, 3] {
        let (rig, network, connection) = start(replicators).await;
        let speedup = speedup(&connection, 12 * MIB).await;
        assert!(speedup > 12.0, "{speedup} with {replicators} replicators");
        assert_eq!(connection.stats().bottleneck, Some(Bottleneck::Network));
        sleep(SECOND * 40).await;
        assert_eq!((network.open_connections(), connection.stats().connections), (3, 3));
        assert_eq!(connection.stats().bottleneck, None);
        drop(connection);
        sleep(SECOND * 3).await;
        assert_eq!((network.open_connections(), rig.client_tasks.len()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_pool_keeps_to_its_limit_and_leaves_ports_free_behind_a_nat() {
    const PORTS: usize = 21;
    for (limit, peak, last) in [(Some(6), 6, 6), (None, PORTS, 11)] {
        let rig = Rig::new(accept_all()).await;
        let network = Network::start(&rig, 1);
        let (nat, identity) = (network.clone(), Arc::new(rig.identity("fra").await));
        let open = move || {
            let stream = (nat.open_connections() < PORTS).then(|| nat.open());
            std::future::ready(stream.ok_or_else(|| std::io::Error::other("no port is free")))
        };
        let connection = PeerClient::connect_over(open(), &rig.target(), &identity, &rig.client_tasks).await.unwrap();
        let connection =
            connection.with_more_streams(open).with_pool(limit, rig.target(), identity, rig.client_tasks.clone());
        let mut most = 0;
        let mut sending = std::pin::pin!(speedup(&connection, 12 * MIB));
        while timeout(SECOND / 20, &mut sending).await.is_err() {
            most = most.max(network.open_connections());
        }
        assert_eq!((most, network.open_connections()), (peak, last));
    }
}

#[tokio::test(start_paused = true)]
async fn urgent_versions_overtake_bulk_ones() {
    let (rig, _network, connection) = start(1).await;
    let bulk = [[3 * MIB; 4], [MIB; 4]].concat().into_iter().chain([20_000; 300]);
    let bulk = join_all(bulk.map(|size| speedup(&connection, size)));
    let urgent = async {
        for _ in 0..10 {
            let ack = timeout(ROUND_TRIP * 2, connection.push(encrypted(4096))).await;
            assert_eq!(ack.unwrap().unwrap(), Ack::Applied);
        }
        assert_eq!(connection.push(encrypted(MIB / 2)).await.unwrap(), Ack::Applied);
    };
    tokio::select! {
        biased;
        _ = bulk => panic!("the urgent versions waited for all others"),
        () = urgent => {}
    }
    let arrived = rig.counters.bytes_in.load(std::sync::atomic::Ordering::Relaxed);
    assert!(arrived < 8 * MIB as u64, "{arrived} bytes went ahead");
}

#[tokio::test(start_paused = true)]
async fn members_that_stall_or_are_reset_cost_little() {
    for fault in [Health::Stalled, Health::Reset] {
        let (_rig, network, connection) = start(1).await;
        let faults = async {
            for second in 1..4 {
                sleep(SECOND).await;
                network.set(fault, |number| number % 8 == second);
            }
        };
        let (speedup, ()) = tokio::join!(speedup(&connection, 8 * MIB), faults);
        assert!(speedup > 6.0, "{speedup}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_pool_fails_its_transfers_and_is_opened_again() {
    for fault in [Health::Stalled, Health::Reset] {
        let (_rig, network, connection) = start(1).await;
        speedup(&connection, MIB).await;
        sleep(SECOND * 40).await;
        network.set(fault, |number| number > 0);
        // New members can also replace the stalled ones in time.
        let first = timeout(SECOND * 30, connection.push(encrypted(MIB))).await.unwrap();
        assert_matches!(first, Ok(Ack::Applied) | Err(Error::PeerGone(_)));
        assert!(speedup(&connection, 2 * MIB).await > 2.0);
        assert_eq!(connection.closed().now_or_never(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_down_only_when_all_connections_are_silent() {
    let (_rig, network, connection) = start(1).await;
    speedup(&connection, MIB).await;
    network.set(Health::Stalled, |number| number == 0);
    for _ in 0..10 {
        tokio::join!(speedup(&connection, 50_000), sleep(SECOND));
    }
    network.set(Health::Stalled, |_| true);
    let pushed = timeout(SECOND * 5, connection.push_in(encrypted(10_000), None, Priority::Bulk)).await.unwrap();
    assert_matches!(pushed, Err(Error::PeerGone(Ended::Silent)));
    assert_eq!(connection.closed().await, Ended::Silent);
}

#[tokio::test(start_paused = true)]
async fn the_main_connection_carries_everything_if_no_other_can_be_opened() {
    let (rig, network, _other) = start(1).await;
    let identity = Arc::new(rig.identity("fra").await);
    let opening = async { Ok(network.open()) };
    let connection = PeerClient::connect_over(opening, &rig.target(), &identity, &rig.client_tasks).await.unwrap();
    let dropped = std::future::pending::<std::io::Result<tokio::io::DuplexStream>>;
    let connection =
        connection.with_more_streams(dropped).with_pool(None, rig.target(), identity, rig.client_tasks.clone());
    speedup(&connection, MIB).await;
    for _ in 0..4 {
        assert!(speedup(&connection, MIB).await > 0.8);
    }
}

#[tokio::test(start_paused = true)]
async fn only_plaintext_is_compressed() {
    let (_rig, _network, connection) = start(1).await;
    speedup(&connection, 4 * MIB).await;
    assert_eq!(connection.stats().totals.compression_saved_bytes, 0);
    for ack in join_all([8 * MIB, MIB, 200_000].map(|size| connection.push(object("key", size)))).await {
        assert_eq!(ack.unwrap(), Ack::Applied);
    }
    assert!(connection.stats().totals.compression_saved_bytes > 5 * MIB as u64);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_at_either_end_is_named() {
    let rig = Rig::new(|incoming| Box::pin(sleep(SECOND * 20).then(|()| drain(incoming)))).await;
    let connection = Network::start(&rig, 1).connect(&rig).await;
    connection.push(object("key", 4096)).await.unwrap();
    assert_eq!(connection.stats().bottleneck, Some(Bottleneck::PeerStore));
    let unreadable = Outgoing { body: Some(Box::pin(futures::stream::pending())), ..object("key", 4096) };
    assert!(timeout(SECOND * 10, connection.push(unreadable)).await.is_err());
    assert_eq!(connection.stats().bottleneck, Some(Bottleneck::Source));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn twenty_peers_fit_the_limits_of_one_listener() {
    let (rig, network, _idle) = start(1).await;
    let peers = join_all((0..20).map(|_| network.connect(&rig))).await;
    let speedups = join_all(peers.iter().map(|peer| speedup(peer, MIB))).await;
    assert!(speedups.iter().all(|speedup| *speedup > 1.5), "{speedups:?}");
    assert_eq!(rig.counters.refused(Refusal::ConnectionLimit), 0);
}

#[tokio::test(start_paused = true)]
async fn only_its_own_peer_joins_a_pool_and_only_while_its_certificate_is_trusted() {
    let (rig, network, _connection) = start(1).await;
    let other_ca = certificate::authority("york").unwrap();
    let york = rig.signed(&other_ca, "nyc", &certificate::spiffe_id(TRUST, "nyc")).await;
    let [ours, theirs] = ["ams/ca.crt", "nyc-ca.crt"].map(|file| rig.certificates.path().join(file));
    std::fs::write(&theirs, other_ca.pem()).unwrap();
    rig.identity.trust(vec![theirs.into()]).await.unwrap();
    let greet = async |identity: &Identity, site: &str, role: &PoolRole| {
        let connector = tokio_rustls::TlsConnector::from(identity.configs().client);
        let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), network.open()).await.ok()?;
        let hello =
            Hello { versions: (1, 1), site: site.into(), features: vec![role.to_feature()], ..Hello::default() };
        write_first_frame(&mut stream, Message::Hello(hello)).await.ok()?;
        let Message::Hello(answer) = read_first_frame(&mut stream).await.ok()?.0.message else { return None };
        Some((PoolRole::among(&answer.features), stream))
    };
    let frankfurt = rig.identity("fra").await;
    let (member, _first) = greet(&frankfurt, "fra", &PoolRole::New).await.unwrap();
    let member = member.unwrap();
    assert_eq!(greet(&frankfurt, "fra", &member).await.unwrap().0, Some(member.clone()));
    assert_eq!(greet(&york, "nyc", &member).await.unwrap().0, None);
    std::fs::write(ours, other_ca.pem()).unwrap();
    assert!(rig.identity.reload().await.unwrap());
    assert!(greet(&frankfurt, "fra", &member).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn no_connection_of_a_certificate_that_is_no_longer_trusted_outlasts_the_lifetime() {
    let settings = Settings { lifetime: SECOND * 6, drain: SECOND, ..Settings::default() };
    let rig = Rig::with(settings, accept_all()).await;
    let network = Network::start(&rig, 1);
    let connection = network.connect(&rig).await;
    speedup(&connection, MIB).await;
    assert!(network.open_connections() > 3);
    std::fs::write(rig.certificates.path().join("ams/ca.crt"), certificate::authority("other").unwrap().pem()).unwrap();
    assert!(rig.identity.reload().await.unwrap());
    let unfinished = connection.push_in(super::rig::stalled("key", 4 * MIB, 0), None, Priority::Bulk);
    let pushed = timeout(settings.lifetime + settings.drain, unfinished).await.unwrap();
    match pushed {
        Ok(crate::Ack::Retry { why, .. }) => assert!(why.message.contains("the connection closed"), "{why:?}"),
        other => assert_matches!(other, Err(Error::PeerGone(_))),
    }
    sleep(SECOND * 3).await;
    assert_eq!(network.open_connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn more_requests_than_the_peer_allows_at_once_wait_for_their_turn() {
    let (_rig, _network, connection) = start(1).await;
    for answer in join_all((0..300).map(|_| connection.exchange_roles(Vec::new()))).await {
        answer.unwrap();
    }
}
