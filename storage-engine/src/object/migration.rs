//! The store's side of a migration from another S3 store. Until the cutover, the old store is the only authority for the
//! bucket's objects, and the S3 API forwards requests to it (docs/decisions/migration.md).
//!
//! - `state` is the durable state, which is part of the bucket's system object, and decides its transitions.
//! - `control` executes the replicator's requests, which `message` defines.
//! - `upstream` sends requests through a `client` and makes writes wait during a hold. `reply` and `xml` read the responses.
//! - `traffic` logs the forwarded writes in memory, and `uploads` records the open multipart uploads on the drives.
//! - `receipts` logs the acknowledged writes durably, and `compatibility` records that an old store was MinIO.
mod client;
mod compatibility;
mod control;
mod message;
mod receipts;
mod reply;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod traffic;
mod uploads;
mod upstream;
pub(crate) mod xml;

pub use client::{OldClient, OldConnector, OldRequest, OldResponse, Payload, SendError};
pub use message::{FORWARDING_OPERATION, ForwardingAnswer, ForwardingRequest};
pub use message::{
    HOLD_MILLIS_MAX, MigrationPhase, MigrationRequest, MigrationStatus, OldBucket, OldKeys, OpenUpload, WriteMark,
    WrittenKeys,
};
pub use receipts::{Receipt, ReceiptBatch};
pub(crate) use reply::{ForwardError, LOOP_CODE, LOOP_HEADER, Reply};
pub use state::Migration;
pub(super) use traffic::Migrations;
pub(crate) use upstream::Upstream;
