//! [`Migration`]: the durable migration state of a bucket, and its transitions. Pure.
use crate::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use storage_model::version::Hlc;

/// The migration state of a bucket. It is stored as JSON, so a field must never be renamed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    pub(crate) name: String,
    pub(crate) phase: MigrationPhase,
    pub(crate) revision: u64,
    pub(crate) since_millis: u64,
    pub(crate) is_abandoned: bool,
    /// The old bucket, without its credentials.
    pub(crate) old: OldBucket,
    /// The credentials, as `system::secret` stores them.
    pub(crate) secret: BTreeMap<String, String>,
    /// The HLC value at the cutover, which separates imported changes from local ones even if the clocks differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ended_at: Option<u64>,
    hold: Option<Hold>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Hold {
    /// The write log of the process that began the hold. No other process knows which writes were in flight.
    log: String,
    began_millis: u64,
    until_millis: u64,
}

impl fmt::Debug for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Migration").field("name", &self.name).field("phase", &self.phase).finish_non_exhaustive()
    }
}

impl Migration {
    pub(crate) fn new(name: String, old: &OldBucket, secret: BTreeMap<String, String>, now_millis: u64) -> Migration {
        Migration {
            name,
            phase: MigrationPhase::Forwarding,
            revision: 1,
            since_millis: now_millis,
            is_abandoned: false,
            old: OldBucket { keys: None, ..old.clone() },
            secret,
            ended_at: None,
            hold: None,
        }
    }

    /// Whether the old store is still the authority for the bucket's objects.
    pub fn is_active(&self) -> bool {
        self.phase != MigrationPhase::Completed
    }

    /// Whether a change at this time was made before the cutover.
    pub fn covers(&self, at: Hlc) -> bool {
        self.is_active() || self.ended_at.map_or(at.millis() <= self.since_millis, |end| at.bits() <= end)
    }

    /// Returns the time of the cutover, or for a migration that is still active that of its last change of phase.
    pub(crate) fn end(&self) -> Hlc {
        self.ended_at.map_or(Hlc::from_millis(self.since_millis), Hlc::from_bits)
    }

    /// Whether a write must wait.
    pub(crate) fn holds(&self, begins_upload: bool) -> bool {
        self.phase == MigrationPhase::Holding || self.phase == MigrationPhase::HoldingUploads && begins_upload
    }

    /// Returns the time until the hold must be released, or `None` if there is no hold. A restart, a takeover or a clock
    /// that was set back leaves no time.
    pub(crate) fn hold_left_millis(&self, log: &str, now_millis: u64) -> Option<u64> {
        let hold = self.hold.as_ref()?;
        let is_intact = hold.log == log && now_millis >= hold.began_millis;
        Some(if is_intact { hold.until_millis.saturating_sub(now_millis) } else { 0 })
    }

    /// Checks that the state may be changed by somebody who has seen `revision`.
    pub(crate) fn check_revision(&self, revision: u64) -> Result<(), Error> {
        require(self.is_active(), "the migration is already completed")?;
        require(self.revision == revision, "the migration's state has changed, or its hold has ended; try again")
    }

    /// Returns the next revision, in `phase` and without a hold.
    pub(crate) fn moved_to(&self, phase: MigrationPhase, now_millis: u64) -> Migration {
        let secret = if phase == MigrationPhase::Completed { BTreeMap::new() } else { self.secret.clone() };
        Migration { phase, revision: self.revision + 1, since_millis: now_millis, secret, hold: None, ..self.clone() }
    }

    /// Begins or renews a hold.
    pub(crate) fn held(&self, log: &str, millis: u64, uploads_only: bool, now_millis: u64) -> Result<Migration, Error> {
        require(self.phase != MigrationPhase::RolledBack, "the migration was rolled back; start it again first")?;
        let began_millis = self.hold.as_ref().map_or(now_millis, |hold| hold.began_millis);
        let until_millis = now_millis.saturating_add(millis).min(began_millis + HOLD_MILLIS_MAX);
        let phase = if uploads_only { MigrationPhase::HoldingUploads } else { MigrationPhase::Holding };
        let hold = Some(Hold { log: log.to_owned(), began_millis, until_millis });
        Ok(Migration { hold, ..self.moved_to(phase, now_millis) })
    }

