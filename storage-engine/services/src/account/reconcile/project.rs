//! Turns the ledger's records into ordinary entries, and describes the conflicts. Pure.
//!
//! An account that has a name at this site keeps it. Another user or key of that name waits until the name is free, while
//! another policy or group appears read-only as `NAME@SITE`, so that its users keep their permissions.
use super::{DELETED, Pass, link};
use crate::account::entry::{Entry, Id, Kind};
use crate::account::ledger::fields::{self, HOME, OWNER, View};
use crate::account::ledger::record::{Identity, Record};
use crate::account::ledger::{Slot, hash, is_mirror};
use crate::account::managed::ACCOUNTS_CAPACITY_BYTES;
use crate::account::source::{MEMBER_SOURCE, Source};
use std::collections::{BTreeMap, BTreeSet};

/// Projects the pending records. Returns the user names that have gained, lost or changed their user.
pub(super) fn pending(pass: &mut Pass<'_>) -> BTreeSet<String> {
    let mut users = BTreeSet::new();
    let mut deferred = BTreeSet::new();
    while let Some(id) = pass.pending.pop_first() {
        // Another site's new key goes last, because its ID may be freed by a removal or claimed by a key from here.
        let is_new_key = |slot: &Slot| {
            slot.names.is_empty() && !slot.record.identities().iter().any(|it| is_from_here(pass, &slot.record, it))
        };
        match pass.draft.table.ledger.get(&id) {
            Some(slot) if id.kind == Kind::Key && is_new_key(slot) => _ = deferred.insert(id),
            Some(_) if id.kind != Kind::Common => {
                if project(pass, &id) && id.kind == Kind::User {
                    users.insert(id.name);
                } else if id.kind == Kind::Key && pass.draft.table.ledger.problems.contains_key(&id) {
                    deferred.insert(id);
                }
            }
            _ => {}
        }
    }
    for id in deferred {
        project(pass, &id);
    }
    users
}

/// Projects one record. Returns whether its name now means another account, or none.
fn project(pass: &mut Pass<'_>, id: &Id) -> bool {
    let mut slot = pass.slot(id);
    link::equal_accounts(pass, id, &mut slot.record);
    let candidates = candidates(pass, id, &mut slot.record);
    let old_names = std::mem::take(&mut slot.names);
    let had_name = |instance: &String| old_names.get(instance) == Some(&id.name);
    let mut bound = candidates.iter().find(|identity| identity.iter().any(had_name));
    let mut is_replaced = false;
    if bound.is_none()
        && let Some(instance) = old_names.keys().find(|instance| had_name(instance))
    {
        is_replaced = true;
        slot.predecessor = (id.kind == Kind::User).then(|| instance.clone());
        if pass.draft.table.source(id).is_none() {
            remove(pass, id);
        }
    }
    slot.problem = (candidates.len() > 1).then(|| collision(id, &slot.record, &candidates));
    let preferred = candidates.iter().find(|identity| is_from_here(pass, &slot.record, identity));
    if bound.is_none()
        && let Some(identity) = preferred.or(candidates.first())
    {
        match obstacle(pass, id, identity) {
            None => {
                remove(pass, id);
                bound = Some(identity);
                is_replaced = true;
            }
            Some(_) if id.kind < Kind::User => {}
            Some(why) => {
                slot.predecessor = None;
                slot.problem =
                    Some(format!("the {id} of {} is not valid at {}: {why}", home(&slot.record, identity), pass.site));
            }
        }
    }
    if let Some(identity) = bound {
        let entry = pass.entry(id, &slot.record, identity);
        slot.problem = slot.problem.take().or_else(|| concurrent_change(id, &View::of(&slot.record, identity), &entry));
        slot.names.extend(identity.iter().map(|instance| (instance.clone(), id.name.clone())));
        put(pass, id, entry);
    }
    match id.kind {
        Kind::Policy | Kind::Group => qualify_others(pass, id, &mut slot, &old_names),
        Kind::User
            if slot.names != old_names
                || slot.problem.is_some()
                || pass.draft.table.ledger.problems.contains_key(id) =>
        {
            pass.pending.extend(pass.draft.table.ledger.keys_of(&id.name));
        }
        _ => {}
    }
    pass.draft.set_slot(id, slot);
    is_replaced
}

/// Returns the accounts that could have the record's name here. It removes the keys of removed users on the way.
fn candidates(pass: &Pass<'_>, id: &Id, record: &mut Record) -> Vec<Identity> {
    let mut all = Vec::from_iter(record.identities().into_iter().filter(|identity| !is_mirror(identity)));
    if let Some(user) = id.owner() {
        let users = pass.draft.table.ledger.get(&user);
        let bound = users.and_then(|users| users.bound(&user)).unwrap_or_default();
        all.retain(|key| {
            let owners = record.texts(key, OWNER);
            if users.is_some_and(|users| owners.is_subset(&users.record.removed)) {
                record.remove(key);
            }
            !owners.is_disjoint(&bound)
        });
    }
    all
}

fn is_from_here(pass: &Pass<'_>, record: &Record, identity: &Identity) -> bool {
    record.texts(identity, HOME).contains(pass.site)
}

/// Returns the site that created an account, in a form that is safe in names and messages.
fn home(record: &Record, identity: &Identity) -> String {
    let site = record.texts(identity, HOME).pop_first().unwrap_or_default();
    site.chars().filter(|c| c.is_ascii_alphanumeric() || "._-".contains(*c)).take(63).collect()
}

