//! Signed HTTP requests to an S3 endpoint, for what the AWS SDK cannot express: vendor APIs, forwarded requests, and
//! listings in their original order. It also costs much less CPU per request. Nothing is retried.
use super::azure::Account;
use super::cloud::Cloud;
use super::connect::{Endpoint, client_of, shared_config};
use super::dialect::Extra;
use super::distance::Distance;
use super::error::{Error, credentials_missing, judge, root};
use super::http::Hyper;
use super::patience::Answer;
use super::vendor::Vendor;
use aws_config::SdkConfig;
use aws_sdk_s3::config::{Credentials, ProvideCredentials};
use aws_sdk_s3::primitives::SdkBody;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use hyper_util::client::legacy::Error as ClientError;
use isthmus_support::https::signing::signature;
use parking_lot::Mutex;
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use storage_core::clock::{Clock, SystemClock};
use storage_core::percent::{encode_component, encode_path};
use storage_object::Body;

/// Temporary credentials are renewed this long before they expire.
const RENEW_BEFORE: Duration = Duration::from_mins(1);
/// Credentials without an expiry are loaded again this often, because their file may have changed.
const RELOAD_AFTER: Duration = Duration::from_mins(15);
/// The largest error document that is parsed.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// A client for one endpoint. Clones share the connections and credentials.
#[derive(Clone)]
pub struct Rest(Arc<Shared>);

struct Shared {
    endpoint: Endpoint,
    url: Uri,
    http: Hyper,
    config: SdkConfig,
    vendor: OnceLock<Vendor>,
    azure: Option<Account>,
    /// The current credentials, and when to load them again.
    credentials: tokio::sync::Mutex<Option<(Credentials, SystemTime)>>,
}

/// A request that is not signed yet.
pub struct Request {
    rest: Rest,
    method: Method,
    url: String,
    headers: Vec<(String, String)>,
    body: SdkBody,
    is_body_unsigned: bool,
    service: &'static str,
    patience: Option<Duration>,
}

/// A response whose body has not been read yet.
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Answer,
}

