//! Lists and accepts the writes of a lost site that arrived only after a forced failover.
//!
//! The site that forced it reads its change feed from where that ended then. Any other site reads the whole feed and goes by
//! timestamps, so it may also list writes that arrived in time.
use crate::operations::restore::versions_read_alike;
use crate::state::outages::window_start;
use isthmus_drill::is_canary;
use isthmus_report::consistency::ReplicaState;
use isthmus_report::failover::{LateWrite, LateWrites};
use isthmus_report::history::exact_time;
use isthmus_report::received::Received;
use isthmus_routes::error::AdminError;
use isthmus_store::{Cursor, Error, FeedBatch, Interest, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::feed::sets::StoreCursor;
use storage_model::version::{Birth, Origin, Version};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::pools::PoolState;
use storage_object::recovery::source_id;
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
    // Only a reader that starts at the beginning meets the versions that a drain has moved since the failover.
    let retired = StoreCursor::parse(outage.feed_end.as_deref().and_then(decode).as_ref()).unwrap_or_default().retired;
    let pools = store.health().await?.map(|health| health.pools).unwrap_or_default();
    let has_moved = pools.iter().any(|pool| pool.state != PoolState::Active && !retired.contains(&pool.id));
    outage.feed_end.take_if(|_| is_whole == "true" || has_moved);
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

/// Adds a version that repeats `wanted`, or else a delete marker, if the key's latest version is still `current`.
pub(crate) async fn write_again(
    store: &dyn Store,
    bucket: &str,
    key: &str,
    current: Option<&Version>,
    wanted: Option<&Version>,
) -> Result<Restored, Error> {
    let expected = current.and_then(|it| Some(it.birth.as_ref()?.order.clone()));
    let object = wanted.filter(|it| !it.is_delete_marker());
    let source =
        object.map_or(RestoreSource::Marker, |it| RestoreSource::Stored { bucket: bucket.into(), id: source_id(it) });
    store.restore_version(Restore { bucket: bucket.into(), key: key.into(), expected, source, tags: None }, None).await
}

/// Gives the keys in one page of late writes the state that they last had at `site`. Returns a write of each changed key.
pub(super) async fn accept(
    store: &dyn Store,
    own: &Group,
    site: &str,
    target: &str,
    after: Option<&str>,
) -> Result<LateWrites, AdminError> {
    let (bucket, prefix) = target.split_once('/').unwrap_or((target, ""));
    let refuse = |why: String| Err(AdminError::Conflict(why));
    let Some(outage) = own.outages.get(site).filter(|it| it.feed_end.is_some()) else {
        return refuse(format!("only the site that forced a failover without {site} can accept its late writes"));
    };
    let Some(returned_at) = outage.returned_at else {
        return refuse(format!("{site} has not delivered all its late writes yet; see `isthmus status` there"));
    };
    store.bucket(bucket).await?;
    if !own.buckets().contains(bucket)
        || window_start(store, bucket).await?.is_none_or(|start| start > outage.forced_at)
    {
        return refuse(format!(
            "bucket {bucket} is not in the group, or no recovery window reaches back to the failover"
        ));
    }
    let was_there = |version: &&Version| {
        version.birth.as_ref().is_some_and(|Birth { order, .. }| {
            order.hlc.millis() <= if order.origin.as_str() == site { returned_at } else { outage.forced_at }
        })
    };
    let mut found = page(store, own, site, &BTreeSet::from([bucket.to_owned()]), after).await?;
    found.writes.retain(|write| write.key.starts_with(prefix));
    for write in std::mem::take(&mut found.writes) {
        let versions = store.versions_of(bucket, &write.key).await?;
        let (current, wanted) = (versions.first(), versions.iter().find(was_there));
        if !versions_read_alike(wanted, current) {
            if write_again(store, bucket, &write.key, current, wanted).await? != Restored::Written {
                return refuse(format!("a client is writing to {target}; stop it, and repeat the command"));
            }
            found.writes.push(write);
        }
    }
    Ok(found)
}

/// Returns the commands that restore each bucket which a `lost` writer replicated out of order to its last complete time.
pub(super) fn restores(own: &Group, lost: &BTreeSet<String>, received: &[Received]) -> Vec<String> {
    let was_writer = |site: &String| own.term.active.as_ref().is_none_or(|active| active == site);
    let buckets =
        received.iter().filter(|it| lost.contains(&it.site) && was_writer(&it.site)).flat_map(|it| &it.buckets);
    let mut times = BTreeMap::new();
    for it in buckets.filter(|it| it.state != ReplicaState::Consistent && own.buckets().contains(&it.bucket)) {
        let time = times.entry(it.bucket.as_str()).or_insert(it.until);
        *time = it.until.min(*time);
    }
    let command = |(bucket, until): (&str, Option<u64>)| match until {
        // The bucket has what was written before that millisecond, and a restore includes its own.
        Some(at) => {
            format!("isthmus bucket restore {bucket} --to {} --timeout 10s --yes", exact_time(at.saturating_sub(1)))
        }
        None => format!("isthmus bucket restore {bucket}  # no complete time is known; this shows the history"),
    };
    times.into_iter().filter(|(bucket, _)| !is_canary(bucket)).map(command).collect()
}
