//! The background work of failover groups. Every step starts from the store's state, so it can be repeated after a kill, or by
//! two replicators at once.
use super::contacts::SwitchWish;
use super::fencing::Roles;
use super::obstacles::Obstacle;
use super::peers::Ask;
use super::{Failover, check_timeout, membership, stopped};
use crate::error::AdminError;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use isthmus_backend::external::PolicyFence;
use isthmus_drill::is_canary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::site_roles::{Event, Group, Remedy, Role, Switch};
use tokio::time::{Instant, sleep};

/// The pause between two looks at the store, and between two exchanges with a peer.
const INTERVAL: Duration = Duration::from_secs(1);
/// The shorter pause between two checks while clients may be waiting.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before a fence that did not work is tried out again. Each trial edits a bucket's policy twice.
const TRIAL_INTERVAL: Duration = Duration::from_mins(5);
/// The search for writes at a standby takes a query for each bucket, so a large site searches less often.
const SEARCH_PER_LINK: Duration = Duration::from_millis(50);

/// Why a site has not voted for the next step of a switch.
enum NoVote {
    NotReady(Obstacle),
    NotJoined,
    Failed(AdminError),
}

impl NoVote {
    fn is_lasting(&self) -> bool {
        matches!(self, NoVote::NotReady(obstacle) if obstacle.is_lasting)
    }

    /// Returns the text for the group's state.
    fn describe(self, site: &str) -> String {
        match self {
            NoVote::NotReady(obstacle) => obstacle.at(site),
            NoVote::NotJoined => format!("{site} has not joined the switch"),
            NoVote::Failed(error) => error.to_string(),
        }
    }
}

impl Failover {
    /// Runs until the future is dropped.
    pub(crate) async fn run(&self) {
        Box::pin(async {
            tokio::join!(
                self.follow_store(),
                self.run_groups(),
                self.fence_external(),
                self.try_out_fence(),
                self.late.run()
            )
        })
        .await;
    }

    /// Applies the roles to an external store. New roles interrupt that, so that a long scan does not delay the clients' return.
    async fn fence_external(&self) {
        let Some(store) = self.groups.store.external() else { return };
        let (mut changes, mut searched_at) = (self.groups.changes(), Instant::now());
        // Every round of votes can change the other fields.
        let essence = |roles: Roles| Vec::from_iter(roles.into_iter().map(|(own, _)| (own.term, own.switch)));
        loop {
            // A site that does not know its roles would take every bucket for one that has left its group.
            while !self.groups.is_current() {
                _ = changes.changed().await;
            }
            let roles = self.groups.roles();
            let outdated = async {
                while essence(self.groups.roles()) == essence(roles.clone()) {
                    _ = changes.changed().await;
                }
            };
            let pass = async {
                self.groups.fencing.apply(store, &roles).await;
                sleep(2 * INTERVAL).await;
                if searched_at.elapsed() >= self.groups.links.activity.spread(SEARCH_PER_LINK) {
                    self.groups.fencing.find_strays(store, &roles).await;
                    searched_at = Instant::now();
                }
            };
            tokio::select! {
                () = outdated => {}
                () = pass => {}
            }
        }
    }

    /// Finds out whether bucket policies work, for a resource that `isthmus failover allow` has not written, and for new keys.
    async fn try_out_fence(&self) {
        let Some(fence) = self.groups.store.external().map(PolicyFence) else { return };
        let mut tried_at = Instant::now();
        loop {
            let is_due = match fence.verdict() {
                None => true,
                Some(verdict) => verdict.is_err() && tried_at.elapsed() >= TRIAL_INTERVAL,
            };
            let bucket = || self.groups.in_use().iter().find_map(|(name, own)| self.groups.trial_bucket(name, own));
            if is_due && let Some(bucket) = bucket() {
                // The scans report a store or a journal that is unavailable.
                _ = Box::pin(fence.try_out(&bucket)).await;
                tried_at = Instant::now();
            }
            sleep(INTERVAL).await;
        }
    }

    async fn follow_store(&self) {
        // The store may have a role whose resource is gone.
        while matches!(self.groups.configure().await, Err(AdminError::Unavailable(_))) {
            sleep(INTERVAL).await;
        }
        let mut rules = self.groups.rules.clone();
        let mut changes = self.groups.changes();
        let mut worker = None;
        loop {
            // Another replicator may inherit a role, which this one's health URLs must follow.
            let may_inherit = self.groups.store.external().is_some() && !self.groups.sharing().is_empty();
            let is_needed = self.groups.is_needed() || may_inherit;
            if is_needed {
                let worker = worker.get_or_insert_with(|| Worker::start("failover"));
                worker.try_pass("Cannot apply the failover groups; will retry.", self.groups.configure()).await;
            }
            tokio::select! {
                biased;
                changed = rules.changed() => if changed.is_err() { return },
                _ = changes.changed(), if !is_needed => {}
                () = sleep(INTERVAL), if is_needed => {}
            }
        }
    }

