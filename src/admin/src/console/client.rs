//! The console's client of the S3 API and the admin API, which acts for one user.
use super::error::{Error, Result};
use super::params::url;
use crate::api::{PERMISSIONS, PREFIX, operations::Operation};
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use hyper::header::{HOST, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use isthmus_support::https::signing::Keys;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use storage_core::percent::{encode_component, encode_path};
use storage_object::site_roles::Role;
use storage_s3::LocalConnector;

/// The host in requests to the store. It is an IP address, so that the store never mistakes it for a bucket.
const STORE_HOST: &str = "127.0.0.1";
/// The browser's headers that policy conditions read. The store believes the first two only from a trusted proxy.
const FORWARDED_HEADERS: [&str; 3] = ["x-forwarded-for", "x-forwarded-proto", "user-agent"];
/// The largest response that is read into memory.
const DOCUMENT_BYTES_MAX: usize = storage_s3::admin::relay::REPLY_BYTES_MAX;
/// The pauses before a request is repeated.
const RETRY_MILLIS: [u64; 5] = [250, 500, 1000, 2000, 4000];

/// Headers or query parameters. Those with an empty value are left out.
type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Sends requests to the store from the browser's address.
#[derive(Clone)]
pub struct Client<'a> {
    pub store: &'a LocalConnector,
    pub address: SocketAddr,
    pub browser_headers: &'a HeaderMap,
    /// The user's credentials, or `None` for anonymous requests.
    pub keys: Option<Keys>,
}

/// A user's name and allowed actions.
#[derive(Default, Deserialize)]
pub struct Permissions {
    pub user: String,
    pub actions: BTreeSet<String>,
    /// What the user may know about the page's bucket, such as its size.
    pub bucket: Option<serde_json::Value>,
    /// Set if this site refuses writes to the page's bucket or, on other pages, to new buckets.
    pub standby: Option<Standby>,
}

/// Why this site accepts no writes.
#[derive(Deserialize)]
pub struct Standby {
    role: Role,
    active_site: Option<String>,
    /// The user's actions that would fail.
    pub refused: BTreeSet<String>,
}

impl Standby {
    /// Says that `site`, which is this one, accepts no writes, and where to make them instead.
    pub fn explain(&self, site: &str) -> String {
        match &self.active_site {
            Some(active) if self.role == Role::Standby => format!(
                "{site} is a standby, and accepts no changes. Upload and delete at {active}, the active site. If that is \
                 unreachable, an administrator can force a failover."
            ),
            _ => format!("{site} accepts no changes until its role is confirmed."),
        }
    }
}

