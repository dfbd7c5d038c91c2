//! Random faults and takeovers under load. A seed reproduces the choices of a run, but not its timing.
//!
//! `TAKEOVER_SEEDS=100` runs more seeds, and `SEED=7` runs one. Even seeds have one drive per node, and odd seeds two.
//! Seeds 2 and 3 of every four have the lowest parity. Seeds 4 to 7 of every eight have three nodes,
//! and seed 6 has four drives on each.
mod pools;

use crate::client::{Key, LARGE, SMALL, UNVERSIONED, VERSIONED};
use crate::cluster::{Cluster, Server};
use crate::network::{Path, Step};
use crate::{DEADLINE, Verdict, simulate, within};
use futures::FutureExt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_cluster::Layout;
use storage_drive::interface::DriveMirror;
use storage_object::Collector;
use storage_test_support::Dice;
use storage_test_support::memory::{Loss, MemoryDisk};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const KEYS: [Key; 4] = [(VERSIONED, "a"), (VERSIONED, "b"), (UNVERSIONED, "c"), (UNVERSIONED, "d")];
const USUAL_SEEDS: [u64; 4] = [0, 1, 2, 5];
const SHORT_TERMS: usize = 24;
const ROUNDS: usize = 3;
const FAULTS_PER_ROUND: usize = 20;
const REQUESTS_PER_FAULT: usize = 6;
/// A node without a primary replaces its object layer after this time. Changes to the pool map rely on that.
const READER_AGE_MAX: Duration = Duration::from_secs(1);

struct Simulation {
    rng: Dice,
    cluster: Cluster,
    /// The primaries and read-only nodes of this round, oldest first.
    servers: Arc<Mutex<Vec<Arc<Server>>>>,
    /// Stop the takeovers and workers of this round.
    tasks: Vec<CancellationToken>,
    /// The node that has last tried to take over.
    leader: usize,
}

impl Simulation {
    fn any_node(&mut self) -> usize {
        self.rng.roll(self.cluster.layout.nodes)
    }

    /// Starts a request, usually on the latest primary.
    fn request(&mut self, keys: &[Key]) {
        let (kind, key, choice) = (self.rng.roll(12), self.rng.pick(keys), self.rng.roll(300));
        let size = if self.rng.roll(60) == 0 { LARGE } else { SMALL };
        let limit = Duration::from_millis(self.rng.pick(&[3, 50, 2_000, 2_000, 2_000]));
        let mut servers = self.servers.lock().unwrap();
        let has_pools = self.cluster.bays.len() > self.cluster.layout.drives();
        let is_expired =
            |server: &Server| server.drives.term.epoch.is_none() && server.created.elapsed() > READER_AGE_MAX;
        servers.retain(|server| !(server.stop.is_cancelled() || has_pools && is_expired(server)));
        let latest = servers.iter().max_by_key(|server| server.drives.term.epoch);
        let Some(server) = latest.map(|latest| if choice < 100 { &servers[choice % servers.len()] } else { latest })
        else {
            return;
        };
        let (clients, objects) = (self.cluster.clients.clone(), server.objects.clone());
        let is_primary = server.drives.term.epoch.is_some();
        let request = async move {
            match kind {
                0..=2 if is_primary => _ = clients.put(&objects, key, size, None).await,
                3..=6 if is_primary => {
                    if let Ok(found) = clients.get(&objects, key).await {
                        clients.put(&objects, key, size, Some(found)).await;
                    }
                }
                7 if is_primary => clients.delete(&objects, key).await,
                8 if is_primary => clients.follow(&objects).await,
                9 if is_primary && choice.is_multiple_of(3) => {
                    drop(Collector::with_grace(objects, Duration::ZERO).collect().boxed().await)
                }
                _ => drop(clients.get(&objects, key).await),
            }
        };
        self.cluster.spawn(server.node, &server.stop, timeout(limit, request).map(drop).boxed());
    }

    /// Lets a node take over or attach the drives for reading, in the background.
    async fn add_server(&mut self, node: usize, is_primary: bool) {
        self.cluster.start(node).await;
        let fence = is_primary.then(|| self.cluster.next_fence(node));
        let (serving, servers) = (self.cluster.serve(node, node, fence), self.servers.clone());
        let work = async move {
            let Some(server) = serving.await else { return };
            servers.lock().unwrap().push(server.clone());
            if is_primary {
                server.workers().await;
            }
        };
        let stop = self.cluster.power(node).child_token();
        self.cluster.spawn(node, &stop, work.boxed());
        self.tasks.push(stop);
        if is_primary {
            self.leader = node;
        }
    }

