//! Follows MinIO's listen API: one endless response per bucket, with a JSON message on each line.
use super::followers::Follower;
use super::{Events, RETRY_AFTER, record, record_pass};
use crate::s3::Error;
use crate::s3::rest::Rest;
use futures::TryStreamExt;
use hyper::Method;
use std::time::Duration;
use storage_core::worker::Worker;

const SOURCE: Option<&str> = Some("listen");
/// A connection without a keep-alive message for this long is broken.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The time before a store without the API is asked again.
const UNSUPPORTED_FOR: Duration = Duration::from_mins(10);
const LINE_BYTES_MAX: usize = 1 << 20;

/// Listens to a bucket's events, and reconnects after every failure.
pub(super) async fn follow(rest: &Rest, events: &Events, follower: &Follower, worker: &Worker) {
    // The other buckets register first, because their number sets the interval of the keep-alive messages.
    tokio::task::yield_now().await;
    loop {
        // MinIO sends the response's headers with its first message, so this is also the time to connect.
        let ping_seconds = events.slowdown().to_string();
        let error = match listen(rest, &ping_seconds, follower, worker).await {
            Ok(()) | Err(Error::Refused(_)) => None,
            Err(error @ Error::Denied(_)) => Some(format!(
                "cannot listen to events: {error}; allow s3:ListenBucketNotification, or set changes.events to Disabled"
            )),
            Err(error) => Some(format!(
                "cannot listen to events: {error}; check the store, and that no proxy buffers or ends long responses"
            )),
        };
        record_pass(worker, error.as_ref());
        let (source, pause) = if error.is_some() { (SOURCE, RETRY_AFTER) } else { (None, UNSUPPORTED_FOR) };
        follower.set_state(source, error);
        tokio::time::sleep(pause).await;
    }
}

/// Delivers events until the connection fails. Returns `Ok` only if the store has no listen API.
async fn listen(rest: &Rest, ping_seconds: &str, follower: &Follower, worker: &Worker) -> Result<(), Error> {
    let request = rest.object(Method::GET, &follower.bucket, "").query("ping", ping_seconds);
    let request = request.query("events", "s3:ObjectCreated:*").query("events", "s3:ObjectRemoved:*");
    // Other stores ignore the unknown parameters and list the bucket.
    let response = request.query("max-keys", "0").inactivity_timeout(SILENCE_MAX).send().await?;
    if response.header("content-type").is_some_and(|kind| kind.contains("xml")) {
        return Ok(());
    }
    let mut body = response.stream();
    let mut line = Vec::new();
    while let Some(chunk) = body.try_next().await.map_err(|error| Error::Unreachable(error.to_string()))? {
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            // Older releases keep the connection alive with spaces.
            line.extend_from_slice(if line.is_empty() { piece.trim_ascii_start() } else { piece });
            if line.starts_with(b"<?xml") || line.starts_with(b"<ListBucketResult") {
                return Ok(());
            }
            let invalid = || Error::Unreadable("expected a stream of events".into());
            if line.len() > LINE_BYTES_MAX || line.first().is_some_and(|first| *first != b'{') {
                return Err(invalid());
            }
            if line.ends_with(b"\n") {
                record::parse(&line).ok_or_else(invalid)?.into_iter().for_each(|event| follower.deliver(event.hint));
                line.clear();
            }
        }
        follower.set_state(SOURCE, None);
        *follower.heard_at.lock() = Some(tokio::time::Instant::now());
        record_pass(worker, None);
    }
    Err(Error::Unreachable("the stream of events ended".into()))
}
