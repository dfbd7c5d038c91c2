//! Keeps a caller from obtaining a key that has more permissions, or lasts longer, than the credentials in use.
//! Also keeps callers from locking out themselves, or other users whom they may not disable.
//!
//! Both admin protocols use these checks.
use storage_core::access::action;
use storage_s3::admin::AdminCall;
use storage_services::account::{AccountList, AccountRequest, ListedKey, ListedUser};

/// Why the caller may not make a request.
#[derive(Debug, thiserror::Error)]
#[error("Access denied: {0}.")]
pub struct Denied(pub &'static str);

/// Checks that the caller may create or change a key of `owner` that expires at `ends_millis`.
pub fn check_key(call: &AdminCall, owner: &ListedUser, ends_millis: Option<u64>) -> Result<(), Denied> {
    let caller = &call.caller;
    if caller.user.session.is_some() {
        return Err(Denied("a key or session with its own policy cannot create or change the keys of existing users"));
    }
    if owner.name == caller.user.name {
        let Some(own) = owner.keys.iter().find(|key| key.access_key == caller.access_key) else {
            return Err(Denied("temporary credentials cannot create or change the keys of their own user"));
        };
        if ends_millis.unwrap_or(u64::MAX) > own.ends_millis.unwrap_or(u64::MAX) {
            return Err(Denied("the key must expire no later than the key that signs the request"));
        }
    } else if !caller.may("admin:CreateUser") {
        // A caller with admin:CreateUser can already replace the other user's secret key.
        return Err(Denied("creating or changing another user's key also needs admin:CreateUser"));
    } else if owner.declared_in.is_some() && !action::ADMIN.iter().all(|action| caller.may(action)) {
        return Err(Denied("creating or changing the key of another configured user needs admin:*"));
    }
    Ok(())
}

/// Checks that a policy is not the one that restricts the caller's own key.
pub fn check_policy(call: &AdminCall, name: &str) -> Result<(), Denied> {
    if call.caller.user.session.as_ref().is_some_and(|policy| policy.name == name) {
        return Err(Denied("a key cannot change the policy that restricts it"));
    }
    Ok(())
}

/// Checks that the caller may remove or disable a key of `owner`. Taking away the key that a user logs in with, or its only
/// one, amounts to disabling the user.
pub fn check_revocation(call: &AdminCall, owner: &ListedUser, access_key: &str) -> Result<(), Denied> {
    let is_usable =
        |key: &ListedKey| !key.disabled && key.ends_millis.is_none_or(|ends| call.objects.now_millis() < ends);
    let has_another = owner.keys.iter().any(|key| key.access_key != access_key && is_usable(key));
    let may_disable =
        ["admin:DisableUser", "admin:DeleteUser", "admin:CreateUser"].iter().any(|it| call.caller.may(it));
    if (access_key == owner.name || !has_another) && owner.name != call.caller.user.name && !may_disable {
        return Err(Denied("revoking another user's login key or only key also needs admin:DisableUser"));
    }
    Ok(())
}

/// Checks that callers do not lock themselves out. The error is that of an invalid request.
pub fn check_not_self(call: &AdminCall, request: &AccountRequest) -> Result<(), &'static str> {
    match request {
        AccountRequest::RemoveUser { user } | AccountRequest::DisableUser { user, disabled: true }
            // A configured user may remove the managed user whom it hides.
            if *user == call.caller.user.name && !call.caller.user.is_unrestricted =>
        {
            Err("users cannot remove or disable themselves; ask another administrator")
        }
        _ => Ok(()),
    }
}

/// Applies the checks to a request of the admin API. The store itself refuses a user or key that does not exist.
pub fn check_request(call: &AdminCall, request: &AccountRequest, list: &AccountList) -> Result<(), Denied> {
    match request {
        AccountRequest::AddKey { user, key } | AccountRequest::RotateKey { user, key, .. } => {
            // The user may be created before the request runs.
            let unlisted = ListedUser { name: user.clone(), ..ListedUser::default() };
            check_key(call, list.users.iter().find(|owner| owner.name == *user).unwrap_or(&unlisted), key.ends_millis)
        }
        AccountRequest::DisableKey { access_key, disabled: false } => list.users.iter().try_for_each(|owner| {
            let key = owner.keys.iter().find(|key| key.access_key == *access_key);
            key.map_or(Ok(()), |key| check_key(call, owner, key.ends_millis))
        }),
        AccountRequest::RemoveKey { access_key } | AccountRequest::DisableKey { access_key, disabled: true } => {
            let mut owners = list.users.iter().filter(|user| user.keys.iter().any(|key| key.access_key == *access_key));
            owners.try_for_each(|owner| check_revocation(call, owner, access_key))
        }
        AccountRequest::AddPolicy { policy, .. } => check_policy(call, policy),
        _ => Ok(()),
    }
}
