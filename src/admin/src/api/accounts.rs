//! The routes for users, groups, policies and keys: which actions each request needs, and why one was refused.
use super::input::encode;
use super::route::Intent;
use super::{ApiError, ErrorCode, escalation};
use storage_core::access::canned_policies;
use storage_object as object;
use storage_s3::admin::{AccessQuestion, AdminCall, Caller, Decision};
use storage_services::account::{AccountAnswer, AccountList, AccountRequest, Holder};

const LIST_USERS: &str = "admin:ListUsers";
const LIST_GROUPS: &str = "admin:ListGroups";
const LIST_POLICIES: &str = "admin:ListUserPolicies";
pub const LIST_KEYS: &str = "admin:ListServiceAccounts";
pub const CREATE_USER: &str = "admin:CreateUser";
const DELETE_USER: &str = "admin:DeleteUser";
pub const DISABLE_USER: &str = "admin:DisableUser";
const ENABLE_USER: &str = "admin:EnableUser";
const JOIN_GROUP: &str = "admin:AddUserToGroup";
const LEAVE_GROUP: &str = "admin:RemoveUserFromGroup";
pub const CREATE_POLICY: &str = "admin:CreatePolicy";
const DELETE_POLICY: &str = "admin:DeletePolicy";
pub const ATTACH: &str = "admin:AttachUserOrGroupPolicy";
pub const CREATE_KEY: &str = "admin:CreateServiceAccount";
pub const UPDATE_KEY: &str = "admin:UpdateServiceAccount";
pub const REMOVE_KEY: &str = "admin:RemoveServiceAccount";
const EXPORT: &str = "admin:ExportIAM";
const IMPORT: &str = "admin:ImportIAM";

/// The actions that show a part of the account list.
pub const LIST: &[&str] = &[LIST_USERS, LIST_GROUPS, LIST_POLICIES, LIST_KEYS];
/// The actions that some account request needs.
pub const ALL: &[&str] = &[
    CREATE_USER,
    DELETE_USER,
    DISABLE_USER,
    ENABLE_USER,
    JOIN_GROUP,
    LEAVE_GROUP,
    CREATE_POLICY,
    DELETE_POLICY,
    ATTACH,
    CREATE_KEY,
    UPDATE_KEY,
    REMOVE_KEY,
    EXPORT,
    IMPORT,
    LIST_USERS,
    LIST_GROUPS,
    LIST_POLICIES,
    LIST_KEYS,
];

word_enum! {
    /// The kind of thing that a request is about.
    #[derive(Clone, Copy)]
    enum Kind {
        User = "user",
        Group = "group",
        Policy = "policy",
        Key = "key",
        /// Where imported accounts come from.
        Source = "source",
    }
    fn name;
}

fn subject(request: &AccountRequest) -> Option<(Kind, &str)> {
    use AccountRequest::*;
    let (kind, name) = match request {
        List | Export | FollowOnly { .. } => return None,
        Replace { from, .. } | Adopt { from } | Follow { peer: from, .. } => (Kind::Source, from),
        AddUser { user, .. } | RemoveUser { user } | DisableUser { user, .. } | Inherit { user } => (Kind::User, user),
        AddKey { user, .. } | RotateKey { user, .. } => (Kind::User, user),
        Attach { to: Holder::User(user), .. } | Detach { from: Holder::User(user), .. } => (Kind::User, user),
        Attach { to: Holder::Group(group), .. } | Detach { from: Holder::Group(group), .. } => (Kind::Group, group),
        AddGroup { group, .. } | RemoveGroup { group } => (Kind::Group, group),
        AddPolicy { policy, .. } | RemovePolicy { policy } => (Kind::Policy, policy),
        RemoveKey { access_key } | DisableKey { access_key, .. } => (Kind::Key, access_key),
    };
    Some((kind, name))
}

