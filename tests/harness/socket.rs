//! Sends requests to the admin socket of a process by their path, and reads the JSON responses.
use super::http;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;

/// Tests repeat a failed read, so it must not use up their deadline.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A change is sent only once, so it gets more time than the CLI gives it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

pub async fn get<T: DeserializeOwned>(socket: &Path, path: &str) -> anyhow::Result<T> {
    send(socket, &format!("GET {path}"), "", READ_TIMEOUT).await.map_err(anyhow::Error::msg)
}

pub async fn post<T: DeserializeOwned>(socket: &Path, path: &str, body: &impl Serialize) -> Result<T, String> {
    let body = serde_json::to_string(body).expect("JSON");
    send(socket, &format!("POST {path}\ncontent-type: application/json"), &body, CHANGE_TIMEOUT).await
}

pub async fn delete<T: DeserializeOwned>(socket: &Path, path: &str) -> Result<T, String> {
    send(socket, &format!("DELETE {path}"), "", CHANGE_TIMEOUT).await
}

/// Sends one request. If the process refuses it, the error is the whole response.
async fn send<T: DeserializeOwned>(socket: &Path, head: &str, body: &str, timeout: Duration) -> Result<T, String> {
    let exchange = async { http::exchange(UnixStream::connect(socket).await?, "isthmus", head, body).await };
    let response = tokio::time::timeout(timeout, exchange).await.unwrap_or_else(|late| Err(late.into()));
    let response = response.map_err(|error| format!("no response from {}: {error}", socket.display()))?;
    if response.status != 200 {
        return Err(response.text());
    }
    serde_json::from_slice(&response.body).map_err(|error| format!("{error}: {}", response.text()))
}
