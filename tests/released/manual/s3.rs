//! Generates the table of S3 operations from the engine's handlers and from the function that authorizes requests.
use super::{code_list, table};
use storage_s3::catalogue::required_actions;
use storage_s3::operation_names;

/// Operations that authorize each bucket or key themselves, with the actions that they check.
const SELF_AUTHORIZING: [(&str, &str); 3] = [
    ("DeleteObjects", "As DeleteObject, for each key"),
    ("ListBuckets", "`s3:ListAllMyBuckets`; without it, only the buckets that the user owns or may list are returned"),
    ("PostObject", "As PutObject"),
];

/// Request headers that can make an operation require more actions.
const HEADERS: [(&str, &str); 4] = [
    ("x-amz-bucket-object-lock-enabled", "true"),
    ("x-amz-object-lock-legal-hold", "ON"),
    ("x-amz-object-lock-mode", "GOVERNANCE"),
    ("x-amz-tagging", "a=b"),
];

/// One row for each operation, in alphabetical order.
pub fn operations() -> String {
    let mut names: Vec<&str> = operation_names().collect();
    // s3s passes a browser upload to the handler of PutObject.
    names.push("PostObject");
    names.sort_unstable();
    names.dedup();
    table(["Operation", "Policy actions", "Special cases"], &names.into_iter().map(row).collect::<Vec<_>>())
}

fn row(operation: &str) -> [String; 3] {
    if let Some((_, actions)) = SELF_AUTHORIZING.iter().find(|(name, _)| *name == operation) {
        return [operation.into(), (*actions).into(), String::new()];
    }
    let source = ("x-amz-copy-source", "source/key");
    let plain = required_actions(operation, None, &[source]);
    assert!(!plain.is_empty() && !plain.contains(&"s3:Other"), "{operation} has no policy action");
    let added = |actions: Vec<&str>| code_list(actions.into_iter().filter(|action| !plain.contains(action)));
    let mut cases = Vec::new();
    if plain.contains(&"s3:PutReplicationConfiguration") {
        cases.push("Also `admin:ConfigureReplication`.".to_owned());
    }
    let versioned = added(required_actions(operation, Some("1"), &[(source.0, "source/key?versionId=1")]));
    if !versioned.is_empty() {
        cases.push(format!("With a version ID: {versioned}."));
    }
    for header in HEADERS {
        let more = added(required_actions(operation, None, &[source, header]));
        if !more.is_empty() {
            cases.push(format!("With `{}`: also {more}.", header.0));
        }
    }
    let without_source = required_actions(operation, None, &[]);
    let name = |action: &&str| {
        let on_source = if without_source.contains(action) { "" } else { " on the source" };
        format!("`{action}`{on_source}")
    };
    [operation.into(), plain.iter().map(name).collect::<Vec<_>>().join(", "), cases.join(" ")]
}
