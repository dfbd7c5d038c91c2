//! The S3 client of `failover drill run --through`. It runs in the command, so that its requests take the same route as those of real
//! clients.
use crate::shared::target;
use anyhow::{Context, ensure};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use isthmus_backend::s3::connect;
use isthmus_drill::endpoint::ClientView;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const PREFIX: &str = "endpoint/";
const PAUSE: Duration = Duration::from_millis(50);
/// The time limit of one call, with its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a client with the SDK's standard retries for a profile or a URL, after checking that it works.
pub(super) async fn connect(through: &str) -> anyhow::Result<Client> {
    let remote = target::remote(&target::find(through)?)?.context("--through needs a URL or a profile")?;
    let plain = connect::client(&remote.endpoint()?).await.map_err(anyhow::Error::msg)?;
    let timeouts = TimeoutConfig::builder().operation_timeout(CALL_TIMEOUT).build();
    let config = plain.config().to_builder().retry_config(RetryConfig::standard()).timeout_config(timeouts);
    let client = Client::from_conf(config.build());
    client.list_buckets().send().await.with_context(|| format!("cannot list the buckets through {through}"))?;
    Ok(client)
}

/// Writes objects and reads each back until `stop`, and then looks for all of them in a listing.
pub(super) async fn measure(client: &Client, bucket: &str, stop: &CancellationToken) -> ClientView {
    let mut view = ClientView::default();
    let mut unlisted = BTreeSet::new();
    let mut written_at = Instant::now();
    let mut is_last = false;
    while !is_last {
        // The last write begins after the switch back, so that its pause counts too.
        is_last = stop.is_cancelled();
        let key = format!("{PREFIX}{:08}", view.calls);
        let put = client.put_object().bucket(bucket).key(&key).body(key.clone().into_bytes().into()).send().await;
        view.longest_pause_millis = view.longest_pause_millis.max(written_at.elapsed().as_millis() as u64);
        if count(&mut view, put.map(drop).map_err(Into::into)) {
            written_at = Instant::now();
            count(&mut view, read_back(client, bucket, &key).await);
            unlisted.insert(key);
        }
        sleep(PAUSE).await;
    }
    if count(&mut view, remove_listed(client, bucket, &mut unlisted).await) {
        view.lost = unlisted.len() as u64;
    }
    view
}

/// Counts a call, prints the first failure, and returns whether the call succeeded.
fn count(view: &mut ClientView, result: anyhow::Result<()>) -> bool {
    if let (Err(error), 0) = (&result, view.failed) {
        eprintln!("A call of the client failed: {error:#}");
    }
    view.calls += 1;
    view.failed += u64::from(result.is_err());
    result.is_ok()
}

async fn read_back(client: &Client, bucket: &str, key: &str) -> anyhow::Result<()> {
    let content = client.get_object().bucket(bucket).key(key).send().await?.body.collect().await?;
    ensure!(content.to_vec() == key.as_bytes(), "{key} has the wrong content");
    Ok(())
}

async fn remove_listed(client: &Client, bucket: &str, keys: &mut BTreeSet<String>) -> anyhow::Result<()> {
    let mut pages = client.list_objects_v2().bucket(bucket).prefix(PREFIX).into_paginator().send();
    while let Some(page) = pages.try_next().await? {
        for key in page.contents().iter().filter_map(|object| object.key()) {
            keys.remove(key);
        }
    }
    Ok(())
}
