//! Tests the checks between resources, such as references, duplicate names and overlapping rules.
use super::*;
use crate::kinds;
use serde_json::{Value as Json, json};

fn draft(kind: &str, name: &str, spec: Json) -> Draft {
    let document = json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    let (_, accept) = kinds::find(kind).unwrap();
    let value = accept(&document, 1).unwrap();
    Draft { place: format!("{name}.yaml:1"), namespace: None, value }
}
fn validate(drafts: &[Draft], previous: Option<&Resources>) -> (Resources, Vec<Problem>) {
    let mut resources = super::validate(&Vec::from_iter(drafts), previous);
    let problems = std::mem::take(&mut resources.problems);
    (resources, problems)
}
fn site(name: &str) -> Draft {
    let tls = json!({"name": "tls"});
    draft(
        "Site",
        name,
        json!({"siteID": name, "trustDomain": "t", "store": {"apiEndpoint": "https://s:1", "apiTlsSecretRef": tls},
        "listener": {"advertisedEndpoint": "https://l:1", "tlsSecretRef": tls}}),
    )
}
fn peer(name: &str, site_id: &str) -> Draft {
    draft(
        "Peer",
        name,
        json!({"type": "Replicator", "replicator": {"siteID": site_id, "endpoint": "https://p:1",
        "tls": {"caRef": {"kind": "Secret", "name": "ca"}, "identities": ["spiffe://t/site/x/replicator"]}}}),
    )
}
fn cold() -> Draft {
    draft("Peer", "cold", json!({"type": "S3", "s3": {"endpoint": "https://s3:1"}}))
}
fn rule(name: &str, to: &[&str], more: Json) -> Draft {
    let to: Vec<Json> = to.iter().map(|p| json!({"peer": p})).collect();
    let mut spec = json!({"siteRef": {"name": "fra"}, "bucket": "logs", "destinations": to});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    draft("ReplicationRule", name, spec)
}
fn base() -> Vec<Draft> {
    vec![site("fra"), peer("ams", "ams"), peer("nyc", "nyc"), cold()]
}
/// Names of the rules in force, and (document, reason) of the problems.
fn outcome(more: Vec<Draft>, previous: Option<&Resources>) -> (Vec<String>, Vec<(String, &'static str)>) {
    let (set, problems) = validate(&[base(), more].concat(), previous);
    (set.rules.into_keys().collect(), problems.into_iter().map(|p| (p.document, p.cause.word())).collect())
}

#[test]
fn one_bad_rule_is_reported_and_the_others_hold() {
    let table = [
        (rule("bad", &["ams"], json!({"siteRef": {"name": "elsewhere"}})), "SiteNotFound"),
        (rule("bad", &["cold", "nyc"], json!({"mode": "ActiveActive"})), "ModeUnsupportedByPeer"),
        (rule("bad", &["nyc"], json!({"filter": {"tags": {"a": "b"}}})), "InvalidSpec"),
        (
            rule("bad", &["nyc"], json!({"replicate": {"versionDeletes": "Enabled", "deleteMarkers": "Disabled"}})),
            "InvalidSpec",
        ),
        (rule("z-bad", &["ams"], json!({})), "OverlapsRule"),
    ];
    for (bad, reason) in table {
        let document = format!("ReplicationRule/default/{}", bad.value.id().1);
        let good = rule("good", &["ams"], json!({}));
        assert_eq!(outcome(vec![bad, good], None), (vec!["good".to_string()], vec![(document, reason)]), "{reason}");
    }
}

#[test]
fn a_destination_that_cannot_be_used_is_left_out_alone() {
    let (set, problems) = validate(&[base(), vec![rule("r", &["ams", "gone", "cold"], json!({}))]].concat(), None);
    let peers: Vec<&str> = set.rules["r"].destinations.iter().map(|d| d.peer.as_str()).collect();
    assert_eq!(peers, ["ams", "cold"]);
    assert_eq!(problems.iter().map(|p| p.cause.word()).collect::<Vec<_>>(), ["PeerNotFound"]);
    assert_eq!(problems[0].place, "r.yaml:1 spec.destinations[1].peer");
    assert!(problems[0].message.ends_with("available: ams, nyc, cold"), "{problems:?}");
}

#[test]
fn rules_overlap_only_where_an_object_can_match_both() {
    let with =
        |more: Json| vec![rule("a", &["ams"], json!({"filter": {"prefix": "x/"}})), rule("b", &["ams", "nyc"], more)];
    let tags = |v: &str| json!({"filter": {"tags": {"k": v}}, "replicate": {"deleteMarkers": "Disabled"}});
    assert_eq!(outcome(with(json!({"filter": {"prefix": "x/y/"}})), None).0, ["a"]);
    assert_eq!(outcome(with(json!({"filter": {"prefix": "y/"}})), None).0, ["a", "b"]);
    assert_eq!(outcome(with(json!({"priority": 1})), None).0, ["a", "b"]);
    assert_eq!(outcome(with(json!({"bucket": "other"})), None).0, ["a", "b"]);
    assert_eq!(outcome(vec![rule("a", &["ams"], tags("1")), rule("b", &["ams"], tags("2"))], None).0, ["a", "b"]);
    assert_eq!(outcome(vec![rule("a", &["ams"], tags("1")), rule("b", &["ams"], tags("1"))], None).0, ["a"]);
}

#[test]
fn a_new_rule_never_pushes_out_one_in_force() {
    let running = rule("z-running", &["ams"], json!({}));
    let (before, _) = validate(&[base(), vec![running.clone()]].concat(), None);
    let (held, problems) = outcome(vec![rule("a-new", &["ams"], json!({})), running], Some(&before));
    assert_eq!(
        (held, problems),
        (vec!["z-running".into()], vec![("ReplicationRule/default/a-new".into(), "OverlapsRule")])
    );
}

#[test]
fn a_rule_that_stops_fitting_goes_on_in_its_last_form() {
    let (before, _) = validate(&[base(), vec![rule("r", &["ams"], json!({}))]].concat(), None);
    let bad = rule("r", &["ams", "cold"], json!({"mode": "ActiveActive"}));
    let (after, problems) = validate(&[base(), vec![bad]].concat(), Some(&before));
    assert_eq!(after.rules, before.rules);
    assert_eq!(problems.len(), 1);
}

#[test]
fn names_and_site_ids_are_taken_once() {
    let doubles = vec![peer("ams", "sfo"), peer("self", "fra"), peer("again", "nyc")];
    let (set, problems) = validate(&[base(), doubles].concat(), None);
    assert_eq!(set.peers.keys().collect::<Vec<_>>(), ["ams", "nyc"]);
    assert_eq!(set.peers["ams"].site_id, "ams", "the first holds");
    let said: Vec<_> = problems.iter().map(|p| (p.document.as_str(), p.cause.word())).collect();
    assert_eq!(
        said,
        [
            ("Peer/default/again", "SiteIDInUse"),
            ("Peer/default/ams", "DuplicateName"),
            ("Peer/default/self", "SiteIDInUse")
        ]
    );
}

#[test]
fn all_documents_lie_in_one_namespace() {
    let named = |d: Draft, ns: &str| Draft { namespace: Some(ns.into()), ..d };
    let moved: Vec<Draft> = base().into_iter().map(|d| named(d, "prod")).collect();
    let (set, problems) =
        validate(&[moved.clone(), vec![named(rule("r", &["ams"], json!({})), "prod")]].concat(), None);
    assert_eq!((set.rules.len(), problems.len()), (1, 0));
    assert_eq!(set.rules["r"].uid, derive_uid("fra", "ReplicationRule", "prod", "r"));
    let (set, problems) = validate(&[base(), vec![named(rule("r", &["ams"], json!({})), "prod")]].concat(), None);
    assert_eq!((set.rules.len(), problems[0].place.as_str()), (0, "r.yaml:1 metadata.namespace"));
}

#[test]
fn an_import_is_refused_if_a_field_has_no_effect_or_it_could_loop() {
    let import = |name: &str, mut more: Json| {
        more.as_object_mut().unwrap().entry("source").or_insert(json!({"peer": "cold"}));
        rule(name, &[], more)
    };
    let table = [
        (import("z", json!({"source": {"peer": "nobody"}})), Some("PeerNotFound")),
        (import("z", json!({"source": {"peer": "ams"}})), Some("InvalidSpec")),
        (import("z", json!({"forward": "All"})), Some("InvalidSpec")),
        (import("z", json!({})), Some("OverlapsRule")),
        (import("z", json!({"filter": {"prefix": "b/"}})), None),
        (rule("z", &["cold"], json!({})), Some("ReplicationLoop")),
        (rule("z", &[], json!({"destinations": [{"peer": "cold", "bucket": "other"}, {"peer": "ams"}]})), None),
    ];
    for (second, reason) in table {
        let (active, problems) = outcome(vec![import("a", json!({"filter": {"prefix": "a/"}})), second], None);
        assert_eq!(problems.first().map(|(_, reason)| *reason), reason);
        assert_eq!(active.len(), if reason.is_some() { 1 } else { 2 });
    }
}

#[test]
fn a_deciding_site_needs_a_rule_that_shows_it_every_write() {
    let deciding = |name, to: &[&str], more: Json| {
        let mut spec = json!({"mode": "ActiveActive", "conditionalWrites": {"decidingSite": "fra"}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        rule(name, to, spec)
    };
    let table = [
        (deciding("b", &["nyc"], json!({})), None),
        (deciding("b", &["nyc"], json!({"mode": "OneWay"})), Some("InvalidSpec")),
        (deciding("b", &["nyc"], json!({"replicate": {"deleteMarkers": "Disabled"}})), Some("InvalidSpec")),
        (deciding("b", &["nyc"], json!({"replicate": {"existingObjects": "Disabled"}})), Some("InvalidSpec")),
        (deciding("b", &["nyc"], json!({"conditionalWrites": {"decidingSite": "fr"}})), Some("DecidingSiteNotFound")),
        (deciding("b", &["nyc"], json!({"conditionalWrites": {"decidingSite": "nyc"}})), Some("OverlapsRule")),
        (deciding("b", &["nyc"], json!({"filter": {"prefix": "t/"}})), Some("OverlapsRule")),
        (rule("b", &["ams"], json!({"priority": 1, "filter": {"prefix": "t/"}})), Some("OverlapsRule")),
        (rule("b", &["cold"], json!({"synchronous": {"peers": "All"}})), None),
    ];
    for (second, reason) in table {
        let (_, problems) = outcome(vec![deciding("a", &["ams"], json!({})), second.clone()], None);
        assert_eq!(problems.first().map(|(_, reason)| *reason), reason, "{second:?}");
    }
}

#[test]
fn rules_to_different_peers_may_name_a_deciding_site_that_only_one_of_them_reaches() {
    let spec = json!({"mode": "ActiveActive", "conditionalWrites": {"decidingSite": "nyc"}});
    let (rules, problems) = outcome(vec![rule("a", &["ams"], spec.clone()), rule("b", &["nyc"], spec)], None);
    assert_eq!((rules.len(), problems), (2, vec![]));
}
