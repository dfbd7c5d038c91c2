//! [`Call`]: an authorized request that involves a migrating bucket, whatever its operation.
use super::allow;
use super::lookup::Pinned;
use crate::security::access::{Sender, sender};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Uri};
use s3s::{S3Request, S3Result, TrailingHeaders, s3_error};
use std::any::Any;
use std::collections::BTreeMap;
use storage_object::migration::{OldRequest, Upstream};

/// The old stores that an authorized request involves. It is in the request's extensions only during a migration.
#[derive(Clone)]
pub struct Route {
    pub operation: String,
    pub bucket: String,
    /// The object key, or empty for a request to the bucket.
    pub key: String,
    pub query: BTreeMap<String, String>,
    /// The old store of the request's bucket.
    pub upstream: Option<Upstream>,
    /// The old store of the bucket that a copy reads.
    pub source: Option<Upstream>,
    /// The version whose tags decided the request. For a copy, it is the source.
    pub pinned: Option<Pinned>,
}

impl Route {
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }
}

/// The parts of a request. It only borrows them, because the local operation runs if a cutover ends the request's wait.
pub struct Call<'a> {
    pub route: &'a Route,
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
    pub extensions: &'a Extensions,
    pub trailers: &'a Option<TrailingHeaders>,
    /// The operation's input, such as `PutObjectInput`.
    pub parsed: &'a mut (dyn Any + Send + Sync),
}

impl<'a> Call<'a> {
    /// Returns `None` if no bucket of the request is being migrated.
    pub fn of<I: Any + Send + Sync>(request: &'a mut S3Request<I>) -> Option<Call<'a>> {
        Some(Call {
            route: request.extensions.get()?,
            method: &request.method,
            uri: &request.uri,
            headers: &request.headers,
            extensions: &request.extensions,
            trailers: &request.trailing_headers,
            parsed: &mut request.input,
        })
    }

    pub fn input<I: Any>(&self) -> S3Result<&I> {
        self.parsed.downcast_ref().ok_or_else(|| s3_error!(InternalError))
    }

    pub fn sender(&self) -> S3Result<&'a Sender> {
        sender(self.extensions)
    }

    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.get(name)?.to_str().ok().filter(|value| !value.is_empty())
    }

    /// Whether the sender asks to bypass the governance retention of `key`, and may do so.
    pub fn bypasses(&self, key: &str) -> bool {
        let asked = self.header(allow::BYPASS).map(|value| value.eq_ignore_ascii_case("true"));
        self.sender().is_ok_and(|sender| sender.bypasses(asked, &self.route.bucket, key))
    }

    /// Builds the request to the old store, without its body and copy source.
    pub fn request(&self) -> S3Result<OldRequest> {
        let Route { operation, key, query, .. } = self.route;
        let request = allow::request(operation, self.method, key, query, self.headers)?;
        let bypasses = matches!(operation.as_str(), "DeleteObject" | "PutObjectRetention") && self.bypasses(key);
        Ok(if bypasses { request.header(allow::BYPASS, "true") } else { request })
    }
}
