//! Tests the catalog of an external bucket against real servers, through the library.
use crate::harness::servers::*;
use aws_sdk_s3::Client;
use aws_sdk_s3::types::{ObjectLockLegalHold, ObjectLockLegalHoldStatus};
use futures::{StreamExt, TryStreamExt};
use isthmus_backend::external::events::EventSettings;
use isthmus_backend::external::{Depth, ExternalStore, Problem, Purpose, Settings, is_provisional};
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{Cursor, Error, Interest};
use isthmus_journal::Journal;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, ManualClock, SystemClock};
use storage_model::version::{Birth, Origin, Version, VersionId};

/// A bucket that a client writes directly, and that the catalog reads through a proxy.
struct Fixture {
    bucket: String,
    client: Client,
    proxy: Proxy,
    journal: Arc<dyn Journal>,
    store: Arc<ExternalStore>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new(endpoint: &Endpoint, has_lock: bool) -> Fixture {
        let bucket = unique("catalog");
        let client = endpoint.client().await;
        let create = client.create_bucket().bucket(&bucket);
        create.set_object_lock_enabled_for_bucket(has_lock.then_some(true)).send().await.unwrap();
        let proxy = Proxy::start(endpoint).await;
        let dir = tempfile::tempdir().unwrap();
        let journal =
            isthmus_journal::open(&isthmus_journal::Settings::Sqlite(dir.path().join("journal"))).await.unwrap();
        let rest = Rest::new(&proxy.endpoint.settings()).await.unwrap();
        let settings =
            Settings { rest, dialect: None, scan_interval: Duration::from_hours(1), events: EventSettings::Listen };
        let store = open(settings, &journal, Arc::new(SystemClock));
        Fixture { bucket, client, proxy, journal, store, _dir: dir }
    }

    async fn write(&self, key: &str, text: &'static str) {
        self.store.rest().object(hyper::Method::PUT, &self.bucket, key).bytes(text.into()).send().await.unwrap();
    }

    async fn remove(&self, key: &str) {
        self.client.delete_object().bucket(&self.bucket).key(key).send().await.unwrap();
    }

    async fn scan(&self) -> Cursor {
        self.store.scan(&self.bucket, Depth::Attributes).await.unwrap();
        self.store.head(&self.bucket).await.unwrap()
    }

    async fn failure(&self) -> String {
        Problem::of(&self.store.scan(&self.bucket, Depth::Listing).await.unwrap_err()).reason.to_string()
    }

    async fn versions(&self, key: &str) -> Vec<Version> {
        self.store.versions_of(&self.bucket, key).await.unwrap()
    }

    async fn records(&self) -> Vec<Version> {
        self.store.stretch(&self.bucket, "", None, 5000).await.unwrap().versions
    }

    async fn prepared(&self) -> Vec<Version> {
        let mut all = self.store.list_versions(&self.bucket, None, 100).await.unwrap();
        for version in &mut all {
            *version = self.store.prepare(&self.bucket, version).await.unwrap();
            assert!(!is_provisional(version));
        }
        all
    }

    async fn text(&self, key: &str, id: VersionId) -> String {
        let body = self.store.read_version(&self.bucket, key, id).await.unwrap();
        String::from_utf8(body.try_collect::<Vec<_>>().await.unwrap().concat()).unwrap()
    }
}

