//! DeleteObject: adds a delete marker, or permanently deletes one version.
//!
//! A version with an ID is deleted by merging a *purge* into its record, which turns it into a tombstone (commit
//! protocol rule 15). The null version is deleted by writing a new record (rule 16), because a later null version is a
//! different object with the same ID.
use super::Operations;
use super::put::{NewVersion, marker};
use crate::metadata::audit::deletes::DeleteEffect;
use crate::metadata::condition::conditions_hold;
use crate::request::coordination::{Admitted, Change, Expected};
use crate::request::writer::VersionWriter;
use crate::set::ballot::{NewId, RecordDraft, Test};
use crate::set::blob::BlobSet;
use crate::{Bucket, Conditions, Error, Versioning};
use storage_model::record::Record;
use storage_model::version::{Ballot, Birth, Guards, Hlc, Order, Purges, Version, VersionId};

/// The maximum number of attempts to permanently delete a null version that is being written concurrently.
const RACES_MAX: u32 = 16;

/// The result of a DELETE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The ID of the delete marker that was created, or of the version that was permanently deleted.
    pub version_id: Option<VersionId>,
    /// Whether a delete marker was created or removed.
    pub delete_marker: bool,
}

/// The options of a delete.
#[derive(Clone, Debug)]
pub struct DeleteOptions {
    pub conditions: Conditions,
    /// Whether the request may delete versions that are under governance retention.
    pub bypass: bool,
    /// W3C traceparent of the request.
    pub traceparent: Option<String>,
    /// Whether a permanent delete is part of an erasure.
    pub is_erasure: bool,
}

impl Operations {
    /// Deletes a key, or permanently deletes one version of it. With `version: None`, a versioned bucket gets a delete
    /// marker. Deleting something that does not exist succeeds. `bypass` allows deleting versions under governance
    /// retention.
    ///
    /// # Errors
    /// - [`Error::Guarded`]: a retention period or legal hold forbids it. Nothing was changed.
    /// - [`Error::PreconditionFailed`], [`Error::NoSuchKey`] (If-Match on a missing key): nothing was changed.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The delete may still take effect.
    ///
    /// # Source
    /// Amazon S3 User Guide, "Deleting object versions".
    pub async fn delete(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        conditions: Conditions,
        bypass: bool,
    ) -> Result<Deleted, Error> {
        self.delete_for(
            bucket,
            key,
            version,
            DeleteOptions { conditions, bypass, traceparent: None, is_erasure: false },
        )
        .await
    }

    /// Deletes a key, or permanently deletes one version of it, with the given [`DeleteOptions`]. See
    /// [`Self::delete`] for the behaviour and errors.
    pub async fn delete_for(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        options: DeleteOptions,
    ) -> Result<Deleted, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        self.buckets.batches.pass(&bucket, key).await?;
        let admitted = match version {
            Some(id) => Box::pin(self.admit_purge(&bucket, key, id)).await?,
            None => None,
        };
        let (deleted, purge) = match version {
            None if bucket.versioning == Versioning::Unversioned => {
                (self.writer.purge_null(&bucket, key, &options, false).await?, None)
            }
            Some(VersionId::NULL) => (self.writer.purge_null(&bucket, key, &options, true).await?, None),
            Some(id) => self.writer.purge(&bucket, key, id, &options).await?,
            None => return self.add_marker(&bucket, key, options).await,
        };
        self.buckets.confirm_bucket(&bucket).await?;
        Admitted::confirm(admitted, || purge.map_or(Expected::Everything, Expected::change)).await?;
        Ok(deleted)
    }

    /// Waits until the bucket's synchronous rules can replicate the permanent delete of a version, if it has a record.
    async fn admit_purge(&self, bucket: &Bucket, key: &str, id: VersionId) -> Result<Option<Box<Admitted>>, Error> {
        let Some(policy) = self.coordinator.policy(&bucket.name).await? else { return Ok(None) };
        let Some((record, _)) = self.sets.read_one(bucket.id, key, id).await? else { return Ok(None) };
        // A repeated delete is treated like the first one, whose confirmation may still be missing.
        let version = Version { purges: Purges::default(), ..record.into_record().version };
        self.coordinator.admit_under(&policy, &version, Change::Purge, None).await
    }

    async fn add_marker(&self, bucket: &Bucket, key: &str, options: DeleteOptions) -> Result<Deleted, Error> {
        let DeleteOptions { conditions, traceparent, .. } = options;
        self.admit_entry(bucket).await?;
        // Only the count of deletes needs to know what the marker hides, so a failed read does not fail the delete.
        let latest =
            if bucket.is_only_here { None } else { Box::pin(self.sets.read_latest(bucket.id, key)).await.ok() };
        let make = |hlc: Hlc, version_id, base: Option<Order>| {
            let hides_nothing = latest.as_ref().is_some_and(|latest| is_absent(latest.as_deref(), base.as_ref()));
            let mut version = marker(key, Order { hlc, origin: self.system.origin.clone(), version_id }, base);
            if conditions.are_set() {
                version.birth.iter_mut().for_each(Birth::set_conditional);
            } else if hides_nothing {
                version.birth.iter_mut().for_each(Birth::set_hides_nothing);
            }
            version
        };
        let new =
            NewVersion { key, make: &make, data: BlobSet::default(), conditions: &conditions, test: None, traceparent };
        let id = self.create_version(bucket, new, None).await?.id;
        self.writer.deletes.record_in_scope(&bucket.name, key, id, DeleteEffect::MarkerAdded);
        Ok(Deleted { version_id: Some(id), delete_marker: true })
    }
}

