//! [`Leftovers`]: the queue through which requests pass finished uploads and transfers to the garbage collector.
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// System objects that are no longer needed and are waiting for garbage collection.
#[derive(Clone, Debug)]
pub enum Leftover {
    /// The system objects of a finished multipart upload. The value is the key of the system object that describes the
    /// upload.
    Upload(String),
    /// The transfer chunks of a version that has been committed. The values are the key prefixes of its segments.
    Pieces(BTreeSet<String>),
}

/// The queue through which requests pass their leftovers to the garbage collector.
#[derive(Default)]
pub struct Leftovers(Mutex<Vec<Leftover>>);

impl Leftovers {
    pub(crate) fn push(&self, leftover: Leftover) {
        self.0.lock().push(leftover);
    }

    pub(crate) fn take(&self) -> Vec<Leftover> {
        std::mem::take(&mut self.0.lock())
    }
}
