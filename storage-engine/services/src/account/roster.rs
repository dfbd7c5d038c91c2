//! Combines configured and managed accounts into the snapshot that authenticates requests. Pure.
//!
//! If both kinds have an account of the same name, the configured one wins. A managed user (one created at run time) is left
//! out if one of its policies or groups is missing, because the missing policy may have held a Deny.
mod resolve;

use super::commands::{AccountRequest, Holder};
use super::entry::{Id, Kind};
use super::managed::{ManagedAccounts, Secret};
use super::recreated::RecreatedUsers;
use super::session::{Mint, PREFIX, SharedMints};
use super::table::Table;
use crate::config::{Group, PolicySettings, Settings, User, WebIdentity, users_of};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use storage_core::access::{NamedPolicy, Users, canned_policies};

/// The accounts declared in the configuration file, including their secret keys.
#[derive(Clone, Default, PartialEq)]
pub struct Declaration {
    pub users: Vec<User>,
    pub groups: Vec<Group>,
    pub policies: Vec<PolicySettings>,
    pub web_identities: Vec<WebIdentity>,
    /// Secret keys by access key.
    pub secrets: BTreeMap<String, String>,
}

impl Declaration {
    /// Builds the configured accounts from the settings and `secrets`, the secret keys by access key. If the settings define
    /// no users, every key is unrestricted.
    pub fn with_secrets(settings: &Settings, secrets: BTreeMap<String, String>) -> Declaration {
        let users = match settings.users.is_empty() {
            true => secrets.keys().map(|key| User::with_key(key, PathBuf::new())).collect(),
            false => settings.users.clone(),
        };
        let (groups, policies) = (settings.groups.clone(), settings.policies.clone());
        Declaration { users, groups, policies, web_identities: settings.web_identities.clone(), secrets }
    }

    /// Returns an error message if the request would change an account that the configuration file defines, or a built-in
    /// policy. `place` is the name of that file.
    pub fn forbids(&self, request: &AccountRequest, made: &ManagedAccounts, place: &str) -> Option<String> {
        let (what, name) = match request {
            AccountRequest::List
            | AccountRequest::Export
            | AccountRequest::Inherit { .. }
            | AccountRequest::Replace { .. }
            | AccountRequest::Adopt { .. }
            | AccountRequest::Follow { .. }
            | AccountRequest::FollowOnly { .. } => return None,
            AccountRequest::AddUser { user, .. }
            | AccountRequest::RemoveUser { user }
            | AccountRequest::DisableUser { user, .. }
            | AccountRequest::AddKey { user, .. }
            | AccountRequest::RotateKey { user, .. }
            | AccountRequest::Attach { to: Holder::User(user), .. }
            | AccountRequest::Detach { from: Holder::User(user), .. } => ("user", user),
            AccountRequest::AddGroup { group, .. }
            | AccountRequest::RemoveGroup { group }
            | AccountRequest::Attach { to: Holder::Group(group), .. }
            | AccountRequest::Detach { from: Holder::Group(group), .. } => ("group", group),
            AccountRequest::AddPolicy { policy, .. } | AccountRequest::RemovePolicy { policy } => ("policy", policy),
            AccountRequest::RemoveKey { access_key } | AccountRequest::DisableKey { access_key, .. } => {
                ("access key", access_key)
            }
        };
        // A managed account of the same name may exist from earlier, and may be removed.
        let is_made = match request {
            AccountRequest::RemoveUser { user } => made.users.contains_key(user),
            AccountRequest::RemoveGroup { group } => made.groups.contains_key(group),
            AccountRequest::RemovePolicy { policy } => made.policies.contains_key(policy),
            AccountRequest::RemoveKey { access_key } => made.has_key(access_key),
            _ => false,
        };
        let is_declared = match what {
            _ if is_made => false,
            "user" => self.has_user(name),
            "group" => self.groups.iter().any(|group| group.name == *name),
            "policy" if canned_policies().any(|canned| canned == name) => {
                return Some(format!("policy {name:?} is built in and cannot be changed; choose another name"));
            }
            "policy" => self.policies.iter().any(|policy| policy.name == *name),
            _ => self.has_key(name),
        };
        is_declared.then(|| format!("the {what} {name} is declared in {place}; change it there"))
    }

    /// Returns the names of the configured users, groups and policies.
    pub(super) fn ids(&self) -> BTreeSet<Id> {
        (self.users.iter().map(|user| Id::new(Kind::User, &user.name)))
            .chain(self.groups.iter().map(|group| Id::new(Kind::Group, &group.name)))
            .chain(self.policies.iter().map(|policy| Id::new(Kind::Policy, &policy.name)))
            .collect()
    }

    pub(super) fn has_user(&self, name: &str) -> bool {
        self.users.iter().any(|user| user.name == name)
    }

