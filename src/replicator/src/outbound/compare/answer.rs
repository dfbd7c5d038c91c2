//! Serves a peer's comparison requests for key ranges in local buckets. No state is kept between requests.
//!
//! A peer can see only versions that it is allowed to write. Its grant (an `inbound` entry of its Peer resource) names the
//! bucket, key prefix and origin sites. A peer that does not relay other sites' changes sees only the versions that it wrote.
use super::reconcile::items::{ItemReader, Project};
use isthmus_backend::external::Depth;
use isthmus_backend::{Error, Store};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Digest, Item, KeyRange, RangeQuestion};
use isthmus_peer::frame::reconcile::{Answer, ITEMS_MAX, Question};
use isthmus_rule::allow::{Facts, Refusal, may};
use isthmus_rule::{Grant, PeerDoc};
use std::sync::Arc;
use storage_model::version::{Version, VersionId, VersionKind};

/// The most bytes of items in one answer. One version can have many Object Lock changes and permanent deletes.
const ITEMS_BYTES_MAX: usize = 1 << 20;

/// Serves a comparison request from an authenticated peer.
pub async fn answer(store: Arc<dyn Store>, own_site: &str, peer: Option<PeerDoc>, question: Question) -> Answer {
    let project = match allowed(own_site, peer, &question) {
        Ok(project) => project,
        Err(refused) => return refused,
    };
    if let Some(external) = store.external().filter(|_| question.wants_scan())
        && let Err(error) = external.scan(&question.bucket, Depth::Listing).await
    {
        return Answer::Unavailable(error.to_string());
    }
    let reader = ItemReader::new(store, &question.bucket, &question.projection.prefix, project);
    let answered = match question.ask {
        RangeQuestion::Digests(ranges) => digests(reader, &ranges).await.map(Answer::Digests),
        RangeQuestion::Items { range, behind } => items(reader, &range, behind).await,
    };
    answered.unwrap_or_else(|err| match err {
        Error::NoSuchBucket(name) => {
            Answer::Refused(format!("bucket {name} does not exist at the peer; create it there"))
        }
        Error::Invalid(why) => Answer::Refused(why),
        other => Answer::Unavailable(other.to_string()),
    })
}

/// Decides what the peer may learn of each version; `Err` is the answer that says why it may learn nothing.
fn allowed(own_site: &str, peer: Option<PeerDoc>, question: &Question) -> Result<Project, Answer> {
    let refuse = |why: String| Err(Answer::Refused(why));
    let Some(peer) = peer else {
        return refuse("the receiving site no longer has a Peer resource for the sender".into());
    };
    let projection = question.projection.clone();
    let is_for_here = projection.target.as_str() == own_site || projection.has_all_origins();
    if projection.source.as_str() != peer.site_id || !is_for_here {
        return refuse(format!("site {} may only request comparisons from itself to this site", peer.site_id));
    }
    if peer.suspend {
        return Err(Answer::Unavailable(Refusal::Suspended.to_string()));
    }
    let Some(grant) = peer.inbound.iter().find(|g| g.bucket == question.bucket).cloned() else {
        return refuse(Refusal::Bucket { bucket: question.bucket.clone() }.to_string());
    };
    if !projection.prefix.starts_with(&grant.prefix) {
        return refuse(Refusal::Prefix { bucket: grant.bucket, prefix: grant.prefix }.to_string());
    }
    Ok(Arc::new(move |version| {
        may_know(&peer, &grant, &projection, version).then(|| projection.answer(version)).flatten()
    }))
}

/// Whether a peer may learn of a version, which it may if it could write it. For a permanent delete, the deleted version counts.
fn may_know(peer: &PeerDoc, grant: &Grant, projection: &Projection, version: &Version) -> bool {
    let birth = version.birth.as_ref().map(|b| b.order.origin.as_str());
    let tags = version.tags.as_ref().map(|t| t.stamp.origin.as_str());
    let access = version.access.as_ref().map(|a| a.stamp.origin.as_str());
    let purge = version.purged().map(|p| p.origin.as_str());
    if !projection.forward_all {
        // The peer may bring its own guards and purges for any version of the grant, and must be able to see whether
        // they are here.
        let peer_site = peer.site_id.as_str();
        return birth.is_none()
            || [birth, tags, access].contains(&Some(peer_site))
            // Its change may have been joined into that of another site, which was earlier and had seen no more.
            || version.purges.iter().any(|(_, purge)| projection.sends_purge(purge))
            || projection.object_lock && !version.later_guards.is_empty();
    }
    let origins: Vec<_> = match birth {
        Some(birth) => std::iter::once(birth).chain(tags).chain(access).collect(),
        None => tags.or(access).or(purge).into_iter().collect(),
    };
    // What this site added to a version is not hidden from a peer that may know the version.
    let origins: Vec<_> = origins.into_iter().filter(|o| *o != projection.target.as_str()).collect();
    let facts = Facts {
        bucket: &grant.bucket,
        key: &version.key,
        origins: &origins,
        is_delete_marker: version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker)
            && version.purged().is_none(),
        is_purge: false,
        relayed: true,
    };
    may(peer, &facts).is_ok()
}

