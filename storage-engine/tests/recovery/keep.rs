//! What a recovery window keeps, for how long, and at what cost.
use super::*;
use base64::Engine as _;
use futures::future::join_all;
use std::assert_matches;
use storage_model::version::Encryption;
use storage_object::execute_recovery_window;
use storage_object::{Conditions, Quota};

#[test]
fn removed_data_stays_for_the_window_that_it_was_removed_under() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.purge(VERSIONED, &rig.put(VERSIONED, "k", IN_FILES).await).await;
        assert_eq!(rig.list(VERSIONED, true, 9).await.unwrap(), []);
        rig.set_window(VERSIONED, Some(1)).await;
        rig.purge(VERSIONED, &rig.put(VERSIONED, "k", 1).await).await;
        rig.set_window(VERSIONED, None).await;
        rig.purge(VERSIONED, &rig.put(VERSIONED, "k", 2).await).await;
        assert_eq!(rig.kept(VERSIONED).await, [1, IN_FILES]);
        rig.pass_days(DAYS - 1).await;
        rig.collect().await;
        assert_eq!(rig.kept(VERSIONED).await, [IN_FILES]);
        assert!(rig.has_bytes(IN_FILES));
        rig.pass_days(1).await;
        rig.collect().await;
        assert_eq!((rig.recoverable(VERSIONED).await, rig.has_bytes(IN_FILES)), (None, false));
    });
}

#[test]
fn concurrent_overwrites_are_all_kept_and_a_refused_one_keeps_nothing() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        join_all((0..12).map(|value| rig.put(PLAIN, "k", value))).await;
        let conditions = Conditions { if_none_match: Some("*".into()), ..Default::default() };
        let refused = rig.put_with(PLAIN, "k", 12, NewObject { conditions, ..Default::default() }).await;
        assert_matches!(refused, Err(Error::PreconditionFailed(_)));
        assert_eq!(rig.recoverable(PLAIN).await.unwrap().versions, 11);
        rig.delete(PLAIN, "k", None).await.unwrap();
        let mut kept = rig.kept(PLAIN).await;
        kept.sort_unstable();
        assert_eq!(kept, Vec::from_iter(0..12));
    });
}

#[test]
fn a_lifecycle_rule_neither_shortens_nor_doubles_the_window() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let rule = |prefix, action: String| {
            format!(
                "<Rule><ID>{prefix}</ID><Status>Enabled</Status><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>"
            )
        };
        let noncurrent = |days| {
            format!(
                "<NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays></NoncurrentVersionExpiration>"
            )
        };
        rig.set_rules(VERSIONED, &(rule("early", noncurrent(1)) + &rule("late", noncurrent(DAYS)))).await;
        rig.set_rules(PLAIN, &rule("k", "<Expiration><Days>1</Days></Expiration>".into())).await;
        for (value, key) in (1..).zip(["early", "early", "late", "late"]) {
            rig.put(VERSIONED, key, value).await;
        }
        rig.put(PLAIN, "k", 5).await;
        rig.pass_days(3).await;
        rig.pass_days(DAYS - 4).await;
        rig.collect().await;
        assert_eq!(rig.list(VERSIONED, true, 9).await.unwrap().len(), 3);
        assert_eq!((rig.kept(VERSIONED).await, rig.kept(PLAIN).await), (vec![1], vec![5]));

        // The overwritten version was last current on the first day, and the expired object three days later.
        rig.pass_days(3).await;
        rig.collect().await;
        assert_eq!(rig.list(VERSIONED, true, 9).await.unwrap().len(), 2);
        assert_eq!((rig.kept(VERSIONED).await, rig.kept(PLAIN).await), (vec![], vec![5]));
    });
}

