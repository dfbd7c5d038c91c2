use super::ring::{SEGMENT_BYTES, SEGMENTS};
use super::*;
use crate::fixture::{Set, body};
use crate::metadata::system::document::DocumentContent;
use crate::{Conditions, NewObject, Objects, Versioning};

fn ann() -> DeleteAuthor {
    DeleteAuthor::Client { user: Some("ann".into()), access_key: Some("ann-1".into()), address: "10.0.0.1".into() }
}

fn record(time_millis: u64, key: &str, by: DeleteAuthor) -> DeleteRecord {
    DeleteRecord { time_millis, key: key.into(), version_id: None, effect: DeleteEffect::MarkerAdded, by }
}

async fn search(objects: &Objects, prefix: &str, exact: bool) -> Vec<DeleteRecord> {
    let query = DeleteQuery { bucket: "box".into(), prefix: prefix.into(), exact, ..DeleteQuery::default() };
    objects.audit.delete_log().search(&query).await.unwrap()
}

#[tokio::test]
async fn the_golden_head_is_read_with_the_records_of_a_later_release() {
    let lines = "XY5BCsMgEEX3Pcas01KzzGXE6A8MMSOoKQ0hd89IaSFlVv+N8307VV5gF46RCw2moxkbDeRdpY5eyIWTWA6KZI1RGaYJvmr+LgMi\
        KoKuRr3caWZpz31kSCtZC7JmJ6LBeY9S7OcTRXfTYAhZqRLzfLQxdBy3/arWX9V+Gmmygne1G1z+d8hpTE1B3AJtz33rPQE=";
    let fields = [("first", "0"), ("next", "0"), ("lines", lines)].map(|(name, text)| (name.into(), text.into()));
    let objects = Set::new().start();
    let content = DocumentContent { fields: fields.into(), ..Default::default() };
    objects.system.put_document("delete-log/head/box/clients", &content).await.unwrap();

    let known = DeleteRecord {
        version_id: Some("null".into()),
        effect: DeleteEffect::VersionDeleted,
        ..record(1, "cat", ann())
    };
    let later = DeleteRecord { effect: DeleteEffect::Other, ..record(2, "cat", DeleteAuthor::Unknown) };
    assert_eq!(search(&objects, "cat", true).await, [known, later]);
}

#[tokio::test]
async fn only_a_delete_with_an_author_and_an_effect_is_recorded() {
    let objects = Set::new().start();
    objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for key in ["a\"\n", "b"] {
        objects.operations.put("box", key, NewObject::default(), body("data")).await.unwrap();
    }
    let delete =
        |key: &'static str| Box::pin(objects.operations.delete("box", key, None, Conditions::default(), false));
    with_author(ann(), delete("a\"\n")).await.unwrap();
    with_author(DeleteAuthor::Erase, delete("a\"\n")).await.unwrap();
    delete("b").await.unwrap();

    for (prefix, exact, count) in [("", false, 1), ("a\"", false, 1), ("a\"\n", true, 1), ("a", true, 0)] {
        let authors = Vec::from_iter(search(&objects, prefix, exact).await.into_iter().map(|it| it.by));
        assert_eq!(authors, vec![ann(); count], "{prefix}");
    }
}

#[tokio::test]
async fn records_wait_for_the_drives_and_outlive_a_restart() {
    let set = Set::new();
    let without_quorum = set.start_without(&[0, 1, 2]);
    without_quorum.audit.delete_log().enqueue("box", &record(1, "cat", ann()));
    without_quorum.audit.delete_log().flush().await.unwrap_err();
    assert!(without_quorum.audit.delete_log().queue.lock().bytes > 0);

    let objects = set.start();
    for _ in 0..2 {
        objects.audit.delete_log().enqueue("box", &record(1, "cat", ann()));
        objects.audit.delete_log().flush().await.unwrap();
    }
    assert_eq!(objects.audit.delete_log().queue.lock().bytes, 0);
    assert_eq!(search(&set.start(), "cat", true).await, [record(1, "cat", ann())]);
}

#[tokio::test]
async fn the_log_is_bounded_in_size_and_age_and_expiry_displaces_no_client() {
    let objects = Set::new().start();
    let log = objects.audit.delete_log();
    log.enqueue("box", &record(0, "by-hand", ann()));
    let key = |number: u64| format!("{number:01000}");
    let count = (SEGMENTS + 3) * (SEGMENT_BYTES / 1000) as u64;
    for number in 0..count {
        log.enqueue("box", &record(number, &key(number), DeleteAuthor::Lifecycle { rule: None }));
    }
    log.flush().await.unwrap();

    let stored = async || objects.system.documents(PREFIX).await.unwrap().len() as u64;
    let has = async |key: &str| !search(&objects, key, true).await.is_empty();
    assert_eq!(stored().await, SEGMENTS + 2);
    assert!(has("by-hand").await && !has(&key(0)).await && has(&key(count - 200)).await);

    log.expire(count - 100).await.unwrap();
    assert!(!has("by-hand").await && !has(&key(count - 101)).await && has(&key(count - 100)).await);
    log.expire(count).await.unwrap();
    assert_eq!(stored().await, 0);
}

#[tokio::test]
async fn a_command_is_recorded_once_unless_it_is_a_dry_run() {
    let objects = Set::new().start();
    let commands = [
        ("EraseObjects", "bucket=box&dry_run=true&key=a"),
        ("EraseObjects", "bucket=box&dry_run=false&key=a"),
        ("EraseObjects", "bucket=box&key=a&step=x"),
        ("PlanRestore", "bucket=box&into=box"),
        ("StartRestore", "bucket=box&into=other"),
        ("StartRestore", "bucket=other&into=box"),
    ];
    for (time, (operation, target)) in (0..).zip(commands) {
        objects.audit.delete_log().record_command(operation, target, time, ann);
    }
    let found = Vec::from_iter(search(&objects, "a", true).await.iter().map(|it| (it.time_millis, it.effect)));
    assert_eq!(found, [(1, DeleteEffect::EraseStarted), (5, DeleteEffect::RestoreStarted)]);
}
