//! Applies the FailoverGroup resources to the store, and remembers what the store and the peers have said last.
use super::contacts::{Contacts, Status, SwitchWish};
use super::fencing::{Fencing, Roles};
use super::{obstacles, stopped};
use crate::error::AdminError;
use crate::monitoring::link_status::LinkStatus;
use crate::monitoring::received::Receipts;
use crate::outbound::links::Links;
use crate::outbound::refill::Refill;
use isthmus_backend::external::{PolicyFence, Unenforceable};
use isthmus_backend::{self as store, Store};
use isthmus_drill::is_canary;
use isthmus_peer::channel::SiteChannel;
use isthmus_report::capability::Capability;
use isthmus_report::failover::{GroupMember, GroupReport, GroupState, Line, Role};
use isthmus_rule::Resources;
use isthmus_rule::failover_group::DeclaredGroup;
use isthmus_rule::resource::failover_group::Fence;
use isthmus_rule::site_replication::{self, Member};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_object::site_roles::{self, Amendment, Consent, Event, Group, Incidents, Local, Locals, Patterns, Request};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// How long the store may take to answer.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The beginning of the problem that reports a failed request to the store.
pub(super) const UNKNOWN_ROLE: &str = "the role is unknown";

/// Returns what each FailoverGroup of a Site agrees to.
pub fn consents(snapshot: &Resources, site: &str) -> BTreeMap<String, Consent> {
    let declared = snapshot.failover_groups(site);
    declared.iter().map(|group| (group.name.clone(), group.consent(snapshot))).collect()
}

/// Tells a store about the groups before it serves clients. If it has lost its roles, it then waits for its peers.
pub async fn declare_groups(store: &dyn Store, consents: BTreeMap<String, Consent>) -> Result<(), store::Error> {
    if consents.is_empty() {
        return Ok(());
    }
    let stored = store.failover(Request::List).await?.unwrap_or_default();
    for (group, mut consent) in consents {
        // The members that have joined without a resource must confirm this start too.
        consent.peers.extend(stored.get(&group).into_iter().flat_map(|(own, _)| own.consent.peers.clone()));
        store.failover(Request::Step { group, event: Event::Configure { consent, is_new: false, loss: 0 } }).await?;
    }
    Ok(())
}

pub(super) fn not_found(name: &str) -> AdminError {
    AdminError::NotFound(format!("failover group {name:?} not found; create it with `isthmus failover allow`"))
}

fn old_store() -> AdminError {
    AdminError::Conflict("failover groups need the bundled store".into())
}

async fn in_time<T>(request: impl Future<Output = Result<T, store::Error>>) -> Result<T, AdminError> {
    let answer = timeout(STORE_TIMEOUT, request).await;
    Ok(answer.map_err(|_| AdminError::Unavailable("the local store is unreachable".into()))??)
}

/// What this process knows about the groups.
#[derive(Default)]
pub(super) struct Known {
    own: site_roles::Groups,
    locals: Locals,
    /// The peers outside each group that accept writes to its buckets.
    second_writers: BTreeMap<String, Vec<String>>,
    /// The members of each group with which this site's resources do not replicate as the roles need it.
    stopped: BTreeMap<String, BTreeSet<String>>,
    /// The state at each peer that is heard, by group and site ID. It is `None` if the peer has not consented.
    peers: BTreeMap<(String, String), Option<Group>>,
    /// What is heard of the members of each group.
    contacts: BTreeMap<String, Contacts>,
    /// The switches that wait for the active site's next request, each with its expiry.
    wishes: BTreeMap<String, (SwitchWish, Instant)>,
    /// What has failed in the last pass over a group.
    troubles: BTreeMap<String, String>,
    /// Why the last attempt to get ready after a forced failover has failed.
    delays: BTreeMap<String, Option<String>>,
    store_error: Option<String>,
    /// Whether the store has listed its groups, or cannot have any.
    is_read: bool,
}

