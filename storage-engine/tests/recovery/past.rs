//! Tests what the history says about an earlier time: expiry, changed windows, tags and settings.
use super::*;
use std::assert_matches;
use std::collections::BTreeMap;
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Birth, Order, VersionId, VersionKind};
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::{BucketLock, ListQuery, Quota};
use storage_services::account::{AccountRequest, Accounts};

impl Rig {
    /// Returns a time that no change has, and lets a day pass.
    async fn moment(&self) -> u64 {
        self.pass_days(1).await;
        let now = self.objects.now_millis();
        self.pass_days(1).await;
        now
    }

    /// Returns the current version of the key `k` at a time.
    async fn current_at(&self, time: u64) -> Option<Past> {
        self.history(VERSIONED, 1_000).await.iter().filter(|it| it.version.key == "k").find_map(|it| it.at(time))
    }

    /// Restores the key `k` over its latest version.
    async fn restore(&self, source: RestoreSource) -> Restored {
        let latest = self.list(VERSIONED, true, 1_000).await.unwrap().into_iter().next();
        let expected = latest.and_then(|it| it.birth).map(|birth| birth.order);
        let restore =
            Restore { bucket: VERSIONED.into(), key: "k".into(), expected, source, tags: None, is_cover: false };
        Box::pin(self.objects.copies.restore_version(restore, None)).await.unwrap()
    }

    /// Returns the value and the date of each listed version.
    async fn listed(&self) -> Vec<(Option<u64>, u64)> {
        let query = ListQuery { versions: true, limit: 1_000, ..ListQuery::default() };
        let page = Box::pin(self.objects.reader.list(VERSIONED, query)).await.unwrap();
        page.entries.iter().map(|it| (value_of(&it.version), it.modified_millis)).collect()
    }

    async fn changes_since(&self, since_millis: u64) -> Vec<(String, Revival, bool)> {
        let incarnation = ask!(self, Incarnations { bucket: VERSIONED.into() }).remove(0).id;
        let changes = ask!(self, SettingChanges { bucket: VERSIONED.into(), incarnation, since_millis });
        changes.into_iter().map(|it| (it.name, it.revival, it.locks)).collect()
    }
}

#[test]
fn an_object_is_there_until_a_new_rule_hides_it_and_after_its_data_has_expired() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.put(VERSIONED, "k", 1).await;
        rig.pass_days(60).await;
        let before = rig.moment().await;
        let actions = "<Expiration><Days>7</Days></Expiration>\
                       <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
        rig.set_rules(VERSIONED, &format!("<Rule><Status>Enabled</Status><Filter/>{actions}</Rule>")).await;
        let after = rig.moment().await;

        for _ in 0..4 {
            let past = rig.current_at(before).await.unwrap();
            assert_eq!((value_of(&past.entry.version), past.is_certain), (Some(1), true));
            assert!(rig.current_at(after).await.unwrap().entry.version.is_delete_marker());
            rig.pass_days(1).await;
        }
        assert_eq!(rig.kept(VERSIONED).await, [1], "the rule has removed the data by now");
    });
}

#[test]
fn a_peers_fast_clock_moves_neither_its_own_changes_nor_those_of_this_site() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let between = async || {
            tokio::time::sleep(Duration::from_millis(3)).await;
            let now = rig.objects.now_millis();
            tokio::time::sleep(Duration::from_millis(3)).await;
            now
        };

        // The second clock is further ahead than a store follows.
        for (key, ahead_millis) in [("followed", 25_000), ("wrong", 600_000)] {
            let first = rig.put(VERSIONED, key, 1).await;
            let before_marker = between().await;
            let version_id = VersionId::from_bytes([7; 16]);
            let order =
                Order { hlc: Hlc::from_millis(before_marker + ahead_millis), origin: Origin::new("ams"), version_id };
            let birth = Some(Birth::blank(order, VersionKind::DeleteMarker));
            let marker = Version { birth, ..Version::blank(key, version_id) };
            Box::pin(rig.objects.replicas.apply(VERSIONED, marker, None, None)).await.unwrap();
            let mut moments = vec![(before_marker, Some(first.id)), (between().await, None)];

            let good = rig.put(VERSIONED, key, 2).await;
            moments.push((between().await, Some(good.id)));
            let bad = rig.put(VERSIONED, key, 3).await;
            moments.push((between().await, Some(bad.id)));
            rig.purge(VERSIONED, &bad).await;
            moments.push((between().await, Some(good.id)));

            for (time, expected) in moments {
                let past = rig.objects.reader.past_bucket(VERSIONED, time).await.unwrap();
                let found = Box::pin(past.open(key, None)).await.ok().map(|it| it.opened.version().id);
                assert_eq!(found, expected, "{key} at {time}");
            }
        }
    });
}

