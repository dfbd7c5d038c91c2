//! Mutual TLS between the nodes of a store, with the certificate of its private API.
use super::{Socket, refusal};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CipherSuite, ClientConfig, ConnectionCommon, DigitallySignedStruct, SignatureScheme};
use std::io;
use std::sync::Arc;
use storage_core::identity::{self, CaBundle, Configs, Identity};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// The most that a drive connection reads in one system call. rustls itself asks for between 4 KiB and one record.
const READ_BYTES: usize = 128 << 10;
/// The most that a drive connection writes in one system call: one shard of a stripe over four data drives, with its headers.
/// With rustls's 64 KiB, that takes five calls, and each full one is just too long for one segmentation offload.
const WRITE_BYTES: usize = 272 << 10;

/// Gives a connection the buffers for shards. Other connections are too many for that, and are mostly idle.
pub(super) fn enlarge_buffers<Side>(transport: &mut Socket, session: &mut ConnectionCommon<Side>) {
    let unbuffered = std::mem::replace(transport, Box::new(tokio::io::empty()));
    *transport = Box::new(BufReader::with_capacity(READ_BYTES, unbuffered));
    session.set_buffer_limit(Some(WRITE_BYTES));
}

/// The certificate of a store, and the CAs that issue those of its other nodes.
pub struct NodeTls {
    pub identity: Arc<Identity>,
    pub authorities: Vec<CaBundle>,
}

impl NodeTls {
    fn verifier(&self) -> SameStore {
        let configs = self.identity.configs();
        let algorithms = configs.client.crypto_provider().signature_verification_algorithms;
        SameStore { configs, authorities: self.authorities.clone(), uri: self.identity.uri(), algorithms }
    }

    pub(super) async fn connect(&self, tcp: TcpStream) -> io::Result<client::TlsStream<Socket>> {
        let verifier = self.verifier();
        let base = verifier.configs.client.clone();
        // Encryption is the largest cost of moving shards, and AES-128 has 10 rounds where AES-256 has 14.
        let mut provider = CryptoProvider::clone(base.crypto_provider());
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(base.client_auth_cert_resolver.clone());
        config.resumption = base.resumption.clone();
        let name = ServerName::from(tcp.peer_addr()?.ip());
        TlsConnector::from(Arc::new(config)).connect(name, Box::new(tcp) as Socket).await
    }

    pub(super) async fn accept(&self, tcp: TcpStream) -> io::Result<server::TlsStream<Socket>> {
        let verifier = self.verifier();
        let stream = TlsAcceptor::from(verifier.configs.server.clone()).accept(Box::new(tcp) as Socket).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        verifier.verify(chain, UnixTime::now()).map_err(|error| refusal(error.to_string()))?;
        Ok(stream)
    }
}

/// Accepts a valid certificate that has the same URI as this node's.
#[derive(Debug)]
struct SameStore {
    configs: Configs,
    authorities: Vec<CaBundle>,
    uri: Option<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl SameStore {
    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), identity::Error> {
        let checks =
            self.authorities.iter().map(|bundle| self.configs.verify_under(bundle, chain, now.as_secs() * 1000));
        checks.reduce(Result::or).unwrap_or_else(|| Err(identity::Error::Name("has no trusted CA".into())))?;
        let uri = identity::subject_of(Some(chain))?.uri;
        if Some(&uri) != self.uri.as_ref() {
            return Err(identity::Error::Name(format!("was issued for {uri}, which is not this store")));
        }
        Ok(())
    }
}

impl ServerCertVerifier for SameStore {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = [std::slice::from_ref(leaf), intermediates].concat();
        self.verify(&chain, now).map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
