//! Runs a drill: performs each step that the state machine in `drill/machine.rs` chooses, locally or at the peer, and
//! feeds the result back. [`DrillRunner`] spawns one task per drill.
//!
//! If the task is cancelled, each site removes the injected fault when its own deadline expires (`participant.rs`).
mod deciding;
mod measure;
mod switching;

use super::client::Client;
use super::participant::Participant;
use super::peer::PEER_TIMEOUT;
use super::site::DrillSite;
use super::{DrillRunner, live, observer, report_directory};
use crate::outbound::drill_registry::{DrillPrefix, LivePart};
use anyhow::{Context, anyhow, bail, ensure};
use isthmus_drill::cost::{Cost, OneWayCost};
use isthmus_drill::endpoint::Extent;
use isthmus_drill::ledger::ClientCounts;
use isthmus_drill::machine::{Event, Found, Machine, Order, Step};
use isthmus_drill::report::trend::Trend;
use isthmus_drill::report::{Report, Verdict};
use isthmus_drill::{Cut, Direction, Fence, Plan, Type, place};
use isthmus_peer::frame::drill::{Act, DrillState};
use isthmus_report::lateness::Judged;
use isthmus_report::verification::Outcome;
use isthmus_report::{LinkReport, LinkState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// How long the client writes before the fault, so that there is a lag to compare with.
const BASELINE: Duration = Duration::from_secs(3);
/// How long the canary's links may take to start.
const LINK_START_TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer than planned a fault lasts if the drill fails to remove it.
const FAULT_SPARE: Duration = Duration::from_secs(10);
/// How long the direction that is not cut may take to send everything. Less than [`FAULT_SPARE`], so that the cut is
/// still in place.
const UNCUT_DIRECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// Time between two checks of what is waited for.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// If a live drill ends before it has caught up, what still waits gets this long to be sent.
const SETTLES: Duration = Duration::from_secs(5);
/// How long the peer may take to remove the drill's canary bucket or test objects.
const PEER_CLEANUP_TIMEOUT: Duration = Duration::from_secs(40);
/// The step that ends the fault at the peer.
const LIFT: Act = Act::Fault { cut: Cut::NONE, is_fenced: false, ttl_millis: 0 };

/// The driver of a running drill at the site that initiated it.
pub(super) struct Conductor {
    runner: Arc<DrillRunner>,
    site: Arc<DrillSite>,
    participant: Arc<Participant>,
    plan: Plan,
    extent: Extent,
    switching: Option<switching::Switching>,
    machine: Machine,
    show: watch::Sender<Report>,
    client: Option<Client>,
    /// The SLO counters of the drill's links before the fault, at this site and at the peer.
    before: Option<[Option<Judged>; 2]>,
    /// The fault's impact on the replication SLO, once that has been counted.
    cost: Option<Cost>,
}

impl Conductor {
    /// Creates the driver of `plan`, which publishes its progress in `show`.
    pub(super) fn new(runner: Arc<DrillRunner>, plan: Plan, extent: Extent, show: watch::Sender<Report>) -> Self {
        let machine = Machine::new(plan.clone());
        let (site, participant) = (runner.site.clone(), runner.participant.clone());
        let (switching, client, before, cost) = Default::default();
        Conductor { runner, site, participant, machine, plan, extent, switching, show, client, before, cost }
    }

    /// Performs all steps of the drill, and saves its report. Cancelling `abort` skips to the cleanup.
    pub(super) async fn run(mut self, abort: CancellationToken) {
        let deadline = Instant::now() + Duration::from_millis(self.plan.deadline_millis);
        let kind = self.plan.kind.name();
        tracing::info!(drill = self.plan.id, peer = self.plan.peer, kind, "Drill started.");
        self.save_as_interrupted().await;

        let mut order = self.machine.step(self.now(), Event::Begin);
        let mut is_refused = false;
        while let Order::Do(step) = order {
            let (machine, counted) = (self.machine.clone(), self.counted());
            self.show.send_modify(|report| report.show(&machine, counted));
            self.site.shared.metrics.drills_at(&self.plan, step);
            let may_stop = step != Step::CleanUp;
            let event = tokio::select! {
                done = self.perform(step) => match done {
                    Ok(found) => Event::Done(found),
                    Err(why) => {
                        is_refused |= why.is::<switching::Refusal>();
                        Event::Failed(why.to_string())
                    }
                },
                () = abort.cancelled(), if may_stop => Event::Abort,
                () = sleep_until(deadline), if may_stop => Event::Deadline,
            };
            order = self.machine.step(self.now(), event);
        }
        let now = self.now();
        let mut report = self.show.borrow().clone();
        report.conclude(&self.machine, self.counted(), self.extent, self.runner.client_view(), now);
        if is_refused {
            report = Report::refused(report.plan, &report.site, now, report.reason.unwrap_or_default());
        }
        report.cost = self.cost;
        report.trend = Trend::of(&report, &self.runner.reports().await);
        if let (Some(directory), saved) = (self.runner.directory.get().cloned(), report.clone())
            && let Ok(Err(e)) = tokio::task::spawn_blocking(move || report_directory::keep(&directory, &saved)).await
        {
            tracing::warn!(drill = self.plan.id, error = %e, "Cannot save the drill report; it is available only until this process exits.");
        }
        self.runner.publish(&report);
        let (verdict, reason) = (report.verdict.word(), report.reason.clone());
        match report.verdict {
            Verdict::Pass => tracing::info!(drill = self.plan.id, verdict, "Drill finished."),
            _ => tracing::warn!(drill = self.plan.id, verdict, reason, "Drill finished."),
        }
        let has_failed = report.verdict == Verdict::Fail;
        self.show.send_replace(report);

        // A peer that has died during the drill learns of its end when it returns, and can then take part in the next one.
        if has_failed {
            _ = self.ask_peer(Act::End, deadline.saturating_duration_since(Instant::now())).await;
        }
    }

    /// Saves the report that the next start publishes if this process ends before the drill does.
    async fn save_as_interrupted(&self) {
        let Some(directory) = self.runner.directory.get().cloned() else { return };
        let mut report = self.show.borrow().clone();
        report.verdict = Verdict::Fail;
        report.reason = Some(format!("site {} stopped during the drill", report.site));
        report.left_to_a_person = Vec::from_iter(self.remedy_for_roles());

        if let Ok(Err(e)) = tokio::task::spawn_blocking(move || report_directory::begin(&directory, &report)).await {
            tracing::warn!(drill = self.plan.id, error = %e, "Cannot record the start of the drill.");
        }
    }

    fn now(&self) -> u64 {
        self.site.shared.clock.now_millis()
    }

    fn counted(&self) -> ClientCounts {
        self.client.as_ref().map(|c| c.ledger().counted()).unwrap_or_default()
    }

    async fn ask_peer(&self, act: Act, limit: Duration) -> anyhow::Result<DrillState> {
        self.site.ask_peer(&self.plan, act, limit).await
    }

    async fn perform(&mut self, step: Step) -> anyhow::Result<Found> {
        match step {
            Step::Prepare if self.plan.is_live() => {
                self.plan_for_options();
                self.prepare_live().await
            }
            Step::Prepare => {
                self.prepare_canary().await?;
                self.prepare_roles().await.map(|()| Found::Nothing)
            }
            Step::Baseline => {
                self.client = Some(Client::start(&self.site, &self.plan));
                sleep(BASELINE).await;
                ensure!(self.counted().puts > 0, "none of the drill's test writes succeeded");
                self.before = Some(self.states_at_both_sites().await.map(|state| state.judged));
                Ok(Found::Nothing)
            }
            Step::Cut => self.cut().await,
            Step::Fence => self.fence().await,
            Step::Drain => self.drain().await,
            Step::Takeover => {
                self.force().await?;
                self.move_roles_away().await?;
                self.take_over().await
            }
            Step::Measure => self.measure().await,
            Step::Hold => self.hold().await,
            Step::FailBack => self.fail_back().await,
            Step::Heal => self.heal().await,
            Step::CatchUp => {
                self.wait_until_drained(true).await?;
                self.move_roles_back().await.map(|()| Found::Nothing)
            }
            Step::Verify => {
                self.count_cost().await;
                self.verify().await
            }
            Step::CleanUp => {
                let returned = Box::pin(self.return_roles()).await;
                returned.and(self.clean_up().await)
            }
        }
    }

    /// Has both sites find the links of the drill; nothing is changed yet.
    async fn prepare_live(&self) -> anyhow::Result<Found> {
        let (id, peer, ttl_millis) = (&self.plan.id, &self.plan.peer, self.plan.deadline_millis);
        let own = live::named_links(&self.site, &self.plan)?;
        let links: Vec<_> = own.iter().map(|own| own.live_link.clone()).collect();
        let places: Vec<_> =
            links.iter().map(|l| DrillPrefix { bucket: l.from.clone(), prefix: place(&l.prefix, id) }).collect();
        let back = self.ask_peer(Act::Stage { ttl_millis, links }, PEER_TIMEOUT).await?.links;
        let doc = self.site.connections.get(peer).map(|handle| handle.doc.clone());
        let doc = doc.with_context(|| format!("Peer {peer} is no longer active"))?;
        for link in &back {
            live::accepts(&self.site, &doc, id, link).await?;
        }
        let incoming = back.into_iter().map(|link| link.link).collect();
        let live = LivePart { links: own.into_iter().map(|own| own.drilled).collect(), incoming, places };
        self.participant.stage(id, peer, Duration::from_millis(ttl_millis), true, live).await?;
        self.check_cut().await.map_err(|why| switching::Refusal::Outage(why.to_string()))?;
        Ok(Found::Nothing)
    }

    /// Checks that the site which is to have the clients accepts writes during the cut.
    async fn check_cut(&self) -> anyhow::Result<()> {
        let (id, cut) = (&self.plan.id, self.plan.direction.cut());
        let keeps_clients = live::has_roles(&self.site, id);
        let is_cut_off = if keeps_clients { cut.outbound } else { cut.inbound };
        if self.plan.kind == Type::Switchover || !is_cut_off {
            return Ok(());
        }
        if keeps_clients {
            return live::check_writable_alone(&self.site, id);
        }
        let trial = Act::Fault { cut: cut.mirrored(), is_fenced: false, ttl_millis: 0 };
        self.ask_peer(trial, PEER_TIMEOUT).await.map(drop)
    }

    async fn prepare_canary(&self) -> anyhow::Result<Found> {
        let (id, peer) = (&self.plan.id, &self.plan.peer);
        let ttl = Duration::from_millis(self.plan.deadline_millis);
        let made = self.participant.make_canary(id, peer, ttl, true).await;
        made.map_err(|e| anyhow!("cannot create the canary bucket at this site: {e}"))?;
        let ttl_millis = self.plan.deadline_millis;
        self.ask_peer(Act::Prepare { ttl_millis }, PEER_TIMEOUT).await?;
        let up = async {
            while observer::link_reports(&self.site, &self.plan.id)
                .is_none_or(|all| all.iter().any(|s| s.state() != LinkState::Live || s.lag_seconds.is_none()))
                || self.ask_peer(Act::Look, PEER_TIMEOUT).await?.backlog_versions.is_none()
            {
                sleep(CHECK_EVERY).await;
            }
            Ok(())
        };
        let late = |_| anyhow!("the links of the canary bucket did not start within 30s");
        timeout(LINK_START_TIMEOUT, up).await.map_err(late)?.map(|()| Found::Nothing)
    }

    fn shown_lag_millis(&self) -> Option<u64> {
        // The lag at the last measurement, which is the one that was shown.
        let lag = |shown: &LinkReport| {
            let at = shown.oldest_pending.map_or(0, |since| shown.measured_at.saturating_sub(since));
            shown.lag_seconds.map(|_| at)
        };
        let lags: Option<Vec<_>> = observer::link_reports(&self.site, &self.plan.id)?.iter().map(lag).collect();
        lags?.into_iter().max()
    }

    fn fault_ttl(&self) -> Duration {
        Duration::from_millis(self.plan.duration_millis) + FAULT_SPARE
    }

    async fn cut(&self) -> anyhow::Result<Found> {
        let cut = self.plan.direction.cut();
        let fence = if self.plan.kind == Type::SiteLoss { Fence::All } else { Fence::None };
        let ttl = self.fault_ttl();
        let (at, shown_lag_millis) = (self.now(), self.shown_lag_millis());
        self.participant.inject(&self.plan.id, cut, fence, ttl).await?;
        let ttl_millis = ttl.as_millis() as u64;
        self.ask_peer(Act::Fault { cut: cut.mirrored(), is_fenced: false, ttl_millis }, PEER_TIMEOUT).await?;
        Ok(Found::Fault { at, shown_lag_millis })
    }

    async fn fence(&mut self) -> anyhow::Result<Found> {
        let (at, shown_lag_millis) = (self.now(), self.shown_lag_millis());
        if self.plan.is_live() {
            // Both sites are active, so a fence stands for the move of the clients. Draining takes an unknown time.
            let ttl = Duration::from_millis(self.plan.deadline_millis);
            self.participant.inject(&self.plan.id, Cut::NONE, Fence::Writes, ttl).await?;
        }
        self.start_switch(Some(self.plan.peer.clone())).await?;
        Ok(Found::Fault { at, shown_lag_millis })
    }

    /// Returns the state of the drill's links at this site and at the peer. That of a peer that does not answer is empty.
    async fn states_at_both_sites(&self) -> [DrillState; 2] {
        let there = self.ask_peer(Act::Look, SETTLES).await.unwrap_or_default();
        [observer::state(&self.site, &self.plan.id).await, there]
    }

    /// Counts what the fault has cost in service level so far; does nothing if there was no fault yet.
    async fn count_cost(&mut self) {
        let (Some([before_here, before_there]), Some(_)) = (self.before, self.machine.figures.fault_at) else { return };
        let [here, there] = self.states_at_both_sites().await;
        let way = |before: Option<Judged>, after: Option<Judged>| OneWayCost::between(before?, after?);
        let longest = here.longest_wait_millis.zip(there.longest_wait_millis).map(|(a, b)| a.max(b));
        self.cost = Some(Cost::new(way(before_here, here.judged), way(before_there, there.judged), longest));
    }

    /// Waits until new measurements show no backlog from this site and, with `both`, none from the peer. If real
    /// clients keep writing, it waits only for what existed at the time of the call.
    async fn wait_until_drained(&self, both: bool) -> anyhow::Result<()> {
        if self.plan.is_live() || self.extent != Extent::Plan {
            let began = Instant::now();
            self.replicated_since(began, Side::Here).await?;
            return if both { self.replicated_since(began, Side::There).await } else { Ok(()) };
        }
        loop {
            let here = observer::state(&self.site, &self.plan.id).await;
            let there = match both {
                true => self.ask_peer(Act::Look, PEER_TIMEOUT).await?.backlog_versions,
                false => Some(0),
            };
            if (here.backlog_versions, there) == (Some(0), Some(0)) {
                return Ok(());
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Waits until the links of one side have sent everything that existed at `moment`.
    async fn replicated_since(&self, moment: Instant, side: Side) -> anyhow::Result<()> {
        loop {
            let passed = moment.elapsed();
            let state = match side {
                Side::Here => observer::state(&self.site, &self.plan.id).await,
                Side::There => self.ask_peer(Act::Look, PEER_TIMEOUT).await?,
            };
            // The measurement was made after the question, so nothing from before `moment` is still under way.
            if state.lag_millis.is_some_and(|lag| u128::from(lag) <= passed.as_millis()) {
                return Ok(());
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Waits until everything is at the peer, for as long as the plan allows.
    async fn drain(&mut self) -> anyhow::Result<Found> {
        let most = Duration::from_millis(self.plan.drain_millis.unwrap_or(self.plan.deadline_millis));
        let drained =
            async { if self.plan.is_live() { self.wait_until_drained(false).await } else { self.switched().await } };
        timeout(most, drained).await.map_err(|_| anyhow!("the backlog did not drain within {most:?}"))??;
        // A switch accepts writes while it checks the sites, so the downtime begins with the last one.
        let last_write = self.client.as_ref().and_then(|client| client.ledger().last_acked_at());
        self.machine.figures.fault_at = self.machine.figures.fault_at.max(last_write);
        Ok(Found::Nothing)
    }

    async fn take_over(&self) -> anyhow::Result<Found> {
        for number in 0.. {
            if self.probe(number).await {
                return Ok(Found::Served { at: self.now() });
            }
            sleep(CHECK_EVERY).await;
        }
        unreachable!("the drill deadline cancels this loop")
    }

    /// Probes the site that should have the clients now, and returns whether it served them.
    async fn probe(&self, number: u64) -> bool {
        let key = format!("probes/{:?}/{number:06}", self.machine.current());
        if self.plan.is_live() && live::has_roles(&self.site, &self.plan.id) {
            return self.participant.probe(&self.plan.id, &key).await.is_ok();
        }
        let served = self.ask_peer(Act::Probe { key }, PEER_TIMEOUT).await.is_ok();
        if let Some(client) = &self.client {
            client.ledger().count(|c| if served { c.served_there += 1 } else { c.not_served_there += 1 });
        }
        served
    }

    /// Lets the fault last while the peer serves. If it stops serving, that time counts towards the RTO.
    async fn hold(&mut self) -> anyhow::Result<Found> {
        let began = self.machine.figures.fault_at.unwrap_or_else(|| self.now());
        // A planned switch counts from here on, since draining took an unknown time.
        let began = if self.plan.kind.is_planned() { self.now() } else { began };
        let until = began + self.plan.duration_millis;
        let mut served_at = Instant::now();
        for number in 0.. {
            let left = until.saturating_sub(self.now());
            if left == 0 {
                break;
            }
            self.participant.check_fence(&self.plan.id)?;
            if self.probe(number).await {
                served_at = Instant::now();
            } else if let Some(rto) = &mut self.machine.figures.rto_seconds {
                *rto = rto.max(served_at.elapsed().as_secs_f64());
            }
            sleep(Duration::from_millis(left.min(self.plan.probe_every_millis()))).await;
        }
        Ok(Found::Held { other_way_millis: self.other_way().await? })
    }

    /// How long the direction that is not cut takes to send everything that exists now; `None` if both are cut.
    async fn other_way(&self) -> anyhow::Result<Option<u64>> {
        let side = match self.plan.direction {
            Direction::Both => return Ok(None),
            Direction::Outbound => Side::There,
            Direction::Inbound => Side::Here,
        };
        let began = Instant::now();
        let late = |_| {
            anyhow!("the {} partition also stopped replication in the opposite direction", self.plan.direction.name())
        };
        timeout(UNCUT_DIRECTION_TIMEOUT, self.replicated_since(began, side)).await.map_err(late)??;
        Ok(Some(began.elapsed().as_millis() as u64))
    }

    async fn fail_back(&mut self) -> anyhow::Result<Found> {
        let began = self.now();
        if self.plan.is_live() {
            let ttl_millis = self.plan.deadline_millis;
            self.ask_peer(Act::Fault { cut: Cut::NONE, is_fenced: true, ttl_millis }, PEER_TIMEOUT).await?;
            self.wait_until_drained(true).await?;
            self.move_roles_back().await?;
            self.lift_here().await?;
        } else {
            self.start_switch(Some(self.site.site_id.clone())).await?;
            self.switched().await?;
        }
        self.participant.probe(&self.plan.id, "probes/here").await?;
        Ok(Found::ServedHere { millis: self.now().saturating_sub(began) })
    }

    async fn heal(&self) -> anyhow::Result<Found> {
        self.lift_here().await?;
        self.ask_peer(LIFT, PEER_TIMEOUT).await?;
        self.await_client().await?;
        if let Some(client) = &self.client {
            client.stop();
            client.wait_for_started_writes().await;
        }
        Ok(Found::Nothing)
    }

    /// Lifts the fault here, and fails unless its fence has held. A fence that cannot be lifted ends by its own deadline.
    async fn lift_here(&self) -> anyhow::Result<()> {
        if self.site.drills.with_part(&self.plan.id, |part| part.is_ending) != Some(false) {
            return Ok(());
        }
        self.participant.inject(&self.plan.id, Cut::NONE, Fence::None, Duration::ZERO).await
    }

    async fn verify(&self) -> anyhow::Result<Found> {
        observer::compare(&self.site, &self.plan.id)?;
        self.ask_peer(Act::Verify, PEER_TIMEOUT).await?;
        let (here, there) = loop {
            let here = observer::state(&self.site, &self.plan.id).await;
            let there = self.ask_peer(Act::Look, PEER_TIMEOUT).await?;
            let runs = |state: &DrillState| state.verdict.as_deref().map(Outcome::of) == Some(Outcome::Running);
            if !runs(&here) && !runs(&there) {
                break (here, there);
            }
            sleep(CHECK_EVERY).await;
        };
        for (state, whose) in [(&here, "from this site"), (&there, "from the peer")] {
            let outcome = state.verdict.as_deref().map(Outcome::of);
            if !matches!(outcome, Some(Outcome::Equal | Outcome::Archived | Outcome::Different | Outcome::Behind)) {
                let verdict = state.verdict.as_deref().unwrap_or("none");
                bail!("the comparison {whose} was inconclusive: {verdict}");
            }
        }
        let versions = here.versions + there.versions;
        let conflicts = if self.plan.is_live() { Some(self.conflicts().await?) } else { None };
        Ok(Found::Compared { there: here.differences, here: there.differences, versions, conflicts })
    }

    /// Removes what the drill made. A canary goes at the peer first, so that nothing is sent to a missing bucket.
    /// What a live drill wrote goes first where it was written, so that no copy arrives afterwards.
    async fn clean_up(&mut self) -> anyhow::Result<Found> {
        if let Some(client) = &self.client {
            client.stop();
        }
        if let Err(why) = self.lift_here().await {
            tracing::warn!(
                drill = self.plan.id,
                why = why.to_string(),
                "A drill's injected fault did not end cleanly; whatever remains of it will expire at its deadline."
            );
        }
        let places = if self.plan.is_live() { self.site.drills.places(&self.plan.id) } else { Vec::new() };
        let mut cleared = Ok(());
        if !places.is_empty() {
            // The fault ends there by itself as well. What waited for that is sent before anything is removed.
            if self.ask_peer(LIFT, SETTLES).await.is_ok() {
                _ = timeout(SETTLES, self.wait_until_drained(true)).await;
            }
            // The report names a role that has not come back.
            _ = self.move_roles_back().await;
            if self.cost.is_none() {
                self.count_cost().await;
            }
            let result = self.participant.clear_places(&places).await;
            cleared = result.map_err(|e| anyhow!("cannot remove the drill's test objects at this site: {e}"));
        }
        let there = async {
            while !self.ask_peer(Act::End, PEER_TIMEOUT).await?.is_gone {
                sleep(CHECK_EVERY).await;
            }
            Ok(())
        };
        let there = timeout(PEER_CLEANUP_TIMEOUT, there)
            .await
            .unwrap_or_else(|_| Err(anyhow!("the peer has not finished cleaning up")));
        let here =
            self.participant.remove_part(&self.plan.id).await.map_err(|e| anyhow!("cleanup failed at this site: {e}"));
        cleared.and(there).and(here)?;
        if places.is_empty() {
            return Ok(Found::Nothing);
        }
        Ok(Found::Left { versions: self.participant.count_remaining_versions(&places).await? })
    }
}

/// The site whose links are checked.
#[derive(Clone, Copy, Debug)]
enum Side {
    Here,
    There,
}
