//! The write side of an external store against real servers. Each scenario plays the peer, and checks what clients see.
use crate::harness::servers::*;
use aws_sdk_s3::Client;
use aws_sdk_s3::types::{ObjectLockLegalHold, ObjectLockLegalHoldStatus};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt};
use hyper::Method;
use isthmus_backend::external::events::EventSettings;
use isthmus_backend::external::{Depth, ExternalStore, Purpose, Settings};
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{Applied, Error, ProvisionRequest};
use isthmus_backend::{ObjectOperations, Provisioning, Store};
use std::assert_matches;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{
    Birth, Guards, Hlc, Order, Origin, Part, Purges, Stamp, Tags, Version, VersionId, VersionKind,
};
use storage_object::site_roles::{Consent, Event, Request};
use storage_s3::provision::settings::{BucketChange, BucketSettings, RetentionSetting};
use test_journal::MemoryJournal;

const PART_BYTES: usize = 5 << 20;

/// A time at the peer, relative to now.
fn stamp(seconds: i64) -> Stamp {
    Stamp::new(Hlc::from_millis(SystemClock.now_millis().saturating_add_signed(seconds * 1000)), Origin::new("peer"))
}

fn marker(key: &str, seconds: i64) -> Version {
    let Stamp { hlc, origin, .. } = stamp(seconds);
    let version_id = VersionId::from_uuid(storage_drive::entropy::id());
    let birth = Birth::blank(Order { hlc, origin, version_id }, VersionKind::DeleteMarker);
    Version { birth: Some(birth), ..Version::blank(key, version_id) }
}

fn object(key: &str, seconds: i64, data: &str) -> Version {
    let mut version = marker(key, seconds);
    let birth = version.birth.as_mut().unwrap();
    let chunks = data.as_bytes().chunks(PART_BYTES);
    let digests: Vec<[u8; 16]> = chunks.clone().map(fast_md5::digest).collect();
    for ((number, chunk), digest) in (1..).zip(chunks).zip(&digests) {
        birth.parts.push(Part {
            number,
            size_bytes: chunk.len() as u64,
            etag: hex::encode(digest),
            checksums: Default::default(),
            seal: None,
            unknown: Default::default(),
        });
    }
    birth.etag = match digests.len() {
        1 => hex::encode(digests[0]),
        count => format!("{}-{count}", hex::encode(fast_md5::digest(&digests.concat()))),
    };
    birth.kind = VersionKind::Object;
    birth.size_bytes = data.len() as u64;
    birth.crc64nvme = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, data.as_bytes());
    version
}

/// An empty change to a version, addressed as a link does.
fn change(version: &Version) -> Version {
    Version::blank(&version.key, version.displaced_id().unwrap_or(version.id))
}

fn purge_of(version: &Version) -> Version {
    Version { purges: Purges::one(version.guards(), stamp(1)), ..change(version) }
}

fn tags(value: &str) -> Option<Tags> {
    Some(Tags::new(stamp(1), [("stage".to_owned(), value.to_owned())].into()))
}

struct Rig {
    client: Client,
    proxy: Proxy,
    bucket: String,
    /// Two replicators with one journal.
    stores: [Arc<ExternalStore>; 2],
}

impl Rig {
    async fn new(endpoint: &Endpoint) -> Rig {
        let proxy = Proxy::start(endpoint).await;
        let rest = Rest::new(&proxy.endpoint.settings()).await.unwrap();
        let settings =
            Settings { rest, dialect: None, scan_interval: Duration::from_mins(1), events: EventSettings::Off };
        let journal = Arc::new(MemoryJournal::default());
        let open = |()| {
            ExternalStore::new(
                "site",
                Purpose::Site,
                Origin::new("here"),
                settings.clone(),
                journal.clone(),
                Arc::new(SystemClock),
            )
        };
        Rig { client: endpoint.client().await, proxy, bucket: unique("store"), stores: [(); 2].map(open) }
    }