async fn digests(mut reader: ItemReader, ranges: &[KeyRange]) -> Result<Vec<Digest>, Error> {
    let mut digests = Vec::with_capacity(ranges.len());
    let mut last: Option<&str> = None;
    for range in ranges {
        if !digests.is_empty() && (last.is_none() || range.after.as_deref() < last) {
            return Err(Error::Invalid("key ranges must be in ascending order and must not overlap".into()));
        }
        last = range.upto.as_deref();
        reader.seek(range.after.as_deref());
        let mut digest = Digest::default();
        while let Some(item) = reader.next(range).await? {
            digest.add(&item);
        }
        digests.push(digest);
    }
    Ok(digests)
}

async fn items(mut reader: ItemReader, range: &KeyRange, behind: Option<(String, VersionId)>) -> Result<Answer, Error> {
    let mut items: Vec<Item> = Vec::new();
    let mut bytes = 0;
    reader.seek(range.after.as_deref());
    if let Some((key, id)) = behind
        && range.contains(&key)
    {
        items = reader.rest_of(&key, id).await?;
    }
    while items.len() <= ITEMS_MAX
        && bytes <= ITEMS_BYTES_MAX
        && let Some(item) = reader.next(range).await?
    {
        bytes += item.bytes();
        items.push(item);
    }
    let sizes = items.iter().scan(0, |sum, item| {
        *sum += item.bytes();
        Some(*sum)
    });
    // At least one item, however large: it fits into a frame, since its version arrived in one.
    let fitting = sizes.take_while(|sum| *sum <= ITEMS_BYTES_MAX).count().clamp(1, ITEMS_MAX);
    let is_last = items.len() <= fitting;
    items.truncate(fitting);
    Ok(Answer::Items { items, is_last })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::compare::tests::{peer, projection};
    use storage_model::version::{Birth, Guards, Hlc, Order, Origin, Purges, Stamp, Tags};

    const OWN: &str = "ams";
    const THIRD: &str = "waw";
    const HERE: &str = "fra";

    fn stamp(site: &str) -> Stamp {
        Stamp::new(Hlc::ZERO, Origin::new(site))
    }
    fn born(site: &str) -> Version {
        let id = VersionId::from_bytes([1; 16]);
        let order = Order { hlc: Hlc::ZERO, origin: Origin::new(site), version_id: id };
        Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..Version::blank("k", id) }
    }
    fn tagged(site: &str, version: Version) -> Version {
        Version { tags: Some(Tags::new(stamp(site), Default::default())), ..version }
    }
    fn purged(site: &str, version: Version) -> Version {
        Version { purges: Purges::one(Guards::default(), stamp(site)), ..version }
    }
    fn guarded(site: &str, version: Version) -> Version {
        Version { later_guards: Guards::default().hold(true, &stamp(site)), ..version }
    }

    /// Whether the peer may know each version, under a grant of these origins and asking with this projection.
    fn known(origins: &[&str], projection: &Projection, versions: &[Version]) -> Vec<bool> {
        let mut doc = peer("logs", "");
        doc.inbound[0].origins = origins.iter().map(|o| o.to_string()).collect();
        versions.iter().map(|version| may_know(&doc, &doc.inbound[0], projection, version)).collect()
    }

    #[test]
    fn a_peer_is_told_of_its_own_versions_and_of_changes_that_it_may_bring_to_others() {
        let unborn = Version { birth: None, ..born(THIRD) };
        let versions = [born(OWN), born(THIRD), tagged(OWN, born(THIRD)), tagged(THIRD, born(HERE)), unborn];
        let asks = Projection { version_deletes: true, object_lock: true, ..projection() };
        assert_eq!(known(&[], &asks, &versions), [true, false, true, false, true]);
        let changed = [purged(THIRD, born(THIRD)), purged(OWN, born(HERE)), guarded(THIRD, born(THIRD))];
        assert_eq!(known(&[], &asks, &changed), [true; 3]);
        let asks = Projection { version_deletes: false, object_lock: false, ..projection() };
        assert_eq!(known(&[], &asks, &changed), [false; 3], "the link brings neither purges nor guards");
    }

    #[test]
    fn who_relays_is_told_of_the_origins_it_may_relay() {
        let asks = Projection { forward_all: true, version_deletes: true, object_lock: true, ..projection() };
        let versions = [born(OWN), born(THIRD), tagged(THIRD, born(OWN)), purged(THIRD, born(THIRD)), born(HERE)];
        assert_eq!(known(&["*"], &asks, &versions), [true; 5]);
        assert_eq!(known(&[OWN], &asks, &versions), [true, false, false, false, true]);
        assert_eq!(known(&[THIRD], &asks, &versions), [false, true, false, true, true]);
        let orphan = purged(THIRD, Version { birth: None, ..born(THIRD) });
        assert_eq!(known(&[OWN], &asks, std::slice::from_ref(&orphan)), [false]);
        assert_eq!(known(&[THIRD], &asks, &[orphan]), [true]);
    }
}