impl Rest {
    /// Builds a client. It does not connect yet.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub async fn new(endpoint: &Endpoint) -> Result<Rest, String> {
        if Cloud::of(endpoint) == Some(Cloud::Azure) {
            return Err("Azure Blob Storage can only be the destination of a rule, with the dialect Auto".into());
        }
        Rest::with_account(endpoint, None).await.map_err(|why| why.to_string())
    }

    pub(super) async fn with_account(endpoint: &Endpoint, azure: Option<Account>) -> anyhow::Result<Rest> {
        let url = endpoint.url.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        let url = url.ok_or_else(|| anyhow::anyhow!("the endpoint must be an http or https URL"))?;
        let http = Hyper::new(endpoint.ca.as_deref())?.metered(&endpoint.url);
        let config = shared_config(endpoint, http.for_other_hosts()).await;
        // The credential providers keep the client that they were built with.
        let config = config.into_builder().http_client(http.clone()).build();
        let (endpoint, vendor) = (endpoint.clone(), OnceLock::new());
        Ok(Rest(Arc::new(Shared { endpoint, url, http, config, vendor, azure, credentials: None.into() })))
    }

    /// Returns the endpoint that this client was built for.
    pub fn endpoint(&self) -> &Endpoint {
        &self.0.endpoint
    }

    /// Returns the kind of server, if a response so far has shown it.
    pub(crate) fn vendor(&self) -> Option<Vendor> {
        self.0.vendor.get().copied()
    }

    /// Whether SSE-S3 is optional at this server. AWS, and the servers that imitate it, apply it to every object.
    pub(crate) fn is_encryption_optional(&self) -> bool {
        self.vendor().is_some()
    }

    /// Returns an AWS SDK client that shares this client's connections.
    pub fn sdk(&self) -> aws_sdk_s3::Client {
        client_of(&self.0.endpoint, &self.0.config)
    }

    /// Starts a request for an object, or for the bucket itself if `key` is empty.
    pub fn object(&self, method: Method, bucket: &str, key: &str) -> Request {
        self.request(method, object_url(&self.0.url, self.0.endpoint.path_style, bucket, key))
    }

    /// Starts a request for a percent-encoded path below the endpoint, such as `/minio/admin/v3/export-iam`.
    pub fn path(&self, method: Method, path: &str) -> Request {
        self.request(method, format!("{}{path}", self.0.endpoint.url.trim_end_matches('/')))
    }

    fn request(&self, method: Method, url: String) -> Request {
        let rest = self.clone();
        Request {
            rest,
            method,
            url,
            headers: Vec::new(),
            body: SdkBody::empty(),
            is_body_unsigned: false,
            service: "s3",
            patience: None,
        }
    }

    /// Returns the credentials that sign this client's requests.
    ///
    /// # Errors
    /// [`Error::Unfit`] if no provider has credentials.
    pub async fn credentials(&self) -> Result<Credentials, Error> {
        let mut cached = self.0.credentials.lock().await;
        if let Some((credentials, _)) = cached.as_ref().filter(|(_, until)| now() < *until) {
            return Ok(credentials.clone());
        }
        let provider = self.0.config.credentials_provider().ok_or_else(|| credentials_missing("no provider"))?;
        let credentials = provider.provide_credentials().await.map_err(|error| {
            // The last cause alone can be "No such file or directory".
            let causes: Vec<String> = anyhow::Chain::new(&error).map(ToString::to_string).collect();
            credentials_missing(&causes[causes.len().saturating_sub(2)..].join(": "))
        })?;
        let until = credentials.expiry().map_or(now() + RELOAD_AFTER, |expiry| expiry - RENEW_BEFORE);
        *cached = Some((credentials.clone(), until));
        Ok(credentials)
    }

    /// Returns what has been measured about the network path to the client's endpoint.
    pub fn distance(&self) -> &Distance {
        &self.0.http.distance
    }
}

fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(SystemClock.now_millis())
}

/// Builds an object's URL. As in the SDK, the bucket goes into the path if the host is an IP address, or if a wildcard
/// certificate cannot cover it.
fn object_url(endpoint: &Uri, path_style: bool, bucket: &str, key: &str) -> String {
    let scheme = endpoint.scheme_str().unwrap_or_default();
    let authority = endpoint.authority().map_or("", |authority| authority.as_str());
    let base = endpoint.path().trim_end_matches('/');
    let is_address = endpoint.host().is_some_and(|host| host.starts_with('[') || host.parse::<IpAddr>().is_ok());
    let bucket = encode_component(bucket);
    let key = encode_path(key);
    if path_style || is_address || scheme == "https" && bucket.contains('.') {
        let slash = if key.is_empty() { "" } else { "/" };
        format!("{scheme}://{authority}{base}/{bucket}{slash}{key}")
    } else {
        format!("{scheme}://{bucket}.{authority}{base}/{key}")
    }
}

impl Request {
    /// Adds a query parameter. The name and value are not encoded yet, and the value may be empty.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        self.url.push_str(&format!("{separator}{}={}", encode_component(name), encode_component(value)));
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    pub(super) fn extra(mut self, extra: Extra) -> Self {
        self.headers.extend(extra.headers);
        extra.query.iter().fold(self, |request, (name, value)| request.query(name, value))
    }

    /// Sets a body from memory, which the signature covers.
    pub fn bytes(self, bytes: Bytes) -> Self {
        let size_bytes = bytes.len() as u64;
        self.body(SdkBody::from(bytes), size_bytes)
    }

    /// Sets a streamed body of exactly `size_bytes`, which the signature does not cover. An error in the stream aborts the
    /// request only if it comes before the last byte.
    pub fn stream(self, body: Body, size_bytes: u64) -> Self {
        // The mutex only makes the stream `Sync`, as `SdkBody` requires.
        let mut frames = Mutex::new(body.map_ok(Frame::data));
        let frames = futures::stream::poll_fn(move |cx| frames.get_mut().poll_next_unpin(cx));
        self.body(SdkBody::from_body_1_x(StreamBody::new(frames)), size_bytes)
    }

