//! The HTTP client for the admin socket of a running process, used by every command that queries one. The server is in
//! `replicator/admin.rs`. Requests for an endpoint or a profile go through `remote.rs` instead.
use super::target;
use crate::exit;
use crate::setup::node::REPLICATOR;
use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
pub use hyper::Method;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_engine::percent;
use tokio::net::UnixStream;

/// Longest wait for an answer. The process answers from memory, or after asking its store with a shorter timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request to the admin socket failed.
#[derive(Debug)]
pub enum Error {
    /// The process rejected the request, for example because of an unknown name or an invalid value.
    Refused(String),
    /// The process is unreachable, or could not determine the result.
    Unknown(anyhow::Error),
}

impl Error {
    /// Prints the error to standard error and returns the exit code.
    pub fn report(&self) -> u8 {
        match self {
            Error::Refused(why) => {
                eprintln!("REFUSED  {why}");
                exit::USAGE
            }
            Error::Unknown(e) => {
                eprintln!("UNKNOWN  {e:#}");
                exit::UNKNOWN
            }
        }
    }
}

/// File name of the admin socket in a site directory.
pub const SOCKET: &str = "admin.sock";

/// The request for a status report with new measurements of all links. An older process returns its last measurements.
pub(super) const MEASURED_STATUS: &str = "/status?measure=true";

/// Converts the value of `--socket` to the path of an admin socket. If the value is a directory, returns the socket of
/// the site that runs in it, or else that of the only site that runs in one of its direct subdirectories. A configuration
/// file stands for the socket of its site or node.
///
/// # Errors
/// Fails if several sites are running there, and lists them.
pub fn find(typed: &str) -> Result<PathBuf, String> {
    let dir = Path::new(typed);
    if dir.is_file() && crate::rule::watch_directory::is_manifest(dir) {
        let site = crate::config::site(dir).map(|site| site.replicator);
        let replicator = site.or_else(|_| crate::config::replicator(Some(&dir.with_file_name(REPLICATOR)), None));
        return Ok(replicator.map_or_else(|_| dir.with_file_name(SOCKET), |replicator| replicator.admin_socket));
    }
    let own = if dir == Path::new(".") { SOCKET.into() } else { dir.join(SOCKET) };
    if !dir.is_dir() {
        return Ok(dir.into());
    }
    let runs = |socket: &PathBuf| std::os::unix::net::UnixStream::connect(socket).is_ok();
    if runs(&own) {
        return Ok(own);
    }
    let below = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sockets = below.map(|entry| match dir == Path::new(".") {
        true => Path::new(&entry.file_name()).join(SOCKET),
        false => entry.path().join(SOCKET),
    });
    let mut running: Vec<PathBuf> = sockets.filter(runs).collect();
    running.sort();
    if running.len() > 1 {
        let all: Vec<String> = running.iter().map(|socket| format_escaped!("--socket {}", socket.display())).collect();
        return Err(format!("several sites are running here; choose one with {}", all.join(" or ")));
    }
    Ok(running.pop().unwrap_or(own))
}

/// Sends a request without a body and parses the JSON response.
///
/// # Errors
/// Fails if the request is rejected or times out, or if the process is unreachable.
pub async fn ask<T: DeserializeOwned>(socket: &Path, method: Method, path: &str) -> Result<T, Error> {
    ask_within(socket, method, path, TIMEOUT).await
}

/// Sends a request without a body to the admin socket, and waits up to `timeout` for the JSON response.
///
/// # Errors
/// Fails if the request is rejected or times out, or if the process is unreachable.
pub async fn ask_within<T: DeserializeOwned>(
    socket: &Path,
    method: Method,
    path: &str,
    timeout: Duration,
) -> Result<T, Error> {
    read(socket, fetch(socket, method, path, None), timeout).await
}

/// Sends a value as JSON and reads the JSON answer.
///
/// # Errors
/// Fails if the request is rejected or times out, or if the process is unreachable.
pub async fn send<T: DeserializeOwned>(socket: &Path, path: &str, value: &impl Serialize) -> Result<T, Error> {
    send_within(socket, path, value, TIMEOUT).await
}

/// Sends a value as JSON, and waits up to `timeout` for the JSON response.
pub(super) async fn send_within<T: DeserializeOwned>(
    socket: &Path,
    path: &str,
    value: &impl Serialize,
    timeout: Duration,
) -> Result<T, Error> {
    let body = serde_json::to_vec(value).expect("its keys are texts");
    read(socket, fetch(socket, Method::POST, path, Some(body)), timeout).await
}

async fn read<T: DeserializeOwned>(
    socket: &Path,
    answer: impl Future<Output = anyhow::Result<(hyper::StatusCode, Bytes)>>,
    timeout: Duration,
) -> Result<T, Error> {
    let answer = tokio::time::timeout(timeout, answer).await;
    let (status, body) = answer.map_err(|_| Error::Unknown(timeout_error(socket, timeout)))?.map_err(Error::Unknown)?;
    let text = || String::from_utf8_lossy(&body).trim().to_string();
    match () {
        () if status.is_client_error() => Err(Error::Refused(text())),
        () if !status.is_success() => Err(Error::Unknown(failure(socket, status, &text()))),
        () => serde_json::from_slice(&body).context("cannot parse the response").map_err(Error::Unknown),
    }
}

/// Sends a GET request and parses the JSON response.
///
/// # Errors
/// Fails if the request is rejected or times out, or if the process is unreachable.
pub async fn get<T: DeserializeOwned>(socket: &Path, path: &str) -> anyhow::Result<T> {
    let (status, body) = tokio::time::timeout(TIMEOUT, fetch(socket, Method::GET, path, None))
        .await
        .map_err(|_| timeout_error(socket, TIMEOUT))??;
    if !status.is_success() {
        return Err(failure(socket, status, String::from_utf8_lossy(&body).trim()));
    }
    serde_json::from_slice(&body).context("cannot parse the response")
}

async fn fetch(
    socket: &Path,
    method: Method,
    path: &str,
    json: Option<Vec<u8>>,
) -> anyhow::Result<(hyper::StatusCode, Bytes)> {
    if let Some(remote) = target::remote(socket).map_err(anyhow::Error::msg)? {
        return remote.fetch(method, path, json.unwrap_or_default()).await;
    }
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

/// Describes an error response, beginning with its cause.
fn failure(socket: &Path, status: hyper::StatusCode, why: &str) -> anyhow::Error {
    anyhow::anyhow!("{why} ({}: {status})", socket.display())
}

fn timeout_error(socket: &Path, timeout: Duration) -> anyhow::Error {
    anyhow::anyhow!("no response from {} within {}s", socket.display(), timeout.as_secs())
}

/// Adds the socket's path and the likely remedy to the error of a connection attempt.
fn connect_error(socket: &Path, error: io::Error) -> anyhow::Error {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => "run the command as the user that runs the process",
        _ => "is the process running?",
    };
    anyhow::Error::new(error).context(format!("cannot connect to {} ({hint})", socket.display()))
}

/// Returns the path with a percent-encoded query string.
pub fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let mut out = String::from(path);
    for (i, (name, value)) in query.iter().enumerate() {
        out.push(if i == 0 { '?' } else { '&' });
        out.push_str(name);
        out.push('=');
        out.push_str(&percent::encode_component(value));
    }
    out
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
