//! Tests bucket patterns and large rules directories through the library, without starting a site.
use crate::wait;
use isthmus_journal::Journal;
use isthmus_replicator::state::accepted_documents::{AcceptedDocuments, load as restore};
use isthmus_rule::allow::{Facts, Refusal, may};
use isthmus_rule::doc::Doc;
use isthmus_rule::judge::judge;
use isthmus_rule::plan::{self, Change};
use isthmus_rule::validate::validate;
use isthmus_rule::watch_directory::{LoadedFolder, read, watch};
use isthmus_rule::{FarDoc, GRANTS_MAX, RULES_MAX, Resources};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use test_journal::MemoryJournal;
use test_support::api_server::specs;
use tokio_util::sync::CancellationToken;

fn manifest(kind: &str, name: &str, spec: &Json) -> String {
    format!(
        "---\napiVersion: replication.isthmus.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n"
    )
}

/// Returns the Site `fra`, and its Peers `ams`, which has these grants, and `waw`.
fn site(inbound: Json) -> String {
    let mut ams = specs::peer("ams");
    ams["replicator"]["inbound"] = inbound;
    [
        manifest("Site", "fra", &specs::site()),
        manifest("Peer", "ams", &ams),
        manifest("Peer", "waw", &specs::peer("waw")),
    ]
    .concat()
}

fn rule(number: usize) -> String {
    let name = format!("team-{number}");
    let mut spec = specs::rule(&name, "ams");
    spec["destinations"] = json!([{"peer": "ams"}, {"peer": "waw"}]);
    manifest("ReplicationRule", &name, &spec)
}

fn load(dir: &Path, text: &str, previous: Option<&LoadedFolder>) -> LoadedFolder {
    fs::write(dir.join("all.yaml"), text).unwrap();
    read(dir, previous)
}

#[test]
fn a_name_takes_precedence_over_patterns_and_a_longer_pattern_over_a_shorter_one() {
    let dir = tempfile::tempdir().unwrap();
    let grants = ["team-*", "*", "team-1", "team-1*", "isthmus-drill-*"].map(|it| json!({"bucket": it, "prefix": it}));
    let set = load(dir.path(), &site(json!(grants)), None).snapshot;
    for (bucket, entry) in [
        ("team-1", Some("team-1")),
        ("team-12", Some("team-1*")),
        ("team-2", Some("team-*")),
        ("my-team-2", Some("*")),
        ("team-*", None),
        ("isthmus-drill-0123456789ab", None),
    ] {
        let facts = Facts { bucket, key: "k", origins: &[], is_delete_marker: false, is_purge: false, relayed: false };
        let expected = match entry {
            Some(prefix) => Refusal::Prefix { bucket: bucket.into(), prefix: prefix.into() },
            None => Refusal::Bucket { bucket: bucket.into() },
        };
        assert_eq!(may(&set.peers["ams"], &facts), Err(expected));
    }
    for invalid in ["*-prod", "a*b", "**", "-*", "Team*", "ab", "team-?"] {
        let problems = load(dir.path(), &site(json!([{"bucket": invalid}])), None).snapshot.problems;
        assert!(problems[0].message.contains("followed by *"), "{invalid}: {problems:?}");
    }
}

#[test]
fn a_link_holds_only_its_own_grant_and_ignores_changes_to_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let set = |inbound: Json| load(dir.path(), &[site(inbound), rule(1), rule(2)].concat(), None).snapshot;
    let old = set(json!([{"bucket": "team-*"}]));
    let new = set(json!([{"bucket": "team-*"}, {"bucket": "other"}, {"bucket": "team-2", "prefix": "a/"}]));
    let link = plan::LinkName { rule: new.rules["team-2"].uid.clone(), peer: "ams".into() };
    assert_eq!(plan::changes(&old, &new, "fra").0, [Change::Alter(link)]);
    for view in plan::links(&new, "fra").values().filter(|view| view.peer.name() == "ams") {
        let FarDoc::Site(peer) = &view.peer else { panic!("ams is a site") };
        assert_eq!(Vec::from_iter(peer.inbound.iter().map(|grant| &grant.bucket)), [&view.rule.bucket]);
    }
}