/// Whether a key has no versions, or ends in a client's delete marker. `base` is its newest version, including permanently
/// deleted ones, at one drive, which may be behind. An object that has expired or was permanently deleted is not absent,
/// because a peer may still serve it.
fn is_absent(latest: Option<&Record>, base: Option<&Order>) -> bool {
    let Some(Record { version, .. }) = latest else { return base.is_none() };
    version.is_delete_marker()
        && !version.is_expiry_marker()
        && version.birth.as_ref().map(|birth| &birth.order) >= base
}

impl VersionWriter {
    /// Permanently deletes a version without waiting for other sites.
    pub(crate) async fn purge_version(
        &self,
        bucket: &Bucket,
        key: &str,
        id: VersionId,
        is_erasure: bool,
    ) -> Result<(), Error> {
        let options = DeleteOptions { conditions: Conditions::default(), bypass: false, traceparent: None, is_erasure };
        if id.is_null() {
            return self.purge_null(bucket, key, &options, true).await.map(drop);
        }
        self.purge(bucket, key, id, &options).await.map(drop)
    }

    /// Permanently deletes a version. Also returns the change, unless there was nothing left to delete.
    async fn purge(
        &self,
        bucket: &Bucket,
        key: &str,
        id: VersionId,
        options: &DeleteOptions,
    ) -> Result<(Deleted, Option<Version>), Error> {
        let mut change = None;
        let found = self.sets.read_one(bucket.id, key, id).await?.map(|(record, _)| record);
        check_delete_conditions(found.as_deref(), &options.conditions)?;
        let is_marker = found.as_ref().is_some_and(|r| r.version.is_delete_marker());
        if let Some(found) = found.filter(|r| r.version.purged().is_none()) {
            let (later_guards, seen) = guards_for_purge(&found.version, options.bypass, self.sets.clock.present())?;
            let stamp = self.visible_stamp(self.sets.clock.stamp(found.version.max_hlc())).removing(&found.version);
            let stamp = if options.is_erasure { stamp.erasing() } else { stamp };
            Box::pin(self.keep(bucket, &found.version, &stamp)).await?;
            let is_guarded = !seen.is_empty();
            let purges = Purges::one(seen, stamp);
            let purge = Version { later_guards, purges, ..Version::blank(key, id) };
            change = Some(purge.clone());
            self.join(bucket.id, purge, &found.version, options.traceparent.clone()).await?;
            if is_guarded {
                self.confirm_purge(bucket, key, id).await?;
            }
            self.deletes.record_in_scope(&bucket.name, key, id, DeleteEffect::of_purge(is_marker));
        }
        Ok((Deleted { version_id: Some(id), delete_marker: is_marker }, change))
    }

    /// Checks that the permanent delete just written is in effect. A retention or legal hold may have been set
    /// meanwhile.
    async fn confirm_purge(&self, bucket: &Bucket, key: &str, id: VersionId) -> Result<(), Error> {
        match self.sets.read_one(bucket.id, key, id).await? {
            Some((now, _)) if now.version.has_void_purge() => {
                self.report_void_purge(&now.version);
                now.version.guards().permit_purge(self.sets.clock.now_millis()).map_err(Error::Guarded)?;
                let why = "the version's retention or legal hold was changed concurrently; retry the request";
                Err(Error::Conflict(why.into()))
            }
            _ => Ok(()),
        }
    }

