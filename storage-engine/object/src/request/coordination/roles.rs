//! Loads, changes and saves the [`Role`] of each prefix that has a deciding site.
//!
//! A role is one system object. A conditional write holds the role's lock for reading while it commits, and a change holds
//! it for writing. So once a site has adopted a new term, none of its decisions is still in progress.
use super::Coordinator;
use super::links::Mark;
use super::policy::{Policy, Scope};
use super::role::{Demand, Durable, Members, Role};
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

/// A link that has passed no barrier of this age would delay a handover noticeably.
const BARRIER_AGE_MAX_MILLIS: u64 = 3_000;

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
    /// Which site's clients have asked in this term. Writes note that while they hold the role for reading.
    demand: parking_lot::Mutex<Demand>,
}

impl Loaded {
    /// Counts a conditional write of a client of `site`.
    pub(super) fn note_demand(&self, site: &str) {
        self.demand.lock().note(site, self.now());
    }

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
        let peers = scope.peer_sites();
        let members = Members { own, named: scope.named.clone(), peers, unserved, ..Members::default() };
        if !scope.is_automatic() {
            return members;
        }

        let recently = self.sets.clock.now_millis().saturating_sub(BARRIER_AGE_MAX_MILLIS);
        let is_lagging = |site: &&String| {
            let links = scope.links_to(site);
            links.iter().any(|link| self.links.passed(&link.id).is_none_or(|barrier| barrier.millis < recently))
        };
        let partial_sites = scope.partial_links.iter().map(|link| link.site.clone());
        Members {
            lagging: scope.peers.keys().filter(is_lagging).cloned().collect(),
            partial_peers: partial_sites.filter(|site| !scope.peers.contains_key(site)).collect(),
            is_only_active: self.site_roles.is_only_active(&scope.bucket),
            ..members
        }
    }

    /// Whether this site may decide a write while it holds the role as `loaded`.
    pub(super) fn may_decide(&self, scope: &Scope, loaded: &Loaded) -> bool {
        loaded.role.is_deciding || loaded.role.decides_alone(&self.members(scope), loaded.now())
    }

    /// Returns the site that must decide a write of a local client. The first such write claims an automatic role.
    pub(super) async fn deciding_site(&self, scope: &Scope) -> Result<Option<String>, Error> {
        let own = self.system.origin.as_str();
        let mut loaded = self.hold_role(scope).await?;
        loaded.note_demand(own);
        if self.may_decide(scope, &loaded) {
            return Ok(Some(own.into()));
        }

        if scope.is_automatic() && loaded.role.needs_claim(&self.members(scope)) {
            drop(loaded);
            let claim = |role: &mut Role, members: &Members, loaded: &Loaded| {
                role.claim(members, loaded.now());
                Ok(())
            };
            Box::pin(self.change_role(scope, claim)).await?;
            loaded = self.hold_role(scope).await?;
        }
        Ok(loaded.role.durable.term.as_ref().map(|term| term.site.clone()))
    }

    /// Whether a conditional write of `key` would now be sent to another site. Unlike that write, this claims no role and
    /// waits for no peer.
    pub(crate) async fn would_forward(&self, bucket: &str, key: &str) -> Result<bool, Error> {
        let policy = self.conditional_policy(bucket).await?;
        let Some(scope) = policy.and_then(|policy| policy.any_scope_of(key)) else { return Ok(false) };

        let loaded = self.hold_role(&scope).await?;
        let would_claim = scope.is_automatic() && loaded.role.needs_claim(&self.members(&scope));
        if would_claim || self.may_decide(&scope, &loaded) {
            return Ok(false);
        }
        let site = loaded.role.durable.term.as_ref().map_or(scope.named.as_str(), |term| term.site.as_str());
        Ok(site != self.system.origin.as_str())
    }

    /// Whether this site decides the conditional writes of a scope at the moment.
    pub(super) async fn is_deciding(&self, scope: &Scope) -> Result<bool, Error> {
        let loaded = self.hold_role(scope).await?;
        Ok(self.may_decide(scope, &loaded))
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
        let loaded = Loaded { role, adopted: self.links.mark(), began: Instant::now(), demand: Default::default() };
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
            loaded.demand = Default::default();
            self.claims.add(scope);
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
        let scopes = self.conditional_policy(bucket).await?.map(|policy| policy.all_scopes()).unwrap_or_default();
        Ok(scopes.into_iter().find(|scope| scope.prefix == prefix))
    }

    /// Prepares the roles of the prefixes that get a deciding site with these destinations, or that change between a named
    /// and an automatic one.
    pub(crate) async fn prepare_roles(&self, all: &Destinations) -> Result<(), Error> {
        let policies = all.iter().filter_map(|(bucket, list)| Policy::of(bucket, list.as_slice().into()));
        let mut scopes: Vec<Scope> = policies.flat_map(|policy| policy.scopes()).collect();
        let is_two_way = all.values().flatten().any(|destination| destination.writer.is_some());
        let claimed = if is_two_way { self.claimed().await? } else { Default::default() };
        for (bucket, prefix) in claimed {
            let Some(list) = all.get(&bucket) else { continue };
            let of_bucket = Policy::new(&bucket, list.as_slice().into()).all_scopes();
            scopes.extend(of_bucket.into_iter().filter(|scope| scope.is_automatic() && scope.prefix == prefix));
        }

        for scope in scopes {
            let before = self.scope(&scope.bucket, &scope.prefix).await?;
            if before.is_none_or(|before| before.is_automatic() != scope.is_automatic()) {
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

        // A site that cannot share an automatic role learns that there is none, and does not make this site save one.
        let is_partner = scope.peers.contains_key(site) && view.as_ref().is_some_and(|view| view.named.is_empty());
        let is_hidden = scope.is_automatic() && !is_partner;
        if is_hidden && !self.is_claimed(&scope).await? {
            return Ok(None);
        }

        let hear = |role: &mut Role, members: &Members, loaded: &Loaded| {
            role.hear(members, site, view, is_complete, loaded.now());
            Ok((!is_hidden).then(|| role.view(members)))
        };
        self.change_role(&scope, hear).await
    }

    /// Notes whether this site has drained, takes the steps that its resources call for, and describes the role.
    pub(super) async fn advance_role(&self, scope: &Scope) -> Result<RoleStatus, Error> {
        let advance = |role: &mut Role, members: &Members, loaded: &Loaded| {
            let links = role.durable.term.as_ref().map(|term| scope.links_to(&term.site)).unwrap_or_default();
            let have_passed = links.iter().all(|link| self.links.has_passed(&link.id, loaded.adopted));
            role.durable.is_drained |= !links.is_empty() && have_passed;
            role.follow_demand(members, &loaded.demand.lock(), loaded.now());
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
        let policy = self.conditional_policy(bucket).await?;
        let Some(scope) = policy.and_then(|policy| policy.any_scope_of(key)) else { return Ok(false) };
        Ok(self.hold_role(&scope).await?.role.durable.deposed.contains(site))
    }
}