    fn power_cut(&mut self, node: usize) {
        let torn = Loss::Torn { sector_bytes: 512, seed: self.rng.roll(1 << 20) as u64 };
        self.cluster.power_cut(node, self.rng.pick(&[Loss::All, Loss::None, torn]));
    }

    async fn inject_fault(&mut self) {
        let (network, leader) = (self.cluster.network.clone(), self.leader);
        let (node, other) = (self.any_node(), self.any_node());
        let (from, to) = self.rng.pick(&[(leader, node), (node, leader), (node, other)]);
        let delay = Duration::from_millis(1 << self.rng.roll(7));
        let step = self.rng.pick(&[Step::Accept, Step::Accept, Step::Ack, Step::Mark, Step::Abort, Step::Insert]);
        match self.rng.roll(20) {
            0..=1 => network.set(from, &[to], Path { delay, ..Path::default() }),
            2..=3 => network.set(from, &[to], Path { is_cut: true, ..Path::default() }),
            4..=6 => network.stall(leader, &[node, other], step),
            7 => network.0.send_modify(|state| state.paused[node] = true),
            8 => self.cluster.clocks[node].ahead_millis.store(self.rng.pick(&[0, 500, 30_000, 300_000]), Relaxed),
            9 => self.power_cut(node),
            10 => {
                self.power_cut(leader);
                self.add_server(node, true).await;
            }
            11..=14 => self.add_server(node, true).await,
            15 => self.add_server(node, false).await,
            _ => self.repair(None).await,
        }
    }

    /// Repairs the network, and starts all nodes except `down`.
    async fn repair(&mut self, down: Option<usize>) {
        self.cluster.network.repair();
        for node in (0..self.cluster.layout.nodes).filter(|node| Some(*node) != down) {
            self.cluster.start(node).await;
        }
    }

    /// Whether a primary has failed while it was deciding an attempt, which may then need all nodes (see rule 40).
    async fn has_interrupted_decision(&self, key: Key) -> bool {
        let views = self.cluster.views(key).await;
        let records = || views.iter().flat_map(|view| &view.records);
        records().any(|record| {
            let is_decided = records().any(|other| other.ballot == record.ballot && other.acked)
                || views.iter().any(|view| view.aborted(record.id(), record.ballot));
            !is_decided && views.iter().any(|view| view.withdrawn(record.ballot))
        })
    }

    async fn check(&self, primary: &Server, allows_doubt: bool) -> Verdict {
        let clients = &self.cluster.clients;
        clients.check_histories()?;
        clients.check_versions(&primary.objects).await?;
        clients.check_followed(&primary.objects).await?;
        for key in KEYS {
            if let Err(violation) = clients.get(&primary.objects, key).await
                && !(allows_doubt && self.has_interrupted_decision(key).await)
            {
                return Err(violation);
            }
        }
        clients.check_histories()?;
        assert!(
            clients.put(&primary.objects, (VERSIONED, "later"), SMALL, None).await,
            "the other nodes accept writes"
        );
        for key in KEYS.into_iter().filter(|key| allows_doubt && key.0 == VERSIONED) {
            if self.has_interrupted_decision(key).await {
                return Ok(());
            }
        }
        clients.check_feed(&primary.objects, DEADLINE).await
    }

