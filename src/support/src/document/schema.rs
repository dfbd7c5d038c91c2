//! Validates YAML against a JSON schema, as a Kubernetes API server does before it evaluates CEL rules. It reports
//! every unknown or missing field and every wrong type, pattern, length, range, enum value and duplicate list entry.
//!
//! It supports only the subset of JSON Schema that this crate's types generate (inlined and structural).
use super::{Node, Value};
use parking_lot::Mutex;
use regex::Regex;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The keyword that lists the values of an enum that are accepted, but that no message suggests.
pub const OUTDATED: &str = "x-outdated";

/// One violation of the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub line: u64,
    /// The path of the field, such as `spec.destinations[0].peer`.
    pub path: String,
    /// A description of the violation and of the expected value.
    pub message: String,
}

/// Returns every violation of `schema` in `node`, which is at `path` in its document.
pub fn check(schema: &Json, node: &Node, path: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    walk(schema, node, path, &mut findings);
    findings
}

fn walk(schema: &Json, node: &Node, path: &str, out: &mut Vec<Finding>) {
    let mut say = |message: String| out.push(Finding { line: node.line, path: path.into(), message });
    if node.value == Value::Null && allows_null(schema) {
        return;
    }
    if let Some(wanted) = wrong_type(schema, &node.value) {
        let hint =
            schema["pattern"].as_str().and_then(|pattern| PATTERN_HINTS.iter().find(|(known, _)| *known == pattern));
        return say(match (&node.value, hint) {
            (Value::Number(number), Some((_, instead))) => format!("is `{number}`; expected {instead}"),
            (Value::Text(text), _) if text.parse::<f64>().is_ok() => format!("is `{text}` in quotes, must be {wanted}"),
            (Value::Text(text), _) if schema["required"] == serde_json::json!(["name"]) => {
                format!("is text, must be {wanted} such as {{name: {text}}}")
            }
            (value, _) => format!("is {}, must be {wanted}", kind_of(value)),
        });
    }
    if let Some(words) = schema["enum"].as_array()
        && !words.contains(&node.to_json())
    {
        let words = Vec::from_iter(offered(schema).map(plain));
        return say(format!("is `{}`, must be one of {}", plain(&node.to_json()), words.join(", ")));
    }
    match &node.value {
        Value::Text(text) => check_text(schema, text).into_iter().for_each(say),
        Value::Number(number) => {
            for bound in broken_bounds(schema, ["minimum", "maximum"], number.as_f64().unwrap_or(f64::NAN)) {
                say(format!("is {number}, must be {bound}"));
            }
        }
        Value::List(items) => check_list(schema, node, items, path, out),
        Value::Map(_) => check_map(schema, node, path, out),
        Value::Null | Value::Bool(_) => {}
    }
}

/// Returns the values of an enum that a message suggests.
fn offered(schema: &Json) -> impl Iterator<Item = &Json> {
    let is_outdated = move |word: &Json| schema[OUTDATED].as_array().is_some_and(|all| all.contains(word));
    schema["enum"].as_array().into_iter().flatten().filter(move |word| !word.is_null() && !is_outdated(word))
}

fn plain(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

fn allows_null(schema: &Json) -> bool {
    schema["nullable"] == Json::Bool(true) || types(schema).contains(&"null")
}

fn types(schema: &Json) -> Vec<&str> {
    match &schema["type"] {
        Json::String(one) => vec![one.as_str()],
        Json::Array(many) => many.iter().filter_map(Json::as_str).collect(),
        _ => vec![],
    }
}

/// The expected type, if the value has another one.
fn wrong_type(schema: &Json, value: &Value) -> Option<String> {
    let wanted = types(schema);
    let fits = |t: &&str| match (*t, value) {
        ("null", Value::Null) | ("boolean", Value::Bool(_)) | ("string", Value::Text(_)) => true,
        ("array", Value::List(_)) | ("object", Value::Map(_)) | ("number", Value::Number(_)) => true,
        ("integer", Value::Number(n)) => n.is_i64() || n.is_u64(),
        _ => false,
    };
    if wanted.is_empty() || wanted.iter().any(fits) {
        return None;
    }
    let words = Vec::from_iter(offered(schema).filter_map(Json::as_str));
    if !words.is_empty() {
        return Some(format!("text ({})", words.join(" or ")));
    }
    let name = |t: &str| match t {
        "boolean" => "true or false",
        "integer" => "a whole number",
        "number" => "a number",
        "string" if matches!(value, Value::List(_) | Value::Map(_)) => "text",
        "string" => "text (put it in quotes)",
        "array" => "a list",
        _ => "a map",
    };
    Some(wanted.into_iter().filter(|t| *t != "null").map(name).collect::<Vec<_>>().join(" or "))
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "empty",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::Text(_) => "text",
        Value::List(_) => "a list",
        Value::Map(_) => "a map",
    }
}

