//! Lets a peer read the history of a bucket, for `isthmus bucket restore --from`, and bring back this site's own settings.
//!
//! A peer may read the past of what it may read now. A member also may after the bucket was deleted at either site.
use super::SiteReceiver;
use crate::error::is_unknown_request;
use crate::inbound::read::lend::PeerReader;
use crate::monitoring::received::Receipts;
use crate::operations::restore::history::{OVERVIEW_TOPIC, OWN_SETTINGS_TOPIC, Overview, PAGE_TOPIC};
use futures::{FutureExt, TryStreamExt};
use isthmus_backend::Error;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use std::sync::Arc;
use storage_model::version::Birth;
use storage_object::recovery_window::{Entry, HistoryPage, HistoryQuery, Position, RemoteClock};

/// Registers the handlers of a peer's requests for history.
pub(crate) fn serve(receiver: &Arc<SiteReceiver>, received: Arc<Receipts>, channel: &SiteChannel) {
    let refusal = |error: Error| match error {
        Error::Invalid(_) | Error::NoSuchBucket(_) => CallError::Refused(error.to_string()),
        _ => CallError::Unavailable(error.to_string()),
    };

    let site = receiver.clone();
    channel.serve(PAGE_TOPIC, move |caller: Caller, query: HistoryQuery| {
        page(site.clone(), caller, query).map(move |page| page.map_err(refusal)).boxed()
    });

    let site = receiver.clone();
    channel.serve(OVERVIEW_TOPIC, move |caller: Caller, bucket: String| {
        let (site, received_until) = (site.clone(), received.until(&caller.peer, |name| name == bucket));
        let overview = async move {
            reader(&site, &caller.peer, &bucket).await?;
            let free_bytes = site.store.health().await?.and_then(|it| it.forecast).map(|it| it.free_bytes);
            let incarnations = RecoverableData(&*site.store).incarnations(&bucket).await?;
            Ok::<_, Error>(Overview { incarnations, received_until, free_bytes })
        };
        overview.map(move |overview| overview.map_err(refusal)).boxed()
    });

    let site = receiver.clone();
    channel.serve(OWN_SETTINGS_TOPIC, move |caller: Caller, (bucket, as_of): (String, u64)| {
        revive_own_settings(site.clone(), caller, bucket, as_of).map(move |done| done.map_err(refusal)).boxed()
    });
}

/// Restores this site's own settings of a bucket as of a time, at a peer's request. The peer must be a member that may
/// write the bucket, because only such a member can have recreated it.
async fn revive_own_settings(site: Arc<SiteReceiver>, caller: Caller, bucket: String, as_of: u64) -> Result<(), Error> {
    let grant = site.members.with(&caller.peer, |it, _| it.grant(&bucket, None));
    if grant.flatten().is_none() {
        return Err(Error::Invalid(format!("bucket {bucket} is not shared with {}", caller.peer)));
    }
    RecoverableData(&*site.store).revive_own_settings(&bucket, as_of).await
}

/// Returns what a peer may read of a bucket's history.
pub(super) async fn reader(site: &SiteReceiver, peer: &str, bucket: &str) -> Result<PeerReader, Error> {
    let refusal = || Error::Invalid(format!("bucket {bucket} is not replicated with {peer}"));
    let reader = site.reader(peer, bucket, false).await?.ok_or_else(refusal)?;
    if reader.has_access() {
        return Ok(reader);
    }

    // A deleted bucket has no derived grant any more, so a member's grant is taken from its SiteReplication.
    let member = site.members.with(peer, |member, _| member.clone());
    let member = member.filter(|member| !member.is_suspended).ok_or_else(refusal)?;

    // A bucket that exists and is not shared may be another one of that name, so this site's own writes stay hidden.
    let shows_own = member.sends && matches!(site.store.bucket(bucket).await, Err(Error::NoSuchBucket(_)));
    Ok(reader.granting(member.grant(bucket, None).ok_or_else(refusal)?, shows_own))
}

/// Returns the next page of history that has entries which the peer may see, with the times of the peer's clock.
async fn page(site: Arc<SiteReceiver>, caller: Caller, mut query: HistoryQuery) -> Result<HistoryPage, Error> {
    let reader = reader(&site, &caller.peer, &query.bucket).await?;
    let clock = match RecoverableData(&*site.store).peer_clock(&caller.site).await {
        // A store of release 0.4.0 knows no offsets.
        Err(error) if is_unknown_request(&error, "peer_clock") => RemoteClock::default(),
        clock => clock?,
    };
    loop {
        let HistoryPage { entries, next } = RecoverableData(&*site.store).history(query.clone()).await?;
        let listed = |it: Entry| Some(Entry { version: reader.listable(&query.bucket, it.version)?, ..it });
        let mut entries = Vec::from_iter(entries.into_iter().filter_map(listed));
        entries.iter_mut().for_each(|entry| entry.convert_to(&clock));

        // The position must not reveal a key that the peer may not know.
        match (next, entries.last().map(|last| last.version.key.clone())) {
            (Some(next), None) => query.after = Some(next),
            (Some(next), Some(last)) if next.key != last => {
                return Ok(HistoryPage { entries, next: Some(Position::after(&last)) });
            }
            (next, _) => return Ok(HistoryPage { entries, next }),
        }
    }
}

/// Serves a range of a version's data, even if it was permanently deleted.
pub(super) async fn read(site: &SiteReceiver, peer: &str, read: ReadRequest) -> Result<ReadAnswer, Error> {
    let ReadRequest { bucket, key, version_id: Some(id), offset, bytes, .. } = read else {
        return Ok(ReadAnswer::Nothing);
    };

    let reader = reader(site, peer, &bucket).await?;
    let store = RecoverableData(&*site.store);
    let found = store.entry(&bucket, &key, id).await?.and_then(|entry| reader.listable(&bucket, entry.version));
    let Some(version) = found else { return Ok(ReadAnswer::Nothing) };

    let end = offset.saturating_add(bytes.into()).min(version.birth.as_ref().map_or(0, Birth::sent_bytes));
    let chunks: Vec<_> =
        store.read(&bucket, &key, id, offset.min(end)..end).await?.try_collect().await.map_err(Error::Body)?;
    Ok(ReadAnswer::Version { version: Box::new(version), bytes: chunks.concat().into() })
}
