//! S3 conformance tests, one per behaviour. They send requests over a real socket to a store on real drives.
#![allow(clippy::disallowed_methods)] // signatures carry the machine's time
mod access;
mod audit;
#[path = "../authority/mod.rs"]
mod authority;
mod client;
mod clocks;
mod customer_keys;
mod documents;
mod encryption;
mod forms;
mod hostile;
mod lenient;
mod lifecycles;
mod lists;
mod locks;
mod memory;
mod objects;
mod policies;
mod proxies;
mod quotas;
mod reports;
mod revocation;
mod teams;
mod terraform;
#[path = "../tier/mod.rs"]
mod tier;
mod tiers;
mod tls;
mod upload_paths;
mod uploads;
mod versions;
mod wire;
