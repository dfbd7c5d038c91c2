//! Tests of what a replicator can list and read of uploads that are not committed yet.
use super::*;
use crate::background::recovery_window::{Erase, Request};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use std::assert_matches;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::ManualClock;
use storage_core::feed::delivery::{Guarantees, Selection};
use storage_core::seal::CustomerKey;
use storage_model::version::{Encryption, Origin};
use storage_protocol::early::{CHUNK_BYTES, OpenWrite, OpenWrites, Segment, WritesQuery};
use storage_protocol::references::References;
use storage_test_support::memory::MemoryDrive;
use tempfile::NamedTempFile;
use tokio::task::JoinHandle;

const CHUNK: usize = CHUNK_BYTES as usize;
/// The smallest size of a part that is not the last.
const PART: usize = 5 << 20;
const DAY: u64 = 86_400_000;

/// A store with a master key, whose bucket replicates the keys that begin with `k`.
struct Source {
    drives: Vec<Arc<MemoryDrive>>,
    clock: Arc<ManualClock>,
    keys: NamedTempFile,
    objects: Objects,
}

/// A PUT whose body the test sends bit by bit.
struct SlowPut {
    body: UnboundedSender<io::Result<Bytes>>,
    task: JoinHandle<Result<WrittenVersion, Error>>,
}

impl Source {
    async fn new() -> Source {
        let drives: Vec<_> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let mut keys = NamedTempFile::new().unwrap();
        writeln!(keys, "2026:{}", BASE64.encode([1u8; 32])).unwrap();
        let objects = start(&drives, &clock, &keys).await;
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();

        let filter = ObjectFilter { prefix: "k".into(), ..ObjectFilter::default() };
        let selection = Selection { filter, excluded: Vec::new() };
        let destination = Destination { selection, excluded_metadata: vec!["local".into()], ..Destination::default() };
        let all = BTreeMap::from([("bucket".to_owned(), vec![destination])]);
        objects.feed.save_destinations(&all, async { Ok(()) }).await.unwrap();
        Source { drives, clock, keys, objects }
    }

    /// Starts an upload, and lets it become old enough to be listed.
    async fn upload(&self, key: &str, put: NewObject) -> Upload {
        let upload = self.objects.operations.create_upload("bucket", key, put, None, None).await.unwrap();
        self.clock.set(self.objects.now_millis() + 1_000);
        upload
    }

    async fn part_with(&self, upload: &Upload, number: u16, claims: BodyClaims, data: &Bytes) -> PartRef {
        let operations = &self.objects.operations;
        let stored = operations.upload_part("bucket", &upload.key, &upload.id, number, claims, body(data.clone()));
        PartRef { number, etag: stored.await.unwrap().etag, checksums: BTreeMap::new() }
    }

    async fn part(&self, upload: &Upload, number: u16, data: &Bytes) -> PartRef {
        self.part_with(upload, number, sized(data.len()), data).await
    }

    /// Starts an upload of the key `k` with one small part, and returns the part's segment.
    async fn listed_upload(&self) -> (Upload, Segment) {
        let upload = self.upload("k", NewObject::default()).await;
        self.part(&upload, 1, &bytes(100, 1)).await;
        (upload, self.listed().await[0].segment)
    }

    async fn complete(&self, upload: &Upload, parts: Vec<PartRef>) -> Result<WrittenVersion, Error> {
        let (stated, conditions) = Default::default();
        self.objects.operations.complete_upload("bucket", &upload.key, &upload.id, parts, stated, conditions).await
    }

    /// Begins a PUT of two chunks and a few bytes, and sends enough of it for the first chunk.
    fn slow_put(&self, put: NewObject) -> (SlowPut, Bytes) {
        let data = bytes(2 * CHUNK + 5, 3);
        let put = NewObject { expect: BodyClaims { size_bytes: Some(data.len() as u64), ..put.expect }, ..put };
        let (sender, receiver) = unbounded::<io::Result<Bytes>>();
        sender.unbounded_send(Ok(data.slice(..CHUNK * 3 / 2))).unwrap();
        let objects = self.objects.clone();
        let task = tokio::spawn(async move { objects.operations.put("bucket", "k", put, receiver.boxed()).await });
        (SlowPut { body: sender, task }, data)
    }

