//! Adds and removes lifecycle rules. The other rules keep their XML, including what the console cannot show. Pure.
use crate::console::client::{element, parse_xml};
use crate::console::error::{Error, Result};
use crate::console::params::Params;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};

/// Returns the `Rule` elements of a document that the store has written.
fn rules(document: &str) -> impl Iterator<Item = &str> {
    document.split_inclusive("</Rule>").filter_map(|text| Some(&text[text.find("<Rule>")?..]))
}

/// Identifies a rule by its content, because it need not have an ID and may have changed since it was shown.
fn digest(rule: &str) -> String {
    hex::encode(&Sha256::digest(rule)[..8])
}

fn document(rules: &str) -> String {
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

/// Describes the rules for the template.
pub fn describe(document: &str) -> Result<Vec<Json>> {
    rules(document)
        .map(|rule| Ok(json!({ "digest": digest(rule), "xml": rule, "fields": parse_xml::<Json>(rule)? })))
        .collect()
}

/// Returns the document with the rule of a form added.
pub fn add(current: &str, params: &Params) -> Result<String> {
    let mut actions = String::new();
    for (field, action, unit) in [
        ("days", "Expiration", "Days"),
        ("noncurrent_days", "NoncurrentVersionExpiration", "NoncurrentDays"),
        ("upload_days", "AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
    ] {
        if let Some(days) = params.number(field)? {
            actions += &format!("<{action}><{unit}>{days}</{unit}></{action}>");
        }
    }
    if actions.is_empty() {
        return Err(Error::invalid("Enter a number of days for at least one action."));
    }
    let (id, prefix) = (element("ID", params.required("name")?), element("Prefix", params.text("rule_prefix")));
    let others: String = rules(current).collect();
    Ok(document(&format!("{others}<Rule>{id}<Filter>{prefix}</Filter><Status>Enabled</Status>{actions}</Rule>")))
}

/// Returns the document without a rule, or `None` if no rule is left.
pub fn remove(current: &str, wanted: &str) -> Result<Option<String>> {
    let (removed, others): (Vec<_>, Vec<_>) = rules(current).partition(|rule| digest(rule) == wanted);
    if removed.is_empty() {
        return Err(Error::invalid("This rule has been changed or removed. Reload the page."));
    }
    Ok((!others.is_empty()).then(|| document(&others.concat())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adding_and_removing_a_rule_leaves_the_others_as_they_are() {
        let other = "<Rule><Transition><Days>3</Days><StorageClass>COLD</StorageClass></Transition></Rule>";
        let mut form = Params::default();
        form.extend(b"name=%3C%2FRule%3E&days=7", 2).unwrap();
        let both = add(&document(other), &form).unwrap();
        let added = &describe(&both).unwrap()[1];
        assert_eq!(added["fields"]["ID"]["$text"], "</Rule>");
        assert_eq!(remove(&both, added["digest"].as_str().unwrap()).unwrap(), Some(document(other)));
        assert_eq!(remove(&document(other), &digest(other)).unwrap(), None);
        assert!(remove(&both, "stale").is_err());
    }
}
