//! [`Registry`]: the open writes, and the order of their changes. This module does no I/O, and is given the time.
//!
//! Each change to a listed write gets the next revision, so a poll costs only as much as has changed since the one before.
use super::tee::Tee;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_model::record::BucketId;
use storage_model::version::{Order, Version, VersionId};
use storage_protocol::early::{OpenWrite, OpenWrites, Segment};
use tokio::time::Instant;

/// The estimated size of all open writes. It bounds the memory, and the answer that lists all of them.
const LISTING_BYTES_MAX: usize = 8 << 20;
/// The estimated size of an open write without its draft.
const WRITE_BYTES: usize = 400;
/// How many ended writes are remembered. A caller that has missed more gets the complete list.
const ENDED_MAX: usize = 4_096;
/// How long an upload stays open without receiving data.
const IDLE_MAX: Duration = Duration::from_hours(24);
/// How long an idle upload stays open if a new write needs its room.
const IDLE_WHILE_FULL_MAX: Duration = Duration::from_mins(10);
/// The shortest time between two searches for idle uploads.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

const LOWEST_ID: VersionId = VersionId::from_bytes([0; 16]);

/// The object that an upload will create.
pub(super) struct Target {
    pub(super) bucket: String,
    pub(super) bucket_id: BucketId,
    /// The draft of each segment, except for its ID and size.
    pub(super) draft: Version,
}

/// Where a ready chunk is.
pub(super) enum ChunkPlace {
    Memory(Vec<Bytes>),
    /// A byte range of a durable part.
    Part {
        key: String,
        upload: String,
        number: u16,
        range: Range<u64>,
    },
}

/// A multipart upload or a single PUT that has at least one open write.
struct OpenUpload {
    target: Arc<Target>,
    /// The estimated size of each of its writes.
    write_bytes: usize,
    /// When its writes will be listed, or `None` if they are.
    unlisted_until: Option<Instant>,
    active_at: Instant,
    /// Its writes by part number. A number has several while its part is being replaced.
    writes: BTreeSet<(u16, VersionId)>,
}

struct Write {
    upload: String,
    number: u16,
    segment: Segment,
    offset: u64,
    /// The order of the part's system object, once the part is durable.
    stored: Option<Order>,
    /// The revision of its last change, once it is listed.
    revision: Option<u64>,
}

#[derive(Default)]
pub(super) struct Registry {
    /// Tells the revisions of this registry from those of an earlier process or primary.
    run: u64,
    revision: u64,
    uploads: BTreeMap<String, OpenUpload>,
    writes: BTreeMap<VersionId, Write>,
    listing_bytes: usize,
    tee: Tee,
    /// The uploads that are not listed yet, by the time at which they will be.
    unlisted: BTreeSet<(Instant, String)>,
    /// The listed writes by the revision of their last change.
    listed: BTreeMap<u64, VersionId>,
    /// The listed writes that have ended most recently, each with the revision of its end.
    ended: VecDeque<(u64, VersionId, Arc<Target>)>,
    /// The revision of the newest end that is no longer in `ended`.
    forgotten_through: u64,
    /// Whether a write has found no room since the last search for idle uploads.
    is_full: bool,
    swept_at: Option<Instant>,
}

impl Registry {
    pub(super) fn new(run: u64) -> Self {
        Registry { run, ..Registry::default() }
    }

    /// Opens a write with this part number. `target` and `listed_at` count only for the first write of an upload. Returns
    /// whether it is the first, or `None` if there is no room.
    pub(super) fn begin(
        &mut self,
        upload: &str,
        target: Target,
        (number, segment): (u16, Segment),
        listed_at: Instant,
        now: Instant,
    ) -> Option<bool> {
        self.end_idle(now);
        let is_first = !self.uploads.contains_key(upload);
        if is_first {
            let write_bytes = WRITE_BYTES + target.draft.to_bytes().len();
            if !self.has_room(write_bytes) {
                return None;
            }
            let (target, unlisted_until, writes) = (Arc::new(target), Some(listed_at), BTreeSet::new());
            let open = OpenUpload { target, write_bytes, unlisted_until, active_at: now, writes };
            self.uploads.insert(upload.to_owned(), open);
            self.unlisted.insert((listed_at, upload.to_owned()));
        }

        self.uploads.get_mut(upload)?.active_at = now;
        self.insert(upload, number, segment).then_some(is_first)
    }

    /// Adds a durable part to an upload that is still open.
    pub(super) fn add_part(&mut self, upload: &str, number: u16, segment: Segment, order: &Order) {
        if !self.writes.contains_key(&segment.id) && self.insert(upload, number, segment) {
            self.note_part(upload, number, order, Some(segment.id));
        }
    }

