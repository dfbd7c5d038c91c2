//! Notices that the process did not run for a while, as after SIGSTOP or in a suspended virtual machine.
//!
//! A heartbeat reads the clocks several times a second, and so does every request that depends on a role. Whichever runs first
//! after a pause finds the gap, so the order in which tasks wake does not matter.
use super::FailoverRoles;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A failover is forced only without a site that has been silent for this long, so none fits into a shorter pause.
pub const SILENCE_MIN: Duration = Duration::from_secs(5);
/// The interval at which the process reads the clocks. A pause seems longer than it was by at most this much.
const HEARTBEAT: Duration = Duration::from_millis(250);

/// A moment at which the process ran.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beat {
    monotonic: Instant,
    /// The wall clock in Unix milliseconds. The monotonic clock stops while a machine is suspended, but the wall clock
    /// is set afterwards.
    wall_millis: u64,
}

impl Beat {
    fn since(self, earlier: Beat) -> Duration {
        let by_wall_clock = Duration::from_millis(self.wall_millis.saturating_sub(earlier.wall_millis));
        by_wall_clock.max(self.monotonic.saturating_duration_since(earlier.monotonic))
    }
}

/// Ends the watch with the heartbeat, without which every idle time would look like a pause.
struct Watching<'a>(&'a FailoverRoles);

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        // A primary that wakes may stop its workers before it answers its last requests.
        self.0.notice_pause();
        *self.0.last_beat.lock() = None;
    }
}

impl FailoverRoles {
    /// Watches for pauses until the future is dropped.
    pub async fn watch_for_pauses(&self) {
        *self.last_beat.lock() = Some(self.beat());
        let _watching = Watching(self);
        loop {
            sleep(HEARTBEAT).await;
            self.notice_pause();
        }
    }

    /// Puts the roles in doubt if the process has just woken from a pause. Call it before reading a role.
    pub(super) fn notice_pause(&self) {
        // The lock is held until the doubt is published, so that no other thread finds a fresh beat and the old role.
        let mut last_beat = self.last_beat.lock();
        let Some(last) = last_beat.as_mut() else { return };
        let now = self.beat();
        let gap = now.since(std::mem::replace(last, now));
        if gap < SILENCE_MIN {
            return;
        }

        let confirms_start = self.saved.borrow().iter().flatten().any(|(_, saved)| saved.confirms_start());
        if confirms_start {
            self.publish(|all| all.values_mut().for_each(|saved| saved.wake(now.wall_millis)));
            let seconds = gap.as_secs();
            tracing::warn!(seconds, "The process was paused; confirming the site's role.");
        }
    }

    fn beat(&self) -> Beat {
        Beat { monotonic: Instant::now(), wall_millis: self.storage.now_millis() }
    }
}
