//! Lists the buckets that clients cannot see: shadow buckets, and the deleted buckets of a recovery window.
//!
//! All buckets that ever have one name share a shadow bucket, which holds their kept records. The system object
//! `recoverable/NAME` is written before the first of them, so that healing finds them all. `recoverable/NAME/ID` has the settings
//! of a deleted bucket. It is written before the deletion, and counts only once that bucket is gone.
use super::peer_clocks::CachedClocks;
use super::site_horizon::OverallHorizon;
use super::state::{RecoveryWindow, StoredBucket};
use super::{Buckets, document_key, from_document};
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::metadata::system::turns::Turns;
use crate::{Bucket, Error, Versioning};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::record::{BucketId, RECOVERABLE};
use storage_model::version::Version;
use tokio::sync::{Mutex, MutexGuard};

/// The field of a shadow bucket with the time up to which an administrator has freed it.
const FREED: &str = "freed_millis";
/// The field of a shadow bucket with a date up to which a view must read all versions. See [`Buckets::note_irregular`].
const IRREGULAR: &str = "irregular_millis";
/// That date is rounded up to a multiple of this, so that an outage does not save it with each write.
const IRREGULAR_STEP_MILLIS: u64 = 600_000;
/// The field of a deleted bucket with the time of its deletion.
const DELETED: &str = "deleted_millis";

/// The system objects by their keys without the prefix, or `None` if they must be read again.
type Cached = Option<BTreeMap<String, SystemDocument>>;

#[derive(Default)]
pub(crate) struct Shadows {
    cached: Mutex<Cached>,
    pub(super) clocks: CachedClocks,
    pub(super) horizon: OverallHorizon,
    /// Held for a key from the read of a version until its kept record is written, and while such a record is freed.
    pub(crate) keys: Turns<1_024>,
}

pub(crate) struct DeletedBucket {
    pub(crate) held: StoredBucket,
    pub(crate) deleted_millis: u64,
}

impl StoredBucket {
    pub(crate) fn recovery_window(&self) -> Option<RecoveryWindow> {
        self.sharing.as_ref()?.recovery
    }
}

fn millis_field(document: &SystemDocument, field: &str) -> u64 {
    document.content.fields.get(field).and_then(|millis| millis.parse().ok()).unwrap_or(0)
}

fn deleted_key(bucket: &Bucket) -> String {
    format!("{}/{}", bucket.name, bucket.id.0.as_simple())
}

fn cached_with_prefix<'a>(
    cached: &'a Cached,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a SystemDocument)> {
    let from_prefix = cached.iter().flat_map(move |all| all.range(prefix.to_owned()..));
    from_prefix.take_while(move |(key, _)| key.starts_with(prefix))
}

impl Buckets {
    /// Returns the bucket that has this name now.
    pub(crate) async fn current(&self, name: &str) -> Result<Option<StoredBucket>, Error> {
        match self.stored_bucket(name).await {
            Err(Error::NoSuchBucket(_)) => Ok(None),
            held => held.map(Some),
        }
    }

    pub(crate) async fn recovery_window(&self, name: &str) -> Result<Option<RecoveryWindow>, Error> {
        Ok(self.current(name).await?.and_then(|held| held.recovery_window()))
    }

    /// Lists every bucket whose records the drives must keep: those of clients, deleted ones, and shadow buckets.
    pub(crate) async fn list_stored(&self) -> Result<Vec<Bucket>, Error> {
        let mut all = self.list().await?;
        let listed: BTreeSet<_> = all.iter().map(|bucket| bucket.id).collect();
        let deleted = self.deleted(None).await?.into_iter().map(|it| Bucket { lock: None, ..it.held.bucket });
        all.extend(deleted.filter(|bucket| !listed.contains(&bucket.id)));
        all.extend(self.list_shadows().await?);
        Ok(all)
    }

    /// Returns the buckets with Object Lock by their own IDs and those of their shadow buckets. A lock can still cancel a
    /// delete after its kept record was freed, and the version then needs the same blobs.
    pub(crate) async fn locked(&self) -> Result<BTreeMap<BucketId, Bucket>, Error> {
        let locked = self.list().await?.into_iter().filter(|bucket| bucket.lock.is_some());
        Ok(locked.flat_map(|it| [(BucketId::shadow_of(&it.name), it.clone()), (it.id, it)]).collect())
    }

