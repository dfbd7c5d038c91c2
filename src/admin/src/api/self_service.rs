//! Decides what users may do with their own keys when no policy gives them the admin action.
//!
//! The checks in `escalation` apply as well.
use super::escalation::Denied;
use storage_object::Error;
use storage_s3::admin::AdminCall;
use storage_services::account::{Accounts, KeyChange, ListedKey, ListedUser};

/// The largest body of a self-service request. Like the limits below, it keeps one user from filling the space that all accounts
/// share.
pub const BODY_BYTES_MAX: usize = 16 << 10;
const KEYS_MAX: usize = 50;
const POLICY_BYTES_MAX: usize = 8 << 10;
const SECRET_BYTES_MAX: usize = 256;

/// The decision in the audit log.
pub const VERDICT: &str = "allowed: users manage their own keys";

/// Checks that the caller's credentials qualify for self-service, and that no policy denies the action.
///
/// It reads the current accounts, because a key can be revoked or restricted while its request's body is arriving.
pub fn admit(call: &AdminCall, action: &str) -> Result<(), Denied> {
    let caller = &call.caller;
    let roster = call.accounts.now();
    let secret = roster.secret_of_key(&caller.access_key, call.objects.now_millis());
    if caller.is_denied(action) {
        Err(Denied("a policy denies it"))
    } else if secret != Some(caller.secret_key.0.as_str()) {
        Err(Denied("temporary credentials, such as those of single sign-on, cannot manage keys"))
    } else if roster.users.by_key(&caller.access_key).is_none_or(|user| user.session.is_some()) {
        Err(Denied("a key with its own policy cannot manage keys"))
    } else if !call.accounts.is_created_by_command(&caller.user.name) {
        Err(Denied("the keys of this user are managed in a configuration file, in a resource or at another site"))
    } else {
        Ok(())
    }
}

/// Checks that the key `signer` may change `key` of the same user. Without a change, the key is removed.
pub fn check_target(
    owner: &ListedUser,
    signer: &str,
    key: &ListedKey,
    change: Option<&KeyChange>,
) -> Result<(), Denied> {
    let end = |key: &ListedKey| key.ends_millis.unwrap_or(u64::MAX);
    let restricts = |it: &KeyChange| it.disabled == Some(true) || it.policy.is_some() || it.ends_millis.is_some();
    if key.access_key == signer {
        if change.is_none_or(restricts) {
            return Err(Denied("the key that signs the request can change only its secret, name and description"));
        }
    } else if key.access_key == owner.name {
        return Err(Denied("the user's login key can be changed only with that key"));
    } else if !owner.keys.iter().any(|own| own.access_key == signer && end(key) <= end(own)) {
        // During a rotation, the old key must not take over or remove the new one.
        return Err(Denied("the key outlasts the key that signs the request"));
    }
    Ok(())
}

/// Checks the ID of a new key, for a user who has `count` keys.
pub fn check_new_key(count: usize, access_key: &str) -> Result<(), Error> {
    let prefix = Accounts::SESSION_KEY_PREFIX;
    if access_key.starts_with(prefix) {
        return Err(Error::Invalid(format!("access keys that begin with {prefix} are reserved; choose another")));
    }
    if count >= KEYS_MAX {
        return Err(Error::Invalid(format!("you have reached the limit of {KEYS_MAX} keys; remove one first")));
    }
    Ok(())
}

/// Checks the sizes of a policy and a secret.
pub fn check_sizes(change: &KeyChange) -> Result<(), Error> {
    if change.policy.iter().flatten().any(|policy| policy.to_string().len() > POLICY_BYTES_MAX) {
        return Err(Error::Invalid(format!("a key's policy can have at most {POLICY_BYTES_MAX} bytes")));
    }
    if change.secret_key.iter().any(|secret| secret.0.len() > SECRET_BYTES_MAX) {
        return Err(Error::Invalid(format!("a secret key can have at most {SECRET_BYTES_MAX} bytes")));
    }
    Ok(())
}