    async fn try_apply(&self, replicator: usize, version: &Version, data: &str) -> Result<Applied, Error> {
        let chunks: Vec<_> = data.as_bytes().chunks(1 << 18).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let body = (!data.is_empty()).then(|| futures::stream::iter(chunks).boxed());
        self.stores[replicator].apply_version(&self.bucket, version.clone(), body, None).await
    }

    async fn apply(&self, version: &Version, data: &str) -> Applied {
        self.try_apply(0, version, data).await.unwrap_or_else(|error| panic!("{error}: {version:?}"))
    }

    async fn current(&self, key: &str) -> String {
        get(&self.client, &self.bucket, key).await.unwrap_or_else(|| "absent".into())
    }

    async fn header(&self, key: &str, name: &str) -> String {
        let response = self.stores[0].rest().object(Method::HEAD, &self.bucket, key).send().await.unwrap();
        response.header(name).unwrap_or_default().to_owned()
    }

    async fn tag(&self, key: &str) -> String {
        let found = self.client.get_object_tagging().bucket(&self.bucket).key(key).send().await.unwrap();
        found.tag_set().iter().map(|tag| tag.value()).collect()
    }

    /// Counts the objects and the delete markers that the store lists.
    async fn count(&self, key: &str) -> (usize, usize) {
        let listed = self.client.list_object_versions().bucket(&self.bucket).prefix(key).send().await.unwrap();
        (listed.versions().len(), listed.delete_markers().len())
    }

    /// Looks at the key again, and returns its versions in the catalog.
    async fn catalog(&self, key: &str) -> Vec<Version> {
        self.stores[0].refresh(&self.bucket, &[key.to_owned()]).await.unwrap();
        self.stores[0].versions_of(&self.bucket, key).await.unwrap()
    }
}

async fn wrong_data_is_never_stored(rig: &Rig) {
    for (key, data) in [("small ü+%", "x".to_owned()), ("parts", "x".repeat(PART_BYTES + 9))] {
        let version = Version { tags: tags("first"), ..object(key, -9, &data) };
        assert_eq!(rig.apply(&version, "").await, Applied::NeedsBody);
        let mut wrong = version.clone();
        wrong.birth.as_mut().unwrap().crc64nvme ^= 1;
        let refused = rig.try_apply(0, &wrong, &data).await;
        assert_matches!(refused, Err(Error::BadDigest(_)));
        assert_eq!(rig.count(key).await, (0, 0));
        assert_eq!(rig.apply(&version, &data).await, Applied::Applied);
        assert_eq!(rig.apply(&version, "").await, Applied::AlreadyPresent);
        assert!(rig.current(key).await == data);
        assert_eq!(rig.header(key, "etag").await.trim_matches('"'), version.birth.as_ref().unwrap().etag);
        assert_eq!(rig.tag(key).await, "first");
        assert_eq!(rig.catalog(key).await, [version]);
    }
    assert_eq!(rig.client.list_multipart_uploads().bucket(&rig.bucket).send().await.unwrap().uploads(), []);
}

async fn an_etag_need_not_be_an_md5(rig: &Rig) {
    let mut version = object("opaque", -9, "data");
    version.birth.as_mut().unwrap().etag = "0123456789abcdef".repeat(2);
    rig.apply(&version, "data").await;
    assert_eq!(rig.catalog("opaque").await, [version]);
}

async fn lost_responses_and_two_replicators_create_no_duplicates(rig: &Rig) {
    let versions = [marker("lost", -8), object("lost", -9, "data")];
    for (version, data) in [(&versions[1], "data"), (&versions[0], "")] {
        let is_write = |seen: &Seen| seen.path.ends_with("/lost") && matches!(seen.method.as_str(), "PUT" | "DELETE");
        rig.proxy.set(move |seen| is_write(seen).then_some(Fault::LoseResponse));
        let lost = rig.try_apply(0, version, data).await;
        rig.proxy.heal();
        assert_eq!(lost.unwrap(), Applied::Applied);
        rig.try_apply(1, version, data).await.unwrap();
    }
    assert_eq!(rig.count("lost").await, (1, 1));
    assert_eq!(rig.catalog("lost").await, versions);
    let version = object("twice", -9, "data");
    tokio::try_join!(rig.try_apply(0, &version, "data"), rig.try_apply(1, &version, "data")).unwrap();
    assert_eq!(rig.count("twice").await, (1, 0));
}

