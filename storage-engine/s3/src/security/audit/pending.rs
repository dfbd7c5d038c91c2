//! [`PendingLine`]: makes sure that a request gets its audit line, even if it is cancelled.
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
    /// `None` once the line is written.
    pub log: Option<&'a AuditLog>,
    pub request: AuditedRequest,
    pub labels: &'a RequestLabels,
    pub objects: &'a Objects,
    pub start: Instant,
}

impl PendingLine<'_> {
    /// Writes the line. `error` is the response's error code, or empty.
    pub fn write(&mut self, response: &HttpResponse, error: &str) {
        if let Some(log) = self.log.take() {
            log.write(&self.request, self.labels, (response, error), (self.objects.now_millis(), self.start.elapsed()));
        }
    }
}

impl Drop for PendingLine<'_> {
    fn drop(&mut self) {
        if self.log.is_some() {
            let (status, error) = AuditEntry::INTERRUPTED;
            let id = entropy::request_id().as_simple().to_string();
            let response = Response::builder().status(status).header("x-amz-request-id", id).body(Body::empty());
            self.write(&response.expect("the status and the header are valid"), error);
        }
    }
}
