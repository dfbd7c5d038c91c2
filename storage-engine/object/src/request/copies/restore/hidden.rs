//! Makes a live version current again by removing the delete markers above it, so that it keeps its ID.
//!
//! Clients see no change until the last step, and every step can be repeated. The history keeps the removed markers.
use super::Restore;
use crate::metadata::audit::deletes::{DeleteAuthor, DeleteEffect};
use crate::metadata::bucket::past::source_id;
use crate::request::coordination::{Admitted, Change, Expected};
use crate::request::copies::Copies;
use crate::{Bucket, Error};
use storage_model::version::{Version, VersionId};

/// The most delete markers that are removed for one object. Each takes two writes, one after another.
pub const MARKERS_MAX: usize = 100;
/// The versions of a key that are read at a time.
const VERSIONS_AT_ONCE: usize = 16;

impl Copies {
    /// Removes the markers above the version `id`.
    ///
    /// # Errors
    /// [`Error::NoSuchVersion`] if that would not make the version current.
    pub(super) async fn unhide(&self, bucket: &Bucket, restore: &Restore, id: VersionId) -> Result<(), Error> {
        let (operations, key) = (&self.operations, restore.key.as_str());
        let _writing = self.buckets.fences.write(&bucket.name);
        self.check_unfenced(bucket).await?;

        // A version that a client writes from here on sorts above these markers, and so stays current.
        let (markers, object) = self.markers_above_object(bucket, key).await?;
        let is_current_already = markers.is_empty() && source_id(&object) == id;
        if is_current_already {
            return Ok(());
        }
        let latest = markers.first().unwrap_or(&object).birth.as_ref().map(|birth| &birth.order);
        if latest != restore.expected.as_ref() {
            return Err(Error::PreconditionFailed("the planned version"));
        }
        if source_id(&object) != id {
            return Err(Error::NoSuchVersion);
        }

        // The new age comes first, or a lifecycle rule could expire the object as soon as it is current.
        let tags = restore.tags.clone().or_else(|| object.tags.as_ref().map(|tags| tags.set.clone()));
        Box::pin(operations.renew(&bucket.name, key, object.id, tags.unwrap_or_default())).await?;

        // A rule takes its delete back if it then finds the new age. One that had finished before has left only older objects.
        let is_live =
            operations.sets.read_one(bucket.id, key, object.id).await?.is_some_and(|it| it.0.version.is_live());
        if !is_live {
            return Err(Error::NoSuchVersion);
        }

        for marker in markers.iter().rev() {
            Box::pin(self.remove_marker(bucket, marker)).await?;
        }
        Ok(())
    }

    /// Returns the delete markers above a key's newest object, newest first, and that object.
    async fn markers_above_object(&self, bucket: &Bucket, key: &str) -> Result<(Vec<Version>, Version), Error> {
        let (mut markers, mut from) = (Vec::new(), None);
        loop {
            let page = self.operations.sets.older_versions(bucket.id, key, from, VERSIONS_AT_ONCE).await?;
            for record in page.records {
                let version = record.version;
                if !version.is_live() {
                    continue;
                }
                if !version.is_delete_marker() {
                    return Ok((markers, version));
                }

                // A null marker is removed by writing a newer record, which could replace a client's concurrent write.
                if version.id.is_null() || markers.len() == MARKERS_MAX {
                    return Err(Error::NoSuchVersion);
                }
                markers.push(version);
            }
            from = Some(page.next.ok_or(Error::NoSuchVersion)?);
        }
    }

    async fn remove_marker(&self, bucket: &Bucket, marker: &Version) -> Result<(), Error> {
        let (operations, writer) = (&self.operations, &self.operations.writer);
        let admitted = operations.coordinator.admit(&bucket.name, marker, Change::Purge).await?;

        let stamp = writer.visible_stamp(operations.sets.clock.stamp(marker.max_hlc())).removing(marker).restoring();
        writer.keep(bucket, marker, &stamp).await?;
        let purge = Version { purges: stamp.into(), ..Version::blank(&marker.key, marker.id) };
        writer.join(bucket.id, purge.clone(), marker, None).await?;

        let id = Some(marker.id.to_string());
        writer.deletes.record(&bucket.name, &marker.key, id, DeleteEffect::MarkerDeleted, DeleteAuthor::Restore);
        self.buckets.confirm_bucket(bucket).await?;
        Admitted::confirm(admitted, || Expected::change(purge)).await
    }
}
