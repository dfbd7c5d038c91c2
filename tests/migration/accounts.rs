//! Imports the accounts of a real MinIO, and checks that each key may do the same at both stores.
pub mod fixture;
mod matrix;

use crate::harness::servers::{Endpoint, Fault, Minio, Proxy, Seen};
use fixture::{Local, SECRET, add_accounts, as_user, assert_findings, ok, rest, send};
use isthmus_backend::migration::accounts::{EXPORT_BYTES_MAX, import, release};
use isthmus_backend::{AccountRequest, Administration};
use serde_json::{Value, json};

fn allow(action: &str, resource: &str) -> Value {
    let statement = json!({"Effect": "Allow", "Action": [action], "Resource": [format!("arn:aws:s3:::{resource}")]});
    json!({"Version": "2012-10-17", "Statement": [statement]})
}

fn accounts() -> Value {
    let user = json!({"secretKey": SECRET, "status": "enabled"});
    let key = |access_key: &str, parent: &str, policy: Value| {
        json!({"accessKey": access_key, "secretKey": SECRET, "parent": parent, "sessionPolicy": policy,
            "status": "on"})
    };
    let mut expiring = key("expiring", "ann", allow("s3:*", "*"));
    expiring["expiration"] = json!((jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24)).to_string());
    let mut locked_out = key("locked-out", "ann", Value::Null);
    locked_out["expiration"] = expiring["expiration"].clone();
    json!({
        "policies": {"own prefix!": allow("s3:*", "data/${aws:username}/*"), "diagnostics": allow("s3:PutObject", "*")},
        "users": {"ann": user, "bob": user, "eve": user, "a:b": user, "admin": user, "nobody": user,
            "writer": user, "operator": user},
        "groups": {"team a": {"status": "enabled", "members": ["a:b", "bob"]}, "old": {"status": "enabled", "members": ["eve"]}},
        "user_mappings": {
            "ann": {"policy": "readwrite"}, "eve": {"policy": "readonly"}, "admin": {"policy": "readonly"},
            "writer": {"policy": "diagnostics"}, "operator": {"policy": "consoleAdmin"},
        },
        "group_mappings": {"team a": {"policy": "own prefix!"}},
        "svcaccts": {
            "ann-all": key("ann-all", "ann", Value::Null),
            "ann-read": key("ann-read", "ann", allow("s3:GetObject", "*")),
            "bob-wide": key("bob-wide", "bob", allow("s3:*", "*")),
            "admin-app": key("admin-app", "admin", Value::Null),
            "root-all": key("root-all", "tester", Value::Null),
            "root-read": key("root-read", "tester", allow("s3:GetObject", "*")),
            "expiring": expiring,
            "locked-out": locked_out,
        },
    })
}

const PROBES: [&str; 4] = ["GET /data/k", "PUT /data/k", "PUT /data/bob/k", "PUT /data/a%3Ab/k"];