fn check_text(schema: &Json, text: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    let length = text.chars().count();
    for bound in broken_bounds(schema, ["minLength", "maxLength"], length as f64) {
        wrong.push(format!("has {length} characters, must have {bound}"));
    }
    if let Some(pattern) = schema["pattern"].as_str().filter(|pattern| !matches(pattern, text)) {
        wrong.push(match PATTERN_HINTS.iter().find(|(known, _)| *known == pattern) {
            Some((_, instead)) => format!("is `{text}`; expected {instead}"),
            None => format!("is `{text}`, must match {pattern}"),
        });
    }
    wrong
}

/// A plain-language description of each pattern in the schemas, for error messages.
const PATTERN_HINTS: [(&str, &str); 18] = [
    ("^([0-9]{1,5}(h|m|s|ms)){1,4}$", "a duration such as 30s, 15m or 1h30m"),
    ("^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$", "a quantity such as 100Mi (quote it if it has no unit)"),
    ("^[1-9][0-9]{0,4}d$", "a number of days such as 30d"),
    ("^([1-9][0-9]{0,4}d|inherit)$", "a number of days such as 30d; for the default, leave the field out"),
    ("^([1-9][0-9]{0,4}d|none)$", "a number of days such as 30d, or none"),
    ("^[!-~]+$", "printable ASCII without spaces"),
    ("^[a-z0-9][a-z0-9.-]*[a-z0-9]$", "a bucket name: lower-case letters, digits, dots and hyphens"),
    ("^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$", "lower-case letters, digits, dots and hyphens"),
    ("^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", "lower-case letters, digits and hyphens"),
    ("^[a-z0-9]([a-z0-9-]*[a-z0-9])?$", "lower-case letters, digits and hyphens"),
    (r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$", "a site ID, or \"*\" for all sites"),
    (
        r"^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$",
        "a bucket name of at least 3 lower-case letters, digits, dots and hyphens, or the beginning of one followed by *",
    ),
    (r"^[-a-z0-9]*\*?$", "a namespace, or the beginning of one followed by *"),
    (r"^([a-z0-9.-]|\{namespace\})*$", "lower-case letters, digits, dots, hyphens and {namespace}"),
    (r"^https?://[A-Za-z0-9._:\[\]-]+/?$", "a URL without a path, such as https://s3.example.org"),
    ("^[a-z0-9._-]+$", "lower-case letters, digits, dots, hyphens and underscores"),
    ("^https?://[^/?#@ ]+/[^?# ]+$", "a queue URL such as https://sqs.REGION.amazonaws.com/ACCOUNT/NAME"),
    ("^https?://[^?#@&= ]+/events(/[a-z0-9.-]+)?$", "a URL that ends in /events, or in /events/NAME for a Peer"),
];

/// Whether `text` matches `pattern`. Patterns are compiled once, because a thousand documents may be checked against a dozen
/// each.
fn matches(pattern: &str, text: &str) -> bool {
    static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
    let compile = || Regex::new(pattern).expect("the patterns are our own");
    // A clone of the expression would build its search cache again.
    COMPILED.lock().entry(pattern.into()).or_insert_with(compile).is_match(text)
}

/// Describes the bounds that `value` violates, such as `at least 3`. `min` and `max` are their keywords in the schema.
fn broken_bounds(schema: &Json, [min, max]: [&str; 2], value: f64) -> impl Iterator<Item = String> {
    let lower = schema[min].as_f64().filter(|min| value < *min).map(|min| format!("at least {min}"));
    let upper = schema[max].as_f64().filter(|max| value > *max).map(|max| format!("at most {max}"));
    lower.into_iter().chain(upper)
}

fn check_list(schema: &Json, node: &Node, items: &[Node], path: &str, out: &mut Vec<Finding>) {
    let mut say = |line: u64, path: String, message: String| out.push(Finding { line, path, message });
    for bound in broken_bounds(schema, ["minItems", "maxItems"], items.len() as f64) {
        say(node.line, path.into(), format!("has {} entries, must have {bound}", items.len()));
    }
    let mut seen = BTreeSet::new();
    for (index, item) in items.iter().enumerate() {
        if let Some(id) = identity(schema, item)
            && !seen.insert(id.clone())
        {
            say(item.line, format!("{path}[{index}]"), format!("{id} is listed twice"));
        }
    }
    for (index, item) in items.iter().enumerate() {
        walk(&schema["items"], item, &format!("{path}[{index}]"), out);
    }
}

/// The value that must be unique in a list: the item itself in a set, or its key fields in a list map.
fn identity(schema: &Json, item: &Node) -> Option<String> {
    match schema["x-kubernetes-list-type"].as_str()? {
        "set" => Some(item.to_json().to_string()),
        "map" => {
            let keys = schema["x-kubernetes-list-map-keys"].as_array()?;
            let one = |k: &Json| Some(format!("{} `{}`", k.as_str()?, item.text(k.as_str()?)?));
            Some(keys.iter().filter_map(one).collect::<Vec<_>>().join(", ")).filter(|id| !id.is_empty())
        }
        _ => None,
    }
}

