//! Lets a peer write to a bucket by adding an entry (a grant) to `inbound` in its Peer manifest. The manifest is edited
//! as text, which preserves its comments and field order.
use isthmus_config::setup::documents::scalar;
use isthmus_support::document::{self, Node, Value, section};
use serde_json::Value as Json;

/// The YAML list item that grants access to a bucket.
pub fn entry(bucket: &str) -> String {
    format!("- {{bucket: {}}}", scalar(bucket))
}

/// Returns the Peer manifest with an `inbound` entry for `bucket`, and sets its `origins` if they are given. An entry that was
/// generated earlier keeps its options. Returns `None` if the text cannot be edited safely.
pub fn put(text: &str, peer: &str, bucket: &str, origins: Option<&[String]>) -> Option<String> {
    let mut sections: Vec<&str> = section::split(text).iter().map(|section| section.text).collect();
    let has_peer = |text: &&str| {
        super::has_word(text, "Peer")
            && document::parse(text).is_ok_and(|nodes| nodes.iter().any(|it| is_peer(it, peer)))
    };
    let index = sections.iter().position(has_peer)?;
    let edited = put_in_section(sections[index], peer, bucket, origins)?;
    sections[index] = &edited;
    Some(sections.concat())
}

fn put_in_section(text: &str, peer: &str, bucket: &str, origins: Option<&[String]>) -> Option<String> {
    let before = document::parse(text).ok()?;
    let index = before.iter().position(|node| is_peer(node, peer))?;
    let replicator = before[index].get("spec")?.get("replicator")?;
    let mut lines: Vec<String> = text.lines().map(String::from).collect();
    let at = |line: u64| usize::try_from(line).ok()?.checked_sub(1);
    let is_generated = |item: &Json| {
        let is_ours = |(name, value): (&String, &Json)| {
            name == "bucket" || name == "origins" || name == "versionDeletes" && value == "Enabled"
        };
        item["bucket"] == bucket && item.as_object().is_some_and(|fields| fields.iter().all(is_ours))
    };
    let earlier =
        inbound(&mut before[index].to_json())?.iter().find(|item| is_generated(item)).cloned().unwrap_or_default();
    let mut entry = entry(bucket);
    // Commands of 0.4.0 write this field, and a peer on that release reads its effect.
    if earlier["versionDeletes"] == "Enabled" {
        entry.insert_str(entry.len() - 1, ", versionDeletes: Enabled");
    }
    if let Some(origins) = origins.map(Json::from).or_else(|| earlier.get("origins").cloned()) {
        entry.insert_str(entry.len() - 1, &format!(", origins: {origins}"));
    }
    match replicator.get("inbound").map(|inbound| &inbound.value) {
        Some(Value::List(items)) if items.is_empty() => {
            let line = at(replicator.line_of("inbound"))?;
            let indent = indent(&lines[line]).to_owned();
            let old = lines[line].clone();
            lines[line] = old.replacen(" []", "", 1);
            lines.insert(line + 1, format!("{indent}  {entry}"));
        }
        Some(Value::List(items)) if let Some(item) = items.iter().find(|item| is_generated(&item.to_json())) => {
            let line = lines.get_mut(at(item.line)?)?;
            let (start, end) = (line.find("- {")?, line.find('}')?);
            line.replace_range(start..=end.max(start), &entry);
        }
        Some(Value::List(items)) => {
            let line = at(items[0].line)?;
            let indent = indent(&lines[line]).to_owned();
            lines.insert(line, format!("{indent}{entry}"));
        }
        Some(_) => return None,
        None => {
            let line = at(replicator.line_of("siteID"))?;
            let indent = indent(&lines[line]).to_owned();
            lines.splice(line..line, [format!("{indent}inbound:"), format!("{indent}  {entry}")]);
        }
    }
    let added = lines.join("\n") + "\n";
    let after = document::parse(&added).ok()?;
    let json = |nodes: &[Node]| nodes.iter().map(Node::to_json).collect::<Vec<Json>>();
    let mut old = json(&before);
    let mut new = json(&after);
    // Apart from the new entry, the manifest must be unchanged.
    let taken = inbound(new.get_mut(index)?)?.extract_if(.., |item| item["bucket"] == bucket).count();
    inbound(old.get_mut(index)?)?.retain(|item| !is_generated(item));
    (taken == 1 && old == new).then_some(added)
}

fn is_peer(node: &Node, peer: &str) -> bool {
    node.text("kind") == Some("Peer") && node.get("metadata").and_then(|meta| meta.text("name")) == Some(peer)
}

/// Returns a Peer's `inbound` list, creating it if it is missing.
fn inbound(document: &mut Json) -> Option<&mut Vec<Json>> {
    let replicator = document["spec"]["replicator"].as_object_mut()?;
    replicator.entry("inbound").or_insert_with(|| Json::Array(Vec::new())).as_array_mut()
}

fn indent(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(text: &str, peer: &str, bucket: &str) -> Option<String> {
        put(text, peer, bucket, None)
    }

    #[test]
    fn origins_are_set_only_in_a_generated_entry_which_keeps_its_options() {
        let origins = ["waw".to_owned()];
        let set = |entry: &str| put(&format!("{HEAD}    inbound:\n      {entry}\n"), "ams", "logs", Some(&origins[..]));
        let changed = set("- {bucket: logs, versionDeletes: Enabled}  # ours").unwrap();
        assert!(
            changed.ends_with("- {bucket: logs, versionDeletes: Enabled, origins: [\"waw\"]}  # ours\n"),
            "{changed}"
        );
        assert_eq!(set("- {bucket: logs, documents: Enabled}"), None);
    }

    const HEAD: &str = "# mine\nkind: Peer\nmetadata: {name: ams}\nspec:\n  replicator:\n    siteID: ams   # theirs\n";

    #[test]
    fn an_entry_is_added_and_all_else_stays() {
        for (before, after) in [
            (
                "    inbound: []   # none\n    drills: Disabled\n",
                "    inbound:   # none\n      - {bucket: logs}\n    drills: Disabled\n",
            ),
            (
                "    inbound:\n      # old\n      - bucket: a\n        prefix: x\n",
                "    inbound:\n      # old\n      - {bucket: logs}\n      - bucket: a\n        prefix: x\n",
            ),
            (
                "    inbound:\n    - {bucket: a}\n---\nkind: Site\n",
                "    inbound:\n    - {bucket: logs}\n    - {bucket: a}\n---\nkind: Site\n",
            ),
        ] {
            assert_eq!(add(&format!("{HEAD}{before}"), "ams", "logs").unwrap(), format!("{HEAD}{after}"));
        }
        let without = add(HEAD, "ams", "logs").unwrap();
        assert!(without.contains("    inbound:\n      - {bucket: logs}\n    siteID: ams   # theirs"), "{without}");
    }

    #[test]
    fn what_cannot_be_changed_safely_is_left_to_a_person() {
        for text in [
            format!("{HEAD}    inbound: [{{bucket: a}}]\n"),
            "kind: Peer\nmetadata: {name: ams}\nspec: {replicator: {siteID: ams}}\n".into(),
            format!("{HEAD}    inbound: none\n"),
            format!("{HEAD}    inbound:\n      - {{bucket: logs, prefix: a}}\n"),
            "not: [yaml".into(),
        ] {
            assert_eq!(add(&text, "ams", "logs"), None, "{text}");
        }
        assert_eq!(add(HEAD, "waw", "logs"), None);
    }
}
