//! Authorizes a peer's requests against its grants: the entries in the `inbound` list of its Peer resource, each of which
//! allows writes to one local bucket, or to those that match a pattern. Anything not granted is denied.
//!
//! These pure functions are called for every incoming write, comparison and read. A denial is reported to the peer and
//! counted, and the connection stays open. Site suspension, Object Lock and clock skew are checked elsewhere.
use super::{Grant, PeerDoc};
use isthmus_link::planted::{self, Planted};
use storage_model::version::{Version, VersionKind};

/// The properties of an incoming write that determine whether it is authorized.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The destination bucket at this site.
    pub bucket: &'a str,
    pub key: &'a str,
    /// Every site that wrote a part of the version, such as its creation, its tags or its permanent delete.
    pub origins: &'a [&'a str],
    /// The version is a delete marker.
    pub is_delete_marker: bool,
    /// Whether the version is permanently deleted.
    pub is_purge: bool,
    /// Whether the sender flagged the write as a relay or repair. Only such a write may carry changes made at other sites.
    pub relayed: bool,
}

/// Why a peer's request was denied. A sender recognizes a refused delete by its text, in `Why::is_refused_delete`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The peer is suspended at this site, and may retry later.
    #[error("the receiving site has suspended this peer")]
    Suspended,
    /// The `inbound` list of the Peer resource has no entry for the bucket.
    #[error(
        "the receiving site's Peer resource has no inbound entry for bucket {bucket}; add one to spec.replicator.inbound"
    )]
    Bucket { bucket: String },
    /// The object key is outside the prefix in the Peer's `inbound` entry for the bucket.
    #[error("the inbound entry for bucket {bucket} allows only keys with prefix {prefix:?}")]
    Prefix { bucket: String, prefix: String },
    /// The Peer's `inbound` entry for the bucket does not allow delete markers.
    #[error(
        "the inbound entry for bucket {bucket} does not allow deletes; set deletes: Enabled in it at the receiving site"
    )]
    Deletes { bucket: String },
    /// The Peer's `inbound` entry for the bucket does not allow deletes, or this site could not undo a permanent one.
    #[error(
        "bucket {bucket} takes no permanent deletes; at the receiving site, its inbound entry needs deletes: Enabled, and the \
         store must be upgraded"
    )]
    VersionDeletes { bucket: String },
    /// The Peer's `inbound` entry for the bucket does not allow changes to the bucket configuration.
    #[error(
        "the inbound entry for bucket {bucket} does not allow bucket configuration; set documents: Enabled at the receiver"
    )]
    Documents { bucket: String },
    /// Bucket policies are never accepted from a peer.
    #[error("the policy of bucket {bucket} cannot be set by a peer; bucket policies are not replicated")]
    Policy { bucket: String },
    /// The version was written at a site that the Peer's `inbound` entry for the bucket does not allow.
    #[error("site {origin} is not among the allowed origins of the inbound entry for bucket {bucket}")]
    Origin { bucket: String, origin: String },
    /// The version was written at a site other than the sender, and the sender did not flag it as relayed.
    #[error("the version was written at site {origin}, not at the sender, but is not marked as relayed")]
    NotRelayed { origin: String },
}

impl Refusal {
    /// Whether a retry can succeed without a change to the `inbound` list of the Peer resource.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Refusal::Suspended)
    }
}

/// Checks that `peer` is authorized for the write described by `facts`.
///
/// # Errors
/// [`Refusal`]; its text is sent to the peer.
pub fn may(peer: &PeerDoc, facts: &Facts<'_>) -> Result<(), Refusal> {
    if peer.suspend {
        return Err(Refusal::Suspended);
    }
    let bucket = || facts.bucket.to_string();
    let grant = peer.grant(facts.bucket);
    let grant = grant.ok_or_else(|| Refusal::Bucket { bucket: bucket() })?;
    if !facts.key.starts_with(&grant.prefix) && !planted::has(Planted::PrefixOfGrantIgnored) {
        return Err(Refusal::Prefix { bucket: bucket(), prefix: grant.prefix.clone() });
    }
    if facts.is_delete_marker && !grant.deletes {
        return Err(Refusal::Deletes { bucket: bucket() });
    }
    if facts.is_purge && !grant.version_deletes {
        return Err(Refusal::VersionDeletes { bucket: bucket() });
    }
    facts.origins.iter().try_for_each(|origin| check_origin(peer, grant, origin, facts.relayed))
}

