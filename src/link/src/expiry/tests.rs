//! Tests of the disputes about expiries. The site `ams` has expired an object that `fra` serves.
use super::*;
use crate::current::{Party, Sending};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use storage_model::version::{Order, VersionId, merge};
use storage_protocol::bucket_document::DocumentKind;

const DAY: u64 = DAY_MILLIS;
/// Objects are written at noon on this day, so the rule makes them due two midnights later.
const BORN: u64 = 100 * DAY + DAY / 2;
const DUE: u64 = 102 * DAY;
const NOW: u64 = 200 * DAY;
const RULE: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Tag><Key>state</Key><Value>pending</Value>\
    </Tag></Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

fn stamp(millis: u64, site: &str) -> Stamp {
    Stamp::new(Hlc::from_millis(millis), Origin::new(site))
}

fn tagged(version: &Version, state: &str, stamp: Stamp) -> Version {
    Version { tags: Some(Tags::new(stamp, [("state".into(), state.into())].into())), ..version.clone() }
}

fn object(number: u8, millis: u64, state: &str) -> Version {
    let version_id = VersionId::from_bytes([number; 16]);
    let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("fra"), version_id };
    let birth = Birth { etag: number.to_string(), ..Birth::blank(order, VersionKind::Object) };
    tagged(&Version { birth: Some(birth), ..Version::blank("k", version_id) }, state, stamp(millis, "fra"))
}

fn marker(object: &Version, millis: u64) -> Version {
    Version::expiry_marker("k", &object.birth.as_ref().unwrap().order, Hlc::from_millis(millis))
}

fn purged(version: &Version) -> Version {
    Version { purges: Stamp::new(Hlc::from_millis(150 * DAY), Origin::lifecycle()).into(), ..version.clone() }
}

fn rules(text: Option<&str>, stamp: Stamp) -> SharedExpiry {
    let document = BucketDocument { kind: DocumentKind::Lifecycle, stamp, text: text.map(String::from) };
    SharedExpiry::new(&[document], NOW).unwrap()
}

/// Compares the key at one of the sites. Returns the site that must change, with the difference.
fn compare(
    expiry: &SharedExpiry,
    fra: &[Version],
    ams: &[Version],
    is_at_fra: bool,
) -> Option<(&'static str, Mismatch)> {
    let mut sites = [("fra", History::new(fra.to_vec())), ("ams", History::new(ams.to_vec()))];
    if !is_at_fra {
        sites.reverse();
    }
    let [(name, history), (peer, peer_history)] = sites;
    let state = |own, other| KeyState::of(own, KeyState::of(other, None).current.as_ref());
    let (ours, theirs) = (state(&history, &peer_history), state(&peer_history, &history));

    let sent = vec![Sending { delete_markers: true, relays: true, ..Sending::default() }];
    let [here, there] = [name, peer].map(|site| Party { site: Origin::new(site), rules: sent.clone() });
    let expiries_until = expiry.changed.as_ref().map(|changed| changed.hlc);
    let pair = ComparedPair { here, there, expiries_until, ..ComparedPair::default() };
    let found = expiry.explain(&pair, &history, [&ours, &theirs], pair.compare("k", &ours, &theirs)?);
    Some((if found.side == Side::Here { name } else { peer }, found))
}

/// Returns the site that must change and the cause, on which both sites must agree.
fn verdict(expiry: &SharedExpiry, fra: &[Version], ams: &[Version]) -> Option<(&'static str, Cause)> {
    let [at_fra, at_ams] = [true, false].map(|at| compare(expiry, fra, ams, at).map(|(site, it)| (site, it.cause)));
    assert_eq!(at_fra, at_ams);
    at_fra
}

