//! Builds an AWS SDK client from an endpoint, region, credentials and CA. The SDK does not retry, because links do. It sends
//! checksums only where S3 requires them, because some older servers reject them.
use super::http;
use aws_config::SdkConfig;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::config::{
    BehaviorVersion, Credentials, Region, RequestChecksumCalculation, ResponseChecksumValidation,
    StalledStreamProtectionConfig,
};

/// An S3 endpoint and the credentials for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// An http or https URL.
    pub url: String,
    pub region: String,
    /// Whether the bucket name goes into the path instead of the host name.
    pub path_style: bool,
    /// The static credentials, or `None` to use the SDK's default chain (environment, web identity, instance profile).
    pub keys: Option<Keys>,
    /// The CA bundle as PEM, or `None` to use the system's CAs.
    pub ca: Option<Vec<u8>>,
}

/// Static credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
}

/// Builds a client for the endpoint.
///
/// # Errors
/// Returns a message that names the invalid setting.
pub async fn client(endpoint: &Endpoint) -> Result<Client, String> {
    let http = http::Hyper::new(endpoint.ca.as_deref()).map_err(|why| why.to_string())?;
    Ok(client_of(endpoint, &shared_config(endpoint, http).await))
}

/// Loads the SDK's settings, including the provider of the endpoint's credentials.
pub(super) async fn shared_config(endpoint: &Endpoint, http: http::Hyper) -> SdkConfig {
    let region = Region::new(endpoint.region.clone());
    let shared = aws_config::defaults(BehaviorVersion::latest()).http_client(http).region(region);
    let shared = match &endpoint.keys {
        Some(keys) => {
            let Keys { access_key_id, secret_access_key, session_token } = keys.clone();
            shared.credentials_provider(Credentials::new(access_key_id, secret_access_key, session_token, None, "peer"))
        }
        None => shared,
    };
    shared.load().await
}

pub(super) fn client_of(endpoint: &Endpoint, shared: &SdkConfig) -> Client {
    let config = aws_sdk_s3::config::Builder::from(shared)
        .endpoint_url(&endpoint.url)
        .force_path_style(endpoint.path_style)
        .retry_config(RetryConfig::disabled())
        // The SDK's stall protection would end a request after 5 s without a byte, while the target still works on it. `patience`
        // enforces the timeout instead.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
        .build();
    Client::from_conf(config)
}
