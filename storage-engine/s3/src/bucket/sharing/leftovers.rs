//! Empties a bucket that a peer has deleted, if a recovery window makes that safe.
//!
//! The peer's links ended with its bucket, so its last permanent deletes never arrive. This store therefore lists what it
//! still has, and the peer answers with its tombstones, which are merged like any replica. What remains is locked, was
//! never seen by the peer, or was deleted there before the upgrade.
//!
//! Each message carries one page, outside the rounds, so other buckets do not wait for a large one.
use super::rounds::{AT_ONCE, Rounds};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::try_join_all;
use std::collections::HashMap;
use std::time::Duration;
use storage_core::shared_buckets::stream::{Leftovers, PAGE_VERSIONS};
use storage_model::version::{Hlc, Purges, Stamp, Version};
use storage_object::recovery_window::source_id;
use storage_object::{Error, ListMarker, ListPage, ListQuery, Objects};
use tokio::time::Instant;

/// The pause between two passes doubles up to this, because a real conflict can last for days.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// How far one bucket has been compared with the tombstones of one peer.
pub struct Sweep {
    pub local_id: String,
    /// The number of completed passes over the bucket. A later pass finds the changes that were still in flight to either site.
    pub passes: u32,
    after: Option<ListMarker>,
    due_at: Instant,
}

impl Sweep {
    pub fn new(local_id: String) -> Sweep {
        Sweep { local_id, passes: 0, after: None, due_at: Instant::now() }
    }

    pub fn is_due(&self) -> bool {
        self.due_at <= Instant::now()
    }
}

/// A page of local versions that was sent to the peer, whose tombstones have not arrived yet.
pub struct Asked {
    bucket: String,
    local_id: String,
    page: Result<ListPage, Error>,
}

/// Returns the next page of versions for which to request a peer's tombstones, if one is due.
pub async fn ask(rounds: &Rounds, peer: &str) -> Option<Leftovers> {
    let (bucket, local_id, ids, after) = {
        let mut state = rounds.state.lock();
        let peer = state.peers.get_mut(peer)?;
        peer.asked = None;
        let (name, sweep) = peer.sweeps.iter().filter(|(_, it)| it.is_due()).min_by_key(|(_, it)| it.due_at)?;
        let ids = peer.exchange.ours(name)?.bucket.as_ref()?.ids.clone();
        (name.clone(), sweep.local_id.clone(), ids, sweep.after.clone())
    };
    let query = ListQuery { after, limit: PAGE_VERSIONS, versions: true, ..ListQuery::default() };
    let page = Box::pin(rounds.handler.objects.reader.list(&bucket, query)).await;
    let entries = page.iter().flat_map(|page| &page.entries);
    let versions = entries.map(|it| (it.version.key.clone(), source_id(&it.version).to_string())).collect();
    rounds.state.lock().peers.get_mut(peer)?.asked = Some(Asked { bucket: bucket.clone(), local_id, page });
    Some(Leftovers { bucket, ids, versions })
}

/// Returns this store's tombstones for the versions that a peer has listed, if this site replicates that bucket to it.
pub async fn answer(rounds: &Rounds, peer: &str, asked: Leftovers) -> Result<Vec<String>, Error> {
    let notice = rounds.state.lock().peers.get(peer).and_then(|it| it.exchange.ours(&asked.bucket).cloned());
    if !notice.is_some_and(|ours| ours.consent.sends) {
        return Ok(Vec::new());
    }
    let objects = &rounds.handler.objects;
    let mut copies = objects.buckets.deleted_buckets(&asked.bucket).await?;
    // A site that only relays the deletion may still have its own copy.
    copies.extend(objects.buckets.stored_name(&asked.bucket).await?.held);
    copies.retain(|it| it.sharing.as_ref().is_some_and(|it| it.ids.keys().any(|id| asked.ids.contains_key(id))));
    let mut found = Vec::new();
    let Some(copy) = copies.last() else { return Ok(found) };
    for versions in asked.versions[..asked.versions.len().min(PAGE_VERSIONS)].chunks(AT_ONCE) {
        let reads =
            versions.iter().filter_map(|(key, id)| Some(objects.packs.tombstone(&copy.bucket, key, id.parse().ok()?)));
        let reads = try_join_all(reads);
        found.extend(reads.await?.into_iter().flatten().map(|it| BASE64_STANDARD.encode(it.to_bytes())));
    }
    Ok(found)
}

