//! Tests rule projections: excluded changes never count as differences, and included ones do until they reach the peer.
use super::*;
use crate::reconcile::{Descent, Difference, Digest, KeyRange, RangeQuestion};
use proptest::prelude::*;
use std::assert_matches;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{AccessList, Birth, Hlc, Order, Stamp, Tags, VersionId, merge};

const A: &str = "ams";
const B: &str = "fra";
const C: &str = "waw";

fn rule() -> Projection {
    Projection {
        prefix: "in/".into(),
        tags: BTreeMap::new(),
        yields_to: Vec::new(),
        source: Origin::new(A),
        target: Origin::new(B),
        forward_all: false,
        delete_markers: true,
        version_deletes: true,
        deletes_since: None,
        object_tags: true,
        object_lock: true,
        since: None,
    }
}

fn born(key: &str, origin: &str, kind: VersionKind) -> Version {
    let id = VersionId::from_bytes([7; 16]);
    let birth = Birth::blank(Order { hlc: Hlc::from_millis(1), origin: Origin::new(origin), version_id: id }, kind);
    Version { birth: Some(birth), ..Version::blank(key, id) }
}

fn stamp(at: u64, origin: &str) -> Stamp {
    Stamp { hlc: Hlc::from_millis(at), origin: Origin::new(origin), unknown: Default::default() }
}

fn tagged(mut version: Version, at: u64, origin: &str, value: &str) -> Version {
    let set = BTreeMap::from([("class".into(), value.into())]);
    version.tags = Some(Tags { stamp: stamp(at, origin), set, unknown: Default::default() });
    version
}

fn listed(mut version: Version, at: u64, origin: &str, text: &str) -> Version {
    version.access = Some(AccessList::new(stamp(at, origin), text.into()));
    version
}

fn purged(mut version: Version, at: u64, origin: &str) -> Version {
    version.purges = stamp(at, origin).into();
    version
}

/// The differences that the rule finds between one version here and the same version there.
fn compare(rule: &Projection, here: Option<&Version>, there: Option<&Version>) -> Vec<Difference> {
    let there: Vec<_> = there.and_then(|v| rule.answer(v)).into_iter().collect();
    let here: Vec<_> = here.and_then(|v| rule.item(v)).into_iter().collect();
    let mut descent = Descent::new(KeyRange::default(), here);
    while let Some(ask) = descent.ask() {
        match ask {
            RangeQuestion::Digests(ranges) => descent.digests(&vec![Digest::of(&there); ranges.len()]).unwrap(),
            RangeQuestion::Items { .. } => descent.items(there.clone(), true).unwrap(),
        }
    }
    descent.differences()
}

fn is_only_here(differences: &[Difference]) -> bool {
    matches!(differences, [Difference::OnlyHere { .. }])
}

#[test]
fn what_a_lifecycle_took_at_one_site_alone_is_no_difference() {
    let object = born("in/1", A, VersionKind::Object);
    let order = &object.birth.as_ref().unwrap().order;
    let marker = Version::expiry_marker("in/1", order, Hlc::from_millis(9));
    let gone = Version { purges: Stamp::new(Hlc::from_millis(9), Origin::lifecycle()).into(), ..object.clone() };
    for r in [rule(), Projection { forward_all: true, ..rule() }] {
        assert_eq!(compare(&r, Some(&marker), None), []);
        assert_eq!(compare(&r, None, Some(&marker)), []);
        assert_eq!(compare(&r, Some(&gone), Some(&object)), []);
        assert_eq!(compare(&r, Some(&object), Some(&gone)), []);
        let restored = purged(marker.clone(), 10, A);
        assert!(is_only_here(&compare(&r, Some(&restored), None)), "a client brought the object back");
    }
}

#[test]
fn what_the_rule_brings_differs_until_it_is_there() {
    let object = born("in/1", A, VersionKind::Object);
    let r = rule();
    assert!(is_only_here(&compare(&r, Some(&object), None)));
    assert_eq!(compare(&r, Some(&object), Some(&object)), []);
    let tags = tagged(object.clone(), 5, A, "x");
    assert_matches!(compare(&r, Some(&tags), Some(&object))[..], [Difference::Unlike { .. }]);
    let list = listed(object.clone(), 5, A, "x");
    assert_matches!(compare(&r, Some(&list), Some(&object))[..], [Difference::Unlike { .. }]);
    assert_eq!(compare(&r, Some(&list), Some(&list)), []);
    assert_eq!(compare(&r, Some(&object), Some(&listed(object.clone(), 5, B, "x"))), [], "the peer's own list");
    let gone = purged(object.clone(), 5, A);
    assert_matches!(compare(&r, Some(&gone), Some(&object))[..], [Difference::Unlike { .. }]);
    assert_matches!(compare(&r, None, Some(&object))[..], [Difference::OnlyThere { .. }]);
    assert_eq!(
        compare(&r, Some(&gone), Some(&purged(Version::blank("in/1", object.id), 5, A))),
        [],
        "births are forgotten"
    );
}

