//! [`DamageList`]: the versions that are lost, or have a damaged shard that could not be repaired.
//!
//! Each entry is a system object, so the list survives restarts. Memory holds only a summary, and the entries that
//! could not be written yet because the store has no write quorum. The healer adds and removes entries.
use super::bucket::Buckets;
use super::system::SystemObjects;
use super::system::document::{DocumentContent, SystemDocument};
use crate::Error;
use crate::pool::SetId;
use crate::set::faults::FaultyBlob;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use storage_drive::planted::{self, Planted};
use storage_model::record::{Blob, BucketId};
use storage_model::version::VersionId;
use uuid::Uuid;

/// The prefix of the entries' system objects.
pub(crate) const PREFIX: &str = "damaged/";
/// The number of entries that memory keeps while they cannot be written.
const UNSAVED_MAX: usize = 10_000;
/// The largest number of entries that are read at a time.
pub(crate) const PAGE: usize = 1_000;

/// A version whose data the drives cannot reconstruct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostVersion {
    /// The name of the bucket. It is empty for the store's own data, such as a part of an open upload.
    pub bucket: String,
    pub key: String,
    pub version: VersionId,
    pub size_bytes: u64,
    /// When the damage was found, in Unix milliseconds.
    pub found_millis: u64,
}

/// A page of the lost versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostPage {
    /// The page may be empty although another one follows.
    pub versions: Vec<LostVersion>,
    /// Where the next page starts, or `None` if this is the last one.
    pub next: Option<String>,
}

/// How badly a version is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    /// The version is readable, but the drives in this bitmask of slots have no intact shard.
    Shards(u64),
    /// Too few intact shards are left to decode the version.
    Lost,
}

impl Damage {
    /// Combines two findings about one version.
    pub(crate) fn and(self, other: Damage) -> Damage {
        match (self, other) {
            (Damage::Shards(some), Damage::Shards(more)) => Damage::Shards(some | more),
            _ => Damage::Lost,
        }
    }
}

/// An entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedVersion {
    /// The version, and the blob in which the damage was found.
    pub(crate) at: FaultyBlob,
    /// For a lost version, the offset in the blob of a stripe that cannot be decoded.
    pub(crate) offset: u64,
    pub(crate) damage: Damage,
    pub(crate) size_bytes: u64,
    pub(crate) found_millis: u64,
}

/// The number of listed versions with each kind of damage.
pub type DamageCounts = BTreeMap<Damage, u64>;

pub struct DamageList {
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    state: Mutex<State>,
    /// Held while an entry is changed, so that the drives and the summary see the changes in the same order.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Whether the entries on the drives have been counted.
    is_loaded: bool,
    /// The damage of each entry, by a hash of its key.
    known: BTreeMap<u64, (SetId, Damage)>,
    counts: BTreeMap<(SetId, Damage), u64>,
    unsaved: BTreeMap<String, DamagedVersion>,
}

impl State {
    fn set(&mut self, key: &str, entry: Option<&DamagedVersion>) {
        let damage = entry.map(|entry| (SetId::of_blob(entry.at.blob), entry.damage));
        let before = match damage {
            Some(damage) => self.known.insert(hash(key), damage),
            None => self.known.remove(&hash(key)),
        };
        damage.into_iter().for_each(|damage| *self.counts.entry(damage).or_default() += 1);
        before.into_iter().for_each(|before| *self.counts.entry(before).or_default() -= 1);
        self.counts.retain(|_, count| *count > 0);
    }
}

fn hash(key: &str) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, key.as_bytes())
}

fn key_of(at: &FaultyBlob) -> String {
    format!("{PREFIX}{}/{}/{}", at.bucket.0.as_simple(), at.key, at.version)
}

impl DamageList {
    /// Creates the list of a store. `is_new` tells that the store has not stored anything yet.
    pub(crate) fn new(system: Arc<SystemObjects>, buckets: Arc<Buckets>, is_new: bool) -> Self {
        let is_loaded = is_new || planted::has(Planted::DamageForgotten);
        let state = Mutex::new(State { is_loaded, ..State::default() });
        DamageList { system, buckets, state, changing: Default::default() }
    }

