//! Imports: links that replicate a bucket of an external store into a local bucket.
//!
//! `sources` keeps one external store per Peer, and `gate` checks the two buckets of each link. `send/import.rs` copies the
//! versions. [`Import`] gives a migration the progress of a link, and the proof that both buckets are equal.
//! `read_back` finds the writes that the migration has forwarded, and `review` the versions that its old store has lost.
//! `pull` imports a rule's own copy.
mod gate;
pub(crate) mod pull;
mod read_back;
mod review;
mod sources;

pub use super::send::endpoint::endpoint;
pub use super::send::import::{Difference, Error, Frozen, Proof};
pub(crate) use gate::{Gate, report};
pub(crate) use read_back::local_id;
pub(crate) use sources::{Sources, drop_unused_catalogs, settings};

use super::resources::SiteResources;
use super::send::import::Importer;
use super::send::link_watch::LinkWatch;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_backend::external::hidden::Suspects;
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, Cursor};
use isthmus_journal::LinkId;
use isthmus_link::Settings;
use isthmus_rule::plan::LinkView;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Version;

/// The most differences that a proof lists. It counts all of them.
const DIFFERENCES_MAX: usize = 1_000;
/// The most keys whose versions [`Import::changes_since`] returns.
const CHANGED_KEYS_MAX: usize = 10_000;
const CHANGED_VERSIONS_MAX: usize = 100_000;
/// The changes that are read from the feed at once.
const CHANGES_AT_ONCE: usize = 1_000;
/// The keys that are compared or repaired at once. A cutover holds writes meanwhile.
const KEYS_AT_ONCE: usize = 64;
/// How long to wait for the link to measure its backlog.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);

/// Keys that could not be repaired, each with the reason.
type Failures = Vec<(String, Error)>;

/// How far an import has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether the source has been listed completely. Until then, the numbers grow.
    pub is_listed: bool,
    pub versions: u64,
    pub bytes: u64,
    pub pending_versions: u64,
    pub pending_bytes: u64,
}

/// A handle to an import link. Its methods fail if either side cannot be read.
#[derive(Clone)]
pub struct Import {
    importer: Arc<Importer>,
    view: LinkView,
    settings: Settings,
    watch: LinkWatch,
    shared: SiteResources,
}

impl Import {
    /// Returns `None` if the link is not an import.
    pub(crate) fn new(view: LinkView, watch: LinkWatch, shared: SiteResources) -> Option<Self> {
        Some(Import { importer: watch.importer.clone()?, settings: view.settings(), view, watch, shared })
    }

    /// Returns the size of the source, and how much of it has not been copied.
    pub async fn progress(&self) -> Result<Progress, Error> {
        let Some(state) = self.importer.state() else { return Ok(Progress::default()) };
        // A measurement from before the end of the listing would miss its last pages.
        let (pending_versions, pending_bytes) = match self.measured_after(state.scanned_millis.unwrap_or(0)).await {
            Some(backlog) => backlog,
            None => self.backlog_after_checkpoint().await?,
        };
        let is_listed = state.scanned_millis.is_some();
        Ok(Progress { is_listed, versions: state.versions, bytes: state.bytes, pending_versions, pending_bytes })
    }

    async fn measured_after(&self, millis: u64) -> Option<(u64, u64)> {
        self.watch.route.borrow().as_ref()?;
        let mut reports = self.watch.report.clone();
        let measured = reports.wait_for(|report| report.measured_at > millis);
        let report = tokio::time::timeout(MEASURE_TIMEOUT, measured).await.ok()?.ok()?;
        report.backlog_versions.zip(report.backlog_bytes)
    }

    async fn backlog_after_checkpoint(&self) -> Result<(u64, u64), Error> {
        let rule = &self.view.rule;
        let bucket = self.shared.store.bucket(&rule.bucket).await.map_err(Error::Local)?;
        let id = LinkId { rule: rule.uid.clone(), bucket: bucket.id, peer: self.view.far_end() };
        let loaded = self.shared.journal.load(&id, 1).await;
        let (checkpoint, _) = loaded.map_err(|error| Error::Source(store::Error::unavailable(error)))?;
        let floor = checkpoint.and_then(|checkpoint| checkpoint.floor);
        let backlog = self.importer.backlog(&rule.bucket, floor.as_ref(), &self.settings.interest()).await;
        backlog.map(|backlog| (backlog.versions, backlog.bytes)).map_err(Error::Source)
    }

