//! Brings the grants of this site in line with its resources: issues, narrows, rotates and revokes them. Pure.
use super::registry::{
    BucketGrant, Context, GRANTS_MAX, Grant, GrantId, KEYS_MAX, Key, NAMESPACE_GRANTS_MAX, Registry, Settings, digest,
    namespace_of,
};
use super::request::{Desired, Login, Refusal, Wanted};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::team_buckets::Team;

/// Applies `desired`, and returns the refusals by resource. `teams` has the team of each bucket that is named.
pub fn apply(
    registry: &mut Registry,
    desired: &Desired,
    teams: &BTreeMap<String, Team>,
    context: &Context<'_>,
) -> BTreeMap<String, Refusal> {
    set_classes(&mut registry.settings, desired, context);
    registry.grants.retain(|GrantId { peer, resource }, grant| match desired.accesses.get(resource) {
        _ if peer.is_some() => true,
        Some(wanted) => wanted.as_ref().is_none_or(|wanted| wanted.uid == grant.uid),
        None => desired.kept_namespaces.contains(namespace_of(resource)),
    });
    registry.prune(context.now_millis);

    let mut total = 0;
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (resource, _) in registry.of_site(None) {
        total += 1;
        *counts.entry(namespace_of(resource).to_owned()).or_default() += 1;
    }
    let mut issuer = Issuer { settings: &registry.settings, teams, context, holders: BTreeMap::new() };
    registry.grants.iter().for_each(|(id, grant)| issuer.note_keys(id, grant));
    let mut refusals = BTreeMap::new();
    for (resource, wanted) in &desired.accesses {
        let Some(wanted) = wanted else { continue };
        let id = GrantId::new(None, resource);
        let before = registry.grants.get(&id).map(Arc::as_ref);
        let mut grant = before.cloned().unwrap_or_default();
        let mut result = issuer.update(&id, &mut grant, wanted);
        let count = counts.entry(namespace_of(resource).to_owned()).or_default();
        let is_stored = match before {
            Some(before) => *before != grant,
            None if grant.buckets.is_empty() || result.as_ref().is_err_and(|it| *it != Refusal::BucketNotReady) => {
                false
            }
            None if context.is_full || total >= GRANTS_MAX || *count >= NAMESPACE_GRANTS_MAX => {
                result = Err(Refusal::TooManyAccesses);
                false
            }
            None => {
                total += 1;
                *count += 1;
                true
            }
        };
        if is_stored {
            grant.version = digest(&grant);
            issuer.note_keys(&id, &grant);
            registry.grants.insert(id, Arc::new(grant));
        }
        refusals.extend(result.err().map(|refusal| (resource.clone(), refusal)));
    }
    refusals
}

fn set_classes(settings: &mut Settings, desired: &Desired, context: &Context<'_>) {
    if !desired.keeps_other_classes {
        settings.classes.clear();
    }
    settings.classes.extend(desired.classes.clone());
    settings.recipients.extend(desired.classes.values().flat_map(|class| class.peers.clone()));
    if settings.store.is_empty() && !settings.classes.is_empty() {
        settings.store = digest(&(context.random_key)());
    }
}

struct Issuer<'a> {
    settings: &'a Settings,
    teams: &'a BTreeMap<String, Team>,
    context: &'a Context<'a>,
    /// The resource that has each access key, at this site or at a peer.
    holders: BTreeMap<String, String>,
}

