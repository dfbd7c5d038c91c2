//! Decides whether each StoreUser works, from the accounts that the store lists. Pure.
use super::SOURCE;
use isthmus_backend::{AccountRequest, Error};
use isthmus_rule::StoreUserDoc;
use std::collections::BTreeMap;
use storage_services::account::AccountList;

/// The result of applying one StoreUser to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserState {
    Active,
    /// The user does not work as declared, with a reason code and a message.
    Rejected(&'static str, String),
    /// The store did not answer.
    Unknown(String),
}

/// The result for each StoreUser by name, with the version of the resource that it concerns.
pub type UserStates = BTreeMap<String, (StoreUserDoc, UserState)>;

/// Returns the states of `users`, given the request that was sent for them and the accounts that the store listed afterwards.
pub(super) fn states_of_users(
    users: Vec<StoreUserDoc>,
    sent: &AccountRequest,
    listed: &Result<AccountList, Error>,
) -> UserStates {
    let is_sent = |name| matches!(sent, AccountRequest::Replace { accounts, .. } if accounts.users.contains_key(&name));
    // The store gives an access key to the first user that has it.
    let users_last_first = listed.iter().flat_map(|listed| listed.users.iter().rev());
    let keys = users_last_first.flat_map(|user| user.keys.iter().map(move |key| (key, user)));
    let owners = keys.filter(|(key, _)| !key.disabled).map(|(key, user)| (&*key.access_key, &*user.name)).collect();
    let entry = |user: StoreUserDoc| {
        let state = match listed {
            _ if !is_sent(user.name.clone()) => {
                UserState::Rejected("SecretNotFound", "cannot read accessKeyId and secretAccessKey as text".into())
            }
            Ok(listed) => state_of_user(&user.name, listed, &owners),
            Err(Error::Invalid(why)) => UserState::Rejected("RejectedByStore", why.clone()),
            Err(error) => UserState::Unknown(error.to_string()),
        };
        (user.name.clone(), (user, state))
    };
    users.into_iter().map(entry).collect()
}

/// Returns the state of one user. `owners` has the name of each access key's user.
fn state_of_user(name: &str, listed: &AccountList, owners: &BTreeMap<&str, &str>) -> UserState {
    let Some(user) = listed.users.iter().find(|user| user.name == name) else {
        return UserState::Unknown("the store does not list the user".into());
    };
    if user.declared_in.as_deref() != Some(SOURCE) {
        let message = format!("the store's configuration also has a user {name}; rename one");
        return UserState::Rejected("NameInUse", message);
    }
    if let Err(problems) = listed.access_of(name) {
        return UserState::Rejected("InvalidPermissions", problems.join("; "));
    }
    let mut keys = user.keys.iter().filter_map(|key| owners.get_key_value(&*key.access_key));
    match keys.find(|(_, owner)| **owner != name) {
        Some((key, owner)) => {
            UserState::Rejected("AccessKeyInUse", format!("access key {key} belongs to user {owner}; choose another"))
        }
        None => UserState::Active,
    }
}
