//! Sends versions to a peer site (`push`, `line`) or to an external S3 target (`foreign`). An import sends them
//! from an external bucket to the local store (`import`). Sending is subject to shared
//! rate limits (`limits`) and requires the link's lease (`claim`).
pub(crate) mod any_node;
pub mod attempts;
pub mod claim;
mod copy_order;
pub(crate) mod delta;
pub(crate) mod early;
pub mod endpoint;
pub mod far_end;
pub mod foreign;
pub(crate) mod fullness;
pub mod import;
pub mod limits;
pub mod line;
pub(crate) mod link_watch;
pub(crate) mod losses;
pub(crate) mod open_reads;
pub(crate) mod order;
pub mod push;
