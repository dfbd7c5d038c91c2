//! Tests the writes that a crash leaves undecided, while the drives that could decide them are offline.
use super::*;
use crate::request::operation::put::marker;
use crate::set::scan::Depth;
use futures::FutureExt;
use std::assert_matches;
use storage_model::quorum::participant::{DriveOp, DriveRequest, DriveVerdict};
use storage_model::quorum::withdrawal::MARK;
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Order, Tags, VersionKind};

/// The drives that stay online. They are a read quorum.
const LEFT: [usize; 2] = [0, 1];

fn set_others_offline(set: &Set, offline: bool) {
    set.drives[2..].iter().for_each(|drive| drive.set_offline(offline));
}

/// Sends a request to some drives, as a process that crashed has done.
async fn send(set: &Set, slots: &[usize], record: &Record, op: DriveOp) {
    for slot in slots {
        let request = DriveRequest { epoch: 1, bucket: record.bucket, key: record.key().into(), op: op.clone() };
        assert_eq!(set.drives[*slot].call(request).await.expect("it is online").verdict, DriveVerdict::Ok);
    }
}

/// Stores an empty version on some drives, without the `acked` flag.
async fn interrupted(set: &Set, slots: &[usize], key: &str, id: VersionId, kind: VersionKind) -> Record {
    let objects = set.start();
    let hlc = objects.clock.tick(Hlc::ZERO);
    let mut version = marker(key, Order { hlc, origin: objects.origin().clone(), version_id: id }, None);
    version.birth.as_mut().expect("a marker has a birth").kind = kind;
    let record = Record::new(objects.buckets.bucket_to_read("bucket").await.expect("it was made").id, version, hlc);
    send(set, slots, &record, DriveOp::Accept { record: record.clone().into(), shards: Vec::new() }).await;
    record
}

/// The key and size of each listed entry.
async fn listed(objects: &Objects, versions: bool) -> Vec<(String, u64)> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let query = ListQuery { limit: 2, versions, after, ..ListQuery::default() };
        let page = objects.reader.list("bucket", query).await.expect("a read quorum");
        let entry = |entry: ListEntry| (entry.version.key, entry.version.birth.expect("it is listed").size_bytes);
        found.extend(page.entries.into_iter().map(entry));
        after = page.next;
        if after.is_none() {
            return found;
        }
    }
}

fn entries(entries: &[(&str, u64)]) -> Vec<(String, u64)> {
    entries.iter().map(|(key, size)| ((*key).to_owned(), *size)).collect()
}

fn is_unavailable<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Unavailable(_)))
}

const ID: VersionId = VersionId::from_uuid(uuid::Uuid::from_u128(1));

#[tokio::test]
async fn a_version_in_doubt_is_listed_and_blocks_only_reads_of_itself() {
    // With more versions than fit in its head entry, a key is read in other ways.
    for (kind, older) in [VersionKind::Object, VersionKind::DeleteMarker].into_iter().flat_map(|k| [(k, 1), (k, 6)]) {
        let (set, objects) = store(Versioning::Enabled).await;
        let mut ids = Vec::new();
        for _ in 0..older {
            ids.push(put(&objects, b"old").await.id);
        }
        objects.sets.settle().await;
        interrupted(&set, &LEFT, "k", ID, kind).await;
        set_others_offline(&set, true);
        let before = set.drives[0].rows();

        assert!(is_unavailable(get(&objects, None).await) && is_unavailable(get(&objects, Some(ID)).await));
        for id in ids {
            assert_eq!(get(&objects, Some(id)).await.expect("it was acknowledged"), b"old");
        }
        let latest = if kind == VersionKind::Object { 0 } else { 3 };
        assert_eq!(listed(&objects, false).await, entries(&[("k", latest)]));
        let all: Vec<_> = [("k", 0)].into_iter().chain(vec![("k", 3); older]).collect();
        assert_eq!(listed(&objects, true).await, entries(&all));
        objects.sets.settle().await;
        assert!(set.drives[0].rows() == before, "readers log nothing");
    }
}

