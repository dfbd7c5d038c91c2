//! Tests each permission of an inbound grant against every kind of version that requires it.
use isthmus_rule::allow::{Permission, Refusal, may_apply};
use isthmus_rule::{Grant, PeerDoc};
use std::assert_matches;
use storage_model::version::{Birth, Hlc, Order, Origin, Purges, Stamp, Tags, Version, VersionId, VersionKind};

fn id() -> VersionId {
    VersionId::from_bytes([7; 16])
}

/// `fra`, which may write its own versions into `logs`.
fn peer(deletes: bool, version_deletes: bool) -> PeerDoc {
    let (bucket, prefix, origins) = ("logs".into(), String::new(), Vec::new());
    let grant = Grant { bucket, prefix, origins, deletes, version_deletes, documents: false };
    PeerDoc { inbound: vec![grant], ..PeerDoc::bare("fra") }
}

fn stamp(origin: &str) -> Stamp {
    Stamp::new(Hlc::from_millis(1), Origin::new(origin))
}

/// A version with these components, each set at its own site.
fn version(birth: Option<(VersionKind, &str)>, tags: Option<&str>, purge: Option<&str>) -> Version {
    let born = |(kind, origin): (VersionKind, &str)| {
        Birth::blank(Order { hlc: Hlc::from_millis(1), origin: Origin::new(origin), version_id: id() }, kind)
    };
    Version {
        birth: birth.map(born),
        tags: tags.map(|origin| Tags {
            stamp: stamp(origin),
            set: [("a".into(), "b".into())].into(),
            unknown: Default::default(),
        }),
        purges: purge.map(|origin| Purges::from(stamp(origin))).unwrap_or_default(),
        ..Version::blank("key", id())
    }
}

fn is_allowed(peer: &PeerDoc, version: &Version) -> bool {
    may_apply(peer, "logs", version, true).is_ok()
}

#[test]
fn a_right_is_needed_in_whatever_form_a_version_is_sent() {
    let births = [None, Some(VersionKind::Object), Some(VersionKind::DeleteMarker)];
    for (birth, is_tagged, is_purged) in
        births.into_iter().flat_map(|b| [(b, false, false), (b, true, false), (b, false, true), (b, true, true)])
    {
        let own = |is_there: bool| is_there.then_some("fra");
        let version = version(birth.map(|kind| (kind, "fra")), own(is_tagged), own(is_purged));
        let is_marker = birth == Some(VersionKind::DeleteMarker);
        for (deletes, version_deletes) in [(false, false), (false, true), (true, false), (true, true)] {
            let expected = (deletes || !is_marker) && (version_deletes || !is_purged);
            let allowed = is_allowed(&peer(deletes, version_deletes), &version);
            assert_eq!(
                allowed, expected,
                "{birth:?}, tagged {is_tagged}, purged {is_purged}, {deletes} {version_deletes}"
            );
        }
    }
}

#[test]
fn each_component_of_another_site_needs_that_site_in_the_grant() {
    let object = |origin| Some((VersionKind::Object, origin));
    let of_others = [
        version(object("nyc"), None, None),
        version(object("fra"), Some("nyc"), None),
        version(object("fra"), None, Some("nyc")),
        version(None, None, Some("nyc")),
    ];
    let own = version(object("fra"), Some("fra"), Some("fra"));
    assert!(is_allowed(&peer(true, true), &own));
    let mut relay = peer(true, true);
    relay.inbound[0].origins = vec!["fra".into(), "nyc".into()];
    for version in of_others {
        assert!(!is_allowed(&peer(true, true), &version), "{version:?}");
        assert!(is_allowed(&relay, &version), "{version:?}");
    }
}

#[test]
fn a_grant_for_delete_markers_covers_their_removal_and_no_other_permanent_delete() {
    let marker = version(Some((VersionKind::DeleteMarker, "fra")), None, None);
    let removed = |birth| Version { purges: stamp("fra").removing(&marker).into(), ..version(birth, None, None) };
    let decide = |peer: PeerDoc, version: &Version| may_apply(&peer, "logs", version, false);
    for removal in [removed(None), removed(Some((VersionKind::DeleteMarker, "fra")))] {
        assert_eq!(decide(peer(true, false), &removal), Ok(Permission::IfMarker));
        assert_eq!(decide(peer(true, true), &removal), Ok(Permission::Granted));
        assert_matches!(decide(peer(false, false), &removal), Err(Refusal::Deletes { .. }));
    }
    let object = removed(Some((VersionKind::Object, "fra")));
    assert_matches!(decide(peer(true, false), &object), Err(Refusal::VersionDeletes { .. }));
}