impl Known {
    /// Returns the members that are heard, with their states.
    fn heard<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, Option<&'a Group>)> {
        self.peers.iter().filter(move |((group, _), _)| group == name).map(|((_, site), state)| (site, state.as_ref()))
    }

    /// Describes another member. `now` is in Unix milliseconds.
    fn member(&self, name: &str, own: &Group, site: &str, now: u64) -> GroupMember {
        let mut member = match self.contacts.get(name) {
            Some(contacts) => contacts.member(&own.site, site, now),
            None => GroupMember { site: site.into(), ..GroupMember::default() },
        };
        if let Some(theirs) = self.heard(name).find(|(other, _)| *other == site).and_then(|(_, state)| state) {
            member.awaits = obstacles::awaited(theirs);
            if obstacles::disagree_on_roles(own, theirs) && theirs.role(0) != Role::Active {
                member.obstacle = Some(GroupState::MembersDiffer);
            }
        }
        member
    }

    /// Returns why this site would turn clients away even as the active site. `of_store` is what its health URL says.
    fn own_obstacle(&self, name: &str, of_store: Option<GroupState>) -> Option<GroupState> {
        let (own, role) = self.own.get(name)?;
        let is_refusing_term = self.heard(name).any(|(_, theirs)| {
            theirs.is_some_and(|theirs| theirs.term > own.term && obstacles::disagree_on_roles(own, theirs))
        });
        if is_refusing_term && *role == Role::Unconfirmed {
            return Some(GroupState::MembersDiffer);
        }
        obstacles::obstacle_to_serving(own, *role, self.locals.get(name), of_store)
    }

    /// Returns a group's buckets to which this site's role applies.
    fn enforced(&self, name: &str, own: &Group) -> Patterns {
        match self.locals.get(name).and_then(|local| local.consented.as_ref()) {
            Some(consented) => own.buckets().intersection(consented),
            None => own.buckets().clone(),
        }
    }
}

/// The groups in the local store.
pub(crate) struct Groups {
    /// The name of the Site resource.
    pub(super) site: String,
    pub(super) rules: watch::Receiver<Resources>,
    pub(super) store: Arc<dyn Store>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) refill: Arc<Refill>,
    pub(super) links: Arc<Links>,
    pub(super) fencing: Fencing,
    channel: Arc<SiteChannel>,
    received: Arc<Receipts>,
    known: watch::Sender<Known>,
    /// The groups that a store has lost if it lacks them: those that this process found at its start, or has applied. The lock
    /// is held during each request, so that `known` gets the answers in order.
    expected: Mutex<BTreeSet<String>>,
}

impl Groups {
    pub(crate) fn new(status: &LinkStatus, refill: Arc<Refill>, received: Arc<Receipts>) -> Self {
        let LinkStatus { site, rules, store, clock, links, .. } = status.clone();
        let expected = Mutex::new(consents(&rules.borrow(), &site).into_keys().collect());
        let (fencing, known) = Default::default();
        let channel = status.members.channel.clone();
        Groups { site, rules, store, clock, refill, links, fencing, channel, received, known, expected }
    }

    pub(super) fn declared(&self) -> Vec<DeclaredGroup> {
        self.rules.borrow().failover_groups(&self.site)
    }

    /// Returns the peers of site replication.
    pub(super) fn sharing(&self) -> Vec<Member> {
        site_replication::members(&self.rules.borrow(), &self.site)
    }

    /// Returns what only this site knows about a group, as the store has last said it.
    pub(super) fn local<T: Default>(&self, name: &str, part: impl FnOnce(&Local) -> T) -> T {
        self.known.borrow().locals.get(name).map(part).unwrap_or_default()
    }

    /// Returns the last known state of a group, even if it only remembers its term.
    pub(super) fn stored(&self, name: &str) -> Option<Group> {
        self.known.borrow().own.get(name).map(|(group, _)| group.clone())
    }

