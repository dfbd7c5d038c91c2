//! Tests of replicas that arrive as the chunks of segments, judged by what a client reads.
use super::encryption::with_keys;
use super::repair::bytes;
use super::*;
use crate::early::{Assembly, Held, HeldQuery, Segment};
use crate::metadata::system::document::DocumentContent;
use crate::publication::{Poll, Slot, Stage, Ticket};
use crate::request::replica::pieces::{clean_pieces, erase_pieces};
use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::ManualClock;
use storage_drive::{Space, entropy};
use storage_model::version::{Encryption, Origin};

const MIB: usize = 1 << 20;
const WEST: &str = "west";

/// A version of the key `k` at another site.
struct Sent {
    version: Version,
    data: Vec<u8>,
    segments: Vec<Segment>,
}

fn segment(size: usize) -> Segment {
    Segment { id: VersionId::from_uuid(entropy::id()), size_bytes: size as u64, piece_bytes: MIB as u64 }
}

async fn put_chunk(
    to: &Objects,
    (sender, key): (&str, &str),
    segment: &Segment,
    number: u32,
    chunk: &[u8],
    is_encrypted: bool,
) -> Result<(), Error> {
    let layout = PieceLayout::of_segment(segment).unwrap().for_key(key).encrypted(is_encrypted);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, chunk);
    let piece = layout.segment_piece("bucket", sender, segment.id, number, crc, true);
    to.replicas.put_segment_piece(piece, body(chunk.to_vec())).await
}

impl Sent {
    async fn new(sizes: &[usize]) -> Sent {
        let data = bytes(sizes.iter().sum());
        let version = put(&store(Versioning::Enabled).await.1, &data).await;
        Sent { version, data, segments: sizes.iter().copied().map(segment).collect() }
    }

    async fn send_as(&self, to: &Objects, sender: &str, key: &str) {
        let is_encrypted = self.version.birth.as_ref().unwrap().is_sealed_by_store();
        let mut rest = &self.data[..];
        for segment in &self.segments {
            let own = rest.split_off(..segment.size_bytes as usize).unwrap();
            for (number, chunk) in (0..).zip(own.chunks(MIB)) {
                put_chunk(to, (sender, key), segment, number, chunk, is_encrypted).await.unwrap();
            }
        }
    }

    async fn send(&self, to: &Objects) {
        self.send_as(to, WEST, "k").await;
    }

    async fn assemble(&self, at: &Objects) -> Result<Applied, Error> {
        let (version, segments) = (Box::new(self.version.clone()), self.segments.clone());
        let assembly = Assembly { bucket: "bucket".into(), sender: WEST.into(), version, segments, traceparent: None };
        Box::pin(at.replicas.apply_segments(assembly)).await
    }
}

async fn held(at: &Objects, sender: &str, retain: Option<Vec<VersionId>>) -> Held {
    at.replicas.held_segments(HeldQuery { bucket: "bucket".into(), sender: sender.into(), retain }).await.unwrap()
}

/// Deletes the leftovers, and frees every blob that no record references.
async fn collect(objects: &Objects) {
    let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
    collector.clean().await.unwrap();
    collector.collect().await.unwrap();
}

#[tokio::test]
async fn segments_become_a_version_without_a_copy_and_leave_nothing() {
    let (sent, (_set, there)) = (Sent::new(&[MIB + 5, 0, 300_000, 7]).await, store(Versioning::Enabled).await);
    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::NeedsBody);

    sent.send(&there).await;
    let listed = held(&there, WEST, None).await;
    assert!(listed.len() == 3 && listed.contains(&(sent.segments[0].id, vec![0, 1])), "{listed:?}");
    assert_matches!(get(&there, None).await, Err(Error::NoSuchKey));
    let chunks = there.system.documents("piece/").await.unwrap();

    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::Applied);
    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::AlreadyPresent);
    collect(&there).await;

    let replica = record(&there).await;
    assert!(chunks.iter().all(|chunk| replica.blobs.contains(&chunk.content.data.blobs[0])));
    assert!(replica.version == sent.version && get(&there, None).await.unwrap() == sent.data);
    assert!(there.system.documents("piece/").await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "slow"]
