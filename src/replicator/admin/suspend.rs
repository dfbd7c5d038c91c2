//! The types behind `isthmus rule suspend`. `replicator/suspensions.rs` defines them.
pub use crate::state::suspensions::{Subject, Suspensions};
