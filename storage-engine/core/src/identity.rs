//! Mutual TLS 1.3: the certificate of this process and the CAs that it trusts, loaded from files and reloaded when they
//! change.
//!
//! This module verifies the remote certificate chain and extracts its single URI. The listener or client then
//! authorizes that URI. There is no fallback to older TLS versions, anonymous connections or session resumption.
//! `server` handles listeners whose clients have no certificate.
mod fresh;
mod server;

pub use server::ServerCertificate;

use crate::text_file;
use crate::worker::Worker;
use parking_lot::RwLock;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig, version::TLS13};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// An error from loading or verifying TLS certificates.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// A file does not contain the expected kind of PEM.
    #[error("cannot load {}: {reason}", path.display())]
    Pem { path: PathBuf, reason: String },
    /// Certificate and key do not match, or the CA bundle is unusable.
    #[error("cannot use {}: {source}", path.display())]
    Unusable { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    /// The certificate of the other side cannot be read, or does not contain exactly one URI.
    #[error("the remote certificate {0}")]
    Name(String),
    /// The certificate is revoked, or it was signed by a trusted CA other than those configured for its URI.
    #[error("the remote certificate failed verification against {}: {reason}", authority.display())]
    WrongAuthority { authority: PathBuf, reason: String },
}

/// Trusted CAs, and the certificates they have revoked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CaBundle {
    /// The PEM file with the CA certificates.
    pub authorities: PathBuf,
    /// The PEM file with a revocation list for each CA, or `None` to skip revocation checks. If a configured list is
    /// unreadable or out of date, every connection is refused.
    pub revocations: Option<PathBuf>,
}

impl From<PathBuf> for CaBundle {
    /// Creates a CA bundle without revocation lists.
    fn from(authorities: PathBuf) -> Self {
        CaBundle { authorities, revocations: None }
    }
}

/// The paths of a process's certificate, private key and trusted CAs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityFiles {
    /// The PEM file with the certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The PEM file with the private key.
    pub key: PathBuf,
    /// The trusted CAs.
    pub authorities: Vec<CaBundle>,
}

impl IdentityFiles {
    /// Uses `tls.crt`, `tls.key` and `ca.crt` in one directory, as in a mounted Kubernetes Secret.
    pub fn in_folder(folder: &Path) -> Self {
        IdentityFiles {
            certificate: folder.join("tls.crt"),
            key: folder.join("tls.key"),
            authorities: vec![folder.join("ca.crt").into()],
        }
    }
}

/// The client and server TLS configurations, built from one read of the files.
#[derive(Clone, Debug)]
pub struct Configs {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    /// By CA bundle, a verifier that trusts only this bundle.
    proofs: BTreeMap<CaBundle, Arc<dyn ClientCertVerifier>>,
}

impl Configs {
    /// Verifies a caller's certificate chain against one specific CA bundle. The handshake only proves that some
    /// trusted bundle accepts it.
    ///
    /// # Errors
    /// [`Error::WrongAuthority`]: a CA of another bundle signed it, it is revoked, or the bundle could never be read.
    pub fn verify_under(&self, bundle: &CaBundle, chain: &[CertificateDer<'_>], now_millis: u64) -> Result<(), Error> {
        let wrong = |reason: String| Error::WrongAuthority { authority: bundle.authorities.clone(), reason };
        let proof = self.proofs.get(bundle).ok_or_else(|| wrong("the CA bundle is not loaded".into()))?;
        let (leaf, between) = chain.split_first().ok_or_else(|| wrong("no certificate was presented".into()))?;
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_millis));
        proof.verify_client_cert(leaf, between, now).map(|_| ()).map_err(|err| wrong(err.to_string()))
    }
}

/// The TLS identity of this process, as of the last successful load of its files.
#[derive(Debug)]
pub struct Identity {
    files: IdentityFiles,
    /// Further trusted bundles, as last set by the caller.
    others: RwLock<Vec<CaBundle>>,
    current: RwLock<LoadedIdentity>,
    /// Held while the files are reloaded, so that an older read cannot overwrite a newer one.
    reading: tokio::sync::Mutex<()>,
}
#[derive(Debug)]
struct LoadedIdentity {
    bytes: FileBytes,
    configs: Configs,
    /// The subject of this process's certificate, or `None` if the certificate has no usable URI.
    subject: Option<CertificateSubject>,
    /// The start and end of the trusted CAs' validity, or `None` if there are no CAs.
    authorities: Option<(u64, u64)>,
}

