//! Object bodies in requests and responses. A request body is accepted only if it arrives complete and valid. A small
//! response body is sent in one write.
use crate::error;
use crate::error::NoMemory;
use crate::server::budget::{self, Account, Need, SMALL_BYTES};
use crate::server::download::Download;
use crate::server::rates::throttled;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, TrailingHeaders, s3_error};
use std::io;
use std::ops::Range;
use storage_object::direct::DIRECT_RANGE_BYTES_MIN;
use storage_object::{Body, Error, OpenedVersion};

/// Objects and ranges up to this size are sent in one write with the head; larger ones are streamed. It bounds the
/// memory per reader.
const ONE_PIECE_BYTES: u64 = 1 << 20;

/// The HTTP trailers that a client announced: the names that must arrive, and the handle through which `s3s` delivers them.
pub struct AnnouncedTrailers {
    pub handle: TrailingHeaders,
    pub names: Vec<String>,
}

struct IncomingBody {
    blob: StreamingBlob,
    left: u64,
    announced: Option<AnnouncedTrailers>,
    ended: bool,
}

/// The body of a request, exactly `size_bytes` long.
///
/// The last bytes are passed on only after a clean end: right length, valid signatures, all announced trailers. An
/// error ends the stream; its kind determines the S3 error (`error::from_body`).
pub fn incoming(blob: Option<StreamingBlob>, size_bytes: u64, announced: Option<AnnouncedTrailers>) -> Body {
    let blob = blob.unwrap_or_else(|| StreamingBlob::from(s3s::Body::empty()));
    let state = IncomingBody { blob, left: size_bytes, announced, ended: false };
    stream::unfold(state, |mut state| async move {
        if state.ended {
            return None;
        }
        let item = state.next().await.transpose()?;
        state.ended |= item.is_err();
        Some((item, state))
    })
    .fuse() // readers may poll after the end
    .boxed()
}

/// Marks the request body as object data, which takes turns for memory and keeps to the bandwidth limits.
pub fn object_data(body: Body) -> Body {
    if let Some(account) = Account::current() {
        account.offer_upload();
    }
    throttled(body)
}

impl IncomingBody {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.left == 0 {
            self.finish().await?;
            return Ok(None);
        }
        let Some(bytes) = self.chunk().await? else {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the request body is shorter than its declared length",
            ));
        };
        self.left = self
            .left
            .checked_sub(bytes.len() as u64)
            .ok_or_else(|| invalid("the request body exceeds its declared length"))?;
        if self.left == 0 {
            self.finish().await?;
        }
        Ok(Some(bytes))
    }

    /// Reads the end of the stream: no more bytes may come, and the announced trailers must be present.
    async fn finish(&mut self) -> io::Result<()> {
        self.ended = true;
        if self.chunk().await?.is_some() {
            return Err(invalid("the request body exceeds its declared length"));
        }
        let Some(announced) = &self.announced else { return Ok(()) };
        let there = |name: &String| announced.handle.read(|h| h.contains_key(name.as_str())) == Some(true);
        match announced.names.iter().find(|name| !there(name)) {
            Some(missing) => Err(invalid(&format!("the trailer {missing} is listed in x-amz-trailer but is missing"))),
            None => Ok(()),
        }
    }

    async fn chunk(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            match self.blob.next().await {
                None => return Ok(None),
                Some(Ok(bytes)) if bytes.is_empty() => {}
                Some(Ok(bytes)) => return Ok(Some(bytes)),
                Some(Err(source)) => return Err(classify(&*source)),
            }
        }
    }
}

