//! Tests filters, scopes and the reasons reported for not replicating a version.
use super::*;
use crate::tests::{change, delete, settings};
use proptest::prelude::*;
use storage_model::version::{Guards, Hlc, Origin, Stamp, VersionId};
use test_doubles::MemoryStore;

fn any_filter() -> impl Strategy<Value = Filter> {
    let tag = (0..2usize, 0..2usize);
    (0..4usize, prop::collection::vec(tag, 0..2)).prop_map(|(prefix, tags)| Filter {
        prefix: ["", "a/", "a/b/", "c/"][prefix].into(),
        tags: tags.into_iter().map(|(n, v)| (["k", "l"][n].into(), ["1", "2"][v].into())).collect(),
    })
}

fn any_scope() -> impl Strategy<Value = Scope> {
    let switches = (any::<bool>(), any::<bool>(), any::<bool>(), any::<bool>(), any::<bool>());
    (any_filter(), prop::collection::vec(any_filter(), 0..3), switches).prop_map(|(filter, yields_to, on)| Scope {
        filter,
        yields_to,
        delete_markers: on.0,
        version_deletes: on.1,
        skips_later_deletes: on.0 && !on.1,
        object_tags: on.4,
        object_lock: on.3,
        forward_all: on.2,
    })
}

/// Any version: born here, there or elsewhere, object or marker, tagged, purged, held.
fn any_version() -> impl Strategy<Value = Version> {
    (0..3usize, 0..4usize, any::<[bool; 3]>(), any_filter()).prop_map(
        |(origin, prefix, [is_marker, is_purged, is_held], tags)| {
            let (id, key) = (VersionId::from_bytes([1; 16]), format!("{}x", ["", "a/", "a/b/", "c/"][prefix]));
            let mut store = MemoryStore::new(Origin::new(["here", "there", "elsewhere"][origin]));
            store.put(1, &key, id, if is_marker { VersionKind::DeleteMarker } else { VersionKind::Object }, 1);
            store.tag(1, &key, id, tags.tags).filter(|_| is_purged).and_then(|_| store.purge(1, &key, id));
            let mut version = store.get(&key, id).expect("it was just put").clone();
            if is_held {
                version.later_guards = Guards::default().hold(true, &Stamp::new(Hlc::from_millis(9), Origin::new("b")));
            }
            version
        },
    )
}

fn filter(prefix: &str, tags: &[(&str, &str)]) -> Filter {
    Filter { prefix: prefix.into(), tags: tags.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect() }
}

#[test]
fn filters_meet_unless_prefixes_part_or_a_tag_has_two_values() {
    let (one, two, other) = ([("k", "1")], [("k", "2")], [("l", "2")]);
    for (a, b, meets) in [
        (filter("a/", &[]), filter("a/b/", &[]), true),
        (filter("a/", &[]), filter("c/", &[]), false),
        (filter("a/", &one), filter("", &one), true),
        (filter("a/", &one), filter("a/", &two), false),
        (filter("a/", &one), filter("c/", &one), false),
        (filter("a/", &one), filter("a/", &other), true),
    ] {
        assert_eq!((a.meets(&b), b.meets(&a)), (meets, meets), "{a:?} {b:?}");
    }
}

#[test]
fn what_a_lifecycle_made_is_sent_to_nobody() {
    let object = Version::clone(&change(1, "here").version);
    let order = &object.birth.as_ref().unwrap().order;
    let marker = Version::expiry_marker(&object.key, order, Hlc::from_millis(9));
    let gone = Version { purges: Stamp::new(Hlc::from_millis(9), Origin::lifecycle()).into(), ..object.clone() };
    for forward_all in [false, true] {
        let settings = Settings { forward_all, version_deletes: true, ..settings() };
        let sent = [&object, &marker, &gone].map(|version| includes(&settings, version));
        assert_eq!(sent, [true, false, false]);
        assert!(why_not(&settings, &marker).is_some_and(|why| why.contains("lifecycle")));
    }
}

