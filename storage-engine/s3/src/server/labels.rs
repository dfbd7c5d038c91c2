//! [`RequestLabels`]: details about a request that are collected while it is handled, for metrics and the audit log.
use crate::bucket::request_metrics::CountedRequest;
use crate::security::audit::{CopySource, KeyResult};
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use storage_object::audit::RequestChanges;

/// A shared handle to the metric and audit labels of one request. `gate.rs` keeps one and puts another into the request's
/// extensions.
#[derive(Clone, Default)]
pub struct RequestLabels(Arc<Labels>);

/// The labels of one request. Each is set at most once.
#[derive(Default)]
pub struct Labels {
    /// The name of the operation, set by the authorizer.
    pub name: OnceLock<String>,
    /// The ID of the request's trace, if it is sampled.
    pub trace_id: OnceLock<String>,
    /// Whether the client must get 403 in place of 404, because it may not list the bucket.
    pub hides_absence: AtomicBool,
    /// Whether the request writes at a standby, which only an administrator may do.
    pub is_repair: AtomicBool,
    /// The name of the user who signed the request.
    pub user: OnceLock<String>,
    /// The verified access key of a request that deletes.
    pub deleting_key: OnceLock<String>,
    /// Why the request was allowed or denied.
    pub verdict: OnceLock<String>,
    /// The subject of an admin request, such as a user name.
    pub target: OnceLock<String>,
    /// The changes that an admin request has made.
    pub changes: OnceLock<RequestChanges>,
    /// The setting that an S3 request writes, or its hash.
    pub document: OnceLock<String>,
    /// The object that a copy reads.
    pub source: OnceLock<CopySource>,
    /// The outcome for each key of DeleteObjects.
    pub results: OnceLock<Vec<KeyResult>>,
    /// The object key in the fields of a form.
    pub form_key: OnceLock<String>,
    /// The access key in the fields of a form, verified or not.
    pub form_access_key: OnceLock<String>,
    /// Set if a request metrics filter of the bucket covers the request.
    pub counted: OnceLock<CountedRequest>,
}

impl Deref for RequestLabels {
    type Target = Labels;

    fn deref(&self) -> &Labels {
        &self.0
    }
}
