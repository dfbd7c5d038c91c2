//! Reports and frees what recovery windows keep, and brings deleted buckets back. See `docs/design/recovery.md`.
mod message;
mod own_settings;
mod written;

pub use crate::metadata::bucket::earlier_settings::{Revival, SettingChange};
pub use crate::metadata::bucket::past::{EarlierTags, Entry, Past, Stored, Timing, incarnation_at, source_id};
pub use crate::metadata::bucket::peer_clocks::RemoteClock;
pub use crate::request::read::history::{HistoryPage, HistoryQuery, Position, UNTIERED, WITH_KEPT};
pub(crate) use message::Stage;
pub use message::{
    BucketSpace, Counted, Erase, EraseStep, Erased, Free, FreeOld, FreeWritten, Freed, FreedOld, Incarnation,
    OPERATION, Ownership, Recoverable, Removal, Request, Response,
};

use crate::metadata::bucket::Buckets;
use crate::metadata::bucket::document::DocumentKind;
use crate::metadata::bucket::earlier_settings::{PastSettings, RISKY, changed_at};
use crate::metadata::bucket::kept::Kept;
use crate::metadata::bucket::quota::Usage;
use crate::metadata::bucket::state::{DAY_MILLIS, RecoveryWindow, Sharing, StoredBucket};
use crate::metadata::feed::unsent::is_unsent;
use crate::metadata::system::document::is_race;
use crate::pool::Sets;
use crate::request::read::history::{PAGE_MAX, live_records};
use crate::request::writer::VersionWriter;
use crate::set::scan::Depth;
use crate::{Bucket, Error};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::entry::Setting;
use storage_core::worker;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Version, VersionId, VersionKind};
use tokio::time::Instant;

/// The kept records that are freed at the same time, so that they share the syncs of the drives.
const AT_ONCE: usize = 64;
/// The time from the start of one pass over a shadow bucket to the next.
const PASS_EVERY_MILLIS: u64 = DAY_MILLIS / 4;

/// Administers the shadow buckets and deleted buckets of a store.
pub(crate) struct Windows {
    sets: Arc<Sets>,
    buckets: Arc<Buckets>,
    writer: Arc<VersionWriter>,
    passes: Mutex<BTreeMap<String, Pass>>,
}

/// One search for the expired records of a shadow bucket.
#[derive(Default)]
struct Pass {
    begun_millis: u64,
    /// Where to continue, or `None` if the pass has ended.
    next: Option<Position>,
    /// The buckets of the records that stay.
    needed: BTreeSet<BucketId>,
}

impl Windows {
    pub(crate) fn new(sets: Arc<Sets>, buckets: Arc<Buckets>, writer: Arc<VersionWriter>) -> Self {
        Windows { sets, buckets, writer, passes: Mutex::default() }
    }

    /// Describes every name that has a window or recoverable data, sorted by name.
    pub(crate) async fn usage(&self) -> Result<Vec<Recoverable>, Error> {
        // The latest bucket of each name describes it. A live bucket is later than all deleted ones.
        let deleted = self.buckets.deleted(None).await?.into_iter();
        let mut latest: BTreeMap<_, _> = deleted.map(|it| (it.held.bucket.name.clone(), (it.held, true))).collect();
        for bucket in self.buckets.list().await? {
            latest.extend(self.buckets.current(&bucket.name).await?.map(|held| (bucket.name, (held, false))));
        }

        let now = self.sets.clock.now_millis();
        let mut all = Vec::new();
        for (bucket, (held, is_deleted)) in latest {
            let freed_millis = self.buckets.freed_millis(&bucket).await?.unwrap_or(0);
            let used = Usage::from(self.sets.count(BucketId::shadow_of(&bucket)));
            let window = held.recovery_window();
            if window.is_none() && used.objects == 0 {
                continue;
            }

            // The limit stops the writes of clients, which a deleted bucket does not get.
            let has_limit = window.is_some() && !is_deleted;
            let limit = if has_limit { held.quota().for_recoverable() } else { Default::default() };
            let earliest = freed_millis.max(held.bucket.created_millis);
            all.push(Recoverable {
                bucket,
                is_deleted,
                days: window.map(|window| window.days),
                versions: used.objects,
                bytes: used.bytes,
                limit_bytes: limit.bytes,
                limit_versions: limit.objects,
                is_at_limit: limit.is_reached_by(used) && !held.bucket.has_soft_limit,
                complete_since_millis: window.map(|window| window.start_millis(now).max(earliest)),
            });
        }
        Ok(all)
    }