/// Classifies an error of a request body. The error types of s3s are private, so only a code in the text tells them apart.
pub fn classify(source: &(dyn std::error::Error + Send + Sync)) -> io::Error {
    let text = source.to_string();
    let codes = [
        ("BodyTooSlow", io::ErrorKind::TimedOut),
        ("NoMemory", io::ErrorKind::OutOfMemory),
        ("SignatureMismatch", io::ErrorKind::PermissionDenied),
        ("Sha256Mismatch", io::ErrorKind::InvalidData),
    ];
    let malformed =
        ["FormatError", "TooLarge", "TooMany", "LengthMismatch"].map(|it| (it, io::ErrorKind::InvalidInput));
    let found = codes.into_iter().chain(malformed).find(|(code, _)| text.contains(code));
    io::Error::new(found.map_or(io::ErrorKind::UnexpectedEof, |(_, kind)| kind), text)
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

/// The bytes of a range, ready to send. The first bytes are read before the status line is written, so that an
/// unreadable object is answered with an error and not with a truncated body.
pub async fn outgoing(opened: &OpenedVersion, range: Range<u64>) -> S3Result<StreamingBlob> {
    let size = range.end - range.start;
    if size == 0 || (size >= DIRECT_RANGE_BYTES_MIN && Box::pin(opened.is_sent_directly(range.clone())).await) {
        return Ok(StreamingBlob::from(s3s::Body::empty()));
    }
    let mut is_streamed = size > ONE_PIECE_BYTES;
    let mut body = match Account::current().filter(|_| size > SMALL_BYTES) {
        None => throttled(opened.read(range)),
        Some(account) if opened.cold.is_none() && opened.elsewhere.is_none() => {
            let need = Need::download(size, opened.encryption().is_some());
            let is_uncopied = account.throttle().is_none() && account.reserve_spare(need);
            is_streamed |= !is_uncopied;
            if is_streamed { Download::start(account, opened, range, is_uncopied) } else { opened.read(range) }
        }
        // A proxied read is not split into windows, because each would be a request to another store.
        Some(_) => {
            budget::reserve(Need::download(size, true)).await?;
            throttled(opened.read(range))
        }
    };
    let first = body.try_next().await.map_err(unreadable)?.ok_or_else(|| short_read_error(size))?;
    if is_streamed {
        let frames = stream::once(async { Ok(first) }).chain(body).map_ok(Frame::data);
        return Ok(StreamingBlob::from(s3s::Body::http_body_unsync(StreamBody::new(frames))));
    }
    let whole = if first.len() as u64 == size { first } else { collect(first, body, size).await? };
    Ok(StreamingBlob::from(s3s::Body::from(whole)))
}

async fn collect(first: Bytes, mut rest: Body, size: u64) -> S3Result<Bytes> {
    let mut whole = BytesMut::with_capacity(usize::try_from(size).unwrap_or_default());
    whole.extend_from_slice(&first);
    while let Some(bytes) = rest.try_next().await.map_err(unreadable)? {
        whole.extend_from_slice(&bytes);
    }
    if whole.len() as u64 == size { Ok(whole.freeze()) } else { Err(short_read_error(size)) }
}

fn short_read_error(size: u64) -> S3Error {
    s3_error!(InternalError, "Reading the object returned fewer than the expected {size} bytes.")
}

/// The S3 error for a failed read, from the error of the object layer if there is one.
fn unreadable(source: io::Error) -> S3Error {
    match source.downcast::<Error>() {
        Ok(error) => error::from_object(error, false),
        Err(source) if source.kind() == io::ErrorKind::OutOfMemory => NoMemory.into(),
        Err(source) => s3_error!(source, InternalError, "The object could not be read."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::pace;

    fn blob(chunks: &[&'static str]) -> Option<StreamingBlob> {
        let chunks: Vec<_> = chunks.iter().map(|c| Ok::<_, io::Error>(Bytes::from_static(c.as_bytes()))).collect();
        Some(StreamingBlob::wrap(stream::iter(chunks)))
    }

    async fn drain(body: Body) -> Vec<Result<Bytes, io::ErrorKind>> {
        body.map_err(|e| e.kind()).collect().await
    }

    #[test]
    fn the_errors_of_s3s_are_classified_by_their_text() {
        for (text, kind) in [
            (format!("AwsChunkedStreamError: Underlying: {}", pace::TOO_SLOW), io::ErrorKind::TimedOut),
            (format!("AwsChunkedStreamError: Underlying: {}", io::Error::from(NoMemory)), io::ErrorKind::OutOfMemory),
            ("AwsChunkedStreamError: SignatureMismatch".into(), io::ErrorKind::PermissionDenied),
            ("AwsChunkedStreamError: FormatError".into(), io::ErrorKind::InvalidInput),
            ("AwsChunkedStreamError: Incomplete".into(), io::ErrorKind::UnexpectedEof),
        ] {
            assert_eq!(classify(&io::Error::other(text.clone())).kind(), kind, "{text}");
        }
    }

    #[tokio::test]
    async fn a_body_of_the_announced_length_passes() {
        let all = drain(incoming(blob(&["ab", "", "c"]), 3, None)).await;
        assert_eq!(all, [Ok(Bytes::from("ab")), Ok(Bytes::from("c"))]);
        assert_eq!(drain(incoming(None, 0, None)).await, []);
    }

    #[tokio::test]
    async fn a_short_body_ends_in_an_error() {
        assert_eq!(drain(incoming(blob(&["ab"]), 3, None)).await.pop(), Some(Err(io::ErrorKind::UnexpectedEof)));
    }

    #[tokio::test]
    async fn the_last_bytes_of_a_long_body_are_never_handed_on() {
        let all = drain(incoming(blob(&["ab", "c", "d"]), 3, None)).await;
        assert_eq!(all, [Ok(Bytes::from("ab")), Err(io::ErrorKind::InvalidInput)]);
    }
}
