//! Requests that change the managed accounts (users, groups and policies created at run time), and the code that applies
//! them. Pure.
use super::list::AccountList;
use super::managed::{ManagedAccounts, ManagedGroup, ManagedKey, ManagedUser, Secret};
use super::roster::Declaration;
use super::source::Source;
use crate::config::SECRET_BYTES_MIN;
use anyhow::{Context, anyhow, bail, ensure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// How many existing names the error for an unknown name lists.
pub(super) const SUGGESTIONS_MAX: usize = 10;

/// A request to list or change the store's users, groups, policies and access keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AccountRequest {
    /// Lists all users, groups and policies, without secret keys.
    List,
    /// Exports the accounts created with the CLI, including secret keys, for [`AccountRequest::Replace`] at another store.
    Export,
    /// Replaces all accounts that previously came from the source `from` with `accounts`.
    Replace {
        from: String,
        accounts: ManagedAccounts,
        /// The users from this source to leave unchanged. If `None`, any invalid or conflicting account fails the request. If
        /// `Some`, the valid accounts are applied, and they overwrite accounts of the same name that were created with the
        /// CLI.
        #[serde(default)]
        kept: Option<Vec<String>>,
    },
    /// Turns the accounts that came from the source `from` into accounts of this store, which the CLI can change.
    Adopt {
        from: String,
    },
    /// Applies the accounts that a peer exported, replacing those previously replicated from that peer.
    Follow {
        peer: String,
        accounts: ManagedAccounts,
    },
    /// Removes the replicated accounts of every peer that is not listed.
    FollowOnly {
        peers: Vec<String>,
    },
    AddUser {
        user: String,
        policies: Vec<String>,
        groups: Vec<String>,
        key: GivenKey,
    },
    RemoveUser {
        user: String,
    },
    /// Disables or re-enables a user.
    DisableUser {
        user: String,
        disabled: bool,
    },
    /// Gives a user the buckets and grants of earlier users of the same name.
    Inherit {
        user: String,
    },
    AddGroup {
        group: String,
        policies: Vec<String>,
    },
    RemoveGroup {
        group: String,
    },
    AddPolicy {
        policy: String,
        document: Value,
        /// Whether to overwrite an existing policy of the same name.
        replace: bool,
    },
    RemovePolicy {
        policy: String,
    },
    /// Attaches policies and groups to a user, or policies to a group.
    Attach {
        to: Holder,
        policies: Vec<String>,
        groups: Vec<String>,
    },
    /// Detaches policies and groups from a user, or policies from a group.
    Detach {
        from: Holder,
        policies: Vec<String>,
        groups: Vec<String>,
    },
    AddKey {
        user: String,
        key: GivenKey,
    },
    /// Adds an access key, and makes the user's other keys expire after a grace period.
    RotateKey {
        user: String,
        key: GivenKey,
        overlap_millis: u64,
    },
    RemoveKey {
        access_key: String,
    },
    DisableKey {
        access_key: String,
        disabled: bool,
    },
}

/// The user or group that policies are attached to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Holder {
    User(String),
    Group(String),
}

/// An access key to create. A missing key ID or secret key is generated randomly.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GivenKey {
    pub access_key: Option<String>,
    pub secret_key: Option<Secret>,
    /// When the key expires, in Unix milliseconds. `None` means never.
    pub ends_millis: Option<u64>,
}

/// The response to an [`AccountRequest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccountAnswer {
    /// The access key that was created, if any. Its secret key is shown only this once.
    pub key: Option<NewKey>,
    /// The result of [`AccountRequest::List`].
    pub accounts: Option<AccountList>,
    /// The result of [`AccountRequest::Export`].
    pub export: Option<ManagedAccounts>,
}

/// A newly created access key, with its secret key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewKey {
    pub user: String,
    pub access_key: String,
    pub secret_key: Secret,
}

/// Random values for a request that creates an access key or a user: the key ID, the secret key and the user ID.
pub struct Dice {
    pub access_key: String,
    pub secret_key: String,
    pub user_id: String,
}

