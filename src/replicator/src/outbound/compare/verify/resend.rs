//! Repairs a difference by sending the version again, under the link's lease. The side that the link reads is never modified.
use super::Comparison;
use crate::outbound::send::push::Pushed;
use isthmus_link::{Failure, Outcome};
use storage_model::version::{Version, VersionId};

/// A version is stamped when its write begins but counts as pending from its commit. Completing an upload of many
/// parts may take this long.
const STAMP_TO_COMMIT_MILLIS: u64 = 10_000;

/// Returns the latest time at which a version's last change can have been committed at the site that made it.
pub(super) fn latest_commit_millis(version: &Version) -> u64 {
    version.max_hlc().millis().saturating_add(STAMP_TO_COMMIT_MILLIS)
}

/// Why a version was not resent.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResendError {
    /// The outcome is unknown.
    #[error("the connection to the peer was lost")]
    PeerGone,
    #[error("not resent: {0}")]
    Held(String),
    #[error("this process does not own the link; ask the replicator that does")]
    NotOwned,
    #[error("not resent: earlier changes have not reached the peer yet")]
    Unpublished,
    #[error("another replicator owns the link")]
    Fenced,
    #[error("the version's timestamp is ahead of the peer's clock")]
    ClockAhead,
    #[error("{0}")]
    Failed(String),
}

impl Comparison {
    /// Sends one version again, unless the link itself may not send.
    pub(super) async fn resend(&self, key: &str, id: VersionId) -> Result<Outcome, ResendError> {
        if let Some(why) = self.hold_reason() {
            return Err(ResendError::Held(why));
        }
        let route = self.watch.route.borrow().clone().ok_or(ResendError::NotOwned)?;
        let destination = self.watch.far_end.borrow().clone().ok_or(ResendError::PeerGone)?;

        let version = match route.current(key, id).await {
            Ok(version) => version,
            Err(pushed) => return outcome(pushed),
        };
        if !self.is_published(Some(&version)).await {
            return Err(ResendError::Unpublished);
        }

        outcome(destination.push_current(&route, &self.settings, &version, None).await)
    }

    /// Whether a repair may send a state that was just read. In commit order, it must not overtake the link.
    pub(super) async fn is_published(&self, version: Option<&Version>) -> bool {
        if !self.settings.commit_order {
            return true;
        }

        // The link has delivered everything before this time. That is unknown until it has measured its backlog.
        let delivered_until = {
            let report = self.watch.report.borrow();
            report.backlog_versions.map(|_| report.oldest_pending.unwrap_or(report.measured_at))
        };
        // Only this site's timestamps tell when a change was committed here.
        let is_passed = version.zip(delivered_until).is_some_and(|(version, until)| {
            version.is_wholly_of(&self.settings.own_origin) && latest_commit_millis(version) < until
        });
        is_passed || self.wait_until_caught_up().await
    }
}

fn outcome(pushed: Pushed) -> Result<Outcome, ResendError> {
    match pushed {
        Pushed::Done(outcome) => Ok(outcome),
        Pushed::Failed(Failure::Retryable(why) | Failure::Refused(why) | Failure::Denied(why)) => {
            Err(ResendError::Failed(why.message))
        }
        Pushed::Failed(Failure::ClockAhead { .. }) => Err(ResendError::ClockAhead),
        Pushed::Failed(Failure::PeerGone) => Err(ResendError::PeerGone),
        Pushed::Fenced { .. } => Err(ResendError::Fenced),
    }
}
