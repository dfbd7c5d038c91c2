//! Keeps the ordinary accounts and the shared `ledger` in step, at the end of each transaction. Pure.
//!
//! Commands know nothing of other sites. `capture` compares their result with the ledger and records the differences. Then
//! the records of a peer are merged, `link` finds the accounts that two sites created alike, and `project` turns records back
//! into entries. `succession` dates reused user names, and `membership` handles joining and leaving.
mod capture;
mod link;
pub(super) mod membership;
mod project;
mod succession;

use super::entry::{Entry, Id, Kind};
use super::ledger::fields::View;
use super::ledger::record::{Identity, Record};
use super::ledger::{MIRROR, Slot};
use super::recreated::Moment;
use super::roster::Declaration;
use super::table::Draft;
use membership::Membership;
use std::collections::BTreeSet;

/// The suffix for the name of an attached policy or group that another site has removed.
const DELETED: &str = "@deleted";

/// The input of a reconciliation, apart from the entries that the transaction has changed.
#[derive(Clone, Default)]
pub(super) struct Input {
    /// The ID of this site.
    pub site: String,
    /// A random name for this run of the store.
    pub actor: String,
    /// Whether to compare every entry, because an earlier release may have changed some after a rollback.
    pub compares_all: bool,
    /// The records of a peer.
    pub records: Vec<(Id, Record)>,
}

/// The state of one reconciliation between the local accounts and the ledger.
struct Pass<'a> {
    draft: &'a mut Draft,
    declared: &'a Declaration,
    site: &'a str,
    actor: &'a str,
    now: Moment,
    /// The records that are still to be projected. Each kind depends only on earlier ones.
    pending: BTreeSet<Id>,
}

/// Reconciles a draft, unless the store has never had members. Returns whether it has.
pub(super) fn run(draft: &mut Draft, declared: &Declaration, input: &Input, now: Moment) -> bool {
    let Some(membership) = Membership::of(&draft.table) else { return false };
    let ledger = &draft.table.ledger;
    let mut changed = draft.changed.clone();
    if input.compares_all || ledger.is_empty() {
        changed.extend(draft.table.ids().into_iter().chain(ledger.iter().map(|(id, _)| id.clone())));
    }
    // Any change may have ended a conflict.
    let pending = ledger.problems.keys().cloned().collect();
    let mut pass = Pass { draft, declared, site: &input.site, actor: &input.actor, now, pending };
    capture::changes(&mut pass, changed);
    let before = pass.draft.table.clone();
    for (id, record) in &input.records {
        pass.update(id, |slot| slot.record.merge(record));
    }
    membership::publish_session_secret(&mut pass, &membership);
    let dropped = if input.records.is_empty() { Vec::new() } else { membership::drop_copies(&mut pass, membership) };
    let mut users = project::pending(&mut pass);
    users.extend(dropped);
    succession::record(&mut pass, &before, &users);
    capture::mirrors(&mut pass);
    true
}

/// Removes the shared user whom a StoreUser of this name hides. Returns whether there was one.
pub(super) fn remove_hidden(draft: &mut Draft, user: &str) -> bool {
    let id = Id::new(Kind::User, user);
    let is_hidden = draft.table.source(&id) == Some(super::RESOURCE_SOURCE);
    let Some(mut slot) = draft.table.ledger.get(&id).filter(|_| is_hidden).cloned() else { return false };
    slot.record.identities().iter().for_each(|identity| slot.record.remove(identity));
    draft.set_slot(&id, slot)
}

impl Pass<'_> {
    fn slot(&self, id: &Id) -> Slot {
        self.draft.table.ledger.get(id).cloned().unwrap_or_default()
    }

    /// Changes a slot, and schedules its projection if that made a difference.
    fn update(&mut self, id: &Id, change: impl FnOnce(&mut Slot)) {
        let mut slot = self.slot(id);
        change(&mut slot);
        if self.draft.set_slot(id, slot) {
            self.pending.insert(id.clone());
        }
    }

    fn own_mirror(&self) -> String {
        format!("{MIRROR}{}", self.site)
    }

    /// Returns the local name of a referenced policy or group. A built-in policy has no instance.
    fn resolve(&self, kind: Kind, reference: &str) -> String {
        let Some((name, instance)) = reference.split_once('/') else { return reference.to_owned() };
        if instance.strip_prefix(MIRROR) == Some(self.site) {
            return name.to_owned();
        }
        let slot = self.draft.table.ledger.get(&Id::new(kind, name));
        slot.and_then(|slot| slot.names.get(instance).cloned()).unwrap_or_else(|| format!("{name}{DELETED}"))
    }

    fn entry(&self, id: &Id, record: &Record, identity: &Identity) -> Entry {
        View::of(record, identity).entry(id, &|kind, reference| self.resolve(kind, reference))
    }

    fn is_configured(&self, id: &Id) -> bool {
        match id.kind {
            Kind::Policy => self.declared.policies.iter().any(|policy| policy.name == id.name),
            Kind::Group => self.declared.groups.iter().any(|group| group.name == id.name),
            Kind::User => self.declared.has_user(&id.name),
            _ => self.declared.has_key(&id.access_key),
        }
    }
}

#[cfg(test)]
mod tests;
