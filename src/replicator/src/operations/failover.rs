//! Runs the switches and forced failovers of a site's failover groups. Without a group, only `late` runs.
//!
//! The store holds all state and makes every decision (`storage_object::site_roles`), so any replicator can continue a
//! switch. `groups` is the way to the store, `peers` carries messages, `contacts` tracks who is heard,
//! `votes` checks whether this site is ready, and `driver`
//! repeats these steps. This file has the operators' commands. After a forced failover, `reconciling` gets the site ready for
//! clients, and `late` tracks what a lost site has delivered.
mod contacts;
mod driver;
mod fencing;
mod groups;
mod joining;
mod late;
mod membership;
mod obstacles;
mod peers;
mod reconciling;
mod scanning;
mod stopped;
mod votes;

pub(crate) use groups::Groups;
pub use groups::{consents, declare_groups};
pub(crate) use late::{Purpose, Unsent, UnsentDelete, write_again};
pub use late::{Query, Review};
pub(crate) use reconciling::Collect;
pub(crate) use votes::Votes;

use super::coordination::Coordination;
use crate::error::AdminError;
use crate::monitoring::received::Receipts;
use futures::future::join_all;
use isthmus_drill::is_canary;
use isthmus_journal::Journal;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_report::failover::{DEFAULT_GROUP, GroupReport, SwitchRequest};
use late::Late;
use peers::{Ask, Message, Peers, Reply, TOPIC};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use storage_object::site_roles::{Amendment, Event, Group, Role};
use tokio::time::{Instant, sleep};

/// The limits of a switch's timeout.
const TIMEOUT_MILLIS: RangeInclusive<u64> = 1_000..=3_600_000;
/// How long a forced failover waits for the lost sites to have been silent for long enough, and how often it looks.
const SILENCE_WAIT_MAX: Duration = Duration::from_secs(8);
const SILENCE_POLL: Duration = Duration::from_millis(100);

/// The failover groups of one site.
pub struct Failover {
    pub(crate) groups: Arc<Groups>,
    pub late: Late,
    peers: Peers,
    votes: Arc<Votes>,
    coordination: Arc<Coordination>,
    received: Arc<Receipts>,
}

impl Failover {
    /// Creates the service, and lets it answer peers.
    pub(crate) fn new(
        votes: Votes,
        channel: &Arc<SiteChannel>,
        coordination: Arc<Coordination>,
        received: Arc<Receipts>,
        site_id: String,
        journal: Arc<dyn Journal>,
    ) -> Arc<Self> {
        let groups = votes.groups.clone();
        let peers = Peers { groups: groups.clone(), channel: channel.clone() };
        let votes = Arc::new(votes);
        let unsent = Arc::new(Unsent::new(site_id, votes.clone(), received.clone(), journal, channel));
        let late = Late::new(votes.clone(), received.clone(), unsent);
        let failover = Arc::new(Failover { groups, late, peers, votes, coordination, received });
        let serving = failover.clone();
        channel.serve(TOPIC, move |caller: Caller, message: Message| {
            let failover = serving.clone();
            async move {
                failover.answer(&caller.site, message).await.map_err(|error| match error {
                    AdminError::Unavailable(why) => CallError::Unavailable(why),
                    refusal => CallError::Refused(refusal.to_string()),
                })
            }
        });
        failover
    }

    /// Describes each group from memory, except those of drills.
    pub fn reports(&self) -> Vec<GroupReport> {
        let mut reports = self.groups.reports();
        reports.retain(|report| !is_canary(&report.group));
        reports.iter_mut().for_each(|report| self.late.describe(report));
        reports
    }

    /// Describes the groups for an operator. That includes an undeclared default group while it has late writes.
    pub fn shown_reports(&self) -> Vec<GroupReport> {
        let mut reports = self.reports();
        if !reports.iter().any(|report| report.group == DEFAULT_GROUP) {
            reports.extend(self.late.implicit_report());
        }
        reports
    }

    /// Describes each group after asking the store.
    pub async fn fresh_reports(&self) -> Vec<GroupReport> {
        if self.groups.is_needed() {
            // A failure appears in the reports.
            _ = self.groups.configure().await;
        }
        self.shown_reports()
    }

    /// Starts a planned switch at the active site, and returns its ID.
    pub async fn switch(&self, request: SwitchRequest) -> Result<u64, AdminError> {
        check_timeout(request.timeout_millis)?;
        self.peers.switch(&request).await
    }

