//! Tests `isthmus peer restore` from the copies at external targets, and `isthmus rule verify --content` against them.
use super::clouds::{ACCOUNT, Azurite, set_peer, token};
use super::hiding::read_without_hidden;
use super::plain::{all_ids, write_everything};
use super::site::Rule;
use crate::harness::endpoint::{Endpoint, delete, purge, put, put_parts, read, tag};
use crate::harness::servers::{Minio, Proxy};
use crate::harness::{Site, files};
use aws_sdk_s3::Client;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{BucketVersioningStatus, VersioningConfiguration};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub const RULE: Rule<'static> = Rule { name: "copy", bucket: "orders", peer: "cloud", target: "archive", more: "" };
pub const ORDERS: &str = "{name: orders, versioning: true}";
pub const RESTORE: &str = "peer restore cloud";
const PARTS: [usize; 3] = [5 << 20, 5 << 20, 10];
const CURRENT_KEYS: [&str; 5] = ["described", "overwritten", "b/ü+ %&", "folder/", "parts"];

/// Starts a site with the Peer that `connect` writes and with the rule. Only a test's own commands compare it with the copy.
pub async fn site(dir: &Path, name: &'static str, buckets: &str, rule: Rule<'_>, connect: impl Fn(&Site)) -> Site {
    let site = Site::with_buckets(dir, name, buckets);
    site.edit("site.yaml", "rules_dir:", "proof_pause_seconds: 3600\nrules_dir:");
    connect(&site);
    site.rule(rule);
    site.start().await;
    site.shows("copy", "the rule is active", |link| !link.state.is_empty()).await;
    site
}

/// Waits until the rule has caught up, and checks that the site is healthy and equal to its copy.
pub async fn assert_settles(site: &Site) {
    site.drained("copy").await;
    assert!(site.run("rule verify copy --content", 0).await.starts_with("EQUAL"));
    site.until_succeeds("status").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_version_returns_from_plain_s3_and_none_is_sent_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = Site::with_buckets(dir.path(), "store", "{name: archive, versioning: true}");
    store.start().await;
    let connect = |site: &Site| site.peer("cloud", &store.access(), "AWS");
    let fra = site(dir.path(), "fra", ORDERS, RULE, connect).await;
    write_everything(&fra.s3).await;
    fra.drained("copy").await;

    // A site that has everything gets no second delete marker, although the copy has its own IDs for them.
    assert!(fra.run(RESTORE, 0).await.contains(" 0 versions (0B) fetched"));
    let live = read(&fra.s3, "orders").await;
    assert_eq!(read_without_hidden(&store.s3, "archive", &live).await, live);
    fra.kill().await;

    put(&store.s3, "archive", "theirs", "written at the target").await;
    store.s3.put_object().bucket("archive").key(".isthmus/canary/left").send().await.unwrap();
    let original = read(&store.s3, "archive").await;
    let new = site(dir.path(), "new", "", RULE, connect).await;
    assert!(new.run(RESTORE, 0).await.starts_with("RESTORED  1 bucket from cloud"));
    assert_eq!(read(&new.s3, "orders").await, original);
    let probes = new.s3.list_object_versions().bucket("orders").prefix(".isthmus/").send().await.unwrap();
    assert!(probes.versions().is_empty());
    let head = new.s3.head_object().bucket("orders").key("a").send().await.unwrap();
    assert_eq!(Vec::from_iter(head.metadata().unwrap().keys()), ["colour"]);

    assert_settles(&new).await;
    assert_eq!(read(&store.s3, "archive").await, original);

    // The rule also knows which of the copy's versions a later change concerns.
    let markers = new.s3.list_object_versions().bucket("orders").prefix("a/b").send().await.unwrap();
    purge(&new.s3, "orders", "a/b", markers.delete_markers()[0].version_id().unwrap()).await;
    purge(&new.s3, "orders", "a", &original["a"].objects[1].source_id).await;
    put(&new.s3, "orders", "a", "after the restore").await;
    assert_settles(&new).await;
    let live = read(&new.s3, "orders").await;
    assert_eq!(read_without_hidden(&store.s3, "archive", &live).await, live);
}

