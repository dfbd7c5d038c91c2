//! Keeps a site that may be incomplete from calling a key missing, or an old version current.
use super::{OpenedVersion, Reader};
use crate::gaps::{Cause, Gap};
use crate::{Completeness, Error};
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Version, VersionId, VersionKind};
use tokio::time::{Instant, sleep};

/// How long a request waits for a gap to close. Those of a site that starts usually close sooner.
const HOLD_MAX: Duration = Duration::from_secs(2);
const HOLD_POLL: Duration = Duration::from_millis(20);

impl Reader {
    /// Whether the site may lack versions of a bucket or, with `*`, whole buckets.
    pub fn may_lack(&self, bucket: &str) -> bool {
        if self.completeness.has_gap(|gap| gap.covers(bucket)) {
            return true;
        }

        // A loss counts before the replicator has saved its gap.
        let is_in_doubt = self.completeness.current().is_some_and(|state| state != Completeness::Complete)
            || self.neighbour.get().is_some_and(|neighbour| neighbour.doubts_store());
        is_in_doubt && !self.completeness.accepts_loss()
    }

    /// Waits briefly until the site has all of a bucket.
    ///
    /// # Errors
    /// [`Error::Incomplete`] if it may still lack versions then.
    pub async fn require_complete(&self, bucket: &str) -> Result<(), Error> {
        if self.may_lack(bucket) { Box::pin(hold_while(|| self.may_lack(bucket))).await } else { Ok(()) }
    }

    /// Opens a version like [`Self::open`], for a request that cannot be proxied.
    ///
    /// # Errors
    /// As [`Self::open`], and [`Error::Incomplete`] if another site or a copy may know better.
    pub async fn open_if_known(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<OpenedVersion, Error> {
        let opened = self.open(bucket, key, version).await;
        let is_doubtful = match &opened {
            Ok(held) => version.is_none() && self.may_be_replaced(bucket, held.version()),
            Err(Error::NoSuchKey | Error::NoSuchVersion) => self.may_lack(bucket),
            Err(Error::DeleteMarker { .. }) => version.is_none() && self.may_lack(bucket),
            Err(_) => false,
        };
        if is_doubtful { Err(Error::Incomplete) } else { opened }
    }

    /// Whether a later version of the key may be among those that have not come back yet.
    pub(super) fn may_be_replaced(&self, bucket: &str, held: &Version) -> bool {
        self.completeness.has_gap(|gap| {
            let is_older = held.birth.as_ref().is_none_or(|birth| birth.order.hlc.millis() < gap.since);
            gap.brings_old_versions() && is_older && gap.covers(bucket)
        })
    }

    /// Returns the later one of `held` and a peer's current version.
    pub(super) async fn open_newer(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        held: OpenedVersion,
    ) -> Result<OpenedVersion, Error> {
        let Some(neighbour) = self.neighbour.get() else { return Err(Error::Incomplete) };
        // A peer that has no current object may have a delete marker, which it does not show.
        let Some(found) = neighbour.find(bucket, key, None).await? else { return Err(Error::Incomplete) };
        let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
        if order(&found.version) <= order(held.version()) {
            return Ok(held);
        }

        let is_object = found.version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
        if found.version.key != key || !is_object || !found.version.is_live() {
            return Err(Error::Incomplete);
        }
        if self.stat(bucket, key, found.version.id).await?.is_some_and(|here| !here.purges.is_empty()) {
            return Err(Error::Incomplete);
        }
        self.opened_elsewhere(bucket, found, true).await
    }

    /// Opens a version that this store lacks. `missing` is the error that it would return by itself.
    pub(super) async fn open_missing(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        missing: Error,
    ) -> Result<OpenedVersion, Error> {
        // The peers of a resync are asked for the key, but no other source is.
        let is_unasked = |gap: &Gap| gap.cause != Cause::Lost && gap.covers(bucket);
        let has_unasked_source = || self.completeness.has_gap(is_unasked);
        if !has_unasked_source() {
            return self.open_at_neighbour(bucket, key, version, missing).await;
        }

        // A delete since the gap opened hides whatever the source has.
        if let Error::DeleteMarker { version_id, .. } = &missing
            && let Some(marker) = self.stat(bucket, key, *version_id).await?
            && !self.may_be_replaced(bucket, &marker)
        {
            return self.open_at_neighbour(bucket, key, version, missing).await;
        }
        if let Ok(found) = self.open_at_neighbour(bucket, key, version, missing).await {
            return Ok(found);
        }

        // The key may have arrived while the gap closed.
        hold_while(has_unasked_source).await?;
        self.open_if_known(bucket, key, version).await
    }
}

async fn hold_while(is_open: impl Fn() -> bool) -> Result<(), Error> {
    let deadline = Instant::now() + HOLD_MAX;
    while is_open() {
        if Instant::now() >= deadline {
            return Err(Error::Incomplete);
        }
        sleep(HOLD_POLL).await;
    }
    Ok(())
}
