//! [`Pins`]: the blobs that are being read or written, which garbage collection must not free.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::record::Blob;
use uuid::Uuid;

/// The number of active readers and writers of each blob. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pins(Arc<Mutex<BTreeMap<Uuid, usize>>>);

/// A guard that protects blobs from garbage collection until it is dropped.
#[derive(Debug)]
pub struct Pin {
    pins: Pins,
    blobs: Vec<Uuid>,
}

impl Pins {
    /// Protects one blob from garbage collection until the returned guard is dropped.
    pub(crate) fn keep(&self, blob: Uuid) -> Pin {
        self.keep_ids(vec![blob])
    }
    /// Protects these blobs from garbage collection until the returned guard is dropped.
    pub(crate) fn keep_all(&self, blobs: &[Blob]) -> Pin {
        self.keep_ids(blobs.iter().map(|blob| blob.id).collect())
    }
    fn keep_ids(&self, blobs: Vec<Uuid>) -> Pin {
        let mut pins = self.0.lock();
        blobs.iter().for_each(|blob| *pins.entry(*blob).or_default() += 1);
        Pin { pins: self.clone(), blobs }
    }

    /// Whether a blob that satisfies `is_meant` is being read or written.
    pub(crate) fn any(&self, is_meant: impl Fn(Uuid) -> bool) -> bool {
        self.0.lock().keys().copied().any(is_meant)
    }

    /// Whether the blob is being read or written.
    pub(crate) fn has(&self, blob: Uuid) -> bool {
        self.0.lock().contains_key(&blob)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pins = self.pins.0.lock();
        for blob in &self.blobs {
            if let Some(count) = pins.get_mut(blob) {
                *count -= 1;
                if *count == 0 {
                    pins.remove(blob);
                }
            }
        }
    }
}
