//! Runs single steps of an erasure, here and at peers. `round` and `job` decide which steps run.
//!
//! A peer may erase only where its administrators are administrators anyway. Any other peer of the bucket just learns how much is
//! left, and a member or former peer whether there is such a bucket.
pub mod job;
pub mod round;

use super::{Removal, partners, step_of};
use crate::Replicator;
use crate::error::AdminError;
use isthmus_backend::recovery_window::{Erase, Erased, RecoverableData};
use isthmus_peer::channel::{CallError, Caller};
use isthmus_report::recoverable::RemovalStep;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const TOPIC: &str = "erase";
const STEP_TIMEOUT: Duration = Duration::from_secs(100);

/// What a peer's request to erase may do at this site.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Permission {
    Erase,
    /// The peer learns how much is left, but only an administrator of this site can erase that.
    Count,
    /// The peer learns only that there is no such bucket, if that is so.
    LearnAbsence,
    Nothing,
}

impl Removal {
    fn more_keys(&self) -> Result<Vec<String>, AdminError> {
        let keys = self.more_keys.as_deref().map_or(Ok(Vec::new()), serde_json::from_str);
        keys.map_err(|_| AdminError::Invalid("invalid more_keys: expected a JSON array of strings".into()))
    }
}

/// Runs one step of an erasure, here or at the peer that the request names.
pub async fn erase(replicator: &Replicator, mut asked: Removal) -> Result<RemovalStep, AdminError> {
    match asked.peer.take() {
        Some(peer) => erase_at(replicator, &peer, asked).await,
        None => erase_for_administrator(replicator, asked).await,
    }
}

async fn erase_for_administrator(replicator: &Replicator, asked: Removal) -> Result<RemovalStep, AdminError> {
    let mut step = erase_here(replicator, asked).await?;

    // A member may have had the bucket before an earlier release excluded it, which left no record.
    let set = replicator.links.applied();
    for name in replicator.members.select(|it, _| set.peers.contains_key(&it.peer).then(|| it.peer.clone())) {
        step.peers.insert(partners::site_of(&set, &name), name);
    }

    let all = set.peers.keys().chain(set.foreign.keys());
    step.unrelated = all.filter(|name| !step.peers.values().any(|asked| asked == *name)).cloned().collect();
    Ok(step)
}

/// Asks a peer to run one step in its copy of the bucket.
async fn erase_at(replicator: &Replicator, peer: &str, mut asked: Removal) -> Result<RemovalStep, AdminError> {
    let set = replicator.links.applied();

    // The copy can have another name, which the present rules know, or else the record of the former ones.
    let links = set.links_of(&replicator.site).filter(|(it, to)| it.bucket == asked.bucket && to.peer == peer);
    let mut names = Vec::from_iter(BTreeSet::from_iter(links.map(|(_, to)| to.bucket.clone())));
    if names.len() > 1 {
        let names = names.join(", ");
        return Err(AdminError::Conflict(format!(
            "rules fill its buckets {names}; erase the versions in each of them"
        )));
    }
    if let Some(name) = names.pop() {
        asked.bucket = name;
    } else if let Some(name) = partners::of(replicator, &asked.bucket).await?.remove(&partners::site_of(&set, peer)) {
        asked.bucket = name;
    }

    let bucket = &asked.bucket;
    if set.foreign.contains_key(peer) {
        return Err(AdminError::Conflict(format!(
            "it is an external store; delete the versions in its bucket {bucket}"
        )));
    }
    if !set.peers.contains_key(peer) {
        return Err(AdminError::Conflict(format!("it is no longer a peer; erase the versions in its bucket {bucket}")));
    }

    let answer = replicator.channel.call(peer, TOPIC, &asked, STEP_TIMEOUT).await;
    answer.map_err(|error| match error {
        CallError::Refused(_) | CallError::Unsupported => AdminError::Conflict(error.to_string()),
        CallError::Unreachable(_) | CallError::Unavailable(_) => AdminError::Unavailable(error.to_string()),
    })
}

/// Runs one step in this site's store, and names the sites that may have the objects too.
async fn erase_here(replicator: &Replicator, asked: Removal) -> Result<RemovalStep, AdminError> {
    let step = asked.step()?;
    let more_keys = asked.more_keys()?;

    // A site that no longer replicates the bucket still has what it received.
    let set = replicator.links.applied();
    let mut peers = peers_of(replicator, &asked.bucket, None);
    for site in partners::of(replicator, &asked.bucket).await?.into_keys() {
        let peer = set.peers.values().find(|peer| peer.site_id == site);
        peers.insert(site.clone(), peer.map_or(site, |peer| peer.name.clone()));
    }

    let Removal { bucket, key, is_prefix, through_millis, spares_future, dry_run, .. } = asked;
    let through_millis = through_millis.unwrap_or(u64::MAX);
    let request = Erase { bucket, key, more_keys, is_prefix, through_millis, spares_future, dry_run, step };
    let Erased { now_millis, versions, bytes, uploads, remnants, later, matched, locked, remaining, next } =
        RecoverableData(&**replicator.local_store()).erase(request).await?;
    let step = step_of(replicator, next);
    Ok(RemovalStep { now_millis, versions, bytes, uploads, remnants, later, matched, locked, remaining, peers, ..step })
}

