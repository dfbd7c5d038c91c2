//! Marks that keep a hidden write attempt from being adopted on three nodes (commit protocol rules 51 to 53).
//!
//! On four nodes, an attempt that the drives of three nodes lack is never adopted. On three nodes that cannot hold: an attempt
//! on one node looks the same whether the node that is down has acknowledged it or has never seen it. So whoever relies on the
//! absence of attempts while a node is down first says so on the drives, with an *absence mark*.
//!
//! A mark that reached only some drives can be missed by an adoption, and found later. As in Paxos, the higher ballot wins: an
//! adoption stores its own ballot in an *adoption mark*, and absence marks below that do not count.
//!
//! Like the [withdrawal mark](super::withdrawal::MARK), both are aborts of a reserved version ID, so drives need not know them.
//! The ID consists of a tag and a big-endian clock reading, of eight bytes each.
use super::participant::KeyView;
use crate::record::Record;
use crate::version::{Ballot, Hlc, VersionId};

const ABSENCE: &[u8; 8] = b"absent >";
const ADOPTION: &[u8; 8] = b"adopted ";

fn reserved_id(tag: &[u8; 8], reading: Hlc) -> VersionId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(tag);
    id[8..].copy_from_slice(&reading.bits().to_be_bytes());
    VersionId::from_bytes(id)
}

fn timestamp_in_mark(id: VersionId, tag: &[u8; 8]) -> Option<Hlc> {
    let reading = id.as_bytes().strip_prefix(tag.as_slice())?.try_into().ok()?;
    Some(Hlc::from_bits(u64::from_be_bytes(reading)))
}

fn created_at(record: &Record) -> Option<Hlc> {
    record.version.birth.as_ref().map(|birth| birth.order.hlc)
}

/// Returns the ID of the mark which says that `attempt` is being adopted. It is stored under the ballot of the adoption.
pub fn adoption_mark(attempt: &Record) -> VersionId {
    reserved_id(ADOPTION, attempt.ballot)
}

/// Returns the ID of the mark which says that no version newer than `found` is committed. R drives must have promised a ballot
/// and returned `found`. The mark is stored just below that ballot, so that the drives still accept it.
pub fn absence_mark<'r>(found: impl IntoIterator<Item = &'r Record>) -> VersionId {
    // A tombstone hides nothing, so the versions below it must be absent too.
    let hides_older = |record: &&Record| record.id().is_null() || record.version.purged().is_none();
    let newest = found.into_iter().filter(hides_older).filter_map(created_at).max();
    reserved_id(ABSENCE, newest.unwrap_or(Hlc::ZERO))
}

/// Returns the ID of the absence mark for the adoption of `attempt`. It covers the attempt too, so W drives must have the
/// adoption mark first. The views must have all versions of the key.
pub fn absence_mark_beside(attempt: &Record, views: &[KeyView]) -> VersionId {
    let is_aborted = |record: &Record| views.iter().any(|view| view.aborted(record.id(), record.ballot));
    let records = views.iter().flat_map(|view| &view.records).map(|record| &**record);
    absence_mark(records.filter(|record| record.ballot != attempt.ballot && !is_aborted(record)))
}

/// Whether an absence mark proves that `attempt` is not committed. The views must be those of W drives, or of all that vote,
/// and have all versions of the key.
pub fn is_marked_absent(attempt: &Record, views: &[KeyView]) -> bool {
    // Marks leave out tombstones, and Object Lock may have cancelled the delete since.
    let mut copies = views.iter().flat_map(|view| &view.records).filter(|record| record.id() == attempt.id());
    if !attempt.id().is_null() && copies.any(|copy| !copy.version.purges.is_empty()) {
        return false;
    }

    let marks = || views.iter().flat_map(|view| &view.aborts);
    let adoption = adoption_mark(attempt);
    let adoptions = marks().filter(|(id, _)| *id == adoption).map(|(_, ballot)| *ballot);
    let last_proposed_at = adoptions.fold(attempt.ballot, Ballot::max);

    let later_marks = marks().filter(|(_, ballot)| *ballot >= last_proposed_at);
    later_marks.filter_map(|(id, _)| timestamp_in_mark(*id, ABSENCE)).any(|newest| created_at(attempt) > Some(newest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BucketId;
    use crate::version::{Birth, Order, Origin, Version, VersionKind};

    fn attempt(millis: u8) -> Record {
        let (id, ballot) = (VersionId::from_bytes([millis; 16]), Ballot::from_millis(millis.into()));
        let order = Order { hlc: ballot, origin: Origin::new("here"), version_id: id };
        let version = Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..Version::blank("k", id) };
        Record::new(BucketId::SYSTEM, version, ballot)
    }

    #[test]
    fn the_marks_have_their_golden_ids() {
        assert_eq!(adoption_mark(&attempt(7)).as_bytes(), b"adopted \0\0\0\0\0\x07\0\0");
        assert_eq!(absence_mark([&attempt(7), &attempt(9)]).as_bytes(), b"absent >\0\0\0\0\0\x09\0\0");
        assert_eq!(absence_mark([]).as_bytes(), b"absent >\0\0\0\0\0\0\0\0");
    }

    #[test]
    fn a_mark_covers_what_is_newer_than_its_version_and_was_proposed_before_it() {
        let mut view = KeyView::default();
        view.aborts.push((absence_mark([&attempt(20)]), Ballot::from_millis(40).before()));
        let absent =
            |view: &KeyView| [10, 20, 30, 40].map(|at| is_marked_absent(&attempt(at), std::slice::from_ref(view)));
        assert_eq!(absent(&view), [false, false, true, false]);

        view.aborts.push((adoption_mark(&attempt(30)), Ballot::from_millis(35)));
        assert_eq!(absent(&view), [false, false, true, false]);
        view.aborts.push((adoption_mark(&attempt(30)), Ballot::from_millis(40)));
        assert_eq!(absent(&view), [false; 4]);
    }
}
