//! Keeps the meaning of names when accounts move to another site. Pure.
//!
//! An export brings every policy and group that its users need. Where such a name means something else at the receiving site,
//! it becomes `NAME@SITE` there.
use super::commands::is_valid_name;
use super::entry::{Id, Kind};
use super::history::digest;
use super::managed::{ManagedAccounts, ManagedGroup, ManagedPolicy};
use super::roster::Declaration;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use storage_core::access::canned_actions;

/// The source of the users that StoreUser resources define.
pub const RESOURCE_SOURCE: &str = "a StoreUser document";
/// The start of the source of migrated accounts. The old store's URL follows.
pub const MIGRATION_SOURCE: &str = "MinIO at ";
/// The start of the source of a member's policies and groups that have qualified names here. Its site ID follows.
pub(super) const MEMBER_SOURCE: &str = "member site ";
/// The field of an export with the configured policies and groups that its accounts use. Earlier releases ignore it.
const CONFIGURED: &str = "configured";
/// The field of an export with the buckets that each user owns.
pub(super) const OWNED_BUCKETS: &str = "owned_buckets";

/// The names of the buckets of each owner.
pub(super) type OwnedBuckets = BTreeMap<String, BTreeSet<String>>;

/// Who chose the names in an account.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// An administrator of this site or of a member, with a command or a resource.
    Local,
    /// A migration, which uses a local policy or group only while its definition equals that at the old store.
    Migration,
    /// A peer, or the site of an imported file.
    OtherSite,
}

impl Source {
    pub fn of(from: Option<&str>) -> Source {
        match from {
            None | Some(RESOURCE_SOURCE) => Source::Local,
            Some(from) if from.starts_with(MEMBER_SOURCE) => Source::Local,
            Some(from) if from.starts_with(MIGRATION_SOURCE) => Source::Migration,
            Some(_) => Source::OtherSite,
        }
    }
}

/// Returns the name that a policy or group has at the source `from`.
pub fn unqualified<'a>(name: &'a str, from: Option<&str>) -> &'a str {
    from.and_then(|from| name.strip_suffix(site_of(from))?.strip_suffix('@')).unwrap_or(name)
}

fn site_of(from: &str) -> &str {
    from.rsplit(' ').next().unwrap_or(from)
}

/// Returns `NAME@SITE`, or a name with a digest if that is invalid or taken.
fn qualified(id: &Id, from: &str, is_taken: impl Fn(&Id) -> bool) -> String {
    let stem: String = id.name.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(100).collect();
    let mut name = format!("{}@{}", id.name, site_of(from));
    while !is_valid_name(&name) || is_taken(&Id::new(id.kind, &name)) {
        name = format!("{stem}@{}", digest(&[&name]));
    }
    name
}

impl ManagedAccounts {
    /// Calls `visit` with each name of a policy or group in an account, and with the source of that account.
    fn visit_references(&mut self, mut visit: impl FnMut(Option<&str>, Kind, &mut String)) {
        for group in self.groups.values_mut() {
            group.policies.iter_mut().for_each(|name| visit(group.from.as_deref(), Kind::Policy, name));
        }
        for user in self.users.values_mut() {
            let from = user.from.as_deref();
            let of_keys = user.keys.iter_mut().filter_map(|key| Some(&mut key.restriction.as_mut()?.policy));
            user.policies.iter_mut().chain(of_keys).for_each(|name| visit(from, Kind::Policy, name));
            user.groups.iter_mut().for_each(|name| visit(from, Kind::Group, name));
        }
    }

    /// Returns the policies and groups that are named by the accounts of the selected sources.
    fn referenced(&mut self, selects: impl Fn(Option<&str>) -> bool) -> BTreeSet<Id> {
        let mut ids = BTreeSet::new();
        self.visit_references(|from, kind, name| ids.extend(selects(from).then(|| Id::new(kind, name))));
        ids
    }

    /// Returns the policies and groups of the selected sources.
    fn defined(&self, selects: impl Fn(Option<&str>) -> bool) -> BTreeSet<Id> {
        let policies = self.policies.iter().map(|(name, policy)| (Id::new(Kind::Policy, name), &policy.from));
        let groups = self.groups.iter().map(|(name, group)| (Id::new(Kind::Group, name), &group.from));
        policies.chain(groups).filter(|(_, from)| selects(from.as_deref())).map(|(id, _)| id).collect()
    }

