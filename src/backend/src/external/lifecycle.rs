//! Removes MinIO's extensions from lifecycle rules. A converted rule never deletes more, or earlier, than the original. Pure.
use crate::s3::xml::Element;
use storage_object::DocumentKind;
use storage_s3::check_document;

/// MinIO's own actions, which can be left out without changing the other actions of their rule.
const EXTRA_ACTIONS: [&str; 4] =
    ["AllVersionsExpiration", "Compression", "DelMarkerExpiration", "NoncurrentVersionCompression"];

/// Returns the rules that this store accepts, and one message for each change.
pub fn convert(document: &Element) -> (Element, Vec<String>) {
    let mut converted = Element::new(&document.name, "");
    let mut messages = Vec::new();
    for mut rule in document.all("Rule").cloned() {
        let id = rule.text("ID").to_owned();
        let mut changes = standardize(&mut rule);
        let single = Element { children: vec![rule], ..Element::new(&document.name, "") };
        match check_document(DocumentKind::Lifecycle, &single.to_string()) {
            Ok(()) => converted.children.extend(single.children),
            Err(why) => changes.push(format!("is not copied: {why}")),
        }
        if !changes.is_empty() {
            messages.push(format!("lifecycle rule {id:?} {}", changes.join(", and ")));
        }
    }
    (converted, messages)
}

/// Returns the prefixes of the enabled rules that delete versions or create delete markers.
pub fn expiring_prefixes(document: &Element) -> Vec<String> {
    let deletes = |rule: &&Element| rule.children.iter().any(|action| action.name.ends_with("Expiration"));
    let prefix = |rule: &Element| {
        let prefixes = ["Prefix", "Filter/Prefix", "Filter/And/Prefix"].map(|path| rule.text(path));
        prefixes.into_iter().find(|prefix| !prefix.is_empty()).unwrap_or_default().to_owned()
    };
    document.all("Rule").filter(|rule| rule.text("Status") == "Enabled").filter(deletes).map(prefix).collect()
}

fn standardize(rule: &mut Element) -> Vec<String> {
    let mut changes = Vec::new();
    for name in EXTRA_ACTIONS {
        changes.extend(rule.take(name).map(|_| format!("loses {name}, which only MinIO has")));
    }
    if let Some(expiration) = rule.child_mut("Expiration") {
        if expiration.take("ExpiredObjectAllVersions").is_some_and(|flag| flag.text == "true") {
            changes.push("loses ExpiredObjectAllVersions, so older versions need a NoncurrentVersionExpiration".into());
        }
        if expiration.children.len() > 1 && expiration.text("ExpiredObjectDeleteMarker") == "false" {
            expiration.take("ExpiredObjectDeleteMarker");
        }
    }
    if let Some(expiration) = rule.child_mut("NoncurrentVersionExpiration")
        && expiration.find("NoncurrentDays").is_none()
        && expiration.find("NewerNoncurrentVersions").is_some()
    {
        expiration.children.push(Element::new("NoncurrentDays", "1"));
        changes.push("gets NoncurrentDays 1, so surplus versions expire after a day instead of at once".into());
    }
    // MinIO omits a number of days that is 0.
    for (action, days) in [("Transition", "Days"), ("NoncurrentVersionTransition", "NoncurrentDays")] {
        if let Some(transition) = rule.child_mut(action).filter(|it| it.find(days).or(it.find("Date")).is_none()) {
            transition.children.push(Element::new(days, "0"));
        }
    }
    // S3 wants exactly one of Prefix and Filter. MinIO accepts neither, and both if one is empty.
    let has_filter =
        rule.all("Filter").flat_map(|filter| &filter.children).any(|test| *test != Element::new("Prefix", ""));
    if rule.text("Prefix").is_empty() {
        rule.take("Prefix");
        if rule.find("Filter").is_none() {
            rule.children.push(Element::new("Filter", ""));
        }
    } else if !has_filter {
        rule.take("Filter");
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transition_without_days_happens_on_day_zero() {
        let xml = b"<Rule><Transition><StorageClass>COLD</StorageClass></Transition></Rule>";
        let mut rule = Element::parse(xml, &["Rule"]).unwrap();
        assert!(standardize(&mut rule).is_empty());
        assert_eq!(rule.text("Transition/Days"), "0");
    }
}
