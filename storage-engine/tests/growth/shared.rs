//! Tests that a restored version and its source, which share their data, can be tiered, moved and deleted separately.
use super::rig::{DEADLINE, LARGE, Rig, VERSIONED, format};
use crate::tier::MemoryTier;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use storage_model::version::VersionId;
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::{DocumentKind, Expirer};
use storage_test_support::memory::Loss;

/// Restores a version of the key `k`, and returns the new version's ID.
async fn restore(rig: &Rig, id: VersionId) -> VersionId {
    rig.objects.sets.settle().await;
    let latest = async || rig.objects.reader.versions(VERSIONED, "k").await.unwrap().remove(0);
    let expected = latest().await.birth.map(|birth| birth.order);
    let source = RestoreSource::Stored { bucket: VERSIONED.into(), id };
    let restore = Restore { bucket: VERSIONED.into(), key: "k".into(), expected, source, tags: None, is_cover: false };
    assert_eq!(rig.objects.copies.restore_version(restore, None).await.unwrap(), Restored::Written);
    latest().await.id
}

#[tokio::test]
async fn either_version_moves_to_a_tier_and_is_restored_from_there_behind_a_marker() {
    for (cold, action, days) in [(0, "NoncurrentVersionTransition", "NoncurrentDays"), (1, "Transition", "Days")] {
        let (rig, tier) = (Rig::new(format(1, 4)).await, Arc::<MemoryTier>::default());
        tier.serve(&rig.objects);
        let old = rig.put(VERSIONED, "k", LARGE).await.id;
        let ids = [old, restore(&rig, old).await];
        let rules = format!(
            "<LifecycleConfiguration><Rule><ID>cold</ID><Status>Enabled</Status><Filter/><{action}><{days}>0</{days}>\
             <StorageClass>COLD</StorageClass></{action}></Rule></LifecycleConfiguration>"
        );
        rig.objects.buckets.set_bucket_document(VERSIONED, DocumentKind::Lifecycle, Some(rules)).await.unwrap();
        for _ in 0..2 {
            rig.clock.0.fetch_add(1, Relaxed);
            Expirer::new(rig.objects.clone()).take_turns(DEADLINE).await.unwrap();
        }
        assert_eq!(tier.count(), 1);
        rig.collect().await;
        assert_eq!(rig.get(VERSIONED, "k", Some(ids[1 - cold])).await.unwrap(), Some(LARGE));
        rig.delete(VERSIONED, "k", Some(ids[1 - cold])).await.unwrap();
        rig.delete(VERSIONED, "k", None).await.unwrap();
        restore(&rig, ids[cold]).await;
        rig.collect().await;
        tier.lies.store(true, Relaxed);
        assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), Some(LARGE));
    }
}

#[tokio::test]
async fn shared_data_outlasts_its_first_version_a_new_drive_a_power_cut_and_a_drain() {
    // The shards of the first value are in the log.
    for value in [3, LARGE] {
        let mut rig = Rig::new(format(1, 4)).await;
        let old = rig.put(VERSIONED, "k", value).await.id;
        let ids = [restore(&rig, old).await, restore(&rig, old).await];
        rig.pools[&1].sets[0][0].0.replace(Default::default());
        rig.delete(VERSIONED, "k", Some(old)).await.unwrap();
        rig.collect().await;
        rig.restart(Loss::All);
        rig.heal().await;
        rig.add(2, 1).await;
        rig.drain(1).await;
        rig.remove(1).await;
        for id in ids {
            assert_eq!(rig.get(VERSIONED, "k", Some(id)).await.unwrap(), Some(value));
            rig.delete(VERSIONED, "k", Some(id)).await.unwrap();
            rig.collect().await;
        }
    }
}
