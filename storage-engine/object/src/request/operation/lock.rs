//! Sets, changes and removes the Object Lock retention and legal hold of a version.
//!
//! `version/guard.rs` decides what is allowed, and this file writes the result to the drives. A bucket's Object Lock
//! configuration is in `bucket/lock.rs`.
use super::Operations;
use crate::Error;
use crate::metadata::bucket::lock::check_is_future;
use crate::metadata::bucket::state::require_lock;
use crate::request::coordination::{Admitted, Change, Expected};
use storage_model::version::guard::{GuardRefusal, Retention};
use storage_model::version::{Guards, Hlc, Stamp, Version, VersionId};

/// The maximum number of attempts to change the Object Lock state of a null version that is being written concurrently.
const RACES_MAX: usize = 16;

impl Operations {
    /// Sets or removes the retention of a version, and records the request's W3C traceparent. See
    /// [`crate::Objects::set_retention`] for the arguments and errors.
    pub async fn set_retention_for(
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

    /// Sets or removes the legal hold of a version, and records the request's W3C traceparent. See
    /// [`crate::Objects::set_hold`] for the arguments and errors.
    pub async fn set_hold_for(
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
        require_lock(&bucket)?;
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
