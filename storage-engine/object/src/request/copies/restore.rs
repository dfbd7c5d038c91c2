//! Returns one key to an earlier state, by adding a version or a delete marker. Unlike CopyObject, it keeps the date, the ETag,
//! the parts and the ACL, needs no customer-provided key, and has no size limit.
mod earlier;
mod hidden;

pub use hidden::MARKERS_MAX;

use super::{Copies, References, sent_bytes};
use crate::metadata::audit::deletes::{DeleteAuthor, DeleteEffect, with_author};
use crate::metadata::bucket::past::source_id;
use crate::metadata::quotas::QuotaWrite;
use crate::metadata::site_roles::FailoverRoles;
use crate::request::operation::put::{NewVersion, marker};
use crate::request::replica::apply::BytesSource;
use crate::set::blob::BlobSet;
use crate::set::resolve::newest;
use crate::{Body, Bucket, Conditions, Error, Protection, Versioning};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::record::Record;
use storage_model::version::{AccessList, Birth, MadeBy, Order, Stamp, Tags, Version, VersionId, VersionKind};
use storage_protocol::encoded;

/// A request to restore one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Restore {
    pub bucket: String,
    pub key: String,
    /// The key's latest version or delete marker when the restore was planned.
    #[serde(with = "encoded::order")]
    pub expected: Option<Order>,
    pub source: RestoreSource,
    /// The tags of the new version, if they are not those that its source has now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<BTreeMap<String, String>>,
    /// Whether the new version only hides a lost site's late write, and so does not count as a client's change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cover: bool,
}

/// The state that a key returns to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RestoreSource {
    /// The key is deleted. This does not count towards a mass delete.
    Marker,
    /// A live or recoverable version of the same key. A null version is named by its [`Version::displaced_id`].
    Stored {
        bucket: String,
        #[serde(with = "encoded::id")]
        id: VersionId,
    },
    /// A version from a peer's `bucket`, whose data comes with the request.
    Supplied {
        bucket: String,
        #[serde(with = "encoded::version")]
        version: Box<Version>,
    },
    /// The live version that only delete markers hide, named as for `Stored`. The markers are removed, so it keeps its ID.
    Hidden {
        #[serde(with = "encoded::id")]
        id: VersionId,
    },
    /// A recoverable version, whose copy takes its place among the noncurrent versions. Any newer version will do as the latest
    /// one, so [`Restore::expected`] is ignored.
    Earlier {
        #[serde(with = "encoded::id")]
        id: VersionId,
    },
}

/// The outcome of a [`Restore`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restored {
    Written,
    /// The key's latest version is not the expected one. Nothing was written.
    Changed,
    /// The store no longer has the source, or removing markers would not make it current. Clients read what they did before.
    SourceGone,
}

/// What a restore makes current.
enum NewState<'a> {
    /// The key has no object.
    Deleted,
    /// A new version with the tags and the ACL of `source`, and the content of `birth`.
    Object { source: &'a Version, birth: Birth },
}

impl Copies {
    /// Restores one key, under the same quota, fences and replication rules as a client's write.
    pub async fn restore_version(&self, restore: Restore, body: Option<Body>) -> Result<Restored, Error> {
        match Box::pin(FailoverRoles::guard(self.write_restored(&restore, body))).await {
            Ok(()) => Ok(Restored::Written),
            Err(Error::PreconditionFailed(_) | Error::NoSuchKey) => Ok(Restored::Changed),
            Err(Error::NoSuchVersion) => Ok(Restored::SourceGone),
            Err(error) => Err(error),
        }
    }

    /// Gets the data of the source, and commits the key's new state.
    async fn write_restored(&self, restore: &Restore, body: Option<Body>) -> Result<(), Error> {
        let key = restore.key.as_str();
        let bucket = self.buckets.bucket_by_name(&restore.bucket).await?;
        self.buckets.batches.pass(&bucket, key).await?;
        bucket.check_not_migrating()?;

        let opened;
        let (source_bucket, source, stored) = match &restore.source {
            RestoreSource::Marker => return self.commit(&bucket, restore, NewState::Deleted, BlobSet::default()).await,
            RestoreSource::Supplied { bucket, version } => (bucket, &**version, None),
            RestoreSource::Stored { bucket, id } => {
                opened = self.reader.open_recoverable(bucket, key, *id).await?;
                (bucket, opened.version(), Some(&opened))
            }
            RestoreSource::Hidden { id } => return Box::pin(self.unhide(&bucket, restore, *id)).await,
            RestoreSource::Earlier { id } => {
                opened = self.reader.open_recoverable(&restore.bucket, key, *id).await?;
                (&restore.bucket, opened.version(), Some(&opened))
            }
        };

        let invalid = || Error::Invalid(format!("version {} is not an object with data at the key {key}", source.id));
        let birth = source.birth.as_ref().ok_or_else(invalid)?;
        if birth.kind != VersionKind::Object || source.key != key {
            return Err(invalid());
        }
        self.operations.quotas.check_quota(&bucket, QuotaWrite::Restore { key, size_bytes: birth.size_bytes }).await?;

        // The new version names its source, so that a peer which has that data need not receive it again.
        let all_bytes = 0..sent_bytes(source);
        let unknown = References::to(source_bucket, source, all_bytes.clone(), &bucket.name).to_fields();
        let mut new_birth = Birth { made_by: MadeBy::COPY, unknown, ..birth.clone() };
        new_birth.set_restored_from(source_id(source));
        new_birth.keep_date_of(birth);
        let state = NewState::Object { source, birth: new_birth };

        // Only a version with an ID of its own can share the stored data, and only within one bucket name.
        let may_share = *source_bucket == bucket.name && bucket.versioning == Versioning::Enabled;
        if may_share
            && let Some(stored) = stored
            && let Some((data, _pin)) = self.share(&bucket, stored, source).await
        {
            return self.commit(&bucket, restore, state, data).await;
        }

        let bytes = match stored {
            Some(stored) => BytesSource::Copy(
                stored.read_sent(all_bytes),
                bucket.default_encryption().or(stored.encryption().cloned()),
            ),
            None => body.map_or(BytesSource::Nowhere, BytesSource::Stream),
        };
        let data = self.replicas.take_bytes(&bucket, source, birth, bytes).await?.ok_or_else(invalid)?;
        self.commit(&bucket, restore, state, data).await
    }

