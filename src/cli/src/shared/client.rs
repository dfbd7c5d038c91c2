//! The typed client for the admin socket and the admin API. `remote.rs` signs the requests that cross the network.
use super::remote::Remote;
use super::socket::{Error, with_query};
use super::{release, target};
use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
pub(crate) use isthmus_admin::api::operations as api;
use isthmus_report::endpoints::ClientEndpoint;
use isthmus_report::{SiteReport, StoreReport};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::marker::PhantomData;
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;

/// Longest wait for an answer. The process answers from memory, or after asking its store with a shorter timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A request that is answered with a `T`.
#[must_use]
pub(crate) struct Call<'a, T> {
    site: &'a Path,
    method: Method,
    path: String,
    json: Option<Vec<u8>>,
    remote: Option<&'a Remote>,
    timeout: Duration,
    response: PhantomData<fn() -> T>,
}

/// Begins a request for an operation of the route table.
pub(crate) fn call<T: DeserializeOwned>(site: &Path, operation: api::Operation<T>) -> Call<'_, T> {
    let (method, path) = (operation.method, operation.path.into());
    Call { site, method, path, json: None, remote: None, timeout: TIMEOUT, response: PhantomData }
}

/// Returns the site's own endpoint, as far as it is known.
pub(crate) async fn own_endpoint(site: &Path) -> ClientEndpoint {
    call(site, api::GET_ENDPOINTS).query(&[("local", "true")]).read().await.unwrap_or_default().own
}

/// Asks for a status report with new measurements of all links.
pub(crate) fn measured_status(site: &Path) -> Call<'_, SiteReport> {
    call(site, api::GET_STATUS).query(&[("measure", "true")])
}

/// Asks for a status report for which the store is asked again.
pub(crate) fn fresh_status(site: &Path) -> Call<'_, SiteReport> {
    call(site, api::GET_STATUS).query(&[("fresh", "true")])
}

impl<'a, T: DeserializeOwned> Call<'a, T> {
    /// Sets all query parameters.
    pub fn query(self, query: &[(&str, &str)]) -> Self {
        Call { path: with_query(&self.path, query), ..self }
    }

    pub fn json(self, body: &impl Serialize) -> Self {
        Call { json: Some(serde_json::to_vec(body).expect("requests have string keys")), ..self }
    }

    /// Uses the admin API even for a local site, because only the store answers the operation.
    pub fn through(self, remote: &'a Remote) -> Self {
        Call { remote: Some(remote), ..self }
    }

    pub fn within(self, timeout: Duration) -> Self {
        Call { timeout, ..self }
    }

    /// Sends the request, and tells a refusal from an unknown outcome.
    pub async fn send(mut self) -> Result<T, Error> {
        let (status, body) = self.exchange().await?;
        if status.is_client_error() {
            return Err(Error::refused(String::from_utf8_lossy(&body).trim()));
        }
        self.parse(status, &body).map_err(Error::Unknown)
    }

    /// Like [`Call::send`], but returns the message of a 404 as a result of its own.
    pub async fn send_unless_absent(mut self) -> Result<Result<T, String>, Error> {
        let (status, body) = self.exchange().await?;
        let message = || String::from_utf8_lossy(&body).trim().to_owned();
        match status {
            StatusCode::NOT_FOUND => Ok(Err(message())),
            _ if status.is_client_error() => Err(Error::Refused(message())),
            _ => self.parse(status, &body).map(Ok).map_err(Error::Unknown),
        }
    }

    /// Like [`Call::send`], but returns `None` if the site lacks the operation, or what the request names.
    pub async fn send_if_supported(mut self) -> Result<Option<T>, Error> {
        let (status, body) = self.exchange().await?;
        match status {
            StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => Ok(None),
            _ if status.is_client_error() => Err(Error::refused(String::from_utf8_lossy(&body).trim())),
            _ => self.parse(status, &body).map(Some).map_err(Error::Unknown),
        }
    }

    /// Sends the request, for a caller that treats all failures alike.
    pub async fn read(mut self) -> anyhow::Result<T> {
        let (status, body) = self.exchange().await.map_err(Error::into_cause)?;
        self.parse(status, &body)
    }

    async fn exchange(&mut self) -> Result<(StatusCode, Bytes), Error> {
        let json = self.json.take();
        let answer = async {
            if !self.method.is_safe() {
                Box::pin(release::check(self.site, self.remote.is_some())).await?;
            }
            let answer = match target::remote(self.site).map_err(Error::Unknown)?.as_ref().or(self.remote) {
                Some(remote) => remote.fetch(self.method.clone(), &self.path, json.unwrap_or_default()).await,
                None => fetch(self.site, self.method.clone(), &self.path, json).await,
            };
            answer.map_err(Error::Unknown)
        };
        let late = |_| anyhow::anyhow!("no response from {} within {}s", self.site.display(), self.timeout.as_secs());
        let (status, body) =
            tokio::time::timeout(self.timeout, answer).await.map_err(late).map_err(Error::Unknown)??;

        // A socket that lacks a route gives no reason.
        if status.is_client_error() && body.is_empty() {
            return Ok((status, Bytes::from("the running release lacks this command; upgrade it")));
        }
        Ok((status, body))
    }

    fn parse(&self, status: StatusCode, body: &[u8]) -> anyhow::Result<T> {
        let site = self.site.display();
        anyhow::ensure!(status.is_success(), "{} ({site}: {status})", String::from_utf8_lossy(body).trim());
        serde_json::from_slice(body).context("cannot parse the response")
    }
}

pub(super) async fn fetch(
    socket: &Path,
    method: Method,
    path: &str,
    json: Option<Vec<u8>>,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let stream = UnixStream::connect(socket).await.map_err(|error| connect_error(socket, error))?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = hyper::Request::builder().method(method).uri(path);
    let request = match json {
        Some(_) => request.header("content-type", "application/json"),
        None => request,
    };
    let request = request.header("host", "isthmus").body(Full::new(Bytes::from(json.unwrap_or_default())))?;
    let ask = async move {
        let answer = sender.send_request(request).await?;
        let status = answer.status();
        Ok::<_, anyhow::Error>((status, answer.into_body().collect().await?.to_bytes()))
    };
    tokio::pin!(ask, connection);
    tokio::select! {
        answer = &mut ask => answer,
        ended = &mut connection => {
            ended.context("the connection to the admin socket was lost")?;
            ask.await
        }
    }
}

/// Adds the socket's path and the likely remedy to the error of a connection attempt.
pub(crate) fn connect_error(socket: &Path, error: io::Error) -> anyhow::Error {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => "run the command as the user that runs the process",
        _ => "is the process running?",
    };
    anyhow::Error::new(error).context(format!("cannot connect to {} ({hint})", socket.display()))
}

/// Asks for the state of a store whose replicator has not answered.
pub(crate) async fn store_alone(site: &Path) -> Option<StoreReport> {
    call(site, api::GET_STORE).read().await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_that_denies_access_is_not_blamed_on_a_missing_process() {
        let message = |kind: io::ErrorKind| format!("{:#}", connect_error(Path::new("admin.sock"), kind.into()));
        assert!(message(io::ErrorKind::NotFound).contains("admin.sock (is the process running?)"));
        let denied = message(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("as the user that runs the process") && !denied.contains("running?"), "{denied}");
    }
}
