//! Completes the mesh of a group: members tell each other about their other members, and each adds those that it lacks.
//!
//! The sites compare state, so a member that was down learns of a newcomer when it returns. A site is introduced only while it
//! answers and agrees, which keeps a dead site from spreading. Until two members are connected, the others relay their objects.
use super::detours::{self, Detour};
use super::removals::Heard;
use super::roster::{CA_BYTES_MAX, Listed, Roster, authority_digests};
use super::{KIND, SiteStopped, check_unmanaged, edit};
use crate::setup::LocalSite;
use crate::setup::error::Error;
use crate::setup::message::Introduction;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_report::{Code, Condition};
use isthmus_rule::PeerDoc;
use isthmus_rule::resource::site_replication::{PeerDirection, SitePeer};
use isthmus_rule::site_replication::Member;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

const ROSTER_TOPIC: &str = "roster";
const LEAVE_TOPIC: &str = "leave-group";
/// The time between exchanges while nothing changes. A change at either site starts one at once.
const INTERVAL: Duration = Duration::from_secs(30);
/// The time between exchanges while a member is unreachable. Such a call fails without any traffic.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time between exchanges, however often a peer changes its member list.
const PAUSE: Duration = Duration::from_millis(100);
const CALL_MAX: Duration = Duration::from_secs(15);
/// How long a starting site waits for all member lists before it acts on any, or shares anything. It may have missed
/// a removal.
const STARTUP_MAX: Duration = Duration::from_secs(10);
/// How long a member gets to follow a removal before it receives anything again.
const HOLD_MAX: Duration = Duration::from_secs(20);

/// The start times of the periods in which nothing is sent to a member.
struct Holds {
    /// When this site started, until it has every member list that it can get.
    started: Option<Instant>,
    /// When each member that still has a removed site was told of the removal.
    told: BTreeMap<String, Instant>,
}

/// The service that exchanges member lists with the members.
pub struct Introductions {
    local: Arc<LocalSite>,
    channel: Arc<SiteChannel>,
    heard: Mutex<Heard>,
    changed: Notify,
}

impl Introductions {
    /// Creates the service, and answers the members' requests from now on.
    pub fn new(local: Arc<LocalSite>, channel: Arc<SiteChannel>) -> Arc<Self> {
        let this = Arc::new(Introductions { local, channel, heard: Mutex::default(), changed: Notify::new() });
        let service = this.clone();
        this.channel.serve(ROSTER_TOPIC, move |caller, roster: Roster| service.clone().answer(caller, roster));
        let service = this.clone();
        this.channel.serve(LEAVE_TOPIC, move |caller, (): ()| service.clone().remove_at_own_request(caller));
        detours::serve(this.local.clone(), &this.channel);
        if this.members().len() > 1 {
            this.channel.hold(this.members().into_iter().map(|member| member.peer).collect());
        }
        this
    }

    /// Runs until the future is dropped, and publishes what needs an operator to `conditions`. `listed` gets the sites that the
    /// members list, each with whether it is down.
    pub async fn run(
        self: Arc<Self>,
        conditions: watch::Sender<Vec<Condition>>,
        listed: watch::Sender<Option<BTreeMap<String, bool>>>,
    ) {
        let mut holds = Holds { started: Some(Instant::now()), told: BTreeMap::new() };
        let mut worker = None;
        loop {
            let members = self.members();
            self.heard.lock().retain(|peer, _| members.iter().any(|member| member.peer == *peer));
            if members.is_empty() {
                conditions.send_replace(Vec::new());
                listed.send_replace(None);
                self.channel.hold(BTreeSet::new());
                self.members_differ(&members).await;
                continue;
            }
            let worker = worker.get_or_insert_with(|| Worker::start("introductions"));
            let mut returning = FuturesUnordered::new();
            for member in &members {
                if !self.channel.is_connected(&member.peer) {
                    returning.push(self.channel.connected(&member.peer));
                }
            }
            conditions.send_replace(worker.pass(self.pass(&members, &mut holds)).await);
            listed.send_replace(self.listed_sites(&members));
            tokio::time::sleep(PAUSE).await;
            if holds.started.is_some() {
                continue;
            }
            let is_waiting = holds.told.values().any(|at| at.elapsed() < 2 * HOLD_MAX);
            let interval =
                if is_waiting || self.heard.lock().len() < members.len() { RETRY_INTERVAL } else { INTERVAL };
            tokio::select! {
                () = self.members_differ(&members) => {}
                Some(()) = returning.next() => {}
                () = self.changed.notified() => {}
                () = tokio::time::sleep(interval) => {}
            }
        }
    }