#[test]
fn an_expired_object_comes_back_under_its_id_for_a_new_period_and_the_past_stays() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let original = rig.put(VERSIONED, "k", 1).await;
        let before = rig.listed().await;
        rig.pass_days(60).await;
        let without_rule = rig.moment().await;
        rig.set_rules(
            VERSIONED,
            "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>7</Days></Expiration></Rule>",
        )
        .await;
        let expired = rig.moment().await;
        let marker = rig.listed().await[0];
        assert!(marker.0.is_none() && marker.1 > without_rule, "the marker shows when it was applied: {marker:?}");

        assert_eq!(rig.restore(RestoreSource::Hidden { id: original.id }).await, Restored::Written);
        let past = rig.objects.reader.past_bucket(VERSIONED, expired).await.unwrap();
        let query = ListQuery { versions: true, limit: 1_000, ..ListQuery::default() };
        let page = Box::pin(past.list(query, "", Duration::MAX)).await.unwrap();
        assert_eq!((value_of(&page.entries[0].version), page.entries[0].modified_millis), marker);

        // A client's new tags do not bring the old age back.
        let tags = BTreeMap::from([("state".to_owned(), "checked".to_owned())]);
        Box::pin(rig.objects.operations.set_tags(VERSIONED, "k", None, tags, None)).await.unwrap();
        rig.pass_days(6).await;
        assert_eq!(rig.listed().await, before);
        assert_eq!(rig.read(VERSIONED, "k", None).await.unwrap().0.id, original.id);
        rig.pass_days(3).await;
        assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), None);
    });
}

#[test]
fn an_earlier_version_returns_to_its_place_for_a_new_period_and_never_becomes_current() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let mut versions = Vec::new();
        for value in [1, 2, 3] {
            versions.push(rig.put(VERSIONED, "k", value).await);
            rig.pass_days(3).await;
        }
        let before = rig.listed().await;
        for version in &versions[1..] {
            rig.purge(VERSIONED, version).await;
        }

        let earlier = || RestoreSource::Earlier { id: versions[1].id };
        assert_eq!(rig.restore(earlier()).await, Restored::Changed);
        assert_eq!(rig.restore(RestoreSource::Hidden { id: versions[2].id }).await, Restored::SourceGone);
        assert_eq!(rig.listed().await, before[2..]);

        let current = RestoreSource::Stored { bucket: VERSIONED.into(), id: versions[2].id };
        assert_eq!([rig.restore(current).await, rig.restore(earlier()).await], [Restored::Written; 2]);
        assert_eq!(rig.listed().await, before);

        // The oldest version has been noncurrent for longer than the rule allows.
        rig.purge(VERSIONED, &versions[0]).await;
        assert_eq!(rig.restore(RestoreSource::Earlier { id: versions[0].id }).await, Restored::Written);
        let expiry = "<NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays></NoncurrentVersionExpiration>";
        rig.set_rules(VERSIONED, &format!("<Rule><Status>Enabled</Status><Filter/>{expiry}</Rule>")).await;
        rig.pass_days(1).await;
        assert_eq!(rig.listed().await, before);
        rig.pass_days(3).await;
        assert_eq!(rig.listed().await, before[..1]);
    });
}

#[test]
fn a_longer_window_keeps_what_the_shorter_one_had_kept() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let version = rig.put_with(VERSIONED, "k", 1, NewObject::default()).await.unwrap();
        rig.purge(VERSIONED, &version).await;
        rig.pass_days(2).await;
        rig.set_window(VERSIONED, Some(3 * DAYS)).await;

        rig.pass_days(3 * DAYS - 3).await;
        assert_eq!(rig.kept(VERSIONED).await, [1]);
        rig.pass_days(2).await;
        assert!(rig.kept(VERSIONED).await.is_empty());
    });
}

