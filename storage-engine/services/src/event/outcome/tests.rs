//! Tests which events a target gets for the versions of a key, in each order of arrival.
use super::*;
use storage_model::version::{Hlc, MadeBy, Stamp, VersionId};

fn written(site: &str, millis: u8, kind: VersionKind, base: Option<&Version>) -> Version {
    let id = VersionId::from_bytes([millis; 16]);
    let at = Order { hlc: Hlc::from_millis(millis.into()), origin: Origin::new(site), version_id: id };
    let birth = Birth { base: base.and_then(order).cloned(), ..Birth::blank(at, kind) };
    Version { birth: Some(birth), ..Version::blank("k", id) }
}

fn object(site: &str, millis: u8, base: Option<&Version>) -> Version {
    written(site, millis, VersionKind::Object, base)
}

/// Returns a cover by ams that repeats `source`, or else deletes the key.
fn cover(source: Option<&Version>, base: Option<&Version>) -> Version {
    let kind = if source.is_some() { VersionKind::Object } else { VersionKind::DeleteMarker };
    let mut version = written("ams", 9, kind, base);
    let birth = version.birth.as_mut().unwrap();
    birth.set_cover();
    birth.made_by = MadeBy::COPY;
    if let Some(source) = source {
        birth.set_restored_from(source.id);
    }
    version
}

/// Returns the times of the events that a target gets, if it is told of each version as soon as that has arrived.
fn heard(site: &str, takes_replicated: bool, arrivals: &[&Version]) -> Vec<u64> {
    let here = Origin::new(site);
    let mut told = DeliveryCursor::default();
    let mut versions = Vec::<Version>::new();
    let mut times = Vec::new();
    for &version in arrivals {
        versions.retain(|it| it.id != version.id);
        versions.push(version.clone());
        let target = Target { here: &here, takes_replicated, told: &told };
        let wanted = told.news(version, &here).into_iter().filter(|change| target.may_want(version, change));
        let changes = wanted.map(|change| (Arc::new(version.clone()), change)).collect();
        let events = target.decide(changes, &versions);
        for (version, change) in events {
            told.note(version.id, &change, &here);
            times.push(change.at.millis());
        }
    }
    times
}

#[test]
fn only_the_site_that_told_of_a_late_write_tells_of_its_cover() {
    let old = object("fra", 1, None);
    let cover = cover(Some(&old), Some(&old));
    let marker = written("fra", 5, VersionKind::DeleteMarker, Some(&old));
    let purged = Version { purges: Stamp::new(Hlc::from_millis(5), Origin::new("fra")).into(), ..old.clone() };
    for late in [&marker, &object("fra", 5, Some(&old)), &purged] {
        for site in ["ams", "waw"] {
            assert_eq!(heard(site, true, &[&old, &cover, late]), [1], "at {site}");
            assert!(heard(site, false, &[&old, &cover, late]).is_empty(), "at {site}");
        }
        for takes_replicated in [false, true] {
            assert_eq!(heard("fra", takes_replicated, &[&old, late, &cover]), [1, 5, 9]);
        }
    }
}

#[test]
fn a_late_new_key_has_its_first_event_when_it_is_accepted() {
    let late = object("fra", 5, None);
    let cover = cover(None, None);
    let accepted = object("ams", 12, Some(&cover));
    assert_eq!(heard("ams", true, &[&cover, &late, &accepted]), [12]);
}

#[test]
fn a_cover_that_undoes_a_visible_change_has_an_event() {
    let old = object("fra", 1, None);
    let new = object("fra", 5, Some(&old));
    assert_eq!(heard("ams", true, &[&old, &new, &cover(Some(&old), Some(&new))]), [1, 5, 9]);
    let purged = Version { purges: Stamp::new(Hlc::from_millis(5), Origin::new("fra")).into(), ..old.clone() };
    assert_eq!(heard("ams", true, &[&old, &purged, &cover(Some(&old), Some(&old))]), [1, 5, 9]);
}

#[test]
fn the_last_event_of_concurrent_writes_is_the_winner_at_every_site() {
    let loser = written("fra", 4, VersionKind::DeleteMarker, None);
    let winner = object("ams", 5, None);
    assert_eq!(heard("fra", true, &[&loser, &winner]), [4, 5]);
    assert_eq!(heard("ams", true, &[&winner, &loser]), [5]);
    assert_eq!(heard("waw", true, &[&winner, &loser]), [5, 4, 5]);
}

#[test]
fn the_current_version_is_repeated_only_after_its_own_event() {
    let first = object("fra", 1, None);
    let second = object("fra", 2, Some(&first));
    assert_eq!(heard("ams", true, &[&second, &first]), [2, 1, 2]);

    // A target that lags reads the first version from the change feed while the second one already exists.
    let told = DeliveryCursor::default();
    let target = Target { here: &Origin::new("ams"), takes_replicated: true, told: &told };
    let changes = KeyChanges::from([(Arc::new(first.clone()), all_of(&first).remove(0))]);
    assert_eq!(target.decide(changes, &[second, first]).len(), 1);
}
