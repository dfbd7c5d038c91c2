use super::*;
use storage_model::version::{Stamp, VersionId};

const DAY: u64 = 86_400_000;

fn written(at: u8, site: &str, kind: VersionKind) -> Version {
    let version_id = VersionId::from_bytes([at; 16]);
    let order = Order { hlc: Hlc::from_millis(at.into()), origin: Origin::new(site), version_id };
    Version {
        birth: Some(Birth { etag: at.to_string(), ..Birth::blank(order, kind) }),
        ..Version::blank("k", version_id)
    }
}

fn object(at: u8, site: &str) -> Version {
    written(at, site, VersionKind::Object)
}

fn order(version: &Version) -> Order {
    version.birth.as_ref().unwrap().order.clone()
}

fn marker(at: u8, above: &Version) -> Version {
    let mut marker = written(at, "fra", VersionKind::DeleteMarker);
    marker.birth.as_mut().unwrap().base = Some(order(above));
    marker
}

fn purged(version: &Version, at: u64) -> Version {
    Version { purges: Stamp::new(Hlc::from_millis(at), Origin::new("fra")).removing(version).into(), ..version.clone() }
}

fn expired(version: &Version) -> Version {
    Version { purges: Stamp::new(Hlc::from_millis(30 * DAY), Origin::lifecycle()).into(), ..version.clone() }
}

fn members() -> ComparedPair {
    let rules = vec![Sending { delete_markers: true, relays: true, ..Sending::default() }];
    let [here, there] = ["fra", "ams"].map(|site| Party { site: Origin::new(site), rules: rules.clone() });
    ComparedPair { here, there, expiries_until: Some(Hlc::from_millis(DAY)), ..ComparedPair::default() }
}

fn archive() -> ComparedPair {
    ComparedPair { there: Party { site: Origin::new("ams"), rules: Vec::new() }, expiries_until: None, ..members() }
}

fn mismatch(terms: &ComparedPair, here: &[&Version], there: &[&Version]) -> Option<Mismatch> {
    let [here, there] = [here, there].map(|versions| History::new(versions.iter().copied().cloned().collect()));
    let state = |own, other| KeyState::of(own, KeyState::of(other, None).current.as_ref());
    let sent = serde_json::to_string(&state(&there, &here)).unwrap();
    terms.compare("k", &state(&here, &there), &serde_json::from_str(&sent).unwrap())
}

fn cause(terms: &ComparedPair, here: &[&Version], there: &[&Version]) -> Option<(Side, Cause)> {
    mismatch(terms, here, there).map(|it| (it.side, it.cause))
}

#[test]
fn a_missing_object_is_a_difference_whoever_wrote_it() {
    let [of_fra, of_ams, of_waw] = ["fra", "ams", "waw"].map(|site| object(1, site));
    assert_eq!(cause(&members(), &[&of_ams], &[&of_ams]), None);
    assert_eq!(cause(&members(), &[&of_ams], &[]), Some((Side::There, Cause::Lost)));
    assert_eq!(cause(&members(), &[&of_waw], &[]), Some((Side::There, Cause::Pending)));
    assert_eq!(cause(&archive(), &[], &[&of_fra]), Some((Side::Here, Cause::Lost)));
    assert_eq!(cause(&archive(), &[], &[&of_waw]), Some((Side::Here, Cause::OneWay)));
    let mut narrow = members();
    narrow.here.rules = vec![Sending { since: Some(2), ..Sending::default() }];
    assert_eq!(cause(&narrow, &[&of_fra], &[]), Some((Side::There, Cause::TooOld)));
    assert_eq!(cause(&narrow, &[&of_waw], &[]), Some((Side::There, Cause::NotRelayed)));
    narrow.filter.tags.insert("class".into(), "gold".into());
    assert_eq!(cause(&narrow, &[&of_fra], &[]), None);
}

#[test]
fn a_permanent_delete_is_withheld_unless_the_rule_sends_it_or_the_destination_made_it() {
    let (good, bad) = (object(1, "fra"), object(2, "fra"));
    let (rolled_back, both) = ([&good, &purged(&bad, 3)], [&good, &bad]);
    assert_eq!(cause(&members(), &rolled_back, &both), Some((Side::There, Cause::WithheldPurge)));
    assert_eq!(cause(&members(), &both, &rolled_back), Some((Side::Here, Cause::WithheldPurge)));
    assert_eq!(cause(&archive(), &both, &rolled_back), Some((Side::There, Cause::ChangedAtDestination)));
    assert_eq!(cause(&members(), &[&purged(&good, 3), &bad], &both), None, "clients read the same");
    let mut terms = members();
    terms.here.rules[0].version_deletes = true;
    assert_eq!(cause(&terms, &rolled_back, &both), Some((Side::There, Cause::Pending)));
}