impl GivenKey {
    /// Validates the secret and the expiry time, and fills in what is missing. Returns the key as stored and as shown.
    pub(super) fn complete(self, user: &str, dice: Dice, now_millis: u64) -> anyhow::Result<(ManagedKey, NewKey)> {
        let access_key = self.access_key.unwrap_or(dice.access_key);
        let secret_key = self.secret_key.unwrap_or(Secret(dice.secret_key));
        check_key(Some(&secret_key), self.ends_millis, now_millis)?;
        let key = ManagedKey {
            access_key: access_key.clone(),
            secret_key: secret_key.clone(),
            made_millis: now_millis,
            ends_millis: self.ends_millis,
            ..ManagedKey::default()
        };
        Ok((key, NewKey { user: user.to_owned(), access_key, secret_key }))
    }
}

/// Validates a new secret key and a new expiry time.
pub(super) fn check_key(secret_key: Option<&Secret>, ends_millis: Option<u64>, now_millis: u64) -> anyhow::Result<()> {
    let is_short = secret_key.is_some_and(|secret| secret.0.len() < SECRET_BYTES_MIN);
    ensure!(!is_short, "a secret key must have at least {SECRET_BYTES_MIN} bytes");
    ensure!(ends_millis.is_none_or(|it| now_millis < it), "the key's expiry time is in the past; choose a later one");
    Ok(())
}

impl ManagedAccounts {
    /// Applies a request to the managed accounts, and returns the access key that it created, if any. `roster` validates the
    /// references between users, groups and policies afterwards.
    ///
    /// # Errors
    /// A message for the operator that says why the request was rejected.
    pub fn change(&mut self, request: AccountRequest, dice: Dice, now_millis: u64) -> Result<Option<NewKey>, String> {
        self.change_with(&Declaration::default(), request, dice, now_millis).map_err(|why| why.to_string())
    }

    /// Like [`ManagedAccounts::change`], and keeps the accounts of other sites apart from those in `declared`.
    pub(super) fn change_with(
        &mut self,
        declared: &Declaration,
        request: AccountRequest,
        dice: Dice,
        now_millis: u64,
    ) -> anyhow::Result<Option<NewKey>> {
        match request {
            AccountRequest::List | AccountRequest::Export => {}
            AccountRequest::Replace { from, mut accounts, kept } => {
                if Source::of(Some(&from)) == Source::OtherSite {
                    self.localize(declared, &from, &mut accounts);
                }
                self.replace(&from, accounts, kept)?;
            }
            AccountRequest::Adopt { from } => self.adopt(declared, &from),
            AccountRequest::Follow { peer, accounts } => self.follow(declared, &peer, accounts),
            AccountRequest::FollowOnly { peers } => self.follow_only(&peers),
            AccountRequest::AddUser { user, policies, groups, key } => {
                check_name("user", &user)?;
                let exists = self.users.contains_key(&user);
                ensure!(!exists, "user {user:?} already exists; change it with `user attach` or `key add`");
                let id = Some(dice.user_id.clone());
                self.users.insert(user.clone(), ManagedUser { policies, groups, id, ..ManagedUser::default() });
                return self.add_key(user, key, dice, now_millis).map(Some);
            }
            AccountRequest::RemoveUser { user } => {
                self.user(&user)?;
                self.users.remove(&user);
            }
            AccountRequest::DisableUser { user, disabled } => self.user(&user)?.disabled = disabled,
            AccountRequest::Inherit { user } => {
                let unknown = || anyhow!("no earlier user named {user:?} is recorded, so there is nothing to inherit");
                // The namesakes that only the marks of object ACLs reveal are not recorded anywhere.
                let exists = declared.has_user(&user) || self.users.contains_key(&user);
                (self.history.inherit(&user) || exists).then_some(()).ok_or_else(unknown)?;
                if exists {
                    self.history.record_same_user(&user, super::history::ANY_SITE);
                }
            }
            AccountRequest::AddGroup { group, policies } => {
                check_name("group", &group)?;
                let exists = self.groups.contains_key(&group);
                ensure!(!exists, "group {group:?} already exists; change it with `group attach`");
                self.groups.insert(group, ManagedGroup { policies, ..ManagedGroup::default() });
            }
            AccountRequest::RemoveGroup { group } => {
                self.group(&group)?;
                self.groups.remove(&group);
            }
            AccountRequest::AddPolicy { policy, document, replace } => {
                check_name("policy", &policy)?;
                if let Some(held) = self.policies.get(&policy) {
                    check_local("policy", &policy, &held.from)?;
                    if held.is_generated {
                        bail!("policy {policy:?} belongs to a key or a disabled group; change that instead");
                    }
                    ensure!(replace, "policy {policy:?} already exists; pass --replace to overwrite it");
                }
                self.policies.entry(policy).or_default().document = document;
            }
            AccountRequest::RemovePolicy { policy } => {
                let unknown = not_found_message("policy", &policy, self.policies.keys());
                check_local("policy", &policy, &self.policies.get(&policy).context(unknown)?.from)?;
                self.policies.remove(&policy);
            }
            AccountRequest::Attach { to, policies, groups } => {
                let (held_policies, held_groups) = self.attachments_of(&to)?;
                add(held_policies, policies);
                match held_groups {
                    Some(held) => add(held, groups),
                    None => ensure!(groups.is_empty(), "groups cannot be nested; attach policies to the group instead"),
                }
            }
            AccountRequest::Detach { from, policies, groups } => {
                let (held_policies, held_groups) = self.attachments_of(&from)?;
                detach(held_policies, &policies)?;
                detach(held_groups.unwrap_or(&mut Vec::new()), &groups)?;
            }
            AccountRequest::AddKey { user, key } => return self.add_key(user, key, dice, now_millis).map(Some),
            AccountRequest::RotateKey { user, key, overlap_millis } => {
                let ends = now_millis.saturating_add(overlap_millis);
                let held = self.user(&user)?;
                held.keys.retain(|old| old.ends_millis.is_none_or(|ends| now_millis < ends));
                // The new key is unrestricted, so it does not replace one that an administrator has restricted.
                for old in held.keys.iter_mut().filter(|old| old.ends_with_rotation()) {
                    old.ends_millis = Some(old.ends_millis.map_or(ends, |before| before.min(ends)));
                }
                return self.add_key(user, key, dice, now_millis).map(Some);
            }
            AccountRequest::RemoveKey { access_key } => {
                self.key(&access_key)?;
                self.users.values_mut().for_each(|user| user.keys.retain(|key| key.access_key != access_key));
                self.remove_added_key(&access_key);
            }
            AccountRequest::DisableKey { access_key, disabled } => self.key(&access_key)?.set_disabled(disabled),
        }
        Ok(None)
    }

