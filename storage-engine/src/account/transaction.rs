//! [`Transaction`]: reads and changes the accounts in several steps that take effect together or not at all.
//!
//! The policy of a key and the disabling of a group are stored as ordinary policies with generated names. An older release,
//! here or at a peer that follows these accounts, therefore enforces them too.
use super::commands::check_key;
use super::{
    AccountList, AccountRequest, Accounts, Declaration, GivenKey, Holder, KeyRestriction, ManagedAccounts,
    ManagedPolicy, NewKey, Roster, Secret, dice, list,
};
use crate::access::{Owner, Policy};
use crate::object::Error;
use crate::{config, entropy};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The start of the name of a generated policy that disables a group.
pub(super) const DISABLING_PREFIX: &str = "group-disabled-";
/// The maximum length of a key's name and of its description. All accounts share one size limit.
const LABEL_BYTES_MAX: usize = 256;

/// A private copy of the accounts. Its methods return [`Error::Invalid`] for a change that is rejected.
pub struct Transaction<'a> {
    declared: Declaration,
    pub(super) made: ManagedAccounts,
    place: &'a str,
    now_millis: u64,
}

/// A change to an access key. A field that is `None` stays as it is, and `Some(None)` removes the value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyChange {
    pub secret_key: Option<Secret>,
    pub disabled: Option<bool>,
    /// When the key expires, in Unix milliseconds.
    pub ends_millis: Option<Option<u64>>,
    /// The policy document that must also allow each request.
    pub policy: Option<Option<Value>>,
    pub name: Option<String>,
    pub description: Option<String>,
}

impl Accounts {
    /// Runs `steps`, and stores all of its changes in one write. It runs again after a concurrent change.
    ///
    /// # Errors
    /// The error of `steps`, which discards its changes, and those of [`Accounts::carry_out`].
    pub async fn transact<T, E: From<Error>>(
        &self,
        steps: impl Fn(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let change = |before: &ManagedAccounts| {
            let declared = self.parts().declared.clone();
            let now_millis = self.objects.now_millis();
            let mut transaction = Transaction { declared, made: before.clone(), place: self.place(), now_millis };
            let result = steps(&mut transaction);
            let made = if result.is_ok() { transaction.validated(before)? } else { before.clone() };
            Ok((made, result))
        };
        self.change_made(change).await?
    }
}

impl Transaction<'_> {
    /// Lists the accounts with the changes so far.
    pub fn list(&self) -> AccountList {
        list::list(&self.declared, &self.made, self.place)
    }

