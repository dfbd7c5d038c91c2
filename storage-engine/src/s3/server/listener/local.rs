//! In-memory connections to the S3 listener, for a client in the same process that acts for a remote user.
use crate::listen::ListeningSocket;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::{Mutex, mpsc};

/// The number of connections that may wait for the listener.
const BACKLOG: usize = 64;
/// The buffer of each direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// Opens HTTP/1.1 connections that have the limits, routing and policies of TCP connections. They count as encrypted if
/// the listener uses TLS, so the remote user must be connected in the same way.
#[derive(Clone)]
pub struct LocalConnector {
    sender: mpsc::Sender<(DuplexStream, SocketAddr)>,
    receiver: Arc<Mutex<mpsc::Receiver<(DuplexStream, SocketAddr)>>>,
}

impl Default for LocalConnector {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(BACKLOG);
        LocalConnector { sender, receiver: Arc::new(Mutex::new(receiver)) }
    }
}

impl LocalConnector {
    /// Opens a connection whose requests come from `client`. They are answered only while the listener runs.
    pub async fn connect(&self, client: SocketAddr) -> DuplexStream {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        _ = self.sender.send((far, client)).await; // `self` keeps the receiver alive
        near
    }
}

impl ListeningSocket for LocalConnector {
    type Stream = DuplexStream;

    async fn next_stream(&self) -> io::Result<(DuplexStream, SocketAddr)> {
        self.receiver.lock().await.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}
