//! Completes the mesh of a group: members tell each other about their other members, and each adds those that it lacks.
//!
//! The sites compare state, so a member that was down learns of a newcomer when it returns. A site is introduced only while it
//! answers and agrees, which keeps a dead site from spreading. Until two members are connected, the others relay their objects.
use super::{KIND, SiteStopped, check_unmanaged, edit};
use crate::joining::Joining;
use crate::joining::error::Error;
use crate::joining::message::Introduction;
use crate::peer::channel::{CallError, Caller, SiteChannel};
use crate::report::ProblemReport;
use crate::rule::PeerDoc;
use crate::rule::resource::site_replication::{PEERS_MAX, PeerDirection, REMOVED_MAX, SitePeer};
use crate::rule::site_replication::Member;
use crate::store::audit::PendingEntry;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::object::audit::AuditEntry;
use storage_engine::worker::Worker;
use tokio::sync::{Notify, watch};

const ROSTER_TOPIC: &str = "roster";
const LEAVE_TOPIC: &str = "leave-group";
/// The time between exchanges while nothing changes. A change at either site starts one at once.
const INTERVAL: Duration = Duration::from_secs(30);
/// The time between exchanges while a member is unreachable. Such a call fails without any traffic.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time between exchanges, however often a peer changes its roster.
const PAUSE: Duration = Duration::from_millis(100);
const CALL_MAX: Duration = Duration::from_secs(15);
/// The largest CA bundle that a member may introduce. A full group must fit into one ConfigMap.
const CA_BYTES_MAX: usize = 16 << 10;

/// What a site tells one member about its group.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Roster {
    introductions: bool,
    removed_sites: Vec<String>,
    /// The other members that this one should connect to.
    others: Vec<Introduction>,
}

impl Roster {
    fn welcomes(&self, site: &String) -> bool {
        self.introductions && !self.removed_sites.contains(site)
    }

    fn is_valid(&self) -> bool {
        let is_valid = |other: &Introduction| other.ca.len() <= CA_BYTES_MAX && other.check().is_ok();
        self.others.len() <= PEERS_MAX && self.removed_sites.len() <= REMOVED_MAX && self.others.iter().all(is_valid)
    }
}

/// The service that exchanges rosters with the members.
pub(crate) struct Introductions {
    joining: Arc<Joining>,
    channel: Arc<SiteChannel>,
    /// The rosters of the members that answer, by the name of the Peer.
    heard: Mutex<BTreeMap<String, Roster>>,
    changed: Notify,
}

impl Introductions {
    /// Creates the service, and answers the members' requests from now on.
    pub fn new(joining: Arc<Joining>, channel: Arc<SiteChannel>) -> Arc<Self> {
        let this = Arc::new(Introductions { joining, channel, heard: Mutex::default(), changed: Notify::new() });
        let service = this.clone();
        this.channel.serve(ROSTER_TOPIC, move |caller, roster: Roster| service.clone().answer(caller, roster));
        let service = this.clone();
        this.channel.serve(LEAVE_TOPIC, move |caller, (): ()| service.clone().let_go(caller));
        this
    }

    /// Runs until the future is dropped, and publishes what needs an operator to `conditions`.
    pub async fn run(self: Arc<Self>, conditions: watch::Sender<Vec<ProblemReport>>) {
        let mut worker = None;
        loop {
            let members = self.members();
            self.heard.lock().retain(|peer, _| members.iter().any(|member| member.peer == *peer));
            if members.is_empty() {
                conditions.send_replace(Vec::new());
                self.members_differ(&members).await;
                continue;
            }
            let worker = worker.get_or_insert_with(|| Worker::start("introductions"));
            conditions.send_replace(worker.pass(self.pass(&members)).await);
            tokio::time::sleep(PAUSE).await;
            let interval = if self.heard.lock().len() < members.len() { RETRY_INTERVAL } else { INTERVAL };
            tokio::select! {
                () = self.members_differ(&members) => {}
                () = self.changed.notified() => {}
                () = tokio::time::sleep(interval) => {}
            }
        }
    }

    /// Returns the members that take part in introductions.
    fn members(&self) -> Vec<Member> {
        self.joining.group_members().into_iter().filter(|member| member.introductions && !member.is_suspended).collect()
    }