pub async fn versioned_bucket(endpoint: &Endpoint) -> Client {
    let s3 = endpoint.client().await;
    s3.create_bucket().bucket("archive").send().await.unwrap();
    let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    s3.put_bucket_versioning().bucket("archive").versioning_configuration(enabled).send().await.unwrap();
    s3
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn a_killed_restore_from_minio_continues_with_what_is_missing() {
    const OBJECTS: usize = 12;
    let (dir, minio) = (tempfile::tempdir().unwrap(), Minio::start().await.expect("MinIO is installed"));
    let there = versioned_bucket(&minio.endpoint).await;
    let fra = site(dir.path(), "fra", ORDERS, RULE, |site| site.peer("cloud", &minio.endpoint, "Auto")).await;
    for number in 0..OBJECTS {
        put(&fra.s3, "orders", &format!("{number}.txt"), &"x".repeat(200_000)).await;
    }
    let parts = put_parts(&fra.s3, "orders", "parts.bin", &PARTS).await;
    tag(&fra.s3, "orders", "parts.bin", &parts, "large").await;
    delete(&fra.s3, "orders", "0.txt").await;
    assert_settles(&fra).await;
    let (original, ids) = (read(&fra.s3, "orders").await, all_ids(&there, "archive").await);
    fra.kill().await;

    let proxy = Proxy::start(&minio.endpoint).await;
    let limited = |site: &Site| {
        site.peer("cloud", &proxy.endpoint, "Auto");
        site.edit("rules/peer-cloud.yaml", "  type: S3\n", "  type: S3\n  bandwidthLimit: 512Ki\n");
    };
    let new = site(dir.path(), "new", "", RULE, limited).await;
    let restored = async || {
        let (_, buckets) = new.try_run("bucket list").await;
        let row = buckets.lines().find_map(|line| line.strip_prefix("orders "));
        row.and_then(|row| row.split_whitespace().next()?.parse::<usize>().ok()).unwrap_or(0)
    };
    let lists = async || new.s3.list_object_versions().bucket("orders").send().await.is_ok();
    let kill = async {
        new.until("some objects are restored", async || restored().await >= 2).await;
        assert!(new.try_run("status").await.1.contains("listings and missing keys get 503"));
        new.kill().await;
    };
    assert_ne!(tokio::join!(new.try_run(RESTORE), kill).0.0, 0);

    new.peer("cloud", &proxy.endpoint, "Auto");
    let requests = proxy.seen().len();
    new.start().await;
    new.until("the restore has continued by itself, and ended", async || lists().await).await;
    let seen = proxy.seen().split_off(requests);
    let downloads = seen.iter().filter(|it| it.method == "GET" && it.has("versionId") && !it.has("tagging"));
    let keys = BTreeSet::from_iter(downloads.map(|it| &it.path).filter(|path| !path.contains("canary")));
    assert!((1..OBJECTS).contains(&keys.len()), "only the missing objects are fetched: {keys:?}");

    assert_eq!(read(&new.s3, "orders").await, original);
    assert_settles(&new).await;
    assert_eq!(all_ids(&there, "archive").await, ids);
}

/// Writes [`CURRENT_KEYS`], and a key that is deleted again.
async fn write_current(s3: &Client) {
    let described = s3.put_object().bucket("orders").key("described").body(b"not really gzip".to_vec().into());
    let described = described.content_type("text/html").content_encoding("gzip").content_language("de");
    let described = described.cache_control("no-store").content_disposition("inline; filename=\"größe.html\"");
    let described = described.expires(DateTime::from_secs(4_000_000_000)).metadata("x-amz-key-v2", "a2V5");
    let described = described.metadata("made-by_me", "=?UTF-8?B?Z3Jvw58=?=").metadata("snake_case", "kept");
    described.tagging("stage=new").send().await.unwrap();
    for key in ["overwritten", "overwritten", "b/ü+ %&", "deleted"] {
        put(s3, "orders", key, key).await;
    }
    put(s3, "orders", "folder/", "").await;
    delete(s3, "orders", "deleted").await;
    put_parts(s3, "orders", "parts", &PARTS).await;
}

/// Returns all that a client reads of the current objects, except their tags.
async fn current(s3: &Client) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for listed in s3.list_objects_v2().bucket("orders").send().await.unwrap().contents() {
        let key = listed.key().unwrap();
        let it = s3.get_object().bucket("orders").key(key).send().await.unwrap();
        let headers = [it.content_type(), it.content_encoding(), it.content_language(), it.content_disposition()];
        let more = [it.cache_control(), it.expires_string(), it.e_tag(), it.version_id()];
        let metadata = BTreeMap::from_iter(it.metadata().into_iter().flatten());
        let description = format!("{headers:?} {more:?} {metadata:?} {:?}", it.last_modified());
        let data = it.body.collect().await.unwrap().into_bytes();
        all.insert(key.to_owned(), format!("{description} {:x?}", <sha2::Sha256 as sha2::Digest>::digest(&data)));
    }
    all
}

