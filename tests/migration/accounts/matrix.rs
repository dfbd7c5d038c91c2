//! Sends the same requests to MinIO under the policies in `policies.json`, and to this store under their translations.
mod admin_protocol;

use super::fixture::{Local, SECRET, add_accounts, as_user, ok, rest, send};
use crate::harness::servers::{Endpoint, Minio};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

const BUCKETS: [&str; 2] = ["data", "app-logs"];
/// The objects in the first directory have the tag `team=red`.
const DIRECTORIES: [&str; 3] = ["data/pub", "data/home", "app-logs/app-logs"];
/// No request changes the result of another. `@` stands for the bucket or directory.
const OF_BUCKET: [&str; 11] = [
    "HEAD /@",
    "GET /@",
    "GET /@?prefix=pub%2F&max-keys=5",
    "GET /@?prefix=home%2F&versions=",
    "GET /@?location=",
    "GET /@?uploads=",
    "GET /@?versioning=",
    "GET /@?policy=",
    "GET /@?acl=",
    "DELETE /@?lifecycle=",
    "DELETE /@",
];
const OF_DIRECTORY: [&str; 12] = [
    "GET /@/k",
    "GET /@/k referer:app",
    "GET /@/k?versionId=null",
    "GET /@/k?tagging=",
    "GET /@/k?tagging=&versionId=null",
    "PUT /@/new",
    "PUT /@/new x-amz-tagging:team=red",
    "PUT /@/new x-amz-tagging:team=blue&cost=1",
    "PUT /@/new x-amz-copy-source:data/home/k?versionId=null",
    "PUT /@/retagged?tagging=",
    "DELETE /@/gone",
    "DELETE /@/gone?versionId=null",
];

#[derive(Deserialize)]
struct Case {
    /// Statements with a Principal are the policy of the bucket `data`, and others that of a user with the case's name.
    statements: Value,
    /// Parts of the requests that only MinIO may allow.
    #[serde(default)]
    narrower: Vec<String>,
}

impl Case {
    fn is_of_bucket(&self) -> bool {
        self.statements[0].get("Principal").is_some()
    }

    fn policy(&self) -> Value {
        json!({"Version": "2012-10-17", "Statement": self.statements})
    }
}

fn cases() -> BTreeMap<String, Case> {
    serde_json::from_slice(&std::fs::read("tests/migration/accounts/policies.json").unwrap()).unwrap()
}

/// Returns the files of an IAM archive that has a user and a policy for each case.
fn accounts_of(cases: &[(String, Case)]) -> Value {
    let mut files = json!({});
    for (name, case) in cases {
        files["policies"][name] = case.policy();
        files["users"][name] = json!({"secretKey": SECRET, "status": "enabled"});
        files["user_mappings"][name] = json!({"policy": name});
    }
    files
}

/// Creates the buckets and objects that the requests name.
async fn fill(stores: [&Endpoint; 2]) {
    for store in stores {
        let client = &rest(store).await;
        for bucket in BUCKETS {
            ok(client, &format!("PUT /{bucket}"), "").await;
        }
        for (path, team) in DIRECTORIES.into_iter().zip(["red", "blue", "blue"]) {
            ok(client, &format!("PUT /{path}/k x-amz-tagging:team={team}"), "text").await;
            ok(client, &format!("PUT /{path}/retagged"), "text").await;
        }
    }
}

fn requests() -> Vec<String> {
    let of_buckets = BUCKETS.iter().flat_map(|bucket| OF_BUCKET.map(|request| request.replace('@', bucket)));
    of_buckets
        .chain(DIRECTORIES.iter().flat_map(|path| OF_DIRECTORY.map(|request| request.replace('@', path))))
        .collect()
}

async fn send_unsigned(store: &Endpoint, request: &str, body: &str) -> u16 {
    let host = store.url.trim_start_matches("http://");
    let words: Vec<&str> = request.split(' ').collect();
    let first = format!("{} {} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {}", words[0], words[1], body.len());
    let text = [&[first.as_str()][..], &words[2..], &["", body][..]].concat().join("\r\n");
    let mut stream = tokio::net::TcpStream::connect(host).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    let line = BufReader::new(stream).lines().next_line().await.unwrap().unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn statuses(store: &Endpoint, user: Option<&str>) -> Vec<u16> {
    const TAGS: &str = "<Tagging><TagSet><Tag><Key>team</Key><Value>red</Value></Tag></TagSet></Tagging>";
    let client = as_user(store, user.unwrap_or("anonymous")).await;
    let mut all = Vec::new();
    for request in requests() {
        let body = if request.contains("retagged") { TAGS } else { "" };
        all.push(match user {
            Some(_) => send(&client, &request, body).await.0,
            None => send_unsigned(store, &request, body).await,
        });
    }
    all
}

async fn differences(name: &str, narrower: &[String], stores: [&Endpoint; 2], user: Option<&str>) -> Vec<String> {
    let (old, new) = tokio::join!(statuses(stores[0], user), statuses(stores[1], user));
    assert!(
        old.contains(&200) || name == "nothing" || user == Some("nothing"),
        "{name} allows nothing at MinIO: {old:?}"
    );
    let mut wrong = Vec::new();
    for (request, (old, new)) in requests().into_iter().zip(old.into_iter().zip(new)) {
        let is_valid = [old, new].iter().all(|status| [200, 204, 403, 404, 409].contains(status));
        let is_excused = new == 403 && narrower.iter().any(|part| request.contains(part));
        if !is_valid || (old == 403) != (new == 403) && !is_excused {
            wrong.push(format!("{name} as {user:?}: {request}: {old} at MinIO, {new} here"));
        }
    }
    wrong
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a large matrix, and needs MinIO"]
async fn a_translated_policy_allows_the_same_requests_as_at_minio() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let local = Local::start(|_| {}).await;
    let stores = [&minio.endpoint, &local.endpoint];
    let old = rest(&minio.endpoint).await;
    fill(stores).await;
    let (of_bucket, of_users): (Vec<_>, Vec<_>) = cases().into_iter().partition(|(_, case)| case.is_of_bucket());
    add_accounts(&old, accounts_of(&of_users)).await;
    isthmus_backend::migration::accounts::import(&old, None, &local.remote).await.unwrap();

    let mut wrong = Vec::new();
    for (name, case) in &of_users {
        wrong.extend(differences(name, &case.narrower, stores, Some(name)).await);
    }
    for (name, case) in &of_bucket {
        ok(&old, "PUT /data?policy=", case.policy().to_string()).await;
        isthmus_backend::migration::settings::apply(
            &isthmus_backend::migration::settings::read(&old, "data").await.unwrap(),
            &local.remote,
        )
        .await
        .unwrap();
        wrong.extend(differences(name, &case.narrower, stores, None).await);
        // That policy is copied unchanged, so signed requests may do what anonymous ones can.
        if name != "mc-anonymous" {
            for user in ["nothing", "everything"] {
                wrong.extend(differences(name, &[], stores, Some(user)).await);
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