    /// Returns the buckets that this site's switch does not wait for.
    pub(super) fn skipped(&self, name: &str) -> BTreeSet<String> {
        let running = self.get(name).and_then(|own| own.own_switch().map(|switch| switch.id));
        let (id, buckets) = self.known.borrow().locals.get(name).map(|it| it.skipped.clone()).unwrap_or_default();
        if running == Some(id) { buckets } else { BTreeSet::new() }
    }

    /// Returns the ID of the site that an operator has named by its Peer or its ID.
    pub(super) fn site_id(&self, name: &str) -> String {
        self.rules.borrow().peers.get(name).map_or_else(|| name.into(), |peer| peer.site_id.clone())
    }

    pub(super) fn peer_name(&self, site: &str) -> Option<String> {
        self.rules.borrow().peers.values().find(|peer| peer.site_id == site).map(|peer| peer.name.clone())
    }

    /// Returns the members whose stores cannot refuse writes by themselves.
    pub(super) fn fenceless(&self, own: &Group) -> BTreeSet<String> {
        let lacks = |peer: String| self.channel.lacks(&peer, Capability::Fencing);
        own.consent.peers.iter().filter(|site| self.peer_name(site).is_some_and(lacks)).cloned().collect()
    }

    pub(super) fn changes(&self) -> watch::Receiver<Known> {
        self.known.subscribe()
    }

    /// Returns the last known state of a group that is in use.
    pub(super) fn get(&self, name: &str) -> Option<Group> {
        self.stored(name).filter(Group::is_in_use)
    }

    pub(super) fn is_active(&self, name: &str) -> bool {
        self.known.borrow().own.get(name).is_some_and(|(_, role)| *role == Role::Active)
    }

    pub(super) fn in_use(&self) -> Vec<(String, Group)> {
        let known = self.known.borrow();
        known.own.iter().filter(|(_, it)| it.0.is_in_use()).map(|(name, it)| (name.clone(), it.0.clone())).collect()
    }

    pub(super) fn is_read(&self) -> bool {
        self.known.borrow().is_read
    }

    /// Whether the last attempt to read the groups has succeeded.
    pub(super) fn is_current(&self) -> bool {
        let known = self.known.borrow();
        known.is_read && known.store_error.is_none()
    }

    /// Returns the states of a group at the members that answer.
    pub(super) fn others(&self, name: &str) -> Vec<Group> {
        let known = self.known.borrow();
        known.peers.iter().filter(|((group, _), _)| group == name).filter_map(|(_, state)| state.clone()).collect()
    }

    pub(super) fn note_delay(&self, name: &str, why: Option<String>) {
        self.known.send_modify(|known| drop(known.delays.insert(name.into(), why)));
    }

    /// Whether a balancer may send clients to this site's external store, for one bucket or the whole site. Unlike the bundled
    /// store, it cannot hold their writes during a switch.
    pub(crate) fn takes_clients(&self, bucket: Option<&str>) -> bool {
        let (is_needed, known) = (self.is_needed(), self.known.borrow());
        let is_active = |bucket: &str| {
            let mut inactive = known.own.iter().filter(|(_, (_, role))| *role != Role::Active);
            !inactive.any(|(name, (own, _))| known.enforced(name, own).contains(bucket))
        };
        let is_asked = |name: &str| bucket.map_or_else(|| is_active(name), |bucket| bucket == name);
        let is_denied = self.store.external().is_some_and(|store| PolicyFence(store).may_deny(is_asked));
        known.is_read && (!is_needed || known.store_error.is_none()) && is_active(bucket.unwrap_or("*")) && !is_denied
    }

    /// Returns what an external store must follow. The writes of a drill need neither a fence nor a scan.
    pub(super) fn roles(&self) -> Roles {
        let declared = self.declared();
        let fence = |name: &str| declared.iter().find(|it| it.name == name).and_then(|it| it.spec.fence);
        let followed = |(name, mut own): (String, Group)| {
            if own.term.active.is_some() {
                own.term.buckets = self.known.borrow().enforced(&name, &own);
            }
            (own, fence(&name))
        };
        self.in_use().into_iter().filter(|(name, _)| !is_canary(name)).map(followed).collect()
    }