fn open(settings: Settings, journal: &Arc<dyn Journal>, clock: Arc<dyn Clock>) -> Arc<ExternalStore> {
    ExternalStore::new("test", Purpose::Import, Origin::new("old"), settings, journal.clone(), clock)
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_peer_hears_only_of_changed_buckets_until_the_replicator_restarts() {
    use isthmus_backend::ObjectOperations;
    let minio = Minio::start().await.expect("MinIO is installed");
    let f = Fixture::new(&minio.endpoint, false).await;
    f.store.forget_settings("earlier");
    let first = f.store.activity("", Duration::ZERO).await.unwrap().unwrap();
    f.store.forget_settings("later");
    let next = f.store.activity(&first.token, Duration::ZERO).await.unwrap().unwrap();
    assert_eq!((first.is_complete, next.is_complete), (false, true));
    assert_eq!(next.settings, ["later"]);
    let restarted = open(f.store.settings(), &f.journal, Arc::new(SystemClock));
    assert!(!restarted.activity(&next.token, Duration::ZERO).await.unwrap().unwrap().is_complete);
}

async fn history_is_kept_and_rebuilt(endpoint: &Endpoint, parts: &[usize], may_join_parts: bool) {
    let f = Fixture::new(endpoint, true).await;
    let (client, bucket, key) = (&f.client, f.bucket.as_str(), "a +&%ä");
    let first = put(client, bucket, key, "one").await;
    let second = put(client, bucket, key, "two").await;
    tag(client, bucket, key, &second, "early").await;
    let marker = delete(client, bucket, key).await;
    if !parts.is_empty() {
        put_parts(client, bucket, "parts", parts).await;
    }
    let head = f.scan().await;
    let all = f.prepared().await;
    let births = |all: &[Version]| all.iter().map(|version| version.birth.clone().unwrap()).collect::<Vec<_>>();
    let before = births(&all);
    assert!(all[0].is_delete_marker());
    assert_eq!([f.text(key, all[1].id).await, f.text(key, all[2].id).await], ["two", "one"]);
    assert_eq!(all[1].tags.as_ref().unwrap().set["stage + more"], "early");
    assert_eq!((&*before[1].metadata["colour"], &*before[1].headers["cache-control"]), ("blue", "max-age=7"));
    let sizes: Vec<_> =
        before[3..].iter().flat_map(|birth| &birth.parts).map(|part| part.size_bytes as usize).collect();
    assert!(sizes == parts || may_join_parts && sizes == [parts.iter().sum::<usize>()], "{sizes:?}");
    assert_eq!(f.scan().await, head, "nothing has changed");

    f.store.forget(bucket).await.unwrap();
    assert_matches!(f.store.changes(bucket, Some(&head), 9).await, Err(Error::Expired));
    let head = f.scan().await;
    assert_eq!(births(&f.prepared().await), before);

    purge(client, bucket, key, &marker).await;
    purge(client, bucket, key, &first).await;
    tag(client, bucket, key, &second, "late").await;
    let hold = ObjectLockLegalHold::builder().status(ObjectLockLegalHoldStatus::On).build();
    client.put_object_legal_hold().bucket(bucket).key(key).version_id(&second).legal_hold(hold).send().await.unwrap();
    assert!(f.scan().await.has_passed(&head));
    let events = f.store.changes(bucket, Some(&head), 9).await.unwrap().events;
    let purges: Vec<_> =
        events.iter().map(|event| event.version.purged().map(|stamp| stamp.removes_marker())).collect();
    assert_eq!(purges, [Some(false), None, Some(true)]);
    assert!(events[1].version.guards().is_held());
    assert_eq!(events[1].version.tags.as_ref().unwrap().set["stage + more"], "late");
    assert!(f.proxy.seen().iter().all(|request| request.method == "GET" || request.method == "HEAD"));
}

async fn null_versions_are_pinned_and_their_tombstones_expire(endpoint: &Endpoint) {
    let f = Fixture::new(endpoint, false).await;
    f.store.register(&f.bucket, "link", true).await.unwrap();
    f.write("k", "one").await;
    f.scan().await;
    let old = f.versions("k").await.remove(0);
    f.write("k", "two").await;
    assert!(matches!(f.store.open(&f.bucket, &old).await, Err(Error::NoSuchVersion)));
    assert_eq!(f.text("k", VersionId::NULL).await, "two");
    f.remove("k").await;
    let head = f.scan().await;
    assert_eq!(f.versions("k").await, []);

    let next_month = Arc::new(ManualClock::at(SystemClock.now_millis() + 30 * 86_400_000));
    let later = open(f.store.settings(), &f.journal, next_month);
    later.scan(&f.bucket, Depth::Listing).await.unwrap();
    assert_eq!(f.records().await.len(), 3, "the link has not delivered them");
    f.store.commit(&f.bucket, "link", &head, &head).await.unwrap();
    later.scan(&f.bucket, Depth::Listing).await.unwrap();
    assert_eq!(f.records().await, []);
}

async fn a_null_marker_replaces_the_null_version(endpoint: &Endpoint) {
    let f = Fixture::new(endpoint, false).await;
    f.write("k", "null").await;
    set_versioning(&f.client, &f.bucket, true).await;
    f.write("k", "kept").await;
    set_versioning(&f.client, &f.bucket, false).await;
    let shape = async || {
        f.scan().await;
        f.prepared().await.iter().map(|version| (version.id.is_null(), version.is_delete_marker())).collect::<Vec<_>>()
    };
    assert_eq!(shape().await, [(false, false), (true, false)]);
    f.remove("k").await;
    assert_eq!(shape().await, [(true, true), (false, false)]);
    f.write("k", "again").await;
    assert_eq!(shape().await, [(true, false), (false, false)]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn minio_buckets_are_read_exactly() {
    let minio = Minio::start().await.expect("MinIO is installed");
    history_is_kept_and_rebuilt(&minio.endpoint, &[5 << 20, 7], false).await;
    null_versions_are_pinned_and_their_tombstones_expire(&minio.endpoint).await;
    a_null_marker_replaces_the_null_version(&minio.endpoint).await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn ceph_buckets_are_read_exactly() {
    let (user, system) = (ceph("other"), ceph("system"));
    history_is_kept_and_rebuilt(&user, &[5 << 20, 7], true).await;
    history_is_kept_and_rebuilt(&system, &[], true).await;
    null_versions_are_pinned_and_their_tombstones_expire(&user).await;
    a_null_marker_replaces_the_null_version(&user).await;
}

#[tokio::test]
#[ignore = "needs moto"]
async fn moto_buckets_are_read_exactly() {
    let (_moto, endpoint) = moto().await;
    null_versions_are_pinned_and_their_tombstones_expire(&endpoint).await;
    // The SDK cannot parse moto's response to CompleteMultipartUpload.
    history_is_kept_and_rebuilt(&endpoint, &[], false).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn nothing_is_deleted_because_it_cannot_be_read() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let f = Fixture::new(&minio.endpoint, false).await;
    for key in ["gone", "kept"] {
        f.write(key, "text").await;
    }
    let head = f.scan().await;
    f.remove("gone").await;
    for (parameter, fault, reason) in [
        ("versions", Fault::Html(200), "InvalidResponse"),
        ("versions", Fault::LoseResponse, "EndpointUnreachable"),
        ("versions", Fault::Error(503, "SlowDown"), "EndpointBusy"),
        ("versions", Fault::Error(400, "ExpiredToken"), "CredentialsExpired"),
        ("versionId", Fault::Error(403, "AccessDenied"), "AccessDenied"),
        ("versionId", Fault::Html(404), "InvalidResponse"),
    ] {
        f.proxy.set(move |request| request.has(parameter).then_some(fault));
        assert_eq!(f.failure().await, reason);
        assert_eq!(f.store.head(&f.bucket).await.unwrap(), head);
    }
    f.proxy.set(|request| request.has("versionId").then_some(Fault::Error(403, "InvalidObjectState")));
    let archived = f.store.prepare(&f.bucket, &f.versions("kept").await[0]).await;
    assert_matches!(&archived, Err(Error::Invalid(why)) if why.contains("archived"));
    f.proxy.heal();

    f.remove("kept").await;
    f.client.delete_bucket().bucket(&f.bucket).send().await.unwrap();
    assert_eq!(f.failure().await, "BucketNotFound");
    f.client.create_bucket().bucket(&f.bucket).send().await.unwrap();
    f.write("new", "text").await;
    f.store.refresh(&f.bucket, &["new".into()]).await.unwrap();
    assert_eq!(f.failure().await, "BucketRecreated");
    f.scan().await;
    assert_eq!(f.records().await, f.versions("new").await);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_scan_feeds_each_page_at_once_and_resumes_and_events_follow() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let f = &Fixture::new(&minio.endpoint, false).await;
    set_versioning(&f.client, &f.bucket, true).await;
    // With three versions of each key, the first page ends within a key.
    let write = |number: u32| async move { f.write(&format!("k {:03}", number % 340), "text").await };
    futures::stream::iter(0..1020).for_each_concurrent(8, write).await;
    f.proxy.set(|request| request.has("key-marker").then_some(Fault::Html(200)));
    assert_eq!(f.failure().await, "InvalidResponse");
    assert_eq!(f.store.backlog(&f.bucket, None, &Interest::default()).await.unwrap().versions, 999);
    f.proxy.heal();

    let requests = f.proxy.seen().len();
    for event in f.store.changes(&f.bucket, None, 10).await.unwrap().events {
        let version = f.store.prepare(&f.bucket, &event.version).await.unwrap();
        assert_eq!(f.text(&version.key, version.id).await, "text");
    }
    assert_eq!(f.proxy.seen().len(), requests + 10, "one request per object");

    let restarted = open(f.store.settings(), &f.journal, Arc::new(SystemClock));
    restarted.watch([f.bucket.clone()].into());
    let steps = async {
        let state = || restarted.state(&f.bucket).unwrap();
        until("the scan ends", async || state().scanned_millis.is_some() && state().error.is_none()).await;
        assert_eq!((state().versions, state().bytes, f.records().await.len()), (1020, 4080, 1020));
        assert!(f.proxy.seen()[requests..].iter().find(|request| request.has("versions")).unwrap().has("key-marker"));
        until("events arrive", async || {
            f.write("a", "text").await;
            state().events.received > 0
        })
        .await;
        f.write("a/hidden", "text").await;
        until("the key that listings omit is known", async || f.versions("a/hidden").await.len() == 1).await;
        f.scan().await;
        assert_eq!(f.text("a/hidden", f.versions("a/hidden").await[0].id).await, "text");
    };
    tokio::select! {
        () = restarted.run() => unreachable!("it never returns"),
        () = steps => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: needs Ceph"]
async fn an_object_at_ceph_stays_the_same_version_when_its_tags_are_deleted() {
    let endpoint = ceph("other");
    let f = Fixture::new(&endpoint, false).await;
    f.write("known", "one").await;
    tag(&f.client, &f.bucket, "known", "null", "set").await;
    f.scan().await;
    let before = f.versions("known").await.remove(0);
    f.write("new", "one").await;
    for key in ["new", "known"] {
        f.client.delete_object_tagging().bucket(&f.bucket).key(key).send().await.unwrap();
        f.scan().await;
        assert_eq!(f.text(key, VersionId::NULL).await, "one");
    }
    let after = f.versions("known").await.remove(0);
    // Ceph now gives the time only in whole seconds, so the catalog keeps a `MetadataDigest` in place of the unknown CRC.
    let identity = |version: &Version| Birth { crc64nvme: 0, ..version.birth.clone().unwrap() };
    assert_eq!(identity(&after), identity(&before));
    assert!(after.tags.unwrap().set.is_empty());
}
