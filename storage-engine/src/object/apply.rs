//! Applies versions from other sites: they keep id, order and origin and join what is held here.
//!
//! A replica gets a local ballot; only the ballot is subject to the promises of drives. The receiving side of the
//! replicator calls this; who sent a version is unknown here.
use super::ballot::{NewId, RecordDraft, Test};
use super::blob::{BlobSet, Owner, StoredBody};
use super::{Body, BodyClaims, Bucket, Error, Inner, Objects, PieceLayout};
use crate::clock::{DATE_AHEAD_MAX_MILLIS, SKEW_MAX_MILLIS};
use crate::record::Record;
use crate::version::{Birth, Hlc, Version, VersionId, VersionKind, merge};

/// How often the null version is compared again because somebody wrote it in between.
const RACES_MAX: usize = 16;
const RACE: &str = "the null version that was compared";

/// What became of a version from another site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    /// Something of it was new here.
    Applied,
    /// All of it was held already.
    AlreadyPresent,
    /// It is purged here and will not be shown.
    Superseded,
    /// The birth is new here and came without its bytes: send them.
    NeedsBody,
}

/// Where the bytes of a version come from.
pub(super) enum BytesSource {
    Nowhere,
    Stream(Body),
    /// Pieces that are durable here.
    Pieces(PieceLayout),
}

impl Objects {
    /// Joins a version that was born on another site. It keeps its id, order and origin.
    ///
    /// `body` yields exactly the bytes of the birth; it is read only if the birth is new here. On return a write
    /// quorum has synced what was new. Safe to repeat, in any order.
    ///
    /// # Errors
    /// - [`Error::BadDigest`], [`Error::Body`]: the bytes are not those of the birth; send them again.
    /// - [`Error::Keys`]: it must be encrypted, and cannot be here.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives; try again.
    ///
    /// # Source
    /// The join: `version/merge.rs`. Of two null versions the one with the greater order replaces the other.
    pub async fn apply(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        self.apply_from(bucket, version, body.map_or(BytesSource::Nowhere, BytesSource::Stream), traceparent).await
    }

    pub(super) async fn apply_from(
        &self,
        bucket: &str,
        version: Version,
        source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let inner = &self.0;
        let bucket = inner.bucket_by_name(bucket).await?;
        inner.open_to_others(&bucket).await?;
        // Ballots rise above its date, so that a later write here sorts above it.
        let latest = Hlc::from_millis(inner.clock.now_millis().saturating_add(DATE_AHEAD_MAX_MILLIS));
        inner.clock.observe(version.max_hlc().min(latest));
        let applied = if version.id.is_null() {
            inner.apply_null(&bucket, version, source, traceparent).await?
        } else {
            inner.apply_joined(&bucket, version, source, traceparent).await?
        };
        if applied == Applied::Applied {
            inner.confirm_bucket(&bucket).await?;
        }
        Ok(applied)
    }
}

impl Inner {
    async fn apply_joined(
        &self,
        bucket: &Bucket,
        version: Version,
        source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let found = self.read_one(bucket.id, &version.key, version.id).await?;
        let mut held =
            found.map_or_else(|| Version::blank(&version.key, version.id), |(record, _)| record.into_record().version);
        let born = version.birth.as_ref().map(|birth| birth.order.hlc);
        if held.birth.is_none()
            && let Some(packed) = self.packed(bucket, &version.key, version.id, born).await?
        {
            // Without its birth: if a guard makes the purge void, the bytes must come again.
            merge::join(&mut held, &Version { birth: None, ..packed });
        }
        let superseded = held.purged().is_some();
        let mut whole = held.clone();
        merge::join(&mut whole, &version);
        let was_void = held.has_void_purge() && held.purges == whole.purges;
        // The birth of a version that stays purged is never shown, so its bytes are not needed.
        if let (None, Some(birth), None) = (&held.birth, &version.birth, whole.purged()) {
            let Some(data) = self.take_bytes(bucket, &version, birth, source).await? else {
                return Ok(Applied::NeedsBody);
            };
            // The bytes may have taken so long that the version was purged and packed meanwhile.
            if held.purges.is_empty() && self.packed(bucket, &version.key, version.id, born).await?.is_some() {
                return Err(Error::Unavailable("the version was deleted while it arrived".into()));
            }
            let id = NewId::Given(version.id);
            self.store_replica(bucket, &version, id, data, None, traceparent).await?;
            if whole.has_void_purge() && !was_void {
                self.report_void_purge(&whole);
            }
            return Ok(Applied::Applied);
        }
        let mut news = version.clone();
        news.birth = None;
        if held.birth.is_some() && version.birth.is_some() && held.birth != version.birth {
            tracing::error!(key = version.key, version_id = %version.id, "Two births bear one version id.");
        }
        let mut after = held.clone();
        if merge::join(&mut after, &news).changed {
            self.join(bucket.id, news, &held, traceparent).await?;
            if after.has_void_purge() && !was_void {
                self.report_void_purge(&after);
            }
            return Ok(if after.purged().is_some() && superseded { Applied::Superseded } else { Applied::Applied });
        }
        Ok(if superseded && version.purges.is_empty() { Applied::Superseded } else { Applied::AlreadyPresent })
    }

