//! Tests of a store that has several pools. `random` is a seeded simulation, and `cases` has particular situations.
mod cases;
mod delayed;
mod ordered;
mod random;
pub mod rig;
mod shared;
