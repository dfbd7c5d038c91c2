//! Decides what a refusal by an external S3 target means for a version: it is parked with a remedy, or the whole target is
//! at fault and the link waits.
use super::{End, why};
use isthmus_backend::s3::Error;
use isthmus_backend::s3::probe::Canary;
use isthmus_backend::s3::refusal::{Protection, is_unexplained, protection};
use isthmus_link::{Failure, Reason, Row, Why};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::time::Instant;

/// The shortest time between two probes that refusals cause.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// How the reason of a parked version begins if the target protects the object that it would change.
const LOCKED: &str = "TargetLocked";
const ARCHIVED: &str = "TargetArchived";

#[derive(Default)]
pub(super) struct Refusals {
    /// When the last probe began, and its result.
    last_probe: tokio::sync::Mutex<Option<(Instant, Result<(), Error>)>>,
    /// The keys whose protected object an operator has asked to replace. They come from the link's parked versions.
    replaceable: Mutex<BTreeSet<String>>,
}

impl End {
    /// Classifies a request that the target has refused or denied.
    pub(super) async fn refused(&self, error: &Error, prefix: &str) -> Failure {
        if let Some(protection) = protection(error) {
            return Failure::Refused(Why::new(Reason::Rejected, advice(protection, self.target.is_mirror(), error)));
        }
        if matches!(error, Error::Denied(_)) {
            self.request_health_check(error);
            return Failure::Denied(why(Reason::Rejected, error));
        }

        // Services have too many errors of a whole account to list them. The version is at fault only if a canary passes.
        let probed = if is_unexplained(error) { self.probe_from_now(prefix).await } else { Ok(()) };
        match probed {
            Ok(()) => Failure::Refused(why(Reason::Rejected, error)),
            Err(of_target) => {
                self.request_health_check(&of_target);
                Failure::Retryable(why(Reason::Unavailable, error))
            }
        }
    }

    /// Returns the result of a probe that begins after this call. Concurrent callers share one.
    async fn probe_from_now(&self, prefix: &str) -> Result<(), Error> {
        let asked_at = Instant::now();
        let mut last = self.refusals.last_probe.lock().await;
        if let Some((began_at, result)) = &*last {
            if *began_at >= asked_at {
                return result.clone();
            }
            tokio::time::sleep_until(*began_at + PROBE_PAUSE).await;
        }
        let began_at = Instant::now();
        let id = VersionId::from_uuid(storage_drive::entropy::id());
        let canary = Canary { prefix: prefix.into(), id, now_millis: self.clock.now_millis() };
        let result = Box::pin(self.target.try_again(&canary)).await;
        *last = Some((began_at, result.clone()));
        result
    }

    /// Lets the next attempt for these parked versions delete the protected object that they could not overwrite. That
    /// takes an operator's request, because the target has no copy of the key until the upload ends.
    pub(crate) fn allow_replacing<'a>(&self, parked: impl Iterator<Item = &'a Row>) {
        let is_protected = |row: &&Row| protection_of(row).is_some();
        self.refusals.replaceable.lock().extend(parked.filter(is_protected).map(|row| row.key.clone()));
    }

    /// Whether an operator has asked to replace the object of a key. A request counts once.
    pub(super) fn take_replaceable(&self, key: &str) -> bool {
        self.refusals.replaceable.lock().remove(key)
    }
}

/// Reads the protection that [`advice`] has named in the error of a retry row, whose released format is text.
fn protection_of(row: &Row) -> Option<Protection> {
    match row.last_error.split_once(':')?.0 {
        LOCKED => Some(Protection::Locked),
        ARCHIVED => Some(Protection::Archived),
        _ => None,
    }
}

/// Returns the reason and the remedy for a change to a protected object.
fn advice(protection: Protection, is_mirror: bool, error: &Error) -> String {
    let retry = "run `isthmus rule retry --all`";
    match protection {
        Protection::Archived => format!(
            "{ARCHIVED}: the target's older copy is in the archive tier, and cannot be overwritten; {retry} to delete it \
             and upload this version, or rehydrate it first to have a copy at all times ({error})"
        ),
        Protection::Locked if is_mirror => format!(
            "{LOCKED}: a retention policy or legal hold protects the target's older copy; when that has ended, {retry} to \
             replace or delete it. To protect a changed object sooner, write it under a new key. To send no deletes, set \
             replicate.deleteMarkers: Disabled ({error})"
        ),
        Protection::Locked => {
            format!("{LOCKED}: Object Lock protects this version at the target; when that has ended, {retry} ({error})")
        }
    }
}
