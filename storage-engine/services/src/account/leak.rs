//! Records through which keys each secret key was issued, so that a leaked key can be revoked with all that it has created.
//!
//! A key names its whole chain of issuers, so removing a key in the middle of the chain hides nothing.
use super::entry::{Entry, Id};
use super::ledger::fields::ISSUERS;
use super::table::Table;
use super::{Accounts, Credentials, Declaration, ManagedKey, Transaction, scope};
use serde_json::json;
use std::collections::BTreeSet;
use storage_object::Error;

/// The most issuers that a key records. A key with this many counts as issued through every key.
const ISSUERS_MAX: usize = 64;

fn issuers(key: &ManagedKey) -> BTreeSet<String> {
    key.unknown.get(ISSUERS).and_then(|it| serde_json::from_value(it.clone()).ok()).unwrap_or_default()
}

impl Accounts {
    /// Like [`Accounts::transact`], and records the signer as the issuer of every new secret key.
    ///
    /// # Errors
    /// Also [`Error::Invalid`] if the credentials were revoked while the request was being received.
    pub async fn transact_as<T, E: From<Error>>(
        &self,
        credentials: &Credentials,
        change: impl Fn(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let recorded = |steps: &mut Transaction<'_>| -> Result<T, E> {
            let before = steps.draft.table.clone();
            let done = change(steps)?;
            let signer = self.now().signing_key(credentials, steps.now.millis);
            let signer = signer.ok_or_else(|| Error::Invalid("the credentials are no longer valid".into()))?;
            let earlier = Vec::from_iter(before.part(&scope::of_key(&before, &signer)).keys().flat_map(issuers));
            let chain = BTreeSet::from_iter(earlier.iter().chain([&signer]).take(ISSUERS_MAX));
            for id in steps.draft.changed.clone().into_iter().filter(|id| id.access_key != signer) {
                let Some(mut key) = steps.draft.table.key(&id).cloned() else { continue };
                if before.key(&id).is_none_or(|old| old.secret_key != key.secret_key) {
                    key.unknown.insert(ISSUERS.into(), json!(chain));
                    steps.draft.set(id, Some(Entry::Key(key)));
                }
            }
            Ok(done)
        };
        self.transact(recorded).await
    }
}

impl Transaction<'_> {
    /// Disables a leaked key, which need not exist any more, and the keys issued through it. Returns their access keys.
    pub fn revoke_leaked(&mut self, leaked: &str) -> Vec<String> {
        let table = self.draft.table.clone();
        let mut revoked = Vec::new();
        for (id, key) in exposed_keys(&self.declared, &table, leaked).filter(|(id, _)| table.source(id).is_none()) {
            let mut key = key.clone();
            key.set_disabled(true);
            self.draft.set(id.clone(), Some(Entry::Key(key)));
            revoked.push(id.access_key.clone());
        }
        revoked
    }
}

impl Accounts {
    /// Returns the access keys that are still valid here, among a leaked one and those issued through it.
    pub(super) fn valid_after_leak(&self, leaked: &str) -> BTreeSet<String> {
        let (declared, table) = self.snapshot();
        let (roster, now_millis) = (self.now(), self.objects.now_millis());
        let all = exposed_keys(&declared, &table, leaked).map(|(id, _)| id.access_key.as_str()).chain([leaked]);
        all.filter(|key| roster.secret_of_key(key, now_millis).is_some()).map(String::from).collect()
    }
}

/// Returns the stored keys that whoever has the `leaked` one may know.
fn exposed_keys<'a>(
    declared: &Declaration,
    table: &'a Table,
    leaked: &str,
) -> impl Iterator<Item = (&'a Id, &'a ManagedKey)> + use<'a> {
    let keys = Vec::from_iter(table.iter().filter_map(|(id, _)| Some((id, table.key(id)?))));

    // Without a record, any later key of the same user may come from the leaked one, unless that has a policy.
    let managed = keys.iter().find(|(_, key)| key.access_key == leaked && key.restriction.is_none());
    let configured = declared.users.iter().find(|user| user.keys.iter().any(|key| key.access_key == leaked));
    let origin = managed.map(|(id, key)| (&id.name, key.made_millis)).or(configured.map(|user| (&user.name, 0)));
    let is_later = |id: &Id, millis: u64| origin.is_some_and(|(user, since)| id.name == *user && since <= millis);
    let unrecorded = keys.iter().filter(|(id, key)| is_later(id, key.made_millis) && issuers(key).is_empty());
    let roots = BTreeSet::from_iter(unrecorded.map(|(id, _)| id.access_key.clone()).chain([leaked.to_owned()]));

    keys.into_iter().filter(move |(id, key)| {
        let chain = issuers(key);
        roots.contains(&id.access_key) || !chain.is_disjoint(&roots) || chain.len() >= ISSUERS_MAX
    })
}
