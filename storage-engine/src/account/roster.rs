//! Combines configured and managed accounts into the snapshot that authenticates requests. Pure.
//!
//! If both kinds have an account of the same name, the configured one wins. A managed user (one created at run time) is left
//! out if one of its policies or groups is missing, because the missing policy may have held a Deny.
use super::commands::{AccountRequest, Holder};
use super::managed::{KeyRestriction, ManagedAccounts, ManagedKey, ManagedUser, Secret};
use super::recreated::RecreatedUsers;
use super::session::{Mint, PREFIX};
use crate::access::{Owner, Policy, Users, canned_policies};
use crate::config::{AccessKey, Group, PolicySettings, Settings, User, WebIdentity, users_of};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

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
        // One of the same name can have been made before. It may go.
        let is_made = match request {
            AccountRequest::RemoveUser { user } => made.users.contains_key(user),
            AccountRequest::RemoveGroup { group } => made.groups.contains_key(group),
            AccountRequest::RemovePolicy { policy } => made.policies.contains_key(policy),
            AccountRequest::RemoveKey { access_key } => made.has_key(access_key),
            _ => false,
        };
        let is_declared = match what {
            _ if is_made => false,
            "user" => self.users.iter().any(|user| user.name == *name),
            "group" => self.groups.iter().any(|group| group.name == *name),
            "policy" if canned_policies().any(|canned| canned == name) => {
                return Some(format!("policy {name:?} is built in and cannot be changed; choose another name"));
            }
            "policy" => self.policies.iter().any(|policy| policy.name == *name),
            _ => self.has_key(name),
        };
        is_declared.then(|| format!("the {what} {name} is declared in {place}; change it there"))
    }

    fn has_key(&self, access_key: &str) -> bool {
        self.users.iter().flat_map(|user| &user.keys).any(|key| key.access_key == access_key)
    }
}

/// A snapshot of all users and access keys that may sign requests.
#[derive(Default)]
pub struct Roster {
    pub users: Users,
    keys: BTreeMap<String, Key>,
    pub web_identities: Vec<WebIdentity>,
    /// The generator of temporary credentials, or `None` until the first session is issued.
    pub mint: Option<Mint>,
    /// One message for each managed account that is invalid or conflicts with the configuration.
    pub misfits: Vec<String>,
    pub(crate) recreated: Arc<RecreatedUsers>,
    disabled: BTreeSet<String>,
}

/// A key that signs requests.
struct Key {
    secret: String,
    /// 0 for a key in the configuration or in a resource.
    created_millis: u64,
    /// Unix milliseconds from which on it is refused.
    ends_millis: Option<u64>,
}