/// Loads `count` rules and grants from one file, inserts a rule at its top, and restarts.
async fn one_file_with(count: usize) {
    let dir = tempfile::tempdir().unwrap();
    let grants: Json = (1..=count).map(|number| json!({"bucket": format!("team-{number}")})).collect();
    let text: String = std::iter::once(site(grants)).chain((1..=count).map(rule)).collect();
    let first = load(dir.path(), &text, None);
    assert_eq!(first.snapshot.problems, []);
    assert_eq!(plan::links(&first.snapshot, "fra").len(), 2 * count);
    let journal = MemoryJournal::default();
    let mut saved = AcceptedDocuments::default();
    saved.keep(&journal, &first.snapshot.accepted).await.unwrap();

    let second = load(dir.path(), &[rule(0), text.clone(), rule(1)].concat(), Some(&first));
    let changed = second.snapshot.accepted.iter().filter(|(name, it)| first.snapshot.accepted.get(*name) != Some(*it));
    assert_eq!(changed.count(), 1, "resources that only moved are not saved again");
    assert_eq!(plan::changes(&first.snapshot, &second.snapshot, "fra").0.len(), 2);
    let duplicate = &second.snapshot.problems[0];
    assert!(duplicate.message.contains("all.yaml:22,"), "{duplicate}");
    assert!(duplicate.place.contains(&format!("all.yaml:{} ", 5 * count + 22)), "{duplicate}");

    saved.keep(&journal, &second.snapshot.accepted).await.unwrap();
    let restarted = read(dir.path(), Some(&LoadedFolder::of_rows(restore(&journal).await.unwrap())));
    assert!(restarted.snapshot == second.snapshot);
    saved.keep(&journal, &first.snapshot.accepted).await.unwrap();
    assert_eq!(journal.accepted_specs().await.unwrap().len(), count + 3);
}

#[tokio::test]
#[ignore = "slow"]
async fn one_file_holds_more_than_1024_rules_and_grants() {
    one_file_with(1_030).await;
}

#[tokio::test]
#[ignore = "release: loads 10,000 rules"]
async fn one_file_holds_ten_thousand_rules_and_grants() {
    one_file_with(10_000).await;
}

#[test]
#[ignore = "slow"]
fn rules_and_grants_beyond_the_limits_are_refused() {
    let nodes = isthmus_support::document::parse(&[site(json!([])), rule(0)].concat()).unwrap();
    let mut drafts: Vec<_> =
        nodes.iter().map(|node| judge(node, String::new(), None, None).unwrap().into_draft()).collect();
    let template = drafts.pop().unwrap();
    let named = |name: String| {
        let mut draft = template.clone();
        if let Doc::Rule(rule) = &mut draft.value {
            (rule.name, rule.bucket) = (name.clone(), name);
        }
        draft
    };
    drafts.extend((0..RULES_MAX).map(|number| named(format!("team-{number}"))));
    let full = validate(&Vec::from_iter(&drafts), None);
    drafts.push(named("a-new-one".into()));
    let Resources { rules, problems, .. } = validate(&Vec::from_iter(&drafts), Some(&full));
    assert!(rules == full.rules, "the active rules stay");
    assert_eq!((problems.len(), problems[0].cause.word()), (1, "TooManyRules"));

    let mut peer = nodes[1].to_json();
    peer["spec"]["replicator"]["inbound"] = (0..=GRANTS_MAX).map(|n| json!({"bucket": format!("team-{n}")})).collect();
    let findings = judge(&isthmus_support::document::Node::from_json(&peer), String::new(), None, None).unwrap_err();
    assert_eq!(findings[0].message, "has 16001 entries, must have at most 16000");
}

#[tokio::test]
#[ignore = "slow"]
async fn every_kind_of_change_is_noticed_in_a_large_directory() {
    let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = |name: &str| dir.path().join(format!("{name}.yaml"));
    (0..600).for_each(|number| fs::write(file(&number.to_string()), "").unwrap());
    fs::write(file("site"), site(json!([]))).unwrap();
    let target = outside.path().join("rule");
    fs::write(&target, rule(1)).unwrap();
    std::os::unix::fs::symlink(&target, file("link")).unwrap();
    let (sender, snapshots) = tokio::sync::watch::channel(Resources::default());
    let stop = CancellationToken::new();
    tokio::spawn(watch(dir.path().into(), None, LoadedFolder::default(), sender, Default::default(), stop.clone()));
    let until = async |names: &str| {
        wait::until(names, async || snapshots.borrow().rules.keys().map(String::as_str).eq(names.split(' '))).await;
    };
    until("team-1").await;
    fs::write(&target, rule(2)).unwrap();
    until("team-2").await;
    fs::write(file("599"), rule(3)).unwrap();
    until("team-2 team-3").await;
    fs::write(file("new"), rule(4)).unwrap();
    until("team-2 team-3 team-4").await;
    fs::remove_file(file("599")).unwrap();
    until("team-2 team-4").await;
    stop.cancel();
}
