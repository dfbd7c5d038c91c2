//! Keeps a link from sending large data to a peer that has just said that it is full.
//!
//! A peer finds that out only while it writes, so each attempt costs the data. Large versions therefore fail without being sent,
//! apart from one probe after each pause. This is a circuit breaker.
use isthmus_link::Why;
use isthmus_peer::Ack;
use isthmus_report::cause::DestinationCause;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Less data is always sent, because it costs little and may still fit.
const BYTES_MIN: u64 = 1 << 20;
/// The pause before the first probe. It doubles with each one.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A failed version is retried within five minutes. If no probe comes for longer, none is waiting, and the refusal is outdated.
const FORGET_AFTER: Duration = Duration::from_mins(6);

/// What a link knows about the space at its peer.
#[derive(Default)]
pub(crate) struct Fullness(Mutex<Option<Refused>>);

struct Refused {
    why: Why,
    pause: Duration,
    probe_at: Instant,
}

/// Whether the peer gives a lack of space as its reason.
pub(super) fn means_full(why: &Why) -> bool {
    DestinationCause::of_message(&why.message) == Some(DestinationCause::Full)
}

impl Fullness {
    /// Lets a version's data go to the peer, or returns the peer's last refusal.
    pub(super) fn admit(&self, size_bytes: u64, now: impl FnOnce() -> Instant) -> Result<(), Why> {
        if size_bytes < BYTES_MIN {
            return Ok(());
        }
        let now = now();
        let mut state = self.0.lock();
        state.take_if(|refused| refused.probe_at + FORGET_AFTER <= now);
        let Some(refused) = state.as_mut() else { return Ok(()) };
        if now < refused.probe_at {
            return Err(refused.why.clone());
        }

        refused.pause = (refused.pause * 2).min(PAUSE_MAX);
        refused.probe_at = now + refused.pause;
        Ok(())
    }

    /// Records the peer's answer to the data of a version, or of one of its chunks.
    pub(super) fn note(&self, size_bytes: u64, ack: &Ack, now: Instant) {
        match ack {
            Ack::Applied if size_bytes >= BYTES_MIN => self.forget(),
            Ack::Retry { why, .. } if means_full(why) => {
                let mut state = self.0.lock();
                let pause = state.as_ref().map_or(PAUSE_MIN, |refused| refused.pause);
                *state = Some(Refused { why: why.clone(), pause, probe_at: now + pause });
            }
            _ => {}
        }
    }

    /// Whether the peer has refused data, and has stored none since.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.0.lock().as_ref().is_some_and(|refused| now < refused.probe_at + FORGET_AFTER)
    }

    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_link::Reason;

    fn full() -> Ack {
        Ack::Retry { after_ms: 0, why: DestinationCause::Full.why("no space is left") }
    }

    #[test]
    fn a_full_peer_gets_one_probe_after_each_pause() {
        let (fullness, start) = (Fullness::default(), Instant::now());
        let mut sent_at = Vec::new();
        for seconds in (0..130).flat_map(|seconds| [seconds; 3]) {
            let now = start + Duration::from_secs(seconds);
            if fullness.admit(BYTES_MIN, || now).is_ok() {
                sent_at.push(seconds);
                fullness.note(BYTES_MIN, &full(), now);
            }
        }
        assert_eq!(sent_at, [0, 10, 30, 60, 90, 120]);
    }

    #[test]
    fn only_a_lack_of_space_holds_back_large_data_and_only_until_some_is_stored() {
        let (fullness, now) = (Fullness::default(), Instant::now());
        let admitted = || [1, BYTES_MIN].map(|size_bytes| fullness.admit(size_bytes, || now).is_ok());
        fullness.note(BYTES_MIN, &Ack::Retry { after_ms: 0, why: Why::new(Reason::Unavailable, "busy") }, now);
        assert_eq!(admitted(), [true, true]);

        fullness.note(BYTES_MIN, &full(), now);
        fullness.note(1, &Ack::Applied, now);
        assert_eq!(admitted(), [true, false]);
        assert_eq!([now, now + PAUSE_MIN + FORGET_AFTER].map(|time| fullness.is_full(time)), [true, false]);

        fullness.note(BYTES_MIN, &Ack::Applied, now);
        assert_eq!(admitted(), [true, true]);
    }
}
