//! S3 conformance: requests over a real socket to a store on real drives, one test per behaviour.
#![allow(clippy::disallowed_methods)] // signatures carry the machine's time
mod access;
#[path = "../authority/mod.rs"]
mod authority;
mod client;
mod clocks;
mod customer_keys;
mod documents;
mod encryption;
mod hostile;
mod lifecycles;
mod lists;
mod locks;
mod objects;
mod patience;
mod reports;
mod teams;
mod terraform;
#[path = "../tier/mod.rs"]
mod tier;
mod tiers;
mod tls;
mod uploads;
mod versions;
mod wire;
