//! Checks whether this site is ready for the next step of a switch. An idle bucket costs no request to the store or a peer.
use super::groups::Groups;
use super::obstacles::{self, Obstacle};
use super::scanning;
use crate::error::AdminError;
use crate::monitoring::elsewhere::Elsewhere;
use crate::monitoring::link_status::LinkStatus;
use crate::monitoring::{measured_links, scans};
use crate::sharing::members::{Members, Sharing};
use anyhow::{Context, ensure};
use isthmus_backend::ProvisionRequest;
use isthmus_backend::external::PolicyFence;
use isthmus_drill::is_canary;
use isthmus_report::site_replication::MemberState;
use isthmus_report::{LinkReport, ScanReport};
use isthmus_support::words::some_of;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_object::site_roles::{FailoverTerm, Group, Patterns, Request, Role};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// How long one vote waits for the links to drain, and the pause between its measurements.
const DRAIN_WAIT: Duration = Duration::from_secs(1);
const DRAIN_PAUSE: Duration = Duration::from_millis(20);
/// The limit of a whole vote. The coordinator waits a little longer.
const VOTE_TIMEOUT: Duration = Duration::from_secs(9);

/// The checks of one site.
pub(crate) struct Votes {
    pub(super) groups: Arc<Groups>,
    status: LinkStatus,
    elsewhere: Arc<Elsewhere>,
    members: Arc<Members>,
    /// A position in the store's list of changed buckets, and at least all buckets that clients could write to then.
    buckets: Mutex<(String, BTreeSet<String>)>,
    /// For each group, the term and switch of its last votes, and when they began here, in Unix milliseconds.
    subjects: parking_lot::Mutex<BTreeMap<String, (Subject, u64)>>,
}

/// A term, and the ID of the switch that runs in it.
type Subject = (FailoverTerm, Option<u64>);

/// How far the links must have got.
#[derive(Clone, Copy)]
enum Readiness {
    /// Nearly all changes are delivered. An external store must have been looked at since this time, in Unix milliseconds.
    CaughtUp { began: u64 },
    /// No client can write, and every change is delivered.
    Drained,
}

fn fail_on_obstacle(obstacle: Option<Obstacle>) -> anyhow::Result<()> {
    obstacle.map_or(Ok(()), |obstacle| Err(obstacle.into()))
}

impl Votes {
    pub(crate) fn new(
        groups: Arc<Groups>,
        elsewhere: Arc<Elsewhere>,
        status: LinkStatus,
        members: Arc<Members>,
    ) -> Self {
        Votes { groups, status, elsewhere, members, buckets: Mutex::default(), subjects: Default::default() }
    }

    /// Whether the first rule set has been applied.
    pub(super) fn has_rules(&self) -> bool {
        !self.members.is_loading() && !self.status.links.applied().sites.is_empty()
    }

    /// Whether site replication brings a peer's writes here.
    pub(super) fn receives_from(&self, peer: &str) -> bool {
        self.members.report().member(peer).is_some_and(|member| member.agreed().receives)
    }

    /// Returns why this site is not ready for the next step of the group's switch.
    pub(super) async fn obstacle(&self, name: &str, own: &Group, skipped: &BTreeSet<String>) -> Option<Obstacle> {
        match timeout(VOTE_TIMEOUT, self.check(name, own, skipped)).await {
            Ok(checked) => checked.err().map(Obstacle::of),
            Err(_) => Some(Obstacle::new("the checks take too long")),
        }
    }

    /// Returns why `site` may lack writes of this site.
    pub(super) async fn undelivered(&self, name: &str, own: &Group, site: &str) -> Option<Obstacle> {
        let check = async {
            let peers = [self.groups.peer_name(site).context("the site is not a peer")?];
            self.groups.drain(name, own).await?;
            // A bucket that was created just before the outage has no link yet.
            self.check_settings(own.buckets(), &peers).await?;
            let readiness = if own.role(0) == Role::Active { self.caught_up(name, own) } else { Readiness::Drained };
            self.check_links(own.buckets(), &peers, readiness).await
        };
        check.await.err().map(Obstacle::of)
    }

