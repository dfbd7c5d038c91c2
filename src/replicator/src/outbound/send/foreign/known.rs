//! The known state of one key at an external S3 target. It consists of the key's entries in the journal's map of local to
//! target version IDs and, once fetched, the target's version listing. All updates to the map go through this module, and
//! require the link's lease.
use super::align::{self, Ours, Theirs};
use super::hide::plan::HIDDEN;
use super::{End, Failed};
use crate::outbound::send::claim::LinkClaim;
use crate::outbound::send::push::Route;
use isthmus_backend::Store;
use isthmus_backend::external::version_id_of;
use isthmus_backend::s3::Identity;
use isthmus_backend::s3::list::RemoteVersion;
use isthmus_backend::s3::send::NULL;
use isthmus_journal::Mapped;
use isthmus_link::cover::{self, MARKER};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::{Version, VersionId, VersionKind};

/// Most versions of one key read from the map at once. If a key has more, the rest are looked up at the target.
const ROWS_MAX: usize = 100_000;

/// The known versions of one key at an external S3 target.
pub struct Known<'a> {
    end: &'a End,
    claim: Arc<LinkClaim>,
    store: Arc<dyn Store>,
    bucket: String,
    key: String,
    rows: BTreeMap<VersionId, Mapped>,
    /// The copies at the target that do not count as replicas, because the next write replaces them or their data
    /// differs. Each entry has the local version ID and the ID at the target.
    strays: Vec<(VersionId, String)>,
    has_looked: bool,
    /// The key's listing, until the link writes to the key.
    listed: Option<Vec<RemoteVersion>>,
}

