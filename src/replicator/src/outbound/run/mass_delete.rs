//! Suspends a link whose checkpoint has an engaged [`DeleteHold`], before it sends anything.
//!
//! A link engages its hold if a mass delete would destroy data at its destination. The mass-delete brake of releases up to 0.4.0
//! left the same state in the journal, and a copy of it in the store.
use super::begin::{Blocked, Loaded};
use super::old_brake;
use crate::outbound::resources::SiteResources;
use crate::sharing::members::rule_windows::cloud_of;
use crate::state::suspensions::{Subject, SuspensionStore, Suspensions};
use isthmus_journal::LinkId;
use isthmus_link::{DeleteHold, MassDeletePolicy, Record};
use isthmus_rule::plan::LinkView;
use isthmus_rule::{Direction, FarDoc};

/// Returns how a link treats a mass delete. `is_versioned` describes the local bucket.
pub(super) fn policy(view: &LinkView, is_versioned: bool) -> MassDeletePolicy {
    let is_target_without_versions = matches!(&view.peer, FarDoc::S3(target) if cloud_of(target).is_some());
    let stops = destroys(view.rule.direction, is_target_without_versions, is_versioned);
    MassDeletePolicy { stops, ..MassDeletePolicy::DEFAULT }
}

/// Whether a link's deletes destroy data that is meant to outlast a mistake. What a peer site keeps can change while the
/// link runs, so [`isthmus_link::Settings::destroys_deleted`] tells that.
fn destroys(direction: Direction, is_target_without_versions: bool, is_versioned: bool) -> bool {
    match direction {
        Direction::Send => is_target_without_versions,
        Direction::Import => !is_versioned,
        // A migration's copy must equal the bucket that clients use.
        Direction::Mirror => false,
    }
}

/// Suspends the link once if its hold is engaged. Returns whether it may start, which it may not until `view` shows that
/// suspension: a link that starts unsuspended takes that for the operator's decision.
pub(super) async fn suspend_if_held(
    shared: &SiteResources,
    suspensions: &SuspensionStore,
    view: &LinkView,
    id: &LinkId,
    epoch: u64,
    loaded: &mut Loaded,
) -> Result<bool, Blocked> {
    let subject = Subject::Link(view.rule.uid.clone(), view.destination.peer.clone());
    if let Some(checkpoint) = &mut loaded.checkpoint
        && let Some(hold) = checkpoint.delete_hold
        && hold.needs_suspension(view.rule.brake_release)
    {
        let since = hold.engaged_at.unwrap_or_default();
        suspensions.suspend_for_mass_delete(subject.clone(), since).await.map_err(Blocked::NotSuspended)?;
        checkpoint.delete_hold = Some(DeleteHold { has_suspended: true, ..hold });
        shared.journal.record(id, epoch, &Record { checkpoint: checkpoint.clone(), ..Record::default() }).await?;
        tracing::warn!(rule = %view.rule.name, peer = view.peer.name(), "Suspended the link after a mass delete; `isthmus rule resume` sends the deletes.");
    }

    // The old copy would suspend the link again after the loss of the journal.
    if loaded.has_old_brake {
        old_brake::remove(&*shared.store, id).await?;
    }

    let has_suspended = loaded.checkpoint.as_ref().and_then(|it| it.delete_hold).is_some_and(|it| it.has_suspended);
    if !has_suspended || view.destination.suspend {
        return Ok(true);
    }
    // Only the journal is sure to know what another replicator of the site has done.
    Ok(!Suspensions::of(&shared.journal.verb_states().await?).contains(&subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_destination_without_versions_stops_a_link() {
        assert_eq!([true, false].map(|lacks_versions| destroys(Direction::Send, lacks_versions, true)), [true, false]);
        assert_eq!([false, true].map(|is_versioned| destroys(Direction::Import, true, is_versioned)), [true, false]);
        assert!(!destroys(Direction::Mirror, false, false));
    }
}
