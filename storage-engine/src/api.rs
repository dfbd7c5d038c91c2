//! The private API: what a replicator asks of its own store, by function calls in one process or over mutual TLS.
//!
//! Most calls are methods of [`Objects`](crate::object::Objects); those that only a replicator needs are here.
//! `message` defines requests and replies as bytes, `framing` puts them into HTTP bodies, and `serve` is the listener
//! that answers them. The client is part of the replicator.
pub mod bucket;
pub mod drill;
pub mod framing;
pub mod health;
pub mod message;
pub mod remote;
pub mod serve;

pub use bucket::BucketInfo;
pub use health::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
pub use message::drill::{DrillReply, DrillRequest};
pub use message::piece::PieceRequest;
pub use message::remote::{RemoteAnswer, RemoteRead};