    /// Returns the accounts created here, with the definitions from elsewhere that they use.
    pub(super) fn shared(&self, declared: &Declaration) -> ManagedAccounts {
        let mut shared = self.exported();
        let mut others = ManagedAccounts::default();
        let used = shared.referenced(|_| true);
        let groups = self.groups.iter().filter(|(_, it)| it.from.is_some()).map(|(name, it)| (name, &it.policies));
        for (name, policies) in groups.chain(declared.groups.iter().map(|it| (&it.name, &it.policies))) {
            if used.contains(&Id::new(Kind::Group, name)) {
                others.groups.insert(name.clone(), ManagedGroup { policies: policies.clone(), ..Default::default() });
            }
        }
        let used = &used | &others.referenced(|_| true);
        let policies = self.policies.iter().filter(|(_, it)| it.from.is_some()).map(|(name, it)| (name, &it.document));
        for (name, document) in policies.chain(declared.policies.iter().map(|it| (&it.name, &it.document))) {
            if used.contains(&Id::new(Kind::Policy, name)) {
                others
                    .policies
                    .insert(name.clone(), ManagedPolicy { document: document.clone(), ..Default::default() });
            }
        }
        if others != ManagedAccounts::default() {
            shared.unknown.insert(CONFIGURED.into(), json!(others));
        }
        // A user whom the configuration hides has no access here, and must have none elsewhere.
        for user in &declared.users {
            shared.users.entry(user.name.clone()).and_modify(|user| user.disabled = true);
        }
        shared
    }

    /// Renames the policies and groups in `theirs` so that none of their names means anything else here.
    pub(super) fn localize(&mut self, declared: &Declaration, from: &str, theirs: &mut ManagedAccounts) {
        let configured = declared.ids();
        let present = self.defined(|source| source == Some(from));
        // A local user who lacks a policy must not get the next one that arrives under its name.
        let awaited = &self.referenced(|source| source != Some(from)) - &present;
        let taken = &(&self.defined(|source| source != Some(from)) | &awaited) | &configured;

        // At the source, too, a built-in policy takes precedence over a managed one.
        theirs.policies.retain(|name, _| canned_actions(name).is_none());
        let others = theirs.unknown.remove(CONFIGURED).and_then(|value| serde_json::from_value(value).ok());
        let others: ManagedAccounts = others.unwrap_or_default();
        let may_keep_name = &theirs.defined(|_| true) - &others.defined(|_| true);
        theirs.policies.extend(others.policies);
        theirs.groups.extend(others.groups);

        let mut used = &theirs.defined(|_| true) | &theirs.referenced(|_| true);
        let mut names = BTreeMap::new();
        for id in used.clone() {
            let is_undefined_policy = id.kind == Kind::Policy && !theirs.policies.contains_key(&id.name);
            if let Some(actions) = canned_actions(&id.name).filter(|_| is_undefined_policy) {
                if !configured.contains(&id) {
                    continue;
                }
                let allow = json!({"Effect": "Allow", "Action": actions, "Resource": "*"});
                let document = json!({"Version": "2012-10-17", "Statement": [allow]});
                theirs.policies.insert(id.name.clone(), ManagedPolicy { document, ..ManagedPolicy::default() });
            }
            let renamed = Id::new(id.kind, &qualified(&id, from, |id| taken.contains(id) || used.contains(id)));
            // A name that was changed once stays, because local accounts may use it.
            if !may_keep_name.contains(&id) || taken.contains(&id) || present.contains(&renamed) {
                names.insert(id, renamed.name.clone());
                used.insert(renamed);
            }
        }
        let local = |kind, name: String| names.get(&Id::new(kind, &name)).cloned().unwrap_or(name);
        theirs.visit_references(|_, kind, name| *name = local(kind, take(name)));
        theirs.groups = take(&mut theirs.groups).into_iter().map(|(name, it)| (local(Kind::Group, name), it)).collect();
        theirs.policies =
            take(&mut theirs.policies).into_iter().map(|(name, it)| (local(Kind::Policy, name), it)).collect();
    }

    /// Turns the accounts from the source `from` into local ones. A name that they could not use before stays unusable.
    pub(super) fn adopt(&mut self, declared: &Declaration, from: &str) {
        let configured = declared.ids();
        let taken = &self.defined(|_| true) | &configured;
        let unusable = match Source::of(Some(from)) {
            Source::Local => BTreeSet::new(),
            Source::Migration => &self.defined(|source| source == Some(from)) & &configured,
            Source::OtherSite => &self.defined(|source| source != Some(from)) | &configured,
        };
        self.visit_references(|source, kind, name| {
            let id = Id::new(kind, name);
            if source == Some(from) && unusable.contains(&id) {
                *name = qualified(&id, from, |id| taken.contains(id));
            }
        });
        self.sources().filter(|source| source.as_deref() == Some(from)).for_each(|source| *source = None);
    }
}