    /// Permanently deletes the null version, by a record that hides it and all older null versions. `named` tells
    /// whether the request gave the version ID.
    async fn purge_null(
        &self,
        bucket: &Bucket,
        key: &str,
        options: &DeleteOptions,
        named: bool,
    ) -> Result<Deleted, Error> {
        // The order of the null version that was there when a purge with an unknown outcome was sent.
        let mut sent: Option<Order> = None;
        for attempt in 0..RACES_MAX {
            self.sets.first().pause(attempt, Ballot::ZERO).await;
            let null = self.sets.read_one(bucket.id, key, VersionId::NULL).await?.map(|(record, _)| record);
            let null = null.filter(|r| r.version.is_live());
            let deleted = Deleted {
                version_id: named.then_some(VersionId::NULL),
                delete_marker: null.as_ref().is_some_and(|r| r.version.is_delete_marker()),
            };
            let order = null.as_ref().and_then(|r| r.version.birth.as_ref()).map(|b| b.order.clone());
            if sent.is_some() && sent != order {
                return Ok(deleted);
            }
            check_delete_conditions(null.as_deref(), &options.conditions)?;
            let Some(null) = null else { return Ok(deleted) };
            let is_guarded = named && !null.version.guards().is_empty();
            if is_guarded && !self.lift_null_retention(bucket, &null, options).await? {
                continue;
            }
            match self.write_null_purge(bucket, &null.version, options).await {
                // A drive that learns of the lifted guards only after the ack, or knows another guard, refuses the
                // purge.
                Err(Error::Unavailable(_)) if is_guarded => sent = order,
                written => return written.map(|()| deleted),
            }
        }
        Err(Error::Unavailable("the null version is being modified concurrently; retry the request".into()))
    }

    /// Removes the governance retention of the null version first, because drives check its permanent delete against
    /// their own record. Returns `false` if the null version was written concurrently.
    async fn lift_null_retention(
        &self,
        bucket: &Bucket,
        null: &Record,
        options: &DeleteOptions,
    ) -> Result<bool, Error> {
        let (lifted, _) = guards_for_purge(&null.version, options.bypass, self.sets.clock.present())?;
        let lift = |_, version: &mut Version| version.later_guards.join(&lifted);
        Ok(lifted.is_empty() || self.rewrite_null(bucket, null, &lift, options.traceparent.clone()).await?)
    }

    /// Writes the record that deletes `null`. Its base is that version, so that other sites delete no other one.
    async fn write_null_purge(&self, bucket: &Bucket, null: &Version, options: &DeleteOptions) -> Result<(), Error> {
        let key = null.key.as_str();
        let make = |hlc: Hlc, version_id, _| {
            let order = Order { hlc, origin: self.origin.clone(), version_id };
            let mut version = marker(key, order, null.birth.as_ref().map(|birth| birth.order.clone()));
            let stamp = self.visible_stamp(hlc).removing(null);
            version.purges = Purges::from(if options.is_erasure { stamp.erasing() } else { stamp });
            version
        };
        let test = |records: &[Record]| {
            check_delete_conditions(
                records.iter().find(|r| r.id().is_null() && r.version.is_live()),
                &options.conditions,
            )
        };
        let test = options.conditions.are_set().then_some(&test as Test<'_>);
        let (data, traceparent) = (BlobSet::default(), options.traceparent.clone());
        let draft = RecordDraft { bucket: bucket.id, key, id: NewId::Null, make: &make, data, test, traceparent };
        self.write_for_client(bucket, draft).await?;
        let effect = DeleteEffect::of_purge(null.is_delete_marker());
        self.deletes.record_in_scope(&bucket.name, key, VersionId::NULL, effect);
        Ok(())
    }
}

/// Returns the Object Lock change that a permanent delete at `at` needs first, and the whole state that the delete will
/// have seen.
///
/// # Errors
/// [`Error::Guarded`]: a guard forbids the purge.
fn guards_for_purge(version: &Version, bypass: bool, at: Hlc) -> Result<(Guards, Guards), Error> {
    let mut seen = version.guards();
    let lifted = if bypass { seen.lift_governance() } else { Guards::default() };
    seen.join(&lifted);
    seen.permit_purge(at.millis())?;
    Ok((lifted, seen))
}

/// Tests the conditions against the version that is to be deleted.
fn check_delete_conditions(found: Option<&Record>, conditions: &Conditions) -> Result<(), Error> {
    conditions_hold(found.map(std::slice::from_ref).unwrap_or_default(), conditions)
}