#[test]
fn an_access_list_that_came_before_its_version_and_tags_is_no_difference() {
    let r = Projection { tags: [("class".to_string(), "y".to_string())].into(), ..rule() };
    let here = listed(tagged(born("in/1", B, VersionKind::Object), 2, B, "y"), 2, A, "x");
    let there = Version::blank("in/1", here.id);
    assert!(is_only_here(&compare(&r, Some(&here), Some(&there))));
    assert_eq!(compare(&r, Some(&here), Some(&listed(there, 2, A, "x"))), []);
}

#[test]
fn tags_that_another_site_overwrote_here_are_told_from_what_is_lost_here() {
    let r = rule();
    let first = tagged(born("in/1", B, VersionKind::Object), 5, A, "x");
    let later = tagged(first.clone(), 6, C, "y");
    let [Difference::OnlyThere { is_gone: false, .. }] = compare(&r, Some(&later), Some(&first))[..] else {
        panic!("tags of the source stand there alone");
    };
    assert!(r.is_overwritten(&later));
    assert!(
        !r.is_overwritten(&first) && !r.is_overwritten(&born("in/1", B, VersionKind::Object)),
        "no tags took their place"
    );
    assert!(!r.is_overwritten(&tagged(born("in/1", A, VersionKind::Object), 6, C, "y")), "its birth is the source's");
    let gone = purged(first, 7, A);
    assert_matches!(compare(&r, Some(&later), Some(&gone))[..], [Difference::OnlyThere { is_gone: true, .. }]);
}

#[test]
fn what_the_rule_excludes_is_no_difference() {
    let r = rule();
    assert_eq!(compare(&r, Some(&born("out/1", A, VersionKind::Object)), None), [], "another prefix");
    assert_eq!(compare(&r, Some(&born("in/1", C, VersionKind::Object)), None), [], "another site's");
    assert_eq!(compare(&r, None, Some(&born("in/1", B, VersionKind::Object))), [], "a one-way rule never pulls");
    let marker = born("in/1", A, VersionKind::DeleteMarker);
    assert!(is_only_here(&compare(&r, Some(&marker), None)));
    assert_eq!(compare(&Projection { delete_markers: false, ..r.clone() }, Some(&marker), None), []);
    let object = born("in/1", A, VersionKind::Object);
    let keeps = Projection { version_deletes: false, ..r.clone() };
    assert_eq!(compare(&keeps, Some(&purged(object.clone(), 5, A)), Some(&object)), [], "purges do not travel");
    let higher = Filter { prefix: "in/".into(), tags: BTreeMap::new() };
    assert_eq!(
        compare(&Projection { yields_to: vec![higher], ..r.clone() }, Some(&object), None),
        [],
        "another rule's"
    );
    let filtered = Projection { tags: BTreeMap::from([("class".into(), "x".into())]), ..r };
    assert_eq!(compare(&filtered, Some(&object), None), []);
    let (inside, outside) = (tagged(object.clone(), 5, A, "x"), tagged(object, 6, A, "y"));
    assert!(is_only_here(&compare(&filtered, Some(&inside), None)));
    assert_eq!(compare(&filtered, Some(&outside), Some(&inside)), [], "tagged out of the rule");
    assert_eq!(compare(&filtered, Some(&outside), Some(&outside)), []);
    let gone = |version: &Version| purged(version.clone(), 7, A);
    assert_eq!(compare(&filtered, Some(&gone(&outside)), None), [], "a delete of what was never the rule's");
    assert!(is_only_here(&compare(&filtered, Some(&gone(&inside)), None)));
    assert_eq!(compare(&filtered, Some(&gone(&inside)), Some(&gone(&outside))), [], "it is gone there too");
}

