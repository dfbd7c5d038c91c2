//! Detects that a user name has passed to a new user. Pure.
//!
//! Buckets, ACLs and bucket policies refer to users by name, so the store remembers the names that were removed. When
//! such a name appears again, [`History`] decides whether the same user has returned, and otherwise records the moment
//! from which the name means the new user. `recreated` applies that moment to stored references.
use super::managed::{ManagedAccounts, ManagedUser};
use super::recreated::Moment;
use super::roster::Declaration;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Removed users that are remembered individually, enough for all users of a large peer. Each takes about 150 bytes.
pub(super) const REMOVED_MAX: usize = 20_000;
/// Keys per user by which a returning user is recognised.
const KEYS_MAX: usize = 8;
/// The source of configured users. It is shorter than a digest, so no other source equals it.
const CONFIGURATION: &str = "file";
/// Stands for all sites among a user's namesakes.
pub(super) const ANY_SITE: &str = "*";
/// Precedes the ID of a site at which a comparison has found the same user. Earlier releases ignore such an entry.
const SAME_AT: char = '=';

/// The history of removed and reused user names in a store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Key digests of the users in the configuration file, to notice changes made while the store was stopped.
    configured: BTreeMap<String, BTreeSet<String>>,
    removed: BTreeMap<String, Removed>,
    /// For each reused user name, the time at which it was given to its current user.
    pub(super) recreated: BTreeMap<String, Moment>,
    /// For each user, the sites at which its name means another user.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    namesakes: BTreeMap<String, BTreeMap<String, Namesake>>,
    /// Entries were dropped from `removed`, so any new name may have been used before.
    has_overflowed: bool,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// Whether a user gets what the object ACLs of another site grant to its namesake there.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Namesake {
    Separate,
    /// An administrator has decided so, and later comparisons do not change that.
    Inherited,
}

/// The part of the history that concerns one name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NameHistory {
    removed: Option<Removed>,
    pub recreated: Option<Moment>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    namesakes: BTreeMap<String, Namesake>,
}

impl NameHistory {
    pub fn recreated_at(moment: Moment) -> NameHistory {
        NameHistory { recreated: Some(moment), ..NameHistory::default() }
    }

    /// Returns the sites whose object ACLs mean somebody else by this name.
    pub fn separate_sites(&self) -> BTreeSet<String> {
        self.namesakes.iter().filter(|(_, it)| **it == Namesake::Separate).map(|(site, _)| site.clone()).collect()
    }

    /// Returns the sites whose object ACLs mean this user, even if the keys in their marks differ.
    pub fn accepted_sites(&self) -> BTreeSet<String> {
        let accepted = self.namesakes.iter().filter(|(_, it)| **it == Namesake::Inherited);
        accepted.map(|(site, _)| site.trim_start_matches(SAME_AT).to_owned()).collect()
    }

    pub fn removed_millis(&self) -> Option<u64> {
        self.removed.as_ref().map(|removed| removed.millis)
    }

    pub fn is_removed(&self) -> bool {
        self.removed.is_some()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Removed {
    identity: Identity,
    millis: u64,
}

/// What distinguishes users of the same name, as digests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Identity {
    source: String,
    /// Only users created with the CLI have an ID.
    id: Option<String>,
    keys: BTreeSet<String>,
}

impl Identity {
    fn of(user: &ManagedUser) -> Identity {
        let keys = user.keys.iter().rev().take(KEYS_MAX);
        Identity {
            source: digest(&[user.from.as_deref().unwrap_or_default()]),
            id: user.id.as_deref().map(|id| digest(&[id])),
            keys: keys.map(|key| digest(&[&key.access_key, &key.secret_key.0])).collect(),
        }
    }