    /// Fails while the store's clients may have made writes that its change feed lacks, or could not be kept from making more.
    pub(super) async fn drain(&self, name: &str, own: &Group) -> anyhow::Result<()> {
        self.ask(Request::Drain { group: name.into() }).await?;
        let Some(store) = self.store.external().filter(|_| !is_canary(name)) else { return Ok(()) };
        anyhow::ensure!(self.fence(name).is_some(), Capability::Fencing.refusal(&self.site));
        anyhow::ensure!(
            self.fencing.is_applied(store, &self.roles(), own),
            self.fencing.error(own).unwrap_or("it is fencing and scanning its buckets".into())
        );
        Ok(())
    }

    fn fence(&self, name: &str) -> Option<Fence> {
        self.declared().iter().find(|it| it.name == name).and_then(|it| it.spec.fence)
    }

    /// Returns why bucket policies cannot keep a group's clients away, if its resource relies on them.
    pub(super) fn unenforceable(&self, name: &str) -> Option<Unenforceable> {
        let store = self.store.external().filter(|_| self.fence(name) == Some(Fence::BucketPolicy))?;
        PolicyFence(store).verdict()?.err()
    }

    /// Returns the bucket on which to try out a group's fence, if its resource relies on bucket policies.
    pub(super) fn trial_bucket(&self, name: &str, own: &Group) -> Option<String> {
        let store = self.store.external().filter(|_| self.fence(name) == Some(Fence::BucketPolicy))?;
        PolicyFence(store).trial_bucket(own.buckets())
    }

    /// Whether the store lets clients write to all buckets of a group in which this site is active.
    pub(super) fn is_open(&self, name: &str, own: &Group) -> bool {
        let Some(store) = self.store.external() else { return true };
        let is_checked = is_canary(name) || self.fencing.is_applied(store, &self.roles(), own);
        is_checked && !PolicyFence(store).may_deny(|bucket| own.buckets().contains(bucket))
    }

    /// Whether the resources or the store have a group.
    pub(crate) fn is_needed(&self) -> bool {
        !(self.declared().is_empty() && self.in_use().is_empty())
    }

    /// Waits until a group's state differs from `seen`, for at most `limit`.
    pub(super) async fn changed(&self, name: &str, seen: &Group, limit: Duration) {
        let mut changes = self.changes();
        let differs = changes.wait_for(|known| known.own.get(name).is_none_or(|(group, _)| group != seen));
        drop(timeout(limit, differs).await);
    }

    pub(super) async fn ask(&self, request: Request) -> Result<site_roles::Groups, AdminError> {
        in_time(self.store.failover(request)).await?.ok_or_else(old_store)
    }

    /// Changes what only this site knows about its groups.
    pub(super) async fn amend(&self, amendment: Amendment) -> Result<(), AdminError> {
        let is_default = matches!(&amendment, Amendment::ConfirmStart(groups) if groups.is_empty());
        let _in_order = self.expected.lock().await;
        let locals = in_time(self.store.amend_roles(amendment)).await?;
        let locals = locals.or_else(|| is_default.then(Locals::new)).ok_or_else(old_store)?;
        self.known.send_modify(|known| known.locals = locals);
        Ok(())
    }

    /// Applies an event to a failover group in the store, and returns the group's new state.
    pub(super) async fn step(&self, name: &str, event: Event) -> Result<Group, AdminError> {
        self.step_unless(name, event, || None).await
    }

    /// Applies an event like [`Groups::step`], unless `objection` returns a reason against it. No peer's message is
    /// applied or answered between that check and the event.
    pub(super) async fn step_unless(
        &self,
        name: &str,
        event: Event,
        objection: impl FnOnce() -> Option<String>,
    ) -> Result<Group, AdminError> {
        let mut expected = self.expected.lock().await;
        if let Some(why) = objection() {
            return Err(AdminError::Conflict(why));
        }

        let found = self.ask(Request::Step { group: name.into(), event }).await?.remove(name);
        let (group, role) = found.ok_or_else(|| not_found(name))?;
        expected.insert(name.into());
        self.known.send_modify(|known| drop(known.own.insert(name.into(), (group.clone(), role))));
        Ok(group)
    }

