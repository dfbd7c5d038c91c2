//! Finds out who deleted something, from the delete logs of this site and of the peers that replicate the bucket to it.
//!
//! A record names a user, an access key and an address, so a site only answers the peers with which it shares its accounts.
use crate::Replicator;
use crate::error::AdminError;
use futures::future::join_all;
use isthmus_backend::Error;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_peer::channel::{CallError, Caller};
use isthmus_report::deletes::DeleteHistory;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Version;
use storage_object::audit::deletes::{DeleteQuery, DeleteRecord};

const TOPIC: &str = "deletes";
const PEER_TIMEOUT: Duration = Duration::from_secs(15);

pub async fn history(replicator: &Replicator, query: &DeleteQuery) -> Result<DeleteHistory, AdminError> {
    // The versions come first, so that a delete in between does not appear without its record.
    let versions = versions(replicator, query).await?;

    let peers = senders(replicator, &query.bucket);
    let asking = Vec::from_iter(peers.iter().map(|peer| ask(replicator, peer, query)));
    let (own, mut answers) = tokio::join!(search(replicator, query.clone()), join_all(asking));
    answers.insert(0, (replicator.site_id.clone(), own));
    Ok(DeleteHistory::merge(query, answers, &versions))
}

/// Returns the versions and tombstones of the key, if the query is about a single one.
async fn versions(replicator: &Replicator, query: &DeleteQuery) -> Result<Vec<Version>, AdminError> {
    if !query.exact || query.prefix.is_empty() {
        return Ok(Vec::new());
    }
    match replicator.local_store().stretch(&query.bucket, &query.prefix, None, 1).await {
        Ok(stretch) => Ok(stretch.versions),
        Err(Error::NoSuchBucket(_)) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

async fn search(replicator: &Replicator, query: DeleteQuery) -> Result<Vec<DeleteRecord>, String> {
    let found = RecoverableData(&**replicator.local_store()).deletes(query).await.map_err(|error| error.to_string())?;
    found.ok_or_else(|| "its store keeps no delete log, because it is external".into())
}

/// Returns the names of the peers whose deletes in a bucket reach this site.
fn senders(replicator: &Replicator, bucket: &str) -> BTreeSet<String> {
    let set = replicator.links.applied();
    // A deleted bucket has no grants, but the selection of a member still has its name.
    let members =
        replicator.members.select(|it, _| (it.receives && it.buckets.contains(bucket)).then(|| it.peer.clone()));
    let granted = set.peers.values().filter(|peer| peer.grant(bucket).is_some()).map(|peer| peer.name.clone());
    granted.chain(members).collect()
}

/// Returns a peer's site ID, with its records or the reason why it gave none.
async fn ask(replicator: &Replicator, peer: &str, query: &DeleteQuery) -> (String, Result<Vec<DeleteRecord>, String>) {
    let site = replicator.links.applied().peers.get(peer).map_or_else(|| peer.to_owned(), |it| it.site_id.clone());
    let answer = replicator.channel.call(peer, TOPIC, query, PEER_TIMEOUT).await;
    (site, answer.map_err(|error| error.to_string()))
}

/// Answers the peers from now on.
pub(super) fn serve(replicator: &Arc<Replicator>) {
    let site = replicator.clone();
    replicator.channel.serve(TOPIC, move |caller: Caller, query: DeleteQuery| answer(site.clone(), caller, query));
}

async fn answer(
    replicator: Arc<Replicator>,
    caller: Caller,
    query: DeleteQuery,
) -> Result<Vec<DeleteRecord>, CallError> {
    let (peer, bucket) = (caller.peer, query.bucket.as_str());
    replicator.channel.until_released(&peer).await?;

    let set = replicator.links.applied();
    let is_linked = set.links_of(&replicator.site).any(|(rule, to)| {
        to.peer == peer && rule.bucket == bucket && to.bucket == bucket && query.prefix.starts_with(&rule.filter.prefix)
    });
    let is_shared =
        replicator.members.with(&peer, |it, _| it.accounts && it.sends && (is_linked || it.buckets.contains(bucket)));

    // A strict class may keep the bucket from this member.
    let mut sharers = BTreeSet::from([peer]);
    replicator.restores.site.confine(bucket, &mut sharers).await;
    if is_shared != Some(true) || sharers.is_empty() {
        let why = "it does not share both its accounts and this bucket with this site; run the command there";
        return Err(CallError::Refused(why.into()));
    }
    search(&replicator, query).await.map_err(CallError::Unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_and_its_answer_have_their_golden_encoding() {
        let query = r#"{"bucket":"photos","prefix":"cat","exact":true,"version_id":"null","limit":5}"#;
        let read: DeleteQuery = serde_json::from_str(query).unwrap();
        assert_eq!((TOPIC, serde_json::to_string(&read).unwrap().as_str()), ("deletes", query));

        // An unknown effect or author is read without an error, so each one must come out again.
        for (effect, by) in [
            ("marker_added", r#"{"kind":"client","user":"ann","access_key":"AK","address":"10.1.2.3"}"#),
            ("restore_started", r#"{"kind":"socket","uid":0}"#),
            ("erase_started", r#"{"kind":"socket","uid":0}"#),
            ("free_started", r#"{"kind":"socket","uid":null}"#),
            ("marker_deleted", r#"{"kind":"lifecycle","rule":"old"}"#),
            ("marker_added", r#"{"kind":"restore"}"#),
            ("marker_added", r#"{"kind":"failover"}"#),
            ("version_deleted", r#"{"kind":"erase"}"#),
            ("version_deleted", r#"{"kind":"free"}"#),
            ("bucket_deleted", r#"{"kind":"peer","name":"ams"}"#),
            ("bucket_deleted", r#"{"kind":"resource","name":"photos"}"#),
        ] {
            let answer =
                format!(r#"[{{"time_millis":9,"key":"cat","version_id":"null","effect":"{effect}","by":{by}}}]"#);
            let read: Vec<DeleteRecord> = serde_json::from_str(&answer).unwrap();
            assert_eq!(serde_json::to_string(&read).unwrap(), answer);
        }
    }
}
