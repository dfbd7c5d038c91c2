//! Tests the content and timing of status updates against a mock API server.
mod repair;

use super::*;
use isthmus_report::cause::{Failure, JournalCause, PeerCause};
use isthmus_report::{ConditionReport, LinkReport, OtherCertificate, PeerReport, SiteReport, Validity};
use isthmus_rule::Resources;
use isthmus_rule::watch_kube::Judge;
use std::sync::Arc;
use test_servers::api_server::{Mock, specs};

const NOW: u64 = 1_800_000_000_000;

impl Writer {
    /// Does what a pass of the controller does with these wanted statuses.
    async fn write(&mut self, objects: &Objects, wanted: impl IntoIterator<Item = WantedStatus>) {
        self.observe(objects);
        let due = wanted.into_iter().filter_map(|wanted| self.if_due(objects.get(&wanted.id)?, wanted)).collect();
        self.write_due(due).await;
    }
}

fn objects(rules: &[(&str, Json)]) -> Objects {
    let one = |kind: &'static str, name: &str, spec: &Json| {
        let object = Object {
            kind,
            name: name.into(),
            uid: format!("uid-{name}"),
            generation: 3,
            spec: spec.clone(),
            ..Object::default()
        };
        ((kind, name.to_string()), Arc::new(object))
    };
    let mut all: Objects = [one("Site", "fra", &specs::site()), one("Peer", "ams", &specs::peer("ams"))].into();
    all.extend(rules.iter().map(|(name, spec)| one("ReplicationRule", name, spec)));
    all
}

fn link(rule: &str) -> LinkReport {
    LinkReport {
        rule: rule.into(),
        bucket: "logs".into(),
        peer: "ams".into(),
        state: "live".into(),
        measured_at: NOW,
        lag_seconds: Some(0.0),
        backlog_versions: Some(0),
        backlog_bytes: Some(0),
        existing_versions: Some(0),
        ..LinkReport::default()
    }
}

/// The view of the leader of `fra`.
fn view<'a>(rules: &'a Resources, report: &'a SiteReport) -> View<'a> {
    View { site: "fra", resources: rules, report, leader: "me", leader_epoch: 1, now: NOW }
}

/// The status of rule `a` for this report of its link, and its conditions as `type: status reason`.
fn shown(spec: Json, link: Option<LinkReport>) -> (Json, BTreeMap<String, String>) {
    let objects = objects(&[("a", spec)]);
    let rules = Judge::default().snapshot(&objects, "default");
    let report = SiteReport { links: link.into_iter().collect(), ..SiteReport::default() };
    let view = view(&rules, &report);
    let status = serde_json::to_value(rule::status(&view, &objects[&("ReplicationRule", "a".to_string())])).unwrap();
    (status.clone(), conditions_of(&status))
}

fn conditions_of(status: &Json) -> BTreeMap<String, String> {
    let text = |c: &Json, key: &str| c[key].as_str().unwrap().to_string();
    let all = status["conditions"].as_array().unwrap();
    assert!(all.iter().all(|c| c["observedGeneration"] == 3), "{all:?}");
    all.iter().map(|c| (text(c, "type"), format!("{} {}", text(c, "status"), text(c, "reason")))).collect()
}