    /// Gives a drill's bucket a group of its own, in which all sites are active, unless it has one or this site has no roles.
    pub(crate) async fn separate_canary(&self, bucket: &str) -> Result<(), AdminError> {
        if self.reports().iter().any(|group| group.active_site.is_some()) {
            self.groups.current(bucket).await?;
        }
        Ok(())
    }

    /// Waits until a switch has taken effect.
    ///
    /// # Errors
    /// [`AdminError::Conflict`] if it was undone.
    pub(crate) async fn finished(&self, group: &str, id: u64) -> Result<GroupReport, AdminError> {
        let mut changes = self.groups.changes();
        loop {
            let report = self.report(group)?;
            match report.outcome(id).map(|ended| ended.undone.clone()) {
                Some(Some(why)) => return Err(AdminError::Conflict(format!("the switch was undone, because {why}"))),
                Some(None) => return Ok(report),
                None => _ = changes.changed().await,
            }
        }
    }

    /// Lets this site serve clients with the role and the data that it has. The members that answer are heard first.
    pub async fn confirm(&self, name: &str) -> Result<GroupReport, AdminError> {
        // A read-only store cannot save a changed resource, but a confirmation still lets it serve reads.
        let members =
            self.groups.current(name).await.or_else(|error| self.groups.get(name).ok_or(error))?.consent.peers;
        let asking = Vec::from_iter(members.iter().map(|site| self.peers.exchange(name, site, Ask::Nothing)));
        join_all(asking).await;
        tracing::warn!(group = name, "An operator has confirmed this site's role and data.");
        let was_active = self.groups.is_active(name);
        let saved = self.groups.amend(Amendment::Confirm { group: name.into() }).await;
        let Err(error) = saved.and(self.groups.configure().await) else { return self.report(name) };

        // A store obeys even if it cannot save the confirmation, and still lists its roles.
        let has_obeyed = self.groups.is_active(name) && (!was_active || self.received.is_sick());
        if !has_obeyed {
            return Err(error);
        }
        let mut report = self.report(name)?;
        report.role = Role::Active;
        report.problems.retain(|problem| !problem.starts_with(groups::UNKNOWN_ROLE));
        report.problems.push(format!("the confirmation is in effect, but is not saved yet: {error}"));
        Ok(report)
    }

    fn report(&self, name: &str) -> Result<GroupReport, AdminError> {
        let found = self.groups.reports().into_iter().find(|report| report.group == name);
        let mut report = found.ok_or_else(|| groups::not_found(name))?;
        self.late.describe(&mut report);
        Ok(report)
    }

    /// Activates this site, or with `is_shared` every site, without the `lost` ones. Exactly those must be unreachable,
    /// but one that can store nothing may be named too. So may one without roles, if every site becomes active.
    pub async fn force(&self, name: &str, lost: &BTreeSet<String>, is_shared: bool) -> Result<GroupReport, AdminError> {
        self.coordination.check_not_duplicate()?;
        let lost = BTreeSet::from_iter(lost.iter().map(|site| self.groups.site_id(site)));
        let members = self.groups.current(name).await?.consent.peers;
        let asking = Vec::from_iter(members.iter().map(|site| self.peers.exchange(name, site, Ask::Nothing)));
        let replies = join_all(asking).await;
        let group = self.groups.current(name).await?;

        let may_be_named = |reply: &Reply| reply.is_sick || is_shared && reply.state.is_none();
        let mut answering = Vec::new();
        let mut silent = Vec::new();
        for (site, reply) in members.iter().zip(&replies) {
            match reply {
                Ok(reply) if may_be_named(reply) && lost.contains(site) => {}
                Ok(_) => answering.push(self.groups.member(name, &group, site)),
                Err(_) => silent.push(site),
            }
        }
        if let Some(why) = obstacles::obstacle_to_forcing(name, &group, &lost, &answering) {
            return Err(AdminError::Conflict(why));
        }
        let ignores = |it: &&Group| it.has_roles() && !it.consent.peers.contains(&group.site);
        if let Some(Group { site, .. }) = replies.iter().flatten().flat_map(|reply| &reply.state).find(ignores) {
            return Err(AdminError::Conflict(format!(
                "the group at {site} does not list this site; run the command there"
            )));
        }

        // A site that does not answer may still accept writes. A drill cuts off its bucket at both ends.
        let may_write =
            |site: &String| group.switch.is_some() || group.term.active.as_ref().is_none_or(|it| it == site);
        silent.retain(|site| may_write(site) && !is_canary(name));
        let objection = || {
            let member = |site: &str| self.groups.member(name, &group, site);
            silent.iter().find_map(|site| {
                obstacles::obstacle_to_declaring_lost(name, &group, &member(site), self.groups.silence(name, site))
            })
        };
        let began = Instant::now();
        while objection().is_some() && began.elapsed() < SILENCE_WAIT_MAX {
            sleep(SILENCE_POLL).await;
        }
        if let Some(why) = objection() {
            return Err(AdminError::Conflict(why));
        }

        // A full or read-only site can still send.
        for (site, reply) in members.iter().zip(&replies) {
            if let (true, Ok(reply)) = (lost.contains(site), reply) {
                self.drain(&group, site, reply.now).await;
            }
        }

        // Where all sites accept writes, an undo at one of them could hide a client's write at another.
        let restores =
            if is_shared { Vec::new() } else { late::undo_commands(name, &group, &lost, &self.received.all()) };
        let since =
            |site: &String| self.received.until(&self.groups.peer_name(site)?, |it| group.buckets().contains(it));
        let gone = if is_canary(name) { BTreeSet::new() } else { lost.clone() };
        let lost = BTreeMap::from_iter(lost.iter().map(|site| (site.clone(), since(site))));

        // A site that wakes now and asks for the term either stops this step, or gets the new term in its answer.
        tracing::warn!(group = name, ?lost, "Forcing a failover.");
        self.groups.step_unless(name, Event::Force { lost, is_shared, feed_end: None }, objection).await?;
        self.received.expect_recovery();
        self.coordination.give_up_all(&gone).await;
        Ok(GroupReport { restores, ..self.report(name)? })
    }

