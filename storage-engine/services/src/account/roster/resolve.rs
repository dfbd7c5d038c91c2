//! Updates a roster with the managed accounts that changed, and with those that depend on them. Pure.
use super::{Key, Roster};
use crate::account::entry::{Entry, Id, Kind};
use crate::account::grants;
use crate::account::history::NameHistory;
use crate::account::managed::{ManagedKey, ManagedUser};
use crate::account::session::{Mint, SharedMints};
use crate::account::source::Source;
use crate::account::table::Table;
use anyhow::{anyhow, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::access::{self, AccessRequest, AccessSettings, NamedPolicy, Owner, Policy, User, canned_actions};

/// How many problems are listed. One missing policy can affect thousands of users.
const MISFITS_MAX: usize = 20;
/// The actions that make an administrator, because they can restore all others.
const ADMINISTRATION: [&str; 2] = ["admin:CreateUser", "admin:AttachUserOrGroupPolicy"];

type Policies = Vec<Arc<NamedPolicy>>;

fn set_or_remove<T>(map: &mut rpds::RedBlackTreeMapSync<String, T>, name: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert_mut(name.to_owned(), value),
        None => _ = map.remove_mut(name),
    }
}

impl Roster {
    /// Returns the roster for `table`, which differs from this roster's table in the entries `changed`.
    pub(in crate::account) fn updated(&self, table: &Table, mut changed: BTreeSet<Id>) -> Roster {
        let mut roster = self.clone();
        // The order of the kinds resolves each entry once, after everything that it depends on.
        while let Some(id) = changed.pop_first() {
            match id.kind {
                Kind::Policy | Kind::Group => changed.extend(table.referring_to(id.kind, &id.name)),
                Kind::User => changed.extend(table.keys_of(Kind::Key, &id.name)),
                Kind::Key | Kind::AddedKey => _ = changed.insert(Id::new(Kind::AccessKey, &id.access_key)),
                _ => {}
            }
            let result = roster.resolve(table, &id);
            roster.record(id, result);
        }
        roster.misfits = roster.problems.values().take(MISFITS_MAX).cloned().collect();
        if roster.problems.size() > MISFITS_MAX {
            roster.misfits.push(format!("{} more accounts have problems", roster.problems.size() - MISFITS_MAX));
        }
        roster
    }

    fn record(&mut self, id: Id, result: anyhow::Result<()>) {
        match result {
            Ok(()) => _ = self.problems.remove_mut(&id),
            Err(problem) => self.problems.insert_mut(id, problem.to_string()),
        }
    }

    fn resolve(&mut self, table: &Table, id: &Id) -> anyhow::Result<()> {
        let name = &id.name;
        let entry = table.get(id);
        if self.configured.contains(id) || is_built_in(id) {
            let why = "exists both in the store and in the configuration, which takes precedence; remove one";
            return entry.map_or(Ok(()), |_| Err(anyhow!("the {id} {why}")));
        }
        match id.kind {
            Kind::Common => {
                self.mint = table.common().and_then(|common| common.session_secret.clone()).map(Mint::new);
                self.shared_mints = SharedMints::new(self.mint.as_ref(), table.ledger.session_secrets());
            }
            Kind::History => self.resolve_history(name, &NameHistory::of(entry)),
            Kind::Policy => self.users.set_policy(name, None),
            Kind::Group => _ = self.groups.remove_mut(name),
            Kind::User => {
                self.users.set_user(name, None);
                self.disabled.remove_mut(name);
            }
            Kind::AccessKey => self.resolve_access_key(table, name),
            Kind::ConfiguredUser | Kind::AddedKey | Kind::Key => {}
        }
        match entry {
            Some(Entry::Common(common)) => {
                let left_out = Vec::from_iter(common.followed.values().flat_map(|peer| peer.left_out.clone()));
                return if left_out.is_empty() { Ok(()) } else { Err(anyhow!(left_out.join("; "))) };
            }
            Some(Entry::Policy(held)) => {
                let mut policy =
                    Policy::parse(&held.document, Owner::Users).map_err(|why| anyhow!("the {id}: {why}"))?;
                policy.team_scope = grants::scope_of(held).map_err(|why| anyhow!("the {id}: {why}"))?;
                self.users.set_policy(name, Some(Arc::new(NamedPolicy { name: name.clone(), policy })));
            }
            Some(Entry::Group(group)) => {
                let policies = self.policies_of(table, id, &group.policies)?;
                self.groups.insert_mut(name.clone(), policies);
            }
            Some(Entry::User(user)) => self.add_user(table, id, user)?,
            _ => {}
        }
        Ok(())
    }

    fn resolve_history(&mut self, name: &str, history: &NameHistory) {
        // Cached bucket policies are read again whenever this pointer changes.
        if self.recreated.since.get(name) != history.recreated.as_ref() {
            set_or_remove(&mut Arc::make_mut(&mut self.recreated).since, name, history.recreated);
        }
        let sites = Some(history.accepted_sites()).filter(|sites| !sites.is_empty());
        if self.recreated.accepted.get(name) != sites.as_ref() {
            set_or_remove(&mut Arc::make_mut(&mut self.recreated).accepted, name, sites);
        }
        let sites = Some(history.separate_sites()).filter(|sites| !sites.is_empty());
        if self.recreated.namesakes.get(name) != sites.as_ref() {
            set_or_remove(&mut Arc::make_mut(&mut self.recreated).namesakes, name, sites);
        }
    }