    /// Returns how many versions of a set are listed, or `None` before [`load`](Self::load) has succeeded.
    pub(crate) fn counts(&self, set: SetId) -> Option<DamageCounts> {
        let state = self.state.lock();
        let own = state.counts.iter().filter(|((of, _), _)| *of == set);
        state.is_loaded.then(|| own.map(|((_, damage), count)| (*damage, *count)).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().counts.is_empty()
    }

    /// Whether the healer of `set` reviews the entry. Any healer removes the entries of a pool that was drained.
    pub(crate) fn is_reviewed_by(&self, entry: &DamagedVersion, set: SetId) -> bool {
        let of = SetId::of_blob(entry.at.blob);
        of == set || self.system.sets.view().retired().any(|pool| pool == of.pool)
    }

    /// Returns the listed damage of a version.
    pub(crate) fn damage_of(&self, at: &FaultyBlob) -> Option<Damage> {
        self.state.lock().known.get(&hash(&key_of(at))).map(|(_, damage)| *damage)
    }

    /// Returns the name of each bucket by its ID. The store's own bucket has the empty name.
    pub(crate) async fn bucket_names(&self) -> Result<BTreeMap<BucketId, String>, Error> {
        let buckets = self.buckets.list_stored().await?.into_iter();
        let buckets = buckets.map(|it| (it.id, if it.id.is_shadow() { it.name + " (recoverable)" } else { it.name }));
        Ok(buckets.chain([(BucketId::SYSTEM, String::new())]).collect())
    }

    /// Counts the entries that are on the drives, unless that has been done.
    pub(crate) async fn load(&self) -> Result<(), Error> {
        let mut after = None;
        while !self.state.lock().is_loaded {
            let _changing = self.changing.lock().await;
            let (entries, next) = self.page(after.as_deref(), PAGE).await?;
            let mut state = self.state.lock();
            entries.iter().for_each(|entry| state.set(&key_of(&entry.at), Some(entry)));
            state.is_loaded |= next.is_none();
            after = next;
        }
        Ok(())
    }

    /// Returns the entries that follow the position `after`, and the position of the next page.
    pub(crate) async fn page(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<DamagedVersion>, Option<String>), Error> {
        // The unsaved entries are taken first, so that one that is saved meanwhile is in one of the two.
        let from = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let pair = |(key, entry): (&String, &DamagedVersion)| (key.clone(), entry.clone());
        let unsaved: Vec<_> = self.state.lock().unsaved.range::<str, _>(from).take(limit + 1).map(pair).collect();
        let (documents, mut next) = self.system.documents_page(PREFIX, after, limit).await?;
        let mut entries = BTreeMap::new();
        for document in documents {
            let entry = DamagedVersion::decode(&document.content.fields);
            let malformed = || Error::Corrupt(format!("system object {:?} is malformed", document.key));
            entries.insert(document.key.clone(), entry.ok_or_else(malformed)?);
        }
        entries.extend(unsaved.into_iter().filter(|(key, _)| next.as_ref().is_none_or(|next| key <= next)));
        while entries.len() > limit {
            entries.pop_last();
            next = entries.keys().next_back().cloned();
        }
        Ok((entries.into_values().collect(), next))
    }

    /// Adds a finding to the list. An entry about any of the version's `blobs` keeps its damage.
    ///
    /// # Errors
    /// The entry is not durable yet. It counts nevertheless, and [`replace`](Self::replace) saves it later.
    pub(crate) async fn add(&self, found: DamagedVersion, blobs: &[Blob]) -> Result<(), Error> {
        self.load().await?;
        let key = key_of(&found.at);
        let _changing = self.changing.lock().await;
        let unsaved = self.state.lock().unsaved.get(&key).cloned();
        let saved = match unsaved {
            None if self.damage_of(&found.at).is_some() => self.saved(&key).await?.map(|(_, entry)| entry),
            _ => None,
        };
        let entry = match unsaved.or_else(|| saved.clone()) {
            // A null version that was overwritten has the same key, but other data.
            Some(listed) if blobs.iter().any(|blob| blob.id == listed.at.blob) => {
                let (damage, found_millis) = (listed.damage.and(found.damage), listed.found_millis);
                let worse = if listed.damage == Damage::Lost { listed } else { found };
                DamagedVersion { damage, found_millis, ..worse }
            }
            _ => found,
        };
        if saved.as_ref() == Some(&entry) { Ok(()) } else { self.save(key, entry).await }
    }

    /// Replaces an entry with the result of its review, or removes it for `None`. Does nothing if the entry has changed
    /// since it was read, because the review has not covered that finding.
    pub(crate) async fn replace(&self, entry: &DamagedVersion, now: Option<DamagedVersion>) -> Result<(), Error> {
        let key = key_of(&entry.at);
        let unsaved = || self.state.lock().unsaved.get(&key).cloned();
        if now.as_ref() == Some(entry) && unsaved().is_none() {
            return Ok(());
        }
        let _changing = self.changing.lock().await;
        let saved = self.saved(&key).await?;
        if unsaved().or_else(|| saved.as_ref().map(|(_, entry)| entry.clone())).as_ref() != Some(entry) {
            return Ok(());
        }
        if let Some(now) = now {
            return self.save(key, now).await;
        }
        // The entry stays in memory until the delete is known to be durable, so that the next review tries again.
        if let Some((document, _)) = saved {
            self.state.lock().unsaved.insert(key.clone(), entry.clone());
            self.system.swap_document(&key, Some(&document.order), None).await?;
        }
        let mut state = self.state.lock();
        state.unsaved.remove(&key);
        state.set(&key, None);
        Ok(())
    }

    async fn saved(&self, key: &str) -> Result<Option<(SystemDocument, DamagedVersion)>, Error> {
        let document = self.system.document(key).await?;
        Ok(document
            .and_then(|document| DamagedVersion::decode(&document.content.fields).map(|entry| (document, entry))))
    }

    async fn save(&self, key: String, entry: DamagedVersion) -> Result<(), Error> {
        let content = DocumentContent { fields: entry.encode(), ..DocumentContent::default() };
        {
            let mut state = self.state.lock();
            if state.unsaved.len() >= UNSAVED_MAX && !state.unsaved.contains_key(&key) {
                return Err(Error::Unavailable("too many damaged versions are waiting to be recorded".into()));
            }
            state.set(&key, Some(&entry));
            state.unsaved.insert(key.clone(), entry);
        }
        self.system.put_document(&key, &content).await?;
        self.state.lock().unsaved.remove(&key);
        Ok(())
    }

    /// Lists up to `limit` versions whose data is lost, grouped by bucket. `after` is the `next` of the previous page.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a read quorum.
    pub async fn lost_versions(&self, after: Option<&str>, limit: usize) -> Result<LostPage, Error> {
        let (mut entries, next) = self.page(after, limit.clamp(1, PAGE)).await?;
        entries.retain(|entry| entry.damage == Damage::Lost);
        let names = if entries.is_empty() { BTreeMap::new() } else { self.bucket_names().await? };
        // Only an empty bucket can be deleted, so an entry without a bucket is outdated.
        let lost = |DamagedVersion { at, size_bytes, found_millis, .. }| {
            let bucket = names.get(&at.bucket)?.clone();
            Some(LostVersion { bucket, key: at.key, version: at.version, size_bytes, found_millis })
        };
        Ok(LostPage { versions: entries.into_iter().filter_map(lost).collect(), next })
    }

    /// Makes the healer check the damaged and lost versions now. It removes those from the list that are intact again,
    /// overwritten or deleted.
    pub fn review_damage(&self) {
        self.system.sets.in_use().iter().for_each(|set| set.review.notify_one());
    }
}

impl DamagedVersion {
    fn encode(&self) -> BTreeMap<String, String> {
        let damage = match self.damage {
            Damage::Shards(slots) => slots.to_string(),
            Damage::Lost => "lost".to_owned(),
        };
        let fields = [
            ("bucket", self.at.bucket.0.to_string()),
            ("key", self.at.key.clone()),
            ("version", self.at.version.to_string()),
            ("blob", self.at.blob.to_string()),
            ("offset", self.offset.to_string()),
            ("damage", damage),
            ("size", self.size_bytes.to_string()),
            ("found", self.found_millis.to_string()),
        ];
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn decode(fields: &BTreeMap<String, String>) -> Option<DamagedVersion> {
        let number = |name: &str| fields.get(name)?.parse::<u64>().ok();
        let id = |name: &str| Uuid::try_parse(fields.get(name)?).ok();
        let key = fields.get("key")?.clone();
        let version = fields.get("version")?.parse().ok()?;
        let at = FaultyBlob { bucket: BucketId(id("bucket")?), key, version, blob: id("blob")? };
        let damage = number("damage").map_or(Damage::Lost, Damage::Shards);
        let (offset, size_bytes, found_millis) = (number("offset")?, number("size")?, number("found")?);
        Some(DamagedVersion { at, offset, damage, size_bytes, found_millis })
    }
}