#[tokio::test]
async fn a_null_version_in_doubt_is_listed_unless_it_deletes_the_object() {
    for (kind, size) in [(VersionKind::Object, 0), (VersionKind::DeleteMarker, 3)] {
        let (set, objects) = store(Versioning::Suspended).await;
        put(&objects, b"old").await;
        objects.sets.settle().await;
        interrupted(&set, &LEFT, "k", VersionId::NULL, kind).await;
        set_others_offline(&set, true);
        assert!(is_unavailable(get(&objects, None).await));
        for versions in [false, true] {
            assert_eq!(listed(&objects, versions).await, entries(&[("k", size)]));
        }
    }
}

#[tokio::test]
async fn a_null_version_stays_readable_while_its_tags_are_in_doubt() {
    let (set, objects) = store(Versioning::Unversioned).await;
    put(&objects, b"old").await;
    objects.sets.settle().await;
    let mut tagged = Record { acked: false, ballot: objects.clock.tick(Hlc::ZERO), ..record(&objects).await };
    tagged.version.tags = Some(Tags::new(objects.writer.stamp(tagged.ballot), BTreeMap::new()));
    send(&set, &LEFT, &tagged, DriveOp::Accept { record: tagged.clone().into(), shards: Vec::new() }).await;
    set_others_offline(&set, true);
    assert_eq!(get(&objects, None).await.expect("only its tags are in doubt"), b"old");
    assert!(is_unavailable(objects.reader.stat("bucket", "k", VersionId::NULL).await));
}

#[tokio::test]
async fn internal_scans_fail_rather_than_miss_a_version_in_doubt() {
    let (set, objects) = store(Versioning::Enabled).await;
    objects.sets.settle().await;
    let record = interrupted(&set, &LEFT, "k", ID, VersionKind::DeleteMarker).await;
    set_others_offline(&set, true);
    assert!(is_unavailable(objects.reader.versions_after("bucket", None, 9).await));
    assert!(is_unavailable(objects.packs.stretch("bucket", "", None, 9).await));
    assert!(is_unavailable(objects.reader.stat("bucket", "k", ID).await));
    assert!(is_unavailable(
        objects.reader.list_exactly("bucket", ListQuery { limit: 9, ..ListQuery::default() }).await
    ));
    assert!(is_unavailable(objects.sets.scan(record.bucket, "", None, 9, Depth::Few).await));
    assert!(is_unavailable(objects.sets.older_versions(record.bucket, "k", None, 9).await));
}

#[tokio::test]
async fn tags_and_purges_in_doubt_block_no_other_version() {
    let (set, objects) = store(Versioning::Enabled).await;
    let (kept, purged, tagged) = (put(&objects, b"1").await, put(&objects, b"22").await, put(&objects, b"333").await);
    objects.sets.settle().await;
    let (record, stamp) = (record(&objects).await, objects.writer.stamp(objects.clock.tick(Hlc::ZERO)));
    let tags = Some(Tags::new(stamp.clone(), [("a".into(), "b".into())].into()));
    let purge = Version { purges: stamp.into(), ..Version::blank("k", purged.id) };
    for version in [purge, Version { tags: tags.clone(), ..Version::blank("k", tagged.id) }] {
        let op = DriveOp::Join { version: Box::new(version), pending_since: 0, passed: 0, traceparent: None };
        send(&set, &[0], &record, op).await;
    }
    set_others_offline(&set, true);
    let before = set.drives[1].rows();

    assert_eq!(get(&objects, Some(kept.id)).await.expect("nothing about it is in doubt"), b"1");
    assert!(objects.reader.stat("bucket", "k", kept.id).await.is_ok());
    assert_eq!(
        objects.reader.open("bucket", "k", None).await.expect("only its tags are in doubt").version().tags,
        tags
    );
    assert!(is_unavailable(objects.reader.stat("bucket", "k", tagged.id).await), "a peer must not rely on the tags");
    assert!(is_unavailable(get(&objects, Some(purged.id)).await));
    assert_eq!(listed(&objects, true).await, entries(&[("k", 3), ("k", 1)]));
    objects.sets.settle().await;
    assert!(set.drives[1].rows() == before, "readers log nothing");
}

