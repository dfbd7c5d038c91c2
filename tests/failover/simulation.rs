//! Runs the real state machine of failover groups at two to four sites, with kills, wiped sites, rival switches, skewed clocks,
//! and messages that are lost, repeated or late. Each seed gives one run.
use std::collections::{BTreeMap, BTreeSet};
use storage_object::site_roles::{Consent, Event, Group, Patterns, Plan, Role, Switch};

const NAMES: [&str; 4] = ["fra", "ams", "waw", "nyc"];
const STEPS: usize = 600;
const SEEDS: u64 = 150;

/// A deliberate fault in or around the state machine.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    FenceIsNotDurable,
    VotesWithBacklog,
    VoterLiftsFenceAtDeadline,
    WipedSiteCountsAsNew,
    FirstVoteCountsTwice,
    CoordinatorWaitsOnlyForTarget,
    UndoIsNotPassedOn,
    /// A site ignores a forced term whose buckets differ from its own.
    ForcedTermNeedsSameBuckets,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Ask,
    Reply { is_ready: bool },
}

#[derive(Clone)]
struct Message {
    from: usize,
    to: usize,
    state: Group,
    kind: Kind,
}

#[derive(Default)]
struct Site {
    group: Group,
    skew: u64,
    /// The votes that its replicator has in memory.
    votes: BTreeMap<String, Switch>,
    /// The sites that lack a write which this one has acknowledged.
    owes: BTreeSet<usize>,
}

struct World {
    random: u64,
    now: u64,
    bug: Option<Bug>,
    /// Whether each site leaves another bucket out of the group, so that a forced failover has to move the role first.
    lists_differ: bool,
    sites: Vec<Site>,
    network: Vec<Message>,
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        World::with_lists(seed, bug, false)
    }

    fn with_lists(seed: u64, bug: Option<Bug>, lists_differ: bool) -> World {
        let mut world =
            World { random: seed, now: 1_000_000, bug, lists_differ, sites: Vec::new(), network: Vec::new() };
        world.sites.resize_with(2 + seed as usize % 3, Site::default);
        for at in 0..world.sites.len() {
            world.sites[at].skew = world.below(2_000) as u64;
            world.install(at, true);
        }
        world
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % limit
    }

    fn others(&self, at: usize) -> Vec<usize> {
        (0..self.sites.len()).filter(|other| *other != at).collect()
    }

    fn install(&mut self, at: usize, is_new: bool) {
        self.sites[at].group = Group { site: NAMES[at].into(), ..Group::default() };
        let peers = self.others(at).into_iter().map(|other| NAMES[other].to_owned()).collect();
        let exclude = BTreeSet::from_iter(self.lists_differ.then(|| format!("local-{}", NAMES[at])));
        let buckets = Patterns { include: ["*".to_owned()].into(), exclude };
        self.step(at, Event::Configure { consent: Consent { peers, buckets }, is_new, loss: 0 });
    }

    fn step(&mut self, at: usize, event: Event) {
        let Site { group, skew, .. } = &mut self.sites[at];
        let has_other_buckets = matches!(&event, Event::Hear(other) if other.term.buckets != *group.buckets());
        if has_other_buckets && self.bug == Some(Bug::ForcedTermNeedsSameBuckets) {
            return;
        }
        let (term, switch) = (group.term.number, group.switch.clone());
        _ = group.step(event, self.now + *skew);
        match self.bug {
            Some(Bug::VoterLiftsFenceAtDeadline) => drop(group.switch.take_if(|it| it.deadline <= self.now + *skew)),
            Some(Bug::UndoIsNotPassedOn) if term == group.term.number && group.switch.is_none() => {
                group.switch = switch.filter(|it| it.coordinator != group.site);
            }
            _ => {}
        }
    }

    fn active(&self) -> Vec<usize> {
        let is_active = |site: &Site| site.group.role(self.now + site.skew) == Role::Active;
        (0..self.sites.len()).filter(|at| is_active(&self.sites[*at])).collect()
    }

    fn is_ready(&self, at: usize) -> bool {
        let Site { group, owes, .. } = &self.sites[at];
        let target = group.switch.as_ref().filter(|switch| switch.is_fenced).and_then(|switch| switch.to.as_deref());
        let is_drained = owes.iter().all(|other| Some(NAMES[*other]) != target);
        group.unheard.is_empty() && (is_drained || self.bug == Some(Bug::VotesWithBacklog))
    }

    fn ask(&mut self, from: usize, to: usize) {
        self.network.push(Message { from, to, state: self.sites[from].group.clone(), kind: Kind::Ask });
    }

    fn deliver(&mut self, Message { from, to, state, kind }: Message) {
        let voted = state.switch.clone().filter(|_| kind == Kind::Reply { is_ready: true });
        self.step(to, Event::Hear(Box::new(state)));
        self.sites[to].votes.extend(voted.map(|switch| (NAMES[from].to_owned(), switch)));
        if kind == Kind::Ask {
            let kind = Kind::Reply { is_ready: self.is_ready(to) };
            self.network.push(Message { from: to, to: from, state: self.sites[to].group.clone(), kind });
        }
    }

    fn count_votes(&mut self, at: usize) {
        let Some(switch) = self.sites[at].group.own_switch().cloned() else { return };
        let mut ready = self.sites[at].votes.clone();
        if self.bug == Some(Bug::FirstVoteCountsTwice) {
            ready.values_mut().for_each(|vote| vote.is_fenced = switch.is_fenced);
        }
        if self.bug == Some(Bug::CoordinatorWaitsOnlyForTarget) {
            let thirds = switch.voters.iter().filter(|site| Some(*site) != switch.to.as_ref() && *site != NAMES[at]);
            ready.extend(thirds.map(|site| (site.clone(), switch.clone())));
        }
        ready.extend(self.is_ready(at).then(|| (NAMES[at].to_owned(), switch)));
        self.step(at, Event::Votes { ready, waits_for: None });
    }

    fn act(&mut self, may_force: bool) {
        self.now += 10;
        let count = self.sites.len();
        let at = self.below(count);
        let other = (at + 1 + self.below(count - 1)) % count;
        match self.below(200) {
            0..90 if !self.network.is_empty() => {
                let index = self.below(self.network.len());
                match self.below(10) {
                    0 => drop(self.network.swap_remove(index)),
                    1 => self.deliver(self.network[index].clone()),
                    _ => {
                        let message = self.network.swap_remove(index);
                        self.deliver(message);
                    }
                }
            }
            0..125 => self.ask(at, other),
            125..155 => self.count_votes(at),
            155..165 if self.active().contains(&at) => self.sites[at].owes = self.others(at).into_iter().collect(),
            155..185 => _ = self.sites[at].owes.remove(&other),
            185..195 => {
                let to = NAMES[..count].get(self.below(count + 2)).map(|name| (*name).to_owned());
                let mut plan = Plan { to, timeout_millis: 100 + self.below(4_000) as u64, ..Plan::default() };
                if self.sites[other].owes.is_empty() && self.below(4) == 0 {
                    plan.without.insert(NAMES[other].into());
                }
                self.step(at, Event::Start(plan));
            }
            195..198 => {
                let site = &mut self.sites[at];
                site.votes.clear();
                site.group = serde_json::from_str(&serde_json::to_string(&site.group).unwrap()).unwrap();
                site.group.switch.take_if(|_| self.bug == Some(Bug::FenceIsNotDurable));
            }
            198 if self.sites.iter().all(|site| site.group.unheard.is_empty()) => {
                self.network.retain(|message| message.from != at && message.to != at);
                self.sites[at].votes.clear();
                self.install(at, self.bug == Some(Bug::WipedSiteCountsAsNew));
            }
            199 if may_force => {
                let lost = [(NAMES[other].to_owned(), None)].into();
                self.step(at, Event::Force { lost, is_shared: false, feed_end: None });
            }
            _ => self.step(at, Event::Tick),
        }
    }

    /// A site that believes that it is the only active one is right, and has every acknowledged write.
    fn violation(&self) -> Option<&'static str> {
        let active = self.active();
        let only = active.iter().find(|at| self.sites[**at].group.term.active.is_some())?;
        if active.len() > 1 {
            return Some("two sites are active");
        }
        self.sites.iter().any(|site| site.owes.contains(only)).then_some("the active site lacks a write")
    }

    /// Returns the last term, or the first violation.
    fn run(&mut self, may_force: bool) -> Result<u64, &'static str> {
        for _ in 0..STEPS {
            self.act(may_force);
            self.violation().filter(|_| !may_force).map_or(Ok(()), Err)?;
        }
        // The faults end, but no replicator drives a switch any more.
        self.now += 10_000;
        for from in (0..self.sites.len()).cycle().take(3 * self.sites.len()) {
            self.others(from).into_iter().for_each(|to| self.ask(from, to));
            while let Some(message) = self.network.pop() {
                self.deliver(message);
            }
        }
        let term = &self.sites[0].group.term;
        let is_agreed = self.sites.iter().all(|site| site.group.term == *term && site.group.switch.is_none());
        let expected = if term.active.is_some() { 1 } else { self.sites.len() };
        if is_agreed && self.active().len() == expected { Ok(term.number) } else { Err("the sites do not settle") }
    }
}

