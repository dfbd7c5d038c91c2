//! The reports and operations that replicators and administrators need, built on the other methods of [`crate::Objects`].
pub mod bucket;
pub mod drill;
pub mod health;
pub mod lost;
pub mod pool_admin;
pub mod pools;
