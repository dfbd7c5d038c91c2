//! The messages between the members of a group. Each request and each reply carries its sender's saved state.
use super::contacts::{Status, SwitchWish};
use super::groups::{Groups, not_found};
use super::obstacles::{self, Obstacle};
use crate::error::AdminError;
use futures::future::join_all;
use isthmus_peer::channel::{CallError, SiteChannel};
use isthmus_report::failover::{Line, SwitchRequest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_object::site_roles::{Amendment, Event, Group, Incidents, Plan};
use tokio::time::{Instant, sleep};

pub(super) const TOPIC: &str = "failover";
/// How long a peer may take to answer from its store, and how long if it must ask its links or other sites.
const STATE_TIMEOUT: Duration = Duration::from_secs(4);
const WORK_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two looks at whether the active site has started a requested switch.
const REQUEST_POLL: Duration = Duration::from_millis(50);
/// The most bytes of the names that a switch skips. The store saves them with the group.
const SKIPPED_BYTES_MAX: usize = 4 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub group: String,
    pub state: Group,
    pub ask: Ask,
    /// The buckets that the switch does not wait for.
    #[serde(default)]
    pub skipped: BTreeSet<String>,
    /// What the sender says about itself.
    #[serde(default)]
    pub status: Option<Status>,
    #[serde(default)]
    pub incidents: Incidents,
    /// Whether the receiver is to be a member without a resource, because it has joined the site replication.
    #[serde(default)]
    pub invites: bool,
}

/// What the sender wants besides the receiver's state.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) enum Ask {
    Nothing,
    /// Whether the receiver is ready for the next step of the switch in its reply.
    Vote,
    /// Whether the sender has all of the receiver's writes.
    Delivered,
    /// That the receiver, as the active site, coordinates a switch.
    Start(Plan),
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Reply {
    /// `None` if the site has no such group with the sender.
    pub state: Option<Group>,
    /// Why the site refuses the request or is not ready, if that is so.
    #[serde(default, rename = "cause")]
    pub obstacle: Option<Obstacle>,
    /// The obstacle as text. It is part of the protocol, but every supported release reads the field above.
    #[serde(rename = "obstacle", skip_deserializing)]
    pub obstacle_text: Option<String>,
    /// Whether the site's store is full or read-only.
    #[serde(default)]
    pub is_sick: bool,
    /// The site's clock, in Unix milliseconds.
    pub now: u64,
    #[serde(default)]
    pub status: Status,
    #[serde(default)]
    pub wish: Option<SwitchWish>,
    #[serde(default)]
    pub incidents: Incidents,
}

impl Reply {
    pub fn with_obstacle(self, obstacle: Option<Obstacle>) -> Self {
        Reply { obstacle_text: obstacle.as_ref().map(Obstacle::to_string), obstacle, ..self }
    }
}

/// The other members of a site's groups.
pub(super) struct Peers {
    pub groups: Arc<Groups>,
    pub channel: Arc<SiteChannel>,
}

impl Peers {
    /// Exchanges states with a site, in one round trip.
    pub async fn exchange(&self, name: &str, site: &str, ask: Ask) -> Result<Reply, AdminError> {
        self.send(name, site, ask, self.groups.skipped(name)).await
    }

    /// Tells a peer outside the group about the roles, and returns its reply. A peer that knows no groups has an empty one.
    pub async fn tell_outsider(&self, name: &str, own: &Group, peer: &str, invites: bool) -> Option<Reply> {
        // The incidents name keys and buckets, which are no business of such a peer.
        let message = self.message(name, own.clone(), Ask::Nothing, BTreeSet::new());
        let message = Message { incidents: Incidents::default(), invites, ..message };
        match self.channel.call::<Message, Reply>(peer, TOPIC, &message, STATE_TIMEOUT).await {
            Ok(reply) => Some(reply),
            Err(error) => matches!(error, CallError::Unsupported).then(Reply::default),
        }
    }

