//! Tests the `store` configuration keys and the StoreUser fields from an S3 client's point of view.
use super::{add, add_credentials, patch, read};
use crate::harness::Site;
use crate::harness::fleet::s3::{Miss, miss};
use crate::harness::fleet::{BUCKET, Fleet, SECRET_KEY};
use crate::integrations::events::until;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::Credentials;
use aws_sdk_s3::types::ObjectOwnership;
use serde_json::{Value as Json, json};
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const OTHER_SECRET: &str = "the-other-secret-key";
const PAST: &str = "2020-01-01T00:00:00Z";

/// Whether a key may read an object, write to `ann/`, and write elsewhere.
async fn permissions(site: &Site, access_key: &str, secret_key: &str) -> [bool; 3] {
    let credentials = Credentials::new(access_key, secret_key, None, None, "tests");
    let client = Client::from_conf(site.s3().client.config().to_builder().credentials_provider(credentials).build());
    let put = async |key: &str| client.put_object().bucket(BUCKET).key(key).send().await.map(drop).map_err(miss);
    let get = client.get_object().bucket(BUCKET).key("object").send().await.map(drop).map_err(miss);
    [get, put("ann/new").await, put("new").await].map(|outcome| match outcome {
        Ok(()) => true,
        Err(Miss::Refused(403, _)) => false,
        Err(other) => panic!("{access_key}: {other:?}"),
    })
}

