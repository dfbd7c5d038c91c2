//! Streams the data of a version from a peer, as a series of read requests.
use super::send::open_reads::with_permit;
use futures::{StreamExt, stream};
use isthmus_backend::Body;
use isthmus_peer::client::Connection;
use isthmus_peer::frame::read::{READ_BYTES_MAX, ReadAnswer, ReadRequest};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Ranges of one body requested at once; each reader takes up to 2 MiB of memory for them.
const READS_AT_ONCE: usize = 4;
/// How long a peer may take to answer one read request.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_mins(1);
pub(crate) const TIMED_OUT: &str = "the peer did not respond in time";

/// Streams a byte range of a version from the peer, with a read-ahead that is larger for a distant peer.
pub(crate) fn body(connection: &Arc<Connection>, read: &ReadRequest, range: Range<u64>) -> Body {
    let (connection, read) = (connection.clone(), read.clone());
    let starts = (range.start..range.end).step_by(READ_BYTES_MAX as usize);
    let extra = connection.extra_reads(starts.size_hint().0.saturating_sub(READS_AT_ONCE));
    let at_once = READS_AT_ONCE + extra.as_ref().map_or(0, |extra| extra.num_permits());
    let chunks = futures::stream::iter(starts).map(move |offset| {
        let bytes = u32::try_from(range.end - offset).map_or(READ_BYTES_MAX, |left| left.min(READ_BYTES_MAX));
        let (connection, read) = (connection.clone(), ReadRequest { offset, bytes, ..read.clone() });
        async move {
            match connection.read(read).await {
                Ok(ReadAnswer::Version { bytes: found, .. }) if found.len() == bytes as usize => Ok(found),
                Ok(_) => Err(io::Error::other("the peer no longer has the version")),
                Err(e) => Err(io::Error::other(e)),
            }
        }
    });
    with_permit(chunks.buffered(at_once).boxed(), extra)
}

/// Ends a stream with an error if its next chunk takes longer than [`PEER_TIMEOUT`].
pub(crate) fn with_timeout(body: Body) -> Body {
    let next = |mut body: Body| async move {
        let chunk = timeout(PEER_TIMEOUT, body.next()).await.map_err(|_| io::Error::other(TIMED_OUT))?;
        Ok::<_, io::Error>(chunk.transpose()?.map(|chunk| (chunk, body)))
    };
    stream::try_unfold(body, next).boxed()
}
