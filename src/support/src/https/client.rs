//! An HTTP client for a single URL, with authentication, a timeout and a limit on the response size. Its errors never
//! contain the URL's secrets.
//!
//! Used for the audit and event webhooks, for Vault, and for the keys of token issuers.
use super::credentials;
use super::proxy::PROXIES;
use super::transport::Transport;
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Uri};
use percent_encoding::percent_decode_str;
use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_core::redact::{REDACTED, redact_url, split_user};
use storage_core::text_file;

/// Maximum bytes quoted from an error response.
const QUOTE_BYTES_MAX: usize = 4 << 10;
/// The shortest secret that is removed from a quoted response. Shorter values also occur in ordinary text.
const SECRET_BYTES_MIN: usize = 4;

/// A client for one URL, with a connection pool.
pub struct AddressClient {
    transport: Transport<Full<Bytes>>,
    /// The URL without user information.
    url: Uri,
    /// The URL as messages show it.
    shown: String,
    /// The parts of the URL that must not be quoted if the server echoes them.
    secrets: Vec<String>,
    /// Basic authentication from the URL's user information. A token file takes precedence.
    basic: Option<HeaderValue>,
    /// The file with the token. It is read for each request, so that the token can be rotated.
    token_file: Option<PathBuf>,
    /// Timeout for a request, including its response.
    timeout: Duration,
}

