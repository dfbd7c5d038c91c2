//! The requests, replies, reports and errors that a store exchanges with replicators and other sites. This crate does no I/O.
//!
//! It lies below the object layer, so that the link, the rules, the journal and the peer protocol do not depend on that layer.

pub mod bucket_document;
pub mod cluster;
pub mod condition;
pub mod coordination;
pub mod deletes;
pub mod drill;
pub mod early;
pub mod encoded;
pub mod error;
pub mod forecast;
pub mod health;
pub mod journal;
pub mod locations;
pub mod passes;
pub mod pools;
pub mod publication;
pub mod quota;
pub mod references;
pub mod replica;
mod secret;
pub mod site_roles;

pub use error::{Error, Unavailability};
pub use secret::Secret;

use bytes::Bytes;
use futures::stream::BoxStream;

/// A stream of object data. If it yields an error, all of its data must be discarded.
pub type Body = BoxStream<'static, Result<Bytes, std::io::Error>>;