    fn add_user(&mut self, table: &Table, id: &Id, user: &ManagedUser) -> anyhow::Result<()> {
        let mut policies = self.policies_of(table, id, &user.policies)?;
        for name in &user.groups {
            let missing = || anyhow!("the {id} is in the group {name}, which does not exist");
            policies.extend(self.groups.get(name).ok_or_else(missing)?.iter().cloned());
            self.check_source(table, id, &Id::new(Kind::Group, name))?;
        }
        self.users.set_user(&id.name, Some(Arc::new(User { name: id.name.clone(), policies, ..User::default() })));
        if user.disabled {
            self.disabled.insert_mut(id.name.clone());
        }
        Ok(())
    }

    fn policies_of(&self, table: &Table, holder: &Id, names: &[String]) -> anyhow::Result<Policies> {
        let find = |name: &String| {
            let missing = || anyhow!("the {holder} has the policy {name}, which does not exist");
            let policy = self.users.policy(name).ok_or_else(missing)?;
            self.check_source(table, holder, &Id::new(Kind::Policy, name)).map(|()| policy.clone())
        };
        names.iter().map(find).collect()
    }

    /// Checks that the name of a policy or group means what the source of `holder` means by it.
    fn check_source(&self, table: &Table, holder: &Id, target: &Id) -> anyhow::Result<()> {
        let Some(from) = table.source(holder) else { return Ok(()) };
        let is_configured = self.configured.contains(target);
        let came_along = table.source(target) == Some(from);
        let is_meant = match Source::of(Some(from)) {
            Source::Local => true,
            Source::Migration => !(is_configured && came_along),
            Source::OtherSite => !is_configured && (came_along || is_built_in(target)),
        };
        let advice = "upgrade that site, or repeat the import";
        is_meant
            .then_some(())
            .ok_or_else(|| anyhow!("the {holder} of {from} cannot use this site's {target}; {advice}"))
    }

    /// Gives an access key ID to one of the users who have it. Configured users come first, and those of other sites last.
    fn resolve_access_key(&mut self, table: &Table, access_key: &str) {
        let is_configured = self.configured_keys.contains(access_key);
        if !is_configured {
            self.users.set_key(access_key, None);
            self.keys.remove_mut(access_key);
            self.administrator_keys.remove_mut(access_key);
        }
        let mut ids = Vec::from_iter(table.referring_to(Kind::AccessKey, access_key));
        ids.sort_by_key(|id| Source::of(table.source(id)));
        for id in ids {
            if let Some(Entry::Key(key)) = table.get(&id) {
                let result = self.add_managed_key(table, &id, key);
                self.record(id, result);
            }
        }
    }

    fn add_managed_key(&mut self, table: &Table, id: &Id, key: &ManagedKey) -> anyhow::Result<()> {
        let is_its_user = self.configured.contains(&Id::new(Kind::User, &id.name)) == (id.kind == Kind::AddedKey);
        let user = self.users.by_name(&id.name).filter(|_| is_its_user && !key.is_disabled());
        let Some(mut user) = user.cloned() else { return Ok(()) };
        if self.users.by_key(&id.access_key).is_some() {
            bail!("the {id} is already in use; choose another access key");
        }
        // Anybody could sign with an empty secret, which an export has after its secrets were removed.
        if key.secret_key.0.is_empty() {
            bail!("the {id} has no secret key");
        }
        if let Some(restriction) = &key.restriction {
            let session = self.policies_of(table, id, std::slice::from_ref(&restriction.policy))?.pop();
            user = Arc::new(User { session, ..User::clone(&user) });
        }
        self.users.set_key(&id.access_key, Some(user));
        let secret = key.secret_key.0.clone();
        self.activate(&id.access_key, Key { secret, created_millis: key.made_millis, ends_millis: key.ends_millis });
        Ok(())
    }

    /// Lets a key sign requests, unless its user is disabled.
    pub(super) fn activate(&mut self, access_key: &str, key: Key) {
        let Some(user) = self.users.by_key(access_key).filter(|user| !self.is_disabled(&user.name)) else { return };
        let may = |action| {
            let resource = access::resource("", None);
            let request = AccessRequest { user: Some(user), action, resource, facts: &BTreeMap::new() };
            access::decide(&request, AccessSettings::default()).is_allowed()
        };
        if ADMINISTRATION.into_iter().all(may) {
            self.administrator_keys.insert_mut(access_key.to_owned());
        }
        self.keys.insert_mut(access_key.to_owned(), key);
    }
}

fn is_built_in(id: &Id) -> bool {
    id.kind == Kind::Policy && canned_actions(&id.name).is_some()
}
