//! Keeps a caller from obtaining a key that has more permissions, or lasts longer, than the credentials in use.
use super::error::MinioError;
use storage_engine::access::action;
use storage_engine::account::ListedUser;
use storage_engine::s3::admin::AdminCall;

/// Checks that the caller may create or change a key of `owner` that expires at `ends_millis`.
pub fn check_key(call: &AdminCall, owner: &ListedUser, ends_millis: Option<u64>) -> Result<(), MinioError> {
    let caller = &call.caller;
    let deny = |why: &str| Err(MinioError::denied(format!("Access denied: {why}.")));
    if caller.user.session.is_some() {
        return deny("a key or session with its own policy cannot create or change the keys of existing users");
    }
    if owner.name == caller.user.name {
        let Some(own) = owner.keys.iter().find(|key| key.access_key == caller.access_key) else {
            return deny("temporary credentials cannot create or change the keys of their own user");
        };
        if ends_millis.unwrap_or(u64::MAX) > own.ends_millis.unwrap_or(u64::MAX) {
            return deny("the key must expire no later than the key that signs the request");
        }
    } else if !caller.may("admin:CreateUser") {
        // That action can already replace the other user's secret key.
        return deny("creating or changing another user's key also needs admin:CreateUser");
    } else if owner.declared_in.is_some() && !action::ADMIN.iter().all(|action| caller.may(action)) {
        return deny("creating or changing the key of another configured user needs admin:*");
    }
    Ok(())
}

/// Checks that a policy is not the one that restricts the caller's own key.
pub fn check_policy(call: &AdminCall, name: &str) -> Result<(), MinioError> {
    if call.caller.user.session.as_ref().is_some_and(|policy| policy.name == name) {
        return Err(MinioError::denied("Access denied: a key cannot change the policy that restricts it."));
    }
    Ok(())
}