#[test]
fn ready_takes_the_reason_of_what_fails_first() {
    let rule = || specs::rule("logs", "ams");
    let with = |key: &str, value: Json| {
        let mut spec = rule();
        spec[key] = value;
        spec
    };
    let blocked = LinkReport { state: "blocked".into(), blocked_reason: Some("BucketNotFound".into()), ..link("a") };
    let down = LinkReport { state: "peer_down".into(), ..link("a") };
    let held = isthmus_report::answer::Suspended::default();
    let suspended = LinkReport { state: "suspended".into(), suspended: Some(held), ..link("a") };
    let there = "bucket logs does not exist at ams; create it there with versioning enabled".to_string();
    let lacks = LinkReport { last_error: Some(there), ..blocked.clone() };
    let condition = |reason: &str| ConditionReport { reason: reason.into(), message: "why".into(), holds: false };
    let refused = LinkReport { conditions: vec![condition("RefusedByPeer")], ..link("a") };
    let no_room = "the drives are full".to_string();
    let full = LinkReport { retry_versions: 3, last_error: Some(no_room), ..link("a") };
    let expired = LinkReport { compares: true, lag_seconds: None, existing_versions: None, ..link("a") };
    let remade = LinkReport { conditions: vec![condition("BucketRecreated")], ..link("a") };
    let table = [
        (rule(), Some(link("a")), "True Replicating"),
        (rule(), None, "Unknown Starting"),
        (rule(), Some(blocked), "False BucketNotFound"),
        (rule(), Some(down), "False PeerUnreachable"),
        (rule(), Some(suspended), "False Suspended"),
        (rule(), Some(lacks), "False BucketNotFound"),
        (rule(), Some(refused), "False RefusedByPeer"),
        (rule(), Some(full.clone()), "False TargetFull"),
        (rule(), Some(LinkReport { retry_versions: 0, ..full }), "True Replicating"),
        (rule(), Some(expired), "False CursorExpired"),
        (rule(), Some(remade), "False BucketRecreated"),
        (rule(), Some(LinkReport { state: "blocked".into(), ..link("a") }), "False LinkBlocked"),
        (rule(), Some(LinkReport { parked_versions: 1, ..link("a") }), "False VersionsParked"),
        (rule(), Some(LinkReport { clock_ahead_versions: 1, ..link("a") }), "False ClockAhead"),
        (rule(), Some(LinkReport { retry_versions: 1, ..link("a") }), "True Replicating"),
        (rule(), Some(LinkReport { retry_versions: 1, lag_seconds: Some(61.0), ..link("a") }), "False VersionsFailing"),
        (rule(), Some(link("a").with_unknown_lag()), "Unknown LagUnknown"),
        (rule(), Some(LinkReport { feed_stalls: true, ..link("a") }), "False FeedUnavailable"),
        (specs::rule("logs", "gone"), None, "False PeerNotFound"),
        (with("siteRef", json!({"name": "elsewhere"})), None, "False SiteNotFound"),
        (with("recoveryPointObjective", json!("25h")), None, "False InvalidSpec"),
    ];
    for (spec, link, ready) in table {
        let (status, conditions) = shown(spec, link);
        assert_eq!(conditions["Ready"], ready, "{status:#}");
    }
}

#[test]
fn an_option_that_does_not_work_has_its_own_condition_and_makes_the_rule_unready() {
    use isthmus_report::guarantee::{GuaranteeReport, OptionState};
    let objects = objects(&[(
        "a",
        serde_json::json!({"siteRef": {"name": "fra"}, "bucket": "logs", "destinations": [{"peer": "ams"}]}),
    )]);
    let unreachable = OptionState::unreachable("ams");
    let rule = GuaranteeReport { rule: "a".into(), conditional_writes: Some(unreachable), ..Default::default() };
    let report = SiteReport { links: vec![link("a")], guarantees: vec![rule], ..SiteReport::default() };
    let rules = Judge::default().snapshot(&objects, "default");
    let status = rule::status(&view(&rules, &report), &objects[&("ReplicationRule", "a".to_string())]);
    let conditions = conditions_of(&serde_json::to_value(status).unwrap());
    assert_eq!([&conditions["ConditionalWrites"], &conditions["Ready"]], ["False DecidingSiteUnreachable"; 2]);
    assert!(!conditions.contains_key("Synchronous"));
}

#[test]
fn of_a_bucket_made_again_the_rule_says_what_is_not_copied_and_what_to_do() {
    let condition = ConditionReport { reason: "BucketRecreated".into(), message: "do this".into(), holds: false };
    let remade = LinkReport { conditions: vec![condition], ..link("a") };
    let (status, conditions) = shown(specs::rule("logs", "ams"), Some(remade));
    assert_eq!(conditions["ExistingObjectsCopied"], "False BucketRecreated");
    let all = status["conditions"].as_array().unwrap();
    let condition = all.iter().find(|c| c["type"] == "ExistingObjectsCopied").unwrap();
    assert_eq!(condition["message"], "to ams: do this");
}

