//! Reads the query and the body of a request. Unknown names are refused, because a misspelled filter would widen a command.
use super::ApiError;
use super::route::Route;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use storage_core::percent::encode_component;

/// A request to join another site.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct JoinRequest {
    /// The join token. It is a secret, so it is not a query parameter.
    pub token: String,
    /// The host and port at which the inviting site reaches this one. Default: the advertised endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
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

    /// Keeps only the parameters that a route takes.
    pub fn known(route: &Route, mut given: BTreeMap<String, String>) -> Query {
        Query(route.parameters.iter().filter_map(|it| Some((it.name, given.remove(it.name)?))).collect())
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

/// What happens to the fields of a body that its type does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UnknownFields {
    Refuse,
    Ignore,
}

/// Parses a JSON body. The types ignore unknown fields for the sake of other releases, so those are found by a round trip.
pub fn parse_body<T: DeserializeOwned + Serialize>(body: &[u8], unknown: UnknownFields) -> Result<T, ApiError> {
    let invalid = |error| ApiError::invalid(format!("invalid request body: {error}"));
    let parsed: T = storage_core::json::parse(body).map_err(invalid)?;
    if unknown == UnknownFields::Refuse {
        let understood = serde_json::value::to_raw_value(&parsed).map_err(invalid)?;
        if let Some(name) = ignored_field(serde_json::from_slice(body).map_err(invalid)?, &understood) {
            return Err(ApiError::invalid(format!("invalid request body: unknown field {name:?}")));
        }
    }
    Ok(parsed)
}

/// Compares one level of the texts at a time, because their whole trees would triple the memory of a request.
fn ignored_field(given: &RawValue, understood: &RawValue) -> Option<String> {
    let given: BTreeMap<String, &RawValue> = serde_json::from_str(given.get()).ok()?;
    let understood: BTreeMap<String, &RawValue> = serde_json::from_str(understood.get()).unwrap_or_default();
    given.into_iter().find_map(|(name, value)| match (understood.get(&name), value.get()) {
        (Some(understood), _) => ignored_field(value, understood),
        // Known fields with these values may be omitted when they are written.
        (None, "null" | "false") => None,
        (None, _) => Some(name),
    })
}