/// Applies the tombstones with which a peer has answered the last request. A peer on an earlier release sends none.
pub async fn take(rounds: &Rounds, peer: &str, purges: &[String]) {
    let asked = rounds.state.lock().peers.get_mut(peer).and_then(|it| it.asked.take());
    let Some(Asked { bucket, local_id, page }) = asked else { return };
    let applied = async { apply(&rounds.handler.objects, &bucket, &local_id, page?, purges).await }.await;
    if let Some(error) = applied.as_ref().err().filter(|error| !matches!(error, Error::NoSuchBucket(_))) {
        tracing::warn!(peer, bucket, %error, "Cannot empty a bucket that a peer has deleted; will retry.");
    }
    let state = &mut *rounds.state.lock();
    let sweep = state.peers.get_mut(peer).and_then(|it| it.sweeps.get_mut(&bucket));
    let Some(sweep) = sweep.filter(|it| it.local_id == local_id) else { return };
    (sweep.after, sweep.due_at) = (applied.unwrap_or_default(), Instant::now());
    if sweep.after.is_none() {
        sweep.due_at += Duration::from_secs(2u64.saturating_pow(sweep.passes)).min(PAUSE_MAX);
        sweep.passes += 1;
        state.due.insert(bucket);
    }
}

/// Deletes the versions of a page that have a tombstone, and returns where the next page begins.
async fn apply(
    objects: &Objects,
    bucket: &str,
    local_id: &str,
    page: ListPage,
    purges: &[String],
) -> Result<Option<ListMarker>, Error> {
    let decoded = purges.iter().filter_map(|text| Version::from_bytes(&BASE64_STANDARD.decode(text).ok()?).ok());
    let tombstones: &HashMap<_, _> = &decoded.map(|it| ((it.key.clone(), it.id), it)).collect();

    // A bucket that had no window before the upgrade got no permanent deletes then, and must not fetch them now.
    let held = objects.buckets.stored_name(bucket).await?.held;
    let upgraded_at = held.and_then(|held| held.sharing.as_ref()?.deletes_since).map(Hlc::from_bits);
    let is_earlier = move |purge: &Stamp| !purge.removes_marker() && upgraded_at.is_some_and(|at| purge.hlc < at);

    let remove = |mut version: Version| async move {
        if let Some(tombstone) = tombstones.get(&(version.key.clone(), source_id(&version))) {
            // A bucket that a lost site deleted during a forced failover stays, as a conflict.
            if tombstone.purges.iter().any(|(_, purge)| objects.coordinator.site_roles.may_be_late(bucket, purge)) {
                return Ok(());
            }
            if tombstone.purges.iter().all(|(_, purge)| is_earlier(purge)) {
                return Ok(());
            }
            version.purges = tombstone.purges.clone();
            version.later_guards.join(&tombstone.later_guards);
        } else if version.is_delete_marker()
            && objects
                .reader
                .versions(bucket, &version.key)
                .await?
                .iter()
                .all(|it| !it.is_live() || it.is_delete_marker())
        {
            // Each site's lifecycle rules write markers of their own. One that hides nothing is not a conflict.
            let stamp = Stamp::new(objects.clock.present(), objects.origin().clone());
            version.purges = Purges::one(version.guards(), stamp.removing(&version));
        } else {
            return Ok(());
        }
        Box::pin(objects.replicas.apply(&format!("{bucket}@{local_id}"), version, None, None)).await.map(drop)
    };
    // The markers go last, so that they uncover nothing.
    let (markers, data): (Vec<_>, Vec<_>) =
        page.entries.into_iter().map(|it| it.version).partition(Version::is_delete_marker);
    for versions in data.chunks(AT_ONCE).chain(markers.chunks(AT_ONCE)) {
        try_join_all(versions.iter().cloned().map(remove)).await?;
    }
    Ok(page.next)
}
