//! Finds the buckets that have configurations, so that periodic workers and links need no reads for the others.
use super::{Buckets, CACHED_BUCKETS_MAX};
use crate::metadata::system::SystemObjects;
use crate::{Bucket, DocumentKind, Error};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::record::BucketId;
use uuid::Uuid;

/// The start of a configuration's key. The bucket's ID and the type of configuration follow.
pub(super) const PREFIX: &str = "bucket-document/";
/// Configurations read at a time. One can have 512 KiB.
const PAGE: usize = 16;
/// The number of buckets up to which a scan for their configurations is not worthwhile.
const FEW_BUCKETS: usize = 64;

/// The buckets on which no replicated configuration was ever set. It relies on all changes going through this process.
#[derive(Default)]
pub(super) struct Unconfigured(Mutex<BTreeMap<BucketId, bool>>);

impl Unconfigured {
    pub fn contains(&self, bucket: BucketId) -> bool {
        self.0.lock().get(&bucket) == Some(&true)
    }

    /// Records whether a read has found the bucket unconfigured, or with `false` that a write begins. `false` is final,
    /// so a slow read cannot undo it.
    pub fn set(&self, bucket: BucketId, is_unconfigured: bool) {
        let mut known = self.0.lock();
        if known.len() < CACHED_BUCKETS_MAX || known.contains_key(&bucket) {
            *known.entry(bucket).or_insert(true) &= is_unconfigured;
        }
    }
}

impl Buckets {
    /// Whether the bucket is known never to have had tags, CORS, lifecycle rules or the restrictions of other sites.
    pub(crate) fn is_unconfigured(&self, bucket: BucketId) -> bool {
        self.unconfigured.contains(bucket)
    }

    /// Lists at least those buckets that have this type of configuration. A history window and the restrictions of
    /// other sites count as a lifecycle configuration.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the buckets cannot be listed.
    pub async fn buckets_that_may_have(&self, kind: DocumentKind) -> Result<Vec<Bucket>, Error> {
        let mut buckets = self.list().await?;
        // One unreadable configuration fails the scan, but must not hold up the other buckets.
        if buckets.len() > FEW_BUCKETS
            && let Ok(found) = configured(&self.system, kind).await
        {
            let may_have_window = |bucket: &Bucket| {
                self.cache.get(&bucket.name).ok().is_none_or(|held| held.sharing.is_some_and(|it| it.window.is_some()))
            };
            buckets.retain(|it| found.contains(&it.id) || kind == DocumentKind::Lifecycle && may_have_window(it));
        }
        Ok(buckets)
    }
}

/// Returns the buckets on which this type of configuration was ever set.
async fn configured(system: &SystemObjects, kind: DocumentKind) -> Result<BTreeSet<BucketId>, Error> {
    let mut found = BTreeSet::new();
    let mut after: Option<String> = None;
    loop {
        let (documents, through) = system.documents_page(PREFIX, after.as_deref(), PAGE).await?;
        found.extend(documents.iter().filter_map(|document| bucket_of(&document.key, kind)));
        if through.is_none() {
            return Ok(found);
        }
        after = through;
    }
}

fn bucket_of(key: &str, kind: DocumentKind) -> Option<BucketId> {
    let (id, name) = key.strip_prefix(PREFIX)?.split_once('/')?;
    let may_have_expiry = kind == DocumentKind::Lifecycle && name == DocumentKind::Restrictions.name();
    Uuid::try_parse(id).ok().filter(|_| name == kind.name() || may_have_expiry).map(BucketId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Versioning;
    use crate::fixture::Set;

    #[tokio::test]
    async fn of_many_buckets_only_those_with_the_configuration_are_listed() {
        let set = Set::new();
        let objects = set.start();
        for number in 0..=FEW_BUCKETS {
            let name = format!("bucket-{number}");
            let kind = if number == 7 { DocumentKind::Cors } else { DocumentKind::Tags };
            objects.buckets.create_bucket(&name, Versioning::Enabled).await.expect("a write quorum");
            objects.buckets.set_bucket_document(&name, kind, Some("text".into())).await.expect("a write quorum");
        }
        let with_cors = objects.buckets.buckets_that_may_have(DocumentKind::Cors).await.expect("a read quorum");
        assert_eq!(with_cors.iter().map(|bucket| bucket.name.as_str()).collect::<Vec<_>>(), ["bucket-7"]);
        let with_tags = objects.buckets.buckets_that_may_have(DocumentKind::Tags).await.expect("a read quorum");
        assert_eq!(with_tags.len(), FEW_BUCKETS);
    }
}
