//! Decides which differences of a page count, and has them repaired.
//!
//! A page that differs is compared again after the link has caught up. A difference counts only if it is unchanged and the
//! link is not about to send it. Otherwise the version is reported as pending.
use super::resend::{ResendError, latest_commit_millis};
use super::{Comparison, REPAIRS_AT_ONCE};
use crate::outbound::compare::reconcile::{Error, Page, Sides};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::push::erasure;
use futures::StreamExt;
use isthmus_link::current::Side;
use isthmus_link::planted::{self, Planted};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Difference, KeyRange};
use isthmus_link::{Outcome, weight_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_model::version::{Version, VersionId};

/// The outcome for one version that differed between this site and the peer.
pub(crate) enum Fate {
    /// The version still differs. The string is the error of a failed repair, if any.
    Stands(Difference, Option<String>),
    /// The difference is unconfirmed: the link may still send the version, or the peer has not responded yet.
    Pending(Difference),
    Repaired(Difference),
    /// No repair is needed, for one of three reasons. The version no longer exists at this site, or the peer already has it,
    /// or it was overwritten by a change that another site will send.
    Covered,
    /// The version with this key and ID exists at this site but was permanently deleted at the peer. It cannot be repaired.
    DeletedThere(String, VersionId),
}

impl Fate {
    /// Key and id of the version, if its record still differs.
    pub(super) fn version(&self) -> Option<(String, VersionId)> {
        let (Fate::Stands(difference, _) | Fate::Pending(difference)) = self else { return None };
        let (key, id) = difference.place();
        Some((key.into(), id))
    }
}

impl Comparison {
    /// Compares one page of keys with the peer. If there are differences, it compares the page again and repairs those that
    /// remain.
    pub(crate) async fn compare_and_repair(&self, sides: &Sides, page: Page) -> Result<Vec<Fate>, Error> {
        let range = page.range.clone();
        let deleted = |versions: Vec<_>| versions.into_iter().map(|(key, id)| Fate::DeletedThere(key, id));
        let first = sides.findings(page).await?;
        if first.differences.is_empty() {
            return Ok(deleted(first.deleted_there).collect());
        }

        // Versions in flight differ too. What differs only the second time was written since, and is ignored.
        let has_caught_up = self.wait_until_caught_up().await;
        let second = sides.findings(sides.read(range.clone()).await?).await?;
        let earlier: BTreeMap<_, _> = first.differences.iter().map(|d| (d.place(), d)).collect();
        let (unchanged, changed): (Vec<_>, Vec<_>) = (second.differences.into_iter())
            .filter(|difference| earlier.contains_key(&difference.place()))
            .partition(|difference| earlier[&difference.place()] == difference);

        // A version that changed here in the meantime differs in another state. Its earlier state is at the peer only if the
        // link has caught up and the peer has the version.
        let is_sent = has_caught_up && self.watch.report.borrow().lag_seconds.is_some();
        let is_pending = |difference: &Difference| match difference {
            _ if planted::has(Planted::ChangedDifferenceIgnored) => false,
            Difference::OnlyHere { .. } => true,
            Difference::Unlike { .. } => !is_sent,
            Difference::OnlyThere { .. } => false,
        };
        let pending = changed.into_iter().filter(is_pending).map(Fate::Pending);
        let others: Vec<_> = pending.chain(deleted(second.deleted_there)).collect();

        // Every repair runs to its end, even if another one fails.
        let confirmed = self.without_inbound(sides, range, unchanged).await?;
        let judge = |difference| self.judge(difference, has_caught_up);
        let fates = futures::stream::iter(confirmed).map(judge).buffered(REPAIRS_AT_ONCE);
        let fates: Vec<_> = fates.collect().await;
        fates.into_iter().chain(others.into_iter().map(Ok)).collect()
    }

    /// Removes the versions of third sites that only the peer has. A relaying rule compares them, but they may be on their
    /// way here, or not meant for this site. If one was lost here, the link that brought it finds that and repairs it.
    async fn without_inbound(
        &self,
        sides: &Sides,
        range: KeyRange,
        mut differences: Vec<Difference>,
    ) -> Result<Vec<Difference>, Error> {
        let is_only_there = |difference: &Difference| matches!(difference, Difference::OnlyThere { .. });
        let is_external = matches!(*sides.line.borrow(), Some(FarEnd::S3(_)));
        if !self.settings.forward_all || is_external || !differences.iter().any(is_only_there) {
            return Ok(differences);
        }

        let projection = Arc::new(Projection { forward_all: false, ..Projection::clone(&sides.projection) });
        let own = Sides { projection, ..self.sides() };
        let of_own = own.compare(own.read(range).await?).await?;
        sides.wire_bytes.fetch_add(own.wire_bytes.into_inner(), Ordering::Relaxed);
        sides.questions.fetch_add(own.questions.into_inner(), Ordering::Relaxed);

        let lost: BTreeSet<_> = of_own.iter().filter(|it| is_only_there(it)).map(Difference::place).collect();
        differences.retain(|difference| !is_only_there(difference) || lost.contains(&difference.place()));
        Ok(differences)
    }

    /// Whether the differing version was permanently deleted at this site.
    pub(crate) async fn is_purged(&self, difference: &Difference) -> Result<bool, Error> {
        let (key, id) = difference.place();
        Ok(self.store.stat(&self.bucket, key, id).await?.is_some_and(|version| version.purged().is_some()))
    }

    /// Decides on a difference that both comparisons of its page have found, and repairs it if that was requested.
    async fn judge(&self, difference: Difference, has_caught_up: bool) -> Result<Fate, Error> {
        let (key, id) = difference.place();
        let version = self.store.stat(&self.bucket, key, id).await?;

        // A comparison never changes the local bucket, so it can only name the command that fetches the version.
        if let Difference::OnlyThere { is_gone, .. } = &difference {
            let rule = Projection::of(&self.settings);
            if !is_gone && version.is_some_and(|version| rule.is_overwritten(&version)) {
                return Ok(Fate::Covered);
            }
            let is_site = matches!(*self.watch.far_end.borrow(), Some(FarEnd::Site(_)));
            let remedy = (self.repair && is_site && !is_gone).then(|| self.names().fetch_command(Side::Here));
            return Ok(Fate::Stands(difference, remedy));
        }

        let Some(version) = version else { return Ok(Fate::Covered) };
        if self.is_kept_at_target(&version).await {
            return Ok(Fate::Covered);
        }
        if self.may_link_still_send(&version, has_caught_up) {
            return Ok(Fate::Pending(difference));
        }
        if !self.repair {
            return Ok(Fate::Stands(difference, None));
        }

        self.wait_while_paused().await;
        if let Some(limit) = &self.limit {
            limit.pass(weight_of(&version)).await;
        }
        let resent = self.resend(key, id).await;
        Ok(match resent {
            Ok(Outcome::Applied) => Fate::Repaired(difference),
            Ok(Outcome::AlreadyPresent | Outcome::Superseded) => Fate::Covered,
            // The peer may hold a newer state, from a third site. Only its answer would tell.
            Err(ResendError::PeerGone) if matches!(difference, Difference::Unlike { .. }) => Fate::Pending(difference),
            // The link's next owner compares the version again.
            Err(ResendError::NotOwned | ResendError::Fenced) => Fate::Pending(difference),
            Err(ResendError::Unpublished) => Fate::Pending(difference),
            Err(_) if !self.is_owned() => Fate::Pending(difference),
            Err(error) => Fate::Stands(difference, Some(error.to_string())),
        })
    }

    /// Whether the peer may lack a version only because the link has not reached it yet.
    fn may_link_still_send(&self, version: &Version, has_caught_up: bool) -> bool {
        // The link has passed what was committed before its oldest pending change. The timestamp of a relayed version does
        // not tell when it was committed here.
        let oldest_pending = self.watch.report.borrow().oldest_pending;
        let is_passed =
            !self.settings.forward_all && oldest_pending.is_some_and(|at| latest_commit_millis(version) < at);
        let may_be_queued = !has_caught_up && !is_passed;

        may_be_queued || !self.is_owned()
    }

    /// Whether this process holds the link's lease. Without it, it cannot know which versions are in flight.
    fn is_owned(&self) -> bool {
        self.watch.route.borrow().as_ref().is_some_and(|route| route.claim.is_held())
    }

    /// Whether an S3 target keeps this removed marker, because it hides data that was erased here.
    async fn is_kept_at_target(&self, version: &Version) -> bool {
        let is_target = matches!(*self.watch.far_end.borrow(), Some(FarEnd::S3(_)));
        if !is_target || !erasure::removes_marker(version) {
            return false;
        }
        let Some(route) = self.watch.route.borrow().clone() else { return false };
        matches!(route.exposed(&self.settings, &version.key).await, Ok(Some(_)))
    }
}
