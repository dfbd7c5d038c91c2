//! The change feed cursor: for each drive, its incarnation (format ID) and a position in its log. Readers treat it as
//! opaque bytes.
//!
//! If a cursor has no position for a drive's log, that log is read from the start. The exception is a rebuilt drive:
//! the part of its log that only repeats what the reader has seen on other drives is skipped. An offline drive keeps
//! its position until it returns. A cursor that matches none of the drives belongs to another store and is reported as
//! expired.
use super::Cursor;
use minicbor::bytes::ByteVec;
use std::collections::BTreeMap;
use storage_drive::{FilledLog, LogPlaces, Lsn};
use storage_model::wire::{self, Fields};
use uuid::Uuid;

/// Format of the cursors written here; cursors of other formats count as expired.
const FORMAT: u32 = 1;

/// The placeholder for a log that the reader does not follow.
const NOT_READ: (Uuid, Lsn) = (Uuid::nil(), 0);

/// The error for a cursor that is invalid or belongs to another store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the change feed cursor belongs to a different store")]
pub struct Foreign;

/// The identity of a drive's log, as needed to interpret a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriveLog {
    pub incarnation: Uuid,
    /// Set if the start of the log was copied from other drives during a rebuild.
    pub filled: Option<FilledLog>,
}

/// The logs of a drive set that are currently readable.
#[derive(Clone, Copy, Debug)]
pub struct SetLogs<'a> {
    /// The current epoch of the drive set: a counter that increases when a new drive joins.
    pub epoch: u64,
    /// The log of each slot, or `None` if the slot has no drive that counts towards quorum.
    pub drives: &'a [Option<DriveLog>],
    /// The read quorum: the number of drive logs that together are sure to contain every acknowledged change.
    pub read_quorum: usize,
}

/// A decoded change feed cursor: a log position for each drive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The epoch of the drive set in which the cursor was written.
    epoch: u64,
    /// For each slot, the drive's incarnation and the LSN up to which its log has been read, or [`NOT_READ`].
    places: Vec<(Uuid, Lsn)>,
    /// The cursor's positions in the logs that are not being read now, by slot. They are written back unchanged. They are kept
    /// out of `places`, so that all positions in a process refer to the same drives and can be compared.
    kept: BTreeMap<usize, (Uuid, Lsn)>,
    /// The fields of a later cursor format, which are preserved.
    unknown: Fields,
}

impl Position {
    /// Returns the position at the beginning of the change feed.
    pub fn start(logs: SetLogs<'_>) -> Self {
        Position::after(&[], logs)
    }

    /// Returns the current end of the feed. `heads` is the last LSN of each slot.
    pub fn end(logs: SetLogs<'_>, heads: &[Lsn]) -> Self {
        let place =
            |(log, head): (&Option<DriveLog>, &Lsn)| log.as_ref().map_or(NOT_READ, |log| (log.incarnation, *head));
        let places = logs.drives.iter().zip(heads).map(place).collect();
        Position { epoch: logs.epoch, places, kept: BTreeMap::new(), unknown: Fields::default() }
    }

    /// Decodes a cursor and maps it to the current drives.
    ///
    /// # Errors
    /// [`Foreign`] if the cursor is malformed, has another format, or matches none of the current drives.
    pub fn resume(cursor: &Cursor, logs: SetLogs<'_>) -> Result<Self, Foreign> {
        let found = Self::from_bytes(&cursor.0).map_err(|_| Foreign)?;
        let pairs = || found.places.iter().zip(logs.drives).filter_map(|(held, log)| Some((held.0, log.as_ref()?)));
        let knows_one = pairs().any(|(held, log)| held == log.incarnation);
        // A cursor that was created while a drive was offline has no position for that drive.
        let knows_another = found.places.is_empty() || pairs().any(|(held, _)| held != NOT_READ.0);
        if (knows_another && !knows_one) || found.epoch > logs.epoch {
            return Err(Foreign);
        }
        Ok(Position { unknown: found.unknown, ..Position::after(&found.places, logs) })
    }