#[test]
fn a_bucket_that_is_not_at_the_peer_is_what_the_rule_refers_to() {
    let blocked = |why: &str, is_bucket_missing_at_peer| LinkReport {
        is_bucket_missing_at_peer,
        state: "blocked".into(),
        blocked_reason: Some("BucketNotFound".into()),
        last_error: Some(why.into()),
        ..link("a")
    };
    let of = |why: &str, is_at_peer| {
        let (_, conditions) = shown(specs::rule("logs", "ams"), Some(blocked(why, is_at_peer)));
        [conditions["Accepted"].clone(), conditions["ResolvedRefs"].clone()]
    };
    assert_eq!(of("bucket logs does not exist at this site", false), ["False BucketNotFound", "True ResolvedRefs"]);
    assert_eq!(of("bucket logs does not exist at ams; make it", true), ["True Accepted", "False BucketNotFound"]);
}

/// The conditions of Peer `ams` for this report.
fn peer_conditions(peer: PeerReport) -> BTreeMap<String, String> {
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let report = SiteReport { peers: vec![PeerReport { peer: "ams".into(), ..peer }], ..SiteReport::default() };
    let status = peer::status(&view(&rules, &report), &objects[&("Peer", "ams".to_string())]);
    conditions_of(&serde_json::to_value(status).unwrap())
}

#[test]
fn a_peer_says_which_of_its_files_its_line_or_its_build_is_to_be_mended() {
    let down =
        |cause, why: &str| peer_conditions(PeerReport { cause, last_error: Some(why.into()), ..PeerReport::default() });
    let list = down(PeerCause::RevocationList, "InvalidCRL: read ca.crl: no such file");
    assert_eq!([&list["ResolvedRefs"], &list["Ready"]], ["False InvalidCRL"; 2]);
    let file = down(PeerCause::CertificateFile, "InvalidCertificate: tls.crt: no certificate in it");
    assert_eq!(file["ResolvedRefs"], "False InvalidCertificate");
    let old = down(PeerCause::Protocol, "cannot reach ams: this site supports only protocol version 9");
    assert_eq!(old["Compatible"], "False ProtocolTooOld");
    let skewed = PeerReport { is_up: true, clock_offset_ms: Some(90_000), ..PeerReport::default() };
    let skewed = peer_conditions(skewed);
    assert_eq!([&skewed["Connected"], &skewed["Ready"]], ["True Connected", "False ClockSkewTooLarge"]);
    assert_eq!(peer_conditions(PeerReport { is_up: true, ..PeerReport::default() })["Ready"], "True Ready");
}

#[test]
fn a_site_says_what_ails_its_certificate_its_store_and_its_journal() {
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let conditions = |report: SiteReport| {
        let status = site::status(&view(&rules, &report), &objects[&("Site", "fra".to_string())]);
        conditions_of(&serde_json::to_value(status).unwrap())
    };
    let over = Some(Validity { issued_at: NOW - 1_000, expires_at: NOW });
    let over = conditions(SiteReport { certificate: over, ..SiteReport::default() });
    assert_eq!([&over["ResolvedRefs"], &over["Ready"]], ["False CertificateExpired"; 2]);
    let tls = Some("TLS: invalid peer certificate: UnknownIssuer".into());
    assert_eq!(
        conditions(SiteReport { store_error: tls, has_store_tls_failed: true, ..SiteReport::default() })["StoreReachable"],
        "False TLSFailed"
    );
    let journal = |cause, why: &str| {
        let journal_failure = Some(Failure::new(cause, why));
        conditions(SiteReport { journal_failure, ..SiteReport::default() })["JournalReady"].clone()
    };
    assert_eq!(
        journal(JournalCause::Full, "journal is unavailable: (code: 13) database or disk is full"),
        "False Full"
    );
    assert_eq!(
        journal(JournalCause::Corrupt, "journal cannot be used: database disk image is malformed"),
        "False Corrupt"
    );
    let links = vec![LinkReport { last_error: Some("the drives are full".into()), ..link("a") }];
    assert_eq!(conditions(SiteReport { links, ..SiteReport::default() })["JournalReady"], "True Ready");
}

