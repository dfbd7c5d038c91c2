//! An in-memory model of one site's bucket, for simulations and tests.
//!
//! It merges versions with the engine's own CRDT rules. As in the real store, its change feed has one entry per
//! version, at the position of the latest change. Callers supply times and IDs, and feed entries are never deleted.
use bytes::Bytes;
use isthmus_link::planted::{self, Planted};
use std::collections::BTreeMap;
use storage_core::feed::{Backlog, Cursor, FeedEvent, Interest};
use storage_model::version::guard::Retention;
use storage_model::version::null::{Arrival, arrival};
use storage_model::version::{Birth, Hlc, Order, Origin, Purges, Stamp, Tags, Version, VersionId, VersionKind, merge};
use storage_protocol::replica::{Applied, Stretch};

/// A version, its position in the feed, and the commit time of its oldest pending change.
#[derive(Clone, Debug)]
struct StoredVersion {
    version: Version,
    lsn: u64,
    pending_since: u64,
}

/// One bucket of one site.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    origin: Origin,
    keys: BTreeMap<String, BTreeMap<VersionId, StoredVersion>>,
    feed: BTreeMap<u64, (String, VersionId)>,
    last_lsn: u64,
    /// The generation of its content: cursors of another generation have expired.
    generation: u64,
    /// The highest clock value so far: durable, like everything here.
    last_hlc: Hlc,
    /// Consumers by name: cursor and floor.
    consumers: BTreeMap<String, (Option<Cursor>, Option<Cursor>)>,
}

/// Decodes a cursor: the generation of the content, and a position in its feed.
fn parse(cursor: &Cursor) -> Option<(u64, u64)> {
    let bytes = u128::from_be_bytes(cursor.0[..].try_into().ok()?);
    Some(((bytes >> 64) as u64, bytes as u64))
}

impl MemoryStore {
    /// An empty bucket of the site `origin`.
    pub fn new(origin: Origin) -> Self {
        let (keys, feed, consumers) = Default::default();
        MemoryStore { origin, keys, feed, consumers, last_lsn: 0, generation: 0, last_hlc: Hlc::ZERO }
    }

    /// Creates a version of `key` and returns it.
    pub fn put(&mut self, now: u64, key: &str, id: VersionId, kind: VersionKind, size_bytes: u64) -> Version {
        let base = self.versions_of(key).filter_map(|v| v.birth.as_ref()).map(|b| b.order.clone()).max();
        let hlc = self.tick(now, key);
        let order = Order { hlc, origin: self.origin.clone(), version_id: id };
        let etag = format!("{:032x}", hlc.bits());
        let birth = Birth { base, size_bytes, etag, crc64nvme: hlc.bits(), ..Birth::blank(order, kind) };
        let version = Version { birth: Some(birth), ..Version::blank(key, id) };
        self.write(now, &version);
        version
    }

    /// Stores a client's new version. If it replaces the null version, the displaced form of that one gets a tombstone.
    fn write(&mut self, now: u64, version: &Version) {
        let replaced = self.get(&version.key, version.id).cloned();
        self.join(now, version);
        if let Some(replaced) = replaced.filter(|_| !planted::has(Planted::NullLeavesNoTombstone))
            && let Some(tombstone) = replaced.displaced_tombstone(self.stamp(now, &version.key))
        {
            self.join(now, &tombstone);
        }
    }

    /// Returns an empty change to a live version, or `None` if there is no such version. For a null version it includes
    /// the creation record, which identifies the write.
    fn change_of(&self, key: &str, id: VersionId) -> Option<Version> {
        let birth = self.get(key, id).filter(|v| v.is_live())?.birth.clone();
        Some(Version { birth: birth.filter(|_| id.is_null()), ..Version::blank(key, id) })
    }

