//! Fixtures for the unit tests of comparisons. `tests/reconcile.rs` compares two sites over a connection.
use isthmus_link::project::Projection;
use isthmus_rule::{Grant, PeerDoc};
use std::collections::BTreeMap;
use storage_model::version::Origin;

/// The Peer resource of `ams` at `fra`.
pub fn peer(bucket: &str, prefix: &str) -> PeerDoc {
    let grant = Grant {
        bucket: bucket.into(),
        prefix: prefix.into(),
        origins: vec![],
        deletes: true,
        version_deletes: true,
        documents: false,
    };
    PeerDoc { inbound: vec![grant], ..PeerDoc::bare("ams") }
}

/// The projection of a rule from `ams` to `fra` that replicates everything.
pub fn projection() -> Projection {
    Projection {
        prefix: String::new(),
        tags: BTreeMap::new(),
        yields_to: Vec::new(),
        source: Origin::new("ams"),
        target: Origin::new("fra"),
        forward_all: false,
        delete_markers: true,
        version_deletes: true,
        deletes_since: None,
        object_tags: true,
        object_lock: true,
        since: None,
    }
}
