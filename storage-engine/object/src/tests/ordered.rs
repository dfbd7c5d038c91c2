//! Tests of the ordered change feed in particular situations. `tests/growth/ordered.rs` has the seeded simulation.
use super::*;
use crate::ordered::{OrderedBatch, Setting};
use crate::recovery_window::{Free, WITH_KEPT};
use std::time::Duration;
use storage_core::feed::Cursor;
use storage_core::feed::delivery::Progress;
use storage_model::version::Hlc;

async fn follow(objects: &Objects, consumer: &str) -> Hlc {
    objects.feed.register("bucket", consumer, true).await.expect("W");
    objects.feed.set_order("bucket", consumer, Setting::Ordered).await.expect("W")
}

async fn write(objects: &Objects, key: &str) -> VersionId {
    let written = objects.operations.put("bucket", key, NewObject::default(), body("bytes")).await.expect("W");
    objects.sets.settle().await;
    written.version.id
}

async fn purge(objects: &Objects, key: &str, id: VersionId) {
    objects.operations.delete("bucket", key, Some(id), Conditions::default(), false).await.expect("W");
    objects.sets.settle().await;
}

async fn tag(objects: &Objects, key: &str) {
    objects.operations.set_tags("bucket", key, None, [("a".into(), "b".into())].into(), None).await.expect("W");
    objects.sets.settle().await;
}

async fn read(objects: &Objects, cursor: Option<&Cursor>, limit: usize) -> OrderedBatch {
    let reading = Box::pin(objects.feed.ordered_changes("bucket", "peer", cursor, limit));
    tokio::time::timeout(Duration::from_mins(1), reading).await.expect("a change waits").expect("R")
}

/// Reads in batches of one until there are `count` cuts, and describes the changes between them.
async fn cuts(objects: &Objects, count: usize) -> Vec<String> {
    let describe = |version: &Version| match version {
        _ if !version.purges.is_empty() => format!("purge {}", version.key),
        _ if !version.later_guards.is_empty() => format!("lock {}", version.key),
        _ if version.tags.as_ref().is_some_and(|tags| !tags.set.is_empty()) => format!("tag {}", version.key),
        _ => version.key.clone(),
    };
    let (mut found, mut cursor) = (Vec::new(), None::<Cursor>);
    while found.len() < count {
        let OrderedBatch { batch, cuts, .. } = read(objects, cursor.as_ref(), 1).await;
        let names: Vec<_> = batch.events.iter().map(|event| describe(&event.version)).collect();
        let mut from = 0;
        for cut in cuts.into_iter().filter(|cut| *cut > 0) {
            found.push(names[from..cut].join(" + "));
            from = cut;
        }
        cursor = Some(batch.cursor);
    }
    found
}

/// Frees all that may be freed, and returns whether a link can still read the version of `data`.
async fn is_kept(objects: &Objects, id: VersionId, memory_bytes: usize) -> bool {
    Box::pin(objects.feed.free_sent(memory_bytes)).await.expect("W");
    Box::pin(objects.windows.expire(Duration::from_mins(1))).await.expect("W");
    objects.sets.settle().await;
    Collector::with_grace(objects.clone(), Duration::ZERO).collect().await.expect("all drives answer");
    match objects.reader.version_range(&format!("bucket{WITH_KEPT}"), "data", id, 0..5).await {
        Err(Error::NoSuchVersion) => return false,
        body => assert_eq!(body.expect("R").try_collect::<Vec<Bytes>>().await.expect("k shards").concat(), b"bytes"),
    }
    true
}

async fn commit_all(objects: &Objects, consumer: &str) {
    objects.feed.commit("bucket", consumer, &objects.feed.end(), &objects.feed.end()).await.expect("W");
}

#[tokio::test]
async fn a_tag_or_lock_does_not_move_data_behind_its_commit() {
    let set = Set::new();
    let objects = set.start();
    objects.buckets.create_locked_bucket("bucket").await.expect("W");
    follow(&objects, "peer").await;
    write(&objects, "data").await;
    write(&objects, "commit").await;
    tag(&objects, "data").await;
    write(&objects, "next").await;
    objects.operations.set_hold("bucket", "data", None, true, None).await.expect("W");
    objects.sets.settle().await;
    assert_eq!(cuts(&set.start(), 5).await, ["data", "commit", "tag data", "next", "lock data"]);
}

