//! Tests that `crds/` matches the Rust types and that the CEL rules reject invalid resources with helpful messages. It
//! uses the generated validators and, if available, a real API server.
mod api_server;
mod cases;

use cases::{Case, cases, good};
use isthmus_rule::check::{Source, Text, check};
use isthmus_rule::resource::{FailoverDrill, Migration, Peer, ReplicationJob, ReplicationRule, Site, StoreUser, crd};
use kube::core::cel::{ValidationErrors, Validator, compile_schema};
use serde_json::{Value as Json, json};
use std::path::Path;

#[test]
fn the_definitions_in_the_tree_are_those_of_the_types() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("crds");
    for (file, definition) in crd::crds() {
        let held = std::fs::read_to_string(dir.join(&file)).unwrap_or_default();
        assert!(held == crd::yaml(&definition), "crds/{file} differs from the types; run: cargo run -- tools crds");
    }
    let files = std::fs::read_dir(&dir).expect("crds/ is there").count();
    assert_eq!(files, crd::crds().len(), "crds/ holds a file that no kind writes");
}

/// What the validators say of a document: messages only.
fn said(kind: &str, new: &Json, old: Option<&Json>) -> Vec<String> {
    let listed = |r: Result<(), ValidationErrors>| -> Vec<String> {
        r.err().map(|e| e.into_vec().into_iter().map(|e| e.message).collect()).unwrap_or_default()
    };
    fn read<K: serde::de::DeserializeOwned>(json: &Json) -> K {
        serde_json::from_value(json.clone()).unwrap_or_else(|e| panic!("{e}: {json}"))
    }
    let by_definition = |new: &Json, old: Option<&Json>| {
        let (_, definition) = crd::crds().into_iter().find(|(_, it)| it["spec"]["names"]["kind"] == kind).expect(kind);
        let rules = compile_schema(&definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]);
        listed(Validator::new().validate_compiled(&rules, new, old))
    };
    let with_defaults = |json: &Json| match kind {
        "Site" => json!(read::<Site>(json)),
        "Peer" => json!(read::<Peer>(json)),
        "ReplicationRule" => json!(read::<ReplicationRule>(json)),
        "StoreUser" => json!(read::<StoreUser>(json)),
        "Migration" => json!(read::<Migration>(json)),
        _ => panic!("unknown kind {kind}"),
    };
    match (kind, old) {
        ("ReplicationJob", None) => listed(read::<ReplicationJob>(new).validate_cel()),
        ("ReplicationJob", Some(old)) => listed(read::<ReplicationJob>(new).validate_cel_update(&read(old))),
        ("FailoverDrill", None) => listed(read::<FailoverDrill>(new).validate_cel()),
        ("FailoverDrill", Some(old)) => listed(read::<FailoverDrill>(new).validate_cel_update(&read(old))),
        ("Bucket" | "BucketAccess", _) => by_definition(new, old),
        ("SiteReplication" | "FailoverGroup" | "BucketClass", _) => {
            let problems = check(&[Text { file: kind.into(), text: new.to_string() }], &Source::Folder).problems;
            problems.into_iter().filter(|it| it.cause.word() == "InvalidSpec").map(|it| it.message).collect()
        }
        _ => by_definition(&with_defaults(new), old.map(with_defaults).as_ref()),
    }
}

#[test]
fn good_documents_and_allowed_changes_pass() {
    for (kind, document) in good() {
        assert_eq!(said(kind, &document, None), Vec::<String>::new(), "{kind}");
        assert_eq!(said(kind, &document, Some(&document)), Vec::<String>::new(), "{kind} unchanged");
    }
}

#[test]
fn what_cel_refuses_is_refused_with_its_sentence() {
    for Case { kind, before, document, message } in cases() {
        let said = said(kind, &document, before.as_ref());
        assert!(said.iter().any(|m| m == message), "{kind}: wanted `{message}`, was told {said:?}: {document}");
    }
}

/// Every rule of the definitions has a case, so that a new rule is not left untested.
#[test]
fn every_rule_of_the_definitions_has_a_case() {
    let tested: Vec<&str> = cases().iter().map(|case| case.message).collect();
    let mut untested = Vec::new();
    for (file, definition) in crd::crds() {
        walk(&definition["spec"]["versions"][0]["schema"], &mut |message| {
            if !tested.contains(&message) {
                untested.push(format!("{file}: {message}"));
            }
        });
    }
    assert!(untested.is_empty(), "{untested:#?}");
}

fn walk(json: &Json, see: &mut dyn FnMut(&str)) {
    match json {
        Json::Object(map) => {
            for rule in map.get("x-kubernetes-validations").and_then(Json::as_array).into_iter().flatten() {
                see(rule["message"].as_str().expect("every rule says what to write instead"));
            }
            map.values().for_each(|child| walk(child, see));
        }
        Json::Array(items) => items.iter().for_each(|child| walk(child, see)),
        _ => {}
    }
}
