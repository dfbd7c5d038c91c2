//! Generates the configuration and resource references from the JSON schemas that the product validates with.
//!
//! A description may end with "Default: VALUE.", which moves to the Default column. If the schema has a default too, the
//! two must agree.
use super::{code_list, escape, table};
use isthmus_config::Role;
use isthmus_rule::resource::crd;
use serde_json::Value as Json;

/// The keys of the three configuration files.
pub fn configuration() -> String {
    let mut site = Role::Site.schema();
    let mut store = Role::Store.schema();
    let shared = remove_property(&mut site, "store");
    assert_eq!(remove_property(&mut store, "store")["properties"], shared["properties"], "the page lists it once");
    let replicator = Role::Replicator.schema();
    site["properties"]["journal_in_store"] = replicator["properties"]["journal_in_store"].clone();
    assert_eq!(site["properties"], replicator["properties"], "the page lists these keys once");
    [
        format!("\n## Site and replicator\n{}", sections(&site, "")),
        format!("\n## The `store` section\n{}", sections(&shared, "store.")),
        format!("\n## Standalone store\n{}", sections(&store, "")),
    ]
    .concat()
}

/// The fields of every custom resource.
pub fn resources() -> String {
    let mut page = String::new();
    for (_, definition) in crd::crds() {
        let names = &definition["spec"]["names"];
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let kind = text(&names["kind"]);
        let kubectl = code_list([&names["plural"]].into_iter().chain(list(&names["shortNames"])).map(text));
        page += &format!("\n## {kind}\n\n{} Names for kubectl: {kubectl}.\n", escape(text(&schema["description"])));
        for part in ["spec", "status"] {
            let mut rows = Vec::new();
            add_rows(&schema["properties"][part], "", &mut rows);
            if part == "spec" {
                page += &format!("\n### {kind} spec\n{}", table(["Field", "Type", "Default", "Description"], &rows));
                let mut rules: Vec<_> = messages(schema).map(|message| format!("- {message}\n")).collect();
                add_rules(&schema["properties"][part], "spec", &mut rules);
                if !rules.is_empty() {
                    page += &format!("\nValidation rules:\n\n{}", rules.concat());
                }
            } else if !rows.is_empty() {
                let rows: Vec<_> = rows.into_iter().map(|[field, kind, _, about]| [field, kind, about]).collect();
                page += &format!("\n### {kind} status\n{}", table(["Field", "Type", "Description"], &rows));
            }
        }
    }
    page
}

fn text(json: &Json) -> &str {
    json.as_str().unwrap_or_default()
}

fn list(json: &Json) -> impl Iterator<Item = &Json> {
    json.as_array().into_iter().flatten()
}

fn properties(schema: &Json) -> impl Iterator<Item = (&String, &Json)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn remove_property(schema: &mut Json, name: &str) -> Json {
    schema["properties"].as_object_mut().and_then(|all| all.remove(name)).expect("the schema has this property")
}

/// The schema that holds a field's nested fields, and what joins their names to the field's name.
fn nested(field: &Json) -> (&Json, &'static str) {
    if field["items"].is_object() { (&field["items"], "[].") } else { (field, ".") }
}

/// A table of an object's keys, then a section for each key that has nested keys.
fn sections(schema: &Json, prefix: &str) -> String {
    let head = ["Key", "Type", "Default", "Description"];
    let rows: Vec<_> = properties(schema).map(|(name, field)| row(schema, name, field, prefix)).collect();
    let mut page = table(head, &rows);
    for (name, field) in properties(schema) {
        let mut rows = Vec::new();
        add_rows(nested(field).0, "", &mut rows);
        if !rows.is_empty() {
            let each = if field["items"].is_object() { "[]" } else { "" };
            page += &format!("\n### `{prefix}{name}{each}`\n{}", table(head, &rows));
        }
    }
    page
}

