//! Expires one version, after checking again that it is still due.
//!
//! Delete markers and deletions of a null version are conditional writes, which verify that the version is still the
//! latest and still matches the rule. Permanently deleting any other version is a merge, which cannot be conditional.
//! So the version is read directly before and after the delete. If it changed in between and no longer matches a rule,
//! the delete is cancelled by writing an Object Lock entry that it had not seen, and the version survives.
use crate::metadata::audit::deletes::{DeleteAuthor, DeleteEffect};
use crate::metadata::bucket::state::DAY_MILLIS;
use crate::metadata::feed::floors::Floors;
use crate::pool::Sets;
use crate::request::operation::put::marker;
use crate::request::writer::{Keeping, VersionWriter};
use crate::set::ballot::{NewId, RecordDraft, Test};
use crate::set::blob::BlobSet;
use crate::set::resolve::newest;
use crate::{Bucket, DocumentKind, Error, Versioning};
use parking_lot::Mutex;
use storage_core::lifecycle::{Due, Fate, Lifecycle};
use storage_core::worker;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Guards, Hlc, MadeBy, Order, Origin, Purges, Stamp, Version, VersionId};

/// How often a version whose time has changed meanwhile is tried again.
const RACES_MAX: usize = 4;
const RACE: &str = "version unchanged since it became due";

/// The outcome of expiring a version that was due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Removed {
    /// The version expired: a delete marker hides it or, without versioning, it was deleted.
    Expired,
    /// The version was permanently deleted.
    Purged,
    /// A delete marker was removed.
    Marker,
    /// The version is no longer due, because it was changed or a newer one was written.
    Changed,
    /// A retention or a legal hold forbids the removal.
    Guarded,
    /// This change feed consumer has not received the version's current state.
    Lacking(String),
    /// Too few drives answered. The next pass finds the version again.
    Failed,
}

impl Removed {
    /// Returns the outcome's label in the metrics, or `None` if the version was not removed.
    pub(crate) fn name(&self) -> Option<&'static str> {
        match self {
            Removed::Expired => Some("expired"),
            Removed::Purged => Some("purged"),
            Removed::Marker => Some("marker"),
            _ => None,
        }
    }
}

/// Removes the versions that lifecycle rules have made due.
pub(crate) struct Remover<'a> {
    pub(crate) sets: &'a Sets,
    pub(crate) writer: &'a VersionWriter,
}

impl Removed {
    /// Returns the outcome for an error that only means that the version stays.
    pub(super) fn after(error: Error) -> Result<Removed, Error> {
        match error {
            Error::PreconditionFailed(_) => Ok(Removed::Changed),
            Error::Guarded(_) => Ok(Removed::Guarded),
            error => Err(error),
        }
    }
}