/// Runs the command that a failed comparison of the data prints for the key `parts`.
async fn find_and_repair_zeros(site: &Site) {
    site.run("rule verify copy", 0).await;
    let found = site.run("rule verify copy --content", 1).await;
    let line = found.lines().find(|line| line.starts_with("mismatched  parts")).expect(&found);
    let remedy = line.split_once("run: isthmus ").expect(line).1;
    assert!(site.run(remedy, 0).await.starts_with("REPAIRED"));
    assert_settles(site).await;
}

/// Starts Azurite and a site, which copies the objects of [`write_current`] there.
async fn azure_with_copy(dir: &Path) -> (Azurite, Site) {
    let azure = Azurite::start(dir).await;
    azure.send("PUT", "?restype=container", "").await;
    let fra = site(dir, "fra", ORDERS, RULE, |site| connect_azure(site, &azure)).await;
    write_current(&fra.s3).await;
    fra.drained("copy").await;
    (azure, fra)
}

fn connect_azure(site: &Site, azure: &Azurite) {
    files::write_credentials(&site.dir, "keys", ACCOUNT, &token("rwdlt"));
    set_peer(site, &azure.url, "region: azure-blob, credentialsSecretRef: {name: keys}");
}

/// Returns a blob's metadata as headers, without the names that end in `dropped`.
async fn blob_metadata(azure: &Azurite, path: &str, dropped: &str) -> Vec<(String, String)> {
    let blob = azure.send("HEAD", path, "").await;
    let headers = blob.headers().iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
    headers.filter(|(name, _)| name.starts_with("x-ms-meta-") && !name.ends_with(dropped)).collect()
}

