//! Reads lifecycle rules from a file, in the JSON format of the AWS CLI or of `mc ilm rule export`, or in S3's XML.
use anyhow::{anyhow, bail};
use serde_json::{Map, Value, json};
use std::path::Path;
use storage_core::lifecycle::Lifecycle;
use storage_core::text_file;
use storage_object::DocumentKind;
use storage_s3::{check_document, unsupported_lifecycle_element};

/// The fields without which a rule expires more.
const LIMITS: [&str; 7] =
    ["And", "NewerNoncurrentVersions", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "Prefix", "Tag", "Tags"];

/// Returns the rules in the file as XML, validated as the S3 API would validate them.
pub fn read_rules(file: &Path) -> anyhow::Result<String> {
    let text = text_file::load(file)?;
    let document = match text.trim_start().chars().next() {
        Some('{') => from_json(&text),
        Some('<') => Ok(text),
        _ => {
            Err(anyhow::Error::msg(r#"expected JSON or XML that begins with {"Rules": [ or <LifecycleConfiguration>"#))
        }
    };
    let checked = document
        .and_then(|xml| check_document(DocumentKind::Lifecycle, &xml).map(|()| xml).map_err(anyhow::Error::msg));
    checked.map_err(|why| anyhow!("{}: {why}", file.display()))
}

/// Converts lifecycle rules from JSON to XML. The XML parser does not say where it fails, so each field of a rule is tried alone
/// first.
fn from_json(text: &str) -> anyhow::Result<String> {
    let mut all: Value = storage_core::json::parse(text)?;
    // `mc ilm rule export --json` wraps the rules.
    if all["status"] == "success" && all["config"].is_object() {
        all = all["config"].take();
    }
    for (number, rule) in (1..).zip(all.get_mut("Rules").and_then(Value::as_array_mut).into_iter().flatten()) {
        if let Some(rule) = rule.as_object_mut() {
            add_minio_defaults(number, rule);
        }
    }
    let known = ["Rules", storage_core::lifecycle::TransitionMinimum::ELEMENT];
    if let Some((name, _)) = all.as_object().into_iter().flatten().find(|(name, _)| !known.contains(&name.as_str())) {
        bail!("unknown field {name:?}; only \"Rules\" is allowed at the top level");
    }
    if all["Rules"].as_array().is_some_and(Vec::is_empty) {
        bail!("the list \"Rules\" needs at least one rule");
    }
    for (number, rule) in (1..).zip(all["Rules"].as_array().into_iter().flatten()) {
        if rule["Status"].is_null() {
            bail!("rule {number} needs \"Status\": \"Enabled\" or \"Disabled\"");
        }
        if let Some(name) = limit_without_value(rule) {
            bail!("rule {number}: {name:?} has no value; give it one, or remove it if it should not limit the rule");
        }
        for (name, value) in rule.as_object().into_iter().flatten() {
            let xml = to_xml(&json!({"Rules": [{"Status": "Disabled", name: value}]}));
            if let Some(why) = unsupported_lifecycle_element(&xml) {
                bail!("rule {number}: {why}");
            }
            if let Err(why) = storage_core::xml::check_text(xml.as_bytes()) {
                bail!("rule {number}: invalid field {name:?}: {value}. {why}");
            }
            if Lifecycle::parse(&xml).is_err() {
                bail!("rule {number}: invalid field {name:?}: {value}; check its names, numbers and dates");
            }
        }
    }
    Ok(to_xml(&all))
}

/// Returns a field that should limit a rule, but whose value would vanish in XML. Templates write `null` for an unset variable.
fn limit_without_value(within: &Value) -> Option<&str> {
    within.as_object()?.iter().find_map(|(name, value)| {
        let is_missing = LIMITS.contains(&name.as_str()) && is_blank(name, value);
        if is_missing { Some(name.as_str()) } else { limit_without_value(value) }
    })
}

fn is_blank(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) if items.is_empty() => name != "Tags",
        Value::Array(items) => items.iter().any(|item| is_blank(name, item) || limit_without_value(item).is_some()),
        Value::Object(_) => name == "Prefix",
        _ => false,
    }
}

