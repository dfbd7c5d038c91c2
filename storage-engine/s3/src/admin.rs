//! Administration at the S3 endpoint.
//!
//! The store authenticates these requests like S3 requests, evaluates `admin:` actions and writes the audit log. The routes
//! belong to the embedding process, which supplies an [`AdminService`]. `relay` passes commands on to the replicator.
mod body;
pub mod history;
mod json;
pub mod relay;

pub use super::bucket::replication::minio_arn;
pub use super::security::access::caller::{AccessQuestion, Caller, Decision, check_for_history};
pub use super::security::audit::watch;
pub use body::{AdminBody, BodyError};
pub use json::{JsonLimit, TooManyValues};

use super::bucket::provision::Provisioner;
use super::security::access::Authorizer;
use super::security::auth::Secrets;
use super::server::budget::{self, Need};
use super::server::codec;
use super::server::standby;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Response, Uri};
use quick_xml::escape::unescape;
use relay::Relay;
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::validation::NameValidation;
use s3s::{Body, HttpResponse, S3Request, S3Response, S3Result, s3_error};
use std::sync::{Arc, OnceLock};
use storage_object::{Error, Objects};
use storage_services::account::Accounts;
use watch::{WATCHERS_MAX, WatchFormat};

/// The start of the paths that are never S3 requests, because a bucket name cannot contain an underscore.
pub const RESERVED_PREFIX: &str = "/_isthmus/";
/// The largest import of accounts. It holds 10,000 keys and 1,000 policies of 20 KiB.
pub const IMPORT_BYTES_MAX: usize = 32 << 20;

/// Answers the authenticated requests below [`RESERVED_PREFIX`], and those of MinIO's admin clients.
#[async_trait]
pub trait AdminService: Send + Sync + 'static {
    /// Answers one request. Nothing is authorized yet: every route must ask the [`Caller`].
    async fn answer(&self, call: AdminCall, body: AdminBody) -> Response<Bytes>;

    /// Whether administration over the network is turned off. S3 requests then cannot change replication either.
    fn is_disabled(&self) -> bool {
        false
    }
}

/// A request with a valid signature, and the store that received it.
pub struct AdminCall {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub caller: Caller,
    pub objects: Objects,
    pub accounts: Arc<Accounts>,
    pub provisioner: Arc<Provisioner>,
    pub relay: Relay,
}

impl AdminCall {
    /// Reserves the memory of a listing, for a request that reads the list of accounts.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no memory becomes free in time.
    pub async fn reserve_listing(&self) -> Result<(), Error> {
        budget::reserve(Need::LISTING).await.map_err(Error::unavailable)
    }

    /// Returns the kind of each notification target that a bucket may use, by name.
    pub fn event_targets(&self, bucket: &str) -> std::collections::BTreeMap<String, String> {
        self.provisioner.handler.events.targets_of(bucket)
    }
}

/// Makes the body of the response a stream of the S3 requests, for as long as the caller has `action` and this store
/// serves them, and for `duration` at most.
///
/// # Errors
/// [`Error::Unavailable`] if there are too many watchers, or the store is stopping or only reads.
pub fn watch_requests(
    call: &AdminCall,
    action: &'static str,
    format: Box<dyn WatchFormat>,
    duration: Option<std::time::Duration>,
) -> Result<(), Error> {
    let handler = &call.provisioner.handler;
    let ends = handler.events.ends.clone();
    if ends.is_cancelled() {
        return Err(Error::Unavailable("the store is stopping, or has no primary node".into()));
    }
    let lines = handler.watchers.watch(format, call.caller.still_may(action), ends, duration);
    let too_many = || Error::unavailable(format!("{WATCHERS_MAX} clients are watching requests already; stop one"));
    *call.caller.stream.lock() = Some(lines.ok_or_else(too_many)?);
    Ok(())
}

/// Returns the S3 requests of the last hour.
pub fn request_history(call: &AdminCall) -> history::RequestHistory {
    call.provisioner.handler.requests.history(call.objects.now_millis())
}

/// Whether this site accepts deletes in a bucket although it is not active for it.
pub async fn accepts_deletes_as_standby(call: &AdminCall, bucket: &str) -> bool {
    standby::is_leftover(&call.objects, bucket).await
}

/// Whether the caller may change the settings of a bucket although this site is not active for it.
pub async fn accepts_settings_as_standby(call: &AdminCall, bucket: &str) -> bool {
    call.caller.may("admin:Failover") && standby::is_repair(&call.objects, bucket, standby::Intent::Setting).await
}

/// The gate's entry to the admin service.
pub struct AdminGate {
    pub service: Arc<OnceLock<Arc<dyn AdminService>>>,
    pub relay: Relay,
    /// Verifies the signature of a request, and passes it to the service.
    pub(super) verifier: S3Service,
}