    fn message(&self, name: &str, state: Group, ask: Ask, skipped: BTreeSet<String>) -> Message {
        let (status, incidents) = (Some(self.groups.status(name)), self.groups.incidents(name));
        Message { group: name.into(), state, ask, skipped, status, incidents, invites: false }
    }

    async fn send(&self, name: &str, site: &str, ask: Ask, skipped: BTreeSet<String>) -> Result<Reply, AdminError> {
        let state = self.groups.get(name).ok_or_else(|| not_found(name))?;
        let peer = self.groups.peer_name(site).filter(|_| state.consent.peers.contains(site));
        let peer = peer.ok_or_else(|| {
            AdminError::NotFound(format!("{site} is no longer a member; go on without it with --lost {site}"))
        })?;
        if self.groups.links.drills.isolates(name) {
            return Err(AdminError::Unavailable(format!("a drill has disconnected {site}")));
        }

        // This is read before the request is sent, so that the reply is known to be from after the pause.
        let pause = self.groups.pause(name);
        let limit = if ask == Ask::Nothing { STATE_TIMEOUT } else { WORK_TIMEOUT };
        let invites = self.groups.local(name, |local| local.joined.members.contains(site));
        let message = Message { invites, ..self.message(name, state, ask, skipped) };
        let answer: Result<Reply, CallError> = self.channel.call(&peer, TOPIC, &message, limit).await;
        let mut reply = match answer {
            Ok(reply) if reply.state.as_ref().is_none_or(|state| state.site == site) => reply,
            Ok(_) => return Err(AdminError::Conflict(format!("{site} sent the state of another site"))),
            Err(CallError::Unsupported) => Reply::default(),
            Err(error) => {
                self.groups.note_silence(name, site);
                return Err(match error {
                    CallError::Refused(why) => AdminError::Conflict(format!("{site} says: {why}")),
                    error => AdminError::Unavailable(format!("{site} is unreachable: {error}")),
                });
            }
        };

        self.groups.note_answer(name, site, reply.status.clone());
        reply.obstacle = reply.obstacle.map(Obstacle::shortened);
        let own = self.groups.hear(name, site, reply.state.clone()).await?;
        self.groups.hear_incidents(name, &reply.incidents).await;

        let knows_later_term = reply.state.as_ref().is_some_and(|theirs| theirs.term > own.term);
        if let Some(pause) = pause
            && !knows_later_term
        {
            self.groups.amend(Amendment::Answered { group: name.into(), site: site.into(), pause }).await?;
        }
        Ok(reply)
    }

    /// Has an active site start a switch, and returns its ID.
    pub async fn switch(&self, request: &SwitchRequest) -> Result<u64, AdminError> {
        let name = &request.group;
        let own = self.groups.current(name).await?;
        let plan = request.plan(|site| self.groups.site_id(site));
        let started = match own.term.active.as_ref().filter(|site| **site != own.site) {
            Some(active) if self.groups.member(name, &own, active).line == Line::Incoming => {
                let plan = Plan { from_term: plan.from_term.or(Some(own.term.number)), ..plan };
                return self.wish(name, active, SwitchWish { plan, skipped: request.skipped.clone() }).await;
            }
            Some(active) => {
                let advice = obstacles::advice_for_unreachable(&own, plan.to.as_deref(), active);
                match self.send(name, active, Ask::Start(plan), request.skipped.clone()).await {
                    Err(AdminError::Unavailable(why)) => {
                        return Err(AdminError::Unavailable(format!("{why}. {advice}")));
                    }
                    reply => reply?.state,
                }
            }
            None => Some(self.start(name, plan, request.skipped.clone()).await?),
        };
        let id = started.and_then(|group| group.switch).map(|switch| switch.id);
        id.ok_or_else(|| {
            let active = own.term.active.as_deref().unwrap_or(&own.site);
            let why = obstacles::disagreement(name, &own, active, None, self.groups.fenceless(&own).contains(active));
            AdminError::Conflict(why.unwrap_or_default())
        })
    }

