//! Watches a link in commit order whose peer cannot take its oldest change, and finds out which versions have been deleted since.
//!
//! The link reads only a limited way ahead, so it may never see their deletes in the change feed. The same goes for a large
//! version that is deleted during its transfer.
use super::RunningLink;
use super::ordered::OrderInput;
use crate::outbound::send::push::{DATA_LOST, Pushed, Route};
use futures::{FutureExt, StreamExt, stream};
use isthmus_link::Event;
use isthmus_link::order::Obstacle;
use isthmus_report::cause::DestinationCause;
use std::time::Duration;
use storage_model::version::{Version, VersionId};

/// The time between two checks for deleted versions on a link that stays blocked.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pause after a check that has found deleted versions. The link may have no free retry rows to skip them yet.
const NEXT_PAGE_AFTER: Duration = Duration::from_millis(100);
/// The most versions that one check reads, and how many it reads at the same time.
const VERSIONS_MAX: usize = 256;
const READS_AT_ONCE: usize = 16;
/// A deleted version is still sent in commit order, unless it has at least this size and its transfer has taken this long.
const ABANDONED_BYTES_MIN: u64 = 16 << 20;
const ABANDON_AFTER: Duration = Duration::from_secs(30);

/// Why retries alone will not get a change through.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Blockage {
    PeerFull,
    /// The version is parked, its data is lost, or the peer cannot encrypt it.
    NeedsOperator,
}

impl Blockage {
    /// Reads the error of a retry row or of a peer, both of which hold only text. A temporary failure gives `None`.
    pub(super) fn of_error(error: &str) -> Option<Blockage> {
        match DestinationCause::of_message(error) {
            Some(DestinationCause::Full) => Some(Blockage::PeerFull),
            Some(DestinationCause::CannotEncrypt) => Some(Blockage::NeedsOperator),
            None => (error == DATA_LOST).then_some(Blockage::NeedsOperator),
        }
    }

    /// A temporary failure is no reason to break the commit order, and gives `None`.
    fn of(obstacle: Obstacle<'_>) -> Option<Blockage> {
        Blockage::of_error(obstacle.error).or(obstacle.is_parked.then_some(Blockage::NeedsOperator))
    }
}

/// Whether a version was permanently deleted or, as a null version, replaced. An error counts as no.
async fn is_deleted(route: &Route, version: &Version) -> bool {
    let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
    let now = route.source.stat(&route.bucket, &version.key, version.id).await;
    now.ok().flatten().is_some_and(|now| now.purged().is_some() || order(&now) > order(version))
}

/// Returns those of `versions` that have been permanently deleted. Returns none if the first still exists, because it
/// keeps blocking the link anyway.
async fn find_deleted(route: &Route, versions: Vec<Version>) -> Vec<(String, VersionId)> {
    match versions.first() {
        Some(first) if is_deleted(route, first).await => {}
        _ => return Vec::new(),
    }
    let read = |it: Version| async move { is_deleted(route, &it).await.then_some((it.key, it.id)) }.boxed();
    let found: Vec<_> = stream::iter(versions).map(read).buffered(READS_AT_ONCE).collect().await;
    found.into_iter().flatten().collect()
}

/// Runs a transfer in commit order, and gives it up if it is a long one whose version has been permanently deleted.
pub(super) async fn unless_deleted(route: &Route, version: &Version, transfer: impl Future<Output = Pushed>) -> Pushed {
    let deleted = async {
        tokio::time::sleep(ABANDON_AFTER).await;
        loop {
            let now = route.source.stat(&route.bucket, &version.key, version.id).await;
            if now.ok().flatten().is_some_and(|now| now.purged().is_some()) {
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        pushed = transfer => pushed,
        () = deleted => {
            tracing::warn!(
                bucket = %route.bucket,
                "Gave up the transfer of a deleted version. The replica is not consistent until it has caught up."
            );
            route.dropped()
        }
    }
}

/// Whether a version is large enough for [`unless_deleted`].
pub(super) fn is_large(version: &Version) -> bool {
    version.is_live() && version.birth.as_ref().is_some_and(|birth| birth.size_bytes >= ABANDONED_BYTES_MIN)
}

impl RunningLink<'_> {
    pub(super) fn start_looking_at_obstacle(&mut self) {
        if self.order.is_looking {
            return;
        }
        let Some(blockage) = self.link.obstacle().and_then(Blockage::of) else { return };

        let route = self.route.clone();
        let versions = self.link.held_up(blockage == Blockage::PeerFull, VERSIONS_MAX);
        self.order.is_looking = true;
        self.order.requests.push(Box::pin(async move {
            let deleted = find_deleted(&route, versions).await;
            tokio::time::sleep(if deleted.is_empty() { LOOK_EVERY } else { NEXT_PAGE_AFTER }).await;
            OrderInput::Looked { deleted }
        }));
    }

    pub(super) fn looked_at_obstacle(&mut self, deleted: Vec<(String, VersionId)>) -> Event {
        self.order.is_looking = false;
        if deleted.is_empty() { Event::Tick } else { Event::FoundDeleted(deleted) }
    }

    pub(super) fn warn_of_skipped(&self, skipped: usize) {
        if skipped > 0 {
            tracing::warn!(
                peer = %self.labels.peer,
                rule = %self.labels.rule,
                skipped,
                "Skipped deleted versions that the peer cannot take. The replica is not consistent until it has caught up."
            );
        }
    }
}
