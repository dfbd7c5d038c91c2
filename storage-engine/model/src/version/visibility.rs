//! The optional fields that say from when clients could see a change, where its date does not.
//!
//! A date is a reading of a hybrid logical clock, which any peer with a fast clock pushes ahead. And a lost site's late write has a
//! date at which the active site's clients could not see it. Earlier releases keep these fields and pass them on.
use super::{Birth, Hlc, Order, Stamp};
use crate::wire::{self, Fields};
use std::collections::BTreeMap;

/// The field of a [`Birth`] or a [`Stamp`] with its writer's wall clock.
const VISIBLE_AT: u32 = 21;
/// The field of a [`Birth`], or of the [`Stamp`] of tags, with its [`Succession`].
const SUCCESSION: u32 = 22;
/// A date that is at most this far ahead of the wall clock stands for it, so that ordinary writes need no field.
const LEAD_MILLIS_MAX: u64 = 50;

/// What clients read of a key just before a version was written, at a site that went on without some others.
///
/// Any change of a lost site that contradicts this is a late write, which those clients had not seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Succession {
    /// The lost sites, each with the time from which the writer's history counts instead of its own, in Unix milliseconds.
    pub lost: BTreeMap<String, u64>,
    /// The version or delete marker that was current.
    pub seen: Option<Order>,
    /// The date of that version's tags.
    pub seen_tags: Hlc,
}

impl Succession {
    fn to_fields(&self) -> Fields {
        let mut fields = Fields::default();
        fields.put(1, &self.lost);
        if let Some(seen) = &self.seen {
            fields.put_fields(2, &seen.to_fields());
        }
        fields.put(3, &self.seen_tags.bits());
        fields
    }

    fn from_fields(mut fields: Fields) -> Result<Self, wire::Error> {
        Ok(Succession {
            lost: fields.need(1)?,
            seen: fields.take_fields(2)?.map(Order::from_fields).transpose()?,
            seen_tags: Hlc::from_bits(fields.need(3)?),
        })
    }
}

fn visible_at(fields: &Fields) -> Option<u64> {
    if fields.is_empty() {
        return None;
    }
    fields.clone().take(VISIBLE_AT).ok()?
}

fn succession(fields: &Fields) -> Option<Succession> {
    if fields.is_empty() {
        return None;
    }
    Succession::from_fields(fields.clone().take_fields(SUCCESSION).ok()??).ok()
}

/// Records the wall clock if `date` is noticeably ahead of it, and removes any other time.
fn note_wall_clock(fields: &mut Fields, date: Hlc, wall_millis: u64) {
    _ = fields.take::<u64>(VISIBLE_AT);
    if date.millis() > wall_millis.saturating_add(LEAD_MILLIS_MAX) {
        fields.put(VISIBLE_AT, &wall_millis);
    }
}

impl Birth {
    /// Records from when clients can see the version, in Unix milliseconds by its writer's clock.
    pub fn set_visible_at(&mut self, millis: u64) {
        self.unknown.put(VISIBLE_AT, &millis);
    }

    /// Returns from when clients could see the version, unless its date says that. It can be earlier or later than the date.
    pub fn visible_at(&self) -> Option<u64> {
        visible_at(&self.unknown)
    }

    /// Makes a version that is dated now count from its writer's wall clock.
    pub fn note_wall_clock(&mut self, wall_millis: u64) {
        note_wall_clock(&mut self.unknown, self.order.hlc, wall_millis);
    }

    /// Makes the version count from its date.
    pub fn clear_visible_at(&mut self) {
        _ = self.unknown.take::<u64>(VISIBLE_AT);
    }

    /// Records or removes what the writer's clients read before this version.
    pub fn set_succession(&mut self, succession: Option<&Succession>) {
        match succession {
            Some(succession) => self.unknown.put_fields(SUCCESSION, &succession.to_fields()),
            None => _ = self.unknown.take_bytes(SUCCESSION),
        }
    }

    /// Returns what the writer's clients read before this version, if it was written during an outage.
    pub fn succession(&self) -> Option<Succession> {
        succession(&self.unknown)
    }
}

impl Stamp {
    /// Makes a change that is dated now count from its writer's wall clock.
    pub fn note_wall_clock(&mut self, wall_millis: u64) {
        note_wall_clock(&mut self.unknown, self.hlc, wall_millis);
    }

    /// Records which tags the writer's clients read before those with this stamp.
    pub fn set_succession(&mut self, succession: &Succession) {
        self.unknown.put_fields(SUCCESSION, &succession.to_fields());
    }