fn run_seeds(seeds: u64, may_force: bool) {
    let mut terms = 0;
    for seed in 0..seeds {
        let mut world = World::new(seed, None);
        let result = world.run(may_force);
        let groups = Vec::from_iter(world.sites.iter().map(|site| &site.group));
        terms += result.unwrap_or_else(|what| panic!("seed {seed}: {what}: {groups:?}"));
    }
    assert!(terms > seeds, "only {terms} switches took effect in {seeds} runs");
}

#[test]
fn planned_switches_never_leave_two_active_sites_or_end_with_none() {
    run_seeds(SEEDS, false);
}

#[test]
fn the_sites_agree_again_after_rival_forced_failovers() {
    run_seeds(SEEDS / 3, true);
}

#[test]
fn a_forced_failover_leaves_one_active_site_although_the_bucket_lists_differ() {
    let failures = |bug| (0..SEEDS / 3).filter(|seed| World::with_lists(*seed, bug, true).run(true).is_err()).count();
    assert_eq!(failures(None), 0);
    assert!(failures(Some(Bug::ForcedTermNeedsSameBuckets)) > 0);
}

#[test]
#[ignore = "release: many seeds"]
fn planned_switches_are_safe_with_many_seeds() {
    run_seeds(SEEDS * 40, false);
}

#[test]
fn the_simulation_finds_injected_bugs() {
    use Bug::*;
    let bugs = [
        FenceIsNotDurable,
        VotesWithBacklog,
        VoterLiftsFenceAtDeadline,
        WipedSiteCountsAsNew,
        FirstVoteCountsTwice,
        CoordinatorWaitsOnlyForTarget,
        UndoIsNotPassedOn,
    ];
    for bug in bugs {
        assert!((0..SEEDS).any(|seed| World::new(seed, Some(bug)).run(false).is_err()), "{bug:?} was not found");
    }
}
