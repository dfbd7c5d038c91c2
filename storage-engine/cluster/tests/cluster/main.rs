//! Whole nodes on real directories and sockets, each with its own runtime, and driven through S3.
#![allow(clippy::disallowed_methods)]

mod direct;
mod early;
mod failures;
mod forwarding;
mod low_parity;
mod order;
mod pools;
mod rig;
mod setup;
mod three_nodes;
mod transfers;
