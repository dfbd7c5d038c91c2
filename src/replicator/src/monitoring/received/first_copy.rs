//! Tells a member that has joined empty of which buckets it has no first copy yet, so that it does not list a part of one.
use super::progress::Progress;
use crate::sharing::members::Members;
use isthmus_backend::{Error, ProvisionRequest, Store};
use isthmus_drill::is_canary;
use std::collections::BTreeSet;

/// If more buckets are due, `*` stands for them.
const NAMED_MAX: usize = 64;

/// Returns the buckets with versions that the links to a peer have not copied yet, or `None` if that peer is not a member.
/// Changes after `joined_at` are no part of the first copy.
pub(super) async fn uncopied(
    store: &dyn Store,
    members: &Members,
    peer: &str,
    progress: Option<&Progress>,
    joined_at: Option<u64>,
) -> Option<BTreeSet<String>> {
    if !members.with(peer, |member, _| member.sends)? {
        return Some(BTreeSet::new());
    }

    // Until the sites have compared their buckets, any of them may turn out to be shared.
    let candidates = match progress.filter(|progress| progress.table.listed_at.is_some()) {
        Some(progress) => Some(progress.uncopied(joined_at)),
        None => local_buckets(members).await,
    };
    let Some(candidates) = candidates.filter(|all| all.len() <= NAMED_MAX) else {
        return Some(BTreeSet::from(["*".to_owned()]));
    };

    let mut due = BTreeSet::new();
    for bucket in candidates {
        let is_empty = match store.list_versions(&bucket, None, 1).await {
            Ok(first) => first.is_empty(),
            Err(error) => matches!(error, Error::NoSuchBucket(_)),
        };
        if !is_empty && !is_canary(&bucket) {
            due.insert(bucket);
        }
    }
    Some(due)
}

/// Lists the buckets of clients, or returns `None` if the store does not answer.
async fn local_buckets(members: &Members) -> Option<BTreeSet<String>> {
    let list = members.provisioning.as_ref()?.provision(ProvisionRequest::List).await.ok()??;
    Some(list.buckets.iter().filter(|bucket| !list.reserved.contains_key(*bucket)).cloned().collect())
}