#[test]
fn a_site_says_how_many_drives_may_fail_and_stays_ready() {
    use isthmus_report::fixture::{site, store, with_lost_versions};
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let status = |store| json!(site::status(&view(&rules, &site(store)), &objects[&("Site", "fra".to_string())]));
    for (store, condition, tolerated) in [
        (store("....", Some(2)), "True FullRedundancy", json!(2)),
        (store("x...", Some(1)), "False RedundancyReduced", json!(1)),
        (store("rr..", Some(0)), "False NoRedundancy", json!(0)),
        (with_lost_versions("....", 3), "False VersionsLost", json!(0)),
        (store("????", None), "Unknown RedundancyUnknown", Json::Null),
    ] {
        let status = status(store);
        let conditions = conditions_of(&status);
        assert_eq!([&conditions["FullyRedundant"], &conditions["Ready"]], [condition, "True Ready"]);
        assert_eq!(status["toleratedDriveFailures"], tolerated, "{condition}");
    }
    let (full, reduced) = (status(store("....", Some(2))), status(store("x...", Some(1))));
    let reasons = |before, after| events::between("Site", before, after).iter().map(|e| e.reason).collect::<Vec<_>>();
    assert_eq!(reasons(&full, &reduced), ["RedundancyReduced", "DriveUnavailable", "SiteDegraded"]);
    assert_eq!(reasons(&reduced, &full), ["RedundancyRestored", "DrivesOnline", "SiteHealthy"]);
}

#[test]
fn the_leader_takes_reasons_from_causes_and_not_from_messages() {
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let refused = Some("cannot reach tls.identity.example:8443: Connection refused".to_string());
    let report = SiteReport {
        peers: vec![PeerReport { peer: "ams".into(), last_error: refused.clone(), ..PeerReport::default() }],
        // The peer sent this message about its own journal.
        links: vec![LinkReport { last_error: Some("journal is unavailable: timed out".into()), ..link("a") }],
        store_error: refused,
        ..SiteReport::default()
    };
    let site = site::status(&view(&rules, &report), &objects[&("Site", "fra".to_string())]);
    let site = conditions_of(&json!(site));
    assert_eq!([&site["StoreReachable"], &site["JournalReady"]], ["False Unreachable", "True Ready"]);
    for (cause, connected) in [(PeerCause::Unreachable, "False DialFailed"), (PeerCause::Tls, "False TLSFailed")] {
        let peer = peer_conditions(PeerReport { cause, ..report.peers[0].clone() });
        assert_eq!(peer["Connected"], connected);
    }
}

#[test]
fn lag_is_a_time_the_server_ages_and_is_absent_without_a_backlog() {
    let mut spec = specs::rule("logs", "ams");
    spec["recoveryPointObjective"] = json!("1m");
    let (idle, conditions) = shown(spec.clone(), Some(link("a")));
    assert_eq!(
        (idle.get("oldestPendingTime"), conditions["LagWithinObjective"].as_str()),
        (None, "True WithinObjective")
    );
    let late = LinkReport {
        oldest_pending: Some(NOW - 90_000),
        lag_seconds: Some(90.0),
        backlog_versions: Some(7),
        backlog_bytes: Some(50 << 20),
        rpo_seconds: Some(60.0),
        ..link("a")
    };
    let (status, conditions) = shown(spec.clone(), Some(late));
    assert_eq!(status["oldestPendingTime"], "2027-01-15T07:58:30Z");
    assert_eq!(
        (&status["backlogVersions"], &status["backlogBytes"], &status["peersReady"]),
        (&json!(7), &json!("50Mi"), &json!("0/1"))
    );
    assert_eq!(conditions["LagWithinObjective"], "False LagObjectiveExceeded");
    let unknown = LinkReport { lag_seconds: None, backlog_versions: None, ..link("a") };
    let (status, conditions) = shown(spec, Some(unknown));
    assert_eq!(
        (status.get("backlogVersions"), conditions["LagWithinObjective"].as_str()),
        (None, "Unknown LagUnknown")
    );
}

#[test]
fn a_link_of_another_replicator_counts_by_what_is_known_of_it() {
    let other = LinkReport { state: "standby".into(), parked_versions: 2, ..link("a") };
    let (status, conditions) = shown(specs::rule("logs", "ams"), Some(other.clone()));
    assert_eq!((&status["peersReady"], conditions["Ready"].as_str()), (&json!("1/1"), "False VersionsParked"));
    assert_eq!(status["parkedVersions"], 2, "as the journal says");
    let unknown = LinkReport { lag_seconds: None, backlog_versions: None, ..other };
    let (status, _) = shown(specs::rule("logs", "ams"), Some(unknown));
    assert_eq!((&status["peersReady"], status.get("parkedVersions")), (&json!("0/1"), None));
}

