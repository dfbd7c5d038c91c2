//! Parses JSON that a person may have written, and refuses a repeated field.
//!
//! `serde_json` keeps only the last of two fields with the same name. A policy would lose a condition that way, and a lifecycle
//! rule its filter.
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeSet;
use std::fmt;

/// How much of a name an error repeats.
const QUOTED_CHARS_MAX: usize = 40;

/// Parses a document in which no object has a name twice. Stored documents are not read with this, because earlier releases
/// accepted such objects.
///
/// # Errors
/// Those of `serde_json`, or the repeated name with its position.
pub fn parse<T: DeserializeOwned>(text: impl AsRef<[u8]>) -> serde_json::Result<T> {
    let parsed = serde_json::from_slice(text.as_ref())?;
    serde_json::from_slice::<UniqueNames>(text.as_ref())?;
    Ok(parsed)
}

/// Any JSON value without a repeated name.
struct UniqueNames;

impl<'de> Deserialize<'de> for UniqueNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some(name) = fields.next_key::<String>()? {
            if let Some(name) = names.replace(name) {
                let quoted: String = name.chars().take(QUOTED_CHARS_MAX).collect();
                return Err(A::Error::custom(format!("the field {quoted:?} appears twice in one object")));
            }
            fields.next_value::<Self>()?;
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    const SAMPLE: &str = r#"{"a": [{"a": null}, {"a": true, "A": -1}], "b": {"a": 1, "b": 1.5, "c": "a"}}"#;

    #[test]
    fn a_name_may_repeat_only_in_different_objects() {
        assert_eq!(parse::<Value>(SAMPLE).unwrap(), serde_json::from_str::<Value>(SAMPLE).unwrap());
        for text in [r#"{"a": 1, "a": 1}"#, r#"[{"b": {"a": {}, "c": 2, "\u0061": []}}]"#] {
            let why = parse::<Value>(text).unwrap_err().to_string();
            assert!(why.starts_with(r#"the field "a" appears twice in one object at line 1"#), "{why}");
        }
    }

    #[test]
    fn fuzz_json_names() {
        storage_test_support::fuzz("json-names", &[SAMPLE], |bytes| parse::<Value>(bytes).is_ok());
    }
}
