//! The fourth layer: the requests of clients and of other sites.
pub(crate) mod buckets;
pub mod coordination;
pub mod copies;
pub mod direct;
pub mod long_poll;
pub mod migration;
pub mod operation;
pub mod publication;
pub(crate) mod read;
pub(crate) mod replica;
pub(crate) mod uploads;
pub(crate) mod writer;
