//! The `store.console` section.
use crate::{Problems, absent, address};
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use storage_core::redact::redact_url;
use storage_services::config::{ConsoleOidc, ConsoleSettings, WebIdentity};

/// The web console.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsoleFile {
    /// IP address and port of the console. It uses TLS if `s3_tls_dir` is set. Port 0 picks a free port. Default:
    /// `0.0.0.0:9080`.
    listen: Option<String>,
    /// URL at which browsers reach the console through a proxy, such as `https://console.example.org`. Default: the
    /// host of each request.
    url: Option<String>,
    /// URL of the S3 endpoint in shared links. Default: the console's host with the S3 port.
    s3_url: Option<String>,
    /// File with a random secret of at least 32 bytes, which encrypts the login cookies. Nodes behind one address need the
    /// same secret. Default: `ca.key` in a node's `api.tls_dir` if it exists, or else a new secret at every start.
    session_key_file: Option<PathBuf>,
    /// Number of seconds after which a login expires (1 to 86400). Default: 28800.
    session_seconds: Option<u32>,
    /// Login through an OpenID Connect provider. Default: none.
    oidc: Option<OidcFile>,
}

/// The console's registration at an OpenID Connect provider.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OidcFile {
    /// Name of the entry in `web_identities` that verifies the provider's ID tokens and assigns policies.
    web_identity: String,
    /// Client ID at the provider. It must be one of the web identity's audiences.
    client_id: String,
    /// File with the client secret. Default: none; the console is a public client.
    client_secret_file: Option<PathBuf>,
    /// CA bundle to trust for the provider. Default: the system's CAs.
    ca_file: Option<PathBuf>,
    /// Scopes to request besides `openid`, such as `groups`. Default: none.
    #[serde(default)]
    scopes: Vec<String>,
}

impl ConsoleFile {
    pub fn resolve(self, issuers: &[WebIdentity], base: &Path, problems: &mut Problems<'_>) -> ConsoleSettings {
        let session_seconds = self.session_seconds.unwrap_or(8 * 3600);
        problems.seconds("store.console.session_seconds", session_seconds);
        let url = self.url.map(|url| origin("store.console.url", &url, problems));
        let s3_url = self.s3_url.map(|url| origin("store.console.s3_url", &url, problems));
        if url.is_some() && url == s3_url {
            let message = "must differ from url, or uploaded pages would run in the console's origin";
            problems.add("store.console.s3_url", message.into());
        }
        let listen = problems.address("store.console.listen", self.listen.as_deref().unwrap_or("0.0.0.0:9080"));
        let session_key_file = self.session_key_file.map(|file| base.join(file));
        let oidc = self.oidc.and_then(|oidc| oidc.resolve(issuers, base, problems));
        ConsoleSettings { listen, url, s3_url, session_key_file, session_seconds, oidc }
    }
}

impl OidcFile {
    fn resolve(self, issuers: &[WebIdentity], base: &Path, problems: &mut Problems<'_>) -> Option<ConsoleOidc> {
        let OidcFile { web_identity: name, client_id, client_secret_file, ca_file, scopes } = self;
        let Some(issuer) = issuers.iter().find(|issuer| issuer.name == name) else {
            problems
                .add("store.console.oidc.web_identity", format!("store.web_identities has no entry named `{name}`"));
            return None;
        };
        if !issuer.audiences.iter().any(|audience| audience.trim_start_matches("azp:") == client_id) {
            let message = format!("add `{client_id}` to the audiences of the web identity `{name}`");
            problems.add("store.console.oidc.client_id", message);
        }
        let [client_secret_file, ca_file] = [client_secret_file, ca_file].map(|file| Some(base.join(file?)));
        Some(ConsoleOidc { name, issuer: issuer.issuer.clone(), client_id, client_secret_file, ca_file, scopes })
    }
}

/// Checks that a URL has only a scheme and a host, and returns it as browsers write it.
fn origin(key: &str, url: &str, problems: &mut Problems<'_>) -> String {
    let Some(origin) = address::origin(url) else {
        let url = redact_url(url);
        problems
            .add(key, format!("invalid URL `{url}`: expected a form such as https://host.example.org, without a path"));
        return url;
    };
    let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
    origin.strip_suffix(default_port).unwrap_or(&origin).to_owned()
}

/// Returns the files that the console needs but that do not exist.
pub(super) fn missing_files(console: &ConsoleSettings) -> Vec<(&'static str, String)> {
    let mut missing = absent("store.console.session_key_file", &console.session_key_file);
    if let Some(oidc) = &console.oidc {
        missing.extend(absent("store.console.oidc.client_secret_file", &oidc.client_secret_file));
        missing.extend(absent("store.console.oidc.ca_file", &oidc.ca_file));
    }
    missing
}