    /// Returns the sites that the members list, each with whether it is down, or `None` if no member has sent its list.
    fn listed_sites(&self, members: &[Member]) -> Option<BTreeMap<String, bool>> {
        let heard = self.heard.lock();
        let mut all: Option<BTreeMap<String, bool>> = None;
        for member in members.iter().filter(|member| member.introductions) {
            let Some(roster) = heard.get(&member.peer) else { continue };
            let all = all.get_or_insert_default();
            for (site, listed) in roster.members.iter().flatten() {
                if !member.group.spec.removed_sites.contains(site) {
                    *all.entry(site.clone()).or_default() |= listed.is_awaited;
                }
            }
        }
        all
    }

    /// Returns the members that exchange member lists.
    fn members(&self) -> Vec<Member> {
        let all = self.local.site_replication().group_members().into_iter();
        all.filter(|member| member.shares_removals() && !member.is_suspended).collect()
    }

    async fn members_differ(&self, known: &[Member]) {
        let mut rules = self.local.rules.clone();
        while self.members() == known {
            if rules.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn pass(&self, members: &[Member], holds: &mut Holds) -> Vec<Condition> {
        let mut exchanges = Vec::new();
        for member in members {
            exchanges.push(self.exchange(member));
        }
        join_all(exchanges).await;
        let heard = self.heard.lock().clone();
        holds.started.take_if(|at| members.len() < 2 || at.elapsed() > STARTUP_MAX || self.has_tried(members, &heard));
        if holds.started.is_some() {
            return Vec::new();
        }
        let mut conditions = self.local.site_replication().follow_changes(&heard).await;
        self.channel.hold(self.held(&heard, holds));
        for member in members {
            let Some(roster) = heard.get(&member.peer) else { continue };
            let resource = format!("{KIND}/{}", member.resource);
            for other in &roster.others {
                let Err(error) = self.adopt(&member.peer, other).await else { continue };
                let message = format!("site {} is in the group, but cannot be added here: {error}", other.site);
                let condition = Condition::new(&resource, Code::IntroductionPending, message);
                if !conditions.contains(&condition) {
                    conditions.push(condition);
                }
            }
        }
        conditions
    }

    /// Whether each member has answered or is known to be down.
    fn has_tried(&self, members: &[Member], heard: &Heard) -> bool {
        let peers = (self.local.report)().peers;
        let is_down = |name: &String| peers.iter().any(|it| it.peer == *name && it.last_error.is_some());
        members.iter().all(|member| heard.contains_key(&member.peer) || is_down(&member.peer))
    }

    /// Returns the members to which sending is paused, because they may still relay to a removed site. A member that cannot apply
    /// the removal is paused only briefly, because it still needs the revocations of keys.
    fn held(&self, heard: &Heard, holds: &mut Holds) -> BTreeSet<String> {
        let members = self.members();
        let ledger = self.local.site_replication().ledger();
        let told = std::mem::take(&mut holds.told);
        let mut held = BTreeSet::new();
        for Member { peer, site_id, .. } in members {
            let mut removed = ledger.for_member(&site_id);
            removed.retain(|_, dates| dates.is_removed());
            let is_behind = match heard.get(&peer) {
                None => !removed.is_empty(),
                Some(roster) if removed.keys().any(|site| roster.member(site).is_some()) => {
                    let at = told.get(&peer).copied().unwrap_or_else(Instant::now);
                    holds.told.insert(peer.clone(), at);
                    at.elapsed() < HOLD_MAX
                }
                Some(_) => false,
            };
            held.extend(is_behind.then_some(peer));
        }
        held
    }

    async fn exchange(&self, member: &Member) {
        let ours = self.roster_for(member).await;
        let theirs = match self.channel.call(&member.peer, ROSTER_TOPIC, &ours, CALL_MAX).await {
            Err(CallError::Unsupported) => Some(Roster::default()),
            answer => answer.ok(),
        };
        self.hear(&member.peer, theirs);
    }

    async fn answer(self: Arc<Self>, caller: Caller, roster: Roster) -> Result<Roster, CallError> {
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.peer == caller.peer) else {
            return Ok(Roster::default());
        };
        self.hear(&caller.peer, Some(roster));
        Ok(self.roster_for(member).await)
    }

    fn hear(&self, peer: &str, roster: Option<Roster>) {
        let roster = roster.filter(Roster::is_valid);
        let mut heard = self.heard.lock();
        if heard.remove(peer) != roster {
            self.changed.notify_one();
        }
        heard.extend(roster.map(|roster| (peer.to_owned(), roster)));
    }

    async fn roster_for(&self, member: &Member) -> Roster {
        let removed_sites = member.group.spec.removed_sites.clone();
        let changes = self.local.site_replication().ledger().for_member(&member.site_id);
        let mut roster = Roster { introductions: member.introductions, removed_sites, changes, ..Roster::default() };
        let mut listed = BTreeMap::new();
        for other in self.local.site_replication().group_members() {
            if !other.is_in_group_of(member) {
                continue;
            }
            // The removal is still under way, or an operator has undone it in the resource.
            roster.changes.retain(|site, dates| *site != other.site_id || !dates.is_removed());
            let introduction = self.local.introduction_of(&other.peer).await;
            let refuses =
                self.heard.lock().get(&other.peer).is_some_and(|it| it.removed_sites.contains(&member.site_id));
            let authorities = authority_digests(introduction.as_ref());
            if member.is_introduced_to(&other)
                && self.would_connect(member, &other)
                && self.would_connect(&other, member)
            {
                roster.others.extend(introduction.filter(|it| it.ca.len() <= CA_BYTES_MAX));
            }
            let is_awaited = member.is_introduced_to(&other) && !self.channel.is_connected(&other.peer);
            listed.insert(other.site_id, Listed { refuses, authorities, is_awaited });
        }
        Roster { members: Some(listed), ..roster }
    }

    fn would_connect(&self, member: &Member, other: &Member) -> bool {
        let agrees = self.heard.lock().get(&member.peer).is_some_and(|roster| roster.welcomes(&other.site_id));
        agrees && self.channel.is_connected(&member.peer)
    }

    /// Returns the paths on which objects reach a site without a direct link, or around it.
    pub(in crate::setup) async fn detours(&self) -> Vec<Detour> {
        let mut detours = detours::find(&self.local, &self.channel).await;
        let heard = self.heard.lock().clone();
        let agreed = self.local.site_replication().missing_links(&heard).into_iter().filter(|link| link.is_agreed);
        detours.extend(agreed.map(|link| Detour { site: link.site, via: link.via.peer, message: link.message }));
        detours
    }

    /// Adds a site to the resource of the member that introduced it, unless it is a member or was removed.
    async fn adopt(&self, introducer: &str, other: &Introduction) -> Result<(), Error> {
        let local = &*self.local;
        let site = &other.site;
        let _turn = local.turn.lock().await;
        let members = local.site_replication().group_members();
        let member = members.iter().find(|it| it.peer == introducer && it.introductions && !it.is_suspended);
        let Some(member) = member else { return Ok(()) };
        let is_removed =
            local.site_replication().has_removed(site) || local.site_replication().is_removed_from_group(site);
        if is_removed || *site == local.own()?.site_id || members.iter().any(|it| it.site_id == *site) {
            return Ok(());
        }
        let known = self.find_peer(other).await?;
        let name = known.clone().unwrap_or_else(|| site.clone());
        let mut resource = local.site_replication().stored_group(&member.resource).await?;
        let connect = if known.is_none() {
            format!("create a Peer {site} for https://{} with its CA, and ", other.endpoint)
        } else {
            String::new()
        };
        check_unmanaged(&resource, &format!("{connect}add {{name: {name}}} to spec.peers there"))?;
        edit::add_peer(&mut resource.spec, &SitePeer { name: name.clone(), direction: PeerDirection::Both }, site);
        super::validate(&resource)?;
        local.site_replication().edit_ledger(|ledger| ledger.forget_recipient(site)).await?;
        let mut line = local.audit_for(introducer, "IntroduceSite", site);
        if known.is_none() {
            line.changes = local.documents.add_peer(other).await.map_err(Error::Resources)?;
            local.wait_until_active(|now| now.peers.contains_key(&name)).await?;
        }
        line.changes.push(local.site_replication().write_group(&resource).await?);
        line.finish(200, "");
        tracing::info!(site, peer = introducer, "A member introduced another site.");
        Ok(())
    }

    /// Returns the name of the Peer for an introduced site, if there is one. An unrelated Peer must gain and lose nothing.
    async fn find_peer(&self, other: &Introduction) -> Result<Option<String>, Error> {
        let resembles = |peer: &&PeerDoc| {
            peer.site_id == other.site || peer.name == other.site || peer.identities.contains(&other.identity)
        };
        let found = self.local.rules.borrow().peers.values().find(resembles).map(PeerDoc::without_grants);
        let Some(peer) = found else { return Ok(None) };
        let authorities =
            self.local.introduction_of(&peer.name).await.map(|known| known.authorities()).unwrap_or_default();
        let has_same_ca = other.authorities().iter().any(|ca| authorities.contains(ca));
        if has_same_ca && peer.site_id == other.site && peer.identities.contains(&other.identity) {
            return Ok(Some(peer.name));
        }
        let name = peer.name;
        Err(Error::Conflict(format!(
            "Peer {name} has another CA, site ID or identity; correct it, or run: isthmus peer remove {name}"
        )))
    }

    /// Stops replicating with some peers, or with all, and then asks them to stop too.
    pub(in crate::setup) async fn stop(&self, peers: &[String]) -> Result<SiteStopped, Error> {
        let mut stopped = self.local.site_replication().stop_site(peers).await?;
        let mut calls = Vec::new();
        for peer in &stopped.peers {
            calls.push(self.channel.call::<(), ()>(peer, LEAVE_TOPIC, &(), CALL_MAX));
        }
        let answers = join_all(calls).await;
        let by_peer = stopped.peers.iter().zip(answers);
        let failed = by_peer.filter_map(|(peer, answer)| Some((peer.clone(), answer.err()?.to_string())));
        stopped.not_notified = failed.collect();
        Ok(stopped)
    }

    /// Removes a member at its own request.
    async fn remove_at_own_request(self: Arc<Self>, caller: Caller) -> Result<(), CallError> {
        if self.local.site_replication().group_members().iter().all(|member| member.peer != caller.peer) {
            return Ok(());
        }
        self.local
            .site_replication()
            .check_not_archive_of(&caller.peer)
            .map_err(|error| CallError::Refused(error.to_string()))?;
        let mut line = self.local.audit_for(&caller.peer, "StopSiteReplication", &caller.site);
        match self.local.site_replication().stop_site(std::slice::from_ref(&caller.peer)).await {
            Ok(stopped) => {
                line.changes = stopped.files;
                line.finish(200, "");
                Ok(())
            }
            Err(error) => {
                line.finish(400, "Refused");
                Err(CallError::Refused(error.to_string()))
            }
        }
    }
}
