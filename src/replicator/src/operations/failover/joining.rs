//! Keeps the members of each group in the store up to date: those of its resource, and those that have joined the site
//! replication. `membership` has the decisions.
use super::groups::{Groups, consents};
use super::membership::{self, Circumstances};
use crate::error::AdminError;
use isthmus_drill::is_canary;
use std::collections::BTreeSet;
use storage_object::site_roles::{self, Amendment, Consent, Event, Group, Joined};

impl Groups {
    fn is_declared(&self, name: &str) -> bool {
        self.declared().iter().any(|group| group.name == name)
    }

    fn joined(&self, name: &str) -> Joined {
        self.local(name, |local| local.joined.clone())
    }

    async fn save_joined(&self, name: &str, joined: Joined) -> Result<(), AdminError> {
        if joined == self.joined(name) {
            return Ok(());
        }
        self.amend(Amendment::Joined { group: name.into(), joined }).await
    }

    /// Returns the peers that may be members of a declared group without being listed.
    pub(super) fn invited(&self, name: &str, own: &Group) -> BTreeSet<String> {
        if !self.is_declared(name) || !self.can_all_admit(name, own) {
            return BTreeSet::new();
        }
        membership::inherited(own.buckets(), &self.sharing()).peers
    }

    /// Makes sites members of a group, without changing its resource.
    pub(super) async fn admit(&self, name: &str, sites: BTreeSet<String>) -> Result<(), AdminError> {
        if sites.is_empty() {
            return Ok(());
        }
        let mut joined = self.joined(name);
        joined.members.extend(sites.iter().cloned());
        self.save_joined(name, joined).await?;
        tracing::info!(group = name, ?sites, "Sites have joined the failover group.");
        self.configure().await
    }

    /// Joins a peer's group that has an active site or invites this one, unless a resource declares it here. Returns whether
    /// this site has joined.
    pub(super) async fn inherit(&self, name: &str, theirs: &Group, is_invited: bool) -> Result<bool, AdminError> {
        let own = self.stored(name).unwrap_or_default();
        let has_active_site = theirs.term.active.is_some();
        let is_own = is_canary(name) || self.is_declared(name);
        if is_own || own.term > theirs.term || !(has_active_site || is_invited) {
            return Ok(false);
        }
        let consent = membership::inherited(theirs.buckets(), &self.sharing());
        if !consent.peers.contains(&theirs.site) {
            return Ok(false);
        }

        // A site that does not share with every member is never admitted, and would take and drop the group in turns.
        let own_id = self.rules.borrow().sites.get(&self.site).map(|site| site.site_id.clone());
        let reaches_all = theirs.consent.peers.difference(&consent.peers).all(|site| Some(site) == own_id.as_ref());
        if !has_active_site && !reaches_all {
            return Ok(false);
        }

        // While all sites are active, an invitation must not stop this site's clients until every member has answered.
        if own.consent != consent {
            let loss = self.refill.open_loss().unwrap_or(0);
            self.step(name, Event::Configure { consent, is_new: !has_active_site, loss }).await?;
        }
        if is_invited {
            self.save_joined(name, Joined { is_invited, ..self.joined(name) }).await?;
        }
        Ok(true)
    }

    /// Whether this site ignores a peer's state, because it is outside that group and does not follow it as a whole site either.
    pub(super) fn is_foreign(&self, name: &str, theirs: &Group) -> bool {
        let is_outside = self.stored(name).is_some_and(|own| membership::is_foreign(&own, theirs));
        is_outside && !membership::inherited(theirs.buckets(), &self.sharing()).peers.contains(&theirs.site)
    }

    /// Applies the resources to the `stored` groups. The store has lost those of the `earlier` groups that it lacks.
    pub(super) async fn apply_membership(
        &self,
        stored: &site_roles::Groups,
        earlier: &BTreeSet<String>,
    ) -> Result<(), AdminError> {
        let mut declared = consents(&self.rules.borrow(), &self.site);
        let names = BTreeSet::from_iter(declared.keys().chain(stored.keys()).filter(|it| !is_canary(it)).cloned());
        if names.is_empty() {
            return Ok(());
        }

        // The answer has the joined members, which another replicator may have changed.
        self.amend(self.confirming()).await?;

        let loss = self.refill.open_loss().unwrap_or(0);
        let mut has_changed = false;
        for name in names {
            let own = stored.get(&name).map(|(own, _)| own);
            let consent = match own {
                Some(own) => self.update_joined(&name, own, declared.remove(&name)).await?,
                None => declared.remove(&name).unwrap_or_default(),
            };
            if own.is_none_or(|own| own.consent != consent || own.loss < loss) {
                self.step(&name, Event::Configure { consent, is_new: !earlier.contains(&name), loss }).await?;
                has_changed = true;
            }
        }
        if has_changed {
            self.amend(self.confirming()).await?;
        }
        Ok(())
    }

    /// Forgets the joined members that have left, and returns the consent that the group is to have.
    async fn update_joined(&self, name: &str, own: &Group, declared: Option<Consent>) -> Result<Consent, AdminError> {
        let lacks_resource = |site: &String| {
            let member = self.member(name, own, site);
            member.line.answers() && member.confirms_start.is_none()
        };
        let is_abandoned = own.consent.peers.iter().all(lacks_resource);
        let peers = self.rules.borrow().peers.values().map(|peer| peer.site_id.clone()).collect();
        let inherited = membership::inherited(own.buckets(), &self.sharing());

        let facts = Circumstances { inherited, peers, is_abandoned };
        let (consent, joined) = membership::resolve(own, declared, &self.joined(name), facts);
        self.save_joined(name, joined).await?;
        Ok(consent)
    }

    /// Names the groups that confirm their starts even while all sites are active. Only a resource can turn that off.
    fn confirming(&self) -> Amendment {
        let mut names = BTreeSet::from_iter(self.in_use().into_iter().map(|(name, _)| name));
        names.retain(|name| !is_canary(name));
        for group in self.declared() {
            if group.confirms_start() {
                names.insert(group.name);
            } else {
                names.remove(&group.name);
            }
        }
        Amendment::ConfirmStart(names)
    }
}
