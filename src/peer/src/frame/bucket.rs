//! Frames that request and return the settings of a link's destination bucket. The request can also carry bucket
//! configuration to replicate.
//!
//! This file only enforces size limits. `replicator/inbound/receive/bucket.rs` checks permissions.
use super::reconcile::{Answer, ITEMS_MAX};
use super::store::StoreNews;
use super::{AtMost, Error};
use isthmus_link::reconcile::Item;
use std::collections::BTreeSet;
use storage_model::version::{Hlc, Origin, Stamp, VersionId};
use storage_model::wire::Fields;
use storage_protocol::bucket_document::{BucketDocument, DocumentKind};

/// The most bucket configurations in one frame: one of each kind, and room for the kinds of newer releases.
const DOCUMENTS_MAX: usize = 16;

/// A request for a bucket's settings, which may also carry bucket configuration to replicate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketAsk {
    /// The name of the requesting link, as `rule uid/bucket uuid`.
    pub link: String,
    pub epoch: u64,
    /// The bucket name at the responding site.
    pub bucket: String,
    /// Bucket configuration to merge at the responding site. Usually empty.
    pub documents: Vec<BucketDocument>,
    /// Whether the configuration may originate from other sites than the sender.
    pub relayed: bool,
    /// The change feed positions used to detect data loss.
    pub stores: StoreNews,
    /// Unknown fields from a newer release.
    pub unknown: Fields,
}

/// A bucket's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketState {
    pub versioned: bool,
    pub object_lock: bool,
    /// Why the bucket configuration in the request was rejected, if it was.
    pub refused: Option<String>,
    /// The change feed positions used to detect data loss.
    pub stores: StoreNews,
}

/// The buckets at a peer whose settings may have changed since an earlier answer.
///
/// The request is a [`BucketAsk`] without a bucket. The answer is an [`Answer::Items`] whose keys
/// are the token and then the buckets, with `is_last` set if the list is complete.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangedBuckets {
    /// The opaque position to send with the next request.
    pub token: String,
    /// The buckets whose settings may have changed, or `None` if any bucket may have.
    pub buckets: Option<BTreeSet<String>>,
}

impl ChangedBuckets {
    /// The number of the request's field with the token.
    const TOKEN: u32 = 7;

    pub fn request(token: &str) -> BucketAsk {
        let (link, epoch, bucket, documents, relayed, stores) = Default::default();
        let mut unknown = Fields::default();
        unknown.put(Self::TOKEN, &token.to_owned());
        BucketAsk { link, epoch, bucket, documents, relayed, stores, unknown }
    }

    /// Returns the token, if this is a request for the changed buckets.
    pub fn token_of(ask: &BucketAsk) -> Option<String> {
        ask.unknown.clone().take(Self::TOKEN).ok()?
    }

    pub fn into_answer(self) -> Answer {
        let buckets = self.buckets.filter(|buckets| buckets.len() < ITEMS_MAX);
        let item =
            |key| Item { key, version_id: VersionId::NULL, hash: None, beside: None, purged_at: None, twin: None };
        let is_last = buckets.is_some();
        Answer::Items {
            items: [self.token].into_iter().chain(buckets.unwrap_or_default()).map(item).collect(),
            is_last,
        }
    }

    pub fn from_answer(answer: Answer) -> Option<Self> {
        let Answer::Items { items, is_last } = answer else { return None };
        let mut keys = items.into_iter().map(|item| item.key);
        Some(ChangedBuckets { token: keys.next()?, buckets: is_last.then(|| keys.collect()) })
    }
}

/// The wire format of a bucket configuration: kind, HLC bits, origin site and text.
type DocumentFields = (String, u64, String, Option<String>);

impl BucketAsk {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        let row = |d: &BucketDocument| {
            (d.kind.name().to_owned(), d.stamp.hlc.bits(), d.stamp.origin.as_str().to_owned(), d.text.clone())
        };
        f.put(1, &self.link);
        f.put(2, &self.epoch);
        f.put(3, &self.bucket);
        f.put(4, &self.documents.iter().map(row).collect::<Vec<DocumentFields>>());
        f.put(5, &self.relayed);
        self.stores.put(&mut f, 6);
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let AtMost(rows) = f.need::<AtMost<DOCUMENTS_MAX, DocumentFields>>(4)?;
        // Kinds of newer builds are skipped.
        let document = |(kind, hlc, origin, text): DocumentFields| {
            let stamp = Stamp::new(Hlc::from_bits(hlc), Origin::new(&origin));
            Some(BucketDocument { kind: DocumentKind::named(&kind)?, stamp, text })
        };
        let documents = rows.into_iter().filter_map(document).collect();
        Ok(BucketAsk {
            link: f.need(1)?,
            epoch: f.need(2)?,
            bucket: f.need(3)?,
            documents,
            relayed: f.need(5)?,
            stores: StoreNews::take(&mut f, 6)?,
            unknown: f,
        })
    }
}

impl BucketState {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        f.put(1, &self.versioned);
        f.put(2, &self.object_lock);
        f.put_some(3, &self.refused);
        self.stores.put(&mut f, 4);
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        Ok(BucketState {
            versioned: f.need(1)?,
            object_lock: f.need(2)?,
            refused: f.take(3)?,
            stores: StoreNews::take(&mut f, 4)?,
        })
    }
}
