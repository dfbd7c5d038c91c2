//! Encrypted blobs: the associated data that a data key is bound to, and the decryption of byte ranges.
//!
//! Healing, scrubbing and the drives see only ciphertext and need no key.
use super::Encryptor;
use crate::set::blob::task_error;
use crate::{Body, Error, ReadRange};
use bytes::{Bytes, BytesMut};
use futures::future::ready;
use futures::stream::{self, StreamExt, TryStreamExt};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage_core::seal::block::{self, PLAIN_BYTES, SEALED_BYTES};
use storage_core::seal::{CustomerKey, DataKey};
use storage_model::record::{Blob, BucketId, Record};
use storage_model::version::{Part, Version, VersionId};
use tokio::task::spawn_blocking;

/// How many encrypted blocks are decrypted together, which is one stripe.
const BLOCKS_TOGETHER: usize = 16;
/// How many groups of blocks are decrypted at a time: the current one and the next.
const GROUPS_AT_ONCE: usize = 2;

/// The object that an encrypted blob belongs to. The blob's data key can only be unwrapped for that object.
#[derive(Clone, Copy, Debug)]
pub enum Owner<'a> {
    /// The blob belongs to an object key, and is valid for any of its versions.
    Key(BucketId, &'a str),
    /// The blob belongs to one version ID. Used when the object key is not known yet.
    Version(BucketId, VersionId),
}

impl<'a> Owner<'a> {
    pub(crate) fn of(record: &'a Record, is_of_version: bool) -> Owner<'a> {
        match is_of_version {
            true => Owner::Version(record.bucket, record.id()),
            false => Owner::Key(record.bucket, record.key()),
        }
    }
    pub(super) fn is_version(self) -> bool {
        matches!(self, Owner::Version(..))
    }
    /// Returns the associated data that binds a blob's data key to this owner and to the plaintext size `plain`.
    pub(super) fn place(self, plain: u64) -> Vec<u8> {
        let (bucket, kind, name) = match &self {
            Owner::Key(bucket, key) => (bucket, 0, key.as_bytes()),
            Owner::Version(bucket, id) => (bucket, 1, &id.as_bytes()[..]),
        };
        [bucket.0.as_bytes(), &[kind][..], &plain.to_be_bytes(), name].concat()
    }
}

/// Returns the size of a blob's plaintext in bytes.
pub(crate) fn plain_bytes(blob: &Blob) -> u64 {
    if blob.seal.is_some() { block::plain_bytes(blob.size_bytes) } else { blob.size_bytes }
}

/// Which key wraps the data key when an object's data is encrypted.
pub enum Sealing<'a> {
    /// Use the store's master key with the given name, or its newest master key for `None`.
    ByStore(Owner<'a>, Option<String>),
    /// Use a customer-provided key (SSE-C). The string is the object key.
    ByCustomer(&'a CustomerKey, &'a str),
}

/// Returns the associated data that binds an SSE-C part's data key to the object key and to the plaintext size `plain`.
/// It is the same at every site.
pub(super) fn customer_place(key: &str, plain: u64) -> Vec<u8> {
    [b"customer", &plain.to_be_bytes()[..], key.as_bytes()].concat()
}

/// The plaintext size and the stored size of one section of an object. A section is either unencrypted or encrypted
/// with a single data key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) plain: u64,
    pub(crate) stored: u64,
}

/// The part of an extent that a reader wants.
struct Stretch {
    extent: usize,
    /// Where the extent begins among all stored bytes.
    begins: u64,
    /// The plaintext size of the whole extent.
    plain: u64,
    /// Wanted bytes, within the extent.
    wanted: Range<u64>,
}

impl Encryptor {
    /// Streams a range like `Objects::read_record`, for a record whose stored bytes are `stored`.
    pub(crate) fn read_in_memory(self: &Arc<Self>, record: &Record, stored: Bytes, range: Range<u64>) -> Body {
        let read = move |at: Range<u64>| stream::iter([Ok(stored.slice(at.start as usize..at.end as usize))]).boxed();
        self.decrypt(Arc::new(record.clone()), range, Arc::new(read))
    }

    pub(crate) fn decrypt(self: &Arc<Self>, record: Arc<Record>, range: Range<u64>, stored: ReadRange) -> Body {
        let extents = record.blobs.iter().map(|blob| Extent { plain: plain_bytes(blob), stored: blob.size_bytes });
        let extents: Vec<Extent> = extents.collect();
        let encryptor = self.clone();
        read_extents(&extents, range, stored, move |at| encryptor.data_key(&record, &record.blobs[at]))
    }
}

/// Streams the byte `range` of an SSE-C version, decrypted with the customer-provided key. `sent` reads the ciphertext.
pub(crate) fn read_parts(version: &Version, range: Range<u64>, sent: ReadRange, customer: &CustomerKey) -> Body {
    let parts = version.birth.as_ref().map(|birth| birth.parts.clone()).unwrap_or_default();
    let stored = |part: &Part| part.seal.as_ref().map_or(part.size_bytes, |seal| seal.size_bytes);
    let extents = parts.iter().map(|part| Extent { plain: part.size_bytes, stored: stored(part) });
    let extents: Vec<Extent> = extents.collect();
    let (name, customer) = (version.key.clone(), customer.clone());
    let key = move |at: usize| {
        let part = &parts[at];
        let Some(seal) = &part.seal else { return Ok(None) };
        let opened = DataKey::unwrap(&seal.data_key, customer.master(), &customer_place(&name, part.size_bytes));
        opened.map(Some).map_err(|_| {
            Error::Corrupt(format!("cannot decrypt the data key of part {} of object {name}", part.number))
        })
    };
    read_extents(&extents, range, sent, key)
}

