//! The private API, which a replicator uses to call its local store: directly within one process, or over mutual TLS.
//!
//! `operations` declares the operations, and is where a new one goes. `message` has the types of those that are sent
//! as tagged fields. `framing` puts messages into HTTP bodies, and `serve` is the server. The connection to it is part of
//! the replicator.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod framing;
pub mod message;
pub mod operations;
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
pub use storage_object::admin::{bucket, drill, health, lost, pool_admin, pools};