impl<'a> Known<'a> {
    /// Loads a key's entries from the journal's map of local to target version IDs.
    pub(crate) async fn load(end: &'a End, route: &Route, key: &str) -> Result<Known<'a>, Failed> {
        Known::load_with_claim(end, route.claim.clone(), route.store.clone(), &route.bucket, key).await
    }

    /// Creates the key's state from only its newest version at the target, which is enough to send the next version.
    pub(crate) fn after(end: &'a End, route: &Route, newest: Mapped) -> Known<'a> {
        Known {
            end,
            claim: route.claim.clone(),
            store: route.store.clone(),
            bucket: route.bucket.clone(),
            key: newest.key.clone(),
            rows: BTreeMap::from([(newest.version_id, newest)]),
            strays: Vec::new(),
            has_looked: true,
            listed: None,
        }
    }

    /// Returns the key's newest version at the target. Returns `None` if the target has not been listed yet, or if it holds
    /// copies of local versions that the journal does not record.
    pub(crate) fn settled_newest(&self) -> Option<&Mapped> {
        self.rows.values().max_by_key(|row| row.born).filter(|_| self.has_looked && self.strays.is_empty())
    }

    pub(crate) async fn load_with_claim(
        end: &'a End,
        claim: Arc<LinkClaim>,
        store: Arc<dyn Store>,
        bucket: &str,
        key: &str,
    ) -> Result<Known<'a>, Failed> {
        let rows = end.journal.mapped(&end.link, Some(key), Some(key), ROWS_MAX).await?;
        let rows = rows.into_iter().map(|row| (row.version_id, row)).collect();
        let (bucket, key) = (bucket.into(), key.into());
        Ok(Known { end, claim, store, bucket, key, rows, strays: Vec::new(), has_looked: false, listed: None })
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }
    pub(crate) fn of(&self, id: VersionId) -> Option<&Mapped> {
        self.rows.get(&id)
    }
    pub(crate) fn rows(&self) -> impl Iterator<Item = &Mapped> {
        self.rows.values()
    }
    /// Whether a version with the creation timestamp `born` is newer than every version of the key that the journal records
    /// at the target.
    pub(crate) fn is_newest(&self, born: u64) -> bool {
        self.rows.values().all(|row| row.born < born)
    }
    /// Returns the epoch (ownership counter) of this process's lease on the link. Journal writes carry it, so that the
    /// journal can reject those of a former owner.
    pub(crate) fn epoch(&self) -> u64 {
        self.claim.epoch
    }
    /// Checks that this process still holds the link's lease. Nothing may be sent without it.
    pub(crate) fn check_lease(&self) -> Result<(), Failed> {
        if self.claim.is_held() { Ok(()) } else { Err(Failed::NotOwned) }
    }

    pub(crate) async fn set(&mut self, row: Mapped) -> Result<(), Failed> {
        self.end.map.write(&*self.end.journal, &self.end.link, self.claim.epoch, &row).await?;
        self.rows.insert(row.version_id, row);
        Ok(())
    }
    pub(crate) async fn remove(&mut self, id: VersionId) -> Result<(), Failed> {
        self.end.journal.remap(&self.end.link, self.claim.epoch, &[], &[(self.key.clone(), id)]).await?;
        self.rows.remove(&id);
        Ok(())
    }

    /// Lists the key's versions at the target, unless that was already done, and updates the journal's map of local to target
    /// version IDs. Versions that no longer exist at the target are removed from the map, and replicas found there are added.
    pub(crate) async fn refresh_from_target(&mut self) -> Result<(), Failed> {
        if self.has_looked {
            return Ok(());
        }
        let before: BTreeSet<VersionId> = self.rows.keys().copied().collect();
        let listed = self.end.target.versions_of(&self.key).await?;
        self.learn(&listed, &before).await?;
        self.has_looked = true;
        self.listed = Some(listed);
        Ok(())
    }

    /// Returns the key's current listing, with which the map then agrees.
    pub(crate) async fn take_listing(&mut self) -> Result<Vec<RemoteVersion>, Failed> {
        if self.listed.is_none() {
            self.has_looked = false;
            self.strays.clear();
            self.refresh_from_target().await?;
        }
        Ok(self.listed.take().unwrap_or_default())
    }

    pub(crate) fn forget_listing(&mut self) {
        self.listed = None;
    }

    /// Returns the target's ID of the key's covering marker, if the listing has shown that on top.
    pub(crate) fn covering_marker(&self) -> Option<String> {
        let top = self.listed.as_ref()?.first()?;
        (self.of(MARKER)?.remote_id == top.remote_id).then(|| top.remote_id.clone())
    }

    /// Returns the map's entry for a deleted version, or else a new one if the target has a stray or unlisted copy of it.
    pub(crate) async fn locate(&self, version: &Version) -> Result<Option<Mapped>, Failed> {
        if let Some(row) = self.of(version.id) {
            return Ok(Some(row.clone()));
        }
        let remote_id = match self.strays.iter().find(|(id, _)| *id == version.id) {
            Some((_, remote_id)) => Some(remote_id.clone()),
            None => self.hidden_id(version.id).await?,
        };
        let born = version.birth.as_ref().map_or(version.max_hlc(), |birth| birth.order.hlc).bits();
        Ok(remote_id.map(|remote_id| Mapped {
            key: self.key.clone(),
            version_id: version.id,
            remote_id,
            born,
            state: 0,
        }))
    }

    /// Works like [`Known::refresh_from_target`], but needs no request of its own for a key that is new to the target.
    pub(crate) async fn refresh_unless_unused(&mut self, prefix: &str) -> Result<(), Failed> {
        if self.rows.is_empty() && !self.has_looked {
            let end = self.end;
            let lowest = end.keys.lowest_of_at_least(super::unused_keys::BUSY_KEYS);
            let list = |after: String| async move { end.target.keys_after(prefix, &after).await };
            self.has_looked = end.unused.contains(self.epoch(), prefix, &self.key, lowest, list).await;
        }
        self.refresh_from_target().await
    }

    /// Returns a version's ID at the target if the version exists there but is missing from the target's listings. Deletes
    /// need this check: without it a permanent delete would miss the version, and a delete marker that is sent twice would be
    /// removed.
    pub(crate) async fn hidden_id(&self, id: VersionId) -> Result<Option<String>, Failed> {
        let remote_id = self.end.target.dialect().remote_id(id);
        Ok((!id.is_null() && self.end.target.hides(&self.key, &remote_id).await?).then_some(remote_id))
    }

    /// Updates the journal's map of local to target version IDs from `listed`, the key's complete version listing, newest
    /// first. `before` describes the map when the listing was requested. Only a version in `before` can count as deleted,
    /// because one sent later cannot be in the listing yet.
    pub(crate) async fn learn(&mut self, listed: &[RemoteVersion], before: &BTreeSet<VersionId>) -> Result<(), Failed> {
        let there: BTreeSet<&String> = listed.iter().map(|s| &s.remote_id).collect();
        let is_there = |row: &Mapped| !before.contains(&row.version_id) || there.contains(&row.remote_id);
        let gone: Vec<VersionId> = self.rows.values().filter(|row| !is_there(row)).map(|row| row.version_id).collect();
        for id in gone {
            if self.end.target.hides(&self.key, &self.rows[&id].remote_id).await? {
                continue;
            }
            self.remove(id).await?;
        }
        let mut added = Vec::new();
        let (markers, objects): (Vec<_>, Vec<_>) = self.unknown(listed).into_iter().partition(|s| s.is_marker);
        for object in objects {
            let Some(head) = self.end.target.head(&self.key, &object.remote_id).await? else { continue };
            let identity =
                if head.identity.is_some() { head.identity } else { self.identify_by_version_id(object).await? };
            let named = identity.map(|identity| (identity.version_id, identity.born));
            let claimed = named.map_or_else(|| version_id_of(&self.key, &object.remote_id), |(id, _)| id);
            let Some((id, born)) = self.original_of(claimed).await?.or(named) else { continue };
            if self.is_stray(object, id).await? {
                self.strays.push((id, object.remote_id.clone()));
            } else if self.rows.get(&id).is_none_or(|row| is_above(listed, &object.remote_id, &row.remote_id)) {
                // If there are two copies of a version, the newer one counts.
                added.push(self.add_found(id, &object.remote_id, born));
            }
        }
        if !markers.is_empty() {
            added.extend(self.markers(listed).await?);
        }
        if !added.is_empty() {
            self.end.journal.remap(&self.end.link, self.claim.epoch, &added, &[]).await?;
        }
        Ok(())
    }

    /// If `id` is that of a cover, returns the version that it repeats and its own date. A cover that a restore has brought here is
    /// a version like any other.
    async fn original_of(&self, id: VersionId) -> Result<Option<(VersionId, u64)>, Failed> {
        if self.end.target.is_mirror() || self.store.stat(&self.bucket, &self.key, id).await?.is_some() {
            return Ok(None);
        }
        let records = self.store.stretch(&self.bucket, &self.key, None, 1).await?.versions;
        Ok(records.iter().find_map(|record| Some((record.id, cover::date(id, &self.key, record.id)?.bits()))))
    }

    /// Identifies the local version of a target object that lacks isthmus's metadata, by its version ID. That works if
    /// the target has kept the local ID, or the version was restored from the target.
    async fn identify_by_version_id(&self, object: &RemoteVersion) -> Result<Option<Identity>, Failed> {
        let id = version_id_of(&self.key, &object.remote_id);
        if id.is_null() || self.end.target.is_mirror() {
            return Ok(None);
        }
        let version = self.store.stat(&self.bucket, &self.key, id).await?;
        Ok(version.and_then(|version| version.birth.as_ref().map(Identity::of)))
    }

    /// Whether a target object that claims to be the local version `id` does not count as its replica: it was written
    /// without versioning, or its data differs.
    async fn is_stray(&self, object: &RemoteVersion, id: VersionId) -> Result<bool, Failed> {
        if object.remote_id == NULL && !id.is_null() {
            // It was written while the bucket kept no versions.
            return Ok(true);
        }
        let version = self.store.stat(&self.bucket, &self.key, id).await?;
        Ok(version.is_some_and(|version| version.is_live() && self.end.target.differs(object, &version)))
    }

    /// Deletes the duplicate copies of a live version at the target, except the one with the version ID `but`.
    pub(crate) async fn delete_duplicates(&mut self, version: &Version, but: &str) -> Result<(), Failed> {
        let (of_it, others) = std::mem::take(&mut self.strays).into_iter().partition(|(id, _)| *id == version.id);
        self.strays = others;
        for (_, remote_id) in of_it.into_iter().filter(|(_, remote_id)| remote_id != but) {
            self.check_lease()?;
            self.end.remove_duplicate(version, &remote_id).await?;
        }
        Ok(())
    }

    /// Matches the local delete markers to those at the target: by ID if the target keeps IDs, and otherwise by their
    /// position among the versions that both sides have.
    async fn markers(&mut self, listed: &[RemoteVersion]) -> Result<Vec<Mapped>, Failed> {
        let mut versions: Vec<Version> = self.store.versions_of(&self.bucket, &self.key).await?;
        versions.sort_by_key(|v| v.birth.as_ref().map(|b| b.order.clone()));
        let born = |id: VersionId| versions.iter().find(|v| v.id == id).map_or(0, |v| v.max_hlc().bits());
        if self.end.target.dialect().keeps_ids() {
            let unknown = self.unknown(listed).into_iter().filter(|s| s.is_marker);
            let ids = unknown.filter_map(|s| Some((self.end.target.dialect().own_id(&s.remote_id)?, s)));
            let pairs: Vec<_> = ids.filter(|(id, _)| versions.iter().any(|v| v.id == *id)).collect();
            return Ok(pairs.into_iter().map(|(id, s)| self.add_found(id, &s.remote_id, born(id))).collect());
        }
        // A marker that was restored from the target has an ID that follows from the one there.
        let unknown = self.unknown(listed).into_iter().filter(|s| s.is_marker);
        let restored = unknown.map(|s| (version_id_of(&self.key, &s.remote_id), s));
        let restored = Vec::from_iter(restored.filter(|(id, _)| !id.is_null() && versions.iter().any(|v| v.id == *id)));
        let mut found = Vec::from_iter(restored.into_iter().map(|(id, s)| self.add_found(id, &s.remote_id, born(id))));

        let ours: Vec<Ours> = versions.iter().map(|v| self.ours(v)).collect();
        let hidden: BTreeSet<&String> =
            self.rows().filter(|row| row.state == HIDDEN).map(|row| &row.remote_id).collect();
        let theirs: Vec<Theirs> = listed
            .iter()
            .rev()
            .filter(|s| !hidden.contains(&s.remote_id))
            .map(|s| Theirs { remote_id: s.remote_id.clone(), is_marker: s.is_marker })
            .collect();
        let pairs = align::markers(&ours, &theirs);
        found.extend(pairs.into_iter().map(|(id, remote_id)| self.add_found(id, &remote_id, born(id))));
        Ok(found)
    }

    fn ours(&self, version: &Version) -> Ours {
        let birth = version.birth.as_ref();
        let mapped = self.rows.get(&version.id).map(|row| row.remote_id.clone());
        // A version that came from that target through S3 names its id there.
        let copied = Identity::of_version(version).map(|source| source.version_id.to_string());
        let is_marker = birth.is_some_and(|b| b.kind == VersionKind::DeleteMarker);
        Ours { id: version.id, is_marker, remote_id: mapped.or(copied) }
    }

    /// Adds a version to the map. Its state at the target is not known, so it is compared before it counts as sent.
    fn add_found(&mut self, version_id: VersionId, remote_id: &str, born: u64) -> Mapped {
        let row = Mapped { key: self.key.clone(), version_id, remote_id: remote_id.into(), born, state: 0 };
        self.rows.insert(version_id, row.clone());
        row
    }

    /// Returns the versions in the target's listing that the version ID map lacks.
    fn unknown<'l>(&self, listed: &'l [RemoteVersion]) -> Vec<&'l RemoteVersion> {
        let known: BTreeSet<&String> = self.rows.values().map(|row| &row.remote_id).collect();
        listed.iter().filter(|s| !known.contains(&s.remote_id)).collect()
    }
}

/// Whether a listing, which is ordered newest first, has both versions and `upper` before `lower`.
fn is_above(listed: &[RemoteVersion], upper: &str, lower: &str) -> bool {
    listed.iter().skip_while(|it| it.remote_id != upper).skip(1).any(|it| it.remote_id == lower)
}