#[test]
fn an_object_that_is_still_due_must_expire_at_the_other_site_too() {
    let data = object(1, BORN, "pending");
    let (fra, ams) = ([data.clone()], [marker(&data, DUE), data]);
    let expiry = rules(Some(RULE), stamp(DAY, "fra"));
    assert_eq!(verdict(&expiry, &fra, &ams), Some(("fra", Cause::Unexpired)));
    for is_at_fra in [true, false] {
        assert_eq!(compare(&expiry, &fra, &ams, is_at_fra).unwrap().1.hiding.unwrap().marker("k"), ams[0]);
    }
}

#[test]
fn an_expiry_stands_if_the_site_that_applied_it_removed_the_rule_afterwards() {
    let data = object(1, BORN, "pending");
    let (fra, ams) = ([data.clone()], [marker(&data, DUE), data]);
    for site in ["ams", "waw"] {
        assert_eq!(verdict(&rules(None, stamp(DUE + DAY, site)), &fra, &ams), Some(("fra", Cause::Revived)));
    }
}

#[test]
fn a_marker_that_repeats_the_delete_of_a_client_is_never_cancelled() {
    let data = object(1, BORN, "kept");
    let (fra, ams) = ([data.clone()], [marker(&data, BORN + 7), data]);
    assert_eq!(verdict(&rules(Some(RULE), stamp(DAY, "fra")), &fra, &ams), Some(("fra", Cause::Unexpired)));
}

#[test]
fn a_version_that_only_one_site_has_purged_must_be_sent_again() {
    let data = object(1, BORN, "kept");
    let (fra, ams) = ([data.clone()], [purged(&data)]);
    assert_eq!(verdict(&rules(Some(RULE), stamp(DAY, "fra")), &fra, &ams), Some(("ams", Cause::Purged)));
}

/// Lets `fra` cancel the expiry in one of four ways. Returns the rules, and the objects that both sites then have.
fn cancel(way: u8, millis: u64) -> (SharedExpiry, Vec<Version>) {
    let (data, unchanged) = (object(1, BORN, "pending"), rules(Some(RULE), stamp(DAY, "ams")));
    match way {
        0 => (unchanged, vec![tagged(&data, "kept", stamp(millis, "fra"))]),
        1 => (rules(None, stamp(millis, "fra")), vec![data]),
        2 => (rules(Some(&RULE.replace("<Days>1", "<Days>365")), stamp(millis, "fra")), vec![data]),
        _ => (unchanged, vec![data, object(2, millis.min(DUE - 1), "kept")]),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The change may be months later than the marker's date, as under a rule that was added for old objects.
    #[test]
    fn either_site_takes_back_an_expiry_that_was_cancelled(way in 0u8..4, millis in BORN + 1..NOW, is_at_fra: bool) {
        let (expiry, fra) = cancel(way, millis);
        let mut ams = [vec![marker(&fra[0], DUE)], fra.clone()].concat();
        prop_assert_eq!(verdict(&expiry, &fra, &ams), Some(("ams", Cause::Cancelled)));

        let (_, found) = compare(&expiry, &fra, &ams, is_at_fra).unwrap();
        let origin = Origin::new(if is_at_fra { "fra" } else { "ams" });
        merge::join(&mut ams[0], &removal("k", &found.hiding.unwrap(), &origin, NOW));
        prop_assert_eq!(verdict(&expiry, &fra, &ams), None);
    }

    #[test]
    fn a_cancelled_expiry_never_spreads_after_its_data_is_gone(way in 0u8..3, millis in BORN + 1..NOW, has_marker: bool) {
        let (expiry, fra) = cancel(way, millis);
        let marker = marker(&fra[0], DUE);
        let ams = [if has_marker { marker } else { purged(&marker) }, purged(&fra[0])];
        prop_assert_eq!(verdict(&expiry, &fra, &ams), Some(("ams", Cause::Purged)));
    }

    #[test]
    fn an_expiry_that_both_sites_applied_is_never_undone(way in 0u8..3, millis in DUE..NOW) {
        let (expiry, objects) = cancel(way, millis);
        let both = [vec![marker(&objects[0], DUE)], objects].concat();
        prop_assert_eq!(verdict(&expiry, &both, &both), None);
    }
}
