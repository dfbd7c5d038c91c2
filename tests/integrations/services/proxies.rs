//! `HTTPS_PROXY` and `HTTP_PROXY`. The servers have names that only the test's proxy maps to loopback.
use super::{address, cause_event, present_token, status_text, until_status_has};
use crate::fields::recorder::{Recorder, acceptor, read_until};
use crate::fields::{add, add_credentials, patch};
use crate::harness::fleet::{ACCESS_KEY, BUCKET, Fleet, SECRET_KEY};
use crate::integrations::events::until;
use serde_json::json;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;

/// `ann:hunter2` in base64.
const LOGIN: &str = "Basic YW5uOmh1bnRlcjI=";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outside_services_are_reached_through_the_proxy_and_loopback_is_not() {
    let (fleet, other) = (Fleet::write(&["fra"], 1).await, Fleet::start(&["target"], 1).await);
    let (site, target) = (&fleet.sites[0], &other.sites[0]);
    let (served, proxied) = (Recorder::default(), Recorder::default());
    let hosts = ["hooks.test", "vault.test", "issuer.test", "127.0.0.1"];
    isthmus_support::certificate::make(&site.dir.join("web"), "test", &[("web", &hosts)]).unwrap();
    let tls = acceptor(&site.dir.join("web/web/s3"));
    let serve = move |stream, served: Recorder| {
        let handshake = tls.accept(stream);
        async move {
            let mut stream = handshake.await?;
            served.record(&read_until(&mut stream, "\r\n\r\n").await?);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
        }
    };
    let (web, s3) = (served.listen(serve).await, address(target, "s3").parse().unwrap());
    let relay = move |mut client: TcpStream, proxied: Recorder| async move {
        let head = read_until(&mut client, "\r\n\r\n").await?;
        proxied.record(&head);
        if head.starts_with(b"CONNECT denied.test") {
            return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
        }
        let is_tunnel = head.starts_with(b"CONNECT");
        let mut server = TcpStream::connect(if is_tunnel { web } else { s3 }).await?;
        if is_tunnel {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        } else {
            server.write_all(&head).await?;
        }
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    };
    let proxy = format!("http://ann:hunter2@{}", proxied.listen(relay).await);
    for (name, value) in
        [("HTTPS_PROXY", &*proxy), ("HTTP_PROXY", ""), ("http_proxy", &proxy), ("NO_PROXY", ""), ("no_proxy", "")]
    {
        site.set(name, value);
    }

    let service = |url: &str| json!({"url": url, "ca_file": "web/ca.crt"});
    let tier = |class: &str, endpoint: &str| {
        json!({"class": class, "endpoint": endpoint, "bucket": BUCKET, "prefix": class, "access_key": ACCESS_KEY,
            "secret_key_file": "secret-key"})
    };
    site.write("keys", "first:vault:v1:abc");
    let store = json!({
        "audit_dir": "audit", "audit_webhook": service(&format!("https://{web}/audit")),
        "encryption_keys_file": "keys", "encryption_vault": service("https://vault.test:8200/vault"),
        "event_receivers": [{"name": "to", "webhook": service("https://hooks.test/events")}],
        "web_identities": [{"name": "cluster", "issuer": "the-issuer", "audiences": ["isthmus"],
            "keys": "https://issuer.test/issuer", "ca_file": "web/ca.crt"}],
        "tiers": [tier("COLD", "http://tier.test"), tier("DENIED", "https://denied.test")],
    });
    patch(site, "site.yaml", json!({"store": store}));
    add_credentials(site, "target", ACCESS_KEY, SECRET_KEY);
    let s3 =
        json!({"endpoint": "http://target.test:9000", "pathStyle": true, "credentialsSecretRef": {"name": "target"}});
    add(site, "Peer", "target", json!({"type": "S3", "s3": s3}));
    let rule = json!({"siteRef": {"name": "fra"}, "bucket": BUCKET, "destinations": [{"peer": "target"}]});
    add(site, "ReplicationRule", "out", rule);
    site.start().await;
    until("the target is up", site, async || site.status().await.is_ok_and(|s| s.peers.iter().any(|p| p.is_up))).await;
    cause_event(site, "webhook").await;
    present_token(site).await;

    for request in ["POST /events ", "POST /vault ", "GET /issuer ", "POST /audit "] {
        until(request, site, async || served.has(&[request])).await;
    }
    let tunnels = ["CONNECT hooks.test:443 ", "CONNECT vault.test:8200 ", "CONNECT issuer.test:443 "];
    for request in tunnels.into_iter().chain(["PUT http://tier.test/orders/COLD", " http://target.test:9000/orders"]) {
        until(request, site, async || proxied.has(&[request, LOGIN])).await;
    }
    until("the object is replicated", site, async || !target.s3().ids(BUCKET, "a.csv").await.is_empty()).await;
    assert!(!proxied.has(&[&web.to_string()]) && !served.has(&[LOGIN]), "{proxied:?} {served:?}");
    until_status_has(site, "cannot reach denied.test through the proxy HTTPS_PROXY=http://***@127.0.0.1").await;
    assert!(!(status_text(site).await + &site.log()).contains("hunter2"));
}
