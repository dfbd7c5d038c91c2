//! Hidden methods that were released. The product uses the functions that they call.
use crate::background::heal::{Healer, with_rebuild_rate};
use crate::background::watchdog::{Watchdog, watchdog_of};
use crate::metadata::admission::{Fences, WriteInProgress, enter_write};
use crate::metadata::bucket::state::{Bucket, require_lock};
use crate::pool::KeyHash;
use crate::request::direct::is_sent_directly;
use crate::request::read::pin_data;
use crate::request::replica::pieces::{PieceLayout, piece_layout_of, with_key_hash};
use crate::set::ErasureSet;
use crate::set::pins::Pin;
use crate::{BucketLock, Error, OpenedVersion};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use storage_model::version::Version;

#[deprecated(note = "internal to isthmus")]
impl Healer {
    pub fn with_rebuild_rate(self, rebuild_rate: Arc<AtomicU64>) -> Self {
        with_rebuild_rate(self, rebuild_rate)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Watchdog {
    pub fn of_set(set: &ErasureSet) -> Watchdog {
        watchdog_of(set)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Fences {
    pub fn enter(&self, bucket: &str, obeys_roles: bool) -> (WriteInProgress, bool) {
        enter_write(self, bucket, obeys_roles)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Bucket {
    pub fn require_lock(&self) -> Result<BucketLock, Error> {
        require_lock(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl OpenedVersion {
    pub async fn is_sent_directly(&self, range: Range<u64>) -> bool {
        is_sent_directly(self, range).await
    }

    pub fn pin_data(&self) -> Option<Pin> {
        pin_data(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl PieceLayout {
    pub fn of_version(version: &Version, piece_bytes: u64) -> Option<PieceLayout> {
        piece_layout_of(version, piece_bytes)
    }

    pub fn with_key_hash(self, key_hash: Option<KeyHash>) -> PieceLayout {
        with_key_hash(self, key_hash)
    }
}
