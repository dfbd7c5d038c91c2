//! A seeded simulation of three to five sites, with partitions, late and repeated messages, clock jumps, wipes and restores.
//!
//! The oracle knows nothing of the ledger. It tracks which commands each site has heard of, and expects that:
//!
//! - what a command revoked is absent, unless a command that had heard of the revocation granted it again;
//! - a key stays until some command revokes it or its user, and belongs to the user for whom it was created;
//! - the sites end with equal ledgers and, once the reported conflicts are resolved, with equal accounts.
use super::*;
use crate::account::ledger::fields;
use crate::account::ledger::hash;
use anyhow::{Result, bail, ensure};

const STEPS: usize = 160;

/// A fault that is injected around the real merge.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// Removals are not sent, as if absence were enough.
    NoTombstones,
    /// The record that arrives last replaces the local one.
    LastArrivalWins,
    /// Version vectors are kept by site, so that a restored one repeats its numbers.
    ActorReused,
    /// Users are identified by their names.
    NamesakesMerged,
    /// Of concurrent values, the one that enables a user applies.
    EnablingWins,
}

struct Command {
    heard_of: BTreeSet<usize>,
    granted: BTreeSet<String>,
    revoked: BTreeSet<String>,
}

struct Simulation {
    random: u64,
    bug: Option<Bug>,
    sites: Vec<Replica>,
    /// The commands that each site has heard of.
    heard_of: Vec<BTreeSet<usize>>,
    backups: Vec<(Table, BTreeSet<usize>)>,
    /// Which side of the partition each site is on.
    sides: Vec<usize>,
    in_flight: Vec<(usize, usize, Update, BTreeSet<usize>)>,
    commands: Vec<Command>,
    /// The ID of the user for whom each secret was created.
    owners: BTreeMap<String, Option<String>>,
}

/// Lists what the accounts allow. It leaves out the policies and groups `new`, which sites may name differently.
fn grants(table: &Table) -> BTreeSet<String> {
    let all = table.whole();
    let mut grants = BTreeSet::new();
    for user in all.users.values() {
        let id = user.id.clone().unwrap();
        grants.insert(format!("user {id}"));
        grants.extend((!user.disabled).then(|| format!("{id} is enabled")));
        let attached = user.policies.iter().chain(&user.groups).filter(|name| !name.starts_with("new"));
        grants.extend(attached.map(|name| format!("{id} has {name}")));
        for key in &user.keys {
            grants.insert(format!("key {}", key.secret_key.0));
            grants.extend((!key.is_disabled()).then(|| format!("{} signs", key.secret_key.0)));
        }
    }
    let statement =
        all.policies.get("first").map(|it| &it.document["Statement"][0]).filter(|it| it["Effect"] == "Allow");
    grants.extend(statement.into_iter().flat_map(|it| it["Action"].as_array().unwrap()).map(ToString::to_string));
    grants
}