async fn the_segments_of_a_version_are_found_on_several_pages_among_others() {
    let (sent, (_set, there)) = (Sent::new(&[3; 700]).await, store(Versioning::Enabled).await);
    sent.send(&there).await;
    Sent::new(&[2; 500]).await.send(&there).await;

    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::Applied);
    collect(&there).await;

    assert!(get(&there, None).await.unwrap() == sent.data);
    assert_eq!(held(&there, WEST, None).await.len(), 500);
}

#[tokio::test]
async fn encrypted_segments_get_the_master_key_of_their_version() {
    let keys = [("tenant", 1), ("newest", 2)];
    for (encryption, master_key) in [(Encryption::by_store(), "newest"), (Encryption::by_key("tenant"), "tenant")] {
        let mut sent = Sent::new(&[200_000, 50]).await;
        sent.version.birth.as_mut().unwrap().encryption = Some(encryption);
        let (set, _) = store(Versioning::Enabled).await;
        let there = with_keys(&set, &keys).await;

        sent.send(&there).await;
        assert_eq!(sent.assemble(&there).await.unwrap(), Applied::Applied);

        let restarted = with_keys(&set, &keys).await;
        let blobs = record(&restarted).await.blobs;
        assert!(blobs.iter().all(|blob| blob.seal.as_ref().is_some_and(|seal| seal.master_key == master_key)));
        assert!(get(&restarted, None).await.unwrap() == sent.data);
    }
}

#[tokio::test]
async fn plaintext_segments_make_no_encrypted_version() {
    let (mut sent, (set, _)) = (Sent::new(&[100]).await, store(Versioning::Enabled).await);
    let there = with_keys(&set, &[("newest", 2)]).await;
    sent.send(&there).await;

    sent.version.birth.as_mut().unwrap().encryption = Some(Encryption::by_store());

    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::NeedsBody);
}

#[tokio::test]
async fn a_wrong_list_of_segments_is_refused_and_a_wrong_checksum_deletes_them() {
    let (mut sent, (_set, there)) = (Sent::new(&[100, 100]).await, store(Versioning::Enabled).await);
    sent.send(&there).await;
    let (first, second) = (sent.segments[0], sent.segments[1]);

    for list in [vec![], vec![first], vec![first, first], vec![first, Segment { piece_bytes: 0, ..second }]] {
        sent.segments = list;
        assert_matches!(sent.assemble(&there).await, Err(Error::Invalid(_)));
    }
    assert_eq!(held(&there, WEST, None).await.len(), 2);

    sent.segments = vec![first, second];
    sent.version.birth.as_mut().unwrap().crc64nvme ^= 1;
    assert_matches!(sent.assemble(&there).await, Err(Error::BadDigest(_)));
    assert!(held(&there, WEST, None).await.is_empty());
    assert_matches!(get(&there, None).await, Err(Error::NoSuchKey));
}

#[tokio::test]
async fn a_sender_reaches_only_its_own_chunks_for_the_same_key() {
    let (sent, (_set, there)) = (Sent::new(&[100, 200]).await, store(Versioning::Enabled).await);
    sent.send_as(&there, "west/2", "k").await;
    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::NeedsBody);
    assert!(held(&there, WEST, None).await.is_empty());

    sent.send_as(&there, WEST, "other").await;
    assert_eq!(sent.assemble(&there).await.unwrap(), Applied::NeedsBody);

    let kept = sent.segments[1].id;
    assert_eq!(held(&there, WEST, Some(vec![kept])).await, [(kept, vec![0])]);
    assert_eq!(held(&there, WEST, None).await, [(kept, vec![0])]);
    assert_eq!(held(&there, "west/2", None).await.len(), 2);
}

