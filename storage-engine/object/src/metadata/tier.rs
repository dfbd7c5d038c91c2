//! Storage tiers: external stores that hold the data of old versions in place of the local drives.
//!
//! Tiering does not change a version's record, so it is invisible to the change feed and to other sites. A system
//! object (`copy`) records where the data is. `transition` moves data to a tier, `read` reads it from there, `restore`
//! makes a temporary local copy, and `background/tiers` deletes unreferenced data. `chunk` defines the layout in the tier.
mod chunk;
mod copy;
mod read;
pub(crate) mod restore;
mod transition;

pub(crate) use copy::ColdId;
pub use copy::{ColdCopy, Restore};

use super::bucket::Buckets;
use super::problems::LastErrors;
use super::system::SystemObjects;
use crate::Error;
use crate::pool::Sets;
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use storage_core::lifecycle::Lifecycle;

/// An external store for tiered data, such as a bucket at an S3 endpoint. The process that embeds the engine implements
/// it.
#[async_trait]
pub trait Tier: Send + Sync + 'static {
    /// Writes an object to the tier. The object is durable when the call returns.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), String>;
    /// Reads a byte range of an object in the tier.
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, String>;
    /// Deletes an object from the tier. It succeeds if the object does not exist.
    async fn delete(&self, name: &str) -> Result<(), String>;
}

/// The storage tiers that are configured for a store, and the data that has been moved to them.
pub struct Tiers {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    by_class: OnceLock<BTreeMap<String, Arc<dyn Tier>>>,
    pub(crate) restores: restore::RestoreQueue,
    pub(crate) troubles: LastErrors,
}

impl Tiers {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, buckets: Arc<Buckets>) -> Self {
        let (by_class, restores, troubles) = Default::default();
        Tiers { sets, system, buckets, by_class, restores, troubles }
    }

    pub(crate) fn all(&self) -> BTreeMap<String, Arc<dyn Tier>> {
        self.by_class.get().cloned().unwrap_or_default()
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = &str> {
        self.by_class.get().into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    pub(crate) fn has(&self, class: &str) -> bool {
        self.classes().any(|known| known == class)
    }

    pub(crate) fn get(&self, class: &str) -> Result<&Arc<dyn Tier>, Error> {
        let tier = self.by_class.get().and_then(|tiers| tiers.get(class));
        tier.ok_or_else(|| self.failed(class, "objects are stored in this tier, but it is missing from store.tiers; add it to the configuration again"))
    }

    /// Writes an object and reads its end again: a 200 alone does not show that the tier keeps bytes and gives them back.
    pub(crate) async fn put_checked(&self, class: &str, name: &str, bytes: Bytes) -> Result<(), Error> {
        let tier = self.get(class)?;
        tier.put(name, bytes.clone()).await.map_err(|why| self.failed(class, &why))?;
        let from = bytes.len().saturating_sub(64);
        let end = tier.get(name, from as u64..bytes.len() as u64).await.map_err(|why| self.failed(class, &why))?;
        if end == bytes[from..] {
            Ok(())
        } else {
            Err(self.failed(class, "the data read back differs from the data written"))
        }
    }

    pub(crate) async fn delete(&self, class: &str, name: &str) -> Result<(), Error> {
        self.get(class)?.delete(name).await.map_err(|why| self.failed(class, &why))
    }

    /// Records a tier's error, which is kept until the `TierKeeper` finds that the tier works again.
    fn failed(&self, class: &str, why: &str) -> Error {
        let error = Error::Tier { class: class.to_owned(), why: why.to_owned() };
        self.troubles.note(class, Some(error.to_string()));
        error
    }

    /// Sets the store's tiers, keyed by the storage class that lifecycle rules refer to. Only the first call has an
    /// effect.
    pub fn set_tiers(&self, tiers: BTreeMap<String, Arc<dyn Tier>>) {
        let _ = self.by_class.set(tiers);
    }

    /// Checks that every transition in these rules names a configured tier.
    ///
    /// # Errors
    /// [`Error::Invalid`], which lists the configured tiers.
    pub fn check_tiers(&self, rules: &Lifecycle) -> Result<(), Error> {
        let Some(class) = rules.classes().find(|class| !self.has(class)) else { return Ok(()) };
        let remedy = match self.classes().collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => "Declare it under store.tiers in the configuration".to_owned(),
            some => format!("Configured tiers: {some}"),
        };
        Err(Error::Invalid(format!("The storage class {class:?} is not a configured tier. {remedy}.")))
    }
}