#[tokio::test]
async fn a_bucket_or_upload_in_doubt_blocks_no_read_and_no_listing() {
    let (set, objects) = store(Versioning::Enabled).await;
    put(&objects, b"bytes").await;
    objects
        .operations
        .create_upload("bucket", "k", NewObject::default(), None, None)
        .await
        .expect("four drives answer");
    objects.sets.settle().await;
    for key in objects.sets.scan(BucketId::SYSTEM, "", None, 9, Depth::All).await.expect("four drives answer").keys {
        let mut record = Record { acked: false, ballot: objects.clock.tick(Hlc::ZERO), ..key.records[0].clone() };
        record.version.birth.as_mut().expect("it was written").order.hlc = record.ballot;
        send(&set, &LEFT, &record, DriveOp::Accept { record: record.clone().into(), shards: Vec::new() }).await;
    }
    set_others_offline(&set, true);
    let objects = set.start();
    assert_eq!(get(&objects, None).await.expect("only its bucket is in doubt"), b"bytes");
    assert_eq!(listed(&objects, false).await, entries(&[("k", 5)]));
    assert_eq!(objects.buckets.listed_buckets().await.expect("a read quorum").len(), 1);
    assert_eq!(objects.operations.uploads("bucket", "").await.expect("a read quorum").len(), 1);
    assert!(is_unavailable(objects.buckets.list().await), "garbage collection must not rely on it");
    assert!(is_unavailable(objects.buckets.bucket_by_name("bucket").await), "nor must a write");
}

/// All four drives have stored the attempt, and the process crashes after each step of its withdrawal.
#[tokio::test]
async fn readers_and_the_feed_agree_about_a_withdrawal_that_a_crash_interrupted() {
    for (marked, aborted, is_committed) in [(1, 0, true), (2, 0, false), (2, 1, false), (2, 2, false)] {
        for (is_feed_first, older) in [(false, 0), (true, 0), (false, 6), (true, 6)] {
            let (set, objects) = store(Versioning::Enabled).await;
            for _ in 0..older {
                put(&objects, b"old").await;
            }
            objects.sets.settle().await;
            let record = interrupted(&set, &[0, 1, 2, 3], "k", ID, VersionKind::Object).await;
            send(&set, &LEFT[..marked], &record, DriveOp::Abort { version: MARK, ballot: record.ballot }).await;
            send(&set, &LEFT[..aborted], &record, DriveOp::Abort { version: ID, ballot: record.ballot }).await;
            let case = format!("{marked} marks, {aborted} aborts");
            if is_feed_first {
                let objects = set.start();
                let later = put(&objects, b"later").await.id;
                let (mut ids, mut cursor) = (Vec::new(), None);
                while !ids.contains(&later) {
                    let batch = objects.feed.changes("bucket", cursor.as_ref(), 99).await.expect("four drives answer");
                    ids.extend(batch.events.into_iter().map(|event| event.version.id));
                    cursor = Some(batch.cursor);
                }
                assert_eq!(ids.contains(&ID), is_committed, "{case}");
            }
            for away in [3, 2, 1, 0] {
                match get(&set.start_without(&[away]), Some(ID)).await {
                    Ok(_) => assert!(is_committed, "{case}, without drive {away}"),
                    Err(Error::NoSuchVersion) => assert!(!is_committed, "{case}, without drive {away}"),
                    Err(error) => assert_matches!(error, Error::Unavailable(_), "{error}"),
                }
            }
            assert_eq!(get(&set.start(), Some(ID)).await.is_ok(), is_committed, "{case}");
        }
    }
}

#[tokio::test]
async fn a_reader_withdraws_the_write_of_a_client_that_has_left() {
    let (set, objects) = store(Versioning::Unversioned).await;
    put(&objects, b"old").await;
    objects.sets.settle().await;
    let bucket = objects.buckets.bucket_to_read("bucket").await.expect("it was made").id;
    // The write needs the slow drive, so it is still open when its future is dropped.
    set.drives[3].set_mute(true);
    set.drives[2].disk().set_delay(std::time::Duration::from_secs(3));
    let mut writing = Box::pin(objects.operations.put("bucket", "k", NewObject::default(), body("new")));
    let mut has_ended = false;
    while !has_ended && set.drives[0].read_key(bucket, "k").await.expect("it is online").records.len() < 2 {
        has_ended = (&mut writing).now_or_never().is_some();
        tokio::task::yield_now().await;
    }
    drop(writing);
    set.drives[2].disk().set_delay(std::time::Duration::ZERO);
    set_others_offline(&set, true);
    // On a machine that stalled, the write was acknowledged after all.
    assert_eq!(get(&objects, None).await.expect("it can be decided"), if has_ended { b"new" } else { b"old" });
}
