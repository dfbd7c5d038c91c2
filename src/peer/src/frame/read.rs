//! The Read and Found frames, with which a site reads a version from a peer before it has been replicated.
//!
//! A large version is read with several range requests. `replicator/inbound/read/lend.rs` checks permissions.
use super::{Error, Parts, kind};
use bytes::Bytes;
use storage_model::version::{Version, VersionId};
use storage_model::wire::{self, Fields};

/// The maximum number of object bytes in one read response.
pub const READ_BYTES_MAX: u32 = 512 << 10;

/// A proxied read, which requests a version's metadata and a byte range of its data from a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The bucket name at the responding site.
    pub bucket: String,
    pub key: String,
    /// The version to read, or `None` for the latest.
    pub version_id: Option<VersionId>,
    pub offset: u64,
    /// The number of bytes to read from the offset, at most [`READ_BYTES_MAX`].
    pub bytes: u32,
    /// Whether this read is part of a resync after data loss. The peer then returns the parts of the version that the
    /// requesting site wrote, including delete markers and tombstones.
    pub returns: bool,
    /// Optional fields, such as the one that [`ReadRequest::naming_destination`] sets, and those from a newer release.
    pub unknown: Fields,
}

/// The answer to a [`ReadRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum ReadAnswer {
    /// The version's metadata and the requested byte range.
    Version { version: Box<Version>, bytes: Bytes },
    /// The version does not exist, is a delete marker or was permanently deleted.
    Nothing,
    /// The requesting site is not allowed to read the version.
    Refused(String),
    /// The responding site's store is temporarily unavailable.
    Unavailable(String),
}

/// Kinds of answers; never reuse a number for another meaning.
mod found {
    pub const VERSION: u8 = 1;
    pub const NOTHING: u8 = 2;
    pub const REFUSED: u8 = 3;
    pub const UNAVAILABLE: u8 = 4;
}

/// The field that marks a request's bucket as the name at the requesting site.
const NAMES_DESTINATION: u32 = 7;
/// The field that asks for the whole record in a resync.
const ALL_ORIGINS: u32 = 8;
/// The field that also asks for versions that only the recovery window keeps.
const OF_HISTORY: u32 = 9;

impl ReadRequest {
    /// Asks for a version's metadata, without any data.
    pub fn new(bucket: &str, key: &str, version_id: Option<VersionId>) -> Self {
        let (bucket, key) = (bucket.into(), key.into());
        ReadRequest { bucket, key, version_id, offset: 0, bytes: 0, returns: false, unknown: Fields::default() }
    }

    /// Asks for a version even if only the peer's recovery window keeps it.
    pub fn of_history(bucket: &str, key: &str, id: VersionId) -> Self {
        let mut read = ReadRequest::new(bucket, key, Some(id));
        read.unknown.put(OF_HISTORY, &true);
        read
    }

    pub fn is_of_history(&self) -> bool {
        matches!(self.unknown.clone().take(OF_HISTORY), Ok(Some(true)))
    }

    /// Marks `bucket` as the name at the requesting site. The peer then reads from the buckets that its rules replicate to
    /// that one.
    pub fn naming_destination(mut self) -> Self {
        self.unknown.put(NAMES_DESTINATION, &true);
        self
    }

    /// Whether `bucket` is the name at the requesting site.
    pub fn names_destination(&self) -> bool {
        matches!(self.unknown.clone().take(NAMES_DESTINATION), Ok(Some(true)))
    }

    /// Extends `returns` to the parts that other sites wrote, if the requesting site may relay them.
    pub fn of_all_origins(mut self) -> Self {
        self.unknown.put(ALL_ORIGINS, &true);
        self
    }

    pub fn has_all_origins(&self) -> bool {
        matches!(self.unknown.clone().take(ALL_ORIGINS), Ok(Some(true)))
    }

    pub(super) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.bucket);
        f.put(2, &self.key);
        if let Some(id) = &self.version_id {
            f.put_bytes(3, id.as_bytes());
        }
        f.put(4, &self.offset);
        f.put(5, &self.bytes);
        if self.returns {
            f.put(6, &true);
        }
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let version_id = f.take_bytes(3)?.map(|bytes| super::reconcile::version_id(&bytes));
        let bytes: u32 = f.need(5)?;
        if bytes > READ_BYTES_MAX {
            return Err(Error::Malformed(format!("a read of {bytes} bytes exceeds the limit per request")));
        }
        Ok(ReadRequest {
            bucket: f.need(1)?,
            key: f.need(2)?,
            version_id: version_id.transpose()?,
            offset: f.need(4)?,
            bytes,
            returns: f.take(6)?.unwrap_or_default(),
            unknown: f,
        })
    }
}

impl ReadAnswer {
    pub(super) fn parts(&self) -> Parts<'_> {
        let mut f = Fields::default();
        let (number, raw) = match self {
            ReadAnswer::Version { version, bytes } => {
                f.put_bytes(2, &version.to_bytes());
                (found::VERSION, Some(bytes))
            }
            ReadAnswer::Nothing => (found::NOTHING, None),
            ReadAnswer::Refused(why) => {
                f.put(3, why);
                (found::REFUSED, None)
            }
            ReadAnswer::Unavailable(why) => {
                f.put(3, why);
                (found::UNAVAILABLE, None)
            }
        };
        f.put(1, &number);
        let fields = f.to_bytes();
        let mut head = u32::try_from(fields.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        head.extend_from_slice(&fields);
        (kind::FOUND, 0, head, raw)
    }

    pub(super) fn parse(payload: &[u8]) -> Result<Self, Error> {
        let (head, raw) = super::split_head(payload)?;
        let mut f = Fields::parse(head)?;
        Ok(match f.need::<u8>(1)? {
            found::VERSION => {
                let version = f.take_bytes(2)?.ok_or(wire::Error::Missing(2))?;
                let version = Box::new(Version::from_bytes(&version)?);
                ReadAnswer::Version { version, bytes: Bytes::copy_from_slice(raw) }
            }
            found::NOTHING => ReadAnswer::Nothing,
            found::REFUSED => ReadAnswer::Refused(f.need(3)?),
            found::UNAVAILABLE => ReadAnswer::Unavailable(f.need(3)?),
            other => return Err(Error::Malformed(format!("unknown read response type {other}"))),
        })
    }
}