#[tokio::test]
async fn a_version_is_intact_or_absent_if_its_chunks_are_deleted_during_the_assembly() {
    let sent = Sent::new(&[300_000, 50]).await;
    for delay_micros in [0, 1, 100, 1_000, 2_000, 4_000, 8_000, 30_000] {
        let (_set, there) = store(Versioning::Enabled).await;
        sent.send(&there).await;

        let deleting = async {
            tokio::time::sleep(Duration::from_micros(delay_micros)).await;
            held(&there, WEST, Some(Vec::new())).await;
            collect(&there).await;
        };
        let (assembled, ()) = tokio::join!(sent.assemble(&there), Box::pin(deleting));
        collect(&there).await;

        match get(&there, None).await {
            Ok(read) => assert!(read == sent.data),
            Err(Error::NoSuchKey) => assert!(!matches!(assembled, Ok(Applied::Applied))),
            Err(error) => panic!("after {delay_micros} µs: {error}"),
        }
    }
}

#[tokio::test]
async fn a_version_is_intact_or_absent_if_its_chunks_are_deleted_after_a_crash() {
    let sent = Sent::new(&[300_000, 50]).await;
    for calls in (0..1_000).step_by(3) {
        let (set, there) = store(Versioning::Enabled).await;
        sent.send(&there).await;
        let assembled = sent.assemble(&set.start_with(calls)).await;

        let restarted = set.start();
        held(&restarted, WEST, Some(Vec::new())).await;
        collect(&restarted).await;

        match get(&restarted, None).await {
            Ok(read) => assert!(read == sent.data),
            Err(Error::NoSuchKey) => assert!(assembled.is_err()),
            Err(error) => panic!("after {calls} calls: {error}"),
        }
        if assembled.is_ok() {
            return;
        }
    }
    panic!("the assembly never succeeded");
}

#[tokio::test]
async fn staged_segments_are_published_although_their_sender_has_deleted_them() {
    let (sent, (_set, there)) = (Sent::new(&[300_000, 50]).await, store(Versioning::Enabled).await);
    let slot = |number| Slot { number, batch_start: number, ends_batch: true, ..Slot::default() };
    let ticket = Ticket { link: String::new(), epoch: 0, slot: slot(1) };
    let stage = Stage::new(ticket, "bucket".into(), Box::new(sent.version.clone()));
    let stage = Stage { segments: sent.segments.clone(), sender: WEST.into(), ..stage };
    assert_eq!(there.publisher.stage(stage.clone(), None).await.unwrap(), Applied::NeedsBody);

    sent.send(&there).await;
    assert_eq!(there.publisher.stage(stage, None).await.unwrap(), Applied::Applied);
    held(&there, WEST, Some(Vec::new())).await;
    collect(&there).await;
    assert_matches!(get(&there, None).await, Err(Error::NoSuchKey));

    let mut poll = Poll { bucket: "bucket".into(), skipped: vec![slot(0)], ..Poll::default() };
    let published = async {
        while poll.published < 2 {
            poll.published = there.publisher.poll(poll.clone()).await.unwrap().0.published;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), published).await.unwrap();
    assert!(get(&there, None).await.unwrap() == sent.data);
}

#[tokio::test]
async fn segments_are_erased_by_key_and_forgotten_by_age() {
    let (sent, (_set, there)) = (Sent::new(&[100, 200]).await, store(Versioning::Enabled).await);
    let bucket = there.buckets.bucket_to_read("bucket").await.unwrap().id;
    sent.send(&there).await;
    sent.send_as(&there, "east", "other").await;

    erase_pieces(&there.system, bucket, Some("k")).await.unwrap();
    assert!(held(&there, WEST, None).await.is_empty());

    assert_eq!(there.replicas.forget_pieces("bucket", 1).await.unwrap(), 0, "they are young");
    assert_eq!(there.replicas.forget_pieces("bucket", u64::MAX).await.unwrap(), 2);
    assert!(held(&there, "east", None).await.is_empty());
}

