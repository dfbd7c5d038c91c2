//! Applies accounts that are replicated from another store. Pure.
//!
//! A replicated account never replaces a local one. If its name is taken, only that account is skipped, so the peer's other
//! changes, such as revoked keys, still take effect.
use super::managed::ManagedAccounts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The state of account replication from one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Followed {
    /// The [`ManagedAccounts::id`] that the peer last sent.
    pub id: Option<String>,
    /// One message for each of the peer's accounts that was skipped because its name exists at this site.
    pub left_out: Vec<String>,
}

impl ManagedAccounts {
    /// Replaces the accounts replicated from `peer` with `theirs`.
    ///
    /// If the ID of the peer's accounts has changed, the peer lost its drives rather than deleted its users. Its previous
    /// accounts then become local accounts, so that its clients keep working here.
    pub(super) fn follow(&mut self, peer: &str, theirs: ManagedAccounts) {
        let known = self.followed.get(peer).and_then(|followed| followed.id.as_ref());
        let mut change = Change { peer, adopts: known.is_some() && known != theirs.id.as_ref(), left_out: Vec::new() };
        change.replace("user", &mut self.users, theirs.users, |user| &mut user.from);
        change.replace("group", &mut self.groups, theirs.groups, |group| &mut group.from);
        change.replace("policy", &mut self.policies, theirs.policies, |policy| &mut policy.from);
        self.followed.insert(peer.into(), Followed { id: theirs.id, left_out: change.left_out });
    }

    /// Removes the replicated accounts of every peer that is not in `peers`.
    pub(super) fn follow_only(&mut self, peers: &[String]) {
        for (peer, Followed { id, .. }) in self.followed.clone().into_iter().filter(|(peer, _)| !peers.contains(peer)) {
            self.follow(&peer, ManagedAccounts { id, ..ManagedAccounts::default() });
            self.followed.remove(&peer);
        }
    }
}

/// One change of the accounts of a peer.
struct Change<'a> {
    peer: &'a str,
    /// Those it had before stay, as this store's own.
    adopts: bool,
    left_out: Vec<String>,
}

impl Change<'_> {
    fn replace<T>(
        &mut self,
        what: &str,
        held: &mut BTreeMap<String, T>,
        theirs: BTreeMap<String, T>,
        from: fn(&mut T) -> &mut Option<String>,
    ) {
        let source = format!("peer {}", self.peer);
        held.retain(|_, one| from(one).take_if(|from| *from == source).is_none() || self.adopts);
        for (name, mut one) in theirs {
            *from(&mut one) = Some(source.clone());
            match held.entry(name) {
                Entry::Vacant(free) => _ = free.insert(one),
                Entry::Occupied(taken) => {
                    let name = taken.key();
                    self.left_out.push(format!(
                        "the {what} {name} of {source} was skipped because the name exists at this site; remove one"
                    ));
                }
            }
        }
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
        here.follow("fra", made("first", &["bob", "eve"]));
        here.follow("fra", made("first", &["ann", "bob"]));
        assert_eq!(users(&here), [("ann", None), ("bob", Some("peer fra"))]);
        assert!(here.followed["fra"].left_out[0].starts_with("the user ann of peer fra"));
        assert_eq!(users(&here.exported()), [("ann", None)], "those of a peer go no further");
    }

    #[test]
    fn the_users_of_a_peer_that_lost_its_drives_stay() {
        let mut here = made("here", &[]);
        here.follow("fra", ManagedAccounts::default());
        here.follow("fra", made("first", &["bob"]));
        here.follow("fra", ManagedAccounts::default());
        here.follow("fra", made("second", &["eve"]));
        assert_eq!(users(&here), [("bob", None), ("eve", Some("peer fra"))]);
    }

    #[test]
    fn users_go_with_the_trust_in_their_site() {
        let mut here = made("here", &["ann"]);
        here.follow("fra", made("first", &["bob"]));
        here.follow("waw", made("other", &["eve"]));
        here.follow_only(&["waw".into()]);
        assert_eq!(users(&here), [("ann", None), ("eve", Some("peer waw"))]);
    }
}
