//! Reports the imported users whose policies allow `admin:` actions, or who can come to own buckets. Pure.
use super::SUBJECT;
use crate::migration::finding::{Finding, quoted};
use crate::migration::policy::admin::OF_ACCOUNTS;
use serde_json::Value;
use storage_core::access::action;
use storage_services::account::{AccountList, ManagedAccounts, ManagedUser};

/// How much of the site a policy lets its users administer. Conditions and denials are not considered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Partial,
    Full,
}

/// Names the administrators among `imported`, who can also use the groups and policies in `local`.
pub(super) fn findings(imported: &ManagedAccounts, local: &AccountList) -> Vec<Finding> {
    let names = |reach: Reach| {
        let users = imported.users.iter().filter(|(_, user)| reach_of_user(user, imported, local) == Some(reach));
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
    let may = |user, action| policies_of(user, imported, local).any(|name| allows(name, imported, local, action));
    let owners =
        imported.users.iter().filter(|(_, user)| may(user, "s3:CreateBucket") && !may(user, "s3:PutBucketPolicy"));
    let owners = quoted(owners.map(|(name, _)| name)).map(|names| {
        let message = format!(
            "unlike at MinIO, these users own the buckets that they create here, and can write to them and make them public; \
            to prevent that, add a Deny to their policies: {names}"
        );
        Finding::warning("BucketOwners", SUBJECT, message)
    });
    full.into_iter().chain(partial).chain(owners).collect()
}

/// Whether a policy allows an S3 action on any resource.
fn allows(name: &str, imported: &ManagedAccounts, local: &AccountList, action: &str) -> bool {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == action, |start| action.starts_with(start));
    let is_full = matches!(name, "readwrite" | "consoleAdmin");
    document_of(name, imported, local).map_or(is_full, |document| allowed_actions(document).any(matches))
}

fn reach_of_user(user: &ManagedUser, imported: &ManagedAccounts, local: &AccountList) -> Option<Reach> {
    policies_of(user, imported, local).filter_map(|name| reach_of_policy(name, imported, local)).max()
}

fn policies_of<'a>(
    user: &'a ManagedUser,
    imported: &'a ManagedAccounts,
    local: &'a AccountList,
) -> impl Iterator<Item = &'a String> {
    let of_groups = user.groups.iter().filter_map(|name| match imported.groups.get(name) {
        Some(group) => Some(&group.policies),
        None => local.groups.iter().find(|group| group.name == *name).map(|group| &group.policies),
    });
    of_groups.flatten().chain(&user.policies)
}

fn document_of<'a>(name: &str, imported: &'a ManagedAccounts, local: &'a AccountList) -> Option<&'a Value> {
    let existing = || local.policies.iter().find(|policy| policy.name == name).map(|policy| &policy.document);
    imported.policies.get(name).map(|policy| &policy.document).or_else(existing)
}

fn allowed_actions(document: &Value) -> impl Iterator<Item = &str> {
    let allowing =
        document["Statement"].as_array().into_iter().flatten().filter(|statement| statement["Effect"] == "Allow");
    allowing.filter_map(|statement| statement["Action"].as_array()).flatten().filter_map(Value::as_str)
}

fn reach_of_policy(name: &str, imported: &ManagedAccounts, local: &AccountList) -> Option<Reach> {
    match (name, document_of(name, imported, local)) {
        ("consoleAdmin", _) => Some(Reach::Full),
        ("diagnostics", None) => Some(Reach::Partial),
        (_, document) => reach_of_translation(document?),
    }
}

/// Reads a translated policy, which lists every allowed admin action by name.
fn reach_of_translation(document: &Value) -> Option<Reach> {
    let admin = allowed_actions(document).filter(|name| action::ADMIN.contains(name));
    admin.map(|name| if OF_ACCOUNTS.contains(&name) { Reach::Full } else { Reach::Partial }).max()
}
