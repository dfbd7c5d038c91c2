//! Simulates the rule options `conditionalWrites` and `synchronous`, with real replicators and the real store on in-memory
//! drives. A crash of a site is a power cut for both.
//!
//! - [`handovers`] moves the deciding site by commands and by resource changes, during the faults of `wire/storm.rs`.
//! - [`automatic`] names no deciding site, and lets the role follow the clients.
//! - [`synchronous`] does the same with `synchronous`, and in some seeds without a deciding site.
//! - [`takeover`] loses the deciding site of a synchronous pair, and takes over by force.
//!
//! `client` checks each response at once: a winner reads its write, and enough peers have a synchronous one. After the faults,
//! a conditional write must succeed at every site, and the sites must converge. `linearizable` then checks the `history`.
mod client;
mod drive;
mod history;
mod linearizable;
mod site;

use super::ground::{Ground, SITES};
use super::net::WorldClock;
use super::rng::Rng;
use super::storm::{self, Act, Storm};
use super::{CONVERGE_MAX, Failure, LOOK_EVERY, Log, Options, Report, locked, oracle};
use client::{CONDITIONAL_KEYS, Client, PLAIN_KEYS};
use history::{History, Moment, Write};
use linearizable::Stored;
use site::{AUTOMATIC, Command, Peers, RuleOptions, Site};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_model::version::{Birth, Version, VersionId};
use storage_object::coordination::RoleView;
use turmoil::Sim;

/// How long the stores get to learn their options before clients write. Until then a store decides for itself.
const STARTUP: Duration = Duration::from_secs(1);
/// How long a fault-free network may take to bring progress. The claims of a crashed process end after 15 s, and a link
/// pauses between its attempts to connect.
const PROGRESS_MAX: Duration = Duration::from_mins(1);
/// The largest difference between the sites' clocks, in milliseconds.
const SKEW_MAX_MS: u64 = 1_500;

/// What the simulation and the clients on its hosts share.
struct World {
    sites: Vec<Arc<Site>>,
    history: Mutex<History>,
}

impl World {
    /// Starts or stops the requests of all clients.
    fn set_clients(&self, write: bool) {
        self.sites.iter().for_each(|site| site.clients_write.store(write, Ordering::Relaxed));
    }

    /// Runs a site's process until it is asked to stop.
    async fn live(self: Arc<Self>, site: Arc<Site>) -> turmoil::Result {
        let objects = site.open_store().await?;
        let client = |is_conditional| Client::new(&self, &site, &objects).run(is_conditional);
        let contenders = if site.options().deciding_site.is_some() { 2 } else { 0 };
        let clients = futures::future::join_all((0..contenders).map(|_| client(true)).chain([client(false)]));
        tokio::select! {
            ended = site.replicate(objects.clone()) => ended,
            _ = futures::future::join(clients, site.operate(&objects, &self.history)) => Ok(()),
        }
    }
}

/// A step of a handover. Sites are given by their index.
#[derive(Clone, Copy, Debug)]
enum Move {
    /// A command at the first site moves the role to the second.
    Command(usize, usize),
    /// The resources of the first site name the second from now on.
    Resources(usize, usize),
    /// A fault that is aimed at the handover, or its end.
    Fault(Act),
}

/// One run.
struct Run {
    sim: Sim<'static>,
    world: Arc<World>,
    rng: Rng,
    /// Reads the drives between two steps of the simulation.
    reader: tokio::runtime::Runtime,
}

/// Runs one seed with a deciding site that moves.
///
/// # Errors
/// What did not hold.
pub fn handovers(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    simulate(options, "wire_handovers_replay", |mut rng| {
        let count = 2 + (options.seed % 2) as usize;
        let deciding_site = Some(SITES[rng.range(0, count as u64) as usize]);
        let mut run = Run::start(ground, rng, count, RuleOptions { deciding_site, synchronous: None })?;
        run.storm(options.storm)?;
        run.hand_over_in_the_calm()?;
        run.finish(linearizable::check)
    })
}