async fn late_versions_do_not_become_current(rig: &Rig) {
    let [new, old] = [object("late", -10, "new"), object("late", -30, "old")];
    let between = marker("late", -20);
    for (version, data) in [(&new, "new"), (&old, "old"), (&between, "")] {
        rig.apply(version, data).await;
        assert_eq!(rig.current("late").await, "new");
    }
    assert_eq!(rig.count("late").await.0, 2);
    assert_eq!(rig.catalog("late").await, [new.clone(), between.clone(), old]);
    rig.apply(&purge_of(&new), "").await;
    assert_eq!(rig.current("late").await, "absent");
    rig.apply(&purge_of(&between), "").await;
    assert_eq!(rig.current("late").await, "old");
}

async fn a_locked_replica_is_written_again_and_can_then_be_deleted(rig: &Rig) {
    let mut new = Version { later_guards: Guards::at_birth(None, true, &stamp(-9)), ..object("held", -9, "new") };
    rig.apply(&new, "new").await;
    rig.apply(&object("held", -30, "old"), "old").await;
    assert_eq!(rig.current("held").await, "new");
    assert_eq!(rig.header("held", "x-amz-object-lock-legal-hold").await, "ON");
    // The release of the hold and the delete arrive as one change.
    new.later_guards.join(&new.guards().hold(false, &stamp(0)));
    rig.apply(&Version { purges: purge_of(&new).purges, ..new }, "").await;
    assert_eq!(rig.current("held").await, "old");
    let listed = rig.client.list_object_versions().bucket(&rig.bucket).prefix("held").send().await.unwrap();
    for version in listed.versions() {
        let head = rig.client.head_object().bucket(&rig.bucket).key("held").version_id(version.version_id().unwrap());
        assert_ne!(head.send().await.unwrap().object_lock_legal_hold_status, Some(ObjectLockLegalHoldStatus::On));
    }
}

async fn an_unseen_local_write_stays_current_and_its_hold_cancels_a_delete(rig: &Rig) {
    let id = put(&rig.client, &rig.bucket, "local", "mine").await;
    rig.apply(&object("local", -60, "theirs"), "theirs").await;
    assert_eq!(rig.current("local").await, "mine");
    let [mine, _] = <[Version; 2]>::try_from(rig.catalog("local").await).unwrap();
    let hold = ObjectLockLegalHold::builder().status(ObjectLockLegalHoldStatus::On).build();
    rig.client
        .put_object_legal_hold()
        .bucket(&rig.bucket)
        .key("local")
        .version_id(id)
        .legal_hold(hold)
        .send()
        .await
        .unwrap();
    rig.apply(&purge_of(&mine), "").await;
    assert!(rig.catalog("local").await[0].has_void_purge());
    assert_eq!(rig.header("local", "x-amz-object-lock-legal-hold").await, "ON");
}

async fn a_marker_arrives_on_top_of_a_marker(rig: &Rig) {
    let versions = [marker("markers", -7), marker("markers", -8), object("markers", -9, "data")];
    for (at, data) in [(2, "data"), (1, ""), (0, ""), (0, "")] {
        rig.apply(&versions[at], data).await;
    }
    assert_eq!(rig.catalog("markers").await, versions);
    rig.apply(&purge_of(&versions[1]), "").await;
    assert_eq!(rig.current("markers").await, "absent");
    rig.apply(&purge_of(&versions[0]), "").await;
    assert_eq!(rig.current("markers").await, "data");
}