impl LoadedIdentity {
    fn of(files: &IdentityFiles, bytes: FileBytes) -> Result<Self, Error> {
        let configs = configs(files, &bytes)?;
        let chain = certificates(&files.certificate, &bytes.certificate)?;
        let bundles = bytes.authorities.iter().chain(bytes.others.values());
        let authorities = bundles.filter_map(CaBundleBytes::valid_millis).min_by_key(|(_, until)| *until);
        Ok(LoadedIdentity { bytes, configs, subject: subject_of(Some(&chain)).ok(), authorities })
    }
}

impl Identity {
    /// Loads the certificate, key and CA files.
    ///
    /// # Errors
    /// Any [`Error`], naming the file. Nothing may start without an identity.
    pub async fn load(files: IdentityFiles) -> Result<Self, Error> {
        let bytes = FileBytes::read(&files, &[], None).await?;
        let current = RwLock::new(LoadedIdentity::of(&files, bytes)?);
        Ok(Identity { files, others: RwLock::default(), current, reading: tokio::sync::Mutex::default() })
    }

    /// Replaces the CA bundles that are trusted in addition to those in this identity's own files. A bundle that cannot be
    /// read is logged and ignored until it can be read.
    ///
    /// # Errors
    /// Any [`Error`] from reloading the files. The new bundles then take effect with the next successful reload.
    pub async fn trust(&self, others: Vec<CaBundle>) -> Result<bool, Error> {
        *self.others.write() = others;
        self.reload().await
    }

    /// Returns the current TLS configurations, for new connections.
    pub fn configs(&self) -> Configs {
        self.current.read().configs.clone()
    }

    /// Returns the start and end of this process's certificate's validity, in Unix milliseconds. `None` if the
    /// certificate has no usable URI.
    pub fn valid_millis(&self) -> Option<(u64, u64)> {
        let current = self.current.read();
        current.subject.as_ref().map(|subject| (subject.not_before_millis, subject.not_after_millis))
    }

    /// Returns the start and end of the trusted CAs' validity, in Unix milliseconds. Within a bundle, the CA that
    /// expires last counts, because the others are being rotated out. Across bundles, the earliest expiry counts.
    pub fn authorities_valid_millis(&self) -> Option<(u64, u64)> {
        self.current.read().authorities
    }

    /// Returns the URI in this process's certificate, or `None` if it has no usable URI.
    pub fn uri(&self) -> Option<String> {
        self.current.read().subject.as_ref().map(|subject| subject.uri.clone())
    }

    /// Reloads the files and returns whether they changed. Open connections are not affected.
    ///
    /// # Errors
    /// Any [`Error`]; the current identity stays in use.
    pub async fn reload(&self) -> Result<bool, Error> {
        let _turn = self.reading.lock().await;
        let others = self.others.read().clone();
        let known = self.current.read().bytes.others.clone();
        let bytes = FileBytes::read(&self.files, &others, Some(known)).await?;
        if self.current.read().bytes == bytes {
            return Ok(false);
        }
        let current = LoadedIdentity::of(&self.files, bytes)?;
        *self.current.write() = current;
        Ok(true)
    }

    /// Reloads the certificate files every minute until `stop` is cancelled. The future may be dropped at any time.
    pub async fn keep_fresh(self: Arc<Self>, stop: CancellationToken) {
        self.keep_fresh_as(Worker::start("certificate"), stop).await;
    }

    /// Runs [`keep_fresh`](Self::keep_fresh) as `worker`, whose name tells the identities of one process apart.
    pub async fn keep_fresh_as(self: Arc<Self>, worker: Worker, stop: CancellationToken) {
        fresh::reload_periodically(worker, &self.files.certificate, || self.reload(), &stop).await;
    }
}

/// The contents of the certificate, key and CA files, as last read.
#[derive(Debug, PartialEq, Eq)]
struct FileBytes {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authorities: Vec<CaBundleBytes>,
    others: BTreeMap<CaBundle, CaBundleBytes>,
}

/// The contents of a CA bundle's files, as last read.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CaBundleBytes {
    authorities: Vec<u8>,
    revocations: Option<Vec<u8>>,
}

