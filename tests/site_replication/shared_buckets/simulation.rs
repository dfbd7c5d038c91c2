//! A seeded simulation of three to five sites over the real merge, stream and status code. Only storage is a model.
//!
//! Messages are lost, repeated and reordered. Sites are partitioned, restarted, wiped and restored, and their clocks differ.
use crate::harness::rng::Rng;
use anyhow::{Context, Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::shared_buckets::entry::{Generations, Register, Setting, SharedBucket, tombstones_for, union};
use storage_core::shared_buckets::merge::{self, Step, Usage};
use storage_core::shared_buckets::notice::{Consent, Notice, Obstacle};
use storage_core::shared_buckets::stream::Exchange;
use storage_core::shared_buckets::{BucketState, Message, standing};

const NAMES: [&str; 2] = ["logs", "media"];
const EVENTS: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    DeletesWithoutLooking,
    AbsenceIsDeletion,
    LeavesNoTombstone,
    MergesByName,
    StampsOnArrival,
    SendsBeforeSettings,
    ArchiveTakesExpiry,
    ReusesItsStream,
}

/// An object, with what was true of its bucket when it was written.
#[derive(Clone, Debug)]
struct Object {
    owner: Option<String>,
    ids: Generations,
    policy_hlc: u64,
}

#[derive(Clone, Debug, Default)]
struct Stored {
    bucket: Option<SharedBucket>,
    local_id: String,
    objects: BTreeMap<u64, Object>,
    tombstones: Generations,
    is_bound: bool,
}

#[derive(Default)]
struct Site {
    drives: [Stored; 2],
    backup: [Stored; 2],
    exchanges: BTreeMap<usize, Exchange>,
    skew: u64,
    side: bool,
}

struct Simulation {
    rng: Rng,
    bug: Option<Bug>,
    sites: Vec<Site>,
    /// The site that only receives, and has no clients.
    archive: Option<usize>,
    in_flight: Vec<(usize, usize, Message)>,
    now: u64,
    /// The IDs of the buckets that clients have deleted.
    deleted: BTreeSet<String>,
    /// For each bucket, the IDs that its site knew to be deleted when it was created.
    predecessors: BTreeMap<String, Generations>,
    /// The time at which a client wrote each value.
    written_at: BTreeMap<String, u64>,
    /// Whether an operator has begun to merge buckets, which mixes their objects on purpose.
    is_resolving: bool,
}

fn register(hlc: u64, site: usize, value: Option<String>) -> Register {
    Register { hlc, origin: site.to_string(), digest: value.clone(), text: value, ..Register::default() }
}

fn policy_hlc(bucket: &SharedBucket) -> u64 {
    bucket.settings.get(&Setting::Policy).map_or(0, |policy| policy.hlc)
}

impl Simulation {
    fn run(mut rng: Rng, bug: Option<Bug>) -> Result<()> {
        let sites = Vec::from_iter((0..rng.range(3, 6)).map(|_| Site { skew: rng.range(0, 200), ..Site::default() }));
        let archive = rng.chance(30).then_some(sites.len() - 1);
        let (in_flight, now, deleted, predecessors, written_at, is_resolving) = Default::default();
        let mut run =
            Simulation { rng, bug, sites, archive, in_flight, now, deleted, predecessors, written_at, is_resolving };
        (0..run.sites.len()).try_for_each(|site| run.restart(site))?;
        (0..EVENTS).try_for_each(|number| run.event().with_context(|| format!("event {number}")))?;
        run.recover()
    }

    fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    fn peers(&self, site: usize) -> Vec<usize> {
        (0..self.sites.len()).filter(|peer| *peer != site).collect()
    }

    fn pairs(&self) -> Vec<(usize, usize)> {
        (0..self.sites.len()).flat_map(|site| self.peers(site).into_iter().map(move |peer| (site, peer))).collect()
    }

    fn notice(&self, site: usize, name: usize) -> Notice {
        let Stored { bucket, local_id, tombstones, .. } = &self.sites[site].drives[name];
        let consent = Consent { sends: self.archive != Some(site), receives: true, settings: true };
        Notice {
            consent,
            bucket: bucket.clone(),
            local_id: local_id.clone(),
            tombstones: tombstones.clone(),
            ..Notice::default()
        }
    }

    /// Returns the notices of a site and its peer, as the site has them.
    fn view(&self, site: usize, peer: usize, name: usize) -> Option<(&Notice, &Notice)> {
        let exchange = &self.sites[site].exchanges[&peer];
        Some((exchange.ours(NAMES[name])?, exchange.theirs(NAMES[name])?))
    }