    /// Notes that a part is durable. `id` is its write, if it has one. Of the durable writes with one part number, only the one
    /// with the highest order stays, as on the drives.
    pub(super) fn note_part(&mut self, upload: &str, number: u16, order: &Order, id: Option<VersionId>) {
        if let Some(id) = id
            && let Some(write) = self.writes.get_mut(&id)
        {
            write.stored = Some(order.clone());
            self.tee.forget(id);
            self.note_change(id);
        }

        let Some(open) = self.uploads.get(upload) else { return };
        let same_number = open.writes.range((number, LOWEST_ID)..).take_while(|(other, _)| *other == number);
        let stored: Vec<(Order, VersionId)> =
            same_number.filter_map(|(_, id)| Some((self.writes[id].stored.clone()?, *id))).collect();
        let newest = stored.iter().map(|(order, _)| order).fold(order, Ord::max);
        for (_, replaced) in stored.iter().filter(|(order, _)| order < newest) {
            self.end(*replaced);
        }
    }

    /// Takes the next stripe of a write's body. New chunks are kept in memory only if a replicator polls.
    pub(super) fn receive(&mut self, id: VersionId, offset: u64, stripe: &Bytes, is_polled: bool, now: Instant) {
        let Some(write) = self.writes.get(&id) else { return };
        if let Some(open) = self.uploads.get_mut(&write.upload) {
            open.active_at = now;
        }
        let segment = write.segment;
        for changed in self.tee.push(&segment, offset, stripe, is_polled) {
            self.note_change(changed);
        }
    }

    pub(super) fn end(&mut self, id: VersionId) {
        let Some(write) = self.writes.remove(&id) else { return };
        let open = self.uploads.get_mut(&write.upload).expect("an upload stays until its last write has ended");
        open.writes.remove(&(write.number, id));
        self.listing_bytes -= open.write_bytes;
        self.tee.forget(id);

        if let Some(revision) = write.revision {
            self.listed.remove(&revision);
            self.revision += 1;
            self.ended.push_back((self.revision, id, open.target.clone()));
            if self.ended.len() > ENDED_MAX
                && let Some((forgotten, ..)) = self.ended.pop_front()
            {
                self.forgotten_through = forgotten;
            }
        }

        if open.writes.is_empty() {
            let unlisted_until = open.unlisted_until;
            self.uploads.remove(&write.upload);
            if let Some(until) = unlisted_until {
                self.unlisted.remove(&(until, write.upload));
            }
        }
    }

    pub(super) fn end_unless_stored(&mut self, id: VersionId) {
        if self.writes.get(&id).is_some_and(|write| write.stored.is_none()) {
            self.end(id);
        }
    }

    pub(super) fn end_upload(&mut self, upload: &str) {
        let writes = self.uploads.get(upload).map(|open| open.writes.clone()).unwrap_or_default();
        for (_, id) in writes {
            self.end(id);
        }
    }

    pub(super) fn end_bucket(&mut self, bucket: BucketId) {
        self.end_uploads(|open| open.target.bucket_id == bucket);
    }

    /// Lists the uploads that have become old enough, and ends the idle ones.
    pub(super) fn advance(&mut self, now: Instant) {
        self.end_idle(now);
        while self.next_listing().is_some_and(|at| at <= now)
            && let Some((_, upload)) = self.unlisted.pop_first()
        {
            let Some(open) = self.uploads.get_mut(&upload) else { continue };
            open.unlisted_until = None;
            let writes = open.writes.clone();
            for (_, id) in writes {
                self.note_change(id);
            }
        }
    }

    /// Returns when [`advance`](Self::advance) will list the next upload.
    pub(super) fn next_listing(&self) -> Option<Instant> {
        self.unlisted.first().map(|(at, _)| *at)
    }

    /// Returns the changes after a position in these buckets, or all listed writes if those changes are not known.
    pub(super) fn since(&self, after: Option<(u64, u64)>, buckets: Option<&BTreeSet<String>>) -> OpenWrites {
        let is_wanted = |target: &Target| buckets.is_none_or(|buckets| buckets.contains(&target.bucket));
        let known = self.forgotten_through..=self.revision;
        let after = after.filter(|(run, revision)| *run == self.run && known.contains(revision)).map(|(_, at)| at);

        let mut changed = Vec::new();
        for (_, id) in self.listed.range(after.unwrap_or(0) + 1..) {
            let write = &self.writes[id];
            let target: &Target = &self.uploads[&write.upload].target;
            if is_wanted(target) {
                changed.push(self.describe(write, target));
            }
        }

        // A part is listed again if its upload continues after it was idle.
        let is_listed = |id: &VersionId| self.writes.get(id).is_some_and(|write| write.revision.is_some());
        let recent = self.ended.iter().rev().take_while(|(revision, ..)| after.is_some_and(|after| *revision > after));
        let ended =
            recent.filter(|(_, id, target)| is_wanted(target) && !is_listed(id)).map(|(_, id, _)| *id).collect();
        OpenWrites { position: (self.run, self.revision), is_complete: after.is_none(), changed, ended }
    }

