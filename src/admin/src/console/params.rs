//! The query parameters and form fields of a request, and URLs with a query. Pure.
//!
//! Object keys always travel in the query. Browsers would remove `..` from a path, and change line breaks in a form field.
use super::error::{Error, Result};
use hyper::StatusCode;
use storage_core::percent::encode_component;
use storage_core::text_file;
use storage_s3::admin::JsonLimit;

/// Names and values, in the order in which they were sent.
#[derive(Default)]
pub struct Params(Vec<(String, String)>);

impl Params {
    /// Adds the pairs of a query string or a form. Their number is limited, because even an empty one takes memory.
    pub fn extend(&mut self, encoded: &[u8], fields_max: usize) -> Result<()> {
        if count_fields(encoded) > fields_max {
            let message = format!("The request has more than {fields_max} fields.");
            return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        self.0.extend(serde_urlencoded::from_bytes::<Vec<_>>(encoded).unwrap_or_default());
        Ok(())
    }

    /// Returns all values with this name.
    pub fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(other, _)| other == name).map(|(_, value)| value.clone()).collect()
    }

    /// Returns the first value with this name, or an empty string.
    pub fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value)
    }

    /// Returns a value that the user has typed, without surrounding spaces, or `None` if it is blank.
    pub fn typed(&self, name: &str) -> Option<&str> {
        Some(self.text(name).trim()).filter(|text| !text.is_empty())
    }

    /// Returns a typed value that must not be blank.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.typed(name).ok_or_else(|| Error::invalid(format!("The field \"{name}\" is required.")))
    }

    /// Whether a checkbox is checked.
    pub fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// Returns a positive whole number, or `None` if the field is blank.
    pub fn number(&self, name: &str) -> Result<Option<u64>> {
        let parse = |text: &str| {
            let number = text.parse().ok().filter(|number| *number > 0);
            number.ok_or_else(|| Error::invalid(format!("\"{text}\" is not a whole number above 0.")))
        };
        self.typed(name).map(parse).transpose()
    }

    /// Returns a field that contains a JSON document.
    pub fn json(&self, name: &str) -> Result<serde_json::Value> {
        let text = text_file::decode(self.required(name)?.as_bytes())
            .map_err(|error| Error::invalid(format!("The document cannot be read: {error}.")))?;
        let too_large =
            |error| Error::new(StatusCode::PAYLOAD_TOO_LARGE, format!("The document is too large: {error}."));
        JsonLimit::Document.check(text.as_bytes()).map_err(too_large)?;
        storage_core::json::parse(text)
            .map_err(|error| Error::invalid(format!("The document is not valid JSON: {error}.")))
    }
}

/// Whether the user has changed a text field. Browsers remove the line breaks from its value by themselves.
pub fn is_edited(shown: &str, sent: &str) -> bool {
    shown.replace(['\r', '\n'], "") != sent
}

/// Counts the pairs of a query string or a form without parsing it.
pub fn count_fields(encoded: &[u8]) -> usize {
    encoded.split(|byte| *byte == b'&').count()
}

/// Appends the pairs that have a value to the query of `base`.
pub fn url(base: &str, query: &[(&str, &str)]) -> String {
    query.iter().filter(|(_, value)| !value.is_empty()).fold(base.to_owned(), |url, (name, value)| {
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}{name}={}", encode_component(value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_key_survives_a_url(key in "(?s).+") {
            let mut params = Params::default();
            params.extend(&url("", &[("bucket", "b"), ("version", ""), ("key", &key)]).as_bytes()[1..], 2).unwrap();
            assert_eq!((params.text("key"), params.0.len()), (key.as_str(), 2));
        }
    }
}
