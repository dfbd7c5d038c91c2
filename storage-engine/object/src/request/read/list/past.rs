//! Lists a bucket as it was at an earlier time, by feeding [`ListWalk`] with the versions that existed then.
//!
//! It skips the key ranges in which an earlier listing has found nothing for that time, as the listing of a live bucket does.
use super::{KEYS_AT_FIRST, KEYS_AT_ONCE, ListMarker, ListPage, ListQuery, ListWalk, deleted, is_slow_scan};
use crate::Error;
use crate::metadata::bucket::state::DAY_MILLIS;
use crate::request::read::Reader;
use crate::request::read::history::scan_together_except;
use crate::request::read::past::PastBucket;
use crate::set::quiet::Sought;
use crate::set::scan::ScannedKey;
use crate::set::union::order;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, VersionId};
use tokio::time::Instant;

impl Reader {
    /// Lists from these keys, so that views can skip the deleted keys that follow them.
    pub(crate) async fn pass_deleted_keys_in_views(self: &Arc<Self>, from: &[(BucketId, String)]) -> Result<(), Error> {
        if from.is_empty() {
            return Ok(());
        }
        let buckets: BTreeMap<_, _> = self.buckets.list().await?.into_iter().map(|it| (it.id, it)).collect();

        // A time after the deletes that arrive meanwhile finds the ranges that hold for all later views.
        let at_millis = self.sets.clock.present().millis() + DAY_MILLIS;
        for (id, key) in from {
            let Some(bucket) = buckets.get(id) else { continue };
            if self.buckets.recovery_window(&bucket.name).await?.is_none() {
                continue;
            }
            let view = self.view_of(bucket.clone(), Some(bucket.clone()), at_millis).await?;
            let after = Some(ListMarker { key: key.clone(), version: None });
            view.walk(ListQuery { after, limit: 1, ..ListQuery::default() }, "", Duration::MAX).await?;
        }
        Ok(())
    }
}

impl PastBucket {
    /// Returns one page of a listing, as if all keys began with `within`. It ends early, and may be empty, if it is still passing
    /// other keys after `time`. The same query gets further the next time.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn list(&self, list: ListQuery, within: &str, time: Duration) -> Result<ListPage, Error> {
        let mut between_batches = None;
        if let Some(current) = &self.current {
            between_batches = Some(self.reader.buckets.batches.listing(current, &list.prefix).await?);
        }
        let mut page = self.walk(list, within, time).await?;
        drop(between_batches);

