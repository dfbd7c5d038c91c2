//! Tests loading resources from a directory, including invalid and changed files.
use super::*;
use std::fs;
use tempfile::TempDir;

const SITE: &str = r#"apiVersion: replication.isthmus.dev/v1alpha1
kind: Site
metadata: {name: fra}
spec:
  siteID: fra
  trustDomain: isthmus.example.org
  store: {apiEndpoint: "https://store-api.isthmus.svc:9001", apiTlsSecretRef: {name: isthmus-tls}}
  listener: {advertisedEndpoint: "https://replication.fra.example.org:8443", tlsSecretRef: {name: isthmus-tls}}
"#;
const PEER: &str = r#"apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: ams}
spec:
  type: Replicator
  replicator:
    siteID: ams
    endpoint: https://replication.ams.example.org:8443
    tls: {caRef: {kind: Secret, name: peer-ca}, identities: ["spiffe://isthmus.example.org/site/ams/replicator"]}
    inbound: [{bucket: logs, prefix: ams/}]
"#;
const COLD: &str = r#"apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: cold}
spec:
  type: S3
  s3: {endpoint: "https://s3.example.org", pathStyle: false, dialect: AWS}
"#;
const RULE: &str = r#"apiVersion: replication.isthmus.dev/v1alpha1
kind: ReplicationRule
metadata: {name: logs}
spec: {siteRef: {name: fra}, bucket: logs, destinations: [{peer: ams}, {peer: cold, bucket: fra-logs}], recoveryPointObjective: 15m}
"#;

struct Folder(TempDir);
impl Folder {
    fn with(files: &[(&str, &str)]) -> Self {
        let folder = Folder(TempDir::new().unwrap());
        files.iter().for_each(|(name, text)| folder.put(name, text));
        folder
    }
    /// A Site, a Peer and a rule, each in its own file.
    fn example() -> Self {
        Folder::with(&[
            ("site.yaml", SITE),
            ("peer.yaml", PEER),
            ("rule.yaml", &RULE.replace(", {peer: cold, bucket: fra-logs}", "")),
        ])
    }
    fn put(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }
    fn read(&self, previous: Option<&LoadedFolder>) -> LoadedFolder {
        read(self.0.path(), previous)
    }
}
/// `(file:line and field, reason)` of every problem, without the folder.
fn problems(loaded: &LoadedFolder) -> Vec<(String, &'static str)> {
    let short = |place: &str| place.rsplit_once('/').map_or(place, |(_, rest)| rest).to_string();
    loaded.snapshot.problems.iter().map(|p| (short(&p.place), p.cause.word())).collect()
}
fn rules(loaded: &LoadedFolder) -> Vec<&str> {
    loaded.snapshot.rules.keys().map(String::as_str).collect()
}

/// The resources without their problems and their saved forms.
fn active(resources: &Resources) -> Resources {
    Resources { problems: Vec::new(), unmet: Vec::new(), accepted: Arc::default(), ..resources.clone() }
}

fn forwards_all(loaded: &LoadedFolder) -> bool {
    assert_eq!(problems(loaded), []);
    loaded.snapshot.rules["logs"].forward_all
}

#[test]
fn only_an_off_site_copy_forwards_by_default() {
    let site = |name: &str, inbound: &str| PEER.replace("[{bucket: logs, prefix: ams/}]", inbound).replace("ams", name);
    let (vault, waw) = (site("vault", "[]"), site("waw", "[{bucket: 'lo*'}]"));
    for (peers, to, expected) in [
        (vec![COLD], "{peer: cold}", true),
        (vec![PEER, COLD], "{peer: ams}, {peer: cold}", true),
        (vec![PEER, &vault], "{peer: vault}", true),
        (vec![vault.as_str()], "{peer: vault}", false),
        (vec![PEER], "{peer: ams}", false),
        (vec![PEER, &waw], "{peer: ams}", false),
        (vec![PEER, &waw, COLD], "{peer: ams}, {peer: cold}", false),
    ] {
        let rule = RULE.replace("{peer: ams}, {peer: cold, bucket: fra-logs}", to);
        let folder = Folder::with(&[("all.yaml", &[SITE, &peers.join("---\n"), &rule].join("---\n"))]);
        assert_eq!(forwards_all(&folder.read(None)), expected, "{to} among {} peers", peers.len());
    }
}

