//! Creates, updates and deletes the copies of one key's versions in the store, so that it matches the key's rows.
use super::buckets::with_document;
use super::verified::verified;
use super::{failed, hiding, plan};
use crate::external::key::KeyGuard;
use crate::external::lost_commits::name_destination;
use crate::external::merge::version_id_of;
use crate::external::row::{Intent, Row, StoredCopy, order_of};
use crate::external::{Depth, ExternalStore};
use crate::s3::encryption::{KEY, METHOD};
use crate::s3::headers::Attributes;
use crate::s3::listing::Entry;
use crate::s3::send::{BodyReader, NULL, PutOptions};
use crate::s3::upload::Parts;
use crate::s3::{self, Dialect, Target};
use crate::{Body, Error};
use futures::StreamExt;
use hyper::Method;
use isthmus_link::cover::{self, MARKER};
use isthmus_link::planted::{self, Planted};
use std::sync::Arc;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Guards, Hlc, Stamp, Version, VersionId, merge};

/// The maximum number of times that one call rewrites the newest version while clients keep writing to the key.
const REWRITES_MAX: usize = 4;

/// The exclusive right to write to one key.
pub(super) struct KeyWriter<'a> {
    pub store: &'a ExternalStore,
    pub bucket: &'a str,
    key: String,
    pub target: Arc<Target>,
    pub guard: KeyGuard<'a>,
    /// The key's entries in the store, newest first, if they are known.
    pub listed: Option<Vec<Entry>>,
    /// Whether tags and locks were read under this lock. Until then, changing a copy could undo a client's change.
    has_read_attributes: bool,
}

impl<'a> KeyWriter<'a> {
    pub async fn lock(store: &'a ExternalStore, bucket: &'a str, key: &str) -> Result<Self, Error> {
        let target = store.writer.targets.get(store, bucket).await?;
        let guard = store.lock(bucket, key).await?;
        Ok(KeyWriter { store, bucket, key: key.into(), target, guard, listed: None, has_read_attributes: false })
    }

    pub fn now_millis(&self) -> u64 {
        self.store.clock().now_millis()
    }

    /// Returns a version's row, which is blank if there was none.
    pub fn row(&mut self, id: VersionId) -> &mut Row {
        self.guard.rows.entry(id).or_insert_with(|| Row::new(Version::blank(&self.key, id)))
    }

    /// Whether the store serves the key's newest version by itself, in whatever order the versions arrive.
    pub fn keeps_order(&self) -> bool {
        self.target.dialect().orders_by_time() && !hiding::is_hiding(&self.guard.rows)
    }

    /// Whether an object without a row can be written without listing its key first.
    pub fn can_write_blindly(&self) -> bool {
        self.keeps_order() && self.store.state(self.bucket).is_some_and(|state| state.scanned_millis.is_some())
    }

    /// Records the changes that clients have made to the key.
    pub async fn refresh(&mut self, depth: Depth) -> Result<(), Error> {
        self.has_read_attributes |= matches!(depth, Depth::Attributes);
        self.listed = Some(Box::pin(self.guard.refresh(depth)).await?);
        Ok(())
    }

    /// Writes a new copy of a version, and records it. After an error, the intent lets a later listing recognize the copy.
    /// With `cover_millis`, the copy gets the ID of a cover, and that date if the store accepts one.
    pub async fn create(
        &mut self,
        version: &Version,
        body: Option<Body>,
        cover_millis: Option<u64>,
    ) -> Result<(), Error> {
        if self.guard.rows.values().any(|row| plan::has_copy(row, NULL)) {
            // If versioning has been suspended since the probe, this write would replace the null version.
            self.target.check().await.map_err(|error| self.failed(error))?;
        }
        self.drop_intent(version.id).await?;
        if version.is_delete_marker() {
            // Delete markers look alike, so only one can be expected at a time.
            for row in self.guard.rows.values_mut() {
                row.intent.take_if(|intent| intent.version.is_delete_marker());
            }
        }
        self.save_intent(version, None).await?;
        let sent = version_to_store(version, cover_millis);
        let created = if version.is_delete_marker() {
            Box::pin(self.put_marker(&sent)).await
        } else {
            Box::pin(self.put_object(version, sent, body)).await.map(Some)
        };
        let copy = match created {
            Ok(copy) => copy,
            Err(error) => return if self.resolve(version.id).await.unwrap_or(false) { Ok(()) } else { Err(error) },
        };
        let row = self.row(version.id);
        if version.id != MARKER {
            merge::join(&mut row.version, version);
        }
        row.intent = None;
        if let Some(copy) = copy {
            // Given an ID that it already has, Ceph moves that version to the top.
            row.copies.retain(|old| old.store_id != copy.store_id);
            row.copies.push(copy);
        }
        self.guard.save().await
    }

