//! Tests the terms of links, and the windows that their rules give.
use super::*;
use crate::plan;
use crate::site_replication::recovery_window;

const HEAD: &str = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ";

/// Returns a site whose rule sends `photos` to `ams`, with these further fields, and the other resources in `more`.
fn site(fields: &str, more: &str) -> Resources {
    let text = format!(
        "{HEAD}Site\nmetadata: {{name: fra}}\nspec:\n  siteID: fra\n  trustDomain: fra.test\n  \
             store: {{apiEndpoint: 'https://fra:1', apiTlsSecretRef: {{name: tls}}}}\n  \
             listener: {{advertisedEndpoint: 'https://fra:2', tlsSecretRef: {{name: tls}}}}\n---\n\
             {HEAD}Peer\nmetadata: {{name: ams}}\nspec:\n  type: Replicator\n  replicator:\n    siteID: ams\n    \
             endpoint: 'https://ams:2'\n    inbound: [{{bucket: 'p*'}}]\n    \
             tls: {{caRef: {{kind: Secret, name: tls}}, identities: ['spiffe://ams.test/site/ams/replicator']}}\n---\n\
             {HEAD}ReplicationRule\nmetadata: {{name: rule}}\n\
             spec: {{siteRef: {{name: fra}}, bucket: photos, {fields}}}\n{more}"
    );
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("all.yaml"), text).unwrap();
    crate::watch_directory::read(dir.path(), None).snapshot
}

fn group(fields: &str) -> String {
    format!("---\n{HEAD}SiteReplication\nmetadata: {{name: own}}\nspec: {{siteRef: {{name: fra}}, {fields}}}\n")
}

const TO_AMS: &str = "destinations: [{peer: ams}]";
const CURRENT: Protection =
    Protection { has_window: false, accepts_deletes: false, keeps_deleted: Some(true), is_audit_log: false };

/// Returns a Peer of type S3. It counts as a cloud target if its name is `cloud`.
fn target(name: &str) -> String {
    format!(
        "---\n{HEAD}Peer\nmetadata: {{name: {name}}}\nspec: {{type: S3, s3: {{endpoint: 'https://{name}.test'}}}}\n"
    )
}

fn answer(protection: Protection) -> Option<Answer> {
    Some(Answer { buckets: [("photos".into(), protection)].into(), publishes: true })
}

/// Returns for each link, by the name of its Peer, whether it is ordered and whether it sends permanent deletes.
fn outcome(snapshot: &mut Resources, answer: Option<Answer>) -> (Vec<(bool, bool)>, Applied) {
    assert_eq!(snapshot.problems, []);
    let windows = recovery_window::windows(snapshot, "fra");
    let known = Knowledge {
        answers: &BTreeMap::from_iter(answer.map(|answer| ("ams".into(), answer))),
        members: &BTreeMap::new(),
        has_default_windows: Some(true),
        class_of: &|_, _| None,
        kind_of: |target| if target.name == "cloud" { Windowless::CloudTarget } else { Windowless::S3Target },
    };
    let applied = apply(snapshot, "fra", &windows, &known);
    let settings = plan::links(snapshot, "fra").into_values().map(|view| view.settings());
    (settings.map(|it| (it.commit_order, it.version_deletes)).collect(), applied)
}

#[test]
fn permanent_deletes_go_only_where_they_can_be_undone() {
    use WindowState::*;
    let earlier =
        |has_window, accepts_deletes| answer(Protection { has_window, accepts_deletes, ..Protection::default() });
    for (answer, expected, state) in [
        (answer(CURRENT), (true, true), Recoverable),
        (answer(CURRENT).map(|it| Answer { publishes: false, ..it }), (false, true), Recoverable),
        (answer(Protection { keeps_deleted: Some(false), ..CURRENT }), (false, false), DeletesNotGranted),
        (answer(Protection { is_audit_log: true, ..Protection::default() }), (true, false), AuditLog),
        (None, (true, true), Unknown),
        (earlier(true, true), (true, true), Recoverable),
        (earlier(false, true), (true, false), NoWindowAtPeer),
        (earlier(true, false), (true, false), NoWindowAtPeer),
    ] {
        let (links, applied) = outcome(&mut site(TO_AMS, ""), answer);
        assert_eq!(links, [expected], "{state:?}");
        let window = LinkWindow { state, withholds_deletes: state != Recoverable };
        assert_eq!(Vec::from_iter(applied.links.into_values()), [window]);
    }
}

#[test]
fn a_restart_widens_no_link_before_its_peer_has_answered() {
    let scope = |answer, skipped_deletes| {
        let mut snapshot = site(TO_AMS, "");
        outcome(&mut snapshot, answer);
        plan::links(&snapshot, "fra").into_values().next().unwrap().settings_after(skipped_deletes).scope()
    };
    let (to_earlier, to_current) = (scope(answer(Protection::default()), false), scope(answer(CURRENT), false));
    assert!(to_earlier.skips_later_deletes && !to_current.skips_later_deletes);

    for saved in [&to_earlier, &to_current] {
        assert_eq!(&scope(None, saved.skips_later_deletes), saved);
    }
    assert_eq!(scope(answer(CURRENT), true), to_current, "the peer has been upgraded");
}

