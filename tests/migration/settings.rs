//! Copies bucket settings from real servers, and plans their migration.
use crate::harness::servers::{Endpoint, Fault, Minio, Proxy, Seen, ceph, moto, unique, until};
use crate::migration::accounts::fixture::{
    Local, MASTER_KEY, SECRET, add_accounts, as_user, assert_findings, ok, rest, send,
};
use isthmus_backend::migration::plan::{Plan, plan};
use isthmus_backend::migration::settings::{apply, check, read};
use isthmus_backend::s3::rest::Rest;
use serde_json::json;
use storage_object::{DocumentKind, Versioning};
use storage_services::config::{EventReceiverSettings, ReceiverKind, Webhook};

const TAGS: &str = "<Tagging><TagSet><Tag><Key>cost center</Key><Value>a+b=c</Value></Tag></TagSet></Tagging>";
const QUOTA: &str = "PUT /minio/admin/v3/set-bucket-quota?bucket=full";

fn public_policy(bucket: &str) -> String {
    let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{bucket}/*")});
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

fn lifecycle(actions: &[&str]) -> String {
    let rule = |(id, action)| {
        format!(
            "<Rule><ID>rule-{id}</ID><Status>Enabled</Status><Filter><Prefix>{id} &amp; x/</Prefix></Filter>{action}</Rule>"
        )
    };
    format!(
        "<LifecycleConfiguration>{}</LifecycleConfiguration>",
        actions.iter().enumerate().map(rule).collect::<String>()
    )
}

/// Starts MinIO with the buckets `full`, which has every setting, `locked` and `plain`. Also returns a webhook's URL.
async fn minio_with_settings() -> (Minio, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(|| async { "" })).await });
    let minio = Minio::start_with(&[
        ("MINIO_KMS_SECRET_KEY", MASTER_KEY),
        ("MINIO_NOTIFY_WEBHOOK_ENABLE_known", "on"),
        ("MINIO_NOTIFY_WEBHOOK_ENDPOINT_known", &webhook),
        ("MINIO_NOTIFY_WEBHOOK_ENABLE_other", "on"),
        ("MINIO_NOTIFY_WEBHOOK_ENDPOINT_other", &webhook),
    ])
    .await;
    let old = rest(&minio.endpoint).await;
    add_accounts(
        &old,
        json!({
            "policies": {"list": {"Version": "2012-10-17", "Statement": [
                {"Effect": "Allow", "Action": "s3:List*", "Resource": "arn:aws:s3:::*"}]}},
            "users": {"lister": {"secretKey": SECRET, "status": "enabled"}},
            "user_mappings": {"lister": {"policy": "list"}},
        }),
    )
    .await;
    let rules = lifecycle(&[
        "<Expiration><Days>30</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
        "<NoncurrentVersionExpiration><NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
        "<DelMarkerExpiration><Days>9</Days></DelMarkerExpiration>",
    ]);
    for (request, body) in [
        ("PUT /plain", ""),
        ("PUT /full", ""),
        ("PUT /locked x-amz-bucket-object-lock-enabled:true", ""),
        (
            "PUT /locked?object-lock=",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
          <Mode>GOVERNANCE</Mode><Years>2</Years></DefaultRetention></Rule></ObjectLockConfiguration>",
        ),
        (
            "PUT /full?versioning=",
            "<VersioningConfiguration><Status>Enabled</Status><ExcludeFolders>true</ExcludeFolders>\
          </VersioningConfiguration>",
        ),
        (
            "PUT /full?encryption=",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms\
          </SSEAlgorithm><KMSMasterKeyID>main</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule>\
          </ServerSideEncryptionConfiguration>",
        ),
        ("PUT /full?tagging=", TAGS),
        ("PUT /full?lifecycle=", &rules),
        ("PUT /full?policy=", &public_policy("full")),
        (QUOTA, r#"{"quota": 1000000, "quotatype": "hard"}"#),
    ] {
        ok(&old, request, body).await;
    }
    let queues = ["known", "other"].map(|name| {
        format!(
            "<QueueConfiguration><Queue>arn:minio:sqs::{name}:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
         <Event>s3:ObjectAccessed:*</Event></QueueConfiguration>"
        )
    });
    let rules = format!("<NotificationConfiguration>{}</NotificationConfiguration>", queues.concat());
    until("MinIO has loaded its targets", async || send(&old, "PUT /full?notification=", &rules).await.0 == 200).await;
    (minio, webhook)
}

/// Asserts that the response to each GET contains a text.
async fn assert_responses(store: &Rest, bucket: &str, expected: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (query, text) in expected {
        let (_, body) = send(store, &format!("GET /{bucket}?{query}="), "").await;
        if !body.contains(text) {
            wrong.push(format!("{query}: no {text} in {body}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn settings_follow_minio_and_an_unreadable_one_is_an_error() {
    let (minio, webhook) = minio_with_settings().await;
    let kind = ReceiverKind::Webhook(Webhook::to(&webhook));
    let target: EventReceiverSettings = serde_json::from_value(json!({"name": "known", "kind": kind})).unwrap();
    let local = Local::start(|settings| settings.event_receivers.push(target)).await;
    let proxy = Proxy::start(&minio.endpoint).await;
    let old = rest(&proxy.endpoint).await;
    let new = rest(&local.endpoint).await;
    let copy = async |bucket: &str| apply(&read(&old, bucket).await.unwrap(), &local.remote).await;

    let settings = read(&old, "full").await.unwrap();
    let findings = check(&settings, &*local.provisioner).await.unwrap();
    assert!(local.objects.buckets.list().await.unwrap().is_empty());
    assert_eq!(apply(&settings, &*local.provisioner).await.unwrap(), findings);
    assert_findings(
        &findings,
        &[
            ("VersioningOptions", "ExcludeFolders"),
            ("LifecycleChanged", "ExpiredObjectAllVersions"),
            ("LifecycleChanged", "DelMarkerExpiration"),
            ("RuleSkipped", "other:webhook"),
            ("RuleSkipped", "ObjectAccessed"),
        ],
    );
    assert_responses(
        &new,
        "full",
        &[
            ("versioning", "Enabled"),
            ("encryption", ">main<"),
            ("tagging", "a+b=c"),
            ("lifecycle", "<Prefix>0 &amp; x/<"),
            ("lifecycle", "<NewerNoncurrentVersions>3<"),
            ("policy", "s3:GetObject"),
            ("notification", "known:webhook"),
        ],
    )
    .await;
    assert_eq!(local.objects.buckets.bucket_to_read("full").await.unwrap().quota.bytes, Some(1_000_000));
    let written = local.objects.buckets.bucket_documents("full").await.unwrap();
    copy("full").await.unwrap();
    assert_eq!(local.objects.buckets.bucket_documents("full").await.unwrap(), written, "a repeat writes nothing");

    ok(&new, "PUT /locked", "").await;
    copy("locked").await.unwrap();
    assert_responses(&new, "locked", &[("object-lock", "<Years>2<")]).await;
    local.objects.buckets.create_bucket("plain", Versioning::Enabled).await.unwrap();
    assert!(copy("plain").await.unwrap_err().message.contains("versioning"));
    let keyless = Local::start(|settings| settings.encryption_keys_file = None).await;
    assert!(apply(&settings, &keyless.remote).await.unwrap_err().message.contains("encryption"));
    assert!(keyless.objects.buckets.list().await.unwrap().is_empty());

    for query in ["versioning", "object-lock", "policy", "lifecycle", "tagging", "encryption", "notification", "bucket"]
    {
        for (fault, reason) in [
            (Fault::Error(403, "AccessDenied"), "AccessDenied"),
            (Fault::Html(404), "SourceInvalid"),
            (Fault::Html(200), "SourceInvalid"),
        ] {
            proxy.set(move |request: &Seen| request.has(query).then_some(fault));
            assert_eq!(read(&old, "full").await.expect_err(query).reason.word(), reason, "{query}");
        }
    }
    proxy.heal();
    assert_eq!(read(&old, "missing").await.unwrap_err().reason.word(), "SourceBucketNotFound");

    for query in ["encryption", "tagging", "lifecycle", "policy"] {
        ok(&old, &format!("DELETE /full?{query}="), "").await;
    }
    ok(&old, QUOTA, "{}").await;
    ok(&old, "PUT /full?notification=", "<NotificationConfiguration/>").await;
    ok(&old, "PUT /full?versioning=", "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>")
        .await;
    assert_eq!(copy("full").await.unwrap(), []);
    let bucket = local.objects.buckets.bucket_to_read("full").await.unwrap();
    assert_eq!((bucket.versioning, bucket.quota.bytes, bucket.encryption), (Versioning::Suspended, None, None));
    for kind in DocumentKind::ALL {
        assert_eq!(local.objects.buckets.bucket_document("full", kind).await.unwrap(), None, "{kind:?}");
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn the_plan_counts_everything_names_each_problem_and_only_reads() {
    let (minio, _) = minio_with_settings().await;
    let old = rest(&minio.endpoint).await;
    for request in ["PUT /full/a", "PUT /full/a", "DELETE /full/a", "PUT /plain/a%20%2Bb", "PUT /locked/k"] {
        ok(&old, request, "12345").await;
    }
    ok(&old, "PUT /plain/directory", "").await;
    let proxy = Proxy::start(&minio.endpoint).await;
    let watched = rest(&proxy.endpoint).await;
    let all = plan(&watched, &[], None).await.unwrap();
    let sizes =
        all.buckets.iter().map(|bucket| bucket.size.map(|size| (size.versions, size.delete_markers, size.bytes)));
    assert_eq!(sizes.collect::<Vec<_>>(), [Some((2, 1, 10)), Some((1, 0, 5)), Some((2, 0, 5))], "{all}");
    assert!(!all.has_blockers() && all.estimated_seconds.is_some(), "{all}");
    assert_findings(
        &all.findings,
        &[
            ("MasterKeyNeeded", "main"),
            ("MasterKeyNeeded", "2 versions"),
            ("TargetNeeded", "known"),
            ("LifecycleChanged", "rule-2"),
            ("HiddenKeys", "\"directory\""),
        ],
    );
    assert_eq!(serde_json::from_value::<Plan>(json!(all)).unwrap(), all);
    assert!(proxy.seen().iter().all(|request| matches!(request.method.as_str(), "GET" | "HEAD")));

    let restricted = plan(&as_user(&minio.endpoint, "lister").await, &["locked".into()], None).await.unwrap();
    let permissions =
        ["admin:ExportIAM", "admin:GetBucketQuota", "s3:GetBucketPolicy", "s3:GetObject ", "s3:GetObjectTagging"];
    assert_findings(&restricted.findings, &permissions.map(|name| ("AccessDenied", name)));
    assert_eq!(
        plan(&as_user(&minio.endpoint, "unknown").await, &["full".into()], None).await.unwrap_err().reason.word(),
        "CredentialsInvalid"
    );

    proxy.set(|request: &Seen| request.has("versions").then_some(Fault::Html(200)));
    let unknown = plan(&watched, &["plain".into(), "missing".into()], None).await.unwrap();
    assert_findings(&unknown.findings, &[("SourceInvalid", "plain"), ("SourceBucketNotFound", "missing")]);
    assert!(
        unknown.has_blockers() && unknown.buckets[1].size.is_none() && unknown.estimated_seconds.is_none(),
        "{unknown}"
    );
}

/// Copies the settings that MinIO does not have. `actions` are added to a lifecycle rule.
async fn copy_from_s3(endpoint: &Endpoint, actions: &str) -> Vec<isthmus_backend::migration::Finding> {
    let local = Local::start(|_| {}).await;
    let old = rest(endpoint).await;
    let bucket = unique("settings");
    ok(&old, &format!("PUT /{bucket}"), "").await;
    assert_eq!(apply(&read(&old, &bucket).await.unwrap(), &local.remote).await.unwrap(), []);
    for (query, body) in [
        ("tagging", TAGS),
        ("policy", &public_policy(&bucket)),
        ("lifecycle", &lifecycle(&[&format!("<Expiration><Days>90</Days></Expiration>{actions}")])),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin>\
          <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>",
        ),
        (
            "publicAccessBlock",
            "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
          </PublicAccessBlockConfiguration>",
        ),
    ] {
        ok(&old, &format!("PUT /{bucket}?{query}="), body).await;
    }
    let findings = apply(&read(&old, &bucket).await.unwrap(), &local.remote).await.unwrap();
    assert_responses(
        &rest(&local.endpoint).await,
        &bucket,
        &[
            ("tagging", "a+b=c"),
            ("policy", "s3:GetObject"),
            ("lifecycle", "<Days>90<"),
            ("cors", "app.example"),
            ("publicAccessBlock", "<RestrictPublicBuckets>true"),
        ],
    )
    .await;
    ok(&old, &format!("PUT /{bucket}/k"), "text").await;
    let planned = plan(&old, &[bucket], None).await.unwrap();
    assert!(!planned.has_blockers() && planned.estimated_seconds.is_some(), "{planned}");
    assert_findings(&planned.findings, &[("NotMinio", "")]);
    findings
}

#[tokio::test]
#[ignore = "needs moto"]
async fn settings_come_from_aws_s3_without_transitions_to_missing_tiers() {
    let (_server, endpoint) = moto().await;
    let transition = "<Transition><Days>30</Days><StorageClass>GLACIER</StorageClass></Transition>";
    assert_findings(&copy_from_s3(&endpoint, transition).await, &[("RuleSkipped", "without its transitions")]);
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn settings_come_from_ceph() {
    let endpoint = ceph("other");
    assert_eq!(copy_from_s3(&endpoint, "").await, []);
}
