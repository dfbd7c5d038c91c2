//! The TLS handshake of the S3 listener, with a timeout.
use rustls::ServerConfig;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Performs the server side of the TLS handshake on a connection.
///
/// # Errors
/// `TimedOut` after `limit`; otherwise the client did not speak TLS or does not trust the certificate.
pub(super) async fn handshake<T>(io: T, config: Arc<ServerConfig>, limit: Duration) -> io::Result<TlsStream<T>>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    timeout(limit, TlsAcceptor::from(config).accept(io)).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::version::TLS13;
    use tokio::io::AsyncWriteExt;

    /// It has no certificate: no client in this test gets that far.
    fn config() -> Arc<ServerConfig> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]).unwrap();
        let nothing = Arc::new(rustls::server::ResolvesServerCertUsingSni::new());
        Arc::new(config.with_no_client_auth().with_cert_resolver(nothing))
    }

    #[tokio::test]
    async fn a_handshake_that_drips_is_cut() {
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(&[22, 3, 1, 2, 0, 1]).await.unwrap();
        let cut = handshake(server, config(), Duration::from_millis(20)).await;
        assert_eq!(cut.map(|_| ()).map_err(|e| e.kind()), Err(io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn what_is_no_tls_is_no_line() {
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let refused = handshake(server, config(), Duration::from_hours(1)).await;
        assert_eq!(refused.map(|_| ()).map_err(|e| e.kind()), Err(io::ErrorKind::InvalidData));
    }
}
