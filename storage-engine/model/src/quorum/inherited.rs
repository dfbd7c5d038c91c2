//! Adoption of a write attempt that an earlier primary left undecided (commit protocol rule 38).
//!
//! While a node is down, fewer than W of the remaining drives may hold an attempt, and fewer than R may lack it. It may have
//! been acknowledged, so it must be committed, although the drives that lack it may have promised to refuse it. That is safe
//! unless somebody has acted on such a promise, which can have happened in two ways:
//!
//! - The attempt was aborted. Then R drives have its mark (rule 37), and any W drives show one.
//! - A conditional write was committed because the attempt was absent. Any W drives show that write too.
use super::participant::KeyView;
use crate::record::{EncodedRecord, Record};
use crate::version::{Ballot, Order};

/// Returns the conditional writes that would have tested `attempt` if it had been committed, but tested an older state.
/// If one of them is committed, `attempt` is not. The views must have all versions of the key.
pub fn rivals<'v>(attempt: &Record, views: &'v [KeyView]) -> Vec<&'v EncodedRecord> {
    fn order(record: &Record) -> Option<&Order> {
        record.version.birth.as_ref().map(|birth| &birth.order)
    }
    let records = || views.iter().flat_map(|view| &view.records);
    // A null version is also replaced by its delete, and by a rewrite that keeps its order.
    let replaces = |old: &Record| {
        attempt.id().is_null() && old.id().is_null() && (order(old), old.ballot) < (order(attempt), attempt.ballot)
    };
    let hides = |old: &Record| replaces(old) || (attempt.version.is_live() && order(old) < order(attempt));
    let is_older = |tested: Ballot| match tested {
        Ballot::ZERO => attempt.version.is_live(),
        _ => records().any(|record| record.ballot == tested && hides(record)),
    };
    // A committed null version drops the one that it tested (rule 17). It has missed the attempt if it sorts before it.
    let sorts_before = |rival: &Record| attempt.id().is_null() && rival.id().is_null() && order(rival) < order(attempt);
    let is_rival = |rival: &&EncodedRecord| {
        rival.ballot > attempt.ballot
            && rival.tested.is_some_and(|tested| is_older(tested) || sorts_before(rival))
            && !views.iter().any(|view| view.aborted(rival.id(), rival.ballot))
    };
    records().filter(is_rival).collect()
}