impl Remover<'_> {
    /// Removes a version that is due, unless it must be postponed or is no longer due.
    pub(crate) async fn remove<'d>(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        floors: &Floors,
        due: &'d Due,
    ) -> (&'d Due, Removed) {
        let removed = match self.keeping(bucket, rules, due).await {
            Ok(keeping) => self.try_to_remove(bucket, rules, floors, due, keeping).await,
            Err(error) => Err(error),
        };
        let removed = removed.or_else(Removed::after).unwrap_or_else(|err| {
            worker::fail(
                "Expiration of a version failed and will be retried.",
                format_args!("bucket {}, key {:?}, version {}: {err}", bucket.name, due.version.key, due.version.id),
            );
            Removed::Failed
        });
        (due, removed)
    }

    /// Decides how the recovery window keeps a version that is due.
    async fn keeping(&self, bucket: &Bucket, rules: &Lifecycle, due: &Due) -> Result<Keeping, Error> {
        // No other site may destroy at once what this one has kept for long.
        let rule = due.rule.map(|rule| &rules.rules[rule]);
        if rule.is_some_and(|rule| rule.is_from_peer) {
            return Ok(Keeping::FromNow);
        }

        // A noncurrent version is due so many days after the midnight that follows its successor.
        let days = rule.and_then(|rule| rule.noncurrent).map_or(0, |limit| limit.days);
        let hidden_by = Hlc::from_millis(due.at.millis().saturating_sub(u64::from(days) * DAY_MILLIS));
        let window = self.writer.buckets.recovery_window(&bucket.name).await?;
        let is_unlimited = window.is_some_and(|window| window.is_unlimited());
        if rule.is_none() || !is_unlimited {
            return Ok(Keeping::SinceHidden(hidden_by));
        }

        // A configuration that the source has copied here must not limit what its backup keeps.
        let is_own = self.writer.buckets.is_own_document(bucket, DocumentKind::Lifecycle).await?;
        Ok(if is_own { Keeping::ByOwnRule(hidden_by) } else { Keeping::SinceHidden(hidden_by) })
    }

    pub(super) async fn try_to_remove(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        floors: &Floors,
        due: &Due,
        keeping: Keeping,
    ) -> Result<Removed, Error> {
        if due.is_held {
            return Ok(Removed::Guarded);
        }
        if let Some(consumer) = self.writer.feed.lacking(floors, bucket.id, &due.version).await? {
            return Ok(Removed::Lacking(consumer));
        }
        let mut id = due.version.id;
        let removed = match due.fate {
            Fate::Expire if bucket.versioning == Versioning::Enabled => {
                let (removed, marker) = self.add_expiry_marker(bucket.id, rules, due).await?;
                id = marker.unwrap_or(id);
                removed
            }
            Fate::Expire => {
                id = VersionId::NULL;
                let keeping = if matches!(keeping, Keeping::ByOwnRule(_)) { keeping } else { Keeping::FromNow };
                self.delete_unversioned(bucket, rules, due, keeping).await?
            }
            _ if due.version.id.is_null() => self.purge_null_due(bucket, rules, due, keeping).await?,
            _ => self.purge_due(bucket, rules, due, keeping).await?,
        };

        let effect = match removed {
            Removed::Expired if bucket.versioning != Versioning::Unversioned => DeleteEffect::MarkerAdded,
            Removed::Expired | Removed::Purged => DeleteEffect::VersionDeleted,
            Removed::Marker => DeleteEffect::MarkerDeleted,
            _ => return Ok(removed),
        };
        let rule = due.rule.map(|rule| rules.rules[rule].id.clone()).filter(|id| !id.is_empty());
        let by = if keeping == Keeping::Never { DeleteAuthor::Free } else { DeleteAuthor::Lifecycle { rule } };
        self.writer.deletes.record(&bucket.name, &due.version.key, Some(id.to_string()), effect, by);
        Ok(removed)
    }

    /// Adds the deterministic delete marker that expires the latest version, which is the same at every site. Also
    /// returns the marker's ID, if it stays.
    async fn add_expiry_marker(
        &self,
        bucket: BucketId,
        rules: &Lifecycle,
        due: &Due,
    ) -> Result<(Removed, Option<VersionId>), Error> {
        let (key, mut at) = (due.version.key.as_str(), due.at);
        let packed = self.packed_markers(bucket, due).await?;
        for _ in 0..RACES_MAX {
            let marker = Version::expiry_marker(key, &due.order, at);
            let make = |_: Hlc, _: VersionId, _: Option<Order>| marker.clone();
            let due_now = Mutex::new(None);
            let test = |records: &[Record]| {
                let now = latest_due(rules, &packed, records).filter(|now| now.order == due.order).map(|now| now.at);
                *due_now.lock() = now;
                if now == Some(at) { Ok(()) } else { Err(Error::PreconditionFailed(RACE)) }
            };
            match self.sets.write(draft(bucket, key, NewId::Given(marker.id), &make, &test)).await {
                Ok(_) if self.is_covered(bucket, rules, due).await? => return Ok((Removed::Expired, Some(marker.id))),
                Ok(_) => return self.purge_by_lifecycle(bucket, &marker, at).await.map(|()| (Removed::Changed, None)),
                // Somebody had removed this marker, so it is due at another time.
                Err(Error::PreconditionFailed(_)) => {
                    let now = due_now.into_inner();
                    match now.filter(|now| *now != at && now.millis() <= self.sets.clock.now_millis()) {
                        Some(now) => at = now,
                        None => return Ok((Removed::Changed, None)),
                    }
                }
                Err(err) => return Err(err),
            }
        }
        Ok((Removed::Changed, None))
    }

    /// Reads the packed delete markers of a version that is due without a rule, because one of them may hide it.
    async fn packed_markers(&self, bucket: BucketId, due: &Due) -> Result<Vec<Version>, Error> {
        let key = due.rule.is_none().then_some(due.version.key.as_str());
        self.writer.packs.expired_markers(bucket, key.as_slice()).await
    }

    /// Whether the rule still matches the version that was just hidden. Its tags may have changed, because tag changes
    /// need no ballot.
    async fn is_covered(&self, bucket: BucketId, rules: &Lifecycle, due: &Due) -> Result<bool, Error> {
        let Some(rule) = due.rule.map(|rule| &rules.rules[rule]).filter(|rule| !rule.covers.tags.is_empty()) else {
            return Ok(true);
        };
        let now = self.sets.read_one(bucket, &due.version.key, due.version.id).await?;
        Ok(now.is_none_or(|(record, _)| rule.covers.has(&record.version)))
    }

    /// Deletes the latest version as a client would: permanently without versioning, or with a null delete marker if
    /// versioning is suspended.
    async fn delete_unversioned(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        due: &Due,
        keeping: Keeping,
    ) -> Result<Removed, Error> {
        let key = due.version.key.as_str();
        let make = |hlc: Hlc, version_id, base| {
            let mut version = marker(key, Order { hlc, origin: self.writer.origin.clone(), version_id }, base);
            version.birth.as_mut().into_iter().for_each(|birth| birth.made_by = MadeBy::LIFECYCLE);
            if bucket.versioning == Versioning::Unversioned {
                version.purges = self.writer.stamp(hlc).into();
            }
            version
        };
        let packed = self.packed_markers(bucket.id, due).await?;
        let test = |records: &[Record]| {
            let is_due =
                latest_due(rules, &packed, records).is_some_and(|now| now.order == due.order && now.at <= due.at);
            if is_due { Ok(()) } else { Err(Error::PreconditionFailed(RACE)) }
        };
        let draft = draft(bucket.id, key, NewId::Null, &make, &test);
        self.writer.replace_null(bucket, draft, Origin::lifecycle(), keeping).await?;
        Ok(Removed::Expired)
    }

    /// Deletes a null version below the latest one, or a null marker with nothing below it.
    async fn purge_null_due(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        due: &Due,
        keeping: Keeping,
    ) -> Result<Removed, Error> {
        let key = due.version.key.as_str();
        // The null version is a last-writer-wins register, so its delete must sort above it.
        let at = due.at.max(due.order.hlc.next());
        let make = |_: Hlc, version_id, _: Option<Order>| {
            let order = Order { hlc: at, origin: due.order.origin.clone(), version_id };
            let mut version = marker(key, order, Some(due.order.clone()));
            version.purges = Stamp::new(at, Origin::lifecycle()).into();
            version
        };
        let test = |records: &[Record]| {
            let null = records.iter().find(|record| record.id().is_null() && record.version.is_live());
            let null = null.filter(|null| null.version.birth.as_ref().is_some_and(|birth| birth.order == due.order));
            let is_latest = newest(records).is_some_and(|latest| latest.id().is_null());
            match null.is_some_and(|null| is_still_due(rules, due, &null.version, is_latest)) {
                true => Ok(()),
                false => Err(Error::PreconditionFailed(RACE)),
            }
        };
        let draft = draft(bucket.id, key, NewId::Null, &make, &test);
        self.writer.replace_null(bucket, draft, Origin::lifecycle(), keeping).await?;
        Ok(if due.fate == Fate::Purge { Removed::Purged } else { Removed::Marker })
    }

    async fn purge_due(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        due: &Due,
        keeping: Keeping,
    ) -> Result<Removed, Error> {
        let (key, id) = (due.version.key.as_str(), due.version.id);
        let Some((now, is_latest)) = self.sets.read_one(bucket.id, key, id).await? else { return Ok(Removed::Changed) };
        if !now.version.is_live() || !is_still_due(rules, due, &now.version, is_latest) {
            return Ok(Removed::Changed);
        }
        Box::pin(self.writer.keep_as(bucket, &now.version, &Stamp::new(due.at, Origin::lifecycle()), keeping)).await?;
        self.purge_by_lifecycle(bucket.id, &now.version, due.at).await?;
        if due.fate == Fate::Purge { self.check_purge(bucket.id, rules, due).await } else { Ok(Removed::Marker) }
    }

    /// After a permanent delete, checks that the lifecycle rules still called for deleting the version. Restores the
    /// version if they did not.
    pub(crate) async fn check_purge(&self, bucket: BucketId, rules: &Lifecycle, due: &Due) -> Result<Removed, Error> {
        let (key, id) = (due.version.key.as_str(), due.version.id);
        let (after, latest) =
            futures::future::try_join(self.sets.read_one(bucket, key, id), self.sets.read_latest(bucket, key)).await?;
        let Some((after, _)) = after else { return Ok(Removed::Purged) };
        if after.version.has_void_purge() {
            return Ok(Removed::Guarded);
        }
        let order = |record: &Record| record.version.birth.as_ref().map(|birth| birth.order.clone());
        let is_latest = latest.is_none_or(|latest| order(&latest).is_none_or(|latest| latest < due.order));
        if is_still_due(rules, due, &after.version, is_latest) {
            return Ok(Removed::Purged);
        }
        self.cancel_purge(bucket, &after.version).await?;
        Ok(Removed::Changed)
    }

    /// Permanently deletes a version, and marks the delete as made by a lifecycle rule rather than by a site.
    ///
    /// # Errors
    /// [`Error::Guarded`], [`Error::Unavailable`], [`Error::Full`].
    pub(crate) async fn purge_by_lifecycle(&self, bucket: BucketId, version: &Version, at: Hlc) -> Result<(), Error> {
        let seen = version.guards();
        seen.permit_purge(at.millis())?;
        let purges = Purges::one(seen, Stamp::new(at, Origin::lifecycle()));
        let purge = Version { purges, ..Version::blank(&version.key, version.id) };
        self.writer.join(bucket, purge, version, None).await
    }

    /// Cancels the permanent delete of a version by setting a legal hold and removing it at once. The delete becomes
    /// invalid because its author had not seen that hold.
    async fn cancel_purge(&self, bucket: BucketId, purged: &Version) -> Result<(), Error> {
        let stamp = self.writer.stamp(self.sets.clock.stamp(purged.max_hlc()));
        let mut later_guards = Guards::default().hold(true, &stamp);
        later_guards.join(&later_guards.hold(false, &stamp));
        let guard = Version { later_guards, ..Version::blank(&purged.key, purged.id) };
        self.writer.join(bucket, guard, purged, None).await
    }
}

/// Returns the draft of a conditional write without data.
fn draft<'a>(
    bucket: BucketId,
    key: &'a str,
    id: NewId,
    make: &'a (dyn Fn(Hlc, VersionId, Option<Order>) -> Version + Sync),
    test: Test<'a>,
) -> RecordDraft<'a> {
    RecordDraft { bucket, key, id, make, data: BlobSet::default(), test: Some(test), traceparent: None }
}

fn latest_due(rules: &Lifecycle, packed: &[Version], records: &[Record]) -> Option<Due> {
    rules
        .latest_due(packed.iter().chain(records.iter().map(|record| &record.version)))
        .filter(|due| due.fate == Fate::Expire)
}

/// Whether a version that is to be permanently deleted still has the position in its key's history and the tags that
/// made it due, and no restore has brought it back since.
fn is_still_due(rules: &Lifecycle, due: &Due, now: &Version, is_latest: bool) -> bool {
    let is_covered = due.rule.is_none_or(|rule| rules.applies(&rules.rules[rule], now));
    let has_same_age = now.restored_millis() == due.version.restored_millis();
    is_covered && has_same_age && is_latest == (due.fate != Fate::Purge)
}
