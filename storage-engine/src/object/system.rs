//! The store's own metadata, which is stored as system objects.
pub(crate) mod document;
pub(crate) mod secret;
mod spares;
mod turns;

use super::pools::Sets;
use crate::version::Origin;
use std::sync::Arc;
use turns::Turns;

/// Reads and writes the system objects of a store.
pub(crate) struct SystemObjects {
    pub(super) sets: Arc<Sets>,
    origin: Origin,
    /// Serializes concurrent requests that need the same change to a system object.
    pub(super) turns: Turns,
    pub(super) journal_lease: super::journal::Lease,
    spares: spares::Freshness,
}

impl SystemObjects {
    pub(super) fn new(sets: Arc<Sets>, origin: Origin) -> Self {
        SystemObjects {
            sets,
            origin,
            turns: Turns::default(),
            journal_lease: Default::default(),
            spares: Default::default(),
        }
    }
}