#[test]
fn a_rule_that_was_active_with_own_keeps_it() {
    let stating = |value: &str| RULE.replace("bucket: logs,", &format!("bucket: logs, forward: {value},"));
    let folder = Folder::with(&[("others.yaml", &[SITE, PEER, COLD].join("---\n")), ("rule.yaml", &stating("Own"))]);
    let own = folder.read(None);
    folder.put("rule.yaml", RULE);
    let omitted = folder.read(Some(&own));
    folder.put("rule.yaml", &stating("All"));
    assert_eq!([&own, &omitted, &folder.read(Some(&omitted))].map(forwards_all), [false, false, true]);
}

#[test]
fn the_example_of_the_design_reads_whole() {
    let folder = Folder::with(&[("all.yaml", &[SITE, PEER, COLD, RULE].join("---\n"))]);
    let loaded = folder.read(None);
    let set = &loaded.snapshot;
    assert_eq!(problems(&loaded), []);
    let site = set.own_site(None).unwrap();
    assert_eq!((site.site_id.as_str(), site.advertised_endpoint.as_str()), ("fra", "replication.fra.example.org:8443"));
    let peer = &set.peers["ams"];
    assert_eq!(
        (peer.endpoint.as_str(), peer.server_name.as_str()),
        ("replication.ams.example.org:8443", "replication.ams.example.org")
    );
    assert_eq!((peer.ca.name.as_str(), peer.ca.key.as_str(), peer.ca.is_secret), ("peer-ca", "ca.crt", true));
    assert_eq!(
        (peer.inbound[0].prefix.as_str(), peer.inbound[0].deletes, peer.inbound[0].version_deletes),
        ("ams/", true, false)
    );
    let rule = &set.rules["logs"];
    assert_eq!((rule.rpo_millis, rule.generation, rule.uid.len()), (Some(900_000), 1, 32));
    assert_eq!((rule.destinations.len(), rule.destinations[0].bucket.as_str()), (2, "logs"));
    assert!(rule.replicate.delete_markers && rule.replicate.existing_objects && !rule.replicate.version_deletes);
}

#[test]
fn what_is_wrong_is_said_with_file_line_and_field() {
    let replaced = |text: &str, from: &str, to: &str| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    };
    let table = [
        (replaced(RULE, "bucket: logs,", "bucket: logs, prefx: a,"), "4 spec.prefx", "InvalidSpec"),
        (replaced(RULE, "bucket: logs,", ""), "4 spec.bucket", "InvalidSpec"),
        (replaced(RULE, "bucket: logs,", "bucket: LOGS,"), "4 spec.bucket", "InvalidSpec"),
        (replaced(RULE, "bucket: logs,", "bucket: lo..gs,"), "4 spec.bucket", "InvalidSpec"),
        (replaced(RULE, "15m}", "48h}"), "4 spec.recoveryPointObjective", "InvalidSpec"),
        (replaced(RULE, "15m}", "15 minutes}"), "4 spec.recoveryPointObjective", "InvalidSpec"),
        (replaced(RULE, "15m}", "15m, mode: Both}"), "4 spec.mode", "InvalidSpec"),
        (replaced(RULE, "15m}", "15m, bandwidthLimit: \"0\"}"), "4 spec.bandwidthLimit", "InvalidSpec"),
        (replaced(RULE, "{peer: cold,", "{peer: ams,"), "4 spec.destinations[1]", "InvalidSpec"),
        (replaced(PEER, "https://rep", "http://rep"), "8 spec.replicator.endpoint", "InvalidSpec"),
        (replaced(PEER, "spiffe://", "https://"), "9 spec.replicator.tls.identities", "InvalidSpec"),
        (replaced(PEER, "type: Replicator", "type: S3"), "4 spec", "InvalidSpec"),
        (replaced(PEER, "prefix: ams/", "prefx: ams/"), "10 spec.replicator.inbound[0].prefx", "InvalidSpec"),
        (replaced(SITE, "siteID: fra", "siteID: 7"), "5 spec.siteID", "InvalidSpec"),
        (replaced(SITE, "kind: Site", "kind: Sight"), "2 kind", "UnknownKind"),
        (replaced(SITE, "v1alpha1", "v2"), "1 apiVersion", "UnknownKind"),
        (replaced(SITE, "metadata: {name: fra}", "metadata: {nam: fra}"), "3 metadata.name", "InvalidSpec"),
        (replaced(SITE, "spec:", "spek:"), "1 spec", "InvalidSpec"),
    ];
    for (text, place, reason) in table {
        let loaded = Folder::with(&[("bad.yaml", &text)]).read(None);
        let found = problems(&loaded);
        assert!(found.contains(&(format!("bad.yaml:{place}"), reason)), "{place}: {found:?}\n{text}");
        assert!(loaded.snapshot.problems.iter().all(|p| !p.message.contains('\n')));
    }
}

