//! Tests of staged replicas and their publication, judged by what a client reads.
use super::encryption::with_keys;
use super::repair::bytes;
use super::*;
use crate::copies::{ReplicaCopy, Restore, RestoreSource};
use crate::publication::{Poll, PollProblem, Progress, Slot, Stage, Ticket};
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_model::version::{Encryption, Origin};
use tokio::time::{sleep, timeout};

/// A state of a version, with its data.
type Sent = (Version, Option<Vec<u8>>);

/// Too large to stay in memory.
const HELD_BYTES: usize = 140_000;
const MOMENT: Duration = Duration::from_millis(10);

/// The drives are threads, so a clock that stayed paused would run ahead of them.
async fn skip_time(duration: Duration) {
    tokio::time::pause();
    tokio::time::advance(duration).await;
    tokio::time::resume();
}

async fn site(name: &str) -> Objects {
    let drives = Set::new().drives.into_iter().map(|drive| drive as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new(name));
    objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    objects
}

async fn write(source: &Objects, key: &str, new: NewObject, size: usize) -> Sent {
    (source.operations.put("bucket", key, new, body(bytes(size))).await.unwrap().version, Some(bytes(size)))
}

async fn plain(source: &Objects, key: &str, size: usize) -> Sent {
    write(source, key, NewObject::default(), size).await
}

/// Returns the ticket of a change in a run whose batches have `length` changes.
fn ticket(number: u64, length: u64) -> Ticket {
    let batch_start = number - number % length;
    let slot = Slot { number, batch_start, ends_batch: number + 1 == batch_start + length, ..Slot::default() };
    Ticket { link: "link".into(), epoch: 1, slot }
}

fn request(ticket: Ticket, version: &Version) -> Stage {
    Stage::new(ticket, "bucket".into(), Box::new(version.clone()))
}

async fn stage(peer: &Objects, ticket: Ticket, sent: &Sent) -> Result<Applied, Error> {
    peer.publisher.stage(request(ticket, &sent.0), sent.1.clone().map(body)).await
}

fn poll() -> Poll {
    Poll { link: "link".into(), epoch: 1, bucket: "bucket".into(), ..Poll::default() }
}

/// Polls until `count` changes are published, or publication has failed.
async fn until_published(peer: &Objects, count: u64) -> Progress {
    let mut progress = Progress::default();
    for _ in 0..240 {
        progress = peer.publisher.poll(Poll { published: progress.published, ..poll() }).await.unwrap().0;
        if progress.published >= count || progress.error.is_some() {
            return progress;
        }
    }
    panic!("publication has stopped at {progress:?}");
}

async fn listed(objects: &Objects) -> Result<Vec<String>, Error> {
    let page = objects.reader.list("bucket", ListQuery { limit: 1_000, ..ListQuery::default() }).await?;
    Ok(page.entries.iter().map(|entry| entry.version.key.clone()).collect())
}

/// Lists the bucket and reads every object.
async fn contents(objects: &Objects) -> Result<Vec<Sent>, Error> {
    let mut all = Vec::new();
    for key in listed(objects).await? {
        let opened = objects.reader.open("bucket", &key, None).await?;
        let size = opened.version().birth.as_ref().unwrap().size_bytes;
        let chunks: Vec<Bytes> = opened.read(0..size).try_collect().await.unwrap();
        all.push((opened.version().clone(), Some(chunks.concat())));
    }
    Ok(all)
}

async fn holders(peer: &Objects) -> usize {
    peer.system.documents("piece/staged/").await.unwrap().len()
}

