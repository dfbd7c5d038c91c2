//! [`Transaction`]: reads and changes the accounts in several steps that take effect together or not at all.
//!
//! The policy of a key and the disabling of a group are stored as ordinary policies with generated names. An older release,
//! here or at a peer that follows these accounts, therefore enforces them too.
use super::commands::{check_key, rejected};
use super::entry::{Entry, Id, Kind};
use super::history::REMOVED_MAX;
use super::reconcile::{self, membership::Membership};
use super::recreated::Moment;
use super::table::{Draft, Table};
use super::{
    ACCOUNTS_CAPACITY_BYTES, AccountList, AccountRequest, Accounts, Declaration, GivenKey, Holder, KeyRestriction,
    ManagedAccounts, ManagedPolicy, NewKey, Roster, Secret, grants, list, random_credentials, scope,
};
use crate::config;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_core::access::{Owner, Policy};
use storage_drive::entropy;
use storage_object::Error;

/// The start of the name of a generated policy that disables a group.
pub(super) const DISABLING_PREFIX: &str = "group-disabled-";
/// The maximum length of a key's name and of its description.
const LABEL_BYTES_MAX: usize = 256;

/// A private copy of the accounts. Its methods return [`Error::Invalid`] for a change that is rejected.
pub struct Transaction<'a> {
    pub(super) declared: Declaration,
    declared_at: Moment,
    pub(super) draft: Draft,
    /// The accounts and their roster before the transaction.
    before: (Table, Arc<Roster>),
    place: &'a str,
    pub(super) now: Moment,
    /// Whether all accounts of some source may have changed.
    pub(super) is_bulk: bool,
    pub(super) checks: Checks,
    pub(super) shared: reconcile::Input,
}

/// The validations that a transaction must pass when it ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Checks {
    /// The capacity is checked, and so are broken references and the loss of the last administrator.
    All,
    /// Only the capacity is checked. The changes were decided elsewhere, so invalid accounts are reported instead of refused.
    Capacity,
    None,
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
    pub(super) fn begin_transaction(&self) -> Transaction<'_> {
        let parts = self.parts.lock();
        Transaction {
            declared: parts.declared.clone(),
            declared_at: parts.declared_at,
            draft: parts.active.clone(),
            before: (parts.active.table.clone(), self.now()),
            place: self.place(),
            now: self.moment(),
            is_bulk: false,
            checks: Checks::All,
            shared: reconcile::Input {
                site: self.objects.origin().to_string(),
                actor: self.members.actor.clone(),
                compares_all: parts.made.as_ref().is_none_or(|stored| stored.is_document()),
                records: Vec::new(),
            },
        }
    }

    /// Lists some of the accounts, like [`Transaction::list_about`].
    ///
    /// # Errors
    /// The stored accounts cannot be read.
    pub async fn list_about(&self, names: &[&str]) -> Result<AccountList, Error> {
        self.load().await?;
        Ok(self.begin_transaction().list_about(names))
    }
}

