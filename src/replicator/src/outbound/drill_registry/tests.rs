//! Tests the rule and grant that a canary drill adds, and the expiry of injected faults.
use super::*;
use isthmus_drill::{Direction, place};
use isthmus_rule::SiteDoc;

const ID: &str = "0123456789ab";

fn peer(name: &str) -> PeerDoc {
    PeerDoc { drills: true, ..PeerDoc::bare(name) }
}

fn drills(is_made_here: bool, lasts: Duration, live: Option<LivePart>) -> Arc<Drills> {
    let drills = Drills::default();
    let part = Part {
        peer: "ams".into(),
        is_driven_here: true,
        is_made_here,
        until: Instant::now() + lasts,
        fault: Fault::default(),
        is_s3_fenced: false,
        fence_session: None,
        is_ending: false,
        live,
        wait: Wait::default(),
    };
    drills.parts().insert(ID.into(), part);
    Arc::new(drills)
}

fn link(rule: &str, peer: &str) -> LinkName {
    LinkName { rule: rule.into(), peer: peer.into() }
}

fn set() -> Resources {
    let site = SiteDoc {
        name: "fra".into(),
        site_id: "fra".into(),
        external: None,
        api_endpoint: String::new(),
        api_server_name: String::new(),
        api_secret: String::new(),
        trust_domain: String::new(),
        advertised_endpoint: String::new(),
        tls_secret: String::new(),
        suspend: false,
        bandwidth: None,
        transfers_max: None,
    };
    let peers = ["ams", "waw"].map(|name| (name.to_string(), peer(name)));
    Resources { sites: [("fra".into(), site)].into(), peers: peers.into(), ..Resources::default() }
}

#[test]
fn a_canary_is_a_rule_and_a_grant_of_its_own_for_one_peer_and_nothing_else() {
    let drills = drills(true, Duration::from_mins(1), None);
    let (mut with_canary, bucket) = (set(), canary(ID));
    drills.lay_over(&mut with_canary, "fra");
    assert_eq!(
        (with_canary.peers, with_canary.rules.len()),
        (set().peers, 1),
        "documents of peers stay: their lines would be dialled anew"
    );
    let links: Vec<_> =
        with_canary.rules[&bucket].destinations.iter().map(|d| (d.peer.as_str(), d.bucket.as_str())).collect();
    assert_eq!(links, [("ams", bucket.as_str())]);
    let granted = |peer_name: &str, bucket: &str| drills.granting(peer(peer_name), bucket).inbound;
    assert_eq!(granted("ams", &bucket).len(), 1);
    assert!(!granted("ams", &bucket)[0].version_deletes && granted("ams", &bucket)[0].origins.is_empty());
    for (peer, bucket) in [("waw", bucket.as_str()), ("ams", "orders"), ("ams", "isthmus-drill-ba9876543210")] {
        assert_eq!(granted(peer, bucket), [], "{peer} {bucket}");
    }
    drills.parts().get_mut(ID).unwrap().is_ending = true;
    assert_eq!(granted("ams", &bucket), [], "what is being removed takes nothing");
    let mut with_canary = set();
    drills.lay_over(&mut with_canary, "fra");
    assert_eq!(with_canary, set());
}

#[test]
fn a_canary_of_another_process_runs_no_link_here() {
    let mut with_canary = set();
    drills(false, Duration::from_mins(1), None).lay_over(&mut with_canary, "fra");
    assert_eq!(with_canary, set());
}

#[tokio::test]
async fn a_cut_breaks_the_canarys_way_alone_and_ends_with_its_canary_at_the_latest() {
    let drills = drills(true, Duration::from_secs(1), None);
    assert!(drills.set_fault(ID, Cut::BOTH, Fence::None, Duration::from_hours(1)));
    let fault = drills.fault(ID).unwrap();
    assert!(fault.until.is_some_and(|until| until <= Instant::now() + Duration::from_secs(1)), "{fault:?}");
    let is_refused = |bucket: &str| drills.is_refused("ams", "r/b", bucket);
    assert!(is_refused(&canary(ID)) && !is_refused("orders"));
    assert!(drills.is_cut_off(&link(&canary(ID), "ams")) && !drills.is_cut_off(&link("orders", "ams")));
    for (direction, refuses) in [(Direction::Outbound, false), (Direction::Inbound, true)] {
        assert!(drills.set_fault(ID, direction.cut(), Fence::None, Duration::from_secs(1)));
        assert_eq!(is_refused(&canary(ID)), refuses, "{direction:?}");
        assert_eq!(drills.is_cut_off(&link(&canary(ID), "ams")), !refuses, "{direction:?}");
    }
    assert!(drills.set_fault(ID, Cut::NONE, Fence::None, Duration::ZERO));
    assert_eq!((is_refused(&canary(ID)), drills.fault(ID)), (false, Some(Fault::default())));
    assert!(!drills.set_fault("ba9876543210", Cut::BOTH, Fence::All, Duration::from_secs(1)), "there is no such drill");
}

#[tokio::test]
async fn a_live_cut_names_its_links_and_no_other_and_changes_no_document() {
    let drilled = DrilledLink { name: link("uid-orders", "ams"), rule: "orders".into() };
    let places = vec![DrillPrefix { bucket: "orders".into(), prefix: place("", ID) }];
    let live = LivePart { links: vec![drilled.clone()], incoming: vec!["uid-there/b".into()], places: places.clone() };
    let drills = drills(true, Duration::from_mins(1), Some(live));
    let mut unchanged = set();
    drills.lay_over(&mut unchanged, "fra");
    assert_eq!((unchanged, drills.granting(peer("ams"), "orders").inbound), (set(), vec![]));
    assert_eq!((drills.drilled_links(ID), drills.places(ID)), (vec![drilled], places));
    assert!(drills.set_fault(ID, Cut::BOTH, Fence::None, Duration::from_secs(30)));
    assert!(drills.is_refused("ams", "uid-there/b", "orders"));
    for (peer, name) in [("waw", "uid-there/b"), ("ams", "uid-other/b")] {
        assert!(!drills.is_refused(peer, name, "orders"), "{peer} {name}");
    }
    let cut_link = link("uid-orders", "ams");
    assert!(drills.is_cut_off(&cut_link) && drills.cut_by(&cut_link).as_deref() == Some(ID));
    let error = drills.with_cut(&cut_link, LinkReport::default()).last_error;
    assert!(error.is_some_and(|why| why.contains(ID)));
    for other in [link("uid-orders", "waw"), link("uid-logs", "ams"), link(&canary(ID), "ams")] {
        assert!(!drills.is_cut_off(&other) && drills.cut_by(&other).is_none(), "{other:?}");
    }
    let inbound = Direction::Inbound.cut();
    assert!(drills.set_fault(ID, inbound, Fence::None, Duration::from_secs(30)));
    assert!(!drills.is_cut_off(&cut_link) && drills.cut_by(&cut_link).is_some());
}