    async fn mixed_faults(&mut self, mut primary: Arc<Server>) -> Verdict {
        let copies: Vec<_> = self.cluster.bays.iter().map(|bay| bay.disk().power_cut(Loss::All)).collect();
        // A copy is only recognised once the other nodes have saved a later position of its log. Two takeovers ensure that.
        assert!(self.cluster.clients.put(&primary.objects, KEYS[0], SMALL, None).await);
        primary.objects.sets.settle().await;
        primary = self.cluster.take_over(0).await;
        for slot in &primary.drives.term.slots {
            assert!(slot.with_source(|source| source.open().is_ok()).await);
        }
        self.cluster.take_over(0).await;
        // A node that has lost its data counts as the one that is down, until it has been rebuilt.
        let mut emptied = None;
        for round in 0..ROUNDS {
            self.add_server(self.leader, true).await;
            for _ in 0..FAULTS_PER_ROUND {
                self.inject_fault().await;
                for _ in 0..REQUESTS_PER_FAULT {
                    self.request(&KEYS);
                    sleep(Duration::from_millis(self.rng.pick(&[0, 2, 10, 40]))).await;
                }
            }
            let any = self.any_node();
            let down = emptied.unwrap_or(self.rng.pick(&[self.leader, any]));
            self.power_cut(down);
            self.tasks.drain(..).for_each(|task| task.cancel());
            self.repair(Some(down)).await;
            let nodes = self.cluster.layout.nodes;
            primary = self.cluster.take_over((down + 1 + self.rng.roll(nodes - 1)) % nodes).await;
            println!(
                "round {round}: node {down} is down, {} requests have succeeded",
                self.cluster.clients.successes()
            );
            self.check(&primary, true).await?;
            self.servers.lock().unwrap().drain(..).for_each(|server| server.stop.cancel());
            let fate = self.rng.roll(4);
            for slot in self.cluster.layout.slots_of(down).filter(|_| fate < 2) {
                let disk = if fate == 0 { MemoryDisk::default() } else { copies[slot].power_cut(Loss::None) };
                self.cluster.bays[slot].replace(disk);
                emptied = Some(down);
            }
            self.cluster.start(down).await;
            if round + 1 == ROUNDS || self.rng.roll(2) == 0 {
                heal(&primary).await;
                self.check(&primary, false).await?;
                emptied = None;
            }
            self.servers.lock().unwrap().push(primary);
        }
        Ok(())
    }

    /// Every primary fails in the middle of a few requests for one key, so that the next one inherits them.
    async fn short_terms(&mut self) -> Verdict {
        let key = self.rng.pick(&KEYS);
        let steps =
            [Step::Accept, Step::Accept, Step::Accept, Step::Ack, Step::Ack, Step::Mark, Step::Abort, Step::Insert];
        for _ in 0..SHORT_TERMS {
            let node = self.any_node();
            let down = Some(self.any_node()).filter(|down| *down != node);
            down.into_iter().for_each(|down| self.power_cut(down));
            self.repair(down).await;
            self.cluster.clocks[node].ahead_millis.store(self.rng.pick(&[0, 0, 30_000]), Relaxed);
            let primary = self.cluster.take_over(node).await;
            *self.servers.lock().unwrap() = vec![primary];
            for to in 0..self.cluster.layout.nodes {
                let delay = Duration::from_millis(self.rng.pick(&[0, 0, 4]));
                let stalls_at = steps.get(self.rng.roll(12)).copied();
                self.cluster.network.set(node, &[to], Path { delay, stalls_at, ..Path::default() });
            }
            for _ in 0..3 {
                self.request(&[key]);
                sleep(Duration::from_millis(self.rng.pick(&[0, 30, 30]))).await;
            }
            self.power_cut(node);
        }
        self.repair(None).await;
        let primary = self.cluster.take_over(0).await;
        self.check(&primary, false).await?;
        heal(&primary).await;
        self.power_cut(0);
        let primary = self.cluster.take_over(1).await;
        self.check(&primary, false).await
    }