#[test]
fn what_was_tagged_into_the_rule_is_missed_at_a_peer_that_holds_it_as_it_was() {
    let filtered = Projection { tags: BTreeMap::from([("class".into(), "x".into())]), ..rule() };
    let before = [born("in/1", A, VersionKind::Object), tagged(born("in/1", A, VersionKind::Object), 2, A, "y")];
    for before in before {
        let inside = tagged(before.clone(), 5, A, "x");
        assert_matches!(compare(&filtered, Some(&inside), Some(&before))[..], [Difference::Unlike { .. }]);
        assert_eq!(compare(&filtered, Some(&inside), Some(&inside)), []);
        let gone = purged(before, 6, B);
        assert_eq!(compare(&filtered, Some(&inside), Some(&gone)), [], "a tombstone answers missing");
    }
    // A rule of higher priority sent it, in the state it had then.
    let object = born("in/1", A, VersionKind::Object);
    let higher = Filter { prefix: "in/".into(), tags: BTreeMap::from([("class".into(), "y".into())]) };
    let lower = Projection { yields_to: vec![higher], ..rule() };
    let (theirs, ours) = (tagged(object.clone(), 2, A, "y"), tagged(object, 5, A, "x"));
    assert_matches!(compare(&lower, Some(&ours), Some(&theirs))[..], [Difference::Unlike { .. }]);
}

#[test]
fn what_is_older_than_the_rule_is_no_difference_and_what_changed_since_is() {
    let late = Projection { since: Some(4), ..rule() };
    let old = born("in/1", A, VersionKind::Object);
    assert_eq!(compare(&late, Some(&old), None), [], "born before");
    assert_eq!(compare(&late, None, Some(&old)), [], "brought by a rule of old");
    assert_eq!(compare(&late, Some(&purged(old.clone(), 3, A)), Some(&old)), [], "purged before");
    assert!(is_only_here(&compare(&late, Some(&tagged(old.clone(), 4, A, "x")), None)), "changed since");
    let theirs = tagged(old.clone(), 5, C, "x");
    assert_eq!(compare(&late, Some(&theirs), None), [], "changed since by another site, which brings its part");
}

#[test]
fn what_was_changed_since_the_rule_is_missed_at_a_peer_that_holds_the_state_of_before() {
    let late = Projection { since: Some(4), ..rule() };
    let old = held(born("in/1", A, VersionKind::Object), true, 2, A);
    for before in [
        born("in/1", A, VersionKind::Object),
        old,
        retained(born("in/1", A, VersionKind::Object), RetentionMode::Compliance, 2, A),
    ] {
        let changed = |at: u64| {
            [
                tagged(before.clone(), at, A, "x"),
                held(before.clone(), true, at, A),
                retained(before.clone(), RetentionMode::Compliance, at, A),
                purged(before.clone(), at, A),
            ]
        };
        for since in changed(5) {
            assert_matches!(compare(&late, Some(&since), Some(&before))[..], [Difference::Unlike { .. }], "{since:?}");
            assert!(is_only_here(&compare(&late, Some(&since), None)), "{since:?}");
            assert_eq!(compare(&late, Some(&since), Some(&since)), []);
            assert_eq!(compare(&late, Some(&before), Some(&since)), [], "it was changed there");
        }
        for earlier in changed(3) {
            assert_eq!(compare(&late, Some(&earlier), Some(&before)), [], "changed before the rule: {earlier:?}");
            assert_eq!(compare(&late, Some(&earlier), None), []);
        }
    }
    let guards = held(Version::blank("in/1", VersionId::from_bytes([7; 16])), true, 2, A);
    let tags = tagged(held(born("in/1", A, VersionKind::Object), true, 2, A), 5, A, "x");
    assert!(is_only_here(&compare(&late, Some(&tags), Some(&guards))), "only old guards are there");
}

#[test]
fn a_tombstone_answers_missing() {
    let object = born("in/1", A, VersionKind::Object);
    for origin in [B, C] {
        let gone = purged(object.clone(), 5, origin);
        assert_eq!(compare(&rule(), Some(&object), Some(&gone)), [], "purged there by {origin}: that site brings it");
        assert_eq!(compare(&rule(), Some(&gone), Some(&object)), []);
    }
}

fn held(mut version: Version, on: bool, at: u64, origin: &str) -> Version {
    let change = version.guards().hold(on, &stamp(at, origin));
    version.later_guards.join(&change);
    version
}