    async fn check(&self, name: &str, own: &Group, skipped: &BTreeSet<String>) -> anyhow::Result<()> {
        let switch = own.switch.as_ref().context("it has not joined the switch")?;
        let mut buckets =
            Patterns { include: switch.buckets.include.clone(), exclude: &switch.buckets.exclude | skipped };
        let is_target = switch.to.as_ref().is_none_or(|to| *to == own.site);
        ensure!(own.unheard.is_empty(), "it has not heard from all members since it lost its state");
        let of_group = |what: &str| Obstacle::new(what).see("isthmus failover status");
        fail_on_obstacle(own.is_reconciling().then(|| of_group("it has not caught up with a forced failover")))?;
        fail_on_obstacle(
            (!is_target && self.groups.is_limited(name)).then(|| of_group("it has other buckets in the group")),
        )?;
        ensure!(!is_target || self.groups.refill.open_loss().is_none(), "it is resyncing after a data loss");
        // The next active site must be able to send to all others, and they must have sent everything to it.
        let mut peers = Vec::new();
        for site in
            switch.voters.iter().filter(|site| **site != own.site && (is_target || switch.to.as_ref() == Some(*site)))
        {
            peers.push(self.groups.peer_name(site).with_context(|| format!("{site} is not its peer"))?);
        }
        buckets.exclude.extend(self.team_conflicts(&peers));
        if switch.to.is_none() {
            return self.check_links(&buckets, &peers, self.caught_up(name, own)).await;
        }
        if is_target {
            return if switch.is_fenced { Ok(()) } else { self.check_rules(name, &buckets, &peers).await };
        }
        if !switch.is_fenced {
            self.check_fence(name, own)?;
        }
        self.groups.drain(name, own).await?;
        let objects = async {
            // The rules come first, so that the measurements include the link of a bucket that has just been created.
            self.check_rules(name, &buckets, &peers).await?;
            let readiness = if switch.is_fenced { Readiness::Drained } else { self.caught_up(name, own) };
            let checked = self.check_links(&buckets, &peers, readiness).await;
            if checked.is_err() && !switch.is_fenced {
                for amendment in obstacles::throttle(name, &self.measure().await, &buckets, &peers) {
                    // If the store does not throttle, the switch only waits longer.
                    _ = self.groups.amend(amendment).await;
                }
            }
            checked
        };
        tokio::try_join!(self.check_settings(&buckets, &peers), objects).map(drop)
    }

    /// Keeps a switch from stopping any client unless the fence is known to work. A standby has no clients to stop.
    fn check_fence(&self, name: &str, own: &Group) -> anyhow::Result<()> {
        let Some(store) = self.groups.store.external().filter(|_| own.role(0) == Role::Active) else { return Ok(()) };
        fail_on_obstacle(
            self.groups.unenforceable(name).map(|why| Obstacle::new(obstacles::useless_fence(name, &why)).lasting()),
        )?;
        let is_known = PolicyFence(store).verdict().is_some() || self.groups.trial_bucket(name, own).is_none();
        ensure!(is_known, "it is testing whether bucket policies can refuse its clients");
        Ok(())
    }

    /// Lists the teams' buckets that a conflict keeps from one of the peers, if all classes with that peer are strict.
    fn team_conflicts(&self, peers: &[String]) -> Vec<String> {
        let strict = self.members.select(|it, _| it.classes.iter().all(|it| it.spec.strict).then(|| it.peer.clone()));
        let mut members = self.members.report().members;
        members.retain(|it| peers.contains(&it.peer) && strict.contains(&it.peer));
        members.into_iter().flat_map(|it| it.team_conflicts).map(|note| note.bucket).collect()
    }

    async fn check_settings(&self, buckets: &Patterns, peers: &[String]) -> anyhow::Result<()> {
        for peer in peers {
            let began = self.groups.clock.now_millis();
            let Some(mut member) = self.members.compare(peer).await else { continue };

            // A peer that cannot connect to this site counts as unreachable, but it has just received everything.
            if member.state == MemberState::Unreachable && member.compared_at >= Some(began) {
                member.state = MemberState::Ready;
            }
            fail_on_obstacle(obstacles::settings(&member, buckets))?;
        }
        Ok(())
    }

    async fn check_rules(&self, name: &str, buckets: &Patterns, peers: &[String]) -> anyhow::Result<()> {
        let gap = |names: BTreeSet<String>| {
            let selected = Vec::from_iter(names.iter().filter(|bucket| buckets.contains(bucket) && !is_canary(bucket)));
            let (is_loaded, snapshot) = (self.has_rules(), self.groups.rules.borrow());
            peers.iter().find_map(|peer| {
                let sharing =
                    |bucket: &str| if is_loaded { self.members.sharing(peer, bucket) } else { Sharing::Selected };
                obstacles::unreplicated(&snapshot, &self.groups.site, peer, &selected, sharing)
            })
        };
        if is_canary(name) || gap(self.bucket_names(false).await?).is_none() {
            return Ok(());
        }
        fail_on_obstacle(gap(self.bucket_names(true).await?))
    }