    /// Checks that this site may write to the bucket. The caller has counted its write before, so a new fence either stops that
    /// or waits for it.
    async fn check_unfenced(&self, bucket: &Bucket) -> Result<(), Error> {
        if let Some(fence) = self.buckets.fences.check(&bucket.name, true) {
            return Err(Error::unavailable(format!("the bucket is fenced by failover drill {}", fence.drill)));
        }
        self.operations.coordinator.site_roles.admit(&bucket.name).await?;
        Ok(())
    }

    /// Makes `state` current, unless the key's latest version is no longer the expected one. An earlier version goes below that.
    async fn commit(
        &self,
        bucket: &Bucket,
        restore: &Restore,
        state: NewState<'_>,
        data: BlobSet,
    ) -> Result<(), Error> {
        let Restore { key, expected, is_cover, .. } = restore;
        let operations = &self.operations;

        let _writing = self.buckets.fences.write(&bucket.name);
        self.check_unfenced(bucket).await?;

        if let (RestoreSource::Earlier { .. }, NewState::Object { source, birth }) = (&restore.source, &state) {
            return Box::pin(self.insert_earlier(bucket, restore, source, birth, data)).await;
        }

        // A deciding site and a permanent delete only know the conditions of S3.
        let is_delete = matches!(state, NewState::Deleted);
        let is_purge = is_delete && bucket.versioning == Versioning::Unversioned;
        let policy = operations.coordinator.policy(&bucket.name).await?;
        let has_deciding_site = policy.is_some_and(|policy| policy.scope_of(key).is_some());
        let mut conditions = Conditions::default();
        if is_purge || has_deciding_site {
            let latest = operations.sets.read_latest(bucket.id, key).await?;
            conditions = conditions_for(check_expected(latest.as_deref(), expected.as_ref())?);
        }

        // A bucket without versioning has no delete markers.
        let author = if *is_cover { DeleteAuthor::Failover } else { DeleteAuthor::Restore };
        if is_purge {
            let delete = Box::pin(operations.delete(&bucket.name, key, None, conditions, false));
            return with_author(author, delete).await.map(drop);
        }

        let make = |hlc, version_id, base| {
            let stamp = operations.writer.stamp(hlc);
            let order = Order { hlc, origin: stamp.origin.clone(), version_id };
            let mut version = match &state {
                NewState::Deleted => {
                    let mut version = marker(key, order, base);
                    version.birth.iter_mut().for_each(Birth::set_hides_nothing);
                    version
                }
                NewState::Object { source, birth } => {
                    // The version gets the bucket's default retention, and not the Object Lock state of its source.
                    let guards =
                        bucket.guards_at_birth(&Protection::default(), &stamp, operations.sets.clock.present());
                    copy_of(source, restore, Birth { order, base, guards, ..birth.clone() })
                }
            };
            if *is_cover {
                version.birth.iter_mut().for_each(Birth::set_cover);
            }
            version
        };

        // The commit itself tests the latest version, so a client's concurrent write is never replaced.
        let test = |records: &[Record]| check_expected(newest(records), expected.as_ref()).map(drop);
        let new = NewVersion { key, make: &make, data, conditions: &conditions, test: Some(&test), traceparent: None };
        let quota = match &state {
            NewState::Deleted => None,
            NewState::Object { birth, .. } => Some(QuotaWrite::Restore { key, size_bytes: birth.size_bytes }),
        };
        let written = operations.create_version(bucket, new, quota).await?;

        if is_delete {
            let id = Some(written.id.to_string());
            operations.writer.deletes.record(&bucket.name, key, id, DeleteEffect::MarkerAdded, author);
        }
        Ok(())
    }
}

/// Returns the version with this birth, which has the ACL of `source` and the tags that the request asks for.
fn copy_of(source: &Version, restore: &Restore, birth: Birth) -> Version {
    let stamp = Stamp::new(birth.order.hlc, birth.order.origin.clone());
    let tags = restore.tags.as_ref().or(source.tags.as_ref().map(|tags| &tags.set));
    let blank = Version::blank(&restore.key, birth.order.version_id);
    Version {
        birth: Some(birth),
        tags: tags.map(|set| Tags::new(stamp.clone(), set.clone())),
        access: source.access.as_ref().map(|access| AccessList::new(stamp.clone(), access.text.clone())),
        ..blank
    }
}

/// Checks that a key's latest version is the expected one, and returns its birth.
fn check_expected<'a>(latest: Option<&'a Record>, expected: Option<&Order>) -> Result<Option<&'a Birth>, Error> {
    let birth = latest.and_then(|record| record.version.birth.as_ref());
    let is_expected = birth.map(|birth| &birth.order) == expected;
    if is_expected { Ok(birth) } else { Err(Error::PreconditionFailed("the planned version")) }
}

/// Returns the strictest conditions of S3 that a key with this latest version meets.
fn conditions_for(latest: Option<&Birth>) -> Conditions {
    match latest {
        Some(birth) if birth.kind == VersionKind::Object => {
            Conditions { written_seconds: Some(birth.modified_millis() / 1000), ..Conditions::of_etag(&birth.etag) }
        }
        _ => Conditions::only_new(),
    }
}
