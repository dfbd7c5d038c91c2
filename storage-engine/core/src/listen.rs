//! What all listeners share: the accept loop, connection limits, timeouts, and each listener's share of the open files.
mod abandoned;
mod acceptor;
mod activity;
mod binding;
mod body;
mod descriptors;
mod slots;
mod timeouts;

pub use abandoned::{AbandonedRequest, WatchedRequest};
pub use acceptor::{Accepted, Acceptor, ListeningSocket};
pub use activity::Activity;
pub use binding::bind;
pub use body::{ReadError, read_limited};
pub use descriptors::OpenFileLimit;
pub use slots::{ConnectionSlot, ConnectionSlots, SlotLimits};
pub use timeouts::TimeoutStream;

use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection of any kind, such as one that another node of the store has passed on.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}

/// The timeout for a TLS handshake. It is needed because a connection counts against the limit before it has authenticated.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`. Accepting fails when file descriptors run out, and an immediate retry would only spin.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long requests in progress may take after their connection is asked to close.
pub const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The maximum size of a request line with its headers. A larger one is answered with status 431.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Returns the HTTP/1.1 settings for a connection that is wrapped in a [`TimeoutStream`].
pub fn http1_server() -> http1::Builder {
    let mut builder = http1::Builder::new();
    // hyper's own timeout cannot tell a late request head from an idle connection.
    builder.timer(TokioTimer::new()).header_read_timeout(None).max_header_size(HEAD_BYTES_MAX);
    builder
}
