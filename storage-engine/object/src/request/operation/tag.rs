//! Updates the tags and the ACL of a version. Each is replaced as a whole, and the last writer wins.
use super::Operations;
use crate::Error;
use crate::request::coordination::{Admitted, Change, Expected};
use std::collections::BTreeMap;
use storage_model::version::{AccessList, Hlc, Stamp, Tags, Version, VersionId};

/// The maximum number of attempts to change a null version that is being written concurrently.
const RACES_MAX: usize = 16;

impl Operations {
    /// Replaces the tags of a version, and returns the version's ID. `version: None` selects the latest version.
    /// The change records the request's W3C `traceparent`.
    ///
    /// # Errors
    /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`], [`Error::DeleteMarker`]: there is no such object.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
    pub async fn set_tags(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        tags: BTreeMap<String, String>,
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        let set = |stamp, version: &mut Version| {
            version.tags = Some(Tags::replacing(version.tags.as_ref(), stamp, tags.clone()));
        };
        self.change_tags_or_acl(bucket, key, version, (Change::Tags, &set), traceparent).await
    }

    /// Gives a version these tags and a new lifecycle age, for a restore that makes it current again.
    pub(crate) async fn renew(
        &self,
        bucket: &str,
        key: &str,
        id: VersionId,
        tags: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let set = |stamp, version: &mut Version| version.tags = Some(Tags::renewing(stamp, tags.clone()));
        self.change_tags_or_acl(bucket, key, Some(id), (Change::Tags, &set), None).await.map(drop)
    }

    /// Replaces the ACL of an opened version, and returns the version's ID.
    ///
    /// # Errors
    /// As [`Self::set_tags`], and [`Error::Conflict`] if it is a null version that has been overwritten since it was
    /// opened.
    pub async fn set_access(
        &self,
        bucket: &str,
        seen: &Version,
        text: String,
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
        if seen.id.is_null() {
            let now = self.reader.open(bucket, &seen.key, Some(seen.id)).await?;
            if order(now.version()) != order(seen) {
                return Err(Error::Conflict(format!(
                    "object {} was overwritten during the request; retry the request",
                    seen.key
                )));
            }
        }
        let set = |stamp, version: &mut Version| {
            if order(version).is_none() || order(version) == order(seen) {
                version.access = Some(AccessList::new(stamp, text.clone()));
            }
        };
        self.change_tags_or_acl(bucket, &seen.key, Some(seen.id), (Change::Access, &set), traceparent).await
    }

    async fn change_tags_or_acl(
        &self,
        name: &str,
        key: &str,
        version: Option<VersionId>,
        (change, set): (Change, &(dyn Fn(Stamp, &mut Version) + Sync)),
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        let bucket = self.buckets.bucket_by_name(name).await?;
        for _ in 0..RACES_MAX {
            let opened = self.reader.open(name, key, version).await?;
            let id = opened.record.id();
            let (held, is_of_tags) = (opened.version(), matches!(change, Change::Tags));
            let stamp_at = |hlc: Hlc| {
                if is_of_tags { self.stamp_of_tags(name, held, hlc) } else { self.writer.visible_stamp(hlc) }
            };
            let stamp = stamp_at(self.sets.clock.stamp(held.max_hlc()));
            // With the new tags, the version may match another replication rule.
            let mut changed = opened.version().clone();
            set(stamp.clone(), &mut changed);
            let admitted = self.coordinator.admit(name, &changed, change).await?;
            let mut version = Version::blank(key, id);
            set(stamp, &mut version);
            // New tags inherit from those that they replace, which the blank version lacks.
            if version.tags.is_some() {
                version.tags = changed.tags;
            }
            if let Some(tags) = &version.tags {
                Box::pin(self.writer.keep_tags(&bucket, opened.version(), &tags.stamp)).await?;
            }
            let done = if id.is_null() {
                let change = |hlc, version: &mut Version| set(stamp_at(hlc), version);
                self.writer.rewrite_null(&bucket, &opened.record, &change, traceparent.clone()).await?
            } else {
                self.writer.join(bucket.id, version.clone(), opened.version(), traceparent.clone()).await?;
                true
            };
            if done {
                self.buckets.confirm_bucket(&bucket).await?;
                Admitted::confirm(admitted, || Expected::change(version)).await?;
                return Ok(id);
            }
        }
        Err(Error::Unavailable("the null version is being modified concurrently; retry the request".into()))
    }
}
