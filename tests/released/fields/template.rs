//! The first half of the `chain` for the template of a SiteReplication, and the validation of that resource.
use isthmus_config::setup::documents;
use isthmus_rule::Rule;
use isthmus_rule::check::{Source, Text, check};
use isthmus_rule::site_replication::members;
use isthmus_rule::watch_directory::LoadedFolder;

/// A field of the template, a change in YAML, and the same change to a generated rule.
pub const CASES: &[(&str, &str, fn(&mut Rule))] = &[
    ("replicate.deleteMarkers", "replicate: {deleteMarkers: Disabled}", |rule| rule.replicate.delete_markers = false),
    ("readFromPeers", "readFromPeers: Enabled", |rule| rule.read_from_peers = true),
    ("transferClass", "transferClass: Bulk", |rule| rule.is_bulk = true),
    ("bandwidthLimit", "bandwidthLimit: 7k", |rule| rule.bandwidth = Some(7_000)),
    ("recoveryPointObjective", "recoveryPointObjective: 7s", |rule| rule.rpo_millis = Some(7_000)),
];

fn manifests(template: &str) -> String {
    let site = documents::site("fra", "test", "https://fra.test");
    let peer = documents::Peer {
        site: "ams",
        endpoint: "ams.test:1",
        server_name: "ams",
        identity: "spiffe://test/ams",
        secret: "ca",
    };
    let head = format!("{}\nkind: SiteReplication\nmetadata: {{name: all}}", crate::harness::files::API);
    let spec = format!("spec:\n  siteRef: {{name: fra}}\n  peers: [{{name: ams}}]\n  template: {{{template}}}\n");
    format!("{site}---\n{}---\n{head}\n{spec}", documents::peer(&peer))
}

fn load(template: &str, previous: Option<&LoadedFolder>) -> LoadedFolder {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("all.yaml"), manifests(template)).unwrap();
    isthmus_rule::watch_directory::read(directory.path(), previous)
}

fn rule(loaded: &LoadedFolder) -> Rule {
    let generated = members(&loaded.snapshot, "fra").pop().and_then(|member| member.rule("media", None));
    generated.unwrap_or_else(|| panic!("{:?}", loaded.snapshot.problems))
}

#[test]
fn each_field_of_the_template_changes_one_setting_of_the_rule() {
    for (field, change, apply) in CASES {
        let mut expected = rule(&load("", None));
        apply(&mut expected);
        assert_eq!(rule(&load(change, None)), expected, "{field}");
    }
}

#[test]
fn the_last_valid_version_outlasts_an_invalid_edit_and_a_restart() {
    let first = load("transferClass: Bulk", None);
    let restored = LoadedFolder::of_rows(first.snapshot.accepted.values().map(|it| (it.generation, it.spec.clone())));
    let broken = load("transferClass: Fast", Some(&restored));
    assert_eq!((rule(&broken), broken.snapshot.problems.len()), (rule(&first), 1));
    assert_eq!(rule(&load("", Some(&broken))).generation, 2);
}

#[test]
fn check_names_the_field_of_each_mistake() {
    for (text, field) in [
        (manifests("bandwidthLimit: '0'"), "spec.template.bandwidthLimit"),
        (manifests("recoveryPointObjective: 25h"), "spec.template.recoveryPointObjective"),
        (manifests("") + "  historyWindow: 0d\n", "spec.historyWindow"),
        (manifests("").replace("[{name: ams}]", "[{name: waw}]"), "spec.peers[0].name"),
        (manifests("").replace("siteRef: {name: fra}", "siteRef: {name: waw}"), "spec.siteRef"),
        (manifests("").replace("name: all", "name: all, namespace: other"), "metadata.namespace"),
    ] {
        let problems = check(&[Text { file: "all.yaml".into(), text }], &Source::Folder).problems;
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| problem.field.as_str())), [field], "{problems:?}");
    }
}

#[test]
fn check_reads_both_spellings_of_members_and_warns_of_a_switch_to_another_site() {
    for (peer, to, expected) in [
        ("ams", "fra", None),
        ("{name: ams}", "ams", None),
        ("{name: ams}", "amz", Some("spec.switch.to")),
        ("{name: waw}", "fra", Some("spec.peers[0]")),
        ("{nmae: ams}", "fra", Some("spec.peers[0].nmae")),
        ("7", "fra", Some("spec")),
    ] {
        let head = format!("{}\nkind: FailoverGroup\nmetadata: {{name: site}}", crate::harness::files::API);
        let spec = format!("{{siteRef: {{name: fra}}, peers: [{peer}], switch: {{to: {to}, fromTerm: 0}}}}");
        let text = format!("{}---\n{head}\nspec: {spec}\n", manifests(""));
        let checked = check(&[Text { file: "all.yaml".into(), text }], &Source::Folder);
        let mut found = checked.problems.iter().chain(&checked.warnings);
        let found = found.find(|it| it.object.contains("FailoverGroup"));
        assert_eq!(found.map(|it| it.field.as_str()), expected, "{spec}");
    }
}