    /// The null version is one register: the greatest order replaces it, equal orders join.
    async fn apply_null(
        &self,
        bucket: &Bucket,
        version: Version,
        mut source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let Some(birth) = &version.birth else { return Ok(Applied::AlreadyPresent) };
        for _ in 0..RACES_MAX {
            let found = self.read_one(bucket.id, &version.key, VersionId::NULL).await?.map(|(record, _)| record);
            let held = found.as_ref().and_then(|r| r.version.birth.as_ref());
            match held.map(|b| b.order.cmp(&birth.order)) {
                Some(std::cmp::Ordering::Greater) => return Ok(Applied::Superseded),
                Some(std::cmp::Ordering::Equal) => {
                    let seen = found.as_ref().expect("its order was just compared");
                    if !merge::join(&mut seen.version.clone(), &version).changed {
                        return Ok(Applied::AlreadyPresent);
                    }
                    let join = |_, mine: &mut Version| _ = merge::join(mine, &version);
                    if self.rewrite_null(bucket, seen, &join, traceparent.clone()).await? {
                        return Ok(Applied::Applied);
                    }
                }
                Some(std::cmp::Ordering::Less) | None => {
                    // The guards of a null version protect it until they end: a newer null version from another site
                    // is refused, and a person must decide.
                    if let Some(seen) = found.as_ref().filter(|r| r.version.is_live()) {
                        // They end by this site's clock, even if that of the other site is far ahead.
                        let latest = self.clock.now_millis().saturating_add(SKEW_MAX_MILLIS);
                        let at_millis = birth.order.hlc.millis().min(latest);
                        seen.version.guards().permit_purge(at_millis)?;
                    }
                    let source = std::mem::replace(&mut source, BytesSource::Nowhere);
                    let data = match version.purged() {
                        Some(_) => Some(BlobSet::default()),
                        None => self.take_bytes(bucket, &version, birth, source).await?,
                    };
                    let Some(data) = data else { return Ok(Applied::NeedsBody) };
                    let below = |records: &[Record]| match newest_null(records) {
                        Some(now) if now.order >= birth.order => Err(Error::PreconditionFailed(RACE)),
                        _ => Ok(()),
                    };
                    match self
                        .store_replica(bucket, &version, NewId::Null, data, Some(&below), traceparent.clone())
                        .await
                    {
                        Ok(()) => return Ok(Applied::Applied),
                        Err(Error::PreconditionFailed(RACE)) => {}
                        Err(err) => return Err(err),
                    }
                }
            }
        }
        Err(Error::Unavailable("the null version is written all the time".into()))
    }

    async fn store_replica(
        &self,
        bucket: &Bucket,
        version: &Version,
        id: NewId,
        data: BlobSet,
        test: Option<Test<'_>>,
        traceparent: Option<String>,
    ) -> Result<(), Error> {
        let make = |_, _, _| version.clone();
        self.write(RecordDraft { bucket: bucket.id, key: &version.key, id, make: &make, data, test, traceparent })
            .await?;
        Ok(())
    }

    /// Stores and verifies the bytes of a birth; `None`: there are some, but they did not come along.
    async fn take_bytes(
        &self,
        bucket: &Bucket,
        version: &Version,
        birth: &Birth,
        source: BytesSource,
    ) -> Result<Option<BlobSet>, Error> {
        match source {
            BytesSource::Stream(body) if birth.kind == VersionKind::Object => self
                .store_replica_body(birth, body, Owner::Key(bucket.id, &version.key))
                .await
                .map(|stored| Some(stored.data)),
            BytesSource::Pieces(layout) => self.gather_pieces(bucket.id, version.id, birth, layout).await,
            _ => Ok((birth.kind != VersionKind::Object || birth.size_bytes == 0).then(BlobSet::default)),
        }
    }

    async fn store_replica_body(&self, birth: &Birth, body: Body, owner: Owner<'_>) -> Result<StoredBody, Error> {
        // What only a client can open is stored as it comes.
        let expect = BodyClaims { size_bytes: Some(birth.sent_bytes()), is_replica: true, ..BodyClaims::default() };
        let sealing = self.sealing(birth.encryption.as_ref(), owner).await?;
        let stored = self.store_body(body, expect, sealing).await?;
        if stored.crc64nvme != birth.sent_crc64nvme() {
            return Err(Error::BadDigest("crc64nvme".into()));
        }
        Ok(stored)
    }
}

fn newest_null(records: &[Record]) -> Option<&Birth> {
    records.iter().find(|r| r.id().is_null()).and_then(|r| r.version.birth.as_ref())
}
