//! The byte stream of an object being read or written, and the length and checksums that a client declares for it.
use crate::seal::CustomerKey;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::collections::BTreeMap;

/// The bytes of an object on their way in or out. After an error none of them may be used.
pub type Body = BoxStream<'static, Result<Bytes, std::io::Error>>;

/// What a client states about a body: it is verified before anything is committed.
#[derive(Default)]
pub struct BodyClaims {
    /// Content-MD5.
    pub md5: Option<[u8; 16]>,
    /// By algorithm in lower case (`crc32`, `crc32c`, `crc64nvme`, `sha1`, `sha256`), the expected checksum in base64.
    /// `None`: compute and keep it; the expected value comes in a trailer, or there is none.
    pub checksums: BTreeMap<String, Option<String>>,
    /// Called once the body has ended cleanly; returns the trailing checksums (algorithm to base64).
    pub trailer: Option<Box<dyn FnOnce() -> BTreeMap<String, String> + Send>>,
    /// Exact length of the body, if known.
    pub size_bytes: Option<u64>,
    /// The key of the client under which it is to be sealed. Nothing is stated about it; it comes with every body.
    pub customer_key: Option<CustomerKey>,
    /// It comes from another site with its ETag and is verified by its CRC, so nobody needs its MD5.
    pub is_replica: bool,
}