    async fn poll(&self, after: Option<(u64, u64)>, wait_millis: u64) -> OpenWrites {
        self.objects.uploads.open_writes(WritesQuery { buckets: None, after, wait_millis }).await
    }

    /// Returns all open writes by their offsets.
    async fn listed(&self) -> Vec<OpenWrite> {
        let mut writes = self.poll(None, 0).await.changed;
        writes.sort_by_key(|write| write.offset);
        writes
    }

    /// Polls until a write has a ready chunk.
    async fn until_ready(&self) -> OpenWrite {
        let mut after = None;
        loop {
            let answer = self.poll(after, 60_000).await;
            assert!(answer.is_complete || !answer.changed.is_empty(), "no chunk has become ready: {answer:?}");
            after = Some(answer.position);
            if let Some(write) = answer.changed.into_iter().find(|write| !write.ready.is_empty()) {
                return write;
            }
        }
    }

    async fn read(&self, segment: &Segment, number: u32) -> Result<Vec<u8>, Error> {
        let body = self.objects.uploads.read_open("bucket", segment.id, number).await?;
        Ok(body.try_collect::<Vec<Bytes>>().await.unwrap().concat())
    }

    async fn segments(&self, written: &WrittenVersion) -> Vec<Segment> {
        self.objects.uploads.segments("bucket", &written.version.key, written.version.id).await.unwrap()
    }

    async fn assert_ended(&self, segment: &Segment) {
        assert!(self.listed().await.iter().all(|write| write.segment.id != segment.id));
        assert_matches!(self.read(segment, 0).await.map(drop), Err(Error::NoSuchVersion));
    }
}

impl SlowPut {
    async fn finish(self, data: &Bytes) -> Result<WrittenVersion, Error> {
        self.body.unbounded_send(Ok(data.slice(CHUNK * 3 / 2..))).unwrap();
        self.body.close_channel();
        self.task.await.unwrap()
    }
}

async fn start(drives: &[Arc<MemoryDrive>], clock: &Arc<ManualClock>, keys: &NamedTempFile) -> Objects {
    let drives = drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, 2, clock.clone(), Origin::new("fra"));
    objects.keys().set_file(keys.path().into());
    objects.encryptor.read_master_keys().await.unwrap();
    objects
}

/// Returns data whose period does not divide a stripe, so that a wrong offset shows.
fn bytes(size: usize, seed: u8) -> Bytes {
    let period: Vec<u8> = (0..251u8).map(|at| at.wrapping_add(seed)).collect();
    Bytes::from(period.repeat(size / period.len() + 1)).slice(..size)
}

fn sized(size: usize) -> BodyClaims {
    BodyClaims { size_bytes: Some(size as u64), ..BodyClaims::default() }
}

fn pairs(name: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(name.to_owned(), "yes".to_owned())])
}