    /// Describes the shadow bucket of a name, under that name.
    pub(crate) fn shadow(&self, name: &str) -> Bucket {
        Bucket { id: BucketId::shadow_of(name), uses_tiers: true, ..self.new_bucket(name, Versioning::Enabled) }
    }

    pub(crate) async fn list_shadows(&self) -> Result<Vec<Bucket>, Error> {
        let cached = self.lock_shadows().await?;
        let names = cached.iter().flat_map(BTreeMap::keys).filter(|key| !key.contains('/'));
        Ok(names.map(|name| self.shadow(name)).collect())
    }

    /// Returns a receiver that is notified when a deleted bucket was created again, with configurations that no client has set.
    pub fn watch_revivals(&self) -> tokio::sync::watch::Receiver<()> {
        self.revivals.subscribe()
    }

    /// Lists the deleted buckets of a name that are still recoverable, oldest first.
    pub async fn deleted_buckets(&self, name: &str) -> Result<Vec<StoredBucket>, Error> {
        Ok(self.deleted(Some(name)).await?.into_iter().map(|deleted| deleted.held).collect())
    }

    /// Lists the deleted buckets of one name or of all, oldest first.
    pub(crate) async fn deleted(&self, name: Option<&str>) -> Result<Vec<DeletedBucket>, Error> {
        let prefix = name.map_or_else(String::new, |name| format!("{name}/"));
        let mut noted = Vec::new();
        for (key, document) in cached_with_prefix(&*self.lock_shadows().await?, &prefix) {
            let Some((name, _)) = key.split_once('/') else { continue };
            let held = from_document(&SystemDocument { key: document_key(name), ..document.clone() })?;
            noted.push(DeletedBucket { held, deleted_millis: millis_field(document, DELETED) });
        }
        let present: BTreeSet<_> = match name {
            _ if noted.is_empty() => return Ok(noted),
            Some(name) => self.current(name).await?.iter().map(|held| held.bucket.id).collect(),
            None => self.list().await?.iter().map(|bucket| bucket.id).collect(),
        };
        noted.retain(|it| !present.contains(&it.held.bucket.id));
        noted.sort_by_key(|it| (it.deleted_millis, it.held.order.hlc));
        Ok(noted)
    }

    /// Returns up to when the shadow bucket of a name was freed early, or `None` if there is no such bucket.
    pub(crate) async fn freed_millis(&self, name: &str) -> Result<Option<u64>, Error> {
        Ok(self.lock_shadows().await?.as_ref().and_then(|all| all.get(name)).map(|it| millis_field(it, FREED)))
    }

    /// Ensures that the shadow bucket of a name is listed, and counts as freed at least up to this time.
    pub(crate) async fn note_shadow(&self, name: &str, freed_millis: u64) -> Result<(), Error> {
        self.raise_shadow_field(name, FREED, freed_millis).await
    }

    /// Returns the date up to which versions may say something about much earlier times, or 0 if none does.
    pub(crate) async fn irregular_millis(&self, name: &str) -> Result<u64, Error> {
        Ok(self
            .lock_shadows()
            .await?
            .as_ref()
            .and_then(|all| all.get(name))
            .map_or(0, |it| millis_field(it, IRREGULAR)))
    }

    /// Saves that a version with this date may matter to much earlier times. Views otherwise skip what is dated later than a
    /// tolerated clock skew explains.
    pub(crate) async fn note_irregular(&self, name: &str, date_millis: u64) -> Result<(), Error> {
        self.raise_shadow_field(name, IRREGULAR, (date_millis + 1).next_multiple_of(IRREGULAR_STEP_MILLIS)).await
    }

    /// Calls [`Self::note_irregular`] for a version that may hide a late write, or that a wrong clock has dated.
    pub(crate) async fn note_if_irregular(&self, name: &str, version: &Version) -> Result<(), Error> {
        let Some(birth) = &version.birth else { return Ok(()) };
        let date = birth.order.hlc.millis();
        let visible_by = birth.visible_at().unwrap_or(date).min(self.system.sets.clock.history_millis());
        let is_irregular =
            date.saturating_sub(visible_by) > SKEW_MAX_MILLIS || birth.is_cover() || birth.succession().is_some();
        if is_irregular && Box::pin(self.recovery_window(name)).await?.is_some() {
            Box::pin(self.note_irregular(name, date)).await?;
        }
        Ok(())
    }