/// Adds the fields that S3 requires and MinIO does not.
fn add_minio_defaults(number: usize, rule: &mut Map<String, Value>) {
    if !rule.contains_key("Filter") && !rule.contains_key("Prefix") {
        eprintln!("note: rule {number} has no Filter, so it applies to the whole bucket");
        rule.insert("Filter".into(), json!({}));
    }
    if let Some(Value::Object(expiration)) = rule.get_mut("NoncurrentVersionExpiration")
        && expiration.contains_key("NewerNoncurrentVersions")
        && !expiration.contains_key("NoncurrentDays")
    {
        eprintln!("note: rule {number} has NewerNoncurrentVersions without NoncurrentDays; using the minimum, 1 day");
        expiration.insert("NoncurrentDays".into(), 1.into());
    }
}

fn to_xml(all: &Value) -> String {
    let mut xml = String::new();
    element("LifecycleConfiguration", all, &mut xml);
    xml
}

/// Appends a JSON value as XML. The JSON of the AWS tools has the same names, except that lists have plural names.
fn element(name: &str, value: &Value, xml: &mut String) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| element(name.strip_suffix('s').unwrap_or(name), item, xml)),
        Value::Null => {}
        _ => {
            xml.push_str(&format!("<{name}>"));
            match value {
                Value::Object(fields) => fields.iter().for_each(|(name, value)| element(name, value, xml)),
                Value::String(text) => xml.push_str(&quick_xml::escape::partial_escape(text.as_str())),
                other => xml.push_str(&other.to_string()),
            }
            xml.push_str(&format!("</{name}>"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_read_as_the_aws_tools_take_them() {
        let json = r#"{"Rules": [{"ID": "a<b", "Status": "Enabled", "Expiration": {"Days": 3},
            "Filter": {"And": {"Prefix": "x/", "Tags": [{"Key": "k", "Value": "1"}, {"Key": "l", "Value": "2"}]}}}]}"#;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("rules");
        std::fs::write(&file, json).unwrap();
        let xml = read_rules(&file).expect("S3 would take it");
        assert!(xml.contains("<ID>a&lt;b</ID>") && xml.matches("<Tag>").count() == 2, "{xml}");
        std::fs::write(&file, &xml).unwrap();
        assert_eq!(read_rules(&file).unwrap(), xml);
        for (wrong, why) in [
            ("{", "EOF"),
            (&json.replace("3", "0"), "positive"),
            (&json.replace("Days", "Hours"), r#"rule 1: invalid field "Expiration": {"Hours":3}"#),
            (&json.replace("3", r#""1y""#), "Days must be a whole number"),
            (&json.replace(r#""ID""#, r#""Filter": {"Prefix": "y/"}, "ID""#), r#""Filter" appears twice"#),
            (&json.replace(r#""x/""#, "null"), r#"rule 1: "Prefix" has no value"#),
            (&json.replace(r#""x/""#, "[]"), r#"rule 1: "Prefix" has no value"#),
            (&json.replace(r#""x/""#, "{}"), r#"rule 1: "Prefix" has no value"#),
            (&json.replace(r#"{"Key": "l", "Value": "2"}"#, "null"), r#"rule 1: "Tags" has no value"#),
            (r#"{"Rules": []}"#, "at least one rule"),
            (&json.replace("Status", "status"), "rule 1 needs"),
            (&json.replace("Rules", "rules"), "at the top"),
            ("", "expected JSON or XML"),
        ] {
            std::fs::write(&file, wrong).unwrap();
            assert!(read_rules(&file).is_err_and(|e| e.to_string().contains(why)), "{wrong}");
        }
    }
}