#[test]
fn earlier_tags_are_kept_for_one_window_and_outlast_their_version() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let version = rig.put_with(VERSIONED, "k", 1, NewObject::default()).await.unwrap();
        let mut moments = vec![(rig.moment().await, BTreeMap::new())];
        for value in ["good", "bad"] {
            let tags = BTreeMap::from([("state".to_owned(), value.to_owned())]);
            rig.objects.operations.set_tags(VERSIONED, "k", None, tags.clone(), None).await.unwrap();
            moments.push((rig.moment().await, tags));
        }

        for is_purged in [false, true] {
            if is_purged {
                rig.purge(VERSIONED, &version).await;
            }
            assert_eq!(rig.history(VERSIONED, 1_000).await.len(), 1);
            for (time, tags) in &moments {
                let past = rig.current_at(*time).await.unwrap();
                assert_eq!((&past.entry.version.tags.unwrap().set, past.is_certain), (tags, true));
            }
        }

        rig.pass_days(DAYS - 1).await;
        assert!(!rig.current_at(moments[0].0).await.unwrap().is_certain, "the earlier tags have left the window");
    });
}

#[test]
fn a_deleted_bucket_returns_with_the_settings_of_that_time() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let set = async |kind, text: Option<&str>| {
            Box::pin(rig.objects.buckets.set_bucket_document(VERSIONED, kind, text.map(String::from))).await.unwrap();
        };
        let quota = Quota { bytes: Some(1 << 30), objects: None };
        set(DocumentKind::PublicAccess, Some("blocked")).await;
        set(DocumentKind::Tags, Some("same")).await;
        rig.objects.quotas.set_quota(VERSIONED, quota).await.unwrap();
        let good = rig.moment().await;

        set(DocumentKind::PublicAccess, Some("open")).await;
        set(DocumentKind::PublicAccess, None).await;
        set(DocumentKind::Cors, Some("anybody")).await;
        set(DocumentKind::Tags, Some("same")).await;
        let default_retention = Some(DefaultRetention { mode: RetentionMode::Compliance, period: Period::Years(50) });
        rig.objects.buckets.set_lock(VERSIONED, BucketLock { default_retention }).await.unwrap();
        rig.objects.quotas.set_quota(VERSIONED, Quota::default()).await.unwrap();
        rig.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();

        let expected = [
            ("Object Lock", Revival::Unset, false),
            ("default retention", Revival::Unset, true),
            ("quota", Revival::Earlier, false),
            ("cors", Revival::Unset, false),
            ("public-access", Revival::Earlier, false),
        ];
        assert_eq!(rig.changes_since(good).await, expected.map(|(name, revival, locks)| (name.into(), revival, locks)));

        let incarnation = ask!(rig, Incarnations { bucket: VERSIONED.into() }).remove(0).id;
        ask!(rig, Revive { bucket: VERSIONED.into(), incarnation, as_of_millis: good });
        let bucket = rig.objects.buckets.bucket_to_read(VERSIONED).await.unwrap();
        assert_eq!((bucket.lock, bucket.quota), (None, quota));
        for (kind, text) in [
            (DocumentKind::PublicAccess, Some("blocked")),
            (DocumentKind::Tags, Some("same")),
            (DocumentKind::Cors, None),
        ] {
            assert_eq!(rig.objects.buckets.bucket_document(VERSIONED, kind).await.unwrap().as_deref(), text);
        }

        rig.pass_days(DAYS + 1).await;
        assert!(rig.objects.system.documents("earlier-setting/").await.unwrap().is_empty());
    });
}

#[test]
fn freeing_what_was_written_after_a_time_keeps_the_originals_and_the_current_version() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let put = async |value| rig.put_with(VERSIONED, "k", value, NewObject::default()).await.unwrap();
        let original = put(1).await;
        let good = rig.moment().await;
        rig.purge(VERSIONED, &put(2).await).await;
        put(3).await;
        rig.purge(VERSIONED, &original).await;
        let bad = rig.moment().await;
        put(4).await;

        let free = async |dry_run| {
            ask!(rig, FreeWritten(FreeWritten { bucket: VERSIONED.into(), after_millis: good, dry_run, after: None }))
                .versions
        };
        assert_eq!([free(true).await, free(false).await, free(false).await], [2, 2, 0]);
        assert_eq!(rig.kept(VERSIONED).await, [1]);

        let state = async |time| rig.current_at(time).await.map(|it| (value_of(&it.entry.version), it.entry.has_data));
        assert_eq!(state(good).await, Some((Some(1), true)));
        assert_eq!(state(bad).await, Some((Some(3), false)), "a restore to that time must not take an older version");
        assert_eq!(state(u64::MAX - 1).await, Some((Some(4), true)));
        assert!(rig.recoverable(VERSIONED).await.unwrap().complete_since_millis < Some(good));
    });
}

