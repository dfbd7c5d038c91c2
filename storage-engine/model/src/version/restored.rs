//! What a restore records on a version, so that the version shows its earlier date and still begins a new lifecycle age.
//!
//! All of these are optional fields, which earlier releases keep and pass on. Times are stored as HLC values.
use super::{Birth, Hlc, MadeBy, Stamp, Tags, Version};
use crate::wire::Fields;
use std::collections::BTreeMap;

/// The field of a [`Birth`] with the date of the version that it repeats.
const ORIGINAL_DATE: u32 = 23;
/// The field of a [`Birth`] with the time at which a restore inserted the version below newer ones.
const REINSERTED_AT: u32 = 24;
/// The field of [`Tags`] with the time at which a restore made their version current again.
const RENEWED_AT: u32 = 23;
/// The field of a [`Stamp`] that marks a restore's removal of a delete marker.
const IS_OF_RESTORE: u32 = 23;

fn time_in(fields: &Fields, field: u32) -> Option<Hlc> {
    if fields.is_empty() {
        return None;
    }
    fields.clone().take::<u64>(field).ok()?.map(Hlc::from_bits)
}

impl Birth {
    /// Returns the `Last-Modified` that clients see, in Unix milliseconds. It does not decide the order of versions.
    pub fn modified_millis(&self) -> u64 {
        self.original_millis().unwrap_or(self.order.hlc.millis())
    }

    /// Makes this copy show the date of `original`.
    pub fn keep_date_of(&mut self, original: &Birth) {
        debug_assert!(self.made_by == MadeBy::COPY, "only a copy has an original");
        self.unknown.put(ORIGINAL_DATE, &Hlc::from_millis(original.modified_millis()).bits());
    }

    /// Returns the date that this copy has from its original. Release 0.4.0 does not record it.
    pub fn original_millis(&self) -> Option<u64> {
        self.time_of_copy(ORIGINAL_DATE).map(Hlc::millis)
    }

    /// Records that a restore has inserted this copy at the place of its original in the order.
    pub fn set_reinserted_at(&mut self, at: Hlc) {
        debug_assert!(self.made_by == MadeBy::COPY, "only a copy has an original");
        self.unknown.put(REINSERTED_AT, &at.bits());
    }

    /// Returns when a restore inserted this version as a noncurrent one, if it did.
    pub fn reinserted_at(&self) -> Option<Hlc> {
        self.time_of_copy(REINSERTED_AT)
    }

    fn time_of_copy(&self, field: u32) -> Option<Hlc> {
        if self.made_by == MadeBy::COPY { time_in(&self.unknown, field) } else { None }
    }
}

impl Tags {
    /// Creates the tags with which a restore begins a new lifecycle age for an existing version.
    ///
    /// The tags carry that time because they can change, replicate, and stay for as long as their version does. The tombstone of
    /// the removed delete marker does not stay.
    pub fn renewing(stamp: Stamp, set: BTreeMap<String, String>) -> Tags {
        let mut tags = Tags::new(stamp, set);
        tags.unknown.put(RENEWED_AT, &tags.stamp.hlc.bits());
        tags
    }

    /// Creates the tags that replace `held`, and leaves the version's lifecycle age as it is.
    pub fn replacing(held: Option<&Tags>, stamp: Stamp, set: BTreeMap<String, String>) -> Tags {
        let mut tags = Tags::new(stamp, set);
        tags.unknown.put_some(RENEWED_AT, &held.and_then(Tags::renewed_at).map(Hlc::bits));
        tags
    }

    /// Returns when a restore last made the version current again, if one did.
    pub fn renewed_at(&self) -> Option<Hlc> {
        time_in(&self.unknown, RENEWED_AT)
    }

    /// Whether a restore has set these tags, and no client has replaced them since.
    pub fn is_of_restore(&self) -> bool {
        self.renewed_at() == Some(self.stamp.hlc)
    }
}

impl Stamp {
    /// Marks the stamp of a delete marker's removal as a restore's, which does not count towards a mass delete.
    pub fn restoring(mut self) -> Stamp {
        self.unknown.put(IS_OF_RESTORE, &true);
        self
    }

    /// Whether a restore has removed a delete marker with this stamp.
    pub fn is_of_restore(&self) -> bool {
        self.removes_marker() && self.unknown.clone().take(IS_OF_RESTORE).is_ok_and(|flag| flag == Some(true))
    }
}

impl Version {
    /// Returns when a restore brought this version back at an earlier place in the order, in Unix milliseconds. No lifecycle age
    /// begins before that.
    pub fn restored_millis(&self) -> Option<u64> {
        let reinserted = self.birth.as_ref().and_then(Birth::reinserted_at);
        let renewed = self.tags.as_ref().and_then(Tags::renewed_at);
        reinserted.max(renewed).map(Hlc::millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{Order, Origin, VersionId, VersionKind};

    fn copy(millis: u64) -> Birth {
        let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("fra"), version_id: VersionId::NULL };
        Birth { made_by: MadeBy::COPY, ..Birth::blank(order, VersionKind::Object) }
    }

    fn stamp(millis: u64) -> Stamp {
        Stamp::new(Hlc::from_millis(millis), Origin::new("fra"))
    }

    #[test]
    fn the_golden_copy_of_a_copy_has_the_first_date_in_field_23_and_its_insertion_in_field_24() {
        let (mut second, mut third) = (copy(20), copy(30));
        second.keep_date_of(&copy(10));
        third.keep_date_of(&second);
        third.set_reinserted_at(Hlc::from_millis(40));

        let mut golden = Fields::default();
        golden.put(23, &(10_u64 << 16));
        golden.put(24, &(40_u64 << 16));
        assert_eq!(third.unknown.to_bytes(), golden.to_bytes());
        assert_eq!([copy(5), second, third].map(|it| it.modified_millis()), [5, 10, 10]);
    }

    #[test]
    fn the_golden_renewal_in_field_23_outlasts_new_tags() {
        let renewed = Tags::renewing(stamp(50), BTreeMap::new());
        let mut golden = Fields::default();
        golden.put(23, &(50_u64 << 16));
        assert_eq!(renewed.unknown.to_bytes(), golden.to_bytes());

        let replaced = Tags::replacing(Some(&renewed), stamp(60), BTreeMap::new());
        assert!(renewed.is_of_restore() && !replaced.is_of_restore());
        let version = Version { tags: Some(replaced), ..Version::blank("key", VersionId::NULL) };
        assert_eq!(Version::from_bytes(&version.to_bytes()).unwrap().restored_millis(), Some(50));
    }

    #[test]
    fn only_the_removal_of_a_marker_can_be_that_of_a_restore() {
        let birth = Some(Birth { kind: VersionKind::DeleteMarker, ..copy(10) });
        let marker = Version { birth, ..Version::blank("key", VersionId::NULL) };
        let stamps = [stamp(20).removing(&marker).restoring(), stamp(20).removing(&marker), stamp(20).restoring()];
        assert_eq!(stamps.map(|it| it.is_of_restore()), [true, false, false]);
    }
}