impl Client<'_> {
    /// Returns what the user may do in the store, in a bucket, and with a key or prefix.
    pub async fn permissions(&self, bucket: &str, key: &str) -> Result<Permissions> {
        let path = url(PERMISSIONS, &[("bucket", bucket), ("key", key)]);
        json(self.send(Method::GET, &path, &[], "").await?).await
    }

    /// Returns the folders that the user's policies name.
    pub async fn folders(&self) -> Result<serde_json::Value> {
        let path = url(PERMISSIONS, &[("folders", "true")]);
        let answer: serde_json::Value = json(self.send(Method::GET, &path, &[], "").await?).await?;
        Ok(answer["folders"].clone())
    }

    /// Has the store verify the user's credentials and write an event to its audit log. A primary node of the previous
    /// release only verifies them.
    pub async fn report(&self, event: &str, details: Pairs<'_>) -> Result<()> {
        self.send(Method::GET, &url(&url(PERMISSIONS, &[("event", event)]), details), &[], "").await.map(drop)
    }

    /// Calls an admin operation that takes no body.
    pub async fn call<T: DeserializeOwned>(&self, operation: Operation<T>, query: Pairs<'_>) -> Result<T> {
        json(self.send(operation.method, &format!("{PREFIX}{}", url(operation.path, query)), &[], "").await?).await
    }

    /// Like [`Client::call`], but also sends the parameters that are empty.
    pub async fn call_verbatim<T: DeserializeOwned>(&self, operation: Operation<T>, query: Pairs<'_>) -> Result<T> {
        let query = Vec::from_iter(query.iter().map(|(name, value)| format!("{name}={}", encode_component(value))));
        let path = format!("{PREFIX}{}?{}", operation.path, query.join("&"));
        json(self.send(operation.method, &path, &[], "").await?).await
    }

    /// Calls an admin operation with a JSON body.
    pub async fn submit<T: DeserializeOwned>(
        &self,
        operation: Operation<T>,
        query: Pairs<'_>,
        body: impl Serialize,
    ) -> Result<T> {
        let path = format!("{PREFIX}{}", url(operation.path, query));
        let text = serde_json::to_string(&body).map_err(Error::upstream)?;
        // A parsed policy is many times larger than its text, and the store may keep this request waiting.
        drop(body);
        json(self.send(operation.method, &path, &[("content-type", "application/json")], &text).await?).await
    }

    /// Reads an XML document from the S3 API.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        xml(self.send(Method::GET, path, &[], "").await?).await
    }

    /// Reads the text of a bucket's setting, or returns `None` if it is not set.
    pub async fn setting(&self, path: &str) -> Result<Option<String>> {
        match self.send(Method::GET, path, &[], "").await {
            Ok(response) => Ok(Some(String::from_utf8_lossy(&bytes(response).await?).into_owned())),
            Err(error) if error.status() == StatusCode::NOT_FOUND && error.code != "NoSuchBucket" => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes a setting of a bucket or an object.
    pub async fn write(&self, path: &str, headers: Pairs<'_>, document: &str) -> Result<()> {
        let md5 = BASE64.encode(fast_md5::digest(document.as_bytes()));
        self.send(Method::PUT, path, &[headers, &[("content-md5", &md5)]].concat(), document).await.map(drop)
    }

    /// Deletes a bucket, an object or a setting.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, &[], "").await.map(drop)
    }

    /// Sends a request. Any status other than 2xx is an error.
    pub async fn send(&self, method: Method, path: &str, headers: Pairs<'_>, body: &str) -> Result<Response<Body>> {
        let request = self.signed(method, path, headers, Some(body.as_bytes()))?;
        Box::pin(self.exchange(request.map(|()| Body::from(body.to_owned())))).await
    }

    /// Sends one of the many requests for a folder, and repeats it while the store is busy or limits the user's rate.
    pub async fn send_with_retries(&self, method: Method, path: &str) -> Result<Response<Body>> {
        for millis in RETRY_MILLIS {
            match self.send(method.clone(), path, &[], "").await {
                Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
        self.send(method, path, &[], "").await
    }

    /// Uploads a body while it arrives.
    pub async fn upload(&self, path: &str, headers: Pairs<'_>, body: Body) -> Result<Response<Body>> {
        let request = self.signed(Method::PUT, path, headers, None)?;
        Box::pin(self.exchange(request.map(|()| body))).await
    }

    fn signed(&self, method: Method, path: &str, headers: Pairs<'_>, body: Option<&[u8]>) -> Result<Request<()>> {
        let build = || {
            let mut request = Request::builder().method(&method).uri(format!("http://{STORE_HOST}{path}"));
            for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
                request = request.header(*name, value.as_bytes());
            }
            if let Some(body) = body.filter(|_| !method.is_safe()) {
                request = request.header("content-length", body.len());
            }
            let mut request = request.body(())?;
            if let Some(keys) = &self.keys {
                keys.sign(&mut request, body)?;
            }
            *request.uri_mut() = path.parse()?;
            anyhow::Ok(request)
        };
        let mut request = build().map_err(|error| Error::invalid(format!("The request is not valid: {error}.")))?;
        request.headers_mut().insert(HOST, HeaderValue::from_static(STORE_HOST));
        for name in FORWARDED_HEADERS {
            for value in self.browser_headers.get_all(name) {
                request.headers_mut().append(name, value.clone());
            }
        }
        Ok(request)
    }

    async fn exchange(&self, request: Request<Body>) -> Result<Response<Body>> {
        let stream = TokioIo::new(self.store.connect(self.address).await);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(Error::upstream)?;
        // The task ends when the response has been read or dropped.
        tokio::spawn(connection);
        let response = sender.send_request(request).await.map_err(Error::upstream)?.map(Body::new);
        let status = response.status();
        if status.is_success() { Ok(response) } else { Err(Error::of_response(status, &bytes(response).await?)) }
    }
}

/// Reads a whole response body.
pub async fn bytes(response: Response<Body>) -> Result<Bytes> {
    axum::body::to_bytes(response.into_body(), DOCUMENT_BYTES_MAX).await.map_err(Error::upstream)
}

async fn json<T: DeserializeOwned>(response: Response<Body>) -> Result<T> {
    serde_json::from_slice(&bytes(response).await?).map_err(Error::upstream)
}

/// Reads an XML response. A slow operation, such as a copy, can report an error after the status 200.
pub async fn xml<T: DeserializeOwned>(response: Response<Body>) -> Result<T> {
    let body = bytes(response).await?;
    let text = String::from_utf8_lossy(&body);
    if text.contains("<Error>") {
        return Err(Error::of_response(StatusCode::BAD_GATEWAY, &body));
    }
    parse_xml(&text)
}

pub fn parse_xml<T: DeserializeOwned>(text: &str) -> Result<T> {
    quick_xml::de::from_str(text).map_err(Error::upstream)
}

/// Returns an XML element with escaped text.
pub fn element(name: &str, text: &str) -> String {
    format!("<{name}>{}</{name}>", quick_xml::escape::escape(text))
}

/// Returns the S3 path of a bucket. No name can make it the path of something else.
pub fn bucket_path(bucket: &str) -> Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
    if !(3..=63).contains(&bucket.len()) || !bucket.bytes().all(is_allowed) {
        return Err(Error::invalid("A bucket name has 3 to 63 lower-case letters, digits, dots and hyphens."));
    }
    Ok(format!("/{bucket}"))
}

/// Returns the S3 path of an object.
pub fn object_path(bucket: &str, key: &str) -> Result<String> {
    if key.is_empty() {
        return Err(Error::invalid("The object key is missing."));
    }
    Ok(format!("{}/{}", bucket_path(bucket)?, encode_path(key)))
}