/// Returns the actions that a request needs, and its entry in the audit log.
pub fn intent(request: &AccountRequest) -> Intent {
    use AccountRequest::*;
    let (operation, mut actions) = match request {
        // The CLI would present a partial list as the whole one.
        List => ("ListAccounts", LIST.to_vec()),
        Export => ("ExportAccounts", vec![EXPORT]),
        Replace { .. } | Adopt { .. } | Follow { .. } | FollowOnly { .. } => ("ImportAccounts", vec![IMPORT]),
        AddUser { .. } => ("AddUser", vec![CREATE_USER]),
        RemoveUser { .. } => ("RemoveUser", vec![DELETE_USER]),
        DisableUser { disabled: true, .. } => ("DisableUser", vec![DISABLE_USER]),
        DisableUser { disabled: false, .. } => ("EnableUser", vec![ENABLE_USER]),
        Inherit { .. } => ("InheritUser", vec![ATTACH]),
        AddGroup { .. } => ("AddGroup", vec![JOIN_GROUP]),
        RemoveGroup { .. } => ("RemoveGroup", vec![LEAVE_GROUP]),
        AddPolicy { .. } => ("AddPolicy", vec![CREATE_POLICY]),
        RemovePolicy { .. } => ("RemovePolicy", vec![DELETE_POLICY]),
        Attach { .. } => ("Attach", Vec::new()),
        Detach { .. } => ("Detach", Vec::new()),
        AddKey { .. } => ("AddKey", vec![CREATE_KEY]),
        RotateKey { .. } => ("RotateKey", vec![CREATE_KEY, UPDATE_KEY]),
        RemoveKey { .. } => ("RemoveKey", vec![REMOVE_KEY]),
        DisableKey { disabled: true, .. } => ("DisableKey", vec![UPDATE_KEY]),
        DisableKey { disabled: false, .. } => ("EnableKey", vec![UPDATE_KEY]),
    };
    let (policies, groups): (&[String], &[String]) = match request {
        AddUser { policies, groups, .. } | Attach { policies, groups, .. } | Detach { policies, groups, .. } => {
            (policies, groups)
        }
        AddGroup { policies, .. } => (policies, &[]),
        _ => (&[], &[]),
    };
    if !groups.is_empty() {
        actions.push(if matches!(request, Detach { .. }) { LEAVE_GROUP } else { JOIN_GROUP });
    }
    if !policies.is_empty() || actions.is_empty() {
        actions.push(ATTACH);
    }
    let names = (subject(request).map(|(kind, name)| (kind.name(), name)).into_iter())
        .chain(policies.iter().map(|name| ("policy", name.as_str())))
        .chain(groups.iter().map(|name| ("group", name.as_str())));
    Intent { operation, actions, target: encode(names) }
}

/// Returns an action with which the caller may list something, or else the one to ask for.
pub fn action_to_list(caller: &Caller) -> &'static str {
    [LIST_USERS, LIST_GROUPS, LIST_POLICIES].into_iter().find(|action| caller.may(action)).unwrap_or(LIST_USERS)
}

/// Lists the accounts that a request is about, and the key that signed it.
pub async fn list_about(call: &AdminCall, request: &AccountRequest) -> Result<AccountList, ApiError> {
    let name = subject(request).map(|(_, name)| name).unwrap_or_default();
    Ok(call.accounts.list_about(&[name, &call.caller.access_key]).await?)
}

/// Returns the parts of the account list that the caller may see.
pub async fn list(call: &AdminCall) -> Result<AccountList, ApiError> {
    let mut list = call.accounts.carry_out(AccountRequest::List).await?.accounts.unwrap_or_default();
    let [users, groups, policies, keys] =
        [LIST_USERS, LIST_GROUPS, LIST_POLICIES, LIST_KEYS].map(|it| call.caller.may(it));
    list.users.retain(|_| users);
    list.groups.retain(|_| groups);
    list.policies.retain(|_| policies);
    list.users.iter_mut().for_each(|user| user.keys.retain(|_| keys));
    Ok(list)
}