#[test]
fn statuses_fit_their_definitions() {
    use isthmus_support::document::{Node, schema};
    let (status, _) = shown(specs::rule("logs", "ams"), Some(link("a")));
    let (_, crd) = isthmus_rule::resource::crd::crds().into_iter().find(|(f, _)| f == "replicationrules.yaml").unwrap();
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
    assert_eq!(schema::check(schema, &Node::from_json(&status), "status"), []);
}

#[test]
fn a_condition_goes_at_once_and_numbers_every_ten_seconds() {
    let of = |ready: &str, backlog: u64, at: &str| {
        json!({"conditions": [{"type": "Ready", "status": ready, "reason": "R", "observedGeneration": 1}],
            "observedGeneration": 1, "backlogVersions": backlog, "measuredTime": at})
    };
    let before = Instant::now();
    let now = before + NUMBERS_EVERY;
    let soon = before + NUMBERS_EVERY / 2;
    let written = of("True", 1, "a");
    assert_eq!(due(&of("True", 1, "b"), &written, Some(before), now + NUMBERS_EVERY), None, "only the time differs");
    assert_eq!(due(&of("True", 2, "b"), &written, Some(before), soon), None, "numbers wait");
    assert_eq!(due(&of("True", 2, "b"), &written, Some(before), now), Some(Urgency::Numbers), "and then go");
    assert_eq!(
        due(&of("False", 1, "a"), &written, Some(before), soon),
        Some(Urgency::Verdict),
        "a condition goes at once"
    );
    let mut altered = of("False", 1, "a");
    altered["observedGeneration"] = json!(2);
    assert_eq!(due(&altered, &written, Some(before), soon), Some(Urgency::Asked));
    assert_eq!(due(&altered, &Json::Null, None, soon), Some(Urgency::Verdict), "one never written waits its turn");
}

#[tokio::test(start_paused = true)]
async fn a_round_ends_in_time_and_what_a_person_waits_for_goes_before_the_rest() {
    let mock = Mock::default();
    let names: Vec<String> = (0..100).map(|n| format!("rule-{n:03}")).collect();
    names.iter().for_each(|name| mock.put("ReplicationRule", name, specs::rule("logs", "ams")));
    let held = |name: &String| {
        Object::of("ReplicationRule", serde_json::from_value(mock.get("ReplicationRule", name)).unwrap())
    };
    let objects: Objects = names.iter().map(|name| (("ReplicationRule", name.clone()), Arc::new(held(name)))).collect();
    let wanted = |phase: &str, altered: &str| -> Vec<WantedStatus> {
        let one = |o: &Arc<Object>| {
            let generation = if o.name == altered { 4 } else { 3 };
            let status = json!({"phase": phase, "observedGeneration": generation});
            WantedStatus { id: (o.kind, o.name.clone()), uid: o.uid.clone(), status }
        };
        objects.values().map(one).collect()
    };
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    mock.slow(ROUND / 2);
    let mut rounds = 0;
    while mock.writes("/status").len() < names.len() {
        writer.write(&objects, wanted("Running", "")).await;
        rounds += 1;
    }
    assert!((4..=20).contains(&rounds), "{rounds} rounds");
    writer.write(&objects, wanted("Complete", "rule-099")).await;
    let writes = mock.writes("/status");
    let second: Vec<&str> = writes[names.len()..].iter().map(|w| w["metadata"]["name"].as_str().unwrap()).collect();
    assert!(second.len() < names.len() / 2 && second[..WRITES_AT_ONCE].contains(&"rule-099"), "{second:?}");
}

#[tokio::test]
async fn a_round_writes_however_long_it_takes_to_say_what_is_wanted() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    let began = Instant::now();
    let slowly = wanted(&objects, true).into_iter().inspect(|_| while began.elapsed() < 2 * ROUND {});
    writer.write(&objects, slowly).await;
    assert_eq!(mock.writes("/status").len(), objects.len());
}

/// The statuses that the leader of a site with one rule wants to write.
fn wanted(objects: &Objects, is_up: bool) -> Vec<WantedStatus> {
    let rules = Judge::default().snapshot(objects, "default");
    let peer = PeerReport {
        peer: "ams".into(),
        is_up,
        last_error: (!is_up).then(|| "refused".into()),
        ..PeerReport::default()
    };
    let report = SiteReport { links: vec![link("a")], peers: vec![peer], ..SiteReport::default() };
    let view = view(&rules, &report);
    let one = |object: &Arc<Object>| {
        let status = match object.kind {
            "Site" => serde_json::to_value(site::status(&view, object)),
            "Peer" => serde_json::to_value(peer::status(&view, object)),
            _ => serde_json::to_value(rule::status(&view, object)),
        };
        WantedStatus { id: (object.kind, object.name.clone()), uid: object.uid.clone(), status: status.unwrap() }
    };
    objects.values().map(one).collect()
}

