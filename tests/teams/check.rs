//! `isthmus check` on the resources of teams.
use crate::harness::files::{self, API, Scratch};
use crate::harness::{isthmus, text};
use isthmus_config::setup::documents;
use isthmus_rule::check::{Source, Text, check};

fn bucket(fields: &str) -> String {
    format!("---\n{API}\nkind: Bucket\nmetadata: {{name: data}}\nspec: {{className: standard, {fields}}}\n")
}

#[test]
fn a_bucket_is_checked_against_its_class_and_its_directory() {
    let class = "spec: {siteRef: {name: fra}, namespaces: [team-*], historyWindow: 30d}";
    let site = documents::site("fra", "example.org", "https://127.0.0.1:8443")
        + &format!("---\n{API}\nkind: BucketClass\nmetadata: {{name: standard}}\n{class}\n");
    let own = "rules/teams/team-ml/a.yaml";
    for (file, text, expected) in [
        (own, bucket("quota: 1Gi"), ""),
        (own, bucket("quota: 0Gi"), "InvalidSpec spec.quota"),
        (own, bucket("lifecycle: [{id: a}]"), "InvalidSpec spec.lifecycle"),
        (own, bucket("lifecycle: [{id: a, noncurrentExpirationDays: 1}]"), "NotAllowedByClass spec.lifecycle"),
        (own, bucket("versioning: Suspended"), "NotAllowedByClass spec.versioning"),
        (own, bucket("").replace(": data", &format!(": {}", "a".repeat(60))), "NotAllowedByClass spec.bucketName"),
        (own, bucket("").replace("standard", "other"), "ClassNotFound spec.className"),
        (own, bucket("").replace("Bucket", "StoreUser"), "UnknownKind kind"),
        (own, bucket("").repeat(2), "DuplicateName metadata.name"),
        ("rules/teams/guests/a.yaml", bucket(""), "NamespaceNotAllowed spec.className"),
        ("rules/a.yaml", bucket(""), "KindUnsupported kind"),
    ] {
        let texts = [Text { file: "rules/site.yaml".into(), text: site.clone() }, Text { file: file.into(), text }];
        let problems = check(&texts, &Source::Folder).problems;
        let found = Vec::from_iter(problems.iter().map(|it| format!("{} {}", it.cause.word(), it.field)));
        assert_eq!(found.join(", "), expected, "{problems:?}");
    }
}

#[test]
fn a_class_needs_the_namespace_of_its_site_only_on_kubernetes() {
    let class = "metadata: {name: standard, namespace: isthmus}\nspec: {siteRef: {name: fra}, namespaces: [team-*]}";
    let text = documents::site("fra", "example.org", "https://127.0.0.1:8443")
        + &format!("---\n{API}\nkind: BucketClass\n{class}\n");
    let texts = [Text { file: "rules/site.yaml".into(), text }];
    for (source, count) in [(Source::Folder, 0), (Source::ApiServer { namespace: None }, 1)] {
        let problems = check(&texts, &source).problems;
        assert_eq!(problems.iter().filter(|it| it.field == "metadata.namespace").count(), count, "{problems:?}");
    }
}

#[test]
fn a_team_can_check_its_manifest_without_the_site() {
    let scratch = Scratch::create();
    files::write(&scratch.path().join("a.yaml"), bucket(""));
    let output = text(&isthmus(scratch.path(), &["check", "a.yaml"]));
    assert!(output.starts_with("VALID") && output.contains("limits were not checked"), "{output}");
}