    fn restart(&mut self, site: usize) -> Result<()> {
        let stream = if self.bug == Some(Bug::ReusesItsStream) { 0 } else { self.tick() };
        let exchanges = self.peers(site).into_iter().map(|peer| (peer, Exchange::new(stream.to_string())));
        self.sites[site].exchanges = exchanges.collect();
        self.in_flight.retain(|(from, to, _)| site != *from && site != *to);
        (0..NAMES.len()).try_for_each(|name| self.settle(site, name))
    }

    fn event(&mut self) -> Result<()> {
        let (site, name) = (self.rng.index(self.sites.len()), self.rng.index(NAMES.len()));
        let peer = self.peers(site)[self.rng.index(self.sites.len() - 1)];
        let is_connected = self.sites[site].side == self.sites[peer].side;
        match self.rng.range(0, 100) {
            0..20 if self.archive != Some(site) => return self.client(site, name),
            20..35 if is_connected => drop(self.send(site, peer)),
            35..50 if is_connected => return self.exchange(site, peer),
            50..68 if !self.in_flight.is_empty() => {
                let index = self.rng.index(self.in_flight.len());
                let (from, to, message) = self.in_flight[index].clone();
                if self.rng.chance(80) {
                    self.in_flight.swap_remove(index);
                }
                return self.deliver(from, to, message);
            }
            68..92 if is_connected => return self.replicate(site, peer, name),
            92..96 => self.sites[site].side = self.rng.chance(30),
            96..98 => self.sites[site].backup = self.sites[site].drives.clone(),
            98.. => {
                match self.rng.range(0, 3) {
                    0 => self.sites[site].drives = Default::default(),
                    1 => self.sites[site].drives = self.sites[site].backup.clone(),
                    _ => {}
                }
                return self.restart(site);
            }
            _ => {}
        }
        Ok(())
    }

    fn client(&mut self, site: usize, name: usize) -> Result<()> {
        let unique = self.tick();
        let now = unique + self.sites[site].skew;
        let stored = &mut self.sites[site].drives[name];
        match (&mut stored.bucket, self.rng.range(0, 10)) {
            (None, owner) => {
                stored.local_id = unique.to_string();
                let settings = [(Setting::Owner, register(0, 0, Some(format!("team-{}", owner / 8))))].into();
                stored.bucket = Some(SharedBucket { ids: [(unique.to_string(), 0)].into(), settings });
                self.predecessors.insert(unique.to_string(), stored.tombstones.clone());
            }
            (Some(bucket), 0) => {
                self.deleted.extend(bucket.ids.keys().cloned());
                let mut tombstones = union(&stored.tombstones, &tombstones_for(&bucket.ids, &stored.tombstones, now));
                tombstones.retain(|_, _| self.bug != Some(Bug::LeavesNoTombstone));
                *stored = Stored { tombstones, ..Stored::default() };
                let before = self.sites[site].exchanges.values().find_map(|it| it.ours(NAMES[name])?.bucket.clone());
                self.settle(site, name)?;
                let after = self.sites[site].drives[name].bucket.as_ref();
                ensure!(after.is_none() || after != before.as_ref(), "resurrected: {after:?}");
            }
            (Some(bucket), choice @ 1..4) => {
                let setting = if choice == 1 { Setting::Expiry } else { Setting::Policy };
                let hlc = bucket.settings.get(&setting).map_or(0, |last| last.hlc + 1).max(now);
                self.written_at.insert(unique.to_string(), hlc);
                bucket.settings.insert(setting, register(hlc, site, self.rng.chance(60).then(|| unique.to_string())));
            }
            (Some(bucket), _) => {
                let owner = bucket.digest(Setting::Owner).map(str::to_owned);
                stored
                    .objects
                    .insert(unique, Object { owner, ids: bucket.ids.clone(), policy_hlc: policy_hlc(bucket) });
            }
        }
        self.settle(site, name)
    }

    /// Makes the next message, of which a copy stays in the network. One notice fills it, so that paging is tested.
    fn send(&mut self, from: usize, to: usize) -> Message {
        let message = self.sites[from].exchanges.get_mut(&to).expect("a peer").message(1);
        self.in_flight.push((from, to, message.clone()));
        message
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) -> Result<()> {
        let changed = self.sites[to].exchanges.get_mut(&from).expect("a peer").receive(message);
        (0..NAMES.len())
            .filter(|name| changed.iter().any(|it| it == NAMES[*name]))
            .try_for_each(|name| self.settle(to, name))
    }

    fn exchange(&mut self, site: usize, peer: usize) -> Result<()> {
        [(site, peer), (peer, site)].into_iter().try_for_each(|(from, to)| {
            let message = self.send(from, to);
            self.deliver(from, to, message)
        })
    }

