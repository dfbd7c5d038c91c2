//! Finds the rules that ask for `synchronous` or `conditionalWrites` without getting it, because they are invalid or lack a
//! Peer. The store refuses the writes that they cover. Pure.
use super::{Resources, Rule, Synchronous};
use isthmus_report::Kind;
use isthmus_support::document::{Node, section};
use regex::Regex;
use storage_core::feed::delivery::ObjectFilter;

/// The length of the longest valid name of a resource.
const NAME_MAX: usize = 253;

/// The options that a rule asks for as it is written, and the writes that they cover.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Requested {
    /// The name of the rule or, if that cannot be parsed, of its file.
    pub rule: String,
    pub bucket: String,
    pub filter: ObjectFilter,
    pub synchronous: Option<Synchronous>,
    pub is_conditional: bool,
    pub(super) site: String,
    /// The names of the Peers of its destinations.
    peers: Vec<String>,
    is_malformed: bool,
}

impl Requested {
    /// Reads a rule that is valid by itself.
    pub(super) fn of_rule(rule: &Rule) -> Option<Requested> {
        (rule.has_guarantees() && !rule.is_import()).then(|| Requested {
            rule: rule.name.clone(),
            bucket: rule.bucket.clone(),
            filter: ObjectFilter { prefix: rule.filter.prefix.clone(), tags: rule.filter.tags.clone() },
            synchronous: rule.synchronous,
            is_conditional: rule.deciding_site.is_some(),
            site: rule.site.clone(),
            peers: rule.destinations.iter().map(|destination| destination.peer.clone()).collect(),
            is_malformed: false,
        })
    }

    /// Reads an invalid resource. A field that cannot be read gets the value that refuses the most writes.
    pub(super) fn of_invalid(node: &Node) -> Option<Requested> {
        let json = node.to_json();
        let spec = &json["spec"];
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let has = |field: &str| !spec[field].is_null() && spec[field] != false;
        let continues = spec["synchronous"]["onTimeout"] == "Continue";
        let tags = serde_json::from_value(spec["filter"]["tags"].clone()).unwrap_or_default();
        (json["kind"] == Kind::Rule.word() && !has("source")).then(|| Requested {
            rule: label(&text(&json["metadata"]["name"])),
            bucket: text(&spec["bucket"]),
            filter: ObjectFilter { prefix: text(&spec["filter"]["prefix"]), tags },
            synchronous: has("synchronous").then_some(Synchronous { continues, ..Synchronous::default() }),
            is_conditional: has("conditionalWrites")
                && spec["conditionalWrites"] != serde_json::json!({"exclusive": "WithinSite"}),
            site: text(&spec["siteRef"]["name"]),
            ..Requested::default()
        })
    }

    /// Reads a file that is not valid YAML, one document at a time.
    pub(super) fn of_malformed(file: &str, text: &str) -> Vec<Requested> {
        let mut all = Vec::new();
        for section in section::split(text) {
            match section.parse() {
                Ok(nodes) => all.extend(nodes.iter().filter_map(Requested::of_invalid)),
                Err(_) => all.extend(Requested::search(file, section.text)),
            }
        }
        all
    }

    /// Searches a document that cannot be parsed for its bucket and its options. They then cover the whole bucket.
    fn search(file: &str, text: &str) -> Option<Requested> {
        let value = |field: &str| {
            let pattern = Regex::new(&format!(r#"(?m)^[^#\n]*?\b{field}"?: *["']?([\w.-]*)"#)).ok()?;
            // The bucket of a destination is further to the right than that of the rule.
            let leftmost = pattern.captures_iter(text).min_by_key(|found| found[0].len() - found[1].len());
            leftmost.map(|found| found[1].to_owned())
        };
        let continues = value("onTimeout").as_deref() == Some("Continue");
        Some(Requested {
            rule: label(file),
            bucket: value("bucket")?,
            synchronous: value("synchronous").map(|_| Synchronous { continues, ..Synchronous::default() }),
            is_conditional: value("conditionalWrites").is_some() && value("exclusive").as_deref() != Some("WithinSite"),
            is_malformed: true,
            ..Requested::default()
        })
    }

    /// Removes the options that the active version of the rule provides, and returns the rest, if any.
    pub(super) fn unmet_in(mut self, set: &Resources) -> Option<Requested> {
        let active =
            if self.is_malformed { set.rules.values().collect() } else { Vec::from_iter(set.rules.get(&self.rule)) };
        for rule in active.into_iter().filter(|rule| rule.bucket == self.bucket) {
            let has_all_peers = self.peers.iter().all(|peer| rule.destinations.iter().any(|it| it.peer == *peer));
            self.synchronous.take_if(|_| rule.synchronous.is_some_and(|it| has_all_peers || !it.needs_all));
            self.is_conditional &= !(rule.deciding_site.is_some() && has_all_peers);
        }
        let names_bucket = !self.bucket.is_empty() && self.bucket == label(&self.bucket);
        (names_bucket && (self.synchronous.is_some() || self.is_conditional)).then_some(self)
    }
}

/// Sanitizes an unvalidated name for messages and metric labels. A valid name is unchanged.
fn label(name: &str) -> String {
    name.chars().filter(|letter| letter.is_ascii_alphanumeric() || "._-".contains(*letter)).take(NAME_MAX).collect()
}