/// Runs an authorized request.
pub async fn change(call: &AdminCall, request: AccountRequest) -> Result<AccountAnswer, ApiError> {
    escalation::check_not_self(call, &request).map_err(ApiError::invalid)?;
    let result = if matches!(subject(&request), None | Some((Kind::Source, _))) {
        call.accounts.carry_out(request.clone()).await
    } else {
        let key = call.accounts.transact_as(&call.caller.credentials, |steps| steps.apply(request.clone())).await;
        key.map(|key| AccountAnswer { key, ..AccountAnswer::default() })
    };
    match result {
        Err(object::Error::Invalid(message)) => {
            let code = cause_of_refusal(&request, &list_about(call, &request).await?);
            let may_list = LIST.iter().all(|action| call.caller.may(action));
            // The store's messages go on to list the names that exist.
            let message = if may_list { &message } else { message.split("; ").next().unwrap_or_default() };
            Err(ApiError::new(code, message))
        }
        result => Ok(result?),
    }
}

/// Disables a leaked key and those issued through it, and returns them.
pub async fn revoke(call: &AdminCall, leaked: &str) -> Result<Vec<String>, ApiError> {
    let revoked = call.accounts.transact::<_, object::Error>(|steps| Ok(steps.revoke_leaked(leaked))).await?;
    if call.accounts.now().secret_of_key(leaked, call.objects.now_millis()).is_some() {
        let why = format!(
            "{leaked} still works: replace it where `isthmus user list` says that its user is declared, or on one machine \
             with `isthmus serve DIR --replace-secret-key`"
        );
        return Err(ApiError::new(ErrorCode::Conflict, format!("{why}. Keys disabled: [{}]", revoked.join(", "))));
    }
    let unknown = ApiError::new(ErrorCode::NotFound, format!("found neither {leaked:?} nor a key created with it"));
    if revoked.is_empty() { Err(unknown) } else { Ok(revoked) }
}

/// Derives the cause from the accounts, because the store reports a refusal only as a message.
fn cause_of_refusal(request: &AccountRequest, list: &AccountList) -> ErrorCode {
    use AccountRequest::{AddGroup, AddPolicy, AddUser, RemoveGroup, RemovePolicy};
    let Some((kind, name)) = subject(request) else { return ErrorCode::InvalidArgument };
    let declared_in = match kind {
        Kind::Source => return ErrorCode::InvalidArgument,
        Kind::Policy if canned_policies().any(|canned| canned == name) => return ErrorCode::Conflict,
        Kind::Policy => list.policies.iter().find(|it| it.name == name).map(|it| &it.declared_in),
        Kind::User => list.users.iter().find(|it| it.name == name).map(|it| &it.declared_in),
        Kind::Group => list.groups.iter().find(|it| it.name == name).map(|it| &it.declared_in),
        Kind::Key => {
            list.users.iter().find(|it| it.keys.iter().any(|key| key.access_key == name)).map(|it| &it.declared_in)
        }
    };
    match (declared_in, request) {
        (None, AddUser { .. } | AddGroup { .. } | AddPolicy { .. }) => ErrorCode::InvalidArgument,
        (None, _) => ErrorCode::NotFound,
        // The account is managed elsewhere, exists already, or is still in use.
        (Some(Some(_)), _)
        | (_, AddUser { .. } | AddGroup { .. } | AddPolicy { replace: false, .. })
        | (_, RemoveGroup { .. } | RemovePolicy { .. }) => ErrorCode::Conflict,
        _ => ErrorCode::InvalidArgument,
    }
}

/// Evaluates a question for the named user, or for anonymous requests.
pub async fn check_access(
    call: &AdminCall,
    name: Option<&str>,
    question: &AccessQuestion,
) -> Result<Decision, ApiError> {
    let Some(name) = name else { return Ok(call.caller.check_other(None, question).await?) };
    let accounts = call.accounts.list_about(&[name]).await?;
    if accounts.users.iter().find(|user| user.name == name).is_some_and(|user| user.disabled) {
        return Ok(Decision { allowed: false, why: format!("{name} is disabled and may do nothing") });
    }
    let user = call.accounts.now().users.by_name(name).cloned();
    let user = user.ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("user {name:?} not found")))?;
    Ok(call.caller.check_other(Some(&user), question).await?)
}
