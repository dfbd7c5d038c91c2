//! Applies accounts that are replicated from another store. Pure.
//!
//! A replicated account never replaces a local one. Policies and groups are renamed (`source`). A user or access key whose
//! name is taken is skipped, so the peer's other changes, such as revoked keys, still take effect.
use super::commands::is_valid_name;
use super::managed::ManagedAccounts;
use super::namesakes::are_namesakes;
use super::roster::Declaration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How many skipped accounts of a peer are named.
const LEFT_OUT_MAX: usize = 10;

/// The state of account replication from one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Followed {
    /// The [`ManagedAccounts::id`] that the peer last sent.
    pub id: Option<String>,
    /// Messages about the peer's accounts that were skipped.
    pub left_out: Vec<String>,
}

/// Returns the source that marks the accounts of a peer.
pub(super) fn source_of_peer(peer: &str) -> String {
    format!("peer {peer}")
}

impl ManagedAccounts {
    /// Records the ID of a peer's accounts.
    ///
    /// If it has changed, the peer lost its drives rather than deleted its users. Its previous accounts then become local
    /// accounts, so that its clients keep working here.
    pub(super) fn record_peer(&mut self, declared: &Declaration, peer: &str, id: Option<String>) -> &mut Followed {
        if self.followed.get(peer).is_some_and(|known| known.id.is_some() && known.id != id) {
            self.adopt(declared, &source_of_peer(peer));
        }
        let followed = self.followed.entry(peer.into()).or_default();
        followed.id = id;
        followed
    }

    /// Replaces the accounts replicated from `peer` with `theirs`.
    pub(super) fn follow(&mut self, declared: &Declaration, peer: &str, mut theirs: ManagedAccounts) {
        let from = source_of_peer(peer);
        self.record_peer(declared, peer, theirs.id.clone());
        self.localize(declared, &from, &mut theirs);
        self.remove_source(&from);
        theirs.set_source(&from);
        for (name, user) in &theirs.users {
            if let Some(own) = self.users.get(name) {
                self.history.record_namesake(name, peer, are_namesakes(own, user));
            }
        }
        let mut left_out = Vec::new();
        let mut admits = |what: &str, name: &str, is_valid: bool, is_taken: bool| {
            if !is_valid {
                left_out.push(format!("the {what} {name:?} of {from} was skipped because its name is invalid"));
            } else if is_taken {
                left_out.push(format!(
                    "the {what} {name} of {from} was skipped because the name exists at this site; remove one"
                ));
            }
            is_valid && !is_taken
        };
        theirs.users.retain(|name, _| admits("user", name, is_valid_name(name), self.users.contains_key(name)));
        theirs.groups.retain(|name, _| admits("group", name, is_valid_name(name), false));
        theirs.policies.retain(|name, _| admits("policy", name, is_valid_name(name), false));
        let keys: BTreeSet<&String> = self.keys().map(|key| &key.access_key).collect();
        for user in theirs.users.values_mut() {
            user.keys.retain(|key| admits("access key", &key.access_key, true, keys.contains(&key.access_key)));
        }
        self.users.extend(theirs.users);
        self.groups.extend(theirs.groups);
        self.policies.extend(theirs.policies);
        if left_out.len() > LEFT_OUT_MAX {
            let more = left_out.split_off(LEFT_OUT_MAX).len();
            left_out.push(format!("{more} more accounts of {from} were skipped"));
        }
        self.followed.insert(peer.into(), Followed { id: theirs.id, left_out });
    }

    /// Removes the replicated accounts of every peer that is not in `peers`.
    pub(super) fn follow_only(&mut self, peers: &[String]) {
        for peer in self.followed.clone().into_keys().filter(|peer| !peers.contains(peer)) {
            self.remove_source(&source_of_peer(&peer));
            self.followed.remove(&peer);
        }
    }

    fn remove_source(&mut self, from: &str) {
        self.users.retain(|_, user| user.from.as_deref() != Some(from));
        self.groups.retain(|_, group| group.from.as_deref() != Some(from));
        self.policies.retain(|_, policy| policy.from.as_deref() != Some(from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(id: &str, users: &[&str]) -> ManagedAccounts {
        let users = users.iter().map(|name| (name.to_string(), Default::default())).collect();
        ManagedAccounts { id: Some(id.into()), users, ..ManagedAccounts::default() }
    }

    fn users(made: &ManagedAccounts) -> Vec<(&str, Option<&str>)> {
        made.users.iter().map(|(name, user)| (&name[..], user.from.as_deref())).collect()
    }

    #[test]
    fn a_name_that_is_taken_here_keeps_nobody_from_being_removed() {
        let mut here = made("here", &["ann"]);
        here.follow(&Declaration::default(), "fra", made("first", &["bob", "eve"]));
        here.follow(&Declaration::default(), "fra", made("first", &["ann", "bob"]));
        assert_eq!(users(&here), [("ann", None), ("bob", Some("peer fra"))]);
        assert!(here.followed["fra"].left_out[0].starts_with("the user ann of peer fra"));
        assert_eq!(users(&here.exported()), [("ann", None)], "those of a peer go no further");
    }

    #[test]
    fn the_users_of_a_peer_that_lost_its_drives_stay() {
        let mut here = made("here", &[]);
        here.follow(&Declaration::default(), "fra", ManagedAccounts::default());
        here.follow(&Declaration::default(), "fra", made("first", &["bob"]));
        here.follow(&Declaration::default(), "fra", ManagedAccounts::default());
        here.follow(&Declaration::default(), "fra", made("second", &["eve"]));
        assert_eq!(users(&here), [("bob", None), ("eve", Some("peer fra"))]);
    }

    #[test]
    fn users_go_with_the_trust_in_their_site() {
        let mut here = made("here", &["ann"]);
        here.follow(&Declaration::default(), "fra", made("first", &["bob"]));
        here.follow(&Declaration::default(), "waw", made("other", &["eve"]));
        here.follow_only(&["waw".into()]);
        assert_eq!(users(&here), [("ann", None), ("eve", Some("peer waw"))]);
    }
}