/// Streams the plaintext bytes `range` of consecutive extents. `stored` reads the bytes as they are stored, and `key`
/// returns an extent's data key, or `None` if it is unencrypted.
fn read_extents(
    extents: &[Extent],
    range: Range<u64>,
    stored: ReadRange,
    key: impl Fn(usize) -> Result<Option<DataKey>, Error> + Send + Sync + 'static,
) -> Body {
    let (mut stretches, mut at, mut begins) = (Vec::new(), 0, 0);
    for (index, extent) in extents.iter().enumerate() {
        let wanted = range.start.saturating_sub(at)..range.end.saturating_sub(at).min(extent.plain);
        if wanted.start < wanted.end {
            stretches.push(Stretch { extent: index, begins, plain: extent.plain, wanted });
        }
        (at, begins) = (at + extent.plain, begins + extent.stored);
    }
    if range.end > at && !range.is_empty() {
        return failing_body(Error::Corrupt(format!(
            "the version has only {at} stored bytes, too few for the requested range"
        )));
    }
    let opened = stream::iter(stretches).map(move |stretch| match key(stretch.extent) {
        Ok(key) => stretch.read(&stored, key),
        Err(error) => failing_body(error),
    });
    // Nothing may follow an error.
    let whole = opened.flatten().scan(false, |ended, bytes: io::Result<Bytes>| {
        let was = std::mem::replace(ended, bytes.is_err());
        ready((!was).then_some(bytes))
    });
    whole.boxed()
}

impl Stretch {
    fn read(self, stored: &ReadRange, key: Option<DataKey>) -> Body {
        let Stretch { begins, plain, wanted, .. } = self;
        let Some(key) = key.map(Arc::new) else { return stored(begins + wanted.start..begins + wanted.end) };
        let (sealed, first) = block::blocks_of(&wanted, plain);
        let blocks = SealedBlocks {
            left: sealed.end - sealed.start,
            next: first,
            body: stored(begins + sealed.start..begins + sealed.end),
            rest: Bytes::new(),
        };
        let groups = stream::try_unfold(blocks, SealedBlocks::next_group);
        let opened = groups.map_ok(move |(first, group)| open(key.clone(), first, group)).try_buffered(GROUPS_AT_ONCE);
        let skip = (wanted.start - first * PLAIN_BYTES as u64) as usize; // below a block
        let mut cut = (skip, wanted.end - wanted.start);
        opened.map_ok(move |bytes| trimmed(bytes, &mut cut)).boxed()
    }
}

/// Cuts a block to the wanted bytes. `skip` and `keep` are the bytes still to skip and to keep, and are updated.
fn trimmed(mut bytes: Bytes, (skip, keep): &mut (usize, u64)) -> Bytes {
    drop(bytes.split_to(std::mem::take(skip).min(bytes.len())));
    bytes.truncate(usize::try_from(*keep).unwrap_or(usize::MAX));
    *keep -= bytes.len() as u64;
    bytes
}

fn failing_body(error: Error) -> Body {
    stream::once(ready(Err(io::Error::other(error)))).boxed()
}

/// A stream of ciphertext, which is split into encrypted blocks.
struct SealedBlocks {
    body: Body,
    /// Bytes still to come.
    left: u64,
    /// Number of the next block.
    next: u64,
    /// Bytes received after the last block.
    rest: Bytes,
}

impl SealedBlocks {
    /// Returns the next group of blocks with the number of its first one, or `None` after the last group.
    async fn next_group(mut self) -> io::Result<Option<((u64, Vec<Bytes>), Self)>> {
        let (first, mut group) = (self.next, Vec::new());
        while self.left > 0 && group.len() < BLOCKS_TOGETHER {
            let size = self.left.min(SEALED_BYTES as u64);
            group.push(self.gather(size as usize).await?);
            self.left -= size;
        }
        self.next += group.len() as u64;
        Ok((!group.is_empty()).then_some(((first, group), self)))
    }

    /// Returns exactly `size` bytes. They are not copied if they arrived in one buffer.
    async fn gather(&mut self, size: usize) -> io::Result<Bytes> {
        if self.rest.is_empty() {
            self.rest = self.body.try_next().await?.unwrap_or_default();
        }
        if self.rest.len() >= size {
            return Ok(self.rest.split_to(size));
        }
        let mut block = BytesMut::with_capacity(size);
        loop {
            block.extend_from_slice(&self.rest.split_to(self.rest.len().min(size - block.len())));
            if block.len() == size {
                return Ok(block.freeze());
            }
            self.rest = self.body.try_next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        }
    }
}

async fn open(key: Arc<DataKey>, first: u64, group: Vec<Bytes>) -> io::Result<Bytes> {
    let is_small = group.len() == 1;
    let open = move || {
        let mut plain = Vec::with_capacity(group.iter().map(Bytes::len).sum());
        for (number, sealed) in (first..).zip(&group) {
            let opened = key.open(number, sealed, &mut plain);
            opened.map_err(|_| Error::Corrupt(format!("encrypted block {number} failed its integrity check")))?;
        }
        Ok(Bytes::from(plain))
    };
    let opened = if is_small { open() } else { spawn_blocking(open).await.unwrap_or_else(|e| Err(task_error(e))) };
    opened.map_err(io::Error::other)
}