    /// Returns the position of a reader that has read the drives' logs up to the positions in `known`.
    pub fn after(known: &[(Uuid, Lsn)], logs: SetLogs<'_>) -> Self {
        let (mut places, mut kept) = (vec![NOT_READ; logs.drives.len()], BTreeMap::new());
        let mut copies = Vec::new();
        for (slot, log) in logs.drives.iter().enumerate() {
            let held = known.get(slot).copied();
            match log {
                Some(log) if held.is_some_and(|held| held.0 == log.incarnation) => {
                    places[slot] = held.unwrap_or(NOT_READ);
                }
                Some(log) if log.filled.is_none() => places[slot] = (log.incarnation, 0),
                _ => {
                    kept.extend(held.map(|held| (slot, held)));
                    copies.extend(log.as_ref().and_then(|log| Some((slot, log.incarnation, log.filled.as_ref()?))));
                }
            }
        }
        let originals = places.iter().filter(|place| **place != NOT_READ).count();
        let read = places.clone();
        for (slot, incarnation, filled) in copies {
            let has_seen_it = logs_past(&read, &filled.others) >= logs.read_quorum;
            if has_seen_it || originals < logs.read_quorum {
                places[slot] = (incarnation, if has_seen_it { filled.head } else { 0 });
                kept.remove(&slot);
            }
        }
        Position { epoch: logs.epoch, places, kept, unknown: Fields::default() }
    }

    /// Whether the reader should read the log of the drive in `slot`. To avoid duplicates, a rebuilt drive's log is not
    /// read while the reader can get the copied entries from enough other drives.
    pub fn reads(&self, slot: usize) -> bool {
        self.places.get(slot).is_some_and(|place| place.0 != NOT_READ.0)
    }
    /// Returns the incarnation (format ID) of each drive and the LSN reached in its log.
    pub fn places(&self) -> LogPlaces {
        let read = |(slot, place): (usize, &(Uuid, Lsn))| *self.kept.get(&slot).unwrap_or(place);
        self.places.iter().enumerate().map(read).collect()
    }

    /// Returns the LSN reached in the log of the drive in `slot`.
    pub fn place(&self, slot: usize) -> Lsn {
        self.places.get(slot).map_or(0, |(_, lsn)| *lsn)
    }
    /// Sets the LSN reached in the log of the drive in `slot`.
    pub fn set(&mut self, slot: usize, lsn: Lsn) {
        if let Some(place) = self.places.get_mut(slot) {
            place.1 = lsn;
        }
    }
    /// Whether this position is at or before `other` on every drive. Incarnations are not compared.
    pub fn is_at_or_before(&self, other: &Position) -> bool {
        (0..self.places.len().max(other.places.len())).all(|slot| self.place(slot) <= other.place(slot))
    }
    /// Whether everything acked before `mark` is before this position: half of the drives are past it, and every write
    /// quorum, which is more than half of them, includes one of those.
    pub(super) fn has_passed(&self, mark: &Position) -> bool {
        let past = logs_past(&self.places, &mark.places);
        past > 0 && past * 2 >= mark.places.len()
    }
    /// Whether a store whose feed ends at this position has lost changes that it had up to `mark`. A drive that cannot be read
    /// is assumed to still have them.
    pub(super) fn has_lost(&self, mark: &Position) -> bool {
        let is_unknown = |(at, mark): &(&(Uuid, Lsn), &(Uuid, Lsn))| at.0 == NOT_READ.0 || mark.0 == NOT_READ.0;
        let unknown = self.places.iter().zip(&mark.places).filter(is_unknown).count();
        (logs_past(&self.places, &mark.places) + unknown) * 2 < mark.places.len()
    }
    /// Returns the incarnation (format ID) of each drive, indexed by slot.
    pub fn incarnations(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.places.iter().map(|(incarnation, _)| *incarnation)
    }

    /// Returns the beginning of the logs of a decoded position.
    pub(super) fn rewound(mut self) -> Self {
        self.places.iter_mut().for_each(|(_, lsn)| *lsn = 0);
        self
    }

