//! An exhaustive model check of takeover (commit protocol rules 37 and 38) on four nodes with one drive each: W = 3 and R = 2.
//!
//! Two conditional creates compete for one key of a versioned bucket, in the same term or in different ones. The drives' answers,
//! the counting of replies and the search for rivals are the real code. The order of the steps is restated in `primary`.
//!
//! Two assumptions keep the search small:
//!
//! - Each drive sees the terms in order (rule 35), and primaries only communicate through drives. A run in which terms overlap is
//!   therefore equivalent to one in which they follow each other.
//! - All drives see a primary's requests for the key in one order (rule 36), so a step is atomic. The model assumes this of reads too.
//!
//! Null versions, deletes, inline shards, replaced drives and caches are not modelled. `TAKEOVER_BOUNDS=READERS,TERMS,FAULTS`, such as
//! `2,3,1`, sets the bounds of the two searches of the complete protocol. 255 terms or faults mean any number.
mod drive;
mod primary;
mod properties;
mod search;

use primary::Without;
use properties::{Doubt, Violation};
use search::{Bounds, UNLIMITED, explore};

const ONE_WRITER: Bounds = Bounds { writers: 1, readers: 1, terms: UNLIMITED, faults: 1 };
const TWO_WRITERS: Bounds = Bounds { writers: 2, readers: 1, terms: 3, faults: 0 };

fn configured(default: Bounds) -> Bounds {
    let Ok(text) = std::env::var("TAKEOVER_BOUNDS") else { return default };
    let numbers: Vec<u8> = text.split(',').map(|number| number.parse().expect("a number")).collect();
    let [readers @ 1..=2, terms @ 3..=UNLIMITED, faults] = numbers[..] else {
        panic!(
            "invalid TAKEOVER_BOUNDS {text:?}: expected READERS,TERMS,FAULTS with 1 or 2 readers and at least 3 terms"
        );
    };
    Bounds { readers: readers.into(), terms, faults, ..default }
}

#[test]
fn a_single_attempt_has_one_outcome_and_is_only_in_doubt_as_documented() {
    let doubts = explore(configured(ONE_WRITER), Without::Nothing);
    assert_eq!(doubts, Ok([Doubt::InterruptedAbort, Doubt::TooFewShards].into()));
}

#[test]
fn at_most_one_of_two_conditional_creates_commits() {
    assert_eq!(explore(configured(TWO_WRITERS), Without::Nothing).err(), None);
}

#[test]
fn without_marks_an_aborted_attempt_is_adopted() {
    assert_eq!(explore(Bounds { faults: 0, ..ONE_WRITER }, Without::Marks), Err(Violation::CommittedAndAborted));
}

#[test]
fn without_the_rival_check_both_creates_commit() {
    assert_eq!(explore(TWO_WRITERS, Without::RivalCheck), Err(Violation::BothCreatesCommitted));
}

#[test]
fn without_adoption_an_attempt_stays_in_doubt_while_a_node_is_down() {
    assert_eq!(explore(TWO_WRITERS, Without::Adoption), Err(Violation::Undecidable));
}

#[test]
fn without_the_adoption_lock_both_creates_commit() {
    let bounds = Bounds { terms: 2, faults: 1, ..TWO_WRITERS };
    assert_eq!(explore(bounds, Without::AdoptionLock), Err(Violation::BothCreatesCommitted));
}

#[test]
fn an_adoption_that_counts_unread_drives_is_aborted_later() {
    assert_eq!(explore(ONE_WRITER, Without::InsertFilter), Err(Violation::CommittedAndAborted));
}
