//! What the admin API needs from the store so that users can manage their own keys.
//!
//! A rotation spares keys that have a policy. Whoever holds a leaked key could create such a key and so outlast the rotation.
//! The policy of a self-service key therefore has a name by which the rotation recognises it, at every site.
use super::entry::{Entry, Id, Kind};
use super::{AccountList, Accounts, ManagedKey, ManagedPolicy, Transaction, list, session};
use storage_drive::entropy;
use storage_object::Error;

/// The start of the name of a self-service key's policy.
const POLICY_PREFIX: &str = "key-own-";

impl ManagedKey {
    /// Whether a rotation of its user's keys makes this key expire.
    pub(super) fn ends_with_rotation(&self) -> bool {
        self.restriction.as_ref().is_none_or(|restriction| restriction.policy.starts_with(POLICY_PREFIX))
    }
}

impl Accounts {
    /// The start of every temporary access key.
    pub const SESSION_KEY_PREFIX: &str = session::PREFIX;

    /// Whether a user exists and comes from no configuration file, resource, peer or import.
    pub fn is_created_by_command(&self, user: &str) -> bool {
        let parts = self.parts.lock();
        let entry = parts.active.table.get(&Id::new(Kind::User, user));
        !parts.declared.has_user(user) && entry.is_some_and(|entry| entry.source().is_none())
    }

    /// Lists the configured accounts, and one user with all of its keys and their policies.
    ///
    /// # Errors
    /// The stored accounts cannot be read.
    pub async fn list_keys_of(&self, user: &str) -> Result<AccountList, Error> {
        self.load().await?;
        let (declared, table) = self.snapshot();
        let keys = table.keys_of(Kind::Key, user).chain(table.keys_of(Kind::AddedKey, user));
        let ids = table.with_dependencies(keys.chain([Id::new(Kind::User, user)]));
        Ok(list::list(&declared, &table.part(&ids), self.place()))
    }
}

impl Transaction<'_> {
    /// Counts the keys of a managed user, including expired ones.
    pub fn count_keys(&self, user: &str) -> usize {
        self.draft.table.keys_of(Kind::Key, user).count()
    }

    /// Makes the next rotation of a managed user's keys end this key, even if it has a policy.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the key's policy is built in or configured.
    pub fn include_in_rotation(&mut self, user: &str, access_key: &str) -> Result<(), Error> {
        let id = Id::key(Kind::Key, user, access_key);
        let Some(Entry::Key(mut key)) = self.draft.table.get(&id).cloned() else { return Ok(()) };
        let is_spared = !key.ends_with_rotation();
        let Some(restriction) = key.restriction.as_mut().filter(|_| is_spared) else { return Ok(()) };
        let Some(policy) = self.draft.table.policy(&restriction.policy).cloned() else {
            return Err(Error::Invalid(format!("only an administrator can change the access key {access_key}")));
        };
        restriction.policy = format!("{POLICY_PREFIX}{}", entropy::id().as_simple());
        let policy = ManagedPolicy { is_generated: true, from: None, ..policy };
        self.draft.set(Id::new(Kind::Policy, &restriction.policy), Some(Entry::Policy(policy)));
        self.draft.set(id, Some(Entry::Key(key)));
        Ok(())
    }
}
