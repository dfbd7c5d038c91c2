//! Settings for the tests of this crate and of the replicator.
use crate::Settings;
use std::collections::BTreeMap;
use storage_model::version::Origin;

/// A one-way rule to one peer that sends everything, with a window of four.
pub fn settings() -> Settings {
    Settings {
        prefix: String::new(),
        tags: BTreeMap::new(),
        own_origin: Origin::new("here"),
        forward_all: false,
        peer_origin: Origin::new("there"),
        delete_markers: true,
        version_deletes: true,
        deletes_since: None,
        destroys_deleted: false,
        object_tags: true,
        object_lock: true,
        yields_to: Vec::new(),
        existing_objects: true,
        commit_order: false,
        by_arrival: false,
        bandwidth: None,
        window_versions: 4,
        window_bytes: 1 << 20,
        suspend: false,
    }
}
