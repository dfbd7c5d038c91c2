//! Tests of creating, updating and deleting buckets, including with concurrent writes.
use super::*;
use crate::Objects;
use crate::fixture::{Set, versions, write};
use crate::set::ballot::NewId;
use std::assert_matches;
use storage_model::version::{Hlc, Origin, Stamp, Version, VersionKind};

const ON: Versioning = Versioning::Enabled;

#[tokio::test]
async fn one_of_many_creators_makes_the_bucket() {
    let set = Set::new();
    let processes: Vec<Objects> = (0..5).map(|_| set.start()).collect();
    let made = futures::future::join_all(processes.iter().map(|o| o.buckets.create_bucket("abc", ON))).await;
    assert_eq!(made.iter().filter(|m| m.is_ok()).count(), 1, "{made:?}");
    assert!(made.iter().all(|m| matches!(m, Ok(_) | Err(Error::BucketExists))), "{made:?}");
    assert_matches!(processes[0].buckets.create_bucket("A", ON).await, Err(Error::InvalidBucketName { .. }));
}

#[tokio::test]
async fn a_bucket_of_an_earlier_release_goes_on_as_it_did() {
    let set = Set::new();
    let objects = set.start();
    let now = objects.clock.present();
    let mut with_history = Sharing::default();
    with_history.set_window(Some(7), now);
    let mut with_recovery = with_history.clone();
    with_recovery.set_recovery(Some(7), now);

    let requested = Bucket { is_only_here: false, ..objects.buckets.new_bucket("abc", ON) };
    let replicated = Bucket { is_versioning_requested: false, ..requested.clone() };
    let locked = Bucket { lock: Some(BucketLock::default()), ..replicated.clone() };
    let local = objects.buckets.new_bucket("abc", Versioning::Unversioned);
    let never_sent = objects.buckets.new_bucket("abc", ON);
    let mut seen = None;
    for (bucket, sharing, expected) in [
        (&replicated, None, (true, None, true)),
        (&replicated, Some(&with_history), (false, Some(7), true)),
        (&replicated, Some(&with_recovery), (false, Some(7), false)),
        // A node of the earlier release has rewritten the bucket after this one had recorded the request.
        (&requested, Some(&with_recovery), (true, None, false)),
        (&locked, Some(&with_recovery), (true, None, false)),
        (&local, None, (false, None, false)),
        (&never_sent, None, (true, None, true)),
    ] {
        let mut content = to_content(bucket, sharing, false);
        content.fields.remove(VERSIONING_REQUESTED);
        let written = objects.buckets.swap_bucket("abc", seen.as_ref(), Some(&content)).await.unwrap();
        seen = Some(written);

        let held = objects.buckets.stored_bucket("abc").await.unwrap();
        let history_days = held.history_limit().map(|limit| limit.days);
        assert_eq!((held.bucket.keeps_versions(), history_days, held.bucket.has_soft_limit), expected);

        // This release's first write must not change what clients read either.
        let rewritten = objects.buckets.swap_bucket("abc", seen.as_ref(), Some(&held.content(false))).await.unwrap();
        seen = Some(rewritten);
        let again = objects.buckets.stored_bucket("abc").await.unwrap().bucket;
        assert_eq!(again, held.bucket);
        assert!(!again.is_versioning_hidden());
    }
}

#[tokio::test]
async fn a_length_from_before_the_upgrade_shortens_no_window_of_a_peer_until_it_is_changed() {
    let set = Set::new();
    let objects = set.start();
    let bucket = objects.buckets.new_bucket("abc", ON);
    let mut earlier = Sharing::alone(&bucket);
    earlier.set_recovery(Some(1), Hlc::from_millis(1));
    let mut content = to_content(&bucket, Some(&earlier), false);
    content.fields.remove(VERSIONING_REQUESTED);
    objects.buckets.swap_bucket("abc", None, Some(&content)).await.unwrap();

    let held = objects.buckets.stored_bucket("abc").await.unwrap();
    let mut sharing = held.sharing.as_deref().cloned().unwrap();
    for (days, expected) in [(1, (None, Some(1))), (1, (None, Some(1))), (2, (Some(2), None))] {
        sharing.declare_days(Some(days), "fra", Hlc::from_millis(5));
        assert_eq!((sharing.lengths.days(), sharing.lengths.minimum_days()), expected);
    }
}

