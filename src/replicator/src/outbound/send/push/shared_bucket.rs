//! The steps before a version of a shared bucket is sent: waiting for the bucket's settings, and finding out whether the
//! peer needs the data of a relayed version at all.
use super::{Pushed, Route, push_error, push_result};
use crate::outbound::send::order::Passage;
use crate::sharing::members::clearance::Clearance;
use isthmus_link::{Failure, Settings};
use isthmus_peer::client::Connection;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_model::version::{Birth, Version};
use tokio::time::{Instant, sleep};

/// How long a relay waits for a version to reach the peer directly from its origin. A waiting version occupies the link's window.
const HEAD_START_MILLIS: u64 = 5_000;
const HEAD_START_MAX_MILLIS: u64 = 20_000;
/// The assumed rate of a direct transfer. A relay waits longer for a large version, by the time that its data takes at this rate.
const BYTES_PER_MILLISECOND: u64 = 4_000;
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Returns how much longer a relay waits for the origin site to deliver a version itself. If the relay's own writes wait behind
/// the version, only the time for its data is allowed, because the origin may be waiting for those writes in the same way.
fn head_start(birth: &Birth, now: u64, delays_own: bool) -> Duration {
    let fixed = if delays_own { 0 } else { HEAD_START_MILLIS };
    let allowed = (fixed + birth.size_bytes / BYTES_PER_MILLISECOND).min(HEAD_START_MAX_MILLIS);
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
        let (began, now) = (Instant::now(), clearance.now_millis());
        let mut pause = FIRST_PAUSE;
        loop {
            let outgoing = self.outgoing(version.clone(), settings.forward_all);
            if let Some(answered) = self.send_without_data(connection, outgoing, 0, passage).await {
                return Some(answered.map_or_else(push_error, push_result));
            }
            let delays_own = passage.slot().is_some_and(|it| it.batch_start < self.limits.order.own_end.load(Relaxed));
            let is_due = began.elapsed() >= head_start(birth, now, delays_own);
            if is_due || !clearance.peer_hears(birth.order.origin.as_str()) {
                return None;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Hlc, Order, Origin, VersionId, VersionKind};

    #[test]
    fn own_writes_wait_only_as_long_as_the_data_of_a_relayed_version_takes() {
        let order = Order { hlc: Hlc::from_millis(1_000), origin: Origin::new("far"), version_id: VersionId::NULL };
        let birth = Birth { size_bytes: 4_000_000, ..Birth::blank(order, VersionKind::Object) };
        assert_eq!([false, true].map(|delays_own| head_start(&birth, 1_100, delays_own).as_millis()), [5_900, 900]);
    }
}