    /// Finds out whether a failed write took effect. The longer the outcome is unknown, the more likely a client's delete marker
    /// is mistaken for the replicator's.
    async fn resolve(&mut self, id: VersionId) -> Result<bool, Error> {
        let copies = self.row(id).copies.len();
        self.refresh(Depth::Listing).await?;
        self.drop_intent(id).await?;
        self.guard.save().await?;
        Ok(self.row(id).copies.len() > copies)
    }

    async fn save_intent(&mut self, version: &Version, upload_id: Option<String>) -> Result<(), Error> {
        let keeps_id = self.target.dialect().keeps_ids();
        let intent = Intent { version: version.clone(), upload_id, keeps_id, started_millis: self.now_millis() };
        self.row(version.id).intent = (!planted::has(Planted::IntentNotSaved)).then_some(intent);
        self.guard.save().await
    }

    /// Removes a version's intent from the rows in memory, and aborts its multipart upload.
    async fn drop_intent(&mut self, id: VersionId) -> Result<(), Error> {
        if let Some(upload_id) = self.row(id).intent.as_ref().and_then(|intent| intent.upload_id.clone()) {
            self.target.abort_upload(&self.key, &upload_id).await.map_err(|error| self.failed(error))?;
        }
        self.row(id).intent = None;
        Ok(())
    }

    /// Creates a delete marker in the store. Returns `None` if the store created none, because the key already reads as deleted.
    async fn put_marker(&mut self, version: &Version) -> Result<Option<StoredCopy>, Error> {
        let store_id = match self.target.dialect() {
            Dialect::Aws => {
                let response = self.store.rest().object(Method::DELETE, self.bucket, &self.key).send().await;
                let response = response.map_err(|error| self.failed(error))?;
                let is_new = |id: &&str| !id.is_empty() && !self.guard.rows.values().any(|row| plan::has_copy(row, id));
                response.header("x-amz-version-id").filter(is_new).map(str::to_owned)
            }
            dialect => {
                // MinIO removes a marker that it receives twice, and its listings can omit a key.
                let id = dialect.remote_id(version.id);
                if self.target.hides(&self.key, &id).await.map_err(|error| self.failed(error))? {
                    return Ok(Some(StoredCopy::new(id, Attributes::default())));
                }
                let id = self.target.put_marker(version).await.map_err(|error| self.failed(error))?;
                if dialect == Dialect::Ceph {
                    // Ceph returns the ID even if it created nothing. The listing matches a new marker with the intent.
                    return self.refresh(Depth::Listing).await.map(|()| None);
                }
                Some(id)
            }
        };
        Ok(store_id.map(|id| StoredCopy::new(id, Attributes::default())))
    }

