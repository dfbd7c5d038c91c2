//! Tests of replication lag: a later change to a version must not reset the time for which it has been pending.
use super::*;
use storage_core::feed::{Cursor, Interest};

/// The time of a PUT, at least a millisecond ago.
async fn put_before(objects: &Objects) -> (VersionId, u64) {
    let version = put(objects, b"1").await;
    let put_at = version.max_hlc().millis();
    while objects.clock.now_millis() <= put_at + 1 {
        objects.clock.sleep(1).await;
    }
    (version.id, put_at + 1)
}
async fn tag(objects: &Objects, text: &str) {
    let set = BTreeMap::from([("colour".to_owned(), text.to_owned())]);
    objects.operations.set_tags("bucket", "k", None, set, None).await.expect("W");
}
async fn pending_since(objects: &Objects, floor: Option<&Cursor>) -> u64 {
    let backlog = objects.feed.backlog("bucket", floor, &Interest::default()).await.expect("a read quorum");
    backlog.oldest_pending_since.expect("something waits")
}
/// Waits until the last drive has the change too and the PUT no longer counts as waiting.
async fn until_nothing_waits_since(objects: &Objects, floor: Option<&Cursor>, put_by: u64) {
    let young = async {
        while pending_since(objects, floor).await <= put_by {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(10), young).await.expect("the change waits since now");
}
/// The consumer reads everything.
async fn replicate(objects: &Objects, consumer: &str) -> Cursor {
    let all = objects.feed.changes("bucket", None, 100).await.expect("a change").cursor;
    objects.feed.commit("bucket", consumer, &all, &all).await.expect("W");
    all
}

#[tokio::test]
async fn a_tag_or_a_purge_does_not_make_an_unsent_version_look_young() {
    let (_set, objects) = store(Versioning::Enabled).await;
    objects.feed.register("bucket", "peer", true).await.expect("W");
    let (id, put_by) = put_before(&objects).await;
    tag(&objects, "red").await;
    assert!(pending_since(&objects, None).await <= put_by);
    tag(&objects, "blue").await;
    assert!(pending_since(&objects, None).await <= put_by);
    let batch = objects.feed.changes("bucket", None, 10).await.expect("a change");
    assert!(batch.events.iter().all(|e| e.pending_since <= put_by), "the lag counted at its ack is as honest");
    objects.operations.delete("bucket", "k", Some(id), Conditions::default(), false).await.expect("W");
    assert!(pending_since(&objects, None).await <= put_by);
}

#[tokio::test]
async fn a_tag_on_a_version_that_every_consumer_has_waits_since_now() {
    let (_set, objects) = store(Versioning::Enabled).await;
    objects.feed.register("bucket", "one", true).await.expect("W");
    objects.feed.register("bucket", "two", true).await.expect("W");
    let (_, put_by) = put_before(&objects).await;
    let floor = replicate(&objects, "one").await;
    tag(&objects, "red").await;
    assert!(pending_since(&objects, Some(&floor)).await <= put_by, "consumer two has nothing of it yet");
    replicate(&objects, "one").await;
    let floor = replicate(&objects, "two").await;
    tag(&objects, "blue").await;
    until_nothing_waits_since(&objects, Some(&floor), put_by).await;
}

#[tokio::test]
async fn a_tag_waits_since_now_where_nobody_is_registered() {
    let (_set, objects) = store(Versioning::Enabled).await;
    let (_, put_by) = put_before(&objects).await;
    tag(&objects, "red").await;
    until_nothing_waits_since(&objects, None, put_by).await;
}

/// The places of the latest version in the logs of all drives, each moved by `offset`.
async fn places(set: &Set, objects: &Objects, offset: i64) -> Cursor {
    let bucket = objects.buckets.bucket_to_read("bucket").await.expect("it was made").id;
    let mut position = objects.sets.first().logs().position(None).expect("of this store");
    for drive in &set.drives {
        let logged = drive.tail(bucket, 0, 10).await.expect("it answers");
        let place = logged.last().expect("it has the version").lsn;
        position.set(drive.slot(), place.checked_add_signed(offset).expect("the bucket was logged before"));
    }
    position.to_cursor()
}

/// The feed is not read here, so nothing but the floor says what the consumer has.
#[tokio::test]
async fn a_version_waits_for_a_consumer_until_its_floor_is_at_the_version() {
    for (offset, is_waiting) in [(-1, true), (0, false), (1, false)] {
        let (set, objects) = store(Versioning::Enabled).await;
        objects.feed.register("bucket", "peer", true).await.expect("W");
        let (id, put_by) = put_before(&objects).await;
        until_all_hold_it(&set, &objects).await;
        let floor = places(&set, &objects, offset).await;
        objects.feed.commit("bucket", "peer", &floor, &floor).await.expect("W");
        tag(&objects, "red").await;
        let bucket = objects.buckets.bucket_to_read("bucket").await.expect("it was made").id;
        for drive in &set.drives {
            let view = loop {
                let view = drive.read_key(bucket, "k").await.expect("it answers");
                if view.records.iter().all(|r| r.version.tags.is_some()) {
                    break view;
                }
                tokio::task::yield_now().await;
            };
            let keeps_its_age = view.pending_since(id).expect("it holds the version") <= put_by;
            assert_eq!(keeps_its_age, is_waiting, "drive {}, floor {offset} from the version", drive.slot());
        }
    }
}
