//! Updates the history of the user names that other sites have changed. Pure.
//!
//! A name that passes to a new user counts as reused from the moment at which it did so at that user's home site, so that all
//! sites read policies and ACLs alike. If the home site did not know the earlier user, it counts from now.
use super::Pass;
use crate::account::entry::{Entry, Id, Kind};
use crate::account::history::NameHistory;
use crate::account::ledger::fields::{FOLLOWS, HOME, View};
use crate::account::recreated::Moment;
use crate::account::table::Table;
use std::collections::BTreeSet;

/// Records the `names` whose users differ from those in `before`, and what else the changed records say about names.
pub(super) fn record(pass: &mut Pass<'_>, before: &Table, names: &BTreeSet<String>) {
    if !names.is_empty() {
        let scope = |table: &Table| {
            let mut ids = BTreeSet::from([Id::COMMON]);
            for name in names {
                ids.extend(
                    table.keys_of(Kind::Key, name).chain([Kind::User, Kind::History].map(|it| Id::new(it, name))),
                );
            }
            ids
        };
        let earlier = before.part(&scope(before));
        let now = pass.now;
        pass.draft.edit(scope(&pass.draft.table), |part| part.record_changes(&earlier, now));
    }
    for id in pass.draft.changed_slots.clone().iter().filter(|id| id.kind == Kind::User) {
        if names.contains(&id.name) {
            date_arrival(pass, before, id);
        }
        follow_record(pass, id);
    }
}

fn history(table: &Table, user: &Id) -> NameHistory {
    NameHistory::of(table.get(&Id::new(Kind::History, &user.name)))
}

fn set_recreated(pass: &mut Pass<'_>, user: &Id, since: Option<Moment>) {
    let mut history = history(&pass.draft.table, user);
    history.recreated = since;
    let entry = (history != NameHistory::default()).then_some(Entry::History(history));
    pass.draft.set(Id::new(Kind::History, &user.name), entry);
}

fn date_arrival(pass: &mut Pass<'_>, before: &Table, id: &Id) {
    let mut slot = pass.slot(id);
    let Some(identity) = slot.bound(id) else { return };
    let view = View::of(&slot.record, &identity);
    let earlier = history(before, id);
    let now = pass.now;
    // Buckets are dated by the local clock, and the earlier user could create them here until its removal arrived.
    let shared = match &slot.predecessor {
        Some(instance) => {
            let is_known = view.all::<BTreeSet<String>>(FOLLOWS).iter().any(|known| known.contains(instance));
            let millis = earlier.removed_millis().unwrap_or(now.millis);
            view.since().filter(|_| is_known).map(|since| Moment { millis, ..since })
        }
        None if before.get(id).is_some() || earlier.is_removed() => None,
        None => view.since().map(|since| Moment { millis: since.millis.min(now.millis), ..since }),
    };
    if shared.is_some() || slot.predecessor.is_some() {
        set_recreated(pass, id, shared.or(Some(now)));
    }
    slot.shares_history = shared.is_some();
    pass.draft.set_slot(id, slot);
}

/// Applies another site's `user inherit`, and keeps a user out of the object ACLs that mean a namesake.
fn follow_record(pass: &mut Pass<'_>, id: &Id) {
    let mut slot = pass.slot(id);
    let Some(identity) = slot.bound(id) else { return };
    let others = slot.record.identities().into_iter().filter(|other| *other != identity);
    let mut sites = BTreeSet::from_iter(others.flat_map(|other| slot.record.texts(&other, HOME)));
    let homes = slot.record.texts(&identity, HOME);
    sites.retain(|site| site != pass.site);
    if homes.len() > 1 || !sites.is_empty() {
        pass.draft.edit([Id::new(Kind::History, &id.name)].into(), |part| {
            for site in sites.union(&homes) {
                part.history.record_namesake(&id.name, site, sites.contains(site));
            }
        });
    }
    if slot.shares_history && View::of(&slot.record, &identity).since().is_none() {
        set_recreated(pass, id, None);
        slot.shares_history = false;
        pass.draft.set_slot(id, slot);
    }
}