#[tokio::test]
async fn a_batch_is_whole_or_absent_wherever_the_receiver_dies() {
    let source = with_keys(&store(Versioning::Enabled).await.0, &[("key", 1)]).await;
    let encrypted = || NewObject { encryption: Some(Encryption::by_store()), ..NewObject::default() };
    let old = plain(&source, "pruned", 10).await;
    let before = contents(&source).await.unwrap();
    let mut batch = vec![write(&source, "large", encrypted(), HELD_BYTES).await];
    batch.push(write(&source, "small", encrypted(), 100).await);
    source.operations.delete("bucket", "pruned", Some(old.0.id), Conditions::default(), false).await.unwrap();
    batch.push((source.reader.stat("bucket", "pruned", old.0.id).await.unwrap().unwrap(), None));
    source.bucket_admin.set_versioning("bucket", Versioning::Suspended).await.unwrap();
    batch.push(plain(&source, "null", 20).await);
    batch.push(plain(&source, "null", 30).await);
    let after = contents(&source).await.unwrap();

    let mut redone = 0;
    for calls in (0..).step_by(3) {
        let (set, first) = store(Versioning::Enabled).await;
        first.replicas.apply("bucket", old.0.clone(), old.1.clone().map(body), None).await.unwrap();
        let (dying, next) = (set.start_with(calls), set.start());
        dying.keys().copy_from(source.keys());
        next.keys().copy_from(source.keys());
        let mut is_staged = true;
        for (number, sent) in batch.iter().enumerate().rev() {
            is_staged &= stage(&dying, ticket(number as u64, 5), sent).await.is_ok();
        }
        let is_confirmed = is_staged && until_published(&dying, 5).await.published == 5;

        // The first request finds the log by itself, and must then wait.
        let has_found_log = async {
            while next.buckets.batches.unfinished().is_empty() {
                sleep(MOMENT).await;
            }
            sleep(MOMENT).await;
        };
        let early = tokio::select! {
            all = contents(&next) => Some(all.unwrap()),
            () = has_found_log => None,
        };
        assert!(early.is_some() || timeout(MOMENT, next.reader.open("bucket", "small", None)).await.is_err());
        next.publisher.maintain().await.unwrap();
        let seen = contents(&next).await.unwrap();
        assert!(seen == after || (seen == before && !is_confirmed), "after {calls} calls");
        redone += usize::from(early.is_none());
        assert!(early.is_none_or(|early| early == seen), "after {calls} calls");
        assert_eq!(holders(&next).await, 0);
        if is_confirmed {
            break;
        }
    }
    assert!(redone > 5, "only {redone} crashes have interrupted the batch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_readers_only_see_whole_batches() {
    let (source, peer) = (site("source").await, site("peer").await);
    // Within a batch, the key that is written last sorts first.
    let key = |number: u64| format!("{:03}", 199 - number);
    let sending = async {
        for number in 0..200 {
            stage(&peer, ticket(number, 20), &plain(&source, &key(number), 10).await).await.unwrap();
        }
    };
    let reading = async {
        let mut count = 0;
        while count < 200 {
            if peer.reader.open("bucket", &key(count + 19), None).await.is_ok() {
                assert!(peer.reader.open("bucket", &key(count), None).await.is_ok());
            }
            let keys = listed(&peer).await.unwrap();
            count = keys.len() as u64;
            assert_eq!((count % 20, keys), (0, Vec::from_iter((0..count).rev().map(key))));
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_mins(2), async { tokio::join!(sending, reading) }).await.unwrap();
}

#[tokio::test]
async fn staged_chunks_outlast_eight_days_behind_a_gap_until_it_is_skipped() {
    let (source, peer) = (site("source").await, site("peer").await);
    let (version, data) = plain(&source, "large", 1_100_000).await;
    let layout = PieceLayout::of_version(&version, 1 << 20).unwrap();
    let assemble = Stage { piece_bytes: Some(1 << 20), ..request(ticket(1, 1), &version) };
    for (number, chunk) in (0..).zip(data.unwrap().chunks(1 << 20)) {
        assert_eq!(peer.publisher.stage(assemble.clone(), None).await.unwrap(), Applied::NeedsBody);
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, chunk);
        peer.replicas.put_piece("bucket", version.id, layout, number, crc, body(chunk.to_vec())).await.unwrap();
    }
    assert_eq!(peer.publisher.stage(assemble, None).await.unwrap(), Applied::Applied);
    // The collector does this to chunks that were assembled long ago.
    let id = peer.buckets.bucket_to_read("bucket").await.unwrap().id;
    crate::request::replica::pieces::clean_applied(&peer.system, id, version.id).await.unwrap();
    for _ in 0..8 * 48 {
        skip_time(Duration::from_mins(30)).await;
        peer.publisher.maintain().await.unwrap();
        tokio::time::pause();
        let (progress, _) = peer.publisher.poll(poll()).await.unwrap();
        tokio::time::resume();
        assert_eq!(progress, Progress { staged_bytes: 1_100_000, ..Progress::default() });
    }
    let collector = Collector::with_grace(peer.clone(), Duration::ZERO);
    collector.clean().await.unwrap();
    collector.collect().await.unwrap();
    assert!(listed(&peer).await.unwrap().is_empty());

    peer.publisher.poll(Poll { skipped: vec![ticket(0, 1).slot], ..poll() }).await.unwrap();
    assert_eq!(until_published(&peer, 2).await, Progress { published: 2, ..Progress::default() });
    peer.publisher.maintain().await.unwrap();
    peer.sets.settle().await;
    collector.collect().await.unwrap();
    assert_eq!(holders(&peer).await, 0);
    assert!(contents(&peer).await.unwrap() == contents(&source).await.unwrap());
}

#[tokio::test]
async fn what_a_deposed_or_silent_sender_has_staged_is_freed_and_never_confirmed() {
    let (source, peer) = (site("source").await, site("peer").await);
    let (data, commit) = (plain(&source, "data", HELD_BYTES).await, plain(&source, "commit", 10).await);
    stage(&peer, ticket(0, 2), &data).await.unwrap();
    stage(&peer, Ticket { epoch: 2, ..ticket(0, 2) }, &data).await.unwrap();
    assert_matches!(stage(&peer, ticket(1, 2), &commit).await, Err(Error::Unavailable(_)));
    assert_eq!(peer.replicas.apply("bucket", data.0.clone(), None, None).await.unwrap(), Applied::NeedsBody);
    peer.publisher.maintain().await.unwrap();
    assert_eq!(holders(&peer).await, 1);

    skip_time(Duration::from_secs(3_601)).await;
    peer.publisher.maintain().await.unwrap();
    assert_eq!(holders(&peer).await, 0);
    stage(&peer, Ticket { epoch: 2, ..ticket(1, 2) }, &commit).await.unwrap();
    let (progress, _) = peer.publisher.poll(Poll { epoch: 2, staged: 2, ..poll() }).await.unwrap();
    assert_eq!((progress.published, progress.is_lost), (0, true));
    assert!(listed(&peer).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_reference_shares_published_data_but_not_staged_data() {
    let (source, peer) = (site("source").await, site("peer").await);
    let (original, other) = (plain(&source, "k", 1_100_000).await, plain(&source, "other", 10).await);
    let expected = original.0.birth.as_ref().map(|birth| birth.order.clone());
    let stored = RestoreSource::Stored { bucket: "bucket".into(), id: original.0.id };
    let restore =
        Restore { bucket: "bucket".into(), key: "k".into(), expected, source: stored, tags: None, is_cover: false };
    source.copies.restore_version(restore, None).await.unwrap();
    let (version, third) = (Box::new(record(&source).await.version), Some(ticket(2, 1)));
    let copy = ReplicaCopy { bucket: "bucket".into(), version, chunk: None, traceparent: None, ticket: third };

    stage(&peer, ticket(0, 2), &original).await.unwrap();
    assert_matches!(peer.copies.copy_replica(copy.clone()).await, Err(Error::NoSuchVersion));
    stage(&peer, ticket(1, 2), &other).await.unwrap();
    until_published(&peer, 2).await;
    peer.sets.settle().await;
    let blobs = record(&peer).await.blobs;
    assert_eq!(peer.copies.copy_replica(copy).await.unwrap(), Applied::Applied);
    until_published(&peer, 3).await;
    assert_eq!(record(&peer).await.blobs, blobs);
    assert!(contents(&peer).await.unwrap() == contents(&source).await.unwrap());
}

#[tokio::test]
async fn wrong_data_is_refused_when_staged_and_a_conflict_is_reported_when_published() {
    let (source, peer) = (site("source").await, site("peer").await);
    let (first, second) = (plain(&source, "k", 10).await, plain(&source, "other", 10).await);
    let wrong = stage(&peer, ticket(0, 2), &(first.0.clone(), Some(vec![7; 10]))).await;
    assert_matches!(wrong, Err(Error::BadDigest(_)));
    stage(&peer, ticket(0, 2), &first).await.unwrap();
    put(&peer, b"concurrent").await;
    stage(&peer, ticket(1, 2), &second).await.unwrap();
    let (progress, conflicts) = loop {
        let polled = peer.publisher.poll(poll()).await.unwrap();
        if polled.0.published > 0 || polled.0.error.is_some() {
            break polled;
        }
    };
    assert_eq!((progress.published, Vec::from_iter(conflicts.iter().map(|it| it.0.id))), (2, vec![first.0.id]));
}

#[tokio::test]
async fn a_full_store_publishes_the_deletes_that_free_it() {
    let (source, (set, peer)) = (site("source").await, store(Versioning::Enabled).await);
    let mut deletes = Vec::new();
    for key in ["a", "b", "c"] {
        let (version, data) = plain(&source, key, 10).await;
        source.operations.delete("bucket", key, Some(version.id), Conditions::default(), false).await.unwrap();
        deletes.push((source.reader.stat("bucket", key, version.id).await.unwrap().unwrap(), None));
        peer.replicas.apply("bucket", version, data.map(body), None).await.unwrap();
    }
    set.drives.iter().for_each(|drive| drive.disk().set_free(Some(64 << 20)));
    assert_eq!(peer.sets.first().capacity().measure().free_bytes, 0);
    for (number, delete) in deletes.iter().enumerate().rev() {
        stage(&peer, ticket(number as u64, 1), delete).await.unwrap();
    }
    assert_eq!(until_published(&peer, 3).await, Progress { published: 3, ..Progress::default() });
    assert!(listed(&peer).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_batch_that_lacks_staged_data_is_reported_to_the_replicator_and_once_to_its_link() {
    let (source, peer) = (site("source").await, site("peer").await);
    stage(&peer, ticket(0, 2), &plain(&source, "data", HELD_BYTES).await).await.unwrap();
    let holder = peer.system.documents("piece/staged/").await.unwrap().remove(0);
    peer.system.delete_key(&holder.key).await.unwrap();
    stage(&peer, ticket(1, 2), &plain(&source, "commit", 10).await).await.unwrap();
    assert!(until_published(&peer, 2).await.error.is_some());

    peer.publisher.maintain().await.unwrap();
    assert_eq!(listed(&peer).await.unwrap(), ["commit"]);
    assert_eq!(peer.publisher.torn_buckets(), ["bucket"]);
    for is_told in [true, false] {
        let (progress, _) = peer.publisher.poll(poll()).await.unwrap();
        assert_eq!(progress.error == Some(PollProblem::BatchTorn), is_told);
    }

    skip_time(Duration::from_secs(5)).await;
    assert!(peer.publisher.torn_buckets().is_empty());
}

#[tokio::test]
async fn a_holder_has_its_golden_key_and_fields() {
    let (source, peer) = (site("source").await, site("peer").await);
    stage(&peer, ticket(0, 2), &plain(&source, "data", HELD_BYTES).await).await.unwrap();
    let prefix = format!("piece/staged/{:032x}/", peer.buckets.bucket_to_read("bucket").await.unwrap().id.0.as_u128());
    let holder = peer.system.documents(&prefix).await.unwrap().remove(0);
    assert_eq!(Vec::from_iter(holder.content.fields), [("key-hash".into(), "17987018494703063834".into())]);
    assert_eq!(holder.content.size_bytes, HELD_BYTES as u64);
}