    /// Passes a peer's state of a group to the store, or the fact that it has none. Returns this site's new state.
    pub(super) async fn hear(&self, name: &str, site: &str, state: Option<Group>) -> Result<Group, AdminError> {
        let state = state.filter(|theirs| !self.is_foreign(name, theirs));
        let event = state.clone().map_or_else(|| Event::NoGroupAt(site.into()), |state| Event::Hear(Box::new(state)));
        let own = self.step(name, event).await?;
        self.known.send_modify(|known| drop(known.peers.insert((name.into(), site.into()), state)));
        Ok(own)
    }

    /// Returns a group's incidents: the saved ones, and those that only the members' states show so far. Drills have none.
    pub(super) fn incidents(&self, name: &str) -> Incidents {
        let Some(own) = self.get(name).filter(|_| !is_canary(name)) else { return Incidents::default() };
        let mut incidents = self.saved_incidents(name);
        for group in self.others(name).iter().chain([&own]) {
            incidents.observe(group);
        }

        // The writes of a site that is active again are not late, even if nobody has noted its return.
        if let Some(active) = &own.term.active {
            incidents.end(active, own.term.at);
        }
        incidents
    }

    fn saved_incidents(&self, name: &str) -> Incidents {
        self.known.borrow().locals.get(name).map(|local| local.incidents.clone()).unwrap_or_default()
    }

    /// Merges incidents into the saved ones. Only a change costs a request to the store.
    pub(super) async fn add_incidents(&self, name: &str, incidents: &Incidents) -> Result<(), AdminError> {
        let saved = self.saved_incidents(name);
        let mut merged = saved.clone();
        merged.merge(incidents);
        if merged == saved {
            return Ok(());
        }
        if !merged.fits() {
            return Err(AdminError::Conflict(
                "too many late writes were dismissed one by one; accept those that you want, and dismiss their bucket"
                    .into(),
            ));
        }
        self.amend(Amendment::Incidents { group: name.into(), incidents: merged }).await
    }

    /// Adds a member's incidents. A failure must not hold up the roles, and the next exchange brings them again.
    pub(super) async fn hear_incidents(&self, name: &str, incidents: &Incidents) {
        if let Err(error) = self.add_incidents(name, incidents).await {
            tracing::debug!(group = name, %error, "Cannot save a member's record of late writes.");
        }
    }

    /// Updates the record of contacts with a group's members, without waking the tasks that watch the groups.
    fn note_contact(&self, name: &str, note: impl FnOnce(&mut Contacts)) {
        self.known.send_if_modified(|known| {
            note(known.contacts.entry(name.into()).or_default());
            false
        });
    }

    pub(super) fn note_answer(&self, name: &str, site: &str, status: Status) {
        self.note_contact(name, |contacts| contacts.note_answer(site, status));
    }

    pub(super) fn note_call(&self, name: &str, site: &str, status: Option<Status>) {
        self.note_contact(name, |contacts| contacts.note_call(site, status));
    }

    /// Records a failed request. The member's state is forgotten unless its own requests still bring it.
    pub(super) fn note_silence(&self, name: &str, site: &str) {
        self.known.send_if_modified(|known| {
            let contacts = known.contacts.entry(name.into()).or_default();
            contacts.note_failure(site);
            !contacts.is_heard(site) && known.peers.remove(&(name.to_owned(), site.to_owned())).is_some()
        });
    }

    pub(super) fn member(&self, name: &str, own: &Group, site: &str) -> GroupMember {
        self.known.borrow().member(name, own, site, self.clock.now_millis())
    }

