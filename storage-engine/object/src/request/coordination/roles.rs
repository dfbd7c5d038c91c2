//! Loads, changes and saves the [`Role`] of each prefix that has a deciding site.
//!
//! A role is one system object. A conditional write holds the role's lock for reading while it commits, and a change holds
//! it for writing. So once a site has adopted a new term, none of its decisions is still in progress.
use super::Coordinator;
use super::links::Mark;
use super::policy::{Policy, Scope};
use super::role::{Durable, Members, Role};
use crate::Error;
use crate::metadata::system::document::DocumentContent;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::feed::delivery::Destinations;
use storage_protocol::coordination::{RoleStatus, RoleTerm, RoleView};
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

/// The field of the system object that holds the durable state, as JSON.
const FIELD: &str = "role";

/// The roles that this process has loaded, by the key of their system object.
#[derive(Default)]
pub(super) struct Roles(Mutex<BTreeMap<String, Arc<RwLock<Loaded>>>>);

/// A role in memory.
pub(super) struct Loaded {
    pub(super) role: Role,
    /// The position after the last write that this site made before it adopted the term.
    adopted: Mark,
    /// The instant from which the role's times are measured. They are monotonic, so a step of the clock makes no site
    /// look unreachable.
    began: Instant,
}

impl Loaded {
    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

fn key_of(scope: &Scope) -> String {
    format!("{}{}/{}", storage_model::record::DECIDING_SITES, scope.bucket, scope.prefix)
}

impl Coordinator {
    fn members(&self, scope: &Scope) -> Members {
        let down = scope.peers.values().filter(|link| !self.links.is_up(&link.id));
        let unserved = down.map(|link| link.site.clone()).collect();
        let own = self.system.origin.as_str().into();
        Members { own, named: scope.named.clone(), peers: scope.peer_sites(), unserved }
    }

    async fn load_role(&self, scope: &Scope) -> Result<Arc<RwLock<Loaded>>, Error> {
        let key = key_of(scope);
        let mut roles = self.roles.0.lock().await;
        if let Some(loaded) = roles.get(&key) {
            return Ok(loaded.clone());
        }
        let text = self.system.document(&key).await?.and_then(|mut it| it.content.fields.remove(FIELD));
        let durable = text.map(|text| serde_json::from_str::<Durable>(&text)).transpose();
        let durable = durable.map_err(|error| Error::Corrupt(format!("system object {key}: {error}")))?;
        let role = Role::new(durable.unwrap_or_default(), 0);
        let loaded = Loaded { role, adopted: self.links.mark(), began: Instant::now() };
        Ok(roles.entry(key).or_insert(Arc::new(RwLock::new(loaded))).clone())
    }

    /// Locks a role, so that it does not change until the guard is dropped.
    pub(super) async fn hold_role(&self, scope: &Scope) -> Result<OwnedRwLockReadGuard<Loaded>, Error> {
        Ok(self.load_role(scope).await?.read_owned().await)
    }

    /// Changes a role, and saves it before the change takes effect. `change` also gets the current time.
    async fn change_role<T>(
        &self,
        scope: &Scope,
        change: impl FnOnce(&mut Role, &Members, &Loaded) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut loaded = self.load_role(scope).await?.write_owned().await;
        let mut next = loaded.role.clone();
        let result = change(&mut next, &self.members(scope), &loaded)?;
        let (bucket, prefix) = (&scope.bucket, &scope.prefix);
        let was_deciding = loaded.role.is_deciding;
        // It is always safe to stop deciding, so that takes effect before the role is saved.
        loaded.role.is_deciding &= next.is_deciding && next.durable.term == loaded.role.durable.term;
        if next.durable != loaded.role.durable {
            let text = serde_json::to_string(&next.durable).expect("all map keys are strings");
            let content = DocumentContent { fields: [(FIELD.to_owned(), text)].into(), ..DocumentContent::default() };
            self.system.put_document(&key_of(scope), &content).await?;
        }
        if let Some(term) = next.durable.term.as_ref().filter(|_| next.durable.term != loaded.role.durable.term) {
            loaded.adopted = self.links.mark();
            tracing::info!(bucket, prefix, site = term.site, term = term.number, "Adopted a new deciding site.");
        }
        match (was_deciding, next.is_deciding) {
            (false, true) => tracing::info!(bucket, prefix, "Started deciding conditional writes."),
            (true, false) => tracing::info!(bucket, prefix, "Stopped deciding conditional writes."),
            _ => {}
        }
        loaded.role = next;
        Ok(result)
    }