/// Runs one seed in which the first conditional writes claim the role, and it later follows the clients.
///
/// # Errors
/// What did not hold.
pub fn automatic(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    simulate(options, "wire_automatic_replay", |rng| {
        let count = 2 + (options.seed % 2) as usize;
        let mut run =
            Run::start(ground, rng, count, RuleOptions { deciding_site: Some(AUTOMATIC), synchronous: None })?;
        run.storm(options.storm)?;
        run.follow_clients()?;
        run.finish(linearizable::check)
    })
}

/// Runs one seed with synchronous replication.
///
/// # Errors
/// What did not hold.
pub fn synchronous(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    simulate(options, "wire_synchronous_replay", |mut rng| {
        let (count, peers) = [(3, Peers::One), (3, Peers::All), (2, Peers::One)][(options.seed % 3) as usize];
        let deciding_site = (options.seed % 4 != 3).then(|| SITES[rng.range(0, count as u64) as usize]);
        let mut run = Run::start(ground, rng, count, RuleOptions { deciding_site, synchronous: Some(peers) })?;
        run.storm(options.storm)?;
        run.finish(linearizable::check)
    })
}

/// Runs one seed with a forced takeover between two sites that replicate synchronously.
///
/// # Errors
/// What did not hold.
pub fn takeover(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    simulate(options, "wire_takeover_replay", |rng| {
        let rule = RuleOptions { deciding_site: Some(SITES[0]), synchronous: Some(Peers::One) };
        let mut run = Run::start(ground, rng, 2, rule)?;
        let forced = run.take_over(options.seed)?;
        let report = run.finish(linearizable::check_acknowledged)?;
        run.check_fenced(forced)?;
        Ok(report)
    })
}

/// Runs a scenario with its log captured. `test` is the test that repeats the seed.
fn simulate(
    options: &Options,
    test: &'static str,
    scenario: impl FnOnce(Rng) -> Result<Report, String>,
) -> Result<Report, Failure> {
    super::set_up(options);
    let log = Log::default();
    let _hearing = log.listen();
    let checked = scenario(Rng::new(options.seed ^ 0xdec1de)).and_then(|report| match log.violations().as_slice() {
        [] => Ok(report),
        wrong => Err(format!("said between honest sites:\n{}", wrong.join("\n"))),
    });
    checked.map_err(|what| Failure { options: *options, test, what, log: log.last() })
}

impl Run {
    /// Starts the sites and their clients.
    fn start(ground: &Ground, mut rng: Rng, count: usize, rule: RuleOptions) -> Result<Run, String> {
        let began = super::real_now();
        let mut sim = super::network(&mut rng, began, 1024);
        let mut sites = Vec::new();
        for name in &SITES[..count] {
            let clock = Arc::new(WorldClock { began: began + rng.range(0, SKEW_MAX_MS) });
            let site = Site::new(ground, count, name, clock, Rng::new(rng.bits()))?;
            site.configure(rule)?;
            sites.push(site);
        }
        let world = Arc::new(World { sites, history: Mutex::default() });
        for site in &world.sites {
            let (world, site) = (world.clone(), site.clone());
            sim.host(site.name, move || world.clone().live(site.clone()));
        }
        let reader = tokio::runtime::Builder::new_current_thread().build().map_err(|error| error.to_string())?;
        let mut run = Run { sim, world, rng, reader };
        run.pass(STARTUP)?;
        run.world.set_clients(true);
        Ok(run)
    }

    /// Advances by one step, and fails as soon as a client has found something wrong.
    fn step(&mut self) -> Result<(), String> {
        super::step(&mut self.sim)?;
        locked(&self.world.history).violations.first().cloned().map_or(Ok(()), Err)
    }