async fn changes_can_arrive_before_their_version(rig: &Rig) {
    let [kept, deleted] = [object("early", -9, "kept"), object("early", -8, "deleted")];
    rig.apply(&Version { tags: tags("early"), ..change(&kept) }, "").await;
    rig.apply(&purge_of(&deleted), "").await;
    assert_eq!(rig.apply(&kept, "kept").await, Applied::Applied);
    assert_eq!(rig.apply(&deleted, "deleted").await, Applied::Superseded);
    assert_eq!(rig.tag("early").await, "early");
    rig.apply(&Version { tags: tags("later"), ..change(&kept) }, "").await;
    assert_eq!(rig.tag("early").await, "later");
}

async fn locks_are_set_and_removed_without_echoes(rig: &Rig) {
    let mut version = object("locked", -9, "data");
    rig.apply(&version, "data").await;
    let retention = Retention { mode: RetentionMode::Governance, until_millis: stamp(3600).hlc.millis() };
    version.later_guards = Guards::at_birth(Some(retention), true, &stamp(0));
    for hold in ["ON", "OFF"] {
        rig.apply(&version, "").await;
        assert_eq!(rig.header("locked", "x-amz-object-lock-mode").await, "GOVERNANCE");
        assert_eq!(rig.header("locked", "x-amz-object-lock-legal-hold").await, hold);
        assert_eq!(rig.catalog("locked").await[0], version);
        version.later_guards.join(&version.guards().hold(false, &stamp(0)));
    }
    version.later_guards.join(&version.guards().lift_governance());
    rig.apply(&version, "").await;
    let until = rig.header("locked", "x-amz-object-lock-retain-until-date").await;
    assert!(
        until.is_empty() || until.parse::<jiff::Timestamp>().unwrap().as_millisecond() < stamp(61).hlc.millis() as i64
    );
    assert_eq!(rig.catalog("locked").await[0], version);
    rig.apply(&Version { purges: purge_of(&version).purges, ..version }, "").await;
    assert_eq!((rig.current("locked").await.as_str(), rig.count("locked").await), ("absent", (1, 1)));
}

async fn a_permanent_delete_hides_and_destroys_nothing(rig: &Rig) {
    let key = "withdrawn";
    let first = Version { tags: tags("kept"), ..object(key, -40, "first") };
    let [second, third, late] = [object(key, -30, "second"), object(key, -10, "third"), object(key, -20, "late")];
    for (version, data) in [(&first, "first"), (&second, "second"), (&third, "third")] {
        rig.apply(version, data).await;
    }
    rig.apply(&purge_of(&second), "").await;
    assert_eq!((rig.current(key).await.as_str(), rig.count(key).await), ("third", (3, 0)));

    // The response to the cover is lost, and the delete then arrives again at another replicator.
    let withdrawal = purge_of(&third);
    rig.proxy.set(|seen| {
        (seen.path.ends_with("/withdrawn") && seen.method.as_str() == "PUT").then_some(Fault::LoseResponse)
    });
    let lost = rig.try_apply(0, &withdrawal, "").await;
    rig.proxy.heal();
    lost.unwrap();
    let count = rig.count(key).await;
    assert_eq!(rig.try_apply(1, &withdrawal, "").await.unwrap(), Applied::AlreadyPresent);
    assert_eq!((rig.current(key).await.as_str(), rig.tag(key).await.as_str()), ("first", "kept"));
    assert_eq!((rig.count(key).await, rig.catalog(key).await), (count, vec![first.clone()]));

    rig.apply(&purge_of(&first), "").await;
    assert_eq!((rig.current(key).await.as_str(), rig.catalog(key).await.len()), ("absent", 0));
    rig.apply(&late, "late").await;
    assert_eq!((rig.current(key).await.as_str(), rig.count(key).await.1), ("late", 0));
    assert_eq!(rig.catalog(key).await, [late]);

    let listed = rig.client.list_object_versions().bucket(&rig.bucket).prefix(key).send().await.unwrap();
    for version in [first, second, third] {
        let etag = version.birth.unwrap().etag;
        assert!(listed.versions().iter().any(|it| it.e_tag().unwrap().contains(&etag)), "{listed:?}");
    }
}

