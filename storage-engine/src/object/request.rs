//! The fourth layer: the requests of clients and of other sites.
pub(crate) mod buckets;
pub mod coordination;
pub mod direct;
pub(crate) mod long_poll;
pub mod migration;
pub(crate) mod operation;
pub(crate) mod read;
pub(crate) mod replica;
pub(crate) mod writer;