/// Lists all sites that wrote a part of the version, such as its creation, its tags or its permanent delete. Sites that only
/// changed Object Lock settings are not listed. Every site forwards those settings, so a sender gains nothing by attributing
/// them to another site.
pub fn origins(version: &Version) -> Vec<&str> {
    let birth = version.birth.as_ref().map(|b| b.order.origin.as_str());
    let tags = version.tags.as_ref().map(|t| t.stamp.origin.as_str());
    let access = version.access.as_ref().map(|a| a.stamp.origin.as_str());
    let purges = version.purges.iter().map(|(_, p)| p.origin.as_str());
    let mut all: Vec<_> = [birth, tags, access].into_iter().flatten().chain(purges).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Extracts the properties that determine whether a version is authorized. A permanent delete needs its own permission even
/// if it arrives together with the rest of the version.
pub(crate) fn facts<'a>(bucket: &'a str, version: &'a Version, origins: &'a [&'a str], relayed: bool) -> Facts<'a> {
    let is_delete_marker = version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker);
    Facts { bucket, key: &version.key, origins, is_delete_marker, is_purge: !version.purges.is_empty(), relayed }
}

/// The result of authorizing a version that a peer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    Granted,
    /// The peer may remove delete markers but not data, and claims that this version is a delete marker. The receiver
    /// must verify that.
    IfMarker,
}

/// Checks that `peer` may write `version` to `bucket`. A peer that may create delete markers may also remove them.
///
/// # Errors
/// [`Refusal`]; its text is sent to the peer.
pub fn may_apply(peer: &PeerDoc, bucket: &str, version: &Version, relayed: bool) -> Result<Permission, Refusal> {
    let origins = origins(version);
    let facts = facts(bucket, version, &origins, relayed);
    let removes_marker = || {
        (facts.is_delete_marker || version.birth.is_none()) && version.purges.iter().all(|(_, p)| p.removes_marker())
    };
    match may(peer, &facts) {
        Err(Refusal::VersionDeletes { .. }) if removes_marker() => {
            may(peer, &Facts { is_delete_marker: true, is_purge: false, ..facts }).map(|()| Permission::IfMarker)
        }
        decided => decided.map(|()| Permission::Granted),
    }
}

/// Returns a copy of `peer` that may also send versions written at `own_site`, so that this site can get them back after data
/// loss. `inbound` entries with an explicit `origins` list are left unchanged.
pub fn returning(peer: &PeerDoc, own_site: &str) -> PeerDoc {
    let mut peer = peer.clone();
    for grant in peer.inbound.iter_mut().filter(|grant| grant.origins.is_empty()) {
        grant.origins = vec![own_site.into()];
    }
    peer
}

/// Lets `peer` delete permanently wherever it may delete at all. Call it only for a bucket in which this site can undo that.
pub fn accept_undoable_deletes(peer: &mut PeerDoc) {
    for grant in &mut peer.inbound {
        grant.version_deletes |= grant.deletes;
    }
}

/// Checks that `peer` may set a bucket configuration that was written at the site `origin`. `travels` says whether this kind
/// of configuration is replicated at all; if it is false, the request is denied.
///
/// # Errors
/// [`Refusal`]; its text is sent to the peer.
pub fn may_document(peer: &PeerDoc, bucket: &str, travels: bool, origin: &str, relayed: bool) -> Result<(), Refusal> {
    if peer.suspend {
        return Err(Refusal::Suspended);
    }
    let named = || bucket.to_string();
    let grant = peer.grant(bucket).ok_or_else(|| Refusal::Bucket { bucket: named() })?;
    if !travels {
        return Err(Refusal::Policy { bucket: named() });
    }
    if !grant.documents {
        return Err(Refusal::Documents { bucket: named() });
    }
    check_origin(peer, grant, origin, relayed)
}