    fn next_step(&self, site: usize, peer: usize, name: usize) -> Option<Step> {
        let stored = &self.sites[site].drives[name];
        let (mut ours, theirs) = (self.notice(site, name), self.sites[site].exchanges[&peer].theirs(NAMES[name])?);
        ours.consent.sends |= self.bug == Some(Bug::ArchiveTakesExpiry);
        let usage = Usage { is_empty: stored.objects.is_empty(), is_bound: stored.is_bound, ..Usage::default() };
        match (self.bug, merge::next_step(&ours, theirs, usage)) {
            (Some(Bug::DeletesWithoutLooking), Some(Step::Refuse(Obstacle::HoldsData))) => Some(Step::Delete),
            (Some(Bug::AbsenceIsDeletion), None) if theirs.bucket.is_none() && usage.is_bound => Some(Step::Delete),
            (Some(Bug::MergesByName), Some(Step::Refuse(Obstacle::Unrelated(_)))) => {
                let own = ours.bucket?;
                Some(Step::Write(SharedBucket { ids: union(&own.ids, &theirs.bucket.as_ref()?.ids), ..own }))
            }
            (Some(Bug::StampsOnArrival), Some(Step::Write(mut bucket))) => {
                bucket.settings.entry(Setting::Policy).and_modify(|policy| policy.hlc = policy.hlc.max(self.now));
                Some(Step::Write(bucket))
            }
            (_, step) => step,
        }
    }

    /// Does for one name what a store's round does.
    fn settle(&mut self, site: usize, name: usize) -> Result<()> {
        for _ in 0..30 {
            let steps = Vec::from_iter(self.peers(site).into_iter().map(|it| (it, self.next_step(site, it, name))));
            let change = steps.iter().filter_map(|(_, step)| step.clone()).find(|it| !matches!(it, Step::Refuse(_)));
            let unique = self.tick();
            let stored = &mut self.sites[site].drives[name];
            match change {
                Some(Step::Remember(tombstones)) => stored.tombstones = tombstones,
                Some(Step::Delete) => {
                    let was_deleted =
                        stored.bucket.iter().flat_map(|it| it.ids.keys()).any(|id| self.deleted.contains(id));
                    ensure!(was_deleted && stored.objects.is_empty(), "destroyed: {stored:?}");
                    *stored = Stored { tombstones: stored.tombstones.clone(), ..Stored::default() };
                }
                Some(Step::Write(bucket)) => {
                    if stored.bucket.replace(bucket).is_none() {
                        stored.local_id = unique.to_string();
                    }
                }
                _ => {
                    for (peer, step) in steps {
                        let obstacle = if let Some(Step::Refuse(obstacle)) = step { Some(obstacle) } else { None };
                        let notice = Notice { obstacle, ..self.notice(site, name) };
                        self.sites[site].exchanges.get_mut(&peer).expect("a peer").publish(NAMES[name], notice, false);
                        let binding = self.view(site, peer, name).and_then(|it| standing::binding(it.0, it.1));
                        self.sites[site].drives[name].is_bound |= binding.is_some();
                    }
                    return self.check(site, name);
                }
            }
        }
        bail!("endless: site {site} keeps changing {:?}", self.sites[site].drives[name])
    }

    /// Copies objects if both ends allow it, each by its own view.
    fn replicate(&mut self, from: usize, to: usize, name: usize) -> Result<()> {
        let Some((sender, receiver)) = self.view(from, to, name).zip(self.view(to, from, name)) else { return Ok(()) };
        let exchange = &self.sites[from].exchanges[&to];
        let is_confirmed = exchange.has_confirmed(exchange.number_of(NAMES[name]));
        let may_send = is_confirmed && sender.1.is_ready_for(sender.0) || self.bug == Some(Bug::SendsBeforeSettings);
        let may_receive = receiver.0.is_ready_for(receiver.1) && receiver.1.local_id == sender.0.local_id;
        if may_send && may_receive {
            let objects = self.sites[from].drives[name].objects.clone();
            self.sites[to].drives[name].objects.extend(objects);
        }
        self.check(to, name)
    }

    fn check(&self, site: usize, name: usize) -> Result<()> {
        let stored = &self.sites[site].drives[name];
        let Some(bucket) = stored.bucket.as_ref().filter(|_| !self.is_resolving) else { return Ok(()) };
        ensure!(self.archive != Some(site) || bucket.digest(Setting::Expiry).is_none(), "shortened: {bucket:?}");
        for value in bucket.settings.values() {
            let written_at = value.text.as_ref().and_then(|text| self.written_at.get(text));
            ensure!(written_at.is_none_or(|at| *at == value.hlc), "reordered: {value:?} was written at {written_at:?}");
        }
        for object in stored.objects.values() {
            let is_former =
                bucket.ids.keys().any(|id| object.ids.keys().any(|it| self.predecessors[id].contains_key(it)));
            let is_foreign = object.owner.as_deref() != bucket.digest(Setting::Owner);
            ensure!(!is_former && !is_foreign, "mixed: {object:?} is in {bucket:?}");
            ensure!(object.policy_hlc <= policy_hlc(bucket), "unprotected: {object:?} is in {bucket:?}");
        }
        Ok(())
    }