fn retained(mut version: Version, mode: RetentionMode, at: u64, origin: &str) -> Version {
    let asked = Some(Retention { mode, until_millis: 1_000 });
    let change = version.guards().retain(asked, false, &stamp(at, origin)).unwrap_or_default();
    version.later_guards.join(&change);
    version
}

#[test]
fn a_guard_of_the_source_is_missed_at_the_peer_and_one_of_the_peer_is_its_own_matter() {
    let object = born("in/1", A, VersionKind::Object);
    let blind = Projection { object_lock: false, ..rule() };
    let guarded = [
        held(object.clone(), true, 5, A),
        retained(object.clone(), RetentionMode::Governance, 5, A),
        retained(object.clone(), RetentionMode::Compliance, 5, A),
    ];
    for here in &guarded {
        assert_matches!(compare(&rule(), Some(here), Some(&object))[..], [Difference::Unlike { .. }], "{here:?}");
        assert_eq!(compare(&rule(), Some(here), Some(&held(here.clone(), true, 6, B))), [], "the peer holds it too");
        assert_eq!(compare(&blind, Some(here), Some(&object)), [], "the rule carries none");
    }
    let lifted = held(guarded[0].clone(), false, 7, A);
    assert_matches!(compare(&rule(), Some(&lifted), Some(&guarded[0]))[..], [Difference::Unlike { .. }]);
    let replica = born("in/1", B, VersionKind::Object);
    assert!(is_only_here(&compare(&rule(), Some(&held(replica.clone(), true, 5, A)), Some(&replica))));
    assert_eq!(compare(&rule(), Some(&held(replica.clone(), true, 5, B)), Some(&replica)), []);
    let mut at_birth = object.clone();
    at_birth.birth.as_mut().expect("it was born").guards = guarded[0].later_guards.clone();
    assert_eq!(compare(&rule(), Some(&at_birth), Some(&guarded[0])), [], "since birth or since later");
}

#[test]
fn what_the_source_set_or_lifted_on_anothers_version_is_missed_at_the_peer() {
    let (r, object) = (rule(), born("in/1", C, VersionKind::Object));
    assert!(is_only_here(&compare(&r, Some(&retained(object.clone(), RetentionMode::Compliance, 5, A)), None)));
    for origin in [B, C] {
        let version = born("in/1", origin, VersionKind::Object);
        let compliant = retained(version.clone(), RetentionMode::Compliance, 5, A);
        assert!(is_only_here(&compare(&r, Some(&compliant), Some(&version))), "a date on {origin}'s version");
        let on = held(version.clone(), true, 5, origin);
        let lifted = held(on.clone(), false, 6, A);
        assert!(!compare(&r, Some(&lifted), Some(&on)).is_empty(), "{origin}'s hold, lifted");
        assert_eq!(compare(&r, Some(&on), Some(&lifted)), [], "it was lifted there");
        assert_eq!(compare(&r, Some(&compliant), Some(&held(compliant.clone(), true, 7, B))), [], "it holds more");
    }
    let of_the_peer = held(born("in/1", B, VersionKind::Object), true, 5, B);
    assert_eq!(compare(&r, None, Some(&of_the_peer)), [], "the peer's own matter");
}

#[test]
fn what_differs_beside_equal_guards_is_found() {
    let object = born("in/1", A, VersionKind::Object);
    let (here, there) = (held(tagged(object.clone(), 5, A, "x"), true, 6, A), held(object, true, 6, A));
    assert_matches!(compare(&rule(), Some(&here), Some(&there))[..], [Difference::Unlike { .. }]);
}

#[test]
fn a_version_of_which_only_guards_arrived_is_missing_there() {
    let object = born("in/1", A, VersionKind::Object);
    let guards = held(Version::blank("in/1", object.id), true, 5, A);
    assert!(is_only_here(&compare(&rule(), Some(&object), Some(&guards))));
    assert!(is_only_here(&compare(&rule(), Some(&held(object, true, 5, A)), Some(&guards))));
}

#[test]
fn what_the_peer_purged_first_is_not_told_as_purged_from_here() {
    let object = born("in/1", C, VersionKind::Object);
    let mut both = purged(object.clone(), 7, A);
    merge::join(&mut both, &purged(object, 6, B));
    assert_eq!(compare(&rule(), None, Some(&both)), []);
}