    /// Finds a ready chunk of a write in this bucket.
    pub(super) fn locate(&self, bucket: BucketId, id: VersionId, chunk: u32) -> Option<ChunkPlace> {
        let write = self.writes.get(&id)?;
        let target = &self.uploads[&write.upload].target;
        if target.bucket_id != bucket {
            return None;
        }
        if write.stored.is_none() {
            return self.tee.read(id, chunk).map(ChunkPlace::Memory);
        }

        let range = write.segment.range(chunk)?;
        Some(ChunkPlace::Part {
            key: target.draft.key.clone(),
            upload: write.upload.clone(),
            number: write.number,
            range,
        })
    }

    fn describe(&self, write: &Write, target: &Target) -> OpenWrite {
        let segment = write.segment;
        let mut draft = Box::new(Version { id: segment.id, ..target.draft.clone() });
        if let Some(birth) = &mut draft.birth {
            birth.order.version_id = segment.id;
            birth.size_bytes = segment.size_bytes;
        }
        OpenWrite {
            bucket: target.bucket.clone(),
            bucket_id: target.bucket_id.0.as_simple().to_string(),
            segment,
            draft,
            offset: write.offset,
            ready: if write.stored.is_some() { 0..segment.count() } else { self.tee.ready(segment.id) },
        }
    }

    /// Adds a write to an upload. Returns `false` if the upload has ended or there is no room.
    fn insert(&mut self, upload: &str, number: u16, segment: Segment) -> bool {
        let Some(write_bytes) = self.uploads.get(upload).map(|open| open.write_bytes) else { return false };
        if !self.has_room(write_bytes) {
            return false;
        }
        let Some(open) = self.uploads.get_mut(upload) else { return false };

        // The parts before this one probably have the size of the nearest known one. The last part is usually shorter.
        let nearest = open.writes.range(..(number, LOWEST_ID)).next_back().map(|(_, id)| &self.writes[id]);
        let (from_number, from_offset, part_bytes) =
            nearest.map_or((1, 0, segment.size_bytes), |it| (it.number, it.offset, it.segment.size_bytes));
        let offset = u64::from(number - from_number).saturating_mul(part_bytes).saturating_add(from_offset);

        open.writes.insert((number, segment.id));
        self.listing_bytes += write_bytes;
        let write = Write { upload: upload.to_owned(), number, segment, offset, stored: None, revision: None };
        self.writes.insert(segment.id, write);
        self.note_change(segment.id);
        true
    }

    /// Returns whether another write fits, and remembers if it does not.
    fn has_room(&mut self, write_bytes: usize) -> bool {
        let fits = self.listing_bytes + write_bytes <= LISTING_BYTES_MAX;
        self.is_full |= !fits;
        fits
    }

    /// Gives a write the next revision, if its upload is listed.
    fn note_change(&mut self, id: VersionId) {
        let Some(write) = self.writes.get_mut(&id) else { return };
        if self.uploads[&write.upload].unlisted_until.is_some() {
            return;
        }

        self.revision += 1;
        if let Some(earlier) = write.revision.replace(self.revision) {
            self.listed.remove(&earlier);
        }
        self.listed.insert(self.revision, id);
    }

    fn end_idle(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return;
        }
        self.swept_at = Some(now);