    /// Encodes the position as an opaque cursor.
    pub fn to_cursor(&self) -> Cursor {
        let mut f = self.unknown.clone();
        f.put(1, &FORMAT);
        f.put(2, &self.epoch);
        let places = self.places();
        f.put(3, &places.iter().map(|(i, _)| ByteVec::from(i.as_bytes().to_vec())).collect::<Vec<_>>());
        f.put(4, &places.iter().map(|(_, lsn)| *lsn).collect::<Vec<_>>());
        Cursor(f.to_bytes().into())
    }
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Fields::parse(bytes)?;
        if f.need::<u32>(1)? != FORMAT {
            return Err(wire::Error::Malformed("unsupported cursor format".into()));
        }
        let epoch = f.need(2)?;
        let incarnations: Vec<ByteVec> = f.need(3)?;
        let lsns: Vec<Lsn> = f.need(4)?;
        if incarnations.len() != lsns.len() {
            return Err(wire::Error::Malformed(
                "invalid cursor: the numbers of drives and log positions differ".into(),
            ));
        }
        let incarnation = |bytes: ByteVec| {
            Uuid::from_slice(&bytes)
                .map_err(|_| wire::Error::Malformed("invalid drive incarnation: expected 16 bytes".into()))
        };
        let places = incarnations.into_iter().zip(lsns).map(|(i, lsn)| Ok((incarnation(i)?, lsn)));
        let places = places.collect::<Result<_, wire::Error>>()?;
        Ok(Position { epoch, places, kept: BTreeMap::new(), unknown: f })
    }
}

