//! Lists the writes of a lost site that arrived only after a forced failover.
//!
//! The site that forced it reads its change feed from where that ended then. Any other site reads the whole feed and goes by
//! timestamps, so it may also list writes that arrived in time.
use isthmus_report::failover::{LateWrite, LateWrites};
use isthmus_routes::error::AdminError;
use isthmus_store::{Cursor, Error, FeedBatch, Interest, Store};
use std::collections::BTreeSet;
use std::time::Duration;
use storage_model::version::{Origin, Version};
use storage_object::site_roles::{Group, Outage};
use tokio::time::{Instant, timeout};

/// The changes that are read at once. A page ends once it has as many writes, or has taken this long.
const BATCH: usize = 256;
const PAGE_TIME: Duration = Duration::from_secs(3);

/// Returns when `origin` created or changed a version, if that write was late.
fn late_at(version: &Version, origin: &Origin, outage: &Outage) -> Option<u64> {
    let birth = version.birth.iter().map(|it| (&it.order.origin, it.order.hlc));
    let stamps = version.tags.iter().map(|it| &it.stamp).chain(version.access.iter().map(|it| &it.stamp));
    let purges = version.purges.iter().map(|(_, it)| (&it.origin, it.hlc));
    let all = birth.chain(stamps.map(|it| (&it.origin, it.hlc))).chain(purges);
    let times = Vec::from_iter(all.filter(|(by, _)| *by == origin).map(|(_, hlc)| hlc.millis()));
    let at = times.iter().copied().filter(|at| outage.returned_at.is_none_or(|end| *at <= end)).max()?;
    // A multipart upload is dated before its completion. If nothing else has put it into the feed, it was late nevertheless.
    let has_arrived_late =
        outage.feed_end.is_some() && version.is_wholly_of(origin) && times.iter().all(|it| *it <= at);
    (has_arrived_late || outage.missing_since.is_none_or(|since| at >= since)).then_some(at)
}

/// Reads the next changes, unless `origin` has made none after the cursor.
async fn read(
    store: &dyn Store,
    bucket: &str,
    cursor: Option<&Cursor>,
    origin: &Origin,
) -> Result<Option<FeedBatch>, Error> {
    let interest = Interest { made_at: Some(origin.clone()), ..Interest::default() };
    if store.backlog(bucket, cursor, &interest).await?.versions == 0 {
        return Ok(None);
    }
    let batch = timeout(PAGE_TIME, store.changes(bucket, cursor, BATCH)).await;
    batch.map_err(|_| Error::Unavailable(format!("the change feed of bucket {bucket} is stalled")))?.map(Some)
}

/// Lists one page. A position is a bucket, a cursor in hexadecimal and whether the feed is read from its beginning.
pub(super) async fn page(
    store: &dyn Store,
    own: &Group,
    site: &str,
    buckets: &BTreeSet<String>,
    after: Option<&str>,
) -> Result<LateWrites, AdminError> {
    let outage = own.outages.get(site).cloned();
    let mut outage = outage.ok_or_else(|| AdminError::NotFound(format!("no failover was forced without {site}")))?;
    let decode =
        |text: &str| hex::decode(text).ok().filter(|bytes| !bytes.is_empty()).map(|bytes| Cursor(bytes.into()));
    let position = Vec::from_iter(after.unwrap_or("//false").split('/'));
    let &[first, resumed, is_whole] = position.as_slice() else {
        return Err(AdminError::Invalid("invalid position: pass the one that the previous page returned".into()));
    };
    outage.feed_end.take_if(|_| is_whole == "true");
    let origin = Origin::new(site);
    let began = Instant::now();
    let mut writes = Vec::new();
    for bucket in buckets.range(first.to_owned()..) {
        let mut cursor = if bucket == first { decode(resumed) } else { outage.feed_end.as_deref().and_then(decode) };
        loop {
            if writes.len() >= BATCH || began.elapsed() >= PAGE_TIME {
                let next =
                    format!("{bucket}/{}/{}", hex::encode(cursor.unwrap_or_default().0), outage.feed_end.is_none());
                return Ok(LateWrites { writes, next: Some(next) });
            }
            let found = read(store, bucket, cursor.as_ref(), &origin).await;
            let batch = match found {
                Ok(Some(batch)) => batch,
                Ok(None) | Err(Error::NoSuchBucket(_)) => break,
                Err(Error::Expired) if cursor.is_some() => {
                    (cursor, outage.feed_end) = (None, None);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            cursor = Some(batch.cursor);
            for event in batch.events {
                let version = event.version;
                let Some(written_at) = late_at(&version, &origin, &outage) else { continue };
                let since = version.birth.as_ref().map(|birth| birth.order.hlc);
                let newer = store.versions_since(bucket, &version.key, since).await?;
                writes.push(LateWrite {
                    site: site.into(),
                    bucket: bucket.clone(),
                    version_id: version.id.to_string(),
                    written_at,
                    is_delete: version.is_delete_marker() || version.purged().is_some(),
                    is_latest: newer.first().is_some_and(|latest| latest.id == version.id),
                    key: version.key,
                });
            }
        }
    }
    Ok(LateWrites { writes, next: None })
}
