//! Records with each new version what the history needs in order to tell from when clients could see it.
use super::Operations;
use crate::{Bucket, Error};
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::{Birth, Hlc, Order, Stamp, Succession, Version, VersionKind};
use storage_model::wire::Fields;

impl Operations {
    /// Returns what clients read of a key, if this site has gone on without others and the bucket has a history.
    pub(super) async fn succession(&self, bucket: &Bucket, key: &str) -> Result<Option<Succession>, Error> {
        let lost = self.coordinator.site_roles.lost_sites(&bucket.name);
        if lost.is_empty() {
            return Ok(None);
        }

        // Boxed, so that this rare path does not enlarge the future of every write.
        let read = Box::pin(async {
            if self.buckets.recovery_window(&bucket.name).await?.is_none() {
                return Ok::<_, Error>(None);
            }
            self.buckets.note_irregular(&bucket.name, self.sets.clock.history_millis() + SKEW_MAX_MILLIS).await?;

            let latest = self.sets.read_latest(bucket.id, key).await?;
            let latest = latest.as_ref().map(|record| &record.version);
            let seen = latest.and_then(|it| it.birth.as_ref()).map(|birth| birth.order.clone());
            let seen_tags = latest.and_then(|it| it.tags.as_ref()).map_or(Hlc::ZERO, |tags| tags.stamp.hlc);
            Ok(Some(Succession { lost, seen, seen_tags }))
        });
        read.await
    }

    /// Creates the stamp of new tags for a version that clients have read as `held`.
    pub(super) fn stamp_of_tags(&self, bucket: &str, held: &Version, hlc: Hlc) -> Stamp {
        let mut stamp = self.writer.visible_stamp(hlc);
        let lost = self.coordinator.site_roles.lost_sites(bucket);
        if !lost.is_empty() {
            let seen_tags = held.tags.as_ref().map_or(Hlc::ZERO, |tags| tags.stamp.hlc);
            stamp.set_succession(&Succession { lost, seen: None, seen_tags });
        }
        stamp
    }

    /// Returns the fields that [`Self::with_visibility`] would add to a version which is dated now.
    pub(super) fn visibility_fields(&self, order: &Order, succession: Option<&Succession>) -> Fields {
        let mut birth = Birth::blank(order.clone(), VersionKind::Object);
        birth.note_wall_clock(self.sets.clock.history_millis());
        birth.set_succession(succession);
        birth.unknown
    }

    /// Completes a version that was built for the date `now`. One that has chosen an older date says itself when it became visible.
    pub(super) fn with_visibility(&self, mut version: Version, now: Hlc, succession: Option<&Succession>) -> Version {
        let wall_millis = self.sets.clock.history_millis();
        let Some(birth) = &mut version.birth else { return version };
        if birth.order.hlc == now {
            birth.note_wall_clock(wall_millis);
            birth.set_succession(succession);
        } else {
            birth.set_succession(None);
            if let Some(tags) = version.tags.as_mut().filter(|tags| tags.stamp.hlc == now) {
                tags.stamp.note_wall_clock(wall_millis);
            }
        }
        version
    }
}