        // Abandoned uploads must not keep running ones out for a day.
        let idle_max = if std::mem::take(&mut self.is_full) { IDLE_WHILE_FULL_MAX } else { IDLE_MAX };
        self.end_uploads(|open| open.active_at + idle_max <= now);
    }

    fn end_uploads(&mut self, is_over: impl Fn(&OpenUpload) -> bool) {
        let over = self.uploads.values().filter(|open| is_over(open));
        let writes: Vec<VersionId> = over.flat_map(|open| &open.writes).map(|(_, id)| *id).collect();
        for id in writes {
            self.end(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use storage_model::version::{Hlc, Origin};
    use uuid::Uuid;

    fn id(name: usize) -> VersionId {
        VersionId::from_uuid(Uuid::from_u128(name as u128 + 1))
    }

    fn order(millis: usize) -> Order {
        Order { hlc: Hlc::from_millis(millis as u64), origin: Origin::new("fra"), version_id: VersionId::NULL }
    }

    /// Opens a write of 100 bytes in an upload that is old enough to be listed.
    fn begin(registry: &mut Registry, upload: &str, number: u16, name: usize, now: Instant) -> Option<bool> {
        let draft = Version::blank("key", VersionId::NULL);
        let target = Target { bucket: "logs".into(), bucket_id: BucketId(Uuid::from_u128(7)), draft };
        registry.begin(upload, target, (number, Segment::of_part(id(name), number.into(), 100)), now, now)
    }

    fn listed(registry: &mut Registry, now: Instant) -> Vec<VersionId> {
        registry.advance(now);
        registry.since(None, None).changed.iter().map(|write| write.segment.id).collect()
    }

    #[test]
    fn of_two_concurrent_writes_of_a_part_the_later_order_stays() {
        let (mut registry, now) = (Registry::new(1), Instant::now());
        assert_eq!([0, 1].map(|name| begin(&mut registry, "upload", 3, name, now)), [Some(true), Some(false)]);
        registry.note_part("upload", 3, &order(20), Some(id(0)));
        assert_eq!(listed(&mut registry, now), [id(0), id(1)], "the second write may still win");

        registry.note_part("upload", 3, &order(10), Some(id(1)));
        assert_eq!(listed(&mut registry, now), [id(0)]);
        registry.note_part("upload", 3, &order(30), None);
        assert!(listed(&mut registry, now).is_empty());
    }

    #[test]
    fn an_idle_upload_ends_after_a_day() {
        let (mut registry, now) = (Registry::new(1), Instant::now());
        begin(&mut registry, "idle", 1, 0, now);
        begin(&mut registry, "busy", 1, 1, now);
        registry.receive(id(1), 0, &Bytes::from_static(b"data"), true, now + IDLE_MAX / 2);
        assert_eq!(listed(&mut registry, now + IDLE_MAX / 2).len(), 2);
        assert_eq!(listed(&mut registry, now + IDLE_MAX), [id(1)]);
    }

    #[test]
    fn a_full_registry_refuses_writes_until_it_can_end_abandoned_uploads() {
        let (mut registry, now) = (Registry::new(1), Instant::now());
        let tried = LISTING_BYTES_MAX / WRITE_BYTES + 1;
        let taken = (0..tried).filter(|name| begin(&mut registry, &name.to_string(), 1, *name, now).is_some()).count();
        assert!((10_000..tried).contains(&taken), "{taken}");
        assert_eq!(listed(&mut registry, now).len(), taken);
        let position = registry.since(None, None).position;

        assert_eq!(begin(&mut registry, "new", 1, tried, now + IDLE_WHILE_FULL_MAX), Some(true));
        assert_eq!((registry.uploads.len(), registry.ended.len()), (1, ENDED_MAX));
        assert!(registry.since(Some(position), None).is_complete, "the caller has missed too many ends");
    }

    proptest! {
        #[test]
        fn a_caller_that_applies_the_changes_knows_the_complete_list(
            steps in prop::collection::vec((0..7u8, 0..3usize, 1..4u16, 0..60usize), 0..60),
        ) {
            let (mut registry, now) = (Registry::new(1), Instant::now());
            let mut known: BTreeMap<VersionId, OpenWrite> = BTreeMap::new();
            let mut position = None;
            for (step, (action, upload, number, earlier)) in steps.into_iter().enumerate() {
                let (upload, earlier) = (upload.to_string(), id(earlier % (step + 1)));
                match action {
                    0 | 1 => _ = begin(&mut registry, &upload, number, step, now),
                    2 => registry.add_part(&upload, number, Segment::of_part(earlier, 1, 100), &order(step)),
                    3 => registry.end_unless_stored(earlier),
                    4 => registry.end_upload(&upload),
                    5 => registry.advance(now),
                    _ => {
                        let answer = registry.since(position, None);
                        prop_assert_eq!(answer.is_complete, position.is_none());
                        position = Some(answer.position);
                        known.extend(answer.changed.into_iter().map(|write| (write.segment.id, write)));
                        known.retain(|id, _| !answer.ended.contains(id));

                        let all = registry.since(None, None).changed.into_iter();
                        prop_assert_eq!(&known, &all.map(|write| (write.segment.id, write)).collect::<BTreeMap<_, _>>());
                    }
                }
            }

            registry.end_bucket(BucketId(Uuid::from_u128(7)));
            prop_assert!(registry.uploads.is_empty() && registry.unlisted.is_empty() && registry.listed.is_empty());
            prop_assert_eq!(registry.listing_bytes, 0);
        }
    }
}
