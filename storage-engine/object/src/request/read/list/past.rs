//! Lists a bucket as it was at an earlier time, by feeding [`ListWalk`] with the versions that existed then.
use super::{KEYS_AT_FIRST, KEYS_AT_ONCE, ListMarker, ListPage, ListQuery, ListWalk};
use crate::Error;
use crate::request::read::history::scan_together;
use crate::request::read::past::PastBucket;
use crate::set::scan::ScannedKey;
use crate::set::union::order;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::time::Instant;

impl PastBucket {
    /// Returns one page of a listing, as if all keys began with `within`. It ends early, and may be empty, if it is still passing
    /// other keys after `time`.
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

        let (sets, sources, begun) = (&self.reader.sets, self.sources(), Instant::now());
        let mut after = marker.map(|marker| marker.key);
        let mut chunk = if walk.list.delimiter.is_some() { KEYS_AT_FIRST } else { KEYS_AT_ONCE };
        chunk = chunk.min(walk.list.limit + 1);
        while !walk.more {
            if let Some(under) = walk.seek(after.as_deref()) {
                after = Some(under);
                chunk = chunk.min(KEYS_AT_FIRST);
            }
            let (keys, through) = scan_together(sets, &sources, &prefix, after.as_deref(), chunk).await?;
            for (key, scanned) in keys {
                if !walk.more && !walk.has_listed_prefix_of(&key) {
                    self.take_key(&key, scanned, &mut walk).await?;
                }
            }
            let Some(through) = through else { break };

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

    async fn take_key(&self, key: &str, mut scanned: ScannedKey, walk: &mut ListWalk) -> Result<(), Error> {
        let needs_every_version = walk.list.versions && walk.common_prefix(key).is_none();
        let existing = if !scanned.has_more {
            scanned.records.retain(|record| record.version.is_live());
            self.existing(scanned.records)?
        } else if needs_every_version {
            return self.take_versions(key, None, walk).await;
        } else {
            self.current_version(key).await?.into_iter().collect()
        };
        walk.take(key, existing.into_iter().map(|it| it.record).collect());
        Ok(())
    }

    /// Adds the versions of a key that are older than `marker` to the page, until it is full.
    async fn take_versions(&self, key: &str, marker: Option<VersionId>, walk: &mut ListWalk) -> Result<(), Error> {
        let latest = self.current_version(key).await?.map(|it| it.record.id());

        // If the marker's version is unknown, its key is repeated rather than partly skipped.
        let mut below = None;
        if let Some(id) = marker {
            below = self.version(key, id).await?.and_then(|it| order(&it.record).cloned());
        }

        let mut from = below.as_ref().map_or(self.end(), |order| order.hlc);
        loop {
            let (page, rest) = self.page_of_key(key, from, walk.entries_left() + 1).await?;
            let records = page.into_iter().map(|it| it.record);
            let older = records.filter(|record| below.is_none() || order(record) < below.as_ref());
            walk.add_records(key, older.collect(), latest);
            match rest {
                Some(rest) if !walk.more => from = rest,
                _ => return Ok(()),
            }
        }
    }
}