fn at_the_server(mock: &Mock) -> Objects {
    mock.put("Site", "fra", specs::site());
    mock.put("Peer", "ams", specs::peer("ams"));
    mock.put("ReplicationRule", "a", specs::rule("logs", "ams"));
    watched(mock)
}

/// The objects of [`at_the_server`] as a watch would show them now.
fn watched(mock: &Mock) -> Objects {
    let held = |kind: &'static str, name: &str| {
        let object = Object::of(kind, serde_json::from_value(mock.get(kind, name)).unwrap());
        ((kind, name.to_string()), Arc::new(object))
    };
    [held("Site", "fra"), held("Peer", "ams"), held("ReplicationRule", "a")].into()
}

#[tokio::test]
async fn status_and_events_are_written_once_and_again_when_something_changes() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    writer.write(&objects, wanted(&objects, true)).await;
    writer.write(&objects, wanted(&objects, true)).await;
    assert_eq!(mock.writes("/status").len(), 3, "each object once");
    assert_eq!(mock.get("ReplicationRule", "a")["status"]["peersReady"], "1/1");
    let reasons = |mock: &Mock| -> Vec<String> {
        mock.writes("/events").iter().map(|e| e["reason"].as_str().unwrap().to_string()).collect()
    };
    let mut first = reasons(&mock);
    first.sort();
    assert_eq!(first, ["LeaderElected", "PeerConnected", "RuleAccepted"]);
    writer.write(&objects, wanted(&objects, false)).await;
    assert_eq!(mock.writes("/status").len(), 5, "those of the Peer and the Site");
    let mut later = reasons(&mock).split_off(first.len());
    later.sort();
    assert_eq!(later, ["PeerLost", "SiteDegraded"]);
}

#[tokio::test]
async fn what_the_server_does_not_take_comes_again() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    mock.fail("ReplicationRule", Some(500));
    writer.write(&objects, wanted(&objects, true)).await;
    assert_eq!(mock.get("ReplicationRule", "a")["status"], Json::Null);
    assert_eq!(mock.get("Peer", "ams")["status"]["attachedRules"], 1, "the others are written");
    mock.fail("ReplicationRule", None);
    writer.write(&objects, wanted(&objects, true)).await;
    assert_eq!(mock.get("ReplicationRule", "a")["status"]["peersReady"], "1/1");
}

#[tokio::test]
async fn a_finalizer_holds_an_object_until_it_is_let_go_and_never_makes_one_anew() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let rule = &objects[&("ReplicationRule", "a".to_string())];
    let writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    assert!(writer.set_finalizer(rule, true).await);
    mock.delete("ReplicationRule", "a");
    assert!(mock.get("ReplicationRule", "a")["metadata"]["deletionTimestamp"].is_string(), "it is held");
    assert!(writer.set_finalizer(rule, false).await);
    assert_eq!(mock.get("ReplicationRule", "a"), Json::Null, "it went");
    writer.set_finalizer(rule, true).await;
    assert_eq!(mock.get("ReplicationRule", "a"), Json::Null, "a late finalizer does not create it again");
    mock.put("ReplicationRule", "a", specs::rule("other", "ams"));
    assert!(!writer.set_finalizer(rule, false).await, "that is another object");
}