    /// Whether this is the same user as `earlier`. `was_removed`: no user had the name in between.
    ///
    /// A resource that is deleted and applied again, or a user who moves from the CLI to the configuration file, has the
    /// same credentials afterwards and must not lose any buckets.
    fn continues(&self, earlier: &Identity, was_removed: bool) -> bool {
        match &self.id {
            Some(_) if self.id == earlier.id => true,
            Some(_) if self.source == earlier.source => false,
            _ => (!was_removed && self.source == earlier.source) || !self.keys.is_disjoint(&earlier.keys),
        }
    }
}

/// A digest of 32 bits: enough to recognise a key again, and too short to confirm a guessed secret.
pub(super) fn digest(parts: &[&str]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(parts.join("\n"))[..4])
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        *self == History::default()
    }

    pub(super) fn has_configuration(&self) -> bool {
        !self.configured.is_empty()
    }

    /// Removes and returns what is recorded about single names.
    pub(super) fn take_names(&mut self) -> BTreeMap<String, NameHistory> {
        let recreated = std::mem::take(&mut self.recreated).into_iter();
        let mut names = BTreeMap::from_iter(recreated.map(|(name, since)| (name, NameHistory::recreated_at(since))));
        for (name, removed) in std::mem::take(&mut self.removed) {
            names.entry(name).or_default().removed = Some(removed);
        }
        for (name, namesakes) in std::mem::take(&mut self.namesakes) {
            names.entry(name).or_default().namesakes = namesakes;
        }
        names
    }

    pub(super) fn insert_name(&mut self, name: String, history: NameHistory) {
        if !history.namesakes.is_empty() {
            self.namesakes.insert(name.clone(), history.namesakes);
        }
        self.removed.extend(history.removed.map(|removed| (name.clone(), removed)));
        self.recreated.extend(history.recreated.map(|since| (name, since)));
    }

    /// Records whether a name means another user at `site`. Returns whether this has newly separated the two.
    pub(super) fn record_namesake(&mut self, name: &str, site: &str, is_namesake: bool) -> bool {
        let sites = self.namesakes.entry(name.to_owned()).or_default();
        let is_new = is_namesake && !sites.contains_key(site);
        if is_new {
            sites.insert(site.to_owned(), Namesake::Separate);
        } else if !is_namesake {
            sites.remove(site);
        }
        if sites.is_empty() {
            self.namesakes.remove(name);
        }
        is_new
    }

    /// Records that a name means the same user at `site`, which stays true when their common key is replaced.
    pub(super) fn record_same_user(&mut self, name: &str, site: &str) {
        self.namesakes.entry(name.to_owned()).or_default().insert(format!("{SAME_AT}{site}"), Namesake::Inherited);
    }

    /// Lets a user inherit the buckets and grants of earlier users and namesakes with the same name. Returns
    /// false if there are none.
    pub(super) fn inherit(&mut self, name: &str) -> bool {
        let mut has_changed = self.recreated.remove(name).is_some();
        for namesake in self.namesakes.get_mut(name).into_iter().flat_map(BTreeMap::values_mut) {
            has_changed |= std::mem::replace(namesake, Namesake::Inherited) == Namesake::Separate;
        }
        has_changed
    }

    fn record(&mut self, before: &BTreeMap<String, Identity>, after: &BTreeMap<String, Identity>, now: Moment) {
        for (name, identity) in after {
            let is_recreated = match (before.get(name), self.removed.remove(name)) {
                (Some(earlier), _) => !identity.continues(earlier, false),
                (None, Some(removed)) => !identity.continues(&removed.identity, true),
                (None, None) => self.has_overflowed,
            };
            if is_recreated {
                self.recreated.insert(name.clone(), now);
                self.namesakes.remove(name);
            }
        }
        for (name, identity) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
            self.removed.insert(name.clone(), Removed { identity: identity.clone(), millis: now.millis });
        }
        let mut by_age: Vec<_> = self.removed.iter().map(|(name, removed)| (removed.millis, name.clone())).collect();
        by_age.sort();
        for (_, name) in by_age.iter().rev().skip(REMOVED_MAX) {
            self.removed.remove(name);
            self.recreated.remove(name);
            self.namesakes.remove(name);
            self.has_overflowed = true;
        }
    }
}

impl ManagedAccounts {
    /// Updates the history of user names with the users in the configuration file. `since` is when that configuration took
    /// effect.
    ///
    /// Nothing is recorded if the store has only ever had administrators, because they gain nothing from ownership or grants.
    pub(super) fn record_configuration(&mut self, declared: &Declaration, since: Moment) {
        let has_only_administrators =
            declared.users.iter().all(|user| user.policies.is_none() && user.groups.is_empty());
        if has_only_administrators && self.users.is_empty() && self.added_keys.is_empty() && self.history.is_empty() {
            return;
        }
        let before = self.identities();
        // A disabled user in the configuration is the way to block a peer's user, and must not hide its replacement.
        // One who was configured before is only being disabled, and keeps the name.
        let only_blocks = |name: &String| self.users.contains_key(name) && !self.history.configured.contains_key(name);
        let users = declared.users.iter().filter(|user| !(user.disabled && only_blocks(&user.name)));
        let key_digest = |access_key: &str| Some(digest(&[access_key, declared.secrets.get(access_key)?]));
        let users = users.map(|user| {
            (user.name.clone(), user.keys.iter().take(KEYS_MAX).filter_map(|key| key_digest(&key.access_key)).collect())
        });
        self.history.configured = users.collect();
        let after = self.identities();
        self.history.record(&before, &after, since);
        self.drop_orphaned_keys(declared);
    }

    /// Updates the history of user names with the users that were added, replaced or removed since the state `before`.
    pub(super) fn record_changes(&mut self, before: &ManagedAccounts, now: Moment) {
        let after = self.identities();
        self.history.record(&before.identities(), &after, now);
    }