#[test]
fn every_reason_to_send_nothing_is_told_and_is_one() {
    let (plain, marker, foreign) = (change(1, "here").version, delete(1).version, change(1, "there").version);
    let mut purged = Version::clone(&plain);
    purged.purges = Stamp::new(Hlc::from_millis(9), Origin::new("here")).into();
    let s = settings;
    for (settings, version, expected) in [
        (s(), &*plain, None),
        (s(), &*marker, None),
        (s(), &purged, None),
        (Settings { prefix: "other".into(), ..s() }, &*plain, Some("the key does not match the rule's prefix")),
        (
            Settings { tags: filter("", &[("k", "1")]).tags, ..s() },
            &*plain,
            Some("the version does not have the tags that the rule filters on"),
        ),
        (
            Settings { yields_to: vec![filter("key", &[])], ..s() },
            &*plain,
            Some("a rule with higher priority replicates this version"),
        ),
        (Settings { yields_to: vec![filter("other", &[])], ..s() }, &*plain, None),
        (Settings { delete_markers: false, ..s() }, &*marker, Some("the rule does not replicate delete markers")),
        (Settings { delete_markers: false, ..s() }, &*plain, None),
        (Settings { version_deletes: false, ..s() }, &purged, Some("the rule does not replicate permanent deletes")),
        (Settings { version_deletes: false, ..s() }, &*plain, None),
        (Settings { version_deletes: false, deletes_since: Some(9), ..s() }, &purged, None),
        (
            Settings { version_deletes: false, deletes_since: Some(10), ..s() },
            &purged,
            Some("the rule does not replicate the permanent deletes from before this site's upgrade"),
        ),
        (Settings { forward_all: true, ..s() }, &*foreign, Some("the version came from this peer")),
        (s(), &*foreign, Some("the version was neither created nor changed at this site")),
    ] {
        assert_eq!(why_not(&settings, version), expected);
        assert_eq!(includes(&settings, version), expected.is_none(), "{expected:?}");
    }
}

#[test]
fn a_version_is_sent_whole_where_its_guards_travel_or_it_has_none() {
    let plain = Version::clone(&change(1, "here").version);
    let hold = Guards::default().hold(true, &Stamp::new(Hlc::from_millis(9), Origin::new("here")));
    let held = Version { later_guards: hold, ..plain.clone() };
    let with = settings().scope();
    let without = Scope { object_lock: false, ..with.clone() };
    let sent = |scope: &Scope| [&plain, &held].map(|version| scope.sends_whole(&settings(), version));
    assert_eq!((sent(&with), sent(&without)), ([true, true], [true, false]));
}

#[test]
fn guards_stay_here_where_the_rule_carries_none() {
    let hold = Guards::default().hold(true, &Stamp::new(Hlc::from_millis(9), Origin::new("here")));
    let plain = Version::clone(&change(1, "here").version);
    let held = Version { later_guards: hold, ..plain.clone() };
    let bare = Settings { object_lock: false, ..settings() };
    assert_eq!(crate::to_send(&settings(), &held), Some(held.clone()));
    assert_eq!(crate::to_send(&bare, &held), Some(plain));
}

#[test]
fn a_scope_of_before_there_was_object_lock_let_guards_travel() {
    let mut kept = serde_json::to_value(Scope { object_lock: false, ..settings().scope() }).expect("it is plain data");
    kept.as_object_mut().expect("a struct").remove("object_lock");
    assert_eq!(serde_json::from_value::<Scope>(kept).expect("one field is missing"), settings().scope());
}

#[test]
fn an_upgrade_does_not_widen_a_saved_scope_but_that_of_the_peer_does() {
    let saved = r#"{"filter":{"prefix":"","tags":{}},"yields_to":[],"delete_markers":true,"version_deletes":false,"object_tags":true,"object_lock":true,"forward_all":false}"#;
    let upgraded = Settings { version_deletes: false, deletes_since: Some(9), ..settings() }.scope();
    assert_eq!(serde_json::to_string(&upgraded).unwrap(), saved);

    let to_earlier_peer = Settings { version_deletes: false, ..settings() }.scope();
    assert!(to_earlier_peer.is_within(&upgraded) && !upgraded.is_within(&to_earlier_peer));
    assert!(upgraded.has_objects_within(&to_earlier_peer));
}

proptest! {
    /// A scope within another never covers more than the other: otherwise widening a rule would lose versions.
    #[test]
    fn a_scope_within_another_covers_no_more(inner in any_scope(), outer in any_scope(), version in any_version()) {
        let settings = settings();
        if inner.is_within(&outer) && inner.includes(&settings, &version) {
            prop_assert!(outer.includes(&settings, &version));
            prop_assert!(outer.sends_whole(&settings, &version) || !inner.sends_whole(&settings, &version));
        }
        prop_assert!(inner.is_within(&inner));
    }

    /// Otherwise a rule that starts to replicate object lock would not send the guards that exist.
    #[test]
    fn nothing_guarded_was_sent_whole_without_its_guards(scope in any_scope(), version in any_version()) {
        let scope = Scope { object_lock: false, ..scope };
        prop_assert!(version.guards().is_empty() || !scope.sends_whole(&settings(), &version));
    }

    #[test]
    fn filters_that_both_cover_a_version_meet(a in any_filter(), b in any_filter(), version in any_version()) {
        prop_assert!(a.meets(&b) || !(a.covers(&version) && b.covers(&version)));
        prop_assert!(!a.is_within(&b) || !a.covers(&version) || b.covers(&version));
    }
}