    /// Runs one loop for each group and one for each of its peers, so that a silent peer delays nothing else.
    async fn run_groups(&self) {
        let mut changes = self.groups.changes();
        let mut running = FuturesUnordered::new();
        let mut started = BTreeSet::new();
        loop {
            for (name, group) in self.groups.in_use() {
                for site in group.consent.peers.into_iter().map(Some).chain([None]) {
                    if started.insert((name.clone(), site.clone())) {
                        running.push(self.run_loop(name.clone(), site));
                    }
                }
            }
            tokio::select! {
                biased;
                Some(ended) = running.next() => { started.remove(&ended); }
                _ = changes.changed() => {}
            }
        }
    }

    async fn run_loop(&self, name: String, site: Option<String>) -> (String, Option<String>) {
        match &site {
            Some(site) => self.gossip(&name, site).await,
            // With the buckets listed now, a switch needs only their changes.
            None => _ = tokio::join!(self.votes.bucket_names(false), self.drive(&name), self.tell_outsiders(&name)),
        }
        (name, site)
    }

    async fn gossip(&self, name: &str, site: &str) {
        while let Some(own) = self.groups.get(name).filter(|own| own.consent.peers.contains(site)) {
            let pause = if self.exchange(name, &own, site).await.is_ok() { INTERVAL } else { URGENT_INTERVAL };
            self.groups.changed(name, &own, pause).await;
        }
    }

    /// Offers the group to the peers that share its buckets without being members. Admits those that take it, and notes who
    /// does not, and with whom replication has stopped.
    async fn tell_outsiders(&self, name: &str) {
        while let Some(own) = self.groups.get(name).filter(|_| !is_canary(name)) {
            let has_active_site = own.term.active.is_some();
            let invited = self.groups.invited(name, &own);
            let mut outsiders = membership::outsiders(&own, self.groups.sharing());
            outsiders.retain(|it| has_active_site || invited.contains(&it.site_id));
            let asking = Vec::from_iter(
                outsiders
                    .iter()
                    .map(|it| self.peers.tell_outsider(name, &own, &it.peer, invited.contains(&it.site_id))),
            );
            let replies = join_all(asking).await;

            let mut writers = Vec::new();
            let mut candidates = Vec::new();
            for (outsider, reply) in outsiders.into_iter().zip(replies) {
                let Some(reply) = reply else { continue };
                let keeps_writing = reply.state.as_ref().is_none_or(|theirs| theirs.role(0) == Role::Active);
                if has_active_site && keeps_writing && self.votes.receives_from(&outsider.peer) {
                    writers.push(outsider.peer);
                }

                // A site with a FailoverGroup of its own is left out on purpose if this site's does not list it.
                let has_resource = reply.status.confirms_start.is_some();
                if invited.contains(&outsider.site_id) && reply.status.knows_joining && !has_resource {
                    let has_taken_it =
                        |theirs: &Group| theirs.site == outsider.site_id && theirs.consent.peers.contains(&own.site);
                    candidates.extend(reply.state.filter(has_taken_it));
                }
            }

            let stopped = stopped::members(&self.groups.links.applied(), &self.groups.site, &own);
            self.groups.note_replication(name, writers, stopped);
            if let Err(error) = Box::pin(self.groups.admit(name, membership::admitted(&own, &candidates))).await {
                tracing::debug!(group = name, %error, "Cannot add a site to the failover group; will retry.");
            }
            self.groups.changed(name, &own, INTERVAL).await;
        }
    }

    async fn exchange(&self, name: &str, own: &Group, site: &str) -> Result<(), AdminError> {
        let is_awaited = own.awaits(site);
        let reply = self.peers.exchange(name, site, if is_awaited { Ask::Delivered } else { Ask::Nothing }).await?;
        if let Some(SwitchWish { plan, skipped }) = reply.wish {
            let start = async {
                check_timeout(plan.timeout_millis)?;
                self.peers.start(name, plan, skipped).await
            };
            if let Err(error) = Box::pin(start).await {
                tracing::warn!(group = name, site, %error, "Cannot start the switch that a standby has asked for.");
            }
        }
        if is_awaited && reply.obstacle.is_none() && reply.state.is_some_and(|theirs| theirs.term >= own.term) {
            self.groups.step(name, Event::Returned { site: site.into(), at: reply.now }).await?;
        }
        Ok(())
    }

