//! Decides whether accounts that different sites created under one name are the same account. Pure.
use super::Pass;
use crate::account::entry::{Id, Kind};
use crate::account::ledger::fields::{OWNER, View};
use crate::account::ledger::is_mirror;
use crate::account::ledger::record::{Identity, Record};
use std::collections::BTreeSet;

/// Links policies and groups with equal definitions, users with a key in common, and one user's keys with equal secrets.
pub(super) fn equal_accounts(pass: &Pass<'_>, id: &Id, record: &mut Record) {
    loop {
        let all = Vec::from_iter(record.identities().into_iter().filter(|identity| !is_mirror(identity)));
        let mut pairs = all.iter().enumerate().flat_map(|(at, a)| all[at + 1..].iter().map(move |b| (a, b)));
        let Some((a, b)) = pairs.find(|(a, b)| are_same(pass, id, record, [a, b])) else { return };
        record.link(a, b);
    }
}

fn are_same(pass: &Pass<'_>, id: &Id, record: &Record, both: [&Identity; 2]) -> bool {
    let [a, b] = both.map(|identity| View::of(record, identity));
    match id.kind {
        Kind::Policy => !a.is_ambiguous() && a.policy().document == b.policy().document,
        Kind::Group => pass.entry(id, record, both[0]) == pass.entry(id, record, both[1]),
        Kind::User => pass.draft.table.ledger.keys_of(&id.name).iter().any(|key| {
            let key = pass.slot(key).record;
            !secrets(&key, both[0]).is_disjoint(&secrets(&key, both[1]))
        }),
        _ => {
            let users = pass.slot(&Id::new(Kind::User, &id.name)).record;
            let owners = both.map(|identity| users.linked(record.texts(identity, OWNER)));
            a.usable_secret().is_some() && a.usable_secret() == b.usable_secret() && !owners[0].is_disjoint(&owners[1])
        }
    }
}

/// Returns the secrets with which a user can sign under one access key.
fn secrets(key: &Record, user: &Identity) -> BTreeSet<String> {
    let owned = key.identities().into_iter().filter(|identity| !key.texts(identity, OWNER).is_disjoint(user));
    owned.filter_map(|identity| View::of(key, &identity).usable_secret()).collect()
}