        self.reader.add_cold_copies(&self.bucket, &mut page).await?;
        Ok(page)
    }

    async fn walk(&self, list: ListQuery, within: &str, time: Duration) -> Result<ListPage, Error> {
        // If neither prefix begins with the other, the walk takes none of the scanned keys.
        let prefix = if list.prefix.starts_with(within) { list.prefix.clone() } else { within.to_owned() };
        let marker = list.after.clone();
        let mut walk = ListWalk::new(list);
        if walk.list.limit == 0 {
            return Ok(ListPage::default());
        }
        if let Some(ListMarker { key, version: Some(id) }) =
            marker.as_ref().filter(|it| walk.list.versions && it.key.starts_with(&prefix))
        {
            self.take_versions(key, Some(*id), &mut walk).await?;
        }

        let begun = Instant::now();
        let mut after = marker.map(|marker| marker.key);
        let mut chunk = if walk.list.delimiter.is_some() { KEYS_AT_FIRST } else { KEYS_AT_ONCE };
        chunk = chunk.min(walk.list.limit + 1);
        while !walk.more {
            if let Some(under) = walk.seek(after.as_deref()) {
                after = Some(under);
                chunk = chunk.min(KEYS_AT_FIRST);
            }
            let Some(through) = self.take_keys(&prefix, after, chunk, &mut walk).await? else { break };

            // The next page would take such a key for a common prefix that is finished.
            let can_end_here = walk.common_prefix(&through) != Some(&through);
            if !walk.more && can_end_here && begun.elapsed() >= time {
                walk.last.get_or_insert(ListMarker { key: through.clone(), version: None });
                walk.more = true;
            }
            after = Some(through);
            chunk = (chunk * 2).clamp(KEYS_AT_FIRST, KEYS_AT_ONCE);
        }
        Ok(walk.end())
    }

    /// Adds about `chunk` keys to the page, and records the runs of those that the view does not show. Returns the last key that
    /// is covered, unless the scan has reached the end.
    async fn take_keys(
        &self,
        prefix: &str,
        mut after: Option<String>,
        chunk: usize,
        walk: &mut ListWalk,
    ) -> Result<Option<String>, Error> {
        let (sets, sources) = (&self.reader.sets, self.sources());
        let sought = Sought::Past { shadow: sources[sources.len() - 1], versions: walk.list.versions };

        // A node that only reads does not see the writes.
        let may_skip = !sets.first().is_read_only_node();
        let watch = may_skip.then(|| sets.skipped.skip(sources[0], sought, prefix, &mut after, self.at_millis));
        let skipped = watch.as_ref().map(|watch| watch.ranges_ahead(prefix, chunk)).unwrap_or_default();

        // Where a live listing has found no versions, only the shadow bucket can have any.
        let mut starts: Vec<_> = sources.iter().map(|bucket| (*bucket, after.clone())).collect();
        if may_skip && let Some(current) = &self.current {
            drop(sets.skipped.skip(current.id, Sought::Versions, prefix, &mut starts[0].1, 0));
        }

        let asked = Instant::now();
        let (mut keys, through) = scan_together_except(sets, starts, prefix, chunk, &skipped).await?;
        let is_slow = is_slow_scan(sets, asked.elapsed(), keys.len());

        // A key that the page does not need counts as shown.
        let mut passed = Vec::with_capacity(keys.len());
        for (key, scanned) in &mut keys {
            let mut hidden = None;
            if !walk.more && !walk.has_listed_prefix_of(key) {
                scanned.records.retain(|record| record.version.is_live());
                let span = self.span_if_hidden(scanned, walk)?;
                let is_shown = self.take_key(key, std::mem::take(scanned), walk).await?;
                hidden = (!is_shown).then_some(span);
            }
            passed.push((key.as_str(), hidden));
        }

        // A new offset drops the ranges, and a listing that began before it must not bring them back.
        let has_present_clocks = self.has_present_clocks().await?;
        if has_present_clocks && let Some(watch) = watch {
            let mut runs = deleted::runs(&passed, &skipped);
            if is_slow {
                runs.push(deleted::leading_gap(&passed, through.as_deref(), &skipped, prefix));
            }
            watch.found_all(runs);
        }
        Ok(through)
    }

    /// Returns the times at which no view shows a key with these live records, provided that this one does not.
    fn span_if_hidden(&self, scanned: &ScannedKey, walk: &ListWalk) -> Result<Range<u64>, Error> {
        let (records, at) = (&scanned.records, self.at_millis);

        // A key that is deleted now has been so since the store last changed it. Records that the scan has left out may have
        // changed until now, which matters unless a delete marker hides them all.
        let latest = records.iter().find(|record| !record.bucket.is_shadow());
        let is_deleted = latest.is_none_or(|latest| !walk.shows(std::slice::from_ref(latest)));
        if is_deleted {
            let has_unread = scanned.has_more && date_of_newest(records).is_none();
            let unread = if has_unread { self.reader.sets.clock.tick(Hlc::ZERO) } else { Hlc::ZERO };
            let changes = records.iter().map(|record| record.changed_at().max(record.version.max_hlc()));
            let changed = changes.fold(unread, Hlc::max).millis();

            let marker = self.reading().entries(latest.cloned().into_iter().collect())?;
            let since = marker.iter().map(|it| it.entry.added_at()).fold(changed, u64::max);
            if since <= at {
                return Ok(since..u64::MAX);
            }
        }

        // A key that was written later is absent until its first version.
        let may_be_later = records.iter().all(|record| date(record).is_some_and(|date| date.millis() > at));
        if may_be_later && !scanned.has_more {
            let entries = self.reading().entries(records.clone())?;
            let first = entries.iter().map(|it| it.entry.added_at()).min().unwrap_or(u64::MAX);
            if first > at {
                return Ok(0..first);
            }
        }
        Ok(at..at + 1)
    }

    /// Adds a key with these live records to the page. Returns whether the view shows it.
    async fn take_key(&self, key: &str, scanned: ScannedKey, walk: &mut ListWalk) -> Result<bool, Error> {
        let needs_every_version = walk.list.versions && walk.common_prefix(key).is_none();
        if scanned.has_more && needs_every_version {
            return self.take_versions(key, None, walk).await;
        }

        // If the newest version of all existed, it was current, whichever older ones the scan has left out.
        let newest = date_of_newest(&scanned.records);
        let mut existing: Vec<Record> = self.existing(scanned.records)?.into_iter().map(|it| it.record).collect();
        let has_newest = newest.is_some() && existing.first().and_then(date) == newest;
        if scanned.has_more && !has_newest {
            existing = self.current_version(key).await?.into_iter().map(|it| it.record).collect();
        }

        let is_shown = walk.shows(&existing);
        walk.take(key, existing);
        Ok(is_shown)
    }

    /// Adds the versions of a key that are older than `marker` to the page, until it is full. Returns whether the key had any
    /// version.
    async fn take_versions(&self, key: &str, marker: Option<VersionId>, walk: &mut ListWalk) -> Result<bool, Error> {
        let latest = self.current_version(key).await?.map(|it| it.record.id());
        if latest.is_none() {
            return Ok(false);
        }

        // If the marker's version is unknown, its key is repeated rather than partly skipped.
        let mut below = None;
        if let Some(id) = marker {
            below = self.version(key, id).await?.and_then(|it| order(&it.record).cloned());
        }

        let mut cursor = self.cursor(below.as_ref().map_or(self.end(), |order| order.hlc));
        while let Some(page) = self.page_of_key(key, &mut cursor, walk.entries_left() + 1).await? {
            let records = page.into_iter().map(|it| it.record);
            let older = records.filter(|record| below.is_none() || order(record) < below.as_ref());
            walk.add_records(key, older.collect(), latest);
            if walk.more {
                break;
            }
        }
        Ok(true)
    }
}

fn date(record: &Record) -> Option<Hlc> {
    order(record).map(|order| order.hlc)
}

/// Returns the date of a key's latest live version, unless a kept record is as new. `records` has the newest of both kinds.
fn date_of_newest(records: &[Record]) -> Option<Hlc> {
    let latest = |is_kept: bool| records.iter().filter(|it| it.bucket.is_shadow() == is_kept).filter_map(date).max();
    latest(false).filter(|live| Some(*live) > latest(true))
}