/// Adds a row for each field of an object, at any depth.
fn add_rows(schema: &Json, prefix: &str, rows: &mut Vec<[String; 4]>) {
    for (name, field) in properties(schema) {
        rows.push(row(schema, name, field, prefix));
        // Kubernetes documents the fields of a condition.
        if name != "conditions" {
            let (inner, separator) = nested(field);
            add_rows(inner, &format!("{prefix}{name}{separator}"), rows);
        }
    }
}

fn row(parent: &Json, name: &str, field: &Json, prefix: &str) -> [String; 4] {
    let description = text(&field["description"]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(!description.is_empty(), "{prefix}{name} has no description");
    let (description, stated) = match description.rsplit_once(" Default: ") {
        Some((before, stated)) => (before, Some(stated.trim_end_matches('.'))),
        None => (description.as_str(), None),
    };
    let actual = match &field["default"] {
        Json::String(value) if !value.is_empty() => Some(value.clone()),
        value @ (Json::Bool(_) | Json::Number(_)) => Some(value.to_string()),
        _ => None,
    };
    let default = match (actual, stated) {
        _ if list(&parent["required"]).any(|required| required == name) => "required".into(),
        (Some(actual), Some(stated)) if !stated.contains(' ') => {
            assert_eq!(stated.trim_matches('`'), actual, "the description of {prefix}{name} states a wrong default");
            format!("`{actual}`")
        }
        (_, Some(stated)) => stated.into(),
        (Some(actual), None) => format!("`{actual}`"),
        (None, None) if field["default"].is_object() => "see its fields".into(),
        (None, None) => "unset".into(),
    };
    [format!("`{prefix}{name}`"), type_name(field), default, description.into()]
}

/// The type of a field with its allowed values, such as "integer, 2 to 64".
fn type_name(field: &Json) -> String {
    let values = code_list(list(&field["enum"]).filter_map(Json::as_str));
    if !values.is_empty() {
        return values;
    }
    let name = |kind: &str| match kind {
        "array" if field["items"]["type"] == "object" || field["items"]["properties"].is_object() => "list".into(),
        "array" => format!("list of {}s", type_name(&field["items"])),
        "object" => "map".into(),
        "string" if field["format"] == "date-time" => "timestamp".into(),
        "string" if text(&field["pattern"]).contains("Ki|Mi") => "quantity".into(),
        "string" if text(&field["pattern"]).contains("h|m|s") => "duration".into(),
        other => other.to_owned(),
    };
    let kinds = field["type"].as_str().into_iter().chain(list(&field["type"]).map(text));
    let kinds = kinds.filter(|kind| *kind != "null").map(name).collect::<Vec<_>>().join(" or ");
    // The bounds of a Rust integer type say nothing about the setting.
    let maximum = field["maximum"].as_f64().filter(|maximum| ![255.0, 65535.0].contains(maximum));
    match (field["minimum"].as_f64(), maximum, field["maxItems"].as_u64()) {
        (Some(minimum), Some(maximum), _) => format!("{kinds}, {minimum} to {maximum}"),
        (Some(minimum), None, _) if minimum > 0.0 => format!("{kinds}, at least {minimum}"),
        (_, _, Some(items)) => format!("{kinds}, at most {items}"),
        _ => kinds,
    }
}

/// The messages of a schema's own CEL rules.
fn messages(schema: &Json) -> impl Iterator<Item = String> {
    list(&schema["x-kubernetes-validations"]).map(|rule| escape(text(&rule["message"])))
}

/// Adds a list item for each CEL rule, at any depth.
fn add_rules(schema: &Json, path: &str, rules: &mut Vec<String>) {
    rules.extend(messages(schema).map(|message| format!("- `{path}`: {message}\n")));
    for (name, field) in properties(schema) {
        add_rules(field, &format!("{path}.{name}"), rules);
        add_rules(&field["items"], &format!("{path}.{name}[]"), rules);
    }
}