#[test]
fn a_certificate_that_nobody_renews_is_told_before_it_expires() {
    let object = Object { kind: "Site", name: "fra".into(), ..Object::default() };
    let status = |expires_at| {
        let certificate = Some(Validity { issued_at: NOW - 1_000, expires_at });
        let report = SiteReport { certificate, ..SiteReport::default() };
        serde_json::to_value(site::status(&view(&Resources::default(), &report), &object)).unwrap()
    };
    let condition = |status: &Json| {
        let all = status["conditions"].as_array().unwrap();
        let condition = all.iter().find(|c| c["type"] == "CertificateValid").unwrap();
        format!("{} {}", condition["status"].as_str().unwrap(), condition["reason"].as_str().unwrap())
    };
    let (fresh, late, over) = (status(NOW + 3_000), status(NOW + 300), status(NOW));
    assert_eq!(
        [condition(&fresh), condition(&late), condition(&over)],
        ["True Valid", "False Expiring", "False Expired"]
    );
    assert!(fresh["certificateNotAfter"].is_string());
    let events = |before, after| events::between("Site", before, after).iter().map(|e| e.reason).collect::<Vec<_>>();
    assert_eq!(events(&fresh, &late), ["CertificateExpiring"]);
    assert!(events(&late, &late).is_empty() && events(&late, &fresh).is_empty());
}

#[test]
fn a_certificate_for_another_site_is_told_with_its_secret() {
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let site = rules.sites.values().next().expect("there is a Site");
    let own = isthmus_support::certificate::spiffe_id(&site.trust_domain, &site.site_id);
    let conditions = |uri: &str| {
        let report = SiteReport { certificate_uri: Some(uri.into()), ..SiteReport::default() };
        let status = site::status(&view(&rules, &report), &objects[&("Site", site.name.clone())]);
        let of = |kind: &str| status.conditions.iter().find(|c| c.type_ == kind).unwrap().clone();
        (of("ResolvedRefs"), of("Ready"))
    };
    let (resolved, ready) = conditions(&own);
    assert_eq!([&*resolved.status, &*ready.status], ["True", "True"], "{resolved:?} {ready:?}");
    let (resolved, ready) = conditions("spiffe://example.org/site/ams/replicator");
    assert_eq!([&*resolved.reason, &*ready.reason], ["InvalidCertificate"; 2]);
    for word in ["spec.listener.tlsSecretRef", &site.tls_secret, "site/ams/replicator", &own] {
        assert!(resolved.message.contains(word), "{word}: {}", resolved.message);
    }
}

#[test]
fn a_certificate_of_any_listener_is_told_by_name() {
    let object = Object { kind: "Site", name: "fra".into(), ..Object::default() };
    let holds = |left: u64| Validity { issued_at: NOW - 1_000, expires_at: NOW + left };
    let condition = |own: Option<u64>, s3: u64, api: u64| {
        let other = |whose: &str, left| OtherCertificate { whose: whose.into(), holds: holds(left) };
        let other_certificates = vec![other("the S3 listener's", s3), other("the private API's", api)];
        let report = SiteReport { certificate: own.map(holds), other_certificates, ..SiteReport::default() };
        let status = site::status(&view(&Resources::default(), &report), &object);
        let condition = status.conditions.into_iter().find(|c| c.type_ == "CertificateValid").unwrap();
        (format!("{} {}", condition.status, condition.reason), condition.message)
    };
    assert_eq!(condition(Some(3_000), 3_000, 3_000).0, "True Valid");
    let (state, why) = condition(Some(3_000), 200, 3_000);
    assert_eq!(state, "False Expiring");
    assert!(why.starts_with("the S3 listener's certificate expires at ") && !why.contains("private API"), "{why}");
    let (state, why) = condition(Some(3_000), 200, 0);
    assert_eq!(state, "False Expired", "the worst of them");
    assert!(why.starts_with("the private API's certificate expired at ") && why.contains("the S3 listener's"), "{why}");
    assert_eq!(condition(None, 3_000, 3_000).0, "Unknown NotRead");
    assert_eq!(condition(None, 3_000, 200).0, "False Expiring");
}

