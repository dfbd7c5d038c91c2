//! Finds namesakes: users of two sites who have the same name, but neither an ID nor a key in common. Pure.
use super::grants;
use super::history::digest;
use super::managed::{ManagedAccounts, ManagedUser};
use super::roster::Declaration;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How many keys of a user are sent, the oldest first.
const KEYS_MAX: usize = 100;
/// The users and keys in one batch. With the longest names it stays within the size of a peer's request.
const BATCH_ITEMS_MAX: usize = 2_000;

/// Some users of one site, in a form by which another site can recognise them.
#[derive(Debug, Serialize, Deserialize)]
pub struct UserDigests {
    salt: String,
    users: BTreeMap<String, UserDigest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UserDigest {
    kind: UserKind,
    pub id: Option<String>,
    /// The digest of each secret by that of its access key, so that one request tests only one guess of a secret.
    keys: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum UserKind {
    /// The first user in the configuration file, whose secret each site generates for itself.
    First,
    /// Any other configured user without policies or groups.
    Administrator,
    Configured,
    Managed,
}

/// For each user name that two sites have, whether it means different users.
pub type Namesakes = BTreeMap<String, bool>;

impl UserDigest {
    fn of_managed(salt: &str, user: &ManagedUser) -> UserDigest {
        let keys = user.keys.iter().map(|key| key_digests(salt, &key.access_key, &key.secret_key.0));
        UserDigest { kind: UserKind::Managed, id: user.id.clone(), keys: keys.collect() }
    }

    pub fn of(salt: &str, name: &str, declared: &Declaration, managed: &ManagedAccounts) -> Option<UserDigest> {
        let held = managed.users.get(name);
        let configured = declared.users.iter().enumerate().find(|(_, user)| user.name == name);
        // A disabled user in the configuration only blocks the managed one for a while.
        let Some((index, user)) = configured.filter(|(_, user)| !(user.disabled && held.is_some())) else {
            return held.map(|user| UserDigest::of_managed(salt, user));
        };
        let kind = match index {
            0 => UserKind::First,
            _ if user.policies.is_none() && user.groups.is_empty() => UserKind::Administrator,
            _ => UserKind::Configured,
        };
        let in_file = user.keys.iter().filter_map(|key| declared.secrets.get_key_value(&key.access_key));
        let added = managed.keys_added_to(name).iter().map(|key| (&key.access_key, &key.secret_key.0));
        // The first user owns most buckets. Replicating one must not reveal anything about the site's root secret.
        let keys = in_file.filter(|_| kind != UserKind::First).chain(added);
        Some(UserDigest { kind, id: None, keys: keys.map(|(id, secret)| key_digests(salt, id, secret)).collect() })
    }

    pub fn is_managed(&self) -> bool {
        self.kind == UserKind::Managed
    }

    pub fn is_same(&self, theirs: &UserDigest) -> bool {
        let kinds = [self.kind, theirs.kind];
        let their_keys = BTreeMap::from_iter(theirs.keys.iter().cloned());
        kinds == [UserKind::Administrator; 2]
            || (kinds.contains(&UserKind::First) && !kinds.contains(&UserKind::Managed))
            || (self.id.is_some() && self.id == theirs.id)
            || self.keys.iter().any(|(key, secret)| their_keys.get(key) == Some(secret))
    }
}

fn key_digests(salt: &str, access_key: &str, secret: &str) -> (String, String) {
    (digest(&[salt, access_key]), digest(&[salt, access_key, secret]))
}

pub(super) fn are_namesakes(own: &ManagedUser, theirs: &ManagedUser) -> bool {
    !UserDigest::of_managed("", own).is_same(&UserDigest::of_managed("", theirs))
}

impl UserDigests {
    /// Returns the digests of the users with these names, or of all users, in batches.
    pub(super) fn of(
        salt: &str,
        names: Option<BTreeSet<String>>,
        declared: &Declaration,
        managed: &ManagedAccounts,
    ) -> Vec<UserDigests> {
        let compared = managed.users.iter().filter(|(_, user)| !grants::is_source(&user.from)).map(|(name, _)| name);
        let all = || declared.users.iter().map(|user| &user.name).chain(compared).cloned().collect();
        let mut batches: BTreeMap<usize, BTreeMap<String, UserDigest>> = BTreeMap::new();
        let mut items = 0;
        for name in names.unwrap_or_else(all) {
            let Some(mut user) = UserDigest::of(salt, &name, declared, managed) else { continue };
            user.keys.truncate(KEYS_MAX);
            items += 1 + user.keys.len();
            batches.entry(items / BATCH_ITEMS_MAX).or_default().insert(name, user);
        }
        batches.into_values().map(|users| UserDigests { salt: salt.to_owned(), users }).collect()
    }

    /// Whether a comparison with these digests tests a secret key.
    pub fn has_keys(&self) -> bool {
        self.users.values().any(|user| !user.keys.is_empty())
    }

    pub(super) fn compare(&self, declared: &Declaration, managed: &ManagedAccounts) -> Namesakes {
        let own = |name: &str| UserDigest::of(&self.salt, name, declared, managed);
        self.users.iter().filter_map(|(name, theirs)| Some((name.clone(), !own(name)?.is_same(theirs)))).collect()
    }
}
