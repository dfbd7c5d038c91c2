//! The key directory of `isthmus install`, which holds a site's certificates and its first user's secret key.
//!
//! Later runs reuse it, because a new CA would disconnect the site's peers and a new secret key would lock out its
//! clients.
use crate::setup::documents::trust_domain;
use anyhow::{Context, anyhow, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use isthmus_support::certificate::{self, spiffe_id};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Map, Value as Json, json};
use std::path::{Path, PathBuf};
use storage_core::durable;
use storage_core::identity::subject_of;
use storage_core::text_file;

/// The name and access key of the first user.
pub const USER: &str = "admin";
/// The name of the file with the first user's secret key.
const SECRET_KEY: &str = "secret-key";
/// The DNS names at which pods reach the store.
const SERVICES: [&str; 3] =
    ["isthmus-store.isthmus.svc", "isthmus-s3.isthmus.svc", "isthmus-s3.isthmus.svc.cluster.local"];

/// The contents of a site's Secrets.
pub struct Keys {
    /// The name and data of each Secret.
    secrets: Vec<(&'static str, Map<String, Json>)>,
    pub trust_domain: String,
    token: Option<String>,
    /// Whether the keys were just generated instead of read from an earlier run.
    pub are_new: bool,
    /// File with the secret key of [`USER`].
    pub secret_key: PathBuf,
    /// The file with the S3 endpoint's CA, or `None` if cert-manager issues the certificates.
    pub ca: Option<PathBuf>,
}

impl Keys {
    /// Reads a site's keys from a directory, and generates those that are missing. `host` is the site's external name.
    /// If `with_certificates` is false, no certificates are generated, because cert-manager issues them.
    ///
    /// # Errors
    /// A file cannot be read or written, or the directory belongs to another site.
    pub fn open(dir: &Path, site: &str, host: Option<&str>, with_certificates: bool) -> Result<Keys, String> {
        Keys::load(dir, site, host, with_certificates).map_err(|error| format!("{error:#}"))
    }

    fn load(dir: &Path, site: &str, host: Option<&str>, with_certificates: bool) -> anyhow::Result<Keys> {
        let own = dir.join(site);
        let is_there = |file: &str| own.join(file).is_file();
        let are_new = !is_there(SECRET_KEY);
        if with_certificates && !is_there("tls.crt") {
            if dir.join("ca.crt").exists() {
                bail!(
                    "{0} holds another site's certificates, and their CA cannot issue more; use another directory, such as --keys {0}-{site}",
                    dir.display()
                );
            }
            make_certificates(dir, site, host)?;
        }
        if are_new {
            let secret = storage_drive::entropy::id().as_simple().to_string();
            certificate::write(&own.join(SECRET_KEY), &secret, 0o600)?;
        }
        let key = read(&own, &[SECRET_KEY])?.remove(SECRET_KEY).expect("it was read");
        let mut secrets = vec![("isthmus-users", Map::from_iter([(USER.into(), key)]))];
        let mut domain = trust_domain(site);
        if with_certificates {
            let whole = ["tls.crt", "tls.key", "ca.crt"];
            secrets.push(("isthmus-tls", read(&own, &whole)?));
            secrets.push(("isthmus-store-tls", read(&own.join("store"), &whole)?));
            secrets.push(("isthmus-s3-tls", read(&own.join("s3"), &whole)?));
            domain = domain_of(&own.join("tls.crt"), site)?;
        }
        let ca = with_certificates.then(|| own.join("ca.crt"));
        Ok(Keys { secrets, token: None, trust_domain: domain, are_new, secret_key: own.join(SECRET_KEY), ca })
    }

    /// Adds a Secret with the token that this site uses to join another site.
    pub fn add_token(&mut self, token: &str) {
        self.token = Some(token.into());
    }

    /// Returns the Secrets. Those with keys are immutable, so that a run with another key directory cannot silently
    /// replace them.
    pub fn secrets(&self) -> Vec<Json> {
        let secret = |(name, data): &(&str, Map<String, Json>)| {
            let metadata =
                json!({"name": name, "namespace": "isthmus", "labels": {"app.kubernetes.io/name": "isthmus"}});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "immutable": true, "data": data})
        };
        let token = self.token.iter().map(|token| {
            let mut joining =
                secret(&("isthmus-join", Map::from_iter([("token".into(), json!(BASE64.encode(token)))])));
            // A later token must be able to replace this one.
            joining["immutable"] = json!(false);
            joining
        });
        self.secrets.iter().map(secret).chain(token).collect()
    }
}

/// Generates a CA and the site's certificates atomically.
fn make_certificates(dir: &Path, site: &str, host: Option<&str>) -> anyhow::Result<()> {
    let domain = trust_domain(site);
    let hosts: Vec<&str> =
        [domain.as_str(), "localhost", "127.0.0.1"].into_iter().chain(SERVICES).chain(host).collect();
    let name = dir.file_name().context("--keys must name a directory")?.to_string_lossy();
    let unfinished = dir.with_file_name(format!(".{name}.unfinished"));
    if unfinished.exists() {
        durable::remove_dir_all(&unfinished).with_context(|| format!("cannot remove {}", unfinished.display()))?;
    }
    certificate::make(&unfinished, &domain, &[(site, &hosts)])?;
    // Keep the secret key of an earlier installation that used cert-manager.
    let (old, new) = (dir.join(site).join(SECRET_KEY), unfinished.join(site).join(SECRET_KEY));
    if old.is_file() {
        durable::rename(&old, &new).with_context(|| format!("cannot move {}", old.display()))?;
        durable::remove_dir(&dir.join(site)).with_context(|| format!("cannot replace {}", dir.display()))?;
    }
    durable::rename(&unfinished, dir)
        .with_context(|| format!("cannot write {}; pass an empty directory to --keys", dir.display()))
}

/// Reads files from a directory as the `data` of a Secret.
fn read(dir: &Path, files: &[&str]) -> anyhow::Result<Map<String, Json>> {
    let read = |file: &&str| {
        let path = dir.join(file);
        let text = text_file::load(&path)?;
        Ok((file.to_string(), json!(BASE64.encode(text.trim_ascii_end()))))
    };
    files.iter().map(read).collect()
}

/// The trust domain in the certificate of a site's replicator.
fn domain_of(file: &Path, site: &str) -> anyhow::Result<String> {
    let wrong = |why: String| anyhow!("{}: {why}", file.display());
    let pem = text_file::read(file).map_err(|e| wrong(e.to_string()))?;
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| wrong(e.to_string()))?;
    let uri = subject_of(Some(&[certificate])).map_err(|e| wrong(e.to_string()))?.uri;
    let domain = uri.strip_prefix("spiffe://").and_then(|rest| rest.split('/').next()).unwrap_or_default();
    if uri != spiffe_id(domain, site) {
        return Err(wrong(format!("the certificate belongs to {uri}, not to site {site}")));
    }
    Ok(domain.into())
}