    async fn drive(&self, name: &str) {
        while let Some(own) = self.groups.get(name) {
            let must_settle = !own.is_settled && !own.is_reconciling() && own.term.active.as_ref() == Some(&own.site);
            let result = match own.own_switch() {
                Some(switch) => self.collect_votes(name, &own, switch).await,
                None if must_settle => {
                    self.take_deciding_roles(name, &own).await.and(self.follow_resource(name, &own).await)
                }
                None => self.resume_deciding(name, &own).await.and(self.follow_resource(name, &own).await),
            };
            self.groups.note_trouble(name, result.err().map(|error| error.to_string()));
            self.groups
                .changed(name, &own, if must_settle || own.switch.is_some() { URGENT_INTERVAL } else { INTERVAL })
                .await;
        }
        self.groups.note_trouble(name, None);
    }

    async fn collect_votes(&self, name: &str, own: &Group, switch: &Switch) -> Result<(), AdminError> {
        let voting = Vec::from_iter(switch.voters.iter().map(|site| self.vote(name, own, site)));
        let votes = join_all(voting).await;
        let mut ready = BTreeMap::new();
        let mut waits_for = None;
        for (site, vote) in switch.voters.iter().zip(votes) {
            match vote {
                Ok(voted) => _ = ready.insert(site.clone(), voted),
                Err(why) if why.is_lasting() && self.has_lasting_obstacle(name, own, switch, site).await => {
                    waits_for = Some(Remedy::ManualAction(why.describe(site)));
                    break;
                }
                Err(why) => _ = waits_for.get_or_insert(Remedy::Waiting(why.describe(site))),
            }
        }
        self.groups.step(name, Event::Votes { ready, waits_for }).await.map(drop)
    }

    /// Whether a site still has a lasting obstacle after a moment, in which a remedy or a new rule may take effect.
    async fn has_lasting_obstacle(&self, name: &str, own: &Group, switch: &Switch, site: &str) -> bool {
        // Nobody waits for the switch of a resource, and the remedy may be applied together with it. A drill ends its own faults.
        if own.requested.is_some() || is_canary(name) {
            return false;
        }
        sleep(INTERVAL).await;
        let lasts = Box::pin(self.vote(name, own, site)).await.is_err_and(|why| why.is_lasting());
        lasts && self.groups.get(name).is_some_and(|now| now.own_switch().is_some_and(|it| it.id == switch.id))
    }

    /// Returns the switch, with its step, for which a site is ready.
    async fn vote(&self, name: &str, own: &Group, site: &str) -> Result<Switch, NoVote> {
        let (voted, obstacle) = if site == own.site {
            (own.switch.clone(), self.votes.obstacle(name, own, &self.groups.skipped(name)).await)
        } else {
            let reply = self.peers.exchange(name, site, Ask::Vote).await.map_err(NoVote::Failed)?;
            (reply.state.and_then(|theirs| theirs.switch), reply.obstacle)
        };
        match (voted.filter(|switch| switch.coordinator == own.site), obstacle) {
            (Some(voted), None) => Ok(voted),
            (Some(_), Some(obstacle)) => Err(NoVote::NotReady(obstacle)),
            (None, _) => Err(NoVote::NotJoined),
        }
    }

    /// Makes the new active site decide the group's conditional writes. Until then they are forwarded, or wait.
    async fn take_deciding_roles(&self, name: &str, own: &Group) -> Result<(), AdminError> {
        let is_open = self.groups.is_open(name, own);
        // The links of the first rule set tell which rules have a deciding site.
        if is_open && self.votes.has_rules() && self.coordination.take_roles(&own.term, false).await? {
            self.groups.step(name, Event::Settled(own.term.clone())).await?;
        }
        Ok(())
    }

    /// Lets an active site that has restarted decide conditional writes again, although an excused site is down.
    async fn resume_deciding(&self, name: &str, own: &Group) -> Result<(), AdminError> {
        if !own.term.excused.is_empty() && own.term.active.is_some() && self.groups.is_active(name) {
            self.coordination.take_roles(&own.term, true).await?;
        }
        Ok(())
    }

    /// Starts the switch that the resource asks for, once.
    async fn follow_resource(&self, name: &str, own: &Group) -> Result<(), AdminError> {
        let request =
            self.groups.declared().iter().find(|it| it.name == name).and_then(|it| it.request(own.term.number));
        let key = request
            .as_ref()
            .map(|it| format!("{}/{}/{}", own.term.number, it.to.as_deref().unwrap_or("*"), it.timeout_millis));
        if key != own.requested {
            if let Some(request) = &request {
                let started = self.peers.switch(request).await;
                started.map_err(|why| AdminError::Conflict(format!("spec.switch cannot start: {why}")))?;
            }
            self.groups.step(name, Event::Requested(key)).await?;
        } else if key.is_some() && own.switch.is_none() {
            return Err(AdminError::Conflict(
                "the switch in spec.switch was undone; change its timeout to try again, or remove it".into(),
            ));
        }
        Ok(())
    }
}