/// Returns the Peer names, by site ID, of those that replicate any part of a bucket, or all keys that begin with `key`.
fn peers_of(replicator: &Replicator, bucket: &str, key: Option<&str>) -> BTreeMap<String, String> {
    let set = replicator.links.applied();
    let covers = |prefix: &str| key.is_none_or(|key| key.starts_with(prefix));

    // A deleted bucket has neither rules nor grants, and its class is no longer known.
    let is_unlisted = key.is_none() && set.links_of(&replicator.site).all(|(rule, _)| rule.bucket != bucket);
    let mut names = replicator.members.select(|member, _| {
        let may_share_its_class = is_unlisted && !member.classes.is_empty();
        (member.buckets.contains(bucket) || may_share_its_class).then(|| member.peer.clone())
    });

    let links = set.links_of(&replicator.site).filter(|(rule, _)| rule.bucket == bucket && covers(&rule.filter.prefix));
    names.extend(links.map(|(_, to)| to.peer.clone()));
    let senders = set.peers.values().filter(|peer| peer.grant(bucket).is_some_and(|grant| covers(&grant.prefix)));
    names.extend(senders.map(|peer| peer.name.clone()));

    names.into_iter().map(|name| (partners::site_of(&set, &name), name)).collect()
}

/// Answers the peers from now on. The future runs the site's erasures, and records which sites replicate each bucket.
pub(crate) fn serve(replicator: &Arc<Replicator>) -> impl Future<Output = ()> + Send + use<> {
    let site = replicator.clone();
    replicator.channel.serve(TOPIC, move |caller, asked| answer(site.clone(), caller, asked));
    let replicator = replicator.clone();
    async move {
        tokio::join!(partners::record(replicator.clone()), job::run(replicator));
    }
}

/// Whether the site knows its rules and members, without which it cannot tell who may erase, or who has the data.
fn knows_peers(replicator: &Replicator) -> bool {
    replicator.is_ready() && !replicator.members.is_loading()
}

/// Runs one step of an erasure for a peer, as far as that is permitted.
async fn answer(replicator: Arc<Replicator>, caller: Caller, mut asked: Removal) -> Result<RemovalStep, CallError> {
    let unavailable = |error: AdminError| CallError::Unavailable(error.to_string());
    let refused =
        || CallError::Refused("it does not replicate all of these keys with this site; run the command there".into());
    replicator.channel.until_released(&caller.peer).await?;
    if !knows_peers(&replicator) {
        return Err(CallError::Unavailable("the site is starting or stopping".into()));
    }

    // Without a bucket, the drives have not been checked.
    let absent =
        RemovalStep { needs_administrator: true, now_millis: Some(replicator.now_millis()), ..Default::default() };

    let permission = permission(&replicator, &caller, &asked).await.map_err(unavailable)?;
    match permission {
        Permission::Erase => {}
        Permission::Count => asked.dry_run = true,
        Permission::LearnAbsence => {
            let incarnations = RecoverableData(&**replicator.local_store()).incarnations(&asked.bucket).await;
            return if incarnations.is_ok_and(|all| all.is_empty()) { Ok(absent) } else { Err(refused()) };
        }
        Permission::Nothing => return Err(refused()),
    }

    let begins_erasure = !asked.dry_run && asked.step.is_none();
    if begins_erasure {
        let peer = caller.peer;
        let bucket = asked.bucket.clone();
        tracing::warn!(peer, bucket, "Erasing objects at the request of a peer's administrator.");
    }
    match erase_here(&replicator, asked).await {
        Ok(step) => Ok(RemovalStep { needs_administrator: permission != Permission::Erase, ..step }),
        Err(AdminError::NotFound(_)) => Ok(absent),
        Err(error) => Err(unavailable(error)),
    }
}

/// Decides what a peer may do with the keys that it names.
async fn permission(replicator: &Replicator, caller: &Caller, asked: &Removal) -> Result<Permission, AdminError> {
    let Caller { peer, site, .. } = caller;
    let bucket = &asked.bucket;
    let keys = [asked.more_keys()?, vec![asked.key.clone()]].concat();
    let replicates_keys = keys.iter().all(|key| peers_of(replicator, bucket, Some(key)).contains_key(site));

    // The administrators of a two-way member that shares its accounts are administrators here too.
    let as_member = replicator.members.with(peer, |it, _| it.accounts && it.sends && it.receives && !it.is_suspended);
    let is_member = as_member.is_some();
    let shares_administrators = as_member == Some(true);

    if !replicates_keys && !shares_administrators {
        let was_partner = partners::of(replicator, bucket).await?.contains_key(site);
        return Ok(if is_member || was_partner { Permission::LearnAbsence } else { Permission::Nothing });
    }

    // A bucket that is excluded or in conflict may be an unrelated one of the same name.
    let is_same_bucket = replicator.members.with(peer, |member, known| {
        member.buckets.contains(bucket)
            && known.buckets.as_ref().is_some_and(|all| all.buckets.get(bucket).is_none_or(|it| it.binding.is_some()))
    });

    // So may one that its class keeps from the peer.
    let mut sharers = BTreeSet::from([peer.clone()]);
    replicator.restores.site.confine(bucket, &mut sharers).await;
    let is_shared_with_peer = is_same_bucket == Some(true) && !sharers.is_empty();

    let may_erase = replicates_keys && shares_administrators && is_shared_with_peer;
    Ok(if may_erase { Permission::Erase } else { Permission::Count })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_request_names_further_keys() {
        let golden = r#"{"bucket":"photos","key":"cat","more_keys":"[\"dog\"]","through_millis":9}"#;
        let asked: Removal = serde_json::from_str(golden).unwrap();
        assert_eq!((asked.key.as_str(), asked.through_millis), ("cat", Some(9)));
        assert_eq!(asked.more_keys().unwrap(), ["dog"]);
    }
}