    /// Lists the buckets that have had a name, oldest first, without what the failover groups say about them.
    pub(crate) async fn incarnations(&self, name: &str) -> Result<Vec<Incarnation>, Error> {
        // A bucket that is being deleted can be in both results, and counts as deleted.
        let current = self.buckets.current(name).await?;
        let deleted = self.buckets.deleted(Some(name)).await?;
        let current = current.filter(|held| deleted.iter().all(|it| it.held.bucket.id != held.bucket.id));
        let mut buckets = Vec::from_iter(deleted.into_iter().map(|it| (it.held, Some(it.deleted_millis))));
        buckets.extend(current.map(|held| (held, None)));

        let freed_millis = self.buckets.freed_millis(name).await?.unwrap_or(0);
        let now = self.sets.clock.now_millis();
        let mut all = Vec::new();
        for (held, deleted_millis) in buckets {
            let documents = self.buckets.stored_documents(held.bucket.id).await?;
            let changed =
                |kind: DocumentKind| Some((kind.name().into(), documents.get(&kind)?.document.stamp.hlc.millis()));
            all.push(Incarnation {
                id: held.bucket.id.0.to_string(),
                created_millis: held.bucket.created_millis,
                deleted_millis,
                complete_since_millis: held.recovery_window().map(|window| window.start_millis(now).max(freed_millis)),
                object_lock: held.bucket.lock.is_some(),
                settings_millis: RISKY.into_iter().filter_map(changed).collect(),
                owner: Some(Ownership {
                    user: held.bucket.owner.clone(),
                    team: held.team().cloned(),
                    assigned_millis: changed_at(&held, Setting::Team),
                }),
                ..Incarnation::default()
            });
        }
        Ok(all)
    }

    /// Returns the live or deleted bucket of a name that has this ID.
    async fn incarnation(&self, name: &str, id: &str) -> Result<StoredBucket, Error> {
        let deleted = self.buckets.deleted(Some(name)).await?.into_iter().map(|it| it.held);
        let mut all = deleted.chain(self.buckets.current(name).await?);
        all.find(|it| it.bucket.id.0.to_string() == id).ok_or(Error::NoSuchBucket(name.into()))
    }

    /// Lists the settings of a live or deleted bucket that have changed since a time. A bucket that was created later is
    /// compared with the one that had its name then.
    pub(crate) async fn setting_changes(
        &self,
        name: &str,
        id: &str,
        since_millis: u64,
    ) -> Result<Vec<SettingChange>, Error> {
        let held = self.incarnation(name, id).await?;
        if held.bucket.created_millis > since_millis {
            let deleted = self.buckets.deleted(Some(name)).await?;
            let then = incarnation_at(&deleted, since_millis, |it| it.held.bucket.created_millis);
            if let Some(former) = then.filter(|it| it.held.bucket.id != held.bucket.id) {
                let past = self.buckets.settings_at(&former.held, since_millis).await?;
                return self.buckets.changes_in_successor(&past, &held.bucket).await;
            }
        }
        Ok(self.buckets.settings_at(&held, since_millis).await?.changes)
    }

    /// Creates an empty bucket with the settings that a deleted one had at a time. To other sites it is a new bucket.
    pub(crate) async fn revive(&self, name: &str, incarnation: &str, as_of_millis: u64) -> Result<(), Error> {
        if self.buckets.current(name).await?.is_some() {
            return Err(Error::BucketExists);
        }
        let old = self.incarnation(name, incarnation).await?;
        let PastSettings { bucket, documents, .. } = self.buckets.settings_at(&old, as_of_millis).await?;

        let Bucket { versioning, is_versioning_requested, has_earlier_versioning, .. } = bucket;
        let empty =
            Bucket { is_versioning_requested, has_earlier_versioning, ..self.buckets.new_bucket(name, versioning) };
        let Bucket { lock, quota, is_quota_managed, encryption, owner, .. } = bucket;
        let bucket = Bucket { lock, quota, is_quota_managed, encryption, owner, ..empty };
        for stored in documents {
            self.buckets.revive_document(&bucket, &stored).await?;
        }

        let Sharing {
            mut stamps,
            owner,
            window,
            recovery,
            default_days,
            lengths,
            declared_days,
            in_doubt_at,
            team,
            ..
        } = Arc::unwrap_or_clone(old.sharing.unwrap_or_default());
        if bucket.lock.is_none() {
            // With the stamp of a later Object Lock, peers would read that it was disabled, and refuse the bucket.
            stamps.remove(&Setting::Lock);
        }
        let sharing = Sharing {
            stamps,
            owner,
            window,
            recovery,
            default_days,
            lengths,
            declared_days,
            in_doubt_at,
            team,
            ..Sharing::alone(&bucket)
        };
        let created = self.buckets.swap_shared_bucket(&bucket, &sharing, None).await;
        self.buckets.revivals.send_replace(());
        created.map_err(|error| if is_race(&error) { Error::BucketExists } else { error })
    }

