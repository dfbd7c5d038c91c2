//! A site together with outside services: proxies, URLs with secrets, and real NATS, Vault and OpenTofu.
//!
//! `just services` installs Vault and OpenTofu below `target`.
mod nats;
mod opentofu;
mod proxies;
mod secrets;
mod vault;

use crate::fields::read;
use crate::harness::fleet::BUCKET;
use crate::harness::{Site, http};
use crate::integrations::events::{configuration, until};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use isthmus_cli::status;
use std::path::{Path, PathBuf};

/// The path of something that `just services` installs.
fn installed(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target").join(path);
    assert!(path.exists(), "{} is missing; run `just services`", path.display());
    path
}

/// Subscribes the bucket to the notification target `to`, and causes one event.
async fn cause_event(site: &Site, kind: &str) {
    let rules = configuration(&format!("arn:minio:sqs::to:{kind}"), &["s3:ObjectCreated:*"]);
    let set = site.s3().client.put_bucket_notification_configuration().bucket(BUCKET);
    set.notification_configuration(rules).send().await.expect("the target is configured");
    site.s3().put("a.csv", Bytes::from("a,b")).await.expect("write an object");
}

/// Presents a token of `the-issuer`, which makes the store fetch that issuer's keys. Returns the response.
async fn present_token(site: &Site) -> String {
    let token =
        [r#"{"alg":"ES256"}"#, r#"{"iss":"the-issuer"}"#, "signature"].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
    let form = format!("Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken={}", token.join("."));
    ask(site, "s3", "POST /\ncontent-type: application/x-www-form-urlencoded", &form).await
}

/// Sends one request to a listener of the site. It returns the whole response.
async fn ask(site: &Site, listener: &str, request: &str, body: &str) -> String {
    http::send(address(site, listener), request, body).await.expect(request).text()
}

fn address(site: &Site, listener: &str) -> String {
    read(site, "ports.json")[listener].as_str().expect("the listener is bound").to_owned()
}

async fn status_text(site: &Site) -> String {
    site.status()
        .await
        .map(|report| format!("{}{}", status::text(&report), serde_json::json!(report)))
        .unwrap_or_default()
}

async fn until_status_has(site: &Site, text: &str) {
    until(text, site, async || status_text(site).await.contains(text)).await;
}
