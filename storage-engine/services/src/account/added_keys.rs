//! Access keys that were added to configured users at run time, like the service accounts of MinIO's root user. Pure.
//!
//! The keys are rejected while their user is missing from the configuration, and work again if the same user returns, so a
//! mistake in the file does not destroy them. They are removed when the name passes to a new user.
use super::managed::{ManagedAccounts, ManagedKey};
use super::recreated::Moment;
use super::roster::Declaration;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The keys that were added to one configured user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddedKeys {
    pub(super) keys: Vec<ManagedKey>,
    /// When the name passed to the owner of these keys, or `None` if no user had it before.
    named_at: Option<Moment>,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl ManagedAccounts {
    /// Returns all keys that were created at run time.
    pub(super) fn keys(&self) -> impl Iterator<Item = &ManagedKey> {
        self.users.values().flat_map(|user| &user.keys).chain(self.added_keys.values().flat_map(|added| &added.keys))
    }

    pub(super) fn keys_added_to(&self, user: &str) -> &[ManagedKey] {
        self.added_keys.get(user).map_or(&[], |added| &added.keys)
    }

    pub(super) fn add_key_to_configured(&mut self, user: &str, key: ManagedKey) {
        let added = self.added_keys.entry(user.to_owned()).or_default();
        added.named_at = self.history.recreated.get(user).copied();
        added.keys.push(key);
    }

    pub(super) fn remove_added_key(&mut self, access_key: &str) {
        self.added_keys.values_mut().for_each(|added| added.keys.retain(|key| key.access_key != access_key));
    }

    /// Removes the keys of users whose name was reused, and those keys of missing users that another user has taken.
    pub(super) fn drop_orphaned_keys(&mut self, declared: &Declaration) {
        self.added_keys.retain(|name, added| {
            if declared.users.iter().all(|user| user.name != *name) {
                let taken: BTreeSet<_> =
                    self.users.values().flat_map(|user| &user.keys).map(|key| &key.access_key).collect();
                added.keys.retain(|key| !taken.contains(&key.access_key));
            }
            !added.keys.is_empty()
                && self.history.recreated.get(name).is_none_or(|since| Some(*since) == added.named_at)
        });
    }
}
