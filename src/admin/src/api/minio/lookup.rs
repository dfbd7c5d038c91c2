//! Finds accounts under the names that MinIO's clients use, and hides the policies that the store generated.
use super::error::MinioError;
use isthmus_backend::migration::policy::exchange;
use serde_json::{Value, json};
use storage_core::access::canned_actions;
use storage_services::account::{AccountList, Accounts, ListedGroup, ListedKey, ListedUser};

/// Finds a user by name. MinIO names users by their access keys, so an administrator's configured key works too.
pub fn user<'a>(accounts: &'a AccountList, name: &str) -> Result<&'a ListedUser, MinioError> {
    let has_key =
        |user: &&ListedUser| user.unrestricted && user.keys.iter().any(|key| key.access_key == name && !key.is_added);
    let found = accounts.users.iter().find(|user| user.name == name).or_else(|| accounts.users.iter().find(has_key));
    found.ok_or_else(|| MinioError::missing("XMinioAdminNoSuchUser", "user", name))
}

pub fn group<'a>(accounts: &'a AccountList, name: &str) -> Result<&'a ListedGroup, MinioError> {
    let found = accounts.groups.iter().find(|group| group.name == name);
    found.ok_or_else(|| MinioError::missing("XMinioAdminNoSuchGroup", "group", name))
}

pub fn groups_of<'a>(accounts: &'a AccountList, user: &'a ListedUser) -> impl Iterator<Item = &'a ListedGroup> {
    user.groups.iter().filter_map(|name| group(accounts, name).ok())
}

/// Returns the keys that count as a user's service accounts: all but the one that MinIO would call the user itself.
pub fn service_keys(user: &ListedUser) -> impl Iterator<Item = &ListedKey> {
    user.keys.iter().filter(|key| key.is_added || (key.access_key != user.name && !user.unrestricted))
}

pub fn service_key<'a>(
    accounts: &'a AccountList,
    access_key: &str,
) -> Result<(&'a ListedUser, &'a ListedKey), MinioError> {
    let of_user = |user| Some((user, service_keys(user).find(|key| key.access_key == access_key)?));
    let found = accounts.users.iter().find_map(of_user);
    found.ok_or_else(|| MinioError::missing("XMinioInvalidIAMCredentials", "service account", access_key))
}

/// Checks that a policy exists and can be attached.
pub fn policy(accounts: &AccountList, name: &str) -> Result<(), MinioError> {
    let exists = canned_actions(name).is_some() || accounts.policies.iter().any(|policy| policy.name == name);
    let found = (exists && !is_generated(accounts, name)).then_some(());
    found.ok_or_else(|| MinioError::missing("XMinioAdminNoSuchPolicy", "policy", name))
}

/// Returns the names of these policies, without the generated ones.
pub fn visible(accounts: &AccountList, policies: &[String]) -> Vec<String> {
    policies.iter().filter(|name| !is_generated(accounts, name)).cloned().collect()
}

fn is_generated(accounts: &AccountList, name: &str) -> bool {
    accounts.policies.iter().any(|policy| policy.name == name && policy.is_generated)
}

/// Returns the document of any policy in the form that MinIO's clients read.
pub fn document(store: &Accounts, accounts: &AccountList, name: &str) -> Option<Value> {
    let Some(policy) = accounts.policies.iter().find(|policy| policy.name == name) else {
        return canned_actions(name).map(|actions| policy_for_all_resources("Allow", actions));
    };
    Some(exchange::show(&policy.document, store.policy_as_sent(policy)))
}

/// Returns one document with the statements of all policies that apply to a user.
pub fn combined_policy(store: &Accounts, accounts: &AccountList, user: &ListedUser) -> Value {
    if user.unrestricted {
        return policy_for_all_resources("Allow", &["admin:*", "s3:*"]);
    }
    if groups_of(accounts, user).any(|group| accounts.disabling_policy(group).is_some()) {
        return policy_for_all_resources("Deny", &["admin:*", "s3:*"]);
    }
    let names = user.policies.iter().chain(groups_of(accounts, user).flat_map(|group| &group.policies));
    let statements = names.filter_map(|name| document(store, accounts, name)?["Statement"].as_array().cloned());
    with_statements(statements.flatten().collect())
}

/// Builds a policy for all resources. `mc` rejects a statement that mixes admin and S3 actions.
fn policy_for_all_resources(effect: &str, actions: &[&str]) -> Value {
    let (admin, s3): (Vec<&str>, Vec<&str>) = actions.iter().partition(|action| action.starts_with("admin:"));
    let admin = (!admin.is_empty()).then(|| json!({"Effect": effect, "Action": admin}));
    let s3 = (!s3.is_empty()).then(|| json!({"Effect": effect, "Action": s3, "Resource": ["arn:aws:s3:::*"]}));
    with_statements(admin.into_iter().chain(s3).collect())
}

fn with_statements(statements: Vec<Value>) -> Value {
    json!({"Version": "2012-10-17", "Statement": statements})
}
