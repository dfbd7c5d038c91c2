//! The client for an external S3 target: a replication destination that is not an isthmus site.
//!
//! This module knows versions, but not links, journals or rules. It sends each request once and reports the outcome;
//! `replicator/outbound/send/foreign.rs` decides which requests are needed. `tier` uses the same SDK client for tiering.
pub(crate) mod azure;
pub(crate) mod cloud;
pub mod connect;
pub mod content;
mod default_retention;
mod description;
pub mod dialect;
pub mod distance;
pub(crate) mod encryption;
mod error;
pub(crate) mod headers;
pub(crate) mod http;
pub mod identity;
pub mod key;
pub mod list;
pub mod listing;
pub mod meter;
mod owner_acl;
mod patience;
pub mod probe;
pub(crate) mod record;
pub mod refusal;
pub mod rest;
pub mod send;
mod signing;
pub mod tier;
pub mod upload;
pub(crate) mod vendor;
pub(crate) mod xml;

pub use cloud::cloud_name;
pub use connect::{Endpoint, Keys};
pub use dialect::Dialect;
pub use error::Error;
pub use identity::Identity;

use aws_sdk_s3::Client;
use aws_sdk_s3::client::customize::CustomizableOperation;
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use dialect::{Ask, Extra};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use storage_core::percent;
use storage_model::version::Version;
use tokio::sync::Semaphore;

/// The most requests at one bucket at a time: at 50 ms each that is 2,560 a second, and few enough sockets for any
/// server.
const REQUESTS_MAX: usize = 128;
/// The largest listing that is read. A page of 1,000 of the longest keys takes about 4 MiB.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// A bucket at an S3 endpoint that passed the checks of `store/s3/probe.rs`.
pub struct Target {
    client: Client,
    /// Sends PutObject, the most frequent request.
    rest: rest::Rest,
    bucket: String,
    dialect: Dialect,
    cloud: Option<cloud::Cloud>,
    /// Whether the bucket supports retention and legal hold.
    has_lock: bool,
    /// Whether the bucket is a rule's destination, which has locks of its own. A site's bucket has those of its peers.
    is_destination: bool,
    default_retention: default_retention::DefaultRetention,
    /// Whether the ETag of an object is the MD5 of its bytes, also where the bucket encrypts.
    has_md5_etags: AtomicBool,
    /// Whether the target stores any key as it is. That is found out when it first matters.
    keeps_all_keys: tokio::sync::OnceCell<bool>,
    encryption: encryption::Encryption,
    signing: signing::Signing,
    /// Whether so many uploads have been allowed at once that their bodies would not fit in memory.
    has_widened: AtomicBool,
    owner_acl: owner_acl::OwnerAcl,
    requests: Semaphore,
    requests_sent: AtomicU64,
}

impl Target {
    fn new(rest: rest::Rest, bucket: String, dialect: Dialect, has_lock: bool) -> Self {
        Target {
            client: rest.sdk(),
            rest,
            bucket,
            dialect,
            cloud: None,
            has_lock,
            is_destination: false,
            default_retention: Default::default(),
            has_md5_etags: false.into(),
            keeps_all_keys: Default::default(),
            encryption: Default::default(),
            signing: signing::Signing::default(),
            has_widened: false.into(),
            owner_acl: owner_acl::OwnerAcl::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            requests_sent: 0.into(),
        }
    }

    /// The dialect that the target speaks.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }
    /// Whether the bucket supports retention and legal hold.
    pub fn has_lock(&self) -> bool {
        self.has_lock
    }

    /// How many requests were sent to the bucket.
    pub fn requests_sent(&self) -> u64 {
        self.requests_sent.load(Ordering::Relaxed)
    }

    /// Runs a request when one of the slots is free.
    async fn limited<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let _permit = self.requests.acquire().await.expect("it is never closed");
        self.requests_sent.fetch_add(1, Ordering::Relaxed);
        request.await
    }

    fn is_azure(&self) -> bool {
        self.cloud == Some(cloud::Cloud::Azure)
    }

    fn request(&self, method: hyper::Method, key: &str) -> rest::Request {
        self.rest.object(method, &self.bucket, key)
    }

    /// Sends a request, and returns `None` if its object or upload does not exist.
    async fn found(&self, request: rest::Request) -> Result<Option<rest::Response>, Error> {
        match self.limited(request.send()).await {
            Err(Error::NotFound) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Reads a document. Query parameters without a value are left out.
    async fn read(&self, request: rest::Request, query: &[(&str, &str)]) -> Result<bytes::Bytes, Error> {
        let request = query.iter().filter(|it| !it.1.is_empty()).fold(request, |request, it| request.query(it.0, it.1));
        self.limited(async { request.send().await?.bytes(DOCUMENT_BYTES_MAX).await }).await
    }

    fn extra(&self, ask: Ask, version: &Version) -> Extra {
        self.dialect.extra(ask, version)
    }

    /// Whether the round trips to the target are long enough to need parallel requests.
    pub fn is_distant(&self) -> bool {
        self.rest.distance().is_distant()
    }

    /// Returns how many large uploads should run at once. Above the minimum, the target switches to streamed bodies.
    pub fn plan_uploads(&self) -> usize {
        if self.signing.is_required() {
            return distance::CONNECTIONS_MIN;
        }
        let connections = self.rest.distance().connections();
        self.has_widened.fetch_or(connections > distance::CONNECTIONS_MIN, Ordering::Relaxed);
        connections
    }

    /// Whether all but small bodies are streamed, and therefore unsigned.
    pub fn streams_bodies(&self) -> bool {
        self.has_widened.load(Ordering::Relaxed) && !self.signing.is_required()
    }
}

/// Adds query pairs and headers to a request before it is signed.
trait WithExtra: Sized {
    fn with(self, extra: Extra) -> Self;
}

impl<T, E, B> WithExtra for CustomizableOperation<T, E, B> {
    fn with(self, extra: Extra) -> Self {
        self.mutate_request(move |request| add_extra(request, &extra))
    }
}

fn add_extra(request: &mut HttpRequest, extra: &Extra) {
    let mut uri = request.uri().to_string();
    for (name, value) in &extra.query {
        uri.push(if uri.contains('?') { '&' } else { '?' });
        uri.push_str(&format!("{name}={}", percent::encode_component(value)));
    }
    if !extra.query.is_empty() {
        request.set_uri(uri).expect("a URI with another pair in its query is one");
    }
    for (name, value) in &extra.headers {
        // Values that no header can hold were refused earlier.
        let _ = request.headers_mut().try_insert(name.clone(), value.clone());
    }
}