#[test]
fn a_job_says_what_it_found() {
    use super::job::{Stage, status};
    use isthmus_report::{LinkVerify, VerifyReport};
    use isthmus_rule::request::job::read_spec;
    let job = |kind: &str| Object {
        kind: "ReplicationJob",
        spec: json!({"ruleRef": {"name": "a"}, "type": kind}),
        ..Object::default()
    };
    let found = |verdict: &str, missing: u64, repaired: u64, error: Option<&str>| {
        let link = LinkVerify {
            peer: "ams".into(),
            verdict: verdict.into(),
            versions: 9,
            missing_there: missing,
            repaired,
            error: error.map(Into::into),
            ..LinkVerify::default()
        };
        VerifyReport { rule: "a".into(), repair: kind_repairs(repaired), existing: false, links: vec![link] }
    };
    fn kind_repairs(repaired: u64) -> bool {
        repaired > 0
    }
    let table = [
        ("Verify", Stage::Ended(found("equal", 0, 0, None)), "Complete", Some("Consistent")),
        ("Verify", Stage::Ended(found("different", 2, 0, None)), "Complete", Some("Divergent")),
        ("Repair", Stage::Ended(found("repaired", 0, 2, None)), "Complete", Some("Repaired")),
        ("Backfill", Stage::Ended(found("repaired", 0, 2, None)), "Complete", Some("Backfilled")),
        ("Verify", Stage::Ended(found("unknown", 0, 0, Some("the peer is down"))), "Failed", None),
        ("Verify", Stage::Running(found("running", 0, 0, None)), "Running", None),
        ("Verify", Stage::Pending("RuleNotFound", "x".into()), "Pending", None),
        ("Verify", Stage::Suspended, "Suspended", None),
    ];
    for (kind, stage, phase, result) in table {
        let object = job(kind);
        let status = status(&object, &read_spec(&object).unwrap(), &stage, Some(NOW), NOW);
        assert_eq!((status.phase.as_deref(), status.result.as_deref()), (Some(phase), result), "{kind} {stage:?}");
        assert_eq!(status.completion_time.is_some(), matches!(phase, "Complete" | "Failed"));
    }
}

#[test]
fn a_rule_is_not_ready_while_its_store_its_journal_or_the_peer_of_a_standby_link_is_down() {
    let objects = objects(&[("a", specs::rule("logs", "ams"))]);
    let rules = Judge::default().snapshot(&objects, "default");
    let site = SiteReport { links: vec![LinkReport { state: "standby".into(), ..link("a") }], ..SiteReport::default() };
    let down = PeerReport { peer: "ams".into(), last_error: Some("refused".into()), ..PeerReport::default() };
    for (report, journal_failure, ready, peers_ready) in [
        (site.clone(), None, "True Replicating", "1/1"),
        (SiteReport { store_error: Some("refused".into()), ..site.clone() }, None, "False StoreUnreachable", "0/1"),
        (site.clone(), Some(Failure::new(JournalCause::Corrupt, "no table")), "False JournalUnavailable", "0/1"),
        (SiteReport { peers: vec![down], ..site }, None, "False PeerUnreachable", "0/1"),
    ] {
        let report = SiteReport { journal_failure, ..report };
        let status = json!(rule::status(&view(&rules, &report), &objects[&("ReplicationRule", "a".to_string())]));
        assert_eq!([&conditions_of(&status)["Ready"], &conditions_of(&status["destinations"][0])["Ready"]], [ready; 2]);
        assert_eq!(status["peersReady"], peers_ready);
    }
}

#[test]
fn an_offline_drive_shows_in_the_conditions_and_events_of_its_site() {
    use isthmus_report::fixture::{site, store};
    let objects = objects(&[]);
    let rules = Judge::default().snapshot(&objects, "default");
    let status = |store| json!(site::status(&view(&rules, &site(store)), &objects[&("Site", "fra".to_string())]));
    let [good, bad, unknown] = [store("....", Some(2)), store("..x.", Some(1)), store("....", None)].map(status);
    let shown = |status| ["DrivesOnline", "Healthy"].map(|kind| conditions_of(status)[kind].clone());
    assert_eq!(shown(&good), ["True Online", "True Healthy"]);
    assert_eq!(shown(&bad), ["False DriveOffline", "False RedundancyReduced"]);
    assert_eq!(shown(&unknown), ["True Online", "Unknown RedundancyUnknown"]);
    let events = events::between("Site", &good, &bad);
    assert!(events.iter().any(|e| e.reason == "DriveUnavailable" && e.note.starts_with("drive 2 is offline")));
}

#[tokio::test]
async fn a_second_event_of_the_same_reason_keeps_its_own_message() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    let site = wanted(&objects, true).into_iter().find(|wanted| wanted.id.0 == "Site").unwrap();
    for reason in ["DataLost", "PeerDown"] {
        let status =
            json!({"conditions": [{"type": "Healthy", "status": "False", "reason": reason, "message": reason}]});
        writer.write(&objects, [WantedStatus { status, ..site.clone() }]).await;
        assert_eq!(mock.writes("/events").last().unwrap()["note"], reason);
    }
}