    /// Asks the active site for a switch in the replies to its own requests, and returns the ID of that switch.
    async fn wish(&self, name: &str, active: &str, wish: SwitchWish) -> Result<u64, AdminError> {
        let last_id = || self.groups.others(name).into_iter().find(|it| it.site == active).map(|it| it.serial);
        let earlier_id = last_id();
        let deadline = Instant::now() + WORK_TIMEOUT;
        self.groups.set_wish(name, Some((wish, deadline)));

        while Instant::now() < deadline {
            if let Some(id) = last_id().filter(|id| earlier_id.is_some_and(|earlier| *id > earlier)) {
                self.groups.set_wish(name, None);
                return Ok(id);
            }
            sleep(REQUEST_POLL).await;
        }
        Err(AdminError::Unavailable(format!(
            "this site cannot connect to {active}, which has not started the switch; run the command there"
        )))
    }

    /// Starts a switch at this site, if all its voters answer and have consented.
    pub async fn start(&self, name: &str, plan: Plan, skipped: BTreeSet<String>) -> Result<Group, AdminError> {
        if skipped.iter().map(String::len).sum::<usize>() > SKIPPED_BYTES_MAX {
            return Err(AdminError::Invalid(format!(
                "the skipped names exceed {SKIPPED_BYTES_MAX} bytes; use patterns"
            )));
        }
        let own = self.groups.get(name).ok_or_else(|| not_found(name))?;
        let voters = Vec::from_iter(own.consent.peers.difference(&plan.without).cloned());
        let asking = Vec::from_iter(voters.iter().map(|site| self.exchange(name, site, Ask::Nothing)));
        let replies = join_all(asking).await;
        for (site, reply) in voters.iter().zip(replies) {
            let advice = obstacles::advice_for_unreachable(&own, plan.to.as_deref(), site);
            let reply =
                reply.map_err(|error| AdminError::Conflict(format!("{error}; nothing was changed. {advice}")))?;
            let needs_fence = self.groups.fenceless(&own).contains(site);
            if let Some(why) = obstacles::disagreement(name, &own, site, reply.state.as_ref(), needs_fence) {
                return Err(AdminError::Conflict(why));
            }
            if reply.is_sick && plan.to.as_ref() == Some(site) {
                return Err(AdminError::Conflict(format!("{site} is full or read-only; run `isthmus status` there")));
            }
        }
        let started = self.groups.step(name, Event::Start(plan)).await?;
        if let Some(switch) = started.own_switch().filter(|_| !skipped.is_empty()) {
            self.groups.amend(Amendment::Skip { group: name.into(), switch: switch.id, buckets: skipped }).await?;
        }
        Ok(started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_has_its_obstacle_as_text_and_in_parts() {
        let reply = serde_json::json!(Reply::default().with_obstacle(Some(Obstacle::new("it is suspended").lasting())));
        assert_eq!(reply["obstacle"], "manual action is needed: it is suspended");
        assert_eq!(reply["cause"]["is_lasting"], true);
    }

    #[test]
    fn the_golden_reply_carries_a_request_for_a_switch() {
        let golden = r#"{"state":null,"now":9,"status":{"unreachable":["fra"]},"wish":{"skipped":["logs"],
            "plan":{"to":"ams","timeout_millis":30000,"without":[],"is_for_maintenance":false,"from_term":2}}}"#;
        let reply: Reply = serde_json::from_str(golden).unwrap();
        let SwitchWish { plan, skipped } = reply.wish.unwrap();
        assert_eq!((plan.to.as_deref(), plan.timeout_millis, plan.from_term), (Some("ams"), 30_000, Some(2)));
        assert!(skipped.contains("logs") && reply.status.unreachable.contains("fra"));
    }
}
