//! Single request-response exchanges on the peer port, outside replication: joining two sites and setting up a bucket.
//! The client selects the kind of exchange with ALPN.
//!
//! A joining client has no trusted certificate yet. Instead, both sides prove that they know a shared secret, bound to
//! this TLS connection (channel binding, `Visitor::channel`). All other requests require an authenticated peer. A
//! [`Reception`], implemented in `setup/reception.rs`, handles the requests.
use super::KnownPeer;
use super::connection::HANDSHAKE_MAX;
use async_trait::async_trait;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The ALPN protocol name for join requests, whose client has no trusted certificate yet.
pub const JOIN: &[u8] = b"isthmus-join/1";
/// The ALPN protocol name for a single request from an authenticated peer.
pub const ASK: &[u8] = b"isthmus-ask/1";
/// The maximum size of a request, which unauthenticated clients may send. A join request with its CA takes a few KiB.
const QUESTION_BYTES_MAX: u32 = 64 << 10;
/// The maximum size of a peer's request, and of the response to a join request.
const MESSAGE_BYTES_MAX: u32 = 512 << 10;
/// The maximum size of an authenticated peer's response, which may have all accounts of its store.
const RESPONSE_BYTES_MAX: u32 = 40 << 20;
/// The timeout for one exchange. The responder may have to connect back and wait for a resource to become active.
pub const VISIT_MAX: Duration = Duration::from_secs(30);
/// The timeout for connecting back to a site, short enough to try two addresses in one exchange.
pub const CALL_MAX: Duration = Duration::from_secs(5);
/// Label of the bytes that both ends of a connection, and nobody else, can derive from it (RFC 8446, 7.5).
const EXPORTER: &[u8] = b"EXPORTER-isthmus-join";

/// Keying material exported from a TLS connection, known only to its two ends and used for channel binding.
pub type Channel = [u8; 32];

/// The client of a join or setup request.
#[derive(Clone, Debug)]
pub struct Visitor {
    pub from: SocketAddr,
    /// The peer authenticated by the client certificate, or `None` if there was no certificate.
    pub peer: Option<KnownPeer>,
    pub channel: Channel,
}

/// Handles join and setup requests.
#[async_trait]
pub trait Reception: Send + Sync + 'static {
    /// Returns the response to a request. Both are JSON.
    async fn answer(&self, visitor: Visitor, question: Vec<u8>) -> Vec<u8>;
    /// Returns the `host:port` of each node through which peers can reach this site, if it has several.
    fn endpoints(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The error for a request that got no response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoAnswer(pub String);

/// The server that responded to a request.
pub struct Host {
    pub channel: Channel,
    pub certificates: Vec<CertificateDer<'static>>,
}

/// Returns the server TLS configuration for join requests, which asks for no client certificate.
pub fn settings_for_strangers(listener: &ServerConfig) -> Arc<ServerConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
    let builder = builder.expect("the provider speaks TLS 1.3").with_no_client_auth();
    let mut settings = builder.with_cert_resolver(listener.cert_resolver.clone());
    settings.alpn_protocols = vec![JOIN.into()];
    Arc::new(settings)
}

/// Returns the server TLS configuration for requests from peers, with the usual client authentication.
pub fn settings_for_peers(listener: &ServerConfig) -> Arc<ServerConfig> {
    let mut settings = listener.clone();
    settings.alpn_protocols = vec![ASK.into()];
    Arc::new(settings)
}

/// Returns the client TLS configuration for joining. With `roots`, the server's certificate must chain to them. Without
/// `roots`, the handshake accepts any certificate: the caller must verify it after the server has proven that it knows
/// the join token's secret.
pub fn settings_to_join(roots: Option<RootCertStore>) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[&TLS13]);
    let builder = builder.expect("the provider speaks TLS 1.3");
    let mut settings = match roots {
        Some(roots) => builder.with_root_certificates(roots).with_no_client_auth(),
        None => {
            let verifier = Arc::new(ProvenLater(provider));
            builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()
        }
    };
    settings.alpn_protocols = vec![JOIN.into()];
    settings
}

/// A certificate verifier for joining, which accepts any certificate whose private key the server holds.
#[derive(Debug)]
struct ProvenLater(Arc<CryptoProvider>);

impl ServerCertVerifier for ProvenLater {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.0.signature_verification_algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies a server's certificate chain against `authorities` and `server_name`, as a TLS client would.
///
/// # Errors
/// Returns why the chain is invalid.
pub fn check(
    chain: &[CertificateDer<'_>],
    authorities: Vec<CertificateDer<'_>>,
    server_name: &str,
    now_millis: u64,
) -> Result<(), String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
    let verifier = verifier.build().map_err(|e| e.to_string())?;
    let name = ServerName::try_from(server_name).map_err(|e| e.to_string())?;
    let (leaf, between) = chain.split_first().ok_or("no certificate was presented")?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_millis));
    verifier.verify_server_cert(leaf, between, &name, &[], now).map(drop).map_err(|e| e.to_string())
}