    /// Lists the buckets, except those to which the store itself writes. Unless `is_exact`, deleted ones may be included.
    pub(super) async fn bucket_names(&self, is_exact: bool) -> Result<BTreeSet<String>, AdminError> {
        let mut known = self.buckets.lock().await;
        let changed = self.groups.store.activity(&known.0, Duration::ZERO).await?.unwrap_or_default();
        if changed.is_complete && !is_exact && self.groups.store.external().is_none() {
            known.1.extend(changed.settings);
        } else {
            let unsupported = || AdminError::Conflict("the store cannot list its buckets".into());
            let provisioning = self.status.members.provisioning.as_ref().ok_or_else(unsupported)?;
            let list = provisioning.provision(ProvisionRequest::List).await?.ok_or_else(unsupported)?;
            known.1 = list.buckets.iter().filter(|name| !list.reserved.contains_key(*name)).cloned().collect();
        }
        known.0 = changed.token;
        Ok(known.1.clone())
    }

    /// Returns how far the links of a site that still has clients must get. The coordinator's clock may differ, so the
    /// time is this site's.
    fn caught_up(&self, name: &str, own: &Group) -> Readiness {
        // Replicators make all writes to the bucket of a drill.
        if is_canary(name) {
            return Readiness::CaughtUp { began: 0 };
        }
        let subject = (own.term.clone(), own.switch.as_ref().map(|switch| switch.id));
        let mut subjects = self.subjects.lock();
        let known = subjects.get(name).filter(|(known, _)| *known == subject);
        let began = known.map_or_else(|| self.groups.clock.now_millis(), |(_, began)| *began);
        subjects.insert(name.into(), (subject, began));
        Readiness::CaughtUp { began }
    }

    async fn check_links(&self, buckets: &Patterns, peers: &[String], readiness: Readiness) -> anyhow::Result<()> {
        ensure!(self.has_rules(), "it is still loading its rules");
        let (must_be_empty, began) = match readiness {
            Readiness::CaughtUp { began } => (false, began),
            Readiness::Drained => (true, 0),
        };

        let deadline = Instant::now() + DRAIN_WAIT;
        loop {
            // The scans are read first, so that the measurements include what they have found.
            let scans = self.scans(buckets);
            let outdated = self.request_scans(&scans, began);
            let mut links = self.measure().await;
            for link in &mut links {
                if let Some(scan) = scans.get(&link.bucket) {
                    scanning::discount(link, scan, began);
                }
            }

            let obstacle = peers.iter().find_map(|peer| obstacles::backlog(&links, buckets, peer, must_be_empty));
            if obstacle.is_some() && must_be_empty && Instant::now() < deadline {
                sleep(DRAIN_PAUSE).await;
                continue;
            }
            fail_on_obstacle(obstacle)?;
            ensure!(
                outdated.is_empty(),
                "it is scanning the buckets that have no events ({}); large ones need a longer --timeout",
                some_of(&outdated, ", ")
            );
            return Ok(());
        }
    }

    /// Returns the state of the selected buckets by name, if the site's store is an external one.
    fn scans(&self, buckets: &Patterns) -> BTreeMap<String, ScanReport> {
        let mut all = scans::reports(&*self.groups.store, &self.status.links);
        all.retain(|scan| scan.peer.is_none() && buckets.contains(&scan.bucket) && !is_canary(&scan.bucket));
        all.into_iter().map(|scan| (scan.bucket.clone(), scan)).collect()
    }

    /// Has the buckets scanned that may have unknown changes from before `began`, and returns their names.
    fn request_scans<'a>(&self, scans: &'a BTreeMap<String, ScanReport>, began: u64) -> Vec<&'a str> {
        let Some(store) = self.groups.store.external() else { return Vec::new() };
        let outdated = scans.values().filter(|scan| scanning::is_outdated(scan, began));
        let names = Vec::from_iter(outdated.map(|scan| scan.bucket.as_str()));
        for name in &names {
            store.request_scan(name, began);
        }
        names
    }

    /// Measures all links. Idle ones wait for the store's next list of changed buckets, so that is hurried.
    async fn measure(&self) -> Vec<LinkReport> {
        let mut reports = Box::pin(measured_links::reports(&self.status, &self.elsewhere));
        loop {
            match timeout(DRAIN_PAUSE, &mut reports).await {
                Ok(reports) => return reports,
                Err(_) => drop(self.groups.ask(Request::Wake).await),
            }
        }
    }
}
