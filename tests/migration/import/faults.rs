//! Imports under kills, a failing source, suspensions and local changes.
use super::fixture::{Fixture, LOCAL, SCANS, downloads, is_download, write};
use crate::harness::servers::{Endpoint, Fault, Minio, Proxy, Seen, delete, purge, put, read, tag, until};
use isthmus_journal::Journal;
use isthmus_journal::sqlite::SqliteJournal;
use std::fs;

#[tokio::test]
#[ignore = "needs MinIO"]
async fn kills_and_a_lost_journal_lose_and_repeat_nothing() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let proxy = Proxy::start(&minio.endpoint).await;
    let fixture = Fixture::start(&minio.endpoint, true).await;
    let (source, bucket) = (fixture.source.clone(), fixture.bucket.clone());
    fixture.peer(&proxy.endpoint, SCANS);
    fixture.rule("");
    let tagged = put(&source, &bucket, "tagged", "text").await;
    for round in 0..3 {
        tag(&source, &bucket, "tagged", &tagged, &format!("round{round}")).await;
        for number in 0..10 {
            put(&source, &bucket, &format!("k{number}"), &format!("{round}")).await;
        }
        delete(&source, &bucket, "k0").await;
        until("the round is being copied", async || downloads(&proxy, "/k") > round * 10).await;
        fixture.site.kill().await;
        fixture.site.start().await;
    }
    fixture.assert_same().await;

    let before = downloads(&proxy, "/k");
    fixture.site.lose_journal().await;
    tag(&source, &bucket, "tagged", &tagged, "afterwards").await;
    fixture.site.start().await;
    fixture.assert_same().await;
    assert_eq!(downloads(&proxy, "/k"), before);

    fs::remove_file(fixture.site.dir.join("rules/rule.yaml")).unwrap();
    until("the link has ended", async || fixture.site.log().contains("Removed an import")).await;
    fixture.holds("tagged", Some("text")).await;
    fixture.site.kill().await;
    let journal = SqliteJournal::open(&fixture.site.dir.join("journal.sqlite")).await.unwrap();
    assert!(journal.catalogs().list().await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "release: long retry intervals, and needs MinIO"]
async fn an_unreadable_source_is_a_condition_and_deletes_nothing() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let proxy = Proxy::start(&minio.endpoint).await;
    let fixture = Fixture::start(&minio.endpoint, false).await;
    write(&fixture.source, &fixture.bucket, "kept", Some("text")).await;
    fixture.peer(&Endpoint { secret_key: "a-wrong-key".into(), ..proxy.endpoint.clone() }, SCANS);
    fixture.rule("");
    fixture.condition("CredentialsInvalid").await;
    fixture.peer(&proxy.endpoint, SCANS);
    fixture.assert_same().await;

    let cases: [(fn(&Seen) -> bool, Fault, &str); 6] = [
        (is_download, Fault::Error(403, "AccessDenied"), "AccessDenied"),
        (|_| true, Fault::Error(400, "ExpiredToken"), "CredentialsExpired"),
        (|request| request.has("versions"), Fault::Error(403, "AccessDenied"), "AccessDenied"),
        (|_| true, Fault::Html(200), "InvalidResponse"),
        (|_| true, Fault::Error(404, "NoSuchBucket"), "SourceBucketNotFound"),
        (|_| true, Fault::Error(503, "SlowDown"), "EndpointBusy"),
    ];
    for (applies, fault, reason) in cases {
        proxy.set(move |request| applies(request).then_some(fault));
        write(&fixture.source, &fixture.bucket, "new", Some(reason)).await;
        fixture.condition(reason).await;
        assert_ne!(fixture.run("status").await.0, 0, "{reason}");
        assert!(read(&fixture.local, LOCAL).await.contains_key("kept"), "{reason}");
    }
    assert_eq!(fixture.run("rule verify import --repair").await.0, 2);
    proxy.heal();
    fixture.assert_same().await;
    fixture.site.shows("import", "no condition", |link| link.conditions.is_empty()).await;
}

#[tokio::test]
#[ignore = "release: waits for scans, and needs MinIO"]
async fn deletes_and_writes_wait_for_a_suspended_rule() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let fixture = Fixture::start(&minio.endpoint, true).await;
    let (source, bucket) = (&fixture.source, fixture.bucket.as_str());
    let mut versions = Vec::new();
    for key in ["a", "b", "c", "d", "e", "f"] {
        versions.push((key, put(source, bucket, key, "text").await));
        delete(source, bucket, key).await;
    }
    fixture.peer(&minio.endpoint, "{}");
    fixture.rule("");
    fixture.assert_same().await;

    assert_eq!(fixture.run("rule suspend import").await.0, 0);
    fixture.site.shows("import", "the suspension", |link| link.state == "suspended").await;
    for (key, id) in &versions {
        purge(source, bucket, key, id).await;
    }
    put(source, bucket, "late", "text").await;
    fixture.site.shows("import", "the backlog", |link| link.backlog_versions == Some(7)).await;
    fixture.holds("late", None).await;
    assert_eq!(read(&fixture.local, LOCAL).await.values().flat_map(|key| &key.objects).count(), 6);

    assert_eq!(fixture.run("rule resume import").await.0, 0);
    fixture.assert_same().await;
    fixture.holds("late", Some("text")).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn verify_names_the_side_that_differs_and_repair_keeps_local_writes() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let fixture = Fixture::start(&minio.endpoint, false).await;
    for key in ["lost", "tagged"] {
        write(&fixture.source, &fixture.bucket, key, Some("text")).await;
    }
    fixture.peer(&minio.endpoint, "{}");
    fixture.rule("");
    fixture.assert_same().await;
    write(&fixture.local, LOCAL, "lost", None).await;
    write(&fixture.local, LOCAL, "own", Some("text")).await;
    tag(&fixture.local, LOCAL, "tagged", "null", "local").await;

    let (code, output) = fixture.run("rule verify import").await;
    for line in ["DIFFERENT  copy from old", "missing here  lost", "missing at peer  own", "mismatched  tagged"] {
        assert!(code == 1 && output.contains(line), "{output}");
    }
    let (_, output) = fixture.run("rule verify import --repair").await;
    assert!(output.contains("repaired 2") && output.contains("missing at peer  own"), "{output}");
    write(&fixture.local, LOCAL, "own", None).await;
    fixture.assert_same().await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn verify_fails_while_an_import_without_deletes_serves_a_deleted_object() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let fixture = Fixture::start(&minio.endpoint, true).await;
    let (source, bucket) = (&fixture.source, fixture.bucket.as_str());
    put(source, bucket, "report", "one").await;
    fixture.peer(&minio.endpoint, SCANS);
    fixture.rule("replicate: {deleteMarkers: Disabled}");
    fixture.assert_same().await;

    delete(source, bucket, "report").await;
    let (code, output) = fixture.run("rule verify import").await;
    assert!(code == 1 && output.contains("DIFFERENT") && output.contains("does not import deletes"), "{output}");
    fixture.holds("report", Some("one")).await;

    // Only the histories differ once the key is written again.
    put(source, bucket, "report", "two").await;
    fixture.holds("report", Some("two")).await;
    until("the verdict passes", async || fixture.run("rule verify import").await.0 == 0).await;
}
