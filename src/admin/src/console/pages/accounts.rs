//! The pages for users, groups, access keys and policies, and the access check.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::{Error, Result};
use crate::console::params::url;
use hyper::StatusCode;
use serde_json::json;
use storage_core::access::{action, canned_policies, user_policy_warnings};
use storage_s3::admin::AccessQuestion;
use storage_services::account::{AccountList, AccountRequest, GivenKey, Holder, ListedUser, Secret};
use storage_services::config::check_access_key;

/// Fails unless the user has this admin action. The admin API leaves out the lists that the user may not see, and a page must not
/// show those as empty.
fn require(visit: &Visit<'_>, action: &str) -> Result<()> {
    let denied = || Error::new(StatusCode::FORBIDDEN, format!("This page needs the action {action}."));
    visit.may(action).then_some(()).ok_or_else(denied)
}

pub async fn show(visit: &Visit<'_>, template: &'static str, action: &str) -> Result<Reply> {
    require(visit, action)?;
    let accounts = visit.client.call(api::LIST_ACCOUNTS, &[]).await?;
    let name = visit.params.text("name");
    let user = accounts.users.iter().find(|user| user.name == name);
    if template == "user.html" && user.is_none() {
        return Err(Error::new(StatusCode::NOT_FOUND, format!("There is no user named \"{name}\".")));
    }
    let own = || accounts.policies.iter().filter(|policy| !policy.is_generated).map(|policy| policy.name.as_str());
    let built_in: Vec<&str> = canned_policies().filter(|name| own().all(|other| other != *name)).collect();
    let values = json!({
        "accounts": accounts,
        "user": user,
        "may_issue": user.is_some_and(|user| may_add_key(visit, &accounts, user)),
        "is_self": name == visit.permissions.user,
        "built_in": built_in,
        "policy_names": built_in.iter().copied().chain(own()).collect::<Vec<_>>(),
        "warnings": accounts.policies.iter().map(|policy| user_policy_warnings(&policy.document)).collect::<Vec<_>>(),
        "disabling": accounts.groups.iter().map(|group| accounts.disabling_policy(group)).collect::<Vec<_>>(),
        "now": visit.now_millis(),
    });
    Ok(Reply::Page(template, values))
}

/// Whether the admin API lets the visitor add a key to a user.
fn may_add_key(visit: &Visit<'_>, accounts: &AccountList, user: &ListedUser) -> bool {
    // Configured users are listed first. Those of a resource, a peer or an import get their keys from there.
    let configuration = accounts.users.first().and_then(|first| first.declared_in.as_ref());
    let may_add_to_others = match &user.declared_in {
        None => visit.may("admin:CreateUser"),
        Some(place) if Some(place) == configuration => visit.is_administrator(),
        Some(_) => return false,
    };
    visit.may("admin:CreateServiceAccount") && (user.name == visit.permissions.user || may_add_to_others)
}

pub async fn change(visit: &Visit<'_>) -> Result<Reply> {
    let (request, back) = request(visit, save_grant(visit).await?)?;
    let answer = visit.client.submit(api::CHANGE_ACCOUNTS, &[], request).await?;
    Ok(match answer.key {
        Some(key) => Reply::result(json!({ "key": key })),
        None => Reply::done(back, "The change was saved."),
    })
}

/// Saves the policy for the bucket that a form grants, and returns its name. An edited one of that name is never replaced.
async fn save_grant(visit: &Visit<'_>) -> Result<Option<String>> {
    let Some((name, document)) = super::keys::grant(visit)? else { return Ok(None) };
    let held = visit.client.call(api::LIST_ACCOUNTS, &[]).await?.policies;
    if !held.iter().any(|it| it.name == name && it.document == document) {
        let request = AccountRequest::AddPolicy { policy: name.clone(), document, replace: false };
        visit.client.submit(api::CHANGE_ACCOUNTS, &[], request).await?;
    }
    Ok(Some(name))
}

/// Converts a form to a request, and returns the page that shows its result.
fn request(visit: &Visit<'_>, granted: Option<String>) -> Result<(AccountRequest, String)> {
    use AccountRequest::*;
    let params = &visit.params;
    let (change, name) = match visit.head.uri.path() {
        "/keys/status" => ("disable-key", String::new()),
        "/keys/delete" => ("remove-key", String::new()),
        _ => (params.text("change"), params.required("name")?.to_owned()),
    };
    let policies = Vec::from_iter(params.all("policy").into_iter().filter(|it| !it.is_empty()).chain(granted));
    let (groups, disabled) = (params.all("group"), params.has("disabled"));
    let access_key = params.text("access_key").to_owned();
    // People expect to log in with their name.
    let login = check_access_key(&name).is_ok().then_some(name.as_str());
    let key = GivenKey {
        access_key: params.typed("access_key").or(login).map(String::from),
        secret_key: params.typed("secret_key").map(|secret| Secret(secret.to_owned())),
        ends_millis: None,
    };
    let user_page = if name.is_empty() { "/keys".into() } else { url("/user", &[("name", &name)]) };
    let (request, back) = match change {
        "add-user" => (AddUser { user: name, policies, groups, key }, "/users"),
        "remove-user" => (RemoveUser { user: name }, "/users"),
        "disable-user" => (DisableUser { user: name, disabled }, &*user_page),
        "attach-user" => (Attach { to: Holder::User(name), policies, groups }, &*user_page),
        "detach-user" => (Detach { from: Holder::User(name), policies, groups }, &*user_page),
        "remove-key" => (RemoveKey { access_key }, &*user_page),
        "disable-key" => (DisableKey { access_key, disabled }, &*user_page),
        "add-group" => (AddGroup { group: name, policies }, "/groups"),
        "remove-group" => (RemoveGroup { group: name }, "/groups"),
        "attach-group" => (Attach { to: Holder::Group(name), policies, groups }, "/groups"),
        "detach-group" => (Detach { from: Holder::Group(name), policies, groups }, "/groups"),
        "add-policy" => (
            AddPolicy { policy: name, document: visit.policy("admin:CreatePolicy")?, replace: params.has("replace") },
            "/policies",
        ),
        "remove-policy" => (RemovePolicy { policy: name }, "/policies"),
        other => return Err(Error::invalid(format!("\"{other}\" is not a change to accounts."))),
    };
    Ok((request, back.to_owned()))
}

pub async fn access(visit: &Visit<'_>) -> Result<Reply> {
    require(visit, "admin:CheckAccess")?;
    let accounts = visit.section("admin:ListUsers", api::LIST_ACCOUNTS, &[]).await;
    let values = json!({
        "accounts": accounts, "name": visit.params.text("name"), "s3_actions": action::named("*"), "admin_actions": action::ADMIN,
    });
    Ok(Reply::Page("access.html", values))
}

pub async fn check_access(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let mut question = AccessQuestion {
        action: params.required("operation")?.to_owned(),
        resource: params.text("resource").trim().trim_start_matches("s3://").to_owned(),
        ..AccessQuestion::default()
    };
    for line in params.text("conditions").lines().filter(|line| !line.trim().is_empty()) {
        let invalid = || Error::invalid(format!("The condition \"{line}\" must have the form aws:SourceIp=10.1.2.3."));
        let (key, value) = line.split_once('=').ok_or_else(invalid)?;
        question.conditions.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    let user = [("user", params.text("name").trim())];
    let decision = visit.client.submit(api::CHECK_ACCESS.untyped(), &user, question).await?;
    Ok(Reply::result(json!({ "decision": decision })))
}
