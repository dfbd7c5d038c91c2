//! Length-prefixed framing of private API messages in an HTTP body, shared by the client and the server.
//!
//! Each message is a 4-byte big-endian length followed by that many bytes. Raw object data may follow the last message.
//! A reader never buffers more than [`MESSAGE_BYTES_MAX`], whatever the input.
use super::message::{ERROR_TRAILER, error_from_bytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::Body as HttpBody;
use storage_object::{Body, Error};

/// The maximum size of a message. The largest is an import of accounts, which grows when its defaults are filled in.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
const LENGTH_BYTES: usize = 4;

/// Errors of the bodies that a [`MessageReader`] reads.
type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Returns `message` with its length prefix.
pub fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(LENGTH_BYTES + message.len());
    append(&mut out, message);
    out.freeze()
}

/// Appends `message` with its length prefix to `out`.
pub fn append(out: &mut BytesMut, message: &[u8]) {
    debug_assert!(message.len() <= MESSAGE_BYTES_MAX, "the message exceeds the size limit of its readers");
    out.put_u32(u32::try_from(message.len()).expect("messages are below 4 GiB"));
    out.extend_from_slice(message);
}

/// Reads messages from a body, then the raw bytes after them.
pub struct MessageReader<B> {
    body: B,
    /// The bytes that have been received but not read yet.
    buffer: BytesMut,
}

impl<B> MessageReader<B>
where
    B: HttpBody<Data = Bytes> + Unpin + Send + 'static,
    B::Error: Into<BodyError>,
{
    /// Creates a reader at the start of `body`.
    pub fn new(body: B) -> Self {
        MessageReader { body, buffer: BytesMut::new() }
    }

    /// Reads the next message, or returns `None` at the end of the body.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the message exceeds the size limit. [`Error::Body`] if the body fails or ends within a
    /// message.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > MESSAGE_BYTES_MAX {
                    let limit = MESSAGE_BYTES_MAX;
                    return Err(Error::Invalid(format!(
                        "a private API message of {length} bytes exceeds the limit of {limit} bytes"
                    )));
                }
                if self.buffer.len() >= LENGTH_BYTES + length {
                    self.buffer.advance(LENGTH_BYTES);
                    return Ok(Some(self.buffer.split_to(length).freeze()));
                }
            }
            match self.more().await.map_err(Error::Body)? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Error::Body(std::io::ErrorKind::UnexpectedEof.into())),
            }
        }
    }

    /// Returns the raw bytes that follow the messages. An error that the sender reported becomes the source of the
    /// stream's error.
    pub fn rest(mut self) -> Body {
        let buffered = (!self.buffer.is_empty()).then(|| Ok(self.buffer.split().freeze()));
        let later = stream::try_unfold(self, |mut reader| async move {
            reader.more().await.map(|bytes| bytes.map(|bytes| (bytes, reader)))
        });
        Box::pin(stream::iter(buffered).chain(later))
    }

    /// Returns the next bytes of the body as they arrive, or `None` at a clean end.
    async fn more(&mut self) -> std::io::Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(std::io::Error::other)?;
            match frame.into_data() {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => return Ok(Some(bytes)),
                Err(frame) => {
                    if let Some(error) = frame.trailers_ref().and_then(from_trailers) {
                        return Err(std::io::Error::other(error));
                    }
                }
            }
        }
        Ok(None)
    }
}

/// The error in the trailers of a body that broke off.
fn from_trailers(trailers: &HeaderMap) -> Option<Error> {
    let value = trailers.get(ERROR_TRAILER)?;
    let bytes = STANDARD.decode(value.as_bytes());
    Some(bytes.map_or_else(
        |err| Error::unavailable(format!("cannot decode the store's error response: {err}")),
        |b| error_from_bytes(&b),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use std::assert_matches;

    fn body(chunks: &[&[u8]]) -> MessageReader<impl HttpBody<Data = Bytes, Error = std::io::Error> + Unpin + use<>> {
        let chunks: Vec<_> = chunks.iter().map(|c| Ok(Frame::data(Bytes::copy_from_slice(c)))).collect();
        MessageReader::new(StreamBody::new(stream::iter(chunks)))
    }

    #[tokio::test]
    async fn messages_and_the_rest_arrive_however_the_bytes_are_cut() {
        let mut whole = framed(b"head").to_vec();
        whole.extend_from_slice(&framed(b""));
        whole.extend_from_slice(b"raw bytes");
        for cut in 0..whole.len() {
            let mut reader = body(&[&whole[..cut], &whole[cut..]]);
            assert_eq!(reader.message().await.unwrap().unwrap(), "head");
            assert_eq!(reader.message().await.unwrap().unwrap(), "");
            let rest: Vec<Bytes> = reader.rest().map(Result::unwrap).collect().await;
            assert_eq!(rest.concat(), b"raw bytes");
        }
        let mut all = body(&[&framed(b"one")]);
        assert_eq!(all.message().await.unwrap().unwrap(), "one");
        assert_eq!(all.message().await.unwrap(), None);
    }

    #[tokio::test]
    async fn cut_and_oversized_messages_are_refused() {
        let whole = framed(b"message");
        for cut in 1..whole.len() {
            assert_matches!(body(&[&whole[..cut]]).message().await, Err(Error::Body(_)), "cut at {cut}");
        }
        assert_matches!(body(&[&[0xff; 8]]).message().await, Err(Error::Invalid(_)));
    }
}
