//! The length and checksums that a client declares for a body, and the source of a remote version's bytes.
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_core::seal::CustomerKey;
use storage_protocol::Body;
use uuid::Uuid;

/// The length and checksums that a client declares for a request body. They are verified before anything is committed.
#[derive(Default)]
pub struct BodyClaims {
    /// The expected MD5, from the Content-MD5 header.
    pub md5: Option<[u8; 16]>,
    /// The expected checksums in base64, by lower-case algorithm name (`crc32`, `crc32c`, `crc64nvme`, `sha1`,
    /// `sha256`). For `None`, the checksum is computed and stored, and any expected value arrives in a trailer.
    pub checksums: BTreeMap<String, Option<String>>,
    /// A callback that returns the checksums from the request's trailer, in base64 by algorithm name. It is called
    /// after the body has been read successfully.
    pub trailer: Option<Box<dyn FnOnce() -> BTreeMap<String, String> + Send>>,
    /// The exact length of the body in bytes, if it is known.
    pub size_bytes: Option<u64>,
    /// The customer-provided key (SSE-C) with which to encrypt the body.
    pub customer_key: Option<CustomerKey>,
    /// Whether the body is a replica. A replica already has an ETag and is verified by its CRC, so no MD5 is computed.
    pub is_replica: bool,
    /// Set by the object layer if replicators may read the body while it arrives.
    pub tee: Option<Box<BodyTee>>,
}

/// Observes a body while it is stored.
pub struct BodyTee {
    /// The ID that the body's blob must get. It is new, and belongs to the erasure set that stores the body.
    pub(crate) blob: Uuid,
    /// Called with each stripe of plaintext in order, before the body is verified. It must not block.
    pub(crate) on_stripe: Box<dyn FnMut(&Bytes) + Send>,
}

/// A function that streams a byte range of a version at another site. The range must lie within the object.
pub type ReadRange = Arc<dyn Fn(Range<u64>) -> Body + Send + Sync>;
