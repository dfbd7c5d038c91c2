//! Fetches the signing keys (JWKS) of web identity issuers over HTTPS for the store, which has no HTTP client.
use anyhow::{Context, bail};
use isthmus_support::https::client::AddressClient;
use std::sync::Arc;
use std::time::Duration;
use storage_services::account::ReadUrl;
use storage_services::config::KeyPlace;

/// Longest time for one reading: a client waits for its session meanwhile.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes of a set of keys.
const KEYS_BYTES_MAX: usize = 1 << 20;

/// Returns the function with which the store fetches an issuer's signing keys from a URL.
pub fn reader() -> ReadUrl {
    Arc::new(|place| Box::pin(async move { read(place).await.map_err(|error| format!("{error:#}")) }))
}

async fn read(place: KeyPlace) -> anyhow::Result<Vec<u8>> {
    let KeyPlace::Url { url, ca_file, token_file } = place else {
        bail!("expected a URL for the signing keys, not a file")
    };
    // The client is not reused, because the issuer's CAs may have changed and requests are rare.
    let client = AddressClient::new(&url, token_file.as_deref(), ca_file.as_deref(), TIMEOUT).await?;
    let hint = if token_file.is_none() { " without a token_file (a Kubernetes API server requires one)" } else { "" };
    let keys = client.get_json(KEYS_BYTES_MAX).await.with_context(|| format!("the HTTP request failed{hint}"))?;
    Ok(keys.to_vec())
}
