//! Decides how stores share their buckets and bucket settings. Pure.
//!
//! Each store has one `entry` per bucket name, which is a state-based CRDT. It tells a peer about the names in its `scope`
//! through a `stream` of notices. `merge` compares two notices and says what to change, and `standing` says whether the two
//! stores agree. `s3/src/bucket/sharing.rs` does the I/O, and replicators carry the messages (`request`).
//! `flows` and `keep` describe what a bucket keeps, also if only a written rule replicates it.
//!
//! See `docs/design/site-replication.md`.
pub mod entry;
pub mod flows;
pub mod merge;
pub mod notice;
pub mod past;
pub mod preview;
mod request;
pub mod sample;
pub mod scope;
pub mod standing;
pub mod stream;

pub use crate::recovery_window::keep::{KeepSetting, Lengths};
pub use crate::recovery_window::{
    DEFAULT_DAYS, Effective, NamedWindow, Overrides, Source, Subject, UNLIMITED_DAYS, Window, Windows,
};
pub use flows::Flows;
pub use request::{Binding, BucketState, BucketStatus, OPERATION, PeerStatus, Request, Response, Status};
pub use scope::{ClassScope, Scope};
pub use stream::Message;
