//! Tests what all journal backends have in common.
use super::*;
use std::assert_matches;

#[test]
fn only_a_journal_that_did_not_answer_is_asked_again() {
    assert!(Error::Unavailable("timed out".into()).is_retryable() && Error::Full("full".into()).is_retryable());
    let lasting = [
        Error::Fenced { ours: 1, current: 2 },
        Error::EpochTooHigh { epoch: EPOCH_MAX + 1 },
        Error::Unusable("damaged".into()),
    ];
    assert!(lasting.iter().all(|e| !e.is_retryable()));
}

#[test]
fn epochs_rise_above_what_was_seen_up_to_the_highest_there_is() {
    let last = EPOCH_MAX - 1;
    for (current, at_least, next) in [(0, 0, 1), (4, 9, 9), (9, 4, 10), (last, 0, EPOCH_MAX)] {
        assert_eq!(next_epoch(current, at_least).unwrap(), next);
    }
    assert_matches!(next_epoch(EPOCH_MAX, 0), Err(Error::EpochTooHigh { .. }));
}
