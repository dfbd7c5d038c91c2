//! Tests the exchange of restrictions between sites, without a store.
use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use storage_model::version::Hlc;

const NAMES: [&str; 4] = ["fra", "ams", "waw", "nyc"];
const KINDS: [Kind; 3] = [Kind::Deny, Kind::PublicAccessBlock, Kind::Expiry];
const EXPIRE_LOGS: &str = "<LifecycleConfiguration><Rule><ID>old</ID><Filter><Prefix>logs/</Prefix></Filter>\
    <Status>Enabled</Status><Expiration><Days>7</Days></Expiration>\
    <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
    </Rule></LifecycleConfiguration>";

/// Sites that each have a bucket of their own name.
struct World {
    own: Vec<Own>,
    received: Vec<Received>,
    millis: u64,
}

/// Returns the terms of a relaying two-way link to a site.
fn terms(peer: usize) -> Terms {
    let name = NAMES[peer].to_owned();
    Terms {
        route: Route { peer: name.clone(), bucket: name.clone() },
        site: name,
        sends: true,
        receives: true,
        prefixes: Prefixes::whole_bucket(),
        has_deletes: true,
        relays: true,
        origins: ["*".to_owned()].into(),
        ..Terms::default()
    }
}

impl World {
    fn new() -> World {
        let own = NAMES.map(|name| Own { site: name.into(), bucket: name.into(), restrictions: Vec::new() });
        World { own: own.into(), received: vec![Received::default(); NAMES.len()], millis: 0 }
    }

    fn now(&mut self) -> Hlc {
        self.millis += 1;
        Hlc::from_millis(self.millis)
    }

    fn write(&mut self, site: usize, kind: Kind, text: Option<&str>) {
        let (hlc, name) = (self.now().bits(), NAMES[site].to_owned());
        let (text, prefixes) = (text.map(String::from), Prefixes::whole_bucket());
        let all = &mut self.own[site].restrictions;
        all.retain(|it| it.kind != kind);
        all.push(Restriction { site: name.clone(), bucket: name, kind, hlc, text, prefixes, path: Vec::new() });
    }

    fn offer(&self, from: usize, to: usize) -> Offer {
        Offer { restrictions: self.received[from].offer(&self.own[from], &terms(to)), ..Offer::default() }
    }

    fn merge(&mut self, at: usize, terms: &Terms, offer: &Offer) {
        let now = self.now();
        self.received[at].merge(&self.own[at], terms, offer, now);
    }

    fn send(&mut self, from: usize, to: usize) {
        let offer = self.offer(from, to);
        self.merge(to, &terms(from), &offer);
    }

    /// Exchanges offers over these pairs until nothing changes.
    fn settle(&mut self, pairs: &[(usize, usize)]) {
        for _ in 0..20 {
            let before = self.received.clone();
            for &(one, other) in pairs {
                self.send(one, other);
                self.send(other, one);
            }
            if self.received == before {
                return;
            }
        }
        panic!("the sites never come to rest");
    }

    fn remove_peer(&mut self, at: usize, peer: usize) {
        let now = self.now();
        self.received[at].keep_routes(|name| name != NAMES[peer], now);
    }

    /// Returns the site, kind and text of each restriction that a site has from others.
    fn in_force(&self, at: usize) -> BTreeSet<(String, Kind, String)> {
        let applies = |it: &&Entry| it.is_in_force(self.own[at].written(it.restriction.kind));
        self.received[at].entries().iter().filter(applies).filter_map(|it| described(&it.restriction)).collect()
    }

    fn kinds(&self, at: usize) -> Vec<Kind> {
        self.in_force(at).into_iter().map(|(_, kind, _)| kind).collect()
    }

    /// Lets the first site set one restriction of each kind.
    fn restricted() -> World {
        let mut world = World::new();
        for kind in KINDS {
            world.write(0, kind, Some(EXPIRE_LOGS));
        }
        world
    }
}

fn described(restriction: &Restriction) -> Option<(String, Kind, String)> {
    Some((restriction.site.clone(), restriction.kind, restriction.text.clone()?))
}

