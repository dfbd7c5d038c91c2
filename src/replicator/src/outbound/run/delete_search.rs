//! The state and the inputs of a link's search for the deletes that a full peer needs. `full_peer.rs` runs it.
use isthmus_backend::{self as store, Cursor, FeedBatch};
use isthmus_link::Change;
use std::time::Duration;

/// How far the feed has been searched for deletes.
#[derive(Default)]
pub(super) struct Search {
    /// Where the search continues in the change feed, or `None` to start at the link's own position.
    pub cursor: Option<Cursor>,
    pub is_busy: bool,
    /// The pause before the next read.
    pub pause: Duration,
}

pub(super) enum Input {
    /// A read of the change feed has finished. `None` means that the feed had nothing new.
    Read(Option<Result<FeedBatch, store::Error>>),
    /// The deletes of a page were sent. `next` is where the search continues, or `None` if the page must be sent again.
    Sent { applied: Vec<Change>, next: Option<Cursor> },
}
