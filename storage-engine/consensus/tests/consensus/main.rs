//! Tests of whole groups on a simulated network with paused time, of the JSON formats, and of the storage.

mod elections;
mod golden;
mod group;
mod recovery;
mod storage_suite;

// The storage and the formats are private to the library, so the tests compile their own copy.
#[allow(dead_code)]
#[path = "../../src"]
mod private {
    pub(crate) mod format;
    pub(crate) mod lease;
    pub(crate) mod storage;
    pub(crate) mod types;
}

use private::{format, lease, storage, types};
use storage_consensus::{Error, StateStore, View};