fn allow_put(keys: &str) -> Json {
    json!({"Version": "2012-10-17",
        "Statement": [{"Effect": "Allow", "Action": "s3:PutObject", "Resource": format!("arn:aws:s3:::{BUCKET}/{keys}")}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configured_users_and_store_users_get_the_permissions_of_their_fields() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    site.write("other-secret", OTHER_SECRET);
    let other_keys = json!([{"access_key": "second", "secret_key_file": "other-secret"},
        {"access_key": "second-expired", "secret_key_file": "other-secret", "expires": PAST}]);
    let users = [
        json!({"access_key": "writer", "other_keys": other_keys}),
        json!({"access_key": "reader", "policies": ["readonly"]}),
        json!({"access_key": "key-of-ann", "name": "ann", "groups": ["team"]}),
        json!({"access_key": "key-of-bob", "name": "bob", "groups": ["team"]}),
        json!({"access_key": "expired", "expires": PAST}),
        json!({"access_key": "disabled", "disabled": true}),
    ];
    let users = users.map(|user| super::merged(user, json!({"secret_key_file": "secret-key"})));
    let store = json!({"users": users, "groups": [{"name": "team", "policies": ["own-prefix"]},
            {"name": "readers", "policies": ["readonly"]}],
        "policies": [{"name": "own-prefix", "document": allow_put("${aws:username}/*")}]});
    patch(site, "site.yaml", json!({"store": store}));
    for (name, spec) in [
        ("resource-writer", json!({"policies": ["writeonly"]})),
        ("resource-member", json!({"groups": ["readers"]})),
        ("resource-inline", json!({"policy": allow_put("ann/*").to_string()})),
        ("resource-disabled", json!({"policies": ["writeonly"], "disabled": true})),
        (
            "resource-expired",
            json!({"policies": ["writeonly"], "keys": [{"secretRef": {"name": "resource-expired"}, "expires": PAST}]}),
        ),
    ] {
        add_credentials(site, name, name, OTHER_SECRET);
        add(site, "StoreUser", name, super::merged(json!({"keys": [{"secretRef": {"name": name}}]}), spec));
    }
    site.start().await;
    site.s3().put("object", "content".into()).await.expect("write an object");
    until("the store has the StoreUsers", site, async || {
        let listed = site.cli(&["user", "list"]).await;
        String::from_utf8_lossy(&listed.stdout).contains("resource-writer")
    })
    .await;
    for (access_key, secret_key, expected) in [
        ("writer", SECRET_KEY, [true; 3]),
        ("writer", OTHER_SECRET, [false; 3]),
        ("second", OTHER_SECRET, [true; 3]),
        ("second-expired", OTHER_SECRET, [false; 3]),
        ("reader", SECRET_KEY, [true, false, false]),
        ("key-of-ann", SECRET_KEY, [false, true, false]),
        ("key-of-bob", SECRET_KEY, [false; 3]),
        ("expired", SECRET_KEY, [false; 3]),
        ("disabled", SECRET_KEY, [false; 3]),
        ("resource-writer", OTHER_SECRET, [false, true, true]),
        ("resource-member", OTHER_SECRET, [true, false, false]),
        ("resource-inline", OTHER_SECRET, [false, true, false]),
        ("resource-disabled", OTHER_SECRET, [false; 3]),
        ("resource-expired", OTHER_SECRET, [false; 3]),
    ] {
        assert_eq!(permissions(site, access_key, secret_key).await, expected, "{access_key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buckets_drives_and_the_audit_log_are_as_configured() {
    const AUDIT_FILE: &str = "audit-20240101T000000.jsonl";
    const DAY_SECONDS: i64 = 86_400;
    let fleet = Fleet::write(&["fra"], 4).await;
    let site = &fleet.sites[0];
    site.write(&format!("audit-files/{AUDIT_FILE}"), "{}\n");
    let store = json!({"parity": 0, "object_ownership": "ObjectWriter",
        "audit_dir": "audit-files", "audit_bucket": {"name": "trail", "keep_days": 7},
        "buckets": [{"name": "plain"}, {"name": "versioned", "versioning": true},
            {"name": "locked", "versioning": true, "object_lock": true},
            {"name": "small", "quota_bytes": "1Ki"}, {"name": "few", "quota_objects": 1}]});
    patch(site, "site.yaml", json!({"store": store}));
    site.start().await;
    let client = site.s3().client;

    until("the store reports its drives", site, async || site.status().await.is_ok_and(|r| r.store.is_some())).await;
    let report = site.status().await.expect("the site runs").store.expect("it was reported");
    assert_eq!((report.drives.len(), report.write_quorum), (4, 4), "without parity, a write needs every drive");

    // Whether the bucket is versioned, whether it has Object Lock, and how many of three objects it accepts.
    for (bucket, expected) in [
        ("plain", (false, false, 3)),
        ("versioned", (true, false, 3)),
        ("locked", (true, true, 3)),
        ("small", (false, false, 2)),
        ("few", (false, false, 1)),
    ] {
        let versioning = client.get_bucket_versioning().bucket(bucket).send().await.expect("the bucket exists");
        let is_locked = client.get_object_lock_configuration().bucket(bucket).send().await.is_ok();
        let mut accepted = 0;
        for key in ["a", "b", "c"] {
            let put = client.put_object().bucket(bucket).key(key).body(vec![0; 500].into());
            accepted += usize::from(put.send().await.is_ok());
        }
        assert_eq!((versioning.status.is_some(), is_locked, accepted), expected, "{bucket}");
    }

    client.create_bucket().bucket("created").send().await.expect("create a bucket");
    let controls = client.get_bucket_ownership_controls().bucket("created").send().await.expect("read its ownership");
    assert_eq!(
        controls.ownership_controls.expect("it has one").rules[0].object_ownership,
        ObjectOwnership::ObjectWriter
    );

    let head = async || client.head_object().bucket("trail").key(AUDIT_FILE).send().await;
    until("the audit file is moved to its bucket", site, async || head().await.is_ok()).await;
    let retained_until = head().await.expect("it is there").object_lock_retain_until_date.expect("it is retained");
    let retained_seconds = retained_until.secs() - (SystemClock.now_millis() / 1000).cast_signed();
    assert_eq!((retained_seconds + DAY_SECONDS / 2) / DAY_SECONDS, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_beyond_connections_max_waits_for_a_free_connection() {
    let fleet = Fleet::write(&["fra"], 1).await;
    let site = &fleet.sites[0];
    patch(site, "site.yaml", json!({"store": {"limits": {"connections_max": 1}}}));
    site.start().await;
    let address = read(site, "ports.json")["s3"].as_str().expect("the S3 address").to_owned();
    // The first connection keeps its slot, because its request is incomplete.
    let mut first = TcpStream::connect(&address).await.expect("connect");
    first.write_all(b"GET / HTTP/1.1\r\n").await.expect("begin a request");
    let mut second = TcpStream::connect(&address).await.expect("connect");
    second.write_all(format!("GET / HTTP/1.1\r\nhost: {address}\r\n\r\n").as_bytes()).await.expect("send a request");
    assert!(timeout(Duration::from_millis(500), second.read_u8()).await.is_err(), "it was answered beyond the limit");
    drop(first);
    timeout(Duration::from_mins(1), second.read_u8()).await.expect("it is served now").expect("an answer");
}
