//! Asks one address outside: with a bearer token and CAs from files, and with bounds on the time and the size of the answer.
//!
//! Used for the webhooks of the audit log and of events, for Vault, and for the keys of issuers of web identities.
use super::{IDLE_MAX, connector};
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Most that is quoted of an answer that refuses.
const QUOTE_BYTES_MAX: usize = 4 << 10;

/// A client of one address. It keeps its connections.
pub struct AddressClient {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    /// Read again for each request, so that a token can be changed.
    token_file: Option<PathBuf>,
    /// Longest time for a request with its answer.
    patience: Duration,
}

async fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    tokio::fs::read(file).await.with_context(|| format!("read {}", file.display()))
}

impl AddressClient {
    /// A client that trusts the CAs in `ca_file`, or those of the system.
    ///
    /// # Errors
    /// The address or a file cannot be used.
    pub async fn new(
        url: &str,
        token_file: Option<&Path>,
        ca_file: Option<&Path>,
        patience: Duration,
    ) -> anyhow::Result<AddressClient> {
        let ca = match ca_file {
            Some(file) => Some(read(file).await?),
            None => None,
        };
        let connector = connector(ca.as_deref()).map_err(|why| match ca_file {
            Some(file) => anyhow!("{}: {why}", file.display()),
            None => anyhow!(why),
        })?;
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(connector);
        let url = url.parse().with_context(|| format!("`{url}` is no address"))?;
        let client = AddressClient { client, url, token_file: token_file.map(Path::to_owned), patience };
        client.token().await?;
        Ok(client)
    }

    /// Posts a body; only its status says whether it was taken.
    ///
    /// # Errors
    /// It was not taken, or nobody knows.
    pub async fn post(&self, kind: &'static str, body: Bytes) -> anyhow::Result<()> {
        let request = Request::builder().method(Method::POST).header(CONTENT_TYPE, kind);
        self.ask(request, body, 0).await.map(drop)
    }

    /// Posts a JSON document and reads an answer of at most `bytes_max`.
    ///
    /// # Errors
    /// There is none, or it is larger.
    pub async fn post_json(&self, document: &serde_json::Value, bytes_max: usize) -> anyhow::Result<Bytes> {
        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/json");
        self.ask(request, document.to_string().into(), bytes_max).await
    }

    /// Gets a JSON document of at most `bytes_max`.
    ///
    /// # Errors
    /// There is none, or it is larger.
    pub async fn get_json(&self, bytes_max: usize) -> anyhow::Result<Bytes> {
        // A Kubernetes API server offers its signing keys only as a JWK set.
        let accepted = "application/jwk-set+json, application/json";
        self.ask(Request::get(&self.url).header(ACCEPT, accepted), Bytes::new(), bytes_max).await
    }

    /// `wanted`: so many bytes of the answer are read; 0: it says nothing.
    async fn ask(&self, request: hyper::http::request::Builder, body: Bytes, wanted: usize) -> anyhow::Result<Bytes> {
        let mut request = request.uri(&self.url);
        if let Some(token) = self.token().await? {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Full::new(body))?;
        let url = &self.url;
        let answered = async {
            let response = self.client.request(request).await.with_context(|| format!("ask {url}"))?;
            let status = response.status();
            if status.is_success() && wanted == 0 {
                // A short one is read, so that the connection can be used again.
                drop(Limited::new(response.into_body(), QUOTE_BYTES_MAX).collect().await);
                return Ok(Bytes::new());
            }
            let most = if status.is_success() { wanted } else { QUOTE_BYTES_MAX };
            let answer = Limited::new(response.into_body(), most).collect().await.map(|body| body.to_bytes());
            if !status.is_success() {
                bail!(refusal(url, status, &answer.unwrap_or_default()));
            }
            answer.map_err(|error| anyhow!("{url}: {error}"))
        };
        let late = || anyhow!("{url} did not answer within {} s", self.patience.as_secs());
        tokio::time::timeout(self.patience, answered).await.map_err(|_| late())?
    }

    async fn token(&self) -> anyhow::Result<Option<String>> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = String::from_utf8(read(file).await?).with_context(|| format!("{} is no text", file.display()))?;
        Ok(Some(token.trim().to_owned()))
    }
}

fn refusal(url: &Uri, status: StatusCode, said: &[u8]) -> String {
    let said = String::from_utf8_lossy(said);
    let said = said.trim();
    if said.is_empty() { format!("{url} answered {status}") } else { format!("{url} answered {status}: {said}") }
}