async fn null_versions_of_both_sites_are_kept(endpoint: &Endpoint) {
    let rig = Rig::new(endpoint).await;
    rig.client.create_bucket().bucket(&rig.bucket).send().await.unwrap();
    rig.stores[0].rest().object(Method::PUT, &rig.bucket, "null").bytes("mine".into()).send().await.unwrap();
    let mut theirs = Version { id: VersionId::NULL, ..object("null", -60, "theirs") };
    theirs.birth.as_mut().unwrap().order.version_id = VersionId::NULL;
    let refused = rig.try_apply(0, &theirs, "theirs").await.unwrap_err().to_string();
    assert!(refused.contains("enable versioning"), "{refused}");
    rig.stores[0].keep_versions(&rig.bucket, false).await.unwrap();
    rig.apply(&theirs, "theirs").await;
    assert_eq!(rig.current("null").await, "mine");
    let [mine, displaced] = <[Version; 2]>::try_from(rig.catalog("null").await).unwrap();
    assert_eq!((mine.id, Some(displaced)), (VersionId::NULL, theirs.displaced()));
    rig.apply(&purge_of(&mine), "").await;
    assert_eq!(rig.current("null").await, "theirs");
    assert_eq!(rig.catalog("null").await.len(), 1);
}

async fn drills_use_only_their_own_bucket(rig: &Rig) {
    let store = &*rig.stores[0];
    let client = store.client().unwrap();
    let canary = unique("isthmus-drill");
    client.make_bucket(&canary).await.unwrap();
    assert_matches!(client.make_bucket(&canary).await, Err(Error::BucketExists));
    let id = client.put(&canary, "key", "data".into()).await.unwrap();
    assert!(store.stat(&canary, "key", id).await.unwrap().unwrap().is_live());
    assert_eq!(client.read(&canary, "key").await.unwrap(), "data");
    for _ in 0..2 {
        let id = client.delete(&canary, "key").await.unwrap();
        assert!(store.stat(&canary, "key", id).await.unwrap().unwrap().is_delete_marker());
    }
    for _ in 0..2 {
        client.remove_bucket(&canary).await.unwrap();
    }
    assert_matches!(store.bucket(&canary).await, Err(Error::NoSuchBucket(_)));
    assert_matches!(client.remove_bucket(&rig.bucket).await, Err(Error::Invalid(_)));
    assert_matches!(client.fence(&rig.bucket, "0123456789ab", false, TIMEOUT).await, Err(Error::Invalid(_)));
}

async fn a_new_bucket_gets_the_default_retention(rig: &Rig) {
    let retention = Some(RetentionSetting { mode: "GOVERNANCE".into(), period: 2, is_in_years: false });
    let source = BucketSettings { object_lock: true, default_retention: retention.clone(), ..Default::default() };
    let change = BucketChange { bucket: unique("provisioned"), source, ..Default::default() };
    let provision = async |request| rig.stores[0].provision(request).await.unwrap().unwrap();
    let made = provision(ProvisionRequest::Change(Box::new(change.clone()))).await.settings.unwrap();
    assert_eq!((made.versioned, made.object_lock, made.default_retention), (true, true, retention));
    assert!(provision(ProvisionRequest::List).await.buckets.contains(&change.bucket));
}