#[test]
fn each_sites_purge_is_missed_where_only_anothers_is() {
    let object = born("in/1", C, VersionKind::Object);
    let (ours, theirs) = (purged(object.clone(), 6, A), purged(object.clone(), 7, B));
    assert!(!compare(&rule(), Some(&ours), Some(&theirs)).is_empty(), "an earlier one");
    assert_eq!(compare(&rule(), Some(&theirs), Some(&ours)), [], "the peer's link brings it");
    let mut both = ours.clone();
    merge::join(&mut both, &theirs);
    assert_eq!(compare(&rule(), Some(&ours), Some(&both)), []);
    let hold = held(object.clone(), true, 5, C);
    let void = Version { purges: ours.purges.clone(), ..hold.clone() };
    assert!(void.has_void_purge());
    assert!(!compare(&rule(), Some(&void), Some(&hold)).is_empty(), "one that is void");
    let seen = Purges::one(hold.guards(), stamp(8, B));
    let gone = Version { purges: seen, ..held(hold.clone(), false, 7, C) };
    let again = held(hold, true, 9, A);
    assert!(!compare(&rule(), Some(&again), Some(&gone)).is_empty(), "a guard that voids the purge there");
}

#[test]
fn a_relay_compares_what_others_made() {
    let relay = Projection { forward_all: true, ..rule() };
    assert!(is_only_here(&compare(&relay, Some(&born("in/1", C, VersionKind::Object)), None)));
    assert_eq!(compare(&relay, Some(&born("in/1", B, VersionKind::Object)), None), [], "the peer's own");
    let hash = |version: &Version| relay.item(version).and_then(|item| item.hash);
    for (birth, tags) in [(B, C), (C, B)] {
        let object = born("in/1", birth, VersionKind::Object);
        assert_ne!(
            hash(&tagged(object.clone(), 5, tags, "x")),
            hash(&tagged(object, 5, tags, "y")),
            "not wholly its own"
        );
    }
}

/// Any state of one version, with parts made at three sites.
fn state() -> impl Strategy<Value = Version> {
    let origin = || prop::sample::select(vec![A, B, C]);
    let tags = prop::option::of((2u64..6, origin(), "[xy]"));
    let access = prop::option::of((2u64..6, origin(), "[xy]"));
    let purge = prop::option::of((2u64..6, origin()));
    let kind = prop::sample::select(vec![VersionKind::Object, VersionKind::DeleteMarker]);
    let guards = prop::collection::vec((0u8..4, 2u64..6, origin()), 0..3);
    (origin(), kind, tags, access, purge, guards).prop_map(|(by, kind, tags, access, purge, guards)| {
        let version = guards.into_iter().fold(born("in/1", by, kind), |v, (what, at, by)| match what {
            0 | 1 => held(v, what == 0, at, by),
            2 => retained(v, RetentionMode::Governance, at, by),
            _ => retained(v, RetentionMode::Compliance, at, by),
        });
        let version = tags.into_iter().fold(version, |v, (at, by, value)| tagged(v, at, by, &value));
        let version = access.into_iter().fold(version, |v, (at, by, text)| listed(v, at, by, &text));
        purge.into_iter().fold(version, |v, (at, by)| purged(v, at, by))
    })
}

fn any_rule() -> impl Strategy<Value = Projection> {
    let filter = prop::option::of("[xy]");
    let since = prop::option::of(0u64..7);
    let times = (since.clone(), since);
    (any::<[bool; 4]>(), filter, times).prop_map(|([forward_all, markers, deletes, object_tags], filter, times)| {
        let (since, deletes_since) = times;
        Projection {
            object_tags,
            since,
            forward_all,
            delete_markers: markers,
            version_deletes: deletes,
            deletes_since: deletes_since.filter(|_| markers && !deletes),
            tags: filter.into_iter().map(|value| ("class".to_string(), value)).collect(),
            ..rule()
        }
    })
}

/// The link settings that match the rule, as far as they decide what is sent.
fn settings(rule: &Projection) -> Settings {
    Settings {
        forward_all: rule.forward_all,
        delete_markers: rule.delete_markers,
        version_deletes: rule.version_deletes,
        deletes_since: rule.deletes_since,
        object_tags: rule.object_tags,
        prefix: rule.prefix.clone(),
        tags: rule.tags.clone(),
        own_origin: rule.source.clone(),
        peer_origin: rule.target.clone(),
        ..super::super::tests::settings()
    }
}

/// A change to a version, its time and its site: a guard set, a hold lifted, or a purge by a site that had seen all
/// known guards, or none.
type Step = (u8, u64, &'static str);

fn steps(by: &'static [&'static str]) -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec((0u8..6, 2u64..9, prop::sample::select(by)), 0..4)
}