impl CaBundleBytes {
    fn valid_millis(&self) -> Option<(u64, u64)> {
        let authorities = CertificateDer::pem_slice_iter(&self.authorities).filter_map(Result::ok);
        authorities.filter_map(|ca| validity_millis(&ca).ok()).max_by_key(|(_, until)| *until)
    }
}

impl FileBytes {
    /// Reads the identity's files and the `others` bundles. Such a bundle keeps its contents from `known` if it cannot be read.
    async fn read(
        files: &IdentityFiles,
        others: &[CaBundle],
        known: Option<BTreeMap<CaBundle, CaBundleBytes>>,
    ) -> Result<Self, Error> {
        let mut authorities = Vec::with_capacity(files.authorities.len());
        for bundle in &files.authorities {
            authorities.push(read_bundle(bundle).await?);
        }
        let (mut bundles, known) = (BTreeMap::new(), known.unwrap_or_default());
        for bundle in others {
            let bytes = match read_bundle(bundle).await {
                Ok(bytes) => Some(bytes),
                Err(err) => {
                    tracing::warn!(error = %err, "Cannot reload a CA bundle. The previously loaded certificates stay in use.");
                    known.get(bundle).cloned()
                }
            };
            bundles.extend(bytes.map(|bytes| (bundle.clone(), bytes)));
        }
        let (certificate, key) = (read(&files.certificate).await?, read(&files.key).await?);
        Ok(FileBytes { certificate, key, authorities, others: bundles })
    }
}

/// Reads a bundle and checks that every certificate can be a root and every list can be parsed.
async fn read_bundle(bundle: &CaBundle) -> Result<CaBundleBytes, Error> {
    let authorities = read(&bundle.authorities).await?;
    parse_root_store(&bundle.authorities, &authorities)?;
    let revocations = match &bundle.revocations {
        Some(path) => {
            let bytes = read(path).await?;
            parse_revocation_lists(path, &bytes)?;
            Some(bytes)
        }
        None => None,
    };
    Ok(CaBundleBytes { authorities, revocations })
}

fn parse_revocation_lists(path: &Path, pem: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, Error> {
    parse_pem_sections(path, pem, "certificate revocation list")
}

fn parse_root_store(path: &Path, pem: &[u8]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(path, pem)? {
        roots.add(authority).map_err(|err| unusable(path, err))?;
    }
    Ok(roots)
}

async fn read(path: &Path) -> Result<Vec<u8>, Error> {
    text_file::read_pem_async(path).await.map_err(|source| Error::Read { path: path.into(), source })
}

fn configs(files: &IdentityFiles, bytes: &FileBytes) -> Result<Configs, Error> {
    let chain = certificates(&files.certificate, &bytes.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&bytes.key).map_err(|err| malformed(&files.key, &err))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut all = RootCertStore::empty();
    let mut proofs: BTreeMap<CaBundle, Arc<dyn ClientCertVerifier>> = BTreeMap::new();
    for (bundle, read) in files.authorities.iter().zip(&bytes.authorities).chain(&bytes.others) {
        let path = &bundle.authorities;
        let own = parse_root_store(path, &read.authorities)?;
        all.extend(own.roots.iter().cloned());
        let mut proof = WebPkiClientVerifier::builder_with_provider(Arc::new(own), provider.clone());
        if let (Some(path), Some(pem)) = (&bundle.revocations, &read.revocations) {
            proof = proof.with_crls(parse_revocation_lists(path, pem)?).enforce_revocation_expiration();
        }
        proofs.insert(bundle.clone(), proof.build().map_err(|err| unusable(path, err))?);
    }
    let roots = Arc::new(all);
    let bundle = files.authorities.first().map_or(Path::new("the CA bundle"), |b| b.authorities.as_path());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|err| unusable(bundle, err))?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(|err| unusable(&files.certificate, err))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(|err| unusable(&files.certificate, err))?;
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(|err| unusable(&files.certificate, err))?
        .with_webpki_verifier(server_verifier(files, bytes, roots, &provider)?)
        .with_client_auth_cert(chain, key)
        .map_err(|err| unusable(&files.certificate, err))?;
    // A resumed session would keep an identity proven by old certificates.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    client.resumption = Resumption::disabled();
    Ok(Configs { server: Arc::new(server), client: Arc::new(client), proofs })
}

