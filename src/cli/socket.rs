//! Asks a running process over its local socket: one request, one answer. Used by all verbs that need a running
//! process; the other end is `replicator/admin.rs`.
use crate::exit;
use anyhow::{Context, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
pub use hyper::Method;
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;

/// Longest wait for an answer. The process answers from what it has in memory, so this is plenty.
const PATIENCE: Duration = Duration::from_secs(10);

/// Why there is no answer.
#[derive(Debug)]
pub enum Error {
    /// The process refused, for example an unknown name or an unusable value.
    Refused(String),
    /// The process could not be reached, or does not know.
    Unknown(anyhow::Error),
}

impl Error {
    /// Prints it to standard error; returns the exit code.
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

/// File name of the socket in the folder of a site.
pub const SOCKET: &str = "admin.sock";

/// Finds the socket that `--socket` means: a folder stands for the site in it, or for the only one that runs just below it.
///
/// # Errors
/// Several sites run there; they are named.
pub fn find(typed: &str) -> Result<PathBuf, String> {
    let dir = Path::new(typed);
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
        return Err(format!("several sites run here; say which one is meant: {}", all.join(" or ")));
    }
    Ok(running.pop().unwrap_or(own))
}

/// Sends the request of a verb and reads the JSON answer.
///
/// # Errors
/// [`Error`], which the verb prints.
pub async fn ask<T: DeserializeOwned>(socket: &Path, method: Method, path: &str) -> Result<T, Error> {
    ask_within(socket, method, path, PATIENCE).await
}

/// The same for a request that takes its time.
///
/// # Errors
/// As [`ask`].
pub async fn ask_within<T: DeserializeOwned>(
    socket: &Path,
    method: Method,
    path: &str,
    patience: Duration,
) -> Result<T, Error> {
    read(socket, fetch(socket, method, path, None), patience).await
}

/// Sends a value as JSON and reads the JSON answer.
///
/// # Errors
/// [`Error`], which the verb prints.
pub async fn send<T: DeserializeOwned>(socket: &Path, path: &str, value: &impl Serialize) -> Result<T, Error> {
    let body = serde_json::to_vec(value).expect("its keys are texts");
    read(socket, fetch(socket, Method::POST, path, Some(body)), PATIENCE).await
}

async fn read<T: DeserializeOwned>(
    socket: &Path,
    answer: impl Future<Output = anyhow::Result<(hyper::StatusCode, Bytes)>>,
    patience: Duration,
) -> Result<T, Error> {
    let answer = tokio::time::timeout(patience, answer).await;
    let late = || anyhow::anyhow!("no answer from {} within {}s", socket.display(), patience.as_secs());
    let (status, body) = answer.map_err(|_| Error::Unknown(late()))?.map_err(Error::Unknown)?;
    let text = || String::from_utf8_lossy(&body).trim().to_string();
    match () {
        () if status.is_client_error() => Err(Error::Refused(text())),
        () if !status.is_success() => {
            Err(Error::Unknown(anyhow::anyhow!("{}: {status}: {}", socket.display(), text())))
        }
        () => serde_json::from_slice(&body).context("read the answer").map_err(Error::Unknown),
    }
}

/// Reads a JSON document.
///
/// # Errors
/// When the process cannot be reached, answers too late, or refuses.
pub async fn get<T: DeserializeOwned>(socket: &Path, path: &str) -> anyhow::Result<T> {
    let (status, body) = tokio::time::timeout(PATIENCE, fetch(socket, Method::GET, path, None))
        .await
        .with_context(|| format!("no answer from {} within {}s", socket.display(), PATIENCE.as_secs()))??;
    if !status.is_success() {
        bail!("{}: {status}: {}", socket.display(), String::from_utf8_lossy(&body).trim());
    }
    serde_json::from_slice(&body).context("read the answer")
}

async fn fetch(
    socket: &Path,
    method: Method,
    path: &str,
    json: Option<Vec<u8>>,
) -> anyhow::Result<(hyper::StatusCode, Bytes)> {
    let stream = UnixStream::connect(socket)
        .await
        .with_context(|| format!("connect to {} (is the process running?)", socket.display()))?;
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
            ended.context("the connection broke")?;
            ask.await
        }
    }
}

/// A path with its query, percent-encoded.
pub fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let mut out = String::from(path);
    for (i, (name, value)) in query.iter().enumerate() {
        out.push(if i == 0 { '?' } else { '&' });
        out.push_str(name);
        out.push('=');
        for byte in value.bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                out.push(char::from(byte));
            } else {
                out.push_str(&format!("%{byte:02X}"));
            }
        }
    }
    out
}