    /// Ensures that the shadow bucket of a name is listed, and that one of its times is at least `millis`.
    async fn raise_shadow_field(&self, name: &str, field: &str, millis: u64) -> Result<(), Error> {
        let mut cached = self.lock_shadows().await?;
        let held = cached.as_ref().and_then(|all| all.get(name));
        if held.is_some_and(|it| millis_field(it, field) >= millis) {
            return Ok(());
        }
        let mut fields = held.map(|it| it.content.fields.clone()).unwrap_or_default();
        fields.insert(field.to_owned(), millis.to_string());
        self.write_shadows(&mut cached, name, Some(DocumentContent { fields, ..Default::default() })).await
    }

    /// Saves the settings of a bucket that is about to be deleted, if it has a window or may have kept records.
    pub(crate) async fn keep_bucket(&self, held: &StoredBucket) -> Result<(), Error> {
        if held.recovery_window().is_none() && self.freed_millis(&held.bucket.name).await?.is_none() {
            return Ok(());
        }
        self.note_shadow(&held.bucket.name, 0).await?;
        let mut content = held.content(false);
        content.fields.insert(DELETED.to_owned(), self.system.sets.clock.now_millis().to_string());
        self.write_shadows(&mut *self.lock_shadows().await?, &deleted_key(&held.bucket), Some(content)).await
    }

    pub(crate) async fn forget_deleted(&self, bucket: &Bucket) -> Result<(), Error> {
        self.write_shadows(&mut *self.lock_shadows().await?, &deleted_key(bucket), None).await
    }

    /// Removes a shadow bucket that was found empty, unless it may have been used since.
    pub(crate) async fn forget_shadow(&self, name: &str) -> Result<(), Error> {
        let mut cached = self.lock_shadows().await?;
        let has_deleted = cached_with_prefix(&cached, &format!("{name}/")).next().is_some();
        if has_deleted || self.current(name).await?.is_some() {
            return Ok(());
        }
        self.write_shadows(&mut cached, name, None).await
    }

    async fn lock_shadows(&self) -> Result<MutexGuard<'_, Cached>, Error> {
        let mut cached = self.shadows.cached.lock().await;
        if cached.is_none() {
            let documents = Box::pin(self.system.documents(RECOVERABLE)).await?;
            *cached = Some(documents.into_iter().map(|it| (it.key[RECOVERABLE.len()..].to_owned(), it)).collect());
        }
        Ok(cached)
    }

    async fn write_shadows(
        &self,
        cached: &mut Cached,
        name: &str,
        content: Option<DocumentContent>,
    ) -> Result<(), Error> {
        // A write that fails or is dropped has an unknown outcome, and leaves the cache empty.
        let mut all = cached.take().unwrap_or_default();
        let key = format!("{RECOVERABLE}{name}");
        if let Some(content) = content {
            let order = Box::pin(self.system.put_document(&key, &content)).await?;
            all.insert(name.to_owned(), SystemDocument { key, order, content });
        } else {
            Box::pin(self.system.delete_key(&key)).await?;
            all.remove(name);
        }
        *cached = Some(all);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Set;

    #[tokio::test]
    async fn the_golden_irregular_date_is_read_and_written() {
        let set = Set::new();
        let fields = [("irregular_millis".to_owned(), "600000".to_owned())].into();
        let golden = DocumentContent { fields, ..Default::default() };
        Box::pin(set.start().buckets.system.put_document("recoverable/photos", &golden)).await.unwrap();

        let store = set.start();
        assert_eq!(store.buckets.irregular_millis("photos").await.unwrap(), 600_000);

        Box::pin(store.buckets.note_irregular("photos", 700_000)).await.unwrap();
        let saved = Box::pin(store.buckets.system.document("recoverable/photos")).await.unwrap().unwrap();
        assert_eq!(saved.content.fields["irregular_millis"], "1200000");
    }
}
