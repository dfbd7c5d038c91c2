//! Sends permanent deletes ahead of a link that a full peer has stopped, because they may be what frees the space.
//!
//! The deletes can be any distance behind the refused writes, so this reads the change feed with a position of its own. The link
//! sends them again when it gets there, which changes nothing.
use super::RunningLink;
use super::batch::{BATCH, changes};
use super::delete_search::{Input, Search};
use super::obstacle::Blockage;
use super::ordered::{Mark, OrderInput, send_mark};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::push::{Pushed, Route};
use futures::{FutureExt, StreamExt, stream};
use isthmus_backend::{self as store, Cursor, FeedBatch};
use isthmus_link::{Change, Event, Failure, Outcome, Settings};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a read waits at the end of the feed.
const READ_MAX: Duration = Duration::from_secs(10);
/// The pause before a page is read again.
const PAUSE: Duration = Duration::from_secs(2);
const DELETES_AT_ONCE: usize = 16;

/// Sends the deletes of the page that ends at `end`.
async fn send(route: &Route, settings: &Settings, peer: &FarEnd, deletes: Vec<Change>, end: Cursor) -> Input {
    // The store must know of the gap in the order before the peer shows it.
    if settings.commit_order
        && !matches!(send_mark(route, Mark::Restart, true).await, Ok(_) | Err(store::Error::Invalid(_)))
    {
        return Input::Sent { applied: Vec::new(), next: None };
    }

    let push =
        |it: Change| async move { (peer.push(route, settings, &it.version, it.traceparent.clone()).await, it) }.boxed();
    let mut results = stream::iter(deletes).map(push).buffer_unordered(DELETES_AT_ONCE);
    let mut applied = Vec::new();
    let mut next = Some(end);
    while let Some((pushed, delete)) = results.next().await {
        match pushed {
            Pushed::Done(Outcome::Applied) => applied.push(delete),
            // The link reports a refusal when it reaches the delete.
            Pushed::Done(_) | Pushed::Failed(Failure::Refused(_)) => {}
            Pushed::Failed(_) | Pushed::Fenced { .. } => next = None,
        }
    }
    Input::Sent { applied, next }
}

impl RunningLink<'_> {
    pub(super) fn start_searching_deletes(&mut self) {
        let search = &mut self.order.search;
        if search.is_busy || !self.settings.sends_deletes() {
            return;
        }
        if !self.link.is_overdue(self.clock.now_millis()) {
            search.cursor = None;
            return;
        }
        let is_full = self.link.blocking_error().and_then(Blockage::of_error) == Some(Blockage::PeerFull);
        let is_connected_to_site = matches!(*self.far_end.borrow(), Some(FarEnd::Site(_)));
        if !is_full || !is_connected_to_site {
            return;
        }

        search.is_busy = true;
        let cursor = search.cursor.clone().or_else(|| self.link.place());
        let (route, pause) = (self.route.clone(), std::mem::take(&mut search.pause));
        self.order.requests.push(Box::pin(async move {
            sleep(pause).await;
            OrderInput::Search(Input::Read(timeout(READ_MAX, route.changes(cursor.as_ref(), BATCH)).await.ok()))
        }));
    }

    pub(super) fn searched_deletes(&mut self, input: Input) -> Event {
        self.order.search.is_busy = false;
        match input {
            Input::Read(None) => Event::Tick,
            Input::Read(Some(Ok(page))) => {
                self.send_deletes(page);
                Event::Tick
            }
            // The position may have expired. The link reports a feed that fails.
            Input::Read(Some(Err(_))) => {
                self.order.search = Search { pause: PAUSE, ..Search::default() };
                Event::Tick
            }
            Input::Sent { applied, next } => {
                match next {
                    Some(next) => self.order.search.cursor = Some(next),
                    None => self.postpone_deletes(),
                }
                Event::DeletesApplied(applied)
            }
        }
    }

    /// Makes the search read the same page again after a pause.
    fn postpone_deletes(&mut self) {
        self.order.search.pause = PAUSE;
    }

    /// Sends the deletes of a page that would free space.
    fn send_deletes(&mut self, FeedBatch { events, cursor: next, .. }: FeedBatch) {
        let mut deletes = changes(events);
        deletes.retain(|it| {
            it.version.purged().is_some_and(|purge| !purge.removes_marker()) && self.link.includes(&it.version)
        });
        if deletes.is_empty() {
            self.order.search.cursor = Some(next);
            return;
        }

        // The link may have been suspended while the page was read.
        let peer = self.far_end.borrow().clone();
        let (Some(peer), false) = (peer, self.link.is_held()) else { return self.postpone_deletes() };

        if self.settings.commit_order {
            self.order.want(Mark::Restart);
        }
        self.order.search.is_busy = true;
        let (route, settings) = (self.route.clone(), self.settings.clone());
        self.order
            .requests
            .push(Box::pin(async move { OrderInput::Search(send(&route, &settings, &peer, deletes, next).await) }));
    }
}