    /// Returns the accounts created with the CLI at this store, without those from resources, peers or imports.
    pub fn exported(&self) -> ManagedAccounts {
        ManagedAccounts {
            users: local_entries(&self.users, |user| &user.from),
            groups: local_entries(&self.groups, |group| &group.from),
            policies: local_entries(&self.policies, |policy| &policy.from),
            id: self.id.clone(),
            ..ManagedAccounts::default()
        }
    }

    fn replace(&mut self, from: &str, mut accounts: ManagedAccounts, kept: Option<Vec<String>>) -> anyhow::Result<()> {
        let source = Some(from.to_owned());
        let is_kept = |user: &String| kept.as_ref().is_some_and(|kept| kept.contains(user));
        let kept_policies: BTreeSet<String> =
            self.users.iter().filter(|(name, _)| is_kept(name)).flat_map(|(_, user)| user.policies.clone()).collect();
        self.users.retain(|name, user| user.from != source || is_kept(name));
        self.groups.retain(|_, group| group.from != source);
        self.policies.retain(|name, policy| policy.from != source || kept_policies.contains(name));
        accounts.set_source(from);
        let ManagedAccounts { users, groups, policies, .. } = accounts;
        let wins = kept.is_some();
        let keys: BTreeSet<&String> = self.keys().map(|key| &key.access_key).collect();
        let of_new_users = users.iter().filter(|(name, _)| !self.users.contains_key(*name));
        if !wins
            && let Some(key) = of_new_users.flat_map(|(_, user)| &user.keys).find(|key| keys.contains(&key.access_key))
        {
            bail!("the access key {} is already in use; remove it here or at the source", key.access_key);
        }
        merge("user", &mut self.users, users, wins)?;
        merge("group", &mut self.groups, groups, wins)?;
        merge("policy", &mut self.policies, policies, wins)
    }

    fn add_key(&mut self, user: String, given: GivenKey, dice: Dice, now_millis: u64) -> anyhow::Result<NewKey> {
        let (key, shown) = given.complete(&user, dice, now_millis)?;
        self.user(&user)?.keys.push(key);
        Ok(shown)
    }

    /// Whether this access key was created at run time.
    pub fn has_key(&self, access_key: &str) -> bool {
        self.keys().any(|key| key.access_key == access_key)
    }

