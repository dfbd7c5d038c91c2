//! The data model of the store and its pure protocols. Nothing here uses I/O, a clock or randomness.
//!
//! `version` is the version record, a CRDT. `record` adds the fields that each drive keeps for it, and `wire` encodes
//! both. `quorum` is the commit protocol, and `erasure` splits data into shards.
pub mod erasure;
pub mod quorum;
pub mod record;
pub mod version;
pub mod wire;
