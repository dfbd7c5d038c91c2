//! A failing old store costs retries or a 503, and never a duplicate or a false "not found".
use super::{Rig, text_of};
use crate::harness::servers::{Endpoint, Fault};
use isthmus_backend::Error;
use isthmus_backend::ObjectOperations;
use std::assert_matches;
use storage_object::migration::MigrationRequest;

#[tokio::test]
#[ignore = "needs MinIO"]
async fn only_safe_requests_are_repeated_and_setup_errors_are_503() {
    let rig = Rig::start(1).await;
    let Rig { new, old, proxy, .. } = &rig;
    let since = rig.status().await.mark;
    let large = text_of(300_000);
    for (fault, head, body, status, part) in [
        (Fault::Error(503, "SlowDown"), "PUT /box/a", "text", 200, ""),
        (Fault::LoseResponse, "PUT /box/b", "text", 503, "may have taken effect"),
        (Fault::Html(200), "PUT /box/c", "text", 503, "not valid S3"),
        (Fault::Error(503, "SlowDown"), "PUT /box/d", large.as_str(), 503, "had no effect"),
        (Fault::Error(200, "InternalError"), "PUT /box/e\nx-amz-copy-source: box/a", "", 503, "InternalError"),
        (Fault::Reset, "GET /box/a", "", 200, "text"),
        (Fault::Html(404), "HEAD /box/a", "", 200, "content-length: 4"),
        (Fault::Html(200), "GET /box", "", 200, "<Key>a<"),
        (Fault::Error(404, "NoSuchBucket"), "GET /box/a", "", 503, "must exist"),
        (Fault::Error(403, "AccessDenied"), "GET /box/a", "", 503, "lack a permission"),
        (Fault::Error(400, "ExpiredToken"), "DELETE /box/a", "", 503, "have expired"),
    ] {
        let mut once = Some(fault);
        proxy.set(move |_| once.take());
        new.expect(head, body, status, part).await;
    }
    assert_eq!(old.send("GET /old?versions", "").await.elements("Key"), ["a", "b"], "one version each");
    let status = rig.ask(MigrationRequest::Written { since }).await;
    assert_eq!(status.written.unwrap().unknown, ["b", "c", "e"]);
    assert!(status.last_error.unwrap().contains("ExpiredToken") && status.old.keys.is_none());

    // Wrong credentials neither create a bucket nor replace working ones.
    let wrong = Endpoint { secret_key: "a-wrong-secret".into(), ..proxy.endpoint.clone() };
    for bucket in ["box", "other"] {
        let error = rig.begin(bucket, &wrong, "old").await.unwrap_err();
        assert!(error.to_string().contains("credentials"), "{error}");
    }
    new.expect("HEAD /other", "", 404, "").await;
    new.expect("GET /box/a", "", 200, "text").await;

    new.expect("PUT /local/own", "own text", 200, "").await;
    assert_matches!(rig.begin("local", &proxy.endpoint, "old").await, Err(Error::Conflict(_)));
    assert_matches!(rig.begin("box", &proxy.endpoint, "another").await, Err(Error::Conflict(_)));
    new.expect("GET /local/own", "", 200, "own text").await;
    assert_eq!(rig.store.migrations().await.unwrap().len(), 1);

    // This happens if the old store's DNS name is moved to the new store before the cutover.
    new.expect("PUT /loop", "", 200, "").await;
    rig.begin("loop", &rig.endpoint, "loop").await.unwrap();
    new.expect("GET /loop/a", "", 503, "forwards this bucket too").await;
}
