//! The private API, which a replicator uses to call its local store: directly within one process, or over mutual TLS.
//!
//! Most calls are methods of [`Objects`](crate::object::Objects); this module adds those that only a replicator needs.
//! `message` defines the wire format of requests and replies, `framing` puts them into HTTP bodies, and `serve` is the
//! server. The client is part of the replicator.
pub mod bucket;
pub mod drill;
pub mod framing;
pub mod health;
pub mod lost;
pub mod message;
pub mod pool_admin;
pub mod pools;
pub mod remote;
pub mod serve;

pub use bucket::BucketInfo;
pub use health::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
pub use lost::{LostEntry, LostList};
pub use message::drill::{DrillReply, DrillRequest};
pub use message::piece::PieceRequest;
pub use message::remote::{RemoteAnswer, RemoteRead};
pub use pool_admin::{PoolList, PoolRequest};
pub use pools::{DrainReport, PoolReport, SetReport};