#[test]
fn a_permanent_delete_from_before_the_upgrade_is_not_pending() {
    let (good, bad) = (object(1, "fra"), object(2, "fra"));
    let (rolled_back, both) = ([&good, &purged(&bad, 3)], [&good, &bad]);
    for (since, expected) in [(3, Cause::Pending), (4, Cause::EarlierPurge)] {
        let mut terms = members();
        terms.here.rules[0].deletes_since = Some(since);
        terms.there.rules[0].deletes_since = Some(since);
        assert_eq!(cause(&terms, &rolled_back, &both), Some((Side::There, expected)));
        assert_eq!(cause(&terms, &both, &rolled_back), Some((Side::Here, expected)));
    }
}

#[test]
fn a_substitute_hides_what_an_erased_or_expired_marker_hid_until_a_client_removes_it() {
    let data = object(1, "ams");
    let deleted = marker(2, &data);
    let removals = [
        [expired(&data), expired(&deleted)],
        [purged(&data, 5), purged(&deleted, 4)],
        [purged(&data, 4), purged(&deleted, DAY)],
        [expired(&data), purged(&deleted, 31 * DAY)],
    ];
    for here in &removals {
        let here = here.each_ref();
        let found = mismatch(&archive(), &here, &[&data]).unwrap();
        assert_eq!((found.side, found.cause), (Side::There, Cause::Revived));
        let substitute = found.hiding.unwrap().marker("k");
        assert_eq!(cause(&archive(), &here, &[&data, &substitute]), None);
        assert_eq!(cause(&archive(), &[&data, &substitute], &[&data]), Some((Side::There, Cause::Revived)));
        assert_eq!(mismatch(&archive(), &here, &[&data, &purged(&substitute, 40 * DAY)]).unwrap().hiding, None);
        assert_eq!(mismatch(&members(), &here, &[&data, &object(3, "ams")]).unwrap().cause, Cause::Pending);
        assert_eq!(mismatch(&archive(), &[&data], &here).unwrap().hiding, None, "an archive deletes nothing here");
        assert_eq!(cause(&members(), &[&data, &expired(&substitute)], &[&data]), Some((Side::Here, Cause::Revived)));
    }
}

#[test]
fn an_object_that_was_restored_is_not_hidden() {
    let (first, second) = (object(1, "fra"), object(2, "waw"));
    let removed = purged(&marker(3, &second), 4);
    let hiding = |versions: &[&Version]| History::new(versions.iter().copied().cloned().collect()).hiding();
    assert_eq!(hiding(&[&purged(&first, 4), &second, &removed]), None);
    assert_eq!(hiding(&[&purged(&second, DAY), &removed]), None, "it was current for a day");
    assert_eq!(hiding(&[&purged(&first, 4), &removed]), None, "the restored object has not arrived yet");
    let unaware = [&expired(&second), &expired(&removed)];
    assert_eq!(mismatch(&members(), &unaware, &[&second, &removed]).unwrap().hiding, None);
}

#[test]
fn an_expiry_reaches_only_the_sites_that_share_the_rules() {
    let data = object(1, "fra");
    let expiry = Version::expiry_marker("k", &order(&data), Hlc::from_millis(DAY));
    for here in [[&data, &expiry], [&expired(&data), &expired(&expiry)]] {
        assert_eq!(mismatch(&members(), &here, &[&data]).unwrap().hiding.unwrap().marker("k"), expiry);
        let rule_removed = ComparedPair { expiries_until: Some(Hlc::from_millis(DAY - 1)), ..members() };
        for (terms, expected) in [(archive(), Cause::Archived), (rule_removed, Cause::Expired)] {
            assert_eq!(cause(&terms, &here, &[&data]), Some((Side::There, expected)));
        }
        assert_eq!(mismatch(&members(), &here, &[&object(2, "ams")]).unwrap().hiding, None);
    }
}