#[tokio::test]
async fn a_version_has_exactly_the_segments_that_were_listed_for_its_parts() {
    let source = Source::new().await;
    let put = NewObject { tags: pairs("hot"), metadata: pairs("secret"), ..NewObject::default() };
    let upload = source.upload("k", put).await;
    let (first, late) = (bytes(CHUNK + 7, 1), bytes(CHUNK + 9, 2));
    let mut parts = vec![source.part(&upload, 2, &first).await];
    source.part(&upload, 3, &bytes(10, 0)).await;
    parts.push(source.part_with(&upload, 2_000, BodyClaims::default(), &late).await);
    parts.push(source.part(&upload, 2_001, &Bytes::new()).await);

    let listed = source.listed().await;
    assert_eq!(listed.iter().map(|write| write.ready.clone()).collect::<Vec<_>>(), [0..2, 0..1, 0..1]);
    assert_eq!(listed[1].offset, 2 * first.len() as u64, "a short part follows parts of the usual size");
    assert!(source.read(&listed[0].segment, 0).await.unwrap() == first[..CHUNK]);
    assert!(source.read(&listed[0].segment, 1).await.unwrap() == first[CHUNK..]);
    assert!(source.read(&listed[2].segment, 0).await.unwrap() == late[..]);
    assert_matches!(source.read(&listed[0].segment, 2).await.map(drop), Err(Error::NoSuchVersion));

    let OpenWrite { draft, segment, bucket_id, .. } = &listed[0];
    let birth = draft.birth.as_ref().unwrap();
    assert_eq!((draft.key.as_str(), draft.id, birth.size_bytes), ("k", segment.id, segment.size_bytes));
    assert_eq!(draft.tags.as_ref().unwrap().set, pairs("hot"));
    assert!(birth.metadata.is_empty() && birth.order.origin == *source.objects.origin());
    assert_eq!(*bucket_id, source.objects.bucket_info("bucket").await.unwrap().id);

    // A refused completion leaves the upload open.
    let position = source.poll(None, 0).await.position;
    assert_matches!(source.complete(&upload, Vec::new()).await, Err(Error::Invalid(_)));
    assert!(source.poll(Some(position), 0).await.ended.is_empty());

    let written = source.complete(&upload, parts).await.unwrap();
    assert_eq!(source.segments(&written).await, [listed[0].segment, listed[2].segment]);
    let answer = source.poll(Some(position), 0).await;
    assert_eq!((answer.is_complete, answer.changed.len(), answer.ended.len()), (false, 0, 3));
}

#[tokio::test]
async fn a_replaced_part_ends_and_its_successor_has_another_id() {
    let source = Source::new().await;
    let (upload, old) = source.listed_upload().await;

    // A request that fails replaces nothing.
    let wrong = BodyClaims { md5: Some([0; 16]), ..sized(100) };
    let refused = source.objects.operations.upload_part("bucket", "k", &upload.id, 1, wrong, body(bytes(100, 2))).await;
    assert_matches!(refused, Err(Error::BadDigest(_)));
    assert_eq!(source.listed().await.iter().map(|write| write.segment).collect::<Vec<_>>(), [old]);

    let part = source.part(&upload, 1, &bytes(100, 2)).await;
    source.assert_ended(&old).await;
    let new = source.listed().await[0].segment;
    assert!(source.read(&new, 0).await.unwrap() == bytes(100, 2)[..]);
    assert_eq!(source.segments(&source.complete(&upload, vec![part]).await.unwrap()).await, [new]);
}

#[tokio::test]
async fn a_copied_part_is_left_out_and_ends_the_part_that_it_replaces() {
    let source = Source::new().await;
    let original = put(&source.objects, &bytes(10_000, 1)).await;
    let (upload, old) = source.listed_upload().await;

    let copy = (body(bytes(10_000, 1)), References::to("bucket", &original, 0..10_000, "bucket"));
    source.objects.operations.copy_part("bucket", "k", &upload.id, 1, sized(10_000), copy).await.unwrap();
    source.assert_ended(&old).await;
    assert!(source.listed().await.is_empty());
}

#[tokio::test]
async fn an_abort_ends_the_parts_and_wakes_a_poll() {
    let source = Source::new().await;
    let (upload, segment) = source.listed_upload().await;
    let position = source.poll(None, 0).await.position;

    let abort = source.objects.operations.abort_upload("bucket", "k", &upload.id);
    let (answer, aborted) = tokio::join!(source.poll(Some(position), 60_000), abort);
    aborted.unwrap();
    assert_eq!(answer.ended, [segment.id]);
    source.assert_ended(&segment).await;
}

#[tokio::test]
async fn an_erasure_ends_the_parts() {
    let source = Source::new().await;
    let (_, segment) = source.listed_upload().await;

    let through_millis = source.objects.now_millis();
    let erase = Erase { bucket: "bucket".into(), key: "k".into(), through_millis, ..Erase::default() };
    execute_recovery_window(&source.objects, Request::Erase(erase)).await.unwrap();
    source.assert_ended(&segment).await;
}