    /// Returns for how long a member has neither answered nor called.
    pub(super) fn silence(&self, name: &str, site: &str) -> Duration {
        self.known.borrow().contacts.get(name).map(|contacts| contacts.silence(site)).unwrap_or_default()
    }

    /// Whether every member would admit a site that joins. Members that name different sites refuse every switch.
    pub(super) fn can_all_admit(&self, name: &str, own: &Group) -> bool {
        let known = self.known.borrow();
        known.contacts.get(name).is_some_and(|it| own.consent.peers.iter().all(|site| it.knows_joining(site)))
    }

    /// Returns what this site tells the members about itself.
    pub(super) fn status(&self, name: &str) -> Status {
        let has_roles = self.get(name).is_some_and(|own| own.has_roles());
        let declared = self.declared().into_iter().find(|it| it.name == name);
        let confirms_start = declared.as_ref().map(|it| it.spec.confirm_start.is_some() && it.confirms_start());
        let confirms_unasked = has_roles || declared.is_some_and(|it| it.confirms_start());
        let of_store = self.received.write_obstacle();
        let known = self.known.borrow();
        let obstacle = match known.store_error {
            Some(_) => Some(GroupState::ReadOnly),
            None => known.own_obstacle(name, of_store),
        };
        let stopped = known.stopped.get(name).cloned().unwrap_or_default();
        Status {
            obstacle,
            confirms_start,
            confirms_unasked,
            knows_joining: true,
            stopped,
            ..known.contacts.get(name).map(Contacts::status).unwrap_or_default()
        }
    }

    /// Returns the pause of the store since which its role has not been confirmed.
    pub(super) fn pause(&self, name: &str) -> Option<u64> {
        self.known.borrow().locals.get(name)?.pause
    }

    /// Whether this site's role applies only to some of the group's buckets.
    pub(super) fn is_limited(&self, name: &str) -> bool {
        self.known.borrow().locals.get(name).is_some_and(|local| local.consented.is_some())
    }

    pub(super) fn set_wish(&self, name: &str, wish: Option<(SwitchWish, Instant)>) {
        self.known.send_modify(|known| {
            known.wishes.remove(name);
            known.wishes.extend(wish.map(|wish| (name.to_owned(), wish)));
        });
    }

    pub(super) fn wish(&self, name: &str) -> Option<SwitchWish> {
        let (wish, expiry) = self.known.borrow().wishes.get(name).cloned()?;
        (Instant::now() < expiry).then_some(wish)
    }

    pub(super) fn note_replication(&self, name: &str, second_writers: Vec<String>, stopped: BTreeSet<String>) {
        self.known.send_modify(|known| {
            known.second_writers.insert(name.into(), second_writers);
            known.stopped.insert(name.into(), stopped);
        });
    }

    pub(super) fn note_trouble(&self, name: &str, trouble: Option<String>) {
        self.known.send_modify(|known| {
            known.troubles.remove(name);
            known.troubles.extend(trouble.map(|why| (name.to_owned(), why)));
        });
    }

    /// Applies the resources, and returns a group's state. The bucket of a drill is a group with the peers of its rules.
    pub(super) async fn current(&self, name: &str) -> Result<Group, AdminError> {
        if is_canary(name) {
            let set = self.links.applied();
            let links = set.links_of(&self.site).filter(|(rule, _)| rule.bucket == name);
            let peers = BTreeSet::from_iter(links.filter_map(|(_, to)| Some(set.peers.get(&to.peer)?.site_id.clone())));
            if !peers.is_empty() {
                let buckets = Patterns { include: [name.to_owned()].into(), ..Patterns::default() };
                self.step(name, Event::Configure { consent: Consent { peers, buckets }, is_new: true, loss: 0 })
                    .await?;
            }
        } else if self.is_needed() {
            self.configure().await?;
        }
        self.get(name).ok_or_else(|| not_found(name))
    }