/// Returns why a shared account cannot have its name here, with the remedy.
fn obstacle(pass: &Pass<'_>, id: &Id, identity: &Identity) -> Option<String> {
    let table = &pass.draft.table;
    if pass.is_configured(id) {
        return Some("the configuration file there has the same name; remove one of the two".into());
    }
    if id.kind == Kind::Key
        && let Some(holder) = table.referring_to(Kind::AccessKey, &id.access_key).next()
    {
        return Some(format!(
            "it belongs to the user {} there; run `isthmus key remove {}` at the site whose user should lose it",
            holder.name, id.access_key
        ));
    }
    match table.get(id) {
        // An imported copy gives way to its original.
        Some(Entry::User(copy))
            if Source::of(copy.from.as_deref()) == Source::OtherSite
                && copy.id.iter().any(|id| identity.contains(id)) =>
        {
            None
        }
        Some(entry) => {
            Some(format!("{} has the same name; remove one of the two", entry.source().unwrap_or("a local account")))
        }
        None if id.kind >= Kind::User && table.size_bytes > ACCOUNTS_CAPACITY_BYTES => {
            Some(format!("the accounts there exceed {} MiB; remove unused ones", ACCOUNTS_CAPACITY_BYTES >> 20))
        }
        None => None,
    }
}

fn collision(id: &Id, record: &Record, candidates: &[Identity]) -> String {
    let sites = BTreeSet::from_iter(candidates.iter().map(|identity| home(record, identity)));
    let name = &id.name;
    let remedy = match id.kind {
        Kind::Policy => "give both the same document with `isthmus policy add --replace`, or remove one".into(),
        Kind::Group => "give both the same policies, or remove one".into(),
        Kind::User => format!(
            "run `isthmus user remove {name}` at the site whose user should give way or, if they are the same user, give both \
             the same key with `isthmus key add`"
        ),
        _ => format!("run `isthmus key remove {}` at the site whose secret should give way", id.access_key),
    };
    format!(
        "the {id} was created separately at {}, and each site keeps its own; {remedy}",
        Vec::from_iter(sites).join(" and ")
    )
}

fn concurrent_change(id: &Id, view: &View<'_>, entry: &Entry) -> Option<String> {
    if view.is_ambiguous() {
        let result = match id.kind {
            Kind::Policy => "allows only what both versions allow; set it again with `isthmus policy add --replace`",
            _ => "is disabled; set its secret or policy again, or remove it",
        };
        return Some(format!("the {id} was changed at two sites at once, and {result}"));
    }
    let missing = entry.references().into_iter().find(|it| it.kind != Kind::AccessKey && it.name.ends_with(DELETED))?;
    Some(format!("the {id} is denied access because its {missing} was removed at another site; detach that"))
}

fn remove(pass: &mut Pass<'_>, id: &Id) {
    if id.kind == Kind::User {
        for key in Vec::from_iter(pass.draft.table.keys_of(Kind::Key, &id.name)) {
            pass.draft.set(key, None);
        }
    }
    pass.draft.set(id.clone(), None);
}

/// Saves an entry unless it differs only in what is not shared, such as the order of its policies.
fn put(pass: &mut Pass<'_>, id: &Id, mut entry: Entry) {
    match (pass.draft.table.get(id), &mut entry) {
        (Some(old), new) if fields::of_entry(old) == fields::of_entry(new) => return,
        (Some(Entry::User(old)), Entry::User(new)) => new.id.clone_from(&old.id),
        _ => {}
    }
    pass.draft.set(id.clone(), Some(entry));
}

/// Gives qualified names to the policies or groups that do not have the record's own name.
fn qualify_others(pass: &mut Pass<'_>, id: &Id, slot: &mut Slot, old_names: &BTreeMap<String, String>) {
    for alias in old_names.values().filter(|name| **name != id.name).map(|name| Id::new(id.kind, name)) {
        if pass.draft.table.source(&alias).is_some_and(|source| source.starts_with(MEMBER_SOURCE)) {
            pass.draft.set(alias, None);
        }
    }
    for identity in slot.record.identities() {
        let has_name =
            identity.iter().any(|instance| slot.names.contains_key(instance) || *instance == pass.own_mirror());
        if has_name || View::of(&slot.record, &identity).is_set(fields::ABSENT) {
            continue;
        }
        let site = home(&slot.record, &identity);
        let mut alias = Id::new(id.kind, &format!("{}@{site}", id.name));
        while pass.is_configured(&alias) || pass.draft.table.get(&alias).is_some() {
            alias.name = format!("{}@{:x}", id.name, hash(&[&alias.name]) >> 32);
        }
        let mut entry = pass.entry(id, &slot.record, &identity);
        let from = Some(format!("{MEMBER_SOURCE}{site}"));
        match &mut entry {
            Entry::Policy(policy) => policy.from = from,
            Entry::Group(group) => group.from = from,
            _ => {}
        }
        slot.names.extend(identity.into_iter().map(|instance| (instance, alias.name.clone())));
        pass.draft.set(alias, Some(entry));
    }
    if slot.names != *old_names {
        for name in old_names.values().chain([&format!("{}{DELETED}", id.name)]) {
            for holder in pass.draft.table.referring_to(id.kind, name) {
                // The holder may be a group with a qualified name itself.
                let original = holder.name.rsplit_once('@').map(|(stem, _)| Id::new(holder.kind, stem));
                pass.pending.extend(original.into_iter().chain([holder]));
            }
        }
    }
}