impl Roster {
    /// Builds the snapshot, resolving the policies of each user and the secret of each access key.
    ///
    /// # Errors
    /// One message for each problem in the configured accounts. Problems in managed accounts are reported in
    /// [`misfits`](Self::misfits) instead.
    pub fn new(declared: &Declaration, made: &ManagedAccounts) -> Result<Roster, Vec<String>> {
        let mut fitting = Fitting::of(declared);
        fitting.add(made);
        let Fitting { users, groups, policies, secrets, restricted, misfits } = fitting;
        let mut found = users_of(&users, &groups, &policies)?;
        for (access_key, policy) in &restricted {
            found.restrict_key(access_key, policy);
        }
        let enabled = users.iter().filter(|user| !user.disabled).flat_map(|user| &user.keys);
        let managed = made.keys().filter(|key| !declared.secrets.contains_key(&key.access_key));
        let created: BTreeMap<&str, u64> = managed.map(|key| (key.access_key.as_str(), key.made_millis)).collect();
        let key = |key: &AccessKey| {
            let secret = secrets.get(&key.access_key)?.clone();
            let created_millis = created.get(key.access_key.as_str()).copied().unwrap_or_default();
            Some((key.access_key.clone(), Key { secret, created_millis, ends_millis: key.expires_millis }))
        };
        Ok(Roster {
            users: found,
            keys: enabled.filter_map(key).collect(),
            web_identities: declared.web_identities.clone(),
            mint: made.session_secret.clone().map(Mint::new),
            misfits,
            recreated: Arc::new(RecreatedUsers(made.history.recreated.clone())),
            disabled: users.iter().filter(|user| user.disabled).map(|user| user.name.clone()).collect(),
        })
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
        let of_session = || Some(self.mint.as_ref()?.secret_key(access_key)).filter(|_| access_key.starts_with(PREFIX));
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

/// The configured accounts, plus the managed accounts that are valid and do not conflict with them.
struct Fitting {
    users: Vec<User>,
    groups: Vec<Group>,
    policies: Vec<PolicySettings>,
    secrets: BTreeMap<String, String>,
    /// The name of the policy of each restricted access key.
    restricted: BTreeMap<String, String>,
    misfits: Vec<String>,
}

impl Fitting {
    fn of(declared: &Declaration) -> Fitting {
        let Declaration { users, groups, policies, secrets, .. } = declared.clone();
        Fitting { users, groups, policies, secrets, restricted: BTreeMap::new(), misfits: Vec::new() }
    }

    fn add(&mut self, made: &ManagedAccounts) {
        self.misfits.extend(made.followed.values().flat_map(|peer| peer.left_out.clone()));
        let twice = |what: &str, name: &str| {
            format!(
                "the {what} {name} exists both in the store and in the configuration, which takes precedence; remove one"
            )
        };
        let mut policies: BTreeSet<String> = canned_policies().map(str::to_owned).collect();
        policies.extend(self.policies.iter().map(|policy| policy.name.clone()));
        for (name, policy) in &made.policies {
            match Policy::parse(&policy.document, Owner::Users) {
                _ if policies.contains(name) => self.misfits.push(twice("policy", name)),
                Ok(_) => {
                    policies.insert(name.clone());
                    self.policies.push(PolicySettings { name: name.clone(), document: policy.document.clone() });
                }
                Err(why) => self.misfits.push(format!("the policy {name}: {why}")),
            }
        }
        let lacking = |of: String, names: &[String]| {
            let absent = names.iter().find(|name| !policies.contains(*name))?;
            Some(format!("{of} has the policy {absent}, which does not exist"))
        };
        let mut groups: BTreeSet<String> = self.groups.iter().map(|group| group.name.clone()).collect();
        for (name, group) in &made.groups {
            if groups.contains(name) {
                self.misfits.push(twice("group", name));
            } else if let Some(why) = lacking(format!("the group {name}"), &group.policies) {
                self.misfits.push(why);
            } else {
                groups.insert(name.clone());
                self.groups.push(Group { name: name.clone(), policies: group.policies.clone() });
            }
        }
        for (name, added) in &made.added_keys {
            if let Some(index) = self.users.iter().position(|user| user.name == *name) {
                let keys = self.add_keys(name, &added.keys, &policies);
                self.users[index].keys.extend(keys);
            }
        }
        let names: BTreeSet<String> = self.users.iter().map(|user| user.name.clone()).collect();
        for (name, user) in &made.users {
            let absent = user.groups.iter().find(|group| !groups.contains(*group));
            if names.contains(name) {
                self.misfits.push(twice("user", name));
            } else if let Some(why) = lacking(format!("the user {name}"), &user.policies) {
                self.misfits.push(why);
            } else if let Some(group) = absent {
                self.misfits.push(format!("the user {name} is in the group {group}, which does not exist"));
            } else {
                self.add_user(name, user, &policies);
            }
        }
    }

    /// Records the secrets and restrictions of the usable keys of the user `name`, and returns those keys.
    fn add_keys(&mut self, name: &str, managed: &[ManagedKey], policies: &BTreeSet<String>) -> Vec<AccessKey> {
        let mut keys = Vec::new();
        for key in managed.iter().filter(|key| !key.is_disabled()) {
            let access_key = &key.access_key;
            if self.secrets.contains_key(access_key) {
                self.misfits.push(format!(
                    "the access key {access_key} of the user {name} is already in use; choose another access key"
                ));
                continue;
            }
            if let Some(KeyRestriction { policy, .. }) = &key.restriction {
                if !policies.contains(policy) {
                    self.misfits
                        .push(format!("the access key {access_key} has the policy {policy}, which does not exist"));
                    continue;
                }
                self.restricted.insert(access_key.clone(), policy.clone());
            }
            self.secrets.insert(access_key.clone(), key.secret_key.0.clone());
            keys.push(AccessKey {
                access_key: access_key.clone(),
                secret_key_file: PathBuf::new(),
                expires_millis: key.ends_millis,
            });
        }
        keys
    }

    fn add_user(&mut self, name: &str, user: &ManagedUser, policies: &BTreeSet<String>) {
        let keys = self.add_keys(name, &user.keys, policies);
        self.users.push(User {
            name: name.to_owned(),
            keys,
            policies: Some(user.policies.clone()),
            groups: user.groups.clone(),
            disabled: user.disabled,
            ..User::default()
        });
    }
}
