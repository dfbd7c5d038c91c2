//! The interface to the old store. The process that runs the store implements it, because the engine has no S3 client.
use crate::Body;
use crate::metadata::bucket::migration::OldBucket;
use async_trait::async_trait;
use bytes::Bytes;
use hyper::{HeaderMap, Method, StatusCode};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Creates the clients for old stores.
#[async_trait]
pub trait OldConnector: Send + Sync + 'static {
    /// Returns a client for one bucket, or a message that names the invalid setting.
    async fn connect(&self, old: &OldBucket) -> Result<Arc<dyn OldClient>, String>;
}

/// A client for one bucket of an old store.
#[async_trait]
pub trait OldClient: Send + Sync + 'static {
    /// Signs a request and sends it once. Returns the response whatever its status.
    async fn send(&self, request: &OldRequest, payload: Payload) -> Result<OldResponse, SendError>;
}

/// The head of a request to the old bucket. Nothing in it is percent-encoded.
#[derive(Clone)]
pub struct OldRequest {
    pub method: Method,
    /// The object key, or empty for the bucket itself.
    pub key: String,
    pub query: BTreeMap<String, String>,
    /// The headers, by name in lower case.
    pub headers: BTreeMap<String, String>,
}

impl OldRequest {
    pub fn new(method: Method, key: &str) -> OldRequest {
        OldRequest { method, key: key.to_owned(), query: BTreeMap::new(), headers: BTreeMap::new() }
    }

    pub fn query(mut self, name: &str, value: &str) -> OldRequest {
        self.query.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> OldRequest {
        self.headers.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn version(self, id: Option<&str>) -> OldRequest {
        match id.filter(|id| !id.is_empty()) {
            Some(id) => self.query("versionId", id),
            None => self,
        }
    }

    /// Whether sending the request twice has the same effect and result as sending it once.
    pub(super) fn is_idempotent(&self) -> bool {
        let has = |name: &str| self.query.contains_key(name);
        self.method.is_safe() || ["partNumber", "tagging", "retention", "legal-hold"].into_iter().any(has)
    }
}

/// The body of a request to the old store.
pub enum Payload {
    Bytes(Bytes),
    /// A stream of exactly this many bytes. It is aws-chunked if the request has an `x-amz-trailer` header.
    Stream(Body, u64),
}

/// A response of the old store, whose body has not been read yet.
pub struct OldResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Body,
}

/// Why a request got no response.
#[derive(Debug)]
pub struct SendError {
    pub message: String,
    /// Whether the request has certainly not reached the old store.
    pub is_unsent: bool,
}
