//! Selects the entries that a request reads or changes, so that its cost does not depend on the others. Pure.
use super::commands::{AccountRequest, Holder, SUGGESTIONS_MAX};
use super::entry::{Id, Kind};
use super::table::Table;
use std::collections::BTreeSet;

/// How many of a user's keys, a group's members and a policy's holders a partial list shows.
const EXAMPLES_MAX: usize = 8;

pub(super) fn of_request(table: &Table, request: &AccountRequest) -> BTreeSet<Id> {
    use AccountRequest::*;
    // The error for an unknown name suggests some that exist.
    let existing = |kind, name: &str| {
        let id = Id::new(kind, name);
        let suggestions = if table.get(&id).is_some() { 0 } else { SUGGESTIONS_MAX + 1 };
        BTreeSet::from_iter(table.of_kind(kind).take(suggestions).chain([id]))
    };
    let mut ids = match request {
        List | Export => BTreeSet::new(),
        Replace { .. } | Adopt { .. } | Follow { .. } | FollowOnly { .. } => return table.ids(),
        AddUser { user, .. } | Inherit { user } => [Id::new(Kind::User, user)].into(),
        RemoveUser { user } | RotateKey { user, .. } => {
            existing(Kind::User, user).into_iter().chain(table.keys_of(Kind::Key, user)).collect()
        }
        DisableUser { user, .. }
        | AddKey { user, .. }
        | Attach { to: Holder::User(user), .. }
        | Detach { from: Holder::User(user), .. } => existing(Kind::User, user),
        AddGroup { group, .. } => [Id::new(Kind::Group, group)].into(),
        RemoveGroup { group } | Attach { to: Holder::Group(group), .. } | Detach { from: Holder::Group(group), .. } => {
            existing(Kind::Group, group)
        }
        AddPolicy { policy, .. } => [Id::new(Kind::Policy, policy)].into(),
        RemovePolicy { policy } => existing(Kind::Policy, policy),
        RemoveKey { access_key } | DisableKey { access_key, .. } => of_key(table, access_key),
    };
    if let AddUser { user, .. } | RemoveUser { user } | Inherit { user } = request {
        ids.extend([Id::COMMON, Id::new(Kind::History, user)]);
    }
    ids
}

/// Returns the keys with this ID, and their users.
pub(super) fn of_key(table: &Table, access_key: &str) -> BTreeSet<Id> {
    table.referring_to(Kind::AccessKey, access_key).flat_map(|id| id.owner().into_iter().chain([id])).collect()
}

/// Returns the entries for [`super::Transaction::list_about`].
pub(super) fn of_names(table: &Table, names: &[&str]) -> BTreeSet<Id> {
    let mut ids = Vec::new();
    for name in names {
        for kind in [Kind::Policy, Kind::Group] {
            ids.extend(table.referring_to(kind, name).take(EXAMPLES_MAX).chain([Id::new(kind, name)]));
        }
        for id in table.referring_to(Kind::AccessKey, name).chain([Id::new(Kind::User, name)]) {
            ids.extend(table.keys_of(Kind::Key, &id.name).take(EXAMPLES_MAX));
            ids.extend([Id::key(Kind::Key, &id.name, &id.name), id]);
        }
    }
    table.with_dependencies(ids)
}