    /// Reads the groups from the store, and applies the resources that differ.
    pub(crate) async fn configure(&self) -> Result<(), AdminError> {
        let result = self.apply_resources().await;
        self.known.send_modify(|known| {
            known.store_error = result.as_ref().err().map(ToString::to_string);
            known.is_read |= !known.own.is_empty() || !matches!(result, Err(AdminError::Unavailable(_)));
        });
        result
    }

    async fn apply_resources(&self) -> Result<(), AdminError> {
        let expected = self.expected.lock().await;
        let stored = self.ask(Request::List).await?;
        self.known.send_modify(|known| {
            known.peers.retain(|(name, site), _| stored.get(name).is_some_and(|it| it.0.consent.peers.contains(site)));
            known.contacts.retain(|name, _| stored.contains_key(name));
            known.contacts.iter_mut().for_each(|(name, contacts)| contacts.retain(&stored[name].0.consent.peers));
            known.own.clone_from(&stored);
        });
        let earlier = expected.clone();
        drop(expected);
        for name in stored.keys() {
            if is_canary(name) && matches!(self.store.bucket(name).await, Err(store::Error::NoSuchBucket(_))) {
                self.ask(Request::Remove { group: name.clone() }).await?;
                self.expected.lock().await.remove(name);
            }
        }
        Box::pin(self.apply_membership(&stored, &earlier)).await
    }

    /// Describes each group from memory.
    pub(super) fn reports(&self) -> Vec<GroupReport> {
        let declared = self.declared();
        let of_store = self.received.write_obstacle();
        let mut reports = Vec::new();
        for (name, own) in self.in_use() {
            let facts = Facts {
                name: &name,
                own: &own,
                declared: declared.iter().find(|group| group.name == name),
                fenceless: self.fenceless(&own),
                of_store,
                is_resyncing: self.refill.refuses_clients(),
                now: self.clock.now_millis(),
            };
            let mut report = facts.report(&self.known.borrow());
            report.problems.extend(self.unenforceable(&name).map(|why| obstacles::useless_fence(&name, &why)));
            report.problems.extend(self.fencing.error(&own).into_iter().chain(self.fencing.strays(&own)));

            let active = report.active_site.as_ref().and_then(|site| self.peer_name(site));
            report.received_until = active.and_then(|peer| self.received.until(&peer, |it| report.has_bucket(it)));
            report.advise();
            reports.push(report);
        }

        let known = self.known.borrow();
        if let Some(error) = &known.store_error {
            let unapplied = declared.into_iter().filter(|group| !known.own.contains_key(&group.name));
            reports.extend(unapplied.map(|group| GroupReport { group: group.name, ..GroupReport::default() }));
            for report in &mut reports {
                report.role = Role::Unconfirmed;
                report.problems.push(format!("{UNKNOWN_ROLE}: {error}"));
            }
        }
        reports
    }
}

/// What the report of one group needs besides [`Known`].
struct Facts<'a> {
    name: &'a str,
    own: &'a Group,
    declared: Option<&'a DeclaredGroup>,
    /// The members whose stores cannot refuse writes by themselves.
    fenceless: BTreeSet<String>,
    /// Why the store's health URL fails, apart from the role.
    of_store: Option<GroupState>,
    is_resyncing: bool,
    now: u64,
}

