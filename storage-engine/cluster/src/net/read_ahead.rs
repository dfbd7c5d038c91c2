//! [`ReadAhead`]: a read buffer between TCP and TLS, because rustls asks for only 4 KiB per system call.
use bytes::{Buf, BytesMut};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The largest size that the allocator caches per thread.
const BUFFER_BYTES: usize = 32 << 10;

/// A buffered TCP stream. Unlike `BufReader`, it holds no memory while it is idle, as most forwarded requests are.
pub struct ReadAhead {
    tcp: TcpStream,
    unread: Option<BytesMut>,
}

impl ReadAhead {
    pub fn new(tcp: TcpStream) -> ReadAhead {
        ReadAhead { tcp, unread: None }
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut unread = if let Some(unread) = self.unread.take() {
            unread
        } else {
            let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
            ready!(tokio_util::io::poll_read_buf(Pin::new(&mut self.tcp), context, &mut buffer))?;
            buffer
        };
        let length = unread.len().min(into.remaining());
        into.put_slice(&unread[..length]);
        unread.advance(length);
        self.unread = (!unread.is_empty()).then_some(unread);
        Poll::Ready(Ok(()))
    }
}

#[isthmus_macros::delegate(Pin::new(&mut self.tcp).METHOD(ARGS))]
impl AsyncWrite for ReadAhead {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;
    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>>;
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>>;
}