#[test]
fn a_peer_cannot_backdate_the_window_and_its_unsent_versions_show_as_gaps() {
    block_on(async {
        let (rig, peer) = (Rig::with_windows(1).await, Rig::new(format(1, 4)).await);
        let (old, unsent) = (rig.put(VERSIONED, "a", 1).await, peer.put(VERSIONED, "b", 2).await);
        let (null, long_ago) = (rig.put(PLAIN, "c", 5).await, Hlc::from_millis(1));
        for (bucket, version, hlc) in
            [(VERSIONED, old, long_ago), (PLAIN, null, long_ago), (VERSIONED, unsent, rig.objects.clock.present())]
        {
            let purged = Version { purges: Stamp::new(hlc, Origin::new("peer")).into(), ..version };
            rig.objects.replicas.apply(bucket, purged, None, None).await.unwrap();
        }
        rig.pass_days(DAYS - 1).await;
        rig.collect().await;
        assert_eq!(Vec::from_iter(rig.history(VERSIONED, 1).await.iter().map(|it| it.has_data)), [true, false]);
        assert_eq!((rig.kept(VERSIONED).await, rig.recoverable(VERSIONED).await.unwrap().bytes), (vec![1], 8));
        assert_eq!(rig.kept(PLAIN).await, [5]);
    });
}

#[test]
fn a_deleted_bucket_frees_its_name_and_returns_with_its_settings_and_encrypted_data() {
    block_on(async {
        let (rig, keys) = (Rig::with_windows(1).await, tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&keys, format!("first:{}\n", base64::engine::general_purpose::STANDARD.encode([1; 32])))
            .unwrap();
        rig.objects.keys().set_file(keys.path().into());
        rig.objects.encryptor.read_master_keys().await.unwrap();
        rig.objects.buckets.set_bucket_document(VERSIONED, DocumentKind::Policy, Some("{}".into())).await.unwrap();
        let encrypted = NewObject { encryption: Some(Encryption::by_store()), ..Default::default() };
        rig.purge(VERSIONED, &rig.put_with(VERSIONED, "k", 3, encrypted).await.unwrap()).await;
        rig.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();
        rig.objects.buckets.create_bucket(VERSIONED, Versioning::Enabled).await.unwrap();
        let all = ask!(rig, Incarnations { bucket: VERSIONED.into() });
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.deleted_millis.is_some())), [true, false]);
        let revive =
            Request::Revive { bucket: VERSIONED.into(), incarnation: all[0].id.clone(), as_of_millis: u64::MAX };
        assert_matches!(execute_recovery_window(&rig.objects, revive.clone()).await, Err(Error::BucketExists));

        rig.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();
        rig.pass_days(DAYS - 1).await;
        rig.collect().await;
        assert!(rig.recoverable(VERSIONED).await.unwrap().is_deleted);
        execute_recovery_window(&rig.objects, revive).await.unwrap();
        assert_eq!(
            rig.objects.buckets.bucket_document(VERSIONED, DocumentKind::Policy).await.unwrap().as_deref(),
            Some("{}")
        );
        assert_eq!(rig.kept(VERSIONED).await, [3]);

        rig.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();
        rig.pass_days(DAYS + 1).await;
        assert_eq!(
            (ask!(rig, Incarnations { bucket: VERSIONED.into() }), rig.recoverable(VERSIONED).await),
            (vec![], None)
        );
    });
}

#[test]
fn deletes_free_the_quota_until_the_limit_and_a_full_store_can_be_freed() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let size = bytes_of(IN_FILES).len() as u64;
        rig.objects.quotas.set_quota(VERSIONED, Quota { bytes: Some(size), objects: None }).await.unwrap();
        rig.put(PLAIN, "k", 1).await;
        for _ in 0..2 {
            rig.purge(VERSIONED, &rig.put(VERSIONED, "k", IN_FILES).await).await;
        }
        let usage = rig.recoverable(VERSIONED).await.unwrap();
        assert_eq!((usage.bytes, usage.limit_bytes, usage.is_at_limit), (2 * size, Some(2 * size), true));
        let refused = rig.put_with(VERSIONED, "k", 1, NewObject::default()).await.unwrap_err().to_string();
        assert!(refused.contains("`isthmus bucket free versioned`"), "{refused}");

        rig.set_free(1, Some(16 << 20));
        assert_matches!(rig.put_with(PLAIN, "new", 3, NewObject::default()).await, Err(Error::Full));
        rig.delete(PLAIN, "k", None).await.unwrap();
        let before = rig.objects.now_millis();
        for dry_run in [true, false] {
            assert_eq!(rig.free_all(VERSIONED, dry_run).await, (2, 2 * size));
        }
        rig.collect().await;
        assert_eq!((rig.has_bytes(IN_FILES), rig.kept(PLAIN).await), (false, vec![1]));
        assert!(ask!(rig, Incarnations { bucket: VERSIONED.into() })[0].complete_since_millis >= Some(before));
        rig.set_free(1, None);
        rig.put(VERSIONED, "k", 1).await;
    });
}

