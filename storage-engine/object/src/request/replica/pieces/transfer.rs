//! [`Transfer`]: which chunks make up a version, and the keys under which they are stored.
//!
//! A chunk's key is `piece/BUCKET/SEGMENT/NUMBER`. A plain transfer has one segment, which is named by the version's ID. The name
//! of any other segment begins with a hash of its sender, so that no sender can reach the chunks of another.
use super::PieceLayout;
use crate::Error;
use crate::metadata::leftovers::Leftover;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::SystemDocument;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::record::BucketId;
use storage_model::version::{Version, VersionId};
use storage_protocol::early::{CHUNKS_MAX, Segment};

pub(super) const PREFIX: &str = "piece/";

/// The segments whose chunks hold the data of one version, in order.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    /// The version's ID, or for a null version its [`Version::displaced_id`].
    pub(super) id: VersionId,
    /// The sender of the segments, or `None` for a plain transfer.
    pub(super) sender: Option<String>,
    /// There is at least one segment, and none is empty.
    pub(super) segments: Vec<Segment>,
}

impl Transfer {
    /// Describes a version that was sent in chunks under its own ID.
    pub(crate) fn plain(version: &Version, layout: PieceLayout) -> Transfer {
        let id = transfer_id(version);
        let segment = Segment { id, size_bytes: layout.size_bytes(), piece_bytes: layout.piece_bytes() };
        Transfer { id, sender: None, segments: vec![segment] }
    }

    /// Describes a version whose data is in a sender's segments.
    ///
    /// # Errors
    /// [`Error::Invalid`] if no version can consist of these segments.
    pub(crate) fn of_segments(version: &Version, sender: &str, mut segments: Vec<Segment>) -> Result<Transfer, Error> {
        let invalid = |why: &str| Err(Error::Invalid(format!("invalid segments of version {}: {why}", version.id)));
        segments.retain(|segment| segment.size_bytes > 0);

        if segments.iter().any(|segment| PieceLayout::of_segment(segment).is_none()) {
            return invalid("the chunks of a segment are too small or too many");
        }
        let chunks: u64 = segments.iter().map(|segment| u64::from(segment.count())).sum();
        if !(1..=CHUNKS_MAX).contains(&chunks) {
            return invalid(&format!("expected 1 to {CHUNKS_MAX} chunks, found {chunks}"));
        }
        // A record must not reference a blob twice.
        if BTreeSet::from_iter(segments.iter().map(|segment| segment.id)).len() < segments.len() {
            return invalid("a segment is listed twice");
        }

        Ok(Transfer { id: transfer_id(version), sender: Some(sender.into()), segments })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size_bytes).fold(0, u64::saturating_add)
    }

    fn prefixes(&self, bucket: BucketId) -> BTreeSet<String> {
        let scope = scope(bucket, self.sender.as_deref());
        self.segments.iter().map(|segment| segment_prefix(&scope, segment.id)).collect()
    }

    /// Reads the chunks that are stored for the segments, by key.
    pub(super) async fn read(
        &self,
        system: &SystemObjects,
        bucket: BucketId,
    ) -> Result<BTreeMap<String, SystemDocument>, Error> {
        let found = read_under(system, &self.prefixes(bucket)).await?;
        Ok(found.into_iter().map(|chunk| (chunk.key.clone(), chunk)).collect())
    }

    /// Returns what can be deleted once the version is committed: the chunks, and the system object of their assembly.
    pub(crate) fn leftover(&self, bucket: BucketId) -> Leftover {
        let mut prefixes = self.prefixes(bucket);
        prefixes.insert(segment_prefix(&scope(bucket, None), self.id));
        Leftover::Pieces(prefixes)
    }
}

fn transfer_id(version: &Version) -> VersionId {
    version.displaced_id().unwrap_or(version.id)
}

/// Returns the key prefix of a sender's chunks in a bucket. Without a sender, it is the prefix of all chunks in the bucket.
pub(super) fn scope(bucket: BucketId, sender: Option<&str>) -> String {
    let sender = sender.map(|name| format!("s{}.", hex::encode(&Sha256::digest(name)[..16])));
    format!("{PREFIX}{}/{}", bucket.0.as_simple(), sender.unwrap_or_default())
}

pub(super) fn segment_prefix(scope: &str, segment: VersionId) -> String {
    format!("{scope}{segment}/")
}

pub(super) fn piece_key(scope: &str, segment: VersionId, number: u32) -> String {
    format!("{scope}{segment}/{number:05}")
}

/// Returns the segment and the number of a chunk whose key was made for `scope`.
pub(super) fn parse_key(scope: &str, key: &str) -> Option<(VersionId, u32)> {
    let (segment, number) = key.strip_prefix(scope)?.split_once('/')?;
    Some((segment.parse().ok()?, number.parse().ok()?))
}

/// Returns the bucket of a chunk, and the name of its segment.
pub(super) fn segment_of(chunk: &SystemDocument) -> Option<(BucketId, &str)> {
    let (bucket, rest) = chunk.key.strip_prefix(PREFIX)?.split_once('/')?;
    Some((BucketId(uuid::Uuid::try_parse(bucket).ok()?), rest.split('/').next()?))
}

/// Whether the name of a segment is that of a sender's. A version ID never begins with this letter.
pub(super) fn has_sender(name: &str) -> bool {
    name.starts_with('s')
}

/// Reads the system objects under the prefixes of some segments. Neighbouring segments share a page of the scan, and the
/// gaps between pages are skipped.
pub(super) async fn read_under(
    system: &SystemObjects,
    prefixes: &BTreeSet<String>,
) -> Result<Vec<SystemDocument>, Error> {
    let (Some(first), Some(last)) = (prefixes.first(), prefixes.last()) else { return Ok(Vec::new()) };
    let common = &first[..first.bytes().zip(last.bytes()).take_while(|(a, b)| a == b).count()];
    let prefix_of = |key: &str| key[..key.rfind('/').map_or(0, |at| at + 1)].to_owned();

    let mut found = Vec::new();
    let mut after = (first != last).then(|| first.clone());
    loop {
        let (page, through) = system.documents_after(common, after.as_deref()).await?;
        found.extend(page.into_iter().filter(|document| prefixes.contains(&prefix_of(&document.key))));

        let Some(through) = through else { return Ok(found) };
        let Some(next) = prefixes.range(prefix_of(&through)..).next() else { return Ok(found) };
        after = Some(through.max(next.clone()));
    }
}
