//! The types behind `isthmus rule suspend`. `replicator/suspensions.rs` defines them.
pub use crate::replicator::suspensions::{Subject, Suspensions};