#[derive(Clone, Debug)]
enum Step {
    Write(usize, Kind, Option<u8>),
    /// Puts an offer on the way over one of the pairs, in one of the directions.
    Send(usize, bool),
    /// Delivers any earlier offer, perhaps again.
    Deliver(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = (0..NAMES.len(), 0..KINDS.len(), proptest::option::of(0u8..3));
    let step = prop_oneof![
        write.prop_map(|(site, kind, text)| Step::Write(site, KINDS[kind], text)),
        (0usize..6, any::<bool>()).prop_map(|(pair, is_back)| Step::Send(pair, is_back)),
        (0usize..100).prop_map(Step::Deliver),
    ];
    proptest::collection::vec(step, 0..60)
}

/// Returns a chain of all sites, with any of the other pairs.
fn topologies() -> impl Strategy<Value = Vec<(usize, usize)>> {
    let others = proptest::sample::subsequence(vec![(0usize, 2usize), (0, 3), (1, 3)], 0..=3);
    others.prop_map(|others| [vec![(0, 1), (1, 2), (2, 3)], others].concat())
}

fn run(pairs: &[(usize, usize)], steps: Vec<Step>) -> World {
    let (mut world, mut sent) = (World::new(), Vec::<(usize, usize, Offer)>::new());
    for step in steps {
        match step {
            Step::Write(site, kind, text) => world.write(site, kind, text.map(|it| it.to_string()).as_deref()),
            Step::Send(pair, is_back) => {
                let (one, other) = pairs[pair % pairs.len()];
                let (from, to) = if is_back { (other, one) } else { (one, other) };
                sent.push((from, to, world.offer(from, to)));
            }
            Step::Deliver(_) if sent.is_empty() => {}
            Step::Deliver(number) => {
                let (from, to, offer) = &sent[number % sent.len()];
                world.merge(*to, &terms(*from), offer);
            }
        }
    }
    world.settle(pairs);
    world
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn each_site_ends_with_exactly_the_present_restrictions_of_the_others(pairs in topologies(), steps in steps()) {
        let world = run(&pairs, steps);
        for (at, name) in NAMES.into_iter().enumerate() {
            let of_others = world.own.iter().filter(|own| own.site != name).flat_map(|own| &own.restrictions);
            prop_assert_eq!(world.in_force(at), BTreeSet::from_iter(of_others.filter_map(described)));
        }
    }

    #[test]
    fn no_circle_of_relays_keeps_the_restrictions_of_a_removed_site_current(pairs in topologies(), steps in steps()) {
        let mut world = run(&pairs, steps);
        for at in 1..NAMES.len() {
            world.remove_peer(at, 0);
        }
        world.settle(&Vec::from_iter(pairs.into_iter().filter(|pair| pair.0 != 0)));
        for entry in world.received[1..].iter().flat_map(Received::entries) {
            prop_assert_eq!(entry.route.is_none(), entry.restriction.site == NAMES[0]);
        }
    }

    #[test]
    fn an_intersection_has_the_keys_of_both_sets(
        one in proptest::collection::vec("[ab]{0,3}", 0..4),
        other in proptest::collection::vec("[ab]{0,3}", 0..4),
        key in "[ab]{0,4}",
    ) {
        let [one, other] = [one, other].map(|all| Prefixes::of(all.iter().map(String::as_str)));
        prop_assert_eq!(one.intersection(&other).contains(&key), one.contains(&key) && other.contains(&key));
        prop_assert_eq!(one.intersection(&other), other.intersection(&one));
    }
}

#[test]
fn a_peer_restricts_only_what_its_grant_lets_it_write() {
    let limited = |prefix: &str| Terms { prefixes: Prefixes::of([prefix]), ..terms(0) };
    for (terms, kinds, expiring) in [
        (terms(0), &KINDS[..], &["logs/"][..]),
        (limited("logs/app/"), &[Kind::Deny, Kind::Expiry][..], &["logs/app/"][..]),
        (limited("photos/"), &[Kind::Deny, Kind::Expiry][..], &[][..]),
        (Terms { has_deletes: false, ..terms(0) }, &KINDS[..2], &[][..]),
        (Terms { origins: ["waw".to_owned()].into(), ..terms(0) }, &[][..], &[][..]),
        (Terms { prefixes: Prefixes::default(), ..terms(0) }, &[][..], &[][..]),
        (Terms { same_settings: ["fra".to_owned()].into(), ..terms(0) }, &[][..], &[][..]),
    ] {
        // The terms may also have been wider before.
        for was_wider in [false, true] {
            let mut world = World::restricted();
            if was_wider {
                world.send(0, 1);
            }
            let offer = world.offer(0, 1);
            world.merge(1, &terms, &offer);

            let current = world.received[1].entries().iter().filter(|it| it.route.is_some());
            assert_eq!(Vec::from_iter(current.map(|it| it.restriction.kind)), kinds, "{terms:?}");
            let rules = world.received[1].lifecycle_rules();
            assert_eq!(Vec::from_iter(rules.iter().map(|it| it.covers.prefix.as_str())), expiring, "{terms:?}");
            assert!(rules.iter().all(|it| it.id == "old (from fra)" && it.aborts_after_days.is_none()));
        }
    }
}

#[test]
fn a_site_lifts_the_restrictions_of_another_only_after_removing_it() {
    let mut world = World::restricted();
    world.send(0, 1);
    world.write(1, Kind::Deny, None);
    world.settle(&[(0, 1)]);
    assert_eq!(world.kinds(1), KINDS);

    let stamp = world.received[1].expiry_stamp();
    world.remove_peer(1, 0);
    assert_eq!(world.kinds(1), [Kind::Deny, Kind::PublicAccessBlock]);
    assert!(world.received[1].expiry_stamp() > stamp, "a scan in progress must stop");
    world.write(1, Kind::Deny, None);
    assert_eq!(world.kinds(1), [Kind::PublicAccessBlock]);

    world.send(0, 1);
    assert_eq!(world.kinds(1), KINDS);
}

#[test]
fn restrictions_are_left_behind_when_the_rule_moves_to_another_bucket_of_the_peer() {
    let mut world = World::restricted();
    world.send(0, 1);
    let route = Route { peer: "fra".into(), bucket: "new".into() };
    let to = |buckets: &[&str]| {
        let peer_buckets = buckets.iter().map(|it| it.to_string()).collect();
        Terms { route: route.clone(), peer_buckets, ..terms(0) }
    };
    world.merge(1, &to(&["fra", "new"]), &Offer::default());
    assert_eq!(world.kinds(1), KINDS);

    world.merge(1, &to(&["new"]), &Offer::default());
    world.write(1, Kind::Deny, None);
    assert_eq!(world.kinds(1), [Kind::PublicAccessBlock]);
}

#[test]
fn a_rebuilt_site_gets_back_its_access_restrictions_and_can_remove_them() {
    let mut world = World::restricted();
    let chain = [(0, 1), (1, 2)];
    world.settle(&chain);
    world.own[0].restrictions.clear();
    world.received[0] = Received::default();
    world.settle(&chain);
    assert_eq!([0, 1, 2].map(|at| world.kinds(at)), [[Kind::Deny, Kind::PublicAccessBlock]; 3]);

    world.write(0, Kind::Deny, None);
    world.settle(&chain);
    assert_eq!([0, 1, 2].map(|at| world.kinds(at)), [[Kind::PublicAccessBlock]; 3]);
}

#[test]
fn a_date_in_the_future_does_not_outrank_what_the_site_itself_says() {
    let mut world = World::restricted();
    world.send(0, 1);
    let mut relayed = world.offer(1, 2);
    for restriction in &mut relayed.restrictions {
        (restriction.hlc, restriction.text) = (u64::MAX, None);
    }
    world.merge(2, &terms(1), &relayed);
    world.send(0, 2);
    assert_eq!(world.kinds(2), KINDS);
}

#[test]
fn a_restriction_that_does_not_fit_leaves_the_others_alone() {
    let mut world = World::restricted();
    world.send(0, 1);
    world.write(0, Kind::Expiry, Some(&"x".repeat(512 << 10)));
    world.send(0, 1);
    assert_eq!(world.kinds(1), [Kind::Deny, Kind::PublicAccessBlock]);
}

#[test]
fn the_golden_restrictions_are_read() {
    let golden = r#"{"entries": [{"restriction": {"site": "fra", "bucket": "logs", "kind": "deny", "hlc": 5, "text": "{}",
        "prefixes": ["a/"], "path": ["fra"]}, "route": {"peer": "fra", "bucket": "logs"}, "yields_from": 9}], "expiry_hlc": 7}"#;
    let received = Received::parse(Some(golden));
    let entry = &received.entries()[0];
    assert_eq!(entry.to_string(), r#"Deny statements from fra under "a/", until this site sets or deletes its own"#);
    assert_eq!([Some(8), Some(9)].map(|written| entry.is_in_force(written)), [true, false]);
    assert_eq!(received.expiry_stamp().map(|it| it.hlc.bits()), Some(7));
}