/// Connects to `endpoint` (`host:port`) and sends one request. The request is built after the TLS handshake, so that it
/// can include a proof bound to this connection.
///
/// # Errors
/// [`NoAnswer`]: the endpoint is unreachable, is not isthmus, or does not answer such requests.
pub async fn ask(
    endpoint: &str,
    server_name: &str,
    settings: ClientConfig,
    question: impl FnOnce(&Channel) -> Vec<u8>,
) -> Result<(Vec<u8>, Host), NoAnswer> {
    ask_any(endpoint, std::iter::empty(), server_name, settings, question).await
}

/// Sends one request like [`ask`], to the first of the endpoints that completes the handshake.
pub async fn ask_any(
    endpoint: &str,
    others: impl Iterator<Item = String>,
    server_name: &str,
    settings: ClientConfig,
    question: impl FnOnce(&Channel) -> Vec<u8>,
) -> Result<(Vec<u8>, Host), NoAnswer> {
    let name = &ServerName::try_from(server_name.to_owned()).map_err(|e| NoAnswer(format!("{server_name}: {e}")))?;
    let connector = &TlsConnector::from(Arc::new(settings));
    let connect = |endpoint: String| async move {
        let tcp = TcpStream::connect(endpoint).await.map_err(|e| NoAnswer(e.to_string()))?;
        let line = connector.connect(name.clone(), tcp).await;
        line.map_err(|e| NoAnswer(format!("the endpoint did not respond as a compatible isthmus site: {e}")))
    };
    let asking = async {
        let mut line = super::endpoints::first_success(connect(endpoint.to_owned()), others.map(connect)).await?;
        let connection = line.get_ref().1;
        if connection.alpn_protocol().is_none() {
            return Err(NoAnswer(
                "the remote site runs an older isthmus version that does not support this request; upgrade it".into(),
            ));
        }
        let certificates = connection.peer_certificates().unwrap_or_default();
        let certificates = certificates.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let channel = connection.export_keying_material(Channel::default(), EXPORTER, None);
        let channel = channel.map_err(|e| NoAnswer(e.to_string()))?;
        let bytes_max = if connection.alpn_protocol() == Some(ASK) { RESPONSE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let cut = |e: io::Error| NoAnswer(format!("the connection failed: {e}"));
        write_message(&mut line, &question(&channel), MESSAGE_BYTES_MAX).await.map_err(cut)?;
        let answer = read_message(&mut line, bytes_max).await.map_err(cut)?;
        Ok((answer, Host { channel, certificates }))
    };
    let late = |_| NoAnswer(format!("no response within {}s", VISIT_MAX.as_secs()));
    tokio::time::timeout(VISIT_MAX, asking).await.map_err(late)?
}

/// Reads one join or setup request from an accepted connection and sends the response.
pub(super) async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    mut connection: tokio_rustls::server::TlsStream<S>,
    from: SocketAddr,
    peer: Option<KnownPeer>,
    reception: &dyn Reception,
) -> io::Result<()> {
    let channel = connection.get_ref().1.export_keying_material(Channel::default(), EXPORTER, None);
    let channel = channel.map_err(io::Error::other)?;
    // The offer of a peer may carry the settings of a bucket.
    let bytes_max = if peer.is_some() { MESSAGE_BYTES_MAX } else { QUESTION_BYTES_MAX };
    let question = tokio::time::timeout(HANDSHAKE_MAX, read_message(&mut connection, bytes_max)).await??;
    let answer = reception.answer(Visitor { from, peer, channel }, question).await;
    write_message(&mut connection, &answer, RESPONSE_BYTES_MAX).await?;
    connection.shutdown().await
}

/// A message is its length in four bytes, big-endian, and its bytes.
async fn write_message(connection: &mut (impl AsyncWrite + Unpin), message: &[u8], bytes_max: u32) -> io::Result<()> {
    let length = u32::try_from(message.len()).ok().filter(|length| *length <= bytes_max);
    connection.write_u32(length.ok_or_else(|| io::Error::other("the message exceeds the size limit"))?).await?;
    connection.write_all(message).await?;
    connection.flush().await
}

async fn read_message(connection: &mut (impl AsyncRead + Unpin), bytes_max: u32) -> io::Result<Vec<u8>> {
    let length = connection.read_u32().await?;
    if length > bytes_max {
        return Err(io::Error::other("the message exceeds the size limit"));
    }
    let mut message = vec![0; length as usize];
    connection.read_exact(&mut message).await?;
    Ok(message)
}