    async fn put_object(
        &mut self,
        version: &Version,
        mut sent: Version,
        body: Option<Body>,
    ) -> Result<StoredCopy, Error> {
        // Where a replica keeps its ID, that tells it from a client's copy. Only a shared journal can lose commits.
        if !self.target.dialect().keeps_ids()
            && self.store.db.is_shared()
            && let Some(birth) = &mut sent.birth
        {
            name_destination(&mut birth.metadata, self.bucket, &self.key);
        }
        // An object that is written again stays under the KMS key that its client has chosen.
        if let Some(birth) = sent.birth.as_mut().filter(|birth| birth.encryption.is_some())
            && let Some(earlier) = self.row(version.id).copies.first().map(|copy| copy.store_id.clone())
            && let Some(headers) = Box::pin(self.store.remote_bucket(self.bucket).head(&self.key, &earlier)).await?
            && let Some((method, key)) = headers.get(METHOD).zip(headers.get(KEY))
        {
            birth.headers.extend([(METHOD.into(), method.into()), (KEY.into(), key.into())]);
        }
        let birth = sent.birth.as_ref().ok_or(Error::NoSuchVersion)?;
        let options = PutOptions { object_lock: true, now_millis: self.now_millis() };
        let (body, mismatch) = verified(body.unwrap_or_else(|| futures::stream::empty().boxed()), birth);
        let written = if birth.etag.contains('-') && !birth.parts.is_empty() {
            let upload_id =
                self.target.begin_upload(&sent, birth, &options).await.map_err(|error| self.failed(error))?;
            self.save_intent(version, Some(upload_id.clone())).await?;
            self.upload(&sent, birth, &upload_id, body).await
        } else {
            self.target.put(&sent, birth, &options, Some(body)).await
        };
        let store_id = written.map_err(|error| mismatch.error().unwrap_or_else(|| self.failed(error)))?;
        let mut attributes = Attributes::of(version);
        attributes.retention.take_if(|retention| retention.until_millis <= options.now_millis);
        Ok(StoredCopy::new(store_id, attributes))
    }

    async fn upload(&self, version: &Version, birth: &Birth, upload_id: &str, body: Body) -> Result<String, s3::Error> {
        let mut body = BodyReader::new(body);
        let mut parts = Parts::new();
        for part in &birth.parts {
            let etag = self.target.send_part(version, upload_id, part, &mut body).await?;
            parts.insert(part.number, (etag, part.size_bytes));
        }
        let store_id = self.target.end_upload(version, upload_id, &parts).await?;
        // Ceph drops the tags and locks that an upload began with.
        let tags = self.target.tags_to_send(version)?;
        if !tags.is_empty() {
            self.target.set_tags(&self.key, &store_id, &tags).await?;
        }
        self.target.guard(&self.key, &store_id, &version.guards(), self.now_millis()).await?;
        Ok(store_id)
    }

    /// Makes the store match the rows. With `only`, the tags, locks and deletes of other versions are left for later.
    pub async fn settle(&mut self, only: Option<VersionId>) -> Result<(), Error> {
        // A copy that cannot be changed must not keep the newest version hidden.
        let mut updated = Box::pin(self.update_copies(only)).await;
        let kept_marker = self.needed_marker();
        if !self.keeps_order() && !planted::has(Planted::LateVersionStaysCurrent) {
            Box::pin(self.uncover_newest()).await?;
        }
        // A marker that was left on top of a deleted object goes once the newest version lies above it.
        if updated.is_ok() && kept_marker.is_some() && self.needed_marker() != kept_marker {
            updated = Box::pin(self.update_copies(only)).await;
        }
        Box::pin(self.remove_duplicates()).await?;
        // Whoever saved an intent has lost the lock, and the listing has shown that the write did not happen.
        while self.listed.is_some()
            && let Some(id) = self.find(|row| row.intent.is_some())
        {
            self.drop_intent(id).await?;
            self.guard.save().await?;
        }
        updated
    }

    fn needed_marker(&self) -> Option<String> {
        hiding::needed_marker(&self.guard.rows, self.listed.as_ref()?).map(str::to_owned)
    }

    fn find(&self, matches: impl Fn(&Row) -> bool) -> Option<VersionId> {
        self.guard.rows.values().find(|row| matches(row)).map(|row| row.version.id)
    }

    /// Returns the matching copies with their versions, after reading their current tags and locks.
    async fn select(
        &mut self,
        matches: &(dyn Fn(&Version, &StoredCopy) -> bool + Sync),
    ) -> Result<Vec<(Version, StoredCopy)>, Error> {
        let has_match = |row: &Row| row.copies.iter().any(|copy| matches(&row.version, copy));
        if !self.has_read_attributes && self.find(has_match).is_some() {
            self.refresh(Depth::Attributes).await?;
        }
        let all = self.guard.rows.values().flat_map(|row| row.copies.iter().map(move |copy| (&row.version, copy)));
        let matching = all.filter(|(version, copy)| matches(version, copy));
        Ok(matching.map(|(version, copy)| (version.clone(), copy.clone())).collect())
    }