    /// Returns how a version was permanently deleted from a bucket of this name, if its tombstone says so.
    pub(crate) async fn removal(&self, name: &str, key: &str, id: VersionId) -> Result<Option<Removal>, Error> {
        let deleted = self.buckets.deleted(Some(name)).await?.into_iter().map(|it| it.held);
        for held in Vec::from_iter(deleted.chain(self.buckets.current(name).await?)) {
            let tombstone = self.writer.packs.tombstone(&held.bucket, key, id).await?;
            if let Some(purge) = tombstone.as_ref().and_then(Version::purged) {
                return Ok(Some(Removal { millis: purge.hlc.millis(), is_by_lifecycle: purge.origin.is_lifecycle() }));
            }
        }
        Ok(None)
    }

    /// Frees one page of kept records before their time.
    pub(crate) async fn free(&self, request: Free) -> Result<Freed, Error> {
        let Free { bucket, before_millis, dry_run, after } = request;
        let has_shadow_bucket = self.buckets.freed_millis(&bucket).await?.is_some();
        if !has_shadow_bucket {
            // Nothing is kept, which is an error only if the name is unknown.
            return self.buckets.bucket_by_name(&bucket).await.map(|_| Freed::default());
        }

        // The history becomes incomplete up to this time, so it must not lie in the future.
        let before_millis = before_millis.min(self.sets.clock.present().millis());
        let is_first_page = after.is_none();
        if is_first_page {
            // A failure only counts some sent versions as unsent, and must not keep a full store from being freed.
            drop(Box::pin(self.writer.feed.free_sent(usize::MAX)).await);
        }

        let (records, next) = self.select(&bucket, after, |kept| kept.since_millis <= before_millis).await?;
        let notes = self.writer.feed.notes().await?;
        if !dry_run && !records.is_empty() {
            // This comes first, so that the history never counts as complete when it is not.
            self.buckets.note_shadow(&bucket, before_millis).await?;
            self.free_all(&records).await?;
            self.sets.settle_bucket(BucketId::shadow_of(&bucket)).await;
        }

        let mut freed = Freed { next, ..Freed::default() };
        for record in &records {
            if let Some(birth) = record.version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object) {
                freed.versions += 1;
                freed.bytes += birth.size_bytes;
                freed.unsent += u64::from(is_unsent(notes, &Kept::of(record)?));
            }
        }
        Ok(freed)
    }

    /// Frees what has outlived its window, for about `turn` in each shadow bucket. Returns whether work is left.
    pub(crate) async fn expire(&self, turn: Duration) -> Result<bool, Error> {
        let mut earlier = std::mem::take(&mut *self.passes.lock());
        for Bucket { name, .. } in self.buckets.list_shadows().await? {
            match self.continue_pass(&name, earlier.remove(&name).unwrap_or_default(), turn).await {
                Ok(pass) => drop(self.passes.lock().insert(name, pass)),
                Err(error) => worker::fail(
                    "Cannot free the data that has left a recovery window; it will be retried.",
                    format_args!("bucket {name}: {error}"),
                ),
            }
        }
        Ok(self.passes.lock().values().any(|pass| pass.next.is_some()))
    }

    /// Continues the pass over a shadow bucket for about `turn`, or begins the next one if that is due.
    async fn continue_pass(&self, name: &str, mut pass: Pass, turn: Duration) -> Result<Pass, Error> {
        let now = self.sets.clock.now_millis();
        let turn_begun = Instant::now();

        let has_ended = pass.next.is_none();
        if has_ended {
            // What only an ordered link needed is freed as soon as the link has sent it.
            let has_sent = self.buckets.current(name).await?.is_some_and(|it| self.writer.feed.take_sent(it.bucket.id));
            let is_due = now.abs_diff(pass.begun_millis) >= PASS_EVERY_MILLIS;
            if !has_sent && !is_due {
                return Ok(pass);
            }
            pass = Pass { begun_millis: now, ..Pass::default() };
        }

        let notes = self.writer.feed.notes().await?;
        let window_millis = self.window_millis(name).await?;
        loop {
            let mut incomplete_until: Option<u64> = None;
            let has_expired = |kept: &Kept| {
                let is_needed = kept.is_within_window(window_millis, now) || is_unsent(notes, kept);
                if is_needed {
                    pass.needed.insert(kept.bucket());
                } else if kept.is_limited {
                    incomplete_until = incomplete_until.max(Some(kept.since_millis));
                }
                !is_needed
            };
            let (expired, next) = self.select(name, pass.next.take(), has_expired).await?;
            if let Some(millis) = incomplete_until {
                // The window still covers that time. This comes first, so that the history never counts as complete when it is not.
                self.buckets.note_shadow(name, millis).await?;
            }
            self.free_all(&expired).await?;
            pass.next = next;

            if pass.next.is_none() {
                self.forget_buckets(name, &pass).await?;
                return Ok(pass);
            }
            if turn_begun.elapsed() >= turn {
                return Ok(pass);
            }
        }
    }

    /// Returns the length of a name's present recovery window, or 0 if it has none.
    async fn window_millis(&self, name: &str) -> Result<u64, Error> {
        Ok(self.buckets.recovery_window(name).await?.map_or(0, |window| window.millis_at(self.sets.clock.now_millis())))
    }

    /// Forgets the deleted buckets that a finished pass has found expired, and finally the shadow bucket.
    async fn forget_buckets(&self, name: &str, pass: &Pass) -> Result<(), Error> {
        debug_assert!(pass.next.is_none(), "only a whole pass knows which buckets are needed");
        let mut window_millis = self.window_millis(name).await?;
        for deleted in self.buckets.deleted(Some(name)).await? {
            // Without a time limit, a bucket stays for as long as its kept records do, so that empty ones do not pile up.
            let millis = |window: RecoveryWindow| window.limited_millis_at(deleted.deleted_millis);
            let until = deleted.deleted_millis + deleted.held.recovery_window().map_or(0, millis);
            let has_expired = until < pass.begun_millis;
            let has_kept_records = pass.needed.contains(&deleted.held.bucket.id);
            if has_expired && !has_kept_records {
                self.buckets.forget_deleted(&deleted.held.bucket).await?;
            } else if let Some(window) = deleted.held.recovery_window().filter(|window| window.is_unlimited()) {
                // A restore of that bucket needs its earlier settings.
                window_millis = window.millis_at(pass.begun_millis);
            }
        }

        let has_earlier_settings = self.buckets.free_earlier_settings(name, window_millis).await?;
        if has_earlier_settings {
            return Ok(());
        }

        // Tombstones count, because they are only collected while the bucket is listed.
        let is_empty = self.sets.scan(BucketId::shadow_of(name), "", None, 1, Depth::Latest).await?.keys.is_empty();
        if is_empty {
            self.buckets.forget_shadow(name).await?;
        }
        Ok(())
    }

    /// Returns the records in one page of a shadow bucket that `is_meant` selects, and where the next page starts.
    async fn select(
        &self,
        name: &str,
        after: Option<Position>,
        mut is_meant: impl FnMut(&Kept) -> bool,
    ) -> Result<(Vec<Record>, Option<Position>), Error> {
        let (records, next) =
            live_records(&self.sets, &[BucketId::shadow_of(name)], "", after.as_ref(), PAGE_MAX).await?;

        let mut selected = Vec::new();
        for record in records {
            if is_meant(&Kept::of(&record)?) {
                selected.push(record);
            }
        }
        Ok((selected, next))
    }

    async fn free_all(&self, records: &[Record]) -> Result<(), Error> {
        for some in records.chunks(AT_ONCE) {
            let results = join_all(some.iter().map(|record| self.writer.free_kept(record))).await;
            results.into_iter().try_for_each(|freed| freed)?;
        }
        Ok(())
    }
}
