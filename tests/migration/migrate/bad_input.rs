//! Wrong keys, missing permissions, a misbehaving old store, and the reasons for which a cutover is refused.
use super::whole_path::add_user;
use super::{Stores, contents, create, has_problem, write};
use crate::harness::servers::{self, Endpoint, Fault, Proxy, get};
use hyper::Method;
use isthmus_backend::s3::rest::Rest;
use isthmus_report::migration::Phase;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

async fn behind_proxy() -> (Stores, Proxy) {
    let mut stores = Stores::start().await;
    let proxy = Proxy::start(&stores.from).await;
    stores.from = proxy.endpoint.clone();
    create(&stores.old, "plain").await;
    write(&stores.old, "plain", "first", "text").await;
    (stores, proxy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many commands, and needs MinIO"]
async fn bad_input_is_named_with_its_remedy_and_renewed_keys_take_effect() {
    let (mut stores, proxy) = behind_proxy().await;
    stores.migrate("cutover", 64, "this site has no migration").await;
    stores.migrate("start --bucket absent", 2, "SourceBucketNotFound").await;
    for (fault, reason) in
        [(Fault::Html(200), "SourceInvalid"), (Fault::Error(400, "ExpiredToken"), "CredentialsExpired")]
    {
        proxy.set(move |_| Some(fault));
        for command in ["plan", "start", "start --bucket plain"] {
            stores.migrate(command, 2, reason).await;
        }
    }
    proxy.heal();
    stores.from.secret_key = "a-wrong-secret".into();
    stores.migrate("start", 2, "CredentialsInvalid").await;
    assert_eq!(stores.site.status().await.unwrap().migrations, []);

    // This user may not export the accounts.
    stores.from = add_user(&proxy.endpoint).await;
    let app = Endpoint { url: stores.site.access().url, ..stores.from.clone() }.client().await;
    stores.migrate("start", 1, "AccessDenied").await;
    stores.from = proxy.endpoint.clone();
    proxy.set(|request| request.has("policy").then_some(Fault::Error(403, "AccessDenied")));
    stores.migrate("start --no-accounts", 1, "s3:GetBucketPolicy").await;
    assert!(stores.new.head_bucket().bucket("plain").send().await.is_err(), "no incomplete bucket is exposed");
    let requests = AtomicU64::new(0);
    let is_throttled = move || matches!(requests.fetch_add(1, Ordering::Relaxed), 0 | 3 | 9 | 17 | 20 | 23);
    proxy.set(move |_| is_throttled().then_some(Fault::Error(503, "SlowDown")));
    stores.migrate("start", 0, "SYNCED").await;
    proxy.heal();
    assert_eq!(get(&app, "plain", "first").await, None, "no account was imported");

    fs::write(stores.site.dir.join("refs/secrets").join(stores.name()).join("secretAccessKey"), "revoked").unwrap();
    stores.until("the keys are rejected", |bucket| has_problem(bucket, "CredentialsInvalid")).await;
    let (code, status) = servers::isthmus(&stores.site.dir, &stores.from, &["status"]).await;
    assert!(code == 1 && status.contains("migration of bucket plain"), "{status}");
    let export = Rest::new(&stores.from.settings()).await.unwrap().path(Method::GET, "/minio/admin/v3/export-iam");
    fs::write(stores.site.dir.join("iam.zip"), export.send().await.unwrap().bytes(1 << 20).await.unwrap()).unwrap();
    stores.from = add_user(&proxy.endpoint).await;
    stores.migrate("start --iam-export iam.zip --region eu-test-1", 0, "SYNCED").await;
    write(&app, "plain", "second", "text").await;
    let forwarded = proxy.seen().into_iter().find(|it| it.method == "PUT" && it.path == "/plain/second").unwrap();
    let signature = forwarded.headers["authorization"].to_str().unwrap();
    assert!(signature.contains("Credential=app/") && signature.contains("/eu-test-1/"), "{signature}");

    stores.from = proxy.endpoint.clone();
    create(&stores.old, "taken").await;
    create(&stores.new, "taken").await;
    write(&stores.new, "taken", "own", "text").await;
    stores.migrate("start --bucket taken", 1, "StoreRefused").await;
    stores.migrate("cutover", 64, "bucket taken is not being copied: StoreRefused").await;
    assert_eq!(get(&stores.new, "taken", "own").await.as_deref(), Some("text"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_cutover_is_refused_for_direct_writes_or_differences_and_waits_for_an_upload() {
    let (stores, proxy) = behind_proxy().await;
    let (old, new) = (&stores.old.clone(), &stores.new.clone());
    stores.migrate("start", 0, "SYNCED").await;
    let write_directly = async {
        for number in 0..u64::MAX {
            write(old, "plain", "forgotten-job", &number.to_string()).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        () = write_directly => {}
        text = stores.migrate("cutover", 1, "DirectWrites") => assert!(text.contains("  forgotten-job")),
    }
    stores.site.kill().await;
    stores.site.start().await;
    stores.until("the refusal outlasts a restart", |bucket| bucket.is_refused && bucket.phase == Phase::Synced).await;

    // No repair can remove this difference, because the object cannot be read.
    proxy.set(|request| {
        (request.method == "GET" && request.path == "/plain/archived" && !request.has("tagging"))
            .then_some(Fault::Error(403, "InvalidObjectState"))
    });
    write(old, "plain", "archived", "text").await;
    assert!(stores.migrate("cutover", 1, "Differences").await.contains("  archived: "));
    write(new, "plain", "still", "forwarded").await;
    assert_eq!(get(old, "plain", "still").await.as_deref(), Some("forwarded"));
    proxy.heal();

    let upload = new.create_multipart_upload().bucket("plain").key("open").send().await.unwrap().upload_id;
    let abort = async {
        stores.until("the cutover waits", |bucket| bucket.step.as_deref() == Some("holding writes")).await;
        new.abort_multipart_upload().bucket("plain").key("open").set_upload_id(upload).send().await.unwrap();
    };
    tokio::join!(abort, stores.migrate("cutover", 0, "COMPLETED"));
    assert_eq!(contents(new, "plain").await, contents(old, "plain").await);
}
