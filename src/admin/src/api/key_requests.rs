//! The admin API's requests about single keys. They are authorized by `keys`, because their users need no admin action.
use super::accounts::{CREATE_KEY, LIST_KEYS, REMOVE_KEY, UPDATE_KEY};
use super::keys::{self, KeyError};
use super::view_key::ViewRequest;
use super::{ApiError, ErrorCode};
use crate::operations::KeySettings;
use bytes::Bytes;
use serde_json::{Value, json};
use storage_s3::admin::AdminCall;
use storage_services::account::{AccountAnswer, AccountRequest, GivenKey, KeyChange};

/// An operation on keys. A missing user is the caller.
pub enum KeyRequest {
    List { user: Option<String> },
    Add { user: Option<String>, access_key: Option<String>, change: KeyChange },
    AddView(ViewRequest),
    Change { access_key: String, change: KeyChange },
    Remove { access_key: String },
}

impl KeyRequest {
    /// Converts the account requests that users may send for their own keys.
    pub fn of(request: &AccountRequest) -> Option<KeyRequest> {
        Some(match request {
            AccountRequest::AddKey { user, key } => {
                let GivenKey { access_key, secret_key, ends_millis } = key.clone();
                let change = KeyChange { secret_key, ends_millis: Some(ends_millis), ..KeyChange::default() };
                KeyRequest::Add { user: Some(user.clone()), access_key, change }
            }
            AccountRequest::DisableKey { access_key, disabled } => {
                let change = KeyChange { disabled: Some(*disabled), ..KeyChange::default() };
                KeyRequest::Change { access_key: access_key.clone(), change }
            }
            AccountRequest::RemoveKey { access_key } => KeyRequest::Remove { access_key: access_key.clone() },
            _ => return None,
        })
    }

    pub fn action(&self) -> &'static str {
        match self {
            KeyRequest::List { .. } => LIST_KEYS,
            KeyRequest::Add { .. } | KeyRequest::AddView(_) => CREATE_KEY,
            KeyRequest::Change { .. } => UPDATE_KEY,
            KeyRequest::Remove { .. } => REMOVE_KEY,
        }
    }

    /// Authorizes and runs the request, and returns its JSON response.
    pub async fn answer(&self, call: &AdminCall) -> Result<Bytes, ApiError> {
        let result = self.run(call).await.map_err(|error| match error {
            KeyError::LacksAction { .. } | KeyError::Denied(_) | KeyError::Unreadable(_) => {
                ApiError::denied(error.to_string())
            }
            KeyError::NotFound(..) => ApiError::new(ErrorCode::NotFound, error),
            KeyError::Store(error) => error.into(),
        });
        let denial = result.as_ref().err().filter(|error| error.code == ErrorCode::AccessDenied);
        keys::record(call, self.action(), denial.map(|error| error.message.as_str()));
        Ok(result?.to_string().into())
    }

    async fn run(&self, call: &AdminCall) -> Result<Value, KeyError> {
        let own = call.caller.user.name.as_str();
        // A caller who may not even manage its own keys never waits for a transaction.
        keys::authorize(call, self.action(), Some(own))?;
        let mut answer = AccountAnswer::default();
        match self {
            KeyRequest::List { user } => {
                return keys::list(call, user.as_deref().unwrap_or(own)).await.map(|listed| json!(listed));
            }
            KeyRequest::Add { user, access_key, change } => {
                let user = user.as_deref().unwrap_or(own);
                answer.key = Some(keys::add(call, user, access_key.as_deref(), change, None).await?);
            }
            KeyRequest::AddView(request) => return Box::pin(request.run(call)).await.map(|added| json!(added)),
            KeyRequest::Change { access_key, change } => keys::change(call, access_key, change, None).await?,
            KeyRequest::Remove { access_key } => keys::remove(call, access_key).await?,
        }
        Ok(json!(answer))
    }
}

/// Converts the body of a request to the store's form.
pub fn change_of(settings: KeySettings) -> Result<KeyChange, ApiError> {
    let KeySettings { name, description, policy, remove_policy, ends_millis, remove_expiry, secret_key } = settings;
    if (remove_policy && policy.is_some()) || (remove_expiry && ends_millis.is_some()) {
        return Err(ApiError::invalid("a request cannot both set and remove a key's policy or expiry time"));
    }
    let policy = (remove_policy || policy.is_some()).then_some(policy);
    let ends_millis = (remove_expiry || ends_millis.is_some()).then_some(ends_millis);
    Ok(KeyChange { secret_key, disabled: None, ends_millis, policy, name, description })
}