/// A live frame carries only versions of its sender. Versions of other sites need a relay or reconciliation frame, and
/// a grant that lists their origin.
fn check_origin(peer: &PeerDoc, grant: &Grant, origin: &str, relayed: bool) -> Result<(), Refusal> {
    let is_own = origin == peer.site_id || planted::has(Planted::ForeignOriginTaken);
    // An empty list means the peer's own versions. A list without the peer itself allows only what it relays.
    let is_listed = match grant.origins.is_empty() {
        true => is_own,
        false => grant.origins.iter().any(|o| o == origin || o == "*"),
    };
    match (is_listed, is_own || relayed) {
        (true, true) => Ok(()),
        (true, false) => Err(Refusal::NotRelayed { origin: origin.into() }),
        (false, _) => Err(Refusal::Origin { bucket: grant.bucket.clone(), origin: origin.into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn peer(grants: Vec<Grant>) -> PeerDoc {
        PeerDoc { inbound: grants, ..PeerDoc::bare("ams") }
    }
    fn grant(origins: &[&str]) -> Grant {
        Grant {
            bucket: "logs".into(),
            prefix: "ams/".into(),
            origins: origins.iter().map(|o| o.to_string()).collect(),
            deletes: true,
            version_deletes: false,
            documents: false,
        }
    }
    const PUT: Facts<'_> = Facts {
        bucket: "logs",
        key: "ams/1",
        origins: &["ams"],
        is_delete_marker: false,
        is_purge: false,
        relayed: false,
    };

    #[test]
    fn nothing_is_allowed_by_default() {
        assert_eq!(may(&peer(vec![]), &PUT), Err(Refusal::Bucket { bucket: "logs".into() }));
    }

    #[test]
    fn a_grant_covers_its_bucket_prefix_and_kinds_and_nothing_else() {
        let p = peer(vec![grant(&[])]);
        let refused = |facts: Facts<'_>| may(&p, &facts).unwrap_err();
        assert_eq!(may(&p, &PUT), Ok(()));
        assert_eq!(may(&p, &Facts { is_delete_marker: true, ..PUT }), Ok(()));
        assert_matches!(refused(Facts { bucket: "logs2", ..PUT }), Refusal::Bucket { .. });
        assert_matches!(refused(Facts { key: "ams", ..PUT }), Refusal::Prefix { .. });
        assert_matches!(refused(Facts { key: "fra/ams/1", ..PUT }), Refusal::Prefix { .. });
        assert_matches!(refused(Facts { is_purge: true, ..PUT }), Refusal::VersionDeletes { .. });
        let no_deletes = peer(vec![Grant { deletes: false, version_deletes: true, ..grant(&[]) }]);
        let marker = may(&no_deletes, &Facts { is_delete_marker: true, ..PUT });
        assert_matches!(marker, Err(Refusal::Deletes { .. }));
        assert_eq!(may(&no_deletes, &Facts { is_purge: true, ..PUT }), Ok(()));
    }

    #[test]
    fn origins_follow_the_table() {
        type Row<'a> = (&'a [&'a str], &'a [&'a str], bool, bool);
        let table: [Row<'_>; 11] = [
            (&[], &["ams"], false, true),
            (&[], &["ams"], true, true),
            (&[], &["nyc"], true, false),
            (&[], &["ams", "nyc"], true, false),
            (&["nyc"], &["nyc"], true, true),
            (&["nyc"], &["nyc"], false, false),
            (&["nyc"], &["ams"], false, false),
            (&["ams", "nyc"], &["ams", "nyc"], true, true),
            (&["ams", "nyc"], &["ams", "nyc"], false, false),
            (&["*"], &["sfo", "ams"], true, true),
            (&["*"], &["sfo"], false, false),
        ];
        for (listed, origins, relayed, allowed) in table {
            let answer = may(&peer(vec![grant(listed)]), &Facts { origins, relayed, ..PUT });
            assert_eq!(answer.is_ok(), allowed, "{listed:?} {origins:?} relayed {relayed}: {answer:?}");
        }
    }

    #[test]
    fn after_a_loss_a_peer_brings_back_what_this_site_wrote_and_no_more() {
        let returned = Facts { origins: &["fra"], relayed: true, ..PUT };
        let may_return = |listed: &[&str], facts: &Facts<'_>| may(&returning(&peer(vec![grant(listed)]), "fra"), facts);
        assert_eq!(may_return(&[], &returned), Ok(()));
        assert!(may(&peer(vec![grant(&[])]), &returned).is_err(), "at other times it may not");
        assert_matches!(may_return(&[], &Facts { origins: &["nyc"], ..returned }), Err(Refusal::Origin { .. }));
        assert_matches!(may_return(&["ams"], &returned), Err(Refusal::Origin { .. }), "the list means what it says");
        assert_eq!(may_return(&["*"], &returned), Ok(()));
        assert_matches!(may_return(&[], &Facts { is_purge: true, ..returned }), Err(Refusal::VersionDeletes { .. }));
        assert_matches!(may_return(&[], &Facts { key: "fra/1", ..returned }), Err(Refusal::Prefix { .. }));
    }

    #[test]
    fn documents_need_a_grant_of_their_own_and_a_policy_is_never_taken() {
        let refused = |p: &PeerDoc, travels, origin, relayed| may_document(p, "logs", travels, origin, relayed).err();
        let closed = peer(vec![grant(&[])]);
        assert_matches!(refused(&closed, true, "ams", false), Some(Refusal::Documents { .. }));
        let open = peer(vec![Grant { documents: true, ..grant(&["ams", "nyc"]) }]);
        assert_eq!(refused(&open, true, "ams", false), None);
        assert_matches!(refused(&open, false, "ams", false), Some(Refusal::Policy { .. }));
        assert_matches!(refused(&open, true, "nyc", false), Some(Refusal::NotRelayed { .. }));
        assert_eq!(refused(&open, true, "nyc", true), None);
        assert_matches!(refused(&open, true, "sfo", true), Some(Refusal::Origin { .. }));
        assert_matches!(refused(&peer(vec![]), true, "ams", false), Some(Refusal::Bucket { .. }));
    }

    #[test]
    fn a_suspended_peer_is_told_to_come_back() {
        let p = PeerDoc { suspend: true, ..peer(vec![grant(&[])]) };
        assert!(may(&p, &PUT).unwrap_err().is_retryable());
    }

    #[test]
    fn a_sender_tells_a_refused_delete_from_a_missing_grant() {
        use isthmus_link::{Reason, Why};
        let is_delete = |refusal: Refusal| Why::new(Reason::Grant, refusal.to_string()).is_refused_delete();
        assert!(is_delete(Refusal::Deletes { bucket: "b".into() }));
        assert!(is_delete(Refusal::VersionDeletes { bucket: "b".into() }));
        assert!(!is_delete(Refusal::Bucket { bucket: "b".into() }));
    }
}
