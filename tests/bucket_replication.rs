//! Tests the replication of buckets by rules between real sites: replicas, copies, proxied reads and topologies.
pub mod behind;
pub mod copies;
pub mod deltas;
pub mod early;
pub mod replicas;
pub mod replication_status;
pub mod topologies;