impl Facts<'_> {
    fn report(&self, known: &Known) -> GroupReport {
        let Facts { name, own, now, .. } = *self;
        let role = known.own.get(name).map_or(Role::Unconfirmed, |(_, role)| *role);
        let others = Vec::from_iter(known.heard(name).filter_map(|(_, state)| state));
        let local = known.locals.get(name);

        let mut report = GroupReport::new(name, own, role, &others, now);
        report.confirms_start = local.is_some_and(|local| local.confirms_start);
        report.members = self.members(known);
        report.unfenced = self.unfenced(known);
        if self.declared.is_some_and(|group| group.spec.fence == Some(Fence::LoadBalancer)) {
            report.notes.push("only the load balancer keeps clients away while this site is a standby".into());
        }

        if own.term.active.is_some() && self.declared.is_some_and(|group| !group.confirms_start()) {
            report.notes.push("confirmStart: Disabled has no effect while one site is active".into());
        }

        self.add_disagreements(known, local, &mut report);
        report.problems.extend(stopped::problems(name, own, known.stopped.get(name), known.contacts.get(name)));
        report.problems.extend(local.and_then(|local| obstacles::confirmable(name, own, local, self.is_resyncing)));
        report.problems.extend(known.troubles.get(name).cloned());
        report.problems.extend(obstacles::reconciling(name, own, known.delays.get(name).and_then(Option::as_deref)));
        report
    }

    /// Describes this site, and then the other members.
    fn members(&self, known: &Known) -> Vec<GroupMember> {
        let Facts { name, own, now, .. } = *self;
        let obstacle = match known.store_error {
            Some(_) => Some(GroupState::Unknown),
            None => known.own_obstacle(name, self.of_store),
        };
        let this_site = GroupMember {
            site: own.site.clone(),
            line: Line::Connected,
            obstacle,
            silent_since: None,
            confirms_start: self.declared.map(|group| own.has_roles() || group.confirms_start()),
            awaits: obstacles::awaited(own),
        };
        let others = own.consent.peers.iter().map(|site| known.member(name, own, site, now));
        [this_site].into_iter().chain(others).collect()
    }

    /// Lists the sites that accept writes whatever the roles are.
    fn unfenced(&self, known: &Known) -> Vec<String> {
        let ungrouped = known.heard(self.name).filter(|(_, state)| state.is_none()).map(|(site, _)| site);
        // Nothing fences an external store while its replicator is cut off.
        let unheard = self.fenceless.iter().filter(|site| known.heard(self.name).all(|(other, _)| other != *site));
        let outsiders = known.second_writers.get(self.name).into_iter().flatten();
        BTreeSet::from_iter(ungrouped.chain(unheard).chain(outsiders)).into_iter().cloned().collect()
    }

    /// Reports the sites whose resources differ from this one's. That is only a note while all sites are active.
    fn add_disagreements(&self, known: &Known, local: Option<&Local>, report: &mut GroupReport) {
        let Facts { name, own, .. } = *self;
        let allow = format!("run `{}` at every site", obstacles::for_group("isthmus failover allow", name));

        let is_inherited = self.declared.is_none() && !own.consent.peers.is_empty() && !is_canary(name);
        let is_unlisted =
            known.heard(name).any(|(_, state)| state.is_some_and(|it| !it.consent.peers.contains(&own.site)));
        if is_inherited && is_unlisted {
            report.notes.push(format!("this site has inherited its role; to make it a full member, {allow}"));
        }
        for peer in known.second_writers.get(name).into_iter().flatten().filter(|_| own.term.active.is_some()) {
            report.problems.push(format!("{peer} is a second writer, because it is outside the group; {allow}"));
        }
        if local.is_some_and(|local| local.consented.is_some()) {
            report.problems.push(obstacles::limited(name, own));
        } else if *own.buckets() != own.consent.buckets && !own.consent.peers.is_empty() {
            let why = "spec.buckets can change only while all sites are active; undo the edit, and switch with --skip";
            report.problems.push(why.into());
        }

        for (site, state) in known.heard(name).filter(|(_, state)| !is_inherited || state.is_none()) {
            let has_roles = own.has_roles() || state.is_some_and(Group::has_roles);
            let list = if has_roles { &mut report.problems } else { &mut report.notes };
            list.extend(match state {
                // The buckets of a role cannot be edited, so the site that lacks the role has to change.
                Some(theirs) if theirs.term > own.term && obstacles::disagree_on_roles(own, theirs) => {
                    obstacles::disagreement(name, theirs, &own.site, Some(own), false)
                }
                _ => obstacles::disagreement(name, own, site, state, self.fenceless.contains(site)),
            });
        }

        report.notes.extend(obstacles::unconfirming(name, &report.members));
    }
}
