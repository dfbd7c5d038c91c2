//! Reads the parameters and the body of a request, and builds its response.
use super::encryption;
use super::error::MinioError;
use bytes::Bytes;
use hyper::{Method, Response, StatusCode};
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use storage_s3::admin::{AdminCall, JsonLimit};
use storage_services::account::{AccountList, AccountRequest, Transaction};

/// The longest target that is written to the audit log.
const TARGET_CHARS_MAX: usize = 1024;

/// The result of a handler.
pub type Answer = Result<Response<Bytes>, MinioError>;

/// Fields that clients send with a value and that MinIO ignores too. Older clients add a user with its whole description.
const IGNORED_FIELDS: [&str; 2] = ["groupStatus", "updatedAt"];

/// The fields of a JSON body that its handler does not read.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub struct OtherFields(BTreeMap<String, Value>);

impl OtherFields {
    /// Refuses a field that asks for something, such as an expiry time. Go clients also send the fields that are not set.
    pub fn check(&self) -> Result<(), MinioError> {
        let is_unset = |value: &Value| match value {
            Value::Null => true,
            Value::Bool(is_on) => !is_on,
            Value::Number(number) => number.as_u64() == Some(0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
        };
        match self.0.iter().find(|(name, value)| !is_unset(value) && !IGNORED_FIELDS.contains(&name.as_str())) {
            Some((name, _)) => Err(MinioError::unsupported(format!("isthmus does not support the field {name:?}"))),
            None => Ok(()),
        }
    }
}

/// A request of one of MinIO's clients.
pub struct Request {
    pub call: AdminCall,
    pub body: Bytes,
    query: Vec<(String, String)>,
}

impl Request {
    /// Parses the query. The body stays empty until the caller is known to have the route's action.
    pub fn new(call: AdminCall) -> Request {
        let query = serde_urlencoded::from_str(call.uri.query().unwrap_or_default()).unwrap_or_default();
        Request { call, body: Bytes::new(), query }
    }

    /// Returns the values of a parameter. The clients send an empty value for one that is not set.
    pub fn parameters(&self, name: &str) -> Vec<&str> {
        self.query.iter().filter(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| &**value).collect()
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters(name).first().copied()
    }

    pub fn required(&self, name: &str) -> Result<&str, MinioError> {
        self.parameter(name).ok_or_else(|| MinioError::invalid(format!("the query parameter {name} is missing")))
    }

    /// Returns the parameter that names what the request is about, and records it in the audit log.
    pub fn target(&self, name: &str) -> Result<&str, MinioError> {
        self.required(name).inspect(|target| self.name_target(target))
    }

    pub fn name_target(&self, target: &str) {
        self.call.caller.name_target(target.chars().take(TARGET_CHARS_MAX).collect());
    }

    /// Whether the parameter `status` asks to disable something.
    pub fn disables(&self) -> Result<bool, MinioError> {
        is_disabled(self.required("status")?)
    }

    /// Parses a body that is not encrypted.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, MinioError> {
        parse(&self.body)
    }

    /// Parses a body that is encrypted with the caller's secret key.
    pub async fn decrypted<T: DeserializeOwned>(&self) -> Result<T, MinioError> {
        parse(&encryption::decrypt(self.call.caller.secret_key.clone(), self.body.clone()).await?)
    }

    /// Responds with JSON that is encrypted with the caller's secret key.
    pub async fn encrypted(&self, value: Value) -> Answer {
        Ok(Response::new(encryption::encrypt(self.call.caller.secret_key.clone(), value.to_string()).await?.into()))
    }

    /// Reads a report from the replicator.
    pub async fn ask_replicator<T: DeserializeOwned>(&self, path: &str) -> Result<T, MinioError> {
        let body = crate::api::relayed(&self.call, Method::GET, path, Bytes::new()).await;
        serde_json::from_slice(&body.map_err(MinioError::unknown)?).map_err(MinioError::unknown)
    }

    pub async fn accounts(&self) -> Result<AccountList, MinioError> {
        // A change must not be refused after it has taken effect.
        if self.call.method.is_safe() {
            self.call.reserve_listing().await?;
        }
        Ok(self.call.accounts.carry_out(AccountRequest::List).await?.accounts.unwrap_or_default())
    }

    /// Lists the accounts with these names, as [`Transaction::list_about`] does.
    pub async fn accounts_about(&self, names: &[&str]) -> Result<AccountList, MinioError> {
        Ok(self.call.accounts.list_about(names).await?)
    }

    /// Changes the accounts atomically. `steps` also gets the caller's key and the accounts `names` from before its changes.
    pub async fn change<T>(
        &self,
        names: Vec<&str>,
        steps: impl Fn(&mut Transaction<'_>, &AccountList) -> Result<T, MinioError>,
    ) -> Result<T, MinioError> {
        let with_list = |transaction: &mut Transaction<'_>| {
            let accounts = transaction.list_about(&[&names[..], &[self.call.caller.access_key.as_str()]].concat());
            steps(transaction, &accounts)
        };
        self.call.accounts.transact_as(&self.call.caller.credentials, with_list).await
    }

    /// Returns the current time in the format of RFC 3339.
    pub fn now(&self) -> String {
        timestamp(self.call.objects.now_millis())
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, MinioError> {
    JsonLimit::Document.check(body).map_err(MinioError::invalid)?;
    storage_core::json::parse(body)
        .map_err(|error| MinioError::invalid(format!("invalid JSON in the request: {error}")))
}

/// Parses the status of a user, a group or a key.
pub fn is_disabled(status: &str) -> Result<bool, MinioError> {
    match status {
        "enabled" | "on" => Ok(false),
        "disabled" | "off" => Ok(true),
        _ => Err(MinioError::invalid(format!("invalid status {status:?}: expected enabled or disabled"))),
    }
}

/// Returns the status of a user or a group.
pub fn status(disabled: bool) -> &'static str {
    if disabled { "disabled" } else { "enabled" }
}

/// Formats Unix milliseconds as in RFC 3339.
pub fn timestamp(millis: u64) -> String {
    Timestamp::from_millisecond(i64::try_from(millis).unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX).to_string()
}

/// Responds with JSON that is not encrypted.
pub fn plain(value: Value) -> Answer {
    Ok(crate::api::json_response(StatusCode::OK, value.to_string()))
}

/// Responds without a body. The clients accept exactly one status for each operation.
pub fn empty(status: StatusCode) -> Answer {
    let mut response = Response::default();
    *response.status_mut() = status;
    Ok(response)
}
