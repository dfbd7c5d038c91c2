//! Reads and hashes object data for content comparisons, both for the local copy and on behalf of a peer.
//!
//! The hash is always computed from the data that the drives return, never taken from stored metadata. This module
//! neither caches nor repairs anything.
use futures::{StreamExt, TryStreamExt};
use isthmus_backend::{Body, Error, Store};
use isthmus_peer::frame::content::{Content, ContentAsk, Span};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_rule::PeerDoc;
use isthmus_rule::allow::{Facts, Refusal, may};
use sha2::{Digest, Sha256};
use storage_model::version::Version;

/// Serves a content hash request from an authenticated peer. Versions that the peer may not write are reported as
/// absent.
pub async fn answer(store: &dyn Store, own_site: &str, peer: Option<PeerDoc>, ask: ContentAsk) -> Answer {
    let Some(peer) = peer else {
        return Answer::Refused("the receiving site no longer has a Peer resource for the sender".into());
    };
    if peer.suspend {
        return Answer::Unavailable(Refusal::Suspended.to_string());
    }
    if !peer.inbound.iter().any(|grant| grant.bucket == ask.bucket) {
        return Answer::Refused(Refusal::Bucket { bucket: ask.bucket }.to_string());
    }
    let mut contents = Vec::with_capacity(ask.spans.len());
    for span in &ask.spans {
        let version = match store.stat(&ask.bucket, &span.key, span.version_id).await {
            Ok(version) => version.filter(|v| v.is_live() && may_write(&peer, own_site, &ask.bucket, v)),
            Err(e) => return Answer::Unavailable(e.to_string()),
        };
        contents.push(match version {
            None => Content::Absent,
            Some(_) => match read(store, &ask.bucket, span).await {
                Ok(hash) => Content::Hash(hash),
                // Deleted in the meantime.
                Err(Error::NoSuchVersion | Error::NoSuchKey) => Content::Absent,
                Err(e) => Content::Unreadable(e.to_string()),
            },
        });
    }
    Answer::Contents(contents)
}

/// Whether the peer's grant would let it write this version, and so learn its content hash. A version written at this
/// site counts as allowed for any peer that may write its key.
fn may_write(peer: &PeerDoc, own_site: &str, bucket: &str, version: &Version) -> bool {
    let origin = version.birth.as_ref().map(|birth| birth.order.origin.as_str());
    let origins: Vec<&str> = origin.into_iter().filter(|origin| *origin != own_site).collect();
    let (key, relayed) = (&*version.key, true);
    may(peer, &Facts { bucket, key, origins: &origins, is_delete_marker: false, is_purge: false, relayed }).is_ok()
}

/// SHA-256 of a range of bytes of a version, as the store returns them.
///
/// # Errors
/// Returns the store's errors; [`Error::Body`] if the bytes end early or cannot be read.
pub async fn read(store: &dyn Store, bucket: &str, span: &Span) -> Result<[u8; 32], Error> {
    let Span { key, version_id, offset, bytes } = span;
    let mut body: Body = match (store.pieces(), store.external()) {
        _ if *bytes == 0 => futures::stream::empty().boxed(),
        (Some(pieces), _) => pieces.read_range(bucket, key, *version_id, *offset..offset + bytes).await?,
        (_, Some(external)) => external.read_range(bucket, key, *version_id, *offset..offset + bytes).await?,
        _ => cut_range(store.read_version(bucket, key, *version_id).await?, *offset, *bytes),
    };
    let mut hash = Sha256::new();
    let mut read = 0u64;
    while let Some(chunk) = body.try_next().await.map_err(Error::Body)? {
        read += chunk.len() as u64;
        hash.update(&chunk);
        // Hashing one chunk takes about a millisecond; other tasks get their turn in between.
        tokio::task::yield_now().await;
    }
    if read != *bytes {
        let why = format!("only {read} of {bytes} bytes could be read");
        return Err(Error::Body(std::io::Error::new(std::io::ErrorKind::UnexpectedEof, why)));
    }
    Ok(hash.finalize().into())
}

/// Cuts a range of bytes out of a whole body.
fn cut_range(body: Body, offset: u64, bytes: u64) -> Body {
    let cut = body.scan(0u64, move |at, chunk| {
        let start = *at;
        let cut = chunk.map(|chunk| {
            *at += chunk.len() as u64;
            let within =
                |place: u64| usize::try_from(place.saturating_sub(start)).unwrap_or(usize::MAX).min(chunk.len());
            chunk.slice(within(offset)..within(offset + bytes))
        });
        futures::future::ready((start < offset + bytes).then_some(cut))
    });
    cut.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::compare::tests::peer;
    use bytes::Bytes;
    use isthmus_backend::bundled::BundledStore;
    use std::assert_matches;
    use std::sync::Arc;
    use storage_core::clock::SystemClock;
    use storage_drive::Drive;
    use storage_model::version::Origin;
    use storage_model::wire::Fields;
    use storage_object::{NewObject, Objects, Versioning};
    use storage_test_support::memory::MemoryDrive;

    #[tokio::test]
    async fn a_span_is_cut_out_of_a_body_of_any_chunks() {
        let whole: Vec<u8> = (0..100).collect();
        for size in [1, 7, 30, 100] {
            let chunks: Vec<_> = whole.chunks(size).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
            let body = futures::stream::iter(chunks).boxed();
            let cut: Vec<Bytes> = cut_range(body, 20, 50).try_collect().await.unwrap();
            assert_eq!(cut.concat(), whole[20..70], "chunks of {size}");
        }
    }

    #[tokio::test]
    async fn a_peer_hears_only_of_what_it_may_bring() {
        let drives = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot)) as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("fra"));
        objects.buckets.create_bucket("logs", Versioning::Enabled).await.unwrap();
        let body = futures::stream::iter([Ok(Bytes::from_static(b"abc"))]).boxed();
        let id = objects.operations.put("logs", "a/1", NewObject::default(), body).await.unwrap().version.id;
        let store = BundledStore(objects);
        let span = |key: &str, version_id| Span { key: key.into(), version_id, offset: 0, bytes: 3 };
        let ask = async |peer: Option<PeerDoc>, bucket: &str, span: Span| {
            let question = ContentAsk { bucket: bucket.into(), spans: vec![span], unknown: Fields::default() };
            answer(&store, "fra", peer, question).await
        };
        let one = |content| Answer::Contents(vec![content]);
        let hash = Content::Hash(Sha256::digest(b"abc").into());
        assert_eq!(ask(Some(peer("logs", "a/")), "logs", span("a/1", id)).await, one(hash));
        assert_eq!(ask(Some(peer("logs", "b/")), "logs", span("a/1", id)).await, one(Content::Absent));
        assert_eq!(ask(Some(peer("logs", "")), "logs", span("a/2", id)).await, one(Content::Absent));
        let beyond = Span { offset: 2, ..span("a/1", id) };
        let answer = ask(Some(peer("logs", "")), "logs", beyond).await;
        assert_matches!(&answer, Answer::Contents(all) if matches!(all[0], Content::Unreadable(_)));
        assert_matches!(ask(Some(peer("other", "")), "logs", span("a/1", id)).await, Answer::Refused(_));
        assert_matches!(ask(None, "logs", span("a/1", id)).await, Answer::Refused(_));
        let suspended = PeerDoc { suspend: true, ..peer("logs", "") };
        assert_matches!(ask(Some(suspended), "logs", span("a/1", id)).await, Answer::Unavailable(_));
    }
}