#[tokio::test]
async fn a_length_does_not_change_since_when_an_earlier_bucket_takes_permanent_deletes() {
    use storage_core::shared_buckets::{Subject, UNLIMITED_DAYS, Window, Windows};
    let set = Set::new();
    let objects = set.start();
    let of_site = Windows::from(vec![Window { include: vec!["*".into()], days: 7, ..Window::default() }]);
    let subject =
        Subject { bucket: "abc", is_replicated: true, default_days: Some(UNLIMITED_DAYS), ..Subject::default() };
    let (upgraded_at, later) = (Hlc::from_millis(5), Hlc::from_millis(9));

    for (is_earlier, expected) in [(true, Some(upgraded_at.bits())), (false, None)] {
        let mut bucket = Bucket { has_soft_limit: is_earlier, ..objects.buckets.new_bucket("abc", ON) };
        let mut sharing = Sharing::default();
        sharing.set_windows(&mut bucket, &Windows::default().effective(subject), upgraded_at);
        sharing.set_windows(&mut bucket, &of_site.effective(subject), later);
        assert_eq!((sharing.deletes_since, bucket.has_soft_limit), (expected, false));
    }
}

#[tokio::test]
async fn a_cached_list_shows_every_change() {
    let set = Set::new();
    let objects = set.start();
    for number in 0..CACHED_LIST_MIN {
        objects.buckets.create_bucket(&format!("team-{number}"), ON).await.unwrap();
    }
    objects.buckets.list().await.unwrap();
    objects.buckets.create_bucket("first", ON).await.unwrap();
    objects.bucket_admin.delete_bucket("team-3").await.unwrap();
    objects.bucket_admin.set_versioning("team-4", Versioning::Suspended).await.unwrap();
    let stored = set.start().buckets.list().await.unwrap();
    for unread in [3, 0] {
        assert_eq!(objects.buckets.cache.list().1.unwrap().to_read.len(), unread);
        assert_eq!(objects.buckets.list().await.unwrap(), stored);
    }
}

#[tokio::test]
async fn a_document_says_all_of_the_bucket_to_the_next_process() {
    let set = Set::new();
    let objects = set.start();
    objects.buckets.create_bucket("abc", Versioning::Unversioned).await.unwrap();
    objects.bucket_admin.set_versioning("abc", Versioning::Suspended).await.unwrap();
    let bucket = objects.buckets.bucket_to_read("abc").await.unwrap();
    assert_eq!(bucket.versioning, Versioning::Suspended);
    let next = set.start();
    assert_eq!(next.buckets.bucket_to_read("abc").await.unwrap(), bucket);
    assert_eq!(next.buckets.list().await.unwrap(), [bucket]);
    assert_matches!(next.bucket_admin.set_versioning("abc", Versioning::Unversioned).await, Err(Error::Invalid(_)));
    assert_matches!(next.buckets.bucket_to_read("abd").await, Err(Error::NoSuchBucket(_)));
}

#[tokio::test]
async fn only_a_bucket_without_live_versions_is_deleted_and_its_successor_is_empty() {
    let objects = Set::new().start();
    let bucket = objects.buckets.create_bucket("abc", ON).await.unwrap();
    let marker = write(&objects, &bucket, "k", NewId::Fresh, VersionKind::DeleteMarker).await;
    assert_matches!(objects.bucket_admin.delete_bucket("abc").await, Err(Error::BucketNotEmpty));
    objects.buckets.confirm_bucket(&bucket).await.unwrap();

    let mut purge = Version::blank("k", marker.id());
    purge.purges = Stamp::new(Hlc::from_millis(1), Origin::new("here")).into();
    objects.sets.first().join_components(bucket.id, purge, |_| 0).await.unwrap();
    objects.bucket_admin.delete_bucket("abc").await.unwrap();
    assert_matches!(objects.buckets.bucket_to_read("abc").await, Err(Error::NoSuchBucket(_)));
    assert_matches!(objects.bucket_admin.delete_bucket("abc").await, Err(Error::NoSuchBucket(_)));
    assert!(objects.buckets.list().await.unwrap().is_empty());

    let again = objects.buckets.create_bucket("abc", ON).await.unwrap();
    assert_ne!(again.id, bucket.id);
    assert!(versions(&objects, "abc").await.is_empty());
    assert_matches!(
        objects.buckets.confirm_bucket(&bucket).await,
        Err(Error::NoSuchBucket(_)),
        "an old write is not acked"
    );
}

