//! Runs the links, which send versions to peers and compare buckets with them.
pub(crate) mod activity;
pub mod compare;
pub(crate) mod connections;
pub(crate) mod drill_registry;
pub mod event_settings;
pub mod import;
pub(crate) mod links;
pub(crate) mod namesakes;
pub(crate) mod offers;
pub(crate) mod peer_reads;
pub mod refill;
pub mod resources;
pub mod run;
pub mod send;
pub mod walk;