/// The verifier for servers we connect to: it trusts all bundles of the files and checks all their revocation lists. A
/// CA without a list is only accepted if no bundle has one.
fn server_verifier(
    files: &IdentityFiles,
    bytes: &FileBytes,
    roots: Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, Error> {
    let mut verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
    for (bundle, read) in files.authorities.iter().zip(&bytes.authorities) {
        if let (Some(path), Some(pem)) = (&bundle.revocations, &read.revocations) {
            verifier = verifier.with_crls(parse_revocation_lists(path, pem)?).enforce_revocation_expiration();
        }
    }
    verifier.build().map_err(|err| unusable(&files.certificate, err))
}

fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    parse_pem_sections(path, bytes, "certificate")
}

/// Parses all sections of one type in a PEM file, which must have at least one.
fn parse_pem_sections<T: PemObject>(path: &Path, bytes: &[u8], what: &str) -> Result<Vec<T>, Error> {
    let found: Vec<T> = T::pem_slice_iter(bytes).collect::<Result<_, _>>().map_err(|err| malformed(path, &err))?;
    if found.is_empty() {
        return Err(Error::Pem { path: path.into(), reason: format!("the file contains no {what}") });
    }
    Ok(found)
}

fn malformed(path: &Path, err: &pem::Error) -> Error {
    Error::Pem { path: path.into(), reason: err.to_string() }
}

fn unusable(path: &Path, source: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Unusable { path: path.into(), source: Box::new(source) }
}

/// The subject of a verified certificate, and its validity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSubject {
    /// The certificate's only URI subject alternative name.
    pub uri: String,
    /// The start of the certificate's validity, in Unix milliseconds.
    pub not_before_millis: u64,
    /// The end of the certificate's validity, in Unix milliseconds.
    pub not_after_millis: u64,
}

/// Reads the one URI of the certificate that the handshake verified (the first of `chain`). TLS itself checks no URIs.
/// The common name is ignored.
///
/// # Errors
/// [`Error::Name`] when there is no certificate, it cannot be read, or it has no URI or several.
pub fn subject_of(chain: Option<&[CertificateDer<'_>]>) -> Result<CertificateSubject, Error> {
    let leaf = chain.and_then(<[_]>::first).ok_or_else(|| Error::Name("is missing".into()))?;
    let (_, certificate) =
        X509Certificate::from_der(leaf).map_err(|err| Error::Name(format!("cannot be parsed: {err}")))?;
    let (not_before_millis, not_after_millis) = validity_of(&certificate);
    let names = certificate
        .subject_alternative_name()
        .map_err(|err| Error::Name(format!("has invalid subject alternative names: {err}")))?;
    let mut uris = names.iter().flat_map(|n| &n.value.general_names).filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    match (uris.next(), uris.next()) {
        (Some(uri), None) => Ok(CertificateSubject { uri: uri.to_string(), not_before_millis, not_after_millis }),
        (None, _) => Err(Error::Name("has no URI subject alternative name".into())),
        (Some(_), Some(_)) => Err(Error::Name("has more than one URI subject alternative name".into())),
    }
}

/// Reads the DNS names of the first certificate in a PEM file, in lower case.
pub async fn dns_names(path: &Path) -> Result<Vec<String>, Error> {
    let chain = certificates(path, &read(path).await?)?;
    let invalid = |reason: String| Error::Pem { path: path.into(), reason };
    let (_, certificate) = X509Certificate::from_der(&chain[0]).map_err(|error| invalid(error.to_string()))?;
    let names = certificate.subject_alternative_name().map_err(|error| invalid(error.to_string()))?;
    let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    });
    Ok(names.collect())
}

/// Unix milliseconds of start and end of a certificate's validity.
fn validity_millis(certificate: &CertificateDer<'_>) -> anyhow::Result<(u64, u64)> {
    let (_, certificate) = X509Certificate::from_der(certificate)?;
    Ok(validity_of(&certificate))
}

fn validity_of(certificate: &X509Certificate<'_>) -> (u64, u64) {
    let millis = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
    let validity = certificate.validity();
    (millis(validity.not_before.timestamp()), millis(validity.not_after.timestamp()))
}
