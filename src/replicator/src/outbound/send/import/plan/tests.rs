//! Tests of the decisions of an import.
use super::*;
use std::assert_matches;
use storage_model::version::VersionId;
use storage_model::version::guard::Retention;

const NOW: u64 = 1_000;

fn policy(is_mirror: bool) -> Policy {
    Policy {
        origin: Origin::new("fra"),
        is_mirror,
        only_adds: false,
        restores: false,
        delete_markers: true,
        version_deletes: true,
        deletes_since: 0,
        tags: true,
        locks: true,
    }
}

fn stamp(millis: u64) -> Stamp {
    Stamp::new(Hlc::from_millis(millis), Origin::new("fra"))
}

/// An object with the given version ID, where 0 is the null version.
fn object(id: u8, millis: u64, etag: &str) -> Version {
    let id = VersionId::from_bytes([id; 16]);
    let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("fra"), version_id: id };
    Version {
        birth: Some(Birth { etag: etag.into(), ..Birth::blank(order, VersionKind::Object) }),
        ..Version::blank("k", id)
    }
}

fn after(policy: &Policy, wanted: Option<&Version>, held: &Version) -> Version {
    let mut held = held.clone();
    if let Step::Copy(change) | Step::Change(change, _) = policy.plan(wanted, Some(&held), NOW) {
        merge::join(&mut held, &change);
    }
    held
}

fn variants(base: &Version) -> Vec<Version> {
    let mut all = vec![base.clone()];
    for millis in [20, 30] {
        for until in [None, Some(2_000), Some(3_000)] {
            for is_held in [false, true] {
                let retention = until.map(|until_millis| Retention { mode: RetentionMode::Governance, until_millis });
                let tags = Some(Tags::new(stamp(millis), [("held".to_string(), is_held.to_string())].into()));
                all.push(Version {
                    tags,
                    later_guards: Guards::at_birth(retention, is_held, &stamp(millis)),
                    ..base.clone()
                });
            }
        }
    }
    all
}

#[test]
fn one_step_makes_a_mirror_equal_whatever_the_stamps_are() {
    let shown = |v: &Version| {
        let tags = v.tags.clone().map(|tags| tags.set).unwrap_or_default();
        (v.birth.clone().unwrap().etag, tags, v.guards().retention(), v.guards().is_held())
    };
    let nulls = [object(0, 5, "a"), object(0, 5, "b"), object(0, 9, "c")].iter().flat_map(variants).collect();
    let mirror = policy(true);
    for states in [variants(&object(1, 5, "a")), nulls] {
        for held in &states {
            assert!(!after(&mirror, None, held).is_live());
            for wanted in &states {
                let result = after(&mirror, Some(wanted), held);
                assert_eq!(shown(&result), shown(wanted));
                assert_eq!(mirror.plan(Some(wanted), Some(&result), NOW), Step::Equal);
            }
        }
    }
}

#[test]
fn an_import_keeps_local_writes_and_locks() {
    let import = policy(false);
    let (old, local) = (object(0, 5, "a"), object(0, 9, "b"));
    let tombstone = after(&policy(true), None, &old);
    assert!(!after(&import, Some(&tombstone), &old).is_live());
    for wanted in [None, Some(&old), Some(&tombstone)] {
        assert_eq!(after(&import, wanted, &local), local);
    }
    let plain = object(1, 5, "a");
    let locked = Version { later_guards: Guards::at_birth(None, true, &stamp(7)), ..plain.clone() };
    for wanted in [&plain, &after(&policy(true), None, &plain)] {
        assert_eq!(after(&import, Some(wanted), &locked), locked);
    }
}

#[test]
fn a_key_can_be_written_again_before_its_delete_was_noticed() {
    let tombstone = after(&policy(true), None, &object(0, 5, "a"));
    let again = object(0, 6, "b");
    assert_eq!(after(&policy(false), Some(&again), &tombstone), again);
}

#[test]
fn a_restore_adds_what_is_missing_and_changes_nothing_else() {
    let restore = Policy { only_adds: true, ..policy(false) };
    let copied = object(1, 10, "a");
    let tagged = Version { tags: Some(Tags::new(stamp(20), [("a".into(), "b".into())].into())), ..copied.clone() };
    let deleted = Version { purges: stamp(20).into(), ..copied.clone() };
    assert_matches!(restore.plan(Some(&copied), None, NOW), Step::Copy(_));
    assert_eq!(restore.plan(Some(&copied), Some(&tagged), NOW), Step::Equal);
    assert_eq!(restore.plan(Some(&deleted), Some(&copied), NOW), Step::Equal);
    assert_eq!(restore.plan(Some(&copied), Some(&deleted), NOW), Step::Excluded);
    assert_matches!(restore.plan(Some(&copied), Some(&object(1, 10, "b")), NOW), Step::Stuck(_));
}

#[test]
fn a_restore_recognizes_a_delete_marker_by_the_object_that_it_hides() {
    let restore = Policy { only_adds: true, ..policy(false) };
    let marker = |id, millis| {
        let mut marker = object(id, millis, "");
        marker.birth.iter_mut().for_each(|birth| birth.kind = VersionKind::DeleteMarker);
        marker
    };
    let theirs = [object(1, 10, "a"), marker(2, 50), marker(3, 60)];
    let has = |ours: &[Version]| restore.has_marker(&theirs[2], &theirs, ours);
    assert!(has(&[object(1, 10, "a"), marker(4, 20), object(5, 30, "not in the copy yet")]));
    assert!(!has(&[object(1, 10, "a")]));
    assert!(!has(&[object(1, 10, "a"), marker(2, 50)]), "that is another marker of the copy");
    assert!(!has(&[object(1, 10, "a"), object(5, 70, "new"), marker(4, 80)]), "that one hides a new object");
}

#[test]
fn a_restore_leaves_out_a_cover_only_if_the_bucket_knows_a_delete_below_it() {
    let restore = Policy { only_adds: true, ..policy(false) };
    let (good, bad) = (object(1, 10, "good"), object(2, 20, "bad"));
    let repeated = cover::of(&good, 21);
    let purged = |version: &Version| Version { purges: stamp(30).into(), ..version.clone() };
    assert!(!restore.is_needless_cover(&repeated, &[]));
    assert!(!restore.is_needless_cover(&repeated, &[good.clone(), bad.clone()]));
    assert!(restore.is_needless_cover(&repeated, &[good.clone(), purged(&bad)]));
    assert!(restore.is_needless_cover(&repeated, &[purged(&good)]));
}
