//! The sites with which a store shares its accounts, and what changes when one joins or leaves. Pure.
use super::Pass;
use super::capture::unused_instance;
use crate::account::entry::{Id, Kind};
use crate::account::follow::source_of_peer;
use crate::account::ledger::SESSION_SECRETS;
use crate::account::ledger::fields::{HOME, SECRET};
use crate::account::managed::ManagedAccounts;
use crate::account::session::Mint;
use crate::account::source::MEMBER_SOURCE;
use crate::account::table::{Draft, Table};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

/// The entry in [`ManagedAccounts::unknown`].
const FIELD: &str = "members";

/// The members, by site ID. It stays stored after the last one has left, so that later revocations hold if it joins again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::account) struct Membership {
    /// The sites whose changes this store accepts.
    pub sources: BTreeSet<String>,
    /// The sites that may have this store's accounts.
    pub targets: BTreeSet<String>,
    /// The sites whose accounts have arrived in the ledger, so that `takeUsers` no longer copies them.
    pub arrived: BTreeSet<String>,
}

impl Membership {
    pub fn of(table: &Table) -> Option<Membership> {
        Membership::deserialize(table.common()?.unknown.get(FIELD)?).ok()
    }

    /// Changes the members. A site that leaves knows all session secrets, so they are retired, and each site makes a new one.
    pub fn set(draft: &mut Draft, sources: &BTreeSet<String>, targets: &BTreeSet<String>) {
        let mut membership = Membership::of(&draft.table).unwrap_or_default();
        if !membership.sources.is_subset(sources) || !membership.targets.is_subset(targets) {
            membership.arrived.retain(|site| sources.contains(site));
            let tags = draft.table.ledger.session_secrets().into_iter().map(|(tag, _)| tag).collect();
            retire_session_secrets(draft, &tags);
        }
        Membership { sources: sources.clone(), targets: targets.clone(), ..membership }.save(draft);
    }

    fn save(&self, draft: &mut Draft) {
        draft.edit([Id::COMMON].into(), |common| _ = common.unknown.insert(FIELD.into(), json!(self)));
    }
}

pub(in crate::account) fn retire_session_secrets(draft: &mut Draft, tags: &BTreeSet<String>) {
    let mut slot = draft.table.ledger.get(&SESSION_SECRETS).cloned().unwrap_or_default();
    slot.record.remove(tags);
    draft.set_slot(&SESSION_SECRETS, slot);
}

/// Adds this store's session secret to the ledger, unless it is there or nobody may have it.
pub(super) fn publish_session_secret(pass: &mut Pass<'_>, membership: &Membership) {
    let table = &pass.draft.table;
    let Some(mint) = table.common().and_then(|common| common.session_secret.clone()).map(Mint::new) else { return };
    let is_published = table.ledger.session_secrets().iter().any(|(tag, secret)| mint.shared_secret(tag).0 == *secret);
    if is_published || membership.targets.is_empty() {
        return;
    }
    let Pass { actor, site, .. } = *pass;
    pass.update(&SESSION_SECRETS, |slot| {
        let tag = unused_instance(&slot.record, &[actor]);
        let fields = [(HOME.to_owned(), json!(site)), (SECRET.to_owned(), json!(mint.shared_secret(&tag)))];
        slot.record.write(actor, &[tag].into(), fields.into());
    });
}

/// Removes what `takeUsers` has copied from the sites whose originals have now arrived. Returns the names of those users.
pub(super) fn drop_copies(pass: &mut Pass<'_>, mut membership: Membership) -> Vec<String> {
    let record = pass.slot(&SESSION_SECRETS).record;
    let mut users = Vec::new();
    for site in record.identities().iter().flat_map(|tag| record.texts(tag, HOME)) {
        let table = pass.draft.table.clone();
        let is_followed = table.common().is_some_and(|common| common.followed.contains_key(&site));
        if site != pass.site && membership.arrived.insert(site.clone()) && is_followed {
            let from = source_of_peer(&site);
            for (id, _) in table.iter().filter(|(id, _)| table.source(id) == Some(&from)) {
                users.extend((id.kind == Kind::User).then(|| id.name.clone()));
                pass.draft.set(id.clone(), None);
                pass.pending.insert(id.clone());
            }
            pass.draft.edit([Id::COMMON].into(), |common| _ = common.followed.remove(&site));
        }
    }
    membership.save(pass.draft);
    users
}

/// Returns all accounts, with a source on those that other members created, because `giveUsers` must not pass them on.
pub(in crate::account) fn with_homes(table: &Table, site: &str) -> ManagedAccounts {
    let mut all = table.whole();
    for (id, slot) in table.ledger.iter() {
        let from = match id.kind {
            Kind::Policy => all.policies.get_mut(&id.name).map(|policy| &mut policy.from),
            Kind::Group => all.groups.get_mut(&id.name).map(|group| &mut group.from),
            Kind::User => all.users.get_mut(&id.name).map(|user| &mut user.from),
            _ => None,
        };
        if let Some(from) = from
            && slot.bound(id).is_some_and(|identity| !slot.record.texts(&identity, HOME).contains(site))
        {
            *from = Some(MEMBER_SOURCE.into());
        }
    }
    all
}