    async fn answer(
        &self,
        site: &str,
        Message { group: name, state, ask, skipped, status, incidents, invites }: Message,
    ) -> Result<Reply, AdminError> {
        if state.site != site {
            return Err(AdminError::Denied("the message carries the state of another site".into()));
        }
        let is_member = self.groups.get(&name).is_some_and(|own| own.consent.peers.contains(site));
        let has_joined = (invites || !is_member) && Box::pin(self.groups.inherit(&name, &state, invites)).await?;
        if !is_member && !has_joined {
            match self.groups.current(&name).await {
                Ok(own) if own.consent.peers.contains(site) => {}
                // A site outside the group has no vote, but learns the term and its outages. Otherwise it would keep its role,
                // or take this site for lost.
                Ok(own @ Group { switch: None, .. })
                    if matches!(ask, Ask::Nothing | Ask::Delivered)
                        && (own.has_roles() || state.has_roles() && own.term > state.term)
                        && own.unheard.is_empty() =>
                {
                    let obstacle =
                        if ask == Ask::Delivered { self.votes.undelivered(&name, &own, site).await } else { None };
                    let state =
                        Some(Group { site: own.site, term: own.term, outages: own.outages, ..Group::default() });
                    let reply = Reply { state, now: self.groups.clock.now_millis(), ..Reply::default() };
                    return Ok(reply.with_obstacle(obstacle));
                }
                // A peer that has lost its state must not conclude that there are no roles.
                Ok(own) if own.has_roles() => {
                    return Err(AdminError::Denied(format!("its group {name} does not list {site}")));
                }
                Ok(_) | Err(AdminError::NotFound(_)) => return Ok(Reply::default()),
                Err(error) => return Err(error),
            }
        }

        self.groups.note_call(&name, site, status);
        let mut own = self.groups.hear(&name, site, Some(state)).await?;
        self.groups.hear_incidents(&name, &incidents).await;
        let obstacle = match ask {
            Ask::Nothing => None,
            Ask::Vote => self.votes.obstacle(&name, &own, &skipped).await,
            Ask::Delivered => self.votes.undelivered(&name, &own, site).await,
            Ask::Start(plan) => {
                check_timeout(plan.timeout_millis)?;
                own = self.peers.start(&name, plan, skipped).await?;
                None
            }
        };

        let is_from_active_site = own.term.active.as_deref() == Some(site);
        let reply = Reply {
            state: Some(own),
            is_sick: self.received.is_sick(),
            now: self.groups.clock.now_millis(),
            status: self.groups.status(&name),
            incidents: self.groups.incidents(&name),
            wish: if is_from_active_site { self.groups.wish(&name) } else { None },
            ..Reply::default()
        };
        Ok(reply.with_obstacle(obstacle))
    }
}

fn check_timeout(millis: u64) -> Result<(), AdminError> {
    if TIMEOUT_MILLIS.contains(&millis) {
        return Ok(());
    }
    Err(AdminError::Invalid(format!("invalid timeout of {millis} ms: it must be between 1s and 1h")))
}
