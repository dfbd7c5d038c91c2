//! Tests of the decisions of an import.
use super::*;
use storage_model::version::VersionId;
use storage_model::version::guard::Retention;

const NOW: u64 = 1_000;

fn policy(is_mirror: bool) -> Policy {
    Policy {
        origin: Origin::new("fra"),
        is_mirror,
        restores: false,
        delete_markers: true,
        version_deletes: true,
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
