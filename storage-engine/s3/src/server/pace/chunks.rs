//! [`ChunkSplitter`]: limits what s3s buffers of an aws-chunked body. Pure.
//!
//! s3s holds a signed chunk in memory until it is complete, so its size is reported for the memory budget. Some SDKs send a
//! whole object as one unsigned chunk, whose size s3s cannot read beyond 4 GiB, so unsigned chunks are split into smaller ones.
//!
//! Source: Amazon S3 API Reference, "Transferring Payload in Multiple Chunks".
use bytes::{Bytes, BytesMut};
use std::io;

/// The largest unsigned chunk that is passed on.
pub(super) const PIECE_BYTES: u64 = 64 << 10;
/// The longest chunk header, as in s3s.
const HEADER_BYTES_MAX: usize = 1024;
/// The line break after the data of a chunk.
const CRLF_BYTES: u64 = 2;

enum State {
    Header,
    /// `left` bytes pass unchanged. `unsplit` bytes of the client's chunk follow them and need headers of their own.
    Data {
        left: u64,
        unsplit: u64,
    },
    /// After the last chunk. s3s limits the trailers.
    Trailers,
}

pub(super) struct ChunkSplitter {
    state: State,
    input: Bytes,
    /// The part of a header that has arrived.
    header: BytesMut,
    pub(super) largest_signed_bytes: u64,
}

impl ChunkSplitter {
    pub(super) fn new() -> Self {
        ChunkSplitter { state: State::Header, input: Bytes::new(), header: BytesMut::new(), largest_signed_bytes: 0 }
    }

    /// Adds bytes from the client. Call it only after [`ChunkSplitter::take`] has returned `None`.
    pub(super) fn push(&mut self, bytes: Bytes) {
        self.input = bytes;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.input.is_empty()
    }

    /// Returns the next bytes for s3s, or `None` if more input is needed.
    ///
    /// # Errors
    /// A chunk header is invalid. It is not passed on, because s3s might read a size from it that was not checked here.
    pub(super) fn take(&mut self) -> io::Result<Option<Bytes>> {
        if self.input.is_empty() {
            self.input = Bytes::new(); // frees the read buffer
            return Ok(None);
        }
        match self.state {
            State::Header | State::Data { left: 0, unsplit: 0 } => self.take_header(),
            State::Data { left: 0, unsplit } => Ok(Some(format!("\r\n{:x}\r\n", self.begin_piece(unsplit)).into())),
            State::Data { left, unsplit } => {
                let length = self.input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                self.state = State::Data { left: left - length as u64, unsplit };
                Ok(Some(self.input.split_to(length)))
            }
            State::Trailers => Ok(Some(std::mem::take(&mut self.input))),
        }
    }

    fn take_header(&mut self) -> io::Result<Option<Bytes>> {
        let end = self.input.iter().take(HEADER_BYTES_MAX).position(|byte| *byte == b'\n');
        let length = end.map_or(self.input.len(), |at| at + 1);
        if self.header.len() + length > HEADER_BYTES_MAX {
            return Err(invalid_header());
        }
        self.header.extend_from_slice(&self.input.split_to(length));
        if end.is_none() {
            return Ok(None);
        }
        let header = std::mem::take(&mut self.header).freeze();
        let (size, is_signed) = parse_header(&header).ok_or_else(invalid_header)?;
        if !is_signed && size > PIECE_BYTES {
            return Ok(Some(format!("{:x}\r\n", self.begin_piece(size)).into()));
        }
        if is_signed {
            self.largest_signed_bytes = self.largest_signed_bytes.max(size);
        }
        self.state = if size == 0 { State::Trailers } else { State::Data { left: size + CRLF_BYTES, unsplit: 0 } };
        Ok(Some(header))
    }

    /// Starts the next piece of an unsigned chunk and returns its size. The last piece ends with the client's line break.
    fn begin_piece(&mut self, chunk_left: u64) -> u64 {
        let size = chunk_left.min(PIECE_BYTES);
        let unsplit = chunk_left - size;
        self.state = State::Data { left: if unsplit == 0 { size + CRLF_BYTES } else { size }, unsplit };
        size
    }
}

/// Returns the size of a chunk and whether it has a signature.
fn parse_header(header: &[u8]) -> Option<(u64, bool)> {
    let digits = header.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
    let (size, rest) = header.split_at(digits);
    let is_signed = rest.starts_with(b";");
    // s3s reads only eight digits, so a longer size is valid only where it gets rewritten.
    let size = u64::from_str_radix(std::str::from_utf8(size).ok()?, 16).ok()?;
    let is_readable = digits <= 8 || (!is_signed && size > PIECE_BYTES);
    (is_readable && (is_signed || rest == b"\r\n")).then_some((size, is_signed))
}

/// `body::classify` recognises the error by the word `FormatError`.
fn invalid_header() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "FormatError: the aws-chunked body has an invalid chunk header")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(body: &[u8], frame_bytes: usize) -> io::Result<(Vec<u8>, u64)> {
        let (mut splitter, mut output) = (ChunkSplitter::new(), Vec::new());
        for frame in body.chunks(frame_bytes) {
            splitter.push(Bytes::copy_from_slice(frame));
            while let Some(bytes) = splitter.take()? {
                output.extend_from_slice(&bytes);
            }
        }
        Ok((output, splitter.largest_signed_bytes))
    }

    #[test]
    fn large_unsigned_chunks_are_split_and_signed_ones_are_measured() {
        let piece = "\n".repeat(PIECE_BYTES as usize);
        let end = "3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n";
        let unsigned = format!("20001\r\n{piece}{piece}z\r\n{end}");
        let expected = format!("10000\r\n{piece}\r\n10000\r\n{piece}\r\n1\r\nz\r\n{end}");
        let signed = format!("20000;chunk-signature=00\r\n{piece}{piece}\r\n0;chunk-signature=00\r\n\r\n");
        for frame_bytes in [3, 4096, 1 << 20] {
            assert!(split(unsigned.as_bytes(), frame_bytes).unwrap() == (expected.clone().into_bytes(), 0));
            assert!(split(signed.as_bytes(), frame_bytes).unwrap() == (signed.clone().into_bytes(), 0x20000));
        }
    }

    #[test]
    fn a_header_that_could_hide_a_size_is_refused() {
        for header in ["fffffffzz\r\n", "fffffffff;chunk-signature=00\r\n", "\r\n", "5\n", &"0".repeat(2000)] {
            assert!(split(header.as_bytes(), 7).is_err(), "{header}");
        }
    }
}