#[test]
fn a_rule_gives_up_its_order_and_its_deletes_only_on_purpose() {
    let per_key = group("buckets: {include: [photos]}, template: {ordering: PerKey}");
    let none = group("template: {ordering: None}");
    for (fields, more, expected) in [
        (", recoveryPointObjective: 1m", "", (true, true)),
        (", ordering: None, replicate: {versionDeletes: Disabled}", "", (true, true)),
        (", recoveryWindow: inherit", "", (true, true)),
        (", ordering: PerKey", "", (false, true)),
        (", orderWithWindow: false", "", (false, true)),
        (", synchronous: {peers: All}", "", (false, true)),
        (", synchronous: {peers: All}, ordering: CommitOrder", "", (true, true)),
        (", replicate: {deleteMarkers: Disabled}", "", (true, false)),
        ("", &*per_key, (false, true)),
        ("", &*none, (false, true)),
        (", ordering: CommitOrder", &*per_key, (true, true)),
    ] {
        let (links, _) = outcome(&mut site(&format!("{TO_AMS}{fields}"), more), answer(CURRENT));
        assert_eq!(links, [expected], "{fields} {more}");
    }
}

#[test]
fn each_destination_of_a_rule_has_its_own_terms() {
    let targets = target("cloud") + &target("cold");
    for (fields, of_cloud) in [("", false), (", replicate: {versionDeletes: Enabled}", true)] {
        let fields = format!("destinations: [{{peer: ams}}, {{peer: cloud}}, {{peer: cold}}]{fields}");
        let (links, _) = outcome(&mut site(&fields, &targets), answer(CURRENT));
        assert_eq!(links, [(true, true), (false, of_cloud), (false, true)]);
    }
}

#[test]
fn the_window_of_an_earlier_member_protects_only_the_buckets_of_its_class() {
    use storage_core::shared_buckets::Window;
    let of_class = Window { class: Some("gold".into()), days: 30, ..Window::default() };
    let member = Acceptance { keeps_deleted: false, is_general: true, windows: vec![of_class].into(), publishes: true };
    let members = BTreeMap::from([("ams".to_owned(), member)]);

    for (class, is_destroyed) in [(Some("gold"), false), (Some("silver"), true), (None, true)] {
        let mut snapshot = site(&format!("{TO_AMS}, replicate: {{versionDeletes: Enabled}}"), "");
        let rule = snapshot.rules.get_mut("rule").unwrap();
        rule.uid = "site.photos".into();
        assert!(rule.is_derived());

        let known = Knowledge {
            answers: &BTreeMap::new(),
            members: &members,
            has_default_windows: Some(true),
            class_of: &|_, _| class.map(String::from),
            kind_of: |_| Windowless::S3Target,
        };
        apply(&mut snapshot, "fra", &Windows::default(), &known);
        assert_eq!(snapshot.rules["rule"].destinations[0].terms.destroys_deleted, is_destroyed, "{class:?}");
    }
}

#[test]
fn an_import_follows_permanent_deletes_and_has_no_order() {
    let more = target("cold") + &group("template: {ordering: CommitOrder}");
    assert_eq!(outcome(&mut site("source: {peer: cold}", &more), None).0, [(false, true)]);
}

#[test]
fn only_a_two_way_rule_with_a_window_widens_a_grant_and_only_for_its_bucket() {
    for (fields, expected) in
        [("recoveryWindow: 7d", false), ("mode: ActiveActive", false), ("recoveryWindow: 7d, mode: ActiveActive", true)]
    {
        let mut snapshot = site(&format!("{TO_AMS}, {fields}"), "");
        outcome(&mut snapshot, None);
        let accepts = |bucket| snapshot.peers["ams"].grant(bucket).unwrap().version_deletes;
        assert_eq!((accepts("photos"), accepts("plans")), (expected, false));
    }
}

#[test]
fn the_window_of_a_rule_wins_over_that_of_the_site_even_without_its_peer() {
    let snapshot = site("destinations: [{peer: gone}], recoveryWindow: 7d", &group("recoveryWindow: 30d"));
    let windows = recovery_window::windows(&snapshot, "fra");
    assert_eq!([windows.recovery_days("photos", None), windows.recovery_days("other", None)], [Some(7), Some(30)]);
}

#[test]
fn a_resource_that_only_has_a_window_for_a_bucket_cannot_shorten_that_of_the_site() {
    let of_site = group("recoveryWindow: 30d").replace("name: own", "name: site");
    let snapshot = site(TO_AMS, &(of_site + &group("buckets: {include: [photos]}, recoveryWindow: 1d")));
    assert_eq!(recovery_window::windows(&snapshot, "fra").recovery_days("photos", None), Some(30));
}

#[test]
fn rules_and_grants_decide_the_default_window_even_without_their_peer() {
    use storage_core::shared_buckets::{DEFAULT_DAYS, UNLIMITED_DAYS};
    let days = |fields: &str, bucket: &str| {
        recovery_window::flows(&site(fields, ""), "fra").unwrap().default_days(bucket, true, &[])
    };
    assert_eq!([days(TO_AMS, "photos"), days(TO_AMS, "plans")], [Some(DEFAULT_DAYS), Some(UNLIMITED_DAYS)]);
    assert_eq!(days(TO_AMS, "other"), None);

    let inactive = recovery_window::flows(&site("destinations: [{peer: gone}]", ""), "fra").unwrap();
    assert!(inactive.peers["gone"].sent.contains("photos"));
}

#[test]
fn overrides_need_the_names_of_their_buckets() {
    let snapshot = site(TO_AMS, &group("overrides: {keepVersions: true}"));
    assert!(snapshot.problems[0].message.contains("by name"), "{:?}", snapshot.problems);
}

#[test]
fn the_golden_protection_is_read() {
    let read = |text: &str| serde_json::from_str::<Protection>(text).unwrap();
    let earlier = Protection { has_window: true, accepts_deletes: true, ..Protection::default() };
    assert_eq!(read(r#"{"has_window": true, "accepts_deletes": true}"#), earlier);
    assert_eq!(read(r#"{"has_window": false, "accepts_deletes": false, "keeps_deleted": true}"#), CURRENT);
}
