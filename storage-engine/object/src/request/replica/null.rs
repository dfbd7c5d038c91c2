//! Applies null versions from other sites, and changes to them.
//!
//! `version/null.rs` decides which of two null versions wins, and this file does the reads and writes.
use super::Replicas;
use super::apply::{Applied, BytesSource, Protect};
use crate::request::writer::VersionWriter;
use crate::set::blob::BlobSet;
use crate::{Bucket, Error, Versioning};
use storage_model::record::Record;
use storage_model::version::null::{Arrival, arrival};
use storage_model::version::{Version, VersionId, merge};

/// The maximum number of attempts to compare and update a null version that is being written concurrently.
const RACES_MAX: usize = 16;
const RACE: &str = "null version unchanged since it was compared";

impl Replicas {
    /// Applies a null version from another site. No data is lost: if the key already has a different null version, the
    /// older of the two is kept under a derived version ID.
    pub(super) async fn apply_null(
        &self,
        bucket: &Bucket,
        mut version: Version,
        mut source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let (Some(birth), Some(derived)) = (version.birth.clone(), version.displaced_id()) else {
            return Ok(Applied::AlreadyPresent);
        };
        // An import into an unversioned bucket overwrites this site's object, as a client would.
        let is_overwritten = |older: &Version| {
            bucket.versioning == Versioning::Unversioned
                && older.birth.as_ref().is_some_and(|older| older.order.origin == birth.order.origin)
        };
        let key = version.key.clone();
        let read_packed = || self.packs.packed(bucket, &key, VersionId::NULL, None);
        for _ in 0..RACES_MAX {
            let held = self.writer.null_record(bucket, &key).await?;
            let packed = if held.is_none() { read_packed().await? } else { None };
            let keep = match arrival(held.as_ref().map(|held| &held.version).or(packed.as_ref()), &version) {
                Arrival::Drop => return Ok(Applied::Superseded),
                Arrival::Displace(displaced) => {
                    return self.apply_joined(bucket, displaced, source, Protect::ByDefault, traceparent).await;
                }
                Arrival::Join => {
                    let Some(held) = held else { return Ok(Applied::AlreadyPresent) };
                    match self.writer.join_null(bucket, &held, &version, traceparent.clone()).await? {
                        Some(applied) => return Ok(applied),
                        None => continue,
                    }
                }
                Arrival::Replace { keep } => keep.filter(|older| !is_overwritten(older)),
            };
            // Changes that a third site made to this write may have arrived before it.
            if let Some((early, _)) = self.sets.read_one(bucket.id, &version.key, derived).await? {
                let change = early.version.as_change_to(&version);
                merge::join(&mut version, &change);
            }
            let data = match version.purged() {
                Some(_) => Some(BlobSet::default()),
                None => self.take_bytes(bucket, &version, &birth, source).await?,
            };
            let Some(data) = data else { return Ok(Applied::NeedsBody) };
            source = BytesSource::Stored(data.clone());
            // The transfer may have taken so long that a delete has arrived, and its tombstone was archived, meanwhile.
            if held.is_none() && read_packed().await? != packed {
                continue;
            }
            if let Some(keep) = keep
                && !self.keep_displaced(bucket, keep).await?
            {
                continue;
            }
            let seen = held.map(|held| held.ballot);
            let unchanged = |records: &[Record]| {
                let now = records.iter().find(|record| record.id().is_null()).map(|record| record.ballot);
                if now == seen { Ok(()) } else { Err(Error::PreconditionFailed(RACE)) }
            };
            let replica = self.with_default_retention(bucket, version.clone(), &version);
            match self.store_replica(bucket, &replica, data, Some(&unchanged), traceparent.clone()).await {
                Err(Error::PreconditionFailed(_)) => {}
                stored => return stored.map(|()| Applied::Applied),
            }
        }
        Err(Error::Unavailable("the null version is being modified concurrently; retry the request".into()))
    }

    /// Copies the null version to its displaced form. Returns `false` if it was replaced meanwhile.
    ///
    /// The bytes are copied and not shared, because a tier knows them by the version ID.
    async fn keep_displaced(&self, bucket: &Bucket, displaced: Version) -> Result<bool, Error> {
        let source = if displaced.is_live() {
            let opened = match self.reader.read_version(&bucket.name, &displaced.key, VersionId::NULL).await {
                Ok(opened) if opened.version().displaced_id() == Some(displaced.id) => opened,
                Ok(_) | Err(Error::NoSuchVersion) => return Ok(false),
                Err(error) => return Err(error),
            };
            let size = displaced.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
            BytesSource::Copy(opened.read_sent(0..size), opened.record.encryption().cloned())
        } else {
            BytesSource::Nowhere
        };
        self.apply_joined(bucket, displaced, source, Protect::AsItIs, None).await.map(|_| true)
    }
}

impl VersionWriter {
    /// Merges a change into the null version that was read as `held`. Returns `None` if that was written meanwhile.
    async fn join_null(
        &self,
        bucket: &Bucket,
        held: &Record,
        change: &Version,
        traceparent: Option<String>,
    ) -> Result<Option<Applied>, Error> {
        let mut joined = held.version.clone();
        if !merge::join(&mut joined, change).changed {
            return Ok(Some(Applied::AlreadyPresent));
        }
        if let Some(purge) = joined.purged() {
            Box::pin(self.keep(bucket, &held.version, purge)).await?;
        }
        if let Some(tags) = joined.tags.as_ref().filter(|_| joined.tags != held.version.tags) {
            Box::pin(self.keep_tags(bucket, &held.version, &tags.stamp)).await?;
        }
        let join = |_, mine: &mut Version| _ = merge::join(mine, change);
        Ok(self.rewrite_null(bucket, held, &join, traceparent).await?.then_some(Applied::Applied))
    }

    /// Applies the tags, ACL and Object Lock state of `change` to the key's null version. Other sites address a null
    /// version by an ID derived from its key and order. Returns `None`, and changes nothing, if `change` does not have
    /// that ID.
    pub(super) async fn apply_to_null(
        &self,
        bucket: &Bucket,
        change: &Version,
        traceparent: Option<String>,
    ) -> Result<Option<Applied>, Error> {
        for _ in 0..RACES_MAX {
            let held = self.null_record(bucket, &change.key).await?;
            let is_meant = |held: &Record| held.version.is_live() && held.version.displaced_id() == Some(change.id);
            let Some(held) = held.filter(is_meant) else { return Ok(None) };
            let change = change.as_change_to(&held.version);
            if let Some(applied) = self.join_null(bucket, &held, &change, traceparent.clone()).await? {
                return Ok(Some(applied));
            }
        }
        Err(Error::Unavailable("the null version is being modified concurrently; retry the request".into()))
    }
}
