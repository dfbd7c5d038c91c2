//! Reads S3 events from an SQS queue, with long polling and the JSON protocol.
//!
//! A message is deleted once its hints are in memory. If the process then dies, a scan finds the changes.
use super::followers::Followers;
use super::{RETRY_AFTER, record, record_pass};
use crate::s3::Endpoint;
use crate::s3::rest::Rest;
use anyhow::{Context, Result, anyhow, ensure};
use backon::{ConstantBuilder, Retryable};
use hyper::{Method, Uri};
use serde_json::{Value, json};
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::time::Instant;

/// The longest poll that SQS allows.
const WAIT_SECONDS: u64 = 20;
const TIMEOUT: Duration = Duration::from_secs(WAIT_SECONDS + 15);
/// The most messages that SQS returns at once.
const BATCH: usize = 10;
/// The number of concurrent requests while the queue has a backlog.
const READERS_MAX: usize = 16;
/// How long a message that stays in the queue is reported. SQS hides it for a while after each read.
const PROBLEM_SHOWN: Duration = Duration::from_mins(5);
/// A full batch of the largest messages, with space for JSON escapes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Delivers the queue's events to the followers of their buckets.
pub(super) async fn follow(store: &Rest, url: &str, followers: &Followers, worker: &Worker) {
    let report = |error: Option<String>| {
        record_pass(worker, error.as_ref());
        followers.all().iter().for_each(|follower| follower.set_state(Some("sqs"), error.clone()));
    };
    loop {
        if let Err(error) = read(store, url, followers, &report).await {
            report(Some(format!(
                "cannot read the SQS queue {url}: {error:#}; check changes.sqs.queueURL, and allow sqs:ReceiveMessage \
                 and sqs:DeleteMessage"
            )));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

async fn read(store: &Rest, url: &str, followers: &Followers, report: &(dyn Fn(Option<String>) + Sync)) -> Result<()> {
    let rest = Rest::new(&endpoint_of(store.endpoint(), url)?).await.map_err(|error| anyhow!(error))?;
    let queue = Queue { rest, url, followers };
    // The first request does not wait, so that the feed's state is known at once.
    let mut wait_seconds = 0;
    let mut readers = 1;
    let mut problem = None;
    loop {
        let batches: Vec<_> = (0..readers).map(|_| queue.read_batch(wait_seconds)).collect();
        let batches = futures::future::try_join_all(batches).await?;
        problem = batches.iter().find_map(|batch| Some((batch.problem.clone()?, Instant::now()))).or(problem);
        report(problem.clone().filter(|(_, at)| at.elapsed() < PROBLEM_SHOWN).map(|(text, _)| text));
        let has_backlog = batches.iter().any(|batch| batch.messages == BATCH);
        (readers, wait_seconds) = if has_backlog { (READERS_MAX, 0) } else { (1, WAIT_SECONDS) };
    }
}

/// Returns the queue's endpoint with the store's credentials. At AWS, the queue's host name contains its region.
fn endpoint_of(store: &Endpoint, url: &str) -> Result<Endpoint> {
    let url: Uri = url.parse()?;
    let (scheme, authority) = url.scheme().zip(url.authority()).context("the URL has no host")?;
    let mut endpoint = Endpoint { url: format!("{scheme}://{authority}"), ..store.clone() };
    if authority.host().contains(".amazonaws.com")
        && let Some(region) = authority.host().split('.').skip_while(|label| !label.starts_with("sqs")).nth(1)
    {
        endpoint.region = region.into();
    }
    Ok(endpoint)
}

struct Queue<'a> {
    rest: Rest,
    url: &'a str,
    followers: &'a Followers,
}

struct Batch {
    messages: usize,
    /// Why some messages stay in the queue.
    problem: Option<String>,
}

impl Queue<'_> {
    async fn read_batch(&self, wait_seconds: u64) -> Result<Batch> {
        let request = json!({"QueueUrl": self.url, "MaxNumberOfMessages": BATCH, "WaitTimeSeconds": wait_seconds});
        let response = self.call("ReceiveMessage", request).await?;
        let messages = response["Messages"].as_array().map_or(&[][..], Vec::as_slice);
        let mut read = Vec::new();
        let mut problem = None;
        for message in messages {
            // Other messages are not deleted, because the URL may name another application's queue by mistake.
            let Some(events) = message["Body"].as_str().and_then(record::parse_queued) else {
                problem = Some(format!("{} has messages that are not S3 events; use a dedicated queue", self.url));
                continue;
            };
            for event in events {
                self.followers.of(&event.bucket).iter().for_each(|follower| follower.deliver(event.hint.clone()));
            }
            read.push(json!({"Id": read.len().to_string(), "ReceiptHandle": message["ReceiptHandle"]}));
        }
        if !read.is_empty()
            && let Err(error) = self.call("DeleteMessageBatch", json!({"QueueUrl": self.url, "Entries": read})).await
        {
            problem = Some(format!("cannot delete messages from {}: {error:#}; allow sqs:DeleteMessage", self.url));
        }
        Ok(Batch { messages: messages.len(), problem })
    }

    /// Sends a request, and repeats it twice if it fails.
    async fn call(&self, action: &str, body: Value) -> Result<Value> {
        let pauses = ConstantBuilder::default().with_delay(Duration::from_millis(200)).with_max_times(2);
        (|| self.call_once(action, &body)).retry(pauses).await
    }

    async fn call_once(&self, action: &str, body: &Value) -> Result<Value> {
        let request = self.rest.path(Method::POST, "/").service("sqs").inactivity_timeout(TIMEOUT);
        let request = request.header("x-amz-target", format!("AmazonSQS.{action}"));
        let request = request.header("content-type", "application/x-amz-json-1.0").bytes(body.to_string().into());
        let response = request.send_unchecked().await?;
        let status = response.status;
        let body = response.bytes(RESPONSE_BYTES_MAX).await?;
        let body: Value = serde_json::from_slice(&body).map_err(|_| anyhow!("HTTP {status} without a JSON body"))?;
        ensure!(status.is_success(), "HTTP {status} {}", body["__type"].as_str().unwrap_or_default());
        Ok(body)
    }
}
