//! Private API messages for proxied reads: the store asks a replicator in another process to read a version that has
//! not been replicated here yet. `remote.rs` queues these reads until they are answered.
use super::tag;
use std::ops::Range;
use storage_model::version::order::version_id;
use storage_model::version::{Version, VersionId};
use storage_model::wire::{self, Fields};

/// A read that the store asks its replicator to proxy to another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteRead {
    pub number: u64,
    pub bucket: String,
    pub key: String,
    /// The version to read, or `None` for the latest.
    pub version: Option<VersionId>,
    /// The byte range to read, or `None` to look up only the version's metadata.
    pub range: Option<Range<u64>>,
}

/// The replicator's answer to a proxied read.
#[derive(Clone, Debug, PartialEq)]
pub enum RemoteAnswer {
    Nothing,
    /// The version may exist, but some site that may have it is unreachable. Older releases decode this as `Nothing`.
    Incomplete,
    /// The version was found. `place` says where, for display to the client.
    Version {
        place: String,
        version: Box<Version>,
    },
    /// The requested object data follows.
    Bytes,
}

impl RemoteRead {
    pub(super) fn put(&self, f: &mut Fields) {
        f.put(tag::QUESTION, &self.number);
        f.put(tag::BUCKET, &self.bucket);
        f.put(tag::KEY, &self.key);
        if let Some(id) = self.version {
            f.put_bytes(tag::VERSION_ID, id.as_bytes());
        }
        if let Some(range) = &self.range {
            tag::put_range(f, range);
        }
    }

    pub(super) fn take(f: &mut Fields) -> Result<Option<RemoteRead>, wire::Error> {
        let Some(number) = f.take(tag::QUESTION)? else { return Ok(None) };
        let version = match version_id(f, tag::VERSION_ID) {
            Ok(id) => Some(id),
            Err(wire::Error::Missing(_)) => None,
            Err(e) => return Err(e),
        };
        let (bucket, key) = (f.need(tag::BUCKET)?, f.need(tag::KEY)?);
        Ok(Some(RemoteRead { number, bucket, key, version, range: tag::take_range(f)? }))
    }
}

impl RemoteAnswer {
    pub(super) fn put(&self, f: &mut Fields) {
        match self {
            RemoteAnswer::Nothing => f.put(tag::HAS_BODY, &false),
            RemoteAnswer::Incomplete => {
                f.put(tag::HAS_BODY, &false);
                f.put(tag::INCOMPLETE, &true);
            }
            RemoteAnswer::Version { place, version } => {
                f.put_bytes(tag::VERSION, &version.to_bytes());
                f.put(tag::HAS_BODY, &false);
                f.put(tag::PLACE, place);
            }
            RemoteAnswer::Bytes => f.put(tag::HAS_BODY, &true),
        }
    }

    pub(super) fn take(f: &mut Fields) -> Result<RemoteAnswer, wire::Error> {
        let has_body: bool = f.need(tag::HAS_BODY)?;
        Ok(match f.take_bytes(tag::VERSION)? {
            Some(bytes) => {
                RemoteAnswer::Version { place: f.need(tag::PLACE)?, version: Box::new(Version::from_bytes(&bytes)?) }
            }
            None if has_body => RemoteAnswer::Bytes,
            None if f.take(tag::INCOMPLETE)?.unwrap_or_default() => RemoteAnswer::Incomplete,
            None => RemoteAnswer::Nothing,
        })
    }
}