impl Simulation {
    fn new(seed: u64, bug: Option<Bug>) -> Simulation {
        let count = 3 + seed as usize % 3;
        let mut sites = Vec::from_iter(NAMES[..count].iter().map(|name| Replica::member(name)));
        let (first, others) = sites.split_first_mut().unwrap();
        first.run(set_policy("first", &[GET, PUT, LIST]));
        first.run(json!({"add_group": {"group": "team", "policies": ["first"]}}));
        others.iter_mut().for_each(|site| site.pull(first));
        Simulation {
            random: seed,
            bug,
            backups: sites.iter().map(|site| (site.table.clone(), BTreeSet::new())).collect(),
            sites,
            heard_of: vec![BTreeSet::new(); count],
            sides: vec![0; count],
            in_flight: Vec::new(),
            commands: Vec::new(),
            owners: BTreeMap::new(),
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = hash(&[&self.random.to_string()]);
        self.random as usize % limit
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn request(&mut self, at: usize) -> Value {
        let user = self.pick(&["ann", "ann", "bob"]);
        let key = self.pick(&["key1", "key2", "key3", "key4"]);
        let disabled = self.pick(&[true, false]);
        let actions = self.pick::<&[&str]>(&[&[GET], &[PUT], &[GET, PUT], &[GET, LIST]]);
        let (policies, groups) =
            self.pick::<(&[&str], &[&str])>(&[(&["first"], &[]), (&["new"], &[]), (&[], &["team"]), (&[], &["new"])]);
        let lacks =
            |kind, names: &[&str]| names.iter().any(|name| self.sites[at].table.get(&Id::new(kind, name)).is_none());
        let is_missing = lacks(Kind::Policy, policies) || lacks(Kind::Group, groups);
        match self.below(22) {
            // A user who is already denied access can be given a missing name, which then counts as this site's configuration.
            7..10 if is_missing => json!("list"),
            0..2 => {
                json!({"add_user": {"user": user, "policies": policies, "groups": groups, "key": {"access_key": key}}})
            }
            2 => remove_user(user),
            3..7 => json!({"disable_user": {"user": user, "disabled": disabled}}),
            7..10 => json!({"attach": {"to": {"user": user}, "policies": policies, "groups": groups}}),
            10..13 => json!({"detach": {"from": {"user": user}, "policies": policies, "groups": groups}}),
            13..15 => json!({"add_key": {"user": user, "key": {"access_key": key}}}),
            15 => json!({"remove_key": {"access_key": key}}),
            16 => json!({"disable_key": {"access_key": key, "disabled": disabled}}),
            17 if self.sites[at].table.policy("first").is_some() => set_policy("first", actions),
            17 | 18 => set_policy("new", actions),
            19 => json!({"remove_policy": {"policy": "new"}}),
            20 => json!({"add_group": {"group": "new", "policies": policies}}),
            _ => json!({"remove_group": {"group": "new"}}),
        }
    }

    fn command(&mut self, at: usize, request: Value) {
        let site = &mut self.sites[at];
        let before = grants(&site.table);
        // A removal can uncover a namesake, which is not a grant.
        let is_removal = request.get("remove_user").or(request.get("remove_key")).is_some();
        if !site.try_run(request) {
            return;
        }
        let after = grants(&site.table);
        for user in site.table.whole().users.into_values() {
            user.keys.into_iter().for_each(|key| _ = self.owners.entry(key.secret_key.0).or_insert(user.id.clone()));
        }
        let granted = if is_removal { BTreeSet::new() } else { &after - &before };
        self.commands.push(Command { heard_of: self.heard_of[at].clone(), granted, revoked: &before - &after });
        self.heard_of[at].insert(self.commands.len() - 1);
    }

    fn restart(&mut self, at: usize, (table, heard_of): (Table, BTreeSet<usize>)) {
        let site = &mut self.sites[at];
        if self.bug != Some(Bug::ActorReused) {
            site.input.actor = format!("{:x}", self.random);
        }
        site.inboxes.clear();
        site.table = table;
        site.join(&NAMES);
        self.heard_of[at] = heard_of;
    }

    fn send(&mut self, from: usize, to: usize) -> (usize, usize, Update, BTreeSet<usize>) {
        let theirs = self.sites[from].table.clone();
        (from, to, self.sites[to].ask(NAMES[from], &theirs), self.heard_of[from].clone())
    }

    fn deliver(&mut self, (from, to, update, heard_of): (usize, usize, Update, BTreeSet<usize>)) -> Result<()> {
        let site = &mut self.sites[to];
        let Some(mut records) = site.receive(NAMES[from], update) else { return Ok(()) };
        for (id, record) in &mut records {
            if let Some(bug) = self.bug {
                inject(bug, site, id, record);
            }
        }
        site.commit(Draft::of(site.table.clone()), records);
        self.heard_of[to].extend(heard_of);
        self.check(to)
    }

    fn check(&self, at: usize) -> Result<()> {
        let site = &self.sites[at];
        let present = grants(&site.table);
        let known = || self.heard_of[at].iter().map(|number| (number, &self.commands[*number]));
        let is_revoked = |grant: &String| known().any(|(_, command)| command.revoked.contains(grant));
        for (number, command) in known() {
            for grant in command.revoked.intersection(&present) {
                let is_renewed = known().any(|(_, it)| it.granted.contains(grant) && it.heard_of.contains(number));
                ensure!(is_renewed, "the revoked `{grant}` is back at {}", NAMES[at]);
            }
            for grant in command.granted.difference(&present).filter(|_| site.table.ledger.problems.is_empty()) {
                if let Some(Some(owner)) = grant.strip_prefix("key ").map(|secret| &self.owners[secret]) {
                    ensure!(
                        is_revoked(grant) || is_revoked(&format!("user {owner}")),
                        "`{grant}` is lost at {}",
                        NAMES[at]
                    );
                }
            }
        }
        for user in site.table.whole().users.values() {
            ensure!(
                user.keys.iter().all(|key| self.owners[&key.secret_key.0] == user.id),
                "a key has changed its user"
            );
        }
        // An entry that differs from its record would be sent as a change that nobody made.
        let mut draft = Draft::of(site.table.clone());
        run(&mut draft, &site.declared, &Input { compares_all: true, ..site.input.clone() }, site.now());
        ensure!(draft.changed_slots.is_empty(), "{:?} were not reconciled at {}", draft.changed_slots, NAMES[at]);
        Ok(())
    }

    fn step(&mut self) -> Result<()> {
        let count = self.sites.len();
        let at = self.below(count);
        let from = (at + 1 + self.below(count - 1)) % count;
        match self.below(50) {
            0 => self.restart(at, Default::default()),
            1 => self.restart(at, self.backups[at].clone()),
            2 | 3 => self.backups[at] = (self.sites[at].table.clone(), self.heard_of[at].clone()),
            4 | 5 => self.sides[at] = self.below(2),
            6 => self.sites[at].millis = self.below(1_000_000) as u64,
            7..10 if !self.in_flight.is_empty() => {
                let late = self.below(self.in_flight.len());
                self.deliver(self.in_flight[late].clone())?;
            }
            10..24 if self.sides[at] == self.sides[from] => {
                let message = self.send(from, at);
                self.in_flight.push(message.clone());
                if self.below(5) > 0 {
                    self.deliver(message)?;
                }
            }
            _ => {
                let request = self.request(at);
                self.command(at, request);
            }
        }
        Ok(())
    }

    /// Exchanges along a chain, so that the ends depend on relays.
    fn converge(&mut self) -> Result<()> {
        let count = self.sites.len();
        for _ in 0..4 {
            for (from, to) in (1..count).map(|at| (at - 1, at)).chain((1..count).rev().map(|at| (at, at - 1))) {
                let message = self.send(from, to);
                self.deliver(message)?;
            }
            if self.sites.windows(2).all(|two| two[0].table.ledger.digests == two[1].table.ledger.digests) {
                return Ok(());
            }
        }
        bail!("the ledgers do not converge")
    }

    /// Follows the remedy for one collision. Returns false if none is left that some site can resolve.
    fn resolve_collision(&mut self) -> bool {
        for at in 0..self.sites.len() {
            for id in self.sites[at].table.ledger.problems.clone().keys() {
                let before = self.sites[at].table.ledger.digests.clone();
                let request = match id.kind {
                    Kind::Policy if self.sites[at].table.get(id).is_some() => set_policy(&id.name, &[GET]),
                    Kind::Group => json!({"remove_group": {"group": id.name}}),
                    Kind::Key => json!({"remove_key": {"access_key": id.access_key}}),
                    _ => remove_user(&id.name),
                };
                self.command(at, request);
                if self.sites[at].table.ledger.digests != before {
                    return true;
                }
            }
        }
        false
    }

    fn run(mut self) -> Result<()> {
        (0..STEPS).try_for_each(|_| self.step())?;
        self.converge()?;
        while self.resolve_collision() {
            self.converge()?;
        }
        let left = Vec::from_iter(self.sites.iter().flat_map(|site| site.table.ledger.problems.iter()));
        ensure!(left.iter().all(|(id, _)| id.kind < Kind::User), "no site can resolve {left:?}");
        let accounts = |site: &Replica| {
            let entries = site.table.iter().filter(|(id, _)| id.kind >= Kind::Policy);
            Vec::from_iter(entries.map(|(id, entry)| (id.clone(), fields::of_entry(entry))))
        };
        for two in self.sites.windows(2) {
            ensure!(grants(&two[0].table) == grants(&two[1].table), "the sites allow different things");
            let [a, b] = [&two[0], &two[1]].map(accounts);
            ensure!(!left.is_empty() || a == b, "a difference is not reported:\n{a:?}\n{b:?}");
        }
        Ok(())
    }
}

fn inject(bug: Bug, site: &mut Replica, id: &Id, record: &mut Record) {
    let Some(mut own) = site.table.ledger.get(id).cloned() else { return };
    match bug {
        Bug::NoTombstones => record.removed.clear(),
        Bug::LastArrivalWins => {
            own.record = Record::default();
            site.table.ledger.set(id.clone(), own);
        }
        Bug::NamesakesMerged if id.kind == Kind::User => {
            if let Some((a, b)) = own.bound(id).zip(record.identities().pop_first()) {
                record.link(&a, &b);
            }
        }
        Bug::EnablingWins => {
            record.merge(&own.record);
            for identity in record.identities() {
                if record.fields(&identity).get(fields::DISABLED).is_some_and(|values| values.len() > 1) {
                    record.write(&site.input.actor, &identity, [(fields::DISABLED.to_owned(), Value::Null)].into());
                }
            }
        }
        Bug::ActorReused | Bug::NamesakesMerged => {}
    }
}

fn simulate(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        Simulation::new(seed, None).run().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn the_sites_converge_and_no_revocation_returns() {
    simulate(0..12);
}

#[test]
#[ignore = "release: many seeds"]
fn the_sites_converge_with_many_seeds() {
    simulate(12..300);
}

#[test]
#[ignore = "slow"]
fn the_simulation_finds_each_injected_bug() {
    for bug in [Bug::NoTombstones, Bug::LastArrivalWins, Bug::ActorReused, Bug::NamesakesMerged, Bug::EnablingWins] {
        assert!((0..200).any(|seed| Simulation::new(seed, Some(bug)).run().is_err()), "{bug:?} was not found");
    }
}
