//! [`PendingLine`]: makes sure that a request gets its audit line and reaches its watchers, even if it is cancelled.
use super::watch::{RequestHead, Watchers};
use super::{AuditLog, AuditedRequest};
use crate::security::auth::RequestLabels;
use hyper::Response;
use s3s::{Body, HttpResponse};
use storage_drive::entropy;
use storage_object::Objects;
use storage_object::audit::AuditEntry;
use tokio::time::Instant;

/// The audit line of a running request. Dropping it before [`Self::write`] records an unknown outcome.
pub struct PendingLine<'a> {
    /// `None` without an audit log, and once the line is written.
    pub log: Option<&'a AuditLog>,
    /// `None` if nobody watches the request, and once the line is written.
    pub watched: Option<(&'a Watchers, RequestHead)>,
    pub request: AuditedRequest,
    pub labels: &'a RequestLabels,
    pub objects: &'a Objects,
    pub start: Instant,
}

impl PendingLine<'_> {
    /// Writes the line. `error` is the response's error code, or empty.
    pub fn write(&mut self, response: &HttpResponse, error: &str) {
        let times = (self.objects.now_millis(), self.start.elapsed());
        if let Some(log) = self.log.take() {
            log.write(&self.request, self.labels, (response, error), times);
        }
        if let Some((watchers, head)) = self.watched.take() {
            watchers.publish(&head.answered(&self.request, self.labels, (response, error), times));
        }
    }
}

impl Drop for PendingLine<'_> {
    fn drop(&mut self) {
        if self.log.is_some() || self.watched.is_some() {
            let (status, error) = AuditEntry::INTERRUPTED;
            let id = entropy::request_id().as_simple().to_string();
            let response = Response::builder().status(status).header("x-amz-request-id", id).body(Body::empty());
            self.write(&response.expect("the status and the header are valid"), error);
        }
    }
}