impl Issuer<'_> {
    fn note_keys(&mut self, id: &GrantId, grant: &Grant) {
        for key in grant.keys.iter().filter(|key| key.serial.is_none()) {
            self.holders.entry(key.access_key.clone()).or_insert_with(|| id.resource.clone());
        }
    }

    /// Changes as much of a grant as is allowed.
    fn update(&self, id: &GrantId, grant: &mut Grant, wanted: &Wanted) -> Result<(), Refusal> {
        grant.store.clone_from(&self.settings.store);
        grant.uid.clone_from(&wanted.uid);
        let buckets = self.set_buckets(id, grant, wanted);
        let login = self.set_login(id, grant, &wanted.login);
        for key in &mut grant.keys {
            // A shorter overlap also applies to a rotation that is under way.
            let ends = key.replaced_millis.map(|replaced| replaced.saturating_add(wanted.overlap_millis));
            key.ends_millis = key.ends_millis.into_iter().chain(ends).min();
        }
        login.and(buckets)
    }

    fn set_buckets(&self, id: &GrantId, grant: &mut Grant, wanted: &Wanted) -> Result<(), Refusal> {
        let is_own =
            |team: &&Team| team.namespace == namespace_of(&id.resource) && self.settings.allows(id, &team.class);
        let bound = wanted.buckets.iter().filter_map(|(name, level)| {
            Some((name.clone(), BucketGrant { level: *level, team: self.teams.get(name).filter(is_own)?.clone() }))
        });
        grant.buckets = bound.collect();
        let class = grant.buckets.values().next().ok_or(Refusal::BucketNotReady)?.team.class.clone();
        // The peers of a class know its secret keys, so a key must never open a bucket of another class.
        if grant.buckets.values().any(|it| it.team.class != class) {
            grant.buckets.retain(|_, it| it.team.class == grant.class);
            return Err(Refusal::MixedClasses);
        }
        if grant.class != class {
            grant.class = class;
            grant.keys.clear();
        }
        if grant.buckets.len() < wanted.buckets.len() { Err(Refusal::BucketNotReady) } else { Ok(()) }
    }

    fn set_login(&self, id: &GrantId, grant: &mut Grant, login: &Login) -> Result<(), Refusal> {
        let blank = Key { created_millis: self.context.now_millis, ..Key::default() };
        grant.service_account = None;
        match login {
            Login::Unchanged => return Err(Refusal::KeyNotReadable),
            Login::Generated { serial } => {
                if grant.current_key().is_none_or(|key| key.serial != Some(*serial)) {
                    let (access_key, secret_key) = (self.context.random_key)();
                    self.rotate(grant, Some(Key { access_key, secret_key, serial: Some(*serial), ..blank }));
                }
            }
            Login::Own { access_key, secret_key } => {
                let key = Key { access_key: access_key.clone(), secret_key: secret_key.clone(), ..blank };
                self.check_own_key(id, &grant.class, &key)?;
                if grant.current_key().is_none_or(|it| it.access_key != *access_key || it.secret_key != *secret_key) {
                    self.rotate(grant, Some(key));
                }
            }
            Login::ServiceAccount(_) if !self.context.has_issuer => return Err(Refusal::NoWebIdentity),
            Login::ServiceAccount(name) => {
                grant.service_account = Some(name.clone());
                self.rotate(grant, None);
            }
        }
        Ok(())
    }

    fn check_own_key(&self, id: &GrantId, class: &str, key: &Key) -> Result<(), Refusal> {
        let has_other_holder = self.holders.get(&key.access_key).is_some_and(|holder| *holder != id.resource);
        if !key.is_valid() {
            Err(Refusal::InvalidKey)
        } else if has_other_holder || (self.context.is_taken)(&key.access_key) {
            Err(Refusal::KeyInUse)
        } else if self.settings.is_revoked(class, key) {
            Err(Refusal::KeyRevoked)
        } else {
            Ok(())
        }
    }

    /// Starts the overlap of the current key, and adds its successor.
    fn rotate(&self, grant: &mut Grant, successor: Option<Key>) {
        for key in &mut grant.keys {
            key.replaced_millis.get_or_insert(self.context.now_millis);
        }
        if let Some(successor) = successor {
            grant.keys.retain(|key| key.access_key != successor.access_key);
            grant.keys.insert(0, successor);
            grant.keys.truncate(KEYS_MAX);
        }
    }
}