    /// Exchanges messages until nobody has anything to say, and returns the first conflict that its site can resolve.
    fn converge(&mut self) -> Result<Option<(usize, usize, usize)>> {
        for round in 0.. {
            let mut pairs = self.pairs();
            pairs.retain(|(site, peer)| round == 0 || self.sites[*site].exchanges[peer].has_news());
            ensure!(round < 50, "endless: the sites keep talking");
            if pairs.is_empty() {
                break;
            }
            pairs.into_iter().try_for_each(|(site, peer)| self.exchange(site, peer))?;
        }
        let mut conflicts = Vec::new();
        for ((site, peer), name) in self.pairs().into_iter().flat_map(|pair| [(pair, 0), (pair, 1)]) {
            let [here, there] = [site, peer].map(|site| self.notice(site, name));
            let state = self.view(site, peer, name).and_then(|it| standing::state("", "", "", it.0, Some(it.1), None));
            let has_archive = [Some(site), Some(peer)].contains(&self.archive);
            match state {
                Some((BucketState::Conflict, _)) if has_archive => {}
                Some((BucketState::Conflict, _)) => conflicts.push((here.living(&there).is_some(), site, peer, name)),
                None | Some((BucketState::InSync | BucketState::Declined, _))
                    if has_archive || here.bucket == there.bucket => {}
                _ => bail!("diverged: {state:?} between {here:?} and {there:?}"),
            }
        }
        conflicts.retain(|(_, site, _, name)| self.sites[*site].drives[*name].bucket.is_some());
        Ok(conflicts.into_iter().min().map(|(_, site, peer, name)| (site, peer, name)))
    }

    /// Ends the faults, resolves every conflict as an operator would, and expects all objects at all sites that send.
    fn recover(&mut self) -> Result<()> {
        for count in 0.. {
            let Some((site, peer, name)) = self.converge()? else { break };
            ensure!(count < 30, "endless: conflicts keep coming back");
            self.is_resolving = true;
            let (ours, theirs) = self.view(site, peer, name).context("a conflict has two notices")?;
            let mut kept = ours.bucket.clone().context("the site has a bucket")?;
            kept.revive(&ours.tombstones);
            let resolved = merge::merged(ours, theirs, self.now, &site.to_string()).unwrap_or(kept);
            self.sites[site].drives[name].bucket = Some(resolved);
            self.settle(site, name)?;
        }
        for name in 0..NAMES.len() {
            self.pairs().into_iter().try_for_each(|(from, to)| self.replicate(from, to, name))?;
            let senders = self.sites.iter().take(self.archive.unwrap_or(usize::MAX));
            let contents = BTreeSet::from_iter(senders.map(|site| Vec::from_iter(site.drives[name].objects.keys())));
            ensure!(contents.len() == 1, "diverged: the sites hold {contents:?}");
        }
        Ok(())
    }
}

fn run_many(test: &'static str, count: usize) {
    let (mut rng, _replay) = Rng::of(test, 1);
    for number in 0..count {
        Simulation::run(rng.fork(), None).unwrap_or_else(|error| panic!("run {number}: {error:#}"));
    }
}

#[test]
fn sites_converge_and_never_destroy_mix_or_expose_objects() {
    run_many("sites_converge_and_never", 40);
}

#[test]
#[ignore = "release: many seeds"]
fn sites_converge_with_many_seeds() {
    run_many("sites_converge_with_many_seeds", 2_000);
}

#[test]
fn the_simulation_finds_injected_bugs() {
    for (bug, symptom) in [
        (Bug::DeletesWithoutLooking, "destroyed"),
        (Bug::AbsenceIsDeletion, "destroyed"),
        (Bug::LeavesNoTombstone, "resurrected"),
        (Bug::MergesByName, "mixed"),
        (Bug::StampsOnArrival, "reordered"),
        (Bug::SendsBeforeSettings, "unprotected"),
        (Bug::ArchiveTakesExpiry, "shortened"),
        (Bug::ReusesItsStream, "diverged"),
    ] {
        let (mut rng, _replay) = Rng::of("the_simulation_finds_injected_bugs", 2);
        let mut errors = (0..200).filter_map(|_| Simulation::run(rng.fork(), Some(bug)).err());
        assert!(errors.any(|error| format!("{error:#}").contains(symptom)), "{bug:?} was not found");
    }
}
