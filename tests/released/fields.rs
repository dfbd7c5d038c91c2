//! Checks that every spec field of the CRDs and every configuration key either has a test that shows its effect, or gets a
//! warning from `isthmus check`.
//!
//! The fields come from the schemas, and `fields.txt` names the tests. A new field without an entry fails here.
mod no_effect;
mod settings;
mod template;

use isthmus_config::Role;
use isthmus_rule::resource::{crd, spec_schema};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const TABLE: &str = include_str!("fields.txt");

/// Adds the path of every value below `schema` that has no named fields of its own.
fn add_leaves(schema: &Json, path: &str, leaves: &mut BTreeSet<String>) {
    let items = &schema["items"];
    if items["properties"].is_object() {
        return add_leaves(items, &format!("{path}[]"), leaves);
    }
    let fields = schema["properties"].as_object();
    // The key `journal` is either a path or a map.
    if fields.is_none() || schema["type"].as_array().is_some_and(|types| types.contains(&"string".into())) {
        leaves.insert(path.into());
    }
    let joint = if path.ends_with(' ') { "" } else { "." };
    for (name, field) in fields.into_iter().flatten() {
        add_leaves(field, &format!("{path}{joint}{name}"), leaves);
    }
}

/// All fields, such as `Peer spec.s3.region`, and all keys, such as `config store.parity`. A key that several roles have
/// is listed once.
fn fields() -> BTreeSet<String> {
    let mut leaves = BTreeSet::new();
    for (_, definition) in crd::crds() {
        let kind = definition["spec"]["names"]["kind"].as_str().expect("every CRD has a kind");
        add_leaves(spec_schema(kind).expect("every kind has a schema"), &format!("{kind} spec"), &mut leaves);
    }
    for role in [Role::Site, Role::Store, Role::Replicator] {
        add_leaves(&role.schema(), "config ", &mut leaves);
    }
    leaves
}

/// One paragraph of the table.
#[derive(Default)]
struct Entry {
    /// `direct`, `chain` or `no effect`.
    kind: &'static str,
    /// File and function of each test.
    tests: Vec<(&'static str, &'static str)>,
    fields: Vec<&'static str>,
}

fn read_table() -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for line in TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(kind) = line.strip_suffix(':') {
            entries.push(Entry { kind, ..Entry::default() });
            continue;
        }
        let entry = entries.last_mut().expect("the table begins with the kind of an entry");
        match line.trim_start().split_once("::") {
            Some(test) => entry.tests.push(test),
            None => entry.fields.push(line.trim_start()),
        }
    }
    entries
}

/// Whether a file of the repository has a test function of this name in one of the three tiers.
fn has_test(file: &str, function: &str) -> bool {
    let source = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap_or_default();
    let Some((before, _)) = source.split_once(&format!("fn {function}(")) else { return false };
    let lines_above = before.rsplit('\n').skip(1).map(str::trim_start);
    let attributes: Vec<&str> = lines_above.take_while(|line| line.starts_with("#[")).collect();
    let has = |start: &str| attributes.iter().any(|attribute| attribute.starts_with(start));
    (has("#[test") || has("#[tokio::test")) && !has("#[ignore = \"a ")
}

#[test]
fn every_field_has_a_test_of_its_effect_or_a_warning() {
    let (mut unlisted, mut wrong, mut counts) = (fields(), Vec::new(), BTreeMap::<&str, usize>::new());
    for Entry { kind, tests, fields } in read_table() {
        let is_complete = match kind {
            "direct" => !tests.is_empty(),
            "chain" => tests.len() >= 2 && fields.iter().all(|field| settings::is_changed(field)),
            "no effect" => fields.iter().all(|field| no_effect::is_warned_of(field)),
            _ => false,
        };
        if !is_complete {
            wrong.push(format!("{fields:?}: the entry does not meet the conditions for `{kind}`"));
        }
        let absent = tests.iter().filter(|(file, function)| !has_test(file, function));
        wrong.extend(absent.map(|(file, function)| format!("{file} has no test {function}")));
        let unknown = fields.iter().filter(|field| !unlisted.remove(**field));
        wrong.extend(unknown.map(|field| format!("{field} is in no schema, or is listed twice")));
        *counts.entry(kind).or_default() += fields.len();
    }
    wrong.extend(unlisted.iter().map(|field| format!("{field} has no entry; add a test that shows its effect")));
    println!("{counts:?}");
    assert!(wrong.is_empty(), "tests/released/fields.txt:\n{}", wrong.join("\n"));
}