    /// Applies a request. References between accounts are validated when the transaction ends.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn apply(&mut self, request: AccountRequest) -> Result<Option<NewKey>, Error> {
        if let Some(why) = self.declared.forbids(&request, &self.made, self.place) {
            return Err(Error::Invalid(why));
        }
        let key = self.made.change(request, dice(), self.now_millis).map_err(Error::Invalid)?;
        if let Some(key) = &key {
            config::check_access_key(&key.access_key).map_err(Error::Invalid)?;
        }
        Ok(key)
    }

    /// Adds an access key to a managed or configured user.
    ///
    /// # Errors
    /// [`Error::Invalid`], also if any user has the key already.
    pub fn add_key(&mut self, user: &str, given: GivenKey) -> Result<NewKey, Error> {
        let (key, shown) = given.complete(user, dice(), self.now_millis).map_err(Error::Invalid)?;
        let access_key = &shown.access_key;
        config::check_access_key(access_key).map_err(Error::Invalid)?;
        if self.list().users.iter().flat_map(|user| &user.keys).any(|other| other.access_key == *access_key) {
            return Err(Error::Invalid(format!("the access key {access_key} is already in use; choose another")));
        }
        // A user who has left the configuration may still have it.
        self.made.remove_added_key(access_key);
        if self.declared.users.iter().any(|declared| declared.name == user) {
            self.made.add_key_to_configured(user, key);
        } else {
            self.made.user(user).map_err(Error::Invalid)?.keys.push(key);
        }
        Ok(shown)
    }

    /// Changes an access key that was created at run time.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn change_key(&mut self, access_key: &str, change: KeyChange) -> Result<(), Error> {
        let KeyChange { secret_key, disabled, ends_millis, policy, name, description } = change;
        check_key(secret_key.as_ref(), ends_millis.flatten(), self.now_millis).map_err(Error::Invalid)?;
        if name.iter().chain(&description).any(|text| text.len() > LABEL_BYTES_MAX || text.contains(char::is_control)) {
            let why = format!("a key's name and description must each be one line of at most {LABEL_BYTES_MAX} bytes");
            return Err(Error::Invalid(why));
        }
        let replaces_policy = policy.is_some();
        let policy = policy.flatten().map(|document| self.generate_policy("key-", document)).transpose()?;
        let key = self.made.key(access_key).map_err(Error::Invalid)?;
        let disabled = disabled.unwrap_or(key.is_disabled());
        if replaces_policy {
            key.restriction = policy.map(|policy| KeyRestriction { policy, disabled });
        }
        if let Some(secret_key) = secret_key {
            key.secret_key = secret_key;
        }
        key.set_disabled(disabled);
        key.ends_millis = ends_millis.unwrap_or(key.ends_millis);
        key.name = name.or(key.name.take());
        key.description = description.or(key.description.take());
        Ok(())
    }

    /// Disables or enables a group. The members of a disabled group are denied everything.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn disable_group(&mut self, name: &str, disabled: bool) -> Result<(), Error> {
        let list = self.list();
        let current =
            list.groups.iter().find(|group| group.name == name).and_then(|group| list.disabling_policy(group));
        let group = Holder::Group(name.to_owned());
        let mut policies = Vec::from_iter(current.cloned());
        if !disabled {
            return self.apply(AccountRequest::Detach { from: group, policies, groups: Vec::new() }).map(drop);
        }
        if policies.is_empty() {
            let deny =
                json!({"Sid": "GroupIsDisabled", "Effect": "Deny", "Action": ["s3:*", "admin:*"], "Resource": "*"});
            policies
                .push(self.generate_policy(DISABLING_PREFIX, json!({"Version": "2012-10-17", "Statement": [deny]}))?);
        }
        self.apply(AccountRequest::Attach { to: group, policies, groups: Vec::new() }).map(drop)
    }

    /// Adds a policy under a random name, which no policy at a peer can hide. Returns the name.
    fn generate_policy(&mut self, prefix: &str, document: Value) -> Result<String, Error> {
        Policy::parse(&document, Owner::Users).map_err(|why| Error::Invalid(format!("invalid policy: {why}")))?;
        let name = format!("{prefix}{}", entropy::id().as_simple());
        self.made
            .policies
            .insert(name.clone(), ManagedPolicy { document, is_generated: true, ..ManagedPolicy::default() });
        Ok(name)
    }

    /// Returns the changed accounts, unless they have a problem that `before` did not have.
    fn validated(self, before: &ManagedAccounts) -> Result<ManagedAccounts, String> {
        let after = Roster::new(&self.declared, &self.made).map_err(|problems| problems.join("; "))?.misfits;
        let before = Roster::new(&self.declared, before).unwrap_or_default().misfits;
        after.into_iter().find(|misfit| !before.contains(misfit)).map_or(Ok(self.made), Err)
    }
}

impl ManagedAccounts {
    /// Removes the policies that this store generated for keys and groups which no longer have them.
    pub(super) fn drop_unused_generated_policies(&mut self) {
        let used: BTreeSet<String> = (self.keys().filter_map(|key| Some(&key.restriction.as_ref()?.policy)))
            .chain(self.groups.values().flat_map(|group| &group.policies))
            .chain(self.users.values().flat_map(|user| &user.policies))
            .cloned()
            .collect();
        self.policies.retain(|name, policy| !policy.is_generated || policy.from.is_some() || used.contains(name));
    }
}
