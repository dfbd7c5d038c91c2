//! Tests the Peer fields that control whether a connection is established and when it counts as lost.
use super::{add, add_credentials, link, merged, patch, peer, read};
use crate::harness::Site;
use crate::harness::fleet::shape::Shape;
use crate::harness::fleet::{ACCESS_KEY, BUCKET, Fleet, SECRET_KEY, TRUST_DOMAIN};
use crate::integrations::events::until;
use isthmus_support::certificate;
use serde_json::json;
use std::cell::RefCell;
use std::fs;

/// Waits until a peer is down with an error that contains `expected`, and returns the error.
async fn fails_with(site: &Site, name: &str, expected: &str) -> String {
    let error = RefCell::new(String::new());
    until(&format!("Peer {name} fails with {expected:?}"), site, async || {
        error.replace(peer(site, name).await.and_then(|peer| peer.last_error).unwrap_or_default());
        error.borrow().contains(expected)
    })
    .await;
    error.take()
}

/// Every Peer dials the same site and differs from the working one in a single reference or name. Each also needs a
/// siteID of its own, which is compared only after the TLS handshake has succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tls_fields_of_a_peer_decide_whom_it_trusts_and_what_it_presents() {
    const WRONG_SITE: &str = "site ID ams";
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let untrusted = fra.dir.join("refs/secrets");
    certificate::make(&untrusted, TRUST_DOMAIN, &[("fra", &["127.0.0.1"])]).expect("create another CA");
    for (key, file) in [("right.crt", fra.dir.join("ca.crt")), ("other.crt", untrusted.join("ca.crt"))] {
        fra.write(&format!("refs/configmaps/trust/{key}"), &fs::read_to_string(file).expect("read a CA"));
    }
    let in_config_map = |key: &str| json!({"kind": "ConfigMap", "name": "trust", "key": key});
    let cases = [
        ("site-id", json!({}), WRONG_SITE),
        ("right-ca", json!({"caRef": in_config_map("right.crt")}), WRONG_SITE),
        ("other-ca", json!({"caRef": in_config_map("other.crt")}), "invalid peer certificate"),
        ("missing-crl", json!({"crlRef": in_config_map("list.crl")}), "configmaps/trust/list.crl"),
        ("server-name", json!({"serverName": "other.test"}), "not valid for name \"other.test\""),
        ("identity", json!({"identities": ["spiffe://other.test/site/ams/replicator"]}), "spiffe://"),
        ("client", json!({"clientSecretRef": {"name": "fra"}}), "fatal alert"),
    ];
    let working = read(fra, "rules/peer-ams.yaml")["spec"].take();
    for (name, tls, _) in &cases {
        add(fra, "Peer", name, merged(working.clone(), json!({"replicator": {"siteID": name, "tls": tls}})));
    }
    ams.start().await;
    fra.start().await;
    until("the unchanged Peer connects", fra, async || peer(fra, "ams").await.is_some_and(|ams| ams.is_up)).await;
    for (name, _, error) in cases {
        let said = fails_with(fra, name, error).await;
        assert_eq!(said.contains(WRONG_SITE), error == WRONG_SITE, "Peer {name}: {said}");
    }
}

/// Every Peer is the S3 API of the same site, which has its own region and CA.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fields_of_an_s3_peer_decide_how_it_is_reached_and_probed() {
    let fleet = Fleet::write_as(&["fra", "ams"], 1, Shape::default()).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    patch(ams, "site.yaml", json!({"store": {"region": "eu-north-1", "s3_tls_dir": "s3"}}));
    ams.start().await;
    add_credentials(fra, "keys", ACCESS_KEY, SECRET_KEY);
    fra.write("refs/configmaps/trust/root.pem", &fs::read_to_string(ams.dir.join("ca.crt")).expect("read the CA"));
    let base = json!({"endpoint": format!("https://{}", read(ams, "ports.json")["s3"].as_str().expect("an address")),
        "region": "eu-north-1", "dialect": "AWS", "credentialsSecretRef": {"name": "keys"},
        "caRef": {"kind": "ConfigMap", "name": "trust", "key": "root.pem"},
        "probe": {"interval": "1s", "timeout": "900ms", "failureThreshold": 1}});
    let cases = [
        ("base", json!({})),
        ("interval", json!({"probe": {"interval": "1h"}})),
        ("threshold", json!({"probe": {"failureThreshold": 20}})),
        ("timeout", json!({"probe": {"timeout": "1ms"}})),
        ("region", json!({"region": "eu-west-1"})),
        ("dialect", json!({"dialect": "MinIO"})),
    ];
    for (name, s3) in &cases {
        add(fra, "Peer", name, json!({"type": "S3", "s3": merged(base.clone(), s3.clone())}));
    }
    let destinations = cases.map(|(name, _)| json!({"peer": name}));
    add(
        fra,
        "ReplicationRule",
        "out",
        json!({"siteRef": {"name": "fra"}, "bucket": BUCKET, "destinations": destinations}),
    );
    fra.start().await;
    let is_up =
        async |name: &str| link(fra, "out", name).await.is_some() && peer(fra, name).await.is_some_and(|p| p.is_up);
    let is_refused = async || link(fra, "out", "region").await.is_some_and(|link| link.is_held());
    until("requests signed for another region are refused", fra, is_refused).await;
    fails_with(fra, "dialect", "does not keep version ids in the dialect MinIO").await;
    for name in ["interval", "threshold", "base"] {
        until(&format!("Peer {name} is up"), fra, async || is_up(name).await).await;
    }

    ams.signal("-STOP").await;
    fails_with(fra, "timeout", "no response within 0s").await;
    until("one failed probe marks the Peer as down", fra, async || !is_up("base").await).await;
    assert!(is_up("interval").await, "it is not probed within the hour");
    assert!(is_up("threshold").await, "it tolerates more failed probes");
}