    /// Returns which tags the writer's clients read before those with this stamp, if these were set during an outage.
    pub fn succession(&self) -> Option<Succession> {
        succession(&self.unknown)
    }

    /// Returns from when clients could see the change, in Unix milliseconds by its writer's clock.
    pub fn visible_millis(&self) -> u64 {
        visible_at(&self.unknown).unwrap_or(self.hlc.millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{Origin, Version, VersionId, VersionKind};

    fn order(millis: u64) -> Order {
        Order { hlc: Hlc::from_millis(millis), origin: Origin::new("fra"), version_id: VersionId::from_bytes([1; 16]) }
    }

    #[test]
    fn only_a_date_that_is_ahead_needs_the_wall_clock() {
        let plain = Birth::blank(order(30_000), VersionKind::Object);
        let mut birth = plain.clone();
        birth.note_wall_clock(5_000);
        assert_eq!(birth.visible_at(), Some(5_000));
        birth.note_wall_clock(29_990);
        assert_eq!(birth, plain, "a copy does not inherit the time");
        birth.note_wall_clock(5_000);
        birth.clear_visible_at();
        assert_eq!(birth, plain);

        let mut stamp = Stamp::new(Hlc::from_millis(30_000), Origin::new("fra"));
        assert_eq!(stamp.visible_millis(), 30_000);
        stamp.note_wall_clock(5_000);
        assert_eq!(Stamp::from_fields(stamp.to_fields()).unwrap().visible_millis(), 5_000);
    }

    #[test]
    fn a_succession_travels_with_its_version() {
        let lost = BTreeMap::from([("ams".to_owned(), 20)]);
        let succession = Succession { lost, seen: Some(order(10)), seen_tags: Hlc::from_millis(15) };
        let mut birth = Birth::blank(order(30), VersionKind::DeleteMarker);
        birth.set_succession(Some(&succession));

        let mut stamp = Stamp::new(Hlc::from_millis(30), Origin::new("fra"));
        stamp.set_succession(&succession);
        assert_eq!(Stamp::from_fields(stamp.to_fields()).unwrap().succession().as_ref(), Some(&succession));

        let version = Version { birth: Some(birth), ..Version::blank("key", order(30).version_id) };
        let mut read = Version::from_bytes(&version.to_bytes()).unwrap().birth.unwrap();
        assert_eq!(read.succession(), Some(succession));
        read.set_succession(None);
        assert_eq!(read, Birth::blank(order(30), VersionKind::DeleteMarker));
    }

    #[test]
    fn the_golden_birth_has_its_wall_clock_in_field_21_and_its_succession_in_field_22() {
        let parts: [&[u8]; 5] = [
            b"\xa2\x15\x19\x13\x88\x16\x58\x2f",
            b"\xa3\x01\xa1\x63ams\x14\x02\x58\x1e",
            b"\xa3\x01\x1a\x00\x0a\x00\x00\x02\x63fra\x03\x50",
            &[1; 16],
            b"\x03\x1a\x00\x0f\x00\x00",
        ];
        let golden = parts.concat();
        let lost = BTreeMap::from([("ams".to_owned(), 20)]);
        let succession = Succession { lost, seen: Some(order(10)), seen_tags: Hlc::from_millis(15) };

        let mut birth = Birth::blank(order(30_000), VersionKind::Object);
        birth.note_wall_clock(5_000);
        birth.set_succession(Some(&succession));
        assert_eq!(birth.unknown.to_bytes(), golden);

        birth.unknown = Fields::parse(&golden).unwrap();
        assert_eq!((birth.visible_at(), birth.succession()), (Some(5_000), Some(succession)));
    }

    #[test]
    fn the_golden_stamp_of_tags_has_a_succession_without_a_version() {
        let golden: &[u8] = b"\xa2\x15\x19\x13\x88\x16\x4e\xa2\x01\xa1\x63ams\x14\x03\x1a\x00\x0f\x00\x00";
        let lost = BTreeMap::from([("ams".to_owned(), 20)]);
        let succession = Succession { lost, seen: None, seen_tags: Hlc::from_millis(15) };

        let mut stamp = Stamp::new(Hlc::from_millis(30_000), Origin::new("fra"));
        stamp.note_wall_clock(5_000);
        stamp.set_succession(&succession);
        assert_eq!(stamp.unknown.to_bytes(), golden);

        stamp.unknown = Fields::parse(golden).unwrap();
        assert_eq!((stamp.visible_millis(), stamp.succession()), (5_000, Some(succession)));
    }
}
