//! The server certificate of a listener that does not use client certificates, such as the S3 listener.
//!
//! It is loaded from files and reloaded when they change. Every handshake uses the latest certificate.
use super::{Error, certificates, fresh, malformed, read, unusable, validity_millis};
use crate::worker::Worker;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::version::{TLS12, TLS13};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The protocol inside TLS; the S3 listener does not support HTTP/2.
const ALPN: &[u8] = b"http/1.1";

/// A server's TLS certificate, as of the last successful load of its files.
#[derive(Debug)]
pub struct ServerCertificate {
    /// The PEM file with the server's certificate, followed by any intermediates.
    certificate: PathBuf,
    /// The PEM file with the server's private key.
    key: PathBuf,
    current: RwLock<LoadedCertificate>,
}

#[derive(Debug)]
struct LoadedCertificate {
    bytes: [Vec<u8>; 2],
    config: Arc<ServerConfig>,
    valid: (u64, u64),
}

impl ServerCertificate {
    /// Returns the paths of the certificate and key files in a directory.
    pub fn files_in(folder: &Path) -> [PathBuf; 2] {
        [folder.join("tls.crt"), folder.join("tls.key")]
    }

    /// Loads `tls.crt` and `tls.key` from a directory, as in a mounted Kubernetes Secret.
    ///
    /// # Errors
    /// Any [`Error`], naming the file. Nothing may start without a certificate.
    pub async fn load(folder: &Path) -> Result<Self, Error> {
        let [certificate, key] = Self::files_in(folder);
        let bytes = [read(&certificate).await?, read(&key).await?];
        let current = RwLock::new(LoadedCertificate::of(&certificate, &key, bytes)?);
        Ok(ServerCertificate { certificate, key, current })
    }

    /// Returns the current TLS configuration, for new connections.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.read().config.clone()
    }

    /// Returns the start and end of the certificate's validity, in Unix milliseconds.
    pub fn valid_millis(&self) -> (u64, u64) {
        self.current.read().valid
    }

    /// Reloads the files and returns whether they changed. Open connections are not affected.
    ///
    /// # Errors
    /// Any [`Error`]; the current certificate stays in use.
    pub async fn reload(&self) -> Result<bool, Error> {
        let bytes = [read(&self.certificate).await?, read(&self.key).await?];
        if self.current.read().bytes == bytes {
            return Ok(false);
        }
        let current = LoadedCertificate::of(&self.certificate, &self.key, bytes)?;
        *self.current.write() = current;
        Ok(true)
    }

    /// Reloads the certificate files every minute until `stop` is cancelled. The future may be dropped at any time.
    pub async fn keep_fresh(&self, stop: &CancellationToken) {
        fresh::reload_periodically(Worker::start("certificate/s3"), &self.certificate, || self.reload(), stop).await;
    }
}

impl LoadedCertificate {
    fn of(certificate: &Path, key: &Path, bytes: [Vec<u8>; 2]) -> Result<Self, Error> {
        let [chain, secret] = &bytes;
        let chain = certificates(certificate, chain)?;
        let valid = validity_millis(&chain[0])
            .map_err(|error| Error::Pem { path: certificate.into(), reason: error.to_string() })?;
        let secret = PrivateKeyDer::from_pem_slice(secret).map_err(|err| malformed(key, &err))?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS12, &TLS13]) // some S3 clients lack TLS 1.3
            .map_err(|err| unusable(certificate, err))?
            .with_no_client_auth()
            .with_single_cert(chain, secret)
            .map_err(|err| unusable(certificate, err))?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        // No early data: a replayed request would be executed twice. Sessions can only be resumed with this same
        // certificate, because the session cache belongs to this configuration.
        config.max_early_data_size = 0;
        Ok(LoadedCertificate { bytes, config: Arc::new(config), valid })
    }
}
