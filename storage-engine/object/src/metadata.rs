//! The third layer: system objects, buckets and the other state that requests and background tasks share.
pub(crate) mod admission;
pub mod audit;
pub mod bucket;
pub mod cluster;
pub(crate) mod completeness;
pub(crate) mod condition;
pub(crate) mod damage;
pub(crate) mod encryption;
pub(crate) mod feed;
pub mod freshness;
pub mod holds;
pub mod journal;
pub(crate) mod leftovers;
pub(crate) mod lifecycle_place;
pub(crate) mod packed;
pub(crate) mod problems;
pub(crate) mod quotas;
pub(crate) mod redundancy;
pub mod site_roles;
pub mod system;
pub(crate) mod tier;
pub(crate) mod upload;

pub use system::passes;