impl Transaction<'_> {
    /// Lists the accounts with the changes so far.
    pub fn list(&self) -> AccountList {
        list::list(&self.declared, &self.draft.table.whole(), self.place)
    }

    /// Lists the configured accounts, and the users, groups, policies and access keys with these names, together with what
    /// they need. Of a user's other keys, a group's members and a policy's holders, it lists only a few.
    pub fn list_about(&self, names: &[&str]) -> AccountList {
        let table = &self.draft.table;
        list::list(&self.declared, &table.part(&scope::of_names(table, names)), self.place)
    }

    /// Applies a request. References between accounts are validated when the transaction ends.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn apply(&mut self, request: AccountRequest) -> Result<Option<NewKey>, Error> {
        use AccountRequest::{AddKey, Adopt, Follow, FollowOnly, RemoveUser, Replace};
        if grants::revoke(&mut self.draft, &self.declared, &request, self.now.millis) {
            return Ok(None);
        }
        match &request {
            AddKey { user, key } if self.declared.has_user(user) => return self.add_key(user, key.clone()).map(Some),
            Follow { peer, .. } if Membership::of(&self.draft.table).is_some_and(|it| it.arrived.contains(peer)) => {
                return Ok(None);
            }
            RemoveUser { user } if reconcile::remove_hidden(&mut self.draft, user) => return Ok(None),
            Replace { kept: None, .. } => self.is_bulk = true,
            Replace { .. } | Adopt { .. } | Follow { .. } | FollowOnly { .. } => {
                self.is_bulk = true;
                self.checks = Checks::Capacity;
            }
            _ => {}
        }
        let ids = scope::of_request(&self.draft.table, &request);
        let Transaction { place, now, .. } = *self;
        self.edit(ids, |part, declared| {
            declared.forbids(&request, part, place).map(anyhow::Error::msg).map_or(Ok(()), Err)?;
            let before = part.clone();
            let key = part.change_with(declared, request, random_credentials(), now.millis)?;
            part.record_changes(&before, now);
            Ok(key)
        })
    }

    /// Runs `change` on the entries `ids`, and validates the key that it creates. An error changes nothing.
    fn edit(
        &mut self,
        ids: BTreeSet<Id>,
        change: impl FnOnce(&mut ManagedAccounts, &Declaration) -> anyhow::Result<Option<NewKey>>,
    ) -> Result<Option<NewKey>, Error> {
        let mut part = self.draft.table.part(&ids);
        let key = change(&mut part, &self.declared).map_err(rejected)?;
        if let Some(NewKey { access_key, .. }) = &key {
            config::check_access_key(access_key).map_err(Error::Invalid)?;
            let holders = Vec::from_iter(self.draft.table.referring_to(Kind::AccessKey, access_key));
            let is_orphaned = |id: &Id| id.kind == Kind::AddedKey && !self.declared.has_user(&id.name);
            // A rotation drops expired keys, whose IDs it may then use again.
            let is_unique = part.keys().filter(|key| key.access_key == *access_key).count() == 1;
            let is_free = holders.iter().all(|id| is_orphaned(id) || (ids.contains(id) && is_unique));
            if self.declared.has_key(access_key) || !is_free {
                return Err(Error::Invalid(format!("the access key {access_key} is already in use; choose another")));
            }
            holders.into_iter().for_each(|id| self.draft.set(id, None));
        }
        self.draft.replace(ids, part);
        Ok(key)
    }

    /// Adds an access key to a managed or configured user.
    ///
    /// # Errors
    /// [`Error::Invalid`], also if any user has the key already.
    pub fn add_key(&mut self, user: &str, given: GivenKey) -> Result<NewKey, Error> {
        let (key, shown) = given.complete(user, random_credentials(), self.now.millis).map_err(rejected)?;
        let ids = [Kind::User, Kind::ConfiguredUser, Kind::History].map(|kind| Id::new(kind, user));
        self.edit(ids.into(), |part, declared| {
            if declared.has_user(user) {
                part.add_key_to_configured(user, key);
            } else {
                part.user(user)?.keys.push(key);
            }
            Ok(Some(shown.clone()))
        })?;
        Ok(shown)
    }

    /// Changes an access key that was created at run time.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn change_key(&mut self, access_key: &str, change: KeyChange) -> Result<(), Error> {
        let KeyChange { secret_key, disabled, ends_millis, policy, name, description } = change;
        check_key(secret_key.as_ref(), ends_millis.flatten(), self.now.millis).map_err(rejected)?;
        if name.iter().chain(&description).any(|text| text.len() > LABEL_BYTES_MAX || text.contains(char::is_control)) {
            let why = format!("a key's name and description must each be one line of at most {LABEL_BYTES_MAX} bytes");
            return Err(Error::Invalid(why));
        }
        let replaces_policy = policy.is_some();
        let policy = policy.flatten().map(|document| self.generate_policy("key-", document)).transpose()?;
        let ids = scope::of_key(&self.draft.table, access_key);
        let mut part = self.draft.table.part(&ids);
        let key = part.key(access_key).map_err(rejected)?;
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
        self.draft.replace(ids, part);
        Ok(())
    }

    /// Disables or enables a group. The members of a disabled group are denied everything.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn disable_group(&mut self, name: &str, disabled: bool) -> Result<(), Error> {
        let table = &self.draft.table;
        let attached = table.get(&Id::new(Kind::Group, name)).map(Entry::references).unwrap_or_default();
        // A group has several of these policies if two sites have disabled it at once.
        let disables =
            |name: &String| name.starts_with(DISABLING_PREFIX) && table.policy(name).is_some_and(|it| it.is_generated);
        let group = Holder::Group(name.to_owned());
        let mut policies = Vec::from_iter(attached.into_iter().map(|id| id.name).filter(disables));
        if !disabled {
            return self.apply(AccountRequest::Detach { from: group, policies, groups: Vec::new() }).map(drop);
        }
        if policies.is_empty() {
            policies.push(self.generate_policy(DISABLING_PREFIX, denial())?);
        }
        self.apply(AccountRequest::Attach { to: group, policies, groups: Vec::new() }).map(drop)
    }

    /// Adds a policy under a random name, which no policy at a peer can hide. Returns the name.
    fn generate_policy(&mut self, prefix: &str, document: Value) -> Result<String, Error> {
        Policy::parse(&document, Owner::Users).map_err(|why| Error::Invalid(format!("invalid policy: {why}")))?;
        let name = format!("{prefix}{}", entropy::id().as_simple());
        let policy = ManagedPolicy { document, is_generated: true, ..ManagedPolicy::default() };
        self.draft.set(Id::new(Kind::Policy, &name), Some(Entry::Policy(policy)));
        Ok(name)
    }

    /// Returns about how many accounts must be validated, or reconciled with the ledger.
    pub(super) fn shared_changes(&self) -> usize {
        let Draft { table, changed, .. } = &self.draft;
        match Membership::of(table) {
            None => changed.len(),
            Some(_) if table.ledger.is_empty() => table.iter().count(),
            Some(_) => changed.len() + self.shared.records.len() + table.ledger.problems.size(),
        }
    }

    /// Completes and validates the changes, and returns the roster that has them.
    pub(super) fn finish(&mut self) -> Result<Roster, Error> {
        self.drop_unused_generated_policies();
        self.record_configuration();
        let roster = self.validate()?;
        // What other sites have decided cannot be refused, so it comes after the validation.
        let validated = self.draft.table.clone();
        if !reconcile::run(&mut self.draft, &self.declared, &self.shared, self.now) {
            return Ok(roster);
        }
        self.record_configuration();
        let Draft { table, changed, .. } = &self.draft;
        let changed = changed.iter().filter(|id| id.kind == Kind::Common || validated.get(id) != table.get(id));
        Ok(roster.updated(table, changed.cloned().collect()))
    }

    fn record_configuration(&mut self) {
        if self.affects_whole_history() {
            self.draft.edit(self.draft.table.ids(), |all| all.record_configuration(&self.declared, self.declared_at));
        }
    }

    fn validate(&self) -> Result<Roster, Error> {
        let (table, before) = &self.before;
        let Draft { table: after, changed, .. } = &self.draft;
        let disables_group = !self.is_bulk
            && changed.iter().any(|id| {
                id.name.starts_with(DISABLING_PREFIX) && after.policy(&id.name).is_some_and(|it| it.is_generated)
            });
        let is_full = after.size_bytes > table.size_bytes.max(ACCOUNTS_CAPACITY_BYTES);
        if is_full && self.checks != Checks::None && !disables_group {
            let most = ACCOUNTS_CAPACITY_BYTES >> 20;
            let why = format!("users, keys, groups and policies exceed the limit of {most} MiB; remove unused ones");
            return Err(Error::Invalid(why));
        }
        let roster = before.updated(after, changed.clone());
        if self.checks == Checks::All {
            if let Some((_, problem)) = roster.problems.iter().find(|(id, it)| before.problems.get(*id) != Some(*it)) {
                return Err(Error::Invalid(problem.clone()));
            }
            // An import passes on the revocations of its source, which nothing may hold back.
            if !self.is_bulk && before.has_administrator(self.now.millis) && !roster.has_administrator(self.now.millis)
            {
                let why = "this would lock out the last administrator; give another user the policy consoleAdmin first";
                return Err(Error::Invalid(why.into()));
            }
        }
        Ok(roster)
    }

    /// Whether the history must be compared with the configuration again, or be trimmed. That reads all accounts.
    fn affects_whole_history(&self) -> bool {
        let table = &self.draft.table;
        let is_recorded = table.common().is_some_and(|common| common.history.has_configuration());
        let is_configured =
            |name: &str| self.declared.has_user(name) || table.get(&Id::new(Kind::ConfiguredUser, name)).is_some();
        let starts_history =
            |id: &Id| !is_recorded && !self.declared.users.is_empty() && id.kind >= Kind::ConfiguredUser;
        let affects = |id: &Id| starts_history(id) || (id.kind == Kind::User && is_configured(&id.name));
        table.removed_users > REMOVED_MAX + REMOVED_MAX / 10 || self.draft.changed.iter().any(affects)
    }

    /// Removes the policies that this store generated for keys and groups which no longer have them.
    fn drop_unused_generated_policies(&mut self) {
        let changed = &self.draft.changed;
        let released = changed.iter().filter_map(|id| self.before.0.get(id)).flat_map(Entry::references);
        for id in BTreeSet::from_iter(released.chain(changed.iter().cloned()).filter(|id| id.kind == Kind::Policy)) {
            let table = &self.draft.table;
            let is_generated = table.policy(&id.name).is_some_and(|it| it.is_generated && it.from.is_none());
            if is_generated && table.referring_to(Kind::Policy, &id.name).next().is_none() {
                self.draft.set(id, None);
            }
        }
    }
}

/// Returns the policy document of a disabled group.
fn denial() -> Value {
    let deny = json!({"Sid": "GroupIsDisabled", "Effect": "Deny", "Action": ["s3:*", "admin:*"], "Resource": "*"});
    json!({"Version": "2012-10-17", "Statement": [deny]})
}

impl ManagedPolicy {
    /// Returns a policy that disables the group that has it, and its name, which ends in `id`.
    pub fn disabling(id: &str) -> (String, ManagedPolicy) {
        let policy = ManagedPolicy { document: denial(), is_generated: true, ..ManagedPolicy::default() };
        (format!("{DISABLING_PREFIX}{id}"), policy)
    }
}
