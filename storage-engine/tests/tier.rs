//! Test helpers: an in-memory storage tier, and a clock that tests advance by days.
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use storage_core::clock::{Clock, SystemClock};
use storage_object::{Objects, Tier};

/// A rule that moves every version to the tier at the next midnight.
pub const MOVE_ALL: &str = "<Rule><ID>cold</ID><Status>Enabled</Status><Filter/>\
    <Transition><Days>0</Days><StorageClass>COLD</StorageClass></Transition><NoncurrentVersionTransition>\
    <NoncurrentDays>0</NoncurrentDays><StorageClass>COLD</StorageClass></NoncurrentVersionTransition></Rule>";

/// So many days ahead of the machine, by whose time requests are signed and checked.
#[derive(Clone, Default)]
pub struct Later(pub Arc<AtomicU64>);

impl Clock for Later {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + self.0.load(Relaxed) * 86_400_000
    }
}

#[derive(Default)]
pub struct MemoryTier {
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// It confirms writes and keeps nothing, and answers reads with zeros.
    pub lies: AtomicBool,
}

impl MemoryTier {
    /// Becomes the tier COLD of this store.
    pub fn serve(self: &Arc<Self>, objects: &Objects) {
        objects.tiers.set_tiers([("COLD".to_owned(), self.clone() as Arc<dyn Tier>)].into());
    }

    pub fn count(&self) -> usize {
        self.objects.lock().unwrap().len()
    }
}

#[async_trait]
impl Tier for MemoryTier {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), String> {
        tokio::task::yield_now().await;
        if !self.lies.load(Relaxed) {
            self.objects.lock().unwrap().insert(name.into(), bytes);
        }
        Ok(())
    }
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, String> {
        let range = range.start as usize..range.end as usize;
        if self.lies.load(Relaxed) {
            return Ok(vec![0; range.len()].into());
        }
        Ok(self.objects.lock().unwrap().get(name).ok_or("not there")?.slice(range))
    }
    async fn delete(&self, name: &str) -> Result<(), String> {
        self.objects.lock().unwrap().remove(name);
        Ok(())
    }
}
