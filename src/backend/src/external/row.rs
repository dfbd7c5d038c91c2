//! A catalog row: one version, and what the external store holds of it. This module does no I/O.
use crate::s3::headers::{Attributes, MetadataDigest};
use crate::s3::listing::{Entry, LOST_TIME};
use minicbor::bytes::ByteVec;
use std::collections::BTreeMap;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Order, Version, VersionId, VersionKind};
use storage_model::wire::{self, Fields};

/// The store's ID of a version that was written without versioning.
pub const NULL: &str = "null";
/// How long an abandoned request may still take effect. S3 rejects older signatures.
pub(super) const DOUBT_MILLIS: u64 = 15 * 60_000;

/// The rows of one key.
pub type Rows = BTreeMap<VersionId, Row>;

/// What the catalog knows about one version.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub version: Version,
    /// The versions in the store that hold this version's content. There are several after it was rewritten to correct the key's
    /// order. Those of an object that a peer has permanently deleted stay, and are hidden.
    pub copies: Vec<StoredCopy>,
    pub intent: Option<Intent>,
    /// When the oldest change that some consumer has not delivered was made, in Unix milliseconds.
    pub pending_since: u64,
    /// Until when a request with an unknown outcome may still create a copy, in Unix milliseconds.
    pub in_doubt_until: u64,
}

/// One version in the external store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredCopy {
    pub store_id: String,
    /// The attributes that were last seen on this copy.
    pub attributes: Attributes,
    /// Whether the replicator is deleting this copy, so that its absence is not a client's delete.
    pub is_retiring: bool,
    /// Whether a client of the store has deleted the version by another of its copies, so that this one must go too.
    pub is_discarded: bool,
    /// How the store first listed this copy, or `None` if it has not yet or the copy could not be read.
    pub listed: Option<Fingerprint>,
}

/// The properties that distinguish the successive null versions of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub modified_millis: u64,
    pub etag: String,
}

impl Entry {
    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint { modified_millis: self.modified_millis, etag: self.etag.clone() }
    }

    /// Whether this entry has overwritten `copy`, which has the same ID in the store.
    pub(super) fn replaces(&self, copy: &StoredCopy) -> bool {
        let Some(listed) = copy.listed.as_ref().filter(|_| self.store_id == NULL) else { return false };
        let modified_millis = if self.modified_millis == LOST_TIME || self.is_time_guessed {
            listed.modified_millis
        } else {
            self.modified_millis
        };
        *listed != Fingerprint { modified_millis, ..self.fingerprint() }
    }
}

/// A copy that is about to be created. It is saved first, so that the copy is recognised after a crash.
#[derive(Clone, Debug, PartialEq)]
pub struct Intent {
    pub version: Version,
    pub upload_id: Option<String>,
    /// Whether the store gives the copy the version's own ID.
    pub keeps_id: bool,
    /// When the request was sent, in Unix milliseconds.
    pub started_millis: u64,
}

/// Whether a version is an object whose data has not been read yet. Its birth then has only the order, size and ETag, and
/// must not be sent.
pub fn is_provisional(version: &Version) -> bool {
    version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object && birth.parts.is_empty())
}

/// Returns a version's position among the versions of its key.
pub(super) fn order_of(version: &Version) -> Option<&Order> {
    version.birth.as_ref().map(|birth| &birth.order)
}

impl Attributes {
    /// Returns the attributes that a version's record specifies.
    pub fn of(version: &Version) -> Attributes {
        let guards = version.guards();
        let tags = version.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
        Attributes { tags, retention: guards.retention(), is_held: guards.is_held() }
    }
}

impl StoredCopy {
    /// Describes a copy that was just created.
    pub fn new(store_id: String, attributes: Attributes) -> StoredCopy {
        StoredCopy { store_id, attributes, is_retiring: false, is_discarded: false, listed: None }
    }

    fn to_bytes(&self) -> ByteVec {
        let mut fields = Fields::default();
        fields.put(1, &self.store_id);
        fields.put(2, &self.attributes.tags);
        fields.put_some(3, &self.attributes.retention.map(|r| (r.mode == RetentionMode::Compliance, r.until_millis)));
        fields.put(4, &self.attributes.is_held);
        fields.put(5, &self.is_retiring);
        fields.put_some(6, &self.listed.as_ref().map(|listed| (listed.modified_millis, &listed.etag)));
        fields.put_some(7, &self.is_discarded.then_some(true));
        fields.to_bytes().into()
    }

    fn from_bytes(bytes: &[u8]) -> Result<StoredCopy, wire::Error> {
        let mut fields = Fields::parse(bytes)?;
        let retention = fields.take::<(bool, u64)>(3)?.map(|(is_compliance, until_millis)| {
            let mode = if is_compliance { RetentionMode::Compliance } else { RetentionMode::Governance };
            Retention { mode, until_millis }
        });
        Ok(StoredCopy {
            store_id: fields.need(1)?,
            attributes: Attributes { tags: fields.need(2)?, retention, is_held: fields.need(4)? },
            is_retiring: fields.need(5)?,
            is_discarded: fields.take::<bool>(7)?.unwrap_or(false),
            listed: fields.take(6)?.map(|(modified_millis, etag)| Fingerprint { modified_millis, etag }),
        })
    }
}

impl Row {
    /// Creates a row without copies.
    pub fn new(version: Version) -> Row {
        Row { version, copies: Vec::new(), intent: None, pending_since: 0, in_doubt_until: 0 }
    }

    /// Whether the store lists the version, but has never shown its tags and locks. It must not be sent without them.
    pub(super) fn is_unread(&self) -> bool {
        is_provisional(&self.version) && self.copies.iter().any(|copy| copy.listed.is_none())
    }

    pub(super) fn digest(&self) -> MetadataDigest {
        MetadataDigest(
            self.version.birth.as_ref().filter(|_| is_provisional(&self.version)).map_or(0, |it| it.crc64nvme),
        )
    }

    /// Whether readers see the row. A row that only holds an intent or a covering marker is invisible.
    pub(super) fn is_visible(&self) -> bool {
        self.version.birth.is_some() || self.version != Version::blank(&self.version.key, self.version.id)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut fields = Fields::default();
        fields.put_bytes(1, &self.version.to_bytes());
        fields.put(2, &self.copies.iter().map(StoredCopy::to_bytes).collect::<Vec<_>>());
        fields.put(3, &self.pending_since);
        fields.put(4, &self.in_doubt_until);
        if let Some(intent) = &self.intent {
            fields.put_bytes(5, &intent.version.to_bytes());
            fields.put_some(6, &intent.upload_id);
            fields.put(7, &intent.keeps_id);
            fields.put(8, &intent.started_millis);
        }
        fields.to_bytes()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Row, wire::Error> {
        let mut fields = Fields::parse(bytes)?;
        let copies: Vec<ByteVec> = fields.need(2)?;
        let intent = match fields.take_bytes(5)? {
            Some(bytes) => {
                let version = Version::from_bytes(&bytes)?;
                Some(Intent {
                    version,
                    upload_id: fields.take(6)?,
                    keeps_id: fields.need(7)?,
                    started_millis: fields.need(8)?,
                })
            }
            None => None,
        };
        let version = Version::from_bytes(&fields.take_bytes(1)?.ok_or(wire::Error::Missing(1))?)?;
        let copies = copies.iter().map(|bytes| StoredCopy::from_bytes(bytes)).collect::<Result<_, _>>()?;
        Ok(Row { version, copies, intent, pending_since: fields.need(3)?, in_doubt_until: fields.need(4)? })
    }
}