#[test]
fn tiered_data_is_kept_through_a_drain_and_the_deletion_of_its_bucket() {
    block_on(async {
        let (mut rig, tier) = (Rig::with_windows(1).await, Arc::<MemoryTier>::default());
        tier.serve(&rig.objects);
        let mut versions = Vec::new();
        for bucket in [VERSIONED, PLAIN] {
            rig.set_rules(bucket, MOVE_ALL).await;
            versions.push((bucket, rig.put(bucket, "k", IN_FILES).await));
        }
        rig.pass_days(2).await;
        rig.add(2, 1).await;
        rig.objects.pools.drain_pool(1).await.unwrap();
        rig.collect().await;
        assert_eq!((tier.count(), rig.has_bytes(IN_FILES)), (2, false));
        for (bucket, version) in versions {
            rig.purge(bucket, &version).await;
            rig.objects.bucket_admin.delete_bucket(bucket).await.unwrap();
        }
        rig.drain(1).await;
        rig.remove(1).await;
        for _ in 0..2 {
            rig.pass_days(1).await;
        }
        assert_eq!([rig.kept(VERSIONED).await, rig.kept(PLAIN).await], [[IN_FILES]; 2]);
        for days in [DAYS, 1] {
            rig.pass_days(days).await;
        }
        assert_eq!(tier.count(), 0);
    });
}

#[test]
fn drives_that_missed_the_write_or_the_delete_get_the_kept_data() {
    block_on(async {
        let mut rig = Rig::with_windows(1).await;
        rig.set_failing(0, true);
        let versions = [rig.put(VERSIONED, "a", INLINE).await, rig.put(VERSIONED, "b", IN_FILES).await];
        // Without their flags, the writes would be in doubt once another drive fails.
        rig.objects.sets.settle().await;
        rig.restart(Loss::None);
        rig.set_failing(1, true);
        for version in &versions {
            rig.purge(VERSIONED, version).await;
        }
        rig.restart(Loss::None);
        rig.collect().await;
        rig.objects.sets.settle().await;
        for slot in [2, 3] {
            rig.bay(slot).replace(MemoryDisk::default());
        }
        rig.restart(Loss::None);
        assert_eq!(rig.kept(VERSIONED).await, [INLINE, IN_FILES]);
    });
}

#[test]
fn a_late_legal_hold_brings_back_a_freed_version_which_can_be_kept_again() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.objects.buckets.set_lock(VERSIONED, Default::default()).await.unwrap();
        let version = rig.put(VERSIONED, "k", IN_FILES).await;
        rig.objects.replicas.apply(VERSIONED, version.clone(), None, None).await.unwrap();
        rig.purge(VERSIONED, &version).await;
        for is_freed in [false, true] {
            if is_freed {
                rig.free_all(VERSIONED, false).await;
                rig.collect().await;
            }
            let stamp = Stamp::new(rig.objects.clock.present(), Origin::new(&format!("peer-{is_freed}")));
            let mut later_guards = Guards::default().hold(true, &stamp);
            later_guards.join(&later_guards.hold(false, &stamp));
            rig.objects
                .replicas
                .apply(VERSIONED, Version { later_guards, ..version.clone() }, None, None)
                .await
                .unwrap();
            assert_eq!(
                (rig.get(VERSIONED, "k", None).await.unwrap(), rig.kept(VERSIONED).await),
                (Some(IN_FILES), vec![])
            );
            rig.pass_days(2).await;
            rig.purge(VERSIONED, &version).await;
            rig.pass_days(DAYS - 1).await;
            assert_eq!(rig.kept(VERSIONED).await, [IN_FILES]);
        }
    });
}
