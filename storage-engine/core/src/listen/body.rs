//! Reads a request body of limited size into memory.
use bytes::Bytes;
use futures::{Stream, TryStreamExt};

/// Why [`read_limited`] returned no body.
#[derive(Debug)]
pub enum ReadError<E> {
    TooLarge,
    /// The body ended with this error.
    Failed(E),
}

/// Reads a whole body. The chunks are copied, because each one would keep a whole read buffer alive.
///
/// # Errors
/// The body fails or has more than `bytes_max` bytes. The rest of it is then not read.
pub async fn read_limited<E>(
    mut chunks: impl Stream<Item = Result<Bytes, E>> + Unpin,
    bytes_max: usize,
) -> Result<Vec<u8>, ReadError<E>> {
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.try_next().await.map_err(ReadError::Failed)? {
        if bytes.len() + chunk.len() > bytes_max {
            return Err(ReadError::TooLarge);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}