#[tokio::test]
async fn a_link_that_starts_does_not_fail_the_deletion_of_its_bucket() {
    let objects = Set::new().start();
    for round in 0..20 {
        let bucket = objects.buckets.create_bucket("abc", ON).await.unwrap();
        let starting = async {
            for _ in 0..round {
                tokio::task::yield_now().await;
            }
            objects.buckets.open_to_others(&bucket).await
        };
        let (_, deleted) = futures::join!(starting, objects.bucket_admin.delete_bucket("abc"));
        assert!(deleted.is_ok(), "round {round}: {deleted:?}");
    }
}

#[tokio::test]
async fn a_write_that_races_a_delete_is_either_kept_or_not_acked() {
    let (mut kept, mut refused) = (0, 0);
    // The later the write begins, the likelier it is that the delete is first, on any machine.
    for round in 0..6_000 {
        if round >= 60 && kept > 0 && refused > 0 {
            break;
        }
        let objects = Set::new().start();
        let bucket = objects.buckets.create_bucket("abc", ON).await.unwrap();
        let writing = async {
            for _ in 0..round {
                tokio::task::yield_now().await;
            }
            write(&objects, &bucket, "k", NewId::Fresh, VersionKind::Object).await;
            objects.buckets.confirm_bucket(&bucket).await
        };
        let (written, deleted) = futures::join!(writing, objects.bucket_admin.delete_bucket("abc"));
        match written {
            Ok(()) => {
                assert!(deleted.is_err(), "round {round}: an acked version is gone");
                assert_eq!(versions(&objects, "abc").await.len(), 1, "round {round}");
                kept += 1;
            }
            Err(Error::NoSuchBucket(_)) => {
                deleted.unwrap();
                refused += 1;
            }
            Err(err) => panic!("round {round}: {err}"),
        }
    }
    assert!(kept > 0 && refused > 0, "both happened: {kept} kept, {refused} refused");
}

#[tokio::test]
async fn a_delete_that_died_halfway_hinders_nobody() {
    for calls in 0.. {
        let set = Set::new();
        let objects = set.start();
        let bucket = objects.buckets.create_bucket("abc", ON).await.unwrap();
        let deleted = set.start_with(calls).bucket_admin.delete_bucket("abc").await;
        let next = set.start();
        match next.buckets.bucket_to_read("abc").await {
            Ok(found) => {
                assert!(deleted.is_err(), "after {calls} calls");
                assert_eq!(found, bucket);
                write(&next, &bucket, "k", NewId::Fresh, VersionKind::Object).await;
                match next.buckets.confirm_bucket(&bucket).await {
                    Ok(()) => {
                        next.bucket_admin.set_versioning("abc", ON).await.unwrap();
                        assert_matches!(next.bucket_admin.delete_bucket("abc").await, Err(Error::BucketNotEmpty));
                    }
                    // The last message of the dead process arrived late and completed its delete.
                    Err(Error::NoSuchBucket(_)) => _ = next.buckets.create_bucket("abc", ON).await.unwrap(),
                    Err(err) => panic!("after {calls} calls: {err}"),
                }
            }
            Err(Error::NoSuchBucket(_)) => _ = next.buckets.create_bucket("abc", ON).await.unwrap(),
            Err(err) => panic!("after {calls} calls: {err}"),
        }
        if deleted.is_ok() {
            break;
        }
    }
}

#[tokio::test]
async fn requests_that_all_open_a_bucket_to_others_change_it_once() {
    let objects = Set::new().start();
    let bucket = objects.buckets.create_bucket("abc", ON).await.unwrap();
    let before = objects.buckets.cache.get("abc").unwrap_err();
    let opened = futures::future::join_all((0..200).map(|_| objects.buckets.open_to_others(&bucket))).await;
    assert!(opened.iter().all(Result::is_ok), "{opened:?}");
    assert!(!objects.buckets.bucket_to_read("abc").await.unwrap().is_only_here);
    assert!(objects.buckets.cache.get("abc").is_ok(), "it is cached again");
    assert_eq!(objects.buckets.cache.get("another").unwrap_err(), before + 1, "the cache counts the changes");
}
