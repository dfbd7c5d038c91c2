//! Encryption at rest, as envelope encryption: a data key encrypts each blob, and a master key wraps the data key.
//!
//! `block` encrypts and decrypts blocks, `customer` holds SSE-C keys, `key_file` parses the master keys, `service` decrypts
//! them with a KMS, and `keyring` holds them in memory. The object layer decides what is encrypted. Keys are never logged.
pub mod block;
pub mod customer;
pub mod key_file;
pub mod keyring;
pub mod service;

pub use block::DataKey;
pub use customer::CustomerKey;
pub use keyring::{KeyError, Keyring};
pub use service::KeyService;