    async fn update_copies(&mut self, only: Option<VersionId>) -> Result<(), Error> {
        let now_millis = self.now_millis();
        let needed_marker = self.needed_marker();
        let must_delete =
            |version: &Version, copy: &StoredCopy| hiding::must_delete(version, copy, needed_marker.as_deref());
        // The release of a hold can arrive together with the delete, whose author has then seen every hold.
        let is_released = |version: &Version, copy: &StoredCopy| {
            version.purged().is_some() && copy.attributes.is_held && version.guards().was_held()
        };
        let is_due = |version: &Version, copy: &StoredCopy| {
            let is_selected = only.is_none_or(|id| id == version.id) || version.id == MARKER;
            // Only the arrival of the delete releases a hidden copy, because a client of the store may hold it afterwards.
            let must_release = only == Some(version.id) && is_released(version, copy);
            must_release || is_selected && (must_delete(version, copy) || plan::is_outdated(version, copy, now_millis))
        };

        for (version, copy) in self.select(&is_due).await? {
            let mut attributes = copy.attributes.clone();
            if let Some(purge) = version.purged().filter(|_| is_released(&version, &copy)) {
                let release = version.guards().hold(false, purge);
                let guarded = self.target.guard(&self.key, &copy.store_id, &release, now_millis).await;
                guarded.map_err(|error| self.failed(error))?;
                attributes.is_held = false;
            }
            if must_delete(&version, &copy) {
                self.delete(&version, &copy).await?;
                continue;
            }
            if version.is_live() {
                attributes = self.set_attributes(&version, &copy).await.map_err(|error| self.failed(error))?;
            }
            if let Some(stored) = self.row(version.id).copies.iter_mut().find(|it| it.store_id == copy.store_id) {
                stored.attributes = attributes;
            }
            self.guard.save().await?;
        }
        Ok(())
    }

    /// Gives a copy the tags and locks of its version, and returns those that it now has.
    async fn set_attributes(&self, version: &Version, copy: &StoredCopy) -> Result<Attributes, s3::Error> {
        let now_millis = self.now_millis();
        let mut wanted = Attributes::of(version);
        if wanted.tags != copy.attributes.tags {
            // Only a replica may need a tag that identifies it.
            let tags = if self.is_local(version) { wanted.tags.clone() } else { self.target.tags_to_send(version)? };
            self.target.set_tags(&self.key, &copy.store_id, &tags).await?;
        }
        if plan::locks_differ(&wanted, &copy.attributes, now_millis) {
            self.target.guard(&self.key, &copy.store_id, &version.guards(), now_millis).await?;
        }
        if plan::retention(&wanted, now_millis).is_none() {
            wanted.retention = self.end_retention(copy, now_millis).await?;
        }
        Ok(wanted)
    }

    /// Ends a copy's governance retention, and returns what is left of it. Ceph can only shorten one.
    async fn end_retention(&self, copy: &StoredCopy, now_millis: u64) -> Result<Option<Retention>, s3::Error> {
        let until_millis = now_millis + SKEW_MAX_MILLIS;
        if copy.attributes.retention.is_none_or(|retention| retention.until_millis <= until_millis) {
            return Ok(copy.attributes.retention);
        }
        let request = self.store.rest().object(Method::PUT, self.bucket, &self.key).query("retention", "");
        let request = request.query("versionId", &copy.store_id).header("x-amz-bypass-governance-retention", "true");
        match with_document(request, "Retention", "").send().await {
            Err(s3::Error::Refused(_)) => {}
            removed => return removed.map(|_| None),
        }
        let short = Some(Retention { mode: RetentionMode::Governance, until_millis });
        let guards =
            Guards::at_birth(short, false, &Stamp::new(Hlc::from_millis(now_millis), self.store.origin().clone()));
        self.target.guard(&self.key, &copy.store_id, &guards, now_millis).await.map(|()| short)
    }