#[tokio::test]
async fn the_assembly_of_a_running_attempt_outlives_that_of_a_failed_one() {
    let clock = Arc::new(ManualClock::at(1_800_000_000_000));
    let drives = Set::new().drives.into_iter().map(|drive| drive as Arc<dyn Drive>).collect();
    let there = Objects::new(drives, 2, clock.clone(), Origin::new("here"));
    there.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    let bucket = there.buckets.bucket_to_read("bucket").await.unwrap().id;
    let prefix = format!("piece/{}/{}/", bucket.0.as_simple(), segment(1).id);
    let fields = BTreeMap::from([("applied".to_owned(), "yes".to_owned())]);
    let assembly = DocumentContent { fields, ..DocumentContent::default() };
    there.system.put_document(&format!("{prefix}3000000000"), &assembly).await.unwrap();

    clock.set(there.now_millis() + 11 * 60_000);
    there.system.put_document(&format!("{prefix}4000000000"), &assembly).await.unwrap();
    clean_pieces(&there.system, &BTreeSet::from([bucket])).await.unwrap();
    assert_eq!(there.system.documents(&prefix).await.unwrap().len(), 2);

    clock.set(there.now_millis() + 11 * 60_000);
    clean_pieces(&there.system, &BTreeSet::from([bucket])).await.unwrap();
    assert!(there.system.documents(&prefix).await.unwrap().is_empty());
}

/// Sends early chunks of 1 MiB until one is refused, and returns how many were stored.
async fn fill(there: &Objects) -> u32 {
    let (segment, chunk) = (segment(20 * MIB), bytes(MIB));
    for number in 0..segment.count() {
        match put_chunk(there, (WEST, "k"), &segment, number, &chunk, false).await {
            Err(Error::Full) => return number,
            stored => stored.unwrap(),
        }
    }
    panic!("no early chunk was refused");
}

#[tokio::test]
async fn early_chunks_stay_within_the_quota_also_after_a_restart() {
    let (set, there) = store(Versioning::Enabled).await;
    there.quotas.set_quota("bucket", Quota { bytes: Some(2 * MIB as u64), objects: None }).await.unwrap();
    assert_eq!(fill(&there).await, 2);

    let restarted = set.start();
    assert_eq!(fill(&restarted).await, 0);

    held(&restarted, WEST, Some(Vec::new())).await;
    assert_eq!(fill(&restarted).await, 2);
}

#[tokio::test]
async fn early_chunks_leave_most_of_the_free_space_to_committed_versions() {
    let (set, _) = store(Versioning::Enabled).await;
    for drive in &set.drives {
        let (_, total_bytes) = storage_drive::disk::Disk::space(drive.disk()).unwrap();
        let reserve_bytes = total_bytes - Space::from((total_bytes, total_bytes)).room_bytes();
        drive.disk().set_free(Some(reserve_bytes + 24 * MIB as u64));
    }
    let there = set.start();
    let free_bytes = || there.sets.in_use()[0].capacity().measure().free_bytes;
    let before = free_bytes();

    // The limit is a quarter. It rises to a third while the store uses a measurement from before the chunks, and falls by what
    // else the drives have written.
    let stored = u64::from(fill(&there).await) * MIB as u64;
    let after = free_bytes();
    assert!(stored > 0 && stored <= before / 3 + MIB as u64, "{stored} of {before} bytes");
    assert!(stored + MIB as u64 > (after + stored) / 4, "only {stored} bytes, although {after} are free");

    let (segment, chunk) = (segment(MIB), bytes(MIB));
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &chunk);
    let layout = PieceLayout::of_segment(&segment).unwrap().for_key("k");
    let committed = layout.segment_piece("bucket", WEST, segment.id, 0, crc, false);
    there.replicas.put_segment_piece(committed, body(chunk)).await.unwrap();
}
