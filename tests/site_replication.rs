//! Tests the replication of whole sites: membership, accounts, shared buckets and their settings.
pub mod accounts;
pub mod cancelled_expiry;
mod compression;
pub mod consistency;
pub mod duplicates;
pub mod first_locks;
pub mod following;
pub mod membership;
pub mod obstacles;
pub mod outages;
pub mod receiving;
pub mod relays;
pub mod replication_calls;
pub mod restrictions;
pub mod revocation;
pub mod shared_buckets;
pub mod unrelated;
pub mod verdicts;