impl AddressClient {
    /// Creates a client for `url` that trusts the CAs in `ca_file`, or the system's if it is `None`.
    ///
    /// # Errors
    /// Fails if the URL is invalid, or if the CA file or token file is unreadable or invalid.
    pub async fn new(
        url: &str,
        token_file: Option<&Path>,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> anyhow::Result<AddressClient> {
        let ca = match ca_file {
            Some(file) => {
                Some(text_file::read_pem_async(file).await.with_context(|| format!("read {}", file.display()))?)
            }
            None => None,
        };
        let transport = Transport::new(ca.as_deref()).map_err(|why| match ca_file {
            Some(file) => anyhow!("{}: {why}", file.display()),
            None => why,
        })?;
        let shown = redact_url(url);
        let (address, user) = split_user(url);
        let url: Uri = address.parse().with_context(|| format!("invalid URL {shown:?}"))?;
        let password = user.map(|user| user.split_once(':').map_or(user, |(_, password)| password));
        let pairs = url.query().into_iter().flat_map(|query| query.split('&'));
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        let secrets = values.chain(password).map(String::from).collect();
        let (basic, token_file) = (user.map(credentials::basic), token_file.map(Path::to_owned));
        let client = AddressClient { transport, url, shown, secrets, basic, token_file, timeout };
        client.token().await?;
        Ok(client)
    }

    /// Also redacts the URL's path in error messages, because many webhook services put a secret there.
    pub fn with_secret_path(mut self) -> AddressClient {
        let path = self.url.path();
        if path != "/" {
            let origin: Vec<&str> = self.shown.split('/').take(3).collect();
            self.shown = format!("{}/{REDACTED}", origin.join("/"));
            self.secrets.push(path.to_owned());
        }
        self
    }

    /// Sends a POST request with the content type `kind`. Only the response status is checked.
    ///
    /// # Errors
    /// Fails if the status is not 2xx or no response arrives. Without a response, the server may still have processed
    /// the request.
    pub async fn post(&self, kind: &'static str, body: Bytes) -> anyhow::Result<()> {
        let request = Request::builder().method(Method::POST).header(CONTENT_TYPE, kind);
        self.ask(request, body, 0).await.map(drop)
    }

    /// Sends a POST request with a JSON body and returns the response body.
    ///
    /// # Errors
    /// Fails if the request fails, the status is not 2xx, or the response is larger than `bytes_max`.
    pub async fn post_json(&self, document: &serde_json::Value, bytes_max: usize) -> anyhow::Result<Bytes> {
        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/json");
        self.ask(request, document.to_string().into(), bytes_max).await
    }

    /// Posts a URL-encoded form and returns the response body. `authorization` replaces the URL's user information.
    ///
    /// # Errors
    /// As [`post_json`](Self::post_json).
    pub async fn post_form(
        mut self,
        form: String,
        authorization: Option<HeaderValue>,
        bytes_max: usize,
    ) -> anyhow::Result<Bytes> {
        self.basic = authorization;
        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.ask(request.header(ACCEPT, "application/json"), form.into(), bytes_max).await
    }

    /// Sends a GET request for a JSON document and returns the response body.
    ///
    /// # Errors
    /// Fails if the request fails, the status is not 2xx, or the response is larger than `bytes_max`.
    pub async fn get_json(&self, bytes_max: usize) -> anyhow::Result<Bytes> {
        // A Kubernetes API server offers its signing keys only as a JWK set.
        let accepted = "application/jwk-set+json, application/json";
        self.ask(Request::get(&self.url).header(ACCEPT, accepted), Bytes::new(), bytes_max).await
    }

    /// Sends a request and reads up to `wanted` bytes of the response. With 0, the response body is ignored.
    async fn ask(&self, request: hyper::http::request::Builder, body: Bytes, wanted: usize) -> anyhow::Result<Bytes> {
        let mut request = request.uri(&self.url);
        let authorization = self.authorization().await?;
        if let Some(authorization) = &authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body))?;
        let via = PROXIES.of(&self.url).map(|proxy| format!(" (through {proxy})")).unwrap_or_default();
        let url = &self.shown;
        let answered = async {
            let response = self.transport.send(request).await.map_err(anyhow::Error::from_boxed);
            let response = response.with_context(|| format!("request to {url} failed"))?;
            let status = response.status();
            if status.is_success() && wanted == 0 {
                // A short body is read, so that the connection can be used again.
                drop(Limited::new(response.into_body(), QUOTE_BYTES_MAX).collect().await);
                return Ok(Bytes::new());
            }
            let most = if status.is_success() { wanted } else { QUOTE_BYTES_MAX };
            let answer = Limited::new(response.into_body(), most).collect().await.map(|body| body.to_bytes());
            if !status.is_success() {
                let quote = self.quote(&answer.unwrap_or_default(), authorization.as_ref());
                bail!("{url}{via} answered {status}{}{quote}", if quote.is_empty() { "" } else { ": " });
            }
            answer.map_err(|error| anyhow!("{url}: {error}"))
        };
        let late = || anyhow!("{url}{via} did not answer within {} s", self.timeout.as_secs());
        tokio::time::timeout(self.timeout, answered).await.map_err(|_| late())?
    }

    async fn token(&self) -> anyhow::Result<Option<String>> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = text_file::read_async(file).await.with_context(|| format!("read {}", file.display()))?;
        Ok(Some(token.trim().to_owned()))
    }

    async fn authorization(&self) -> anyhow::Result<Option<HeaderValue>> {
        let Some(token) = self.token().await? else { return Ok(self.basic.clone()) };
        Ok(Some(credentials::of_token(&token).context("the token_file must contain a single line")?))
    }

    /// An error response as one line of text, without the secrets of the request, which some servers echo.
    fn quote(&self, body: &[u8], authorization: Option<&HeaderValue>) -> String {
        let token = authorization.and_then(|value| value.to_str().ok()?.rsplit(' ').next());
        let secrets = self.secrets.iter().map(String::as_str).chain(token);
        let mut secrets: Vec<_> =
            secrets.flat_map(|secret| [secret.into(), percent_decode_str(secret).decode_utf8_lossy()]).collect();
        secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
        // One secret may contain another.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        let text = String::from_utf8_lossy(body).into_owned();
        let redacted = secrets.iter().fold(text, |text, secret| text.replace(&**secret, REDACTED));
        redacted.trim().replace(char::is_control, " ")
    }
}