    /// One primary stays while the other nodes and the network fail. Its own workers must bring all drives back.
    async fn lasting_term(&mut self, primary: Arc<Server>) -> Verdict {
        self.servers.lock().unwrap().push(primary.clone());
        self.cluster.spawn(0, &primary.stop, primary.clone().workers());
        let emptied = 1 + self.rng.roll(self.cluster.layout.nodes - 1);
        for _ in 0..FAULTS_PER_ROUND {
            let node = 1 + self.rng.roll(self.cluster.layout.nodes - 1);
            let (from, to) = self.rng.pick(&[(0, node), (node, 0)]);
            match self.rng.roll(8) {
                0 => self.cluster.network.set(from, &[to], Path { is_cut: true, ..Path::default() }),
                1 => self.power_cut(node),
                2 => self.cluster.restart(node).await,
                3 => {
                    self.power_cut(emptied);
                    self.cluster.bays[self.cluster.layout.slots_of(emptied)]
                        .iter()
                        .for_each(|bay| bay.replace(MemoryDisk::default()));
                }
                _ => self.repair(None).await,
            }
            for _ in 0..REQUESTS_PER_FAULT {
                self.request(&KEYS);
                sleep(Duration::from_millis(self.rng.pick(&[0, 2, 40, 160]))).await;
            }
        }
        self.repair(None).await;
        let states = || primary.drives.term.slots.iter().map(|slot| slot.health().offline).collect::<Vec<_>>();
        let is_in_sync = async || primary.drives.in_sync().len() == self.cluster.layout.drives();
        // A slot that was slow to answer is checked again only after a minute.
        assert!(within(2 * DEADLINE, is_in_sync).await, "the drives do not return: {:?}", states());
        self.power_cut(0);
        let primary = self.cluster.take_over(emptied).await;
        self.check(&primary, true).await
    }

    /// Prints the latest attempts on each drive, to explain a violation.
    async fn print_drives(&self) {
        for key in KEYS {
            for (slot, view) in self.cluster.views(key).await.iter().enumerate() {
                let mut attempts: Vec<_> = view
                    .records
                    .iter()
                    .map(|r| (r.ballot.bits(), r.acked, r.missing, view.withdrawn(r.ballot)))
                    .collect();
                attempts.sort_unstable();
                let newest = attempts.last().copied();
                attempts.retain(|attempt| !attempt.1 || attempt.2 != 0 || Some(*attempt) == newest);
                println!("{key:?}, drive {slot}, (ballot, acked, missing, marked): {attempts:x?}");
            }
        }
    }
}

pub async fn heal(primary: &Server) {
    let slots = &primary.drives.term.slots;
    for slot in 0..slots.len() {
        primary.attach(slot).await;
    }
    let is_healed = async || {
        for (_, healer) in primary.sets() {
            healer.heal().await;
        }
        primary.sets().all(|(_, healer)| healer.is_done())
    };
    let states = || slots.iter().map(|slot| slot.health().offline).collect::<Vec<_>>();
    assert!(within(DEADLINE, is_healed).await, "healing does not end: {:?}", states());
}

/// Runs a schedule once for each seed.
fn for_each_seed(schedule: impl AsyncFn(&mut Simulation, Arc<Server>) -> Verdict) -> Verdict {
    for_each_seed_with(1, schedule)
}

/// Runs a schedule once for each seed, on nodes that have the drives for this many pools.
fn for_each_seed_with(pools: u8, schedule: impl AsyncFn(&mut Simulation, Arc<Server>) -> Verdict) -> Verdict {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seeds = number("SEED").map(|seed| seed..seed + 1).or(number("TAKEOVER_SEEDS").map(|seeds| 0..seeds));
    for seed in seeds.map_or(USUAL_SEEDS.to_vec(), Vec::from_iter) {
        println!("seed {seed}");
        simulate(async {
            let nodes = if seed % 8 < 4 { 4 } else { 3 };
            let each = if seed % 8 == 6 { 4 } else { 1 + seed as u8 % 2 };
            let layout = Layout::new(nodes, each.into(), (seed % 4 >= 2).then_some(each)).unwrap();
            let (cluster, primary) = Cluster::with_layout(layout, pools).await;
            let mut simulation =
                Simulation { rng: Dice(seed), cluster, servers: Arc::default(), tasks: Vec::new(), leader: 0 };
            let verdict = schedule(&mut simulation, primary).await;
            if verdict.is_err() {
                simulation.print_drives().await;
            }
            assert!(!simulation.cluster.has_panicked.load(Relaxed), "a request or a worker has panicked");
            verdict
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn competing_primaries_lose_nothing_and_stay_linearizable() -> Verdict {
    for_each_seed(async |simulation, primary| simulation.mixed_faults(primary).await)
}

#[test]
#[ignore = "slow"]
fn inherited_writes_are_decided_once() -> Verdict {
    for_each_seed(async |simulation, _| simulation.short_terms().await)
}

#[test]
#[ignore = "slow"]
fn returning_nodes_are_healed_without_a_takeover() -> Verdict {
    for_each_seed(async |simulation, primary| simulation.lasting_term(primary).await)
}
