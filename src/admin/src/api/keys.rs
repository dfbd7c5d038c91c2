//! Authorizes and runs the operations on access keys, for the admin API and for `mc` alike.
//!
//! A caller needs the operation's admin action, or else must own the key (`self_service`). A change is authorized inside its
//! transaction, so that the key cannot pass to another user in between.
use super::accounts::{CREATE_KEY, CREATE_USER, LIST_KEYS, REMOVE_KEY, UPDATE_KEY};
use super::escalation::{self, Denied};
use super::self_service;
use crate::operations::UserKeys;
use serde_json::Value;
use std::collections::BTreeSet;
use storage_object::Error;
use storage_s3::admin::AdminCall;
use storage_services::account::{AccountList, AccountRequest, GivenKey, KeyChange, ListedKey, ListedUser, NewKey};

/// Why an operation on a key failed.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("Access denied: {user} may not do {action}: {why}.")]
    LacksAction { user: String, action: &'static str, why: &'static str },
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error("Access denied: {0}.")]
    Unreadable(String),
    #[error("the {0} {1:?} does not exist")]
    NotFound(&'static str, String),
    #[error(transparent)]
    Store(#[from] Error),
}

/// Checks that the caller has an action for the keys of `owner`. Others do not learn whether a user or key exists.
pub fn authorize(call: &AdminCall, action: &'static str, owner: Option<&str>) -> Result<(), KeyError> {
    let user = &call.caller.user.name;
    let why = match self_service::admit(call, action) {
        _ if call.caller.may(action) => return Ok(()),
        Ok(()) if owner == Some(user.as_str()) => return Ok(()),
        Ok(()) => "without it, users can manage only their own keys",
        Err(Denied(why)) => why,
    };
    Err(KeyError::LacksAction { user: user.clone(), action, why })
}

/// Records in the audit log why an operation was allowed or denied.
pub fn record(call: &AdminCall, action: &str, denial: Option<&str>) {
    match denial {
        None if call.caller.may(action) => _ = call.caller.require(&[action]),
        _ => call.caller.record_verdict(denial.unwrap_or(self_service::VERDICT)),
    }
}

fn find_user<'a>(accounts: &'a AccountList, name: &str) -> Result<&'a ListedUser, KeyError> {
    accounts.users.iter().find(|user| user.name == name).ok_or_else(|| KeyError::NotFound("user", name.into()))
}

/// Returns a key and its user, if the caller has an action for it.
pub fn find<'a>(
    call: &AdminCall,
    action: &'static str,
    accounts: &'a AccountList,
    access_key: &str,
) -> Result<(&'a ListedUser, &'a ListedKey), KeyError> {
    let keys = accounts.users.iter().flat_map(|user| user.keys.iter().map(move |key| (user, key)));
    let holders = Vec::from_iter(keys.filter(|(_, key)| key.access_key == access_key));
    // Users from different sources can have the same key ID, and the store changes a key by its ID alone.
    let owner = if let [(user, _)] = holders[..] { Some(user.name.as_str()) } else { None };
    authorize(call, action, owner)?;
    holders.first().copied().ok_or_else(|| KeyError::NotFound("access key", access_key.into()))
}

/// Lists the keys of a user, and what the caller may do with them.
pub async fn list(call: &AdminCall, user: &str) -> Result<UserKeys, KeyError> {
    authorize(call, LIST_KEYS, Some(user))?;
    call.reserve_listing().await?;
    let accounts = call.accounts.list_keys_of(user).await?;
    let owner = find_user(&accounts, user)?;
    let is_local = owner.declared_in.as_deref().is_none_or(|place| place == call.accounts.place());
    let may = |action| is_local && authorize(call, action, Some(user)).is_ok();
    let may_issue = escalation::check_key(call, owner, Some(0)).is_ok();
    let used = BTreeSet::from_iter(owner.keys.iter().filter_map(|key| key.policy.as_ref()));
    let policies = accounts.policies.iter().filter(|policy| used.contains(&policy.name));
    Ok(UserKeys {
        user: user.to_owned(),
        declared_in: owner.declared_in.clone(),
        keys: owner.keys.clone(),
        policies: policies.map(|policy| (policy.name.clone(), policy.document.clone())).collect(),
        may_create: may_issue && may(CREATE_KEY),
        may_change: may_issue && may(UPDATE_KEY),
        may_remove: may(REMOVE_KEY),
    })
}