    fn pass(&mut self, time: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    fn pass_between(&mut self, min_ms: u64, max_ms: u64) -> Result<(), String> {
        let millis = self.rng.range(min_ms, max_ms);
        self.pass(Duration::from_millis(millis))
    }

    /// Runs until `is_done`, and fails if that takes too long.
    fn wait_for(&mut self, what: &str, is_done: impl Fn(&World) -> bool) -> Result<(), String> {
        let until = self.sim.elapsed() + PROGRESS_MAX;
        while !is_done(&self.world) {
            if self.sim.elapsed() > until {
                let views: Vec<_> =
                    self.world.sites.iter().map(|site| (site.name, locked(&site.view).clone())).collect();
                return Err(format!("no progress: waited {PROGRESS_MAX:?} for {what}; the sites' views: {views:?}"));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Runs until a conditional write that begins from now on has succeeded at every site.
    fn wait_for_wins(&mut self) -> Result<(), String> {
        let since = locked(&self.world.history).now();
        self.wait_for("a successful conditional write at every site", |world| {
            let history = locked(&world.history);
            let recent = || history.writes.iter().rev().take_while(|write| write.began > since);
            world.sites.iter().all(|site| recent().any(|write| write.site == site.name && write.won().is_some()))
        })
    }

    fn has_deciding_site(&self) -> bool {
        self.world.sites[0].options().deciding_site.is_some()
    }

    /// Plans the steps of the handovers by simulated milliseconds, the last one first. Moves may overlap.
    fn plan_moves(&mut self, lasts_ms: u64) -> Vec<(u64, Move)> {
        let (rng, count) = (&mut self.rng, self.world.sites.len());
        let (mut moves, mut at, mut to) = (Vec::new(), rng.range(2_000, 5_000), 0);
        while at < lasts_ms {
            to = (to + rng.range(1, count as u64) as usize) % count;
            if rng.chance(500) {
                moves.push((at, Move::Command(rng.range(0, count as u64) as usize, to)));
            } else {
                moves.extend((0..count).map(|site| (at + rng.range(0, 3_000), Move::Resources(site, to))));
            }
            if rng.chance(350) {
                let (one, other) = storm::pair(rng, count);
                let (begins, ends) = match rng.range(0, 5) {
                    0 => (Act::Crash(one), Act::Start(one)),
                    1 => (Act::Part(one, other), Act::Heal(one, other)),
                    2 => (Act::Deafen(one, other), Act::Heal(one, other)),
                    _ => (Act::Hold(one, other), Act::Heal(one, other)),
                };
                let from = at + rng.range(0, 1_500);
                moves.extend([(from, Move::Fault(begins)), (from + rng.range(100, 3_000), Move::Fault(ends))]);
            }
            at += rng.range(200, 7_000);
        }
        moves.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        moves
    }

    /// Injects faults and moves the role. The sites' resources may still disagree afterwards.
    fn storm(&mut self, usual: Duration) -> Result<(), String> {
        // A simulated second costs more with the real store, so the faults end earlier than in the other simulations.
        let lasts = usual * 2 / 3;
        let (world, lasts_ms) = (self.world.clone(), lasts.as_millis() as u64);
        let mut storm = Storm::paced(Rng::new(self.rng.bits()), world.sites.len(), lasts_ms, 14_000, 6_000);
        let mut moves = if self.has_deciding_site() { self.plan_moves(lasts_ms) } else { Vec::new() };
        while self.sim.elapsed() < lasts {
            storm.pass(&mut self.sim, &world.sites);
            while let Some((_, step)) = moves.pop_if(|(at, _)| Duration::from_millis(*at) <= self.sim.elapsed()) {
                tracing::info!(at = ?self.sim.elapsed(), ?step, "A step of a handover.");
                match step {
                    Move::Command(at, to) => {
                        *locked(&world.sites[at].command) = Some(Command { to: SITES[to], is_forced: false });
                    }
                    Move::Fault(act) => {
                        locked(&world.history).count(act.name());
                        act.perform(&mut self.sim, &world.sites);
                    }
                    Move::Resources(at, _) if world.sites[at].options().deciding_site == Some(AUTOMATIC) => {}
                    Move::Resources(at, to) => {
                        let site = &world.sites[at];
                        site.configure(RuleOptions { deciding_site: Some(SITES[to]), ..site.options() })?;
                    }
                }
            }
            self.step()?;
        }
        storm.pass(&mut self.sim, &world.sites);
        for (name, times) in storm.happened {
            *locked(&world.history).counts.entry(name).or_default() += times;
        }
        Ok(())
    }

    /// Removes the faults and withdraws the commands. Conditional writes must then succeed at every site.
    fn calm(&mut self) -> Result<(), String> {
        storm::calm(&mut self.sim, &self.world.sites);
        self.world.sites.iter().for_each(|site| *locked(&site.command) = None);
        if self.has_deciding_site() { self.wait_for_wins() } else { Ok(()) }
    }

    /// Checks that the resources of all sites move the role, whatever commands and faults came before. They first name the
    /// site that decides, because resources that a command has overridden move nothing.
    fn hand_over_in_the_calm(&mut self) -> Result<(), String> {
        self.calm()?;
        let world = self.world.clone();
        let decides = |site: &Arc<Site>| locked(&site.view).as_ref().is_some_and(|view| view.is_deciding);
        self.wait_for("a deciding site", |world| world.sites.iter().any(decides))?;
        let first = world.sites.iter().position(decides).unwrap_or_default();
        for named in [first, (first + 1) % world.sites.len()].map(|at| &world.sites[at]) {
            for site in &world.sites {
                site.configure(RuleOptions { deciding_site: Some(named.name), ..site.options() })?;
            }
            let is_settled = |view: &RoleView| view.is_deciding && view.term.iter().all(|it| it.overrides.is_none());
            self.wait_for("a handover by resources", |_| locked(&named.view).as_ref().is_some_and(is_settled))?;
        }
        Ok(())
    }

    /// Checks that the role moves to a site once only its clients write.
    fn follow_clients(&mut self) -> Result<(), String> {
        self.calm()?;
        let world = self.world.clone();
        let decides = |site: &Arc<Site>| locked(&site.view).as_ref().is_some_and(|view| view.is_deciding);
        let writer = world.sites.iter().find(|site| !decides(site)).ok_or("every site decides")?;

        world.set_clients(false);
        writer.clients_write.store(true, Ordering::Relaxed);
        self.wait_for("the role to follow the clients", |_| decides(writer))?;
        world.set_clients(true);
        Ok(())
    }

    /// Cuts off or crashes the first site, which decides, and makes the second take over. Returns when that happened.
    fn take_over(&mut self, seed: u64) -> Result<Moment, String> {
        let world = self.world.clone();
        let (new, rule) = (&world.sites[1], world.sites[1].options());
        self.wait_for_wins()?;
        // Without writes at the old site, the conditions of forwarded writes that arrive late still hold there.
        world.sites[0].clients_write.store(self.rng.chance(400), Ordering::Relaxed);
        self.pass_between(0, 2_000)?;
        let faults = [Act::Part(0, 1), Act::Crash(0), Act::Hold(0, 1), Act::Deafen(0, 1), Act::Deafen(1, 0)];
        let fault = faults[(seed % faults.len() as u64) as usize];
        fault.perform(&mut self.sim, &world.sites);
        locked(&world.history).count(fault.name());
        *locked(&new.command) = Some(Command { to: new.name, is_forced: true });
        self.wait_for("the forced takeover", |_| locked(&new.command).is_none())?;
        let forced = locked(&world.history).now();
        if self.rng.chance(800) {
            // The only peer is lost, so the new site acknowledges writes only without `synchronous`.
            new.configure(RuleOptions { synchronous: None, ..rule })?;
        }
        // The old site closes a stalled connection about 5 s after the takeover. Until then, old requests can still arrive.
        let (away_min_ms, away_max_ms) =
            [(0, 500), (1_500, 4_500), (1_500, 4_500), (4_500, 12_000)][self.rng.range(0, 4) as usize];
        self.pass_between(away_min_ms, away_max_ms)?;
        world.set_clients(true);
        let mut history = locked(&world.history);
        let wins = history.writes.iter().filter(|write| write.ended() > forced && write.won().is_some()).count();
        history.counts.insert("win without the old site", wins as u64);
        Ok(forced)
    }

    /// Checks that the old site decided no write that began after the takeover, and that it follows the new site.
    fn check_fenced(&self, forced: Moment) -> Result<(), String> {
        let (old, history) = (&self.world.sites[0], locked(&self.world.history));
        let mut later = history.writes.iter().filter(|write| write.began > forced);
        if let Some(write) = later.find(|write| write.won().is_some_and(|order| order.origin.as_str() == old.name)) {
            return Err(format!("the old site decided a write after the takeover: {write:?}"));
        }
        let view = locked(&old.view).clone().unwrap_or_default();
        if view.is_deciding || view.term.as_ref().is_none_or(|term| term.takeovers == 0 || term.site == old.name) {
            return Err(format!("the old site is not fenced: {view:?}"));
        }
        Ok(())
    }

    /// Removes the faults, waits for progress and convergence, and checks the history of each key with `check`.
    fn finish(&mut self, check: fn(&[&Write], &[Stored]) -> Result<(), String>) -> Result<Report, String> {
        let world = self.world.clone();
        self.calm()?;
        world.set_clients(false);
        let held = self.converge()?;
        let mut history = locked(&world.history);
        for key in CONDITIONAL_KEYS {
            let births =
                held.values().filter(|version| version.key == key).filter_map(|version| version.birth.as_ref());
            let stored = |birth: &Birth| Stored {
                order: birth.order.clone(),
                object: client::write_of(birth).map(|write| (birth.etag.clone(), write)),
            };
            let mut versions: Vec<Stored> = births.map(stored).collect();
            versions.sort_by(|a, b| a.order.cmp(&b.order));
            let writes: Vec<_> = history.writes.iter().filter(|write| write.key == key).collect();
            check(&writes, &versions)?;
            let unacknowledged = versions.len() - writes.iter().filter(|write| write.won().is_some()).count();
            *history.counts.entry("unacknowledged version").or_default() += unacknowledged as u64;
        }
        history.count_moves();
        Ok(Report {
            acked: history.writes.iter().filter(|write| write.won().is_some()).count() as u64,
            received: held.len() as u64,
            connections: world
                .sites
                .iter()
                .map(|site| site.launcher.counters.connections.load(Ordering::Relaxed))
                .sum(),
            broken: world.sites.iter().map(|site| site.launcher.caller.broken.load(Ordering::Relaxed)).sum(),
            simulated: self.sim.elapsed(),
            happened: history.counts.clone(),
            ..Report::default()
        })
    }

    /// Reads the part of every version at a site that must be the same at all sites.
    fn held(&self, site: &Site) -> Result<BTreeMap<VersionId, Version>, String> {
        let mut all = BTreeMap::new();
        for key in CONDITIONAL_KEYS.into_iter().chain(PLAIN_KEYS) {
            let versions = self.reader.block_on(site.stored(key))?;
            all.extend(versions.into_iter().map(|(id, version)| (id, oracle::comparable_part(&version))));
        }
        Ok(all)
    }

    /// Runs until all sites hold the same versions, and returns them.
    fn converge(&mut self) -> Result<BTreeMap<VersionId, Version>, String> {
        let until = self.sim.elapsed() + CONVERGE_MAX;
        loop {
            (0..LOOK_EVERY).try_for_each(|_| self.step())?;
            let mut all = self.world.sites.iter().map(|site| self.held(site)).collect::<Result<Vec<_>, _>>()?;
            let hash = |held: &BTreeMap<VersionId, Version>, id: &VersionId| held.get(id).map(Version::state_hash);
            let differs = |id: &VersionId| all.windows(2).any(|two| hash(&two[0], id) != hash(&two[1], id));
            let Some(id) = all.iter().flat_map(BTreeMap::keys).copied().find(differs) else {
                return Ok(all.swap_remove(0));
            };
            if self.sim.elapsed() > until {
                let held: Vec<_> = all.iter().map(|held| held.get(&id)).collect();
                return Err(format!("the sites differ after {CONVERGE_MAX:?} without faults: {held:?}"));
            }
        }
    }
}