#[tokio::test]
async fn an_abort_by_a_lifecycle_rule_ends_the_parts() {
    let source = Source::new().await;
    let (_, segment) = source.listed_upload().await;
    let rules = "<LifecycleConfiguration><Rule><ID>rule</ID><Status>Enabled</Status><Filter><Prefix>k</Prefix></Filter>\
        <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
        </Rule></LifecycleConfiguration>";
    source.objects.buckets.set_bucket_document("bucket", DocumentKind::Lifecycle, Some(rules.into())).await.unwrap();

    // Without destinations, the rule waits for no other site.
    source.objects.feed.save_destinations(&BTreeMap::new(), async { Ok(()) }).await.unwrap();
    Expirer::new(source.objects.clone()).take_turns(Duration::ZERO).await.unwrap();
    assert_eq!(source.listed().await.len(), 1);

    source.clock.set(source.objects.now_millis() + 4 * DAY);
    let expirer = Expirer::new(source.objects.clone());
    while expirer.take_turns(Duration::from_mins(1)).await.unwrap() {}
    source.assert_ended(&segment).await;
}

#[tokio::test]
async fn deleting_the_bucket_ends_the_parts() {
    let source = Source::new().await;
    let (_, segment) = source.listed_upload().await;

    source.objects.bucket_admin.delete_bucket("bucket").await.unwrap();
    source.objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    source.assert_ended(&segment).await;
}

#[tokio::test]
async fn a_write_is_only_listed_and_read_in_its_own_bucket() {
    let source = Source::new().await;
    let (_, segment) = source.listed_upload().await;
    source.objects.buckets.create_bucket("other", Versioning::Enabled).await.unwrap();

    let query = WritesQuery { buckets: Some(vec!["other".into()]), after: None, wait_millis: 0 };
    assert!(source.objects.uploads.open_writes(query).await.changed.is_empty());
    let read = source.objects.uploads.read_open("other", segment.id, 0).await;
    assert_matches!(read.map(drop), Err(Error::NoSuchVersion));
}

#[tokio::test]
async fn a_put_is_readable_while_it_arrives_also_if_the_store_encrypts_it() {
    for encryption in [None, Some(Encryption::by_store())] {
        let source = Source::new().await;
        source.poll(None, 0).await;
        let (put, data) = source.slow_put(NewObject { encryption: encryption.clone(), ..NewObject::default() });

        let write = source.until_ready().await;
        assert_eq!((write.ready, write.offset), (0..1, 0));
        assert_eq!(write.draft.birth.unwrap().encryption, encryption);
        assert!(source.read(&write.segment, 0).await.unwrap() == data[..CHUNK]);
        assert_matches!(source.read(&write.segment, 1).await.map(drop), Err(Error::NoSuchVersion));

        let written = put.finish(&data).await.unwrap();
        assert_eq!(source.segments(&written).await, [write.segment]);
        source.assert_ended(&write.segment).await;
    }
}

#[tokio::test]
async fn a_put_that_is_refused_or_breaks_off_ends() {
    let source = Source::new().await;
    source.poll(None, 0).await;

    let expect = BodyClaims { md5: Some([0; 16]), ..BodyClaims::default() };
    let (put, data) = source.slow_put(NewObject { expect, ..NewObject::default() });
    let refused = source.until_ready().await.segment;
    assert_matches!(put.finish(&data).await, Err(Error::BadDigest(_)));
    source.assert_ended(&refused).await;

    let (put, _) = source.slow_put(NewObject::default());
    let cancelled = source.until_ready().await.segment;
    put.task.abort();
    assert!(put.task.await.is_err());
    source.assert_ended(&cancelled).await;
    assert_ne!(refused.id, cancelled.id);
}

#[tokio::test]
async fn a_conditional_put_is_left_out_if_another_site_decides_it() {
    for (deciding_site, is_listed) in [("ams", false), ("fra", true)] {
        let source = Source::new().await;
        let deciding_site = Some(deciding_site.to_owned());
        let guarantees = Some(Guarantees { site: "ams".into(), deciding_site, ..Guarantees::default() });
        let all = BTreeMap::from([("bucket".to_owned(), vec![Destination { guarantees, ..Destination::default() }])]);
        source.objects.feed.save_destinations(&all, async { Ok(()) }).await.unwrap();
        source.poll(None, 0).await;

        // The write whose body is read first would also be listed first.
        let conditions = Conditions { if_none_match: Some("*".into()), ..Conditions::default() };
        let (conditional, _) = source.slow_put(NewObject { conditions, tags: pairs("if"), ..NewObject::default() });
        while !conditional.body.is_empty() {
            assert!(!conditional.task.is_finished());
            tokio::task::yield_now().await;
        }
        let (plain, _) = source.slow_put(NewObject::default());
        source.until_ready().await;

        assert_eq!(source.listed().await.iter().any(|write| write.draft.tags.is_some()), is_listed);
        conditional.task.abort();
        plain.task.abort();
    }
}