fn after(version: Version, all: &[Step]) -> Version {
    all.iter().fold(version, |mut v, (what, at, by)| match what {
        0 | 1 => held(v, *what == 0, *at, by),
        2 => retained(v, RetentionMode::Governance, *at, by),
        3 => retained(v, RetentionMode::Compliance, *at, by),
        what => {
            let seen = if *what == 4 { v.guards() } else { Guards::default() };
            v.purges.join(&Purges::one(seen, stamp(2_000 + *at, by)));
            v
        }
    })
}

/// Joins a part as a store does: it keeps no birth of a version that stays purged.
fn arrive(there: &mut Version, mut part: Version) {
    let mut whole = there.clone();
    merge::join(&mut whole, &part);
    if there.birth.is_none() && whole.purged().is_some() {
        part.birth = None;
    }
    merge::join(there, &part);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]
    /// Both sides may have purged the version, and some of the purges may be void.
    #[test]
    fn what_is_sent_ends_the_difference_though_both_sides_purged(
        by in prop::sample::select(vec![A, B, C]), common in steps(&[A, B, C]), ours in steps(&[A, C]), theirs in steps(&[B, C]),
        is_there: bool, is_held_at_birth: bool, forward_all: bool,
    ) {
        let rule = Projection { forward_all, ..rule() };
        // If this side lacks something that a relay should send, it was lost here, and no push repairs that.
        let theirs: Vec<_> = theirs.into_iter().filter(|(.., by)| *by == B || !forward_all).collect();
        let mut birth = born("in/1", by, VersionKind::Object);
        if is_held_at_birth {
            birth.birth.as_mut().expect("born").guards = Guards::default().hold(true, &stamp(1, by));
        }
        let there = if is_there { birth.clone() } else { Version::blank("in/1", birth.id) };
        let (here, mut there) = (after(after(birth, &common), &ours), after(after(there, &common), &theirs));
        let settings = settings(&rule);
        let sent = crate::includes(&settings, &here).then(|| crate::to_send(&settings, &here)).flatten();
        sent.into_iter().for_each(|part| arrive(&mut there, part));
        let lacks = |d: &Difference| !matches!(d, Difference::OnlyThere { .. });
        let left: Vec<_> = compare(&rule, Some(&here), Some(&there)).into_iter().filter(lacks).collect();
        prop_assert_eq!(left, [], "{:#?} {:#?}", here, there);
    }
}

proptest! {
    /// Otherwise every comparison would find it again, and `verify` would report "different" for ever.
    #[test]
    fn what_is_sent_ends_the_difference(here in state(), more in state(), is_there: bool, rule in any_rule()) {
        // A comparison cannot tell whether a purged version was a marker.
        let rule = Projection { since: None, delete_markers: true, ..rule };
        // If this side lacks purges that the peer holds, they were lost here, and no push repairs that.
        let mut there = Version { later_guards: more.later_guards, ..Version::blank("in/1", here.id) };
        there.birth = here.birth.clone().filter(|_| is_there);
        let settings = settings(&rule);
        let sent = crate::includes(&settings, &here).then(|| crate::to_send(&settings, &here)).flatten();
        if let Some(part) = sent {
            merge::join(&mut there, &part);
        }
        let lacks = |d: &Difference| !matches!(d, Difference::OnlyThere { .. });
        let left: Vec<_> = compare(&rule, Some(&here), Some(&there)).into_iter().filter(lacks).collect();
        prop_assert_eq!(left, []);
    }

    #[test]
    fn equal_states_never_differ(state in state(), rule in any_rule()) {
        prop_assert_eq!(compare(&rule, Some(&state), Some(&state)), []);
    }

    #[test]
    fn a_site_that_holds_all_of_here_and_a_purge_more_does_not_differ(state in state(), rule in any_rule(), at in 2u64..6) {
        prop_assume!(state.purges.is_empty());
        let mut there = state.clone();
        merge::join(&mut there, &purged(Version::blank("in/1", state.id), at, B));
        prop_assert_eq!(compare(&rule, Some(&state), Some(&there)), []);
    }

    #[test]
    fn what_is_missing_there_is_found_iff_the_rule_compares_it(state in state(), rule in any_rule()) {
        let compared = rule.item(&state).is_some_and(|item| item.hash.is_some());
        prop_assert_eq!(is_only_here(&compare(&rule, Some(&state), None)), compared);
    }
}