    /// Lists these keys at the source again, or all keys for `None`, and repairs the local bucket where that is possible.
    /// This process must own the link.
    pub async fn sync(&self, keys: Option<&[String]>) -> Result<(), Error> {
        self.sync_readable(keys).await?.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Like [`Import::sync`], and returns the first keys that could not be copied, each with the reason.
    pub(crate) async fn sync_readable(&self, keys: Option<&[String]>) -> Result<Failures, Error> {
        let mut failures = Failures::new();
        self.compare(keys, Some(&mut failures)).await.map(|_| failures)
    }

    /// Lists these keys at the source again, or all keys for `None`, and compares them with the local bucket.
    pub async fn prove(&self, keys: Option<&[String]>) -> Result<Proof, Error> {
        self.compare(keys, None).await
    }

    /// Lists these keys at the source again, or all keys for `None`, and compares them with the local bucket. With
    /// `failures`, it also repairs the differences, and adds the keys that it cannot repair.
    async fn compare(&self, keys: Option<&[String]>, mut failures: Option<&mut Failures>) -> Result<Proof, Error> {
        let differences = self.importer.list_again(keys).await?;
        let mut proof = Proof { count: differences.len() as u64, differences, ..Proof::default() };
        if let Some(keys) = keys {
            for keys in keys.chunks(KEYS_AT_ONCE) {
                let comparing: Vec<_> =
                    keys.iter().map(|key| self.importer.compare_key(&self.settings, key).boxed()).collect();
                self.add(&mut proof, futures::future::try_join_all(comparing).await?, &mut failures).await?;
            }
            return Ok(proof);
        }

        let mut pages = self.importer.walk(&self.settings).pages();
        while let Some(page) = pages.try_next().await? {
            self.add(&mut proof, vec![page], &mut failures).await?;
        }
        Ok(proof)
    }

    async fn repair(&self, parts: &[Proof]) -> Result<Failures, Error> {
        let route = &self.watch.route.borrow().clone().ok_or(Error::NotOwned)?;
        let repairing: Vec<_> = (parts.iter().flat_map(|part| &part.differences))
            .map(|it| async move { (it.key.clone(), self.importer.repair(route, &self.settings, it).await) }.boxed())
            .collect();
        let mut repairing = stream::iter(repairing).buffer_unordered(KEYS_AT_ONCE);
        let mut failures = Failures::new();
        while let Some((key, result)) = repairing.next().await {
            match result {
                Err(error @ (Error::Source(_) | Error::Local(_))) => failures.push((key, error)),
                result => result?,
            }
        }
        Ok(failures)
    }

    async fn add(
        &self,
        proof: &mut Proof,
        parts: Vec<Proof>,
        failures: &mut Option<&mut Failures>,
    ) -> Result<(), Error> {
        if let Some(failures) = failures.as_mut().filter(|failures| failures.len() < DIFFERENCES_MAX) {
            failures.extend(self.repair(&parts).await?);
        }
        for part in parts {
            proof.versions += part.versions;
            proof.bytes += part.bytes;
            proof.count += part.count;
            proof.excluded += part.excluded;
            proof.differences.extend(part.differences);
            proof.differences.truncate(DIFFERENCES_MAX);
        }
        Ok(())
    }

    /// Returns the end of the source's change feed, after processing the events that have arrived.
    pub async fn mark(&self) -> Result<Cursor, Error> {
        let external = self.importer.remote.open().await.map_err(Error::Source)?;
        external.flush_hints(&self.importer.source_bucket).await.map_err(Error::Source)?;
        self.importer.head(&self.view.rule.bucket).await.map_err(Error::Source)
    }

    /// Returns the versions at the source that are known to have changed after `mark`, or `None` if there are too many keys.
    pub(crate) async fn changes_since(&self, mark: &Cursor) -> Result<Option<Vec<Version>>, Error> {
        let mut versions = Vec::new();
        let end = self.mark().await?;
        let mut cursor = mark.clone();
        let mut keys = BTreeSet::new();
        while !cursor.has_passed(&end) {
            let batch = self.importer.changes(&self.view.rule.bucket, Some(&cursor), CHANGES_AT_ONCE).await;
            let batch = batch.map_err(Error::Source)?;
            keys.extend(batch.events.iter().map(|event| event.version.key.clone()));
            versions.extend(batch.events.into_iter().map(|event| event.version));
            if keys.len() > CHANGED_KEYS_MAX || versions.len() > CHANGED_VERSIONS_MAX {
                return Ok(None);
            }
            cursor = batch.cursor;
        }
        Ok(Some(versions))
    }

    /// Returns the keys at the source that may keep other keys out of its listings, as the key `a` hides `a/b` in MinIO.
    pub(crate) fn suspects(&self) -> Suspects {
        let external = self.importer.remote.current();
        external.map(|external| external.suspects(&self.importer.source_bucket)).unwrap_or_default()
    }

    /// Waits for this process's writes to the local bucket, and holds back new ones until the result is dropped.
    pub async fn freeze(&self) -> Frozen {
        self.importer.freeze().await
    }
}
