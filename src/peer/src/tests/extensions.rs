//! Tests that segments and patches are negotiated and checked, and what a link is told about its frames.
use super::MIB;
use super::rig::{Rig, accept_all, object, outgoing, pattern, within};
use crate::{Accounting, Ack, Delta, Extension, Incoming, Outgoing, Portion};
use bytes::Bytes;
use futures::TryStreamExt;
use isthmus_link::{Reason, Why};
use parking_lot::Mutex;
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_model::version::{Encryption, VersionId};

const ID: [u8; 16] = [9; 16];

fn delta(patch_bytes: usize) -> Option<Box<Extension>> {
    let (id, ranges) = (VersionId::from_bytes(ID), vec![0..10, 20..30]);
    let delta = Delta { key: "base".into(), id, ranges, patch_bytes: patch_bytes as u64, sha256: [3; 32] };
    Some(Box::new(Extension { delta: Some(delta), ..Extension::default() }))
}

/// Returns a version of 4 MiB whose body is a patch.
fn patched(declared_bytes: usize, patch: Bytes) -> Outgoing {
    Outgoing { body: outgoing("key", patch).body, extension: delta(declared_bytes), ..object("key", 4 * MIB) }
}

/// Starts a receiver that applies a patch if it arrives as it was declared.
async fn taking_patches() -> Rig {
    async fn receive(incoming: Incoming) -> Ack {
        let Ok(chunks) = incoming.body.unwrap().try_collect::<Vec<_>>().await else { return Ack::NeedsBody };
        let patch = chunks.concat();
        let is_intact = incoming.extension == delta(patch.len()) && pattern(patch.len()) == patch;
        if is_intact { Ack::Applied } else { Ack::Refused(Why::new(Reason::Digest, "another patch")) }
    }
    let rig = Rig::new(|incoming| Box::pin(receive(incoming))).await;
    rig.takes_extensions.store(true, Ordering::Relaxed);
    rig
}

#[derive(Default)]
struct Frames(Mutex<Vec<(u64, u64)>>);

impl Accounting for Frames {
    fn sent(&self, plain_bytes: u64, wire_bytes: u64) {
        self.0.lock().push((plain_bytes, wire_bytes));
    }
    fn is_limited(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn a_peer_without_the_features_gets_no_extension() {
    let rig = Rig::new(accept_all()).await;
    let line = rig.connect().await;
    assert!(!line.takes_segments() && !line.takes_deltas());
    assert_eq!(line.push(patched(10, pattern(10))).await.unwrap(), Ack::NeedsBody);
    let extension = Some(Box::new(Extension { of_segment: true, ..Extension::default() }));
    assert_matches!(line.push(Outgoing { extension, ..object("key", 10) }).await, Ok(Ack::Retry { .. }));
    assert_matches!(within(line.held_segments("rule/bucket", 1, "logs", None)).await, Ok(Err(_)));
    assert_eq!(rig.counters.versions.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_patch_reaches_the_receiver_only_with_its_declared_size() {
    let rig = taking_patches().await;
    let line = rig.connect().await;
    let chunk = Portion::Piece { piece_bytes: 8 << 20, number: 0, crc64nvme: 0 };
    for (size, portion) in [(10, Portion::Whole), (10, chunk), (2 * MIB, Portion::Whole), (2 * MIB, chunk)] {
        let ack = within(line.push(Outgoing { portion, ..patched(size, pattern(size)) })).await;
        assert_eq!(ack.unwrap(), Ack::Applied);
    }
    for size in [2 * MIB - 1, 2 * MIB + 1] {
        assert_eq!(within(line.push(patched(2 * MIB, pattern(size)))).await.unwrap(), Ack::NeedsBody);
    }
    let too_large = Outgoing { version: object("key", 17 * MIB).version, ..patched(10, pattern(10)) };
    assert_matches!(within(line.push(too_large)).await, Ok(Ack::Refused(why)) if why.reason == Reason::Rejected);
}

#[tokio::test]
async fn held_chunks_are_listed_on_request() {
    let rig = taking_patches().await;
    let (line, id) = (rig.connect().await, VersionId::from_bytes(ID));
    let held = within(line.held_segments("rule/bucket", 1, "logs", Some(vec![id]))).await;
    assert_eq!(held.unwrap(), Ok(vec![(id, vec![0, 2])]));
}

#[tokio::test]
async fn the_link_is_told_the_sizes_of_its_frames_which_are_padded_for_an_encrypted_object() {
    let (of_data, of_patches) = (Rig::new(accept_all()).await, taking_patches().await);
    for (rig, mut sent, size) in [
        (&of_data, object("inline", 300_000), 300_000),
        (&of_data, object("streamed", 3 * MIB), 3 * MIB),
        (&of_patches, patched(10, pattern(10)), 10),
    ] {
        let frames = Arc::new(Frames::default());
        sent.on_sent = Some(frames.clone());
        sent.version.birth.as_mut().unwrap().encryption = Some(Encryption::by_store());
        assert_eq!(within(rig.connect().await.push(sent)).await.unwrap(), Ack::Applied);

        let frames = frames.0.lock();
        assert_eq!(frames.iter().map(|(plain, _)| plain).sum::<u64>(), size as u64);
        // The record beside a patch is not counted.
        let is_padded = |wire: u64| if size == 10 { wire > 3_000 } else { wire.is_multiple_of(4096) && wire < 100_000 };
        assert!(frames.iter().all(|(_, wire)| is_padded(*wire)), "{frames:?}");
    }
}
