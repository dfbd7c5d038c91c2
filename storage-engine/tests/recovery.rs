//! Tests of the recovery window in one store. `random` compares the history with a model, and the others are cases.
mod erase;
mod keep;
mod past;
mod random;
mod space;

use crate::growth::rig::{LARGE, PLAIN, Rig, VERSIONED, block_on, body, bytes_of, format, value_of};
use crate::tier::{MOVE_ALL, MemoryTier};
use bytes::Bytes;
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_drive::disk::Disk;
use storage_model::version::guard::Guards;
use storage_model::version::{Hlc, Origin, Stamp, Version};
use storage_object::recovery_window::*;
use storage_object::{DocumentKind, Error, Expirer, NewObject, TierKeeper, Versioning};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};

const DAYS: u32 = 10;
/// A value whose shards are in the log, and whose bytes occur nowhere else.
const INLINE: u64 = 0x5ec2_e75e_c2e7_0003;
/// Such a value whose shards are files.
const IN_FILES: u64 = INLINE | LARGE;

macro_rules! ask {
    ($rig:expr, $name:ident $($arguments:tt)?) => {
        match storage_object::execute_recovery_window(&$rig.objects, Request::$name $($arguments)?).await.unwrap() {
            Response::$name(response) => response,
            other => panic!("{other:?}"),
        }
    };
}
use ask;

impl Rig {
    async fn with_windows(sets: usize) -> Rig {
        let rig = Rig::new(format(sets, 4)).await;
        for bucket in [VERSIONED, PLAIN] {
            rig.set_window(bucket, Some(DAYS)).await;
        }
        rig.heal().await;
        rig
    }

    async fn set_window(&self, bucket: &str, days: Option<u32>) {
        let held = self.objects.buckets.stored_bucket(bucket).await.unwrap();
        let mut sharing = Arc::unwrap_or_clone(held.sharing.unwrap_or_default());
        sharing.set_recovery(days, self.objects.clock.present());
        Box::pin(self.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
    }

    async fn set_rules(&self, bucket: &str, rules: &str) {
        let text = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        Box::pin(self.objects.buckets.set_bucket_document(bucket, DocumentKind::Lifecycle, Some(text))).await.unwrap();
        self.pass_days(0).await;
    }

    /// Advances the clock, and runs what is due.
    async fn pass_days(&self, days: u32) {
        self.clock.0.fetch_add(days.into(), Relaxed);
        let expirer = Expirer::new(self.objects.clone());
        while Box::pin(expirer.take_turns(Duration::ZERO)).await.unwrap() {}
        Box::pin(TierKeeper::new(self.objects.clone()).sweep()).await.unwrap();
    }

    async fn purge(&self, bucket: &str, version: &Version) {
        self.delete(bucket, &version.key, Some(version.id)).await.unwrap();
    }

    async fn history(&self, bucket: &str, limit: usize) -> Vec<Entry> {
        let (mut entries, mut after) = (Vec::new(), None);
        loop {
            let page = ask!(self, History(HistoryQuery { bucket: bucket.into(), after, limit, ..Default::default() }));
            entries.extend(page.entries);
            let Some(next) = page.next else { return entries };
            after = Some(next);
        }
    }

    /// Returns the values of the kept objects, after checking the data of every object in the history.
    async fn kept(&self, bucket: &str) -> Vec<u64> {
        let (name, mut values) = (format!("{bucket}{WITH_KEPT}"), Vec::new());
        for entry in self.history(bucket, 1_000).await {
            let Some(value) = value_of(&entry.version).filter(|_| entry.has_data) else { continue };
            let bytes = bytes_of(value);
            let read =
                self.objects.reader.version_range(&name, &entry.version.key, entry.source_id(), 0..bytes.len() as u64);
            let read: Vec<Bytes> = Box::pin(read).await.unwrap().try_collect().await.unwrap();
            assert!(read.concat() == bytes, "value {value} has wrong data");
            values.extend(entry.removed_millis.map(|_| value));
        }
        values
    }

    async fn recoverable(&self, bucket: &str) -> Option<Recoverable> {
        self.objects.sets.settle().await;
        ask!(self, Usage).into_iter().find(|it| it.bucket == bucket)
    }

    async fn free_all(&self, bucket: &str, dry_run: bool) -> (u64, u64) {
        let freed = ask!(self, Free(Free { bucket: bucket.into(), before_millis: u64::MAX, dry_run, after: None }));
        assert_eq!(freed.next, None);
        (freed.versions, freed.bytes)
    }

    /// Returns a drive of the first set.
    fn bay(&self, slot: usize) -> &MemoryBay {
        &self.pools.values().next().unwrap().sets[0][slot].0
    }

    fn set_failing(&self, slot: usize, is_failing: bool) {
        self.bay(slot).disk().set_fault(is_failing.then_some(std::io::ErrorKind::Other));
    }

    /// Whether any file on any disk has bytes of this value.
    fn has_bytes(&self, value: u64) -> bool {
        fn search(disk: &MemoryDisk, name: &str, wanted: &[u8]) -> bool {
            match disk.len(name).unwrap() {
                Some(len) => disk.read_at(name, 0, len as usize).unwrap().chunks(4_096).any(|page| {
                    // The values repeat for many pages, so the start of each page is enough.
                    page.windows(wanted.len()).take(64).any(|found| found == wanted)
                }),
                None => disk.list(name).unwrap().iter().any(|inner| search(disk, &format!("{name}/{inner}"), wanted)),
            }
        }
        let mut disks = self.pools.values().flat_map(|pool| pool.sets.iter().flatten()).map(|(bay, _)| bay.disk());
        disks.any(|disk| ["log", "data"].iter().any(|folder| search(&disk, folder, &value.to_le_bytes())))
    }
}
