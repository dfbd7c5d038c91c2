//! Sets, changes and removes the Object Lock retention and legal hold of a version.
//!
//! `version/guard.rs` decides what is allowed, and this file writes the result to the drives. A bucket's Object Lock
//! configuration is in `bucket/lock.rs`.
use super::Operations;
use crate::Error;
use crate::metadata::bucket::lock::check_is_future;
use crate::request::coordination::{Admitted, Change, Expected};
use storage_model::version::guard::{GuardRefusal, Retention};
use storage_model::version::{Guards, Hlc, Stamp, Version, VersionId};

/// The maximum number of attempts to change the Object Lock state of a null version that is being written concurrently.
const RACES_MAX: usize = 16;

impl Operations {
    /// Sets the retention of a version, or removes it for `retention: None`, and returns the version's ID.
    /// `version: None` selects the latest version. `bypass` allows shortening or removing governance retention.
    /// The change records the request's W3C `traceparent`.
    ///
    /// # Errors
    /// - [`Error::Guarded`]: the change would weaken the current retention. Nothing was changed.
    /// - [`Error::Invalid`]: the retention ends in the past.
    /// - [`Error::LockMissing`]: the bucket does not have Object Lock.
    /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`], [`Error::DeleteMarker`]: there is no such object.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
    pub async fn set_retention(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        retention: Option<Retention>,
        bypass: bool,
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        check_is_future(retention, self.sets.clock.now_millis())?;
        self.change_object_lock(bucket, key, version, |now, stamp| now.retain(retention, bypass, stamp), traceparent)
            .await
    }

    /// Sets or removes the legal hold of a version, and returns the version's ID. `version: None` selects the latest
    /// version.
    /// The change records the request's W3C `traceparent`.
    ///
    /// # Errors
    /// As [`Self::set_retention`], except for [`Error::Guarded`].
    pub async fn set_hold(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        on: bool,
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        self.change_object_lock(bucket, key, version, |now, stamp| Ok(now.hold(on, stamp)), traceparent).await
    }

    async fn change_object_lock(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        change: impl Fn(&Guards, &Stamp) -> Result<Guards, GuardRefusal> + Sync,
        traceparent: Option<String>,
    ) -> Result<VersionId, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        bucket.require_lock()?;
        for _ in 0..RACES_MAX {
            let mut opened = self.reader.open(&bucket.name, key, version).await?;
            let admitted = self.coordinator.admit(&bucket.name, opened.version(), Change::Lock).await?;
            if admitted.is_some() {
                // The wait may have been long, and the change must be checked against the current state.
                opened = self.reader.open(&bucket.name, key, Some(opened.version().id)).await?;
            }
            // The new lock cancels a concurrent permanent delete, and the version then needs its data.
            let _pin = self.sets.pins.keep_all(&opened.record.blobs);
            let (id, guards) = (opened.version().id, opened.version().guards());
            let stamp = self.writer.stamp(self.sets.clock.stamp(opened.version().max_hlc()));
            // The change is checked against the current time, even if the version's timestamp is later.
            change(&guards, &self.writer.stamp(self.sets.clock.present()))?;
            let later_guards = change(&guards, &stamp)?;
            let done = if id.is_null() {
                let join = |_: Hlc, version: &mut Version| version.later_guards.join(&later_guards);
                self.writer.rewrite_null(&bucket, &opened.record, &join, traceparent.clone()).await?
            } else {
                let change = Version { later_guards: later_guards.clone(), ..Version::blank(key, id) };
                self.writer.join(bucket.id, change, opened.version(), traceparent.clone()).await?;
                true
            };
            if done {
                self.buckets.confirm_bucket(&bucket).await?;
                Admitted::confirm(admitted, || Expected::change(Version { later_guards, ..Version::blank(key, id) }))
                    .await?;
                return Ok(id);
            }
        }
        Err(Error::Unavailable("the null version is being modified concurrently; retry the request".into()))
    }
}
