//! The change feed of a bucket, which delivers every committed change after a cursor at least once.
//!
//! This module defines the events that a reader receives, and merges the logs of several drives into one feed.
//! `object/src/metadata/feed/changes.rs` does the reads from the drives.
pub mod activity;
pub mod backlog;
pub mod cursor;
pub mod delivery;
pub mod key_order;
pub mod merge;
pub mod sets;
pub mod sightings;

pub use backlog::{Backlog, Interest};

use bytes::Bytes;
use storage_model::version::Version;

/// A change feed event: the complete current metadata of a version, without its data.
#[derive(Clone, Debug, PartialEq)]
pub struct FeedEvent {
    /// The current state of the version.
    pub version: Version,
    /// When the version's oldest unreplicated change was committed in this store, in Unix milliseconds.
    pub pending_since: u64,
    /// W3C traceparent of the request that made the change.
    pub traceparent: Option<String>,
}

/// An opaque position in a bucket's change feed. Its encoding includes a format version.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Cursor(pub Bytes);

/// A page of change feed events, with the cursor that follows them.
#[derive(Clone, Debug)]
pub struct FeedBatch {
    /// The events, sorted by HLC timestamp. Empty only if the cursor advanced past changes that need not be delivered.
    pub events: Vec<FeedEvent>,
    /// The cursor to commit once every event of this batch has been processed.
    pub cursor: Cursor,
    /// The bucket's ID, which changes if the bucket is recreated. Empty if the store did not report it.
    pub bucket: String,
}