#[test]
fn tags_with_delete_markers_contradict_each_other() {
    let text = RULE.replace("15m}", "15m, filter: {tags: {a: b}}}");
    let loaded = Folder::with(&[("site.yaml", SITE), ("peer.yaml", PEER), ("rule.yaml", &text)]).read(None);
    assert!(rules(&loaded).is_empty());
    assert!(
        loaded.snapshot.problems[0].message.contains("a delete marker has no tags"),
        "{:?}",
        loaded.snapshot.problems
    );
    let text = text.replace("15m,", "15m, replicate: {deleteMarkers: Disabled},");
    let loaded = Folder::with(&[("site.yaml", SITE), ("peer.yaml", PEER), ("rule.yaml", &text)]).read(None);
    assert_eq!(rules(&loaded), ["logs"]);
}

#[test]
fn a_file_that_no_longer_parses_keeps_its_last_good_documents() {
    let folder = Folder::example();
    let first = folder.read(None);
    assert_eq!((problems(&first), rules(&first)), (vec![], vec!["logs"]));
    folder.put("rule.yaml", "apiVersion: [\nkind: x\n");
    let second = folder.read(Some(&first));
    assert_eq!(active(&second.snapshot), active(&first.snapshot));
    assert_eq!(second.snapshot.problems[0].cause.word(), "NotYaml");
    assert!(second.snapshot.problems[0].place.contains("rule.yaml:"), "{:?}", second.snapshot.problems);
    let third = folder.read(Some(&second));
    assert_eq!(third, second, "and goes on doing so");
}

#[test]
fn a_bad_edit_of_one_document_leaves_its_last_form_and_the_others() {
    let folder = Folder::example();
    let first = folder.read(None);
    let other = RULE.replace("{name: logs}", "{name: other}").replace("bucket: logs,", "bucket: photos,");
    let bad = RULE.replace("bucket: logs,", "bucket: logs, priorty: 3,");
    folder.put("rule.yaml", &[bad, other].join("---\n"));
    let second = folder.read(Some(&first));
    assert_eq!(rules(&second), ["logs", "other"]);
    assert_eq!(second.snapshot.rules["logs"], first.snapshot.rules["logs"]);
    assert!(problems(&second).contains(&("rule.yaml:4 spec.priorty".into(), "InvalidSpec")), "{:?}", problems(&second));
}

#[test]
fn an_immutable_field_cannot_be_edited_and_a_change_raises_the_generation() {
    let folder = Folder::example();
    let first = folder.read(None);
    let rule = fs::read_to_string(folder.0.path().join("rule.yaml")).unwrap();
    folder.put("rule.yaml", &rule.replace("bucket: logs", "bucket: elsewhere"));
    let second = folder.read(Some(&first));
    assert_eq!(active(&second.snapshot), active(&first.snapshot));
    assert!(second.snapshot.problems[0].message.contains("bucket is immutable"), "{:?}", second.snapshot.problems);
    folder.put("rule.yaml", &rule.replace("15m", "5m"));
    let third = folder.read(Some(&second));
    assert_eq!((third.snapshot.rules["logs"].generation, problems(&third).len()), (2, 0));
    assert_eq!(third.snapshot.rules["logs"].uid, first.snapshot.rules["logs"].uid);
}

#[test]
fn an_unreadable_folder_changes_nothing_and_a_file_that_is_gone_is_a_deletion() {
    let folder = Folder::example();
    let first = folder.read(None);
    let gone = read(&folder.0.path().join("nowhere"), Some(&first));
    assert_eq!(active(&gone.snapshot), active(&first.snapshot));
    assert_eq!(gone.snapshot.problems[0].cause.word(), "FolderUnreadable");
    fs::remove_file(folder.0.path().join("rule.yaml")).unwrap();
    let second = folder.read(Some(&gone));
    assert_eq!((rules(&second), second.snapshot.peers.len()), (vec![], 1));
    assert_eq!(problems(&second), []);
}

#[test]
fn jobs_and_drills_are_refused_in_a_folder_and_other_files_are_passed_over() {
    let job = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ReplicationJob\nmetadata: {name: x}\nspec: {}\n";
    let folder = Folder::with(&[("job.yml", job), (".swp.yaml", "}{"), ("README.md", "}{")]);
    assert_eq!(problems(&folder.read(None)), [("job.yml:2 kind".to_string(), "KindUnsupported")]);
}

