//! Keeps a spare copy of the records of buckets and accounts in every pool.
//!
//! A system object lives in one pool. Without the copies, the loss of that pool would leave the objects in all other pools
//! without their buckets. They are written in the background, and read only when a pool is abandoned.
use super::SystemObjects;
use super::document::{DocumentContent, SystemDocument, birth};
use crate::Error;
use crate::set::ErasureSet;
use crate::set::ballot::{NewId, RecordDraft};
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_model::record::{BucketId, RECOVERABLE, SPARES};
use storage_model::version::{Order, Version};

/// The prefixes of the system objects that are copied. Each comes after those that it refers to.
const ESSENTIAL: [&str; 10] = [
    "master-key/",
    "account-pages/",
    "accounts",
    "deciding-site/",
    "replication-hold/",
    "minio-compatibility",
    "deleted-bucket/",
    "bucket-document/",
    RECOVERABLE,
    "bucket/",
];
const WRITES_AT_ONCE: usize = 32;

/// Tells whether the copies are current.
#[derive(Default)]
pub(super) struct Freshness {
    writes: AtomicU64,
    /// The number of writes and the pools at the last complete pass.
    copied: Mutex<(u64, Vec<u8>)>,
}

impl Freshness {
    pub(super) fn note_write(&self, key: &str) {
        if ESSENTIAL.iter().any(|prefix| key.starts_with(prefix)) {
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn prefix_in(set: &ErasureSet) -> String {
    format!("{SPARES}{}/", set.id.pool)
}

impl SystemObjects {
    /// Returns the set of each pool that holds system objects.
    async fn first_sets(&self) -> Result<Vec<Arc<ErasureSet>>, Error> {
        Ok(self.sets.ready().await?.with_data().filter(|set| set.id.index == 0).cloned().collect())
    }

    /// Brings the copies up to date, if the store has several pools.
    pub(crate) async fn update_spares(&self) -> Result<(), Error> {
        let sets = self.first_sets().await?;
        let state = (self.spares.writes.load(Ordering::Relaxed), sets.iter().map(|set| set.id.pool).collect());
        let copied = || self.spares.copied.lock();
        if *copied() == state {
            return Ok(());
        }
        // Copies that are no longer updated must go, or they could bring back what is deleted later.
        let mut originals = Vec::new();
        // What a record refers to is read after it, and written before it.
        for prefix in if sets.len() > 1 { &ESSENTIAL[..] } else { &[] }.iter().rev() {
            originals.insert(0, self.documents(prefix).await?);
        }
        let mut outcome = Ok(());
        for set in &sets {
            outcome = outcome.and(self.update_spares_in(set, &originals).await);
        }
        match outcome {
            // A full store must be able to add a pool. The next pass tries again.
            Err(Error::Full) => Ok(()),
            outcome => outcome.map(|()| *copied() = state),
        }
    }

    async fn update_spares_in(&self, set: &ErasureSet, originals: &[Vec<SystemDocument>]) -> Result<(), Error> {
        let prefix = prefix_in(set);
        let copies = self.documents(&prefix).await?;
        let mut copies: BTreeMap<_, _> = copies.into_iter().map(|copy| (copy.key, copy.content)).collect();
        for some in originals.iter().flat_map(|kind| kind.chunks(WRITES_AT_ONCE)) {
            let mut writes = Vec::new();
            for SystemDocument { key, content, .. } in some {
                let key = format!("{prefix}{key}");
                if copies.remove(&key).is_none_or(|copy| copy.fields != content.fields) {
                    writes.push(self.write_spare(set, key, Some(content)));
                }
            }
            try_join_all(writes).await?;
        }
        for key in copies.into_keys() {
            self.write_spare(set, key, None).await?;
        }
        Ok(())
    }

    async fn write_spare(&self, set: &ErasureSet, key: String, content: Option<&DocumentContent>) -> Result<(), Error> {
        let make = |hlc, version_id, base| {
            let order = Order { hlc, origin: self.origin.clone(), version_id };
            Version { birth: Some(birth(order, base, content)), ..Version::blank(&key, version_id) }
        };
        let (bucket, id, data) = (BucketId::SYSTEM, NewId::Null, Default::default());
        set.write(RecordDraft { bucket, key: &key, id, make: &make, data, test: None, traceparent: None }).await?;
        Ok(())
    }

    /// Writes each system object whose copy is the latest that the remaining pools have. Nothing else may use the store meanwhile.
    pub(crate) async fn copy_from_spares(&self) -> Result<(), Error> {
        let mut newest: BTreeMap<String, SystemDocument> = BTreeMap::new();
        for set in self.first_sets().await? {
            let prefix = prefix_in(&set);
            for copy in self.documents(&prefix).await? {
                let key = copy.key[prefix.len()..].to_owned();
                if newest.get(&key).is_none_or(|other| other.order < copy.order) {
                    newest.insert(key, copy);
                }
            }
        }
        for (key, copy) in newest {
            // A later record may be a delete marker. An earlier one may have been replaced in the lost pool.
            let records = self.sets.read_key(BucketId::SYSTEM, &key).await?;
            let mut births =
                records.iter().filter(|it| it.version.is_live()).filter_map(|it| it.version.birth.as_ref());
            if !births.any(|birth| birth.order > copy.order || birth.metadata == copy.content.fields) {
                self.put_document(&key, &copy.content).await?;
            }
        }
        Ok(())
    }
}
