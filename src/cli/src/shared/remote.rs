//! The client of the admin API. It presents responses as the admin socket gives them, so commands behave alike on both.
use super::client::{api, connect_error};
use super::profiles::Profile;
use super::socket::Error;
use super::{local_login, target};
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use isthmus_admin::api::PREFIX;
use isthmus_backend::s3;
use isthmus_support::https::signing::{Keys, REGION};
use isthmus_support::https::transport::Transport;
use rustls::CertificateError::{NotValidForNameContext, UnknownIssuer};
use rustls::InvalidMessage;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use storage_core::text_file;
use storage_s3::admin::relay::REPLY_BYTES_MAX;

/// A client for one site. Clones share their connections.
#[derive(Clone)]
pub(crate) struct Remote {
    pub profile: Profile,
    transport: Transport<Full<Bytes>>,
}

/// An error response. The code is text, because it can also be one of S3 or of a newer release.
#[derive(Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

/// Finds a TLS error inside I/O errors, which do not return it as their source.
fn tls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    error.downcast_ref().or_else(|| tls_error(error.downcast_ref::<std::io::Error>()?.get_ref()?))
}

pub(crate) const NOT_HTTP: &str = "does not answer in plain HTTP; if it uses TLS, write https:// instead of http://";

/// Whether a response was not HTTP, like the alert with which a TLS port answers a plain request.
pub(crate) fn is_not_http(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| cause.downcast_ref().is_some_and(hyper::Error::is_parse))
}

impl Remote {
    /// Returns the one client that this process has for `site`, so that commands that poll keep their connection.
    pub fn cached(site: &str, load: impl FnOnce() -> anyhow::Result<Profile>) -> anyhow::Result<Remote> {
        static CLIENTS: Mutex<BTreeMap<String, Remote>> = Mutex::new(BTreeMap::new());
        let mut clients = CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        if !clients.contains_key(site) {
            clients.insert(site.into(), Remote::new(load()?)?);
        }
        Ok(clients[site].clone())
    }

    /// Creates a client without connecting. It fails if the CA file is unusable.
    pub fn new(profile: Profile) -> anyhow::Result<Remote> {
        let transport = match &profile.ca_file {
            Some(file) => {
                let ca = text_file::load(file)?;
                Transport::new(Some(ca.as_bytes())).map_err(|why| anyhow!("{}: {why}", file.display()))?
            }
            None => Transport::new(None)?,
        };
        Ok(Remote { profile, transport })
    }

    /// Returns the client for a site's S3 endpoint. For a local site, it signs as one of the site's administrators.
    pub fn of_site(site: &Path) -> Result<Remote, Error> {
        if let Some(remote) = target::remote(site).map_err(Error::refused)? {
            return Ok(remote);
        }
        // Another process may have the port of a site that is stopped.
        UnixStream::connect(site).map_err(|error| Error::Unknown(connect_error(site, error)))?;
        let profile = local_login::beside(site)?.context(
            "this command needs the site's S3 endpoint and an administrator's keys, which no local configuration has; use \
             --site with a profile or a URL",
        );
        profile.and_then(Remote::new).map_err(Error::refused)
    }

    /// Describes the endpoint for a client of the AWS SDK.
    pub fn endpoint(&self) -> std::io::Result<s3::Endpoint> {
        let Keys { access_key, secret_key, session_token } = self.profile.keys.clone();
        Ok(s3::Endpoint {
            url: self.profile.endpoint.clone(),
            region: REGION.into(),
            path_style: true,
            keys: Some(s3::Keys { access_key_id: access_key, secret_access_key: secret_key, session_token }),
            ca: self.profile.ca_file.as_ref().map(std::fs::read).transpose()?,
        })
    }