    pub(super) fn has_key(&self, access_key: &str) -> bool {
        self.users.iter().flat_map(|user| &user.keys).any(|key| key.access_key == access_key)
    }
}

/// A snapshot of all users and access keys that may sign requests.
#[derive(Clone, Default)]
pub struct Roster {
    pub users: Users,
    keys: RedBlackTreeMapSync<String, Key>,
    pub web_identities: Vec<WebIdentity>,
    /// The generator of temporary credentials, or `None` until the first session is issued.
    pub mint: Option<Mint>,
    pub(super) shared_mints: SharedMints,
    /// Messages about the managed accounts that are invalid or conflict with the configuration.
    pub misfits: Vec<String>,
    pub recreated: Arc<RecreatedUsers>,
    disabled: RedBlackTreeSetSync<String>,
    groups: RedBlackTreeMapSync<String, Vec<Arc<NamedPolicy>>>,
    /// Why each managed account that was left out cannot be used.
    pub(super) problems: RedBlackTreeMapSync<Id, String>,
    administrator_keys: RedBlackTreeSetSync<String>,
    configured: Arc<BTreeSet<Id>>,
    configured_keys: RedBlackTreeSetSync<String>,
}

/// A key that signs requests.
struct Key {
    secret: String,
    /// When the key was created, in Unix milliseconds, or 0 for a key in the configuration or in a resource.
    created_millis: u64,
    /// When the key expires, in Unix milliseconds.
    ends_millis: Option<u64>,
}

impl Roster {
    /// Builds the snapshot, resolving the policies of each user and the secret of each access key.
    ///
    /// # Errors
    /// One message for each problem in the configured accounts. Problems in managed accounts are reported in
    /// [`misfits`](Self::misfits) instead.
    pub fn new(declared: &Declaration, made: &ManagedAccounts) -> Result<Roster, Vec<String>> {
        let table = Table::of(made.clone());
        Ok(Roster::of_configuration(declared)?.updated(&table, table.ids()))
    }

    /// Builds the snapshot of the configured accounts alone.
    pub(super) fn of_configuration(declared: &Declaration) -> Result<Roster, Vec<String>> {
        let users = users_of(&declared.users, &declared.groups, &declared.policies)?;
        let groups = declared.groups.iter().filter_map(|it| Some((it.name.clone(), users.policies(&it.policies)?)));
        let mut roster = Roster {
            groups: groups.collect(),
            users,
            web_identities: declared.web_identities.clone(),
            disabled: declared.users.iter().filter(|user| user.disabled).map(|user| user.name.clone()).collect(),
            configured: Arc::new(declared.ids()),
            ..Roster::default()
        };
        for key in declared.users.iter().flat_map(|user| &user.keys) {
            roster.configured_keys.insert_mut(key.access_key.clone());
            if let Some(secret) = declared.secrets.get(&key.access_key).cloned() {
                roster.activate(&key.access_key, Key { secret, created_millis: 0, ends_millis: key.expires_millis });
            }
        }
        Ok(roster)
    }

    /// Whether some valid key may create users and attach policies.
    pub(super) fn has_administrator(&self, now_millis: u64) -> bool {
        self.administrator_keys.iter().any(|key| self.secret_of_key(key, now_millis).is_some())
    }

    pub(super) fn is_disabled(&self, user: &str) -> bool {
        self.disabled.contains(user)
    }

    /// Returns a value that identifies an access key. It changes if the key is recreated, gets another secret or passes to
    /// another user.
    pub(super) fn key_identity(&self, access_key: &str) -> Option<Secret> {
        let (key, user) = self.keys.get(access_key).zip(self.users.by_key(access_key))?;
        Some(Secret(format!("{} {:?} {}", key.created_millis, user.name, key.secret)))
    }

    /// Returns the secret key for an access key, or `None` if the key is unknown or expired, or its user is disabled. For
    /// temporary credentials it does not validate the session; [`Roster::signer`] does that.
    pub fn secret(&self, access_key: &str, now_millis: u64) -> Option<String> {
        let of_session = || {
            let own = self.mint.as_ref().filter(|_| access_key.starts_with(PREFIX))?;
            Some(self.shared_mints.mint(own, access_key).secret_key(access_key))
        };
        self.secret_of_key(access_key, now_millis).map(str::to_owned).or_else(of_session)
    }

    /// Returns when an access key expires, in Unix milliseconds, or `None` if it never does.
    pub fn ends(&self, access_key: &str) -> Option<u64> {
        self.keys.get(access_key)?.ends_millis
    }

    /// Returns the secret key for a user's long-term access key. Returns `None` for temporary credentials, for an unknown or
    /// expired key, and if the user is disabled.
    pub fn secret_of_key(&self, access_key: &str, now_millis: u64) -> Option<&str> {
        let key = self.keys.get(access_key)?;
        key.ends_millis.is_none_or(|ends| now_millis < ends).then_some(&key.secret)
    }
}