#[tokio::test]
async fn encrypted_parts_are_listed_and_read_as_plaintext() {
    for encryption in [Encryption::by_store(), Encryption::by_key("2026")] {
        let source = Source::new().await;
        let put = NewObject { encryption: Some(encryption.clone()), ..NewObject::default() };
        let upload = source.upload("k", put).await;
        let data = bytes(CHUNK + 100_000, 1);
        let part = source.part(&upload, 1, &data).await;

        let write = source.listed().await.remove(0);
        assert_eq!(write.segment.size_bytes, data.len() as u64);
        assert_eq!(write.draft.birth.unwrap().encryption, Some(encryption));
        assert!(source.read(&write.segment, 1).await.unwrap() == data[CHUNK..]);
        assert_eq!(source.segments(&source.complete(&upload, vec![part]).await.unwrap()).await, [write.segment]);
    }
}

#[tokio::test]
async fn data_with_a_customer_key_is_left_out() {
    let source = Source::new().await;
    let with_key = || BodyClaims { customer_key: Some(CustomerKey::new([7; 32])), ..sized(100) };
    let upload = source.upload("k", NewObject { expect: with_key(), ..NewObject::default() }).await;
    let part = source.part_with(&upload, 1, with_key(), &bytes(100, 1)).await;

    assert!(source.listed().await.is_empty());
    assert!(source.segments(&source.complete(&upload, vec![part]).await.unwrap()).await.is_empty());
}

#[tokio::test]
async fn what_no_link_would_send_is_left_out() {
    let source = Source::new().await;
    let excluded = NewObject { metadata: pairs("local"), ..NewObject::default() };
    for (key, put) in [("other", NewObject::default()), ("k", excluded)] {
        let upload = source.upload(key, put).await;
        source.part(&upload, 1, &bytes(100, 1)).await;
    }
    assert!(source.listed().await.is_empty());

    let unknown = source.objects.uploads.segments("bucket", "k", VersionId::from_bytes([1; 16])).await;
    assert!(unknown.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_listed_once_it_is_a_second_old() {
    let source = Source::new().await;
    let upload =
        source.objects.operations.create_upload("bucket", "k", NewObject::default(), None, None).await.unwrap();
    let begun = tokio::time::Instant::now();
    source.part(&upload, 1, &bytes(100, 1)).await;
    assert!(source.listed().await.is_empty());

    assert_eq!(source.until_ready().await.ready, 0..1);
    assert_eq!(begun.elapsed().as_secs(), 1);
}

#[tokio::test]
async fn an_upload_that_continues_after_a_restart_has_its_earlier_parts_listed_again() {
    let mut source = Source::new().await;
    let upload = source.upload("k", NewObject::default()).await;
    let data = bytes(PART, 1);
    let first = source.part(&upload, 1, &data).await;
    let before = source.poll(None, 0).await;

    source.objects = start(&source.drives, &source.clock, &source.keys).await;
    let answer = source.poll(Some(before.position), 60_000).await;
    assert!(answer.is_complete && answer.changed.is_empty());

    let second = source.part(&upload, 2, &bytes(100, 2)).await;
    let mut segments: Vec<Segment> = source.listed().await.iter().map(|write| write.segment).collect();
    segments.sort_by_key(|segment| std::cmp::Reverse(segment.size_bytes));
    assert_eq!(segments[0], before.changed[0].segment);
    assert!(source.read(&segments[0], 0).await.unwrap() == data[..]);
    assert_eq!(source.segments(&source.complete(&upload, vec![first, second]).await.unwrap()).await, segments);
}
