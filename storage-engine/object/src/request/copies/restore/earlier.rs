//! Brings back a noncurrent version at its former place in the order, so that it is never current on the way.
use super::{Restore, copy_of};
use crate::metadata::quotas::QuotaWrite;
use crate::request::coordination::{Admitted, Change, Expected};
use crate::request::copies::Copies;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use crate::set::resolve::newest;
use crate::{Bucket, Error, Protection, Versioning};
use storage_drive::entropy;
use storage_model::record::Record;
use storage_model::version::{Birth, Hlc, Order, Version, VersionId};

impl Copies {
    /// Commits a copy of `source`, unless the key has no newer version. `birth` is the copy's, still with the order of `source`.
    pub(super) async fn insert_earlier(
        &self,
        bucket: &Bucket,
        restore: &Restore,
        source: &Version,
        birth: &Birth,
        data: BlobSet,
    ) -> Result<(), Error> {
        let (operations, key) = (&self.operations, restore.key.as_str());
        if bucket.versioning != Versioning::Enabled {
            return Err(Error::Invalid(format!("bucket {} needs versioning for noncurrent versions", bucket.name)));
        }

        // The tombstone of the source blocks its ID, and links send only what has this site as its origin.
        let now = operations.writer.stamp(operations.sets.clock.present());
        let hlc = birth.order.hlc;
        let id = VersionId::from_uuid(entropy::id_at(hlc.millis()));
        let order = Order { hlc, origin: now.origin.clone(), version_id: id };

        // The default retention, the lifecycle age and the version's part in the history all begin now.
        let guards = bucket.guards_at_birth(&Protection::default(), &now, now.hlc);
        let quota = QuotaWrite::Restore { key, size_bytes: birth.size_bytes };
        let mut birth = Birth { order, guards, ..birth.clone() };
        birth.set_reinserted_at(now.hlc);
        birth.set_visible_at(operations.sets.clock.history_millis());
        let version = copy_of(source, restore, birth);

        let admitted = operations.coordinator.admit(&bucket.name, &version, Change::Object).await?;
        let permit = operations.quotas.quota_permit(bucket, quota).await?;
        let make = |_: Hlc, _: VersionId, _: Option<Order>| version.clone();
        let test = |records: &[Record]| {
            let latest = newest(records).and_then(|record| record.version.birth.as_ref());
            let stays_noncurrent = latest.is_some_and(|latest| latest.order.hlc > hlc);
            if stays_noncurrent { Ok(()) } else { Err(Error::PreconditionFailed("a newer version")) }
        };
        let draft = RecordDraft {
            bucket: bucket.id,
            key,
            id: NewId::Given(id),
            make: &make,
            data,
            test: Some(&test),
            traceparent: None,
        };
        operations.sets.write(draft).await?;
        self.buckets.confirm_bucket(bucket).await?;
        drop(permit);

        Admitted::confirm(admitted, || Expected::Birth(id)).await
    }
}