    /// Sets the tags of a live version and returns the change, or `None` if there is no such version.
    pub fn tag(&mut self, now: u64, key: &str, id: VersionId, set: BTreeMap<String, String>) -> Option<Version> {
        let blank = self.change_of(key, id)?;
        let stamp = self.stamp(now, key);
        let change = Version { tags: Some(Tags::new(stamp, set)), ..blank };
        self.join(now, &change);
        Some(change)
    }

    /// Sets or removes a live version's legal hold and returns the change, or `None` if nothing changed.
    pub fn hold(&mut self, now: u64, key: &str, id: VersionId, on: bool) -> Option<Version> {
        let guards = self.get(key, id).filter(|v| v.is_live())?.guards();
        let later_guards = guards.hold(on, &self.stamp(now, key));
        let change = Version { later_guards, ..self.change_of(key, id)? };
        self.join(now, &change).then_some(change)
    }

    /// Sets a live version's retention and returns the change, or `None` if nothing changed or a stronger retention
    /// exists.
    pub fn retain(&mut self, now: u64, key: &str, id: VersionId, retention: Retention) -> Option<Version> {
        let guards = self.get(key, id).filter(|v| v.is_live())?.guards();
        let later_guards = guards.retain(Some(retention), false, &self.stamp(now, key)).ok()?;
        let change = Version { later_guards, ..self.change_of(key, id)? };
        self.join(now, &change).then_some(change)
    }

    /// Permanently deletes a live version and returns the change, or `None` if Object Lock forbids it.
    pub fn purge(&mut self, now: u64, key: &str, id: VersionId) -> Option<Version> {
        let held = self.get(key, id).filter(|v| v.is_live())?.clone();
        let (seen, stamp) = (held.guards(), self.stamp(now, key).removing(&held));
        seen.permit_purge(stamp.hlc.millis()).ok()?;
        if !id.is_null() {
            let change = Version { purges: Purges::one(seen, stamp), ..Version::blank(key, id) };
            self.join(now, &change);
            return Some(change);
        }
        // The null version is deleted by a record of its own.
        let order = Order { hlc: stamp.hlc, origin: self.origin.clone(), version_id: id };
        let birth = Birth { base: held.birth.map(|b| b.order), ..Birth::blank(order, VersionKind::DeleteMarker) };
        let tombstone = Version { birth: Some(birth), purges: stamp.into(), ..Version::blank(key, id) };
        self.write(now, &tombstone);
        Some(tombstone)
    }

    /// Merges a version written at another site.
    pub fn apply(&mut self, now: u64, version: &Version) -> Applied {
        if version.id.is_null() {
            return self.apply_null(now, version);
        }
        let held = self.get(&version.key, version.id);
        let was_purged = held.is_some_and(|v| v.purged().is_some());
        let is_unborn = version.birth.is_none() && held.is_none_or(|v| v.birth.is_none());
        let is_meant = |null: &&Version| is_unborn && null.is_live() && null.displaced_id() == Some(version.id);
        let of_null = self.get(&version.key, VersionId::NULL).filter(is_meant).map(|null| version.as_change_to(null));
        let mut is_new = of_null.as_ref().is_some_and(|change| self.join(now, change));
        if of_null.is_none() || !version.purges.is_empty() {
            is_new |= self.join(now, version);
        }
        match is_new {
            true => Applied::Applied,
            false if was_purged => Applied::Superseded,
            false => Applied::AlreadyPresent,
        }
    }

    fn apply_null(&mut self, now: u64, version: &Version) -> Applied {
        match arrival(self.get(&version.key, VersionId::NULL), version) {
            Arrival::Drop => Applied::Superseded,
            Arrival::Displace(_) if planted::has(Planted::OlderNullDropped) => Applied::Superseded,
            Arrival::Displace(displaced) => self.apply(now, &displaced),
            Arrival::Join if self.join(now, version) => Applied::Applied,
            Arrival::Join => Applied::AlreadyPresent,
            Arrival::Replace { keep } => {
                if let Some(keep) = keep.filter(|_| !planted::has(Planted::HeldNullOverwritten)) {
                    self.join(now, &keep);
                }
                self.join(now, version);
                let early = version.displaced_id().and_then(|id| self.get(&version.key, id));
                if let Some(change) = early.map(|early| early.as_change_to(version)) {
                    self.join(now, &change);
                }
                Applied::Applied
            }
        }
    }

