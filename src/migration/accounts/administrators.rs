//! Reports the imported users whose policies allow `admin:` actions. Pure.
use super::SUBJECT;
use crate::migration::finding::{Finding, quoted};
use crate::migration::policy::admin::OF_ACCOUNTS;
use serde_json::Value;
use storage_engine::access::action;
use storage_engine::account::{AccountList, ManagedAccounts, ManagedUser};

/// How much of the site a policy lets its users administer. Conditions and denials are not considered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Partial,
    Full,
}

/// Names the administrators among `imported`, who can also use the groups and policies in `local`.
pub(super) fn findings(imported: &ManagedAccounts, local: &AccountList) -> Vec<Finding> {
    let names = |reach: Reach| {
        let users = imported.users.iter().filter(|(_, user)| of_user(user, imported, local) == Some(reach));
        quoted(users.map(|(name, _)| name))
    };
    let full = names(Reach::Full).map(|names| {
        let message = format!(
            "these users and their service accounts become administrators of the whole site, because their policies \
            allow managing accounts; to prevent that, change their policies at MinIO or migrate with --no-accounts: {names}"
        );
        Finding::warning("Administrators", SUBJECT, message)
    });
    let partial = names(Reach::Partial).map(|names| {
        let message = format!("these users keep some admin actions, which apply to the whole site: {names}");
        Finding::note("AdminActions", SUBJECT, message)
    });
    full.into_iter().chain(partial).collect()
}

fn of_user(user: &ManagedUser, imported: &ManagedAccounts, local: &AccountList) -> Option<Reach> {
    let of_groups = user.groups.iter().filter_map(|name| match imported.groups.get(name) {
        Some(group) => Some(&group.policies),
        None => local.groups.iter().find(|group| group.name == *name).map(|group| &group.policies),
    });
    of_groups.flatten().chain(&user.policies).filter_map(|name| of_policy(name, imported, local)).max()
}

fn of_policy(name: &str, imported: &ManagedAccounts, local: &AccountList) -> Option<Reach> {
    let existing = local.policies.iter().find(|policy| policy.name == name).map(|policy| &policy.document);
    match (name, imported.policies.get(name).map(|policy| &policy.document).or(existing)) {
        ("consoleAdmin", _) => Some(Reach::Full),
        ("diagnostics", None) => Some(Reach::Partial),
        (_, document) => of_translation(document?),
    }
}

/// Reads a translated policy, which lists every allowed admin action by name.
fn of_translation(document: &Value) -> Option<Reach> {
    let allowing = document["Statement"].as_array()?.iter().filter(|statement| statement["Effect"] == "Allow");
    let names = allowing.filter_map(|statement| statement["Action"].as_array()).flatten().filter_map(Value::as_str);
    let admin = names.filter(|name| action::ADMIN.contains(name));
    admin.map(|name| if OF_ACCOUNTS.contains(&name) { Reach::Full } else { Reach::Partial }).max()
}
