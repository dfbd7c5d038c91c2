//! Writes the versions of an external bucket to a local bucket.
//!
//! `source` gives the link the external bucket's change feed. For each change, `plan` decides what the local bucket needs,
//! and `copy` does it, with `ranges` if the source is distant. `compare` finds the differences between the two buckets.
//!
//! Imported versions have this site as their origin, so other rules replicate them like local writes.
mod compare;
mod copy;
mod plan;
mod ranges;
pub(crate) mod readers;
mod source;
pub(crate) mod vanished;

pub use compare::{Difference, Kind, Proof};
pub use copy::Memory;
pub use source::Remote;

use super::foreign::key_locks::KeyLocks;
use super::push::{Pushed, Route};
use copy::Transfer;
use isthmus_backend::external::Problem;
use isthmus_backend::{self as store, Store};
use isthmus_link::{Failure, Outcome, Reason, Settings, Why};
use isthmus_rule::Direction;
use isthmus_rule::plan::LinkView;
use plan::Policy;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use storage_core::clock::Clock;
use storage_model::version::{Version, VersionId};
use storage_object::migration::{MigrationPhase, MigrationRequest};
use tokio::sync::{Notify, OwnedRwLockWriteGuard, RwLock, watch};
use tokio_util::sync::CancellationToken;

/// Why a version could not be imported or compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", source_message(.0))]
    Source(store::Error),
    #[error("local store: {0}")]
    Local(store::Error),
    #[error("this process does not own the link; ask the replicator that does")]
    NotOwned,
    #[error("the link is suspended or stopping; run `isthmus status` to see why")]
    Suspended,
}

/// The errors of an external store begin with their reason code, which the link's status shows as a condition.
fn source_message(error: &store::Error) -> String {
    match error {
        store::Error::Unavailable(why) => why.to_string(),
        store::Error::Invalid(message) => message.clone(),
        error => format!("cannot read the source: {error}"),
    }
}

/// The two ends of one import link.
pub struct Importer {
    pub(crate) remote: Arc<Remote>,
    /// Asks for a health check of the source at once, because a request has failed.
    pub(crate) suspect: Notify,
    /// Whether the source bucket had never had versioning at the last health check.
    pub(crate) is_unversioned: AtomicBool,
    pub(crate) source_bucket: String,
    pub(crate) vanished: parking_lot::Mutex<vanished::Vanished>,
    rule_uid: String,
    /// The rule's `kmsKey`, which can change while the link runs.
    pub(crate) kms_key: parking_lot::Mutex<Option<String>>,
    is_mirror: bool,
    /// Whether the source is a rule's copy, from which the bucket is restored.
    is_pull: bool,
    /// The number and the size of the versions that this process has copied.
    pub(crate) copied: parking_lot::Mutex<(u64, u64)>,
    store: Arc<dyn Store>,
    bucket: String,
    /// The ID of the local bucket when it was last looked up.
    bucket_id: watch::Sender<String>,
    clock: Arc<dyn Clock>,
    memory: Arc<Memory>,
    connections: ranges::Connections,
    /// Keeps the link and repairs from working on one key at the same time.
    keys: KeyLocks,
    /// Each local write holds this lock shared. The value says that the import has ended permanently.
    has_ended: Arc<RwLock<bool>>,
}

/// Keeps an import from writing to the local bucket until it is dropped.
pub struct Frozen(OwnedRwLockWriteGuard<bool>);

impl Frozen {
    /// Ends the import: it discards all further changes.
    pub fn forever(mut self) {
        *self.0 = true;
    }
}

impl Importer {
    pub(crate) fn new(
        view: &LinkView,
        remote: Arc<Remote>,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        memory: Arc<Memory>,
    ) -> Self {
        Importer {
            remote,
            suspect: Notify::new(),
            is_unversioned: false.into(),
            source_bucket: view.destination.bucket.clone(),
            vanished: Default::default(),
            rule_uid: view.rule.uid.clone(),
            kms_key: view.rule.kms_key.clone().into(),
            is_mirror: view.rule.direction == Direction::Mirror,
            is_pull: isthmus_rule::pull::is_derived(&view.rule.name),
            copied: Default::default(),
            store,
            bucket: view.rule.bucket.clone(),
            bucket_id: watch::Sender::default(),
            clock,
            memory,
            connections: ranges::Connections::default(),
            keys: KeyLocks::default(),
            has_ended: Arc::default(),
        }
    }

