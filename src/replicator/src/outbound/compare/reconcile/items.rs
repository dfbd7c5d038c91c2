//! Iterates over the local store's versions in a key range, in key order and in batches, for both sides of a
//! comparison.
//!
//! A store error ends the iteration with that error, so unreadable versions are never reported as missing.
use isthmus_backend::{Error, Store};
use isthmus_link::reconcile::{Item, KeyRange};
use std::collections::VecDeque;
use std::sync::Arc;
use storage_model::version::{Version, VersionId};

/// Keys read from the store at once: enough to make a request worth its cost, and few enough to hold in memory.
const STRETCH_KEYS: usize = 1000;

/// A function that converts a version to the item that is compared for it (key, version ID and state hash). It returns `None`
/// if the version is excluded or the peer is not allowed to see it.
pub type Project = Arc<dyn Fn(&Version) -> Option<Item> + Send + Sync>;

/// An iterator over a local bucket's versions in key order, which yields one comparison item (key, version ID and state hash)
/// for each. Key ranges must be requested in ascending order; a range that has already been passed yields nothing.
pub struct ItemReader {
    store: Arc<dyn Store>,
    bucket: String,
    prefix: String,
    project: Project,
    /// Items read and not yet returned, ascending by key and version id.
    ready: VecDeque<Item>,
    /// Everything up to this key has been read.
    through: Option<String>,
    is_over: bool,
}

impl ItemReader {
    /// Creates an iterator that starts at the first key with `prefix`.
    pub(crate) fn new(store: Arc<dyn Store>, bucket: &str, prefix: &str, project: Project) -> Self {
        let (ready, through) = (VecDeque::new(), None);
        ItemReader { store, bucket: bucket.into(), prefix: prefix.into(), project, ready, through, is_over: false }
    }

    /// Skips all keys up to and including `after`, without reading from the store.
    pub fn seek(&mut self, after: Option<&str>) {
        let Some(after) = after else { return };
        while self.ready.pop_front_if(|item| item.key.as_str() <= after).is_some() {}
        let prefix = self.prefix.as_str();
        // Behind `after` there is no key with the prefix.
        self.is_over |= self.ready.is_empty() && after > prefix && !after.starts_with(prefix);
        if self.ready.is_empty() && self.through.as_deref().is_none_or(|through| through < after) {
            self.through = Some(after.into());
        }
    }

    /// Returns the next comparison item in the key range, or `None` at the end of the range.
    ///
    /// # Errors
    /// Returns the store's errors.
    pub async fn next(&mut self, range: &KeyRange) -> Result<Option<Item>, Error> {
        while self.ready.is_empty() && !self.is_over && !self.has_read(range) {
            self.read().await?;
        }
        Ok(self.ready.pop_front_if(|item| range.contains(&item.key)))
    }

    /// Reads the remaining versions of `key` after `id`, and moves on to the next key.
    ///
    /// # Errors
    /// Returns the store's errors.
    pub async fn rest_of(&mut self, key: &str, id: VersionId) -> Result<Vec<Item>, Error> {
        let stretch = self.store.stretch(&self.bucket, key, None, 1).await?;
        let mut items = self.project(stretch.versions.into_iter().filter(|v| v.key == key).collect()).await;
        items.retain(|item| item.version_id > id);
        self.seek(Some(key));
        Ok(items)
    }

    /// Whether everything in the range has been read.
    fn has_read(&self, range: &KeyRange) -> bool {
        matches!((&self.through, &range.upto), (Some(through), Some(upto)) if through >= upto)
    }

    async fn read(&mut self) -> Result<(), Error> {
        let stretch = self.store.stretch(&self.bucket, &self.prefix, self.through.as_deref(), STRETCH_KEYS).await?;
        self.is_over = stretch.through.is_none();
        self.through = stretch.through.or(self.through.take());
        self.ready = self.project(stretch.versions).await.into();
        Ok(())
    }

    /// Turns versions into items. Hashing runs outside the async threads, since a stretch of keys may hold any number
    /// of versions.
    async fn project(&self, versions: Vec<Version>) -> Vec<Item> {
        let project = self.project.clone();
        let hashed = tokio::task::spawn_blocking(move || {
            let mut items: Vec<_> = versions.iter().filter_map(|version| project(version)).collect();
            items.sort();
            items
        });
        hashed.await.expect("the hashing task neither panics nor is aborted")
    }
}
