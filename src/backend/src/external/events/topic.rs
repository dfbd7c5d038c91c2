//! Makes Ceph push a bucket's events to the replicator, by creating a topic and a notification.
//!
//! Ceph adds a notification to those that a bucket already has, so the others are not touched. The topic is not persistent,
//! because Ceph refuses writes once the queue of a persistent topic is full.
use super::followers::Follower;
use super::{RETRY_AFTER, record_pass};
use crate::s3::rest::Rest;
use crate::s3::xml::Element;
use anyhow::{Context, Result, ensure};
use hyper::Method;
use sha2::{Digest, Sha256};
use std::path::Path;
use std::time::Duration;
use storage_core::percent::encode_component;
use storage_core::text_file;
use storage_core::worker::Worker;

/// The time between checks that the token is unchanged and the notification still exists.
const CHECK_EVERY: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Reads the token that notifications must carry.
pub(super) async fn read_token(file: &Path) -> Result<String> {
    let token = text_file::read_async(file).await.unwrap_or_default();
    ensure!(
        !token.trim().is_empty(),
        "cannot read a token from {}; check changes.webhook.tokenSecretRef",
        file.display()
    );
    Ok(token.trim().into())
}

/// Checks the token periodically and, with a `url`, keeps the bucket's notification set up.
pub(super) async fn maintain(
    rest: &Rest,
    events: &super::Events,
    token_file: &Path,
    url: Option<&str>,
    follower: &Follower,
    worker: &Worker,
) {
    let mut installed_token = None;
    loop {
        let check = async {
            let token = read_token(token_file).await?;
            let Some(url) = url else { return anyhow::Ok(token) };
            let is_current = installed_token.as_ref() == Some(&token);
            let has_changed = install(rest, &follower.bucket, url, &token, is_current).await.context(
                "cannot set up the notification (check the endpoint, allow s3:GetBucketNotification, \
                 s3:PutBucketNotification and, where Ceph knows it, sns:CreateTopic and sns:Publish, or remove \
                 changes.webhook.url and create it yourself)",
            )?;
            if has_changed && installed_token.is_some() {
                follower.hints.rescan();
            }
            Ok(token)
        };
        let checked = check.await;
        let error = checked.as_ref().err().map(|error| format!("{error:#}"));
        installed_token = checked.ok();
        record_pass(worker, error.as_ref());
        follower.set_state(Some("webhook"), error);
        tokio::time::sleep(if installed_token.is_some() { CHECK_EVERY * events.slowdown() } else { RETRY_AFTER }).await;
    }
}

/// Creates the topic and the notification, unless they exist with the current token. Returns whether it did.
async fn install(rest: &Rest, bucket: &str, url: &str, token: &str, is_token_current: bool) -> Result<bool> {
    // Sites that share a gateway have different URLs.
    let name = format!("isthmus-{}", hex::encode(&Sha256::digest(url)[..6]));
    let notification = |method| rest.object(method, bucket, "").query("notification", "");
    let existing = notification(Method::GET).send().await?.bytes(RESPONSE_BYTES_MAX).await?;
    if is_token_current && String::from_utf8_lossy(&existing).contains(&name) {
        return Ok(false);
    }
    let topic = create_topic(rest, &name, url, token).await?;
    let body = format!(
        "<NotificationConfiguration><TopicConfiguration><Id>{name}</Id><Topic>{topic}</Topic>\
         <Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>\
         </TopicConfiguration></NotificationConfiguration>"
    );
    notification(Method::PUT).bytes(body.into()).send().await?;
    Ok(true)
}

/// Creates or updates a topic, and returns its ARN as XML text. Of the supported stores, only Ceph accepts the request.
async fn create_topic(rest: &Rest, name: &str, url: &str, token: &str) -> Result<String> {
    let form = format!(
        "Action=CreateTopic&Name={name}&Attributes.entry.1.key=push-endpoint&Attributes.entry.1.value={}\
         &Attributes.entry.2.key=OpaqueData&Attributes.entry.2.value={}",
        encode_component(url),
        encode_component(token)
    );
    let request =
        rest.path(Method::POST, "/").service("sns").header("content-type", "application/x-www-form-urlencoded");
    let response = request.bytes(form.into()).send().await?.bytes(RESPONSE_BYTES_MAX).await?;
    let arn = Element::parse_any(&response).ok().and_then(|root| root.texts("TopicArn").pop());
    arn.context("the response to CreateTopic has no TopicArn")
}