    async fn members_differ(&self, known: &[Member]) {
        let mut rules = self.joining.rules.clone();
        while self.members() == known {
            if rules.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn pass(&self, members: &[Member]) -> Vec<ProblemReport> {
        let mut exchanges = Vec::new();
        for member in members {
            exchanges.push(self.exchange(member, members));
        }
        join_all(exchanges).await;
        let heard = self.heard.lock().clone();
        let mut conditions = Vec::new();
        for member in members {
            let Some(roster) = heard.get(&member.peer) else { continue };
            let resource = format!("{KIND}/{}", member.resource);
            for other in &roster.others {
                let Err(error) = self.adopt(&member.peer, other).await else { continue };
                let message = format!("site {} is in the group, but cannot be added here: {error}", other.site);
                let condition = ProblemReport::condition(&resource, "IntroductionPending", message);
                if !conditions.contains(&condition) {
                    conditions.push(condition);
                }
            }
        }
        conditions
    }

    async fn exchange(&self, member: &Member, members: &[Member]) {
        let ours = self.roster_for(member, members).await;
        let theirs = match self.channel.call(&member.peer, ROSTER_TOPIC, &ours, CALL_MAX).await {
            Err(CallError::TooOld) => Some(Roster::default()),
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
        Ok(self.roster_for(member, &members).await)
    }

    fn hear(&self, peer: &str, roster: Option<Roster>) {
        let roster = roster.filter(Roster::is_valid);
        let mut heard = self.heard.lock();
        if heard.remove(peer) != roster {
            self.changed.notify_one();
        }
        heard.extend(roster.map(|roster| (peer.to_owned(), roster)));
    }

    async fn roster_for(&self, member: &Member, members: &[Member]) -> Roster {
        let removed_sites = member.group.spec.removed_sites.clone();
        let mut roster = Roster { introductions: true, removed_sites, others: Vec::new() };
        for other in members {
            if member.is_introduced_to(other)
                && self.would_connect(member, other)
                && self.would_connect(other, member)
                && let Ok(peer) = self.joining.peer(&other.peer)
            {
                roster.others.extend(self.describe(&peer).await.filter(|it| it.ca.len() <= CA_BYTES_MAX));
            }
        }
        roster
    }

    fn would_connect(&self, member: &Member, other: &Member) -> bool {
        let agrees = self.heard.lock().get(&member.peer).is_some_and(|roster| roster.welcomes(&other.site_id));
        agrees && self.channel.is_connected(&member.peer)
    }

    /// Returns how this site reaches and recognizes a peer.
    async fn describe(&self, peer: &PeerDoc) -> Option<Introduction> {
        let bundle = tokio::fs::read_to_string(self.joining.refs.file(&peer.ca).ok()?).await.ok()?;
        Some(Introduction {
            site: peer.site_id.clone(),
            endpoint: peer.endpoint.clone(),
            server_name: peer.server_name.clone(),
            identity: peer.identities.first()?.clone(),
            ca: certificates_in(&bundle),
        })
    }

    /// Adds a site to the resource of the member that introduced it, unless it is a member or was removed.
    async fn adopt(&self, introducer: &str, other: &Introduction) -> Result<(), Error> {
        let (joining, site) = (&*self.joining, &other.site);
        let _turn = joining.turn.lock().await;
        let members = joining.group_members();
        let member = members.iter().find(|it| it.peer == introducer && it.introductions && !it.is_suspended);
        let Some(member) = member else { return Ok(()) };
        let is_removed = joining.active_groups().iter().any(|group| group.spec.removed_sites.contains(site));
        if is_removed || *site == joining.own()?.site_id || members.iter().any(|it| it.site_id == *site) {
            return Ok(());
        }
        let known = self.find_peer(other).await?;
        let name = known.clone().unwrap_or_else(|| site.clone());
        let mut resource = joining.stored_group(&member.resource).await?;
        let connect = if known.is_none() {
            format!("create a Peer {site} for https://{} with its CA, and ", other.endpoint)
        } else {
            String::new()
        };
        check_unmanaged(&resource, &format!("{connect}add {{name: {name}}} to spec.peers there"))?;
        edit::add_peer(&mut resource.spec, &SitePeer { name: name.clone(), direction: PeerDirection::Both }, site);
        super::validate(&resource)?;
        let mut line = self.audit(introducer, "IntroduceSite", site);
        if known.is_none() {
            line.changes = joining.documents.add_peer(other).await.map_err(Error::Resources)?;
            joining.in_force(|now| now.rules.peers.contains_key(&name)).await?;
        }
        line.changes.push(joining.write_group(&resource).await?);
        line.finish(200, "");
        tracing::info!(site, peer = introducer, "A member introduced another site.");
        Ok(())
    }

    /// Returns the name of the Peer for an introduced site, if there is one. An unrelated Peer must gain and lose nothing.
    async fn find_peer(&self, other: &Introduction) -> Result<Option<String>, Error> {
        let resembles = |peer: &&PeerDoc| {
            peer.site_id == other.site || peer.name == other.site || peer.identities.contains(&other.identity)
        };
        let found = self.joining.rules.borrow().rules.peers.values().find(resembles).map(PeerDoc::without_grants);
        let Some(peer) = found else { return Ok(None) };
        let authorities = self.describe(&peer).await.map(|known| known.authorities()).unwrap_or_default();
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
    pub(in crate::joining) async fn stop(&self, peers: &[String]) -> Result<SiteStopped, Error> {
        let mut stopped = self.joining.stop_site(peers).await?;
        let mut calls = Vec::new();
        for peer in &stopped.peers {
            calls.push(self.channel.call::<(), ()>(peer, LEAVE_TOPIC, &(), CALL_MAX));
        }
        let answers = join_all(calls).await;
        let failed = stopped
            .peers
            .iter()
            .zip(answers)
            .filter_map(|(peer, answer)| Some((peer.clone(), answer.err()?.to_string())));
        stopped.not_notified = failed.collect();
        Ok(stopped)
    }

    /// Removes a member at its own request.
    async fn let_go(self: Arc<Self>, caller: Caller) -> Result<(), CallError> {
        if self.joining.group_members().iter().all(|member| member.peer != caller.peer) {
            return Ok(());
        }
        let mut line = self.audit(&caller.peer, "StopSiteReplication", &caller.site);
        match self.joining.stop_site(std::slice::from_ref(&caller.peer)).await {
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

    fn audit(&self, peer: &str, operation: &'static str, site: &str) -> PendingEntry {
        let entry = AuditEntry::new(&format!("peer {peer}"), operation, self.joining.clock.now_millis());
        PendingEntry::begin(self.joining.store.clone(), entry, &format!("site={site}"))
    }
}

/// Returns only the certificates of a PEM bundle, because an operator's file may also hold a key.
fn certificates_in(bundle: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bodies = bundle.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    bodies.flat_map(|(body, _)| [BEGIN, body, END, "\n"]).collect()
}