#[tokio::test]
async fn changes_of_the_folder_take_effect_live() {
    let folder = Folder::example();
    let (tx, mut rx) = tokio::sync::watch::channel(Resources::default());
    let token = CancellationToken::new();
    let refs = folder.0.path().join("refs");
    let task = tokio::spawn(watch(
        folder.0.path().into(),
        Some(refs.clone()),
        LoadedFolder::default(),
        tx,
        Arc::default(),
        token.clone(),
    ));
    async fn within<T>(fact: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(20), fact).await.expect("it takes effect")
    }
    within(rx.wait_for(|s| s.rules.contains_key("logs"))).await.unwrap();
    within(rx.wait_for(|s| s.problems.iter().any(|p| p.cause.word() == "SecretNotFound"))).await.unwrap();
    for (secret, keys) in [("isthmus-tls", vec!["tls.crt", "tls.key", "ca.crt"]), ("peer-ca", vec!["ca.crt"])] {
        fs::create_dir_all(refs.join("secrets").join(secret)).unwrap();
        keys.iter().for_each(|key| fs::write(refs.join("secrets").join(secret).join(key), "x").unwrap());
    }
    within(rx.wait_for(|s| s.problems.is_empty())).await.unwrap();
    let rule = fs::read_to_string(folder.0.path().join("rule.yaml")).unwrap();
    folder.put("rule.yaml", &rule.replace("15m}", "15m, suspend: true}"));
    within(rx.wait_for(|s| s.rules["logs"].suspend)).await.unwrap();
    fs::remove_file(folder.0.path().join("rule.yaml")).unwrap();
    within(rx.wait_for(|s| s.rules.is_empty())).await.unwrap();
    token.cancel();
    within(task).await.unwrap();
}

/// What the next process restores from the journal.
fn restarted(loaded: &LoadedFolder) -> LoadedFolder {
    LoadedFolder::of_rows(loaded.snapshot.accepted.values().map(|a| (a.generation, a.spec.clone())))
}

#[test]
fn after_a_restart_an_edit_that_conflicts_with_other_resources_leaves_the_active_rule() {
    let folder = Folder::example();
    let first = folder.read(None);
    let rule = fs::read_to_string(folder.0.path().join("rule.yaml")).unwrap();
    folder.put("rule.yaml", &rule.replace("15m", "15m, mode: ActiveActive, conditionalWrites: {decidingSite: frq}"));
    let mut loaded = folder.read(Some(&first));
    for _ in 0..2 {
        loaded = folder.read(Some(&restarted(&loaded)));
        assert_eq!(active(&loaded.snapshot), active(&first.snapshot));
        assert_eq!(loaded.snapshot.problems[0].cause.word(), "DecidingSiteNotFound");
    }
}

#[test]
fn after_a_restart_a_broken_file_leaves_its_last_form_and_generations_go_on() {
    let folder = Folder::example();
    let first = folder.read(None);
    let rule = fs::read_to_string(folder.0.path().join("rule.yaml")).unwrap();
    folder.put("rule.yaml", &rule.replace("15m", "5m"));
    let second = folder.read(Some(&first));
    let again = restarted(&second);
    assert_eq!(active(&again.snapshot), active(&second.snapshot));
    for (broken, place, reason) in [
        ("spec: [", "rule.yaml:1", "NotYaml"),
        (&rule.replace("bucket:", "bukket:"), "rule.yaml:4 spec.bukket", "InvalidSpec"),
    ] {
        folder.put("rule.yaml", broken);
        let third = folder.read(Some(&again));
        assert_eq!(active(&third.snapshot), active(&second.snapshot));
        assert_eq!(third.snapshot.accepted, second.snapshot.accepted, "the next restart has it too");
        assert!(problems(&third).contains(&(place.into(), reason)), "{:?}", problems(&third));
    }
    folder.put("rule.yaml", &rule.replace("15m", "1m"));
    assert_eq!(folder.read(Some(&again)).snapshot.rules["logs"].generation, 3);
}

#[test]
fn after_a_restart_an_unreadable_folder_is_not_an_empty_one() {
    let folder = Folder::example();
    let again = restarted(&folder.read(None));
    let gone = folder.0.path().join("gone");
    let second = read(&gone, Some(&again));
    assert_eq!(
        (active(&second.snapshot), second.snapshot.accepted),
        (active(&again.snapshot), again.snapshot.accepted)
    );
    assert_eq!(second.snapshot.problems[0].cause.word(), "FolderUnreadable");
}

