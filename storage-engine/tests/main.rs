//! The integration tests of the engine. They form one binary, so that they are linked once and tests that wait overlap.
//! Select a suite by its module: `cargo test --workspace --test engine s3_conformance::`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // tests use real time, tasks and hash maps
mod api_messages;
mod authority;
mod bad_drives;
mod client;
mod deadlines;
mod drive_loss;
mod feed;
mod forget;
mod growth;
mod identity;
mod malformed;
mod model;
mod read_only;
mod recovery;
mod s3_conformance;
mod simulator;
mod space;
mod tier;
mod tombstones;
mod unreachable;