    pub(super) fn user(&mut self, name: &str) -> anyhow::Result<&mut ManagedUser> {
        let unknown = not_found_message("user", name, self.users.keys());
        let user = self.users.get_mut(name).context(unknown)?;
        check_local("user", name, &user.from).map(|()| user)
    }

    fn group(&mut self, name: &str) -> anyhow::Result<&mut ManagedGroup> {
        let unknown = not_found_message("group", name, self.groups.keys());
        let group = self.groups.get_mut(name).context(unknown)?;
        check_local("group", name, &group.from).map(|()| group)
    }

    pub(super) fn key(&mut self, access_key: &str) -> anyhow::Result<&mut ManagedKey> {
        let mut added = self.added_keys.values_mut().flat_map(|added| &mut added.keys);
        if let Some(key) = added.find(|key| key.access_key == access_key) {
            return Ok(key);
        }
        for (name, user) in &mut self.users {
            if let Some(key) = user.keys.iter_mut().find(|key| key.access_key == access_key) {
                return check_local("user", name, &user.from).map(|()| key);
            }
        }
        bail!("access key {access_key:?} not found among the keys created with the CLI")
    }

    /// Returns the policies and the groups of a user or group, for changing them. A group has no list of groups.
    fn attachments_of(&mut self, holder: &Holder) -> anyhow::Result<(&mut Vec<String>, Option<&mut Vec<String>>)> {
        match holder {
            Holder::User(name) => self.user(name).map(|user| (&mut user.policies, Some(&mut user.groups))),
            Holder::Group(name) => self.group(name).map(|group| (&mut group.policies, None)),
        }
    }
}

/// Returns the error for a request that was rejected.
pub(super) fn rejected(why: anyhow::Error) -> storage_object::Error {
    storage_object::Error::Invalid(why.to_string())
}

/// Returns the entries that were created at this store, which are those without a source.
fn local_entries<T: Clone>(all: &BTreeMap<String, T>, from: fn(&T) -> &Option<String>) -> BTreeMap<String, T> {
    all.iter().filter(|(_, one)| from(one).is_none()).map(|(name, one)| (name.clone(), one.clone())).collect()
}

fn check_local(what: &str, name: &str, from: &Option<String>) -> anyhow::Result<()> {
    let Some(from) = from else { return Ok(()) };
    bail!("the {what} {name} comes from {from}; change it there")
}

/// Adds the imported entries in `brought` to `held`. An existing name is replaced if `wins` is set, and is an error otherwise.
fn merge<T>(
    what: &str,
    held: &mut BTreeMap<String, T>,
    brought: BTreeMap<String, T>,
    wins: bool,
) -> anyhow::Result<()> {
    for (name, one) in brought {
        check_name(what, &name)?;
        if held.contains_key(&name) && !wins {
            bail!("{what} {name:?} already exists at this site; remove it here or at the source");
        }
        held.insert(name, one);
    }
    Ok(())
}

fn add(held: &mut Vec<String>, more: Vec<String>) {
    for name in more {
        if !held.contains(&name) {
            held.push(name);
        }
    }
}

fn detach(held: &mut Vec<String>, names: &[String]) -> anyhow::Result<()> {
    if let Some(absent) = names.iter().find(|name| !held.contains(name)) {
        bail!("{absent:?} is not attached; currently attached: [{}]", held.join(", "));
    }
    held.retain(|name| !names.contains(name));
    Ok(())
}

fn not_found_message<'a>(what: &str, name: &str, there: impl Iterator<Item = &'a String>) -> String {
    let mut there: Vec<&str> = there.map(String::as_str).take(SUGGESTIONS_MAX + 1).collect();
    if let Some(last) = there.get_mut(SUGGESTIONS_MAX) {
        *last = "and others";
    }
    let missing = format!("{what} {name:?} not found among those created with the CLI");
    if there.is_empty() { missing } else { format!("{missing}; available: {}", there.join(", ")) }
}

/// Whether a managed user, group or policy may have this name. Names appear in ARNs and in `${aws:username}`.
pub fn is_valid_name(name: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b"+=,.@_-".contains(&b);
    (1..=128).contains(&name.len()) && name.bytes().all(fits)
}

fn check_name(what: &str, name: &str) -> anyhow::Result<()> {
    ensure!(is_valid_name(name), "invalid {what} name {name:?}: use 1 to 128 letters, digits and + = , . @ _ -");
    Ok(())
}
