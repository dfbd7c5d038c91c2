//! Measures how far a peer's clock is from this site's, for the history of the store. Pure.
//!
//! The peer reads its clock between a request and its answer. A slow answer only widens the range of possible offsets, so it never
//! makes a right clock look wrong.

/// An offset that is within this distance of the measured range still holds.
const TOLERANCE_MILLIS: i64 = 250;
/// How long before its measurement an offset may already have applied to changes that arrived.
const UNNOTICED_MILLIS: u64 = 10_000;

/// One reading of a peer's clock, between two of the local one. All are Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub asked_at: u64,
    pub peer_millis: u64,
    pub answered_at: u64,
}

impl Reading {
    /// Returns the reading that a ping amounts to, if it had ended now.
    pub fn of_ping(now: u64, ahead_millis: i64, round_trip_millis: u64) -> Reading {
        let peer_millis = now.saturating_sub(round_trip_millis / 2).saturating_add_signed(ahead_millis);
        Reading { asked_at: now.saturating_sub(round_trip_millis), peer_millis, answered_at: now }
    }
}

/// What the store has been told about one peer's clock.
#[derive(Default)]
pub(super) struct Offset {
    /// How many milliseconds it is ahead, or `None` if this process has not said yet.
    pub ahead_millis: Option<i64>,
    pub measured_at: u64,
}

impl Offset {
    /// Returns a new offset and the local time from which it counts, unless the known one explains the reading.
    pub fn change(&self, reading: Reading) -> Option<(i64, u64)> {
        let Reading { asked_at, peer_millis, answered_at } = reading;
        if answered_at < asked_at {
            return None;
        }
        let ahead_of = |local: u64| peer_millis.cast_signed().saturating_sub(local.cast_signed());
        let (least, most) = (ahead_of(answered_at), ahead_of(asked_at));
        let possible = least.saturating_sub(TOLERANCE_MILLIS)..=most.saturating_add(TOLERANCE_MILLIS);
        if self.ahead_millis.is_some_and(|known| possible.contains(&known)) {
            return None;
        }
        let ahead = if possible.contains(&0) { 0 } else { least.midpoint(most) };

        // A lower offset makes changes count later, but never later than their arrival, so it is safe to apply it too early.
        // After an interruption, the first changes arrive before the first measurement.
        let is_lower = ahead < self.ahead_millis.unwrap_or(0);
        let was_interrupted = answered_at.saturating_sub(self.measured_at) > UNNOTICED_MILLIS;
        let lead = if is_lower || was_interrupted { UNNOTICED_MILLIS } else { 0 };
        Some((ahead, asked_at.saturating_sub(lead)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(known: i64, peer_millis: u64, answered_at: u64) -> Option<(i64, u64)> {
        let offset = Offset { ahead_millis: Some(known), measured_at: 99_000 };
        offset.change(Reading { asked_at: 100_000, peer_millis, answered_at })
    }

    #[test]
    fn a_slow_answer_proves_no_offset() {
        assert_eq!([100_000, 104_000].map(|peer| change(0, peer, 104_000)), [None; 2]);
    }

    #[test]
    fn a_ping_proves_only_an_offset_that_its_round_trip_does_not_explain() {
        let offset = Offset { ahead_millis: Some(0), measured_at: 99_000 };
        let found = |ahead, round_trip| offset.change(Reading::of_ping(100_000, ahead, round_trip)).map(|it| it.0);
        assert_eq!([found(-25_000, 20), found(400, 900)], [Some(-25_000), None]);
    }

    #[test]
    fn an_offset_is_noticed_in_both_directions_and_ends() {
        assert_eq!(change(0, 125_010, 100_020), Some((25_000, 100_000)));
        assert_eq!(change(0, 75_010, 100_020), Some((-25_000, 90_000)));
        assert_eq!(change(25_000, 125_100, 100_020), None);
        assert_eq!(change(25_000, 100_100, 100_020), Some((0, 90_000)));
    }
}
