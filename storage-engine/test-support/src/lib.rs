//! Fixtures for the tests and benchmarks of the drive and the engine.
//!
//! This crate depends only on the data model and the drive, so the drive's tests run without building the engine.
mod fuzz;
pub mod log;
pub mod memory;
mod random;
pub mod s3;

pub use fuzz::fuzz;
pub use random::{Dice, SplitMix};
use storage_model::record::Blob;
use storage_model::wire::Fields;
use uuid::Uuid;

/// Describes an unencrypted blob with four data shards and four parity shards.
pub fn blob(id: Uuid, size_bytes: u64) -> Blob {
    Blob { id, size_bytes, k: 4, m: 4, first: 0, stripe_bytes: 1 << 20, seal: None, unknown: Fields::default() }
}
