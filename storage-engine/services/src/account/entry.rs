//! Splits the managed accounts into entries, which are stored, compared and sent one by one. Pure.
use super::added_keys::AddedKeys;
use super::history::NameHistory;
use super::ledger::Slot;
use super::managed::{ManagedAccounts, ManagedGroup, ManagedKey, ManagedPolicy, ManagedUser};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::mem::take;

/// The kind of an entry. Each kind depends only on earlier ones. The names are stored and sent to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// The one entry for the state that belongs to no particular account.
    Common,
    History,
    Policy,
    Group,
    /// A configured user who was given keys at run time.
    ConfiguredUser,
    User,
    AddedKey,
    Key,
    /// An access key ID, which the keys that have it refer to. It has no entry of its own.
    AccessKey,
}

/// Identifies an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Id {
    pub kind: Kind,
    /// The account's name or, for a key, that of its user.
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub access_key: String,
}

impl Id {
    pub const COMMON: Id = Id { kind: Kind::Common, name: String::new(), access_key: String::new() };

    pub fn new(kind: Kind, name: &str) -> Id {
        Id::key(kind, name, "")
    }

    pub fn key(kind: Kind, user: &str, access_key: &str) -> Id {
        Id { kind, name: user.to_owned(), access_key: access_key.to_owned() }
    }

    /// Returns the user of a key.
    pub fn owner(&self) -> Option<Id> {
        match self.kind {
            Kind::Key => Some(Id::new(Kind::User, &self.name)),
            Kind::AddedKey => Some(Id::new(Kind::ConfiguredUser, &self.name)),
            _ => None,
        }
    }
}

/// One part of the managed accounts. Users come without their keys, because one user can have thousands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    Common(Box<ManagedAccounts>),
    History(NameHistory),
    Policy(ManagedPolicy),
    Group(ManagedGroup),
    ConfiguredUser(AddedKeys),
    User(ManagedUser),
    Key(ManagedKey),
    /// The ledger's slot for an account. It occurs only in the stored log.
    Shared(Box<Slot>),
}

impl Entry {
    /// Returns the policies, groups and access key ID that this entry names.
    pub fn references(&self) -> Vec<Id> {
        let ids = |kind, names: &[String]| Vec::from_iter(names.iter().map(|name| Id::new(kind, name)));
        match self {
            Entry::Group(group) => ids(Kind::Policy, &group.policies),
            Entry::User(user) => [ids(Kind::Policy, &user.policies), ids(Kind::Group, &user.groups)].concat(),
            Entry::Key(key) => (key.restriction.iter().map(|restriction| Id::new(Kind::Policy, &restriction.policy)))
                .chain([Id::new(Kind::AccessKey, &key.access_key)])
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the source that manages a user, group or policy.
    pub fn source(&self) -> Option<&str> {
        match self {
            Entry::Policy(policy) => policy.from.as_deref(),
            Entry::Group(group) => group.from.as_deref(),
            Entry::User(user) => user.from.as_deref(),
            _ => None,
        }
    }
}

impl NameHistory {
    /// Returns the history in an entry, or an empty one.
    pub fn of(entry: Option<&Entry>) -> NameHistory {
        if let Some(Entry::History(history)) = entry { history.clone() } else { NameHistory::default() }
    }
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("accounts have only maps with string keys")
}

pub(super) fn split(mut accounts: ManagedAccounts) -> BTreeMap<Id, Entry> {
    let mut all = BTreeMap::new();
    let keys = |kind, user: &str, mut keys: Vec<ManagedKey>| {
        // Earlier releases let a user have an access key twice. The first enabled one was in use.
        keys.sort_by_key(ManagedKey::is_disabled);
        Vec::from_iter(keys.into_iter().rev().map(|key| (Id::key(kind, user, &key.access_key), Entry::Key(key))))
    };
    for (name, policy) in take(&mut accounts.policies) {
        all.insert(Id::new(Kind::Policy, &name), Entry::Policy(policy));
    }
    for (name, group) in take(&mut accounts.groups) {
        all.insert(Id::new(Kind::Group, &name), Entry::Group(group));
    }
    for (name, mut user) in take(&mut accounts.users) {
        all.extend(keys(Kind::Key, &name, take(&mut user.keys)));
        all.insert(Id::new(Kind::User, &name), Entry::User(user));
    }
    for (name, mut user) in take(&mut accounts.added_keys) {
        all.extend(keys(Kind::AddedKey, &name, take(&mut user.keys)));
        all.insert(Id::new(Kind::ConfiguredUser, &name), Entry::ConfiguredUser(user));
    }
    for (name, history) in accounts.history.take_names() {
        all.insert(Id::new(Kind::History, &name), Entry::History(history));
    }
    if accounts != ManagedAccounts::default() {
        all.insert(Id::COMMON, Entry::Common(Box::new(accounts)));
    }
    all
}

/// The inverse of [`split`], for entries in the order of their IDs. Each user's keys are sorted by age.
pub(super) fn join<'a>(entries: impl IntoIterator<Item = (&'a Id, &'a Entry)>) -> ManagedAccounts {
    let mut all = ManagedAccounts::default();
    for (id, entry) in entries {
        let name = id.name.clone();
        match entry.clone() {
            Entry::Shared(_) => {}
            Entry::Common(common) => all = *common,
            Entry::History(history) => all.history.insert_name(name, history),
            Entry::Policy(policy) => _ = all.policies.insert(name, policy),
            Entry::Group(group) => _ = all.groups.insert(name, group),
            Entry::ConfiguredUser(user) => _ = all.added_keys.insert(name, user),
            Entry::User(user) => _ = all.users.insert(name, user),
            Entry::Key(key) if id.kind == Kind::Key => _ = all.users.get_mut(&name).map(|user| user.keys.push(key)),
            Entry::Key(key) => _ = all.added_keys.get_mut(&name).map(|user| user.keys.push(key)),
        }
    }
    let added = all.added_keys.values_mut().map(|user| &mut user.keys);
    for keys in all.users.values_mut().map(|user| &mut user.keys).chain(added) {
        keys.sort_by_key(|key| key.made_millis);
    }
    all
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Id { kind, name, access_key } = self;
        match kind {
            Kind::Common => write!(f, "account settings"),
            Kind::Policy => write!(f, "policy {name}"),
            Kind::Group => write!(f, "group {name}"),
            Kind::History | Kind::ConfiguredUser | Kind::User => write!(f, "user {name}"),
            Kind::AddedKey | Kind::Key => write!(f, "access key {access_key} of the user {name}"),
            Kind::AccessKey => write!(f, "access key {name}"),
        }
    }
}
