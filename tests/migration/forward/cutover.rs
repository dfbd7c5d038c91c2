//! Holds, the conditions of a cutover, and what restarts and takeovers do to them.
use super::{Rig, one_part, response, text_of};
use crate::harness::servers::{isthmus, until};
use bytes::Bytes;
use futures::StreamExt;
use isthmus_backend::Error;
use isthmus_backend::{ObjectOperations, Store};
use std::assert_matches;
use std::time::Duration;
use storage_core::percent::encode_component;
use storage_object::migration::{HOLD_MILLIS_MAX, MigrationPhase, MigrationRequest, MigrationStatus};
use tokio::time::timeout;

/// How long a request must stay unanswered to count as held.
const HELD: Duration = Duration::from_millis(300);

async fn hold(rig: &Rig, millis: u64, uploads_only: bool) -> MigrationStatus {
    rig.ask(MigrationRequest::Hold { revision: rig.status().await.revision, millis, uploads_only }).await
}

fn complete(seen: &MigrationStatus) -> MigrationRequest {
    MigrationRequest::Complete { revision: seen.revision, compared: seen.mark.clone(), abandon_uploads: false }
}

async fn assert_refused(rig: &Rig, request: MigrationRequest, part: &str) {
    let answer = rig.store.migration("box", request).await;
    assert_matches!(&answer, Err(Error::Conflict(why)) if why.contains(part), "{part}: {answer:?}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_cutover_needs_an_unbroken_hold_and_fails_no_request() {
    let rig = Rig::start(1).await;
    let pages = paginate(&rig).await;
    assert_refused(&rig, complete(&rig.status().await), "hold").await;

    // A hold ends by itself.
    let expired = hold(&rig, 300, false).await;
    let late = rig.new.expect("PUT /box/late", "late text", 200, "").await;
    assert_refused(&rig, complete(&expired), "hold has ended").await;

    // A restart ends it too. The credentials and the open uploads survive.
    let id = rig.new.send("POST /box/parts?uploads", "").await.element("UploadId");
    let aborted = rig.new.send("POST /box/aborted?uploads", "").await.element("UploadId");
    rig.old.expect(&format!("DELETE /old/aborted?uploadId={aborted}"), "", 204, "").await;
    let broken = hold(&rig, HOLD_MILLIS_MAX, false).await;
    rig.nodes[0].kill().await;
    rig.nodes[0].spawn();
    let new = &rig.new;
    until("the store is back", async || rig.store.migrations().await.is_ok()).await;
    let part = new.expect(&format!("PUT /box/parts?partNumber=1&uploadId={id}"), "part", 200, "").await;
    assert_refused(&rig, complete(&broken), "hold has ended").await;
    assert!(rig.ask(MigrationRequest::Written { since: broken.mark }).await.written.unwrap().has_overflowed);
    let uploads = rig.ask(MigrationRequest::Uploads).await.uploads.unwrap();
    assert_eq!(uploads.iter().map(|upload| upload.key.as_str()).collect::<Vec<_>>(), ["parts"]);
    assert_refused(&rig, complete(&hold(&rig, HOLD_MILLIS_MAX, false).await), "uploads").await;

    let back = rig.ask(MigrationRequest::RollBack { revision: rig.status().await.revision }).await;
    new.expect("PUT /box/back", "after the rollback", 200, "").await;
    rig.old.expect("GET /old/back", "", 200, "after the rollback").await;
    let request = MigrationRequest::Hold { revision: back.revision, millis: 1, uploads_only: false };
    assert_refused(&rig, request, "rolled back").await;
    rig.begin("box", &rig.proxy.endpoint, "old").await.unwrap();

    // New uploads wait while the open one finishes.
    let since = hold(&rig, HOLD_MILLIS_MAX, true).await.mark;
    let mut next_upload = Box::pin(new.expect("POST /box/next?uploads", "", 200, ""));
    assert!(timeout(HELD, &mut next_upload).await.is_err());
    new.expect(&format!("POST /box/parts?uploadId={id}"), &one_part(part.header("etag")), 200, "").await;

    let (body, stream) = futures::channel::mpsc::unbounded::<std::io::Result<Bytes>>();
    body.unbounded_send(Ok("a".into())).unwrap();
    let slow = tokio::spawn(response(new.request("PUT /box/slow").stream(stream.boxed(), 2)));
    until("a write is in flight", async || rig.status().await.writes_in_flight == 1).await;
    let held = hold(&rig, HOLD_MILLIS_MAX, false).await;
    let mut waiting = Box::pin(new.expect("PUT /box/waiting", "local text", 200, ""));
    assert!(timeout(HELD, &mut waiting).await.is_err());
    new.expect("GET /box/late", "", 200, "late text").await;
    assert_refused(&rig, complete(&held), "in flight").await;
    body.unbounded_send(Ok("b".into())).unwrap();
    assert_eq!(slow.await.unwrap().status, 200);
    assert_refused(&rig, complete(&held), "after the comparison").await;
    let drained = rig.ask(MigrationRequest::Written { since }).await;
    assert_eq!(drained.written.as_ref().unwrap().keys, ["parts", "slow"]);
    let completed = rig.ask(complete(&drained)).await;
    assert_eq!(completed.phase, MigrationPhase::Completed);

    let forwarded = rig.proxy.seen().len();
    waiting.await;
    new.expect("GET /box/waiting", "", 200, "local text").await;
    new.expect(&format!("GET /box/next?uploadId={}", next_upload.await.element("UploadId")), "", 200, "").await;
    new.expect(&format!("GET /box/waiting?versionId={}", late.header("x-amz-version-id")), "", 404, "NoSuchVersion")
        .await;
    new.expect("PUT /box/a%20%26%2B0", "", 200, "").await;
    for second_page in pages {
        new.expect(&second_page, "", 200, "0</Key>").await;
    }
    assert_eq!(rig.proxy.seen().len(), forwarded);
    assert_refused(&rig, MigrationRequest::RollBack { revision: completed.revision }, "completed").await;
}

/// Lists one entry at a time in each way, and returns the request for each second page.
async fn paginate(rig: &Rig) -> Vec<String> {
    for key in ["a%20%26%2B", "b/1", "b/2", "c", "c"] {
        rig.old.expect(&format!("PUT /old/{key}"), "x", 200, "").await;
    }
    let token = [("NextContinuationToken", "continuation-token")];
    let mut second_pages = Vec::new();
    for (query, markers, entries) in [
        ("list-type=2", &token[..], 4),
        ("list-type=2&delimiter=%2F&encoding-type=url", &token[..], 3),
        ("delimiter=%2F", &[("NextMarker", "marker")][..], 3),
        ("versions", &[("NextKeyMarker", "key-marker"), ("NextVersionIdMarker", "version-id-marker")][..], 5),
    ] {
        let mut requests = vec![format!("GET /box?max-keys=1&{query}")];
        let mut count = 0;
        while requests.len() < 10 {
            let page = rig.new.expect(requests.last().unwrap(), "", 200, "").await;
            count += page.elements("Key").len() + page.elements("CommonPrefixes").len();
            if page.element("IsTruncated") != "true" {
                break;
            }
            let value = |element: &str| encode_component(&page.element(element).replace("&amp;", "&"));
            let next: Vec<String> =
                markers.iter().map(|(element, name)| format!("&{name}={}", value(element))).collect();
            requests.push(format!("{}{}", requests[0], next.concat()));
        }
        assert_eq!(count, entries, "{requests:#?}");
        second_pages.push(requests.swap_remove(1));
    }
    second_pages
}

#[tokio::test]
#[ignore = "release: large objects, and needs MinIO"]
async fn a_follower_forwards_large_bodies_and_a_takeover_breaks_the_hold() {
    let rig = Rig::start(4).await;
    let args = ["storage", "move-primary", "n1", "--site", "n0.yaml"];
    until("n1 is the primary", async || isthmus(rig.dir.path(), &rig.endpoint, &args).await.0 == 0).await;
    let answers = async |rig: &Rig| {
        rig.new.send("PUT /box/probe", "x").await.status == 200
            && rig.store.migration("box", MigrationRequest::Status).await.is_ok()
    };
    until("n0 follows n1", async || answers(&rig).await).await;
    let data = text_of(5 << 20);
    rig.new.expect("PUT /box/large", &data, 200, "").await;
    rig.old.expect("HEAD /old/large", "", 200, "content-length: 5242880").await;
    rig.new.expect("PUT /local/copy\nx-amz-copy-source: box/large", "", 200, "").await;
    for head in ["GET /box/large", "GET /local/copy"] {
        assert!(rig.new.expect(head, "", 200, "").await.text == data, "{head}");
    }
    let held = hold(&rig, HOLD_MILLIS_MAX, false).await;
    rig.nodes[1].kill().await;
    until("another node takes over", async || answers(&rig).await).await;
    assert_refused(&rig, complete(&held), "hold has ended").await;
    assert!(rig.store.list_versions("box", None, 1).await.unwrap().is_empty());

    let held = hold(&rig, HOLD_MILLIS_MAX, false).await;
    let mut waiting = Box::pin(rig.new.expect("PUT /box/waiting", &data, 200, ""));
    assert!(timeout(HELD, &mut waiting).await.is_err());
    rig.ask(complete(&held)).await;
    waiting.await;
    assert_eq!(rig.store.versions_of("box", "waiting").await.unwrap().len(), 1);
}