#[test]
fn a_full_store_takes_a_restore_and_account_changes_until_their_share_of_the_reserve_is_used() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let mut originals = Vec::new();
        for (key, value) in [("large", IN_FILES), ("small", 1)] {
            let original = rig.put(VERSIONED, key, value).await;
            rig.purge(VERSIONED, &original).await;
            originals.push(original);
        }
        let restore = async |original: &Version| {
            let source = RestoreSource::Stored { bucket: VERSIONED.into(), id: original.id };
            let restore = Restore {
                bucket: VERSIONED.into(),
                key: original.key.clone(),
                expected: None,
                source,
                tags: None,
                is_cover: false,
            };
            rig.objects.copies.restore_version(restore, None).await
        };

        // The reserve of these drives is 512 MiB.
        rig.set_free(1, Some(300 << 20));
        assert_matches!(restore(&originals[0]).await, Err(Error::Full));

        rig.set_free(1, Some(400 << 20));
        assert_matches!(rig.put_with(VERSIONED, "new", 3, NewObject::default()).await, Err(Error::Full));
        for original in &originals {
            assert_eq!(restore(original).await.unwrap(), Restored::Written, "{}", original.key);
        }
        assert_eq!(rig.kept(VERSIONED).await, [IN_FILES, 1]);

        let accounts = Accounts::new(rig.objects.clone(), Default::default());
        let add = |user: &str| AccountRequest::AddUser {
            user: user.into(),
            policies: Vec::new(),
            groups: Vec::new(),
            key: Default::default(),
        };
        accounts.carry_out(add("ann")).await.unwrap();
        rig.set_free(1, Some(300 << 20));
        assert_matches!(accounts.carry_out(add("bob")).await, Err(Error::Full));
    });
}

#[test]
fn a_listing_of_the_past_that_runs_out_of_time_continues_behind_the_later_keys() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.put(VERSIONED, "z", 1).await;
        let then = rig.moment().await;
        for number in 0..20 {
            rig.put(VERSIONED, &format!("later-{number}"), 1).await;
        }

        let past = rig.objects.reader.past_bucket(VERSIONED, then).await.unwrap();
        let (mut pages, mut after) = (Vec::new(), None);
        while pages.is_empty() || after.is_some() {
            let query = ListQuery { limit: 2, after, ..ListQuery::default() };
            let page = Box::pin(past.list(query, "", Duration::ZERO)).await.unwrap();
            pages.push(Vec::from_iter(page.entries.iter().map(|it| it.version.key.clone())));
            after = page.next;
        }
        assert!(pages[0].is_empty(), "{pages:?}");
        assert_eq!(pages.concat(), ["z"]);
    });
}

#[test]
fn a_bucket_that_a_peer_has_created_again_gets_back_the_transitions_and_inventories_of_this_site() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let rules = |actions: &str| {
            format!(
                "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>90</Days></Expiration>\
                 {actions}</Rule></LifecycleConfiguration>"
            )
        };
        let with_transition = rules("<Transition><Days>30</Days><StorageClass>COLD</StorageClass></Transition>");
        let own = [(DocumentKind::Lifecycle, with_transition.as_str()), (DocumentKind::Inventories, "daily")];
        for (kind, text) in own {
            Box::pin(rig.objects.buckets.set_bucket_document(VERSIONED, kind, Some(text.into()))).await.unwrap();
        }
        let then = rig.moment().await;
        let old = rig.objects.buckets.stored_name(VERSIONED).await.unwrap();
        rig.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();

        // The peer sends only the expiry, under the stamp that the whole configuration had.
        rig.objects.buckets.make_bucket(VERSIONED, Versioning::Enabled, None, None, None).await.unwrap();
        let mut shared = old.documents[&DocumentKind::Lifecycle].document.clone();
        shared.text = Some(rules(""));
        let new = rig.objects.buckets.bucket_to_read(VERSIONED).await.unwrap();
        Box::pin(rig.objects.buckets.swap_bucket_document(&new, &shared, None, None)).await.unwrap();

        ask!(rig, ReviveOwnSettings { bucket: VERSIONED.into(), as_of_millis: then });
        for (kind, text) in own {
            assert_eq!(rig.objects.buckets.bucket_document(VERSIONED, kind).await.unwrap().as_deref(), Some(text));
        }
    });
}