    pub(super) fn body(self, body: SdkBody, size_bytes: u64) -> Self {
        Request { body, ..self }.header("content-length", size_bytes.to_string())
    }

    /// Leaves even a body from memory out of the signature.
    pub(super) fn unsigned_body(self, is_body_unsigned: bool) -> Self {
        Request { is_body_unsigned, ..self }
    }

    /// Signs the request for another service than S3, such as `sqs`.
    pub fn service(self, service: &'static str) -> Self {
        Request { service, ..self }
    }

    /// Overrides how long the request and its response body may make no progress.
    pub fn inactivity_timeout(self, timeout: Duration) -> Self {
        Request { patience: Some(timeout), ..self }
    }

    /// Sends the request, and returns a response with a 2xx status.
    ///
    /// # Errors
    /// Any [`Error`]. See [`Response::into_error`].
    pub async fn send(self) -> Result<Response, Error> {
        let response = self.send_unchecked().await?;
        if response.status.is_success() { Ok(response) } else { Err(response.into_error().await) }
    }

    /// Sends the request, and returns the response whatever its status.
    ///
    /// # Errors
    /// The credentials are missing, a header is invalid, or the connection failed.
    pub async fn send_unchecked(self) -> Result<Response, Error> {
        self.attempt().await.map_err(|(error, _)| error)
    }

    /// Sends the request. An error comes with `true` if the request failed before it had a connection.
    pub(crate) async fn attempt(self) -> Result<Response, (Error, bool)> {
        let rest = self.rest.clone();
        let patience = self.patience;
        let request = self.signed(rest.credentials().await.map_err(|error| (error, true))?);
        let request = request.map_err(|error| (Error::Refused(format!("cannot build the request: {error}")), true))?;
        let response = rest.0.http.send(request, patience).await.map_err(|error| {
            let is_unsent = anyhow::Chain::new(&error).any(|it| it.downcast_ref().is_some_and(ClientError::is_connect));
            (if error.is_timeout() { Error::Silent(root(&error)) } else { Error::Unreachable(root(&error)) }, is_unsent)
        })?;
        let (head, body) = response.into_parts();
        if rest.vendor().is_none()
            && let Some(vendor) = Vendor::of(&head.headers, SystemClock.now_millis())
        {
            _ = rest.0.vendor.set(vendor);
        }
        Ok(Response { status: head.status, headers: head.headers, body })
    }

    fn signed(self, credentials: Credentials) -> anyhow::Result<hyper::Request<SdkBody>> {
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let request = hyper::Request::builder().method(&self.method).uri(&self.url);
        let request = headers.clone().fold(request, |request, (name, value)| request.header(name, value.as_bytes()));
        if let Some(account) = &self.rest.0.azure {
            return account.authorize(request, self.body);
        }
        let has_trailer = headers.clone().any(|(name, _)| name == "x-amz-trailer");
        let stream =
            if has_trailer { SignableBody::StreamingUnsignedPayloadTrailer } else { SignableBody::UnsignedPayload };
        let body = self.body.bytes().filter(|_| !self.is_body_unsigned).map_or(stream, SignableBody::Bytes);
        // Google's front end changes this header before the signature is checked.
        let headers = headers.filter(|(name, _)| *name != "accept-encoding");
        let signable = SignableRequest::new(self.method.as_str(), self.url.as_str(), headers, body)?;
        let region = &self.rest.0.endpoint.region;
        let signature = signature(signable, SigningSettings::default(), credentials, region, self.service)?;
        let request =
            signature.headers().fold(request, |request, (name, value)| request.header(name, value.as_bytes()));
        Ok(request.body(self.body)?)
    }
}