/// Asserts which of the [`PROBES`] each key may send to each store.
async fn assert_access(stores: &[&Endpoint], expected: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (index, store) in stores.iter().enumerate() {
        for (access_key, expected) in expected {
            let client = as_user(store, access_key).await;
            let mut seen = String::new();
            for probe in PROBES {
                seen += &match send(&client, probe, "").await {
                    (200, _) => "y".to_owned(),
                    (403, _) => "-".to_owned(),
                    other => format!("{other:?}"),
                };
            }
            if seen != *expected {
                wrong.push(format!("{access_key} at store {index}: {seen} instead of {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn applications_keep_their_keys_and_a_repeated_import_follows_minio() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let local = Local::start(|_| {}).await;
    let proxy = Proxy::start(&minio.endpoint).await;
    let old = rest(&proxy.endpoint).await;
    let admin = rest(&local.endpoint).await;
    let store = &local.remote;
    let both = [&minio.endpoint, &local.endpoint];
    let list = async || store.administer(AccountRequest::List).await.unwrap().accounts.unwrap();
    for client in [&old, &admin] {
        ok(client, "PUT /data", "").await;
        ok(client, "PUT /data/k", "").await;
    }
    add_accounts(&old, accounts()).await;

    let summary = import(&old, None, store).await.unwrap();
    assert_eq!((summary.users, summary.groups, summary.service_accounts), (9, 2, 8), "{summary:#?}");
    assert_findings(&summary.findings, &[("KeyExists", "admin"), ("Renamed", "a:b"), ("Renamed", "diagnostics")]);
    let expected = [
        ("ann", "yyyy"),
        ("ann-all", "yyyy"),
        ("ann-read", "y---"),
        ("bob", "--y-"),
        ("bob-wide", "--y-"),
        ("a:b", "---y"),
        ("eve", "y---"),
        ("nobody", "----"),
        ("writer", "-yyy"),
        ("admin-app", "y---"),
        ("root-all", "yyyy"),
        ("root-read", "y---"),
        ("expiring", "yyyy"),
        ("locked-out", "----"),
    ];
    assert_access(&both, &expected).await;
    ok(&admin, "PUT /data/k", "").await;
    ok(&rest(&Endpoint { url: local.endpoint.url.clone(), ..minio.endpoint.clone() }).await, "PUT /data/k", "").await;
    let first = list().await;
    let expiring = first.users.iter().flat_map(|user| &user.keys).filter(|key| key.ends_millis.is_some());
    assert_eq!(expiring.map(|key| key.access_key.as_str()).collect::<Vec<_>>(), ["expiring", "locked-out"]);
    assert!(
        first
            .policies
            .iter()
            .all(|policy| !policy.name.ends_with("readwrite") && !policy.name.ends_with("consoleAdmin"))
    );

    // Neither a repeat nor a failure changes anything.
    let response = old.path(hyper::Method::GET, "/minio/admin/v3/export-iam").send().await.unwrap();
    let file = response.bytes(EXPORT_BYTES_MAX).await.unwrap();
    assert_eq!(import(&old, Some(&file[..]), store).await.unwrap(), summary);
    assert_eq!(import(&old, Some(&file[..file.len() / 2]), store).await.unwrap_err().reason.word(), "ExportInvalid");
    let denied = import(&as_user(&proxy.endpoint, "ann").await, None, store).await.unwrap_err();
    assert!(denied.message.contains("admin:ExportIAM"), "{denied}");
    proxy.set(|request: &Seen| request.path.ends_with("export-iam").then_some(Fault::Html(200)));
    assert_eq!(import(&old, None, store).await.unwrap_err().reason.word(), "SourceInvalid");
    proxy.heal();
    assert_eq!(list().await, first);

    ok(&old, "DELETE /minio/admin/v3/remove-user?accessKey=writer", "").await;
    ok(&old, "DELETE /minio/admin/v3/delete-service-account?accessKey=root-read", "").await;
    ok(&old, "PUT /minio/admin/v3/set-user-status?accessKey=ann&status=disabled", "").await;
    ok(&old, "PUT /minio/admin/v3/set-group-status?group=old&status=disabled", "").await;
    add_accounts(&old, json!({"policies": {"own prefix!": allow("s3:GetObject", "*")}})).await;
    import(&old, None, store).await.unwrap();
    assert_access(&both, &["writer", "root-read", "ann", "ann-all", "eve"].map(|key| (key, "----"))).await;
    assert_access(&both, &["bob", "bob-wide", "a:b"].map(|key| (key, "y---"))).await;

    // An administrator is not mistaken for the root user.
    let summary = import(&as_user(&proxy.endpoint, "operator").await, None, store).await.unwrap();
    assert_findings(&summary.findings, &[("RootKeyMissing", ""), ("ParentUnknown", "root-all")]);

    let disable = || store.administer(AccountRequest::DisableUser { user: "bob".into(), disabled: true });
    assert!(disable().await.unwrap_err().to_string().contains("MinIO"));
    release(&proxy.endpoint.url, store).await.unwrap();
    disable().await.unwrap();
    import(&old, None, store).await.unwrap();
    assert_access(&[&local.endpoint], &[("bob", "----"), ("bob-wide", "----"), ("a:b", "y---")]).await;
}
