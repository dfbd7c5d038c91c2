//! Decides whether uploads must have signed bodies, which a bucket policy can require.
//!
//! A refusal does not say whether that was its reason. Signed bodies are held in memory, which allows few at once, so
//! unsigned ones are tried again after a pause.
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time for which bodies are signed after a refusal. It doubles with each further refusal, up to a limit.
const PAUSE_MIN: Duration = Duration::from_mins(1);
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// The start and length of the last pause.
#[derive(Default)]
pub(super) struct Signing(Mutex<Option<(Instant, Duration)>>);

impl Signing {
    pub fn is_required(&self) -> bool {
        self.0.lock().is_some_and(|(since, pause)| since.elapsed() < pause)
    }

    pub fn record_refusal(&self) {
        let mut last = self.0.lock();
        let pause = match *last {
            // Uploads that were in flight together count once.
            Some((since, pause)) if since.elapsed() < pause => pause,
            Some((_, pause)) => (pause * 2).min(PAUSE_MAX),
            None => PAUSE_MIN,
        };
        *last = Some((Instant::now(), pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unsigned_bodies_are_tried_again_ever_more_rarely() {
        let signing = Signing::default();
        for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert!(!signing.is_required());
            signing.record_refusal();
            signing.record_refusal();
            tokio::time::advance(Duration::from_secs(minutes * 60 - 1)).await;
            assert!(signing.is_required());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