#[tokio::test]
async fn purged_data_is_kept_until_every_ordered_consumer_has_passed_it_or_left() {
    let (set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    follow(&objects, "other").await;
    objects.feed.register("bucket", "unordered", true).await.expect("W");
    let id = write(&objects, "data").await;
    write(&objects, "commit").await;
    purge(&objects, "data", id).await;
    let objects = set.start();
    assert!(is_kept(&objects, id, usize::MAX).await);
    assert_eq!(cuts(&objects, 3).await, ["data", "commit", "purge data"]);
    commit_all(&objects, "peer").await;
    assert!(is_kept(&objects, id, usize::MAX).await);
    objects.feed.deregister("bucket", "other").await.expect("W");
    assert!(!is_kept(&objects, id, usize::MAX).await);

    let id = write(&objects, "data").await;
    commit_all(&objects, "peer").await;
    purge(&objects, "data", id).await;
    assert_eq!(objects.system.documents("unsent/").await.expect("R").len(), 1, "a sent version needs no note");
}

#[tokio::test]
async fn only_the_slowest_consumer_loses_its_order_when_the_budget_runs_out() {
    let (set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    let since = follow(&objects, "fast").await;
    let id = write(&objects, "data").await;
    write(&objects, "commit").await;
    purge(&objects, "data", id).await;
    commit_all(&objects, "fast").await;
    assert!(!is_kept(&objects, id, 0).await);
    let objects = set.start();
    assert_eq!(follow(&objects, "fast").await, since);
    let OrderedBatch { batch, ordered_from, .. } = read(&objects, None, 10).await;
    let changes = Vec::from_iter(batch.events.iter().map(|it| (&*it.version.key, it.version.max_hlc() < ordered_from)));
    assert_eq!(changes, [("commit", true), ("data", true)], "the commit without its data, and then the purge");
}

#[tokio::test]
async fn a_batch_from_another_site_is_never_cut() {
    let (set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    let id = write(&objects, "before").await;
    let begun = objects.sets.clock.tick(Hlc::ZERO);
    write(&objects, "commit").await;
    purge(&objects, "before", id).await;
    write(&objects, "data").await;
    objects.feed.note_batch(objects.buckets.bucket_to_read("bucket").await.expect("R").id, begun).await.expect("W");
    tag(&objects, "data").await;
    objects.feed.free_sent(usize::MAX).await.expect("W");
    assert_eq!(cuts(&set.start(), 3).await, ["before", "commit + purge before + data", "tag data"]);
}

#[tokio::test]
async fn a_state_is_delivered_while_all_drives_that_located_it_are_offline() {
    let (set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    write(&set.start_without(&[0]), "data").await;
    write(&set.start(), "commit").await;
    tag(&set.start_without(&[1]), "data").await;
    // Drive 1 gets the tag by a repair, which moves its entry too.
    let objects = set.start();
    let tagged = objects.reader.open("bucket", "data", None).await.expect("R").record.clone();
    objects.sets.first().join_components(tagged.bucket, tagged.version.clone(), |_| 0).await.expect("W");
    objects.sets.settle().await;
    assert_eq!(cuts(&set.start_without(&[2, 3]), 2).await, ["data", "commit"]);
}

#[tokio::test]
async fn a_long_backlog_is_as_old_as_its_first_change_even_if_that_was_tagged_last() {
    let (_set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    write(&objects, "k").await;
    let since = record(&objects).await.pending_since;
    while objects.sets.clock.now_millis() <= since {
        tokio::task::yield_now().await;
    }
    for number in 0..260 {
        write(&objects, &number.to_string()).await;
    }
    tag(&objects, "k").await;
    let backlog = objects.feed.backlog("bucket", None, &Default::default()).await.expect("R");
    assert_eq!(backlog.oldest_pending_since, Some(since));
}

#[tokio::test]
async fn the_order_restarts_once_after_an_earlier_release_has_run_the_link() {
    let (set, objects) = store(Versioning::Enabled).await;
    let since = follow(&objects, "peer").await;
    objects.feed.commit_progress("bucket", "peer", None, Progress::default()).await.expect("W");
    objects.sets.settle().await;
    let objects = set.start();
    assert_eq!(follow(&objects, "peer").await, since);

    // That release saves the same report only if it differs from the saved one.
    let mut saved = objects.system.documents("consumer/").await.expect("R").remove(0);
    let marked = saved.content.fields.insert("progress".into(), serde_json::to_string(&Progress::default()).unwrap());
    assert_ne!(serde_json::from_str::<Progress>(&marked.unwrap()).unwrap(), Progress::default());
    objects.system.put_document(&saved.key, &saved.content).await.expect("W");
    write(&objects, "k").await;
    let objects = set.start();
    let restarted = follow(&objects, "peer").await;
    assert!(restarted > record(&objects).await.ballot);
    assert_eq!(follow(&objects, "peer").await, restarted);
}

#[tokio::test]
async fn freeing_counts_the_versions_that_are_still_unsent() {
    let (_set, objects) = store(Versioning::Enabled).await;
    follow(&objects, "peer").await;
    for key in ["sent", "unsent"] {
        commit_all(&objects, "peer").await;
        purge(&objects, key, write(&objects, key).await).await;
    }
    for dry_run in [true, false] {
        let request = Free { bucket: "bucket".into(), before_millis: u64::MAX, dry_run, after: None };
        let freed = Box::pin(objects.windows.free(request)).await.expect("W");
        assert_eq!((freed.versions, freed.unsent), (2, 1));
    }
}