async fn calls_wait_for_the_first_leader_and_the_next(endpoint: &Endpoint) {
    let Rig { stores: [first, second], proxy: _proxy, .. } = Rig::new(endpoint).await;
    let run = |store: Arc<ExternalStore>| tokio::spawn(async move { store.run().await });
    let running = [run(first.clone()), run(second.clone())];
    let consent = Consent { peers: ["peer".to_owned()].into(), ..Consent::default() };
    let event = Event::Configure { consent, is_new: true, loss: 0 };
    first.failover(Request::Step { group: "all".into(), event }).await.unwrap();
    for replicator in running {
        let groups = second.failover(Request::List).await.unwrap().unwrap();
        assert!(groups["all"].0.consent.peers.contains("peer"));
        replicator.abort();
        assert!(replicator.await.unwrap_err().is_cancelled());
    }
}

async fn concurrent_scans_share_a_listing_of_the_buckets(endpoint: &Endpoint) {
    let rig = Rig::new(endpoint).await;
    let names = [(); 6].map(|()| unique("listed"));
    for name in &names {
        rig.client.create_bucket().bucket(name).send().await.unwrap();
    }
    futures::future::try_join_all(names.iter().map(|name| rig.stores[0].scan(name, Depth::Listing))).await.unwrap();
    let listings = rig.proxy.seen().iter().filter(|request| !request.has("versions")).count();
    assert!(listings <= 2, "{listings} listings");
}

/// Runs all scenarios, also after one has failed.
async fn scenarios(endpoint: &Endpoint) {
    let rig = &Rig::new(endpoint).await;
    rig.stores[0].keep_versions(&rig.bucket, true).await.unwrap();
    rig.stores[0].watch([rig.bucket.clone()].into());
    rig.stores[0].scan(&rig.bucket, Depth::Listing).await.unwrap();
    let all: Vec<LocalBoxFuture<'_, ()>> = vec![
        Box::pin(wrong_data_is_never_stored(rig)),
        Box::pin(an_etag_need_not_be_an_md5(rig)),
        Box::pin(lost_responses_and_two_replicators_create_no_duplicates(rig)),
        Box::pin(late_versions_do_not_become_current(rig)),
        Box::pin(a_locked_replica_is_written_again_and_can_then_be_deleted(rig)),
        Box::pin(an_unseen_local_write_stays_current_and_its_hold_cancels_a_delete(rig)),
        Box::pin(a_marker_arrives_on_top_of_a_marker(rig)),
        Box::pin(changes_can_arrive_before_their_version(rig)),
        Box::pin(locks_are_set_and_removed_without_echoes(rig)),
        Box::pin(a_permanent_delete_hides_and_destroys_nothing(rig)),
        Box::pin(null_versions_of_both_sites_are_kept(endpoint)),
        Box::pin(drills_use_only_their_own_bucket(rig)),
        Box::pin(a_new_bucket_gets_the_default_retention(rig)),
    ];
    let mut failures = 0;
    for scenario in all {
        failures += usize::from(AssertUnwindSafe(scenario).catch_unwind().await.is_err());
    }
    assert_eq!(failures, 0, "scenarios failed");
    let head = rig.stores[0].head(&rig.bucket).await.unwrap();
    rig.stores[0].scan(&rig.bucket, Depth::Attributes).await.unwrap();
    assert_eq!(rig.stores[0].head(&rig.bucket).await.unwrap(), head, "a scan took a replica for a local change");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn minio_receives_versions() {
    let minio = Minio::start().await.expect("MinIO is installed");
    scenarios(&minio.endpoint).await;
    Box::pin(calls_wait_for_the_first_leader_and_the_next(&minio.endpoint)).await;
    Box::pin(concurrent_scans_share_a_listing_of_the_buckets(&minio.endpoint)).await;
}

#[tokio::test]
#[ignore = "release: a slow server, and needs moto"]
async fn moto_receives_versions() {
    let (_moto, endpoint) = moto().await;
    scenarios(&endpoint).await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn ceph_receives_versions_from_a_plain_user() {
    let endpoint = ceph("other");
    scenarios(&endpoint).await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn ceph_receives_versions_from_a_system_user() {
    let endpoint = ceph("system");
    scenarios(&endpoint).await;
}