    /// Returns a version's complete record.
    pub fn get(&self, key: &str, id: VersionId) -> Option<&Version> {
        self.keys.get(key)?.get(&id).map(|h| &h.version)
    }
    /// Returns all version records of one key, ordered by version ID.
    pub fn versions_of(&self, key: &str) -> impl Iterator<Item = &Version> {
        self.keys.get(key).into_iter().flat_map(|ids| ids.values().map(|h| &h.version))
    }
    /// Returns all version records, each with its position in the change feed.
    pub fn versions(&self) -> impl Iterator<Item = (u64, &Version)> {
        self.keys.values().flat_map(|ids| ids.values().map(|h| (h.lsn, &h.version)))
    }
    /// The commit time of a version's oldest change that some consumer has not yet delivered.
    pub fn pending_since(&self, key: &str, id: VersionId) -> Option<u64> {
        self.keys.get(key)?.get(&id).map(|h| h.pending_since)
    }
    /// Lists the versions of one key that are visible to S3 clients, newest first.
    pub fn list(&self, key: &str) -> Vec<&Version> {
        let mut live: Vec<&Version> = self.versions_of(key).filter(|v| v.is_live()).collect();
        live.sort_by(|a, b| b.birth.as_ref().map(|b| &b.order).cmp(&a.birth.as_ref().map(|b| &b.order)));
        live
    }
    /// Returns all object keys in the bucket.
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }
    /// Lists up to `limit` versions that are visible to S3 clients after `after`, ordered by key and then newest first.
    pub fn page(&self, after: Option<(String, VersionId)>, limit: usize) -> Vec<Version> {
        let all = self.keys.keys().flat_map(|key| self.list(key)).cloned();
        let Some((key, id)) = after else { return all.take(limit).collect() };
        all.skip_while(|v| (&v.key, v.id) != (&key, id)).skip(1).take(limit).collect()
    }
    /// Returns all records of up to `limit` keys that have `prefix` and come after `after`.
    pub fn stretch(&self, prefix: &str, after: Option<&str>, limit: usize) -> Stretch {
        let wanted = |key: &&String| key.starts_with(prefix) && after.is_none_or(|after| key.as_str() > after);
        let mut keys = self.keys.keys().filter(wanted);
        let page: Vec<_> = keys.by_ref().take(limit).collect();
        let versions = page.iter().flat_map(|key| self.versions_of(key)).cloned().collect();
        Stretch { versions, through: keys.next().and(page.last().copied().cloned()) }
    }

    /// Returns up to `limit` changes after `after`, and the cursor that follows them.
    pub fn changes(&self, after: Option<&Cursor>, limit: usize) -> (Vec<FeedEvent>, Cursor) {
        let start = self.position(after);
        let mut end = start;
        let mut events = Vec::new();
        for (lsn, (key, id)) in self.feed.range(start + 1..).take(limit) {
            let StoredVersion { version, pending_since, .. } = self.keys[key][id].clone();
            events.push(FeedEvent { version, pending_since, traceparent: None });
            end = *lsn;
        }
        (events, self.cursor(end))
    }

    /// Measures the changes after a cursor that match `interest`.
    pub fn backlog(&self, after: Option<&Cursor>, interest: &Interest) -> Backlog {
        let mut backlog = Backlog::default();
        let behind = self.feed.range(self.position(after) + 1..).map(|(_, (key, id))| &self.keys[key][id]);
        for stored in behind.filter(|stored| interest.covers(&stored.version)) {
            backlog.versions += 1;
            backlog.bytes += stored.version.birth.as_ref().map_or(0, |b| b.size_bytes);
            let since = stored.pending_since;
            backlog.oldest_pending_since = Some(backlog.oldest_pending_since.map_or(since, |t| t.min(since)));
        }
        backlog
    }

    /// Registers a change feed consumer. Returns the position up to which it has committed all changes as durable at its
    /// destination, if any.
    pub fn register(&mut self, consumer: &str) -> Option<Cursor> {
        self.consumers.entry(consumer.to_string()).or_default().1.clone()
    }
    /// Commits a consumer's read position, and the position up to which all changes are durable at its destination.
    pub fn commit(&mut self, consumer: &str, cursor: Option<Cursor>, floor: Option<Cursor>) {
        self.consumers.insert(consumer.to_string(), (cursor, floor));
    }
    /// Returns the cursor at the end of the change feed.
    pub fn head(&self) -> Cursor {
        self.cursor(self.last_lsn)
    }
    /// The feed position of a cursor; the beginning for `None` and for an expired cursor.
    pub fn position(&self, cursor: Option<&Cursor>) -> u64 {
        let known = cursor.and_then(parse).filter(|(generation, _)| *generation == self.generation);
        known.map_or(0, |(_, lsn)| lsn)
    }
    /// Whether a cursor is still valid, rather than expired.
    pub fn knows(&self, cursor: Option<&Cursor>) -> bool {
        cursor.is_none_or(|c| parse(c).is_some_and(|(generation, _)| generation == self.generation))
    }
    /// Expires all existing cursors by starting a new feed generation.
    pub fn expire_cursors(&mut self, generation: u64) {
        self.generation = generation;
    }
    /// Simulates a restart of the store's process; all content is durable.
    pub fn restart(&mut self) {
        if planted::has(Planted::ClockForgotten) {
            self.last_hlc = Hlc::ZERO;
        }
    }

    fn cursor(&self, lsn: u64) -> Cursor {
        let bytes = u128::from(self.generation) << 64 | u128::from(lsn);
        Cursor(Bytes::copy_from_slice(&bytes.to_be_bytes()))
    }

    /// A clock value above every earlier one of this store and above the newest of the key.
    fn tick(&mut self, now: u64, key: &str) -> Hlc {
        let newest = self.versions_of(key).map(Version::max_hlc).max().unwrap_or(Hlc::ZERO);
        self.last_hlc = Hlc::from_millis(now).max(self.last_hlc.next()).max(newest.next());
        self.last_hlc
    }
    fn stamp(&mut self, now: u64, key: &str) -> Stamp {
        Stamp::new(self.tick(now, key), self.origin.clone())
    }

    /// Merges a change into a version's record, and moves its feed entry to the end. Returns whether the record changed.
    fn join(&mut self, now: u64, change: &Version) -> bool {
        if planted::has(Planted::EarlyPurgeForgotten)
            && !change.purges.is_empty()
            && self.get(&change.key, change.id).is_none()
        {
            return false;
        }
        let lowest_floor = self.consumers.values().map(|(_, floor)| self.position(floor.as_ref())).min();
        let ids = self.keys.entry(change.key.clone()).or_default();
        let blank = || StoredVersion { version: Version::blank(&change.key, change.id), lsn: 0, pending_since: now };
        let stored = ids.entry(change.id).or_insert_with(blank);
        if !merge::join(&mut stored.version, change).changed {
            return false;
        }
        // If some consumer has not yet made an earlier change of the version durable, that change's commit time
        // stays.
        if stored.lsn == 0 || lowest_floor.is_some_and(|floor| stored.lsn <= floor) {
            stored.pending_since = now;
        }
        self.feed.remove(&stored.lsn);
        self.last_lsn += 1;
        stored.lsn = self.last_lsn;
        self.feed.insert(stored.lsn, (change.key.clone(), change.id));
        true
    }
}