    /// Rewrites the newest version until the store serves it as the key's current version. If there is none, a delete marker
    /// covers the objects that peers have deleted.
    async fn uncover_newest(&mut self) -> Result<(), Error> {
        for _ in 0..REWRITES_MAX {
            let Some(listed) = &self.listed else { return Ok(()) };
            let orders_by_time = self.target.dialect().orders_by_time();
            let (id, is_marker) = match plan::hidden(&self.guard.rows, listed) {
                Some(newest) if newest.is_delete_marker() && orders_by_time => (MARKER, true),
                Some(newest) => (newest.id, newest.is_delete_marker()),
                None if hiding::serves_deleted(&self.guard.rows, listed) => (MARKER, true),
                None => return Ok(()),
            };
            // Under its own ID and date, a version would return to its old place in a store that orders by time.
            let cover_millis = (orders_by_time || id == MARKER).then(|| hiding::cover_millis(listed));
            // Some stores create no delete marker for a key without versions.
            let is_last_attempt = listed.is_empty();

            let mut body = None;
            if !is_marker {
                if !self.has_read_attributes {
                    self.refresh(Depth::Attributes).await?;
                    continue;
                }
                self.guard.prepare(id).await?;
                body = Some(self.guard.read(id).await?);
            }
            let version = if id == MARKER { cover::marker(&self.key) } else { self.row(id).version.clone() };
            self.create(&version, body, cover_millis).await?;
            self.refresh(Depth::Listing).await?;
            if is_last_attempt && self.listed.as_ref().is_some_and(Vec::is_empty) {
                return Ok(());
            }
        }
        Err(Error::unavailable(format!("key {} is being modified concurrently", self.key)))
    }

    /// Deletes the older copies of versions that were written again. An object that a local client wrote stays, and so
    /// does one under its own ID, because a client may have saved that ID.
    async fn remove_duplicates(&mut self) -> Result<(), Error> {
        let Some(listed) = &self.listed else { return Ok(()) };
        if !plan::retire_duplicates(&mut self.guard.rows, listed) && !self.has_read_attributes {
            return Ok(());
        }
        self.guard.save().await?;
        let original = |row: &Row| listed.iter().rfind(|entry| plan::has_copy(row, &entry.store_id));
        let rows = self.guard.rows.values();
        let local =
            rows.filter(|row| row.copies.len() > 1 && !row.version.is_delete_marker() && self.is_local(&row.version));
        let originals: Vec<String> = local.filter_map(original).map(|entry| entry.store_id.clone()).collect();
        let now_millis = self.now_millis();
        let is_spare = |version: &Version, copy: &StoredCopy| {
            let has_own_id = !version.is_delete_marker() && version_id_of(&version.key, &copy.store_id) == version.id;
            let is_original = has_own_id || originals.contains(&copy.store_id);
            let must_stay = is_original || plan::is_locked(&copy.attributes, now_millis);
            copy.is_retiring && version.is_live() && !must_stay
        };
        for (version, copy) in self.select(&is_spare).await? {
            // Credentials that may not delete versions leave a harmless duplicate.
            if let Err(error) = self.delete(&version, &copy).await {
                tracing::warn!(bucket = self.bucket, key = self.key, %error, "Cannot delete a duplicate of a version.");
            }
        }
        Ok(())
    }

    async fn delete(&mut self, version: &Version, copy: &StoredCopy) -> Result<(), Error> {
        self.target.purge(version, &copy.store_id).await.map_err(|error| self.failed(error))?;
        self.row(version.id).copies.retain(|other| other.store_id != copy.store_id);
        if let Some(listed) = &mut self.listed {
            listed.retain(|entry| entry.store_id != copy.store_id);
        }
        self.guard.save().await
    }

    fn is_local(&self, version: &Version) -> bool {
        order_of(version).is_some_and(|order| order.origin == *self.store.origin())
    }

    fn failed(&self, error: s3::Error) -> Error {
        if matches!(error, s3::Error::Unfit { .. }) {
            self.store.writer.targets.forget(self.bucket);
        }
        failed(self.bucket, error)
    }
}

/// Returns a version as the store receives it: never as the null version, and without the identity of an earlier replication.
fn version_to_store(version: &Version, cover_millis: Option<u64>) -> Version {
    let mut version = version.displaced().unwrap_or_else(|| version.clone());
    if let Some(birth) = &mut version.birth {
        birth.metadata.retain(|name, _| !name.starts_with("isthmus-source-"));
    }
    // The birth stays, so that the metadata of a cover names its original.
    if let Some(millis) = cover_millis {
        version.id = cover::id(&version.key, version.id, millis);
    }
    version
}