/// The fields of an S3 error document.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ErrorDocument {
    code: String,
    message: String,
}

impl Response {
    /// Returns a header's value if it is present and valid UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.headers.get(name)?.as_bytes()).ok()
    }

    pub(super) fn etag(&self) -> &str {
        self.header("etag").unwrap_or_default().trim_start_matches("W/").trim_matches('"')
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The connection failed, or the body is larger than `bytes_max`.
    pub async fn bytes(self, bytes_max: usize) -> Result<Bytes, Error> {
        let mut body = self.stream();
        let mut all = BytesMut::new();
        while let Some(chunk) = body.try_next().await.map_err(|error| Error::Unreachable(root(&error)))? {
            if all.len() + chunk.len() > bytes_max {
                return Err(Error::Unreadable(format!("the response is larger than {bytes_max} bytes")));
            }
            all.extend_from_slice(&chunk);
        }
        Ok(all.freeze())
    }

    /// Streams the body.
    pub fn stream(self) -> Body {
        self.body.into_data_stream().map_err(std::io::Error::other).boxed()
    }

    /// Converts an error response. A 404 is [`Error::NotFound`] only if it has an S3 error code or no body, because a
    /// proxy's error page says nothing about an object.
    pub async fn into_error(self) -> Error {
        let status = self.status.as_u16();
        // Some S3 servers label even their empty responses as HTML.
        let is_s3 = self.headers.keys().any(|name| name.as_str().starts_with("x-amz"));
        let is_html = !is_s3 && self.header("content-type").is_some_and(|kind| kind.starts_with("text/html"));
        let azure_code = self.header("x-ms-error-code").map(str::to_owned);
        let body = match self.bytes(ERROR_BYTES_MAX).await {
            Ok(body) => body,
            Err(error) => return error,
        };
        // MinIO's admin API returns the same fields as JSON.
        let document = quick_xml::de::from_reader(&body[..]).ok().or_else(|| serde_json::from_slice(&body).ok());
        let ErrorDocument { code, message } = document.unwrap_or_default();
        // Azure names the error of a HEAD request too, and ends each message with lines that never repeat.
        let code = azure_code.unwrap_or(code);
        let message = message.split("\nRequestId:").next().unwrap_or_default();
        if status == 404 && code.is_empty() && (is_html || !body.is_empty()) {
            return Error::Unreadable(
                "HTTP 404 without an S3 error code; check that the URL is that of the S3 API".into(),
            );
        }
        judge(status, &code, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_is_unsent_only_if_it_had_no_connection() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let keys = crate::s3::Keys { access_key_id: "a".into(), secret_access_key: "b".into(), session_token: None };
        let endpoint = Endpoint { url, region: "us-east-1".into(), path_style: true, keys: Some(keys), ca: None };
        let rest = Rest::new(&endpoint).await.unwrap();
        let attempt = || rest.object(Method::DELETE, "logs", "a").attempt();
        assert!(matches!(attempt().await, Err((Error::Unreachable(_), true))));

        let listener = socket.listen(1).unwrap();
        let hang_up = async { listener.accept().await.unwrap().0.readable().await.unwrap() };
        assert!(matches!(tokio::join!(attempt(), hang_up).0, Err((Error::Unreachable(_), false))));
    }

    #[test]
    fn a_bucket_is_in_the_host_name_only_where_that_can_work() {
        let url =
            |endpoint: &str, path_style, bucket, key| object_url(&endpoint.parse().unwrap(), path_style, bucket, key);
        assert_eq!(url("https://s3.test", false, "b", "a b/../+"), "https://b.s3.test/a%20b/../%2B");
        assert_eq!(url("https://s3.test/", false, "b.c", "k"), "https://s3.test/b.c/k");
        assert_eq!(url("http://[::1]:9000", false, "b", ""), "http://[::1]:9000/b");
        assert_eq!(url("http://s3.test/base/", true, "b", "/k"), "http://s3.test/base/b//k");
    }
}
