//! The S3 listener of a node in a cluster, where a router decides for each request which node answers it.
use crate::RequestGate;
use crate::security::access::Connection;
use async_trait::async_trait;
use hyper::Request;
use hyper::body::Incoming;
use s3s::{HttpError, HttpResponse};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use storage_core::listen::{ListeningSocket, Stream};
use tokio::sync::{Mutex, mpsc};

/// Passes each request to the gate of the current primary, on this node or another.
#[async_trait]
pub trait RequestRouter: Send + Sync + 'static {
    /// Answers a request. `client` is `None` if another node has forwarded it.
    ///
    /// # Errors
    /// Only when no answer can be written; the connection must be closed.
    async fn answer(&self, request: Request<Incoming>, client: Option<Connection>) -> Result<HttpResponse, HttpError>;
}

/// A router, and the authenticated connections over which other nodes forward requests to it.
pub struct RoutedConnections {
    pub router: Arc<dyn RequestRouter>,
    pub from_nodes: Mutex<mpsc::Receiver<(Box<dyn Stream>, SocketAddr)>>,
}

impl ListeningSocket for RoutedConnections {
    type Stream = Box<dyn Stream>;

    async fn next_stream(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        self.from_nodes.lock().await.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }
}

/// The component that answers the requests of a connection.
pub(super) enum Handler {
    Gate(RequestGate),
    ForClient(Arc<dyn RequestRouter>),
    ForNode(Arc<dyn RequestRouter>),
}
