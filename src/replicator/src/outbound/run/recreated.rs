//! Handles a source bucket that was deleted and recreated under the same name. This is detected because the journal
//! still has a link for the old bucket ID. Objects already in the new bucket are not replicated until an operator
//! requests it, and later writes replicate normally. An empty bucket needs no confirmation.
//!
//! If the journal has no earlier link, as on first start or after the journal was lost, everything is replicated.
//! Status reports use [`condition`].
use super::consumer_name;
use super::removal::claim_and_forget;
use crate::outbound::resources::SiteResources;
use isthmus_backend::{self as store, Cursor, Interest};
use isthmus_journal::LinkId;
use isthmus_link::{Checkpoint, Reach, Settings, Since};
use isthmus_report::{ConditionReport, ReasonCode};
use isthmus_rule::Rule;
use isthmus_rule::plan::LinkView;
use isthmus_support::words::utc;

/// Finds earlier links of the same rule and destination whose source buckets have been deleted.
pub(crate) fn former(known: &[(LinkId, Checkpoint)], id: &LinkId) -> Vec<LinkId> {
    let is_former = |other: &&LinkId| other.rule == id.rule && other.peer == id.peer && other.bucket != id.bucket;
    known.iter().map(|(other, _)| other).filter(is_former).cloned().collect()
}

/// Whether the rule still skips the objects found in a recreated bucket, which it does until its spec changes. `recreated` is
/// the generation that the rule had when the new bucket was detected.
pub(crate) fn is_withheld(rule: &Rule, recreated: Option<u64>) -> bool {
    recreated == Some(rule.generation)
}

/// Returns a link's settings, with the backfill disabled while the objects found in a recreated bucket are skipped.
/// `skipped_deletes` is as in [`LinkView::settings_after`].
pub(crate) fn settings(view: &LinkView, recreated: Option<u64>, skipped_deletes: bool) -> Settings {
    let mut settings = view.settings_after(skipped_deletes);
    settings.existing_objects &= !is_withheld(&view.rule, recreated);
    settings
}

/// Returns the `BucketRecreated` condition if the link skips the objects found in its recreated bucket. `recreated` is the
/// rule's generation and `at` is the time in Unix milliseconds, both from when the new bucket was detected.
pub(crate) fn condition(rule: &Rule, recreated: Option<u64>, at: Option<u64>) -> Option<ConditionReport> {
    if !is_withheld(rule, recreated) || !rule.replicate.existing_objects {
        return None;
    }
    let (name, bucket, at) = (&rule.name, &rule.bucket, at.map_or("time unknown".into(), utc));
    let message = format!(
        "bucket {bucket} was deleted and recreated; objects that it held when this was detected ({at}) are not \
         replicated, but later writes are. To replicate them, run a ReplicationJob of type Backfill (isthmus rule verify \
         {name} --repair --existing), or change the rule's spec"
    );
    Some(ReasonCode::BucketRecreated.condition(message, false))
}

/// Returns the `BucketRecreated` condition, if any, for a link that another process owns, based on its checkpoint.
pub(crate) fn condition_of(rule: &Rule, checkpoint: &Checkpoint) -> Option<ConditionReport> {
    let since = checkpoint.reach.as_ref()?.since.as_ref()?;
    condition(rule, since.remade, Some(since.at))
}

/// Chooses the starting position of a link whose bucket was recreated. If an earlier start was interrupted, `floor` is
/// the change feed position that it saved in the store. The call can be retried.
pub(crate) async fn begin(
    shared: &SiteResources,
    view: &LinkView,
    id: &LinkId,
    bucket: &str,
    floor: Option<Cursor>,
) -> Result<Checkpoint, store::Error> {
    // The head is read before the bucket is counted, so that whatever is written in between is either new or counted.
    let head = shared.store.head(bucket).await?;
    let contents = shared.store.backlog(bucket, None, &Interest::default()).await?;
    let (scope, at) = (view.settings().scope(), shared.clock.now_millis());
    Ok(if contents.versions == 0 && floor.is_none() {
        tracing::info!(bucket, rule = %view.rule.name, peer = view.peer.name(), "The bucket was deleted and recreated, and is empty; replication continues with the new bucket.");
        Checkpoint { reach: Some(Reach { covered: Some(scope), ..Reach::default() }), ..Checkpoint::default() }
    } else {
        let cursor = floor.unwrap_or(head);
        shared.store.commit(bucket, &consumer_name(id), &cursor, &cursor).await?;
        tracing::warn!(bucket, rule = %view.rule.name, peer = view.peer.name(), versions = contents.versions, "The bucket was deleted and recreated; its existing objects are not replicated until an operator requests a backfill.");
        let since = Since { at, scope, remade: Some(view.rule.generation) };
        let reach = Some(Reach { since: Some(since), ..Reach::default() });
        Checkpoint {
            cursor: Some(cursor.clone()),
            floor: Some(cursor),
            committed_through: at,
            reach,
            delete_hold: None,
        }
    })
}

/// Removes the links of deleted buckets from the journal; the store removed their consumers along with the buckets. A link
/// that another process still owns is removed at a later start.
pub(super) async fn retire(shared: &SiteResources, bucket: &str, gone: Vec<LinkId>) {
    for id in gone {
        if let Err(e) = claim_and_forget(shared, bucket, &id).await {
            tracing::debug!(bucket = id.bucket, error = %e, "Cannot remove the link of a deleted bucket from the journal; will retry later.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_link_of_another_bucket_is_its_former_one() {
        let link = |rule: &str, bucket: &str, peer: &str| LinkId {
            rule: rule.into(),
            bucket: bucket.into(),
            peer: peer.into(),
        };
        let known = [
            link("r", "new", "ams@ams/logs"),
            link("r", "old", "ams@ams/logs"),
            link("r", "old", "nyc@nyc/logs"),
            link("r", "new", "ams@ams/elsewhere"),
            link("s", "old", "ams@ams/logs"),
        ];
        let known = known.map(|id| (id, Checkpoint::default()));
        let former_links = former(&known, &known[0].0);
        assert_eq!(former_links, [known[1].0.clone()]);
        assert_eq!(former(&known[..1], &known[0].0), [], "a first start");
    }
}