    /// Every user by name. A configured user wins over a managed one.
    fn identities(&self) -> BTreeMap<String, Identity> {
        let managed = self.users.iter().map(|(name, user)| (name.clone(), Identity::of(user)));
        let configured = self.history.configured.iter().map(|(name, keys)| {
            (name.clone(), Identity { source: CONFIGURATION.into(), id: None, keys: keys.clone() })
        });
        managed.chain(configured).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::{ManagedKey, Secret};
    use crate::config::User;

    /// A user `bob` with this source, ID and secret.
    fn bob(from: Option<&str>, id: Option<&str>, secret: &str) -> Option<ManagedUser> {
        let key = ManagedKey { access_key: "bob".into(), secret_key: Secret(secret.into()), ..ManagedKey::default() };
        Some(ManagedUser {
            from: from.map(Into::into),
            id: id.map(Into::into),
            keys: vec![key],
            ..ManagedUser::default()
        })
    }

    fn set(made: &mut ManagedAccounts, name: &str, user: Option<ManagedUser>, millis: u64) {
        let before = made.clone();
        made.users.remove(name);
        made.users.extend(user.map(|user| (name.to_owned(), user)));
        made.record_changes(&before, Moment { millis, hlc: 0 });
    }

    #[test]
    fn a_name_passes_to_a_new_user_unless_the_same_one_returns() {
        let (peer, resource) = (Some("peer fra"), Some("a resource"));
        for (case, states, recreated_at) in [
            ("first user of the name", vec![None, bob(None, Some("1"), "a")], None),
            ("added again", vec![bob(None, Some("1"), "a"), None, bob(None, Some("2"), "a")], Some(2)),
            ("replaced at a peer between polls", vec![bob(peer, Some("1"), "a"), bob(peer, Some("2"), "a")], Some(1)),
            ("replaced at an upgraded peer", vec![bob(peer, None, "a"), bob(peer, Some("2"), "b")], Some(1)),
            ("peer trusted again", vec![bob(peer, Some("1"), "a"), None, bob(peer, Some("1"), "b")], None),
            ("adopted from a lost peer", vec![bob(peer, Some("1"), "a"), bob(None, Some("1"), "a")], None),
            ("secret rotated", vec![bob(resource, None, "a"), bob(resource, None, "b")], None),
            ("resource applied again", vec![bob(resource, None, "a"), None, bob(resource, None, "a")], None),
            ("another resource", vec![bob(resource, None, "a"), None, bob(resource, None, "b")], Some(2)),
            ("overridden by a resource", vec![bob(None, Some("1"), "a"), bob(resource, None, "b")], Some(1)),
            ("moved to a resource", vec![bob(None, Some("1"), "a"), None, bob(resource, None, "a")], None),
            (
                "the second user returns",
                vec![bob(resource, None, "a"), None, bob(resource, None, "b"), None, bob(resource, None, "b")],
                Some(2),
            ),
        ] {
            let mut made = ManagedAccounts::default();
            (0..).zip(states).for_each(|(millis, user)| set(&mut made, "bob", user, millis));
            assert_eq!(made.history.recreated.get("bob").map(|since| since.millis), recreated_at, "{case}");
        }
    }

    #[test]
    fn a_configured_user_who_is_disabled_for_a_while_stays_the_same_user() {
        let mut made = ManagedAccounts::default();
        for (millis, disabled) in (0..).zip([false, true, false]) {
            let user = User { disabled, policies: Some(Vec::new()), ..User::with_key("bob", "secret".into()) };
            let secrets = BTreeMap::from([("bob".to_owned(), "configured".to_owned())]);
            let declared = Declaration { users: vec![user], secrets, ..Declaration::default() };
            made.record_configuration(&declared, Moment { millis, hlc: 0 });
            set(&mut made, "bob", bob(Some("peer fra"), Some("1"), "other"), millis);
        }
        assert!(made.history.recreated.is_empty());
    }

    #[test]
    fn a_removal_that_was_forgotten_still_prevents_inheritance() {
        let mut made = ManagedAccounts::default();
        set(&mut made, "bob", bob(None, Some("1"), "a"), 0);
        set(&mut made, "bob", None, 1);
        made.users.extend((0..REMOVED_MAX).map(|n| (n.to_string(), ManagedUser::default())));
        let before = made.clone();
        made.users.clear();
        made.record_changes(&before, Moment { millis: 2, hlc: 0 });
        assert!(made.history.removed.len() == REMOVED_MAX && !made.history.removed.contains_key("bob"));
        set(&mut made, "bob", bob(None, Some("2"), "b"), 3);
        assert_eq!(made.history.recreated["bob"].millis, 3);
    }
}