    /// Applies one change of the source to the local bucket.
    pub(super) async fn push(self: &Arc<Self>, route: &Route, settings: &Settings, version: &Version) -> Pushed {
        // The overwrite of a null version deletes too.
        if (version.purged().is_some() || version.id.is_null())
            && let Err(pushed) = route.wait_to_delete(settings).await
        {
            return pushed;
        }
        let error = match self.transfer(route, settings, &version.key, version.id, Some(version.clone())).await {
            Ok(outcome) => return Pushed::Done(outcome),
            Err(error) => error,
        };
        let why = |reason| Why::new(reason, error.to_string());
        Pushed::Failed(match &error {
            Error::NotOwned | Error::Suspended => Failure::PeerGone,
            Error::Source(store::Error::Invalid(_)) => Failure::Refused(why(Reason::Rejected)),
            Error::Source(store::Error::BadDigest(_)) => Failure::Retryable(why(Reason::Digest)),
            Error::Source(error) if Problem::of(error).is_denial() => Failure::Denied(why(Reason::Rejected)),
            Error::Source(_) => Failure::Retryable(why(Reason::Unavailable)),
            Error::Local(_) => Failure::Retryable(why(Reason::OwnStore)),
        })
    }

    /// Tries to remove a difference, by the catalog's current record. Only a new comparison shows whether that worked.
    pub(crate) async fn repair(
        self: &Arc<Self>,
        route: &Route,
        settings: &Settings,
        difference: &Difference,
    ) -> Result<(), Error> {
        if *route.is_held.borrow() {
            return Err(Error::Suspended);
        }
        // Any repair can delete, because the catalog's record may have changed since the comparison.
        if route.wait_to_delete(settings).await.is_err() {
            let why = "it has not confirmed that it keeps deleted versions";
            return Err(Error::Local(store::Error::Unavailable(why.into())));
        }
        self.transfer(route, settings, &difference.key, difference.version_id, None).await.map(drop)
    }

    /// Runs a transfer as a task, so that checksums use all cores. Dropping the future stops the download, but not a local
    /// write that has begun, because [`Importer::freeze`] must wait for its result.
    async fn transfer(
        self: &Arc<Self>,
        route: &Route,
        settings: &Settings,
        key: &str,
        id: VersionId,
        change: Option<Version>,
    ) -> Result<Outcome, Error> {
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let claim = route.claim.clone();
        let limits = route.limits.clone();
        let policy = Policy { restores: change.is_none(), ..self.policy(settings) };
        let transfer = Transfer { importer: self.clone(), claim, limits, policy, key: key.into(), id, change, stop };
        let ended = tokio::spawn(transfer.run()).await;
        ended.map_err(|error| Error::Local(store::Error::unavailable(error)))?
    }

    fn policy(&self, settings: &Settings) -> Policy {
        Policy {
            origin: settings.own_origin.clone(),
            is_mirror: self.is_mirror,
            only_adds: self.is_pull,
            restores: true,
            delete_markers: settings.delete_markers,
            version_deletes: settings.sends_deletes(),
            deletes_since: settings.deletes_since.unwrap_or(0),
            tags: settings.object_tags,
            locks: settings.object_lock,
        }
    }

    /// Fails for a mirror whose migration has ended, possibly through another replicator. The local bucket then takes writes of
    /// its own, which the mirror would undo.
    async fn check_migration(&self) -> Result<(), store::Error> {
        if !self.is_mirror {
            return Ok(());
        }
        match self.store.migration(&self.bucket, MigrationRequest::Status).await? {
            Some(status) if status.phase != MigrationPhase::Completed => Ok(()),
            _ => Err(store::Error::Conflict(format!("bucket {} is no longer being migrated", self.bucket))),
        }
    }

    /// Waits for the local writes in flight, and holds back new ones.
    pub(crate) async fn freeze(&self) -> Frozen {
        Frozen(self.has_ended.clone().write_owned().await)
    }
}