async fn put_blob(azure: &Azurite, path: &str, metadata: &[(String, String)], body: &str) {
    let headers = Vec::from_iter(metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    azure.send_with("PUT", path, &headers, body).await;
}

fn zeros() -> String {
    "\0".repeat(PARTS.iter().sum())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn azure_returns_the_originals_and_names_what_is_archived() {
    let dir = tempfile::tempdir().unwrap();
    let (azure, fra) = azure_with_copy(dir.path()).await;
    put_blob(&azure, "/parts", &blob_metadata(&azure, "/parts", "none").await, &zeros()).await;
    find_and_repair_zeros(&fra).await;
    let original = current(&fra.s3).await;
    assert_eq!(original.len(), CURRENT_KEYS.len());
    fra.kill().await;

    let set_tier =
        async |tier| azure.send_with("PUT", "/overwritten?comp=tier", &[("x-ms-access-tier", tier)], "").await;
    let blob_etags = async || {
        let mut etags = Vec::new();
        for path in ["/described", "/overwritten", "/parts"] {
            etags.push(azure.send("HEAD", path, "").await.headers()["etag"].clone());
        }
        etags
    };
    set_tier("Archive").await;
    let new = site(dir.path(), "new", "", RULE, |site| connect_azure(site, &azure)).await;
    let partial = new.run(RESTORE, 1).await;
    assert!(partial.starts_with("PARTIAL  bucket orders: 1 version not restored"), "{partial}");
    assert!(partial.contains("not restored  orders/overwritten") && partial.contains("tier to Hot"), "{partial}");
    new.until_degraded("run `isthmus peer restore cloud").await;

    set_tier("Hot").await;
    let before = blob_etags().await;
    assert!(new.run(RESTORE, 0).await.contains(" 1 version (11B) fetched, 5 objects compared"));
    assert_eq!(current(&new.s3).await, original);
    let tags = new.s3.get_object_tagging().bucket("orders").key("described").send().await.unwrap();
    assert_eq!(Vec::from_iter(tags.tag_set().iter().map(|tag| (tag.key(), tag.value()))), [("stage", "new")]);

    assert_settles(&new).await;
    assert_eq!(blob_etags().await, before, "nothing is uploaded again");
    delete(&new.s3, "orders", "described").await;
    new.drained("copy").await;
    assert_eq!(azure.send("HEAD", "/described", "").await.status(), 404);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn edited_metadata_is_found_and_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let (azure, fra) = azure_with_copy(dir.path()).await;
    let original = blob_metadata(&azure, "/described", "none").await;

    put_blob(&azure, "/described?comp=metadata", &blob_metadata(&azure, "/described", "snake_case").await, "").await;
    let mut of_empty = blob_metadata(&azure, "/folder/", "none").await;
    of_empty.push(("x-ms-meta-added".into(), "there".into()));
    put_blob(&azure, "/folder/?comp=metadata", &of_empty, "").await;

    let found = fra.run("rule verify copy --content", 1).await;
    assert!(found.contains("the metadata snake_case differs at the target"), "{found}");
    assert!(found.contains("the metadata added differs at the target"), "{found}");

    assert!(fra.run("rule verify copy --content --repair", 0).await.starts_with("REPAIRED"));
    assert_settles(&fra).await;
    assert_eq!(blob_metadata(&azure, "/described", "none").await, original);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn damaged_blobs_are_not_restored_even_from_a_copy_without_records() {
    let dir = tempfile::tempdir().unwrap();
    let (azure, fra) = azure_with_copy(dir.path()).await;
    for key in ["old-intact", "old-zeros"] {
        put_parts(&fra.s3, "orders", key, &PARTS).await;
    }
    fra.drained("copy").await;
    let original = current(&fra.s3).await;
    fra.kill().await;

    // Earlier releases wrote the same blobs without the record.
    for path in ["/described", "/old-intact", "/old-zeros"] {
        put_blob(&azure, &format!("{path}?comp=metadata"), &blob_metadata(&azure, path, "record").await, "").await;
    }
    for (path, data) in [("/parts", zeros()), ("/old-zeros", zeros()), ("/overwritten", "OVERWRITTEN".into())] {
        put_blob(&azure, path, &blob_metadata(&azure, path, "none").await, &data).await;
    }
    let new = site(dir.path(), "new", "", RULE, |site| connect_azure(site, &azure)).await;
    let partial = new.run(RESTORE, 1).await;
    assert!(partial.starts_with("PARTIAL  bucket orders: 3 versions not restored"), "{partial}");

    // The site lists a part of the bucket only on an operator's word.
    assert!(new.s3.list_objects_v2().bucket("orders").send().await.is_err());
    new.until_degraded("isthmus failover confirm --accept-incomplete").await;
    new.run("failover confirm --accept-incomplete", 0).await;
    let restored = current(&new.s3).await;
    assert_eq!(Vec::from_iter(restored.keys()), ["b/ü+ %&", "described", "folder/", "old-intact"]);
    assert_eq!(restored["old-intact"], original["old-intact"]);
    for name in ["x-amz-key-v2", "made_by_me", "snake_case"] {
        assert!(restored["described"].contains(name), "{name} in {}", restored["described"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn google_returns_the_originals_unless_their_data_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    let google = Site::with_buckets(dir.path(), "google", "{name: archive, versioning: false}");
    google.edit("site.yaml", "store:\n", "store:\n  region: google-storage\n");
    google.start().await;
    let region = aws_sdk_s3::config::Region::new("google-storage");
    let there = Client::from_conf(google.s3.config().to_builder().region(region).build());
    let connect = |site: &Site| {
        files::write_credentials(&site.dir, "hmac", &google.access_key, &google.secret_key);
        set_peer(site, &google.endpoint, "region: google-storage, credentialsSecretRef: {name: hmac}");
    };
    let rule = Rule { more: "  replicate: {tags: Disabled}\n", ..RULE };
    let fra = site(dir.path(), "fra", ORDERS, rule, connect).await;
    write_current(&fra.s3).await;
    fra.drained("copy").await;

    let metadata = there.head_object().bucket("archive").key("parts").send().await.unwrap().metadata;
    let damage = there.put_object().bucket("archive").key("parts").set_metadata(metadata);
    damage.body(zeros().into_bytes().into()).send().await.unwrap();
    let new = site(dir.path(), "new", "", rule, connect).await;
    let partial = new.run(RESTORE, 1).await;
    assert!(partial.contains("not restored  orders/parts") && partial.contains("checksum"), "{partial}");

    find_and_repair_zeros(&fra).await;
    let original = current(&fra.s3).await;
    fra.kill().await;
    new.run(RESTORE, 0).await;
    assert_eq!(current(&new.s3).await, original);
    assert_settles(&new).await;

    assert!(new.run("peer restore cloud --bucket other", 1).await.contains("add the ReplicationRule"));
}
