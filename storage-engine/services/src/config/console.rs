//! The settings of the web console, which the embedding process serves.
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The settings of the web console.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsoleSettings {
    pub listen: SocketAddr,
    /// The origin at which browsers reach the console.
    pub url: Option<String>,
    /// The origin of the S3 endpoint in shared links.
    pub s3_url: Option<String>,
    /// The secret from which the key of the login cookies is derived. Without one, the key is random.
    pub session_key_file: Option<PathBuf>,
    /// How long a login lasts.
    pub session_seconds: u32,
    pub oidc: Option<ConsoleOidc>,
}

/// The console's registration at an OpenID Connect provider.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsoleOidc {
    /// The name of the web identity that verifies the provider's tokens.
    pub name: String,
    pub issuer: String,
    pub client_id: String,
    pub client_secret_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub scopes: Vec<String>,
}
