//! Refetches the versions that the local store has lost, by reading their data from peer sites or the source of an import.
//!
//! `sources` selects the peers, `fetch` reads one version from one peer, and `attempts` schedules retries. The store
//! verifies the data against its own record and changes nothing else, so a peer needs no grant to supply it. For the same
//! reason, several replicators of a site may refetch the same version at once.
mod attempts;
mod fetch;
mod sources;

use super::read::ReadSources;
use anyhow::{Context, anyhow, bail, ensure};
use attempts::Attempts;
use futures::{StreamExt, stream};
use isthmus_backend::source::Source as _;
use isthmus_backend::{Error, LostEntry, Store};
use isthmus_report::lost::{LostReport, LostVersionReport};
use parking_lot::Mutex;
use sources::Source;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_model::version::{Version, VersionId};
use tokio::time::{Instant, sleep};

/// The shortest and the longest pause between two passes. Between these, a pause is as long as the pass before it, so that
/// a long list is not read continuously.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// The number of versions that are refetched at the same time.
const VERSIONS_AT_ONCE: usize = 4;
const NOT_LISTED: &str = "the store does not list lost versions";

/// Refetches lost versions from peers, and remembers why it could not.
pub(crate) struct LostDataFetcher {
    store: Arc<dyn Store>,
    peers: Arc<ReadSources>,
    attempts: Mutex<Attempts>,
}

impl LostDataFetcher {
    pub fn new(store: Arc<dyn Store>, peers: Arc<ReadSources>) -> Self {
        LostDataFetcher { store, peers, attempts: Mutex::default() }
    }

    /// Refetches lost versions until the future is dropped. It waits while `is_ready` is false, because the peers are not
    /// known before the first rule set has been applied.
    pub async fn run(&self, is_ready: impl Fn() -> bool) {
        if self.store.external().is_some() {
            return;
        }
        let worker = Worker::start("lost-versions");
        let mut pause = PAUSE_MIN;
        loop {
            sleep(pause).await;
            let started = Instant::now();
            if is_ready() {
                worker.try_pass("Cannot list the store's lost versions.", self.refetch_all()).await;
            }
            pause = started.elapsed().clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    /// Returns the page of lost versions that starts after the position `after`.
    ///
    /// # Errors
    /// A message that says why the list is unknown.
    pub async fn report(&self, after: Option<&str>) -> anyhow::Result<LostReport> {
        ensure!(self.store.external().is_none(), "an external store does not report lost data; use its own tools");
        let page = self.store.lost_versions(after).await?.context(NOT_LISTED)?;
        let attempts = self.attempts.lock();
        let report = |lost: LostEntry| LostVersionReport {
            reason: attempts.failure(&lost).map(String::from),
            bucket: lost.bucket,
            key: lost.key,
            version_id: lost.version_id,
            bytes: lost.size_bytes,
            found_at: lost.found_millis,
        };
        let versions = page.versions.into_iter().map(report).collect();
        Ok(LostReport { versions, incomplete: page.incomplete, next: page.next })
    }

    /// Reads the list of lost versions once, and tries to refetch those that are due.
    async fn refetch_all(&self) -> Result<(), Error> {
        let (mut after, mut listed) = (None, 0);
        loop {
            let Some(page) = self.store.lost_versions(after.as_deref()).await? else {
                worker::postpone(NOT_LISTED);
                return Ok(());
            };
            listed += page.versions.len();
            worker::progress(format_args!("{listed} lost versions"));
            stream::iter(page.versions).for_each_concurrent(VERSIONS_AT_ONCE, |lost| self.attempt(lost)).await;
            after = page.next;
            if after.is_none() {
                self.attempts.lock().forget_unlisted();
                return Ok(());
            }
        }
    }

    /// Tries to refetch one version if that is due, and fails the pass while the version's last attempt has failed.
    async fn attempt(&self, lost: LostEntry) {
        let started = Instant::now();
        let is_due = self.attempts.lock().is_due(&lost, started);
        let failure = if is_due {
            let failure = self.refetch(&lost).await.err().map(|error| error.to_string());
            self.attempts.lock().record(&lost, started..Instant::now(), failure.clone());
            failure
        } else {
            self.attempts.lock().failure(&lost).map(String::from)
        };
        if let Some(why) = failure {
            let LostEntry { bucket, key, version_id, .. } = &lost;
            let error = format!("bucket {bucket:?}, key {key:?}, version {version_id}: {why}");
            worker::fail("Cannot restore a lost version from a peer; see `isthmus storage lost`.", error);
        }
    }

    /// Asks one peer after another for a version. Succeeds also if the version no longer exists.
    ///
    /// # Errors
    /// A message with the reason for each peer.
    async fn refetch(&self, lost: &LostEntry) -> anyhow::Result<()> {
        let LostEntry { bucket, key, version_id, .. } = lost;
        ensure!(!bucket.is_empty(), "internal data is not replicated");
        let id: VersionId = version_id.parse().map_err(|_| anyhow!("invalid version ID {version_id:?}"))?;
        let is_cut = |link: &_| self.peers.drills.cut_by(link).is_some();
        let sources = sources::of(&self.peers.links.applied(), &self.peers.site, bucket, key, is_cut);
        let importer = self.peers.links.importer_of(bucket, key);
        if sources.is_empty() && importer.is_none() {
            bail!("the key is not replicated to or from a peer site");
        }
        let version =
            self.store.stat(bucket, key, id).await.map_err(|e| anyhow!("cannot read the local store: {e}"))?;
        let Some(version) = version.filter(Version::is_live) else { return Ok(()) };
        let mut reasons = Vec::new();
        for source in &sources {
            match self.refetch_from(source, bucket, &version).await {
                Ok(()) => return Ok(()),
                Err(why) => reasons.push(format!("{}: {why}", source.peer)),
            }
        }
        if let Some(importer) = importer {
            let refetch =
                async { self.store.repair_data(bucket, key, id, importer.read_version(bucket, key, id).await?).await };
            let Err(error) = refetch.await else {
                tracing::info!(bucket, key, version_id, "Restored a lost version from the source of its import.");
                return Ok(());
            };
            reasons.push(format!("the source of the import: {error}"));
        }
        bail!(reasons.join("; "))
    }

    async fn refetch_from(&self, source: &Source, bucket: &str, version: &Version) -> anyhow::Result<()> {
        ensure!(!source.is_paused, "replication is suspended");
        let connection = self.peers.connections.get(&source.peer).and_then(|peer| peer.connection());
        let body = fetch::data(&connection.context("the peer is unreachable")?, source, version).await?;
        match self.store.repair_data(bucket, &version.key, version.id, body).await {
            Ok(()) => {
                let (key, version_id, peer) = (&version.key, version.id, &source.peer);
                tracing::info!(bucket, key, %version_id, peer, "Restored a lost version from a peer.");
                Ok(())
            }
            Err(Error::NoSuchVersion) => Ok(()),
            Err(Error::BadDigest(what)) => Err(anyhow!("the peer's data does not match {what}")),
            Err(Error::Body(e)) => Err(anyhow!("the transfer failed: {e}")),
            Err(e) => Err(anyhow!("cannot store the data: {e}")),
        }
    }
}
