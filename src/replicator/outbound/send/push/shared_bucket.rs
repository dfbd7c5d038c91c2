//! The steps before a version of a shared bucket is sent: waiting for the bucket's settings, and finding out whether the
//! peer needs the data of a relayed version at all.
use super::{HEAD_BYTES, Pushed, Route, push_error, push_result};
use crate::outbound::send::order::Passage;
use crate::sharing::members::clearance::Clearance;
use isthmus_link::{Failure, Settings};
use isthmus_peer::Ack;
use isthmus_peer::client::Connection;
use std::time::Duration;
use storage_model::version::{Birth, Version};
use tokio::time::{Instant, sleep};

/// The time that a version gets to arrive directly. A waiting version takes up room in the link's window.
const HEAD_START_MILLIS: u64 = 5_000;
const HEAD_START_MAX_MILLIS: u64 = 20_000;
/// A large version gets as much longer as it takes at this rate.
const BYTES_PER_MILLISECOND: u64 = 4_000;
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns how much longer a relay leaves a version to the site that wrote it.
fn head_start(birth: &Birth, now: u64) -> Duration {
    let allowed = (HEAD_START_MILLIS + birth.size_bytes / BYTES_PER_MILLISECOND).min(HEAD_START_MAX_MILLIS);
    Duration::from_millis(allowed.saturating_sub(now.abs_diff(birth.order.hlc.millis())))
}

impl Route {
    /// Returns the result of the transfer if the version must wait, or if the peer does not need its data.
    pub(super) async fn offer(
        &self,
        clearance: &Clearance,
        connection: &Connection,
        settings: &Settings,
        version: &Version,
        passage: Passage,
    ) -> Option<Pushed> {
        if !clearance.wait(&self.id, &self.bucket).await {
            // This does not count as an attempt. The member's report says what the bucket waits for.
            return Some(Pushed::Failed(Failure::PeerGone));
        }
        let birth = version.birth.as_ref().filter(|birth| birth.order.origin != settings.own_origin)?;
        if !version.is_live() || birth.size_bytes == 0 {
            return None;
        }
        let deadline = Instant::now() + head_start(birth, clearance.now_millis());
        let mut pause = FIRST_PAUSE;
        loop {
            self.limits.pass(HEAD_BYTES).await;
            match connection
                .push_in(self.outgoing(version.clone(), settings.forward_all), passage.slot(), passage.priority)
                .await
            {
                Ok(Ack::NeedsBody) => {}
                answered => return Some(answered.map_or_else(push_error, push_result)),
            }
            if Instant::now() >= deadline || !clearance.peer_hears(birth.order.origin.as_str()) {
                return None;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}
