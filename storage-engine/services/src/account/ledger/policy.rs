//! Combines policy documents that were written concurrently. Picking one could undo a revocation in another. Pure.
use serde_json::{Value, json};

/// The most `Allow` statements that are kept, because intersecting two lists can multiply their lengths.
const ALLOWS_MAX: usize = 200;

/// Returns a document with every `Deny`, which allows only what all `documents` allow in the same words.
pub(super) fn intersection(documents: &[&Value]) -> Value {
    let with_effect = |document: &Value, effect: &str| {
        Vec::from_iter(items(&document["Statement"]).iter().filter(|statement| statement["Effect"] == effect).cloned())
    };
    let allows = documents.iter().map(|document| with_effect(document, "Allow")).reduce(|ours, theirs| {
        ours.iter().flat_map(|a| theirs.iter().filter_map(move |b| overlap(a, b))).take(ALLOWS_MAX).collect()
    });
    let mut statements = Vec::new();
    for statement in allows.into_iter().flatten().chain(documents.iter().flat_map(|it| with_effect(it, "Deny"))) {
        if !statements.contains(&statement) {
            statements.push(statement);
        }
    }
    // The version decides whether `${…}` is a variable or text.
    if documents.windows(2).any(|two| two[0]["Version"] != two[1]["Version"]) {
        statements.retain(|statement| statement["Effect"] == "Deny" || !statement.to_string().contains("${"));
    }
    if statements.is_empty() {
        // A policy needs a statement. This one has no effect, because no bucket can have such a name.
        statements.push(json!({"Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::-"}));
    }
    let version = documents.iter().filter_map(|document| document["Version"].as_str()).max().unwrap_or("2008-10-17");
    json!({"Version": version, "Id": "ConcurrentChanges", "Statement": statements})
}

/// Returns the common actions and resources of two statements that are otherwise equal.
fn overlap(a: &Value, b: &Value) -> Option<Value> {
    let mut both = [a.as_object()?.clone(), b.as_object()?.clone()];
    for field in ["Action", "Resource"] {
        if let Some((ours, theirs)) = a.get(field).zip(b.get(field)) {
            let common = Vec::from_iter(items(ours).iter().filter(|item| items(theirs).contains(item)));
            if common.is_empty() {
                return None;
            }
            both.iter_mut().for_each(|statement| _ = statement.insert(field.into(), json!(common)));
        }
    }
    both.iter_mut().for_each(|statement| _ = statement.remove("Sid"));
    let [a, b] = both;
    (a == b).then_some(Value::Object(a))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
