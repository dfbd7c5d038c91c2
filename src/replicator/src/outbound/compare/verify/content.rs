//! Compares the object data of versions whose metadata is equal. Each site hashes its own copy, so only hashes cross
//! the network. The job's bandwidth limit bounds the reads.
//!
//! This detects unreadable or corrupted data. It cannot repair it, because a store accepts a version's data only once.
//! `target.rs` compares with an external target instead.
use super::Comparison;
use crate::outbound::compare::content;
use crate::outbound::compare::reconcile::{Error, Sides};
use crate::outbound::send::far_end::FarEnd;
use isthmus_link::reconcile::{Difference, Item};
use isthmus_peer::frame::content::{ASKED_BYTES_MAX, Content, ContentAsk, SPAN_BYTES_MAX, SPANS_MAX, Span};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{VersionId, VersionKind};
use storage_model::wire::Fields;

/// Key and id of a version.
type VersionKey = (String, VersionId);

/// The result of comparing the object data of one page of versions.
#[derive(Default)]
pub(crate) struct ContentResult {
    /// The number of versions whose object data was compared.
    pub(crate) versions: u64,
    pub(crate) bytes_read: u64,
    /// The number of replicas at an external target that were replaced.
    pub(crate) repaired: u64,
    /// The versions whose object data differs or is unreadable, each with the reason.
    pub(crate) unlike: Vec<(Difference, String)>,
}

impl Comparison {
    /// Compares the object data of versions with the peer, skipping those whose metadata is already `known` to differ.
    ///
    /// # Errors
    /// Any [`Error`], for example if the peer's release does not support content comparisons. The page has no result then.
    pub(crate) async fn compare_contents(
        &self,
        sides: &Sides,
        mut items: Vec<Item>,
        known: &BTreeSet<VersionKey>,
    ) -> Result<ContentResult, Error> {
        items.retain(|item| item.hash.is_some() && !known.contains(&(item.key.clone(), item.version_id)));
        let destination = sides.line.borrow().clone();
        if let Some(FarEnd::S3(end)) = destination.filter(|_| !items.is_empty()) {
            return Box::pin(self.compare_contents_at_target(&end, items)).await;
        }

        let mut result = ContentResult::default();
        let mut states = BTreeMap::new();
        let mut spans: Vec<Span> = Vec::new();
        for item in items {
            let (version, Some(state)) = ((item.key, item.version_id), item.hash) else { continue };
            let stored = self.store.stat(&self.bucket, &version.0, version.1).await?;
            let birth = stored.filter(|v| v.is_live()).and_then(|v| v.birth).filter(|b| b.kind == VersionKind::Object);
            let Some(size) = birth.map(|b| b.sent_bytes()).filter(|size| *size > 0) else { continue };
            result.versions += 1;
            let mut offset = 0;
            while offset < size {
                let bytes = SPAN_BYTES_MAX.min(size - offset);
                let sum: u64 = spans.iter().map(|span| span.bytes).sum();
                if sum + bytes > ASKED_BYTES_MAX || spans.len() == SPANS_MAX {
                    self.compare_spans(sides, std::mem::take(&mut spans), &states, &mut result).await?;
                }
                states.insert(version.clone(), state);
                spans.push(Span { key: version.0.clone(), version_id: version.1, offset, bytes });
                offset += bytes;
            }
        }
        if !spans.is_empty() {
            self.compare_spans(sides, spans, &states, &mut result).await?;
        }
        Ok(result)
    }