/// Counts the drive logs in which a reader at `places` has reached or passed `mark`.
fn logs_past(places: &[(Uuid, Lsn)], mark: &[(Uuid, Lsn)]) -> usize {
    let is_past = |(at, mark): &(&(Uuid, Lsn), &(Uuid, Lsn))| mark.0 != NOT_READ.0 && at.0 == mark.0 && at.1 >= mark.1;
    places.iter().zip(mark).filter(is_past).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three drives of a store, of which two are a read quorum.
    fn drives(of: u128) -> Vec<Option<DriveLog>> {
        (0..3).map(|slot| Some(DriveLog { incarnation: Uuid::from_u128(of * 100 + slot), filled: None })).collect()
    }
    fn logs(drives: &[Option<DriveLog>]) -> SetLogs<'_> {
        SetLogs { epoch: 1, drives, read_quorum: 2 }
    }
    fn at(drives: &[Option<DriveLog>], lsns: [Lsn; 3]) -> Position {
        Position::end(logs(drives), &lsns)
    }
    fn places(cursor: &Cursor, drives: &[Option<DriveLog>]) -> Result<Vec<Lsn>, Foreign> {
        Position::resume(cursor, logs(drives)).map(|p| (0..3).map(|slot| p.place(slot)).collect())
    }

    #[test]
    fn a_mark_is_passed_once_half_of_its_drives_are() {
        let at = |lsns| at(&drives(1), lsns).to_cursor();
        let mark = at([5, 5, 5]);
        assert!(mark.has_passed(&mark) && at([5, 9, 0]).has_passed(&mark));
        assert!(!at([5, 4, 4]).has_passed(&mark));
        let other = Position::start(logs(&drives(2))).to_cursor();
        assert!(!at([9, 9, 9]).has_passed(&other) && !Cursor::default().has_passed(&mark));
    }

    #[test]
    fn a_store_has_lost_data_if_most_drives_lack_it_and_not_if_they_are_silent() {
        let ended = |lsns| at(&drives(1), lsns).to_cursor();
        let mark = ended([5, 5, 5]);
        assert!(!ended([5, 9, 0]).has_lost(&mark) && ended([5, 4, 4]).has_lost(&mark));
        assert!(at(&drives(2), [9, 9, 9]).to_cursor().has_lost(&mark), "a new store");
        let here = |slots: &[usize]| -> Vec<Option<DriveLog>> {
            drives(1).into_iter().enumerate().map(|(slot, log)| log.filter(|_| slots.contains(&slot))).collect()
        };
        assert!(!at(&here(&[]), [0, 0, 0]).to_cursor().has_lost(&mark), "no drive answers");
        assert!(!at(&here(&[0, 1]), [9, 4, 0]).to_cursor().has_lost(&mark));
        assert!(at(&here(&[0, 1]), [4, 4, 0]).to_cursor().has_lost(&mark));
        // Of two drives each has everything.
        let pair = |first: &Vec<Option<DriveLog>>| {
            Position::end(logs(&[first[0].clone(), drives(1)[1].clone()]), &[5, 5]).to_cursor()
        };
        let (both, replaced) = (pair(&drives(1)), pair(&drives(2)));
        assert!(replaced.has_passed(&both) && !replaced.has_lost(&both));
    }

    #[test]
    fn another_log_is_read_from_its_beginning_and_a_foreign_store_expires() {
        let position = at(&drives(1), [40, 41, 42]);
        let cursor = position.to_cursor();
        assert_eq!(Position::resume(&cursor, logs(&drives(1))), Ok(position));
        let mut swapped = drives(1);
        swapped[1] = drives(9)[1].clone();
        assert_eq!(places(&cursor, &swapped), Ok(vec![40, 0, 42]));
        assert_eq!(places(&cursor, &drives(2)), Err(Foreign));
        let same = drives(1);
        let older = SetLogs { epoch: 0, ..logs(&same) };
        assert_eq!(Position::resume(&cursor, older), Err(Foreign), "a store set back in time");
        assert_eq!(places(&Cursor::default(), &drives(1)), Err(Foreign));
    }

    #[test]
    fn a_drive_that_was_away_goes_on_where_it_was() {
        let here = |slots: &[usize]| -> Vec<Option<DriveLog>> {
            drives(1).into_iter().enumerate().map(|(slot, log)| log.filter(|_| slots.contains(&slot))).collect()
        };
        let cursor = at(&drives(1), [40, 40, 40]).to_cursor();
        let mut without = Position::resume(&cursor, logs(&here(&[0, 2]))).unwrap();
        without.set(0, 50);
        assert!(!without.reads(1));
        assert_eq!(places(&without.to_cursor(), &drives(1)), Ok(vec![50, 40, 40]));
        let mut begun = Position::start(logs(&here(&[0])));
        begun.set(0, 60);
        assert_eq!(places(&begun.to_cursor(), &drives(1)), Ok(vec![60, 0, 0]));
        assert_eq!(places(&begun.to_cursor(), &here(&[1, 2])), Ok(vec![0, 0, 0]), "nothing speaks against it");
        assert_eq!(places(&begun.to_cursor(), &drives(2)), Err(Foreign));
        let mark = Position::start(logs(&here(&[0]))).to_cursor();
        assert!(!mark.has_passed(&mark), "two of three drives are unknown");
    }

    #[test]
    fn a_copied_log_is_read_from_where_it_stops_repeating_others() {
        let mut filled = drives(1);
        let others = at(&drives(1), [50, 0, 52]).places();
        filled[1] = Some(DriveLog { incarnation: Uuid::from_u128(7), filled: Some(FilledLog { head: 90, others }) });
        let resume = |filled: &[_], lsns| Position::resume(&at(&drives(1), lsns).to_cursor(), logs(filled)).unwrap();
        let past = resume(&filled, [50, 40, 52]);
        assert_eq!((past.place(1), past.reads(1)), (90, true));
        let behind = resume(&filled, [50, 40, 51]);
        assert!(!behind.reads(1), "the others have all that it has yet to see");
        assert_eq!(places(&behind.to_cursor(), &drives(1)), Ok(vec![50, 40, 51]), "the former drive keeps its place");
        // With one original gone, the copy is needed.
        filled[2] = None;
        let needed = resume(&filled, [50, 40, 51]);
        assert_eq!((needed.reads(1), needed.place(1)), (true, 0));
        assert!(Position::start(logs(&filled)).reads(1));
    }

    #[test]
    fn the_stored_cursor_is_read_and_written_unchanged() {
        for golden in [
            &include_bytes!("../../../tests/golden/cursor.bin")[..],
            include_bytes!("../../../tests/golden/cursor-newer.bin"),
        ] {
            let position = Position::from_bytes(golden).unwrap();
            assert_eq!(position.place(1), 41);
            assert_eq!(position.to_cursor().0, golden);
        }
    }
}