/// Creates a key. `as_sent` is the original of its policy, if that was translated.
pub async fn add(
    call: &AdminCall,
    user: &str,
    access_key: Option<&str>,
    change: &KeyChange,
    as_sent: Option<&Value>,
) -> Result<NewKey, KeyError> {
    let is_self_service = !call.caller.may(CREATE_KEY);
    let chosen = access_key.unwrap_or_default();
    let ends_millis = change.ends_millis.flatten();
    let key = GivenKey { access_key: access_key.map(String::from), secret_key: change.secret_key.clone(), ends_millis };
    let added = call.accounts.transact_as::<_, KeyError>(&call.caller.credentials, |steps| {
        authorize(call, CREATE_KEY, Some(user))?;
        let accounts = steps.list_about(&[user, chosen, &call.caller.access_key]);
        escalation::check_key(call, find_user(&accounts, user)?, ends_millis)?;
        if find_user(&accounts, chosen).is_ok() {
            return Err(Error::Invalid("the access key is the name of a user; choose another".into()).into());
        }
        if is_self_service {
            self_service::check_new_key(steps.count_keys(user), chosen)?;
            self_service::check_sizes(change)?;
        }
        let key = steps.add_key(user, key.clone())?;
        steps.change_key(&key.access_key, change.clone())?;
        if let Some(original) = as_sent {
            steps.set_key_policy_as_sent(&key.access_key, original)?;
        }
        if is_self_service {
            steps.include_in_rotation(user, &key.access_key)?;
        }
        Ok(key)
    });
    added.await
}

/// Changes a key. `as_sent` is the original of its new policy, if that was translated.
pub async fn change(
    call: &AdminCall,
    access_key: &str,
    change: &KeyChange,
    as_sent: Option<&Value>,
) -> Result<(), KeyError> {
    let changed = call.accounts.transact_as::<_, KeyError>(&call.caller.credentials, |steps| {
        let accounts = steps.list_about(&[access_key, &call.caller.access_key]);
        let (owner, key) = find(call, UPDATE_KEY, &accounts, access_key)?;
        check_change(call, owner, key, change)?;
        steps.change_key(access_key, change.clone())?;
        if let Some(original) = as_sent {
            steps.set_key_policy_as_sent(access_key, original)?;
        }
        let gives_access = change.secret_key.is_some()
            || change.policy.is_some()
            || change.ends_millis.is_some()
            || change.disabled == Some(false);
        if gives_access && !call.caller.may(UPDATE_KEY) {
            steps.include_in_rotation(&owner.name, access_key)?;
        }
        Ok(())
    });
    changed.await
}

fn check_change(call: &AdminCall, owner: &ListedUser, key: &ListedKey, change: &KeyChange) -> Result<(), KeyError> {
    let (caller, access_key) = (&call.caller, &key.access_key);
    let is_self_service = !caller.may(UPDATE_KEY);
    let is_login_key = *access_key == owner.name;
    let only_sets_status = *change == KeyChange { disabled: change.disabled, ..KeyChange::default() };
    if only_sets_status && change.disabled == Some(true) {
        escalation::check_revocation(call, owner, access_key)?;
    } else {
        escalation::check_key(call, owner, change.ends_millis.unwrap_or(key.ends_millis))?;
    }
    // As in MinIO, the action for a user's own secret is admin:CreateUser, and not that for service accounts.
    if is_self_service || (is_login_key && !only_sets_status && !caller.may(CREATE_USER)) {
        self_service::check_target(owner, &caller.access_key, key, Some(change))?;
        self_service::check_sizes(change)?;
        if *access_key == caller.access_key && change.secret_key.is_some() {
            authorize(call, CREATE_USER, Some(&owner.name))?;
        }
    }
    if let Some(place) = owner.declared_in.as_ref().filter(|_| !key.is_added) {
        let why = format!("the access key {access_key} is declared in {place}; change it there");
        return Err(Error::Invalid(why).into());
    }
    Ok(())
}

/// Removes a key.
pub async fn remove(call: &AdminCall, access_key: &str) -> Result<(), KeyError> {
    let removed = call.accounts.transact_as::<_, KeyError>(&call.caller.credentials, |steps| {
        let accounts = steps.list_about(&[access_key, &call.caller.access_key]);
        let (owner, key) = find(call, REMOVE_KEY, &accounts, access_key)?;
        escalation::check_revocation(call, owner, access_key)?;
        if !call.caller.may(REMOVE_KEY) {
            self_service::check_target(owner, &call.caller.access_key, key, None)?;
        }
        steps.apply(AccountRequest::RemoveKey { access_key: access_key.to_owned() })?;
        Ok(())
    });
    removed.await
}
