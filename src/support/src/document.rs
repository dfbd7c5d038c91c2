//! A YAML parser that records the line of every value, so that error messages can point to it.
//!
//! It is used for configuration files and resource manifests. `document/schema.rs` validates the parsed tree against a
//! JSON schema.
pub mod schema;
pub mod section;
mod syntax;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Spanned, TagPolicy};
use std::fmt;

/// The maximum size of a YAML file. Rules for ten thousand buckets take about 3 MiB.
pub const TEXT_BYTES_MAX: usize = 16 << 20;
/// The number of values that a text may expand to through aliases, beyond one for every four bytes.
const ALIASED_NODES_MAX: usize = 250_000;

/// A YAML value and its line number, starting at 1.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub line: u64,
    pub value: Value,
}

/// The value of a [`Node`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Number(serde_json::Number),
    Text(String),
    List(Vec<Node>),
    /// The entries of a map, in file order and without duplicate keys.
    Map(Vec<(Key, Node)>),
}

/// A map key and its line number.
#[derive(Clone, Debug, PartialEq)]
pub struct Key {
    pub line: u64,
    pub name: String,
}

/// The error returned for text that is not valid YAML.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Malformed {
    /// The line at which parsing failed, or 1 if it is unknown.
    pub line: u64,
    pub message: String,
}

/// Parses every YAML document in a text, skipping empty ones.
///
/// # Errors
/// [`Malformed`] if a document is invalid YAML, has a duplicate key or an unknown tag, or exceeds the parser's limits.
pub fn parse(text: &str) -> Result<Vec<Node>, Malformed> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Malformed {
            line: 1,
            message: format!("the file is longer than the limit of {TEXT_BYTES_MAX} bytes"),
        });
    }
    if let Some(line) = syntax::line_of_misplaced_space(text) {
        return Err(Malformed { line, message: syntax::HAS_NON_BREAKING_SPACE.into() });
    }

    let nodes_max = ALIASED_NODES_MAX + text.len() / 4;
    let budget = serde_saphyr::budget! { max_documents: nodes_max, max_nodes: nodes_max, max_events: 4 * nodes_max };
    // A tag that is ignored, such as Ruby's `!binary`, would leave its value with another meaning.
    let options = serde_saphyr::options! { budget: budget, tag_policy: TagPolicy::RejectUnsupported };
    let nodes: Vec<Node> = serde_saphyr::from_multiple_with_options(text, options).map_err(|e| {
        let line = e.location().map_or(1, |l| l.line().max(1));
        let (line, message) = syntax::explain(text, line, &e.without_snippet().to_string());
        Malformed { line, message }
    })?;
    Ok(nodes.into_iter().filter(|n| n.value != Value::Null).collect())
}

impl Node {
    /// Returns the value of a map key, or `None` if the key is missing or this node is not a map.
    pub fn get(&self, name: &str) -> Option<&Node> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|(key, _)| key.name == name).map(|(_, node)| node),
            _ => None,
        }
    }
    /// Returns the value of a map key if it is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        match &self.get(name)?.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }
    /// Returns the line number of a field path such as `spec.destinations[1].peer`, or of its closest existing parent.
    pub fn line_of(&self, path: &str) -> u64 {
        let mut here = self;
        let mut line = self.line;
        for step in path.split(['.', '[']).filter(|s| !s.is_empty()) {
            let index = step.strip_suffix(']').and_then(|i| i.parse::<usize>().ok());
            let next = match (&here.value, index) {
                (Value::List(items), Some(index)) => items.get(index).map(|n| (n.line, n)),
                (Value::Map(entries), _) => {
                    entries.iter().find(|(k, _)| k.name == step).map(|(k, node)| (k.line, node))
                }
                _ => None,
            };
            let Some((at, node)) = next else { break };
            (line, here) = (at, node);
        }
        line
    }
    /// Converts JSON, such as an object from an API server, into a node. Every line number is 0.
    pub fn from_json(json: &serde_json::Value) -> Node {
        let value = match json {
            serde_json::Value::Null => Value::Null,
            serde_json::Value::Bool(b) => Value::Bool(*b),
            serde_json::Value::Number(n) => Value::Number(n.clone()),
            serde_json::Value::String(t) => Value::Text(t.clone()),
            serde_json::Value::Array(items) => Value::List(items.iter().map(Node::from_json).collect()),
            serde_json::Value::Object(map) => {
                let entry = |(name, value): (&String, &serde_json::Value)| {
                    (Key { line: 0, name: name.clone() }, Node::from_json(value))
                };
                Value::Map(map.iter().map(entry).collect())
            }
        };
        Node { line: 0, value }
    }
    /// Converts the node to JSON, dropping the line numbers.
    pub fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(b) => (*b).into(),
            Value::Number(n) => n.clone().into(),
            Value::Text(t) => t.clone().into(),
            Value::List(items) => items.iter().map(Node::to_json).collect(),
            Value::Map(entries) => entries.iter().map(|(k, n)| (k.name.clone(), n.to_json())).collect(),
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Value>::deserialize(d)?;
        Ok(Node { line: spanned.referenced.line().max(1), value: spanned.value })
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;
impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_some<D: Deserializer<'de>>(self, d: D) -> Result<Value, D::Error> {
        Value::deserialize(d)
    }
    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }
    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(Value::Number(v.into()))
    }
    fn visit_u64<E>(self, v: u64) -> Result<Value, E> {
        Ok(Value::Number(v.into()))
    }
    fn visit_f64<E: serde::de::Error>(self, v: f64) -> Result<Value, E> {
        serde_json::Number::from_f64(v).map(Value::Number).ok_or_else(|| E::custom("a number must be finite"))
    }
    fn visit_str<E>(self, v: &str) -> Result<Value, E> {
        Ok(Value::Text(v.into()))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(seq)).map(Value::List)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries: Vec<(Key, Node)> = Vec::new();
        while let Some(key) = map.next_key::<Spanned<String>>()? {
            if entries.iter().any(|(known, _)| known.name == key.value) {
                return Err(A::Error::custom(format!("duplicate key `{}`", key.value)));
            }
            let key = Key { line: key.referenced.line().max(1), name: key.value };
            entries.push((key, map.next_value()?));
        }
        Ok(Value::Map(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_knows_its_line() {
        let docs = parse("a: 1\nb:\n  - x\n  - c: yes please\n---\n---\nd: ~\ne: true\n").unwrap();
        assert_eq!(docs.len(), 2, "an empty document is none");
        assert_eq!(docs[0].line_of("a"), 1);
        assert_eq!(docs[0].line_of("b[1].c"), 4);
        assert_eq!(docs[0].line_of("b[1].missing"), 4, "the deepest part that is there");
        assert_eq!(docs[1].line_of("e"), 8);
        assert_eq!(docs[0].to_json(), serde_json::json!({"a": 1, "b": ["x", {"c": "yes please"}]}));
        assert_eq!(docs[1].to_json(), serde_json::json!({"d": null, "e": true}));
    }

    #[test]
    fn what_is_no_yaml_is_said_with_its_line() {
        for (text, line) in [("a: 1\nb: [1, 2\nc: 3\n", 2..=4), ("a: 1\na: 2\n", 1..=2), ("a: 1\n\tb: 2\n", 1..=2)] {
            let bad = parse(text).unwrap_err();
            assert!(line.contains(&bad.line), "{text:?}: {bad:?}");
            assert!(!bad.message.contains('\n'), "one line: {}", bad.message);
        }
    }
}