    /// Reads and hashes these spans at both ends.
    async fn compare_spans(
        &self,
        sides: &Sides,
        spans: Vec<Span>,
        states: &BTreeMap<VersionKey, u128>,
        result: &mut ContentResult,
    ) -> Result<(), Error> {
        self.wait_while_paused().await;
        let bytes: u64 = spans.iter().map(|span| span.bytes).sum();
        let route = self.watch.route.borrow().clone();
        match (&self.limit, route) {
            (Some(allowance), _) if allowance.is_limited() => allowance.pass(bytes).await,
            // The job has no limit of its own: the limit of the link is the most that one rule may ask of the stores.
            (_, Some(route)) => route.limits.pass(bytes).await,
            _ => {}
        }
        let ask = ContentAsk { bucket: self.peer_bucket.clone(), spans: spans.clone(), unknown: Fields::default() };
        let here = async {
            let mut here = Vec::with_capacity(spans.len());
            for span in &spans {
                here.push(content::read(&*self.store, &self.bucket, span).await);
            }
            here
        };
        let (there, here) = tokio::join!(sides.ask_contents(&ask), here);
        result.bytes_read += bytes;
        for ((span, there), here) in spans.into_iter().zip(there?).zip(here) {
            let is_alike = matches!((&here, &there), (Ok(here), Content::Hash(there)) if here == there);
            let there = if is_alike { there } else { self.content_of_twin(sides, &span).await?.unwrap_or(there) };
            let Some(why) = describe_mismatch(here, there) else { continue };
            let version = (span.key, span.version_id);
            let is_known = result.unlike.iter().any(|(d, _)| d.place() == (version.0.as_str(), version.1));
            if !is_known && self.is_still_held(&version).await? {
                let state = states.get(&version).copied().unwrap_or_default();
                result.unlike.push((Difference::Unlike { key: version.0, version_id: version.1, state }, why));
            }
        }
        Ok(())
    }

    /// Asks the peer to hash a null version under the derived ID that it gets after a conflict. Returns `None` if the
    /// peer has no such version.
    async fn content_of_twin(&self, sides: &Sides, span: &Span) -> Result<Option<Content>, Error> {
        let version = self.store.stat(&self.bucket, &span.key, span.version_id).await?;
        let Some(version_id) = version.and_then(|version| version.displaced_id()) else { return Ok(None) };
        let spans = vec![Span { version_id, ..span.clone() }];
        let ask = ContentAsk { bucket: self.peer_bucket.clone(), spans, unknown: Fields::default() };
        Ok(sides.ask_contents(&ask).await?.pop().filter(|content| *content != Content::Absent))
    }

    /// Whether a version is still live at this site. One that was deleted during the comparison does not count as different.
    async fn is_still_held(&self, (key, id): &VersionKey) -> Result<bool, Error> {
        Ok(self.store.stat(&self.bucket, key, *id).await?.is_some_and(|version| version.is_live()))
    }
}

/// Compares the local and the peer's hash of a byte range. Returns a description of the problem, or `None` if there is none.
fn describe_mismatch(here: Result<[u8; 32], isthmus_backend::Error>, there: Content) -> Option<String> {
    match (here, there) {
        (Ok(here), Content::Hash(there)) if here == there => None,
        // Deleted at the peer in the meantime; the next comparison of records will show it.
        (_, Content::Absent) => None,
        (Err(e), _) => {
            Some(format!("the object data is unreadable at this site, and replication cannot repair it: {e}"))
        }
        (Ok(_), Content::Unreadable(e)) => Some(format!(
            "the object data is unreadable at the peer: {e}; restore the peer's drives, or upload the object again"
        )),
        (Ok(_), Content::Hash(_)) => Some(
            "the object data differs at the peer although the metadata matches; check both copies and upload the \
             correct one again"
                .into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_differ_where_either_end_has_others_or_none() {
        let (one, two) = ([1; 32], [2; 32]);
        let lost = || Content::Unreadable("too few shards".into());
        assert_eq!(describe_mismatch(Ok(one), Content::Hash(one)), None);
        assert_eq!(describe_mismatch(Ok(one), Content::Absent), None);
        assert!(describe_mismatch(Ok(one), Content::Hash(two)).is_some_and(|why| why.contains("differs at the peer")));
        assert!(describe_mismatch(Ok(one), lost()).is_some_and(|why| why.contains("at the peer: too few shards")));
        assert!(
            describe_mismatch(Err(isthmus_backend::Error::NoSuchVersion), Content::Hash(one))
                .is_some_and(|why| why.contains("at this site"))
        );
    }
}