#[test]
fn a_file_that_went_while_the_process_was_down_takes_its_rule() {
    let folder = Folder::example();
    let again = restarted(&folder.read(None));
    fs::remove_file(folder.0.path().join("rule.yaml")).unwrap();
    let second = folder.read(Some(&again));
    assert!(second.snapshot.rules.is_empty());
    assert!(
        !second.snapshot.accepted.keys().any(|name| name.contains("logs")),
        "{:?}",
        second.snapshot.accepted.keys()
    );
}

#[test]
fn a_kms_key_is_saved_as_existing_journals_have_it_and_suspends_a_rule_to_a_site() {
    let rule = RULE.replace("15m", "15m, forward: Own, kmsKey: one");
    let folder = Folder::with(&[("site.yaml", SITE), ("peer.yaml", PEER), ("cold.yaml", COLD), ("rule.yaml", &rule)]);
    let first = restarted(&folder.read(None));
    let Resources { rules, problems, accepted, .. } = &first.snapshot;
    assert!(rules["logs"].suspend);
    assert_eq!((&*problems[0].document, &*problems[0].place), ("ReplicationRule/default/logs", "spec.kmsKey"));
    let saved: serde_json::Value = serde_json::from_str(&accepted[&problems[0].document].spec).unwrap();
    assert_eq!(saved["document"]["metadata"], serde_json::json!({"name": "logs", "annotations": {}}));
    assert_eq!(saved["document"]["spec"]["kmsKey"], "one");

    folder.put("rule.yaml", &rule.replace("{peer: ams}, ", "").replace("kmsKey: one", "kmsKey: two"));
    let Resources { rules, .. } = folder.read(Some(&first)).snapshot;
    assert_eq!((rules["logs"].suspend, rules["logs"].generation), (false, 2));
    assert_eq!(rules["logs"].kms_key.as_deref(), Some("two"));
}

fn resource(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: replication.isthmus.dev/v1alpha1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n"
    )
}

#[test]
fn the_resources_have_every_kind_and_option() {
    let of_site = |kind, rest: &str| resource(kind, "name: one", &format!("siteRef: {{name: fra}}, {rest}"));
    let others = [
        of_site("SiteReplication", "peers: [{name: ams}]"),
        of_site("FailoverGroup", "peers: [ams]"),
        of_site("BucketClass", "namespaces: [team], peers: [{name: ams}]"),
        of_site("ReplicationRule", "bucket: orders, synchronous: {peers: One}, destinations: [{peer: unknown}]"),
    ];
    let folder = Folder::with(&[("site.yaml", SITE), ("cold.yaml", COLD), ("others.yaml", &others.concat())]);
    folder.put("peer.yaml", &PEER.replace("spec:\n", "spec:\n  maxConnections: 7\n"));
    folder.put("rule.yaml", &RULE.replace("15m", "15m, orderWithWindow: false"));
    let own = folder.read(None).snapshot;
    let counts = [own.site_groups("fra").len(), own.failover_groups("fra").len(), own.classes("fra").len()];
    assert_eq!((counts, own.unmet("fra").len()), ([1, 1, 1], 1), "{:?}", own.problems);
    assert_eq!((own.peers["ams"].connections_max, own.rules["logs"].is_per_key), (Some(7), true));
    assert!(own.site_groups("ams").is_empty());
    let generated = Vec::from_iter(crate::site_replication::members(&own, "fra")[0].rule("media", None));
    assert_eq!(generated.len(), 1);
}

#[test]
fn the_options_of_a_rule_belong_to_its_active_version() {
    let rule = |name: &str, key: &str, peer: &str| {
        let spec = format!("siteRef: {{name: fra}}, bucket: logs, kmsKey: {key}, destinations: [{{peer: {peer}}}]");
        resource("ReplicationRule", name, &spec)
    };
    let key = |loaded: &LoadedFolder| loaded.snapshot.rules["logs"].kms_key.clone().unwrap();
    let folder =
        Folder::with(&[("site.yaml", SITE), ("cold.yaml", COLD), ("rule.yaml", &rule("name: logs", "one", "cold"))]);
    folder.put("stray.yaml", &rule("name: logs, namespace: other", "stray", "cold"));
    let first = folder.read(None);
    assert_eq!(key(&first), "one", "a rule in another namespace is not active");

    folder.put("rule.yaml", &rule("name: logs", "two", "cold").replace("name: fra", "name: unknown"));
    let second = folder.read(Some(&first));
    assert_eq!((second.snapshot.rules["logs"].generation, key(&second)), (1, "one".into()));
    assert_eq!(key(&folder.read(Some(&restarted(&second)))), "one");
}
