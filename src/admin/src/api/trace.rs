//! `GET /trace`: streams the S3 requests that pass a filter, as lines of JSON.
use super::ApiError;
use super::input::Query;
use crate::operations::TraceEvent;
use std::time::Duration;
use storage_s3::admin::watch::{WatchFormat, WatchedRequest};
use storage_s3::admin::{AdminCall, watch_requests};

/// The action that shows the requests of all users in all buckets. MinIO has the same one.
pub const SERVER_TRACE: &str = "admin:ServerTrace";

/// What a client wants to see.
pub struct TraceRequest {
    bucket: Option<String>,
    prefix: String,
    user: Option<String>,
    is_errors_only: bool,
    duration: Option<Duration>,
}

impl TraceRequest {
    pub fn parse(query: &Query) -> Result<TraceRequest, ApiError> {
        let text = |name: &str| query.get(name).filter(|value| !value.is_empty()).map(String::from);
        let errors = query.get("errors").map(str::parse::<bool>).transpose();
        let seconds = query.get("seconds").map(str::parse::<u32>).transpose();
        let seconds = seconds.map_err(|_| ApiError::invalid("seconds must be a whole number"))?;
        Ok(TraceRequest {
            bucket: text("bucket"),
            prefix: text("prefix").unwrap_or_default(),
            user: text("user"),
            is_errors_only: errors.map_err(|_| ApiError::invalid("errors must be true or false"))?.unwrap_or(false),
            duration: seconds.map(|seconds| Duration::from_secs(seconds.into())),
        })
    }

    /// Makes the stream the body of the response.
    pub fn start(self, call: &AdminCall) -> Result<(), ApiError> {
        let duration = self.duration;
        Ok(watch_requests(call, SERVER_TRACE, Box::new(self), duration)?)
    }
}

fn line(event: &TraceEvent) -> String {
    serde_json::to_string(event).expect("an event has string keys")
}

impl WatchFormat for TraceRequest {
    fn wants(&self, request: &WatchedRequest) -> bool {
        let is_in_bucket = self.bucket.is_none() || self.bucket == request.bucket;
        let is_of_user = self.user.is_none() || self.user == request.user || self.user == request.access_key;
        is_in_bucket && is_of_user && request.is_below(&self.prefix) && (request.has_failed() || !self.is_errors_only)
    }

    fn started(&self) -> String {
        line(&TraceEvent::Started)
    }

    fn request(&self, request: &WatchedRequest) -> String {
        line(&TraceEvent::Request(request.clone()))
    }

    fn missed(&self, requests: u64) -> String {
        line(&TraceEvent::Missed { requests: Some(requests) })
    }
}