    async fn scope(&self, bucket: &str, prefix: &str) -> Result<Option<Scope>, Error> {
        let scopes = self.policy(bucket).await?.map(|policy| policy.scopes()).unwrap_or_default();
        Ok(scopes.into_iter().find(|scope| scope.prefix == prefix))
    }

    /// Prepares the roles of the prefixes that get a deciding site with these destinations.
    pub(crate) async fn prepare_roles(&self, all: &Destinations) -> Result<(), Error> {
        let policies = all.iter().filter_map(|(bucket, list)| Policy::of(bucket, list.as_slice().into()));
        for scope in policies.flat_map(|policy| policy.scopes()).collect::<Vec<_>>() {
            if self.scope(&scope.bucket, &scope.prefix).await?.is_none() {
                let resume = |role: &mut Role, _: &Members, loaded: &Loaded| {
                    role.resume(loaded.now());
                    Ok(())
                };
                self.change_role(&scope, resume).await?;
                self.load_role(&scope).await?.write().await.adopted = self.links.mark();
            }
        }
        Ok(())
    }

    pub(super) async fn role_view(&self, bucket: &str, prefix: &str) -> Result<Option<RoleView>, Error> {
        let Some(scope) = self.scope(bucket, prefix).await? else { return Ok(None) };
        Ok(Some(self.hold_role(&scope).await?.role.view(&self.members(&scope))))
    }

    pub(super) async fn hear(
        &self,
        bucket: &str,
        prefix: &str,
        site: &str,
        view: Option<RoleView>,
        is_complete: bool,
    ) -> Result<Option<RoleView>, Error> {
        let Some(scope) = self.scope(bucket, prefix).await? else { return Ok(None) };
        let hear = |role: &mut Role, members: &Members, loaded: &Loaded| {
            role.hear(members, site, view, is_complete, loaded.now());
            Ok(Some(role.view(members)))
        };
        self.change_role(&scope, hear).await
    }

    /// Notes whether this site has drained, takes the steps that its resources call for, and describes the role.
    pub(super) async fn advance_role(&self, scope: &Scope) -> Result<RoleStatus, Error> {
        let advance = |role: &mut Role, members: &Members, loaded: &Loaded| {
            let link = role.durable.term.as_ref().and_then(|term| scope.peers.get(&term.site));
            role.durable.is_drained |= link.is_some_and(|it| self.links.has_passed(&it.id, loaded.adopted));
            role.advance(members, loaded.now());
            Ok(role.status(members, loaded.now()))
        };
        let status = self.change_role(scope, advance).await?;
        Ok(RoleStatus { bucket: scope.bucket.clone(), prefix: scope.prefix.clone(), ..status })
    }

    pub(super) async fn move_role(
        &self,
        bucket: &str,
        prefix: &str,
        to: &str,
        is_forced: bool,
    ) -> Result<RoleTerm, Error> {
        let missing = || Error::Conflict(format!("prefix {prefix:?} of bucket {bucket} has no deciding site"));
        let scope = self.scope(bucket, prefix).await?.ok_or_else(missing)?;
        let command = |role: &mut Role, members: &Members, loaded: &Loaded| {
            role.move_to(members, to, is_forced, loaded.now()).map_err(|why| Error::Conflict(why.to_string()))
        };
        self.change_role(&scope, command).await
    }

    pub(super) async fn is_deposed(&self, bucket: &str, key: &str, site: &str) -> Result<bool, Error> {
        let Some(scope) = self.policy(bucket).await?.and_then(|policy| policy.scope_of(key)) else { return Ok(false) };
        Ok(self.hold_role(&scope).await?.role.durable.deposed.contains(site))
    }
}