impl AdminGate {
    pub(super) fn new(authorizer: Authorizer, provisioner: Arc<Provisioner>) -> AdminGate {
        let (service, relay) = (provisioner.handler.admin_service.clone(), provisioner.handler.relay.clone());
        let mut builder = codec::builder(provisioner.handler.clone());
        builder.set_auth(Secrets::new(Some(authorizer.accounts.clone()), authorizer.objects.clone()));
        builder.set_validation(AnyName);
        builder.set_route(AdminRoute { service: service.clone(), authorizer, provisioner, relay: relay.clone() });
        AdminGate { service, relay, verifier: builder.build() }
    }
}

/// Lets `s3s` accept the reserved prefix, which it takes for a bucket name.
struct AnyName;

impl NameValidation for AnyName {
    fn validate_bucket_name(&self, _: &str) -> bool {
        true
    }
}

struct AdminRoute {
    service: Arc<OnceLock<Arc<dyn AdminService>>>,
    authorizer: Authorizer,
    provisioner: Arc<Provisioner>,
    relay: Relay,
}

#[async_trait]
impl S3Route for AdminRoute {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let caller = Caller::of(&request, self.authorizer.clone()).map_err(codec::returned)?;
        let service = self.service.get().ok_or_else(|| s3_error!(NotImplemented, "This store has no admin API."))?;
        let body = AdminBody::new(request.input, &request.headers);
        let stream = caller.stream.clone();
        let call = AdminCall {
            method: request.method,
            uri: request.uri,
            headers: request.headers,
            caller,
            objects: self.authorizer.objects.clone(),
            accounts: self.authorizer.accounts.clone(),
            provisioner: self.provisioner.clone(),
            relay: self.relay.clone(),
        };
        let (mut head, body) = service.answer(call, body).await.into_parts();
        let mut response = S3Response::new(Body::from(body));
        let lines = stream.lock().take();
        if let Some(lines) = lines.filter(|_| head.status.is_success()) {
            let frames = lines.map(|lines| Ok::<_, std::io::Error>(Frame::data(lines)));
            response.output = Body::http_body_unsync(StreamBody::new(frames));
            head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
            // Otherwise nginx holds the lines back until its buffer is full.
            head.headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        }
        (response.status, response.headers) = (Some(head.status), head.headers);
        Ok(response)
    }
}

/// Whether a request is `GET /BUCKET?replication-metrics`, the one admin request that `mc` sends to a bucket's URL. `path`
/// begins with the bucket, even if the request names that in its host.
pub(super) fn is_replication_metrics(method: &Method, uri: &Uri, path: &str) -> bool {
    uri.query().is_some_and(|query| query.starts_with("replication-metrics"))
        && method == Method::GET
        && uri.path() == path
        && !super::text::has_key(path)
}

/// Builds the request to verify. `mc` sends an empty body in chunked encoding, but `s3s` requires a length.
pub(super) fn request(mut parts: hyper::http::request::Parts, body: Body) -> hyper::Request<Body> {
    const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    if parts.headers.get("x-amz-content-sha256").is_some_and(|hash| hash == EMPTY_SHA256) {
        parts.headers.entry(hyper::header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
    }
    hyper::Request::from_parts(parts, body)
}

/// Accepts only a signature in the Authorization header. That of a presigned URL or a form does not cover the body.
pub(super) fn check_mechanism(headers: &HeaderMap) -> S3Result<()> {
    let starts_with = |name: &str, prefix: &[u8]| {
        headers.get_all(name).iter().any(|value| value.as_bytes().to_ascii_lowercase().starts_with(prefix))
    };
    if !headers.contains_key(AUTHORIZATION) {
        let why = "Sign admin requests with Signature Version 4 in the Authorization header.";
        return Err(s3_error!(AccessDenied, "{why}"));
    }
    if starts_with("content-type", b"multipart/") || starts_with("x-amz-content-sha256", b"streaming-") {
        return Err(s3_error!(InvalidRequest, "The body of an admin request cannot be a form or aws-chunked."));
    }
    Ok(())
}

/// Converts an S3 error, such as that for a wrong signature, to JSON. Returns the code of any error.
pub fn finish(response: &mut HttpResponse) -> String {
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let Some(body) = response.body().bytes().filter(|_| response.status().as_u16() >= 400) else {
        return String::new();
    };
    if let Ok(error) = serde_json::from_slice::<serde_json::Value>(&body) {
        return error["code"].as_str().or(error["Code"].as_str()).unwrap_or_default().to_owned();
    }
    let document = String::from_utf8_lossy(&body);
    let element = |name: &str| {
        let text = document.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
        unescape(text.unwrap_or_default()).unwrap_or_default().into_owned()
    };
    let code = element("Code");
    // MinIO's clients read the names of these fields in any case.
    *response.body_mut() = Body::from(serde_json::json!({ "code": code, "message": element("Message") }).to_string());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    code
}
