//! Secrets in URLs reach their server, and nothing that a site logs or shows.
use super::{ask, cause_event, present_token, status_text, until_status_has};
use crate::fields::recorder::Recorder;
use crate::fields::{add, patch};
use crate::harness::fleet::Fleet;
use crate::integrations::events::until;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

/// Every secret of these tests contains this word.
const SECRET: &str = "hunter2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_in_urls_are_sent_and_never_shown() {
    let (fleet, requests) = (Fleet::write(&["fra"], 1).await, Recorder::default());
    let site = &fleet.sites[0];
    // The server refuses every request and echoes it.
    let echo = |head: &[u8]| {
        let answer = format!("HTTP/1.1 401 No\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", head.len());
        [answer.as_bytes(), head].concat()
    };
    let origin = format!("https://ann:{SECRET}%40@{}", requests.listen_https(&site.dir.join("s3"), echo).await);
    let url = |path: &str| format!("{origin}/{path}?token={SECRET}-query");
    let service = |path: &str| json!({"url": url(path), "ca_file": "ca.crt"});
    let tier = |class: &str, endpoint: &str| {
        json!({"class": class, "endpoint": endpoint, "bucket": "archive", "access_key": "tier-key",
            "secret_key_file": "secret-key", "ca_file": "ca.crt"})
    };
    site.write("keys", "first:vault:v1:abc");
    site.write("token", &format!("Splunk {SECRET}-token\n"));
    let store = json!({
        "audit_dir": "audit",
        "audit_webhook": {"url": url(&format!("audit/{SECRET}")), "token_file": "token", "ca_file": "ca.crt"},
        "encryption_keys_file": "keys", "encryption_vault": service("vault"),
        "event_receivers": [{"name": "to", "webhook": service(&format!("events/{SECRET}"))}],
        "web_identities": [{"name": "cluster", "issuer": "the-issuer", "audiences": ["isthmus"],
            "keys": url("issuer"), "ca_file": "ca.crt"}],
        "tiers": [tier("COLD", &origin), tier("QUERY", &url("tier")),
            tier("SLASH", &format!("https://127.0.0.1:{SECRET}/x@127.0.0.1:1"))],
    });
    patch(site, "site.yaml", json!({"store": store}));
    add(site, "Peer", "bare", json!({"type": "S3", "s3": {"endpoint": origin}}));
    let traces = [("EXPORTER_OTLP_ENDPOINT", &*origin), ("EXPORTER_OTLP_CERTIFICATE", "ca.crt")];
    for (name, value) in traces.into_iter().chain([("TRACES_SAMPLER", "always_on"), ("BSP_SCHEDULE_DELAY", "50")]) {
        site.set(&format!("OTEL_{name}"), value);
    }
    site.set("HTTPS_PROXY", &format!("socks5://ann:{SECRET}@127.0.0.1:1"));
    site.start().await;
    cause_event(site, "webhook").await;
    let mut shown = vec![present_token(site).await];

    let basic = BASE64_STANDARD.encode(format!("ann:{SECRET}@"));
    for path in ["/events/hunter2?token=hunter2-query", "/vault?token=hunter2-query", "/issuer?", "/v1/traces"] {
        until(path, site, async || requests.has(&[path, &format!("authorization: Basic {basic}")])).await;
    }
    until("audit", site, async || requests.has(&["/audit/", "authorization: Splunk hunter2-token\r"])).await;
    until("the tier is probed", site, async || requests.has(&["PUT /archive/", "Credential=tier-key/"])).await;
    for text in
        ["/*** answered 401", "/vault?*** answered 401", "tier COLD", "tier QUERY", "tier SLASH", "spec.s3.endpoint"]
    {
        until_status_has(site, text).await;
    }
    until("the failed export is logged", site, async || site.log().contains("/v1/traces")).await;
    shown.extend([status_text(site).await, ask(site, "admin", "GET /", "").await, site.metrics().await]);
    site.stop().await;
    for line in shown.iter().chain([&site.log()]).flat_map(|text| text.lines()) {
        assert!(!line.contains(SECRET) && !line.contains(&basic), "{line}");
    }
}

#[tokio::test]
async fn errors_about_invalid_urls_do_not_quote_their_secrets() {
    let url = format!("htps://ann:{SECRET}@127.0.0.1:1/?token={SECRET}");
    let nats = json!({"servers": [format!("ann:{SECRET}@127.0.0.1:1")], "subject": "s3"});
    let unparsable = format!("http://ann:{SECRET}@127.0.0.1:1/a b");
    for store in [
        json!({"audit_dir": "audit", "audit_webhook": {"url": url}}),
        json!({"encryption_keys_file": "keys", "encryption_vault": {"url": url}}),
        json!({"event_receivers": [{"name": "to", "webhook": {"url": url}}]}),
        json!({"event_receivers": [{"name": "to", "webhook": {"url": unparsable}}]}),
        json!({"event_receivers": [{"name": "to", "nats": nats}]}),
        json!({"web_identities": [{"name": "cluster", "issuer": "i", "audiences": ["isthmus"], "keys": url}]}),
        json!({}),
    ] {
        let fleet = Fleet::write(&["fra"], 1).await;
        let site = &fleet.sites[0];
        let mut command = crate::harness::async_command();
        if store == json!({}) {
            command.env("OTEL_EXPORTER_OTLP_ENDPOINT", &url);
        }
        patch(site, "site.yaml", json!({"store": store}));
        command.args(["serve", "--config", "site.yaml"]).current_dir(&site.dir).kill_on_drop(true);
        let output =
            timeout(Duration::from_mins(1), command.output()).await.expect("the site refuses to start").unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains("***@127.0.0.1:1") && !text.contains(SECRET), "{store}: {text}");
    }
}
