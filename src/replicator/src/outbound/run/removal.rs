//! Cleans up after a link is removed from its rule: incomplete uploads at an external S3 target, the checkpoint in the
//! journal and the change feed consumer in the store. If the link is added again, it starts from scratch.
use super::{consumer_name, old_brake};
use crate::outbound::compare::proof;
use crate::outbound::resources::SiteResources;
use crate::outbound::send::claim::Claimed;
use crate::outbound::send::far_end::{Far, FarEnd};
use crate::outbound::send::foreign;
use isthmus_backend as store;
use isthmus_journal::{self as journal, LinkId};
use isthmus_rule::plan::LinkView;

/// Why the cleanup of a removed link failed. The cleanup can be retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("journal: {0}")]
    Journal(#[from] journal::Error),
    #[error("store: {0}")]
    Store(#[from] store::Error),
}

/// Aborts a removed link's incomplete multipart uploads at an external S3 target.
pub(super) async fn abort_uploads(destination: &Far, epoch: u64) {
    let far = destination.borrow().clone();
    if let Some(FarEnd::S3(end)) = far
        && let Err(e) = foreign::give_up(&end, epoch).await
    {
        tracing::warn!(error = %e, "Cannot abort a removed link's multipart upload at the S3 target; use a lifecycle rule there to remove incomplete uploads.");
    }
}

/// Deletes the checkpoint and change feed consumer of a link that this process owns. `epoch` is the number of this process's
/// lease on the link.
///
/// # Errors
/// Any [`Error`]; the cleanup may then be incomplete.
pub(super) async fn forget(shared: &SiteResources, bucket: &str, id: &LinkId, epoch: u64) -> Result<(), Error> {
    shared.journal.release(id, epoch).await?;
    shared.journal.set_verb_state(&proof::subject(id), None).await?;
    match shared.store.deregister(bucket, &consumer_name(id)).await {
        // The consumer was deleted with its bucket.
        Ok(()) | Err(store::Error::NoSuchBucket(_)) => Ok(old_brake::remove(&*shared.store, id).await?),
        Err(e) => Err(e.into()),
    }
}

/// Acquires the lease of a link that is not running here, then deletes its checkpoint and change feed consumer. Returns
/// `false`, and deletes nothing, if another process owns the link.
///
/// # Errors
/// Any [`Error`]; the cleanup may then be incomplete.
pub(crate) async fn claim_and_forget(shared: &SiteResources, bucket: &str, id: &LinkId) -> Result<bool, Error> {
    let Claimed::Owned(claim) = shared.claims.claim(id, 0).await? else { return Ok(false) };
    let forgotten = forget(shared, bucket, id, claim.epoch).await;
    shared.claims.free(id, &claim).await;
    forgotten.map(|()| true)
}

/// Deletes the saved state of a link that was removed from its rule while it was unable to start.
pub(super) async fn forget_stopped(shared: &SiteResources, view: &LinkView) {
    let destination = view.far_end();
    let forgotten = async {
        for (id, _) in shared.journal.links(Some(&view.rule.uid)).await? {
            if id.peer == destination {
                claim_and_forget(shared, &view.rule.bucket, &id).await?;
            }
        }
        Ok::<_, Error>(())
    };
    if let Err(e) = forgotten.await {
        tracing::warn!(rule = %view.rule.name, peer = view.peer.name(), error = %e, "Cannot delete the saved position of a removed link.");
    }
}
