//! The change feed of a bucket, which delivers every committed change after a cursor at least once.
//!
//! This module defines the events that a reader receives, and merges the logs of several drives into one feed.
//! `object/changes.rs` does the reads from the drives.
pub mod backlog;
pub mod cursor;
pub mod delivery;
pub mod key_order;
pub mod merge;
pub mod sightings;

pub use backlog::{Backlog, Interest};

use crate::version::Version;
use bytes::Bytes;

/// One change: the whole current state of a version, without its bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct FeedEvent {
    /// The current state.
    pub version: Version,
    /// Unix milliseconds when its oldest unreplicated change was committed in this store.
    pub pending_since: u64,
    /// W3C traceparent of the request that made the change.
    pub traceparent: Option<String>,
}

/// A position in the feed of a bucket; opaque and versioned.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Cursor(pub Bytes);

/// A page of the feed: the events up to a position.
#[derive(Clone, Debug)]
pub struct FeedBatch {
    /// Sorted by clock reading. Empty only if the feed moved past changes that need not be shown.
    pub events: Vec<FeedEvent>,
    /// To be committed once every event of this batch is dealt with.
    pub cursor: Cursor,
    /// Id of the bucket: one that is deleted and made again under its name gets another one. Empty: the store does not
    /// say.
    pub bucket: String,
}
