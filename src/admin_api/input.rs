//! Reads the query and the body of a request. Unknown names are refused, because a misspelled filter would widen a command.
use super::ApiError;
use super::route::Route;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use storage_engine::percent::encode_component;

/// A request to join another site.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct JoinRequest {
    /// The join token. It is a secret, so it is not a query parameter.
    pub token: String,
}

/// The query parameters of a request, by name.
pub struct Query(BTreeMap<&'static str, String>);

impl Query {
    /// Parses a query string. The handlers check the values.
    pub fn parse(route: &Route, text: &str) -> Result<Query, ApiError> {
        let mut values = BTreeMap::new();
        for (name, value) in serde_urlencoded::from_str::<Vec<(String, String)>>(text).map_err(ApiError::invalid)? {
            let known = || route.parameters.iter().map(|parameter| parameter.name);
            let Some(name) = known().find(|known| *known == name) else {
                let known =
                    if route.parameters.is_empty() { "none".into() } else { Vec::from_iter(known()).join(", ") };
                return Err(ApiError::invalid(format!("unknown query parameter {name:?}; this route takes {known}")));
            };
            if values.insert(name, value).is_some() {
                return Err(ApiError::invalid(format!("the query parameter {name} appears more than once")));
            }
        }
        match route.parameters.iter().find(|parameter| parameter.is_required && !values.contains_key(parameter.name)) {
            Some(missing) => Err(ApiError::invalid(format!("the query parameter {} is required", missing.name))),
            None => Ok(Query(values)),
        }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the query string in its canonical form.
    pub fn encoded(&self) -> String {
        encode(self.0.iter().map(|(name, value)| (*name, value.as_str())))
    }
}

/// Formats pairs as a query string. Targets in the audit log have this form too.
pub fn encode<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    Vec::from_iter(pairs.into_iter().map(|(name, value)| format!("{name}={}", encode_component(value)))).join("&")
}

/// Parses a JSON body. The types ignore unknown fields for the sake of other releases, so those are found by a round trip.
pub fn parse_body<T: DeserializeOwned + Serialize>(body: &[u8]) -> Result<T, ApiError> {
    let invalid = |error| ApiError::invalid(format!("invalid request body: {error}"));
    let parsed: T = serde_json::from_slice(body).map_err(invalid)?;
    let given: Value = serde_json::from_slice(body).map_err(invalid)?;
    match ignored_field(&given, &serde_json::to_value(&parsed).map_err(invalid)?) {
        Some(name) => Err(ApiError::invalid(format!("invalid request body: unknown field {name:?}"))),
        None => Ok(parsed),
    }
}

fn ignored_field<'a>(given: &'a Value, understood: &Value) -> Option<&'a str> {
    given.as_object()?.iter().find_map(|(name, value)| match (understood.get(name), value) {
        (Some(understood), _) => ignored_field(value, understood),
        // Known fields with these values may be omitted when they are written.
        (None, Value::Null | Value::Bool(false)) => None,
        (None, _) => Some(name.as_str()),
    })
}