    /// Sends a signed request to the S3 endpoint, and returns the status and body of any response.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        self.read(self.begin(method, path, headers, body).await?).await
    }

    /// Calls a route of the admin API whose response does not end, and returns its body.
    pub async fn stream(&self, path: &str) -> Result<Incoming, Error> {
        let response = self.begin(Method::GET, &format!("{PREFIX}{path}"), &[], Bytes::new()).await;
        let response = response.map_err(Error::Unknown)?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        let failure = self.read(response).await.and_then(|(status, body)| self.explain(path, status, &body));
        let (status, why) = failure.map_err(Error::Unknown)?;
        let why = String::from_utf8_lossy(&why);
        Err(if status.is_client_error() { Error::refused(why) } else { Error::Unknown(anyhow!("{why}")) })
    }

    /// Sends a signed request, and returns once the response has begun.
    async fn begin(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> anyhow::Result<Response<Incoming>> {
        let endpoint = &self.profile.endpoint;
        let request = Request::builder().method(method).uri(format!("{endpoint}{path}"));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let mut request = request.body(Full::new(body.clone()))?;
        self.profile.keys.sign(&mut request, Some(&body))?;
        self.transport.send(request).await.map_err(|error| {
            let error = anyhow::Error::from_boxed(error);
            let hint = match error.chain().find_map(tls_error) {
                Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                    return anyhow!("{endpoint} does not use TLS; try {}", endpoint.replacen("https", "http", 1));
                }
                Some(rustls::Error::InvalidCertificate(UnknownIssuer)) => "; name the site's CA with --endpoint-ca",
                Some(rustls::Error::InvalidCertificate(NotValidForNameContext { .. })) => {
                    "; use --site with a profile or a URL that has one of these names"
                }
                _ if is_not_http(&error) => return anyhow!("{endpoint} {NOT_HTTP}"),
                _ => "",
            };
            anyhow!("the request to {endpoint} failed: {}{hint}", error.root_cause())
        })
    }

    async fn read(&self, response: Response<Incoming>) -> anyhow::Result<(StatusCode, Bytes)> {
        let (endpoint, status) = (&self.profile.endpoint, response.status());
        let body =
            Limited::new(response.into_body(), REPLY_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed);
        Ok((status, body.with_context(|| format!("cannot read the response of {endpoint}"))?.to_bytes()))
    }

    /// Calls the admin API. Returns the status with the JSON response, or with the message of an error.
    pub async fn fetch(&self, method: Method, path: &str, json: Vec<u8>) -> anyhow::Result<(StatusCode, Bytes)> {
        let headers = [("content-type", "application/json")];
        let (status, body) = self.send(method, &format!("{PREFIX}{path}"), &headers, json.into()).await?;
        if status.is_success() { Ok((status, body)) } else { self.explain(path, status, &body) }
    }

    /// Returns the status and the message of an error response.
    fn explain(&self, path: &str, status: StatusCode, body: &[u8]) -> anyhow::Result<(StatusCode, Bytes)> {
        let endpoint = &self.profile.endpoint;
        let Ok(ErrorBody { code, message }) = serde_json::from_slice(body) else {
            bail!(
                "{endpoint} answered {status}, but not as an admin API; check that this is the site's S3 endpoint, with the \
                 right scheme, and that the site runs this release"
            );
        };
        // For these routes the admin socket reports an unreachable peer as a refusal, which decides the exit code.
        let joining = [
            api::INVITE_SITE.path,
            api::JOIN_SITE.path,
            api::SET_UP_REPLICATION.path,
            api::GET_FAILOVER_READINESS.path,
            api::LEAVE_PEER.path,
            api::CHANGE_MIGRATION.path,
        ];
        let is_joining = joining.contains(&path.split('?').next().unwrap_or_default());
        Ok(match code.as_str() {
            "Unavailable" if is_joining => (StatusCode::BAD_REQUEST, message.into()),
            "SignatureDoesNotMatch" => (status, format!("{endpoint} rejects the access key or the secret key").into()),
            _ if message.is_empty() => (status, code.into()),
            _ => (status, message.into()),
        })
    }
}