fn check_map(schema: &Json, node: &Node, path: &str, out: &mut Vec<Finding>) {
    let Value::Map(entries) = &node.value else { return };
    let place = |name: &str| if path.is_empty() { name.to_string() } else { format!("{path}.{name}") };
    let known = schema["properties"].as_object();
    for name in schema["required"].as_array().into_iter().flatten().filter_map(Json::as_str) {
        if node.get(name).is_none() {
            out.push(Finding { line: node.line, path: place(name), message: "is missing".into() });
        }
    }
    if let Some(max) = schema["maxProperties"].as_u64().filter(|max| entries.len() as u64 > *max) {
        let message = format!("has {} entries, must have at most {max}", entries.len());
        out.push(Finding { line: node.line, path: path.into(), message });
    }
    for (key, child) in entries {
        match (known.and_then(|k| k.get(&key.name)), &schema["additionalProperties"]) {
            (Some(child_schema), _) => walk(child_schema, child, &place(&key.name), out),
            (None, Json::Object(_)) => walk(&schema["additionalProperties"], child, &place(&key.name), out),
            // Free-form content, such as a policy document.
            (None, Json::Bool(true)) => {}
            (None, _) => {
                let names: Vec<&str> = known.into_iter().flatten().map(|(name, _)| name.as_str()).collect();
                let message = format!("is not a field; valid fields: {}", names.join(", "));
                out.push(Finding { line: key.line, path: place(&key.name), message });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_kind_of_fault_is_found_at_its_line_in_one_pass() {
        let schema = json!({"type": "object", "required": ["name", "gone"], "properties": {
            "name": {"type": "string", "pattern": "^[a-z]+$", "maxLength": 3},
            "gone": {"type": "string"},
            "count": {"type": "integer", "minimum": 1, "maximum": 9},
            "mode": {"type": "string", "enum": ["A", "B"]},
            "maybe": {"type": "boolean", "nullable": true},
            "foreign": {"type": "object", "additionalProperties": true},
            "tags": {"type": "object", "maxProperties": 1, "additionalProperties": {"type": "string"}},
            "list": {"type": "array", "maxItems": 2, "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["k"],
                "items": {"type": "object", "properties": {"k": {"type": "string"}}}}}});
        let text = "name: ABCD\ncount: 10\nmode: C\nmaybe: ~\ntags:\n  a: 1\n  b: x\nlist:\n  - k: x\n  - k: x\n    extra: 1\n  - k: z\nspare: 1\nforeign: {any: [1]}\n";
        let node = &super::super::parse(text).unwrap()[0];
        let findings: Vec<(u64, String)> = check(&schema, node, "").into_iter().map(|f| (f.line, f.path)).collect();
        let expected = [
            (1, "gone"),
            (1, "name"),
            (1, "name"),
            (2, "count"),
            (3, "mode"),
            (6, "tags"),
            (6, "tags.a"),
            (9, "list"),
            (10, "list[1]"),
            (11, "list[1].extra"),
            (13, "spare"),
        ];
        assert_eq!(findings, expected.map(|(line, path)| (line, path.to_string())));
    }

    #[test]
    fn every_pattern_of_the_kinds_is_said_in_words() {
        fn walk(json: &Json, untold: &mut Vec<String>) {
            match json {
                Json::Object(map) => {
                    let pattern = map.get("pattern").and_then(Json::as_str);
                    untold.extend(
                        pattern.filter(|p| PATTERN_HINTS.iter().all(|(known, _)| known != p)).map(str::to_string),
                    );
                    map.values().for_each(|child| walk(child, untold));
                }
                Json::Array(items) => items.iter().for_each(|child| walk(child, untold)),
                _ => {}
            }
        }
        let mut untold = Vec::new();
        for kind in isthmus_rule::kinds::declared_kinds().chain(isthmus_rule::resource::REQUEST_KINDS) {
            walk(isthmus_rule::resource::spec_schema(kind).expect("a kind"), &mut untold);
        }
        assert!(untold.is_empty(), "{untold:?}");
        let message = |pattern: &str, text: &str| check_text(&json!({"pattern": pattern}), text);
        let expected = ["is `15 minutes`; expected a duration such as 30s, 15m or 1h30m"];
        assert_eq!(message(PATTERN_HINTS[0].0, "15 minutes"), expected);
        assert_eq!(message("^x$", "y"), ["is `y`, must match ^x$"]);
    }

    #[test]
    fn earlier_spellings_are_not_suggested() {
        let mode = json!({"type": "string", "enum": ["Old", "A", "B"], OUTDATED: ["Old"]});
        let schema = json!({"type": "object", "properties": {"mode": mode}});
        let findings = |text: &str| check(&schema, &super::super::parse(text).unwrap()[0], "");
        assert_eq!(findings("mode: C\n")[0].message, "is `C`, must be one of A, B");
        assert!(findings("mode: Old\n").is_empty());
        assert!(!check_text(&json!({"pattern": "^([1-9][0-9]{0,4}d|inherit)$"}), "auto")[0].contains("inherit"));
    }
}
