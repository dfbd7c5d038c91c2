//! The client of the admin API. It presents responses as the admin socket gives them, so commands behave alike on both.
use super::profile::file::Profile;
use crate::admin_api::PREFIX;
use crate::https::transport::Transport;
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use storage_engine::s3::admin::relay::REPLY_BYTES_MAX;

/// The routes for which the admin socket reports an unreachable peer as a refusal, which decides the exit code.
const JOINING_ROUTES: [&str; 6] = ["/invite", "/join", "/replicate", "/readiness", "/leave", "/migrate"];

/// A client for one site. Clones share their connections.
#[derive(Clone)]
pub(super) struct Remote {
    profile: Profile,
    transport: Transport<Full<Bytes>>,
}

/// An error response. The code is text, because it can also be one of S3 or of a newer release.
#[derive(Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

impl Remote {
    /// Returns the one client that this process has for `site`, so that commands that poll keep their connection.
    pub fn cached(site: &str, load: impl FnOnce() -> Result<Profile, String>) -> Result<Remote, String> {
        static CLIENTS: Mutex<BTreeMap<String, Remote>> = Mutex::new(BTreeMap::new());
        let mut clients = CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        if !clients.contains_key(site) {
            clients.insert(site.into(), Remote::new(load()?)?);
        }
        Ok(clients[site].clone())
    }

    /// Creates a client without connecting. It fails if the CA file is unusable.
    pub fn new(profile: Profile) -> Result<Remote, String> {
        let transport = match &profile.ca_file {
            Some(file) => {
                let ca = crate::document::file::read(file)?;
                Transport::new(Some(ca.as_bytes())).map_err(|why| format!("{}: {why}", file.display()))?
            }
            None => Transport::new(None)?,
        };
        Ok(Remote { profile, transport })
    }

    /// Sends a signed request. Returns the status with the JSON response, or with the message of an error.
    pub async fn fetch(&self, method: Method, path: &str, json: Vec<u8>) -> anyhow::Result<(StatusCode, Bytes)> {
        let endpoint = &self.profile.endpoint;
        let json = Bytes::from(json);
        let request = Request::builder().method(method).uri(format!("{endpoint}{PREFIX}{path}"));
        let mut request = request.header(CONTENT_TYPE, "application/json").body(Full::new(json.clone()))?;
        self.profile.keys.sign(&mut request, Some(&json))?;
        let response = self.transport.send(request).await.map_err(|error| {
            let cause = anyhow::Error::from_boxed(error).root_cause().to_string();
            let hint = if cause.contains("UnknownIssuer") { "; name the site's CA with --endpoint-ca" } else { "" };
            anyhow!("the request to {endpoint} failed: {cause}{hint}")
        })?;
        let status = response.status();
        let body =
            Limited::new(response.into_body(), REPLY_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed);
        let body = body.with_context(|| format!("cannot read the response of {endpoint}"))?.to_bytes();
        if status.is_success() {
            return Ok((status, body));
        }
        let Ok(ErrorBody { code, message }) = serde_json::from_slice(&body) else {
            bail!(
                "{endpoint} answered {status}, but not as an admin API; check that this is the site's S3 endpoint, with the \
                 right scheme, and that the site runs this release"
            );
        };
        let is_joining = JOINING_ROUTES.contains(&path.split('?').next().unwrap_or_default());
        Ok(match code.as_str() {
            "Unavailable" if is_joining => (StatusCode::BAD_REQUEST, message.into()),
            "SignatureDoesNotMatch" => (status, format!("{endpoint} rejects the access key or the secret key").into()),
            _ if message.is_empty() => (status, code.into()),
            _ => (status, message.into()),
        })
    }
}