    /// Ends the hold, if there is one.
    pub(crate) fn released(&self, now_millis: u64) -> Migration {
        if self.hold.is_some() { self.moved_to(MigrationPhase::Forwarding, now_millis) } else { self.clone() }
    }

    /// Completes the migration, if the comparison at `compared` is still valid. `end` is the end of the write log.
    pub(crate) fn completed(
        &self,
        compared: &WriteMark,
        end: &WriteMark,
        writes_in_flight: u64,
        now_millis: u64,
    ) -> Result<Migration, Error> {
        let is_held = self.holds(false) && self.hold_left_millis(&end.log, now_millis) > Some(0);
        require(is_held, "the cutover requires an uninterrupted hold on writes")?;
        require(writes_in_flight == 0, "forwarded writes are still in flight")?;
        require(compared == end, "objects were written after the comparison; compare them first")?;
        Ok(self.moved_to(MigrationPhase::Completed, now_millis))
    }
}

/// Fails with [`Error::Conflict`] unless a transition's condition is met.
pub(crate) fn require(is_met: bool, otherwise: &str) -> Result<(), Error> {
    if is_met { Ok(()) } else { Err(Error::Conflict(otherwise.to_owned())) }
}

/// The longest hold. The AWS SDKs wait 60 s for a response by default.
pub const HOLD_MILLIS_MAX: u64 = 50_000;

/// Where the S3 requests for a bucket's objects go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationPhase {
    /// All requests go to the old store.
    Forwarding,
    /// New multipart uploads wait, so that the open ones can finish. Other requests go to the old store.
    HoldingUploads,
    /// Writes wait, and reads go to the old store.
    Holding,
    /// This store serves the bucket.
    Completed,
    /// All requests go to the old store, and the local copy is no longer kept current.
    RolledBack,
}

/// The bucket that a migration reads from, and how to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldBucket {
    pub url: String,
    pub region: String,
    pub path_style: bool,
    pub bucket: String,
    /// `None` uses the AWS credential chain of the store's process.
    pub keys: Option<OldKeys>,
    /// The CA certificates to trust, in PEM format.
    pub ca: Option<String>,
}

/// The credentials for the old store.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldKeys {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
}

impl fmt::Debug for OldKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldKeys").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

/// A position in the log of forwarded writes. A restart or takeover starts a new log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteMark {
    pub log: String,
    pub sequence: u64,
}
#[cfg(test)]
mod tests {
    use super::*;

    fn started() -> Migration {
        Migration::new("m".into(), &OldBucket::default(), BTreeMap::from([("text".into(), "s3cret".into())]), 0)
    }

    #[test]
    fn only_an_intact_and_drained_hold_completes() {
        let mark = |log: &str, sequence| WriteMark { log: log.into(), sequence };
        let held = started().held("a", 100, false, 1000).unwrap();
        let end = mark("a", 7);
        assert!(held.completed(&end, &end, 0, 1099).unwrap().secret.is_empty());
        assert!(held.completed(&end, &end, 0, 1100).is_err(), "expired");
        assert!(held.completed(&end, &end, 0, 999).is_err(), "the clock was set back");
        assert!(held.completed(&end, &end, 1, 1000).is_err(), "in flight");
        assert!(held.completed(&mark("a", 6), &end, 0, 1000).is_err(), "written since");
        assert!(held.completed(&mark("b", 0), &mark("b", 0), 0, 1000).is_err(), "restarted");
        assert!(held.released(1000).completed(&end, &end, 0, 1000).is_err(), "released");
        assert!(held.held("a", 100, true, 1000).unwrap().completed(&end, &end, 0, 1000).is_err(), "uploads only");
    }

    #[test]
    fn renewing_a_hold_cannot_block_writes_for_ever() {
        let held = started().held("a", u64::MAX, true, 0).unwrap().held("a", u64::MAX, false, 1000).unwrap();
        assert_eq!(held.hold_left_millis("a", 1000), Some(HOLD_MILLIS_MAX - 1000));
        assert!(!format!("{held:?}").contains("s3cret"));
    }
}
